//! HEADERS and CONTINUATION frames: new requests and trailers.
//!
//! - Every header block is decoded, even if its stream is closed, because decoding updates HPACK's dynamic table,
//!   which must stay equal to the client's.
//! - An incomplete block is buffered. Each CONTINUATION frame is checked against `header_list_bytes_max` and a limit on
//!   the number of frames. Only the maximum frame size limits the first frame.

use super::flood::RAPID_RESET_TIME;
use super::{Connection, Event, Phase, StreamData};
use crate::error::{Reason, Violation};
use crate::flow::{ReceiveWindow, SendWindow};
use crate::frame::{self, FrameHead};
use crate::head;
use crate::header_log;
use crate::hpack::fields::Fields;
use crate::hpack::name::Name;
use crate::streams::{Key, ResponseEnd, Stream};
use std::collections::VecDeque;

/// The received part of a header block that consists of several frames.
#[derive(Debug)]
pub(super) struct HeaderBlock {
    /// The id of the stream.
    id: u32,
    end_stream: bool,
    bytes: Vec<u8>,
    /// The number of frames that were received for this block.
    frames: u32,
}

impl<T: StreamData> Connection<T> {
    pub(super) fn headers(
        &mut self,
        head: FrameHead,
        payload: &[u8],
    ) -> Result<Option<Event>, Violation> {
        if head.id == 0 {
            return Err(Violation::protocol("HEADERS on stream 0"));
        }
        let part = &payload[head.content(payload)?];
        let end_stream = head.has(frame::END_STREAM);
        if head.has(frame::END_HEADERS) {
            return self.handle_block(head.id, end_stream, part);
        }
        self.block = Some(HeaderBlock { id: head.id, end_stream, bytes: part.to_vec(), frames: 1 });
        Ok(None)
    }

    pub(super) fn continuation(
        &mut self,
        head: FrameHead,
        payload: &[u8],
    ) -> Result<Option<Event>, Violation> {
        // A CONTINUATION frame must continue an incomplete header block of the same stream.
        let block = self.block.as_mut().filter(|block| block.id == head.id);
        let block = block.ok_or(Violation::protocol("unexpected CONTINUATION frame"))?;
        block.bytes.extend_from_slice(payload);
        block.frames += 1;
        // Limit the number of frames too. Otherwise, a client could keep the server busy with tiny or empty frames, and
        // never complete a request. `FRAME_BYTES_MIN / 4` is 4 KiB.
        let frames_max =
            HEADER_FRAMES_MAX.get() + block.bytes.len() / (frame::FRAME_BYTES_MIN as usize / 4);
        if block.bytes.len() > self.options.header_list_bytes_max as usize
            || block.frames as usize > frames_max
        {
            // The block is too large or has too many frames. This is also an error if this frame completes the block.
            return Err(Violation::excessive_load("header block too large or in too many frames"));
        }
        if !head.has(frame::END_HEADERS) {
            return Ok(None);
        }
        let block = self.block.take().expect("this function has checked that a block is open");
        self.handle_block(block.id, block.end_stream, &block.bytes)
    }

    /// Handles a complete header block of the stream `id`. `end` is true if the HEADERS frame had the flag
    /// `END_STREAM`.
    fn handle_block(
        &mut self,
        id: u32,
        end: bool,
        block: &[u8],
    ) -> Result<Option<Event>, Violation> {
        self.decoder.decode(block, &mut self.fields).map_err(|_| Violation {
            reason: Reason::COMPRESSION_ERROR,
            description: "failed to decode a header block",
        })?;
        header_log::log(&self.fields);
        if let Some(key) = self.streams.find(id) {
            return self.handle_trailers(key, end);
        }
        if id.is_multiple_of(2) {
            return Err(Violation::protocol("a client's stream id must be odd"));
        }
        if id <= self.last_id {
            // The client can have sent these trailers before it learned that the server has finished the stream
            // (`closing.rs`).
            if self.closing.ignores(id) {
                self.flood.record_useless_frame(self.now)?;
                if end {
                    self.closing.remove(id);
                }
                return Ok(None);
            }
            let reason = Reason::STREAM_CLOSED;
            return Err(Violation { reason, description: "HEADERS on a closed stream" });
        }
        if !self.shutdown.accepts(id) {
            // The server is shutting down. The client knows from the GOAWAY that it must retry the request on another
            // connection.
            self.flood.record_useless_frame(self.now)?;
            return Ok(None);
        }
        self.last_id = id;
        match self.check_request(end) {
            Ok(content_length) => Ok(Some(self.open_stream(id, end, content_length))),
            Err(reason) => {
                self.flood.record_useless_request(self.now)?;
                self.put_reset(id, reason);
                if !end {
                    self.closing.add_reset(id);
                }
                Ok(None)
            }
        }
    }

    /// Handles the header block at the end of a request.
    fn handle_trailers(&mut self, key: Key, end: bool) -> Result<Option<Event>, Violation> {
        let stream = self.streams.get_mut(key).expect("it was found");
        let is_body_short = stream.remaining_body.is_some_and(|len| len > 0);
        let malformed = self.fields.malformed().is_some() || has_pseudo_header(&self.fields);
        let reason = if stream.request_ended {
            Reason::STREAM_CLOSED
        } else if !end || malformed || is_body_short {
            Reason::PROTOCOL_ERROR
        } else if self.fields.is_too_large() {
            Reason::FRAME_SIZE_ERROR
        } else {
            stream.request_ended = true;
            return Ok(Some(Event::Trailers { key }));
        };
        self.flood.record_useless_request(self.now)?;
        self.reset(key, reason);
        Ok(None)
    }

    /// Checks the header fields of a new request. `end` is true if the request has no body. Returns
    /// the value of `content-length`, if present, or the error code with which the stream is reset.
    fn check_request(&self, end: bool) -> Result<Option<u64>, Reason> {
        if self.fields.is_too_large() {
            return Err(Reason::FRAME_SIZE_ERROR);
        }
        if let Some(malformed) = head::malformed_request(&self.fields) {
            tracing::debug!(what = malformed, "a malformed request");
            return Err(Reason::PROTOCOL_ERROR);
        }
        if self.streams.len() >= self.options.concurrent_streams_max as usize {
            return Err(Reason::REFUSED_STREAM);
        }
        match content_length(&self.fields) {
            Ok(Some(1..)) if end => Err(Reason::PROTOCOL_ERROR),
            Ok(content_length) => Ok(content_length),
            Err(()) => Err(Reason::PROTOCOL_ERROR),
        }
    }

    /// Opens the stream of a valid request.
    fn open_stream(&mut self, id: u32, end: bool, content_length: Option<u64>) -> Event {
        self.flood.request_started();
        self.timeouts.call_started();
        let key = self.streams.insert(Stream {
            id,
            driver_state: T::default(),
            // A cancellation before this time is a "rapid reset": the client causes work without waiting for the
            // response. Too many of them close the connection (`flood.rs`).
            rapid_until: self.now + RAPID_RESET_TIME.get(),
            request_ended: end,
            head_sent: false,
            is_scheduled: false,
            send_window: SendWindow::new(self.peer_settings.initial_window),
            receive_window: ReceiveWindow::new(self.options.stream_window),
            unconsumed: 0,
            remaining_body: content_length,
            queue: VecDeque::new(),
            queued: 0,
            pending_parts: None,
            end: ResponseEnd::Open,
        });
        debug_assert!(self.phase == Phase::Open, "SETTINGS must precede requests");
        Event::Head { key, end }
    }
}

fn has_pseudo_header(fields: &Fields) -> bool {
    fields.iter().any(|(name, _, _)| name.is_pseudo())
}

limits::limit! {
    /// Maximum number of frames of a header block, in addition to one frame for each 4 KiB of the block. Without this
    /// limit, a client could keep the server busy with tiny frames, and never complete a request.
    pub(super) const HEADER_FRAMES_MAX: usize = 16, random_min 1;
}

/// Returns the value of `content-length`, or `None` if there is no such field. Fails if the value is not a number, or
/// if the field is repeated with another value.
fn content_length(fields: &Fields) -> Result<Option<u64>, ()> {
    let Some(value) = fields.value(Name::CONTENT_LENGTH) else { return Ok(None) };
    let is_number = !value.is_empty() && value.iter().all(u8::is_ascii_digit);
    let text = std::str::from_utf8(value).ok().filter(|_| is_number);
    let is_consistent =
        fields.iter().all(|(name, _, other)| name != Name::CONTENT_LENGTH || other == value);
    text.filter(|_| is_consistent).and_then(|text| text.parse().ok()).map(Some).ok_or(())
}
