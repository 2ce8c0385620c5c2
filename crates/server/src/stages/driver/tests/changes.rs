//! Tests of proposals that are lost with a leader (`lost_proposals.rs`), and of changes of the leader or the members.
//!
//! The driver under test is member 1. `follower_of_third` makes it a follower of member 3, and `from_third` is a
//! heartbeat of member 3. `from_leader` is a message template with member 2 as the sender. `from_next_leader` is a
//! `MsgApp` in which member 2, the leader of term 3, sends and commits its first entry (index 2). `step` passes one
//! input to the driver; `settle` also completes the resulting log writes (`appends`) and applies. `lost_up_to` is the
//! highest id of the proposals that the driver reports as lost.

use super::limits::change as remove_member;
use super::*;
use crate::requests::members::addition;
use raftpb::EntryType;

/// Returns a `MsgApp` from `leader` that contains the first entry of its term, and commits this entry.
pub(super) fn first_entry(leader: u64, term: u64, index: u64) -> Input {
    let entry = Entry { index: Some(index), term: Some(term), ..Entry::default() };
    let (from, log_term, commit) = (Some(leader), Some(term - 1), Some(index));
    let (term, index, entries) = (Some(term), Some(index - 1), vec![entry]);
    let append = from_leader(MessageType::MsgApp);
    Input::Step(Box::new(Message { from, term, index, log_term, commit, entries, ..append }))
}

/// The leader changes twice before this member applies an entry. One report then covers the proposals for both leaders.
#[test]
fn proposals_lost_in_two_leader_changes_are_reported_together() {
    let _limit = lost_proposals::FORWARDING_TICKS.set(1);
    let mut driver = follower_of_third();
    step(&mut driver, Input::Propose { id: 7, data: "for the first leader".into() });
    let mut applies = step(&mut driver, from_next_leader()).applies;
    step(&mut driver, Input::Propose { id: 8, data: "for the second leader".into() });
    let (leader, term, index) = (3, 4, 3);
    applies.extend(step(&mut driver, first_entry(leader, term, index)).applies);
    let mut lost = Vec::new();
    for apply in applies {
        let (index, responses) = (apply.entries[0].index(), apply.responses);
        let applied = Applied { index, responses, ..Applied::default() };
        lost.extend(step(&mut driver, Input::Applied(applied)).lost_up_to);
    }
    lost.extend((0..4).filter_map(|_| step(&mut driver, Input::Tick).lost_up_to));
    assert_eq!(lost, [8]);
}

/// The only voter normally serves linearizable reads without a read index (`has_local_reads`). But the removed
/// member can already have shown a committed put to its clients, so the leader must apply that put first.
#[test]
fn local_reads_stay_disabled_until_entries_committed_with_a_removed_member_are_applied() {
    let (mut driver, append) = leader_of(vec![1, 2]);
    settle(&mut driver, Input::Appended(Box::new(append)));
    settle(&mut driver, response_from(2, MessageType::MsgAppResp, 2));
    // Entry 3 removes member 2, and entry 4 is a put. Member 2 acknowledges both, which commits them.
    let mut applies = Vec::new();
    for (input, index) in [(remove_member(2), 3), (Input::Propose { id: 7, data: "put".into() }, 4)]
    {
        for append in step(&mut driver, input).appends {
            step(&mut driver, Input::Appended(Box::new(append)));
        }
        let out = step(&mut driver, response_from(2, MessageType::MsgAppResp, index));
        applies.extend(out.applies);
        for sync in out.appends {
            applies.extend(step(&mut driver, Input::Appended(Box::new(sync))).applies);
        }
    }
    let removal = ConfChange {
        r#type: Some(raftpb::ConfChangeType::ConfChangeRemoveNode.into()),
        node_id: Some(2),
        ..ConfChange::default()
    };
    let mut apply = |index, changes| {
        let responses = applies.remove(0).responses;
        let applied = Applied { index, changes, responses, ..Applied::default() };
        step(&mut driver, Input::Applied(applied));
        driver.raft_state().has_local_reads
    };
    assert!(!apply(3, vec![Some(removal)]), "member 2 may have served reads that saw the put");
    assert!(apply(4, Vec::new()));
}

/// Sends proposal 7 to member 3, and proposal 8 to its successor, member 2. Returns `lost_up_to` after the successor's
/// first entry is applied, and after each of four ticks. `has_exited` is true if the process of member 3 has exited.
fn lost_proposals_after_election(has_exited: bool) -> Vec<Option<u64>> {
    let mut driver = follower_of_third();
    step(&mut driver, Input::Propose { id: 7, data: "lost".into() });
    if has_exited {
        step(&mut driver, Input::PeerExited(3));
    }
    let mut out = step(&mut driver, from_next_leader());
    assert_eq!((driver.raft_state().lead, out.lost_up_to), (2, None));
    step(&mut driver, Input::Propose { id: 8, data: "for the new leader".into() });
    let responses = out.applies.remove(0).responses;
    let out = step(&mut driver, Input::Applied(Applied { index: 2, responses, ..<_>::default() }));
    let later = (0..4).map(|_| step(&mut driver, Input::Tick).lost_up_to);
    std::iter::once(out.lost_up_to).chain(later).collect()
}

#[test]
fn lost_proposals_fail_after_the_next_leader_commits() {
    let _limit = lost_proposals::FORWARDING_TICKS.set(2);
    assert_eq!(lost_proposals_after_election(true), [Some(7), None, None, None, None]);
    assert_eq!(
        lost_proposals_after_election(false),
        [None, None, Some(7), None, None],
        "a deposed leader may still forward its proposals"
    );
}

/// The first message of the new leader and proposal 8 arrive in the same step. Only proposal 7 was for the old leader.
#[test]
fn proposals_for_the_next_leader_are_not_lost_with_the_previous_one() {
    let _limit = lost_proposals::FORWARDING_TICKS.set(1);
    let mut driver = follower_of_third();
    step(&mut driver, Input::Propose { id: 7, data: "lost".into() });
    let mut out = Outbox::default();
    let proposal = Input::Propose { id: 8, data: "for the new leader".into() };
    driver.step(&mut vec![from_next_leader(), proposal], &mut out);
    let responses = out.applies.remove(0).responses;
    step(&mut driver, Input::Applied(Applied { index: 2, responses, ..<_>::default() }));
    let lost = (0..3).filter_map(|_| step(&mut driver, Input::Tick).lost_up_to);
    assert_eq!(lost.collect::<Vec<_>>(), [7]);
}

/// Member 3 is reported as exited, but then sends a heartbeat in the same term. So it can still commit the proposal.
#[test]
fn proposals_survive_a_reconnection_to_the_same_leader() {
    let mut driver = follower_of_third();
    let entry = Entry { index: Some(2), term: Some(2), ..Entry::default() };
    let (from, index, log_term, commit) = (Some(3), Some(1), Some(1), Some(2));
    let append = from_leader(MessageType::MsgApp);
    let append = Message { from, index, log_term, commit, entries: vec![entry], ..append };
    settle(&mut driver, Input::Step(Box::new(append)));
    assert_eq!(driver.applied(), 2);
    step(&mut driver, Input::Propose { id: 7, data: "on its way".into() });
    step(&mut driver, Input::PeerExited(3));
    assert_eq!(step(&mut driver, from_third()).lost_up_to, None);
    assert_eq!(driver.raft_state().lead, 3);
    assert!((0..5).all(|_| step(&mut driver, Input::Tick).lost_up_to.is_none()));
}

#[test]
fn a_candidate_that_is_not_known_as_a_voter_learns_the_higher_term() {
    for learners in [vec![], vec![3]] {
        let mut driver = member_from(log_start(1, vec![1, 2], learners));
        let late_request =
            Message { from: Some(3), term: Some(1), ..from_leader(MessageType::MsgVote) };
        let mut sent = Vec::new();
        for message in [from_leader(MessageType::MsgHeartbeat), late_request] {
            let out = step(&mut driver, Input::Step(Box::new(message)));
            sent.extend(out.to_peers);
            for append in out.appends {
                sent.extend(step(&mut driver, Input::Appended(Box::new(append))).to_peers);
            }
        }
        let response = sent.iter().find(|message| message.to() == 3).expect("a response");
        assert_eq!(
            (response.r#type(), response.term(), response.reject()),
            (MessageType::MsgVoteResp, 2, true)
        );
    }
}

/// Returns the addition of a learner, as member 2 forwards it.
fn forwarded_addition(id: u64) -> Input {
    let peer_urls = vec![format!("http://m{id}:2380")];
    let learner = member::Member { id, peer_urls, is_learner: true, ..<_>::default() };
    let (kind, data) = addition(&learner).to_entry();
    let entries = vec![Entry { r#type: Some(kind.into()), data: Some(data), ..Entry::default() }];
    Input::Step(Box::new(Message { term: None, entries, ..from_leader(MessageType::MsgProp) }))
}

fn changes_in_log(driver: &Driver) -> usize {
    let entries = driver.raw.all_entries();
    entries.iter().filter(|entry| entry.r#type() == EntryType::EntryConfChange).count()
}

/// Returns a leader that has applied the first entry of its term, and has an uncommitted change at index 3.
fn leader_with_a_change() -> Driver {
    let (mut driver, append) = leader();
    settle(&mut driver, Input::Appended(Box::new(append)));
    settle(&mut driver, response_from(2, MessageType::MsgAppResp, 2));
    settle(&mut driver, forwarded_addition(4));
    driver
}

/// A follower can apply a change, and receive the next one from the same client, before the leader has applied it.
#[test]
fn a_change_waits_until_the_leader_has_applied_a_committed_one() {
    let _no_delay = proposal_groups::DELAYED_PROPOSALS_MAX.set(0);
    for next in [forwarded_addition(5), remove_member(4)] {
        let mut driver = leader_with_a_change();
        let mut out = step(&mut driver, response_from(2, MessageType::MsgAppResp, 3));
        settle(&mut driver, next);
        assert_eq!(driver.raft_state().last_index, 3);
        let responses = out.applies.remove(0).responses;
        settle(&mut driver, Input::Applied(Applied { index: 3, responses, ..<_>::default() }));
        assert_eq!(changes_in_log(&driver), 2);
    }
}

/// Each of two concurrent changes was checked without the other, so together they could cost the quorum.
#[test]
fn a_change_does_not_wait_for_an_uncommitted_one() {
    let _no_delay = proposal_groups::DELAYED_PROPOSALS_MAX.set(0);
    let mut driver = leader_with_a_change();
    settle(&mut driver, forwarded_addition(5));
    settle(&mut driver, response_from(2, MessageType::MsgAppResp, 4));
    assert_eq!((driver.applied, changes_in_log(&driver)), (4, 1));
}

#[test]
fn a_forwarded_change_waits_for_the_end_of_a_transfer() {
    let (mut driver, append) = leader();
    settle(&mut driver, Input::Appended(Box::new(append)));
    settle(&mut driver, response_from(2, MessageType::MsgAppResp, 2));
    step(&mut driver, Input::TransferLead { to: 2 });
    step(&mut driver, forwarded_addition(4));
    let sent = settle(&mut driver, first_entry(2, 3, 3));
    assert!(sent.iter().any(|message| message.r#type() == MessageType::MsgProp));
}
