//! The log and the audit log name the client, the user, the key and the cause of each refused request. The log also
//! warns before the quota refuses any.

use crate::audit;
use api::etcdserverpb as pb;
use api::etcdserverpb::auth_client::AuthClient;
use api::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use api::etcdserverpb::kv_client::KvClient;
use api::etcdserverpb::lease_client::LeaseClient;
use api::etcdserverpb::request_op::Request as Op;
use api::etcdserverpb::watch_client::WatchClient;
use api::etcdserverpb::watch_request::RequestUnion;
use api::v3lockpb::{LockRequest, lock_client::LockClient};
use futures_util::stream;
use quorate_process::users::{add_user, enable, log_in, permit, with_token};
use quorate_process::{Options, Server, TIMEOUT, require_quorate, subject};
use serde_json::Value;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::time::{Duration, Instant};

const REFUSAL: &str = "failed to apply request";
const QUOTA_WARNING: &str = "the store is close to its quota, at which puts fail";

/// The text of all values and of a password.
const SECRET: &str = "hidden-text";

fn start(flag: &str) -> Server {
    let options = Options::without_sync().flag("--audit-log=audit.log").flag(flag);
    tokio::task::block_in_place(|| Server::start(&subject(), options))
}

/// Returns the lines with a message, once there are at least `count`.
async fn lines(server: &Server, message: &str, count: usize) -> Vec<Value> {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let log = server.log();
        let lines = log.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        let lines: Vec<_> = lines.filter(|line| line["msg"] == message).collect();
        if lines.len() >= count {
            return lines;
        }
        assert!(Instant::now() < deadline, "line {count} with `{message}` is missing in {log}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// A member with the user `app`, who may use the keys that start with `/`.
struct Subject {
    server: Server,
    root: String,
    token: String,
    refusals: usize,
}

impl Subject {
    async fn start(flag: &str) -> Self {
        let server = start(flag);
        let root = enable(&server).await;
        add_user(&server, &root, "app", "password").await;
        permit(&server, &root, "app").await;
        let token = log_in(&server, "app", "password").await.expect("the password is right");
        Self { server, root, token, refusals: 0 }
    }

    fn request<T>(&self, message: T) -> tonic::Request<T> {
        with_token(&self.token, message)
    }

    /// Checks that both logs have a new refusal of `app`, and that the log has no other.
    async fn expect(&mut self, method: &str, cause: &str, request: &str) {
        self.refusals += 1;
        let lines = lines(&self.server, REFUSAL, self.refusals).await;
        assert_eq!(lines.len(), self.refusals, "{lines:#?}");
        let line = &lines[self.refusals - 1];
        let text = |name: &str| line[name].as_str().expect("the line has the field");
        assert_eq!([text("user"), text("method"), text("cause")], ["app", method, cause], "{line}");
        assert!(text("remote").starts_with("127.") && text("request").contains(request), "{line}");
        assert!(text("request").len() < 3000, "{line}");
        let is_same = |audited: &Value| {
            audited["client"] == line["remote"]
                && ["user", "method", "error"].iter().all(|name| audited[name] == line[name])
        };
        audit::wait_for(&self.server, is_same).await;
        let log = self.server.log();
        assert!(!log.contains(SECRET) && !log.contains(&self.token), "{log}");
    }

    fn post(&self, path: &str, body: &str) {
        let mut stream = TcpStream::connect(self.server.client_address()).expect("a connection");
        let request = format!(
            "POST /v3/{path} HTTP/1.0\r\nAuthorization: {}\r\nContent-Length: {}\r\n\r\n{body}",
            self.token,
            body.len()
        );
        // The server does not read all of a request that is too large.
        let _ = stream.write_all(request.as_bytes());
        let _ = stream.read_to_end(&mut Vec::new());
    }
}

fn put(key: &str) -> pb::PutRequest {
    pb::PutRequest { key: key.to_owned().into(), value: SECRET.into(), ..Default::default() }
}

fn large_put(key: &str, bytes: usize) -> pb::PutRequest {
    pb::PutRequest { value: vec![b'v'; bytes].into(), ..put(key) }
}

fn range(key: &'static str) -> pb::RangeRequest {
    pb::RangeRequest { key: key.into(), ..Default::default() }
}

/// Returns a transaction whose condition is false.
fn txn(ops: impl IntoIterator<Item = Op>) -> pb::TxnRequest {
    let compare = pb::Compare {
        key: "/missing".into(),
        result: CompareResult::Equal.into(),
        target: CompareTarget::Value.into(),
        target_union: Some(TargetUnion::Value(SECRET.into())),
        ..Default::default()
    };
    let success = ops.into_iter().map(|op| pb::RequestOp { request: Some(op) }).collect();
    pb::TxnRequest { compare: vec![compare], success, failure: Vec::new() }
}

#[tokio::test(flavor = "multi_thread")]
async fn missing_permissions_are_logged_for_all_protocols() {
    if !require_quorate() {
        return;
    }
    let mut subject = Subject::start("--max-txn-ops=2").await;
    let channel = subject.server.channel();
    let mut kv = KvClient::new(channel.clone());
    // These are no refusals.
    kv.txn(subject.request(txn([Op::RequestPut(put("/a"))]))).await.expect("a false condition");
    kv.range(subject.request(range("health"))).await.expect_err("denied");
    let future = pb::RangeRequest { revision: 99, ..range("/a") };
    kv.range(subject.request(future)).await.expect_err("a future revision");
    kv.put(subject.request(put(""))).await.expect_err("an invalid request");

    // Each request has its own prefix, because the logs only count further refusals in one.
    kv.put(subject.request(put("one/"))).await.expect_err("denied");
    subject.expect("Put", "permission", "put:<key:\"one/\" value_size:11>").await;
    kv.range(subject.request(range("two/"))).await.expect_err("denied");
    subject.expect("Range", "permission", "two").await;
    for op in [Op::RequestPut(put("three/a/")), Op::RequestRange(range("three/b/"))] {
        let txn = pb::TxnRequest { compare: Vec::new(), ..txn([op]) };
        kv.txn(subject.request(txn)).await.expect_err("denied");
        subject.expect("Txn", "permission", "three").await;
    }
    kv.txn(subject.request(txn([Op::RequestPut(put("compared"))]))).await.expect_err("denied");
    subject.expect("Txn", "permission", "compared").await;
    let delete = pb::DeleteRangeRequest { key: "long".repeat(9000).into(), ..Default::default() };
    kv.delete_range(subject.request(delete)).await.expect_err("denied");
    subject.expect("DeleteRange", "permission", "longlong").await;

    let create = pb::WatchCreateRequest { key: "four".into(), ..Default::default() };
    let create = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    let mut watches = WatchClient::new(channel.clone());
    let _watch = watches.watch(subject.request(stream::iter([create]))).await.expect("a stream");
    subject.expect("Watch", "permission", "four").await;

    let (name, password) = ("five".to_owned(), SECRET.to_owned());
    let add = subject.request(pb::AuthUserAddRequest { name, password, ..Default::default() });
    AuthClient::new(channel.clone()).user_add(add).await.expect_err("denied");
    subject.expect("UserAdd", "permission", "five").await;

    subject.post("kv/put", r#"{"key":"c2l4"}"#);
    subject.expect("Put", "permission", "six").await;

    let grant = subject.request(pb::LeaseGrantRequest { id: 7, ttl: 600 });
    LeaseClient::new(channel.clone()).lease_grant(grant).await.expect("a new lease");
    let lock = subject.request(LockRequest { name: "seven".into(), lease: 7 });
    LockClient::new(channel).lock(lock).await.expect_err("denied");
    subject.expect("Txn", "permission", "seven/7").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_watch_of_a_deleted_user_ends_by_default_and_is_logged() {
    if !require_quorate() {
        return;
    }
    let subject = Subject::start("--bcrypt-cost=4").await;
    let create = pb::WatchCreateRequest { key: "/watched".into(), ..Default::default() };
    let create = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    let mut watches = WatchClient::new(subject.server.channel());
    let mut watch =
        watches.watch(subject.request(stream::iter([create]))).await.unwrap().into_inner();
    assert!(!watch.message().await.unwrap().unwrap().canceled);
    let delete = with_token(&subject.root, pb::AuthUserDeleteRequest { name: "app".into() });
    AuthClient::new(subject.server.channel()).user_delete(delete).await.unwrap();
    // The new user has the same name and permissions, but has not created the watch.
    add_user(&subject.server, &subject.root, "app", "other").await;
    let grant = pb::AuthUserGrantRoleRequest { user: "app".into(), role: "app".into() };
    let grant = with_token(&subject.root, grant);
    AuthClient::new(subject.server.channel()).user_grant_role(grant).await.unwrap();
    let ended = tokio::time::timeout(TIMEOUT, watch.message()).await.unwrap().unwrap_err();
    assert_eq!(ended.message(), "etcdserver: permission denied");
    let line = &lines(&subject.server, REFUSAL, 1).await[0];
    assert_eq!(line["user"], "app");
    assert!(line["request"].as_str().unwrap().contains("/watched"), "{line}");
    audit::wait_for(&subject.server, |audited| audited["error"] == line["error"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn sizes_leases_and_limits_are_logged() {
    if !require_quorate() {
        return;
    }
    let mut subject = Subject::start("--max-request-bytes=10000").await;
    let mut kv = KvClient::new(subject.server.channel());
    kv.put(subject.request(large_put("/large", 20_000))).await.expect_err("too large");
    subject.expect("Put", "size", "/large").await;
    kv.put(subject.request(large_put("/unread", 600_000))).await.expect_err("too large");
    subject.expect("Put", "size", "").await;
    for bytes in [900_000, 2_000_000] {
        subject.post("kv/put", &format!(r#"{{"value":"{}"}}"#, "A".repeat(bytes)));
        subject.expect("Put", "size", "").await;
    }
    let many = txn(vec![Op::RequestRange(range("/many")); 200]);
    kv.txn(subject.request(many)).await.expect_err("too many operations");
    subject.expect("Txn", "size", "/many").await;

    let leased = pb::PutRequest { lease: 9, ..put("/leased") };
    kv.put(subject.request(leased)).await.expect_err("no such lease");
    subject.expect("Put", "lease", "/leased").await;
    let mut leases = LeaseClient::new(subject.server.channel());
    let revoke = subject.request(pb::LeaseRevokeRequest { id: 0xabc });
    leases.lease_revoke(revoke).await.expect_err("no such lease");
    subject.expect("LeaseRevoke", "lease", "abc").await;
    let renewal = subject.request(stream::iter([pb::LeaseKeepAliveRequest { id: 0xabc }]));
    let _renewals = leases.lease_keep_alive(renewal).await.expect("a stream");
    subject.expect("LeaseKeepAlive", "lease", "abc").await;

    for (target, limit, key) in
        [("prefix//full/", "bytes=1", "/full/a"), ("user/app", "request-rate=0", "/any")]
    {
        let rule =
            pb::PutRequest { value: limit.into(), ..put(&format!("__quorate/limits/{target}")) };
        kv.put(with_token(&subject.root, rule)).await.expect("a valid rule");
        let deadline = Instant::now() + TIMEOUT;
        while kv.put(subject.request(put(key))).await.is_ok() {
            assert!(Instant::now() < deadline, "the rule has no effect");
        }
        subject.expect("Put", "limit", key).await;
    }
    kv.range(subject.request(range("/read"))).await.expect_err("no requests");
    subject.expect("Range", "limit", "/read").await;
    subject.post("lease/grant", r#"{"TTL":77}"#);
    subject.expect("LeaseGrant", "limit", "77").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_quota_has_one_warning_for_each_crossing() {
    if !require_quorate() {
        return;
    }
    let mut subject = Subject::start("--quota-backend-bytes=4000000").await;
    let mut kv = KvClient::new(subject.server.channel());
    let mut revision = 0;
    for _ in 0..34 {
        let response = kv.put(subject.request(large_put("/same", 100_000))).await;
        revision =
            response.expect("there is space").into_inner().header.expect("a header").revision;
    }
    let hint = |line: &Value| line["hint"].as_str().expect("a hint").to_owned();
    let warnings = lines(&subject.server, QUOTA_WARNING, 1).await;
    assert!(hint(&warnings[0]).starts_with("the history fills it"), "{warnings:?}");
    // The member checks its size five times in a second.
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(lines(&subject.server, QUOTA_WARNING, 1).await.len(), 1);

    let compaction = pb::CompactionRequest { revision, physical: true };
    kv.compact(with_token(&subject.root, compaction)).await.expect("a compaction");
    let mut maintenance = pb::maintenance_client::MaintenanceClient::new(subject.server.channel());
    let defragment = with_token(&subject.root, pb::DefragmentRequest {});
    maintenance.defragment(defragment).await.expect("a defragmentation");
    tokio::time::sleep(Duration::from_secs(1)).await;
    for key in 0..33 {
        let put = subject.request(large_put(&format!("/{key}"), 100_000));
        kv.put(put).await.expect("there is space");
    }
    let warnings = lines(&subject.server, QUOTA_WARNING, 2).await;
    assert!(hint(&warnings[1]).starts_with("the current keys fill it"), "{warnings:?}");

    kv.put(subject.request(large_put("/last", 1_000_000))).await.expect_err("the store is full");
    subject.expect("Put", "limit", "/last").await;
}
