//! The committed times of earlier runs, from which the queue takes the order of the tests and their shares.
//!
//! The files in `tests/runner/times` have lines of `target/test-times.txt`. They are only estimates, so a line without a
//! test and a test without a line are no errors.

use crate::declarations::Load;
use anyhow::{Context as _, Result};
use std::collections::HashMap;
use std::fs;
use std::time::Duration;

/// The share of a test in percent of its average use. It is above 100, because servers work in bursts.
const SHARE_OF_USE: u128 = 110;

/// The smallest share in percent of a processor. It limits the number of clusters that start at the same time.
const SHARE_MIN: usize = 10;

/// The smallest share of a busy cluster test. Its load has peaks, and its time lacks detached processes, such as a browser's.
const BUSY_CLUSTER_SHARE_MIN: usize = 50;

/// The recorded times, by the labels of their tests.
#[derive(Debug, Default)]
pub struct Times(HashMap<String, Time>);

/// The times of a test at its small size.
#[derive(Debug, Clone, Copy)]
pub struct Time {
    pub elapsed: Duration,
    processor: Duration,
}

impl Times {
    /// Reads the committed files.
    pub fn read() -> Result<Self> {
        let mut text = String::new();
        for tier in ["short", "rest"] {
            let path = crate::root().join(format!("tests/runner/times/{tier}.txt"));
            text += &fs::read_to_string(&path)
                .with_context(|| format!("reading {}", path.display()))?;
        }
        Ok(Self::parse(&text))
    }

    pub fn parse(text: &str) -> Self {
        let parse_line = |line: &str| {
            let (figures, label) = line.split_at(line.find("-p ")?);
            let words = figures.split_whitespace();
            let mut times =
                words.filter_map(|word| Duration::try_from_secs_f64(word.parse().ok()?).ok());
            let time = Time { elapsed: times.next()?, processor: times.next()? };
            Some((label.to_owned(), time))
        };
        Self(text.lines().filter_map(parse_line).collect())
    }

    pub fn get(&self, label: &str) -> Option<Time> {
        self.0.get(label).copied()
    }
}

impl Time {
    /// Returns the share of a test whose manifest gives it the load `declared`.
    pub fn correct(self, declared: Load, is_cluster: bool) -> Load {
        let min = match declared {
            Load::Alone => return declared,
            Load::Busy if is_cluster => BUSY_CLUSTER_SHARE_MIN,
            _ => SHARE_MIN,
        };
        let percent = SHARE_OF_USE * self.processor.as_millis() / self.elapsed.as_millis().max(1);
        Load::Measured(usize::try_from(percent).unwrap_or(100).clamp(min, 100))
    }
}
