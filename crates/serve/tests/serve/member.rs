//! A member that is started with its ports in this process.

use bytes::Bytes;
use http::{Request, Response};
use http_body_util::{BodyExt as _, Empty};
use http2::NoFastCalls;
use quorate_serve::config::{Action, check, parse};
use quorate_serve::member::{Member, Opened};
use std::future::pending;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use testkit::ports::free_address;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::time::timeout;

const TIMEOUT: Duration = Duration::from_secs(20);

/// Starts a member with these flags of the server program.
async fn start(folder: &Path, flags: Vec<String>) -> Member {
    let data_dir = format!("--data-dir={}", folder.join("data").display());
    let action = parse([data_dir].into_iter().chain(flags), []).expect("valid flags");
    let Action::Run(settings) = action else { panic!("the flags start a member") };
    let opened = Opened::open(check(&settings).expect("valid settings")).await;
    opened.expect("the ports are free").start().await.expect("the member starts")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_serves_its_ports_and_sends_its_last_spans() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let [first, second, client] = [(); 3].map(|()| free_address().to_string());
    let collector = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let collector_address = collector.local_addr().expect("a bound socket");
    let flags = vec![
        format!("--listen-peer-urls=http://{first},http://{second}"),
        format!("--initial-advertise-peer-urls=http://{first}"),
        format!("--initial-cluster=default=http://{first}"),
        format!("--listen-client-urls=http://{client}"),
        format!("--advertise-client-urls=http://{client}"),
        "--enable-distributed-tracing".to_owned(),
        format!("--distributed-tracing-address={collector_address}"),
        "--distributed-tracing-sampling-rate=1000000".to_owned(),
    ];
    let mut member = start(folder.path(), flags).await;
    assert_eq!(member.peer_addresses(), [&*first, &second]);
    assert!(format!("{member:?}").contains(&second), "{member:?}");
    member.serve();
    // The ports are already served.
    member.serve();
    let client = client::Client::connect([&client]).expect("a valid address");
    timeout(TIMEOUT, client.put("a", "1")).await.expect("a response").expect("a valid request");
    let (sender, mut received) = mpsc::channel(1);
    let service = move |request: Request<http2::Body>| {
        let sender = sender.clone();
        async move {
            let spans = request.into_body().collect().await.expect("a whole request").to_bytes();
            sender.send(spans).await.expect("the test waits");
            let response = Response::builder().header("content-type", "application/grpc");
            let response = response.header("grpc-status", "0").body(Empty::<Bytes>::new());
            response.expect("a valid response")
        }
    };
    tokio::spawn(async move {
        let (stream, _) = collector.accept().await.expect("a connection");
        let options = Arc::<http2::Options>::default();
        http2::serve(stream, Bytes::new(), options, NoFastCalls, service, pending()).await
    });
    timeout(TIMEOUT, member.stop()).await.expect("the member stops");
    let (spans, name) = (received.recv().await.expect("a request"), b"etcdserverpb.KV/Put");
    assert!(spans.windows(name.len()).any(|part| part == name), "{spans:?}");
}

/// A member without a quorum has no data yet. It must not respond as if there were no keys.
#[tokio::test]
async fn a_client_in_the_process_waits_for_the_data_of_the_member() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let other = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let other = (other.local_addr().expect("a bound socket"), other);
    let [own, client, console] = [(); 3].map(|()| free_address().to_string());
    let flags = vec![
        format!("--listen-peer-urls=http://{own}"),
        format!("--initial-advertise-peer-urls=http://{own}"),
        format!("--initial-cluster=default=http://{own},other=http://{}", other.0),
        format!("--listen-client-urls=http://{client}"),
        format!("--advertise-client-urls=http://{client}"),
        format!("--listen-console-urls=http://{console}"),
    ];
    let mut member = start(folder.path(), flags).await;
    member.serve();
    let client = member.client();
    let response = tokio::spawn(async move { client.get("a").serializable().await });
    // Within the process, the client connects without events from outside.
    for _ in 0..100 {
        tokio::task::yield_now().await;
    }
    timeout(TIMEOUT, member.stop()).await.expect("the member stops");
    assert!(!matches!(timeout(Duration::from_millis(100), response).await, Ok(Ok(Ok(_)))));
}

/// A member finds the others through the discovery service only before its first start.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restarted_member_does_not_need_the_discovery_service() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    // This service accepts connections, and never responds.
    let service = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let service_address = service.local_addr().expect("a bound socket");
    let [peer, client] = [(); 2].map(|()| free_address().to_string());
    let start_with = async |flags: &[String]| {
        let urls = [
            format!("--listen-peer-urls=http://{peer}"),
            format!("--initial-advertise-peer-urls=http://{peer}"),
            format!("--listen-client-urls=http://{client}"),
            format!("--advertise-client-urls=http://{client}"),
        ];
        timeout(TIMEOUT, start(folder.path(), [&urls[..], flags].concat())).await
    };
    let discovery = [
        format!("--discovery-endpoints=http://{service_address}"),
        "--discovery-token=t".to_owned(),
    ];
    tokio::select! {
        _ = start_with(&discovery) => panic!("a new member needs the service"),
        connection = service.accept() => drop(connection.expect("the service listens")),
    }
    let members = [format!("--initial-cluster=default=http://{peer}")];
    for flags in [&members[..], &discovery] {
        let member = start_with(flags).await.expect("the member does not wait for the service");
        timeout(TIMEOUT, member.stop()).await.expect("the member stops");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_creates_or_joins_its_cluster_can_use_the_discovery_service() {
    let folders = [(); 2].map(|()| tempfile::tempdir().expect("a temporary folder"));
    let urls = |peer: &str, client: &str| {
        vec![
            format!("--listen-peer-urls=http://{peer}"),
            format!("--initial-advertise-peer-urls=http://{peer}"),
            format!("--listen-client-urls=http://{client}"),
            format!("--advertise-client-urls=http://{client}"),
        ]
    };
    let [peer, client, new_peer, new_client] = [(); 4].map(|()| free_address().to_string());
    let members = format!("--initial-cluster=default=http://{peer}");
    let flags = [urls(&peer, &client), vec![members]].concat();
    let mut service = start(folders[0].path(), flags).await;
    service.serve();
    let registry = service.client();
    let size = registry.put("/_etcd/registry/t/_config/size", "1");
    timeout(TIMEOUT, size).await.expect("a response").expect("a valid request");
    let discovery = vec![
        "--initial-cluster-state=auto".to_owned(),
        format!("--discovery-endpoints=http://{client}"),
        "--discovery-token=t".to_owned(),
    ];
    let started = start(folders[1].path(), [urls(&new_peer, &new_client), discovery].concat());
    let member = timeout(TIMEOUT, started).await.expect("the service has the only member");
    let put = timeout(TIMEOUT, member.client().put("a", "1")).await;
    put.expect("the member has created its cluster").expect("a valid request");
    let registered = registry.get("/_etcd/registry/t/members/").prefix().await;
    assert_eq!(registered.expect("a valid request").count, 1);
    member.stop().await;
    service.stop().await;
}

/// Sends a call of the console for a member, and returns the response.
async fn call_console(address: &str, member: u64, path: &str, body: &str) -> String {
    let request = format!(
        "POST /v3/{path} HTTP/1.1\r\nHost: {address}\r\nOrigin: http://{address}\r\nX-Quorate-Console: 1\r\n\
         X-Quorate-Member: {member}\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    );
    let call = async {
        let mut stream = TcpStream::connect(address).await?;
        stream.write_all(request.as_bytes()).await?;
        let mut response = String::new();
        stream.read_to_string(&mut response).await?;
        Ok::<_, std::io::Error>(response)
    };
    timeout(TIMEOUT, call).await.expect("a response").expect("an open connection")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_console_sends_calls_to_the_client_urls_of_other_members() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let [peer, client, console] = [(); 3].map(|()| free_address().to_string());
    let flags = vec![
        format!("--listen-peer-urls=http://{peer}"),
        format!("--initial-advertise-peer-urls=http://{peer}"),
        format!("--initial-cluster=default=http://{peer}"),
        format!("--listen-client-urls=http://{client}"),
        format!("--advertise-client-urls=http://{client}"),
        format!("--listen-console-urls=http://{console}"),
        "--max-learners=2".to_owned(),
        "--strict-reconfig-check=false".to_owned(),
    ];
    let mut member = start(folder.path(), flags).await;
    member.serve();
    assert!(member.server().ready().await);
    // These learners never respond to other members. One has the client URL of the first member.
    let add_learner = async |client_urls: Vec<String>| {
        let port = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let peer_url = format!("http://{}", port.local_addr().expect("a bound socket"));
        let mut learner = ::member::Member::new("", vec![peer_url], "", None);
        (learner.is_learner, learner.client_urls) = (true, client_urls);
        member.server().add_member(&learner).await.expect("a new member");
        (learner.id, port)
    };
    let (new, _port) = add_learner(Vec::new()).await;
    let (other, _other_port) = add_learner(vec![format!("http://{client}")]).await;
    // The call for that learner reaches the first member, and the error names the member that has responded.
    let own_id = format!("lead to the member {:x}:", member.server().id());
    let transfer = "maintenance/transfer-leadership";
    for (id, path, body, expected) in [
        (new, "maintenance/status", "{}", "has not published its client URLs yet"),
        (other, "maintenance/status", "{}", &*own_id),
        (other, "usage/lease-clients", "{}", &*own_id),
        // The first member does not count twice.
        (other, "console/activity", r#"{"group":"USER"}"#, &format!("\"{other:x}\"")),
        (other, transfer, r#"{"targetID":"1"}"#, "etcdserver: bad leader transferee"),
        (other, "kv/range", r#"{"key":"YQ=="}"#, "only to its own member"),
    ] {
        let response = call_console(&console, id, path, body).await;
        assert!(response.contains(expected), "{path}: {response}");
    }
    member.stop().await;
}

/// Starts a member without peers that serves its ports. Returns it with the address of its client port.
pub async fn start_serving(folder: &Path, flags: &[String]) -> (Member, String) {
    let [peer, client] = [(); 2].map(|()| free_address().to_string());
    let urls = [
        format!("--listen-peer-urls=http://{peer}"),
        format!("--listen-client-urls=http://{client}"),
        format!("--advertise-client-urls=http://{client}"),
    ];
    let mut member = start(folder, [&urls, flags].concat()).await;
    member.serve();
    assert!(member.server().ready().await);
    (member, client)
}

/// Sends a request as `nc -N` does, which then closes its side of the connection. Returns the response.
pub async fn send_and_close(address: &str, request: &str) -> String {
    let mut stream = TcpStream::connect(address).await.expect("an open port");
    stream.write_all(request.as_bytes()).await.expect("an open connection");
    stream.shutdown().await.expect("an open connection");
    let mut response = String::new();
    stream.read_to_string(&mut response).await.expect("a response");
    response
}

#[tokio::test]
async fn a_script_that_has_closed_its_connection_does_not_wait_for_a_lock_or_a_leadership() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let (member, address) = start_serving(folder.path(), &[]).await;
    for path in ["lock/lock", "election/campaign"] {
        let request = format!(
            "POST /v3/{path} HTTP/1.0\r\nContent-Length: 15\r\n\r\n{{\"name\":\"YQ==\"}}\n"
        );
        for expected in ["200 OK", "context canceled"] {
            let response = send_and_close(&address, &request).await;
            assert!(response.contains(expected), "{path}: {response}");
        }
        let keys = member.client().delete("a/").prefix().await.expect("a valid request");
        assert_eq!(keys.deleted, 1, "{path}: only the first client has a key");
    }
    member.stop().await;
}

#[tokio::test]
async fn the_metrics_show_the_release_and_the_written_bytes_but_no_part_of_a_key() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let metrics_port = free_address().to_string();
    let flags = [format!("--listen-metrics-urls=http://{metrics_port}")];
    let (member, client_port) = start_serving(folder.path(), &flags).await;
    member.client().put("/secret/a", "1").await.expect("a valid request");
    for address in [metrics_port, client_port] {
        let page = send_and_close(&address, "GET /metrics HTTP/1.0\r\n\r\n").await;
        assert!(!page.contains("secret"), "{page}");
        assert!(page.contains("\nquorate_usage_written_bytes_total 10\n"), "{page}");
        let release = api::version::QUORATE_VERSION;
        assert!(page.contains(&format!("quorate_server_version{{version=\"{release}\"}} 1")));
    }
    member.stop().await;
}

/// Sends a request, and returns the response when the server has closed the connection.
async fn send(address: &str, request: &str) -> String {
    let mut stream = TcpStream::connect(address).await.expect("an open port");
    stream.write_all(request.as_bytes()).await.expect("an open connection");
    let mut response = String::new();
    stream.read_to_string(&mut response).await.expect("a response");
    response
}

#[tokio::test]
async fn a_page_of_another_site_reaches_neither_the_client_port_nor_the_peer_port() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let flags = ["--cors=https://app.example".to_owned()];
    let (member, address) = start_serving(folder.path(), &flags).await;
    let put = async |origin: &str| {
        let request = format!(
            "POST /v3/kv/put HTTP/1.0\r\nHost: {address}\r\nOrigin: {origin}\r\nContent-Length: 14\r\n\r\n\
             {{\"key\":\"YQ==\"}}"
        );
        send(&address, &request).await
    };
    for (origin, remedy) in [
        ("https://site.example", "--cors=https://site.example"),
        ("null", "add its origin to --cors"),
    ] {
        let response = put(origin).await;
        assert!(response.contains(" 403 ") && response.contains(remedy), "{response}");
    }
    assert_eq!(member.client().get("a").await.expect("a valid request").count, 0);
    let response = put("https://app.example").await;
    assert!(response.contains("Access-Control-Allow-Origin: https://app.example"), "{response}");
    let response = put(&format!("http://{address}")).await;
    assert!(response.contains("revision") && !response.contains("Access-Control"), "{response}");
    for (header, status) in
        [("Accept: */*", " 200 "), ("Origin: null", " 403 "), ("Accept-Language: en", " 403 ")]
    {
        let request = format!("GET /version HTTP/1.0\r\n{header}\r\n\r\n");
        let response = send(&member.peer_addresses()[0], &request).await;
        assert!(response.contains(status), "{header}: {response}");
    }
    member.stop().await;
}
