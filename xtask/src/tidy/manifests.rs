//! Checks the manifests of the packages: they must inherit all settings that the root manifest defines, and
//! must not switch off tests that exist.

use super::{File, Violation};

const INHERITED: [&str; 5] = ["version", "edition", "rust-version", "license", "publish"];

/// Packages with their own lint settings, for a library with `unsafe` in its interface.
const OWN_LINTS: [&str; 1] = ["tests/fuzz/Cargo.toml"];

pub(super) fn check(file: &File) -> Vec<Violation> {
    let mut found = Vec::new();
    let lines: Vec<&str> = file.text.lines().map(str::trim).collect();
    // The manifest of a separate workspace inherits nothing, and neither does the program that represents one.
    if lines.contains(&"[workspace]") {
        return found;
    }
    for key in INHERITED {
        let wanted = format!("{key}.workspace = true");
        if !lines.contains(&wanted.as_str()) {
            found.push(file.at(0, format!("write `{wanted}` below [package]")));
        }
    }
    if !OWN_LINTS.contains(&&*file.path)
        && !lines.windows(2).any(|pair| pair == ["[lints]", "workspace = true"])
    {
        found.push(file.at(0, "inherit the lints: `[lints]`, then `workspace = true`"));
    }
    let mut in_dependencies = false;
    for (number, line) in lines.iter().enumerate() {
        if line.starts_with('[') {
            let section = line.trim_matches(['[', ']']);
            in_dependencies = section.ends_with("dependencies");
            if section.contains("dependencies.") {
                found.push(
                    file.at(number + 1, "write each dependency as one line below [dependencies]"),
                );
            }
        } else if in_dependencies
            && line.contains('=')
            && !line.starts_with('#')
            && !line.contains("workspace = true")
        {
            found.push(file.at(
                number + 1,
                "versions belong in the root manifest: write `name.workspace = true`",
            ));
        }
    }
    found
}

/// Finds tests and examples in the sources of targets that have `test = false` or `doctest = false`.
pub(super) fn unused_tests(files: &[File]) -> Vec<Violation> {
    let mut found = Vec::new();
    for manifest in files.iter().filter(|file| file.path.ends_with("/Cargo.toml")) {
        let folder = manifest.path.trim_end_matches("Cargo.toml");
        let tables = manifest.text.split("\n\n").map(|table| Vec::from_iter(table.lines()));
        for table in tables.filter(|table| table.contains(&"[lib]") || table.contains(&"[[bin]]")) {
            let path = table.iter().find_map(|line| line.strip_prefix("path = "));
            // A program beside a library has one file.
            let has_library = files.iter().any(|file| file.path == format!("{folder}src/lib.rs"));
            let own_file = path.filter(|_| has_library).map(|path| path.trim_matches('"'));
            let sources = format!("{folder}{}", own_file.unwrap_or("src/"));
            for file in files.iter().filter(|file| file.path.starts_with(&sources)) {
                for (setting, is_affected) in [
                    ("test = false", has_test as fn(&str) -> bool),
                    ("doctest = false", has_example),
                ] {
                    if table.contains(&setting) && is_affected(&file.text) {
                        found.push(
                            manifest.at(0, format!("remove `{setting}`: it skips {}", file.path)),
                        );
                    }
                }
            }
        }
    }
    found
}

fn has_test(source: &str) -> bool {
    source.contains("#[cfg(test)]")
        || source.contains("#[test]")
        || source.contains("#[tokio::test")
}

/// Returns true if a doc comment has a block of Rust code.
fn has_example(source: &str) -> bool {
    let comments = source.lines().map(str::trim_start);
    let comments =
        comments.filter_map(|line| line.strip_prefix("///").or(line.strip_prefix("//!")));
    let fences = comments.filter_map(|text| text.trim_start().strip_prefix("```"));
    fences.step_by(2).any(|language| !["text", "sh", "toml", "json"].contains(&language))
}

#[cfg(test)]
mod tests {
    use super::*;

    const VALID: &str = "[package]\nname = \"x\"\nversion.workspace = true\n\
        edition.workspace = true\nrust-version.workspace = true\nlicense.workspace = true\n\
        publish.workspace = true\n[dependencies]\na.workspace = true\n\
        b = { workspace = true, features = [\"c\"] }\n[lints]\nworkspace = true\n";

    fn found(text: String) -> usize {
        check(&File { path: "x/Cargo.toml".into(), text }).len()
    }

    #[test]
    fn packages_inherit_settings_lints_and_versions() {
        assert_eq!(found(VALID.into()), 0);
        assert_eq!(found(VALID.replace("edition.workspace = true", "edition = \"2024\"")), 1);
        assert_eq!(found(VALID.replace("[lints]\nworkspace = true\n", "")), 1);
        assert_eq!(found(VALID.replace("a.workspace = true", "a = \"1\"")), 1);
        assert_eq!(found(VALID.replace("[lints]", "[dev-dependencies.d]\n[lints]")), 1);
        assert_eq!(found("[workspace]\n[package]\nversion = \"1\"\n".into()), 0);
    }

    #[test]
    fn existing_tests_are_not_switched_off() {
        let (test, example) = ("#[test]\nfn a() {}", "/// ```\n/// a();\n/// ```");
        let program = "[[bin]]\npath = \"src/main.rs\"\ntest = false";
        for (table, path, source, violations) in [
            ("[lib]\ntest = false", "inner.rs", test, 1),
            ("[lib]\ndoctest = false", "inner.rs", test, 0),
            ("[lib]\ndoctest = false", "inner.rs", example, 1),
            ("[lib]\ndoctest = false", "inner.rs", "//! ```text\n//! a\n//! ```", 0),
            (program, "main.rs", test, 1),
            (program, "inner.rs", test, 0),
        ] {
            let files =
                [("Cargo.toml", table), ("src/lib.rs", ""), (&format!("src/{path}"), source)];
            let files =
                files.map(|(path, text)| File { path: format!("x/{path}"), text: text.into() });
            assert_eq!(unused_tests(&files).len(), violations, "{table} {path} {source}");
        }
    }
}
