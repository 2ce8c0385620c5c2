//! Compares a connection with a model of its client in random scenarios. Bodies must arrive
//! complete and in order, however the input is split, and no flow-control window may be exceeded.
//!
//! The header blocks are encoded in HPACK by hand: `\x83\x86\x84` is a POST of `/` over http, `\x88` is the status 200,
//! and `\x00\x01a\x01b` is the field `a: b`.

mod limits;
mod responses;
mod rules;
mod test_peer;
mod windows;

use super::{Connection, Event, StreamData};
use crate::buffer::Buffer;
use crate::error::Reason;
use crate::frame::{self, FrameHead};
use crate::options::Options;
use crate::response_message::Parts;
use crate::streams::{Key, PendingParts, ResponseEnd};
use bytes::{Buf as _, Bytes, BytesMut};
use grpc::{Code, PREFACE, Status};
use proptest::prelude::*;
use std::collections::BTreeMap;
use std::io::IoSlice;
use std::sync::Arc;
use std::time::Instant;

/// Counts the bytes that the server has sent on a stream.
#[derive(Debug, Default)]
struct SentBytes(usize);

impl StreamData for SentBytes {
    fn queued(&mut self, _: usize) {}

    fn sent(&mut self, bytes: usize) {
        self.0 += bytes;
    }
}

/// A response message that is produced in parts of `part` bytes. With `fails_after`, an error follows after that number
/// of parts, unless the message is already complete.
#[derive(Debug)]
struct SplitMessage {
    remaining: Bytes,
    part: usize,
    fails_after: Option<usize>,
}

impl Parts for SplitMessage {
    fn next(&mut self, out: &mut Buffer) -> Result<(), Status> {
        if self.fails_after == Some(0) {
            return Err(Status::new(Code::DataLoss, "broken"));
        }
        self.fails_after = self.fails_after.map(|parts| parts - 1);
        out.put(self.remaining.split_to(self.part.min(self.remaining.len())));
        Ok(())
    }
}

/// A step of a scenario. `Respond`, `Parts` and `Finish` are actions of the server, `Arrive` is an action of the
/// network, and all other variants are actions of the client.
///
/// `index` selects one of the requests that suit the step (see `pick_request`). `len` is in bytes, and `end` sets
/// `END_STREAM`. The `Widen` steps send a `WINDOW_UPDATE` of `by` bytes.
#[derive(Debug, Clone)]
enum Step {
    Open {
        end: bool,
    },
    Body {
        index: usize,
        len: usize,
        /// The bytes of padding. The frame is only padded if this number is a multiple of 3.
        padding: u8,
        end: bool,
    },
    Trailers {
        index: usize,
    },
    Cancel {
        index: usize,
    },
    WidenConnection {
        by: u32,
    },
    WidenStream {
        index: usize,
        by: u32,
    },
    InitialWindow {
        size: u32,
    },
    /// With `more`, the next step follows before any output is sent, as if both responses were available at once.
    Respond {
        index: usize,
        len: usize,
        more: bool,
    },
    /// Sends the last message of a response as a `SplitMessage`.
    Parts {
        index: usize,
        len: usize,
        part: usize,
        fails_after: Option<usize>,
    },
    Finish {
        index: usize,
        trailers: bool,
    },
    /// The next bytes from the client arrive at the server.
    Arrive {
        len: usize,
    },
}

fn step() -> impl Strategy<Value = Step> {
    let index = 0..8_usize;
    prop_oneof![
        3 => any::<bool>().prop_map(|end| Step::Open { end }),
        4 => (index.clone(), 0..3000_usize, any::<u8>(), any::<bool>())
            .prop_map(|(index, len, padding, end)| Step::Body { index, len, padding, end }),
        1 => index.clone().prop_map(|index| Step::Trailers { index }),
        1 => index.clone().prop_map(|index| Step::Cancel { index }),
        1 => (1..5000_u32).prop_map(|by| Step::WidenConnection { by }),
        2 => (index.clone(), 1..5000_u32).prop_map(|(index, by)| Step::WidenStream { index, by }),
        1 => (0..8000_u32).prop_map(|size| Step::InitialWindow { size }),
        5 => (index.clone(), 0..9000_usize, any::<bool>())
            .prop_map(|(index, len, more)| Step::Respond { index, len, more }),
        2 => (index.clone(), 1..60_000_usize, 1..9000_usize, prop::option::weighted(0.2, 0..4_usize))
            .prop_map(|(index, len, part, fails_after)| Step::Parts { index, len, part, fails_after }),
        2 => (index, any::<bool>()).prop_map(|(index, trailers)| Step::Finish { index, trailers }),
        9 => (1..4000_usize).prop_map(|len| Step::Arrive { len }),
    ]
}

/// The model of a request: the data that each side has sent and received.
#[derive(Debug, Default)]
struct Request {
    /// The part of the body that the client has sent, and whether it is complete.
    body: Vec<u8>,
    body_ended: bool,
    /// The part of the body that the server has received.
    received_body: Vec<u8>,
    body_end_received: bool,
    /// The part of the response that the server has passed to the connection, and whether it is complete.
    response: Vec<u8>,
    response_ended: bool,
    /// The part of the response that the client has received.
    received_response: Vec<u8>,
    response_end_received: bool,
    /// The client or the server has reset the stream.
    cancelled: bool,
    /// The stream was closed before the server had received the end of the request.
    closed_early: bool,
    /// The response is a `SplitMessage` that may fail.
    may_fail: bool,
    /// The server's send window for this stream, as counted by the client. It includes updates that have not reached
    /// the server yet.
    window: i64,
    /// The server's handle of the stream; `None` until the request's headers have arrived.
    key: Option<Key>,
}

struct Scenario {
    connection: Connection<SentBytes>,
    /// Bytes from the client that have not arrived yet.
    to_server: Vec<u8>,
    /// Bytes that have arrived, but that the connection has not processed yet.
    arrived: BytesMut,
    /// All bytes that have arrived since the start, so that a test can replay them.
    input_bytes: Vec<u8>,
    /// Bytes from the server that the client has not parsed yet. The last frame can be incomplete.
    from_server: BytesMut,
    requests: BTreeMap<u32, Request>,
    /// The server's send window for the whole connection, as counted by the client.
    window: i64,
    initial_window: i64,
    next_id: u32,
    next_byte: u8,
}

/// The initial size in bytes of all flow-control windows in HTTP/2.
const DEFAULT_WINDOW: u32 = 65_535;

impl Scenario {
    fn new() -> Self {
        let options = Options {
            stream_window: 20_000,
            connection_window: DEFAULT_WINDOW,
            cancelled_max: 1_000_000,
            ..Options::default()
        };
        let mut to_server = PREFACE.to_vec();
        put(&mut to_server, frame::SETTINGS, 0, 0, b"");
        Self {
            connection: Connection::new(Arc::new(options), Instant::now()),
            to_server,
            arrived: BytesMut::new(),
            input_bytes: Vec::new(),
            from_server: BytesMut::new(),
            requests: BTreeMap::new(),
            window: i64::from(DEFAULT_WINDOW),
            initial_window: i64::from(DEFAULT_WINDOW),
            next_id: 1,
            next_byte: 0,
        }
    }

    /// Returns `len` bytes of test data. Consecutive calls return different data, so that a wrong order is noticed.
    fn bytes(&mut self, len: usize) -> Vec<u8> {
        self.next_byte = self.next_byte.wrapping_add(31);
        (0..len).map(|offset| self.next_byte.wrapping_add(offset.to_le_bytes()[0])).collect()
    }

    fn pick_request(&self, index: usize, is_suitable: impl Fn(&Request) -> bool) -> Option<u32> {
        let suitable = self.requests.iter().filter(|(_, request)| is_suitable(request));
        let ids: Vec<u32> = suitable.map(|(id, _)| *id).collect();
        (!ids.is_empty()).then(|| ids[index % ids.len()])
    }

    fn step(&mut self, step: &Step) {
        match *step {
            Step::Open { end } => {
                let id = self.next_id;
                self.next_id += 2;
                let flags = frame::END_HEADERS | if end { frame::END_STREAM } else { 0 };
                put(&mut self.to_server, frame::HEADERS, flags, id, b"\x83\x86\x84");
                let window = self.initial_window;
                let request = Request { body_ended: end, window, ..Request::default() };
                self.requests.insert(id, request);
            }
            Step::Body { index, len, padding, end } => self.send_body(index, len, padding, end),
            Step::Trailers { index } => {
                let open = |request: &Request| !request.body_ended && !request.cancelled;
                let Some(id) = self.pick_request(index, open) else { return };
                let flags = frame::END_HEADERS | frame::END_STREAM;
                put(&mut self.to_server, frame::HEADERS, flags, id, b"\x00\x01a\x01b");
                self.requests.get_mut(&id).unwrap().body_ended = true;
            }
            Step::Cancel { index } => {
                let Some(id) = self.pick_request(index, |request| !request.cancelled) else {
                    return;
                };
                // 8 is the error code CANCEL.
                put(&mut self.to_server, frame::RST_STREAM, 0, id, &8_u32.to_be_bytes());
                self.requests.get_mut(&id).unwrap().cancelled = true;
            }
            Step::WidenConnection { by } => {
                put(&mut self.to_server, frame::WINDOW_UPDATE, 0, 0, &by.to_be_bytes());
                self.window += i64::from(by);
            }
            Step::WidenStream { index, by } => {
                let Some(id) = self.pick_request(index, |_| true) else { return };
                put(&mut self.to_server, frame::WINDOW_UPDATE, 0, id, &by.to_be_bytes());
                self.requests.get_mut(&id).unwrap().window += i64::from(by);
            }
            Step::InitialWindow { size } => self.change_initial_window(size),
            Step::Respond { index, len, more } => {
                let open = |request: &Request| request.key.is_some() && !request.response_ended;
                let Some(id) = self.pick_request(index, open) else { return };
                let bytes = self.bytes(len);
                let request = self.requests.get_mut(&id).unwrap();
                let key = request.key.unwrap();
                if self.connection.head_sent(key) == Some(false) {
                    self.connection.send_head(key, b"\x88", false);
                }
                request.response.extend_from_slice(&bytes);
                self.connection.send_bytes(key, Bytes::from(bytes));
                if more {
                    return;
                }
            }
            Step::Parts { index, len, part, fails_after } => {
                self.respond_in_parts(index, len, part, fails_after)
            }
            Step::Finish { index, trailers } => self.finish_response(index, trailers),
            Step::Arrive { len } => self.arrive(len),
        }
        self.receive_output();
    }

    fn send_body(&mut self, index: usize, len: usize, padding: u8, end: bool) {
        let open = |request: &Request| !request.body_ended && !request.cancelled;
        let Some(id) = self.pick_request(index, open) else { return };
        let mut payload = self.bytes(len);
        let request = self.requests.get_mut(&id).unwrap();
        request.body.extend_from_slice(&payload);
        request.body_ended = end;
        let mut flags = if end { frame::END_STREAM } else { 0 };
        if padding.is_multiple_of(3) {
            flags |= frame::PADDED;
            payload.insert(0, padding);
            payload.extend(std::iter::repeat_n(0, usize::from(padding)));
        }
        put(&mut self.to_server, frame::DATA, flags, id, &payload);
        // The model does not track the client's send window, so deliver the frame now. The server consumes it at once,
        // and one small frame always fits into the window. Several undelivered frames could exceed it.
        self.arrive(usize::MAX);
    }

    fn change_initial_window(&mut self, size: u32) {
        // Receive the pending output first, because the server has sent it under the old window size.
        self.receive_output();
        let mut setting = frame::SETTINGS_INITIAL_WINDOW_SIZE.to_be_bytes().to_vec();
        setting.extend_from_slice(&size.to_be_bytes());
        put(&mut self.to_server, frame::SETTINGS, 0, 0, &setting);
        for request in self.requests.values_mut() {
            request.window += i64::from(size) - self.initial_window;
        }
        self.initial_window = i64::from(size);
        // Deliver the setting now, because the server cannot respect a smaller window before it has received it.
        self.arrive(usize::MAX);
    }

    fn respond_in_parts(
        &mut self,
        index: usize,
        len: usize,
        part: usize,
        fails_after: Option<usize>,
    ) {
        let open = |request: &Request| request.key.is_some() && !request.response_ended;
        let Some(id) = self.pick_request(index, open) else { return };
        let bytes = self.bytes(len);
        let request = self.requests.get_mut(&id).unwrap();
        let key = request.key.unwrap();
        request.response.extend_from_slice(&bytes);
        (request.may_fail, request.response_ended) = (fails_after.is_some(), true);
        if self.connection.head_sent(key) == Some(false) {
            self.connection.send_head(key, b"\x88", false);
        }
        let parts = SplitMessage { remaining: bytes.into(), part, fails_after };
        self.connection.send_parts(key, PendingParts::new(Box::new(parts), len));
    }

    fn finish_response(&mut self, index: usize, trailers: bool) {
        let open = |request: &Request| request.key.is_some() && !request.response_ended;
        let Some(id) = self.pick_request(index, open) else { return };
        let request = self.requests.get_mut(&id).unwrap();
        request.response_ended = true;
        let key = request.key.unwrap();
        let end = if trailers {
            ResponseEnd::Trailers(b"\x00\x01a\x01b"[..].into())
        } else {
            ResponseEnd::NoTrailers
        };
        if self.connection.head_sent(key) == Some(false) {
            self.connection.send_head(key, b"\x88", false);
        }
        self.connection.finish(key, end);
    }

    fn arrive(&mut self, len: usize) {
        let len = len.min(self.to_server.len());
        self.arrived.extend_from_slice(&self.to_server[..len]);
        self.input_bytes.extend_from_slice(&self.to_server[..len]);
        self.to_server.drain(..len);
        while let Some(event) =
            self.connection.next(&mut self.arrived).expect("the client sends only valid frames")
        {
            match event {
                Event::Head { key, end } => {
                    let request = self.requests.get_mut(&key.id).unwrap();
                    (request.key, request.body_end_received) = (Some(key), end);
                }
                Event::Data { key, data, end } => {
                    let request = self.requests.get_mut(&key.id).unwrap();
                    request.received_body.extend_from_slice(&data);
                    request.body_end_received = end;
                    self.connection.consume(key, data.len());
                }
                Event::Trailers { key } => {
                    self.requests.get_mut(&key.id).unwrap().body_end_received = true
                }
            }
        }
        self.receive_output();
    }

    /// Receives the output of the server, and removes closed streams.
    fn receive_output(&mut self) {
        loop {
            self.connection.fill_output();
            let bytes = output(&mut self.connection);
            if bytes.is_empty() && !self.connection.needs_part() {
                break;
            }
            self.from_server.extend_from_slice(&bytes);
            self.produce_part();
        }
        while let Some(head) = FrameHead::read(&self.from_server) {
            let frame_len = frame::FRAME_HEAD_LEN + head.len;
            // The default maximum frame size of HTTP/2.
            assert!(head.len <= 16_384);
            if self.from_server.len() < frame_len {
                break;
            }
            self.from_server.advance(frame::FRAME_HEAD_LEN);
            let payload = self.from_server.split_to(head.len);
            self.receive_frame_from_server(head, &payload);
        }
        // Drain the closed streams. The assertion only checks that the count of sent bytes is plausible.
        while let Some(closed) = self.connection.next_closed() {
            assert!(closed.data.0 < 1 << 30);
        }
        // A closed stream accepts no response data, and the rest of its request is dropped.
        for request in self.requests.values_mut() {
            let is_closed = request.key.is_some_and(|key| self.connection.stream(key).is_none());
            request.response_ended |= is_closed;
            request.closed_early |= is_closed && !request.body_end_received;
        }
    }

    /// Produces the next part of a pending `SplitMessage`, as the connection's task does in a real server.
    fn produce_part(&mut self) {
        let Some((key, parts)) = self.connection.next_pending_parts() else { return };
        let mut part = Buffer::default();
        match parts.next(&mut part) {
            Ok(parts) => {
                let last = parts.is_none();
                self.connection.send_part(key, part, parts);
                if last {
                    self.connection.finish(key, ResponseEnd::NoTrailers);
                }
            }
            Err(_) => self.connection.reset(key, Reason::INTERNAL_ERROR),
        }
    }

    fn receive_frame_from_server(&mut self, head: FrameHead, payload: &[u8]) {
        match head.kind {
            frame::DATA => {
                let len = i64::try_from(payload.len()).unwrap();
                self.window -= len;
                let request = self.requests.get_mut(&head.id).unwrap();
                request.window -= len;
                assert!(
                    len == 0 || (self.window >= 0 && request.window >= 0),
                    "the server exceeded a flow-control window"
                );
                assert!(!request.response_end_received, "the server sent a frame after END_STREAM");
                request.received_response.extend_from_slice(payload);
                request.response_end_received = head.has(frame::END_STREAM);
            }
            frame::HEADERS => {
                let request = self.requests.get_mut(&head.id).unwrap();
                assert!(!request.response_end_received, "the server sent a frame after END_STREAM");
                request.response_end_received = head.has(frame::END_STREAM);
            }
            frame::RST_STREAM => {
                let request = self.requests.get_mut(&head.id).unwrap();
                let reason = frame::read_u32(payload);
                // The permitted error codes are 2 (INTERNAL_ERROR) for a response that fails, 5 (STREAM_CLOSED), and
                // 0 (NO_ERROR) after a complete response. The server sends NO_ERROR if the number of half-closed
                // streams exceeds a limit, which can be low in this test.
                let expected =
                    request.may_fail && reason == 2 || request.response_end_received && reason == 0;
                assert!(expected || reason == 5, "unexpected reset with the error code {reason}");
                request.cancelled = true;
            }
            frame::GOAWAY => panic!("the server sent an unexpected GOAWAY"),
            _ => {}
        }
    }

    /// Opens the server's send windows, ends all responses, and checks the data that each side has received.
    fn finish(mut self) {
        self.arrive(usize::MAX);
        self.step(&Step::InitialWindow { size: 1 << 24 });
        self.step(&Step::WidenConnection { by: 1 << 24 });
        self.arrive(usize::MAX);
        let ids: Vec<u32> = self.requests.keys().copied().collect();
        for _ in &ids {
            self.step(&Step::Finish { index: 0, trailers: true });
        }
        for (id, request) in &self.requests {
            assert!(request.key.is_some(), "{id}: the server received the headers");
            let in_order = request.response.starts_with(&request.received_response);
            assert!(in_order, "{id}: the response arrives in order");
            assert!(
                request.body.starts_with(&request.received_body),
                "{id}: the request body arrives in order"
            );
            if !request.cancelled {
                assert_eq!(
                    request.received_response, request.response,
                    "{id}: the response is complete"
                );
                assert!(request.response_end_received, "{id}: the client received END_STREAM");
            }
            if !request.cancelled && !request.closed_early {
                assert_eq!(
                    request.received_body, request.body,
                    "{id}: the request body is complete"
                );
                assert_eq!(
                    request.body_end_received, request.body_ended,
                    "{id}: the server receives END_STREAM exactly if the client sent it"
                );
            }
        }
        assert_eq!(self.connection.streams_len(), 0);
        assert_eq!(self.connection.queued(), 0);
    }
}

/// Appends a frame for the stream `id` to `out`. The id 0 means the whole connection.
fn put(out: &mut Vec<u8>, kind: u8, flags: u8, id: u32, payload: &[u8]) {
    out.extend_from_slice(&FrameHead { len: payload.len(), kind, flags, id }.bytes());
    out.extend_from_slice(payload);
}

proptest! {
    #[test]
    fn bodies_arrive_complete_and_in_order_in_random_scenarios(
        steps in prop::collection::vec(step(), 1..120),
        limits_seed in any::<u64>(),
    ) {
        // All limits have random values until this guard is dropped.
        let _limits = ::limits::draw(limits_seed);
        let mut scenario = Scenario::new();
        for step in &steps {
            scenario.step(step);
        }
        scenario.finish();
    }

    #[test]
    fn input_can_be_split_anywhere(steps in prop::collection::vec(step(), 1..40), cut in 1..50_usize) {
        let mut scenario = Scenario::new();
        for step in &steps {
            scenario.step(step);
        }
        scenario.arrive(usize::MAX);
        prop_assert_eq!(read_in_pieces(&scenario.input_bytes, usize::MAX), read_in_pieces(&scenario.input_bytes, cut));
    }
}

/// Returns the events and the output of a connection that reads `len` bytes at a time.
fn read_in_pieces(input_bytes: &[u8], len: usize) -> (Vec<String>, Vec<u8>) {
    let options = Options { concurrent_streams_max: 5, ..Options::default() };
    let mut connection = Connection::<SentBytes>::new(Arc::new(options), Instant::now());
    let (mut input, mut events) = (BytesMut::new(), Vec::new());
    for piece in input_bytes.chunks(len) {
        input.extend_from_slice(piece);
        while let Ok(Some(event)) = connection.next(&mut input) {
            events.push(format!("{event:?}"));
        }
    }
    (events, output(&mut connection))
}

/// Removes and returns up to eight slices of the output. Call it repeatedly to get the whole output.
fn output(connection: &mut Connection<SentBytes>) -> Vec<u8> {
    let mut slices = [IoSlice::new(&[]); 8];
    let slice_count = connection.out.slices(&mut slices);
    let bytes: Vec<u8> = slices[..slice_count].iter().flat_map(|slice| slice.to_vec()).collect();
    connection.out.advance(bytes.len());
    bytes
}
