//! Messages in parts: they arrive complete with any window, few parts are produced in advance, and
//! other calls are not delayed, however many such messages there are.

use crate::support::*;
use quorate_http2::{Code, Options, Reason, Turns};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::Instant;

const ECHO_PATH: &str = "/t.T/Echo";
const PARTS_PATH: &str = "/t.T/Parts";

/// The largest window.
const WINDOW_MAX: u32 = (1 << 31) - 1;

/// The capacity of the transport, and of the output before it.
const IN_FLIGHT_BYTES_MAX: usize = (64 << 10) + (256 << 10);

fn widen(id: u32, by: u32) -> Vec<u8> {
    frame(WINDOW_UPDATE, 0, id, &by.to_be_bytes())
}

/// Opens a connection with the largest window, and an initial window of `window` for its streams.
async fn client(window: u32) -> Client {
    client_with_options(&Options::default(), window).await
}

/// Like [`client`], for a connection that shares its turns with all other connections that use a
/// clone of `options`.
async fn client_with_options(options: &Options, window: u32) -> Client {
    let mut client = Client::open(options.clone()).await;
    client.send(&widen(0, WINDOW_MAX - 65_535)).await;
    client.send(&frame(SETTINGS, 0, 0, &setting(4, window))).await;
    client.wait_for(|frame| frame.kind == SETTINGS && frame.flags & ACK != 0).await;
    client
}

fn expected_message(len: usize) -> Vec<u8> {
    message(&ByteSequence::bytes(0..len))
}

#[tokio::test]
async fn messages_in_parts_are_complete() {
    let mut client = client(WINDOW_MAX).await;
    let cases = [(1, 1), (10, 3), (16_379, 16_379), (16_384, 70_000), (1 << 20, 1 << 16)];
    for ((len, part), id) in cases.into_iter().zip((1..).step_by(2)) {
        client.call(id, PARTS_PATH, &ByteSequence::request(len, part, len)).await;
        let frames = client.response(id).await;
        assert_eq!(data(&frames), expected_message(len), "{len} in parts of {part}");
        assert!(has(&frames, "grpc-status", "0"));
    }
    let events = Arc::clone(&client.events);
    client.close().await.expect("a graceful end");
    assert_eq!((events.open_sequences.load(Ordering::SeqCst), events.open_calls()), (0, 0));
    assert_eq!(*events.sent.lock().expect("no test fails in it"), cases.map(|(len, _)| len));
}

#[tokio::test]
async fn parts_are_produced_only_for_open_windows() {
    let mut client = client(0).await;
    let (len, part) = (3000, 100);
    client.call(1, PARTS_PATH, &ByteSequence::request(len, part, len)).await;
    let mut received = Vec::new();
    // The window grows by one byte at a time first, later by more.
    for by in (0_u32..).map(|turn| 1 << (turn / 40)) {
        client.send(&widen(1, by)).await;
        let mut remaining = by as usize;
        while remaining > 0 && received.len() < expected_message(len).len() {
            let frame = client.wait_for(|frame| frame.kind == DATA).await;
            remaining -= frame.payload.len();
            received.extend_from_slice(&frame.payload);
        }
        let produced = client.events.produced_bytes.load(Ordering::SeqCst);
        assert!(
            produced <= received.len() + part,
            "{produced} bytes are made of which {} came",
            received.len()
        );
        if received.len() == expected_message(len).len() {
            break;
        }
    }
    assert_eq!(received, expected_message(len));
    let end = client.response(1).await;
    assert!(has(&end, "grpc-status", "0"));
}

#[tokio::test]
async fn few_parts_are_produced_for_a_client_that_does_not_read() {
    let mut client = client(WINDOW_MAX).await;
    let (len, part) = (64 << 20, 64 << 10);
    client.call(1, PARTS_PATH, &ByteSequence::request(len, part, len)).await;
    let first = client.wait_for(|frame| frame.kind == DATA).await;
    // The task sleeps when the transport is full.
    while client.events.produced_bytes.load(Ordering::SeqCst) < 128 << 10 {
        tokio::task::yield_now().await;
    }
    let produced = client.events.produced_bytes.load(Ordering::SeqCst);
    assert!(produced <= IN_FLIGHT_BYTES_MAX + part, "{produced} bytes are made");
    client.send(&frame(RST_STREAM, 0, 1, &Reason::CANCEL.0.to_be_bytes())).await;
    client.send(&frame(PING, 0, 0, &[0; 8])).await;
    client.wait_for(|frame| frame.kind == PING).await;
    let produced = client.events.produced_bytes.load(Ordering::SeqCst);
    assert!(produced < len / 16, "{produced} bytes are made for a call that was cancelled");
    assert_eq!(client.events.open_sequences.load(Ordering::SeqCst), 0, "what it held is free");
    assert_eq!(client.events.open_calls(), 0);
    assert_eq!(first.payload[..5], expected_message(len)[..5]);
}

#[tokio::test]
async fn only_errors_of_the_first_part_become_a_status() {
    let mut client = client(WINDOW_MAX).await;
    client.call(1, PARTS_PATH, &ByteSequence::request(50_000, 1000, 20_000)).await;
    let frames = client.response(1).await;
    let last = frames.last().expect("a reset");
    assert_eq!((last.kind, last.number(0)), (RST_STREAM, Reason::INTERNAL_ERROR.0));
    let received = data(&frames);
    assert!(
        received.len() <= 20_005 && expected_message(50_000).starts_with(&received),
        "{}",
        received.len()
    );
    client.call(3, PARTS_PATH, &ByteSequence::request(50_000, 1000, 0)).await;
    let frames = client.response(3).await;
    assert_eq!(frames.len(), 1, "trailers alone");
    assert!(has(&frames, "grpc-status", "15") && has(&frames, "grpc-message", "it broke"));
    // The connection stays usable.
    client.call(5, ECHO_PATH, &message(b"hello")).await;
    assert_eq!(data(&client.response(5).await), message(b"hello"));
    assert_eq!(client.events.open_sequences.load(Ordering::SeqCst), 0);
    let codes = client.events.codes.lock().expect("no test fails in it").clone();
    assert_eq!(codes, [Code::DataLoss, Code::DataLoss, Code::Ok]);
}

#[tokio::test]
async fn small_responses_are_not_delayed_by_large_ones() {
    let mut client = client(WINDOW_MAX).await;
    let (len, part) = (4 << 20, 64 << 10);
    client.call(1, PARTS_PATH, &ByteSequence::request(len, part, len)).await;
    client.call(3, PARTS_PATH, &ByteSequence::request(len, part, len)).await;
    let (mut received, mut ended) = ([Vec::new(), Vec::new()], 0);
    let (mut small, mut next) = (Vec::new(), 5);
    client.call(next, ECHO_PATH, &message(b"small")).await;
    let (mut since, mut longest) = (0, 0);
    while ended < 2 {
        let frame = client.next().await.expect("the connection holds");
        match (frame.kind, frame.id) {
            (DATA, 1 | 3) => {
                received[frame.id as usize / 2].extend_from_slice(&frame.payload);
                since += frame.payload.len();
                let (first, second) = (received[0].len(), received[1].len());
                let both = first.min(second) > 0 && ended == 0;
                assert!(!both || first.abs_diff(second) < 1 << 20, "they take turns");
            }
            (DATA, id) => {
                assert_eq!((id, &frame.payload[..]), (next, &message(b"small")[..]));
                small.push(id);
                longest = longest.max(std::mem::take(&mut since));
                next += 2;
                client.call(next, ECHO_PATH, &message(b"small")).await;
            }
            (HEADERS, 1 | 3) if frame.ends() => ended += 1,
            _ => {}
        }
    }
    assert!(received.iter().all(|received| *received == expected_message(len)));
    assert!(small.len() > 5, "small answers come between: {small:?}");
    assert!(longest <= 1 << 20, "a small answer waited behind {longest} bytes");
}

#[tokio::test]
async fn small_calls_wait_for_few_parts_of_other_connections() {
    let options = Options::default();
    let (len, part) = (1 << 20, 16 << 10);
    // A client that does not read must not block the turns of others.
    let mut blocked_client = client_with_options(&options, WINDOW_MAX).await;
    blocked_client.call(1, PARTS_PATH, &ByteSequence::request(len, part, len)).await;
    let (mut lists, mut all) = (JoinSet::new(), Vec::new());
    for _ in 0..30 {
        let mut client = client_with_options(&options, WINDOW_MAX).await;
        client.call(1, PARTS_PATH, &ByteSequence::request(len, part, len)).await;
        all.push(Arc::clone(&client.events));
        lists.spawn(async move { data(&client.response(1).await).len() });
    }
    let produced =
        || all.iter().map(|events| events.produced_bytes.load(Ordering::SeqCst)).sum::<usize>();
    let (mut small, mut parts_max) = (client_with_options(&options, WINDOW_MAX).await, 0);
    for id in (1..).step_by(2).take(100) {
        let before = produced();
        small.call(id, ECHO_PATH, &message(b"small")).await;
        assert_eq!(data(&small.response(id).await), message(b"small"));
        parts_max = parts_max.max(produced() - before);
    }
    assert!(
        produced() > 0 && produced() < all.len() * len,
        "the lists are under way: {}",
        produced()
    );
    assert!(parts_max <= 4 * part, "{} parts were made before a small answer", parts_max / part);
    assert!(lists.join_all().await.iter().all(|bytes| *bytes == 5 + len));
}

/// Only one connection can have a turn. The others must get it after a complete response, and also while a client does
/// not read.
#[tokio::test]
async fn idle_and_blocked_connections_have_no_turn() {
    let options = Options { turns: Turns::new(1), ..Options::default() };
    let (len, part) = (200_000, 10_000);
    let mut clients = Vec::new();
    for _ in 0..3 {
        let mut client = client_with_options(&options, WINDOW_MAX).await;
        client.call(1, PARTS_PATH, &ByteSequence::request(len, part, len)).await;
        assert_eq!(data(&client.response(1).await), expected_message(len));
        // The connection stays open.
        clients.push(client);
    }
    let (blocked, others) = clients.split_first_mut().expect("three clients");
    blocked.call(3, PARTS_PATH, &ByteSequence::request(64 << 20, part, 64 << 20)).await;
    blocked.wait_for(|frame| frame.kind == DATA).await;
    for client in others {
        client.call(3, PARTS_PATH, &ByteSequence::request(len, part, len)).await;
        assert_eq!(data(&client.response(3).await), expected_message(len));
    }
}

/// A call with a response in parts has two deadlines: its own, and the one for reading the
/// response.
#[tokio::test(start_paused = true)]
async fn a_call_with_a_response_in_parts_ends_at_its_own_deadline() {
    let mut client = client(0).await;
    for id in [1, 3] {
        let head = call_with(PARTS_PATH, &[("grpc-timeout", "1S")]);
        client.send(&frame(HEADERS, END_HEADERS, id, &head)).await;
        client.send(&frame(DATA, END_STREAM, id, &ByteSequence::request(100, 10, 100))).await;
        let end = client.wait_for(|frame| frame.kind == RST_STREAM).await;
        assert_eq!((end.id, end.number(0)), (id, Reason::CANCEL.0));
    }
    // The second deadlines expire, too.
    tokio::time::sleep(Duration::from_secs(100)).await;
    client.call(5, ECHO_PATH, &message(b"hello")).await;
    client.send(&widen(5, 100)).await;
    assert_eq!(data(&client.response(5).await), message(b"hello"));
    assert_eq!(client.events.open_calls(), 0);
    client.close().await.expect("a graceful end");
}

#[tokio::test(start_paused = true)]
async fn a_deadline_before_the_first_part_is_reported_as_a_status() {
    let options = Options { turns: Turns::new(1), ..Options::default() };
    let mut client = client_with_options(&options, WINDOW_MAX).await;
    let _turn = options.turns.clone().acquire().await;
    let head = call_with(PARTS_PATH, &[("grpc-timeout", "1S")]);
    client.send(&frame(HEADERS, END_HEADERS, 1, &head)).await;
    client.send(&frame(DATA, END_STREAM, 1, &ByteSequence::request(100, 10, 100))).await;
    let frames = client.response(1).await;
    assert_eq!(frames.len(), 1, "trailers alone");
    assert!(has(&frames, "grpc-status", "4"));
    assert_eq!(client.events.open_sequences.load(Ordering::SeqCst), 0);
}

/// While its deadline lasts, etcd's Go client sends a write again after `DeadlineExceeded` or `CANCEL`.
#[tokio::test(start_paused = true)]
async fn a_slow_transfer_does_not_look_like_the_deadline_of_the_client() {
    for timeout in [&[][..], &[("grpc-timeout", "1H")]] {
        for has_first_part in [false, true] {
            let stall_timeout = Duration::from_secs(2);
            let options = Options { turns: Turns::new(1), stall_timeout, ..Options::default() };
            let mut client = client_with_options(&options, 10).await;
            let turn = options.turns.clone().acquire().await;
            let _turn = (!has_first_part).then_some(turn);
            client.send(&frame(HEADERS, END_HEADERS, 1, &call_with(PARTS_PATH, timeout))).await;
            client.send(&frame(DATA, END_STREAM, 1, &ByteSequence::request(100, 10, 100))).await;
            let end = client.wait_for(|frame| frame.ends() || frame.kind == RST_STREAM).await;
            assert_eq!((end.kind, end.number(0)), (RST_STREAM, Reason::INTERNAL_ERROR.0));
            assert_eq!(client.events.open_calls(), 0);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_very_slow_reader_is_reset() {
    let mut client = client(0).await;
    let (len, start) = (1 << 20, Instant::now());
    client.call(1, PARTS_PATH, &ByteSequence::request(len, 1000, len)).await;
    let mut frames = Vec::new();
    let end = loop {
        tokio::select! {
            frame = client.next() => frames.push(frame.expect("the connection holds")),
            () = tokio::time::sleep(Duration::from_secs(1)) => {
                client.send(&widen(1, 10_000)).await;
            }
        }
        if let Some(end) = frames.pop_if(|frame| frame.ends() || frame.kind == RST_STREAM) {
            break end;
        }
    };
    assert_eq!((end.kind, end.number(0)), (RST_STREAM, Reason::INTERNAL_ERROR.0));
    let (received, took) = (data(&frames).len(), start.elapsed().as_secs());
    assert!((76..80).contains(&took), "after {took} s, and {received} bytes");
    assert_eq!(
        (client.events.open_sequences.load(Ordering::SeqCst), client.events.open_calls()),
        (0, 0)
    );
}
