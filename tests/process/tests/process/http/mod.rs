//! The HTTP endpoints of a member, compared with etcd: status, headers and body of each path; names, help texts, types,
//! labels and buckets of metrics, and their values after the same requests; log lines about slow requests.

pub(crate) mod client;
mod page;
mod requests;

use api::etcdserverpb::alarm_request::AlarmAction;
use api::etcdserverpb::cluster_client::ClusterClient;
use api::etcdserverpb::kv_client::KvClient;
use api::etcdserverpb::maintenance_client::MaintenanceClient;
use api::etcdserverpb::{AlarmRequest, AlarmType, MemberAddRequest};
use api::version::VERSION;
use client::{HttpResponse, get, mask, send, send_request};
use page::{Family, Page};
use quorate_process::{Options, Program, Server, free_address, subject};
use requests::{put, requests};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use testkit::figures;
use testkit::until;
use tokio::runtime::Runtime;

/// An etcd as the reference, and the server under test. Both have the same flags except for the ports.
struct Pair {
    reference: Server,
    tested: Server,
}

impl Pair {
    /// Starts both servers. Returns `None` if the etcd release with which Quorate is compatible is not installed.
    fn start(flags: impl Fn() -> Options) -> Option<Self> {
        let reference = Program::current_etcd()?;
        let reference = Server::start(&reference, flags());
        let pair = Self { reference, tested: Server::start(&subject(), flags()) };
        // etcd serves clients before the cluster version and the storage version are set.
        until("the response is as expected", || {
            let versions = pair.both().map(|server| get(server.peer_address(), "/version"));
            if versions[0] == versions[1] { Ok(()) } else { Err(versions.concat()) }
        });
        Some(pair)
    }

    fn both(&self) -> [&Server; 2] {
        [&self.reference, &self.tested]
    }

    /// Sends a request to both servers, and asserts that the responses are equal. Returns the response.
    fn assert_equal(&self, request: impl Fn(&Server) -> HttpResponse) -> HttpResponse {
        let [reference, tested] = self.both().map(|server| request(server).masked(server));
        assert_eq!(tested, reference, "the responses differ");
        reference
    }

    /// Repeats a request until the responses are equal and `condition` returns true.
    fn wait_until_equal(
        &self,
        request: impl Fn(&Server) -> HttpResponse,
        condition: impl Fn(&HttpResponse) -> bool,
    ) {
        until("the response is as expected", || {
            let [reference, tested] = self.both().map(|server| request(server).masked(server));
            if reference == tested && condition(&reference) {
                return Ok(());
            }
            Err(format!("etcd: {reference:?}\ntested: {tested:?}"))
        });
    }
}

/// Returns options with etcd's default for `--cors`, which adds headers to each response.
fn with_all_origins() -> Options {
    Options::without_sync().flag("--cors=*")
}

fn runtime() -> Runtime {
    tokio::runtime::Builder::new_current_thread().enable_all().build().expect("the runtime starts")
}

/// Returns a function that sends a GET request for a path on the client port.
fn get_path(path: &'static str) -> impl Fn(&Server) -> HttpResponse {
    move |server| send_request(server.client_address(), "GET", path, &[])
}

#[test]
fn paths_and_methods_have_the_same_responses_as_in_etcd() {
    let Some(pair) = Pair::start(with_all_origins) else { return };
    let paths = [
        "/version",
        "/version/",
        "/version?x=y",
        "//version?x=y",
        "/a/../version",
        "/version/.",
        "/%76ersion",
        "/health",
        "/health?serializable=true",
        "/health?exclude=NOSPACE&exclude=",
        "/health/",
        "/livez",
        "/livez/",
        "/livez?verbose",
        "/livez//serializable_read",
        "/livez/serializable_read?verbose=x",
        "/livez/linearizable_read",
        "/livez?exclude=serializable_read&verbose",
        "/readyz",
        "/readyz?verbose",
        "/readyz?exclude=data_corruption&exclude=non_learner&verbose",
        "/readyz?exclude=nope&verbose",
        "/readyz?exclude=%s&verbose",
        "/readyz/data_corruption",
        "/readyz/serializable_read?verbose",
        "/readyz/linearizable_read?verbose",
        "/readyz/non_learner?verbose",
        "/readyz/nope",
        "/",
        "/a/..",
        "/nope",
        "/v2/keys",
        "/debug",
        "/debug/pprof/",
        "/debug/requests",
        "/metrics/",
    ];
    let mut compared = 0;
    for path in paths {
        // Compat: OPTIONS requests have a response for every path.
        for method in ["GET", "HEAD", "POST", "PUT", "DELETE", "OPTIONS"] {
            pair.assert_equal(|server| send_request(server.client_address(), method, path, &[]));
            compared += 1;
        }
    }
    for method in ["POST", "OPTIONS", "HEAD"] {
        pair.assert_equal(|server| {
            let response = send_request(server.client_address(), method, "/metrics", &[]);
            HttpResponse { body: String::new(), ..response }
        });
        pair.assert_equal(|server| {
            send_request(server.client_address(), method, "/debug/vars", &[])
        });
        compared += 2;
    }
    for accepted in ["gzip, deflate", "gzip;q=0", "*"] {
        let header = format!("Accept-Encoding: {accepted}");
        pair.assert_equal(|server| {
            send_request(server.client_address(), "HEAD", "/metrics", &[&header])
        });
        compared += 1;
    }
    compared += peer_paths(&pair);
    compared += invalid_hosts(&pair, Server::client_address);
    compared += invalid_hosts(&pair, Server::peer_address);
    compare_variables(&pair);
    figures::note("http", format!("{compared} responses equal those of etcd {VERSION}"));
}

/// Compares the paths on the peer port. Returns the number of requests.
fn peer_paths(pair: &Pair) -> usize {
    let paths = ["/version", "/members", "/downgrade/enabled", "/nope", "/", "/raft/probing"];
    for path in paths {
        for method in ["GET", "POST"] {
            pair.assert_equal(|server| {
                let mut response = send_request(server.peer_address(), method, path, &[]);
                // Quorate identifies itself in every response, which other members ignore.
                response.headers.retain(|header| !header.to_lowercase().starts_with("x-"));
                response
            });
        }
    }
    2 * paths.len()
}

/// Checks the responses of a port to requests without exactly one valid `Host` header. Returns the number of
/// requests that are compared with etcd.
fn invalid_hosts(pair: &Pair, port: impl Fn(&Server) -> SocketAddr) -> usize {
    let get_with = |server: &Server, headers: &str| {
        send(port(server), format!("GET /version HTTP/1.1\r\n{headers}\r\n").as_bytes(), false)
    };
    // etcd rejects these requests. Quorate treats them like those for an unknown host, also with `--host-whitelist`.
    let [reference, tested] = pair.both();
    let expected = get_with(reference, "Host: a\r\n").status;
    for headers in ["", "Host: /run/a b\r\n", "Host: a\r\nHost: a\r\n"] {
        assert_eq!(get_with(tested, headers).status, expected, "{headers:?}");
    }
    let response = pair.assert_equal(|server| get_with(server, "Host: a\r\nHost: b\r\n"));
    assert!(response.status.starts_with("HTTP/1.1 400 Bad Request"), "{response:?}");
    1
}

/// Compares the names in `/debug/vars`, and the format of raft's state.
fn compare_variables(pair: &Pair) {
    let [reference, tested] = pair.both().map(|server| {
        let text = get(server.client_address(), "/debug/vars");
        let names = text.lines().filter_map(|line| line.strip_prefix('"')?.split_once("\": "));
        let values: Vec<(String, String)> =
            names.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
        let names: Vec<String> = values.iter().map(|(name, _)| name.clone()).collect();
        let raft = values.into_iter().find(|(name, _)| name == "raft.status");
        (names, mask(&raft.expect("the state of raft is a variable").1, server))
    });
    assert_eq!(tested, reference);
}

#[test]
fn health_checks_during_alarms_and_without_quorum_equal_etcds() {
    let Some(pair) = Pair::start(with_all_origins) else { return };
    let runtime = runtime();
    let alarm = |server: &Server, action: AlarmAction, alarm: AlarmType| {
        let request = AlarmRequest { action: action as i32, member_id: 7, alarm: alarm as i32 };
        let mut client = runtime.block_on(async { MaintenanceClient::new(server.channel()) });
        runtime.block_on(client.alarm(request)).expect("the alarm is changed");
    };
    for kind in [AlarmType::Nospace, AlarmType::Corrupt] {
        for server in pair.both() {
            alarm(server, AlarmAction::Activate, kind);
        }
        let unhealthy = pair.assert_equal(get_path("/health"));
        assert!(unhealthy.status.contains(" 503 "), "{unhealthy:?}");
        pair.assert_equal(get_path("/health?exclude=NOSPACE"));
        pair.assert_equal(get_path("/health?exclude=CORRUPT"));
        pair.assert_equal(get_path("/readyz?verbose"));
        pair.assert_equal(get_path("/readyz"));
        pair.assert_equal(get_path("/readyz/data_corruption"));
        pair.assert_equal(get_path("/livez?verbose"));
        let alarms = "etcd_debugging_server_alarms";
        let [reference, tested] = pair.both().map(|server| scrape(server).values(&[alarms]));
        assert_eq!(tested, reference);
        for server in pair.both() {
            alarm(server, AlarmAction::Deactivate, kind);
        }
        pair.assert_equal(get_path("/health"));
    }
    // Add a second member that does not run, so that there is no quorum.
    for server in pair.both() {
        let peer_urls = vec![format!("http://{}", free_address())];
        let request = MemberAddRequest { peer_urls, is_learner: false };
        let mut client = runtime.block_on(async { ClusterClient::new(server.channel()) });
        runtime.block_on(client.member_add(request)).expect("the member is added");
    }
    pair.wait_until_equal(get_path("/health"), |response| response.body.contains("RAFT NO LEADER"));
    pair.assert_equal(get_path("/health?serializable=true"));
    pair.assert_equal(get_path("/livez"));
    pair.assert_equal(get_path("/readyz?exclude=linearizable_read&verbose"));
    let [reference, tested] = pair
        .both()
        .map(|server| scrape(server).values(&["etcd_server_has_leader", "etcd_server_is_leader"]));
    assert_eq!(tested, reference);
}

#[test]
fn separate_ports_have_the_same_responses_as_in_etcd() {
    let (http, metrics) = ([(); 2].map(|()| free_address()), [(); 2].map(|()| free_address()));
    // The first server, which is etcd, has the first address of each pair.
    let started = std::cell::Cell::new(0);
    let options = || {
        let server_index = started.replace(started.get() + 1);
        Options::without_sync()
            .flag(&format!("--listen-client-http-urls=http://{}", http[server_index]))
            .flag(&format!("--listen-metrics-urls=http://{}", metrics[server_index]))
            .flag("--host-whitelist=good.example,127.0.0.1")
            .flag("--cors=http://a.example:80,http://b.example:80")
    };
    let Some(pair) = Pair::start(options) else { return };
    let address_of = |addresses: [SocketAddr; 2], server: &Server| {
        addresses[usize::from(server.client_address() == pair.tested.client_address())]
    };
    for host in ["good.example", "good.example:80", "bad.example", "a:b:c", "[::1]:80", ""] {
        let header = format!("Host: {host}");
        pair.assert_equal(|server| {
            send_request(address_of(http, server), "GET", "/version", &[&header])
        });
    }
    for method in ["GET", "OPTIONS"] {
        let request = |server: &Server, origin: &str| {
            send_request(
                address_of(http, server),
                method,
                "/version",
                &[&format!("Origin: {origin}")],
            )
        };
        pair.assert_equal(|server| request(server, "http://a.example:80"));
        // etcd serves all of these, without the CORS headers.
        let response = request(&pair.tested, "http://a.example");
        let permission = "Access-Control-Allow-Origin: http://a.example".to_owned();
        assert!(response.headers.contains(&permission), "{response:?}");
        for origin in ["http://z.example", ""] {
            assert_eq!(request(&pair.tested, origin).status, "HTTP/1.1 403 Forbidden");
        }
    }
    for path in ["/health", "/livez?verbose", "/readyz", "/version", "/debug/vars", "/", "//x"] {
        pair.assert_equal(|server| send_request(address_of(metrics, server), "GET", path, &[]));
        let invalid_host = ["Host: bad.example"];
        pair.assert_equal(|server| {
            send_request(address_of(metrics, server), "OPTIONS", path, &invalid_host)
        });
    }
    for ports in [http, metrics] {
        invalid_hosts(&pair, |server| address_of(ports, server));
    }
    for server in pair.both() {
        assert!(
            get(address_of(metrics, server), "/metrics").contains("\netcd_server_has_leader 1\n")
        );
        assert!(get(address_of(http, server), "/metrics").contains("\netcd_server_has_leader 1\n"));
        // The client port serves only gRPC, and the HTTP port does not serve it.
        let response = send_request(server.client_address(), "GET", "/version", &[]);
        assert_eq!(response, HttpResponse::default(), "{}", server.program().name);
        let preface = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
        let response = send(address_of(http, server), preface, false);
        assert!(!response.status.contains(" 200 "), "{response:?}");
        runtime().block_on(async {
            let mut kv = KvClient::new(server.channel());
            kv.put(put("k", "v")).await.expect("the client port serves gRPC");
        });
    }
}

/// Reads the metrics of a server.
fn scrape(server: &Server) -> Page {
    Page::parse(&get(server.client_address(), "/metrics"))
}

/// Metrics of Go's allocator, which Quorate does not have.
const MISSING_FAMILIES: [&str; 4] = [
    "go_memstats_alloc_bytes_total",
    "go_memstats_frees_total",
    "go_memstats_heap_objects",
    "go_memstats_mallocs_total",
];

/// Metrics of etcd 3.4 and 3.5 that Quorate does not have either: those of the v2 store, and more of Go's allocator.
const MISSING_OLD_FAMILIES: [&str; 4] = [
    "etcd_debugging_store_reads_total",
    "etcd_debugging_store_writes_total",
    "go_memstats_gc_cpu_fraction",
    "go_memstats_lookups_total",
];

/// Names that only older releases of etcd have. Each equals the metric without `debugging_`.
const OLD_NAMES: [&str; 5] = [
    "etcd_debugging_mvcc_db_total_size_in_bytes",
    "etcd_debugging_mvcc_delete_total",
    "etcd_debugging_mvcc_put_total",
    "etcd_debugging_mvcc_range_total",
    "etcd_debugging_mvcc_txn_total",
];

/// Metrics whose values must be equal after the same requests.
const EQUAL_FAMILIES: [&str; 62] = [
    "etcd_cluster_version",
    "etcd_debugging_auth_revision",
    "etcd_debugging_lease_granted_total",
    "etcd_debugging_lease_renewed_total",
    "etcd_debugging_lease_revoked_total",
    "etcd_debugging_lease_ttl_total_bucket",
    "etcd_debugging_lease_ttl_total_count",
    "etcd_debugging_lease_ttl_total_sum",
    "etcd_debugging_mvcc_compact_revision",
    "etcd_debugging_mvcc_current_revision",
    "etcd_debugging_mvcc_db_compaction_keys_total",
    "etcd_debugging_mvcc_events_total",
    "etcd_debugging_mvcc_keys_total",
    "etcd_debugging_mvcc_pending_events_total",
    "etcd_debugging_mvcc_slow_watcher_total",
    "etcd_debugging_mvcc_total_put_size_in_bytes",
    "etcd_debugging_mvcc_watch_stream_total",
    "etcd_debugging_mvcc_watcher_total",
    "etcd_debugging_server_lease_expired_total",
    "etcd_debugging_store_expires_total",
    "etcd_debugging_store_watch_requests_total",
    "etcd_debugging_store_watchers",
    "etcd_disk_backend_defrag_duration_seconds_count",
    "etcd_disk_defrag_inflight",
    "etcd_grpc_proxy_cache_hits_total",
    "etcd_mvcc_delete_total",
    "etcd_mvcc_hash_duration_seconds_count",
    "etcd_mvcc_hash_rev_duration_seconds_count",
    "etcd_mvcc_put_total",
    "etcd_mvcc_range_total",
    "etcd_mvcc_txn_total",
    "etcd_network_client_grpc_received_bytes_total",
    "etcd_server_apply_duration_seconds_count",
    "etcd_server_client_requests_total",
    "etcd_server_feature_enabled",
    "etcd_server_has_leader",
    "etcd_server_health_failures",
    "etcd_server_health_success",
    "etcd_server_healthcheck",
    "etcd_server_healthchecks_total",
    "etcd_server_heartbeat_send_failures_total",
    "etcd_server_is_leader",
    "etcd_server_is_learner",
    "etcd_server_leader_changes_seen_total",
    "etcd_server_learner_promote_successes",
    "etcd_server_proposals_applied_total",
    "etcd_server_proposals_committed_total",
    "etcd_server_proposals_failed_total",
    "etcd_server_proposals_pending",
    "etcd_server_quota_backend_bytes",
    "etcd_server_range_duration_seconds_count",
    "etcd_server_read_indexes_failed_total",
    "etcd_server_request_duration_seconds_count",
    "etcd_server_slow_read_indexes_total",
    "etcd_server_snapshot_apply_in_progress_total",
    "etcd_server_version",
    "grpc_server_handled_total",
    "grpc_server_handling_seconds_count",
    "grpc_server_msg_received_total",
    "grpc_server_msg_sent_total",
    "grpc_server_started_total",
    "promhttp_metric_handler_requests_in_flight",
];

/// Runs once with the default metrics, and once with durations for all calls.
#[test]
fn metrics_have_the_names_and_numbers_of_etcd() {
    for kind in ["basic", "extensive"] {
        let options = || Options::without_sync().flag(&format!("--metrics={kind}"));
        let Some(pair) = Pair::start(options) else { return };
        compare_metrics(&pair, kind);
    }
}

fn compare_metrics(pair: &Pair, kind: &str) {
    let runtime = runtime();
    for server in pair.both() {
        runtime.block_on(requests(server));
        for path in ["/health", "/readyz", "/livez", "/readyz/non_learner"] {
            get(server.client_address(), path);
        }
    }
    // Some metrics are updated after the response.
    let [reference, tested] = until("the response is as expected", || {
        let pages = pair.both().map(scrape);
        let [reference, tested] = [0, 1].map(|index: usize| pages[index].values(&EQUAL_FAMILIES));
        let names: BTreeSet<&String> = reference.keys().chain(tested.keys()).collect();
        let different = names.into_iter().filter(|name| reference.get(*name) != tested.get(*name));
        let describe =
            |name| format!("{name}: etcd {:?}, tested {:?}", reference.get(name), tested.get(name));
        let different: Vec<String> = different.map(describe).collect();
        if different.is_empty() { Ok(pages) } else { Err(different.join("\n")) }
    });
    let mut families = reference.families.clone();
    for name in MISSING_FAMILIES {
        families.remove(name).expect("etcd has this family");
    }
    for (name, family) in &families {
        assert_eq!(tested.families.get(name), Some(family), "{name}");
    }
    let unknown: Vec<_> =
        tested.families.keys().filter(|name| !families.contains_key(*name)).collect();
    let is_own = unknown
        .iter()
        .all(|name| name.starts_with("quorate_") || OLD_NAMES.contains(&name.as_str()));
    assert!(is_own, "not in etcd: {unknown:?}");
    let compared = tested.values(&EQUAL_FAMILIES).len();
    figures::note(
        &format!("{kind} metrics"),
        format!("{} families and {compared} samples equal those of etcd {VERSION}", families.len()),
    );
    assert!(compared > 1000, "only {compared} samples were compared");
}

#[test]
fn metrics_of_older_releases_keep_their_names_types_labels_and_buckets() {
    let options = || Options::without_sync().flag("--metrics=extensive");
    let tested = Server::start(&subject(), options());
    runtime().block_on(requests(&tested));
    get(tested.client_address(), "/health");
    let page = scrape(&tested);
    for name in OLD_NAMES {
        let present = page.samples[&name.replace("debugging_", "")];
        assert_eq!(page.samples.get(name), Some(&present), "{name}");
    }
    for etcd in ["3.4.23", "3.5.1"].into_iter().filter_map(Program::etcd) {
        let reference = Server::start(&etcd, options());
        runtime().block_on(async {
            let mut kv = KvClient::new(reference.channel());
            kv.put(put("k", "v")).await.expect("the put succeeds");
        });
        let mut families = scrape(&reference).families;
        for name in MISSING_FAMILIES.into_iter().chain(MISSING_OLD_FAMILIES) {
            families.remove(name);
        }
        assert!(families.len() > 100, "{}: only {} families", etcd.name, families.len());
        let without_help = |family: &Family| Family { help: String::new(), ..family.clone() };
        for (name, family) in &families {
            let found = page.families.get(name).map(without_help);
            assert_eq!(found, Some(without_help(family)), "{}: {name}", etcd.name);
        }
    }
}

/// An etcd leader and a Quorate learner in one cluster have the same metrics about their connection.
#[test]
fn peer_metrics_equal_etcds() {
    let Some(reference) = Program::current_etcd() else { return };
    let leader = Server::start(&reference, Options::without_sync());
    let existing_cluster = format!("leader=http://{}", leader.peer_address());
    let mut learner =
        Server::prepare(&subject(), Options { existing_cluster, ..Options::without_sync() });
    let peer_urls = vec![format!("http://{}", learner.peer_address())];
    let runtime = runtime();
    let mut client = runtime.block_on(async { ClusterClient::new(leader.channel()) });
    let added = client.member_add(MemberAddRequest { peer_urls, is_learner: true });
    let added = runtime.block_on(added).expect("the learner is added").into_inner();
    learner.restart();
    let member = added.member.expect("the response contains the new member").id;
    let unknown = client.member_promote(api::etcdserverpb::MemberPromoteRequest { id: member + 1 });
    runtime.block_on(unknown).expect_err("the id is unknown");
    let peer_families = [
        "etcd_network_active_peers",
        "etcd_network_known_peers",
        "etcd_network_peer_received_bytes_total",
        "etcd_network_peer_round_trip_time_seconds",
        "etcd_network_peer_sent_bytes_total",
    ];
    // The first round trip is measured after some seconds.
    let [reference, tested] = until("the response is as expected", || {
        let pages = [&leader, &learner].map(scrape);
        let exists = |name: &&str| pages.iter().all(|page| page.families.contains_key(*name));
        let samples = pages[1].values(&peer_families);
        let is_complete =
            peer_families.iter().all(exists) && samples.values().all(|number| *number > 0.0);
        if is_complete { Ok(pages) } else { Err(format!("{samples:?}: {}", learner.log())) }
    });
    for name in peer_families {
        assert_eq!(tested.families[name], reference.families[name], "{name}");
    }
    let learners = [&reference, &tested].map(|page| page.values(&["etcd_server_is_learner"]));
    assert_eq!(learners.map(|values| values["etcd_server_is_learner"]), [0.0, 1.0]);
    let ready = send_request(learner.client_address(), "GET", "/readyz?verbose", &[]);
    assert!(ready.body.contains("[-]non_learner failed: not supported for learner"), "{ready:?}");
}

#[test]
fn slow_requests_are_logged_as_in_etcd() {
    let options = || {
        Options::without_sync()
            .flag("--warning-unary-request-duration=1ns")
            .flag("--warning-apply-duration=1ns")
    };
    let Some(pair) = Pair::start(options) else { return };
    let runtime = runtime();
    for server in pair.both() {
        runtime.block_on(requests(server));
    }
    let slow_requests = |server: &Server| -> BTreeSet<Line> {
        server.log().lines().filter_map(Line::parse).collect()
    };
    // The tests receive the log asynchronously.
    until("the response is as expected", || {
        let [reference, tested] = pair.both().map(slow_requests);
        // The last request that `requests` sends.
        let is_complete =
            reference.iter().any(|line| line.request == "/etcdserverpb.Maintenance/Status");
        let different: Vec<_> = reference.symmetric_difference(&tested).collect();
        if is_complete && different.is_empty() {
            Ok(())
        } else {
            Err(format!("logged by only one server: {different:#?}"))
        }
    });
    let log = pair.tested.log();
    assert!(log.contains(r#""request content":"key:\"b\" value_size:6""#), "{log}");
    assert!(!log.contains("secret"), "a value is logged");
}

/// The parts of a log line about a slow request that must be equal.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Line {
    message: String,
    keys: BTreeSet<String>,
    /// The prefix of a read, or the response type of a request.
    request: String,
}

impl Line {
    fn parse(line: &str) -> Option<Self> {
        let slow_messages = ["request stats", "apply request took too long"];
        let object: serde_json::Map<String, serde_json::Value> = serde_json::from_str(line).ok()?;
        let text = |key: &str| object.get(key)?.as_str().map(str::to_owned);
        let message = text("msg").filter(|message| slow_messages.contains(&&**message))?;
        let request = text("prefix").or_else(|| text("response type"))?;
        // etcd does not log the time in each stage.
        let stages = ["queue time", "log time", "raft time", "apply time", "response time"];
        let ignored = [&["error", "errorVerbose", "stacktrace"], &stages[..]].concat();
        let keys = object.keys().filter(|key| !ignored.contains(&&***key)).cloned().collect();
        Some(Self { message, keys, request })
    }
}
