//! `doctor`: prints the findings of `crates/doctor`.

mod bundle;

use super::folder::with_comparison;
use super::no_arguments;
use crate::backups::reject_flags;
use crate::key_text::message_text;
use crate::output::Format;
use crate::{Call, Exit};
use api::quoratepb::FactsRequest;
use client::{Error, EtcdError};
use doctor::{Access, Cluster, Report, Thresholds, Verdict, shell_word};
use std::path::{Path, PathBuf};

const STANDARD_OUTPUT: &str = "-";

pub(crate) async fn doctor(call: &mut Call) -> Result<(), Exit> {
    let bundle_path = bundle_path(call)?;
    let mut thresholds = Thresholds::default();
    call.list("threshold")
        .iter()
        .try_for_each(|text| thresholds.set(text))
        .map_err(|text| Exit::bad_flag_value(format!("--threshold: {text}")))?;
    let own_flags = super::credential_flags(call);
    let config = call.prepare_config()?;
    let access = Access::new(config.clone())?;
    let is_json = call.is_format(Format::Json);
    if !is_json && !call.is_format(Format::Simple) {
        return Err(Exit::bad_flag_value("--write-out must be simple or json"));
    }
    let request = FactsRequest {
        details: bundle_path.is_some(),
        key_names: call.switch("include-key-names"),
        only_backup: false,
    };
    let cluster = with_comparison(call, config, doctor::examine(&access, request)).await.map_err(
        |error| {
            let lacks_user =
                matches!(error, Error::Refused(refusal) if refusal != EtcdError::AuthFailed);
            Exit::from(error)
                .map_text(|text| {
                    format!("{text}{}", if lacks_user { ": specify --user root" } else { "" })
                })
                .with_code(2)
        },
    )?;

    if let Some(path) = &bundle_path {
        let archive =
            bundle::archive(&access, &cluster, cluster.report(&thresholds), request.key_names)
                .await?;
        if path == Path::new(STANDARD_OUTPUT) {
            return call.io.print(archive);
        }
        bundle::save(path, &archive)?;
        call.io.print_error(&format!("Bundle saved at {}", path.display()));
    }
    let (is_good, text, json) = if call.is_set("before-stop") {
        // Several members form no name, so they are rejected.
        let name = call.list("before-stop").join(",");
        if name.is_empty() {
            return Err(Exit::error("the value of --before-stop is empty"));
        }
        let (can_stop, text) = cluster.can_stop(&name).map_err(|text| {
            Exit::bad_flag_value(format!("--before-stop: {}", message_text(&text)))
        })?;
        (can_stop, message_text(&text), serde_json::json!({"can_stop": can_stop, "summary": text}))
    } else {
        let (report, program) =
            (cluster.report(&thresholds), program_with_endpoints(call, &cluster) + &own_flags);
        (report.verdict != Verdict::Problems, text(&report, &program), report.to_json(&program))
    };
    call.io.print(if is_json { json.to_string() } else { text } + "\n")?;
    if is_good { Ok(()) } else { Err(Exit::silent(1)) }
}

fn bundle_path(call: &Call) -> Result<Option<PathBuf>, Exit> {
    let value = call.optional_text("bundle")?.unwrap_or("false");
    let path = match (go::parse_bool(value), &call.args[..]) {
        (Err(_), []) => value.into(),
        (Ok(true), []) => {
            chrono::Utc::now().format("quorate-bundle-%Y%m%d-%H%M%S.tar.gz").to_string().into()
        }
        (Ok(true), [path]) => crate::path(path),
        _ => {
            no_arguments(call, "doctor accepts only one argument: the file for --bundle")?;
            return reject_flags(call, &["include-key-names"], "requires --bundle").map(|()| None);
        }
    };
    if path == Path::new(STANDARD_OUTPUT) {
        reject_flags(
            call,
            &["before-stop"],
            "cannot be combined with a bundle on standard output",
        )?;
    }
    Ok(Some(path))
}

/// Names the leader, because `move-leader` needs it.
fn program_with_endpoints(call: &Call, cluster: &Cluster) -> String {
    let leader = cluster.members.iter().find_map(|member| {
        member
            .observation
            .as_ref()
            .ok()
            .filter(|found| found.status.leader == member.info.id && !found.url.is_empty())
    });
    let endpoints = shell_word(
        &leader.map_or_else(|| call.list("endpoints").join(","), |found| found.url.clone()),
    );
    match call.variable("ETCDCTL_ENDPOINTS") {
        "" => format!("quoratectl --endpoints={endpoints}"),
        _ => format!("ETCDCTL_ENDPOINTS={endpoints} quoratectl"),
    }
}

fn text(report: &Report, program: &str) -> String {
    let mut lines = vec![report.summary.clone()];
    for finding in &report.causes {
        lines.extend([
            String::new(),
            format!("{:9}{}", if finding.is_problem { "PROBLEM" } else { "advice" }, finding.text),
            format!("         Evidence: {}", finding.evidence),
        ]);
        lines.extend(finding.effects.iter().map(|effect| format!("         - {effect}")));
        lines.push(format!("         {}", finding.remedy));
        lines.extend(
            (!finding.command.is_empty())
                .then(|| format!("           {program} {}", finding.command)),
        );
    }
    Vec::from_iter(lines.iter().map(|line| message_text(line))).join("\n")
}
