//! Opens the files of `cargo xtask release`, so that tests and measurements use the program that users get.

use crate::shell;
use anyhow::{Context as _, Result, ensure};
use std::path::{Path, PathBuf};

/// The folder of `cargo xtask release` in a checkout.
pub const FOLDER: &str = "target/package/release";

/// The file that lists the checksums of the other files.
pub const CHECKSUMS: &str = "SHA256SUMS";

/// The name of this machine's processor in the files.
pub const ARCH: &str = if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" };

/// The unpacked program of a release.
#[derive(Debug)]
pub struct Packaged {
    /// The path of `bin/quorate`.
    pub program: PathBuf,
    /// The short hash of the commit from which it was built.
    pub commit: String,
}

impl Packaged {
    /// Unpacks the archive for this processor from `files` into `folder`. Returns an error if the release is missing or
    /// damaged, or was built with uncommitted changes.
    pub fn unpack(files: &Path, folder: &Path) -> Result<Self> {
        check(files).with_context(|| {
            format!("{FOLDER} is damaged or missing: run `cargo xtask release`")
        })?;
        let script = format!(
            r#"mkdir -p "$1"; tar -xzf "$0"/quorate-v*-linux-{ARCH}.tar.gz --strip-components=1 -C "$1"
            "$1/bin/quorate" --version"#
        );
        let mut unpack = shell::command("sh", &["-ec", &script]);
        unpack.args([files, folder]);
        let version = shell::read(unpack)
            .with_context(|| format!("{FOLDER} needs one archive for {ARCH}"))?;
        let line = version.lines().find_map(|line| line.strip_prefix("Git SHA: quorate "));
        let commit = line.and_then(|line| line.split_once(" (")?.1.strip_suffix(')'));
        let commit = commit.context("the program of the release names no commit")?;
        ensure!(
            commit.chars().all(|character| character.is_ascii_hexdigit()),
            "the release was built from {commit}, which is no commit: commit the changes, and run `cargo xtask release`"
        );
        Ok(Self { program: folder.join("bin/quorate"), commit: commit.to_owned() })
    }
}

/// Returns an error if one of the files in the folder `files` differs from its checksum.
pub fn check(files: &Path) -> Result<()> {
    let script = format!("sha256sum --check --strict --quiet {CHECKSUMS} >&2");
    let mut check = shell::command("sh", &["-ec", &script]);
    check.current_dir(files);
    shell::read(check).map(drop)
}
