//! The programs that are compared, and their flags.

use super::Options;
use crate::{root, shell};
use anyhow::{Context as _, Result};
use std::fmt::Display;
use std::fs;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::path::{Path, PathBuf};

/// The program of a server.
#[derive(Clone, Debug)]
pub struct Program {
    /// The name in tables.
    pub name: String,
    pub path: PathBuf,
    pub kind: Kind,
    /// A hash of the program, which identifies the build.
    pub hash: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A server with etcd's flags.
    Etcd,
    /// The empty server of the load generator.
    Empty,
}

/// All programs of a comparison.
#[derive(Clone, Debug)]
pub struct Programs {
    pub quorate: Program,
    pub etcd: Program,
    pub empty: Program,
    /// The load generator.
    pub load_generator: PathBuf,
}

/// The versions of the real etcd in order of preference. `cargo xtask peers` installs them.
const ETCD_VERSIONS: [&str; 2] = ["3.7.5", "3.5.1"];

impl Programs {
    /// Builds Quorate and the load generator, and finds the real etcd.
    pub fn find(options: &Options) -> Result<Self> {
        // Two builds, because a single one would enable the features of both packages in their common dependencies.
        for package in ["quorate", "quorate-benchmark"] {
            shell::run(shell::cargo(&["build", "--release", "--quiet", "-p", package]))?;
        }
        let release = root().join("target/release");
        let load_generator = release.join("quorate-benchmark");
        let quorate = options.quorate.clone().unwrap_or_else(|| release.join("quorate"));
        let etcd = match &options.etcd {
            Some(path) => path.clone(),
            None => {
                let peer = |version| root().join(format!("target/peers/etcd-{version}/etcd"));
                let path = ETCD_VERSIONS.into_iter().map(peer).find(|path| path.exists());
                path.context("etcd is not installed: run cargo xtask peers")?
            }
        };
        Ok(Self {
            quorate: Program::new(&quorate, Kind::Etcd)?,
            etcd: Program::new(&etcd, Kind::Etcd)?,
            empty: Program::new(&load_generator, Kind::Empty)?,
            load_generator,
        })
    }

    /// Returns the programs, their flags and the available processors.
    pub fn heading(&self) -> Result<String> {
        let mut text = String::new();
        for program in [&self.quorate, &self.etcd] {
            let bytes = fs::metadata(&program.path)?.len();
            let path = program.path.strip_prefix(root()).unwrap_or(&program.path);
            let (name, hash) = (&program.name, &program.hash);
            text += &format!("{name}: {} ({bytes} bytes, {hash})\n", path.display());
        }
        let status = fs::read_to_string("/proc/self/status")?;
        let cpus = status.lines().find_map(|line| line.strip_prefix("Cpus_allowed_list:"));
        let cpus = cpus.map_or("unknown", str::trim);
        let cluster = initial_cluster([("m", "<peer>")]);
        let flags = flags("m", "<client>", "<peer>", &cluster, Path::new("<folder>")).join(" ");
        text += &format!("flags of both: {flags}\n");
        text += &format!("processors of servers and client: {cpus}");
        Ok(text)
    }
}

impl Program {
    fn new(path: &Path, kind: Kind) -> Result<Self> {
        let folder = path.parent().and_then(Path::file_name).and_then(|name| name.to_str());
        let name = match (kind, folder.and_then(|folder| folder.strip_prefix("etcd-"))) {
            (Kind::Empty, _) => "empty tonic".to_owned(),
            (Kind::Etcd, Some(version)) => format!("etcd {version}"),
            (Kind::Etcd, None) => "quorate".to_owned(),
        };
        let mut hasher = DefaultHasher::new();
        fs::read(path).with_context(|| path.display().to_string())?.hash(&mut hasher);
        let hash = format!("{:016x}", hasher.finish());
        Ok(Self { name, path: path.to_owned(), kind, hash })
    }
}

/// Returns the flags of a member with these addresses.
pub fn flags(name: &str, client: &str, peer: &str, cluster: &str, data: &Path) -> Vec<String> {
    vec![
        format!("--name={name}"),
        format!("--data-dir={}", data.display()),
        format!("--listen-client-urls=http://{client}"),
        format!("--advertise-client-urls=http://{client}"),
        format!("--listen-peer-urls=http://{peer}"),
        format!("--initial-advertise-peer-urls=http://{peer}"),
        format!("--initial-cluster={cluster}"),
    ]
}

/// Returns the value of `--initial-cluster` for members with these peer addresses.
pub fn initial_cluster(members: impl IntoIterator<Item = (impl Display, impl Display)>) -> String {
    let members = members.into_iter().map(|(name, peer)| format!("{name}=http://{peer}"));
    members.collect::<Vec<_>>().join(",")
}
