//! `compare`: compares the folder of `quorateutl prepare` with its hosts, and guards each copy and restart.

use crate::backups::reject_flags;
use crate::key_text::message_text;
use crate::{Call, Exit, path};
use client::{Config, Tls};
use doctor::folder::{ADMIN, Comparison, Difference, Folder, Host, Journal, Kind, State, VARIABLE};
use doctor::{Access, Cluster};
use std::path::Path;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// A member reads a new key within this time.
const RELOAD_TIME: Duration = Duration::from_millis(1500);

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
    let (dir, member) = match &call.args[..] {
        [dir] => (path(dir), None),
        [dir, member] => (path(dir), Some(String::from_utf8_lossy(member).into_owned())),
        _ => {
            return Err(Exit::bad_args(
                "compare requires the folder of `quorateutl prepare`, and at most one member",
            ));
        }
    };
    let folder = Folder::read(&dir, member.is_some()).map_err(Exit::error)?;
    let of_flags = call.prepare_config()?;
    let accesses = accesses(call, &dir, of_flags)?;
    let Some(member) = member else {
        reject_flags(call, &["restart", "only-waiting", "force"], "requires a member")?;
        return report(call, &folder, &accesses).await;
    };
    let pair = |host: &Host| format!("{}={}", host.name, host.address);
    let host = folder.hosts.iter().find(|host| host.name == member || pair(host) == member).ok_or_else(|| {
        let members = Vec::from_iter(folder.hosts.iter().map(pair)).join(" ");
        Exit::error(format!("the folder has no member {member:?}, but {members}: run `quorateutl prepare` for the present lines"))
    })?;
    if !call.switch("force") {
        guard(call, &folder, host, &accesses).await?;
    }
    let journal = &folder.journal;
    if let Some(recovery) =
        folder.recovery.as_ref().filter(|name| !journal.has(Journal::COPIED, name))
    {
        journal
            .append(Journal::COPIED, recovery)
            .map_err(|error| Exit::error(go::path_error_text("write", &journal.path, &error)))?;
    }
    call.io.print(format!("{} can get its files.\n", host.name))
}

async fn report(call: &mut Call, folder: &Folder, accesses: &[Config]) -> Result<(), Exit> {
    let comparison = Comparison::new(folder, accesses).await;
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

async fn guard(
    call: &mut Call,
    folder: &Folder,
    host: &Host,
    accesses: &[Config],
) -> Result<(), Exit> {
    let name = &host.name;
    let refuse = |reasons: String| {
        Exit::error(format!(
            "{name} is left as it is.\n{reasons}To insist, add --force to `quoratectl compare` in this line."
        ))
    };
    let obstacles = |comparison: &Comparison<'_>| {
        String::from_iter(
            comparison.differences().iter().filter(|found| found.stops(name)).map(describe),
        )
    };
    let mut comparison = Comparison::new(folder, accesses).await;
    if !obstacles(&comparison).is_empty() {
        sleep(RELOAD_TIME).await;
        comparison = Comparison::new(folder, accesses).await;
    }
    match (obstacles(&comparison), comparison.state(&host.url)) {
        (reasons, _) if !reasons.is_empty() => Err(refuse(reasons)),
        _ if comparison.is_unknown(&host.url) => {
            let reason =
                format!("{} cannot be reached from here, so nothing was compared.", host.url);
            // With this flag, `prepare` prints restarts that do not wait, so all members could stop at once.
            if call.switch("only-waiting") {
                return Err(refuse(reason + " If the member serves, it needs no restart.\n"));
            }
            call.io.print_error(&format!("Warning: {reason}"));
            Ok(())
        }
        _ if comparison.has_not_started(&host.url) => Ok(()),
        _ if call.switch("only-waiting") => {
            call.io.print(format!("{name} has joined its cluster, and needs no restart.\n"))?;
            Err(Exit::silent(1))
        }
        (_, State::Running(running)) if call.switch("restart") => {
            let is_small = folder.hosts.len().max(running.members.len()) < 3;
            let access = Access::new(running.access.clone())?;
            wait_for_the_others(call, &access, name, is_small)
                .await?
                .map_or(Ok(()), |reason| Err(refuse(reason + "\n")))
        }
        _ => Ok(()),
    }
}

/// Returns the reason why the cluster still needs a member after `--wait`.
async fn wait_for_the_others(
    call: &mut Call,
    access: &Access,
    name: &str,
    is_small: bool,
) -> Result<Option<String>, Exit> {
    let started = Instant::now();
    let mut has_reported = false;
    loop {
        let cluster = doctor::examine(access, <_>::default()).await?;
        let (Ok((false, reason)) | Err(reason)) = cluster.can_stop(name) else { return Ok(None) };
        if is_small && !cluster.has_deleted_log() {
            call.io.print_error(
                "Warning: with fewer than three members, a restart interrupts the service.",
            );
            return Ok(None);
        }
        if started.elapsed() >= call.duration("wait") {
            // After this time, it is no election. A cluster without a leader has no service to lose.
            let mut found =
                cluster.members.iter().flat_map(|member| &member.observation).peekable();
            let is_down = found.peek().is_some()
                && found.all(|found| found.status.leader == 0)
                && !cluster.has_deleted_log();
            return Ok((!is_down).then(|| message_text(&reason)));
        }
        if !std::mem::replace(&mut has_reported, true) {
            call.io.print_error(&format!("Waiting until the other members can do without {name}."));
        }
        sleep(Duration::from_millis(300)).await;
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
    let folder = Folder::read(dir.as_ref(), false);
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::call;
    use api::etcdserverpb::{Member, MemberListResponse, ResponseHeader, StatusResponse};
    use fake_server::{FakeServer, Outcome};

    /// Returns whether `m1` may restart, if the three members report these leaders.
    async fn may_restart(leaders: [u64; 3]) -> bool {
        let servers = [(); 3].map(|()| FakeServer::default());
        let mut members = Vec::new();
        for (id, server) in (1..).zip(&servers) {
            let client_urls = vec![format!("http://{}", server.listen().await)];
            members.push(Member { id, name: format!("m{id}"), client_urls, ..Member::default() });
        }
        for ((member_id, server), leader) in (1..).zip(&servers).zip(leaders) {
            let header = Some(ResponseHeader { member_id, ..ResponseHeader::default() });
            let status = StatusResponse { header, leader, ..StatusResponse::default() };
            let list = MemberListResponse { header, members: members.clone() };
            // More responses than an examination needs.
            for _ in 0..20 {
                server.queue_outcome("Status", Outcome::message(&status));
                server.queue_outcome("MemberList", Outcome::message(&list));
                if leader == 0 {
                    server.queue_outcome(
                        "Range",
                        Outcome::FailWith(api::Code::Internal, "no leader"),
                    );
                }
            }
        }
        let access = Access::new(Config::new(members[0].client_urls.clone())).unwrap();
        let (mut call, _) = call("compare folder m1 --restart --wait=0s");
        wait_for_the_others(&mut call, &access, "m1", false).await.unwrap().is_none()
    }

    #[tokio::test]
    async fn a_needed_member_may_restart_only_if_no_member_has_a_leader() {
        assert!(!may_restart([1, 1, 0]).await);
        assert!(may_restart([0, 0, 0]).await);
    }
}
