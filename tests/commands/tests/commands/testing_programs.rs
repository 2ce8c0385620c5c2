//! Runs the tests for Go, Java and Python in `docs/testing-programs.md`. `cargo xtask peers` installs their libraries.
//! Tests of other crates run the page's code for Rust and the shell.

use process::subject;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;
use tempfile::TempDir;

/// The time limit of each program, in seconds. It includes the Go compiler.
const SECONDS: &str = "240";

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

/// Writes the page's code in a language into a file in a new directory. Returns `None` if the server under test is not
/// Quorate, or if `library` is missing.
fn snippet(language: &str, file: &str, library: &str) -> Option<TempDir> {
    testkit::installed::peer(library)?;
    if !process::require_quorate() {
        return None;
    }
    let page =
        fs::read_to_string(root().join("docs/testing-programs.md")).expect("the page exists");
    let (_, rest) =
        page.split_once(&format!("```{language}\n")).expect("the page has the language");
    let (code, _) = rest.split_once("```\n").expect("the block ends");
    let folder = tempfile::tempdir().expect("a temporary directory can be created");
    fs::write(folder.path().join(file), code).expect("the file can be written");
    for name in ["quorate", "quoratectl"] {
        symlink(&subject().path, folder.path().join(name)).expect("the name is new");
    }
    Some(folder)
}

/// Runs a command in the directory, which also has the programs. Returns its output.
fn run(folder: &TempDir, words: &[&str], env: &[(&str, &str)]) -> String {
    let path = std::env::var("PATH").expect("PATH is set");
    let mut command = Command::new("timeout");
    command.arg(SECONDS).args(words).current_dir(folder).envs(env.iter().copied());
    command.env("PATH", format!("{}:{path}", folder.path().display()));
    let output = command.output().expect("timeout starts");
    let [text, errors] =
        [output.stdout, output.stderr].map(|text| String::from_utf8_lossy(&text).into_owned());
    assert!(output.status.success(), "{words:?}: {}\n{text}{errors}", output.status);
    text
}

#[test]
fn the_test_for_go_passes() {
    let Some(folder) = snippet("go", "put_test.go", "etcd-3.7.5") else { return };
    // etcd's programs are built with the same versions, so that the client is compiled already.
    for file in ["go.mod", "go.sum"] {
        fs::copy(root().join("tests/interop/go").join(file), folder.path().join(file))
            .expect("the file can be copied");
    }
    let test = ["go", "test", "-v", "-vet=off", "-trimpath", "-buildvcs=false", "."];
    let output = run(&folder, &test, &[("CGO_ENABLED", "0")]);
    assert!(output.contains("--- PASS: TestPut"), "{output}");
}

#[test]
fn the_test_for_java_passes() {
    let Some(folder) = snippet("java", "PutTest.java", "libraries/java") else { return };
    let libraries = root().join("target/peers/libraries/java/*").display().to_string();
    run(&folder, &["javac", "-cp", &libraries, "PutTest.java"], &[]);
    let launcher = "org.junit.platform.console.ConsoleLauncher";
    let test = ["execute", "--select-class=PutTest", "--details=summary"];
    let java = ["java", "-cp", &format!("{libraries}:."), launcher];
    let output = run(&folder, &[&java[..], &test].concat(), &[]);
    assert!(output.contains("1 tests successful"), "{output}");
}

#[test]
fn the_test_for_python_passes() {
    let Some(folder) = snippet("python", "test_put.py", "libraries/python") else { return };
    let libraries = root().join("target/peers/libraries/python").display().to_string();
    let output = run(&folder, &["python3", "-m", "pytest"], &[("PYTHONPATH", &libraries)]);
    assert!(output.contains("1 passed"), "{output}");
}
