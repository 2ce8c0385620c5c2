//! `package`: builds the files for an installation: an archive of the programs, a package for Debian and Ubuntu, and a
//! container image.
//!
//! The same commit produces the same bytes, wherever the clone is: the files contain no paths of the machine, and their
//! times are that of the commit. The program itself writes its manual pages, shell completions and a sample
//! configuration (`quorate files`). Most other files, such as the systemd unit, come from `packaging/`.
//!
//! If `QUORATE_PROGRAM` is set, the program at this path is packaged without a build, such as `target/debug/quorate`.
//! That takes seconds instead of minutes, and the packages are in `target/package/trial`.

mod contents;
mod debian;
mod image;
mod manual;
mod platform;

use crate::{root, shell};
use anyhow::{Context, Result, ensure};
use contents::{included_packages, libc_notice, licences, sbom};
pub use manual::write_manual;
pub use platform::{Platform, Profile};
use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

/// The program's other names.
const NAMES: [&str; 2] = ["quoratectl", "quorateutl"];

/// The names of etcd's programs. As in etcd's own archive, they are at the top. In `bin`, they would replace an
/// installed etcd if a user unpacks the archive in `/usr/local`.
const ETCD_NAMES: [&str; 3] = ["etcd", "etcdctl", "etcdutl"];

/// Builds the packages for this machine in `target/package`.
pub fn run() -> Result<()> {
    let mut out = root().join("target/package");
    let files = match std::env::var_os("QUORATE_PROGRAM") {
        Some(program) => {
            out = out.join("trial");
            let program = std::path::absolute(program)?;
            let platform = image::processor(&program)?.parse().map_err(anyhow::Error::msg)?;
            Files::create(&out, platform, &program)?
        }
        None => Files::build(&out, Platform::host()?, Profile::None)?,
    };
    files.pack(&out)
}

/// The content of the archive, from which the other packages are built.
pub struct Files {
    pub platform: Platform,
    pub version: String,
    /// The time of the commit, in seconds since 1970.
    pub time: String,
    /// The folder, which has the name of the archive.
    pub folder: PathBuf,
}

impl Files {
    /// Builds the program, and creates the content of the archive in a folder in `home`.
    pub fn build(home: &Path, platform: Platform, profile: Profile<'_>) -> Result<Self> {
        let program = platform.build(&commit_time()?, profile)?;
        Self::create(home, platform, &program)
    }

    /// Creates the content of the archive in a folder in `home`.
    pub fn create(home: &Path, platform: Platform, program: &Path) -> Result<Self> {
        // New files have the same permissions on every machine.
        rustix::process::umask(rustix::fs::Mode::from_raw_mode(0o022));
        let mut included_packages = included_packages(&platform.target())?;
        // The release is not the version of the crate.
        let version = platform.reported_version(program, "Git SHA: quorate ")?;
        let quorate = included_packages.first_mut().context("the package quorate is missing")?;
        quorate["version"] = version.as_str().into();
        let folder = home.join(format!("quorate-v{version}-linux-{}", platform.arch));
        create_tree(&folder, platform, program)?;
        write_manual(&folder)?;
        let libc = platform::is_static(program)?.then(|| platform.libc_version()).transpose()?;
        let sbom = serde_json::to_string_pretty(&sbom(&included_packages, libc.as_deref()))?;
        fs::write(folder.join(SBOM), sbom + "\n")?;
        let libc_notice = libc.as_deref().map(libc_notice).unwrap_or_default();
        fs::write(folder.join(LICENCES), libc_notice + &licences(&included_packages)?)?;
        shell::run(permissions_command(&folder)?)?;
        image::add_files(&folder, &root().join("packaging"))?;
        Ok(Self { platform, version, time: commit_time()?, folder })
    }

    /// Returns the name of the archive without its extension.
    pub fn name(&self) -> Result<String> {
        let name = self.folder.file_name().context("the folder has no name")?;
        Ok(name.to_string_lossy().into_owned())
    }

    /// Writes the archive, the container image and the Debian package to the folder `out`.
    pub fn pack(&self, out: &Path) -> Result<()> {
        let name = self.name()?;
        println!("{}", self.archive(out, &name, &[])?.display());
        let image = out.join(format!("{name}-image.tar"));
        image::build(&self.folder, &image, &self.time)?;
        println!("{}", image.display());
        match debian::package(out, self)? {
            Some(package) => println!("{}", package.display()),
            None => println!("skipped the Debian package: dpkg-deb is not installed"),
        }
        Ok(())
    }

    /// Writes the archive with the given name. `options` are additional ones for `tar`.
    pub fn archive(&self, out: &Path, name: &str, options: &[&str]) -> Result<PathBuf> {
        let archive = out.join(format!("{name}.tar.gz"));
        let home = self.folder.parent().context("the folder has no parent directory")?;
        // `gzip -n` omits the time of day. Tests pack a large debug build.
        let level = if cfg!(test) { 1 } else { 9 };
        let pack = format!("set -e; archive=$1; shift; tar \"$@\" | gzip -{level}n >\"$archive\"");
        let mtime = format!("--mtime=@{}", self.time);
        let mut command = shell::command("sh", &["-c", &pack, "sh", &text(&archive)?]);
        command.args(["--sort=name", &mtime, "--owner=0", "--group=0", "--numeric-owner"]);
        command.args(options).args(["-cf", "-", "-C", &text(home)?, &self.name()?]);
        shell::run(command)?;
        Ok(archive)
    }
}

/// The paths of the list of libraries and of their licences in the archive.
pub const SBOM: &str = "share/doc/quorate/sbom.cdx.json";
pub const LICENCES: &str = "share/doc/quorate/licences.txt";

pub fn commit_time() -> Result<String> {
    shell::read(shell::command("git", &["log", "-1", "--format=%ct"]))
}

/// Creates the folder with the content of the archive, without the lists of libraries.
fn create_tree(tree: &Path, platform: Platform, program: &Path) -> Result<()> {
    if tree.exists() {
        fs::remove_dir_all(tree)?;
    }
    let bin = tree.join("bin");
    fs::create_dir_all(&bin)?;
    shell::install_program(program, &bin.join("quorate"))?;
    for name in NAMES {
        symlink("quorate", bin.join(name))?;
    }
    // Unlike symbolic links, hard links still work if a user moves them.
    for name in ETCD_NAMES {
        fs::hard_link(bin.join("quorate"), tree.join(name))?;
    }
    let mut files = platform.command(&bin.join("quorate"));
    files.arg("files").arg(tree);
    shell::run(files)?;
    for (from, to) in [
        ("LICENSE", "LICENSE"),
        ("packaging/README.md", "README.md"),
        ("packaging/quorate.service", "lib/systemd/system/quorate.service"),
        ("packaging/monitoring/alerts.yaml", "share/quorate/monitoring/alerts.yaml"),
        ("packaging/monitoring/dashboard.json", "share/quorate/monitoring/dashboard.json"),
    ] {
        let to = tree.join(to);
        fs::create_dir_all(to.parent().context("the path has no parent directory")?)?;
        fs::copy(root().join(from), to)?;
    }
    Ok(())
}

/// Returns the command that gives files of the clone the same permissions, whatever they are on this machine.
fn permissions_command(folder: &Path) -> Result<std::process::Command> {
    Ok(shell::command("chmod", &["-R", "u=rwX,go=rX", &text(folder)?]))
}

fn text(path: &Path) -> Result<String> {
    let text = path.to_str().context("a path is not UTF-8")?;
    ensure!(!text.is_empty(), "a path is empty");
    Ok(text.to_owned())
}

/// Returns a line of package metadata with `label` and the address in `QUORATE_HOMEPAGE`, which the publisher of a
/// release sets. Returns an empty string without this variable.
pub fn homepage_field(label: &str) -> String {
    let address = std::env::var("QUORATE_HOMEPAGE").unwrap_or_default();
    if address.is_empty() { address } else { format!("{label} {address}\n") }
}

#[cfg(test)]
mod tests {
    use super::{Platform, create_tree};
    use crate::root;
    use std::path::Path;

    /// A child process of one thread has the open files of all threads until it calls `exec`.
    #[test]
    fn the_copied_program_starts_while_other_threads_start_processes() {
        let create_trees = || {
            let home = tempfile::tempdir().unwrap();
            let (tree, platform) = (home.path().join("tree"), Platform::host().unwrap());
            for _ in 0..40 {
                create_tree(&tree, platform, Path::new("/usr/bin/true")).unwrap();
            }
        };
        std::thread::scope(|scope| {
            for _ in 0..8 {
                scope.spawn(create_trees);
            }
        });
    }

    #[test]
    fn the_readme_of_the_archive_links_to_no_file_of_the_clone() {
        let page = std::fs::read_to_string(root().join("packaging/README.md")).unwrap();
        let links: Vec<&str> = page.split("](").skip(1).collect();
        assert!(!links.is_empty() && links.iter().all(|link| link.starts_with("https://")));
    }
}
