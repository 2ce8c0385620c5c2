//! Leases: the replicated leases with their keys, and the leader's view of their remaining time.
//!
//! The crate has two independent parts. [`Lessor`] contains the leases and the keys attached to them. It is part of the
//! state machine (`crates/apply`), and is changed only by applied entries. So all members have the same leases and
//! keys. Only a lease's time to live (see `min_ttl`), its checkpoint (see `Lessor::checkpoint`) and its
//! [`Owner`] can differ.
//!
//! [`Expiry`] keeps the deadlines of these leases on one member. The caller passes the current time to it. It returns
//! expired leases, which the leader then revokes through the log, and processes renewals. None of its state is
//! replicated.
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
pub use lessor::{
    Error, Lease, Lessor, MAX_TTL, Owner, min_ttl, remove_foreign_checkpoints, without_owner,
};
