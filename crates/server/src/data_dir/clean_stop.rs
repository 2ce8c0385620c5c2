//! The file `member/clean-stop`. It is empty while the member runs, and gets the end of the log once that is synced and
//! closed. If the next start finds the log at that end, it need not write the last segment again.
//!
//! Any other content only costs that write. So the file is never synced, and its errors are ignored.

use super::Dirs;
use vfs::{File, OpenMode};
use wal::Wal;

/// The open file of a running member. A stop must not create it, because other programs delete or replace the directory
/// at that time.
pub(crate) struct CleanStop(Option<Box<dyn File>>);

impl CleanStop {
    /// Creates or empties the file.
    pub(crate) fn begin(dirs: &Dirs) -> Self {
        let file = dirs.history_fs.open(&dirs.clean_stop(), OpenMode::Truncate).ok();
        // Without syncs, a closed log is not known to be on the disk.
        Self(file.filter(|_| dirs.wal_options.sync))
    }

    /// Closes the log, and records its end.
    pub(crate) fn close(self, wal: Wal) -> wal::Result<()> {
        let end = wal.written_end().to_string();
        wal.close()?;
        if let Some(file) = self.0 {
            let _ = file.write_at(end.as_bytes(), 0);
        }
        Ok(())
    }
}

/// Returns the recorded end, for [`wal::internal::Locked::closed_at`].
pub(super) fn read(dirs: &Dirs) -> String {
    let content = dirs.history_fs.read(&dirs.clean_stop()).unwrap_or_default();
    String::from_utf8(content).unwrap_or_default()
}
