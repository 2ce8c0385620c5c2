//! `mutants`: inserts small mistakes into the code, and lists those that no test notices.
//!
//! The mistakes are listed by cargo-mutants (`listing.rs`), or planned and read from files (`planted.rs`). A separate
//! build for each would take days. Therefore, all mistakes are compiled at once into a copy of the sources, and each
//! can be enabled at run time (`switch.rs`, `tree.rs`). Tests run with the mistakes that they reach (`trial.rs`).
//! Results are saved in `target/mutants`, so that an interrupted run continues (`results.rs`, `records.rs`).

mod bodies;
mod known;
mod listing;
mod packages;
mod planted;
mod program;
mod rare;
mod records;
mod results;
mod switch;
mod tree;
mod trial;

use anyhow::{Result, ensure};
use listing::Mutant;
use rare::Rare;
use results::{Outcome, Results};
use std::path::{Path, PathBuf};
use tree::Tree;

/// The crates in which a user would notice a mistake.
const CRATES: [&str; 26] = [
    "lease",
    "lineage",
    "wal",
    "backend",
    "mvcc",
    "apply",
    "raft",
    "http2",
    "peer",
    "server",
    "auth",
    "client",
    "proxy",
    "serve",
    "transcode",
    "ctl",
    "cli",
    "utl",
    "member",
    "net",
    "config",
    "bolt",
    "vfs",
    "backup",
    "doctor",
    "logger",
];

/// The number of mutants of a crate in a shard.
const SHARD_SIZE: usize = 40;

/// Options of `mutants`.
#[derive(clap::Args)]
pub struct Options {
    /// Crates to change, such as `raft`; by default, all crates in which a user would notice a mistake
    crates: Vec<String>,
    /// Group of 40 mutants to try in each crate; by default, the first group. Mutants in code that tests rarely reach
    /// come first (`cargo xtask coverage`), and the others follow in a fixed random order
    #[arg(long)]
    shard: Option<usize>,
    /// Try mutants again that no test has noticed
    #[arg(long = "left")]
    missed: bool,
    /// Run no tests; print the results of earlier runs
    #[arg(long)]
    table: bool,
    /// Compile the mutants and the tests, but run no test
    #[arg(long)]
    no_run: bool,
    /// Try the mistakes in these JSON files or folders instead: a list of objects with the texts `file`, `function`,
    /// `before` (once in the file, in the body of a function), `after` and `effect`. With `--shard`, the tests also try
    /// that group of mutants, which takes less time than a second run
    #[arg(long, value_name = "PATH", num_args = 1..)]
    planted: Vec<PathBuf>,
    /// Only show that each bug in `tests/planted` is found by the test that is named for it; or only these bugs
    #[arg(long, exclusive = true, value_name = "BUG", num_args = 0..)]
    known: Option<Vec<String>>,
}

/// Tries the chosen mutants that have no result yet, and prints the table.
pub fn run(options: &Options) -> Result<()> {
    for name in &options.crates {
        ensure!(CRATES.contains(&name.as_str()), "`{name}` is not one of {}", CRATES.join(", "));
    }
    let crates: Vec<&str> = CRATES
        .into_iter()
        .filter(|krate| {
            options.crates.is_empty() || options.crates.iter().any(|name| name == krate)
        })
        .collect();
    let home = crate::root().join("target/mutants");
    let mut results = Results::open(&home.join("results"))?;
    if let Some(names) = &options.known {
        return known::run(&home, names);
    }
    let mut planted = planted::read(&options.planted)?;
    planted.mutants.retain(|mutant| crates.contains(&mutant.krate.as_str()));
    let is_planted_only = !options.planted.is_empty() && options.shard.is_none();
    let all = if is_planted_only { Vec::new() } else { listing::list(&crates)? };
    let rare = Rare::read();
    let shard = options.shard.unwrap_or(0);
    let mut chosen = Vec::new();
    for krate in &crates {
        chosen.extend(planted.mutants.iter().filter(|mutant| mutant.krate == *krate));
        let mut mutants: Vec<&Mutant> =
            all.iter().filter(|mutant| mutant.krate == *krate).collect();
        mutants.sort_by_key(|mutant| (!rare.contains(mutant), mutant.number));
        match options.missed {
            true => chosen.extend(mutants),
            false => chosen.extend(mutants.into_iter().skip(shard * SHARD_SIZE).take(SHARD_SIZE)),
        }
    }
    try_mutants(options, chosen, &home, &mut results)?;
    if !options.planted.is_empty() {
        print!("{}", results.planted_table(&crates, &planted.mutants, &planted.rejected));
    }
    if !is_planted_only {
        print!("{}", results.table(&crates, &all));
    }
    Ok(())
}

/// Tries the mutants in `chosen` without a result, or with `--left` those that no test has noticed.
fn try_mutants(
    options: &Options,
    mut chosen: Vec<&Mutant>,
    home: &Path,
    results: &mut Results,
) -> Result<()> {
    chosen.retain(|mutant| match results.outcome(mutant) {
        None => !options.missed,
        Some(outcome) => options.missed && outcome == Outcome::Missed,
    });
    if options.table || chosen.is_empty() {
        return Ok(());
    }
    let mut crates: Vec<&str> = chosen.iter().map(|mutant| mutant.krate.as_str()).collect();
    crates.dedup();
    let packages = packages::reaching(&crates)?;
    // Without the real etcd, tests that compare with it would notice less.
    crate::peers::run()?;
    println!("compiling {} mutants with the tests of {} packages", chosen.len(), packages.len());
    let programs = Tree::copy(home)?.build(&packages, &chosen, results)?;
    ensure!(programs.server.is_file(), "cargo has not built the server");
    if options.no_run {
        return Ok(());
    }
    trial::run(&programs, &chosen, results, &home.join("records"))
}
