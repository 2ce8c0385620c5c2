//! The state of `fast_election.rs`.

#[derive(Debug, Default)]
pub(super) struct FastElection {
    /// Set until a leader is known.
    pub loss: Option<Loss>,
    /// The last term whose leader has returned. Its port may be closed by a firewall, so this no longer counts.
    pub false_alarm_term: u64,
    /// True if a peer became inactive in the last tick.
    pub has_lost_peer: bool,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Loss {
    pub leader: u64,
    pub term: u64,
    /// The tick at which the fast election ends.
    pub end: u64,
    pub yields_until: u64,
}

impl FastElection {
    /// Records that `term` has a leader. Returns true if it replaces a lost one.
    pub(super) fn leader_found(&mut self, term: u64) -> bool {
        if self.loss.take_if(|loss| loss.term == term).is_some() {
            self.false_alarm_term = term;
        }
        self.loss.take().is_some()
    }
}
