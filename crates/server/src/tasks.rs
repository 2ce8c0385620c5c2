//! Background tasks of a member, which `start.rs` spawns. They publish the member's name and URLs, set the version of
//! the cluster, accelerate the first election, compact the store, revoke expired leases, and end requests that have
//! timed out.
//!
//! A *checkpoint* is a record of a lease's remaining time in the log, from which the next leader continues.
//!
//! Simulations have no tasks, and call the functions for leases directly.

pub(crate) mod cluster_version;
pub(crate) mod moved_members;
#[cfg(test)]
mod periods;
pub(crate) mod publish;
mod timeouts;

pub(crate) use timeouts::expire_waiters;

use crate::compactor::{AutoCompaction, Compactor};
use crate::leases::audit::ExpiryRequest;
use crate::requests::propose::{result_of, waiter};
use crate::requests::waiters::Waiter;
use crate::shared::Shared;
use crate::stages::driver::Input;
use crate::{Config, Error, Server};
use api::etcdserverpb::{
    CompactionRequest, InternalRaftRequest, LeaseCheckpoint, LeaseCheckpointRequest,
    LeaseRevokeRequest,
};
use futures_util::future::join_all;
use go::format_duration;
use member::Cluster;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::Instant;

limits::limit! {
    /// Maximum number of expired leases that are revoked together, as in etcd. The next ones follow after
    /// [`REVOKE_PAUSE`].
    const LEASE_REVOKE_BATCH: usize = lease::REVOKE_BATCH, random_min 1;
    /// Maximum number of leases whose remaining time is recorded in one entry of the log, as in etcd.
    const LEASE_CHECKPOINT_BATCH: usize = lease::CHECKPOINT_BATCH, random_min 1;
    /// The shortest time between two checks for expired leases, as in etcd, so a lease can remain this long after it
    /// has expired. Only after a full batch of revocations does the next check follow sooner (`REVOKE_PAUSE`).
    const LEASE_EXPIRY_PERIOD: Duration = Duration::from_millis(500), random_min Duration::from_millis(1);
    /// Time for which `advance_ticks` waits for connections to peers after the start, as in etcd. After that, the first
    /// election is not accelerated.
    const FIRST_PEERS_TIMEOUT: Duration = Duration::from_secs(5), random_min Duration::from_millis(1);
}

/// Time until the next batch of revocations after a full one. With batches of 500, about 16,000 leases per second are
/// revoked at most, and most of the log's capacity remains for clients. (etcd revokes 1,000 per second, so 100,000
/// leases take about two minutes.)
const REVOKE_PAUSE: Duration = Duration::from_millis(31);

/// Time between two counts of the connected members before the first election (etcd `adjustTicks`).
const PEERS_PERIOD: Duration = Duration::from_millis(50);

/// Shortens the time until the first election of a member that has found peers. If there is a leader, its heartbeat
/// arrives within the remaining ticks. Otherwise, the members elect a leader sooner.
pub(crate) async fn advance_ticks(server: Server) {
    let config = &server.shared.config;
    let election_ticks = config.election_ticks;
    let id = peer::identity::format_id(server.shared.id);
    let log = |ticks: u32, peers: Option<usize>, message: &str| {
        tracing::info!(
            local_member_id = id,
            forward_ticks = ticks,
            forward_duration = format_duration(config.heartbeat_interval * ticks),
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
    if !config.initial_election_tick_advance {
        tracing::info!(election_ticks, "skipping initial election tick advance");
        return;
    }
    tracing::info!(election_ticks, "starting initial election tick advance");
    let (mut period, deadline) =
        (tokio::time::interval(PEERS_PERIOD), Instant::now() + FIRST_PEERS_TIMEOUT.get());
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
        0 => config.initial_cluster.urls.len(),
        count => count,
    }
}

/// Compacts the store at intervals if this member leads. A follower only records the current revision at intervals, so
/// that it knows which revision to compact if it becomes the leader. `retention` specifies how much history is kept.
pub(crate) async fn compact(server: Server, retention: AutoCompaction) {
    let shared = &server.shared;
    let revision_now = || mvcc::Read::revision(&server.view());
    let mut compactor = Compactor::new(retention, shared.now(), revision_now());
    loop {
        tokio::time::sleep(compactor.wake_at().saturating_sub(shared.now())).await;
        let Some(revision) = compactor.step(shared.now(), revision_now(), shared.leads()) else {
            continue;
        };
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
        AutoCompaction::Periodic(period) => tracing::warn!(
            revision,
            compact_period = format_duration(period),
            retry_interval,
            error = go::error_text(&error),
            "failed auto periodic compaction"
        ),
        AutoCompaction::Revision(kept) => tracing::warn!(
            revision,
            revision_compaction_retention = kept,
            retry_interval,
            error = go::error_text(&error),
            "failed auto revision compaction"
        ),
    }
}

/// Revokes expired leases and proposes checkpoints while this member leads. `terms` receives a notification when a
/// leader's term starts.
pub(crate) async fn expire_leases(server: Server, mut terms: mpsc::Receiver<()>) {
    let shared = &server.shared;
    let mut next = Instant::now() + LEASE_EXPIRY_PERIOD.get();
    // The *primary* is the member that measures the time of leases. This flag becomes false once a check finds that
    // this member is not the primary. Only `start_term` can change that, so no checks are needed until the next term.
    let mut may_be_primary = true;
    loop {
        tokio::select! {
            notification = terms.recv() => {
                if notification.is_none() {
                    return;
                }
                start_term(shared);
                may_be_primary = true;
                next = next.min(Instant::now() + LEASE_EXPIRY_PERIOD.get());
            }
            () = tokio::time::sleep_until(next), if may_be_primary => {
                let began = Instant::now();
                let due = due_leases(shared);
                let pause = expiry_pause(due.len());
                revoke(&server, due).await;
                checkpoint(&server).await;
                next = began + pause.max(time_to_next_lease(shared));
                may_be_primary = shared.expiry().is_primary();
            }
        }
    }
}

/// Handles the start of a leader's term. If this member is the leader, it starts to measure the time of all leases, and
/// extends each by an election timeout, because clients could not renew during the election.
pub(crate) fn start_term(shared: &Shared) {
    let extension = shared.config.election_timeout();
    let (leads, now, mut expiry) = (shared.leads(), shared.now(), shared.expiry());
    // The first entry of the present term must be applied: until then, checkpoints of earlier leaders can be missing.
    // The apply stage sets `expiry.terms().current` when it applies that entry, and then notifies `expire_leases`,
    // which calls this function. `is_primary` is true if this member already measures the time of leases.
    if leads && !expiry.is_primary() && expiry.terms().current == shared.term() {
        expiry.promote(extension, now);
    }
}

/// Returns the minimum time from one check for expired leases, which found `due` of them, to the next.
fn expiry_pause(due: usize) -> Duration {
    if due < LEASE_REVOKE_BATCH.get() { LEASE_EXPIRY_PERIOD.get() } else { REVOKE_PAUSE }
}

/// Returns the time until the next expiry or checkpoint, but at most half the minimum time to live. Unlike etcd,
/// Quorate writes a checkpoint for a lease that was not renewed for half of its time to live (`lease/src/expiry.rs`).
/// With this limit, the task wakes up in time for the checkpoint of a lease that is granted while it sleeps.
fn time_to_next_lease(shared: &Shared) -> Duration {
    let time_max = Duration::from_secs(shared.config.min_lease_ttl().unsigned_abs()) / 2;
    let next = shared.expiry().next_timer();
    next.map_or(time_max, |next| next.saturating_sub(shared.now()).min(time_max))
}

/// Returns the next batch of expired leases.
pub(crate) fn due_leases(shared: &Shared) -> Vec<i64> {
    loop {
        let (now, mut expiry) = (shared.now(), shared.expiry());
        let due = expiry.due(now, LEASE_REVOKE_BATCH.get());
        // `Expiry::due` limits its work per call, and can return nothing although leases are due. Then call it again,
        // but release the lock first, so that renewals need not wait.
        if !due.is_empty() || expiry.next_expiry().is_none_or(|next| next > now) {
            return due;
        }
    }
}

/// Proposes all checkpoints that are due, one entry at a time, and waits for the result of each entry.
async fn checkpoint(server: &Server) {
    loop {
        let (waiter, result) = waiter();
        let leases = submit_checkpoints(&server.shared, waiter);
        if leases.is_empty() {
            return;
        }
        if let Err(error) = result_of(result).await {
            // Without the checkpoints, the next leader gives these leases their full time again.
            tracing::warn!(
                error = go::error_text(&error),
                "failed to checkpoint the remaining TTL of leases"
            );
            checkpoints_failed(&server.shared, leases, &error);
        }
    }
}

/// Proposes the checkpoints that are due, as many as fit into an entry. Returns their leases. If there are none, the
/// waiter is dropped without a result.
pub(crate) fn submit_checkpoints(shared: &Shared, waiter: Waiter) -> Vec<i64> {
    // Keep the lock until the checkpoints are submitted. A renewal proposes an entry that clears the checkpoint of its
    // lease, and that entry must follow the checkpoint in the log.
    let (_expiry, due) = loop {
        // As in `due_leases`, an empty result can be incomplete. Renewals get the lock before the next call.
        let mut expiry = shared.expiry();
        let now = shared.now();
        let due = expiry.due_checkpoints(now, checkpoints_max(shared.config.max_request_bytes));
        if !due.is_empty() || expiry.next_checkpoint().is_none_or(|next| next > now) {
            break (expiry, due);
        }
    };
    let leases: Vec<i64> = due.iter().map(|(id, _)| *id).collect();
    if !leases.is_empty() {
        shared.submit_as_leader(checkpoints(due), waiter);
    }
    leases
}

/// Returns the number of checkpoints that fit into an entry.
fn checkpoints_max(request_bytes_max: usize) -> usize {
    /// Encoded bytes of a checkpoint.
    const CHECKPOINT_BYTES: usize = 24;
    /// Encoded bytes of the other fields of the request.
    const HEADER_BYTES: usize = 64;
    let fitting = request_bytes_max.saturating_sub(HEADER_BYTES) / CHECKPOINT_BYTES;
    fitting.clamp(1, LEASE_CHECKPOINT_BATCH.get())
}

/// Schedules checkpoints again if `error` means that they did not enter the log. After other errors, they may be in the
/// log, and nothing must be done: either they are applied later, or another member becomes the leader and schedules its
/// own checkpoints.
pub(crate) fn checkpoints_failed(shared: &Shared, leases: Vec<i64>, error: &Error) {
    use api::Error::{NotLeader, RequestTooLarge, TooManyRequests};
    if let Error::Api(NotLeader | RequestTooLarge | TooManyRequests) = error {
        shared.expiry().checkpoints_failed(leases, shared.now());
    }
}

/// Returns the request that stores checkpoints. Each pair is the id of a lease, and its remaining time in seconds.
pub(crate) fn checkpoints(leases: impl IntoIterator<Item = (i64, i64)>) -> InternalRaftRequest {
    let checkpoint = |(id, remaining_ttl)| LeaseCheckpoint { id, remaining_ttl };
    let checkpoints = leases.into_iter().map(checkpoint).collect();
    let lease_checkpoint = Some(LeaseCheckpointRequest { checkpoints });
    InternalRaftRequest { lease_checkpoint, ..InternalRaftRequest::default() }
}

/// Returns the request that revokes a lease.
pub(crate) fn revoke_request(id: i64) -> InternalRaftRequest {
    let lease_revoke = Some(LeaseRevokeRequest { id });
    InternalRaftRequest { lease_revoke, ..InternalRaftRequest::default() }
}

/// Revokes the leases `due` together, so that the requests are entries of one append.
async fn revoke(server: &Server, due: Vec<i64>) {
    let revokes = due.into_iter().map(|id| async move {
        // `None` unless an audit log observes the revocations of leases.
        let audit_record = server.shared.lease_audit.expiring(id);
        // Do not forward the request: a new leader may have extended the lease.
        let (request_id, revoked) = server.propose_as_leader(revoke_request(id)).await;
        if let Some(audit_record) = audit_record {
            let is_auth_enabled = server.is_auth_enabled();
            let request = ExpiryRequest { id: request_id, is_auth_enabled };
            server.shared.lease_audit.completed(&audit_record, request, &revoked);
        }
        revoked.map_err(|error| (id, error))
    });
    let (mut failed, mut first_error) = (0, None);
    for revoked in join_all(revokes).await {
        match revoked {
            Ok(_) => server.shared.metrics.leases.expired.inc(),
            // `Expiry::due` returns the lease again later.
            Err(error) => {
                failed += 1;
                first_error = first_error.or(Some(error));
            }
        }
    }
    if let Some((id, error)) = first_error {
        let lease_id = format!("{id:016x}");
        tracing::warn!(lease_id, failed, error = go::error_text(&error), "failed to revoke lease");
    }
}

#[cfg(test)]
mod tests;
