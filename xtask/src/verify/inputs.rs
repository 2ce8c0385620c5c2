//! Hashes everything on which the result of a step depends: the files of the checkout, the compiler and the variables.
//!
//! The commit is no input. The versions of other programs, such as etcd, are in the files.

use super::step::Step;
use crate::shell;
use anyhow::{Context as _, Result};
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

/// The prefixes of the variables that change a build or a test.
const VARIABLES: [&str; 5] =
    ["QUORATE_", "RUSTFLAGS", "CARGO_ENCODED_RUSTFLAGS", "CARGO_PROFILE_", "CFLAGS"];

/// `planted-bugs` renews the seeds in this file, which only shorten its search.
const PLANTED_SEEDS: &str = "tests/planted/found-by.txt";

/// The state of a checkout.
pub struct Inputs {
    manual: u64,
    /// The hash of everything but the manual.
    pub others: u64,
}

impl Inputs {
    /// Reads all files that git does not ignore, whether they are committed or not.
    pub fn read(root: &Path) -> Result<Self> {
        let mut manual = DefaultHasher::new();
        let mut others = DefaultHasher::new();
        let mut git = shell::command(
            "git",
            &["ls-files", "--cached", "--others", "--exclude-standard", "-z"],
        );
        git.current_dir(root);
        for name in BTreeSet::from_iter(shell::read(git)?.split('\0')) {
            let path = root.join(name);
            // Git lists a deleted file until the deletion is staged.
            if !path.is_file() {
                continue;
            }
            let mut content = fs::read(&path).with_context(|| format!("reading {name}"))?;
            if name == PLANTED_SEEDS {
                content.retain(|byte| !byte.is_ascii_digit());
            }
            let is_executable = path.metadata()?.permissions().mode() & 0o100 != 0;
            (name, is_executable, content).hash(if is_manual(name) {
                &mut manual
            } else {
                &mut others
            });
        }
        let rustc = std::env::var("RUSTC").unwrap_or_else(|_| "rustc".to_owned());
        shell::read(shell::command(&rustc, &["--version", "--verbose"]))?.hash(&mut others);
        for (name, value) in BTreeMap::from_iter(std::env::vars_os()) {
            let name = name.to_string_lossy();
            if VARIABLES.iter().any(|prefix| name.starts_with(prefix))
                && !STEP_VARIABLES.contains(&&*name)
            {
                hash_variable(&name, &value, &mut others);
            }
        }
        Ok(Self { manual: manual.finish(), others: others.finish() })
    }

    /// Returns the hash of the inputs of `step`. `checksums` are those of the release that the run judges.
    pub fn of(&self, step: &Step, scale: f64, checksums: Option<&str>) -> u64 {
        let mut hasher = DefaultHasher::new();
        (self.others, step.reads_manual.then_some(self.manual), &step.commands, scale.to_bits())
            .hash(&mut hasher);
        checksums.filter(|_| step.needs_release()).hash(&mut hasher);
        for name in STEP_VARIABLES {
            if step.requirements.iter().any(|requirement| requirement.test.contains(name)) {
                hash_variable(name, &std::env::var_os(name).unwrap_or_default(), &mut hasher);
            }
        }
        hasher.finish()
    }
}

/// Variables that matter only to the steps that require them. Setting one for a skipped step keeps the other passes.
const STEP_VARIABLES: [&str; 1] = ["QUORATE_ROBUSTNESS_SUITE"];

/// Hashes a variable, and the size and time of the program that it names, if any.
fn hash_variable(name: &str, value: &std::ffi::OsStr, hasher: &mut DefaultHasher) {
    let file = fs::metadata(value).ok().filter(fs::Metadata::is_file);
    (name, value, file.map(|file| (file.len(), file.modified().ok()))).hash(hasher);
}

fn is_manual(path: &str) -> bool {
    path.starts_with("docs/") || path.ends_with(".md")
}
