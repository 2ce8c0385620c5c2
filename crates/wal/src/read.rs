//! Functions that need no open log: reading, verifying, finding snapshots, and purging.
//!
//! The functions that read take no locks, so a member can use the log at the same time. Like etcd's read mode, they
//! treat a torn tail (the incomplete end of a log after a crash) as the end of the log. Only [`purge`] changes files.
//!
//! A concurrent purge can make a read fail, even with `Error::Corrupt`, because it removes and truncates old segments.

use crate::replay::Replay;
use crate::scan::{Record, Scan};
use crate::segment::{self, Name, Segment};
use crate::{Contents, Error, Result};
use raftpb::HardState;
use raftpb::wal::Snapshot;
use std::path::{Path, PathBuf};
use vfs::{Fs, OpenMode};

/// Reads the log in `dir` after the snapshot `start`. Takes no lock and changes nothing, so a member can use the log at
/// the same time. A torn tail is treated as the end of the log.
///
/// # Errors
/// The same as [`crate::Wal::open`], except [`Error::Torn`] and [`Error::Locked`].
pub fn read_all(fs: &dyn Fs, dir: &Path, start: &Snapshot) -> Result<Contents> {
    read_sparingly(fs, dir, start, |_| true)
}

/// Like [`read_all`]. To save memory, large normal entries can lack their data, unless it `is_needed`.
///
/// # Errors
/// The same.
pub fn read_sparingly(
    fs: &dyn Fs,
    dir: &Path,
    start: &Snapshot,
    is_needed: fn(&[u8]) -> bool,
) -> Result<Contents> {
    let segments = open_for_read(fs, dir, segment::from_index(fs, dir, start.index())?)?;
    let mut replay = Replay::new(start).applied(u64::MAX);
    replay.is_needed = is_needed;
    ignore_torn_end(replay.read(&mut scan(dir, &segments)?))?;
    replay.finish()
}

/// Reads the entries from `index` on, even if the log has no record of a snapshot before them. This is for tools such
/// as `dump-logs`. Unlike the result of [`read_all`], the entries can have a gap, where the member received a snapshot
/// from a leader instead of entries.
///
/// # Errors
/// [`Error::NoSegment`] if the entry at `index` was purged, [`Error::MissingSegment`], [`Error::Corrupt`] and
/// [`Error::Disk`].
pub fn read_from(fs: &dyn Fs, dir: &Path, index: u64) -> Result<Contents> {
    let segments = open_for_read(fs, dir, segment::from_index(fs, dir, index)?)?;
    let mut scan = scan(dir, &segments)?;
    let mut contents = Contents::default();
    let mut read = || -> Result<()> {
        while let Some(record) = scan.next_record()? {
            match record {
                Record::Metadata(metadata) => contents.metadata = metadata,
                Record::State(state) => contents.hard_state = state,
                Record::Snapshot(_) => {}
                Record::Entry(entry) => {
                    // An entry replaces all entries from its index on.
                    let kept = contents.entries.partition_point(|old| old.index() < entry.index());
                    contents.entries.truncate(kept);
                    if entry.index() >= index {
                        contents.entries.push(entry);
                    }
                }
            }
        }
        Ok(())
    };
    ignore_torn_end(read())?;
    Ok(contents)
}

/// Checks each record of the log in `dir` from the snapshot `start` on. Fails if the log does not contain that
/// snapshot. Returns the last hard state (etcd `wal.go: Verify`).
///
/// The indexes of the entries are not checked, because they can have a gap where the member received a snapshot from a
/// leader. Only a read that starts at that snapshot, or at a later one, skips the gap.
///
/// # Errors
/// The same as [`read_all`].
pub fn verify(fs: &dyn Fs, dir: &Path, start: &Snapshot) -> Result<HardState> {
    let segments = open_for_read(fs, dir, segment::from_index(fs, dir, start.index())?)?;
    let mut replay = Replay::new(start);
    ignore_torn_end(replay.read_without_entries(&mut scan(dir, &segments)?))?;
    Ok(replay.finish()?.hard_state)
}

/// Returns the snapshot records of the log whose index is at most the last commit index, oldest first. A member starts
/// from the newest of them that it can use. A record with a higher index is omitted: the member has received that
/// snapshot, but crashed before its hard state reached the disk (etcd `wal.go: ValidSnapshotEntries`).
///
/// # Errors
/// `Error::NoSegment`, `Error::MissingSegment`, `Error::Corrupt` and `Error::Disk`.
pub fn valid_snapshot_entries(fs: &dyn Fs, dir: &Path) -> Result<Vec<Snapshot>> {
    committed_snapshots(fs, dir, segment::all(fs, dir)?)
}

/// Like [`valid_snapshot_entries`], but reads only the segments that a start from the snapshot at `index` needs.
///
/// # Errors
/// As for [`valid_snapshot_entries`].
pub fn valid_snapshot_entries_from(fs: &dyn Fs, dir: &Path, index: u64) -> Result<Vec<Snapshot>> {
    committed_snapshots(fs, dir, segment::from_index(fs, dir, index)?)
}

fn committed_snapshots(fs: &dyn Fs, dir: &Path, names: Vec<Name>) -> Result<Vec<Snapshot>> {
    let segments = open_for_read(fs, dir, names)?;
    let mut scan = scan(dir, &segments)?;
    let mut snapshots = Vec::new();
    let mut commit = 0;
    let mut read = || -> Result<()> {
        while let Some(record) = scan.next_record()? {
            match record {
                Record::Snapshot(snapshot) => snapshots.push(snapshot),
                Record::State(state) => commit = state.commit(),
                Record::Metadata(_) | Record::Entry(_) => {}
            }
        }
        Ok(())
    };
    ignore_torn_end(read())?;
    snapshots.retain(|snapshot| snapshot.index() <= commit);
    Ok(snapshots)
}

/// Returns true if `dir` contains a log.
///
/// # Errors
/// [`Error::Disk`].
pub fn exists(fs: &dyn Fs, dir: &Path) -> Result<bool> {
    Ok(!segment::list(fs, dir)?.is_empty())
}

/// Deletes the oldest segments in `dir` until `max` remain. Stops at the first locked segment, because an open log
/// locks the segments that it still needs. Returns the deleted paths (etcd `fileutil/purge.go`).
///
/// # Errors
/// [`Error::Disk`].
pub fn purge(fs: &dyn Fs, dir: &Path, max: usize) -> Result<Vec<PathBuf>> {
    let names = segment::list(fs, dir)?;
    let mut purged = Vec::new();
    for name in &names[..names.len().saturating_sub(max)] {
        let path = name.path(dir);
        let file = fs.open(&path, OpenMode::Write)?;
        match file.try_lock() {
            Ok(()) => fs.remove(&path)?,
            Err(e) if e.is_locked() => break,
            Err(e) => return Err(e.into()),
        }
        // Frees the space of a large file step by step, so that syncs of other files do not wait for it.
        file.free();
        tracing::info!(path = %path.display(), "purged log segment");
        purged.push(path);
    }
    if !purged.is_empty() {
        fs.sync_dir(dir)?;
    }
    Ok(purged)
}

fn open_for_read(fs: &dyn Fs, dir: &Path, names: Vec<Name>) -> Result<Vec<Segment>> {
    let open =
        |name: Name| Ok(Segment { name, file: fs.open(&name.path(dir), OpenMode::Read)?.into() });
    names.into_iter().map(open).collect()
}

fn scan<'a>(dir: &Path, segments: &'a [Segment]) -> Result<Scan<'a>> {
    Scan::new(segment::sources(dir, segments))
}

/// Treats a torn tail as the end of the log.
fn ignore_torn_end(read: Result<()>) -> Result<()> {
    match read {
        Err(Error::Torn { .. }) => Ok(()),
        read => read,
    }
}
