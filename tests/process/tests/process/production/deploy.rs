//! `quoratectl deploy`, also for an operator who reaches the hosts only by ssh.

use super::Site;
use super::hosts::{Hosts, PREPARE, RECOVER, REHEARSE, assert_has, list};
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering::Relaxed};

const BAD_SETTING: &str = "echo 'audit-log: /dev/null/audit.log' >>cluster/cluster.yml";
const REPAIR: &str = "sed -i /^audit-log/d cluster/cluster.yml";

/// Asserts that a deployment succeeds, and which members it starts or restarts. Returns its output.
#[track_caller]
fn succeeds(hosts: &mut Hosts, arguments: &str, expected: &[u8]) -> String {
    // A slow machine can delay a permission.
    let deployed = hosts.deploy(&format!("--wait 60s {arguments}"));
    assert!(deployed.has_succeeded && deployed.restarts == expected, "{deployed:?}");
    deployed.output
}

/// Like [`succeeds`], for a deployment that fails with a text.
#[track_caller]
fn fails(hosts: &mut Hosts, arguments: &str, expected: &[u8], text: &str) -> String {
    let wait = if expected.is_empty() { "0s" } else { "60s" };
    let deployed = hosts.deploy(&format!("--wait {wait} {arguments}"));
    assert!(!deployed.has_succeeded && deployed.restarts == expected, "{deployed:?}");
    assert_has(&deployed.output, text);
    deployed.output
}

fn change(hosts: &Hosts, script: &str) {
    hosts.site.run(&format!("{script}; {PREPARE}"));
}

fn files(hosts: &Hosts) -> String {
    hosts.site.run("sha256sum $NET.*/quorate.yml $NET.*/cluster.pem")
}

/// Prepares hosts. Those in `hidden` advertise a closed port, as if a firewall refused the operator.
fn prepare(members: &[u8], hidden: &[u8]) -> Hosts {
    let hosts = Hosts::new(Site::new(), testkit::first_seed());
    hosts.site.run(&format!(
        "{PREPARE} {} --config-dir . --data-dir data; rm -r cluster/m? cluster/admin/journal",
        list(members)
    ));
    for host in hidden {
        hosts.site.run(&format!(
            "echo m{host}/advertise-client-urls: https://$NET.{host}:2378 >>cluster/cluster.yml"
        ));
    }
    hosts.site.run(PREPARE);
    hosts
}

fn start(members: &[u8], hidden: &[u8]) -> Hosts {
    let mut hosts = prepare(members, hidden);
    succeeds(&mut hosts, "cluster", members);
    hosts
}

#[test]
fn only_changed_hosts_restart_and_a_dry_run_changes_none() {
    let mut hosts = start(&[1, 2, 3], &[]);
    assert_eq!(
        hosts.site.run("find $NET.1/{quorate.yml,cluster.pem,root-password} -perm /077"),
        ""
    );
    assert_eq!(succeeds(&mut hosts, "cluster", &[]).matches("nothing to do").count(), 3);

    hosts.site.run("echo m2/max-txn-ops: 200 >>cluster/cluster.yml");
    fails(&mut hosts, "cluster", &[], "run `quorateutl prepare cluster` first");
    hosts.site.run(PREPARE);
    let before = files(&hosts);
    assert_has(&succeeds(&mut hosts, "cluster --dry-run", &[]), "max-txn-ops: (not set) -> 200");
    assert_eq!(files(&hosts), before);
    succeeds(&mut hosts, "cluster", &[2]);

    hosts.site.run("quorateutl cluster-key add cluster/admin/cluster.pem");
    fails(&mut hosts, "cluster", &[], "the cluster key has changed");
    hosts.site.run(PREPARE);
    succeeds(&mut hosts, "cluster", &[]);
    assert_has(&hosts.site.run("quoratectl compare cluster"), "is what the folder describes");

    succeeds(&mut hosts, "cluster m3 --restart", &[3]);
    hosts.site.run(r#"printf '#!/bin/sh\nexec %s "$@"\n' $(readlink quorate) >new; chmod +x new; mv new quorate"#);
    assert_has(&succeeds(&mut hosts, "cluster", &[1, 2, 3]), "another program is installed");
    succeeds(&mut hosts, "cluster", &[]);

    // Another tool has copied the files, and has not restarted the member.
    change(&hosts, "echo m1/max-txn-ops: 200 >>cluster/cluster.yml");
    hosts.site.run("cp cluster/m1/* $NET.1");
    succeeds(&mut hosts, "cluster", &[1]);
}

#[test]
fn with_only_ssh_the_quorum_is_kept_and_a_stopped_cluster_starts() {
    let all = [1, 2, 3];
    let mut hosts = start(&all, &all);
    hosts.stop(3);
    change(&hosts, "echo max-txn-ops: 200 >>cluster/cluster.yml");
    let before = files(&hosts);
    let output = fails(&mut hosts, "cluster m1 m2", &[], "the quorum needs 2");
    assert_has(&output, "m3 is stopped");
    assert_eq!(files(&hosts), before);
    succeeds(&mut hosts, "cluster", &[3, 1, 2]);

    // The members of a running cluster get the new list without a restart.
    hosts.site.run(&format!("{PREPARE} {}", list(&[1, 2, 3, 4])));
    let output = succeeds(&mut hosts, "cluster m1 m2 m3", &[]);
    assert_eq!(output.matches("without a restart").count(), 3, "{output}");
    hosts.site.run(&format!("rm -r cluster/m4; {PREPARE} {}", list(&all)));

    change(&hosts, BAD_SETTING);
    assert_has(&fails(&mut hosts, "cluster", &[1], "m1 has exited"), "/dev/null/audit.log:");
    hosts.stop_all_but(&[]);
    change(&hosts, REPAIR);
    succeeds(&mut hosts, "cluster", &all);

    change(&hosts, "echo recovery: r >>cluster/cluster.yml; rm -r cluster/m?");
    fails(&mut hosts, "cluster", &[], "stop all members first");
}

#[test]
fn a_bad_setting_stops_one_member_although_the_quorum_would_remain() {
    let all = [1, 2, 3, 4, 5];
    let mut hosts = start(&all, &all);
    change(&hosts, BAD_SETTING);
    for _ in 0..2 {
        fails(&mut hosts, "cluster", &[1], "m1 has exited");
    }
    change(
        &hosts,
        &format!("{REPAIR}; echo max-txn-ops: 200 >>cluster/cluster.yml; touch $NET.1/down"),
    );
    let before = files(&hosts);
    let output = fails(&mut hosts, "cluster", &[], "No route to host");
    assert_has(&output, "quoratectl deploy cluster m2 m3 m4 m5");
    assert_eq!(files(&hosts), before);
    succeeds(&mut hosts, "cluster m2 m3 m4 m5", &[2, 3, 4, 5]);
}

#[test]
fn the_same_command_continues_between_a_copy_and_its_restart() {
    let all = [1, 2, 3];
    let mut hosts = start(&all, &all);
    change(&hosts, "echo max-txn-ops: 200 >>cluster/cluster.yml; touch $NET.2/failing-systemd");
    fails(&mut hosts, "cluster", &[1], "Failed to connect to bus");
    hosts.site.run("rm $NET.2/failing-systemd; cmp cluster/m2/quorate.yml $NET.2/quorate.yml");
    succeeds(&mut hosts, "cluster", &[2, 3]);
    assert_has(
        &hosts.site.attempt("flock cluster/admin quoratectl deploy cluster").unwrap_err(),
        "another `quoratectl deploy`",
    );
}

#[test]
fn a_failed_copy_replaces_no_file_and_runs_none_of_its_data() {
    let mut hosts = prepare(&[1], &[]);
    hosts.site.run("mkdir -p $NET.1/root-password.new/full; printf 'x\\ntouch ran\\n' >cluster/m1/root-password");
    fails(&mut hosts, "cluster", &[], "root-password.new");
    hosts.site.run("cd $NET.1; test ! -e ran; test ! -e cluster.pem; touch no-package");
    fails(&mut hosts, "cluster", &[], "install Quorate's package");
}

#[test]
fn an_outdated_folder_changes_nothing_also_with_only_ssh_or_stopped_members() {
    let all = [1, 2, 3];
    let mut hosts = start(&all, &all);
    hosts.site.run(
        "cp -a cluster copy; echo max-txn-ops: 256 >>copy/cluster.yml; quorateutl prepare copy",
    );
    for step in ["add", "switch", "finish"] {
        change(&hosts, &format!("quorateutl cluster-key {step} cluster/admin/cluster.pem"));
        succeeds(&mut hosts, "cluster", &[]);
    }
    hosts
        .site
        .run(&format!("quorateutl prepare new {} --config-dir . --data-dir data", list(&all)));
    let before = files(&hosts);
    for stopped in [3, 2, 1] {
        hosts.stop(stopped);
        fails(&mut hosts, "copy", &[], "has a newer cluster key than this folder");
        fails(&mut hosts, "new", &[], "that this folder does not know");
    }
    assert_eq!(files(&hosts), before);
    hosts.lose(&[3]);
    fails(&mut hosts, "copy m3", &[], "has a newer cluster key than this folder");
    // Without the others, a member cannot serve, so the command does not wait for that.
    assert_has(&succeeds(&mut hosts, "cluster m1", &[1]), "too few members run");
    succeeds(&mut hosts, "cluster", &[2, 3]);
}

#[test]
fn a_running_member_does_not_restart_without_its_data() {
    let mut hosts = start(&[1], &[]);
    hosts.site.run(&format!("quoratectl put key 1; echo m1/data-dir: moved/m1 >>cluster/cluster.yml; {PREPARE} --data-moved"));
    fails(&mut hosts, "cluster", &[], "would restart without its data");
    hosts.stop(1);
    fails(&mut hosts, "cluster", &[], "m1 would start without its data");
    hosts.site.run("mv $NET.1/data $NET.1/moved");
    succeeds(&mut hosts, "cluster", &[1]);
    assert_eq!(hosts.site.run("quoratectl get key"), "key\n1\n");
}

#[test]
fn an_only_member_gets_another_name_or_host_only_with_its_data() {
    let mut hosts = start(&[1], &[]);
    hosts.site.run("quoratectl put key 1");
    hosts.stop(1);
    hosts.site.run(&format!("{PREPARE} other=$NET.2"));
    fails(&mut hosts, "cluster", &[], "no host has its data");

    hosts.site.run(&format!("{PREPARE} new=$NET.1"));
    fails(&mut hosts, "cluster", &[], "data/m1/member -> data/new/member");
    hosts.site.run("cd $NET.1/data; cp -r m1 new; find new -exec touch -d yesterday {} +");
    fails(&mut hosts, "cluster", &[], "new would start without its data");
    hosts.site.run("cd $NET.1/data; rm -r new; cp -a m1 new");
    succeeds(&mut hosts, "cluster", &[1]);
    assert_eq!(hosts.site.run("quoratectl get key"), "key\n1\n");
}

#[test]
fn a_member_may_leave_its_data_only_if_a_quorum_has_it() {
    let mut hosts = start(&[1, 2, 3], &[]);
    hosts.stop_all_but(&[]);
    hosts.site.run(&format!("{PREPARE} a=$NET.1 b=$NET.2 m3=$NET.3"));
    fails(&mut hosts, "cluster", &[], "no quorum of other members has it");
    hosts.site.run(&format!("{PREPARE} a=$NET.1 m2=$NET.2 m3=$NET.3"));
    succeeds(&mut hosts, "cluster --dry-run", &[]);
}

#[test]
fn the_members_that_respond_show_whether_a_silent_one_is_needed() {
    let mut hosts = start(&[1, 2, 3], &[1, 3]);
    hosts.site.wait_for("ETCDCTL_ENDPOINTS=https://$NET.2:2379 quoratectl auth status", "true");
    hosts.site.run("touch $NET.2/down $NET.3/down");
    succeeds(&mut hosts, "cluster m1 --restart", &[1]);
    hosts.stop(3);
    fails(&mut hosts, "cluster m1 --restart", &[], "Do not stop m1");
}

#[test]
fn a_member_without_a_metrics_port_does_not_count_as_stopped() {
    let mut hosts = prepare(&[1, 2, 3], &[1, 2, 3]);
    change(&hosts, "echo 'listen-metrics-urls: \"\"' >>cluster/cluster.yml");
    succeeds(&mut hosts, "cluster", &[1, 2, 3]);
    hosts.site.wait_for("quoratectl get key && echo served", "served");
    fails(&mut hosts, "cluster --restart", &[], "has no metrics port");
}

#[test]
fn with_only_ssh_a_corrected_address_starts_the_cluster() {
    let mut hosts = prepare(&[1, 2, 3], &[1, 2, 3]);
    hosts.site.run(&format!("{PREPARE} m1=$NET.1 m2=$NET.2 m3=$NET.33"));
    succeeds(&mut hosts, "cluster m1", &[1]);
    hosts.wait_for_log(1, ".33");
    hosts.site.run(&format!("{PREPARE} {}", list(&[1, 2, 3])));
    succeeds(&mut hosts, "cluster --wait 0s", &[2, 3, 1]);
}

#[test]
fn each_lost_host_starts_whether_or_not_its_address_is_new() {
    let mut hosts = start(&[1, 2, 3], &[]);
    hosts.lose(&[2, 3]);
    hosts.site.run("echo force-new-cluster: true >>$NET.1/quorate.yml");
    hosts.restart(1);
    hosts.site.wait_for("quoratectl member list | wc -l", "1");
    hosts.site.run(&format!("{PREPARE} {}", list(&[1, 2, 4])));
    // The operator has forgotten the setting on the host.
    succeeds(&mut hosts, "cluster", &[2, 4, 1]);
    hosts.wait_until_well(3);
}

#[test]
fn a_recovery_that_is_canceled_by_hand_brings_back_no_replaced_data() {
    let mut hosts = Hosts::first_day(&[1]);
    hosts.site.run(&format!("quoratectl put key replaced; {REHEARSE}"));
    hosts.stop(1);
    hosts.follow(RECOVER);
    hosts.site.run(&format!("quoratectl put key present; {REHEARSE}"));
    hosts.stop(1);
    hosts
        .site
        .run(&format!("{RECOVER}; sed -i /^recovery:/d cluster/cluster.yml; rm -r cluster/m1"));
    assert_has(&hosts.try_follow(PREPARE), "would return to older data");
    hosts.site.run("rm cluster/admin/journal");
    assert_has(&hosts.try_follow(PREPARE), "that this folder does not know");
    fails(&mut hosts, "cluster --force", &[1], "has old data");
}

/// Starts a server that responds to each request with an empty listing. Returns its URL, and the status of its responses.
fn bucket() -> (String, Arc<AtomicU16>) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let url = format!("http://{}", listener.local_addr().expect("it is bound"));
    let status = Arc::new(AtomicU16::new(200));
    let shared = Arc::clone(&status);
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let head = BufReader::new(&stream).lines().map_while(Result::ok);
            head.take_while(|line| !line.is_empty()).for_each(drop);
            let status = shared.load(Relaxed);
            let _ = write!(stream, "HTTP/1.0 {status} \r\n\r\n<ListBucketResult/>");
        }
    });
    (url, status)
}

#[test]
fn credentials_reach_the_hosts_on_request_and_appear_nowhere_else() {
    let mut hosts = prepare(&[1], &[]);
    let (server, status) = bucket();
    hosts.site.variables = vec![
        ("AWS_ENDPOINT_URL", server.into()),
        ("AWS_ACCESS_KEY_ID", "operator".into()),
        ("AWS_SECRET_ACCESS_KEY", "hidden\"$secret".into()),
    ];
    fails(&mut hosts, "cluster --bucket-credentials", &[], "no member has a bucket");
    change(
        &hosts,
        "printf 'backup-to: s3://backups\\nwait-for-restore: false\\n' >>cluster/cluster.yml",
    );
    succeeds(&mut hosts, "cluster", &[1]);
    hosts.site.run("test ! -e $NET.1/bucket.env");

    status.store(403, Relaxed);
    fails(&mut hosts, "cluster --bucket-credentials", &[], "The bucket cannot be listed");
    status.store(200, Relaxed);
    let output = succeeds(&mut hosts, "cluster --bucket-credentials", &[1]);
    assert!(!(output + &hosts.site.run("cat command-lines")).contains("hidden"));
    let on_host =
        "cd $NET.1; stat -c %a bucket.env; cat bucket.env units/quorate.service.d/bucket.conf";
    let on_host = hosts.site.run(on_host);
    for text in ["600\n", r#"KEY="hidden\"$secret""#, "EnvironmentFile=./bucket.env"] {
        assert_has(&on_host, text);
    }
    succeeds(&mut hosts, "cluster --bucket-credentials", &[]);
    hosts.site.variables.push(("AWS_SESSION_TOKEN", "token".into()));
    fails(&mut hosts, "cluster --bucket-credentials", &[], "the credentials expire");
}

#[test]
fn the_saved_lines_of_earlier_releases_fail_and_name_this_command() {
    let hosts = prepare(&[1], &[]);
    for flags in
        ["", "--restart", "--restart --step start", "--only-waiting --step start", "--force"]
    {
        let line = format!("quoratectl compare cluster m1=$NET.1 {flags} && echo copied");
        assert_has(&hosts.site.attempt(&line).unwrap_err(), "quoratectl deploy");
    }
}
