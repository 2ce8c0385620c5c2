//! Bugs in authentication and permission checks that etcd has fixed since 3.4, by the names of their advisories and
//! pull requests. Both servers must behave like the fixed versions.
//!
//! Some are tested elsewhere: #15677 (tokens without a name or a revision) in `tests/interop` (`tokens`), #14649
//! (permissions received in a snapshot) in `tests/process` (`logins`), and GHSA-6vch-q96h-7gc3 (a handshake that never
//! completes) in `crates/net` (`listening`). Bugs in clients are not included.

use super::scenario::{PASSWORD, Scenario, compare_servers, with_token};
use api::authpb::{Permission, UserAddOptions};
use api::etcdserverpb as pb;
use api::etcdserverpb::cluster_client::ClusterClient;
use api::etcdserverpb::kv_client::KvClient;
use api::etcdserverpb::lease_client::LeaseClient;
use api::etcdserverpb::request_op::Request as Op;
use api::etcdserverpb::watch_request::RequestUnion;
use bytes::Bytes;
use process::{Cluster, Options, Program, TIMEOUT, subject};
use prost::Message;
use quorate_differential::permissions::call_as_text;
use std::time::{Duration, Instant};

/// The user that sends a request.
#[derive(Clone, Copy)]
enum Caller {
    Anonymous,
    /// Can read and write `b`, and write `w`.
    RangeUser,
    Root,
}

use Caller::{Anonymous, RangeUser, Root};

/// Expected parts of responses.
const DENIED: &str = "etcdserver: permission denied";
const EMPTY_USER: &str = "etcdserver: user name is empty";
const SUCCESS: &str = "Ok";
const UNHEALTHY: &str = "etcdserver: unhealthy cluster";

fn message(message: &impl Message) -> Bytes {
    message.encode_to_vec().into()
}

fn txn(op: Op) -> pb::TxnRequest {
    pb::TxnRequest { success: vec![pb::RequestOp { request: Some(op) }], ..Default::default() }
}

fn put(key: &'static str, lease: i64) -> pb::PutRequest {
    pb::PutRequest { key: key.into(), lease, ..Default::default() }
}

/// Name, caller, method, request, and a part of the expected response.
type Case = (&'static str, Caller, &'static str, Bytes, &'static str);

fn cases() -> Vec<Case> {
    [requests_about_keys(), maintenance_requests(), invalid_requests()].concat()
}

/// The key `a` is attached to lease 5.
fn requests_about_keys() -> Vec<Case> {
    let missing_check = "GHSA-q8m4-xhhv-38mg: a request without a permission check";
    let nested = txn(Op::RequestTxn(txn(Op::RequestPut(put("a", 0)))));
    let compaction = pb::CompactionRequest { revision: 2, physical: false };
    let watch =
        pb::WatchCreateRequest { key: "b".into(), range_end: "\0".into(), ..<_>::default() };
    let watch = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(watch)) };
    let delete = pb::DeleteRangeRequest { key: "w".into(), prev_kv: true, ..Default::default() };
    let returns_previous = pb::PutRequest { prev_kv: true, ..put("w", 0) };
    vec![
        (missing_check, Anonymous, "/etcdserverpb.Cluster/MemberList", Bytes::new(), EMPTY_USER),
        (missing_check, Anonymous, "/etcdserverpb.Maintenance/Alarm", Bytes::new(), EMPTY_USER),
        (
            missing_check,
            Anonymous,
            "/etcdserverpb.Lease/LeaseGrant",
            message(&pb::LeaseGrantRequest { ttl: 100, id: 0 }),
            EMPTY_USER,
        ),
        (
            missing_check,
            Anonymous,
            "/etcdserverpb.Lease/LeaseRevoke",
            message(&pb::LeaseRevokeRequest { id: 404 }),
            EMPTY_USER,
        ),
        (missing_check, Anonymous, "/etcdserverpb.Lease/LeaseLeases", Bytes::new(), EMPTY_USER),
        (missing_check, RangeUser, "/etcdserverpb.KV/Compact", message(&compaction), DENIED),
        (
            "GHSA-rfx7-8w68-q57q: a nested transaction",
            RangeUser,
            "/etcdserverpb.KV/Txn",
            message(&nested),
            DENIED,
        ),
        (
            "GHSA-x35m-3gp4-4fh5: a lease in a transaction",
            RangeUser,
            "/etcdserverpb.KV/Txn",
            message(&txn(Op::RequestPut(put("b", 5)))),
            DENIED,
        ),
        (
            "GHSA-x35m-3gp4-4fh5: the previous value of a put in a transaction",
            RangeUser,
            "/etcdserverpb.KV/Txn",
            message(&txn(Op::RequestPut(returns_previous))),
            DENIED,
        ),
        (
            "GHSA-x35m-3gp4-4fh5: the previous value of a deletion in a transaction",
            RangeUser,
            "/etcdserverpb.KV/Txn",
            message(&txn(Op::RequestDeleteRange(delete))),
            DENIED,
        ),
        (
            "GHSA-xg4h-6gfc-h4m8: a watcher of all keys from a permitted one on",
            RangeUser,
            "/etcdserverpb.Watch/Watch",
            message(&watch),
            DENIED,
        ),
    ]
}

fn maintenance_requests() -> Vec<Case> {
    let lease_keys = pb::LeaseTimeToLiveRequest { id: 5, keys: true };
    vec![
        (
            "#14663: maintenance",
            RangeUser,
            "/etcdserverpb.Maintenance/Snapshot",
            Bytes::new(),
            DENIED,
        ),
        ("#14663: maintenance", RangeUser, "/etcdserverpb.Maintenance/Hash", Bytes::new(), DENIED),
        (
            "#14663: maintenance",
            RangeUser,
            "/etcdserverpb.Maintenance/HashKV",
            Bytes::new(),
            DENIED,
        ),
        (
            "#14663: maintenance",
            RangeUser,
            "/etcdserverpb.Maintenance/Defragment",
            Bytes::new(),
            DENIED,
        ),
        (
            "#14663: maintenance",
            Anonymous,
            "/etcdserverpb.Maintenance/Status",
            Bytes::new(),
            EMPTY_USER,
        ),
        (
            "#15814: keys of a lease",
            RangeUser,
            "/etcdserverpb.Lease/LeaseTimeToLive",
            message(&lease_keys),
            DENIED,
        ),
    ]
}

fn invalid_requests() -> Vec<Case> {
    let grant_permission =
        |perm| pb::AuthRoleGrantPermissionRequest { name: "guest".to_owned(), perm };
    let permission = |key: &'static str, end: &'static str| Permission {
        perm_type: 2,
        key: key.into(),
        range_end: end.into(),
    };
    let without_options = pb::AuthUserAddRequest {
        name: "plain".to_owned(),
        password: PASSWORD.to_owned(),
        ..Default::default()
    };
    let login = pb::AuthenticateRequest { name: "locked".to_owned(), password: String::new() };
    vec![
        (
            "#15621: a range without keys",
            Root,
            "/etcdserverpb.Auth/RoleGrantPermission",
            message(&grant_permission(Some(permission("b", "a")))),
            "etcdserver: invalid auth management",
        ),
        (
            "#13086: a grant without a permission",
            Root,
            "/etcdserverpb.Auth/RoleGrantPermission",
            message(&grant_permission(None)),
            "etcdserver: permission not given",
        ),
        (
            "#10907: a role without a name",
            Root,
            "/etcdserverpb.Auth/RoleAdd",
            Bytes::new(),
            "etcdserver: role name is empty",
        ),
        (
            "#11418: a user without options",
            Root,
            "/etcdserverpb.Auth/UserAdd",
            message(&without_options),
            SUCCESS,
        ),
        (
            "#20802: the status without a user",
            Anonymous,
            "/etcdserverpb.Auth/AuthStatus",
            Bytes::new(),
            SUCCESS,
        ),
        (
            "#9817: a login of a user without a password",
            Anonymous,
            "/etcdserverpb.Auth/Authenticate",
            message(&login),
            "password was given for no password user",
        ),
    ]
}

#[test]
fn fixed_permission_bugs_stay_fixed() {
    compare_servers("fixed bugs", &Options::without_sync(), async |mut scenario, _| {
        let token = scenario.add_user_with_range("guest", "b", "").await;
        let permission = Permission { perm_type: 1, key: "w".into(), range_end: "".into() };
        let name = "guest".to_owned();
        let grant = pb::AuthRoleGrantPermissionRequest { name, perm: Some(permission) };
        scenario.auth().role_grant_permission(scenario.as_root(grant)).await.unwrap();
        let locked = pb::AuthUserAddRequest {
            name: "locked".to_owned(),
            options: Some(UserAddOptions { no_password: true }),
            ..Default::default()
        };
        scenario.auth().user_add(scenario.as_root(locked)).await.unwrap();
        let grant = scenario.as_root(pb::LeaseGrantRequest { ttl: 1000, id: 5 });
        LeaseClient::new(scenario.channel.clone()).lease_grant(grant).await.unwrap();
        scenario.put("a", "1", 5).await;
        for (name, caller, path, request, expected) in cases() {
            let token = match caller {
                Anonymous => "",
                RangeUser => &token,
                Root => &scenario.root,
            };
            let result = call_as_text(&scenario.channel, path, request, token).await;
            assert!(result.contains(expected), "{name}: {path}: {result}");
            scenario.lines.push(format!("{name}: {path}"));
        }
        scenario.auth().auth_disable(scenario.as_root(pb::AuthDisableRequest {})).await.unwrap();
        let put = message(&put("a", 0));
        let result = call_as_text(&scenario.channel, "/etcdserverpb.KV/Put", put, "unknown").await;
        assert!(
            result.contains(SUCCESS),
            "#16240: a token while authentication is disabled: {result}"
        );
        scenario.lines
    });
}

fn visit_files(folder: &std::path::Path, visit: &mut impl FnMut(&[u8])) {
    for entry in std::fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            visit_files(&path, visit);
        } else {
            visit(&std::fs::read(path).unwrap());
        }
    }
}

/// CVE-2021-28235, #11943, #20943, #21993.
#[test]
fn secrets_are_in_no_log_and_no_file() {
    let options = Options::without_sync().flag("--log-level=debug");
    compare_servers("secrets", &options, async |mut scenario, server| {
        let token = scenario.add_user_with_range("guest", "b", "").await;
        let put = with_token(&token, put("b", 0));
        KvClient::new(scenario.channel.clone()).put(put).await.unwrap();
        // The real etcd waits for the log index after the dot, so it must remain valid.
        let invalid_token = format!("x{token}");
        let read = pb::RangeRequest { key: "b".into(), ..Default::default() };
        let error =
            KvClient::new(scenario.channel.clone()).range(with_token(&invalid_token, read)).await;
        scenario.record("an invalid token", error.map(drop));
        let change = pb::AuthUserChangePasswordRequest {
            name: "guest".to_owned(),
            password: format!("{PASSWORD} too"),
            ..Default::default()
        };
        scenario.auth().user_change_password(scenario.as_root(change)).await.unwrap();
        server.terminate();
        server.wait_for_exit();
        let log = server.log();
        assert!(log.lines().any(|line| line.contains(r#""level":"debug""#)), "{log}");
        for (secret, name) in
            [(PASSWORD, "a password"), (&token, "a token"), (&invalid_token, "an invalid token")]
        {
            let is_logged = log.contains(secret);
            assert!(!is_logged || !server.program().is_quorate(), "{name} is in the log: {log}");
            scenario.lines.push(format!("{name} in the log: {is_logged}"));
        }
        let mut is_in_file = false;
        visit_files(&server.data_dir(), &mut |file: &[u8]| {
            is_in_file |= file.windows(PASSWORD.len()).any(|bytes| bytes == PASSWORD.as_bytes());
        });
        assert!(!is_in_file, "{}: a password is in a file", server.program().name);
        scenario.lines
    });
}

/// Users are loaded at startup (#14410, #13946), and old entries are not applied to them again (#11652). Leases expire
/// even if no user has logged in (#13205).
#[test]
fn users_survive_a_restart() {
    compare_servers("restart", &Options::without_sync(), async |mut scenario, server| {
        scenario.add_user_with_range("guest", "b", "").await;
        scenario.put("without a lease", "1", 0).await;
        loop {
            let grant = scenario.as_root(pb::LeaseGrantRequest { ttl: 1, id: 5 });
            LeaseClient::new(scenario.channel.clone()).lease_grant(grant).await.unwrap();
            match KvClient::new(scenario.channel.clone()).put(scenario.as_root(put("b", 5))).await {
                Ok(_) => break,
                // On a busy machine, the lease may expire before the key is attached to it.
                Err(error) => assert_eq!(error.message(), api::Error::LeaseNotFound.text()),
            }
        }
        let revision = async |scenario: &Scenario| {
            let status = scenario.auth().auth_status(pb::AuthStatusRequest {}).await;
            status.unwrap().into_inner().auth_revision
        };
        let revision_before = revision(&scenario).await;
        server.kill();
        server.restart();
        scenario.channel = server.channel();
        assert_eq!(revision(&scenario).await, revision_before, "{}", server.program().name);
        let read = || pb::RangeRequest { key: "b".into(), ..Default::default() };
        let mut kv = KvClient::new(scenario.channel.clone());
        scenario.record("without a token", kv.range(read()).await.map(drop));
        // The old token may still be valid, because the log entry with the login may be applied again.
        let token = scenario.log_in("guest").await.unwrap();
        scenario.record("with a new token", kv.range(with_token(&token, read())).await.map(drop));
        let forbidden = || pb::RangeRequest { key: "without a lease".into(), ..Default::default() };
        scenario
            .record("a forbidden key", kv.range(with_token(&token, forbidden())).await.map(drop));
        let root = scenario.log_in("root").await.unwrap();
        let response = kv.range(with_token(&root, forbidden())).await.unwrap().into_inner();
        assert_eq!(response.count, 1, "{} has lost a key", server.program().name);
        let deadline = Instant::now() + TIMEOUT;
        while kv.range(with_token(&token, read())).await.unwrap().into_inner().count > 0 {
            assert!(Instant::now() < deadline, "the lease does not expire: {}", server.log());
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        scenario.lines
    });
}

/// Unused tokens expire. The test needs many tokens, because each use of a token renews it.
#[test]
fn unused_tokens_expire() {
    const TOKENS: usize = 400;
    let options = Options::without_sync().flag("--auth-token-ttl=1");
    compare_servers("expired", &options, async |mut scenario, server| {
        scenario.add_user_with_range("guest", "b", "").await;
        let mut tokens = Vec::new();
        for _ in 0..TOKENS {
            tokens.push(scenario.log_in("guest").await.unwrap());
        }
        let mut kv = KvClient::new(scenario.channel.clone());
        for token in tokens {
            let read = pb::RangeRequest { key: "b".into(), ..Default::default() };
            if let Err(error) = kv.range(with_token(&token, read)).await {
                scenario.record::<()>("an expired token", Err(error));
                return scenario.lines;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        panic!("no token has expired: {}", server.log());
    });
}

/// #20874: when a follower forwarded a promotion, etcd's leader did not know which user had requested it.
#[test]
fn followers_check_permissions_for_promotions() {
    let programs = [Program::current_etcd(), Some(subject())];
    for program in programs.into_iter().flatten() {
        let cluster = Cluster::start(&[program.clone(), program], &Options::without_sync());
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            cluster.transfer_leadership(0).await;
            let channel = cluster.members[1].channel();
            let mut members = ClusterClient::new(channel.clone());
            let peer_urls = vec!["http://127.0.0.1:1".to_owned()];
            let add = pb::MemberAddRequest { peer_urls, is_learner: true };
            // Members count as healthy only after they have been connected for a while.
            let deadline = Instant::now() + TIMEOUT;
            let added = loop {
                match members.member_add(add.clone()).await {
                    Err(status) if status.message() == UNHEALTHY && Instant::now() < deadline => {
                        tokio::time::sleep(Duration::from_millis(100)).await;
                    }
                    added => break added.unwrap().into_inner(),
                }
            };
            let id = added.member.unwrap().id;
            let scenario = Scenario::start(channel).await;
            let token = scenario.add_user_with_range("guest", "b", "").await;
            let mut promote = async |token: &str| {
                let request = with_token(token, pb::MemberPromoteRequest { id });
                members.member_promote(request).await.unwrap_err().message().to_owned()
            };
            assert_eq!(promote(&token).await, DENIED);
            let text = "etcdserver: can only promote a learner member which is in sync with leader";
            assert_eq!(promote(&scenario.root).await, text);
        });
    }
}
