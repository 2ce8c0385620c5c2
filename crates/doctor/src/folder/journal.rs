//! [`Journal`]: all that a folder has ever given to its hosts.
//!
//! A member with a value from the journal has not received a change yet. One with another value was changed elsewhere, so the
//! folder is outdated. This needs no clock, and no counter that two copies of a folder could both raise.

use super::{ADMIN, KEYS_WITHOUT_RESTART, PUBLIC_KEY_SETTING, Settings, read_text};
use aws_lc_rs::digest::{SHA256, digest};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

/// The hash of each setting's value, by its key.
pub(super) type Hashes = BTreeMap<String, String>;

/// The key for the content of the backup's public keys.
pub(super) const PUBLIC_KEYS: &str = "backup.pub";

/// A host can have its folders at other paths, so only the last part of these values counts.
const PATH_KEYS: [&str; 5] =
    ["data-dir", "cluster-key-file", "root-password-file", "initial-snapshot", PUBLIC_KEY_SETTING];

pub(super) fn hash(text: &str) -> String {
    digest(&SHA256, text.as_bytes()).as_ref()[..8]
        .iter()
        .map(|byte| format!("{byte:02x}"))
        .collect()
}

/// Returns the hashes of the settings that a running member keeps. `read` returns a file that a setting names.
pub fn hashes(config: &Settings, read: impl Fn(&Path) -> Option<String>) -> Hashes {
    let keys = config
        .entries
        .iter()
        .map(|entry| &*entry.key)
        .filter(|key| !KEYS_WITHOUT_RESTART.contains(key));
    let values = keys.filter_map(|key| {
        let value = config.text(key)?;
        let value = if PATH_KEYS.contains(&key) { value.rsplit('/').next()? } else { &value };
        Some((key.to_owned(), hash(value)))
    });
    let public_keys = config.text(PUBLIC_KEY_SETTING).and_then(|path| read(path.as_ref()));
    values.chain(public_keys.map(|text| (PUBLIC_KEYS.to_owned(), hash(&text)))).collect()
}

/// Returns the `setting_hashes` of a member's facts.
#[must_use]
pub fn hashes_of_member(config_file: &Path) -> Vec<String> {
    // A pipe can be read only once.
    let read = |path: &Path| path.is_file().then(|| read_text(path).ok()?)?;
    let config = read(config_file).and_then(|text| Settings::parse(&text, config_file).ok());
    hashes(&config.unwrap_or_default(), read)
        .iter()
        .map(|(key, hash)| format!("{key}={hash}"))
        .collect()
}

/// The file has one line for each topic and value.
#[derive(Clone, Default)]
pub struct Journal {
    pub path: PathBuf,
    lines: BTreeSet<String>,
}

impl Journal {
    pub const GENERATION: &str = "generation";
    pub const HOST: &str = "host";
    pub const BACKUP: &str = "backup";
    /// The recoveries for which the comparison has permitted a copy.
    pub const COPIED: &str = "copied";
    pub const CANCELED: &str = "canceled";
    /// The tokens of the clusters that a deployment has seen serving.
    pub const SERVED: &str = "served";
    const PREPARED: &str = "prepared";

    pub fn read(folder: &Path) -> Result<Self, String> {
        let path = folder.join(ADMIN).join("journal");
        let lines = read_text(&path)?
            .unwrap_or_default()
            .lines()
            .map(|line| line.trim().to_owned())
            .collect();
        Ok(Self { path, lines })
    }

    #[must_use]
    pub fn text(&self) -> String {
        self.lines.iter().map(|line| format!("{line}\n")).collect()
    }

    pub fn add(&mut self, topic: &str, value: &str) {
        self.lines.insert(format!("{topic} {value}"));
    }

    /// Adds a line to the file at once.
    pub fn append(&self, topic: &str, value: &str) -> std::io::Result<()> {
        use std::io::Write as _;
        let mut file = std::fs::OpenOptions::new().append(true).create(true).open(&self.path)?;
        file.write_all(format!("{topic} {value}\n").as_bytes())
    }

    pub fn values<'a>(&'a self, topic: &'a str) -> impl Iterator<Item = &'a str> {
        self.lines.iter().filter_map(move |line| line.strip_prefix(topic)?.strip_prefix(' '))
    }

    #[must_use]
    pub fn has(&self, topic: &str, value: &str) -> bool {
        self.values(topic).any(|known| known == value)
    }

    /// Also records which settings this or an earlier configuration of the host lacks.
    pub fn add_host(&mut self, url: &str, settings: &Hashes) {
        let known = BTreeSet::from_iter(
            self.values(url).filter_map(|value| Some(value.split_once('=')?.0.to_owned())),
        );
        if !known.is_empty() {
            let keys = settings.keys().cloned().collect();
            known.symmetric_difference(&keys).for_each(|key| self.add(url, &format!("{key}=")));
        }
        settings.iter().for_each(|(key, hash)| self.add(url, &format!("{key}={hash}")));
        self.add(Self::HOST, url);
    }

    pub(super) fn has_setting(&self, url: &str, key: &str, hash: Option<&String>) -> bool {
        self.has(url, &format!("{key}={}", hash.map_or("", String::as_str)))
    }

    pub fn set_prepared_from(&mut self, file: &Settings) {
        self.lines.retain(|line| !line.starts_with(Self::PREPARED));
        self.add(Self::PREPARED, &hash_of_all(file));
    }

    pub(super) fn is_prepared_from(&self, file: &Settings) -> bool {
        self.values(Self::PREPARED).all(|known| known == hash_of_all(file))
    }
}

fn hash_of_all(file: &Settings) -> String {
    hash(&String::from_iter(hashes(file, |_| None).into_iter().map(|(key, hash)| key + &hash)))
}
