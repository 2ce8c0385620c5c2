//! Tests of `client_stream.rs`.

use super::*;
use crate::call::budget::{Budget, MemoryNeed};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, duplex};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{Instant, sleep, timeout};

#[tokio::test(start_paused = true)]
async fn request_headers_have_a_timeout_and_idle_connections_have_none() {
    let (mut client, server) = duplex(100);
    let mut stream = ClientStream::new(server.into(), Arc::default());
    let requests = stream.start_http1(Bytes::from_static(b"GET"));
    let mut read = [0; 100];
    for rest in ["/first", "/later"] {
        let head = stream.read(&mut read).await.expect("the buffered bytes are returned");
        assert_eq!(&read[..head], b"GET");
        client.write_all(rest.as_bytes()).await.expect("the pipe has space");
        stream.read_exact(&mut read[..rest.len()]).await.expect("the rest of the head arrives");
        // The body of the request arrives, and the response takes long.
        let open_request = requests.request_started(&Method::POST);
        client.write_all(b"body").await.expect("the pipe has space");
        stream.read_exact(&mut read[..4]).await.expect("the body arrives");
        let next = timeout(Duration::from_secs(60), stream.read(&mut read)).await;
        assert!(next.is_err(), "no timeout while the request is processed");
        drop(open_request);
        let next = timeout(Duration::from_secs(3000), stream.read(&mut read)).await;
        assert!(next.is_err(), "no timeout for an idle connection");
        client.write_all(b"GET").await.expect("the pipe has space");
    }
    stream.read_exact(&mut read[..3]).await.expect("the next head starts");
    let start = Instant::now();
    let late = timeout(Duration::from_secs(60), stream.read(&mut read)).await;
    let late = late.expect("the stream has a timeout").expect_err("the head is incomplete");
    assert_eq!(late.kind(), io::ErrorKind::TimedOut);
    assert_eq!(start.elapsed(), REQUEST_HEADER_TIMEOUT);
}

/// A slow client must not lose its connection while others wait for memory.
#[tokio::test(start_paused = true)]
async fn a_client_that_reads_slowly_does_not_count_as_stalled() {
    for is_vectored in [false, true] {
        let (budget, need) = (Budget::for_responses(1 << 20), MemoryNeed::Whole(1 << 30));
        let connection = Arc::<Connection>::default();
        let share = budget.reserve(&connection, need).await.expect("the budget has free memory");
        share.mark_prepared();
        let (mut client, server) = duplex(1);
        let mut stream = ClientStream::new(server.into(), Arc::clone(&connection));
        let slow_response = async {
            for _ in 0..10 {
                let written = match is_vectored {
                    true => stream.write_vectored(&[io::IoSlice::new(b"x")]).await,
                    false => stream.write(b"x").await,
                };
                assert_eq!(written.expect("the client reads"), 1);
                sleep(Duration::from_secs(4)).await;
                client.read_u8().await.expect("the byte was sent");
            }
        };
        let other = Arc::default();
        tokio::select! {
            _ = budget.reserve(&other, need) => panic!("there is no free memory"),
            () = connection.must_close() => panic!("the client reads every four seconds"),
            () = slow_response => {}
        }
    }
}

/// A client can send messages while it receives a response, and after an upgrade to a WebSocket.
#[tokio::test(start_paused = true)]
async fn messages_after_the_start_of_a_response_have_no_timeout() {
    for status in [StatusCode::OK, StatusCode::SWITCHING_PROTOCOLS] {
        let (mut client, server) = duplex(100);
        let mut stream = ClientStream::new(server.into(), Arc::default());
        let requests = stream.start_http1(Bytes::new());
        let mut response = Response::default();
        *response.status_mut() = status;
        let response = requests.request_started(&Method::GET).until_sent(response);
        // The response to an upgrade is complete, and the other one is still being sent.
        let _streamed = Some(response).filter(|response| response.status() == StatusCode::OK);
        client.write_all(b"message").await.expect("the pipe has space");
        let mut read = [0; 100];
        stream.read_exact(&mut read[..7]).await.expect("the message arrives");
        let next = timeout(Duration::from_secs(60), stream.read(&mut read)).await;
        assert!(next.is_err(), "{status}: the client may send nothing");
    }
}

#[tokio::test(start_paused = true)]
async fn eof_during_a_get_is_delayed_until_the_response_ends_or_a_timeout() {
    let _limit = HALF_CLOSED_TIMEOUT.set(Duration::from_secs(3));
    let upgraded = StatusCode::SWITCHING_PROTOCOLS;
    for (method, status, response_secs, expected_secs) in [
        (Method::GET, StatusCode::OK, 1, 1),
        (Method::GET, StatusCode::OK, 60, 3),
        (Method::GET, upgraded, 60, 0),
        (Method::POST, StatusCode::OK, 60, 0),
    ] {
        let (mut client, server) = duplex(100);
        let mut stream = ClientStream::new(server.into(), Arc::default());
        let requests = stream.start_http1(Bytes::new());
        let mut response = Response::default();
        *response.status_mut() = status;
        let response = requests.request_started(&method).until_sent(response);
        client.shutdown().await.expect("the pipe is open");
        let start = Instant::now();
        let respond = async {
            sleep(Duration::from_secs(response_secs)).await;
            drop(response);
            std::future::pending().await
        };
        let read = async {
            tokio::select! {
                read = stream.read_u8() => read,
                () = respond => unreachable!("`respond` never completes"),
            }
        };
        let error = read.await.expect_err("the client has closed its side");
        assert_eq!(error.kind(), io::ErrorKind::UnexpectedEof);
        assert_eq!(start.elapsed(), Duration::from_secs(expected_secs), "{method}, {status}");
    }
}

/// Flushes the stream each time the task is woken, as hyper does, until this fails.
async fn flush_until_error(stream: &mut ClientStream) -> Option<io::Error> {
    let flush = |context: &mut Context<'_>| match Pin::new(&mut *stream).poll_flush(context) {
        Poll::Ready(Err(error)) => Poll::Ready(error),
        _ => Poll::Pending,
    };
    timeout(Duration::from_secs(60), std::future::poll_fn(flush)).await.ok()
}

/// hyper stops reading after a line feed that follows the request, so the stream must detect the disconnection by
/// reading ahead.
#[tokio::test(start_paused = true)]
async fn a_disconnected_client_is_detected_after_bytes_that_follow_its_request() {
    let _limit = HALF_CLOSED_TIMEOUT.set(Duration::from_secs(3));
    let (mut client, server) = duplex(100);
    let mut stream = ClientStream::new(server.into(), Arc::default());
    let requests = stream.start_http1(Bytes::new());
    let response = requests.request_started(&Method::POST).until_sent(Response::default());
    client.write_all(b"\n").await.expect("the pipe has space");
    assert!(flush_until_error(&mut stream).await.is_none(), "the client is connected");
    client.shutdown().await.expect("the pipe is open");
    let start = Instant::now();
    let error = flush_until_error(&mut stream).await.expect("the client has disconnected");
    assert_eq!(error.kind(), io::ErrorKind::ConnectionAborted);
    assert_eq!(start.elapsed(), Duration::from_secs(3));
    drop(response);
    assert_eq!(stream.read_u8().await.expect("the line feed is kept"), b'\n');
}

/// hyper reads a line feed that arrives later than the request, and does not read again.
#[tokio::test(start_paused = true)]
async fn a_disconnected_client_is_detected_after_trailing_bytes_were_read() {
    let (mut client, server) = duplex(100);
    let mut stream = ClientStream::new(server.into(), Arc::default());
    let requests = stream.start_http1(Bytes::new());
    let _response = requests.request_started(&Method::POST).until_sent(Response::default());
    client.write_all(b"\n").await.expect("the pipe has space");
    assert_eq!(stream.read_u8().await.expect("the line feed arrives"), b'\n');
    client.shutdown().await.expect("the pipe is open");
    let error = flush_until_error(&mut stream).await.expect("the client has disconnected");
    assert_eq!(error.kind(), io::ErrorKind::ConnectionAborted);
}

#[tokio::test(start_paused = true)]
async fn read_ahead_after_a_request_is_limited() {
    let _limit = READ_AHEAD_BYTES_MAX.set(1 << 10);
    // The limit is checked before each read of up to 1 KiB. So one more read follows 1023 bytes, and none follows
    // 1024.
    for (first_len, expected) in [(1023, 2047), (1024, 1024)] {
        let (mut client, server) = duplex(10_000);
        let mut stream = ClientStream::new(server.into(), Arc::default());
        let requests = stream.start_http1(Bytes::new());
        let _response = requests.request_started(&Method::POST).until_sent(Response::default());
        for len in [first_len, 3000] {
            client.write_all(&vec![b'x'; len]).await.expect("the pipe has space");
            let error = flush_until_error(&mut stream).await;
            assert!(error.is_none(), "the client is connected");
        }
        assert_eq!(stream.buffered.len(), expected);
    }
}

/// The system resets a connection if the client has not read all data when it disconnects.
#[tokio::test]
async fn a_reset_connection_is_detected_immediately() {
    // `flush_until_error` returns `None` long before this timeout can close the connection.
    let _limit = HALF_CLOSED_TIMEOUT.set(Duration::from_hours(1));
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("a bound socket");
    let client = TcpStream::connect(address).await.expect("the listener is open");
    let (server, _) = listener.accept().await.expect("the client connects");
    let mut stream = ClientStream::new(server.into(), Arc::default());
    let requests = stream.start_http1(Bytes::new());
    let _response = requests.request_started(&Method::POST).until_sent(Response::default());
    stream.write_all(b"x").await.expect("an open connection");
    client.readable().await.expect("an open connection");
    drop(client);
    let error = flush_until_error(&mut stream).await.expect("the client has disconnected");
    assert_eq!(error.kind(), io::ErrorKind::ConnectionAborted);
}
