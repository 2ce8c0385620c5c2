//! Creates the header that each response of the client API contains: the cluster id, the member id,
//! a revision, and the member's current raft term.

use crate::server::Server;
use crate::shared::PublishedRaftState;
use api::etcdserverpb::ResponseHeader;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// A term before that of any leader. Clients such as Patroni recognize old data only by its term, and ignore the term 0.
const OUTDATED_TERM: u64 = 1;

/// Creates response headers on any thread. Clones are cheap.
#[derive(Debug, Clone)]
pub struct Headers {
    cluster_id: u64,
    member_id: u64,
    raft: Arc<PublishedRaftState>,
}

impl Headers {
    /// Returns the header of a response that is created now, with the given revision. Its term is 1 once the member's log
    /// is deleted, because its data then receives no further writes.
    #[must_use]
    pub fn at(&self, revision: i64) -> ResponseHeader {
        let raft_term = match self.raft.is_log_deleted() {
            true => OUTDATED_TERM,
            false => self.raft.term.load(Ordering::Relaxed),
        };
        ResponseHeader {
            cluster_id: self.cluster_id,
            member_id: self.member_id,
            revision,
            raft_term,
        }
    }
}

impl Server {
    /// Returns an object that creates response headers.
    #[must_use]
    pub fn headers(&self) -> Headers {
        let (cluster_id, member_id) = (self.shared.cluster_id, self.shared.id);
        Headers { cluster_id, member_id, raft: Arc::clone(&self.shared.raft) }
    }
}
