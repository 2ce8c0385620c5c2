//! Background tasks of a member, which [`spawn`] starts. They publish the member's name and URLs, set the version of
//! the cluster, accelerate the first election, compact the store, and end requests that have timed out.

pub(crate) mod cluster_version;
pub(crate) mod compactor;
pub(crate) mod history;
pub(crate) mod moved_members;
pub(crate) mod older_etcd;
pub(crate) mod own_removal;
#[cfg(test)]
mod periods;
pub(crate) mod promotion;
pub(crate) mod publish;
pub(crate) mod raise;
pub(crate) mod space;
mod timeouts;

pub(crate) use timeouts::expire_waiters;

use crate::config::{AutoCompaction, Config};
use crate::error::Error;
use crate::queues::driver::Input;
use crate::server::Server;
use crate::spawner::Spawner;
use crate::tasks::compactor::Compactor;
use api::etcdserverpb::CompactionRequest;
use go::format_duration;
use member::Cluster;
use std::time::Duration;
use tokio::time::Instant;

/// Time for which `advance_ticks` waits for connections to peers after the start, as in etcd. After that, the first
/// election is not accelerated.
const FIRST_PEERS_TIMEOUT: Duration = Duration::from_secs(5);

/// Time between two counts of the connected members before the first election (etcd `adjustTicks`).
const PEERS_PERIOD: Duration = Duration::from_millis(50);

/// Starts the tasks. `restored_alarms` is the result of [`space::restored_alarms`].
pub(crate) fn spawn(spawner: &mut Spawner<'_>, restored_alarms: Vec<u64>) {
    spawner.run(advance_ticks);
    spawner.run(moved_members::run);
    spawner.run(warn_of_ignored_members);
    spawner.run(cluster_version::decide);
    spawner.run(cluster_version::end_downgrade);
    if let Some(keep) = spawner.server.config().store.auto_compaction {
        spawner.run(|server| compact(server, keep));
    }
    spawner.run(expire_waiters);
    spawner.run(own_removal::exit_after_removal);
    spawner.run(space::reclaim);
    spawner.run(|server| space::manage_alarms(server, restored_alarms));
}

async fn warn_of_ignored_members(server: Server) {
    // Before that, a new member may have applied only the first of the initial members.
    if !server.ready().await {
        return;
    }
    let ignored = server.ignored_members();
    if !ignored.is_empty() {
        // Manual (peers): The member has created a cluster of its own before it got this flag, for example when its package was
        // installed.
        // Remedy: To keep its data, restart all members with
        // [`--initial-cluster-state=auto`](running.md#members-that-add-themselves), the others with empty data directories. For
        // a new cluster, stop all members, and move their data directories away.
        tracing::warn!(
            ignored_members = ignored.join(" "),
            data_dir = %server.config().data_dir.display(),
            hint = "this member has always been alone, and the flag applies only without data: to keep this data, restart \
                    all members with --initial-cluster-state=auto, the others with empty data directories",
            "--initial-cluster lists members that this cluster does not have"
        );
    }
}

/// Shortens the time until the first election of a member that has found peers. If there is a leader, its heartbeat
/// arrives within the remaining ticks. Otherwise, the members elect a leader sooner.
pub(crate) async fn advance_ticks(server: Server) {
    let config = &server.shared.config;
    let election_ticks = config.raft.election_ticks;
    let id = identity::format_id(server.shared.id);
    let log = |ticks: u32, peers: Option<usize>, message: &str| {
        tracing::info!(
            local_member_id = id,
            forward_ticks = ticks,
            forward_duration = format_duration(config.raft.heartbeat_interval * ticks),
            election_ticks,
            election_timeout = format_duration(config.election_timeout()),
            active_remote_members = peers,
            "{message}"
        );
    };
    if initial_member_count(&server.cluster(), config) <= 1 {
        // The driver has already started the election.
        return log(
            election_ticks - 1,
            None,
            "started as single-node; fast-forwarding election ticks",
        );
    }
    if !config.raft.initial_election_tick_advance {
        tracing::info!(election_ticks, "skipping initial election tick advance");
        return;
    }
    tracing::info!(election_ticks, "starting initial election tick advance");
    let (mut period, deadline) =
        (tokio::time::interval(PEERS_PERIOD), Instant::now() + FIRST_PEERS_TIMEOUT);
    while period.tick().await < deadline {
        let peers = server.transport.active_peers();
        // Compat: etcd's condition. `peers` excludes this member, so this never holds in a cluster of two members.
        if peers > 1 {
            // Leave two ticks, in case the heartbeat of a leader arrives late.
            let ticks = election_ticks.saturating_sub(2);
            log(ticks, Some(peers), "initialized peer connections; fast-forwarding election ticks");
            // The input is lost if the driver's queue is full. Then the first election is not accelerated.
            let _ = server.send_to_driver(Input::AdvanceElectionTimer(ticks));
            return;
        }
    }
}

/// Returns the number of members at the start. A new member has not applied the entries that add the members, so it
/// counts the members in `--initial-cluster`.
fn initial_member_count(applied: &Cluster, config: &Config) -> usize {
    match applied.members().len() {
        0 => config.bootstrap.initial_cluster.urls.len(),
        count => count,
    }
}

/// Compacts the store at intervals if this member leads. A follower only records the current revision at intervals, so
/// that it knows which revision to compact if it becomes the leader. `retention` specifies how much history is kept.
pub(crate) async fn compact(server: Server, retention: AutoCompaction) {
    let shared = &server.shared;
    let revision_now = || mvcc::Read::revision(&server.view());
    let mut compactor = Compactor::new(retention, shared.now(), revision_now());
    if let AutoCompaction::Periodic(period) = retention {
        let millis = |time: Duration| i64::try_from(time.as_millis()).unwrap_or(i64::MAX);
        let ages = shared
            .times
            .notes()
            .with_shortened_pauses(millis(period / 10), crate::times::unix_millis());
        compactor.recall(|age| ages.revision_before(-millis(age)));
    }
    loop {
        tokio::time::sleep(compactor.wake_at().saturating_sub(shared.now())).await;
        let (view, leads) = (server.view(), shared.leads());
        let due = compactor.step(shared.now(), mvcc::Read::revision(&view), view.gaps(), leads);
        // A view keeps the index of its moment in memory.
        drop(view);
        let Some(revision) = due else { continue };
        let began = shared.now();
        log_compaction(retention, revision, "starting", None);
        let request = CompactionRequest { revision, physical: false };
        let compacted = match server.compact(request).await {
            // `Compacted` means that another request has already compacted this revision.
            Ok(_) | Err(Error::Api(api::Error::Compacted)) => {
                let took = shared.now().saturating_sub(began);
                log_compaction(retention, revision, "completed", Some(took));
                Some(revision)
            }
            Err(error) => {
                log_failed_compaction(retention, revision, compactor.step_interval(), &error);
                None
            }
        };
        compactor.compacted(compacted, shared.now(), revision_now());
    }
}

/// Compat: etcd's log texts and fields, because users search for them.
fn log_compaction(retention: AutoCompaction, revision: i64, status: &str, took: Option<Duration>) {
    let took = took.map(format_duration);
    match retention {
        AutoCompaction::Periodic(period) => tracing::info!(
            revision,
            compact_period = format_duration(period),
            took,
            "{status} auto periodic compaction"
        ),
        AutoCompaction::Revision(kept) => tracing::info!(
            revision,
            revision_compaction_retention = kept,
            took,
            "{status} auto revision compaction"
        ),
    }
}

/// Compat: etcd's log texts and fields, because users search for them.
fn log_failed_compaction(retention: AutoCompaction, revision: i64, pause: Duration, error: &Error) {
    let retry_interval = format_duration(pause);
    match retention {
        // Manual: like "failed to publish local member to cluster through raft".
        AutoCompaction::Periodic(period) => tracing::warn!(
            revision,
            compact_period = format_duration(period),
            retry_interval,
            error = go::error_text(&error),
            "failed auto periodic compaction"
        ),
        // Manual: like "failed to publish local member to cluster through raft".
        AutoCompaction::Revision(kept) => tracing::warn!(
            revision,
            revision_compaction_retention = kept,
            retry_interval,
            error = go::error_text(&error),
            "failed auto revision compaction"
        ),
    }
}

#[cfg(test)]
mod tests;
