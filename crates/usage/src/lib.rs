//! Counts the requests of a member by key prefix, client and user, to find out which of them cause its load.
//!
//! `crates/serve` calls [`Usage`] for each request and each batch of watch events, and serves the resulting counters
//! (`figures.rs`). It passes a `Sender`, which identifies the client and the user of the request or watcher.
//!
//! This crate is in layer F2 of `ARCHITECTURE.md`, below the store and the server, so it must not depend on them.
//!
//! Invariants:
//! - Counting a read takes about 200 instructions (`tests/budget`). It takes fewer if the previous request on the same
//!   connection had the same prefix.
//! - With up to 10,000 open connections, all counters together need at most 16 MiB, regardless of the number of
//!   prefixes and users. If there are too many prefixes, those with little load are merged into their parents: `/a/b/`
//!   into `/a/`.
//! - A request counts once for its prefix, once for its client, and once for its user if it has one. So the sums over
//!   all prefixes and over all clients are equal, and the sum over all users lacks only the requests without a user.

mod clients;
mod figures;
mod forecast;
mod leases;
pub mod prefix;
mod prefix_map;
mod report;
pub mod reserved;
pub mod rule;
pub mod storage;
mod table;
mod tables;
pub mod tenant;
pub mod top;
mod usage;

pub use clients::Client;
pub use forecast::Forecast;
pub use prefix_map::PrefixMap;
pub use usage::{Sender, Usage};

#[cfg(test)]
mod tests;
