//! [`Restart`]: decides whether a member may restart now.
//!
//! A silent client port does not show that a member is stopped. The evidence comes from the members that respond, and
//! from the hosts through ssh. A member that is stopped may always start.

use super::remote::{Activity, Remote};
use crate::key_text::message_text;
use crate::{Call, Exit};
use doctor::{Access, Cluster};
use std::time::Duration;
use tokio::time::{Instant, sleep};

const POLL_PERIOD: Duration = Duration::from_millis(300);

pub(super) struct Restart<'a, 'folder> {
    /// All hosts of the folder.
    pub remotes: &'a mut [Remote<'folder>],
    /// The place of the member's host.
    pub index: usize,
    /// The way to a member that responds.
    pub access: Option<Access>,
    /// The time from which `--wait` counts.
    pub started: Instant,
}

/// The state of the cluster at one moment.
struct Survey {
    own: Activity,
    /// The reason why the quorum needs this member.
    need: Option<String>,
    /// Whether the cluster has too few members to continue without one.
    is_small: bool,
    /// Whether the cluster has no service to lose.
    is_down: bool,
    /// Whether an election or an overload could also explain `is_down`.
    may_be_transient: bool,
}

#[derive(Debug, PartialEq, Eq)]
enum Verdict {
    Permitted,
    /// Permitted, because the cluster is too small for a restart without an interruption.
    Interrupts,
    /// Permitted if it lasts, because it can be an election or an overload.
    Leaderless,
    Refused(String),
}

impl Restart<'_, '_> {
    /// Returns the state of the member when it may restart, or the reason why it may not after `--wait`.
    pub(super) async fn wait_for_the_others(
        &mut self,
        call: &mut Call,
    ) -> Result<Result<Activity, String>, Exit> {
        let mut has_reported = false;
        loop {
            let survey = self.survey().await?;
            let is_late = self.started.elapsed() >= call.duration("wait");
            match survey.verdict() {
                Verdict::Permitted => return Ok(Ok(survey.own)),
                Verdict::Interrupts => {
                    call.io.print_error(
                        "Warning: with fewer than three members, a restart interrupts the service.",
                    );
                    return Ok(Ok(survey.own));
                }
                Verdict::Leaderless if is_late => return Ok(Ok(survey.own)),
                Verdict::Refused(reason) if is_late => return Ok(Err(reason)),
                Verdict::Leaderless | Verdict::Refused(_) => {}
            }
            if !std::mem::replace(&mut has_reported, true) {
                let name = &self.remotes[self.index].host.name;
                call.io
                    .print(format!("Waiting until the other members can do without {name}.\n"))?;
            }
            sleep(POLL_PERIOD).await;
        }
    }

    async fn survey(&mut self) -> Result<Survey, Exit> {
        let name = &self.remotes[self.index].host.name;
        let own = self.remotes[self.index].status().await?.activity;
        if let Some(access) = &self.access {
            let cluster = doctor::examine(access, <_>::default()).await?;
            return Ok(Survey::of_members(name, own, &cluster, self.remotes.len()));
        }
        let mut others = Vec::new();
        for remote in self.remotes.iter_mut().filter(|remote| remote.host.name != *name) {
            others.push((remote.host.name.as_str(), remote.activity().await));
        }
        Ok(Survey::of_hosts(name, own, &others))
    }
}

impl Survey {
    /// The members that respond relay the facts of the others. `on_host` is the state that ssh shows.
    fn of_members(name: &str, on_host: Activity, cluster: &Cluster, hosts: usize) -> Self {
        let member = cluster.members.iter().find(|member| member.info.name == name);
        let observed = || cluster.members.iter().flat_map(|member| &member.observation);
        let own = match member.map(|member| &member.observation) {
            Some(Ok(found)) if found.status.leader == 0 => Activity::Unready,
            Some(Ok(_)) => Activity::Serving(cluster.members.len()),
            _ => on_host,
        };
        let need = match cluster.can_stop(name) {
            Ok((false, reason)) => Some(message_text(&reason)),
            // A member that the cluster does not know has no vote.
            Ok((true, _)) | Err(_) => None,
        };
        Self {
            own,
            need,
            is_small: cluster.members.len().max(hosts) < 3 && !cluster.has_deleted_log(),
            is_down: observed().next().is_some()
                && observed().all(|found| found.status.leader == 0)
                && !own.may_serve()
                && !cluster.has_deleted_log(),
            may_be_transient: own == Activity::Unready,
        }
    }

    fn of_hosts(name: &str, own: Activity, others: &[(&str, Activity)]) -> Self {
        let all = || others.iter().map(|(_, activity)| *activity).chain([own]);
        // The folder can list members that have not joined yet, and lack some that are not removed yet.
        let sizes = all().filter_map(|activity| match activity {
            Activity::Serving(size) if size > 0 => Some(size),
            _ => None,
        });
        let size = sizes.max().unwrap_or(others.len() + 1);
        let (serving, absent): (Vec<&(&str, Activity)>, Vec<_>) =
            others.iter().partition(|(_, activity)| matches!(activity, Activity::Serving(_)));
        let majority = size / 2 + 1;
        let need = (serving.len() < majority).then(|| {
            let reasons = absent.iter().map(|(name, other)| format!(" {name} {}.", other.describe()));
            format!(
                "Do not stop {name} now: the quorum needs {majority}, and {} of the other members are ready.{}",
                serving.len(),
                String::from_iter(reasons)
            )
        });
        let runs = |activity| matches!(activity, Activity::Unready | Activity::Waiting);
        Self {
            own,
            need,
            is_small: size.max(others.len() + 1) < 3,
            is_down: !all().any(Activity::may_serve),
            may_be_transient: own == Activity::Unready
                || others.iter().any(|(_, other)| runs(*other)),
        }
    }

    fn verdict(&self) -> Verdict {
        match &self.need {
            None => Verdict::Permitted,
            Some(_) if self.own == Activity::Stopped => Verdict::Permitted,
            Some(_) if self.is_down && !self.may_be_transient => Verdict::Permitted,
            Some(_) if self.is_small => Verdict::Interrupts,
            Some(_) if self.is_down => Verdict::Leaderless,
            Some(reason) => Verdict::Refused(reason.clone()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use api::etcdserverpb::{Member, MemberListResponse, ResponseHeader, StatusResponse};
    use client::Config;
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
        let cluster = doctor::examine(&access, <_>::default()).await.unwrap();
        let survey = Survey::of_members("m1", Activity::Unexamined, &cluster, 3);
        !matches!(survey.verdict(), Verdict::Refused(_))
    }

    #[tokio::test]
    async fn a_needed_member_may_restart_only_if_no_member_has_a_leader() {
        assert!(!may_restart([1, 1, 0]).await);
        assert!(!may_restart([0, 2, 0]).await);
        assert!(may_restart([0, 0, 0]).await);
    }

    /// Returns the verdict for `m1`. Each character is a host, and a digit is a member that serves in a cluster of that size.
    fn verdict(states: &str) -> Verdict {
        let activities = Vec::from_iter(states.chars().map(|state| match state {
            'u' => Activity::Unready,
            'w' => Activity::Waiting,
            'x' => Activity::Unexamined,
            '-' => Activity::Stopped,
            '?' => Activity::Unknown,
            size => Activity::Serving(size.to_string().parse().unwrap()),
        }));
        let others = Vec::from_iter(activities[1..].iter().map(|activity| ("other", *activity)));
        Survey::of_hosts("m1", activities[0], &others).verdict()
    }

    #[test]
    fn the_hosts_must_show_a_quorum_without_the_member() {
        for states in ["333", "4444", "5555-", "333--", "u33", "w1-", "-3-", "-xx", "w--", "???"] {
            assert_eq!(verdict(states), Verdict::Permitted, "{states}");
        }
        for states in
            ["33-", "33?", "33u", "444-", "555--", "555", "w3-", "?3-", "xxx", "ux-", "33"]
        {
            assert!(matches!(verdict(states), Verdict::Refused(_)), "{states}");
        }
        assert_eq!(verdict("1"), Verdict::Interrupts);
        assert_eq!(verdict("22"), Verdict::Interrupts);
        assert_eq!(verdict("uu-"), Verdict::Leaderless);
        assert_eq!(verdict("www"), Verdict::Leaderless);
    }
}
