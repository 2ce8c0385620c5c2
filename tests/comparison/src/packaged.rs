//! Selects the program for published figures: the one that users get, measured with the sources of its commit.

use anyhow::{Result, ensure};
use runner::release::{FOLDER, Packaged};
use runner::shell;
use std::path::Path;

/// Unpacks the release of `checkout`. Returns an error if anything but documents has changed since its commit, which
/// the figures name.
pub fn unpack(checkout: &Path) -> Result<Packaged> {
    let folder = checkout.join("target/package/measured");
    let packaged = Packaged::unpack(&checkout.join(FOLDER), &folder)?;
    let commit = &packaged.commit;
    let mut git = shell::command("git", &["diff", "--name-only", commit, "--", ":!docs", ":!*.md"]);
    git.current_dir(checkout);
    let changed = shell::read(git)?;
    ensure!(
        changed.is_empty(),
        "these files differ from the release {commit}; run `cargo xtask release` again:\n{changed}"
    );
    Ok(packaged)
}

#[cfg(test)]
mod tests {
    use super::*;
    use runner::release::ARCH;

    /// Creates a checkout with the release of its commit, makes the `edit` in it, and unpacks the release.
    fn unpack_after(edit: &str) -> Result<Packaged> {
        let checkout = tempfile::tempdir().unwrap();
        let script = format!(
            r#"unset GIT_DIR GIT_WORK_TREE GIT_INDEX_FILE
            cd "$0"; mkdir -p docs tests q/bin {FOLDER}; touch docs/figures.json tests/README.md tests/load.rs
            git init --quiet; git add .; git -c user.name=test -c user.email=test@example.com commit -qm text
            echo "echo 'Git SHA: quorate 1.2.3 ($(git rev-parse --short=12 HEAD))'" >q/bin/quorate
            chmod +x q/bin/quorate; tar -czf {FOLDER}/quorate-v1.2.3-linux-{ARCH}.tar.gz q
            (cd {FOLDER}; sha256sum *.gz >SHA256SUMS); {edit}"#
        );
        let mut create = shell::command("sh", &["-ec", &script]);
        create.arg(checkout.path());
        shell::read(create).unwrap();
        unpack(checkout.path())
    }

    #[test]
    fn only_an_intact_release_is_measured_and_only_with_its_sources() {
        unpack_after("echo 1 | tee docs/figures.json tests/README.md").unwrap();
        for (edit, cause) in [
            ("echo 1 >tests/load.rs", "tests/load.rs"),
            ("rm -r target", "is damaged or missing"),
            ("truncate --size=+1 target/package/release/*.gz", "is damaged or missing"),
        ] {
            let error = unpack_after(edit).unwrap_err().to_string();
            assert!(error.contains(cause), "{error}");
        }
    }
}
