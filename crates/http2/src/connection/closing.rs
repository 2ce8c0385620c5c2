//! Streams that the server has finished while their request was incomplete.
//!
//! - After a complete response, the rest of the request may still arrive. The server receives and
//!   drops it ("half-closed (local)" in RFC 9113, section 5.1). An immediate reset would be legal,
//!   but some clients then lose the response, curl 7.88 for example. The server resets the stream
//!   only if the client sends too much, or nothing for some time.
//! - After a reset, the server ignores frames that the client sent before it received the reset.

use super::{Connection, StreamData};
use crate::error::{Reason, Violation};
use crate::flow::ReceiveWindow;
use crate::frame::{self, FrameHead};
use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// The streams of a connection that only the server has finished.
#[derive(Debug, Default)]
pub(super) struct ClosingStreams {
    /// Streams with a complete response, sorted by their deadlines.
    half_closed: VecDeque<HalfClosed>,
    /// The ids of the streams that the server has reset, the oldest first.
    reset: VecDeque<u32>,
    /// The greatest id that was removed from `reset` because the list was full. The server no longer knows which of the
    /// closed streams up to this id it has reset. So it ignores the frames of all these streams.
    ignored_up_to: u32,
}

/// A stream with a complete response and an incomplete request.
#[derive(Debug)]
pub(super) struct HalfClosed {
    id: u32,
    receive_window: ReceiveWindow,
    /// Bytes of the request that were received since the end of the response.
    dropped_bytes: usize,
    /// The stream is reset at this time. Each DATA frame extends the deadline.
    deadline: Instant,
}

impl ClosingStreams {
    /// Returns true if frames that still arrive for this finished stream must be dropped without an error.
    pub(super) fn ignores(&self, id: u32) -> bool {
        id <= self.ignored_up_to
            || self.reset.contains(&id)
            || self.half_closed.iter().any(|stream| stream.id == id)
    }

    /// Removes a stream that the client has ended: no more frames will arrive.
    pub(super) fn remove(&mut self, id: u32) {
        self.reset.retain(|known| *known != id);
        self.take_half_closed(id);
    }

    pub(super) fn add_reset(&mut self, id: u32) {
        if self.reset.len() >= CLOSING_STREAMS_MAX.get() {
            let oldest = self.reset.pop_front().unwrap_or_default();
            self.ignored_up_to = self.ignored_up_to.max(oldest);
        }
        self.reset.push_back(id);
    }

    pub(super) fn next_timeout(&self) -> Option<Instant> {
        self.half_closed.front().map(|stream| stream.deadline)
    }

    fn take_half_closed(&mut self, id: u32) -> Option<HalfClosed> {
        let position = self.half_closed.iter().position(|stream| stream.id == id)?;
        self.half_closed.remove(position)
    }
}

impl<T: StreamData> Connection<T> {
    /// Keeps a stream whose response is complete until its client has sent the whole request.
    pub(super) fn half_close(&mut self, id: u32, mut receive_window: ReceiveWindow) {
        if self.closing.half_closed.len() >= CLOSING_STREAMS_MAX.get() {
            self.reset_oldest_half_closed();
        }
        if let Some(increment) = receive_window.consume_all() {
            self.put_window_update(id, increment);
        }
        let deadline = self.now + LATE_BODY_TIMEOUT.get();
        self.closing.half_closed.push_back(HalfClosed {
            id,
            receive_window,
            dropped_bytes: 0,
            deadline,
        });
    }

    /// Drops a DATA frame of a stream that is half-closed or closed. The caller updates the connection's window.
    ///
    /// Resets a half-closed stream if the client has sent too much. Resets a closed stream if the client must have
    /// known that the stream was closed when it sent the frame.
    pub(super) fn late_data(&mut self, head: FrameHead) -> Result<(), Violation> {
        let id = head.id;
        let Some(mut stream) = self.closing.take_half_closed(id) else {
            // Too many useless frames close the connection.
            self.flood.record_useless_frame(self.now)?;
            if self.shutdown.accepts(id) && !self.closing.ignores(id) {
                self.put_reset(id, Reason::STREAM_CLOSED);
            }
            return Ok(());
        };
        if head.has(frame::END_STREAM) {
            return Ok(());
        }
        stream.dropped_bytes += head.len;
        let is_within_window = stream.receive_window.receive(head.len);
        if !is_within_window || stream.dropped_bytes > LATE_BODY_BYTES_MAX.get() {
            let reason =
                if is_within_window { Reason::NO_ERROR } else { Reason::FLOW_CONTROL_ERROR };
            self.put_reset(id, reason);
            self.closing.add_reset(id);
            return Ok(());
        }
        if let Some(increment) = stream.receive_window.consume(head.len) {
            self.put_window_update(id, increment);
        }
        stream.deadline = self.now + LATE_BODY_TIMEOUT.get();
        self.closing.half_closed.push_back(stream);
        Ok(())
    }

    /// Resets the half-closed streams whose clients sent nothing for too long.
    pub(super) fn reset_silent_half_closed(&mut self) {
        while self.closing.next_timeout().is_some_and(|deadline| deadline <= self.now) {
            self.reset_oldest_half_closed();
        }
    }

    /// Resets the half-closed stream with the earliest deadline. With NO_ERROR, the client must stop sending, but must
    /// not discard the response (RFC 9113, section 8.1).
    fn reset_oldest_half_closed(&mut self) {
        let stream = self
            .closing
            .half_closed
            .pop_front()
            .expect("the caller has checked that a stream is half-closed");
        self.put_reset(stream.id, Reason::NO_ERROR);
        self.closing.add_reset(stream.id);
    }
}

limits::limit! {
    /// Maximum length of each of the two lists in `ClosingStreams`. It bounds the memory that a client can occupy. If a
    /// list is full, its first entry is removed; a stream that is removed from `half_closed` is reset.
    pub(super) const CLOSING_STREAMS_MAX: usize = 1000, random_min 1;

    /// Maximum number of bytes of a request that are received after its response. If the client sends more, the stream
    /// is reset. The value is enough for any JSON request within the default limits.
    pub(super) const LATE_BODY_BYTES_MAX: usize = 8 << 20, random_min 1;

    /// Time for which a client may send nothing before its half-closed stream is reset.
    pub(super) const LATE_BODY_TIMEOUT: Duration = Duration::from_secs(3), random_min Duration::from_millis(1);
}
