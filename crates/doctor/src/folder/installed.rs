//! [`Installed`]: the files that a host has now. Unlike the report of a member, they also exist while it is stopped.

use super::journal::{Hashes, hashes};
use super::{CONFIG_FILE, Settings, client_url, metrics_urls, public_key_name};
use net::{Address, ClusterKey};
use std::net::IpAddr;

pub struct Installed {
    pub config: Settings,
    pub(super) settings: Hashes,
    pub(super) generations: Vec<String>,
}

impl Installed {
    /// Returns `None` for an empty or invalid configuration, with which no member of a cluster starts.
    #[must_use]
    pub fn parse(config: &str, key: &str) -> Option<Self> {
        let config = Settings::parse(config, CONFIG_FILE.as_ref()).ok()?;
        let key = ClusterKey::parse(key.as_bytes());
        (!config.entries.is_empty()).then(|| Self {
            settings: hashes(&config, |_| None),
            generations: key.iter().flat_map(ClusterKey::generations).collect(),
            config,
        })
    }

    #[must_use]
    pub fn public_key_name(&self) -> Option<String> {
        public_key_name(&self.config)
    }

    /// Adds the content of the file [`Installed::public_key_name`], which is empty if the host lacks it.
    pub fn set_public_keys(&mut self, text: &str) {
        self.settings = hashes(&self.config, |_| (!text.is_empty()).then(|| text.to_owned()));
    }

    #[must_use]
    pub fn metrics_urls(&self) -> Vec<String> {
        metrics_urls(&self.config)
    }

    pub(super) fn url(&self) -> String {
        client_url(&self.config)
    }

    /// Returns true if only the host itself can reach the member, as with the configuration of the package.
    #[must_use]
    pub fn is_trial(&self) -> bool {
        let is_local = |url: &str| {
            Address::parse(url.trim()).is_ok_and(|address| {
                address.host() == "localhost"
                    || address.host().parse().is_ok_and(|host: IpAddr| host.is_loopback())
            })
        };
        let lists = ["listen-client-urls", "listen-peer-urls"].map(|key| self.config.items(key));
        self.config.text("cluster-key-file").is_none()
            && lists.iter().flatten().flat_map(|list| list.split(',')).all(is_local)
    }
}
