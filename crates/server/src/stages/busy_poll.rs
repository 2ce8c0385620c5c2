//! Lets the driver of a busy member without peers poll its queues instead of sleeping.
//!
//! At several thousand puts per second, the next request arrives a few microseconds after a sync, or is already
//! waiting. To sleep for such a short time needs as much processor time as to poll, and delays the next sync until the
//! processor has woken up. So the driver polls while its recent waits were short on average. At lower rates, it never
//! polls.

use std::time::{Duration, Instant};

limits::limit! {
    /// The driver of a member without peers polls for requests only while its mean wait for them is below this number of
    /// microseconds. This is about the processor time that it takes to sleep and to wake up.
    const BUSY_POLL_MEAN_WAIT_MICROS_MAX: u64 = 30, random_min 0;
    /// Maximum number of microseconds for which the driver of a busy member without peers polls before it sleeps.
    const BUSY_POLL_MICROS_MAX: u64 = 150, random_min 0;
}

/// The latest wait contributes one part in this many to the mean.
const MEAN_PARTS: u32 = 8;

/// A longer wait counts as this time, so that the mean falls quickly when load arrives after a pause.
const COUNTED_WAIT_MAX: Duration = Duration::from_millis(1);

/// The driver's recent waits for work, which determine whether it polls.
#[derive(Debug)]
pub(crate) struct BusyPoll {
    /// An exponential moving average.
    mean_wait: Duration,
}

impl BusyPoll {
    pub(crate) fn new() -> Self {
        Self { mean_wait: COUNTED_WAIT_MAX }
    }

    /// Records how long the driver has polled and slept until it had work again.
    pub(crate) fn record_wait(&mut self, wait: Duration) {
        let sum = self.mean_wait * (MEAN_PARTS - 1) + wait.min(COUNTED_WAIT_MAX);
        self.mean_wait = sum / MEAN_PARTS;
    }

    /// Returns true as soon as `has_work` does. Returns false if the caller should sleep instead.
    pub(crate) fn poll(&self, mut has_work: impl FnMut() -> bool) -> bool {
        if self.mean_wait >= Duration::from_micros(BUSY_POLL_MEAN_WAIT_MICROS_MAX.get()) {
            return has_work();
        }
        let until = Instant::now() + Duration::from_micros(BUSY_POLL_MICROS_MAX.get());
        while !has_work() {
            if Instant::now() >= until {
                return false;
            }
            // The thread that receives the request may need this processor.
            std::thread::yield_now();
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR_MICROS: u64 = 3_600_000_000;

    /// Returns the state after `count` waits of `micros` microseconds.
    fn after_waits(mut busy_poll: BusyPoll, count: usize, micros: u64) -> BusyPoll {
        (0..count).for_each(|_| busy_poll.record_wait(Duration::from_micros(micros)));
        busy_poll
    }

    /// Returns true if `poll` finds work that arrives after its first check.
    fn polls(busy_poll: &BusyPoll) -> bool {
        let mut checks = [false, true].into_iter();
        busy_poll.poll(|| checks.next().expect("polling ends when there is work"))
    }

    #[test]
    fn the_driver_polls_only_while_its_waits_are_short() {
        let _time = BUSY_POLL_MICROS_MAX.set(HOUR_MICROS);
        let _mean = BUSY_POLL_MEAN_WAIT_MICROS_MAX.set(40);
        assert!(!polls(&BusyPoll::new()));
        assert!(BusyPoll::new().poll(|| true));
        assert!(!polls(&after_waits(BusyPoll::new(), 200, 40)));
        let busy = after_waits(BusyPoll::new(), 200, 39);
        assert!(polls(&busy));
        // One pause ends the polling. Its length does not determine how soon the polling starts again.
        let paused = after_waits(busy, 1, HOUR_MICROS);
        assert!(!polls(&paused));
        assert!(polls(&after_waits(paused, 11, 0)));
    }

    #[test]
    fn the_time_of_polling_is_limited() {
        let _time = BUSY_POLL_MICROS_MAX.set(2000);
        let _mean = BUSY_POLL_MEAN_WAIT_MICROS_MAX.set(HOUR_MICROS);
        let started = Instant::now();
        assert!(!BusyPoll::new().poll(|| false));
        assert!(started.elapsed() >= Duration::from_millis(2));
        let _time = BUSY_POLL_MICROS_MAX.set(0);
        assert!(!polls(&BusyPoll::new()));
    }
}
