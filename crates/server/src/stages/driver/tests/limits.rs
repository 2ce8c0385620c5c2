//! Tests of the limits of the driver. Most of them fill a queue to its limit, and then add more requests or entries.

use super::*;
use crate::config::RaftConfig;
use crate::simulated::Stage;
use crate::simulated::testing::{SingleMember, put};
use crate::stages::driver::log_compaction::{CAUGHT_UP_LOG_BYTES_MAX, COMPACTED_LOG_BYTES_MAX};
use crate::stages::driver::proposals::{
    LEADERLESS_CHANGES_MAX, LEADERLESS_FORWARDS_MAX, LEADERLESS_PROPOSALS_MAX,
};
use raftpb::ConfChangeType;
use testkit::Logs;
use tracing::Level;

/// Returns an encoded put of `key`.
pub(super) fn request(key: &str) -> Bytes {
    apply::encode_request(&put(key, "value"))
}

/// Returns a put of `key` that member 3 has forwarded to the driver, which is member 1.
fn forwarded(key: &str) -> Input {
    let entry = Entry { data: Some(request(key)), ..Entry::default() };
    let (kind, from, to) = (MessageType::MsgProp.into(), Some(3), Some(1));
    let entries = vec![entry];
    Input::Step(Box::new(Message { r#type: Some(kind), from, to, entries, ..Message::default() }))
}

/// Returns a membership change with the request id `id`, which removes the member with the same id.
pub(super) fn change(id: u64) -> Input {
    let kind = ConfChangeType::ConfChangeRemoveNode.into();
    let change = ConfChange { r#type: Some(kind), node_id: Some(id), ..ConfChange::default() };
    Input::Configure { id, change }
}

/// Passes a heartbeat of a leader to the driver. Returns the data of the entries that the driver then forwards.
fn send_leader_heartbeat(driver: &mut Driver) -> Vec<Bytes> {
    let sent = step(driver, Input::Step(Box::new(from_leader(MessageType::MsgHeartbeat)))).to_peers;
    let proposals = sent.into_iter().filter(|message| message.r#type() == MessageType::MsgProp);
    proposals.flat_map(|message| message.entries).filter_map(|entry| entry.data).collect()
}

/// Returns the ids of the rejected requests. Asserts that each reply is `TooManyRequests`.
fn rejected(out: &Outbox) -> Vec<u64> {
    let too_many = Err(api::Error::TooManyRequests.into());
    assert!(out.replies.iter().all(|(_, reply)| *reply == too_many), "{:?}", out.replies);
    out.replies.iter().map(|(id, _)| *id).collect()
}

#[test]
fn proposals_up_to_the_limit_wait_for_a_leader() {
    let _limit = LEADERLESS_PROPOSALS_MAX.set(3);
    let (mut driver, mut out) = (driver(), Outbox::default());
    let proposals = ["a", "b", "c", "d", "e"].map(request);
    let inputs = (1..).zip(&proposals).map(|(id, data)| Input::Propose { id, data: data.clone() });
    driver.step(&mut inputs.collect(), &mut out);
    assert_eq!(rejected(&out), [4, 5]);
    assert_eq!(send_leader_heartbeat(&mut driver), proposals[..3]);
    assert_eq!(send_leader_heartbeat(&mut driver), [""; 0], "each proposal is forwarded only once");
}

#[test]
fn forwarded_proposals_up_to_the_limit_wait_for_a_leader() {
    let _limit = LEADERLESS_FORWARDS_MAX.set(2);
    let (mut driver, mut out) = (driver(), Outbox::default());
    driver.step(&mut ["a", "b", "c"].map(forwarded).into(), &mut out);
    assert_eq!(send_leader_heartbeat(&mut driver), ["a", "b"].map(request));
}

/// The driver forwards each proposal to the next leader in a separate message, because the size of a message between
/// members is limited.
#[test]
fn forwarded_proposals_up_to_the_limit_wait_for_the_end_of_a_leadership_transfer() {
    let _limit = LEADERLESS_FORWARDS_MAX.set(2);
    let mut driver = leader_without_outstanding_entries();
    step(&mut driver, Input::TransferLead { to: 2 });
    for key in ["a", "b", "c"] {
        step(&mut driver, forwarded(key));
    }
    // The transfer ends: member 2 leads in a later term.
    let heartbeat = Message { term: Some(9), ..from_leader(MessageType::MsgHeartbeat) };
    let sent = step(&mut driver, Input::Step(Box::new(heartbeat))).to_peers;
    let proposals = sent.iter().filter(|message| message.r#type() == MessageType::MsgProp);
    let data = proposals.map(|message| message.entries.iter().map(Entry::data).collect::<Vec<_>>());
    assert_eq!(data.collect::<Vec<_>>(), ["a", "b"].map(|key| vec![request(key)]));
}

#[test]
fn forwarded_entries_that_no_member_could_apply_are_dropped() {
    let (mut driver, logs) = (driver(), Logs::record("quorate_server"));
    send_leader_heartbeat(&mut driver);
    let entry = |data| Entry { data: Some(data), ..Entry::default() };
    let [valid, invalid] = [request("a"), "invalid".into()];
    let mut forward = |list: &[&Bytes]| {
        let entries = list.iter().map(|data| entry((*data).clone())).collect();
        let (kind, from, to) = (MessageType::MsgProp.into(), Some(3), Some(1));
        let message = Message { r#type: Some(kind), from, to, entries, ..Message::default() };
        let sent = step(&mut driver, Input::Step(Box::new(message))).to_peers;
        sent.into_iter()
            .flat_map(|message| message.entries)
            .filter_map(|entry| entry.data)
            .collect::<Vec<_>>()
    };
    assert_eq!(forward(&[&invalid, &valid, &invalid]), [valid]);
    assert_eq!(forward(&[&invalid]), [""; 0]);
    let warnings = logs.take(Level::WARN);
    assert_eq!(warnings.len(), 3, "there is one warning for each invalid entry");
    assert!(warnings.iter().all(|line| line.contains("from=3")), "{warnings:?}");
}

#[test]
fn membership_changes_fail_during_a_leadership_transfer_and_proposals_wait() {
    let (mut driver, first_write) = leader();
    step(&mut driver, Input::Appended(Box::new(first_write)));
    step(&mut driver, Input::TransferLead { to: 2 });
    let promotion = crate::requests::members::promotion(5);
    let out = step(&mut driver, Input::Configure { id: 5, change: promotion });
    let dropped = Err(Error::Other(raft::Error::ProposalDropped.to_string()));
    assert!(out.replies == [(5, dropped)], "{:?}", out.replies);
    let out = step(&mut driver, Input::Propose { id: 7, data: request("a") });
    assert!(out.replies.is_empty() && out.appends.is_empty());
    // The next leader receives the proposal.
    let heartbeat = Message { term: Some(9), ..from_leader(MessageType::MsgHeartbeat) };
    let sent = step(&mut driver, Input::Step(Box::new(heartbeat))).to_peers;
    let entries =
        sent.into_iter().flat_map(|message| message.entries).filter_map(|entry| entry.data);
    assert_eq!(entries.collect::<Vec<_>>(), [request("a")]);
}

#[test]
fn membership_changes_up_to_the_limit_wait_for_a_leader() {
    let _limit = LEADERLESS_CHANGES_MAX.set(2);
    let (mut driver, mut out) = (driver(), Outbox::default());
    driver.step(&mut [5, 6, 7].map(change).into(), &mut out);
    assert_eq!(rejected(&out), [7]);
    out.replies.clear();
    driver.step(&mut [8].map(change).into(), &mut out);
    assert_eq!(rejected(&out), [8]);
    assert_eq!(send_leader_heartbeat(&mut driver).len(), 2);
}

#[test]
fn requests_that_wait_for_a_leader_are_dropped_after_the_request_timeout() {
    // A request times out after 7 s, which are 70 ticks. `sent` is the number of requests that still reach the leader.
    // The proposal is withdrawn a little earlier.
    for (ticks, sent) in [(68, 3), (70, 2), (71, 0)] {
        let mut driver = driver();
        let proposal = Input::Propose { id: 1, data: request("a") };
        driver.step(&mut vec![proposal, forwarded("b"), change(5)], &mut Outbox::default());
        for _ in 0..ticks {
            step(&mut driver, Input::Tick);
        }
        assert_eq!(send_leader_heartbeat(&mut driver).len(), sent, "after {ticks} ticks");
    }
}

#[test]
fn a_slow_log_receives_appends_up_to_the_limit() {
    let _no_delay = proposal_groups::DELAYED_PROPOSALS_MAX.set(0);
    let _limit = APPENDS_MAX.set(3);
    // The append with the first entry of the leader's term is outstanding, so the log accepts two more.
    let (mut driver, first) = leader();
    let entry_counts =
        |out: &Outbox| out.appends.iter().map(|message| message.entries.len()).collect::<Vec<_>>();
    let mut propose =
        |id| entry_counts(&step(&mut driver, Input::Propose { id, data: "put".into() }));
    assert_eq!([7, 8, 9, 10].map(&mut propose), [vec![1], vec![1], vec![], vec![]]);
    let out = step(&mut driver, Input::Appended(Box::new(first)));
    assert_eq!(entry_counts(&out), [1], "a completed append releases the next one");
}

#[test]
fn a_leader_transfers_the_leadership_if_its_log_accepts_no_appends() {
    let _limit = APPENDS_MAX.set(1);
    let (mut driver, _) = leader();
    // Both followers acknowledge entry 2, the first of the leader's term, which the leader's log has not written.
    for from in [2, 3] {
        step(&mut driver, response_from(from, MessageType::MsgAppResp, 2));
    }
    assert!(leadership_transfer(&mut driver, &[2, 3]).is_some());
}

#[test]
fn a_follower_responds_to_heartbeats_while_the_apply_stage_accepts_no_batches() {
    let _limit = APPLIES_MAX.set(1);
    let (mut driver, append_from_leader) = follower();
    for index in [11, 12] {
        // The arguments are the index before the new entries, the number of entries, and the commit index.
        step(&mut driver, append_from_leader(index - 1, 1, index));
    }
    let heartbeat = from_leader(MessageType::MsgHeartbeat);
    let sent = step(&mut driver, Input::Step(Box::new(heartbeat))).to_peers;
    assert!(
        sent.iter().any(|message| message.r#type() == MessageType::MsgHeartbeatResp),
        "{sent:?}"
    );
}

#[test]
fn the_apply_stage_receives_batches_up_to_the_limit() {
    let _limit = APPLIES_MAX.set(2);
    let (mut driver, append_from_leader) = follower();
    let indexes = |out: &Outbox| {
        let entries = out.applies.iter().flat_map(|apply| &apply.entries);
        entries.map(Entry::index).collect::<Vec<_>>()
    };
    // Each append from the leader adds the entry `index`, and commits it.
    let mut outs: Vec<_> =
        (11..=14).map(|index| step(&mut driver, append_from_leader(index - 1, 1, index))).collect();
    let applies: Vec<_> = outs.iter().map(indexes).collect();
    assert_eq!(applies, [vec![11], vec![12], vec![], vec![]]);
    let mut apply = |out: &mut Outbox, index| {
        let responses = out.applies.remove(0).responses;
        step(&mut driver, Input::Applied(Applied { index, responses, ..Applied::default() }))
    };
    let mut last = apply(&mut outs[0], 11);
    assert_eq!(indexes(&last), [13, 14]);
    apply(&mut outs[1], 12);
    apply(&mut last, 14);
    assert_eq!(driver.raw.basic_status().applied, 14, "raft knows the result of all batches");
}

#[test]
fn entries_before_a_snapshot_stay_in_memory_up_to_a_number_of_bytes() {
    /// Compacts the log at its last entry. Returns the number of entries that stay in memory, and the size in bytes of
    /// the last three entries.
    fn compact() -> (u64, u64) {
        let log_start = log_start(10, vec![1], vec![]);
        let mut driver = member_from(log_start.clone());
        settle(&mut driver, Input::Tick);
        for (id, bytes) in (0..).zip([5000, 10, 300, 0, 70, 1000]) {
            settle(&mut driver, Input::Propose { id, data: vec![0; bytes].into() });
        }
        let last = driver.raft_state().last_index;
        let bytes = driver.raw.storage_mut().entries_bytes(last - 3, last);
        let mut snapshot = log_start;
        snapshot.metadata.as_mut().unwrap().index = Some(last);
        settle(&mut driver, Input::Compact { snapshot: Box::new(snapshot), keep: 5000 });
        (last + 1 - raft::Storage::first_index(driver.raw.storage_mut()).unwrap(), bytes)
    }
    let (kept_without_limit, bytes_of_three) = compact();
    assert_eq!(
        kept_without_limit, 7,
        "the six proposals and the first entry of the leader's term remain"
    );
    for (bytes_max, kept) in [(bytes_of_three, 3), (bytes_of_three - 1, 2)] {
        for limit in [COMPACTED_LOG_BYTES_MAX, CAUGHT_UP_LOG_BYTES_MAX] {
            let _limit = limit.set(bytes_max);
            assert_eq!(compact().0, kept);
        }
    }
}

#[test]
fn entries_that_a_follower_lacks_stay_in_memory() {
    let _no_delay = proposal_groups::DELAYED_PROPOSALS_MAX.set(0);
    // With this limit, the leader keeps no entry that all members have acknowledged.
    let _limit = CAUGHT_UP_LOG_BYTES_MAX.set(1);
    for lacking in [0, 1, 3] {
        let (mut driver, first_write) = leader_of(vec![1, 2, 3]);
        settle(&mut driver, Input::Appended(Box::new(first_write)));
        for id in 0..5 {
            settle(&mut driver, Input::Propose { id, data: "put".into() });
        }
        let last = driver.raft_state().last_index;
        settle(&mut driver, response_from(2, MessageType::MsgAppResp, last));
        settle(&mut driver, response_from(3, MessageType::MsgAppResp, last - lacking));
        let snapshot = Box::new(log_start(last, vec![1, 2, 3], vec![]));
        settle(&mut driver, Input::Compact { snapshot, keep: 5000 });
        let first = raft::Storage::first_index(driver.raw.storage_mut()).unwrap();
        assert_eq!(last + 1 - first, lacking);
        let heartbeat = settle(&mut driver, Input::Tick).iter().find_map(hints::LeaderHint::of);
        assert_eq!(heartbeat.unwrap().replicated, last - lacking);
    }
}

#[test]
fn a_follower_keeps_the_entries_that_another_member_may_lack() {
    let _limit = CAUGHT_UP_LOG_BYTES_MAX.set(1);
    for (replicated, first) in [(None, 11), (Some(12), 13), (Some(15), 16)] {
        let mut driver = member_from(log_start(10, vec![1, 2, 3], vec![]));
        let entry = |index| Entry { index: Some(index), term: Some(2), ..Entry::default() };
        let (index, log_term, commit) = (Some(10), Some(1), Some(15));
        let entries = (11..=15).map(entry).collect();
        let append =
            Message { index, log_term, commit, entries, ..from_leader(MessageType::MsgApp) };
        let heartbeat = Message {
            reject_hint: Some(1),
            log_term: replicated,
            ..from_leader(MessageType::MsgHeartbeat)
        };
        for message in [append, heartbeat] {
            settle(&mut driver, Input::Step(Box::new(message)));
        }
        settle(
            &mut driver,
            Input::Compact { snapshot: Box::new(log_start(15, vec![1, 2, 3], vec![])), keep: 5000 },
        );
        assert_eq!(raft::Storage::first_index(driver.raw.storage_mut()).unwrap(), first);
    }
}

#[test]
fn the_read_index_retry_interval_is_rounded_down_to_whole_ticks_but_not_to_zero() {
    let _limit = read_index::READ_RETRY.set(Duration::from_millis(30));
    // The heartbeat interval in milliseconds is the length of a tick. `ticks` is the time until the retry.
    for (heartbeat, ticks) in [(1, 30), (10, 3), (20, 1), (2000, 1)] {
        let heartbeat_interval = Duration::from_millis(heartbeat);
        let settings = Config {
            raft: RaftConfig { heartbeat_interval, ..<_>::default() },
            ..Config::default()
        };
        let raw = RawNode::new(config(), LogStorage::new()).unwrap();
        let mut driver = Driver::new(1, raw, 0, &settings);
        step(&mut driver, Input::Step(Box::new(from_leader(MessageType::MsgHeartbeat))));
        step(&mut driver, Input::Read(7));
        let repeated = (1..100).find(|_| {
            step(&mut driver, Input::Step(Box::new(from_leader(MessageType::MsgHeartbeat))));
            step(&mut driver, Input::Tick).read_index_retries > 0
        });
        assert_eq!(repeated, Some(ticks), "with heartbeats of {heartbeat} ms");
    }
}

#[test]
fn a_disk_is_stalled_after_a_second_even_if_ticks_are_short() {
    // The length of a tick, and the ticks until the disk counts as stalled. A stall takes 10 periods, and a period is
    // 100 ms rounded up to whole ticks. For example, with ticks of 30 ms, a period has 4 ticks.
    for (millis, ticks) in [(1, 1000), (10, 100), (30, 40), (100, 10), (500, 10)] {
        let mut disk = LogDisk::new(Duration::from_millis(millis));
        disk.stepped(true, Duration::ZERO);
        // The count starts again after each report.
        for _ in 0..2 {
            let stalled = (1..5000).find(|_| disk.tick(true, 1, 1));
            assert_eq!(stalled, Some(ticks), "with heartbeats of {millis} ms");
        }
    }
}

#[test]
fn a_follower_without_disk_space_acknowledges_nothing_while_too_many_entries_wait_to_be_applied() {
    let _limit = backlog::BACKLOG_BYTES_MAX.set(1500);
    let mut driver = member_from(log_start(1, vec![1, 2], vec![]));
    let mut applies = VecDeque::new();
    // Receives and writes an entry of 1,000 bytes. Returns the acknowledgements up to the next tick.
    let mut receive = |index: u64, commit: u64| {
        let data = Some(vec![0; 1000].into());
        let entries = vec![Entry { index: Some(index), term: Some(2), data, ..Entry::default() }];
        let (log_term, commit) = (Some(if index == 2 { 1 } else { 2 }), Some(commit));
        let append = from_leader(MessageType::MsgApp);
        let append = Message { entries, index: Some(index - 1), log_term, commit, ..append };
        let mut out = step(&mut driver, Input::Step(Box::new(append)));
        let written = out.appends.drain(..).map(|write| Input::Appended(Box::new(write)));
        driver.step(&mut written.chain([Input::Tick]).collect(), &mut out);
        applies.extend(out.applies.drain(..));
        acknowledged(&out)
    };
    assert_eq!([receive(2, 1), receive(3, 1)], [[2], [3]]);
    assert_eq!(receive(4, 4), [4], "entries that are not committed do not count");
    assert_eq!([receive(5, 5), receive(6, 6)], [[0; 0]; 2]);

    while let Some(Message { entries, responses, .. }) = applies.pop_front() {
        let index = entries.last().unwrap().index();
        let applied = Input::Applied(Applied { index, responses, ..<_>::default() });
        applies.extend(step(&mut driver, applied).applies);
    }
    assert_eq!(acknowledged(&step(&mut driver, Input::Tick)), [6]);
}

#[test]
fn a_leader_appends_nothing_while_too_many_entries_wait_to_be_applied() {
    let _limit = backlog::BACKLOG_BYTES_MAX.set(1000);
    let mut driver = leader_without_outstanding_entries();
    let written = step(&mut driver, forwarded(&"k".repeat(1000))).appends;
    let index = driver.raw.last_index();
    let mut inputs: Vec<_> =
        written.into_iter().map(|write| Input::Appended(Box::new(write))).collect();
    inputs.extend([2, 3].map(|from| response_from(from, MessageType::MsgAppResp, index)));
    let mut out = Outbox::default();
    driver.step(&mut inputs, &mut out);
    let responses = out.applies.into_iter().flat_map(|batch| batch.responses).collect();

    for input in [Input::Tick, forwarded("a"), Input::Propose { id: 7, data: request("b") }] {
        step(&mut driver, input);
    }
    assert_eq!(driver.raw.last_index(), index);
    step(&mut driver, Input::Applied(Applied { index, responses, ..<_>::default() }));
    step(&mut driver, Input::Tick);
    assert_eq!(driver.raw.last_index(), index + 2);
}

#[test]
fn a_write_waits_until_the_store_has_written_the_earlier_ones() {
    let _limit = backlog::BACKLOG_BYTES_MAX.set(1000);
    let mut single = SingleMember::start(Config::default());
    // Runs a tick and the stages of a write, but not the store.
    let run = |single: &mut SingleMember| {
        single.member.tick();
        for stage in [Stage::Driver, Stage::Log, Stage::Driver, Stage::Apply, Stage::Driver] {
            single.run(stage);
        }
    };
    let first = single.submit(put("first", &"v".repeat(1000)));
    run(&mut single);
    assert!(first.try_recv().is_ok());
    let second = single.submit(put("second", "v"));
    run(&mut single);
    assert!(second.try_recv().is_err());
    single.sync_store();
    run(&mut single);
    assert!(second.try_recv().is_ok());
}

#[test]
fn a_follower_whose_store_hangs_acknowledges_with_bounded_memory_and_applies_later() {
    let _limit = backlog::BACKLOG_BYTES_MAX.set(10_000);
    let mut driver = member_from(log_start(1, vec![1, 2], vec![]));
    driver
        .raw
        .storage_mut()
        .allow_spilling(std::sync::Arc::new(vfs::MemFs::new()), "/spilled".into());
    driver.condition.unwritten_bytes = 1 << 30;
    for index in 2..=100 {
        settle(&mut driver, Input::Tick);
        let entries = vec![Entry {
            index: Some(index),
            term: Some(2),
            data: Some(vec![0; 1000].into()),
            ..Entry::default()
        }];
        let (log_term, commit) = (Some(if index == 2 { 1 } else { 2 }), Some(index));
        let append = Message {
            entries,
            index: Some(index - 1),
            log_term,
            commit,
            ..from_leader(MessageType::MsgApp)
        };
        assert!(
            settle(&mut driver, Input::Step(Box::new(append)))
                .iter()
                .any(|ack| ack.index() == index)
        );
        assert!(driver.applied == 1 && driver.raw.storage().entries_bytes(0, index) < 10_000);
    }
    driver.condition.unwritten_bytes = 0;
    settle(&mut driver, Input::Tick);
    assert_eq!(driver.applied, 100);
}

#[test]
fn a_leader_without_a_quorum_limits_its_uncommitted_entries() {
    let _limits =
        (backlog::BACKLOG_BYTES_MAX.set(10_000), proposal_groups::DELAYED_PROPOSALS_MAX.set(0));
    let (mut driver, _) = leader();
    for _ in 0..50 {
        for input in [forwarded(&"k".repeat(1000)), Input::Tick] {
            step(&mut driver, input);
        }
    }
    assert!((10..15).contains(&driver.raw.last_index()), "{}", driver.raw.last_index());
}

#[test]
fn a_follower_that_returns_receives_a_large_entry_only_once() {
    let mut driver = leader_without_outstanding_entries();
    let matched = driver.raw.last_index();
    let heartbeats = (0..20).map(|_| response_from(3, MessageType::MsgHeartbeatResp, 0));
    let inputs =
        [Input::Unreachable(3), Input::ProposeAsLeader { id: 7, data: vec![0; 100_000].into() }]
            .into_iter()
            .chain(heartbeats)
            .chain([response_from(3, MessageType::MsgAppResp, matched)]);
    let sent = inputs.flat_map(|input| settle(&mut driver, input));
    assert_eq!(sent.filter(|message| message.to() == 3 && !message.entries.is_empty()).count(), 1);
}

#[test]
fn a_follower_causes_few_copies_of_a_large_probe_from_etcd() {
    let mut driver = member_from(log_start(1, vec![1, 2], vec![]));
    let entry = Entry {
        index: Some(2),
        term: Some(2),
        data: Some(vec![0; 100_000].into()),
        ..Entry::default()
    };
    let probe = Message {
        entries: vec![entry],
        index: Some(1),
        log_term: Some(1),
        commit: Some(2),
        ..from_leader(MessageType::MsgApp)
    };
    let responds = |driver: &mut Driver| {
        let sent = settle(driver, Input::Step(Box::new(from_leader(MessageType::MsgHeartbeat))));
        sent.iter().any(|message| message.r#type() == MessageType::MsgHeartbeatResp)
    };
    assert!(responds(&mut driver));
    assert!(!responds(&mut driver), "the first probe after a start can match the log");
    let after_gap =
        Message { index: Some(9), log_term: Some(2), ..from_leader(MessageType::MsgApp) };
    assert!(settle(&mut driver, Input::Step(Box::new(after_gap)))[0].reject());
    let responses = (0..20).filter(|_| {
        settle(&mut driver, Input::Tick);
        responds(&mut driver)
    });
    assert_eq!(responses.count(), 4, "the leader must hear it in each election timeout");
    driver.condition.receives_snapshot = true;
    assert!((0..3).all(|_| responds(&mut driver)), "a leader that sends a snapshot does not probe");
    driver.condition.receives_snapshot = false;
    let write = step(&mut driver, Input::Step(Box::new(probe))).appends.remove(0);
    assert!(!responds(&mut driver));
    assert!(acknowledged(&step(&mut driver, Input::Appended(Box::new(write)))).contains(&2));
    assert!(responds(&mut driver));
}
