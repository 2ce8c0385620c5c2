//! Members that serve no clients join a cluster through their peer ports.

use member::InitialCluster;
use net::{Endpoint, Listener, Security, SocketOptions};
use peer::NoFallback;
use quorate_server::config::{BootstrapConfig, RaftConfig};
use quorate_server::{Config, Server};
use std::path::Path;
use std::time::Duration;
use testkit::ports::free_address;

const TIMEOUT: Duration = Duration::from_secs(20);

/// Returns the configuration of a member with the peer address `address`.
fn config(dir: &Path, name: &str, address: &str, others: &str) -> Config {
    let own = format!("http://{address}");
    Config {
        name: name.to_owned(),
        data_dir: dir.join(name),
        advertise_peer_urls: vec![own.clone()],
        advertise_client_urls: Vec::new(),
        bootstrap: BootstrapConfig {
            initial_cluster: InitialCluster::parse(&format!("{others}{name}={own}")).expect("URLs"),
            new_cluster: others.is_empty(),
            ..<_>::default()
        },
        raft: RaftConfig {
            // A busy machine must not cause an election.
            heartbeat_interval: Duration::from_millis(300),
            ..<_>::default()
        },
        ..Config::default()
    }
}

/// Starts a member, and waits until it is ready.
async fn start(dir: &Path, name: &str, address: &str, others: &str) -> Server {
    let endpoint = Endpoint::Tcp(address.to_owned());
    let listener = Listener::bind(&endpoint, SocketOptions::default(), Security::Plain).await;
    let server = Server::start(config(dir, name, address, others)).await.expect("it starts");
    tokio::spawn(server.clone().serve_peers(listener.expect("a free port"), NoFallback));
    assert!(tokio::time::timeout(TIMEOUT, server.ready()).await.expect("it gets ready"));
    server
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_without_client_urls_form_a_cluster() {
    let dir = tempfile::tempdir().expect("a place for files");
    let [a, b] = [(); 2].map(|()| free_address().to_string());
    let first = start(dir.path(), "a", &a, "").await;
    let url = format!("http://{b}");
    let second = member::Member::new("", vec![url], "", None);
    first.add_member(&second).await.expect("it may come");
    let second = start(dir.path(), "b", &b, &format!("a=http://{a},")).await;
    second.linearizable().await.expect("a quorum of both");
    assert_eq!(second.cluster().members().len(), 2);
    second.stop().await;
    first.stop().await;
    // Without a quorum, a restarted member has only its own data, for example for a backup.
    let last = Server::start(config(dir.path(), "a", &a, "")).await.expect("it starts");
    tokio::time::timeout(TIMEOUT, last.own_log_applied()).await.expect("it needs no other member");
    let limit = 4 * last.config().election_timeout();
    tokio::time::timeout(limit, last.has_data()).await.expect_err("it cannot catch up");
    last.stop().await;
}
