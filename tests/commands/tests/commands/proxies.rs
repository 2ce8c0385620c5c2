//! Clients that use `quorate gateway` and `quorate grpc-proxy`. Requests have the same results as without a proxy, even
//! after the failure of a member.

use client::pb::{WatchCreateRequest, WatchResponse};
use client::{Client, Kv as _, Put};
use process::raw_client::{Call, RawClient};
use process::{Cluster, Options, Program, Run, Server, TIMEOUT, subject};
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};
use testkit::ports::free_address;
use tokio::time::{sleep, timeout};

/// Runs a command line through a proxy, with Quorate's program, or with the etcdctl of `etcd`. Returns its output and
/// exit code.
fn run_command(etcd: Option<&Program>, address: &str, arguments: &[&str]) -> (String, Option<i32>) {
    let quorate = env!("CARGO_BIN_EXE_quorate-commands").into();
    let program = etcd.map_or(quorate, |etcd| etcd.path.with_file_name("etcdctl"));
    let mut command = Command::new(program);
    command.args(arguments).env("ETCDCTL_ENDPOINTS", address);
    // A busy machine may need longer than by default.
    command.env("ETCDCTL_DIAL_TIMEOUT", "60s").env("ETCDCTL_COMMAND_TIMEOUT", "60s");
    let output = command.output().expect("the command starts");
    (String::from_utf8_lossy(&output.stdout).into_owned(), output.status.code())
}

/// Tests a proxy of two clusters with one member each. The members share no data, so a member has only the keys that
/// the proxy has sent to it.
fn test_proxy(proxy: &str, ready_message: &str) {
    let quorate = subject();
    let mut members = [(), ()].map(|()| Server::start(&quorate, Options::without_sync()));
    let folder = tempfile::tempdir().expect("a temporary folder");
    let address = free_address().to_string();
    let endpoints = members.each_ref().map(|member| member.client_address().to_string()).join(",");
    let args =
        [proxy, "--endpoints", &endpoints, "start", "--listen-addr", &address].map(str::to_owned);
    let mut run = Run::start(&quorate, folder.path(), &args, &[]);
    assert!(run.wait_for(ready_message).is_some(), "the proxy does not start");
    let (etcd, ok) = (Program::current_etcd(), |text: &str| (text.to_owned(), Some(0)));
    for _ in 0..4 {
        assert_eq!(run_command(None, &address, &["put", "a", "1"]), ok("OK\n"));
        if let Some(etcd) = &etcd {
            assert_eq!(run_command(Some(etcd), &address, &["put", "a", "1"]), ok("OK\n"));
        }
    }
    let long = "x".repeat(1_000_000);
    assert_eq!(run_command(None, &address, &["put", "b", &long[..100_000]]), ok("OK\n"));
    let missing = run_command(None, &address, &["lease", "timetolive", "7"]);
    assert_eq!(missing, ok("lease 0000000000000007 already expired\n"));
    let ctl = Path::new(env!("CARGO_BIN_EXE_quorate-commands"));
    let watch = ["watch", "a", "--rev", "2"].map(str::to_owned);
    let env = [("ETCDCTL_ENDPOINTS", &*address)];
    let mut watch = Run::start_by_name(ctl, folder.path(), &watch, &env);
    watch.wait_for("1").expect("the watch continues");
    assert_eq!(watch.output, ["PUT", "a", "1"]);
    let mut health =
        ureq::get(format!("http://{address}/health")).call().expect("the server responds");
    let health = health.body_mut().read_to_string().expect("the text is UTF-8");
    assert!(health.contains("\"health\":\"true\""), "{health}");
    members[0].kill();
    for _ in 0..4 {
        assert_eq!(run_command(None, &address, &["get", "a"]), ok("a\n1\n"));
    }
    run.terminate();
    assert!(run.wait().success());
}

#[test]
fn the_gateway_forwards_all_requests() {
    test_proxy("gateway", "ready to proxy client requests");
}

#[test]
fn the_grpc_proxy_forwards_all_requests() {
    test_proxy("grpc-proxy", "started gRPC proxy");
}

/// A gRPC proxy for one member, with a client that uses it and a client of the member itself.
struct ProxiedMember {
    member: Server,
    direct: Client,
    address: String,
    client: Client,
    _folder: tempfile::TempDir,
    _run: Run,
}

/// Starts a gRPC proxy. Returns its folder, its address and its process.
fn start_proxy(endpoint: &str, flags: &[&str]) -> (tempfile::TempDir, String, Run) {
    let (folder, address) =
        (tempfile::tempdir().expect("a temporary folder"), free_address().to_string());
    let start = ["grpc-proxy", "start", "--endpoints", endpoint, "--listen-addr", &address];
    let args: Vec<String> = start.iter().chain(flags).map(|word| (*word).to_owned()).collect();
    let mut run = Run::start(&subject(), folder.path(), &args, &[]);
    assert!(
        run.wait_for("started gRPC proxy").is_some(),
        "the proxy has exited:\n{}",
        run.output.join("\n")
    );
    (folder, address, run)
}

fn start_proxied_member(flags: &[&str]) -> ProxiedMember {
    let member = Server::start(&subject(), Options::without_sync());
    let endpoint = member.client_address().to_string();
    let (folder, address, run) = start_proxy(&endpoint, flags);
    let client = Client::connect([&address]).expect("the address is valid");
    let direct = Client::connect([&endpoint]).expect("the address is valid");
    ProxiedMember { member, direct, address, client, _folder: folder, _run: run }
}

/// Returns the value of a metric on a page.
fn metric(address: &impl std::fmt::Display, page: &str, name: &str) -> Option<f64> {
    let mut page =
        ureq::get(format!("http://{address}{page}")).call().expect("the server responds");
    let page = page.body_mut().read_to_string().expect("the text is UTF-8");
    page.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok())
}

/// Returns the next response to a watcher.
async fn next(watcher: &mut client::Watcher) -> WatchResponse {
    timeout(TIMEOUT, watcher.next())
        .await
        .expect("a response arrives")
        .expect("the watch continues")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_proxy_combines_watches() {
    let ProxiedMember { member, direct, address, client, _run, _folder } =
        start_proxied_member(&[]);
    direct.put("a", "0").await.unwrap();
    let mut watchers = Vec::new();
    for _ in 0..300 {
        watchers.push(client.watch("a").await.unwrap());
    }
    // Watchers with a start revision, with a filter, and of another client.
    watchers.push(client.watch("a").revision(2).await.unwrap());
    let deletions = client.watch("a").no_put().await.unwrap();
    let other_client = Client::connect([&address]).unwrap();
    watchers.push(other_client.watch("a").await.unwrap());
    client.put("a", "1").await.unwrap();
    direct.txn().then(Put::new("b", "x")).then(Put::new("a", "2")).await.unwrap();
    let with_start_revision = watchers.len() - 2;
    for (index, watcher) in watchers.iter_mut().enumerate() {
        let mut values = Vec::new();
        while values.last().is_none_or(|value| value != "2") {
            let events = next(watcher).await.events.into_iter();
            values.extend(
                events.map(|event| String::from_utf8(event.kv.unwrap().value.into()).unwrap()),
            );
        }
        let expected: &[&str] =
            if index == with_start_revision { &["0", "1", "2"] } else { &["1", "2"] };
        assert_eq!(values, expected, "watcher {index}");
    }
    let mut deletions = deletions;
    direct.delete("a").await.unwrap();
    assert_eq!(next(&mut deletions).await.events.len(), 1);
    // The watcher with a start revision has its own watch at the member.
    let watchers_of_member =
        metric(&member.client_address(), "/metrics", "etcd_debugging_mvcc_watcher_total");
    assert!(watchers_of_member.is_some_and(|count| count <= 2.0), "{watchers_of_member:?}");
    let combined = metric(&address, "/proxy/metrics", "etcd_grpc_proxy_watchers_coalescing_total");
    assert!(combined.is_some_and(|count| count >= 300.0), "{combined:?}");
    // The proxy forwards progress notifications of the member.
    let last = direct.put("b", "y").await.unwrap().header.unwrap().revision;
    let progress = async {
        loop {
            // The member ignores the request while it still sends events to the proxy.
            watchers[0].request_progress();
            let response = timeout(Duration::from_millis(200), watchers[0].next()).await;
            if response.is_ok_and(|response| response.unwrap().header.unwrap().revision >= last) {
                return;
            }
        }
    };
    timeout(TIMEOUT, progress).await.expect("the progress is reported");
    drop((watchers, deletions));
    let watches_ended = async {
        while metric(&member.client_address(), "/metrics", "etcd_debugging_mvcc_watcher_total")
            != Some(0.0)
        {
            sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(TIMEOUT, watches_ended).await.expect("the proxy ends its watches");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slow_client_receives_all_events_and_does_not_delay_others() {
    let ProxiedMember { direct, client, _run, _folder, member: _member, .. } =
        start_proxied_member(&[]);
    let (mut slow, mut fast) = (client.watch("a").await.unwrap(), client.watch("a").await.unwrap());
    let request =
        WatchCreateRequest { key: "z".into(), start_revision: 1 << 40, ..Default::default() };
    let _future = client.watch_request(request).await.unwrap();
    for value in 0..3000_u32 {
        direct.put("a", value.to_string()).await.unwrap();
    }
    for watcher in [&mut fast, &mut slow] {
        let mut expected = 0_u32;
        while expected < 3000 {
            for event in next(watcher).await.events {
                assert_eq!(event.kv.unwrap().value, expected.to_string());
                expected += 1;
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_namespace_is_hidden_from_clients() {
    let flags = ["--namespace", "app/", "--experimental-leasing-prefix", "owners/"];
    let ProxiedMember { direct, client, _run, _folder, member: _member, .. } =
        start_proxied_member(&flags);
    let mut watcher = client.watch("").prefix().await.unwrap();
    client.put("a", "1").await.unwrap();
    assert_eq!(next(&mut watcher).await.events[0].kv.as_ref().unwrap().key, "a");
    assert_eq!(client.get("a").await.unwrap().kvs[0].value, "1");
    assert_eq!(direct.get("app/a").await.unwrap().kvs[0].value, "1");
    // The proxy answers the second read from its cache.
    assert_eq!(client.get("a").await.unwrap().kvs[0].key, "a");
    assert_eq!(client.delete("a").await.unwrap().deleted, 1);
    assert!(client.put("", "x").await.is_err());
    assert_eq!(direct.get("app/a").await.unwrap().count, 0);
}

/// Requests the key "secret" through the JSON API. Returns the status and the text of the response.
fn json(agent: &ureq::Agent, address: &str) -> (u16, String) {
    let request = agent.post(format!("http://{address}/v3/kv/range"));
    let mut response = request.send(r#"{"key":"c2VjcmV0"}"#).expect("the proxy responds");
    let text = response.body_mut().read_to_string().expect("the text is UTF-8");
    (response.status().as_u16(), text)
}

/// Returns the status and the text of a page.
fn page(agent: &ureq::Agent, address: &str, path: &str) -> (u16, String) {
    let mut response =
        agent.get(format!("http://{address}{path}")).call().expect("the proxy responds");
    (response.status().as_u16(), response.body_mut().read_to_string().expect("the text is UTF-8"))
}

/// Returns an agent that reuses its connection, and returns error statuses as responses.
fn agent() -> ureq::Agent {
    ureq::Agent::config_builder().http_status_as_error(false).build().into()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_namespace_applies_to_all_protocols() {
    let flags = ["--namespace", "ns/"];
    let ProxiedMember { direct, address, client, _run, _folder, member: _member } =
        start_proxied_member(&flags);
    direct.put("secret", "x").await.unwrap();
    assert_eq!(client.get("secret").await.unwrap().count, 0);
    let agent = agent();
    assert_eq!(json(&agent, &address).0, 404);
    // After a request for a page, the same connection still has no JSON API.
    assert_eq!(page(&agent, &address, "/health").0, 200);
    assert_eq!(json(&agent, &address).0, 404);
    // The request contains the name "l" and no lease.
    let lock = Call::new("/v3lockpb.Lock/Lock", &[0x0a, 1, b'l']);
    let mut raw_client = RawClient::connect(address.parse().unwrap()).await;
    assert_eq!(raw_client.call(lock).await.unwrap().code, Some(0));
    let keys = direct.get("").prefix().await.unwrap().kvs;
    let keys: Vec<_> = keys.iter().map(|kv| String::from_utf8_lossy(&kv.key)).collect();
    assert!(keys[0].starts_with("ns/l/") && keys[1] == "secret", "{keys:?}");
    let json_path = raw_client.call(Call::new("/v3/kv/range", b"")).await.unwrap();
    assert_eq!(json_path.code, Some(12), "{json_path:?}");
}

#[test]
fn json_passes_through_a_proxy_without_a_namespace() {
    let ProxiedMember { direct, address, _run, _folder, member: _member, .. } =
        start_proxied_member(&[]);
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(async { direct.put("secret", "x").await }).unwrap();
    let agent = agent();
    for _ in 0..3 {
        let (status, text) = json(&agent, &address);
        assert_eq!(status, 200);
        assert!(text.contains(r#""value":"eA==""#), "{text}");
        assert_eq!(page(&agent, &address, "/proxy/metrics").0, 200);
    }
}

#[test]
fn the_proxy_rejects_http1_requests_with_different_hosts() {
    let (_folder, address, _run) = start_proxy("127.0.0.1:1", &[]);
    let mut stream = TcpStream::connect(address).expect("the proxy listens");
    stream
        .write_all(b"GET /proxy/metrics HTTP/1.1\r\nHost: a\r\nHost: b\r\n\r\n")
        .expect("the request is sent");
    let mut response = String::new();
    stream.read_to_string(&mut response).expect("the proxy closes the connection");
    let status = "HTTP/1.1 400 Bad Request\r\n";
    assert!(response.starts_with(status), "{response}");
}

#[test]
fn a_proxy_is_healthy_while_the_cluster_can_be_read() {
    let options = Options::without_sync().with_rare_elections().flag("--bcrypt-cost=4");
    let mut cluster = Cluster::start(&[subject(), subject()], &options);
    let endpoint = cluster.members[0].client_address().to_string();
    let (_folder, address, _run) = start_proxy(&endpoint, &[]);
    let agent = agent();
    let health = |path: &str| page(&agent, &address, path);
    let healthy = (200, r#"{"health":"true","reason":""}"#.to_owned());
    assert_eq!((health("/health"), health("/proxy/health")), (healthy.clone(), healthy.clone()));
    // The proxy has no credentials, and stays healthy when the members require them.
    for line in ["user add root:secret", "user grant-role root root", "auth enable"] {
        let arguments: Vec<&str> = line.split(' ').collect();
        assert_eq!(run_command(None, &endpoint, &arguments).1, Some(0), "{line}");
    }
    assert_eq!(health("/proxy/health"), healthy);
    cluster.members[1].kill();
    let deadline = Instant::now() + TIMEOUT;
    for path in ["/health", "/proxy/health"] {
        while health(path).0 != 503 {
            assert!(Instant::now() < deadline, "{path}: {:?}", health(path));
        }
        assert!(health(path).1.starts_with(r#"{"health":"false","reason":"GET ERROR:"#));
    }
}

#[test]
fn the_init_daemon_is_notified() {
    for (command, ready_message) in
        [("gateway", "ready to proxy client requests"), ("grpc-proxy", "started gRPC proxy")]
    {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let path = folder.path().join("notify");
        let daemon = UnixDatagram::bind(&path).unwrap();
        daemon.set_read_timeout(Some(TIMEOUT)).unwrap();
        let listen = format!("--listen-addr=:{}", free_address().port());
        let args = [command, "start", "--endpoints=127.0.0.1:1", &listen].map(str::to_owned);
        let env = [("NOTIFY_SOCKET", path.to_str().expect("the path is UTF-8"))];
        let mut run = Run::start(&subject(), folder.path(), &args, &env);
        assert!(
            run.wait_for(ready_message).is_some(),
            "{command} has exited:\n{}",
            run.output.join("\n")
        );
        let mut message = [0; 16];
        let length = daemon.recv(&mut message).expect("the message arrives");
        assert_eq!(&message[..length], b"READY=1", "{command}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn proxies_register_as_members() {
    let flags = [
        "--namespace",
        "ns/",
        "--resolver-prefix",
        "proxies",
        "--resolver-ttl",
        "10",
        "--advertise-client-url",
        "10.0.0.9:1",
        "--experimental-serializable-ordering",
        "--endpoints-auto-sync-interval",
        "100ms",
    ];
    let ProxiedMember { direct, client, _run, _folder, member: _member, .. } =
        start_proxied_member(&flags);
    let registration = async {
        while direct.get("ns/proxies/10.0.0.9:1").await.unwrap().count == 0 {
            sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(TIMEOUT, registration).await.expect("the proxy registers");
    // The proxy watches the registrations.
    let listed = async {
        loop {
            if let Some(member) = client.members().await.unwrap().members.pop() {
                return member;
            }
        }
    };
    let listed = timeout(TIMEOUT, listed).await.expect("the proxy lists itself");
    assert_eq!(listed.client_urls, ["10.0.0.9:1"]);
    client.put("a", "1").await.unwrap();
    assert_eq!(client.get("a").serializable().await.unwrap().count, 1);
}
