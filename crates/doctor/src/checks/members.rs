//! The quorum, and members that are absent or damaged.

use super::{Checks, join};
use crate::{Cluster, Member};

const DAMAGE_PREFIX: &str = "damage in ";

const QUORUM_REMEDY: &str = "Start the stopped members on their data, and check the network between the peer ports. Only if their \
    data is lost for good, see \"Recover from a lost quorum\" in docs/backups.md.";

impl Member {
    fn damage(&self) -> Option<String> {
        let text = self
            .observation
            .as_ref()
            .map_or_else(String::clone, |found| found.status.errors.join("; "));
        Some(text[text.find(DAMAGE_PREFIX)?..].trim_end_matches("\")").to_owned())
    }

    pub(super) fn is_sound(&self) -> bool {
        self.observation.as_ref().is_ok_and(|found| found.is_serving) && self.damage().is_none()
    }
}

impl Cluster {
    pub(super) fn voters(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(|member| !member.info.is_learner)
    }

    pub(super) fn majority(&self) -> usize {
        self.voters().count() / 2 + 1
    }

    pub(super) fn is_running(&self, member: &Member) -> bool {
        member.observation.is_ok()
            || self
                .facts()
                .any(|(_, _, facts)| facts.links.iter().any(|link| link.member == member.info.id))
    }

    fn has_quorum(&self) -> bool {
        let has_majority =
            self.voters().filter(|member| self.is_running(member)).count() >= self.majority();
        self.observed()
            .any(|(_, found)| found.is_serving || (has_majority && found.status.leader != 0))
    }

    /// Returns whether the cluster keeps its quorum without a member, and the reason. Only proven members count.
    ///
    /// # Errors
    /// If `name` is not the name or id of exactly one member.
    pub fn can_stop(&self, name: &str) -> Result<(bool, String), String> {
        let named = Vec::from_iter(self.members.iter().filter(|member| {
            member.info.name == name || u64::from_str_radix(name, 16) == Ok(member.info.id)
        }));
        let member = match named[..] {
            _ if self.members.is_empty() => {
                return Ok((
                    false,
                    format!(
                        "Do not stop {name} now: the members are unknown ({}).",
                        self.failures.join("; ")
                    ),
                ));
            }
            [member] => member,
            _ => {
                return Err(format!(
                    "specify one of these names or ids: {}",
                    join(self.members.iter().map(|member| format!(
                        "{} ({:x})",
                        member.name(),
                        member.info.id
                    )))
                ));
            }
        };
        if member.info.is_learner {
            return Ok((true, format!("{name} can be stopped now: it has no vote.")));
        }
        let (ready, others): (Vec<_>, Vec<_>) = self
            .voters()
            .filter(|other| other.info.id != member.info.id)
            .partition(|other| other.is_sound());
        let counts = format!(
            "the quorum needs {}, and {} of the other members are ready",
            self.majority(),
            ready.len()
        );
        Ok(match ready.len() >= self.majority() {
            true => (true, format!("{name} can be stopped now: {counts}.")),
            false if others.is_empty() => {
                (false, format!("Do not stop {name} now: {counts}. Add members first."))
            }
            false => (
                false,
                format!(
                    "Do not stop {name} now: {counts}. Wait for {}.",
                    join(others.into_iter().map(Member::name))
                ),
            ),
        })
    }
}

pub(super) fn quorum(checks: &mut Checks<'_>) {
    let (cluster, voters) = (checks.cluster, checks.cluster.voters().count());
    let absent = cluster.voters().filter_map(|member| {
        Some(format!("{}: {}", member.name(), member.observation.as_ref().err()?))
    });
    let absent = Vec::from_iter(absent.chain(cluster.failures.clone())).join("; ");
    if cluster.observed().next().is_none() && !cluster.has_member_without_leader {
        checks
            .problem("unreachable", "No member responds.")
            .evidence(absent)
            .remedy("Start the members, or correct --endpoints, --user and the flags for TLS.");
    } else if !cluster.has_quorum() {
        checks
            .problem("quorum", "The cluster has no quorum, so it accepts no writes.")
            .evidence(if absent.is_empty() {
                "all members run, but none knows a leader".to_owned()
            } else {
                absent
            })
            .remedy(QUORUM_REMEDY);
    } else if voters < 3 || voters % 2 == 0 {
        checks
            .advice(
                "voters",
                if voters < 3 {
                    "The cluster stops if one member fails."
                } else {
                    "An even number of members tolerates no more failures than one less."
                },
            )
            .evidence(format!("voting members: {voters}"))
            .remedy("Run three or five: see \"Add a member\" in docs/running.md.");
    }
}

pub(super) fn damage(checks: &mut Checks<'_>) {
    let cluster = checks.cluster;
    for (member, damage) in
        cluster.members.iter().filter_map(|member| Some((member, member.damage()?)))
    {
        checks
            .problem("damage", format!("{} has damaged data.", member.name()))
            .evidence(&damage)
            .remedy(match damage.contains("--repair=off") {
                true => {
                    "Restart it without --repair=off: it then fetches the data from the other \
                     members."
                }
                false => {
                    "Keep the other members running, because it repairs itself from them. If \
                     this lasts, see docs/repairs.md."
                }
            });
    }
    let alarm = cluster
        .observed()
        .flat_map(|(_, found)| found.status.errors.clone())
        .find(|error| error.contains("CORRUPT"));
    let witness = cluster.facts().find(|(_, _, facts)| facts.differs_from_peers);
    if let Some(evidence) =
        alarm.or(witness.map(|(member, ..)| format!("{} has logged a difference", member.name())))
    {
        checks
            .problem("divergence", "Members have different data.")
            .evidence(evidence)
            .remedy("Replace the member whose hash differs from most:")
            .command("endpoint hashkv --cluster");
    }
    for (member, _, facts) in cluster.facts().filter(|(_, _, facts)| facts.repairs > 0) {
        checks
            .advice("repairs", format!("{} has repaired damage.", member.name()))
            .evidence(format!("repairs in its data directory: {}", facts.repairs))
            .remedy("Check its disk.");
    }
}

pub(super) fn absent(checks: &mut Checks<'_>) {
    let cluster = checks.cluster;
    for member in
        cluster.members.iter().filter(|member| cluster.has_quorum() && member.damage().is_none())
    {
        let name = member.name();
        match &member.observation {
            Err(reason) if cluster.is_running(member) => {
                checks
                    .advice("unexamined", format!("{name} runs, but cannot be examined from here."))
                    .evidence(reason)
                    .remedy(
                        "Add an address of it to --endpoints, or correct its \
                     --advertise-client-urls.",
                    );
            }
            Err(reason) if reason.contains(api::NOT_EXECUTED) => {
                checks
                    .problem("member-down", format!("{name} runs, but is cut off from the cluster."))
                    .evidence(reason)
                    .remedy("Check its disk, and the network between its peer port and those of the others.");
            }
            Err(reason) => {
                checks
                    .problem("member-down", format!("{name} does not respond."))
                    .evidence(reason)
                    .remedy(
                        "Start it again on its data. If that is lost, see \"Replace a member \
                     whose disk is lost\" in docs/backups.md.",
                    );
            }
            Ok(found) if found.facts.as_ref().is_none_or(|facts| facts.release.is_empty()) => {
                checks
                    .advice("unexamined", format!("The certificates, ports, settings and clients of {name} were not examined."))
                    .evidence(format!("only its status{} could be read", if found.facts.is_some() { " and its metrics" } else { "" }))
                    .remedy("These checks need the user root, and a current release of Quorate.");
            }
            Ok(_) => {}
        }
    }
}

pub(super) fn stalled(checks: &mut Checks<'_>) {
    let cluster = checks.cluster;
    let committed =
        cluster.observed().map(|(_, found)| found.status.raft_index).max().unwrap_or_default();
    for (member, found) in cluster.observed().filter(|(member, found)| {
        cluster.has_quorum() && !member.info.is_learner && !found.is_serving
    }) {
        let behind = committed.saturating_sub(found.status.raft_applied_index);
        checks
            .problem(
                "stalled",
                format!("{} runs, but has not served a read in time.", member.name()),
            )
            .evidence(format!(
                "it knows {} leader, and is {behind} entries behind",
                if found.status.leader == 0 { "no" } else { "a" }
            ))
            .remedy(
                "After a start or an election, wait. Otherwise check its log, and the \
                     network to its peer port.",
            );
    }
}
