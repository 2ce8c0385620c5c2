//! Leases: the replicated leases with their keys, and the leader's view of their remaining time.
//!
//! The crate has two independent parts. [`Lessor`] contains the leases and the keys attached to them. It is part of the
//! state machine (`crates/apply`), is changed only by applied entries, and is the same on every member. [`Expiry`]
//! measures the time of these leases on one member. It returns expired leases, which the leader then revokes through
//! the log, and processes renewals. None of its state is replicated.
//!
//! Invariants:
//! - Neither part reads a clock, uses locks, or returns results in an order that differs between members.
//! - A lease is only removed by an applied revocation, never by its expiry alone.
//! - A key is attached to at most one lease. A lease lists a key if and only if `Lessor::lease_of` returns that lease.
//!
//! This crate proposes no log entries and deletes no keys. The caller deletes the keys of a revoked lease with `mvcc`,
//! in the same commit that removes the lease.

mod expiry;
mod lessor;
mod term_checkpoint;

pub use expiry::{
    CHECKPOINT_BATCH, Expiry, ExpiryError, Options, REVOKE_BATCH, Renewal, Terms, TimeToLive,
};
pub use lessor::{Error, Lease, Lessor, MAX_TTL, min_ttl, remove_foreign_checkpoints};
