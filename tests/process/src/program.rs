//! Selects the server program.
//!
//! The default is `quorate`, which is built when a test first needs it. The environment variable `QUORATE_BIN` contains
//! the path of another build of it. `QUORATE_SUBJECT` contains the path of any other program with etcd's flags. It is
//! used to run the tests on etcd, because a test that etcd does not pass is wrong.

use api::version::VERSION;
use std::ffi::{OsStr, OsString};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;
use testkit::installed::{report_missing, report_skipped};

/// A server program that accepts etcd's flags.
#[derive(Clone, Debug)]
pub struct Program {
    /// The path of the program.
    pub path: PathBuf,
    /// The name in reports and messages.
    pub name: String,
}

impl Program {
    /// Returns the program at a path. The name of an etcd contains its version, which is taken from the directory's name.
    #[must_use]
    pub fn at(path: &Path) -> Self {
        let folder = path.parent().and_then(Path::file_name).and_then(OsStr::to_str);
        let release = folder.and_then(|folder| folder.strip_prefix("etcd-"));
        let name = release.map_or_else(|| QUORATE.to_owned(), |version| format!("etcd {version}"));
        Self { path: path.to_owned(), name }
    }

    /// Returns an etcd release, if `cargo xtask peers` has installed it. Otherwise reports the test as skipped.
    #[must_use]
    pub fn etcd(version: &str) -> Option<Self> {
        let path = testkit::installed::peer(&format!("etcd-{version}/etcd"))?;
        Some(Self { path, name: format!("etcd {version}") })
    }

    /// Returns the etcd release with which Quorate is compatible, if it is installed. Otherwise reports the test as skipped.
    #[must_use]
    pub fn current_etcd() -> Option<Self> {
        Self::etcd(VERSION)
    }

    /// Returns the earlier release of Quorate at the path in `QUORATE_EARLIER_BIN`, if that is set. Otherwise reports the
    /// test as skipped.
    #[must_use]
    pub fn earlier_release() -> Option<Self> {
        let Some(path) = std::env::var_os("QUORATE_EARLIER_BIN") else {
            report_missing("QUORATE_EARLIER_BIN (see scripts/build-previous-release)");
            return None;
        };
        Some(Self { path: path.into(), name: "earlier release".into() })
    }

    /// Returns true for Quorate.
    #[must_use]
    pub fn is_quorate(&self) -> bool {
        self.name == QUORATE
    }

    /// Returns the major and minor version of an etcd, for example `3.5`, or `None` for Quorate.
    #[must_use]
    pub fn release(&self) -> Option<&str> {
        self.name.strip_prefix("etcd ")?.rsplit_once('.').map(|(release, _)| release)
    }

    /// Returns true for an etcd that is older than the release with which Quorate is compatible.
    #[must_use]
    pub fn is_older(&self) -> bool {
        // The tests use no release after `VERSION`, so every other release is older.
        self.release().is_some_and(|release| !VERSION.starts_with(release))
    }
}

/// The name of Quorate.
const QUORATE: &str = "quorate";

/// Returns the server under test.
///
/// # Panics
/// If Quorate cannot be built.
#[must_use]
pub fn subject() -> Program {
    static SUBJECT: OnceLock<Program> = OnceLock::new();
    SUBJECT.get_or_init(find).clone()
}

/// Returns true if the server under test is Quorate. Otherwise reports the test as skipped.
#[must_use]
pub fn require_quorate() -> bool {
    let is_quorate = subject().is_quorate();
    if !is_quorate {
        report_skipped("Quorate as the server under test");
    }
    is_quorate
}

fn find() -> Program {
    for variable in ["QUORATE_SUBJECT", "QUORATE_BIN"] {
        if let Some(path) = std::env::var_os(variable) {
            return Program::at(Path::new(&path));
        }
    }
    let this = std::env::current_exe().expect("the path of this program is known");
    // Benchmarks, long tests and tools need a release build, because measurements of a debug build are meaningless.
    let is_short_test = this.parent().is_some_and(|folder| folder.ends_with("debug/deps"))
        && std::env::var_os("QUORATE_LONG_TEST").is_none();
    let (option, path) = match is_short_test {
        true => ("--features=failpoints", "debug/quorate"),
        false => ("--release", "release/quorate"),
    };
    build(option);
    let built = this.ancestors().map(|folder| folder.join(path)).find(|path| path.exists());
    Program::at(&built.expect("this program and the server are both below target"))
}

fn build(option: &str) {
    let mut cargo = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    cargo.args(["build", option, "--quiet", "-p", "quorate"]).current_dir(root());
    let built = cargo.status().expect("Cargo can be started");
    assert!(built.success(), "{cargo:?} failed; the error message is above");
}

/// Returns the environment variable with the path for coverage data, if `cargo xtask coverage` runs the test. Programs
/// that a test starts with a cleared environment need it to write their data.
#[must_use]
pub fn coverage_variable() -> Option<(&'static str, OsString)> {
    let name = "LLVM_PROFILE_FILE";
    Some((name, std::env::var_os(name)?))
}

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .ancestors()
        .nth(2)
        .expect("the crate is two directories below the root")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn older_releases_are_recognized() {
        let is_older = |folder: &str| Program::at(&Path::new(folder).join("etcd")).is_older();
        assert!(is_older("peers/etcd-3.6.17") && is_older("peers/etcd-3.5.1"));
        assert!(!is_older(&format!("peers/etcd-{VERSION}")) && !is_older("target/release"));
    }

    /// If this etcd is not installed, all tests that compare Quorate with it are skipped.
    #[test]
    fn the_compatible_release_is_installed_for_tests() {
        let installed = std::fs::read_to_string(root().join("tests/runner/src/peers.rs"));
        assert!(installed.expect("the file exists").contains(&format!("\"{VERSION}\"")));
    }
}
