//! The typical duration of a repeated operation. It is a median, so that a few slow operations do not change it.

use std::collections::VecDeque;
use std::time::Duration;

/// The last `N` durations.
#[derive(Debug, Default)]
pub(super) struct RecentTimes<const N: usize>(VecDeque<Duration>);

impl<const N: usize> RecentTimes<N> {
    pub(super) fn push(&mut self, time: Duration) {
        if self.0.len() == N {
            self.0.pop_front();
        }
        self.0.push_back(time);
    }

    /// Returns zero before the first duration.
    pub(super) fn median(&self) -> Duration {
        let mut sorted = Vec::from_iter(self.0.iter().copied());
        sorted.sort_unstable();
        sorted.get(sorted.len().saturating_sub(1) / 2).copied().unwrap_or_default()
    }
}
