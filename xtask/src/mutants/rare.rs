//! Code that tests rarely reach, according to `cargo xtask coverage`. Mutants in this code are tried first.

use super::listing::Mutant;
use crate::{coverage, root};
use std::collections::{HashMap, HashSet};
use std::fs;
use std::path::PathBuf;

/// A line with a lower execution count is rare.
const COVERED_COUNT: u64 = 10;

/// Lines that run rarely or never, by the absolute path of their file.
#[derive(Debug, Default)]
pub struct Rare(HashMap<PathBuf, HashSet<usize>>);

impl Rare {
    /// Reads the last report. If it does not exist, no line is rare.
    pub fn read() -> Self {
        Self::parse(&fs::read_to_string(root().join(coverage::LINE_COUNTS)).unwrap_or_default())
    }

    /// Parses LCOV, in which `SF:<path>` is followed by `DA:<line>,<count>` for each line with code.
    fn parse(text: &str) -> Self {
        let rare_line = |line: &str| {
            let (number, count) = line.strip_prefix("DA:")?.split_once(',')?;
            (count.parse::<u64>().ok()? < COVERED_COUNT).then_some(number.parse::<usize>().ok()?)
        };
        let files = text.split("\nend_of_record").filter_map(|record| {
            let file = record.lines().find_map(|line| line.strip_prefix("SF:"))?;
            Some((root().join(file), record.lines().filter_map(rare_line).collect()))
        });
        Self(files.collect())
    }

    /// Returns true if a mutant is on a rare line.
    pub fn contains(&self, mutant: &Mutant) -> bool {
        self.0.get(&root().join(&mutant.file)).is_some_and(|lines| lines.contains(&mutant.start.0))
    }
}

#[cfg(test)]
mod tests {
    use super::super::listing::Genre;
    use super::*;

    #[test]
    fn mutants_on_listed_lines_are_rare() {
        let rare = Rare::parse(&format!(
            "SF:b.rs\nDA:9,7\nend_of_record\nSF:{}\nDA:3,0\nDA:5,9\nDA:6,10\nDA:8,1\nend_of_record\n",
            root().join("a.rs").display()
        ));
        let contains = |file: &str, line| {
            rare.contains(&Mutant {
                number: 0,
                name: String::new(),
                key: String::new(),
                krate: String::new(),
                file: file.into(),
                genre: Genre::FnValue,
                start: (line, 1),
                end: (line, 2),
                replacement: String::new(),
                function: 0,
                effect: String::new(),
            })
        };
        assert!(contains("a.rs", 3) && contains("a.rs", 5) && contains("a.rs", 8));
        assert!(!contains("a.rs", 6) && !contains("b.rs", 3) && !contains("c.rs", 3));
    }
}
