//! The refusals and reports after an operator's slips. `sequences.rs` combines the slips, and checks only the data.

use super::DOCTOR;
use super::hosts::{Hosts, PREPARE, RECOVER, REHEARSE, assert_has, list};

#[test]
fn a_corrected_address_starts_the_cluster_and_later_slips_are_refused() {
    let mut hosts =
        Hosts::start(testkit::first_seed(), "m1=$NET.1 m2=$NET.2 m3=$NET.33", |host| host == 2);
    hosts.site.wait_for("quoratectl compare cluster", "m2 waits");
    hosts.follow(&format!("{PREPARE} {}", list(&[1, 2, 3])));
    hosts.wait_until_well(3);

    let printed = hosts.site.run(&format!(
        "cp -a cluster old; echo m1/max-txn-ops: 200 >>cluster/cluster.yml; {PREPARE}"
    ));
    let report = hosts.site.run(&format!("{DOCTOR}; quoratectl doctor --before-stop m1"));
    assert_has(&report, "m1 does not run with the folder's settings yet");
    assert!(!report.contains("is well"), "{report}");
    hosts.install(&printed, |_| true);
    hosts.wait_until_well(3);
    assert_has(
        &hosts.site.run("env -i ./quoratectl compare cluster"),
        "is what the folder describes",
    );

    for (arguments, host, expected) in [
        ("old", 1, "Evidence: max-txn-ops"),
        ("new m1=$NET.1", 1, "that this folder does not know"),
        ("cluster m1=$NET.2 m2=$NET.1 m3=$NET.3", 1, "Another member runs"),
        ("cluster m1=$NET.1 m2=$NET.2 m3=$NET.4", 4, "runs at another address"),
        ("cluster m4=$NET.4 m5=$NET.5", 4, "would form a second cluster"),
    ] {
        let printed = hosts.site.run(&format!("quorateutl prepare {arguments} --config-dir ."));
        assert_has(&hosts.try_install(&printed, |other| other == host), expected);
    }
    hosts.site.run(&format!("{PREPARE} {}", list(&[1, 2, 3])));
    hosts.wait_until_well(3);
    assert_has(
        &hosts.site.attempt("env -i ./quoratectl compare new").unwrap_err(),
        "cannot be examined",
    );
    hosts.stop(3);
    assert_has(&hosts.deploy("cluster m1 --restart --wait 0s").output, "Do not stop m1");
}

#[test]
fn a_recovery_is_previewed_and_canceled_and_replaced_data_stays_out() {
    let mut hosts = Hosts::first_day(&[1]);
    let preview = format!(
        "quoratectl put key first; {REHEARSE}; cp -a cluster old; {RECOVER} --dry-run; diff -r old cluster"
    );
    assert_has(&hosts.site.run(&preview), "1 keys. Its store has");
    hosts.site.run("quorateutl prepare other m1=$NET.1");
    let other = "quorateutl recover other --private-key-file backup.key --from mount/backup";
    assert_has(&hosts.site.attempt(other).unwrap_err(), "a server still runs");
    hosts.stop(1);
    assert_has(&hosts.site.attempt(other).unwrap_err(), "--other-cluster");
    hosts.site.run(&format!("{other} --other-cluster"));

    hosts.follow(RECOVER);
    hosts.wait_until_well(1);
    hosts.site.run(&format!("quoratectl put key second; {REHEARSE}"));
    hosts.stop(1);
    assert_has(&hosts.try_follow("quorateutl prepare old"), "that this folder does not know");
    assert_has(&hosts.deploy("old --force").output, "has old data");
    hosts.follow(&format!("{RECOVER} m2=$NET.2 >/dev/null; {RECOVER} --cancel"));
    hosts.site.wait_for("quoratectl get key", "second");

    let discard = format!(
        "{RECOVER} --cancel --discard {}",
        hosts.site.run("grep -o 'recovery-[0-9a-f]*' cluster/cluster.yml").trim()
    );
    assert_has(&hosts.site.attempt(&discard).unwrap_err(), "still runs");
    hosts.stop(1);
    assert_has(
        &hosts.site.attempt(&format!("cp -a cluster recovered; {RECOVER} --cancel")).unwrap_err(),
        "--discard",
    );
    hosts.follow(&discard);
    hosts.site.wait_for("quoratectl get key", "first");
    hosts.stop(1);
    assert_has(
        &hosts.try_follow("quorateutl prepare recovered"),
        "has canceled this folder's recovery",
    );
    assert_has(&hosts.deploy("recovered --force").output, "has old data");
}

/// The name selects the data directory, in which the hosts have the writes that the operator has discarded.
#[test]
fn a_recovery_keeps_its_name_until_it_is_canceled() {
    let mut hosts = Hosts::first_day(&[1]);
    hosts.site.wait_for(REHEARSE, "hash equals");
    hosts.stop(1);
    let recover = || {
        let name = "sed -n 's/^recovery: .*\\(recovery-[0-9a-f]*\\).*/\\1/p' cluster/cluster.yml";
        hosts.site.run(&format!("{RECOVER} >/dev/null 2>&1; {name}"))
    };
    let first = recover();
    assert_has(&first, "recovery-");
    assert_eq!(recover(), first);
    hosts.site.run(&format!("{RECOVER} --cancel --discard {first}"));
    assert_ne!(recover(), first);
}

#[test]
fn both_doctors_report_a_host_that_returns_after_a_recovery() {
    let mut hosts = Hosts::first_day(&[1]);
    hosts.follow(&format!("echo backup-interval: 20ms >>cluster/cluster.yml; {PREPARE}"));
    hosts.site.wait_for(REHEARSE, "hash equals");
    hosts.stop(1);
    hosts.follow(&format!("{RECOVER} m1=$NET.2"));
    hosts.site.wait_for(REHEARSE, "hash equals");
    hosts.restart(1);
    for host in [1, 2] {
        hosts.site.wait_for(
            &format!("{DOCTOR} --endpoints $NET.{host}:2379"),
            "PROBLEM  Another cluster runs",
        );
        hosts
            .site
            .wait_for(&format!("curl -s $NET.{host}:2381/metrics"), "quorate_backup_is_shared 1");
    }
    assert_has(&hosts.site.attempt("quoratectl compare cluster").unwrap_err(), "A former host");
    hosts.stop(1);
    hosts.wait_until_well(1);
}

#[test]
fn a_recovery_names_a_survivor_that_has_restarted_without_a_quorum() {
    let mut hosts = Hosts::first_day(&[1, 2, 3]);
    hosts.stop_all_but(&[]);
    hosts.restart(1);
    hosts.wait_for_log(1, "has not caught up since its start");
    assert_has(&hosts.site.attempt(RECOVER).unwrap_err(), "To continue with its data");
}
