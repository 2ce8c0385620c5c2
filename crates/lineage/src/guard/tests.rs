//! Guards of the members 1, 2 and 3 that exchange greetings directly. `tests/sim` tests them inside whole members.

use super::*;
use member::Member;
use std::sync::atomic::{AtomicU64, Ordering};
use testkit::Logs;
use tracing::Level;

const SECOND: Duration = Duration::from_secs(1);

fn cluster() -> Cluster {
    Cluster::with_members((1..=3).map(|id| Member { id, ..Member::default() }).collect())
}

/// Returns the state of a log whose last entry is committed.
fn log(term: u64, index: u64, lead: u64) -> LogState {
    let progress = Progress { term, entry: Position { term, index } };
    LogState {
        current: progress,
        durable: progress,
        committed: progress.entry,
        lead,
        is_only_voter: false,
    }
}

fn start(id: u64, saved: Option<Record>, log: LogState) -> Guard {
    static PROCESSES: AtomicU64 = AtomicU64::new(1);
    let record =
        Record::for_start(saved, id, log.current.term, PROCESSES.fetch_add(1, Ordering::Relaxed));
    let mut guard = Guard::new(record.clone(), log, SECOND);
    guard.saved(record, Duration::ZERO);
    guard
}

fn restart(guard: &Guard) -> Guard {
    start(guard.record.id, Some(guard.record.clone()), LogState { lead: 0, ..guard.log })
}

/// Returns three members that know each other, and have committed entry 10 under member 1.
fn founded(first_data: &'static str) -> [Guard; 3] {
    let mut members = [1, 2, 3].map(|id| {
        let mut guard = start(id, None, log(1, 3, 0));
        let entry = |index, data: &'static str| Entry {
            term: Some(2),
            index: Some(index),
            data: Some(data.into()),
            r#type: None,
        };
        guard.appended(1, &[entry(4, "")]);
        guard.appended(2, &[entry(5, first_data)]);
        guard
    });
    commit(&mut members, 10);
    members
}

fn commit(members: &mut [Guard; 3], index: u64) {
    members.iter_mut().for_each(|guard| guard.set_log(log(2, index, 1)));
    let [a, b, c] = members;
    assert!(meet(a, b, 0) && meet(a, c, 0) && meet(b, c, 0));
}

/// Sends a request and its response at a time in seconds. Returns true if both are accepted.
fn request(from: &mut Guard, to: &mut Guard, is_connected: bool, seconds: u32) -> bool {
    let pass = |from: &Guard, to: &mut Guard, channel| {
        let header = from.greeting(to.record.id, &cluster(), SECOND * seconds).to_header();
        to.receive(
            from.record.id,
            Greeting::from_header(header.as_bytes()),
            channel,
            &cluster(),
            SECOND * seconds,
        )
        .is_ok()
    };
    pass(from, to, Channel::Request { is_connected }) & pass(to, from, Channel::Response)
}

fn meet(one: &mut Guard, other: &mut Guard, seconds: u32) -> bool {
    request(one, other, false, seconds)
        & request(other, one, false, seconds)
        & request(one, other, false, seconds)
}

fn exit(guard: &mut Guard) -> Option<Exit> {
    guard.poll(&cluster(), Duration::ZERO).exit
}

/// Returns true if raft would see the vote request of a candidate whose log ends at `index`.
fn considers_vote(guard: &mut Guard, candidate: u64, index: u64) -> bool {
    let (r#type, from) = (Some(MessageType::MsgVote.into()), Some(candidate));
    guard.may_receive(
        &Message { r#type, from, log_term: Some(2), index: Some(index), ..<_>::default() },
        SECOND,
    )
}

#[test]
fn a_restart_and_a_detour_through_etcd_are_no_loss() {
    let [mut a, b, _] = founded("x");
    assert!(meet(&mut a, &mut restart(&b), 0));
    assert_eq!(a.receive(2, None, Channel::Response, &cluster(), SECOND), Ok(()));
    let mut imported = start(2, None, log(2, 10, 0));
    assert!(meet(&mut a, &mut imported, 0) && considers_vote(&mut imported, 1, 10));
}

#[test]
fn an_emptied_member_stops_at_each_start() {
    let [a, ..] = founded("x");
    let mut emptied = start(2, None, log(1, 3, 0));
    assert!(!meet(&mut restart(&a), &mut emptied, 0) && !considers_vote(&mut emptied, 3, 10));
    assert_eq!([exit(&mut emptied), exit(&mut restart(&emptied))], [Some(Exit::Emptied); 2]);
}

#[test]
fn an_old_copy_stops_only_after_the_leader_has_kept_its_quorum() {
    let mut members = founded("x");
    let mut old = restart(&members[1]);
    commit(&mut members, 20);
    for (seconds, expected) in [(0, None), (2, None), (3, Some(Exit::RolledBack))] {
        assert!(
            !meet(&mut members[0], &mut old, seconds) && !meet(&mut members[2], &mut old, seconds)
        );
        assert_eq!((exit(&mut old), considers_vote(&mut old, 3, 20)), (expected, false));
    }
}

#[test]
fn a_member_that_has_lost_data_has_no_term_for_its_leader_until_it_has_recovered() {
    let mut members = founded("x");
    assert_eq!(members[1].term_for_leader(1), Some(2));
    let (mut b, mut c) = (restart(&members[1]), restart(&members[2]));
    commit(&mut members, 20);
    let mut a = restart(&members[0]);
    meet(&mut a, &mut b, 0);
    assert_eq!((b.term_for_leader(1), a.term_for_leader(2)), (None, None));
    meet(&mut a, &mut c, 0);
    meet(&mut b, &mut c, 0);
    assert_eq!((exit(&mut b), b.required_term()), (None, Some(3)));
    assert_eq!(b.term_for_leader(1), None, "raft still has the old term");
    b.set_log(LogState { current: Progress { term: 3, ..b.log.current }, ..b.log });
    assert_eq!(b.term_for_leader(1), Some(3));
}

#[test]
fn a_heartbeat_of_etcd_reveals_an_old_copy() {
    let mut old = start(2, None, log(2, 10, 0));
    let r#type = Some(MessageType::MsgHeartbeat.into());
    let heartbeat = |commit| Message {
        r#type,
        from: Some(1),
        term: Some(2),
        commit: Some(commit),
        ..<_>::default()
    };
    assert_eq!(
        [10, 11, 10].map(|commit| old.may_receive(&heartbeat(commit), SECOND)),
        [true, false, false]
    );
}

#[test]
fn a_rolled_back_majority_votes_for_the_newest_log_after_all_reports() {
    for has_newest_log in [true, false] {
        let mut members = founded("x");
        let (mut b, mut c) = (restart(&members[1]), restart(&members[2]));
        commit(&mut members, 20);
        let mut a = restart(&members[0]);
        a.set_log(log(2, if has_newest_log { 20 } else { 15 }, 0));
        meet(&mut a, &mut b, 0);
        meet(&mut a, &mut c, 0);
        assert_eq!(
            (exit(&mut b), considers_vote(&mut b, 1, 20)),
            (None, false),
            "c has not reported"
        );
        meet(&mut b, &mut c, 0);
        assert_eq!((exit(&mut b), b.required_term()), (None, has_newest_log.then_some(3)));
        assert_eq!(meet(&mut a, &mut b, 0), has_newest_log);
        assert_eq!([19, 20].map(|index| considers_vote(&mut b, 1, index)), [false, has_newest_log]);
    }
}

#[test]
fn the_member_of_an_earlier_cluster_stops_and_disturbs_no_other() {
    let ([mut a, mut b, _], mut old) = (founded("new"), restart(&founded("old")[2]));
    for seconds in [0, 1] {
        assert!(!meet(&mut a, &mut old, seconds) && !meet(&mut b, &mut old, seconds));
    }
    assert_eq!([&mut a, &mut b, &mut old].map(exit), [None, None, Some(Exit::OtherHistory(2))]);
    assert_eq!([1, 3].map(|candidate| considers_vote(&mut b, candidate, 10)), [true, false]);
    assert!(a.supersedes(b.record()) && !a.supersedes(old.record()));
}

#[test]
fn a_clone_stops_once_the_original_has_responded_again() {
    let [mut a, mut b, _] = founded("x");
    let mut clone = restart(&b);
    assert!(!request(&mut clone, &mut a, true, 0) && !request(&mut clone, &mut a, true, 1));
    assert_eq!(exit(&mut clone), None, "the connection may be that of a process that has died");
    assert!(request(&mut a, &mut b, true, 1) && !request(&mut clone, &mut a, true, 1));
    assert_eq!([&mut b, &mut clone].map(exit), [None, Some(Exit::Duplicate(1))]);
}

#[test]
fn a_quiet_member_neither_greets_nor_saves() {
    let [mut a, ..] = founded("x");
    let work = a.poll(&cluster(), SECOND);
    assert_eq!(work.greet, [2, 3]);
    a.saved(work.save.unwrap(), SECOND);
    let work = a.poll(&cluster(), SECOND * 100);
    assert!(work.greet.is_empty() && work.save.is_none(), "{work:?}");
}

#[test]
fn a_volume_without_a_history_is_recognized_by_its_position() {
    for (term, index, is_accepted) in [(2, 9, false), (2, 10, true), (2, 11, false), (3, 11, false)]
    {
        let ([mut leader, mut follower, _], mut old) =
            (founded("x"), start(3, None, log(term, index, 0)));
        meet(&mut follower, &mut old, 0);
        assert_eq!(follower.record.history, leader.record.history, "{term} {index}");
        assert_eq!(meet(&mut leader, &mut old, 0), is_accepted, "{term} {index}");
    }
}

#[test]
fn a_forced_member_yields_only_to_another_leader() {
    for (lead, expected) in [(0, None), (1, None), (3, None), (2, Some(Exit::OtherHistory(2)))] {
        let [a, mut b, _] = founded("x");
        let mut record = a.record;
        record.force(12, vec![2, 3]);
        let mut forced = start(1, Some(record), LogState { is_only_voter: true, ..log(4, 13, 1) });
        b.set_log(log(2, 10, lead));
        assert!(!request(&mut b, &mut forced, false, 0));
        assert_eq!([exit(&mut forced), exit(&mut restart(&forced))], [expected; 2]);
    }
}

#[test]
fn a_single_voter_does_not_lead_without_entries_that_a_peer_has_committed() {
    for (peer_index, expected) in [(10, None), (20, Some(Exit::OtherHistory(2)))] {
        let [a, mut b, _] = founded("x");
        let mut a = restart(&a);
        b.set_log(log(2, peer_index, 0));
        assert!(meet(&mut a, &mut b, 0));
        a.set_log(LogState { is_only_voter: true, ..log(3, 11, 1) });
        assert_eq!(exit(&mut a), expected);
    }
}

#[test]
fn an_expelled_member_stays_stopped_unless_its_own_cluster_has_a_leader() {
    for has_own_leader in [false, true] {
        let [a, b, mut c] = founded("x");
        let mut record = a.record.clone();
        record.force(12, vec![2, 3]);
        let mut forced = start(1, Some(record), LogState { is_only_voter: true, ..log(4, 13, 1) });
        let mut b = restart(&b);
        c.set_log(log(2, 10, if has_own_leader { 3 } else { 0 }));
        assert!(request(&mut c, &mut b, false, 0) && !request(&mut b, &mut forced, false, 0));
        assert_eq!(exit(&mut b), Some(Exit::OtherHistory(1)));
        assert_eq!(exit(&mut restart(&b)).is_none(), has_own_leader);
    }
}

#[test]
fn an_old_copy_that_no_peer_reaches_only_waits() {
    let mut members = founded("x");
    let mut old = restart(&members[1]);
    commit(&mut members, 20);
    for seconds in 0..10 {
        assert!(!request(&mut old, &mut members[0], false, seconds));
        assert_eq!((exit(&mut old), considers_vote(&mut old, 3, 20)), (None, false));
    }
}

#[test]
fn a_lagging_member_advises_no_recovery_while_a_voter_has_a_leader() {
    let advises_recovery = |peer_lead, voters: &[u64], has_forgotten| {
        let [_, mut lagging, mut peer] = founded("x");
        lagging.set_log(log(2, 10, 0));
        peer.set_log(log(2, 20, peer_lead));
        assert!(meet(&mut lagging, &mut peer, 10));
        lagging.contacts.get_mut(&3).unwrap().greeting.voters = voters.to_vec();
        lagging.record.has_forgotten = has_forgotten;
        let logs = Logs::record("quorate_lineage");
        lagging.poll(&cluster(), SECOND * 10);
        logs.take(Level::ERROR).iter().any(|error| error.contains("--force-new-cluster"))
    };
    assert!(!advises_recovery(1, &[1, 2, 3], false));
    assert!(advises_recovery(0, &[1, 2, 3], false), "the peer has no leader");
    assert!(advises_recovery(1, &[1, 2], false), "the peer is a learner");
    assert!(advises_recovery(1, &[1, 2, 3], true), "the member has lost data");
}
