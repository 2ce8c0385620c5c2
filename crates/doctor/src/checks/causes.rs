//! Replaces the findings that have one cause by this cause. A finding stays if the cause explains only a part of it.

use super::join;
use crate::{Cluster, Finding, Member};

/// The checks that fail if members do not reach each other.
const NETWORK_EFFECTS: [&str; 3] = ["stalled", "slow-link", "peer-connection"];

impl Finding {
    /// Returns true if each affected link has an end among `ids`.
    fn only_concerns(&self, ids: &[u64]) -> bool {
        self.links.iter().all(|ends| ends.iter().any(|id| ids.contains(id)))
    }

    fn explains(&self, other: &Self) -> bool {
        let own_ids = self.links.concat();
        match (self.check, other.check) {
            ("quorum", "slow-link" | "peer-connection") => true,
            ("member-down", effect) => {
                NETWORK_EFFECTS.contains(&effect) && other.only_concerns(&own_ids)
            }
            ("damage" | "slow-disk", "stalled") => other.only_concerns(&own_ids),
            ("slow-link", "peer-connection") => {
                let is_slow = |&[from, to]: &[u64; 2]| {
                    self.links.contains(&[from, to]) || self.links.contains(&[to, from])
                };
                other.links.iter().all(is_slow)
            }
            _ => false,
        }
    }
}

impl Cluster {
    /// Returns true if the member responds to the doctor, but has no link to the members that serve.
    pub(super) fn is_cut_off(&self, member: &Member) -> bool {
        let serving = Vec::from_iter(self.observed().filter(|(_, found)| found.is_serving));
        // A learner rejects the doctor's read, but not its own.
        let is_stalled = member.observation.as_ref().is_ok_and(|found| {
            !found.is_serving && found.facts.as_ref().is_none_or(|facts| !facts.is_serving)
        });
        is_stalled
            && member.damage().is_none()
            && !serving.is_empty()
            && serving.iter().all(|(other, _)| !member.is_linked_to(other))
    }

    /// Returns the cause that no single check sees.
    fn partition(&self) -> Option<Finding> {
        let members = Vec::from_iter(self.members.iter().filter(|member| self.is_cut_off(member)));
        let names = join(members.iter().map(|member| member.name()));
        let text = match members.len() {
            0 => return None,
            1 => format!("{names} runs, but is cut off from the cluster."),
            _ => format!("{names} run, but are cut off from the cluster."),
        };
        let serving = self.observed().filter(|(_, found)| found.is_serving);
        let mut cause =
            Finding { is_problem: true, check: "member-down", text, ..Finding::default() };
        cause
            .links(members.iter().map(|member| [member.info.id; 2]))
            .evidence(format!("no working link to {}", join(serving.map(|(member, _)| member.name()))))
            .remedy(format!(
                "Check the network and the firewall between the peer ports, and {}. Restart no other member before this works.",
                self.if_prepared("that all hosts have the same cluster.pem and the right time", "their certificates")
            ));
        Some(cause)
    }

    /// `findings` must have causes before their effects.
    pub(super) fn causes(&self, findings: &[Finding]) -> Vec<Finding> {
        let mut partition = self.partition();
        let mut causes = Vec::<Finding>::new();
        for finding in findings {
            causes.extend(partition.take_if(|partition| partition.explains(finding)));
            match causes.iter_mut().find(|cause| cause.is_problem && cause.explains(finding)) {
                Some(cause) => cause.effects.push(format!(
                    "{}: {}",
                    finding.text.trim_end_matches('.'),
                    finding.evidence
                )),
                None => causes.push(finding.clone()),
            }
        }
        causes
    }
}
