//! [`Restart`]: decides whether a member may restart now.
//!
//! A silent client port does not show that a member is stopped. The evidence comes from the members that respond, and
//! from the hosts through ssh. A member that is stopped may always start.

use super::records::Record;
use super::ssh::{Activity, Ssh};
use crate::key_text::message_text;
use crate::{Call, Exit};
use doctor::folder::Host;
use doctor::{Access, Cluster};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// After `systemctl restart` has begun, the old process can still respond for a moment.
const STOP_TIME: Duration = Duration::from_millis(1500);

pub(super) struct Restart<'a> {
    pub host: &'a Host,
    pub others: Vec<&'a Host>,
    /// The way to a member that responds.
    pub access: Option<Access>,
    pub ssh: Ssh,
    /// Whether the client port accepts connections, but sends nothing.
    pub is_waiting: bool,
    /// The other members that earlier lines have restarted.
    pub earlier: Vec<(&'a str, Record)>,
    /// The time from which `--wait` counts.
    pub started: Instant,
}

/// The state of the cluster at one moment.
pub(super) struct Survey {
    pub own: Activity,
    /// The names of the members that serve.
    serving: Vec<String>,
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

impl Restart<'_> {
    pub(super) async fn survey(&mut self, call: &mut Call) -> Result<Survey, Exit> {
        let survey = match &self.access {
            Some(access) => {
                let cluster = doctor::examine(access, <_>::default()).await?;
                self.ask_members(&cluster).await
            }
            None => self.ask_hosts().await,
        };
        for warning in self.ssh.warnings.drain(..) {
            call.io.print_error(&format!("Warning: {}", message_text(&warning)));
        }
        Ok(survey)
    }

    /// Returns the state of the member when it may restart, or the reason why it may not after `--wait`.
    pub(super) async fn wait_for_the_others(
        &mut self,
        call: &mut Call,
        mut survey: Survey,
    ) -> Result<Result<Activity, String>, Exit> {
        if !self.earlier.is_empty() && !matches!(survey.own, Activity::Stopped | Activity::Waiting)
        {
            sleep(STOP_TIME).await;
            survey = self.survey(call).await?;
        }
        let mut has_reported = false;
        loop {
            let is_late = self.started.elapsed() >= call.duration("wait");
            match survey.verdict(&self.earlier) {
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
                let name = &self.host.name;
                call.io.print_error(&format!(
                    "Waiting until the other members can do without {name}."
                ));
            }
            // Each survey through ssh logs in at all hosts.
            sleep(Duration::from_millis(if self.access.is_some() { 300 } else { 2000 })).await;
            survey = self.survey(call).await?;
        }
    }

    async fn probe_own(&mut self) -> Activity {
        match self.ssh.probe(self.host).await {
            Activity::Unknown | Activity::Unexamined if self.is_waiting => Activity::Waiting,
            activity => activity,
        }
    }

    /// The members that respond relay the facts of the others.
    async fn ask_members(&mut self, cluster: &Cluster) -> Survey {
        let name = &self.host.name;
        let member = cluster.members.iter().find(|member| member.info.name == *name);
        let observed = || cluster.members.iter().flat_map(|member| &member.observation);
        let own = match member.map(|member| &member.observation) {
            Some(Ok(found)) if found.status.leader == 0 => Activity::Unready,
            Some(Ok(_)) => Activity::Serving(cluster.members.len()),
            _ => {
                let facts = Vec::from_iter(observed().flat_map(|found| &found.facts));
                let mut links = facts.iter().flat_map(|facts| &facts.links);
                let is_connected =
                    member.is_some_and(|member| links.any(|link| link.member == member.info.id));
                match self.probe_own().await {
                    Activity::Unknown if is_connected => Activity::Unready,
                    Activity::Unknown if !facts.is_empty() => Activity::Stopped,
                    activity => activity,
                }
            }
        };
        let serving = cluster.members.iter().filter(|member| {
            member.observation.as_ref().is_ok_and(|found| found.status.leader != 0)
        });
        let need = match cluster.can_stop(name) {
            Ok((false, reason)) => Some(message_text(&reason)),
            // A member that the cluster does not know has no vote.
            Ok((true, _)) | Err(_) => None,
        };
        Survey {
            own,
            serving: serving.map(|member| member.info.name.clone()).collect(),
            need,
            is_small: self.is_small(cluster.members.len()) && !cluster.has_deleted_log(),
            is_down: observed().next().is_some()
                && observed().all(|found| found.status.leader == 0)
                && !may_serve(own)
                && !cluster.has_deleted_log(),
            may_be_transient: own == Activity::Unready,
        }
    }

    async fn ask_hosts(&mut self) -> Survey {
        let own = self.probe_own().await;
        let mut others = Vec::new();
        if own != Activity::Stopped {
            for host in &self.others {
                others.push((host.name.as_str(), self.ssh.probe(host).await));
            }
        }
        self.of_activities(own, &others)
    }

    fn of_activities(&self, own: Activity, others: &[(&str, Activity)]) -> Survey {
        let all = || others.iter().map(|(_, activity)| *activity).chain([own]);
        // The folder can list members that have not joined yet, and lack some that are not removed yet.
        let sizes = all().filter_map(|activity| match activity {
            Activity::Serving(size) if size > 0 => Some(size),
            _ => None,
        });
        let size = sizes.max().unwrap_or(others.len() + 1);
        let serving =
            others.iter().filter(|(_, activity)| matches!(activity, Activity::Serving(_)));
        let serving = Vec::from_iter(serving.map(|(name, _)| (*name).to_owned()));
        let majority = size / 2 + 1;
        let need = (serving.len() < majority).then(|| {
            let reasons = others.iter().filter_map(|(name, activity)| {
                let reason = match activity {
                    Activity::Serving(_) => return None,
                    Activity::Unready | Activity::Waiting => "does not serve",
                    Activity::Unexamined => "runs, but has no metrics port without TLS that shows whether it serves",
                    Activity::Stopped => "is stopped",
                    Activity::Unknown => "cannot be examined through ssh",
                };
                Some(format!(" {name} {reason}."))
            });
            format!(
                "Do not stop {} now: the quorum needs {majority}, and {} of the other members are ready.{}",
                self.host.name,
                serving.len(),
                String::from_iter(reasons)
            )
        });
        let runs = |activity| matches!(activity, Activity::Unready | Activity::Waiting);
        Survey {
            own,
            serving,
            need,
            is_small: self.is_small(size),
            is_down: !all().any(may_serve),
            may_be_transient: own == Activity::Unready
                || others.iter().any(|(_, other)| runs(*other)),
        }
    }

    fn is_small(&self, size: usize) -> bool {
        size.max(self.others.len() + 1) < 3
    }
}

fn may_serve(activity: Activity) -> bool {
    matches!(activity, Activity::Serving(_) | Activity::Unexamined)
}

impl Survey {
    fn verdict(&self, earlier: &[(&str, Record)]) -> Verdict {
        let has_failed = |(name, record): &&(&str, Record)| {
            // In a cluster that is down, a started member cannot serve before further lines have run.
            let is_expected = match record {
                Record::Unfinished => self.own != Activity::Waiting,
                Record::Started => may_serve(self.own),
            };
            is_expected && self.serving.iter().all(|serving| serving != name)
        };
        if self.own == Activity::Stopped {
            return Verdict::Permitted;
        }
        if let Some((name, _)) = earlier.iter().find(has_failed) {
            return Verdict::Refused(format!(
                "An earlier line was to restart {name}, and {name} is not known to serve. See `journalctl -u quorate` on its host, and repeat its line.\n\
                 To correct a setting, or to continue without {name}, run `quorateutl prepare` again."
            ));
        }
        match &self.need {
            None => Verdict::Permitted,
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
    use crate::testing::call;
    use api::etcdserverpb::{Member, MemberListResponse, ResponseHeader, StatusResponse};
    use client::Config;
    use fake_server::{FakeServer, Outcome};

    fn hosts(count: usize) -> Vec<Host> {
        let host = |number| {
            let mut host = Host::default();
            host.name = format!("m{number}");
            host
        };
        (1..=count).map(host).collect()
    }

    fn restart_of_first(hosts: &[Host], access: Option<Access>) -> Restart<'_> {
        Restart {
            host: &hosts[0],
            others: hosts[1..].iter().collect(),
            access,
            ssh: Ssh::new(false),
            is_waiting: false,
            earlier: Vec::new(),
            started: Instant::now(),
        }
    }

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
        let hosts = hosts(3);
        let mut restart = restart_of_first(&hosts, Some(access));
        let survey = restart.survey(&mut call).await.unwrap();
        restart.wait_for_the_others(&mut call, survey).await.unwrap().is_ok()
    }

    #[tokio::test]
    async fn a_needed_member_may_restart_only_if_no_member_has_a_leader() {
        assert!(!may_restart([1, 1, 0]).await);
        assert!(!may_restart([0, 2, 0]).await);
        assert!(may_restart([0, 0, 0]).await);
    }

    /// Returns the verdict for `m1`. Each character is a host, and a digit is a member that serves in a cluster of that size.
    fn verdict(states: &str, record_of_m2: Option<Record>) -> Verdict {
        let activities = Vec::from_iter(states.chars().map(|state| match state {
            'u' => Activity::Unready,
            'w' => Activity::Waiting,
            'x' => Activity::Unexamined,
            '-' => Activity::Stopped,
            '?' => Activity::Unknown,
            size => Activity::Serving(size.to_string().parse().unwrap()),
        }));
        let hosts = hosts(states.len());
        let named = Vec::from_iter(hosts.iter().map(|host| &*host.name).zip(activities));
        let survey = restart_of_first(&hosts, None).of_activities(named[0].1, &named[1..]);
        survey.verdict(&Vec::from_iter(record_of_m2.map(|record| ("m2", record))))
    }

    #[test]
    fn the_hosts_must_show_a_quorum_without_the_member() {
        for states in ["333", "4444", "5555-", "333--", "u33", "w1-", "-3-", "-xx", "w--", "???"] {
            assert_eq!(verdict(states, None), Verdict::Permitted, "{states}");
        }
        for states in
            ["33-", "33?", "33u", "444-", "555--", "555", "w3-", "?3-", "xxx", "ux-", "33"]
        {
            assert!(matches!(verdict(states, None), Verdict::Refused(_)), "{states}");
        }
        assert_eq!(verdict("1", None), Verdict::Interrupts);
        assert_eq!(verdict("22", None), Verdict::Interrupts);
        assert_eq!(verdict("uu-", None), Verdict::Leaderless);
        assert_eq!(verdict("www", None), Verdict::Leaderless);
    }

    #[test]
    fn a_failed_restart_stops_no_further_member_and_prevents_no_start() {
        let is_refused =
            |states, record| matches!(verdict(states, Some(record)), Verdict::Refused(_));
        for (states, after_unfinished, after_started) in [
            ("5-555", true, true),
            ("55555", false, false),
            ("u-", true, false),
            ("uu---", true, false),
            ("???", true, false),
            ("--555", false, false),
            ("w--", false, false),
        ] {
            assert_eq!(is_refused(states, Record::Unfinished), after_unfinished, "{states}");
            assert_eq!(is_refused(states, Record::Started), after_started, "{states}");
        }
    }
}
