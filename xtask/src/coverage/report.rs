//! Prints the code that tests never or rarely execute.

use super::moves::Sources;
use super::regions::{Counts, Region};
use super::source::Source;
use super::unreached::{self, Entry};
use anyhow::{Context as _, Result};
use std::collections::BTreeMap;
use std::fmt::Write as _;

/// Code with a lower execution count is listed.
const COVERED_COUNT: u64 = 10;

/// A region with its function.
#[derive(Debug)]
struct CountedRegion<'a> {
    region: &'a Region,
    function: &'a str,
    count: u64,
    /// Whether the list of code that is unreached on purpose contains it.
    is_intentional: bool,
}

/// Adjacent regions of a function with low counts.
#[derive(Debug, PartialEq, Eq)]
struct RareCode<'a> {
    file: &'a str,
    function: &'a str,
    first: usize,
    last: usize,
    /// The lowest count of its regions.
    count: u64,
}

/// Prints the rarely executed code of the crates in `chosen`, or of all crates if `chosen` is empty, and a table.
/// Returns the rarely executed code of all crates as lines with tabs.
pub fn print(counts: &Counts, sources: &Sources, chosen: &[String]) -> Result<String> {
    let mut parsed = BTreeMap::new();
    for (file, text) in sources {
        parsed.insert(file.as_str(), Source::parse(text).with_context(|| file.clone())?);
    }
    let entries = unreached::read()?;
    let crates = regions_by_crate(counts, sources, &parsed, &entries);
    let mut lines = String::new();
    for (name, regions) in &crates {
        let rare_code = rare_code(regions);
        for RareCode { file, first, last, count, .. } in &rare_code {
            writeln!(lines, "{file}\t{first}\t{last}\t{count}")?;
        }
        if chosen.is_empty() || chosen.iter().any(|chosen| chosen == name) {
            println!("{}", format_list(name, &rare_code, sources));
        }
    }
    println!("{}", format_table(&crates));
    let is_intentional = || crates.values().flatten().filter(|item| item.is_intentional);
    println!(
        "{} regions are unreached on purpose; {} has the reasons",
        is_intentional().count(),
        unreached::LIST
    );
    for entry in &entries {
        if !is_intentional().any(|item| entry.covers(item.region, item.function, sources)) {
            println!("{}: remove `{}`, because tests reach it", unreached::LIST, entry.function);
        }
    }
    Ok(lines)
}

/// Returns the regions by crate, without test code.
fn regions_by_crate<'a>(
    counts: &'a Counts,
    sources: &Sources,
    parsed: &'a BTreeMap<&str, Source>,
    entries: &[Entry],
) -> BTreeMap<&'a str, Vec<CountedRegion<'a>>> {
    let mut crates: BTreeMap<&str, Vec<CountedRegion<'_>>> = BTreeMap::new();
    for (region, count) in counts {
        let Some((krate, source)) = crate_of(&region.file).zip(parsed.get(&*region.file)) else {
            continue;
        };
        if source.is_test(region.first.0) || !has_code(region, &sources[&region.file]) {
            continue;
        }
        let function = source.function(region.first.0).unwrap_or_default();
        let covers = |entry: &Entry| entry.covers(region, function, sources);
        let is_intentional = *count == 0 && entries.iter().any(covers);
        crates.entry(krate).or_default().push(CountedRegion {
            region,
            function,
            count: *count,
            is_intentional,
        });
    }
    crates
}

/// Returns the crate of a file, unless it is test code.
fn crate_of(file: &str) -> Option<&str> {
    let (krate, path) = match file.strip_prefix("crates/") {
        Some(path) => path.split_once("/src/")?,
        None => ("quorate", file.strip_prefix("quorate/src/")?),
    };
    let is_test = |part: &str| ["tests.rs", "tests", "benches"].contains(&part);
    (!path.split('/').any(is_test)).then_some(krate)
}

/// Returns false for `?`, because the code that handles the error has its own region, and for `unreachable!`.
fn has_code(region: &Region, source: &str) -> bool {
    let line = source.lines().nth(region.first.0 - 1).unwrap_or_default();
    let code = line.get(region.first.1 - 1..).unwrap_or_default();
    let is_question_mark =
        code.starts_with('?') && region.last == (region.first.0, region.first.1 + 1);
    !is_question_mark && !code.starts_with("unreachable!")
}

/// Joins adjacent regions of the same function with low counts. Regions that never run are not joined with others.
fn rare_code<'a>(regions: &[CountedRegion<'a>]) -> Vec<RareCode<'a>> {
    let mut rare_code: Vec<RareCode<'_>> = Vec::new();
    let mut previous_is_rare = false;
    for item in regions {
        let CountedRegion { region: Region { file, first, last }, function, count, is_intentional } =
            *item;
        let is_rare = count < COVERED_COUNT && !is_intentional;
        let continues = |rare: &&mut RareCode<'_>| {
            previous_is_rare
                && (rare.file, rare.function, rare.count == 0) == (file, function, count == 0)
        };
        if !is_rare {
        } else if let Some(rare) = rare_code.last_mut().filter(continues) {
            rare.last = rare.last.max(last.0);
            rare.count = rare.count.min(count);
        } else {
            rare_code.push(RareCode { file, function, first: first.0, last: last.0, count });
        }
        previous_is_rare = is_rare;
    }
    rare_code
}

/// Formats the rarely executed code of a crate, with the first line of each place. Code that never runs comes first.
fn format_list(krate: &str, rare_code: &[RareCode<'_>], sources: &Sources) -> String {
    let (never, rarely): (Vec<_>, Vec<_>) = rare_code.iter().partition(|rare| rare.count == 0);
    let mut text = String::new();
    for (title, rare_code) in [("never runs", never), ("runs fewer than ten times", rarely)] {
        text += &format!("{krate}: {} places with code that {title}\n", rare_code.len());
        for RareCode { file, function, first, last, count } in rare_code {
            let code = sources[*file].lines().nth(first - 1).unwrap_or_default().trim();
            let lines = if first == last { first.to_string() } else { format!("{first}-{last}") };
            text += &format!("{file}:{lines} {count} {function}: {code}\n");
        }
    }
    text
}

fn format_table(crates: &BTreeMap<&str, Vec<CountedRegion<'_>>>) -> String {
    let mut text = "crate         regions   never       %  no reason   below 10\n".to_owned();
    let mut row = |name: &str, regions: &[&CountedRegion<'_>]| {
        let never = regions.iter().filter(|item| item.count == 0).count();
        let no_reason = never - regions.iter().filter(|item| item.is_intentional).count();
        let rarely = regions.iter().filter(|item| (1..COVERED_COUNT).contains(&item.count)).count();
        let percent = 100.0 * never as f64 / regions.len().max(1) as f64;
        let all = regions.len();
        text += &format!("{name:12} {all:8} {never:7} {percent:7.1} {no_reason:10} {rarely:10}\n");
    };
    for (name, regions) in crates {
        row(name, &regions.iter().collect::<Vec<_>>());
    }
    row("all", &crates.values().flatten().collect::<Vec<_>>());
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = "crates/wal/src/a.rs";
    const TEXT: &str = "\
fn a() -> Result<()> {
    if is_late() {
        warn();
        retry();
    }
    write()?;
    Ok(())
}
fn b() {
    unreachable!(\"never\");
}
#[test]
fn c() {}
";

    fn counts(rows: &[(usize, usize, usize, u64)]) -> Counts {
        let region = |line, first, last| Region {
            file: FILE.into(),
            first: (line, first),
            last: (line, last),
        };
        rows.iter()
            .map(|(line, first, last, count)| (region(*line, *first, *last), *count))
            .collect()
    }

    /// Calls `check` with the regions of [`TEXT`] that `rows` specify.
    fn with_regions(
        rows: &[(usize, usize, usize, u64)],
        entries: &[Entry],
        check: impl Fn(&[CountedRegion<'_>]),
    ) {
        let (counts, sources) = (counts(rows), Sources::from([(FILE.into(), TEXT.into())]));
        let parsed = BTreeMap::from([(FILE, Source::parse(TEXT).unwrap())]);
        check(&regions_by_crate(&counts, &sources, &parsed, entries)["wal"]);
    }

    #[test]
    fn adjacent_regions_with_low_counts_are_joined() {
        let rows = [
            (1, 1, 21, 50),
            (3, 9, 13, 0),
            (4, 9, 14, 0),
            (6, 5, 10, 2),
            (7, 5, 11, 1),
            (9, 1, 7, 0),
        ];
        with_regions(&rows, &[], |counted| {
            let found = rare_code(counted);
            let found: Vec<_> = found
                .iter()
                .map(|rare| (rare.function, rare.first, rare.last, rare.count))
                .collect();
            assert_eq!(found, [("a", 3, 4, 0), ("a", 6, 7, 1), ("b", 9, 9, 0)]);
        });
    }

    #[test]
    fn question_marks_and_test_code_are_omitted() {
        // A question mark, `unreachable!`, and a test.
        let rows = [(6, 5, 10, 20), (6, 12, 13, 0), (10, 5, 17, 0), (13, 1, 7, 0)];
        with_regions(&rows, &[], |counted| assert_eq!(counted.len(), 1));
        let code = [("crates/wal/src/a.rs", Some("wal")), ("quorate/src/a.rs", Some("quorate"))];
        let tests = ["crates/wal/src/a/tests.rs", "crates/wal/tests/a.rs"];
        for (file, krate) in code.into_iter().chain(tests.map(|file| (file, None))) {
            assert_eq!(crate_of(file), krate, "{file}");
        }
    }

    #[test]
    fn intentional_regions_are_not_listed() {
        let entry = Entry { file: FILE.into(), function: "a".into(), code: Some("warn()".into()) };
        with_regions(&[(3, 9, 13, 0), (4, 9, 14, 0)], &[entry], |counted| {
            assert_eq!(
                counted.iter().map(|item| item.is_intentional).collect::<Vec<_>>(),
                [true, false]
            );
            assert_eq!(rare_code(counted).len(), 1);
        });
    }
}
