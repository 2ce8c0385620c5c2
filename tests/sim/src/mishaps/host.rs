//! A machine, with its volume and its process. Both also carry the facts that the checks need.

use super::coverage::Point;
use lineage::Progress;
use server::Config;
use server::simulated::{Caller, Disk, Member, Starting};
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use vfs::MemFs;

/// The time of the world, in ticks.
pub(super) type Ticks = u64;

/// The numbers of the writes that a member has applied, in order.
pub(super) type Writes = Vec<u64>;

pub(super) struct Host {
    pub config: Config,
    pub volume: Volume,
    /// Earlier copies of the volume.
    pub copies: Vec<Volume>,
    /// The host's own volume, while it has that of another host.
    pub unmounted: Option<Volume>,
    pub process: Option<Process>,
    /// The members that have tried to connect while a process waits, with the ids of their clusters.
    pub callers: BTreeSet<Caller>,
    /// A process that waits for other members, with its random number and the time of its start.
    pub starting: Option<(Starting, u64, Ticks)>,
    /// The time at which the service manager starts the next process.
    pub start_at: Ticks,
    /// Whether the last process has refused to run.
    pub is_refused: bool,
    pub isolated_until: Ticks,
    /// The time until which a proxy responds in place of the peer port.
    pub proxy_fails_until: Ticks,
    /// The time until which the host's address leads to the other cluster.
    pub misdirected_until: Ticks,
}

#[derive(Clone, Default)]
pub(super) struct Volume {
    pub fs: MemFs,
    /// The id of the last process.
    pub id: u64,
    /// The processes that have run on this volume, or on those from which it was copied.
    pub processes: BTreeSet<u64>,
    /// The last process of each peer that has worked with this member long enough to be remembered.
    pub witnessed: BTreeMap<u64, u64>,
    /// If the volume lacks data of its member: the counter for a write that is lost as a result.
    pub loss: Option<Point>,
    pub had_force_flag: bool,
    /// The number of the restore that has created this volume, from 1; otherwise 0.
    pub restore: u64,
    /// The positions in `World::forks` of the events from which this history descends.
    pub forks: BTreeSet<usize>,
    /// Whether a process has learned that a forced member has expelled it, while its own history had no leader.
    pub is_expelled: bool,
    pub damage: DamageFacts,
    /// The voters that the last process knew.
    pub voters: Vec<u64>,
    /// The content of each directory that was set aside, by its name.
    pub set_aside: BTreeMap<String, Writes>,
}

/// What the checks of repairs know about a volume.
#[derive(Default, Clone)]
pub(super) struct DamageFacts {
    pub is_damaged: bool,
    /// Whether the end of the log has damage that a power failure could have caused.
    pub has_torn_log: bool,
    pub has_damaged_store: bool,
    pub is_old_copy: bool,
    /// Whether no file of the log was left, which looks like a wrong mount.
    pub had_no_log: bool,
    /// Whether reads have failed for a while, without any damage.
    pub had_read_errors: bool,
    /// The id and the random number of the last process.
    pub process: (u64, u64),
    /// The term and the last entry in the log's files.
    pub promised: Progress,
    /// The last entry and the writes in the store's files.
    pub stored: (u64, Writes),
    /// The files of the log since the member waits for a new id.
    pub log_while_waiting: Option<Vec<(PathBuf, Option<Vec<u8>>)>>,
}

pub(super) struct Process {
    pub member: Member,
    pub random: u64,
    pub started: Ticks,
    pub clock: Arc<AtomicU64>,
    /// The streams that this process has opened: for each peer id, the host, and the ticks for which both had a leader.
    pub streams: BTreeMap<u64, (usize, Ticks)>,
    /// The hosts that have opened streams here, by their member ids.
    pub attached: BTreeMap<u64, usize>,
    /// The URLs of members that are known only from their requests, or from the reply to a join.
    pub remotes: BTreeMap<u64, String>,
    pub writes: Writes,
    /// The writes in the store with which the process has started.
    pub writes_at_start: Writes,
    pub revision: i64,
    pub is_published: bool,
    /// Whether a peer that remembers the lost data has greeted this process before it took part in raft.
    pub has_met_witness: bool,
}

impl Host {
    pub(super) fn new(config: Config, start_at: Ticks) -> Self {
        Self {
            config,
            volume: Volume::default(),
            copies: Vec::new(),
            unmounted: None,
            process: None,
            callers: BTreeSet::new(),
            starting: None,
            start_at,
            is_refused: false,
            isolated_until: 0,
            proxy_fails_until: 0,
            misdirected_until: 0,
        }
    }

    pub(super) fn url(&self) -> &String {
        &self.config.advertise_peer_urls[0]
    }
}

impl Volume {
    /// Returns a copy without the data that is not synced.
    pub(super) fn copy(&self, seed: u64) -> Self {
        Self { fs: self.fs.crash(seed), ..self.clone() }
    }

    pub(super) fn disk(&self) -> Disk {
        Disk {
            fs: Arc::new(self.fs.clone()),
            wal: wal::Options { segment_bytes: 8192, sync: true },
            store: backend::Options {
                segment_bytes: 8192,
                commit_part_bytes: 8192,
                rewrite_percent: 30,
            },
        }
    }
}
