//! Checks the server's table of flags: code must read each flag, and a test must set it.
//!
//! Code reads a flag if it names the flag. A test sets it on a command line, in a variable or in a file. The rule does
//! not check that the code handles the flag correctly, or that the test verifies its effect.

use super::sources::has_word;
use super::{File, Violation};

const TABLE: &str = "crates/config/src/table.rs";

/// Files that name flags without reading them: they parse values, configuration files and flags of earlier versions.
const NO_READERS: [&str; 4] = [
    TABLE,
    "crates/config/src/kind.rs",
    "crates/config/src/file.rs",
    "crates/config/src/old_flags.rs",
];

/// Flags without a reader, because their effect does not depend on the value. Listeners always reuse addresses, as in
/// Go, and a failed discovery always ends the server.
const WITHOUT_READER: [&str; 2] = ["socket-reuse-address", "discovery-fallback"];

/// The folders of the code and the tests.
const SOURCES: [&str; 4] =
    ["crates/config/src/", "crates/serve/src/", "quorate/src/", "tests/process/tests/"];

pub(super) fn check(files: &[File]) -> Vec<Violation> {
    let Some(table) = files.iter().find(|file| file.path == TABLE) else { return Vec::new() };
    let (mut code, mut tests) = (String::new(), String::new());
    for file in files.iter().filter(|file| SOURCES.iter().any(|root| file.path.starts_with(root))) {
        if file.path.starts_with("tests/") || file.path.ends_with("/tests.rs") {
            tests += &file.text;
            continue;
        }
        let (file_code, file_tests) =
            file.text.split_once("#[cfg(test)]").unwrap_or((&file.text, ""));
        if !NO_READERS.contains(&&*file.path) {
            code += file_code;
        }
        tests += file_tests;
    }
    let flags = effective_flags(&table.text);
    if flags.is_empty() {
        return vec![
            table.at(0, "the rule finds no flags in this file: adapt `xtask/src/tidy/flags.rs`"),
        ];
    }
    let mut violations = Vec::new();
    for Flag { line, variant, name } in flags {
        if !has_word(&code, &format!("Flag::{variant}")) && !WITHOUT_READER.contains(&&*name) {
            violations.push(table.at(line, format!("no code reads the flag --{name}")));
        }
        if !is_set(&tests, &name) {
            violations.push(table.at(line, format!("no test sets the flag --{name}")));
        }
    }
    violations
}

/// A row of the table.
struct Flag {
    line: usize,
    /// The variant of `config::Flag`.
    variant: String,
    name: String,
}

/// Returns the flags that have an effect.
fn effective_flags(table: &str) -> Vec<Flag> {
    let Some((before, rows)) = table.split_once("\nflags! {\n") else { return Vec::new() };
    let rows = rows.split("\n}\n}\n").next().unwrap_or_default();
    let first_line = before.lines().count() + 2;
    let lines: Vec<&str> = rows.lines().collect();
    let mut flags = Vec::new();
    for (number, line) in lines.iter().enumerate() {
        // A row is `    Name: Text, "name" = "default", "help";`, and its further lines are indented by more.
        let row = line.strip_prefix("    ").and_then(|row| row.split_once(": "));
        let row = row.filter(|(variant, _)| variant.starts_with(|c: char| c.is_ascii_uppercase()));
        let Some((variant, _)) = row else { continue };
        let further = lines[number + 1..].iter().take_while(|line| line.starts_with("     "));
        let row: String = [line].into_iter().chain(further).copied().collect();
        let name = row.split("\" = ").next().and_then(|head| head.rsplit('"').next());
        if !row.contains("effect Ignored") {
            let (variant, name) = (variant.to_owned(), name.unwrap_or_default().to_owned());
            flags.push(Flag { line: first_line + number, variant, name });
        }
    }
    flags
}

/// Returns true if a test sets a flag on a command line, in a variable or in a file.
fn is_set(tests: &str, name: &str) -> bool {
    let variable = format!("ETCD_{}\"", name.to_ascii_uppercase().replace('-', "_"));
    let mut forms = [format!("-{name}="), format!("{name}: "), format!("\"{name}\\\"")].into_iter();
    let is_whole_name = |(start, _): (usize, &str)| {
        let rest = &tests[start + name.len() + 1..];
        rest.starts_with([' ', '"'])
    };
    forms.any(|form| tests.contains(&form))
        || tests.contains(&variable)
        || tests.match_indices(&format!("-{name}")).any(is_whole_name)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(table: &str, code: &str) -> Vec<String> {
        let file = |path: &str, text: &str| File { path: path.into(), text: text.into() };
        let files = [file(TABLE, table), file("crates/config/src/check.rs", code)];
        check(&files).into_iter().map(|violation| violation.rule).collect()
    }

    #[test]
    fn effective_flags_are_read_and_tested() {
        let table = "//! Flags.\nflags! {\n\"Member\" {\n\
                     \x20   Name: Text, \"name\" = \"default\", \"help\";\n\
                     \x20   Fast: Choice(&[\"a\", \"b\"]), \"fast\" = \"a\",\n        \"help\";\n\
                     \x20   Slow: Switch, \"slow\" = \"\", \"help\",\n        effect Ignored(\"\", \"so\");\n\
                     }\n}\n";
        let valid = "get(Flag::Name); get(Flag::Fast)\n#[cfg(test)]\n\"--name=a --fast\"";
        assert_eq!(found(table, valid), Vec::<String>::new());
        let unread = valid.replace("get(Flag::Fast)", "get(Flag::Faster)");
        assert_eq!(found(table, &unread), ["no code reads the flag --fast"]);
        let untested = valid.replace("--name=a", "");
        assert_eq!(found(table, &untested), ["no test sets the flag --name"]);
        assert_eq!(found("struct Flag;", valid).len(), 1);
        let lines: Vec<usize> = effective_flags(table).iter().map(|flag| flag.line).collect();
        assert_eq!(lines, [4, 5]);
    }
}
