//! Flags that limit client connections: concurrent streams, pings of the client, and pings of the server. Each test
//! sends HTTP/2 frames to Quorate and to etcd.

use quorate_process::{Options, Program, Server, subject};
use std::time::Duration;
use testkit::http2::*;
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;
use tokio::time::timeout;

/// The setting SETTINGS_MAX_CONCURRENT_STREAMS (RFC 9113).
const MAX_CONCURRENT_STREAMS: u16 = 3;

/// The error code for too many pings.
const ENHANCE_YOUR_CALM: u32 = 11;

/// The deadline for a frame or the end of the connection.
const TIMEOUT: Duration = Duration::from_secs(20);

async fn connect(server: &Server) -> TcpStream {
    let mut stream = TcpStream::connect(server.client_address())
        .await
        .expect("the server accepts the connection");
    stream.write_all(&opening()).await.expect("the connection is open");
    stream
}

/// Returns the next frame, or `None` at the end of the connection.
async fn next_frame(stream: &mut TcpStream) -> Option<Frame> {
    timeout(TIMEOUT, Frame::read(stream)).await.expect("a frame arrives, or the connection ends")
}

/// Starts a watch call, which stays open without a response.
async fn start_call(stream: &mut TcpStream) {
    let frame = frame(HEADERS, END_HEADERS, 1, &call("/etcdserverpb.Watch/Watch"));
    stream.write_all(&frame).await.expect("the connection is open");
}

/// Sends up to `pings_max` pings, until the server closes the connection. Returns the number of acknowledged pings, and
/// the code and debug data of the GOAWAY frame.
async fn ping(stream: &mut TcpStream, pings_max: usize) -> (usize, Option<(u32, Vec<u8>)>) {
    for count in 0..pings_max {
        stream.write_all(&frame(PING, 0, 0, b"anybody?")).await.expect("the connection is open");
        loop {
            match next_frame(stream).await {
                None => return (count, None),
                Some(frame) if frame.kind == GOAWAY => {
                    let code = frame.payload[4..8].try_into().expect("the value has four bytes");
                    return (count, Some((u32::from_be_bytes(code), frame.payload[8..].into())));
                }
                Some(frame) if (frame.kind, frame.flags) == (PING, ACK) => break,
                Some(_) => {}
            }
        }
    }
    (pings_max, None)
}

fn with_quorate_and_etcd(flags: &[&str], test: impl AsyncFn(Server)) {
    let Some(etcd) = Program::current_etcd() else { return };
    let runtime = tokio::runtime::Runtime::new().expect("the runtime starts");
    for program in [subject(), etcd] {
        let options = flags.iter().fold(Options::without_sync(), |all, flag| all.flag(flag));
        runtime.block_on(test(Server::start(&program, options)));
    }
}

#[test]
fn max_concurrent_streams_is_announced() {
    for (flag, expected) in
        [("--max-concurrent-streams=7", Some(7)), ("--max-concurrent-streams=0", None)]
    {
        with_quorate_and_etcd(&[flag], async |server| {
            let mut stream = connect(&server).await;
            let settings = next_frame(&mut stream).await.expect("the server sends its settings");
            assert_eq!(settings.kind, SETTINGS);
            let announced = settings.payload.chunks(6).find_map(|setting| {
                let name = u16::from_be_bytes([setting[0], setting[1]]);
                let value = setting[2..].try_into().expect("the value has four bytes");
                (name == MAX_CONCURRENT_STREAMS).then_some(u32::from_be_bytes(value))
            });
            assert_eq!(announced, expected, "{}", server.program().name);
        });
    }
}

#[test]
fn clients_that_ping_too_often_are_disconnected() {
    let too_many = Some((ENHANCE_YOUR_CALM, b"too_many_pings".to_vec()));
    with_quorate_and_etcd(&["--grpc-keepalive-min-time=1ns"], async |server| {
        let mut stream = connect(&server).await;
        start_call(&mut stream).await;
        assert_eq!(ping(&mut stream, 20).await, (20, None), "{}", server.program().name);
        // Without an open call, the server permits one ping in two hours, whatever the flag is.
        let mut stream = connect(&server).await;
        let (_, response) = ping(&mut stream, 20).await;
        assert_eq!(response, too_many, "{}", server.program().name);
    });
    with_quorate_and_etcd(&["--grpc-keepalive-min-time=1h"], async |server| {
        let mut stream = connect(&server).await;
        start_call(&mut stream).await;
        let (_, response) = ping(&mut stream, 20).await;
        assert_eq!(response, too_many, "{}", server.program().name);
    });
}

#[test]
fn unresponsive_clients_are_disconnected_after_a_ping() {
    let flags = ["--grpc-keepalive-interval=1s", "--grpc-keepalive-timeout=1s"];
    with_quorate_and_etcd(&flags, async |server| {
        let mut stream = connect(&server).await;
        let mut received_ping = false;
        while let Some(frame) = next_frame(&mut stream).await {
            received_ping |= (frame.kind, frame.flags) == (PING, 0);
        }
        assert!(received_ping, "{} closed the connection without a ping", server.program().name);
    });
}
