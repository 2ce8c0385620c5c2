//! Linearizable reads: requests for the read index, and their results.
//!
//! The driver is member 1, a follower. The argument of `Input::Read` is the id of the read. `[0; 0]` is an empty list.
//! `follower()` returns a driver and the closure `append`, which creates a `MsgApp` from the leader. Its arguments are
//! the index before the new entries, the number of entries, and the commit index.

use super::*;
use crate::config::RaftConfig;
use crate::stages::driver::read_index::read_context;

/// Returns the id of the read with which the context of each `MsgReadIndex` in `out` starts.
fn requested(out: &Outbox) -> Vec<u64> {
    let requests =
        out.to_peers.iter().filter(|message| message.r#type() == MessageType::MsgReadIndex);
    let context =
        |message: &Message| message.entries[0].data()[..8].try_into().map(u64::from_be_bytes);
    requests.map(|message| context(message).expect("the context has eight bytes")).collect()
}

fn heartbeat() -> Input {
    Input::Step(Box::new(from_leader(MessageType::MsgHeartbeat)))
}

#[test]
fn a_waiting_read_is_sent_once_as_soon_as_a_leader_is_known() {
    let mut driver = driver();
    assert_eq!(requested(&step(&mut driver, Input::Read(7))), [0; 0]);
    assert_eq!(requested(&step(&mut driver, heartbeat())), [7]);
    assert_eq!(requested(&step(&mut driver, heartbeat())), [0; 0]);
}

#[test]
fn requests_overlap_and_a_response_completes_only_its_own_and_earlier_ones() {
    let (mut driver, append) = follower();
    step(&mut driver, append(10, 0, 10));
    assert_eq!(requested(&step(&mut driver, Input::Read(9))), [9]);
    for read in [7, 8] {
        assert_eq!(requested(&step(&mut driver, Input::Read(read))), [0; 0]);
        driver.set_time(driver.wake_at().unwrap());
        assert_eq!(requested(&step(&mut driver, heartbeat())), [read]);
    }
    let replies = step(&mut driver, confirmed_at(10, 7)).replies;
    assert_eq!(Vec::from_iter(replies.iter().map(|(id, _)| *id)), [9, 7]);
}

#[test]
fn requests_without_a_response_are_few_and_end_with_their_reads() {
    let (mut driver, mut sent) = (driver(), Vec::new());
    step(&mut driver, heartbeat());
    for read in 1..100 {
        driver.set_time(Duration::from_millis(read));
        sent.extend(requested(&step(&mut driver, Input::Read(read))));
    }
    assert!(sent.len() < 20 && driver.wake_at().is_none(), "{sent:?}");
    let repeated_at = Vec::from_iter((1..200).filter(|_| {
        step(&mut driver, heartbeat());
        !requested(&step(&mut driver, Input::Tick)).is_empty()
    }));
    assert!(matches!(repeated_at[..], [5, .., 70..80]), "{repeated_at:?}");
    assert!(!driver.read_index.has_request());
}

#[test]
fn a_leader_of_three_responds_to_a_voter_without_heartbeats() {
    let mut driver = leader_without_outstanding_entries();
    step(&mut driver, Input::Read(7));
    for (from, expected) in [(2, MessageType::MsgReadIndexResp), (9, MessageType::MsgHeartbeat)] {
        let entries = vec![Entry { data: Some(read_context(from)), ..Entry::default() }];
        let request = Message {
            from: Some(from),
            term: None,
            entries,
            ..from_leader(MessageType::MsgReadIndex)
        };
        let out = step(&mut driver, Input::Step(Box::new(request)));
        assert_eq!((out.to_peers[0].r#type(), out.replies.len()), (expected, 0));
    }
}

/// Returns the read 7, for renewals that the member `id` has forwarded with `term`.
fn forwarded_renewals(id: u64, term: u64) -> Input {
    Input::ReadForFollower { id: 7, follower: FollowerTerm { id, term } }
}

#[test]
fn only_a_voter_in_the_term_of_the_leader_replaces_the_heartbeats() {
    // The leader has the id 1 and the term 2. Member 9 is no voter.
    for (id, term, is_confirmed) in
        [(2, 2, true), (2, 1, false), (2, 3, false), (1, 2, false), (9, 2, false)]
    {
        let mut driver = leader_without_outstanding_entries();
        let out = step(&mut driver, forwarded_renewals(id, term));
        let expected = if is_confirmed { (1, 0) } else { (0, 2) };
        assert_eq!((out.replies.len(), out.to_peers.len()), expected, "{id} in term {term}");
    }
}

#[test]
fn the_term_of_a_follower_counts_only_at_a_leader_that_has_committed_in_it() {
    let (mut new_leader, _) = leader();
    assert!(step(&mut new_leader, forwarded_renewals(2, 2)).replies.is_empty());
    let (mut driver, append) = follower();
    step(&mut driver, append(10, 0, 10));
    settle(&mut driver, append(10, 1, 11));
    assert_eq!((driver.applied, driver.raw.term(11)), (11, Some(2)));
    assert!(step(&mut driver, forwarded_renewals(2, 2)).replies.is_empty());
}

#[test]
fn forwarded_renewals_wait_until_the_committed_entries_are_applied() {
    let (mut driver, append) = leader();
    step(&mut driver, Input::Appended(Box::new(append)));
    let mut committed = step(&mut driver, response_from(2, MessageType::MsgAppResp, 2));
    assert!(step(&mut driver, forwarded_renewals(2, 2)).replies.is_empty());
    let responses = committed.applies.remove(0).responses;
    let applied = Applied { index: 2, responses, ..Applied::default() };
    assert_eq!(step(&mut driver, Input::Applied(applied)).replies.len(), 1);
}

/// Returns the response of member 2, the leader, which confirms `index` as the read index for the read with id `read`.
fn confirmed_at(index: u64, read: u64) -> Input {
    let entry = Entry { data: Some(read_context(read)), ..Entry::default() };
    let confirmed = from_leader(MessageType::MsgReadIndexResp);
    Input::Step(Box::new(Message { index: Some(index), entries: vec![entry], ..confirmed }))
}

#[test]
fn a_read_waits_until_its_index_is_applied() {
    let (mut driver, append) = follower();
    step(&mut driver, append(10, 0, 10));
    let completed_reads = |out: &Outbox| out.replies.iter().map(|(id, _)| *id).collect::<Vec<_>>();
    step(&mut driver, Input::Read(7));
    assert_eq!(completed_reads(&step(&mut driver, confirmed_at(12, 7))), [0; 0]);
    let mut completed = Vec::new();
    for index in [11, 12, 13] {
        let responses = step(&mut driver, append(index - 1, 1, index)).applies.remove(0).responses;
        let applied = Applied { index, responses, ..Applied::default() };
        completed.push(completed_reads(&step(&mut driver, Input::Applied(applied))));
    }
    assert_eq!(completed, [vec![], vec![7_u64], vec![]]);
    // Entry 13 is applied. So a read with the index 14 waits, and a read with the index 13 completes at once.
    step(&mut driver, Input::Read(8));
    assert_eq!(completed_reads(&step(&mut driver, confirmed_at(14, 8))), [0; 0]);
    step(&mut driver, Input::Read(9));
    assert_eq!(completed_reads(&step(&mut driver, confirmed_at(13, 9))), [9]);
}

#[test]
fn a_duplicate_response_does_not_complete_the_next_read() {
    let (mut driver, append) = follower();
    step(&mut driver, append(10, 0, 10));
    let completed_reads = |out: &Outbox| out.replies.iter().map(|(id, _)| *id).collect::<Vec<_>>();
    step(&mut driver, Input::Read(7));
    step(&mut driver, Input::Read(8));
    assert_eq!(completed_reads(&step(&mut driver, confirmed_at(10, 7))), [7]);
    assert_eq!(completed_reads(&step(&mut driver, confirmed_at(10, 7))), [0; 0]);
    assert_eq!(completed_reads(&step(&mut driver, confirmed_at(10, 8))), [8]);
}

#[test]
fn a_request_for_the_read_index_is_repeated_until_there_is_a_response() {
    let _limit = read_index::READ_RETRY.set(Duration::from_millis(30));
    let settings = Config {
        raft: RaftConfig { heartbeat_interval: Duration::from_millis(10), ..<_>::default() },
        ..Config::default()
    };
    let raw = RawNode::new(config(), LogStorage::new()).unwrap();
    let mut driver = Driver::new(1, raw, 0, &settings);
    step(&mut driver, heartbeat());
    assert_eq!(requested(&step(&mut driver, Input::Read(7))), [7]);
    let mut tick = || {
        step(&mut driver, heartbeat());
        requested(&step(&mut driver, Input::Tick))
    };
    let repeated: Vec<u64> = (1..=10).filter(|_| tick() == [7]).collect();
    // A tick is 10 ms, so the request is repeated at every third tick.
    assert_eq!(repeated, [3, 6, 9]);
}

#[test]
fn a_read_asks_each_new_leader_for_its_index() {
    let mut driver = driver();
    step(&mut driver, Input::Read(7));
    for (leader, term) in [(2, 2), (3, 3)] {
        let heartbeat = Message {
            from: Some(leader),
            term: Some(term),
            ..from_leader(MessageType::MsgHeartbeat)
        };
        let out = step(&mut driver, Input::Step(Box::new(heartbeat)));
        let requests =
            out.to_peers.iter().filter(|message| message.r#type() == MessageType::MsgReadIndex);
        assert_eq!(
            (Vec::from_iter(requests.map(Message::to)), out.replies.len()),
            (vec![leader], 0)
        );
    }
}

#[test]
fn each_repetition_has_a_new_context_and_the_response_to_any_completes_the_read() {
    for answered in 0..3 {
        let (mut driver, append) = follower();
        step(&mut driver, append(10, 0, 10));
        let inputs =
            std::iter::once(Input::Read(7)).chain((0..10).flat_map(|_| [heartbeat(), Input::Tick]));
        let sent = inputs.flat_map(|input| step(&mut driver, input).to_peers);
        let requests = sent.filter(|message| message.r#type() == MessageType::MsgReadIndex);
        let contexts = Vec::from_iter(requests.map(|request| request.entries));
        assert!(matches!(&contexts[..], [a, b, c] if a != b && b != c && a != c), "{contexts:?}");
        let (index, entries) = (Some(10), contexts[answered].clone());
        let response = Message { index, entries, ..from_leader(MessageType::MsgReadIndexResp) };
        assert_eq!(step(&mut driver, Input::Step(Box::new(response))).replies.len(), 1);
    }
}

#[test]
fn the_response_of_a_replaced_leader_completes_no_read() {
    let (mut driver, append) = follower();
    step(&mut driver, append(10, 0, 10));
    step(&mut driver, Input::Read(7));
    let later = Message { from: Some(3), term: Some(9), ..from_leader(MessageType::MsgHeartbeat) };
    step(&mut driver, Input::Step(Box::new(later)));
    assert!(step(&mut driver, confirmed_at(10, 7)).replies.is_empty());
}
