//! Sends a snapshot: its message, followed by the bytes of the database, in one request body.
//!
//! The receiver does not know the size, so the end of the body means that the snapshot is complete. If the source (the
//! stream that reads the local database) fails, the connection is therefore aborted.
//!
//! The sender aborts the transfer if the peer accepts no data for `SNAPSHOT_STALL_TIMEOUT`. This timeout is needed
//! because TCP can take 15 minutes to report a failed machine, and raft sends no entries to a member during its
//! transfer. The timeout ends with the last part of the body. The wait for the response has no timeout, but TCP
//! keepalive detects a failed machine during that wait.

use crate::connection;
use crate::lock::lock;
use crate::peer_state::PeerState;
use crate::pipeline::{PostError, check_response};
use crate::raft::{SnapshotBody, SnapshotOutcome, Traffic};
use crate::transfer::Transfer;
use crate::url::PeerUrl;
use bytes::{Bytes, BytesMut};
use futures_util::{Stream as _, StreamExt, stream};
use http_body_util::StreamBody;
use hyper::body::Frame;
use hyper::header::HOST;
use raftpb::Message;
use std::io;
use std::sync::{Arc, Mutex};
use std::task::Poll;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};
use tracing::{info, warn};

limits::limit! {
    /// Time after which a snapshot fails if the peer accepts no data. It must be longer than the pauses that a slow
    /// disk of the peer causes in a transfer. Simulations choose a random value of at least `random_min`.
    const SNAPSHOT_STALL_TIMEOUT: Duration = Duration::from_secs(60), random_min Duration::from_secs(10);
}

/// Sends a snapshot and reports the result.
pub(crate) async fn send_snapshot(peer: Arc<PeerState>, message: Message, body: SnapshotBody) {
    let index = message.snapshot.as_ref().map_or(0, |snapshot| snapshot.index());
    let peer_id = identity::format_id(peer.id);
    info!(peer = peer_id, index, "sending database snapshot");
    let transfer = Transfer::sending(&peer.raft, peer.id);
    let outcome = match peer.pick_url() {
        None => SnapshotOutcome::Failed,
        Some(url) => match post(&peer, &url, &message, body).await {
            Ok(()) => {
                peer.set_active();
                info!(peer = peer_id, index, "sent database snapshot");
                SnapshotOutcome::Finished
            }
            Err(error) => {
                warn!(peer = peer_id, index, %error, "failed to send database snapshot");
                peer.set_inactive(&url, &error);
                if matches!(error, PostError::Removed) {
                    // The peer has replied that the local member was removed from the cluster.
                    peer.raft.removed();
                }
                SnapshotOutcome::Failed
            }
        },
    };
    let succeeded = outcome == SnapshotOutcome::Finished;
    transfer.finish(succeeded);
    if !succeeded {
        peer.raft.report_unreachable(peer.id);
    }
    peer.raft.report_snapshot(peer.id, outcome);
}

async fn post(
    peer: &PeerState,
    url: &PeerUrl,
    message: &Message,
    body: SnapshotBody,
) -> Result<(), PostError> {
    let mut encoded_message = BytesMut::new();
    crate::codec::message::encode(&mut encoded_message, message);
    let head = stream::iter([io::Result::Ok(encoded_message.freeze())]);
    let (raft, id) = (peer.raft.clone(), peer.id);
    let mut frames = Box::pin(head.chain(body).map(move |part: io::Result<Bytes>| {
        let part = part?;
        // `note` adds the sent bytes to the metrics of this peer.
        raft.note(id, Traffic::Sent { bytes: part.len() as u64 });
        io::Result::Ok(Frame::data(part))
    }));
    // The time at which the connection last took a part of the body from the source. It takes the next part only when
    // its buffer has space, so an old time means that the peer accepts no data. `None` while the connection waits for
    // the source or for the response: both can take long, and do not count as a stall.
    let idle_since = Arc::new(Mutex::new(None));
    let idle_since_writer = Arc::clone(&idle_since);
    let frames = stream::poll_fn(move |context| {
        *lock(&idle_since_writer) = None;
        let part = frames.as_mut().poll_next(context);
        if let Poll::Ready(Some(_)) = part {
            *lock(&idle_since_writer) = Some(Instant::now());
        }
        part
    });
    let body = StreamBody::new(frames);
    let mut request = peer.local.post("/raft/snapshot", "application/octet-stream", body);
    request.headers_mut().insert(HOST, url.host_header());
    let exchange = tokio::select! {
        exchange = connection::send(&peer.settings, url, request) => exchange,
        error = wait_for_stall(&idle_since) => return Err(error),
    };
    let mut exchange = exchange.map_err(|error| PostError::Failed(go::error_text(&error)))?;
    // Borrow the body, because the connection is closed when `exchange` is dropped.
    check_response(exchange.response.status(), exchange.response.body_mut()).await
}

/// Waits until the connection has not requested a part of the body for [`SNAPSHOT_STALL_TIMEOUT`], and returns the
/// error for that.
async fn wait_for_stall(idle_since: &Mutex<Option<Instant>>) -> PostError {
    let limit = SNAPSHOT_STALL_TIMEOUT.get();
    loop {
        let now = Instant::now();
        let deadline = lock(idle_since).unwrap_or(now) + limit;
        if deadline <= now {
            return PostError::Failed(format!("the peer accepted no data for {limit:?}"));
        }
        sleep_until(deadline).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{
        NullRaft, member_for, member_served_by, member_with_response, message, unresponsive_member,
    };
    use std::sync::atomic::Ordering;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::time::sleep;

    #[tokio::test]
    async fn failed_snapshots_are_reported() {
        let raft = Arc::<NullRaft>::default();
        let response = "HTTP/1.1 403 Forbidden\r\nContent-Length: 0\r\n\r\n";
        let (rejecting, _) = member_with_response(&raft, response);
        let without_urls = member_for(Arc::clone(&raft), Vec::new());
        for (member, removals) in [(without_urls, 0), (rejecting, 1)] {
            send_snapshot(Arc::new(member), message(2, 0), Box::pin(stream::empty())).await;
            assert_eq!(lock(&raft.snapshots).pop(), Some(SnapshotOutcome::Failed));
            assert_eq!(raft.removals.load(Ordering::SeqCst), removals);
        }
        assert_eq!(raft.unreachable.load(Ordering::SeqCst), 2);
    }

    /// The stall timeout limits only single pauses within the body. Here, the peer pauses for almost the timeout after
    /// each 500 kB, and responds only after ten times the timeout, as if it were writing to a slow disk.
    #[tokio::test(start_paused = true)]
    async fn a_slow_peer_can_receive_a_snapshot() {
        let (member, url) = member_served_by(&Arc::default(), |mut peer_end| async move {
            let (mut received, mut pause_at) = (Vec::new(), 0);
            // These bytes end a chunked HTTP body.
            while !received.ends_with(b"\r\n0\r\n\r\n") {
                if received.len() >= pause_at {
                    sleep(SNAPSHOT_STALL_TIMEOUT.get() - Duration::from_secs(5)).await;
                    pause_at += 500_000;
                }
                peer_end.read_buf(&mut received).await.expect("the connection is open");
            }
            sleep(SNAPSHOT_STALL_TIMEOUT.get() * 10).await;
            peer_end
                .write_all(b"HTTP/1.1 204 No Content\r\n\r\n")
                .await
                .expect("the connection is open");
        });
        let part = Bytes::from(vec![7; 64 << 10]);
        let body = Box::pin(stream::iter(std::iter::repeat_n(part, 30).map(io::Result::Ok)));
        post(&member, &url, &message(2, 0), body).await.expect("the peer confirms the snapshot");
    }

    #[tokio::test(start_paused = true)]
    async fn a_snapshot_fails_if_the_peer_accepts_no_data() {
        let limit = Duration::from_millis(10_007);
        let _limit = SNAPSHOT_STALL_TIMEOUT.set(limit);
        let (member, url) = unresponsive_member();
        let part = || io::Result::Ok(Bytes::from(vec![7; 64 << 10]));
        // A slow source does not count as a stalled peer.
        let slow = stream::once(async move {
            sleep(Duration::from_secs(3600)).await;
            part()
        });
        let body = Box::pin(slow.chain(stream::repeat_with(part)));
        let start = Instant::now();
        let error =
            post(&member, &url, &message(2, 0), body).await.expect_err("the peer reads nothing");
        assert_eq!(error.to_string(), "the peer accepted no data for 10.007s");
        assert_eq!(start.elapsed(), Duration::from_secs(3600) + limit);
    }
}
