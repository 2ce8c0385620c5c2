//! Waits until members serve, and notices those that never will.

use super::remote::{Activity, Remote, Status};
use crate::{Call, Exit};
use std::time::Duration;
use tokio::time::{Instant, sleep};

const POLL_PERIOD: Duration = Duration::from_millis(250);
const REPORT_PERIOD: Duration = Duration::from_secs(20);

/// A member has failed if it has no process at two times that are this far apart. That is longer than the pause of the
/// unit, so a member may exit once, as after a repair.
const FAILURE_SPAN: Duration = Duration::from_secs(4);

/// A member may wait for a restore this long, because it continues if a peer turns out to have the cluster.
const RESTORE_PATIENCE: Duration = Duration::from_secs(10);

#[derive(Debug, PartialEq, Eq)]
enum Progress {
    Serves,
    Starts,
    Failed(&'static str),
}

/// The observations of one member. Times count from the start of the wait.
#[derive(Default)]
struct Watch {
    first_without_process: Option<Duration>,
    waits_for_restore_since: Option<Duration>,
}

impl Watch {
    fn judge(&mut self, status: Status, replaced: Option<u32>, now: Duration) -> Progress {
        let is_new_process = status.is_active && replaced != Some(status.process);
        let serves = match status.activity {
            Activity::Serving(_) => replaced.is_none() || is_new_process,
            Activity::Unexamined => is_new_process,
            _ => false,
        };
        if serves {
            return Progress::Serves;
        }
        self.waits_for_restore_since =
            status.waits_for_restore.then(|| self.waits_for_restore_since.unwrap_or(now));
        if self.waits_for_restore_since.is_some_and(|since| now - since >= RESTORE_PATIENCE) {
            return Progress::Failed("waits for a restore, or cannot read its backup");
        }
        if status.process == 0
            && now - *self.first_without_process.get_or_insert(now) >= FAILURE_SPAN
        {
            return Progress::Failed("has exited");
        }
        Progress::Starts
    }
}

/// The member that does not serve, and the report on it.
pub(super) struct Failure {
    pub index: usize,
    pub text: String,
    /// Whether no member serves, although one with data runs.
    pub lacks_quorum: bool,
}

/// Waits until the members at `indexes` serve. Returns those that cannot, because too few of the others run.
pub(super) async fn wait(
    call: &mut Call,
    remotes: &mut [Remote<'_>],
    indexes: &[usize],
) -> Result<Result<Vec<usize>, Failure>, Exit> {
    let mut pending = Vec::from_iter(indexes.iter().map(|index| (*index, Watch::default())));
    let started = Instant::now();
    let mut next_report = Duration::from_secs(1);
    loop {
        let mut remaining = Vec::new();
        for (index, mut watch) in pending {
            let remote = &mut remotes[index];
            let status = remote.status().await?;
            let reason = match watch.judge(status, remote.replaced_process, started.elapsed()) {
                Progress::Serves => {
                    if remote.replaced_process.take().is_some() {
                        call.io.print(format!("{} serves.\n", remote.host.name))?;
                    }
                    continue;
                }
                Progress::Starts => {
                    remaining.push((index, watch));
                    continue;
                }
                Progress::Failed(reason) => reason,
            };
            return Ok(Err(failure(remotes, index, reason).await));
        }
        pending = remaining;
        let waiting = Vec::from_iter(pending.iter().map(|(index, _)| *index));
        let Some(&first) = waiting.first() else { return Ok(Ok(waiting)) };
        // By now, a member with an invalid setting has failed.
        if started.elapsed() > FAILURE_SPAN && lack_peers(remotes, indexes).await {
            return Ok(Ok(waiting));
        }
        let limit = call.duration("start-timeout");
        if started.elapsed() >= limit {
            let reason = format!("does not serve after {}", go::format_duration(limit));
            return Ok(Err(failure(remotes, first, &reason).await));
        }
        if started.elapsed() >= next_report {
            let names = Vec::from_iter(waiting.iter().map(|index| &*remotes[*index].host.name));
            let mut text = format!("Waiting for {}.\n", names.join(", "));
            if next_report > REPORT_PERIOD {
                let name = remotes[first].host.name.clone();
                let log = remotes[first].log().await;
                text.extend(log.lines().last().map(|line| format!("  {name}:{line}\n")));
            }
            call.io.print(text)?;
            next_report += REPORT_PERIOD;
        }
        sleep(POLL_PERIOD).await;
    }
}

async fn failure(remotes: &mut [Remote<'_>], index: usize, reason: &str) -> Failure {
    let log = remotes[index].log().await;
    let activities = activities(remotes).await;
    let lacks_quorum = activities.contains(&Activity::Unready)
        && !activities.iter().any(|activity| activity.may_serve());
    let name = &remotes[index].host.name;
    Failure { index, text: format!("{name} {reason}. The end of its log:\n{log}"), lacks_quorum }
}

async fn activities(remotes: &mut [Remote<'_>]) -> Vec<Activity> {
    let mut all = Vec::new();
    for remote in remotes {
        all.push(remote.activity().await);
    }
    all
}

/// Returns true if the members at `indexes` run, but cannot serve before further members start.
async fn lack_peers(remotes: &mut [Remote<'_>], indexes: &[usize]) -> bool {
    if indexes.len() == remotes.len() {
        return false;
    }
    let activities = activities(remotes).await;
    let is_absent = |activity: &Activity| matches!(activity, Activity::Stopped | Activity::Unknown);
    let absent = activities.iter().filter(|activity| is_absent(activity)).count();
    // Members without data need all others to create a cluster. Members with data need a majority.
    let tolerated = match activities.contains(&Activity::Unready) {
        true => (activities.len() - 1) / 2,
        false => 0,
    };
    absent > tolerated
        && !activities.iter().any(|activity| activity.may_serve())
        && indexes.iter().all(|index| !is_absent(&activities[*index]))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn running(process: u32, activity: Activity) -> Status {
        Status { activity, process, is_active: activity.may_serve(), ..Status::default() }
    }

    #[test]
    fn only_the_new_process_ends_the_wait_after_a_restart() {
        let judge = |status| Watch::default().judge(status, Some(7), Duration::ZERO);
        assert_eq!(judge(running(7, Activity::Serving(3))), Progress::Starts);
        assert_eq!(judge(running(8, Activity::Unready)), Progress::Starts);
        assert_eq!(judge(running(8, Activity::Serving(3))), Progress::Serves);
        assert_eq!(judge(running(8, Activity::Unexamined)), Progress::Serves);
        let not_ready = Status { is_active: false, ..running(8, Activity::Unexamined) };
        assert_eq!(judge(not_ready), Progress::Starts);
    }

    #[test]
    fn a_member_may_exit_once_but_not_again_and_again() {
        let mut watch = Watch::default();
        let mut judge =
            |status, seconds| watch.judge(status, Some(7), Duration::from_secs(seconds));
        assert_eq!(judge(running(0, Activity::Stopped), 1), Progress::Starts);
        assert_eq!(judge(running(0, Activity::Stopped), 3), Progress::Starts);
        assert_eq!(judge(running(8, Activity::Waiting), 9), Progress::Starts);
        assert_eq!(judge(running(0, Activity::Stopped), 10), Progress::Failed("has exited"));
    }
}
