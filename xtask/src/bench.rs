//! `bench`: runs the benchmarks, with the machine and the commit above their output.

use crate::shell;
use anyhow::{Result, ensure};
use std::process::Command;

/// The name of each benchmark, with its package.
const BENCHES: [(&str, &str); 6] = [
    ("commits", "quorate-raft"),
    ("append", "quorate-wal"),
    ("compact", "quorate-backend"),
    ("image", "quorate-bolt"),
    ("puts", "quorate-raftexample"),
    ("gateway", "quorate-process"),
];

/// Runs the benchmark that `args` names, or all of them, or the comparison with etcd.
pub fn run(args: &[String]) -> Result<()> {
    if args.iter().any(|arg| arg.starts_with("--beside")) {
        return run_program("quorate-comparison", args);
    }
    if args.first().is_some_and(|name| name == "growth") {
        return run_program("quorate-growth", &args[1..]);
    }
    ensure!(args.len() <= 1, "name one benchmark; options need --beside etcd");
    let name = args.first().map(String::as_str);
    let exists = name.is_none_or(|name| BENCHES.iter().any(|(bench, _)| *bench == name));
    ensure!(
        exists,
        "unknown benchmark; the benchmarks are: growth, {}",
        BENCHES.map(|(bench, _)| bench).join(", ")
    );
    println!("{}", shell::heading()?);
    for (bench, package) in BENCHES {
        if name.is_none_or(|name| name == bench) {
            shell::run(shell::cargo(&["bench", "-p", package, "--bench", bench]))?;
        }
    }
    Ok(())
}

/// Runs the program of a package that has the test `options`.
fn run_program(package: &str, args: &[String]) -> Result<()> {
    // Building its test builds the program with the libraries of `./test`. A release build would compile them again, and
    // would abort at a panic without stopping its servers.
    let mut build = shell::cargo(&["test", "--no-run", "--package", package]);
    build.args(["--test=options", runner::SAME_FEATURES]);
    shell::run(build)?;
    let mut program = Command::new(runner::Workspace::read()?.target.join("debug").join(package));
    program.args(args);
    shell::run(program)
}
