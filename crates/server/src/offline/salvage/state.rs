//! [`State`]: the newest version of each key, the small buckets, and the doubts about both.

use super::KeyLoss;
use crate::data_dir::install::open_database;
use crate::error::Fatal;
use crate::offline::stopped::StoppedMember;
use backend::salvage::Version;
use backend::{Bucket, Revision, RevisionKey};
use bolt::Source;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use vfs::Fs;

pub(super) type SmallBuckets = BTreeMap<(Bucket, Bytes), Bytes>;

#[derive(Debug, Default)]
pub(super) struct State {
    pub keys: BTreeMap<Bytes, Slot>,
    pub buckets: SmallBuckets,
    pub index: u64,
    pub term: u64,
    pub revision: i64,
    /// The keys with a change whose result is unknown.
    pub uncertain: BTreeSet<Bytes>,
    /// The places at which changes of unknown keys can be missing.
    pub gaps: Vec<String>,
    pub may_lack_bucket_changes: bool,
    /// Whether replayed entries can have got other revisions than in the member.
    pub has_estimates: bool,
}

#[derive(Debug)]
pub(super) struct Slot {
    pub newest: Version,
    /// If the newest value is lost, the last readable one since the key was created.
    older: Option<Box<Version>>,
    /// The number of gaps before `newest`.
    gaps: usize,
}

impl Slot {
    /// Returns the version for the new directory.
    pub(super) fn readable(&self) -> Option<&Version> {
        match self.newest.is_lost() {
            true => self.older.as_deref(),
            false => Some(&self.newest).filter(|newest| !newest.is_deletion()),
        }
    }
}

impl State {
    /// Reads a database of etcd.
    pub(super) fn of_database(fs: &dyn Fs, path: &Path) -> Result<Self, Fatal> {
        let mut database = open_database(fs, path)?;
        database.check().map_err(Fatal::image(path))?;
        let index = apply::database_index(&database).map_err(Fatal::image(path))?;
        Self::of_source(&mut database, index, path)
    }

    /// Reads a store that the member has received, but not installed.
    pub(super) fn of_received_store(fs: &Arc<dyn Fs>, dir: &Path) -> Result<Self, Fatal> {
        let mut store = StoppedMember::open_received(Arc::clone(fs), dir)?;
        let index = store.index();
        Self::of_source(&mut store, index, dir)
    }

    fn of_source(database: &mut impl Source, index: u64, path: &Path) -> Result<Self, Fatal> {
        let mut state = Self { index, ..Self::default() };
        for name in database.buckets().map_err(Fatal::image(path))? {
            let small = Bucket::ALL.into_iter().find(|bucket| bucket.name().as_bytes() == name);
            let visited = database.visit(&name, &mut |key, value| {
                if let Some(bucket) = small {
                    state.buckets.insert(
                        (bucket, Bytes::copy_from_slice(key)),
                        Bytes::copy_from_slice(value),
                    );
                } else {
                    let version = RevisionKey::parse(key)
                        .and_then(|(revision, tombstone)| Version::new(revision, tombstone, value));
                    state.set_certain(
                        version.ok_or_else(|| bolt::Error::source("a record is invalid"))?,
                    );
                }
                Ok(())
            });
            visited.map_err(Fatal::image(path))?;
        }
        Ok(state)
    }

    /// Makes `newest` the newest version of its key.
    pub(super) fn set(&mut self, newest: Version) {
        self.revision = self.revision.max(newest.revision.main);
        // A restored backup can have a record without a key, which only sets the revision.
        if !newest.key.is_empty() {
            let older = newest.is_lost().then(|| self.keys.get(&newest.key)?.readable()).flatten();
            let older = older
                .filter(|older| older.create_revision == newest.create_revision)
                .cloned()
                .map(Box::new);
            self.keys.insert(newest.key.clone(), Slot { newest, older, gaps: self.gaps.len() });
        }
    }

    /// Like [`State::set`], for a version that is known to follow all previous changes.
    pub(super) fn set_certain(&mut self, newest: Version) {
        self.uncertain.remove(&newest.key);
        self.set(newest);
    }

    pub(super) fn has_lease(&self, id: i64) -> bool {
        id == 0
            || self
                .buckets
                .contains_key(&(Bucket::Lease, Bytes::copy_from_slice(&id.to_be_bytes())))
    }

    /// Returns the keys that can differ from the member's.
    pub(super) fn losses(&self) -> BTreeMap<Bytes, KeyLoss> {
        let mut losses: BTreeMap<_, _> =
            self.uncertain.iter().map(|key| (key.clone(), KeyLoss::Uncertain)).collect();
        for (key, slot) in self.keys.iter().filter(|(_, slot)| !slot.newest.is_deletion()) {
            let loss = match slot.readable() {
                None => KeyLoss::Lost,
                Some(_) if slot.newest.is_lost() => KeyLoss::Older,
                Some(version) if !self.has_lease(version.lease) => KeyLoss::NoLease,
                Some(_) if slot.gaps < self.gaps.len() && !losses.contains_key(key) => {
                    KeyLoss::Unverified
                }
                Some(_) => continue,
            };
            losses.insert(key.clone(), loss);
        }
        losses
    }
}

/// Sorts versions for a store. An estimated revision can equal another one, and then gets the next sub revision.
pub(super) fn in_revision_order<'a>(
    versions: impl Iterator<Item = &'a Version>,
) -> Vec<(Revision, &'a Version)> {
    let mut sorted: Vec<_> = versions.map(|version| (version.revision, version)).collect();
    sorted.sort_by_key(|(revision, _)| *revision);
    let mut last = Revision::default();
    for (revision, _) in &mut sorted {
        last = Revision { sub: last.sub + 1, ..last }.max(*revision);
        *revision = last;
    }
    sorted
}
