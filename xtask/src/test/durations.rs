//! The durations of single tests.
//!
//! The test harness of stable Rust does not print them. But it starts the tests in the order of their names, one
//! whenever a thread is free, so each start is the end of an earlier test.

use std::cmp::Reverse;
use std::time::Duration;

/// The number of tests that [`print_slowest`] lists.
const SLOWEST: usize = 20;

/// A test that has ended.
#[derive(Debug, PartialEq, Eq)]
pub struct Finished {
    pub name: String,
    pub duration: Duration,
}

/// Returns the tests of a program that has run `threads` of them at a time. `lines` is its output, with the time since
/// its start.
pub fn from_output(lines: &[(Duration, String)], threads: usize) -> Vec<Finished> {
    let mut ends: Vec<(&str, Duration)> = lines
        .iter()
        .filter_map(|(time, line)| {
            Some((line.strip_prefix("test ")?.split_once(" ... ")?.0, *time))
        })
        .collect();
    let starts: Vec<Duration> =
        std::iter::repeat_n(Duration::ZERO, threads).chain(ends.iter().map(|end| end.1)).collect();
    ends.sort_unstable();
    let finished = |((name, end), start): ((&str, Duration), Duration)| Finished {
        name: name.to_owned(),
        duration: end.saturating_sub(start),
    };
    ends.into_iter().zip(starts).map(finished).collect()
}

/// Prints the tests that took longest, each with its package.
pub fn print_slowest(mut tests: Vec<(String, Finished)>) {
    tests.sort_by_key(|(_, test)| Reverse(test.duration));
    println!("the slowest of {} tests:", tests.len());
    for (package, Finished { name, duration }) in tests.iter().take(SLOWEST) {
        println!("{:6.1} s  {package} {name}", duration.as_secs_f64());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_test_starts_when_an_earlier_one_ends() {
        let lines = [
            (0, "running 4 tests"),
            (2, "test b ... ok"),
            (3, "test c ... FAILED"),
            (60, "test a has been running for over 60 seconds"),
            (63, "test d ... ok"),
            (70, "test a ... ok"),
            (70, "test result: FAILED. 3 passed; 1 failed"),
        ];
        let lines = lines.map(|(time, line)| (Duration::from_secs(time), line.to_owned()));
        let tests = from_output(&lines, 2);
        let seconds = tests.iter().map(|test| (&*test.name, test.duration.as_secs()));
        assert_eq!(Vec::from_iter(seconds), [("a", 70), ("b", 2), ("c", 1), ("d", 60)]);
    }
}
