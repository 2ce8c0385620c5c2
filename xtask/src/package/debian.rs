//! Builds the package for Debian and Ubuntu from the files of the archive.

use super::{Files, LICENCES, homepage_field, platform, text};
use crate::{root, shell};
use anyhow::{Context, Result, bail};
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

/// Scripts that run while the package is installed or removed.
const SCRIPTS: [&str; 4] = ["preinst", "postinst", "prerm", "postrm"];

/// When another package installs or removes one of these files, `postinst` runs again.
const TRIGGERS: &str = "interest-noawait /usr/bin/etcdctl\ninterest-noawait /usr/bin/etcdutl\n";

/// The maintainer, unless the publisher of a release sets `QUORATE_MAINTAINER`. Debian requires an address. The project
/// has none, so the domain is one that cannot exist (RFC 2606).
const MAINTAINER: &str = "The Quorate authors <packages@quorate.invalid>";

/// Builds the package in the folder `out`. Returns `None` if the tool for it is missing.
pub fn package(out: &Path, files: &Files) -> Result<Option<PathBuf>> {
    if shell::read(shell::command("dpkg-deb", &["--version"])).is_err() {
        return Ok(None);
    }
    let Files { platform, version, time, folder: tree } = files;
    let arch = platform.arch;
    // A package of a later commit is an upgrade.
    let time_format = ["-u", "+%Y%m%d%H%M%S", "-d", &format!("@{time}")];
    let version = format!("{version}+{}", shell::read(shell::command("date", &time_format))?);
    let folder = tree.with_file_name("debian");
    if folder.exists() {
        fs::remove_dir_all(&folder)?;
    }
    let usr = folder.join("usr");
    fs::create_dir_all(&usr)?;
    fs::create_dir_all(folder.join("etc/quorate"))?;
    for part in ["bin", "lib", "share"] {
        shell::run(shell::command("cp", &["-a", &text(&tree.join(part))?, &text(&usr)?]))?;
    }
    let share = usr.join("share");
    let maintainer = std::env::var("QUORATE_MAINTAINER").ok().filter(|name| !name.is_empty());
    let maintainer = maintainer.as_deref().unwrap_or(MAINTAINER);
    write_documents(&share.join("doc/quorate"), files, &version, maintainer)?;
    fs::copy(tree.join("etc/quorate/quorate.yml"), share.join("quorate/quorate.yml"))?;
    move_to(&share.join("zsh/site-functions"), &share.join("zsh/vendor-completions"))?;
    // Packages of etcd own files with these names. Debian's alternatives link those names to Quorate's files.
    let etcd_files = folder.join("etcd");
    move_etcd_files(&share, Path::new(""), &etcd_files)?;
    fs::remove_dir_all(etcd_files.join("man"))?;
    move_to(&etcd_files, &share.join("quorate/etcd"))?;
    shell::run(shell::command("gzip", &["-9nr", &text(&share.join("man"))?]))?;

    let control = folder.join("DEBIAN");
    fs::create_dir(&control)?;
    let program = tree.join("bin/quorate");
    let libc = match platform::is_static(&program)? {
        true => String::new(),
        false => format!("libc6 (>= {}), ", required_libc(&program)?),
    };
    let size = shell::read(shell::command("du", &["-sk", &text(&usr)?]))?;
    let size = size.split_whitespace().next().unwrap_or_default();
    let homepage = homepage_field("Homepage:");
    let control_file = format!(
        "Package: quorate\nVersion: {version}\nArchitecture: {arch}\n\
         Maintainer: {maintainer}\n\
         Installed-Size: {size}\nDepends: init-system-helpers, {libc}passwd\n\
         Section: database\nPriority: optional\n{homepage}\
         Description: replicated key-value store that is compatible with etcd\n \
         A server for clients, tools and members of etcd, with the command lines quoratectl and\n \
         quorateutl, which are also available as etcdctl and etcdutl if etcd is not installed.\n"
    );
    fs::write(control.join("control"), control_file)?;
    fs::write(control.join("triggers"), TRIGGERS)?;
    for script in SCRIPTS {
        let path = control.join(script);
        fs::copy(root().join("packaging").join(script), &path)?;
        fs::set_permissions(&path, fs::Permissions::from_mode(0o755))?;
    }
    shell::run(super::permissions_command(&folder)?)?;
    // `apt install quorate_*.deb` must match only one package.
    for entry in fs::read_dir(out)? {
        let path = entry?.path();
        if path.to_string_lossy().ends_with(&format!("_{arch}.deb")) {
            fs::remove_file(path)?;
        }
    }
    let package = out.join(format!("quorate_{version}_{arch}.deb"));
    let (folder, package_path) = (text(&folder)?, text(&package)?);
    let mut build = shell::command(
        "dpkg-deb",
        &["--root-owner-group", "-Zxz", "--build", &folder, &package_path],
    );
    build.env("SOURCE_DATE_EPOCH", time);
    shell::run(build)?;
    fs::remove_dir_all(folder)?;
    Ok(Some(package))
}

/// Writes the documents that Debian's policy requires: the licences (12.5) and a changelog (12.7).
fn write_documents(folder: &Path, files: &Files, version: &str, maintainer: &str) -> Result<()> {
    let read = |name| fs::read_to_string(files.folder.join(name));
    let copyright = format!(
        "{}\nThe program contains these libraries:\n\n{}",
        read("LICENSE")?,
        read(LICENCES)?
    );
    fs::write(folder.join("copyright"), copyright)?;
    let date = shell::read(shell::command("date", &["-uR", "-d", &format!("@{}", files.time)]))?;
    let commit = shell::read(shell::command("git", &["rev-parse", "HEAD"]))?;
    let entry = format!(
        "quorate ({version}) unstable; urgency=medium\n\n  * Built from commit {commit}.\n\n \
         -- {maintainer}  {date}\n"
    );
    let changelog = folder.join("changelog");
    fs::write(&changelog, entry)?;
    shell::run(shell::command("gzip", &["-9n", &text(&changelog)?]))
}

fn move_to(from: &Path, to: &Path) -> Result<()> {
    shell::run(shell::command("mv", &[&text(from)?, &text(to)?]))
}

/// Moves files that are named after etcd's to another folder, with the same paths below it.
fn move_etcd_files(share: &Path, folder: &Path, etcd_files: &Path) -> Result<()> {
    for entry in fs::read_dir(share.join(folder))? {
        let name = entry?.file_name();
        let path = folder.join(&name);
        if share.join(&path).is_dir() {
            move_etcd_files(share, &path, etcd_files)?;
        } else if name.to_string_lossy().contains("etcd") {
            let to = etcd_files.join(&path);
            fs::create_dir_all(to.parent().context("the path has no parent directory")?)?;
            move_to(&share.join(&path), &to)?;
        }
    }
    Ok(())
}

/// Returns the oldest version of the C library that has all symbols that a program needs.
fn required_libc(program: &Path) -> Result<String> {
    const NAME: &[u8] = b"GLIBC_2.";
    let bytes = fs::read(program)?;
    let minor = |position: usize| {
        let digits = bytes[position + NAME.len()..].iter().take_while(|byte| byte.is_ascii_digit());
        digits.fold(0_u32, |number, byte| number * 10 + u32::from(byte - b'0'))
    };
    let names = bytes.windows(NAME.len()).enumerate().filter(|(_, window)| *window == NAME);
    match names.map(|(position, _)| minor(position)).max() {
        Some(minor) => Ok(format!("2.{minor}")),
        None => bail!("{} does not name a version of the C library", program.display()),
    }
}
