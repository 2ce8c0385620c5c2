//! The task with which each member compares its state with that of the others, which etcd does not do.
//!
//! One comparison covers the revision, all users, all leases and one slice of the keys (`digest.rs`). Once a minute, the
//! slice has the latest changes. A *sweep* compares all slices in turn: after a start, after a snapshot, and every few
//! days. Nothing is written to the log.
//!
//! Members that run etcd or another release send no digests. Their keys are compared with etcd's hash, once per sweep.
//!
//! A reported difference stays until the same revisions are found equal, or the member is removed.

use super::digest::{Digest, DigestRequest, Verdict};
use super::hash_request::{has_same_keys, own_hash};
use crate::corruption::digest;
use crate::damage::finding::Part;
use crate::peer_messages::Path;
use crate::peer_messages::join_all_small::join_all_small;
use crate::queues::inputs::ApplyRequest;
use crate::server::Server;
use api::version::QUORATE_VERSION;
use apply::RecentState;
use peer::internal::PeerRequest;
use prost::Message as _;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};

/// Time between two comparisons of the latest changes.
const PERIOD: Duration = Duration::from_secs(60);

/// Time before the first comparison, and before a repeated one. It doubles while comparisons have no result.
const DELAY: Duration = Duration::from_secs(1);

/// Average time between two sweeps in a cluster. Each sweep reads the stores of all members.
const SWEEP_PERIOD: Duration = Duration::from_secs(24 * 60 * 60);

/// The pause after a slice of a sweep, as a multiple of the time for the slice.
const SWEEP_PAUSE_FACTOR: u32 = 10;

/// The size of a slice.
const SLICE_BYTES: u32 = 16 << 20;

/// Number of the latest revisions that are compared between two sweeps.
const LATEST_REVISIONS: i64 = 10_000;

/// Maximum number of times per sweep that all keys are hashed for a member without digests.
const KEY_HASH_ATTEMPTS: u8 = 3;

/// Maximum size of a digest, and of its request.
pub(crate) const DIGEST_BYTES_MAX: usize = 1024;

/// Compares this member with the others until it stops, or a majority has contradicted it twice.
pub(crate) async fn compare_states(server: Server) {
    let mut suspected = server.shared.comparison.suspected_from.subscribe();
    if !server.ready().await {
        return;
    }
    sleep(DELAY).await;
    let (mut progress, mut swept_at) = (Progress::sweep(server.revision()), Instant::now());
    let (mut attempts, mut retry_delay) = (BTreeMap::new(), DELAY);
    while !server.repairs().has(Part::State) {
        let started = Instant::now();
        let without_digests = compare(&server, &mut progress).await;
        let pause = if progress.is_confirmed() {
            retry_delay = DELAY;
            if progress.is_sweeping() { started.elapsed() * SWEEP_PAUSE_FACTOR } else { PERIOD }
        } else if progress.is_new_difference {
            DELAY
        } else {
            retry_delay = PERIOD.min(retry_delay * 2);
            retry_delay
        };
        compare_differences(&server, &progress, &without_digests).await;
        compare_keys(&server, without_digests, &mut attempts).await;
        if timeout(pause, suspected.changed()).await.is_ok() {
            sleep(DELAY).await;
            progress.sweep_from(*suspected.borrow_and_update(), server.revision());
        }
        let members = u32::try_from(server.cluster().members().len()).unwrap_or(1);
        if swept_at.elapsed() > SWEEP_PERIOD * members {
            progress.sweep_from(0, server.revision());
            (swept_at, attempts) = (Instant::now(), BTreeMap::new());
        }
    }
}

/// Compares the next slice. Returns the members that run etcd or another release.
pub(super) async fn compare(server: &Server, progress: &mut Progress) -> Vec<u64> {
    progress.skip_to_latest(server.revision());
    let request = DigestRequest {
        release: QUORATE_VERSION.to_owned(),
        index: server.shared.applied_index(),
        from: progress.from,
        bytes: SLICE_BYTES,
        is_suspected: false,
    };
    let peers = server.peers().into_iter().filter(|(_, is_active)| *is_active);
    let replies = join_all_small(peers.map(|(id, _)| {
        let is_suspected =
            matches!(&progress.verdict, Verdict::Confirmed(ids) if ids.contains(&id));
        request_digest(server, id, DigestRequest { is_suspected, ..request.clone() })
    }));
    let (state, replies) = tokio::join!(server.recent_state(request.index), replies);
    let (mut others, mut without_digests) = (Vec::new(), Vec::new());
    for (id, digest) in replies.into_iter().flatten() {
        match digest {
            Some(digest) => others.push((id, digest)),
            None => without_digests.push(id),
        }
    }
    if let Some(state) = state.filter(|_| !others.is_empty())
        && let Some(own) = server.digest(state, &request).await
    {
        let is_mixed = !without_digests.is_empty();
        let verdict = digest::judge(&server.shared, &progress.verdict, own, &others, is_mixed);
        let is_reported =
            matches!((&progress.verdict, &verdict), (Verdict::Disputed(_), Verdict::Disputed(_)));
        for (id, other) in others {
            let (comparison, slice) = (&server.shared.comparison, request.from..=own.to);
            if other == own {
                comparison.record_equal_slice(id, slice);
            } else if is_reported {
                comparison.record_difference(id, slice, own.difference(other) == "keys");
            }
        }
        progress.record(verdict, own.to);
    } else {
        progress.record(Verdict::Unknown, 0);
    }
    without_digests
}

/// Repeats the slices in which a member has differed. The others can confirm a slice while that member repairs itself.
async fn compare_differences(server: &Server, progress: &Progress, without_digests: &[u64]) {
    for (id, from) in server.shared.comparison.differences() {
        if from < progress.from
            && server.peers().contains(&(id, true))
            && !without_digests.contains(&id)
        {
            compare(server, &mut Progress { from, ..Progress::sweep(i64::MAX) }).await;
        }
    }
}

/// Returns `id` with the digest of that member, or without one if it runs etcd or another release. Returns `None` after
/// any error.
async fn request_digest(
    server: &Server,
    id: u64,
    request: DigestRequest,
) -> Option<(u64, Option<Digest>)> {
    let (path, body) = (Path::Digest.to_string(), request.encode_to_vec().into());
    let request = PeerRequest::post_protobuf(&path, body, DIGEST_BYTES_MAX);
    let reply = server.transport.request(id, &request);
    let reply = timeout(server.config().request_timeout(), reply).await.ok()?.ok()?;
    match reply.status {
        // The empty response of a proxy would decode too.
        200 if reply.quorate => Some((id, Some(Digest::decode(reply.body).ok()?))),
        404 => Some((id, None)),
        _ => None,
    }
}

/// Compares all keys with those of the members `ids`, and alerts if they differ twice. `attempts` has the number of
/// attempts for each member in this sweep, and whether one has shown a difference.
async fn compare_keys(
    server: &Server,
    mut ids: Vec<u64>,
    attempts: &mut BTreeMap<u64, (u8, bool)>,
) {
    ids.retain(|id| attempts.get(id).is_none_or(|(count, _)| *count < KEY_HASH_ATTEMPTS));
    if ids.is_empty() || server.repairs().has(Part::Records) {
        return;
    }
    let own = own_hash(server, 0).await;
    for id in ids {
        let (count, has_differed) = attempts.entry(id).or_default();
        *count += 1;
        let Ok(own) = own else { continue };
        match has_same_keys(server, own, id).await {
            Ok(Some(true)) => {
                server.shared.comparison.record_equal_keys(id, own.hash_revision);
                *count = KEY_HASH_ATTEMPTS;
            }
            Ok(Some(false)) if *has_differed => {
                digest::alert_difference(&server.shared, id, "keys");
                server.shared.comparison.record_difference(id, 0..=own.hash_revision, true);
                *count = KEY_HASH_ATTEMPTS;
            }
            Ok(Some(false)) => (*count, *has_differed) = (1, true),
            Ok(None) | Err(_) => {}
        }
    }
}

impl Server {
    /// Returns the digest that another member has requested, if this member can compute it.
    pub(crate) async fn digest_for_peer(&self, request: &DigestRequest) -> Option<Digest> {
        // Unchecked stores can have the same wrong keys, and must not form a majority.
        if self.shared.comparison.is_unchecked() || request.bytes > SLICE_BYTES {
            return None;
        }
        if request.is_suspected {
            self.shared.comparison.suspected_from.send_replace(request.from);
        }
        timeout(DELAY, self.shared.wait_applied(request.index)).await.ok()?;
        self.digest(self.recent_state(request.index).await?, request).await
    }

    async fn recent_state(&self, index: u64) -> Option<RecentState> {
        let (reply, state) = oneshot::channel();
        self.send_to_apply(ApplyRequest::RecentState { index, reply }).ok()?;
        state.await.ok()?
    }

    async fn digest(&self, state: RecentState, request: &DigestRequest) -> Option<Digest> {
        let (shared, from, bytes) = (Arc::clone(&self.shared), request.from, request.bytes);
        tokio::task::spawn_blocking(move || digest::digest(&shared, &state, from, bytes))
            .await
            .ok()?
    }
}

/// The position of a member's comparisons. A slice is repeated until it is confirmed.
#[derive(Debug, Default)]
pub(super) struct Progress {
    /// The first revision of the next slice.
    from: i64,
    /// The last revision of the sweep.
    sweep_to: i64,
    /// The last verdict other than `Unknown` on this slice.
    verdict: Verdict,
    /// Whether the last comparison has found a difference that the previous one has not.
    is_new_difference: bool,
    has_advanced: bool,
}

impl Progress {
    pub(super) fn sweep(to: i64) -> Self {
        Self { sweep_to: to, ..Self::default() }
    }

    pub(super) fn is_sweeping(&self) -> bool {
        self.from <= self.sweep_to
    }

    /// Returns true if the last comparison has completed its slice.
    pub(super) fn is_confirmed(&self) -> bool {
        self.has_advanced
    }

    fn sweep_from(&mut self, from: i64, to: i64) {
        (self.from, self.sweep_to) = (self.from.min(from), to);
    }

    fn skip_to_latest(&mut self, revision: i64) {
        if !self.is_sweeping() && self.verdict == Verdict::Unknown {
            self.from = self.from.max(revision - LATEST_REVISIONS);
        }
    }

    /// Records the verdict on the slice that ends at the revision `to`.
    fn record(&mut self, verdict: Verdict, to: i64) {
        let is_repeated = verdict == self.verdict;
        // The repeated request has notified the members that differ.
        self.has_advanced =
            matches!(&verdict, Verdict::Confirmed(ids) if ids.is_empty() || is_repeated);
        self.is_new_difference = !self.has_advanced && !is_repeated && verdict != Verdict::Unknown;
        if self.has_advanced {
            (self.from, self.verdict) = (to + 1, Verdict::Unknown);
        } else if self.is_new_difference {
            self.verdict = verdict;
        }
    }
}

#[cfg(test)]
mod tests;
