//! Builds and runs programs outside of the workspace that depend on Quorate's crates: `tests/embedding`, and the Rust
//! snippets of the manual.

use std::fs;
use std::path::Path;
use std::process::Command;
use testkit::ports::free_address;

/// Pages with Rust snippets that are whole programs or tests.
const PAGES: [&str; 4] =
    ["README.md", "docs/installing.md", "docs/rust-client.md", "docs/testing-programs.md"];

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .ancestors()
        .nth(2)
        .expect("the crate is two directories below the root")
}

/// Returns `cargo run` or `cargo test` for a program outside of the workspace. It reuses the libraries built for
/// Quorate's tests.
fn cargo(command: &str, program: &Path) -> Command {
    fs::copy(root().join("Cargo.lock"), program.join("Cargo.lock"))
        .expect("the lock file can be copied");
    let test_program = std::env::current_exe().expect("the path of the test program is known");
    let target =
        test_program.ancestors().nth(3).expect("the test program is in target/<profile>/deps");
    let mut cargo = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    cargo.args([command, "--quiet", "--offline", "--profile", "test", "--target-dir"]).arg(target);
    // With the profiles of the workspace, the libraries need not be built again.
    cargo.arg("--config").arg(root().join("Cargo.toml"));
    cargo.arg("--manifest-path").arg(program.join("Cargo.toml"));
    cargo
}

#[test]
fn a_program_outside_of_the_workspace_builds_and_runs() {
    let folder = tempfile::tempdir().expect("a temporary directory can be created");
    let mut cargo = cargo("run", &root().join("tests/embedding"));
    cargo.arg("--").arg(folder.path());
    assert!(cargo.status().expect("Cargo can be started").success(), "{cargo:?}");
}

/// A reader pastes a snippet into `main.rs`, or into `lib.rs` if it is a test. It must compile as it is, and print what
/// the page shows below it.
#[test]
fn rust_snippets_of_the_manual_run() {
    let mut snippets = 0;
    for page in PAGES {
        let text = fs::read_to_string(root().join(page)).expect("the page exists");
        for (code, output) in rust_snippets(&text) {
            snippets += 1;
            let printed = run_snippet(&code.replace("2379", &free_address().port().to_string()));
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

/// Runs a snippet as a separate program with the dependencies of `tests/embedding`, which are built already. Returns
/// its output, or an empty text for a test that has passed.
fn run_snippet(code: &str) -> String {
    let program = tempfile::tempdir().expect("a temporary directory can be created");
    let manifest =
        fs::read_to_string(root().join("tests/embedding/Cargo.toml")).expect("the manifest exists");
    let manifest = manifest.replace("../..", &root().display().to_string());
    // With the same name, both programs would be built to the same file.
    let manifest = manifest.replace("name = \"embedding\"", "name = \"snippet\"");
    fs::write(program.path().join("Cargo.toml"), manifest).expect("the file can be written");
    fs::create_dir(program.path().join("src")).expect("the directory can be created");
    let is_test = code.contains("::test]");
    let (command, file) = if is_test { ("test", "src/lib.rs") } else { ("run", "src/main.rs") };
    fs::write(program.path().join(file), code).expect("the file can be written");
    let mut cargo = cargo(command, program.path());
    // Cargo finds no configuration above the temporary directory. With other compiler flags, it would build all
    // libraries again.
    cargo.arg("--config").arg(root().join(".cargo/config.toml"));
    let ran = cargo.current_dir(program.path()).output().expect("Cargo can be started");
    let errors = String::from_utf8_lossy(&ran.stderr);
    assert!(ran.status.success(), "a snippet fails:\n{code}\n{errors}");
    let output = String::from_utf8(ran.stdout).expect("the output is text");
    if is_test {
        assert!(output.contains("1 passed"), "the snippet has no test:\n{code}\n{output}");
        return String::new();
    }
    output
}
