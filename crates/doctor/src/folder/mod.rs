//! The folder of `quorateutl prepare` (`docs/formats/cluster-folder.md`), and its comparison with the running hosts.
#![allow(missing_docs, reason = "the format's page explains the files")]

mod compare;
mod hosts;
mod journal;
mod settings;
#[cfg(test)]
mod tests;

pub use compare::{Comparison, Difference, Kind};
pub use hosts::{Running, State, observe_all};
pub use journal::{Journal, hashes, hashes_of_member};
pub use settings::{Entry, Settings, is_word, read_text};

use journal::Hashes;
use net::ClusterKey;
use std::collections::BTreeSet;
use std::path::Path;

/// The folder with the files of the administrator, and with the originals of the secrets.
pub const ADMIN: &str = "admin";
pub const CLUSTER_FILE: &str = "cluster.yml";
pub const CONFIG_FILE: &str = "quorate.yml";
pub const KEY_FILE: &str = "cluster.pem";
pub const PUBLIC_KEY_SETTING: &str = "backup-public-key-file";
pub const TOKEN_SETTING: &str = "initial-cluster-token";

/// The folder in [`ADMIN`] in which the printed lines record their restarts.
pub const RESTARTS: &str = "restarts";

/// The variable in `admin/env` that has the path of the folder.
pub const VARIABLE: &str = "QUORATE_FOLDER";

/// These settings apply only to a start.
pub const KEYS_WITHOUT_RESTART: [&str; 4] =
    ["initial-cluster", "wait-for-restore", "stay-removed", "discarded-recovery"];

/// The cluster that a folder describes.
pub struct Folder {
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
    /// The URLs without TLS at which the member may serve metrics. It can still run with earlier settings.
    pub metrics_urls: Vec<String>,
    /// The URLs at which the member may accept peers.
    pub peer_urls: Vec<String>,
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

impl Folder {
    /// With `is_for_copy`, each host has the key in its own folder. Otherwise it has the original, which scripts copy directly.
    pub fn read(path: &Path, is_for_copy: bool) -> Result<Self, String> {
        let settings = |path: &Path| {
            let missing = || {
                format!(
                    "{} is missing: name the folder of `quorateutl prepare`, or run that again",
                    path.display()
                )
            };
            Settings::parse(&read_text(path)?.ok_or_else(missing)?, path)
        };
        let key =
            |dir: &Path| ClusterKey::read(&dir.join(KEY_FILE)).map_err(|error| error.to_string());
        let file = settings(&path.join(CLUSTER_FILE))?;
        let members = file.items("members").unwrap_or_default().replace(',', " ");
        let mut hosts = Vec::new();
        for (name, address) in members.split_whitespace().filter_map(|word| word.split_once('=')) {
            let dir = path.join(name);
            let config = settings(&dir.join(CONFIG_FILE))?;
            let key = key(&path.join(if is_for_copy { name } else { ADMIN }))?;
            let address = address.trim_matches(['[', ']']).to_ascii_lowercase();
            let usual_metrics_url = match address.contains(':') {
                true => format!("http://[{address}]:2381"),
                false => format!("http://{address}:2381"),
            };
            let mut metrics_urls =
                urls([config.items("listen-metrics-urls"), Some(usual_metrics_url)]);
            metrics_urls.retain(|url| url.starts_with("http:"));
            hosts.push(Host {
                name: name.to_owned(),
                address,
                url: client_url(&config),
                metrics_urls,
                peer_urls: urls(
                    ["listen-peer-urls", "initial-advertise-peer-urls"]
                        .map(|key| config.items(key)),
                ),
                settings: hashes(&config, |file| read_text(&dir.join(file.file_name()?)).ok()?),
                generations: key.generations(),
                newest_generation: key.newest,
            });
        }
        let journal = Journal::read(path)?;
        let is_prepared = journal.is_prepared_from(&file);
        Ok(Self { hosts, recovery: file.text("recovery"), journal, is_prepared })
    }
}
