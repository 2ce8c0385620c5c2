//! The results of a row, saved in a file.

use crate::Options;
use crate::programs::Programs;
use anyhow::{Context as _, Result};
use runner::shell;
use serde_json::{Value, json};
use std::fs;
use std::path::PathBuf;

/// The results of one row.
#[derive(Clone, Debug)]
pub struct Results {
    file: PathBuf,
    key: Key,
    /// The rate, if the row has an open load.
    pub rate: Option<Rate>,
    /// The JSON output of the load generator for each pair: Quorate, then etcd.
    pub pairs: Vec<[Value; 2]>,
}

/// The rate of an open load, with the measurements on which it is based.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Rate {
    pub rate: f64,
    /// The highest rate that etcd sustains in an open load.
    pub sustained: f64,
    /// The throughput of etcd with a closed load.
    pub closed: f64,
}

impl Rate {
    fn json(self) -> Value {
        json!({"rate": self.rate, "kept": self.sustained, "closed": self.closed})
    }

    fn read(json: &Value) -> Option<Self> {
        let number = |name: &str| json[name].as_f64();
        Some(Self { rate: number("rate")?, sustained: number("kept")?, closed: number("closed")? })
    }
}

/// The conditions of a measurement. Results with different conditions are not combined.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Key {
    /// The names and hashes of both servers.
    pub programs: [[String; 2]; 2],
    /// The hash of the load generator.
    load_generator: String,
    /// The definition of the row.
    load: String,
    pub seconds: u32,
}

impl Key {
    pub fn new(programs: &Programs, options: &Options, load: String) -> Self {
        let [quorate, etcd, load_generator] = programs.hashes.clone();
        Self {
            programs: [
                [programs.quorate.name.clone(), quorate],
                [programs.etcd.name.clone(), etcd],
            ],
            load_generator,
            load,
            seconds: options.seconds,
        }
    }

    fn json(&self) -> Value {
        json!({"programs": self.programs, "tool": self.load_generator, "load": self.load, "seconds": self.seconds})
    }
}

impl Results {
    /// Loads earlier results with the same key if `resume` is set. Otherwise, the results are empty.
    pub fn load(file: PathBuf, key: Key, resume: bool) -> Result<Self> {
        let mut results = Self { file, key, rate: None, pairs: Vec::new() };
        if !resume || !results.file.exists() {
            return Ok(results);
        }
        let saved: Value = serde_json::from_str(&fs::read_to_string(&results.file)?)
            .with_context(|| format!("{} is damaged: remove it", results.file.display()))?;
        if saved["key"] != results.key.json() {
            return Ok(results);
        }
        results.set(&saved);
        Ok(results)
    }

    fn set(&mut self, saved: &Value) {
        self.rate = Rate::read(&saved["rate"]);
        for pair in saved["pairs"].as_array().into_iter().flatten() {
            self.pairs.push([pair[0].clone(), pair[1].clone()]);
        }
    }

    /// Saves the results.
    pub fn save(&self) -> Result<()> {
        fs::create_dir_all(self.file.parent().context("the file has no parent directory")?)?;
        let saved = json!({
            "key": self.key.json(),
            "heading": shell::heading()?,
            "rate": self.rate.map(Rate::json),
            "pairs": self.pairs,
        });
        fs::write(&self.file, serde_json::to_string_pretty(&saved)?)
            .with_context(|| format!("writing {}", self.file.display()))
    }

    /// Returns the names of both servers.
    pub fn names(&self) -> [&str; 2] {
        [&self.key.programs[0][0], &self.key.programs[1][0]]
    }

    pub fn seconds(&self) -> u32 {
        self.key.seconds
    }

    /// Returns a figure of both servers for every pair.
    pub fn figures(&self, pointer: &str) -> Result<Vec<[f64; 2]>> {
        self.pairs
            .iter()
            .map(|[quorate, etcd]| Ok([figure(quorate, pointer)?, figure(etcd, pointer)?]))
            .collect()
    }
}

/// Returns a number from the output of the load generator.
pub fn figure(json: &Value, pointer: &str) -> Result<f64> {
    let number = json.pointer(pointer).and_then(Value::as_f64);
    number.with_context(|| format!("the output of the load generator has no {pointer}"))
}

/// Returns the number of failed operations, and one of the errors.
pub fn errors(json: &Value) -> Option<(u64, String)> {
    let reports = json["reports"].as_array().into_iter().flatten();
    let errors = reports.filter_map(|report| report["errors"].as_object()).flatten();
    let errors = errors.map(|(error, count)| (count.as_u64().unwrap_or_default(), error.clone()));
    errors.reduce(|(sum, error), (count, _)| (sum + count, error))
}

/// Returns the median.
pub fn median(figures: &[f64]) -> f64 {
    let mut sorted = figures.to_vec();
    sorted.sort_by(f64::total_cmp);
    let (low, high) = (sorted.len().saturating_sub(1) / 2, sorted.len() / 2);
    match (sorted.get(low), sorted.get(high)) {
        (Some(low), Some(high)) => f64::midpoint(*low, *high),
        _ => 0.0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_median_of_an_even_number_of_figures_is_between_two() {
        assert_eq!(median(&[3.0, 1.0, 2.0]), 2.0);
        assert_eq!(median(&[4.0, 1.0, 2.0, 3.0]), 2.5);
        assert_eq!(median(&[]), 0.0);
    }

    #[test]
    fn rates_are_saved_as_json() {
        let rate = Rate { rate: 5.0, sustained: 10.0, closed: 20.0 };
        assert_eq!(Rate::read(&rate.json()), Some(rate));
        assert_eq!(Rate::read(&json!(null)), None);
    }

    #[test]
    fn results_with_other_conditions_are_not_continued() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("put.json");
        let key = Key { seconds: 5, ..Key::default() };
        let saved = json!({"key": key.json(), "pairs": [[1, 2]]});
        fs::write(&file, saved.to_string()).unwrap();
        let pairs =
            |key: Key, resume| Results::load(file.clone(), key, resume).unwrap().pairs.len();
        assert_eq!((pairs(key.clone(), true), pairs(key.clone(), false)), (1, 0));
        assert_eq!(pairs(Key { seconds: 6, ..key.clone() }, true), 0);
        assert_eq!(pairs(Key { load: "put".into(), ..key.clone() }, true), 0);
        fs::write(&file, "{").unwrap();
        assert!(Results::load(file, key, true).is_err());
    }

    #[test]
    fn errors_are_added_up() {
        let json = json!({"reports": [{"errors": {"a": 2}}, {"errors": {}}, {"errors": {"b": 3}}]});
        assert_eq!(errors(&json).unwrap().0, 5);
        assert_eq!(errors(&json!({"reports": [{"errors": {}}]})), None);
        assert!(figure(&json, "/x").is_err());
    }
}
