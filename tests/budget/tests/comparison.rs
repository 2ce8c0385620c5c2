//! Compares instruction counts with their budget, for `counts.rs`. It is also a test program, so that `./test --all` runs its
//! tests.
#![allow(clippy::unwrap_used, reason = "a test may end with a panic")]

use std::collections::BTreeMap;
use std::fmt::Write as _;

/// The accepted difference with the compiler and C library of the budget.
const TOLERANCE: f64 = 0.03;

/// The accepted increase with other versions.
const OTHER_TOLERANCE: f64 = 0.25;

/// The accepted additional cost of authentication, relative to the same call without it.
const AUTHENTICATION_TOLERANCE: f64 = 0.05;

/// Returns one line for each difference from the budget.
pub(crate) fn compare(budget: &str, toolchain: &str, counts: &BTreeMap<&str, f64>) -> String {
    let mut lines = budget.lines();
    let is_same_toolchain = lines.next() == Some(toolchain);
    let mut differences = String::new();
    let budget: BTreeMap<&str, f64> = lines
        .map(|line| line.split_once(' ').expect("the line has a path and its count"))
        .map(|(path, count)| (path, count.parse().expect("the count is a number")))
        .collect();
    if !budget.keys().eq(counts.keys()) {
        writeln!(differences, "the paths in the budget differ: {:?}", budget.keys()).unwrap();
    }
    for (path, count) in counts {
        let Some(expected) = budget.get(path) else { continue };
        let increase = count / expected - 1.0;
        let is_wrong =
            if is_same_toolchain { increase.abs() > TOLERANCE } else { increase > OTHER_TOLERANCE };
        if is_wrong {
            writeln!(
                differences,
                "{path}: {count:.1} instructions, not {expected} ({:+.1} %)",
                increase * 1e2
            )
            .unwrap();
        }
    }
    differences
}

/// Returns one line for each call for which authentication costs more than accepted.
pub(crate) fn authentication_cost(counts: &BTreeMap<&str, f64>) -> String {
    let mut excess = String::new();
    for (path, count) in counts {
        let anonymous = path.split_once('-').and_then(|(call, _)| counts.get(call));
        let share = anonymous.map_or(0.0, |anonymous| count / anonymous - 1.0);
        if share > AUTHENTICATION_TOLERANCE {
            writeln!(excess, "{path}: authentication costs {:+.1} %", share * 1e2).unwrap();
        }
    }
    excess
}

#[test]
fn authenticated_calls_are_compared_with_anonymous_ones() {
    let counts = |simple| [("put", 100.0), ("put-simple", simple), ("raft-step", 900.0)].into();
    assert_eq!(authentication_cost(&counts(104.9)), "");
    assert_eq!(authentication_cost(&counts(105.2)), "put-simple: authentication costs +5.2 %\n");
}

#[test]
fn increases_and_decreases_are_reported() {
    let counts = |put: f64| [("put", put), ("get", 10.0)].into();
    let budget = "rustc 1\nget 10.0\nput 100.0\n";
    assert_eq!(compare(budget, "rustc 1", &counts(102.9)), "");
    let more = compare(budget, "rustc 1", &counts(103.1));
    assert_eq!(more, "put: 103.1 instructions, not 100 (+3.1 %)\n");
    assert!(!compare(budget, "rustc 1", &counts(96.9)).is_empty());
    assert_eq!(compare(budget, "rustc 2", &counts(50.0)), "");
    assert!(!compare(budget, "rustc 2", &counts(126.0)).is_empty());
    assert!(!compare("rustc 1\nget 10.0\n", "rustc 1", &counts(100.0)).is_empty());
}
