//! Access to files that must survive a crash: the write-ahead log, snapshots, and the store.
//!
//! [`Fs`] and [`File`] contain only the operations that these files need. There are three implementations:
//! - [`OsFs`] is the real file system.
//! - [`MemFs`] is in memory, for tests. It tracks which data is synced, and can simulate power failures and errors.
//! - [`OverlayFs`] is a view of another file system that keeps all changes in memory, for programs that inspect a
//!   member's files.
//!
//! Both traits are used as trait objects (`Arc<dyn Fs>`, `Box<dyn File>`). A virtual call is cheap compared to the
//! system call in each method, and the higher layers need no type parameter.
//!
//! The crate has no cache and no asynchronous calls, and repeats only reads ([`ReadRetries`]). It reports a failed write or sync once, with operation
//! and path. The caller must decide whether the process can continue.

mod copy;
mod error;
mod mem;
mod os;
mod overlay;
mod read_retries;

pub use copy::{PeriodicSync, copy_tail, unused_name};
pub use error::{Error, Operation, Result};
pub use mem::{FileAccess, MemFs, SECTOR_BYTES};
pub use os::{OsFs, sync_file};
pub use overlay::OverlayFs;
pub use read_retries::ReadRetries;

use std::path::Path;

/// The interval in bytes at which `PeriodicSync` syncs in release builds, for callers that sync a long copy
/// themselves. Tests can lower the interval of `PeriodicSync`, but that does not change this constant.
pub const COPY_SYNC_BYTES: usize = UNSYNCED_COPY_BYTES.in_release();

limits::limit! {
    /// Bytes that a long copy writes between two syncs. A sync of the log on the same disk waits for these bytes: on
    /// average, it took 0.5 ms without a copy, 1.5 ms with this value, and 4.7 ms with 4 MiB.
    const UNSYNCED_COPY_BYTES: usize = 512 << 10, random_min 1;
}

/// How a file is opened. New files get mode 0600.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OpenMode {
    /// Opens an existing file for reading.
    Read,
    /// Opens an existing file for reading and writing.
    Write,
    /// Opens an existing file or creates a new one, for reading and writing.
    Create,
    /// Truncates an existing file or creates a new one, for reading and writing.
    Truncate,
    /// Creates a new file for reading and writing, and fails if it exists.
    CreateNew,
}

/// A file system. Directory entries whose names are not UTF-8 are ignored.
pub trait Fs: Send + Sync + std::fmt::Debug {
    /// Opens a file.
    ///
    /// # Errors
    /// The error of the system, such as [`Error::is_not_found`].
    fn open(&self, path: &Path, mode: OpenMode) -> Result<Box<dyn File>>;

    /// Opens a file for reads that bypass the page cache, to check the content of the disk without evicting cached data.
    /// Where the system or the file system cannot do this, the reads use the cache.
    ///
    /// # Errors
    /// The same as [`Fs::open`].
    fn open_uncached(&self, path: &Path) -> Result<Box<dyn File>> {
        self.open(path, OpenMode::Read)
    }

    /// Returns the number of bytes that can still be written to the disk of a directory, or `None` if it is unknown.
    fn free_bytes(&self, _dir: &Path) -> Option<u64> {
        None
    }

    /// Makes the disk of a directory count the space of removed files as free. btrfs otherwise does so only at its next
    /// commit, up to 30 s later. This syncs the whole file system, so call it only if space is lacking.
    fn release_space(&self, _dir: &Path) {}

    /// Creates a directory and its missing parents with mode 0700, and syncs their directory entries.
    ///
    /// # Errors
    /// The error of the system.
    fn create_dir_all(&self, path: &Path) -> Result<()>;

    /// Returns the names in a directory in ascending order.
    ///
    /// # Errors
    /// The error of the system.
    fn read_dir(&self, path: &Path) -> Result<Vec<String>>;

    /// Renames a file or directory, and replaces an existing file. Then syncs the directories with the old and the new
    /// name, so that the rename survives a crash.
    ///
    /// # Errors
    /// The error of the system. After an error, either name can be the durable one.
    fn rename(&self, from: &Path, to: &Path) -> Result<()>;

    /// Removes a file. This is durable only after its directory is synced.
    ///
    /// # Errors
    /// The error of the system.
    fn remove(&self, path: &Path) -> Result<()>;

    /// Removes a directory and its contents. This is durable only after its parent is synced.
    ///
    /// # Errors
    /// The error of the system.
    fn remove_dir_all(&self, path: &Path) -> Result<()>;

    /// Syncs the entries of a directory.
    ///
    /// # Errors
    /// The error of the system.
    fn sync_dir(&self, path: &Path) -> Result<()>;

    /// Returns true if the file or directory exists.
    ///
    /// # Errors
    /// The error of the system.
    fn exists(&self, path: &Path) -> Result<bool>;

    /// Returns the content of a file.
    ///
    /// # Errors
    /// The error of the system.
    fn read(&self, path: &Path) -> Result<Vec<u8>> {
        let file = self.open(path, OpenMode::Read)?;
        let len = usize::try_from(file.len()?).expect("files are smaller than the address space");
        let mut content = vec![0; len];
        let read = file.read_at(&mut content, 0)?;
        content.truncate(read);
        Ok(content)
    }
}

/// An open file. Each access has an offset, so the file has no current position. The caller must ensure that there is
/// only one writer at a time. Dropping the file releases its lock.
pub trait File: Send + Sync + std::fmt::Debug {
    /// Returns the length of the file in bytes.
    ///
    /// # Errors
    /// The error of the system.
    fn len(&self) -> Result<u64>;

    /// Returns true if the file has no bytes.
    ///
    /// # Errors
    /// The error of the system.
    fn is_empty(&self) -> Result<bool> {
        Ok(self.len()? == 0)
    }

    /// Reads from `offset` until `buffer` is full or the file ends. Returns the number of bytes read.
    ///
    /// # Errors
    /// The error of the system.
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> Result<usize>;

    /// Returns false if a read of the byte at `offset` is known to wait for the disk.
    fn is_cached(&self, _offset: u64) -> bool {
        true
    }

    /// Starts to read a range into the system's cache, and does not wait. Errors are left to the later read.
    fn prefetch(&self, _offset: u64, _len: u64) {}

    /// Returns true only if the file is certain to have no name, so that its content ends with its last handle.
    fn is_unlinked(&self) -> bool {
        false
    }

    /// Advises the system to drop the synced content from its cache.
    fn evict(&self) {}

    /// Writes all of `bytes` at `offset`, and extends the file if necessary.
    ///
    /// # Errors
    /// The error of the system. Some of the bytes can have been written.
    fn write_at(&self, bytes: &[u8], offset: u64) -> Result<()>;

    /// Writes all `parts` one after the other at `offset`, with a single system call if possible.
    ///
    /// # Errors
    /// The same as [`File::write_at`].
    fn write_parts_at(&self, parts: &[&[u8]], offset: u64) -> Result<()> {
        self.write_at(&parts.concat(), offset)
    }

    /// Writes all of `bytes` at the end of the file, and returns their offset.
    ///
    /// # Errors
    /// The same as [`File::write_at`].
    fn append(&self, bytes: &[u8]) -> Result<u64> {
        let end = self.len()?;
        self.write_at(bytes, end)?;
        Ok(end)
    }

    /// Truncates the file, or extends it with a hole that reads as zeros.
    ///
    /// # Errors
    /// The error of the system.
    fn set_len(&self, len: u64) -> Result<()>;

    /// Reserves space for the first `len` bytes, so that a full disk does not make later writes to this range fail. A
    /// shorter file is extended to `len` with zeros.
    ///
    /// # Errors
    /// The error of the system, for example if there is not enough space.
    fn allocate(&self, len: u64) -> Result<()>;

    /// Syncs the content and the length.
    ///
    /// # Errors
    /// The error of the system. The state of the data on disk is then unknown, even if a later sync succeeds. So the
    /// caller must not retry, and must not write anything more to this file. Linux keeps the unwritten pages in its
    /// cache, and marks them as clean. So the next process must write them again before it relies on them.
    fn sync_data(&self) -> Result<()>;

    /// Syncs the content and all metadata.
    ///
    /// # Errors
    /// The same as [`File::sync_data`].
    fn sync_all(&self) -> Result<()>;

    /// Acquires the exclusive lock of the file without waiting. It is released when the handle is dropped.
    ///
    /// # Errors
    /// [`Error::is_locked`] if another handle, in this or another process, has the lock.
    fn try_lock(&self) -> Result<()>;

    /// Starts to free the space of a large, removed file step by step in the background. Does nothing for other files.
    /// The file must not be read again through any handle.
    ///
    /// Call this before dropping the last handle. Otherwise, the system frees all the space at once, and syncs of other
    /// files wait for that.
    fn free(&self) {}
}
