//! A learner serves only requests that need no current data.

use crate::transports::{serve_with_own_server, serve_with_tonic};
use api::etcdserverpb::kv_client::KvClient;
use api::etcdserverpb::lease_client::LeaseClient;
use api::etcdserverpb::maintenance_client::MaintenanceClient;
use api::etcdserverpb::watch_client::WatchClient;
use api::etcdserverpb::{LeaseKeepAliveRequest, RangeRequest, SnapshotRequest, WatchRequest};
use futures_util::stream;
use net::{Endpoint, Listener, Security, SocketOptions};
use peer::NoFallback;
use server::config::{BootstrapConfig, RaftConfig};
use server::{Config, Server};
use std::path::Path;
use std::time::Duration;
use testkit::ports::free_address;
use tokio::time::timeout;

/// Starts a member with this peer address, which joins `others`.
async fn start(folder: &Path, name: &str, address: &str, others: &str) -> Server {
    let endpoint = Endpoint::Tcp(address.to_owned());
    let listener = Listener::bind(&endpoint, SocketOptions::default(), Security::Plain).await;
    let cluster = format!("{others}{name}=http://{address}");
    let config = Config {
        name: name.to_owned(),
        data_dir: folder.join(name),
        advertise_peer_urls: vec![format!("http://{address}")],
        bootstrap: BootstrapConfig {
            initial_cluster: member::InitialCluster::parse(&cluster).expect("valid URLs"),
            new_cluster: others.is_empty(),
            ..<_>::default()
        },
        raft: RaftConfig {
            // A busy machine must not cause an election.
            heartbeat_interval: Duration::from_millis(300),
            ..<_>::default()
        },
        ..Config::default()
    };
    let server = Server::start(config).await.expect("the member starts");
    tokio::spawn(server.clone().serve_peers(listener.expect("a free port"), NoFallback));
    assert!(timeout(Duration::from_secs(20), server.ready()).await.expect("it gets ready"));
    server
}

fn error<T>(result: Result<T, tonic::Status>) -> Option<(tonic::Code, String)> {
    result.err().map(|status| (status.code(), status.message().to_owned()))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_learner_serves_serializable_ranges_and_backups() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let [a, b] = [(); 2].map(|()| free_address().to_string());
    let voter = start(folder.path(), "a", &a, "").await;
    let learner = member::Member::new("", vec![format!("http://{b}")], "", None);
    let learner = member::Member { is_learner: true, ..learner };
    voter.add_member(&learner).await.expect("there is no other learner");
    let learner = start(folder.path(), "b", &b, &format!("a=http://{a},")).await;
    let text = "etcdserver: rpc not supported for learner".to_owned();
    let rejected = Some((tonic::Code::FailedPrecondition, text));
    for channel in [serve_with_own_server(&learner).await, serve_with_tonic(&learner).await] {
        let mut kv = KvClient::new(channel.clone());
        for (serializable, expected) in [(true, None), (false, rejected.clone())] {
            let range = RangeRequest { key: "a".into(), serializable, ..RangeRequest::default() };
            assert_eq!(error(kv.range(range).await), expected, "serializable: {serializable}");
        }
        let renewals = stream::iter([LeaseKeepAliveRequest { id: 1 }]);
        let renewed = LeaseClient::new(channel.clone()).lease_keep_alive(renewals).await;
        assert_eq!(error(renewed), rejected);
        let requests = stream::iter([WatchRequest::default()]);
        let watch = WatchClient::new(channel.clone()).watch(requests).await;
        assert_eq!(error(watch), rejected);
        let mut maintenance = MaintenanceClient::new(channel);
        let backup = maintenance.snapshot(SnapshotRequest {}).await.expect("a backup");
        assert!(backup.into_inner().message().await.expect("no error").is_some());
    }
    learner.stop().await;
    voter.stop().await;
}
