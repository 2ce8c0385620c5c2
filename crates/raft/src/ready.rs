//! A node returns its work to the application in a [`Ready`]: state to store, messages to send, and entries to apply.

use raftpb::{Entry, HardState, Message, Snapshot};
use std::fmt;

/// A node's role in the cluster.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub enum StateType {
    /// Follows a leader, or waits for one.
    #[default]
    Follower,
    /// Requests votes.
    Candidate,
    /// Leads the cluster.
    Leader,
    /// Runs a pre-vote, to find out whether it would win an election.
    PreCandidate,
}

impl fmt::Display for StateType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            StateType::Follower => "StateFollower",
            StateType::Candidate => "StateCandidate",
            StateType::Leader => "StateLeader",
            StateType::PreCandidate => "StatePreCandidate",
        })
    }
}

/// State that need not survive a restart.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct SoftState {
    /// The leader's id; [`crate::NONE`] if unknown.
    pub lead: u64,
    /// This node's role.
    pub state: StateType,
}

/// The result of a read request. Once this node has applied `index`, its state includes every write committed before
/// the request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReadState {
    /// The index that must be applied before the read.
    pub index: u64,
    /// The context that the application passed with the read request, to recognize the result.
    pub request_ctx: bytes::Bytes,
}

/// All work that a node requests from its application at one moment.
///
/// Without asynchronous storage writes, the application first stores `snapshot`, `entries` and `hard_state`. The
/// snapshot must always be durable, the other two only if `must_sync` is true. The application then sends `messages`,
/// applies `snapshot` and `committed_entries`, and finally calls `advance` on the node.
///
/// With asynchronous storage writes, `messages` also contains messages to the storage threads with everything to store
/// and apply. The application then does not store or apply the other fields itself, and does not call `advance`.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Ready {
    /// The new soft state, if it changed.
    pub soft_state: Option<SoftState>,
    /// The new hard state, if it changed. Must be stored before messages are sent.
    pub hard_state: Option<HardState>,
    /// Confirmed reads. Each can be served once its index is applied.
    pub read_states: Vec<ReadState>,
    /// Entries to store before messages are sent.
    pub entries: Vec<Entry>,
    /// A received snapshot to store before messages are sent.
    pub snapshot: Option<Snapshot>,
    /// Entries to apply.
    pub committed_entries: Vec<Entry>,
    /// Messages to send.
    pub messages: Vec<Message>,
    /// Whether `entries` and `hard_state` must be durable before messages are sent. True if there are entries, or the
    /// term or vote changed. A new commit index alone may be lost.
    pub must_sync: bool,
}

/// An initial member of a new cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Peer {
    /// The member's id.
    pub id: u64,
    /// Data for the application, stored in the log.
    pub context: Option<bytes::Bytes>,
}

/// The result of sending a snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SnapshotStatus {
    /// The follower has received the snapshot.
    Finish,
    /// The snapshot must be sent again.
    Failure,
}
