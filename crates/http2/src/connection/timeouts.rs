//! The timeouts of a connection, keepalive pings, and the limit for a client's pings.
//!
//! The rules for a client's pings are those of grpc-go, because clients are configured for these rules. A client that
//! pings too often receives a GOAWAY frame with the text `too_many_pings`, and reacts by pinging less often.

use super::{Connection, Phase, StreamData};
use crate::error::Violation;
use crate::frame::{self, FrameHead};
use crate::options::Options;
use std::time::{Duration, Instant};

/// The timers of a connection, and the state of the client's pings.
#[derive(Debug)]
pub(super) struct Timeouts {
    /// The time at which the last frame was received.
    last_received: Instant,
    /// The time of the server's keepalive ping, if no frame was received since then.
    ping_sent: Option<Instant>,
    /// The deadline for the client's preface and SETTINGS; `None` once they were received.
    handshake_deadline: Option<Instant>,
    /// The deadline for the acknowledgement of the server's SETTINGS; `None` once it was received.
    settings_ack_deadline: Option<Instant>,
    /// The time since which there have been no calls; `None` while a call is open, and after the idle timeout.
    idle_since: Option<Instant>,
    last_client_ping: Option<Instant>,
    /// The number of client pings that arrived sooner than the minimum interval after the previous one. The first ping
    /// after a response resets the count.
    early_pings: u8,
    /// A part of a response was sent since the client's last ping, which permits another ping.
    response_sent: bool,
}

/// A deadline that the client has missed. The string is the expected action, such as "to answer a ping".
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct MissedDeadline(pub(crate) &'static str);

impl Timeouts {
    pub(super) fn new(options: &Options, now: Instant) -> Self {
        let deadline = now.checked_add(options.handshake_timeout);
        Self {
            last_received: now,
            ping_sent: None,
            handshake_deadline: deadline,
            settings_ack_deadline: deadline,
            idle_since: Some(now),
            last_client_ping: None,
            early_pings: 0,
            response_sent: false,
        }
    }

    pub(super) fn frame_received(&mut self, now: Instant) {
        self.last_received = now;
        self.ping_sent = None;
    }

    pub(super) fn handshake_completed(&mut self) {
        self.handshake_deadline = None;
    }

    pub(super) fn settings_acknowledged(&mut self) {
        self.settings_ack_deadline = None;
    }

    pub(super) fn call_started(&mut self) {
        self.idle_since = None;
    }

    /// Records that the last open call has ended.
    pub(super) fn last_call_ended(&mut self, now: Instant) {
        self.idle_since = Some(now);
    }

    pub(super) fn response_sent(&mut self) {
        self.response_sent = true;
    }
}

impl<T: StreamData> Connection<T> {
    /// Handles a PING frame from the client, which is either a ping or the acknowledgement of the server's ping.
    /// Acknowledges a ping, and fails if the client pings too often.
    pub(super) fn ping(&mut self, head: FrameHead, payload: &[u8]) -> Result<(), Violation> {
        if head.id != 0 {
            return Err(Violation::protocol("PING on a nonzero stream"));
        }
        let data: [u8; 8] = payload
            .try_into()
            .map_err(|_| Violation::frame_size("PING is not eight bytes long"))?;
        if head.has(frame::ACK) {
            self.shutdown.ping_acknowledged(data);
            return Ok(());
        }
        self.put_ping(frame::ACK, data);
        let previous = self.timeouts.last_client_ping.replace(self.now);
        if std::mem::take(&mut self.timeouts.response_sent) {
            self.timeouts.early_pings = 0;
            return Ok(());
        }
        let uses_idle_interval = self.streams.is_empty() && !self.options.ping_without_calls;
        let interval_min = if uses_idle_interval {
            IDLE_PING_INTERVAL_MIN
        } else {
            self.options.ping_interval_min
        };
        let is_early = previous.is_some_and(|previous| previous + interval_min > self.now);
        if is_early && interval_min >= MEASURABLE_INTERVAL_MIN {
            self.timeouts.early_pings += 1;
        }
        if self.timeouts.early_pings > EARLY_PINGS_MAX {
            return Err(Violation::excessive_load("too_many_pings"));
        }
        Ok(())
    }

    /// Returns the time at which [`Connection::handle_timeouts`] must be called next.
    pub(crate) fn next_timeout(&self) -> Option<Instant> {
        let (timeouts, options) = (&self.timeouts, &self.options);
        let deadlines = [
            timeouts.handshake_deadline,
            timeouts.settings_ack_deadline,
            self.keepalive_deadline(),
            timeouts.idle_since.and_then(|since| since.checked_add(options.idle_max?)),
            // The second GOAWAY of the connection's graceful shutdown.
            self.shutdown.next_timeout(),
            // The server resets a stream if the client has not ended its request some time after the response.
            self.closing.next_timeout(),
        ];
        deadlines.into_iter().flatten().min()
    }

    /// Returns the time at which to send a keepalive ping or, if one was sent, the deadline for the client's reply.
    fn keepalive_deadline(&self) -> Option<Instant> {
        match self.timeouts.ping_sent {
            Some(sent) => sent.checked_add(self.options.keepalive_timeout),
            None => self.timeouts.last_received.checked_add(self.options.keepalive_interval),
        }
    }

    /// Handles all timers that are due. Fails if the client has missed a deadline, which must end the connection.
    pub(crate) fn handle_timeouts(&mut self) -> Result<(), MissedDeadline> {
        let now = self.now;
        let is_due = |time: Option<Instant>| time.is_some_and(|time| time <= now);
        if self.phase == Phase::Failed {
            return Ok(());
        }
        if is_due(self.timeouts.handshake_deadline) {
            return Err(MissedDeadline("to complete the handshake"));
        }
        if is_due(self.timeouts.settings_ack_deadline) {
            return Err(MissedDeadline("to acknowledge settings"));
        }
        if is_due(self.keepalive_deadline()) {
            if self.timeouts.ping_sent.is_some() {
                return Err(MissedDeadline("to answer a ping"));
            }
            self.timeouts.ping_sent = Some(now);
            self.put_ping(0, [0; 8]);
        }
        let idle_max = self.options.idle_max;
        if is_due(self.timeouts.idle_since.and_then(|since| since.checked_add(idle_max?))) {
            self.timeouts.idle_since = None;
            self.start_shutdown();
        }
        if is_due(self.shutdown.next_timeout()) {
            self.send_final_goaway();
        }
        // Resets each stream whose response is complete, if its request is still open and the client sends no more.
        self.reset_silent_half_closed();
        Ok(())
    }
}

/// Maximum number of early pings that are allowed. After one more, the connection is closed.
const EARLY_PINGS_MAX: u8 = 2;

/// Lowest value of `Options::ping_interval_min` that is enforced. The connection's task reads the clock only once each
/// time it is polled, so all pings that it processes in one poll seem to arrive at the same time.
///
/// A lower value of the option does not disable `IDLE_PING_INTERVAL_MIN`.
const MEASURABLE_INTERVAL_MIN: Duration = Duration::from_millis(1);

/// Minimum time between the pings of a client without calls, unless `Options::ping_without_calls` is set.
const IDLE_PING_INTERVAL_MIN: Duration = Duration::from_secs(2 * 60 * 60);
