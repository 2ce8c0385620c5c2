//! Returns a store that does not open to the last commit before its damage. The caller replays the later entries.
//!
//! Files are set aside from the newest one backwards. So after a crash, the store has an earlier state or is still
//! damaged, and [`rewind`] can run again.

use crate::frame::{FrameKind, FrameScan, RaftPosition, ScanResult, usize_of};
use crate::open::{copy_path, list_all, lock, read_sealed};
use crate::sectors::read_sectors;
use crate::segment::{HEAD_BYTES, HeadState, Name, StoreFile};
use crate::{Error, Result};
use std::ops::Range;
use std::path::Path;
use vfs::{COPY_SYNC_BYTES, Fs, OpenMode};

/// Cuts the store in `dir` before the damage that keeps it from opening, and keeps the removed bytes in `.broken` files.
/// Returns the store's new index. Returns `None` and changes nothing if there is no such damage, if the index would be
/// below `index_min`, or if a rewrite may have removed records that were live at that index.
///
/// # Errors
/// [`Error::Locked`], [`Error::NewerFormat`], and disk errors.
pub fn rewind(fs: &dyn Fs, dir: &Path, index_min: u64) -> Result<Option<u64>> {
    let _lock = lock(fs, dir)?;
    let (names, replaced) = list_all(fs, dir)?;
    let (mut files, mut index_min) = (Vec::<StoreFile>::new(), index_min);
    for name in &names {
        if name.first != files.last().map_or(0, |file| file.name.last.saturating_add(1)) {
            break;
        }
        let file = StoreFile::open(fs, dir, *name, OpenMode::Read)?;
        let footer = unless_damaged(read_sealed(&file))?;
        if name.generation > 0 {
            match footer.as_ref().map(|footer| footer.position) {
                Some(RaftPosition { index, term: RaftPosition::REWRITE_TERM }) => {
                    index_min = index_min.max(index);
                }
                // The file does not record which index it needs, so only a cut before it is safe.
                _ => break,
            }
        }
        files.push(file);
        if footer.is_none() {
            break;
        }
    }
    while let Some(file) = files.pop().filter(|file| file.name.generation == 0) {
        let head = unless_damaged(file.check_head())?;
        let Some((end, index)) = last_commit(&file, head)? else { continue };
        let mut later: Vec<Name> = replaced.iter().chain(names.iter().rev()).copied().collect();
        later.retain(|name| name.first > file.name.last);
        let len = file.file.len()?;
        if index < index_min || (later.is_empty() && end == len && head.is_some()) {
            break;
        }
        // The copies come first, because they fail on a full disk. A new file also avoids bad sectors.
        let temporary = dir.join(format!("{}.tmp", file.name));
        let is_within_commit = head == Some(HeadState::WithinCommit);
        let head = if is_within_commit { file.name.head_within_commit() } else { file.name.head() };
        copy(fs, &head, &file, HEAD_BYTES as u64..end, &temporary)?;
        if end < len {
            copy(fs, &[], &file, end..len, &copy_path(fs, &file.path)?)?;
            fs.sync_dir(dir)?;
        }
        for path in later.iter().map(|name| name.path(dir)) {
            fs.rename(&path, &copy_path(fs, &path)?)?;
        }
        fs.rename(&temporary, &file.path)?;
        return Ok(Some(index));
    }
    Ok(None)
}

fn unless_damaged<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Err(Error::Corrupt { .. }) => Ok(None),
        result => result.map(Some),
    }
}

/// Returns the offset and the index after the last complete commit that precedes all damage in the frames.
fn last_commit(file: &StoreFile, head: Option<HeadState>) -> Result<Option<(u64, u64)>> {
    let mut scan =
        FrameScan::new(&*file.file, file.name.first, HEAD_BYTES as u64, file.file.len()?);
    let (mut last, mut previous_index) = (None, 0);
    while let ScanResult::Frame(frame) = scan.next()? {
        let index = frame.position.index;
        let is_complete = match frame.kind {
            // The first commit with an index can be an import whose members the next commit corrects, without an entry.
            FrameKind::Commit => previous_index > 0,
            FrameKind::Checkpoint => index > 0 && head == Some(HeadState::Valid),
            FrameKind::Part | FrameKind::Copied => false,
        };
        if is_complete {
            last = Some((scan.offset(), index));
        }
        previous_index = index;
    }
    Ok(last)
}

/// Creates a synced file with `head` and a range of another file. Removes it after an error.
fn copy(fs: &dyn Fs, head: &[u8], from: &StoreFile, range: Range<u64>, to: &Path) -> Result<()> {
    let write = || {
        let file = fs.open(to, OpenMode::Truncate)?;
        file.write_at(head, 0)?;
        for offset in range.clone().step_by(COPY_SYNC_BYTES) {
            let mut bytes = vec![0; COPY_SYNC_BYTES.min(usize_of(range.end - offset))];
            read_sectors(&*from.file, &mut bytes, offset)?;
            file.append(&bytes)?;
        }
        file.sync_data()
    };
    Ok(write().inspect_err(|_| drop(fs.remove(to)))?)
}
