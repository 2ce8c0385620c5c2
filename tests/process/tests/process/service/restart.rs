//! A restarted member that has not caught up serves only probes and tools.

use crate::http::client::{get, send_request};
use crate::rejoin::{client, tool};
use crate::restore::run;
use api::etcdserverpb::kv_client::KvClient;
use api::etcdserverpb::watch_client::WatchClient;
use api::etcdserverpb::watch_request::RequestUnion;
use api::etcdserverpb::{RangeRequest, WatchCreateRequest, WatchRequest};
use client::Kv as _;
use quorate_process::{Cluster, MemberFault, Options, Server, TIMEOUT, subject};
use std::fs;
use std::io::{BufRead as _, BufReader};
use std::os::unix::process::CommandExt as _;
use std::process::{Command, Output, Stdio};
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::task::block_in_place;
use tokio::time::{sleep, timeout};

/// Returns a cluster and the index of a member that has restarted, and reaches no peer. It has the value "old" of the key
/// "key", and the others have "new".
async fn cluster_with_old_member() -> (Cluster, usize) {
    let mut cluster =
        Cluster::start_with_proxies(&vec![subject(); 3], &Options::without_sync()).await;
    let alone = (cluster.leader().await + 1) % 3;
    client(&cluster.members[alone..=alone]).put("key", "old").await.expect("it has a quorum");
    block_in_place(|| cluster.members[alone].stop());
    cluster.set_fault(alone, Some(MemberFault::Blocked));
    client(&cluster.members).put("key", "new").await.expect("it has a quorum");
    cluster.members[alone].spawn();
    let old =
        tool(&cluster.members[alone]).get("key").serializable().await.expect("tools are served");
    assert_eq!(old.kvs[0].value, "old");
    (cluster, alone)
}

/// Sends a serializable read of "key" as JSON. The member closes the connection after its response.
async fn send_json_read(member: &Server) -> TcpStream {
    let body = r#"{"key":"a2V5","serializable":true}"#;
    let request =
        format!("POST /v3/kv/range HTTP/1.0\r\nContent-Length: {}\r\n\r\n{body}", body.len());
    let mut stream = TcpStream::connect(member.client_address()).await.expect("the port is open");
    stream.write_all(request.as_bytes()).await.expect("the port is open");
    stream
}

async fn response_of(mut stream: TcpStream) -> String {
    let mut response = String::new();
    timeout(TIMEOUT, stream.read_to_string(&mut response))
        .await
        .expect("the wait ends")
        .expect("a response");
    response
}

/// Returns a command for a member, which runs in its folder.
fn command(member: &Server, program: &str, words: &str) -> Command {
    let mut command = Command::new(subject().path);
    command.arg0(program).arg(format!("--endpoints={}", member.client_address()));
    command.args(words.split(' ')).current_dir(member.folder());
    command
}

fn output_of(member: &Server, program: &str, words: &str) -> Output {
    command(member, program, words).output().expect("the program starts")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_wait_or_use_other_members_until_a_member_has_caught_up() {
    let (mut cluster, alone) = cluster_with_old_member().await;
    let member = &cluster.members[alone];
    block_in_place(|| {
        assert_eq!(get(member.client_address(), "/livez"), "ok\n");
        assert!(get(member.client_address(), "/metrics").contains("\netcd_server_has_leader 0\n"));
        assert!(
            send_request(member.client_address(), "GET", "/readyz", &[]).status.contains(" 503 ")
        );
    });
    let everywhere = client(&cluster.members);
    let current = everywhere.get("key").await.unwrap().kvs[0].mod_revision;
    for _ in 0..6 {
        assert_ne!(everywhere.status().await.unwrap().leader, 0);
        let create =
            WatchCreateRequest { key: "key".into(), start_revision: current, ..<_>::default() };
        let mut watch = client(&cluster.members).watch_request(create).await.unwrap();
        assert_eq!(timeout(TIMEOUT, watch.next()).await.unwrap().unwrap().events.len(), 1);
    }

    let json = send_json_read(member).await;
    // This library sends its call before the server's settings, and never repeats it.
    let mut kv = KvClient::new(member.channel());
    let range = RangeRequest { key: "key".into(), serializable: true, ..<_>::default() };
    let read = tokio::spawn(async move { kv.range(range).await });
    sleep(Duration::from_secs(1)).await;
    assert!(!read.is_finished());
    cluster.clear_faults();
    let read = timeout(TIMEOUT, read).await.unwrap().unwrap().unwrap().into_inner();
    assert_eq!(read.kvs[0].value, "new");
    let json = response_of(json).await;
    assert!(json.contains(r#""value":"bmV3""#), "{json}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn old_data_is_saved_only_on_request() {
    let (cluster, alone) = cluster_with_old_member().await;
    let member = &cluster.members[alone];
    let backup = member.folder().join("backup");
    fs::write(&backup, "newer data").unwrap();
    block_in_place(|| {
        for program in ["etcdctl", "quoratectl"] {
            let output = output_of(member, program, "--command-timeout=1s snapshot save backup");
            assert_eq!(output.status.code(), Some(5), "{output:?}");
            assert!(String::from_utf8_lossy(&output.stderr).contains("--allow-old"), "{output:?}");
        }
        assert!(!output_of(member, "etcdctl", "snapshot save backup --allow-old").status.success());
        assert_eq!(fs::read_to_string(&backup).unwrap(), "newer data");

        let output = output_of(member, "quoratectl", "snapshot save backup --allow-old");
        assert!(output.status.success(), "{output:?}");
        run(member, "quorateutl snapshot status backup");
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tools_examine_a_member_that_has_not_caught_up() {
    let (cluster, alone) = cluster_with_old_member().await;
    let member = &cluster.members[alone];
    block_in_place(|| {
        for words in ["endpoint status", "endpoint hashkv"] {
            let output = output_of(member, "quoratectl", words);
            assert!(output.status.success(), "{output:?}");
        }
        let report = output_of(member, "quoratectl", "doctor");
        let text = String::from_utf8_lossy(&report.stdout);
        assert!(text.contains(&format!("{} runs, but is cut off", member.name())), "{report:?}");

        let mut console = command(member, "quoratectl", "console --port=0 --command-timeout=2s");
        let mut console = console.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
        let address = BufReader::new(console.stdout.take().unwrap()).lines().next();
        console.kill().unwrap();
        console.wait().unwrap();
        assert!(address.unwrap().unwrap().starts_with("http://127.0.0.1:"));
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_login_names_the_missing_quorum() {
    let (cluster, alone) = cluster_with_old_member().await;
    block_in_place(|| {
        for words in ["endpoint status", "snapshot save backup --allow-old"] {
            let words = format!("--user=root:secret --dial-timeout=1s {words}");
            let output = output_of(&cluster.members[alone], "quoratectl", &words);
            let errors = String::from_utf8_lossy(&output.stderr);
            assert!(errors.contains("the member has no quorum"), "{output:?}");
        }
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn waiting_clients_do_not_delay_a_stop() {
    let (mut cluster, alone) = cluster_with_old_member().await;
    let member = &mut cluster.members[alone];
    let json = send_json_read(member).await;
    let ordinary = client(std::slice::from_ref(member));
    timeout(Duration::from_millis(500), ordinary.status()).await.unwrap_err();
    let began = Instant::now();
    block_in_place(|| member.stop());
    // Open calls would have five seconds.
    assert!(began.elapsed() < Duration::from_secs(4), "{}", member.log());
    let json = response_of(json).await;
    assert!(json.contains("server stopped"), "{json}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deleted_log_ends_the_wait_and_marks_the_data() {
    let (cluster, alone) = cluster_with_old_member().await;
    let member = &cluster.members[alone];
    super::machine::delete_files(member);
    let old = client(std::slice::from_ref(member)).get("key").serializable().await.unwrap();
    assert_eq!((&old.kvs[0].value[..], old.header.unwrap().raft_term), (&b"old"[..], 1));
    let create = WatchCreateRequest { key: "key".into(), ..<_>::default() };
    let create = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    let mut watches = WatchClient::new(member.channel());
    for _ in 0..20 {
        let requests = futures_util::stream::iter([create.clone()]);
        let created = async { watches.watch(requests).await?.into_inner().message().await };
        assert_eq!(created.await.unwrap_err().message(), "etcdserver: server stopped");
    }
}
