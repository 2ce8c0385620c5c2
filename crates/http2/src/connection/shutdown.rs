//! The graceful shutdown of a connection, with two GOAWAY frames, so that no request is lost.
//!
//! The first GOAWAY announces the shutdown. The server still accepts requests, because the client
//! may have sent them before it received the GOAWAY. The second GOAWAY contains the id of the last
//! accepted request. The server sends it when the client has acknowledged a ping that follows the
//! first GOAWAY, or after [`GOAWAY_TIMEOUT`]. The connection is closed when all accepted requests
//! have their responses.

use super::{Connection, Phase, StreamData};
use crate::error::Reason;
use crate::frame;
use std::time::{Duration, Instant};

/// The progress of the shutdown.
#[derive(Debug, Default)]
pub(super) struct Shutdown {
    stage: Stage,
    /// The client has sent a GOAWAY, and will send no more requests.
    client_sent_goaway: bool,
}

#[derive(Debug, Default, Clone, Copy)]
enum Stage {
    #[default]
    Open,
    /// The first GOAWAY was sent. The second one is sent at this time at the latest.
    Announced(Instant),
    /// The client has acknowledged the ping after the first GOAWAY. The next call of `is_done` sends the second GOAWAY.
    Acknowledged,
    /// The second GOAWAY was sent with this stream id. Requests with a greater id are not accepted.
    Final(u32),
}

impl Shutdown {
    /// Returns true if a new request with this stream id is accepted.
    pub(super) fn accepts(&self, id: u32) -> bool {
        !matches!(self.stage, Stage::Final(last) if id > last)
    }

    pub(super) fn goaway_received(&mut self) {
        self.client_sent_goaway = true;
    }

    pub(super) fn ping_acknowledged(&mut self, data: [u8; 8]) {
        if let Stage::Announced(_) = self.stage
            && data == PING_DATA
        {
            self.stage = Stage::Acknowledged;
        }
    }

    /// Returns the time at which the second GOAWAY is due even if the client has not acknowledged the ping.
    pub(super) fn next_timeout(&self) -> Option<Instant> {
        match self.stage {
            Stage::Announced(deadline) => Some(deadline),
            _ => None,
        }
    }
}

impl<T: StreamData> Connection<T> {
    /// Starts the graceful shutdown, unless it was started before.
    pub(crate) fn start_shutdown(&mut self) {
        if !matches!(self.shutdown.stage, Stage::Open) || self.phase == Phase::Failed {
            return;
        }
        self.shutdown.stage = Stage::Announced(self.now + GOAWAY_TIMEOUT);
        // Append the first GOAWAY to the output. Its stream id is the highest possible one, so it excludes no request
        // yet (RFC 9113, section 6.8).
        self.put_go_away(frame::ID_MAX, Reason::NO_ERROR, b"");
        self.put_ping(/* flags */ 0, PING_DATA);
    }

    /// Sends the second GOAWAY, with the id of the last accepted request.
    pub(super) fn send_final_goaway(&mut self) {
        self.shutdown.stage = Stage::Final(self.last_id);
        self.put_go_away(self.last_id, Reason::NO_ERROR, b"");
    }

    /// Sends the second GOAWAY if the client has acknowledged the ping. Then returns true if the connection can be
    /// closed once its output is sent.
    ///
    /// The connection can be closed if it has failed, or if it has no open streams and will receive no further
    /// requests.
    pub(crate) fn is_done(&mut self) -> bool {
        if matches!(self.shutdown.stage, Stage::Acknowledged) {
            self.send_final_goaway();
        }
        let no_more_requests =
            matches!(self.shutdown.stage, Stage::Final(_)) || self.shutdown.client_sent_goaway;
        self.phase == Phase::Failed || (no_more_requests && self.streams.is_empty())
    }
}

/// Time in which a client must acknowledge the ping after the first GOAWAY. Requests that arrive after this time
/// are not served.
pub(super) const GOAWAY_TIMEOUT: Duration = Duration::from_secs(1);

/// The payload of the ping after the first GOAWAY. It distinguishes the acknowledgement of this ping from that of a
/// keepalive ping.
const PING_DATA: [u8; 8] = *b"goodbye!";
