//! Waits for a condition by polling, with a deadline.

use std::fmt::Display;
use std::time::{Duration, Instant};

/// The time limit for events that normally happen within seconds. It is long, because machines may be busy.
pub const TIMEOUT: Duration = Duration::from_secs(60);

const POLL_PERIOD: Duration = Duration::from_millis(20);

/// The result of an attempt: a `bool`, an `Option` or a `Result`.
pub trait Outcome {
    /// The value of a successful attempt.
    type Value;

    /// Returns the value.
    ///
    /// # Errors
    /// The reason of the failure, which may be empty.
    fn into_result(self) -> Result<Self::Value, String>;
}

impl Outcome for bool {
    type Value = ();

    fn into_result(self) -> Result<(), String> {
        self.then_some(()).into_result()
    }
}

impl<T> Outcome for Option<T> {
    type Value = T;

    fn into_result(self) -> Result<T, String> {
        self.ok_or_else(String::new)
    }
}

impl<T, E: Display> Outcome for Result<T, E> {
    type Value = T;

    fn into_result(self) -> Result<T, String> {
        self.map_err(|error| format!(": {error}"))
    }
}

/// Repeats `attempt` until it succeeds, and returns its value.
///
/// # Panics
/// After [`TIMEOUT`]. The message contains `event`, and the last error.
pub fn until<O: Outcome>(event: &str, mut attempt: impl FnMut() -> O) -> O::Value {
    let started = Instant::now();
    loop {
        match attempt().into_result() {
            Ok(value) => return value,
            Err(error) => {
                assert!(started.elapsed() < TIMEOUT, "waited in vain until {event}{error}")
            }
        }
        #[allow(clippy::disallowed_methods, reason = "the condition can only be polled")]
        std::thread::sleep(POLL_PERIOD);
    }
}

/// Like [`until`], without blocking the thread.
///
/// # Panics
/// As [`until`].
pub async fn eventually<O: Outcome>(event: &str, mut attempt: impl AsyncFnMut() -> O) -> O::Value {
    let started = Instant::now();
    loop {
        match attempt().await.into_result() {
            Ok(value) => return value,
            Err(error) => {
                assert!(started.elapsed() < TIMEOUT, "waited in vain until {event}{error}")
            }
        }
        tokio::time::sleep(POLL_PERIOD).await;
    }
}
