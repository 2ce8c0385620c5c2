//! Backups, clocks, ports, and differences between the members.

use super::{Checks, duration, join, size};
use crate::folder::{Difference, Kind};
use std::collections::BTreeMap;

pub(super) const DAY: f64 = 86_400.0;

/// A smaller difference from the operator's computer is not worth a report.
const OWN_CLOCK_SECONDS: f64 = 60.0;

pub(super) fn authentication(checks: &mut Checks<'_>) {
    let mut all = checks.cluster.facts();
    if let Some((member, _, facts)) = all.find(|(_, _, facts)| {
        facts.is_serving && facts.has_root_password && !facts.has_authentication
    }) {
        // Manual (findings): Authentication is disabled in a prepared cluster.
        // Remedy: [Enable authentication](users.md).
        checks
            .add(
                "authentication",
                facts.is_prepared,
                "Authentication is disabled, so every client can read and change all keys.",
            )
            .evidence(format!(
                "{} has a root-password-file, which has enabled it earlier",
                member.name()
            ))
            .remedy("Enable it again. Clients without a user then lose their access:")
            .command("auth enable");
    }
}

pub(super) fn unknown_keys(checks: &mut Checks<'_>) {
    let cluster = checks.cluster;
    for (member, _, facts) in cluster.facts().filter(|(_, _, facts)| !facts.unknown_keys.is_empty())
    {
        // Manual (findings): Advice: m1 ignores keys in its configuration file.
        // Remedy: Correct the [file](settings.md#where-to-write-settings).
        checks.advice("unknown-keys", format!("{} ignores keys in {}.", member.name(), facts.config_file))
.evidence(facts.unknown_keys.join(", "))
.remedy(format!("{} {RESTART}", cluster.if_prepared("Put the right keys into cluster.yml, and run `quorateutl prepare <folder>` and `quoratectl deploy <folder>`.", "Correct or remove them.")));
    }
}

pub(super) fn earlier_backup(checks: &mut Checks<'_>) {
    let cluster = checks.cluster;
    if let Some((_, _, facts)) =
        cluster.facts().find(|(_, _, facts)| !facts.backup_conflict.is_empty())
    {
        // Manual (findings): The cluster began empty beside an earlier backup, or would end its encryption.
        // Remedy: [Restore that backup](recovery.md#all-hosts-are-lost), or give each cluster its own `--backup-to`.
        checks.problem("earlier-backup", "The target of the backup has the data of another cluster.")
.evidence(&facts.backup_conflict)
.remedy(cluster.if_prepared("`quorateutl recover <folder>` restores a backup, and `quorateutl prepare <folder>` accepts --backup-to and --backup-public-key-file: see docs/production.md.", "Give each cluster its own --backup-to, unless it was restored from that backup."));
    }
}

pub(super) fn lost_writes(checks: &mut Checks<'_>) {
    if let Some((_, _, facts)) =
        checks.cluster.facts().find(|(_, _, facts)| !facts.backup_lost_writes.is_empty())
    {
        // Manual (findings): Advice: the backup has later writes, which this cluster has lost.
        // Remedy: [Compare them](recovery.md#the-quorum-is-lost) with the command in the evidence, and restore those that you
        // need.
        checks
            .advice("lost-writes", "The backup has later writes, which this cluster has lost.")
            .evidence(&facts.backup_lost_writes)
            .remedy("Write the keys that you need again (docs/recovery.md). This advice ends once you move that folder out of the backup.");
    }
}

pub(super) fn shared_backup(checks: &mut Checks<'_>) {
    if let Some((_, _, facts)) =
        checks.cluster.facts().find(|(_, _, facts)| !facts.backup_rival.is_empty())
    {
        // Manual (findings): Another cluster runs with the same backup. It ends four minutes after that one has stopped.
        // Remedy: [Stop one of the clusters](continuous-backup.md#two-clusters-with-one-target). After a recovery, stop the old
        // hosts.
        checks
            .problem("shared-backup", "Another cluster runs with the same backup, so clients may write to both.")
            .evidence(&facts.backup_rival)
            .remedy("After a recovery, stop and disable the old hosts. Give a drill its own backup-to. This finding ends within four minutes.");
    }
}

pub(super) fn folder(checks: &mut Checks<'_>) {
    for Difference { kind, text, evidence, remedy, .. } in &checks.cluster.folder_differences {
        // Manual (findings): The members serve another cluster or recovery than the prepared folder describes. Advice: other
        // differences.
        // Remedy: See [The comparison](production.md#the-comparison).
        checks.add("folder", *kind == Kind::OtherCluster, text).evidence(evidence).remedy(*remedy);
    }
}

pub(super) fn backup(checks: &mut Checks<'_>) {
    let cluster = checks.cluster;
    let all = Vec::from_iter(
        checks
            .cluster
            .facts()
            .filter(|(_, _, facts)| !facts.release.is_empty())
            .map(|(_, _, facts)| facts),
    );
    // A member that has just started, or is cut off, does not know the lag.
    let serving = checks.cluster.facts().filter(|(_, found, _)| found.is_serving);
    let lag = serving.map(|(_, _, facts)| facts.backup_lag_seconds).fold(0.0, f64::max);
    let snapshot_age = all
        .iter()
        .filter(|facts| facts.snapshot_time > 0)
        .map(|facts| facts.end_time.saturating_sub(facts.snapshot_time) as f64 / 1e3)
        .reduce(f64::min);
    let failed = checks.cluster.facts().filter(|(_, _, facts)| !facts.backup_error.is_empty());
    let errors =
        join(failed.map(|(member, _, facts)| format!("{}: {}", member.name(), facts.backup_error)));
    let error = Some(&*errors).filter(|errors| !errors.is_empty());
    if all.iter().any(|facts| !facts.backup_conflict.is_empty()) {
        return;
    }

    let mut without_folder =
        cluster.facts().filter(|(_, _, facts)| !facts.backup_missing_folder.is_empty()).peekable();
    if let Some(&(_, _, first)) = without_folder.peek() {
        let names = join(without_folder.map(|(member, _, _)| member.name()));
        // Manual (findings): The folder of `--backup-to` lacks the cluster's backup, so members upload nothing.
        // Remedy: Mount its disk, or [accept the emptied folder](continuous-backup.md#a-folder-without-its-backup).
        checks
            .problem("backup-folder", format!("The backup is missing from its folder on {names}."))
            .evidence(&first.backup_missing_folder)
            .remedy("Mount the disk, or run the command in the evidence. The members then continue by themselves.");
    } else if lag > checks.thresholds.backup_seconds {
        // Manual (findings): The continuous backup lacks the last changes (`backup-seconds`). Advice: it has reported an error
        // in the last 15 minutes, or no recent backup is known.
        // Remedy: Correct the error in the evidence, or [set up a backup](continuous-backup.md).
        checks
            .problem("backup", format!("The continuous backup lacks the last {}.", duration(lag)))
            .evidence(error.unwrap_or("the uploads are slow, and report no error"))
            .remedy(
                "Make the same target of --backup-to available to all members. They then \
                     continue by themselves.",
            );
    } else if let Some(error) = error {
        checks
            .advice("backup", "The continuous backup has recently reported an error.")
            .evidence(error)
            .remedy("Correct the cause, and test the backup with `quoratectl rehearse`. This advice ends 15 minutes after the last error.");
    } else if !all.is_empty()
        && !all.iter().any(|facts| facts.has_continuous_backup)
        && snapshot_age.is_none_or(|age| age > DAY)
    {
        checks
            .advice("backup", "No recent backup is known.")
            .evidence(snapshot_age.map_or(
                "no running member has sent a snapshot since its start".to_owned(),
                |age| format!("the last snapshot is {} old", duration(age)),
            ))
            .remedy(format!(
                "Set {} (docs/continuous-backup.md), or save snapshots regularly.",
                cluster.setting("backup-to")
            ));
    }
}

pub(super) fn backup_key(checks: &mut Checks<'_>) {
    let cluster = checks.cluster;
    let unencrypted = cluster.facts().find_map(|(member, _, facts)| {
        let settings = &facts.shared_settings;
        let bucket = settings.iter().find(|setting| setting.starts_with("--backup-to=s3://"))?;
        let lacks_key = settings.iter().any(|setting| setting == "--backup-public-key-file=none");
        lacks_key.then(|| format!("{} has {bucket}, and no key", member.name()))
    });
    if let Some(evidence) = unencrypted {
        // Manual (findings): Advice: each reader of the backup's bucket can read all values.
        // Remedy: [Encrypt the backup](continuous-backup.md#set-up). Earlier objects stay readable until the retention deletes
        // them.
        checks
            .advice(
                "backup-key",
                "Each reader of the backup's bucket can read all values and password hashes.",
            )
            .evidence(evidence)
            .remedy(format!(
                "Create a key, and set {} (docs/continuous-backup.md).",
                cluster.setting("backup-public-key-file")
            ));
    }
}

pub(super) fn clocks(checks: &mut Checks<'_>) {
    let clocks = Vec::from_iter(
        checks
            .cluster
            .observed()
            .filter_map(|(member, found)| Some((member, found.clock.clone()?))),
    );
    // Our own clock decides which member is the reference.
    let Some((reference, base)) =
        clocks.iter().min_by(|one, other| one.1.start().abs().total_cmp(&other.1.start().abs()))
    else {
        return;
    };
    let distance = base.start().max(-base.end());
    if distance > OWN_CLOCK_SECONDS.max(checks.thresholds.clock_seconds) {
        // Manual (findings): The clocks of two members differ (`clock-seconds`). Advice: all differ from yours by a minute.
        // Remedy: Synchronize the machines, for example with `timedatectl set-ntp true`.
        checks.advice("clock", "Either the clocks of all members are wrong, or that of this computer.")
.evidence(format!("they differ by at least {}", duration(distance)))
.remedy("Synchronize the machines, for example with `timedatectl set-ntp true`. Certificates and restores to a time depend on it.");
    }
    for (member, clock) in &clocks {
        for (seconds, relation) in
            [(clock.start() - base.end(), "ahead of"), (base.start() - clock.end(), "behind")]
        {
            if seconds > checks.thresholds.clock_seconds {
                checks
                    .problem("clock", format!("The clock of {} differs, so times in the history and in backups are wrong.", member.name()))
                    .evidence(format!("it is {} {relation} that of {}", duration(seconds), reference.name()))
                    .remedy("Synchronize the machines, for example with `timedatectl set-ntp true`.");
            }
        }
    }
}

const RESTART: &str =
    "Restart a member only after `quoratectl doctor --before-stop <name>` agrees.";

/// Lists the members' values, if they differ.
fn differing(values: Vec<(String, String)>) -> Option<String> {
    values
        .iter()
        .any(|(_, value)| *value != values[0].1)
        .then(|| join(values.iter().map(|(name, value)| format!("{name} has {value}"))))
}

pub(super) fn differences(checks: &mut Checks<'_>) {
    let cluster = checks.cluster;
    let quotas = cluster.facts().map(|(member, _, facts)| match facts.quota_bytes {
        0.0 => (member.name(), "no limit".to_owned()),
        bytes => (member.name(), format!("{bytes} ({})", size(bytes))),
    });
    if let Some(evidence) = differing(quotas.collect()) {
        // Manual (findings): The members have different quotas. Advice: they differ in another flag.
        // Remedy: Correct the [settings](settings.md), and restart one member at a time.
        checks
            .problem(
                "settings",
                "The members have different quotas, and all writes will stop at the smallest one.",
            )
            .evidence(evidence)
            .remedy(format!(
                "Give all members the largest of these values as {}. {RESTART}",
                cluster.setting("quota-backend-bytes")
            ));
    }
    let mut settings = BTreeMap::<_, Vec<_>>::new();
    for (member, _, facts) in cluster.facts() {
        for (flag, value) in
            facts.shared_settings.iter().filter_map(|setting| setting.split_once('='))
        {
            settings.entry(flag).or_default().push((member.name(), value.to_owned()));
        }
    }
    for (flag, evidence) in
        settings.into_iter().filter_map(|(flag, values)| Some((flag, differing(values)?)))
    {
        checks
            .advice("settings", format!("The members differ in {flag}."))
            .evidence(evidence)
            .remedy(format!(
                "{} {RESTART}",
                cluster.if_prepared(
                    "Run `quorateutl prepare <folder>`, and `quoratectl deploy <folder>`.",
                    "Give all members the same value."
                )
            ));
    }
    let releases =
        cluster.observed().filter_map(|(member, found)| Some((member.name(), found.program()?)));
    if let Some(mut evidence) = differing(releases.collect()) {
        for (member, _) in cluster.observed().filter(|(_, found)| !found.is_quorate) {
            let equal = cluster
                .facts()
                .flat_map(|(_, _, facts)| &facts.equal_keys)
                .filter(|equal| equal.member == member.info.id);
            evidence += &match equal.map(|equal| equal.revision).max() {
                Some(revision) => format!(
                    "; the keys of {} were found equal to Quorate's up to revision {revision}",
                    member.name()
                ),
                None if cluster.facts().any(|(_, _, facts)| facts.differs_from_peers) => continue,
                None => format!(
                    "; the keys of {} have not been compared with Quorate's yet",
                    member.name()
                ),
            };
        }
        // Manual (findings): Advice: the members run different releases.
        // Remedy: Complete the [upgrade](upgrading.md) or the [migration](migrating.md).
        checks.advice("releases", "The members run different releases.").evidence(evidence).remedy(
            if cluster.observed().all(|(_, found)| found.is_quorate) {
                "Complete the upgrade: see docs/upgrading.md."
            } else {
                "Complete the migration, or end the trial: see docs/migrating.md."
            },
        );
    }
}

pub(super) fn open_ports(checks: &mut Checks<'_>) {
    let urls = join(checks.cluster.facts().flat_map(|(member, _, facts)| {
        facts.open_urls.iter().map(|url| format!("{} at {url}", member.name()))
    }));
    if !urls.is_empty() {
        // Manual (findings): Advice: everyone who reaches these ports can change the data.
        // Remedy: [Enable authentication](users.md), and [require certificates](tls.md).
        checks
            .advice("open-ports", "Everyone who reaches these ports can read or change the data.")
            .evidence(urls)
            .remedy(
                "Require certificates (docs/tls.md). For the ports of clients, a login is \
                     enough (docs/users.md).",
            );
    }
}
