//! Tests of `member scale-down` with a fake server and real peer ports.

use super::{
    POD_LOST_TIME, POD_STOPPED_TIME, PeerPort, pod_name, probe_peer_port, wait_until_stopped,
};
use crate::testing::{TestServer, millis};
use api::etcdserverpb::{
    Member, MemberListResponse, MemberRemoveRequest, MemberRemoveResponse, StatusResponse,
};
use api::quoratepb::{FactsResponse, Link};
use client::EtcdError;
use fake_server::Outcome;
use std::time::Duration;
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::runtime::{Builder, Runtime};
use tokio::time::{Instant, sleep};

/// Sets the members in the next `MemberList` response. Each has an id, a name and a peer URL.
fn set_members(test_server: &TestServer, members: &[(u64, &str, &str)]) {
    let members = members.iter().map(|&(id, name, url)| Member {
        id,
        name: name.to_owned(),
        peer_urls: vec![url.to_owned()],
        ..Member::default()
    });
    let list = MemberListResponse { members: members.collect(), ..Default::default() };
    test_server.server.queue_outcome("MemberList", Outcome::message(&list));
}

/// Returns a socket that reserves a port without listening, and the URL of this closed port.
fn closed_port() -> (TcpSocket, String) {
    let socket = TcpSocket::new_v4().expect("the socket is created");
    socket.bind("127.0.0.1:0".parse().expect("the address is valid")).expect("a port is free");
    let url = format!("http://{}", socket.local_addr().expect("the socket is bound"));
    (socket, url)
}

/// A URL whose host name cannot exist, because it is too long. So no name server receives a query.
const NO_HOST: &str =
    "http://a-name-with-more-than-sixty-three-characters-between-two-of-its-dots.test:2380";

#[test]
fn only_members_of_surplus_pods_are_removed() {
    let _limit = POD_STOPPED_TIME.set(millis(1));
    let test_server = TestServer::start();
    let open = format!("http://{}", test_server.address);
    let (_socket, closed) = closed_port();
    let members = [
        (1, "db-0", &*open),
        (2, "db-2", &closed),
        (3, "db-10", NO_HOST),
        (5, "other-3", &closed),
        (6, "db-03", &closed),
        (7, "db", &closed),
    ];
    set_members(&test_server, &members);
    set_members(&test_server, &members[..1]);
    for _ in 0..2 {
        let removed = Outcome::message(&MemberRemoveResponse::default());
        test_server.server.queue_outcome("MemberRemove", removed);
    }
    let output = test_server.succeed(&["member", "scale-down", "db", "2"], "");
    assert_eq!(output, "Member 2 (db-2) removed\nMember 3 (db-10) removed\n");
    let sent: Vec<MemberRemoveRequest> = test_server.server.requests("MemberRemove");
    assert_eq!(sent.iter().map(|request| request.id).collect::<Vec<_>>(), [2, 3]);

    set_members(&test_server, &members[..1]);
    let output = test_server.succeed(&["member", "scale-down", "db", "1"], "");
    assert_eq!(output, "No member has a name from db-1 on\n");
}

#[test]
fn a_member_that_joins_during_the_wait_is_removed_too() {
    let _limit = POD_STOPPED_TIME.set(millis(1));
    let test_server = TestServer::start();
    let open = format!("http://{}", test_server.address);
    for surplus in [(2, "db-1", NO_HOST), (3, "db-2", NO_HOST)] {
        set_members(&test_server, &[(1, "db-0", &open), surplus]);
        let removed = Outcome::message(&MemberRemoveResponse::default());
        test_server.server.queue_outcome("MemberRemove", removed);
    }
    set_members(&test_server, &[(1, "db-0", &open)]);
    let output = test_server.succeed(&["member", "scale-down", "db", "1"], "");
    assert_eq!(output, "Member 2 (db-1) removed\nMember 3 (db-2) removed\n");
}

/// Through a tunnel, the peer URLs lead to a cluster that has fewer pods.
#[test]
fn a_member_that_the_cluster_reaches_is_not_removed() {
    let _limit = POD_STOPPED_TIME.set(millis(1));
    let test_server = TestServer::start();
    let open = format!("http://{}", test_server.address);
    let facts =
        FactsResponse { links: vec![Link { member: 2, ..Link::default() }], ..<_>::default() };
    let status = StatusResponse { leader: 2, ..StatusResponse::default() };
    for (method, outcome) in
        [("Facts", Outcome::message(&facts)), ("Status", Outcome::message(&status))]
    {
        set_members(&test_server, &[(1, "db-0", &open), (2, "db-1", NO_HOST)]);
        test_server.server.queue_outcome(method, outcome);
        let result = test_server.run(&["member", "scale-down", "db", "1"], "");
        assert!(result.errors.contains("still reaches db-1"), "{result:?}");
    }
    assert!(test_server.server.times("MemberRemove").is_empty());
}

#[test]
fn members_that_never_started_have_the_name_of_their_host() {
    let pod = |name: &str, url: &str| {
        let peer_urls = vec![url.to_owned()];
        let member = Member { name: name.to_owned(), peer_urls, ..Member::default() };
        pod_name(&member).to_owned()
    };
    assert_eq!(pod("", "https://db-3.db-peers.ns.svc:2380"), "db-3");
    assert_eq!(pod("", "http://db-3:2380"), "db-3");
    assert_eq!(pod("db-4", "http://db-3:2380"), "db-4");
    assert_eq!(pod("", ""), "");
}

#[test]
fn members_that_may_still_be_running_are_not_removed() {
    let test_server = TestServer::start();
    let open = format!("http://{}", test_server.address);
    let (_socket, closed) = closed_port();
    for (remaining, surplus, text) in [
        (&*open, &*open, "db-1 still runs: first reduce the number of replicas"),
        // This URL has no port number, so the connection fails for another reason than a closed port.
        (
            &open,
            "http://db-1",
            "cannot check whether db-1 has stopped (db-1: invalid socket address)",
        ),
        // This computer may be unable to connect to any pod, or to find its address.
        (&closed, &closed, "run this command in a pod of the StatefulSet"),
        (NO_HOST, NO_HOST, "run this command in a pod of the StatefulSet"),
    ] {
        set_members(&test_server, &[(1, "db-0", remaining), (2, "db-1", surplus)]);
        let words = ["member", "scale-down", "db", "1", "--command-timeout", "300ms"];
        let ended = test_server.run(&words, "");
        assert!(ended.errors.contains(text), "{ended:?}");
        let sent: Vec<MemberRemoveRequest> = test_server.server.requests("MemberRemove");
        assert_eq!((ended.code, sent.len()), (1, 0));
    }
}

fn runtime() -> Runtime {
    let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build();
    runtime.expect("the runtime starts")
}

#[test]
fn a_member_that_restarts_is_not_removed() {
    let _limit = POD_STOPPED_TIME.set(Duration::from_hours(1));
    let (test_server, runtime) = (TestServer::start(), runtime());
    let remaining_port =
        runtime.block_on(TcpListener::bind("127.0.0.1:0")).expect("a port is free");
    let open =
        format!("http://{}", remaining_port.local_addr().expect("a listener has an address"));
    let (socket, restarting) = closed_port();
    runtime.spawn(async move {
        // The command connects to db-0 (`remaining_port`) only after it has found the port of db-1 closed. Then
        // db-1 restarts.
        let _first = remaining_port.accept().await;
        let port = socket.listen(1024).expect("the socket is bound");
        loop {
            let _connection = tokio::join!(port.accept(), remaining_port.accept());
        }
    });
    set_members(&test_server, &[(1, "db-0", &open), (2, "db-1", &restarting)]);
    let words = ["member", "scale-down", "db", "1", "--command-timeout", "300ms"];
    let ended = test_server.run(&words, "");
    assert!(ended.errors.contains("db-1 still runs"), "{ended:?}");
    assert_eq!(test_server.server.requests::<MemberRemoveRequest>("MemberRemove"), []);
}

#[tokio::test(start_paused = true)]
async fn the_wait_starts_again_after_a_pod_has_restarted() {
    let _limit = POD_STOPPED_TIME.set(millis(2000));
    let member = |url| Member { peer_urls: vec![url], ..Member::default() };
    let remaining_port = TcpListener::bind("127.0.0.1:0").await.expect("a port is free");
    let open =
        format!("http://{}", remaining_port.local_addr().expect("a listener has an address"));
    let (socket, restarting) = closed_port();
    // The socket reserves the port before and after the pod listens on it.
    socket.set_reuseaddr(true).expect("the option exists");
    let (surplus, remaining) = (member(restarting), member(open));
    // The pod listens again before its port was closed for 2 s, and stops for good one second later.
    let restart = async {
        sleep(millis(1100)).await;
        let address = socket.local_addr().expect("the socket is bound");
        let pod = TcpListener::bind(address).await.expect("the port is reserved");
        sleep(millis(1000)).await;
        drop(pod);
        Instant::now()
    };
    let (surplus, remaining) = ([&surplus], [&remaining]);
    let waiting = wait_until_stopped(&surplus, &remaining, Instant::now() + millis(60_000));
    let (result, stopped_at) = tokio::join!(waiting, restart);
    assert_eq!(result, Ok(()));
    assert!(stopped_at.elapsed() >= millis(2000), "{:?}", stopped_at.elapsed());
}

/// Returns a listener that responds to no connection, and the connection that fills its queue.
async fn unresponsive_port() -> (TcpListener, TcpStream) {
    let socket = TcpSocket::new_v4().expect("the socket is created");
    socket.bind("127.0.0.1:0".parse().expect("the address is valid")).expect("a port is free");
    // With a backlog of 0, the system ignores further connections while one waits to be accepted.
    let listener = socket.listen(0).expect("the socket is bound");
    let address = listener.local_addr().expect("a listener has an address");
    (listener, TcpStream::connect(address).await.expect("the queue is empty"))
}

fn member_at(address: std::net::SocketAddr) -> Member {
    Member { peer_urls: vec![format!("http://{address}")], ..Member::default() }
}

/// When a node returns, it rejects connections until its pod has restarted.
#[tokio::test(start_paused = true)]
async fn the_time_without_a_response_does_not_count_as_rejecting_connections() {
    let _limits = (POD_STOPPED_TIME.set(millis(5000)), POD_LOST_TIME.set(millis(60_000)));
    let open = TcpListener::bind("127.0.0.1:0").await.expect("a port is free");
    // This socket reserves the port while the node is unreachable, and afterwards.
    let (reserved, _) = closed_port();
    reserved.set_reuseaddr(true).expect("the option exists");
    let address = reserved.local_addr().expect("the socket is bound");
    let node = async {
        // The port is first closed, then unresponsive as in `unresponsive_port`, and then closed again.
        sleep(millis(1100)).await;
        let socket = TcpSocket::new_v4().expect("the socket is created");
        socket.set_reuseaddr(true).expect("the option exists");
        socket.bind(address).expect("the port is reserved");
        let listener = socket.listen(0).expect("the socket is bound");
        let waiting = TcpStream::connect(address).await.expect("the queue is empty");
        sleep(millis(9000)).await;
        drop((listener, waiting));
        Instant::now()
    };
    let surplus = member_at(address);
    let remaining = member_at(open.local_addr().expect("a listener has an address"));
    let (surplus, remaining) = ([&surplus], [&remaining]);
    let waiting = async {
        let deadline = Instant::now() + millis(60_000);
        assert_eq!(wait_until_stopped(&surplus, &remaining, deadline).await, Ok(()));
        Instant::now()
    };
    let (ended_at, returned_at) = tokio::join!(waiting, node);
    assert!(ended_at >= returned_at + millis(5000), "{:?}", ended_at - returned_at);
}

/// An unresponsive remaining member delays each check by 2 s. The surplus pod restarts during the first check.
#[tokio::test(start_paused = true)]
async fn the_duration_of_a_slow_check_does_not_count_as_stopped() {
    let _limit = POD_STOPPED_TIME.set(millis(1000));
    let (slow, _waiting) = unresponsive_port().await;
    let open = TcpListener::bind("127.0.0.1:0").await.expect("a port is free");
    let [slow_member, open_member] =
        [&slow, &open].map(|port| member_at(port.local_addr().expect("a listener has an address")));
    let (socket, _) = closed_port();
    let surplus = member_at(socket.local_addr().expect("the socket is bound"));
    let restart = async {
        sleep(millis(500)).await;
        socket.listen(1024).expect("the socket is bound")
    };
    let (surplus, remaining) = ([&surplus], [&slow_member, &open_member]);
    let waiting = wait_until_stopped(&surplus, &remaining, Instant::now());
    let (result, _pod) = tokio::join!(waiting, restart);
    assert!(result.is_err(), "{result:?}");
}

/// The first URL has no port, so the state of the member is unknown. If the timeout of the second URL replaced this
/// result, a member that may still run would be removed.
#[test]
fn an_unreachable_url_does_not_hide_the_error_of_another_one() {
    let runtime = runtime();
    let (listener, _waiting) = runtime.block_on(unresponsive_port());
    let address = listener.local_addr().expect("a listener has an address");
    let peer_urls = vec!["http://db-1".to_owned(), format!("http://{address}")];
    let port = runtime.block_on(probe_peer_port(&Member { peer_urls, ..Member::default() }));
    assert!(matches!(port, PeerPort::Unknown(text) if text == "db-1: invalid socket address"));
}

/// A member whose host does not respond counts as stopped. Otherwise, scaling down would need manual steps after
/// the loss of a node.
#[test]
fn a_member_on_a_lost_node_is_removed() {
    // With a time of zero, one check of 2 s is enough.
    let _limits = (POD_STOPPED_TIME.set(millis(1)), POD_LOST_TIME.set(Duration::ZERO));
    let (test_server, runtime) = (TestServer::start(), runtime());
    let (listener, _waiting) = runtime.block_on(unresponsive_port());
    let address = listener.local_addr().expect("a listener has an address");
    let (open, lost) = (format!("http://{}", test_server.address), format!("http://{address}"));
    set_members(&test_server, &[(1, "db-0", &open), (2, "db-1", &lost)]);
    set_members(&test_server, &[(1, "db-0", &open)]);
    let removed = Outcome::message(&MemberRemoveResponse::default());
    test_server.server.queue_outcome("MemberRemove", removed);
    let output = test_server.succeed(&["member", "scale-down", "db", "1"], "");
    assert_eq!(output, "Member 2 (db-1) removed\n");
}

#[test]
fn a_timeout_suggests_restoring_the_replicas_but_a_denied_request_does_not() {
    for (outcome, has_remedy) in
        [(Outcome::Ignore, true), (Outcome::Fail(EtcdError::PermissionDenied), false)]
    {
        let test_server = TestServer::start();
        let timeout = if has_remedy { "300ms" } else { "60s" };
        let words = ["member", "scale-down", "db", "1", "--command-timeout", timeout];
        test_server.server.queue_outcome("MemberList", outcome);
        let ended = test_server.run(&words, "");
        let remedy = "return to the previous number of replicas";
        assert_eq!((ended.code, ended.errors.contains(remedy)), (1, has_remedy), "{ended:?}");
    }
}

#[test]
fn missing_or_invalid_numbers_of_replicas_are_rejected() {
    let test_server = TestServer::start();
    for (words, text) in [
        (&["member", "scale-down", "db"][..], "expects two arguments"),
        (&["member", "scale-down", "db", "0"], "must be at least 1"),
        (&["member", "scale-down", "db", "x"], "must be at least 1"),
    ] {
        let ended = test_server.run(words, "");
        assert!(ended.code == 128 && ended.errors.contains(text), "{ended:?}");
    }
    let (_socket, closed) = closed_port();
    set_members(&test_server, &[(1, "db-2", &closed), (2, "db-3", &closed)]);
    let ended = test_server.run(&["member", "scale-down", "db", "1"], "");
    let text = "no member of db has a number below 1: the number of replicas is wrong";
    assert!(ended.code == 1 && ended.errors.contains(text), "{ended:?}");
}

#[tokio::test]
async fn only_a_name_that_does_not_exist_counts_as_a_missing_pod() {
    use super::{ErrorKind, LookupError, connect, lookup_error};
    use nix::libc::{EAI_AGAIN, EAI_FAIL, EAI_NODATA, EAI_NONAME};
    let is_missing = |code| lookup_error(LookupError::new(code)).kind() == ErrorKind::NotFound;
    assert_eq!(
        [EAI_NONAME, EAI_NODATA, EAI_AGAIN, EAI_FAIL].map(is_missing),
        [true, true, false, false]
    );
    let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let port = listener.local_addr().expect("the socket is bound").port();
    assert!(connect(&format!("localhost:{port}")).await.is_ok());
}

#[test]
fn only_the_name_of_a_service_gets_the_domain_of_the_cluster() {
    use super::absolute_name;
    let pod = "nameserver 10.96.0.10\nsearch svc.svc.k8s.test svc.k8s.test k8s.test\n";
    assert_eq!(absolute_name("a.b.svc", pod).as_deref(), Some("a.b.svc.k8s.test."));
    assert_eq!(
        [absolute_name("a.test", pod), absolute_name("a.b.svc", "search one.test two.test")],
        [None, None]
    );
}
