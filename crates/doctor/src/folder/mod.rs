//! The folder of `quorateutl prepare` (`docs/formats/cluster-folder.md`), and its comparison with the running hosts.
#![allow(missing_docs, reason = "the format's page explains the files")]

mod compare;
mod hosts;
mod installed;
mod journal;
mod settings;
#[cfg(test)]
mod tests;

pub use compare::{Comparison, Difference, Kind};
pub use hosts::{Running, State, observe_all};
pub use installed::Installed;
pub use journal::{Journal, hashes, hashes_of_member};
pub use settings::{Entry, Settings, is_word, read_text};

use journal::Hashes;
use net::ClusterKey;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

/// The folder with the files of the administrator, and with the originals of the secrets.
pub const ADMIN: &str = "admin";
pub const CLUSTER_FILE: &str = "cluster.yml";
pub const CONFIG_FILE: &str = "quorate.yml";
pub const KEY_FILE: &str = "cluster.pem";
pub const PASSWORD_FILE: &str = "root-password";
pub const PUBLIC_KEY_SETTING: &str = "backup-public-key-file";
pub const TOKEN_SETTING: &str = "initial-cluster-token";

/// The default of `config-dir`.
pub const CONFIG_DIR: &str = "/etc/quorate";

/// This file in [`ADMIN`] exists while `prepare` or `recover` writes the folder.
pub const INCOMPLETE: &str = "unreported";

/// The variable in `admin/env` that has the path of the folder.
pub const VARIABLE: &str = "QUORATE_FOLDER";

/// These settings apply only to a start.
pub const KEYS_WITHOUT_RESTART: [&str; 4] =
    ["initial-cluster", "wait-for-restore", "stay-removed", "discarded-recovery"];

/// The cluster that a folder describes.
#[derive(Default)]
pub struct Folder {
    pub path: PathBuf,
    /// The folder on the hosts for their files.
    pub config_dir: String,
    pub hosts: Vec<Host>,
    pub recovery: Option<String>,
    pub journal: Journal,
    /// Whether the hosts' files have the present `cluster.yml`.
    is_prepared: bool,
}

/// The files for one host.
#[derive(Default)]
pub struct Host {
    pub name: String,
    pub address: String,
    pub url: String,
    /// The URLs without TLS at which the member serves metrics.
    pub metrics_urls: Vec<String>,
    /// The URLs at which the member may accept peers.
    pub peer_urls: Vec<String>,
    pub config: Settings,
    settings: Hashes,
    generations: Vec<String>,
    newest_generation: Option<String>,
}

/// Returns the URL at which the member with this configuration serves clients.
#[must_use]
pub fn client_url(config: &Settings) -> String {
    let urls = config.items("advertise-client-urls").unwrap_or_default();
    urls.split(',').next().unwrap_or_default().trim().to_owned()
}

/// Returns the URLs in some settings, without repetitions.
fn urls(lists: [Option<String>; 2]) -> Vec<String> {
    let all = lists.iter().flatten().flat_map(|list| list.split(','));
    BTreeSet::from_iter(all.map(|url| url.trim().to_owned())).into_iter().collect()
}

/// Returns the URLs without TLS at which the member with this configuration serves metrics.
fn metrics_urls(config: &Settings) -> Vec<String> {
    let mut all = urls([config.items("listen-metrics-urls"), None]);
    all.retain(|url| url.starts_with("http:"));
    all
}

/// Returns the name of the file with the backup's public keys.
fn public_key_name(config: &Settings) -> Option<String> {
    Some(config.text(PUBLIC_KEY_SETTING)?.rsplit('/').next()?.to_owned())
}

fn read_key(dir: &Path) -> Result<ClusterKey, String> {
    ClusterKey::read(&dir.join(KEY_FILE)).map_err(|error| error.to_string())
}

impl Host {
    #[must_use]
    pub fn has_bucket(&self) -> bool {
        self.config.text("backup-to").is_some_and(|url| url.to_ascii_lowercase().starts_with("s3:"))
    }
}

impl Folder {
    /// Each host has the original of the key, because scripts can copy that directly.
    pub fn read(path: &Path) -> Result<Self, String> {
        let settings = |path: &Path| {
            let missing = || {
                format!(
                    "{} is missing: name the folder of `quorateutl prepare`, or run that again",
                    path.display()
                )
            };
            Settings::parse(&read_text(path)?.ok_or_else(missing)?, path)
        };
        let file = settings(&path.join(CLUSTER_FILE))?;
        let members = file.items("members").unwrap_or_default().replace(',', " ");
        let mut hosts = Vec::new();
        for (name, address) in members.split_whitespace().filter_map(|word| word.split_once('=')) {
            let dir = path.join(name);
            let config = settings(&dir.join(CONFIG_FILE))?;
            let key = read_key(&path.join(ADMIN))?;
            let address = address.trim_matches(['[', ']']).to_ascii_lowercase();
            hosts.push(Host {
                name: name.to_owned(),
                address,
                url: client_url(&config),
                metrics_urls: metrics_urls(&config),
                peer_urls: urls(
                    ["listen-peer-urls", "initial-advertise-peer-urls"]
                        .map(|key| config.items(key)),
                ),
                settings: hashes(&config, |file| read_text(&dir.join(file.file_name()?)).ok()?),
                generations: key.generations(),
                newest_generation: key.newest,
                config,
            });
        }
        let journal = Journal::read(path)?;
        let is_prepared = journal.is_prepared_from(&file);
        Ok(Self {
            path: path.to_owned(),
            config_dir: file.text("config-dir").unwrap_or_else(|| CONFIG_DIR.to_owned()),
            hosts,
            recovery: file.text("recovery"),
            journal,
            is_prepared,
        })
    }

    /// Fails unless the hosts' folders have all changes of the folder.
    pub fn check_is_complete(&self) -> Result<(), String> {
        let has_old_key = |host: &Host| {
            let key = read_key(&self.path.join(&host.name));
            !key.is_ok_and(|key| key.generations() == host.generations)
        };
        let reason = if self.path.join(ADMIN).join(INCOMPLETE).exists() {
            "the last `prepare` or `recover` was interrupted"
        } else if !self.is_prepared {
            "cluster.yml has changed since the last `prepare`"
        } else if self.hosts.iter().any(has_old_key) {
            "the cluster key has changed since the last `prepare`"
        } else {
            return Ok(());
        };
        let folder = go::path_word(&self.path);
        Err(format!("{reason}: run `quorateutl prepare {folder}` first"))
    }

    /// Returns the name of the file with the data of the last recovery.
    #[must_use]
    pub fn snapshot_name(&self) -> Option<String> {
        self.recovery.as_ref().map(|name| format!("{name}.db"))
    }

    /// Returns the names of the files in a host's folder that it needs. The configuration is the last, because it names the others.
    #[must_use]
    pub fn file_names(&self, host: &Host) -> Vec<String> {
        let optional = [self.snapshot_name(), public_key_name(&host.config)].into_iter().flatten();
        let present = optional.filter(|name| self.path.join(&host.name).join(name).exists());
        present.chain([KEY_FILE, PASSWORD_FILE, CONFIG_FILE].map(str::to_owned)).collect()
    }
}
