//! Tests the requests that a member without data sends before its first start. The other members are mocks. Unless a
//! test sets another name, the starting member is `a`.
//!
//! `Fatal::Forgotten` is the error for a member that has started before and has lost its data.
//! `NEW_CLUSTER_REPLY_TIMEOUT` is the time that an initial member waits for the other initial members. A joining member
//! waits equally long for further replies after the first matching one, so tests that need all replies increase this
//! limit.

use super::*;
use crate::config::BootstrapConfig;
use crate::peer_api::mock::{MockMember, padded_json};
use crate::test_clock::assert_takes;
use std::sync::{Arc, Mutex};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;

const VERSIONS: &str = r#"{"etcdserver":"3.7.4","etcdcluster":"3.7.0"}"#;

/// Replies to `/version` with [`VERSIONS`], and to any other path with the JSON list `members`. The cluster id is 0xc1.
async fn serve(listener: TcpListener, members: String) {
    while let Ok((mut stream, _)) = listener.accept().await {
        let mut request = vec![0; 4096];
        let read = stream.read(&mut request).await.expect("a request was sent");
        let asks_version = request[..read].starts_with(b"GET /version");
        let body = if asks_version { VERSIONS } else { &members };
        let head = "HTTP/1.1 200 OK\r\nX-Etcd-Cluster-Id: c1\r\nConnection: close";
        let reply = format!("{head}\r\nContent-Length: {}\r\n\r\n{body}", body.len());
        stream.write_all(reply.as_bytes()).await.expect("the client reads the reply");
    }
}

/// Lets member `a`, with the peer URL `http://h:1`, join the members `b` and `c`. Each of them replies with a JSON
/// list of `b` and `c`, and appends its element of `entries_of_a` to that list. An element is a comma and the JSON of
/// `a`, or is empty if the replying member does not know `a`.
async fn join(entries_of_a: [&str; 2]) -> Result<JoinedCluster, Fatal> {
    let mut listeners = Vec::new();
    for _ in entries_of_a {
        listeners.push(TcpListener::bind("127.0.0.1:0").await.expect("a port is free"));
    }
    let url = |listener: &TcpListener| {
        format!("http://{}", listener.local_addr().expect("the listener is bound"))
    };
    let (b, c) = (url(&listeners[0]), url(&listeners[1]));
    for (listener, entry_of_a) in listeners.into_iter().zip(entries_of_a) {
        let others = format!(r#"{{"id":1,"peerURLs":["{b}"]}},{{"id":2,"peerURLs":["{c}"]}}"#);
        tokio::spawn(serve(listener, format!("[{others}{entry_of_a}]")));
    }
    let members = format!("a=http://h:1,b={b},c={c}");
    let initial_cluster = InitialCluster::parse(&members).expect("the URLs are valid");
    let config = Config {
        name: "a".to_owned(),
        advertise_client_urls: Vec::new(),
        bootstrap: BootstrapConfig { initial_cluster, ..<_>::default() },
        ..Config::default()
    };
    JoinedCluster::request(&config, &Dialer::plain()).await
}

async fn check_new(config: &Config, dialer: &Dialer) -> Result<(), Fatal> {
    let initial = InitialMembers::of_config(config)?;
    super::check_new(config, &initial, &request_founders(dialer, &initial.other_urls()).await)
}

#[tokio::test]
async fn one_matching_reply_is_enough_to_join() {
    let _limit = NEW_CLUSTER_REPLY_TIMEOUT.set(testkit::TIMEOUT);
    let active = r#",{"id":5,"peerURLs":["http://h:1"],"name":"a","clientURLs":["http://h:9"]}"#;
    let [old, new] = [5, 7].map(|id| format!(r#",{{"id":{id},"peerURLs":["http://h:1"]}}"#));
    // Member 7 has replaced member 5. A lagging member lists no member with this URL, or still lists member 5.
    for lagging in ["", active] {
        let joined = join([lagging, &new]).await.expect("one reply matches");
        assert_eq!((joined.id, joined.cluster_id), (7, 0xc1));
    }
    let unknown = join(["", ""]).await.expect_err("no reply matches").to_string();
    assert!(unknown.contains("member count is unequal"), "{unknown}");
    // The id is rejected if any reply shows that a member with this id has started before.
    let without_client_urls = r#",{"id":5,"peerURLs":["http://h:1"],"name":"a"}"#;
    for replies in [[active, &old], [&old, active], [without_client_urls, &old]] {
        let error = join(replies).await.expect_err("the member has lost its data");
        assert!(matches!(error, Fatal::Forgotten { id: 5, .. }), "{error}");
    }
}

#[tokio::test]
async fn a_member_does_not_join_while_the_others_report_different_ids() {
    let _limits = (
        JOIN_RETRY_TIME.set(Duration::from_millis(1)),
        NEW_CLUSTER_REPLY_TIMEOUT.set(Duration::from_secs(20)),
    );
    // Member 5 has never started, and member 7 with the same URL has replaced it. So both replies match
    // `--initial-cluster`.
    let [old, new] = [5, 7].map(|id| format!(r#",{{"id":{id},"peerURLs":["http://h:1"]}}"#));
    for replies in [[&*old, &*new], [&*new, &*old]] {
        let error = join(replies).await.expect_err("one member lags behind").to_string();
        assert!(error.contains("different ids of this member"), "{error}");
    }
    assert_eq!(join([&new, &new]).await.expect("both members report the same id").id, 7);
}

#[tokio::test]
async fn a_member_joins_once_the_others_report_the_same_id() {
    let time = Duration::from_secs(20);
    let _limits = (JOIN_RETRY_TIME.set(time), NEW_CLUSTER_REPLY_TIMEOUT.set(time));
    let urls = Arc::<Mutex<Vec<String>>>::default();
    // The first reply of the lagging member still lists the removed member 5, which has the same URL as member 7.
    let others = [true, false].map(|is_lagging| {
        let (urls, mut requests) = (Arc::clone(&urls), 0);
        MockMember::start(move |path, _| {
            requests += usize::from(path == "/members");
            let id = if is_lagging && requests == 1 { 5 } else { 7 };
            let urls = urls.lock().expect("the lock is not poisoned");
            let members = [(id, "http://h:1"), (1, &*urls[0]), (2, &*urls[1])]
                .map(|(id, url)| format!(r#"{{"id":{id},"peerURLs":["{url}"]}}"#));
            (200, format!("[{}]", members.join(",")).into_bytes())
        })
    });
    let [b, c] = others.map(|other| other.url);
    *urls.lock().expect("the lock is not poisoned") = vec![b.clone(), c.clone()];
    let initial_cluster = InitialCluster::parse(&format!("a=http://h:1,b={b},c={c}"));
    let initial_cluster = initial_cluster.expect("the URLs are valid");
    let config = Config {
        name: "a".to_owned(),
        bootstrap: BootstrapConfig { initial_cluster, ..<_>::default() },
        ..Config::default()
    };
    let joined = JoinedCluster::request(&config, &Dialer::plain()).await;
    assert_eq!(joined.expect("the second replies match").id, 7);
}

/// Published client URLs normally show that a member has started before. For a member that has none, the cluster's
/// version shows it: the version stays 3.0.0 until all initial members have started.
#[tokio::test]
async fn an_initial_member_without_client_urls_is_rejected_after_losing_its_data() {
    let _limit = NEW_CLUSTER_REPLY_TIMEOUT.set(Duration::from_secs(20));
    let members_and_version = Arc::new(Mutex::new((String::new(), "3.0.0")));
    let replies = Arc::clone(&members_and_version);
    let other = MockMember::start(move |path, _| {
        let (members, version) = replies.lock().expect("the lock is not poisoned").clone();
        match path {
            "/members" => (200, members.into_bytes()),
            _ => {
                let versions = format!(r#"{{"etcdserver":"3.7.4","etcdcluster":"{version}"}}"#);
                (200, versions.into_bytes())
            }
        }
    });
    let urls = format!("a=http://h:1,b={}", other.url);
    let config = Config {
        name: "a".to_owned(),
        advertise_peer_urls: vec!["http://h:1".to_owned()],
        advertise_client_urls: Vec::new(),
        bootstrap: BootstrapConfig {
            initial_cluster: InitialCluster::parse(&urls).expect("the URLs are valid"),
            ..<_>::default()
        },
        ..Config::default()
    };
    let members = config.bootstrap.initial_cluster.members(&config.bootstrap.initial_cluster_token);
    let members = member::members_json(&members.expect("the members are valid"));
    members_and_version.lock().expect("the lock is not poisoned").0 = members;
    // The version 3.0.0 means that the cluster has not decided on a version yet.
    let started = check_new(&config, &Dialer::plain()).await;
    started.expect("the cluster has no version before all members have started");
    members_and_version.lock().expect("the lock is not poisoned").1 = "3.7.0";
    let client_urls = vec!["http://h:2".to_owned()];
    let with_client_urls = Config { advertise_client_urls: client_urls, ..config.clone() };
    // With this configuration, an earlier start would have published client URLs. The reply lists none, so the member
    // has never started, whatever the cluster's version is.
    let started = check_new(&with_client_urls, &Dialer::plain()).await;
    started.expect("a member with client URLs has never published them");
    let error =
        check_new(&config, &Dialer::plain()).await.expect_err("the member has lost its data");
    assert!(matches!(error, Fatal::Forgotten { .. }), "{error}");
}

#[test]
fn only_an_added_member_at_the_own_url_prevents_a_new_cluster() {
    let config = Config::default();
    let initial = InitialMembers::of_config(&config).expect("the default is valid");
    let own = initial.own_member();
    let added = member(own.id ^ 1, &own.peer_urls[0]);
    let started = Member { name: "a".to_owned(), ..added.clone() };
    for (listed, is_refused) in [
        (Member { is_learner: true, ..added.clone() }, true),
        (Member { is_learner: true, ..started.clone() }, true),
        (added, true),
        (started, false),
        (Member { is_learner: true, ..own.clone() }, false),
        (Member { is_learner: true, ..member(7, "http://h:1") }, false),
    ] {
        let lists = [(Vec::new(), None), (vec![listed], None)];
        assert_eq!(check_not_added(&config, &initial, &lists).is_err(), is_refused, "{lists:?}");
    }
}

fn member(id: u64, url: &str) -> Member {
    Member { id, ..Member::new("", vec![url.to_owned()], "", None) }
}

#[tokio::test]
async fn errors_name_the_members_without_a_usable_reply() {
    // The mocks reply with an empty list, with JSON that is not a list, and with status 500.
    let [joining, invalid, down] = [&b"[]"[..], b"{}", b""].map(|body| {
        MockMember::start(move |_, _| (if body.is_empty() { 500 } else { 200 }, body.to_vec()))
    });
    let urls = format!("b={},c={},d={}", joining.url, invalid.url, down.url);
    let urls = format!("a=http://h:1,{urls},e=http://user@h:2");
    let initial_cluster = InitialCluster::parse(&urls).expect("the URLs are valid");
    let config = Config {
        name: "a".to_owned(),
        bootstrap: BootstrapConfig { initial_cluster, ..<_>::default() },
        ..Config::default()
    };
    let error = JoinedCluster::request(&config, &Dialer::plain()).await;
    let error = error.expect_err("no reply has members").to_string();
    let etcd_prefix = "cannot fetch cluster info from peer urls: could not retrieve cluster \
                       information from the given URLs (";
    assert!(error.starts_with(etcd_prefix), "{error}");
    assert!(error.contains(&format!("{}: its member list is still empty", joining.url)), "{error}");
    assert!(error.contains(&invalid.url) && error.contains(&down.url), "{error}");
    assert!(error.contains("must not contain a user name"), "{error}");
}

#[tokio::test]
async fn failed_requests_are_retried_if_no_reply_matches() {
    let _limit = JOIN_RETRY_TIME.set(testkit::TIMEOUT);
    let members = Arc::<Mutex<String>>::default();
    let (members_of_mock, mut requests) = (Arc::clone(&members), 0);
    let lagging =
        MockMember::start(|_, _| (200, br#"[{"id":1,"peerURLs":["http://h:9"]}]"#.to_vec()));
    let other = MockMember::start(move |path, _| {
        requests += usize::from(path == "/members");
        let members = members_of_mock.lock().expect("the lock is not poisoned").clone();
        (if requests == 1 { 500 } else { 200 }, members.into_bytes())
    });
    let urls = format!("a=http://h:1,b={},c={}", lagging.url, other.url);
    *members.lock().expect("the lock is not poisoned") = format!(
        r#"[{{"id":5,"peerURLs":["http://h:1"]}},{{"id":1,"peerURLs":["{}"]}},{{"id":2,"peerURLs":["{}"]}}]"#,
        lagging.url, other.url
    );
    let initial_cluster = InitialCluster::parse(&urls).expect("the URLs are valid");
    let config = Config {
        name: "a".to_owned(),
        bootstrap: BootstrapConfig { initial_cluster, ..<_>::default() },
        ..Config::default()
    };
    let joined = JoinedCluster::request(&config, &Dialer::plain()).await;
    assert_eq!(joined.expect("the second reply matches").id, 5);
}

/// One reply does not match `--initial-cluster`, and another member has not replied. `Ok(None)` requests another round.
#[test]
fn requests_are_retried_until_the_retry_time_has_elapsed() {
    let _limit = JOIN_RETRY_TIME.set(Duration::from_millis(700));
    let is_repeated = [699, 700].map(|waited| {
        let (mismatch, failures) =
            (Some(initial_cluster_error(String::new())), vec![String::new()]);
        let replies = Replies { mismatch, failures, ..Replies::default() };
        matches!(replies.evaluate(&Config::default(), Duration::from_millis(waited)), Ok(None))
    });
    assert_eq!(is_repeated, [true, false]);
}

#[test]
fn a_member_does_not_join_a_newer_cluster_or_one_without_its_name() {
    let try_join = |name: &str, version: Version| {
        let initial_cluster =
            InitialCluster::parse("a=http://h:1,b=http://h:2").expect("the URLs are valid");
        let config = Config {
            name: name.to_owned(),
            bootstrap: BootstrapConfig { initial_cluster, ..<_>::default() },
            ..Config::default()
        };
        let members = vec![member(5, "http://h:1"), member(7, "http://h:2")];
        let joined = JoinedCluster::from_members(&config, 0xc1, members, Some(version));
        joined.map(|joined| joined.id).map_err(|error| error.to_string())
    };
    let own = member::SERVER_VERSION;
    // Only the major and minor numbers are compared, so a higher patch number is accepted.
    let newer = Version { minor: own.minor + 1, patch: 0, ..own };
    assert_eq!(try_join("a", Version { patch: own.patch + 1, ..own }), Ok(5));
    let text = try_join("a", newer).expect_err("the cluster is newer");
    assert!(text.starts_with("incompatible with current running cluster"), "{text}");
    let text = try_join("c", own).expect_err("the initial cluster has no member c");
    assert_eq!(text, r#"couldn't find local name "c" in the initial cluster configuration"#);
}

#[tokio::test]
async fn the_size_of_a_reply_with_members_is_limited() {
    let other =
        MockMember::start(|_, _| (200, padded_json(90, r#"[{"id":5,"peerURLs":["http://h:1"]}]"#)));
    for (bytes_max, members) in [(90, Some(1)), (89, None)] {
        let _limit = MEMBERS_REPLY_BYTES_MAX.set(bytes_max);
        let reply = request_members(&Dialer::plain(), &other.url, Duration::from_secs(20)).await;
        assert_eq!(reply.ok().map(|(_, members)| members.len()), members);
    }
}

#[test]
fn members_are_matched_by_their_urls() {
    let initial = InitialCluster::parse("a=http://h:1,b=http://h:2").unwrap();
    let members = [member(7, "http://h:2"), member(5, "http://h:1")];
    // All names have the same address.
    let matched = |members: &[Member]| {
        let matcher = PeerUrlMatcher::with_lookup(|_| vec![[10, 0, 0, 1].into()]);
        match_by_urls(&initial, members, matcher)
    };
    assert_eq!(matched(&members).unwrap(), [("a", 5), ("b", 7)]);
    let too_few = matched(&members[..1]).unwrap_err().to_string();
    assert!(too_few.contains("member count is unequal"), "{too_few}");
    let others = [member(7, "http://h:2"), member(5, "http://h:3")];
    let unmatched = matched(&others).unwrap_err().to_string();
    assert!(unmatched.contains("unmatched member while checking PeerURLs"), "{unmatched}");
    // `a` and `c` match by the text of their URLs. Only `b` needs a lookup, and only member 5 remains for it.
    let initial = InitialCluster::parse("a=http://x:1,b=http://y:1,c=http://z:1").unwrap();
    let members =
        [member(5, "http://10.0.0.1:1"), member(7, "http://z:1"), member(9, "http://x:1")];
    let matcher = PeerUrlMatcher::with_lookup(|_| vec![[10, 0, 0, 1].into()]);
    let matched = match_by_urls(&initial, &members, matcher).unwrap();
    assert_eq!(matched, [("a", 9), ("b", 5), ("c", 7)]);
    // Ambiguous lookups fail: first, `b` could be member 5 or 7; then, both `b` and `c` would be member 5.
    for urls in [["http://10.0.0.1:1", "http://w:1"], ["http://10.0.0.1:1", "http://10.0.0.2:1"]] {
        let members = [member(5, urls[0]), member(7, urls[1]), member(9, "http://x:1")];
        let matcher = PeerUrlMatcher::with_lookup(|_| vec![[10, 0, 0, 1].into()]);
        match_by_urls(&initial, &members, matcher).unwrap_err();
    }
}

#[test]
fn the_id_of_an_active_member_is_not_reused() {
    let config = Config { name: "b".to_owned(), ..Config::default() };
    let added = member(7, "http://h:2");
    let active = Member { client_urls: vec!["http://h:3".to_owned()], ..added.clone() };
    assert!(check_never_active(&config, 7, &[added, member(5, "http://h:1")], None).is_ok());
    assert!(check_never_active(&config, 5, std::slice::from_ref(&active), None).is_ok());
    let error = check_never_active(&config, 7, &[active], None).unwrap_err().to_string();
    assert!(error.starts_with("member 7 has already been bootstrapped"), "{error}");
    assert!(
        error.contains("etcdctl member remove 7`, `etcdctl member add b --peer-urls=http://h:2`"),
        "{error}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_start_waits_for_unresponsive_members_until_the_reply_timeout() {
    let [founders, join] = [300, 500].map(Duration::from_millis);
    let _limits = (NEW_CLUSTER_REPLY_TIMEOUT.set(founders), JOIN_REPLY_TIMEOUT.set(join));
    let (silent, _listener) = MockMember::silent();
    let urls = format!("a=http://127.0.0.1:1,b={}", silent.url);
    let config = Config {
        name: "a".to_owned(),
        advertise_peer_urls: vec!["http://127.0.0.1:1".to_owned()],
        bootstrap: BootstrapConfig {
            initial_cluster: InitialCluster::parse(&urls).expect("the URLs are valid"),
            ..<_>::default()
        },
        ..Config::default()
    };
    let dialer = Dialer::plain();
    assert_takes(founders, check_new(&config, &dialer)).await;
    assert_takes(join, JoinedCluster::request(&config, &dialer)).await;
}

#[tokio::test]
async fn a_member_with_tls_waits_for_replies_while_its_own_name_is_unknown() {
    for (own, waits) in [("https://a.invalid:1", true), ("https://127.0.0.1:1", false)] {
        let closed = TcpListener::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap();
        let initial_cluster = InitialCluster::parse(&format!("a={own},b=http://{closed}")).unwrap();
        let advertise_peer_urls = vec![own.to_owned()];
        let config = Config {
            name: "a".into(),
            advertise_peer_urls,
            bootstrap: BootstrapConfig { initial_cluster, ..<_>::default() },
            ..Config::default()
        };
        let limit = if waits { 2 * OWN_NAME_PAUSE } else { OWN_NAME_TIME * 2 / 3 };
        let joined = timeout(limit, JoinedCluster::request(&config, &Dialer::plain())).await;
        assert_eq!(joined.is_err(), waits, "{own}");
    }
}
