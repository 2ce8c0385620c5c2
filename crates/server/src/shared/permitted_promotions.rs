//! The promotions that need no token on the peer port. `peer_api/promotion_check.rs` has the rules.

use crate::sync::{Mutex, lock};
use std::sync::atomic::{AtomicU64, Ordering};

/// The promotions that this member knows to be permitted.
#[derive(Default)]
pub(crate) struct PermittedPromotions {
    /// The learner of each promotion that this member is forwarding to the leader.
    forwarded: Mutex<Vec<u64>>,
    /// The learner that this member has admitted last, or 0. Earlier versions of Quorate cannot confirm their requests.
    admitted: AtomicU64,
}

impl PermittedPromotions {
    /// Confirms the promotion of `learner` to other members until the guard is dropped.
    pub(crate) fn forward(&self, learner: u64) -> ForwardingGuard<'_> {
        lock(&self.forwarded).push(learner);
        ForwardingGuard { promotions: self, learner }
    }

    pub(crate) fn is_forwarding(&self, learner: u64) -> bool {
        lock(&self.forwarded).contains(&learner)
    }

    pub(crate) fn record_admission(&self, learner: u64) {
        self.admitted.store(learner, Ordering::Release);
    }

    pub(crate) fn is_admitted(&self, learner: u64) -> bool {
        self.admitted.load(Ordering::Acquire) == learner
    }
}

/// A promotion that is being forwarded.
pub(crate) struct ForwardingGuard<'a> {
    promotions: &'a PermittedPromotions,
    learner: u64,
}

impl Drop for ForwardingGuard<'_> {
    fn drop(&mut self) {
        let mut forwarded = lock(&self.promotions.forwarded);
        if let Some(index) = forwarded.iter().position(|learner| *learner == self.learner) {
            forwarded.swap_remove(index);
        }
    }
}
