//! Runs the seeds that show the planted bugs, without these bugs. Most of them reach a state that the first seeds do not.

use quorate_sim::mishaps::{self, damage};
use quorate_sim::{Failure, servers};
use std::collections::BTreeSet;

/// Runs a seed in the world of a test module.
fn run(module: &str, seed: u64) -> Option<Failure> {
    let seeds = seed..seed + 1;
    match module {
        "seeds" => quorate_sim::run_all(seeds).failure,
        "servers" => servers::run_all(seeds.clone())
            .failure
            .or_else(|| servers::run_all_with_backup(seeds).failure),
        "surroundings" => servers::run_all_in_surroundings(seeds).failure,
        "storage" => servers::run_all_on_other_storage(seeds).failure,
        "outages" => servers::run_all_with_outages(seeds).failure,
        "torn" => servers::run_all_with_torn_writes(seeds).failure,
        "leases" => servers::run_all_with_forwarded_renewals(seeds).failure,
        "mishaps" => mishaps::run_all(seeds).failure,
        "damage" => damage::run_all(seeds).failure,
        "mixed" => damage::run_all_mixed(seeds).failure,
        _ => panic!("add the world of sim/{module} here"),
    }
}

#[test]
fn the_recorded_seeds_keep_every_invariant() {
    let lines = include_str!("../../../planted/found-by.txt").lines();
    let recorded = BTreeSet::from_iter(lines.filter_map(|line| {
        let (module, seed) = line.split_once(" sim/")?.1.split_once(' ')?;
        Some((module, seed.parse::<u64>().ok()?))
    }));
    assert!(!recorded.is_empty());
    for &(module, seed) in &recorded {
        if let Some(failure) = run(module, seed) {
            panic!("{failure}");
        }
    }
    testkit::figures::note("planted", format!("{} recorded seeds, 0 violations", recorded.len()));
}
