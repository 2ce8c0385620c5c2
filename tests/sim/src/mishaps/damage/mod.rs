//! Damages the files of whole members, in the world of [`super`]. Its properties hold here too, and `run.rs` adds those
//! of repairs.

mod coverage;
mod harm;
mod run;
mod tasks;

use crate::seeds::{Summary, run_all_in, run_in};
use crate::world::Outcome;
pub use coverage::{Coverage, Point};
use std::ops::Range;

/// Runs one seed. `traced` enables the trace. A panic counts as a violation.
#[must_use]
pub fn run(seed: u64, traced: bool) -> Outcome<Coverage> {
    run_in::<run::Run>(seed, traced)
}

/// Runs a range of seeds until one fails.
#[must_use]
pub fn run_all(seeds: Range<u64>) -> Summary<Coverage> {
    run_all_in::<run::Run>(seeds)
}
