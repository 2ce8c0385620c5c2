//! Writes the records of the last segment again, in place, before a log that was not closed continues.
//!
//! After a failed sync, Linux keeps the unwritten pages in its cache, and marks them as clean. The next process reads
//! valid records that the disk lacks, and its own syncs skip them. After a power failure, the log would end at this gap,
//! without the records that were acknowledged since. Earlier segments were synced before the last one got its name.
//!
//! The system can evict such a page at any time. So the segment is checked a second time, and only the bytes that this
//! check has seen are written.

use crate::scan::Scan;
use crate::segment::{self, Segment};
use crate::{Error, Result};
use std::io;
use std::path::Path;
use vfs::{COPY_SYNC_BYTES, Operation};

/// Writes the records of `tail` again, without a sync. An earlier scan has found that they end at the offset `end`, with
/// the running CRC `crc`.
///
/// # Errors
/// Each error is a failed write, and no damage: the next start finds out what the disk has.
pub(super) fn rewrite(dir: &Path, tail: &Segment, end: u64, crc: u32) -> vfs::Result<()> {
    let reason = match write_checked_records(dir, tail, end) {
        Ok(found) if found == (end, crc) => return Ok(()),
        Err(Error::Disk(error)) if error.operation == Operation::Write => return Err(error),
        Ok((offset, _)) => format!("other records, which end at {offset}"),
        Err(error) => go::error_text(&error),
    };
    let source = io::Error::other(format!("a second read has another result: {reason}"));
    Err(vfs::Error::new(Operation::Write, &tail.name.path(dir), source))
}

/// Returns the offset and the running CRC after the last written record.
fn write_checked_records(dir: &Path, tail: &Segment, end: u64) -> Result<(u64, u32)> {
    let mut scan = Scan::new(segment::sources(dir, std::slice::from_ref(tail)))?;
    scan.checked_bytes = Some(Vec::new());
    loop {
        let is_last = scan.next_record()?.is_none() || scan.offset() >= end;
        let offset = scan.offset();
        let checked = scan.checked_bytes.get_or_insert_default();
        if is_last || checked.len() >= COPY_SYNC_BYTES {
            tail.file.write_at(checked, offset - checked.len() as u64)?;
            checked.clear();
        }
        if is_last {
            return Ok((offset, scan.crc()));
        }
    }
}
