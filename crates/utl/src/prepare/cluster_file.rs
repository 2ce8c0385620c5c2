//! [`ClusterFile`]: the content of `cluster.yml` (`docs/formats/cluster-folder.md`), and its conversion to and from the
//! configurations of the hosts.
//!
//! Invariant: the configuration of any one host has everything from which those of all hosts follow.

use super::host::Host;
use cli::Exit;
use doctor::folder::{CLUSTER_FILE, Entry, KEY_FILE, PASSWORD_FILE, Settings};
use go::quote_json as quoted;
use std::path::Path;

const HEAD: &str = r#"# A Quorate cluster. After a change, run `quorateutl prepare` on this folder, and then `quoratectl deploy`.
# All hosts get each setting that you add, such as `quota-backend-bytes: 8589934592`. `quorate --help` lists them.
# With a member's name before the key, only that host gets it: `m1/leader-priority: 1`.
members: ""

# The folders on the hosts.
config-dir: /etc/quorate
data-dir: /var/lib/quorate
"#;

const FIRST_SETTINGS: &str = "
# Earlier values are kept for a day, or for less if the store is nearly full. For Kubernetes, which compacts by itself,
# remove the first line.
auto-compaction-retention: 24h
compact-near-quota: true

";

/// The keys that are no settings of a member.
const OWN_KEYS: [&str; 4] = ["members", "config-dir", "data-dir", "recovery"];

/// The settings in which all hosts must differ.
const IDENTITY_KEYS: [&str; 4] =
    ["name", "data-dir", "advertise-client-urls", "initial-advertise-peer-urls"];

/// A recovery extends these values, so that it neither uses nor harms what is left of the earlier cluster.
const RECOVERY_KEYS: [&str; 3] = ["data-dir", "wal-dir", "initial-cluster-token"];

/// Starts the lines at the end of a host's configuration that have the settings in which the hosts differ.
pub(super) const DIFFERENCE: &str = "#: ";

#[derive(Clone)]
pub(super) struct ClusterFile {
    pub settings: Settings,
    pub token: String,
}

fn own_text(text: &str) -> Settings {
    Settings::parse(text, Path::new("")).expect("the text is valid")
}

impl ClusterFile {
    pub(super) fn new(token: String) -> Self {
        Self { settings: own_text(&format!("{HEAD}{FIRST_SETTINGS}")), token }
    }

    pub(super) fn hosts(&self) -> Result<Vec<Host>, Exit> {
        Host::parse_all(&self.settings.items("members").unwrap_or_default())
            .map_err(|error| error.map_text(|text| format!("{CLUSTER_FILE}: members: {text}")))
    }

    pub(super) fn set_hosts(&mut self, hosts: &[Host]) {
        self.settings.set(
            "members",
            &Vec::from_iter(hosts.iter().map(|host| format!("{}={}", host.name, host.address)))
                .join(" "),
        );
    }

    /// Returns the value of `config-dir` or `data-dir`.
    pub(super) fn dir(&self, key: &str) -> String {
        self.settings.text(key).or_else(|| own_text(HEAD).text(key)).unwrap_or_default()
    }

    pub(super) fn below(&self, key: &str, name: &str) -> String {
        Path::new(&self.dir(key)).join(name).display().to_string()
    }

    /// Returns the name of the file with the data of the last recovery.
    pub(super) fn snapshot_name(&self) -> Option<String> {
        self.settings.text("recovery").map(|name| format!("{name}.db"))
    }

    /// Rejects the settings that are valid for one member, but not for a cluster.
    pub(super) fn check(&self) -> Result<(), Exit> {
        let hosts = self.hosts()?;
        for Entry { key, value, .. } in
            self.settings.entries.iter().filter(|entry| !OWN_KEYS.contains(&&*entry.key))
        {
            let reason = match &**key {
                key if key.ends_with("force-new-cluster") => {
                    "is for one start: set it only on the host"
                }
                key if hosts.len() > 1
                    && hosts.iter().any(|host| is_of_one_host(key, value, host)) =>
                {
                    "must differ between the hosts: write a member's name and a slash before it"
                }
                _ => continue,
            };
            return Err(Exit::error(format!("{CLUSTER_FILE}: {key} {reason}")));
        }
        Ok(())
    }

    /// Returns the settings that follow from the members and the folders.
    fn generated(&self, host: &Host, hosts: &[Host]) -> Settings {
        let [key, password] =
            [KEY_FILE, PASSWORD_FILE].map(|name| quoted(&self.below("config-dir", name)));
        let (name, data_dir, token) =
            (quoted(&host.name), quoted(&self.below("data-dir", &host.name)), quoted(&self.token));
        let (peer_url, client_url) = (host.url(2380), host.url(2379));
        let [client, peer, metrics] = [2379, 2380, 2381].map(|port| host.listen_address(port));
        let members = initial_cluster(hosts);
        own_text(&format!(
            r#"# One member of a Quorate cluster. Make changes in {CLUSTER_FILE}, from which `quorateutl prepare` writes this file.
name: {name}
data-dir: {data_dir}

# Clients use the port 2379, and members the port 2380. Behind NAT, listen on 0.0.0.0.
listen-client-urls: "https://{client}"
advertise-client-urls: "{client_url}"
listen-peer-urls: "https://{peer}"
initial-advertise-peer-urls: "{peer_url}"
# Metrics and health checks need no certificate. They show no keys or values.
listen-metrics-urls: "http://{metrics}"

# Without data, this member joins the others. They create the cluster if neither they nor their backup have data.
initial-cluster: "{members}"
initial-cluster-state: auto
initial-cluster-token: {token}
wait-for-restore: true
stay-removed: true

# The member signs its own certificates with this key, and renews them daily. Both ports require certificates.
cluster-key-file: {key}
tls-extra-names: []
# Users and roles are enabled before the first client is served. The name in a client's certificate is its user.
root-password-file: {password}
"#
        ))
    }

    pub(super) fn configuration(&self, host: &Host, hosts: &[Host]) -> Settings {
        let mut config = self.generated(host, hosts);
        let entries =
            || self.settings.entries.iter().filter(|entry| !OWN_KEYS.contains(&&*entry.key));
        entries()
            .filter(|entry| !entry.key.contains('/'))
            .for_each(|entry| config.insert(entry.clone()));
        for entry in entries() {
            if let Some(key) = entry.key.strip_prefix(&format!("{}/", host.name)) {
                config.insert(Entry { key: key.to_owned(), ..entry.clone() });
            }
        }
        if let Some((recovery, snapshot)) = self.settings.text("recovery").zip(self.snapshot_name())
        {
            for key in RECOVERY_KEYS {
                // A folder that the operator has chosen can be a mount point.
                let separator = if config.text(key) == Some(self.below("data-dir", &host.name)) {
                    '-'
                } else {
                    '/'
                };
                config
                    .text(key)
                    .inspect(|value| config.set(key, &format!("{value}{separator}{recovery}")));
            }
            config.set("initial-snapshot", &self.below("config-dir", &snapshot));
        }
        let differs = |entry: &&Entry| {
            entry.key.contains('/')
                || self.settings.get(&format!("{}/{}", host.name, entry.key)).is_some()
        };
        for Entry { key, value, .. } in self.settings.entries.iter().filter(differs) {
            config.last_comment.extend(
                format!("{key}:{value}").lines().map(|line| format!("{DIFFERENCE}{line}\n")),
            );
        }
        config
    }

    /// Derives the file from the configurations of some hosts. The first one has the newest list of members.
    pub(super) fn of_configurations(mut configs: Vec<Settings>) -> Option<Self> {
        let mut file = Self { settings: own_text(HEAD), token: String::new() };
        let differences = String::from_iter(
            configs
                .first()?
                .to_string()
                .split_inclusive('\n')
                .filter_map(|line| line.strip_prefix(DIFFERENCE)),
        );
        let differences = Settings::parse(&differences, Path::new("")).ok()?;
        let hosts = listed_hosts(&configs[0])?;
        let recoveries = Vec::from_iter(configs.iter_mut().map(without_recovery));
        let parent = |key| Some(Path::new(&configs[0].text(key)?).parent()?.display().to_string());
        file.token = configs[0].text("initial-cluster-token")?;
        file.set_hosts(&hosts);
        file.settings.set("config-dir", &parent("cluster-key-file")?);
        file.settings.set("data-dir", &parent("data-dir")?);
        recoveries[0].iter().for_each(|name| file.settings.set("recovery", name));
        differences.entries.iter().for_each(|entry| file.settings.insert(entry.clone()));

        let host_of = |config: &Settings| {
            hosts.iter().find(|host| config.text("name").as_ref() == Some(&host.name))
        };
        configs.retain(|config| host_of(config).is_some());
        for config in &configs {
            let host = host_of(config)?;
            let generated = file.generated(host, &listed_hosts(config)?);
            for Entry { comment, key, value } in
                config.entries.iter().filter(|entry| entry.key != "force-new-cluster")
            {
                let own_key = format!("{}/{key}", host.name);
                let is_own = is_of_one_host(key, value, host)
                    || differences.get(&own_key).is_some()
                    || configs.iter().any(|other| other.text(key) != config.text(key));
                if config.text(key) != generated.text(key) {
                    let comment = comment
                        .split_inclusive('\n')
                        .filter(|line| !line.starts_with(DIFFERENCE))
                        .collect();
                    file.settings.insert(Entry {
                        comment,
                        key: if is_own { own_key } else { key.clone() },
                        value: value.clone(),
                    });
                }
            }
        }
        Some(file)
    }
}

fn is_of_one_host(key: &str, value: &str, host: &Host) -> bool {
    IDENTITY_KEYS.contains(&key) || (key.starts_with("listen-") && value.contains(&host.address))
}

fn initial_cluster(hosts: &[Host]) -> String {
    Vec::from_iter(hosts.iter().map(|host| format!("{}={}", host.name, host.url(2380)))).join(",")
}

fn listed_hosts(config: &Settings) -> Option<Vec<Host>> {
    let list = config.items("initial-cluster")?.replace("https://", "");
    let members: Option<Vec<_>> =
        list.split(',').map(|member| Some(member.rsplit_once(':')?.0)).collect();
    Host::parse_all(&members?.join(",")).ok()
}

/// Undoes the changes of a recovery, and returns its name.
fn without_recovery(config: &mut Settings) -> Option<String> {
    let recovery = config.text("initial-cluster-token")?.split_once('/')?.1.to_owned();
    config.get("initial-snapshot")?;
    config.remove("initial-snapshot");
    for key in RECOVERY_KEYS {
        config.text(key).inspect(|value| {
            config.set(key, value.trim_end_matches(&recovery).trim_end_matches(['-', '/']))
        });
    }
    Some(recovery)
}
