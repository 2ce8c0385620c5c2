//! The table `[package.metadata.tests]`, in which a manifest declares how the tests of its package run, and which
//! programs they need. So `./test -p <package>` installs and builds no others.

use crate::shell;
use anyhow::{Context as _, Result};
use serde::Deserialize;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

/// The declarations of all packages.
#[derive(Debug)]
pub struct Workspace {
    /// Cargo's target directory, which depends on the settings of the user.
    pub target: PathBuf,
    declarations: BTreeMap<String, Declaration>,
}

/// The table of a package. Names of tests are complete, with their modules.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Declaration {
    pub group: Group,
    /// The tests that run while no other test does.
    pub alone: Vec<String>,
    /// The tests of `./test --quick`. The default is all of an ordinary package, and none of the others.
    pub quick: Option<Vec<String>>,
    /// Whether the tests start the program `quorate`.
    server: bool,
    /// Arguments for `scripts/prepare`.
    tools: Vec<String>,
    /// Groups of `cargo xtask peers`.
    peers: Vec<String>,
}

/// The tests that run at the same time (`schedule.rs`).
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Group {
    #[default]
    Ordinary,
    Cluster,
}

/// The requirements of a test run, as in [`Declaration`].
#[derive(Debug, Default, PartialEq)]
pub struct Needs<'a> {
    pub server: bool,
    pub tools: BTreeSet<&'a str>,
    pub peers: BTreeSet<&'a str>,
}

impl Workspace {
    pub fn read() -> Result<Self> {
        Self::parse(&shell::read(shell::cargo(&["metadata", "--format-version=1", "--no-deps"]))?)
    }

    /// Parses the output of `cargo metadata`.
    pub fn parse(text: &str) -> Result<Self> {
        let metadata: Value = serde_json::from_str(text)?;
        let mut declarations = BTreeMap::new();
        for package in metadata["packages"].as_array().context("cargo lists no packages")? {
            let name = package["name"].as_str().context("a package has no name")?;
            let declaration = Option::deserialize(&package["metadata"]["tests"])
                .with_context(|| format!("[package.metadata.tests] of {name} is invalid"))?;
            declarations.insert(name.to_owned(), declaration.unwrap_or_default());
        }
        let target = metadata["target_directory"].as_str().context("cargo names no target")?;
        Ok(Self { target: target.into(), declarations })
    }

    pub fn declaration(&self, package: &str) -> &Declaration {
        &self.declarations[package]
    }

    /// Returns the requirements of `cargo test <args>`.
    pub fn needs(&self, args: &[&str]) -> Needs<'_> {
        let selected = selected_packages(args);
        let mut needs = Needs::default();
        for (package, declared) in &self.declarations {
            if selected.is_empty() || selected.contains(&package.as_str()) {
                needs.server |= declared.server;
                needs.tools.extend(declared.tools.iter().map(String::as_str));
                needs.peers.extend(declared.peers.iter().map(String::as_str));
            }
        }
        needs
    }
}

/// Returns the names of the packages in the arguments of `cargo test`. The list is empty if any can be selected.
pub fn selected_packages<'a>(args: &[&'a str]) -> Vec<&'a str> {
    let mut args = args.iter().copied().take_while(|arg| *arg != "--");
    let mut names = Vec::new();
    while let Some(arg) = args.next() {
        match arg.strip_prefix("--package").or(arg.strip_prefix("-p")) {
            Some("") => names.extend(args.next()),
            Some(name) => names.push(name.trim_start_matches('=')),
            None if arg == "--workspace" || arg == "--all" => return Vec::new(),
            None => {}
        }
    }
    let has_pattern = names.iter().any(|name| name.contains(['*', '?', '[', '@', ':']));
    if has_pattern { Vec::new() } else { names }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::root;
    use std::fs;
    use std::os::unix::fs::symlink;
    use std::process::Command;

    #[test]
    fn only_selected_packages_have_requirements() {
        let workspace = Workspace::read().unwrap();
        let of = |line: &'static str| workspace.needs(&line.split(' ').collect::<Vec<_>>());
        for line in ["-p quorate-mvcc", "-pquorate-wal name", "--package=quorate-raft -- -p xtask"]
        {
            assert_eq!(of(line), Needs::default(), "{line}");
        }
        let history = Needs { server: true, tools: ["pip"].into(), peers: ["etcd"].into() };
        assert_eq!(of("-p quorate-mvcc --package quorate-history"), history);
        for line in ["name", "-p quorate-*", "-p quorate-mvcc --workspace"] {
            assert_eq!(of(line), workspace.needs(&[]), "{line}");
        }
    }

    #[test]
    fn every_package_that_starts_servers_declares_it() {
        for entry in fs::read_dir(root().join("tests")).unwrap() {
            let manifest =
                fs::read_to_string(entry.unwrap().path().join("Cargo.toml")).unwrap_or_default();
            let is_declared = manifest.contains("\ngroup = \"cluster\"\nserver = true\n");
            assert!(
                is_declared || !manifest.contains("\nprocess"),
                "add [package.metadata.tests]:\n{manifest}"
            );
        }
    }

    /// Runs `scripts/prepare` on a simulated `system` without valgrind, and returns its messages.
    fn prepare(system: &str, args: &str) -> String {
        let folder = tempfile::tempdir().unwrap();
        symlink("/usr/bin/true", folder.path().join("apt-get")).unwrap();
        let script = format!(
            "uname() {{ echo {system}; }}; id() {{ echo 1000; }}; valgrind() {{ false; }}
             sudo() {{ echo \"ran sudo $*\"; }}; PATH=$0:$PATH; set -- {args}; . scripts/prepare 2>&1"
        );
        let output = Command::new("sh")
            .args(["-c", &script])
            .arg(folder.path())
            .current_dir(root())
            .output();
        String::from_utf8(output.unwrap().stdout).unwrap()
    }

    #[test]
    fn prepare_announces_sudo_and_installs_only_on_linux() {
        assert_eq!(prepare("Linux", ""), "");
        let output = prepare("Linux", "valgrind");
        assert!(
            output.starts_with("prepare: using sudo to install valgrind\nran sudo"),
            "{output}"
        );
        assert_eq!(
            prepare("Darwin", "valgrind"),
            "prepare: please install the equivalent of: valgrind\n"
        );
        assert!(prepare("MINGW64_NT-10.0", "").contains("Windows is not supported"));
    }
}
