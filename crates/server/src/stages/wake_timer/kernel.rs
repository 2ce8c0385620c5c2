//! The `timerfd` of Linux, for tokio.

use rustix::time::{
    Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create,
    timerfd_settime,
};
use std::io;
use std::os::fd::OwnedFd;
use std::time::Duration;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::time::Instant;

#[derive(Debug)]
pub(crate) struct KernelTimer {
    timer: AsyncFd<OwnedFd>,
    /// The deadline to which the timer was last set, or `None` if it is stopped.
    set_to: Option<Instant>,
}

impl KernelTimer {
    pub(super) fn new() -> io::Result<Self> {
        let flags = TimerfdFlags::NONBLOCK | TimerfdFlags::CLOEXEC;
        let timer = timerfd_create(TimerfdClockId::Monotonic, flags)?;
        // Tokio deprecates `with_interest` because it is unsound for a type that does not own its file descriptor.
        // `OwnedFd` owns it. The replacement, `register_with_interest`, would need an `unsafe` block.
        #[allow(
            deprecated,
            reason = "its replacement is unsafe, for types that do not own their file"
        )]
        let timer = AsyncFd::with_interest(timer, Interest::READABLE)?;
        Ok(Self { timer, set_to: None })
    }

    pub(super) async fn wait_until(&mut self, deadline: Option<Instant>) {
        let Self { timer, set_to } = self;
        if *set_to != deadline {
            set(timer, deadline);
            *set_to = deadline;
        }
        let is_early = || deadline.is_none_or(|deadline| Instant::now() < deadline);
        while is_early() {
            let expired = timer.readable().await;
            expired.expect("the runtime exists while its tasks run").clear_ready();
            // The timer may have expired for an earlier deadline. It also expires before `deadline` if a test has
            // paused tokio's clock.
            if is_early() {
                set(timer, deadline);
            }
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
