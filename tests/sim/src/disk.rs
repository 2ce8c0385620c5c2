//! A node's log and snapshot files, accessed by the production code: opens them at a start, and runs the steps of the
//! thread that owns the log.
//!
//! The order of durable steps is etcd's: the file of a snapshot, its record in the log, the hard state that commits it,
//! and then the entries after it. Work that was queued together is written and synced together.

use crate::durable::Work;
use raft::{MemoryStorage, Storage};
use raftpb::{HardState, Snapshot};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use vfs::{Fs, MemFs};
use wal::internal::stage::{Append, WalStage};
use wal::snap::Snapshotter;
use wal::{Contents, Options, Wal};

/// An error of the log or of the snapshot files.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DiskError {
    #[error(transparent)]
    Log(#[from] wal::Error),
    #[error(transparent)]
    Snapshots(#[from] wal::snap::Error),
}

impl DiskError {
    /// Returns true if an operation failed, and false if the data was invalid.
    pub(crate) fn is_failure(&self) -> bool {
        matches!(self, Self::Log(wal::Error::Disk(_)) | Self::Snapshots(wal::snap::Error::Disk(_)))
    }
}

/// The state of the thread that owns the log.
pub(crate) struct Disk {
    fs: Arc<dyn Fs>,
    stage: WalStage,
    snapshotter: Snapshotter,
    segments_kept: usize,
}

/// The data that was found at a start.
pub(crate) struct Opened {
    pub(crate) snapshot: Option<Snapshot>,
    pub(crate) contents: Contents,
    /// Whether the log had a torn tail.
    pub(crate) torn: bool,
}

/// The number of segments that a step completed, and the number of segments that it removed.
#[derive(Debug, Default)]
pub(crate) struct SegmentCounts {
    pub(crate) cuts: u64,
    pub(crate) purged: u64,
}

impl Disk {
    /// Opens the log and the newest snapshot that the log has a record of. Creates the directories if necessary.
    pub(crate) fn open(
        fs: &MemFs,
        segment_bytes: u64,
        segments_kept: usize,
    ) -> Result<(Self, Opened), DiskError> {
        let fs: Arc<dyn Fs> = Arc::new(fs.clone());
        let (wal_dir, snap_dir) = (Path::new(WAL_DIR), Path::new(SNAP_DIR));
        let options = Options { segment_bytes, sync: true };
        fs.create_dir_all(snap_dir).map_err(wal::Error::from)?;
        let snapshotter = Snapshotter::new(Arc::clone(&fs), snap_dir);
        snapshotter.remove_leftovers()?;
        if !wal::exists(&*fs, wal_dir)? {
            Wal::create(Arc::clone(&fs), wal_dir, b"sim", options)?;
        }
        let records = wal::valid_snapshot_entries(&*fs, wal_dir)?;
        let snapshot = match snapshotter.load_newest_available(&records) {
            Ok(snapshot) => Some(snapshot),
            Err(wal::snap::Error::NoSnapshot { .. }) => None,
            Err(error) => return Err(error.into()),
        };
        let start = raftpb::wal::Snapshot {
            index: Some(snapshot.as_ref().map_or(0, Snapshot::index)),
            term: Some(snapshot.as_ref().map_or(0, Snapshot::term)),
            conf_state: None,
        };
        let mut opened = Wal::open(Arc::clone(&fs), wal_dir, &start, options);
        let torn = matches!(opened, Err(wal::Error::Torn { .. }));
        if torn {
            wal::repair(&*fs, wal_dir)?;
            opened = Wal::open(Arc::clone(&fs), wal_dir, &start, options);
        }
        let (wal, contents) = opened?;
        let disk = Self { fs, stage: WalStage::new(wal), snapshotter, segments_kept };
        Ok((disk, Opened { snapshot, contents, torn }))
    }

    /// Processes the work items in order. All are durable when the function returns, except for a commit index without
    /// entries, which a crash can lose.
    pub(crate) fn step(
        &mut self,
        works: &mut [Work],
        storage: &mut MemoryStorage,
    ) -> Result<SegmentCounts, DiskError> {
        let mut counts = SegmentCounts::default();
        let first_segment = self.segment();
        let mut inbox = Vec::new();
        for work in works {
            if work.snapshot.is_some() {
                self.append(&mut inbox)?;
                self.save_snapshot(work, storage, &mut counts)?;
            }
            if !work.entries.is_empty() || !work.hard_state.is_empty() {
                inbox.push(append(work.hard_state, work.entries.clone(), false));
            }
            update_storage(storage, work);
        }
        self.append(&mut inbox)?;
        self.stage.idle()?;
        counts.cuts = self.segment() - first_segment;
        Ok(counts)
    }

    fn append(&mut self, inbox: &mut Vec<Append<()>>) -> Result<(), DiskError> {
        Ok(self.stage.step(inbox, &mut Vec::new())?)
    }

    fn save_snapshot(
        &mut self,
        work: &mut Work,
        storage: &mut MemoryStorage,
        counts: &mut SegmentCounts,
    ) -> Result<(), DiskError> {
        if work.is_local {
            // The result is `None` if a newer snapshot from a leader has been stored meanwhile.
            work.snapshot =
                work.snapshot.take().and_then(|snapshot| create_snapshot(storage, snapshot));
        }
        let Some(snapshot) = &work.snapshot else { return Ok(()) };
        self.snapshotter.save_snap(snapshot)?;
        let metadata = snapshot.metadata.clone().unwrap_or_default();
        self.stage.wal_mut().save_snapshot(&raftpb::wal::Snapshot {
            index: metadata.index,
            term: metadata.term,
            conf_state: metadata.conf_state,
        })?;
        if !work.is_local {
            // The record of a snapshot is valid only with a hard state that commits it, so this hard state is written
            // and synced first. If it were lost, there would be a gap before the entries after the snapshot. The commit
            // index of these entries is written together with them.
            let hard_state = HardState { commit: Some(snapshot.index()), ..work.hard_state };
            self.append(&mut vec![append(hard_state, Vec::new(), true)])?;
        }
        self.stage.wal_mut().release_lock_to(snapshot.index());
        let purged = wal::purge(&*self.fs, Path::new(WAL_DIR), self.segments_kept)?;
        counts.purged += purged.len() as u64;
        self.snapshotter.purge(SNAPSHOTS_KEPT)?;
        Ok(())
    }

    /// Returns the number of the current segment.
    fn segment(&mut self) -> u64 {
        let (path, _) = self.stage.wal_mut().position();
        let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        name.get(..16).and_then(|seq| u64::from_str_radix(seq, 16).ok()).unwrap_or_default()
    }
}

/// The number of snapshot files that are kept.
const SNAPSHOTS_KEPT: usize = 2;
const WAL_DIR: &str = "/wal";
const SNAP_DIR: &str = "/snap";

/// Returns the log files and the snapshot files, in which a fault flips a bit.
pub(crate) fn data_files(fs: &MemFs) -> [Vec<PathBuf>; 2] {
    [(WAL_DIR, ".wal"), (SNAP_DIR, ".snap")].map(|(dir, suffix)| {
        let names = fs.read_dir(Path::new(dir)).unwrap_or_default();
        let names = names.iter().filter(|name| name.ends_with(suffix));
        names.map(|name| Path::new(dir).join(name)).collect()
    })
}

fn append(hard_state: HardState, entries: Vec<raftpb::Entry>, must_sync: bool) -> Append<()> {
    Append { hard_state, entries, must_sync, token: () }
}

/// Updates raft's storage in memory after a write to the log.
fn update_storage(storage: &mut MemoryStorage, work: &Work) {
    if let Some(snapshot) = work.snapshot.as_ref().filter(|_| !work.is_local) {
        storage.apply_snapshot(snapshot.clone()).expect("raft accepts only newer snapshots");
    }
    storage.append(&work.entries);
}

/// Creates a snapshot in raft's storage from one that the node has created. Returns `None` if the storage has a newer
/// one.
fn create_snapshot(storage: &mut MemoryStorage, snapshot: Snapshot) -> Option<Snapshot> {
    let newest = storage.snapshot().map_or(0, |snapshot| snapshot.index());
    let metadata = snapshot.metadata.unwrap_or_default();
    if newest >= metadata.index() {
        return None;
    }
    let data = snapshot.data.unwrap_or_default();
    storage.create_snapshot(metadata.index(), metadata.conf_state, data).ok()
}
