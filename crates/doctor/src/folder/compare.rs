//! [`Comparison`]: the differences between a folder and its hosts.
//!
//! A deployment copies files from the folder to each host, and restarts its member. If the folder is outdated, or describes
//! another cluster, that copy can cut off a member or start a second cluster. Each rule `of_*` detects one such case before
//! the copy.
//!
//! Invariant: a host's key or setting may be replaced only if the folder's journal shows that it came from this folder.

use super::journal::{Hashes, PUBLIC_KEYS};
use super::{Folder, Host, Installed, Journal, Running, State, TOKEN_SETTING, observe_all};
use std::collections::BTreeSet;

/// Each recovery continues above this revision.
const RECOVERED_REVISION: i64 = 1_000_000_000;

/// The quota of a member without the setting, or with the value 0.
const DEFAULT_QUOTA_BYTES: u64 = 2 << 30;

const RENAME: &str = "Give `quorateutl prepare <folder>` the right names and addresses. To replace this member, stop it first.";
const MOVE: &str = "Give `quorateutl prepare <folder>` the right addresses. To move the member, first remove it with `quoratectl member remove`, and disable its service.";
const ROLL_OUT: &str = "Run `quorateutl prepare <folder>`, and `quoratectl deploy <folder>`.";
const STOP_OR_CANCEL: &str = "To replace that data, stop all members first. To keep it, run `quorateutl recover <folder> --cancel`.";
const USE_NEWEST: &str = "Use the newest copy of the folder, or rebuild it: see \"The folder is lost\" in docs/production.md.";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// A change of the folder has not reached the cluster yet.
    Pending,
    /// A copy would undo something, or its effect is unknown.
    Harmful,
    /// The folder describes other data than the members serve.
    OtherCluster,
}

#[derive(Debug, Clone)]
pub struct Difference {
    pub kind: Kind,
    /// The member whose copy it concerns, or `None` for all.
    pub member: Option<String>,
    pub text: String,
    pub evidence: String,
    pub remedy: &'static str,
}

impl Difference {
    #[must_use]
    pub fn new(
        kind: Kind,
        text: impl Into<String>,
        evidence: impl Into<String>,
        remedy: &'static str,
    ) -> Self {
        Self { kind, member: None, text: text.into(), evidence: evidence.into(), remedy }
    }

    fn of(self, host: &Host) -> Self {
        Self { member: Some(host.name.clone()), ..self }
    }

    /// Returns true if the files of this member must not be copied.
    #[must_use]
    pub fn stops(&self, name: &str) -> bool {
        self.kind != Kind::Pending && self.member.as_ref().is_none_or(|member| member == name)
    }
}

pub struct Comparison<'a> {
    pub(super) folder: &'a Folder,
    /// By URL.
    pub(super) states: Vec<(String, State)>,
}

impl<'a> Comparison<'a> {
    /// Contacts the listed hosts. After a recovery, or if one of them does not run, members may still be at former addresses.
    pub async fn new(folder: &'a Folder, accesses: &[client::Config]) -> Self {
        let urls = folder.hosts.iter().map(|host| host.url.clone()).collect();
        let mut all = Self { folder, states: observe_all(urls, accesses).await };
        if folder.recovery.is_some() || all.running().count() < folder.hosts.len() {
            let former = folder.journal.values(Journal::HOST).filter(|url| all.host(url).is_none());
            let former = observe_all(former.map(str::to_owned).collect(), accesses).await;
            all.states.extend(former);
        }
        all
    }

    #[must_use]
    pub fn state(&self, url: &str) -> &State {
        self.states
            .iter()
            .find(|(known, _)| known == url)
            .map_or(&State::Refusing, |(_, state)| state)
    }

    /// Returns true if a member reports other settings than the folder has for it.
    #[must_use]
    pub fn runs_with_other_settings(&self, host: &Host) -> bool {
        match self.state(&host.url) {
            State::Running(running) => {
                self.of_settings(host, &host.url, &running.settings).is_some()
            }
            _ => false,
        }
    }

    /// Returns the member that best knows the cluster of a host: its own, or else one with a leader.
    #[must_use]
    pub fn witness(&self, url: &str) -> Option<&Running> {
        let best = self
            .running()
            .max_by_key(|(host, running)| (host.url == url, !running.members.is_empty()));
        best.map(|(_, running)| running)
    }

    fn host(&self, url: &str) -> Option<&Host> {
        self.folder.hosts.iter().find(|host| host.url == url)
    }

    fn running(&self) -> impl Iterator<Item = (&Host, &Running)> {
        self.folder.hosts.iter().filter_map(|host| match self.state(&host.url) {
            State::Running(running) => Some((host, &**running)),
            _ => None,
        })
    }

    /// Applies all rules. If a host serves other data, its key and its settings are not compared.
    #[must_use]
    pub fn differences(&self) -> Vec<Difference> {
        let mut all =
            Vec::from_iter(self.states.iter().filter_map(|(url, state)| self.of_state(url, state)));
        for (host, running) in self.running() {
            match self.of_identity(host, running) {
                Some(difference) => all.push(difference),
                None => all.extend(
                    self.of_key(host, &running.generations, true)
                        .into_iter()
                        .chain(self.of_settings(host, &host.url, &running.settings)),
                ),
            }
        }
        // One host can be edited. If all have unknown settings, the files for a silent host are outdated too.
        let mut settings = self
            .running()
            .map(|(host, running)| self.of_settings(host, &host.url, &running.settings));
        if settings.all(|found| found.is_some_and(|found| found.kind == Kind::Harmful)) {
            all.iter_mut().for_each(|difference| difference.member = None);
        }
        if all.iter().all(|difference| difference.kind != Kind::OtherCluster) {
            all.extend(self.running().filter_map(|(host, running)| of_quota(host, running)));
            all.extend(self.of_members());
        }
        all.extend((!self.folder.is_prepared).then(|| {
            let evidence = "cluster.yml has changed";
            Difference::new(
                Kind::Pending,
                "The files for the hosts lack a change.",
                evidence,
                "Run `quorateutl prepare <folder>`.",
            )
        }));
        all
    }

    /// Applies the rules to the files of the hosts, and returns the harmful differences. Each host comes with its files,
    /// and with whether its member runs and has joined a cluster.
    pub fn of_files<'b>(
        &self,
        hosts: impl Iterator<Item = (&'b Host, Option<&'b Installed>, bool)>,
    ) -> Vec<Difference> {
        let (mut all, mut has_current_host) = (Vec::new(), false);
        for (host, installed, has_joined) in hosts {
            match installed {
                Some(installed) if installed.is_trial() => {}
                Some(installed) => match self.of_installed(host, installed, has_joined) {
                    Some(found) if has_joined => all.push(found),
                    // A stopped host can have belonged to another cluster.
                    Some(found) => all.push(found.of(host)),
                    None => has_current_host = true,
                },
                None if has_joined && !matches!(self.state(&host.url), State::Running(_)) => {
                    let text =
                        format!("A member runs at {}, but its settings are unknown.", host.address);
                    let evidence = format!("{} has no valid quorate.yml", self.folder.config_dir);
                    let remedy = "Check the address, and config-dir in cluster.yml.";
                    all.push(Difference::new(Kind::Harmful, text, evidence, remedy).of(host));
                }
                None => {}
            }
        }
        // If no host confirms the folder, the files for a new host are outdated too.
        if !has_current_host {
            all.iter_mut().for_each(|difference| difference.member = None);
        }
        all
    }

    fn of_installed(
        &self,
        host: &Host,
        installed: &Installed,
        has_joined: bool,
    ) -> Option<Difference> {
        let (name, url) = (&host.name, installed.url());
        let differs = |key: &&str| installed.config.text(key) != host.config.text(key);
        let evidence = |key: &str| format!("{key} in its quorate.yml");
        let discarded = installed.config.text("discarded-recovery");
        if discarded.is_some() && discarded == self.folder.recovery {
            let text = format!("{name} has canceled this folder's recovery.");
            let evidence = evidence("discarded-recovery");
            return Some(Difference::new(Kind::OtherCluster, text, evidence, USE_NEWEST));
        }
        if differs(&TOKEN_SETTING) {
            let token = installed.settings.get(TOKEN_SETTING);
            let other = |text, remedy| {
                Some(Difference::new(Kind::OtherCluster, text, evidence(TOKEN_SETTING), remedy))
            };
            if !self.folder.journal.has_setting(&url, TOKEN_SETTING, token) {
                let text =
                    format!("{name} has a cluster or a recovery that this folder does not know.");
                return other(text, USE_NEWEST);
            } else if has_joined {
                let text =
                    format!("{name} serves the data from before this folder's last `recover`.");
                return other(text, STOP_OR_CANCEL);
            }
        }
        let of_key = self.of_key(host, &installed.generations, has_joined);
        let of_settings = self.of_settings(host, &url, &installed.settings);
        if let Some(found) = of_key.into_iter().chain(of_settings).find(|found| found.stops(name)) {
            return Some(found);
        }
        let key =
            ["name", "data-dir", "wal-dir"].into_iter().find(differs).filter(|_| has_joined)?;
        let (text, remedy) = match key {
            "name" => (format!("Another member runs at the address of {name}."), RENAME),
            _ => (
                format!("{name} would restart without its data."),
                "Stop this member, move its data, and deploy only this host.",
            ),
        };
        Some(Difference::new(Kind::Harmful, text, evidence(key), remedy).of(host))
    }

    /// Prevents a copy to a server that cannot be examined, and a second cluster beside hosts that the folder no longer lists.
    fn of_state(&self, url: &str, state: &State) -> Option<Difference> {
        let is_alone = self.running().next().is_none();
        // A new key at the others can cut off a host whose key is unknown.
        let changes_key = self
            .running()
            .any(|(host, running)| self.of_key(host, &running.generations, true).is_some());
        let cluster_id = |running: &Running| running.status.header.unwrap_or_default().cluster_id;
        match (self.host(url), state) {
            (Some(host), State::Unverified(reason)) => {
                let text = format!(
                    "A server runs at the address of {}, but cannot be examined with this folder's key.",
                    host.name
                );
                let remedy = match is_alone {
                    true => {
                        "Check the address, and use the newest copy of the folder. If the hosts have missed `cluster-key add`, run \
                             `cluster-key switch --back` and `prepare`; after `finish`, see \"The folder is lost\" in docs/production.md. With another CA for clients, set ETCDCTL_CACERT, ETCDCTL_CERT and ETCDCTL_KEY."
                    }
                    false => {
                        "Check the address. If this host has missed a round of the key's replacement, stop its member, and deploy again."
                    }
                };
                let difference = Difference::new(Kind::Harmful, text, reason, remedy);
                Some(if is_alone || changes_key { difference } else { difference.of(host) })
            }
            (Some(host), State::Waiting) => Some(Difference::new(
                Kind::Pending,
                format!("{} waits for its cluster, or hangs.", host.name),
                format!("{url} accepts connections, but does not respond"),
                "Its log has the reason. A new cluster starts when all members have started with the same list.",
            )),
            (None, State::Running(_)) if is_alone => Some(Difference::new(
                Kind::OtherCluster,
                "The listed hosts would form a second cluster.",
                format!("a member runs at {url}, which the folder no longer lists"),
                "To add members, give `quorateutl prepare` the present ones too. For a recovery, stop and disable the old hosts.",
            )),
            (None, State::Running(former))
                if self.running().all(|(_, running)| cluster_id(running) != cluster_id(former)) =>
            {
                Some(Difference::new(
                    Kind::OtherCluster,
                    "A former host runs another cluster with this key, so clients may write to both.",
                    format!("{url} has the cluster {:x}", cluster_id(former)),
                    "Stop and disable the old hosts.",
                ))
            }
            _ => None,
        }
    }

    /// Prevents a copy to a member of another cluster or recovery, whose data the folder does not describe.
    fn of_identity(&self, host: &Host, running: &Running) -> Option<Difference> {
        let Host { name, url, .. } = host;
        let differs = |key| {
            running.settings.get(key).is_some_and(|value| Some(value) != host.settings.get(key))
        };
        let header = running.status.header.unwrap_or_default();
        let evidence = format!(
            "{url} has the cluster {:x} at revision {}",
            header.cluster_id, header.revision
        );
        let is_unrecovered = running.settings.is_empty()
            && self.folder.recovery.is_some()
            && header.revision < RECOVERED_REVISION;
        let is_known = self.folder.journal.has_setting(
            url,
            TOKEN_SETTING,
            running.settings.get(TOKEN_SETTING),
        );
        let (text, remedy) = if is_unrecovered || (differs(TOKEN_SETTING) && is_known) {
            (
                format!("{name} serves the data from before this folder's last `recover`."),
                STOP_OR_CANCEL,
            )
        } else if differs(TOKEN_SETTING) {
            (
                format!("{name} serves a cluster or a recovery that this folder does not know."),
                USE_NEWEST,
            )
        } else if differs("name") {
            (format!("Another member runs at the address of {name}."), RENAME)
        } else if self.running().any(|(_, other)| {
            other.status.header.unwrap_or_default().cluster_id != header.cluster_id
                && other.settings.get(TOKEN_SETTING) == running.settings.get(TOKEN_SETTING)
        }) {
            (
                format!("{name} is in another cluster than some listed members."),
                "Stop the members of the wrong cluster, and move their data away.",
            )
        } else {
            return None;
        };
        Some(Difference::new(Kind::OtherCluster, text, evidence, remedy))
    }

    /// Prevents a copy after which members would reject each other's certificates: one that brings back a retired key, or skips
    /// a round of the key's replacement. A stopped member may skip rounds.
    fn of_key(&self, host: &Host, present: &[String], is_running: bool) -> Option<Difference> {
        let Host { name, generations: wanted, newest_generation, .. } = host;
        let signing = present.first().filter(|_| present != wanted)?;
        let is_unknown =
            |id: &String| !wanted.contains(id) && !self.folder.journal.has(Journal::GENERATION, id);
        let is_retired = |id: &String| {
            !present.contains(id) && newest_generation.as_ref().is_some_and(|newest| newest != id)
        };
        let evidence = format!(
            "it has {}, and the folder {}; the first one signs",
            present.join(" and "),
            wanted.join(" and ")
        );
        Some(if present.iter().any(is_unknown) || wanted.iter().any(is_retired) {
            Difference::new(
                Kind::Harmful,
                format!("{name} has a newer cluster key than this folder."),
                evidence,
                USE_NEWEST,
            )
        } else if is_running && (!wanted.contains(signing) || !present.contains(&wanted[0])) {
            let remedy = "The members would reject each other. Stop this one before you deploy, or first give it the file of that round.";
            Difference::new(
                Kind::Harmful,
                format!("{name} has missed a round of the key's replacement."),
                evidence,
                remedy,
            )
        } else {
            Difference::new(
                Kind::Pending,
                format!("{name} does not have the folder's key yet."),
                evidence,
                ROLL_OUT,
            )
        })
    }

    /// Prevents a copy that would undo a setting from a newer folder, or from an edit on the host.
    /// `url` is the client URL under which the journal has the present settings.
    fn of_settings(&self, host: &Host, url: &str, present: &Hashes) -> Option<Difference> {
        let Host { name, settings: wanted, .. } = host;
        if present.is_empty() {
            return None;
        }
        let mut keys = BTreeSet::from_iter(wanted.keys().chain(present.keys()).map(String::as_str));
        // The hosts can get the backup's public keys in another way.
        keys.retain(|key| {
            wanted.get(*key) != present.get(*key)
                && (*key != PUBLIC_KEYS || wanted.contains_key(*key))
        });
        let (known, unknown): (Vec<_>, Vec<_>) = keys.into_iter().partition(|key| {
            *key == "force-new-cluster"
                || self.folder.journal.has_setting(url, key, present.get(*key))
        });
        if unknown.is_empty() {
            let text = format!("{name} does not run with the folder's settings yet.");
            return (!known.is_empty())
                .then(|| Difference::new(Kind::Pending, text, known.join(", "), ROLL_OUT));
        }
        let text = format!(
            "{name} has settings that this folder has never had, and a copy would undo them."
        );
        let remedy = "Use the newest copy of the folder. If they were changed on the host, put them into cluster.yml, and run `quorateutl prepare <folder>`.";
        Some(Difference::new(Kind::Harmful, text, unknown.join(", "), remedy).of(host))
    }

    /// Compares the folder's hosts with the cluster's newest member list, so that a member is not forgotten in a deployment.
    fn of_members(&self) -> Vec<Difference> {
        let lists = self
            .running()
            .map(|(_, running)| running)
            .filter(|running| !running.members.is_empty());
        let Some(Running { members, .. }) =
            lists.max_by_key(|running| running.status.raft_applied_index)
        else {
            return Vec::new();
        };
        let mut all = Vec::new();
        for host in &self.folder.hosts {
            if members.iter().all(|member| !member.client_urls.contains(&host.url)) {
                let remedy = "Check its address. Start it with `quoratectl deploy <folder>`, or leave it out of the folder's members.";
                let evidence = format!("no member has the URL {}", host.url);
                all.push(Difference::new(
                    Kind::Pending,
                    format!("{} is not in the cluster.", host.name),
                    evidence,
                    remedy,
                ));
            }
        }
        for member in members
            .iter()
            .filter(|member| member.client_urls.iter().all(|url| self.host(url).is_none()))
        {
            let Some(url) = member.client_urls.first() else { continue };
            let name = &member.name;
            let evidence = format!("the member {:x} has the URL {url}", member.id);
            let text = format!("The cluster has a member {name}, which the folder does not list.");
            all.push(match self.folder.hosts.iter().find(|host| host.name == *name) {
                Some(host) if matches!(self.state(url), State::Running(_)) => {
                    Difference::new(Kind::Harmful, format!("{name} runs at another address than the folder has."), evidence, MOVE).of(host)
                }
                _ if self.folder.journal.has(Journal::HOST, url) => {
                    let remedy = "Give `quorateutl prepare <folder>` all members, or remove this one with `quoratectl member remove <id>`.";
                    Difference::new(Kind::Pending, text, evidence, remedy)
                }
                _ => {
                    let remedy = "Use the newest copy of the folder, or give `quorateutl prepare <folder>` all members.";
                    Difference::new(Kind::Harmful, text, evidence, remedy)
                }
            });
        }
        all
    }
}

/// Prevents a lower quota that the store already exceeds. The member would start, and the cluster would reject all writes.
fn of_quota(host: &Host, running: &Running) -> Option<Difference> {
    let setting = host.config.text("quota-backend-bytes").unwrap_or_else(|| "0".to_owned());
    let quota = match setting.parse::<bytesize::ByteSize>().ok()?.as_u64() {
        0 => DEFAULT_QUOTA_BYTES,
        bytes => bytes,
    };
    let (size, present) = (running.status.db_size, running.status.db_size_quota);
    (quota.cast_signed() < present.min(size)).then(|| {
        let text =
            format!("The store of {} exceeds its new quota, so all writes would fail.", host.name);
        let evidence = format!("it has {size} bytes, and the quota would be {quota}");
        let remedy = "Correct quota-backend-bytes in cluster.yml, or first shrink the store.";
        Difference::new(Kind::Harmful, text, evidence, remedy).of(host)
    })
}
