//! Lets the disks of whole members fail, in the world of [`super`]. Its properties hold here too, and `run.rs` adds those
//! of repairs. In *mixed* runs, the mishaps of that world happen as well.

mod clients;
mod coverage;
mod harm;
mod run;
mod tasks;

use crate::seeds::{Summary, run_all_in, run_in};
use crate::world::Outcome;
pub use coverage::{Coverage, Point};
use run::Run;
use std::ops::Range;

/// Runs one seed. `traced` enables the trace. A panic counts as a violation.
#[must_use]
pub fn run(seed: u64, traced: bool) -> Outcome<Coverage> {
    run_in::<Run<false>>(seed, traced)
}

/// Runs a range of seeds until one fails.
#[must_use]
pub fn run_all(seeds: Range<u64>) -> Summary<Coverage> {
    run_all_in::<Run<false>>(seeds)
}

/// Like [`run`], with mishaps.
#[must_use]
pub fn run_mixed(seed: u64, traced: bool) -> Outcome<Coverage> {
    run_in::<Run<true>>(seed, traced)
}

/// Like [`run_all`], with mishaps.
#[must_use]
pub fn run_all_mixed(seeds: Range<u64>) -> Summary<Coverage> {
    run_all_in::<Run<true>>(seeds)
}
