//! Moves responses from the outbox to the send queues of the connection's streams. The outbox collects responses from
//! any thread, and the [`Driver`] empties it in each iteration of its loop.
//!
//! A *fast call* is a gRPC call that the [`Handler`] processes within the connection's task. All other requests go to
//! the [`Service`]. A *message in parts* is a large gRPC message that is produced piece by piece, as the client reads
//! it. The *head* of a response is its first header block.

use super::calls::{content_type, fast_call};
use super::{Call, Driver, Service};
use crate::buffer::Buffer;
use crate::error::Reason;
use crate::handler::Handler;
use crate::hpack::encode;
use crate::respond;
use crate::responder::OutboxEntry;
use crate::response_message::ResponseMessage;
use crate::status::{self, OK_BLOCK};
use crate::streams::{Key, PendingParts, ResponseEnd};
use crate::turns::TurnState;
use grpc::{Code, PREFIX_LEN, Status, gzip, prefix};
use http::HeaderMap;
use std::task::Context;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};

impl<S, H, F> Driver<S, H, F>
where
    S: AsyncRead + AsyncWrite + Unpin,
    H: Handler,
    F: Service,
{
    /// Handles all entries of the outbox. Drops response data if its stream accepts no more: the stream is closed, its
    /// response has ended, or a message in parts is in progress.
    pub(super) fn process_entries(&mut self) {
        let mut entries = std::mem::take(&mut self.entries);
        self.outbox.take_entries(&mut entries);
        for (key, entry) in entries.drain(..) {
            let accepts_data = self.connection.is_open(key);
            match entry {
                // Bytes of the request were consumed, so flow control can allow the client to send more.
                OutboxEntry::Consumed(bytes) => self.consume(key, bytes),
                OutboxEntry::LeaveConnectionWindow => self.leave_connection_window(key),
                OutboxEntry::Reset(reason) => self.connection.reset(key, reason),
                _ if !accepts_data => {}
                OutboxEntry::Message { message, len } => self.send_message(key, message, len),
                OutboxEntry::LastMessage { message, len } => {
                    self.send_message(key, message, len);
                    self.finish_call(key, &Status::OK);
                }
                OutboxEntry::Parts(parts) => self.send_parts(key, parts),
                OutboxEntry::Finish(status) => self.finish_call(key, &status),
                OutboxEntry::Dropped => self.responder_dropped(key),
                OutboxEntry::Headers { block, end } => self.connection.send_head(key, &block, end),
                OutboxEntry::Data(data) => self.connection.send_bytes(key, data),
                OutboxEntry::End(trailers) => self.connection.finish(key, response_end(trailers)),
            }
            self.remove_closed();
        }
        // Frees the memory that many simultaneous responses needed.
        entries.shrink_to(IDLE_OUTBOX_ENTRIES_MAX.get());
        self.entries = entries;
    }

    fn send_message(&mut self, key: Key, message: H::Response, len: usize) {
        self.start_message(key, Some(&message), len);
        let Some(prefix) = prefix(len) else {
            return self.connection.reset(key, Reason::INTERNAL_ERROR);
        };
        if len > 0 && fast_call(&mut self.connection, key).compressed {
            return self.send_compressed(key, message, len);
        }
        self.connection.send_data(key, PREFIX_LEN + len, |out| {
            out.put_slice(&prefix);
            message.encode(out);
        });
    }

    fn send_compressed(&mut self, key: Key, message: H::Response, len: usize) {
        let mut encoded = Buffer::with_capacity(len);
        message.encode(&mut encoded);
        let compressed = gzip::compress(encoded.pieces()).ok();
        let Some((compressed, [_, len_bytes @ ..])) = compressed
            .and_then(|compressed| prefix(compressed.len()).map(|prefix| (compressed, prefix)))
        else {
            return self.connection.reset(key, Reason::INTERNAL_ERROR);
        };
        // The `Responder` has counted the uncompressed length as queued. Replace it with the compressed length.
        let state = &fast_call(&mut self.connection, key).state;
        state.add_queued(compressed.len());
        state.remove_queued(len);
        self.connection.send_data(key, PREFIX_LEN + compressed.len(), |out| {
            // The flag 1 marks the message as compressed.
            out.put_slice(&[1]);
            out.put_slice(&len_bytes);
            out.put(compressed);
        });
    }

    /// Starts a message in parts. Until the last part is produced, the source of the parts keeps resources in use, such
    /// as old revisions of the store. So the call gets a deadline, which a client misses if it reads too slowly.
    fn send_parts(&mut self, key: Key, parts: PendingParts) {
        let transfer_time_max =
            Duration::from_secs((parts.len() / RESPONSE_BYTES_PER_SECOND_MIN.get()) as u64);
        let timeout = self.options.stall_timeout.saturating_add(transfer_time_max);
        let deadline = self.set_deadline(key, Some(timeout));
        let fast = fast_call(&mut self.connection, key);
        fast.deadlines += u8::from(deadline.is_some());
        fast.transfer_deadline = deadline;
        self.connection.send_parts(key, parts);
    }

    /// Produces the next part of a message, if the output has space and the connection has a turn. Only a few
    /// connections have a turn at a time, so that large responses do not delay small calls ([`crate::Turns`]). Returns
    /// true if the connection had a turn, even if it produced nothing.
    pub(super) fn produce_part(&mut self, cx: &mut Context<'_>) -> bool {
        if !self.connection.needs_part() {
            self.turn = TurnState::Idle;
            return false;
        }
        let has_turn = self.turn.poll(&self.options.turns, cx);
        if has_turn && let Some((key, parts)) = self.connection.next_pending_parts() {
            self.produce_part_of(key, parts);
            self.connection.fill_output();
            self.remove_closed();
        }
        has_turn
    }

    /// Produces the next part of the message on the stream `key`. The header block is sent only after the first part
    /// was produced, so that the call can still end with an error status if producing the first part fails.
    fn produce_part_of(&mut self, key: Key, parts: PendingParts) {
        let (len, is_first) = (parts.len(), parts.is_unstarted());
        let mut part = Buffer::default();
        if is_first {
            let Some(prefix) = prefix(len) else {
                return self.connection.reset(key, Reason::INTERNAL_ERROR);
            };
            part.put_slice(&prefix);
        }
        match parts.next(&mut part) {
            Ok(remaining_parts) => {
                if is_first {
                    self.start_message(key, None, len);
                }
                let is_last = remaining_parts.is_none();
                self.connection.send_part(key, part, remaining_parts);
                if is_last {
                    self.finish_call(key, &Status::OK);
                }
            }
            Err(status) if is_first => self.finish_call(key, &status),
            // A status cannot follow an incomplete message, so the stream must be reset.
            Err(status) => {
                fast_call(&mut self.connection, key).code = Some(status.code);
                self.connection.reset(key, Reason::INTERNAL_ERROR);
            }
        }
    }

    /// Must be called before each message. Notifies the handler of a message of `len` bytes, and sends the header block
    /// if this is the first message. `message` is `None` for a message in parts.
    fn start_message(&mut self, key: Key, message: Option<&H::Response>, len: usize) {
        // `None` if the stream is closed.
        let head_sent = self.connection.head_sent(key);
        let fast = fast_call(&mut self.connection, key);
        self.handler.sent(&mut fast.call, message, len);
        if head_sent == Some(false) {
            encode_grpc_head(&mut self.header_buffer, fast.subtype.as_deref());
            if fast.compressed {
                encode::field(&mut self.header_buffer, b"grpc-encoding", gzip::NAME.as_bytes());
            }
            self.connection.send_head(key, &self.header_buffer, false);
        }
    }

    /// Ends a fast call. The status is sent after the queued data.
    pub(super) fn finish_call(&mut self, key: Key, status: &Status) {
        let head_sent = self.connection.head_sent(key);
        // The stream can be gone: `send_message` resets it if a message is too large for gRPC.
        let Some(Call::Fast(fast)) = self.connection.stream_data(key) else { return };
        fast.code = Some(status.code);
        if head_sent == Some(false) {
            encode_grpc_head(&mut self.header_buffer, fast.subtype.as_deref());
            status::encode(status, &mut self.header_buffer);
            return self.connection.send_head(key, &self.header_buffer, true);
        }
        if *status == Status::OK && self.connection.has_empty_queue(key) {
            return self.connection.finish_now(key, OK_BLOCK);
        }
        self.header_buffer.clear();
        status::encode(status, &mut self.header_buffer);
        let trailers = ResponseEnd::Trailers(self.header_buffer.clone().into());
        self.connection.finish(key, trailers);
    }

    /// Ends a call whose last `Responder` was dropped before it had finished the response.
    fn responder_dropped(&mut self, key: Key) {
        if let Some(Call::Fast(_)) = self.connection.stream_data(key) {
            let status = Status::new(Code::Unavailable, "the server dropped the call");
            self.finish_call(key, &status);
        } else {
            self.connection.reset(key, Reason::INTERNAL_ERROR);
        }
    }
}

/// Replaces the contents of `block` with the header block of a gRPC response. `subtype` is the suffix of the request's
/// content type, such as `+proto`.
fn encode_grpc_head(block: &mut Vec<u8>, subtype: Option<&str>) {
    block.clear();
    if subtype.is_some() {
        encode::field(block, b":status", b"200");
        content_type(block, subtype);
    } else {
        block.extend_from_slice(encode::GRPC_HEAD);
    }
}

fn response_end(trailers: Option<HeaderMap>) -> ResponseEnd {
    match trailers {
        None => ResponseEnd::NoTrailers,
        Some(trailers) => {
            let mut block = Vec::new();
            respond::encode_fields(&mut block, &trailers);
            ResponseEnd::Trailers(block.into())
        }
    }
}

limits::limit! {
    /// Minimum average rate at which a client must read a message in parts. The client has `Options::stall_timeout` as
    /// additional time. A slower client would keep old revisions of the store in use for too long.
    pub(super) const RESPONSE_BYTES_PER_SECOND_MIN: usize = 64 << 10, random_min 1;

    /// Maximum capacity, in entries, that a connection keeps in its list of outbox entries after a burst.
    pub(super) const IDLE_OUTBOX_ENTRIES_MAX: usize = 256, random_min 1;
}
