//! The audit log names each change once, at the member that received it. It marks possible gaps, and behaves as
//! configured while its disk is full.

use api::etcdserverpb as pb;
use api::etcdserverpb::compare::CompareResult;
use api::etcdserverpb::kv_client::KvClient;
use api::etcdserverpb::lease_client::LeaseClient;
use api::etcdserverpb::request_op::Request as Op;
use api::v3lockpb::{LockRequest, lock_client::LockClient};
use quorate_process::users::{add_user, enable, log_in, permit, with_token};
use quorate_process::{Cluster, Options, Rng, Server, TIMEOUT, subject};
use serde_json::{Value, json};
use std::fs;
use std::os::unix::fs::symlink;
use std::time::{Duration, Instant};
use tonic::{Code, Status};

/// The name of the file in the folder of the server.
const FILE: &str = "audit.log";

/// Returns options with an audit log, or `None` if the program is not Quorate.
fn options() -> Option<Options> {
    quorate_process::require_quorate()
        .then(|| Options::without_sync().flag("--audit-log=audit.log"))
}

fn start(options: Options) -> Server {
    tokio::task::block_in_place(|| Server::start(&subject(), options))
}

fn restart(server: &mut Server) {
    server.terminate();
    server.wait_for_exit();
    server.restart();
}

/// Returns the lines of all files, oldest first. The last line can be incomplete.
fn lines(server: &Server) -> Vec<Value> {
    let entries = fs::read_dir(server.folder()).expect("a folder");
    let names = entries.map(|entry| entry.expect("a file").file_name());
    let mut names: Vec<_> = names.filter_map(|name| name.into_string().ok()).collect();
    names.retain(|name| name.starts_with("audit-") || name == FILE);
    // The names of full files contain their time. `-` is before `.`.
    names.sort_unstable();
    let read = |name| fs::read_to_string(server.folder().join(name)).unwrap_or_default();
    let text: String = names.iter().map(read).collect();
    let complete = text.rfind('\n').map_or("", |end| &text[..end]);
    let parse = |line: &str| serde_json::from_str(line).unwrap_or_else(|e| panic!("{e}: {line}"));
    complete.lines().map(parse).collect()
}

/// Waits for a line.
pub(crate) async fn wait_for(server: &Server, is_expected: impl Fn(&Value) -> bool) -> Value {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let lines = lines(server);
        if let Some(line) = lines.iter().find(|line| is_expected(line)) {
            return line.clone();
        }
        assert!(Instant::now() < deadline, "the line is missing in {lines:#?}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// Returns the properties of a line that identify a change.
fn change(line: &Value) -> Option<Value> {
    (line["result"] == "ok").then(|| json!([line["method"], line["keys"], line["revision"]]))
}

fn put_op(key: &str) -> pb::RequestOp {
    let put = pb::PutRequest { key: key.to_owned().into(), ..Default::default() };
    pb::RequestOp { request: Some(Op::RequestPut(put)) }
}

/// Repeats a change while the cluster has no leader.
async fn retry<T>(change: impl AsyncFn() -> Result<T, Status>) -> T {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        match change().await {
            Ok(result) => return result,
            Err(status) => {
                let is_unavailable = status.code() == Code::Unavailable;
                assert!(is_unavailable && Instant::now() < deadline, "{status}");
            }
        }
    }
}

/// Waits for a line of any of the members.
async fn wait_for_any(members: &[Server], is_expected: impl Fn(&Value) -> bool) {
    let deadline = Instant::now() + TIMEOUT;
    while !members.iter().any(|member| lines(member).iter().any(&is_expected)) {
        assert!(Instant::now() < deadline, "no member has the line");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

async fn put(server: &Server, key: &str) -> Result<i64, Status> {
    let put = pb::PutRequest { key: key.to_owned().into(), ..Default::default() };
    let response = KvClient::new(server.channel()).put(put).await?.into_inner();
    Ok(response.header.unwrap_or_default().revision)
}

/// Sends a random change. Returns what its line must contain.
async fn random_change(kv: &mut KvClient<tonic::transport::Channel>, rng: &mut Rng) -> Value {
    // Long keys fill a file soon.
    let mut key = || format!("{}/{}", rng.below(9), "k".repeat(4000 + rng.below(100)));
    let (one, other) = (key(), key() + "2");
    let revision = |header: Option<pb::ResponseHeader>| header.unwrap_or_default().revision;
    match rng.below(4) {
        0 => {
            let (key, range_end) = (one.clone().into(), other.clone().into());
            let delete = pb::DeleteRangeRequest { key, range_end, prev_kv: false };
            let response = kv.delete_range(delete).await.expect("a valid request").into_inner();
            let keys = json!([{
                "op": "delete", "key": one, "range_end": other, "deleted": response.deleted
            }]);
            json!(["DeleteRange", keys, revision(response.header)])
        }
        1 => {
            // The key does not exist, so its version is not greater than 0.
            let result = CompareResult::Greater.into();
            let txn = pb::TxnRequest {
                compare: vec![pb::Compare { key: "-".into(), result, ..Default::default() }],
                success: vec![put_op("never")],
                failure: vec![put_op(&one), put_op(&other)],
            };
            let response = kv.txn(txn).await.expect("a valid request").into_inner();
            let keys = json!([{"op": "put", "key": one}, {"op": "put", "key": other}]);
            json!(["Txn", keys, revision(response.header)])
        }
        _ => {
            let put = pb::PutRequest { key: one.clone().into(), ..Default::default() };
            let response = kv.put(put).await.expect("a valid request").into_inner();
            json!(["Put", [{"op": "put", "key": one}], revision(response.header)])
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_change_has_one_line_across_restarts_and_rotation() {
    let Some(options) = options() else { return };
    let mut server = start(options.flag("--log-rotation-config-json={\"maxsize\": 1}"));
    let (mut rng, mut expected) = (Rng::new(1), Vec::new());
    for _ in 0..3 {
        let mut kv = KvClient::new(server.channel());
        for _ in 0..200 {
            expected.push(random_change(&mut kv, &mut rng).await);
        }
        tokio::task::block_in_place(|| restart(&mut server));
    }
    let lines = lines(&server);
    let found: Vec<Value> = lines.iter().filter_map(change).collect();
    assert_eq!(found.len(), expected.len());
    for (found, expected) in found.iter().zip(&expected) {
        assert_eq!(found, expected);
    }
    let events: Vec<_> = lines.iter().filter(|line| line["event"].is_string()).collect();
    let events: Vec<_> = events.iter().map(|line| (&line["event"], &line["gap"])).collect();
    let (start, stop) = ((&json!("start"), &json!(false)), (&json!("stop"), &Value::Null));
    assert_eq!(events, [start, stop, start, stop, start, stop, start]);
    let files = fs::read_dir(server.folder()).expect("a folder").count();
    assert!(files > 3, "the log was never full");

    // A process that is killed cannot write its last lines.
    server.kill();
    tokio::task::block_in_place(|| server.restart());
    let gap = wait_for(&server, |line| line["gap"] == true).await;
    assert_eq!(gap["event"], "start");
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_member_that_receives_a_change_names_it() {
    let Some(options) = options() else { return };
    let options = options.with_rare_elections();
    let cluster = tokio::task::block_in_place(|| Cluster::start(&vec![subject(); 3], &options));
    let members = &cluster.members;
    let put_all = async |member: usize| {
        for number in 0..50 {
            retry(async || put(&members[member], &format!("{member}/{number:02}")).await).await;
        }
    };
    tokio::join!(put_all(0), put_all(1), put_all(2));
    let grant = pb::LeaseGrantRequest { id: 0, ttl: 1 };
    retry(async || LeaseClient::new(members[0].channel()).lease_grant(grant).await).await;
    let is_expiry = |line: &Value| line["method"] == "LeaseExpiry";
    wait_for_any(members, is_expiry).await;
    let mut expired = Vec::new();
    for (index, member) in members.iter().enumerate() {
        let last = format!("{index}/49");
        wait_for(member, |line| line["keys"][0]["key"] == *last && line["result"] == "ok").await;
        let lines = lines(member);
        let successful = lines.iter().filter(|line| line["result"] == "ok");
        let keys = successful.filter_map(|line| line["keys"][0]["key"].as_str());
        let expected: Vec<String> = (0..50).map(|number| format!("{index}/{number:02}")).collect();
        assert!(keys.eq(&expected), "{lines:#?}");
        let expiries = lines.iter().filter(|line| is_expiry(line));
        expired.extend(expiries.map(|line| line["lease"].to_string()));
    }
    let total = expired.len();
    expired.sort_unstable();
    expired.dedup();
    assert_eq!(expired.len(), total, "two members name the expiry of one lease");
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_continue_while_the_disk_is_full_and_lost_lines_are_counted() {
    let Some(options) = options() else { return };
    let mut server = Server::prepare(&subject(), options);
    let file = server.folder().join(FILE);
    symlink("/dev/full", &file).expect("a new name");
    tokio::task::block_in_place(|| server.restart());
    // The limits of a release build are fixed, so only long keys fill its buffer.
    let key = "k".repeat(400_000);
    for _ in 0..100 {
        put(&server, &key).await.expect("changes do not depend on the audit log");
    }
    fs::remove_file(&file).expect("it exists");
    // This line ends the full buffer. Before it is written, a further line could still be lost.
    wait_for(&server, |line| line["event"] == "lost").await;
    put(&server, "last").await.expect("free space");
    wait_for(&server, |line| line["keys"][0]["key"] == "last").await;
    let lines = lines(&server);
    assert_eq!(lines[0]["event"], "start");
    let lost = lines.iter().filter_map(|line| line["lines"].as_u64()).sum::<u64>();
    let found = lines.iter().filter_map(change).count() as u64;
    assert_eq!(found + lost, 101, "{lost} lines are lost");
    assert!(server.log().contains("cannot write the audit log"), "{}", server.log());
}

#[tokio::test(flavor = "multi_thread")]
async fn changes_can_be_rejected_while_the_disk_is_full() {
    let Some(options) = options() else { return };
    let mut server = Server::prepare(&subject(), options.flag("--audit-log-on-error=reject"));
    let file = server.folder().join(FILE);
    symlink("/dev/full", &file).expect("a new name");
    tokio::task::block_in_place(|| server.restart());
    let (mut accepted, deadline) = (0, Instant::now() + TIMEOUT);
    let rejected = loop {
        assert!(Instant::now() < deadline, "changes are still accepted");
        match put(&server, "a").await {
            Ok(_) => accepted += 1,
            Err(status) => break status,
        }
    };
    let text = "quorate: the audit log cannot be written: no space left on device";
    assert_eq!((rejected.code(), rejected.message()), (Code::Unavailable, text));
    let grant = pb::LeaseGrantRequest { ttl: 60, id: 0 };
    let rejected = LeaseClient::new(server.channel()).lease_grant(grant).await;
    assert_eq!(rejected.expect_err("this is a change").message(), text);
    let range = pb::RangeRequest { key: "a".into(), ..Default::default() };
    let found = KvClient::new(server.channel()).range(range).await.expect("reads continue");
    let version = found.into_inner().kvs.first().map_or(0, |kv| kv.version);
    assert_eq!(version, accepted, "rejected changes have no effect");

    fs::remove_file(&file).expect("it exists");
    while put(&server, "b").await.is_err() {
        assert!(Instant::now() < deadline, "changes are still rejected");
    }
    wait_for(&server, |line| line["keys"][0]["key"] == "b").await;
    let is_put = |line: &&Value| line["keys"][0]["key"] == "a";
    let found = lines(&server).iter().filter(is_put).count();
    assert_eq!(i64::try_from(found), Ok(accepted), "no line is lost");
}

#[tokio::test(flavor = "multi_thread")]
async fn lines_name_the_user_and_the_reason_of_a_rejection() {
    let Some(options) = options() else { return };
    let server = start(options.flag("--bcrypt-cost=4"));
    let root = enable(&server).await;
    add_user(&server, &root, "ann", "hidden").await;
    permit(&server, &root, "ann").await;
    let ann = log_in(&server, "ann", "hidden").await.expect("the password is correct");
    log_in(&server, "ann", "wrong").await.expect_err("the password is wrong");
    let mut kv = KvClient::new(server.channel());
    for (token, key) in [(&*ann, "/a"), (&*ann, "b"), ("no token.1", "/c")] {
        let put = pb::PutRequest { key: key.into(), value: "hidden".into(), ..Default::default() };
        let range = pb::RangeRequest { key: key.into(), ..Default::default() };
        let results = [
            kv.put(with_token(token, put)).await.is_ok(),
            kv.range(with_token(token, range)).await.is_ok(),
        ];
        assert_eq!(results, [key == "/a"; 2], "{key}");
    }
    wait_for(&server, |line| line["method"] == "Range" && line["user"] == "").await;
    let lines = lines(&server);
    let mut found: Vec<Value> = lines
        .iter()
        .filter(|line| line["user"] == "ann" || line["user"] == "")
        .skip_while(|line| line["method"] != "Authenticate" || line["user"] != "ann")
        .map(|line| json!([line["user"], line["method"], line["keys"][0]["key"], line["error"]]))
        .collect();
    let (denied, invalid) = ("etcdserver: permission denied", "etcdserver: invalid auth token");
    let failed = "etcdserver: authentication failed, invalid user ID or password";
    found.truncate(7);
    assert_eq!(
        Value::from(found),
        json!([
            ["ann", "Authenticate", null, null],
            ["ann", "Authenticate", null, failed],
            ["ann", "Put", "/a", null],
            ["ann", "Put", "b", denied],
            ["ann", "Range", "b", denied],
            ["", "Put", "/c", invalid],
            ["", "Range", "/c", invalid],
        ])
    );
    let text = fs::read_to_string(server.folder().join(FILE)).expect("a log");
    assert!(!text.contains("hidden") && !text.contains(&ann), "{text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_of_locks_and_leases_have_one_line() {
    let Some(options) = options() else { return };
    let server = start(options);
    let lock = LockRequest { name: "l".into(), lease: 0 };
    let locked = LockClient::new(server.channel()).lock(lock).await.expect("the lock is free");
    let key = String::from_utf8(locked.into_inner().key.to_vec()).expect("text");
    let mut leases = LeaseClient::new(server.channel());
    // The first lease must not expire before it has two keys.
    for (id, ttl) in [(7, 5), (8, 600)] {
        leases.lease_grant(pb::LeaseGrantRequest { id, ttl }).await.expect("a new lease");
        for key in ["a", "b"] {
            let put =
                pb::PutRequest { key: format!("{id}{key}").into(), lease: id, ..<_>::default() };
            KvClient::new(server.channel()).put(put).await.expect("the lease exists");
        }
    }
    leases.lease_revoke(pb::LeaseRevokeRequest { id: 8 }).await.expect("the lease exists");
    let expired = wait_for(&server, |line| line["method"] == "LeaseExpiry").await;
    let revoked = wait_for(&server, |line| line["method"] == "LeaseRevoke").await;
    let deleted = |keys: [&str; 2]| keys.map(|key| json!({"op": "delete", "key": key}));
    assert_eq!((&expired["keys"], &expired["user"]), (&json!(deleted(["7a", "7b"])), &json!("")));
    assert_eq!((&expired["lease"], expired["client"].is_null()), (&json!("7"), true));
    assert_eq!(revoked["keys"], json!(deleted(["8a", "8b"])));
    let lines = lines(&server);
    let with_lock = lines.iter().filter(|line| line["keys"][0]["key"] == *key).count();
    let grants = lines.iter().filter(|line| line["method"] == "LeaseGrant").count();
    assert_eq!((with_lock, grants), (1, 3), "{lines:#?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn rules_select_requests_and_invalid_ones_fail_the_start() {
    let Some(options) = options() else { return };
    let rules = "--audit-log-rules=log method=reads prefix=/s/; skip prefix=/e/";
    let mut server = start(options.clone().flag(rules));
    let mut kv = KvClient::new(server.channel());
    for key in ["/s/1", "/e/1", "/o/1"] {
        put(&server, key).await.expect("a valid request");
        let range = pb::RangeRequest { key: key.into(), ..Default::default() };
        kv.range(range).await.expect("a valid request");
    }
    wait_for(&server, |line| line["keys"][0]["key"] == "/o/1").await;
    let of = |line: &Value| {
        Some(format!("{} {}", line["method"].as_str()?, line["keys"][0]["key"].as_str()?))
    };
    let found: Vec<String> = lines(&server).iter().filter_map(of).collect();
    assert_eq!(found, ["Put /s/1", "Range /s/1", "Put /o/1"]);
    server.terminate();
    server.wait_for_exit();

    server.set_flags(&["--audit-log=audit.log", "--audit-log-rules=skip user=a; log method=Putt"]);
    server.spawn();
    server.wait_for_exit();
    let error = "--audit-log-rules: rule 2: there is no method \\\"Putt\\\"; did you mean Put?";
    assert!(server.log().contains(error), "{}", server.log());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_that_join_or_replace_themselves_leave_lines() {
    let Some(options) = options() else { return };
    let options = options.with_rare_elections();
    let cluster = Cluster::start(&[subject(), subject()], &options);
    let leader = &cluster.members[cluster.leader().await];
    let list = format!("--initial-cluster={}={}", leader.name(), leader.peer_url());
    let mut joiner = start(options.flag(&list).flag("--initial-cluster-state=auto"));
    let promoted = wait_for(&joiner, |line| line["method"] == "MemberPromote").await;
    let old = &promoted["request"]["member"];
    joiner.kill();
    joiner.delete_data();
    joiner.restart();
    let is_new =
        |line: &Value, method: &str| line["method"] == method && line["request"]["member"] != *old;
    let promoted_again = wait_for(&joiner, |line| is_new(line, "MemberPromote")).await;
    wait_for(leader, |line| is_new(line, "MemberAdd")).await;

    let automatic = lines(leader).into_iter().filter(|line| line["automatic"] == true);
    let found: Vec<Value> =
        automatic.map(|line| json!([line["method"], line["request"], line["result"]])).collect();
    let added = |id: &Value| {
        let request = json!({"member": id, "peer_urls": [joiner.peer_url()], "learner": true});
        json!(["MemberAdd", request, "ok"])
    };
    let removed = json!(["MemberRemove", {"member": old}, "ok"]);
    assert_eq!(found, [added(old), removed, added(&promoted_again["request"]["member"])]);
}
