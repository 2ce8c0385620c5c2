//! `bench --beside etcd surroundings`: three members on slow links and disks, where Quorate must never be worse than etcd.

mod cells;
mod measure;
mod relay;

use super::programs::Programs;
use super::results::{self, Key, Results, median};
use super::{Options, results_file};
use anyhow::{Context as _, Result, ensure};
pub use cells::select;
use cells::{Cell, Load};
use measure::IS_ELECTED;
use process::Program;
use runner::shell;
use serde_json::Value;

/// The factor by which a rate or a median may be worse than etcd's.
const TOLERANCE: f64 = 0.1;
/// The most that a lone put may take, as a multiple of a round trip and a sync. It applies if the round trip is the larger.
const LONE_PUT_MAX: f64 = 1.2;
/// The pairs of runs for a cell whose first pair misses a target.
const SUSPECT_PAIRS: usize = 3;
/// Each of two members wins about half of the elections.
const ELECTIONS_MAX: usize = 20;

/// Prints a table with a line for each cell.
pub fn run(cells: &[Cell], options: &Options) -> Result<()> {
    let programs = Programs::find(options)?;
    println!("{}\n{}\n", shell::heading()?, programs.heading()?);
    println!(
        "| surroundings | load | at | per second | median, ms | slowest, ms | errors | pairs | misses |"
    );
    println!("|---|---|---|---:|---:|---:|---:|---:|---|");
    let mut missed = 0;
    for cell in cells {
        let file = results_file(&cell.names().join("-"), options);
        let mut results =
            Results::load(file, Key::new(&programs, options, format!("{cell:?}")), options.resume)?;
        add_pairs(cell, &mut results, options.pairs.unwrap_or(1), &programs)?;
        if options.pairs.is_none() && !summarize(cell, &results.pairs)?.1.is_empty() {
            add_pairs(cell, &mut results, SUSPECT_PAIRS, &programs)?;
        }
        let (figures, misses) = summarize(cell, &results.pairs)?;
        println!(
            "| {} | {figures} | {} | {} |",
            cell.names().join(" | "),
            results.pairs.len(),
            misses.join(", ")
        );
        missed += usize::from(!misses.is_empty());
    }
    println!("\nFigures are Quorate / etcd. {missed} of {} cells miss a target", cells.len());
    Ok(())
}

fn add_pairs(cell: &Cell, results: &mut Results, pairs: usize, programs: &Programs) -> Result<()> {
    while results.pairs.len() < pairs {
        let run = |program: &Program| {
            let figures = measure::once(cell, program, programs, results.seconds());
            figures.with_context(|| format!("{} on {}", cell.names().join(" "), program.name))
        };
        // A client of the next leader saves a round trip, so a pair needs the same result of the election.
        let (mut quorate, etcd) = (run(&programs.quorate)?, run(&programs.etcd)?);
        for attempt in 0.. {
            if quorate[IS_ELECTED] == etcd[IS_ELECTED] {
                break;
            }
            ensure!(attempt < ELECTIONS_MAX, "no election has ended like that of etcd");
            quorate = run(&programs.quorate)?;
        }
        results.pairs.push([quorate, etcd]);
        results.save()?;
    }
    Ok(())
}

/// Returns the medians over the pairs as columns of the table, and the targets that Quorate misses.
fn summarize(cell: &Cell, pairs: &[[Value; 2]]) -> Result<(String, Vec<&'static str>)> {
    let medians = |read: &dyn Fn(&Value) -> Result<f64>| -> Result<[f64; 2]> {
        let side =
            |side: usize| pairs.iter().map(|pair| read(&pair[side])).collect::<Result<Vec<_>>>();
        Ok([median(&side(0)?), median(&side(1)?)])
    };
    let figure =
        |pointer: &str, unit: f64| medians(&|json| Ok(results::figure(json, pointer)? / unit));
    let show = |[quorate, etcd]: [f64; 2]| format!("{quorate:.0} / {etcd:.0}");
    if matches!(cell.load, Load::Leases | Load::ManyLeases) {
        let survivors = figure("/survivors", 1.0)?;
        let misses = (survivors[0] < survivors[1]).then_some("survivors");
        return Ok((format!("{} survive | | |", show(survivors)), misses.into_iter().collect()));
    }
    let (rate, p50) =
        (figure("/reports/0/per_second", 1.0)?, figure("/reports/0/latency_us/p50", 1e3)?);
    let slowest = figure("/reports/0/latency_us/max", 1e3)?;
    let errors = medians(&|json| Ok(results::errors(json).map_or(0.0, |(count, _)| count as f64)))?;
    let is_far = cell.surroundings.round_trip > cell.surroundings.sync;
    let lone_put_max = LONE_PUT_MAX * cell.commit_time().as_secs_f64() * 1e3;
    let targets = [
        ("rate", rate[0] < rate[1] * (1.0 - TOLERANCE)),
        ("median", p50[0] > p50[1] * (1.0 + TOLERANCE)),
        ("errors", errors[0] > errors[1]),
        ("more than a commit", cell.load == Load::LonePut && is_far && p50[0] > lone_put_max),
    ];
    let show_exactly = |[quorate, etcd]: [f64; 2]| format!("{quorate:.1} / {etcd:.1}");
    let columns = [show_exactly(rate), show_exactly(p50), show(slowest), show(errors)];
    Ok((
        columns.join(" | "),
        targets.into_iter().filter_map(|(name, is_missed)| is_missed.then_some(name)).collect(),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn output(per_second: u32, p50_ms: u32, errors: u32) -> Value {
        let latency = json!({"p50": p50_ms * 1000, "max": 0});
        json!({"reports": [{"per_second": per_second, "latency_us": latency, "errors": {"timeout": errors}}]})
    }

    #[test]
    fn a_cell_misses_the_targets_in_which_quorate_is_worse() {
        let misses = |name, pairs: &[[Value; 2]]| summarize(&select(name)[0], pairs).unwrap().1;
        let (close, worse) =
            ([output(91, 43, 1), output(100, 40, 1)], [output(89, 45, 2), output(100, 40, 1)]);
        assert_eq!(
            misses("regions,reads", std::slice::from_ref(&worse)),
            ["rate", "median", "errors"]
        );
        assert_eq!(
            misses("regions,lone-put", std::slice::from_ref(&close)),
            ["more than a commit"]
        );
        assert_eq!(misses("regions,reads", &[worse, close.clone(), close]), [""; 0]);
        assert_eq!(
            misses("20000-leases", &[[json!({"survivors": 9}), json!({"survivors": 10})]]),
            ["survivors"]
        );
    }
}
