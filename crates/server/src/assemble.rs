//! Creates a member's stages, and the channels between them.
//!
//! A stage is a struct that does one step of a member's work, such as writing the log or applying entries. It has no
//! thread of its own, so the same stages work in both modes: [`crate::Server`] runs them on several threads, and
//! [`crate::simulated`] runs all of them on one.

use crate::boot::opening::Opened;
use crate::booted::Booted;
use crate::guard::gate::Gate;
use crate::shared::{Process, Queues, Shared};
use crate::stages::apply::ApplyStage;
use crate::stages::channels::{self, DriverChannels, Senders, StageReceivers, TaskChannels};
use crate::stages::driver::Driver;
use crate::stages::driver_loop::{DriverLoop, Stages};
use crate::stages::handlers::{ApplyEventHandler, DriverOutputHandler};
use crate::stages::log::LogStage;
use crate::stages::peers::Peers;
use crate::stages::snapshot::SnapshotWriter;
use crate::stages::store::{ClosedStoreStage, StoreStage};
use crate::sync::Mutex;
use crate::watches::{self, HubStage, Watches};
use member::Member;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// The stages of a member, their channels, and the state that they share.
pub(crate) struct Parts<P: Peers> {
    pub shared: Arc<Shared>,
    pub peers: P,
    /// The handle that opens watch streams.
    pub watches: Watches,
    /// The stage that distributes events to watchers.
    pub hub: HubStage,
    /// The driver, which runs the raft node.
    pub driver_loop: DriverLoop<DriverOutputHandler<P>>,
    /// The driver's ends of the channels.
    pub driver_channels: DriverChannels,
    pub stages: Stages<LogStage, ApplyStage<ApplyEventHandler<P>>>,
    /// The stage that writes the store's files; `None` once the code that runs the stages has taken it.
    pub store: Option<StoreStage>,
    pub snapshot_writer: SnapshotWriter,
    /// The ends of the channels from which the log, the apply stage and the store receive their work.
    pub receivers: StageReceivers,
    /// The ends of the channels that the member's background tasks use.
    pub task_channels: TaskChannels,
}

/// Creates a member from `booted`, the content of its data directory.
/// `connect` creates the connections to the other members.
pub(crate) fn assemble<P: Peers>(
    process: Process,
    Opened { booted, record, repairs, .. }: Opened,

    connect: impl FnOnce(&Arc<Shared>) -> P,
) -> Parts<P> {
    let (senders, driver_channels, receivers, task_channels) = channels::create();
    // Each `*_nudge` wakes a stage for background work. `terms` reports that a leader's term has started.
    let Senders { inbox, apply, results, log_nudge, apply_nudge, store_nudge, terms } = senders;
    let (gate, guard) = Gate::open(&process.config, record, &booted.raw);
    let shared =
        Arc::new(Shared::new(process, &booted, guard, repairs, Queues { driver: inbox, apply }));
    shared.metrics.add_alarms(&shared.alarms());
    if shared.cluster().is_removed(shared.id) {
        // This member applied its own removal before this start. It rejects requests, but the other members may still
        // have to learn from it that the removal is committed (`tasks/own_removal.rs`).
        shared.leave();
    }
    let peers = connect(&shared);
    add_members(&peers, &shared, &booted.remotes);
    let Booted { raw, wal, snapshotter, restored, .. } = booted;
    let mvcc = restored.machine.mvcc();
    let (watches, changes, hub) = watches::stage(&shared, mvcc.revision(), mvcc.compact_revision());
    let mut log = LogStage {
        stage: wal,
        snapshotter: snapshotter.clone(),
        metrics: Arc::clone(&shared.metrics),
        results: results.clone(),
        nudge: log_nudge,
        recorded_index: 0,
        file: Arc::clone(&shared.life.log_file),
        has_failed: false,
    };
    log.publish_end();
    let event_handler =
        ApplyEventHandler { shared: Arc::clone(&shared), peers: peers.clone(), changes, terms };
    let apply = ApplyStage::new(
        restored.machine,
        Arc::clone(&shared),
        event_handler,
        snapshotter.clone(),
        Box::new(task_channels.store.clone()),
        (results, apply_nudge, store_nudge),
    );
    // The index up to which the log is durable. The store must not write later entries to its files.
    let durable = Arc::new(AtomicU64::new(booted.durable));
    let store = ClosedStoreStage::new(restored.views, Arc::clone(&shared), Arc::clone(&durable));
    let store = store.open(restored.flusher, restored.compactor);
    let driver = Driver::new(shared.id, raw, booted.applied, &shared.config);
    let output_handler =
        DriverOutputHandler::new(Arc::clone(&shared), peers.clone(), durable, gate);
    shared.snapshots.last_index.store(booted.snapshot_index, Ordering::Relaxed);
    Parts {
        watches,
        hub,
        driver_loop: DriverLoop::new(driver, output_handler),
        driver_channels,
        stages: Stages { log: Arc::new(Mutex::new(log)), apply: Arc::new(Mutex::new(apply)) },
        store: Some(store),
        snapshot_writer: SnapshotWriter { shared: Arc::clone(&shared), snapshotter },
        receivers,
        task_channels,
        peers,
        shared,
    }
}

/// Adds peers for the other members that are known from the applied entries, and for `remotes`: members that a new
/// member must reach before it has received the entries that add them.
fn add_members(peers: &impl Peers, shared: &Shared, remotes: &[Member]) {
    for member in shared.cluster().members().filter(|member| member.id != shared.id) {
        peers.add(member.id, &member.peer_urls);
    }
    for member in remotes {
        peers.add_remote(member.id, &member.peer_urls);
    }
}
