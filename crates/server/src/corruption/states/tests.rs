//! Tests of `states.rs`.

use super::*;
use crate::config::{BootstrapConfig, Config};
use crate::peer_api::PeerPaths;
use crate::peer_api::mock::MockMember;
use crate::peer_messages::HashKvResponse;
use crate::peers::network::serve_peers;
use crate::simulated::testing::put;
use hyper::body::Incoming;
use hyper::{Request, Response, StatusCode};
use mvcc::KeyHash;
use net::{Endpoint, Listener, Security, SocketOptions};
use peer::BoxFuture;
use peer::internal::{FallbackHandler, ResponseBody, http_response};
use testkit::eventually;
use tokio::sync::watch;

#[test]
fn a_slice_is_repeated_until_it_is_confirmed() {
    let mut progress = Progress::sweep(20);
    let mut next_from = |verdict, to, revision| {
        progress.record(verdict, to);
        progress.skip_to_latest(revision);
        progress.from
    };
    assert_eq!(next_from(Verdict::Unknown, 0, 50_000), 0);
    assert_eq!(next_from(Verdict::Confirmed(vec![]), 9, 50_000), 10, "a sweep skips nothing");
    assert_eq!(next_from(Verdict::Confirmed(vec![2]), 20, 50_000), 10);
    assert_eq!(next_from(Verdict::Confirmed(vec![2]), 20, 50_000), 40_000);
    for verdict in [Verdict::Disputed(vec![2]), Verdict::Unknown, Verdict::Disputed(vec![2])] {
        assert_eq!(next_from(verdict, 50_000, 90_000), 40_000);
    }
    progress.sweep_from(7, 90_000);
    assert!(progress.from == 7 && progress.is_sweeping());
}

#[tokio::test]
async fn other_keys_of_a_member_without_digests_cause_one_alert_and_no_repair() {
    let hash = KeyHash { hash: 7, compact_revision: -1, hash_revision: 1 };
    let other = MockMember::start(move |path, _| match path {
        "/members/hashkv" => (200, HashKvResponse { hash, revision: 1 }.to_json().into_bytes()),
        _ => (404, Vec::new()),
    });
    let (_dir, server) = other.start_real_leader().await;
    let (id, mut attempts) = (server.peers()[0].0, BTreeMap::new());
    assert_eq!(request_digest(&server, id, DigestRequest::default()).await, Some((id, None)));
    for alerts in [0, 1, 1] {
        compare_keys(&server, vec![id], &mut attempts).await;
        assert_eq!(server.metrics().histories_differ.get(), alerts);
        assert_eq!(server.differing_members() > 0, alerts > 0);
    }
    assert!(server.repairs().status().damage.is_empty() && server.alarms().is_empty());
    server.stop().await;
}

#[tokio::test]
async fn a_suspected_member_is_notified_and_an_unchecked_one_sends_no_digest() {
    let (_dir, server) = MockMember::start(|_, _| (404, Vec::new())).start_real_leader().await;
    let index = server.shared.applied_index();
    for from in [i64::MIN, i64::MAX, 7] {
        let request = DigestRequest { index, from, is_suspected: true, ..<_>::default() };
        assert!(server.digest_for_peer(&request).await.is_some());
        assert_eq!(*server.shared.comparison.suspected_from.borrow(), from);
    }
    let too_large = DigestRequest { index, bytes: SLICE_BYTES + 1, ..<_>::default() };
    assert_eq!(server.digest_for_peer(&too_large).await, None);
    server.shared.comparison.unchecked.send_replace(true);
    assert_eq!(server.digest_for_peer(&DigestRequest { index, ..<_>::default() }).await, None);
    server.stop().await;
}

/// A real member whose reply to requests for digests can be replaced.
#[derive(Clone)]
struct TestMember {
    paths: PeerPaths,
    /// If set, the member replies with this status and an empty body.
    digest_status: watch::Sender<Option<StatusCode>>,
}

const OTHER_RELEASE: Option<StatusCode> = Some(StatusCode::NOT_FOUND);
/// An empty body is a valid digest, which no real member has.
const OTHER_STATE: Option<StatusCode> = Some(StatusCode::OK);

impl FallbackHandler for TestMember {
    fn answer(&self, request: Request<Incoming>) -> BoxFuture<'_, Option<Response<ResponseBody>>> {
        match (Path::parse(request.uri().path()), *self.digest_status.borrow()) {
            (Some(Path::Digest), Some(status)) => {
                Box::pin(async move { Some(http_response(status, "application/protobuf", "")) })
            }
            _ => self.paths.answer(request),
        }
    }
}

async fn start_cluster(dir: &std::path::Path, size: usize) -> Vec<TestMember> {
    let addresses = Vec::from_iter((0..size).map(|_| testkit::ports::free_address()));
    let urls = addresses.iter().map(|address| format!("{}=http://{address}", address.port()));
    let urls = Vec::from_iter(urls).join(",");
    let mut members = Vec::new();
    for address in addresses {
        let name = address.port().to_string();
        let config = Config {
            data_dir: dir.join(&name),
            name,
            advertise_peer_urls: vec![format!("http://{address}")],
            bootstrap: BootstrapConfig {
                initial_cluster: member::InitialCluster::parse(&urls).expect("the URLs are valid"),
                ..<_>::default()
            },
            ..Config::default()
        };
        let server = Server::start(config).await.expect("the directory is new");
        let endpoint = Endpoint::Tcp(address.to_string());
        let listener = Listener::bind(&endpoint, SocketOptions::default(), Security::Plain).await;
        let listener = listener.expect("the port is free");
        let paths = PeerPaths(server.clone());
        let member = TestMember { paths, digest_status: watch::Sender::new(None) };
        members.push(member.clone());
        let stopping = server.shared.life.stopping.subscribe();
        tokio::spawn(async move {
            serve_peers(&server.peer_runtime, server.transport, listener, stopping, member).await;
        });
    }
    for member in &members {
        assert!(member.paths.0.ready().await);
    }
    members
}

#[tokio::test]
async fn an_upgrade_causes_no_alert_and_a_difference_is_found_after_it() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let members = start_cluster(dir.path(), 3).await;
    let server = &members[0].paths.0;
    let others = &members[1..];
    server.propose(put("a", "1")).await.expect("the cluster has a leader");
    for other in others {
        other.digest_status.send_replace(OTHER_RELEASE);
    }
    for (upgraded, next) in others.iter().enumerate() {
        eventually("the keys of a member of another release are found equal", async || {
            server.shared.comparison.equal_keys.lock().clear();
            let old = compare(server, &mut Progress::sweep(server.revision())).await;
            let is_complete = old.len() == others.len() - upgraded;
            compare_keys(server, old, &mut BTreeMap::new()).await;
            is_complete && server.equal_keys().contains(&(next.paths.0.id(), server.revision()))
        })
        .await;
        next.digest_status.send_replace(None);
    }
    let mut progress = Progress::sweep(server.revision());
    eventually("the upgraded members confirm the state", async || {
        compare(server, &mut progress).await.is_empty() && progress.is_confirmed()
    })
    .await;
    for PeerPaths(server) in members.iter().map(|member| &member.paths) {
        assert_eq!(server.metrics().histories_differ.get(), 0);
        assert!(server.repairs().status().damage.is_empty() && server.alarms().is_empty());
    }

    for other in others {
        other.digest_status.send_replace(OTHER_STATE);
    }
    eventually("the majority contradicts the member", async || {
        compare(server, &mut progress).await;
        server.repairs().has(Part::State)
    })
    .await;
    for member in &members {
        member.paths.0.stop().await;
    }
}

#[tokio::test]
async fn a_difference_ends_when_its_slice_is_found_equal() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let members = start_cluster(dir.path(), 2).await;
    let server = &members[0].paths.0;
    server.propose(put("a", "1")).await.expect("the cluster has a leader");
    members[1].digest_status.send_replace(OTHER_STATE);
    let mut progress = Progress::sweep(server.revision());
    eventually("the difference is reported", async || {
        compare(server, &mut progress).await;
        server.differing_members() == 1
    })
    .await;

    let later = Progress { from: i64::MAX, ..Progress::default() };
    compare_differences(server, &later, &[]).await;
    assert_eq!(server.differing_members(), 1);
    members[1].digest_status.send_replace(None);
    eventually("the difference ends", async || {
        compare_differences(server, &later, &[]).await;
        server.differing_members() == 0
    })
    .await;
    assert!(server.metrics().histories_differ.get() > 0);
    for member in members {
        member.paths.0.stop().await;
    }
}
