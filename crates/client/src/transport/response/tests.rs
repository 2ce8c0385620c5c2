//! Tests the reading of gRPC responses: statuses, messages that are split across HTTP/2 frames, and incomplete
//! responses.

use super::*;
use crate::Snapshot;
use crate::pb::SnapshotResponse;
use crate::testing::{download, millis};
use crate::transport::encode;
use h2::SendStream;
use http::{HeaderValue, Request, Response};
use testkit::Rng;
use tokio::time::timeout;

#[test]
fn errors_of_etcd_are_recognized() {
    let mut headers = HeaderMap::new();
    assert!(status(&headers).is_none());
    headers.insert("grpc-status", HeaderValue::from_static("0"));
    assert!(status(&headers).is_some_and(|status| status.is_ok()));
    headers.insert("grpc-status", HeaderValue::from_static("14"));
    headers.insert("grpc-message", HeaderValue::from_static("etcdserver: no leader"));
    let refused = status(&headers)
        .expect("the headers contain a status")
        .expect_err("the status is an error");
    assert!(matches!(refused, Error::Refused(api::Error::NoLeader)), "{refused:?}");
}

fn send(stream: &mut SendStream<Bytes>, part: &[u8]) {
    stream.send_data(Bytes::copy_from_slice(part), false).expect("the client reads");
}

fn finish(stream: &mut SendStream<Bytes>) {
    let mut trailers = HeaderMap::new();
    trailers.insert("grpc-status", HeaderValue::from_static("0"));
    stream.send_trailers(trailers).expect("the client reads");
}

/// Reads the whole response. Returns the `blob` of each message, and the error that ended the response, if any.
async fn read(mut snapshot: Snapshot) -> (Vec<Bytes>, Option<Error>) {
    let mut blobs = Vec::new();
    loop {
        match snapshot.next().await {
            Ok(Some(part)) => blobs.push(part.blob),
            Ok(None) => return (blobs, None),
            Err(error) => return (blobs, Some(error)),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn messages_are_reassembled_from_frames_of_any_size() {
    for seed in 0..200 {
        // Sets all limits to random values that depend on the seed.
        let _limits = limits::draw(seed);
        let mut random = Rng::new(seed);
        let blobs: Vec<Bytes> = (0..random.below(8_usize))
            .map(|nth| vec![nth.to_le_bytes()[0]; random.below(200)].into())
            .collect();
        let mut bytes = Vec::new();
        for blob in blobs.clone() {
            bytes.extend(
                encode(&SnapshotResponse { blob, ..Default::default() })
                    .expect("the message fits its length prefix"),
            );
        }
        let (snapshot, mut stream, _connection) = download().await;
        let mut rest = &bytes[..];
        while !rest.is_empty() {
            let longest = random.pick(&[1, 7, 300]).min(rest.len());
            let (part, after) = rest.split_at(1 + random.below(longest));
            send(&mut stream, part);
            rest = after;
            if random.one_in(3) {
                tokio::task::yield_now().await;
            }
        }
        finish(&mut stream);
        let (received, error) = read(snapshot).await;
        assert!(error.is_none(), "seed {seed}: {error:?}");
        assert_eq!(received, blobs, "seed {seed}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_incomplete_response_is_an_error() {
    let blob = Bytes::from_static(b"1234");
    let message = encode(&SnapshotResponse { blob, ..Default::default() })
        .expect("the message fits its length prefix");
    let two = [&message[..], &message].concat();
    // The columns are the body, whether trailers with a status follow, the number of messages read, and the error. A
    // message starts with five bytes: the compressed flag and the length.
    for (bytes, has_status, messages, expected) in [
        (&two[..], true, 2, None),
        (&two[..], false, 2, Some("the response ended without a gRPC status")),
        (&two[..two.len() - 1], true, 1, Some("the response ended in the middle of a message")),
        (&two[..message.len() + 3], true, 1, Some("the response ended in the middle of a message")),
        (
            b"\x01\0\0\0\0",
            true,
            0,
            Some("grpc: compressed flag set with identity or empty encoding"),
        ),
        (b"\0\0\0\0\x01\xff", true, 0, Some("cannot decode the response")),
    ] {
        let (snapshot, mut stream, _connection) = download().await;
        send(&mut stream, bytes);
        if has_status {
            finish(&mut stream);
        } else {
            stream.send_data(Bytes::new(), true).expect("the client reads");
        }
        let (received, error) = read(snapshot).await;
        let error = error.map(|error| error.to_string());
        assert_eq!(received.len(), messages, "{bytes:?}");
        let has_no_wrong_error =
            error.as_deref().is_none_or(|text| expected.is_some_and(|e| text.contains(e)));
        assert!(
            has_no_wrong_error && error.is_some() == expected.is_some(),
            "{bytes:?}: {error:?}"
        );
    }
}

/// The reader reserves at most `RESPONSE_RESERVE_BYTES` for a message in advance, because a server could announce a
/// length of 4 GiB and send nothing.
#[tokio::test(start_paused = true)]
async fn memory_for_an_announced_message_is_limited() {
    let _limit = RESPONSE_RESERVE_BYTES.set(500);
    for (announced, reserved) in [(500_u32, 500), (501, 500), (1 << 30, 500), (95, 95)] {
        let (client_end, server_end) = tokio::io::duplex(1 << 16);
        let serving = tokio::spawn(async move {
            let mut connection =
                h2::server::handshake(server_end).await.expect("the HTTP/2 handshake succeeds");
            let (_, mut respond) = connection
                .accept()
                .await
                .expect("the client sends a request")
                .expect("the request is valid");
            let mut stream =
                respond.send_response(Response::new(()), false).expect("the connection is open");
            send(&mut stream, &[&[0][..], &announced.to_be_bytes(), b"abc"].concat());
            while connection.accept().await.is_some() {}
        });
        let (mut sender, connection) =
            h2::client::handshake(client_end).await.expect("the HTTP/2 handshake succeeds");
        let connecting = tokio::spawn(connection);
        let request = Request::get("http://a.test/").body(()).expect("the request is valid");
        let response = sender.send_request(request, true).expect("the connection is open").0.await;
        let reader = ResponseReader::new(response.expect("the server responds"));
        let mut reader = reader.expect("the response headers report no error");
        let endpoint = "a".into();
        timeout(millis(1), reader.message(&endpoint)).await.expect_err("the message is incomplete");
        assert_eq!(reader.messages.capacity(), reserved, "{announced}");
        serving.abort();
        connecting.abort();
    }
}

#[tokio::test(start_paused = true)]
async fn reads_after_the_end_of_a_response_repeat_its_result() {
    for is_complete in [true, false] {
        let (mut snapshot, mut stream, _connection) = download().await;
        if is_complete {
            finish(&mut stream);
        } else {
            stream.send_data(Bytes::new(), true).expect("the client reads");
        }
        for _ in 0..3 {
            let next =
                timeout(millis(1000), snapshot.next()).await.expect("the response has ended");
            assert_eq!(next.is_ok_and(|part| part.is_none()), is_complete);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_connection_that_closes_before_the_status_is_an_error() {
    let (client_end, server_end) = tokio::io::duplex(1 << 16);
    let serving = tokio::spawn(async move {
        let mut connection =
            h2::server::handshake(server_end).await.expect("the HTTP/2 handshake succeeds");
        let (_, mut respond) = connection
            .accept()
            .await
            .expect("the client sends a request")
            .expect("the request is valid");
        let _stream =
            respond.send_response(Response::new(()), false).expect("the connection is open");
        // The connection sends the headers while it waits.
        timeout(millis(10), connection.accept()).await.expect_err("there is only one call");
        drop(connection);
    });
    let (mut sender, connection) =
        h2::client::handshake(client_end).await.expect("the HTTP/2 handshake succeeds");
    let connecting = tokio::spawn(connection);
    let request = Request::get("http://a.test/").body(()).expect("the request is valid");
    let response = sender.send_request(request, true).expect("the connection is open").0.await;
    let mut reader = ResponseReader::new(response.expect("the server responds"))
        .expect("the response headers report no error");
    serving.await.expect("the server task does not panic");
    let failure = reader.status(&"a".into()).await.expect_err("the connection is closed");
    assert!(matches!(failure.error, Error::Lost { .. }), "{failure:?}");
    connecting.abort();
}
