//! The programs that are compared.

use crate::Options;
use anyhow::{Context as _, Result};
use process::Program;
use runner::{root, shell};
use std::fs;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::path::{Path, PathBuf};

/// All programs of a comparison.
#[derive(Clone, Debug)]
pub struct Programs {
    pub quorate: Program,
    pub etcd: Program,
    pub load_generator: PathBuf,
    /// The hashes of the three programs, in the same order.
    pub hashes: [String; 3],
}

/// The arguments of cargo. Separate builds would compile the common libraries twice, with different features.
pub const BUILD: [&str; 6] = ["build", "--release", "-p", "quorate", "-p", "quorate-benchmark"];

/// The versions of the real etcd in order of preference. `cargo xtask peers` installs them.
const ETCD_VERSIONS: [&str; 2] = ["3.7.5", "3.5.1"];

impl Programs {
    /// Builds Quorate and the load generator, unless they are given, and finds the real etcd.
    pub fn find(options: &Options) -> Result<Self> {
        let release = root().join("target/release");
        let load_generator =
            options.load_generator.clone().unwrap_or_else(|| release.join("quorate-benchmark"));
        let quorate = options.quorate.clone().unwrap_or_else(|| release.join("quorate"));
        let etcd = match &options.etcd {
            Some(path) => path.clone(),
            None => {
                let peer = |version| root().join(format!("target/peers/etcd-{version}/etcd"));
                let path = ETCD_VERSIONS.into_iter().map(peer).find(|path| path.exists());
                path.context("etcd is not installed: run cargo xtask peers")?
            }
        };
        if options.quorate.is_none() {
            shell::run(shell::cargo(&BUILD))?;
        } else if options.load_generator.is_none() {
            shell::run(shell::cargo(&["build", "--release", "-p", "quorate-benchmark"]))?;
        }
        Ok(Self {
            hashes: [hash(&quorate)?, hash(&etcd)?, hash(&load_generator)?],
            quorate: Program::at(&std::path::absolute(quorate)?),
            etcd: Program::at(&std::path::absolute(etcd)?),
            load_generator,
        })
    }

    /// Returns the programs and the available processors.
    pub fn heading(&self) -> Result<String> {
        let mut text = String::new();
        for (program, hash) in [&self.quorate, &self.etcd].into_iter().zip(&self.hashes) {
            let bytes = fs::metadata(&program.path)?.len();
            let path = program.path.strip_prefix(root()).unwrap_or(&program.path);
            let name = &program.name;
            text += &format!("{name}: {} ({bytes} bytes, {hash})\n", path.display());
        }
        let status = fs::read_to_string("/proc/self/status")?;
        let cpus = status.lines().find_map(|line| line.strip_prefix("Cpus_allowed_list:"));
        let cpus = cpus.map_or("unknown", str::trim);
        text += &format!("processors of servers and client: {cpus}");
        Ok(text)
    }
}

/// Identifies the build of a program.
fn hash(path: &Path) -> Result<String> {
    let mut hasher = DefaultHasher::new();
    fs::read(path).with_context(|| path.display().to_string())?.hash(&mut hasher);
    Ok(format!("{:016x}", hasher.finish()))
}
