//! The timer that wakes the driver, the stage that runs raft, at its next deadline.
//!
//! It is a kernel timer (`timerfd`), because a tokio timer would cause 50 % more context switches in an idle member,
//! for two reasons. Tokio wakes the thread one extra time, up to 64 ms before the deadline. And the runtime wakes
//! its thread whenever a timer is set to an earlier time than all other timers of the runtime.

#[cfg(target_os = "linux")]
mod kernel;

use std::future::pending;
use tokio::time::{Instant, sleep_until};

/// A timer for one deadline at a time.
#[derive(Debug)]
pub(crate) enum WakeTimer {
    #[cfg(target_os = "linux")]
    Kernel(kernel::KernelTimer),
    /// Uses tokio's timers. Unit tests need them for a paused clock. They are also the fallback if no kernel timer can
    /// be created, because too many files are open, or the system is not Linux.
    Tokio,
}

impl WakeTimer {
    /// Creates the timer. Must be called on the runtime that will wait for it.
    pub(crate) fn new() -> Self {
        #[cfg(target_os = "linux")]
        if !cfg!(test)
            && let Ok(timer) = kernel::KernelTimer::new()
        {
            return Self::Kernel(timer);
        }
        Self::Tokio
    }

    /// Waits until `deadline`, or forever if it is `None`.
    pub(crate) async fn wait_until(&mut self, deadline: Option<Instant>) {
        match (self, deadline) {
            #[cfg(target_os = "linux")]
            (Self::Kernel(timer), _) => timer.wait_until(deadline).await,
            (Self::Tokio, Some(deadline)) => sleep_until(deadline).await,
            (Self::Tokio, None) => pending().await,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;
    use tokio::time::timeout;

    #[tokio::test]
    async fn a_timer_can_be_set_again() {
        set_again(WakeTimer::Tokio).await;
        #[cfg(target_os = "linux")]
        set_again(WakeTimer::Kernel(kernel::KernelTimer::new().unwrap())).await;
    }

    async fn set_again(mut timer: WakeTimer) {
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
