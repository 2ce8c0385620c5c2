//! [`Greeting`]: the state of a member, and its [`Memory`] of the receiver. `docs/formats/history.md` has the format.

use crate::history::{History, INITIAL_TERM, Position};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use prost::Message as _;

/// The message that a member adds to each request and response between itself and a peer.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Greeting {
    /// The id of the sender.
    #[prost(fixed64, tag = "1")]
    pub from: u64,
    /// The id of the receiver.
    #[prost(fixed64, tag = "2")]
    pub to: u64,
    /// The sender's history.
    #[prost(message, required, tag = "3")]
    pub history: History,
    /// The sender's process.
    #[prost(message, required, tag = "4")]
    pub run: Run,
    /// Whether `run` is on the sender's disk. Until then, a restart can repeat its number.
    #[prost(bool, tag = "5")]
    pub is_run_saved: bool,
    /// The term and the last entry with which the process has started.
    #[prost(message, required, tag = "6")]
    pub at_start: Progress,
    /// The present term and last entry.
    #[prost(message, required, tag = "7")]
    pub current: Progress,
    /// The durable term, and the last committed entry that is durable. No crash takes the sender back before them.
    #[prost(message, required, tag = "8")]
    pub durable: Progress,
    /// The sender's leader, or 0.
    #[prost(fixed64, tag = "9")]
    pub lead: u64,
    /// The voters in the sender's list of members.
    #[prost(fixed64, repeated, tag = "10")]
    pub voters: Vec<u64>,
    /// Milliseconds since the start of the process.
    #[prost(uint64, tag = "11")]
    pub uptime: u64,
    /// Whether the sender knows that it has lost votes or entries.
    #[prost(bool, tag = "12")]
    pub has_forgotten: bool,
    /// The term of the sender's [`crate::Recovery`], or 0.
    #[prost(uint64, tag = "13")]
    pub recovery_term: u64,
    /// The sender's memory of the receiver.
    #[prost(message, optional, tag = "14")]
    pub memory: Option<Memory>,
    /// Whether the receiver has published its client URLs in the sender's log.
    #[prost(bool, tag = "15")]
    pub receiver_was_active: bool,
    /// Whether the sender has applied the removal of the receiver.
    #[prost(bool, tag = "16")]
    pub receiver_is_removed: bool,
    /// A process that uses the receiver's id although another one responds at the receiver's URL.
    #[prost(fixed64, optional, tag = "17")]
    pub duplicate: Option<u64>,
    /// The process that has last responded at the receiver's URL.
    #[prost(fixed64, optional, tag = "18")]
    pub responder: Option<u64>,
    /// A removed member that responds at the receiver's URL.
    #[prost(fixed64, optional, tag = "19")]
    pub removed_responder: Option<u64>,
}

/// One process of a member, from its start to its end.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Run {
    /// A random number that identifies the data directory and its copies.
    #[prost(fixed64, tag = "1")]
    pub directory: u64,
    /// Whether the log already had entries when the directory got its number, because etcd or an earlier release has
    /// written it. A new number then does not indicate a loss.
    #[prost(bool, tag = "2")]
    pub is_inherited: bool,
    /// The number of starts on this directory, including this one.
    #[prost(uint64, tag = "3")]
    pub number: u64,
    /// A random number that identifies the process.
    #[prost(fixed64, tag = "4")]
    pub process: u64,
}

impl Run {
    /// Returns true if no process of Quorate has run on the directory before, and its log has had no election.
    #[must_use]
    pub fn is_first(&self) -> bool {
        self.number == 1 && !self.is_inherited
    }
}

/// A member's term, and an entry of its log.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
#[allow(missing_docs, reason = "the fields that have this type describe it")]
pub struct Progress {
    #[prost(uint64, tag = "1")]
    pub term: u64,
    #[prost(message, required, tag = "2")]
    pub entry: Position,
}

/// The part of a peer's greetings that a member keeps across restarts.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Memory {
    /// See [`Greeting::run`].
    #[prost(message, required, tag = "1")]
    pub run: Run,
    /// See [`Greeting::durable`].
    #[prost(message, required, tag = "2")]
    pub durable: Progress,
}

impl Greeting {
    /// Returns the value of the HTTP header.
    #[must_use]
    pub fn to_header(&self) -> String {
        STANDARD_NO_PAD.encode(self.encode_to_vec())
    }

    /// Parses the value of the HTTP header.
    #[must_use]
    pub fn from_header(header: &[u8]) -> Option<Self> {
        Self::decode(&*STANDARD_NO_PAD.decode(header).ok()?).ok()
    }

    /// Returns true if the sender's directory has replaced one in which it had voted, as far as `witness` knows.
    pub(crate) fn has_new_directory(&self, witness: &Self) -> bool {
        let is_replaced = |memory: Memory| {
            memory.run.directory != self.run.directory && memory.durable.term > INITIAL_TERM
        };
        let is_unused = self.run.number == 1 && self.current.term <= INITIAL_TERM;
        !self.run.is_inherited
            && (witness.memory.is_some_and(is_replaced)
                || (is_unused && witness.receiver_was_active))
    }

    /// Returns true if the sender's process has started from an older state than the one that `witness` remembers.
    pub(crate) fn has_old_directory(&self, witness: &Self) -> bool {
        witness.memory.is_some_and(|Memory { run, durable }| {
            let repeats_run = run.directory == self.run.directory && run.number >= self.run.number;
            run.process != self.run.process
                && durable.term > INITIAL_TERM
                && (repeats_run || self.at_start.is_before(durable))
        })
    }

    /// Returns true if `witness` proves that the sender may lack votes or entries that it has acknowledged.
    pub(crate) fn lacks_promises(&self, witness: &Self) -> bool {
        // A member that has since recovered, or has followed the leader of a later term, has all committed entries of
        // the remembered term, and its votes in that term cannot matter any more.
        let settled_term = self.recovery_term.max(self.durable.entry.term);
        let is_settled = witness.memory.is_some_and(|memory| memory.durable.term < settled_term);
        (self.has_new_directory(witness) || self.has_old_directory(witness)) && !is_settled
    }
}

impl Progress {
    pub(crate) fn is_before(self, other: Self) -> bool {
        self.term < other.term || self.entry < other.entry
    }
}
