//! Reads that bypass the page cache (`O_DIRECT`). They show the content of the disk, and evict no cached data.
//!
//! The system requires that offset, length and buffer are aligned, so each read goes through a buffer of its own.

use nix::libc;
use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::Path;

#[cfg(target_os = "linux")]
const FLAG: Option<libc::c_int> = Some(libc::O_DIRECT);
#[cfg(not(target_os = "linux"))]
const FLAG: Option<libc::c_int> = None;

/// A multiple of the block size of common disks.
const ALIGNMENT: u16 = 4096;

/// Opens `file`, which is at `path`, a second time for direct reads. Returns `None` if the file system does not support
/// them, or if another file has that name by now.
pub(super) fn reopen(file: &File, path: &Path) -> Option<File> {
    let direct = OpenOptions::new().read(true).custom_flags(FLAG?).open(path).ok()?;
    (direct.metadata().ok()?.ino() == file.metadata().ok()?.ino()).then_some(direct)
}

/// Like [`FileExt::read_at`], for any buffer and offset. Fails with `InvalidInput` if the disk needs a larger alignment.
pub(super) fn read_at(file: &File, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
    let alignment = usize::from(ALIGNMENT);
    let skipped = usize::try_from(offset % u64::from(ALIGNMENT)).expect("below the alignment");
    let len = (skipped + buffer.len()).next_multiple_of(alignment);
    let mut memory = vec![0; len + alignment];
    let address = memory.as_ptr().addr();
    let aligned = &mut memory[address.next_multiple_of(alignment) - address..][..len];
    let read = file.read_at(aligned, offset - skipped as u64)?;
    let read = read.saturating_sub(skipped).min(buffer.len());
    buffer[..read].copy_from_slice(&aligned[skipped..][..read]);
    Ok(read)
}

#[cfg(test)]
mod tests {
    use crate::{Fs, OsFs};
    use std::path::Path;

    #[test]
    fn uncached_reads_need_no_alignment_and_see_unsynced_writes() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("f");
        let content: Vec<u8> = (0..=250).cycle().take(10_000).collect();
        std::fs::write(&path, &content).unwrap();
        let file = OsFs.open_uncached(&path).unwrap();
        for offset in [0, 1, 4095, 4096, 9999, 10_000, 10_001, 20_000] {
            for len in [0, 1, 4096, 5000, 20_000] {
                let mut buffer = vec![0; len];
                let read = file.read_at(&mut buffer, offset as u64).unwrap();
                assert_eq!(buffer[..read], content[offset.min(10_000)..(offset + len).min(10_000)]);
            }
        }
    }

    #[test]
    fn a_file_without_direct_reads_is_read_normally() {
        let mut buffer = [1; 3];
        OsFs.open_uncached(Path::new("/dev/zero")).unwrap().read_at(&mut buffer, 0).unwrap();
        assert_eq!(buffer, [0; 3]);
    }
}
