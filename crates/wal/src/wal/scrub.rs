//! Checks the segments of a log while it is in use, for the server's scrubber.
//!
//! The writer supplies the end of the log. So unlike a start, the check takes no damage for an interrupted write.

use super::Wal;
use crate::scan::{Record, Scan, Source};
use crate::segment::{self, Name};
use crate::{Error, Result};
use std::fmt;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use vfs::{File, Fs};

/// The end of the written records. The bytes before it do not change while the log is open.
#[derive(Clone, Copy, Debug)]
pub struct WrittenEnd {
    pub(super) name: Name,
    pub(super) offset: u64,
}

/// A segment up to a [`WrittenEnd`].
#[derive(Debug)]
pub struct WrittenSegment {
    /// The file.
    pub path: PathBuf,
    /// The index in the file's name.
    pub index: u64,
    /// The end of the records, unless the segment is finished.
    pub end: Option<u64>,
    seq: u64,
    next: Option<Name>,
}

impl Wal {
    /// Returns the file to which the log appends.
    #[must_use]
    pub fn current_file(&self) -> Weak<dyn File> {
        Arc::downgrade(&self.tail().file)
    }

    /// Returns the end of the written records. The log must not have failed.
    #[must_use]
    pub fn written_end(&self) -> WrittenEnd {
        WrittenEnd { name: self.tail().name, offset: self.offset }
    }
}

impl fmt::Display for WrittenEnd {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.name, self.offset)
    }
}

impl WrittenEnd {
    /// Returns the segments in `dir` up to this end. The last one is included even if its file is missing.
    ///
    /// # Errors
    /// [`Error::Disk`].
    pub fn segments(self, fs: &dyn Fs, dir: &Path) -> Result<Vec<WrittenSegment>> {
        let mut names = segment::list(fs, dir)?;
        names.retain(|name| *name < self.name);
        names.push(self.name);
        let written = |(at, name): (usize, &Name)| WrittenSegment {
            path: name.path(dir),
            index: name.index,
            end: (*name == self.name).then_some(self.offset),
            seq: name.seq,
            next: names.get(at + 1).copied(),
        };
        Ok(names.iter().enumerate().map(written).collect())
    }
}

impl WrittenSegment {
    /// Returns the offset of the first damage. This is the end of the file if records are missing before the next one.
    /// `pace` receives the size of each checked record, and can end the check.
    ///
    /// # Errors
    /// Disk errors, except for unreadable sectors.
    pub fn find_damage(
        &self,
        fs: &dyn Fs,
        file: &dyn File,
        pace: &mut dyn FnMut(u64) -> ControlFlow<()>,
    ) -> vfs::Result<Option<u64>> {
        let (mut at, end) = (0, self.end.map_or_else(|| file.len(), Ok)?);
        let mut is_intact = || {
            let mut scan =
                Scan::new(vec![Source { path: self.path.clone(), seq: self.seq, file }])?;
            while at < end && scan.next_record()?.is_some() {
                if pace(scan.offset() - at).is_break() {
                    return Ok(true);
                }
                at = scan.offset();
            }
            Ok(at > 0 && at == end && self.is_continued(fs, scan.crc()) != Some(false))
        };
        match is_intact() {
            Ok(true) => Ok(None),
            Err(Error::Disk(error)) if !error.is_unreadable() => Err(error),
            Ok(false) | Err(_) => Ok(Some(at)),
        }
    }

    /// Returns whether the next segment starts with `crc`, or `None` if there is none or its start is damaged.
    fn is_continued(&self, fs: &dyn Fs, crc: u32) -> Option<bool> {
        let (seq, path) = (self.next?.seq, self.next?.path(self.path.parent()?));
        let file = fs.open_uncached(&path).ok()?;
        let mut scan = Scan::new(vec![Source { path, seq, file: &*file }]).ok()?;
        let Record::Metadata(metadata) = scan.next_record().ok()?? else { return None };
        Some(scan.crc() == crc32c::crc32c_append(crc, &metadata))
    }
}
