//! The plan of a run, which the seed determines: the cluster, its settings, the network, and the times of all faults.
//! Each run has at least one crash, restart, membership change and leadership transfer.

use crate::network::NetworkFaults;
use crate::rng::Rng;

/// Simulated milliseconds.
pub(crate) type Millis = u64;

/// The duration of a raft tick.
pub(crate) const TICK: Millis = 10;
/// The election timeout in ticks.
pub(crate) const ELECTION_TICKS: u32 = 10;
/// The duration of the phase with faults.
pub(crate) const FAULT_PHASE: Millis = 3_000;
/// The time within which a cluster without faults must make progress.
pub(crate) const RECOVERY_MAX: Millis = 10_000;

/// How a node stores and applies entries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mode {
    /// One thread: store, send, apply, advance.
    Plain,
    /// Storage threads. Entries are applied once they are durable on this node.
    Async,
    /// Storage threads. Entries are applied once they are committed.
    ApplyUnstable,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fault {
    /// A power failure of a node: data that was not synced is lost or torn.
    PowerCut,
    /// A process is killed. The data that it wrote remains.
    Kill,
    /// A disk does not respond for a while.
    Stall,
    /// The leader's disk stalls while the cluster continues, and then its power fails.
    FreezeLeader,
    /// The disk of a follower stalls while the leader is isolated, so the follower may become a candidate. Then its
    /// power fails.
    FreezeCandidate,
    /// A sync fails, and the process must stop.
    FailDisk,
    /// A bit flips in a log or snapshot file of a stopped node.
    Flip,
    /// The links between two groups of nodes are cut.
    Partition,
    /// The leader, perhaps with another node, cannot send messages to the others.
    IsolateLeader,
    /// A node can only send, or only receive.
    OneWay,
    /// All links work again.
    Reconnect,
    /// The leader is requested to transfer its leadership.
    Transfer,
    /// A member is added, promoted or removed.
    Change,
}

#[derive(Debug, Clone)]
pub(crate) struct Plan {
    pub(crate) mode: Mode,
    pub(crate) voters: u64,
    pub(crate) clients: u64,
    pub(crate) keys: u64,
    /// The timeout of client requests.
    pub(crate) client_timeout: Millis,
    pub(crate) pre_vote: bool,
    pub(crate) check_quorum: bool,
    pub(crate) lease_reads: bool,
    pub(crate) max_size_per_msg: u64,
    pub(crate) max_committed_size: u64,
    pub(crate) max_inflight: usize,
    /// The number of applied entries between two snapshots.
    pub(crate) snapshot_count: u64,
    /// The number of entries before a snapshot that remain in the log for slow followers.
    pub(crate) catch_up: u64,
    pub(crate) segment_bytes: u64,
    /// The maximum size of the padding in a write, in bytes.
    pub(crate) padding_max: u64,
    /// The number of log segments that are kept even if they are not needed.
    pub(crate) segments_kept: usize,
    /// Whether snapshots are sent with the current state instead of the state at their creation.
    pub(crate) fresh_snapshots: bool,
    /// Whether some membership changes use a joint configuration.
    pub(crate) joint: bool,
    pub(crate) network_faults: NetworkFaults,
    /// The maximum duration of a write to the log.
    pub(crate) sync_millis_max: Millis,
    /// The faults, with their times.
    pub(crate) faults: Vec<(Millis, Fault)>,
}

impl Plan {
    /// Returns true if requests for the read index arrive again for several election timeouts. In these runs, a replaced
    /// leader does not step down by itself, and is a quorum with one follower.
    pub(crate) fn repeats_read_requests(&self) -> bool {
        self.voters == 3 && !self.check_quorum && self.network_faults.duplicated >= 100
    }

    pub(crate) fn random(rng: &mut Rng) -> Self {
        let check_quorum = rng.coin();
        Self {
            mode: rng.pick(&[Mode::Plain, Mode::Async, Mode::ApplyUnstable, Mode::ApplyUnstable]),
            voters: rng.pick(&[2, 3, 3, 3, 4, 5, 5]),
            clients: rng.between(2, 5),
            keys: rng.between(1, 5),
            client_timeout: rng.pick(&[40, 100, 300]),
            pre_vote: rng.coin(),
            check_quorum,
            lease_reads: check_quorum && rng.below(5) == 0,
            max_size_per_msg: rng.pick(&[0, 100, 400, 1 << 20]),
            max_committed_size: rng.pick(&[0, 1, 300, 1 << 20]),
            max_inflight: usize::try_from(rng.between(1, 8)).expect("the number is below 9"),
            snapshot_count: rng.pick(&[1, 3, 6, 10, 20, 40]),
            catch_up: rng.below(6),
            segment_bytes: rng.pick(&[1024, 2048, 3000, 8192, 20_000]),
            padding_max: rng.pick(&[0, 100, 700, 3000]),
            segments_kept: usize::try_from(rng.between(1, 3)).expect("the number is below 9"),
            fresh_snapshots: rng.coin(),
            joint: rng.coin(),
            network_faults: NetworkFaults {
                lost: rng.pick(&[0, 10, 50, 150]),
                duplicated: rng.pick(&[0, 20, 100]),
                delayed: rng.pick(&[0, 20, 100, 250]),
            },
            sync_millis_max: rng.pick(&[2, 5, 20]),
            faults: faults(rng),
        }
    }
}

fn faults(rng: &mut Rng) -> Vec<(Millis, Fault)> {
    use Fault::{
        Change, FailDisk, Flip, FreezeCandidate, FreezeLeader, IsolateLeader, Kill, OneWay,
        Partition, PowerCut, Reconnect, Stall, Transfer,
    };
    let in_every_run = [
        PowerCut,
        PowerCut,
        Kill,
        Transfer,
        Change,
        Change,
        Change,
        Partition,
        IsolateLeader,
        IsolateLeader,
    ];
    let additional = [
        PowerCut,
        PowerCut,
        Kill,
        Stall,
        FreezeLeader,
        FreezeCandidate,
        IsolateLeader,
        IsolateLeader,
        IsolateLeader,
        FailDisk,
        Flip,
        Flip,
        Partition,
        OneWay,
        Reconnect,
        Reconnect,
        Transfer,
        Change,
        Change,
    ];
    let additional_count = rng.between(5, 25);
    let mut faults: Vec<_> = in_every_run.into_iter().collect();
    faults.extend((0..additional_count).map(|_| rng.pick(&additional)));
    faults.into_iter().map(|fault| (rng.between(200, FAULT_PHASE), fault)).collect()
}
