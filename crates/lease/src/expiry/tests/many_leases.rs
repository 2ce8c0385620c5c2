//! Batches, limits and clean-ups, which only matter with many leases or many timers.
//!
//! A checkpoint records the remaining time of a lease in the log, so that a new leader does not restore the full TTL.
//! etcd's checkpoints need the feature gate `LeaseCheckpoint`, and are only written for long leases. A *term
//! checkpoint* is Quorate's kind, for leases that are not renewed. It contains the term of the leader that wrote it,
//! and only the next leader uses it.
//!
//! The helpers are in `../tests.rs`:
//! - `lease(id, ttl)` creates a lease. `s` and `ms` are times since the member became the leader.
//! - `leader(enabled)` creates a leader that writes etcd's checkpoints if `enabled` is true, and no term checkpoints.
//! - `leader_of(terms, leases)` creates a leader that writes term checkpoints. `terms` has its own term and that of the
//!   previous leader. The values 5 and 3 are arbitrary; the gap is a term in which no leader was elected.
//! - `left_after(checkpoint, terms)` returns the remaining TTL that a new leader takes from a term checkpoint.
//!
//! A new leader extends existing leases by `EXTENSION`, one second. The 9 in calls of `due` and `due_checkpoints` is a
//! batch size that no test reaches.
//!
//! `SPREAD_FROM` is the minimum number of leases for which a new leader spreads deadlines. If more than
//! `EXPIRING_PER_SECOND_MAX` leases have the same deadline, each further lease is delayed: the nth lease of the group
//! by `n / EXPIRING_PER_SECOND_MAX` seconds.

use super::*;

#[test]
fn a_renewed_lease_expires_after_outdated_timers_were_removed() {
    let _limit = OUTDATED_TIMERS_MAX.set(2);
    let mut expiry = leader_of(Terms { current: 5, previous: 3 }, []);
    expiry.grant(lease(1, 10), s(0));
    expiry.grant(lease(2, 10), s(0));
    assert_eq!(expiry.renew(1, s(4)), Ok(Renewal::Renewed(10)));
    for id in 3..30 {
        expiry.grant(lease(id, 10), s(4));
        expiry.revoke(id);
    }
    // At most twice the number of leases, plus `OUTDATED_TIMERS_MAX`.
    assert!(expiry.timers.len() <= 6 && expiry.checkpoint_timers.len() <= 6);
    assert_eq!(
        expiry.due_checkpoints(s(5), 9).len(),
        1,
        "lease 2 was not renewed for half of its TTL"
    );
    assert_eq!(expiry.due(s(10), 9), [2]);
    assert_eq!(expiry.due_checkpoints(s(10), 9).len(), 1, "now the same is true for lease 1");
    assert_eq!(expiry.due(s(14), 9), [2, 1], "lease 2 is returned again");
}

#[test]
fn a_snapshot_replaces_all_leases() {
    let mut expiry = leader(false);
    expiry.grant(lease(1, 10), s(0));
    expiry.load([lease(2, 10)]);
    assert_eq!((expiry.is_primary(), expiry.ids_by_deadline()), (false, vec![2]));
    expiry.promote(EXTENSION, s(5));
    assert_eq!(expiry.renew(1, s(5)), Err(ExpiryError::NotFound));
    assert_eq!(expiry.due(s(99), 9), [2]);
}

#[test]
fn checkpoints_are_returned_in_batches() {
    let mut expiry = leader_of(Terms { current: 5, previous: 3 }, (1..=5).map(|id| lease(id, 60)));
    let mut batch = |max| {
        let due = expiry.due_checkpoints(s(1), max);
        (due.into_iter().map(|(id, _)| id).collect::<Vec<_>>(), expiry.next_checkpoint())
    };
    // All five checkpoints were due at 500 ms. `next_checkpoint` returns that time until the last one is taken.
    assert_eq!(batch(2), (vec![1, 2], Some(ms(500))));
    assert_eq!(batch(2), (vec![3, 4], Some(ms(500))));
    assert_eq!(batch(2), (vec![5], None));
}

/// A failed term checkpoint is retried at the next regular time. For a lease that was not renewed in this term, these
/// times double: 0.5, 1, 2, 4 seconds and so on.
#[test]
fn rejected_checkpoints_are_due_again() {
    let mut expiry = leader_of(Terms { current: 5, previous: 3 }, [lease(1, 60)]);
    assert_eq!(expiry.due_checkpoints(s(1), 9).len(), 1);
    expiry.checkpoints_failed([1], s(1));
    assert_eq!(expiry.next_checkpoint(), Some(s(2)));
    assert_eq!(expiry.due_checkpoints(s(2), 9).len(), 1);
}

/// With the feature gate, a checkpoint is due every 300 seconds, so a lease of 400 seconds has only one. If it fails,
/// it must be retried before the lease expires. The retry has the same delay as for revocations: `REVOKE_RETRY`, 3 s.
#[test]
fn a_rejected_last_checkpoint_of_a_long_lease_is_due_again() {
    let mut expiry = leader(true);
    expiry.grant(lease(1, 400), s(0));
    assert_eq!(expiry.due_checkpoints(s(300), 9), [(1, 100)]);
    expiry.checkpoints_failed([1], s(300));
    assert_eq!(expiry.due_checkpoints(s(302), 9), []);
    assert_eq!(expiry.due_checkpoints(s(303), 9), [(1, 97)]);
    expiry.checkpoint_applied(1, 97, s(304));
    assert_eq!(expiry.next_checkpoint(), None);
    expiry.demote();
    expiry.checkpoints_failed([1], s(305));
    assert_eq!(expiry.next_checkpoint(), None, "this member no longer leads");
}

#[test]
fn expired_leases_have_no_checkpoints() {
    let mut expiry = leader_of(Terms { current: 5, previous: 3 }, [lease(1, 10)]);
    assert_eq!(expiry.due_checkpoints(s(11), 9), []);
    let mut expiry = leader(true);
    expiry.grant(lease(1, 301), s(0));
    assert_eq!(expiry.due_checkpoints(s(301), 9), []);
}

/// The remaining time of a renewed lease is recorded when half of its TTL has passed without another renewal. Each
/// further checkpoint follows after half of the remaining time, but after at least 500 ms.
#[test]
fn checkpoint_intervals_of_an_idle_lease_halve_until_it_expires() {
    let mut expiry = leader_of(Terms { current: 5, previous: 3 }, []);
    expiry.grant(lease(1, 16), s(0));
    assert_eq!(expiry.renew(1, s(4)), Ok(Renewal::Renewed(16)));
    let mut recorded = Vec::new();
    for millis in (0..21_000).step_by(100) {
        for (id, remaining_ttl) in expiry.due_checkpoints(ms(millis), 9) {
            recorded.push(millis);
            expiry.checkpoint_applied(id, remaining_ttl, ms(millis));
        }
    }
    assert_eq!(recorded, [12_000, 16_000, 18_000, 19_000, 19_500]);
}

#[test]
fn with_many_leases_a_new_leader_delays_the_first_checkpoint_by_half_the_ttl() {
    let _limit = SPREAD_FROM.set(2);
    let terms = Terms { current: 5, previous: 3 };
    let first_checkpoint =
        |count| leader_of(terms, (1..=count).map(|id| lease(id, 10))).next_checkpoint();
    assert_eq!((first_checkpoint(1), first_checkpoint(2)), (Some(ms(500)), Some(s(5))));
}

#[test]
fn the_spread_of_deadlines_is_not_added_again_by_the_next_leader() {
    let _limits = (SPREAD_FROM.set(1), EXPIRING_PER_SECOND_MAX.set(1));
    let mut expiry = leader_of(Terms { current: 5, previous: 3 }, [lease(1, 10), lease(2, 10)]);
    // The TTL of 10 seconds, 1 second of `EXTENSION`, and a delay of 2 seconds: the second lease at one per second.
    assert_eq!(expiry.remaining(2, s(0)), Ok(TimeToLive { granted: 10, remaining: 13 }));
    // With many leases, term checkpoints are written after half of the time to live. They must contain neither the
    // extension nor the delay, so both leases have 5 seconds left.
    let recorded = expiry.due_checkpoints(s(5), 9);
    let next = Terms { current: 6, previous: 5 };
    let remaining = recorded.iter().map(|(_, remaining_ttl)| left_after(*remaining_ttl, next));
    assert_eq!(remaining.collect::<Vec<_>>(), [s(5), s(5)]);
}

/// The limit is two leases per second. So in each group with equal TTLs, the first two leases keep their deadline, and
/// the third is delayed by 3 / 2 = 1.5 seconds.
#[test]
fn each_group_of_deadlines_is_spread_separately() {
    let _limits = (SPREAD_FROM.set(1), EXPIRING_PER_SECOND_MAX.set(2));
    let mut expiry = Expiry::new(Options::default());
    expiry.load(
        [(1, 10), (2, 10), (3, 10), (4, 20), (5, 20), (6, 20)].map(|(id, ttl)| lease(id, ttl)),
    );
    expiry.promote(EXTENSION, s(0));
    let expired = |expiry: &mut Expiry, now| expiry.due(now, 9);
    assert_eq!(expired(&mut expiry, s(11)), [1, 2]);
    (1..=2).for_each(|id| expiry.revoke(id));
    assert_eq!(expired(&mut expiry, ms(12_500)), [3]);
    expiry.revoke(3);
    assert_eq!(expired(&mut expiry, s(21)), [4, 5]);
    (4..=5).for_each(|id| expiry.revoke(id));
    assert_eq!(expired(&mut expiry, ms(22_500)), [6]);
}

#[test]
fn spreading_starts_from_the_checkpointed_time_and_not_the_full_ttl() {
    let _limits = (SPREAD_FROM.set(1), EXPIRING_PER_SECOND_MAX.set(1));
    let mut expiry = Expiry::new(Options::default());
    expiry.load([1, 2].map(|id| Lease { id, ttl: 100, remaining_ttl: 10 }));
    expiry.promote(EXTENSION, s(0));
    let remaining = [1, 2].map(|id| expiry.remaining(id, s(0)).map(|time| time.remaining));
    // The recorded 10 seconds and `EXTENSION`. Spreading delays lease 2 by 2 seconds, and does not restore its full
    // TTL.
    assert_eq!(remaining, [Ok(11), Ok(13)]);
}
