//! The cluster as the flags and the peers describe it, and what a member concludes from that at a start or in a repair.

pub(crate) mod callers;
pub(crate) mod cluster_requests;
pub(crate) mod decisions;
pub(crate) mod initial_members;
pub(crate) mod intent;
pub(crate) mod join;
pub(crate) mod neighbours;
pub(crate) mod peer_urls;

use raftpb::{ConfChange, ConfChangeType};

/// Returns true if `change` removes the member `id`.
pub(crate) fn is_removal_of(change: &ConfChange, id: u64) -> bool {
    change.r#type() == ConfChangeType::ConfChangeRemoveNode && change.node_id() == id
}
