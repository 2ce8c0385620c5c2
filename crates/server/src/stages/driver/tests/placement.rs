//! Three drivers on links with faults. Their disks and their messages take no time; only probes report a delay.

use super::*;
use crate::config::RaftConfig;
use std::collections::BTreeSet;

const TICK: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, PartialEq)]
enum Link {
    Millis(u64),
    Cut,
    DropsEntries,
    /// The transfer of a snapshot never ends.
    DropsSnapshots,
    /// Only the probes pass.
    DropsRaft,
    /// The sender cannot connect, and uses a stream that the receiver has opened.
    DropsProbes,
    /// The member at one end runs etcd.
    DropsHints,
}

const FAST: Link = Link::Millis(1);

struct Three {
    drivers: [Driver; 3],
    now: Duration,
    /// The time of each automatic transfer, in seconds.
    transfers: BTreeSet<u64>,
}

impl Three {
    /// Member 1 leads first.
    fn start(priorities: [u16; 3]) -> Self {
        let drivers = [1, 2, 3].map(|id| {
            let mut storage = LogStorage::new();
            storage.apply_snapshot(log_start(1, vec![1, 2, 3], vec![])).unwrap();
            storage.set_hard_state(HardState { term: Some(1), vote: None, commit: Some(1) });
            let raft = raft::Config {
                id,
                seed: id,
                applied: 1,
                pre_vote: true,
                check_quorum: true,
                ..config()
            };
            let leader_priority = priorities[usize::try_from(id).unwrap() - 1];
            Driver::new(
                id,
                RawNode::new(raft, storage).unwrap(),
                1,
                &Config {
                    raft: RaftConfig { leader_priority, ..<_>::default() },
                    ..Config::default()
                },
            )
        });
        let mut three = Self { drivers, now: Duration::ZERO, transfers: BTreeSet::new() };
        three.drivers[0].raw.campaign().unwrap();
        three.run(1, |_, _, _| FAST);
        assert_eq!(three.leader(), 1);
        three
    }

    fn leader(&self) -> u64 {
        let leaders = self.drivers.iter().filter(|driver| driver.raft_state().leads);
        leaders.max_by_key(|driver| driver.raft_state().term).map_or(0, |driver| driver.id)
    }

    /// Each member proposes an entry each second. `link` receives the second, the sender and the receiver.
    fn run(&mut self, seconds: u64, link: impl Fn(u64, u64, u64) -> Link) {
        self.run_ticks(10 * seconds, link);
    }

    fn run_ticks(&mut self, ticks: u64, link: impl Fn(u64, u64, u64) -> Link) {
        for _ in 0..ticks {
            self.now += TICK;
            let (second, mut inputs) = (self.now.as_secs(), VecDeque::new());
            for id in 1..=3 {
                inputs.push_back((id, Input::Tick));
                if self.now.subsec_millis() > 0 {
                    continue;
                }
                let put = apply::encode_request(&crate::simulated::testing::put("key", "value"));
                inputs.push_back((id, Input::Propose { id: second, data: put }));
                for peer in (1..=3).filter(|peer| *peer != id && second % 4 == 1) {
                    let millis = match link(second, id, peer) {
                        Link::Millis(millis) => millis,
                        Link::Cut | Link::DropsProbes => continue,
                        _ => 1,
                    };
                    inputs.push_back((
                        id,
                        Input::RoundTrip { peer, took: Duration::from_millis(millis) },
                    ));
                }
            }
            while let Some((id, input)) = inputs.pop_front() {
                let driver = self.drivers.iter_mut().find(|driver| driver.id == id).unwrap();
                driver.set_time(self.now);
                for mut message in settle(driver, input) {
                    if message.r#type() == MessageType::MsgTimeoutNow {
                        self.transfers.insert(second);
                    }
                    let is_lost = match link(second, id, message.to()) {
                        Link::Millis(_) | Link::DropsProbes => false,
                        Link::Cut | Link::DropsRaft => true,
                        Link::DropsHints => {
                            message.reject_hint.take_if(|_| message.reject != Some(true));
                            false
                        }
                        Link::DropsEntries => message.r#type() == MessageType::MsgApp,
                        Link::DropsSnapshots => message.r#type() == MessageType::MsgSnap,
                    };
                    inputs
                        .extend((!is_lost).then(|| (message.to(), Input::Step(Box::new(message)))));
                }
            }
        }
    }
}

/// Returns links of which only those of one member have a fault.
fn only_at(member: u64, fault: Link) -> impl Fn(u64, u64, u64) -> Link {
    move |_, from, to| if from == member || to == member { fault } else { FAST }
}

#[test]
fn the_leadership_leaves_a_member_with_slow_links_or_a_cut_one() {
    let mut three = Three::start([0; 3]);
    three.run(30, only_at(1, Link::Millis(200)));
    assert_ne!(three.leader(), 1);

    let mut three = Three::start([0; 3]);
    three.run(20, |_, from, to| if from + to == 3 { Link::Cut } else { FAST });
    assert_eq!(three.leader(), 3);
    assert!(three.drivers.iter().all(|driver| !driver.raft_state().is_cut_off));
}

/// The members 2 and 3 have restarted with new addresses, and DNS still has the old ones.
#[test]
fn a_leader_that_serves_all_followers_stays_although_its_probes_fail() {
    let stale = |_, from, to| match (from, to) {
        (_, 1) => FAST,
        (1, _) => Link::DropsProbes,
        _ => Link::Cut,
    };
    for priorities in [[0, 0, 0], [0, 9, 0]] {
        let mut three = Three::start(priorities);
        three.run(60, stale);
        assert!(three.transfers.is_empty(), "{priorities:?}: {:?}", three.transfers);
    }
}

#[test]
fn the_leadership_leaves_a_member_only_if_its_backlog_lasts_and_the_others_have_none() {
    for (slow_members, seconds, stays) in [(1, 15, false), (1, 2, true), (3, 60, true)] {
        let mut three = Three::start([0; 3]);
        for (bytes, seconds) in [(1 << 30, seconds), (0, 30)] {
            for driver in &mut three.drivers[..slow_members] {
                driver.condition.unwritten_bytes = bytes;
            }
            three.run(seconds, |_, _, _| FAST);
        }
        assert_eq!(three.transfers.is_empty(), stays, "{slow_members} members, {seconds} s");
    }
}

#[test]
fn a_leader_with_a_slow_store_gives_way_before_writes_wait_even_after_a_transfer() {
    // A store that writes nothing hangs, and is noticed before its memory is full.
    for (written_bytes, last_eighths) in [(1, 9), (0, 8)] {
        let mut three = Three::start([0; 3]);
        three.drivers[0].leadership.hold(three.now);
        for eighths in 1..=last_eighths {
            assert_eq!(three.leader(), 1);
            let condition = &mut three.drivers[0].condition;
            condition.unwritten_bytes = backlog::BACKLOG_BYTES_MAX.get() / 8 * eighths;
            condition.file_bytes += written_bytes;
            three.run(1, |_, _, _| FAST);
        }
        assert_ne!(three.leader(), 1);
    }
}

#[test]
fn a_backlog_that_follows_the_leadership_causes_one_transfer() {
    let mut three = Three::start([0; 3]);
    for _ in 0..500 {
        for driver in &mut three.drivers {
            driver.condition.unwritten_bytes = if driver.raft_state().leads { 1 << 30 } else { 0 };
        }
        three.run(1, |_, _, _| FAST);
    }
    assert_eq!(three.transfers.len(), 1, "{:?}", three.transfers);
}

#[test]
fn the_distant_or_missing_follower_is_the_one_that_may_delay_its_writes() {
    for (fault, bad, good) in [(Link::Millis(3), 2, 3), (Link::Millis(3), 3, 2), (Link::Cut, 2, 3)]
    {
        let mut three = Three::start([0; 3]);
        three.run(10, only_at(bad, fault));
        let delays = |id| {
            let driver = three.drivers.iter().find(|driver| driver.id == id).unwrap();
            let entries = vec![Entry { index: Some(1000), ..Entry::default() }];
            let appends = VecDeque::from([Message { entries, ..Message::default() }]);
            let mut idle = LateSync::default();
            idle.position = driver.late_sync.position;
            idle.must_wait(&appends, &driver.raw, three.now)
        };
        assert_eq!([delays(good), delays(bad)], [false, fault != Link::Cut], "member {bad}");
    }
}

#[test]
fn occasional_slow_syncs_do_not_keep_a_distant_leader_but_slow_disks_do() {
    for (slow_syncs, stays) in [(1, false), (20, true)] {
        let mut three = Three::start([0; 3]);
        for _ in 0..20 {
            three.run(2, only_at(1, Link::Millis(200)));
            for _ in 0..slow_syncs {
                let log_disk = &mut three.drivers[0].log_disk;
                log_disk.stepped(true, three.now);
                log_disk.append_completed(three.now + Duration::from_millis(300));
            }
        }
        assert_eq!(three.leader() == 1, stays);
    }
}

#[test]
fn probes_that_wait_for_the_entries_of_the_leader_cause_no_transfer() {
    for (bytes, stays) in [(1 << 10, false), (1 << 20, true)] {
        let mut three = Three::start([0; 3]);
        for _ in 0..30 {
            // The appends stay in flight during the tick that precedes the probes.
            three.run_ticks(9, only_at(1, Link::Millis(200)));
            let data = vec![0; bytes].into();
            settle(&mut three.drivers[0], Input::ProposeAsLeader { id: 1, data });
            three.run_ticks(1, only_at(1, Link::Millis(200)));
        }
        three.run(30, |_, _, _| FAST);
        assert_eq!(three.transfers.is_empty(), stays, "{bytes} bytes");
    }
}

#[test]
fn a_preferred_member_waits_for_the_end_of_a_snapshot() {
    let mut three = Three::start([0, 5, 0]);
    three.run(2, only_at(3, Link::DropsEntries));
    let mut snapshot = log_start(three.drivers[0].applied, vec![1, 2, 3], vec![]);
    snapshot.metadata.as_mut().unwrap().term = Some(2);
    settle(&mut three.drivers[0], Input::Compact { snapshot: Box::new(snapshot), keep: 0 });
    three.run(60, only_at(3, Link::DropsSnapshots));
    assert_eq!(three.leader(), 1);
    three.run(15, only_at(3, Link::Cut));
    assert_eq!(three.leader(), 2);
}

#[test]
fn equally_slow_links_and_a_member_that_is_down_cause_no_transfer() {
    let mut three = Three::start([0; 3]);
    three.run(600, |second, from, to| Link::Millis(100 + (second * 7 + from * 31 + to * 57) % 150));
    three.run(600, only_at(3, Link::Cut));
    three.run(120, |_, _, _| FAST);
    assert_eq!((three.leader(), three.transfers.len()), (1, 0));
}

#[test]
fn a_preferred_member_leads_unless_an_operator_has_just_chosen_another() {
    let mut three = Three::start([0, 0, 5]);
    three.run(20, |_, _, _| FAST);
    assert_eq!(three.leader(), 3);
    let mut out = Outbox::default();
    three.drivers[2].step(&mut vec![Input::MoveLeader { to: 2 }], &mut out);
    for message in out.to_peers.into_iter().filter(|message| message.to() == 2) {
        three.drivers[1].handle(Input::Step(Box::new(message)), &mut Outbox::default());
    }
    three.run(590, |_, _, _| FAST);
    assert_eq!(three.leader(), 2);
    three.run(20, |_, _, _| FAST);
    assert_eq!(three.leader(), 3);
}

#[test]
fn flapping_links_cause_few_transfers() {
    for period in [10, 80] {
        let mut three = Three::start([5, 0, 0]);
        three.run(3600, |second, from, to| {
            only_at(1, if second / period % 2 == 0 { FAST } else { Link::Cut })(second, from, to)
        });
        assert!(three.transfers.len() <= 6, "{period}: {:?}", three.transfers);
    }
}

#[test]
fn a_leader_whose_entries_reach_nobody_gives_way_for_long() {
    let mut three = Three::start([5, 0, 0]);
    let links = |_, from, _| if from == 1 { Link::DropsEntries } else { FAST };
    three.run(5, links);
    assert!(three.leader() > 1);
    three.run(300, links);
    assert!(three.leader() > 1 && three.transfers.is_empty());
}

#[test]
fn a_handover_that_has_not_helped_is_not_repeated_until_there_is_progress() {
    let mut three = Three::start([0; 3]);
    for term in [3, 4] {
        three.run(60, |_, _, _| Link::DropsEntries);
        assert!(three.drivers.iter().all(|driver| driver.raft_state().term == term));
        assert!(three.drivers.iter().any(|driver| driver.raft_state().waits_for_progress));
        three.run(3, |_, _, _| FAST);
    }
}

#[test]
fn a_member_that_only_responds_to_probes_causes_no_transfer() {
    let mut three = Three::start([0; 3]);
    three.run(60, only_at(3, Link::DropsRaft));
    assert_eq!((three.leader(), three.transfers.len()), (1, 0));
}

#[test]
fn members_without_hints_take_over_from_a_slow_store() {
    let mut three = Three::start([0; 3]);
    three.drivers[0].condition.unwritten_bytes = 1 << 30;
    three.run(5, |_, _, _| Link::DropsHints);
    assert!(three.leader() > 1);
}

#[test]
fn only_the_obstacles_in_the_table_prevent_a_handover() {
    use leadership::table::{Obstacle, Reason, TABLE};
    for (reason, _, obstacles) in TABLE {
        for obstacle in
            [None, Some(Obstacle::Flag), Some(Obstacle::NoProgress), Some(Obstacle::Pause)]
        {
            let mut three = Three::start([0, 0, u16::from(reason == Reason::BetterMember)]);
            let first = &mut three.drivers[0];
            if obstacle == Some(Obstacle::Flag) {
                first.leadership.disable();
            }
            if obstacle == Some(Obstacle::Pause) {
                first.leadership.hold(three.now);
            }
            let mut link = FAST;
            if obstacle == Some(Obstacle::NoProgress) {
                first
                    .leadership
                    .message_received(&from_leader(MessageType::MsgForgetLeader), three.now);
                // A slow store is no progress.
                first.backlog.slow_until = Duration::MAX;
            }
            match reason {
                Reason::StalledLog => first.appends.outstanding_max = 1,
                Reason::Undelivered => link = Link::DropsEntries,
                Reason::SlowStore => first.condition.unwritten_bytes = 1 << 30,
                Reason::BetterMember => {}
            }
            if reason == Reason::StalledLog {
                // The log never completes this write.
                let out = step(first, Input::ProposeAsLeader { id: 1, data: "put".into() });
                assert_eq!(out.appends.len(), 1);
            }
            three.run(20, only_at(1, link));
            let stays = obstacle.is_some_and(|obstacle| obstacles.contains(&obstacle));
            assert_eq!(three.drivers[1].raft_state().term == 2, stays, "{reason:?}, {obstacle:?}");
        }
    }
}

#[test]
fn a_member_that_becomes_the_leader_with_a_hanging_store_gives_way() {
    let mut three = Three::start([0; 3]);
    three.drivers[1].condition.unwritten_bytes = 1 << 30;
    three.run(2, |_, _, _| FAST);
    three.drivers[0].hand_over(2);
    three.run(1, |_, _, _| FAST);
    assert_eq!(three.leader(), 2);
    three.run(4, |_, _, _| FAST);
    assert_ne!(three.leader(), 2);
}

#[test]
fn the_successor_of_a_fit_leader_gives_way_if_its_store_hangs() {
    let mut three = Three::start([0; 3]);
    three.drivers[0].hand_over(2);
    three.run_ticks(5, |_, _, _| FAST);
    assert_eq!(three.leader(), 2);
    three.drivers[1].condition.unwritten_bytes = 1 << 30;
    three.run(4, |_, _, _| FAST);
    assert_ne!(three.leader(), 2);
}

#[test]
fn a_leader_whose_own_writes_wait_for_its_store_makes_no_progress() {
    let Three { drivers: [mut leader, ..], .. } = Three::start([0; 3]);
    leader.condition.unwritten_bytes = backlog::BACKLOG_BYTES_MAX.get() + 1;
    settle(&mut leader, Input::Tick);
    assert!(leader.raft_state().waits_since.is_some());
}
