//! [`Plan`]: the checked files of all hosts, and what has changed in them.
//!
//! Invariants:
//! - Nothing is written before all hosts are checked.
//! - Each file is replaced in one step, and in an order that lets a repeated command complete an interrupted one.

use super::cluster_file::DIFFERENCE;
use super::folder::{Folder, TOKEN_FILE, read_text};
use super::host::Host;
use crate::cluster_key::{client_files, end_of_validity};
use cli::new_files;
use cli::{Call, Exit};
use doctor::folder::{
    CLUSTER_FILE, CONFIG_FILE, INCOMPLETE, Journal, KEY_FILE, PASSWORD_FILE, PUBLIC_KEY_SETTING,
    Settings, VARIABLE, client_url, hashes,
};
use go::script_word;
use net::PortKind;
use std::path::{Path, PathBuf};

/// Starts the first line of a configuration. The checksum of the other lines shows whether they were edited.
const CHECKSUM: &str = "# Checksum: ";

/// A smaller quota or request limit was surely meant in another unit, and would make ordinary writes fail.
const QUOTA_BYTES_MIN: u64 = 1 << 20;
const REQUEST_BYTES_MIN: usize = 1 << 10;

/// The treatment of a host's configuration that was edited.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum OnEdit {
    Fail,
    /// Scripts edit the hosts' files, and later add a host with the whole list of members.
    Keep,
}

pub(super) struct HostChange {
    pub host: Host,
    /// Whether the host gets a new member, or other data.
    pub is_new: bool,
    /// The keys and files that have changed.
    pub changed: Vec<String>,
}

pub(super) struct Plan {
    pub hosts: Vec<HostChange>,
    pub warnings: Vec<String>,
    /// A host that has encrypted its backup, and would continue it without encryption.
    loses_encryption: Option<String>,
    files: Vec<(PathBuf, String)>,
    /// Keeps `deploy` from copying a folder that is written only in part.
    incomplete: PathBuf,
    on_edit: OnEdit,
}

fn with_checksum(text: &str) -> String {
    format!("{CHECKSUM}{:08x}\n{text}", crc32c::crc32c(text.as_bytes()))
}

/// Returns true if an earlier command has accepted a setting of one member.
fn hosts_have_difference(folder: &Folder, key: &str) -> bool {
    let line = format!("\n{DIFFERENCE}{key}:");
    let mut texts = folder.host_folders.iter().flat_map(|dir| read_text(&dir.join(CONFIG_FILE)));
    texts.any(|text| text.is_some_and(|text| text.contains(&line)))
}

impl Plan {
    pub(super) fn new(call: &Call, folder: &Folder, on_edit: OnEdit) -> Result<Self, Exit> {
        let (hosts, Folder { admin, key, file, .. }) = (folder.file.hosts()?, folder);
        let mut plan = Self {
            hosts: Vec::new(),
            warnings: Vec::new(),
            loses_encryption: None,
            files: vec![(admin.join(INCOMPLETE), String::new())],
            incomplete: admin.join(INCOMPLETE),
            on_edit,
        };
        let mut shared = vec![(KEY_FILE, key.to_pem()), (PASSWORD_FILE, folder.password.clone())];
        if folder.password.trim().is_empty() {
            return Err(Exit::error(format!(
                "{} is empty: write the password of root into it",
                admin.join(PASSWORD_FILE).display()
            )));
        }
        let originals = shared.iter().cloned().chain([(TOKEN_FILE, format!("{}\n", file.token))]);
        plan.files.extend(
            originals
                .map(|(name, content)| (admin.join(name), content))
                .filter(|(path, _)| !path.exists()),
        );
        if let Some((path, name)) = &folder.public_key {
            let content = read_text(path)?.unwrap_or_default();
            plan.files.push((admin.join(name), content.clone()));
            shared.push((name, content));
        }
        let root = client_files(key, "root", admin, end_of_validity(call)?)?;
        if root.iter().any(|(path, _)| !path.exists())
            || read_text(&admin.join("ca.crt"))? != Some(key.authorities(PortKind::Client))
        {
            plan.files.extend(root.into_iter().rev());
        }
        plan.add_variables(&hosts, admin)?;
        plan.add_journal(folder, &hosts);
        for host in &hosts {
            let config = file.configuration(host, &hosts);
            plan.check(folder, config.clone()).map_err(|error| {
                let source = if folder.is_derived { "the hosts' files" } else { CLUSTER_FILE };
                error.map_text(|text| {
                    format!("the settings of {} in {source} are invalid: {text}", host.name)
                })
            })?;
            plan.add_host(folder, host, &config, &shared)?;
        }
        for (name, key) in
            file.settings.entries.iter().filter_map(|entry| entry.key.split_once('/'))
        {
            if hosts.iter().all(|host| host.name != name) {
                let text = format!(
                    "{CLUSTER_FILE} has {name}/{key}, but no member {name}: correct or remove that line"
                );
                // The setting of a removed member is harmless.
                if !hosts_have_difference(folder, &format!("{name}/{key}")) {
                    return Err(Exit::error(text));
                }
                plan.warnings.push(text);
            }
        }
        plan.files.push((folder.path.join(CLUSTER_FILE), file.settings.to_string()));
        Ok(plan)
    }

    /// One missing line, as in an old copy of the cluster's file, would give all data to the readers of the backup.
    pub(super) fn check_keeps_encryption(&self) -> Result<(), Exit> {
        self.loses_encryption.as_ref().map_or(Ok(()), |name| {
            Err(Exit::error(format!(
                "{name} would no longer encrypt the backup, because {CLUSTER_FILE} has no {PUBLIC_KEY_SETTING}. Add \
                 --{PUBLIC_KEY_SETTING} to keep the encryption, or --unencrypted-backup to end it"
            )))
        })
    }

    /// Only `recover` may move hosts to other data. An old copy of the cluster's file would return them to their earlier data.
    pub(super) fn check_same_cluster(&mut self, folder: &Folder) -> Result<(), Exit> {
        let dir = |change: &HostChange| folder.path.join(&change.host.name);
        if let Some(change) = self
            .hosts
            .iter()
            .find(|change| change.changed.iter().any(|key| key == "initial-cluster-token"))
        {
            return Err(Exit::error(format!(
                "{} has another recovery or token than {CLUSTER_FILE}, so its host would start with other data. If {CLUSTER_FILE} \
 is outdated, delete it. If this host's folder is outdated, delete that. `recover --cancel` cancels a recovery",
                dir(change).display()
            )));
        }
        let journal = &folder.journal;
        let used = Vec::from_iter(
            journal.values(Journal::COPIED).filter(|name| !journal.has(Journal::CANCELED, name)),
        );
        if !used.is_empty() && folder.file.snapshot_name().is_none() {
            return Err(Exit::error(format!(
                "the hosts have received {}, but {CLUSTER_FILE} has no recovery, so they would return to older data. Add the line \
                 `recovery: <name>` with the name in a host's data-dir. `recover --cancel` cancels a recovery",
                used.join(" and ")
            )));
        }
        if !folder.host_folders.is_empty() && self.hosts.iter().all(|change| !dir(change).exists())
        {
            self.warnings.push(
                "these members replace all earlier ones. To add members, name the present ones too"
                    .to_owned(),
            );
        }
        if let Some(snapshot) = folder
            .file
            .snapshot_name()
            .filter(|name| self.hosts.iter().any(|change| dir(change).join(name).exists()))
        {
            self.warnings.push(format!(
"these files belong to a recovery, and a host that gets them leaves its earlier data. If the recovery is complete, \
 delete the files {snapshot}. To cancel it, run `quorateutl recover <folder> --cancel`"));
        }
        Ok(())
    }

    /// Fails if a member would start without its data or its log.
    pub(super) fn check_same_data_folders(&self) -> Result<(), Exit> {
        for HostChange { host, is_new, changed } in &self.hosts {
            let key = changed.iter().find(|key| ["data-dir", "wal-dir"].contains(&key.as_str()));
            if let Some(key) = key.filter(|_| !is_new) {
                return Err(Exit::error(format!(
                    "{} has another {key}, so it would start without its data. To move the data, add --data-moved. \
                     Then stop one member after the other, move its data, and deploy it by its name",
                    host.name
                )));
            }
        }
        Ok(())
    }

    /// Runs the checks of a member's start, except those that need a file of its host. Also rejects what a member accepts
    /// only because etcd does.
    fn check(&mut self, folder: &Folder, mut config: Settings) -> Result<(), Exit> {
        if let Some((path, _)) = &folder.public_key {
            config.set(PUBLIC_KEY_SETTING, &path.display().to_string());
        } else if let Some(path) = config.text(PUBLIC_KEY_SETTING) {
            self.warnings.push(format!("the hosts need {path}, which is not among their files: add it with --{PUBLIC_KEY_SETTING}"));
            config.remove(PUBLIC_KEY_SETTING);
        }
        if config.text("auth-token").is_some_and(|options| options.contains("-key=")) {
            config.remove("auth-token");
        }
        let invalid = |error: config::ConfigError| Exit::error(error.text);
        let mut raw = config::parse_file(&config.to_string(), CLUSTER_FILE).map_err(|error| {
            let hint = error.hint().map(|hint| format!(": {hint}")).unwrap_or_default();
            Exit::from_error(&error).map_text(|text| format!("{text}{hint}"))
        })?;
        // Only a host knows whether its paths exist, so its start judges those that the hosts already have.
        for dir in &folder.host_folders {
            let text = read_text(&dir.join(CONFIG_FILE))?.unwrap_or_default();
            raw.assume_paths_of(&config::parse_file(&text, CONFIG_FILE).unwrap_or_default());
        }
        raw.check_new_path(folder.file.dir("config-dir").as_ref())
            .map_err(|reason| Exit::error(format!("config-dir: {reason}")))?;
        config::check_log(&raw).map_err(invalid)?;
        let member = config::check(&raw).map_err(invalid)?.config;
        if member
            .bootstrap
            .initial_cluster
            .urls
            .get(&member.name)
            .is_some_and(|urls| *urls != member.advertise_peer_urls)
        {
            return Err(Exit::error(
                "initial-advertise-peer-urls must equal the member's URL in initial-cluster",
            ));
        }
        if let Some(backup) = member.backup {
            backup::open(&backup.location, |_| ())
                .map_err(|error| Exit::error(format!("backup-to: {error}")))?;
        }
        if let Some(key) = member.file.unknown_keys.first() {
            return Err(Exit::error(format!("unknown key {key}")));
        }
        if let Some(note) =
            raw.notes().iter().find(|note| note.message == config::Note::NANOSECONDS)
        {
            return Err(Exit::error(format!("{}: {}", note.setting, note.reason)));
        }
        let harm = if member.store.quota_bytes.is_some_and(|bytes| bytes < QUOTA_BYTES_MIN) {
            format!(
                "quota-backend-bytes is in bytes, and must be at least {QUOTA_BYTES_MIN}; 8 GiB are 8589934592"
            )
        } else if member.requests.max_request_bytes < REQUEST_BYTES_MIN {
            format!("max-request-bytes is in bytes, and must be at least {REQUEST_BYTES_MIN}")
        } else if member.requests.max_txn_ops == 0 {
            "max-txn-ops must be at least 1, because 0 rejects all transactions".to_owned()
        } else {
            return Ok(());
        };
        Err(Exit::error(harm))
    }

    fn add_host(
        &mut self,
        folder: &Folder,
        host: &Host,
        config: &Settings,
        shared: &[(&str, String)],
    ) -> Result<(), Exit> {
        let (dir, mut changed) = (folder.path.join(&host.name), Vec::new());
        for (name, content) in shared {
            changed.extend(
                (read_text(&dir.join(name))?.as_ref() != Some(content)).then(|| (*name).to_owned()),
            );
            self.files.push((dir.join(name), content.clone()));
        }
        let path = dir.join(CONFIG_FILE);
        let mut content = with_checksum(&config.to_string());
        let mut is_new = true;
        if let Some(old_text) = read_text(&path)? {
            let old = Settings::parse(&old_text, &path).map_err(Exit::error)?;
            let mut keys = old.differing_keys(config);
            let is_edited = !folder.is_derived
                && old_text
                    .split_once('\n')
                    .is_none_or(|(_, rest)| with_checksum(rest) != old_text);
            if is_edited && keys.is_empty() {
                self.warnings.push(format!(
                    "{} was edited, and is written again with the same settings",
                    path.display()
                ));
            } else if is_edited {
                let text = format!(
                    "{} was edited, so it stays as it is. It differs in {}. Make the changes that you want in {CLUSTER_FILE}, and delete the edited file",
                    path.display(),
                    keys.join(", ")
                );
                if self.on_edit == OnEdit::Fail {
                    return Err(Exit::error(text));
                }
                self.check(folder, old.clone()).map_err(|error| {
                    error.map_text(|text| format!("{} is invalid: {text}", path.display()))
                })?;
                self.warnings.push(text);
                (content, keys) = (old_text.clone(), Vec::new());
            }
            let has = |key: &str| keys.iter().any(|changed| changed == key);
            is_new = has("initial-cluster-token") || has("initial-advertise-peer-urls");
            if !is_new && (has("data-dir") || has("wal-dir")) {
                self.warnings.push(format!(
                    "{} has another folder for its data: stop it, and move the data there",
                    host.name
                ));
            }
            if has(PUBLIC_KEY_SETTING)
                && config.text(PUBLIC_KEY_SETTING).is_none()
                && config.text("backup-to").is_some()
            {
                self.loses_encryption = Some(host.name.clone());
            }
            changed.extend(keys);
        }
        self.files.push((path, content));
        self.hosts.push(HostChange { host: host.clone(), is_new, changed });
        Ok(())
    }

    fn add_journal(&mut self, folder: &Folder, hosts: &[Host]) {
        let mut journal = folder.journal.clone();
        for config in hosts.iter().map(|host| folder.file.configuration(host, hosts)) {
            let settings = hashes(&config, |_| read_text(&folder.public_key.as_ref()?.0).ok()?);
            journal.add_host(&client_url(&config), &settings);
        }
        folder.key.generations().iter().for_each(|id| journal.add(Journal::GENERATION, id));
        folder
            .file
            .settings
            .text("backup-to")
            .inspect(|target| journal.add(Journal::BACKUP, target));
        journal.set_prepared_from(&folder.file.settings);
        self.files.push((journal.path.clone(), journal.text()));
    }

    /// Keeps the other lines of the file `env`.
    fn add_variables(&mut self, hosts: &[Host], admin: &Path) -> Result<(), Exit> {
        let path = admin.join("env");
        let mut lines =
            Vec::from_iter(read_text(&path)?.unwrap_or_default().lines().map(str::to_owned));
        let endpoints = Vec::from_iter(hosts.iter().map(|host| host.url(2379))).join(",");
        let files = [
            ("ETCDCTL_CACERT", "ca.crt"),
            ("ETCDCTL_CERT", "root.crt"),
            ("ETCDCTL_KEY", "root.key"),
        ]
        .map(|(name, file)| (name, admin.join(file).display().to_string()));
        let folder = admin.parent().unwrap_or(admin).display().to_string();
        for (name, value) in
            [("ETCDCTL_ENDPOINTS", endpoints)].into_iter().chain(files).chain([(VARIABLE, folder)])
        {
            let start = format!("export {name}=");
            let new = start.clone() + &script_word(&value);
            match lines.iter_mut().find(|line| line.starts_with(&start)) {
                Some(line) if *line == new => {}
                Some(line) => self.warnings.push(format!(
                    "{} has changed, so read it again. It had: {}",
                    path.display(),
                    std::mem::replace(line, new)
                )),
                None => lines.push(new),
            }
        }
        self.files.push((path, lines.join("\n") + "\n"));
        Ok(())
    }

    pub(super) fn write(&self) -> Result<(), Exit> {
        self.files.iter().try_for_each(|file @ (path, content)| match read_text(path)? {
            Some(present) if present == *content => Ok(()),
            Some(_) => new_files::replace(path, content),
            None => new_files::create(std::slice::from_ref(file)),
        })?;
        std::fs::remove_file(&self.incomplete).map_err(|error| Exit::from_error(&error))
    }
}
