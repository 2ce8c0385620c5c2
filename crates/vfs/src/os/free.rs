//! Frees the space of large removed files step by step, for [`File::free`](crate::File::free), so that syncs of other
//! files are not delayed.
//!
//! When the last handle of a removed file is closed, the file system frees all its blocks at once. With ext4's
//! `discard` option, it also notifies the disk of the free blocks, and every sync waits for that notification: 30 ms
//! for a segment of the log, and half a second or more for a database. If the file is truncated in steps instead, other
//! syncs are delayed by a few milliseconds only. If the disk is almost full, the file is freed at once.
//!
//! Invariants:
//! - A file that still has a name, such as a hard link in a backup, is not changed.
//! - A single thread frees the files one after the other, and exits after the last one.
//! - A crash cannot restore the name of a truncated file, because file systems keep their metadata changes in order.

use nix::sys::statvfs::fstatvfs;
use parking_lot::{Mutex, MutexGuard};
use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::time::Instant;

/// Free bytes on a disk below which a removed file is freed at once, because the next write needs its space.
const LOW_DISK_SPACE_BYTES: u64 = 1 << 30;

limits::limit! {
    /// Bytes of a removed file that are freed in one step. A higher limit would delay the syncs of other files longer.
    const FREE_STEP_BYTES: u64 = 8 << 20, random_min 1;
}

/// The files that the thread must still free, or `None` if the thread is not running.
static QUEUE: Mutex<Option<Vec<File>>> = Mutex::new(None);

fn queue() -> MutexGuard<'static, Option<Vec<File>>> {
    QUEUE.lock()
}

/// Frees a file in the background if it is removed and larger than one step (`FREE_STEP_BYTES`). Otherwise, does
/// nothing.
///
/// The file is truncated for all its open handles, so the caller must ensure that none of them reads it again.
pub(super) fn free(file: &File) {
    // Ignore errors, here and in the thread: the system then frees the whole file at once when its last handle is
    // closed.
    let Ok(Some(file)) = large_and_removed(file) else { return };
    let mut queue = queue();
    if let Some(files) = &mut *queue {
        files.push(file);
    } else {
        let spawned = std::thread::Builder::new().name("free".to_owned()).spawn(free_all);
        *queue = spawned.is_ok().then(|| vec![file]);
    }
}

/// Frees the files in `QUEUE` until it is empty. This is the function of the thread.
fn free_all() {
    loop {
        let mut queue = queue();
        let Some(file) = queue.as_mut().and_then(Vec::pop) else {
            *queue = None;
            return;
        };
        drop(queue);
        let _ = truncate_in_steps(&file);
    }
}

/// Opens a new, writable handle to the file if it has no name and is larger than one step (`FREE_STEP_BYTES`). Returns
/// `None` for any other file.
fn large_and_removed(file: &File) -> io::Result<Option<File>> {
    let metadata = file.metadata()?;
    if metadata.nlink() > 0 || metadata.len() <= FREE_STEP_BYTES.get() {
        return Ok(None);
    }
    let path = format!("/proc/self/fd/{}", file.as_raw_fd());
    // Some file systems always report zero links, so also check that Linux marks the file's path as deleted.
    if !fs::read_link(&path)?.as_os_str().as_encoded_bytes().ends_with(b" (deleted)") {
        return Ok(None);
    }
    // Open the file again, because `file` can be open for reading only.
    OpenOptions::new().write(true).open(path).map(Some)
}

/// Returns the number of free bytes for normal users on the disk of a file.
pub(super) fn free_bytes(file: &File) -> io::Result<u64> {
    let disk = fstatvfs(file)?;
    // ramfs, tmpfs without a size, and many FUSE file systems report no blocks at all.
    if disk.blocks() == 0 || disk.fragment_size() == 0 {
        return Err(io::ErrorKind::Unsupported.into());
    }
    #[allow(clippy::useless_conversion, reason = "the number has 32 bits on macOS")]
    let blocks = u64::from(disk.blocks_available());
    Ok(blocks.saturating_mul(disk.fragment_size()))
}

/// Returns the next length of a file that is being freed, on a disk with `free_bytes` free bytes.
fn next_len(len: u64, free_bytes: u64) -> u64 {
    if free_bytes < LOW_DISK_SPACE_BYTES { 0 } else { len.saturating_sub(FREE_STEP_BYTES.get()) }
}

fn truncate_in_steps(file: &File) -> io::Result<()> {
    let mut len = file.metadata()?.len();
    while len > 0 {
        let started = Instant::now();
        len = next_len(len, free_bytes(file).unwrap_or(0));
        file.set_len(len)?;
        file.sync_data()?;
        // Pause for as long as the step took, so that other users of the disk get half of the time.
        std::thread::park_timeout(started.elapsed());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Read;

    #[test]
    fn a_large_file_is_freed_only_after_its_last_link_is_removed() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("f");
        let mut content = io::repeat(1).take(3 * FREE_STEP_BYTES.get() + 1);
        io::copy(&mut content, &mut File::create(&path).unwrap()).unwrap();
        let file = File::open(&path).unwrap();
        assert!(large_and_removed(&file).unwrap().is_none());
        let backup = dir.path().join("backup");
        fs::hard_link(&path, &backup).unwrap();
        fs::remove_file(&path).unwrap();
        assert!(large_and_removed(&file).unwrap().is_none());
        fs::remove_file(&backup).unwrap();
        free(&file);
        // This call must do nothing, because the directory still has a name.
        free(&File::open(dir.path()).unwrap());
        let started = Instant::now();
        while file.metadata().unwrap().blocks() > 0 {
            assert!(started.elapsed().as_secs() < 60, "the file was not freed in time");
            std::thread::yield_now();
        }
    }

    #[test]
    fn the_freeing_thread_restarts_for_later_files() {
        let _limit = FREE_STEP_BYTES.set(10);
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("f");
        let create_and_free = |_| {
            fs::write(&path, vec![1; 10_000]).unwrap();
            let file = File::open(&path).unwrap();
            fs::remove_file(&path).unwrap();
            free(&file);
            file
        };
        // The thread frees several files, exits, and is started again.
        for count in [3, 1, 2] {
            let files: Vec<File> = (0..count).map(create_and_free).collect();
            let started = Instant::now();
            while files.iter().any(|file| file.metadata().unwrap().len() > 0) || queue().is_some() {
                assert!(started.elapsed().as_secs() < 60, "the files were not freed in time");
                std::thread::yield_now();
            }
        }
    }

    #[test]
    fn a_file_is_freed_in_steps_or_at_once_if_space_is_short() {
        let _limit = FREE_STEP_BYTES.set(10);
        let steps = std::iter::successors(Some(25), |len| {
            (*len > 0).then(|| next_len(*len, LOW_DISK_SPACE_BYTES))
        });
        assert_eq!(steps.collect::<Vec<_>>(), [25, 15, 5, 0]);
        assert_eq!(next_len(25, LOW_DISK_SPACE_BYTES - 1), 0);
        let dir = tempfile::tempdir().unwrap();
        for (bytes, is_large) in [(10, false), (11, true)] {
            let path = dir.path().join("f");
            fs::write(&path, vec![1; bytes]).unwrap();
            let file = File::open(&path).unwrap();
            fs::remove_file(&path).unwrap();
            assert_eq!(large_and_removed(&file).unwrap().is_some(), is_large, "{bytes}");
        }
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn a_file_system_without_a_size_is_not_full() {
        assert!(free_bytes(&File::open("/proc").unwrap()).is_err());
    }
}
