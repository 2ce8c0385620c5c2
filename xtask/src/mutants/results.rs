//! Saves the result for each mutant, and formats the results as tables.

use super::listing::Mutant;
use anyhow::{Context, Result};
use std::collections::HashMap;
use std::fmt::Write as _;
use std::fs::{self, File, OpenOptions};
use std::io::Write as _;
use std::path::Path;

/// The result for a mutant.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// A test failed.
    Caught,
    /// A test exceeded its time limit.
    TimedOut,
    /// The mutant does not compile, or is in a constant, which cannot change at run time.
    Unviable,
    /// All tests passed.
    Missed,
}

/// The names of the outcomes in the file.
const NAMES: [(Outcome, &str); 4] = [
    (Outcome::Caught, "caught"),
    (Outcome::TimedOut, "timed-out"),
    (Outcome::Unviable, "unviable"),
    (Outcome::Missed, "left"),
];

/// The file with the results. If it has several lines for a mutant, the last one is valid.
pub struct Results {
    file: File,
    /// The outcome and its details, by key.
    saved: HashMap<String, (Outcome, String)>,
}

impl Results {
    /// Reads the results of earlier runs.
    pub fn open(path: &Path) -> Result<Self> {
        let mut saved = HashMap::new();
        for line in fs::read_to_string(path).unwrap_or_default().lines() {
            let mut parts = line.splitn(3, '\t');
            let (Some(name), Some(key)) = (parts.next(), parts.next()) else { continue };
            if let Some((outcome, _)) = NAMES.iter().find(|(_, saved)| *saved == name) {
                let details = parts.next().unwrap_or_default().to_owned();
                saved.insert(key.to_owned(), (*outcome, details));
            }
        }
        if let Some(folder) = path.parent() {
            fs::create_dir_all(folder)?;
        }
        let file = OpenOptions::new().append(true).create(true).open(path);
        let file = file.with_context(|| format!("writing {}", path.display()))?;
        Ok(Self { file, saved })
    }

    pub fn outcome(&self, mutant: &Mutant) -> Option<Outcome> {
        self.saved.get(&mutant.key).map(|(outcome, _)| *outcome)
    }

    /// Returns the test that noticed a mutant, the compiler's error, or the number of tests that reach it.
    pub fn details(&self, mutant: &Mutant) -> &str {
        self.saved.get(&mutant.key).map_or("", |(_, details)| details)
    }

    /// Saves the result for a mutant.
    pub fn record(&mut self, mutant: &Mutant, outcome: Outcome, details: &str) -> Result<()> {
        self.saved.insert(mutant.key.clone(), (outcome, details.to_owned()));
        let name = NAMES.iter().find(|(saved, _)| *saved == outcome).map_or("", |(_, name)| name);
        self.file.write_all(format!("{name}\t{}\t{details}\n", mutant.key).as_bytes())?;
        Ok(())
    }

    /// Returns a table with a row for each crate, and the names of all mutants that no test noticed.
    pub fn table(&self, crates: &[&str], all: &[Mutant]) -> String {
        let mut table = format!(
            "{:10}{:>8}{:>8}{:>8}{:>11}{:>6}{:>10}\n",
            "crate", "mutants", "tried", "caught", "timed out", "left", "unviable"
        );
        let mut missed = String::new();
        for krate in crates {
            let mutants = all.iter().filter(|mutant| mutant.krate == *krate);
            let mut counts = [0; 4];
            let mut listed = 0;
            for mutant in mutants {
                listed += 1;
                let Some(outcome) = self.outcome(mutant) else { continue };
                counts[outcome as usize] += 1;
                if outcome == Outcome::Missed {
                    let _ = writeln!(missed, "left: {} ({})", mutant.name, self.details(mutant));
                }
            }
            let [caught, timed_out, unviable, missed_count] = counts;
            let tried = caught + timed_out + missed_count;
            let _ = writeln!(
                table,
                "{krate:10}{listed:>8}{tried:>8}{caught:>8}{timed_out:>11}{missed_count:>6}{unviable:>10}"
            );
        }
        table + &missed
    }

    /// Returns a table with a row for each crate with planted mistakes, and the mistakes that no test noticed with
    /// their effects.
    pub fn planted_table(&self, crates: &[&str], all: &[Mutant], rejected: &[String]) -> String {
        let mut table =
            format!("{:10}{:>8}{:>8}{:>13}\n", "crate", "planted", "noticed", "not noticed");
        let (mut missed, mut unviable) = (String::new(), String::new());
        let mut sums = [0; 3];
        let mut row = |name: &str, [planted, noticed, unnoticed]: [usize; 3]| {
            let _ = writeln!(table, "{name:10}{planted:>8}{noticed:>8}{unnoticed:>13}");
        };
        for krate in crates {
            let mut counts = [0; 3];
            for mutant in all.iter().filter(|mutant| mutant.krate == *krate) {
                let (name, effect, details) = (&mutant.name, &mutant.effect, self.details(mutant));
                match self.outcome(mutant) {
                    Some(Outcome::Caught | Outcome::TimedOut) => counts[1] += 1,
                    Some(Outcome::Missed) => {
                        counts[2] += 1;
                        let _ = writeln!(missed, "not noticed: {name}: {effect} ({details})");
                    }
                    Some(Outcome::Unviable) => {
                        let _ = writeln!(unviable, "does not compile: {name}: {details}");
                    }
                    None => {}
                }
            }
            counts[0] = counts[1] + counts[2];
            if counts[0] > 0 {
                row(krate, counts);
            }
            sums.iter_mut().zip(counts).for_each(|(sum, count)| *sum += count);
        }
        row("all", sums);
        for reason in rejected {
            let _ = writeln!(unviable, "cannot be inserted: {reason}");
        }
        table + &missed + &unviable
    }
}

#[cfg(test)]
mod tests {
    use super::super::listing::Genre;
    use super::*;

    #[test]
    fn planted_mistakes_are_listed_by_outcome() {
        let folder = tempfile::tempdir().unwrap();
        let mutant = |name: &str| Mutant {
            number: 0,
            name: name.into(),
            key: name.into(),
            krate: "wal".into(),
            file: String::new(),
            genre: Genre::Planted,
            start: (1, 1),
            end: (1, 1),
            replacement: String::new(),
            function: 0,
            effect: "An entry is lost.".into(),
        };
        let all = ["a", "b", "c", "d"].map(mutant);
        let mut results = Results::open(&folder.path().join("results")).unwrap();
        results.record(&all[0], Outcome::Missed, "3 tests reach it").unwrap();
        results.record(&all[0], Outcome::Caught, "wal/damage: bits").unwrap();
        results.record(&all[1], Outcome::Missed, "3 tests reach it").unwrap();
        results.record(&all[2], Outcome::Unviable, "mismatched types").unwrap();
        let results = Results::open(&folder.path().join("results")).unwrap();
        let table = results.planted_table(&["raft", "wal"], &all, &["e: no such file".into()]);
        let expected = "\
crate      planted noticed  not noticed
wal              2       1            1
all              2       1            1
not noticed: b: An entry is lost. (3 tests reach it)
does not compile: c: mismatched types
cannot be inserted: e: no such file
";
        assert_eq!(table, expected);
    }
}
