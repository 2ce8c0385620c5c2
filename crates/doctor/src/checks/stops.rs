//! Which members the cluster can lose. Only members that work, and that all reach each other, count for a quorum.

use super::join;
use crate::{Cluster, Member};

/// With a disk that is slower on average, a member cannot carry a quorum.
const SYNC_SECONDS_MAX: f64 = 1.0;

impl Member {
    /// Returns the reason why the quorum cannot rely on this member.
    fn obstacle(&self) -> Option<String> {
        let reason = match self.observation.as_ref().map(|found| (found.is_serving, &found.facts)) {
            _ if self.damage().is_some() => "its data is damaged",
            Err(_) => "it does not respond",
            Ok((false, _)) => "it has not served a read",
            Ok((_, Some(facts))) if !facts.write_error.is_empty() => &facts.write_error,
            Ok((_, Some(facts))) if facts.sync_seconds > facts.syncs * SYNC_SECONDS_MAX => {
                "its disk is too slow"
            }
            Ok((_, facts)) => &facts.as_ref()?.rejections.first()?.error,
        };
        Some(reason.to_owned())
    }

    /// Without facts, this is left to the other member.
    fn reaches(&self, other: &Self) -> bool {
        self.observation.iter().flat_map(|found| &found.facts).all(|facts| {
            facts.links.iter().any(|link| link.member == other.info.id)
                && facts.failed_connections.iter().all(|failed| failed.member != other.info.id)
        })
    }

    pub(super) fn is_linked_to(&self, other: &Self) -> bool {
        self.reaches(other) && other.reaches(self)
    }
}

/// Returns the largest group of members without an obstacle in which all reach each other.
fn largest_group<'a>(members: &[&'a Member]) -> Vec<&'a Member> {
    let Some((first, others)) = members.split_first() else { return Vec::new() };
    if first.obstacle().is_some() {
        return largest_group(others);
    }
    let linked = Vec::from_iter(others.iter().copied().filter(|other| first.is_linked_to(other)));
    let with_first = [vec![*first], largest_group(&linked)].concat();
    if linked.len() == others.len() {
        with_first
    } else {
        std::cmp::max_by_key(largest_group(others), with_first, Vec::len)
    }
}

impl Cluster {
    pub(super) fn tolerated_failures(&self) -> usize {
        largest_group(&Vec::from_iter(self.voters())).len().saturating_sub(self.majority())
    }

    /// Returns true if a member's data may exist only as long as its process.
    #[must_use]
    pub fn has_deleted_log(&self) -> bool {
        self.members.iter().any(Member::has_deleted_log)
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
        if let Some(reason) = self.miscounted_voter(member) {
            return Ok((false, format!("Do not stop {name} now: {reason}.")));
        }
        if member.info.is_learner {
            return Ok((true, format!("{name} can be stopped now: it has no vote.")));
        }
        let others = Vec::from_iter(self.voters().filter(|other| other.info.id != member.info.id));
        let (ready, majority) = (largest_group(&others), self.majority());
        let counts = format!(
            "the quorum needs {majority}, and {} of the other members are ready together",
            ready.len()
        );
        if ready.len() >= majority {
            return Ok((true, format!("{name} can be stopped now: {counts}.")));
        }
        let left_out =
            others.iter().filter(|other| ready.iter().all(|ready| ready.info.id != other.info.id));
        let mut reasons = Vec::from_iter(left_out.map(|other| {
            let reason = match other.obstacle() {
                Some(_) if other.observation.is_err() && self.is_running(other) => {
                    "it runs, but cannot be examined from here; add its address to --endpoints"
                        .to_owned()
                }
                Some(obstacle) => obstacle,
                None => format!(
                    "it and {} do not reach each other",
                    join(
                        ready
                            .iter()
                            .filter(|ready| !ready.is_linked_to(other))
                            .map(|ready| ready.name())
                    )
                ),
            };
            format!("{} is not ready: {reason}.", other.name())
        }));
        if self.has_deleted_log() {
            reasons.insert(
                0,
                "A log was deleted: save a snapshot before you stop any member.".to_owned(),
            );
        }
        reasons.extend((others.len() < majority).then(|| "Add members first.".to_owned()));
        Ok((false, format!("Do not stop {name} now: {counts}. {}", reasons.join(" "))))
    }
}
