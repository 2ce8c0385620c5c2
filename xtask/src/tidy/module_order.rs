//! The order of the modules in a large crate, which a table in `ARCHITECTURE.md` gives.

use super::{File, Violation};
use std::collections::BTreeSet;

/// The imports that may go up, as a file and the imported module.
const ACCEPTED: [(&str, &str); 3] = [
    // The metrics of a file depend on its name.
    ("crates/server/src/metrics/disk.rs", "data_dir"),
    // The snapshot task must keep the log files that the backup and a repair still need.
    ("crates/server/src/stages/snapshot.rs", "backup"),
    ("crates/server/src/stages/snapshot.rs", "repair"),
];

/// A file, its top-level module, and the top-level modules that it uses.
pub(super) struct Imports<'a> {
    pub path: &'a str,
    pub module: &'a str,
    pub used: BTreeSet<&'a str>,
}

/// `home` is the folder of the crate.
pub(super) fn check(files: &[File], home: &str, imports: &[Imports<'_>]) -> Vec<Violation> {
    let heading = format!("### Inside `{}`\n", home.trim_start_matches("crates/"));
    let section = files
        .iter()
        .find(|file| file.path == "ARCHITECTURE.md")
        .and_then(|file| file.text.split_once(&heading));
    let Some((_, section)) = section else { return Vec::new() };
    let cells = section
        .lines()
        .take_while(|line| !line.starts_with('#'))
        .filter_map(|line| line.split('|').nth(2));
    let order = Vec::from_iter(cells.flat_map(|cell| cell.split('`').skip(1).step_by(2)));
    let violation = |&Imports { path, module, ref used }: &Imports<'_>| {
        let rule = match order.iter().position(|listed| *listed == module) {
            None => format!("add the module {module} to the table in ARCHITECTURE.md"),
            Some(place) => {
                let above = order[..place]
                    .iter()
                    .find(|above| used.contains(*above) && !ACCEPTED.contains(&(path, above)))?;
                format!(
                    "{module} imports {above}, which is above it in ARCHITECTURE.md: move the definition down"
                )
            }
        };
        Some(Violation { path: path.to_owned(), line: 0, rule })
    };
    imports.iter().filter_map(violation).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_module_must_be_listed_and_import_only_later_ones() {
        let text =
            "### Inside `x`\n| top | `a`, `b` | about `d` |\n| bottom | `c` | |\n".to_owned();
        let files = [File { path: "ARCHITECTURE.md".into(), text }];
        let count = |(module, used)| {
            check(&files, "crates/x", &[Imports { path: "", module, used: [used].into() }]).len()
        };
        assert_eq!(
            [("a", "b"), ("b", "c"), ("b", "b"), ("b", "a"), ("c", "b"), ("d", "c")].map(count),
            [0, 0, 0, 1, 1, 1]
        );
    }
}
