//! Tests rules that concern several frames or several events of a connection.

use super::test_peer::{REQUEST, TestConnection, reset};
use crate::connection::{Connection, Event};
use crate::error::Reason;
use crate::frame;
use crate::options::Options;
use crate::streams::Key;
use std::time::{Duration, Instant};

#[test]
fn the_initial_settings_and_window_update_announce_the_limits() {
    let options = Options {
        concurrent_streams_max: 7,
        stream_window: 100_000,
        connection_window: 200_000,
        frame_bytes_max: 20_000,
        header_list_bytes_max: 5000,
        ..Options::default()
    };
    let connection = Connection::new(options.into(), Instant::now());
    let mut peer = TestConnection { connection, start: Instant::now() };
    let frames = peer.frames();
    let [(settings, values), (window, increment)] = &frames[..] else { panic!("{frames:?}") };
    let values: Vec<_> = frame::settings(values).collect();
    assert_eq!((settings.kind, settings.flags), (frame::SETTINGS, 0));
    // The ids 3 to 6 are MAX_CONCURRENT_STREAMS, INITIAL_WINDOW_SIZE, MAX_FRAME_SIZE and MAX_HEADER_LIST_SIZE.
    assert_eq!(values, [(3, 7), (4, 100_000), (5, 20_000), (6, 5000)]);
    assert_eq!((window.kind, window.id), (frame::WINDOW_UPDATE, 0));
    assert_eq!(
        frame::read_u32(increment),
        200_000 - 65_535,
        "the increment excludes the default window"
    );
}

/// A header block can be split into a HEADERS frame and CONTINUATION frames. `END_STREAM` is in the first frame, and
/// must still apply when `END_HEADERS` arrives in the last one.
#[test]
fn the_flags_of_a_block_in_several_frames_are_combined() {
    let mut peer = TestConnection::new(Options::default());
    // `END_STREAM`, whose value is 1, is set, not set, and set again: a block must not inherit the flag of the previous
    // block. Each frame carries one byte of the block.
    for (id, flags, ends) in [(1, frame::END_STREAM, true), (3, 0, false), (5, 1, true)] {
        let mut events = Vec::new();
        let (last, parts) = (REQUEST.len(), REQUEST.chunks(1));
        for (number, part) in (1..).zip(parts) {
            let kind = if number == 1 { frame::HEADERS } else { frame::CONTINUATION };
            let first_flags = if number == 1 { flags } else { 0 };
            let last_flags = if number == last { frame::END_HEADERS } else { 0 };
            events.extend(
                peer.receive_frame(kind, first_flags | last_flags, id, part).expect("a valid part"),
            );
        }
        let [Event::Head { key, end }] = events[..] else { panic!("{events:?}") };
        assert_eq!((key.id, end), (id, ends));
    }
}

#[test]
fn the_content_length_applies_to_all_frames_of_a_body() {
    // `content-length: 3`, by its index in the static table.
    let head = [REQUEST, b"\x0f\x0d\x013"].concat();
    for (parts, is_valid) in [([2, 1], true), ([2, 2], false), ([2, 0], false), ([3, 0], true)] {
        let mut peer = TestConnection::new(Options::default());
        peer.receive_frame(frame::HEADERS, frame::END_HEADERS, 1, &head).expect("valid HEADERS");
        let first = peer.receive_frame(frame::DATA, 0, 1, &vec![0; parts[0]]).expect("valid DATA");
        assert_eq!(first.len(), 1);
        let second = peer.receive_frame(frame::DATA, frame::END_STREAM, 1, &vec![0; parts[1]]);
        assert_eq!(second.expect("the connection stays open").len(), usize::from(is_valid));
        let resets = if is_valid { vec![] } else { vec![reset(1, Reason::PROTOCOL_ERROR)] };
        assert_eq!(peer.sent(), resets, "{parts:?}");
    }
}

/// A useless frame has no useful effect, like the frames of the unknown type 0x77 here. A client may send only
/// `idle_frames_max` of them in a row. Each kind of progress of a request or a response must reset the count.
#[test]
fn progress_of_a_request_or_response_resets_the_useless_frame_count() {
    type Progress = fn(&mut TestConnection, &[Key], usize);
    let cases: [(&str, Progress); 5] = [
        ("a new request", |peer, _, round| {
            peer.request([9, 11, 13][round]);
        }),
        ("a part of a request", |peer, keys, _| {
            let events = peer.receive_frame(frame::DATA, 0, keys[3].id, b"x").expect("valid DATA");
            assert!(matches!(events[..], [Event::Data { .. }]));
        }),
        ("a message", |peer, keys, _| peer.connection.send_bytes(keys[3], b"x"[..].into())),
        ("a message in several frames", |peer, keys, _| {
            peer.connection.send_bytes(keys[3], vec![0; 16_385].into());
            peer.connection.fill_output();
        }),
        ("a complete response", |peer, keys, round| {
            // 0x88 is `:status: 200`, and `true` ends the stream.
            peer.connection.send_head(keys[round], b"\x88", true);
        }),
    ];
    for (case, progress) in cases {
        let mut peer = TestConnection::new(Options { idle_frames_max: 2, ..Options::default() });
        let keys = [1, 3, 5, 7].map(|id| peer.request(id));
        let useless_frame =
            |peer: &mut TestConnection| peer.receive_frame(0x77, 0, 0, b"?").is_ok();
        for round in 0..3 {
            assert!(useless_frame(&mut peer) && useless_frame(&mut peer), "{case}, round {round}");
            progress(&mut peer, &keys, round);
        }
        let accepted = [(); 3].map(|()| useless_frame(&mut peer));
        assert_eq!(accepted, [true, true, false], "{case}");
    }
}

/// A client may cancel only `cancelled_max` requests right after it has sent them (rapid reset). Each complete response
/// reduces the count by one, so a client that alternates between the two is never disconnected.
#[test]
fn a_complete_response_permits_another_cancellation() {
    let mut peer = TestConnection::new(Options { cancelled_max: 1, ..Options::default() });
    let mut ids = (1..).step_by(2);
    // Starts a request and cancels it. Returns whether the connection stays open, and an unused stream id.
    let mut cancel = |peer: &mut TestConnection| {
        let id = ids.next().expect("the range of ids is unbounded");
        peer.request(id);
        // The error code 8 is CANCEL.
        let is_accepted = peer.receive_frame(frame::RST_STREAM, 0, id, &[0, 0, 0, 8]).is_ok();
        (is_accepted, ids.next().expect("the range of ids is unbounded"))
    };
    for round in 0..5 {
        let (is_accepted, unused_id) = cancel(&mut peer);
        assert!(is_accepted, "round {round}");
        // Start another request, and complete its response.
        peer.respond_early(unused_id);
    }
    assert_eq!([cancel(&mut peer).0, cancel(&mut peer).0], [true, false]);
}

#[test]
fn only_the_reply_to_its_own_ping_confirms_a_goaway() {
    let mut peer = TestConnection::new(Options::default());
    peer.connection.start_shutdown();
    let ping = peer.sent().pop().expect("a ping follows the GOAWAY");
    // The server has sent GOAWAY and then a ping, whose reply shows that the client has received the GOAWAY. This reply
    // has another payload, as if it belonged to a keepalive ping, so the server must still accept requests.
    peer.receive_frame(frame::PING, frame::ACK, 0, &[0; 8]).expect("a valid reply");
    assert!(!peer.connection.is_done());
    assert_eq!(peer.sent(), []);
    // Start a request on stream 1, and complete its response.
    peer.respond_early(1);
    peer.sent();
    peer.receive_frame(frame::PING, frame::ACK, 0, &ping.2).expect("a valid reply");
    assert!(peer.connection.is_done(), "all requests have their responses");
    // The final GOAWAY has the last stream id 1, and the code NO_ERROR.
    assert_eq!(peer.sent(), [(frame::GOAWAY, 0, vec![0, 0, 0, 1, 0, 0, 0, 0])]);
}

/// A connection's task reads the clock once per poll, so all pings in one poll seem to arrive at the same time, as the
/// nine pings here do. A minimum interval below 1 ms is therefore not enforced. With 1 ms, the first ping and two early
/// ones are accepted.
#[test]
fn a_minimum_ping_interval_below_one_millisecond_is_not_enforced() {
    for (interval, accepted) in [(Duration::from_nanos(1), 9), (Duration::from_millis(1), 3)] {
        let options =
            Options { ping_interval_min: interval, ping_without_calls: true, ..Options::default() };
        let mut peer = TestConnection::new(options);
        let is_accepted = |_: &i32| peer.receive_frame(frame::PING, 0, 0, &[0; 8]).is_ok();
        assert_eq!((0..9).take_while(is_accepted).count(), accepted, "{interval:?}");
    }
}

#[test]
fn a_connection_without_any_call_is_closed_when_idle() {
    let idle_max = Duration::from_secs(9);
    let mut peer = TestConnection::new(Options { idle_max: Some(idle_max), ..Options::default() });
    assert_eq!(peer.connection.next_timeout(), Some(peer.start + idle_max));
    // The argument of `advance_to` is the time since `peer.start`, not since the previous call.
    peer.advance_to(idle_max - Duration::from_millis(1));
    assert_eq!(peer.sent(), []);
    peer.advance_to(idle_max);
    let kinds: Vec<u8> = peer.sent().into_iter().map(|(kind, ..)| kind).collect();
    assert_eq!(kinds, [frame::GOAWAY, frame::PING]);
    // If the server stops while the idle connection is being closed, the first GOAWAY is not repeated.
    peer.connection.start_shutdown();
    assert_eq!(peer.sent(), [], "the shutdown was announced before");
}

#[test]
fn late_trailers_are_ignored_until_the_client_has_ended_the_stream() {
    let mut peer = TestConnection::new(Options::default());
    let key = peer.request(1);
    peer.connection.reset(key, Reason::INTERNAL_ERROR);
    let mut receive = |flags| peer.receive_frame(frame::HEADERS, flags, 1, b"\x00\x01a\x01b");
    // The client may not have received the reset yet.
    for flags in [frame::END_HEADERS, frame::END_HEADERS, frame::END_HEADERS | frame::END_STREAM] {
        assert!(receive(flags).expect("the connection stays open").is_empty());
    }
    let violation = receive(frame::END_HEADERS).expect_err("the stream has ended");
    assert_eq!(violation.reason, Reason::STREAM_CLOSED);
}

#[test]
fn the_goaway_after_a_violation_is_the_last_output() {
    let mut peer = TestConnection::new(Options::default());
    peer.receive_frame(frame::PING, 0, 0, b"short").expect_err("a ping has eight bytes");
    assert_eq!(peer.sent().len(), 1, "the server sends only the GOAWAY");
    let events = peer.receive_frame(frame::PING, 0, 0, &[0; 8]);
    assert!(events.expect("input is ignored").is_empty());
    peer.connection.start_shutdown();
    peer.advance_to(Options::default().keepalive_interval * 2);
    assert_eq!(peer.sent(), []);
}
