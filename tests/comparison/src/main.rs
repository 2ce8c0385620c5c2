//! `bench --beside etcd`: compares Quorate and the real etcd under the same load.
//!
//! A row is a load with its targets. Each row runs in pairs, first with Quorate and then with etcd. Every run has new
//! data on the same disk, the same flags and the same client. The figures are medians over the pairs, and ratios are
//! calculated for each pair, so that other activity of the machine affects both sides. The results of every pair are
//! saved, and an interrupted run continues with `--resume` if the programs and the duration are the same.
//! `quorate-benchmark` generates the load and measures the servers.

mod cluster;
mod figures;
mod production;
mod programs;
mod results;
mod rows;
mod run;
mod slow;
mod steal_time;
mod surroundings;
mod sustained_rate;
mod table;

use anyhow::{Result, bail, ensure};
use clap::Parser;
use programs::Programs;
use results::{Key, Results};
use rows::{ROWS, Row};
use runner::{root, shell};
use std::path::PathBuf;
use std::process::ExitCode;

/// Compare Quorate with the real etcd
#[derive(Clone, Debug, Parser)]
#[command(bin_name = "cargo xtask bench")]
struct Options {
    /// A group such as cpu, or a row such as put [default: all rows]
    name: Option<String>,
    /// Compare Quorate with this program; only etcd is supported
    #[arg(long, value_parser = ["etcd"])]
    beside: String,
    /// Pairs of runs for each row [default: 5; for the surroundings: 1, and 3 after a miss]
    #[arg(long)]
    pairs: Option<usize>,
    /// Duration of the measurement in each run, in seconds
    #[arg(long, default_value_t = 5)]
    seconds: u32,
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
}

const PAIRS: usize = 5;

fn main() -> ExitCode {
    shell::exit_code(run(&Options::parse()))
}

fn run(options: &Options) -> Result<()> {
    let name = options.name.as_deref();
    ensure!(
        options.pairs != Some(0) && options.seconds > 0,
        "--pairs and --seconds must be above 0"
    );
    let cells = name.map(surroundings::select).unwrap_or_default();
    if !cells.is_empty() {
        return surroundings::run(&cells, options);
    }
    let all = || production::ROWS.iter().chain(ROWS);
    let is_selected = |row: &&Row| name.is_none_or(|name| row.group == name || row.name == name);
    let rows: Vec<&Row> = all().filter(is_selected).collect();
    if rows.is_empty() {
        let known: Vec<_> = all().map(|row| format!("{} {}", row.group, row.name)).collect();
        bail!("unknown group or row; the rows are: {}, surroundings", known.join(", "));
    }
    let programs = Programs::find(options)?;
    println!("{}\n{}", shell::heading()?, programs.heading()?);
    let mut missed = 0;
    for row in rows {
        let results = measure(row, &programs, options)?;
        let (text, misses) = table::show(row, &results)?;
        print!("{text}");
        missed += misses;
    }
    println!("\n{missed} figures miss their targets");
    Ok(())
}

/// Runs the pairs of a row that are not in its results yet.
fn measure(row: &Row, programs: &Programs, options: &Options) -> Result<Results> {
    let key = Key::new(programs, options)?;
    let file = results_file(row.name, options);
    let mut results = Results::load(file, key, options.resume)?;
    if let Some(share) = row.rate_share
        && results.rate.is_none()
    {
        results.rate = Some(sustained_rate::find(row, share, programs, options.seconds)?);
        results.save()?;
    }
    let rate = results.rate.map(|rate| rate.rate);
    let pairs = options.pairs.unwrap_or(PAIRS);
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
