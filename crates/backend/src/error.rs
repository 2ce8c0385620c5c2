//! Errors of the store. Each variant requires a different reaction of the caller or the operator.

use crate::Location;
use std::path::PathBuf;

/// Result of an operation on the store.
pub type Result<T> = std::result::Result<T, Error>;

/// A failed operation on the store. The error can be cloned, because the [`Flusher`](crate::Flusher) and the
/// [`Compactor`](crate::Compactor) return their first error again from every later call.
#[derive(Clone, Debug, thiserror::Error)]
pub enum Error {
    /// The disk failed. After a failed write or sync, the process should exit, because the state of the files is
    /// unknown. Entries that are missing from the files are in the write-ahead log, and the next start applies them
    /// again.
    #[error(transparent)]
    Disk(#[from] vfs::Error),

    /// The segment contains bytes that no sequence of writes and crashes can produce. Nothing was removed.
    #[error("corrupt segment {} at {offset}: expected {expected}, found {found}", path.display())]
    Corrupt {
        /// The segment file.
        path: PathBuf,
        /// Offset in the file.
        offset: u64,
        /// The expected content.
        expected: String,
        /// The content of the file.
        found: String,
    },

    /// The segment has a newer format than this version supports. It is not changed.
    #[error(
        "segment {} was written by a later version of quorate: start this member with that version, or replace it \
         with a new member",
        path.display()
    )]
    NewerFormat {
        /// The segment file.
        path: PathBuf,
    },

    /// A segment file is missing, although a later one exists.
    #[error("segment {expected:08x} is missing in {}, the next is {found:08x}", dir.display())]
    MissingSegment {
        /// The directory.
        dir: PathBuf,
        /// The number of the missing segment.
        expected: u32,
        /// The number of the next existing segment.
        found: u32,
    },

    /// Another process, or another handle in this process, has the store open.
    #[error("store {} is locked: is another server using this directory?", dir.display())]
    Locked {
        /// The directory.
        dir: PathBuf,
    },

    /// A compaction made the record unused, and its segment was then rewritten without it. The caller must compare the
    /// requested revision with the compact revision again, and can then report that it was compacted.
    #[error("record at {offset} of segment {segment:08x} was compacted away")]
    Compacted {
        /// Number of the segment.
        segment: u32,
        /// Offset of the record in the segment.
        offset: u32,
    },
}

impl Error {
    /// Creates the error for a record that a compaction has removed.
    pub(crate) fn compacted(location: Location) -> Self {
        Self::Compacted { segment: location.segment, offset: location.offset }
    }

    /// Returns true if a file is damaged, unreadable or missing.
    #[must_use]
    pub fn is_damage(&self) -> bool {
        matches!(self, Self::Corrupt { .. } | Self::MissingSegment { .. })
            || matches!(self, Self::Disk(error) if error.is_unreadable())
    }

    /// Returns true if a compaction has removed the record.
    #[must_use]
    pub fn is_compacted(&self) -> bool {
        matches!(self, Self::Compacted { .. })
    }
}
