//! Tests members that communicate over the loopback interface, also if a connection, a member or a snapshot fails.

use crate::common::{CLUSTER, Member, append, message, url};
use bytes::Bytes;
use futures_util::stream;
use quorate_peer::SnapshotOutcome;
use raftpb::{Message, MessageType, Snapshot, SnapshotMetadata};
use std::io;
use testkit::eventually;

/// Returns members 1 and 2 with open streams.
async fn pair() -> (Member, Member) {
    let (one, two) = (Member::start(1).await, Member::start(2).await);
    one.add_peer(2, &two);
    two.add_peer(1, &one);
    attached(&one, &two).await;
    (one, two)
}

async fn attached(one: &Member, two: &Member) {
    eventually("all streams stand", async || {
        one.transport.streams_attached(2) && two.transport.streams_attached(1)
    })
    .await;
}

fn snapshot_message(index: u64) -> Message {
    let metadata = SnapshotMetadata { index: Some(index), term: Some(1), conf_state: None };
    let snapshot =
        Some(Snapshot { data: Some(Bytes::from_static(b"state")), metadata: Some(metadata) });
    Message { snapshot, ..message(MessageType::MsgSnap, 1, 2, 0) }
}

#[tokio::test]
async fn messages_arrive_whole_and_in_order() {
    let (one, two) = pair().await;
    const COUNT: u64 = 3000;
    for index in 0..COUNT {
        one.transport.send(vec![append(1, 2, index)]);
    }
    let heartbeats = (0..10).map(|i| message(MessageType::MsgHeartbeat, 2, 1, i)).collect();
    two.transport.send(heartbeats);
    eventually("all appends arrive", async || two.messages().len() as u64 == COUNT).await;
    for (index, received) in two.messages().into_iter().enumerate() {
        assert_eq!(received, append(1, 2, index as u64));
    }
    eventually("all heartbeats arrive", async || one.messages().len() == 10).await;
    assert_eq!(one.transport.active_peers(), 1);
    assert!(one.transport.active_since(2).is_some());
    one.stop().await;
    two.stop().await;
}

#[tokio::test]
async fn messages_are_posted_without_streams() {
    let (one, two) = (Member::start(1).await, Member::start(2).await);
    // Member 2 has no peers, so it opens no streams. Member 1 becomes a remote with its first request.
    one.add_peer(2, &two);
    one.transport.send(vec![message(MessageType::MsgVote, 1, 2, 5)]);
    eventually("the vote request arrives", async || two.messages().len() == 1).await;
    two.transport.send(vec![message(MessageType::MsgVoteResp, 2, 1, 5)]);
    eventually("the answer arrives", async || one.messages().len() == 1).await;
    one.stop().await;
    two.stop().await;
}

#[tokio::test]
async fn a_snapshot_inside_its_message_is_posted_and_reported() {
    let (one, two) = pair().await;
    one.transport.send(vec![snapshot_message(7)]);
    eventually("the snapshot arrives", async || two.messages() == [snapshot_message(7)]).await;
    eventually("that is reported", async || {
        *one.recorder.snapshots.lock().unwrap() == [(2, SnapshotOutcome::Finished)]
    })
    .await;
    one.stop().await;
    two.stop().await;
}

#[tokio::test]
async fn a_snapshot_with_a_body_streams_through() {
    let (one, two) = pair().await;
    const PARTS: usize = 160;
    let part = Bytes::from(vec![7; 64 << 10]);
    let body = stream::iter(std::iter::repeat_n(part, PARTS).map(io::Result::Ok));
    one.transport.send_snapshot(snapshot_message(9), Box::pin(body));
    eventually("the snapshot is processed", async || two.messages() == [snapshot_message(9)]).await;
    assert_eq!(*two.recorder.saved.lock().unwrap(), [(9, PARTS * (64 << 10))]);
    eventually("that is reported", async || {
        *one.recorder.snapshots.lock().unwrap() == [(2, SnapshotOutcome::Finished)]
    })
    .await;
    let whole = (PARTS * (64 << 10)) as u64;
    assert!(one.recorder.bytes(2).0 > whole && two.recorder.bytes(1).1 >= whole);
    assert_eq!(one.recorder.transfers(), (0, vec![true]));
    assert_eq!(two.recorder.transfers(), (0, vec![true]));
    one.stop().await;
    two.stop().await;
}

#[tokio::test]
async fn an_incomplete_snapshot_is_not_saved() {
    let (one, two) = pair().await;
    let part = Bytes::from(vec![7; 64 << 10]);
    let parts = std::iter::repeat_n(part, 20).map(Ok);
    let body = stream::iter(parts.chain([Err(io::Error::other("the disk failed"))]));
    one.transport.send_snapshot(snapshot_message(9), Box::pin(body));
    eventually("the failure is reported", async || {
        *one.recorder.snapshots.lock().unwrap() == [(2, SnapshotOutcome::Failed)]
    })
    .await;
    assert!(one.recorder.unreachable.lock().unwrap().contains(&2));
    assert!(two.recorder.saved.lock().unwrap().is_empty());
    assert!(two.messages().is_empty());
    assert_eq!(one.recorder.transfers(), (0, vec![false]));
    // This is reported however the handler ends: a broken connection can abort it.
    eventually("that is counted", async || two.recorder.transfers() == (0, vec![false])).await;
    one.stop().await;
    two.stop().await;
}

#[tokio::test]
async fn a_snapshot_of_a_former_term_is_canceled_without_a_report() {
    let (one, two) = pair().await;
    one.transport.send_snapshot(snapshot_message(7), Box::pin(stream::pending()));
    eventually("the transfer starts", async || two.recorder.transfers().0 == 1).await;
    one.transport.cancel_snapshots_before(2);
    eventually("the transfer stops", async || two.recorder.transfers() == (0, vec![false])).await;
    let current = Message { term: Some(2), ..snapshot_message(9) };
    for message in [snapshot_message(8), current] {
        one.transport.send_snapshot(message, Box::pin(stream::empty()));
    }
    eventually("only the current snapshot is reported", async || {
        *one.recorder.snapshots.lock().unwrap() == [(2, SnapshotOutcome::Finished)]
    })
    .await;
    assert_eq!(*two.recorder.saved.lock().unwrap(), [(9, 0)]);
    one.stop().await;
    two.stop().await;
}

#[tokio::test]
async fn a_removed_member_is_notified() {
    let (one, two) = (Member::start(1).await, Member::start(2).await);
    two.recorder.removed_ids.lock().unwrap().insert(1);
    one.add_peer(2, &two);
    eventually("member 1 hears that it was removed", async || {
        *one.recorder.removed.lock().unwrap()
    })
    .await;
    one.stop().await;
    two.stop().await;
}

#[tokio::test]
async fn members_of_other_clusters_are_rejected() {
    let one = Member::start(1).await;
    let two = Member::start_at(2, CLUSTER + 1, "127.0.0.1:0").await;
    one.add_peer(2, &two);
    two.add_peer(1, &one);
    one.transport.send(vec![message(MessageType::MsgVote, 1, 2, 5)]);
    eventually("the refusal is reported", async || {
        !one.recorder.unreachable.lock().unwrap().is_empty()
    })
    .await;
    assert!(two.messages().is_empty());
    assert!(!one.transport.streams_attached(2) && one.transport.active_since(2).is_none());
    one.stop().await;
    two.stop().await;
}

#[tokio::test]
async fn streams_are_restored_after_restarts_and_moves() {
    let (one, two) = pair().await;
    let address = two.address.clone();
    eventually("it answers", async || one.transport.peers() == [(2, true)]).await;
    assert_eq!(one.transport.active_peers(), 1);
    assert!(one.transport.is_continuously_connected(2));
    two.stop().await;
    eventually("the loss is noticed", async || one.transport.active_since(2).is_none()).await;
    assert_eq!((one.transport.peers(), one.transport.active_peers()), (vec![(2, false)], 0));
    eventually("the loss is reported", async || {
        one.recorder.unreachable.lock().unwrap().contains(&2)
    })
    .await;
    let two = Member::start_at(2, CLUSTER, &address).await;
    two.add_peer(1, &one);
    attached(&one, &two).await;
    eventually("it answers again", async || one.transport.active_since(2).is_some()).await;
    assert!(!one.transport.is_continuously_connected(2), "its connection was interrupted");
    one.transport.send(vec![append(1, 2, 0)]);
    eventually("an append arrives", async || two.messages().len() == 1).await;
    two.stop().await;
    let two = Member::start(2).await;
    two.add_peer(1, &one);
    one.transport.add_peer(2, vec![url(&two.address)]);
    attached(&one, &two).await;
    eventually("an append arrives at the new place", async || {
        one.transport.send(vec![append(1, 2, 0)]);
        !two.messages().is_empty()
    })
    .await;
    one.stop().await;
    two.stop().await;
}

#[tokio::test]
async fn messages_beyond_a_queue_are_reported() {
    let (one, two) = pair().await;
    *two.recorder.is_blocked.lock().unwrap() = true;
    // Member 2 processes no messages, so its queue becomes full. This does not affect the sender. A message that does
    // not fit into a queue of member 1 is dropped and reported immediately.
    for index in 0..5000 {
        one.transport.send(vec![append(1, 2, index)]);
    }
    assert!(one.transport.dropped(2) > 0);
    assert!(one.recorder.unreachable.lock().unwrap().contains(&2));
    assert_eq!(*one.recorder.snapshots.lock().unwrap(), [], "there was none");
    for index in 0..5000 {
        one.transport.send(vec![snapshot_message(index + 1)]);
    }
    assert!(one.recorder.snapshots.lock().unwrap().contains(&(2, SnapshotOutcome::Failed)));
    one.stop().await;
    two.stop().await;
}

#[tokio::test]
async fn messages_to_unknown_members_are_dropped() {
    let (one, two) = pair().await;
    for to in [0, 3, u64::MAX, u64::MAX - 1] {
        one.transport.send(vec![message(MessageType::MsgHeartbeat, 1, to, 1)]);
    }
    one.transport.remove_peer(2);
    one.transport.send(vec![message(MessageType::MsgHeartbeat, 1, 2, 1)]);
    one.transport.send_snapshot(snapshot_message(1), Box::pin(stream::empty()));
    assert_eq!(*one.recorder.snapshots.lock().unwrap(), [(2, SnapshotOutcome::Failed)]);
    one.stop().await;
    two.stop().await;
}
