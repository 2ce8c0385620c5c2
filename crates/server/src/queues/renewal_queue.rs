//! The queue of lease renewals that a member forwards to its leader in batches (`leases/batches.rs`).

use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::{mpsc, oneshot};

limits::limit! {
    /// Maximum number of lease renewals in one request that a member forwards to the leader, and in the queue for the
    /// next request. If the queue is full, further leases are renewed individually.
    pub(crate) const FORWARDED_RENEWALS_MAX: usize = 4096, random_min 1;
}

/// A renewal that waits for the next batch.
#[derive(Debug)]
pub(crate) struct ForwardedRenewal {
    /// The id of the lease.
    pub id: i64,
    /// The sender for the result, which is the lease's time to live in seconds. If the lease must be renewed
    /// individually, the sender is dropped without a result.
    pub renewed: oneshot::Sender<i64>,
}

/// The sending end of the queue. It accepts renewals only while the leader is known to accept batches.
#[derive(Debug)]
pub(crate) struct RenewalQueue {
    sender: mpsc::Sender<ForwardedRenewal>,
    /// The id of the leader if it has identified itself as Quorate, otherwise 0. Only Quorate accepts batches.
    quorate_leader: AtomicU64,
}

impl RenewalQueue {
    pub(crate) fn channel() -> (Self, mpsc::Receiver<ForwardedRenewal>) {
        let (sender, queue) = mpsc::channel(FORWARDED_RENEWALS_MAX.get());
        (Self { sender, quorate_leader: AtomicU64::new(0) }, queue)
    }

    /// Records whether the leader accepts batches of renewals.
    pub(crate) fn record_leader(&self, leader: u64, accepts_batches: bool) {
        self.quorate_leader.store(if accepts_batches { leader } else { 0 }, Ordering::Relaxed);
    }

    pub(crate) fn accepts_batches(&self, leader: u64) -> bool {
        leader != 0 && self.quorate_leader.load(Ordering::Relaxed) == leader
    }

    /// Waits for space in the queue, adds a renewal, and returns the receiver of its time to live.
    pub(crate) async fn add(&self, id: i64) -> oneshot::Receiver<i64> {
        let (renewed, result) = oneshot::channel();
        // If the member has stopped, the receiver gets no result.
        let _ = self.sender.send(ForwardedRenewal { id, renewed }).await;
        result
    }

    /// Adds a renewal to the queue, and returns the receiver of its time to live. Returns `None` if `leader` accepts no
    /// batches, or the queue is full. The batch goes to the member that is the leader when it is sent.
    pub(crate) fn try_add(&self, leader: u64, id: i64) -> Option<oneshot::Receiver<i64>> {
        if !self.accepts_batches(leader) {
            return None;
        }
        let (renewed, result) = oneshot::channel();
        self.sender.try_send(ForwardedRenewal { id, renewed }).ok()?;
        Some(result)
    }
}
