//! A target for a command that takes long, and would have to start again after an error.

use super::Notify;
use crate::{Error, Result, Target};
use bytes::Bytes;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::{Duration, Instant};

const OUTAGE_MAX: Duration = Duration::from_secs(10 * 60);
const PAUSE: Duration = Duration::from_secs(2);
const NOTICE_PERIOD: Duration = Duration::from_secs(30);

/// Repeats the reads of another target during an outage.
pub struct Patient {
    target: Arc<dyn Target>,
    notify: Notify,
    notified_at: Mutex<Option<Instant>>,
}

impl Patient {
    /// `notify` receives the reason of a wait.
    pub fn new(target: Arc<dyn Target>, notify: Notify) -> Self {
        Self { target, notify, notified_at: Mutex::default() }
    }

    #[allow(clippy::disallowed_methods, reason = "no event announces the end of an outage")]
    fn repeat<T>(&self, read: impl Fn() -> Result<T>) -> Result<T> {
        let mut deadline = None;
        loop {
            let result = read();
            let Err(Error::Unavailable(reason)) = &result else { return result };
            let now = Instant::now();
            let left = deadline.get_or_insert(now + OUTAGE_MAX).saturating_duration_since(now);
            if left.is_zero() {
                return result;
            }
            let mut notified_at = self.notified_at.lock();
            if notified_at.is_none_or(|at| now > at + NOTICE_PERIOD) {
                *notified_at = Some(now);
                (self.notify)(&format!("{reason}. Trying again for up to {} s", left.as_secs()));
            }
            drop(notified_at);
            std::thread::sleep(PAUSE);
        }
    }
}

impl Target for Patient {
    fn list(&self) -> Result<Vec<(String, u64)>> {
        self.repeat(|| self.target.list())
    }

    fn get(&self, name: &str) -> Result<Bytes> {
        self.repeat(|| self.target.get(name))
    }

    fn put(&self, name: &str, content: Bytes) -> Result<()> {
        self.target.put(name, content)
    }

    fn delete(&self, name: &str) -> Result<()> {
        self.target.delete(name)
    }
}
