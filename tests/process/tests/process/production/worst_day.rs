//! Lost hosts, and the backup beside a new cluster.

use super::DOCTOR;
use super::hosts::{Hosts, PREPARE, RECOVER, REHEARSE, assert_has};

#[test]
fn a_recovery_returns_to_a_moment_on_the_same_hosts_and_is_not_used_twice() {
    let mut hosts = Hosts::first_day(&[1, 2, 3]);
    hosts.site.run(&format!("quoratectl put key early; quoratectl put key late; {REHEARSE}"));
    assert!(hosts.site.attempt(RECOVER).unwrap_err().contains("still runs"));
    let names = hosts.site.run("quoratectl ls --rev 2");
    (1..=3).for_each(|host| hosts.stop(host));
    let printed = hosts.site.run(&format!("{RECOVER} --to-revision 2"));
    (2..=3).for_each(|host| hosts.restart(host));
    hosts.site.wait_for("quoratectl get key", "late");
    assert!(
        hosts.try_install(&printed, |host| host == 1).contains("from before this folder's last")
    );
    assert_eq!(hosts.deploy("cluster m1 --force --start-timeout 0s").restarts, [1]);
    hosts.wait_for_log(1, "still runs the cluster");
    (2..=3).for_each(|host| hosts.stop(host));
    hosts.install(&printed, |host| host != 1);
    hosts.wait_until_well(3);
    assert_eq!(hosts.site.run("quoratectl get key"), "key\nearly\n");
    assert_eq!(hosts.site.run("quoratectl ls"), names);
    hosts.site.run(&format!(
        "{REHEARSE}; test -d $NET.1/data/m1/member; ! grep -ri age-secret cluster $NET.*"
    ));
    assert!(!hosts.site.run("quorate backup list mount/backup").contains("not encrypted"));

    hosts.lose(&[1, 2, 3]);
    assert_has(&hosts.try_follow(PREPARE), "the backup has later changes");
}

#[test]
fn an_empty_cluster_does_not_hide_its_backup() {
    let mut hosts = Hosts::first_day(&[1]);
    hosts.site.run(&format!("quoratectl put key old; {REHEARSE}"));
    hosts.lose(&[1]);
    assert_has(&hosts.try_follow(PREPARE), "quorateutl recover");

    // The new cluster has the same id, and passes the revision of the backup before it can read it.
    hosts.site.run("mv mount disk; touch mount; find disk -type f -printf '%P\n' | sort >objects");
    hosts.restart(1);
    hosts.wait_for_log(1, "waits for the listing of its backup");
    hosts.site.run("sed -i /wait-for-restore/s/true/false/ $NET.1/quorate.yml");
    hosts.restart(1);
    hosts.site.wait_for("quoratectl endpoint health", "is healthy");
    hosts.site.run("sed -i /wait-for-restore/d $NET.1/quorate.yml");
    hosts.restart(1);
    hosts.site.wait_for("for i in 1 2 3; do quoratectl put key new; done; echo written", "written");
    hosts.site.run("ln -s disk link; mv -T link mount");
    hosts
        .site
        .wait_for(DOCTOR, "PROBLEM  The target of the backup has the data of another cluster");
    hosts.site.run("find disk -type f -printf '%P\n' | sort | diff - objects");

    hosts.site.run("echo 'wait-for-restore: false' >>$NET.1/quorate.yml");
    for _ in 0..2 {
        hosts.restart(1);
        hosts.site.wait_for("ls mount/backup/*/*.base | wc -l", "2");
        hosts.site.wait_for(DOCTOR, "began empty");
    }
    hosts.site.run("mv mount/$(dirname $(head -n 1 objects)) earlier");
    hosts.wait_until_well(1);
}

#[test]
fn a_restore_does_not_end_the_encryption() {
    let mut hosts = Hosts::first_day(&[1]);
    hosts.site.run(&format!("quoratectl put key secret; {REHEARSE}"));
    hosts.lose(&[1]);
    hosts.site.run("sed -i /public-key/d cluster/cluster.yml");
    assert!(hosts.site.attempt(RECOVER).unwrap_err().contains("would not encrypt"));
    hosts.follow(&format!(
        "{RECOVER} --backup-public-key-file backup.pub; sed -i /public-key/d cluster/m1/quorate.yml"
    ));
    hosts.site.wait_for(DOCTOR, "is encrypted, but this restored cluster has no key");
    assert!(!hosts.site.run("quorate backup list mount/backup").contains("not encrypted"));
}

#[test]
fn the_backup_survives_an_unmounted_folder_and_a_new_key() {
    let mut hosts = Hosts::first_day(&[1]);
    hosts.site.run(&format!("{REHEARSE}; mv mount disk; mkdir -p mount; quoratectl put during 1"));
    hosts.site.wait_for(DOCTOR, "The backup is missing from its folder");
    hosts.site.run("test ! -e mount/backup");
    hosts.site.wait_for("rm -rf mount; mv -T disk mount; echo mounted", "mounted");
    assert!(hosts.site.run(&format!("quoratectl put after 1; {REHEARSE}")).contains("with 2 keys"));
    hosts.site.run("rm backup.key; quorate backup keygen backup.key >$NET.1/backup.pub");
    hosts.restart(1);
    hosts.site.run(REHEARSE);
}

#[test]
fn a_removed_host_stays_out_until_the_operator_takes_the_way_back() {
    let mut hosts = Hosts::first_day(&[1, 2, 3]);
    for is_down in [false, true] {
        if is_down {
            hosts.stop(3);
        }
        hosts.remove(3);
        if is_down {
            hosts.restart(3);
        }
        hosts.wait_for_log(3, "does not join again by itself");
        hosts.restart(3);
        hosts.wait_for_log(3, "move data/m3/member.removed away");
        hosts.site.wait_for(DOCTOR, "no known problem, but differs from its folder. 2 of 2");
        hosts.site.run("rm -r $NET.3/data/m3/member.removed");
        hosts.restart(3);
        hosts.wait_until_well(3);
    }
}

#[test]
fn the_doctor_and_the_log_name_mistakes_in_a_prepared_member() {
    let mut hosts = Hosts::first_day(&[1]);
    let log = hosts
        .site
        .attempt("cd $NET.1; quorate --config-file quorate.yml --force-new-cluster")
        .unwrap_err();
    assert!(log.contains("add `force-new-cluster: true` to quorate.yml"), "{log}");
    hosts.site.run("echo 'max-txn-op: 1' >>$NET.1/quorate.yml");
    hosts.restart(1);
    hosts.site.wait_for(DOCTOR, "max-txn-op (did you mean max-txn-ops?)");
    let report = hosts.site.attempt(&format!("quoratectl auth disable; {DOCTOR}")).unwrap_err();
    assert!(
        report.contains("PROBLEM  Authentication is disabled") && report.contains("cluster.yml"),
        "{report}"
    );
    let days = "curl -s http://$NET.1:2381/metrics | awk -v now=$(date +%s) '/expiry.*holder=.member/ { print int(($2 - now) / 86400 + 0.5) }'";
    assert_eq!(hosts.site.run(days), "90\n");
}

#[test]
fn an_undo_can_bring_back_only_deleted_keys() {
    let site = &Hosts::first_day(&[1]).site;
    site.run("for key in a b; do quoratectl put $key old; done; for key in b c; do quoratectl put $key new; done");
    for source in ["", "--from mount/backup --private-key-file backup.key"] {
        site.run(&format!("quoratectl del a; {REHEARSE}; quoratectl undo '' --prefix --revision 3 --only-deleted {source}"));
        assert_eq!(site.run("quoratectl get '' --prefix"), "a\nold\nb\nnew\nc\nnew\n");
    }
}
