//! Assertions about durations on tokio's paused clock.
//!
//! Tokio's timers expire only at full milliseconds, and a test usually pauses the clock between two full milliseconds.
//! A timer then takes up to a millisecond longer than requested. So these functions compare a measured duration with
//! the measured duration of a `sleep`, and not with the expected duration itself.

use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Checks that a future takes as long as a `sleep` of this time.
pub(crate) async fn assert_takes(time: Duration, future: impl Future) {
    let began = Instant::now();
    future.await;
    let took = began.elapsed();
    assert_eq!(took, time_of_sleep(time).await);
}

/// Checks that `task` is pending at its first poll, and is woken after `time`. The task is not polled again, so it can
/// be a loop that never finishes.
pub(crate) async fn assert_waits(time: Duration, task: impl Future) {
    let (mut task, mut was_polled) = (pin!(task), false);
    let first_wait = poll_fn(|context| {
        if was_polled {
            return Poll::Ready(());
        }
        was_polled = true;
        assert!(task.as_mut().poll(context).is_pending(), "the task has ended");
        Poll::Pending
    });
    assert_takes(time, first_wait).await;
}

async fn time_of_sleep(time: Duration) -> Duration {
    let began = Instant::now();
    sleep(time).await;
    began.elapsed()
}
