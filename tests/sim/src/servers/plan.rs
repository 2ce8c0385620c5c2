//! The plan of a run, which the seed determines: the members, their settings, the network, the clients, and the times
//! of all faults.

use crate::network::NetworkFaults;
use crate::plan::Millis;
use crate::rng::Rng;
use server::Config;
use server::config::{BootstrapConfig, RaftConfig, StoreConfig};
use std::collections::BTreeMap;
use std::time::Duration;

/// The election timeout in ticks.
pub(crate) const ELECTION_TICKS: u32 = 10;
/// The duration of the phase with faults.
pub(crate) const FAULT_PHASE: Millis = 8_000;
/// The time within which a cluster without faults must make progress.
pub(crate) const RECOVERY_MAX: Millis = 25_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fault {
    /// A power failure of a member: data that was not synced is lost or torn.
    PowerCut,
    /// A process is killed. The data that it wrote remains.
    Kill,
    /// A disk does not respond for a while.
    Stall,
    /// The leader's disk stalls, and then its power fails.
    Freeze,
    /// A process does not run for a while, but its clock continues.
    Pause,
    /// The leader's process does not run for a while.
    PauseLeader,
    /// A sync fails, and the process must stop.
    FailDisk,
    /// The links between two groups of members are cut.
    Partition,
    /// The leader, perhaps with another member, cannot send messages to the others.
    IsolateLeader,
    /// A member is disconnected for long enough to need a snapshot.
    LeaveBehind,
    /// All links work again.
    Reconnect,
    /// The leader is requested to transfer its leadership.
    Transfer,
    /// Members are notified that the leader's process has ended, although it still runs.
    FalseReport,
}

#[derive(Debug, Clone)]
pub(crate) struct Plan {
    pub(crate) backup: Option<backup::Settings>,
    /// The settings for which the plan has no field.
    pub(crate) settings: Config,
    /// The members that behave like etcd before 3.7.
    pub(crate) older_etcd: Vec<u64>,
    /// The members with `--leader-placement=false`.
    pub(crate) without_placement: Vec<u64>,
    /// The time for which a snapshot needs a whole uplink (`uplinks.rs`).
    pub(crate) transfer: Millis,
    /// The index and the revision that an old cluster has reached before the run.
    pub(crate) age: Option<(u64, i64)>,
    pub(crate) members: u64,
    /// The duration of a raft tick.
    pub(crate) tick: Millis,
    /// The maximum delay of a tick, as on an overloaded machine. The clock is not delayed.
    pub(crate) tick_delay_max: Millis,
    pub(crate) clients: usize,
    pub(crate) watchers: usize,
    pub(crate) keys: u64,
    /// The timeout of client requests.
    pub(crate) client_timeout: Millis,
    /// The maximum pause of a client between two requests.
    pub(crate) pause_max: Millis,
    /// Whether all idle clients join each linearizable read, so that several reads of one member overlap.
    pub(crate) has_read_bursts: bool,
    /// Whether the watchers behave like Kubernetes' API server, and receive the progress after their reads.
    pub(crate) has_prefix_watchers: bool,
    /// The additional time for each message of raft on a link without a bandwidth.
    pub(crate) distance: Millis,
    /// The maximum pause of the operator, which changes the members; 0 for no operator.
    pub(crate) change_pause: Millis,
    pub(crate) learners_max: usize,
    /// Whether changes that could cost the quorum are rejected.
    pub(crate) strict: bool,
    pub(crate) pre_vote: bool,
    pub(crate) snapshot_count: u64,
    /// The number of entries before a snapshot that remain in the log for slow followers.
    pub(crate) catch_up: u64,
    /// The size of a segment of the log.
    pub(crate) log_bytes: u64,
    /// The size of a segment of the store.
    pub(crate) segment_bytes: u32,
    /// The maximum size of the padding in a value, in bytes.
    pub(crate) padding_max: u64,
    /// The number of revisions that a step of a compaction checks.
    pub(crate) compaction_batch: usize,
    pub(crate) compaction_pause: Millis,
    pub(crate) network_faults: NetworkFaults,
    pub(crate) sync_millis_max: Millis,
    pub(crate) apply_millis_max: Millis,
    /// The faults, with their times.
    pub(crate) faults: Vec<(Millis, Fault)>,
}

impl Plan {
    pub(crate) fn random(rng: &mut Rng) -> Self {
        let members = rng.pick(&[1, 3, 3, 3, 3, 5]);
        Self {
            members,
            age: None,
            tick: 50,
            tick_delay_max: 0,
            clients: usize::try_from(rng.between(2, 5)).expect("the number is below 5"),
            watchers: usize::try_from(rng.between(2, 5)).expect("the number is below 5"),
            keys: rng.between(3, 9),
            client_timeout: rng.pick(&[300, 800, 2500]),
            pause_max: rng.pick(&[60, 120, 300]),
            has_read_bursts: false,
            has_prefix_watchers: false,
            distance: 0,
            change_pause: rng.pick(&[0, 0, 300, 1000, 2500]),
            learners_max: rng.pick(&[1, 2]),
            strict: rng.coin(),
            pre_vote: rng.coin(),
            snapshot_count: rng.pick(&[5, 12, 30, 60]),
            backup: None,
            settings: Config {
                store: StoreConfig { quota_bytes: None, ..<_>::default() },
                ..Config::default()
            },
            older_etcd: Vec::new(),
            without_placement: Vec::new(),
            transfer: 0,
            catch_up: rng.pick(&[0, 3, 10]),
            log_bytes: rng.pick(&[2048, 4096, 20_000]),
            segment_bytes: rng.pick(&[1500, 4000, 20_000]),
            padding_max: rng.pick(&[0, 60, 300]),
            compaction_batch: rng.pick(&[5, 15, 500]),
            compaction_pause: rng.pick(&[10, 60]),
            network_faults: NetworkFaults {
                lost: rng.pick(&[0, 10, 50]),
                duplicated: rng.pick(&[0, 20]),
                delayed: rng.pick(&[0, 20, 100]),
            },
            sync_millis_max: rng.pick(&[3, 10, 40]),
            apply_millis_max: rng.pick(&[2, 10, 40]),
            faults: faults(rng, members),
        }
    }

    /// Returns the configuration of the `nth` member.
    pub(crate) fn config(&self, nth: u64) -> Config {
        let name = |n: u64| format!("m{n}");
        let url = |n: u64| vec![format!("http://m{n}:2380")];
        let urls: BTreeMap<_, _> = (1..=self.members).map(|n| (name(n), url(n))).collect();
        Config {
            name: name(nth),
            data_dir: "/data".into(),
            advertise_peer_urls: url(nth),
            backup: self.backup.clone(),
            bootstrap: BootstrapConfig {
                initial_cluster: member::InitialCluster { urls },
                ..self.settings.clone().bootstrap
            },
            raft: RaftConfig {
                heartbeat_interval: Duration::from_millis(self.tick),
                election_ticks: ELECTION_TICKS,
                pre_vote: self.pre_vote,
                snapshot_count: self.snapshot_count,
                snapshot_catch_up_entries: self.catch_up,
                max_snapshots: 2,
                max_wals: 1,
                max_learners: self.learners_max,
                strict_reconfig_check: self.strict,
                places_leader: !self.without_placement.contains(&nth),
                ..self.settings.clone().raft
            },
            store: StoreConfig {
                compaction_batch: self.compaction_batch,
                compaction_pause: Duration::from_millis(self.compaction_pause),
                ..self.settings.clone().store
            },
            ..self.settings.clone()
        }
    }
}

fn faults(rng: &mut Rng, members: u64) -> Vec<(Millis, Fault)> {
    use Fault::{
        FailDisk, FalseReport, Freeze, IsolateLeader, Kill, LeaveBehind, Partition, Pause,
        PauseLeader, PowerCut, Reconnect, Stall, Transfer,
    };
    let single_member = [PowerCut, PowerCut, Kill, Stall, Freeze, Pause, FailDisk];
    let several_members = [
        PowerCut,
        PowerCut,
        Kill,
        Stall,
        Freeze,
        Pause,
        PauseLeader,
        PauseLeader,
        FailDisk,
        Partition,
        IsolateLeader,
        LeaveBehind,
        LeaveBehind,
        Reconnect,
        Transfer,
        FalseReport,
    ];
    let mut faults = vec![PowerCut];
    if members > 1 {
        faults.extend([LeaveBehind, IsolateLeader]);
    }
    let additional_count = rng.between(3, 14);
    let kinds = if members > 1 { &several_members[..] } else { &single_member[..] };
    faults.extend((0..additional_count).map(|_| rng.pick(kinds)));
    faults.into_iter().map(|fault| (rng.between(300, FAULT_PHASE), fault)).collect()
}
