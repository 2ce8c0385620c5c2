//! Prevents a deployment after which members would start without the cluster's data.
//!
//! A member's name is part of its `data-dir`. So another name, like another folder or another host, gives it an empty
//! directory. That is harmless while other members have the data. Otherwise the members would create an empty cluster.

use super::remote::{Activity, Remote, Status};
use crate::Exit;
use doctor::folder::{Difference, Folder, Journal, Kind, Settings, TOKEN_SETTING};
use go::shell_word;

/// The data on one host.
#[derive(Default)]
pub(super) struct HostData {
    /// Whether the host's member has data of the folder's cluster after the deployment. `None` if that is unknown.
    has_data: Option<bool>,
    /// The directories with data that the member would no longer use, each with its replacement.
    abandoned: Vec<(String, String)>,
    /// The number of members in the host's present configuration.
    cluster_size: usize,
}

impl HostData {
    /// Examines the directories of a host. Only a selected host gets those of the folder.
    pub(super) async fn read(remote: &mut Remote<'_>, is_selected: bool) -> Result<Self, Exit> {
        let host = remote.host;
        let planned = directories(&host.config);
        // Another token belongs to a trial, or to the data that a recovery replaces.
        let token = host.config.text(TOKEN_SETTING);
        let config = remote.installed.as_ref().map(|installed| &installed.config);
        let config = config.filter(|config| config.text(TOKEN_SETTING) == token);
        let present = config.map_or_else(|| planned.clone(), directories);
        let members = config.and_then(|config| config.text("initial-cluster"));
        let cluster_size = members.map_or(0, |members| members.split(',').count());

        let (mut has_data, mut abandoned) = (false, Vec::new());
        for (old, new) in present.into_iter().zip(planned) {
            let old_time = last_write(remote, &old).await?;
            let new_time = match is_selected && old != new {
                true => last_write(remote, &new).await?,
                false => old_time,
            };
            has_data |= new_time.is_some();
            // Older files at the new path are no copy. They remain from an earlier member.
            let is_reported = abandoned.first().is_some_and(|(outer_old, outer_new)| {
                old == format!("{outer_old}/wal") && new == format!("{outer_new}/wal")
            });
            if new_time < old_time && !is_reported {
                abandoned.push((old, new));
            }
        }
        Ok(Self { has_data: Some(has_data && abandoned.is_empty()), abandoned, cluster_size })
    }
}

/// Returns the reasons against a deployment. `hosts` and `statuses` have one element for each host of the folder.
/// `has_leader` is true if a member has reported a leader.
pub(super) fn differences(
    folder: &Folder,
    hosts: &[HostData],
    statuses: &[Status],
    has_leader: bool,
) -> Vec<Difference> {
    let serves = |status: &Status| matches!(status.activity, Activity::Serving(_));
    if has_leader || statuses.iter().any(serves) {
        return Vec::new();
    }

    // Fewer members than a quorum can lack the last writes, and cannot admit the others.
    let with_data = hosts.iter().filter(|host| host.has_data == Some(true)).count();
    let is_needed =
        |data: &HostData| !data.abandoned.is_empty() && with_data <= data.cluster_size / 2;
    let needed = folder.hosts.iter().zip(hosts).filter(|(_, data)| is_needed(data));
    let mut found = Vec::from_iter(needed.map(|(host, data)| {
        let moves = data.abandoned.iter();
        let moves = moves.map(|(old, new)| format!("{} -> {}", shell_word(old), shell_word(new)));
        Difference::new(
            Kind::Harmful,
            format!("{} would start without its data, and no quorum of other members has it.", host.name),
            format!("at {}, it would change {}", host.address, Vec::from_iter(moves).join(", ")),
            "Move the data on that host to the new path. Or give `quorateutl prepare <folder>` the earlier names and directories.",
        )
    }));

    let is_lost = hosts.iter().all(|host| host.has_data == Some(false));
    if found.is_empty() && is_lost && has_served(folder) && !waits_for_restore(folder) {
        found.push(Difference::new(
            Kind::Harmful,
            "This cluster has served before, but no host has its data. The members would create an empty cluster.",
            "the data-dir of each member is empty",
            "Check the names and addresses, and that the disks are mounted. If the data is lost, see docs/recovery.md.",
        ));
    }
    found
}

/// Records in the journal that the cluster exists, so that hosts without data no longer count as its first start.
pub(super) fn record_service(folder: &Folder) -> std::io::Result<()> {
    match cluster_token(folder) {
        Some(token) if !has_served(folder) => folder.journal.append(Journal::SERVED, &token),
        _ => Ok(()),
    }
}

fn has_served(folder: &Folder) -> bool {
    cluster_token(folder).is_some_and(|token| folder.journal.has(Journal::SERVED, &token))
}

/// Returns true if the members themselves refuse to create a cluster beside their backup.
fn waits_for_restore(folder: &Folder) -> bool {
    folder.hosts.iter().all(|host| {
        host.config.text("backup-to").is_some_and(|target| !target.is_empty())
            && host.config.text("wait-for-restore").as_deref() == Some("true")
    })
}

fn cluster_token(folder: &Folder) -> Option<String> {
    folder.hosts.first()?.config.text(TOKEN_SETTING)
}

/// Returns the directory of the member's files, and that of its log.
fn directories(config: &Settings) -> [String; 2] {
    let member = format!("{}/member", config.text("data-dir").unwrap_or_default());
    let log = config.text("wal-dir").filter(|path| !path.is_empty());
    let log = log.unwrap_or_else(|| format!("{member}/wal"));
    [member, log]
}

/// Returns the time of the newest file in a directory, in seconds, or `None` if it has no file.
async fn last_write(remote: &mut Remote<'_>, directory: &str) -> Result<Option<u64>, Exit> {
    let words = ["write_times", directory];
    let times = remote.run(async |ssh| ssh.call(&words).await).await?;
    Ok(times.lines().filter_map(|time| time.parse().ok()).max())
}
