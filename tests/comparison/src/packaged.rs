//! The program in the files of `cargo xtask release`. Published figures are those of the program that users get.

use anyhow::{Context as _, Result, ensure};
use runner::shell;
use std::path::{Path, PathBuf};

const ARCH: &str = if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" };

/// The unpacked program of a release.
#[derive(Debug)]
pub struct Packaged {
    pub program: PathBuf,
    pub commit: String,
}

impl Packaged {
    /// Unpacks the archive for this processor. Returns an error if the release is missing or damaged, or was built with
    /// uncommitted changes.
    pub fn unpack(checkout: &Path) -> Result<Self> {
        let folder = checkout.join("target/package/measured");
        let script = format!(
            r#"cd "$0/target/package/release"; sha256sum --check --strict --quiet SHA256SUMS >&2
            rm -rf "$1"; mkdir "$1"; tar -xzf quorate-v*-linux-{ARCH}.tar.gz --strip-components=1 -C "$1"
            "$1/bin/quorate" --version"#
        );
        let mut unpack = shell::command("sh", &["-ec", &script]);
        unpack.arg(checkout).arg(&folder);
        let version = shell::read(unpack)
            .context("target/package/release has no intact release: run `cargo xtask release`")?;
        let line = version.lines().find_map(|line| line.strip_prefix("Git SHA: quorate "));
        let commit = line.and_then(|line| line.split_once(" (")?.1.strip_suffix(')'));
        let commit = commit.context("the program of the release names no commit")?;
        ensure!(
            commit.chars().all(|character| character.is_ascii_hexdigit()),
            "the release was built from {commit}: commit the changes, and run `cargo xtask release`"
        );
        Ok(Self { program: folder.join("bin/quorate"), commit: commit.to_owned() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Creates a release whose program names `commit`, and runs `afterwards` in its folder.
    fn unpack(commit: &str, afterwards: &str) -> Result<Packaged> {
        let checkout = tempfile::tempdir().unwrap();
        let script = format!(
            r#"cd "$0"; mkdir -p q/bin target/package/release
            echo 'echo "Git SHA: quorate 1.2.3 ({commit})"' >q/bin/quorate; chmod +x q/bin/quorate
            tar -czf target/package/release/quorate-v1.2.3-linux-{ARCH}.tar.gz q
            cd target/package/release; sha256sum *.gz >SHA256SUMS; {afterwards}"#
        );
        let mut create = shell::command("sh", &["-ec", &script]);
        create.arg(checkout.path());
        shell::read(create).unwrap();
        Packaged::unpack(checkout.path())
    }

    #[test]
    fn only_an_intact_release_of_a_commit_is_measured() {
        assert_eq!(unpack("12ab", "").unwrap().commit, "12ab");
        for (commit, afterwards) in
            [("12ab-dirty", ""), ("12ab", "rm SHA256SUMS"), ("12ab", "truncate --size=+1 *.gz")]
        {
            let error = unpack(commit, afterwards).unwrap_err().to_string();
            assert!(error.ends_with("run `cargo xtask release`"), "{error}");
        }
    }
}
