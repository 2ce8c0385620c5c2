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
mod server;
mod slow;
mod steal_time;
mod surroundings;
mod sustained_rate;
mod table;

use crate::{root, shell};
use anyhow::{Result, bail, ensure};
use programs::Programs;
use results::{Key, Results};
use rows::{ROWS, Row};
#[cfg(test)]
pub(crate) use server::Addresses;
use std::path::PathBuf;

/// The options of the comparison.
#[derive(Clone, Debug, clap::Args)]
pub struct Options {
    /// Compare Quorate with this program; only etcd is supported
    #[arg(long, value_parser = ["etcd"])]
    pub beside: Option<String>,
    /// Pairs of runs for each row [default: 5; for the surroundings: 1, and 3 after a miss]
    #[arg(long, requires = "beside")]
    pub pairs: Option<usize>,
    /// Duration of the measurement in each run, in seconds
    #[arg(long, default_value_t = 5, requires = "beside")]
    pub seconds: u32,
    /// Continue an earlier run with the same programs
    #[arg(long, requires = "beside")]
    pub resume: bool,
    /// Folder for the results
    #[arg(long, default_value = "target/beside", requires = "beside")]
    pub results: PathBuf,
    /// Another program instead of Quorate
    #[arg(long = "ours", requires = "beside")]
    pub quorate: Option<PathBuf>,
    /// Another program instead of etcd
    #[arg(long = "theirs", requires = "beside")]
    pub etcd: Option<PathBuf>,
}

const PAIRS: usize = 5;

/// The number of runs with the empty server.
const EMPTY_SERVER_RUNS: usize = 3;

/// Runs the rows of a group, a single row, or all rows.
pub fn run(name: Option<&str>, options: &Options) -> Result<()> {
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
    let key = Key::new(programs, options);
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
    let empty_server_runs = if row.with_empty_server { pairs.min(EMPTY_SERVER_RUNS) } else { 0 };
    while results.empty_server_runs.len() < empty_server_runs {
        let output = run::once(row, &programs.empty, programs, options.seconds, rate)?;
        results.empty_server_runs.push(output);
        results.save()?;
    }
    Ok(results)
}

/// Returns the file with the results of a row.
fn results_file(row: &str, options: &Options) -> PathBuf {
    root().join(&options.results).join(format!("{row}.json"))
}
