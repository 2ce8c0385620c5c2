//! Decides whether a leader gives way, and to which member (`docs/decisions/0014-*.md`). `table.rs` has the rules.
//!
//! A handover that has not helped is not repeated. It has helped once the leader has no slow store, and has committed the entries
//! of its first election timeout, which include the writes that were repeated for it.

mod links;
mod pause;
mod ranking;
pub(super) mod table;

use self::links::Links;
use self::pause::{HOLD, Pause};
use self::ranking::{Advantage, Candidate};
use self::table::{Obstacle, Reason, TABLE};
use super::hints::{LeaderHint, PauseHint, Standing};
use super::peer_activity::PeerActivity;
use crate::config::Config;
use crate::queues::driver::{Node, RaftState};
use raft::tracker::ProgressState;
use raftpb::{Message, MessageType};
use std::collections::BTreeMap;
use std::time::Duration;

/// The time after its return in which a member is not the better one, because its link may flap.
const STEADY_TIME: Duration = Duration::from_secs(60);

/// Entries are not undelivered before the time that they would need on a link with this rate.
const THIN_LINK_BYTES_PER_SECOND: u64 = 64 << 10;
const FIRST_APPENDS_BYTES_MAX: u64 = 4 << 20;

/// A leader with more bytes of entries in flight may fill the queue of its uplink. With a lower limit, moderate writes would
/// keep the leadership at a distant member.
const LIGHT_LOAD_BYTES_MAX: u64 = 128 << 10;

/// What the member knows at a tick.
#[derive(Clone, Copy)]
pub(super) struct Facts<'a> {
    pub raw: &'a Node,
    pub peers: &'a PeerActivity,
    pub state: RaftState,
    pub now: Duration,
    /// The member has damage, or stops.
    pub is_impaired: bool,
    pub is_store_slow: bool,
    pub pauses_applies: bool,
    pub is_log_stalled: bool,
    pub sync_time: Duration,
}

pub(super) enum Decision {
    Stay,
    Transfer { to: u64, reason: String },
    StepDown { reason: String },
}

#[derive(Debug)]
pub(super) struct Leadership {
    id: u64,
    is_enabled: bool,
    election_timeout: Duration,
    heartbeat_interval: Duration,
    links: Links,
    /// This member's standing at the last tick.
    own: Standing,
    unfit_until: Duration,
    pause: Pause,
    /// The term whose leader has given way. It is kept until this member leads with progress, or follows a later leader.
    unproven_handover: Option<u64>,
    /// The last member that has transferred the leadership to this one, and its term.
    predecessor: (u64, u64),
    /// The last term whose leader has stepped down without a successor. A slow store is never the reason for that.
    abandoned_term: u64,
    /// The last term that has started with a transfer of the leadership.
    transferred_term: u64,
    /// The number of such terms that were not reported yet.
    transfers: u64,
    term: Term,
}

/// What a leader has learned in its term.
#[derive(Debug, Default)]
struct Term {
    number: u64,
    began: Duration,
    /// The entries up to this index must be committed as a proof of progress.
    first_entries: u64,
    /// The last handover says nothing about a backlog of this member: either its store was slow before this term, and no leader
    /// chooses such a successor, or its predecessor had no slow store.
    is_backlog_unrelated: bool,
    /// A commit index of up to an election timeout ago, and its time.
    earlier_commit: (u64, Duration),
    reports: BTreeMap<u64, Report>,
    /// For each row of the table, the evidence since its last change.
    evidence: [Option<Evidence>; TABLE.len()],
    /// The other voters, the nearest one first.
    followers: Vec<u64>,
    /// A voter or learner receives a snapshot, which the next leader would have to start again.
    sends_snapshot: bool,
}

#[derive(Debug)]
struct Report {
    standing: Standing,
    received: u64,
    at: Duration,
    steady_from: Duration,
}

#[derive(Debug, Clone, Copy)]
struct Evidence {
    /// The id of a possible successor. For undelivered entries, a sum of indexes that changes with any progress.
    subject: u64,
    since: Duration,
    /// The leader's last index at that time.
    last_index: u64,
}

impl Leadership {
    pub(super) fn new(id: u64, config: &Config) -> Self {
        Self {
            id,
            is_enabled: config.raft.places_leader,
            election_timeout: config.election_timeout(),
            heartbeat_interval: config.raft.heartbeat_interval,
            links: Links::new(config.peers.read_timeout.saturating_sub(Duration::from_secs(1))),
            own: Standing { priority: config.raft.leader_priority, ..Standing::default() },
            unfit_until: Duration::ZERO,
            pause: Pause::default(),
            unproven_handover: None,
            predecessor: (raft::NONE, 0),
            abandoned_term: 0,
            transferred_term: 0,
            transfers: 0,
            term: Term::default(),
        }
    }

    #[cfg(any(test, feature = "stages"))]
    pub(super) fn disable(&mut self) {
        self.is_enabled = false;
    }

    /// Keeps the leadership where an operator moves it.
    pub(super) fn hold(&mut self, now: Duration) {
        self.pause.adopt(None, now);
    }

    pub(super) fn probe_returned(&mut self, peer: u64, took: Duration, now: Duration) {
        self.links.record(peer, took, now);
    }

    fn count_transfer(&mut self, new_term: u64) {
        if new_term > self.transferred_term {
            self.transferred_term = new_term;
            self.transfers += 1;
        }
    }

    /// Returns the number of transfers of the leadership that this member has noticed since the last call.
    pub(super) fn take_transfers(&mut self) -> u64 {
        std::mem::take(&mut self.transfers)
    }

    /// Inspects a message that is not from an earlier term.
    pub(super) fn message_received(&mut self, message: &Message, now: Duration) {
        match message.r#type() {
            MessageType::MsgHeartbeat => {
                self.unproven_handover.take_if(|term| *term < message.term());
                if let Some(hint) = LeaderHint::of(message) {
                    self.pause.adopt(Some(hint.pause), now);
                }
            }
            MessageType::MsgTimeoutNow => {
                self.unproven_handover = Some(message.term());
                self.predecessor = (message.from(), message.term());
                self.count_transfer(message.term().saturating_add(1));
                self.pause.adopt(PauseHint::of(message), now);
            }
            MessageType::MsgVote if message.context() == raft::TRANSFER_CONTEXT => {
                self.count_transfer(message.term());
            }
            MessageType::MsgForgetLeader => {
                self.unproven_handover = Some(message.term());
                self.abandoned_term = message.term();
            }
            MessageType::MsgHeartbeatResp
                if let Some((standing, received)) = Standing::of(message) =>
            {
                let (heard_at, steady_from) = self
                    .term
                    .reports
                    .get(&message.from())
                    .map_or((self.term.began, Duration::ZERO), |old| (old.at, old.steady_from));
                let has_returned = now > heard_at + 2 * self.election_timeout;
                let steady_from = if has_returned { now + STEADY_TIME } else { steady_from };
                self.term
                    .reports
                    .insert(message.from(), Report { standing, received, at: now, steady_from });
            }
            _ => {}
        }
    }

    pub(super) fn standing(&self) -> Standing {
        self.own
    }

    pub(super) fn pause_hint(&self, now: Duration) -> PauseHint {
        self.pause.hint(now)
    }

    /// Decides which followers may delay their writes (`late_sync.rs`).
    pub(super) fn position(&self, follower: u64) -> u16 {
        let mut followers = self.term.followers.iter().zip(1..);
        followers.find(|(id, _)| **id == follower).map_or(0, |(_, position)| position)
    }

    pub(super) fn waits_for_progress(&self) -> bool {
        self.unproven_handover.is_some()
    }

    /// Returns the voter to which this leader would transfer.
    pub(super) fn successor(&self, raw: &Node, peers: &PeerActivity, now: Duration) -> Option<u64> {
        ranking::best(self.candidates(raw, peers, now)).map(|best| best.id)
    }

    pub(super) fn tick(&mut self, facts: &Facts<'_>) -> Decision {
        let Facts { state, now, .. } = *facts;
        let others = self.candidates(facts.raw, facts.peers, now);
        self.measure_standing(facts, &others);
        if !state.leads {
            return Decision::Stay;
        }
        self.update_term(facts, &others);
        self.measure_load(facts);
        for (row, (reason, timeouts, obstacles)) in TABLE.into_iter().enumerate() {
            let successors = others.iter().filter(|other| {
                other.replicates
                    && match reason {
                        // Unless the others have committed something ahead of this disk, theirs may be just as slow.
                        Reason::StalledLog => {
                            facts.is_log_stalled
                                && (state.stable + 1..=other.matched).contains(&state.committed)
                        }
                        Reason::Undelivered => false,
                        Reason::SlowStore => facts.is_store_slow && self.advantage(other).is_some(),
                        Reason::BetterMember => {
                            self.is_steady(other.id, now) && self.is_better(other, &others, facts)
                        }
                    }
            });
            let mut successors = Vec::from_iter(successors.copied());
            let subjects = match reason {
                Reason::Undelivered => Vec::from_iter(undelivered(state, &others)),
                _ => successors.iter().map(|successor| successor.id).collect(),
            };
            let new = |subject: &u64| Evidence {
                subject: *subject,
                since: now,
                last_index: state.last_index,
            };
            let known = self.term.evidence[row].filter(|known| subjects.contains(&known.subject));
            self.term.evidence[row] = known.or(subjects.first().map(new));
            let Some(evidence) = self.term.evidence[row] else { continue };
            // Renewals wait for a leader that applies nothing.
            let is_urgent = reason == Reason::SlowStore && facts.pauses_applies;
            let timeouts = timeouts - u32::from(is_urgent);
            let due = evidence.since + timeouts * self.election_timeout;
            if now < due || obstacles.iter().any(|obstacle| self.prevents(*obstacle, reason, now)) {
                continue;
            }
            let is_due = match reason {
                Reason::StalledLog => true,
                Reason::Undelivered => now >= due + time_on_thin_link(facts, evidence.last_index),
                Reason::SlowStore => state.has_backlog,
                Reason::BetterMember => now >= due + self.links.silence_max,
            };
            // Writes wait during a transfer, so the successor must not be far behind.
            successors.retain(|successor| successor.received >= self.term.earlier_commit.0);
            if is_due && (reason == Reason::Undelivered || !successors.is_empty()) {
                return self.give_way(reason, ranking::best(successors), facts);
            }
        }
        Decision::Stay
    }

    fn update_term(&mut self, facts: &Facts<'_>, others: &[Candidate]) {
        let (Facts { state, now, .. }, term) = (*facts, &mut self.term);
        if term.number != state.term {
            *term = Term {
                number: state.term,
                began: now,
                is_backlog_unrelated: facts.is_store_slow
                    || self.unproven_handover == Some(self.abandoned_term),
                ..Term::default()
            };
        }
        if now <= term.began + self.election_timeout {
            term.first_entries = state.last_index;
            term.is_backlog_unrelated |= others.iter().any(|other| {
                (other.id, state.term - 1) == self.predecessor
                    && other.standing.is_some_and(|standing| standing.is_fit)
            });
        } else if state.committed >= term.first_entries && !facts.is_store_slow {
            self.unproven_handover.take_if(|_| facts.raw.basic_status().lead_transferee.is_none());
        }
        if now >= term.earlier_commit.1 + self.election_timeout {
            term.earlier_commit = (state.committed, now);
        }
        // Whole milliseconds keep the order steady.
        let mut followers = others.to_vec();
        followers.sort_by_cached_key(|other| {
            let round_trip = self.links.round_trip(other.id, now).filter(|_| other.replicates);
            (round_trip.unwrap_or(Duration::MAX).as_millis(), other.id.wrapping_sub(self.id))
        });
        term.followers = followers.iter().map(|follower| follower.id).collect();
    }

    fn measure_load(&mut self, facts: &Facts<'_>) {
        let mut sends_snapshot = false;
        let mut bytes = 0;
        facts.raw.with_progress(|id, progress| {
            if facts.peers.is_active(id) {
                sends_snapshot |= progress.state == ProgressState::Snapshot;
                bytes += progress.inflights.bytes();
            }
        });
        self.term.sends_snapshot = sends_snapshot;
        if sends_snapshot || bytes > LIGHT_LOAD_BYTES_MAX {
            // The next tick can be late.
            self.links.loaded_until = facts.now + 2 * self.heartbeat_interval;
        }
    }

    fn prevents(&self, obstacle: Obstacle, reason: Reason, now: Duration) -> bool {
        match obstacle {
            Obstacle::Flag => !self.is_enabled,
            Obstacle::NoProgress
                if reason == Reason::SlowStore && self.term.is_backlog_unrelated =>
            {
                false
            }
            Obstacle::NoProgress => self.waits_for_progress(),
            Obstacle::Pause => self.pause.lasts(now),
        }
    }

    fn give_way(&mut self, reason: Reason, to: Option<Candidate>, facts: &Facts<'_>) -> Decision {
        (self.unproven_handover, self.term.first_entries) =
            (Some(facts.state.term), facts.state.last_index);
        (self.term.evidence, self.term.is_backlog_unrelated) = <_>::default();
        self.pause.start(facts.now);
        if matches!(reason, Reason::Undelivered | Reason::SlowStore) {
            // No pause limits these, so they must not lead back to this member.
            self.unfit_until = facts.now + HOLD;
        }
        let Some(successor) = to else {
            // Manual (disks): Small packets pass, and large ones do not.
            // Remedy: Check the MTU of this machine's network.
            tracing::warn!(
                "the other members respond, but receive no entries: giving up the leadership"
            );
            return Decision::StepDown {
                reason: "the other members responded, but received no entries".to_owned(),
            };
        };
        let to = format_args!("{:x}", successor.id);
        let reason = match self.advantage(&successor).filter(|_| reason != Reason::StalledLog) {
            Some(advantage) => {
                let reason = advantage.evidence(successor.standing.unwrap_or_default(), self.own);
                // Manual (disks): The field `reason` names the [advantage](when-things-go-wrong.md#when-the-leadership-moves).
                // Remedy: Unless it is the priority, check this member's links and its disk.
                tracing::warn!(
                    to,
                    reason,
                    "another member can lead better: transferring the leadership"
                );
                reason
            }
            None => {
                // Manual (disks): The leader's disk is at least a second slower than those of a quorum.
                // Remedy: Check the disk.
                tracing::warn!(to, "the disk does not respond: transferring the leadership");
                "its disk did not respond".to_owned()
            }
        };
        Decision::Transfer { to: successor.id, reason }
    }

    /// A member that sends no hints counts as fit, and otherwise as equal.
    fn advantage(&self, other: &Candidate) -> Option<Advantage> {
        other.standing.unwrap_or(Standing { is_fit: true, ..self.own }).advantage_over(self.own)
    }

    /// Only a present fault of this member justifies the loss of a snapshot transfer. Its standing also reflects past ones.
    fn is_better(&self, other: &Candidate, others: &[Candidate], facts: &Facts<'_>) -> bool {
        self.advantage(other).is_some_and(|advantage| match advantage {
            _ if !self.term.sends_snapshot || facts.is_impaired => true,
            Advantage::Fit | Advantage::ReachesMore => {
                let active = others.iter().filter(|voter| facts.peers.is_active(voter.id)).count();
                let reached = usize::from(self.own.reached).max(1 + active);
                other.standing.is_some_and(|standing| usize::from(standing.reached) > reached)
            }
            Advantage::Priority | Advantage::Nearer => false,
        })
    }

    fn is_steady(&self, id: u64, now: Duration) -> bool {
        self.term.reports.get(&id).is_none_or(|report| now >= report.steady_from)
    }

    fn candidates(&self, raw: &Node, peers: &PeerActivity, now: Duration) -> Vec<Candidate> {
        let mut candidates = Vec::new();
        raw.with_progress(|id, progress| {
            let report = self
                .term
                .reports
                .get(&id)
                .filter(|report| now <= report.at + self.election_timeout);
            candidates.extend((id != self.id && !progress.is_learner).then(|| Candidate {
                id,
                replicates: progress.state == ProgressState::Replicate && peers.is_active(id),
                matched: progress.matched,
                received: report.map_or(0, |report| report.received).max(progress.matched),
                receives_snapshot: progress.state == ProgressState::Snapshot,
                standing: report.map(|report| report.standing),
            }));
        });
        candidates
    }

    /// The leader counts at least the peers that it would count as a follower. Otherwise each leader could look worse than its followers.
    fn measure_standing(&mut self, facts: &Facts<'_>, others: &[Candidate]) {
        let mut times = Vec::from_iter(others.iter().filter_map(|other| match facts.state.leads {
            true => self.links.round_trip_without_load(other.id, facts.now),
            false => self.links.round_trip(other.id, facts.now),
        }));
        times.sort_unstable();
        let quorum_time =
            others.len().div_ceil(2).checked_sub(1).and_then(|position| times.get(position));
        // A transfer stops all writes for two syncs, and gains little unless the network takes longer than they do. So a
        // follower adds its sync, and the leader must be slower by a multiple of its own.
        let quorum_time = quorum_time.map(|time| match facts.state.leads {
            true => time.saturating_sub(ranking::TIME_FACTOR * facts.sync_time),
            false => *time + facts.sync_time,
        });
        // A leader's log counts only with proof that another one is better.
        let is_log_slow = !facts.state.leads && facts.is_log_stalled;
        self.own.is_fit = !(facts.is_impaired || facts.is_store_slow || is_log_slow)
            && facts.now >= self.unfit_until;
        // A response to a heartbeat counts too. While DNS has a follower's old address, probes fail, but the streams that
        // the follower has opened work. A successor may have no such streams.
        let is_reached = |other: &&Candidate| {
            other.standing.is_some() || self.links.round_trip(other.id, facts.now).is_some()
        };
        let reached = 1 + others.iter().filter(is_reached).count();
        self.own.reached = u16::try_from(reached).unwrap_or(u16::MAX);
        self.own.quorum_millis =
            quorum_time.and_then(|time| u16::try_from(time.as_millis()).ok()).unwrap_or(u16::MAX);
    }
}

/// Slow disks are no such evidence, because a follower reports an entry before it writes it. Neither is a follower that receives
/// a snapshot: the next leader would have to start that again. One follower with the entries shows that this leader can send them.
fn undelivered(state: RaftState, others: &[Candidate]) -> Option<u64> {
    let reporting = others.iter().filter(|other| other.standing.is_some());
    let majority = others.len().div_ceil(2) + 1;
    let is_supplied =
        |other: &Candidate| other.received > state.committed || other.receives_snapshot;
    (state.last_index > state.committed
        && reporting.clone().count() >= majority
        && !reporting.clone().any(is_supplied))
    .then(|| reporting.fold(state.committed, |sum, other| sum.wrapping_add(other.received)))
}

fn time_on_thin_link(facts: &Facts<'_>, last_index: u64) -> Duration {
    let entries = facts.raw.entries_from(facts.state.committed + 1, FIRST_APPENDS_BYTES_MAX);
    let sent = entries.iter().filter(|entry| entry.index() <= last_index);
    let bytes: u64 = sent.map(|entry| entry.data().len() as u64).sum();
    Duration::from_millis(bytes * 1000 / THIN_LINK_BYTES_PER_SECOND)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leader_that_supplies_one_of_four_followers_is_not_at_fault() {
        let state = RaftState { committed: 7, last_index: 8, ..RaftState::default() };
        let follower = |received| Candidate {
            id: 2,
            replicates: true,
            matched: 7,
            received,
            receives_snapshot: false,
            standing: Some(Standing::default()),
        };
        assert!(undelivered(state, &[7, 7, 7, 7].map(follower)).is_some());
        assert!(undelivered(state, &[7, 7, 8, 7].map(follower)).is_none());
    }
}
