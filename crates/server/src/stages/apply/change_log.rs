//! The log lines for membership changes.

use super::{ApplyStage, EventHandler};
use member::{Cluster, format_id};
use raftpb::{ConfChange, ConfChangeType};

impl<O: EventHandler> ApplyStage<O> {
    /// Logs a membership change. Compat: etcd's texts and fields, because users search for them.
    pub(super) fn log_change(&self, before: &Cluster, change: &ConfChange) {
        let id = change.node_id();
        let cluster_id = format_id(self.shared.cluster_id);
        let local_member_id = format_id(self.shared.id);
        let (old, new) = (before.member(id), self.machine.cluster().member(id));
        match (change.r#type(), old, new) {
            (ConfChangeType::ConfChangeRemoveNode, Some(old), None) => tracing::info!(
                cluster_id,
                local_member_id,
                removed_remote_peer_id = format_id(id),
                removed_remote_peer_urls = ?old.peer_urls,
                removed_remote_peer_is_learner = old.is_learner,
                "removed member"
            ),
            (ConfChangeType::ConfChangeUpdateNode, Some(_), Some(new)) => tracing::info!(
                cluster_id,
                local_member_id,
                updated_remote_peer_id = format_id(id),
                updated_remote_peer_urls = ?new.peer_urls,
                updated_remote_peer_is_learner = new.is_learner,
                "updated member"
            ),
            (_, Some(old), Some(new)) if old.is_learner && !new.is_learner => tracing::info!(
                cluster_id,
                local_member_id,
                promoted_member_id = format_id(id),
                "promote member"
            ),
            (_, None, Some(new)) => tracing::info!(
                cluster_id,
                local_member_id,
                added_peer_id = format_id(id),
                added_peer_peer_urls = ?new.peer_urls,
                added_peer_is_learner = new.is_learner,
                "added member"
            ),
            // No other changes are accepted.
            _ => {}
        }
    }
}
