//! Builds the wheel for Python. `pip install` copies its programs to the environment, next to `python`.
//!
//! A wheel cannot contain links. So `etcd` is the program, and the other names are entry points that start it. Unlike
//! scripts, entry points work in an environment whose path has a space.

use crate::package::{Files, LICENCES, SBOM, homepage_field, write_manual};
use crate::{root, shell};
use anyhow::{Context, Result};
use std::fs;
use std::path::{Path, PathBuf};

/// The tool that packs wheels, from the Python index.
const TOOL: &str = "wheel==0.45.1";

/// The Python module with the entry point.
const LAUNCHER: &str = "_quorate_launcher";

const SCRIPTS: [&str; 5] = ["etcdctl", "etcdutl", "quorate", "quoratectl", "quorateutl"];

/// Builds the wheel in the folder `out`.
pub fn build(files: &Files, out: &Path) -> Result<PathBuf> {
    let (version, cpu) = (&files.version, files.platform.cpu);
    let home = files.folder.parent().context("the folder has no parent directory")?;
    let folder = home.join("wheel");
    if folder.exists() {
        fs::remove_dir_all(&folder)?;
    }
    let scripts = folder.join(format!("quorate-{version}.data/scripts"));
    fs::create_dir_all(&scripts)?;
    fs::copy(files.folder.join("bin/quorate"), scripts.join("etcd"))?;
    let launcher = format!("{LAUNCHER}.py");
    fs::write(folder.join(&launcher), fs::read(root().join("packaging/python").join(&launcher))?)?;

    let info = folder.join(format!("quorate-{version}.dist-info"));
    for part in ["licenses", "sboms"] {
        fs::create_dir_all(info.join(part))?;
    }
    let entry_points = SCRIPTS.map(|name| format!("{name} = {LAUNCHER}:main\n")).concat();
    fs::write(info.join("entry_points.txt"), format!("[console_scripts]\n{entry_points}"))?;
    let metadata = fs::read_to_string(root().join("packaging/python/METADATA"))?;
    let fields = format!("{version}\n{}", homepage_field("Project-URL: Homepage,"));
    fs::write(info.join("METADATA"), metadata.replace("VERSION\n", &fields))?;
    // The program is static, so it runs with glibc, in every version, and with musl.
    let tags = ["manylinux2014", "manylinux_2_17", "musllinux_1_1"]
        .map(|system| format!("Tag: py3-none-{system}_{cpu}\n"));
    let wheel = "Wheel-Version: 1.0\nGenerator: cargo xtask release\nRoot-Is-Purelib: false\n";
    fs::write(info.join("WHEEL"), wheel.to_owned() + &tags.concat())?;
    fs::copy(root().join("LICENSE"), info.join("licenses/LICENSE"))?;
    fs::copy(files.folder.join(LICENCES), info.join("licenses/libraries.txt"))?;
    fs::copy(files.folder.join(SBOM), info.join("sboms/quorate.cdx.json"))?;
    write_manual(&scripts.with_file_name("data"))?;

    let mut pack = shell::command("python3", &["-m", "wheel", "pack", "--dest-dir"]);
    pack.arg(out).arg(&folder).env("PYTHONPATH", install_tool(home)?);
    pack.env("SOURCE_DATE_EPOCH", &files.time);
    shell::run(pack)?;
    fs::remove_dir_all(folder)?;
    let wheels = fs::read_dir(out)?.map(|entry| Ok(entry?.path())).collect::<Result<Vec<_>>>()?;
    let end = format!("_{cpu}.whl");
    let wheel = wheels.into_iter().find(|path| path.to_string_lossy().ends_with(&end));
    wheel.context("the wheel is missing")
}

/// Installs [`TOOL`] in a folder below `home`, and returns the folder.
pub fn install_tool(home: &Path) -> Result<PathBuf> {
    let folder = home.join("tools").join(TOOL);
    if !folder.exists() {
        let pip = [
            "-m",
            "pip",
            "install",
            "--quiet",
            "--disable-pip-version-check",
            "--no-deps",
            "--root-user-action=ignore",
        ];
        let mut pip = shell::command("python3", &pip);
        pip.arg("--target").arg(&folder).arg(TOOL);
        shell::run(pip).context("installing the tool that packs wheels needs python3 with pip")?;
    }
    Ok(folder)
}
