//! Operations on the files of a stopped member: export to etcd, restore of a snapshot file, defragmentation,
//! salvage and inspection. The commands of `quorate` and `quorateutl` call them.
//!
//! New data directories are written in etcd's format (`directory.rs`), with which both etcd and this server can start.
//! Only [`defragment`] and [`replace_database`] modify the files of the stopped member.

mod defragment;
mod directory;
mod entries;
mod export;
mod file_kind;
mod initial_snapshot;
mod one_prefix;
mod restore;
mod salvage;
mod stopped;
mod unfinished;

pub use defragment::defragment;
pub use directory::replace_database;
// Returns the oldest etcd release that knows all fields of a log entry.
pub use entries::first_release;
pub use export::{Export, Exported, export};
// Returns a message for the user if a file is obviously not a database.
pub use apply::{RAISE_AMOUNT, restore_margin};
pub use file_kind::not_a_database;
pub(crate) use initial_snapshot::covers_revision;
pub use initial_snapshot::{
    create_snapshot_file, default_bump, has_raised_revision, write_initial_snapshot,
};
pub use member::Version;
pub use restore::restore_replayed;
#[cfg(any(test, feature = "stages"))]
pub(crate) use restore::write_member;
pub use restore::{
    HASH_BYTES, Restore, RestoredMember, bytes_after_database, has_hash, hash_error, restore,
};
pub use salvage::{KeyLoss, Salvage, Salvaged, salvage};
pub use stopped::StoppedMember;
pub use unfinished::clean_up_on_signals;

use std::time::{Duration, Instant};

/// The progress of a long operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Progress {
    /// The current step, as text for users.
    pub step: &'static str,
    /// Number of bytes that the step has processed.
    pub done: u64,
    /// Approximate number of bytes in the whole step.
    pub total: u64,
}

/// Receives the progress every few megabytes, and at the end of each step. Most steps also report their start.
pub type ProgressCallback<'a> = dyn FnMut(Progress) + 'a;

/// Selects the progress reports to print: at most one every two seconds. If a report of a step was printed, the end of
/// that step is printed too, however soon it follows. A command that takes less than two seconds prints no report.
#[derive(Debug)]
pub struct ProgressFilter {
    /// The time of the last printed report, or at first the time when the filter was created.
    last: Instant,
    /// The step of the last printed report; `None` if there was no report, or if it reported the end of its step.
    unfinished: Option<&'static str>,
}

impl Default for ProgressFilter {
    fn default() -> Self {
        Self { last: Instant::now(), unfinished: None }
    }
}

impl ProgressFilter {
    /// Time between two printed reports.
    const PERIOD: Duration = Duration::from_secs(2);

    /// Returns true if `progress` should be printed. In that case, also records the report as printed, so call this
    /// only once for each report.
    pub fn is_due(&mut self, progress: &Progress) -> bool {
        let is_end = progress.done >= progress.total;
        let ends_printed_step = is_end && self.unfinished == Some(progress.step);
        if !ends_printed_step && self.last.elapsed() < Self::PERIOD {
            return false;
        }
        self.last = Instant::now();
        self.unfinished = (!is_end).then_some(progress.step);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_completion_of_a_step_is_reported_only_if_its_progress_was() {
        let at = |step, done| Progress { step, done, total: 100 };
        let mut filter = ProgressFilter::default();
        assert!(!filter.is_due(&at("reading", 50)) && !filter.is_due(&at("reading", 100)));
        filter.last -= ProgressFilter::PERIOD;
        assert!(filter.is_due(&at("writing", 50)));
        assert!(!filter.is_due(&at("writing", 60)));
        assert!(filter.is_due(&at("writing", 100)));
        assert!(!filter.is_due(&at("writing", 100)), "the completion is reported only once");
    }
}
