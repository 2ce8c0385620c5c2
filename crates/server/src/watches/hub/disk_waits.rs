//! Limits the time for which all watchers wait while the records of some come from the disk.
//!
//! Some file systems cannot tell whether a record is cached, and the question costs a system call. So the time of each read decides.

use backend::{Location, Reader};
use std::time::{Duration, Instant};

/// A cached record takes a few microseconds.
const SLOW_READ: Duration = Duration::from_micros(60);

/// Fewer slow reads can be those during which the thread had no processor.
const SLOW_READS_MIN: u32 = 4;

const WAIT_MAX: Duration = Duration::from_millis(10);

/// Like `WAIT_MAX`, for records that the file system reports as cached.
const UNEXPECTED_WAIT_MAX: Duration = Duration::from_millis(40);

/// The slow reads for a batch of new changes, or for one turn of a lagging watcher. The default measures nothing, for simulations.
#[derive(Debug, Default)]
pub(crate) struct DiskWaits {
    is_measured: bool,
    count: u32,
    time: Duration,
}

impl DiskWaits {
    pub(crate) fn start() -> Self {
        Self { is_measured: true, ..Self::default() }
    }

    pub(super) fn measure<T>(&mut self, read: impl FnOnce() -> T) -> T {
        let started = self.is_measured.then(Instant::now);
        let result = read();
        if let Some(time) =
            started.map(|started| started.elapsed()).filter(|time| *time > SLOW_READ)
        {
            self.count += 1;
            self.time += time;
        }
        result
    }

    /// Returns true if it is worth requesting the next records ahead.
    pub(super) fn have_begun(&self) -> bool {
        self.time > WAIT_MAX / 10
    }

    pub(super) fn are_too_long(&self) -> bool {
        self.count >= SLOW_READS_MIN && self.time > WAIT_MAX
    }

    /// Returns false if a watcher that needs this record must lag.
    pub(super) fn permit(&self, location: Location, reader: &Reader) -> bool {
        let is_unexpected = self.count >= 2 * SLOW_READS_MIN && self.time > UNEXPECTED_WAIT_MAX;
        !self.are_too_long() || (reader.is_cached(location) && !is_unexpected)
    }
}
