//! The table `[package.metadata.tests]`, in which a manifest declares how the tests of its package run, and which
//! programs they need. So `./test -p <package>` installs and builds no others.

use crate::selection::{Selection, Tier, matches};
use crate::shell;
use anyhow::{Context as _, Result, bail};
use serde_json::{Value, from_value};
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

/// The declarations of all packages.
#[derive(Debug)]
pub struct Workspace {
    /// Cargo's target directory, which depends on the settings of the user.
    pub target: PathBuf,
    pub(crate) declarations: BTreeMap<String, Declaration>,
}

/// The table of a package. Its lists have complete names of tests, or patterns such as `tls::*`.
#[derive(Debug, Default)]
pub struct Declaration {
    /// Whether the tests start servers as processes.
    pub is_cluster: bool,
    /// The tests of the short tier. The default is none of a cluster package, and all of the others.
    short: Option<Vec<String>>,
    /// The tests that only the full tier has, each with the group of `cargo xtask peers` that is too slow to build for CI.
    full_only: BTreeMap<String, String>,
    /// The tests of each [`Load`]. The default is `waiting` in a cluster package, and `busy` in the others.
    waiting: Vec<String>,
    busy: Vec<String>,
    alone: Vec<String>,
    /// The tests that need the debug build of the server, whatever program `--server` names.
    debug: Vec<String>,
    /// Whether the tests start the program `quorate`.
    server: bool,
    /// Arguments for `scripts/prepare`.
    tools: Vec<String>,
    /// Groups of `cargo xtask peers`.
    peers: Vec<String>,
    /// Whether cargo reports a target with tests, and one with examples in its documentation.
    has_tests: bool,
    pub has_doc_tests: bool,
}

/// The part of the machine that a test needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Load {
    /// A processor: the test computes, or generates load.
    Busy,
    /// A part of a processor: the test mostly waits.
    Waiting,
    /// This many percent of a processor, according to an earlier run.
    Measured(usize),
    /// All of it: the test measures time, or expects saturated servers to meet their timeouts.
    Alone,
}

/// The requirements of a test run, as in [`Declaration`].
#[derive(Debug, Default, PartialEq)]
pub struct Needs<'a> {
    pub server: bool,
    pub tools: BTreeSet<&'a str>,
    pub peers: BTreeSet<&'a str>,
}

impl Workspace {
    /// Reads the manifests.
    pub fn read() -> Result<Self> {
        Self::parse(&shell::read(shell::cargo(&["metadata", "--format-version=1", "--no-deps"]))?)
    }

    /// Parses the output of `cargo metadata`.
    pub(crate) fn parse(text: &str) -> Result<Self> {
        let metadata: Value = serde_json::from_str(text)?;
        let mut declarations = BTreeMap::new();
        for package in metadata["packages"].as_array().context("cargo lists no packages")? {
            let name = package["name"].as_str().context("a package has no name")?;
            let has_target = |key: &str| {
                package["targets"]
                    .as_array()
                    .into_iter()
                    .flatten()
                    .any(|target| target[key] == true)
            };
            let mut declaration = Declaration {
                has_tests: has_target("test"),
                has_doc_tests: has_target("doctest"),
                ..Declaration::default()
            };
            for (key, value) in package["metadata"]["tests"].as_object().into_iter().flatten() {
                let invalid =
                    || format!("`{key}` in [package.metadata.tests] of {name} is invalid");
                declaration.set(key, value.clone()).with_context(invalid)?;
            }
            declarations.insert(name.to_owned(), declaration);
        }
        let target = metadata["target_directory"].as_str().context("cargo names no target")?;
        Ok(Self { target: target.into(), declarations })
    }

    /// Returns the packages that have tests in a selection.
    pub(crate) fn packages(&self, selection: &Selection) -> Vec<&str> {
        let selected = self.declarations.iter().filter(|(name, declared)| {
            (declared.has_tests || declared.has_doc_tests)
                && selection.has_package(name)
                && selection.clusters.is_none_or(|clusters| clusters == declared.is_cluster)
                && declared.has_tier(selection.tier)
        });
        selected.map(|(name, _)| name.as_str()).collect()
    }

    pub(crate) fn needs(&self, selection: &Selection) -> Needs<'_> {
        let mut needs = Needs::default();
        for package in self.packages(selection) {
            let declared = &self.declarations[package];
            needs.server |= declared.server;
            if selection.tier != Tier::Short {
                needs.tools.extend(declared.tools.iter().map(String::as_str));
                needs.peers.extend(declared.peers.iter().map(String::as_str));
            }
            if selection.tier == Tier::Full {
                needs.peers.extend(declared.full_only.values().map(String::as_str));
            }
        }
        needs
    }
}

impl Declaration {
    fn set(&mut self, key: &str, value: Value) -> Result<()> {
        match key {
            "group" if value == "cluster" || value == "ordinary" => {
                self.is_cluster = value == "cluster"
            }
            "short" => self.short = from_value(value)?,
            "full-only" => self.full_only = from_value(value)?,
            "waiting" => self.waiting = from_value(value)?,
            "busy" => self.busy = from_value(value)?,
            "alone" => self.alone = from_value(value)?,
            "debug" => self.debug = from_value(value)?,
            "server" => self.server = from_value(value)?,
            "tools" => self.tools = from_value(value)?,
            "peers" => self.peers = from_value(value)?,
            _ => bail!("TESTING.md lists the keys and their values"),
        }
        Ok(())
    }

    /// Returns true if the package can have tests in `tier`.
    pub fn has_tier(&self, tier: Tier) -> bool {
        match tier {
            Tier::Short => {
                self.short.as_ref().map_or(!self.is_cluster, |patterns| !patterns.is_empty())
            }
            Tier::Rest => self.is_cluster || self.short.is_some(),
            Tier::Full => true,
        }
    }

    pub fn is_in_tier(&self, test: &str, tier: Tier) -> bool {
        let is_full_only = self.full_only.keys().any(|pattern| matches(pattern, test));
        match tier {
            Tier::Short => self.is_short(test),
            Tier::Rest => !self.is_short(test) && !is_full_only,
            Tier::Full => true,
        }
    }

    fn is_short(&self, test: &str) -> bool {
        self.short.as_ref().map_or(!self.is_cluster, |patterns| is_listed(patterns, test))
    }

    pub fn needs_debug_build(&self, test: &str) -> bool {
        is_listed(&self.debug, test)
    }

    pub fn load(&self, test: &str) -> Load {
        let default = if self.is_cluster { Load::Waiting } else { Load::Busy };
        let lists =
            [(&self.alone, Load::Alone), (&self.waiting, Load::Waiting), (&self.busy, Load::Busy)];
        lists
            .iter()
            .find(|(patterns, _)| is_listed(patterns, test))
            .map_or(default, |(_, load)| *load)
    }

    /// Returns the entries of all lists of tests.
    pub fn patterns(&self) -> impl Iterator<Item = &String> {
        self.short
            .iter()
            .chain([&self.waiting, &self.busy, &self.alone, &self.debug])
            .flatten()
            .chain(self.full_only.keys())
    }
}

fn is_listed(patterns: &[String], test: &str) -> bool {
    patterns.iter().any(|pattern| matches(pattern, test))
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
        let of = |line: &'static str| workspace.needs(&Selection::from_line(line).unwrap());
        for line in ["-p quorate-mvcc", "-pquorate-wal name", "--package=quorate-raft -- -p xtask"]
        {
            assert_eq!(of(line), Needs::default(), "{line}");
        }
        let history = Needs { server: true, tools: ["pip"].into(), peers: ["etcd"].into() };
        assert_eq!(of("-p quorate-mvcc --package quorate-history"), history);
        for line in ["name", "-p quorate-*", "-p quorate-mvcc --workspace"] {
            assert_eq!(of(line), of("--all"), "{line}");
        }
        assert_eq!(&of("--all").peers - &of("--rest").peers, ["client", "envtest"].into());
        assert_eq!(of(""), Needs { server: true, ..Needs::default() });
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
