//! `bench`: runs the benchmarks, with the machine and the commit above their output.

use crate::shell;
use anyhow::{Result, ensure};

/// The name of each benchmark, with its package.
const BENCHES: [(&str, &str); 8] = [
    ("commits", "quorate-raft"),
    ("append", "quorate-wal"),
    ("store", "quorate-beside-lmdb"),
    ("compact", "quorate-backend"),
    ("image", "quorate-bolt"),
    ("puts", "quorate-raftexample"),
    ("auth", "quorate-process"),
    ("gateway", "quorate-process"),
];

/// Runs the benchmark `name`, or all of them.
pub fn run(name: Option<&str>) -> Result<()> {
    let exists = name.is_none_or(|name| BENCHES.iter().any(|(bench, _)| *bench == name));
    ensure!(
        exists,
        "unknown benchmark; the benchmarks are: {}",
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
