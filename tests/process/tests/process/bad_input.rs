//! Invalid requests of all kinds. Quorate and etcd must return the same responses and continue to serve clients.

mod encodings;

use api::authpb;
use api::etcdserverpb as pb;
use api::etcdserverpb::request_op::Request as Op;
use api::v3electionpb as election;
use api::v3lockpb as lock;
use bytes::Bytes;
use prost::Message;
use quorate_process::raw_client::{Call, RawClient, RawResponse};
use quorate_process::{Options, Program, Server, TIMEOUT, subject};
use std::time::{Duration, Instant};
use testkit::figures;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

const KV: &str = "/etcdserverpb.KV/";
const LEASE: &str = "/etcdserverpb.Lease/";
const CLUSTER: &str = "/etcdserverpb.Cluster/";
const MAINTENANCE: &str = "/etcdserverpb.Maintenance/";
const AUTH: &str = "/etcdserverpb.Auth/";
const WATCH: &str = "/etcdserverpb.Watch/";
const LOCK: &str = "/v3lockpb.Lock/";
const ELECTION: &str = "/v3electionpb.Election/";

/// The name of a test case and its request.
type Row = (String, Call);

/// Adds a test case.
fn row(rows: &mut Vec<Row>, name: &str, service: &str, method: &str, message: &impl Message) {
    let call = Call::new(&format!("{service}{method}"), &message.encode_to_vec());
    rows.push((format!("{method}: {name}"), call));
}

fn key() -> Bytes {
    Bytes::from_static(b"key")
}

fn range() -> pb::RangeRequest {
    pb::RangeRequest { key: key(), ..Default::default() }
}

fn put() -> pb::PutRequest {
    pb::PutRequest { key: key(), ..Default::default() }
}

fn op(request: Op) -> pb::RequestOp {
    pb::RequestOp { request: Some(request) }
}

fn txn(success: Vec<pb::RequestOp>) -> pb::TxnRequest {
    pb::TxnRequest { success, ..Default::default() }
}

/// Returns requests for keys. In each, one field has an invalid or unusual value.
fn key_requests() -> Vec<Row> {
    let mut rows = Vec::new();
    let last_revision = i64::MAX;
    for method in ["Range", "RangeStream"] {
        let mut range_row = |name: &str, request: pb::RangeRequest| {
            row(&mut rows, name, KV, method, &request);
        };
        range_row("no key", pb::RangeRequest::default());
        range_row("future revision", pb::RangeRequest { revision: last_revision, ..range() });
        range_row("compacted revision", pb::RangeRequest { revision: 1, ..range() });
        range_row("negative revision", pb::RangeRequest { revision: -7, ..range() });
        range_row("negative limit", pb::RangeRequest { limit: -1, ..range() });
        range_row("unknown order", pb::RangeRequest { sort_order: 9, ..range() });
        range_row("negative order", pb::RangeRequest { sort_order: -1, ..range() });
        range_row("unknown target", pb::RangeRequest { sort_target: 9, ..range() });
        range_row("an order", pb::RangeRequest { sort_order: 2, ..range() });
        range_row("a target", pb::RangeRequest { sort_target: 3, ..range() });
        range_row("a filter", pb::RangeRequest { min_mod_revision: 1, ..range() });
        range_row("end before key", pb::RangeRequest { range_end: "a".into(), ..range() });
    }
    let mut put_row =
        |name: &str, request: pb::PutRequest| row(&mut rows, name, KV, "Put", &request);
    put_row("no key", pb::PutRequest::default());
    put_row(
        "value ignored and given",
        pb::PutRequest { ignore_value: true, value: key(), ..put() },
    );
    put_row("lease ignored and given", pb::PutRequest { ignore_lease: true, lease: 7, ..put() });
    let absent = || pb::PutRequest { key: "absent".into(), ..Default::default() };
    put_row("no value to keep", pb::PutRequest { ignore_value: true, ..absent() });
    put_row("no lease to keep", pb::PutRequest { ignore_lease: true, ..absent() });
    put_row("unknown lease", pb::PutRequest { lease: 12345, ..put() });
    put_row("negative lease", pb::PutRequest { lease: -1, ..put() });
    put_row("too large", pb::PutRequest { value: vec![0; 1_600_000].into(), ..put() });
    put_row("larger than a message", pb::PutRequest { value: vec![0; 3_000_000].into(), ..put() });
    row(&mut rows, "no key", KV, "DeleteRange", &pb::DeleteRangeRequest::default());
    let mut compact_row = |name: &str, revision: i64| {
        let request = pb::CompactionRequest { revision, ..Default::default() };
        row(&mut rows, name, KV, "Compact", &request);
    };
    compact_row("again", 3);
    compact_row("0", 0);
    compact_row("negative", -1);
    compact_row("future", last_revision);
    rows
}

fn transactions() -> Vec<Row> {
    let mut rows = Vec::new();
    let mut add = |name: &str, request: pb::TxnRequest| row(&mut rows, name, KV, "Txn", &request);
    add("nothing", pb::TxnRequest::default());
    add("an empty operation", txn(vec![pb::RequestOp::default()]));
    add("a range without key", txn(vec![op(Op::RequestRange(pb::RangeRequest::default()))]));
    add("a put without key", txn(vec![op(Op::RequestPut(pb::PutRequest::default()))]));
    add("a delete without key", {
        txn(vec![op(Op::RequestDeleteRange(pb::DeleteRangeRequest::default()))])
    });
    add("a compare without key", {
        pb::TxnRequest { compare: vec![pb::Compare::default()], ..Default::default() }
    });
    let unknown = pb::Compare { key: key(), target: 99, result: 99, ..Default::default() };
    add("an unknown compare", pb::TxnRequest { compare: vec![unknown], ..Default::default() });
    add("a key put twice", txn(vec![op(Op::RequestPut(put())), op(Op::RequestPut(put()))]));
    let delete = pb::DeleteRangeRequest { key: "a".into(), range_end: "z".into(), prev_kv: false };
    add("a key put and deleted", {
        txn(vec![op(Op::RequestPut(put())), op(Op::RequestDeleteRange(delete))])
    });
    add("too many operations", txn(vec![op(Op::RequestRange(range())); 129]));
    let compare = pb::Compare { key: key(), ..Default::default() };
    add("too many compares", pb::TxnRequest { compare: vec![compare; 129], ..Default::default() });
    let nested = |inner: pb::TxnRequest| txn(vec![op(Op::RequestTxn(inner))]);
    add("a nested key put twice", {
        txn(vec![
            op(Op::RequestPut(put())),
            op(Op::RequestTxn(txn(vec![op(Op::RequestPut(put()))]))),
        ])
    });
    add("too many nested", nested(txn(vec![op(Op::RequestRange(range())); 128])));
    add("a nested range without key", {
        nested(txn(vec![op(Op::RequestRange(pb::RangeRequest::default()))]))
    });
    let future = pb::RangeRequest { revision: i64::MAX, ..range() };
    add("a future range", txn(vec![op(Op::RequestRange(future.clone()))]));
    add("a put and a future range", {
        txn(vec![op(Op::RequestPut(put())), op(Op::RequestRange(future))])
    });
    let old = pb::RangeRequest { revision: 1, ..range() };
    add("a compacted range", txn(vec![op(Op::RequestRange(old))]));
    let unknown_lease = pb::PutRequest { lease: 12345, ..put() };
    add("an unknown lease", txn(vec![op(Op::RequestPut(unknown_lease))]));
    let ignoring = pb::PutRequest { ignore_value: true, value: key(), ..put() };
    add("a value ignored and given", txn(vec![op(Op::RequestPut(ignoring))]));
    let order = pb::RangeRequest { sort_order: 9, ..range() };
    add("an unknown order", txn(vec![op(Op::RequestRange(order))]));
    let mut deep = txn(vec![op(Op::RequestRange(range()))]);
    for _ in 0..20 {
        deep = nested(deep);
    }
    add("twenty deep", deep);
    rows
}

fn lease_and_cluster_requests() -> Vec<Row> {
    let mut rows = Vec::new();
    let mut grant = |name: &str, ttl: i64, id: i64| {
        row(&mut rows, name, LEASE, "LeaseGrant", &pb::LeaseGrantRequest { ttl, id });
    };
    grant("too long", 9_000_000_001, 0);
    grant("the longest", 9_000_000_000, 71);
    grant("exists", 10, 71);
    grant("no time", 0, 72);
    grant("negative time", -5, 73);
    grant("negative id", 10, -3);
    let revoke = pb::LeaseRevokeRequest { id: 99 };
    row(&mut rows, "unknown", LEASE, "LeaseRevoke", &revoke);
    let time = pb::LeaseTimeToLiveRequest { id: 99, keys: true };
    row(&mut rows, "unknown", LEASE, "LeaseTimeToLive", &time);
    let renewal = pb::LeaseKeepAliveRequest { id: 99 };
    row(&mut rows, "unknown", LEASE, "LeaseKeepAlive", &renewal);

    let mut add = |name: &str, urls: &[&str]| {
        let peer_urls = urls.iter().map(|url| (*url).to_owned()).collect();
        let request = pb::MemberAddRequest { peer_urls, is_learner: true };
        row(&mut rows, name, CLUSTER, "MemberAdd", &request);
    };
    add("no URL", &[]);
    add("an empty URL", &[""]);
    add("no scheme", &["127.0.0.1:1"]);
    add("no port", &["http://127.0.0.1"]);
    add("another scheme", &["ftp://127.0.0.1:1"]);
    add("a path", &["http://127.0.0.1:1/path"]);
    add("not a URL", &["http://[::1"]);
    let remove = pb::MemberRemoveRequest { id: 1 };
    row(&mut rows, "unknown", CLUSTER, "MemberRemove", &remove);
    let update = pb::MemberUpdateRequest { id: 1, ..Default::default() };
    row(&mut rows, "unknown", CLUSTER, "MemberUpdate", &update);
    let promote = pb::MemberPromoteRequest { id: 1 };
    row(&mut rows, "unknown", CLUSTER, "MemberPromote", &promote);
    rows
}

fn maintenance_and_other_requests() -> Vec<Row> {
    let mut rows = Vec::new();
    let mut alarm = |name: &str, action: i32, alarm: i32, member_id: u64| {
        let request = pb::AlarmRequest { action, member_id, alarm };
        row(&mut rows, name, MAINTENANCE, "Alarm", &request);
    };
    alarm("list without alarms", 0, 0, 0);
    alarm("deactivate an inactive alarm", 2, 1, 5);
    // There is no case with an unknown action, because it makes etcd exit.
    let mut hash = |name: &str, revision: i64| {
        row(&mut rows, name, MAINTENANCE, "HashKV", &pb::HashKvRequest { revision });
    };
    hash("compacted", 1);
    hash("future", i64::MAX);
    hash("negative", -1);
    let move_leader = pb::MoveLeaderRequest { target_id: 77 };
    row(&mut rows, "unknown target", MAINTENANCE, "MoveLeader", &move_leader);
    row(&mut rows, "no target", MAINTENANCE, "MoveLeader", &pb::MoveLeaderRequest::default());
    for (action, name) in [(0, "validate"), (1, "enable"), (2, "cancel"), (9, "unknown action")] {
        for version in ["", "3", "3.x", "3.5", "3.7", "3.8", "4.0", "3.6.0.0"] {
            if (action, version) == (2, "") || action < 2 {
                let request = pb::DowngradeRequest { action, version: version.to_owned() };
                let name = format!("{name} {version:?}");
                row(&mut rows, &name, MAINTENANCE, "Downgrade", &request);
            }
        }
        if action > 2 {
            let request = pb::DowngradeRequest { action, version: "3.6".to_owned() };
            row(&mut rows, name, MAINTENANCE, "Downgrade", &request);
        }
    }
    let nobody = election::LeaderRequest { name: "nobody".into() };
    row(&mut rows, "nobody", ELECTION, "Leader", &nobody);
    row(&mut rows, "no leader", ELECTION, "Proclaim", &election::ProclaimRequest::default());
    row(&mut rows, "no leader", ELECTION, "Resign", &election::ResignRequest::default());
    let leader =
        Some(election::LeaderKey { name: "e".into(), key: "e/1".into(), rev: 1, lease: 12345 });
    let proclaim = election::ProclaimRequest { leader: leader.clone(), value: key() };
    row(&mut rows, "another leads", ELECTION, "Proclaim", &proclaim);
    row(&mut rows, "another leads", ELECTION, "Resign", &election::ResignRequest { leader });
    let campaign = election::CampaignRequest { lease: 12345, ..Default::default() };
    row(&mut rows, "unknown lease", ELECTION, "Campaign", &campaign);
    let lock_request = lock::LockRequest { name: "l".into(), lease: 12345 };
    row(&mut rows, "unknown lease", LOCK, "Lock", &lock_request);
    row(&mut rows, "no key", LOCK, "Unlock", &lock::UnlockRequest::default());
    let unknown = Call::new("/grpc.health.v1.Health/Check", &[10, 1, b'x']);
    rows.push(("Check: an unknown service".to_owned(), unknown));
    rows
}

/// Returns invalid requests for users and roles.
fn auth_requests() -> Vec<Row> {
    let mut rows = Vec::new();
    let text = |text: &str| text.to_owned();
    let mut add = |name: &str, method: &str, message: &dyn Fn() -> Vec<u8>| {
        let call = Call::new(&format!("{AUTH}{method}"), &message());
        rows.push((format!("{method}: {name}"), call));
    };
    add("off", "Authenticate", &|| {
        let (name, password) = (text("root"), text("root"));
        pb::AuthenticateRequest { name, password }.encode_to_vec()
    });
    add("without root", "AuthEnable", &Vec::new);
    add("off", "AuthDisable", &Vec::new);
    add("no name", "UserAdd", &Vec::new);
    for (name, user) in [("no password", "ann"), ("there already", "ann")] {
        add(name, "UserAdd", &|| {
            pb::AuthUserAddRequest { name: text(user), ..Default::default() }.encode_to_vec()
        });
    }
    add("unknown", "UserGet", &|| pb::AuthUserGetRequest { name: text("bob") }.encode_to_vec());
    add("unknown", "UserDelete", &|| {
        pb::AuthUserDeleteRequest { name: text("bob") }.encode_to_vec()
    });
    add("unknown", "UserChangePassword", &|| {
        pb::AuthUserChangePasswordRequest { name: text("bob"), ..Default::default() }
            .encode_to_vec()
    });
    for user in ["ann", "bob"] {
        add(&format!("{user} and an unknown role"), "UserGrantRole", &|| {
            pb::AuthUserGrantRoleRequest { user: text(user), role: text("none") }.encode_to_vec()
        });
        add(&format!("{user} and an unknown role"), "UserRevokeRole", &|| {
            pb::AuthUserRevokeRoleRequest { name: text(user), role: text("none") }.encode_to_vec()
        });
    }
    add("no name", "RoleAdd", &Vec::new);
    for name in ["new", "there already"] {
        add(name, "RoleAdd", &|| pb::AuthRoleAddRequest { name: text("r") }.encode_to_vec());
    }
    add("unknown", "RoleGet", &|| pb::AuthRoleGetRequest { role: text("none") }.encode_to_vec());
    add("unknown", "RoleDelete", &|| {
        pb::AuthRoleDeleteRequest { role: text("none") }.encode_to_vec()
    });
    for (name, role) in [("unknown role", "none"), ("no permission", "r")] {
        add(name, "RoleGrantPermission", &|| {
            pb::AuthRoleGrantPermissionRequest { name: text(role), perm: None }.encode_to_vec()
        });
    }
    for (name, key, range_end) in [("no key", "", ""), ("end before key", "b", "a")] {
        add(name, "RoleGrantPermission", &|| {
            let (key, range_end) = (text(key).into(), text(range_end).into());
            let perm = Some(authpb::Permission { perm_type: 2, key, range_end });
            pb::AuthRoleGrantPermissionRequest { name: text("r"), perm }.encode_to_vec()
        });
    }
    for (name, role) in [("unknown role", "none"), ("not granted", "r")] {
        add(name, "RoleRevokePermission", &|| {
            let request =
                pb::AuthRoleRevokePermissionRequest { role: text(role), ..Default::default() };
            request.encode_to_vec()
        });
    }
    rows
}

/// Returns valid downgrade requests. The responses depend on the state of the member.
fn downgrades() -> Vec<Row> {
    let mut rows = Vec::new();
    let steps = [(0, "3.6"), (1, "3.6"), (1, "3.6"), (0, "3.6"), (2, ""), (0, "3.6.0"), (2, "")];
    for (step, (action, version)) in steps.into_iter().enumerate() {
        let request = pb::DowngradeRequest { action, version: version.to_owned() };
        row(&mut rows, &format!("step {step}"), MAINTENANCE, "Downgrade", &request);
    }
    rows
}

/// Puts a key five times, and compacts at revision 3. The latest revision is then 6.
async fn prepare(raw_client: &mut RawClient) {
    for value in 0..5u8 {
        let request = pb::PutRequest { value: vec![value].into(), ..put() };
        let call = Call::new(&format!("{KV}Put"), &request.encode_to_vec());
        assert_eq!(raw_client.call(call).await.expect("the put has a response").code, Some(0));
    }
    let request = pb::CompactionRequest { revision: 3, physical: true };
    let call = Call::new(&format!("{KV}Compact"), &request.encode_to_vec());
    assert_eq!(raw_client.call(call).await.expect("the compaction has a response").code, Some(0));
}

/// Returns invalid watch requests. The stream stays open after the response.
fn watch_requests() -> Vec<(&'static str, pb::WatchCreateRequest)> {
    let create = || pb::WatchCreateRequest { key: key(), ..Default::default() };
    vec![
        ("no key", pb::WatchCreateRequest::default()),
        ("end before key", pb::WatchCreateRequest { range_end: "a".into(), ..create() }),
        ("end is key", pb::WatchCreateRequest { range_end: key(), ..create() }),
        ("negative start", pb::WatchCreateRequest { start_revision: -1, ..create() }),
        ("compacted start", pb::WatchCreateRequest { start_revision: 1, ..create() }),
        ("far start", pb::WatchCreateRequest { start_revision: i64::MAX, ..create() }),
        ("negative id", pb::WatchCreateRequest { watch_id: -5, ..create() }),
        ("unknown filter", pb::WatchCreateRequest { filters: vec![7, -1], ..create() }),
    ]
}

/// Returns the first response to a watch request, without the ids of the member.
async fn first_response(server: &Server, create: pb::WatchCreateRequest) -> pb::WatchResponse {
    let request_union = Some(pb::watch_request::RequestUnion::CreateRequest(create));
    let (requests, mut receiver) = tokio::sync::mpsc::channel(1);
    requests.send(pb::WatchRequest { request_union }).await.expect("the queue has space");
    let outgoing = futures_util::stream::poll_fn(move |context| receiver.poll_recv(context));
    let mut client = pb::watch_client::WatchClient::new(server.channel());
    let stream = client.watch(outgoing).await.expect("the stream starts");
    let response = stream.into_inner().message().await.expect("the stream stays open");
    let mut response = response.expect("the watch request has a response");
    if let Some(header) = &mut response.header {
        (header.cluster_id, header.member_id, header.raft_term) = (0, 0, 0);
    }
    response
}

/// Sends all requests, each on its own connection, and returns the responses.
async fn call_all(server: &mut Server, rows: &[Row]) -> Vec<Result<RawResponse, String>> {
    let mut responses = Vec::new();
    let mut previous = "the start";
    for (name, call) in rows {
        assert!(
            server.runs(),
            "after {previous}, {} has exited:\n{}",
            server.program().name,
            server.log()
        );
        previous = name;
        let mut raw_client = RawClient::connect(server.client_address()).await;
        let mut response = raw_client.call(call.clone()).await;
        if let Ok(response) = &mut response {
            // Member ids differ between servers.
            response.message = mask_ids(&response.message);
        }
        responses.push(response);
    }
    responses
}

/// Test cases in which the responses differ from etcd's on purpose, with the reasons.
const INTENDED_DIFFERENCES: [(&str, &str); 2] = [
    (
        "malformed: a wrong wire type",
        "Go ignores a field with the wrong type, like an unknown field",
    ),
    (
        "malformed: half a frame",
        "Go returns different errors for an end within and after the head of a frame",
    ),
];

fn is_intended(name: &str) -> bool {
    INTENDED_DIFFERENCES.iter().any(|(case, _)| *case == name)
}

/// Adds a description of each unintended difference to `different`. Returns the number of intended differences.
fn compare(
    rows: &[Row],
    tested: &[Result<RawResponse, String>],
    reference: &[Result<RawResponse, String>],
    different: &mut Vec<String>,
) -> usize {
    let mut intended = 0;
    for ((name, _), (tested, reference)) in rows.iter().zip(tested.iter().zip(reference)) {
        if tested == reference {
            continue;
        }
        if is_intended(name) {
            intended += 1;
        } else {
            different.push(format!("{name}\n  tested: {tested:?}\n  etcd:   {reference:?}"));
        }
    }
    intended
}

/// Replaces the ids of members in a message.
fn mask_ids(message: &str) -> String {
    let words = message.split(' ').map(|word| {
        let is_id = word.len() >= 12 && word.bytes().all(|byte| byte.is_ascii_hexdigit());
        if is_id { "ID" } else { word }
    });
    words.collect::<Vec<_>>().join(" ")
}

#[test]
fn invalid_requests_have_the_same_responses_as_in_etcd() {
    let Some(etcd) = Program::current_etcd() else { return };
    let runtime = tokio::runtime::Runtime::new().expect("the runtime starts");
    let mut rows = key_requests();
    rows.extend(transactions());
    rows.extend(lease_and_cluster_requests());
    rows.extend(maintenance_and_other_requests());
    rows.extend(auth_requests());
    rows.extend(encodings::malformed());
    rows.extend(encodings::compressed());
    let mut tested = Server::start(&subject(), Options::without_sync());
    let mut reference = Server::start(&etcd, Options::without_sync());
    let mut different = Vec::new();
    let intended = runtime.block_on(async {
        for server in [&tested, &reference] {
            let mut raw_client = RawClient::connect(server.client_address()).await;
            prepare(&mut raw_client).await;
            // Without a cluster version, downgrade requests have other responses.
            wait_for_cluster_version(&mut raw_client, Instant::now()).await;
        }
        for (name, create) in watch_requests() {
            let responses =
                [first_response(&tested, create.clone()), first_response(&reference, create)];
            let [tested, reference] =
                responses.map(|response| tokio::time::timeout(TIMEOUT, response));
            let (tested, reference) = (tested.await.unwrap(), reference.await.unwrap());
            if tested != reference {
                different
                    .push(format!("Watch: {name}\n  tested: {tested:?}\n  etcd:   {reference:?}"));
            }
        }
        let responses = (call_all(&mut tested, &rows).await, call_all(&mut reference, &rows).await);
        compare(&rows, &responses.0, &responses.1, &mut different)
    });
    assert!(different.is_empty(), "{} differ:\n{}", different.len(), different.join("\n"));
    let all = rows.len() + watch_requests().len();
    let figure =
        format!("{all} invalid requests, {intended} responses differ from etcd's on purpose");
    figures::note("bad-input", figure);
}

/// Waits until a downgrade could start. Returns the last time at which it could not, or `started`.
async fn wait_for_cluster_version(raw_client: &mut RawClient, started: Instant) -> Instant {
    let (_, validation) = downgrades().swap_remove(0);
    let (deadline, mut unset) = (Instant::now() + TIMEOUT, started);
    loop {
        let before = Instant::now();
        let response = raw_client.call(validation.clone()).await.expect("the call has a response");
        if response.code == Some(0) {
            return unset;
        }
        assert!(before < deadline, "the cluster version is not set: {response:?}");
        unset = before;
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

/// During a downgrade, the leader lowers the cluster version, and from then on the responses are different. It does
/// this at a multiple of four seconds after it has first set the cluster version. All requests must therefore be sent
/// within the first four seconds. If they take too long, they are repeated with a new server.
#[test]
fn downgrade_requests_have_the_same_responses_as_in_etcd() {
    let Some(etcd) = Program::current_etcd() else { return };
    let runtime = tokio::runtime::Runtime::new().expect("the runtime starts");
    let rows = downgrades();
    let responses_in_time = |program: &Program| {
        let started = Instant::now();
        let mut server = Server::start(program, Options::without_sync());
        runtime.block_on(async {
            let mut raw_client = RawClient::connect(server.client_address()).await;
            let unset = wait_for_cluster_version(&mut raw_client, started).await;
            let responses = call_all(&mut server, &rows).await;
            (unset.elapsed() < Duration::from_secs(4)).then_some(responses)
        })
    };
    let responses = [subject(), etcd].map(|program| {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            if let Some(responses) = responses_in_time(&program) {
                break responses;
            }
            assert!(Instant::now() < deadline, "the responses take longer than four seconds");
        }
    });
    let mut different = Vec::new();
    compare(&rows, &responses[0], &responses[1], &mut different);
    assert!(different.is_empty(), "{}", different.join("\n"));
}

/// The test does not compare with etcd, which waits for a message although the client has closed its side of the
/// stream.
#[test]
fn a_call_without_a_message_is_rejected() {
    let runtime = tokio::runtime::Runtime::new().expect("the runtime starts");
    let server = Server::start(&subject(), Options::without_sync());
    let call = Call { body: Bytes::new(), ..Call::new(&format!("{KV}Range"), &[]) };
    let response = async { RawClient::connect(server.client_address()).await.call(call).await };
    assert_eq!(runtime.block_on(response).expect("the call has a response").code, Some(2));
}

#[tokio::test]
async fn input_beyond_a_limit_is_refused_with_that_limit() {
    if !quorate_process::require_quorate() {
        return;
    }
    let server = Server::start(&subject(), Options::without_sync());
    let client = client::Client::connect([server.client_address().to_string()]).unwrap();
    let nested =
        |levels| (1..levels).fold(client::Txn::new(), |inner, _| client::Txn::new().then(inner));
    client.txn().then(nested(49)).await.unwrap();
    let error = client.txn().then(nested(60)).await.unwrap_err().to_string();
    assert!(error.contains("more than 49 levels"), "{error}");

    let mut socket = tokio::net::TcpStream::connect(server.client_address()).await.unwrap();
    let upgrade = "GET /v3/watch HTTP/1.1\r\nHost: 127.0.0.1\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n\
        Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\nSec-WebSocket-Version: 13\r\n\r\n";
    socket.write_all(upgrade.as_bytes()).await.unwrap();
    let mut response = vec![0; 1000];
    assert!(socket.read(&mut response).await.unwrap() > 0);
    // A masked frame with a text of 5 MiB.
    let frame = [&[0x81, 0xff][..], &(5_u64 << 20).to_be_bytes(), &vec![b' '; 4 + (5 << 20)]];
    socket.write_all(&frame.concat()).await.unwrap();
    let length = socket.read(&mut response).await.unwrap();
    assert_eq!(response[2..length], [&1009_u16.to_be_bytes()[..], b"max length: 4194304"].concat());
}
