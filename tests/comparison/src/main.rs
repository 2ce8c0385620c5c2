//! `bench --beside etcd`: compares Quorate and the real etcd under the same load.
//!
//! A row is a load with its targets. Each row runs in pairs, first with Quorate and then with etcd. Every run has new
//! data on the same disk, the same flags and the same client. The figures are medians over the pairs, and ratios are
//! calculated for each pair, so that other activity of the machine affects both sides. The results of every pair are
//! saved, and an interrupted run continues with `--resume` if the programs and the duration are the same.
//! `quorate-benchmark` generates the load and measures the servers.

mod cluster;
mod consistent_lists;
mod failover;
mod figures;
mod packaged;
mod production;
mod programs;
mod publish;
mod published;
mod results;
mod rows;
mod run;
mod slow;
mod steal_time;
mod surroundings;
mod sustained_rate;
mod table;

use anyhow::{Result, anyhow, bail, ensure};
use clap::Parser;
use programs::Programs;
use results::{Key, Results};
use rows::{Row, ServerSetup};
use runner::{root, shell};
use std::collections::BTreeMap;
use std::panic::catch_unwind;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Instant;

/// Compare Quorate with the real etcd
#[derive(Clone, Debug, Parser)]
#[command(bin_name = "cargo xtask bench")]
struct Options {
    /// A group such as cpu or published, or a row such as put [default: all rows]
    name: Option<String>,
    /// Compare Quorate with this program; only etcd is supported
    #[arg(long, value_parser = ["etcd"])]
    beside: String,
    /// Pairs of runs for each row [default: 3; for the surroundings: 1, and 3 after a miss]
    #[arg(long)]
    pairs: Option<usize>,
    /// Duration of the measurement in each run, in seconds
    #[arg(long, default_value_t = 5)]
    seconds: u32,
    /// Measure the group `published` with the program of `cargo xtask release`, and write its figures into the README and the manual
    #[arg(long, conflicts_with_all = ["name", "pairs", "quorate", "etcd", "load_generator"])]
    publish: bool,
    /// Continue an earlier run with the same programs
    #[arg(long)]
    resume: bool,
    /// Folder for the results
    #[arg(long, default_value = "target/beside")]
    results: PathBuf,
    /// Another program instead of Quorate
    #[arg(long = "ours")]
    quorate: Option<PathBuf>,
    /// Another program instead of etcd
    #[arg(long = "theirs")]
    etcd: Option<PathBuf>,
    /// Another build of quorate-benchmark
    #[arg(long)]
    load_generator: Option<PathBuf>,
}

const PAIRS: usize = 3;

/// Elections have random timeouts, so their rows run this many times as often.
const ELECTION_FACTOR: usize = 3;

fn main() -> ExitCode {
    shell::exit_code(run(&Options::parse()))
}

fn run(options: &Options) -> Result<()> {
    let name = if options.publish { Some(published::GROUP) } else { options.name.as_deref() };
    ensure!(
        options.pairs != Some(0) && options.seconds > 0,
        "--pairs and --seconds must be above 0"
    );
    let cells = name.map(surroundings::select).unwrap_or_default();
    if !cells.is_empty() {
        return surroundings::run(&cells, options);
    }
    let is_published = name == Some(published::GROUP);
    let is_selected = |row: &&Row| {
        name.is_none_or(|name| row.group == name || row.name == name)
            || (is_published
                && published::COMPARISONS.iter().any(|comparison| comparison.row == row.name))
    };
    let rows: Vec<&Row> = rows::all().filter(is_selected).collect();
    if rows.is_empty() {
        let known: Vec<_> = rows::all().map(|row| format!("{} {}", row.group, row.name)).collect();
        bail!("unknown group or row; the rows are: {}, surroundings", known.join(", "));
    }
    let mut options = options.clone();
    let commit = if options.publish {
        let packaged = packaged::unpack(&root())?;
        options.quorate = Some(packaged.program);
        packaged.commit
    } else {
        shell::read(shell::command("git", &["rev-parse", "--short=12", "HEAD"]))?
    };
    let programs = Programs::find(&options)?;
    println!("{}\n{}", shell::heading()?, programs.heading()?);
    let results = measure_all(&rows, &programs, &options)?;
    if is_published {
        publish::write(&results, &commit, &programs, &options)?;
    }
    Ok(())
}

/// Measures and prints the rows. A failed row does not stop the others, but the result is then an error.
fn measure_all(
    rows: &[&Row],
    programs: &Programs,
    options: &Options,
) -> Result<BTreeMap<&'static str, Results>> {
    let start = Instant::now();
    let mut finished = BTreeMap::new();
    let mut failed = Vec::new();
    let mut missed = 0;
    for (index, row) in rows.iter().enumerate() {
        eprintln!(
            "\nrow {} of {}, after {} s: {}",
            index + 1,
            rows.len(),
            start.elapsed().as_secs(),
            row.name
        );
        // The crate `process` panics if a server fails.
        let outcome = catch_unwind(|| {
            let results = measure(row, programs, options)?;
            Ok((table::show(row, &results)?, results))
        });
        match outcome.unwrap_or_else(|_| Err(anyhow!("{} has panicked", row.name))) {
            Ok(((text, misses), results)) => {
                print!("{text}");
                missed += misses;
                finished.insert(row.name, results);
            }
            Err(error) => {
                eprintln!("error: {error:#}");
                failed.push(row.name);
            }
        }
    }
    println!("\n{missed} figures miss their targets; {} s", start.elapsed().as_secs());
    ensure!(
        failed.is_empty(),
        "failed rows: {}; --resume keeps the finished pairs",
        failed.join(", ")
    );
    Ok(finished)
}

/// Runs the pairs of a row that are not in its results yet.
fn measure(row: &Row, programs: &Programs, options: &Options) -> Result<Results> {
    let key = Key::new(programs, options, format!("{row:?}"));
    let file = results_file(row.name, options);
    let mut results = Results::load(file, key, options.resume)?;
    if let Some(share) = row.rate_share
        && results.rate.is_none()
    {
        results.rate = Some(sustained_rate::find(row, share, programs, options.seconds)?);
        results.save()?;
    }
    let rate = results.rate.map(|rate| rate.rate);
    let has_election = matches!(row.server_setup, ServerSetup::LostLeader(_));
    let pairs = options.pairs.unwrap_or(if has_election { PAIRS * ELECTION_FACTOR } else { PAIRS });
    while results.pairs.len() < pairs {
        let quorate = run::once(row, &programs.quorate, programs, options.seconds, rate)?;
        let etcd = run::once(row, &programs.etcd, programs, options.seconds, rate)?;
        results.pairs.push([quorate, etcd]);
        results.save()?;
        eprintln!("{} {}: pair {} of {pairs}", row.group, row.name, results.pairs.len());
    }
    Ok(results)
}

/// Returns the file with the results of a row.
fn results_file(row: &str, options: &Options) -> PathBuf {
    root().join(&options.results).join(format!("{row}.json"))
}
