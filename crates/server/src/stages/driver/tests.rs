//! Tests of the driver, the stage that runs raft. The driver under test is member 1.
//!
//! A test takes the roles of the other members, the log and the apply stage. The driver requests writes to the log in
//! `Outbox::appends`, and a write is complete only when the test returns it as `Input::Appended`. So a test simulates a
//! stalled disk by not returning it. `Outbox::applies` and `Input::Applied` work in the same way.
//!
//! "Append" has two meanings: in `Outbox::appends` and `Input::Appended`, it is a write to the local log. Between
//! members, it is a `MsgApp`. `[0; 0]` is an empty list of integers; unlike `is_empty`, a comparison prints the values.

mod changes;
mod elections;
mod limits;
mod placement;
mod reads;
mod removals;
mod retention;
mod service;
mod slow_disks;
mod terms;

use super::*;
use raftpb::{ConfState, Entry, HardState, Snapshot, SnapshotMetadata};

fn config() -> raft::Config {
    raft::Config {
        id: 1,
        election_tick: 10,
        heartbeat_tick: 1,
        senders_confirm_reads: true,
        async_storage_writes: true,
        apply_unstable: true,
        max_inflight_msgs: 8,
        ..raft::Config::default()
    }
}

/// Returns member 1 with an empty log. It follows member 2 once it receives a message from [`from_leader`].
fn driver() -> Driver {
    let raw = RawNode::new(config(), LogStorage::new()).unwrap();
    Driver::new(1, raw, 0, &Config::default())
}

/// Returns a message from member 2 to member 1 in term 2. It is also the template for messages from non-leaders.
fn from_leader(kind: MessageType) -> Message {
    let (from, to, term) = (Some(2), Some(1), Some(2));
    Message { r#type: Some(kind.into()), from, to, term, ..Message::default() }
}

/// Returns the leader's snapshot at index 10.
fn snapshot() -> Message {
    let conf_state = Some(ConfState { voters: vec![1, 2], ..ConfState::default() });
    let metadata = SnapshotMetadata { conf_state, index: Some(10), term: Some(2) };
    let snapshot = Snapshot { data: Some("state".into()), metadata: Some(metadata) };
    Message { snapshot: Some(snapshot), ..from_leader(MessageType::MsgSnap) }
}

/// Passes one input to the driver. Unlike [`settle`], it completes none of the resulting writes and applies.
fn step(driver: &mut Driver, input: Input) -> Outbox {
    let mut out = Outbox::default();
    driver.step(&mut vec![input], &mut out);
    out
}

/// Returns the indexes that the member acknowledges to the leader.
fn acknowledged(out: &Outbox) -> Vec<u64> {
    let acks = out.to_peers.iter().filter(|message| message.r#type() == MessageType::MsgAppResp);
    acks.map(Message::index).collect()
}

#[test]
fn entries_after_a_snapshot_are_acknowledged_after_its_installation() {
    let mut driver = driver();
    let mut first = step(&mut driver, Input::Step(Box::new(snapshot()))).appends;
    let entry = Entry { index: Some(11), term: Some(2), ..Entry::default() };
    let (index, log_term, commit) = (Some(10), Some(2), Some(10));
    let append = from_leader(MessageType::MsgApp);
    let append = Message { entries: vec![entry], index, log_term, commit, ..append };
    let mut second = step(&mut driver, Input::Step(Box::new(append))).appends;

    let applies = step(&mut driver, Input::Appended(Box::new(first.remove(0)))).applies;
    let out = step(&mut driver, Input::Appended(Box::new(second.remove(0))));
    assert_eq!(acknowledged(&out), [0; 0], "the snapshot is not installed yet");
    let heartbeat = Message { commit: Some(11), ..from_leader(MessageType::MsgHeartbeat) };
    step(&mut driver, Input::Step(Box::new(heartbeat)));
    assert_eq!(driver.raft_state().last_index, 11);

    let responses = applies[0].responses.clone();
    let out = step(&mut driver, Input::Applied(Applied { index: 10, responses, ..<_>::default() }));
    assert_eq!(acknowledged(&out), [10, 11]);
}

#[test]
fn a_member_votes_while_it_installs_a_snapshot() {
    let mut driver = driver();
    let mut out = step(&mut driver, Input::Step(Box::new(snapshot())));
    step(&mut driver, Input::Appended(Box::new(out.appends.remove(0))));
    let (from, term, log_term, index) = (Some(3), Some(3), Some(2), Some(10));
    // A member that has recently received a message from its leader votes only during a transfer of the leadership.
    let context = Some("CampaignTransfer".into());
    let vote = from_leader(MessageType::MsgVote);
    let candidate = Message { from, term, log_term, index, context, ..vote };
    let mut out = step(&mut driver, Input::Step(Box::new(candidate)));
    let votes = |out: &Outbox| {
        let votes =
            out.to_peers.iter().filter(|message| message.r#type() == MessageType::MsgVoteResp);
        votes.map(|vote| (vote.to(), vote.reject())).collect::<Vec<_>>()
    };
    assert_eq!(votes(&out), [], "the vote must be durable");
    let out = step(&mut driver, Input::Appended(Box::new(out.appends.remove(0))));
    assert_eq!(votes(&out), [(3, false)]);
}

#[test]
fn leader_only_proposals_are_not_forwarded() {
    let mut driver = driver();
    step(&mut driver, Input::Step(Box::new(from_leader(MessageType::MsgHeartbeat))));
    assert_eq!(driver.raft_state().lead, 2);
    let out = step(&mut driver, Input::ProposeAsLeader { id: 7, data: "revoke".into() });
    assert!(out.to_peers.iter().all(|message| message.r#type() != MessageType::MsgProp));
    let replies = &out.replies[..];
    assert!(matches!(replies, [(7, Err(Error::Api(api::Error::NotLeader)))]), "{replies:?}");
}

/// Returns a snapshot at the start of a log, with these members.
fn log_start(index: u64, voters: Vec<u64>, learners: Vec<u64>) -> Snapshot {
    let conf_state = Some(ConfState { voters, learners, ..ConfState::default() });
    let metadata = SnapshotMetadata { conf_state, index: Some(index), term: Some(1) };
    Snapshot { data: None, metadata: Some(metadata) }
}

/// Starts member 1 in term 1, with a log that has only the snapshot `log_start`.
fn member_from(log_start: Snapshot) -> Driver {
    let index = log_start.index();
    let mut storage = LogStorage::new();
    storage.apply_snapshot(log_start).unwrap();
    storage.set_hard_state(HardState { term: Some(1), vote: None, commit: Some(index) });
    let config = raft::Config { applied: index, pre_vote: false, ..config() };
    Driver::new(1, RawNode::new(config, storage).unwrap(), index, &Config::default())
}

/// Returns a response of the member `from` in term 2. For `MsgAppResp`, `index` is the acknowledged entry.
fn response_from(from: u64, kind: MessageType, index: u64) -> Input {
    let message = Message { from: Some(from), index: Some(index), ..from_leader(kind) };
    Input::Step(Box::new(message))
}

/// Returns the leader of the members 1 to 3, newly elected in term 2. Also returns its pending write to the log, with
/// the first entry of its term, at index 2.
fn leader() -> (Driver, Message) {
    leader_of(vec![1, 2, 3])
}

fn leader_of(voters: Vec<u64>) -> (Driver, Message) {
    let mut driver = member_from(log_start(1, voters, vec![]));
    driver.raw.campaign().unwrap();
    let vote = step(&mut driver, Input::Tick).appends.remove(0);
    step(&mut driver, Input::Appended(Box::new(vote)));
    let mut out = step(&mut driver, response_from(2, MessageType::MsgVoteResp, 0));
    assert!(driver.raft_state().leads);
    (driver, out.appends.remove(0))
}

/// The two followers are a quorum and have the entries on their disks, so no client waits for the leader's disk.
#[test]
fn a_leader_with_a_stalled_disk_commits() {
    let (mut driver, _) = leader();
    for id in 2..1000 {
        let index = driver.raft_state().last_index;
        step(&mut driver, response_from(2, MessageType::MsgAppResp, index));
        let out = step(&mut driver, response_from(3, MessageType::MsgAppResp, index));
        assert_eq!(driver.raft_state().committed, index);
        for apply in out.applies {
            let responses = apply.responses;
            step(&mut driver, Input::Applied(Applied { index, responses, ..<_>::default() }));
        }
        step(&mut driver, Input::Propose { id, data: "put".into() });
    }
    assert_eq!(driver.applied, 999, "all but the last entry, which no follower has yet");
}

/// Sends ticks until the leader transfers the leadership. Returns their number and the new leader, or `None` after 99
/// ticks. Only the members in `responding` respond to heartbeats, so only they are eligible.
fn leadership_transfer(driver: &mut Driver, responding: &[u64]) -> Option<(u32, u64)> {
    (1..100).find_map(|tick| {
        let out = step(driver, Input::Tick);
        let is_transfer = |message: &&Message| message.r#type() == MessageType::MsgTimeoutNow;
        for from in responding {
            step(driver, response_from(*from, MessageType::MsgHeartbeatResp, 0));
        }
        Some((tick, out.to_peers.iter().find(is_transfer)?.to()))
    })
}

/// The leader's write of entry 2 never completes. The leader transfers the leadership only once the followers have
/// committed this entry without it, which requires both of them. Until then, their disks may be just as slow.
#[test]
fn a_leader_with_a_stalled_disk_transfers_the_leadership() {
    let (mut driver, _) = leader();
    assert_eq!(leadership_transfer(&mut driver, &[2, 3]), None, "no follower has entry 2");
    step(&mut driver, response_from(3, MessageType::MsgAppResp, 2));
    assert_eq!(leadership_transfer(&mut driver, &[2, 3]), None, "entry 2 is not committed");
    step(&mut driver, response_from(2, MessageType::MsgAppResp, 2));
    let (ticks, to) = leadership_transfer(&mut driver, &[2, 3]).unwrap();
    assert!(ticks <= 10 && [2, 3].contains(&to), "{to} after {ticks} ticks");
}

#[test]
fn the_responding_follower_with_the_longest_log_becomes_the_next_leader() {
    let _no_delay = proposal_groups::DELAYED_PROPOSALS_MAX.set(0);
    // Each row has the indexes that the members 2 and 3 acknowledge, the members that respond to heartbeats, and the
    // expected new leader. The leader's last entry is 3.
    for (matched, responding, next) in
        [([2, 3], &[2, 3][..], 3), ([3, 2], &[2, 3], 2), ([3, 3], &[2], 2), ([3, 3], &[3], 3)]
    {
        let (mut driver, _) = leader();
        step(&mut driver, Input::Tick);
        step(&mut driver, Input::Propose { id: 7, data: "put".into() });
        for (from, index) in [2, 3].into_iter().zip(matched) {
            step(&mut driver, response_from(from, MessageType::MsgAppResp, index));
        }
        let to = leadership_transfer(&mut driver, responding).map(|(_, to)| to);
        assert_eq!(to, Some(next), "{matched:?}, {responding:?} respond");
    }
}

#[test]
fn a_completed_write_restarts_the_stall_timer() {
    let _no_delay = proposal_groups::DELAYED_PROPOSALS_MAX.set(0);
    let _limit = log_disk::DISK_STALL_TICKS.set(4);
    let (mut driver, append) = leader();
    step(&mut driver, Input::Propose { id: 7, data: "put".into() });
    for from in [2, 3] {
        step(&mut driver, response_from(from, MessageType::MsgAppResp, 3));
    }
    for _ in 0..3 {
        step(&mut driver, Input::Tick);
        for from in [2, 3] {
            step(&mut driver, response_from(from, MessageType::MsgHeartbeatResp, 0));
        }
    }
    step(&mut driver, Input::Appended(Box::new(append)));
    assert!(driver.outstanding_appends() > 0, "the log has not completed the put");
    let (ticks, _) = leadership_transfer(&mut driver, &[2, 3]).unwrap();
    assert_eq!(ticks, 4);
}

#[test]
fn the_context_of_a_read_index_request_is_the_id_of_the_read() {
    let mut driver = driver();
    step(&mut driver, Input::Step(Box::new(from_leader(MessageType::MsgHeartbeat))));
    let read = 0x0001_2345_6789_ab01;
    let sent = step(&mut driver, Input::Read(read)).to_peers;
    let contexts = sent.iter().filter(|message| message.r#type() == MessageType::MsgReadIndex);
    let contexts: Vec<_> = contexts.map(|message| message.entries[0].data()).collect();
    assert_eq!(contexts, [read.to_be_bytes().as_slice()], "the id of the read");
}

/// Completes all work that results from an input. Returns the messages to peers.
fn settle(driver: &mut Driver, input: Input) -> Vec<Message> {
    let (mut inbox, mut sent) = (vec![input], Vec::new());
    while !inbox.is_empty() {
        let mut out = Outbox::default();
        driver.step(&mut inbox, &mut out);
        inbox.extend(out.appends.into_iter().map(|append| Input::Appended(Box::new(append))));
        inbox.extend(out.applies.into_iter().map(|work| {
            let index = work.entries.last().map_or(0, Entry::index);
            Input::Applied(Applied { index, responses: work.responses, ..Applied::default() })
        }));
        sent.extend(out.to_peers);
    }
    sent
}

#[test]
fn a_silent_follower_receives_entries_but_is_no_successor() {
    let _no_delay = proposal_groups::DELAYED_PROPOSALS_MAX.set(0);
    let (mut driver, append) = leader();
    settle(&mut driver, Input::Appended(Box::new(append)));
    for from in [2, 3] {
        settle(&mut driver, response_from(from, MessageType::MsgAppResp, 2));
    }
    // Returns the recipient and the number of entries of each append.
    let entries = |sent: Vec<Message>| {
        let appends = sent.into_iter().filter(|message| !message.entries.is_empty());
        appends.map(|message| (message.to(), message.entries.len())).collect::<Vec<_>>()
    };
    let put = || Input::Propose { id: 7, data: "put".into() };
    assert_eq!(entries(settle(&mut driver, put())), [(2, 1), (3, 1)]);
    for _ in 0..10 {
        settle(&mut driver, Input::Tick);
        settle(&mut driver, response_from(2, MessageType::MsgHeartbeatResp, 0));
    }
    assert_eq!(entries(settle(&mut driver, put())), [(2, 1), (3, 1)]);
    assert_eq!(step(&mut driver, Input::Tick).successor, Some(2));
}

/// Returns the number of entries in each `MsgApp` to member 2.
fn appended_entries(out: &Outbox) -> Vec<usize> {
    let appends = out.to_peers.iter().filter(|message| message.r#type() == MessageType::MsgApp);
    appends.filter(|message| message.to() == 2).map(|message| message.entries.len()).collect()
}

/// Returns a leader of three members that has committed all its entries.
fn leader_without_outstanding_entries() -> Driver {
    let (mut driver, append) = leader();
    settle(&mut driver, Input::Appended(Box::new(append)));
    for from in [2, 3] {
        settle(&mut driver, response_from(from, MessageType::MsgAppResp, 2));
    }
    driver
}

/// Proposals wait while earlier entries are not committed, and are then sent together, because a message costs the
/// leader and the follower more than the entries in it. A forwarded proposal waits too, but is passed to raft
/// separately from the local proposals, so it has its own message.
#[test]
fn local_and_forwarded_proposals_wait_for_the_commit_of_earlier_entries() {
    let mut driver = leader_without_outstanding_entries();
    let put = |id| Input::Propose { id, data: "put".into() };
    assert_eq!(appended_entries(&step(&mut driver, put(1))), [1]);
    assert_eq!(appended_entries(&step(&mut driver, put(2))), [0; 0]);
    let (kind, from) = (Some(MessageType::MsgProp.into()), Some(3));
    let entries = vec![Entry { data: Some(limits::request("a")), ..Entry::default() }];
    let forwarded = Message { r#type: kind, from, to: Some(1), entries, ..Message::default() };
    assert_eq!(appended_entries(&step(&mut driver, Input::Step(Box::new(forwarded)))), [0; 0]);
    step(&mut driver, response_from(3, MessageType::MsgAppResp, 3));
    let committed = step(&mut driver, response_from(2, MessageType::MsgAppResp, 3));
    assert_eq!(
        appended_entries(&committed),
        [1, 1],
        "one append for each proposal, and no empty append for the commit index"
    );
    assert_eq!(driver.wake_at(), None);
}

/// A deposed leader must clear the wake-up time of its delayed proposals. Otherwise, the time would stay in the past,
/// and the driver's thread would spin until the next election.
#[test]
fn a_member_without_a_leader_does_not_wake_up_for_delayed_proposals() {
    let mut driver = leader_without_outstanding_entries();
    for id in [1, 2] {
        step(&mut driver, Input::Propose { id, data: "put".into() });
    }
    assert!(driver.wake_at().is_some());
    let higher_term = Message { term: Some(9), ..from_leader(MessageType::MsgAppResp) };
    step(&mut driver, Input::Step(Box::new(higher_term)));
    assert_eq!((driver.raft_state().lead, driver.wake_at()), (raft::NONE, None));
}

/// Proposals wait for the commit of earlier entries only until `PROPOSAL_DELAY_MAX`, because the members that would
/// commit these entries may have failed.
#[test]
fn proposals_are_delayed_for_a_short_time() {
    let _limits = (
        proposal_groups::PROPOSAL_DELAY_MAX.set(Duration::from_millis(2)),
        proposal_groups::DELAYED_PROPOSALS_MAX.set(2),
    );
    let mut driver = leader_without_outstanding_entries();
    let put = |id| Input::Propose { id, data: "put".into() };
    let at = |driver: &mut Driver, millis, inputs: &mut Vec<Input>| {
        let mut out = Outbox::default();
        driver.set_time(Duration::from_millis(millis));
        driver.step(inputs, &mut out);
        appended_entries(&out)
    };
    assert_eq!(at(&mut driver, 10, &mut vec![put(1)]), [1]);
    assert_eq!(at(&mut driver, 11, &mut vec![put(2)]), [0; 0]);
    assert_eq!(driver.wake_at(), Some(Duration::from_millis(13)));
    assert_eq!(at(&mut driver, 12, &mut vec![put(3)]), [0; 0]);
    assert_eq!(at(&mut driver, 13, &mut vec![]), [2]);
    assert_eq!(at(&mut driver, 13, &mut vec![put(4), put(5)]), [0; 0]);
    assert_eq!(
        at(&mut driver, 13, &mut vec![put(6)]),
        [3],
        "three proposals exceed the limit of two"
    );
}

/// A leader may skip the confirmation of a linearizable read only if it is the only member. A learner may have served
/// entries that the leader has not applied yet. So `has_local_reads` is false with a learner.
#[test]
fn a_single_voter_with_learners_confirms_reads() {
    let skips_confirmation = |learners| {
        let mut driver = member_from(log_start(1, vec![1], learners));
        settle(&mut driver, Input::Tick);
        assert!(driver.raft_state().leads);
        driver.raft_state().has_local_reads
    };
    assert!(skips_confirmation(vec![]));
    assert!(!skips_confirmation(vec![2]));
}

#[test]
fn a_commit_index_is_written_with_the_next_entries_or_tick() {
    let (mut driver, append) = leader();
    step(&mut driver, Input::Appended(Box::new(append)));
    let out = step(&mut driver, response_from(2, MessageType::MsgAppResp, 2));
    assert_eq!((driver.raft_state().committed, out.appends.len()), (2, 0));
    // Returns the number of entries, the term and the commit index of each write to the log.
    let written = |out: &Outbox| {
        let appends = out.appends.iter();
        appends
            .map(|message| (message.entries.len(), message.term(), message.commit()))
            .collect::<Vec<_>>()
    };
    let term = driver.raft_state().term;
    let mut out = step(&mut driver, Input::Propose { id: 7, data: "put".into() });
    assert_eq!(written(&out), [(1, term, 2)]);
    assert_eq!(written(&step(&mut driver, Input::Tick)), []);

    step(&mut driver, Input::Appended(Box::new(out.appends.remove(0))));
    let out = step(&mut driver, response_from(2, MessageType::MsgAppResp, 3));
    assert_eq!((driver.raft_state().committed, out.appends.len()), (3, 0));
    assert_eq!(written(&step(&mut driver, Input::Tick)), [(0, term, 3)]);
    assert_eq!(written(&step(&mut driver, Input::Tick)), []);
}

/// Returns a follower whose log ends at index 10, and a function that creates an append from its leader. The arguments
/// of the function are the index before the new entries, the number of entries (0 or 1), and the commit index.
fn follower() -> (Driver, impl Fn(u64, usize, u64) -> Input) {
    let driver = member_from(log_start(10, vec![1, 2], vec![]));
    let append = |index: u64, entries: usize, commit: u64| {
        let entry = Entry { index: Some(index + 1), term: Some(2), ..Entry::default() };
        let log_term = Some(if index == 10 { 1 } else { 2 });
        let (index, commit, entries) = (Some(index), Some(commit), vec![entry; entries]);
        let append = from_leader(MessageType::MsgApp);
        Input::Step(Box::new(Message { index, log_term, commit, entries, ..append }))
    };
    (driver, append)
}

#[test]
fn commit_only_appends_are_acknowledged_at_the_next_tick() {
    let (mut driver, append) = follower();
    let acks = |sent: Vec<Message>| acknowledged(&Outbox { to_peers: sent, ..Outbox::default() });
    assert_eq!(acks(settle(&mut driver, append(10, 1, 10))), [11]);
    assert_eq!(acks(settle(&mut driver, append(11, 0, 11))), [0; 0]);
    assert_eq!(driver.applied, 11);
    assert_eq!(acks(settle(&mut driver, Input::Tick)), [11]);
    assert_eq!(acks(settle(&mut driver, Input::Tick)), [0; 0]);
    // The delayed acknowledgement is dropped if the follower sends a newer one before the tick.
    assert_eq!(acks(settle(&mut driver, append(11, 1, 11))), [12]);
    assert_eq!(acks(settle(&mut driver, append(12, 0, 12))), [0; 0]);
    assert_eq!(acks(settle(&mut driver, append(12, 1, 12))), [13]);
    assert_eq!(acks(settle(&mut driver, Input::Tick)), [0; 0]);
}

#[test]
fn other_appends_are_acknowledged_at_once() {
    let (mut driver, append) = follower();
    let acks = |sent: Vec<Message>| acknowledged(&Outbox { to_peers: sent, ..Outbox::default() });
    assert_eq!(acks(settle(&mut driver, append(10, 1, 11))), [11]);
    assert_eq!(acks(settle(&mut driver, append(11, 0, 11))), [11], "the commit index is not new");
    assert_eq!(
        acks(settle(&mut driver, append(10, 1, 11))),
        [11],
        "the leader has sent entry 11 again"
    );
}

#[test]
fn an_acknowledgement_waits_for_the_log() {
    let (mut driver, append) = follower();
    let mut out = step(&mut driver, append(10, 1, 10));
    // The leader reports entry 11 as committed, although this member's write of it is still pending.
    assert_eq!(acknowledged(&step(&mut driver, append(11, 0, 11))), [0; 0]);
    assert_eq!(acknowledged(&step(&mut driver, Input::Tick)), [0; 0]);
    assert_eq!(
        acknowledged(&step(&mut driver, Input::Appended(Box::new(out.appends.remove(0))))),
        [11]
    );
}

/// Returns true if the member requests pre-votes.
fn requests_pre_votes(out: &Outbox) -> bool {
    out.to_peers.iter().any(|message| message.r#type() == MessageType::MsgPreVote)
}

/// Member 1 of three, which follows member 3 in term 2 and uses pre-votes and check quorum.
fn follower_of_third() -> Driver {
    let mut storage = LogStorage::new();
    storage.apply_snapshot(log_start(1, vec![1, 2, 3], vec![])).unwrap();
    storage.set_hard_state(HardState { term: Some(1), vote: None, commit: Some(1) });
    let config = raft::Config { applied: 1, pre_vote: true, check_quorum: true, ..config() };
    let mut driver = Driver::new(1, RawNode::new(config, storage).unwrap(), 1, &Config::default());
    settle(&mut driver, from_third());
    assert_eq!(driver.raft_state().lead, 3);
    driver
}

/// Returns a heartbeat of member 3 in term 2.
fn from_third() -> Input {
    Input::Step(Box::new(Message {
        from: Some(3),
        commit: Some(1),
        ..from_leader(MessageType::MsgHeartbeat)
    }))
}

#[test]
fn a_leader_that_exits_is_replaced_at_once() {
    let mut driver = follower_of_third();
    for _ in 0..3 {
        assert!(!requests_pre_votes(&step(&mut driver, Input::Tick)));
    }
    assert!(
        !requests_pre_votes(&step(&mut driver, Input::PeerExited(2))),
        "member 2 does not lead"
    );
    assert!(requests_pre_votes(&step(&mut driver, Input::PeerExited(3))));
    assert!(requests_pre_votes(&step(&mut driver, Input::Tick)));
}

/// The transport reports an exit if a peer's port refuses connections. The first report starts a pre-vote, but a
/// heartbeat then shows that the leader is alive. Further reports about this leader are ignored in this term.
#[test]
fn after_a_false_exit_report_further_reports_are_ignored_in_that_term() {
    let mut driver = follower_of_third();
    step(&mut driver, Input::PeerExited(3));
    step(&mut driver, from_third());
    step(&mut driver, Input::Tick);
    assert_eq!(driver.raft_state().lead, 3);
    assert!(!requests_pre_votes(&step(&mut driver, Input::PeerExited(3))));
    assert_eq!(driver.raft_state().lead, 3);
    let next_term =
        Message { from: Some(3), term: Some(3), ..from_leader(MessageType::MsgHeartbeat) };
    step(&mut driver, Input::Step(Box::new(next_term)));
    assert!(
        requests_pre_votes(&step(&mut driver, Input::PeerExited(3))),
        "reports count again in the next term"
    );
}

/// Returns the append with which member 2, as the leader of term 3, sends and commits its first entry, at index 2.
/// Only the submodule `changes` uses it.
fn from_next_leader() -> Input {
    let entry = Entry { index: Some(2), term: Some(3), ..Entry::default() };
    let (term, index, log_term, commit) = (Some(3), Some(1), Some(1), Some(2));
    let append = from_leader(MessageType::MsgApp);
    let entries = vec![entry];
    Input::Step(Box::new(Message { term, index, log_term, commit, entries, ..append }))
}
