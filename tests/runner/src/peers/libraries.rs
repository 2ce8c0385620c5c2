//! Installs the libraries and programs for tests that other projects write: clients for Java and Python, which the
//! manual shows in `docs/testing-programs.md`. Also installs the checker of the console's accessibility, and Patroni.

use anyhow::{Context, Result, ensure};
use std::fs;
use std::path::Path;
use std::process::Command;

/// Packages from the Python index.
const PYTHON: [&str; 2] = ["etcd3gw==2.8.0", "pytest==9.0.2"];

/// The version of the accessibility checker.
const AXE_VERSION: &str = "4.14.1";

/// Installs everything for which this machine has the tools. The tests note what they skip.
pub(super) fn run() -> Result<()> {
    let home = crate::root().join("target/peers/libraries");
    fs::create_dir_all(&home).with_context(|| format!("creating {}", home.display()))?;
    install_python(&home.join("python"), &PYTHON, &[])?;
    if Command::new("mvn").arg("--version").output().is_ok_and(|output| output.status.success()) {
        install_java(&home)?;
    }
    install_axe(&home.join("axe"))?;
    println!("the libraries of the manual are in {}", home.display());
    Ok(())
}

/// Installs a recent Patroni. It uses the libraries of Debian's older one, which `scripts/prepare patroni` installs.
pub(super) fn install_patroni() -> Result<()> {
    let folder = crate::root().join("target/peers/patroni");
    install_python(&folder, &["patroni==4.1.5"], &["--no-deps"])
}

/// Installs the accessibility checker from the npm registry, if this machine has npm.
fn install_axe(home: &Path) -> Result<()> {
    let package = home.join("node_modules/axe-core/package.json");
    let version = format!("\"version\": \"{AXE_VERSION}\"");
    let is_installed = fs::read_to_string(package).is_ok_and(|text| text.contains(&version));
    let has_npm = || Command::new("npm").arg("--version").output().is_ok();
    if is_installed || !has_npm() {
        return Ok(());
    }
    fs::create_dir_all(home).with_context(|| format!("creating {}", home.display()))?;
    let mut npm = Command::new("npm");
    npm.args(["install", "--silent", "--no-save", "--no-package-lock", "--ignore-scripts"]);
    npm.arg("--prefix").arg(home).arg(format!("axe-core@{AXE_VERSION}"));
    ensure!(npm.status().context("running npm")?.success(), "npm could not install axe-core");
    Ok(())
}

fn install_python(folder: &Path, names: &[&str], flags: &[&str]) -> Result<()> {
    let installed = folder.with_extension("txt");
    let packages = names.join("\n");
    if fs::read_to_string(&installed).is_ok_and(|text| text == packages) {
        return Ok(());
    }
    let mut pip = Command::new("python3");
    pip.args(["-m", "pip", "install", "--quiet", "--disable-pip-version-check", "--upgrade"]);
    pip.args(flags).arg("--target").arg(folder).args(names);
    ensure!(pip.status().context("running python3")?.success(), "pip could not install {packages}");
    fs::write(installed, packages).context("recording the installed packages")
}

fn install_java(home: &Path) -> Result<()> {
    let folder = home.join("java");
    let versions = crate::root().join("tests/commands/java/pom.xml");
    let (installed, text) = (home.join("pom.xml"), fs::read(&versions)?);
    if fs::read(&installed).is_ok_and(|previous| previous == text) {
        return Ok(());
    }
    let mut maven = Command::new("mvn");
    maven
        .args(["--quiet", "--batch-mode", "dependency:copy-dependencies", "--file"])
        .arg(&versions);
    maven.arg(format!("-DoutputDirectory={}", folder.display()));
    ensure!(maven.status().context("running mvn")?.success(), "Maven could not install jetcd");
    fs::write(installed, text).context("recording the installed versions")
}
