//! The report of a run: its verdict, durations, and the figures that tests have noted with `testkit::figures::note`.

use crate::declarations::Load;
use anyhow::{Result, ensure};
use std::cmp::Reverse;
use std::path::Path;
use std::time::Duration;
use std::{fmt, fs};

/// A test that has ended.
#[derive(Debug)]
pub struct Finished {
    /// The package and the name, as arguments of `./test`.
    pub label: String,
    pub load: Load,
    pub duration: Duration,
    pub processor_time: Duration,
    pub outcome: Outcome,
}

#[derive(Debug, PartialEq)]
pub enum Outcome {
    Passed,
    /// The test has left out some or all of its checks, for this reason.
    Skipped(String),
    /// The test has failed with this output.
    Failed(String),
}

impl fmt::Display for Finished {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [elapsed, used] = [self.duration, self.processor_time].map(|time| time.as_secs_f64());
        let load = match self.load {
            Load::Measured(percent) => format!("{percent}%"),
            load => format!("{load:?}").to_lowercase(),
        };
        write!(f, "{elapsed:7.2} s {used:7.2} s  {load:7}  {}", self.label)
    }
}

/// Writes the times of all tests, slowest first, and their figures into files in `target`.
pub fn write_files(tests: &mut [Finished], target: &Path) -> Result<()> {
    tests.sort_by_key(|test| Reverse(test.duration));
    let times = target.join("test-times.txt");
    fs::write(&times, String::from_iter(tests.iter().map(|test| test.to_string() + "\n")))?;
    let figures = target.join("test-figures.txt");
    fs::write(&figures, read_figures(&target.join("figures"))?.join("\n") + "\n")?;
    println!("times: {}\nfigures: {}", times.display(), figures.display());
    Ok(())
}

/// Returns the failed and the skipped tests, and a last line with the counts. It is an error if a test has failed.
pub fn verdict(tests: &[Finished], duration: Duration) -> Result<String> {
    let mut failed = Vec::new();
    let mut skipped = Vec::new();
    for Finished { label, outcome, .. } in tests {
        match outcome {
            Outcome::Passed => {}
            Outcome::Skipped(reason) => {
                skipped.push(format!("skipped: ./test {label}: {reason}\n"))
            }
            Outcome::Failed(output) => {
                failed.push(format!("./test {label}\n{}\n", failure_summary(output)))
            }
        }
    }
    let counts = format!(
        "{} passed, {} failed, {} skipped in {}",
        tests.len() - failed.len() - skipped.len(),
        failed.len(),
        skipped.len(),
        crate::shell::minutes_and_seconds(duration)
    );
    let skipped = skipped.concat();
    ensure!(
        failed.is_empty(),
        "these tests failed:\n\n{}{skipped}FAILED: {counts}",
        failed.concat()
    );
    Ok(format!("{skipped}ok: {counts}"))
}

/// Returns the lines of a test program's output that name the failed and unfinished tests, and the panics. The final
/// error repeats them, because CI systems often show only the end of a log.
fn failure_summary(output: &str) -> String {
    const LINES_PER_PANIC: usize = 8;
    const LINE_CHARACTERS_MAX: usize = 300;
    let mut summary = String::new();
    let mut remaining_panic_lines = 0;
    for line in output.lines() {
        if line.starts_with("thread ") && line.contains(" panicked at ") {
            remaining_panic_lines = LINES_PER_PANIC;
        } else if line.starts_with("stack backtrace:") || line.starts_with("failures:") {
            remaining_panic_lines = 0;
        }
        let slow_test = line.split_once(" has been running for over ").map(|(test, _)| test);
        let is_unfinished = slow_test.is_some_and(|test| !output.contains(&format!("{test} ... ")));
        if remaining_panic_lines > 0
            || is_unfinished
            || line.starts_with("error: ")
            || line.ends_with("... FAILED")
        {
            summary.extend(line.chars().take(LINE_CHARACTERS_MAX).chain(['\n']));
        }
        remaining_panic_lines = remaining_panic_lines.saturating_sub(1);
    }
    summary
}

/// Returns the figures in `folder`, one per line and sorted by file name. The folder is missing if no test has noted a
/// figure.
fn read_figures(folder: &Path) -> Result<Vec<String>> {
    if !folder.exists() {
        return Ok(Vec::new());
    }
    let mut files = Vec::new();
    for entry in fs::read_dir(folder)? {
        files.push(entry?.path());
    }
    files.sort();
    files.iter().map(|file| Ok(fs::read_to_string(file)?.trim_end().replace('\n', "; "))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_summary_has_failed_tests_and_their_panics() {
        let (failed, panic) =
            ("test b ... FAILED\n", "thread 'b' (7) panicked at b.rs:1:1:\nno leader\n");
        let output =
            format!("test a ... ok\n{failed}\nfailures:\nlog\n{panic}stack backtrace:\n   0: b\n");
        assert_eq!(failure_summary(&output), format!("{failed}{panic}"));
    }

    #[test]
    fn the_summary_has_the_tests_that_hang() {
        let [a, b] =
            ["a", "b"].map(|name| format!("test {name} has been running for over 60 seconds\n"));
        assert_eq!(
            failure_summary(&format!("{a}{b}test a ... ok\nerror: x hangs\n")),
            b + "error: x hangs\n"
        );
    }

    #[test]
    fn figures_are_sorted_with_one_line_each() {
        let folder = tempfile::tempdir().unwrap();
        fs::write(folder.path().join("b"), "b: 2\nmore\n").unwrap();
        fs::write(folder.path().join("a"), "a: 1\n").unwrap();
        assert_eq!(read_figures(folder.path()).unwrap(), ["a: 1", "b: 2; more"]);
        assert!(read_figures(&folder.path().join("none")).unwrap().is_empty());
    }
}
