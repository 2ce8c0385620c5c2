//! [`Neighbours`]: the requests of a member that starts. The network implements them, and so does the simulator.

use crate::error::Fatal;
use crate::membership::callers::Caller;
use crate::membership::decisions::{KnownCluster, Reply};
use crate::membership::join::{JoinedCluster, MemberList};
use lineage::Progress;
use std::io;
use std::time::Duration;

/// The other members, by their peer URLs. All methods block, for a limited time.
pub trait Neighbours {
    /// Returns the cluster of a member that runs.
    fn report(&mut self, url: &str) -> Option<KnownCluster>;

    /// Returns true if a member completes a linearizable read.
    fn has_quorum(&mut self, url: &str) -> bool;

    /// Returns the id of a member that has lost votes or entries, and waits for a new id.
    fn lost_id(&mut self, url: &str) -> Option<u64>;

    /// Requests a member's store.
    ///
    /// # Errors
    /// [`ImageRefusal`].
    fn image(
        &mut self,
        url: &str,
        request: &ImageRequest,
    ) -> Result<Box<dyn io::Read>, ImageRefusal>;

    /// Has the leader admit this member. It replaces an active member with the same URLs by a learner. `never_started`
    /// is true for an initial member that has never run.
    ///
    /// # Errors
    /// The reason for another attempt. A part of the change may have been made.
    fn admit(
        &mut self,
        reports: &[KnownCluster],
        never_started: bool,
    ) -> Result<JoinedCluster, Refusal>;

    /// Returns the entry that an operator has added for this member.
    ///
    /// # Errors
    /// [`Fatal`] if no member replies, or the flags do not match.
    fn own_entry(&mut self) -> Result<JoinedCluster, Fatal>;

    /// Returns the state of each member, which is given by its URLs.
    fn states(&mut self, members: &[Vec<String>]) -> Vec<Reply>;

    /// Returns the members that have recently tried to connect to this one.
    fn callers(&mut self) -> Vec<Caller>;

    /// Returns a member that has tried to open a raft stream to this one. Waits up to `time` for one.
    ///
    /// # Errors
    /// If the start is canceled. `None` would permit it to continue.
    fn stream_caller(&mut self, _time: Duration) -> Result<Option<Caller>, Fatal> {
        Ok(self.callers().pop())
    }

    /// Returns the lists of the members that reply quickly.
    ///
    /// # Errors
    /// If the start is canceled. An empty list would permit it to continue.
    fn founders(&mut self, urls: &[String]) -> Result<Vec<MemberList>, Fatal> {
        Ok(urls
            .iter()
            .filter_map(|url| self.report(url))
            .map(|report| (report.members, report.version))
            .collect())
    }

    /// Returns the reports of the members that have a quorum.
    ///
    /// # Errors
    /// If the start is canceled. An empty list would permit it to continue.
    fn reports_with_quorum(&mut self, urls: &[String]) -> Result<Vec<KnownCluster>, Fatal> {
        Ok(urls.iter().filter_map(|url| self.has_quorum(url).then(|| self.report(url))?).collect())
    }
}

/// The reason why this member was not admitted.
#[derive(Debug, PartialEq, Eq)]
pub enum Refusal {
    /// No leader was reached, and there was no error. Each receiver replied that it does not lead, or it runs etcd and
    /// was skipped because of `never_started`.
    NoLeader,
    /// The error of the last failed request.
    Other(String),
}

/// The body of `POST /quorate/image`.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct ImageRequest {
    /// The id of the sender.
    #[prost(fixed64, tag = "1")]
    pub id: u64,
    /// The ticket that the sender confirms at its peer URL.
    #[prost(fixed64, tag = "2")]
    pub ticket: u64,
    /// The entry that the store must have, because the sender's log starts after it.
    #[prost(uint64, tag = "3")]
    pub index_min: u64,
    /// The end of the sender's log.
    #[prost(message, required, tag = "4")]
    pub progress: Progress,
    /// Whether the sender accepts a compressed stream.
    #[prost(bool, tag = "5")]
    pub accepts_lz4: bool,
}

/// The reason why a member does not send its store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ImageRefusal {
    /// It runs etcd or an earlier release.
    Unsupported,
    /// It remembers votes or entries of the sender that the sender's log lacks.
    HasForgotten,
    /// A later request may succeed.
    Other(String),
}

impl ImageRefusal {
    /// The body of the response for [`ImageRefusal::HasForgotten`]. A status alone could be from a proxy.
    pub(crate) const HAS_FORGOTTEN: &str = "the member has lost votes or entries";
}
