//! Proposals whose outcome is unknown because the leader failed: membership changes, and proposals that are not valid for
//! only one term (`proposals.rs`).
//!
//! Proposals that were forwarded to a leader before it failed are either in the log of the next leader, or lost. Once
//! the first entry of that leader is applied on this member, all entries before it are applied too, and their clients
//! have received results. The remaining clients then receive an error: the outcome of their requests is unknown. etcd
//! returns the same error after a timeout of seven seconds.
//!
//! If the previous leader was deposed while it worked, it may still forward these proposals to the next leader. In
//! that case, this member waits a few ticks before it fails the proposals.

limits::limit! {
    /// Ticks in which a deposed leader may forward its proposals to the next one, before their clients get an error.
    /// The value assumes that a message between members takes less than one tick.
    pub(super) const FORWARDING_TICKS: u64 = 3, random_min 1;
}

/// The ids of the proposals that may be lost with a leader.
#[derive(Debug, Default)]
pub(super) struct LostProposals {
    /// Id of the last proposal that raft accepted, or 0 before the first one. Ids increase.
    last_accepted: u64,
    /// Term of the last known leader.
    term: u64,
    unresolved: Option<Unresolved>,
    applied_term: u64,
    /// The last member that has promised to check the terms of proposals, and the term of that promise. What it receives has
    /// a known outcome.
    pub checks_terms: (u64, u64),
}

/// The proposals that raft accepted before a change of the leader.
#[derive(Debug)]
struct Unresolved {
    /// Id of the last of these proposals.
    up_to: u64,
    /// Term of the next leader.
    term: u64,
    /// The first tick at which the proposals may be failed, because the previous leader no longer forwards them.
    due: u64,
}

impl LostProposals {
    /// Records that raft accepted a proposal.
    pub(super) fn proposal_accepted(&mut self, id: u64) {
        self.last_accepted = self.last_accepted.max(id);
    }

    /// Records that `term` has a leader. `now` is the current tick. `was_lost` is true if a fast election has replaced
    /// the previous leader. If the term is the same as in the last call, the leader has not changed, and no proposal is
    /// lost.
    pub(super) fn leader_elected(&mut self, term: u64, now: u64, was_lost: bool) {
        if std::mem::replace(&mut self.term, term) != term && self.last_accepted > 0 {
            let due = now + if was_lost { 0 } else { FORWARDING_TICKS.get() };
            self.unresolved = Some(Unresolved { up_to: self.last_accepted, term, due });
        }
    }

    /// Returns the term of the entry if it is the first applied one of that term.
    pub(super) fn entry_applied(&mut self, term: Option<u64>) -> Option<u64> {
        term.filter(|term| *term > self.applied_term).inspect(|term| self.applied_term = *term)
    }

    /// Returns true if proposals were accepted before a change of the leader, and `take_lost` has not reported them.
    /// This is also true if all of them already have results, because this type does not track results.
    pub(super) fn has_unresolved(&self) -> bool {
        self.unresolved.is_some()
    }

    /// Returns the id of the last proposal before a change of the leader, once an entry of the next leader is applied
    /// and the time for forwarding has passed. Proposals up to this id that still have no result then fail with an
    /// unknown outcome. Returns the id once for each change.
    pub(super) fn take_lost(&mut self, tick: u64) -> Option<u64> {
        let is_due = |unresolved: &mut Unresolved| {
            unresolved.due <= tick && self.applied_term >= unresolved.term
        };
        self.unresolved.take_if(is_due).map(|unresolved| unresolved.up_to)
    }
}
