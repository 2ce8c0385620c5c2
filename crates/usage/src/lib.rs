//! Counts the requests of a member by key prefix, client and user, to find out which of them cause its load.
//!
//! Layer F2 of `ARCHITECTURE.md`. `crates/serve` calls [`Usage`] for each request and each batch of events, and serves
//! the figures.
//!
//! Invariants:
//! - Counting a read takes about 200 instructions if the one before it on the same connection had another prefix, and
//!   otherwise fewer (`tests/budget`).
//! - All figures together need at most 16 MiB for any number of prefixes and users, and 10,000 clients. If there are
//!   too many prefixes, those with little load are merged into their parents.
//! - A request counts once in each group, so that the sums of the groups are equal. Requests without a user are missing
//!   in the group by user.

mod clients;
mod figures;
mod leases;
pub mod prefix;
mod report;
mod table;
mod tables;
mod usage;

pub use clients::Client;
pub use usage::{Sender, Usage};

#[cfg(test)]
mod tests;
