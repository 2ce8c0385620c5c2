//! The hash of all keys at a revision, by which members detect that their data differs (`server/storage/mvcc/hash.go`).
//!
//! The hash is the CRC-32C of the name of the bucket `key`, followed by the key and the value of each record in this
//! bucket, in the order of revisions. The key of a record is its revision. While a compaction is in progress, some
//! members have already removed a record that others still have. `is_included` excludes such records, so that all
//! members compute the same hash.
//!
//! A key's *kept* revision is the put that a read at the revision of the hash finds (etcd's map `keep`). Up to the
//! revision of the hash, the hash includes:
//! - all records above the compact revision;
//! - of the other records, only those of kept revisions. Compat: this omits a record that was live at the compaction
//!   and was replaced later, although all members still have it.
//!
//! Compat: if no key has a kept revision, the second group consists of the records that were live at the compaction.
//!
//! [`HashJob`] computes the hash in steps, from a pinned store and a copy of the index, while writes and compactions
//! continue.
//!
//! Invariant: the pinned store has a record for each revision in the copy of the index. So the caller must pin the
//! store before a compaction removes any of them.

use crate::Result;
use crate::index::{Index, KeyRange};
use backend::{Liveness, Locator, Pin, PinScan, Revision, RevisionKey};
use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::collections::binary_heap::PeekMut;
use std::ops::ControlFlow;

/// A hash, with the revisions that it covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyHash {
    /// CRC-32C.
    pub hash: u32,
    /// The compact revision when the hash was computed, or -1 if there was no compaction.
    pub compact_revision: i64,
    /// The last included revision.
    pub hash_revision: i64,
}

/// The revisions that a hash covers.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Parameters {
    pub compact_revision: i64,
    pub revision: i64,
    /// True for the hash that a compaction computes, and false for that of a request. Compat: for a compaction, a
    /// deletion exactly at `revision` also counts as a kept revision. This only affects
    /// [`KeptRevisions::has_kept_revision`], and so the choice between the two lists.
    pub by_compaction: bool,
}

limits::limit! {
    /// Keys that one step of a hash reads from the index. With more, writes wait for longer than a millisecond.
    pub(crate) const HASH_STEP_KEYS: usize = 1000, random_min 1;
    /// Bytes of kept records that are read at once. They should fit into the processor's cache.
    const KEPT_READ_BYTES: usize = 256 << 10, random_min 1;
}

/// From this average size on, the work for each record hardly counts, so a step reads twice as much.
const LARGE_RECORD_BYTES: usize = 4 << 10;

/// A hash computation in progress.
#[derive(Debug)]
pub(crate) struct HashJob {
    index: Index,
    pin: Pin,
    parameters: Parameters,
    stage: Stage,
    kept: KeptRevisions,
    hash: u32,
    has_large_records: bool,
}

#[derive(Debug)]
enum Stage {
    /// Collects the kept revisions from the index, continuing at this key.
    CollectKept(Vec<u8>),
    /// Hashes the records of the pinned store. A record up to the compact revision is included only if `Merge` contains
    /// its revision.
    Scan(PinScan, Merge),
}

/// The reason why a scan ends before the last record.
enum ScanEnd {
    /// The remaining records are newer than the hash. In a store with a long history, these are most.
    LaterRevision,
    Store(backend::Error),
}

impl From<backend::Error> for ScanEnd {
    fn from(error: backend::Error) -> Self {
        Self::Store(error)
    }
}

/// Two lists of revisions, both limited to the compact revision. [`KeptRevisions::select`] chooses the list that the
/// hash includes.
#[derive(Debug, Default)]
struct KeptRevisions {
    /// The kept revisions: those that are live at the revision of the hash.
    live_at_hash: Runs,
    /// Revisions that are live at the compact revision.
    live_at_compaction: Runs,
    /// True if any key has a kept revision, even one that is above the compact revision and so in neither list.
    has_kept_revision: bool,
}

/// Sorted runs of revisions, one for each step of the computation. Sorting a million revisions at once would delay
/// writes.
#[derive(Debug, Default)]
struct Runs {
    all: Vec<Revision>,
    /// End of each run.
    ends: Vec<usize>,
}

/// Merges the runs in ascending order.
#[derive(Debug, Default)]
struct Merge {
    all: Vec<Revision>,
    /// For each run: its next revision, the index of this revision in `all`, and the end of the run.
    next: BinaryHeap<Reverse<(Revision, usize, usize)>>,
}

impl HashJob {
    pub(crate) fn new(index: Index, pin: Pin, parameters: Parameters) -> Self {
        let stage = Stage::CollectKept(Vec::new());
        let hash = crc32c::crc32c(b"key");
        Self {
            index,
            pin,
            parameters,
            stage,
            kept: KeptRevisions::default(),
            hash,
            has_large_records: false,
        }
    }

    /// Computes the whole hash at once. `locator` must find the records of the pin.
    pub(crate) fn run(mut self, locator: &Locator, liveness: &dyn Liveness) -> Result<KeyHash> {
        self.hash_kept_records(locator)?;
        loop {
            if let Some(hash) = self.step(u64::MAX, Some(liveness))? {
                return Ok(hash);
            }
        }
    }

    /// Reads the kept records by their locations, because most of their neighbours are replaced in a busy store. Does
    /// nothing if there are none.
    fn hash_kept_records(&mut self, locator: &Locator) -> Result<()> {
        let Parameters { compact_revision, revision, .. } = self.parameters;
        let mut kept = Vec::new();
        let _ = self.index.visit(KeyRange::From(b""), 0, |_, history| {
            let item = history.at(revision).filter(|item| item.main() <= compact_revision);
            kept.extend(item.map(|item| (item.revision(), item.location())));
            ControlFlow::Continue(())
        });
        kept.sort_unstable_by_key(|(revision, _)| *revision);
        let Some(&(_, last)) = kept.last() else { return Ok(()) };
        let records = locator.find(kept.iter().map(|(_, location)| *location).collect())?;
        let (mut next, mut bytes) = (0, 0);
        for end in 1..=kept.len() {
            bytes += records.value_len(end - 1);
            if bytes >= KEPT_READ_BYTES.get() || end == kept.len() {
                bytes = 0;
                records.read(next..end, |value| {
                    let key = RevisionKey::new(kept[next].0, false);
                    self.hash = with_record(self.hash, key.as_bytes(), value);
                    next += 1;
                })?;
            }
        }
        self.stage = Stage::Scan(self.pin.scan_from_file_of(last), Merge::default());
        Ok(())
    }

    /// Reads some keys of the index, or about `bytes` of records. Returns the hash after the last step. Without
    /// `liveness`, damage in unused data is an error too.
    pub(crate) fn step(
        &mut self,
        bytes: u64,
        liveness: Option<&dyn Liveness>,
    ) -> Result<Option<KeyHash>> {
        match &mut self.stage {
            Stage::CollectKept(from) => {
                let from = std::mem::take(from);
                self.stage = match self.collect_kept(&from) {
                    Some(next) => Stage::CollectKept(next),
                    None => {
                        let kept = std::mem::take(&mut self.kept).select();
                        Stage::Scan(PinScan::default(), kept)
                    }
                };
                Ok(None)
            }
            Stage::Scan(scan, kept) => {
                let Parameters { compact_revision, revision, .. } = self.parameters;
                let bytes = bytes.saturating_mul(if self.has_large_records { 2 } else { 1 });
                let (hash, mut records, mut record_bytes) = (&mut self.hash, 0, 0);
                let scanned = self.pin.scan_with_index(scan, bytes, liveness, |key, value| {
                    let record = RevisionKey::parse(key).expect("the store checks its keys");
                    if record.0.main > revision {
                        return Err(ScanEnd::LaterRevision);
                    }
                    (records, record_bytes) = (records + 1, record_bytes + value.len());
                    if is_included(record, compact_revision, kept) {
                        *hash = with_record(*hash, key, value);
                    }
                    Ok(())
                });
                self.has_large_records = record_bytes > records * LARGE_RECORD_BYTES;
                let more = match scanned {
                    Ok(more) => more,
                    Err(ScanEnd::LaterRevision) => false,
                    Err(ScanEnd::Store(error)) => return Err(error.into()),
                };
                let hash = KeyHash { hash: *hash, compact_revision, hash_revision: revision };
                Ok((!more).then_some(hash))
            }
        }
    }

    /// Collects the kept revisions of some keys, starting with the key `from`. Returns the key at which to continue.
    fn collect_kept(&mut self, from: &[u8]) -> Option<Vec<u8>> {
        let Parameters { compact_revision, revision, by_compaction } = self.parameters;
        let (kept, mut remaining, mut next) = (&mut self.kept, HASH_STEP_KEYS.get(), None);
        let _ = self.index.visit(KeyRange::From(from), 0, |key, history| {
            if remaining == 0 {
                next = Some(key.to_vec());
                return ControlFlow::Break(());
            }
            remaining -= 1;
            let kept_item = match by_compaction {
                true => history.kept(revision),
                false => history.at(revision),
            };
            kept.has_kept_revision |= kept_item.is_some();
            let kept_item = kept_item.filter(|item| item.main() <= compact_revision);
            kept.live_at_hash.all.extend(kept_item.map(|item| item.revision()));
            let live = history.at(compact_revision).map(|item| item.revision());
            kept.live_at_compaction.all.extend(live);
            ControlFlow::Continue(())
        });
        kept.live_at_hash.end_run();
        kept.live_at_compaction.end_run();
        next
    }
}

impl KeptRevisions {
    /// Returns the list that the hash includes.
    fn select(self) -> Merge {
        // Compat: if no revision is kept, etcd includes all records of the bucket `key`. Up to the compact
        // revision, these are the records that were live at the compaction.
        let Runs { all, ends } =
            if self.has_kept_revision { self.live_at_hash } else { self.live_at_compaction };
        let starts = std::iter::once(0).chain(ends.iter().copied());
        // A step that has found no revision has an empty run.
        let runs = starts.zip(&ends).filter(|(start, end)| start < end);
        let next = runs.map(|(start, end)| Reverse((all[start], start, *end))).collect();
        Merge { all, next }
    }
}

impl Runs {
    fn end_run(&mut self) {
        let start = self.ends.last().copied().unwrap_or_default();
        self.all[start..].sort_unstable();
        self.ends.push(self.all.len());
    }
}

impl Merge {
    /// Returns true if the runs contain `revision`. Must be called with ascending revisions.
    fn has(&mut self, revision: Revision) -> bool {
        while let Some(mut first) = self.next.peek_mut() {
            let Reverse((next, at, end)) = *first;
            if next >= revision {
                return next == revision;
            }
            match self.all[at + 1..end].first() {
                Some(next) => *first = Reverse((*next, at + 1, end)),
                None => drop(PeekMut::pop(first)),
            }
        }
        false
    }
}

fn with_record(hash: u32, key: &[u8], value: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c_append(hash, key), value)
}

/// Returns true if a record up to the revision of the hash is included. Must be called in the order of revisions.
fn is_included(
    (revision, tombstone): (Revision, bool),
    compact_revision: i64,
    kept: &mut Merge,
) -> bool {
    // Compat: up to etcd 3.4.33 and 3.5.15, a compaction removes a tombstone at the compact revision.
    // Later versions keep it. The hash excludes it, so that all versions compute the same hash.
    if revision.main == compact_revision && tombstone {
        return false;
    }
    revision.main > compact_revision || kept.has(revision)
}
