//! [`LogFile`] lets other threads check that the log still has a name.

use crate::error::Fatal;
use parking_lot::Mutex;
use std::sync::Weak;
use std::sync::atomic::{AtomicBool, Ordering};
use vfs::File;

/// The file to which the log appends.
#[derive(Default)]
pub(crate) struct LogFile {
    file: Mutex<Option<Weak<dyn File>>>,
    was_deleted: AtomicBool,
}

impl LogFile {
    pub(crate) fn set(&self, file: Weak<dyn File>) {
        *self.file.lock() = Some(file);
    }

    /// Returns true if this check or an earlier one has proved a deletion. Blocks.
    pub(crate) fn is_deleted(&self) -> bool {
        let file = self.file.lock().as_ref().and_then(Weak::upgrade);
        let is_deleted = file.is_some_and(|file| file.is_unlinked());
        self.was_deleted.fetch_or(is_deleted, Ordering::Relaxed) || is_deleted
    }

    /// Ignores the failure of a stage if the log is deleted, because an exit could destroy the last copy of the data.
    pub(crate) fn unless_deleted(&self, result: Result<(), Fatal>) -> Result<(), Fatal> {
        result.or_else(|error| if self.is_deleted() { Ok(()) } else { Err(error) })
    }
}
