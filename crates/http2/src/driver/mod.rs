//! The task of a connection: [`crate::serve()`] creates a [`Driver`] and polls it. The driver
//! connects the transport, the protocol's state machine ([`Connection`]), the handler, the service
//! and the outbox.
//!
//! The [`Handler`] processes fast calls, which are gRPC calls that run inside this task. The
//! [`Service`] receives all other requests, each in a task of its own. The [`Outbox`] is the queue
//! through which both pass their responses to this task, from any thread.
//!
//! In each round, the task reads once, passes all received requests to the handler or the service,
//! takes all responses from the outbox, and writes the whole output.
//!
//! - While the output is full because the client does not read, the task reads nothing from the
//!   client. So a client cannot make the output grow with frames that need a reply, such as PING.
//! - One timer serves all deadlines and timeouts. A running timer is only moved to an earlier time,
//!   never to a later one, so it can expire when nothing is due any more.

mod calls;
mod idle_states;
mod outbox;
mod service;
mod transport;

pub use service::Service;

use crate::connection::{self, Connection, Event, MissedDeadline};
use crate::deadline::Deadlines;
use crate::error::{Error, Violation};
use crate::handler::Handler;
use crate::options::Options;
use crate::responder::{CallState, Outbox, OutboxEntry};
use crate::streams::Key;
use crate::turns::TurnState;
use bytes::BytesMut;
use calls::FastCall;
use idle_states::IdleStates;
use service::ServiceCall;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};
use std::time::Instant;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::task::JoinSet;
use tokio::time::Sleep;

/// A connection with its transport, handler and service.
pub(crate) struct Driver<S, H: Handler, F> {
    /// The transport, such as a TCP or TLS connection. Everywhere else in this file, "stream" means an HTTP/2 stream.
    stream: S,
    handler: H,
    service: F,
    options: Arc<Options>,
    connection: Connection<Call<H>>,
    /// Received bytes that were not processed yet.
    input: BytesMut,
    /// The input contains bytes that were read before this task started.
    has_initial_input: bool,
    /// Bytes to reserve in `input` when it has too little space for a read.
    read_bytes: usize,
    /// The client has closed its side of the transport.
    input_closed: bool,
    outbox: Arc<Outbox<H::Response>>,
    /// A spare list that is swapped with the outbox's list of entries, so that their memory is reused. It is empty
    /// between two rounds.
    entries: Vec<(Key, OutboxEntry<H::Response>)>,
    /// States of closed streams, which new streams reuse.
    idle_states: IdleStates<H::Response>,
    /// The header block that is being encoded. It is stored to reuse its memory.
    header_buffer: Vec<u8>,
    deadlines: Deadlines,
    /// Streams whose receive windows are kept closed, because the client has too many unread responses or because a
    /// [`crate::PauseGuard`] exists.
    paused_streams: Vec<Key>,
    /// Tasks of requests that the service handles.
    tasks: JoinSet<()>,
    timer: Timer,
    /// Whether the connection has a *turn*, or waits for one. A large response is produced in parts, and a turn is the
    /// permit to produce one part. Only a few connections have a turn at a time ([`crate::Turns`]).
    turn: TurnState,
    /// The time since which the transport has accepted no output. None if no write is blocked.
    blocked_since: Option<Instant>,
}

/// The data that the driver stores for a stream.
#[derive(Default)]
enum Call<H: Handler> {
    /// The request was rejected, or is not assigned to the handler or the service yet.
    #[default]
    Unassigned,
    Fast(FastCall<H>),
    Service(ServiceCall<H::Response>),
}

impl<H: Handler> Call<H> {
    /// Returns the state that the connection's task shares with the call's responders.
    fn state(&self) -> &CallState<H::Response> {
        match self {
            // `queued` and `sent` are called only for bytes of a response body, and a rejection has no body.
            Self::Unassigned => unreachable!("such a request has a response without a body"),
            Self::Fast(fast) => &fast.state,
            Self::Service(call) => &call.state,
        }
    }
}

impl<H: Handler> connection::StreamData for Call<H> {
    fn queued(&mut self, bytes: usize) {
        self.state().add_queued(bytes);
    }

    fn sent(&mut self, bytes: usize) {
        self.state().remove_queued(bytes);
    }
}

impl<S, H, F> Driver<S, H, F>
where
    S: AsyncRead + AsyncWrite + Unpin,
    H: Handler,
    F: Service,
{
    pub(crate) fn new(
        stream: S,
        input: BytesMut,
        options: Arc<Options>,
        handler: H,
        service: F,
    ) -> Self {
        let now = tokio::time::Instant::now();
        Self {
            stream,
            handler,
            service,
            connection: Connection::new(Arc::clone(&options), now.into_std()),
            options,
            has_initial_input: !input.is_empty(),
            input,
            read_bytes: transport::READ_BUFFER_BYTES_MIN.get(),
            input_closed: false,
            outbox: Arc::new(Outbox::new()),
            entries: Vec::new(),
            idle_states: IdleStates(Vec::new()),
            header_buffer: Vec::new(),
            deadlines: Deadlines::default(),
            paused_streams: Vec::new(),
            tasks: JoinSet::new(),
            timer: Timer {
                sleep: Box::pin(tokio::time::sleep_until(now)),
                expires_at: None,
                waker: None,
            },
            turn: TurnState::Idle,
            blocked_since: None,
        }
    }

    /// Starts the graceful shutdown.
    pub(crate) fn start_shutdown(&mut self) {
        self.connection.start_shutdown();
    }

    /// Runs the connection until it ends. If the client has violated the protocol or a limit, the
    /// output contains a GOAWAY, which [`Driver::close`] sends.
    pub(crate) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Error>> {
        self.outbox.task_started(cx.waker());
        let now = tokio::time::Instant::now().into_std();
        self.connection.set_now(now);
        if self.timer.take_if_due(now) {
            // If the process was suspended, the awaited reply of the client may already be in the
            // socket, and the socket may accept output again. So read and write once, before a
            // timeout ends the connection.
            if self.can_read() && self.poll_read(cx)?.is_ready() {
                self.process_input()?;
            }
            let _ = self.poll_write(cx)?;
            self.handle_timeouts(now)?;
        }
        if std::mem::take(&mut self.has_initial_input) {
            self.process_input()?;
        }
        for _ in 0..CONNECTION_ROUNDS_MAX.get() {
            let output_was_full = self.connection.is_output_full();
            let has_read = self.can_read() && self.poll_read(cx)?.is_ready();
            if has_read {
                self.process_input()?;
            }
            self.process_outbox()?;
            let is_done = self.connection.is_done();
            let queued_before_write = self.connection.queued();
            let written = self.poll_write(cx)?;
            if written.is_ready() && is_done {
                return Poll::Ready(Ok(()));
            }
            if written.is_ready() && self.input_closed {
                return Poll::Ready(self.result_after_disconnect());
            }
            // Produce the next part of a large response, if the connection has the permit for it (see `turn`).
            let had_turn = self.produce_part(cx);
            let has_progress =
                has_read || had_turn || (output_was_full && !self.connection.is_output_full());
            // `poll_write` can also move data from the queues of the streams to the output. That can
            // end the last call or reopen a window, so another round is needed.
            let has_sent_queued = self.connection.queued() < queued_before_write;
            // `try_sleep` returns false if the outbox has new entries. Otherwise, it marks this task as waiting, so
            // that the next entry wakes the task.
            if !has_progress && !has_sent_queued && self.outbox.try_sleep() {
                self.free_idle_memory();
                ready!(self.poll_timer(cx, now));
                break;
            }
        }
        // The task has more work, or its timer has expired. The runtime polls it again after other
        // tasks had a chance to run.
        cx.waker().wake_by_ref();
        Poll::Pending
    }

    /// Returns true if more input can arrive and the output has space for the replies to it.
    fn can_read(&self) -> bool {
        !self.input_closed && !self.connection.is_output_full()
    }

    /// Returns the result of a connection whose client has closed its side of the transport.
    fn result_after_disconnect(&self) -> Result<(), Error> {
        let is_graceful = self.connection.streams_len() == 0 && self.input.is_empty();
        if is_graceful { Ok(()) } else { Err(Error::Disconnected) }
    }

    /// Passes all events in the input to the handler and the service.
    fn process_input(&mut self) -> Result<(), Error> {
        loop {
            let event = self.connection.next(&mut self.input);
            // Any frame can close a stream. `remove_closed` reports closed streams to the handler or the service.
            self.remove_closed();
            match event? {
                None => break,
                Some(Event::Head { key, end }) => self.handle_head(key, end),
                Some(Event::Data { key, data, end }) => self.handle_data(key, data, end),
                Some(Event::Trailers { key }) => self.handle_trailers(key),
            }
        }
        self.handler.batch_end();
        Ok(())
    }

    /// Moves the responses in the outbox to the queues of their streams, and from there to the output as far as flow
    /// control and the output's size allow. Fails the connection if too many bytes remain queued.
    fn process_outbox(&mut self) -> Result<(), Error> {
        self.process_entries();
        self.connection.fill_output();
        self.remove_closed();
        self.reopen_windows();
        if self.connection.queued() > self.options.queued_bytes_max {
            let violation = Violation::excessive_load("the client does not read its responses");
            self.connection.fail(violation);
            return Err(violation.into());
        }
        Ok(())
    }

    /// Handles expired timeouts and deadlines.
    fn handle_timeouts(&mut self, now: Instant) -> Result<(), Error> {
        let stall_deadline =
            self.blocked_since.and_then(|since| since.checked_add(self.options.stall_timeout));
        if stall_deadline.is_some_and(|deadline| deadline <= now) {
            return Err(Error::TimedOut { action: "to read its responses" });
        }
        self.connection
            .handle_timeouts()
            .map_err(|MissedDeadline(action)| Error::TimedOut { action })?;
        while let Some(key) = self.deadlines.pop_expired(now) {
            self.expire(key, now);
        }
        self.remove_closed();
        Ok(())
    }

    /// Sets the timer for the earliest timeout or deadline. Ready if that has expired.
    fn poll_timer(&mut self, cx: &mut Context<'_>, now: Instant) -> Poll<()> {
        let stall_deadline =
            self.blocked_since.and_then(|since| since.checked_add(self.options.stall_timeout));
        let deadlines = [self.connection.next_timeout(), self.deadlines.next(), stall_deadline];
        let Some(next) = deadlines.into_iter().flatten().min() else { return Poll::Pending };
        self.timer.poll(cx, next.max(now))
    }
}

impl<S, H: Handler, F> Driver<S, H, F> {
    /// Closes all streams, because the connection is closed, and notifies the handler and the
    /// service. Returns the service's tasks, which can still run.
    pub(crate) fn close_all_calls(&mut self) -> &mut JoinSet<()> {
        self.turn = TurnState::Idle;
        self.connection.close_all();
        self.remove_closed();
        &mut self.tasks
    }
}

// The future of a connection can be dropped at any time. `Handler::closed` must be called for each
// open call in this case, too.
impl<S, H: Handler, F> Drop for Driver<S, H, F> {
    fn drop(&mut self) {
        self.close_all_calls();
    }
}

/// The timer of a connection.
struct Timer {
    sleep: Pin<Box<Sleep>>,
    /// The time at which `sleep` expires. `None` before the timer is first set, and after `take_if_due` has unset it.
    expires_at: Option<Instant>,
    /// The waker that `sleep` calls.
    waker: Option<Waker>,
}

impl Timer {
    /// Returns true if the timer has expired, and unsets it in that case.
    fn take_if_due(&mut self, now: Instant) -> bool {
        self.expires_at.take_if(|time| *time <= now).is_some()
    }

    /// Sets the timer to `next`, unless it expires earlier anyway. Ready if it has expired.
    fn poll(&mut self, cx: &mut Context<'_>, next: Instant) -> Poll<()> {
        let is_early_enough = self.expires_at.is_some_and(|time| time <= next);
        let has_waker = self.waker.as_ref().is_some_and(|waker| waker.will_wake(cx.waker()));
        if is_early_enough && has_waker {
            return Poll::Pending;
        }
        if !is_early_enough {
            self.expires_at = Some(next);
            self.sleep.as_mut().reset(next.into());
        }
        self.waker = Some(cx.waker().clone());
        self.sleep.as_mut().poll(cx)
    }
}

limits::limit! {
    /// Maximum number of times that a connection's task reads and writes before it lets other tasks run. A higher
    /// limit would delay other clients.
    const CONNECTION_ROUNDS_MAX: usize = 16, random_min 1;
}

#[cfg(test)]
mod tests;
