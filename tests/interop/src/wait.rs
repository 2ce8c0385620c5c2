//! Waits for conditions by polling, with a deadline. This module is not meant for waiting a fixed time.

use std::sync::{Condvar, Mutex, PoisonError};
use std::time::{Duration, Instant};

/// The time limit for events that normally happen within seconds. It is long, because machines may be busy.
pub const TIMEOUT: Duration = Duration::from_secs(60);

/// Calls `attempt` until it returns a value. `condition` describes what the caller waits for.
///
/// # Panics
/// If `attempt` returns no value within [`TIMEOUT`]. The message contains `condition`.
pub fn until<T>(condition: &str, mut attempt: impl FnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        if let Some(value) = attempt() {
            return value;
        }
        assert!(Instant::now() < deadline, "timed out while waiting until {condition}");
        pause(Duration::from_millis(10));
    }
}

/// Pauses the thread between two polls or injected faults. It may return early.
pub fn pause(duration: Duration) {
    let mutex = Mutex::new(());
    let guard = mutex.lock().unwrap_or_else(PoisonError::into_inner);
    // There is no notification, so this only waits for the timeout.
    drop(Condvar::new().wait_timeout(guard, duration));
}
