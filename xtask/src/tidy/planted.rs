//! Checks that each bug in `tests/planted` can still be inserted, and has a test that must find it.

use super::{File, Violation};
use serde_json::Value;

const FOUND_BY: &str = "tests/planted/found-by.txt";

pub(super) fn check(files: &[File]) -> Vec<Violation> {
    let text_of =
        |path: &str| files.iter().find(|file| file.path == path).map_or("", |file| &file.text);
    let is_list =
        |file: &&File| file.path.starts_with("tests/planted/") && file.path.ends_with(".json");
    let mut found = Vec::new();
    for list in files.iter().filter(is_list) {
        let mut report = |rule: String| found.push(list.at(0, rule));
        let Ok(bugs) = serde_json::from_str::<Vec<Value>>(&list.text) else {
            report("the file is not a JSON list".to_owned());
            continue;
        };
        for bug in bugs {
            let [name, file, before] =
                ["name", "file", "before"].map(|field| bug[field].as_str().unwrap_or_default());
            if text_of(file).matches(before).count() != 1 {
                report(format!(
                    "{name}: `before` must be in {file} once; adapt the bug to the code"
                ));
            }
            if !text_of(FOUND_BY).lines().any(|line| line.split(' ').next() == Some(name)) {
                report(format!("{name} needs a line in {FOUND_BY}"));
            }
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bug_needs_one_place_and_a_test() {
        let list = r#"[{"name": "NoSync", "file": "a.rs", "before": "sync();"}]"#;
        for (source, found_by, violations) in [
            ("sync();", "NoSync sim/seeds 1", 0),
            ("flush();", "NoSync sim/seeds 1", 1),
            ("sync(); sync();", "NoSync sim/seeds 1", 1),
            ("sync();", "NoSyncAtAll sim/seeds 1", 1),
        ] {
            let files = [("tests/planted/a.json", list), ("a.rs", source), (FOUND_BY, found_by)];
            let files = files.map(|(path, text)| File { path: path.into(), text: text.into() });
            assert_eq!(check(&files).len(), violations, "{source}, {found_by}");
        }
    }
}
