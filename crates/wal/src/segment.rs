//! Names of segment files, and the selection of the segments to read.
//!
//! A segment is named `<seq>-<index>.wal`, with 16 hex digits for each number. `seq` starts at 0 and increases by one.
//! `index` is the log's last raft index plus one when the segment was started. The segment can still contain lower
//! indexes, if a new leader replaces uncommitted entries. Files with other names are ignored.

use crate::scan::Source;
use crate::{Error, Result};
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use vfs::{File, Fs, OpenMode};

/// The name of a segment. Names sort in the order of the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Name {
    /// Position of the segment in the log, starting at 0.
    pub seq: u64,
    /// The log's last raft index plus one when the segment was started, or 0 for the first segment.
    pub index: u64,
}

impl Name {
    fn parse(name: &str) -> Option<Self> {
        let (seq, index) = name.strip_suffix(".wal")?.split_once('-')?;
        let number = |digits: &str| {
            let is_16_hex_digits =
                digits.len() == 16 && digits.bytes().all(|b| b.is_ascii_hexdigit());
            is_16_hex_digits.then(|| u64::from_str_radix(digits, 16).ok()).flatten()
        };
        Some(Self { seq: number(seq)?, index: number(index)? })
    }

    pub(crate) fn path(self, dir: &Path) -> PathBuf {
        dir.join(self.to_string())
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}-{:016x}.wal", self.seq, self.index)
    }
}

/// A segment whose file is open.
#[derive(Debug)]
pub(crate) struct Segment {
    pub name: Name,
    pub file: Arc<dyn File>,
}

/// Locks the file of a segment, which is at `path`.
///
/// # Errors
/// [`Error::Locked`] and [`Error::Disk`].
pub(crate) fn lock(file: &dyn File, path: &Path) -> Result<()> {
    file.try_lock().map_err(|error| match error.is_locked() {
        true => Error::Locked { path: path.to_owned() },
        false => error.into(),
    })
}

/// Returns the segments as the input of a [`Scan`](crate::scan::Scan).
pub(crate) fn sources<'a>(dir: &Path, segments: &'a [Segment]) -> Vec<Source<'a>> {
    let source = |segment: &'a Segment| Source {
        path: segment.name.path(dir),
        seq: segment.name.seq,
        file: &*segment.file,
    };
    segments.iter().map(source).collect()
}

/// Returns the names of the segments in a directory in ascending order. The list is empty if the directory does not
/// exist. Unlike `all`, this function does not check that the sequence numbers are consecutive.
pub(crate) fn list(fs: &dyn Fs, dir: &Path) -> Result<Vec<Name>> {
    let names = match fs.read_dir(dir) {
        Ok(names) => names,
        Err(e) if e.is_not_found() => return Ok(Vec::new()),
        Err(e) => return Err(e.into()),
    };
    let mut names: Vec<Name> = names.iter().filter_map(|name| Name::parse(name)).collect();
    names.sort_unstable();
    Ok(names)
}

/// Returns the names of all segments. Fails if there is no segment, or if the sequence numbers are not consecutive.
pub(crate) fn all(fs: &dyn Fs, dir: &Path) -> Result<Vec<Name>> {
    let names = list(fs, dir)?;
    if names.is_empty() {
        return Err(Error::NoSegment { dir: dir.to_owned(), index: 0 });
    }
    check_gaps(dir, names)
}

/// Returns the segments that contain the entries after `index`: the last one that starts at or before `index`, and all
/// later ones. Fails if no segment starts that early, or if a sequence number after that segment is missing.
pub(crate) fn from_index(fs: &dyn Fs, dir: &Path, index: u64) -> Result<Vec<Name>> {
    let mut names = list(fs, dir)?;
    let first = names.iter().rposition(|name| name.index <= index);
    let first = first.ok_or_else(|| Error::NoSegment { dir: dir.to_owned(), index })?;
    check_gaps(dir, names.split_off(first))
}

fn check_gaps(dir: &Path, names: Vec<Name>) -> Result<Vec<Name>> {
    for pair in names.windows(2) {
        if pair[1].seq != pair[0].seq + 1 {
            let (expected, found) = (pair[0].seq + 1, pair[1].seq);
            return Err(Error::MissingSegment { dir: dir.to_owned(), expected, found });
        }
    }
    Ok(names)
}

/// Creates an empty file, and locks it.
pub(crate) fn create_locked_file(fs: &dyn Fs, path: &Path) -> Result<Box<dyn File>> {
    // Truncate the file: if a crash interrupted a cut, it exists and can contain the first records of a segment.
    let file = fs.open(path, OpenMode::Truncate)?;
    lock(&*file, path)?;
    Ok(file)
}
