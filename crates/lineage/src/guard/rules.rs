//! The rules that tell two histories apart, and that choose which member stops. Both functions are pure. Decision 0013 has
//! a row for each rule.

use crate::greeting::Greeting;
use crate::history::Relation;

/// The evidence that two members have different histories.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Difference {
    Expelled,
    Contradiction,
    StartedOver,
    Stranger,
    LongerThanLeader,
    LaterThanLeader,
}

impl Difference {
    pub(super) fn describe(self) -> &'static str {
        match self {
            Self::Expelled => "--force-new-cluster has removed one of them",
            Self::Contradiction => "their logs have different origins or entries",
            Self::StartedOver => "one of them has written data in a new directory",
            Self::Stranger => "the peer remembers this member from an earlier cluster",
            Self::LongerThanLeader => {
                "one of them has entries that the leader of their term never wrote"
            }
            Self::LaterThanLeader => {
                "one of them has committed entries of a later term than the other's leader"
            }
        }
    }
}

/// Returns the evidence that `peer` has another history. `is_listed` is true if it is in this member's list, and
/// `was_other` if its previous greeting has shown a difference.
pub(super) fn difference(
    own: &Greeting,
    peer: &Greeting,
    is_listed: bool,
    was_other: bool,
) -> Option<Difference> {
    let either = |rule: &dyn Fn(&Greeting, &Greeting) -> bool| rule(own, peer) || rule(peer, own);
    let is_later = |ahead: &Greeting, other: &Greeting| {
        ahead.at_start.entry.term.min(ahead.durable.entry.term) > other.current.term
            && other.history.has_mark()
            && (other.lead != 0 || was_other)
    };
    match own.history.relation(&peer.history) {
        _ if either(&has_expelled) => Some(Difference::Expelled),
        Relation::Same => None,
        Relation::Different => Some(Difference::Contradiction),
        Relation::Unknown if either(&has_started_over) => Some(Difference::StartedOver),
        Relation::Unknown
            if own.has_new_directory(peer) && own.history.origin.is_some() && !is_listed =>
        {
            Some(Difference::Stranger)
        }
        Relation::Unknown if either(&exceeds_log_of_leader) => Some(Difference::LongerThanLeader),
        Relation::Unknown => either(&is_later).then_some(Difference::LaterThanLeader),
    }
}

/// The state of a member that its greeting does not show.
#[derive(Debug, Clone, Copy, Default)]
#[allow(clippy::struct_excessive_bools, reason = "the facts are independent")]
pub(super) struct Standing {
    pub is_only_voter: bool,
    pub is_empty: bool,
    pub has_just_started: bool,
    pub has_had_leader: bool,
    pub is_difference_lasting: bool,
    /// The number of its voters that have shown another history for an election timeout.
    pub lost_voters: usize,
    /// Whether a peer with its own history has a leader.
    pub has_ally_with_leader: bool,
}

/// The reason why this member, and not its peer, is the one that does not belong.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Outsider {
    /// It is a single voter, and a larger cluster that counts on it has a leader.
    Outgrown,
    /// It is a single voter, and a cluster that counts on it proves that it has lost its directory.
    Replaced,
    AheadOfLeader,
    Emptied,
    WithoutQuorum,
    /// The stop `is_final` unless its own history still has a leader.
    Expelled {
        is_final: bool,
    },
}

/// `peer` has another history. Returns `None` if neither side can be preferred, so that both only reject each other.
pub(super) fn outsider(own: &Greeting, peer: &Greeting, standing: Standing) -> Option<Outsider> {
    let is_missed = peer.voters.contains(&own.from);
    // A learner never forgets its leader, and a voter can still name this member's previous process.
    let has_leader = peer.voters.contains(&peer.from)
        && peer.lead != 0
        && (peer.lead != own.from || !standing.is_only_voter);
    if standing.is_only_voter {
        // A single voter needs no peer to start, so it can learn only now that its cluster has grown. After a long
        // time, it is more likely that the peer has an old volume.
        let has_lost_data = if own.has_new_directory(peer) {
            own.run.number == 1 && !own.history.is_restored() && peer.uptime > own.uptime
        } else {
            own.has_old_directory(peer)
        };
        let is_deliberate = own.history.forced_at > peer.history.forced_at;
        return if !is_missed || !standing.has_just_started {
            None
        } else if has_leader && (peer.lead == peer.from || standing.is_difference_lasting) {
            Some(Outsider::Outgrown)
        } else {
            (has_lost_data && !is_deliberate).then_some(Outsider::Replaced)
        };
    }
    let has_lost_quorum = standing.lost_voters > 0 && standing.lost_voters * 2 >= own.voters.len();
    if exceeds_log_of_leader(own, peer) && peer.voters.len() > 1 && is_missed {
        Some(Outsider::AheadOfLeader)
    } else if !has_leader || (own.lead != 0 && own.voters.contains(&own.from)) {
        None
    } else if standing.is_empty && is_missed {
        Some(Outsider::Emptied)
    } else if has_expelled(peer, own) && (has_lost_quorum || !standing.has_had_leader) {
        Some(Outsider::Expelled { is_final: !standing.has_ally_with_leader })
    } else {
        has_lost_quorum.then_some(Outsider::WithoutQuorum)
    }
}

/// Returns true if `--force-new-cluster` has removed `other` from the cluster of `member`. Unlike after an ordinary
/// removal, `other` can have writes that this cluster lacks.
fn has_expelled(member: &Greeting, other: &Greeting) -> bool {
    (member.receiver_is_removed || member.history.expelled.contains(&other.from))
        && member.history.forced_at > other.history.forced_at
        && member.history.is_copy == other.history.is_copy
        && other.current.entry.index > 0
}

/// Returns true if `member` has data of its own in a directory that has replaced the one that `witness` knows.
fn has_started_over(member: &Greeting, witness: &Greeting) -> bool {
    member.has_new_directory(witness) && (member.history.has_mark() || member.history.is_restored())
}

/// Returns true if `leader` leads a term, and `member` has started with entries of that term that the leader never wrote.
fn exceeds_log_of_leader(member: &Greeting, leader: &Greeting) -> bool {
    let (end, leader_end) = (member.at_start.entry, leader.current.entry);
    leader.lead == leader.from && end.term == leader.current.term && end > leader_end
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::greeting::{Memory, Progress};
    use crate::history::Position;

    type Change = fn(&mut Greeting, &mut Greeting, &mut Standing);

    const AT: Position = Position { term: 3, index: 9 };

    /// Returns the members 1 and 2 of three, of which 2 leads, after a change.
    fn members(change: Change) -> (Greeting, Greeting, Standing) {
        let progress = Progress { term: AT.term, entry: AT };
        let member = |from| Greeting {
            from,
            voters: vec![1, 2, 3],
            at_start: progress,
            current: progress,
            durable: progress,
            ..Greeting::default()
        };
        let (mut own, mut peer, mut standing) =
            (member(1), Greeting { lead: 2, ..member(2) }, Standing::default());
        change(&mut own, &mut peer, &mut standing);
        (own, peer, standing)
    }

    fn replace_directory(own: &mut Greeting, peer: &mut Greeting) {
        peer.memory = Some(Memory { run: own.run, durable: own.durable });
        (own.run.directory, own.run.number, peer.uptime) = (7, 1, 1);
    }

    fn expel(peer: &mut Greeting) {
        (peer.history.forced_at, peer.history.expelled, peer.voters) = (9, vec![1, 3], vec![2]);
    }

    #[test]
    fn each_difference_has_its_evidence() {
        let rows: [(Option<Difference>, Change); 8] = [
            (None, |_, _, _| ()),
            (None, |own, peer, _| replace_directory(own, peer)),
            (Some(Difference::Expelled), |_, peer, _| expel(peer)),
            (Some(Difference::Contradiction), |own, peer, _| {
                (own.history.origin, peer.history.origin) = (Some(1), Some(2))
            }),
            (Some(Difference::StartedOver), |own, peer, _| {
                replace_directory(own, peer);
                own.history.add_mark(AT, b"write");
            }),
            (Some(Difference::Stranger), |own, peer, _| {
                replace_directory(own, peer);
                own.history.origin = Some(crate::EMPTY_ORIGIN);
            }),
            (Some(Difference::LongerThanLeader), |own, _, _| own.at_start.entry.index += 1),
            (Some(Difference::LaterThanLeader), |own, peer, _| {
                (own.at_start.entry.term, own.durable.entry.term) = (4, 4);
                peer.history.add_mark(AT, b"write");
            }),
        ];
        for (expected, change) in rows {
            let (own, peer, _) = members(change);
            assert_eq!(difference(&own, &peer, false, false), expected);
        }
    }

    #[test]
    fn each_outsider_stops_by_its_rule() {
        let rows: [(Option<Outsider>, Change); 11] = [
            (None, |_, _, _| ()),
            (None, |_, _, standing| standing.is_only_voter = true),
            (None, |own, _, standing| (own.lead, standing.lost_voters) = (3, 2)),
            (None, |_, peer, standing| {
                expel(peer);
                standing.has_had_leader = true;
            }),
            (Some(Outsider::Outgrown), |_, _, standing| {
                (standing.is_only_voter, standing.has_just_started) = (true, true)
            }),
            (Some(Outsider::Replaced), |own, peer, standing| {
                replace_directory(own, peer);
                (peer.lead, standing.is_only_voter, standing.has_just_started) = (0, true, true);
            }),
            (Some(Outsider::AheadOfLeader), |own, _, _| own.at_start.entry.index += 1),
            (Some(Outsider::Emptied), |_, _, standing| standing.is_empty = true),
            (Some(Outsider::WithoutQuorum), |_, _, standing| standing.lost_voters = 2),
            (Some(Outsider::Expelled { is_final: true }), |_, peer, _| expel(peer)),
            (Some(Outsider::Expelled { is_final: false }), |_, peer, standing| {
                expel(peer);
                standing.has_ally_with_leader = true;
            }),
        ];
        for (expected, change) in rows {
            let (own, peer, standing) = members(change);
            assert_eq!(outsider(&own, &peer, standing), expected);
        }
    }
}
