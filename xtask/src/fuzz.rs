//! `fuzz`: runs a target of `tests/fuzz` with libFuzzer.
//!
//! It uses the stable compiler, with the coverage counters of LLVM. There are no sanitizers, as the code has no
//! `unsafe`, but overflow checks and assertions are enabled. New inputs are saved in `target/fuzz/corpus/<target>`, and
//! a failing one in `target/fuzz/failures`.

use crate::{root, shell};
use anyhow::{Context, Result};
use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;
use std::process::Command;

/// Runs `target` for `seconds`. Returns an error if an input makes the target fail.
pub fn run(target: &str, seconds: u64) -> Result<()> {
    let home = root().join("target/fuzz");
    let corpus = home.join("corpus").join(target);
    let failures = home.join("failures");
    let committed = committed_corpus(target);
    for folder in [&corpus, &failures, &committed] {
        fs::create_dir_all(folder).with_context(|| format!("creating {}", folder.display()))?;
    }
    let mut program = Command::new(build()?);
    program.env("QUORATE_FUZZ_TARGET", target);
    program.arg(&corpus).arg(&committed);
    program.arg(format!("-max_total_time={seconds}"));
    program.arg(format!("-artifact_prefix={}/{target}-", failures.display()));
    program.args(["-print_final_stats=1", "-rss_limit_mb=2048", "-timeout=10", "-max_len=8192"]);
    shell::run(program)
}

/// Returns the names in `TARGETS`. They are read from the source, because that crate depends on the whole server.
pub fn targets() -> Result<Vec<String>> {
    let source = fs::read_to_string(root().join("tests/fuzz/src/lib.rs"))?;
    let table =
        source.split_once("pub const TARGETS").and_then(|(_, rest)| rest.split_once("\n];"));
    let (table, _) = table.context("tests/fuzz/src/lib.rs has no table TARGETS")?;
    Ok(table.split('"').skip(1).step_by(2).map(str::to_owned).collect())
}

/// The maximum number of files in a committed corpus: enough to reach every part of a parser, and few enough for a test
/// to process all of them.
const CORPUS_MAX: usize = 48;

/// Adds inputs that reach new code to the committed corpus, and reduces it to [`CORPUS_MAX`] files of different sizes.
/// Files that were named by hand are kept.
pub fn distill(target: &str) -> Result<()> {
    let found = root().join("target/fuzz/corpus").join(target);
    let committed = committed_corpus(target);
    fs::create_dir_all(&committed)?;
    let mut program = Command::new(build()?);
    program.env("QUORATE_FUZZ_TARGET", target);
    program.args(["-set_cover_merge=1", "-max_len=4096"]).arg(&committed).arg(&found);
    shell::run(program)?;
    let mut files = Vec::new();
    for entry in fs::read_dir(&committed)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        let is_generated = name.len() == 40 && name.bytes().all(|byte| byte.is_ascii_hexdigit());
        if is_generated {
            files.push((entry.metadata()?.len(), name));
        }
    }
    files.sort();
    let count = files.len();
    let keep: BTreeSet<usize> = (0..CORPUS_MAX).map(|n| n * count / CORPUS_MAX).collect();
    for (number, (_, name)) in files.iter().enumerate() {
        if !keep.contains(&number) {
            fs::remove_file(committed.join(name))?;
        }
    }
    println!("{} of {count} inputs are in {}", keep.len().min(count), committed.display());
    Ok(())
}

fn committed_corpus(target: &str) -> PathBuf {
    root().join("tests/fuzz/corpus").join(target)
}

/// Builds the fuzzer, and returns its path.
fn build() -> Result<PathBuf> {
    const COVERAGE: [&str; 5] = [
        "-Cpasses=sancov-module",
        "-Cllvm-args=-sanitizer-coverage-level=4",
        "-Cllvm-args=-sanitizer-coverage-inline-8bit-counters",
        "-Cllvm-args=-sanitizer-coverage-pc-table",
        "-Cllvm-args=-sanitizer-coverage-trace-compares",
    ];
    const CHECKS: [&str; 3] = ["-Cdebug-assertions", "-Coverflow-checks", "-Ccodegen-units=1"];
    let flags: Vec<&str> = COVERAGE.into_iter().chain(CHECKS).collect();
    let target_dir = root().join("target/fuzz");
    // With an explicit target, build scripts and macros are compiled without the counters.
    let triple = shell::read({
        let mut rustc = Command::new("rustc");
        rustc.args(["--print", "host-tuple"]);
        rustc
    })?;
    let triple = triple.trim();
    let mut cargo = shell::cargo(&["build", "--release", "-p", "quorate-fuzz"]);
    cargo.args(["--bin", "fuzz", "--features", "engine", "--target", triple]);
    cargo.arg("--target-dir").arg(&target_dir).env("RUSTFLAGS", flags.join(" "));
    shell::run(cargo)?;
    Ok(target_dir.join(triple).join("release/fuzz"))
}
