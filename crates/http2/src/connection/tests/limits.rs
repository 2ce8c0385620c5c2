//! Tests each limit of a connection at its exact boundary.
//!
//! `respond_early` sends a complete response before the request has ended. The stream is then *half-closed*, and the
//! rest of the request is its *late body*. The argument of `advance_to` is the time since the start of the
//! connection. In HPACK, `\x88` is `:status: 200`, and `\x00\x01a\x01b` is the field `a: b`.

use super::put;
use super::test_peer::{REQUEST, Sent, TestConnection, reset};
use crate::connection::closing::{CLOSING_STREAMS_MAX, LATE_BODY_BYTES_MAX, LATE_BODY_TIMEOUT};
use crate::connection::flood::RAPID_RESET_TIME;
use crate::connection::headers::HEADER_FRAMES_MAX;
use crate::connection::send::{OUTPUT_BYTES_MAX, OUTPUT_FILL_BYTES};
use crate::connection::shutdown::GOAWAY_TIMEOUT;
use crate::error::Reason;
use crate::frame;
use crate::options::Options;
use bytes::Bytes;
use std::time::Duration;

const MILLISECOND: Duration = Duration::from_millis(1);

#[test]
fn half_closed_streams_are_limited() {
    let _limit = CLOSING_STREAMS_MAX.set(2);
    let mut peer = TestConnection::new(Options::default());
    for id in [1, 3] {
        peer.respond_early(id);
        assert_eq!(peer.sent().len(), 1, "the server sends the response and no reset");
    }
    peer.respond_early(5);
    assert_eq!(peer.sent()[1..], [reset(1, Reason::NO_ERROR)]);
    // Frames that were sent before the client received the reset are ignored.
    peer.data(1, 10);
    assert_eq!(peer.sent(), []);
}

/// `CLOSING_STREAMS_MAX` also limits a second list: the ids of the streams that the server has reset. The server's own
/// errors can overflow this list, without any fault of the client. So frames that were already in transit must not end
/// the connection, even if their stream is no longer in the list.
#[test]
fn late_frames_of_any_reset_stream_are_ignored() {
    let _limit = CLOSING_STREAMS_MAX.set(2);
    let mut peer = TestConnection::new(Options::default());
    let ids = || (1..20).step_by(2);
    for id in ids() {
        let key = peer.request(id);
        peer.connection.reset(key, Reason::INTERNAL_ERROR);
    }
    peer.sent();
    for id in ids() {
        peer.data(id, 10);
        let trailers = frame::END_HEADERS | frame::END_STREAM;
        let events = peer.receive_frame(frame::HEADERS, trailers, id, b"\x00\x01a\x01b");
        assert!(events.expect("the connection stays open").is_empty(), "stream {id}");
    }
    assert_eq!(peer.sent(), []);
}

#[test]
fn the_size_of_a_late_body_is_limited() {
    let _limit = LATE_BODY_BYTES_MAX.set(10);
    let mut peer = TestConnection::new(Options::default());
    for (id, sizes) in [(1, [10, 1]), (3, [3, 8])] {
        peer.respond_early(id);
        peer.sent();
        peer.data(id, sizes[0]);
        assert_eq!(peer.sent(), [], "{} bytes", sizes[0]);
        peer.data(id, sizes[1]);
        assert_eq!(peer.sent(), [reset(id, Reason::NO_ERROR)], "{sizes:?} bytes");
    }
}

#[test]
fn an_idle_half_closed_stream_is_reset_after_a_timeout() {
    let _limit = LATE_BODY_TIMEOUT.set(Duration::from_millis(500));
    let mut peer = TestConnection::new(Options::default());
    peer.respond_early(1);
    peer.advance_to(Duration::from_millis(300));
    peer.data(1, 10);
    peer.sent();
    // The DATA frame at 300 ms has restarted the timeout.
    assert_eq!(peer.connection.next_timeout(), Some(peer.start + Duration::from_millis(800)));
    peer.advance_to(Duration::from_millis(799));
    assert_eq!(peer.sent(), []);
    peer.advance_to(Duration::from_millis(800));
    assert_eq!(peer.sent(), [reset(1, Reason::NO_ERROR)]);
}

#[test]
fn the_final_goaway_is_sent_after_a_timeout_if_the_ping_is_not_acknowledged() {
    let mut peer = TestConnection::new(Options::default());
    peer.request(1);
    peer.connection.start_shutdown();
    let kinds = |sent: Vec<Sent>| sent.into_iter().map(|(kind, ..)| kind).collect::<Vec<_>>();
    assert_eq!(kinds(peer.sent()), [frame::GOAWAY, frame::PING]);
    peer.advance_to(Duration::from_millis(999));
    assert_eq!(peer.sent(), []);
    peer.advance_to(GOAWAY_TIMEOUT);
    // The payload of GOAWAY: the last stream is 1, and the error code is `NO_ERROR`.
    let payload = [0, 0, 0, 1, 0, 0, 0, 0].to_vec();
    assert_eq!(peer.sent(), [(frame::GOAWAY, 0, payload)]);
    assert!(!peer.connection.is_done(), "a request has no response yet");
}

#[test]
fn early_cancellations_are_rapid_resets() {
    let _limit = RAPID_RESET_TIME.set(Duration::from_millis(40));
    for (after, is_rapid) in [(39, true), (40, false)] {
        let mut peer = TestConnection::new(Options { cancelled_max: 0, ..Options::default() });
        peer.request(1);
        peer.advance_to(after * MILLISECOND);
        // 8 is the error code `CANCEL`. With `cancelled_max: 0`, the first rapid reset is a connection error.
        let cancelled = peer.receive_frame(frame::RST_STREAM, 0, 1, &[0, 0, 0, 8]);
        assert_eq!(cancelled.is_err(), is_rapid, "after {after} ms");
    }
}

#[test]
fn the_number_of_small_frames_in_a_header_block_is_limited() {
    let _limit = HEADER_FRAMES_MAX.set(3);
    for (frames, is_accepted) in [(3, true), (4, false)] {
        let mut peer = TestConnection::new(Options::default());
        let mut bytes = Vec::new();
        put(&mut bytes, frame::HEADERS, frame::END_STREAM, 1, REQUEST);
        for frame_number in 2..=frames {
            let flags = if frame_number == frames { frame::END_HEADERS } else { 0 };
            put(&mut bytes, frame::CONTINUATION, flags, 1, b"");
        }
        assert_eq!(peer.receive(&bytes).is_ok(), is_accepted, "{frames} frames");
    }
}

#[test]
fn responses_are_queued_when_the_output_is_full() {
    let _limit = OUTPUT_BYTES_MAX.set(100);
    // Each frame has 9 bytes before its payload. So the HEADERS frame (10 bytes) and a DATA frame with a payload of
    // 81 bytes fill the output.
    for (first, queued) in [(80, 0), (81, 1)] {
        let mut peer = TestConnection::new(Options::default());
        let key = peer.request(1);
        peer.connection.send_head(key, b"\x88", false);
        peer.connection.send_bytes(key, vec![0; first].into());
        assert_eq!(
            peer.connection.is_output_full(),
            queued > 0,
            "{} bytes",
            peer.connection.out.len()
        );
        peer.connection.send_bytes(key, Bytes::from_static(b"x"));
        assert_eq!(peer.connection.queued(), queued, "after {first} bytes");
    }
}

#[test]
fn queued_responses_fill_the_output_to_its_limit() {
    // The tested limit is `OUTPUT_FILL_BYTES`: `fill_output` moves queued DATA to the output until the output has 100
    // bytes. `OUTPUT_BYTES_MAX` is 1 only to make `send_bytes` queue all DATA. It does not apply to `fill_output`.
    let _limits = [OUTPUT_BYTES_MAX.set(1), OUTPUT_FILL_BYTES.set(100)];
    // The HEADERS frame has 10 bytes, and the first DATA frame 9 + `first`. So 81 bytes reach the limit of 100.
    for (first, queued) in [(80, 0), (81, 1)] {
        let mut peer = TestConnection::new(Options::default());
        let keys = [1, 3].map(|id| peer.request(id));
        peer.connection.send_head(keys[0], b"\x88", false);
        peer.connection.send_bytes(keys[0], vec![0; first].into());
        peer.connection.send_bytes(keys[1], Bytes::from_static(b"x"));
        peer.connection.fill_output();
        assert_eq!(peer.connection.queued(), queued, "after {first} bytes");
        peer.sent();
        peer.connection.fill_output();
        assert_eq!(peer.connection.queued(), 0, "queued data is sent once the output has space");
    }
}

/// Passes a DATA frame of `len` bytes to the connection. Returns the reason of the resulting connection error or stream
/// reset, or `None` if the data is accepted.
fn rejection(peer: &mut TestConnection, id: u32, len: usize) -> Option<Reason> {
    match peer.receive_frame(frame::DATA, 0, id, &vec![0; len]) {
        Err(violation) => Some(violation.reason),
        Ok(events) if events.is_empty() => {
            let (kind, _, reason) = peer.sent().pop().expect("the server resets the stream");
            assert_eq!(kind, frame::RST_STREAM);
            Some(Reason(frame::read_u32(&reason)))
        }
        Ok(_) => None,
    }
}

#[test]
fn data_above_the_windows_is_rejected() {
    let options = Options { stream_window: 100, connection_window: 65_535, ..Options::default() };
    let mut peer = TestConnection::new(options.clone());
    peer.request(1);
    assert_eq!(rejection(&mut peer, 1, 60), None);
    assert_eq!(rejection(&mut peer, 1, 40), None);
    assert_eq!(
        rejection(&mut peer, 1, 1),
        Some(Reason::FLOW_CONTROL_ERROR),
        "the stream window is exhausted"
    );
    let mut peer = TestConnection::new(Options { stream_window: 1 << 20, ..options });
    peer.request(1);
    for len in [16_384, 16_384, 16_384, 16_383] {
        assert_eq!(rejection(&mut peer, 1, len), None);
    }
    assert_eq!(
        rejection(&mut peer, 1, 1),
        Some(Reason::FLOW_CONTROL_ERROR),
        "the connection window is exhausted"
    );
}

#[test]
fn wide_windows_end_once_the_client_must_know_of_their_end() {
    let options = Options { stream_window: 100, connection_window: 65_535, ..Options::default() };
    let mut peer = TestConnection::new(options);
    let announced = |peer: &mut TestConnection| {
        let settings = peer.sent().into_iter().rfind(|(kind, ..)| *kind == frame::SETTINGS);
        frame::read_u32(&settings.unwrap().2[2..])
    };
    let mut ids = (1..).step_by(2);
    let mut is_accepted = |peer: &mut TestConnection| {
        let id = ids.next().unwrap();
        let key = peer.request(id);
        let is_accepted = rejection(peer, id, 16_000).is_none();
        peer.connection.consume_connection_window(key, 16_000);
        is_accepted
    };
    for _ in 0..2 {
        peer.connection.widen_windows(80_000);
        assert!(announced(&mut peer) >= 16_000);
        assert!((0..20).all(|_| is_accepted(&mut peer)));
        peer.connection.narrow_windows();
        assert_eq!(announced(&mut peer), 100);
        assert_eq!((0..20).filter(|_| is_accepted(&mut peer)).count(), 80_000 / 16_000);
    }
}

/// The client may continue to send after the response is complete, but flow control still applies to that data.
#[test]
fn late_data_above_the_window_is_rejected() {
    let mut peer = TestConnection::new(Options { stream_window: 100, ..Options::default() });
    peer.respond_early(1);
    peer.data(1, 40);
    assert_eq!(rejection(&mut peer, 1, 61), Some(Reason::FLOW_CONTROL_ERROR));
}

#[test]
fn the_size_of_trailers_is_limited() {
    // The trailers are one field, with the name `a` and a value of `len` bytes. A field counts 32 bytes more than its
    // name and value.
    for (len, reason) in [(91, None), (92, Some(Reason::FRAME_SIZE_ERROR))] {
        let mut peer = TestConnection::new(Options {
            header_list_bytes_max: 32 + 1 + 91,
            ..Options::default()
        });
        peer.request(1);
        let trailers = [b"\x00\x01a", &[len][..], &vec![b'x'; len.into()]].concat();
        let flags = frame::END_HEADERS | frame::END_STREAM;
        let events =
            peer.receive_frame(frame::HEADERS, flags, 1, &trailers).expect("valid HEADERS");
        assert_eq!(events.len(), usize::from(reason.is_none()), "{len} bytes");
        assert_eq!(
            peer.sent(),
            reason.map(|reason| reset(1, reason)).into_iter().collect::<Vec<_>>()
        );
    }
}

#[test]
fn frame_and_header_sizes_are_limited() {
    for (len, reason) in [(16_384, None), (16_385, Some(Reason::FRAME_SIZE_ERROR))] {
        let mut peer = TestConnection::new(Options::default());
        peer.request(1);
        assert_eq!(rejection(&mut peer, 1, len), reason, "{len} bytes");
    }
    // The fields of `REQUEST` are `:method POST`, `:scheme http` and `:path /`. Their names and values have 28 bytes,
    // and each field counts 32 more, which makes 124.
    for (max, is_accepted) in [(124, true), (123, false)] {
        let mut peer =
            TestConnection::new(Options { header_list_bytes_max: max, ..Options::default() });
        let flags = frame::END_HEADERS | frame::END_STREAM;
        let events = peer.receive_frame(frame::HEADERS, flags, 1, REQUEST).expect("valid HEADERS");
        assert_eq!(events.len(), usize::from(is_accepted), "at most {max} bytes");
        if !is_accepted {
            assert_eq!(peer.sent(), [reset(1, Reason::FRAME_SIZE_ERROR)]);
        }
    }
}
