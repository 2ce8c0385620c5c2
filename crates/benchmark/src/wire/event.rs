//! Events of the gRPC calls on a connection: a received message, or the end of a call. Socket reads produce them.

use api::Code;
use std::fmt;
use std::time::Instant;

/// A list of events, with the content of their messages. It is reused for each read.
#[derive(Debug, Default)]
pub(crate) struct Events {
    list: Vec<Event>,
    /// The content of all messages in `list`, concatenated.
    bytes: Vec<u8>,
}

/// An event of a call.
#[derive(Clone, Debug)]
pub(crate) struct Event {
    /// The number by which the caller identifies the call.
    pub(crate) token: u32,
    /// The time when the data was read from the socket.
    pub(crate) at: Instant,
    pub(crate) kind: EventKind,
}

#[derive(Clone, Debug)]
pub(crate) enum EventKind {
    /// A received message, as its start and end offset in `Events::bytes`. [`Events::message`] returns its content.
    Message(usize, usize),
    /// One received message of a call that discards the content of its messages. The value is its length in bytes.
    Counted(u64),
    /// The end of the call. No further event of this call follows.
    Ended(Result<(), Failure>),
}

/// The error of a failed call.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Failure {
    /// The gRPC code.
    pub(crate) code: i32,
    pub(crate) text: String,
}

impl Failure {
    pub(crate) fn new(code: Code, text: impl Into<String>) -> Self {
        Self { code: code.into(), text: text.into() }
    }

    /// Returns the name of the code.
    pub(crate) fn code_name(&self) -> String {
        format!("{:?}", Code::from(self.code))
    }
}

/// Formats the error as Go's clients do.
impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "rpc error: code = {} desc = {}", self.code_name(), self.text)
    }
}

impl std::error::Error for Failure {}

impl Events {
    pub(crate) fn clear(&mut self) {
        self.list.clear();
        self.bytes.clear();
    }

    pub(crate) fn list(&self) -> &[Event] {
        &self.list
    }

    /// Returns the content of a [`EventKind::Message`].
    pub(crate) fn message(&self, from: usize, to: usize) -> &[u8] {
        &self.bytes[from..to]
    }

    pub(super) fn push(&mut self, token: u32, at: Instant, kind: EventKind) {
        self.list.push(Event { token, at, kind });
    }

    pub(super) fn push_message(&mut self, token: u32, at: Instant, message: &[u8]) {
        let from = self.bytes.len();
        self.bytes.extend_from_slice(message);
        self.push(token, at, EventKind::Message(from, self.bytes.len()));
    }
}
