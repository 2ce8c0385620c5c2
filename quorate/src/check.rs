//! `quorate check`: reports whether Quorate can take the place of a member of etcd, which may still run.

use crate::print;
use anyhow::Result;
use net::Dialer;
use serve::config::{
    self, Action, Flag, FlagError, RawSettings, ServerSettings, without_user_info,
};
use serve::log::Output;
use server::config::MigrationConfig;
use server::preflight::{self, Origin, Report, Status};
use std::ffi::OsString;
use std::path::Path;
use std::process::ExitCode;
use std::time::UNIX_EPOCH;

pub const HELP: &str = "\
Reports whether Quorate can start in place of a member of etcd, or join its cluster.

Usage:
  quorate check [flags]
  quorate check --config-file FILE

Run it as the user of the member, with the same flags and ETCD_* variables. etcd
can run at the same time: the check writes nothing, and takes none of its locks
and ports.
It exits with 1 if there is an obstacle. Warnings name the changes that the
clients of this etcd can notice.
";

/// Checks the member that has these flags, and prints the report.
pub fn run(flags: impl Iterator<Item = OsString>) -> ExitCode {
    let mut report = Report::default();
    let flags = Vec::from_iter(flags);
    let has_settings = flags
        .iter()
        .filter_map(|flag| flag.to_str())
        .any(|flag| flag.starts_with('-') && !flag.contains("-config-file"));
    let checked = match config::parse(flags, std::env::vars_os()) {
        Ok(Action::Run(raw)) => {
            if has_settings && raw.file().is_some() {
                let text = "the flags are ignored beside a configuration file: move them into it";
                report.add(Status::Warning, "settings", text);
            }
            check(&raw, &mut report).map_err(|error| format!("{error:#}"))
        }
        Err(FlagError::Shadowed { variable }) => {
            Err(format!("{variable} and its flag are both set: remove one of them"))
        }
        Ok(Action::Help | Action::Version) => return print(HELP),
        Err(error) => {
            let hint = error.hint().unwrap_or_else(|| "quorate --help lists all flags".to_owned());
            Err(format!("{error}; {hint}"))
        }
    };
    if let Err(text) = checked {
        report.add(Status::Obstacle, "settings", text);
        report.add(Status::Unchecked, "other", "all further checks need valid settings");
    }
    let mut text = String::new();
    for (status, subject, explanation) in &report.0 {
        let status = match status {
            Status::Passed => "ok",
            Status::Warning => "warning",
            Status::Unchecked => "not checked",
            Status::Obstacle => "OBSTACLE",
        };
        text += &format!("{status:12} {subject:13} {}\n", without_user_info(explanation));
    }
    if report.0.iter().all(|(status, ..)| *status != Status::Obstacle) {
        if report.0.iter().any(|(status, ..)| *status == Status::Warning) {
            text += "There is no obstacle, but read the warnings.\n";
        }
        return print(&(text + "This member can move to Quorate.\n"));
    }
    print(&(text + "This member cannot move to Quorate yet.\n"));
    ExitCode::FAILURE
}

fn check(raw: &RawSettings, report: &mut Report) -> Result<()> {
    let log_files = config::check_log(raw)?.outputs.into_iter().filter_map(|output| match output {
        Output::File(path) => Some(path),
        _ => None,
    });
    let outputs = Vec::from_iter(log_files);
    let mut settings = config::check(raw)?;
    if let Some(audit) = &settings.audit {
        // The text of this error already has its cause.
        serve::check_audit_rules(audit).map_err(|error| anyhow::anyhow!("{error}"))?;
    }
    let source = raw.file().unwrap_or("the flags and variables");
    report.add(
        Status::Passed,
        "settings",
        format!("member {:?}, from {source}", settings.config.name),
    );
    for note in raw.notes() {
        let text = format!("{}: {}: {}", note.setting, note.message, note.reason);
        report.add(Status::Warning, "settings", text);
    }
    tokio::runtime::Runtime::new()?.block_on(async {
        let dialer = certificates(&mut settings, report);
        let (results, origin) = preflight::check(&settings.config, &outputs, dialer.as_ref()).await;
        report.0.extend(results.0);
        changes(&origin, raw, &settings.config.migration, report);
    });
    let mut unchecked =
        "the ports, the names in --cert-file, the certificates of clients, and damage among the values".to_owned();
    for flag in [Flag::AuditLog, Flag::BackupTo] {
        if raw.has(flag) {
            unchecked += &format!("; the target of --{}", flag.name());
        }
    }
    report.add(Status::Unchecked, "other", unchecked);
    Ok(())
}

/// For each series, the minor and patch number from which etcd is known to require a login for the same calls as Quorate.
const STRICT_RELEASES: [(u64, u64); 2] = [(5, 30), (6, 12)];

/// Reports the changes from an older etcd that apply to this member. None of them is an obstacle.
fn changes(origin: &Origin, raw: &RawSettings, migration: &MigrationConfig, report: &mut Report) {
    let is_before = |minor| origin.releases.iter().any(|release| release.minor < minor);
    let checks_less = origin.releases.iter().any(|release| {
        let is_reached =
            |&(minor, patch): &(u64, u64)| release.minor == minor && release.patch >= patch;
        release.minor < 7 && !STRICT_RELEASES.iter().any(is_reached)
    });
    let has_gateway = raw.is_on(Flag::EnableGrpcGateway);
    let changes = [
        (
            checks_less && origin.has_users == Some(true),
            "authentication is enabled, and Quorate has etcd's recent security fixes: the list of members, the status, alarms \
             and leases need a login, and a compaction needs the role root. Patroni up to 4.1.0 lists the members without a \
             login, and then cannot start: first upgrade it to at least 4.1.1, or to 4.0.8 or 3.3.9 in those series",
        ),
        (
            is_before(6) && migration.enables_v2,
            "enable-v2 is set, but Quorate serves no path below /v2, not even /v2/members and /v2/stats: move their clients \
             to the v3 API",
        ),
        (
            is_before(7),
            "a range with keys_only returns no leases, as in etcd 3.7: clients that need them must read the values too",
        ),
        (
            is_before(6) && has_gateway,
            "in JSON, the errors of watches and renewals have `code` instead of `grpc_code` and `http_code`, and a \
             request with a repeated field is rejected: test the clients that use JSON",
        ),
        (
            is_before(5),
            "unlike in etcd 3.4, /health has the further field `reason`, and in JSON a failed precondition has the status 400 \
             instead of 412: correct the scripts that compare these responses",
        ),
        (
            is_before(5) && !raw.has(Flag::Logger),
            "the lines of the log have another format than in etcd 3.4: correct the programs that parse them",
        ),
        (
            is_before(5) && raw.file().is_some() && !raw.has(Flag::EnableGrpcGateway),
            "with a configuration file, etcd 3.4 serves no JSON API by default, but Quorate does: to keep it off, add \
             `enable-grpc-gateway: false`",
        ),
    ];
    for (_, text) in changes.into_iter().filter(|(applies, _)| *applies) {
        report.add(Status::Warning, "clients", text);
    }
    if checks_less && origin.has_users.is_none() {
        let text = "whether the cluster has users, whose clients, such as Patroni, may need an upgrade: check a member with data";
        report.add(Status::Unchecked, "clients", text);
    }
    if is_before(7) {
        let text = "smaller changes: see \"Changes from etcd 3.4 and 3.5\" in docs/migrating.md";
        report.add(Status::Unchecked, "clients", text);
    }
}

fn has_expired(certificate: &Path) -> bool {
    let now = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs().cast_signed();
    // A pipe can be read only once.
    certificate.is_file() && net::expiry(certificate).is_ok_and(|end| end < now)
}

/// Returns the dialer for other members, if their certificates are available.
fn certificates(settings: &mut ServerSettings, report: &mut Report) -> Option<Dialer> {
    let loaded = serve::ports::check_certificates(settings);
    let tls = &settings.tls;
    let mut files = [&tls.client.cert_file, &tls.peer.cert_file, &tls.peer.client_cert_file]
        .into_iter()
        .flatten();
    let (status, text) = match &loaded {
        Err(error) => (
            Status::Obstacle,
            format!(
                "{}. Correct the file or its permissions: see docs/tls.md",
                serve::log::error_text(error)
            ),
        ),
        Ok(_) if let Some(path) = files.find(|path| has_expired(path)) => {
            (Status::Obstacle, format!("{} has expired: renew it", path.display()))
        }
        Ok(_) if tls.peer_auto || tls.client_auto => {
            (Status::Unchecked, "those that the start generates".to_owned())
        }
        Ok(_) if tls.peer.lacks_cert_and_key() && tls.client.lacks_cert_and_key() => {
            (Status::Passed, "none are configured".to_owned())
        }
        Ok(_) => (Status::Passed, "the files are readable, and the keys match".to_owned()),
    };
    report.add(status, "certificates", text);
    loaded.ok().flatten()
}
