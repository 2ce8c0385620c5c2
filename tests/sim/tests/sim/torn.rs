//! Runs whole servers whose power fails while they write several membership changes.

#[test]
fn torn_membership_changes_split_no_cluster() {
    let summary =
        quorate_sim::servers::run_all_with_torn_writes(testkit::seeds_up_to(300, 100_000));
    assert!(summary.failure.is_none(), "{}", summary.failure.unwrap());
    testkit::figures::note(
        "torn",
        format!("{} seeds, {} steps, 0 violations", summary.seeds, summary.steps),
    );
}
