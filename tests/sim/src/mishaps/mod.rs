//! Simulates whole members whose surroundings fail: disks are lost, copied or mixed up, backups are restored, flags stay
//! in place, addresses lead to another cluster, and proxies respond with errors.
//!
//! Unlike in [`crate::servers`], several processes can have the same id, and several histories can exist at once. So
//! there is no single model. Each write creates a new key, and the order of a member's keys identifies its history.
//! `checks.rs` has the properties, and `faults.rs` the mishaps. [`damage`] adds failing disks to the same world.

mod checks;
mod coverage;
pub mod damage;
mod faults;
mod host;
mod links;
mod neighbours;
mod recoveries;
mod starts;
mod watchers;
mod world;

use crate::seeds::{Summary, run_all_in, run_in};
use crate::world::Outcome;
pub use coverage::{Coverage, Point};
use std::ops::Range;

/// Runs one seed. `traced` enables the trace. A panic counts as a violation.
#[must_use]
pub fn run(seed: u64, traced: bool) -> Outcome<Coverage> {
    run_in::<world::World>(seed, traced)
}

/// Runs a range of seeds until one fails.
#[must_use]
pub fn run_all(seeds: Range<u64>) -> Summary<Coverage> {
    run_all_in::<world::World>(seeds)
}
