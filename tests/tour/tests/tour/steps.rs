//! Runs the tour on the server under test and on the real etcd, and compares the output of the clients.

use process::{Options, Program, Server, subject};
use quorate_tour::{Step, mask, parse_steps, run_steps};
use std::path::{Path, PathBuf};
use testkit::figures;

const TOUR: &str = include_str!("../../tour.txt");

/// Returns the masked output of each step.
fn outputs(client: &Path, program: &Program, steps: &[Step]) -> Vec<String> {
    let server = Server::start(program, Options::default());
    let results = run_steps(client, &server, steps);
    results.iter().map(|(step, printed)| format!("{step:?}\n{}", mask(printed, &server))).collect()
}

/// Returns the path of a client, if `cargo xtask peers` has installed it.
fn client(release: &str, name: &str) -> Option<PathBuf> {
    testkit::installed::peer(&format!("{release}/{name}"))
}

#[track_caller]
fn check(release: &str, name: &str, steps: &[Step]) -> Vec<String> {
    let figure = format!("tour-{release}");
    let (Some(client), Some(judge)) = (client(release, name), Program::current_etcd()) else {
        return Vec::new();
    };
    let subject = subject();
    let (expected, found) = (outputs(&client, &judge, steps), outputs(&client, &subject, steps));
    assert_eq!(expected.len(), found.len());
    for (expected, found) in expected.iter().zip(&found) {
        assert_eq!(expected, found, "{name} of {release} sees another thing on {}", subject.name);
    }
    let lines: usize = expected.iter().map(|outputs| outputs.lines().count()).sum();
    figures::note(&figure, format!("{lines} lines seen on {} as on {}", subject.name, judge.name));
    expected
}

/// Also asserts that the first command, a put, succeeds: a client that always fails has equal outputs.
#[track_caller]
fn check_etcdctl(release: &str) {
    let outputs = check(release, "etcdctl", &parse_steps(TOUR));
    assert!(outputs.first().is_none_or(|first| first.contains("\nOK\n")), "{outputs:?}");
}

#[test]
fn etcdctl_3_4_23() {
    check_etcdctl("etcd-3.4.23");
}

#[test]
fn etcdctl_3_5_1() {
    check_etcdctl("etcd-3.5.1");
}

#[test]
fn etcdctl_3_7() {
    check_etcdctl("etcd-3.7.5");
}

/// This client contains the tour's steps itself.
#[test]
fn rust_client() {
    let outputs = check("etcd-client", "walk", &[Step::Run(Vec::new(), String::new())]);
    assert!(outputs.iter().all(|outputs| !outputs.contains("status: ")), "it gave up: {outputs:?}");
}
