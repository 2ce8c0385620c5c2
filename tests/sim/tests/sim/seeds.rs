//! Runs the simulation of raft, log and store with many seeds, or one seed with its trace.
//!
//! `QUORATE_SEEDS=0..100000` runs a range, and `QUORATE_SEED=7` a single seed.

use quorate_sim::{run, run_all};
use std::time::Instant;

/// The default number of seeds.
const SEEDS: u64 = 2_000;

#[test]
fn every_seed_keeps_every_invariant() {
    if let Ok(seed) = std::env::var("QUORATE_SEED") {
        let seed = seed.parse().expect("QUORATE_SEED is a number");
        let outcome = run(seed, true);
        outcome.trace.iter().for_each(|line| println!("{line}"));
        println!("{} steps, {}", outcome.steps, outcome.coverage);
        assert_eq!(outcome.violation, None);
        return;
    }
    let range = testkit::seeds_up_to(SEEDS, 100_000);
    let started = Instant::now();
    let summary = run_all(range.clone());
    if let Some(failure) = summary.failure {
        panic!("{failure}");
    }
    let seconds = started.elapsed().as_secs_f64();
    let rate = summary.seeds as f64 / seconds;
    let (seeds, steps) = (summary.seeds, summary.steps);
    testkit::figures::note(
        "sim",
        format!(
            "seeds {}..{}: {seeds} seeds, {steps} steps, {rate:.0} seeds/s, 0 violations; {}",
            range.start, range.end, summary.coverage
        ),
    );
    if seeds >= SEEDS {
        assert_eq!(summary.coverage.missing(), [""; 0], "events that never happened");
    }
}

#[test]
fn a_seed_determines_the_run() {
    for seed in [1, 2, 3, 4] {
        let (one, other) = (run(seed, true), run(seed, true));
        assert_eq!(one.trace, other.trace);
        assert_eq!((one.steps, one.coverage), (other.steps, other.coverage));
    }
}
