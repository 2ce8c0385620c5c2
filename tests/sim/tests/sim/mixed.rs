//! Runs the simulation of mishaps together with damaged disks, with many seeds, or one seed with its trace.
//!
//! `QUORATE_SEEDS=0..5000` runs a range, and `QUORATE_SEED=7` a single seed.

use quorate_sim::mishaps::damage::{run_all_mixed, run_mixed};

/// The default number of seeds.
const SEEDS: u64 = 100;

#[test]
fn mishaps_and_damage_together_lose_only_the_writes_that_they_must() {
    if let Ok(seed) = std::env::var("QUORATE_SEED") {
        let outcome = run_mixed(seed.parse().expect("QUORATE_SEED is a number"), true);
        outcome.trace.iter().for_each(|line| println!("{line}"));
        return assert_eq!(outcome.violation, None);
    }
    let seeds = testkit::seeds_up_to(SEEDS, 20_000);
    let summary = run_all_mixed(seeds.clone());
    if let Some(failure) = summary.failure {
        panic!("{failure}");
    }
    testkit::figures::note("mixed", format!("seeds {seeds:?}: 0 violations; {}", summary.coverage));
}
