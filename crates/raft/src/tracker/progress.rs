//! The leader's view of one follower's log, and the mode in which it sends entries to that follower.
//!
//! ```text
//!             rejected, unreachable            snapshot needed
//!   Replicate ---------------------> Probe ---------------------> Snapshot
//!      ^                             |  ^                            |
//!      +-------- an append matched --+  +------ snapshot ended ------+
//! ```
//!
//! - Probe: the follower's last matching index is a guess. The leader sends one append at a time until one is
//!   acknowledged.
//! - Replicate: the leader sends appends without waiting for acknowledgements, limited by the in-flight window.
//! - Snapshot: the follower needs compacted entries. The leader sends no appends until the snapshot ends. It ends when
//!   the transport reports its success or failure, or when the follower acknowledges an index from which the leader's
//!   log can continue.
//!
//! Invariant: `matched < next`.

use super::Inflights;
use std::collections::BTreeMap;
use std::fmt;

/// The mode in which the leader sends entries to a follower.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum ProgressState {
    /// One append at a time.
    #[default]
    Probe,
    /// Appends without waiting for acknowledgements.
    Replicate,
    /// No appends until a snapshot is received.
    Snapshot,
}

impl fmt::Display for ProgressState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            ProgressState::Probe => "StateProbe",
            ProgressState::Replicate => "StateReplicate",
            ProgressState::Snapshot => "StateSnapshot",
        })
    }
}

/// The progress of all members, by id.
pub type ProgressMap = BTreeMap<u64, Progress>;

/// The leader's view of one member's log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Progress {
    /// The highest index up to which the member's log is known to match the leader's.
    pub matched: u64,
    /// The next index to send.
    pub next: u64,
    /// The commit index in the last message to the member. Reduced if entries up to this index must be sent again,
    /// because a member that lacks these entries may have ignored that commit index.
    pub sent_commit: u64,
    /// The mode in which entries are sent.
    pub state: ProgressState,
    /// In state Snapshot, the index of the snapshot being sent. 0 in the other states.
    pub pending_snapshot: u64,
    /// Whether the leader has heard from the member since the last quorum check.
    pub recent_active: bool,
    /// Whether sending is paused, because a probe is not yet acknowledged or the window is full. A heartbeat response
    /// permits one more append, in case the last one was lost.
    pub msg_app_flow_paused: bool,
    /// In state Replicate, the appends in flight.
    pub inflights: Inflights,
    /// Whether the member is a learner.
    pub is_learner: bool,
}

impl Progress {
    /// Creates the progress of a member whose log is unknown. The leader starts to probe at `next`.
    pub fn new(next: u64, inflights: Inflights, is_learner: bool) -> Progress {
        Progress {
            matched: 0,
            next,
            sent_commit: 0,
            state: ProgressState::Probe,
            pending_snapshot: 0,
            recent_active: false,
            msg_app_flow_paused: false,
            inflights,
            is_learner,
        }
    }

    /// Switches to state Probe. Probing starts after `matched`, or after the pending snapshot if its index is higher.
    pub fn become_probe(&mut self) {
        // Assume that the member has received the pending snapshot. If it has not, it rejects the probe.
        let sent = if self.state == ProgressState::Snapshot { self.pending_snapshot } else { 0 };
        self.reset_state(ProgressState::Probe);
        self.next = self.matched.max(sent) + 1;
        self.sent_commit = self.sent_commit.min(self.next - 1);
    }

    /// Switches to state Replicate. Sending starts after the last matching index.
    pub fn become_replicate(&mut self) {
        self.reset_state(ProgressState::Replicate);
        self.next = self.matched + 1;
    }

    /// Switches to state Snapshot, until the snapshot at `index` is received.
    pub fn become_snapshot(&mut self, index: u64) {
        self.reset_state(ProgressState::Snapshot);
        self.pending_snapshot = index;
        self.next = index + 1;
        self.sent_commit = index;
    }

    /// Records that an append with this number of entries and payload bytes was sent.
    pub fn sent_entries(&mut self, entries: usize, bytes: u64) {
        match self.state {
            ProgressState::Replicate => {
                if entries > 0 {
                    self.next += entries as u64;
                    self.inflights.add(self.next - 1, bytes);
                }
                // A full window pauses sending. Each heartbeat response then permits one append without entries.
                self.msg_app_flow_paused = self.inflights.is_full();
            }
            ProgressState::Probe => self.msg_app_flow_paused |= entries > 0,
            ProgressState::Snapshot => unreachable!("an append to a member awaiting a snapshot"),
        }
    }

    /// Returns true if an append with commit index `commit` could advance the member's commit index. A member commits
    /// only entries that it has received. So if the last commit index that was sent is `next - 1` or higher, a higher
    /// commit index has no effect until more entries are sent.
    pub fn can_bump_commit(&self, commit: u64) -> bool {
        commit > self.sent_commit && self.sent_commit < self.next - 1
    }

    /// Records that the member acknowledged all entries up to `index`. Returns false if that was already known.
    pub fn maybe_update(&mut self, index: u64) -> bool {
        if index <= self.matched {
            return false;
        }
        self.matched = index;
        self.next = self.next.max(index + 1);
        self.msg_app_flow_paused = false;
        true
    }

    /// Lowers `next` after the member rejected an append. `rejected` is the index just before the entries of that
    /// append, and `match_hint` is the highest index at which the logs could match. Returns false, and changes nothing,
    /// if the rejection is outdated.
    pub fn maybe_decrement(&mut self, rejected: u64, match_hint: u64) -> bool {
        if self.state == ProgressState::Replicate {
            if rejected <= self.matched {
                return false;
            }
            self.next = self.matched + 1;
            self.sent_commit = self.sent_commit.min(self.next - 1);
            return true;
        }
        // The rejection must belong to the latest probe.
        if self.next - 1 != rejected {
            return false;
        }
        self.next = rejected.min(match_hint.saturating_add(1)).max(self.matched + 1);
        self.sent_commit = self.sent_commit.min(self.next - 1);
        self.msg_app_flow_paused = false;
        true
    }

    /// Returns true if no append can be sent now.
    pub fn is_paused(&self) -> bool {
        self.state == ProgressState::Snapshot || self.msg_app_flow_paused
    }

    fn reset_state(&mut self, state: ProgressState) {
        self.msg_app_flow_paused = false;
        self.pending_snapshot = 0;
        self.state = state;
        self.inflights.reset();
    }
}

impl fmt::Display for Progress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} match={} next={}", self.state, self.matched, self.next)?;
        if self.is_learner {
            f.write_str(" learner")?;
        }
        if self.is_paused() {
            f.write_str(" paused")?;
        }
        if self.pending_snapshot > 0 {
            write!(f, " pendingSnap={}", self.pending_snapshot)?;
        }
        if !self.recent_active {
            f.write_str(" inactive")?;
        }
        if self.inflights.count() > 0 {
            write!(f, " inflight={}", self.inflights.count())?;
            if self.inflights.is_full() {
                f.write_str("[full]")?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn progress(state: ProgressState, matched: u64, next: u64) -> Progress {
        Progress { state, matched, ..Progress::new(next, Inflights::new(256, 0), false) }
    }

    #[test]
    fn probing_resumes_after_the_pending_snapshot_or_the_match_index() {
        let mut snapshot = progress(ProgressState::Snapshot, 1, 11);
        snapshot.pending_snapshot = 10;
        snapshot.become_probe();
        assert_eq!((snapshot.matched, snapshot.next), (1, 11));
        let mut stream = progress(ProgressState::Replicate, 1, 5);
        stream.become_probe();
        assert_eq!((stream.matched, stream.next), (1, 2));
    }

    #[test]
    fn outdated_rejections_are_ignored() {
        // `want_next` is `None` if the rejection must be ignored.
        let check = |state, matched, next, rejected, hint, want_next| {
            let mut progress = progress(state, matched, next);
            let is_current = progress.maybe_decrement(rejected, hint);
            assert_eq!(is_current.then_some(progress.next), want_next);
        };
        use ProgressState::{Probe, Replicate};
        check(Replicate, 5, 10, 5, 5, None); // not above the matching index
        check(Replicate, 5, 10, 4, 4, None);
        check(Replicate, 5, 10, 9, 9, Some(6));
        check(Probe, 0, 1, 5, 5, None); // does not belong to the latest probe
        check(Probe, 0, 10, 5, 5, None);
        check(Probe, 0, 10, 9, 9, Some(9));
        check(Probe, 0, 2, 1, 1, Some(1)); // never below 1
        check(Probe, 0, 10, 9, 2, Some(3)); // skips to the hint
        check(Probe, 0, 10, 9, 0, Some(1));
    }
}
