//! The expiry times of leases. Every member has an [`Expiry`], and reports to it each grant, revocation and checkpoint
//! that it applies. Only the leader's [`Expiry`] measures time. The argument `now` is the time since any fixed moment.
//!
//! Each lease has one timer in a min-heap. A renewal only moves the deadline. If the timer fires before the deadline,
//! it is set again. So a renewal costs one hash lookup, and the timer is set about once per time to live, however often
//! the lease is renewed. Timers of revoked leases stay in the heap until they fire, or make up more than half of it.
//!
//! A hierarchical timer wheel would set a timer in constant time. But the heap's logarithmic cost is small,
//! it supports times to live from 2 seconds to 285 years, and it returns the timers in order.
//!
//! Renewals are not in the log, so a new leader gives a lease its full time again, unless the log has a checkpoint with
//! the lease's remaining time. The sign of a checkpoint's `remaining_ttl` shows its kind, and 0 removes a checkpoint:
//!
//! - Positive: etcd's checkpoint, in seconds, for long leases with [`Options::checkpoints`]. Valid for all leaders.
//! - Negative: a term checkpoint (`term_checkpoint.rs`), for leases without etcd's checkpoints. It encodes a term and a
//!   time, and is only valid for the next leader after that term.
//!
//! Clients that renew in time cause no term checkpoints, except after an election. A lease gets term checkpoints:
//! - If it was granted or renewed in this term: after half of its time to live has passed without a renewal.
//! - Otherwise: at 0.5, 1, 2, 4 seconds and so on from the start of the term. With many leases (`SPREAD_FROM`), the
//!   first checkpoint is delayed until half of the time to live has passed. See also `term_checkpoint::first_delay`.
//!
//! Expired leases are not removed here: [`Expiry::due`] returns them, and the caller revokes them through the log.
//! A lease that is not revoked is returned again some time later. Source: etcd `server/lease/lessor.go`.

mod pauses;
mod spread;

use crate::Lease;
use crate::term_checkpoint::{self, TermCheckpoint};
use std::cmp::Reverse;
use std::collections::{BinaryHeap, HashMap};
use std::time::Duration;

/// The expiry times of all leases, from the view of one member.
#[derive(Debug)]
pub struct Expiry {
    options: Options,
    /// Whether this member leads. etcd calls the leader's lessor "primary".
    primary: bool,
    terms: Terms,
    /// The time at which this member became the leader.
    promoted_at: Duration,
    /// A hash map, because renewals are the most frequent operation. No result depends on its order.
    leases: HashMap<i64, LeaseState>,
    /// One valid timer for each lease, and outdated timers. When the valid one fires, the lease expired or was renewed.
    timers: Timers,
    /// The timers for the next checkpoint of each lease.
    checkpoint_timers: Timers,
    next_check: Option<pauses::NextCheck>,
    removals: u64,
}

/// Options for checkpoints.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Options {
    /// Whether long leases get etcd's checkpoints instead of term checkpoints (feature gate `LeaseCheckpoint`). A lease
    /// is long if its time to live exceeds `CHECKPOINT_INTERVAL`, five minutes.
    pub checkpoints: bool,
}

/// The terms of the last two leaders in the log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Terms {
    /// The term of the current leader; 0 if it is unknown. Then [`Expiry::due_checkpoints`] returns no term
    /// checkpoints.
    pub current: u64,
    /// The term of the previous leader.
    pub previous: u64,
}

/// Timers, earliest first. A timer that does not match its lease is outdated and ignored.
type Timers = BinaryHeap<Reverse<(Duration, i64)>>;

#[derive(Debug)]
struct LeaseState {
    ttl: i64,
    /// The `remaining_ttl` of the last checkpoint that was applied or proposed; negative for a term checkpoint.
    checkpoint: i64,
    /// The `remaining_ttl` of the last checkpoint that was applied.
    applied_checkpoint: i64,
    /// Whether `checkpoint` was proposed but is not applied yet.
    in_flight: bool,
    /// The time at which the lease expires. This field and the following ones are only valid on the leader.
    deadline: Duration,
    /// The part of the time until `deadline` that this member added when it became the leader.
    extension: Duration,
    /// Whether the lease was granted or renewed since this member became the leader. An attempt that returns
    /// `RemoveCheckpointFirst` does not count as a renewal.
    renewed: bool,
    /// The time of the lease's entry in `timers`. Entries with another time are outdated.
    timer: Duration,
    /// The time of the lease's entry in `checkpoint_timers`, if any. Entries with another time are outdated.
    checkpoint_timer: Option<Duration>,
}

/// The result of a renewal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Renewal {
    /// The lease has its full time to live again, in seconds.
    Renewed(i64),
    /// The lease has a checkpoint that would shorten its time after a change of leader. The caller must remove it
    /// through the log, with a checkpoint of 0 seconds, and then renew the lease again.
    RemoveCheckpointFirst,
}

/// The granted and the remaining time of a lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimeToLive {
    /// The granted time to live in seconds.
    pub granted: i64,
    /// The remaining time in seconds, rounded towards 0. Zero or negative if the lease has expired and is not yet
    /// revoked.
    pub remaining: i64,
}

/// The reason why a request about a lease failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ExpiryError {
    /// This member is not the leader. The request must be sent to the leader.
    #[error("not a primary lessor")]
    NotPrimary,
    /// The lease does not exist.
    #[error("lease not found")]
    NotFound,
    /// The lease has expired, and its revocation may be in progress. It can no longer be renewed, but still exists. The
    /// caller must wait until it is revoked (`NotFound`) or this member is no longer the leader (`NotPrimary`).
    #[error("lease has expired and will be revoked")]
    Expired,
}

/// Maximum number of leases that the leader revokes at once.
pub const REVOKE_BATCH: usize = 500;

/// Maximum number of lease checkpoints in one log entry.
pub const CHECKPOINT_BATCH: usize = 1000;

limits::limit! {
    /// Time between two checkpoints of a lease, as in etcd. Only leases that were granted a longer time get them.
    const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(300), random_min Duration::from_millis(500);
    /// Minimum time from the grant of a lease, the start of a term or the lease's last term checkpoint to its next term
    /// checkpoint. A shorter time would cause more log entries.
    const TERM_CHECKPOINT_INTERVAL: Duration = Duration::from_millis(500), random_min Duration::from_millis(1);
    /// Number of leases from which a new leader spreads deadlines that are close together, and also delays the first
    /// term checkpoints. Both give the clients time to send the renewals that they could not send without a leader.
    const SPREAD_FROM: usize = 1000, random_min 1;
    /// Maximum number of leases that a new leader lets expire in the same second, as etcd does.
    const EXPIRING_PER_SECOND_MAX: u32 = 750, random_min 1;
    /// Maximum number of timers of renewed leases that one search for expired leases or due checkpoints sets again. The
    /// search then stops early. A higher limit would block grants and renewals for longer than a few milliseconds.
    const RENEWED_BATCH: usize = 10_000, random_min 1;
    /// Time after which a failed revocation of a lease, or a failed checkpoint of a long lease, is repeated.
    const REVOKE_RETRY: Duration = Duration::from_secs(3), random_min Duration::from_millis(1);
    /// Number of timers that a heap may have beyond two per lease, before its outdated timers are removed. A lower
    /// limit would cause more clean-ups.
    const OUTDATED_TIMERS_MAX: usize = 64, random_min 1;
}

impl Expiry {
    /// Creates an instance without leases, for a member that is not the leader.
    #[must_use]
    pub fn new(options: Options) -> Self {
        Self {
            options,
            primary: false,
            terms: Terms::default(),
            promoted_at: Duration::ZERO,
            leases: HashMap::new(),
            timers: Timers::new(),
            checkpoint_timers: Timers::new(),
            next_check: None,
            removals: 0,
        }
    }

    /// Replaces all leases, after a start or a snapshot. This member is then no longer the leader, because leaders
    /// receive no snapshots.
    pub fn load(&mut self, leases: impl IntoIterator<Item = Lease>) {
        self.demote();
        self.removals += 1;
        self.leases.clear();
        self.leases.extend(leases.into_iter().map(|lease| (lease.id, LeaseState::new(&lease))));
    }

    /// Adds a granted lease.
    pub fn grant(&mut self, lease: Lease, now: Duration) {
        let mut state = LeaseState::new(&lease);
        if self.primary {
            let deadline = now + duration(lease.ttl);
            (state.deadline, state.renewed) = (deadline, true);
            set_timer(&mut self.timers, &mut state.timer, lease.id, deadline);
        }
        self.leases.insert(lease.id, state);
        self.schedule_checkpoint(lease.id, now);
    }

    /// Removes a revoked lease. Unknown ids are ignored.
    pub fn revoke(&mut self, id: i64) {
        self.removals += 1;
        self.leases.remove(&id);
        self.remove_outdated_timers();
    }

    /// Returns a number that increases whenever a lease may have been removed.
    #[must_use]
    pub fn removals(&self) -> u64 {
        self.removals
    }

    /// Records that a checkpoint was applied. `remaining_ttl` is in seconds if positive, a term checkpoint if negative,
    /// and 0 for the full time. Only the next leader uses it: the deadline does not change. Unknown ids are ignored.
    pub fn checkpoint_applied(&mut self, id: i64, remaining_ttl: i64, now: Duration) {
        let Some(state) = self.leases.get_mut(&id) else { return };
        state.applied_checkpoint = remaining_ttl;
        // If a different checkpoint is in flight, it will replace this one, so keep its value in `state.checkpoint`.
        if !state.in_flight || state.checkpoint == remaining_ttl {
            (state.checkpoint, state.in_flight) = (remaining_ttl, false);
            self.schedule_checkpoint(id, now);
        }
    }

    /// Reschedules checkpoints that [`Expiry::due_checkpoints`] returned and that did not enter the log.
    pub fn checkpoints_failed(&mut self, ids: impl IntoIterator<Item = i64>, now: Duration) {
        for id in ids {
            let Some(state) = self.leases.get_mut(&id) else { continue };
            // The log may contain an earlier checkpoint, so keep `state.checkpoint`: a renewal must still remove it.
            state.in_flight = false;
            if self.primary && state.uses_etcd_checkpoints(self.options) {
                // Use the short delay of revocations: the lease could expire within another `CHECKPOINT_INTERVAL`.
                let at = now + REVOKE_RETRY.get();
                state.checkpoint_timer = Some(at);
                self.checkpoint_timers.push(Reverse((at, id)));
            } else {
                self.schedule_checkpoint(id, now);
            }
        }
    }

    /// Records the start of a leader's term, after all checkpoints of earlier terms were applied. Stops measuring time.
    /// If this member is the new leader, the caller must call [`Expiry::promote`] after this call, and not before.
    pub fn start_term(&mut self, terms: Terms) {
        self.terms = terms;
        self.demote();
    }

    /// Returns the number of leases.
    #[must_use]
    pub fn count(&self) -> usize {
        self.leases.len()
    }

    /// Returns true if the lease exists.
    #[must_use]
    pub fn contains(&self, id: i64) -> bool {
        self.leases.contains_key(&id)
    }

    /// Returns the terms of the last two leaders.
    #[must_use]
    pub fn terms(&self) -> Terms {
        self.terms
    }

    /// Renews a lease: its full time to live starts again.
    ///
    /// # Errors
    /// All variants of [`ExpiryError`].
    pub fn renew(&mut self, id: i64, now: Duration) -> Result<Renewal, ExpiryError> {
        if !self.primary {
            return Err(ExpiryError::NotPrimary);
        }
        let state = self.leases.get_mut(&id).ok_or(ExpiryError::NotFound)?;
        if state.deadline <= now {
            return Err(ExpiryError::Expired);
        }
        if state.checkpoint != 0 && state.has_checkpoint_for_next_leader(self.terms.current) {
            // The client renewed in time, so the lease must not expire while the log removes the checkpoint.
            let until = now + duration(state.ttl);
            if until > state.deadline {
                (state.deadline, state.extension) = (until, Duration::ZERO);
            }
            return Ok(Renewal::RemoveCheckpointFirst);
        }
        let ttl = state.ttl;
        state.deadline = now + duration(ttl);
        (state.extension, state.renewed) = (Duration::ZERO, true);
        // Only the first renewal after a change of leader can make the deadline earlier, because
        // the extension for the election no longer applies.
        if state.deadline < state.timer {
            let deadline = state.deadline;
            set_timer(&mut self.timers, &mut state.timer, id, deadline);
            self.remove_outdated_timers();
        }
        Ok(Renewal::Renewed(ttl))
    }

    /// Returns the granted and the remaining time of a lease.
    ///
    /// # Errors
    /// [`ExpiryError::NotPrimary`], [`ExpiryError::NotFound`].
    pub fn remaining(&self, id: i64, now: Duration) -> Result<TimeToLive, ExpiryError> {
        if !self.primary {
            return Err(ExpiryError::NotPrimary);
        }
        let state = self.leases.get(&id).ok_or(ExpiryError::NotFound)?;
        let remaining = match state.deadline.checked_sub(now) {
            Some(remaining) => seconds(remaining),
            None => -seconds(now - state.deadline),
        };
        Ok(TimeToLive { granted: state.ttl, remaining })
    }

    /// Returns true if this member is the leader, and the lease exists and expired at `now` or before.
    #[must_use]
    pub fn is_expired(&self, id: i64, now: Duration) -> bool {
        self.primary && self.leases.get(&id).is_some_and(|state| state.deadline <= now)
    }

    /// Starts to measure time, because this member has become the leader. Every lease gets the remaining time in a
    /// valid checkpoint, or its full time. `extend` is added, because clients could not renew during the election.
    ///
    /// Leases with the same time to live would then all expire together if their clients have failed. If there are
    /// many, the later ones are extended by about a second for each 750 leases. This gives clients time to reconnect.
    pub fn promote(&mut self, extend: Duration, now: Duration) {
        self.demote();
        (self.primary, self.promoted_at) = (true, now);
        let mut order: Vec<(Duration, i64)> = Vec::with_capacity(self.leases.len());
        for (id, state) in &mut self.leases {
            state.deadline = now + extend + state.time_for_new_leader(self.terms.previous);
            (state.extension, state.renewed) = (extend, false);
            order.push((state.deadline, *id));
        }
        order.sort_unstable();
        if order.len() >= SPREAD_FROM.get() {
            self.spread(&order, extend, now);
        }
        for (_, id) in order {
            let state = self.leases.get_mut(&id).expect("`order` contains only existing leases");
            let deadline = state.deadline;
            set_timer(&mut self.timers, &mut state.timer, id, deadline);
            self.schedule_checkpoint(id, now);
        }
    }

    /// Stops measuring time, because this member is no longer the leader.
    pub fn demote(&mut self) {
        (self.primary, self.next_check) = (false, None);
        self.timers.clear();
        self.checkpoint_timers.clear();
        for state in self.leases.values_mut() {
            (state.checkpoint_timer, state.in_flight) = (None, false);
            // A checkpoint in flight may never be applied, so forget it until it is. It must not shorten the lease if
            // this member leads again, because another leader may have renewed the lease.
            state.checkpoint = state.applied_checkpoint;
        }
    }

    /// Returns true if this member is the leader and measures time.
    #[must_use]
    pub fn is_primary(&self) -> bool {
        self.primary
    }

    /// Returns the ids of up to `max` expired leases, earliest timer first; see [`REVOKE_BATCH`]. The caller must
    /// propose to revoke them. A lease that is not revoked is returned again after three seconds.
    ///
    /// To take only a few milliseconds, a call returns early after many renewed leases, and [`Expiry::next_timer`] is
    /// then not later than `now`. Timers of revoked leases do not count towards this limit.
    pub fn due(&mut self, now: Duration, max: usize) -> Vec<i64> {
        let mut due = Vec::new();
        let mut renewed = 0;
        while due.len() < max && renewed < RENEWED_BATCH.get() {
            let Some((at, id)) = pop_timer(&mut self.timers, now) else { break };
            let Some(state) = self.leases.get_mut(&id).filter(|state| state.timer == at) else {
                continue;
            };
            assert!(self.primary, "a member that does not lead has a timer for lease {id:x}");
            let expired = state.deadline <= now;
            let next = if expired { now + REVOKE_RETRY.get() } else { state.deadline };
            set_timer(&mut self.timers, &mut state.timer, id, next);
            if expired {
                due.push(id);
            } else {
                renewed += 1;
            }
        }
        due
    }

    /// Returns the ids of up to `max` leases whose checkpoint is due, each with the `remaining_ttl` to record; see
    /// [`CHECKPOINT_BATCH`]. Like `due`, a call returns early after many renewed leases.
    ///
    /// The caller must propose these checkpoints before the next call of [`Expiry::renew`]. A renewal needs a log
    /// entry that removes the lease's checkpoint, and that entry must follow the checkpoint in the log. The caller
    /// reports checkpoints that did not enter the log to [`Expiry::checkpoints_failed`].
    pub fn due_checkpoints(&mut self, now: Duration, max: usize) -> Vec<(i64, i64)> {
        let (mut due, mut rescheduled) = (Vec::new(), 0);
        while due.len() < max && rescheduled < RENEWED_BATCH.get() {
            let Some((at, id)) = pop_timer(&mut self.checkpoint_timers, now) else { break };
            let is_valid = |state: &&mut LeaseState| state.checkpoint_timer == Some(at);
            let Some(state) = self.leases.get_mut(&id).filter(is_valid) else { continue };
            state.checkpoint_timer = None;
            if state.deadline <= now || state.in_flight {
                continue;
            }
            let remaining_ttl = if state.uses_etcd_checkpoints(self.options) {
                let remaining = state.deadline - now;
                let remaining = seconds(remaining) + i64::from(remaining.subsec_nanos() > 0);
                (remaining < state.ttl).then_some(remaining)
            } else {
                state.term_checkpoint(self.terms.current, now).map(TermCheckpoint::encode)
            };
            match remaining_ttl {
                Some(remaining_ttl) => {
                    (state.checkpoint, state.in_flight) = (remaining_ttl, true);
                    due.push((id, remaining_ttl));
                }
                // The lease was renewed recently, or its time is too long for a term checkpoint. Check it again later.
                None => {
                    self.schedule_checkpoint(id, now);
                    rescheduled += 1;
                }
            }
        }
        due
    }

    /// Returns the earliest time at which [`Expiry::due_checkpoints`] may return a lease.
    #[must_use]
    pub fn next_checkpoint(&self) -> Option<Duration> {
        self.checkpoint_timers.peek().map(|Reverse((at, _))| *at)
    }

    /// Returns the earliest time at which [`Expiry::due`] or [`Expiry::due_checkpoints`] can return a lease.
    #[must_use]
    pub fn next_timer(&self) -> Option<Duration> {
        let at = |timers: &Timers| timers.peek().map(|Reverse((at, _))| *at);
        at(&self.timers).into_iter().chain(at(&self.checkpoint_timers)).min()
    }

    /// Returns the earliest time at which [`Expiry::due`] can return a lease.
    #[must_use]
    pub fn next_expiry(&self) -> Option<Duration> {
        self.timers.peek().map(|Reverse((at, _))| *at)
    }

    /// Returns the ids of all leases, ordered by deadline if this member is the leader, and otherwise by id.
    #[must_use]
    pub fn ids_by_deadline(&self) -> Vec<i64> {
        let mut order = self.deadlines();
        order.sort_unstable();
        order.into_iter().map(|(_, id)| id).collect()
    }

    /// Returns the ids of all leases, unordered, with the time at which each expires if this member leads.
    #[must_use]
    pub fn deadlines(&self) -> Vec<(Option<Duration>, i64)> {
        let deadline = |state: &LeaseState| self.primary.then_some(state.deadline);
        self.leases.iter().map(|(id, state)| (deadline(state), *id)).collect()
    }

    fn schedule_checkpoint(&mut self, id: i64, now: Duration) {
        let has_many_leases = self.leases.len() >= SPREAD_FROM.get();
        let Some(state) = self.leases.get_mut(&id).filter(|_| self.primary) else { return };
        let at = if state.uses_etcd_checkpoints(self.options) {
            // Compat: checkpoints stop once the recorded time is at most the interval. Do not switch to term
            // checkpoints then: they would replace the last checkpoint, but are invalid after the second change of
            // leader, or if a member of etcd leads next. The lease would then get its full time again.
            let remaining = if state.checkpoint > 0 { state.checkpoint } else { state.ttl };
            if duration(remaining) <= CHECKPOINT_INTERVAL.get() {
                return;
            }
            now + CHECKPOINT_INTERVAL.get()
        } else if self.terms.current > 0 {
            let at = state.next_term_checkpoint(self.promoted_at, now);
            // Most clients renew their leases soon after a change of leader, and a renewal that must remove a term
            // checkpoint needs a log entry. So if there are many leases, wait for the renewals.
            let ttl = duration(state.ttl);
            let delay = match state {
                LeaseState { renewed: false, .. } if has_many_leases => ttl / 2,
                LeaseState { renewed: false, checkpoint: 0, .. } => {
                    term_checkpoint::first_delay(ttl, self.terms.previous, self.terms.current)
                }
                _ => Duration::ZERO,
            };
            at.max(self.promoted_at + delay)
        } else {
            return;
        };
        state.checkpoint_timer = Some(at);
        self.checkpoint_timers.push(Reverse((at, id)));
        self.remove_outdated_timers();
    }

    /// Removes outdated timers once they are more than half of all timers.
    fn remove_outdated_timers(&mut self) {
        let timers_max = 2 * self.leases.len() + OUTDATED_TIMERS_MAX.get();
        let leases = &self.leases;
        if self.timers.len() > timers_max {
            self.timers
                .retain(|Reverse((at, id))| leases.get(id).is_some_and(|state| state.timer == *at));
        }
        if self.checkpoint_timers.len() > timers_max {
            self.checkpoint_timers.retain(|Reverse((at, id))| {
                leases.get(id).is_some_and(|state| state.checkpoint_timer == Some(*at))
            });
        }
    }
}

impl LeaseState {
    fn new(lease: &Lease) -> Self {
        Self {
            ttl: lease.ttl,
            checkpoint: lease.remaining_ttl,
            applied_checkpoint: lease.remaining_ttl,
            in_flight: false,
            deadline: Duration::ZERO,
            extension: Duration::ZERO,
            renewed: false,
            timer: Duration::ZERO,
            checkpoint_timer: None,
        }
    }

    /// Returns the time that a new leader gives the lease: the remaining time in etcd's checkpoint, or in a term
    /// checkpoint that the leader of the term `previous` wrote. Otherwise, it is the full time.
    fn time_for_new_leader(&self, previous: u64) -> Duration {
        if self.checkpoint > 0 {
            return duration(self.checkpoint);
        }
        let checkpoint = TermCheckpoint::decode(self.checkpoint)
            .and_then(|checkpoint| checkpoint.remaining_if_written_in(previous));
        checkpoint.unwrap_or(duration(self.ttl))
    }

    /// Returns true if the next leader would use the last checkpoint: it is etcd's, or from the term `current`.
    fn has_checkpoint_for_next_leader(&self, current: u64) -> bool {
        let checkpoint = TermCheckpoint::decode(self.checkpoint);
        self.checkpoint > 0
            || checkpoint
                .is_some_and(|checkpoint| checkpoint.remaining_if_written_in(current).is_some())
    }

    /// Returns true if the lease has etcd's checkpoints instead of term checkpoints.
    fn uses_etcd_checkpoints(&self, options: Options) -> bool {
        options.checkpoints && duration(self.ttl) > CHECKPOINT_INTERVAL.get()
    }

    /// Returns a term checkpoint with the remaining time, without the current extension, because the next leader
    /// extends the lease again. `None` if the lease was renewed in time, or if the time is too long to be encoded.
    fn term_checkpoint(&self, term: u64, now: Duration) -> Option<TermCheckpoint> {
        let remaining = (self.deadline - self.extension).saturating_sub(now);
        let is_idle = !self.renewed || remaining <= duration(self.ttl) / 2;
        TermCheckpoint::new(term, remaining).filter(|_| is_idle)
    }

    /// Returns the time of the next term checkpoint. For a renewed lease, this is when half of its time to live
    /// remains. After that point, each checkpoint follows after half of the remaining time.
    fn next_term_checkpoint(&self, promoted_at: Duration, now: Duration) -> Duration {
        let wait = if self.renewed {
            let (remaining, half) = (self.deadline.saturating_sub(now), duration(self.ttl) / 2);
            if remaining > half { remaining - half } else { remaining / 2 }
        } else {
            // The time since the start of the term doubles from one checkpoint to the next.
            now - promoted_at
        };
        now + wait.max(TERM_CHECKPOINT_INTERVAL.get())
    }
}

/// Converts a time to live from seconds to a `Duration`.
fn duration(seconds: i64) -> Duration {
    // Clamp the value, because checkpoints are not limited as grants are.
    Duration::from_secs(seconds.clamp(0, crate::MAX_TTL).unsigned_abs())
}

fn set_timer(timers: &mut Timers, timer: &mut Duration, id: i64, at: Duration) {
    *timer = at;
    timers.push(Reverse((at, id)));
}

/// Removes and returns the earliest timer, if it fires at `now` or before.
fn pop_timer(timers: &mut Timers, now: Duration) -> Option<(Duration, i64)> {
    let Reverse((at, _)) = timers.peek()?;
    if *at > now {
        return None;
    }
    timers.pop().map(|Reverse(timer)| timer)
}

fn seconds(duration: Duration) -> i64 {
    i64::try_from(duration.as_secs()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests;
