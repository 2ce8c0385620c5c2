//! Saves the published comparisons with their conditions. `cargo xtask picture` generates the pages from that file.

use crate::programs::{BUILD, Programs};
use crate::published::{COMPARISONS, Comparison, GROUP};
use crate::results::{self, Results, median};
use crate::{Options, results_file, table};
use anyhow::{Context as _, Result, ensure};
use runner::{root, shell};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fs;

const PUBLISHED_FILE: &str = "docs/benchmarks.json";

/// Writes the summary into the manual with `--publish`, and otherwise into the folder of the results.
pub fn write(
    results: &BTreeMap<&str, Results>,
    commit: &str,
    programs: &Programs,
    options: &Options,
) -> Result<()> {
    let comparisons = COMPARISONS.iter().map(|comparison| {
        summarize(comparison, &results[comparison.row]).context(comparison.title)
    });
    let build = match &options.quorate {
        Some(_) if options.publish => "cargo xtask release".to_owned(),
        Some(path) => path.display().to_string(),
        None => format!("cargo {}", BUILD.join(" ")),
    };
    let runs = results.values().flat_map(|row| row.pairs.iter().flatten());
    let stolen = Vec::from_iter(runs.filter_map(|run| run["stolen"].as_f64()));
    let summary = json!({
        "commit": commit,
        "date": output("date -u +%Y-%m-%d")?,
        "machine": machine()?,
        "build": build,
        "compiler": output("rustc --version")?,
        "etcd": programs.etcd.name,
        "seconds": options.seconds,
        "steal_percent": round(median(&stolen) * 100.0),
        "comparisons": comparisons.collect::<Result<Vec<_>>>()?,
    });
    let file =
        if options.publish { root().join(PUBLISHED_FILE) } else { results_file(GROUP, options) };
    fs::write(&file, format!("{summary:#}\n")).with_context(|| file.display().to_string())?;
    println!("Saved {}", file.display());
    if options.publish {
        shell::run(shell::cargo(&["xtask", "picture"]))?;
    }
    Ok(())
}

/// Returns the medians and failed requests of Quorate and etcd, and the ratio of each pair.
fn summarize(comparison: &Comparison, results: &Results) -> Result<Value> {
    let Comparison { section, row, figure, title } = comparison;
    let pairs = results.figures(figure.pointer)?;
    // A run without a successful request reports a latency of 0, and all of its costs as those of one request.
    let has_requests = results.pairs.iter().flatten().all(|run| run["cost"]["operations"] != 0);
    ensure!(
        has_requests && !pairs.is_empty() && pairs.iter().flatten().all(|value| *value > 0.0),
        "a run has measured nothing: run the row {row} again, and then continue with --resume"
    );
    let medians = [0, 1].map(|server| {
        round(median(&Vec::from_iter(pairs.iter().map(|pair| pair[server]))) / figure.divisor)
    });
    let failed = [0, 1].map(|server| {
        let errors = results.pairs.iter().filter_map(|pair| results::errors(&pair[server]));
        errors.map(|(count, _)| count).sum::<u64>()
    });
    let ratios = Vec::from_iter(table::ratios(&pairs).into_iter().map(round));
    Ok(json!({
        "section": section, "row": row, "title": title, "unit": figure.unit,
        "medians": medians, "ratios": ratios, "failed": failed,
    }))
}

fn round(value: f64) -> f64 {
    (value * 1e4).round() / 1e4
}

fn machine() -> Result<String> {
    let field = |file: &str, name: &str| {
        let text = fs::read_to_string(file).ok()?;
        let (_, value) = text.lines().find(|line| line.starts_with(name))?.split_once(':')?;
        Some(value.trim().trim_end_matches(" kB").to_owned())
    };
    let memory_kib: f64 =
        field("/proc/meminfo", "MemTotal").context("reading /proc/meminfo")?.parse()?;
    Ok(format!(
        "{} cores ({}), {:.0} GiB of memory, {}, {}",
        std::thread::available_parallelism()?,
        field("/proc/cpuinfo", "model name").as_deref().unwrap_or("unknown model"),
        memory_kib / f64::from(1 << 20),
        output("uname -sm")?,
        output("df --output=fstype target")?.lines().last().unwrap_or_default(),
    ))
}

fn output(command: &str) -> Result<String> {
    let words = Vec::from_iter(command.split(' '));
    shell::read(shell::command(words[0], &words[1..]))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::figures::P99;
    use crate::results::Key;

    #[test]
    fn every_comparison_has_a_row() {
        for comparison in COMPARISONS {
            assert!(crate::rows::all().any(|row| row.name == comparison.row), "{comparison:?}");
        }
    }

    #[test]
    fn a_summary_needs_a_figure_from_every_run() {
        let comparison = Comparison { section: "", row: "", figure: P99, title: "" };
        let run = |ms: u32| json!({"reports": [{"latency_us": {"p99": ms * 1000}, "errors": {"timeout": ms / 8}}]});
        let mut results = Results::load("".into(), Key::default(), false).unwrap();
        assert!(summarize(&comparison, &results).is_err());
        results.pairs = [[1, 4], [6, 3], [2, 8]].map(|pair| pair.map(run)).into();
        let summary = summarize(&comparison, &results).unwrap();
        assert_eq!(summary["medians"], json!([2.0, 4.0]));
        assert_eq!(summary["ratios"], json!([0.25, 2.0, 0.25]));
        assert_eq!(summary["failed"], json!([0, 1]));
        let mut late = run(1);
        late["cost"] = json!({"operations": 0});
        for incomplete in [run(0), json!({}), late] {
            results.pairs[2][0] = incomplete;
            assert!(summarize(&comparison, &results).is_err());
        }
    }
}
