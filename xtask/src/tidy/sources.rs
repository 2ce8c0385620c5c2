//! Checks .rs files: their first comment, their length, ignored tests, the purity of raft, and undeclared modules.

use super::{File, Violation};

/// Files that can be longer than `LINES_SOFT_MAX`, with the permitted number of lines. The list must not grow.
const LONG: [(&str, usize); 0] = [];

/// The length above which a file needs an entry in `LONG`. Inline tests do not count.
const LINES_SOFT_MAX: usize = 600;
/// The maximum length, even with an entry.
const LINES_MAX: usize = 1000;

// Split into two parts, so that this file does not violate its own rules.
const IGNORE: &str = concat!("#[", "ignore");

/// Names that raft must not use. It receives ticks, seeds and the storage as arguments.
const IMPURE: [&str; 11] = [
    "Instant",
    "SystemTime",
    "std::thread",
    "std::fs",
    "std::net",
    "Mutex",
    "RwLock",
    "HashMap",
    "HashSet",
    "tokio",
    "println!",
];

pub(super) fn check(file: &File) -> Vec<Violation> {
    if file.is_generated() {
        return Vec::new();
    }
    let mut found = missing_module_docs(file);
    found.extend(length(file, &LONG));
    found.extend(ignored_tests(file));
    if file.path.starts_with("crates/raft/src/") && !file.path.ends_with("tests.rs") {
        found.extend(impure(file));
    }
    found
}

fn missing_module_docs(file: &File) -> Vec<Violation> {
    if file.text.starts_with("//!") {
        return Vec::new();
    }
    vec![file.at(1, "start the file with a comment `//!` about its purpose and invariants")]
}

fn length(file: &File, long: &[(&str, usize)]) -> Vec<Violation> {
    let lines = lines_without_tests(&file.text);
    let allowed = long.iter().find(|(path, _)| *path == file.path).map(|(_, lines)| *lines);
    let rule = match allowed {
        _ if lines > LINES_MAX => {
            format!("{lines} lines, the maximum is {LINES_MAX}: split the file")
        }
        None if lines > LINES_SOFT_MAX => {
            format!("{lines} lines: split the file, or add it to `LONG`")
        }
        Some(allowed) if lines > allowed => format!("{lines} lines, `LONG` permits {allowed}"),
        Some(_) if lines <= LINES_SOFT_MAX => {
            "the file is short enough: remove it from `LONG`".into()
        }
        _ => return Vec::new(),
    };
    vec![file.at(lines, rule)]
}

/// Counts the lines outside of inline test modules, in a file that rustfmt has formatted.
fn lines_without_tests(text: &str) -> usize {
    let mut lines = text.lines();
    let mut count = 0;
    while let Some(line) = lines.next() {
        let is_for_tests = line == "#[cfg(test)]" || line.starts_with("#[cfg(all(test,");
        let item = lines.clone().find(|line| !line.starts_with("#[")).unwrap_or_default();
        if is_for_tests && has_word(item, "mod") && item.ends_with('{') {
            lines.find(|line| *line == "}");
        } else {
            count += 1;
        }
    }
    count
}

fn ignored_tests(file: &File) -> Vec<Violation> {
    let lines = file.text.lines().enumerate().filter(|(_, line)| code(line).contains(IGNORE));
    lines.map(|(number, _)| file.at(number + 1, "a test must run: repair or delete it")).collect()
}

/// Checks the code up to the tests, which are at the end of a file.
fn impure(file: &File) -> Vec<Violation> {
    let mut found = Vec::new();
    for (number, line) in file.text.lines().enumerate() {
        if line.starts_with("#[cfg(test)]") {
            break;
        }
        for word in IMPURE.iter().filter(|word| has_word(code(line), word)) {
            let rule = format!("raft must not use `{word}`: receive the value as an argument");
            found.push(file.at(number + 1, rule));
        }
    }
    found
}

/// Returns the part of a line before a comment. After a colon, `//` belongs to a URL.
pub(super) fn code(line: &str) -> &str {
    let comment = line.match_indices("//").find(|(start, _)| !line[..*start].ends_with(':'));
    comment.map_or(line, |(start, _)| &line[..start])
}

/// Returns true if `line` contains `word`, and not only as part of a longer name.
pub(super) fn has_word(line: &str, word: &str) -> bool {
    let in_name = |c: char| c.is_ascii_alphanumeric() || c == '_';
    line.match_indices(word).any(|(start, _)| {
        !line[..start].ends_with(in_name) && !line[start + word.len()..].starts_with(in_name)
    })
}

/// Reports files below a `src` folder that no file of their package declares as a module.
pub(super) fn orphans(files: &[File]) -> Vec<Violation> {
    let mut found = Vec::new();
    for file in files.iter().filter(|file| !file.is_generated()) {
        let Some((package, inner)) = file.path.split_once("/src/") else { continue };
        let Some(module) = module(inner) else { continue };
        let declaration = format!("mod {module};");
        let declared = files.iter().any(|other| {
            other.path.strip_prefix(package).is_some_and(|rest| rest.starts_with("/src/"))
                && other.text.contains(&declaration)
                && other.text.lines().any(|line| has_word(code(line), &declaration))
        });
        if !declared {
            let rule = format!(
                "`{declaration}` is missing in {package}: declare the module, or delete the file"
            );
            found.push(file.at(0, rule));
        }
    }
    found
}

/// Returns the module name under which a path below `src` must be declared, or `None` for a root file.
fn module(inner: &str) -> Option<&str> {
    let stem = inner.strip_suffix(".rs")?;
    if stem == "lib" || stem == "main" || stem.starts_with("bin/") {
        return None;
    }
    stem.strip_suffix("/mod").unwrap_or(stem).rsplit('/').next()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(path: &str, text: &str) -> File {
        File { path: path.into(), text: text.into() }
    }

    #[test]
    fn files_start_with_module_docs() {
        assert_eq!(missing_module_docs(&file("a.rs", "use x;\n")).len(), 1);
        assert!(missing_module_docs(&file("a.rs", "//! What.\n")).is_empty());
    }

    #[test]
    fn long_files_are_reported_and_so_are_unnecessary_exemptions() {
        let file_with = |lines: usize| file("a.rs", &"\n".repeat(lines));
        assert!(length(&file_with(600), &[]).is_empty());
        assert_eq!(length(&file_with(601), &[]).len(), 1);
        assert!(length(&file_with(700), &[("a.rs", 700)]).is_empty());
        assert_eq!(length(&file_with(701), &[("a.rs", 700)]).len(), 1);
        assert_eq!(length(&file_with(600), &[("a.rs", 700)]).len(), 1);
        assert_eq!(length(&file_with(1001), &[("a.rs", 2000)]).len(), 1);
    }

    #[test]
    fn inline_tests_do_not_count_as_length() {
        let tests = "#[cfg(test)]\nmod tests {\n    fn a() {\n    }\n}\n";
        assert!(length(&file("a.rs", &("\n".repeat(600) + tests)), &[]).is_empty());
        assert_eq!(lines_without_tests(&format!("{tests}fn b() {{\n}}\n")), 2);
        assert_eq!(lines_without_tests("#[cfg(test)]\nmod tests;\nmod b {\n}\n"), 4);
    }

    #[test]
    fn ignored_tests_are_found_in_code_only() {
        let text = format!("//! x\n    {IGNORE}]\n// {IGNORE}]\nf(\"http://a\"); {IGNORE}] // y\n");
        let found = ignored_tests(&file("a.rs", &text));
        assert_eq!(found.iter().map(|violation| violation.line).collect::<Vec<_>>(), [2, 4]);
    }

    #[test]
    fn impure_names_in_raft_are_reported_outside_of_tests() {
        let path = "crates/raft/src/a.rs";
        let text = "//! x\nuse std::fs;\n#[cfg(test)]\nuse std::fs;\n";
        assert_eq!(check(&file(path, text)).len(), 1);
        assert!(check(&file("crates/wal/src/a.rs", text)).is_empty());
        assert!(check(&file(path, "//! x\nlet my_tokio_x = 1;\n")).is_empty());
    }

    #[test]
    fn files_without_a_declaration_are_reported() {
        let lib = file("crates/a/src/lib.rs", "mod b;\nmod d;");
        let other = file("crates/z/src/lib.rs", "mod c;");
        let b = file("crates/a/src/b.rs", "");
        let c = file("crates/a/src/c.rs", "");
        let d = file("crates/a/src/d/mod.rs", "");
        let found = orphans(&[lib, other, b, c, d]);
        assert_eq!(found.len(), 1);
        assert_eq!(found[0].path, "crates/a/src/c.rs");
    }
}
