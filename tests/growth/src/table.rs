//! [`Table`]: the medians of all rows, and whether they meet the goals.

use crate::FACTOR;
use crate::lab::Side;
use crate::row::Cost;
use crate::scenes::Scene;
use anyhow::Result;
use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

/// The goal for our time, divided by etcd's.
const RATIO_MAX: f64 = 0.5;

/// The goal for the growth of a cost, divided by that of its job.
const GROWTH_MAX: f64 = 3.0;

#[derive(Default)]
pub struct Table {
    lines: Vec<Line>,
    pub failures: Vec<String>,
    /// etcd gives up on some large rows on a slow machine. They have no ratio.
    errors_of_etcd: Vec<String>,
}

#[derive(Default)]
struct Line {
    scene: &'static str,
    name: String,
    size: String,
    is_linear: bool,
    is_latency: bool,
    /// The results of all runs, by the side and by whether the size is the larger one.
    times: BTreeMap<(Side, bool), Vec<Duration>>,
    /// The rise of the memory at the larger size.
    mib: BTreeMap<Side, u64>,
}

fn median<T: Copy + PartialOrd>(mut values: Vec<T>) -> Option<T> {
    values.sort_by(|one, other| one.partial_cmp(other).expect("the values are numbers"));
    values.get(values.len() / 2).copied()
}

impl Line {
    fn time(&self, side: Side, is_large: bool) -> Option<Duration> {
        median(self.times.get(&(side, is_large))?.clone())
    }

    /// Returns our processor time, divided by etcd's.
    fn ratio(&self) -> Option<f64> {
        let etcd = self.time(Side::Etcd, true).filter(|_| !self.is_latency)?;
        Some(self.time(Side::Ours, true)?.div_duration_f64(etcd))
    }

    /// Returns the growth of our cost, divided by that of the job.
    fn growth(&self) -> Option<f64> {
        let growth = self.time(Side::Ours, true)?.div_duration_f64(self.time(Side::Ours, false)?);
        Some(if self.is_linear { growth / FACTOR as f64 } else { growth })
    }

    fn is_costly(&self) -> bool {
        self.ratio().is_some_and(|ratio| ratio > RATIO_MAX)
    }

    fn grows(&self) -> bool {
        self.growth().is_some_and(|growth| growth > GROWTH_MAX)
    }
}

impl Table {
    /// Adds one run of a scene. `result` is an error if its preparation has failed.
    pub fn add(
        &mut self,
        scene: &Scene,
        (side, is_large): (Side, bool),
        large_size: usize,
        costs: Vec<Cost>,
        result: Result<()>,
    ) {
        let errors = if side == Side::Ours { &mut self.failures } else { &mut self.errors_of_etcd };
        errors.extend(result.err().map(|error| format!("{}: {error:#}", scene.name)));
        for Cost { name, is_linear, is_latency, time, mib } in costs {
            let known =
                self.lines.iter().position(|line| line.scene == scene.name && line.name == name);
            let position = known.unwrap_or_else(|| {
                let size = format!("{large_size} {}", scene.unit);
                self.lines.push(Line {
                    scene: scene.name,
                    name,
                    size,
                    is_linear,
                    is_latency,
                    ..Line::default()
                });
                self.lines.len() - 1
            });
            let line = &mut self.lines[position];
            match time {
                Ok(time) => line.times.entry((side, is_large)).or_default().push(time),
                Err(error) => errors.push(format!("{}/{}: {error:#}", scene.name, line.name)),
            }
            if is_large {
                line.mib.insert(side, mib);
            }
        }
    }

    pub fn has_miss(&self, scene: &str) -> bool {
        self.lines.iter().any(|line| line.scene == scene && (line.is_costly() || line.grows()))
    }
}

fn cell(value: Option<impl fmt::Debug>, digits: usize) -> String {
    value.map(|value| format!("{value:.digits$?}")).unwrap_or_default()
}

impl fmt::Display for Table {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let headings = "| row | larger size | ours, usual | ours | etcd, usual | etcd | ours / etcd \
            | growth / job's | MiB | MiB, etcd | misses |";
        writeln!(out, "{headings}\n|{}", "---|".repeat(11))?;
        for line in &self.lines {
            let mut cells = vec![format!("{}/{}", line.scene, line.name), line.size.clone()];
            for side in [Side::Ours, Side::Etcd] {
                cells.extend([false, true].map(|is_large| cell(line.time(side, is_large), 1)));
            }
            cells.extend([cell(line.ratio(), 2), cell(line.growth(), 1)]);
            cells.extend([Side::Ours, Side::Etcd].map(|side| cell(line.mib.get(&side), 0)));
            let misses = [line.is_costly().then_some("COSTLY"), line.grows().then_some("GROWS")];
            cells.push(Vec::from_iter(misses.into_iter().flatten()).join(" "));
            writeln!(out, "| {} |", cells.join(" | "))?;
        }
        for error in &self.errors_of_etcd {
            writeln!(out, "\netcd has failed in {error}")?;
        }
        let ratios = Vec::from_iter(self.lines.iter().filter_map(Line::ratio));
        let count =
            |misses: fn(&Line) -> bool| self.lines.iter().filter(|line| misses(line)).count();
        write!(
            out,
            "\nRows: {}. Rows that grow too fast: {}.",
            self.lines.len(),
            count(Line::grows)
        )?;
        match median(ratios.clone()) {
            Some(median) => write!(
                out,
                " Rows beside etcd: {}, with a median of {median:.2} of its time. Above half of it: {}.",
                ratios.len(),
                count(Line::is_costly)
            ),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn medians_decide_whether_a_row_misses_its_goals() {
        let (scene, mut table) = (&crate::scenes::all()[0], Table::default());
        let mut add = |name: &str, is_linear, key, millis| {
            let time = Ok(Duration::from_millis(millis));
            let cost = Cost { name: name.to_owned(), is_linear, is_latency: false, time, mib: 0 };
            table.add(scene, key, 10, vec![cost], Ok(()));
        };
        for (name, is_linear, etcd_millis) in [("good", true, 40), ("bad", false, 39)] {
            add(name, is_linear, (Side::Ours, false), 2);
            add(name, is_linear, (Side::Etcd, true), etcd_millis);
            [500, 20, 19]
                .into_iter()
                .for_each(|millis| add(name, is_linear, (Side::Ours, true), millis));
        }
        let text = table.to_string();
        assert!(text.contains("| 2.0ms | 20.0ms |  | 40.0ms | 0.50 | 1.0 | 0 | 0 |  |"), "{text}");
        assert!(text.contains("| 0.51 | 10.0 | 0 | 0 | COSTLY GROWS |"), "{text}");
        assert!(table.has_miss(scene.name) && !table.has_miss("other"));
    }

    #[test]
    fn only_our_errors_are_failures() {
        let (scene, mut table) = (&crate::scenes::all()[0], Table::default());
        for (side, text) in [(Side::Ours, "wrong"), (Side::Etcd, "timed out")] {
            table.add(scene, (side, true), 10, Vec::new(), Err(anyhow::anyhow!(text)));
        }
        assert_eq!(table.failures, ["index: wrong"]);
        assert!(table.to_string().contains("etcd has failed in index: timed out"));
    }
}
