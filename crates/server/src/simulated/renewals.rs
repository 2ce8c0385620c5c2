//! Renewals of leases at a simulated member. They run in [`super::Stage::Renewals`].

use super::Member;
use crate::leases::batches::ForwardedBatch;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, sync_channel};

/// A renewal on its way from a follower to the leader.
#[derive(Debug, Clone)]
pub struct RenewalRequest {
    sender: u64,
    batch: ForwardedBatch,
}

impl Member {
    /// Renews a lease for a client. The result is the time to live in seconds, or `None` if the renewal has failed or
    /// would be forwarded.
    pub fn renew(&mut self, id: i64) -> Receiver<Option<i64>> {
        let shared = Arc::clone(self.shared());
        self.start_renewal(async move {
            match shared.try_renew(id) {
                Some(ttl) => Some(ttl),
                None => shared.renew_as_leader(id).await.ok()?,
            }
        })
    }

    /// Like [`Member::renew`], for a batch without a term.
    pub fn renew_in_batch(&mut self, id: i64) -> Receiver<Option<i64>> {
        let shared = Arc::clone(self.shared());
        self.start_renewal(async move {
            first_ttl(shared.renew_batch(&[id.cast_unsigned()], None).await.ok()?)
        })
    }

    /// Returns the request with which this follower forwards a renewal to the member with the id `leader`.
    #[must_use]
    pub fn forward_renewal(&self, leader: u64, id: i64) -> RenewalRequest {
        let batch = ForwardedBatch::new(self.shared(), leader, vec![id.cast_unsigned()]);
        RenewalRequest { sender: self.id(), batch }
    }

    /// Like [`Member::renew`], for the request of a follower.
    pub fn renew_forwarded(&mut self, request: RenewalRequest) -> Receiver<Option<i64>> {
        let shared = Arc::clone(self.shared());
        self.start_renewal(async move {
            first_ttl(request.batch.renew(&shared, Some(request.sender)).await.ok()?)
        })
    }

    fn start_renewal(
        &mut self,
        renewal: impl Future<Output = Option<i64>> + Send + 'static,
    ) -> Receiver<Option<i64>> {
        let (sender, result) = sync_channel(1);
        self.renewals.spawn(async move {
            // The client may have given up.
            let _ = sender.send(renewal.await);
        });
        self.renewals.poll();
        result
    }
}

/// Returns the time to live in the response to a batch of one lease, if the lease was renewed.
fn first_ttl(ttls: Vec<u32>) -> Option<i64> {
    ttls.into_iter().find(|ttl| *ttl > 0).map(i64::from)
}
