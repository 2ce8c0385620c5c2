//! [`Start`]: the decisions of a member that starts. It founds a cluster, joins one, waits, refuses to run, or sets its
//! data aside. This file has no I/O: the server and the simulator collect the replies, and carry out the decisions.
//!
//! Invariant: each decision that changes something needs proof. A status code, a timeout or a DNS answer is none,
//! because a proxy or an outdated record can produce it.

use crate::config::Config;
use crate::data_dir::Layout;
use crate::error::Fatal;
use crate::membership::callers::Caller;
use crate::membership::initial_members::InitialMembers;
use crate::membership::join::{check_new, was_active};
use lineage::{Exit, History, Record, Relation};
use member::{Cluster, Member, Version};
use std::time::Duration;

/// The decisions of a member with this configuration.
#[derive(Debug, Clone, Copy)]
pub struct Start<'a> {
    /// The member's configuration.
    pub config: &'a Config,
}

/// Everything that a member without data has found out in one round of requests.
#[derive(Debug, Default)]
pub struct Findings {
    /// The id of the cluster that this member would found. `None` if `--initial-cluster` does not list this member.
    pub new_cluster_id: Option<u64>,
    /// The names and replies of the other members in `--initial-cluster`.
    pub listed: Vec<(String, Reply)>,
    /// The URLs and replies of further members that have tried to connect to this one.
    pub callers: Vec<(String, Reply)>,
    /// The cluster in the file `member.joining`, if this member lists only itself.
    pub(crate) joining: Option<Caller>,
    /// The time for which this member has listened for such members.
    pub listened: Duration,
    /// Whether the data directory contains data that was set aside.
    pub has_set_aside_data: bool,
    /// The id of that data, for a member that stays removed.
    pub removed_id: Option<u64>,
    /// Whether a new cluster would start with the data of `--initial-snapshot`.
    pub has_snapshot: bool,
}

/// The state of another member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reply {
    /// The member has no data. Contains the id of the cluster that it would found, if it may found one.
    Empty(Option<u64>),
    /// The member runs, and belongs to this cluster.
    Cluster(KnownCluster),
    /// No URL of the member has sent a valid reply. Contains the errors.
    Failed(String),
}

/// A cluster, as one of its members reports it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KnownCluster {
    /// The URL of the member that has replied.
    pub url: String,
    /// The id of the cluster.
    pub id: u64,
    /// Its members.
    pub members: Vec<Member>,
    /// The cluster version; `None` if the cluster has none yet, or the request for it has failed.
    pub version: Option<Version>,
    /// `None` if the member runs etcd or an earlier release.
    pub identity: Option<ClusterIdentity>,
}

/// The properties that distinguish clusters with equal ids. This is the response to `GET /quorate/identity`.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct ClusterIdentity {
    /// The checksum of the member's `--initial-cluster-token`.
    #[prost(fixed32, tag = "1")]
    pub token: u32,
    /// The member's history.
    #[prost(message, required, tag = "2")]
    pub history: History,
}

/// The next step of a member without data.
#[derive(Debug, PartialEq, Eq)]
pub enum Decision<'a> {
    /// Start as an initial member of the cluster in the flags.
    Found,
    /// Request admission from the leader.
    Join {
        /// One or more reports about the cluster.
        reports: Vec<&'a KnownCluster>,
        /// Whether the other members have just founded the cluster. They may need this member's vote for their first
        /// election, so it founds the cluster too if there is no leader.
        may_found: bool,
    },
    /// Repeat the requests later.
    Wait {
        /// The reason, for the log.
        reason: String,
        /// Errors, which can differ from round to round.
        details: String,
    },
}

impl Start<'_> {
    /// Returns the names and URLs of the other members in `--initial-cluster`.
    pub fn other_members(&self) -> impl Iterator<Item = (&String, &Vec<String>)> {
        // DNS discovery can list this member under another name, so also compare the URLs.
        let members = self.config.bootstrap.initial_cluster.urls.iter();
        members.filter(|(name, urls)| **name != self.config.name && !self.has_own_url(urls))
    }

    /// Decides the next step of a member without data (`--initial-cluster-state auto`).
    #[must_use]
    pub fn without_data<'a>(&self, findings: &'a Findings) -> Decision<'a> {
        let own_cluster = |(_, reply): &'a (String, Reply)| match reply {
            Reply::Cluster(cluster) if self.belongs_to(cluster, findings) => Some(cluster),
            _ => None,
        };
        let mut reports: Vec<_> = findings.listed.iter().filter_map(own_cluster).collect();
        if reports.is_empty() {
            reports.extend(findings.callers.iter().filter_map(own_cluster));
        }
        let Some(first) = reports.first() else { return self.found_or_wait(findings) };
        if let Some(other) = reports.iter().find(|other| other.differs_from(first)) {
            return wait(format!(
                "{} and {} belong to different clusters: remove one of them from --initial-cluster, or delete its data",
                first.url, other.url
            ));
        }
        let agrees = |(_, reply): &(String, Reply)| match reply {
            Reply::Empty(id) => *id == findings.new_cluster_id,
            Reply::Cluster(cluster) => Some(cluster.id) == findings.new_cluster_id,
            Reply::Failed(_) => false,
        };
        let may_found = !findings.has_set_aside_data
            && findings.listed.iter().all(agrees)
            && reports.iter().all(|cluster| {
                Some(cluster.id) == findings.new_cluster_id
                    && self.is_expected_by(cluster, findings)
            });
        Decision::Join { reports, may_found }
    }

    /// Returns true if other initial members have already created the empty cluster that this one would found with
    /// `--initial-cluster-state new`. They may need its vote for their first election.
    ///
    /// # Errors
    /// [`Fatal::Forgotten`] if this member has run in that cluster.
    pub(crate) fn is_founded(&self, replies: &[Reply]) -> Result<bool, Fatal> {
        let initial = InitialMembers::of_config(self.config)?;
        let is_own = |cluster: &KnownCluster| {
            // A restore with the same flags has the same id, and this member would lack its data.
            Some(cluster.id) == initial.log_metadata().cluster_id
                && cluster.identity.as_ref().is_none_or(|identity| !identity.history.is_restored())
        };
        let lists = Vec::from_iter(replies.iter().filter_map(|reply| match reply {
            Reply::Cluster(cluster) if is_own(cluster) => {
                Some((cluster.members.clone(), cluster.version))
            }
            _ => None,
        }));
        check_new(self.config, &initial, &lists)?;
        Ok(!lists.is_empty())
    }

    /// Returns true if the flags mean this cluster, and not only one of its addresses.
    fn belongs_to(&self, cluster: &KnownCluster, findings: &Findings) -> bool {
        let listed = &self.config.bootstrap.initial_cluster.urls;
        let is_listed = |member: &Member| match listed.get(&member.name) {
            Some(urls) => shares_url(member, urls),
            // After `member add`, the entry of this member has no name yet.
            None => !member.is_started() && self.is_own(member),
        };
        let is_partly_listed = |member: &Member| {
            listed.contains_key(&member.name)
                || listed.values().any(|urls| shares_url(member, urls))
        };
        // Unrelated clusters share the default token. So if the flags describe a whole cluster, they must have something
        // in common with this one.
        let is_token_enough = self.config.bootstrap.initial_cluster_token
            != Config::default().bootstrap.initial_cluster_token
            || findings.new_cluster_id.is_none()
            || cluster.members.iter().any(is_partly_listed);
        let has_token =
            cluster.identity.as_ref().is_some_and(|identity| identity.token == self.token());
        Some(cluster.id) == findings.new_cluster_id
            || findings.joining.as_ref().is_some_and(|joining| joining.cluster_id == cluster.id)
            // The cluster that a snapshot replaces can still run with the same names and URLs.
            || (!findings.has_snapshot && cluster.members.iter().any(is_listed))
            || (has_token && is_token_enough)
    }

    /// Returns true if a cluster still has its initial members and the initial data in the flags, and this member has never started.
    fn is_expected_by(&self, cluster: &KnownCluster, findings: &Findings) -> bool {
        // A replacement of this member has not started either, but it has another id.
        let initial = self
            .config
            .bootstrap
            .initial_cluster
            .members(&self.config.bootstrap.initial_cluster_token);
        let is_initial = |own: &&Member| initial.iter().flatten().any(|member| member.id == own.id);
        let own = cluster.members.iter().find(|member| self.is_own(member)).filter(is_initial);
        cluster.members.len() == self.config.bootstrap.initial_cluster.urls.len()
            && own.is_some_and(|own| !self.was_active(own, cluster.version))
            && cluster
                .identity
                .as_ref()
                .is_none_or(|identity| identity.history.is_restored() == findings.has_snapshot)
    }

    /// Founds a cluster if all other members have replied that they have no data and would found the same one.
    fn found_or_wait(&self, findings: &Findings) -> Decision<'static> {
        let Findings { new_cluster_id, listed, callers, .. } = findings;
        let failures = listed.iter().chain(callers).filter_map(|(name, reply)| match reply {
            Reply::Failed(reason) => Some((&**name, &**reason)),
            _ => None,
        });
        let (names, details): (Vec<_>, Vec<_>) = failures.unzip();
        if let Some(joining) = &findings.joining {
            let reason = format!(
                "no reply from the cluster at {}, to which this member belongs. If it is gone for good, delete {} \
                 and restart this member, which then creates an empty cluster",
                joining.urls.join(", "),
                Layout::of(self.config).joining().display()
            );
            return Decision::Wait { reason, details: details.join("; ") };
        }
        if !names.is_empty() {
            let reason = format!("no reply from {}, which may have data", names.join(", "));
            return Decision::Wait { reason, details: details.join("; ") };
        }
        if let Some((name, _)) = listed.iter().find(|(_, reply)| matches!(reply, Reply::Cluster(_)))
        {
            if findings.has_snapshot {
                return wait(format!(
                    "{name} still runs the cluster that --initial-snapshot replaces: give it the files of the recovery, and restart it"
                ));
            }
            return wait(format!(
                "the address of {name} leads to a cluster that has none of the members in --initial-cluster: correct \
                 the address. To join that cluster, list one of its members with its name and peer URL"
            ));
        }
        if findings.has_set_aside_data {
            return wait(format!(
                "no other member has data, so {} may be the last copy: rename it to `member` to use it, or move it \
                 away to create an empty cluster",
                Layout::of(self.config).set_aside().member.display()
            ));
        }
        if new_cluster_id.is_none() {
            return wait(format!(
                "no other member has data, and --initial-cluster does not list {}, so it cannot create the cluster",
                self.config.name
            ));
        }
        let different = listed.iter().filter(|(_, reply)| *reply != Reply::Empty(*new_cluster_id));
        let different: Vec<&str> = different.map(|(name, _)| &**name).collect();
        if !different.is_empty() {
            return wait(format!(
                "--initial-cluster or --initial-cluster-token of {} differ, or that member has set data aside: start \
                 all members with the same values, and read its log",
                different.join(", ")
            ));
        }
        if listed.is_empty() && findings.listened < self.config.election_timeout() * 2 {
            return wait("listening for members that may have joined this one earlier".to_owned());
        }
        Decision::Found
    }

    /// Rejects the return of the removed member `id`, unless the cluster has another entry for it, or was forced.
    pub(crate) fn check_return(&self, id: u64, reports: &[KnownCluster]) -> Result<(), Fatal> {
        let expects_return = |cluster: &KnownCluster| {
            cluster.members.iter().any(|member| member.id != id && self.is_own(member))
                || cluster
                    .identity
                    .as_ref()
                    .is_some_and(|identity| identity.history.has_expelled(id))
        };
        if reports.iter().any(expects_return) {
            return Ok(());
        }
        let reason = format!("member {id:x} was removed from its cluster. {}", self.way_back());
        Err(Fatal::Refused { field: "stay-removed", reason })
    }

    /// Returns the instructions for retiring or readmitting a removed member.
    pub(crate) fn way_back(&self) -> String {
        format!(
            "To retire this host, disable its service. To let it join again, move {} away, and start the member",
            Layout::of(self.config).set_aside().member.display()
        )
    }

    /// Rejects `--force-new-cluster` if the cluster does not need it. `with_quorum` has the reports of the members that
    /// have completed a linearizable read.
    ///
    /// # Errors
    /// [`Fatal::Setting`].
    pub fn check_force(
        &self,
        cluster_id: u64,
        history: &History,
        with_quorum: &[KnownCluster],
    ) -> Result<(), Fatal> {
        let is_own = |cluster: &&KnownCluster| {
            cluster.id == cluster_id && !cluster.has_other_history_than(history)
        };
        let Some(KnownCluster { url, .. }) = with_quorum.iter().find(is_own) else { return Ok(()) };
        let reason = format!(
            "--force-new-cluster: the member at {url} has a leader, so the cluster has a quorum and may have writes \
             that this member lacks. Remove the flag. To run a copy beside the cluster, set peer and client URLs that no member \
             has. To continue with only this member's data instead, stop the others first"
        );
        Err(Fatal::Refused { field: "force-new-cluster", reason })
    }

    /// Returns true if the flags have explicit URLs at which no peer and no client expects a member of these clusters.
    pub(crate) fn is_apart_from(&self, clusters: &[KnownCluster], listen_urls: &[String]) -> bool {
        let address = |url: &String| {
            url.rsplit("://")
                .next()
                .unwrap_or(url)
                .to_ascii_lowercase()
                .replace("localhost", "127.0.0.1")
        };
        let (own, default) = (self.config, Config::default());
        let members = clusters.iter().flat_map(|cluster| &cluster.members);
        let taken = Vec::from_iter(
            members
                .flat_map(|member| member.peer_urls.iter().chain(&member.client_urls))
                .map(address),
        );
        own.advertise_peer_urls != default.advertise_peer_urls
            && own.advertise_client_urls != default.advertise_client_urls
            && own
                .advertise_peer_urls
                .iter()
                .chain(&own.advertise_client_urls)
                .chain(listen_urls)
                .all(|url| !taken.contains(&address(url)))
    }

    /// Rejects a data directory on which this member must not run.
    pub(crate) fn check_directory(&self, record: &Record, cluster: &Cluster) -> Result<(), Fatal> {
        if let Some(peer) = record.split_from {
            return Err(self.refusal(record.id, Exit::OtherHistory(peer)));
        }
        // A member may get a new name or new URLs, and a restart may omit both flags.
        let name = &self.config.name;
        let is_other = |owner: &&Member| {
            owner.name != *name
                && *name != Config::default().name
                && !self.is_own(owner)
                && cluster.members().any(|member| member.name == *name || self.is_own(member))
        };
        let has_default_urls =
            self.config.advertise_peer_urls == Config::default().advertise_peer_urls;
        let is_named = cluster.members().any(|member| member.name == *name);
        let owner =
            cluster.member(record.id).filter(is_other).filter(|_| is_named || !has_default_urls);
        let Some(owner) = owner else { return Ok(()) };
        let reason = format!(
            "{} has the data of the member {:?} ({:x}), but --name {name} and --initial-advertise-peer-urls describe \
             another member of its cluster: mount the volume of {name}. If that is lost, replace the member, with an \
             empty data directory",
            self.config.data_dir.display(),
            owner.name,
            owner.id
        );
        Err(Fatal::Refused { field: "data-dir", reason })
    }

    /// Returns true if a member that stops sets its data aside, so that its next start joins the cluster again. Data of
    /// another history stays, because the cluster does not have it.
    pub(crate) fn sets_aside(&self, is_removed: bool, exit: Option<Exit>) -> bool {
        self.config.bootstrap.auto_join
            && match exit {
                None => is_removed,
                Some(Exit::Emptied | Exit::RolledBack) => true,
                Some(Exit::OtherHistory(_) | Exit::Duplicate(_)) => false,
            }
    }

    /// Tells an operator how to replace the member `id`.
    pub(crate) fn replacement_commands(&self, id: u64) -> String {
        if self.config.bootstrap.auto_join {
            return "start it with an empty data directory, and an empty --wal-dir if it has one"
                .to_owned();
        }
        let peer_urls = self.config.advertise_peer_urls.join(",");
        let add = crate::error::member_add_command(&self.config.name, &peer_urls);
        format!(
            "replace it: `etcdctl member remove {id:x}`, `{add}`, then \
             start it with an empty data directory, an empty --wal-dir if it has one, and --initial-cluster-state=existing"
        )
    }

    /// Returns the error with which the member `id` stops.
    pub(crate) fn refusal(&self, id: u64, exit: Exit) -> Fatal {
        let data_dir = &self.config.data_dir;
        let auto_join = &self.config.bootstrap.auto_join;
        let (dir, replace) = (data_dir.display(), self.replacement_commands(id));
        let lost = format!(
            "member {id:x} has already been bootstrapped, but {dir} lacks votes or entries that it has acknowledged"
        );
        let reason = match exit {
            Exit::Emptied | Exit::RolledBack if *auto_join => {
                format!(
                    "{lost}. Its data is set aside, and it joins with a new id at its next start"
                )
            }
            Exit::Emptied => {
                format!("{lost}: the disk was emptied. Mount its previous disk, or {replace}")
            }
            Exit::RolledBack => {
                format!("{lost}: the disk is an old copy. Mount its newest disk, or {replace}")
            }
            Exit::OtherHistory(peer) => format!(
                "member {id:x} has a different history than the cluster of its peer {peer:x}, although the ids are \
                 equal: one of them was restored, rolled back, created again or forced to a new cluster. After a \
                 restore, repeat it with the same file, tool and --bump-revision for all members. The files in \
                 {dir} are kept, and may have writes that the cluster lacks: first save them with `quorate export`. To let this \
                 member join the cluster, {replace}. To continue with its data instead, stop the other members, and \
                 start it with --force-new-cluster"
            ),
            Exit::Duplicate(peer) => format!(
                "member {id:x} already runs, and is connected to its peer {peer:x}: {dir} is a copy of its data \
                 directory. Stop the other process first, or add this one as a new member with an empty data directory"
            ),
        };
        Fatal::Refused { field: "data-dir", reason }
    }

    /// Returns the value of [`ClusterIdentity::token`].
    pub(crate) fn token(&self) -> u32 {
        crc32c::crc32c(self.config.bootstrap.initial_cluster_token.as_bytes())
    }

    /// Returns true if `member` is the entry of this member in a list of members.
    pub(crate) fn is_own(&self, member: &Member) -> bool {
        self.has_own_url(&member.peer_urls)
    }

    fn has_own_url(&self, urls: &[String]) -> bool {
        urls.iter().any(|url| self.config.advertise_peer_urls.contains(url))
    }

    /// Returns true if this member has run before, which means that it has lost its data. `own` is its entry in the
    /// cluster's list of members, and `version` is the cluster version.
    pub(crate) fn was_active(&self, own: &Member, version: Option<Version>) -> bool {
        // `join::was_active` has two signs of an earlier start: client URLs in the entry, or a name in the entry
        // together with a decided cluster version. The second sign can be wrong: if only the other members were
        // restored from a backup, the cluster has a version although this member has never started.
        //
        // So pass the version only if this member is configured without client URLs, and cannot have the first sign.
        // As a result, the check misses an earlier start without client URLs if the flags now have some.
        was_active(own, version.filter(|_| self.config.advertise_client_urls.is_empty()))
    }
}

impl Findings {
    /// Returns the content of this member's own [`Reply::Empty`].
    #[must_use]
    pub fn offer(&self) -> Option<u64> {
        self.new_cluster_id.filter(|_| !self.has_set_aside_data)
    }
}

impl KnownCluster {
    fn differs_from(&self, other: &Self) -> bool {
        self.id != other.id
            || other
                .identity
                .as_ref()
                .is_some_and(|other| self.has_other_history_than(&other.history))
    }

    pub(crate) fn has_member(&self, id: u64) -> bool {
        self.members.iter().any(|member| member.id == id)
    }

    pub(crate) fn has_other_history_than(&self, history: &History) -> bool {
        self.identity
            .as_ref()
            .is_some_and(|own| own.history.relation(history) == Relation::Different)
    }
}

/// Returns true if two members have a peer URL in common. A cluster accepts only one of them. Host names are not looked
/// up, because the names of several members can resolve to the address of one proxy.
pub(crate) fn shares_url(member: &Member, peer_urls: &[String]) -> bool {
    member.peer_urls.iter().any(|url| peer_urls.contains(url))
}

fn wait(reason: String) -> Decision<'static> {
    Decision::Wait { reason, details: String::new() }
}

#[cfg(test)]
mod tests;
