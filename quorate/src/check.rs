//! `quorate check`: reports whether Quorate can take the place of a member of etcd, which may still run.

use crate::print;
use anyhow::Result;
use net::Dialer;
use serve::config::{
    self, Action, Flag, FlagError, RawSettings, ServerSettings, without_user_info,
};
use serve::log::Output;
use server::Options;
use server::preflight::{self, Report, Status};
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
can run at the same time: the check writes nothing, and takes no lock and no port.
It exits with 1 if there is an obstacle.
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
    let mut options = config::options(raw)?;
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
        let dialer = certificates(&mut settings, &mut options, report);
        report.0.extend(
            preflight::check(&settings.config, &options, &outputs, dialer.as_ref()).await.0,
        );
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

fn has_expired(certificate: &Path) -> bool {
    let now = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs().cast_signed();
    // A pipe can be read only once.
    certificate.is_file() && net::expiry(certificate).is_ok_and(|end| end < now)
}

/// Returns the dialer for other members, if their certificates are available.
fn certificates(
    settings: &mut ServerSettings,
    options: &mut Options,
    report: &mut Report,
) -> Option<Dialer> {
    let loaded = serve::ports::check_certificates(settings, options);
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
