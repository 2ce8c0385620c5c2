//! Builds the tests and the server with LLVM's counters, runs the tests, and reads the counters.
//!
//! cargo-llvm-cov would run the test programs one after the other, and reports lines instead of regions. Without it,
//! only two short commands of LLVM's tools are needed.

use super::regions::{self, Counts};
use super::tools;
use crate::{peers, root};
use anyhow::{Context as _, Result, ensure};
use runner::Workspace;
use runner::programs::{self, Built, Program};
use runner::schedule::Queue;
use std::fs::{self, File};
use std::io::BufReader;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::SystemTime;

/// The compiler for packages of the workspace. Other packages have no counters.
///
/// A process keeps its counters in a memory-mapped file (continuous mode), so that they survive `kill -9`. On Linux,
/// this needs relocated counters. The tools cannot read compressed names. Shells other than bash drop variables with a
/// hyphen in their name, such as those of cargo for tests that start a program.
const COMPILER: &str = "#!/usr/bin/env bash
exec \"$@\" -Cinstrument-coverage -Cllvm-args=-runtime-counter-relocation -Cllvm-args=-enable-name-compression=false
";

/// The arguments that skip tests that build all crates again, without counters.
const SKIP_ARGUMENTS: [&str; 2] = ["--skip", "embedding::"];

/// The result of a run.
pub struct Measured {
    pub counts: Counts,
    /// An error with the names of failed tests, if any. The counts of failed tests are included.
    pub test_result: Result<()>,
}

/// Runs the tests of `packages`, or all tests if `packages` is empty. An interrupted run of all tests continues.
pub fn run(home: &Path, packages: &[String]) -> Result<Measured> {
    tools::install()?;
    // Without the real etcd, tests that compare with it would reach less code.
    peers::run()?;
    let mut built = build(home, packages)?;
    if !packages.is_empty() {
        built.tests.retain(|test| packages.iter().any(|name| name == test.package()));
    }
    let test_result = run_tests(home, &built, packages.is_empty());
    Ok(Measured { counts: export(home, &built)?, test_result })
}

fn build(home: &Path, packages: &[String]) -> Result<Built> {
    fs::create_dir_all(home)?;
    let compiler = home.join("rustc");
    if fs::read_to_string(&compiler).ok().as_deref() != Some(COMPILER) {
        fs::write(&compiler, COMPILER)?;
        fs::set_permissions(&compiler, fs::Permissions::from_mode(0o755))?;
    }
    let packages: Vec<String> = packages.iter().map(|name| format!("quorate-{name}")).collect();
    let mut arguments: Vec<&str> =
        vec!["--workspace", "--exclude=quorate-beside-lmdb", "--exclude=xtask"];
    if !packages.is_empty() {
        // Tests of many packages start the server.
        arguments = vec!["--package", "quorate"];
        let others = packages.iter().filter(|name| *name != "quorate-quorate");
        arguments.extend(others.flat_map(|name| ["--package", name.as_str()]));
    }
    programs::build(|cargo| {
        cargo.args(arguments);
        cargo.env("CARGO_TARGET_DIR", home).env("RUSTC_WORKSPACE_WRAPPER", compiler);
    })
}

/// Returns the directory for the profiles of a test program and of the programs that it starts.
fn profile_directory(home: &Path, test: &Path) -> PathBuf {
    home.join("profiles").join(test.file_name().unwrap_or_default())
}

/// Returns the path of the merged profile of a test program.
fn merged_profile(home: &Path, test: &Program) -> PathBuf {
    profile_directory(home, &test.path).with_extension("profdata")
}

/// Runs the test programs, and merges the profiles of each. With `resume`, programs are skipped if they have run since
/// they and the server were built.
fn run_tests(home: &Path, built: &Built, resume: bool) -> Result<()> {
    let server = home.join("debug/quorate");
    let modified = |path: &Path| fs::metadata(path).and_then(|file| file.modified()).ok();
    let must_run = |test: &&Program| {
        let has_run = |time: SystemTime| Some(time) > modified(&test.path).max(modified(&server));
        !resume || !modified(&merged_profile(home, test)).is_some_and(has_run)
    };
    let tests: Vec<Program> = built.tests.iter().filter(must_run).cloned().collect();
    println!("running {} of {} test programs", tests.len(), built.tests.len());
    let (workspace, filters) = (Workspace::read()?, SKIP_ARGUMENTS.map(str::to_owned));
    let mut failures = Vec::new();
    for test in &tests {
        let folder = profile_directory(home, &test.path);
        // An interrupted run may have left profiles. LLVM would add the new counts to them.
        drop(fs::remove_dir_all(&folder));
        let result = Queue::new(std::slice::from_ref(test), &workspace, &filters)?.run(|command| {
            runner::prepare(command, Some(&server));
            // %m: one file for each program, with the sums of all its processes. %c: continuous mode.
            command
                .env("LLVM_PROFILE_FILE", folder.join("%m%c.profraw"))
                .env_remove("QUORATE_SUBJECT");
        });
        // Programs without code of the workspace have no counters.
        let files = fs::read_dir(&folder).into_iter().flatten();
        let files: Vec<PathBuf> = files.map(|file| Ok(file?.path())).collect::<Result<_>>()?;
        if !files.is_empty() {
            merge(&files, &merged_profile(home, test))?;
            fs::remove_dir_all(&folder)?;
        }
        if let Err(error) = result {
            mark_for_next_run(&merged_profile(home, test))?;
            failures.push(error.to_string());
        }
    }
    ensure!(failures.is_empty(), "{}", failures.join("\n"));
    Ok(())
}

/// Makes the next run of all tests include a test program again, by an old time of its profile.
fn mark_for_next_run(profile: &Path) -> Result<()> {
    if profile.exists() {
        File::options().append(true).open(profile)?.set_modified(SystemTime::UNIX_EPOCH)?;
    }
    Ok(())
}

/// Adds up the counts of `profiles`.
fn merge(profiles: &[PathBuf], into: &Path) -> Result<()> {
    let mut merge = tools::command("llvm-profdata")?;
    // A process that was killed at its start may leave an incomplete file.
    merge.args(["merge", "--sparse", "--failure-mode=all", "-o"]).arg(into).args(profiles);
    let output = merge.output()?;
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "llvm-profdata failed: {errors}");
    Ok(())
}

/// Returns the counts of all regions in the programs of a build.
fn export(home: &Path, built: &Built) -> Result<Counts> {
    let profiles = built.tests.iter().map(|test| merged_profile(home, test));
    let profiles: Vec<PathBuf> = profiles.filter(|path| path.exists()).collect();
    let all = home.join("all.profdata");
    merge(&profiles, &all)?;
    let mut export = tools::command("llvm-cov")?;
    export.args(["export", "--skip-expansions", "--skip-branches", "--instr-profile"]).arg(all);
    for program in built.tests.iter().map(|test| &test.path).chain(&built.other_programs) {
        export.arg("--object").arg(program);
    }
    let mut export = export.stdout(Stdio::piped()).spawn()?;
    let output = export.stdout.take().context("stdout is not a pipe")?;
    let counts = regions::read_export(BufReader::new(output), &root());
    ensure!(export.wait()?.success(), "llvm-cov failed; see its message above");
    counts
}
