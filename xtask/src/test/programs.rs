//! Runs test programs in parallel, one on each processor. `cargo test` runs them one after the other, and would leave
//! processors idle while tests wait for servers.

use super::durations::{self, Finished};
use crate::shell;
use anyhow::{Result, ensure};
use serde_json::Value;
use std::io::{BufRead as _, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, mpsc};
use std::time::{Duration, Instant};

/// The time to wait for further output of a program that has exited. A process that it has left can keep the pipe open.
const LAST_OUTPUT_TIMEOUT: Duration = Duration::from_secs(2);

/// A test program.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Program {
    /// The folder of its package, in which it runs.
    folder: PathBuf,
    /// The name of its package, such as `quorate-wal`. Tests print it in the command that repeats them.
    pub package_name: String,
    /// Its root source file.
    source: PathBuf,
    pub path: PathBuf,
    /// The arguments that select its tests.
    pub arguments: Vec<String>,
}

impl Program {
    /// Returns the folder name of its package, such as `wal`.
    pub fn package(&self) -> &str {
        self.folder.file_name().and_then(|name| name.to_str()).unwrap_or_default()
    }

    pub fn with_arguments(&self, arguments: Vec<String>) -> Self {
        Self { arguments, ..self.clone() }
    }

    /// Returns a program without tests.
    #[cfg(test)]
    pub fn stub(package_name: &str) -> Self {
        Self {
            folder: "/".into(),
            package_name: package_name.to_owned(),
            source: PathBuf::new(),
            path: "/usr/bin/true".into(),
            arguments: Vec::new(),
        }
    }

    /// Makes a command run in the folder of the package and with its variables, as `cargo test` does.
    pub fn set_folder(&self, command: &mut Command) {
        command.current_dir(&self.folder).env("CARGO_MANIFEST_DIR", &self.folder);
        command.env("CARGO_PKG_NAME", &self.package_name);
    }
}

/// The directories with the longest tests. These tests start first, so that processors are not idle at the end.
const LONGEST: [&str; 12] = [
    "tests/process",
    "tests/interop",
    "tests/differential",
    "tests/console",
    "tests/commands",
    "tests/kubernetes",
    "tests/tester",
    "tests/sim",
    "crates/backend",
    "crates/raft",
    "crates/server",
    "crates/mvcc",
];

/// Builds the test programs of `cargo test <arguments>`, and returns them.
pub fn build(arguments: &[&str]) -> Result<Vec<Program>> {
    Ok(build_with(arguments, |_| ())?.tests)
}

/// The executables of a build.
pub struct Built {
    pub tests: Vec<Program>,
    /// The other programs, which tests start.
    pub other_programs: Vec<PathBuf>,
}

/// Like [`build`], with a cargo command that `prepare` can change.
pub fn build_with(arguments: &[&str], prepare: impl FnOnce(&mut Command)) -> Result<Built> {
    let mut cargo = shell::cargo(&["test", "--no-run", "--message-format=json-render-diagnostics"]);
    cargo.args(arguments).stdout(Stdio::piped());
    prepare(&mut cargo);
    println!("$ {}", shell::show(&cargo));
    let output = cargo.spawn()?.wait_with_output()?;
    ensure!(output.status.success(), "building the tests failed; see the errors above");
    let text = String::from_utf8(output.stdout)?;
    let messages: Vec<Value> =
        text.lines().filter_map(|line| serde_json::from_str(line).ok()).collect();
    let mut tests: Vec<Program> = messages.iter().filter_map(program).collect();
    let other_programs = messages.iter().filter(|message| message["profile"]["test"] == false);
    let other_programs =
        other_programs.filter_map(|message| Some(message["executable"].as_str()?.into()));
    tests.sort_by_key(|program| {
        let position = LONGEST.iter().position(|folder| program.folder.ends_with(folder));
        position.unwrap_or(LONGEST.len())
    });
    Ok(Built { other_programs: other_programs.collect(), tests })
}

/// Returns the test program that a message of cargo reports.
fn program(message: &Value) -> Option<Program> {
    (message["profile"]["test"] == true).then_some(())?;
    Some(Program {
        folder: Path::new(message["manifest_path"].as_str()?).parent()?.to_owned(),
        package_name: package_name(message["package_id"].as_str()?)?.to_owned(),
        source: message["target"]["src_path"].as_str()?.into(),
        path: message["executable"].as_str()?.into(),
        arguments: Vec::new(),
    })
}

/// Returns the name in a package id of cargo: `<URL>#<name>@<version>`, or `<URL>#<version>` if the URL ends with the
/// name.
fn package_name(id: &str) -> Option<&str> {
    let (url, fragment) = id.rsplit_once('#')?;
    fragment.split_once('@').map_or(url.rsplit('/').next(), |(name, _)| Some(name))
}

/// Runs all programs, `at_once` of them at a time, and prints the output of each after its end. `prepare` can change the
/// commands, and `finish` receives each program with its tests.
pub fn run(
    programs: &[Program],
    at_once: usize,
    prepare: impl Fn(&mut Command) + Sync,
    finish: impl Fn(&Program, Vec<Finished>) -> Result<()> + Sync,
) -> Result<()> {
    let next = AtomicUsize::new(0);
    let failed_programs = Mutex::new(Vec::new());
    let work = || -> Result<()> {
        while let Some(program) = programs.get(next.fetch_add(1, Ordering::Relaxed)) {
            let started = Instant::now();
            let (lines, passed) = run_one(program, &prepare)?;
            let tests = durations::from_output(&lines, super::test_threads());
            let output_text: String = lines.into_iter().map(|(_, line)| line + "\n").collect();
            if !passed || !tests.is_empty() {
                // A single call, so that the output of different programs is not mixed.
                println!("{program}, {:.1} s\n{output_text}", started.elapsed().as_secs_f64());
            }
            if !passed {
                let report = format!("{program}\n{}", failure_summary(&output_text));
                failed_programs.lock().expect("the lock is not poisoned").push(report);
            }
            finish(program, tests)?;
        }
        Ok(())
    };
    std::thread::scope(|scope| {
        let threads: Vec<_> = (0..at_once).map(|_| scope.spawn(work)).collect();
        threads.into_iter().try_for_each(|thread| thread.join().expect("the thread does not panic"))
    })?;
    let failed_programs = failed_programs.into_inner().expect("the lock is not poisoned");
    ensure!(failed_programs.is_empty(), "tests failed:\n{}", failed_programs.join("\n"));
    Ok(())
}

/// Returns the lines of a test program's output that name the failed and unfinished tests, and the panics. The final
/// error repeats them, because CI systems often show only the end of a log.
fn failure_summary(output: &str) -> String {
    const LINES_PER_PANIC: usize = 8;
    const LINE_CHARACTERS_MAX: usize = 300;
    let mut summary = String::new();
    let mut remaining_panic_lines = 0;
    for line in output.lines() {
        if line.starts_with("thread ") && line.contains(" panicked at ") {
            remaining_panic_lines = LINES_PER_PANIC;
        } else if line.starts_with("stack backtrace:") || line.starts_with("failures:") {
            remaining_panic_lines = 0;
        }
        let slow_test = line.split_once(" has been running for over ").map(|(test, _)| test);
        let is_unfinished = slow_test.is_some_and(|test| !output.contains(&format!("{test} ... ")));
        if remaining_panic_lines > 0
            || is_unfinished
            || line.starts_with("error: ")
            || line.ends_with("... FAILED")
        {
            summary.extend(line.chars().take(LINE_CHARACTERS_MAX).chain(['\n']));
        }
        remaining_panic_lines = remaining_panic_lines.saturating_sub(1);
    }
    summary
}

/// Runs a program. Returns the lines of its output with their times, and whether all its tests have passed.
fn run_one(
    program: &Program,
    prepare: impl Fn(&mut Command),
) -> Result<(Vec<(Duration, String)>, bool)> {
    let (reader, writer) = std::io::pipe()?;
    let mut command = Command::new(&program.path);
    program.set_folder(&mut command);
    command
        .args(&program.arguments)
        .stdin(Stdio::null())
        .stdout(writer.try_clone()?)
        .stderr(writer);
    prepare(&mut command);
    let (started, output) = (Instant::now(), Arc::new(Mutex::new(Vec::new())));
    let (lines, (end_sender, end)) = (Arc::clone(&output), mpsc::sync_channel(1));
    std::thread::spawn(move || {
        for line in BufReader::new(reader).split(b'\n').map_while(Result::ok) {
            let line = (started.elapsed(), String::from_utf8_lossy(&line).into_owned());
            lines.lock().expect("the lock is not poisoned").push(line);
        }
        end_sender.send(())
    });
    let status = super::time_limit::run(&mut command);
    // The command has the last writers of the pipe.
    drop(command);
    let _ = end.recv_timeout(LAST_OUTPUT_TIMEOUT);
    let mut lines = std::mem::take(&mut *output.lock().expect("the lock is not poisoned"));
    let failure = match status {
        Ok(status) if status.success() => return Ok((lines, true)),
        Ok(status) => format!("{program}: {status}"),
        Err(error) => format!("error: {error:#}"),
    };
    lines.push((started.elapsed(), failure));
    Ok((lines, false))
}

impl std::fmt::Display for Program {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let source = self.source.strip_prefix(crate::root()).unwrap_or(&self.source);
        let name = self.path.file_name().unwrap_or_default();
        write!(f, "     Running {} ({})", source.display(), name.display())
    }
}

#[cfg(test)]
mod tests {
    use super::{Program, failure_summary, package_name, program, run};
    use serde_json::json;
    use std::path::Path;

    #[test]
    fn only_test_programs_are_selected() {
        let message = |test: bool, executable| {
            json!({
                "manifest_path": "/here/crates/raft/Cargo.toml",
                "package_id": "path+file:///here/crates/raft#quorate-raft@0.1.0",
                "target": {"src_path": "/here/crates/raft/src/lib.rs"},
                "profile": {"test": test},
                "executable": executable,
            })
        };
        let built = program(&message(true, Some("/here/raft-1"))).unwrap();
        assert_eq!(built.folder, Path::new("/here/crates/raft"));
        assert_eq!(built.package_name, "quorate-raft");
        assert_eq!(package_name("path+file:///here/xtask#0.1.0"), Some("xtask"));
        assert_eq!(program(&message(false, Some("/here/server"))), None);
        assert_eq!(program(&message(true, None)), None);
    }

    #[test]
    fn the_summary_has_failed_tests_and_their_panics() {
        let (failed, panic) =
            ("test b ... FAILED\n", "thread 'b' (7) panicked at b.rs:1:1:\nno leader\n");
        let output =
            format!("test a ... ok\n{failed}\nfailures:\nlog\n{panic}stack backtrace:\n   0: b\n");
        assert_eq!(failure_summary(&output), format!("{failed}{panic}"));
    }

    #[test]
    fn the_summary_has_the_tests_that_hang() {
        let [a, b] =
            ["a", "b"].map(|name| format!("test {name} has been running for over 60 seconds\n"));
        assert_eq!(
            failure_summary(&format!("{a}{b}test a ... ok\nerror: x hangs\n")),
            b + "error: x hangs\n"
        );
    }

    #[test]
    fn a_failed_program_does_not_stop_the_others() {
        let program = |name: &str| Program {
            source: name.into(),
            path: format!("/usr/bin/{name}").into(),
            ..Program::stub("")
        };
        let run = |names: [&str; 3]| run(&names.map(program), 2, |_| {}, |_, _| Ok(()));
        let error = run(["false", "env", "false"]).unwrap_err().to_string();
        assert_eq!(error.matches("Running false").count(), 2, "{error}");
        assert!(!error.contains("env"), "{error}");
        run(["true", "env", "true"]).unwrap();
    }
}
