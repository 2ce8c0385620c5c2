//! Runs the Rust snippets of the manual. They show the part of the crates that stays compatible.

use serde_json::Value;
use std::fs;
use std::path::Path;
use std::process::Command;
use testkit::ports::free_address;

/// Pages with Rust snippets that are whole programs or tests.
const PAGES: [&str; 4] =
    ["README.md", "docs/installing.md", "docs/rust-client.md", "docs/testing-programs.md"];

/// The crates that the manual lists as dependencies of its snippets.
const LIBRARIES: [&str; 4] = ["quorate", "quorate_client", "tempfile", "tokio"];

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .ancestors()
        .nth(2)
        .expect("the crate is two directories below the root")
}

/// Runs a command that must succeed, and returns its output.
fn output_of(command: &mut Command) -> String {
    let ended = command.output().expect("the program can be started");
    let [output, errors] = [&ended.stdout, &ended.stderr].map(|text| String::from_utf8_lossy(text));
    assert!(ended.status.success(), "{command:?} failed:\n{output}{errors}");
    output.into_owned()
}

/// A reader pastes a snippet into `main.rs`, or into `lib.rs` if it is a test. It must compile as it is, and print what
/// the page shows below it.
#[test]
fn rust_snippets_of_the_manual_run() {
    let (mut snippets, libraries) = (0, library_options());
    for page in PAGES {
        let text = fs::read_to_string(root().join(page)).expect("the page exists");
        for (code, output) in rust_snippets(&text) {
            snippets += 1;
            let printed =
                run_snippet(&code.replace("2379", &free_address().port().to_string()), &libraries);
            assert_eq!(printed.trim(), output.trim(), "{page} shows other output for\n{code}");
        }
    }
    assert!(snippets > 0, "no page has a block that starts with ```rust");
}

/// Returns each `rust` block of a page, with the `text` block after it.
fn rust_snippets(page: &str) -> Vec<(String, String)> {
    let mut snippets = Vec::new();
    for part in page.split("```rust\n").skip(1) {
        let (code, rest) = part.split_once("```\n").expect("the block ends");
        let output = rest.strip_prefix("```text\n").and_then(|rest| rest.split_once("```"));
        snippets.push((code.to_owned(), output.map_or("", |(output, _)| output).to_owned()));
    }
    snippets
}

/// Returns the options with which rustc finds the libraries. `./test` has built them, so cargo only reports their paths.
fn library_options() -> Vec<String> {
    let mut cargo = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    cargo.args([
        "test",
        "--no-run",
        "--message-format=json",
        "-p",
        "embedding",
        "-p",
        "quorate-features",
    ]);
    let mut options = Vec::new();
    for line in output_of(&mut cargo).lines() {
        let message: Value = serde_json::from_str(line).expect("cargo prints JSON");
        if let Some(name) = LIBRARIES.iter().find(|name| message["target"]["name"] == **name) {
            let path = message["filenames"][0].as_str().expect("a library has a file");
            let (folder, _) = path.rsplit_once('/').expect("the path is absolute");
            options.extend([format!("--extern={name}={path}"), format!("-Ldependency={folder}")]);
        }
    }
    options
}

/// Runs a snippet as a separate program. Returns its output, or an empty text for a test that has passed.
fn run_snippet(code: &str, libraries: &[String]) -> String {
    println!("{code}");
    let folder = tempfile::tempdir().expect("a temporary directory can be created");
    let [source, program] = ["snippet.rs", "snippet"].map(|name| folder.path().join(name));
    fs::write(&source, code).expect("the file can be written");
    let is_test = code.contains("::test]");
    let mut rustc = Command::new(std::env::var_os("RUSTC").unwrap_or_else(|| "rustc".into()));
    rustc.arg("--edition=2024").args(is_test.then_some("--test")).args(libraries);
    output_of(rustc.arg(source).arg("-o").arg(&program));
    let output = output_of(Command::new(program).current_dir(&folder));
    if is_test {
        assert!(output.contains("1 passed"), "the snippet has no test:\n{code}\n{output}");
        return String::new();
    }
    output
}
