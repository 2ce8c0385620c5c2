//! The timer that wakes the driver, the stage that runs raft, at its next deadline.
//!
//! It is a kernel timer (`timerfd`), because a tokio timer would cause 50 % more context switches in an idle member,
//! for two reasons. Tokio wakes the thread one extra time, up to 64 ms before the deadline. And the runtime wakes
//! its thread whenever a timer is set to an earlier time than all other timers of the runtime.

use rustix::time::{
    Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create,
    timerfd_settime,
};
use std::future::pending;
use std::io;
use std::os::fd::OwnedFd;
use std::time::Duration;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::time::{Instant, sleep_until};

/// A timer for one deadline at a time.
#[derive(Debug)]
pub(crate) enum WakeTimer {
    Kernel {
        timer: AsyncFd<OwnedFd>,
        /// The deadline to which the timer was last set, or `None` if it is stopped.
        set_to: Option<Instant>,
    },
    /// Uses tokio's timers. Unit tests need them for a paused clock. They are also the fallback if no kernel timer can
    /// be created, for example because too many files are open.
    Tokio,
}

impl WakeTimer {
    /// Creates the timer. Must be called on the runtime that will wait for it.
    pub(crate) fn new() -> Self {
        if cfg!(test) { Self::Tokio } else { Self::from_kernel().unwrap_or(Self::Tokio) }
    }

    fn from_kernel() -> io::Result<Self> {
        let flags = TimerfdFlags::NONBLOCK | TimerfdFlags::CLOEXEC;
        let timer = timerfd_create(TimerfdClockId::Monotonic, flags)?;
        // Tokio deprecates `with_interest` because it is unsound for a type that does not own its file descriptor.
        // `OwnedFd` owns it. The replacement, `register_with_interest`, would need an `unsafe` block.
        #[allow(
            deprecated,
            reason = "its replacement is unsafe, for types that do not own their file"
        )]
        let timer = AsyncFd::with_interest(timer, Interest::READABLE)?;
        Ok(Self::Kernel { timer, set_to: None })
    }

    /// Waits until `deadline`, or forever if it is `None`.
    pub(crate) async fn wait_until(&mut self, deadline: Option<Instant>) {
        let (timer, set_to) = match (self, deadline) {
            (Self::Kernel { timer, set_to }, _) => (timer, set_to),
            (Self::Tokio, Some(deadline)) => return sleep_until(deadline).await,
            (Self::Tokio, None) => return pending().await,
        };
        if *set_to != deadline {
            set(timer, deadline);
            *set_to = deadline;
        }
        while deadline.is_none_or(|deadline| Instant::now() < deadline) {
            let expired = timer.readable().await;
            expired.expect("the runtime exists while its tasks run").clear_ready();
            // The timer may have expired for an earlier deadline. It also expires before `deadline` if a test has
            // paused tokio's clock. So set it again, and check the time.
            set(timer, deadline);
        }
    }
}

/// Sets the kernel timer to expire once, at `deadline`. `None` stops the timer.
fn set(timer: &AsyncFd<OwnedFd>, deadline: Option<Instant>) {
    // A time of zero stops the timer, so a deadline that has passed becomes a nanosecond.
    let remaining = deadline.map(|deadline| {
        deadline.saturating_duration_since(Instant::now()).max(Duration::from_nanos(1))
    });
    let zero = Timespec { tv_sec: 0, tv_nsec: 0 };
    let it_value = remaining.map_or(zero, |remaining| {
        Timespec::try_from(remaining).expect("the driver waits for seconds at most")
    });
    let time = Itimerspec { it_interval: zero, it_value };
    timerfd_settime(timer, TimerfdTimerFlags::empty(), &time).expect("the time is valid");
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::timeout;

    #[tokio::test]
    async fn a_kernel_timer_can_be_set_again() {
        let mut timer =
            WakeTimer::from_kernel().expect("a file descriptor is available for the timer");
        let start = Instant::now();
        let after = |millis| Some(start + Duration::from_millis(millis));
        // The timer expires while nothing waits for it, and is then set to a later time.
        let _ = timeout(Duration::ZERO, timer.wait_until(after(1))).await;
        sleep_until(start + Duration::from_millis(2)).await;
        timer.wait_until(after(5)).await;
        assert!(Instant::now() >= after(5).expect("`after` always returns a deadline"));
        timer.wait_until(after(5)).await;
        assert!(timeout(Duration::from_millis(5), timer.wait_until(None)).await.is_err());
    }
}
