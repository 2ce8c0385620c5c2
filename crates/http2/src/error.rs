//! Error codes of HTTP/2, the errors that end a connection, and violations of the protocol.
//!
//! The status of a gRPC call is part of a response and not an error; see `status.rs`.

use std::fmt;
use std::io;

/// An error code of HTTP/2 (RFC 9113, section 7). A peer may send codes that are not defined here.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Reason(pub u32);

impl Reason {
    /// No error.
    pub const NO_ERROR: Self = Self(0x0);
    /// A violation of the protocol without a more specific code.
    pub const PROTOCOL_ERROR: Self = Self(0x1);
    /// An internal error of the sender.
    pub const INTERNAL_ERROR: Self = Self(0x2);
    /// A peer sent more than the flow-control window allowed.
    pub const FLOW_CONTROL_ERROR: Self = Self(0x3);
    /// The peer did not acknowledge SETTINGS in time.
    pub const SETTINGS_TIMEOUT: Self = Self(0x4);
    /// A frame for a closed stream.
    pub const STREAM_CLOSED: Self = Self(0x5);
    /// A frame with an invalid size.
    pub const FRAME_SIZE_ERROR: Self = Self(0x6);
    /// The request was not processed, and can be retried.
    pub const REFUSED_STREAM: Self = Self(0x7);
    /// The stream is no longer needed.
    pub const CANCEL: Self = Self(0x8);
    /// The state of header compression is lost.
    pub const COMPRESSION_ERROR: Self = Self(0x9);
    /// The peer causes excessive load.
    pub const ENHANCE_YOUR_CALM: Self = Self(0xb);
}

impl fmt::Debug for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = match *self {
            Self::NO_ERROR => "NO_ERROR",
            Self::PROTOCOL_ERROR => "PROTOCOL_ERROR",
            Self::INTERNAL_ERROR => "INTERNAL_ERROR",
            Self::FLOW_CONTROL_ERROR => "FLOW_CONTROL_ERROR",
            Self::SETTINGS_TIMEOUT => "SETTINGS_TIMEOUT",
            Self::STREAM_CLOSED => "STREAM_CLOSED",
            Self::FRAME_SIZE_ERROR => "FRAME_SIZE_ERROR",
            Self::REFUSED_STREAM => "REFUSED_STREAM",
            Self::CANCEL => "CANCEL",
            Self::COMPRESSION_ERROR => "COMPRESSION_ERROR",
            Self::ENHANCE_YOUR_CALM => "ENHANCE_YOUR_CALM",
            Self(other) => return write!(f, "code {other}"),
        };
        f.write_str(name)
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// An error that has ended a connection. The connection is unusable.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The transport failed.
    #[error("the transport failed")]
    Io(#[from] io::Error),
    /// The client violated the protocol, and was sent a GOAWAY.
    #[error("the client violated the protocol: {violation} ({reason})")]
    Client {
        /// The code in the GOAWAY.
        reason: Reason,
        /// The violated rule.
        violation: &'static str,
    },
    /// The client closed the transport during a call or within a frame.
    #[error("the client closed the connection during a call or a frame")]
    Disconnected,
    /// The client did not reply to a ping, complete the handshake, or read its responses in time.
    #[error("the client took too long {action}")]
    TimedOut {
        /// The action that the client did not complete in time. It starts with "to", as in "to answer a ping".
        action: &'static str,
    },
}

/// A violation of the protocol that ends the connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Violation {
    pub(crate) reason: Reason,
    /// Written to the log, and sent as debug data of the GOAWAY.
    pub(crate) description: &'static str,
}

impl Violation {
    pub(crate) fn protocol(description: &'static str) -> Self {
        Self { reason: Reason::PROTOCOL_ERROR, description }
    }

    pub(crate) fn frame_size(description: &'static str) -> Self {
        Self { reason: Reason::FRAME_SIZE_ERROR, description }
    }

    pub(crate) fn flow_control(description: &'static str) -> Self {
        Self { reason: Reason::FLOW_CONTROL_ERROR, description }
    }

    pub(crate) fn excessive_load(description: &'static str) -> Self {
        Self { reason: Reason::ENHANCE_YOUR_CALM, description }
    }
}

impl From<Violation> for Error {
    fn from(violation: Violation) -> Self {
        Self::Client { reason: violation.reason, violation: violation.description }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The names and codes are those of RFC 9113, section 7. `Reason` has no constant for the codes 10
    /// (`CONNECT_ERROR`), 12 (`INADEQUATE_SECURITY`) and 13 (`HTTP_1_1_REQUIRED`), so they are logged as numbers.
    #[test]
    fn reasons_are_logged_with_the_names_of_the_rfc() {
        let names: Vec<String> = (0..=12).map(|code| Reason(code).to_string()).collect();
        let expected = "NO_ERROR PROTOCOL_ERROR INTERNAL_ERROR FLOW_CONTROL_ERROR SETTINGS_TIMEOUT \
            STREAM_CLOSED FRAME_SIZE_ERROR REFUSED_STREAM CANCEL COMPRESSION_ERROR";
        assert_eq!(names[..10].join(" "), expected);
        assert_eq!(names[10..], ["code 10", "ENHANCE_YOUR_CALM", "code 12"]);
    }
}
