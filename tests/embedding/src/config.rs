//! A configuration that lists every field, as programs without `..Config::default()` do.

use crate::Outcome;
use quorate_member::InitialCluster;
use quorate_net::TlsOptions;
use quorate_server::{AuthToken, Config, RepairMode, Server};
use std::path::Path;
use std::time::Duration;

pub async fn run(folder: &Path) -> Outcome {
    let urls = || vec!["http://127.0.0.1:1".to_owned()];
    let config = Config {
        name: "m".to_owned(),
        data_dir: folder.to_owned(),
        wal_dir: None,
        initial_cluster: InitialCluster { urls: [("m".to_owned(), urls())].into() },
        initial_cluster_token: "etcd-cluster".to_owned(),
        new_cluster: true,
        auto_join: false,
        force_new_cluster: false,
        repair: RepairMode::All,
        advertise_peer_urls: urls(),
        local_address: None,
        peer_tls: TlsOptions {
            cert_file: None,
            key_file: None,
            client_cert_file: None,
            client_key_file: None,
            trusted_ca_file: None,
            client_cert_auth: false,
            crl_file: None,
            allowed_cns: Vec::new(),
            allowed_hostnames: Vec::new(),
            skip_client_san_verify: false,
            cipher_suites: Vec::new(),
            min_version: Default::default(),
            max_version: None,
            insecure_skip_verify: false,
        },
        raft_read_timeout: Duration::from_secs(5),
        raft_write_timeout: Duration::from_secs(5),
        advertise_client_urls: vec!["http://127.0.0.1:2".to_owned()],
        heartbeat_interval: Duration::from_millis(100),
        election_ticks: 10,
        initial_election_tick_advance: true,
        pre_vote: true,
        snapshot_count: 10_000,
        snapshot_catch_up_entries: 5_000,
        max_snapshots: 5,
        max_wals: 5,
        quota_bytes: Some(2 << 30),
        compact_near_quota: false,
        backup: None,
        memory_budget: 512 << 20,
        max_request_bytes: 3 << 19,
        max_txn_ops: 128,
        max_learners: 1,
        strict_reconfig_check: true,
        unsafe_no_fsync: false,
        recheck_watches: false,
        compaction_batch: 1000,
        compaction_pause: Duration::from_millis(10),
        auto_compaction: None,
        check_at_start: false,
        corrupt_check_period: None,
        check_compactions: false,
        compaction_check_period: Duration::from_secs(60),
        store_sync_period: Duration::from_millis(100),
        store_sync_records: 10_000,
        defragment_at_start: None,
        lease_checkpoints: false,
        audit_leases: false,
        client_cert_auth: false,
        root_password_file: None,
        bcrypt_cost: 10,
        auth_token: AuthToken::Simple,
        auth_token_ttl: Duration::from_secs(300),
        watch_progress_interval: Duration::from_secs(600),
        warning_apply: Duration::from_millis(100),
        warning_request: Duration::from_millis(300),
    };
    let server = Server::start(config).await?;
    assert!(server.ready().await);
    server.stop().await;
    Ok(())
}
