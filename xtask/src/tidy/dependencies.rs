//! Checks that the dependencies of the crates follow the layers of ARCHITECTURE.md.
//!
//! A crate can only depend on crates in lower layers. Dependencies for tests can also include the test kit. Some
//! libraries must have a single version. `deny.toml` has the rules for licences and sources.

use super::Violation;
use crate::shell;
use anyhow::{Context, Result};
use serde_json::Value;

/// The layer of each crate. These crates cannot depend on a crate that is missing here.
const LAYERS: &[(&str, u32)] = &[
    ("quorate-go", 0),
    ("quorate-grpc", 0),
    ("quorate-limits", 0),
    ("quorate-api", 1),
    ("quorate-failpoint", 1),
    ("quorate-http2", 1),
    ("quorate-identity", 1),
    ("quorate-raftpb", 1),
    ("quorate-vfs", 1),
    ("quorate-bolt", 2),
    ("quorate-logger", 2),
    ("quorate-net", 2),
    ("quorate-raft", 2),
    ("quorate-transcode", 2),
    ("quorate-usage", 2),
    ("quorate-values", 2),
    ("quorate-wal", 2),
    ("quorate-backend", 3),
    ("quorate-client", 3),
    ("quorate-console", 3),
    ("quorate-peer", 3),
    ("quorate-auth", 4),
    ("quorate-cli", 4),
    ("quorate-doctor", 4),
    ("quorate-lease", 4),
    ("quorate-member", 4),
    ("quorate-mvcc", 4),
    ("quorate-apply", 5),
    ("quorate-lineage", 5),
    ("quorate-backup", 6),
    ("quorate-server", 7),
    ("quorate-config", 8),
    ("quorate-ctl", 8),
    ("quorate-serve", 9),
    ("quorate-proxy", 9),
    ("quorate-utl", 9),
    ("quorate", 10),
    ("quorate-benchmark", 9),
    ("quorate-raftexample", 9),
];

/// The layer of tests and tools, which can depend on all crates.
const TOOLS_LAYER: u32 = 99;

/// Crates that the tests of all crates can use.
const FOR_TESTS: [&str; 3] = ["quorate-fake-server", "quorate-schedules", "quorate-testkit"];

/// The raft crate has no clock, threads, files, network or randomness.
const BANNED_IN_RAFT: [&str; 8] =
    ["tokio", "rustix", "nix", "crossbeam-channel", "rand", "mio", "hyper", "parking_lot"];

/// Crates that must have a single version, as their types are part of the interfaces between Quorate's crates.
const SINGLE_VERSION: [&str; 4] = ["prost", "bytes", "hyper", "thiserror"];

pub(super) fn check() -> Result<Vec<Violation>> {
    let text = shell::read(shell::cargo(&["metadata", "--format-version", "1"]))?;
    let metadata: Value = serde_json::from_str(&text).context("reading cargo's metadata")?;
    let packages =
        metadata["packages"].as_array().context("the output of cargo has no packages")?;
    let mut found = Vec::new();
    for package in packages {
        let name = package["name"].as_str().unwrap_or_default();
        if package["source"].is_null() {
            for dependency in package["dependencies"].as_array().into_iter().flatten() {
                let to = dependency["name"].as_str().unwrap_or_default();
                let is_internal = !dependency["path"].is_null();
                let for_tests = dependency["kind"] == "dev";
                found.extend(
                    forbidden(name, to, is_internal, for_tests)
                        .map(|rule| violation(package, rule)),
                );
            }
        }
    }
    for single in SINGLE_VERSION {
        let versions = packages.iter().filter(|package| package["name"] == single).count();
        if versions > 1 {
            let rule = format!("there are {versions} versions of {single}: use a single version");
            found.push(Violation { path: "Cargo.lock".into(), line: 0, rule });
        }
    }
    Ok(found)
}

fn violation(package: &Value, rule: String) -> Violation {
    let path = package["manifest_path"].as_str().unwrap_or_default();
    let root = crate::root();
    let path = path.strip_prefix(&*root.to_string_lossy()).unwrap_or(path);
    Violation { path: path.trim_start_matches('/').to_owned(), line: 0, rule }
}

fn layer(name: &str) -> u32 {
    LAYERS
        .iter()
        .find(|(crate_name, _)| *crate_name == name)
        .map_or(TOOLS_LAYER, |(_, layer)| *layer)
}

/// Returns the reason why `from` must not depend on `to`.
fn forbidden(from: &str, to: &str, is_internal: bool, for_tests: bool) -> Option<String> {
    if from == "quorate-raft" && !for_tests && BANNED_IN_RAFT.contains(&to) {
        return Some(format!(
            "raft must not use {to}, because it has no clock, threads, files, network or randomness"
        ));
    }
    if !is_internal || (for_tests && FOR_TESTS.contains(&to)) || layer(from) == TOOLS_LAYER {
        return None;
    }
    if layer(to) < layer(from) {
        return None;
    }
    Some(format!("{from} must not use {to}: crates can only use lower layers"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dependencies_go_to_lower_layers() {
        let is_forbidden = |from, to| forbidden(from, to, true, false).is_some();
        assert!(!is_forbidden("quorate-raft", "quorate-raftpb"));
        assert!(is_forbidden("quorate-raft", "quorate-wal"), "the same layer");
        assert!(is_forbidden("quorate-raftpb", "quorate-raft"), "a higher layer");
        assert!(is_forbidden("quorate-wal", "quorate-testkit"), "a test crate outside of tests");
        assert!(is_forbidden("quorate-wal", "xtask"));
        assert!(forbidden("quorate-wal", "quorate-testkit", true, true).is_none());
        assert!(forbidden("quorate-wal", "quorate-peer", true, true).is_some());
        assert!(forbidden("quorate-raft", "tokio", false, false).is_some());
        assert!(forbidden("quorate-peer", "tokio", false, false).is_none());
    }
}
