//! `envtest`, with which tests of Kubernetes controllers start etcd, starts and stops Quorate in its place, with
//! unchanged settings. `tests/interop/envtest` is the program, and `cargo xtask peers` builds it.

use process::{Program, subject};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

/// The program `envtest` repeats both servers in turns, so that other load affects both.
const TURNS: usize = 10;
const QUORATE_STARTS: usize = 10;
const ETCD_STARTS: usize = 1;

#[test]
fn envtest_starts_and_stops_quorate_a_hundred_times() {
    let Some(program) = testkit::installed::peer("envtest") else { return };
    let Some(etcd) = Program::etcd("3.7.5") else { return };
    let (mut quorate_times, mut etcd_times) = (Vec::new(), Vec::new());
    for _ in 0..TURNS {
        quorate_times.extend(run(&program, &subject(), QUORATE_STARTS));
        etcd_times.extend(run(&program, &etcd, ETCD_STARTS));
    }
    assert_eq!(quorate_times.len(), TURNS * QUORATE_STARTS);
    let [quorate, etcd] = [quorate_times, etcd_times].map(median);
    assert!(quorate < etcd, "Quorate needs {quorate:?}, and etcd {etcd:?}");
    let figures = format!("100 starts and stops, median {quorate:?}, etcd {etcd:?}");
    testkit::figures::note("envtest", figures);
}

/// Starts and stops a server repeatedly. Returns the duration of each round.
fn run(envtest: &Path, server: &Program, rounds: usize) -> Vec<Duration> {
    let mut command = Command::new(envtest);
    command.arg(rounds.to_string()).env("TEST_ASSET_ETCD", &server.path);
    let output = command.output().expect("envtest starts");
    assert!(output.status.success(), "{output:?}");
    let lines = String::from_utf8(output.stdout).expect("the output is text");
    let times = lines.lines().map(|line| line.parse().expect("a line is a number of microseconds"));
    times.map(Duration::from_micros).collect()
}

fn median(mut times: Vec<Duration>) -> Duration {
    times.sort();
    times[times.len() / 2]
}
