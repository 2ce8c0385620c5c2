//! [`MemFs`], a file system in memory for tests. It tracks which data is synced, and can simulate power failures and
//! errors.
//!
//! ```text
//! file       durable bytes --- changes since the last sync ---> live bytes
//! directory  durable entries - entry changes since its sync --> live entries
//! ```
//! Reads return the live state. [`MemFs::crash`] returns the state after a power failure, which is random within these
//! rules:
//! - Each sector (512 bytes) of a file keeps the first n of its unsynced changes, where n is chosen separately for each
//!   sector. So writes can be lost, torn or reordered.
//! - A directory keeps the first n of its unsynced changes, because journaling file systems write them in order.
//! - If the entry of a directory is lost, so are all files in the directory, even if they were synced.
//! - A sector is never partially written. The format of the write-ahead log also assumes this.
//! - After a failed sync, as on Linux, the unsynced sectors of the file stay readable, but later syncs skip them until
//!   they are written again.
//!
//! Time is not simulated. A test can flip bits with [`MemFs::damage`]. The `seed` argument of `crash`
//! determines all random choices.

mod disk;
mod random;

use crate::read_retries::wait_for_retry;
use crate::{Error, File, Fs, OpenMode, Operation, Result};
pub use disk::FileAccess;
use disk::{
    Change, DirNode, Disk, EntryChange, Fault, FileNode, Node, NodeId, ROOT, names, sectors,
};
use random::Random;
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};

/// Number of bytes that a disk writes either completely or not at all.
pub const SECTOR_BYTES: usize = 512;

/// A file system in memory. Clones share the same data. [`MemFs::duplicate`] creates an independent copy.
#[derive(Clone, Debug)]
pub struct MemFs {
    disk: Arc<Mutex<Disk>>,
}

impl MemFs {
    /// Creates a file system with an empty root directory.
    #[must_use]
    pub fn new() -> Self {
        let mut nodes = BTreeMap::new();
        nodes.insert(ROOT, Node::Dir(DirNode::default()));
        Self::with_nodes(nodes, ROOT + 1, false)
    }

    /// Returns the number of *counted* operations so far. These are the ones that can change the state after a crash:
    /// creating, writing, changing lengths, syncing, renaming and removing. Reading is not counted.
    #[must_use]
    pub fn operations(&self) -> u64 {
        self.lock().operations
    }

    /// Makes the `n`-th counted operation after this call fail once; 1 is the next one. A failing write still writes
    /// the first half of its bytes. This replaces a failure that was planned earlier with this method, `fail_nth_with`,
    /// `fail_nth_sync` or `fail_power_after`.
    pub fn fail_nth(&self, n: u64) {
        self.fail_nth_with(n, io::ErrorKind::Other);
    }

    /// Like [`MemFs::fail_nth`], with an error of the given kind, such as [`io::ErrorKind::StorageFull`].
    pub fn fail_nth_with(&self, n: u64, kind: io::ErrorKind) {
        let mut disk = self.lock();
        disk.fault = Fault::Once { at: disk.operations + n, kind };
    }

    /// Makes [`File::is_cached`] return false.
    pub fn disable_cache(&self) {
        self.lock().has_no_cache = true;
    }

    /// Starts to record the reads, writes, length changes and syncs of files, for [`MemFs::recorded`].
    pub fn record(&self) {
        self.lock().recording = Some(Vec::new());
    }

    /// Removes and returns the operations on files that were recorded since the last call, or since [`MemFs::record`].
    /// Without `record`, there are none.
    #[must_use]
    pub fn recorded(&self) -> Vec<FileAccess> {
        self.lock().recording.as_mut().map(std::mem::take).unwrap_or_default()
    }

    /// Makes the `n`-th sync of any file after this call fail once, without syncing anything; 1 is the next one. Syncs
    /// of directories do not count.
    pub fn fail_nth_sync(&self, n: u64) {
        self.lock().fault = Fault::Sync { nth: n };
    }

    /// Makes all later reads of the file at `path` fail, as with a bad sector.
    ///
    /// # Panics
    /// If there is no such file.
    pub fn fail_reads(&self, path: &Path) {
        let mut disk = self.lock();
        let id = disk.find(path).expect("the file exists");
        disk.file(id).unreadable = true;
    }

    /// Makes reads of the sector at `offset` fail with [`Error::is_unreadable`], until the sector is written or
    /// truncated. The sector stays bad after a crash or a rename. Does nothing beyond the end of the file.
    ///
    /// # Panics
    /// If there is no such file.
    pub fn make_unreadable(&self, path: &Path, offset: u64) {
        let mut disk = self.lock();
        let id = disk.find(path).expect("the file exists");
        if to_usize(offset) < disk.file(id).live.len() {
            disk.file(id).bad_sectors.insert(to_usize(offset) / SECTOR_BYTES);
        }
    }

    /// Makes the next `count` reads of any file fail with [`Error::is_unreadable`], as while a network volume is away.
    pub fn fail_next_reads(&self, count: u64) {
        self.lock().failing_reads = count;
    }

    /// Overwrites the durable and the live content at `offset`, and syncs nothing. Ignores bytes beyond the end.
    ///
    /// # Panics
    /// If there is no such file.
    pub fn damage(&self, path: &Path, offset: u64, bytes: &[u8]) {
        let mut disk = self.lock();
        let id = disk.find(path).expect("the file exists");
        disk.file(id).damage(to_usize(offset), bytes);
    }

    /// Sets whether the disk is full. If so, creating a file or directory and extending a file fail with
    /// [`Error::is_no_space`], also after a crash.
    pub fn set_full(&self, full: bool) {
        self.lock().full = full;
    }

    /// Sets the free space that a disk reports unless it is full. Writes neither change nor obey it.
    pub fn set_free_bytes(&self, bytes: Option<u64>) {
        self.lock().free_bytes = bytes;
    }

    /// Sets the space that [`Fs::release_space`] adds to the free space.
    pub fn set_unreleased_bytes(&self, bytes: u64) {
        self.lock().unreleased_bytes = bytes;
    }

    /// Sets whether removals fail, as those of open files do on a network file system.
    pub fn set_removals_fail(&self, fail: bool) {
        self.lock().removals_fail = fail;
    }

    /// Makes all later attempts to lock a file fail, as on a network file system without locks.
    pub fn fail_locks(&self) {
        self.lock().supports_locks = false;
    }

    /// Simulates a power failure after `n` more counted operations: all later ones fail. If the first failing operation
    /// writes to an open file or changes its length, this change can partially or completely survive [`MemFs::crash`].
    pub fn fail_power_after(&self, n: u64) {
        let mut disk = self.lock();
        disk.fault = Fault::PowerFailure { after: disk.operations + n };
    }

    /// Returns true if [`MemFs::fail_power_after`] has planned or caused a power failure. Then only [`MemFs::crash`]
    /// returns a disk that works.
    #[must_use]
    pub fn loses_power(&self) -> bool {
        matches!(self.lock().fault, Fault::PowerFailure { .. })
    }

    /// Returns the file system after a power failure at this moment. The original is not changed.
    #[must_use]
    pub fn crash(&self, seed: u64) -> Self {
        let mut random = Random::new(seed);
        // Some crashes lose all pending changes, some lose none, and most lose a part. The extremes find different
        // bugs. A change survives with the probability `survival_per_256` / 256.
        let survival_per_256 = [0, 256, 128, 230, 26][random.below(5)];
        let disk = self.lock();
        let nodes = disk
            .nodes
            .iter()
            .map(|(id, node)| (*id, node.after_crash(survival_per_256, &mut random)))
            .collect();
        Self::with_nodes(nodes, disk.next, disk.full)
    }

    /// Returns an independent copy of the live state, with everything synced and no locks.
    #[must_use]
    pub fn duplicate(&self) -> Self {
        let disk = self.lock();
        let nodes = disk.nodes.iter().map(|(id, node)| (*id, node.synced_copy())).collect();
        Self::with_nodes(nodes, disk.next, disk.full)
    }

    fn with_nodes(nodes: BTreeMap<NodeId, Node>, next: NodeId, full: bool) -> Self {
        let (operations, fault, supports_locks, recording) = (0, Fault::None, true, None);
        let disk = Disk {
            nodes,
            next,
            operations,
            fault,
            supports_locks,
            removals_fail: false,
            full,
            free_bytes: None,
            unreleased_bytes: 0,
            recording,
            failing_reads: 0,
            has_no_cache: false,
        };
        Self { disk: Arc::new(Mutex::new(disk)) }
    }

    fn lock(&self) -> MutexGuard<'_, Disk> {
        self.disk.lock().expect("no thread panics while it has the lock")
    }
}

impl Default for MemFs {
    fn default() -> Self {
        Self::new()
    }
}

impl Fs for MemFs {
    fn open(&self, path: &Path, mode: OpenMode) -> Result<Box<dyn File>> {
        let failed = |kind: io::ErrorKind| Error::new(Operation::Open, path, kind.into());
        let mut disk = self.lock();
        let (dir, name) = disk.parent_and_name(path).map_err(failed)?;
        let found = disk.dir(dir).live.get(&name).copied();
        if found.is_some_and(|id| matches!(disk.nodes[&id], Node::Dir(_))) {
            return Err(failed(io::ErrorKind::IsADirectory));
        }
        let id = match (found, mode) {
            (Some(_), OpenMode::CreateNew) => return Err(failed(io::ErrorKind::AlreadyExists)),
            (None, OpenMode::Read | OpenMode::Write) => {
                return Err(failed(io::ErrorKind::NotFound));
            }
            (Some(id), OpenMode::Truncate) => {
                disk.count_or_fail(Operation::Open, path)?;
                disk.file(id).change(Change::SetLen(0));
                id
            }
            (Some(id), _) => id,
            (None, _) => {
                disk.check_space(Operation::Open, path)?;
                disk.count_or_fail(Operation::Open, path)?;
                let id = disk.add(Node::File(FileNode::default()));
                disk.dir(dir).change(EntryChange::Link(name, id));
                id
            }
        };
        drop(disk);
        Ok(Box::new(MemFile {
            fs: self.clone(),
            id,
            path: path.to_owned(),
            read_only: mode == OpenMode::Read,
            owns_file_lock: Mutex::new(false),
        }))
    }

    fn free_bytes(&self, _dir: &Path) -> Option<u64> {
        let disk = self.lock();
        if disk.full { Some(0) } else { disk.free_bytes }
    }

    fn release_space(&self, _dir: &Path) {
        let mut disk = self.lock();
        let released = std::mem::take(&mut disk.unreleased_bytes);
        disk.free_bytes = disk.free_bytes.map(|free| free + released);
    }

    fn create_dir_all(&self, path: &Path) -> Result<()> {
        let mut disk = self.lock();
        let mut dir = ROOT;
        for name in names(path) {
            dir = match disk.dir(dir).live.get(&name).copied() {
                Some(id) if matches!(disk.nodes[&id], Node::Dir(_)) => id,
                Some(_) => {
                    let kind = io::ErrorKind::NotADirectory;
                    return Err(Error::new(Operation::CreateDir, path, kind.into()));
                }
                None => {
                    disk.check_space(Operation::CreateDir, path)?;
                    disk.count_or_fail(Operation::CreateDir, path)?;
                    let id = disk.add(Node::Dir(DirNode::default()));
                    disk.dir(dir).change(EntryChange::Link(name, id));
                    disk.count_or_fail(Operation::SyncDir, path)?;
                    disk.dir(dir).sync();
                    id
                }
            };
        }
        Ok(())
    }

    fn read_dir(&self, path: &Path) -> Result<Vec<String>> {
        let mut disk = self.lock();
        let dir = disk.find_dir(Operation::ReadDir, path)?;
        Ok(disk.dir(dir).live.keys().cloned().collect())
    }

    fn rename(&self, from: &Path, to: &Path) -> Result<()> {
        let failed = |kind: io::ErrorKind| Error::new(Operation::Rename, from, kind.into());
        let mut disk = self.lock();
        let (from_dir, from_name) = disk.parent_and_name(from).map_err(failed)?;
        let (to_dir, to_name) = disk.parent_and_name(to).map_err(failed)?;
        let Some(id) = disk.dir(from_dir).live.get(&from_name).copied() else {
            return Err(failed(io::ErrorKind::NotFound));
        };
        disk.count_or_fail(Operation::Rename, from)?;
        if from_dir == to_dir {
            disk.dir(to_dir).change(EntryChange::Rename(from_name, to_name));
        } else {
            disk.dir(to_dir).change(EntryChange::Link(to_name, id));
            disk.dir(from_dir).change(EntryChange::Unlink(from_name));
        }
        disk.count_or_fail(Operation::SyncDir, to)?;
        disk.dir(to_dir).sync();
        disk.dir(from_dir).sync();
        Ok(())
    }

    fn remove(&self, path: &Path) -> Result<()> {
        self.unlink(path, false)
    }

    fn remove_dir_all(&self, path: &Path) -> Result<()> {
        self.unlink(path, true)
    }

    fn sync_dir(&self, path: &Path) -> Result<()> {
        let mut disk = self.lock();
        let dir = disk.find_dir(Operation::SyncDir, path)?;
        disk.count_or_fail(Operation::SyncDir, path)?;
        disk.dir(dir).sync();
        Ok(())
    }

    fn exists(&self, path: &Path) -> Result<bool> {
        Ok(self.lock().find(path).is_some())
    }
}

impl MemFs {
    /// Removes the entry at `path`, which must be a directory if `expects_dir` is true, and a file otherwise.
    fn unlink(&self, path: &Path, expects_dir: bool) -> Result<()> {
        let failed = |kind: io::ErrorKind| Error::new(Operation::Remove, path, kind.into());
        let mut disk = self.lock();
        if disk.removals_fail && disk.find(path).is_some() {
            return Err(failed(io::ErrorKind::ResourceBusy));
        }
        let (dir, name) = disk.parent_and_name(path).map_err(failed)?;
        let id = disk.dir(dir).live.get(&name).copied();
        match id.map(|id| matches!(disk.nodes[&id], Node::Dir(_))) {
            None => return Err(failed(io::ErrorKind::NotFound)),
            Some(is_dir) if is_dir != expects_dir => {
                return Err(failed(io::ErrorKind::InvalidInput));
            }
            Some(_) => {}
        }
        disk.count_or_fail(Operation::Remove, path)?;
        disk.dir(dir).change(EntryChange::Unlink(name));
        Ok(())
    }
}

/// An open file. It stays usable after it is renamed or removed, as on a real disk.
#[derive(Debug)]
struct MemFile {
    fs: MemFs,
    id: NodeId,
    path: PathBuf,
    read_only: bool,
    /// Whether this handle has locked the file with `try_lock`.
    owns_file_lock: Mutex<bool>,
}

impl MemFile {
    /// Adds an operation to the recording, if there is one.
    fn record_access(&self, operation: Operation, offset: usize, bytes: usize) {
        if let Some(recording) = &mut self.fs.lock().recording {
            let (path, offset) = (self.path.clone(), offset as u64);
            recording.push(FileAccess { operation, path, offset, bytes });
        }
    }

    /// Counts a change of this file and applies it. If `Disk::count_or_fail` returns a planned failure, the change can
    /// still be applied in part or completely, see [`MemFs::fail_nth`] and [`MemFs::fail_power_after`].
    fn change(&self, operation: Operation, change: Change) -> Result<()> {
        if self.read_only {
            let kind = io::ErrorKind::PermissionDenied;
            return Err(Error::new(operation, &self.path, kind.into()));
        }
        let offset_and_bytes = match &change {
            Change::Write(offset, bytes) => (*offset, bytes.len()),
            Change::SetLen(len) => (0, *len),
        };
        let (offset, bytes) = offset_and_bytes;
        self.record_access(operation, offset, bytes);
        let mut disk = self.fs.lock();
        if offset + bytes > disk.file(self.id).live.len() {
            disk.check_space(operation, &self.path)?;
        }
        let result = disk.count_or_fail(operation, &self.path);
        match (result.is_ok(), change, &disk.fault) {
            (true, change, _) => disk.file(self.id).change(change),
            (false, Change::Write(offset, mut bytes), Fault::Once { .. }) => {
                bytes.truncate(bytes.len() / 2);
                disk.file(self.id).change(Change::Write(offset, bytes));
            }
            // This is the change during which the power failed. Later ones do not reach the disk.
            (false, change, Fault::PowerFailure { after }) if disk.operations == after + 1 => {
                disk.file(self.id).change(change);
            }
            (false, ..) => {}
        }
        result
    }

    fn sync(&self) -> Result<()> {
        self.record_access(Operation::Sync, 0, 0);
        let mut disk = self.fs.lock();
        let result = disk.count_or_fail(Operation::Sync, &self.path);
        match result {
            Ok(()) => disk.file(self.id).sync(),
            Err(_) => disk.file(self.id).fail_sync(),
        }
        result
    }
}

impl File for MemFile {
    fn len(&self) -> Result<u64> {
        Ok(self.fs.lock().file(self.id).live.len() as u64)
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> Result<usize> {
        self.record_access(Operation::Read, to_usize(offset), buffer.len());
        let mut disk = self.fs.lock();
        let bad_sector = || Error::new(Operation::Read, &self.path, nix::errno::Errno::EIO.into());
        while disk.failing_reads > 0 {
            disk.failing_reads -= 1;
            wait_for_retry(bad_sector())?;
        }
        let file = disk.file(self.id);
        if file.unreadable {
            let source = io::Error::other("planned read failure");
            return Err(Error::new(Operation::Read, &self.path, source));
        }
        let live = &file.live;
        let from = to_usize(offset).min(live.len());
        let read = buffer.len().min(live.len() - from);
        while read > 0 && file.bad_sectors.range(sectors(from, read)).next().is_some() {
            wait_for_retry(bad_sector())?;
        }
        buffer[..read].copy_from_slice(&live[from..from + read]);
        Ok(read)
    }

    fn is_cached(&self, _: u64) -> bool {
        !self.fs.lock().has_no_cache
    }

    fn prefetch(&self, offset: u64, len: u64) {
        self.record_access(Operation::Read, to_usize(offset), to_usize(len));
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> Result<()> {
        self.change(Operation::Write, Change::Write(to_usize(offset), bytes.to_vec()))
    }

    fn set_len(&self, len: u64) -> Result<()> {
        self.change(Operation::SetLen, Change::SetLen(to_usize(len)))
    }

    fn allocate(&self, len: u64) -> Result<()> {
        let new_len = self.len()?.max(len);
        self.change(Operation::Allocate, Change::SetLen(to_usize(new_len)))
    }

    fn sync_data(&self) -> Result<()> {
        self.sync()
    }

    fn sync_all(&self) -> Result<()> {
        self.sync()
    }

    fn try_lock(&self) -> Result<()> {
        let mut owns_file_lock =
            self.owns_file_lock.lock().expect("no thread panics while it has the lock");
        let mut disk = self.fs.lock();
        if !disk.supports_locks {
            let kind = io::ErrorKind::Unsupported;
            return Err(Error::new(Operation::Lock, &self.path, kind.into()));
        }
        let file = disk.file(self.id);
        if file.locked && !*owns_file_lock {
            let kind = io::ErrorKind::WouldBlock;
            return Err(Error::new(Operation::Lock, &self.path, kind.into()));
        }
        file.locked = true;
        *owns_file_lock = true;
        Ok(())
    }

    /// Discards the content at once if the file was removed, so a test notices if another handle still reads the file.
    /// The real file system frees the space gradually, which can hide such a bug. If a crash undoes the removal, the
    /// file has its content again.
    fn free(&self) {
        let mut disk = self.fs.lock();
        // The file was removed if it is no longer reachable from the root directory.
        if !disk.has_name(ROOT, self.id) {
            disk.file(self.id).live = Vec::new();
        }
    }
}

impl Drop for MemFile {
    fn drop(&mut self) {
        if *self.owns_file_lock.get_mut().expect("no thread panics while it has the lock") {
            self.fs.lock().file(self.id).locked = false;
        }
    }
}

/// Converts an offset or a length to a `usize`.
fn to_usize(offset: u64) -> usize {
    usize::try_from(offset).expect("a disk in memory is smaller than memory")
}

#[cfg(test)]
mod tests;
