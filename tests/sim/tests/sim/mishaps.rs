//! Runs the simulation of mishaps with many seeds, or one seed with its trace.
//!
//! `QUORATE_SEEDS=0..5000` runs a range, and `QUORATE_SEED=7` a single seed.

use quorate_sim::mishaps::{run, run_all};

/// The default number of seeds.
const SEEDS: u64 = 300;

#[test]
fn histories_are_never_merged_and_the_last_copy_stays() {
    if let Ok(seed) = std::env::var("QUORATE_SEED") {
        let outcome = run(seed.parse().expect("QUORATE_SEED is a number"), true);
        outcome.trace.iter().for_each(|line| println!("{line}"));
        return assert_eq!(outcome.violation, None);
    }
    let seeds = testkit::seeds_up_to(SEEDS, 20_000);
    let summary = run_all(seeds.clone());
    if let Some(failure) = summary.failure {
        panic!("{failure}");
    }
    testkit::figures::note(
        "mishaps",
        format!("seeds {seeds:?}: 0 violations; {}", summary.coverage),
    );
    if summary.seeds >= SEEDS {
        assert_eq!(summary.coverage.missing(), [""; 0], "events that never happened");
    }
}

#[test]
fn a_seed_determines_the_run() {
    let (one, other) = (run(1, true), run(1, true));
    assert_eq!((one.trace, one.digest), (other.trace, other.digest));
}
