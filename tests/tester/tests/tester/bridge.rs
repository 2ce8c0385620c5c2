//! Tests the bridge between a client and an echo server.

use quorate_tester::{Faults, forward};
use testkit::TIMEOUT;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;

/// More data than all buffers between client and server can hold.
const DATA_BYTES: usize = 1 << 20;

/// Sends data through a bridge to a server that returns it. Returns the received data, and whether the connection was
/// closed.
async fn echo(faults: Faults) -> (Vec<u8>, bool) {
    let server = TcpListener::bind("127.0.0.1:0").await.expect("a port is free");
    let target = server.local_addr().expect("the listener has an address").to_string();
    tokio::spawn(async move {
        while let Ok((client, _)) = server.accept().await {
            tokio::spawn(async move {
                let (mut from, mut to) = client.into_split();
                tokio::io::copy(&mut from, &mut to).await
            });
        }
    });
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port is free");
    let bridge = listener.local_addr().expect("the listener has an address");
    tokio::spawn(async move { forward(listener, &target, &faults).await });
    let client = TcpStream::connect(bridge).await.expect("the bridge listens");
    let (mut from, mut to) = client.into_split();
    let sending = tokio::spawn(async move {
        // This fails if the bridge closes the connection.
        let _ = to.write_all(&test_data()).await;
        to
    });
    let mut received = Vec::new();
    let reading = async {
        let mut buffer = vec![0; 1 << 16];
        while received.len() < DATA_BYTES {
            match from.read(&mut buffer).await {
                Ok(read @ 1..) => received.extend_from_slice(&buffer[..read]),
                _ => return true,
            }
        }
        false
    };
    let is_closed = timeout(TIMEOUT, reading).await.unwrap_or(false);
    drop(sending);
    (received, is_closed)
}

fn test_data() -> Vec<u8> {
    (0..=u8::MAX).cycle().take(DATA_BYTES).collect()
}

/// Returns settings with which all connections have a fault.
fn on_all(fault: impl FnOnce(&mut Faults)) -> Faults {
    let mut faults = Faults { conn_fault_rate: 1.0, ..Faults::default() };
    fault(&mut faults);
    faults
}

#[tokio::test(flavor = "multi_thread")]
async fn the_bridge_causes_the_requested_faults() {
    assert!(echo(Faults::default()).await == (test_data(), false), "data changed without a fault");
    assert_eq!(echo(on_all(|faults| faults.immediate_close = true)).await, (Vec::new(), true));
    let (changed, _) = echo(on_all(|faults| faults.corrupt_send = true)).await;
    let changes =
        changed.iter().zip(test_data()).filter(|(received, sent)| **received != *sent).count();
    assert!((20..200).contains(&changes) && changed.len() == DATA_BYTES, "{changes}");
    let (changed, _) = echo(on_all(|faults| faults.corrupt_receive = true)).await;
    assert!(
        changed != test_data() && changed.len() == DATA_BYTES,
        "data from the server was not changed"
    );
    let (start, is_closed) = echo(on_all(|faults| faults.random_blackhole = true)).await;
    assert!(is_closed && start.len() < DATA_BYTES && test_data().starts_with(&start));
    let mixed = Faults { reorder: true, ..Faults::default() };
    assert!(echo(mixed).await == (test_data(), false), "the order within a connection changed");
}

/// Connects to a server through a bridge. Returns both ends of the connection.
async fn connect(faults: Faults) -> (TcpStream, TcpStream) {
    let server = TcpListener::bind("127.0.0.1:0").await.expect("a port is free");
    let target = server.local_addr().expect("the listener has an address").to_string();
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port is free");
    let bridge = listener.local_addr().expect("the listener has an address");
    tokio::spawn(async move { forward(listener, &target, &faults).await });
    let client = TcpStream::connect(bridge).await.expect("the bridge listens");
    (client, server.accept().await.expect("the bridge connects").0)
}

/// Returns the data that arrives until the bridge closes the connection.
async fn read_all(mut end: TcpStream) -> Vec<u8> {
    let mut received = Vec::new();
    let reading = timeout(TIMEOUT, end.read_to_end(&mut received)).await;
    reading.expect("the bridge closes both ends").expect("the connection closes without an error");
    received
}

#[tokio::test]
async fn each_direction_can_be_blocked() {
    let mut buffer = [0; 7];
    let (mut client, mut server) = connect(on_all(|faults| faults.write_remote_only = true)).await;
    client.write_all(b"request").await.expect("the connection is open");
    server.read_exact(&mut buffer).await.expect("requests are forwarded");
    server.write_all(b"response").await.expect("the connection is open");
    client.shutdown().await.expect("the connection is open");
    assert_eq!(read_all(client).await, b"");

    let (mut client, mut server) = connect(on_all(|faults| faults.read_remote_only = true)).await;
    server.write_all(b"message").await.expect("the connection is open");
    client.read_exact(&mut buffer).await.expect("messages are forwarded");
    client.write_all(b"request").await.expect("the connection is open");
    server.shutdown().await.expect("the connection is open");
    assert_eq!(read_all(server).await, b"");

    let (mut client, server) = connect(on_all(|faults| faults.blackhole = true)).await;
    client.write_all(b"request").await.expect("the connection is open");
    client.shutdown().await.expect("the connection is open");
    assert_eq!(read_all(server).await, b"");
}

#[tokio::test]
async fn faults_without_a_rate_are_rejected() {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port is free");
    let faults = Faults { blackhole: true, ..Faults::default() };
    let error = forward(listener, "127.0.0.1:1", &faults).await.unwrap_err();
    assert!(error.to_string().starts_with("--conn-fault-rate"));
}
