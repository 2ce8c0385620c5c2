//! Tests of the background tasks. `periods.rs` tests their timing.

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
            r#"failed auto periodic compaction revision=5 compact_period="1h0m0s" retry_interval="1s" error="etcdserver: request timed out""#,
            r#"failed auto revision compaction revision=5 revision_compaction_retention=9 retry_interval="1s" error="etcdserver: request timed out""#,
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
        mvcc::Read::range(&single.member.view(), &query).expect("the current revision exists").count
    };
    assert_eq!(keys(&single), 1);
    single.advance_clock(Duration::from_secs(100));
    assert_eq!(single.run(Stage::Leases).revocations.len(), 1);
    single.settle();
    assert_eq!(keys(&single), 0);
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
    let deadline = Instant::now() + Duration::from_secs(60);
    while failures < 2 {
        assert!(Instant::now() < deadline, "only {failures} compactions were attempted");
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
    let config = Config { lease_checkpoints: true, max_request_bytes: 120, ..Config::default() };
    let mut single = with_leases([1000, 2000, 3000], config);
    // 120 bytes have space for the header (64) and two checkpoints (24 each).
    assert_eq!(record_remaining_times(&mut single), [2, 1, 0]);
}

#[tokio::test]
async fn remaining_times_that_cannot_be_recorded_are_logged() {
    let other = MockMember::start(|_, _| (404, Vec::new()));
    let (_dir, running) = other.start_real_follower().await;
    let single = with_leases([1000], Config { lease_checkpoints: true, ..Config::default() });
    single.advance_clock(Duration::from_secs(301));
    single.reject_requests();
    let logs = Logs::record("quorate_server");
    checkpoint(&single.handle(&running)).await;
    let error = api::Error::TooManyRequests.text();
    let line = format!("failed to checkpoint the remaining TTL of leases error=\"{error}\"");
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
