//! The programs that the tests of each package need, so that `./test -p <package>` installs and builds no others.

use std::collections::BTreeSet;

/// The requirements of a test run.
#[derive(Debug, Default, PartialEq)]
pub struct Needs {
    /// Whether the tests start the server.
    pub server: bool,
    /// Arguments for `scripts/prepare`.
    pub tools: BTreeSet<&'static str>,
    /// Groups of `cargo xtask peers`.
    pub peers: BTreeSet<&'static str>,
}

/// The packages that start other programs, each with its tools and peers. All but `quorate-budget` start the server.
const PACKAGES: [(&str, &str, &str); 11] = [
    ("quorate-budget", "valgrind", ""),
    ("quorate-commands", "pip curl", "etcd libraries"),
    ("quorate-console-tests", "pip chromedriver", "libraries"),
    ("quorate-differential", "pip", "etcd"),
    ("quorate-history", "pip", "etcd"),
    ("quorate-interop", "pip xz", "etcd libraries"),
    ("quorate-kubernetes", "pip", "etcd helm control-plane"),
    ("quorate-process", "pip curl openssl xz ip", "etcd s3"),
    ("quorate-tester", "pip", "etcd"),
    ("quorate-tour", "pip curl openssl", "etcd client"),
    ("xtask", "pip pgrep", ""),
];

impl Needs {
    /// Returns the requirements of `cargo test <args>`.
    pub fn of(args: &[&str]) -> Self {
        let selected = selected_packages(args);
        let mut needs = Self::default();
        for (package, tools, peers) in PACKAGES {
            if selected.is_empty() || selected.contains(&package) {
                needs.server |= package != "quorate-budget";
                needs.tools.extend(tools.split_whitespace());
                needs.peers.extend(peers.split_whitespace());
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
        let of = |line: &'static str| Needs::of(&line.split(' ').collect::<Vec<_>>());
        for line in ["-p quorate-mvcc", "-pquorate-wal name", "--package=quorate-raft -- -p xtask"]
        {
            assert_eq!(of(line), Needs::default(), "{line}");
        }
        let history = Needs { server: true, tools: ["pip"].into(), peers: ["etcd"].into() };
        assert_eq!(of("-p quorate-mvcc --package quorate-history"), history);
        for line in ["name", "-p quorate-*", "-p quorate-mvcc --workspace"] {
            assert_eq!(of(line), Needs::of(&[]), "{line}");
        }
    }

    #[test]
    fn every_package_that_starts_servers_is_listed() {
        for entry in fs::read_dir(root().join("tests")).unwrap() {
            let manifest =
                fs::read_to_string(entry.unwrap().path().join("Cargo.toml")).unwrap_or_default();
            let is_listed =
                PACKAGES.iter().any(|(name, ..)| manifest.contains(&format!("name = \"{name}\"")));
            assert!(
                is_listed || !manifest.contains("\nprocess"),
                "add it to PACKAGES:\n{manifest}"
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
