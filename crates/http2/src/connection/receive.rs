//! Frames from the client. HEADERS and CONTINUATION are handled in `headers.rs`, and PING in
//! `timeouts.rs`.
//!
//! A returned `Violation` ends the whole connection, whereas `reset` ends only one stream. The calls of `self.flood`
//! count frames and requests that cause work without a result, and fail if there are too many (`flood.rs`).
//! These are *useless frames*.
//!
//! The stream id 0 stands for the whole connection.

use super::{Connection, Event, Phase, StreamData};
use crate::error::{Reason, Violation};
use crate::frame::{self, FrameHead};
use crate::hpack::TABLE_BYTES_MAX;
use bytes::{Buf as _, Bytes, BytesMut};

impl<T: StreamData> Connection<T> {
    /// Handles the complete frame at the start of `input`, and removes it.
    pub(super) fn frame(
        &mut self,
        head: FrameHead,
        input: &mut BytesMut,
    ) -> Result<Option<Event>, Violation> {
        if self.phase == Phase::Settings && (head.kind != frame::SETTINGS || head.has(frame::ACK)) {
            return Err(Violation::protocol("the first frame is not SETTINGS"));
        }
        if self.block.is_some() && head.kind != frame::CONTINUATION {
            return Err(Violation::protocol("expected a CONTINUATION frame"));
        }
        if head.kind == frame::DATA {
            input.advance(frame::FRAME_HEAD_LEN);
            let payload = input.split_to(head.len).freeze();
            return self.data(head, payload);
        }
        let frame_len = frame::FRAME_HEAD_LEN + head.len;
        let payload = &input[frame::FRAME_HEAD_LEN..frame_len];
        let event = match head.kind {
            frame::HEADERS => self.headers(head, payload),
            frame::CONTINUATION => self.continuation(head, payload),
            kind => self.control_frame(kind, head, payload).map(|()| None),
        }?;
        input.advance(frame_len);
        Ok(event)
    }

    fn control_frame(
        &mut self,
        kind: u8,
        head: FrameHead,
        payload: &[u8],
    ) -> Result<(), Violation> {
        if kind != frame::RST_STREAM {
            self.flood.record_useless_frame(self.now)?;
        }
        match kind {
            frame::SETTINGS => self.settings(head, payload),
            frame::PING => self.ping(head, payload),
            frame::WINDOW_UPDATE => self.window_update(head, payload),
            frame::RST_STREAM => self.rst_stream(head, payload),
            frame::GOAWAY => self.go_away(head, payload),
            frame::PRIORITY => self.priority(head, payload),
            frame::PUSH_PROMISE => Err(Violation::protocol("PUSH_PROMISE from a client")),
            // Unknown types belong to extensions, and are ignored.
            _ => Ok(()),
        }
    }

    fn data(&mut self, head: FrameHead, mut payload: Bytes) -> Result<Option<Event>, Violation> {
        if head.id == 0 {
            return Err(Violation::protocol("DATA on stream 0"));
        }
        if !self.receive_window.receive(head.len) {
            return Err(Violation::flow_control("DATA exceeds the connection's window"));
        }
        let content = head.content(&payload)?;
        payload.truncate(content.end);
        payload.advance(content.start);
        let end = head.has(frame::END_STREAM);
        if payload.is_empty() && !end {
            self.flood.record_useless_frame(self.now)?;
        }
        let Some(key) = self.streams.find(head.id) else {
            self.reopen_connection_window(head.len);
            self.check_was_opened(head.id)?;
            return self.late_data(head).map(|()| None);
        };
        let stream = self.streams.get_mut(key).expect("it was found");
        let error = if stream.request_ended {
            Some(Reason::STREAM_CLOSED)
        } else if !stream
            .receive_window
            .receive_with_credit(head.len, self.credit.for_frame(head.len))
        {
            Some(Reason::FLOW_CONTROL_ERROR)
        } else if let Some(remaining_body) = &mut stream.remaining_body {
            // The request has a `content-length`. Its body must neither exceed that length nor end before it.
            let remaining = remaining_body.checked_sub(payload.len() as u64);
            *remaining_body = remaining.unwrap_or(0);
            let is_consistent = remaining.is_some_and(|remaining| remaining == 0 || !end);
            (!is_consistent).then_some(Reason::PROTOCOL_ERROR)
        } else {
            None
        };
        if let Some(reason) = error {
            self.reopen_connection_window(head.len);
            self.flood.record_useless_request(self.now)?;
            self.reset(key, reason);
            return Ok(None);
        }
        stream.unconsumed += head.len;
        stream.request_ended = end;
        if !payload.is_empty() {
            self.flood.useful_frame();
        }
        // Padding counts against the windows, but is not passed to the caller, so it is consumed here.
        let padding = head.len - payload.len();
        if padding > 0 {
            self.consume(key, padding);
        }
        Ok(Some(Event::Data { key, data: payload, end }))
    }

    fn settings(&mut self, head: FrameHead, payload: &[u8]) -> Result<(), Violation> {
        if head.id != 0 {
            return Err(Violation::protocol("SETTINGS on a nonzero stream"));
        }
        if head.has(frame::ACK) {
            // An acknowledgement must have no payload.
            if !payload.is_empty() {
                return Err(Violation::frame_size("SETTINGS ACK with a payload"));
            }
            self.timeouts.settings_acknowledged();
            return Ok(());
        }
        // The payload must consist of complete settings, of six bytes each.
        if !payload.len().is_multiple_of(frame::SETTING_LEN) {
            return Err(Violation::frame_size("SETTINGS length is not a multiple of 6"));
        }
        let mut window = None;
        for (id, value) in frame::settings(payload) {
            if id == frame::SETTINGS_INITIAL_WINDOW_SIZE {
                window = Some(value);
            } else {
                self.setting(id, value)?;
            }
        }
        // A frame can repeat this setting many times. Only the last value is applied, because each change visits every
        // stream.
        if let Some(window) = window {
            self.set_initial_window(window)?;
        }
        self.put_frame(FrameHead { len: 0, kind: frame::SETTINGS, flags: frame::ACK, id: 0 });
        if self.phase == Phase::Settings {
            self.phase = Phase::Open;
            self.timeouts.handshake_completed();
        }
        Ok(())
    }

    fn setting(&mut self, id: u16, value: u32) -> Result<(), Violation> {
        match id {
            frame::SETTINGS_HEADER_TABLE_SIZE => {
                // If the client reduces the size of the HPACK table, the server's next header block must start with a
                // size update (RFC 7541, section 4.2). The flag below records that this update is pending. The server
                // uses no table and announces the size 0, so one update is enough for the whole connection.
                self.peer_settings.must_announce_unused_table |=
                    value < TABLE_BYTES_MAX && !self.peer_settings.unused_table_announced;
            }
            frame::SETTINGS_ENABLE_PUSH if value > 1 => {
                return Err(Violation::protocol("ENABLE_PUSH is neither 0 nor 1"));
            }
            frame::SETTINGS_MAX_FRAME_SIZE => {
                if !(frame::FRAME_BYTES_MIN..=frame::FRAME_BYTES_MAX).contains(&value) {
                    return Err(Violation::protocol("MAX_FRAME_SIZE is out of range"));
                }
                self.peer_settings.frame_bytes_max = value as usize;
            }
            // Unknown settings must be ignored (RFC 9113, section 6.5.2).
            _ => {}
        }
        Ok(())
    }

    /// Changes the send windows of all streams by the difference between the new and the old
    /// initial window.
    fn set_initial_window(&mut self, window: u32) -> Result<(), Violation> {
        // The largest permitted window is 2^31 - 1 bytes, the same number as the largest stream id.
        if window > frame::ID_MAX {
            return Err(Violation::flow_control("INITIAL_WINDOW_SIZE exceeds 2^31-1"));
        }
        let difference = i64::from(window) - i64::from(self.peer_settings.initial_window);
        self.peer_settings.initial_window = window;
        for key in self.streams.keys() {
            let stream = self.streams.get_mut(key).expect("each key belongs to an open stream");
            // `adjust` fails if the window would exceed the largest permitted size.
            if !stream.send_window.adjust(difference) {
                return Err(Violation::flow_control("window size exceeds 2^31-1"));
            }
            self.schedule(key);
        }
        Ok(())
    }

    fn window_update(&mut self, head: FrameHead, payload: &[u8]) -> Result<(), Violation> {
        if payload.len() != 4 {
            return Err(Violation::frame_size("WINDOW_UPDATE is not four bytes long"));
        }
        // The mask clears the reserved highest bit.
        let increment = i64::from(frame::read_u32(payload) & frame::ID_MAX);
        if head.id == 0 {
            if increment == 0 {
                return Err(Violation::protocol("WINDOW_UPDATE with the increment 0"));
            }
            if !self.send_window.adjust(increment) {
                return Err(Violation::flow_control("window size exceeds 2^31-1"));
            }
            return Ok(());
        }
        let Some(key) = self.streams.find(head.id) else { return self.check_was_opened(head.id) };
        let stream = self.streams.get_mut(key).expect("it was found");
        let reason = if increment == 0 {
            Reason::PROTOCOL_ERROR
        } else if !stream.send_window.adjust(increment) {
            Reason::FLOW_CONTROL_ERROR
        } else {
            self.schedule(key);
            return Ok(());
        };
        self.flood.record_useless_request(self.now)?;
        self.reset(key, reason);
        Ok(())
    }

    fn rst_stream(&mut self, head: FrameHead, payload: &[u8]) -> Result<(), Violation> {
        if head.id == 0 {
            return Err(Violation::protocol("RST_STREAM on stream 0"));
        }
        if payload.len() != 4 {
            return Err(Violation::frame_size("RST_STREAM is not four bytes long"));
        }
        self.flood.reset_received(self.now)?;
        let Some(key) = self.streams.find(head.id) else {
            self.closing.remove(head.id);
            return self.check_was_opened(head.id);
        };
        let stream = self.streams.get_mut(key).expect("it was found");
        // The client sends no frames after its own reset.
        stream.request_ended = true;
        // A cancellation after the start of the response is legitimate, because the client has used
        // the server's work. For example, a client renews a lease once: it opens a stream, waits
        // for one response, and cancels the stream. A cancellation is also legitimate once the time `rapid_until` has
        // passed, because the client has then waited for a response. All other cancellations count as rapid resets.
        let is_legitimate = stream.head_sent || stream.rapid_until <= self.now;
        self.remove(key, Some(Reason(frame::read_u32(payload))));
        if is_legitimate { Ok(()) } else { self.flood.record_useless_request(self.now) }
    }

    fn go_away(&mut self, head: FrameHead, payload: &[u8]) -> Result<(), Violation> {
        if head.id != 0 {
            return Err(Violation::protocol("GOAWAY on a nonzero stream"));
        }
        if payload.len() < 8 {
            return Err(Violation::frame_size("GOAWAY is shorter than eight bytes"));
        }
        let reason = Reason(frame::read_u32(&payload[4..]));
        tracing::debug!(%reason, "received GOAWAY from a client");
        self.shutdown.goaway_received();
        Ok(())
    }

    /// Checks the form of a PRIORITY frame. RFC 9113 has deprecated priorities.
    fn priority(&mut self, head: FrameHead, payload: &[u8]) -> Result<(), Violation> {
        if head.id == 0 {
            return Err(Violation::protocol("PRIORITY on stream 0"));
        }
        if payload.len() == frame::PRIORITY_LEN {
            return Ok(());
        }
        match self.streams.find(head.id) {
            Some(key) => {
                self.flood.record_useless_request(self.now)?;
                self.reset(key, Reason::FRAME_SIZE_ERROR);
                Ok(())
            }
            None => Err(Violation::frame_size("PRIORITY is not five bytes long")),
        }
    }

    /// Checks that a stream without an entry in `streams` may receive frames: the stream was
    /// closed, or it was not accepted because the client had not received the GOAWAY yet (RFC 9113,
    /// section 6.8). A frame for a stream that was never opened ("idle" in the RFC) is an error. Clients can only open
    /// odd ids.
    fn check_was_opened(&self, id: u32) -> Result<(), Violation> {
        let is_known = id <= self.last_id || !self.shutdown.accepts(id);
        let was_opened = is_known && !id.is_multiple_of(2);
        was_opened
            .then_some(())
            .ok_or(Violation::protocol("frame on a stream that was never opened"))
    }
}
