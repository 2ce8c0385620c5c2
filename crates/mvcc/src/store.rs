//! [`Mvcc`], the writing side of the multi-version key store. The state machine of `crates/apply` owns it, so it needs
//! no locks. The same log entries lead to the same state on every member.
//!
//! `Mvcc` keeps the index of the keys in memory, and writes the records to a `backend::Store`. A change is immediately
//! in the writer's index and in the open frame of that `Store`, which collects the writes until the next commit.
//! Readers see it after two more steps: the caller commits the frame, and calls [`Mvcc::publish`]. So the order for
//! each batch of log entries is: transactions and `Mvcc::compact`, then `Store::commit`, then `publish`.
//! `Mvcc::compaction_step` runs between the batches.

use crate::compact::{Budget, Compaction, Progress, Target};
use crate::index::Index;
use crate::view::{KeyState, Views};
use crate::{Error, Gaps, Result};
use backend::{Bucket, Buckets, Reader, Revision, RevisionKey, Store};

/// The compact revision of a store that was never compacted.
const NOT_COMPACTED: i64 = -1;

/// Key of the last requested compaction in the bucket `meta`, as in etcd.
pub(crate) const SCHEDULED: &str = "scheduledCompactRev";
/// Key of the last finished compaction in the bucket `meta`, as in etcd.
pub(crate) const FINISHED: &str = "finishedCompactRev";

/// All keys with their history, for the writer. Readers use a [`crate::View`].
#[derive(Debug)]
pub struct Mvcc {
    pub(crate) index: Index,
    /// The revision of the last transaction with changes.
    pub(crate) revision: i64,
    pub(crate) compact_revision: i64,
    pub(crate) gaps: Gaps,
    /// The raft index up to which `Store` must be synced before the records of revisions that were removed from `index`
    /// may be deleted from the files; 0 after the store was opened. The compaction that removed them then survives a
    /// crash. The value is the first raft index of the commit that contains this compaction, which is sufficient
    /// because a commit becomes durable as a whole.
    pub(crate) pruned_raft_index: u64,
    /// The revision of the last finished compaction. `index` contains none of the revisions that this compaction made
    /// unused.
    pub(crate) pruned_revision: i64,
    /// The compaction in progress.
    pub(crate) compaction: Option<Compaction>,
    /// Number of revisions that compactions have removed from `index` since the store was opened.
    pub(crate) pruned_count: u64,
    pub(crate) reader: Reader,
    pub(crate) views: Views,
}

impl Mvcc {
    /// Sets the compact revision to `revision`, so that no earlier revision can be read. Then [`Mvcc::compaction_step`]
    /// removes the revisions that became unused.
    ///
    /// # Errors
    /// [`Error::Compacted`] if `revision` is not above the current compact revision, and [`Error::FutureRev`].
    pub fn compact(&mut self, store: &mut Store, revision: i64) -> Result<()> {
        if revision <= self.compact_revision {
            return Err(Error::Compacted);
        }
        if revision > self.revision {
            return Err(Error::FutureRev);
        }
        store.set(Bucket::Meta, SCHEDULED.as_bytes(), &meta_value(revision));
        let previous_compact_revision = std::mem::replace(&mut self.compact_revision, revision);
        // The raft index of the current log entry is unknown here, but is higher than the consistent index. So use the
        // lowest possible value. That is sufficient, because all changes since the last commit become durable together:
        // a store that is synced beyond the consistent index contains this compaction.
        let target = Target { revision, raft_index: store.consistent_index() + 1 };
        match &mut self.compaction {
            // The new compaction runs after the current one, and replaces any other one that is waiting.
            Some(compaction) => compaction.follow_with(target),
            None => self.compaction = Some(Compaction::new(previous_compact_revision, target)),
        }
        Ok(())
    }

    /// Returns true if a compaction is in progress.
    #[must_use]
    pub fn is_compacting(&self) -> bool {
        self.compaction.is_some()
    }

    /// Does one step of the compaction in progress, with at most the work in `budget`. The first steps compute the hash
    /// of the keys, and later steps remove revisions. A compaction computes no hash if it had to wait for another one,
    /// or was interrupted by a crash. The caller decides how long to pause between steps.
    ///
    /// # Errors
    /// Disk errors that are not damage. After damage, the compaction continues without a hash.
    pub fn compaction_step(&mut self, store: &mut Store, budget: Budget) -> Result<Progress> {
        let Some(compaction) = &mut self.compaction else { return Ok(Progress::Idle) };
        if compaction.is_hashing() {
            if let Some(hash) = compaction.hash_step(budget.bytes)? {
                self.views.add_hash(hash);
            }
            return Ok(Progress::Working);
        }
        let Target { revision, raft_index } = compaction.target;
        // Set this before the first revision is removed, because the next `publish` reports the removed revisions to
        // the store's compactor (`LiveRevisions`), which then may delete their records from the files.
        self.pruned_raft_index = raft_index;
        let (unused, is_complete) = compaction.prune_step(&mut self.index, budget.revisions);
        self.pruned_count += unused.len() as u64;
        self.reader.mark_unused(unused);
        if !is_complete {
            return Ok(Progress::Working);
        }
        let (hash, next) = (compaction.hash, compaction.next);
        self.compaction = next.map(Compaction::without_hash);
        self.pruned_revision = revision;
        store.set(Bucket::Meta, FINISHED.as_bytes(), &meta_value(revision));
        Ok(Progress::Finished { revision, hash })
    }

    /// Lets the compaction in progress remove revisions from its next step on, even if its hash is incomplete.
    pub fn skip_compaction_hash(&mut self) {
        if let Some(compaction) = &mut self.compaction {
            compaction.skip_hash();
        }
    }

    /// Completes the compactions in progress at once, without a hash.
    ///
    /// # Errors
    /// Those of [`Mvcc::compaction_step`].
    pub fn finish_compaction(&mut self, store: &mut Store) -> Result<()> {
        self.compaction = self
            .compaction
            .take()
            .map(|first| Compaction::without_hash(first.next.unwrap_or(first.target)));
        while self.compaction_step(store, Budget::default())? != Progress::Idle {}
        Ok(())
    }

    /// Makes the store continue at a higher revision and without its history, when it is opened again.
    pub fn restart_at(self, store: &mut Store, revision: i64) {
        // etcd takes the revision from the last record.
        store.put_value(Revision { main: revision, sub: 0 }, b"");
        for key in [SCHEDULED, FINISHED] {
            store.set(Bucket::Meta, key.as_bytes(), &meta_value(revision));
        }
    }

    /// Returns the revisions that raises have skipped.
    #[must_use]
    pub fn gaps(&self) -> &Gaps {
        &self.gaps
    }

    /// Makes all changes visible to readers. The caller must have committed `Store` since the last change.
    pub fn publish(&mut self) {
        // A new compaction first computes a hash. `pin` keeps the records for that hash readable, so it must be called
        // before the store's compactor sees the new compact revision.
        if let Some(compaction) = &mut self.compaction {
            compaction.pin(&self.index, &self.reader);
        }
        let published = self.views.revision();
        assert!(
            self.revision >= published,
            "the revision decreases from {published} to {}",
            self.revision
        );
        self.views.publish(self.state());
    }

    /// Returns the revision of the last transaction with changes, or 1 in an empty store.
    #[must_use]
    pub fn revision(&self) -> i64 {
        self.revision
    }

    /// Returns the compact revision, which is the oldest readable one, or -1 if there was no compaction.
    #[must_use]
    pub fn compact_revision(&self) -> i64 {
        self.compact_revision
    }

    /// Returns the number of revisions that compactions have removed since the store was opened.
    #[must_use]
    pub fn pruned_count(&self) -> u64 {
        self.pruned_count
    }

    /// Returns the [`Views`], from which readers get the latest published state.
    #[must_use]
    pub fn views(&self) -> &Views {
        &self.views
    }

    pub(crate) fn state(&self) -> KeyState {
        KeyState {
            index: self.index.clone(),
            revision: self.revision,
            compact_revision: self.compact_revision,
            gaps: self.gaps.clone(),
            pruned_raft_index: self.pruned_raft_index,
            pruned_revision: self.pruned_revision,
            reader: self.reader.clone(),
        }
    }
}

/// Encodes a revision for the bucket `meta`.
pub(crate) fn meta_value(main: i64) -> Vec<u8> {
    RevisionKey::new(Revision { main, sub: 0 }, false).as_bytes().to_vec()
}

/// Reads a revision from the bucket `meta`. Returns [`NOT_COMPACTED`] if the entry does not exist.
pub(crate) fn read_meta(buckets: &Buckets, key: &'static str) -> Result<i64> {
    let Some(value) = buckets.get(Bucket::Meta, key.as_bytes()) else { return Ok(NOT_COMPACTED) };
    let (revision, _) = RevisionKey::parse(value).ok_or(Error::BadMeta { key })?;
    Ok(revision.main)
}
