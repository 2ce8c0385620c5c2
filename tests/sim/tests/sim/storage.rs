//! Runs the simulation of whole servers with quotas, hanging stores and separate logs.
//!
//! `QUORATE_SEEDS=0..5000` runs a range, and `QUORATE_SEED=7` a single seed.

#[test]
fn full_and_hanging_stores_cause_no_wrong_response() {
    let seeds = testkit::seeds_up_to(100, 20_000);
    let summary = quorate_sim::servers::run_all_on_other_storage(seeds.clone());
    if let Some(failure) = summary.failure {
        panic!("{failure}");
    }
    testkit::figures::note(
        "storage",
        format!("seeds {seeds:?}: {} steps, 0 violations", summary.steps),
    );
}
