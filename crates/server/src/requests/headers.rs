//! Creates the header that each response of the client API contains: the cluster id, the member id,
//! a revision, and the member's current raft term.

use crate::Server;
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
    /// Returns the header of a response that is created now, with the given revision. Its term is 1 while the member's
    /// own data is outdated.
    #[must_use]
    pub fn at(&self, revision: i64) -> ResponseHeader {
        let mut header = self.confirmed_at(revision);
        if self.raft.is_outdated() {
            header.raft_term = OUTDATED_TERM;
        }
        header
    }

    /// Returns the header of a response that needed a leader, and so is never outdated.
    #[doc(hidden)]
    #[must_use]
    pub fn confirmed_at(&self, revision: i64) -> ResponseHeader {
        ResponseHeader {
            cluster_id: self.cluster_id,
            member_id: self.member_id,
            revision,
            raft_term: self.raft.term.load(Ordering::Relaxed),
        }
    }

    /// Returns the header for a read, which needs a leader unless it is serializable.
    #[doc(hidden)]
    #[must_use]
    pub fn of_read(&self, revision: i64, is_serializable: bool) -> ResponseHeader {
        if is_serializable { self.at(revision) } else { self.confirmed_at(revision) }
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
