//! [`Folder`]: the files of a cluster that are not derived from others. Missing ones are taken from a host's folder.

use super::cluster_file::ClusterFile;
use super::host::Host;
use crate::cluster_key::failed;
use crate::names::check_host;
use cli::{Call, Exit, path};
use doctor::folder::{
    ADMIN, CLUSTER_FILE, CONFIG_FILE, Entry, Journal, KEY_FILE, PASSWORD_FILE, PUBLIC_KEY_SETTING,
    Settings, client_url, hashes,
};
use net::ClusterKey;
use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

pub(super) const TOKEN_FILE: &str = "token";

pub(super) struct Folder {
    pub path: PathBuf,
    /// An absolute path.
    pub admin: PathBuf,
    /// The folders with a configuration, the newest first.
    pub host_folders: Vec<PathBuf>,
    pub file: ClusterFile,
    /// Whether `file` was derived from the hosts' folders, and so has their edits.
    pub is_derived: bool,
    pub key: ClusterKey,
    /// It includes the files that the hosts' folders have now.
    pub journal: Journal,
    pub password: String,
    /// The file with the backup's public keys, and its name on the hosts.
    pub public_key: Option<(PathBuf, String)>,
}

fn random_text() -> Result<String, Exit> {
    let random = || getrandom::u64().map_err(|error| Exit::error(go::error_text(&error)));
    Ok(format!("{:016x}{:016x}", random()?, random()?))
}

pub(super) fn read_text(path: &Path) -> Result<Option<String>, Exit> {
    doctor::folder::read_text(path).map_err(Exit::error)
}

/// Format: earlier releases keep no journal, and a rebuilt folder has lost it.
fn read_journal(path: &Path, host_folders: &[PathBuf]) -> Result<Journal, Exit> {
    let mut journal = Journal::read(path).map_err(Exit::error)?;
    for dir in host_folders {
        if let Ok(Some(config)) = read_settings(&dir.join(CONFIG_FILE)) {
            let settings = hashes(&config, |file| read_text(&dir.join(file.file_name()?)).ok()?);
            journal.add_host(&client_url(&config), &settings);
            config.text("backup-to").inspect(|target| journal.add(Journal::BACKUP, target));
        }
        for id in ClusterKey::read(&dir.join(KEY_FILE)).iter().flat_map(ClusterKey::generations) {
            journal.add(Journal::GENERATION, &id);
        }
    }
    Ok(journal)
}

pub(super) fn read_settings(path: &Path) -> Result<Option<Settings>, Exit> {
    read_text(path)?.map(|text| Settings::parse(&text, path).map_err(Exit::error)).transpose()
}

impl Folder {
    /// Reads the folder in the first argument, and writes nothing.
    pub(super) fn read(call: &Call) -> Result<Self, Exit> {
        let path =
            path(call.args.first().filter(|word| !word.contains(&b'=')).ok_or_else(|| {
                Exit::bad_args(
                    "specify a folder, as in `prepare cluster m1=10.0.0.1 m2=10.0.0.2 m3=10.0.0.3`",
                )
            })?);
        let admin =
            std::path::absolute(path.join(ADMIN)).map_err(|error| Exit::from_error(&error))?;
        let modified = |folder: &PathBuf| {
            folder.join(CONFIG_FILE).metadata().and_then(|file| file.modified()).ok()
        };
        let entries = std::fs::read_dir(&path).into_iter().flatten().flatten();
        let mut host_folders = Vec::from_iter(
            entries.map(|entry| entry.path()).filter(|folder| modified(folder).is_some()),
        );
        host_folders.sort_by_key(|folder| Reverse(modified(folder)));
        if host_folders.is_empty() && path.join(CONFIG_FILE).exists() {
            return Err(Exit::error(format!(
                "{} has the files of one host: move them into a subfolder with its name, and name the folder above that",
                path.display()
            )));
        }
        let derive = || {
            let configs = host_folders
                .iter()
                .filter_map(|folder| read_settings(&folder.join(CONFIG_FILE)).transpose());
            match host_folders.first() {
                Some(newest) => ClusterFile::of_configurations(configs.collect::<Result<_, _>>()?)
                    .ok_or_else(|| {
                        Exit::error(format!(
                            "{}/{CONFIG_FILE} is not from `prepare`, or lacks its settings",
                            newest.display()
                        ))
                    }),
                None => Ok(ClusterFile::new(random_text()?)),
            }
        };
        let (settings, token) =
            (read_settings(&path.join(CLUSTER_FILE))?, read_text(&admin.join(TOKEN_FILE))?);
        // The token is written after the secrets. Hosts can have older ones, and new ones would not fit the cluster.
        let secret = |name: &str| {
            let own = read_text(&admin.join(name))?;
            if own.is_some() || (token.is_none() && host_folders.is_empty()) {
                return Ok(own);
            }
            let mut copies = host_folders
                .iter()
                .map(|folder| read_text(&folder.join(name)))
                .collect::<Result<BTreeSet<_>, _>>()?;
            let only_copy =
                copies.pop_first().flatten().filter(|_| copies.is_empty() && token.is_none());
            only_copy.map(Some).ok_or_else(|| {
                Exit::error(format!(
                    "{} is missing: copy it from a running host",
                    admin.join(name).display()
                ))
            })
        };
        let key = match secret(KEY_FILE)? {
            Some(text) => ClusterKey::parse(text.as_bytes()).map_err(|reason| {
                Exit::error(format!("{KEY_FILE}: {reason}: copy it from a running host"))
            })?,
            None => ClusterKey::new().map_err(failed)?,
        };
        let password = secret(PASSWORD_FILE)?.unwrap_or(random_text()? + "\n");
        let is_derived = settings.is_none();
        let file = ClusterFile {
            settings: settings.map_or_else(|| derive().map(|file| file.settings), Ok)?,
            token: token.map_or_else(
                || derive().map(|file| file.token),
                |token| Ok(token.trim().to_owned()),
            )?,
        };
        let public_key = file.settings.text(PUBLIC_KEY_SETTING).and_then(|on_host| {
            let name = Path::new(&on_host)
                .file_name()?
                .to_str()
                .filter(|name| file.below("config-dir", name) == on_host)?;
            let mut copies =
                std::iter::once(&admin).chain(&host_folders).map(|folder| folder.join(name));
            Some((copies.find(|copy| copy.exists())?, name.to_owned()))
        });
        let journal = read_journal(&path, &host_folders)?;
        Ok(Self { path, admin, journal, host_folders, file, is_derived, key, password, public_key })
    }

    /// Puts the members and the flags of the command line into the cluster's file.
    pub(super) fn apply_arguments(&mut self, call: &Call) -> Result<(), Exit> {
        let (file, hosts) = (
            &mut self.file,
            Host::parse_all(&String::from_utf8_lossy(&call.args[1..].join(&b',')))?,
        );
        if !hosts.is_empty() {
            file.set_hosts(&hosts);
        }
        if call.is_set("data-dir")
            && Path::new(call.text("data-dir")) != Path::new(&file.dir("data-dir"))
        {
            // The existing hosts must keep their data.
            for host in file.hosts()?.iter().filter(|host| self.path.join(&host.name).exists()) {
                let key = format!("{}/data-dir", host.name);
                file.settings.set(
                    &key,
                    &file.settings.text(&key).unwrap_or(file.below("data-dir", &host.name)),
                );
            }
        }
        for flag in
            ["config-dir", "data-dir", "backup-to"].into_iter().filter(|flag| call.is_set(flag))
        {
            file.settings.set(flag, call.optional_text(flag)?.unwrap_or_default());
        }
        if call.is_set("tls-extra-names") {
            let names = call.list("tls-extra-names");
            names.iter().try_for_each(|name| check_host(name))?;
            file.settings.insert(Entry {
                comment: String::new(),
                key: "tls-extra-names".to_owned(),
                value: format!(" {names:?}"),
            });
        }
        if let Some(path) = call.optional_text(PUBLIC_KEY_SETTING)? {
            self.public_key = Some((path.into(), "backup.pub".to_owned()));
        }
        if let Some((_, name)) = &self.public_key {
            file.settings.set(PUBLIC_KEY_SETTING, &file.below("config-dir", name));
        }
        if file.hosts()?.is_empty() {
            return Err(Exit::bad_args(format!(
                "{} has no cluster yet: name its members, as in `prepare cluster m1=10.0.0.1 m2=10.0.0.2 m3=10.0.0.3`",
                self.path.display()
            )));
        }
        file.check()
    }
}
