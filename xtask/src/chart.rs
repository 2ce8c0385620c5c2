//! `picture`: generates the table, the picture and the README's figures from the saved comparisons with etcd.
//!
//! `bench --beside etcd --publish` saves them. A page marks generated text with `<!-- figure NAME -->` and
//! `<!-- end -->`. The name is `table`, `conditions`, or a row, which stands for its first comparison. With
//! `factor` before the row, it stands for etcd's figure as a multiple of Quorate's.

mod picture;

use crate::root;
use anyhow::{Context as _, Result, ensure};
use serde::Deserialize;
use std::fmt::Write as _;
use std::fs;
use std::path::Path;

pub const RESULTS: &str = "docs/benchmarks.json";
const PICTURE: &str = "docs/beside-etcd.svg";
const PAGES: [&str; 2] = ["README.md", "docs/benchmarks.md"];
const START: &str = "<!-- figure ";
const END: &str = "<!-- end -->";

/// Writes the picture and the pages.
pub fn run() -> Result<()> {
    write(&root())
}

fn write(root: &Path) -> Result<()> {
    for (path, text) in generate(root)? {
        fs::write(root.join(path), text).with_context(|| format!("writing {path}"))?;
    }
    Ok(())
}

/// Fails if the picture or a page differs from the saved results.
pub fn check(root: &Path) -> Result<()> {
    for (path, text) in generate(root)? {
        let present = fs::read_to_string(root.join(path)).unwrap_or_default();
        ensure!(present == text, "{path} differs from the results: run `cargo xtask picture`");
    }
    Ok(())
}

/// Returns the path and the content of each file with figures.
fn generate(root: &Path) -> Result<Vec<(&'static str, String)>> {
    let saved = fs::read_to_string(root.join(RESULTS)).with_context(|| {
        format!("reading {RESULTS}, which `cargo xtask bench --beside etcd --publish` writes")
    })?;
    let results: Results = serde_json::from_str(&saved).context(RESULTS)?;
    let mut files = vec![(PICTURE, picture::draw(&results)?)];
    for path in PAGES {
        let page = fs::read_to_string(root.join(path)).context(path)?;
        files.push((path, results.fill(&page).context(path)?));
    }
    Ok(files)
}

#[derive(Deserialize)]
struct Results {
    commit: String,
    date: String,
    machine: String,
    build: String,
    compiler: String,
    etcd: String,
    seconds: u32,
    steal_percent: f64,
    comparisons: Vec<Comparison>,
}

impl Results {
    fn sections(&self) -> impl Iterator<Item = &[Comparison]> {
        self.comparisons.chunk_by(|a, b| a.section == b.section)
    }

    /// Replaces the marked parts of a page.
    fn fill(&self, page: &str) -> Result<String> {
        ensure!(page.contains(START), "the page has no marked figure");
        let mut parts = page.split(START);
        let mut filled = parts.next().unwrap_or_default().to_owned();
        for part in parts {
            let (marked, rest) = part.split_once(END).context("a figure has no end marker")?;
            let (name, _) = marked.split_once(" -->").context("a marker is not closed")?;
            write!(filled, "{START}{name} -->{}{END}{rest}", self.text(name)?)?;
        }
        Ok(filled)
    }

    fn text(&self, name: &str) -> Result<String> {
        let Self { commit, etcd, machine, .. } = self;
        match name {
            "table" => self.table(),
            "conditions" => Ok(format!("commit `{commit}` and {etcd} on {machine}")),
            _ => match name.strip_prefix("factor ") {
                Some(row) => Ok(self.first_comparison(row)?.factor()),
                None => Ok(self.first_comparison(name)?.figures().join(" instead of ")),
            },
        }
    }

    fn first_comparison(&self, row: &str) -> Result<&Comparison> {
        let comparison = self.comparisons.iter().find(|comparison| comparison.row == row);
        comparison.with_context(|| format!("{row} is not published"))
    }

    fn table(&self) -> Result<String> {
        let Self { date, build, compiler, etcd, seconds, steal_percent, .. } = self;
        let mut table = format!(
            "\n\n| lower is better | Quorate | {etcd} | ratio | range of the pairs |\n|---|---:|---:|---:|---:|\n"
        );
        for section in self.sections() {
            writeln!(table, "| **{}** | | | | |", section[0].section)?;
            table.extend(section.iter().map(Comparison::table_line));
        }
        writeln!(
            table,
            "\nMeasured on {date}. Loads without a fixed size ran for {seconds} s, and the median steal time was \
             {steal_percent:.1} %.\nBuilt with `{build}` and {compiler}.\n"
        )?;
        Ok(table)
    }
}

/// A figure of both servers. Arrays have Quorate first.
#[derive(Deserialize)]
struct Comparison {
    section: String,
    row: String,
    title: String,
    unit: String,
    medians: [f64; 2],
    /// The ratio in each pair of runs.
    ratios: Vec<f64>,
    /// The failed requests of all runs.
    failed: [u64; 2],
}

impl Comparison {
    fn ratio(&self) -> f64 {
        self.medians[0] / self.medians[1]
    }

    /// Returns etcd's figure as a multiple of Quorate's. It is rounded down, so that it promises no more than was
    /// measured.
    fn factor(&self) -> String {
        match self.medians[1] / self.medians[0] {
            factor @ ..10.0 => format!("{:.1} times", (factor * 10.0).floor() / 10.0),
            factor => format!("{} times", factor.floor()),
        }
    }

    fn figures(&self) -> [String; 2] {
        self.medians.map(|median| format!("{} {}", number(median), self.unit))
    }

    fn table_line(&self) -> String {
        let figures = self.figures();
        let [quorate, etcd] = [0, 1].map(|server| match self.failed[server] {
            0 => figures[server].clone(),
            failed => format!("{} ({failed} failed)", figures[server]),
        });
        let bold = if self.ratio() > 1.0 { "**" } else { "" };
        let ratio = number(self.ratio());
        let lowest = number(self.ratios.iter().copied().fold(f64::INFINITY, f64::min));
        let highest = number(self.ratios.iter().copied().fold(0.0, f64::max));
        format!(
            "| {} | {quorate} | {etcd} | {bold}{ratio}{bold} | {lowest} to {highest} |\n",
            self.title
        )
    }
}

fn number(value: f64) -> String {
    match value {
        ..0.01 => format!("{value:.4}"),
        0.01..10.0 => format!("{value:.2}"),
        10.0..100.0 => format!("{value:.1}"),
        _ => {
            let mut digits = format!("{value:.0}");
            for position in (1..digits.len().saturating_sub(2)).rev().step_by(3) {
                digits.insert(position, ',');
            }
            digits
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SAVED: &str = r#"{"commit": "abc", "date": "", "machine": "2 cores", "build": "", "compiler": "",
        "etcd": "etcd 3", "seconds": 5, "steal_percent": 0, "comparisons": [
        {"section": "s", "row": "a", "title": "a & b", "unit": "ms", "medians": [1.5, 1000], "ratios": [1], "failed": [0, 0]},
        {"section": "s", "row": "c", "title": "c", "unit": "MiB", "medians": [5, 2], "ratios": [3, 2], "failed": [0, 7]}]}"#;

    fn results() -> Results {
        serde_json::from_str(SAVED).unwrap()
    }

    fn marked(name: &str, text: &str) -> String {
        format!("Before {START}{name} -->{text}{END} after.\n")
    }

    #[test]
    fn only_marked_text_is_replaced() {
        let page = marked("a", "old") + &marked("conditions", "");
        let expected = marked("a", "1.50 ms instead of 1,000 ms")
            + &marked("conditions", "commit `abc` and etcd 3 on 2 cores");
        assert_eq!(results().fill(&page).unwrap(), expected);
        for invalid in [String::new(), marked("unknown", ""), page.replacen(END, "", 1)] {
            assert!(results().fill(&invalid).is_err(), "{invalid}");
        }
    }

    #[test]
    fn a_factor_is_rounded_down() {
        let mut results = results();
        for (medians, text) in
            [([1.5, 1000.0], "666 times"), ([100.0, 299.0], "2.9 times"), ([5.0, 2.0], "0.4 times")]
        {
            results.comparisons[0].medians = medians;
            assert_eq!(results.fill(&marked("factor a", "")).unwrap(), marked("factor a", text));
        }
        assert!(results.fill(&marked("factor unknown", "")).is_err());
    }

    #[test]
    fn an_edit_of_any_file_fails_the_check() {
        let folder = tempfile::tempdir().unwrap();
        let root = folder.path();
        fs::create_dir(root.join("docs")).unwrap();
        fs::write(root.join(PAGES[0]), marked("a", "")).unwrap();
        fs::write(root.join(PAGES[1]), marked("table", "")).unwrap();
        fs::write(root.join(RESULTS), SAVED.replace("1.5", "x")).unwrap();
        assert!(write(root).is_err());
        fs::write(root.join(RESULTS), SAVED).unwrap();
        for path in [PAGES[0], PAGES[1], PICTURE, RESULTS].map(|path| root.join(path)) {
            write(root).unwrap();
            check(root).unwrap();
            fs::write(&path, fs::read_to_string(&path).unwrap().replace("1.5", "1.4")).unwrap();
            assert!(check(root).is_err(), "{}", path.display());
        }
    }

    #[test]
    fn the_table_shows_worse_figures_and_failed_requests() {
        let line = "| c | 5.00 MiB | 2.00 MiB (7 failed) | **2.50** | 2.00 to 3.00 |\n";
        assert!(results().table().unwrap().contains(line));
        assert_eq!(
            [0.0015, 12.34, 999.0, 1_234_567.0].map(number),
            ["0.0015", "12.3", "999", "1,234,567"]
        );
    }

    #[test]
    fn figures_above_etcds_have_another_colour() {
        let chart = picture::draw(&results()).unwrap();
        assert_eq!(chart.matches("class=\"worse\"").count(), 1);
        assert!(chart.contains("width=\"336.0\"") && chart.contains("width=\"2.0\""));
        assert!(chart.contains("a &amp; b") && chart.contains("1,000 ms"));
    }
}
