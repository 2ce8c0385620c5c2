//! Measures the duration of successful writes and syncs of files, and the number of written bytes. Also records
//! failures to open for writing, write, sync or rename a file of the store in [`Metrics::store_error`], which the
//! offline defragmentation reports.
//!
//! [`MeasuredFs`] forwards all calls unchanged to the machine's disk. The log, the snapshots and the store use it as
//! their file system (`data_dir/mod.rs`), so they need no code for these metrics.

use super::{Counter, Histogram, Metrics, from_millis};
use crate::data_dir::layout::RECEIVED;
use std::path::Path;
use std::sync::Arc;
use std::time::Instant;
use vfs::{File, Fs, OpenMode, Result};

/// Disk metrics of one part of a member.
#[derive(Debug)]
pub struct Disk {
    /// Duration of each write.
    pub writes: Histogram,
    /// Duration of each sync.
    pub syncs: Histogram,
    /// Number of written bytes.
    pub written_bytes: Counter,
}

impl Default for Disk {
    fn default() -> Self {
        // Both histograms start empty, and their first bucket ends at 1 ms.
        Self { writes: from_millis(1), syncs: from_millis(1), written_bytes: Counter::default() }
    }
}

impl Disk {
    /// Returns the time that all successful writes and syncs of files have taken, in nanoseconds.
    pub(crate) fn busy_nanos(&self) -> u64 {
        self.writes.total() + self.syncs.total()
    }
}

/// The part of a member to which files belong.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Part {
    Log,
    /// Snapshots of raft, and databases that the leader has sent. The databases have separate metrics, and are
    /// recognized by the suffix `.snap.db` of their file names, or by [`RECEIVED`].
    Snapshots,
    Store,
}

/// Returns a file system that records the metrics of `disk` for one part of a member.
pub(crate) fn measured_disk(disk: Arc<dyn Fs>, metrics: &Arc<Metrics>, part: Part) -> Arc<dyn Fs> {
    Arc::new(MeasuredFs { inner: disk, metrics: Arc::clone(metrics), part })
}

#[derive(Debug)]
struct MeasuredFs {
    inner: Arc<dyn Fs>,
    metrics: Arc<Metrics>,
    part: Part,
}

/// The kind of a file, which determines its metrics.
#[derive(Debug, Clone, Copy)]
enum Kind {
    Log,
    Snapshot,
    /// A database that the leader has sent with a snapshot.
    ReceivedDatabase,
    /// A file of this member's own store.
    Store,
}

impl Kind {
    /// Records an I/O error in [`Metrics::store_error`] if the file belongs to the store. Returns `result` unchanged.
    fn record_error<T>(self, metrics: &Metrics, result: Result<T>) -> Result<T> {
        if let (Self::Store, Err(error)) = (self, &result) {
            metrics.set_store_error(error.clone());
        }
        result
    }
}

#[derive(Debug)]
struct MeasuredFile {
    file: Box<dyn File>,
    metrics: Arc<Metrics>,
    kind: Kind,
}

impl MeasuredFile {
    fn disk_metrics(&self) -> &Disk {
        match self.kind {
            Kind::Log => &self.metrics.log,
            Kind::Snapshot => &self.metrics.snapshots,
            Kind::ReceivedDatabase => &self.metrics.databases,
            Kind::Store => &self.metrics.store,
        }
    }

    fn write(&self, bytes: usize, write: impl FnOnce() -> Result<()>) -> Result<()> {
        let began = Instant::now();
        self.kind.record_error(&self.metrics, write())?;
        let metrics = self.disk_metrics();
        metrics.writes.record(began.elapsed());
        metrics.written_bytes.add(bytes as u64);
        Ok(())
    }

    fn sync(&self, sync: impl FnOnce() -> Result<()>) -> Result<()> {
        let began = Instant::now();
        let publish = |started| {
            if matches!(self.kind, Kind::Log) {
                *super::lock(&self.metrics.sync_started) = started;
            }
        };
        publish(Some(began));
        let synced = sync();
        publish(None);
        self.kind.record_error(&self.metrics, synced)?;
        self.disk_metrics().syncs.record(began.elapsed());
        Ok(())
    }
}

impl MeasuredFs {
    fn kind(&self, path: &Path) -> Kind {
        let is_database = path.as_os_str().as_encoded_bytes().ends_with(b".snap.db")
            || path
                .iter()
                .nth_back(1)
                .is_some_and(|dir| dir.to_string_lossy().starts_with(RECEIVED));
        match self.part {
            Part::Log => Kind::Log,
            Part::Snapshots if is_database => Kind::ReceivedDatabase,
            Part::Snapshots => Kind::Snapshot,
            Part::Store => Kind::Store,
        }
    }
}

impl Fs for MeasuredFs {
    fn open(&self, path: &Path, mode: OpenMode) -> Result<Box<dyn File>> {
        let kind = self.kind(path);
        let file = self.inner.open(path, mode);
        // Errors of files that are opened to read are not recorded, because a missing file is no disk failure.
        let file = match mode {
            OpenMode::Read => file?,
            _ => kind.record_error(&self.metrics, file)?,
        };
        Ok(Box::new(MeasuredFile { file, metrics: Arc::clone(&self.metrics), kind }))
    }

    fn open_uncached(&self, path: &Path) -> Result<Box<dyn File>> {
        self.inner.open_uncached(path)
    }

    fn free_bytes(&self, dir: &Path) -> Option<u64> {
        self.inner.free_bytes(dir)
    }

    fn release_space(&self, dir: &Path) {
        self.inner.release_space(dir);
    }

    fn create_dir_all(&self, path: &Path) -> Result<()> {
        self.inner.create_dir_all(path)
    }

    fn read_dir(&self, path: &Path) -> Result<Vec<String>> {
        self.inner.read_dir(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> Result<()> {
        self.kind(to).record_error(&self.metrics, self.inner.rename(from, to))
    }

    fn remove(&self, path: &Path) -> Result<()> {
        self.inner.remove(path)
    }

    fn remove_dir_all(&self, path: &Path) -> Result<()> {
        self.inner.remove_dir_all(path)
    }

    fn sync_dir(&self, path: &Path) -> Result<()> {
        self.inner.sync_dir(path)
    }

    fn exists(&self, path: &Path) -> Result<bool> {
        self.inner.exists(path)
    }
}

impl File for MeasuredFile {
    fn len(&self) -> Result<u64> {
        self.file.len()
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> Result<usize> {
        self.file.read_at(buffer, offset)
    }

    fn is_cached(&self, offset: u64) -> bool {
        self.file.is_cached(offset)
    }

    fn prefetch(&self, offset: u64, len: u64) {
        self.file.prefetch(offset, len);
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> Result<()> {
        self.write(bytes.len(), || self.file.write_at(bytes, offset))
    }

    fn write_parts_at(&self, parts: &[&[u8]], offset: u64) -> Result<()> {
        let bytes = parts.iter().map(|part| part.len()).sum();
        self.write(bytes, || self.file.write_parts_at(parts, offset))
    }

    fn set_len(&self, len: u64) -> Result<()> {
        self.file.set_len(len)
    }

    fn allocate(&self, len: u64) -> Result<()> {
        self.file.allocate(len)
    }

    fn sync_data(&self) -> Result<()> {
        self.sync(|| self.file.sync_data())
    }

    fn sync_all(&self) -> Result<()> {
        self.sync(|| self.file.sync_all())
    }

    fn try_lock(&self) -> Result<()> {
        self.file.try_lock()
    }

    fn is_unlinked(&self) -> bool {
        self.file.is_unlinked()
    }

    fn evict(&self) {
        self.file.evict();
    }

    fn free(&self) {
        self.file.free();
    }
}
