//! Tests of the gateway: its flags, and the choice of a member.

use super::*;
use crate::testing::{active_times, error_of_command, failing_listener};
use testkit::Logs;
use testkit::ports::free_address;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::time::{Instant, timeout};
use tracing::Level;

/// A test member that sends its number to each client.
async fn member(number: u8) -> (String, tokio::task::JoinHandle<()>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port is free");
    let address = listener.local_addr().expect("the socket is bound").to_string();
    (address, tokio::spawn(serve_number(listener, number)))
}

async fn serve_number(listener: TcpListener, number: u8) {
    while let Ok((mut client, _)) = listener.accept().await {
        // The write can fail: the gateway at once closes a connection that only tests whether the member is back.
        drop(client.write_u8(number).await);
    }
}

async fn start(members: Vec<Member>) -> String {
    let endpoint = Endpoint::Tcp("127.0.0.1:0".to_owned());
    let listener = Listener::bind(&endpoint, SocketOptions::default(), Security::Plain).await;
    let listener = listener.expect("a port is free");
    let address = listener.local_address().expect("the socket is bound");
    tokio::spawn(Arc::new(Gateway::new(members)).run(listener));
    address
}

/// Returns the number of the member to which the gateway connects.
async fn member_number(gateway: &str) -> Option<u8> {
    let mut stream = TcpStream::connect(gateway).await.expect("the gateway listens");
    stream.read_u8().await.ok()
}

fn of_service(address: &str, priority: u16, weight: u16) -> Member {
    let (host, port) = address.rsplit_once(':').expect("the address has a valid port");
    let (host, port) = (format!("{host}."), port.parse().expect("the address has a valid port"));
    Member::of_service(&Service { host, port, priority, weight })
}

#[tokio::test]
async fn connections_are_distributed_round_robin_and_skip_failed_members() {
    let ((one, first), (two, _second)) = (member(1).await, member(2).await);
    let members = [&one, &two].map(|text| Member::of_endpoint(text).expect("the address is valid"));
    let gateway = start(members.into()).await;
    let found = [
        member_number(&gateway).await,
        member_number(&gateway).await,
        member_number(&gateway).await,
    ];
    assert_eq!(found, [Some(1), Some(2), Some(1)]);
    first.abort();
    drop(first.await);
    assert_eq!([member_number(&gateway).await, member_number(&gateway).await], [Some(2), Some(2)]);
}

#[tokio::test]
async fn a_higher_priority_number_is_used_after_all_other_members_have_failed() {
    let ((one, first), (two, _second)) = (member(1).await, member(2).await);
    let gateway = start(vec![of_service(&two, 10, 0), of_service(&one, 0, 0)]).await;
    for _ in 0..5 {
        assert_eq!(member_number(&gateway).await, Some(1));
    }
    first.abort();
    drop(first.await);
    assert_eq!(member_number(&gateway).await, Some(2));
}

#[tokio::test]
async fn a_recovered_member_gets_connections_again() {
    // The port belongs to this test, and refuses connections until the test listens on it.
    let socket = TcpSocket::new_v4().expect("a socket can be created");
    socket.bind(([127, 0, 0, 1], 0).into()).expect("a port is free");
    let one = socket.local_addr().expect("the socket is bound").to_string();
    let (two, _second) = member(2).await;
    let members = [&one, &two].map(|text| Member::of_endpoint(text).expect("the address is valid"));
    let gateway = Gateway::new(members.into());
    let number = async || {
        let mut stream = gateway.connect().await.expect("a member is reachable");
        stream.read_u8().await.expect("the member sends its number")
    };
    assert_eq!([number().await, number().await, number().await], [2; 3]);
    let listener = socket.listen(8).expect("the port is free");
    let first = tokio::spawn(serve_number(listener, 1));
    let is_back = async {
        while gateway.members[0].has_failed.load(Ordering::Relaxed) {
            tokio::task::yield_now().await;
        }
    };
    let retrying = timeout(Duration::from_secs(10), async {
        tokio::select! {
            () = gateway.retry_failed(Duration::from_millis(1)) => {}
            () = is_back => {}
        }
    });
    retrying.await.expect("the gateway notices that the member is back");
    let mut numbers = [number().await, number().await, number().await, number().await];
    numbers.sort_unstable();
    assert_eq!(numbers, [1, 1, 2, 2]);
    first.abort();
}

#[tokio::test]
async fn data_passes_in_both_directions_until_both_sides_have_finished() {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port is free");
    let address = listener.local_addr().expect("the socket is bound").to_string();
    let gateway = start(vec![Member::of_endpoint(&address).expect("the address is valid")]).await;
    let mut client = TcpStream::connect(gateway).await.expect("the gateway listens");
    let (mut member, _) = listener.accept().await.expect("the gateway connects");
    let data = vec![7; 1 << 20];
    let (response, request) = tokio::join!(
        async {
            client.write_all(&data).await.expect("the member reads");
            client.shutdown().await.expect("the connection is open");
            let mut response = Vec::new();
            client.read_to_end(&mut response).await.expect("the member responds");
            response
        },
        async {
            let mut request = Vec::new();
            member.read_to_end(&mut request).await.expect("the client sends");
            // The client has finished, and still reads.
            member.write_all(b"done").await.expect("the client reads");
            drop(member);
            request
        }
    );
    assert_eq!(response, b"done");
    assert!(request == data, "{} of {} bytes arrive", request.len(), data.len());
}

/// The gateway must close the client's connection, because the client would otherwise wait for a response.
#[tokio::test]
async fn a_connection_is_closed_if_no_member_is_reachable() {
    // The port belongs to this test, and refuses connections.
    let socket = TcpSocket::new_v4().expect("a socket can be created");
    socket.bind(([127, 0, 0, 1], 0).into()).expect("a port is free");
    let address = socket.local_addr().expect("the socket is bound").to_string();
    let gateway = start(vec![Member::of_endpoint(&address).expect("the address is valid")]).await;
    let number = timeout(Duration::from_secs(10), member_number(&gateway)).await;
    assert_eq!(number.expect("the gateway closes the connection"), None);
}

#[test]
fn the_gateway_needs_members_and_a_free_port() {
    let member = std::net::TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let (member, listen) =
        (member.local_addr().expect("the socket is bound").to_string(), free_address().to_string());
    // No name server is queried, as the name is too long.
    let domain = "a.".repeat(130) + "test";
    for (listen, flags, expected) in [
        (&listen, &["--endpoints="][..], "no endpoints found"),
        (&member, &["--endpoints", &member], "Address already in use"),
        (&listen, &["--endpoints=", "--discovery-srv", &domain], "no such host"),
    ] {
        let start = ["gateway", "start", "--listen-addr", listen];
        let error = error_of_command(&[&start[..], flags].concat());
        assert!(error.contains(expected), "{flags:?}: {error}");
    }
}

#[test]
fn a_failed_member_is_chosen_after_all_others() {
    let members = [0, 0, 10].map(|priority| of_service("127.0.0.1:1", priority, 0));
    members[0].has_failed.store(true, Ordering::Relaxed);
    let gateway = Gateway::new(members.into());
    for (was_tried, with_failed, expected) in [
        ([false, false, false], false, Some(1)),
        ([false, true, false], false, Some(2)),
        ([false, true, true], false, None),
        ([false, true, true], true, Some(0)),
    ] {
        assert_eq!(gateway.choose(&was_tried, with_failed), expected, "{was_tried:?}");
    }
}

#[test]
fn members_are_chosen_in_proportion_to_their_weights() {
    let weights = [0, 10, 30];
    let members = weights.map(|weight| of_service("127.0.0.1:1", 0, weight));
    let gateway = Gateway::new(members.into());
    let mut counts = [0; 3];
    // Two full rounds: the weights result in shares of 1, 1000 and 3000.
    for _ in 0..2 * (1 + 1000 + 3000) {
        counts[gateway.choose(&[false; 3], false).expect("a member is available")] += 1;
    }
    assert_eq!(counts, [2, 2000, 6000]);
}

#[tokio::test]
async fn the_gateway_rejects_its_own_address_as_a_member() {
    let any = Endpoint::Tcp(":0".to_owned());
    let listener = Listener::bind(&any, SocketOptions::default(), Security::Plain).await;
    let listener = listener.expect("a port is free");
    let address = listener.local_address().expect("the socket is bound");
    let port = address.rsplit_once(':').expect("the address has a valid port").1;
    let member = |text: &str| Member::of_endpoint(text).expect("the address is valid");
    // No name server is queried for the last name, as it is too long.
    for (endpoint, is_loop) in [
        (format!("localhost:{port}"), true),
        ("localhost:1".into(), false),
        (format!("{}test:{port}", "a.".repeat(130)), false),
    ] {
        let gateway = Gateway::new(vec![member(&endpoint)]);
        let checked = gateway.check_no_loop(&listener, &address).await;
        assert_eq!(checked.is_err(), is_loop, "{endpoint}");
    }
    // A gateway that listens on a unix socket has no IP address and port, so the check finds no loop.
    let folder = tempfile::tempdir().expect("a temporary folder");
    let socket = Endpoint::Unix(folder.path().join("socket"));
    let listener = Listener::bind(&socket, SocketOptions::default(), Security::Plain).await;
    let gateway = Gateway::new(vec![member(&format!("localhost:{port}"))]);
    let checked = gateway.check_no_loop(&listener.expect("the path is free"), "").await;
    checked.expect("the addresses are different");
}

#[tokio::test]
async fn a_member_can_have_the_port_of_the_gateway_on_another_address() {
    let own = Endpoint::Tcp("127.0.0.1:0".to_owned());
    let listener = Listener::bind(&own, SocketOptions::default(), Security::Plain).await;
    let listener = listener.expect("a port is free");
    let address = listener.local_address().expect("the socket is bound");
    for (own_or_other, is_loop) in [("127.0.0.1", true), ("127.0.0.2", false)] {
        let member = Member::of_endpoint(&address.replace("127.0.0.1", own_or_other));
        let gateway = Gateway::new(vec![member.expect("the address is valid")]);
        let checked = gateway.check_no_loop(&listener, &address).await;
        assert_eq!(checked.is_err(), is_loop, "{own_or_other}");
    }
}

#[tokio::test]
async fn only_a_recovered_member_is_logged_as_activated() {
    let logs = Logs::record("quorate_proxy");
    let (address, task) = member(1).await;
    let gateway = Gateway::new(vec![Member::of_endpoint(&address).expect("the address is valid")]);
    for has_failed in [false, true, false] {
        gateway.members[0].has_failed.store(has_failed, Ordering::Relaxed);
        assert!(gateway.connect().await.is_some());
        let lines = logs.take(Level::INFO);
        assert_eq!(lines.len(), usize::from(has_failed), "{lines:?}");
    }
    task.abort();
}

#[tokio::test(start_paused = true)]
async fn a_member_without_a_response_fails_after_the_connect_timeout() {
    let socket = TcpSocket::new_v4().expect("a socket can be created");
    socket.bind(([127, 0, 0, 1], 0).into()).expect("a port is free");
    // The system accepts one connection for the listener, and ignores all others.
    let listener = socket.listen(0).expect("the port is free");
    let address = listener.local_addr().expect("the socket is bound");
    let _first = std::net::TcpStream::connect(address).expect("the listener has space");
    let member = Member::of_endpoint(&address.to_string()).expect("the address is valid");
    let (gateway, start) = (Gateway::new(vec![member]), Instant::now());
    assert!(gateway.connect().await.is_none());
    assert_eq!(start.elapsed(), GATEWAY_CONNECT_TIMEOUT);
}

#[tokio::test(start_paused = true)]
async fn the_gateway_pauses_after_each_failure_to_accept_a_connection() {
    let accepting = Arc::new(Gateway::new(Vec::new())).run(failing_listener().await);
    let times = active_times(accepting, Duration::from_millis(230)).await;
    assert_eq!(times, [0, 100, 200]);
}

#[tokio::test]
async fn a_connection_that_a_member_resets_is_closed_and_logged() {
    let logs = Logs::record("quorate_proxy");
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port is free");
    let address = listener.local_addr().expect("the socket is bound").to_string();
    let gateway = start(vec![Member::of_endpoint(&address).expect("the address is valid")]).await;
    let mut client = TcpStream::connect(gateway).await.expect("the gateway listens");
    client.write_u8(1).await.expect("the gateway reads");
    let (member, _) = listener.accept().await.expect("the gateway connects");
    assert_eq!(member.peek(&mut [0]).await.expect("the gateway forwards the data"), 1);
    // The system resets a connection that is closed with unread data.
    drop(member);
    let end = timeout(Duration::from_secs(10), client.read_u8()).await;
    end.expect("the gateway closes the connection").expect_err("no data was sent");
    let lines = logs.take(Level::DEBUG);
    assert!(lines.iter().any(|line| line.starts_with("a connection ended")), "{lines:?}");
}
