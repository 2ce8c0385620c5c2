//! A member frees space as fast as it needs it, and its memory does not depend on the settings of its host.

use api::etcdserverpb as pb;
use api::etcdserverpb::kv_client::KvClient;
use api::etcdserverpb::maintenance_client::MaintenanceClient;
use futures_util::future::join_all;
use quorate_process::{Cluster, Options, Server, fill, subject, wait_for_status};
use std::fs;
use tonic::Status;

async fn put(
    server: &Server,
    key: &'static str,
    value: Vec<u8>,
    count: usize,
) -> Result<(), Status> {
    let request = pb::PutRequest { key: key.into(), value: value.into(), ..Default::default() };
    let client = KvClient::new(server.channel());
    let puts = (0..count).map(async |_| client.clone().put(request.clone()).await.map(drop));
    join_all(puts).await.into_iter().collect()
}

async fn compact(server: &Server) {
    let revision = wait_for_status(server).await.header.expect("a status has a header").revision;
    KvClient::new(server.channel())
        .compact(pb::CompactionRequest { revision, physical: true })
        .await
        .expect("the revision exists");
}

#[tokio::test]
async fn compacted_history_does_not_fill_the_quota() {
    let server =
        Server::start(&subject(), Options::without_sync().flag("--quota-backend-bytes=50000000"));
    for _ in 0..4 {
        put(&server, "key", vec![1; 1_000_000], 46).await.expect("the data in use fits");
        compact(&server).await;
    }
    // The quota counts only what the store has written, and a leader's store can lag by 256 MiB.
    for _ in 0..500 {
        if let Err(error) = put(&server, "key", vec![1; 1_000_000], 1).await {
            return assert!(error.message().contains("database space exceeded"), "{error}");
        }
    }
    panic!("a full store raises no alarm");
}

#[tokio::test]
async fn a_defragmentation_removes_a_single_compacted_value() {
    for restarts in [false, true] {
        let mut server = Server::start(&subject(), Options::without_sync());
        put(&server, "secret", b"plain password".to_vec(), 1).await.unwrap();
        fill(&server, 200, 5000).await;
        put(&server, "secret", b"encrypted".to_vec(), 1).await.unwrap();
        compact(&server).await;
        if restarts {
            server.stop();
            server.restart();
        }
        let mut request = tonic::Request::new(pb::DefragmentRequest {});
        request.set_timeout(quorate_process::TIMEOUT);
        MaintenanceClient::new(server.channel()).defragment(request).await.unwrap();
        server.kill();
        let files = fs::read_dir(server.data_dir().join("member/store")).unwrap();
        let content =
            Vec::from_iter(files.flat_map(|file| fs::read(file.unwrap().path()).unwrap()));
        let content = String::from_utf8_lossy(&content);
        assert!(
            content.contains("encrypted") && !content.contains("plain password"),
            "restarts: {restarts}"
        );
    }
}

/// The windows of the connection widen and narrow, and the streams between members move to their threads.
#[tokio::test]
async fn bursts_of_large_puts_on_one_connection_succeed() {
    let options = Options::without_sync().with_rare_elections().env("TOKIO_WORKER_THREADS", "4");
    let mut cluster = Cluster::start(&[subject(), subject(), subject()], &options);
    for member in &cluster.members {
        put(member, "key", vec![1; 1_000_000], 40).await.unwrap();
    }
    cluster.equal_hashes().await;
    for member in &mut cluster.members {
        member.stop();
        member.assert_no_panic();
    }
}

#[test]
fn a_member_uses_no_huge_pages() {
    let server = Server::start(&subject(), Options::without_sync());
    let status = fs::read_to_string(format!("/proc/{}/status", server.pid())).unwrap();
    assert!(!status.contains("THP_enabled:\t1"), "{status}");
}

#[tokio::test]
async fn our_client_waits_for_a_defragmentation_as_long_as_its_timeout_allows() {
    // A defragmentation waits for the running compaction, which takes about eight seconds here.
    let options = Options::without_sync()
        .flag("--compaction-batch-limit=1")
        .flag("--compaction-sleep-interval=1s");
    let server = Server::start(&subject(), options);
    put(&server, "key", vec![1], 36).await.unwrap();
    let compaction = pb::CompactionRequest { revision: 37, physical: false };
    KvClient::new(server.channel()).compact(compaction).await.unwrap();
    let continues = async |seconds: Option<u64>| {
        let config = client::Config::new([format!("http://{}", server.client_address())]);
        let client = config.timeout(seconds.map(std::time::Duration::from_secs)).connect().unwrap();
        client.defragment_with_progress().await.unwrap().continues
    };
    assert_eq!(join_all([Some(5), Some(600), None].map(continues)).await, [true, false, false]);
}
