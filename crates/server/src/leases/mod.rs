//! Leases on a running member. The crate `lease` has their state; this module connects it to the log and the clock.
//!
//! Renewals at the leader (`renewal.rs`) and the expiry (`expiry.rs`) need only [`Shared`](crate::shared::Shared): they
//! use its clock instead of tokio's, and choose no branch at random. So the simulator runs the same futures as a server.

pub(crate) mod audit;
pub(crate) mod batches;
pub(crate) mod expiry;
mod renew_all;
mod renewal;
pub(crate) mod renewal_queue;
pub(crate) mod requests;
