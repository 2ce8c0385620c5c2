//! [`OwnFiles`]: what the files of a stopped member still have, and the repairs that need nothing else.
//!
//! Invariant: a member with peers keeps its id only if its last vote and its last entries are certain. Everything before
//! them is committed, so it can come from the store, or from any peer.

use super::rewind;
use crate::config::Config;
use crate::data_dir::log::{self, StoreState, Tail, only_member};
use crate::data_dir::store::{self, OldStore};
use crate::data_dir::{Dirs, history_file};
use crate::error::Fatal;
use crate::membership::decisions::Start;
use crate::membership::initial_members::InitialMembers;
use crate::membership::intent::{FirstStart, Intent};
use apply::Floor;
use lineage::{Position, Progress, Record};
use member::{Cluster, Member};
use prost::Message as _;
use raftpb::wal::Metadata;
use raftpb::{ConfChange, ConfChangeType, EntryType};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use wal::internal::Remains;

/// The readable content of a data directory.
pub(crate) struct OwnFiles {
    pub id: u64,
    /// `None` if no file of the log has its first records.
    pub cluster_id: Option<u64>,
    pub record: Option<Record>,
    pub log: Remains,
    /// `None` if the store does not open.
    store: Option<StoreState>,
    /// The peer URLs of the other members that the files name.
    peers: BTreeMap<u64, Vec<String>>,
    /// Whether no other member can have data.
    pub is_alone: bool,
}

impl OwnFiles {
    /// Reads the files. Returns `None` unless they are certain to be the files of this member.
    pub(crate) fn read(
        config: &Config,
        dirs: &Dirs,
        intent: Intent,
    ) -> Result<Option<Self>, Fatal> {
        // This also fails if another process uses the directory.
        let store = match store::open(dirs).and_then(|store| store::restore(config, store)) {
            Err(error) if error.is_damage() => None,
            store => Some(StoreState::of(&store?.machine)),
        };
        let snapshot = dirs.snapshotter().load().unwrap_or_default();
        // A store that ends before a snapshot has lost a part, and does not show how far the log was synced.
        let complete =
            store.as_ref().filter(|store| store.applied.index >= snapshot.index().max(1));
        let log = Remains::read(&*dirs.fs, &dirs.wal, complete.map(|store| store.applied.index))?;
        let metadata = log.metadata.clone().and_then(|bytes| Metadata::decode(bytes).ok());
        let record = history_file::read(&*dirs.history_fs, &dirs.history)?;
        let cluster = match complete {
            Some(store) => store.cluster.clone(),
            None => member::parse_v2_store(snapshot.data()).unwrap_or_default(),
        };
        let only = only_member(&cluster)
            .filter(|_| cluster.members().all(|only| only.name == config.name));
        let id =
            metadata.map(|log| log.node_id()).or(record.as_ref().map(|record| record.id)).or(only);
        let Some(id) = id else { return Ok(None) };
        // A log without any other data is from etcd, or --data-dir is not mounted.
        let is_only_log =
            record.is_none() && store.as_ref().is_some_and(|store| store.applied.index == 0);
        if is_only_log || record.as_ref().is_some_and(|record| record.id != id) {
            return Ok(None);
        }
        if !intent.is_forced() {
            Start { config }.check_directory(
                &record.clone().unwrap_or(Record { id, ..Record::default() }),
                &cluster,
            )?;
        }
        let mut peers = members_at_end(&cluster, &log);
        let is_member = peers.remove(&id).is_some();
        let has_met_peers = record.as_ref().is_some_and(|record| !record.peers.is_empty());
        let has_listed_peers = !is_member
            && (intent.first_start == FirstStart::Join
                || Start { config }.other_members().next().is_some());
        let is_alone = peers.is_empty() && !has_met_peers && !has_listed_peers;
        let mut cluster_id = metadata.and_then(|log| log.cluster_id);
        if (is_alone || intent.is_forced()) && cluster_id.is_none() {
            cluster_id = InitialMembers::of_config(config)?.log_metadata().cluster_id;
        }
        Ok(Some(Self { id, cluster_id, record, log, store, peers, is_alone }))
    }

    /// Returns true unless the member may have lost a vote, or an entry that a peer does not have.
    pub(crate) fn has_promises(&self) -> bool {
        let log = &self.log;
        let applied = self.store.as_ref().map(|store| store.applied).unwrap_or_default();
        let has_applied = log.last_index() >= applied.index
            && log.term_at(applied.index).is_none_or(|term| term == applied.term);
        let has_term = self.record.as_ref().is_none_or(|record| record.term <= log.state.term());
        let committed = log.state.commit().max(applied.index);
        log.metadata.is_some()
            && log.has_end()
            && has_applied
            && has_term
            && (log.start..=log.last_index()).contains(&committed)
    }

    /// Returns the last entry of the store if the log lacks it, or 0.
    pub(crate) fn lost_index(&self) -> u64 {
        self.store
            .as_ref()
            .map(|store| store.applied.index)
            .filter(|applied| *applied > self.log.last_index())
            .unwrap_or_default()
    }

    /// Returns the last term and entry of the log.
    pub(crate) fn progress(&self) -> Progress {
        let (term, index) = (self.log.state.term(), self.log.last_index());
        Progress { term, entry: Position { term: self.log.term_at(index).unwrap_or(term), index } }
    }

    /// Returns true if a read error hides a part of the log. It can be temporary.
    pub(crate) fn has_read_error(&self) -> bool {
        self.log.gap.as_ref().is_some_and(|gap| gap.has_read_error)
    }

    /// Returns true if the store opens, and has all entries before the readable end of the log.
    pub(crate) fn has_usable_store(&self) -> bool {
        // Without its first entries, a single member would have no members, and wait for a leader forever.
        let needs_entries = self.is_alone && self.log.last_index() == 0 && !self.has_promises();
        let index_min = self.log.start.max(needs_entries.into());
        self.store.as_ref().is_some_and(|store| store.applied.index >= index_min)
    }

    /// Returns the peer URLs of the other members that the files name.
    pub(crate) fn peer_urls(&self) -> BTreeSet<String> {
        self.peers.values().flatten().cloned().collect()
    }

    /// Takes the store back to a state from which the log restores the rest. Returns false if the log starts too late.
    pub(crate) fn repair_store(&self, dirs: &Dirs) -> Result<bool, Fatal> {
        // The store may have entries that the log has lost.
        if !self.has_promises() {
            return Ok(false);
        }
        if self.store.is_none() && rewind::make_openable(dirs, self.log.start)? {
            return Ok(true);
        }
        if self.log.start == 0 {
            store::replace(dirs, None, OldStore::Keep)?;
        }
        Ok(self.log.start == 0)
    }

    /// Starts the log again at the member's own store.
    pub(crate) fn repair_log(&self, dirs: &Dirs, floor: Floor) -> Result<(), Fatal> {
        self.restart_log(
            dirs,
            self.store.as_ref().expect("otherwise, the damaged part is the store"),
            floor,
        )
    }

    /// Replaces the log by one that starts at the last entry of `store`, with the same vote and the same later entries.
    pub(crate) fn restart_log(
        &self,
        dirs: &Dirs,
        store: &StoreState,
        floor: Floor,
    ) -> Result<(), Fatal> {
        let Position { term, index } = store.applied;
        assert!(index >= self.log.data_start(), "the store has the data that the log lacks");
        let (entries, is_complete) = (self.log.entries_after(index, term), self.has_promises());
        if !is_complete {
            // Manual (damage): A single member continues without its last writes.
            // Remedy: Check these writes. The old log is in `*.broken` files.
            tracing::warn!(
                last_index = index + entries.len() as u64,
                "the end of the log is damaged, and no other member has it: continuing with all that can be read; writes \
                 that were acknowledged just before the member stopped may be lost"
            );
        }
        let metadata = Metadata { node_id: Some(self.id), cluster_id: self.cluster_id };
        log::restart(
            dirs,
            metadata,
            store,
            Tail { entries, state: self.log.state, is_complete },
            floor,
        )
    }
}

/// Returns true if the store exists, all its bytes on the disk are intact, and all its revisions can be read.
pub(crate) fn store_verifies(config: &Config, dirs: &Dirs) -> bool {
    let verify = || {
        let store = store::open(dirs).ok()?;
        for segment in store.reader.written_segments() {
            let file = dirs.store_fs.open_uncached(&segment.path).ok()?;
            let damage = segment.find_damage(&*file, &mut |_| ControlFlow::Continue(()));
            damage.ok()?.is_none().then_some(())?;
        }
        store::restore(config, store).ok()?.machine.image().hash().ok()
    };
    dirs.has_store() && verify().is_some()
}

/// Returns the peer URLs of the members, with the changes in the log. Only committed removals count.
fn members_at_end(cluster: &Cluster, log: &Remains) -> BTreeMap<u64, Vec<String>> {
    let mut members: BTreeMap<_, _> =
        cluster.members().map(|member| (member.id, member.peer_urls.clone())).collect();
    for entry in log.entries.iter().filter(|entry| entry.r#type() == EntryType::EntryConfChange) {
        let Ok(change) = ConfChange::decode(entry.data()) else { continue };
        if change.r#type() == ConfChangeType::ConfChangeRemoveNode
            && entry.index() <= log.state.commit()
        {
            members.remove(&change.node_id());
        } else if let Ok(member) = Member::from_json(change.context()) {
            members.entry(change.node_id()).or_default().extend(member.peer_urls);
        }
    }
    members
}
