//! The error type of file operations, with operation, path and cause.
//!
//! It can be cloned, because the write-ahead log and the store return their first error again from
//! every later call.

use nix::libc::EIO;
use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Result of a file operation.
pub type Result<T> = std::result::Result<T, Error>;

/// A failed file operation.
#[derive(Clone, Debug, thiserror::Error)]
#[error("cannot {operation} {}: {source}", path.display())]
pub struct Error {
    /// The operation.
    pub operation: Operation,
    /// The file or directory.
    pub path: PathBuf,
    /// The error of the system.
    pub source: Arc<io::Error>,
}

impl Error {
    /// Creates an error of `operation` on `path`.
    pub fn new(operation: Operation, path: &Path, source: io::Error) -> Self {
        Self { operation, path: path.to_owned(), source: Arc::new(source) }
    }

    /// Returns true if the file does not exist.
    #[must_use]
    pub fn is_not_found(&self) -> bool {
        self.source.kind() == io::ErrorKind::NotFound
    }

    /// Returns true if the disk is full, or the user's disk quota is used up.
    #[must_use]
    pub fn is_no_space(&self) -> bool {
        matches!(self.source.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
    }

    /// Returns true if the disk cannot read the data, for example because a sector is bad.
    #[must_use]
    pub fn is_unreadable(&self) -> bool {
        self.operation == Operation::Read && self.source.raw_os_error() == Some(EIO)
    }

    /// Returns true if another handle has the lock of the file.
    #[must_use]
    pub fn is_locked(&self) -> bool {
        self.operation == Operation::Lock && self.source.kind() == io::ErrorKind::WouldBlock
    }
}

/// The operations of [`crate::Fs`] and [`crate::File`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    /// Opening or creating a file.
    Open,
    /// Creating a directory.
    CreateDir,
    /// Listing a directory.
    ReadDir,
    /// Renaming a file or directory.
    Rename,
    /// Removing a file or directory.
    Remove,
    /// Syncing the entries of a directory.
    SyncDir,
    /// Reading a file's length, or checking whether it exists.
    Stat,
    /// Reading a file.
    Read,
    /// Writing a file.
    Write,
    /// Changing a file's length.
    SetLen,
    /// Reserving space.
    Allocate,
    /// Syncing a file.
    Sync,
    /// Locking a file.
    Lock,
}

impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Open => "open",
            Self::CreateDir => "make directory",
            Self::ReadDir => "list directory",
            Self::Rename => "rename",
            Self::Remove => "remove",
            Self::SyncDir => "sync directory",
            Self::Stat => "stat",
            Self::Read => "read",
            Self::Write => "write",
            Self::SetLen => "set the length of",
            Self::Allocate => "allocate",
            Self::Sync => "sync",
            Self::Lock => "lock",
        })
    }
}
