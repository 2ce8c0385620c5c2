//! The files of `cargo xtask release` that a run judges, and the clone of their commit in which it works.
//!
//! The run has its own copies of both. So neither an edit nor another build in the checkout can change its result.

use crate::shell;
use anyhow::{Context as _, Result, ensure};
use runner::release::{self, CHECKSUMS, FOLDER, Packaged};
use std::fs::{self, File};
use std::path::{Path, PathBuf};

pub struct Release {
    /// The folder with the copies of the files.
    pub files: PathBuf,
    /// The program from the archive for this machine.
    pub program: PathBuf,
    pub commit: String,
    /// The content of `SHA256SUMS`.
    pub checksums: String,
    pub clone: PathBuf,
    _clone_lock: File,
}

impl Release {
    /// Copies the release of `checkout` to `home`, and checks out its commit in `clone`. Returns an error if a file is
    /// missing or damaged, or was built with uncommitted changes.
    pub fn open(checkout: &Path, home: &Path, clone: PathBuf) -> Result<Self> {
        let source = checkout.join(FOLDER);
        let checksums = fs::read_to_string(source.join(CHECKSUMS))
            .with_context(|| format!("{FOLDER} has no release: run `cargo xtask release`"))?;
        if home.exists() {
            fs::remove_dir_all(home).context("removing the copies of the previous run")?;
        }
        let files = home.join("files");
        fs::create_dir_all(&files)?;
        // A file without a checksum is not copied, so that no step can test it in place of another one.
        let names = checksums.lines().filter_map(|line| Some(line.split_once("  ")?.1));
        for name in names.chain([CHECKSUMS]) {
            fs::copy(source.join(name), files.join(name))
                .with_context(|| format!("{FOLDER} lacks {name}: run `cargo xtask release`"))?;
        }
        let Packaged { program, commit } = Packaged::unpack(&files, home)?;
        let commit = full_hash(&commit, checkout)?;
        let clone_lock = check_out(&commit, checkout, &clone)?;
        Ok(Self { files, program, commit, checksums, clone, _clone_lock: clone_lock })
    }

    /// Returns the lines of the verdict that identify the files. Returns an error if a step has changed one of them.
    pub fn description(&self) -> Result<String> {
        check(&self.files, &self.checksums)
            .context("a step has changed the files that it judges")?;
        Ok(format!("The verdict is about these files of {}:\n{}", self.commit, self.checksums))
    }
}

/// Returns the folder of the clone. It is outside the checkout, because cargo also reads the settings of parent folders.
/// It stays between runs, so that a resumed run compiles nothing.
pub fn usual_clone() -> Result<PathBuf> {
    let cache = match std::env::var_os("XDG_CACHE_HOME").filter(|folder| !folder.is_empty()) {
        Some(folder) => std::path::absolute(folder)?,
        None => std::env::home_dir().context("HOME is not set")?.join(".cache"),
    };
    Ok(cache.join("quorate/verify"))
}

fn check(files: &Path, checksums: &str) -> Result<()> {
    let listed = fs::read_to_string(files.join(CHECKSUMS))?;
    ensure!(listed == checksums, "{CHECKSUMS} has changed");
    release::check(files)
}

fn full_hash(commit: &str, checkout: &Path) -> Result<String> {
    let mut git =
        shell::command("git", &["rev-parse", "--verify", &format!("{commit}^{{commit}}")]);
    git.current_dir(checkout);
    shell::read(git).with_context(|| {
        format!("this checkout lacks the commit {commit} of the release: fetch it")
    })
}

/// Makes the sources in `clone` equal to those of `commit`. Returns a lock, because all checkouts share the clone.
fn check_out(commit: &str, checkout: &Path, clone: &Path) -> Result<File> {
    fs::create_dir_all(clone)?;
    let lock = File::create(clone.with_extension("lock"))?;
    lock.try_lock().with_context(|| {
        format!("another `verify` runs in {}; wait until it ends", clone.display())
    })?;
    let script = r#"git init --quiet; git fetch --quiet "$0" "$1"
        git checkout --quiet --force --detach "$1"; git clean --quiet --force -d"#;
    let mut git = shell::command("sh", &["-ec", script]);
    // Within a hook of git, these variables would direct the commands to the checkout.
    git.env_remove("GIT_DIR").env_remove("GIT_WORK_TREE").env_remove("GIT_INDEX_FILE");
    git.arg(checkout).arg(commit).current_dir(clone);
    shell::read(git)?;
    Ok(lock)
}
