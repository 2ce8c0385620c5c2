//! Background tasks of a member, which `start.rs` spawns. They publish the member's name and URLs, set the version of
//! the cluster, accelerate the first election, compact the store, revoke expired leases, and end requests that have
//! timed out.
//!
//! Simulations have no tasks, and call the functions for leases directly.

pub(crate) mod cluster_version;
#[cfg(test)]
mod periods;
pub(crate) mod publish;
mod timeouts;

pub(crate) use timeouts::expire_waiters;

use crate::compactor::{AutoCompaction, Compactor};
use crate::lease_audit::ExpiryRequest;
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
    const LEASE_REVOKE_BATCH: usize = lease::REVOKE_BATCH, least 1;
    /// Maximum number of leases whose remaining time is recorded in one entry of the log, as in etcd.
    const LEASE_CHECKPOINT_BATCH: usize = lease::CHECKPOINT_BATCH, least 1;
    /// The shortest time between two checks for expired leases, as in etcd. A lease can remain this much longer.
    const LEASE_EXPIRY_PERIOD: Duration = Duration::from_millis(500), least Duration::from_millis(1);
    /// Time for which `advance_ticks` waits for connections to peers after the start, as in etcd. After that, the first
    /// election is not accelerated.
    const FIRST_PEERS_TIMEOUT: Duration = Duration::from_secs(5), least Duration::from_millis(1);
}

/// Time until the next batch of revocations after a full one. So at most 16,000 leases per second expire, and most of
/// the log's capacity remains for clients. (etcd: 1,000 per second, so 100,000 leases take two minutes.)
const REVOKE_PAUSE: Duration = Duration::from_millis(31);

/// Time for which a removed member continues to run.
pub(crate) const REMOVED_EXIT_DELAY: Duration = Duration::from_secs(1);

/// Time between two counts of the connected members before the first election (etcd `adjustTicks`).
const PEERS_PERIOD: Duration = Duration::from_millis(50);

/// Stops a removed member after a delay. If it was the leader, it may be the only member that knows that its removal is
/// committed, and the remaining members can need this information to continue (etcd `stopWithDelay`).
pub(crate) async fn exit_after_removal(server: Server) {
    let shared = &server.shared;
    // This cannot fail, because the sender lives as long as this handle.
    let _ = shared.leaving.subscribe().wait_for(|leaving| *leaving).await;
    tokio::time::sleep(REMOVED_EXIT_DELAY).await;
    shared.stop_removed();
}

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
        // Compat: etcd's condition, which is never true in a cluster of two members.
        if peers > 1 {
            // Leave two ticks, in case the heartbeat of a leader arrives late.
            let ticks = election_ticks.saturating_sub(2);
            log(ticks, Some(peers), "initialized peer connections; fast-forwarding election ticks");
            // The input is lost if the driver's queue is full. Then the first election is not accelerated.
            let _ = server.send_to_driver(Input::Advance(ticks));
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
/// that it knows which revision to compact if it becomes the leader.
pub(crate) async fn compact(server: Server, keep: AutoCompaction) {
    let shared = &server.shared;
    let revision_now = || mvcc::Read::revision(&server.view());
    let mut compactor = Compactor::new(keep, shared.now(), revision_now());
    loop {
        tokio::time::sleep(compactor.wake_at().saturating_sub(shared.now())).await;
        let Some(revision) = compactor.step(shared.now(), revision_now(), shared.leads()) else {
            continue;
        };
        let began = shared.now();
        log_compaction(keep, revision, "starting", None);
        let request = CompactionRequest { revision, physical: false };
        let compacted = match server.compact(request).await {
            // `Compacted` means that another request has already compacted this revision.
            Ok(_) | Err(Error::Api(api::Error::Compacted)) => {
                let took = shared.now().saturating_sub(began);
                log_compaction(keep, revision, "completed", Some(took));
                Some(revision)
            }
            Err(error) => {
                log_failed_compaction(keep, revision, compactor.record_period(), &error);
                None
            }
        };
        compactor.compacted(compacted, shared.now(), revision_now());
    }
}

/// Compat: etcd's log texts and fields, because users search for them.
fn log_compaction(keep: AutoCompaction, revision: i64, status: &str, took: Option<Duration>) {
    let took = took.map(format_duration);
    match keep {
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
fn log_failed_compaction(keep: AutoCompaction, revision: i64, pause: Duration, error: &Error) {
    let retry_interval = format_duration(pause);
    match keep {
        AutoCompaction::Periodic(period) => tracing::warn!(
            revision,
            compact_period = format_duration(period),
            retry_interval,
            %error,
            "failed auto periodic compaction"
        ),
        AutoCompaction::Revision(kept) => tracing::warn!(
            revision,
            revision_compaction_retention = kept,
            retry_interval,
            %error,
            "failed auto revision compaction"
        ),
    }
}

/// Revokes expired leases while this member leads, and records the remaining time of the other leases for the next
/// leader.
/// `terms` receives a notification when a leader's term starts.
pub(crate) async fn expire_leases(server: Server, mut terms: mpsc::Receiver<()>) {
    let shared = &server.shared;
    let mut next = Instant::now() + LEASE_EXPIRY_PERIOD.get();
    // Only `start_term` makes a member measure the time of leases, so a follower needs no checks until the next term.
    let mut may_lead = true;
    loop {
        tokio::select! {
            notification = terms.recv() => {
                if notification.is_none() {
                    return;
                }
                start_term(shared);
                may_lead = true;
                next = next.min(Instant::now() + LEASE_EXPIRY_PERIOD.get());
            }
            () = tokio::time::sleep_until(next), if may_lead => {
                let began = Instant::now();
                let due = due_leases(shared);
                let pause = expiry_pause(due.len());
                revoke(&server, due).await;
                checkpoint(&server).await;
                next = began + pause.max(time_to_next_lease(shared));
                may_lead = shared.expiry().is_primary();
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
    // When the apply stage applies that entry, it updates `expiry.terms()`, and then sends the notification for this
    // call.
    if leads && !expiry.is_primary() && expiry.terms().current == shared.term() {
        expiry.promote(extension, now);
    }
}

/// Returns the time from one check for expired leases, which found `due` of them, to the next.
fn expiry_pause(due: usize) -> Duration {
    if due < LEASE_REVOKE_BATCH.get() { LEASE_EXPIRY_PERIOD.get() } else { REVOKE_PAUSE }
}

/// Returns the time until the next expiry or checkpoint, but at most half the minimum time to live: a lease that is
/// granted while the task sleeps can have its first checkpoint that early.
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
        // `Expiry::due` can return early, so that renewals get the lock before the next call.
        if !due.is_empty() || expiry.next_expiry().is_none_or(|next| next > now) {
            return due;
        }
    }
}

/// Records the remaining time of leases in the log, for the next leader.
async fn checkpoint(server: &Server) {
    loop {
        let (waiter, result) = waiter();
        let leases = submit_checkpoints(&server.shared, waiter);
        if leases.is_empty() {
            return;
        }
        if let Err(error) = result_of(result).await {
            // Without the checkpoints, the next leader gives these leases their full time again.
            tracing::warn!(%error, "cannot note how long leases have left");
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
        // `due_checkpoints` can return early, so that renewals get the lock before the next call.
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

/// Returns the request that stores the `remaining_ttl` of leases.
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
        let revocation = server.shared.lease_audit.expiring(id);
        // Do not forward the request: a new leader may have extended the lease.
        let (request_id, revoked) = server.propose_as_leader(revoke_request(id)).await;
        if let Some(revocation) = revocation {
            let is_auth_enabled = server.is_auth_enabled();
            let request = ExpiryRequest { id: request_id, is_auth_enabled };
            server.shared.lease_audit.completed(&revocation, request, &revoked);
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
        tracing::warn!(lease_id, failed, %error, "failed to revoke lease");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::peer_api::mock::MockMember;
    use crate::simulated::Stage;
    use crate::simulated::testing::{SingleMember, enable_auth, put};
    use api::etcdserverpb::LeaseGrantRequest;
    use member::InitialCluster;
    use std::sync::{Arc, Mutex};
    use testkit::Logs;
    use tracing::Level;

    #[test]
    fn automatic_compactions_are_logged_as_by_etcd() {
        let logs = Logs::record("quorate_server");
        let (hour, second) = (Duration::from_secs(3600), Duration::from_secs(1));
        for keeps in [AutoCompaction::Periodic(hour), AutoCompaction::Revision(9)] {
            log_compaction(keeps, 5, "starting", None);
            log_compaction(keeps, 5, "completed", Some(second));
        }
        assert_eq!(
            logs.take(Level::INFO),
            [
                r#"starting auto periodic compaction revision=5 compact_period="1h0m0s""#,
                r#"completed auto periodic compaction revision=5 compact_period="1h0m0s" took="1s""#,
                "starting auto revision compaction revision=5 revision_compaction_retention=9",
                r#"completed auto revision compaction revision=5 revision_compaction_retention=9 took="1s""#,
            ]
        );
        for keeps in [AutoCompaction::Periodic(hour), AutoCompaction::Revision(9)] {
            log_failed_compaction(keeps, 5, second, &api::Error::Timeout.into());
        }
        assert_eq!(
            logs.take(Level::WARN),
            [
                r#"failed auto periodic compaction revision=5 compact_period="1h0m0s" retry_interval="1s" error=etcdserver: request timed out"#,
                r#"failed auto revision compaction revision=5 revision_compaction_retention=9 retry_interval="1s" error=etcdserver: request timed out"#,
            ]
        );
    }

    #[tokio::test]
    async fn the_first_election_is_only_hastened_if_the_configuration_allows_it() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let other = MockMember::start(|_, _| (404, Vec::new()));
        let urls = format!("default=http://localhost:2380,other={}", other.url);
        let config = Config {
            data_dir: dir.path().to_owned(),
            initial_cluster: InitialCluster::parse(&urls).expect("the URLs are valid"),
            initial_election_tick_advance: false,
            ..Config::default()
        };
        let server = Server::start(config).await.expect("the directory is new");
        while server.cluster().members().len() < 2 {
            tokio::task::yield_now().await;
        }
        let logs = Logs::record("quorate_server");
        advance_ticks(server.clone()).await;
        let skipped = "skipping initial election tick advance election_ticks=10".to_owned();
        assert!(logs.take(Level::INFO).contains(&skipped));
        server.stop().await;
    }

    #[tokio::test]
    async fn a_member_that_joins_a_cluster_does_not_count_as_alone() {
        let members = Arc::<Mutex<String>>::default();
        let present = Arc::clone(&members);
        let other = MockMember::start(move |path, _| match path {
            "/members" => (200, present.lock().expect("the lock is not poisoned").clone().into()),
            _ => (404, Vec::new()),
        });
        *members.lock().expect("the lock is not poisoned") = format!(
            r#"[{{"id":5,"peerURLs":["http://h:1"]}},{{"id":1,"peerURLs":["{}"]}}]"#,
            other.url
        );
        let dir = tempfile::tempdir().expect("a temporary directory");
        let urls = format!("default=http://h:1,other={}", other.url);
        let config = Config {
            data_dir: dir.path().to_owned(),
            initial_cluster: InitialCluster::parse(&urls).expect("the URLs are valid"),
            new_cluster: false,
            initial_election_tick_advance: false,
            ..Config::default()
        };
        let logs = Logs::record("quorate_server");
        let server = Server::start(config).await.expect("the cluster knows the member");
        // It has not applied the entries that add the members.
        assert_eq!(server.cluster().members().len(), 0);
        advance_ticks(server.clone()).await;
        let lines = logs.take(Level::INFO);
        let skipped = "skipping initial election tick advance election_ticks=10".to_owned();
        assert!(lines.contains(&skipped), "{lines:?}");
        assert!(!lines.iter().any(|line| line.starts_with("started as single-node")), "{lines:?}");
        server.stop().await;
    }

    #[test]
    fn leases_expire_while_authentication_is_enabled() {
        let mut single = with_leases([10], Config::default());
        let mut leased = put("key", "value");
        leased.put.get_or_insert_default().lease = 1;
        single.propose(leased).expect("the lease exists");
        for request in enable_auth() {
            single.propose(request).expect("authentication is disabled");
        }
        let keys = |single: &SingleMember| {
            let query = mvcc::RangeQuery { key: "key".into(), ..<_>::default() };
            mvcc::Read::range(&single.member.view(), &query)
                .expect("the current revision exists")
                .count
        };
        assert_eq!(keys(&single), 1);
        single.advance_clock(Duration::from_secs(100));
        assert_eq!(single.run(Stage::Leases).revocations.len(), 1);
        single.settle();
        assert_eq!(keys(&single), 0);
    }

    #[tokio::test]
    async fn a_removed_member_stops_after_a_delay() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let config = Config { data_dir: dir.path().to_owned(), ..Config::default() };
        let server = Server::start(config).await.expect("the directory is new");
        assert!(server.ready().await);
        tokio::time::pause();
        let began = Instant::now();
        server.shared.leave();
        server.stopping().await;
        assert_eq!(began.elapsed().as_secs(), REMOVED_EXIT_DELAY.as_secs());
        tokio::time::resume();
        server.stop().await;
    }

    #[tokio::test]
    async fn a_failed_automatic_compaction_is_repeated() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let config = Config {
            data_dir: dir.path().to_owned(),
            auto_compaction: Some(AutoCompaction::Periodic(Duration::from_millis(10))),
            // No request is small enough.
            max_request_bytes: 1,
            ..Config::default()
        };
        let logs = Logs::record("quorate_server");
        let server = Server::start(config).await.expect("the directory is new");
        let mut failures = 0;
        while failures < 2 {
            tokio::time::sleep(Duration::from_millis(1)).await;
            let lines = logs.take(Level::WARN);
            let is_failure = |line: &&String| line.starts_with("failed auto periodic compaction");
            failures += lines.iter().filter(is_failure).count();
        }
        server.stop().await;
    }

    /// Starts a leader with leases of these times to live.
    fn with_leases<const N: usize>(ttls: [i64; N], config: Config) -> SingleMember {
        let mut single = SingleMember::start(config);
        for (id, ttl) in (1..).zip(ttls) {
            let lease_grant = Some(LeaseGrantRequest { id, ttl });
            let request = InternalRaftRequest { lease_grant, ..InternalRaftRequest::default() };
            single.propose(request).expect("the lease is new");
        }
        single
    }

    #[test]
    fn expired_leases_are_revoked_in_batches() {
        let _limit = LEASE_REVOKE_BATCH.set(2);
        let mut single = with_leases([10, 30, 10, 20, 500, 10], Config::default());
        single.advance_clock(Duration::from_secs(100));
        let revoked = [(); 4].map(|()| {
            let leases: Vec<i64> =
                single.run(Stage::Leases).revocations.into_iter().map(|(id, _)| id).collect();
            single.settle();
            leases
        });
        assert_eq!(revoked, [vec![1, 3], vec![6, 4], vec![2], vec![]]);
        // After a full batch, the next one follows soon.
        let pauses = [0, 1, 2].map(|due| expiry_pause(due).as_millis());
        assert_eq!(pauses, [500, 500, 31]);
    }

    /// Lets the checkpoint interval (300 s) pass. Returns the number of checkpoints in each of the next three checks.
    fn record_remaining_times(single: &mut SingleMember) -> [usize; 3] {
        single.advance_clock(Duration::from_secs(301));
        [(); 3].map(|()| {
            let recorded = single.run(Stage::Leases).checkpoints;
            single.settle();
            recorded
        })
    }

    #[test]
    fn remaining_times_of_leases_are_recorded_in_batches() {
        let _limit = LEASE_CHECKPOINT_BATCH.set(2);
        let config = Config { lease_checkpoints: true, ..Config::default() };
        let mut single = with_leases([1000, 2000, 60, 3000], config);
        assert_eq!(record_remaining_times(&mut single), [2, 1, 0]);
    }

    #[test]
    fn remaining_times_of_leases_fit_into_a_request() {
        let config =
            Config { lease_checkpoints: true, max_request_bytes: 120, ..Config::default() };
        let mut single = with_leases([1000, 2000, 3000], config);
        // 120 bytes have space for the header (64) and two checkpoints (24 each).
        assert_eq!(record_remaining_times(&mut single), [2, 1, 0]);
    }

    #[tokio::test]
    async fn remaining_times_that_cannot_be_recorded_are_logged() {
        let other = MockMember::start(|_, _| (404, Vec::new()));
        let (_dir, running) = other.start_follower().await;
        let single = with_leases([1000], Config { lease_checkpoints: true, ..Config::default() });
        single.advance_clock(Duration::from_secs(301));
        single.reject_requests();
        let logs = Logs::record("quorate_server");
        checkpoint(&single.handle(&running)).await;
        let error = api::Error::TooManyRequests.text();
        let line = format!("cannot note how long leases have left error={error}");
        assert_eq!(logs.take(Level::WARN), [line]);
        running.stop().await;
    }

    #[test]
    fn remaining_times_that_did_not_enter_the_log_are_recorded_later() {
        use api::Error::{NotLeader, RequestTooLarge, Timeout, TooManyRequests};
        let repeated = [NotLeader, RequestTooLarge, TooManyRequests, Timeout].map(|error| {
            let config = Config { lease_checkpoints: true, ..Config::default() };
            let mut single = with_leases([1000], config);
            single.advance_clock(Duration::from_secs(301));
            let leases = submit_checkpoints(single.member.shared(), Box::new(drop));
            assert_eq!(leases, [1]);
            checkpoints_failed(single.member.shared(), leases, &error.into());
            single.advance_clock(Duration::from_secs(301));
            single.run(Stage::Leases).checkpoints
        });
        // After a timeout, they may be in the log.
        assert_eq!(repeated, [1, 1, 1, 0]);
    }
}
