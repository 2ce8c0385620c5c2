//! The arguments of `./test`: a tier, or packages and tests in the syntax of `cargo test`.

use anyhow::{Context as _, Result, bail, ensure};
use std::path::PathBuf;

pub const USAGE: &str = "\
./test                    the short tier, which needs only Rust and a C compiler (also: --quick)
./test --rest             the tests that the short tier leaves out, at their small sizes, as in CI
./test --all              all tests at their full sizes; installs etcd and other programs
./test --clusters         only the packages of --all that start servers
./test --no-clusters      only the other packages
./test -p PACKAGE [NAME]  selected tests at their full sizes; accepts the arguments of `cargo test`
./test --server PATH ...  tests this program, except in the tests that need the debug build";

/// The options of `cargo test` that select targets, and have a value.
const NAMED_TARGETS: [&str; 4] = ["--test", "--bench", "--bin", "--example"];

/// The other options of `cargo test` that have a value.
const WITH_VALUE: [&str; 9] = [
    "--features",
    "-F",
    "--profile",
    "--jobs",
    "-j",
    "--target",
    "--target-dir",
    "--config",
    "--color",
];

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub enum Tier {
    Short,
    /// The tests that are neither in the short tier, nor only in the full one.
    Rest,
    #[default]
    Full,
}

/// The tests of a run.
#[derive(Debug, Default, PartialEq)]
pub struct Selection {
    pub tier: Tier,
    /// Selects only the packages that start servers, or only the others.
    pub clusters: Option<bool>,
    /// Names, or patterns with one `*`. An empty list selects all packages.
    pub packages: Vec<String>,
    pub excluded: Vec<String>,
    /// The options of cargo that select targets, such as `--lib`.
    pub targets: Vec<String>,
    /// Its other options, such as `--release`.
    pub options: Vec<String>,
    /// The arguments of the test programs, such as names of tests.
    pub filters: Vec<String>,
    pub no_run: bool,
    /// The program for the tests that do not need the debug build.
    pub server: Option<PathBuf>,
    /// The value of `--test-threads`.
    pub tests_at_once: Option<usize>,
}

impl Selection {
    pub fn parse(args: &[String]) -> Result<Self> {
        let mut selection = Self::default();
        if args.is_empty() || args == ["--quick"] {
            return Ok(Self { tier: Tier::Short, ..selection });
        }
        let mut words = args.iter().flat_map(|arg| split_option(arg)).map(str::to_owned);
        let mut is_for_cargo = true;
        while let Some(word) = words.next() {
            let mut value = || words.next().with_context(|| format!("{word} needs a value"));
            match &*word {
                "--test-threads" => {
                    selection.tests_at_once = value()?.parse().ok();
                    ensure!(selection.tests_at_once > Some(0), "{word} needs a number above 0");
                }
                _ if !is_for_cargo || !word.starts_with('-') => selection.filters.push(word),
                "--" => is_for_cargo = false,
                "--quick" => {
                    bail!("--quick takes no other arguments; remove it to select packages or tests")
                }
                "--all" | "--no-fail-fast" | "--quiet" | "-q" => {}
                "--workspace" => selection.packages.push("*".to_owned()),
                "--rest" => selection.tier = Tier::Rest,
                "--clusters" => selection.clusters = Some(true),
                "--no-clusters" => selection.clusters = Some(false),
                "--no-run" => selection.no_run = true,
                "--server" => {
                    let path = value()?;
                    let path = std::fs::canonicalize(&path)
                        .with_context(|| format!("--server needs a program: {path}"))?;
                    selection.server = Some(path);
                }
                "-p" | "--package" => selection.packages.push(value()?),
                "--exclude" => selection.excluded.push(value()?),
                "--lib" | "--bins" | "--tests" | "--benches" | "--examples" | "--all-targets"
                | "--doc" => {
                    selection.targets.push(word);
                }
                name if NAMED_TARGETS.contains(&name) => {
                    selection.targets.extend([word.clone(), value()?])
                }
                name if WITH_VALUE.contains(&name) => {
                    selection.options.extend([word.clone(), value()?])
                }
                _ => selection.options.push(word),
            }
        }
        Ok(selection)
    }

    pub fn has_package(&self, name: &str) -> bool {
        let has = |patterns: &[String]| patterns.iter().any(|pattern| matches(pattern, name));
        (self.packages.is_empty() || has(&self.packages)) && !has(&self.excluded)
    }

    /// Returns true if the run lists every test of its packages.
    pub fn has_whole_packages(&self) -> bool {
        self.targets.is_empty() && self.filters.is_empty()
    }
}

/// Returns true if `name` equals `pattern`, in which one `*` stands for any text.
pub fn matches(pattern: &str, name: &str) -> bool {
    pattern.split_once('*').map_or(pattern == name, |(start, end)| {
        name.strip_prefix(start).is_some_and(|rest| rest.ends_with(end))
    })
}

/// Splits `--package=name` and `-pname` into two words.
fn split_option(arg: &str) -> Vec<&str> {
    match (arg.strip_prefix("-p"), arg.split_once('=')) {
        (Some(name), _) if !name.is_empty() => vec!["-p", name.trim_start_matches('=')],
        (_, Some((option, value))) if arg.starts_with("--") => vec![option, value],
        _ => vec![arg],
    }
}

#[cfg(test)]
impl Selection {
    pub fn from_line(line: &str) -> Result<Self> {
        Self::parse(&Vec::from_iter(line.split_whitespace().map(str::to_owned)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arguments_of_cargo_are_separated_from_those_of_tests() {
        let line = "-pa --test long helm:: --profile=simulation -- --skip x --test-threads=1";
        let selection = Selection::from_line(line).unwrap();
        assert_eq!((selection.tier, selection.tests_at_once), (Tier::Full, Some(1)));
        assert_eq!(selection.packages, ["a"]);
        assert_eq!(selection.targets, ["--test", "long"]);
        assert_eq!(selection.options, ["--profile", "simulation"]);
        assert_eq!(selection.filters, ["helm::", "--skip", "x"]);
    }

    #[test]
    fn invalid_arguments_are_named() {
        for (line, name) in [
            ("-p", "-p"),
            ("--quick x", "--quick"),
            ("--server absent", "--server"),
            ("-- --test-threads=0", "--test-threads"),
        ] {
            assert!(Selection::from_line(line).unwrap_err().to_string().starts_with(name));
        }
    }
}
