//! Turns facts into findings.

mod causes;
mod certificates;
mod members;
mod migration;
mod other_clusters;
mod rejections;
mod revisions;
mod settings;
mod space;
mod speed;
mod stops;
#[cfg(test)]
mod tests;

use crate::{Cluster, Finding, Member, Observation, Report, Thresholds, Verdict};
use api::quoratepb::FactsResponse;

/// The worst first, and causes before their effects.
const CHECKS: [fn(&mut Checks<'_>); 42] = [
    settings::folder,
    settings::shared_backup,
    other_clusters::strays,
    other_clusters::foreign_peers,
    other_clusters::ignored_members,
    members::quorum,
    migration::member_lists,
    members::damage,
    space::quota,
    space::disk,
    settings::clocks,
    members::absent,
    rejections::members,
    speed::disks,
    speed::links,
    members::stalled,
    certificates::of_members,
    certificates::old_key,
    certificates::cluster_key,
    certificates::of_clients,
    members::connections,
    members::client_ports,
    rejections::limits,
    rejections::freezes,
    settings::authentication,
    settings::earlier_backup,
    settings::lost_writes,
    revisions::missing_raise,
    revisions::rejected_clock,
    settings::backup,
    settings::backup_key,
    migration::v2_keys,
    migration::learners,
    settings::unknown_keys,
    settings::differences,
    speed::clients,
    speed::elections,
    speed::handovers,
    space::compaction,
    settings::open_ports,
    certificates::shared_authority,
    space::old_copies,
];

struct Checks<'a> {
    cluster: &'a Cluster,
    thresholds: &'a Thresholds,
    findings: Vec<Finding>,
}

impl Checks<'_> {
    fn add(
        &mut self,
        check: &'static str,
        is_problem: bool,
        text: impl Into<String>,
    ) -> &mut Finding {
        self.findings.push_mut(Finding {
            is_problem,
            check,
            text: text.into(),
            ..Finding::default()
        })
    }

    fn problem(&mut self, check: &'static str, text: impl Into<String>) -> &mut Finding {
        self.add(check, true, text)
    }

    fn advice(&mut self, check: &'static str, text: impl Into<String>) -> &mut Finding {
        self.add(check, false, text)
    }
}

impl Finding {
    fn evidence(&mut self, text: impl Into<String>) -> &mut Self {
        self.evidence = text.into();
        self
    }

    fn remedy(&mut self, text: impl Into<String>) -> &mut Self {
        self.remedy = text.into();
        self
    }

    fn links(&mut self, links: impl IntoIterator<Item = [u64; 2]>) -> &mut Self {
        self.links.extend(links);
        self
    }

    fn command(&mut self, arguments: impl Into<String>) {
        self.command = arguments.into();
    }
}

impl Cluster {
    /// Runs all checks.
    #[must_use]
    pub fn report(&self, thresholds: &Thresholds) -> Report {
        let mut checks = Checks { cluster: self, thresholds, findings: Vec::new() };
        CHECKS.iter().for_each(|check| check(&mut checks));
        let mut findings = checks.findings;
        findings.sort_by_key(|finding| !finding.is_problem);

        let causes = self.causes(&findings);

        let running = Vec::from_iter(self.voters().filter(|member| self.is_running(member)));
        let connected = running
            .iter()
            .filter(|member| !self.is_cut_off(member) && !member.has_deleted_log())
            .count();
        let tolerated_failures = self.tolerated_failures();
        let (verdict, mut summary) =
            match causes.iter().filter(|finding| finding.is_problem).count() {
                0 if !self.folder_differences.is_empty() => (
                    Verdict::DiffersFromFolder,
                    "The cluster has no known problem, but differs from its folder.".to_owned(),
                ),
                0 if self.voters().all(Member::is_fully_examined) => {
                    (Verdict::Well, "The cluster is well.".to_owned())
                }
                0 => (
                    Verdict::PartlyExamined,
                    "The cluster is partly examined, and has no known problem.".to_owned(),
                ),
                1 => (Verdict::Problems, "The cluster has 1 problem.".to_owned()),
                count => (Verdict::Problems, format!("The cluster has {count} problems.")),
            };
        if !self.members.is_empty() {
            summary += &format!(
                " {connected} of {} voting members run{}. Further failures tolerated: {tolerated_failures}.",
                self.voters().count(),
                if connected < running.len() { " and are connected" } else { "" }
            );
        }
        Report { verdict, summary, tolerated_failures, findings, causes }
    }

    /// Returns the remedy that fits the way in which the cluster was set up.
    fn if_prepared<T>(&self, prepared: T, other: T) -> T {
        if self.facts().any(|(_, _, facts)| facts.is_prepared) { prepared } else { other }
    }

    /// Names a setting of the members, and the place to change it.
    fn setting(&self, name: &str) -> String {
        self.if_prepared(
            format!(
                "`{}` in cluster.yml (`quorateutl prepare <folder>` and `quoratectl deploy <folder>` apply it)",
                name.replace('=', ": ")
            ),
            format!("--{name}"),
        )
    }

    fn observed(&self) -> impl Iterator<Item = (&Member, &Observation)> {
        self.members.iter().filter_map(|member| Some((member, member.observation.as_ref().ok()?)))
    }

    pub(crate) fn facts(&self) -> impl Iterator<Item = (&Member, &Observation, &FactsResponse)> {
        self.observed().filter_map(|(member, found)| Some((member, found, found.facts.as_ref()?)))
    }
}

/// The remedy's last step if a figure is derived from the metrics.
const SINCE_START: &str = " The metrics cover all time since a member's start, so this finding can last until its restart.";

fn join(texts: impl IntoIterator<Item = String>) -> String {
    Vec::from_iter(texts).join(", ")
}

#[allow(clippy::cast_possible_truncation, reason = "the text is rounded")]
fn size(bytes: f64) -> String {
    bytesize::ByteSize(bytes as u64).display().si().to_string()
}

fn duration(seconds: f64) -> String {
    let units = [("days", 86_400.0), ("hours", 3600.0), ("minutes", 60.0), ("s", 1.0)];
    let (unit, length) =
        units.into_iter().find(|(_, length)| seconds >= 2.0 * length).unwrap_or(("ms", 0.001));
    format!("{:.0} {unit}", seconds / length)
}
