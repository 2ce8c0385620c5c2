//! The quarantine of a member that has lost votes or entries. It takes no part in raft until one of two things happens:
//!
//! - The cluster proves that it has a quorum without this member. The member stops, and must be replaced.
//! - No majority remains, and every voter has reported its term and its last entry. The member votes again, in a higher
//!   term, and only for the newest log. That log has every committed entry that still exists.

use super::{Exit, Guard, Verdict};
use crate::greeting::Greeting;
use crate::record::Recovery;
use member::{Cluster, format_id};
use std::time::Duration;

/// Number of election timeouts after which a leader has proven that it does not need a member. A leader without a quorum
/// steps down within two.
pub(super) const QUORUM_TIMEOUTS: u32 = 3;

/// Time after which a member repeats why it waits.
const REPORT_PERIOD: Duration = Duration::from_secs(30);

impl Guard {
    /// Starts the quarantine, because the peer `witness` has proven a loss.
    pub(super) fn enter_quarantine(&mut self, witness: u64, now: Duration) {
        if self.log.is_only_voter {
            // The member commits entries without any message, so it is not enough to drop messages.
            return self.split_from(witness);
        }
        if !self.record.has_forgotten {
            // Manual (start): That member does not vote.
            // Remedy: Mount its newest disk, or see [Disks and volumes](when-things-go-wrong.md#disks-and-volumes).
            tracing::error!(
                remote_peer_id = format_id(witness),
                "this member has lost votes or entries that a peer remembers: its disk was emptied, or replaced by an \
                 old copy. It does not vote"
            );
            (self.record.has_forgotten, self.forgotten_at, self.is_urgent) = (true, now, true);
        }
    }

    /// Handles a sign that a peer with this history is the leader now.
    pub(super) fn leader_seen(&mut self, now: Duration) {
        if self.record.has_forgotten
            && now >= self.forgotten_at + self.election_timeout * QUORUM_TIMEOUTS
        {
            self.stop(Exit::RolledBack);
        }
    }

    /// Ends the quarantine, if that is possible without a leader.
    pub(super) fn review_quarantine(&mut self, cluster: &Cluster) {
        if !self.record.has_forgotten || self.exit.is_some() {
            return;
        }
        if self.is_empty() {
            self.stop(Exit::Emptied);
        } else if let Some(recovery) = self.recovery(cluster) {
            // Manual (start): A rolled-back member votes again.
            // Remedy: None.
            tracing::warn!(
                term = recovery.term,
                last_index = recovery.newest.index,
                "no majority has intact data, and all voters have reported their logs: voting again, only for the \
                 newest log"
            );
            (self.record.has_forgotten, self.record.recovery, self.is_urgent) =
                (false, recovery, true);
        }
    }

    /// Returns the conditions under which this member may vote again, or `None` if it must wait.
    fn recovery(&self, cluster: &Cluster) -> Option<Recovery> {
        let (voters, own) = (self.newest_voters(cluster), self.log.current);
        let (mut term, mut newest, mut intact) = (own.term, own.entry, 0);
        for id in voters.iter().filter(|id| **id != self.record.id) {
            let contact = self.contacts.get(id).filter(|contact| !contact.has_other_history())?;
            let peer = &contact.greeting;
            (term, newest) = (term.max(peer.current.term), newest.max(peer.current.entry));
            // A peer that has received all reports a moment earlier must not cause the replacement of this member.
            let has_just_recovered = peer.recovery_term > peer.durable.entry.term;
            intact += usize::from(contact.verdict == Verdict::Accepted && !has_just_recovered);
        }
        let remembered = self.reports().filter_map(|peer| peer.memory);
        let term = remembered.map(|memory| memory.durable.term).fold(term, u64::max);
        let is_needed = voters.contains(&self.record.id) && intact * 2 <= voters.len();
        let is_complete = newest >= self.record.history.committed();
        // A clone at another address must not take the place of an original that is only down.
        let has_url = self.reports().any(|peer| peer.responder == Some(self.record.run.process));
        (is_needed && is_complete && has_url)
            .then_some(Recovery { term: term.saturating_add(1), newest })
    }

    /// Returns the latest greeting of each peer with this history.
    fn reports(&self) -> impl Iterator<Item = &Greeting> {
        let contacts = self.contacts.values().filter(|contact| !contact.has_other_history());
        contacts.map(|contact| &contact.greeting)
    }

    /// Returns the voters in the most recent list that this member or a peer has.
    fn newest_voters(&self, cluster: &Cluster) -> Vec<u64> {
        let ahead = self.reports().filter(|peer| peer.durable.entry > self.log.durable.entry);
        match ahead.max_by_key(|peer| peer.durable.entry) {
            Some(peer) => peer.voters.clone(),
            None => cluster.voters().map(|voter| voter.id).collect(),
        }
    }

    /// Returns true if the guard may be the reason why this member has no leader, and logs that from time to time.
    pub(super) fn report_waiting(&mut self, cluster: &Cluster, now: Duration) -> bool {
        let rejects_peer = self.contacts.keys().any(|id| !self.accepts(*id));
        let lacks_entries = self.log.current.entry < self.required_entry();
        if !(self.record.has_forgotten || (self.log.lead == 0 && (rejects_peer || lacks_entries))) {
            self.next_report = now + self.election_timeout * (QUORUM_TIMEOUTS + 2);
            return false;
        }
        if now >= self.next_report {
            self.next_report = now + REPORT_PERIOD;
            let is_elsewhere = |peer: &Greeting| {
                peer.lead == peer.from && peer.responder != Some(self.record.run.process)
            };
            if self.record.has_forgotten && self.reports().any(is_elsewhere) {
                // Manual (start): The process takes no part in the cluster, and changes nothing.
                // Remedy: If the member has moved, stop the service on this machine.
                tracing::error!(
                    "this process has an old copy of a member, and the leader does not reach it at that member's peer \
                     URL: if the member has moved to another machine, stop this process. Otherwise, make the URL lead here"
                );
                return true;
            }
            let is_present = |id: &u64| {
                let contact = self.contacts.get(id).filter(|_| self.accepts(*id));
                contact.is_some_and(|contact| {
                    now < contact.received_at + self.election_timeout * QUORUM_TIMEOUTS
                })
            };
            // A learner never forgets its leader, so only a voter shows that the cluster works without this member.
            let has_leader = |peer: &Greeting| {
                peer.lead != 0 && peer.voters.contains(&peer.from) && is_present(&peer.from)
            };
            if !self.record.has_forgotten && self.reports().any(has_leader) {
                return true;
            }
            let name = |id| match cluster.member(id) {
                Some(member) => format!("{} ({id:x})", member.name),
                None => format_id(id),
            };
            let voters = self.newest_voters(cluster).into_iter();
            let missing: Vec<_> =
                voters.filter(|id| *id != self.record.id && !is_present(id)).map(name).collect();
            // Manual (start): No majority has intact data.
            // Remedy: Start the members in `waiting-for`, or [force a new cluster](recovery.md#the-quorum-is-lost).
            tracing::error!(
                waiting_for = missing.join(", "),
                last_index = self.log.current.entry.index,
                committed_index = self.record.history.committed().index,
                "the cluster waits, because the running members may lack acknowledged writes: start the missing \
                 members with their newest data. If that data is lost, restart the member with the highest last-index \
                 with --force-new-cluster, or restore a backup"
            );
        }
        true
    }
}
