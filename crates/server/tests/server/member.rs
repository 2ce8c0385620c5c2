//! Tests of a single member: its requests, and its state after a restart.

use api::authpb::UserAddOptions;
use api::etcdserverpb::{
    AlarmRequest, AlarmType, AuthEnableRequest, AuthRoleAddRequest, AuthUserAddRequest,
    AuthUserGrantRoleRequest, CompactionRequest, DeleteRangeRequest, InternalRaftRequest,
    LeaseGrantRequest, PutRequest, TxnRequest, alarm_request::AlarmAction,
};
use apply::Reply;
use mvcc::{RangeQuery, Read as _};
use quorate_server::config::{BootstrapConfig, PeerConfig, RaftConfig, RequestConfig, StoreConfig};
use quorate_server::{
    Config, Credentials, Error, Fatal, Server, WatchItem, WatchOptions, WatchStream,
};
use std::future::poll_fn;
use std::path::Path;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, sync_channel};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Wake, Waker};
use std::time::{Duration, Instant};

fn config(dir: &Path) -> Config {
    Config {
        data_dir: dir.to_owned(),
        raft: RaftConfig { heartbeat_interval: Duration::from_millis(20), ..<_>::default() },
        ..Config::default()
    }
}

async fn start(config: &Config) -> Server {
    let server = Server::start(config.clone()).await.expect("it starts");
    assert!(server.ready().await);
    server
}

fn put(key: &str, value: &str) -> InternalRaftRequest {
    let put = PutRequest {
        key: key.as_bytes().to_vec().into(),
        value: value.as_bytes().to_vec().into(),
        ..PutRequest::default()
    };
    InternalRaftRequest { put: Some(put), ..InternalRaftRequest::default() }
}

/// Returns the keys and values that a linearizable read of all keys finds.
async fn all(server: &Server) -> Vec<(String, String)> {
    server.linearizable().await.expect("it leads");
    let query = RangeQuery { key: "\0".into(), range_end: "\0".into(), ..RangeQuery::default() };
    let range = server.view().range(&query).expect("the present can be read");
    let text = |bytes: &bytes::Bytes| String::from_utf8_lossy(bytes).into_owned();
    let kvs = range.records.into_iter().map(apply::decode_record);
    kvs.map(|kv| (text(&kv.key), text(&kv.value))).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn keys_survive_restarts_and_log_snapshots() {
    let dir = tempfile::tempdir().expect("a place for files");
    let config = Config {
        raft: RaftConfig {
            snapshot_count: 20,
            snapshot_catch_up_entries: 5,
            max_snapshots: 2,
            ..config(dir.path()).raft
        },
        ..config(dir.path())
    };
    let mut want = Vec::new();
    for run in 0..4 {
        let server = start(&config).await;
        assert_eq!(all(&server).await, want, "in run {run}");
        for n in 0..70 {
            let (key, value) = (format!("k{run}-{n:02}"), format!("v{n}"));
            server.propose(put(&key, &value)).await.expect("it leads");
            want.push((key, value));
        }
        assert_eq!(all(&server).await, want);
        server.stop().await;
        let stopped = server.propose(put("late", "x")).await;
        assert_eq!(stopped, Err(Error::Api(api::Error::Stopped)));
    }
    // The next start removes the files that an earlier one has left.
    let server = start(&config).await;
    let snaps = || {
        let names = std::fs::read_dir(dir.path().join("member/snap")).expect("it is there");
        let names = names.map(|entry| entry.expect("readable").file_name());
        names.filter(|name| name.to_string_lossy().ends_with(".snap")).count()
    };
    let deadline = Instant::now() + Duration::from_secs(60);
    while snaps() != 2 {
        assert!(Instant::now() < deadline, "{} are there, not two", snaps());
        tokio::task::yield_now().await;
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_expired_lease_deletes_its_keys() {
    let dir = tempfile::tempdir().expect("a place for files");
    let config = config(dir.path());
    let server = start(&config).await;
    // On a busy machine, the next steps take seconds.
    let grant = LeaseGrantRequest { id: 7, ttl: 5 };
    let lease_grant = Some(grant);
    let granted = server
        .propose(InternalRaftRequest { lease_grant, ..Default::default() })
        .await
        .expect("it leads");
    assert!(matches!(granted, Reply::LeaseGrant(granted) if granted.ttl == 5));
    let mut leased = put("leased", "x");
    leased.put.as_mut().expect("a put").lease = 7;
    server.propose(leased).await.expect("the lease is there");
    server.propose(put("other", "y")).await.expect("it leads");
    assert_eq!(server.lease_renew(7).await, Ok(5));
    assert_eq!(server.try_lease_renew(7), Some(5), "nobody else could lead");
    assert_eq!(server.try_lease_renew(8), None);
    let times = server.lease_times(7, true).await.expect("it leads").expect("it is there");
    assert_eq!(times.keys, ["leased"]);
    testkit::eventually("the lease expires", async || {
        server.leases().await.expect("it runs").is_empty()
    })
    .await;
    assert_eq!(all(&server).await, [("other".to_owned(), "y".to_owned())]);
    assert_eq!(server.lease_times(7, true).await, Ok(None));
    let result = server.lease_renew(7).await;
    assert_eq!(result, Err(Error::Api(api::Error::LeaseNotFound)));
    server.stop().await;
}

/// A waker that blocks the thread which calls it, until the other end of the channel is dropped.
struct BlockingWaker {
    until: Mutex<Receiver<()>>,
    is_blocked: AtomicBool,
}

impl Wake for BlockingWaker {
    fn wake(self: Arc<Self>) {
        self.is_blocked.store(true, Ordering::SeqCst);
        // Nothing is ever sent.
        let _ = self.until.lock().expect("no holder panics").recv();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leases_are_listed_by_the_time_at_which_they_expire() {
    let dir = tempfile::tempdir().expect("a place for files");
    let server = start(&config(dir.path())).await;
    for (id, ttl) in [(1, 500), (2, 100), (3, 300)] {
        let lease_grant = Some(LeaseGrantRequest { id, ttl });
        let request = InternalRaftRequest { lease_grant, ..Default::default() };
        server.propose(request).await.expect("it is granted");
    }
    assert_eq!(server.leases().await.expect("it runs"), [2, 3, 1]);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_renewal_waits_until_the_lease_is_granted() {
    let dir = tempfile::tempdir().expect("a place for files");
    let server = start(&config(dir.path())).await;
    let (release, released) = sync_channel(0);
    let blocking_waker =
        Arc::new(BlockingWaker { until: Mutex::new(released), is_blocked: AtomicBool::new(false) });
    let waker = Waker::from(Arc::clone(&blocking_waker));
    // The apply stage blocks when it wakes the task that waits for its response. If it has
    // responded before the task was waiting, try again. After many attempts, tokio's
    // budget would wake this task from its own thread, which would then block forever.
    let mut leases = Box::pin(tokio::task::unconstrained(server.leases()));
    while leases.as_mut().poll(&mut Context::from_waker(&waker)).is_ready() {
        leases = Box::pin(tokio::task::unconstrained(server.leases()));
    }
    let deadline = Instant::now() + Duration::from_secs(20);
    while !blocking_waker.is_blocked.load(Ordering::SeqCst) {
        assert!(Instant::now() < deadline, "it answers");
        tokio::task::yield_now().await;
    }
    let before = server.status().committed;
    let lease_grant = Some(LeaseGrantRequest { id: 9, ttl: 60 });
    server.submit(InternalRaftRequest { lease_grant, ..Default::default() }, Box::new(drop));
    while server.status().committed == before {
        assert!(Instant::now() < deadline, "the log goes on");
        tokio::task::yield_now().await;
    }
    let mut renewed = pin!(server.lease_renew(9));
    let waits = poll_fn(|cx| Poll::Ready(renewed.as_mut().poll(cx).is_pending())).await;
    assert!(waits, "it is committed and not applied");
    drop(release);
    assert_eq!(renewed.await, Ok(60));
    server.stop().await;
}

async fn next(stream: &mut WatchStream) -> Option<WatchItem> {
    let next = tokio::time::timeout(Duration::from_secs(20), stream.next()).await;
    next.expect("the response arrives in time")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_watch_stream_sends_events() {
    let dir = tempfile::tempdir().expect("a place for files");
    let server = start(&config(dir.path())).await;
    let mut stream = server.watch_stream();
    stream.handle().commands().create(WatchOptions { key: "k".into(), ..Default::default() });
    assert!(matches!(next(&mut stream).await, Some(WatchItem::Created { watch_id: 0, .. })));
    // Together, these events exceed the limit for a client that does not read.
    let large = "v".repeat(600 << 10);
    for revision in 2..5 {
        server.propose(put("k", &large)).await.expect("it leads");
        let item = next(&mut stream).await;
        assert!(matches!(item, Some(WatchItem::Events { revision: its, .. }) if its == revision));
    }
    server.stop().await;
    assert!(next(&mut stream).await.is_none());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn raft_status_is_reported_as_json() {
    let dir = tempfile::tempdir().expect("a place for files");
    let server = start(&config(dir.path())).await;
    assert!(server.has_leader());
    let status = server.raft_status_json().await.expect("it runs");
    let status: serde_json::Value = serde_json::from_str(&status).expect("JSON");
    let id = format!("{:x}", server.id());
    assert_eq!((&status["lead"], &status["vote"]), (&status["id"], &status["id"]));
    assert_eq!(status["id"], id.as_str());
    assert_eq!(status["raftState"], "StateLeader");
    assert_eq!(status["progress"][id]["match"], status["commit"]);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn puts_are_rejected_while_the_nospace_alarm_is_active() {
    let dir = tempfile::tempdir().expect("a place for files");
    let config = Config {
        store: StoreConfig { quota_bytes: Some(64 << 10), ..config(dir.path()).store },
        ..config(dir.path())
    };
    let server = start(&config).await;
    let big = "x".repeat(8 << 10);
    let error = loop {
        if let Err(error) = server.propose(put("k", &big)).await {
            break error;
        }
        // The quota refers to the size of the files, which are written later.
        tokio::task::yield_now().await;
    };
    assert_eq!(error, Error::Api(api::Error::NoSpace));
    assert!(!server.alarms().is_empty(), "the alarm is on before anybody hears of it");
    let empty_txn = InternalRaftRequest { txn: Some(TxnRequest::default()), ..Default::default() };
    server.propose(empty_txn).await.expect("it writes nothing");
    let small = server.propose(put("k", "")).await;
    assert_eq!(small, Err(Error::Api(api::Error::NoSpace)));
    let delete = DeleteRangeRequest { key: "k".into(), ..Default::default() };
    let delete = InternalRaftRequest { delete_range: Some(delete), ..Default::default() };
    server.propose(delete).await.expect("deletions go on");
    let alarm = AlarmRequest {
        action: AlarmAction::Deactivate as i32,
        member_id: server.id(),
        alarm: AlarmType::Nospace as i32,
    };
    server
        .propose(InternalRaftRequest { alarm: Some(alarm), ..Default::default() })
        .await
        .expect("alarms go on");
    assert!(server.alarms().is_empty());
    // The same applies to a request that is rejected before the proposal.
    assert_eq!(server.check_quota(1 << 30), Err(Error::Api(api::Error::NoSpace)));
    let (alarmed, on) = tokio::sync::oneshot::channel();
    let handle = server.clone();
    server
        .after_nospace_alarm(move || alarmed.send(handle.alarms().len()).expect("the test waits"));
    assert_eq!(on.await, Ok(1));
    // While the alarm is active, there is no reason to wait.
    assert_eq!(server.check_quota(1 << 30), Err(Error::Api(api::Error::NoSpace)));
    let (alarmed, mut on) = tokio::sync::oneshot::channel();
    server.after_nospace_alarm(move || alarmed.send(()).expect("the test waits"));
    assert_eq!(on.try_recv(), Ok(()));
    server.stop().await;
}

/// This must work with any quota. All data can be in the file that is being written.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_store_has_space_after_a_defragmentation() {
    let dir = tempfile::tempdir().expect("a place for files");
    let config = Config {
        store: StoreConfig { quota_bytes: Some(64 << 10), ..config(dir.path()).store },
        ..config(dir.path())
    };
    let server = start(&config).await;
    let big = "x".repeat(8 << 10);
    server.propose(put("other", &big)).await.expect("there is room");
    while server.propose(put("k", &big)).await.is_ok() {
        tokio::task::yield_now().await;
    }
    let revision = server.view().revision();
    let compaction = CompactionRequest { revision, physical: false };
    server.compact(compaction).await.expect("there is such a revision");
    server.defragment().await.expect("no other call runs");
    let status = server.status();
    assert!((16 << 10..20 << 10).contains(&status.size_bytes), "{status:?}");
    assert!(status.in_use_bytes <= status.size_bytes, "{status:?}");
    server.check_quota(16 << 10).expect("there is room again");
    server.stop().await;
    let server = start(&config).await;
    let query = RangeQuery { key: "other".into(), ..RangeQuery::default() };
    assert_eq!(server.view().range(&query).expect("it is there").count, 1);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_store_of_a_stopped_member_can_be_defragmented() {
    let dir = tempfile::tempdir().expect("a place for files");
    let config = config(dir.path());
    let defragment = || quorate_server::offline::defragment(dir.path(), &mut |_| ());
    let server = start(&config).await;
    let big = "x".repeat(8 << 10);
    for key in ["one", "two", "two", "two"] {
        server.propose(put(key, &big)).await.expect("it leads");
    }
    let compaction = CompactionRequest { revision: 5, physical: true };
    server.compact(compaction).await.expect("there is such a revision");
    let hash = server.hash().await.expect("no other call runs");
    assert_eq!(server.metrics().whole_hashes.read().count, 1);
    defragment().expect_err("a server runs on it");
    server.stop().await;
    let (before, after) = defragment().expect("the call succeeds");
    assert!(before > 32 << 10 && after < 20 << 10, "{before} {after}");
    assert_eq!(
        defragment().expect("the call succeeds"),
        (after, after),
        "there is nothing left to do"
    );
    let server = start(&config).await;
    assert_eq!(server.hash().await.expect("no other call runs"), hash);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_physical_compaction_is_complete_and_survives_a_restart() {
    let dir = tempfile::tempdir().expect("a place for files");
    let config = config(dir.path());
    let server = start(&config).await;
    for n in 0..50 {
        server.propose(put("k", &n.to_string())).await.expect("it leads");
    }
    let request = CompactionRequest { revision: 40, physical: true };
    let done = server.compact(request).await.expect("there is such a revision");
    assert_eq!(done.header.expect("filled").revision, 51);
    let result = server.compact(request).await;
    assert_eq!(result, Err(Error::Api(api::Error::Compacted)));
    let future = server.compact(CompactionRequest { revision: 99, physical: false }).await;
    assert_eq!(future, Err(Error::Api(api::Error::FutureRev)));
    let hash = server.view().hash_by_revision(0).expect("the present");
    server.stop().await;
    let server = start(&config).await;
    let old = RangeQuery { key: "k".into(), revision: 39, ..RangeQuery::default() };
    assert!(matches!(server.view().range(&old), Err(mvcc::Error::Compacted)));
    assert_eq!(server.view().hash_by_revision(0).expect("the present"), hash);
    server.stop().await;
}

#[tokio::test]
async fn too_large_requests_do_not_enter_the_log() {
    let dir = tempfile::tempdir().expect("a place for files");
    let config = Config {
        requests: RequestConfig { max_request_bytes: 1000, ..config(dir.path()).requests },
        store: StoreConfig { quota_bytes: None, ..config(dir.path()).store },
        ..config(dir.path())
    };
    let server = start(&config).await;
    let index = server.status().committed;
    let error = server.propose(put("k", &"x".repeat(1000))).await;
    assert_eq!(error, Err(Error::Api(api::Error::RequestTooLarge)));
    assert_eq!(server.status().committed, index);
    assert_eq!(server.check_quota(i64::MAX), Ok(()), "there is no quota");
    server.stop().await;
}

#[tokio::test]
async fn a_member_can_be_stopped_again() {
    let dir = tempfile::tempdir().expect("a place for files");
    let server = start(&config(dir.path())).await;
    assert_eq!(format!("{server:?}"), format!("Server {{ id: {}, .. }}", server.id()));
    for _ in 0..2 {
        server.stop().await;
        let failure = tokio::time::timeout(Duration::from_secs(20), server.failure()).await;
        let failure = failure.expect("no thread is left");
        assert!(matches!(*failure, Fatal::Ended { .. }), "{failure}");
        assert_eq!(server.raft_status_json().await, Err(Error::Api(api::Error::Stopped)));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn anonymous_reads_are_rejected_after_authentication_is_enabled() {
    let dir = tempfile::tempdir().expect("a place for files");
    let server = start(&config(dir.path())).await;
    let anonymous = async || server.identify(&Credentials::default()).await.expect("it may ask");
    let before = anonymous().await;
    assert_eq!(server.check_auth_unchanged(&before), Ok(()));
    let root = || "root".to_owned();
    let options = Some(UserAddOptions { no_password: true });
    let add = AuthUserAddRequest { name: root(), options, ..AuthUserAddRequest::default() };
    let grant = AuthUserGrantRoleRequest { user: root(), role: root() };
    for request in [
        InternalRaftRequest { auth_user_add: Some(add), ..<_>::default() },
        InternalRaftRequest { auth_user_grant_role: Some(grant), ..<_>::default() },
        InternalRaftRequest { auth_enable: Some(AuthEnableRequest {}), ..<_>::default() },
    ] {
        server.propose(request).await.expect("everybody may");
    }
    assert_eq!(server.check_auth_unchanged(&before), Err(api::Error::UserEmpty));
    // Compat: some requests need no permission, such as an empty transaction.
    assert_eq!(server.check_auth_unchanged(&anonymous().await), Ok(()));
    server.stop().await;
}

#[tokio::test]
async fn long_names_of_roles_are_rejected_before_they_are_proposed() {
    let dir = tempfile::tempdir().expect("a place for files");
    let server = start(&config(dir.path())).await;
    let check = |length: usize| {
        let add = AuthRoleAddRequest { name: "n".repeat(length) };
        server.check_names(&InternalRaftRequest { auth_role_add: Some(add), ..<_>::default() })
    };
    assert_eq!(check(32_768), Ok(()));
    assert_eq!(check(32_769), Err(Error::Api(api::Error::RequestTooLarge)));
    server.stop().await;
}

#[tokio::test]
async fn only_a_stop_with_a_synced_log_is_recorded_as_clean() {
    let dir = tempfile::tempdir().expect("a place for files");
    let record =
        || std::fs::read_to_string(dir.path().join("member/clean-stop")).expect("it exists");
    for unsafe_no_fsync in [false, true] {
        let server = start(&Config {
            raft: RaftConfig { unsafe_no_fsync, ..config(dir.path()).raft },
            ..config(dir.path())
        })
        .await;
        assert_eq!(record(), "");
        server.stop().await;
        assert_eq!(record().contains(".wal "), !unsafe_no_fsync);
    }
}

#[tokio::test]
async fn a_lost_log_is_reported_before_the_other_members_are_asked() {
    let dir = tempfile::tempdir().expect("a place for files");
    let config = config(dir.path());
    start(&config).await.stop().await;
    // No member replies.
    let config =
        Config { bootstrap: BootstrapConfig { new_cluster: false, ..config.bootstrap }, ..config };
    let wal_dir = Some(dir.path().join("other"));
    let error = Server::start(Config { wal_dir, ..config.clone() }).await;
    let error = error.expect_err("the log is not there").to_string();
    assert!(error.contains("start without --wal-dir"), "{error}");
    std::fs::remove_dir_all(dir.path().join("member/wal")).expect("it exists");
    let error = Server::start(config).await.expect_err("the log is gone").to_string();
    assert!(error.contains("name it with --wal-dir"), "{error}");
}

#[tokio::test]
async fn a_start_error_names_the_flag() {
    let dir = tempfile::tempdir().expect("a place for files");
    let config = Config { name: "other".to_owned(), ..config(dir.path()) };
    let error = Server::start(config.clone()).await.expect_err("nobody of this name");
    assert!(matches!(error, Fatal::Setting { field: "initial-cluster", .. }), "{error}");
    let etcds = "couldn't find local name \"other\" in the initial cluster configuration";
    assert_eq!(error.to_string(), etcds);
    let peer_tls = net::TlsOptions { cert_file: Some("/missing".into()), ..<_>::default() };
    let config = Config {
        name: "default".to_owned(),
        peers: PeerConfig { tls: peer_tls, ..config.peers },
        ..config
    };
    let error = Server::start(config).await.expect_err("there is no certificate");
    assert!(matches!(error, Fatal::Setting { field: "peer-cert-file", .. }), "{error}");
    assert!(error.to_string().contains("/missing"), "{error}");
}
