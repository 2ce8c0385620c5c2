//! Finds the programs and libraries of other projects that tests need, and reports the missing ones.
//!
//! A test that lacks one is skipped, and `./test` lists it at the end. With `QUORATE_REQUIRE_PROGRAMS`, which
//! `.ci/run` sets, the test fails instead.

use std::io::Write as _;
use std::path::{Path, PathBuf};

/// Returns a path below `target/peers`, or `None` if `cargo xtask peers` has not installed it.
///
/// # Panics
/// Like [`report_missing`].
#[must_use]
pub fn peer(name: &str) -> Option<PathBuf> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2);
    let path = root.expect("the crate is two directories below the root").join("target/peers");
    let path = Some(path.join(name)).filter(|path| path.exists());
    if path.is_none() {
        report_missing(&format!("target/peers/{name} (see `cargo xtask peers`)"));
    }
    path
}

/// Reports that the running test is skipped, completely or in part, because this machine lacks `requirement`.
///
/// # Panics
/// If `QUORATE_REQUIRE_PROGRAMS` is set.
pub fn report_missing(requirement: &str) {
    let is_required = std::env::var_os("QUORATE_REQUIRE_PROGRAMS").is_some();
    assert!(!is_required, "this test needs {requirement}, and QUORATE_REQUIRE_PROGRAMS is set");
    report_skipped(requirement);
}

/// Like [`report_missing`], for a requirement that CI cannot install either.
pub fn report_skipped(requirement: &str) {
    let thread = std::thread::current();
    let name = format!("skipped {}", thread.name().unwrap_or("a test"));
    // The test harness hides the output of `eprintln!` if the test passes.
    let _ = writeln!(std::io::stderr(), "{name}: it needs {requirement}");
    if let Some(file) = std::env::var_os("QUORATE_SKIP_FILE") {
        std::fs::write(file, format!("it needs {requirement}"))
            .expect("the runner has created the file");
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    #[test]
    fn a_missing_program_is_reported_or_fails() {
        const TEST: &str = "installed::tests::a_missing_program_is_reported_or_fails";
        if std::env::var_os("IS_CHILD").is_some() {
            return assert_eq!(super::peer("absent"), None);
        }
        let mut child = Command::new(std::env::current_exe().unwrap());
        child.args([TEST, "--test-threads=2"]).env("IS_CHILD", "1");
        let reason = std::env::temp_dir().join(format!("quorate-skipped-{}", std::process::id()));
        child.env("QUORATE_SKIP_FILE", &reason);
        assert!(child.env_remove("QUORATE_REQUIRE_PROGRAMS").output().unwrap().status.success());
        assert!(std::fs::read_to_string(&reason).unwrap().contains("needs target/peers/absent"));
        std::fs::remove_file(reason).unwrap();
        assert!(!child.env("QUORATE_REQUIRE_PROGRAMS", "1").output().unwrap().status.success());
    }
}
