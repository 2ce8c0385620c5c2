//! The state machine of an HTTP/2 connection, without I/O: its input is bytes and the time, its
//! output is events and bytes.
//!
//! [`Connection`] implements frames, streams, windows and the other rules of RFC 9113. It does not
//! depend on sockets, tasks or gRPC. The driver calls [`Connection::next`] with received bytes
//! until there is no event, sends the bytes in [`Connection::out`], and gets the closed streams
//! from [`Connection::next_closed`].
//!
//! - After a `Violation`, input is ignored. The driver sends the GOAWAY and closes the connection.
//! - `next_closed` returns each stream that an [`Event::Head`] has announced exactly once.
//! - The memory for a client is limited. Header fields have a maximum size, and the flow-control
//!   windows limit the bodies. The replies to frames are limited by the size of the output: while
//!   it is full, the driver reads no frames.

mod closing;
mod flood;
mod headers;
mod receive;
mod send;
mod shutdown;
mod timeouts;
mod wide_windows;

#[cfg(test)]
mod tests;

pub(crate) use timeouts::MissedDeadline;

use crate::buffer::Buffer;
use crate::error::{Reason, Violation};
use crate::flow::{ReceiveWindow, SendWindow, WINDOW_DEFAULT};
use crate::frame::{self, FrameHead};
use crate::hpack::decode::Decoder;
use crate::hpack::fields::Fields;
use crate::options::Options;
use crate::streams::{Key, Stream, Streams};
use bytes::{Buf as _, Bytes, BytesMut};
use closing::ClosingStreams;
use flood::{Flood, RAPID_RESET_TIME};
use grpc::PREFACE;
use headers::HeaderBlock;
use shutdown::Shutdown;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};
use timeouts::Timeouts;

/// The state of a connection. `T` is the data that the driver stores for each stream.
#[derive(Debug)]
pub(crate) struct Connection<T> {
    options: Arc<Options>,
    /// The fields of the last `Head` or `Trailers` event.
    pub(crate) fields: Fields,
    /// Bytes to be sent.
    pub(crate) out: Buffer,
    streams: Streams<T>,
    /// The greatest stream id that the client has used, except for requests that arrived after the final GOAWAY.
    last_id: u32,
    phase: Phase,
    decoder: Decoder,
    /// The received part of an incomplete header block.
    block: Option<HeaderBlock>,
    receive_window: ReceiveWindow,
    send_window: SendWindow,
    peer_settings: PeerSettings,
    /// Streams with queued data and an open send window, in the order in which they send.
    sendable: VecDeque<Key>,
    /// Streams that need the next part of their response. Their queues are empty, and the rest of
    /// the response does not exist yet, because it is produced in parts while the client reads it.
    unproduced: VecDeque<Key>,
    /// Bytes in the queues of all streams.
    queued: usize,
    closed_streams: Vec<ClosedStream<T>>,
    closing: ClosingStreams,
    timeouts: Timeouts,
    shutdown: Shutdown,
    flood: Flood,
    credit: wide_windows::Credit,
    /// See [`Connection::set_now`].
    now: Instant,
}

/// The data that the driver stores for a stream.
pub(crate) trait StreamData: Default {
    /// Records that `bytes` bytes were queued as one part of a message that is produced part by part.
    /// Messages that are queued whole do not cause this call.
    fn queued(&mut self, bytes: usize);

    /// Records that `bytes` bytes of the response body were added to the output, directly or from the stream's queue.
    fn sent(&mut self, bytes: usize);
}

/// An event for the driver.
#[derive(Debug)]
pub(crate) enum Event {
    /// A new request. Its header fields are in `fields`.
    Head {
        key: Key,
        /// The request has no body.
        end: bool,
    },
    /// A part of a body. After the data was consumed, the driver calls [`Connection::consume`] to
    /// reopen the windows.
    Data { key: Key, data: Bytes, end: bool },
    /// The end of a body. Its trailers are in `fields`.
    Trailers { key: Key },
}

/// A closed stream.
#[derive(Debug)]
pub(crate) struct ClosedStream<T> {
    pub(crate) data: T,
    /// The reason of the reset, by either side. None if the response was complete.
    pub(crate) reset: Option<Reason>,
}

/// The progress of the connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// The client must send its preface.
    Preface,
    /// The client must send its first SETTINGS.
    Settings,
    Open,
    /// The client has violated the protocol. Further input is ignored.
    Failed,
}

/// The client's SETTINGS, and whether the server has announced the size of its HPACK table.
#[derive(Debug)]
struct PeerSettings {
    initial_window: u32,
    frame_bytes_max: usize,
    /// The client has reduced the size of the dynamic table (SETTINGS_HEADER_TABLE_SIZE). So the
    /// next header block must start with the size that the server will use (RFC 7541, section 4.2).
    /// It is 0, because the server's encoder does not use the table.
    must_announce_unused_table: bool,
    /// The size 0 was announced. It never changes, so there is no second announcement.
    unused_table_announced: bool,
}

impl<T: StreamData> Connection<T> {
    pub(crate) fn new(options: Arc<Options>, now: Instant) -> Self {
        let mut connection = Self {
            fields: Fields::new(options.header_list_bytes_max),
            out: Buffer::default(),
            streams: Streams::new(),
            last_id: 0,
            phase: Phase::Preface,
            decoder: Decoder::new(options.names),
            block: None,
            receive_window: ReceiveWindow::new(options.connection_window.max(WINDOW_DEFAULT)),
            send_window: SendWindow::new(WINDOW_DEFAULT),
            peer_settings: PeerSettings {
                initial_window: WINDOW_DEFAULT,
                frame_bytes_max: frame::FRAME_BYTES_MIN as usize,
                must_announce_unused_table: false,
                unused_table_announced: false,
            },
            sendable: VecDeque::new(),
            unproduced: VecDeque::new(),
            queued: 0,
            closed_streams: Vec::new(),
            closing: ClosingStreams::default(),
            timeouts: Timeouts::new(&options, now),
            shutdown: Shutdown::default(),
            credit: wide_windows::Credit::default(),
            flood: Flood::new(&options, now),
            now,
            options,
        };
        connection.send_settings();
        connection
    }

    /// Sends SETTINGS, and a WINDOW_UPDATE for the window of the connection, for which there is no
    /// setting.
    fn send_settings(&mut self) {
        let options = &self.options;
        let mut settings = Vec::with_capacity(4);
        if options.concurrent_streams_max != u32::MAX {
            settings.push((frame::SETTINGS_MAX_CONCURRENT_STREAMS, options.concurrent_streams_max));
        }
        settings.push((frame::SETTINGS_INITIAL_WINDOW_SIZE, options.stream_window));
        let frame_bytes_max = self.frame_bytes_max();
        if frame_bytes_max != frame::FRAME_BYTES_MIN {
            settings.push((frame::SETTINGS_MAX_FRAME_SIZE, frame_bytes_max));
        }
        settings.push((frame::SETTINGS_MAX_HEADER_LIST_SIZE, options.header_list_bytes_max));
        let len = settings.len() * frame::SETTING_LEN;
        self.put_frame(FrameHead { len, kind: frame::SETTINGS, flags: 0, id: 0 });
        for (id, value) in settings {
            self.out.put_slice(&id.to_be_bytes());
            self.out.put_slice(&value.to_be_bytes());
        }
        let increment = self.options.connection_window.saturating_sub(WINDOW_DEFAULT);
        if increment > 0 {
            self.put_window_update(0, increment);
        }
    }

    /// Returns the next event in `input`, and removes the processed bytes.
    pub(crate) fn next(&mut self, input: &mut BytesMut) -> Result<Option<Event>, Violation> {
        let result = self.step(input);
        if let Err(violation) = result {
            self.fail(violation);
        }
        result
    }

    fn step(&mut self, input: &mut BytesMut) -> Result<Option<Event>, Violation> {
        if self.phase == Phase::Failed {
            input.clear();
            return Ok(None);
        }
        if self.phase == Phase::Preface {
            let len = input.len().min(PREFACE.len());
            if input[..len] != PREFACE[..len] {
                return Err(Violation::protocol("invalid HTTP/2 connection preface"));
            }
            if len < PREFACE.len() {
                return Ok(None);
            }
            input.advance(len);
            self.phase = Phase::Settings;
        }
        while let Some(head) = FrameHead::read(input) {
            if head.len > self.frame_bytes_max() as usize {
                return Err(Violation::frame_size("a frame exceeds MAX_FRAME_SIZE"));
            }
            if input.len() < frame::FRAME_HEAD_LEN + head.len {
                return Ok(None);
            }
            self.timeouts.frame_received(self.now);
            if let Some(event) = self.frame(head, input)? {
                return Ok(Some(event));
            }
        }
        Ok(None)
    }

    /// Returns the number of missing bytes of the frame at the start of `input`, at least one.
    pub(crate) fn missing_bytes(&self, input: &[u8]) -> usize {
        let len = FrameHead::read(input).map_or(0, |head| head.len);
        let frame_len = frame::FRAME_HEAD_LEN + len.min(self.frame_bytes_max() as usize);
        frame_len.saturating_sub(input.len()).max(1)
    }

    fn frame_bytes_max(&self) -> u32 {
        self.options.frame_bytes_max.clamp(frame::FRAME_BYTES_MIN, frame::FRAME_BYTES_MAX)
    }

    /// Sets the current time, at the start of each run of the driver and after each read.
    pub(crate) fn set_now(&mut self, now: Instant) {
        self.now = now;
    }

    /// Returns the time that was set last.
    pub(crate) fn now(&self) -> Instant {
        self.now
    }

    pub(crate) fn stream(&self, key: Key) -> Option<&Stream<T>> {
        self.streams.get(key)
    }

    /// Returns the driver's data for an open stream.
    pub(crate) fn stream_data(&mut self, key: Key) -> Option<&mut T> {
        self.streams.get_mut(key).map(|stream| &mut stream.driver_state)
    }

    /// Records the timeout of a call, so that its cancellation by the client does not count as a
    /// rapid reset.
    pub(crate) fn set_timeout(&mut self, key: Key, timeout: Duration) {
        if let Some(stream) = self.streams.get_mut(key) {
            // The client cancels the call when its timeout expires. It started the timeout before
            // the request arrived here, so less than `timeout` remains. As a margin for this delay,
            // a cancellation counts as a rapid reset only in the first half of the timeout.
            stream.rapid_until =
                stream.rapid_until.min(self.now + RAPID_RESET_TIME.get().min(timeout / 2));
        }
    }

    pub(crate) fn streams_len(&self) -> usize {
        self.streams.len()
    }

    /// Returns the number of bytes in the queues of all streams.
    pub(crate) fn queued(&self) -> usize {
        self.queued
    }

    /// Returns one of the closed streams that were not returned yet.
    pub(crate) fn next_closed(&mut self) -> Option<ClosedStream<T>> {
        self.closed_streams.pop()
    }

    /// Closes all streams, because the transport is closed.
    pub(crate) fn close_all(&mut self) {
        for key in self.streams.keys() {
            self.remove(key, Some(Reason::CANCEL));
        }
    }

    /// Records that `len` bytes of a body were consumed. This can reopen the receive windows of the
    /// stream and of the connection.
    pub(crate) fn consume(&mut self, key: Key, len: usize) {
        let Some(stream) = self.streams.get_mut(key) else { return };
        let len = len.min(stream.unconsumed);
        stream.unconsumed -= len;
        self.reopen_connection_window(len);
        self.reopen_stream_window(key, len);
    }

    /// Records that `len` bytes of a body were consumed, but can reopen only the window of the
    /// connection. The driver calls [`Connection::reopen_stream_window`] later. `len` must not
    /// exceed the stream's unconsumed bytes.
    pub(crate) fn consume_connection_window(&mut self, key: Key, len: usize) {
        let Some(stream) = self.streams.get_mut(key) else { return };
        stream.unconsumed -= len;
        self.reopen_connection_window(len);
    }

    /// Reopens the window of a stream for `len` consumed bytes.
    pub(crate) fn reopen_stream_window(&mut self, key: Key, len: usize) {
        let Some(stream) = self.streams.get_mut(key) else { return };
        // After END_STREAM, the client needs no window.
        let update = if stream.request_ended { None } else { stream.receive_window.consume(len) };
        if let Some(increment) = update {
            self.put_window_update(key.id, increment);
        }
    }

    /// Lets the client send `size` bytes on a stream without waiting for the server.
    pub(crate) fn enlarge_stream_window(&mut self, key: Key, size: usize) {
        let stream = self.streams.get_mut(key).filter(|stream| !stream.request_ended);
        if let Some(increment) = stream.and_then(|stream| stream.receive_window.enlarge(size)) {
            self.put_window_update(key.id, increment);
        }
    }

    fn reopen_connection_window(&mut self, len: usize) {
        if let Some(increment) = self.receive_window.consume(len) {
            self.put_window_update(0, increment);
        }
    }

    /// Closes a stream, and stores it for `next_closed`.
    fn remove(&mut self, key: Key, reset: Option<Reason>) {
        let stream = self.streams.remove(key).expect("the caller has found it");
        self.queued -= stream.queued;
        self.reopen_connection_window(stream.unconsumed);
        // The client may still send frames of an incomplete request.
        match reset {
            _ if stream.request_ended => {}
            Some(_) => self.closing.add_reset(key.id),
            None => self.half_close(key.id, stream.receive_window),
        }
        self.closed_streams.push(ClosedStream { data: stream.driver_state, reset });
        if self.streams.is_empty() {
            self.timeouts.last_call_ended(self.now);
        }
    }

    /// Closes a stream with an RST_STREAM.
    pub(crate) fn reset(&mut self, key: Key, reason: Reason) {
        if self.streams.get(key).is_some() {
            self.put_reset(key.id, reason);
            self.remove(key, Some(reason));
        }
    }

    /// Ends the connection with a GOAWAY that contains the reason. The driver must still send it.
    pub(crate) fn fail(&mut self, violation: Violation) {
        tracing::debug!(reason = %violation.reason, what = violation.description, "HTTP/2 connection error");
        self.phase = Phase::Failed;
        self.put_go_away(self.last_id, violation.reason, violation.description.as_bytes());
    }

    fn put_frame(&mut self, head: FrameHead) {
        self.out.put_slice(&head.bytes());
    }

    fn put_u32_frame(&mut self, kind: u8, id: u32, number: u32) {
        let mut bytes = [0; frame::FRAME_HEAD_LEN + 4];
        bytes[..frame::FRAME_HEAD_LEN]
            .copy_from_slice(&FrameHead { len: 4, kind, flags: 0, id }.bytes());
        bytes[frame::FRAME_HEAD_LEN..].copy_from_slice(&number.to_be_bytes());
        self.out.put_slice(&bytes);
    }

    fn put_window_update(&mut self, id: u32, increment: u32) {
        self.put_u32_frame(frame::WINDOW_UPDATE, id, increment);
    }

    fn put_reset(&mut self, id: u32, reason: Reason) {
        self.put_u32_frame(frame::RST_STREAM, id, reason.0);
    }

    fn put_ping(&mut self, flags: u8, data: [u8; 8]) {
        self.put_frame(FrameHead { len: data.len(), kind: frame::PING, flags, id: 0 });
        self.out.put_slice(&data);
    }

    fn put_go_away(&mut self, last_id: u32, reason: Reason, debug: &[u8]) {
        self.put_frame(FrameHead { len: 8 + debug.len(), kind: frame::GOAWAY, flags: 0, id: 0 });
        self.out.put_slice(&last_id.to_be_bytes());
        self.out.put_slice(&reason.0.to_be_bytes());
        self.out.put_slice(debug);
    }
}
