//! Tests of the log that a leader retains for the recipient of a snapshot.

use super::*;
use crate::log_storage::STEP_READ_BYTES_MAX;
use crate::stages::log_retention::RETAINED_LOG_BYTES_MAX;

#[test]
fn the_log_is_retained_for_the_recipient_of_a_snapshot_until_it_has_caught_up() {
    let _no_delay = proposal_groups::DELAYED_PROPOSALS_MAX.set(0);
    let log_start = log_start(10, vec![1, 2, 3], vec![]);
    let mut driver = member_from(log_start.clone());
    driver.raw.campaign().unwrap();
    settle(&mut driver, Input::Tick);
    let term = Some(driver.raft_state().term);
    let response = |from, kind: MessageType, index| {
        let (r#type, from, index) = (Some(kind.into()), Some(from), Some(index));
        Message { r#type, from, to: Some(1), term, index, ..Message::default() }
    };
    let deliver = |driver: &mut Driver, message| settle(driver, Input::Step(Box::new(message)));
    deliver(&mut driver, response(3, MessageType::MsgVoteResp, 0));
    // Writes 20 entries, which the `followers` acknowledge, and requests a compaction of the log that keeps 5 entries.
    // Returns the last and the first index of the log.
    let write_and_compact = |driver: &mut Driver, followers: &[u64]| {
        for id in 0..20 {
            settle(driver, Input::Propose { id, data: "entry".into() });
        }
        let last = driver.raft_state().last_index;
        for from in followers {
            deliver(driver, response(*from, MessageType::MsgAppResp, last));
        }
        let mut snapshot = log_start.clone();
        snapshot.metadata.as_mut().unwrap().index = Some(last);
        settle(driver, Input::Compact { snapshot: Box::new(snapshot), keep: 5 });
        (last, raft::Storage::first_index(driver.raw.storage_mut()).unwrap())
    };

    // Member 2 has an empty log, so it rejects the first append, and the leader sends a snapshot.
    let rejection = Message { reject: Some(true), ..response(2, MessageType::MsgAppResp, 10) };
    let sent = deliver(&mut driver, rejection);
    let mut snapshots = sent.iter().filter_map(|message| message.snapshot.as_ref());
    assert!(snapshots.any(|snapshot| snapshot.index() == 10));
    settle(&mut driver, Input::SnapshotSent { to: 2, status: raft::SnapshotStatus::Finish });
    let sent = deliver(&mut driver, response(2, MessageType::MsgAppResp, 4));
    assert!(sent.is_empty(), "a late acknowledgement causes no second snapshot: {sent:?}");
    assert_eq!(write_and_compact(&mut driver, &[3]), (31, 11));
    // The retention ends for good at the first compaction that removes no entry that member 2 still needs.
    deliver(&mut driver, response(2, MessageType::MsgAppResp, 31));
    assert_eq!(
        write_and_compact(&mut driver, &[3]),
        (51, 32),
        "member 2 still needs the entries from 32 on"
    );
    assert_eq!(write_and_compact(&mut driver, &[2, 3]), (71, 67), "member 2 has caught up");
    assert_eq!(write_and_compact(&mut driver, &[3]), (91, 87), "the retention has ended");
}

#[test]
fn the_recipient_of_a_snapshot_gets_more_entries_than_fit_into_memory_in_short_steps() {
    let _step = STEP_READ_BYTES_MAX.set(3000);
    let _no_delay = proposal_groups::DELAYED_PROPOSALS_MAX.set(0);
    let _limits =
        (log_compaction::UNSPILLED_LOG_BYTES_MAX.set(5000), RETAINED_LOG_BYTES_MAX.set(20_000));
    let (mut driver, first_write) = leader_of(vec![1, 2, 3]);
    settle(&mut driver, Input::Appended(Box::new(first_write)));
    driver
        .raw
        .storage_mut()
        .allow_spilling(std::sync::Arc::new(vfs::MemFs::new()), "/spilled".into());
    let sent = driver.raft_state().last_index;
    driver.log_retention.transfer_started(2, sent, 0);
    for id in 0..100 {
        settle(&mut driver, Input::Propose { id, data: vec![1; 1000].into() });
        let last = driver.raft_state().last_index;
        settle(&mut driver, response_from(3, MessageType::MsgAppResp, last));
        settle(
            &mut driver,
            Input::Compact { snapshot: Box::new(log_start(last, vec![1, 2, 3], vec![])), keep: 0 },
        );
    }
    assert!(driver.raw.storage().entries_bytes(0, u64::MAX - 1) <= 5000);
    let (mut matched, last) = (sent, driver.raft_state().last_index);
    let mut appends =
        VecDeque::from(settle(&mut driver, response_from(2, MessageType::MsgAppResp, matched)));
    // The follower's window has room for 8 entries.
    let read_at_once: usize = appends.iter().map(|append| append.entries.len()).sum();
    assert!((1..=3).contains(&read_at_once), "{read_at_once} entries");
    while let Some(append) = appends.pop_front() {
        assert_eq!(append.snapshot, None);
        if append.to() == 2 && !append.entries.is_empty() {
            assert_eq!(append.entries[0].index(), matched + 1);
            matched += append.entries.len() as u64;
            appends.extend(settle(&mut driver, response_from(2, MessageType::MsgAppResp, matched)));
        }
    }
    assert_eq!(matched, last);
}
