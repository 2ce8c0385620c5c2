//! Reads around the sectors that a disk cannot read.

use vfs::{File, SECTOR_BYTES};

/// Like [`File::read_at`], but fills unreadable sectors with ones. They then fail the CRCs like other damage, and the
/// data around them stays readable.
#[inline]
pub(crate) fn read_sectors(file: &dyn File, buffer: &mut [u8], offset: u64) -> vfs::Result<usize> {
    file.read_at(buffer, offset).or_else(|error| read_each_sector(file, buffer, offset, error))
}

#[cold]
fn read_each_sector(
    file: &dyn File,
    buffer: &mut [u8],
    offset: u64,
    error: vfs::Error,
) -> vfs::Result<usize> {
    if !error.is_unreadable() {
        return Err(error);
    }
    let len =
        usize::try_from(file.len()?.saturating_sub(offset)).unwrap_or(usize::MAX).min(buffer.len());
    let mut done = 0;
    while done < len {
        let at = offset + done as u64;
        let end = len.min(
            done + SECTOR_BYTES
                - usize::try_from(at % SECTOR_BYTES as u64).expect("less than a sector"),
        );
        match file.read_at(&mut buffer[done..end], at) {
            Err(error) if error.is_unreadable() => buffer[done..end].fill(u8::MAX),
            read => _ = read?,
        }
        done = end;
    }
    Ok(len)
}
