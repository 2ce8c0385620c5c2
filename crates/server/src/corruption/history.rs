//! Compares the latest changes on all members, which etcd does not do.
//!
//! Once a minute, the leader hashes the changes since its last comparison, and requests the same hash from the other
//! members. A different hash shows that members have applied the log differently. Such a difference is logged and
//! counted, but never raises an alarm.
//!
//! A comparison costs about 10,000 reads at most, which do not delay the apply stage. It considers only the newest
//! 10,000 revisions. If these contain more than 10,000 changes, the hash covers only the oldest ones, and the next
//! comparison continues after them, unless the remaining revisions are then too old. In contrast, etcd's corruption
//! checks (also in `corruption/`) hash all keys, which requires a scan of the whole store, and are disabled by default.
//!
//! Members that run etcd do not support this request, and are skipped. A member that has not yet applied the revisions,
//! or has already compacted them, is skipped too. These revisions are not compared again later.

use crate::Server;
use crate::peer_api::{HistoryResponse, Path};
use crate::peers::join_all_small::join_all_small;
use mvcc::{PastHash, Read as _};
use peer::PeerRequest;
use peer::identity::format_id;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// Time between two comparisons of the members' latest changes. Each costs up to 10,000 reads on every member.
const HISTORY_CHECK_PERIOD: Duration = Duration::from_secs(60);

/// Time that other members have to apply a revision before the leader requests its hash.
const HISTORY_CHECK_DELAY: Duration = Duration::from_secs(1);

limits::limit! {
    /// Maximum number of changes that the members hash in one comparison, because each change costs a read. If there
    /// were more changes since the previous comparison, some of them are not compared.
    pub(crate) const HISTORY_CHANGES_MAX: usize = 10_000, random_min 1;
    /// Maximum size in bytes of a member's reply with the hash of its latest changes. It contains two numbers or an
    /// error text.
    const HISTORY_REPLY_BYTES_MAX: usize = 4096, random_min 256;
}

/// Compares the latest changes when this member becomes the leader, and then periodically.
pub(crate) async fn compare_history(server: Server) {
    let (mut leader_id, mut progress) = (server.shared.lead.subscribe(), Progress::default());
    loop {
        if server.leads() && server.cluster().members().len() > 1 {
            compare_latest(&server, &mut progress).await;
        }
        tokio::select! {
            _ = leader_id.changed() => {}
            () = sleep(HISTORY_CHECK_PERIOD) => {}
        }
    }
}

async fn compare_latest(server: &Server, progress: &mut Progress) {
    let to = server.revision();
    sleep(HISTORY_CHECK_DELAY).await;
    let Some(from) = progress.next_from(to, server.view().compact_revision()) else { return };
    // Errors of the store are ignored here. Clients that read the same data receive them.
    let Some(Ok(own)) = server.hash_history(from, to).await else { return };
    // `own.to` can be lower than `to`, because the hash stops after about `HISTORY_CHANGES_MAX` changes.
    progress.compared_to = own.to;
    let cluster = server.cluster();
    let others = cluster.members().map(|member| member.id).filter(|id| *id != server.id());
    let replies = join_all_small(others.map(|id| request_hash(server, id, from, to))).await;
    for (id, theirs) in replies.into_iter().flatten().filter(|(_, theirs)| *theirs != own) {
        server.shared.metrics.histories_differ.inc();
        tracing::error!(
            local_member_id = format_id(server.id()),
            remote_peer_id = format_id(id),
            from_revision = from,
            to_revision = own.to,
            local_hash = own.hash,
            remote_hash = theirs.hash,
            "another member has applied different changes; compare all keys with `etcdctl endpoint \
             hashkv --cluster`"
        );
    }
}

/// Requests the hash of the changes in the revisions `from..=to` from the member `id`, and returns it with `id`.
/// Returns `None` after any error.
async fn request_hash(server: &Server, id: u64, from: i64, to: i64) -> Option<(u64, PastHash)> {
    let request = PeerRequest::get(
        &Path::History(format!("{from}-{to}")).to_string(),
        HISTORY_REPLY_BYTES_MAX.get(),
    );
    let request_timeout = server.shared.config.request_timeout();
    let reply =
        timeout(request_timeout, server.transport.request(id, &request)).await.ok()?.ok()?;
    let HistoryResponse { hash, to } = HistoryResponse::read(&reply.body)?;
    (reply.status == 200).then_some((id, PastHash { hash, to }))
}

/// The progress of the comparisons.
#[derive(Debug, Default)]
struct Progress {
    /// The last compared revision.
    compared_to: i64,
}

impl Progress {
    /// Returns the first revision of the next comparison, or `None` if there are no new changes. `to` is the last
    /// revision to compare, and `compacted` the compact revision, or -1 if there was no compaction.
    fn next_from(&self, to: i64, compacted: i64) -> Option<i64> {
        // Each revision has at least one change, so no more than `HISTORY_CHANGES_MAX` revisions can be compared.
        let last_too_old = to.saturating_sub_unsigned(HISTORY_CHANGES_MAX.get() as u64);
        // Revision 1 is the empty store, and is skipped too.
        let last_skipped = self.compared_to.max(compacted).max(last_too_old).max(1);
        (last_skipped < to).then_some(last_skipped + 1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::peer_api::mock::{MockMember, padded_json};

    #[tokio::test]
    async fn the_size_of_a_reply_with_the_hash_of_changes_is_limited() {
        let other = MockMember::start(|path, _| match path {
            // `padded_json` pads the body to 30 bytes.
            "/quorate/history/2-9" => (200, padded_json(30, r#"{"hash":7,"to":9}"#)),
            _ => (404, Vec::new()),
        });
        let (_dir, server) = other.start_real_follower().await;
        let id = server.peers()[0].0;
        for (bytes_max, hash) in [(30, Some((id, PastHash { hash: 7, to: 9 }))), (29, None)] {
            let _limit = HISTORY_REPLY_BYTES_MAX.set(bytes_max);
            assert_eq!(request_hash(&server, id, 2, 9).await, hash);
        }
        server.stop().await;
    }

    #[test]
    fn a_comparison_skips_compared_compacted_and_excess_revisions() {
        let mut progress = Progress::default();
        assert_eq!(progress.next_from(1, -1), None);
        assert_eq!(progress.next_from(9, -1), Some(2));
        progress.compared_to = 9;
        assert_eq!(progress.next_from(9, -1), None);
        assert_eq!(progress.next_from(12, -1), Some(10));
        assert_eq!(
            progress.next_from(12, 11),
            Some(12),
            "compacted changes can differ between members"
        );
        assert_eq!(progress.next_from(12, 12), None);
        let _limit = HISTORY_CHANGES_MAX.set(3);
        assert_eq!(progress.next_from(12, -1), Some(10), "the new changes are within the limit");
        assert_eq!(progress.next_from(13, -1), Some(11), "only the latest changes are compared");
        assert_eq!(progress.next_from(i64::MAX, -1), Some(i64::MAX - 2));
    }
}
