//! The deadlines of a connection's calls.
//!
//! Most calls end long before their deadlines. The deadline of an ended call stays in the heap
//! until it expires, or until most deadlines in the heap belong to ended calls. So a deadline costs
//! one push, and the end of a call usually costs nothing.

use crate::streams::Key;
use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::time::Instant;

/// A heap of deadlines, the earliest first.
#[derive(Debug, Default)]
pub(crate) struct Deadlines {
    heap: BinaryHeap<Reverse<(Instant, Key)>>,
    /// Number of deadlines that belong to open calls. A call can have two: one for the client's timeout, and one for
    /// sending a response in parts.
    live: usize,
}

impl Deadlines {
    pub(crate) fn insert(&mut self, deadline: Instant, key: Key) {
        self.heap.push(Reverse((deadline, key)));
        self.live += 1;
    }

    /// Records that one deadline is no longer needed, because its call has ended. Must be called once for each
    /// `insert`, also if the deadline has expired.
    ///
    /// If the heap now has too many deadlines of ended calls ([`STALE_DEADLINES_MAX`]), removes all of them. `is_open`
    /// must return true for the open calls, whose deadlines are kept.
    pub(crate) fn release_deadline(&mut self, is_open: impl Fn(Key) -> bool) {
        self.live -= 1;
        if self.heap.len() > 2 * self.live + STALE_DEADLINES_MAX.get() {
            self.heap.retain(|Reverse((_, key))| is_open(*key));
        }
    }

    /// Returns the earliest deadline in the heap. It can belong to an ended call, but no open call has an earlier one.
    pub(crate) fn next(&self) -> Option<Instant> {
        self.heap.peek().map(|Reverse((deadline, _))| *deadline)
    }

    /// Removes a deadline that has expired, and returns its call. The call can have ended already. If it is open, the
    /// caller ends it, and calls [`Deadlines::release_deadline`] for this deadline and for any other of that call.
    pub(crate) fn pop_expired(&mut self, now: Instant) -> Option<Key> {
        if self.next()? > now {
            return None;
        }
        self.heap.pop().map(|Reverse((_, key))| key)
    }
}

limits::limit! {
    /// Allowance for stale deadlines, which belong to ended calls. A connection keeps one stale deadline for each
    /// deadline of an open call, plus this number. If it has more, it removes all stale deadlines. A lower limit would
    /// make a connection with few open calls search the whole heap more often.
    pub(crate) const STALE_DEADLINES_MAX: usize = 64, random_min 1;
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn stale_deadlines_are_removed_when_they_exceed_the_limit() {
        let _limit = STALE_DEADLINES_MAX.set(2);
        let start = Instant::now();
        for (calls, expected_next) in [(2, Some(start)), (3, None)] {
            let mut deadlines = Deadlines::default();
            (0..calls).for_each(|id| deadlines.insert(start, Key { slot: id, id }));
            (0..calls).for_each(|_| deadlines.release_deadline(|_| false));
            assert_eq!(deadlines.next(), expected_next, "after {calls} calls");
        }
    }

    #[test]
    fn no_open_call_loses_its_deadline() {
        let _limit = STALE_DEADLINES_MAX.set(2);
        let start = Instant::now();
        for seed in 0..50 {
            let (mut rng, mut deadlines) = (testkit::Rng::new(seed), Deadlines::default());
            let mut open = Vec::<(Instant, Key)>::new();
            for step in 0..300_u32 {
                let now = start + Duration::from_millis(step.into());
                if rng.one_in(2) {
                    let deadline = now + Duration::from_millis(rng.below(100));
                    let key = Key { slot: rng.below(5), id: step };
                    deadlines.insert(deadline, key);
                    open.push((deadline, key));
                } else if !open.is_empty() {
                    // A call ends before its deadline.
                    open.swap_remove(rng.below(open.len()));
                    deadlines.release_deadline(|key| open.iter().any(|call| call.1 == key));
                }
                while let Some(expired) = deadlines.pop_expired(now) {
                    if let Some(index) = open.iter().position(|call| call.1 == expired) {
                        assert!(
                            open.swap_remove(index).0 <= now,
                            "a call expired before its deadline"
                        );
                        deadlines.release_deadline(|key| open.iter().any(|call| call.1 == key));
                    }
                }
                let next = open.iter().map(|call| call.0).min();
                assert!(next.is_none_or(|next| next > now), "a call is open after its deadline");
                assert!(next.is_none_or(|next| deadlines.next().is_some_and(|at| at <= next)));
                assert!(
                    deadlines.heap.len() <= 2 * open.len() + 2,
                    "the heap has too many stale deadlines"
                );
            }
        }
    }

    #[test]
    fn deadlines_of_ended_calls_are_removed() {
        let start = Instant::now();
        let mut deadlines = Deadlines::default();
        for id in 0..10_000 {
            deadlines.insert(start + Duration::from_millis(u64::from(id)), Key { slot: 0, id });
            // Only the first call stays open.
            if id > 0 {
                deadlines.release_deadline(|key| key.id == 0);
            }
            assert!(deadlines.heap.len() <= 2 + STALE_DEADLINES_MAX.get());
        }
        assert_eq!(deadlines.next(), Some(start));
        assert_eq!(deadlines.pop_expired(start).map(|key| key.id), Some(0));
    }
}
