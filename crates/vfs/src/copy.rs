//! Helpers for the write-ahead log and the store. [`copy_tail`] saves a damaged file, or its end, before a repair
//! truncates the file, and `unused_name` finds a name for such a copy. [`PeriodicSync`] limits the unsynced data of
//! long copies.

use crate::{File, Fs, OpenMode, Result, UNSYNCED_COPY_BYTES};
use std::path::{Path, PathBuf};

limits::limit! {
    /// Size in bytes of the parts in which `copy_tail` copies a file. A part with only zeros is not written.
    const COPY_PART_BYTES: usize = 1 << 20, random_min 1;
}

/// Copies the tail of `file`, from offset `from` to its end, into the new file `to`. Syncs the content of the copy, but
/// not its directory. A part (`COPY_PART_BYTES`) with only zeros takes no space in the copy. Returns false, and keeps
/// no copy, if there are only zeros.
///
/// An existing file at `to` is lost, so the caller should choose the name with `unused_name`.
///
/// # Errors
/// The error of the system. An incomplete copy is removed if possible.
pub fn copy_tail(fs: &dyn Fs, file: &dyn File, from: u64, to: &Path) -> Result<bool> {
    let copied = copy(fs, file, from, to);
    if !matches!(copied, Ok(true)) && fs.exists(to)? {
        fs.remove(to)?;
    }
    copied
}

/// Syncs a file from time to time while a long copy is written to it. Otherwise, the next sync of a log on the same
/// disk would wait for the whole copy.
#[derive(Clone, Copy, Debug, Default)]
pub struct PeriodicSync {
    unsynced: usize,
}

impl PeriodicSync {
    /// Counts `bytes` that were written to `file`, and syncs the file once `UNSYNCED_COPY_BYTES` are unsynced.
    ///
    /// # Errors
    /// Returns the error of the sync.
    pub fn add(&mut self, file: &dyn File, bytes: usize) -> Result<()> {
        self.unsynced += bytes;
        if self.unsynced >= UNSYNCED_COPY_BYTES.get() {
            file.sync_data()?;
            self.unsynced = 0;
        }
        Ok(())
    }
}

/// Returns `path`, or the first of `path-2`, `path-3` and so on that does not exist.
///
/// # Errors
/// Returns the error of the file system.
pub fn unused_name(fs: &dyn Fs, path: &Path) -> Result<PathBuf> {
    let (mut name, mut number) = (path.to_owned(), 1);
    while fs.exists(&name)? {
        number += 1;
        let mut next = path.as_os_str().to_owned();
        next.push(format!("-{number}"));
        name = next.into();
    }
    Ok(name)
}

fn copy(fs: &dyn Fs, file: &dyn File, from: u64, to: &Path) -> Result<bool> {
    let copy = fs.open(to, OpenMode::Truncate)?;
    let (mut bytes, mut at, mut has_data) = (vec![0; COPY_PART_BYTES.get()], from, false);
    loop {
        let read = file.read_at(&mut bytes, at)?;
        if read == 0 {
            break;
        }
        if bytes[..read].iter().any(|byte| *byte != 0) {
            copy.write_at(&bytes[..read], at - from)?;
            has_data = true;
        }
        at += read as u64;
    }
    if has_data {
        copy.set_len(at - from)?;
        copy.sync_all()?;
    }
    Ok(has_data)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{MemFs, Operation};

    #[test]
    fn a_copy_is_removed_if_it_has_only_zeros_or_is_incomplete() {
        let (fs, to) = (MemFs::new(), Path::new("/f.broken"));
        let file = fs.open(Path::new("/f"), OpenMode::CreateNew).unwrap();
        file.write_at(b"abc", 0).unwrap();
        file.set_len(3 << 20).unwrap();
        assert!(!copy_tail(&fs, &*file, 3, to).unwrap());
        assert!(!fs.exists(to).unwrap());
        file.write_at(b"d", 2 << 20).unwrap();
        assert!(copy_tail(&fs, &*file, 1, to).unwrap());
        assert_eq!(fs.read(to).unwrap(), fs.read(Path::new("/f")).unwrap()[1..]);
        // The first operation opens the copy, and the second one writes to it.
        fs.fail_nth(2);
        assert!(copy_tail(&fs, &*file, 0, to).is_err());
        assert!(!fs.exists(to).unwrap(), "the incomplete copy is removed");
    }

    /// Returns the offset and the length of each recorded write to `path`.
    fn writes(fs: &MemFs, path: &Path) -> Vec<(u64, usize)> {
        let mut accesses = fs.recorded();
        accesses.retain(|access| access.operation == Operation::Write && access.path == path);
        accesses.iter().map(|access| (access.offset, access.bytes)).collect()
    }

    #[test]
    fn a_copy_skips_parts_that_contain_only_zeros() {
        let _limit = COPY_PART_BYTES.set(4);
        let (fs, to) = (MemFs::new(), Path::new("/f.broken"));
        let file = fs.open(Path::new("/f"), OpenMode::CreateNew).unwrap();
        file.write_at(b"-abcd\0\0\0\0ef", 0).unwrap();
        fs.record();
        assert!(copy_tail(&fs, &*file, 1, to).unwrap());
        assert_eq!(writes(&fs, to), [(0, 4), (8, 2)]);
        assert_eq!(fs.read(to).unwrap(), b"abcd\0\0\0\0ef");
    }

    #[test]
    fn a_long_copy_is_synced_when_its_unsynced_bytes_reach_the_limit() {
        let _limit = UNSYNCED_COPY_BYTES.set(10);
        let fs = MemFs::new();
        let file = fs.open(Path::new("/f"), OpenMode::CreateNew).unwrap();
        let mut periodic_sync = PeriodicSync::default();
        fs.record();
        // `recorded` returns the operations since its last call. Only a sync can be among them.
        let synced = [9, 1, 4, 5, 7, 10].map(|bytes| {
            periodic_sync.add(&*file, bytes).unwrap();
            !fs.recorded().is_empty()
        });
        assert_eq!(synced, [false, true, false, false, true, true]);
        fs.fail_nth_sync(1);
        periodic_sync.add(&*file, 10).unwrap_err();
    }

    #[test]
    fn an_unused_name_has_the_next_number() {
        let (fs, path) = (MemFs::new(), Path::new("/f.broken"));
        for expected in ["/f.broken", "/f.broken-2", "/f.broken-3"] {
            let name = unused_name(&fs, path).unwrap();
            assert_eq!(name, Path::new(expected));
            fs.open(&name, OpenMode::CreateNew).unwrap();
        }
    }
}
