//! Compressed calls: messages in both directions, and rejected ones.

use crate::support::*;
use bytes::Bytes;
use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use quorate_http2::Options;
use std::io::{Read as _, Write as _};

const GZIP: [(&str, &str); 1] = [("grpc-encoding", "gzip")];

/// Returns a compressed message with its prefix.
fn compressed(text: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::best());
    encoder.write_all(text).expect("memory takes it");
    let mut bytes = message(&encoder.finish().expect("memory takes it"));
    bytes[0] = 1;
    bytes
}

/// Returns all messages of a response. Each must be compressed.
fn decompressed(frames: &[Frame]) -> Vec<Vec<u8>> {
    let (mut bytes, mut messages) = (&data(frames)[..], Vec::new());
    while let [1, a, b, c, d, rest @ ..] = bytes {
        let len = u32::from_be_bytes([*a, *b, *c, *d]) as usize;
        let mut text = Vec::new();
        GzDecoder::new(&rest[..len]).read_to_end(&mut text).expect("it is gzip");
        messages.push(text);
        bytes = &rest[len..];
    }
    assert!(bytes.is_empty(), "no message is left as it was");
    messages
}

#[tokio::test]
async fn responses_to_compressed_calls_are_compressed() {
    let mut client = Client::open(Options::default()).await;
    let text = [7; 10_000];
    for (id, path) in [(1, "/t.T/Echo"), (3, "/t.T/Stream")] {
        client.send(&frame(HEADERS, END_HEADERS, id, &call_with(path, &GZIP))).await;
        client.send(&frame(DATA, END_STREAM, id, &compressed(&text))).await;
        let frames = client.response(id).await;
        assert!(has(&frames, "grpc-encoding", "gzip") && has(&frames, "grpc-status", "0"));
        assert!(data(&frames).len() < 200);
        assert_eq!(decompressed(&frames), [text]);
    }
    // A client may send compressed and uncompressed messages in the same call.
    client.send(&frame(HEADERS, END_HEADERS, 5, &call_with("/t.T/Stream", &GZIP))).await;
    let body = [message(b"small"), compressed(&text), message(b"")].concat();
    client.send(&frame(DATA, END_STREAM, 5, &body)).await;
    // An empty message is not compressed.
    let responses = data(&client.response(5).await);
    assert!(responses.len() < 300 && responses.ends_with(&message(b"")));
}

#[tokio::test]
async fn compressed_responses_are_counted_until_they_are_sent() {
    let mut client = Client::open(Options::default()).await;
    client.send(&frame(SETTINGS, 0, 0, &setting(4, 0))).await;
    client.send(&frame(HEADERS, END_HEADERS, 1, &call_with("/t.T/Never", &GZIP))).await;
    client.send(&frame(PING, 0, 0, &[0; 8])).await;
    client.wait_for(|frame| frame.kind == PING).await;
    let responder = client.events.responders.lock().expect("no panic").pop().expect("a call");
    let text = [7; 10_000];
    responder.send(Bytes::copy_from_slice(&text));
    client.wait_for(|frame| frame.kind == HEADERS).await;
    let queued = responder.queued_bytes();
    assert!((10..1000).contains(&queued), "{queued} bytes");
    client.send(&frame(WINDOW_UPDATE, 0, 1, &1000_u32.to_be_bytes())).await;
    let response = client.wait_for(|frame| frame.kind == DATA).await;
    assert_eq!((response.payload.len(), responder.queued_bytes()), (queued, 0));
    assert_eq!(decompressed(&[response]), [text]);
}

/// A message of a few KiB that decompresses to 64 MiB is rejected. The server decompresses no more
/// than the limit.
#[tokio::test]
async fn the_decompressed_size_is_limited() {
    let options = Options { message_bytes_max: 100_000, ..Options::default() };
    let mut client = Client::open(options).await;
    let bomb = compressed(&vec![0; 64 << 20]);
    assert!(bomb.len() < 100_000);
    client.send(&frame(HEADERS, END_HEADERS, 1, &call_with("/t.T/Echo", &GZIP))).await;
    for part in bomb.chunks(16_000) {
        client.send(&frame(DATA, 0, 1, part)).await;
    }
    let frames = client.response(1).await;
    let text = "grpc: received message after decompression larger than max 100000";
    assert!(has(&frames, "grpc-status", "8") && has(&frames, "grpc-message", text), "{frames:?}");
}
