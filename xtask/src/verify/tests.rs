//! Runs small steps in a temporary checkout, and checks that the real ones leave out no test.

use super::steps::Requirement;
use super::*;
use std::collections::BTreeSet;
use std::fs;

struct Checkout(tempfile::TempDir);

impl Checkout {
    fn new() -> Self {
        let checkout = Self(tempfile::tempdir().unwrap());
        checkout.edit(
            "git init -q; mkdir docs target; echo /target >.gitignore; echo 1 >raft.rs; git add .",
        );
        checkout
    }

    fn edit(&self, script: &str) {
        let mut command = shell::command("sh", &["-ec", script]);
        command.current_dir(&self.0);
        shell::read(command).unwrap();
    }

    /// Returns the names that the commands have recorded, and the table with the verdict.
    fn verify(&self, steps: &[Step], scale: f64) -> (String, Result<String>) {
        self.edit(": >target/ran");
        let outcomes = Run::new(self.0.path().to_owned(), scale).unwrap().all(steps).unwrap();
        let ran = fs::read_to_string(self.0.path().join("target/ran")).unwrap();
        (ran, verdict(&outcomes, "").map(|line| table(steps, &outcomes) + &line))
    }
}

fn record(name: &str) -> String {
    format!("printf {name} >>target/ran")
}

fn step(name: &str) -> Step {
    Step::new(name, "").run(record(name))
}

#[test]
fn an_edit_repeats_only_the_steps_that_it_can_affect() {
    let checkout = Checkout::new();
    let steps = [step("c"), Step { reads_manual: true, ..step("m") }];
    for (edit, repeated) in [
        ("", "cm"),
        ("touch raft.rs target/file", ""),
        ("echo text >docs/page.md", "m"),
        ("echo text >README.md", "m"),
        ("git add .; git -c user.name=test -c user.email=test@example.com commit -qm text", ""),
        ("echo 2 >raft.rs", "cm"),
        ("git checkout raft.rs", ""),
        ("chmod +x raft.rs", "cm"),
        ("mv raft.rs untracked.rs", "cm"),
        ("rm untracked.rs", "cm"),
    ] {
        checkout.edit(edit);
        let (ran, result) = checkout.verify(&steps, 1.0);
        assert_eq!(ran, repeated, "{edit}");
        result.unwrap();
    }
}

#[test]
fn a_pass_counts_only_for_its_size() {
    let checkout = Checkout::new();
    let steps = [step("f"), Step { is_long: true, ..step("l") }];
    assert_eq!(
        [0.1, 5.0, 100.0, 5.0].map(|scale| checkout.verify(&steps, scale).0),
        ["fl", "fl", "l", ""]
    );
}

#[test]
fn a_run_continues_with_the_command_that_was_killed() {
    let checkout = Checkout::new();
    let steps = [step("a").run("[ -e target/well ] || kill -9 $$").run(record("b")), step("c")];
    for expected in ["ac", ""] {
        let (ran, result) = checkout.verify(&steps, 1.0);
        assert_eq!(ran, expected);
        assert!(result.unwrap_err().to_string().starts_with("1 passed, 1 failed"));
    }
    checkout.edit("touch target/well");
    let (ran, result) = checkout.verify(&steps, 1.0);
    assert_eq!(ran, "b");
    result.unwrap();
}

#[test]
fn a_skipped_step_fails_the_run() {
    let steps = [step("a").require(Requirement { test: "false", description: "a node" })];
    let (ran, result) = Checkout::new().verify(&steps, 1.0);
    assert_eq!(ran, "");
    assert!(result.unwrap_err().to_string().starts_with("0 passed, 0 failed, 1 skipped"));
}

#[test]
fn skipped_tests_stay_in_the_table() {
    let checkout = Checkout::new();
    let steps = [step("a").run("echo 'skipped: ./test -p net a: it needs IPv6'")];
    for _ in 0..2 {
        assert!(checkout.verify(&steps, 1.0).1.unwrap().contains("it needs IPv6"));
    }
}

#[test]
fn an_edit_during_the_run_leaves_its_steps_unfinished() {
    let checkout = Checkout::new();
    let steps = [step("a"), step("b").run("echo 2 >raft.rs")];
    assert!(checkout.verify(&steps, 1.0).1.unwrap_err().to_string().contains("2 unfinished"));
    checkout.edit("git checkout raft.rs");
    assert_eq!(checkout.verify(&steps, 1.0).0, "b");
}

#[test]
fn a_build_runs_once_and_its_failure_fails_all_its_steps() {
    for (build, expected, passes) in
        [("printf B >>target/ran", "Bab", true), ("printf B >>target/ran; false", "B", false)]
    {
        let (ran, result) =
            Checkout::new().verify(&["a", "b"].map(|name| step(name).build(build)), 1.0);
        assert_eq!(ran, expected);
        assert_eq!(result.is_ok(), passes);
    }
}

#[test]
fn a_resumed_run_builds_the_release_only_if_its_files_are_outdated() {
    let checkout = Checkout::new();
    let cargo = "cargo() (printf B >>target/ran; [ ! -e target/broken ] || exit 1; mkdir -p target/package/release; \
                 cd target/package/release; date +%N >archive; sha256sum archive >SHA256SUMS)";
    let build = format!("{cargo}; {}", steps::RELEASE).leak();
    let steps = [step("a").build(build).run("false")];
    let commit =
        "git -c user.name=test -c user.email=test@example.com commit --allow-empty -qm text";
    for (edit, expected) in [
        (commit, "Ba"),
        ("", ""),
        ("rm target/package/release/archive", "B"),
        ("cd target/package/release; echo other >archive; sha256sum archive >SHA256SUMS", "B"),
        (commit, "B"),
        ("echo 2 >raft.rs; touch target/broken", "B"),
        ("rm target/broken", "Ba"),
        ("", ""),
    ] {
        checkout.edit(edit);
        assert_eq!(checkout.verify(&steps, 1.0).0, expected, "{edit}");
    }
}

#[test]
fn names_are_unique_and_every_step_has_valid_commands_and_a_description() {
    let mut names = BTreeSet::new();
    for step in steps::of_release(5.0).unwrap().into_iter().chain([steps::clean_clone()]) {
        assert!(!step.shows.is_empty() && !step.commands.is_empty(), "{}", step.name);
        for line in step.commands.iter().map(String::as_str).chain(step.builds) {
            shell::read(shell::command("sh", &["-nc", line])).unwrap();
        }
        assert!(names.insert(step.name));
    }
}

#[test]
fn every_simulator_fuzz_target_and_long_test_has_a_step() {
    let steps = steps::of_release(5.0).unwrap();
    let commands = Vec::from_iter(steps.into_iter().flat_map(|step| step.commands)).join("\n");
    for (folder, prefix, in_other_steps) in [
        ("sim/tests", "quorate-sim --test", &["leases"][..]),
        ("fuzz/corpus", "xtask fuzz", &[]),
        ("process/tests", "quorate-process --test", &["process", "idle"]),
        ("kubernetes/tests/long", "--test long", &["main"]),
    ] {
        for entry in fs::read_dir(root().join("tests").join(folder)).unwrap() {
            let path = entry.unwrap().path();
            let name = path.file_stem().unwrap().to_str().unwrap();
            assert!(
                in_other_steps.contains(&name) || commands.contains(&format!("{prefix} {name}")),
                "no step runs {path:?}"
            );
        }
    }
}
