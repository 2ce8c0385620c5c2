//! [`OsFs`], the real file system.
//!
//! Invariants:
//! - Locks are open file description locks (`F_OFD_SETLK`), like those of etcd. Unlike POSIX locks, they also exclude
//!   other handles in the same process. So two members cannot use the same data directory, even if one of them is etcd,
//!   or if both are in the same process. Where such locks are not supported, `flock` is used.
//! - A system call is repeated only if it was interrupted or has transferred only a part of the data, or within
//!   [`crate::ReadRetries`].

mod direct;
mod free;
#[cfg(target_os = "linux")]
mod linux;
mod sync;
mod unlinked;

#[cfg(target_os = "linux")]
use linux as system;
pub use sync::sync_file;

use crate::read_retries::wait_for_retry;
use crate::{Error, File, Fs, OpenMode, Operation, Result};
use nix::errno::Errno;
use nix::libc;
use nix::sys::uio::pwritev;
use std::fs::{self, OpenOptions};
use std::io::{self, IoSlice};
use std::os::unix::fs::{DirBuilderExt, FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

/// The file system of the machine. It has no state.
#[derive(Clone, Copy, Debug, Default)]
pub struct OsFs;

impl Fs for OsFs {
    fn open(&self, path: &Path, mode: OpenMode) -> Result<Box<dyn File>> {
        let mut options = OpenOptions::new();
        options.read(true).mode(0o600);
        match mode {
            OpenMode::Read => {}
            OpenMode::Write => _ = options.write(true),
            OpenMode::Create => _ = options.write(true).create(true),
            OpenMode::Truncate => _ = options.write(true).create(true).truncate(true),
            OpenMode::CreateNew => _ = options.write(true).create_new(true),
        }
        let file = options.open(path).map_err(|e| Error::new(Operation::Open, path, e))?;
        Ok(Box::new(OsFile::new(file, path)))
    }

    fn open_uncached(&self, path: &Path) -> Result<Box<dyn File>> {
        let file = fs::File::open(path).map_err(|e| Error::new(Operation::Open, path, e))?;
        let mut file = OsFile::new(file, path);
        file.direct = direct::reopen(&file.file, path);
        Ok(Box::new(file))
    }

    fn free_bytes(&self, dir: &Path) -> Option<u64> {
        fs::File::open(dir).and_then(|dir| free::free_bytes(&dir)).ok()
    }

    #[cfg(target_os = "linux")]
    fn release_space(&self, dir: &Path) {
        // After an error, the free space stays as it is, and the caller reports that.
        let _ = fs::File::open(dir).map(rustix::fs::syncfs);
    }

    fn create_dir_all(&self, path: &Path) -> Result<()> {
        let missing: Vec<&Path> = path.ancestors().take_while(|dir| !dir.exists()).collect();
        for dir in missing.into_iter().rev().filter(|dir| !dir.as_os_str().is_empty()) {
            match fs::DirBuilder::new().mode(0o700).create(dir) {
                Ok(()) => self.sync_dir(parent(dir))?,
                Err(e) if e.kind() == io::ErrorKind::AlreadyExists => {}
                Err(e) => return Err(Error::new(Operation::CreateDir, dir, e)),
            }
        }
        Ok(())
    }

    fn read_dir(&self, path: &Path) -> Result<Vec<String>> {
        let failed = |e| Error::new(Operation::ReadDir, path, e);
        let mut names = Vec::new();
        for entry in fs::read_dir(path).map_err(failed)? {
            if let Ok(name) = entry.map_err(failed)?.file_name().into_string() {
                names.push(name);
            }
        }
        names.sort_unstable();
        Ok(names)
    }

    // `clippy.toml` bans `std::fs::rename` in favour of this function, which also syncs the directories.
    #[expect(clippy::disallowed_methods, reason = "this is the durable rename the ban points to")]
    fn rename(&self, from: &Path, to: &Path) -> Result<()> {
        fs::rename(from, to).map_err(|e| Error::new(Operation::Rename, from, e))?;
        self.sync_dir(parent(to))?;
        if parent(from) != parent(to) {
            self.sync_dir(parent(from))?;
        }
        Ok(())
    }

    fn remove(&self, path: &Path) -> Result<()> {
        fs::remove_file(path).map_err(|e| Error::new(Operation::Remove, path, e))
    }

    fn remove_dir_all(&self, path: &Path) -> Result<()> {
        fs::remove_dir_all(path).map_err(|e| Error::new(Operation::Remove, path, e))
    }

    fn sync_dir(&self, path: &Path) -> Result<()> {
        fs::File::open(path)
            .and_then(|dir| sync_file(&dir))
            .map_err(|e| Error::new(Operation::SyncDir, path, e))
    }

    fn exists(&self, path: &Path) -> Result<bool> {
        path.try_exists().map_err(|e| Error::new(Operation::Stat, path, e))
    }
}

/// Maximum number of buffers per system call, Linux's `IOV_MAX`.
const PARTS_MAX: usize = 1024;

/// Returns the directory of `path`, which is "." for a bare file name.
fn parent(path: &Path) -> &Path {
    path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

/// Converts an offset to the type of system calls. An offset that is too large is converted to one that the system
/// rejects.
fn offset_of(bytes: u64) -> libc::off_t {
    bytes.try_into().unwrap_or(libc::off_t::MAX)
}

#[derive(Debug)]
struct OsFile {
    file: fs::File,
    /// The same file, for reads that bypass the page cache.
    direct: Option<fs::File>,
    /// The name by which the file was opened, for errors. The file can have been renamed since.
    path: PathBuf,
    /// The lock that this handle holds, which `drop` must release.
    lock: OnceLock<Lock>,
}

#[derive(Debug)]
enum Lock {
    OpenFileDescription,
    Flock,
}

/// Other systems use the same fallbacks as a Linux without these calls.
#[cfg(not(target_os = "linux"))]
mod system {
    use nix::{Result, errno::Errno, libc::off_t};
    use std::fs::File;

    pub(super) fn allocate(_: &File, _: off_t) -> Result<()> {
        Err(Errno::ENOSYS)
    }

    pub(super) fn is_cached(_: &File, _: u64) -> bool {
        true
    }

    pub(super) fn prefetch(_: &File, _: u64, _: u64) {}

    pub(super) fn evict(_: &File) {}

    pub(super) fn lock(_: &File) -> Result<()> {
        Err(Errno::ENOSYS)
    }

    pub(super) fn unlock(_: &File) -> Result<()> {
        Err(Errno::ENOSYS)
    }
}

/// Bytes of free disk space that `allocate` leaves unreserved, so that writes to files without reserved space can
/// still succeed.
const UNRESERVED_DISK_BYTES: u64 = 4 << 20;

/// Returns true if a file may reserve `missing` further bytes on a disk that has `free_bytes` free.
fn may_reserve(missing: u64, free_bytes: u64) -> bool {
    missing == 0 || missing.saturating_add(UNRESERVED_DISK_BYTES) <= free_bytes
}

impl OsFile {
    fn new(file: fs::File, path: &Path) -> Self {
        Self { file, direct: None, path: path.to_owned(), lock: OnceLock::new() }
    }

    /// Reads at least one byte, unless the file ends.
    fn read_some(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        let direct = self.direct.as_ref().map(|file| direct::read_at(file, buffer, offset));
        direct
            .filter(|read| !matches!(read, Err(e) if e.kind() == io::ErrorKind::InvalidInput))
            .unwrap_or_else(|| self.file.read_at(buffer, offset))
    }

    /// Locks the file with `flock`, where open file description locks are not supported.
    fn lock_with_flock(&self) -> io::Result<()> {
        self.file.try_lock()?;
        self.lock.get_or_init(|| Lock::Flock);
        Ok(())
    }

    fn failed(&self, operation: Operation, source: impl Into<io::Error>) -> Error {
        Error::new(operation, &self.path, source.into())
    }

    /// Reserves space by writing zeros, for file systems that have no `fallocate`.
    fn allocate_by_writing(&self, len: u64) -> Result<()> {
        let zeros = vec![0; 1 << 20];
        let mut end = self.len()?;
        while end < len {
            let step = usize::try_from(len - end).map_or(zeros.len(), |rest| rest.min(zeros.len()));
            self.write_at(&zeros[..step], end)?;
            end += step as u64;
        }
        Ok(())
    }
}

impl Drop for OsFile {
    fn drop(&mut self) {
        // Closing the file does not release the lock if another thread is just starting a program: until its `exec`,
        // the child process has a copy of the descriptor, which keeps the lock.
        match self.lock.get() {
            Some(Lock::OpenFileDescription) => _ = system::unlock(&self.file),
            Some(Lock::Flock) => _ = self.file.unlock(),
            None => {}
        }
    }
}

impl File for OsFile {
    fn len(&self) -> Result<u64> {
        Ok(self.file.metadata().map_err(|e| self.failed(Operation::Stat, e))?.len())
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> Result<usize> {
        let mut filled = 0;
        while filled < buffer.len() {
            match self.read_some(&mut buffer[filled..], offset + filled as u64) {
                Ok(0) => break,
                Ok(read) => filled += read,
                Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
                Err(e) => wait_for_retry(self.failed(Operation::Read, e))?,
            }
        }
        Ok(filled)
    }

    fn is_cached(&self, offset: u64) -> bool {
        system::is_cached(&self.file, offset)
    }

    fn is_unlinked(&self) -> bool {
        unlinked::is_unlinked(&self.file).unwrap_or(false)
    }

    fn evict(&self) {
        system::evict(&self.file);
    }

    fn prefetch(&self, offset: u64, len: u64) {
        system::prefetch(&self.file, offset, len);
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> Result<()> {
        self.file.write_all_at(bytes, offset).map_err(|e| self.failed(Operation::Write, e))
    }

    fn write_parts_at(&self, parts: &[&[u8]], mut offset: u64) -> Result<()> {
        let mut slices: Vec<IoSlice<'_>> = parts.iter().map(|part| IoSlice::new(part)).collect();
        let mut remaining = &mut slices[..];
        // Skip empty parts at the start, so that `remaining` is empty if there are no bytes.
        IoSlice::advance_slices(&mut remaining, 0);
        while !remaining.is_empty() {
            let group = &remaining[..remaining.len().min(PARTS_MAX)];
            match pwritev(&self.file, group, offset_of(offset)) {
                Ok(0) => return Err(self.failed(Operation::Write, io::ErrorKind::WriteZero)),
                Ok(written) => {
                    offset += written as u64;
                    IoSlice::advance_slices(&mut remaining, written);
                }
                Err(Errno::EINTR) => {}
                Err(e) => return Err(self.failed(Operation::Write, e)),
            }
        }
        Ok(())
    }

    fn set_len(&self, len: u64) -> Result<()> {
        self.file.set_len(len).map_err(|e| self.failed(Operation::SetLen, e))
    }

    fn allocate(&self, len: u64) -> Result<()> {
        if len == 0 {
            return Ok(());
        }
        // Check the available space of the disk (`free_bytes`) first. A `fallocate` that fails would use all of it for
        // a moment, and writes to other files would fail.
        let missing = len.saturating_sub(self.len()?);
        if free::free_bytes(&self.file).is_ok_and(|free_bytes| !may_reserve(missing, free_bytes)) {
            return Err(self.failed(Operation::Allocate, Errno::ENOSPC));
        }
        loop {
            match system::allocate(&self.file, offset_of(len)) {
                Ok(()) => return Ok(()),
                Err(Errno::EINTR) => {}
                Err(Errno::EOPNOTSUPP | Errno::ENOSYS | Errno::EPERM | Errno::EINVAL) => {
                    return self.allocate_by_writing(len);
                }
                Err(e) => return Err(self.failed(Operation::Allocate, e)),
            }
        }
    }

    fn sync_data(&self) -> Result<()> {
        sync::sync_data(&self.file).map_err(|e| self.failed(Operation::Sync, e))
    }

    fn sync_all(&self) -> Result<()> {
        sync_file(&self.file).map_err(|e| self.failed(Operation::Sync, e))
    }

    fn try_lock(&self) -> Result<()> {
        let locked = match system::lock(&self.file) {
            Ok(()) => {
                self.lock.get_or_init(|| Lock::OpenFileDescription);
                Ok(())
            }
            // The kernel or file system has no such locks. Like etcd, use `flock`.
            Err(Errno::EINVAL | Errno::ENOSYS) => self.lock_with_flock(),
            Err(e) => Err(io::Error::from(e)),
        };
        locked.map_err(|e| match e.kind() {
            // Some systems return EACCES if another process has the lock.
            io::ErrorKind::PermissionDenied => {
                self.failed(Operation::Lock, io::ErrorKind::WouldBlock)
            }
            _ => self.failed(Operation::Lock, e),
        })
    }

    /// Releases the disk space of a large, removed file in the background (`os/free.rs`).
    fn free(&self) {
        free::free(&self.file);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::ffi::OsStrExt;

    #[test]
    fn a_lock_is_released_with_its_handle() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("f");
        let first = OsFs.open(&path, OpenMode::CreateNew).unwrap();
        first.try_lock().unwrap();
        let second = OsFs.open(&path, OpenMode::Write).unwrap();
        assert!(second.try_lock().unwrap_err().is_locked());
        drop(first);
        second.try_lock().unwrap();
    }

    #[test]
    fn a_lock_is_released_although_a_copy_of_its_descriptor_is_open() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("f");
        let first = OsFile::new(fs::File::create(&path).unwrap(), &path);
        first.try_lock().unwrap();
        let _copy = first.file.try_clone().unwrap();
        drop(first);
        OsFs.open(&path, OpenMode::Write).unwrap().try_lock().unwrap();
    }

    #[test]
    fn free_space_is_known_for_existing_directories() {
        let dir = tempfile::tempdir().unwrap();
        assert!(OsFs.free_bytes(dir.path()).unwrap() > 0);
        assert_eq!(OsFs.free_bytes(&dir.path().join("missing")), None);
    }

    #[test]
    fn new_files_and_directories_are_private() {
        use std::os::unix::fs::PermissionsExt;
        let dir = tempfile::tempdir().unwrap();
        let new = dir.path().join("a/b");
        OsFs.create_dir_all(&new).unwrap();
        let mut modes = vec![(dir.path().join("a"), 0o700), (new.clone(), 0o700)];
        for (name, mode) in
            [("1", OpenMode::Create), ("2", OpenMode::Truncate), ("3", OpenMode::CreateNew)]
        {
            OsFs.open(&new.join(name), mode).unwrap();
            modes.push((new.join(name), 0o600));
        }
        for (path, expected) in modes {
            let mode = fs::metadata(&path).unwrap().permissions().mode();
            assert_eq!(mode & 0o777, expected, "{}", path.display());
        }
    }

    /// The path of a data directory can contain `..`. Here, `a/..` is missing at first, but exists as soon as `a` is
    /// created, so the error `AlreadyExists` must be ignored.
    #[test]
    fn a_new_directory_can_have_a_path_with_dots() {
        let dir = tempfile::tempdir().unwrap();
        OsFs.create_dir_all(&dir.path().join("a/../b")).unwrap();
        assert!(dir.path().join("b").is_dir());
    }

    #[test]
    fn errors_name_the_operation() {
        let dir = tempfile::tempdir().unwrap();
        let (path, missing) = (dir.path().join("f"), dir.path().join("missing/f"));
        fs::write(&path, b"abc").unwrap();
        let below_file = path.join("x");
        let open = |path: &Path, mode| OsFs.open(path, mode).unwrap();
        // Reading a directory fails, and so does changing or locking a read-only file.
        let (directory, file) = (open(dir.path(), OpenMode::Read), open(&path, OpenMode::Read));
        // A device cannot be synced.
        let device = open(Path::new("/dev/null"), OpenMode::Write);
        for (result, operation) in [
            (OsFs.open(&missing, OpenMode::Create).map(drop), "open"),
            (OsFs.create_dir_all(&below_file), "make directory"),
            (OsFs.read_dir(&missing).map(drop), "list directory"),
            (OsFs.rename(&missing, &path), "rename"),
            (OsFs.remove(&missing), "remove"),
            (OsFs.remove_dir_all(&missing), "remove"),
            (OsFs.sync_dir(&missing), "sync directory"),
            (OsFs.exists(&below_file).map(drop), "stat"),
            (directory.read_at(&mut [0], 0).map(drop), "read"),
            (file.write_at(b"x", 0), "write"),
            (file.write_parts_at(&[b"x"], 0), "write"),
            (file.set_len(1), "set the length of"),
            (file.allocate(1), "allocate"),
            (device.sync_data(), "sync"),
            (device.sync_all(), "sync"),
            (file.try_lock(), "lock"),
        ] {
            let error = result.unwrap_err();
            assert!(error.to_string().starts_with(&format!("cannot {operation} /")), "{error}");
            assert!(!error.is_locked() && !error.is_no_space(), "{error}");
        }
        assert_eq!(OsFs.read(&path).unwrap(), b"abc");
    }

    #[test]
    fn allocating_more_than_the_disk_size_fails_with_no_space() {
        let dir = tempfile::tempdir().unwrap();
        let file = OsFs.open(&dir.path().join("f"), OpenMode::CreateNew).unwrap();
        assert!(file.allocate(1 << 60).unwrap_err().is_no_space());
        file.allocate(0).unwrap();
        assert!(file.is_empty().unwrap());
    }

    #[test]
    fn names_that_are_not_utf8_are_ignored() {
        let dir = tempfile::tempdir().unwrap();
        let other = std::ffi::OsStr::from_bytes(b"\xff");
        fs::write(dir.path().join(other), b"").unwrap();
        fs::write(dir.path().join("f"), b"").unwrap();
        assert_eq!(OsFs.read_dir(dir.path()).unwrap(), ["f"]);
    }

    #[test]
    fn an_allocated_file_contains_zeros() {
        let dir = tempfile::tempdir().unwrap();
        let file = OsFs.open(&dir.path().join("f"), OpenMode::Truncate).unwrap();
        file.allocate(10_000).unwrap();
        assert_eq!(file.len().unwrap(), 10_000);
        let mut bytes = vec![1; 10_000];
        assert_eq!(file.read_at(&mut bytes, 0).unwrap(), 10_000);
        assert!(bytes.iter().all(|byte| *byte == 0));
        assert_eq!(file.append(b"x").unwrap(), 10_000);
    }

    #[test]
    fn space_is_reserved_without_fallocate_by_writing_zeros() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("f");
        fs::write(&path, b"abc").unwrap();
        let file = OpenOptions::new().read(true).write(true).open(&path).unwrap();
        let file = OsFile::new(file, &path);
        for len in [2, (1 << 20) + 3, (2 << 20) + 7] {
            file.allocate_by_writing(len).unwrap();
            let content = OsFs.read(&path).unwrap();
            assert_eq!(content.len() as u64, len.max(3));
            assert_eq!(content[..3], *b"abc");
            assert!(content[3..].iter().all(|byte| *byte == 0));
        }
        file.set_len(0).unwrap();
        file.allocate_by_writing(7).unwrap();
        assert_eq!(OsFs.read(&path).unwrap(), [0; 7]);
    }

    #[test]
    fn parts_are_written_in_order() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("f");
        let file = OsFs.open(&path, OpenMode::CreateNew).unwrap();
        // More parts than `PARTS_MAX`, so that several system calls are needed.
        let numbers: Vec<Vec<u8>> = (0..3000_u32).map(|n| n.to_le_bytes().to_vec()).collect();
        let mut parts: Vec<&[u8]> = numbers.iter().map(Vec::as_slice).collect();
        parts.insert(7, b"");
        parts.push(b"");
        file.write_parts_at(&parts, 5).unwrap();
        file.write_parts_at(&[], 0).unwrap();
        let content = OsFs.read(&path).unwrap();
        assert_eq!(content[..5], [0; 5]);
        assert_eq!(content[5..], parts.concat());
    }

    #[test]
    fn directories_are_created_listed_and_renamed() {
        let dir = tempfile::tempdir().unwrap();
        let deep = dir.path().join("a/b/c");
        OsFs.create_dir_all(&deep).unwrap();
        OsFs.open(&deep.join("z"), OpenMode::CreateNew).unwrap();
        OsFs.rename(&deep.join("z"), &deep.join("y")).unwrap();
        assert_eq!(OsFs.read_dir(&deep).unwrap(), ["y"]);
        assert!(OsFs.open(&deep.join("z"), OpenMode::Write).unwrap_err().is_not_found());
        OsFs.remove_dir_all(&dir.path().join("a")).unwrap();
        assert!(!OsFs.exists(&deep).unwrap());
    }

    #[test]
    fn space_is_reserved_only_if_enough_remains() {
        for (missing, free_bytes, expected) in [
            (50, UNRESERVED_DISK_BYTES + 50, true),
            (50, UNRESERVED_DISK_BYTES + 49, false),
            (0, 0, true),
            (1, 0, false),
            (u64::MAX, 9, false),
        ] {
            assert_eq!(may_reserve(missing, free_bytes), expected, "{missing} of {free_bytes}");
        }
    }

    #[test]
    fn flock_excludes_other_handles_until_its_handle_is_dropped() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("f");
        let [first, second] =
            [(); 2].map(|()| OsFile::new(fs::File::create(&path).unwrap(), &path));
        first.lock_with_flock().unwrap();
        assert_eq!(second.lock_with_flock().unwrap_err().kind(), io::ErrorKind::WouldBlock);
        let _copy = first.file.try_clone().unwrap();
        drop(first);
        second.lock_with_flock().unwrap();
    }
}
