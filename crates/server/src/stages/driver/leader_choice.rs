//! Moves the leadership to the best member (`docs/decisions/0014-*.md`).
//!
//! Followers report their [`Standing`] in their responses to heartbeats. The leader starts an ordinary transfer when
//! one of them has been better for some time. A leader whose entries reach nobody cannot transfer, and steps down.

use super::hints::Standing;
use super::placement::{HOLD, Leadership, Undelivered};
use super::ranking::{self, Candidate};
use super::{Driver, Outbox, RaftState};
use raft::tracker::ProgressState;
use std::time::Duration;

/// An advantage must outlast the time in which a probe notices a dead member by this margin.
const ADVANTAGE_MARGIN: Duration = Duration::from_secs(6);

/// Writes wait at a leader with a backlog, so a shorter advantage is enough. It must still outlast a single burst.
const BACKLOG_ADVANTAGE: Duration = Duration::from_secs(3);

/// A leader gives way if its entries reach no majority in this many election timeouts, and in the time that they would
/// need on a link with [`THIN_LINK_BYTES_PER_SECOND`].
const UNDELIVERED_TIMEOUTS_MAX: u32 = 3;
const THIN_LINK_BYTES_PER_SECOND: u64 = 64 << 10;
const FIRST_APPENDS_BYTES_MAX: u64 = 4 << 20;

impl Driver {
    /// Returns the other voters as successors of this leader.
    pub(super) fn candidates(&self) -> Vec<Candidate> {
        let mut candidates = Vec::new();
        self.raw.with_progress(|id, progress| {
            if id != self.id && !progress.is_learner {
                candidates.push(Candidate {
                    id,
                    replicates: progress.state == ProgressState::Replicate,
                    matched: progress.matched,
                    standing: self
                        .placement
                        .fresh_report(id, self.now)
                        .map(|report| report.standing),
                });
            }
        });
        candidates
    }

    /// Measures this member's standing, and as the leader compares it with the reports.
    pub(super) fn check_placement(&mut self, out: &mut Outbox) {
        let (candidates, state) = (self.candidates(), self.raft_state());
        self.measure_standing(&candidates, state.leads);
        self.successor =
            ranking::best(candidates.iter().copied()).filter(|_| state.leads).map(|best| best.id);
        if !state.leads {
            return;
        }
        if self.placement.term.term != state.term {
            self.placement.term =
                Leadership { term: state.term, began: self.now, ..Leadership::default() };
        }
        self.order_followers(&candidates);
        if !self.placement.is_enabled {
            return;
        }
        if self.reaches_no_majority(&candidates, state.committed, state.last_index) {
            tracing::warn!(
                "the other members respond, but receive no entries: giving up the leadership"
            );
            out.gave_way = Some("the other members responded, but received no entries".to_owned());
            self.placement.unfit_until = self.now + HOLD;
            self.fast_election.give_up(&mut self.raw, self.id);
        } else {
            self.transfer_to_challenger(candidates, state.committed, out);
        }
    }

    /// Decides which followers may delay their writes (`late_sync.rs`). Whole milliseconds keep the order steady.
    fn order_followers(&mut self, others: &[Candidate]) {
        let mut followers = Vec::from_iter(others.iter().map(|other| other.id));
        followers.sort_by_cached_key(|id| {
            let round_trip = self.placement.links.round_trip(*id, self.now);
            let round_trip = round_trip.filter(|_| self.peer_activity.is_active(*id));
            (round_trip.unwrap_or(Duration::MAX).as_millis(), id.wrapping_sub(self.id))
        });
        self.placement.term.followers = followers;
    }

    fn measure_standing(&mut self, others: &[Candidate], leads: bool) {
        let (now, is_disk_slow) =
            (self.now, self.service.disk_wait(self.now) > self.placement.election_timeout);
        let placement = &mut self.placement;
        // A leader notices a silent follower sooner than the probes do.
        let responds = |other: &&Candidate| !leads || self.peer_activity.is_active(other.id);
        let mut times = Vec::from_iter(
            others
                .iter()
                .filter(responds)
                .filter_map(|other| placement.links.round_trip(other.id, now)),
        );
        times.sort_unstable();
        let quorum_time =
            others.len().div_ceil(2).checked_sub(1).and_then(|position| times.get(position));
        // A transfer stops all writes for two syncs, and gains little unless the network takes longer than they do. So a
        // follower adds its sync, and the leader must be slower by a multiple of its own.
        let sync_time = self.service.sync_times.median();
        let quorum_time = quorum_time.map(|time| match leads {
            true => time.saturating_sub(ranking::TIME_FACTOR * sync_time),
            false => *time + sync_time,
        });
        placement.own = Standing {
            is_fit: !placement.is_impaired && !is_disk_slow && now >= placement.unfit_until,
            reached: u16::try_from(times.len() + 1).unwrap_or(u16::MAX),
            quorum_millis: quorum_time
                .and_then(|time| u16::try_from(time.as_millis()).ok())
                .unwrap_or(u16::MAX),
            ..placement.own
        };
    }

    fn transfer_to_challenger(
        &mut self,
        mut candidates: Vec<Candidate>,
        committed: u64,
        out: &mut Outbox,
    ) {
        let (now, placement) = (self.now, &mut self.placement);
        // `disk_stall.rs` judges the leader's disk, with proof that another one is better.
        let own = Standing {
            is_fit: !placement.is_impaired && now >= placement.unfit_until,
            ..placement.own
        };
        let advantage = |candidate: &Candidate| candidate.standing?.advantage_over(own);
        let is_steady =
            |id| placement.fresh_report(id, now).is_some_and(|report| now >= report.steady_from);
        candidates.retain(|candidate| {
            candidate.replicates && is_steady(candidate.id) && advantage(candidate).is_some()
        });
        let known = placement
            .term
            .challenger
            .filter(|(id, _)| candidates.iter().any(|other| other.id == *id));
        let best = ranking::best(candidates);
        placement.term.challenger = known.or(best.map(|best| (best.id, now)));
        let Some(((_, since), best)) = placement.term.challenger.zip(best) else { return };
        let is_behind = placement
            .fresh_report(best.id, now)
            .is_none_or(|report| report.received < placement.term.earlier_commit);
        let due = match self.backlog.exists {
            true => since + BACKLOG_ADVANTAGE,
            false => {
                (since + placement.links.silence_max + ADVANTAGE_MARGIN).max(placement.paused_until)
            }
        };
        if now < due || is_behind {
            if self.ticks.is_multiple_of(self.raw.election_ticks().into()) {
                placement.term.earlier_commit = committed;
            }
            return;
        }
        let theirs = best.standing.unwrap_or_default();
        tracing::warn!(
            to = format_args!("{:x}", best.id),
            reason = advantage(&best).map(ranking::Advantage::text),
            reached = format_args!("{} instead of {}", theirs.reached, own.reached),
            quorum_millis =
                format_args!("{} instead of {}", theirs.quorum_millis, own.quorum_millis),
            "another member can lead better: transferring the leadership"
        );
        out.gave_way = advantage(&best).map(|advantage| advantage.evidence(theirs, own));
        if self.backlog.exists {
            // No pause limits such transfers, so they must not lead back to this member.
            (placement.unfit_until, placement.term.challenger) = (now + HOLD, None);
        }
        placement.start_pause(now);
        self.raw.transfer_leader(best.id);
    }

    /// Returns true if a majority without this leader responds, but has long received none of the uncommitted entries.
    /// Slow disks have no such effect, because a follower reports an entry before it writes it.
    fn reaches_no_majority(
        &mut self,
        others: &[Candidate],
        committed: u64,
        last_index: u64,
    ) -> bool {
        let (now, placement) = (self.now, &mut self.placement);
        let reports = others.iter().filter_map(|other| placement.fresh_report(other.id, now));
        let received = Vec::from_iter(reports.map(|report| report.received));
        let majority = others.len().div_ceil(2) + 1;
        let holders = 1 + received.iter().filter(|index| **index > committed).count();
        if last_index == committed || received.len() < majority || holders >= majority {
            placement.term.undelivered = None;
            return false;
        }
        let progress = received.iter().fold(committed, |sum, index| sum.wrapping_add(*index));
        let known = placement.term.undelivered.filter(|known| known.progress == progress);
        let first = *placement.term.undelivered.insert(known.unwrap_or(Undelivered {
            since: now,
            last_index,
            progress,
        }));
        let deadline = first.since + UNDELIVERED_TIMEOUTS_MAX * placement.election_timeout;
        now >= deadline && {
            let entries = self.raw.entries_from(committed + 1, FIRST_APPENDS_BYTES_MAX);
            let sent = entries.iter().filter(|entry| entry.index() <= first.last_index);
            let bytes: u64 = sent.map(|entry| entry.data().len() as u64).sum();
            now >= deadline + Duration::from_millis(bytes * 1000 / THIN_LINK_BYTES_PER_SECOND)
        }
    }

    /// Measures the backlog. Without one, sends the acknowledgement that was delayed.
    pub(super) fn check_backlog(&mut self, committed: u64, out: &mut Outbox) {
        let unapplied_bytes = self.raw.storage().entries_bytes(self.applied, committed);
        self.backlog.tick(unapplied_bytes, self.now, &mut self.placement.unfit_until);
        if !self.backlog.exists {
            out.to_peers.extend(self.ack_coalescing.flush());
        }
    }

    pub(super) fn check_disk_stall(&mut self, out: &mut Outbox) {
        let RaftState { leads, last_index, committed, .. } = self.raft_state();
        if self.disk_stall.tick(leads && self.outstanding_appends() > 0, last_index, committed)
            && let Some(to) = self.successor_with_better_disk(committed)
        {
            tracing::warn!(
                to = format_args!("{to:x}"),
                "the disk does not respond: transferring the leadership"
            );
            out.gave_way = Some("its disk did not respond".to_owned());
            self.raw.transfer_leader(to);
        }
    }

    /// Returns the best voter among those that have all committed entries. A member that has been silent for an election
    /// timeout does not replicate (`peer_activity.rs`), and is not eligible.
    ///
    /// Returns `None` if no voter is eligible, or if this member's disk has written all committed entries. In the latter
    /// case, the other members have not committed anything ahead of this disk, so their disks may be just as slow.
    fn successor_with_better_disk(&self, committed: u64) -> Option<u64> {
        if self.raw.status().progress.get(&self.id)?.matched >= committed {
            return None;
        }
        let eligible = self
            .candidates()
            .into_iter()
            .filter(|other| other.replicates && other.matched >= committed);
        ranking::best(eligible).map(|best| best.id)
    }
}
