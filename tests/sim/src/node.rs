//! A node: a disk that survives a crash, and a process that does not.
//!
//! The process drives raft like a server does: on a single thread that stores, sends, applies and advances, or with
//! raft's storage threads. Their work is queued here until the world schedules it.

use crate::disk::{Disk, DiskError};
use crate::durable::{Durable, Id, Work};
use crate::kv::Kv;
use crate::plan::{ELECTION_TICKS, Millis, Mode, Plan};
use crate::store::{Store, StoreContents};
use raft::{Config, ConfigError, MemoryStorage, Peer, RawNode, ReadOnlyOption, Ready};
use raftpb::{ConfState, Entry, HardState, Message, Snapshot, SnapshotMetadata};
use std::collections::{BTreeSet, VecDeque};
use vfs::MemFs;

pub(crate) struct Node {
    pub(crate) fs: MemFs,
    /// The disk of the store.
    pub(crate) store_fs: MemFs,
    pub(crate) state: NodeState,
    /// The number of starts. Events for an earlier process are ignored.
    pub(crate) incarnation: u64,
    /// The number of initial members; 0 for a node that joins later.
    pub(crate) founders: u64,
    /// Work of which any part may have reached the disk before the process stopped.
    pub(crate) unfinished: Vec<Work>,
    /// Whether a bit on the disk was flipped since the last start.
    pub(crate) flipped: bool,
    /// Whether the last process has stopped after a failed sync, and the machine has kept its page cache.
    pub(crate) has_unwritten_cache: bool,
    pub(crate) stalled_until: Millis,
}

/// The state of a node's process.
pub(crate) enum NodeState {
    Up(Box<Process>),
    /// Not running, but will be started again.
    Down,
    /// Removed from the cluster.
    Removed,
    /// The disk of the node is no longer readable.
    Corrupt,
}

impl Node {
    pub(crate) fn new(founders: u64) -> Self {
        Self {
            fs: MemFs::new(),
            store_fs: MemFs::new(),
            state: NodeState::Down,
            incarnation: 0,
            founders,
            unfinished: Vec::new(),
            flipped: false,
            has_unwritten_cache: false,
            stalled_until: 0,
        }
    }

    pub(crate) fn process(&self) -> Option<&Process> {
        match &self.state {
            NodeState::Up(process) => Some(process),
            NodeState::Down | NodeState::Removed | NodeState::Corrupt => None,
        }
    }
}

/// The state of a node that is lost in a crash.
pub(crate) struct Process {
    pub(crate) raw: RawNode<MemoryStorage>,
    pub(crate) disk: Disk,
    pub(crate) store: Store,
    pub(crate) kv: Kv,
    /// The configuration as of the last applied entry.
    pub(crate) conf_state: ConfState,
    pub(crate) snapshot_index: u64,
    /// Work for the log: queued, and being written.
    pub(crate) queue: Vec<Work>,
    pub(crate) writing: Vec<Work>,
    pub(crate) apply_queue: VecDeque<Message>,
    pub(crate) applying: bool,
    /// The current work of the single thread. Messages that arrive during this time wait in `inbox`.
    pub(crate) pending: Option<Ready>,
    pub(crate) inbox: Vec<Message>,
    /// Proposals with a waiting client, as (client, operation).
    pub(crate) writes: BTreeSet<(u64, u64)>,
    /// Reads that wait until an index is applied: (index, client, operation).
    pub(crate) reads: Vec<(u64, u64, u64)>,
    /// The commit index at the last check.
    pub(crate) seen_commit: u64,
    /// The number of snapshots from a leader that raft has accepted, but that are not on disk yet.
    pub(crate) pending_snapshots: u64,
    /// Whether raft accepted a snapshot that no `Ready` has contained yet.
    pub(crate) stepped_snapshot: bool,
}

/// The result of a successful start.
pub(crate) struct Start {
    pub(crate) process: Process,
    pub(crate) durable: Durable,
    pub(crate) entries: Vec<Entry>,
    pub(crate) torn: bool,
    /// The contents of the store, and the commit index of the log.
    pub(crate) contents: StoreContents,
    pub(crate) commit: u64,
}

/// The reason why a process did not start.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StartError {
    #[error(transparent)]
    Disk(#[from] DiskError),
    #[error(transparent)]
    Store(#[from] backend::Error),
    #[error(transparent)]
    Raft(#[from] ConfigError),
    #[error("a snapshot cannot be decoded")]
    State,
}

impl Process {
    pub(crate) fn start(
        id: u64,
        (fs, store_fs): (&MemFs, &MemFs),
        founders: u64,
        plan: &Plan,
        seed: u64,
    ) -> Result<Start, StartError> {
        let (disk, found) = Disk::open(fs, plan.segment_bytes, plan.segments_kept)?;
        let hard_state = found.contents.hard_state;
        let entries = found.contents.entries;
        let metadata = found
            .snapshot
            .as_ref()
            .and_then(|snapshot| snapshot.metadata.clone())
            .unwrap_or_default();
        let (store, contents) = Store::open(store_fs, metadata.index())?;
        let mut storage = MemoryStorage::new();
        let mut kv = Kv::default();
        if let Some(snapshot) = found.snapshot {
            kv = Kv::decode(snapshot.index(), snapshot.data()).ok_or(StartError::State)?;
            storage.apply_snapshot(snapshot).map_err(ConfigError::from)?;
        }
        storage.set_hard_state(hard_state);
        storage.append(&entries);
        // A third of the nodes keep the behaviour of etcd's raft.
        let senders_confirm_reads = !seed.is_multiple_of(3);
        let config = Config { senders_confirm_reads, ..config(id, kv.applied, plan, seed) };
        let mut raw = RawNode::new(config, storage)?;
        if founders > 0 && hard_state.is_empty() && raw.last_index() == 0 {
            // No message was sent yet, so the bootstrap can be repeated after a crash.
            let peers: Vec<Peer> = (1..=founders).map(|id| Peer { id, context: None }).collect();
            raw.bootstrap(&peers).expect("the log is empty");
        }
        let snapshot_id = Id { index: metadata.index(), term: metadata.term() };
        let durable = Durable::from_disk(&hard_state, snapshot_id, &entries);
        let conf_state = metadata.conf_state.unwrap_or_default();
        let process = Self {
            seen_commit: hard_state.commit(),
            snapshot_index: kv.applied,
            raw,
            disk,
            store,
            kv,
            conf_state,
            queue: Vec::new(),
            writing: Vec::new(),
            apply_queue: VecDeque::new(),
            applying: false,
            pending: None,
            inbox: Vec::new(),
            writes: BTreeSet::new(),
            reads: Vec::new(),
            pending_snapshots: 0,
            stepped_snapshot: false,
        };
        let commit = hard_state.commit();
        Ok(Start { process, durable, entries, torn: found.torn, contents, commit })
    }

    /// Returns true if raft accepted a snapshot that is not on disk yet.
    pub(crate) fn is_restoring(&self) -> bool {
        self.stepped_snapshot || self.pending_snapshots > 0
    }

    /// Returns the current state as a snapshot.
    pub(crate) fn snapshot(&self) -> Option<Snapshot> {
        let index = self.kv.applied;
        let metadata = SnapshotMetadata {
            conf_state: Some(self.conf_state.clone()),
            index: Some(index),
            term: Some(self.raw.term(index)?),
        };
        Some(Snapshot { data: Some(self.kv.encode()), metadata: Some(metadata) })
    }

    pub(crate) fn is_member(&self, id: u64) -> bool {
        let conf = &self.conf_state;
        [&conf.voters, &conf.learners, &conf.voters_outgoing].iter().any(|set| set.contains(&id))
    }
}

/// Converts raft's message to the storage thread into work for the log.
pub(crate) fn work_of(message: Message) -> Work {
    let hard_state = message.term.map(|term| HardState {
        term: Some(term),
        vote: message.vote,
        commit: message.commit,
    });
    Work {
        snapshot: message.snapshot,
        is_local: false,
        entries: message.entries,
        hard_state: hard_state.unwrap_or_default(),
        responses: message.responses,
    }
}

fn config(id: u64, applied: u64, plan: &Plan, seed: u64) -> Config {
    let is_lease_based = plan.lease_reads;
    Config {
        id,
        election_tick: ELECTION_TICKS,
        heartbeat_tick: 2,
        applied,
        async_storage_writes: plan.mode != Mode::Plain,
        apply_unstable: plan.mode == Mode::ApplyUnstable,
        max_size_per_msg: plan.max_size_per_msg,
        max_committed_size_per_ready: plan.max_committed_size,
        max_inflight_msgs: plan.max_inflight,
        check_quorum: plan.check_quorum,
        pre_vote: plan.pre_vote,
        read_only_option: if is_lease_based {
            ReadOnlyOption::LeaseBased
        } else {
            ReadOnlyOption::Safe
        },
        seed,
        ..Config::default()
    }
}
