//! `member scale-down`: removes the members whose pods no longer exist because the StatefulSet has fewer replicas.
//!
//! Kubernetes stops the pods with the highest numbers. Their members are called surplus members here. Stopping a member
//! does not remove it from the cluster, so it still counts for the quorum.
//!
//! A member that accepts connections is not removed, because its pod may only be slow to stop. A failed connection does
//! not prove that a member has stopped, because this computer may be unable to reach any member, or the pod may
//! restart. So the surplus members are removed only if none of them accepts a connection for some time, while a
//! remaining member of the set does accept one.
//!
//! A member on a lost node does not respond at all. It is removed after a longer time, although it may still run
//! behind a broken network. This does not endanger the cluster: with `--strict-reconfig-check`, which is the default,
//! the servers reject a removal that would cost the cluster its quorum.

use crate::command::Call;
use crate::commands::utf8_name;
use crate::exit::Exit;
use api::etcdserverpb::Member;
use client::Code;
use go::io_error_text;
use std::io::{Error, ErrorKind};
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};

/// The time limit for a connection to a peer port.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// The pause between two checks whether a member has stopped.
const CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// The time limit for the surplus members to stop, if `--command-timeout` is not set. It is longer than Kubernetes
/// waits for a pod to stop (30 s by default).
const STOP_TIMEOUT: Duration = Duration::from_mins(2);

limits::limit! {
    /// Time for which a member must reject connections before `member scale-down` removes it. A pod that restarts
    /// usually accepts connections again sooner.
    const POD_STOPPED_TIME: Duration = Duration::from_secs(10), random_min Duration::from_millis(1);

    /// Time for which a member must not respond at all before `member scale-down` removes it. It is longer than
    /// Kubernetes waits for a pod to stop, so either the pod or its node is gone.
    const POD_LOST_TIME: Duration = Duration::from_secs(45), random_min Duration::from_millis(1);
}

/// The texts of `getaddrinfo` for a host name that does not exist, or has no address. Rust's error has no code for
/// them.
const NO_SUCH_HOST: [&str; 2] =
    ["Name or service not known", "No address associated with hostname"];

/// The errors of connections to a host that does not respond.
const UNREACHABLE: [ErrorKind; 3] =
    [ErrorKind::TimedOut, ErrorKind::HostUnreachable, ErrorKind::NetworkUnreachable];

pub(crate) async fn run(call: &mut Call) -> Result<(), Exit> {
    let usage = "member scale-down expects two arguments: the name of the StatefulSet and its number of replicas";
    let [set, count] = &call.args[..] else { return Err(Exit::bad_args(usage)) };
    let (set, count) = (utf8_name(set)?, utf8_name(count)?);
    let count: u32 = count.parse().ok().filter(|count| *count > 0).ok_or_else(|| {
        Exit::bad_args("the number of replicas must be at least 1, because one member must remain")
    })?;
    let client = call.connect().await?;
    let has_timeout = call.is_set("command-timeout");
    let stop_timeout = if has_timeout { call.duration("command-timeout") } else { STOP_TIMEOUT };
    let deadline = Instant::now() + stop_timeout;
    let members = client.members().await.map_err(with_remedy)?.members;
    let (mut surplus, mut remaining) = (Vec::new(), Vec::new());
    for member in &members {
        match pod_number(&set, pod_name(member)) {
            Some(number) if number >= count => surplus.push(member),
            Some(_) => remaining.push(member),
            None => {}
        }
    }
    if surplus.is_empty() {
        return call.io.print(format!("No member has a name from {set}-{count} on\n"));
    }
    if remaining.is_empty() {
        return Err(Exit::error(format!(
            "no member of {set} has a number below {count}: the number of replicas is wrong"
        )));
    }
    wait_until_stopped(&surplus, &remaining, deadline).await?;
    for member in surplus {
        client.member_remove(member.id).await?;
        let (id, name) = (member.id, pod_name(member));
        call.io.print(format!("Member {id:x} ({name}) removed\n"))?;
    }
    Ok(())
}

/// Adds advice for the user to an error that can mean that too few pods remain for a quorum.
fn with_remedy(error: client::Error) -> Exit {
    let may_lack_quorum = matches!(error.code(), Code::Unavailable | Code::DeadlineExceeded);
    let exit = Exit::from(error);
    if !may_lack_quorum {
        return exit;
    }
    exit.map_text(|text| {
        format!(
            "{text}: if too few pods remain for a quorum, return to the previous number of replicas, and replace \
             lost pods before you reduce it"
        )
    })
}

/// Returns the name of a member's pod. A member that has never started has no name in the list, but the host of its
/// peer URL begins with the pod's name.
fn pod_name(member: &Member) -> &str {
    let host = || member.peer_urls.first().and_then(|url| url.split("://").nth(1));
    if member.name.is_empty() {
        host().and_then(|host| host.split(['.', ':']).next()).unwrap_or_default()
    } else {
        &member.name
    }
}

/// Returns the number in the pod name `<set>-<number>`, or `None` for any other name. Kubernetes writes no leading
/// zeros, so `db-03` does not belong to the set `db`.
fn pod_number(set: &str, pod: &str) -> Option<u32> {
    let number = pod.strip_prefix(set)?.strip_prefix('-')?;
    number.parse().ok().filter(|parsed: &u32| parsed.to_string() == number)
}

/// Waits until all surplus members have stopped. `remaining` are the members of the set that are not removed.
///
/// A check fails if a surplus member still runs, or if its state cannot be determined. Before `deadline`, this restarts
/// the wait. After `deadline`, it returns an error. While the checks succeed, the wait can continue beyond `deadline`.
async fn wait_until_stopped(
    surplus: &[&Member],
    remaining: &[&Member],
    deadline: Instant,
) -> Result<(), Exit> {
    // `stopped_since`: no port has accepted a connection. `closed_since`: all ports have rejected each connection.
    let (mut stopped_since, mut closed_since) = (None, None);
    loop {
        let start = Instant::now();
        match check_stopped(surplus, remaining).await {
            Ok(are_all_closed) => {
                // A check can take seconds, and probes each port only once. So only the time from the end of the first
                // check to the start of the latest one counts.
                let end = Instant::now();
                let stopped_at = *stopped_since.get_or_insert(end);
                let (since, required_time) = if are_all_closed {
                    (*closed_since.get_or_insert(end), POD_STOPPED_TIME.get())
                } else {
                    closed_since = None;
                    (stopped_at, POD_LOST_TIME.get())
                };
                if start.saturating_duration_since(since) >= required_time {
                    return Ok(());
                }
            }
            Err(problem) if Instant::now() > deadline => return Err(Exit::error(problem)),
            Err(_) => (stopped_since, closed_since) = (None, None),
        }
        sleep(CHECK_INTERVAL).await;
    }
}

/// Checks that no surplus member accepts connections, and that at least one remaining member does. Returns true if
/// all surplus members reject connections, and false if one does not respond. The error is a message for the user.
async fn check_stopped(surplus: &[&Member], remaining: &[&Member]) -> Result<bool, String> {
    let mut are_all_closed = true;
    for member in surplus {
        let (id, name) = (member.id, pod_name(member));
        match probe_peer_port(member).await {
            PeerPort::Closed => {}
            PeerPort::Unreachable => are_all_closed = false,
            PeerPort::Open => {
                return Err(format!(
                    "{name} still runs: first reduce the number of replicas of the StatefulSet"
                ));
            }
            PeerPort::Unknown(reason) => {
                return Err(format!(
                    "cannot check whether {name} has stopped ({reason}): if its pod does not exist, run \
                     `member remove {id:x}`"
                ));
            }
        }
    }
    if is_any_open(remaining).await {
        return Ok(are_all_closed);
    }
    Err("cannot check whether the pods have stopped, because this computer cannot connect to the peer port of any \
         other pod: run this command in a pod of the StatefulSet"
        .to_owned())
}

/// The state of a member's peer port, as seen from this computer.
enum PeerPort {
    Open,
    /// The host name does not exist, or the host rejects connections.
    Closed,
    /// The host does not respond, for example because its node is lost.
    Unreachable,
    /// The connection failed with this error, which a running member can also cause.
    Unknown(String),
}

async fn is_any_open(members: &[&Member]) -> bool {
    for member in members {
        if matches!(probe_peer_port(member).await, PeerPort::Open) {
            return true;
        }
    }
    false
}

/// Tries to connect to each peer URL of a member. The result is `Open` if one port is open, and `Closed` if all are
/// closed. Otherwise, `Unknown` takes precedence over `Unreachable`.
async fn probe_peer_port(member: &Member) -> PeerPort {
    let mut port = PeerPort::Closed;
    for url in &member.peer_urls {
        let address = url.split("://").nth(1).unwrap_or_default();
        let connected = timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await;
        match connected.unwrap_or_else(|_| Err(ErrorKind::TimedOut.into())) {
            Ok(_) => return PeerPort::Open,
            Err(error) if is_closed(&error) => {}
            Err(error) if UNREACHABLE.contains(&error.kind()) => {
                if matches!(port, PeerPort::Closed) {
                    port = PeerPort::Unreachable;
                }
            }
            Err(error) => port = PeerPort::Unknown(format!("{address}: {}", io_error_text(&error))),
        }
    }
    port
}

fn is_closed(error: &Error) -> bool {
    let text = error.to_string();
    error.kind() == ErrorKind::ConnectionRefused
        || NO_SUCH_HOST.iter().any(|suffix| text.ends_with(suffix))
}

#[cfg(test)]
mod tests {
    use super::{
        POD_LOST_TIME, POD_STOPPED_TIME, PeerPort, pod_name, probe_peer_port, wait_until_stopped,
    };
    use crate::testing::{TestServer, millis};
    use api::etcdserverpb::{
        Member, MemberListResponse, MemberRemoveRequest, MemberRemoveResponse,
    };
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
        let [slow_member, open_member] = [&slow, &open]
            .map(|port| member_at(port.local_addr().expect("a listener has an address")));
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
        let removed = Outcome::message(&MemberRemoveResponse::default());
        test_server.server.queue_outcome("MemberRemove", removed);
        let output = test_server.succeed(&["member", "scale-down", "db", "1"], "");
        assert_eq!(output, "Member 2 (db-1) removed\n");
    }

    #[test]
    fn a_timeout_suggests_restoring_the_replicas_but_a_denied_request_does_not() {
        let test_server = TestServer::start();
        let words = ["member", "scale-down", "db", "1", "--command-timeout", "300ms"];
        for (outcome, has_remedy) in
            [(Outcome::Ignore, true), (Outcome::Fail(EtcdError::PermissionDenied), false)]
        {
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
}
