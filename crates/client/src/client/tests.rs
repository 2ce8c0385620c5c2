//! Tests of a client's endpoints, and of the arguments in its requests.

use super::*;
use crate::EtcdError;
use crate::pb::*;
use crate::testing::{config, connect, millis};
use fake_server::{FakeServer, Outcome};
use tokio::time::sleep;

fn urls(client: &Client) -> Vec<String> {
    client.endpoints().iter().map(|url| url.to_string()).collect()
}

#[tokio::test(start_paused = true)]
async fn only_started_voters_become_endpoints() {
    let server = FakeServer::default();
    let client = connect(&server);
    let before = urls(&client);
    let member = |name: &str, url: &str, is_learner| Member {
        name: name.to_owned(),
        client_urls: vec![url.to_owned()],
        is_learner,
        ..Member::default()
    };
    // A member without a name has not started yet. The first list has no started voter, so the endpoints stay as they
    // are. The second list also has the voters `a` and `b`.
    let mut members =
        vec![member("", "http://new.test:1", false), member("c", "http://learner.test:1", true)];
    for expected in [before, vec!["http://a.test:1".to_owned(), "http://b.test:1".to_owned()]] {
        let list = MemberListResponse { members: members.clone(), ..MemberListResponse::default() };
        server.queue_outcome("MemberList", Outcome::message(&list));
        client.sync().await.expect("the server responds");
        assert_eq!(urls(&client), expected);
        members.insert(0, member("a", "http://a.test:1", false));
        members.push(member("b", "http://b.test:1", false));
    }
    let before = urls(&client);
    client
        .set_endpoints(["http://c.test:1", "no-port"])
        .expect_err("the second endpoint has no port");
    assert_eq!(urls(&client), before);
    // The client still uses the endpoints from the last `sync`.
    client.put("a", "1").await.expect("the client can use the new endpoints");
    let single = client.at("http://c.test:1").expect("a valid endpoint");
    assert_eq!((urls(&single), urls(&client)), (vec!["http://c.test:1".to_owned()], before));
}

/// With `sync_every`, a background task updates the endpoints from the member list. The clients that `with_token`
/// derives share this task, which must run until the last of them is dropped.
#[tokio::test(start_paused = true)]
async fn endpoint_sync_runs_until_the_last_derived_client_is_dropped() {
    let server = FakeServer::default();
    let first = config(&server).sync_every(millis(1000)).connect().expect("valid settings");
    let second = first.with_token("1").expect("a valid token");
    let third = second.with_token("2").expect("a valid token");
    drop((first, second));
    server.queue_outcome("MemberList", Outcome::Fail(EtcdError::PermissionDenied));
    for url in ["http://a.test:1", "http://b.test:1"] {
        server.advertise(&[url]);
        // The time is enough for two updates, because the very first one fails with `PermissionDenied`.
        sleep(millis(2500)).await;
        assert_eq!(urls(&third), [url]);
    }
    drop(third);
    let updates = || server.requests::<MemberListRequest>("MemberList").len();
    let before = updates();
    sleep(millis(5000)).await;
    assert_eq!(updates(), before, "the sync stops after the last client is dropped");
}

/// Runs `call` against a fake server, and returns the request that the server has received for the gRPC method
/// `method`. `Q` is the type of the request, and `A` the type of the response.
async fn request<Q, A>(method: &str, call: impl AsyncFnOnce(Client) -> Result<A>) -> Q
where
    Q: Message + Default,
    A: Message + Default,
{
    let server = FakeServer::default();
    server.queue_outcome(method, Outcome::message(&A::default()));
    call(connect(&server)).await.expect("the server responds");
    server.requests::<Q>(method).remove(0)
}

#[tokio::test]
async fn requests_about_members_contain_all_arguments() {
    let peer_urls = vec!["http://a.test:1".to_owned(), "http://b.test:1".to_owned()];
    let urls = ["http://a.test:1", "http://b.test:1"];
    for is_learner in [false, true] {
        let add = async |client: Client| client.member_add(urls, is_learner).await;
        let expected = MemberAddRequest { peer_urls: peer_urls.clone(), is_learner };
        assert_eq!(request::<MemberAddRequest, _>("MemberAdd", add).await, expected);
    }
    let update = async |client: Client| client.member_update(7, urls).await;
    let expected = MemberUpdateRequest { id: 7, peer_urls };
    assert_eq!(request::<MemberUpdateRequest, _>("MemberUpdate", update).await, expected);
    let remove = async |client: Client| client.member_remove(7).await;
    let expected = MemberRemoveRequest { id: 7 };
    assert_eq!(request::<MemberRemoveRequest, _>("MemberRemove", remove).await, expected);
    for linearizable in [false, true] {
        let list = async |client: Client| client.member_list(linearizable).await;
        let list: MemberListRequest = request("MemberList", list).await;
        assert_eq!(list.linearizable, linearizable);
    }
    let list: MemberListRequest =
        request("MemberList", async |client: Client| client.members().await).await;
    // A serializable read could return a stale member list.
    assert!(list.linearizable, "an old list could have members that were removed");
}

#[tokio::test]
async fn requests_for_maintenance_contain_all_arguments() {
    let member = AlarmMember { member_id: 7, alarm: AlarmType::Corrupt.into() };
    let disarm = async |client: Client| client.disarm(member).await;
    let expected = AlarmRequest {
        action: alarm_request::AlarmAction::Deactivate.into(),
        member_id: 7,
        alarm: AlarmType::Corrupt.into(),
    };
    assert_eq!(request::<AlarmRequest, _>("Alarm", disarm).await, expected);
    let alarms: AlarmRequest = request("Alarm", async |client: Client| client.alarms().await).await;
    assert_eq!(alarms, AlarmRequest::default(), "the request changes no alarm");
    let action = downgrade_request::DowngradeAction::Cancel;
    let downgrade = async |client: Client| client.downgrade(action, "3.6.0").await;
    let expected = DowngradeRequest { action: action.into(), version: "3.6.0".to_owned() };
    assert_eq!(request::<DowngradeRequest, _>("Downgrade", downgrade).await, expected);
    let compact = async |client: Client| client.compact(9).await;
    let expected = CompactionRequest { revision: 9, physical: false };
    assert_eq!(request::<CompactionRequest, _>("Compact", compact).await, expected);
    let hash: HashKvRequest =
        request("HashKV", async |client: Client| client.hash_kv(9).await).await;
    assert_eq!(hash.revision, 9);
    let _: HashRequest = request("Hash", async |client: Client| client.hash().await).await;
    for keys in [false, true] {
        let time_to_live = async |client: Client| client.time_to_live(7, keys).await;
        let expected = LeaseTimeToLiveRequest { id: 7, keys };
        let actual: LeaseTimeToLiveRequest = request("LeaseTimeToLive", time_to_live).await;
        assert_eq!(actual, expected);
    }
}

#[tokio::test]
async fn a_history_request_is_sent_unchanged() {
    let expected = HistoryRequest { key: "a".into(), before: 9, ..HistoryRequest::default() };
    let history = async |client: Client| client.history(&expected).await;
    assert_eq!(request::<HistoryRequest, _>("History", history).await, expected);
}

#[test]
fn endpoint_sync_requires_a_tokio_runtime() {
    let config = Config::new(["http://a.test:1"]).sync_every(millis(1000));
    let error = config.connect().expect_err("there is no runtime").to_string();
    assert!(error.contains("Tokio runtime"), "{error}");
}

#[tokio::test]
async fn a_unix_socket_path_need_not_be_a_valid_host_name() {
    let server = FakeServer::default();
    let endpoints = vec!["unix:///run/my etcd.sock".to_owned()];
    let client = Config { endpoints, ..config(&server) }.connect().expect("valid settings");
    client.put("a", "1").await.expect("the server responds");
}

/// Runs `work` on a new runtime, and then drops the runtime with its tasks. Panics if `work` hangs.
fn on_new_runtime<T>(work: impl Future<Output = T>) -> T {
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build();
    let runtime = runtime.expect("the runtime starts");
    let result = runtime.block_on(async { tokio::time::timeout(millis(60_000), work).await });
    result.expect("the work does not hang")
}

#[test]
fn a_client_connects_again_if_its_runtime_stopped_during_an_attempt() {
    let server = FakeServer::default();
    let client = connect(&server);
    server.pause();
    on_new_runtime(async {
        let read = tokio::time::timeout(millis(1), async { client.get("a").await }).await;
        assert!(read.is_err(), "the server is paused");
    });
    server.resume();
    on_new_runtime(async { client.get("a").await }).expect("the client connects again");
}

#[test]
fn a_login_does_not_use_the_connection_of_a_stopped_runtime() {
    let server = FakeServer::default();
    server.require_login("ann", "secret");
    let client = config(&server).user("ann", "secret").connect().expect("valid settings");
    server.queue_outcome("Authenticate", Outcome::Fail(EtcdError::AuthFailed));
    on_new_runtime(client.log_in()).expect_err("the first login fails");
    drop(on_new_runtime(async { client.watch("a").await }).expect("the client connects again"));
}

#[test]
fn watches_and_caches_fail_after_their_runtime_has_stopped() {
    let server = FakeServer::default();
    let client = connect(&server);
    let (mut watcher, cache) = on_new_runtime(async {
        let watcher = client.watch("a").await.expect("the server responds");
        (watcher, crate::Cache::new(client.clone(), "a").await.expect("the server responds"))
    });
    on_new_runtime(async {
        let error = watcher.next().await.expect_err("the watch has ended");
        assert!(error.to_string().contains("runtime"), "{error}");
        let error = cache.wait_for(i64::MAX).await.expect_err("the updates have ended");
        assert!(error.to_string().contains("runtime"), "{error}");
        let mut watcher = client.watch("a").await.expect("a new watch starts");
        server.put("a", "1");
        assert_eq!(watcher.next().await.expect("the watch runs").events.len(), 1);
    });
}

#[test]
fn a_lease_counts_as_lost_after_the_runtime_of_its_renewals_has_stopped() {
    let server = FakeServer::default();
    let client = connect(&server);
    // The runtime stops before the task of the renewals has read its first command.
    let keep_alive = on_new_runtime(async {
        let lease = client.grant(60).await.expect("the server responds").id;
        client.keep_alive(lease)
    });
    on_new_runtime(async {
        assert!(matches!(keep_alive.lost().await, Error::LeaseLost(_)));
        let mut keep_alive = client.keep_alive(keep_alive.lease());
        assert_eq!(keep_alive.renewed().await.expect("the renewals start again"), 60);
    });
}
