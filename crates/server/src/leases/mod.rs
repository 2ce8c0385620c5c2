//! Leases on a running member. The crate `lease` has their state; this module connects it to the log and the clock.

pub(crate) mod audit;
pub(crate) mod batches;
pub(crate) mod renewal_queue;
pub(crate) mod requests;
