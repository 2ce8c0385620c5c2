//! Runs the tests of test programs one at a time, with limits, because a mutant can run forever or use all memory.
//!
//! Each test runs with low priority. It has its own process group, so that the servers that it started are stopped
//! with it.

use anyhow::{Context, Result, ensure};
use rustix::process::{Pid, Signal, kill_process_group};
use serde_json::Value;
use std::ffi::OsStr;
use std::fs;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::sync_channel;
use std::thread;
use std::time::Duration;

/// The test programs of a build, and the server that they start.
#[derive(Debug, Default)]
pub struct Programs {
    pub tests: Vec<Program>,
    pub server: PathBuf,
}

/// A test program.
#[derive(Debug, Clone)]
pub struct Program {
    /// Package and target, such as `wal/damage`.
    pub name: String,
    pub kind: Kind,
    path: PathBuf,
    /// The folder of its package, where cargo runs it.
    folder: PathBuf,
}

/// The kind of code that the tests of a program run. Mutants are tried in this order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// Functions of a crate.
    Crate,
    /// Simulated clusters.
    Simulation,
    /// Servers and command lines.
    Process,
}

/// The result of a test.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RunResult {
    Passed,
    Failed,
    TimedOut,
}

/// Maximum address space of each process, in KiB.
const MEMORY_KIB: u64 = 12 << 20;

impl Programs {
    /// Returns the programs in the messages of a build.
    pub fn from_messages(messages: &[Value]) -> Self {
        let mut programs = Self::default();
        for message in messages {
            let Some(path) = message["executable"].as_str().map(PathBuf::from) else { continue };
            let (target, kind) = (&message["target"]["name"], &message["target"]["kind"][0]);
            if message["profile"]["test"] != true {
                if target == "quorate" && kind == "bin" {
                    programs.server = path;
                }
            } else if kind != "bench" && kind != "example" {
                programs.tests.extend(Program::from_message(message, path));
            }
        }
        programs.tests.sort_by(|a, b| (a.kind, &a.name).cmp(&(b.kind, &b.name)));
        programs
    }

    /// Returns a hash that identifies the build of a test program, and of the server if the tests start it.
    pub fn stamp(&self, program: &Program) -> Result<u64> {
        let mut hasher = DefaultHasher::new();
        let server = (program.kind == Kind::Process).then_some(&self.server);
        for path in std::iter::once(&program.path).chain(server) {
            let data = fs::metadata(path).with_context(|| format!("reading {}", path.display()))?;
            (path, data.modified()?, data.len()).hash(&mut hasher);
        }
        Ok(hasher.finish())
    }

    /// Runs a test with the mutants in `enabled` enabled, and writes the mutants that the test reaches to the file
    /// `reached`.
    pub fn run(
        &self,
        program: &Program,
        test: &str,
        enabled: &[u64],
        reached: &Path,
        timeout: Duration,
    ) -> Result<RunResult> {
        let scratch = tempfile::tempdir()?;
        let mut command = program.command(enabled);
        command.arg("--exact").arg(test).env("QUORATE_MUTANTS_REACHED", reached);
        command.env("QUORATE_BIN", &self.server).env_remove("QUORATE_SUBJECT");
        command.env("TMPDIR", scratch.path()).process_group(0);
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        wait(command.spawn().context("running a test")?, timeout)
    }
}

impl Program {
    fn from_message(message: &Value, path: PathBuf) -> Option<Self> {
        let folder = Path::new(message["manifest_path"].as_str()?).parent()?.to_owned();
        let package = folder.file_name()?.to_str()?;
        let parent = folder.parent().and_then(Path::file_name);
        let kind = match package {
            "sim" => Kind::Simulation,
            "fuzz" | "raft-scripts" | "schedules" | "testkit" | "checks" => Kind::Crate,
            _ if parent == Some(OsStr::new("crates")) => Kind::Crate,
            _ => Kind::Process,
        };
        let name = format!("{package}/{}", message["target"]["name"].as_str()?);
        Some(Self { name, kind, path, folder })
    }

    /// Returns the command that runs the program with the mutants in `enabled`.
    pub fn command(&self, enabled: &[u64]) -> Command {
        let numbers: Vec<String> = enabled.iter().map(u64::to_string).collect();
        let mut command = Command::new("sh");
        command.args(["-c", r#"ulimit -v "$0"; exec nice -n 5 "$@""#, &MEMORY_KIB.to_string()]);
        command.arg(&self.path).env("QUORATE_MUTANT", numbers.join(","));
        command.current_dir(&self.folder).env("CARGO_MANIFEST_DIR", &self.folder);
        // Unoptimized code with copied functions needs a larger stack.
        command.env("RUST_MIN_STACK", (16 << 20).to_string());
        // Tests must not build programs, because this would take minutes.
        command.env("CARGO", "false");
        command
    }

    /// Returns the names of the tests in the program.
    pub fn tests(&self) -> Result<Vec<String>> {
        let listed = Command::new(&self.path).arg("--list").current_dir(&self.folder).output()?;
        ensure!(listed.status.success(), "listing the tests of {} failed", self.path.display());
        let text = String::from_utf8(listed.stdout)?;
        Ok(text.lines().filter_map(|line| line.strip_suffix(": test")).map(str::to_owned).collect())
    }
}

/// Waits until a test ends, and stops all processes that it started.
pub fn wait(mut child: Child, timeout: Duration) -> Result<RunResult> {
    let group = i32::try_from(child.id()).ok().and_then(Pid::from_raw);
    let (sender, receiver) = sync_channel(1);
    let waiter = thread::spawn(move || sender.send(child.wait()));
    let status = receiver.recv_timeout(timeout);
    if let Some(group) = group {
        // This fails if all processes have ended.
        let _ = kill_process_group(group, Signal::KILL);
    }
    let result = match status {
        Ok(status) => {
            if status?.success() {
                RunResult::Passed
            } else {
                RunResult::Failed
            }
        }
        Err(_) => RunResult::TimedOut,
    };
    // After a timeout, this thread sends the status of the killed test, which is not needed.
    let _ = waiter.join();
    Ok(result)
}
