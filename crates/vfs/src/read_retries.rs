//! [`ReadRetries`]: waits for a disk whose reads fail for a while.

use crate::Error;
use std::cell::Cell;
use std::time::{Duration, Instant};

const PAUSE: Duration = Duration::from_millis(250);

thread_local! {
    static CURRENT: Cell<Option<ReadRetries>> = const { Cell::new(None) };
}

/// A time for which reads are repeated after `EIO`. It starts with the first error, and all later reads
/// share it.
#[derive(Debug, Clone, Copy)]
pub struct ReadRetries {
    time: Duration,
    /// The remaining attempts, if they are counted instead of the time.
    attempts: Option<u32>,
    report: fn(&Error),
    deadline: Option<Instant>,
    has_given_up: bool,
}

impl ReadRetries {
    /// `report` receives the first error.
    #[must_use]
    pub fn new(time: Duration, report: fn(&Error)) -> Self {
        Self { time, attempts: None, report, deadline: None, has_given_up: false }
    }

    /// Repeats a number of reads without a pause, for simulations.
    #[must_use]
    pub fn counted(attempts: u32) -> Self {
        Self { attempts: Some(attempts), ..Self::new(Duration::ZERO, |_| ()) }
    }

    /// Runs `work`, and repeats the reads that it makes on this thread.
    pub fn run<T>(&mut self, work: impl FnOnce() -> T) -> T {
        CURRENT.set(Some(*self));
        let result = work();
        *self = CURRENT.take().expect("calls are not nested");
        result
    }

    /// Returns true if an error has reached its caller.
    #[must_use]
    pub fn has_given_up(&self) -> bool {
        self.has_given_up
    }
}

/// Waits before a failed read is repeated. Returns the error if it must not be repeated.
#[cold]
pub(crate) fn wait_for_retry(error: Error) -> Result<(), Error> {
    let Some(mut retries) = CURRENT.get().filter(|_| error.is_unreadable()) else {
        return Err(error);
    };
    if let Some(attempts) = retries.attempts {
        (retries.attempts, retries.has_given_up) =
            (Some(attempts.saturating_sub(1)), attempts == 0);
        CURRENT.set(Some(retries));
        return if retries.has_given_up { Err(error) } else { Ok(()) };
    }
    let deadline = *retries.deadline.get_or_insert_with(|| {
        (retries.report)(&error);
        Instant::now() + retries.time
    });
    retries.has_given_up = Instant::now() >= deadline;
    CURRENT.set(Some(retries));
    if retries.has_given_up {
        return Err(error);
    }
    // No event shows that a disk works again, so it is polled. An early wake-up only repeats the read sooner.
    std::thread::park_timeout(PAUSE);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Operation;
    use nix::errno::Errno;

    fn is_repeated(errno: Errno) -> bool {
        wait_for_retry(Error::new(Operation::Read, "/file".as_ref(), errno.into())).is_ok()
    }

    #[test]
    fn only_unreadable_data_is_read_again_and_only_within_the_work() {
        let mut retries = ReadRetries::new(Duration::from_secs(600), |_| ());
        assert_eq!(retries.run(|| [Errno::EIO, Errno::EACCES].map(is_repeated)), [true, false]);
        assert!(!retries.has_given_up() && !is_repeated(Errno::EIO));
    }

    #[test]
    fn all_reads_share_the_time() {
        let mut retries = ReadRetries::new(PAUSE, |_| ());
        retries.run(|| is_repeated(Errno::EIO));
        assert!(!retries.run(|| is_repeated(Errno::EIO)) && retries.has_given_up());
    }
}
