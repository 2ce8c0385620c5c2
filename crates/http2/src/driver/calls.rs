//! Fast calls, which are gRPC calls without a task of their own. The [`Driver`] passes their headers and messages to
//! the [`Handler`], in the connection's task. Each other request goes to the [`Service`]. In this file, `key`
//! identifies a stream, and `end` is true if the frame was the client's last on that stream (`END_STREAM`).

use super::{Call, Driver, Service};
use crate::connection::Connection;
use crate::error::Reason;
use crate::handler::{Handler, Route};
use crate::head::{self, Head, Rejection};
use crate::hpack::encode;
use crate::responder::{CallState, OutboxEntry, Responder};
use crate::status;
use crate::streams::Key;
use bytes::Bytes;
use grpc::{Code, MessageReader, PREFIX_LEN, Status};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::io::{AsyncRead, AsyncWrite};

/// The state of a fast call.
pub(super) struct FastCall<H: Handler> {
    /// The handler's own state for this call.
    pub(super) call: H::Call,
    /// The status with which the call ended. None while the call is open.
    pub(super) code: Option<Code>,
    is_unary: bool,
    /// At least one message was received. A unary call then ignores further data.
    has_message: bool,
    message_reader: MessageReader,
    /// The state that the driver shares with the call's [`Responder`].
    pub(super) state: Arc<CallState<H::Response>>,
    /// The number of entries for this call in the heap `Driver::deadlines`: one for the client's timeout, and one for
    /// `transfer_deadline`.
    pub(super) deadlines: u8,
    /// The time by which a response in parts must be sent, so that a slow client cannot keep their source in use.
    pub(super) transfer_deadline: Option<Instant>,
    /// The part of the client's media type after `application/grpc`, such as `+proto`. The response
    /// has the same media type.
    pub(super) subtype: Option<Box<str>>,
    /// Both sides may compress their messages.
    pub(super) compressed: bool,
    /// Bytes received while the call is paused ([`CallState::is_paused`]). They are added to the stream's receive
    /// window only when the pause ends, which slows the client down.
    withheld: usize,
}

impl<S, H, F> Driver<S, H, F>
where
    S: AsyncRead + AsyncWrite + Unpin,
    H: Handler,
    F: Service,
{
    /// Passes a new request to the handler. Passes it to the service if it is not gRPC, or if the
    /// handler does not process this method.
    pub(super) fn handle_head(&mut self, key: Key, end: bool) {
        let fields = &self.connection.fields;
        let Some(subtype) = Head::new(fields, None).grpc_subtype() else {
            return self.call_service(key, end, None);
        };
        let subtype = (!subtype.is_empty()).then(|| Box::from(subtype));
        let timeout = match head::check_grpc(fields) {
            Ok(timeout) => timeout,
            Err(rejection) => return self.reject(key, &rejection, subtype.as_deref()),
        };
        // `idle_states` is a pool of the states of closed streams, which saves an allocation for each call.
        let state = self.idle_states.state_for(key, &self.outbox);
        let mut responder = Responder::new(Arc::clone(&state));
        let head = Head::new(fields, timeout);
        let compressed = head.is_compressed();
        let route = self.handler.open(&head, &responder);
        let (call, is_unary) = match route {
            Route::Unary(call) => (call, true),
            Route::Streaming(call) => (call, false),
            Route::Reject(status) => {
                responder.mark_status_handled();
                return self.reject(key, &Rejection { http: 200, status }, subtype.as_deref());
            }
            Route::Service => {
                responder.mark_status_handled();
                return self.call_service(key, end, timeout);
            }
        };
        let fast = FastCall {
            call,
            code: None,
            is_unary,
            has_message: false,
            message_reader: MessageReader::default(),
            state,
            deadlines: self.set_deadline(key, timeout).is_some().into(),
            transfer_deadline: None,
            subtype,
            compressed,
            withheld: 0,
        };
        let stream_data = self.connection.stream_data(key).expect("the stream has just begun");
        *stream_data = Call::Fast(fast);
        if end {
            self.half_closed(key);
        }
    }

    /// Sets a deadline for a call. Returns it if it was added to the heap `Driver::deadlines`.
    ///
    /// The call must not expire before the client's own deadline: etcd's Go client would send it again, even a write that
    /// has taken effect. So the timeout starts after the request was read, and has a margin for the drift of the clocks.
    pub(super) fn set_deadline(&mut self, key: Key, timeout: Option<Duration>) -> Option<Instant> {
        let timeout = timeout?;
        self.connection.set_timeout(key, timeout);
        let deadline = self.connection.now().checked_add(timeout.saturating_add(timeout / 1000))?;
        self.deadlines.insert(deadline, key);
        Some(deadline)
    }

    /// Sends a response that has only header fields, with the error status of a rejected call.
    fn reject(&mut self, key: Key, rejection: &Rejection, subtype: Option<&str>) {
        let block = &mut self.header_buffer;
        block.clear();
        encode::field(block, b":status", rejection.http.to_string().as_bytes());
        content_type(block, subtype);
        status::encode(&rejection.status, block);
        self.connection.send_head(key, &self.header_buffer, true);
        self.remove_closed();
    }

    /// Handles a part of a request's body.
    pub(super) fn handle_data(&mut self, key: Key, mut data: Bytes, end: bool) {
        let len = data.len();
        let fast = match self.connection.stream_data(key) {
            Some(Call::Fast(fast)) => fast,
            Some(Call::Service(call)) => {
                let is_discarded = !call.push(&data, end);
                let has_left_connection_window = call.has_left_connection_window;
                if has_left_connection_window {
                    self.connection.consume_connection_window(key, len);
                }
                if is_discarded {
                    self.consume(key, len);
                }
                return;
            }
            _ => unreachable!("each open stream has a call"),
        };
        let (mut error, max) = (None, self.options.message_bytes_max);
        let mut was_announced = fast.message_reader.announced_len() > 0;
        // An ended call accepts no messages, and a unary call accepts only one.
        while error.is_none() && fast.code.is_none() && !(fast.is_unary && fast.has_message) {
            match fast.message_reader.next_message(&mut data, fast.compressed, max) {
                Ok(None) => break,
                Ok(Some(message)) => {
                    fast.has_message = true;
                    was_announced = false;
                    self.handler.message(&mut fast.call, message);
                }
                Err(status) => error = Some(status),
            }
        }
        let announced = if was_announced { 0 } else { fast.message_reader.announced_len() };
        if announced > 0 && error.is_none() {
            error = self.handler.message_started(&mut fast.call, announced).err();
        }
        if let Some(status) = &error {
            self.handler.message_rejected(&mut fast.call, status);
            fast.message_reader = MessageReader::default();
        }
        // A window never shrinks, so that of a stream with further messages must keep its size.
        let is_large =
            announced > self.options.stream_window as usize && fast.is_unary && error.is_none();
        let is_paused = fast.state.is_paused();
        if is_paused {
            if fast.withheld == 0 && len > 0 {
                self.paused_streams.push(key);
            }
            fast.withheld += len;
            self.connection.narrow_windows();
        } else if is_large
            && self.paused_streams.is_empty()
            && let Some(window) = self.handler.wide_window()
        {
            self.connection.widen_windows(window);
        }
        self.connection.consume_connection_window(key, len);
        if !is_paused {
            if is_large {
                self.connection.enlarge_stream_window(key, PREFIX_LEN + announced);
            }
            self.connection.reopen_stream_window(key, len);
        }
        match error {
            Some(status) => self.fail_call(key, status),
            None if end => self.half_closed(key),
            None => {}
        }
    }

    /// Handles the end of a fast call's request: the client has closed its side of the stream. Fails the call if the
    /// last message is incomplete, or if a unary call has no message.
    pub(super) fn half_closed(&mut self, key: Key) {
        let fast = fast_call(&mut self.connection, key);
        if fast.code.is_some() {
            return;
        }
        let is_incomplete = fast.message_reader.is_incomplete();
        let error = match (fast.is_unary, is_incomplete) {
            (true, _) if fast.has_message => return,
            (true, false) => Status::new(Code::Unknown, "EOF"),
            (true, true) => Status::new(Code::Unknown, "unexpected EOF"),
            (false, true) => Status::new(Code::Internal, "unexpected EOF"),
            (false, false) => return self.handler.half_closed(&mut fast.call),
        };
        self.fail_call(key, error);
    }

    /// Handles trailers at the end of a request. gRPC ignores their content.
    pub(super) fn handle_trailers(&mut self, key: Key) {
        let stream_data = self.connection.stream(key).map(|stream| &stream.driver_state);
        if let Some(Call::Service(call)) = stream_data {
            call.end_with_trailers(&self.connection.fields);
        } else {
            self.half_closed(key);
        }
    }

    /// Ends a call because of an invalid or missing message from the client. The status goes through the outbox, which
    /// is the connection's queue of responses, so that it follows the responses that the handler has already added.
    fn fail_call(&mut self, key: Key, status: Status) {
        let fast = fast_call(&mut self.connection, key);
        fast.code = Some(status.code);
        fast.state.add_entry(OutboxEntry::Finish(status));
    }

    /// Ends a call whose deadline has expired, if it is still open.
    ///
    /// A fast call normally receives the status `DeadlineExceeded`. If its response has unsent data, its stream is
    /// reset instead, because a status in the middle of a message would look like a broken response. The stream of a
    /// service call is always reset. After a reset, clients know the reason from their own deadline.
    ///
    /// Compat: a missed transfer deadline is an internal error. The client's deadline may still last, and etcd's Go client
    /// would then answer `DeadlineExceeded` or `CANCEL` by sending the call again, even a write that has taken effect.
    pub(super) fn expire(&mut self, key: Key, now: Instant) {
        let status = Status::deadline_exceeded();
        let has_unsent_data = self.connection.has_unsent_data(key);
        match self.connection.stream_data(key) {
            Some(Call::Fast(fast)) => {
                fast.deadlines -= 1;
                fast.code = Some(status.code);
                if fast.transfer_deadline.is_some_and(|deadline| deadline <= now) {
                    fast.code = Some(Code::Internal);
                    self.connection.reset(key, Reason::INTERNAL_ERROR);
                } else if has_unsent_data {
                    self.connection.reset(key, Reason::CANCEL);
                } else {
                    self.finish_call(key, &status);
                }
                self.remove_closed();
            }
            Some(Call::Service(call)) => {
                call.has_deadline = false;
                self.connection.reset(key, Reason::CANCEL);
            }
            // The call ended earlier, and `remove_closed` has already reported this to `deadlines`.
            _ => return,
        }
        // The heap counts the deadlines of open calls, and `release_deadline` subtracts one: here the expired deadline,
        // and in `remove_closed` each remaining deadline of the call. If the heap has too many deadlines of ended
        // calls, `release_deadline` also removes them all. The closure returns true for the open calls, whose deadlines
        // are kept.
        self.deadlines.release_deadline(|key| self.connection.stream(key).is_some());
    }

    /// Reopens the windows of all streams whose pause has ended ([`CallState::is_paused`]).
    pub(super) fn reopen_windows(&mut self) {
        let mut index = 0;
        while let Some(&key) = self.paused_streams.get(index) {
            let (withheld, announced) = match self.connection.stream_data(key) {
                Some(Call::Fast(fast)) if fast.state.is_paused() => {
                    index += 1;
                    continue;
                }
                Some(Call::Fast(fast)) => {
                    let is_receiving = fast.is_unary && fast.code.is_none();
                    (
                        std::mem::take(&mut fast.withheld),
                        if is_receiving { fast.message_reader.announced_len() } else { 0 },
                    )
                }
                _ => (0, 0),
            };
            self.connection.enlarge_stream_window(key, PREFIX_LEN + announced);
            self.connection.reopen_stream_window(key, withheld);
            self.paused_streams.swap_remove(index);
        }
    }
}

impl<S, H: Handler, F> Driver<S, H, F> {
    /// Ends the calls of all streams that were closed: notifies the handler or the service, and
    /// reports their deadlines to the heap as no longer needed.
    pub(super) fn remove_closed(&mut self) {
        while let Some(closed) = self.connection.next_closed() {
            let (state, deadline_count) = match closed.data {
                Call::Unassigned => continue,
                Call::Fast(fast) => {
                    fast.state.close();
                    self.handler.closed(fast.call, fast.code.unwrap_or(Code::Cancelled));
                    (fast.state, fast.deadlines)
                }
                Call::Service(call) => {
                    call.close(closed.reset.unwrap_or(Reason::NO_ERROR));
                    // Removes the tasks that have ended, which the set would keep otherwise.
                    while self.tasks.try_join_next().is_some() {}
                    (call.state, call.has_deadline.into())
                }
            };
            // Each `release_deadline` subtracts one from the heap's number of deadlines of open calls (see `expire`).
            for _ in 0..deadline_count {
                self.deadlines.release_deadline(|key| self.connection.stream(key).is_some());
            }
            self.idle_states.add(state);
        }
    }
}

/// Returns the state of an open fast call.
pub(super) fn fast_call<H: Handler>(
    connection: &mut Connection<Call<H>>,
    key: Key,
) -> &mut FastCall<H> {
    match connection.stream_data(key) {
        Some(Call::Fast(fast)) => fast,
        _ => unreachable!("only fast calls have gRPC messages"),
    }
}

/// Appends the `content-type` of the response, with the subtype of the request.
pub(super) fn content_type(block: &mut Vec<u8>, subtype: Option<&str>) {
    let kind = ["application/grpc", subtype.unwrap_or_default()].concat();
    encode::field(block, b"content-type", kind.as_bytes());
}
