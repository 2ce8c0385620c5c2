//! The measurement periods of the statistics in [`Usage`]. There is one period at a time, because the statistics of
//! each need memory.
//!
//! Requests share a period. Each request waits for the duration that it has requested, but the period can have started
//! before the request. A new request ends the period if it is already long enough for all requests, and the waiting
//! ones then return at once.

use crate::budget::block_in_place;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};
use usage::Usage;

/// The current period with its callers.
#[derive(Debug, Default)]
pub(crate) struct Periods {
    state: Mutex<State>,
    /// Notified when the period ends, and when its last request has returned.
    changed: Notify,
}

#[derive(Debug, Default)]
struct State {
    /// `None` before the first period.
    start: Option<Instant>,
    /// The time that each caller has requested.
    callers: Vec<Duration>,
    /// All requests return now, and the next one starts a new period.
    is_ending: bool,
}

impl Periods {
    /// Waits for `time`, and returns the result of `read`, which receives the length of the period. A period is at least
    /// `time` long.
    pub(super) async fn wait<T>(
        &self,
        usage: &Usage,
        time: Duration,
        read: impl FnOnce(Duration) -> T,
    ) -> T {
        let caller = self.join(usage, time).await;
        tokio::select! {
            () = sleep(time) => {}
            () = self.ending() => {}
        }
        let length = caller.start.elapsed();
        block_in_place(|| read(length))
    }

    /// Adds a caller to the current period, or to a new one.
    async fn join(&self, usage: &Usage, time: Duration) -> CallerGuard<'_> {
        loop {
            let changed = self.changed.notified();
            if let Some(caller) = self.try_join(usage, time) {
                return caller;
            }
            changed.await;
        }
    }

    fn try_join(&self, usage: &Usage, time: Duration) -> Option<CallerGuard<'_>> {
        let mut state = self.state();
        let length = state.start.map_or(Duration::MAX, |start| start.elapsed());
        if state.callers.is_empty() {
            block_in_place(|| usage.start_period());
            state.start = Some(Instant::now());
            state.is_ending = false;
        } else if !state.is_ending
            && length >= time
            && state.callers.iter().all(|time| length >= *time)
        {
            state.is_ending = true;
            self.changed.notify_waiters();
        }
        if state.is_ending {
            return None;
        }
        state.callers.push(time);
        Some(CallerGuard { periods: self, time, start: state.start? })
    }

    /// Waits until the period ends.
    async fn ending(&self) {
        loop {
            let changed = self.changed.notified();
            if self.state().is_ending {
                return;
            }
            changed.await;
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        // The guarded data stays consistent when a thread panics.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A caller that waits, or reads the statistics. Dropping this removes it from [`State::callers`].
struct CallerGuard<'a> {
    periods: &'a Periods,
    time: Duration,
    /// The start of the period.
    start: Instant,
}

impl Drop for CallerGuard<'_> {
    fn drop(&mut self) {
        let mut state = self.periods.state();
        let position = state.callers.iter().position(|time| *time == self.time);
        state.callers.swap_remove(position.expect("the caller was added"));
        if state.callers.is_empty() {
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

    /// Otherwise, two callers that repeat their requests would share a period without an end.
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
