//! Installs the tools that check the Helm chart: `helm`, `strict`, and the OpenAPI schemas of several releases of
//! Kubernetes. `strict` and `helm` are built from the Go module in `tests/process/kubernetes`. If `micromamba` is installed,
//! `helm` comes from conda-forge, which saves minutes.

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

/// Installs the tools, if their sources have changed. Without Go, the tests of the chart are skipped.
pub(super) fn run() -> Result<()> {
    if !super::has_go() {
        println!("helm is skipped: it requires {}", super::GO);
        return Ok(());
    }
    let home = crate::root().join("target/peers/kubernetes");
    fs::create_dir_all(&home).with_context(|| format!("creating {}", home.display()))?;
    let helm = home.join(HELM.0);
    if !helm.exists() && !install_helm(&helm)? {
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

/// Installs `helm` with `micromamba`. Returns false if this machine cannot do it.
fn install_helm(helm: &Path) -> Result<bool> {
    let environment = tempfile::tempdir()?;
    let mut micromamba = Command::new("micromamba");
    micromamba.args(["create", "--yes", "--quiet", "--override-channels", "--channel"]);
    micromamba.args(["conda-forge", "--prefix"]).arg(environment.path()).arg(HELM_PACKAGE);
    if !micromamba.output().is_ok_and(|output| output.status.success()) {
        return Ok(false);
    }
    shell::install_program(&environment.path().join("bin/helm"), helm)
        .with_context(|| format!("{HELM_PACKAGE} has no bin/helm"))?;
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
    let mut go = Command::new("go");
    go.args(["build", "-mod=readonly", "-trimpath", "-buildvcs=false", "-ldflags=-s -w", "-o"]);
    go.arg(home.join(name)).arg(package).env("CGO_ENABLED", "0").current_dir(folder_of_modules());
    ensure!(go.status().context("running go")?.success(), "go could not build {name}");
    Ok(())
}
