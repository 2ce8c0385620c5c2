//! Tests of checkpoints, in which a leader records the remaining time of a lease for the next leader. There are two
//! kinds: etcd's checkpoints for long leases, and term checkpoints (`term_checkpoint.rs`) for all other leases.
//!
//! `s` and `ms` create times, and `lease(id, ttl)` creates a lease. The 9 in `due_checkpoints` is the maximum number of
//! results. `left_after` returns the time that the next leader gives a lease with a term checkpoint.
//!
//! If a lease was granted or renewed in the current term, its first term checkpoint is due after half of its TTL.
//! Otherwise, it is due 500 ms after the start of the term, unless there are many leases (`SPREAD_FROM`). `leader_of`
//! creates leases of an earlier term.

use super::*;

/// The terms while the tested member leads.
const TERMS: Terms = Terms { current: 5, previous: 3 };
/// The terms after the next election.
const NEXT: Terms = Terms { current: 6, previous: 5 };

/// The interval of etcd's checkpoints is 300 s, so a lease of at most 300 s gets a term checkpoint instead. That
/// checkpoint is due after half of the TTL, because the lease is granted in the current term.
///
/// Each row has the TTL, the time of the first checkpoint, and the recorded seconds (`None` for a term checkpoint).
#[test]
fn only_leases_longer_than_the_interval_get_etcds_checkpoints() {
    for (ttl, at, recorded) in [(298, s(149), None), (300, s(150), None), (301, s(300), Some(1))] {
        let mut expiry = Expiry::new(Options { checkpoints: true });
        expiry.start_term(TERMS);
        expiry.promote(EXTENSION, s(0));
        expiry.grant(lease(1, ttl), s(0));
        assert_eq!(expiry.next_checkpoint(), Some(at), "{ttl}");
        let due = expiry.due_checkpoints(at, 9);
        let [(1, checkpoint)] = due[..] else { panic!("{ttl}: {due:?}") };
        match recorded {
            Some(recorded) => assert_eq!(checkpoint, recorded),
            // A term checkpoint encodes the term and the other half of the TTL. `left_after` decodes it.
            None => assert_eq!(left_after(checkpoint, NEXT), at),
        }
    }
}

/// Two members lead in turn. A lease whose client has failed needs a checkpoint in each term, or it would never expire.
/// So a grant or a renewal in term 5 must not delay the first checkpoint of term 7: it is due after 500 ms.
#[test]
fn renewals_of_an_earlier_term_do_not_delay_the_first_checkpoint() {
    let mut expiry = leader_of(TERMS, [lease(1, 60)]);
    expiry.grant(lease(2, 60), s(1));
    assert_eq!(expiry.renew(1, s(1)), Ok(Renewal::Renewed(60)));
    expiry.start_term(NEXT);
    expiry.start_term(Terms { current: 7, previous: 6 });
    expiry.promote(EXTENSION, s(10));
    assert_eq!(expiry.next_checkpoint(), Some(s(10) + ms(500)));
    let ids = expiry.due_checkpoints(s(11), 9).into_iter().map(|(id, _)| id);
    assert_eq!(ids.collect::<Vec<_>>(), [1, 2]);
}

/// A new leader extends leases, here lease 2 by 3 s: 1 s for the election, and 2 s to spread the deadlines. Checkpoints
/// normally subtract this extension. A renewal ends the extension, so nothing may be subtracted afterwards.
#[test]
fn a_checkpoint_after_a_renewal_does_not_subtract_the_extension() {
    let _limits = (SPREAD_FROM.set(1), EXPIRING_PER_SECOND_MAX.set(1));
    let mut expiry = leader_of(TERMS, [lease(1, 10), lease(2, 10)]);
    assert_eq!(expiry.remaining(2, s(0)), Ok(TimeToLive { granted: 10, remaining: 13 }));
    assert_eq!(expiry.renew(2, s(1)), Ok(Renewal::Renewed(10)));
    let due = expiry.due_checkpoints(s(6), 9);
    let [(1, _), (2, checkpoint)] = due[..] else { panic!("{due:?}") };
    assert_eq!(left_after(checkpoint, NEXT), s(5));
}

/// A lease's checkpoint must be removed before a renewal, because the next leader would otherwise use the old, shorter
/// time. The attempt that returns `RemoveCheckpointFirst` already ends the extension. It moves the deadline to
/// 6 s + 10 s, so 2 s remain at 14 s.
#[test]
fn a_checkpoint_after_a_checkpoint_removal_does_not_subtract_the_extension() {
    let _limits = (SPREAD_FROM.set(1), EXPIRING_PER_SECOND_MAX.set(1));
    let mut expiry = leader_of(TERMS, [lease(1, 10), lease(2, 10)]);
    for (id, checkpoint) in expiry.due_checkpoints(s(5), 9) {
        expiry.checkpoint_applied(id, checkpoint, s(5));
    }
    assert_eq!(expiry.renew(2, s(6)), Ok(Renewal::RemoveCheckpointFirst));
    // Normally, `renew` is called again after the removal, which also ends the extension. The test omits that call, as
    // if the client had disconnected, so that it checks the effect of the first attempt alone.
    expiry.checkpoint_applied(2, 0, s(7));
    let due = expiry.due_checkpoints(s(14), 9);
    let [(2, checkpoint)] = due[..] else { panic!("{due:?}") };
    assert_eq!(left_after(checkpoint, NEXT), s(2));
}

/// The last checkpoint of the earlier term may not have entered the log.
#[test]
fn a_reelected_leader_writes_a_new_term_checkpoint() {
    let mut expiry = leader_of(TERMS, [lease(1, 60)]);
    assert_eq!(expiry.due_checkpoints(s(1), 9).len(), 1);
    expiry.start_term(NEXT);
    expiry.promote(EXTENSION, s(2));
    assert_eq!(expiry.due_checkpoints(s(3), 9).len(), 1);
}
