//! `compare` and `deploy`: compare the folder of `quorateutl prepare` with its hosts, and bring it to them.

mod data;
mod deploy;
mod files;
mod plan;
mod quorum;
mod readiness;
mod remote;
mod ssh;

pub(crate) use deploy::deploy;

use crate::key_text::message_text;
use crate::{Call, Exit, path};
use client::{Config, Tls};
use doctor::Cluster;
use doctor::folder::{ADMIN, Comparison, Difference, Folder, Journal, Kind, State, VARIABLE};
use std::path::Path;

/// Returns the folder's own certificate, and then those of the flags and variables.
fn accesses(call: &Call, folder: &Path, of_flags: Config) -> Result<Vec<Config>, Exit> {
    let file = |name| folder.join(ADMIN).join(name);
    let tls =
        Tls::default().ca_file(file("ca.crt")).certificate(file("root.crt"), file("root.key"));
    let own = call.cluster_config(call.list("endpoints").to_vec(), Some(tls), None, "")?;
    let has_others = !call.text("cert").is_empty() || !call.text("user").is_empty();
    Ok([own].into_iter().chain(has_others.then_some(of_flags)).collect())
}

fn describe(difference: &Difference) -> String {
    let Difference { text, evidence, remedy, .. } = difference;
    format!("{}\n  Evidence: {}\n  {remedy}\n", message_text(text), message_text(evidence))
}

pub(crate) async fn compare(call: &mut Call) -> Result<(), Exit> {
    let dir = path(&call.args[0]);
    let folder = Folder::read(&dir).map_err(Exit::error)?;
    let of_flags = call.prepare_config()?;
    let comparison = Comparison::new(&folder, &accesses(call, &dir, of_flags)?).await;
    let differences = comparison.differences();
    let gaps = folder.hosts.iter().filter_map(|host| match comparison.state(&host.url) {
        State::Refusing | State::Unreachable => {
            Some(format!("{} does not respond at {}.\n", host.name, host.url))
        }
        State::Running(running) if !running.reports_settings() => {
            Some(format!("{} does not report its settings.\n", host.name))
        }
        _ => None,
    });
    let text = String::from_iter(gaps.chain(differences.iter().map(describe)));
    call.io.print(if text.is_empty() {
        "The cluster is what the folder describes.\n"
    } else {
        &text
    })?;
    if differences.iter().all(|difference| difference.kind == Kind::Pending) {
        Ok(())
    } else {
        Err(Exit::silent(1))
    }
}

/// Examines the cluster, and compares it with the folder of `admin/env`, unless the endpoints lead to other hosts.
pub(super) async fn with_comparison(
    call: &Call,
    of_flags: Config,
    examination: impl Future<Output = client::Result<Cluster>>,
) -> client::Result<Cluster> {
    let dir = call.variable(VARIABLE);
    if dir.is_empty() || call.is_set("before-stop") {
        return examination.await;
    }
    let folder = Folder::read(dir.as_ref());
    let comparison = async {
        let accesses = accesses(call, dir.as_ref(), of_flags).map_err(|exit| exit.text)?;
        Ok(Comparison::new(folder.as_ref()?, &accesses).await.differences())
    };
    let (cluster, differences) = tokio::join!(examination, comparison);
    let mut cluster = cluster?;
    let mut urls = cluster
        .members
        .iter()
        .flat_map(|member| &member.info.client_urls)
        .chain(call.list("endpoints"));
    if folder.ok().is_none_or(|folder| {
        urls.any(|url| {
            folder.journal.has(Journal::HOST, url)
                || folder.hosts.iter().any(|host| host.url == *url)
        })
    }) {
        cluster.folder_differences = differences.unwrap_or_else(|reason: String| {
            let remedy = "Run `quorateutl prepare <folder>`, and read its admin/env again.";
            vec![Difference::new(
                Kind::Pending,
                format!("The folder of {VARIABLE} cannot be read."),
                reason,
                remedy,
            )]
        });
    }
    Ok(cluster)
}
