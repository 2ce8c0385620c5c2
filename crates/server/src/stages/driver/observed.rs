//! Access to the state of a driver, for simulations.

use super::Driver;
use raftpb::{ConfState, Entry};

impl Driver {
    /// Returns the committed entries after index `after`, as far as raft has them.
    pub(crate) fn committed_entries(&self, after: u64) -> Vec<Entry> {
        let committed = self.raw.basic_status().hard_state.commit();
        let mut entries = self.raw.all_entries();
        // Spilled entries are returned in parts.
        while let Some(last) = entries.last().map(|last| last.index().max(after))
            && let rest @ [_, ..] = &*self.raw.entries_from(last + 1, u64::MAX)
        {
            entries.extend_from_slice(rest);
        }
        entries.retain(|entry| after < entry.index() && entry.index() <= committed);
        entries
    }

    /// Returns the index `applied`, and raft's configuration at that index. Returns `None` while a snapshot is being
    /// installed, because raft already uses the configuration of the snapshot.
    pub(crate) fn configuration(&self) -> Option<(u64, ConfState)> {
        if self.raw.has_unstable_snapshot() {
            return None;
        }
        let mut conf_state = ConfState::default();
        self.raw.with_progress(|id, progress| match progress.is_learner {
            true => conf_state.learners.push(id),
            false => conf_state.voters.push(id),
        });
        Some((self.applied, conf_state))
    }

    /// Returns the membership changes in the log, if this member campaigns.
    pub(crate) fn changes_of_candidate(&self) -> Vec<Entry> {
        match self.raw.basic_status().soft_state.state {
            raft::StateType::PreCandidate | raft::StateType::Candidate => {
                crate::log_storage::changes(&self.raw)
            }
            _ => Vec::new(),
        }
    }

    /// Returns the index of the last entry that the apply stage has reported to the driver as applied.
    pub(crate) fn applied(&self) -> u64 {
        self.applied
    }

    /// Returns the term of the entry at `index`, or `None` if raft's log does not know that index.
    pub(crate) fn log_term(&self, index: u64) -> Option<u64> {
        self.raw.term(index)
    }

    pub(crate) fn keep_leadership(&mut self) {
        self.leadership.disable();
    }

    pub(crate) fn is_log_stored(&self) -> bool {
        self.raw.stable_index() == self.raw.last_index()
    }
}
