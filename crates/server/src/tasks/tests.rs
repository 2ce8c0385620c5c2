//! Tests of the background tasks. `periods.rs` tests their timing.

use super::*;
use crate::config::{BootstrapConfig, RaftConfig, RequestConfig, StoreConfig};
use crate::peer_api::mock::MockMember;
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
        bootstrap: BootstrapConfig {
            initial_cluster: InitialCluster::parse(&urls).expect("the URLs are valid"),
            ..<_>::default()
        },
        raft: RaftConfig { initial_election_tick_advance: false, ..<_>::default() },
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
        bootstrap: BootstrapConfig {
            initial_cluster: InitialCluster::parse(&urls).expect("the URLs are valid"),
            new_cluster: false,
            ..<_>::default()
        },
        raft: RaftConfig { initial_election_tick_advance: false, ..<_>::default() },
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

#[tokio::test]
async fn a_failed_automatic_compaction_is_repeated() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let config = Config {
        data_dir: dir.path().to_owned(),
        store: StoreConfig {
            auto_compaction: Some(AutoCompaction::Periodic(Duration::from_millis(10))),
            ..<_>::default()
        },
        requests: RequestConfig {
            // No request is small enough.
            max_request_bytes: 1,
            ..<_>::default()
        },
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
