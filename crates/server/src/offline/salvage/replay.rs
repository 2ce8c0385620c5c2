//! Applies entries to a salvaged state. The member's own state machine does this, in memory and with only the keys that
//! the entries use. If the state differs from the member's, so can the results, and their keys are marked.

use super::log::{Access, Keys, request_of};
use super::state::{SmallBuckets, State, in_revision_order};
use crate::config::{Config, RaftConfig, StoreConfig};
use crate::data_dir::store::restore;
use crate::error::Fatal;
use crate::offline::ProgressCallback;
use crate::offline::directory::Meter;
use apply::StateMachine;
use backend::Revision;
use backend::salvage::Version;
use bytes::Bytes;
use raftpb::{Entry, EntryType};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use vfs::MemFs;

/// The results of entries that are known to be the same as in the member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Trust {
    /// Leases, users or alarms can differ, so any request may have been rejected.
    Nothing,
    /// Keys or revisions can differ, which affects only requests with conditions.
    Unconditional,
    Everything,
}

/// The effect of some entries.
#[derive(Debug)]
pub(super) struct Replayed {
    /// The last change of each key.
    pub changes: BTreeMap<Bytes, Version>,
    /// The keys that the member may have changed differently.
    pub uncertain: BTreeSet<Bytes>,
    pub buckets: SmallBuckets,
    pub revision: i64,
    pub trust: Trust,
    pub has_revoked: bool,
}

impl State {
    pub(super) fn add_replayed(&mut self, replayed: Replayed) {
        replayed.changes.into_values().for_each(|version| self.set_certain(version));
        self.uncertain.extend(replayed.uncertain);
        self.has_estimates |= replayed.trust < Trust::Everything;
        (self.buckets, self.revision) = (replayed.buckets, replayed.revision);
    }
}

pub(super) fn replay<'a>(
    state: &State,
    entries: impl Iterator<Item = &'a Entry>,
    mut trust: Trust,
    report_progress: &mut ProgressCallback<'_>,
) -> Result<Replayed, Fatal> {
    let entries: Vec<_> = entries.map(|entry| (entry, Access::of(&request_of(entry)))).collect();
    let revoked: BTreeSet<_> =
        entries.iter().filter_map(|(_, access)| access.revoked_lease).collect();
    let mut machine = load(state, entries.iter().map(|(_, access)| access), &revoked)?;
    let (mut changes, mut uncertain) = (BTreeMap::new(), BTreeSet::new());
    let bytes = entries.iter().map(|(entry, _)| entry.data().len() as u64).sum();
    let mut meter = Meter::new("applying the log", bytes, report_progress);
    for (entry, access) in &entries {
        meter.add(entry.data().len());
        let values = access.conditions.iter().filter(|(_, reads_value)| *reads_value);
        if values
            .flat_map(|(keys, _)| within(&state.keys, keys))
            .any(|(key, slot)| slot.newest.is_lost() && !changes.contains_key(key))
        {
            trust = trust.min(Trust::Unconditional);
        }
        let applied = match entry.r#type() {
            EntryType::EntryNormal => machine.apply(entry, |_| false).map(drop),
            _ => machine.apply_change(entry).map(drop),
        };
        if let Err(error) = applied
            && trust > Trust::Nothing
        {
            return Err(Fatal::Entry { index: entry.index(), reason: go::error_text(&error) });
        }
        let has_conditions = !access.conditions.is_empty() || access.revoked_lease.is_some();
        let is_certain =
            trust >= if has_conditions { Trust::Everything } else { Trust::Unconditional };
        for change in machine.take_changes().iter().flat_map(|changes| &changes.list) {
            let version = Version::new(change.revision, change.tombstone, &change.record);
            changes.extend(version.map(|version| (version.key.clone(), version)));
            if is_certain {
                uncertain.remove(&change.key);
            } else {
                uncertain.insert(change.key.clone());
            }
        }
        if !is_certain {
            uncertain.extend(access.puts.iter().map(|put| put.key.clone()));
            for keys in &access.deletes {
                let stored = within(&state.keys, keys).map(|(key, slot)| (key, &slot.newest));
                let existing = stored
                    .chain(within(&changes, keys))
                    .filter(|(_, version)| !version.is_deletion());
                uncertain.extend(existing.map(|(key, _)| key.clone()));
            }
        }
    }
    meter.finish();
    let (mvcc, store) = machine.mvcc_and_store();
    let buckets = store
        .buckets()
        .iter()
        .map(|(bucket, key, value)| ((bucket, key.clone()), value.clone()))
        .collect();
    Ok(Replayed {
        changes,
        uncertain,
        buckets,
        revision: mvcc.revision(),
        trust,
        has_revoked: !revoked.is_empty(),
    })
}

/// Returns a state machine with the small buckets, the keys of these requests, and the keys of the `revoked` leases.
pub(super) fn load<'a>(
    state: &State,
    accesses: impl Iterator<Item = &'a Access>,
    revoked: &BTreeSet<i64>,
) -> Result<StateMachine, Fatal> {
    let mut ranges = BTreeSet::new();
    for access in accesses {
        ranges.extend(access.puts.iter().map(|put| ((put.key.clone(), Bytes::new()), false)));
        ranges.extend(access.deletes.iter().map(|keys| (keys.clone(), false)));
        ranges.extend(access.conditions.iter().cloned());
    }
    let attached = state.keys.iter().filter(|(_, slot)| revoked.contains(&slot.newest.lease));
    let mut needs_value: BTreeMap<_, _> = attached.map(|(key, _)| (key, false)).collect();
    for (keys, reads_value) in &ranges {
        within(&state.keys, keys)
            .for_each(|(key, _)| *needs_value.entry(key).or_default() |= reads_value);
    }
    let fs = Arc::new(MemFs::new());
    let open = || backend::open(fs.clone(), Path::new("/store"), backend::Options::default());
    let mut opened = open()?;
    let versions = needs_value
        .keys()
        .map(|key| &state.keys[*key].newest)
        .filter(|version| !version.is_deletion());
    for (revision, version) in in_revision_order(versions) {
        let value = if needs_value[&version.key] { version.value()? } else { Bytes::new() };
        opened.store.put_value(revision, &version.key_value(&value).encode());
    }
    if opened.store.last_revision().main < state.revision {
        // A record without a key sets the revision, as in a restored backup.
        opened.store.put_value(Revision { main: state.revision, sub: 0 }, b"");
    }
    state.buckets.iter().for_each(|((bucket, key), value)| opened.store.set(*bucket, key, value));
    opened.store.commit(0, 0);
    opened.flusher.step(Duration::ZERO, u64::MAX)?;
    opened.flusher.sync()?;
    drop(opened);
    Ok(restore(
        &Config {
            store: StoreConfig { quota_bytes: None, ..<_>::default() },
            raft: RaftConfig { max_learners: usize::MAX, ..<_>::default() },
            ..Config::default()
        },
        open()?,
    )?
    .machine)
}

fn within<'a, T>(
    map: &'a BTreeMap<Bytes, T>,
    (start, end): &'a Keys,
) -> impl Iterator<Item = (&'a Bytes, &'a T)> {
    map.range(start.clone()..).take_while(move |(key, _)| match &end[..] {
        [] => *key == start,
        [0] => true,
        _ => *key < end,
    })
}
