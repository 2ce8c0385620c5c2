//! Term checkpoints: the remaining time of a lease, recorded in the log for the next leader.
//!
//! Renewals are not in the log. So a new leader gives every lease its full time again, and if leaders change often, a
//! lease without a client would never expire. Quorate's leaders therefore record the remaining time of leases that no
//! client renews.
//!
//! A term checkpoint is stored in etcd's lease checkpoint, as a negative `remaining_ttl` that contains the term and the
//! remaining milliseconds: `-(term << MILLIS_BITS | millis)`. Members that run etcd store this number, but ignore
//! it and give the lease its full time. A positive number would be harmful: etcd uses it instead of the lease's full
//! time, also for renewals. Without the feature gate `LeaseCheckpoint`, etcd never removes the number, so every later
//! renewal would be too short.
//!
//! Invariant: a term checkpoint is valid only for the next leader after the one that wrote it. A new leader knows the
//! term of its predecessor from the last log entry before its own term (`Terms::previous`).
//!
//! Before a leader renews a lease, it removes its own term checkpoint of that lease with a log entry. It need not
//! remove the checkpoints of earlier leaders, because its successor ignores them. For the same reason, it is safe that
//! a leader that runs etcd renews leases without removing any term checkpoint.

use std::time::Duration;

/// The remaining time of a lease, recorded by the leader of a term.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TermCheckpoint {
    /// The lowest `TERM_BITS` bits of the term.
    term: u64,
    remaining: Duration,
}

/// Number of bits for the remaining milliseconds, which are enough for 34 years.
const MILLIS_BITS: u32 = 40;

/// Number of bits for the term: the rest of an `i64` without its sign. This is enough, because two different terms with
/// the same lower bits are millions of elections apart.
const TERM_BITS: u32 = 63 - MILLIS_BITS;

const TERM_MASK: u64 = (1 << TERM_BITS) - 1;

/// Returns how long a new leader waits with the first checkpoint of a lease that has none.
///
/// A few seconds mean nothing to a lease of hours, so it waits for a minute. Every sixteenth term does not wait, so that
/// the lease expires even if no leader lasts that long.
///
/// Compat: etcd's robustness suite reads the log after an election, and panics at a checkpoint of its leases.
pub(crate) fn first_delay(ttl: Duration, previous_term: u64, term: u64) -> Duration {
    let may_wait = ttl >= Duration::from_secs(3600) && term / 16 == previous_term / 16;
    if may_wait { Duration::from_secs(60) } else { Duration::ZERO }
}

impl TermCheckpoint {
    /// Returns `None` if the remaining time does not fit into a term checkpoint.
    pub(crate) fn new(term: u64, remaining: Duration) -> Option<Self> {
        let fits = remaining.as_millis() < 1 << MILLIS_BITS;
        fits.then_some(Self { term: term & TERM_MASK, remaining })
    }

    /// Decodes the `remaining_ttl` of a lease checkpoint; `None` if it is not a term checkpoint, as for the values of 0
    /// or more that etcd writes.
    pub(crate) fn decode(remaining_ttl: i64) -> Option<Self> {
        let bits = remaining_ttl.checked_neg().filter(|bits| *bits > 0)?.unsigned_abs();
        let remaining = Duration::from_millis(bits & ((1 << MILLIS_BITS) - 1));
        Some(Self { term: bits >> MILLIS_BITS, remaining })
    }

    /// Returns the `remaining_ttl` for a lease checkpoint of etcd. The time is rounded up to milliseconds. It is at
    /// least 1 ms, so that the result is always negative.
    pub(crate) fn encode(self) -> i64 {
        let millis = self.remaining.as_nanos().div_ceil(1_000_000).clamp(1, (1 << MILLIS_BITS) - 1);
        let millis = u64::try_from(millis).expect("it was clamped");
        -((self.term << MILLIS_BITS) | millis).cast_signed()
    }

    /// Returns the remaining time if the leader of `term` wrote the checkpoint. Returns `None` for the term 0, which no
    /// leader has, even if the stored bits of the checkpoint's term are 0.
    pub(crate) fn remaining_if_written_in(self, term: u64) -> Option<Duration> {
        (term > 0 && self.term == term & TERM_MASK).then_some(self.remaining)
    }

    /// Returns true if the leader of a later term than `term` wrote the checkpoint. The checkpoint has only the lower
    /// bits of its term, so the result is only correct if the two terms differ by at most `TERM_MASK / 2`.
    pub(crate) fn is_after(self, term: u64) -> bool {
        let distance = self.term.wrapping_sub(term) & TERM_MASK;
        (1..=TERM_MASK / 2).contains(&distance)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn term_checkpoints_are_negative_and_can_be_decoded() {
        let longest = Duration::from_millis((1 << MILLIS_BITS) - 1);
        for term in [1, 7, (1 << TERM_BITS) - 1, 1 << TERM_BITS, u64::MAX] {
            for remaining in [Duration::from_millis(1), Duration::from_secs(60), longest] {
                let encoded = TermCheckpoint::new(term, remaining).unwrap().encode();
                assert!(encoded < 0, "the value must be negative, so that etcd ignores it");
                assert_eq!(
                    TermCheckpoint::decode(encoded).unwrap().remaining_if_written_in(term),
                    Some(remaining)
                );
                assert_eq!(
                    TermCheckpoint::decode(encoded)
                        .unwrap()
                        .remaining_if_written_in(term.wrapping_add(1)),
                    None
                );
            }
        }
        assert_eq!(TermCheckpoint::new(1, longest + Duration::from_millis(1)), None);
    }

    #[test]
    fn terms_are_compared_correctly_when_their_stored_bits_wrap_around() {
        let checkpoint = |term| TermCheckpoint::new(term, Duration::from_secs(1)).unwrap();
        for term in [1, 7, (1 << TERM_BITS) - 2, 1 << TERM_BITS, (1 << TERM_BITS) + 1] {
            assert!(checkpoint(term + 2).is_after(term), "{term}");
            assert!(!checkpoint(term).is_after(term), "{term}");
            assert!(!checkpoint(term).is_after(term + 2), "{term}");
        }
        assert_eq!(checkpoint(1 << TERM_BITS).remaining_if_written_in(0), None);
    }

    #[test]
    fn the_remaining_time_is_rounded_up_to_milliseconds() {
        for (nanos, millis) in [(0, 1), (1, 1), (1_000_000, 1), (1_000_001, 2)] {
            let checkpoint = TermCheckpoint::new(5, Duration::from_nanos(nanos)).unwrap();
            let read = TermCheckpoint::decode(checkpoint.encode()).unwrap();
            assert_eq!(read.remaining_if_written_in(5), Some(Duration::from_millis(millis)));
        }
    }

    #[test]
    fn checkpoints_of_etcd_are_not_decoded() {
        // etcd does not write `i64::MIN`. It is here because its negation overflows.
        for remaining_ttl in [0, 1, 300, i64::MAX, i64::MIN] {
            assert_eq!(TermCheckpoint::decode(remaining_ttl), None);
        }
    }
}
