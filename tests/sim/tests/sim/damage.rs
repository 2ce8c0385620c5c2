//! Runs the simulation of damaged disks with many seeds, or one seed with its trace.
//!
//! `QUORATE_SEEDS=0..5000` runs a range, and `QUORATE_SEED=7` a single seed.

use quorate_sim::mishaps::damage::{run, run_all};

/// The default number of seeds.
const SEEDS: u64 = 100;

#[test]
fn damage_loses_no_write_and_heals_without_a_command() {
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
        "damage",
        format!("seeds {seeds:?}: 0 violations; {}", summary.coverage),
    );
    if summary.seeds >= SEEDS {
        // These outcomes need two rare faults at once.
        let mut missing = summary.coverage.missing();
        missing.retain(|name| !name.starts_with("runs that"));
        assert_eq!(missing, [""; 0], "events that never happened");
    }
}

#[test]
fn rare_sequences_heal_too() {
    for (seed, sequence) in [
        (7449, "a damaged learner and a voter without a log need the one place for a learner"),
        (11_873, "the store of the only peer is older than the damaged one"),
        (17_223, "a rewrite has failed on a full disk shortly before the damage"),
        (17_524, "the log of a new id is damaged at once"),
    ] {
        assert_eq!(run(seed, false).violation, None, "{sequence}");
    }
}

#[test]
fn a_seed_determines_the_run() {
    let (one, other) = (run(4, true), run(4, true));
    assert_eq!((one.trace, one.digest), (other.trace, other.digest));
}
