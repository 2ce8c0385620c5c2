//! Restores the index and the current revision from the store's revisions, and the compact revision from the bucket
//! `meta` (etcd `kvstore.go: restore`). A member calls [`restore`] at its start, and [`Mvcc::replace`] when it receives
//! a snapshot.

use crate::compact::{Compaction, Target};
use crate::index::{History, Index, IndexBuilder, Item};
use crate::store::{FINISHED, Mvcc, SCHEDULED, read_meta};
use crate::view::{KeyState, Views};
use crate::{Gaps, Result};
use backend::{Buckets, Reader, Restored};
use bytes::Bytes;

/// The parts of a store that [`restore`] has read.
#[derive(Debug)]
pub struct RestoredMvcc {
    /// The writing part, for the state machine, which applies the log.
    pub mvcc: Mvcc,
    /// The reading part, for all threads.
    pub views: Views,
    /// Live keys that are attached to a lease, in order, with the ID of the lease.
    pub leases: Vec<(Bytes, i64)>,
}

/// Builds the index from the content of the store. `stored_revisions` iterates over all revisions in the store.
///
/// The store can still have records that a compaction made unused. This function omits them from the index, and marks
/// them as unused, because the newly opened store does not know that they are. If a crash interrupted a compaction,
/// [`Mvcc::compaction_step`] finishes it.
///
/// # Errors
/// [`crate::Error::BadMeta`], and errors of the store.
pub fn restore(
    mut stored_revisions: Restored,
    reader: Reader,
    buckets: &Buckets,
) -> Result<RestoredMvcc> {
    // The revisions of the last compaction that was finished, and of the last one that was started.
    let finished = read_meta(buckets, FINISHED)?;
    let scheduled = read_meta(buckets, SCHEDULED)?;
    let compact_revision = finished.max(scheduled);
    let mut loader = KeyLoader { compact_revision, ..KeyLoader::default() };
    // The revisions arrive sorted by key, and by revision within a key.
    while let Some(found) = stored_revisions.next()? {
        if found.key != loader.key {
            loader.finish_key(&reader);
            loader.key.clear();
            loader.key.extend_from_slice(found.key);
        }
        loader.max_revision = loader.max_revision.max(found.revision.main);
        loader.items.push(Item::restored(&found));
        loader.lease = found.lease;
    }
    loader.finish_key(&reader);
    let KeyLoader { builder, max_revision, leases, .. } = loader;
    let index = builder.finish();
    // The compact revision can be higher than the revision of any record, for example because older versions of etcd
    // removed a tombstone at the compact revision. An empty store has revision 1.
    let revision = max_revision.max(compact_revision).max(1);
    // Resume an interrupted compaction. `raft_index` is the index up to which the store must be synced for the request
    // to survive a crash. It is 0, because this request was read from the store and so is already durable.
    let compaction = (scheduled > finished)
        .then(|| Compaction::without_hash(Target { revision: scheduled, raft_index: 0 }));
    let mvcc =
        new_mvcc(index, revision, compact_revision, Gaps::load(buckets)?, compaction, reader);
    Ok(RestoredMvcc { views: mvcc.views.clone(), mvcc, leases })
}

impl Mvcc {
    /// Replaces the content by that of another store, in the same way as [`restore`], after a snapshot was received
    /// from the leader. New views show the new store, and existing ones stay valid. Returns the keys that are
    /// attached to a lease, each with the ID of the lease.
    ///
    /// # Errors
    /// The same as [`restore`]. After an error, nothing has changed.
    pub fn replace(
        &mut self,
        stored_revisions: Restored,
        reader: Reader,
        buckets: &Buckets,
    ) -> Result<Vec<(Bytes, i64)>> {
        let RestoredMvcc { mut mvcc, leases, .. } = restore(stored_revisions, reader, buckets)?;
        mvcc.index.continue_sum(&self.index);
        *self = Self { views: self.views.clone(), ..mvcc };
        self.views.publish(self.state());
        Ok(leases)
    }
}

fn new_mvcc(
    index: Index,
    revision: i64,
    compact_revision: i64,
    gaps: Gaps,
    compaction: Option<Compaction>,
    reader: Reader,
) -> Mvcc {
    // To *prune* is to remove compacted revisions from the index, which `restore` has done up to `compact_revision`.
    // The store's compactor may delete their records from the files only after the store is synced up to
    // `pruned_raft_index`. A store that was just opened is completely synced, including its last compaction, so this
    // raft index is 0.
    let (pruned_raft_index, pruned_revision) = (0, compact_revision);
    let state = KeyState {
        index: index.clone(),
        revision,
        compact_revision,
        gaps: gaps.clone(),
        pruned_raft_index,
        pruned_revision,
        reader: reader.clone(),
    };
    let views = Views::new(state);
    Mvcc {
        index,
        revision,
        compact_revision,
        gaps,
        pruned_raft_index,
        pruned_revision,
        compaction,
        pruned_count: 0,
        reader,
        views,
    }
}

/// Collects the revisions of a key before adding them to the index.
#[derive(Default)]
struct KeyLoader {
    compact_revision: i64,
    builder: IndexBuilder,
    key: Vec<u8>,
    /// The revisions of `key` so far, in ascending order.
    items: Vec<Item>,
    /// Lease of the last revision of the key.
    lease: i64,
    /// The highest main revision of all keys so far.
    max_revision: i64,
    leases: Vec<(Bytes, i64)>,
}

impl KeyLoader {
    /// Adds `key` to the index, without the revisions that the last compaction made unused. Does nothing if `items` is
    /// empty.
    fn finish_key(&mut self, reader: &Reader) {
        // Of the revisions up to the compact revision, at most the newest one is kept.
        let keeps_newest = History::new(&self.items, None).kept(self.compact_revision).is_some();
        let compacted_count =
            self.items.partition_point(|item| item.main() <= self.compact_revision);
        let unused_count = compacted_count - usize::from(keeps_newest);
        if unused_count > 0 {
            reader.mark_unused(self.items.drain(..unused_count).map(|item| item.location()));
        }
        self.builder.push(&self.key, &self.items);
        if self.lease != 0 && self.items.last().is_some_and(|last| !last.is_tombstone()) {
            self.leases.push((Bytes::copy_from_slice(&self.key), self.lease));
        }
        self.items.clear();
    }
}
