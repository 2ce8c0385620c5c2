//! Removes entries from raft's log in memory, once a snapshot covers them.

use crate::queues::driver::Node;
use crate::stages::log_retention::LogRetention;
use raftpb::Snapshot;

limits::limit! {
    /// Bytes of entries for a follower that receives a snapshot above which the oldest ones move to a temporary file.
    pub(super) const UNSPILLED_LOG_BYTES_MAX: u64 = 64 << 20, random_min 1;
    /// Maximum number of bytes of entries that stay in memory for followers that lag, although a snapshot covers them.
    /// Followers that need older entries receive a snapshot. A quarter of the memory budget is a second maximum.
    pub(super) const COMPACTED_LOG_BYTES_MAX: u64 = 256 << 20, random_min 1;
    /// Like `COMPACTED_LOG_BYTES_MAX`, but smaller. A member removes entries beyond this maximum only if all members
    /// have acknowledged them, so that no follower needs a snapshot as a result.
    pub(super) const CAUGHT_UP_LOG_BYTES_MAX: u64 = 16 << 20, random_min 1;
}

/// Removes the entries up to `snapshot` from memory. The last `keep` of them stay, as far as the two byte limits
/// allow: each limit yields an index up to which to remove, and the higher index wins. Entries that followers need
/// after receiving a snapshot also stay. Entry 1 is removed despite `keep`, so new members start with a snapshot.
pub(super) fn compact(
    raw: &mut Node,
    retention: &mut LogRetention,
    snapshot: Snapshot,
    keep: u64,
    ticks: u64,
) {
    let index = snapshot.index();
    let storage = raw.storage_mut();
    // Fails if a newer snapshot has been received since. Then there are no entries to remove.
    if storage.record_snapshot(snapshot) {
        let over_limits_to = storage
            .compact_index_for_bytes(
                index,
                COMPACTED_LOG_BYTES_MAX.get().min(retention.lagging_bytes_max),
            )
            .max(index.saturating_sub(keep))
            .max(1);
        // Empty unless this member leads.
        let progress = raw.status().progress;
        let replicated =
            if progress.is_empty() { retention.replicated } else { replicated_index(raw) };
        let acknowledged_to = raw
            .storage()
            .compact_index_for_bytes(index, CAUGHT_UP_LOG_BYTES_MAX.get())
            .min(replicated);
        // Entries after the snapshot may have left the memory too.
        let compact_to = over_limits_to.max(acknowledged_to).min(index);
        for (id, follower) in &progress {
            if raw.term(follower.matched).is_some() {
                retention.continues_from_log(*id, follower.matched);
            }
        }
        let matched = |id| progress.get(&id).map(|progress| progress.matched);
        let storage = raw.storage_mut();
        let bytes = |from, to| storage.entries_bytes(from, to);
        let needless_to = retention.compactable_index(compact_to, ticks, matched, bytes);
        storage.compact(needless_to);
        let spill_to = storage.compact_index_for_bytes(compact_to, UNSPILLED_LOG_BYTES_MAX.get());
        if let Err(error) = storage.spill(spill_to) {
            tracing::warn!(
                error = go::error_text(&error),
                "cannot keep the log for a slow follower on disk"
            );
        }
    }
}

/// Returns the index up to which all members have acknowledged a leader's log.
pub(super) fn replicated_index(raw: &Node) -> u64 {
    let mut index = raw.last_index();
    raw.with_progress(|_, progress| index = index.min(progress.matched));
    index
}
