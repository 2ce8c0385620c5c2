//! Tests of [`Expiry`] at selected times, and a comparison with a simple model. `expiry.rs` explains the two kinds of
//! checkpoints: etcd's checkpoints, and term checkpoints.
//!
//! The last argument of `due` and `due_checkpoints` is the maximum number of results; 9 stands for "more than enough".
//! In `checkpoint_applied(id, remaining_ttl, now)`, a `remaining_ttl` of 0 removes the checkpoint. A positive value
//! is etcd's checkpoint in seconds. A negative value is a term checkpoint, which encodes a term and a remaining time.
//!
//! `next_expiry` returns the time of the next timer for `due`. `next_timer` also includes the timers for checkpoints.

mod checkpoints;
mod leaders;
mod many_leases;

use super::*;
use proptest::prelude::*;
use std::collections::BTreeMap;

/// The time that a new leader adds to each lease, because clients could not renew their leases during the election.
const EXTENSION: Duration = Duration::from_secs(1);

fn s(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

fn lease(id: i64, ttl: i64) -> Lease {
    Lease { id, ttl, remaining_ttl: 0 }
}

/// Returns a leader without leases, promoted at time 0. `checkpoints` enables etcd's checkpoints. The leader writes no
/// term checkpoints, because it knows no term.
fn leader(checkpoints: bool) -> Expiry {
    let mut expiry = Expiry::new(Options { checkpoints });
    expiry.promote(EXTENSION, s(0));
    expiry
}

#[test]
fn a_lease_is_due_at_its_deadline_and_again_until_it_is_revoked() {
    let mut expiry = leader(false);
    expiry.grant(lease(1, 10), s(0));
    assert_eq!(expiry.due(s(10) - Duration::from_nanos(1), 9), []);
    assert_eq!(expiry.next_timer(), Some(s(10)));
    assert_eq!(expiry.due(s(10), 9), [1]);
    // A lease that is not revoked is returned again after `REVOKE_RETRY`, which is 3 seconds.
    assert_eq!(expiry.due(s(12), 9), []);
    assert_eq!(expiry.due(s(13), 9), [1]);
    expiry.revoke(1);
    assert_eq!(expiry.due(s(99), 9), []);
    assert_eq!(expiry.next_timer(), None);
}

#[test]
fn a_lease_can_be_renewed_before_its_deadline() {
    let mut expiry = leader(false);
    expiry.grant(lease(1, 10), s(0));
    assert_eq!(expiry.renew(1, s(9)), Ok(Renewal::Renewed(10)));
    assert_eq!(expiry.due(s(18), 9), []);
    assert_eq!(expiry.remaining(1, s(18)), Ok(TimeToLive { granted: 10, remaining: 1 }));
    assert_eq!(
        expiry.renew(1, s(19)),
        Err(ExpiryError::Expired),
        "the lease is expired even before `due` returns it"
    );
    assert_eq!(expiry.due(s(19), 9), [1]);
    assert_eq!(expiry.renew(1, s(20)), Err(ExpiryError::Expired));
    assert_eq!(expiry.renew(2, s(20)), Err(ExpiryError::NotFound));
    expiry.revoke(1);
    assert_eq!(expiry.renew(1, s(20)), Err(ExpiryError::NotFound));
}

#[test]
fn remaining_seconds_are_rounded_towards_zero() {
    let mut expiry = leader(false);
    expiry.grant(lease(1, 10), s(0));
    let remaining = |millis| expiry.remaining(1, Duration::from_millis(millis)).unwrap().remaining;
    assert_eq!([0, 1, 9_001, 10_000, 10_999, 11_000].map(remaining), [10, 9, 0, 0, 0, -1]);
    assert_eq!(expiry.remaining(2, s(0)), Err(ExpiryError::NotFound));
}

#[test]
fn only_the_leader_expires_and_renews_leases() {
    let mut expiry = Expiry::new(Options { checkpoints: true });
    expiry.load([lease(3, 10), lease(1, 20)]);
    expiry.grant(lease(2, 5), s(0));
    assert_eq!(expiry.due(s(99), 9), []);
    assert_eq!(expiry.renew(1, s(0)), Err(ExpiryError::NotPrimary));
    assert_eq!(expiry.remaining(1, s(0)), Err(ExpiryError::NotPrimary));
    assert_eq!(expiry.ids_by_deadline(), [1, 2, 3]);
    assert_eq!(expiry.next_timer(), None);
    assert!(!expiry.is_primary());
    expiry.promote(EXTENSION, s(100));
    assert!(expiry.is_primary());
    assert_eq!(expiry.ids_by_deadline(), [2, 3, 1]);
    assert_eq!(expiry.due(s(111), 1), [2], "`due` returns the earlier of two expired leases");
    assert_eq!(expiry.due(s(111), 1), [3]);
    expiry.demote();
    assert_eq!(expiry.due(s(999), 9), []);
}

#[test]
fn a_new_leader_uses_checkpoints_and_extends_leases() {
    let mut expiry = Expiry::new(Options::default());
    expiry.load([lease(1, 100)]);
    expiry.checkpoint_applied(1, 40, s(0));
    // A checkpoint for an unknown lease, such as a revoked one, is ignored.
    expiry.checkpoint_applied(2, 40, s(0));
    expiry.promote(EXTENSION, s(0));
    assert_eq!(expiry.remaining(1, s(0)), Ok(TimeToLive { granted: 100, remaining: 41 }));
}

#[test]
fn a_renewal_first_removes_the_checkpoint() {
    let mut expiry = leader(false);
    expiry.grant(lease(1, 600), s(0));
    // This leader writes no checkpoints, but an earlier leader with the feature gate `LeaseCheckpoint` wrote this one.
    expiry.checkpoint_applied(1, 299, s(300));
    assert_eq!(expiry.renew(1, s(301)), Ok(Renewal::RemoveCheckpointFirst));
    expiry.checkpoint_applied(1, 0, s(301));
    assert_eq!(expiry.renew(1, s(301)), Ok(Renewal::Renewed(600)));
    assert_eq!(expiry.remaining(1, s(301)), Ok(TimeToLive { granted: 600, remaining: 600 }));
}

#[test]
fn long_leases_are_checkpointed_every_five_minutes_and_short_ones_never() {
    let mut expiry = leader(true);
    expiry.grant(lease(1, 1000), s(0));
    expiry.grant(lease(2, 300), s(0));
    assert_eq!(expiry.due_checkpoints(s(299), 9), []);
    assert_eq!(expiry.due_checkpoints(s(300), 9), [(1, 700)]);
    assert_eq!(
        expiry.due_checkpoints(s(900), 9),
        [],
        "the next interval starts when the checkpoint is applied"
    );
    expiry.checkpoint_applied(1, 700, s(301));
    assert_eq!(expiry.due_checkpoints(Duration::from_millis(601_500), 9), [(1, 399)]);
    // Before a renewal, the checkpoint must be removed.
    assert_eq!(expiry.renew(1, s(602)), Ok(Renewal::RemoveCheckpointFirst));
    expiry.checkpoint_applied(1, 399, s(602));
    expiry.checkpoint_applied(1, 0, s(602));
    assert_eq!(expiry.renew(1, s(602)), Ok(Renewal::Renewed(1000)));
    assert_eq!(expiry.remaining(1, s(602)).unwrap().remaining, 1000);
    assert_eq!(expiry.renew(1, s(902)), Ok(Renewal::Renewed(1000)));
    assert_eq!(expiry.due_checkpoints(s(902), 9), [], "no checkpoint is due right after a renewal");
    assert_eq!(expiry.due_checkpoints(s(1202), 9), [(1, 700)]);
}

/// Returns a leader that has applied the first entry of its term at time 0.
fn leader_of(terms: Terms, leases: impl IntoIterator<Item = Lease>) -> Expiry {
    let mut expiry = Expiry::new(Options::default());
    expiry.load(leases);
    expiry.start_term(terms);
    expiry.promote(EXTENSION, s(0));
    expiry
}

/// Returns the time that a lease has left after a change of leader, without `EXTENSION`. The lease has a TTL of 10
/// seconds and the encoded term checkpoint `checkpoint`. If the new leader ignores it, the result is the full TTL.
fn left_after(checkpoint: i64, terms: Terms) -> Duration {
    let expiry = leader_of(terms, [Lease { id: 1, ttl: 10, remaining_ttl: checkpoint }]);
    expiry.deadlines()[0].0.unwrap() - EXTENSION
}

fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

#[test]
fn a_term_checkpoint_is_only_valid_for_the_next_leader() {
    let terms = Terms { current: 5, previous: 3 };
    let mut expiry = leader_of(terms, [lease(1, 10)]);
    assert_eq!(expiry.due_checkpoints(ms(499), 9), []);
    let checkpoints = expiry.due_checkpoints(ms(1500), 9);
    // A term checkpoint is negative, so that members that run etcd ignore it.
    assert!(
        matches!(checkpoints[..], [(1, ..0)]),
        "etcd ignores a negative number: {checkpoints:?}"
    );
    assert_eq!(expiry.due_checkpoints(s(9), 9), [], "the checkpoint is in flight");
    let remaining_ttl = checkpoints[0].1;
    assert_eq!(left_after(remaining_ttl, Terms { current: 6, previous: 5 }), ms(8500));
    // The leader of term 7 ignores the checkpoint from term 5. The leader of term 6 may have renewed the lease, and
    // renewals are not in the log.
    assert_eq!(left_after(remaining_ttl, Terms { current: 7, previous: 6 }), s(10));
}

#[test]
fn intervals_of_term_checkpoints_double() {
    let mut expiry = leader_of(Terms { current: 5, previous: 3 }, [lease(1, 60)]);
    let mut checkpoints = Vec::new();
    for millis in (0..61_000).step_by(500) {
        for (id, remaining_ttl) in expiry.due_checkpoints(ms(millis), 9) {
            checkpoints.push(millis);
            expiry.checkpoint_applied(id, remaining_ttl, ms(millis));
        }
    }
    assert_eq!(checkpoints, [500, 1000, 2000, 4000, 8000, 16_000, 32_000]);
}

#[test]
fn leases_that_are_renewed_in_time_have_no_term_checkpoint() {
    let mut expiry = leader_of(Terms { current: 5, previous: 3 }, []);
    expiry.grant(lease(1, 10), s(0));
    for second in 1..100 {
        assert_eq!(expiry.due_checkpoints(s(second), 9), [], "at {second}");
        if second % 4 == 0 {
            assert_eq!(expiry.renew(1, s(second)), Ok(Renewal::Renewed(10)));
        }
    }
    // The last renewal was at 96 seconds. A checkpoint is due after half of the TTL without a renewal.
    assert_eq!(expiry.due_checkpoints(ms(100_999), 9), []);
    assert_eq!(expiry.due_checkpoints(s(101), 9).len(), 1);
}

#[test]
fn a_renewal_first_removes_all_term_checkpoints() {
    let mut expiry = leader_of(Terms { current: 5, previous: 3 }, [lease(1, 10)]);
    let first = expiry.due_checkpoints(s(1), 9)[0].1;
    assert_eq!(
        expiry.renew(1, s(1)),
        Ok(Renewal::RemoveCheckpointFirst),
        "the checkpoint is in flight"
    );
    expiry.checkpoint_applied(1, first, s(1));
    assert_eq!(
        expiry.renew(1, s(1)),
        Ok(Renewal::RemoveCheckpointFirst),
        "the checkpoint is in the log"
    );
    // A second checkpoint is proposed before the first is removed.
    let second = expiry.due_checkpoints(s(2), 9)[0].1;
    expiry.checkpoint_applied(1, 0, s(2));
    assert_eq!(
        expiry.renew(1, s(2)),
        Ok(Renewal::RemoveCheckpointFirst),
        "the second checkpoint is still in flight"
    );
    expiry.checkpoint_applied(1, second, s(2));
    expiry.checkpoint_applied(1, 0, s(2));
    assert_eq!(expiry.renew(1, s(2)), Ok(Renewal::Renewed(10)));
    assert_eq!(expiry.remaining(1, s(2)), Ok(TimeToLive { granted: 10, remaining: 10 }));
}

#[test]
fn a_renewed_lease_does_not_expire_while_its_checkpoint_is_removed() {
    let mut expiry = leader_of(Terms { current: 5, previous: 3 }, []);
    expiry.grant(lease(1, 10), s(0));
    let remaining_ttl = expiry.due_checkpoints(s(6), 9)[0].1;
    expiry.checkpoint_applied(1, remaining_ttl, s(6));
    assert_eq!(expiry.renew(1, s(9)), Ok(Renewal::RemoveCheckpointFirst));
    assert_eq!(
        expiry.due(s(15), 9),
        [],
        "the renewal counts although the removal is not applied yet"
    );
    expiry.checkpoint_applied(1, 0, s(16));
    assert_eq!(expiry.renew(1, s(16)), Ok(Renewal::Renewed(10)));
}

#[test]
fn a_renewal_still_requires_a_checkpoint_removal_after_a_failed_proposal() {
    let mut expiry = leader_of(Terms { current: 5, previous: 3 }, [lease(1, 10)]);
    assert_eq!(expiry.due_checkpoints(s(1), 9).len(), 1);
    // The unknown id 2 is ignored.
    expiry.checkpoints_failed([1, 2], s(1));
    // The proposal has failed, but the log may contain an earlier checkpoint, which a renewal must still remove.
    assert_eq!(expiry.renew(1, s(1)), Ok(Renewal::RemoveCheckpointFirst));
    expiry.checkpoint_applied(1, 0, s(1));
    assert_eq!(expiry.renew(1, s(1)), Ok(Renewal::Renewed(10)));
}

#[test]
fn renewals_ignore_term_checkpoints_of_earlier_leaders() {
    let terms = Terms { current: 5, previous: 3 };
    let remaining_ttl = leader_of(terms, [lease(1, 10)]).due_checkpoints(s(4), 9)[0].1;
    let terms = Terms { current: 6, previous: 5 };
    let mut expiry = leader_of(terms, [Lease { id: 1, ttl: 10, remaining_ttl }]);
    // The 6 seconds in the checkpoint, and `EXTENSION`.
    assert_eq!(expiry.remaining(1, s(0)), Ok(TimeToLive { granted: 10, remaining: 7 }));
    assert_eq!(expiry.renew(1, s(0)), Ok(Renewal::Renewed(10)));
    assert_eq!(expiry.remaining(1, s(0)), Ok(TimeToLive { granted: 10, remaining: 10 }));
}

#[test]
fn a_new_leader_spreads_the_deadlines_of_many_leases() {
    let mut expiry = Expiry::new(Options::default());
    expiry.load((1..=10_000).map(|id| lease(id, 10)));
    expiry.promote(EXTENSION, s(0));
    // 750 leases expire per second, from second 11 on (the TTL plus `EXTENSION`). So the last lease expires
    // 10,000 / 750 = 13.3 seconds after the first.
    let per_second: Vec<_> = (11..=26)
        .map(|second| {
            let due = |expiry: &mut Expiry| expiry.due(s(second), usize::MAX);
            let ids = due(&mut expiry);
            ids.iter().for_each(|id| expiry.revoke(*id));
            ids.len()
        })
        .collect();
    assert_eq!(per_second.iter().sum::<usize>(), 10_000);
    assert!(per_second.iter().all(|count| *count <= 750), "{per_second:?}");
    assert_eq!(per_second[0], 750);

    let mut few = Expiry::new(Options::default());
    few.load((1..1000).map(|id| lease(id, 10)));
    few.promote(EXTENSION, s(0));
    assert_eq!(few.due(s(11), usize::MAX).len(), 999, "fewer than 1000 deadlines are not spread");
}

#[test]
fn timers_of_revoked_leases_are_removed() {
    let mut expiry = leader(true);
    expiry.grant(lease(0, 3600), s(0));
    for id in 1..=100_000 {
        expiry.grant(lease(id, 3600), s(0));
        expiry.revoke(id);
    }
    assert!(expiry.timers.len() < 100, "{}", expiry.timers.len());
    assert!(expiry.checkpoint_timers.len() < 100, "{}", expiry.checkpoint_timers.len());
    // Each revocation lowers the limit for the size of the heap by two, so try an even and an odd number of leases.
    for last in [1000, 1001] {
        (1..=last).for_each(|id| expiry.grant(lease(id, 3600), s(0)));
        (1..=last).for_each(|id| expiry.revoke(id));
        assert!(expiry.timers.len() < 100, "{}", expiry.timers.len());
        assert!(expiry.checkpoint_timers.len() < 100, "{}", expiry.checkpoint_timers.len());
    }
    // The clean-ups have kept the timers of lease 0, which was never revoked.
    assert_eq!(expiry.due_checkpoints(s(300), 9), [(0, 3300)]);
    assert_eq!(expiry.due(s(3600), 9), [0]);
}

#[test]
fn a_renewal_adds_a_timer_only_if_the_deadline_becomes_earlier() {
    let mut expiry = Expiry::new(Options::default());
    expiry.load((1..=500).map(|id| lease(id, 10)));
    expiry.promote(EXTENSION, s(0));
    (1..=400).for_each(|id| assert_eq!(expiry.renew(id, s(0)), Ok(Renewal::Renewed(10))));
    // Each renewal drops the extension, so the deadline becomes earlier and needs a second timer. The 400 outdated
    // timers remain, because they are too few for a clean-up.
    assert_eq!(expiry.timers.len(), 900);
    assert_eq!(expiry.renew(1, s(0)), Ok(Renewal::Renewed(10)));
    assert_eq!(expiry.timers.len(), 900, "an unchanged deadline needs no new timer");
}

/// `due` returns early, so that it does not block grants and renewals for long.
#[test]
fn due_returns_after_a_batch_of_renewed_leases() {
    // A call handles at most two renewed leases.
    let _limit = RENEWED_BATCH.set(2);
    let mut expiry = leader(false);
    for id in 1..=5 {
        expiry.grant(lease(id, 10), s(0));
    }
    for id in 1..=4 {
        expiry.renew(id, s(5)).expect("the lease has not expired");
    }
    // The first call handles the timers of leases 1 and 2, the second those of 3 and 4. Only the third call reaches
    // lease 5, which has expired.
    assert_eq!(expiry.due(s(10), 9), []);
    assert_eq!(expiry.next_timer(), Some(s(10)));
    assert_eq!(expiry.timers.iter().filter(|Reverse((at, _))| *at > s(10)).count(), 2);
    assert_eq!(expiry.due(s(10), 9), []);
    assert_eq!(expiry.due(s(10), 9), [5]);
}

#[test]
fn due_checkpoints_returns_after_a_batch_of_renewed_leases() {
    let _limit = RENEWED_BATCH.set(2);
    let mut expiry = leader(true);
    for id in 1..=5 {
        expiry.grant(lease(id, 1000), s(0));
    }
    for id in 1..=4 {
        expiry.renew(id, s(300)).expect("the lease has not expired");
    }
    assert_eq!(expiry.due_checkpoints(s(300), 9), [], "the first call stops after leases 1 and 2");
    assert_eq!(expiry.next_checkpoint(), Some(s(300)));
    assert_eq!(expiry.due_checkpoints(s(300), 9), [], "the second call stops after leases 3 and 4");
    assert_eq!(expiry.due_checkpoints(s(300), 9), [(5, 700)]);
}

#[test]
fn a_renewal_that_waits_for_a_checkpoint_removal_never_shortens_the_lease() {
    let mut expiry = Expiry::new(Options::default());
    expiry.load([Lease { id: 1, ttl: 10, remaining_ttl: 10 }]);
    expiry.promote(EXTENSION, s(0));
    assert_eq!(expiry.renew(1, s(0)), Ok(Renewal::RemoveCheckpointFirst));
    assert_eq!(expiry.remaining(1, s(0)), Ok(TimeToLive { granted: 10, remaining: 11 }));
}

#[test]
fn spreading_subtracts_the_time_by_which_a_deadline_is_already_later() {
    // `SPREAD_FROM` is the minimum number of leases for which deadlines are spread.
    let _limits = (SPREAD_FROM.set(1), EXPIRING_PER_SECOND_MAX.set(1));
    let mut expiry = Expiry::new(Options::default());
    expiry.load([lease(1, 10), lease(2, 10), lease(3, 11)]);
    expiry.promote(EXTENSION, s(0));
    let mut deadlines = expiry.deadlines();
    deadlines.sort_unstable();
    // Without spreading, the deadlines would be 11, 11 and 12 seconds. With a limit of one lease per second, etcd's
    // formula moves lease n, for n > 1, to n seconds after lease 1. So lease 2 is delayed by 2 seconds. Lease 3 already
    // expires one second after lease 1, so it is also delayed by 2 seconds, and not by 3.
    assert_eq!(deadlines, [(Some(s(11)), 1), (Some(s(13)), 2), (Some(s(14)), 3)]);
}

/// Returns how many of `leases` leases with the same TTL keep their deadline when a new leader spreads deadlines.
fn expiring_at_once(leases: i64) -> usize {
    let mut expiry = Expiry::new(Options::default());
    expiry.load((1..=leases).map(|id| lease(id, 10)));
    expiry.promote(EXTENSION, s(0));
    expiry.due(s(11), 99).len()
}

#[test]
fn deadlines_are_spread_only_if_the_lease_count_reaches_the_threshold() {
    let _limits = (SPREAD_FROM.set(4), EXPIRING_PER_SECOND_MAX.set(1));
    assert_eq!((expiring_at_once(3), expiring_at_once(4)), (3, 1));
}

#[test]
fn the_number_of_leases_that_expire_per_second_is_limited() {
    let _limits = (SPREAD_FROM.set(1), EXPIRING_PER_SECOND_MAX.set(3));
    assert_eq!((expiring_at_once(3), expiring_at_once(5)), (3, 3));
}

#[test]
fn outdated_timers_are_removed_when_they_exceed_the_limit() {
    let _limit = OUTDATED_TIMERS_MAX.set(3);
    let mut expiry = leader(false);
    expiry.grant(lease(1, 10), s(0));
    // The heap may have two timers per lease plus `OUTDATED_TIMERS_MAX`: 2 * 1 + 3. A sixth timer causes a clean-up.
    for id in 2..=5 {
        expiry.grant(lease(id, 10), s(0));
        expiry.revoke(id);
    }
    assert_eq!(expiry.timers.len(), 5);
    expiry.grant(lease(6, 10), s(0));
    expiry.revoke(6);
    assert_eq!(expiry.timers.len(), 1);
    assert_eq!(expiry.due(s(10), 9), [1]);
}

#[test]
fn retries_and_checkpoints_are_due_exactly_after_their_intervals() {
    let _limits = (
        REVOKE_RETRY.set(ms(7)),
        CHECKPOINT_INTERVAL.set(s(20)),
        TERM_CHECKPOINT_INTERVAL.set(ms(9)),
    );
    let mut expiry = leader(true);
    expiry.grant(lease(1, 20), s(0));
    assert_eq!(expiry.next_checkpoint(), None, "the TTL does not exceed the checkpoint interval");
    expiry.grant(lease(2, 21), s(0));
    assert_eq!(expiry.next_checkpoint(), Some(s(20)));
    assert_eq!(expiry.due(s(20), 9), [1]);
    assert_eq!(expiry.due(s(20) + ms(6), 9), []);
    assert_eq!(expiry.due(s(20) + ms(7), 9), [1]);

    let idle = leader_of(Terms { current: 5, previous: 3 }, [lease(1, 10)]);
    assert_eq!(idle.next_checkpoint(), Some(ms(9)));
}

/// A step of the comparison with the model.
#[derive(Clone, Debug)]
enum Op {
    /// The id, and the TTL in seconds.
    Grant(i64, i64),
    Revoke(i64),
    Renew(i64),
    Promote,
    Demote,
    /// Collects up to this number of due leases.
    CollectDue(usize),
    /// Advances the time by this number of milliseconds.
    Wait(u64),
}

fn op() -> impl Strategy<Value = Op> {
    let id = 1i64..6;
    prop_oneof![
        (id.clone(), 2i64..20).prop_map(|(id, ttl)| Op::Grant(id, ttl)),
        id.clone().prop_map(Op::Revoke),
        id.prop_map(Op::Renew),
        Just(Op::Promote),
        Just(Op::Demote),
        (1usize..4).prop_map(Op::CollectDue),
        (1u64..6000).prop_map(Op::Wait),
    ]
}

proptest! {
    /// Compares the results with a model that checks every lease on each call: all returned leases have expired, and
    /// all expired leases are returned.
    #[test]
    fn expiry_matches_a_simple_model(
        ops in prop::collection::vec(op(), 0..80),
        seed in any::<u64>(),
    ) {
        let _limits = limits::draw(seed);
        // The model does not spread the deadlines of many leases.
        let _spread_from = SPREAD_FROM.set(1000);
        let mut expiry = leader(false);
        let mut primary = true;
        let mut now = s(0);
        // For each lease id: the time to live, the deadline, and the earliest time at which `due` can return the lease.
        let mut model: BTreeMap<i64, (i64, Duration, Duration)> = BTreeMap::new();
        for op in ops {
            match op {
                Op::Grant(id, ttl) if !model.contains_key(&id) => {
                    expiry.grant(lease(id, ttl), now);
                    let deadline = now + s(ttl.unsigned_abs());
                    model.insert(id, (ttl, deadline, deadline));
                }
                Op::Grant(..) => {}
                Op::Revoke(id) => {
                    expiry.revoke(id);
                    model.remove(&id);
                }
                Op::Renew(id) => {
                    let expected = match model.get_mut(&id) {
                        _ if !primary => Err(ExpiryError::NotPrimary),
                        None => Err(ExpiryError::NotFound),
                        Some((_, deadline, _)) if *deadline <= now => Err(ExpiryError::Expired),
                        Some((ttl, deadline, due_at)) => {
                            *deadline = now + s(ttl.unsigned_abs());
                            *due_at = *deadline;
                            Ok(Renewal::Renewed(*ttl))
                        }
                    };
                    prop_assert_eq!(expiry.renew(id, now), expected);
                }
                Op::Promote => {
                    primary = true;
                    expiry.promote(EXTENSION, now);
                    for (ttl, deadline, due_at) in model.values_mut() {
                        *deadline = now + EXTENSION + s(ttl.unsigned_abs());
                        *due_at = *deadline;
                    }
                }
                Op::Demote => {
                    primary = false;
                    expiry.demote();
                }
                Op::CollectDue(max) => {
                    let mut due = expiry.due(now, max);
                    // A call returns early after many renewed leases.
                    while due.len() < max && expiry.next_expiry().is_some_and(|next| next <= now) {
                        due.extend(expiry.due(now, max - due.len()));
                    }
                    let waiting = model.values().filter(|(.., due_at)| *due_at <= now).count();
                    prop_assert_eq!(due.len(), if primary { waiting.min(max) } else { 0 });
                    for id in due {
                        let (_, deadline, due_at) = model.get_mut(&id).expect("a known lease");
                        prop_assert!(*deadline <= now && *due_at <= now);
                        *due_at = now + REVOKE_RETRY.get();
                    }
                }
                Op::Wait(millis) => now += Duration::from_millis(millis),
            }
        }
    }
}

#[test]
fn a_pause_extends_only_the_leases_that_it_endangers() {
    let mut expiry = leader(false);
    for (id, ttl) in [(1, 2), (2, 5), (3, 100)] {
        expiry.grant(lease(id, ttl), s(0));
    }
    expiry.expect_check(s(2), s(3));
    assert_eq!(expiry.skip_pause(s(3)), None);
    assert_eq!(expiry.skip_pause(s(13)), Some(s(10)));
    assert_eq!(expiry.skip_pause(s(14)), None, "a pause counts once");
    let due = [14, 15].map(|now| expiry.due(s(now), 9));
    assert_eq!(due, [[1], [2]]);
    assert_eq!(expiry.remaining(3, s(15)).map(|time| time.remaining), Ok(85));
}
