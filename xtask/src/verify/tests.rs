//! Runs small steps in a temporary checkout, and checks that the real ones leave out no test.

use super::step::Requirement;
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
        let report = || {
            let mut run = Run::new(self.0.path().to_owned(), scale)?;
            if steps.iter().any(Step::needs_release) {
                run.open_release(self.0.path().join("target/clone"))?;
            }
            let outcomes = run.all(steps)?;
            let files = run.release.map(|release| release.description()).transpose()?;
            Ok(table(steps, &outcomes) + &files.unwrap_or_default() + &verdict(&outcomes, "")?)
        };
        let report = report();
        (fs::read_to_string(self.0.path().join("target/ran")).unwrap(), report)
    }

    /// Commits the sources, and creates their release. Its program is a script that prints `suffix` after the commit.
    fn release(&self, suffix: &str) {
        let arch = runner::release::ARCH;
        self.edit(&format!(
            r##"git add .; git -c user.name=test -c user.email=test@example.com commit --allow-empty -qm text
            mkdir -p target/package/release target/package/tree/bin; cd target/package
            echo "#!/bin/sh
                echo 'Git SHA: quorate 1.0.0 ($(git rev-parse --short=12 HEAD){suffix})'" >tree/bin/quorate
            chmod +x tree/bin/quorate
            tar -czf release/quorate-v1.0.0-linux-{arch}.tar.gz tree
            cd release; echo package >quorate.deb; sha256sum quorate* >SHA256SUMS"##
        ));
    }
}

fn record(name: &str) -> String {
    format!(r#"printf {name} >>"$BIN/../../ran""#)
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
fn a_release_is_judged_with_its_own_sources_and_program_whatever_happens_in_the_checkout() {
    let checkout = Checkout::new();
    checkout.release("");
    checkout.edit("echo 2 >raft.rs; echo 2 >new.rs");
    let steps = [step("a")
        .reading_files()
        .run(r#"cd "$BIN/../../.."; echo 3 >raft.rs; rm -r target/package"#)
        .run(r#"[ $(cat raft.rs) = 1 ]; [ ! -e new.rs ]; grep package "$FILES/quorate.deb""#)
        .run(r#""$QUORATE_BIN" | grep $(git rev-parse --short=12 HEAD)"#)];
    let checksums = fs::read_to_string(checkout.0.path().join("target/package/release/SHA256SUMS"));
    assert!(checkout.verify(&steps, 1.0).1.unwrap().contains(&checksums.unwrap()));
}

#[test]
fn a_pass_counts_only_for_the_files_that_were_judged() {
    let checkout = Checkout::new();
    checkout.release("");
    let steps = [step("p").packaged(), step("s")];
    assert_eq!([(); 2].map(|()| checkout.verify(&steps, 1.0).0), ["ps", ""]);
    checkout.edit("cd target/package/release; echo 2 >quorate.deb; sha256sum quorate* >SHA256SUMS");
    assert_eq!(checkout.verify(&steps, 1.0).0, "p");
}

#[test]
fn a_missing_or_changed_release_fails_despite_saved_passes() {
    let checkout = Checkout::new();
    let steps = [step("a").packaged()];
    for (edit, error) in [
        ("rm -r target/package", "has no release"),
        ("rm target/package/release/quorate.deb", "lacks quorate.deb"),
        ("echo packagE >target/package/release/quorate.deb", "quorate.deb: FAILED"),
        ("echo line >>target/package/release/SHA256SUMS", "is damaged"),
        ("sed -i /tar.gz/d target/package/release/SHA256SUMS", "needs one archive"),
    ] {
        checkout.release("");
        checkout.verify(&steps, 1.0).1.unwrap();
        checkout.edit(edit);
        let found = format!("{:#}", checkout.verify(&steps, 1.0).1.unwrap_err());
        assert!(found.contains(error), "{edit}: {found}");
    }
    checkout.release("-dirty");
    assert!(checkout.verify(&steps, 1.0).1.unwrap_err().to_string().contains("commit the changes"));
}

#[test]
fn a_step_that_replaces_a_file_fails_the_run() {
    let checkout = Checkout::new();
    checkout.release("");
    let replace = r#"cd "$FILES"; echo 2 >quorate.deb; sha256sum quorate* >SHA256SUMS"#;
    let (_, result) = checkout.verify(&[step("a").reading_files().run(replace)], 1.0);
    assert!(result.unwrap_err().to_string().contains("a step has changed the files"));
}

#[test]
fn a_missing_previous_release_fails_despite_a_saved_pass() {
    let checkout = Checkout::new();
    checkout.edit(
        "mkdir -p packaging target/previous-release/abc; echo abc >packaging/previous-release
         cd target/previous-release/abc; echo old >quorate; sha256sum quorate >SHA256SUMS",
    );
    let steps =
        [step("a").require(steps::PREVIOUS_RELEASE).run(r#"grep old "$QUORATE_EARLIER_BIN""#)];
    checkout.verify(&steps, 1.0).1.unwrap();
    checkout.edit("rm target/previous-release/abc/quorate");
    assert!(checkout.verify(&steps, 1.0).1.unwrap_err().to_string().contains("1 skipped"));
}

#[test]
fn a_step_that_is_not_judged_is_named_and_has_no_pass() {
    let checkout = Checkout::new();
    let slow = Step::new("slow", "").run(record("s") + "; echo 'not judged: too slow'; false");
    let steps = [step("a"), slow];
    for expected in ["as", "s"] {
        let (ran, result) = checkout.verify(&steps, 1.0);
        assert_eq!(ran, expected);
        let report = result.unwrap();
        assert!(report.contains("too slow") && report.contains("1 not judged"), "{report}");
    }
    checkout.verify(&steps[1..], 1.0).1.unwrap_err();
}

#[test]
fn only_a_load_that_overloads_both_releases_is_not_judged() {
    let checkout = Checkout::new();
    let judge = root().join("scripts/judge-largest-kubernetes");
    // In place of the load, a script runs the text that it receives as the program.
    checkout.edit(&format!(
        "cp '{}' judge; printf '#!/bin/sh\neval \"$1\"' >largest-kubernetes; chmod +x largest-kubernetes",
        judge.display()
    ));
    let rejects = r"printf '  [9]	etcdserver: too many requests
'; false";
    let is_late = "echo an event has arrived more than a second after its update was due; false";
    let crashes = r"printf '  [9]	etcdserver: too many requests
  [1]	connection reset
'; false";
    let loses_events = "echo 3 events are missing; false";
    for (tested, previous, expected) in [
        ("true", rejects, "passed"),
        (rejects, rejects, "not judged"),
        (is_late, rejects, "not judged"),
        (rejects, "true", "failed"),
        (rejects, crashes, "failed"),
        (crashes, rejects, "failed"),
        (loses_events, rejects, "failed"),
    ] {
        let mut command = std::process::Command::new(checkout.0.path().join("judge"));
        let output = command.args([tested, previous, "benchmark", "1"]).output().unwrap();
        let text = String::from_utf8_lossy(&output.stdout);
        let found = match text.lines().last() {
            _ if output.status.success() => "passed",
            Some(line) if line.starts_with("not judged: ") => "not judged",
            _ => "failed",
        };
        assert_eq!(found, expected, "{tested}, then {previous}: {text}");
    }
}

fn selected(name: &str) -> Vec<Step> {
    select(steps::all(5.0).unwrap(), &[name.to_owned()]).unwrap()
}

#[test]
fn the_first_two_batches_need_no_release_and_no_step_builds_one_in_its_place() {
    for name in ["searches", "builds"] {
        assert!(!selected(name).iter().any(Step::needs_release), "{name}");
    }
    for step in steps::all(5.0).unwrap().into_iter().map(Step::complete) {
        let lines = [step.commands.join("\n"), step.builds.join("\n")].concat();
        assert_eq!(
            lines.contains("$FILES") || step.name == "largest-kubernetes",
            step.reads_files,
            "{}",
            step.name
        );
        // That step compares the files with those of another clone.
        assert_eq!(lines.contains("xtask release"), step.name == "release", "{}", step.name);
    }
}

#[test]
fn the_batches_repeat_no_command_but_a_named_step_has_all_its_commands() {
    let mut commands = BTreeSet::new();
    for step in Batch::ALL.iter().flat_map(|batch| selected(&batch.name())) {
        for command in step.commands {
            assert!(commands.insert(command), "{}", step.name);
        }
    }
    assert!(commands.iter().all(|command| !command.contains("kill::")));
    assert!(selected("kill")[0].commands[0].contains("kill::"));
    assert!(selected("failover")[0].commands.contains(&selected("upgrade")[0].commands[0]));
}

#[test]
fn names_are_unique_and_every_step_has_valid_commands_and_a_description() {
    let mut names = BTreeSet::from(Batch::ALL.map(Batch::name));
    for step in steps::all(5.0).unwrap().into_iter().map(Step::complete) {
        assert!(!step.shows.is_empty() && !step.commands.is_empty(), "{}", step.name);
        for line in step.commands.iter().map(String::as_str).chain(step.builds) {
            shell::read(shell::command("sh", &["-nc", line])).unwrap();
        }
        assert!(names.insert(step.name));
    }
}

#[test]
fn every_simulator_fuzz_target_and_long_test_is_in_a_batch() {
    let steps = Batch::ALL.iter().flat_map(|batch| selected(&batch.name()));
    let commands = Vec::from_iter(steps.flat_map(|step| step.commands)).join("\n");
    for (folder, prefix, in_other_steps) in [
        ("sim/tests/sim", "quorate-sim --test sim", &["main", "planted"][..]),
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
