//! The inputs and outputs of the driver, the stage that runs the raft node.
//!
//! A step is one call of `Driver::step`: it processes a batch of inputs, and fills an `Outbox`.
//!
//! The id of a proposal or a read is the id of its request. The result in `replies` has the same id.

use crate::error::Error;
use apply::Reply;
use bytes::Bytes;
use raft::SoftState;
use raftpb::{ConfChange, Message, Snapshot};
use std::time::Duration;
use tokio::sync::oneshot;

pub(crate) type Node = raft::RawNode<crate::log_storage::LogStorage>;

/// The log positions of another member and of the leader. They show, for example, whether a learner has caught up.
///
/// - `None`: this member is not the leader.
/// - `Some((None, _))`: the other member does not exist.
/// - `Some((Some(matched), leader))`: the other member's log is known to match the leader's up to the index `matched`.
///   `leader` is the last index on the leader's disk, or the commit index if that is higher.
pub(crate) type LogPositions = Option<(Option<u64>, u64)>;

/// An input of the driver. Large and rare variants are boxed, because thousands of inputs can wait.
#[derive(Debug)]
pub(crate) enum Input {
    /// A tick of the clock.
    Tick,
    /// Advances the election timer by a number of ticks, so that an election can start earlier.
    AdvanceElectionTimer(u32),
    /// Proposes an entry for the log.
    Propose { id: u64, data: Bytes },
    /// Like `Propose`, but the entry is rejected instead of forwarded if another member leads.
    ProposeAsLeader { id: u64, data: Bytes },
    /// Proposes a membership change.
    Configure { id: u64, change: ConfChange },
    /// Requests the [`LogPositions`] for the member `id`.
    LogPositions { id: u64, reply: oneshot::Sender<LogPositions> },
    /// Transfers the leadership to another voter.
    TransferLead { to: u64 },
    /// Like `TransferLead`, for an operator. No automatic transfer follows for some time.
    MoveLeader { to: u64 },
    /// A peer has responded to a probe.
    RoundTrip { peer: u64, took: Duration },
    /// A linearizable read with this id. Its result follows once all entries that were committed before it are applied.
    Read(u64),
    /// Like `Read`, for the renewals that a follower has forwarded. Its term can replace the heartbeats.
    ReadForFollower { id: u64, follower: FollowerTerm },
    /// Requests the status of the raft node.
    Status { reply: oneshot::Sender<raft::Status> },
    /// A message from a peer, for raft's method `step`.
    Step(Box<Message>),
    /// The log stage has completed a message of `Outbox::appends`: its entries are durable.
    Appended(Box<Message>),
    /// A batch is applied and visible to readers.
    Applied(Applied),
    /// A snapshot of the log is saved: the entries that it covers can be removed from memory. The last `keep` of them
    /// stay for followers that lag, unless they exceed the driver's limits on bytes.
    Compact { snapshot: Box<Snapshot>, keep: u64 },
    /// The transport could not send a message to the peer with this id.
    Unreachable(u64),
    /// The peer with this id has closed its peer port, so its process has probably exited.
    PeerExited(u64),
    /// The transfer of a snapshot to the peer `to` has succeeded or failed.
    SnapshotSent { to: u64, status: raft::SnapshotStatus },
}

/// The term that a follower had after it had received the renewals that it forwards (decision 0015).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct FollowerTerm {
    /// The id of the follower.
    pub id: u64,
    pub term: u64,
}

/// The result of a batch in the apply stage.
#[derive(Debug, Default)]
pub(crate) struct Applied {
    /// Index of the last applied entry.
    pub index: u64,
    /// Membership changes, in order; `None` for a rejected one.
    pub changes: Vec<Option<ConfChange>>,
    /// Results of the membership changes. Their clients receive them once raft uses the new configuration.
    pub replies: Vec<(u64, Result<Reply, Error>)>,
    /// The responses that raft expects once the entries are applied.
    pub responses: Vec<Message>,
}

/// The work that results from a step. The caller can process the fields in any order, except that `replies` must
/// precede `accepted`, `has_installed_snapshot`, `applied_term` and `lost_up_to`, which follow in this order.
#[derive(Debug, Default)]
pub(crate) struct Outbox {
    /// Raft messages for other members.
    pub to_peers: Vec<Message>,
    /// Writes for the log stage (`MsgStorageAppend`). Each returns as `Input::Appended`.
    pub appends: Vec<Message>,
    /// Committed entries for the apply stage (`MsgStorageApply`), which reports them with `Input::Applied`.
    pub applies: Vec<Message>,
    /// Results of reads and membership changes, and errors for rejected proposals. Each has the id of its request.
    pub replies: Vec<(u64, Result<Reply, Error>)>,
    /// For metrics: the id of the last proposal that raft accepted in this step, and the time of the step.
    pub proposed: Option<(u64, Duration)>,
    /// The proposals that raft has accepted. If one has a term, it can enter the log only in that term.
    pub accepted: Vec<(u64, Option<u64>)>,
    /// Whether the store may now contain requests whose results this member has not seen.
    pub has_installed_snapshot: bool,
    /// The term of the last applied entry, if it has increased. Proposals for earlier terms without a result are lost.
    pub applied_term: Option<u64>,
    /// The other proposals and the membership changes up to this id that still wait for a result must fail with an unknown
    /// outcome, because their leader has failed. Reads are not affected.
    pub lost_up_to: Option<u64>,
    /// The leader and this member's role, if they have changed.
    pub soft_state: Option<SoftState>,
    /// The reason why this leader has decided to give way to another member.
    pub gave_way: Option<String>,
    /// After a tick: the voter to which this member would transfer its leadership.
    pub successor: Option<u64>,
    /// After a tick: the transfers of the leadership that this member has noticed since the previous one.
    pub transfers: u64,
    /// Number of requests for the read index that were repeated.
    pub read_index_retries: u64,
}

/// The part of raft's state that other stages and tasks can read.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct RaftState {
    pub term: u64,
    /// The id of the leader, or 0 if none is known.
    pub lead: u64,
    /// Whether this member is the leader.
    pub leads: bool,
    pub committed: u64,
    pub last_index: u64,
    /// Index up to which the log on disk equals raft's log.
    pub stable: u64,
    /// Whether linearizable reads need no read index. This member must be the leader and the only member. It must also
    /// have applied all entries that were committed before it became the leader without peers. These include the
    /// entries that were committed before its last restart.
    pub has_local_reads: bool,
    /// Whether clients should use another member, because this one has long had no leader that hears it, or applies none
    /// of the committed entries.
    pub is_cut_off: bool,
    /// The time since which the disk or the entries have made no progress, although there is work.
    pub waits_since: Option<Duration>,
    /// Whether it is cut off although the leader is known to serve.
    pub is_behind: bool,
    /// Whether the peers have shown that no majority serves.
    pub knows_no_majority: bool,
    pub has_backlog: bool,
    /// Whether this leader keeps the leadership because the last handover has not helped yet.
    pub waits_for_progress: bool,
}

/// What the other stages report to the driver before each tick.
#[derive(Debug, Default)]
pub(crate) struct Condition {
    /// The member has damage or stops, and so should not lead.
    pub is_impaired: bool,
    /// The size of the records that are only in the store's memory.
    pub unwritten_bytes: u64,
    /// The size of the store's files, which each write changes.
    pub file_bytes: u64,
    pub receives_snapshot: bool,
}
