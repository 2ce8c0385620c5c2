//! The real file system, with fail points for tests of a full, read-only or failing disk:
//!
//! - `diskGrow` fails operations that need more space.
//! - `diskWrite` fails all operations that change a file or directory, except for `File::free`, which cannot fail.
//! - `diskSync` fails syncs.
//!
//! The value of a fail point is the name of the error, as in `return("ENOSPC")`. Names other than `ENOSPC`, `EDQUOT`
//! and `EROFS` cause `EIO`.
//!
//! Ordinary builds contain no fail points, and use [`OsFs`] directly.

use nix::errno::Errno;
use std::io;
use std::path::Path;
use std::sync::Arc;
use vfs::{Error, File, Fs, OpenMode, Operation, OsFs, Result};

/// Returns the real file system, with fail points if this build has them.
pub(crate) fn disk() -> Arc<dyn Fs> {
    if failpoint::ENABLED { Arc::new(FailpointFs) } else { Arc::new(OsFs) }
}

/// Returns the error that a test has set for the fail point `point`, if any.
fn check(point: &'static str, operation: Operation, path: &Path) -> Result<()> {
    let Some(name) = failpoint::error(point) else { return Ok(()) };
    let errno = match &*name {
        "ENOSPC" => Errno::ENOSPC,
        "EDQUOT" => Errno::EDQUOT,
        "EROFS" => Errno::EROFS,
        _ => Errno::EIO,
    };
    Err(Error::new(operation, path, io::Error::from(errno)))
}

#[derive(Debug)]
struct FailpointFs;

#[derive(Debug)]
struct FailpointFile {
    file: Box<dyn File>,
    path: Box<Path>,
}

impl Fs for FailpointFs {
    fn open(&self, path: &Path, mode: OpenMode) -> Result<Box<dyn File>> {
        if mode != OpenMode::Read {
            check("diskWrite", Operation::Open, path)?;
            if !OsFs.exists(path)? {
                check("diskGrow", Operation::Open, path)?;
            }
        }
        Ok(Box::new(FailpointFile { file: OsFs.open(path, mode)?, path: path.into() }))
    }

    fn open_uncached(&self, path: &Path) -> Result<Box<dyn File>> {
        OsFs.open_uncached(path)
    }

    fn free_bytes(&self, dir: &Path) -> Option<u64> {
        OsFs.free_bytes(dir)
    }

    fn release_space(&self, dir: &Path) {
        OsFs.release_space(dir);
    }

    fn create_dir_all(&self, path: &Path) -> Result<()> {
        if !OsFs.exists(path)? {
            check("diskWrite", Operation::CreateDir, path)?;
            check("diskGrow", Operation::CreateDir, path)?;
        }
        OsFs.create_dir_all(path)
    }

    fn read_dir(&self, path: &Path) -> Result<Vec<String>> {
        OsFs.read_dir(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> Result<()> {
        check("diskWrite", Operation::Rename, from)?;
        OsFs.rename(from, to)
    }

    fn remove(&self, path: &Path) -> Result<()> {
        check("diskWrite", Operation::Remove, path)?;
        OsFs.remove(path)
    }

    fn remove_dir_all(&self, path: &Path) -> Result<()> {
        check("diskWrite", Operation::Remove, path)?;
        OsFs.remove_dir_all(path)
    }

    fn sync_dir(&self, path: &Path) -> Result<()> {
        check("diskSync", Operation::SyncDir, path)?;
        OsFs.sync_dir(path)
    }

    fn exists(&self, path: &Path) -> Result<bool> {
        OsFs.exists(path)
    }
}

impl FailpointFile {
    /// Returns an error if a write up to the offset `end` should fail.
    fn check_write(&self, operation: Operation, end: u64) -> Result<()> {
        check("diskWrite", operation, &self.path)?;
        if end > self.file.len()? {
            check("diskGrow", operation, &self.path)?;
        }
        Ok(())
    }
}

impl File for FailpointFile {
    fn len(&self) -> Result<u64> {
        self.file.len()
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> Result<usize> {
        self.file.read_at(buffer, offset)
    }

    fn is_cached(&self, offset: u64) -> bool {
        self.file.is_cached(offset)
    }

    fn prefetch(&self, offset: u64, len: u64) {
        self.file.prefetch(offset, len);
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> Result<()> {
        self.check_write(Operation::Write, offset + bytes.len() as u64)?;
        self.file.write_at(bytes, offset)
    }

    fn write_parts_at(&self, parts: &[&[u8]], offset: u64) -> Result<()> {
        let bytes: usize = parts.iter().map(|part| part.len()).sum();
        self.check_write(Operation::Write, offset + bytes as u64)?;
        self.file.write_parts_at(parts, offset)
    }

    fn set_len(&self, len: u64) -> Result<()> {
        self.check_write(Operation::SetLen, len)?;
        self.file.set_len(len)
    }

    fn allocate(&self, len: u64) -> Result<()> {
        self.check_write(Operation::Allocate, len)?;
        self.file.allocate(len)
    }

    fn sync_data(&self) -> Result<()> {
        check("diskSync", Operation::Sync, &self.path)?;
        self.file.sync_data()
    }

    fn sync_all(&self) -> Result<()> {
        check("diskSync", Operation::Sync, &self.path)?;
        self.file.sync_all()
    }

    fn try_lock(&self) -> Result<()> {
        self.file.try_lock()
    }

    fn is_unlinked(&self) -> bool {
        self.file.is_unlinked()
    }

    fn evict(&self) {
        self.file.evict();
    }

    /// Releases the disk space of the file in the background, if the file was removed and is large.
    fn free(&self) {
        self.file.free();
    }
}
