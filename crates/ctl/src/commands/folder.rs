//! `compare`: compares the folder of `quorateutl prepare` with its hosts, and guards each copy and restart.

mod records;
mod restart;
mod ssh;

use crate::backups::reject_flags;
use crate::key_text::message_text;
use crate::{Call, Exit, path};
use client::{Config, Tls};
use doctor::folder::{ADMIN, Comparison, Difference, Folder, Host, Journal, Kind, State, VARIABLE};
use doctor::{Access, Cluster};
use records::Records;
use restart::Restart;
use ssh::{Activity, Ssh};
use std::path::Path;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// A member reads a new key within this time.
const RELOAD_TIME: Duration = Duration::from_millis(1500);

/// The place of the command in a printed line.
#[derive(Clone, Copy, PartialEq)]
enum Step {
    /// Before the copy to a member that is probably stopped.
    Start,
    /// Before the copy to a member that probably serves.
    Change,
    /// After the restart.
    Done,
}

impl Step {
    fn of(call: &Call) -> Result<Option<Self>, Exit> {
        let parse = |text| match text {
            "start" => Ok(Self::Start),
            "change" => Ok(Self::Change),
            "done" => Ok(Self::Done),
            _ => Err(Exit::bad_args("--step must be start, change or done")),
        };
        call.optional_text("step")?.map(parse).transpose()
    }

    /// Returns true if `systemctl restart` must wait until the member is ready. Without a quorum, it would wait forever.
    fn waits_for(self, member: Activity) -> bool {
        match member {
            Activity::Serving(_) | Activity::Unexamined => true,
            Activity::Unready | Activity::Waiting | Activity::Stopped => false,
            Activity::Unknown => self == Self::Change,
        }
    }
}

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
    let step = Step::of(call)?;
    let folder = Folder::read(&dir, member.is_some()).map_err(Exit::error)?;
    let of_flags = call.prepare_config()?;
    let accesses = accesses(call, &dir, of_flags)?;
    let Some(member) = member else {
        reject_flags(call, &["restart", "only-waiting", "step", "force"], "requires a member")?;
        return report(call, &folder, &accesses).await;
    };
    let pair = |host: &Host| format!("{}={}", host.name, host.address);
    let host = folder.hosts.iter().find(|host| host.name == member || pair(host) == member).ok_or_else(|| {
        let members = Vec::from_iter(folder.hosts.iter().map(pair)).join(" ");
        Exit::error(format!("the folder has no member {member:?}, but {members}: run `quorateutl prepare` for the present lines"))
    })?;
    let records = Records::new(&dir);
    if step == Some(Step::Done) {
        return records.finish(&host.name);
    }
    let activity = match call.switch("force") {
        true => Activity::Unknown,
        false => guard(call, &dir, &folder, host, &accesses).await?,
    };
    if let Some(step) = step {
        records.begin(&host.name, step.waits_for(activity))?;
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

/// Fails if the copy or the restart would do harm. Returns the state of the member, if it was examined for a restart.
async fn guard(
    call: &mut Call,
    dir: &Path,
    folder: &Folder,
    host: &Host,
    accesses: &[Config],
) -> Result<Activity, Exit> {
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
    let reasons = obstacles(&comparison);
    if !reasons.is_empty() {
        return Err(refuse(reasons));
    }
    let is_only_for_waiting = call.switch("only-waiting");
    let has_joined = |call: &mut Call| {
        call.io.print(format!("{name} has joined its cluster, and needs no restart.\n"))?;
        Err(Exit::silent(1))
    };
    if is_only_for_waiting && !comparison.has_not_started(&host.url) {
        return has_joined(call);
    }
    let unreachable = comparison
        .is_unknown(&host.url)
        .then(|| format!("{} cannot be reached from here, so nothing was compared.", host.url));
    if let Some(reason) = &unreachable {
        call.io.print_error(&format!("Warning: {reason}"));
    }
    if !is_only_for_waiting && !call.switch("restart") {
        return Ok(Activity::Unknown);
    }

    let is_in_line = call.is_set("step");
    let others = Vec::from_iter(folder.hosts.iter().filter(|other| other.name != *name));
    let records = Records::new(dir);
    let earlier =
        others.iter().filter_map(|other| Some((other.name.as_str(), records.get(&other.name)?)));
    let witness = comparison.witness(&host.url);
    let mut restart = Restart {
        host,
        earlier: if is_in_line { earlier.collect() } else { Vec::new() },
        others,
        access: witness.map(|running| Access::new(running.access.clone())).transpose()?,
        ssh: Ssh::new(is_in_line),
        is_waiting: matches!(comparison.state(&host.url), State::Waiting),
        started: Instant::now(),
    };
    let survey = restart.survey(call).await?;
    match survey.own {
        Activity::Serving(_) | Activity::Unready if is_only_for_waiting => has_joined(call),
        // These restarts do not wait, so all members could stop at once.
        Activity::Unknown if is_only_for_waiting && unreachable.is_some() => {
            Err(refuse("If the member serves, it needs no restart.\n".to_owned()))
        }
        Activity::Serving(_) | Activity::Unready
            if witness.is_none() && awaits_recovery(dir, folder, host) =>
        {
            Err(refuse(format!(
                "{name} runs, and no line has copied this folder's last recovery yet. To replace the data, stop all members first.\n"
            )))
        }
        _ => {
            restart.wait_for_the_others(call, survey).await?.map_err(|reason| refuse(reason + "\n"))
        }
    }
}

/// Returns true if the copy is the first one of a recovery. A rebuilt folder lacks the journal, so a snapshot must remain too.
fn awaits_recovery(dir: &Path, folder: &Folder, host: &Host) -> bool {
    folder.recovery.as_ref().is_some_and(|recovery| {
        !folder.journal.has(Journal::COPIED, recovery)
            && dir.join(&host.name).join(format!("{recovery}.db")).exists()
    })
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
