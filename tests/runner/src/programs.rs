//! Builds test programs, and lists their tests.

use crate::shell;
use anyhow::{Result, ensure};
use serde_json::Value;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// A test program.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Program {
    /// The folder of its package, in which it runs.
    folder: PathBuf,
    /// The name of its package, such as `quorate-wal`. Tests print it in the command that repeats them.
    pub package_name: String,
    /// The name of a benchmark. It has no test harness, and its trial run counts as one test.
    pub(crate) benchmark: Option<String>,
    /// The executable.
    pub path: PathBuf,
}

impl Program {
    /// Returns a command that runs in the folder of the package and with its variables, as in `cargo test`.
    pub(crate) fn command(&self) -> Command {
        let mut command = Command::new(&self.path);
        command.current_dir(&self.folder).env("CARGO_MANIFEST_DIR", &self.folder);
        command.env("CARGO_PKG_NAME", &self.package_name).stdin(Stdio::null());
        command
    }

    /// Returns the names of the tests that these arguments of the test harness select.
    pub(crate) fn list(&self, filters: &[String]) -> Result<Vec<String>> {
        if let Some(name) = &self.benchmark {
            let is_selected = filters.is_empty() || filters.first() == Some(name);
            return Ok(Vec::from_iter(is_selected.then(|| name.clone())));
        }
        let mut command = self.command();
        // A build for coverage would leave a profile in the folder of the package.
        command.args(filters).arg("--list").env("LLVM_PROFILE_FILE", "/dev/null");
        let listing = shell::read(command)?;
        Ok(listing
            .lines()
            .filter_map(|line| line.strip_suffix(": test"))
            .map(str::to_owned)
            .collect())
    }

    /// Returns a command of the system as a program with the single test `name`.
    #[cfg(test)]
    pub(crate) fn stub(package_name: &str, name: &str) -> Self {
        Self {
            folder: "/".into(),
            package_name: package_name.to_owned(),
            benchmark: Some(name.to_owned()),
            path: name.into(),
        }
    }
}

/// Builds the test programs of `cargo test`. `select` adds its arguments.
pub fn build(select: impl FnOnce(&mut Command)) -> Result<Vec<Program>> {
    let mut cargo = shell::cargo(&["test", "--no-run", "--message-format=json-render-diagnostics"]);
    select(cargo.stdout(Stdio::piped()));
    let output = cargo.spawn()?.wait_with_output()?;
    ensure!(output.status.success(), "building the tests failed; see the errors above");
    let text = String::from_utf8(output.stdout)?;
    let messages: Vec<Value> =
        text.lines().filter_map(|line| serde_json::from_str(line).ok()).collect();
    let mut tests: Vec<Program> = messages.iter().filter_map(program).collect();
    tests.sort_by(|a, b| a.path.cmp(&b.path));
    Ok(tests)
}

/// Returns the test program that a message of cargo reports.
fn program(message: &Value) -> Option<Program> {
    (message["profile"]["test"] == true).then_some(())?;
    let target = &message["target"];
    Some(Program {
        folder: Path::new(message["manifest_path"].as_str()?).parent()?.to_owned(),
        package_name: package_name(message["package_id"].as_str()?)?.to_owned(),
        benchmark: target["name"]
            .as_str()
            .filter(|_| target["kind"][0] == "bench")
            .map(str::to_owned),
        path: message["executable"].as_str()?.into(),
    })
}

/// Returns the name in a package id of cargo: `<URL>#<name>@<version>`, or `<URL>#<version>` if the URL ends with the
/// name.
fn package_name(id: &str) -> Option<&str> {
    let (url, fragment) = id.rsplit_once('#')?;
    fragment.split_once('@').map_or(url.rsplit('/').next(), |(name, _)| Some(name))
}

#[cfg(test)]
mod tests {
    use super::{package_name, program};
    use serde_json::json;
    use std::path::Path;

    #[test]
    fn only_test_programs_are_selected() {
        let message = |test: bool, executable| {
            json!({
                "manifest_path": "/here/crates/raft/Cargo.toml",
                "package_id": "path+file:///here/crates/raft#quorate-raft@0.1.0",
                "target": {"name": "raft", "kind": ["lib"]},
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
}
