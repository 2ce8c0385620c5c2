//! Opens a store: selects the valid files, finds the end of the last one, and restores the small buckets. A member
//! calls [`open`] at its start, and when it replaces the store by a snapshot.
//!
//! The store consists of segment files. A segment contains frames, which are the checksummed writes of the store, and
//! is sealed with a footer when it ends. The small buckets are all of etcd's buckets except the one with the revisions.
//! `docs/formats/terms.md` has further terms.
//!
//! Of all segments but the last, only the heads and footers are read, unless a footer is damaged. The last segment is
//! read completely, because it contains the latest state of the small buckets, and can end with an incomplete frame.
//!
//! A very large commit has frames in several segments. If its last frame is missing, its earlier frames (the parts) are
//! removed, with all segments that start within the commit. The parts are not copied, because the raft log still has
//! the commit. Copies could also fill the disk, if the process exits each time it replays that commit from the raft
//! log. As an exception, a copy is kept of the parts in a segment that also has a damaged frame.
//!
//! An incomplete frame is usually a write that a power failure interrupted. It is removed, and a copy is kept as
//! `<segment>.broken`, because a disk that has lost synced frames can look the same. If a later frame declares that the
//! damaged frame was synced, [`open`] returns an error and removes nothing.
//!
//! After a failed sync, Linux keeps the unwritten pages in its cache, and marks them as clean. So the frames that no
//! later frame declares as synced are written again, in place. Otherwise, no sync would bring them to the disk.

use crate::compact::Compactor;
use crate::flush::{Flusher, add_frame};
use crate::footer::{Footer, FooterBuilder};
use crate::frame::{FrameKind, FrameRef, FrameScan, RaftPosition, ScanResult};
use crate::owner::{set_foreign_aside, update_labels};
use crate::record::Kind;
use crate::restore::Restored;
use crate::segment::{HEAD_BYTES, HeadState, Name, StoreFile, remove_unused};
use crate::shared::{Shared, Slot};
use crate::store::{Resume, Store};
use crate::{Buckets, Error, Options, Reader, Result, Revision};
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use vfs::{COPY_SYNC_BYTES, File, Fs, OpenMode, Operation, copy_tail, unused_name};

/// The components of an open store.
#[derive(Debug)]
pub struct Opened {
    /// The writer, for the stage that applies raft entries.
    pub store: Store,
    /// The reader, for all threads.
    pub reader: Reader,
    /// Writes the files in the background.
    pub flusher: Flusher,
    /// Rewrites segments with unused records, on the flusher's thread or another one.
    pub compactor: Compactor,
    /// All revisions, for building the index.
    pub restored: Restored,
}

/// Opens the store in `dir`, or creates an empty one.
///
/// # Errors
/// [`Error::Locked`], [`Error::Corrupt`], [`Error::NewerFormat`], [`Error::MissingSegment`], and
/// disk errors.
///
/// # Panics
/// If an option is out of range.
pub fn open(fs: Arc<dyn Fs>, dir: &Path, options: Options) -> Result<Opened> {
    assert!((1..1 << 30).contains(&options.segment_bytes), "`segment_bytes` is out of range");
    assert!(
        (1..=512 << 20).contains(&options.commit_part_bytes),
        "`commit_part_bytes` is out of range"
    );
    assert!((1..=100).contains(&options.rewrite_percent), "`rewrite_percent` is out of range");
    fs.create_dir_all(dir)?;
    let lock = lock(&*fs, dir)?;
    let (mut names, replaced) = list(&*fs, dir)?;
    let tail = open_tail(&*fs, dir, &mut names)?;
    let mut slots = BTreeMap::new();
    let mut cursors = Vec::new();
    let mut resume = Resume {
        segment: 0,
        offset: 0,
        checkpoint_index: 0,
        buckets: Buckets::default(),
        position: RaftPosition::default(),
        last_revision: Revision::default(),
    };
    let index = tail.as_ref().map_or(0, |tail| tail.footer.position.index);
    for name in names {
        let segment = Arc::new(StoreFile::open(&*fs, dir, name, OpenMode::Read)?);
        let footer = read_sealed(&segment)?;
        if footer.position.index > index {
            // The end of the store is lost, and a replay would lack the records that the rewrite has removed.
            let expected = format!("a store that includes entry {}", footer.position.index);
            let found = format!("one that ends at entry {index}");
            return Err(segment.corrupt(footer.frames_end, &expected, found));
        }
        resume.last_revision = resume.last_revision.max(footer.last_revision);
        cursors.push((segment.path.clone(), footer.cursor(name.first)));
        // `moved` is only set when a rewrite moves records of the open store to other offsets.
        slots.insert(name.first, Slot { segment, moved: None });
    }
    let (mut unsealed, mut unsealed_footer) = (None, FooterBuilder::default());
    if let Some(tail) = tail {
        let segment = Arc::new(tail.segment);
        let number = segment.name.first;
        resume.last_revision = resume.last_revision.max(tail.footer.last_revision);
        // New frames are appended to the last segment only if it is unsealed and has the current format. The flusher
        // seals an unsealed segment of an older format before it creates the next segment.
        let continues = !tail.sealed && !tail.has_older_format;
        resume.segment = segment.name.last + u32::from(!continues);
        resume.offset = if continues { offset_of(tail.footer.frames_end) } else { 0 };
        resume.checkpoint_index = tail.checkpoint_index;
        (resume.buckets, resume.position) = (tail.buckets, tail.footer.position);
        cursors.push((segment.path.clone(), tail.footer.cursor(number)));
        slots.insert(number, Slot { segment: Arc::clone(&segment), moved: None });
        if !tail.sealed {
            (unsealed, unsealed_footer) = (Some(segment), tail.builder);
        }
    }
    // Remove the files that a rewrite has replaced. This is done only now, after the files that replace them were
    // opened without an error.
    for name in &replaced {
        remove_unused(&*fs, &name.path(dir));
    }
    if !replaced.is_empty() {
        fs.sync_dir(dir)?;
    }
    update_labels(&*fs, dir);
    let shared = Arc::new(Shared::new(slots, resume.position.index));
    shared.set_durable(resume.segment, u64::from(resume.offset));
    let lock: Arc<dyn File> = lock.into();
    let handles = (Arc::clone(&fs), dir.to_owned(), Arc::clone(&shared), lock);
    let compactor = Compactor::new(handles.clone(), options);
    let flusher = Flusher::new(handles, unsealed, unsealed_footer, resume.position);
    Ok(Opened {
        store: Store::new(Arc::clone(&shared), options, resume),
        reader: Reader::new(shared),
        flusher,
        compactor,
        restored: Restored::new(cursors)?,
    })
}

/// Locks the store until the returned file is dropped.
pub(crate) fn lock(fs: &dyn Fs, dir: &Path) -> Result<Box<dyn File>> {
    let lock = fs.open(&dir.join("lock"), OpenMode::Create)?;
    lock.try_lock().map_err(|error| {
        if error.is_locked() { Error::Locked { dir: dir.to_owned() } } else { error.into() }
    })?;
    Ok(lock)
}

fn offset_of(frames_end: u64) -> u32 {
    u32::try_from(frames_end).expect("segments are smaller than 4 GiB")
}

/// Returns two lists: the valid files in ascending order, and the older files that a rewrite (`compact`) has replaced
/// by valid ones. Removes the files of unfinished rewrites, and sets those of other stores aside.
pub(crate) fn list_all(fs: &dyn Fs, dir: &Path) -> Result<(Vec<Name>, Vec<Name>)> {
    set_foreign_aside(fs, dir)?;
    let mut names = Vec::new();
    for name in fs.read_dir(dir)? {
        if name.ends_with(".tmp") {
            remove_unused(fs, &dir.join(&name));
        }
        names.extend(Name::parse(&name));
    }
    let is_replaced = |name: &Name| names.iter().any(|other| other.replaces(*name));
    let (replaced, mut kept): (Vec<_>, Vec<_>) = names.iter().copied().partition(is_replaced);
    kept.sort_unstable();
    Ok((kept, replaced))
}

/// Like [`list_all`], but returns an error if a segment number is missing.
fn list(fs: &dyn Fs, dir: &Path) -> Result<(Vec<Name>, Vec<Name>)> {
    let (kept, replaced) = list_all(fs, dir)?;
    // The first segment of a store has number 0, and a rewrite keeps the numbers of the segments
    // that it combines.
    let mut expected = 0;
    for name in &kept {
        if name.first != expected {
            let found = name.first;
            return Err(Error::MissingSegment { dir: dir.to_owned(), expected, found });
        }
        expected = name.last.saturating_add(1);
    }
    Ok((kept, replaced))
}

/// Reads the footer of a segment that is not the last one, and stores the sizes from the footer in `segment`.
pub(crate) fn read_sealed(segment: &StoreFile) -> Result<Footer> {
    match segment.check_head() {
        Ok(HeadState::Unwritten) => {
            return Err(segment.corrupt(0, "a segment header", "an empty file"));
        }
        // The CRCs of the footer and the frames also prove to which segment the file belongs.
        Err(error) if error.is_damage() => _ = segment.damage.lock().add(0, &error),
        head => _ = head?,
    }
    let (first, len) = (segment.name.first, segment.file.len()?);
    let footer = match Footer::read(&*segment.file, first, len)? {
        Some(footer) => footer,
        None => rebuild_footer(segment, len)?,
    };
    segment.set_frames_end(footer.frames_end);
    segment.set_revision_bytes(footer.revision_bytes);
    Ok(footer)
}

/// Computes the content of a damaged footer from the frames, without changing the file. Returns an error unless all
/// frames are intact and the remains of the footer confirm where the frames end.
fn rebuild_footer(segment: &StoreFile, len: u64) -> Result<Footer> {
    let first = segment.name.first;
    let mut builder = FooterBuilder::default();
    let mut position = RaftPosition::default();
    let mut scan = FrameScan::new(&*segment.file, first, HEAD_BYTES as u64, len);
    let (offset, found) = loop {
        let offset = scan.offset();
        match scan.next()? {
            ScanResult::Frame(frame) => {
                add_frame(&mut builder, segment, &frame)?;
                position = frame.position;
            }
            ScanResult::End => break (offset, "the end of the file"),
            // The first bytes of the footer can be damaged too.
            ScanResult::Damage(found) => break (offset, found),
        }
    };
    if !Footer::begins_at(&*segment.file, first, offset, len)? {
        return Err(segment.corrupt(offset, "a frame or a footer", found));
    }
    // Manual (damage): A file was damaged. The member has repaired the file, or does not need it.
    // Remedy: Check the disk.
    tracing::warn!(path = %segment.path.display(), offset, "footer is damaged");
    segment.damage.lock().add(offset, &segment.corrupt(offset, "a footer", "other bytes"));
    Ok(builder.finish(position, offset))
}

/// The content of the last segment.
struct LastSegment {
    segment: StoreFile,
    buckets: Buckets,
    checkpoint_index: u64,
    /// The footer for the frames that were read, for building the index. The file has a footer only if `sealed` is set.
    footer: Footer,
    /// The same data as in `footer`. The flusher adds the revisions of further frames.
    builder: FooterBuilder,
    /// The file already has a valid footer.
    sealed: bool,
    /// Format: the file has an earlier format, so nothing is appended to it.
    has_older_format: bool,
}

/// Removes the last segment from `names` and reads it. If the segment has no readable frame, or lies entirely within an
/// incomplete commit, deletes or renames its file and continues with the previous segment. Returns `None` if no segment
/// is left.
fn open_tail(fs: &dyn Fs, dir: &Path, names: &mut Vec<Name>) -> Result<Option<LastSegment>> {
    while let Some(name) = names.pop() {
        let segment = StoreFile::open(fs, dir, name, OpenMode::Write)?;
        let head = segment.check_head()?;
        if head != HeadState::Unwritten
            && let Some(tail) = read_tail(fs, segment, head)?
        {
            return Ok(Some(tail));
        }
        remove_unreadable(fs, dir, name)?;
    }
    Ok(None)
}

/// Deletes the file of a segment if it has no data after its head. Otherwise, renames the file, so that its data is
/// kept.
fn remove_unreadable(fs: &dyn Fs, dir: &Path, name: Name) -> Result<()> {
    let path = name.path(dir);
    let file = fs.open(&path, OpenMode::Read)?;
    if file.len()? > HEAD_BYTES as u64 {
        let new_path = copy_path(fs, &path)?;
        // Manual: like "truncated an incomplete write at the end of the log".
        tracing::warn!(
            path = %new_path.display(),
            "renamed a segment without a readable frame: it was never synced, or is damaged"
        );
        fs.rename(&path, &new_path)?;
    } else {
        tracing::info!(segment = %name, "removing an empty segment");
        fs.remove(&path)?;
        fs.sync_dir(dir)?;
    }
    Ok(())
}

/// Returns an unused path for the unreadable data of a segment: `<segment>.broken`, with a number if that file exists.
pub(crate) fn copy_path(fs: &dyn Fs, segment: &Path) -> Result<PathBuf> {
    let mut name = segment.as_os_str().to_owned();
    name.push(".broken");
    Ok(unused_name(fs, Path::new(&name))?)
}

/// Truncates the last segment at `offset`, where an incomplete write starts. Before this, a copy of the removed bytes
/// is made durable. If they are all zero or the disk is full, they are removed without a copy. Any other error of the
/// copy prevents the start, because the bytes may exist nowhere else.
fn truncate_torn(fs: &dyn Fs, segment: &StoreFile, offset: u64) -> Result<()> {
    let copy = copy_path(fs, &segment.path)?;
    let path = segment.path.display();
    let copied = copy_tail(fs, &*segment.file, offset, &copy).and_then(|has_copy| {
        if has_copy {
            fs.sync_dir(copy.parent().expect("it is in the directory of the store"))?;
        }
        Ok(has_copy)
    });
    match copied {
        Ok(true) => {
            let copy = copy.display();
            // Manual: like "truncated an incomplete write at the end of the log".
            tracing::warn!(%path, offset, aside = %copy, "truncating an incomplete write; a copy of it is kept");
        }
        Ok(false) => tracing::info!(%path, offset, "truncating an incomplete write"),
        Err(error) if error.is_no_space() => {
            let error = go::error_text(&error);
            // Manual (disks): The member removed an incomplete write at the end of a file, without a copy for investigations.
            // Remedy: Free space.
            tracing::warn!(%path, offset, error, "the disk is full: truncating an incomplete write without a copy");
        }
        Err(error) => return Err(error.into()),
    }
    Ok(segment.file.set_len(offset)?)
}

/// Reads a whole segment, removes an incomplete frame, commit or footer at its end, and syncs the file. Returns `None`
/// if the segment has no complete frame, or lies entirely within an incomplete commit.
fn read_tail(fs: &dyn Fs, segment: StoreFile, head: HeadState) -> Result<Option<LastSegment>> {
    let (first, len) = (segment.name.first, segment.file.len()?);
    let mut builder = FooterBuilder::default();
    let (mut buckets, mut position, mut frames) = (Buckets::default(), RaftPosition::default(), 0);
    let mut scan = FrameScan::new(&*segment.file, first, HEAD_BYTES as u64, len);
    let (mut has_footer_magic, mut is_damaged, mut checkpoint_index) = (false, false, 0);
    // The offset at which an unfinished commit with several frames starts in this segment. It is reset to `None` when
    // the last frame of that commit is read.
    let mut commit_start = (head == HeadState::WithinCommit).then_some(HEAD_BYTES as u64);
    // The offsets of the frames that no later frame declares as durable. The declared offset itself is unchecked input,
    // and could lie within a frame.
    let mut unsynced = VecDeque::new();
    let offset = loop {
        let offset = scan.offset();
        match scan.next()? {
            ScanResult::Frame(frame) => {
                if frames == 0 && frame.kind != FrameKind::Checkpoint {
                    // A new segment starts with a checkpoint: a copy of all small buckets. So this
                    // file was written by a rewrite, which removes the checkpoint because a later
                    // segment has one. That later segment is missing, and with it the small buckets.
                    let found = "a rewritten segment: a later segment file is missing";
                    return Err(segment.corrupt(offset, "a checkpoint frame", found));
                }
                match frame.kind {
                    FrameKind::Part => _ = commit_start.get_or_insert(offset),
                    FrameKind::Commit => commit_start = None,
                    FrameKind::Checkpoint => checkpoint_index = frame.position.index,
                    FrameKind::Copied => {}
                }
                add_frame(&mut builder, &segment, &frame)?;
                apply(&mut buckets, &frame);
                unsynced.push_back(offset);
                while unsynced.get(1).is_some_and(|end| *end <= frame.durable.into()) {
                    unsynced.pop_front();
                }
                (position, frames) = (frame.position, frames + 1);
            }
            ScanResult::End => {
                // The scan ends before the end of the file only if it has found the magic number of a footer.
                has_footer_magic = offset < len;
                break offset;
            }
            ScanResult::Damage(found) => {
                check_torn(&mut scan, &segment, offset, found)?;
                is_damaged = true;
                break offset;
            }
        }
    };
    if frames == 0 && !has_footer_magic {
        return Ok(None);
    }
    if frames == 0 {
        // A footer without frames is also the result of a rewrite, so a later segment is missing.
        // Return this error before truncating the file. Otherwise, the next start would remove the
        // file as an empty segment, and open an older state.
        let found = "a rewritten segment: a later segment file is missing";
        return Err(segment.corrupt(offset, "a checkpoint frame", found));
    }
    if let Some(start) = commit_start {
        let path = segment.path.display();
        tracing::info!(%path, offset = start, "removing an incomplete commit");
        if is_damaged {
            truncate_torn(fs, &segment, start)?;
        } else {
            segment.file.set_len(start)?;
        }
        // `builder` and `buckets` include the removed parts, so the remaining frames are read again.
        return if start == HEAD_BYTES as u64 { Ok(None) } else { read_tail(fs, segment, head) };
    }
    let footer =
        Footer::read(&*segment.file, first, len)?.filter(|footer| footer.frames_end == offset);
    let sealed = footer.is_some();
    if let Some(footer) = footer {
        footer.write(&*segment.file, first)?;
    } else if offset < len {
        truncate_torn(fs, &segment, offset)?;
    }
    // The store continues from data that may exist only in the page cache, so it must become durable.
    write_again(&segment, unsynced[0]..offset)?;
    segment.file.sync_data()?;
    let footer = builder.finish(position, offset);
    segment.set_frames_end(offset);
    // For an unsealed segment, the flusher sets this size when it writes the footer.
    segment.set_revision_bytes(if sealed { footer.revision_bytes } else { 0 });
    segment.set_written_revision_bytes(footer.revision_bytes);
    let has_older_format = head == HeadState::Older;
    Ok(Some(LastSegment {
        segment,
        buckets,
        checkpoint_index,
        footer,
        builder,
        sealed,
        has_older_format,
    }))
}

/// Writes the checked frames in `range` again, without a sync. The system can evict an unwritten page at any time, so
/// this checks them a second time, and writes only the bytes that it has checked.
///
/// Each error is a failed write, and no damage: the next start finds out what the disk has.
fn write_again(segment: &StoreFile, range: Range<u64>) -> vfs::Result<()> {
    let mut scan = FrameScan::new(&*segment.file, segment.name.first, range.start, range.end);
    let mut checked = Vec::new();
    while scan.offset() < range.end {
        let offset = scan.offset();
        if let Err(error) = scan.next_written(segment) {
            let reason = format!("a second read has another result: {}", go::error_text(&error));
            return Err(vfs::Error::new(Operation::Write, &segment.path, io::Error::other(reason)));
        }
        checked.extend_from_slice(scan.last_frame(offset));
        if scan.offset() == range.end || checked.len() >= COPY_SYNC_BYTES {
            segment.file.write_at(&checked, scan.offset() - checked.len() as u64)?;
            checked.clear();
        }
    }
    Ok(())
}

/// Returns an error if a later frame declares that the bytes at `offset` were synced. Then the damage there cannot be a
/// write that a power failure interrupted.
fn check_torn(
    scan: &mut FrameScan<'_>,
    segment: &StoreFile,
    offset: u64,
    found: &'static str,
) -> Result<()> {
    scan.seek(offset + 1);
    while let Some(candidate) = scan.search()? {
        match scan.next()? {
            ScanResult::Frame(frame) if u64::from(frame.durable) > offset => {
                return Err(segment.corrupt(offset, "a synced frame", found));
            }
            ScanResult::Frame(_) => {}
            ScanResult::End | ScanResult::Damage(_) => scan.seek(candidate + 1),
        }
    }
    Ok(())
}

/// Applies the changes of a frame to the small buckets.
fn apply(buckets: &mut Buckets, frame: &FrameRef<'_>) {
    if frame.kind == FrameKind::Checkpoint {
        buckets.clear();
    }
    for (_, record) in frame.records() {
        match record.kind {
            Kind::Revision => {}
            Kind::Set(bucket) => buckets.set(bucket, record.key, record.value),
            Kind::Delete(bucket) => buckets.delete(bucket, record.key),
        }
    }
}

#[cfg(test)]
mod tests;
