//! The measurement periods of the statistics in [`Usage`]. There is one period at a time, because the statistics of
//! each need memory.
//!
//! Concurrent callers share a period, so a period can have started before a caller arrives. A caller normally waits for
//! the duration that it has requested. But if a new caller arrives when the period is already long enough for all
//! callers, including the new one, the period ends. The waiting callers then return at once, and the new caller starts
//! the next period.

use crate::blocking::block_in_place;
use parking_lot::Mutex;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};
use usage::Usage;

/// The current period with its callers.
#[derive(Debug, Default)]
pub(crate) struct Periods {
    state: Mutex<State>,
    /// Notified when the period ends, and when its last caller has returned.
    changed: Notify,
}

#[derive(Debug, Default)]
struct State {
    /// `None` before the first period.
    start: Option<Instant>,
    /// The duration that each current caller has requested.
    durations: Vec<Duration>,
    /// True if the period has ended. The current callers return, and new callers wait for the next period.
    is_ending: bool,
}

impl Periods {
    /// Waits for `duration`, or until a new caller ends the period. Returns the result of `read`, which receives the
    /// length of the period. This length is at least `duration` in both cases.
    pub(crate) async fn wait<T>(
        &self,
        usage: &Usage,
        duration: Duration,
        read: impl FnOnce(Duration) -> T,
    ) -> T {
        let caller = self.join(usage, duration).await;
        tokio::select! {
            () = sleep(duration) => {}
            () = self.ending() => {}
        }
        let length = caller.start.elapsed();
        block_in_place(|| read(length))
    }

    /// Adds a caller to the current period, or to a new one.
    async fn join(&self, usage: &Usage, duration: Duration) -> CallerGuard<'_> {
        loop {
            let changed = self.changed.notified();
            if let Some(caller) = self.try_join(usage, duration) {
                return caller;
            }
            changed.await;
        }
    }

    fn try_join(&self, usage: &Usage, duration: Duration) -> Option<CallerGuard<'_>> {
        let mut state = self.state.lock();
        let length = state.start.map_or(Duration::MAX, |start| start.elapsed());
        if state.durations.is_empty() {
            block_in_place(|| usage.start_period());
            state.start = Some(Instant::now());
            state.is_ending = false;
        } else if !state.is_ending
            && length >= duration
            && state.durations.iter().all(|requested| length >= *requested)
        {
            state.is_ending = true;
            self.changed.notify_waiters();
        }
        if state.is_ending {
            return None;
        }
        state.durations.push(duration);
        Some(CallerGuard { periods: self, duration, start: state.start? })
    }

    /// Waits until the period ends.
    async fn ending(&self) {
        loop {
            let changed = self.changed.notified();
            if self.state.lock().is_ending {
                return;
            }
            changed.await;
        }
    }
}

/// A caller that waits, or reads the statistics. Dropping this removes its entry from [`State::durations`].
struct CallerGuard<'a> {
    periods: &'a Periods,
    duration: Duration,
    /// The start of the period.
    start: Instant,
}

impl Drop for CallerGuard<'_> {
    fn drop(&mut self) {
        let mut state = self.periods.state.lock();
        let position = state.durations.iter().position(|requested| *requested == self.duration);
        state.durations.swap_remove(position.expect("the caller was added"));
        if state.durations.is_empty() {
            self.periods.changed.notify_waiters();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt as _;
    use std::pin::pin;
    use tokio::time::advance;

    const SECOND: Duration = Duration::from_secs(1);

    async fn length(periods: &Periods, seconds: u32) -> Duration {
        periods.wait(&Usage::default(), SECOND * seconds, |length| length).await
    }

    #[tokio::test(start_paused = true)]
    async fn callers_that_share_a_period_each_wait_for_their_own_duration() {
        let periods = Periods::default();
        let begin = Instant::now();
        let mut long = pin!(length(&periods, 60));
        assert!(long.as_mut().now_or_never().is_none());
        advance(SECOND * 10).await;
        // The period is shared, because another caller needs it for longer.
        assert_eq!(length(&periods, 1).await, SECOND * 11);
        assert_eq!(begin.elapsed(), SECOND * 11);
        assert_eq!(long.await, SECOND * 60);
        assert_eq!(
            length(&periods, 1).await,
            SECOND,
            "a new period starts if no other caller waits"
        );
    }

    /// If a period ended only after its last caller had left, two callers that repeat their requests at different times
    /// would keep it running forever.
    #[tokio::test(start_paused = true)]
    async fn a_period_ends_once_it_is_long_enough_for_all_its_callers() {
        let periods = Periods::default();
        let mut lengths = Vec::new();
        let (mut first, mut second) = (pin!(length(&periods, 5)), Box::pin(length(&periods, 5)));
        assert!(first.as_mut().now_or_never().is_none());
        advance(SECOND * 2).await;
        assert!(second.as_mut().now_or_never().is_none());
        lengths.push(first.await);
        let (third, second) = tokio::join!(length(&periods, 5), second);
        lengths.extend([second, third]);
        assert_eq!(lengths, [SECOND * 5; 3]);
    }

    #[tokio::test(start_paused = true)]
    async fn the_period_of_a_disconnected_caller_is_discarded() {
        let periods = Periods::default();
        let mut dropped = Box::pin(length(&periods, 60));
        assert!(dropped.as_mut().now_or_never().is_none());
        advance(SECOND * 30).await;
        drop(dropped);
        assert_eq!(length(&periods, 5).await, SECOND * 5);
    }
}
