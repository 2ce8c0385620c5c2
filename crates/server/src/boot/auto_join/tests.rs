//! Tests `--initial-cluster-state auto` with mocks of the other members. `tests/process` tests it with real processes.
//!
//! A mock belongs to the cluster `c1` unless the test names another one. The status 421 for `/quorate/join` means that
//! the mock is not the leader; the body then has the leader's id, or is empty if there is no leader. In a list of
//! members, an entry with client URLs belongs to a member that has been active.
//!
//! A mock from `MockMember::start` continues to reply after it is dropped, so a test only needs to keep its URL.

use super::EmptyMember;
use super::replies::{AUTO_JOIN_REPLY_TIMEOUT, request_state};
use super::search::{Obstacle, round};
use super::waiting::WaitingLog;
use crate::boot::network::{self, Network};
use crate::config::{BootstrapConfig, Config};
use crate::data_dir::Dirs;
use crate::error::Error;
use crate::membership::decisions::{Findings, Start};
use crate::membership::join::JoinedCluster;
use crate::peer_api::mock::MockMember;
use crate::requests::admission::Proofs;
use crate::server::Server;
use crate::tasks::promotion::promote_itself;
use crate::test_clock::assert_takes;
use member::{Cluster, InitialCluster, Member};
use net::{Dialer, Endpoint, Listener, Security, SocketOptions};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use testkit::Logs;
use tracing::Level;

/// The peer URL of the member under test.
const OWN_URL: &str = "http://h:1";

/// Returns the configuration of a member `a` whose cluster also has `others` (`name=url,...`).
fn config(others: &str) -> Config {
    let initial_cluster = InitialCluster::parse(&format!("a={OWN_URL},{others}"));
    Config {
        name: "a".to_owned(),
        advertise_peer_urls: vec![OWN_URL.to_owned()],
        bootstrap: BootstrapConfig {
            initial_cluster: initial_cluster.expect("the URLs are valid"),
            auto_join: true,
            ..<_>::default()
        },
        ..Config::default()
    }
}

/// Starts a mock that replies to each path with the body that `bodies` has for it, or with 404.
fn mock_with_bodies(bodies: &[(&str, String)]) -> MockMember {
    let bodies: Vec<_> =
        bodies.iter().map(|(path, body)| ((*path).to_owned(), body.clone())).collect();
    MockMember::start(move |path, _| {
        let body = bodies.iter().find(|(served_path, _)| served_path == path);
        body.map_or((404, Vec::new()), |(_, body)| (200, body.clone().into_bytes()))
    })
}

/// Starts a mock of a member without data that would create the cluster `id`.
fn mock_without_data(id: u64) -> MockMember {
    mock_with_bodies(&[("/quorate/new-cluster", member::format_id(id))])
}

/// Runs one round of the search, as a member that would create the cluster `new_cluster_id`. Returns the cluster that
/// the member has joined, or `Ok(None)` if the member may start with the initial cluster from its flags.
async fn search_as(
    new_cluster_id: Option<u64>,
    others: &str,
) -> Result<Option<JoinedCluster>, Obstacle> {
    let (config, mut findings) =
        (config(others), Findings { new_cluster_id, ..Findings::default() });
    let (_start, mut network) = Network::new(&config, &Dialer::plain(), 7, Arc::default());
    tokio::task::spawn_blocking(move || {
        round(
            Start { config: &config },
            &Dirs::new(&config, &Arc::default()),
            &mut findings,
            &mut network,
        )
        .unwrap()
    })
    .await
    .unwrap()
}

/// Like [`search_as`], for a member that would create the cluster 7. Returns only the reason of a failure.
async fn search(others: &str) -> Result<Option<JoinedCluster>, String> {
    search_as(Some(7), others).await.map_err(|obstacle| match obstacle {
        Obstacle::NoLeader { cluster } => format!("{cluster:x} has no leader"),
        Obstacle::Other { reason, .. } => reason,
        Obstacle::NeedsRestore(_) | Obstacle::UnlistedBackup { .. } => unreachable!(),
    })
}

/// Like [`search_as`], for a member that would create the cluster of the mocks. Returns the details of the failure.
async fn failure_details(others: &str) -> String {
    match search_as(Some(0xc1), others).await {
        Err(Obstacle::Other { details, .. }) => details,
        other => panic!("unexpected result: {other:?}"),
    }
}

/// Replaces the members that a server knows. Its raft configuration does not change.
fn set_members(server: &Server, members: Vec<Member>) {
    server.shared.set_cluster(Cluster::with_members(members));
}

#[tokio::test]
async fn a_cluster_is_created_if_all_members_would_create_the_same() {
    let (same, different) = (mock_without_data(7), mock_without_data(8));
    let failing = MockMember::start(|_, _| (500, Vec::new()));
    assert_eq!(search(&format!("b={}", same.url)).await, Ok(None));
    let urls = format!("b={},c={}", same.url, failing.url);
    assert_eq!(search(&urls).await, Err("no reply from c, which may have data".to_owned()));
    let error = search(&format!("b={},c={}", same.url, different.url)).await;
    let error = error.expect_err("c has other flags");
    assert!(
        error.starts_with("--initial-cluster or --initial-cluster-token of c differ"),
        "{error}"
    );
    let unlisted = search_as(None, &format!("b={}", same.url)).await;
    let Err(Obstacle::Other { reason, .. }) = unlisted else { panic!("{unlisted:?}") };
    assert!(reason.contains("--initial-cluster does not list a, so it cannot create"), "{reason}");
    let unusable = failure_details("b=http://user@h:1").await;
    assert!(unusable.contains("must not contain a user name"), "{unusable}");
    // The member recognizes itself by its URL under another name (`0`), as with names from DNS discovery.
    assert_eq!(search(&format!("0={OWN_URL},b={}", same.url)).await, Ok(None));
}

#[tokio::test(start_paused = true)]
async fn a_search_waits_for_an_unresponsive_member_until_the_reply_timeout() {
    let limit = Duration::from_millis(700);
    let _limit = AUTO_JOIN_REPLY_TIMEOUT.set(limit);
    let (silent, _listener) = MockMember::silent();
    assert_takes(limit, request_state(&Dialer::plain(), std::slice::from_ref(&silent.url))).await;
}

#[tokio::test]
async fn a_member_without_a_leader_prevents_a_new_cluster() {
    // The cluster c1 lists a member with `OWN_URL` that has been active.
    let members = format!(
        r#"[{{"id":5,"peerURLs":["{OWN_URL}"],"name":"a","clientURLs":["http://h:2"]}},{{"id":6,"peerURLs":["http://h:3"]}}]"#
    );
    let without_leader = MockMember::start(move |path, _| match path {
        "/members" => (200, members.clone().into_bytes()),
        "/quorate/join?ticket=7" => (421, b"\n".to_vec()),
        _ => (404, Vec::new()),
    });
    let urls = format!("b={},c={}", without_leader.url, mock_without_data(7).url);
    assert_eq!(search(&urls).await, Err("c1 has no leader".to_owned()));
}

#[tokio::test]
async fn members_of_different_clusters_prevent_a_start() {
    let [one, other] = ["c1", "c2"].map(|cluster_id| {
        MockMember::start_in(cluster_id, |path, _| match path {
            "/members" => (200, format!(r#"[{{"id":1,"peerURLs":["{OWN_URL}"]}}]"#).into_bytes()),
            _ => (404, Vec::new()),
        })
    });
    let error = search(&format!("b={},c={}", one.url, other.url)).await;
    let text = format!("{} and {} belong to different clusters", one.url, other.url);
    assert!(error.as_ref().is_err_and(|error| error.starts_with(&text)), "{error:?}");
}

#[tokio::test]
async fn the_details_of_a_failed_admission_contain_its_reason() {
    // The member 6 has a URL that cannot be used.
    let members = format!(
        r#"[{{"id":5,"peerURLs":["{OWN_URL}"]}},{{"id":6,"peerURLs":["http://user@h:3"]}}]"#
    );
    let newer = r#"{"etcdserver":"99.0.0","etcdcluster":"99.0.0"}"#;
    // The status and body for `/quorate/join`, the body for `/version`, and a part of the expected details.
    for (status, reply, version, expected) in [
        (200, "{}", "", "expected a sequence"),
        (200, "[]", "", "the member list does not contain this member"),
        (200, &*members, newer, "incompatible with current running cluster"),
        (421, "6", "", "http://user@h:3: "),
        // The status 0 makes the response invalid HTTP.
        (0, "", "", "http://127.0.0.1:"),
    ] {
        let (members, reply) = (members.clone(), reply.to_owned());
        let other = MockMember::start(move |path, _| match path {
            "/members" => (200, members.clone().into_bytes()),
            "/version" => (200, version.as_bytes().to_vec()),
            "/quorate/join?ticket=7" => (status, reply.clone().into_bytes()),
            _ => (404, Vec::new()),
        });
        let details = failure_details(&format!("b={}", other.url)).await;
        assert!(details.contains(expected), "{details}");
    }
}

/// The other members run etcd, and have already created the cluster that this member would create. This member has
/// never been active in that cluster, so it starts as one of the initial members.
#[tokio::test]
async fn an_initial_member_starts_together_with_members_of_etcd() {
    let id = Member::new(
        "a",
        vec![OWN_URL.to_owned()],
        &Config::default().bootstrap.initial_cluster_token,
        None,
    )
    .id;
    let members =
        format!(r#"[{{"id":{id},"peerURLs":["{OWN_URL}"]}},{{"id":6,"peerURLs":["http://h:3"]}}]"#);
    let urls = format!("b={}", mock_with_bodies(&[("/members", members)]).url);
    assert_eq!(search_as(Some(0xc1), &urls).await, Ok(None));
}

#[tokio::test]
async fn a_member_waits_until_a_cluster_of_etcd_has_an_entry_for_it() {
    let denied = MockMember::start(|_, _| (403, b"permission denied".to_vec()));
    // The status 0 makes the response invalid HTTP.
    let broken = MockMember::start(|_, _| (0, Vec::new()));
    let client_urls = format!(r#""http://user@h:2","{}","{}""#, denied.url, broken.url);
    let etcd = format!(r#"[{{"id":1,"peerURLs":["http://h:3"],"clientURLs":[{client_urls}]}}]"#);
    let failed =
        failure_details(&format!("b={}", mock_with_bodies(&[("/members", etcd)]).url)).await;
    let denied = format!("{}: 403 permission denied", denied.url);
    for text in ["needs `etcdctl member add`", "http://user@h:2: ", &denied, &broken.url] {
        assert!(failed.contains(text), "{failed}");
    }
    // `lagging` does not know the entry with `OWN_URL` yet.
    let [newest, lagging] = [OWN_URL, "http://h:3"].map(|url| {
        mock_with_bodies(&[("/members", format!(r#"[{{"id":5,"peerURLs":["{url}"]}}]"#))])
    });
    let differ = failure_details(&format!("b={},c={}", newest.url, lagging.url)).await;
    assert_eq!(differ, "some members do not know the newest list of members yet");
}

/// etcd has no `/quorate/join`. So a member that has lost its data uses etcd's client API to remove its old entry
/// (id 5), and to add itself as a learner (id 9).
#[tokio::test]
async fn a_member_rejoins_an_etcd_cluster_through_the_client_api() {
    // The id and name of the entry with `OWN_URL`, and the bodies of the requests that have changed the members.
    let mock_state = Arc::new(Mutex::new((Some((5, "a")), Vec::<String>::new())));
    let state = Arc::clone(&mock_state);
    // The mock lists its own URL, which is known only after its start.
    let etcd_url = Arc::new(Mutex::new(String::new()));
    let url_in_mock = Arc::clone(&etcd_url);
    let etcd = MockMember::start(move |path, body| {
        let mut state = state.lock().expect("the lock is not poisoned");
        let (entry, changes) = &mut *state;
        let url = url_in_mock.lock().expect("the lock is not poisoned").clone();
        let change = |entry: &mut Option<(u64, &str)>, new| {
            *entry = new;
            (200, b"{}".to_vec())
        };
        match path {
            "/members" => {
                let entry = entry.map(|(id, name)| match name {
                    "" => format!(r#",{{"id":{id},"peerURLs":["{OWN_URL}"]}}"#),
                    name => format!(
                        r#",{{"id":{id},"peerURLs":["{OWN_URL}"],"name":"{name}","clientURLs":["http://h:2"]}}"#
                    ),
                });
                let entry = entry.unwrap_or_default();
                let list = format!(
                    r#"[{{"id":1,"name":"b","peerURLs":["{url}"],"clientURLs":["{url}"]}}{entry}]"#
                );
                (200, list.into_bytes())
            }
            "/v3/cluster/member/remove" => {
                changes.push(String::from_utf8_lossy(body).into_owned());
                change(entry, None)
            }
            "/v3/cluster/member/add" => {
                changes.push(String::from_utf8_lossy(body).into_owned());
                change(entry, Some((9, "")))
            }
            _ => (404, Vec::new()),
        }
    });
    etcd_url.lock().expect("the lock is not poisoned").clone_from(&etcd.url);
    let dir = tempfile::tempdir().expect("a temporary directory");
    let config = Config { data_dir: dir.path().to_owned(), ..config(&format!("b={}", etcd.url)) };
    let empty =
        EmptyMember::of(&config).await.expect("the flags are valid").expect("there is no data");
    let dirs = Dirs::new(&config, &Arc::default());
    let dialer = Dialer::plain();
    let opened =
        network::open(&config, None, dirs, Arc::default(), &dialer, dialer.clone(), Some(&empty))
            .await;
    let joined = opened.expect("the cluster exists").booted;
    assert_eq!((joined.id, joined.cluster_id), (9, 0xc1));
    let add = format!(r#"{{"isLearner":true,"peerURLs":["{OWN_URL}"]}}"#);
    let changes = mock_state.lock().expect("the lock is not poisoned").1.clone();
    assert_eq!(changes, [r#"{"ID":"5"}"#, &*add]);
}

#[tokio::test]
async fn a_leader_admits_neither_a_running_member_nor_a_second_learner() {
    let learner = MockMember::start(|_, _| (404, Vec::new()));
    // `server` is a real leader, and the mock is a learner in its cluster.
    let (_dir, server) = learner.start_real_leader().await;
    let member = |url: &str| Member { peer_urls: vec![url.to_owned()], ..Member::default() };
    // The learner has an entry and has never been active, so it is admitted without a second entry.
    let admitted = server
        .admit_member(&member(&learner.url), Proofs::default())
        .await
        .expect("the learner is already a member");
    assert_eq!(admitted.members().len(), 2);
    let second = server.admit_member(&member("http://h:9"), Proofs::default()).await;
    assert_eq!(second.map(drop), Err(Error::Api(api::Error::TooManyLearners)));
    let own_url = server.config().advertise_peer_urls[0].clone();
    let Err(Error::Other(running)) =
        server.admit_member(&member(&own_url), Proofs::default()).await
    else {
        panic!("the URL of the running leader must be rejected")
    };
    assert!(running.contains("still runs: use another URL, or stop that member"), "{running}");
    // To admit a voter that has lost its data, the leader removes it and adds it again as a learner. Here, that would
    // be the second learner.
    let voter = Member::new("voter", vec!["http://h:8".to_owned()], "", None);
    let voter = Member { client_urls: vec!["http://h:9".to_owned()], ..voter };
    set_members(&server, server.cluster().members().cloned().chain([voter]).collect());
    let second = server.admit_member(&member("http://h:8"), Proofs::default()).await;
    assert_eq!(second.map(drop), Err(Error::Api(api::Error::TooManyLearners)));
    server.stop().await;
}

#[tokio::test]
async fn a_learner_repeats_the_request_for_its_promotion() {
    let requests = Arc::<AtomicUsize>::default();
    let counter = Arc::clone(&requests);
    let leader = MockMember::start(move |path, _| {
        if !path.starts_with("/members/promote/") {
            return (404, Vec::new());
        }
        match counter.fetch_add(1, Ordering::Relaxed) {
            0 => (412, api::Error::LearnerNotReady.text().as_bytes().to_vec()),
            _ => (200, b"[]".to_vec()),
        }
    });
    // `server` is a real follower, and the mock is its leader.
    let (_dir, server) = leader.start_real_follower().await;
    // `promote_itself` first waits until the member has published its name and URLs.
    server.shared.life.ready.send_replace(true);
    let as_learner = |member: &Member| Member { is_learner: true, ..member.clone() };
    set_members(&server, server.cluster().members().map(as_learner).collect());
    promote_itself(server.clone()).await;
    assert_eq!(requests.load(Ordering::Relaxed), 2);
    // `promote_itself` returns, instead of retrying, if the member is stopping. As a leader, the member handles the
    // promotion itself, and the closed `waiters` make that fail with `Stopped`.
    server.shared.raft.leads.store(true, Ordering::Release);
    server.shared.waiters.close(server.shared.now());
    promote_itself(server.clone()).await;
    server.shared.raft.leads.store(false, Ordering::Release);
    server.stop().await;
}

#[tokio::test]
async fn a_member_with_data_does_not_look_for_its_cluster() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let alone = Config {
        data_dir: dir.path().to_owned(),
        bootstrap: BootstrapConfig { auto_join: true, ..<_>::default() },
        ..Config::default()
    };
    assert!(EmptyMember::of(&alone).await.expect("the flags are valid").is_some());
    let server = Server::start(alone.clone()).await.expect("a single member starts alone");
    assert!(server.ready().await);
    server.stop().await;
    assert!(EmptyMember::of(&alone).await.expect("the flags are valid").is_none());
    // Without data, the member validates its flags before it sends a request.
    let same_url = config(&format!("b={OWN_URL}"));
    let same_url = Config { data_dir: dir.path().join("new"), ..same_url };
    let error = EmptyMember::of(&same_url).await.expect_err("two members have one URL");
    assert!(error.to_string().contains("duplicate url"), "{error}");
}

#[tokio::test]
async fn an_empty_member_serves_only_the_id_of_its_new_cluster() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let config = Config { data_dir: dir.path().to_owned(), ..config("b=http://h:2") };
    let empty = EmptyMember::of(&config)
        .await
        .expect("the flags are valid")
        .expect("the member has no data");
    let endpoint = Endpoint::Tcp("127.0.0.1:0".to_owned());
    let port = Listener::bind(&endpoint, SocketOptions::default(), Security::Plain).await;
    let port = port.expect("a free port");
    let url = format!("http://{}", port.local_address().expect("the listener is bound"));
    let url = peer::PeerUrl::parse(&url).expect("the URL is valid");
    let id = empty.findings().new_cluster_id.expect("the flags list the member");
    tokio::spawn(async move {
        while let Ok(incoming) = port.accept().await {
            tokio::spawn(empty.clone().respond(incoming));
        }
    });
    let (dialer, timeout) = (Dialer::plain(), Duration::from_secs(20));
    // The response body may have up to 100 bytes.
    let get = |path| peer::internal::get(&dialer, &url, path, timeout, 100);
    let reply = get("/quorate/new-cluster").await.expect("the member replies");
    assert_eq!(reply.body, member::format_id(id));
    let closed = get("/members").await;
    assert!(matches!(closed, Err(peer::internal::GetError::Failed(_))), "{closed:?}");
}

#[tokio::test(start_paused = true)]
async fn the_reason_for_waiting_is_logged_on_change_and_periodically() {
    let (logs, mut log) = (Logs::record("quorate_server"), WaitingLog::default());
    let other =
        |reason: &str| Obstacle::Other { reason: reason.to_owned(), details: String::new() };
    // Records the obstacle once per second.
    let mut record = async |obstacle: Obstacle, seconds: u64| {
        for _ in 0..seconds {
            log.record(&obstacle);
            tokio::time::advance(Duration::from_secs(1)).await;
        }
    };
    record(other("one"), 31).await;
    record(other("two"), 1).await;
    // "one" is logged at once and after 30 seconds, and "two" at once.
    assert_eq!(logs.take(Level::INFO).len(), 3);
    record(Obstacle::NoLeader { cluster: 7 }, 5).await;
    assert_eq!(logs.take(Level::ERROR), [""; 0], "no error is logged during a normal election");
    record(Obstacle::NoLeader { cluster: 7 }, 1).await;
    let errors = logs.take(Level::ERROR);
    assert!(errors[0].contains("restore a backup"), "{errors:?}");
}

#[tokio::test]
async fn a_member_is_removed_only_for_the_process_at_its_url() {
    let at_url = mock_with_bodies(&[("/quorate/ticket/7", "true".to_owned())]);
    let (_dir, server) = at_url.start_real_leader().await;
    let active =
        |member: &Member| Member { client_urls: vec!["http://h:9".to_owned()], ..member.clone() };
    set_members(&server, server.cluster().members().map(active).collect());
    let new = Member { peer_urls: vec![at_url.url.clone()], ..Member::default() };
    let before = server.cluster();
    let Err(Error::Other(reason)) =
        server.admit_member(&new, Proofs { ticket: Some(8), ..Proofs::default() }).await
    else {
        panic!("a copy was admitted")
    };
    assert!(reason.contains("does not reach this process"), "{reason}");
    let old = before.members().find(|member| member.is_learner).unwrap().id;
    assert!(server.cluster().member(old).is_some());
    assert!(
        server
            .admit_member(&new, Proofs { ticket: Some(7), ..Proofs::default() })
            .await
            .unwrap()
            .member(old)
            .is_none()
    );
    server.stop().await;
}
