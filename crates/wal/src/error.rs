//! Errors of the log.

use std::path::PathBuf;

/// Result of an operation on the log.
pub type Result<T> = std::result::Result<T, Error>;

/// A failed operation on the log. It can be cloned because a log that has failed returns the same error from every
/// later call.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The disk failed. After a failed write or sync, the log is unusable and the process should exit, because the
    /// state of the data on disk is unknown.
    #[error(transparent)]
    Disk(#[from] vfs::Error),

    /// The last record is incomplete, because the power or the process failed during the write.
    /// [`crate::repair`] removes the record. No synced data is lost, with one exception that etcd shares: damage to a
    /// synced record of the last segment also counts as torn if that record contains a sector of zeros.
    #[error("torn record in {} at {offset}: {found}", path.display())]
    Torn {
        /// The segment.
        path: PathBuf,
        /// Offset of the record.
        offset: u64,
        /// The way in which the record is incomplete.
        found: String,
    },

    /// The log contains bytes that no sequence of writes and crashes can produce. An operator must investigate.
    #[error("corrupt log in {} at {offset}: expected {expected}, found {found}", path.display())]
    Corrupt {
        /// The segment.
        path: PathBuf,
        /// Offset of the record.
        offset: u64,
        /// The expected content.
        expected: String,
        /// The content of the file.
        found: String,
    },

    /// The directory already contains a log.
    #[error("log exists in {}", dir.display())]
    Exists {
        /// The directory.
        dir: PathBuf,
    },

    /// The directory has no segment that starts at or before the snapshot from which to read.
    #[error("no log segment in {} for snapshot index {index}", dir.display())]
    NoSegment {
        /// The directory.
        dir: PathBuf,
        /// Index of the snapshot from which to read, or 0 for an operation that has no snapshot.
        index: u64,
    },

    /// A segment is missing between two others.
    #[error("log segment {expected:016x} is missing in {}, found {found:016x}", dir.display())]
    MissingSegment {
        /// The directory.
        dir: PathBuf,
        /// Sequence number that should follow.
        expected: u64,
        /// Sequence number of the next file.
        found: u64,
    },

    /// Another process, or another handle in this process, has the log open for writing.
    #[error("log segment {} is locked: is another server using this directory?", path.display())]
    Locked {
        /// The segment.
        path: PathBuf,
    },

    /// The log has no record of the snapshot from which to read.
    #[error("log has no record of the snapshot at index {index}, term {term}")]
    SnapshotNotFound {
        /// Index of the snapshot from which to read.
        index: u64,
        /// Its term.
        term: u64,
    },

    /// The log contains the snapshot from which to read, but with another term.
    #[error("snapshot at index {index} has term {found} in the log, expected {expected}")]
    SnapshotMismatch {
        /// Index of the snapshot.
        index: u64,
        /// The requested term.
        expected: u64,
        /// The term in the log.
        found: u64,
    },

    /// The log cannot be read from the index `start`, because a leader has since sent a snapshot that replaced the
    /// entries after `start`. The log is of no use without the file of that snapshot.
    #[error(
        "a snapshot at index {snapshot} has replaced the log, so it cannot be read from index {start}"
    )]
    Superseded {
        /// Index of the snapshot from which to read.
        start: u64,
        /// Index of the later snapshot, which the leader sent.
        snapshot: u64,
    },

    /// The caller tried to write data that a reader would reject. Nothing was written.
    #[error("refused to write to the log: {reason}")]
    Invalid {
        /// The reason.
        reason: &'static str,
    },
}
