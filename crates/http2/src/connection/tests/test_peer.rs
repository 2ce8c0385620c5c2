//! The server's side of a connection, for tests that pass single frames to it.

use super::{SentBytes, output, put};
use crate::connection::{Connection, Event};
use crate::error::{Reason, Violation};
use crate::frame::{self, FrameHead};
use crate::options::Options;
use crate::streams::Key;
use bytes::{Buf as _, BytesMut};
use grpc::PREFACE;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The server's side of a connection. The test acts as the client.
///
/// `request`, `data`, `widen` and the methods whose names start with `receive` pass frames of the client to the server.
/// `sent` and `frames` return the frames of the server. `id` is a stream id, or 0 for the whole connection, except in
/// `receive_setting`.
pub(super) struct TestConnection {
    pub(super) connection: Connection<SentBytes>,
    /// The time at which the connection was created.
    pub(super) start: Instant,
}

/// The header block of a minimal request, as indexes into HPACK's static table: `:method: POST`, `:scheme: http` and
/// `:path: /`.
pub(super) const REQUEST: &[u8] = b"\x83\x86\x84";

/// A frame to the client: its type, its stream, and its payload.
pub(super) type Sent = (u8, u32, Vec<u8>);

impl TestConnection {
    /// Returns a connection that has completed the handshake, and has no pending output.
    pub(super) fn new(options: Options) -> Self {
        let start = Instant::now();
        let mut peer = Self { connection: Connection::new(Arc::new(options), start), start };
        peer.receive(PREFACE).expect("a valid start");
        peer.receive_frame(frame::SETTINGS, 0, 0, b"").expect("valid settings");
        peer.receive_frame(frame::SETTINGS, frame::ACK, 0, b"").expect("an acknowledgement");
        peer.sent();
        peer
    }

    pub(super) fn receive(&mut self, bytes: &[u8]) -> Result<Vec<Event>, Violation> {
        let (mut input, mut events) = (BytesMut::from(bytes), Vec::new());
        while let Some(event) = self.connection.next(&mut input)? {
            events.push(event);
        }
        assert!(input.is_empty(), "the connection consumes all complete frames");
        Ok(events)
    }

    pub(super) fn receive_frame(
        &mut self,
        kind: u8,
        flags: u8,
        id: u32,
        payload: &[u8],
    ) -> Result<Vec<Event>, Violation> {
        let mut bytes = Vec::new();
        put(&mut bytes, kind, flags, id, payload);
        self.receive(&bytes)
    }

    /// Receives the header fields of a request whose body is still to come, and returns the key of its stream.
    pub(super) fn request(&mut self, id: u32) -> Key {
        let events = self.receive_frame(frame::HEADERS, frame::END_HEADERS, id, REQUEST);
        match events.expect("a valid request")[..] {
            [Event::Head { key, end: false }] => key,
            ref other => panic!("{other:?}"),
        }
    }

    /// Receives the header fields of a request, and sends a complete response before the request's body has ended. The
    /// byte 0x88 is HPACK for `:status: 200`.
    pub(super) fn respond_early(&mut self, id: u32) {
        let key = self.request(id);
        self.connection.send_head(key, b"\x88", true);
    }

    /// Receives a DATA frame of `len` bytes, for example on a closed stream, and asserts that the connection drops it.
    pub(super) fn data(&mut self, id: u32, len: usize) {
        let events = self.receive_frame(frame::DATA, 0, id, &vec![0; len]).expect("valid DATA");
        assert!(events.is_empty(), "the connection drops the data without an event");
    }

    /// Receives SETTINGS with one value.
    pub(super) fn receive_setting(&mut self, id: u16, value: u32) {
        let payload = [&id.to_be_bytes()[..], &value.to_be_bytes()].concat();
        self.receive_frame(frame::SETTINGS, 0, 0, &payload).expect("a valid setting");
    }

    /// Receives a `WINDOW_UPDATE` frame that allows the server to send `by` more bytes.
    pub(super) fn widen(&mut self, id: u32, by: u32) {
        let payload = by.to_be_bytes();
        self.receive_frame(frame::WINDOW_UPDATE, 0, id, &payload).expect("a valid window");
    }

    /// Sets the clock to `time` after `start`, and handles the timeouts that are due.
    pub(super) fn advance_to(&mut self, time: Duration) {
        self.connection.set_now(self.start + time);
        self.connection.handle_timeouts().expect("the client has missed no deadline");
    }

    /// Returns the frames that were sent since the last call, except for `WINDOW_UPDATE` frames.
    pub(super) fn sent(&mut self) -> Vec<Sent> {
        let mut frames = self.frames();
        frames.retain(|(head, _)| head.kind != frame::WINDOW_UPDATE);
        frames.into_iter().map(|(head, payload)| (head.kind, head.id, payload)).collect()
    }

    /// Returns all frames that were sent since the last call.
    pub(super) fn frames(&mut self) -> Vec<(FrameHead, Vec<u8>)> {
        let (mut bytes, mut frames) = (BytesMut::new(), Vec::new());
        while !self.connection.out.is_empty() {
            bytes.extend_from_slice(&output(&mut self.connection));
        }
        while let Some(head) = FrameHead::read(&bytes) {
            bytes.advance(frame::FRAME_HEAD_LEN);
            frames.push((head, bytes.split_to(head.len).to_vec()));
        }
        frames
    }
}

/// Returns the expected `RST_STREAM` frame for a stream.
pub(super) fn reset(id: u32, reason: Reason) -> Sent {
    (frame::RST_STREAM, id, reason.0.to_be_bytes().to_vec())
}
