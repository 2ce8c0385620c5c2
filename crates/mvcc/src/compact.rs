//! Compaction in small steps, which the apply thread runs between its batches ([`crate::Mvcc::compaction_step`]).
//!
//! The first steps hash the key-value history up to the compact revision. They read a pinned store: a view whose
//! records stay readable. The following steps visit all keys, remove (*prune*) unused revisions from the index, and
//! count their records as unused. Running reads are not affected, because the index is copy-on-write and they keep an
//! older version of it.
//!
//! A compaction frees no disk space itself. A separate mechanism, the store's compactor (`backend::Compactor`), later
//! rewrites the segment files that have many unused records.
//!
//! The bucket `meta` records when a compaction is requested and when it is finished. If a crash interrupts it, the next
//! start builds the index without the revisions that the compaction would remove. The only remaining step is then to
//! record that the compaction is finished.

use crate::Result;
use crate::hash::{HashJob, KeyHash, Parameters};
use crate::index::{Index, Item, KeyRange};
use backend::{Location, Reader};
use std::ops::ControlFlow;

/// Maximum amount of work in a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Budget {
    /// Number of revisions to visit in the index, whether they are unused or not.
    pub revisions: usize,
    /// Approximate size of the records to hash in bytes.
    pub bytes: u64,
}

limits::limit! {
    /// Number of revisions that one step of a compaction visits. Writes wait during a step, and a higher limit would
    /// delay them for more than a millisecond.
    const COMPACTION_STEP_REVISIONS: usize = 1000, random_min 1;
    /// Bytes of records that one step of a compaction hashes. A higher limit would delay writes for more than a
    /// millisecond.
    const COMPACTION_STEP_BYTES: u64 = 256 << 10, random_min 1;
}

impl Default for Budget {
    /// Returns a budget with which a step takes a few tenths of a millisecond.
    fn default() -> Self {
        Self { revisions: COMPACTION_STEP_REVISIONS.get(), bytes: COMPACTION_STEP_BYTES.get() }
    }
}

/// Result of a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Progress {
    /// There is no compaction.
    Idle,
    /// The compaction continues in the next step, or starts after the next [`crate::Mvcc::publish`].
    Working,
    /// The compaction to `revision` is finished. The step has recorded this in the store, but has not committed it. So
    /// the caller must commit the store, and then call [`crate::Mvcc::publish`].
    Finished {
        /// The compact revision.
        revision: i64,
        /// The hash of the history up to `revision`, or `None` if this compaction was requested before the previous one
        /// was finished, was interrupted by a crash, has found damage, or had to free space at once.
        hash: Option<KeyHash>,
    },
}

/// A compaction in progress.
#[derive(Debug)]
pub(crate) struct Compaction {
    pub target: Target,
    /// The hash of the history up to the compact revision, once it is computed.
    pub hash: Option<KeyHash>,
    /// The computation of the hash, until it is finished.
    hashing: Option<Hashing>,
    /// The key at which the next step continues.
    from: Vec<u8>,
    /// The newest compaction that was requested since this one started. It runs after this one.
    pub next: Option<Target>,
}

/// A requested compaction.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Target {
    /// The compact revision.
    pub revision: i64,
    /// Once the store is synced up to this raft index, the request survives a crash. It is 0 for a request that was
    /// already in the store at startup.
    pub raft_index: u64,
}

#[derive(Debug)]
enum Hashing {
    /// The next [`crate::Mvcc::publish`] starts the computation.
    Pending(Parameters),
    Running(Box<HashJob>),
}

impl Compaction {
    /// Creates a compaction that computes a hash first. `compact_revision` is the revision of the previous compaction.
    pub(crate) fn new(compact_revision: i64, target: Target) -> Self {
        let revision = target.revision;
        let parameters = Parameters { compact_revision, revision, by_compaction: true };
        Self { hashing: Some(Hashing::Pending(parameters)), ..Self::without_hash(target) }
    }

    /// Creates a compaction without a hash, for two cases: the previous compaction was in progress when this one was
    /// requested, or a crash interrupted this one. In both cases, some records for the hash are missing.
    pub(crate) fn without_hash(target: Target) -> Self {
        Self { target, hash: None, hashing: None, from: Vec::new(), next: None }
    }

    /// Sets the compaction that runs after this one. `target` replaces a request that is already waiting, because a
    /// compaction to a later revision includes all earlier ones.
    pub(crate) fn follow_with(&mut self, target: Target) {
        self.next = Some(target);
    }

    /// Starts the computation of the hash with a pinned store. This must happen before readers and the store's
    /// compactor see the new compact revision, so that all records still exist.
    pub(crate) fn pin(&mut self, index: &Index, reader: &Reader) {
        if let Some(Hashing::Pending(parameters)) = self.hashing {
            let job = HashJob::new(index.clone(), reader.pin(), parameters);
            self.hashing = Some(Hashing::Running(Box::new(job)));
        }
    }

    /// Returns true until the hash is finished. The caller removes revisions only afterwards. This ensures that no
    /// revision is removed before `pin` has copied the index and pinned the store.
    pub(crate) fn is_hashing(&self) -> bool {
        self.hashing.is_some()
    }

    /// Ends the computation of the hash without a result.
    pub(crate) fn skip_hash(&mut self) {
        self.hashing.take_if(|hashing| matches!(hashing, Hashing::Running(_)));
    }

    /// Runs one step of the hash, which reads some keys of the index or about `bytes` of records. Returns the hash
    /// after the last step, and `None` before it. Does nothing until [`Compaction::pin`] was called.
    ///
    /// # Errors
    /// Errors of the store.
    pub(crate) fn hash_step(&mut self, bytes: u64) -> Result<Option<KeyHash>> {
        let Some(Hashing::Running(job)) = &mut self.hashing else { return Ok(None) };
        let hash = match job.step(bytes, None) {
            // The store has reported the damage. Writes must not wait for its repair, so there is no hash.
            Err(error) if error.is_damage() => {
                self.hashing = None;
                return Ok(None);
            }
            hash => hash?,
        };
        if hash.is_some() {
            (self.hash, self.hashing) = (hash, None);
        }
        Ok(hash)
    }

    /// Visits about `revisions` revisions of the index, and removes the unused ones. Returns the locations of their
    /// records, and whether the step has reached the end of the index.
    pub(crate) fn prune_step(
        &mut self,
        index: &mut Index,
        revisions: usize,
    ) -> (Vec<Location>, bool) {
        let (keys, next) = find_unused(index, &self.from, self.target.revision, revisions);
        let mut unused = Vec::new();
        for UnusedRevisions { key, to } in keys {
            index.prune(&key, to, &mut |item| unused.push(item.location()));
        }
        let is_complete = next.is_none();
        self.from = next.unwrap_or_default();
        (unused, is_complete)
    }
}

/// A key with unused revisions. The current step compacts the key to the revision `to`. That is the target of the
/// compaction, or a lower revision if the key has more revisions than the step may still visit.
struct UnusedRevisions {
    key: Vec<u8>,
    to: i64,
}

/// Finds the keys from which a compaction to `revision` removes revisions. Starts with the key `from`, and visits
/// about `revisions` revisions. Also returns the key at which to continue, or `None` at the end of the index.
///
/// If a key has more revisions than the step may visit, only its oldest ones are compacted, and the next step continues
/// with the same key.
fn find_unused(
    index: &Index,
    from: &[u8],
    revision: i64,
    revisions: usize,
) -> (Vec<UnusedRevisions>, Option<Vec<u8>>) {
    let (mut unused, mut next, mut remaining) = (Vec::new(), None, revisions.max(1));
    // The argument 0 makes `visit` include all keys, regardless of the revision of their last change.
    let _ = index.visit(KeyRange::From(from), 0, |key, history| {
        if remaining == 0 {
            next = Some(key.to_vec());
            return ControlFlow::Break(());
        }
        // The first revision of this key that exceeds the budget. If it is below the target, compact only up to it.
        let first_excess =
            if history.len() > remaining { history.iter().nth(remaining) } else { None };
        let partial_to = first_excess.map(Item::main).filter(|main| *main < revision);
        let to = partial_to.unwrap_or(revision);
        // `has_dead` returns true if a compaction to `to` makes a revision of this key unused.
        if history.has_dead(to) {
            unused.push(UnusedRevisions { key: key.to_vec(), to });
        }
        if partial_to.is_some() {
            next = Some(key.to_vec());
            return ControlFlow::Break(());
        }
        remaining = remaining.saturating_sub(history.len());
        ControlFlow::Continue(())
    });
    (unused, next)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::hash::HASH_STEP_KEYS;
    use crate::testing::Member;

    /// Returns the number of steps that a compaction of the keys `a` to `f` takes.
    fn steps() -> usize {
        let mut member = Member::new();
        ["a", "b", "c", "d", "e", "f"].iter().for_each(|key| member.put(key, "value"));
        member.put("f", "other");
        member.mvcc.compact(&mut member.store, 8).unwrap();
        member.commit();
        let mut step =
            || member.mvcc.compaction_step(&mut member.store, Budget::default()).unwrap();
        let steps = (1..100).find(|_| step() != Progress::Working).unwrap();
        assert_eq!((step(), member.mvcc.pruned_count()), (Progress::Idle, 1));
        steps
    }

    #[test]
    fn a_step_reads_no_more_than_its_budget() {
        // One step reads the keys for the hash, one the records, and one the unused revisions.
        assert_eq!(steps(), 3);
        for (keys, expected) in [(6, 3), (5, 4), (3, 4), (2, 5), (1, 8)] {
            let _limit = HASH_STEP_KEYS.set(keys);
            assert_eq!(steps(), expected, "{keys} keys in a step");
        }
        // The last key has two revisions.
        for (revisions, expected) in [(7, 3), (6, 3), (5, 4), (3, 4), (2, 5), (1, 8)] {
            let _limit = COMPACTION_STEP_REVISIONS.set(revisions);
            assert_eq!(steps(), expected, "{revisions} revisions in a step");
        }
        // A step hashes whole frames (the data of one commit) until its budget is used up. The store has one frame of
        // 44 bytes, seven of 89, and one of 92.
        for (bytes, expected) in [(1 << 10, 3), (134, 6), (133, 7), (1, 11)] {
            let _limit = COMPACTION_STEP_BYTES.set(bytes);
            assert_eq!(steps(), expected, "{bytes} bytes in a step");
        }
    }
}
