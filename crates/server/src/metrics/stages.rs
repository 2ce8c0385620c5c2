//! Measures the time that a slow write request has spent in each stage, for the warning about that request. A stage is
//! one step of the member's work: running raft, writing the log, or applying entries.
//!
//! The stages work in batches. For each recent batch, raft and the log stage record a time and the last request id or
//! log index. The apply stage records only its latest batch. These records are searched only if a write was slow. So a
//! fast write costs a few atomic stores, and no additional reading of the clock.
//!
//! The times of a write are those of the batches that contained it. A time is inexact if the record of a batch is
//! overwritten before or while it is read. The sum of the times is always the duration of the write.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

/// The time that a write has spent in each stage.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct StageTimes {
    /// From the arrival of the request until raft received it. This includes the wait for a leader.
    pub queue: Duration,
    /// Writing and syncing the log of this member.
    pub log: Duration,
    /// The time that the other fields do not account for, mostly for messages to and from other members.
    pub raft: Duration,
    /// Applying the batch of entries to the state machine.
    pub apply: Duration,
    /// From the end of that batch until the result was passed to the client's connection.
    pub response: Duration,
}

/// Number of recent batches that each ring buffer keeps. It is large because raft can receive many further batches
/// while a write waits for a slow sync.
const BATCHES: usize = 1024;

/// The recorded times of the recent batches of all stages.
#[derive(Debug)]
pub(crate) struct StageClock {
    /// The duration in nanoseconds above which a write is slow.
    threshold: AtomicU64,
    /// For each batch of proposals, the id of its last request, and the time on the member's clock when raft received
    /// the batch. The member's clock is `Shared::now`. It is independent of `origin`.
    proposals: Batches,
    /// For each batch of entries that was appended to the log, its last index, and the duration of the append.
    log: Batches,
    /// The first index of the last applied batch. The apply stage completes the requests of a batch before it applies
    /// the next one, so this batch contains the request that is passed to `times`.
    applied_first: AtomicU64,
    /// The time that it took to apply this batch, in nanoseconds.
    apply_nanos: AtomicU64,
    /// The time at which applying this batch ended, in nanoseconds since `origin`.
    applied_at: AtomicU64,
    /// The time at which this struct was created. Only `applied_at` is relative to it.
    origin: Instant,
}

impl Default for StageClock {
    fn default() -> Self {
        Self {
            threshold: AtomicU64::new(u64::MAX),
            proposals: Batches::default(),
            log: Batches::default(),
            applied_first: AtomicU64::default(),
            apply_nanos: AtomicU64::default(),
            applied_at: AtomicU64::default(),
            origin: Instant::now(),
        }
    }
}

impl StageClock {
    /// Sets the duration above which a write is slow.
    pub(crate) fn set_threshold(&self, threshold: Duration) {
        self.threshold.store(nanos(threshold), Ordering::Relaxed);
    }

    /// Returns true if a write with this duration is slow. The warning about such a write contains its `StageTimes`.
    pub(crate) fn is_slow(&self, took: Duration) -> bool {
        nanos(took) > self.threshold.load(Ordering::Relaxed)
    }

    /// Records that raft has received all requests up to `last_id`. `now` is the time on the member's clock.
    pub(crate) fn proposed(&self, last_id: u64, now: Duration) {
        self.proposals.push(last_id, nanos(now));
    }

    /// Records that writing the log up to the entry `last_index` took `took` nanoseconds.
    pub(crate) fn logged(&self, last_index: u64, took: u64) {
        self.log.push(last_index, took);
    }

    /// Records the application of a batch of entries, before its requests are completed.
    pub(crate) fn applied(&self, first_index: u64, started: Instant, ended: Instant) {
        self.applied_first.store(first_index, Ordering::Relaxed);
        self.apply_nanos.store(nanos(ended.saturating_duration_since(started)), Ordering::Relaxed);
        let ended_at = nanos(ended.saturating_duration_since(self.origin));
        self.applied_at.store(ended_at, Ordering::Relaxed);
    }

    /// Returns the stage times of the write request `id`, which must be in the last applied batch. The request arrived
    /// at `began` on the member's clock, and its total duration is `took`.
    pub(crate) fn times(&self, id: u64, began: Duration, took: Duration) -> StageTimes {
        let mut rest = nanos(took);
        // Subtracts a stage's time from `rest`, but never more than remains. So the sum is `took`, even if a record is
        // inexact.
        let mut part = |nanos: u64| {
            let part = nanos.min(rest);
            rest -= part;
            Duration::from_nanos(part)
        };
        let proposed = self.proposals.find(id).unwrap_or_default();
        let queue = part(proposed.saturating_sub(nanos(began)));
        let applied_at = self.applied_at.load(Ordering::Relaxed);
        let response = part(nanos(self.origin.elapsed()).saturating_sub(applied_at));
        let apply = part(self.apply_nanos.load(Ordering::Relaxed));
        // The applied batch can span several appends to the log. Its entries were applied together, so all of them
        // waited for the slowest of these appends. The result can be too high: the last index of the batch is not
        // recorded, so the search also includes the appends of later entries.
        let log = part(self.log.longest_from(self.applied_first.load(Ordering::Relaxed)));
        StageTimes { queue, log, raft: Duration::from_nanos(rest), apply, response }
    }
}

/// The last batches of a stage, each with its last number (a request id or a log index) and a time in nanoseconds (a
/// point in time or a duration). Only one thread adds batches at a time.
#[derive(Debug)]
struct Batches {
    /// Number of batches so far. The next batch is stored at `next % BATCHES`, where it replaces the oldest.
    next: AtomicUsize,
    /// A ring buffer of pairs: the last number of a batch, and its time.
    batches: Box<[(AtomicU64, AtomicU64)]>,
}

impl Default for Batches {
    fn default() -> Self {
        let batches = (0..BATCHES).map(|_| <(AtomicU64, AtomicU64)>::default()).collect();
        Self { next: AtomicUsize::new(0), batches }
    }
}

impl Batches {
    fn push(&self, last: u64, time: u64) {
        let next = self.next.load(Ordering::Relaxed);
        let batch = &self.batches[next % BATCHES];
        batch.0.store(last, Ordering::Relaxed);
        batch.1.store(time, Ordering::Relaxed);
        self.next.store(next.wrapping_add(1), Ordering::Release);
    }

    /// Returns the time of the batch that contains `number`. Returns `None` if that batch is not recorded, or is the
    /// oldest recorded one.
    fn find(&self, number: u64) -> Option<u64> {
        let mut batches = self.oldest_first();
        // The first number of the oldest batch is unknown. So a number up to its last one may belong to a batch that
        // was overwritten.
        let (last_of_oldest, _) = batches.next()?;
        let found = batches.find(|(last, _)| *last >= number).map(|(_, time)| time);
        found.filter(|_| last_of_oldest < number)
    }

    /// Returns the longest time among the batch that contains `number` and all later batches, or 0 if there are none.
    fn longest_from(&self, number: u64) -> u64 {
        let matching = self.oldest_first().filter(|(last, _)| *last >= number);
        matching.map(|(_, time)| time).max().unwrap_or_default()
    }

    fn oldest_first(&self) -> impl Iterator<Item = (u64, u64)> {
        let next = self.next.load(Ordering::Acquire);
        let batches = (0..BATCHES).map(move |nth| &self.batches[next.wrapping_add(nth) % BATCHES]);
        batches.map(|batch| (batch.0.load(Ordering::Relaxed), batch.1.load(Ordering::Relaxed)))
    }
}

fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    #[test]
    fn the_stage_times_of_a_write_come_from_its_batches() {
        let clock = StageClock::default();
        for (last_id, now) in [(10, 1000), (20, 1030), (30, 1900)] {
            clock.proposed(last_id, ms(now));
        }
        for (last_index, took) in [(4, 900), (5, 200), (7, 5)] {
            clock.logged(last_index, nanos(ms(took)));
        }
        // The entries 5 to 7 are applied together.
        let now = Instant::now();
        clock.applied(5, now.checked_sub(ms(40)).expect("the clock is not at 0"), now);
        // Request 15 arrived at 1000 ms, and raft received its batch (ids 11 to 20) at 1030 ms. The slowest log write
        // for the entries 5 to 7 took 200 ms.
        let times = clock.times(15, ms(1000), ms(10_000));
        assert_eq!((times.queue, times.log, times.apply), (ms(30), ms(200), ms(40)));
        let StageTimes { queue, log, raft, apply, response } = times;
        assert_eq!(queue + log + raft + apply + response, ms(10_000));
    }

    #[test]
    fn stage_times_add_up_to_the_duration_with_missing_or_wrong_records() {
        let clock = StageClock::default();
        clock.logged(1, u64::MAX);
        let StageTimes { queue, log, raft, apply, response } = clock.times(1, ms(5), ms(7));
        assert_eq!((queue, queue + log + raft + apply + response), (ms(0), ms(7)));
    }

    #[test]
    fn old_batches_are_replaced() {
        let batches = Batches::default();
        for last in 1..=2000 {
            batches.push(last, last * 2);
        }
        let oldest = 2001 - BATCHES as u64;
        assert_eq!(batches.find(oldest + 1), Some(2 * oldest + 2));
        assert_eq!((batches.find(oldest), batches.find(2001)), (None, None));
        assert_eq!((batches.longest_from(1), batches.longest_from(2001)), (4000, 0));
    }
}
