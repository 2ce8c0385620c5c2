//! Users and roles in mixed clusters: all members grant a user the same access, and store the same data.

use api::authpb::Permission;
use api::etcdserverpb as pb;
use api::etcdserverpb::auth_client::AuthClient;
use api::etcdserverpb::kv_client::KvClient;
use api::etcdserverpb::lease_client::LeaseClient;
use api::etcdserverpb::maintenance_client::MaintenanceClient;
use api::etcdserverpb::request_op::Request as Op;
use differential::Load;
use differential::generator::with_users;
use futures_util::future::join_all;
use process::users::{ROOT_PASSWORD, enable};
use process::{Cluster, Options, Program, Rng, Server, TIMEOUT, subject};
use std::time::{Duration, Instant};
use tonic::{Request, Status};

/// The positions of the Quorate member and of an etcd member.
const QUORATE: usize = 0;
const ETCD: usize = 1;

/// The number of permissions of a role. With more than twelve, the order of equal elements depends on Go's sort.
const PERMISSIONS: u64 = 60;

/// The number of random requests after authentication is enabled.
const REQUESTS: u64 = 200;

fn with_token<T>(token: &str, message: T) -> Request<T> {
    let mut request = Request::new(message);
    if !token.is_empty() {
        request.metadata_mut().insert("token", token.parse().unwrap());
    }
    request
}

async fn add_user(member: &Server, name: &str) {
    let (name, password) = (name.to_owned(), "secret".to_owned());
    let add = pb::AuthUserAddRequest { name, password, ..Default::default() };
    AuthClient::new(member.channel()).user_add(add).await.unwrap();
}

async fn grant(member: &Server, user: &str, role: &str) {
    let grant = pb::AuthUserGrantRoleRequest { user: user.to_owned(), role: role.to_owned() };
    AuthClient::new(member.channel()).user_grant_role(grant).await.unwrap();
}

async fn log_in(member: &Server, name: &str) -> String {
    let (name, password) = (name.to_owned(), "secret".to_owned());
    let request = pb::AuthenticateRequest { name, password };
    AuthClient::new(member.channel()).authenticate(request).await.unwrap().into_inner().token
}

async fn put(member: &Server, token: &str, key: &str, lease: i64) -> Result<(), Status> {
    let put = pb::PutRequest { key: key.to_owned().into(), lease, ..Default::default() };
    KvClient::new(member.channel()).put(with_token(token, put)).await.map(drop)
}

/// Adds a role with random permissions for a few keys.
async fn add_role(member: &Server, rng: &mut Rng) {
    let mut auth = AuthClient::new(member.channel());
    let name = "guests".to_owned();
    auth.role_add(pb::AuthRoleAddRequest { name: name.clone() }).await.unwrap();
    for _ in 0..PERMISSIONS {
        let key: i32 = rng.below(5);
        let range_end =
            [String::new(), "\0".to_owned(), format!("k{}", key + 1 + rng.below(20_i32))];
        let perm = Permission {
            perm_type: rng.below(3),
            key: format!("k{key}").into(),
            range_end: range_end[rng.below(3_usize)].clone().into(),
        };
        let grant = pb::AuthRoleGrantPermissionRequest { name: name.clone(), perm: Some(perm) };
        // All members reject a range that ends before its start.
        let _ = auth.role_grant_permission(grant).await;
    }
}

/// Waits until all members have the same data in all buckets.
async fn wait_for_equal_databases(cluster: &Cluster, token: &str) {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let mut hashes = Vec::new();
        for member in &cluster.members {
            let mut maintenance = MaintenanceClient::new(member.channel());
            let hash = maintenance.hash(with_token(token, pb::HashRequest {})).await;
            hashes.push(
                hash.map(|response| response.into_inner().hash).map_err(|error| error.to_string()),
            );
        }
        if hashes[0].is_ok() && hashes.iter().all(|hash| *hash == hashes[0]) {
            return;
        }
        assert!(Instant::now() < deadline, "the members differ: {hashes:?}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Returns the code and message of the error, or an empty string after success.
fn outcome<T>(result: Result<T, Status>) -> String {
    result.map_or_else(|error| format!("{:?} {}", error.code(), error.message()), |_| String::new())
}

/// Sends a read, a write, a transaction and a deletion. Returns the outcome of each.
async fn call_all(member: &Server, token: &str, key: &str, range_end: &str) -> [String; 4] {
    let mut kv = KvClient::new(member.channel());
    let (key, range_end) = (key.to_owned(), range_end.to_owned());
    let range = pb::RangeRequest {
        key: key.clone().into(),
        range_end: range_end.clone().into(),
        ..Default::default()
    };
    let delete = pb::DeleteRangeRequest {
        key: key.clone().into(),
        range_end: range_end.into(),
        prev_kv: true,
    };
    let read =
        pb::RequestOp { request: Some(pb::request_op::Request::RequestRange(range.clone())) };
    let txn = pb::TxnRequest { success: vec![read], ..Default::default() };
    let put = put(member, token, &key, 0).await;
    [
        outcome(kv.range(with_token(token, range)).await),
        outcome(put),
        outcome(kv.txn(with_token(token, txn)).await),
        outcome(kv.delete_range(with_token(token, delete)).await),
    ]
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_members_enforce_the_same_permissions() {
    let Some(etcd) = Program::etcd("3.7.5") else { return };
    let programs = [subject(), etcd.clone(), etcd];
    let cluster = Cluster::start(&programs, &Options::without_sync().with_rare_elections());
    let (quorate, etcd) = (&cluster.members[QUORATE], &cluster.members[ETCD]);
    let mut rng = Rng::new(7);
    // Send the requests to different members.
    for (member, user, role) in [(etcd, "root", "root"), (quorate, "guest", "guests")] {
        add_user(member, user).await;
        if role == "guests" {
            add_role(member, &mut rng).await;
        }
        grant(member, user, role).await;
    }
    put(quorate, "", "k1", 0)
        .await
        .expect("a put without a user succeeds before authentication is enabled");
    wait_for_equal_databases(&cluster, "").await;
    cluster.transfer_leadership(QUORATE).await;
    AuthClient::new(quorate.channel()).auth_enable(pb::AuthEnableRequest {}).await.unwrap();

    // A token of one member is valid at all members.
    let root = log_in(etcd, "root").await;
    let guest = log_in(quorate, "guest").await;
    let mut rejected = 0;
    for _ in 0..REQUESTS {
        let (key, end) = (rng.below(30_u64), rng.below(30_u64));
        let end = if rng.one_in(2) { format!("k{end}") } else { String::new() };
        let tokens = [&*guest, &*guest, &*root, "", "wrong", "wrong.1"];
        let token = tokens[rng.below(tokens.len())];
        let (key, token) = (format!("k{key}"), token);
        let [from_quorate, from_etcd] =
            [call_all(quorate, token, &key, &end).await, call_all(etcd, token, &key, &end).await];
        assert_eq!(from_quorate, from_etcd, "{token:?} {key} {end}");
        rejected += usize::from(from_quorate.iter().any(|outcome| !outcome.is_empty()));
    }
    assert!(0 < rejected, "no request was rejected");

    // Leases expire even though writes require a user.
    loop {
        let lease = pb::LeaseGrantRequest { ttl: 1, id: 5 };
        LeaseClient::new(quorate.channel()).lease_grant(with_token(&root, lease)).await.unwrap();
        match put(etcd, &root, "leased", 5).await {
            Ok(()) => break,
            // On a busy machine, the lease may expire before the key is attached to it.
            Err(error) => assert_eq!(error.message(), api::Error::LeaseNotFound.text()),
        }
    }
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let read = pb::RangeRequest { key: "leased".into(), ..Default::default() };
        let found = KvClient::new(etcd.channel()).range(with_token(&root, read)).await.unwrap();
        if found.into_inner().count == 0 {
            break;
        }
        assert!(Instant::now() < deadline, "the lease does not expire: {}", quorate.log());
    }
    wait_for_equal_databases(&cluster, &root).await;
    let mut auth = AuthClient::new(quorate.channel());
    auth.auth_disable(with_token(&root, pb::AuthDisableRequest {})).await.unwrap();
    wait_for_equal_databases(&cluster, "").await;
    put(quorate, "", "k1", 0)
        .await
        .expect("a put without a user succeeds after authentication is disabled");
}

/// A bcrypt hash of "abc" followed by two line breaks, as printed by `htpasswd`, in base64 with a line break, as
/// printed by `base64`.
const HASHED: &str =
    "JDJ5JDA0JE05ZFZWMUYxbFp4LkxsSnduWGE2V09zM1NESVptd0VQN09u\nMHJKRkduYmlIWGROYy51aFRDCgo=\n";

/// Returns a transaction that puts a key. Its other branch has `levels` nested transactions.
fn nested(levels: usize) -> pb::TxnRequest {
    let op = |request| vec![pb::RequestOp { request: Some(request) }];
    let put = || op(Op::RequestPut(pb::PutRequest { key: "k".into(), ..Default::default() }));
    let mut failure = put();
    for _ in 0..levels {
        failure = op(Op::RequestTxn(pb::TxnRequest { failure, ..Default::default() }));
    }
    pb::TxnRequest { success: put(), failure, ..Default::default() }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unusual_requests_of_older_members_are_applied_by_all_members() {
    let Some(etcd) = Program::etcd("3.5.1") else { return };
    let programs = [subject(), etcd.clone(), etcd];
    let cluster = Cluster::start(
        &programs,
        &Options::without_sync().with_rare_elections().flag("--bcrypt-cost=4"),
    );
    let (quorate, etcd) = (&cluster.members[QUORATE], &cluster.members[ETCD]);
    add_user(etcd, "ann").await;
    let hashed_password = HASHED.to_owned();
    let change = pb::AuthUserChangePasswordRequest {
        name: "ann".to_owned(),
        hashed_password,
        ..Default::default()
    };
    AuthClient::new(etcd.channel()).user_change_password(change).await.unwrap();
    KvClient::new(etcd.channel()).txn(nested(100)).await.unwrap();
    cluster.equal_hashes().await;
    enable(quorate).await;
    for member in &cluster.members {
        process::users::log_in(member, "ann", "abc").await.expect("the password is correct");
    }
}

/// Members of etcd 3.5 check no permissions while an alarm is active.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_without_permission_changes_no_member_during_an_alarm() {
    let Some(etcd) = Program::etcd("3.5.1") else { return };
    let programs = [subject(), etcd.clone(), etcd];
    let cluster = Cluster::start(
        &programs,
        &Options::without_sync().with_rare_elections().flag("--bcrypt-cost=4"),
    );
    let quorate = &cluster.members[QUORATE];
    put(quorate, "", "k1", 0).await.unwrap();
    add_user(quorate, "ann").await;
    let root = enable(quorate).await;
    let ann = log_in(quorate, "ann").await;
    let no_space = pb::AlarmRequest { action: 1, member_id: 5, alarm: 1 };
    MaintenanceClient::new(quorate.channel()).alarm(with_token(&root, no_space)).await.unwrap();
    let delete = pb::DeleteRangeRequest { key: "k1".into(), ..Default::default() };
    let deleted = KvClient::new(quorate.channel()).delete_range(with_token(&ann, delete)).await;
    assert!(outcome(deleted).contains("permission denied"));
    for member in &cluster.members {
        // Compat: 3.5.1 issues another token for the same login than later releases.
        let root = process::users::log_in(member, "root", ROOT_PASSWORD).await.unwrap();
        let read = pb::RangeRequest { key: "k1".into(), ..Default::default() };
        let found = KvClient::new(member.channel()).range(with_token(&root, read)).await.unwrap();
        assert_eq!(found.into_inner().count, 1, "{}", member.name());
    }
}

/// The number of steps in a program, and the number of programs that each client runs.
const PROGRAM_STEPS: usize = 400;
const PROGRAMS: u64 = 3;

/// Each member has its own client, and all of them change the same users and roles.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn permission_changes_under_load_reach_all_members() {
    let Some(etcd) = Program::etcd("3.7.5") else { return };
    let programs = [subject(), etcd.clone(), etcd];
    let options = Options::without_sync().with_rare_elections().flag("--bcrypt-cost=4");
    let cluster = Cluster::start(&programs, &options);
    let runs = (0..).zip(&cluster.members).map(|(index, member)| async move {
        let mut load = Load::connect(member.channel()).await.unwrap();
        for program in 0..PROGRAMS {
            // Ignore timeouts: such a request may have succeeded, and the databases are compared later.
            let _ = load.run(&with_users(index * PROGRAMS + program, PROGRAM_STEPS)).await;
        }
        (load.requests, load.rejected)
    });
    let results = join_all(runs).await;
    let rejected: u64 = results.iter().map(|(_, rejected)| rejected).sum();
    let requests: u64 = results.iter().map(|(requests, _)| requests).sum();
    assert!(0 < rejected && rejected < requests, "{rejected} of {requests} were rejected");
    // The last program may have left authentication enabled.
    let login = pb::AuthenticateRequest { name: "root".into(), password: "secret".into() };
    let mut auth = AuthClient::new(cluster.members[QUORATE].channel());
    if let Ok(root) = auth.authenticate(login).await {
        let disable = with_token(&root.into_inner().token, pb::AuthDisableRequest {});
        auth.auth_disable(disable).await.unwrap();
    }
    wait_for_equal_databases(&cluster, "").await;
    testkit::figures::note(
        "users",
        format!("{requests} requests, {rejected} rejected, equal data at all members"),
    );
}
