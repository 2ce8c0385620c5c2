//! Clusters of real drivers whose logs need many ticks for a sync. Messages take one tick.

use super::*;

struct Member {
    driver: Driver,
    sync_ticks: u32,
    /// The appends of the running sync, and the ticks until it ends.
    syncing: (Vec<Message>, u32),
    waiting_appends: Vec<Message>,
    inbox: Vec<Input>,
}

/// Returns the first members of a cluster of three, one for each duration of a sync.
fn start(sync_ticks: &[u32], seed: u64) -> Vec<Member> {
    let member = |(id, sync_ticks): (u64, &u32)| {
        let mut storage = LogStorage::new();
        storage.apply_snapshot(log_start(1, vec![1, 2, 3], vec![])).unwrap();
        storage.set_hard_state(HardState { term: Some(1), vote: None, commit: Some(1) });
        let (seed, pre_vote, check_quorum) = (seed * 3 + id, true, true);
        let config = raft::Config { id, seed, applied: 1, pre_vote, check_quorum, ..config() };
        Member {
            driver: Driver::new(id, RawNode::new(config, storage).unwrap(), 1, &Config::default()),
            sync_ticks: *sync_ticks,
            syncing: (Vec::new(), 0),
            waiting_appends: Vec::new(),
            inbox: Vec::new(),
        }
    };
    (1..).zip(sync_ticks).map(member).collect()
}

fn tick(members: &mut [Member]) {
    let mut messages = Vec::new();
    for member in &mut *members {
        let Member { driver, sync_ticks, syncing, waiting_appends, inbox } = member;
        syncing.1 = syncing.1.saturating_sub(1);
        if syncing.1 == 0 {
            inbox.extend(syncing.0.drain(..).map(|append| Input::Appended(Box::new(append))));
        }
        inbox.push(Input::Tick);
        let mut out = Outbox::default();
        driver.set_time(driver.now + Duration::from_millis(100));
        driver.step(inbox, &mut out);
        for Message { entries, responses, .. } in out.applies {
            let index = entries.last().unwrap().index();
            inbox.push(Input::Applied(Applied { index, responses, ..<_>::default() }));
        }
        waiting_appends.extend(out.appends);
        if syncing.0.is_empty() {
            *syncing = (std::mem::take(waiting_appends), *sync_ticks);
        }
        messages.extend(out.to_peers);
    }
    for message in messages {
        if let Some(receiver) = members.iter_mut().find(|member| member.driver.id == message.to()) {
            receiver.inbox.push(Input::Step(Box::new(message)));
        }
    }
}

fn has_committed(members: &[Member]) -> bool {
    members.iter().any(|member| member.driver.raft_state().committed > 1)
}

#[test]
fn two_of_three_members_elect_a_leader_on_slow_disks() {
    for sync_ticks in [[12, 12], [20, 20], [1, 25], [15, 40]] {
        for seed in 0..20 {
            let mut members = start(&sync_ticks, seed);
            let ticks_max = 40 + 20 * sync_ticks[1];
            let commits = (0..ticks_max).any(|_| {
                tick(&mut members);
                has_committed(&members)
            });
            assert!(commits, "no commit with syncs of {sync_ticks:?} ticks and the seed {seed}");
        }
    }
}

#[test]
fn a_leader_is_replaced_only_if_its_disk_is_much_slower_than_the_others() {
    // The ticks of the leader's syncs, of the other syncs, and between two proposals.
    let unequal = [(22, 15, 50, true), (15, 12, 1, true), (15, 1, 50, false), (60, 12, 1, false)];
    // With some of these periods, an entry waits for an earlier sync only at the leader.
    let similar = (20..45).map(|period| (22, 18, period, true));
    for (own, others, period, stays) in unequal.into_iter().chain(similar) {
        let mut members = start(&[1, 1, 1], 0);
        while !has_committed(&members) {
            tick(&mut members);
        }
        let leader = members.iter().position(|member| member.driver.raft_state().leads).unwrap();
        let term = members[leader].driver.raft_state().term;
        members.iter_mut().for_each(|member| member.sync_ticks = others);
        members[leader].sync_ticks = own;
        for id in 1..500 {
            if id % period == 0 {
                members[leader].inbox.push(Input::Propose { id, data: "put".into() });
            }
            tick(&mut members);
        }
        let has_stayed = members[leader].driver.raft_state().term == term;
        assert_eq!(has_stayed, stays, "syncs of {own} ticks beside {others}, period {period}");
    }
}
