//! Proposals and membership changes that wait for a leader.

/// A request that waits for a leader. A proposal can also wait for the end of a leadership transfer.
#[derive(Debug)]
pub(super) struct WaitingRequest<T> {
    /// The id of the request, under which the driver replies to it.
    pub id: u64,
    /// The data of the proposed entry, or the membership change.
    pub content: T,
    /// The last tick of the driver at which the request may be proposed. After it, the client has received a timeout,
    /// so the request is dropped and cannot take effect later.
    pub deadline: u64,
}

/// A leadership transfer for which a removal waits. The times are ticks.
#[derive(Debug)]
pub(super) struct Transfer {
    pub(super) started_at: u64,
    pub(super) next_request_at: u64,
}
