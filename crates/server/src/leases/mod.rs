//! Leases on a running member. The crate `lease` has their state; this module connects it to the log and the clock.
//!
//! Renewals at the leader (`renewal.rs`) and the expiry (`expiry.rs`) need only [`Shared`](crate::shared::Shared): they
//! use its clock instead of tokio's, and choose no branch at random. So the simulator runs the same futures as a server.

pub(crate) mod batches;
pub(crate) mod expiry;
mod renew_all;
mod renewal;
pub(crate) mod requests;

use crate::queues::renewal_queue;
use crate::spawner::Spawner;
use tokio::sync::mpsc;

/// Starts the tasks. `term_starts` receives a notification when this member applies the first entry of a new term,
/// regardless of which member leads.
pub(crate) fn spawn(
    spawner: &mut Spawner<'_>,
    term_starts: mpsc::Receiver<()>,
    renewals: mpsc::Receiver<renewal_queue::ForwardedRenewal>,
) {
    spawner.run(|server| expiry::expire_leases(server.shared, term_starts));
    spawner.run(|server| batches::forward_batches(server, renewals));
}
