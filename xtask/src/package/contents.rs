//! Lists the libraries in the program, with their licences.

use crate::shell;
use anyhow::{Context, Result};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

/// Returns the packages that are built into the program for the system `target`: `quorate` first, then the others by
/// name, then the console's libraries.
pub fn included_packages(target: &str) -> Result<Vec<Value>> {
    // The dependency graph of `cargo metadata` has too many packages, because it unites the features of the workspace.
    let mut tree = shell::cargo(&["tree", "--locked", "--package=quorate", "--target", target]);
    tree.args(["--edges=normal,no-proc-macro", "--prefix=none"]);
    let tree = shell::read(tree)?;
    let args = ["metadata", "--format-version", "1", "--locked", "--filter-platform", target];
    let metadata: Value = serde_json::from_str(&shell::read(shell::cargo(&args))?)?;
    let packages = metadata["packages"].as_array().context("cargo lists no packages")?;
    let mut found = BTreeMap::new();
    for line in tree.lines() {
        let (name, rest) = line.split_once(" v").context("a package has no version")?;
        let version = rest.split(' ').next().unwrap_or(rest);
        let package = packages
            .iter()
            .find(|package| package["name"] == name && package["version"] == version);
        found.insert(
            (name != "quorate", name, version),
            package.context("a package is missing in cargo's list")?,
        );
    }
    Ok(found.into_values().cloned().chain(console_libraries()?).collect())
}

/// Returns the npm packages in the console. Their manifests name the version and the licence as cargo does.
fn console_libraries() -> Result<Vec<Value>> {
    let mut packages = BTreeMap::new();
    for entry in fs::read_dir(crate::root().join("crates/console/vendor"))? {
        let manifest = entry?.path().join("package.json");
        if manifest.is_file() {
            let mut package: Value = serde_json::from_slice(&fs::read(&manifest)?)?;
            package["manifest_path"] = manifest.to_string_lossy().into();
            package["purl_type"] = "npm".into();
            packages.insert(manifest, package);
        }
    }
    Ok(packages.into_values().collect())
}

/// Converts the licence in a manifest to an SPDX expression. Old crates write `MIT/Apache-2.0`.
fn spdx(licence: &str) -> String {
    licence.split('/').map(str::trim).collect::<Vec<_>>().join(" OR ")
}

/// Returns the notice for the C library in a static program.
pub fn libc_notice(version: &str) -> String {
    format!(
        "glibc {version} (LGPL-2.1-or-later)\n\n\
         The program contains the GNU C Library, copyright Free Software Foundation, Inc.\n\
         and others, under the GNU Lesser General Public License, version 2.1 or later.\n\
         Debian has the text in /usr/share/common-licenses/LGPL-2.1. To link the program\n\
         with another version of the library, build it from its sources.\n\n"
    )
}

/// Returns the list of packages in the CycloneDX format. A static program also contains glibc, in the version `libc`.
pub fn sbom(included_packages: &[Value], libc: Option<&str>) -> Value {
    let component = |package: &Value| {
        let (name, version) = (&package["name"], &package["version"]);
        let purl_type = package["purl_type"].as_str().unwrap_or("cargo");
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        json!({
            "type": "library",
            "name": name,
            "version": version,
            "purl": format!("pkg:{purl_type}/{}@{}", text(name), text(version)),
            "licenses": [{"expression": spdx(&text(&package["license"]))}],
        })
    };
    let mut quorate = component(&included_packages[0]);
    quorate["type"] = "application".into();
    let libc = libc.map(|version| {
        json!({
            "type": "library",
            "name": "glibc",
            "version": version,
            "purl": format!("pkg:generic/glibc@{version}"),
            "licenses": [{"expression": "LGPL-2.1-or-later"}],
        })
    });
    json!({
        "bomFormat": "CycloneDX",
        "specVersion": "1.5",
        "version": 1,
        "metadata": {"component": quorate},
        "components": included_packages[1..].iter().map(component).chain(libc).collect::<Vec<_>>(),
    })
}

/// Returns the licence texts of the packages.
pub fn licences(included_packages: &[Value]) -> Result<String> {
    let mut texts: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for package in included_packages {
        let text = |name: &str| package[name].as_str().unwrap_or_default();
        let title = format!("{} {} ({})", text("name"), text("version"), text("license"));
        let folder = Path::new(text("manifest_path"))
            .parent()
            .context("the manifest has no parent directory")?;
        let mut has_text = false;
        let mut files: Vec<PathBuf> =
            fs::read_dir(folder)?.map(|entry| Ok(entry?.path())).collect::<std::io::Result<_>>()?;
        files.sort();
        for file in files.iter().filter(|file| file.is_file()) {
            let name = file.file_name().unwrap_or_default().to_string_lossy().to_uppercase();
            if ["LICEN", "COPYING", "NOTICE"].iter().any(|start| name.starts_with(start)) {
                let text = String::from_utf8_lossy(&fs::read(file)?).trim().to_owned();
                texts.entry(text).or_default().push(title.clone());
                has_text = true;
            }
        }
        if !has_text {
            texts
                .entry(format!(
                    "Without a licence text. The manifest names the licence {}",
                    text("license")
                ))
                .or_default()
                .push(title);
        }
    }
    let rule = "-".repeat(78);
    let package =
        |(text, titles): (String, Vec<String>)| format!("{}\n\n{text}\n", titles.join("\n"));
    Ok(texts.into_iter().map(package).collect::<Vec<_>>().join(&format!("\n{rule}\n\n")))
}

#[cfg(test)]
mod tests {
    use super::{included_packages, sbom};

    #[test]
    fn only_dependencies_of_the_program_are_listed() {
        let target = crate::package::Platform::host().unwrap().target();
        let sbom = sbom(&included_packages(&target).unwrap(), Some("2.36"));
        assert_eq!(sbom["metadata"]["component"]["name"], "quorate");
        let components = sbom["components"].as_array().unwrap();
        let find = |name: &str| components.iter().find(|component| component["name"] == name);
        assert_eq!(
            find("quorate-raft").unwrap()["purl"],
            concat!("pkg:cargo/quorate-raft@", env!("CARGO_PKG_VERSION"))
        );
        assert_eq!(find("glibc").unwrap()["purl"], "pkg:generic/glibc@2.36");
        assert!(find("uplot").unwrap()["purl"].as_str().unwrap().starts_with("pkg:npm/uplot@"));
        let notices = super::licences(&super::console_libraries().unwrap()).unwrap();
        assert_eq!(notices.matches("Permission is hereby granted").count(), 2);
        // Only tests, build scripts, macros, and features of other packages need these.
        for name in ["quorate-testkit", "cc", "syn", "hyper-timeout"] {
            assert_eq!(find(name), None);
        }
        for component in components {
            let licence = component["licenses"][0]["expression"].as_str().unwrap();
            assert!(!licence.is_empty() && !licence.contains('/'), "{component}");
        }
        assert_eq!(super::spdx("MIT / Apache-2.0"), "MIT OR Apache-2.0");
    }
}
