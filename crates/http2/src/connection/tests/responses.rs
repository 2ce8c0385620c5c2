//! Tests responses that wait for a window or for space in the output: their data stays complete and in order.
//!
//! The tests use these methods of `TestConnection`:
//! - `widen(id, bytes)` passes a `WINDOW_UPDATE` from the client to the server. The id 0 stands for the connection.
//! - `frames` removes all frames from the server's output, and returns them.
//! - `sent` does the same, but omits `WINDOW_UPDATE` frames from the result.

use super::SplitMessage;
use super::test_peer::TestConnection;
use crate::buffer::Buffer;
use crate::connection::send::{OUTPUT_BYTES_MAX, OUTPUT_FILL_BYTES};
use crate::error::Reason;
use crate::frame::{self, SETTINGS_INITIAL_WINDOW_SIZE};
use crate::options::Options;
use crate::streams::{Key, PendingParts, ResponseEnd};
use std::time::Duration;

/// Opens the stream `id` with a request, and sends the headers of its response. `0x88` is `:status: 200` in HPACK.
fn start(peer: &mut TestConnection, id: u32) -> Key {
    let key = peer.request(id);
    peer.connection.send_head(key, b"\x88", false);
    key
}

/// Moves queued data to the output, and returns the data of a stream that was sent since the last call.
fn data(peer: &mut TestConnection, id: u32) -> Vec<u8> {
    let mut data = Vec::new();
    loop {
        peer.connection.fill_output();
        let frames = peer.frames();
        if frames.is_empty() {
            return data;
        }
        let frames = frames.iter().filter(|(head, _)| (head.kind, head.id) == (frame::DATA, id));
        frames.for_each(|(_, payload)| data.extend_from_slice(payload));
    }
}

#[test]
fn a_small_message_does_not_overtake_a_large_one() {
    // The first message is larger than a frame. In the second case, it is also larger than the window.
    for window in [1 << 20, 16_000] {
        let mut peer = TestConnection::new(Options::default());
        peer.receive_setting(SETTINGS_INITIAL_WINDOW_SIZE, window);
        let key = start(&mut peer, 1);
        let messages = [vec![1; 20_000], vec![2; 3], vec![3; 17_000], vec![4; 1]];
        for message in messages.clone() {
            peer.connection.send_bytes(key, message.into());
        }
        peer.connection.finish(key, ResponseEnd::NoTrailers);
        let first = data(&mut peer, 1);
        assert_eq!(first.len(), 37_004.min(window as usize));
        // The larger window permits the rest of the 37,004 bytes.
        peer.widen(1, 30_000);
        assert_eq!([first, data(&mut peer, 1)].concat(), messages.concat(), "window {window}");
        assert_eq!(peer.connection.streams_len(), 0);
    }
}

#[test]
fn messages_keep_their_order_while_the_output_is_full() {
    let _limits = [OUTPUT_BYTES_MAX.set(50), OUTPUT_FILL_BYTES.set(30)];
    let mut peer = TestConnection::new(Options::default());
    let key = start(&mut peer, 1);
    let (mut sent, mut received) = (Vec::new(), Vec::new());
    for number in 0..40 {
        let message = vec![number; 1 + usize::from(number) % 7];
        sent.extend_from_slice(&message);
        peer.connection.send_bytes(key, message.into());
        // Space becomes free while further messages are queued.
        if number % 9 == 8 {
            let frames = peer.frames();
            let frames = frames.into_iter().filter(|(head, _)| head.kind == frame::DATA);
            received.extend(frames.flat_map(|(_, payload)| payload));
        }
    }
    assert!(received.len() < sent.len(), "some messages are queued");
    received.extend(data(&mut peer, 1));
    assert_eq!(received, sent);
}

#[test]
fn a_response_continues_when_settings_enlarge_its_window() {
    let mut peer = TestConnection::new(Options::default());
    peer.receive_setting(SETTINGS_INITIAL_WINDOW_SIZE, 4);
    let key = start(&mut peer, 1);
    peer.connection.send_bytes(key, b"0123456789"[..].into());
    peer.connection.finish(key, ResponseEnd::Trailers(b"\x00\x01a\x01b"[..].into()));
    let mut received = Vec::new();
    // Each pair has the new initial window, and the total number of bytes that the client must then have received.
    // After a reduction below the bytes already sent, the window is negative, and must first become positive again.
    for (window, total) in [(4, 4), (7, 7), (2, 7), (6, 7), (8, 8), (10, 10)] {
        peer.receive_setting(SETTINGS_INITIAL_WINDOW_SIZE, window);
        received.extend(data(&mut peer, 1));
        assert_eq!(received, b"0123456789"[..total], "with a window of {window}");
    }
    assert_eq!(peer.connection.streams_len(), 0, "the trailers were sent");
}

#[test]
fn queued_data_of_a_closed_stream_is_not_sent_on_a_stream_that_reuses_its_slot() {
    let mut peer = TestConnection::new(Options::default());
    // The first stream uses up the window of the connection.
    let first = start(&mut peer, 1);
    peer.connection.send_bytes(first, vec![1; 65_535].into());
    assert_eq!(data(&mut peer, 1).len(), 65_535);
    let second = start(&mut peer, 3);
    peer.connection.send_bytes(second, vec![2; 10].into());
    // The error code 8 is CANCEL.
    peer.receive_frame(frame::RST_STREAM, 0, 3, &[0, 0, 0, 8]).expect("a valid reset");
    // The third stream has the same slot as the second.
    let third = start(&mut peer, 5);
    assert_eq!(third.slot, second.slot);
    peer.connection.send_bytes(third, vec![3; 10].into());
    peer.connection.finish(third, ResponseEnd::NoTrailers);
    // Discard the frames that the server has sent so far.
    peer.sent();
    // Reopen the window of the connection, so that the server can send the queued data.
    peer.widen(0, 100);
    peer.connection.fill_output();
    let frames = peer.sent();
    assert_eq!(frames, [(frame::DATA, 5, vec![3; 10])]);
}

/// A response can arrive from another thread after the client has cancelled its request. By then, a new stream can use
/// the same slot. No method that is called with the old key may affect the new stream.
#[test]
fn the_response_to_a_cancelled_request_does_not_reach_the_next_stream() {
    let mut peer = TestConnection::new(Options { cancelled_max: 1, ..Options::default() });
    let cancelled = peer.request(1);
    let cancel = |peer: &mut TestConnection, id| {
        peer.receive_frame(frame::RST_STREAM, 0, id, &[0, 0, 0, 8]).is_ok()
    };
    assert!(cancel(&mut peer, 1));
    let open = peer.request(3);
    assert_eq!(open.slot, cancelled.slot);
    peer.receive_frame(frame::DATA, 0, 3, &[0; 10]).expect("valid DATA");
    let connection = &mut peer.connection;
    connection.set_timeout(cancelled, Duration::ZERO);
    connection.consume(cancelled, 10);
    connection.consume_connection_window(cancelled, 20);
    connection.reopen_stream_window(cancelled, 20);
    connection.send_head(cancelled, b"\x88", true);
    connection.send_bytes(cancelled, b"late"[..].into());
    // A message of 4 bytes, which is produced in parts of 4 bytes.
    let parts = SplitMessage { remaining: b"late"[..].into(), part: 4, fails_after: None };
    connection.send_parts(cancelled, PendingParts::new(Box::new(parts), 4));
    connection.send_part(cancelled, Buffer::default(), None);
    connection.finish(cancelled, ResponseEnd::NoTrailers);
    connection.reset(cancelled, Reason::CANCEL);
    assert!(!connection.needs_part());
    let stream = connection.stream(open).expect("the new stream is still open");
    assert_eq!((stream.head_sent, stream.queued, stream.unconsumed), (false, 0, 10));
    assert_eq!(peer.sent(), []);
    // Check that `set_timeout` has not affected the new stream: its cancellation must fail as the second rapid reset,
    // which exceeds `cancelled_max`. With a timeout of zero, the server would accept the cancellation, because one that
    // arrives after half of the timeout is not a rapid reset.
    assert!(
        !cancel(&mut peer, 3),
        "the new stream has no timeout, so cancelling it is a rapid reset"
    );
}
