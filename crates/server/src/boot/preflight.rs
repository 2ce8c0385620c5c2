//! Runs the checks of a start without its effects, for `quorate check`.
//!
//! Invariant: nothing is written, and peers receive only requests that read. No file of etcd is locked, so it can run at the
//! same time.

use super::auto_join::{joining_file, search};
use super::etcd_directory::{self, EtcdDatabase, Survey};
use super::founding::Founding;
use super::{restored, short_log, without_log};
use crate::backup::continuous::{missing_folder, open_target};
use crate::config::Config;
use crate::data_dir::{Dirs, history_file, store};
use crate::error::Fatal;
use crate::membership::cluster_requests::request_cluster;
use crate::membership::decisions::Start;
use crate::membership::intent::{FirstStart, Intent};
use crate::membership::join::{JoinedCluster, request_members, request_version};
use crate::peer_messages::join_all_small::join_all_small;
use crate::peer_messages::{self, Versions, is_decided};
use crate::users::RootPassword;
use crate::v2_keys;
use api::etcdserverpb::AlarmType;
use apply::StateMachine;
use member::{Cluster, Member, Version};
use net::Dialer;
use peer::PeerUrl;
use prost::Message as _;
use raftpb::wal::Metadata;
use rustix::fs::Access;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use vfs::{OsFs, OverlayFs};

const OLDEST_VERSION: Version = Version { major: 3, minor: 4, patch: 0 };
const PEER_TIMEOUT: Duration = Duration::from_secs(3);
const VERSIONS_BYTES_MAX: usize = 4096;

/// A running etcd can overwrite pages and delete files while they are read.
const READ_ATTEMPTS: usize = 5;

/// The result of one check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Status {
    /// Nothing is wrong.
    Passed,
    /// The start works, but the operator should know this.
    Warning,
    /// There is no result.
    Unchecked,
    /// The start would fail, or would do harm.
    Obstacle,
}

/// The results of the checks, each with its subject and its explanation.
#[derive(Debug, Default)]
pub struct Report(pub Vec<(Status, &'static str, String)>);

impl Report {
    /// Records a result.
    pub fn add(&mut self, status: Status, subject: &'static str, text: impl Into<String>) {
        self.0.push((status, subject, text.into()));
    }

    /// Records an error as an obstacle.
    fn require<T>(&mut self, subject: &'static str, result: Result<T, Fatal>) -> Option<T> {
        result.map_err(|error| self.add(Status::Obstacle, subject, error.with_remedy())).ok()
    }
}

/// The facts about a cluster that decide which changes its clients notice.
#[derive(Debug, Default)]
pub struct Origin {
    /// The releases of the members; empty if the check has found no cluster. The cluster's version, with the patch number 0,
    /// takes the place of each release that is unknown.
    pub releases: Vec<Version>,
    /// Whether authentication is enabled; `None` if that is unknown.
    pub has_users: Option<bool>,
}

/// Checks the files of a member, and with a `dialer` also its peers. `outputs` are further paths that it writes. Blocks while
/// it reads.
pub async fn check(
    config: &Config,
    outputs: &[PathBuf],
    dialer: Option<&Dialer>,
) -> (Report, Origin) {
    // Reading can rename a damaged snapshot.
    let snap_fs = Arc::new(OverlayFs::new(Arc::new(OsFs)));
    let dirs = Dirs { snap_fs, ..Dirs::new(config, &Arc::default()) };
    let mut checks = Checks { config, dirs, report: Report::default(), origin: Origin::default() };
    let password = config.auth.root_password_file.as_deref().map(RootPassword::read).transpose();
    checks.report.require("settings", password);
    if !checks.permissions(outputs) {
        checks.report.add(Status::Unchecked, "data", "all further checks need these permissions");
        return (checks.report, checks.origin);
    }
    let earlier = checks.report.0.len();
    let mut role = checks.directory();
    for _ in 1..READ_ATTEMPTS {
        if role.is_err() {
            checks.report.0.truncate(earlier);
            role = checks.directory();
        }
    }
    match (checks.report.require("data", role), dialer) {
        (Some(Role::Member(metadata, cluster)), Some(dialer)) => {
            checks.peers(dialer, metadata, &cluster).await;
        }
        (Some(Role::Joining), Some(dialer)) => checks.join(dialer).await,
        _ => checks.report.add(Status::Unchecked, "members", "no other member was contacted"),
    }
    (checks.report, checks.origin)
}

/// The way in which the member would start.
enum Role {
    Member(Metadata, Cluster),
    Joining,
    Other,
}

struct Checks<'a> {
    config: &'a Config,
    dirs: Dirs,
    report: Report,
    origin: Origin,
}

impl Checks<'_> {
    /// Returns false after an obstacle.
    fn permissions(&mut self, outputs: &[PathBuf]) -> bool {
        let Self { dirs, report, .. } = self;
        let mut paths = Vec::new();
        for dir in [&dirs.member, &dirs.snap, &dirs.wal, &dirs.store, &dirs.history]
            .into_iter()
            .chain(outputs)
        {
            // A start creates missing directories.
            let existing = dir.ancestors().find(|path| path.exists()).unwrap_or(Path::new("."));
            paths.push(existing.to_owned());
        }
        let log_files = dirs.fs.read_dir(&dirs.wal).unwrap_or_default();
        paths.extend(
            log_files.iter().filter(|name| name.ends_with(".wal")).map(|name| dirs.wal.join(name)),
        );
        let user = rustix::process::getuid().as_raw();
        let owner = |path: &PathBuf| path.metadata().map_or(user, |metadata| metadata.uid());
        let denied = paths.iter().find_map(|path| {
            let error = rustix::fs::access(path, Access::READ_OK | Access::WRITE_OK).err()?;
            (error != rustix::io::Errno::NOENT).then_some((path, error))
        });
        let (status, text) = match denied {
            Some((path, error)) => (
                Status::Obstacle,
                format!(
                    "user {user} cannot write {}: {error}. It belongs to user {}: run the check as the member's \
                     user, and make the path writable for that user",
                    path.display(),
                    owner(path)
                ),
            ),
            None if user == 0 && owner(&dirs.member) != 0 => (
                Status::Unchecked,
                format!(
                    "this check runs as root: repeat it as the owner of the data, user {}",
                    owner(&dirs.member)
                ),
            ),
            None => (Status::Passed, format!("user {user} can write the data directory")),
        };
        report.add(status, "permissions", text);
        status != Status::Obstacle
    }

    /// Reads the data directory as a start would, and returns the role in which this member would start.
    fn directory(&mut self) -> Result<Role, Fatal> {
        let data_dir = self.config.data_dir.display();
        if self.dirs.has_store() || self.dirs.exists(&self.dirs.history)? {
            let saved = history_file::read(&*self.dirs.history_fs, &self.dirs.history)?;
            let intent = Intent::new(self.config, saved.as_ref(), false);
            short_log::predict(self.config, intent, &self.dirs)?;
            if let Some(text) = missing_folder(self.config, &self.dirs) {
                self.report.add(Status::Obstacle, "backup", text);
            }
            let text = format!("Quorate has already run on {data_dir}: use `quoratectl doctor`");
            self.report.add(Status::Unchecked, "data", text);
            return Ok(Role::Other);
        }
        if !self.dirs.has_log()? {
            return self.without_log();
        }
        restored::check_own_log(self.config, &self.dirs)?;
        let survey = Survey::read(&self.dirs)?;
        let metadata =
            Metadata::decode(survey.log.metadata.clone()).map_err(Fatal::lost(&self.dirs.wal))?;
        let database = survey.database.as_ref().ok_or_else(|| Fatal::Refused {
            field: "data-dir",
            reason: format!(
                "{} is missing, or older than the log. Check --data-dir, or let etcd run until it has caught up",
                self.dirs.database().display()
            ),
        })?;
        let imported = database.import_without_keys().and_then(|mut opened| {
            apply::decide_members(&mut opened, &survey.snapshot, &survey.log.entries)?;
            Ok(opened)
        });
        let imported = imported.map_err(Fatal::image(&database.path))?;
        let mut machine = store::restore(self.config, imported)?.machine;
        // The database of a running etcd lags behind its log.
        for entry in &survey.log.entries {
            if entry.r#type() == raftpb::EntryType::EntryConfChange {
                machine.apply_change(entry).map_err(Fatal::lost(&self.dirs.wal))?;
            }
        }
        self.content(database, &machine)?;
        let mut unsaved = survey.log.entries.iter().filter(|entry| entry.index() > database.index);
        self.origin.has_users =
            Some(machine.auth().is_enabled() || unsaved.any(enables_authentication));
        self.v2_keys(&survey.v2_store);
        let cluster = machine.cluster().clone();
        let record = lineage::Record { id: metadata.node_id(), ..lineage::Record::default() };
        self.report
            .require("members", Start { config: self.config }.check_directory(&record, &cluster));
        if cluster.is_removed(record.id) {
            let text = "this member was removed from its cluster: add a new one, with an empty data directory";
            self.report.add(Status::Obstacle, "members", text);
        }
        if self.config.bootstrap.force_new_cluster && cluster.members().len() > 1 {
            let text = "--force-new-cluster would remove the other members: remove the flag";
            self.report.add(Status::Obstacle, "members", text);
        }
        Ok(Role::Member(metadata, cluster))
    }

    /// Checks a directory without a log. It is harmless only for a new member: any other start would lose data.
    fn without_log(&mut self) -> Result<Role, Fatal> {
        let config = self.config;
        without_log::check_directories(config, &self.dirs)?;
        let intent = Intent::new(config, None, false);
        let database = etcd_directory::database_with_data(&self.dirs)?;
        if let Some(database) = database.filter(|_| intent.first_start != FirstStart::Join) {
            let imported = database.import_without_keys().map_err(Fatal::image(&database.path))?;
            let machine = store::restore(config, imported)?.machine;
            without_log::check_may_continue(
                config,
                intent,
                &self.dirs,
                &database,
                machine.cluster(),
            )?;
            self.content(&database, &machine)?;
            let text = format!(
                "there is no log in {}, so a start would continue without the last writes. Set --wal-dir as for etcd. \
                 Start without the log only if it is lost",
                self.dirs.wal.display()
            );
            self.report.add(Status::Obstacle, "data", text);
            return Ok(Role::Other);
        }
        without_log::check_no_data(&self.dirs)?;
        let data_dir = config.data_dir.display();
        if intent.first_start == FirstStart::Found {
            joining_file::check_absent(&self.dirs)?;
            let reason = format!(
                "{data_dir} has no data, so a start would create an empty cluster. Use the flags, variables and \
                 working directory of etcd. For a new member, add --initial-cluster-state=existing"
            );
            self.report.add(Status::Obstacle, "data", reason);
            self.backup();
            return Ok(Role::Other);
        }
        self.report.add(
            Status::Passed,
            "data",
            format!("{data_dir} has no data, so this is a new member"),
        );
        self.report.add(
            Status::Unchecked,
            "space",
            "a new member needs twice the size of the cluster's database",
        );
        self.report.add(
            Status::Unchecked,
            "v2 keys",
            "only the other members have them: check one of those too",
        );
        Ok(Role::Joining)
    }

    /// Reports whether a member that finds no cluster would wait for a restore.
    fn backup(&mut self) {
        let obstacle = open_target(self.config).and_then(|target| {
            let mut founding = Founding::new(self.config, target);
            founding
                .missing_snapshot()
                .map_or_else(|| founding.backup_obstacle(), |missing| Ok(Some(missing)))
        });
        let obstacle = self.report.require("backup", obstacle).flatten();
        if let Some(reason) = obstacle.and_then(|obstacle| obstacle.restore_reason()) {
            let text = format!("unless it finds its cluster, the member would wait: {reason}");
            self.report.add(Status::Obstacle, "backup", text);
        }
    }

    /// Reports the size and the alarms of the data, and whether the disk has space for its conversion.
    fn content(&mut self, database: &EtcdDatabase, machine: &StateMachine) -> Result<(), Fatal> {
        let megabytes = database.reader.used_bytes().div_ceil(1_000_000);
        self.report.add(
            Status::Passed,
            "data",
            format!("{} has {megabytes} MB", database.path.display()),
        );
        for alarm in [AlarmType::Nospace, AlarmType::Corrupt] {
            if machine.alarms().is_active(alarm) {
                let text = format!(
                    "the alarm {} is active, and moves with the data: resolve it first",
                    alarm.as_str_name()
                );
                self.report.add(Status::Warning, "data", text);
            }
        }
        match database.check_space(&self.dirs) {
            Ok(Some(free)) => self.report.add(
                Status::Passed,
                "space",
                format!("{} MB are free", free / 1_000_000),
            ),
            Ok(None) => self.report.add(Status::Unchecked, "space", "the disk does not report it"),
            Err(Fatal::Refused { reason, .. }) => {
                self.report.add(Status::Obstacle, "space", reason)
            }
            Err(error) => return Err(error),
        }
        self.version(machine.cluster().version());
        Ok(())
    }

    /// Checks that Quorate can join a cluster of this version, and that etcd could return afterwards.
    fn version(&mut self, version: Option<Version>) {
        let version = version.filter(is_decided);
        self.origin.releases = vec![version.unwrap_or(OLDEST_VERSION)];
        let Some(version) = version else {
            return self.report.add(Status::Unchecked, "version", "the cluster has none yet");
        };
        let newest = member::SERVER_VERSION.major_minor();
        let (status, remark) = if version < OLDEST_VERSION {
            (Status::Obstacle, ": upgrade etcd to 3.4 first")
        } else if version > newest {
            (Status::Obstacle, ": use a newer release of Quorate")
        } else if version < newest && !self.config.migration.holds_cluster_version {
            (
                Status::Warning,
                ", and it will rise: start Quorate with hold-cluster-version, so that this etcd can return",
            )
        } else {
            (Status::Passed, "")
        };
        self.report.add(status, "version", format!("the cluster has version {version}{remark}"));
    }

    /// Checks for keys of the v2 API, which Quorate does not serve.
    fn v2_keys(&mut self, store: &member::V2Store) {
        let (status, text) =
            match (v2_keys::check_unused(store, &self.config.migration), store.keys().count()) {
                (Err(error), _) => (Status::Obstacle, error.with_remedy()),
                (Ok(()), 0) => (Status::Passed, "there are none".to_owned()),
                (Ok(()), count) => (
                    Status::Warning,
                    format!(
                        "{count} will be saved to {}, and no longer be served",
                        self.dirs.v2_keys().display()
                    ),
                ),
            };
        self.report.add(status, "v2 keys", text);
    }

    /// Compares the members in the files with the lists of the running members.
    async fn peers(&mut self, dialer: &Dialer, metadata: Metadata, cluster: &Cluster) {
        let own_list = describe(cluster.members());
        self.report.add(Status::Passed, "members", names(cluster.members()));
        let replies = cluster.members().map(async |member| {
            let urls = &member.peer_urls;
            (
                member,
                tokio::join!(
                    first_reply(dialer, Vec::from_iter(urls)),
                    is_tls_rejected(dialer, urls)
                ),
            )
        });
        let mut other_voters = 0;
        let mut responding_urls = Vec::new();
        for (member, (reply, is_tls_rejected)) in join_all_small(replies).await {
            let name = names([member]);
            let is_own = member.id == metadata.node_id();
            let (status, text) = match reply {
                Ok((_, id, _)) if id != metadata.cluster_id() => (
                    Status::Warning,
                    format!(
                        "the peer URL of {name} leads to another cluster: correct it with `etcdctl member update`"
                    ),
                ),
                Ok((url, _, members)) => {
                    responding_urls.push(url);
                    other_voters += usize::from(!is_own && !member.is_learner);
                    let list = describe(&members);
                    if list == own_list {
                        continue;
                    }
                    let text = format!(
                        "{name} lists {list}, but raft's records have {own_list}. Unless the members are changing \
                         now, see \"Members that disagree\" in docs/upgrading.md"
                    );
                    (Status::Warning, text)
                }
                Err(_) if is_own => continue,
                Err(error) if is_tls_rejected => (
                    Status::Obstacle,
                    format!(
                        "no TLS connection to {name}: {error}. Correct the certificates of the peer ports; the log of {name} can have the cause"
                    ),
                ),
                Err(error) => (Status::Unchecked, format!("{name} does not respond: {error}")),
            };
            self.report.add(status, "members", text);
        }
        let releases = responding_urls.into_iter().map(|url| request_release(dialer, url));
        let releases = Vec::from_iter(join_all_small(releases).await.into_iter().flatten());
        if releases.len() == cluster.members().len() {
            self.origin.releases.clear();
        }
        self.origin.releases.extend(releases);
        if other_voters <= cluster.voters().count() / 2 {
            let text = "the cluster has no quorum while this member restarts: to avoid that, start or add others first";
            self.report.add(Status::Warning, "members", text);
        }
    }

    /// Checks that a new member reaches its cluster, and that the cluster expects it.
    async fn join(&mut self, dialer: &Dialer) {
        let start = Start { config: self.config };
        let urls = start.other_members().flat_map(|(_, urls)| urls).collect();
        let (url, _, members) = match first_reply(dialer, urls).await {
            Ok(reply) => reply,
            Err(error) => {
                let text = format!(
                    "no other member responds ({error}): check --initial-cluster, and the certificates of the peer ports"
                );
                self.report.add(Status::Obstacle, "members", text);
                if FirstStart::of(self.config) == FirstStart::Search {
                    self.backup();
                }
                return;
            }
        };
        self.version(request_version(dialer, url, PEER_TIMEOUT).await);
        let is_added = members.len() >= self.config.bootstrap.initial_cluster.urls.len()
            || members.iter().any(|member| start.is_own(member));
        if FirstStart::of(self.config) == FirstStart::Search {
            self.report.add(Status::Passed, "members", names(&members));
            if self.config.bootstrap.stays_removed
                && let Ok(Some(id)) = search::removed_id(self.config, &self.dirs)
                && let Ok(cluster) = request_cluster(dialer, url, PEER_TIMEOUT).await
            {
                self.report.require("members", start.check_return(id, &[cluster]));
            }
        } else if !is_added {
            let text = "the cluster does not list this member yet: run `etcdctl member add --learner` before its start";
            self.report.add(Status::Warning, "members", text);
        } else if let Some(joined) =
            self.report.require("members", JoinedCluster::request(self.config, dialer).await)
        {
            self.report.add(Status::Passed, "members", names(&joined.members));
        }
    }
}

/// Returns the first URL that responds, with its cluster's id and members.
async fn first_reply<'a>(
    dialer: &Dialer,
    urls: Vec<&'a String>,
) -> Result<(&'a str, u64, Vec<Member>), String> {
    let mut errors = Vec::new();
    for url in urls {
        match request_members(dialer, url, PEER_TIMEOUT).await {
            Ok((id, members)) => return Ok((url, id, members)),
            Err(error) => errors.push(format!("{url}: {error}")),
        }
    }
    Err(if errors.is_empty() { "no URL is known".to_owned() } else { errors.join("; ") })
}

/// Returns the release of the member at a peer URL.
async fn request_release(dialer: &Dialer, url: &str) -> Option<Version> {
    let url = PeerUrl::parse(url).ok()?;
    let path = peer_messages::Path::Version.to_string();
    let reply = peer::internal::get(dialer, &url, &path, PEER_TIMEOUT, VERSIONS_BYTES_MAX).await;
    Versions::read(&reply.ok()?.body)?.server()
}

/// Returns true if an entry requests authentication, even if the request will fail.
fn enables_authentication(entry: &raftpb::Entry) -> bool {
    let data = entry.data.as_ref().filter(|_| entry.r#type() == raftpb::EntryType::EntryNormal);
    data.is_some_and(|data| {
        apply::decode_request(data).is_ok_and(|request| request.auth_enable.is_some())
    })
}

/// Returns true if a certificate prevents the connection to one of these peer URLs.
async fn is_tls_rejected(dialer: &Dialer, urls: &[String]) -> bool {
    for url in urls.iter().filter_map(|url| PeerUrl::parse(url).ok()) {
        if peer::internal::rejects_certificate(dialer, &url, PEER_TIMEOUT).await {
            return true;
        }
    }
    false
}

/// Lists the ids and roles, in a form that can be compared.
fn describe<'a>(members: impl IntoIterator<Item = &'a Member>) -> String {
    list(members, |member| member::format_id(member.id))
}

fn names<'a>(members: impl IntoIterator<Item = &'a Member>) -> String {
    list(members, |member| match &*member.name {
        "" => member::format_id(member.id),
        name => name.escape_debug().to_string(),
    })
}

fn list<'a>(members: impl IntoIterator<Item = &'a Member>, label: fn(&Member) -> String) -> String {
    let with_role =
        |member: &Member| label(member) + if member.is_learner { " (learner)" } else { "" };
    let mut labels = Vec::from_iter(members.into_iter().map(with_role));
    labels.sort();
    labels.join(", ")
}
