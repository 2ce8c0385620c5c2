//! Data directories of Quorate's first version, which did not support users, from clusters that had users. The current
//! version must open them correctly.
//!
//! `data/before-users.tar.xz` contains the data directories of three clusters. Each consisted of an etcd member `a`
//! with users, and a member `new` of Quorate's first version, which had received a snapshot. In the cluster `differs`,
//! `new` has applied a write that `a` has rejected. In `same`, there was no such write. In `alone`, `a` was removed.
//! Next to each data directory is a file with the member's peer URL.

use api::etcdserverpb as pb;
use api::etcdserverpb::kv_client::KvClient;
use api::version::VERSION;
use process::users::{log_in, with_token};
use process::{Options, Program, Server, TIMEOUT, subject};
use std::net::TcpListener;
use std::path::Path;
use std::time::Instant;
use tempfile::TempDir;

fn unpack() -> TempDir {
    let folder = tempfile::tempdir().unwrap();
    let data = Path::new(env!("CARGO_MANIFEST_DIR")).join("data/before-users.tar.xz");
    process::unpack_archive(&data, folder.path());
    folder
}

/// Starts a member on its directory, without waiting for it.
#[allow(clippy::disallowed_methods, reason = "test data need not survive a power failure")]
fn start(program: &Program, cluster: &Path, name: &str) -> Server {
    let options = Options { name: name.to_owned(), ..Options::without_sync() };
    let mut server = Server::prepare(program, options);
    let url = std::fs::read_to_string(cluster.join(format!("{name}.peer"))).unwrap();
    let address = url.strip_prefix("http://").unwrap().parse().unwrap();
    let deadline = Instant::now() + TIMEOUT;
    while let Err(error) = TcpListener::bind(address) {
        assert!(Instant::now() < deadline, "{address}: {error}");
        std::thread::yield_now();
    }
    server.set_peer_address(address);
    std::fs::rename(cluster.join(name), server.data_dir()).unwrap();
    server.spawn();
    server
}

/// Returns whether the member has the key, or its error message.
async fn read(member: &Server, token: &str, key: &str) -> Result<bool, String> {
    let range = pb::RangeRequest { key: key.to_owned().into(), ..Default::default() };
    let found = KvClient::new(member.channel()).range(with_token(token, range)).await;
    let found = found.map_err(|error| error.message().to_owned())?;
    Ok(found.into_inner().count == 1)
}

/// Asserts that a member requires authentication.
async fn assert_auth_enabled(member: &Server) {
    let error = read(member, "", "secret").await;
    assert_eq!(error, Err("etcdserver: user name is empty".to_owned()));
    let root = log_in(member, "root", "pw").await.unwrap();
    assert_eq!(read(member, &root, "secret").await, Ok(true));
}

#[test]
fn a_diverged_member_does_not_serve_clients() {
    let Some(etcd) = Program::etcd(VERSION) else { return };
    let folder = unpack();
    let cluster = folder.path().join("differs");
    let _other = start(&etcd, &cluster, "a");
    let quorate = start(&subject(), &cluster, "new");
    assert!(quorate.exits_within(TIMEOUT), "the member does not exit: {}", quorate.log());
    let log = quorate.log();
    assert!(log.contains("its keys differ from those of the other members"), "{log}");
    assert!(log.contains("etcdctl member remove"), "{log}");
    assert!(!log.contains("serving client traffic"), "{log}");
    assert!(quorate.data_dir().join("member/store/00000000-00000000-00000000.seg").exists());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_with_equal_data_serves_users() {
    let Some(etcd) = Program::etcd(VERSION) else { return };
    let folder = unpack();
    let cluster = folder.path().join("same");
    let other = start(&etcd, &cluster, "a");
    let mut quorate = start(&subject(), &cluster, "new");
    tokio::task::block_in_place(|| [&other, &quorate].map(Server::wait_ready));
    assert!(
        quorate.log().contains("the keys match those of the other members"),
        "{}",
        quorate.log()
    );
    assert_auth_enabled(&quorate).await;
    // The next start does not compare the keys again.
    tokio::task::block_in_place(|| {
        quorate.terminate();
        quorate.wait_for_exit();
        quorate.restart();
    });
    assert!(!quorate.log().contains("serves no clients until"), "{}", quorate.log());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_single_member_keeps_its_data() {
    let folder = unpack();
    let quorate = start(&subject(), &folder.path().join("alone"), "new");
    tokio::task::block_in_place(|| quorate.wait_ready());
    assert_auth_enabled(&quorate).await;
    let root = log_in(&quorate, "root", "pw").await.unwrap();
    assert_eq!(read(&quorate, &root, "alone").await, Ok(true));
}
