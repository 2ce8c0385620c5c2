//! `long`: tests that take too long for `./test`.
//!
//! Most run a test of `./test` with larger numbers. Completed steps are recorded with their commit in
//! `target/long/<name>/`, so that an interrupted test continues with the next step.

use crate::{root, shell};
use anyhow::{Context, Result, ensure};
use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Instant;

/// A long test.
struct Long {
    name: &'static str,
    /// Shell commands, which run in the root of the checkout. `$STATE` is the folder of the test.
    steps: &'static [&'static str],
}

impl Long {
    /// Returns what the test shows and its duration, from its row in tests/README.md.
    fn description(&self) -> Option<(&'static str, &'static str)> {
        let start = format!("| `{}` | ", self.name);
        let row = include_str!("../../tests/README.md")
            .lines()
            .find_map(|line| line.strip_prefix(&start))?;
        row.strip_suffix(" |")?.rsplit_once(" | ")
    }
}

const TESTS: &[Long] = &[
    Long {
        name: "clean-clone",
        steps: &[
            "rm -rf \"$STATE/clone\" && git clone --quiet . \"$STATE/clone\"",
            "cd \"$STATE/clone\" && scripts/smoke",
            "cd \"$STATE/clone\" && unset QUORATE_LONG_TEST && ./test && ./test --all",
        ],
    },
    Long {
        name: "arm64",
        steps: &[
            "cargo xtask release --dirty arm64",
            "scripts/try-arm64 target/package/release/quorate-v*-arm64.tar.gz",
        ],
    },
    Long {
        name: "release",
        steps: &[
            "rm -rf \"$STATE/first\" \"$STATE/other\"",
            "git clone --quiet . \"$STATE/first\" && git clone --quiet . \"$STATE/other/second\"",
            "cd \"$STATE/first\" && cargo xtask release",
            "cd \"$STATE/other/second\" && cargo xtask release",
            "cd \"$STATE\" && cmp first/target/package/release/SHA256SUMS \
             other/second/target/package/release/SHA256SUMS",
            "QUORATE_BIN=$(ls \"$STATE\"/first/target/package/quorate-v*/bin/quorate) \
             cargo xtask test -p quorate-process",
        ],
    },
    Long {
        name: "simulated-raft",
        steps: &[
            "QUORATE_SEEDS=0..25000 \
             cargo test --profile simulation -p quorate-sim --test seeds -- --nocapture",
            "QUORATE_SEEDS=25000..50000 \
             cargo test --profile simulation -p quorate-sim --test seeds -- --nocapture",
            "QUORATE_SEEDS=50000..75000 \
             cargo test --profile simulation -p quorate-sim --test seeds -- --nocapture",
            "QUORATE_SEEDS=75000..100000 \
             cargo test --profile simulation -p quorate-sim --test seeds -- --nocapture",
        ],
    },
    Long { name: "planted-bugs", steps: &["cargo xtask mutants --known"] },
    Long {
        name: "simulated-servers",
        steps: &[
            "QUORATE_SEEDS=0..25000 \
             cargo test --profile simulation -p quorate-sim --test servers -- histories --nocapture",
            "QUORATE_SEEDS=25000..50000 \
             cargo test --profile simulation -p quorate-sim --test servers -- histories --nocapture",
            "QUORATE_SEEDS=50000..75000 \
             cargo test --profile simulation -p quorate-sim --test servers -- histories --nocapture",
            "QUORATE_SEEDS=75000..100000 \
             cargo test --profile simulation -p quorate-sim --test servers -- histories --nocapture",
        ],
    },
    Long {
        name: "simulated-surroundings",
        steps: &[
            "QUORATE_SEEDS=0..5000 cargo test --profile simulation -p quorate-sim --test surroundings -- --nocapture",
        ],
    },
    Long {
        name: "simulated-storage",
        steps: &[
            "QUORATE_SEEDS=0..20000 cargo test --profile simulation -p quorate-sim --test storage -- --nocapture",
        ],
    },
    Long {
        name: "simulated-outages",
        steps: &[
            "QUORATE_SEEDS=0..20000 cargo test --profile simulation -p quorate-sim --test outages -- --nocapture",
        ],
    },
    Long {
        name: "simulated-mishaps",
        steps: &[
            "QUORATE_SEEDS=0..10000 cargo test --profile simulation -p quorate-sim --test mishaps -- --nocapture",
            "QUORATE_SEEDS=10000..20000 cargo test --profile simulation -p quorate-sim --test mishaps -- --nocapture",
        ],
    },
    Long {
        name: "simulated-damage",
        steps: &[
            "QUORATE_SEEDS=0..10000 cargo test --profile simulation -p quorate-sim --test damage -- --nocapture",
            "QUORATE_SEEDS=10000..20000 cargo test --profile simulation -p quorate-sim --test damage -- --nocapture",
        ],
    },
    Long {
        name: "simulated-mixed",
        steps: &[
            "QUORATE_SEEDS=0..10000 cargo test --profile simulation -p quorate-sim --test mixed -- --nocapture",
            "QUORATE_SEEDS=10000..20000 cargo test --profile simulation -p quorate-sim --test mixed -- --nocapture",
        ],
    },
    Long {
        name: "hours",
        steps: &[
            "cargo build --release -p quorate -p quorate-tester --features quorate/failpoints",
            "tests/tester/hours \"$STATE\"",
        ],
    },
    Long {
        name: "robustness",
        steps: &[
            "cargo build --release -p quorate --features quorate/failpoints",
            "tests/tester/robustness \"$STATE\"",
        ],
    },
    Long {
        name: "random-operations",
        steps: &["QUORATE_DIFF_OPS=2000000 QUORATE_DIFF_SEED=100000 \
             cargo xtask test -p quorate-differential random::"],
    },
    Long {
        name: "rights",
        steps: &["QUORATE_RIGHTS_REQUESTS=all cargo xtask test -p quorate-differential rights::"],
    },
    Long {
        name: "learner",
        steps: &["QUORATE_LEARNER_ENTRIES=100000 QUORATE_LEARNER_SEED=50000 \
             cargo xtask test -p quorate-interop learner::"],
    },
    Long {
        name: "member-among-etcds",
        steps: &["QUORATE_LOAD_SECONDS=600 cargo xtask test -p quorate-interop load::"],
    },
    Long {
        name: "mixed-cluster",
        steps: &[
            "QUORATE_MIXED_SECONDS=600 cargo xtask test -p quorate-interop mixed::",
            "QUORATE_RANDOM_SEEDS=50 cargo xtask test -p quorate-interop random_requests::",
        ],
    },
    Long {
        name: "moves",
        steps: &[
            "QUORATE_MOVE_ENTRIES=50,12000,200000 QUORATE_MOVE_WRITES=100000 \
             cargo xtask test -p quorate-interop imported::members",
            "QUORATE_MOVE_MIB=2048 QUORATE_MOVE_KILLS=100 \
             cargo xtask test -p quorate-interop imported::a_killed_import",
        ],
    },
    Long {
        name: "kubernetes",
        steps: &[
            "QUORATE_KUBERNETES=1.29.4 cargo xtask test -p quorate-kubernetes control_plane::",
            "cargo xtask test -p quorate-kubernetes --test long replacement::",
            "cargo xtask test -p quorate-kubernetes --test long full_store::",
        ],
    },
    Long {
        name: "worst-day",
        steps: &[
            "QUORATE_SEEDS=0..25 ./test -p quorate-process production::sequences",
            "QUORATE_SEEDS=25..50 ./test -p quorate-process production::sequences",
        ],
    },
    Long {
        name: "patroni",
        steps: &[
            "scripts/prepare patroni && cargo build --release -p quorate",
            "/usr/bin/python3 tests/interop/patroni_prepared.py target/release/quorate",
            "/usr/bin/python3 tests/interop/patroni.py --restarts target/release/quorate 10",
        ],
    },
    Long {
        name: "helm",
        steps: &["cargo xtask test -p quorate-kubernetes --test long helm:: -- --test-threads=1"],
    },
    Long {
        name: "real-node",
        steps: &[
            "cargo build --release -p quorate && cargo xtask package",
            "tests/kubernetes/on-real-node \"${TMPDIR:-/tmp}/quorate-real-node\"",
        ],
    },
    Long {
        name: "bitnami",
        steps: &[
            "cargo xtask peers && cargo xtask package",
            "tests/kubernetes/from-bitnami \"${TMPDIR:-/tmp}/quorate-bitnami\"",
        ],
    },
    Long {
        name: "backup",
        steps: &[
            "cargo build --release -p quorate --features quorate/failpoints",
            "QUORATE_BIN=$PWD/target/release/quorate QUORATE_BACKUP_FAULTS=50 cargo xtask test -p quorate-process --test process backups::faults",
            "cargo xtask test -p quorate-kubernetes --test long continuous_backup::",
        ],
    },
    Long {
        name: "kubernetes-benchmark",
        steps: &[
            "cargo build --release -p quorate",
            "QUORATE_BIN=$PWD/target/release/quorate \
             cargo test -p quorate-kubernetes --test long benchmark:: -- --nocapture",
        ],
    },
    Long {
        name: "failover",
        steps: &[
            "cargo build --release -p quorate",
            "QUORATE_BIN=$PWD/target/release/quorate \
             cargo test -p quorate-process --test failover -- --test-threads=1 --nocapture",
        ],
    },
    Long {
        name: "leadership",
        steps: &[
            "cargo build --release -p quorate",
            "QUORATE_BIN=$PWD/target/release/quorate \
             cargo test -p quorate-process --test leadership -- --test-threads=1 --nocapture",
        ],
    },
    Long {
        name: "bad-machine",
        steps: &[
            "cargo build --release -p quorate",
            "go build -C tests/interop/go -mod=readonly -buildvcs=false -o \"$STATE/steady\" ./steady",
            "QUORATE_BIN=$PWD/target/release/quorate QUORATE_GO_CLIENT=\"$STATE/steady\" \
             cargo test -p quorate-process --test bad_machine -- --test-threads=1 --nocapture",
            "QUORATE_BIN=$PWD/target/release/quorate cargo test -p quorate-kubernetes --test long cut_off_member::",
        ],
    },
    Long {
        name: "never-worse",
        steps: &[
            "cargo build --release -p quorate && cargo xtask peers",
            "go build -C tests/interop/go -mod=readonly -buildvcs=false -o \"$STATE/\" ./day ./slowdisk",
            "QUORATE_BIN=${QUORATE_BIN:-$PWD/target/release/quorate} \
             cargo test -p quorate-process --test never_worse -- --nocapture",
        ],
    },
    Long {
        name: "doctor",
        steps: &[
            "cargo build --release -p quorate --features quorate/failpoints",
            "QUORATE_BIN=$PWD/target/release/quorate cargo test -p quorate-process --test doctor_verdicts -- --nocapture",
        ],
    },
    Long {
        name: "kill",
        steps: &["QUORATE_KILLS=300 QUORATE_KILL_KEYS=1000000 \
             cargo xtask test -p quorate-process kill::"],
    },
    Long {
        name: "faults",
        steps: &[
            "QUORATE_FAULT_KILLS=200 QUORATE_FAULT_KILLS_ALL=50 QUORATE_FAULT_SECONDS=1200 \
             cargo xtask test -p quorate-process cluster_faults::",
            "QUORATE_SUBJECT=\"$PWD/target/peers/etcd-3.7.5/etcd\" \
             QUORATE_FAULT_KILLS=200 QUORATE_FAULT_KILLS_ALL=50 QUORATE_FAULT_SECONDS=1200 \
             cargo xtask test -p quorate-process cluster_faults::",
        ],
    },
    Long {
        name: "slow-follower",
        steps: &[
            "QUORATE_CATCH_UP_MIB=2048 cargo xtask test -p quorate-process catch_up::",
            "QUORATE_SUBJECT=\"$PWD/target/peers/etcd-3.7.5/etcd\" QUORATE_CATCH_UP_MIB=2048 \
             cargo xtask test -p quorate-process catch_up::",
        ],
    },
    Long {
        name: "large-lists",
        steps: &["QUORATE_LISTS=100 cargo xtask test -p quorate-process lists::"],
    },
    Long {
        name: "large-cluster",
        steps: &[
            "cargo build --release -p quorate",
            "QUORATE_LARGE_STORE=3x0.5 QUORATE_BIN=$PWD/target/release/quorate \
             cargo test -p quorate-process --test large_cluster measure -- --nocapture",
            "QUORATE_LARGE_STORE=3x0.5 QUORATE_SUBJECT=$PWD/target/peers/etcd-3.7.5/etcd \
             cargo test -p quorate-process --test large_cluster measure -- --nocapture",
            "QUORATE_LARGE_STORE=3x5 QUORATE_BIN=$PWD/target/release/quorate \
             cargo test -p quorate-process --test large_cluster measure -- --nocapture",
            "QUORATE_LARGE_STORE=3x5 QUORATE_SUBJECT=$PWD/target/peers/etcd-3.7.5/etcd \
             cargo test -p quorate-process --test large_cluster measure -- --nocapture",
            "QUORATE_LARGE_STORE=1x30 QUORATE_BIN=$PWD/target/release/quorate \
             cargo test -p quorate-process --test large_cluster measure -- --nocapture",
            "cargo test -p quorate-process --test large_cluster compare -- --nocapture",
        ],
    },
    Long {
        name: "fuzz",
        steps: &[
            "cargo xtask fuzz wal 600",
            "cargo xtask fuzz snap 600",
            "cargo xtask fuzz peer-message 600",
            "cargo xtask fuzz peer-msgappv2 600",
            "cargo xtask fuzz peer-greeting 600",
            "cargo xtask fuzz peer-records 600",
            "cargo xtask fuzz peer-store 600",
            "cargo xtask fuzz backup 600",
            "cargo xtask fuzz backend 600",
            "cargo xtask fuzz bolt 600",
            "cargo xtask fuzz certificates 600",
            "cargo xtask fuzz http2-frames 600",
            "cargo xtask fuzz http2-fields 600",
            "cargo xtask fuzz http2-messages 600",
        ],
    },
];

/// The number of lines from the end of a step's output that are printed.
const TAIL_LINES: usize = 20;

/// Prints all tests with their duration.
pub fn list() {
    for test in TESTS {
        let (property, duration) = test.description().unwrap_or_default();
        println!("{:<22} {duration:>6}  {property}", test.name);
    }
    println!(
        "\n`cargo xtask long <name>` runs a test. An interrupted test continues with the next step."
    );
}

/// Explains that `cargo xtask evidence` was replaced by this command.
pub fn print_new_name(args: &[String]) -> Result<()> {
    println!(
        "`cargo xtask evidence` is now `cargo xtask long`, and its tests have names. The measurements \
         are now `cargo xtask bench --beside etcd`; docs/benchmarks.md has the figures.\n"
    );
    list();
    ensure!(args.is_empty(), "no test was run: choose one by its name");
    Ok(())
}

/// Runs the steps of a test. Returns an error if there are uncommitted changes, unless `dirty` is set.
pub fn run(name: &str, dirty: bool) -> Result<()> {
    let test = TESTS.iter().find(|test| test.name == name);
    let test =
        test.with_context(|| format!("unknown test {name}; `cargo xtask long` lists the tests"))?;
    let is_clean = !shell::has_changes()?;
    ensure!(is_clean || dirty, "there are uncommitted changes: commit them, or pass --dirty");
    let state = root().join("target/long").join(name);
    fs::create_dir_all(&state)?;
    let mut commit = shell::read(shell::command("git", &["rev-parse", "HEAD"]))?;
    // Other seeds or programs make it another test.
    commit.extend(
        ["QUORATE_SEEDS", "QUORATE_BIN", "QUORATE_SUBJECT"].into_iter().flat_map(std::env::var),
    );

    println!("{name}: {}\n{}", test.description().unwrap_or_default().0, shell::heading()?);
    for (number, step) in test.steps.iter().enumerate() {
        let done_file = state.join(format!("step-{number}.done"));
        // A result with uncommitted changes belongs to no commit, so it is neither saved nor reused.
        if is_clean && fs::read_to_string(&done_file).is_ok_and(|passed| passed == commit) {
            println!("$ {step}\nhas already passed at this commit; log in {}", state.display());
            continue;
        }
        run_step(step, &state, &state.join(format!("step-{number}.log")))?;
        if is_clean {
            fs::write(done_file, &commit)?;
        }
    }
    Ok(())
}

/// Runs one step with its output in `log`, and prints the time and the end of the output.
fn run_step(step: &str, state: &Path, log: &Path) -> Result<()> {
    println!("$ {step}");
    let output = fs::File::create(log)?;
    let started = Instant::now();
    let status = Command::new("sh")
        .args(["-c", step])
        .current_dir(root())
        .env("STATE", state)
        .env("QUORATE_LONG_TEST", "1")
        // A skipped test must not be recorded as passed.
        .env("QUORATE_REQUIRE_PROGRAMS", "1")
        .stdin(Stdio::null())
        .stdout(output.try_clone()?)
        .stderr(output)
        .status()?;
    println!("elapsed: {} s", started.elapsed().as_secs());
    let text = String::from_utf8_lossy(&fs::read(log)?).into_owned();
    let lines: Vec<&str> = text.lines().collect();
    for line in &lines[lines.len().saturating_sub(TAIL_LINES)..] {
        println!("  {line}");
    }
    ensure!(status.success(), "`{step}` failed ({status}); log: {}", log.display());
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::TESTS;

    #[test]
    fn names_are_unique_and_every_test_has_a_step_and_a_description() {
        for (number, test) in TESTS.iter().enumerate() {
            assert!(TESTS[..number].iter().all(|other| other.name != test.name), "{}", test.name);
            assert!(test.description().is_some(), "tests/README.md lacks {}", test.name);
            assert!(!test.steps.is_empty(), "{}", test.name);
        }
    }
}
