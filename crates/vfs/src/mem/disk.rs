//! The files and directories of a [`MemFs`](super::MemFs). Each has a durable state, a live state, and the pending
//! changes between the two. Reads see the live state. A sync makes the pending changes durable, and a simulated crash
//! keeps a random part of them.
//!
//! Invariant: the live state is the durable state plus the pending changes. The exception is a removed file after
//! [`File::free`](crate::File::free), which releases the file's space: its live content is then empty, but its durable
//! content and its pending changes stay, because a crash can undo the removal.

use super::SECTOR_BYTES;
use super::random::Random;
use crate::{Error, Operation, Result};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Component, Path, PathBuf};

pub(super) type NodeId = u64;

pub(super) const ROOT: NodeId = 0;

#[derive(Debug)]
pub(super) struct Disk {
    /// Files and directories, including those without a name.
    pub(super) nodes: BTreeMap<NodeId, Node>,
    /// The id for the next new node.
    pub(super) next: NodeId,
    /// Number of counted operations, see [`super::MemFs::operations`].
    pub(super) operations: u64,
    pub(super) fault: Fault,
    /// Whether the file system supports locks. If not, all attempts to lock a file fail.
    pub(super) supports_locks: bool,
    pub(super) removals_fail: bool,
    /// Whether operations that need more space fail.
    pub(super) full: bool,
    pub(super) free_bytes: Option<u64>,
    /// The space of removed files that does not count as free yet.
    pub(super) unreleased_bytes: u64,
    /// The number of next reads that fail.
    pub(super) failing_reads: u64,
    /// Whether files report that their data is not cached.
    pub(super) has_no_cache: bool,
    /// Operations on files that `MemFs::recorded` has not returned yet; `None` if no recording is active.
    pub(super) recording: Option<Vec<FileAccess>>,
}

/// A recorded operation on a file, as returned by [`super::MemFs::recorded`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileAccess {
    /// The operation.
    pub operation: Operation,
    /// The name by which the file was opened.
    pub path: PathBuf,
    /// The offset of a read or write; 0 for other operations.
    pub offset: u64,
    /// The size of the buffer for a read or write, the new length of the file for `SetLen` and `Allocate`, or 0 for a
    /// sync.
    pub bytes: usize,
}

/// A failure that a test has planned. The number of an operation is the value of `Disk::operations` after counting it.
#[derive(Debug)]
pub(super) enum Fault {
    None,
    /// The operation with the number `at` fails with the error `kind`.
    Once {
        at: u64,
        kind: io::ErrorKind,
    },
    /// The `nth` sync of a file from now fails: 1 is the next one. 0 means that no sync fails.
    Sync {
        nth: u64,
    },
    /// All operations with a number above `after` fail.
    PowerFailure {
        after: u64,
    },
}

impl Disk {
    /// Counts an operation. Returns an error if `fault` makes this operation fail.
    pub(super) fn count_or_fail(&mut self, operation: Operation, path: &Path) -> Result<()> {
        self.operations += 1;
        let mut kind = io::ErrorKind::Other;
        let fails = match &mut self.fault {
            Fault::None => false,
            Fault::Sync { nth } => {
                let counts_down = operation == Operation::Sync && *nth > 0;
                if counts_down {
                    *nth -= 1;
                }
                counts_down && *nth == 0
            }
            Fault::Once { at, kind: planned } => {
                kind = *planned;
                self.operations == *at
            }
            Fault::PowerFailure { after } => self.operations > *after,
        };
        if fails {
            return Err(Error::new(operation, path, io::Error::new(kind, "planned disk failure")));
        }
        Ok(())
    }

    /// Returns an error if the disk is full.
    pub(super) fn check_space(&self, operation: Operation, path: &Path) -> Result<()> {
        if self.full {
            return Err(Error::new(operation, path, io::ErrorKind::StorageFull.into()));
        }
        Ok(())
    }

    pub(super) fn add(&mut self, node: Node) -> NodeId {
        let id = self.next;
        self.next += 1;
        self.nodes.insert(id, node);
        id
    }

    pub(super) fn find(&self, path: &Path) -> Option<NodeId> {
        names(path).into_iter().try_fold(ROOT, |dir, name| match &self.nodes[&dir] {
            Node::Dir(dir) => dir.live.get(&name).copied(),
            Node::File(_) => None,
        })
    }

    /// Returns true if the file has a live entry in `dir` or in a directory below it.
    pub(super) fn has_name(&self, dir: NodeId, file: NodeId) -> bool {
        match &self.nodes[&dir] {
            Node::Dir(dir) => dir.live.values().any(|id| *id == file || self.has_name(*id, file)),
            Node::File(_) => false,
        }
    }

    pub(super) fn find_dir(&self, operation: Operation, path: &Path) -> Result<NodeId> {
        match self.find(path) {
            Some(id) if matches!(self.nodes[&id], Node::Dir(_)) => Ok(id),
            Some(_) => Err(Error::new(operation, path, io::ErrorKind::NotADirectory.into())),
            None => Err(Error::new(operation, path, io::ErrorKind::NotFound.into())),
        }
    }

    /// Returns the parent directory of `path`, and the last name in the path.
    pub(super) fn parent_and_name(
        &self,
        path: &Path,
    ) -> std::result::Result<(NodeId, String), io::ErrorKind> {
        let name = path.file_name().and_then(|name| name.to_str());
        let name = name.ok_or(io::ErrorKind::InvalidInput)?.to_owned();
        let dir = self.find(path.parent().unwrap_or(Path::new("/")));
        match dir.filter(|id| matches!(self.nodes[id], Node::Dir(_))) {
            Some(dir) => Ok((dir, name)),
            None => Err(io::ErrorKind::NotFound),
        }
    }

    pub(super) fn file(&mut self, id: NodeId) -> &mut FileNode {
        match self.nodes.get_mut(&id) {
            Some(Node::File(file)) => file,
            Some(Node::Dir(_)) | None => unreachable!("only files have handles"),
        }
    }

    pub(super) fn dir(&mut self, id: NodeId) -> &mut DirNode {
        match self.nodes.get_mut(&id) {
            Some(Node::Dir(dir)) => dir,
            Some(Node::File(_)) | None => unreachable!("callers pass the id of a directory"),
        }
    }
}

#[derive(Debug)]
pub(super) enum Node {
    File(FileNode),
    Dir(DirNode),
}

impl Node {
    /// Returns the node after a crash. `chance` / 256 is the probability that a pending change reaches the disk.
    pub(super) fn after_crash(&self, chance: usize, random: &mut Random) -> Self {
        match self {
            Self::File(file) => Self::File(file.after_crash(chance, random)),
            Self::Dir(dir) => Self::Dir(dir.after_crash(chance, random)),
        }
    }

    pub(super) fn synced_copy(&self) -> Self {
        match self {
            Self::File(file) => Self::File(file.synced_with(file.live.clone())),
            Self::Dir(dir) => Self::Dir(DirNode::synced(dir.live.clone())),
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct FileNode {
    pub(super) durable: Vec<u8>,
    pub(super) live: Vec<u8>,
    pub(super) pending: Vec<Change>,
    /// Numbers of the sectors that a failed sync has left. Their writes stay pending until they are written again.
    pub(super) failed_sectors: BTreeSet<usize>,
    pub(super) locked: bool,
    /// Makes all reads of this file fail.
    pub(super) unreadable: bool,
    /// Numbers of the sectors that cannot be read.
    pub(super) bad_sectors: BTreeSet<usize>,
}

#[derive(Debug)]
pub(super) enum Change {
    /// An offset, and the bytes that are written there.
    Write(usize, Vec<u8>),
    SetLen(usize),
}

impl FileNode {
    /// Returns a synced file with `content`, and with the bad sectors of this one.
    fn synced_with(&self, content: Vec<u8>) -> Self {
        let bad_sectors = self.bad_sectors.range(sectors(0, content.len())).copied().collect();
        Self { durable: content.clone(), live: content, bad_sectors, ..Self::default() }
    }

    /// Overwrites existing bytes in all states of the file, so that neither a sync nor a crash restores them.
    pub(super) fn damage(&mut self, offset: usize, bytes: &[u8]) {
        let overwrite = |start: usize, content: &mut [u8]| {
            let old = content.iter_mut().skip(offset.saturating_sub(start));
            old.zip(bytes.iter().skip(start.saturating_sub(offset)))
                .for_each(|(old, new)| *old = *new);
        };
        overwrite(0, &mut self.durable);
        overwrite(0, &mut self.live);
        for change in &mut self.pending {
            if let Change::Write(start, content) = change {
                overwrite(*start, content);
            }
        }
    }

    pub(super) fn change(&mut self, change: Change) {
        // Like the real file system, do not extend the file if there are no bytes.
        if matches!(&change, Change::Write(_, bytes) if bytes.is_empty()) {
            return;
        }
        self.bad_sectors.retain(|sector| match &change {
            Change::Write(offset, bytes) => !sectors(*offset, bytes.len()).contains(sector),
            Change::SetLen(len) => (sector + 1) * SECTOR_BYTES <= *len || *len >= self.live.len(),
        });
        self.failed_sectors.retain(|sector| match &change {
            Change::Write(offset, bytes) => !sectors(*offset, bytes.len()).contains(sector),
            Change::SetLen(len) => sector * SECTOR_BYTES < *len,
        });
        change.apply(&mut self.live);
        self.pending.push(change);
    }

    /// Makes the pending changes durable, except for the content of the failed sectors.
    pub(super) fn sync(&mut self) {
        let failed = self.failed_sectors.iter().map(|sector| sector * SECTOR_BYTES);
        let sector_at = |content: &[u8], at: usize| -> Vec<u8> {
            content.iter().skip(at).take(SECTOR_BYTES).copied().collect()
        };
        let mut on_disk: Vec<_> = failed.map(|at| (at, sector_at(&self.durable, at))).collect();
        for change in self.pending.drain(..) {
            if let Change::SetLen(len) = change {
                on_disk.iter_mut().for_each(|(at, old)| old.truncate(len.saturating_sub(*at)));
            }
            change.apply(&mut self.durable);
        }
        for (at, mut old) in on_disk {
            let cached = sector_at(&self.durable, at);
            old.resize(cached.len(), 0);
            write(&mut self.durable, at, &old);
            self.pending.push(Change::Write(at, cached));
        }
    }

    /// Marks all written sectors as clean, as Linux does after a failed sync. Reads still return their content, and no
    /// sync writes it. Only a crash shows which of them have reached the disk.
    pub(super) fn fail_sync(&mut self) {
        for change in &self.pending {
            match change {
                Change::Write(offset, bytes) => {
                    self.failed_sectors.extend(sectors(*offset, bytes.len()));
                }
                Change::SetLen(len) => {
                    self.failed_sectors.retain(|sector| sector * SECTOR_BYTES < *len)
                }
            }
        }
    }

    /// Returns the file after a crash. Each sector that a pending write touches reaches the disk with the probability
    /// `chance` / 256. The whole sector is then stored as it was right after that write, so it includes earlier pending
    /// changes of the sector. A change of the length reaches the disk with the same probability.
    pub(super) fn after_crash(&self, chance: usize, random: &mut Random) -> Self {
        let mut on_disk = self.durable.clone();
        let mut in_memory = self.durable.clone();
        for change in &self.pending {
            change.apply(&mut in_memory);
            match change {
                Change::SetLen(len) if random.happens(chance) => on_disk.resize(*len, 0),
                Change::SetLen(_) => {}
                Change::Write(offset, bytes) => {
                    for at in sectors(*offset, bytes.len()).map(|sector| sector * SECTOR_BYTES) {
                        if random.happens(chance) {
                            write(
                                &mut on_disk,
                                at,
                                &in_memory[at..in_memory.len().min(at + SECTOR_BYTES)],
                            );
                        }
                    }
                }
            }
        }
        self.synced_with(on_disk)
    }
}

impl Change {
    pub(super) fn apply(&self, content: &mut Vec<u8>) {
        match self {
            Self::Write(offset, bytes) => write(content, *offset, bytes),
            Self::SetLen(len) => content.resize(*len, 0),
        }
    }
}

/// Returns the numbers of the sectors that contain the `len` bytes at `offset`.
pub(super) fn sectors(offset: usize, len: usize) -> std::ops::Range<usize> {
    offset / SECTOR_BYTES..(offset + len).div_ceil(SECTOR_BYTES)
}

fn write(content: &mut Vec<u8>, offset: usize, bytes: &[u8]) {
    let end = offset + bytes.len();
    if content.len() < end {
        content.resize(end, 0);
    }
    content[offset..end].copy_from_slice(bytes);
}

#[derive(Debug, Default)]
pub(super) struct DirNode {
    pub(super) durable: BTreeMap<String, NodeId>,
    pub(super) live: BTreeMap<String, NodeId>,
    pub(super) pending: Vec<EntryChange>,
}

#[derive(Debug)]
pub(super) enum EntryChange {
    Link(String, NodeId),
    Unlink(String),
    Rename(String, String),
}

impl DirNode {
    pub(super) fn synced(entries: BTreeMap<String, NodeId>) -> Self {
        Self { durable: entries.clone(), live: entries, pending: Vec::new() }
    }

    pub(super) fn change(&mut self, change: EntryChange) {
        change.apply(&mut self.live);
        self.pending.push(change);
    }

    pub(super) fn sync(&mut self) {
        for change in self.pending.drain(..) {
            change.apply(&mut self.durable);
        }
    }

    /// Returns the directory after a crash. It has all changes up to some point, and none after it.
    pub(super) fn after_crash(&self, chance: usize, random: &mut Random) -> Self {
        let mut entries = self.durable.clone();
        for change in self.pending.iter().take_while(|_| random.happens(chance)) {
            change.apply(&mut entries);
        }
        Self::synced(entries)
    }
}

impl EntryChange {
    pub(super) fn apply(&self, entries: &mut BTreeMap<String, NodeId>) {
        match self {
            Self::Link(name, id) => _ = entries.insert(name.clone(), *id),
            Self::Unlink(name) => _ = entries.remove(name),
            Self::Rename(from, to) => {
                // `from` also exists when `after_crash` applies this change, because it has applied all earlier ones.
                let id = entries.remove(from).expect("the entry was created by an earlier change");
                entries.insert(to.clone(), id);
            }
        }
    }
}

/// Returns the names from the root to the file or directory of a path. `..` removes the name before it.
pub(super) fn names(path: &Path) -> Vec<String> {
    let mut names = Vec::new();
    for part in path.components() {
        match part {
            Component::Normal(name) => names.push(name.to_string_lossy().into_owned()),
            Component::ParentDir => _ = names.pop(),
            _ => {}
        }
    }
    names
}
