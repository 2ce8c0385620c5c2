//! The state of a node, as `RawNode` reports it to the application.

use crate::ready::SoftState;
use crate::tracker::{Config, ProgressMap};
use raftpb::HardState;

/// A node's state without its members.
#[derive(Debug, Clone, PartialEq)]
pub struct BasicStatus {
    /// The node's id.
    pub id: u64,
    /// Term, vote and commit index.
    pub hard_state: HardState,
    /// Leader and role.
    pub soft_state: SoftState,
    /// The last applied index.
    pub applied: u64,
    /// The target of a leadership transfer in progress.
    pub lead_transferee: Option<u64>,
}

/// A node's state.
#[derive(Debug, Clone, PartialEq)]
pub struct Status {
    /// The state without the members.
    pub basic: BasicStatus,
    /// The voters and learners.
    pub config: Config,
    /// The replication progress of each member; empty unless this node is the leader.
    pub progress: ProgressMap,
}
