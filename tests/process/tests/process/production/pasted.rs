//! The printed lines as one block in a terminal, also for an operator who reaches the hosts only by ssh.

use super::Site;
use super::hosts::{Hosts, PREPARE, list};
use quorate_process::TIMEOUT;
use std::io::{BufRead as _, BufReader, Write as _};
use std::process::Stdio;
use std::time::Instant;

/// Like the real one, this ssh reads all its input. `systemctl` leaves its work to the test, which sends the exit code.
const TERMINAL: &str = r#"exec 2>&1; set +e
    ssh() { mkdir -p $1; (cd $1 || exit; host=${1##*.}; shift 2; "$@"; code=$?; cat >/dev/null; exit $code); }
    systemctl() { echo "systemctl $host $*"; return $(cat ../exit-code); }
    quoratectl() { case $3 in m[0$EXPECTED]=*) wait=60s ;; *) wait=0s ;; esac; command quoratectl "$@" --wait $wait; }
"#;

const BAD_SETTING: &str = "echo 'audit-log: /dev/null/audit.log' >>cluster/cluster.yml";
const REPAIR: &str = "sed -i /^audit-log/d cluster/cluster.yml";

/// Returns the lines that a script prints.
fn lines(hosts: &Hosts, script: &str) -> String {
    let printed = hosts.site.run(script);
    let lines = printed.lines().filter(|line| line.starts_with("  quoratectl compare"));
    lines.map(|line| format!("{line}\n")).collect()
}

fn ready(host: u8) -> String {
    format!("curl -sf -m 1 $NET.{host}:2381/readyz")
}

fn wait_until_ready(hosts: &Hosts, members: &[u8]) {
    members.iter().for_each(|host| hosts.site.wait_for(&ready(*host), "ok"));
}

/// Asserts which members a block restarts: `1` with a wait, `(1)` with `--no-block`, and `1!` if the wait fails.
#[track_caller]
fn paste(hosts: &mut Hosts, block: &str, expected: &str) -> String {
    hosts.site.run("[ -e exit-code ] || mkfifo exit-code");
    let mut command = hosts.site.shell("exec bash");
    // A slow machine can delay a permission. A refusal needs no wait.
    command.env(
        "EXPECTED",
        String::from_iter(expected.split([' ', '!']).filter(|word| word.len() == 1)),
    );
    let mut shell =
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("bash starts");
    let script = format!("{TERMINAL}{block}");
    shell.stdin.take().expect("it is piped").write_all(script.as_bytes()).expect("bash reads it");
    let mut restarts = Vec::new();
    let mut output = String::new();
    for line in
        BufReader::new(shell.stdout.take().expect("it is piped")).lines().map(Result::unwrap)
    {
        output += &format!("{line}\n");
        let Some(words) = line.strip_prefix("systemctl ") else { continue };
        let host =
            words.split(' ').next().and_then(|word| word.parse().ok()).expect("a host comes first");
        hosts.restart(host);
        let restart = if words.contains("--no-block") {
            format!("({host})")
        } else {
            let started = Instant::now();
            while !hosts.has_exited(host)
                && started.elapsed() < TIMEOUT
                && hosts.site.attempt(&format!("sleep 0.1; {}", ready(host))).is_err()
            {}
            let has_failed = hosts.has_exited(host) || started.elapsed() >= TIMEOUT;
            format!("{host}{}", if has_failed { "!" } else { "" })
        };
        hosts.site.run(&format!("echo {} >exit-code", u8::from(restart.ends_with('!'))));
        restarts.push(restart);
    }
    shell.wait().expect("bash has started");
    assert_eq!(restarts.join(" "), expected, "{output}");
    output
}

#[track_caller]
fn follow(hosts: &mut Hosts, script: &str, expected: &str) -> String {
    let block = lines(hosts, script);
    paste(hosts, &block, expected)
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
    hosts
}

#[test]
fn with_only_ssh_a_block_keeps_the_quorum_and_starts_a_stopped_cluster() {
    let all = [1, 2, 3];
    let mut hosts = prepare(&all, &all);
    let first_day = lines(&hosts, PREPARE);
    paste(&mut hosts, &first_day, "(1) (2) (3)");
    wait_until_ready(&hosts, &all);
    paste(&mut hosts, &first_day, "1 2 3");

    hosts.stop(3);
    let output = follow(&mut hosts, PREPARE, "(3)");
    assert!(output.contains("the quorum needs 2") && output.contains("m3 is stopped"), "{output}");
    wait_until_ready(&hosts, &all);

    // The members of a running cluster get the new list without a restart.
    let output =
        follow(&mut hosts, &format!("{PREPARE} {} | grep -v m4=", list(&[1, 2, 3, 4])), "");
    assert_eq!(output.matches("needs no restart").count(), 3, "{output}");
    hosts.site.run(&format!("rm -r cluster/m4; {PREPARE} {}", list(&all)));

    follow(&mut hosts, &format!("{BAD_SETTING}; {PREPARE}"), "1!");
    hosts.stop_all_but(&[]);
    follow(&mut hosts, &format!("{REPAIR}; {PREPARE}"), "(1) (2) (3)");
    wait_until_ready(&hosts, &all);

    let recovery = "echo recovery: r >>cluster/cluster.yml; rm -r cluster/m?";
    let block = lines(
        &hosts,
        &format!("{recovery}; {PREPARE}; for dir in cluster/m?; do touch $dir/r.db; done"),
    );
    assert!(paste(&mut hosts, &block, "").contains("stop all members first"));
}

#[test]
fn a_block_ends_after_a_failed_restart_although_the_quorum_would_remain() {
    let all = [1, 2, 3, 4, 5];
    let mut hosts = prepare(&all, &all);
    follow(&mut hosts, PREPARE, "(1) (2) (3) (4) (5)");
    wait_until_ready(&hosts, &all);
    let output = follow(&mut hosts, &format!("{BAD_SETTING}; {PREPARE}"), "1!");
    assert!(output.contains("was to restart m1"), "{output}");
    // The broken member is now the first one, and its line does not wait for it.
    follow(&mut hosts, PREPARE, "(1)");

    // A copy to a lost host restarts nothing, so the others continue.
    hosts.site.run("mv $NET.1 lost; touch $NET.1");
    follow(&mut hosts, &format!("{REPAIR}; {PREPARE}"), "2 3 4 5");

    // The lines can have another ssh than `compare`, such as a function.
    hosts.site.run("touch no-ssh");
    let output = follow(&mut hosts, &format!("{BAD_SETTING}; {PREPARE} | grep -v m1="), "2!");
    assert!(output.contains("does not show whether m2 runs"), "{output}");
}

#[test]
fn the_members_that_respond_show_whether_a_silent_one_is_needed() {
    let all = [1, 2, 3];
    let mut hosts = prepare(&all, &[1, 3]);
    hosts.site.run("touch no-ssh");
    follow(&mut hosts, PREPARE, "(1) (2) (3)");
    wait_until_ready(&hosts, &all);
    hosts.site.wait_for("ETCDCTL_ENDPOINTS=https://$NET.2:2379 quoratectl auth status", "true");
    follow(&mut hosts, &format!("{PREPARE} | grep m1="), "1");

    hosts.stop(3);
    let refusal =
        hosts.site.attempt("quoratectl compare cluster m1 --restart --wait 0s").unwrap_err();
    assert!(refusal.contains("Do not stop m1"), "{refusal}");
    // Release 0.2 has printed this line.
    let earlier_line = "quoratectl compare cluster m3=$NET.3 --restart && \
        tar -c -C cluster/m3 quorate.yml | ssh $NET.3 sudo tar -x -C . && ssh $NET.3 sudo systemctl restart quorate";
    paste(&mut hosts, earlier_line, "3");
}

#[test]
fn a_member_without_a_metrics_port_does_not_count_as_stopped() {
    let mut hosts = prepare(&[1, 2, 3], &[1, 2, 3]);
    let script = format!("echo 'listen-metrics-urls: \"\"' >>cluster/cluster.yml; {PREPARE}");
    follow(&mut hosts, &script, "(1) (2) (3)");
    hosts.site.wait_for("quoratectl get key && echo served", "served");
    assert!(follow(&mut hosts, PREPARE, "").contains("has no metrics port"));
}

#[test]
fn with_only_ssh_a_corrected_address_starts_the_cluster() {
    let mut hosts = prepare(&[1, 2, 3], &[1, 2, 3]);
    follow(&mut hosts, &format!("{PREPARE} m1=$NET.1 m2=$NET.2 m3=$NET.33 | grep m1="), "(1)");
    hosts.wait_for_log(1, ".33");
    follow(&mut hosts, &format!("{PREPARE} {}", list(&[1, 2, 3])), "(3) (1) (2)");
    wait_until_ready(&hosts, &[1, 2, 3]);
}
