//! Counts the frames and cancellations of a client that cause work without a result. If a count exceeds its limit in
//! [`Options`], the method that records the event returns a [`Violation`].
//!
//! - *Useless frames* are frames that neither start nor continue a request: SETTINGS, PING, WINDOW_UPDATE and the other
//!   control frames, empty DATA, and frames of closed streams. Progress of a request or a response resets this count.
//! - *Useless requests* are invalid requests that the server resets, and rapid resets. A rapid reset is a request that
//!   the client cancels within [`RAPID_RESET_TIME`], before any part of the response was sent. Each complete response
//!   reduces this count by one. Requests that were cancelled later or timed out do not count, because thousands of
//!   calls time out at once when a member has no quorum.
//! - Both counts decrease with time: useless frames by 100 per second, and useless requests by 1,000 per second.
//! - A client may send as many RST_STREAM frames as it has started requests. Only further ones count as useless frames.

use crate::error::Violation;
use crate::options::Options;
use std::time::{Duration, Instant};

/// The counters of a connection.
#[derive(Debug)]
pub(super) struct Flood {
    useless_frames: DecayingCounter,
    useless_requests: DecayingCounter,
    /// The number of started requests minus the number of received RST_STREAM frames, but at least 0.
    cancellable: u32,
}

/// A counter that decreases with time, and has a limit.
#[derive(Debug)]
struct DecayingCounter {
    value: u32,
    max: u32,
    /// The time in microseconds that reduces the counter by one.
    decay_us: u32,
    /// The time up to which the counter was reduced.
    decayed_until: Instant,
}

impl Flood {
    pub(super) fn new(options: &Options, now: Instant) -> Self {
        let counter =
            |max, decay_us| DecayingCounter { value: 0, max, decay_us, decayed_until: now };
        Self {
            useless_frames: counter(options.idle_frames_max, 10_000),
            useless_requests: counter(options.cancelled_max, 1_000),
            cancellable: 0,
        }
    }

    /// Records a new request.
    pub(super) fn request_started(&mut self) {
        self.useful_frame();
        self.cancellable = self.cancellable.saturating_add(1);
    }

    /// Records an RST_STREAM of the client.
    pub(super) fn reset_received(&mut self, now: Instant) -> Result<(), Violation> {
        match self.cancellable.checked_sub(1) {
            Some(remaining) => self.cancellable = remaining,
            None => self.record_useless_frame(now)?,
        }
        Ok(())
    }

    /// Records a frame without a useful effect.
    pub(super) fn record_useless_frame(&mut self, now: Instant) -> Result<(), Violation> {
        let is_allowed = self.useless_frames.increase(now);
        is_allowed
            .then_some(())
            .ok_or(Violation::excessive_load("too many control or empty frames"))
    }

    /// Records a frame that starts or continues a request or a response.
    pub(super) fn useful_frame(&mut self) {
        self.useless_frames.value = 0;
    }

    /// Records a rapid reset by the client, or a request that the server has reset because it was invalid or exceeded a
    /// limit.
    pub(super) fn record_useless_request(&mut self, now: Instant) -> Result<(), Violation> {
        let is_allowed = self.useless_requests.increase(now);
        is_allowed.then_some(()).ok_or(Violation::excessive_load("too many cancelled requests"))
    }

    /// Records a complete response.
    pub(super) fn response_completed(&mut self) {
        self.useless_requests.value = self.useless_requests.value.saturating_sub(1);
    }
}

impl DecayingCounter {
    /// Increases the counter. Returns false if it exceeds the limit. The decay is applied only when the limit is
    /// reached, and then for the whole time since `decayed_until`.
    fn increase(&mut self, now: Instant) -> bool {
        if self.value >= self.max {
            let elapsed_us = now.saturating_duration_since(self.decayed_until).as_micros();
            let decayed = u32::try_from(elapsed_us / u128::from(self.decay_us)).unwrap_or(u32::MAX);
            self.decayed_until = now;
            self.value = self.value.saturating_sub(decayed);
        }
        self.value += 1;
        self.value <= self.max
    }
}

limits::limit! {
    /// A request counts as a rapid reset if the client cancels it within this time after its start. A client that
    /// really wants a response waits longer before it cancels.
    pub(super) const RAPID_RESET_TIME: Duration = Duration::from_millis(100), random_min Duration::from_millis(1);
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn flood_counters_decrease_with_time_responses_and_useful_frames() {
        let start = Instant::now();
        let options = Options { cancelled_max: 3, idle_frames_max: 2, ..Options::default() };
        let mut flood = Flood::new(&options, start);
        for _ in 0..3 {
            assert!(flood.record_useless_request(start).is_ok());
        }
        flood.response_completed();
        assert!(flood.record_useless_request(start).is_ok());
        assert!(flood.record_useless_request(start).is_err());
        // The count is 4. It decreases by 2 in 2 ms, which leaves space for one request.
        let later = start + Duration::from_millis(2);
        assert!(flood.record_useless_request(later).is_ok());
        assert!(flood.record_useless_request(later).is_err());
        assert!(
            flood.record_useless_frame(start).is_ok() && flood.record_useless_frame(start).is_ok()
        );
        flood.useful_frame();
        assert!(
            flood.record_useless_frame(start).is_ok() && flood.record_useless_frame(start).is_ok()
        );
        assert!(flood.record_useless_frame(start).is_err());
    }

    #[test]
    fn one_reset_per_request_does_not_count_as_a_useless_frame() {
        let start = Instant::now();
        let options = Options { idle_frames_max: 2, ..Options::default() };
        let mut flood = Flood::new(&options, start);
        (0..50).for_each(|_| flood.request_started());
        // 50 resets for the requests, and 2 that count as useless frames.
        for _ in 0..52 {
            assert!(flood.reset_received(start).is_ok());
        }
        assert!(flood.reset_received(start).is_err());
    }
}
