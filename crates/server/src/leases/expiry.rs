//! The leader's task that revokes expired leases and proposes checkpoints.
//!
//! A *checkpoint* is a record of a lease's remaining time in the log, from which the next leader continues.

use crate::error::Error;
use crate::requests::propose::{result_of, waiter};
use crate::shared::Shared;
use crate::shared::lease_audit::ExpiryRequest;
use crate::shared::waiters::Waiter;
use api::etcdserverpb::{
    InternalRaftRequest, LeaseCheckpoint, LeaseCheckpointRequest, LeaseRevokeRequest,
};
use futures_util::FutureExt as _;
use futures_util::future::{Fuse, FusedFuture as _, join_all};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;

limits::limit! {
    /// Maximum number of expired leases that are revoked together, as in etcd. The next ones follow after
    /// [`REVOKE_PAUSE`].
    const LEASE_REVOKE_BATCH: usize = lease::REVOKE_BATCH, random_min 1;
    /// Maximum number of leases whose remaining time is recorded in one entry of the log, as in etcd.
    const LEASE_CHECKPOINT_BATCH: usize = lease::CHECKPOINT_BATCH, random_min 1;
    /// The shortest time between two checks for expired leases, as in etcd, so a lease can remain this long after it
    /// has expired. Only after a full batch of revocations does the next check follow sooner (`REVOKE_PAUSE`).
    const LEASE_EXPIRY_PERIOD: Duration = Duration::from_millis(500), random_min Duration::from_millis(1);
}

/// Time until the next batch of revocations after a full one. With batches of 500, about 16,000 leases per second are
/// revoked at most, and most of the log's capacity remains for clients. (etcd revokes 1,000 per second, so 100,000
/// leases take about two minutes.)
const REVOKE_PAUSE: Duration = Duration::from_millis(31);

/// Revokes expired leases and proposes checkpoints while this member leads. `terms` receives a notification when a
/// leader's term starts.
pub(crate) async fn expire_leases(shared: Arc<Shared>, mut terms: mpsc::Receiver<()>) {
    let shared = &*shared;
    // `None` while this member does not measure the time of leases. Only the start of a term can change that.
    let mut next_check = None;
    let mut pause = LEASE_EXPIRY_PERIOD.get();
    // The loop continues while proposals wait for the log, because a late check counts as a pause of the process.
    // Revocations do not wait for checkpoints: on a slow disk, the next checkpoint is often due before the last one ends.
    let (mut revocations, mut checkpoints) = (pin!(Fuse::terminated()), pin!(Fuse::terminated()));
    loop {
        tokio::select! {
            biased;
            () = &mut revocations => {}
            () = &mut checkpoints => {}
            notification = terms.recv() => {
                if notification.is_none() {
                    return;
                }
                start_term(shared);
                next_check = schedule_check(shared, LEASE_EXPIRY_PERIOD.get());
            }
            () = shared.sleep_until(next_check.unwrap_or_default()), if next_check.is_some() => {
                if revocations.is_terminated() {
                    let due = due_leases(shared);
                    pause = expiry_pause(due.len());
                    revocations.set(revoke(shared, due).fuse());
                }
                if checkpoints.is_terminated() {
                    checkpoints.set(checkpoint(shared).fuse());
                }
                next_check = schedule_check(shared, pause.max(time_to_next_lease(shared)));
            }
        }
    }
}

/// Returns the time of a check after `delay`, or `None` if this member does not measure the time of leases.
fn schedule_check(shared: &Shared, delay: Duration) -> Option<Duration> {
    let (mut expiry, now) = shared.expiry_now();
    expiry.expect_check(now, now + delay);
    expiry.is_primary().then_some(now + delay)
}

/// Handles the start of a leader's term. If this member is the leader, it starts to measure the time of all leases, and
/// extends each by an election timeout, because clients could not renew during the election.
fn start_term(shared: &Shared) {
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
fn due_leases(shared: &Shared) -> Vec<i64> {
    // A revocation before a due raise would use a revision of the lost history.
    if shared.due_raise.holds_clients() {
        return Vec::new();
    }

    loop {
        let (mut expiry, now) = shared.expiry_now();
        let due = expiry.due(now, LEASE_REVOKE_BATCH.get());
        // `Expiry::due` limits its work per call, and can return nothing although leases are due. Then call it again,
        // but release the lock first, so that renewals need not wait.
        if !due.is_empty() || expiry.next_expiry().is_none_or(|next| next > now) {
            return due;
        }
    }
}

/// Proposes all checkpoints that are due, one entry at a time, and waits for the result of each entry.
async fn checkpoint(shared: &Shared) {
    loop {
        let (waiter, result) = waiter();
        let leases = submit_checkpoints(shared, waiter);
        if leases.is_empty() {
            return;
        }
        if let Err(error) = result_of(result).await {
            // Without the checkpoints, the next leader gives these leases their full time again.
            // Manual: like "failed to publish local member to cluster through raft".
            tracing::warn!(
                error = go::error_text(&error),
                "failed to checkpoint the remaining TTL of leases"
            );
            checkpoints_failed(shared, leases, &error);
        }
    }
}

/// Proposes the checkpoints that are due, as many as fit into an entry. Returns their leases. If there are none, the
/// waiter is dropped without a result.
fn submit_checkpoints(shared: &Shared, waiter: Waiter) -> Vec<i64> {
    // Keep the lock until the checkpoints are submitted. A renewal proposes an entry that clears the checkpoint of its
    // lease, and that entry must follow the checkpoint in the log.
    let (_expiry, due) = loop {
        // As in `due_leases`, an empty result can be incomplete. Renewals get the lock before the next call.
        let (mut expiry, now) = shared.expiry_now();
        let due =
            expiry.due_checkpoints(now, checkpoints_max(shared.config.requests.max_request_bytes));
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
fn checkpoints_failed(shared: &Shared, leases: Vec<i64>, error: &Error) {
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
async fn revoke(shared: &Shared, due: Vec<i64>) {
    let revokes = due.into_iter().map(|id| async move {
        // `None` unless an audit log observes the revocations of leases.
        let audit_record = shared.lease_audit.expiring(id);
        let (waiter, result) = waiter();
        // Do not forward the request: a new leader may have extended the lease.
        let request_id = shared.submit_as_leader(revoke_request(id), waiter);
        let revoked = result_of(result).await;
        if let Some(audit_record) = audit_record {
            let is_auth_enabled = shared.auth().is_enabled();
            let request = ExpiryRequest { id: request_id, is_auth_enabled };
            shared.lease_audit.completed(&audit_record, request, &revoked);
        }
        revoked.map_err(|error| (id, error))
    });
    let (mut failed, mut first_error) = (0, None);
    for revoked in join_all(revokes).await {
        match revoked {
            Ok(_) => shared.metrics.leases.expired.inc(),
            // `Expiry::due` returns the lease again later.
            Err(error) => {
                failed += 1;
                first_error = first_error.or(Some(error));
            }
        }
    }
    if let Some((id, error)) = first_error {
        let lease_id = format!("{id:016x}");
        // Manual: like "failed to publish local member to cluster through raft".
        tracing::warn!(lease_id, failed, error = go::error_text(&error), "failed to revoke lease");
    }
}

#[cfg(test)]
mod tests;
