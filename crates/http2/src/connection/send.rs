//! Frames to the client: header blocks and DATA, with queues for data that exceeds the windows.
//!
//! - Data is written to the output directly if it fits into the windows and into one frame, the stream's queue is
//!   empty, and the output is not full. All other data is queued.
//! - Streams with queued data send one frame each, in rotation.
//! - A large message can be produced in parts. The next part is produced when the stream's queue is empty and the
//!   output has space. So only one part is in memory, even if the windows are large.
//! - The output has a limited size. Additional data stays in the queues, and is dropped if its
//!   stream is reset.

use super::{Connection, StreamData};
use crate::buffer::Buffer;
use crate::frame::{self, FrameHead};
use crate::hpack::encode;
use crate::streams::{Key, PendingParts, ResponseEnd, Stream};
use bytes::Bytes;

impl<T: StreamData> Connection<T> {
    /// Sends the header block of a response. `end` means that the response has no body.
    pub(crate) fn send_head(&mut self, key: Key, block: &[u8], end: bool) {
        let Some(stream) = self.streams.get_mut(key) else { return };
        debug_assert!(!stream.head_sent, "the headers must be sent only once");
        stream.head_sent = true;
        self.put_block(key.id, block, end);
        if end {
            self.response_ended(key);
        }
    }

    /// Sends "100 Continue" to a client that waits for it before it sends the body.
    pub(crate) fn send_continue(&mut self, key: Key) {
        let mut block = Vec::new();
        encode::field(&mut block, b":status", b"100");
        self.put_block(key.id, &block, false);
    }

    /// Returns true if the header block of the response was sent, or `None` if the stream is closed.
    pub(crate) fn head_sent(&self, key: Key) -> Option<bool> {
        self.streams.get(key).map(|stream| stream.head_sent)
    }

    /// Sends `len` bytes of data, which `write` appends to a buffer.
    pub(crate) fn send_data(&mut self, key: Key, len: usize, write: impl FnOnce(&mut Buffer)) {
        let window = self.send_window.available().min(self.peer_settings.frame_bytes_max);
        let is_output_full = self.is_output_full();
        let Some(stream) = self.streams.get_mut(key) else { return };
        debug_assert!(stream.end == ResponseEnd::Open, "the response must still be open");
        if stream.queue.is_empty()
            && !is_output_full
            && len <= window.min(stream.send_window.available())
        {
            stream.send_window.send(len);
            self.send_window.send(len);
            stream.driver_state.sent(len);
            self.put_frame(FrameHead { len, kind: frame::DATA, flags: 0, id: key.id });
            let before = self.out.len();
            write(&mut self.out);
            assert_eq!(self.out.len() - before, len, "`write` must append `len` bytes");
            self.record_progress();
            return;
        }
        let mut buffer = Buffer::with_capacity(len.min(QUEUE_CAPACITY_MAX));
        write(&mut buffer);
        assert_eq!(buffer.len(), len, "`write` must append `len` bytes");
        buffer.drain_into(&mut stream.queue);
        stream.queued += len;
        self.queued += len;
        self.schedule(key);
    }

    /// Sends a message in parts, which must be the last message of the stream.
    pub(crate) fn send_parts(&mut self, key: Key, pending_parts: PendingParts) {
        let Some(stream) = self.streams.get_mut(key) else { return };
        debug_assert!(stream.end == ResponseEnd::Open, "the response must still be open");
        stream.pending_parts = Some(pending_parts);
        self.schedule(key);
    }

    /// Returns true if a stream waits for the next part of its message, and the output has space for it.
    pub(crate) fn needs_part(&self) -> bool {
        !self.unproduced.is_empty() && self.out.len() < OUTPUT_FILL_BYTES.get()
    }

    /// Returns the message whose next part is to be produced. Pass that part to
    /// [`Connection::send_part`].
    pub(crate) fn next_pending_parts(&mut self) -> Option<(Key, PendingParts)> {
        while let Some(key) = self.unproduced.pop_front() {
            let Some(stream) = self.streams.get_mut(key) else { continue };
            stream.is_scheduled = false;
            let pending_parts = stream.pending_parts.take();
            return Some((key, pending_parts.expect("a part is needed only if there are more")));
        }
        None
    }

    /// Sends a part of a message. `pending_parts` contains the remaining parts.
    pub(crate) fn send_part(
        &mut self,
        key: Key,
        part: Buffer,
        pending_parts: Option<PendingParts>,
    ) {
        let Some(stream) = self.streams.get_mut(key) else { return };
        stream.driver_state.queued(part.len());
        stream.queued += part.len();
        self.queued += part.len();
        part.drain_into(&mut stream.queue);
        stream.pending_parts = pending_parts;
        self.schedule(key);
    }

    /// Ends the response after all data that was sent before. The stream must have no pending parts, or the message
    /// would be truncated: see [`Connection::is_open`].
    pub(crate) fn finish(&mut self, key: Key, end: ResponseEnd) {
        let Some(stream) = self.streams.get_mut(key) else { return };
        debug_assert!(stream.end == ResponseEnd::Open, "a response must end only once");
        if !stream.queue.is_empty() {
            stream.end = end;
        } else if let ResponseEnd::Trailers(block) = end {
            self.finish_now(key, &block);
        } else {
            let flags = frame::END_STREAM;
            self.put_frame(FrameHead { len: 0, kind: frame::DATA, flags, id: key.id });
            self.response_ended(key);
        }
    }

    /// Sends trailers immediately. The stream must have no queued data.
    pub(crate) fn finish_now(&mut self, key: Key, trailers: &[u8]) {
        self.put_block(key.id, trailers, true);
        self.response_ended(key);
    }

    /// Returns true if the response has started and has data that was not sent yet.
    pub(crate) fn has_unsent_data(&self, key: Key) -> bool {
        let has_data =
            |stream: &Stream<T>| !stream.queue.is_empty() || stream.pending_parts.is_some();
        self.streams.get(key).is_some_and(|stream| stream.head_sent && has_data(stream))
    }

    /// Returns true if the stream accepts more data: it exists, the response has not ended, and no parts are pending.
    pub(crate) fn is_open(&self, key: Key) -> bool {
        let is_open =
            |stream: &Stream<T>| stream.end == ResponseEnd::Open && stream.pending_parts.is_none();
        self.streams.get(key).is_some_and(is_open)
    }

    /// Returns true if the stream exists and its queue is empty. Ignores parts that are not produced yet.
    pub(crate) fn has_empty_queue(&self, key: Key) -> bool {
        self.streams.get(key).is_some_and(|stream| stream.queue.is_empty())
    }

    /// Returns true if the output has reached its limit.
    pub(crate) fn is_output_full(&self) -> bool {
        self.out.len() >= OUTPUT_BYTES_MAX.get()
    }

    /// Moves queued data to the output, up to the flow-control windows and up to the fill limit of
    /// the output.
    pub(crate) fn fill_output(&mut self) {
        while !self.sendable.is_empty()
            && self.send_window.available() > 0
            && self.out.len() < OUTPUT_FILL_BYTES.get()
        {
            let key = self.sendable.pop_front().expect("it is not empty");
            let Some(stream) = self.streams.get_mut(key) else { continue };
            stream.is_scheduled = false;
            let len = (stream.queued)
                .min(stream.send_window.available())
                .min(self.send_window.available())
                .min(self.peer_settings.frame_bytes_max);
            if len == 0 {
                continue;
            }
            stream.send_window.send(len);
            self.send_window.send(len);
            stream.driver_state.sent(len);
            stream.queued -= len;
            self.queued -= len;
            let ends_stream = stream.queued == 0 && stream.end == ResponseEnd::NoTrailers;
            let flags = if ends_stream { frame::END_STREAM } else { 0 };
            self.out.put_slice(&FrameHead { len, kind: frame::DATA, flags, id: key.id }.bytes());
            let mut remaining = len;
            while remaining > 0 {
                let piece = stream.queue.front_mut().expect("the queue contains `queued` bytes");
                if piece.len() > remaining {
                    self.out.put(piece.split_to(remaining));
                    break;
                }
                remaining -= piece.len();
                let piece = stream.queue.pop_front().expect("`front_mut` has returned it");
                self.out.put(piece);
            }
            let is_empty = stream.queued == 0;
            if is_empty {
                stream.queue.clear();
            }
            let trailers = match &stream.end {
                ResponseEnd::Trailers(block) if is_empty => Some(block.clone()),
                _ => None,
            };
            self.record_progress();
            if ends_stream {
                self.response_ended(key);
            } else if let Some(block) = trailers {
                self.finish_now(key, &block);
            } else {
                self.schedule(key);
            }
        }
    }

    /// Adds a stream to the list `sendable` if it has queued data and an open window, or to the list `unproduced` if
    /// its queue is empty and a message has further parts.
    pub(super) fn schedule(&mut self, key: Key) {
        let stream = self.streams.get_mut(key).expect("the caller has found it");
        let streams = match stream.queued {
            _ if stream.is_scheduled => return,
            0 if stream.pending_parts.is_some() => &mut self.unproduced,
            1.. if stream.send_window.available() > 0 => &mut self.sendable,
            _ => return,
        };
        stream.is_scheduled = true;
        streams.push_back(key);
    }

    /// Removes a stream after its END_STREAM has been sent.
    fn response_ended(&mut self, key: Key) {
        self.record_progress();
        self.flood.response_completed();
        self.remove(key, None);
    }

    /// Records that a part of a response was sent. The flood protection then permits more frames and pings from the
    /// client.
    fn record_progress(&mut self) {
        self.flood.useful_frame();
        self.timeouts.response_sent();
    }

    fn put_block(&mut self, id: u32, block: &[u8], end: bool) {
        let with_table_update;
        let mut remaining = block;
        // After the client has reduced the size of the HPACK table, the next block starts with a size update
        // (RFC 7541, 4.2). The new size is 0, because responses do not use the dynamic table.
        if self.peer_settings.must_announce_unused_table {
            self.peer_settings.must_announce_unused_table = false;
            self.peer_settings.unused_table_announced = true;
            with_table_update = [&[encode::TABLE_UNUSED], block].concat();
            remaining = &with_table_update;
        }
        let (mut kind, mut flags) = (frame::HEADERS, if end { frame::END_STREAM } else { 0 });
        loop {
            let (part, more) =
                remaining.split_at(remaining.len().min(self.peer_settings.frame_bytes_max));
            if more.is_empty() {
                flags |= frame::END_HEADERS;
            }
            self.out.put_slice(&FrameHead { len: part.len(), kind, flags, id }.bytes());
            self.out.put_slice(part);
            if more.is_empty() {
                break;
            }
            (kind, flags, remaining) = (frame::CONTINUATION, 0, more);
        }
        self.timeouts.response_sent();
    }

    /// Sends `data` as a shared slice. Only short pieces are copied (see `Buffer::put`).
    pub(crate) fn send_bytes(&mut self, key: Key, data: Bytes) {
        self.send_data(key, data.len(), |out| out.put(data));
    }
}

limits::limit! {
    /// Maximum number of bytes of output before a connection stops reading requests and queues all responses.
    pub(super) const OUTPUT_BYTES_MAX: usize = 256 << 10, random_min 1;

    /// Bytes of output up to which queued responses are added. It is less than `OUTPUT_BYTES_MAX`, so that a client
    /// that reads a large response can still send requests and receive small responses.
    pub(super) const OUTPUT_FILL_BYTES: usize = 128 << 10, random_min 1;
}

/// Largest initial capacity for a message that is queued.
const QUEUE_CAPACITY_MAX: usize = 1 << 20;
