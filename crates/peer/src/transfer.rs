//! Reports the start and the end of a snapshot transfer, for metrics.
//!
//! Invariant: the end of each transfer is reported, even if its task is aborted.

use crate::raft::{Raft, Traffic};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// A snapshot that is being sent or received. If this value is dropped without [`Transfer::finish`], the transfer has
/// failed.
pub(crate) struct Transfer {
    raft: Arc<dyn Raft>,
    peer: u64,
    started_at: Instant,
    /// Creates the event for the end of the transfer, from its duration and whether it succeeded.
    end_event: fn(Duration, bool) -> Traffic,
    /// Whether the transfer has succeeded; false until `finish` is called.
    succeeded: bool,
}

impl Transfer {
    pub(crate) fn sending(raft: &Arc<dyn Raft>, peer: u64) -> Self {
        let end_event = |took, succeeded| Traffic::SnapshotSent { took, good: succeeded };
        Self::begin(raft, peer, Traffic::SnapshotSending, end_event)
    }

    pub(crate) fn receiving(raft: &Arc<dyn Raft>, peer: u64) -> Self {
        let end_event = |took, succeeded| Traffic::SnapshotReceived { took, good: succeeded };
        Self::begin(raft, peer, Traffic::SnapshotReceiving, end_event)
    }

    fn begin(
        raft: &Arc<dyn Raft>,
        peer: u64,
        start_event: Traffic,
        end_event: fn(Duration, bool) -> Traffic,
    ) -> Self {
        // `note` records an event in the metrics.
        raft.note(peer, start_event);
        Self {
            raft: Arc::clone(raft),
            peer,
            started_at: Instant::now(),
            end_event,
            succeeded: false,
        }
    }

    /// Reports the end of the transfer, by dropping `self`.
    pub(crate) fn finish(mut self, succeeded: bool) {
        self.succeeded = succeeded;
    }
}

impl Drop for Transfer {
    fn drop(&mut self) {
        self.raft.note(self.peer, (self.end_event)(self.started_at.elapsed(), self.succeeded));
    }
}
