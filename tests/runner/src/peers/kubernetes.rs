//! Installs the tools that check the Helm chart: `helm`, `strict`, and the OpenAPI schemas of several releases of
//! Kubernetes. `strict` and `helm` are built from the Go module in `tests/process/kubernetes`. If `micromamba` is installed,
//! `helm` comes from conda-forge, which saves minutes.
//!
//! Also installs the programs of a control plane from conda-forge, in `target/peers/kubernetes-<version>`.

use crate::shell;
use anyhow::{Context, Result, ensure};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// A program with its package.
type Tool = (&'static str, &'static str);

const HELM: Tool = ("helm", "helm.sh/helm/v4/cmd/helm");
const STRICT: Tool = ("strict", ".");

/// The module that contains the schemas, and their folder. The program of this module is not used, because it takes
/// minutes to build.
const SCHEMAS: (&str, &str) = ("sigs.k8s.io/kubectl-validate", "pkg/openapiclient/builtins");

/// The package of conda-forge with `helm`.
const HELM_PACKAGE: &str = "kubernetes-helm=4.2.0";

/// The newest tested version of Kubernetes, as in `tests/kubernetes`.
const NEWEST_VERSION: &str = "1.34.3";

/// Tests look for the last program, so an interrupted installation does not look complete.
const CONTROL_PLANE: [&str; 5] =
    ["kubeadm", "kubectl", "kube-controller-manager", "kube-scheduler", "kube-apiserver"];

/// Installs the newest version of Kubernetes, or the one in `QUORATE_KUBERNETES`.
pub(super) fn install_control_plane() -> Result<()> {
    let version = std::env::var("QUORATE_KUBERNETES").unwrap_or_else(|_| NEWEST_VERSION.to_owned());
    let home = crate::root().join(format!("target/peers/kubernetes-{version}"));
    let packages = ["server", "client"].map(|part| format!("kubernetes-{part}={version}"));
    if install_from_conda_forge(&home, &packages, &CONTROL_PLANE)? {
        println!("Kubernetes {version} is in {}", home.display());
    } else {
        println!(
            "Kubernetes {version} is skipped: it requires micromamba with packages of this version"
        );
    }
    Ok(())
}

/// Installs the tools, if their sources have changed. Without Go, the tests of the chart are skipped.
pub(super) fn run() -> Result<()> {
    if !super::has_go() {
        println!("helm is skipped: it requires {}", super::GO);
        return Ok(());
    }
    let home = crate::root().join("target/peers/kubernetes");
    fs::create_dir_all(&home).with_context(|| format!("creating {}", home.display()))?;
    if !install_from_conda_forge(&home, &[HELM_PACKAGE.to_owned()], &[HELM.0])? {
        build(&home, HELM)?;
    }
    build(&home, STRICT)?;
    let schemas = home.join("schemas");
    if !schemas.exists() {
        install_schemas(&schemas)?;
    }
    println!("helm is in {}", home.display());
    Ok(())
}

/// Builds `envtest`, which starts and stops servers like the tests of Kubernetes controllers.
pub(super) fn install_envtest() -> Result<()> {
    if !super::has_go() {
        println!("envtest is skipped: it requires {}", super::GO);
        return Ok(());
    }
    super::go_build(
        &crate::root().join("tests/interop/envtest"),
        &["."],
        &crate::root().join("target/peers/envtest"),
    )
}

/// Installs missing programs in `home` with `micromamba`. Returns false if this machine cannot do it.
pub(super) fn install_from_conda_forge(
    home: &Path,
    packages: &[String],
    programs: &[&str],
) -> Result<bool> {
    if programs.iter().all(|program| home.join(program).exists()) {
        return Ok(true);
    }
    let folder = tempfile::tempdir()?;
    let environment = folder.path().join("environment");
    let mut micromamba = Command::new("micromamba");
    micromamba.args(["create", "--yes", "--quiet", "--override-channels", "--channel"]);
    micromamba.args(["conda-forge", "--prefix"]).arg(&environment).args(packages);
    if !micromamba.status().is_ok_and(|status| status.success()) {
        return Ok(false);
    }
    fs::create_dir_all(home).with_context(|| format!("creating {}", home.display()))?;
    for program in programs {
        shell::install_program(&environment.join("bin").join(program), &home.join(program))
            .with_context(|| format!("{packages:?} have no bin/{program}"))?;
    }
    Ok(true)
}

/// Copies the schemas from their Go module.
fn install_schemas(schemas: &Path) -> Result<()> {
    let (module, folder) = SCHEMAS;
    let mut go = Command::new("go");
    go.args(["mod", "download", "-json", "-modfile", "schemas.mod", module]);
    let output = go.current_dir(folder_of_modules()).output().context("running go")?;
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "go could not download {module}: {errors}");
    let download: serde_json::Value = serde_json::from_slice(&output.stdout)?;
    let from = Path::new(download["Dir"].as_str().context("go names no folder")?).join(folder);
    // An interrupted copy must not look complete to the next run.
    let new = schemas.with_extension("new");
    if new.exists() {
        fs::remove_dir_all(&new)?;
    }
    let copy = "cp -r --no-preserve=mode \"$1\" \"$2\" && mv \"$2\" \"$3\"";
    let mut shell = Command::new("sh");
    shell.args(["-c", copy, "sh"]).args([&*from, &*new, schemas]);
    ensure!(shell.status()?.success(), "cannot copy {}", from.display());
    Ok(())
}

fn folder_of_modules() -> PathBuf {
    crate::root().join("tests/process/kubernetes")
}

fn build(home: &Path, (name, package): Tool) -> Result<()> {
    super::go_build(&folder_of_modules(), &[package], &home.join(name))
}
