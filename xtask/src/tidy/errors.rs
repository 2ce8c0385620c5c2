//! Checks that the product prints errors with `go::error_text`, because `Display` omits the causes of an error.
//!
//! The rule sees no types, so it recognizes an error by the name of its variable. It accepts `{error}` in a format
//! string, where the variable is often the text of an error.

use super::sources::code;
use super::{File, Violation};

/// The names of variables that contain an error. A name can have a prefix, as in `first_error`.
const NAMES: [&str; 7] = ["error", "err", "e", "failure", "fatal", "cause", "why"];

/// The crates in which `to_string` is rejected too, because they report errors of files and connections, which have
/// causes. Other crates convert errors of parsers, or must keep the texts of etcd's client.
const REPORTING_CRATES: [&str; 7] = ["backend", "peer", "proxy", "serve", "server", "utl", "wal"];

/// Checks the code up to the tests, which are at the end of a file.
pub(super) fn check(file: &File) -> Vec<Violation> {
    let Some((package, inner)) = file.path.split_once("/src/") else { return Vec::new() };
    let name = package.strip_prefix("crates/");
    let is_test = inner.ends_with("tests.rs") || inner.contains("tests/");
    if is_test || (name.is_none() && package != "quorate") {
        return Vec::new();
    }
    let is_reporting = name.is_some_and(|name| REPORTING_CRATES.contains(&name));
    let lines = file.text.lines().take_while(|line| !line.ends_with("mod tests {")).map(code);
    let rule =
        "print an error with its causes: use `go::error_text(&error)`. Log a text without `%`";
    (1..)
        .zip(lines)
        .filter(|(_, line)| logs_error(line) || (is_reporting && converts_error(line)))
        .map(|(number, _)| file.at(number, rule))
        .collect()
}

/// Returns true if a line passes an error to `tracing` in one of that library's own ways.
fn logs_error(line: &str) -> bool {
    let is_field =
        |word: &str| word.starts_with(['%', '?']) && !word.starts_with("?.") && is_error(word);
    line.split([' ', '(', ')', ',']).any(is_field)
        || ["error = %", "error = ?", "error as &dyn"].iter().any(|text| line.contains(text))
}

fn converts_error(line: &str) -> bool {
    line.match_indices(".to_string()").any(|(start, _)| is_error(&line[..start]))
}

/// Returns true if an expression ends with one of `NAMES`.
fn is_error(expression: &str) -> bool {
    let last_word = expression.rsplit(|c: char| !c.is_ascii_alphanumeric()).next();
    last_word.is_some_and(|word| NAMES.contains(&word))
}

#[cfg(test)]
mod tests {
    use super::*;

    const SERVER: &str = "crates/server/src/a.rs";

    fn lines(path: &str, text: &str) -> Vec<usize> {
        let found = check(&File { path: path.into(), text: text.into() });
        found.iter().map(|violation| violation.line).collect()
    }

    #[test]
    fn errors_without_their_causes_are_reported() {
        for line in [
            "warn!(%error, \"a\");",
            "    ?first_error,",
            "warn!(index, reason = %self.failure);",
            "warn!(error = %torn);",
            "warn!(error = &error as &dyn Error);",
            "result.map_err(|e| e.to_string())",
        ] {
            assert_eq!(lines(SERVER, &format!("//! x\n{line}\n")), [2], "{line}");
        }
        assert_eq!(lines("quorate/src/main.rs", "warn!(%why);"), [1]);
    }

    #[test]
    fn other_values_and_tests_are_accepted() {
        for text in [
            "warn!(error = go::error_text(&error), %name, path = %error.path.display());",
            "read()?.map_err(convert)",
            "name.to_string() // %error",
            "mod tests {\nerror.to_string()",
        ] {
            assert!(lines(SERVER, text).is_empty(), "{text}");
        }
        for path in ["crates/server/src/a/tests.rs", "crates/go/src/a.rs", "xtask/src/a.rs"] {
            assert!(lines(path, "error.to_string()").is_empty(), "{path}");
        }
    }
}
