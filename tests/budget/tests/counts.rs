//! Compares the instruction counts of frequent operations with the budget in `budget-<machine>.txt`.
//!
//! The counts come from callgrind and do not depend on the machine's speed or load, so the code or the compiler causes
//! all differences. A higher count means that an operation has become more expensive. A lower count is an improvement.
//! It must also be recorded, with `cargo xtask budget --write`, so that the test notices a later increase. Counts
//! differ slightly between compilers and C libraries. With versions other than those of the budget, only a large
//! increase fails.
//!
//! The C library chooses its `memcpy` by the processor's features. The test disables these features, so that every
//! machine uses the oldest variant.
#![allow(clippy::unwrap_used, reason = "a test may end with a panic")]

mod comparison;

use comparison::{authentication_cost, compare};
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Disables the variants of `memcpy` for newer processors, and thresholds that depend on the cache size.
const GLIBC_TUNABLES: &str = "glibc.cpu.hwcaps=-AVX2,-AVX512F,-AVX512VL,-AVX_Fast_Unaligned_Load,-ERMS,\
                     -FSRM,-SSSE3,-Fast_Copy_Backward,-SSE4_2:\
                     glibc.cpu.x86_non_temporal_threshold=0x4000000";

/// The operations, which the program `quorate-budget` runs.
const PATHS: [&str; 21] = [
    "raft-step",
    "wal-append",
    "index-put",
    "index-range",
    "index-old-pages",
    "mvcc-put",
    "watch-notify",
    "watch-catch-up",
    "watch-catch-up-many",
    "usage",
    "audit-put",
    "three-members",
    "three-members-tls",
    "put",
    "put-simple",
    "put-jwt",
    "put-certificate",
    "range",
    "range-simple",
    "range-jwt",
    "range-certificate",
];

/// The maximum number of runs of each path. The lowest count is used, because the instructions in the C library depend
/// on the alignment of memory.
const RUNS_MAX: usize = 4;

#[test]
fn instruction_counts_match_the_budget() {
    let program = build();
    let toolchain = toolchain();
    let file = folder().join(format!("budget-{}.txt", std::env::consts::ARCH));
    let rewrite = std::env::var_os("QUORATE_REWRITE").is_some();
    let budget = std::fs::read_to_string(&file);
    let mut counts = BTreeMap::new();
    let mut excess = String::new();
    for run in 0..RUNS_MAX {
        // Run all paths in parallel: each uses one thread and never waits.
        let now: BTreeMap<&str, f64> = std::thread::scope(|scope| {
            let program = &program;
            let counting = PATHS.map(|path| (path, scope.spawn(move || count(program, path))));
            counting.into_iter().map(|(path, thread)| (path, thread.join().unwrap())).collect()
        });
        for (path, count) in &now {
            let lowest = counts.entry(*path).or_insert(f64::INFINITY);
            *lowest = count.min(*lowest);
        }
        // Compare counts of the same run only: the minima of two paths can come from different runs.
        if run == 0 || !excess.is_empty() {
            excess = authentication_cost(&now);
        }
        let agrees = |budget| compare(budget, &toolchain, &counts).is_empty();
        if !rewrite && budget.as_deref().is_ok_and(agrees) && excess.is_empty() {
            break;
        }
    }
    let text = counts.iter().fold(format!("{toolchain}\n"), |mut text, (path, count)| {
        writeln!(text, "{path} {count:.1}").unwrap();
        text
    });
    testkit::figures::note("budget", format!("instructions each: {}", text.replace('\n', "; ")));
    assert!(excess.is_empty(), "{excess}");
    if rewrite {
        return std::fs::write(&file, text).unwrap();
    }
    let budget = budget.unwrap_or_else(|error| {
        panic!(
            "{}: {error}\nThere is no budget for this architecture. The counts are:\n{text}",
            file.display()
        )
    });
    let differences = compare(&budget, &toolchain, &counts);
    assert!(
        differences.is_empty(),
        "{differences}\nTo accept these counts: cargo xtask budget --write"
    );
}

/// Returns the instructions for one operation of a path.
fn count(program: &Path, path: &str) -> f64 {
    let data = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let mut valgrind = Command::new("valgrind");
    valgrind.args(["--tool=callgrind", "--callgrind-out-file=/dev/null"]);
    // Without fair scheduling, a spinning thread can block the thread that it waits for, for minutes.
    valgrind.arg("--fair-sched=try");
    valgrind.args(["--collect-atstart=no", "--toggle-collect=quorate_budget::measured*"]);
    valgrind.arg(program).arg(path).arg(data.path());
    // Clear the environment, so that the result does not depend on it.
    valgrind.env_clear().env("PATH", std::env::var_os("PATH").unwrap_or_default());
    valgrind.env("GLIBC_TUNABLES", GLIBC_TUNABLES);
    let output = valgrind.output().expect("valgrind is installed (./scripts/prepare test)");
    let (text, log) =
        (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success(), "{path}: {text}{log}");
    let number = |text: &str, name: &str| {
        let line = text.lines().find_map(|line| line.split_once(name));
        let number = line.and_then(|(_, rest)| rest.trim_start_matches([' ', ':']).parse().ok());
        number.unwrap_or_else(|| panic!("no {name} of {path}: {text}"))
    };
    let (instructions, operations): (f64, f64) =
        (number(&log, "Collected"), number(&text, "operations"));
    assert!(instructions > operations, "{path}: nothing was counted: {log}");
    instructions / operations
}

/// Builds the program with a profile like that of releases, because counts of a debug build are meaningless.
fn build() -> PathBuf {
    let mut cargo = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    // `cargo xtask budget` also tests the server of this build. In a separate build, its crates would have other features.
    cargo.args(["build", "--profile=budget", "--quiet", "-p", "quorate-budget", "-p", "quorate"]);
    cargo.current_dir(folder());
    let built = cargo.status().expect("Cargo can be started");
    assert!(built.success(), "{cargo:?} failed; the error message is above");
    let test = std::env::current_exe().unwrap();
    let target = test.ancestors().nth(3).expect("the test program is in target/<profile>/deps");
    target.join("budget/quorate-budget")
}

/// Returns the versions of the compiler and the C library, on which counts depend.
fn toolchain() -> String {
    let rustc = std::env::var_os("RUSTC").unwrap_or_else(|| "rustc".into());
    let compiler = first_line(Command::new(rustc).arg("--version").current_dir(folder()));
    let library = first_line(Command::new("getconf").arg("GNU_LIBC_VERSION"));
    format!("{compiler}, {library}")
}

fn first_line(command: &mut Command) -> String {
    let output = command.output().unwrap_or_else(|error| panic!("{command:?}: {error}"));
    String::from_utf8_lossy(&output.stdout).lines().next().unwrap_or("unknown").to_owned()
}

fn folder() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}
