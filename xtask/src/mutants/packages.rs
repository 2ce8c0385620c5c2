//! The packages whose tests can reach the code of a crate.

use crate::shell;
use anyhow::{Context, Result};
use serde_json::Value;
use std::collections::{HashMap, HashSet};

/// Packages that do not test Quorate's behaviour, or that build their own programs.
const SKIPPED: [&str; 7] = [
    "xtask",
    "embedding",
    "quorate-features",
    "quorate-budget",
    "quorate-embedded",
    "quorate-fencing",
    "quorate-raftexample",
];

/// The package that starts servers. Tests that depend on it can reach all crates of the server.
const STARTS_SERVERS: &str = "quorate-process";
const SERVER: &str = "quorate";

/// Returns the packages whose tests can reach one of `crates`, and the server, which some of these tests start.
pub fn reaching(crates: &[&str]) -> Result<Vec<String>> {
    let text = shell::read(shell::cargo(&["metadata", "--format-version", "1", "--no-deps"]))?;
    let metadata: Value = serde_json::from_str(&text)?;
    let packages =
        metadata["packages"].as_array().context("the output of cargo has no packages")?;
    let crates: HashSet<String> = crates.iter().map(|name| format!("quorate-{name}")).collect();
    Ok(select(packages, crates))
}

/// Returns all packages that depend on one of `crates`, directly or indirectly.
fn select(packages: &[Value], crates: HashSet<String>) -> Vec<String> {
    let mut dependencies: HashMap<&str, Vec<&str>> = HashMap::new();
    for package in packages {
        let name = package["name"].as_str().unwrap_or_default();
        let names = package["dependencies"].as_array().into_iter().flatten();
        let mut names: Vec<&str> = names.filter_map(|needed| needed["name"].as_str()).collect();
        if name == STARTS_SERVERS {
            names.push(SERVER);
        }
        dependencies.insert(name, names);
    }
    let mut reaching = crates;
    loop {
        let new = dependencies.iter().filter(|(name, needed)| {
            !reaching.contains(**name) && needed.iter().any(|needed| reaching.contains(*needed))
        });
        let new: Vec<String> = new.map(|(name, _)| (*name).to_owned()).collect();
        if new.is_empty() {
            break;
        }
        reaching.extend(new);
    }
    reaching.insert(SERVER.to_owned());
    let mut reaching: Vec<String> = reaching.into_iter().collect();
    reaching.retain(|name| !SKIPPED.contains(&name.as_str()));
    reaching.sort();
    reaching
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn tests_reach_the_dependencies_of_their_package() {
        let package = |name: &str, needed: &[&str]| {
            let needed: Vec<Value> = needed.iter().map(|name| json!({ "name": name })).collect();
            json!({ "name": name, "dependencies": needed })
        };
        let packages = [
            package("quorate-vfs", &[]),
            package("quorate-wal", &["quorate-vfs"]),
            package("quorate-client", &["tokio"]),
            package("quorate", &["quorate-wal"]),
            package("quorate-process", &["tokio"]),
            package("quorate-tour", &["quorate-process"]),
            package("xtask", &["quorate-vfs"]),
        ];
        let reaching =
            |name: &str| select(&packages, HashSet::from([format!("quorate-{name}")])).join(" ");
        assert_eq!(reaching("wal"), "quorate quorate-process quorate-tour quorate-wal");
        assert_eq!(reaching("client"), "quorate quorate-client");
    }
}
