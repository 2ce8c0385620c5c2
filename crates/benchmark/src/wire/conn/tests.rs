//! Tests how the benchmark's HTTP/2 client handles frames that servers rarely send. The test plays the server.

use super::*;
use crate::wire::event::Event;
use std::net::TcpStream;

/// A client connection, and its other end, which the test uses.
struct Peer {
    conn: Conn,
    server: TcpStream,
}

impl Peer {
    /// Connects, and sends the server's settings.
    fn connect(settings: &[(u16, u32)]) -> Self {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let socket = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (server, _) = listener.accept().unwrap();
        let mut peer =
            Self { conn: Conn::new(Socket { tcp: socket, tls: None }, "server".into()), server };
        peer.send_settings(settings);
        peer
    }

    fn send_settings(&mut self, settings: &[(u16, u32)]) {
        let mut payload = Vec::new();
        for (setting, value) in settings {
            payload.extend(setting.to_be_bytes());
            payload.extend(value.to_be_bytes());
        }
        assert!(self.send(&[(SETTINGS, 0, 0, &payload)]).is_empty());
    }

    /// Sends frames to the client, each as (type, flags, stream id, payload). Returns the resulting events of the
    /// client as texts, which start with the token of the call.
    fn send(&mut self, frames: &[(u8, u8, u32, &[u8])]) -> Vec<String> {
        // The acknowledgement of a ping shows that the client has processed all frames before it.
        let mut bytes = Vec::new();
        for (kind, flags, stream, payload) in frames.iter().chain([&(PING, 0, 0, &b"the last"[..])])
        {
            frame(&mut bytes, payload.len(), *kind, *flags, *stream);
            bytes.extend_from_slice(payload);
        }
        self.server.write_all(&bytes).unwrap();
        let (mut events, len_before) = (Events::default(), self.conn.out.len());
        // Wait until the client's output ends with the acknowledgement, which repeats the payload "the last". The
        // output must also have grown, because it can still end with the acknowledgement of an earlier ping.
        while self.conn.out.len() == len_before || !self.conn.out.ends_with(b"the last") {
            self.conn.receive(&mut [0; 1024], &mut events);
        }
        let event = |event: &Event| match &event.kind {
            EventKind::Message(from, to) => {
                let text = String::from_utf8_lossy(events.message(*from, *to));
                format!("{}: {text}", event.token)
            }
            // A message of which the client has kept only the length.
            EventKind::Counted(bytes) => format!("{}: {bytes} bytes", event.token),
            EventKind::Ended(Ok(())) => format!("{}: ended", event.token),
            EventKind::Ended(Err(failure)) => format!("{}: {}", event.token, failure.code_name()),
        };
        events.list().iter().map(event).collect()
    }

    /// Starts a call. `token` identifies the call in events. The client sends `message` after gRPC's prefix of 5 bytes.
    fn start(&mut self, token: u32, message: &[u8]) {
        // `lengths_only` is false, so the events contain the response messages, not only their lengths.
        self.conn.start(token, Method::Put, message, false);
    }

    /// Returns the stream id, length and flags of each DATA frame that the client has written since this function was
    /// last called.
    fn sent_data(&mut self) -> Vec<(u32, usize, u8)> {
        let (out, mut sent) = (std::mem::take(&mut self.conn.out), Vec::new());
        let mut rest = out.strip_prefix(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").unwrap_or(&out);
        while let Some((head, after)) = rest.split_first_chunk::<FRAME_HEAD>() {
            let length = u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize;
            if head[3] == DATA {
                sent.push((read_u32(&head[5..]).ok().unwrap(), length, head[4]));
            }
            rest = &after[length..];
        }
        sent
    }
}

/// The HPACK encoding of `:status: 200`.
const HEAD: &[u8] = b"\x88";
/// The HPACK encoding of `grpc-status: 0`.
const TRAILERS: &[u8] = b"\x00\x0bgrpc-status\x010";

#[test]
fn a_queued_call_starts_when_another_is_refused() {
    let mut peer = Peer::connect(&[(MAX_CONCURRENT_STREAMS, 1)]);
    peer.start(1, b"");
    peer.start(2, b"");
    assert_eq!(peer.sent_data(), [(1, 5, END_STREAM)]);
    assert_eq!(peer.send(&[(RST_STREAM, 0, 1, &REFUSED_STREAM.to_be_bytes())]), ["1: Unavailable"]);
    assert_eq!(peer.sent_data(), [(3, 5, END_STREAM)]);
}

#[test]
fn goaway_fails_only_the_calls_after_its_last_stream_id() {
    let mut peer = Peer::connect(&[(MAX_CONCURRENT_STREAMS, 2)]);
    for token in 1..=3 {
        peer.start(token, b"");
    }
    // The payload of GOAWAY: the last stream that the server processes (1), and the error code (0).
    let last_stream = [0, 0, 0, 1, 0, 0, 0, 0];
    let ended = peer.send(&[(GOAWAY, 0, 0, &last_stream)]);
    assert_eq!(ended, ["2: Unavailable", "3: Unavailable"]);
    let response = [
        (HEADERS, END_HEADERS, 1, HEAD),
        (DATA, 0, 1, &b"\0\0\0\0\x02ok"[..]),
        (HEADERS, END_HEADERS | END_STREAM, 1, TRAILERS),
    ];
    assert_eq!(peer.send(&response), ["1: ok", "1: ended"]);
}

#[test]
fn a_larger_flow_control_window_unblocks_pending_data() {
    let mut peer = Peer::connect(&[(INITIAL_WINDOW_SIZE, 10)]);
    peer.start(1, &[b'x'; 20]);
    assert_eq!(peer.sent_data(), [(1, 10, 0)]);
    peer.send_settings(&[(INITIAL_WINDOW_SIZE, 24)]);
    assert_eq!(peer.sent_data(), [(1, 14, 0)]);
    peer.send(&[(WINDOW_UPDATE, 0, 1, &1_u32.to_be_bytes())]);
    assert_eq!(peer.sent_data(), [(1, 1, END_STREAM)]);
}

#[test]
fn a_long_backlog_is_sent_in_order_when_the_connection_has_a_window_again() {
    let mut peer = Peer::connect(&[]);
    peer.start(0, &vec![0; DEFAULT_WINDOW as usize - 5]);
    peer.sent_data();
    (1..=50_000).for_each(|token| peer.start(token, b"hello"));
    assert_eq!(peer.sent_data(), []);
    peer.send(&[(WINDOW_UPDATE, 0, 0, &14_u32.to_be_bytes())]);
    assert_eq!(peer.sent_data(), [(3, 10, END_STREAM), (5, 4, 0)]);
    peer.send(&[
        (RST_STREAM, 0, 5, &CANCEL.to_be_bytes()),
        (WINDOW_UPDATE, 0, 0, &500_000_u32.to_be_bytes()),
    ]);
    assert!(peer.sent_data().into_iter().eq((3..=50_000).map(|token| (
        2 * token + 1,
        10,
        END_STREAM
    ))));
}

#[test]
fn a_stream_without_a_window_keeps_its_order_and_blocks_no_other() {
    let mut peer = Peer::connect(&[(INITIAL_WINDOW_SIZE, 8)]);
    let stream = peer.conn.open(1, Method::Put, b"hello").unwrap();
    peer.conn.send(stream, b"");
    peer.start(2, b"");
    assert_eq!(peer.sent_data(), [(1, 8, 0), (3, 5, END_STREAM)]);
    peer.send(&[(WINDOW_UPDATE, 0, stream, &100_u32.to_be_bytes())]);
    assert_eq!(peer.sent_data(), [(1, 7, 0)]);
}

#[test]
fn padding_is_removed_and_continued_headers_are_joined() {
    let mut peer = Peer::connect(&[]);
    peer.start(1, b"");
    let (first, second) = TRAILERS.split_at(5);
    // A padded payload starts with the length of its padding. The padding here is `_`.
    let response = [
        (HEADERS, END_HEADERS | PADDED, 1, &b"\x02\x88__"[..]),
        (DATA, PADDED, 1, &b"\x03\0\0\0\0\x02ok___"[..]),
        (HEADERS, END_STREAM, 1, first),
        (CONTINUATION, END_HEADERS, 1, second),
    ];
    assert_eq!(peer.send(&response), ["1: ok", "1: ended"]);
}
