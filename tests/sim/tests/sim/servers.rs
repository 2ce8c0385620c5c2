//! Runs the simulation of whole servers with many seeds, or one seed with its trace.
//!
//! `QUORATE_SEEDS=0..5000` runs a range, and `QUORATE_SEED=7` a single seed.

use quorate_sim::servers::{run, run_all, run_all_with_calm_end, run_all_with_late_ticks};
use std::time::Instant;

/// The default number of seeds.
const SEEDS: u64 = 300;

#[test]
fn histories_are_linearizable_and_watches_complete() {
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
        "servers",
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
fn no_request_fails_without_faults() {
    let failure = run_all_with_calm_end(fewer_seeds()).failure;
    assert!(failure.is_none(), "{}", failure.unwrap());
}

#[test]
fn late_ticks_commit_no_write_that_its_client_may_repeat() {
    let failure = run_all_with_late_ticks(fewer_seeds()).failure;
    assert!(failure.is_none(), "{}", failure.unwrap());
}

#[test]
fn a_seed_determines_the_run() {
    for seed in [1, 2, 3, 4] {
        let (one, other) = (run(seed, true), run(seed, true));
        assert_eq!(one.trace, other.trace);
        assert_eq!((one.digest, one.steps), (other.digest, other.steps));
        assert_eq!(one.coverage, other.coverage);
    }
}

fn fewer_seeds() -> std::ops::Range<u64> {
    let seeds = testkit::seeds(SEEDS);
    // A tenth of the seeds, because these runs have many more requests.
    match std::env::var("QUORATE_SEED").ok().and_then(|seed| seed.parse().ok()) {
        Some(seed) => seed..seed + 1,
        None => seeds.start / 10..seeds.end / 10,
    }
}

#[test]
fn backups_have_the_states_of_the_model() {
    let failure = quorate_sim::servers::run_all_with_backup(fewer_seeds()).failure;
    assert!(failure.is_none(), "{}", failure.unwrap());
}
