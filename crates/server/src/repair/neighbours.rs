//! [`Neighbours`]: the requests of a member that cannot start. The network implements them, and so does the simulator.

use crate::boot::decisions::KnownCluster;
use lineage::Progress;
use std::io;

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

    /// Has the leader replace the member with this member's URLs by a learner. Returns its id and the new members.
    ///
    /// # Errors
    /// The reason for another attempt. A part of the change may have been made.
    fn admit(&mut self, reports: &[KnownCluster]) -> Result<(u64, KnownCluster), String>;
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
