//! Simulates whole clusters in one thread, with a simulated clock, network and disks.
//!
//! The simulated members run the production code: raft, the log and its stage, snapshot files, the store, and the file
//! layer with its disk in memory. The seed determines everything, so a failure can be repeated. The properties in
//! `invariants` are checked after every step. At the end, all faults stop, and the cluster must make progress. Start at
//! [`run`]: `world.rs` has the events, and `driver.rs` the work of a server's threads. These members have only raft,
//! the log and the store; [`servers`] simulates whole members.
//!
//! Threads are not simulated: a storage thread's step happens at one moment, which the seed determines. Races inside a
//! stage are covered by the tests of the stage.

mod client;
mod coverage;
mod disk;
mod driver;
mod durable;
mod faults;
mod invariants;
mod kv;
pub mod mishaps;
mod network;
mod node;
mod oracle;
mod plan;
mod recovery;
mod rng;
mod seeds;
pub mod servers;
mod store;
mod trace;
mod world;

pub use coverage::{Counters, Coverage, Point};
pub use oracle::Violation;
pub use seeds::{Failure, Summary, run, run_all};
pub use world::Outcome;
