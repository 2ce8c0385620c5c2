//! Runs whole servers on slow links and disks. `QUORATE_SEEDS=0..5000` runs a range, and `QUORATE_SEED=7` a single seed.

use quorate_sim::servers::run_all_in_surroundings;

#[test]
fn writes_and_leases_meet_their_deadlines() {
    let seed = std::env::var("QUORATE_SEED").ok().map(|seed| seed.parse().expect("a number"));
    let seeds = seed.map_or_else(|| testkit::seeds_up_to(100, 5000), |seed| seed..seed + 1);
    let summary = run_all_in_surroundings(seeds.clone());
    if let Some(failure) = summary.failure {
        panic!("{failure}");
    }
    let (count, steps) = (summary.seeds, summary.steps);
    testkit::figures::note(
        "surroundings",
        format!("seeds {seeds:?}: {count} seeds, {steps} steps, 0 violations"),
    );
}

/// In this seed, a fast voter waits for an election timeout until the slow vote has arrived too.
#[test]
fn a_new_leader_does_not_resign_because_an_early_voter_has_been_silent() {
    let failure = run_all_in_surroundings(3626..3627).failure;
    assert!(failure.is_none(), "{}", failure.unwrap());
}
