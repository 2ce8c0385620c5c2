//! Tests of removals (`leader_removal.rs`, `removal_sync.rs`). The driver under test is member 1.

use super::limits::change as remove_member;
use super::*;
use crate::requests::members::removal;
use crate::simulated::Change;
use crate::simulated::testing::SingleMember;
use MessageType::{
    MsgApp, MsgAppResp, MsgHeartbeat, MsgPreVote, MsgProp, MsgTimeoutNow, MsgTransferLeader,
};
use std::sync::Arc;

/// Returns the leader of the members 1 and 2, which both have the entries up to 2.
fn leader_of_two() -> Driver {
    let (mut driver, append) = leader_of(vec![1, 2]);
    settle(&mut driver, Input::Appended(Box::new(append)));
    settle(&mut driver, response_from(2, MsgAppResp, 2));
    driver
}

fn removal_entry(id: u64) -> Entry {
    let (kind, data) = removal(id).to_entry();
    Entry { r#type: Some(kind.into()), data: Some(data), ..Entry::default() }
}

fn sends(out: &Outbox, kind: MessageType) -> bool {
    out.to_peers.iter().any(|message| message.r#type() == kind)
}

#[test]
fn a_leader_passes_its_removal_to_its_successor() {
    let forwarded = Message { term: None, entries: vec![removal_entry(1)], ..from_leader(MsgProp) };
    for request in [remove_member(1), Input::Step(Box::new(forwarded))] {
        let mut driver = leader_of_two();
        assert!(sends(&step(&mut driver, request), MsgTimeoutNow));
        assert!(sends(&step(&mut driver, Input::Tick), MsgTimeoutNow), "the request is repeated");
        assert_eq!(driver.raft_state().last_index, 2);
        let mut out = step(&mut driver, changes::first_entry(2, 3, 3));
        assert!(!sends(&out, MsgProp), "the new leader may still reject a change");
        let responses = out.applies.remove(0).responses;
        let applied = Applied { index: 3, responses, ..Applied::default() };
        assert!(sends(&step(&mut driver, Input::Applied(applied)), MsgProp));
    }
}

#[test]
fn a_removal_waits_for_the_end_of_another_transfer() {
    let mut driver = leader_of_two();
    step(&mut driver, Input::TransferLead { to: 2 });
    assert!(step(&mut driver, remove_member(5)).replies.is_empty());
    assert!(sends(&step(&mut driver, changes::first_entry(2, 3, 3)), MsgProp));
}

#[test]
fn a_follower_requests_the_leadership_and_forwards_the_removal_if_that_fails() {
    let mut driver = member_from(log_start(1, vec![1, 2], vec![]));
    settle(&mut driver, changes::first_entry(2, 2, 2));
    let out = step(&mut driver, remove_member(2));
    assert!(sends(&out, MsgTransferLeader) && !sends(&out, MsgProp));
    let out = step(&mut driver, Input::Propose { id: 7, data: "put".into() });
    assert!(!sends(&out, MsgProp), "a leader that runs etcd would drop the put");
    let forwarded_at = (1..100).find(|_| {
        step(&mut driver, Input::Step(Box::new(from_leader(MsgHeartbeat))));
        sends(&step(&mut driver, Input::Tick), MsgProp)
    });
    assert_eq!(forwarded_at, Some(16));
    assert!(driver.waiting_conf_changes.is_empty() && driver.waiting_proposals.is_empty());
}

#[test]
fn a_removal_is_neither_applied_nor_announced_before_its_commit_is_synced() {
    let mut driver = leader_of_two();
    settle(&mut driver, remove_member(2));
    let announced = |out: &Outbox| out.to_peers.iter().map(Message::commit).max();
    let mut out = step(&mut driver, response_from(2, MsgAppResp, 3));
    assert_eq!((announced(&out), out.applies.len()), (Some(2), 0));
    let sync = out.appends.remove(0);
    assert!(must_sync(&sync) && sync.commit() == 3);
    assert_eq!(announced(&step(&mut driver, Input::Tick)), Some(2));
    let out = step(&mut driver, Input::Appended(Box::new(sync)));
    assert_eq!((announced(&out), out.applies.len()), (Some(3), 1));
}

#[test]
fn the_last_voter_leads_after_a_power_failure_that_follows_a_removal() {
    for seed in 0..10 {
        let (disk, config) =
            (vfs::MemFs::new(), Config { data_dir: "/data".into(), ..Config::default() });
        let mut single = SingleMember::start_on(Arc::new(disk.clone()), config.clone());
        let other = member::Member::new("b", vec!["http://localhost:1".to_owned()], "", None);
        for change in [Change::Add(other.clone()), Change::Remove(other.id)] {
            single.member.propose_change(&change, Box::new(drop));
            single.settle();
        }
        let (raft, from, to) = (single.member.raft(), Some(other.id), Some(single.member.id()));
        let (term, index) = (Some(raft.term), Some(raft.last_index));
        single.member.receive(Message { from, to, term, index, ..from_leader(MsgAppResp) });
        single.settle();
        assert!(single.member.confirms_removal_of(other.id));
        let restarted = SingleMember::start_on(Arc::new(disk.crash(seed)), config);
        assert!(restarted.member.raft().leads, "seed {seed}");
    }
}

#[test]
fn a_restarted_member_syncs_the_commit_of_a_removal_before_it_applies_it() {
    let mut storage = LogStorage::new();
    storage.apply_snapshot(log_start(1, vec![1, 2], vec![])).unwrap();
    storage.append(&[Entry { index: Some(2), term: Some(1), ..removal_entry(2) }]);
    storage.set_hard_state(HardState { term: Some(1), vote: None, commit: Some(2) });
    let raw = RawNode::new(raft::Config { applied: 1, ..config() }, storage).unwrap();
    let mut driver = Driver::new(1, raw, 1, &Config::default());
    let mut out = step(&mut driver, Input::Tick);
    assert!(out.applies.is_empty() && must_sync(&out.appends[0]));
    let out = step(&mut driver, Input::Appended(Box::new(out.appends.remove(0))));
    assert_eq!(out.applies.len(), 1);
}

/// Member 1 has the entries up to 6, and has applied those up to 5.
#[test]
fn a_removed_member_sends_its_commit_index_to_a_candidate_that_cannot_get_its_vote() {
    let response = |voters, candidate_index| {
        let mut driver = member_from(log_start(5, voters, vec![]));
        let entries = vec![Entry { index: Some(6), term: Some(2), ..Entry::default() }];
        let append = Message { index: Some(5), log_term: Some(1), entries, ..from_leader(MsgApp) };
        settle(&mut driver, Input::Step(Box::new(append)));
        let log_term = Some(if candidate_index == 6 { 2 } else { 1 });
        let (index, term) = (Some(candidate_index), Some(4));
        let request = Message { index, log_term, term, ..from_leader(MsgPreVote) };
        let sent = step(&mut driver, Input::Step(Box::new(request))).to_peers;
        let append = sent.into_iter().find(|message| message.r#type() == MsgApp)?;
        Some((append.term(), append.index(), append.log_term(), append.commit()))
    };
    assert_eq!(response(vec![2], 5), Some((3, 5, 1, 5)));
    assert_eq!(response(vec![2], 4), None, "the candidate lacks a committed entry");
    assert_eq!(response(vec![2], 6), None, "the candidate gets the vote");
    assert_eq!(response(vec![1, 2], 5), None, "a voter can campaign itself");
}
