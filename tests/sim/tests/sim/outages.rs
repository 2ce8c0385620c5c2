//! Runs whole servers through pairs of faults. `QUORATE_SEEDS=0..5000` runs a range, and `QUORATE_SEED=7` one seed.

#[test]
fn healthy_members_serve_in_time() {
    let seeds = testkit::seeds_up_to(100, 20_000);
    let summary = quorate_sim::servers::run_all_with_outages(seeds.clone());
    if let Some(failure) = summary.failure {
        panic!("{failure}");
    }
    testkit::figures::note(
        "outages",
        format!("seeds {seeds:?}: {} steps, 0 violations", summary.steps),
    );
}

/// These have a late acknowledgement during a transfer, or elect a member whose store hangs.
#[test]
fn healthy_members_serve_after_rare_orders_of_events() {
    for seed in [6945, 7705, 8051, 11_105, 15_713] {
        if let Some(failure) = quorate_sim::servers::run_all_with_outages(seed..seed + 1).failure {
            panic!("{failure}");
        }
    }
}
