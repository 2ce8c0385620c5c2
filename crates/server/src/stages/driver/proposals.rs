//! Passes proposals to raft.
//!
//! While there is no leader, the proposals of this member's clients wait until one is elected or the clients time out,
//! as in etcd. Proposals that other members have forwarded, and proposals that arrive during a leadership transfer,
//! wait too; etcd drops these two kinds. A membership change waits for a leader, but fails during a transfer,
//! unless it is forwarded or a removal (`leader_removal.rs`).
//!
//! A proposal is valid for one term if this member leads, or if its leader has promised to check terms (`hints.rs`). Terms
//! never decrease along the log. So once an entry of a later term is applied, such a proposal has either had its result,
//! or can never be committed, and `Waiters::take_lost` returns it for another attempt. Other leaders may forward a
//! proposal to their successor, so its outcome is unknown (`lost_proposals.rs`).

use super::removal_sync::decode_change;
use super::{Driver, WaitingRequest};
use crate::error::Error;
use crate::queues::driver::Outbox;
use api::etcdserverpb::RevisionRaise;
use bytes::Bytes;
use raft::StateType;
use raftpb::Message;

limits::limit! {
    /// Maximum number of proposals of this member's clients that wait for a leader; further ones are rejected. An
    /// election takes a second, and the new leader can accept this number of proposals at once.
    pub(super) const LEADERLESS_PROPOSALS_MAX: usize = 4096, random_min 1;
    /// Maximum number of messages with forwarded proposals that wait for a leader; further ones are dropped. Dropping
    /// is safe: etcd drops every such message.
    pub(super) const LEADERLESS_FORWARDS_MAX: usize = 4096, random_min 1;
    /// Maximum number of membership changes that wait for a leader; further ones are rejected. Operators make one at a
    /// time.
    pub(super) const LEADERLESS_CHANGES_MAX: usize = 64, random_min 1;
}

/// A waiting proposal is withdrawn this many ticks before its timeout, so that its client learns that it has no effect.
const WITHDRAWAL_TICKS: u64 = 2;

/// The request id of a membership change that another member has forwarded. No client of this member waits for it.
const FORWARDED: u64 = 0;

impl Driver {
    /// Proposes an entry that only the leader may propose, such as the revocation of an expired lease. `id` identifies
    /// the request. The entry is passed to raft at once: if it waited for the next batch, a later input of the same
    /// driver step could end the leadership, and raft would forward the entry to the new leader. If this member does
    /// not know yet that it was deposed, it appends the entry in its old term, and the majority rejects appends of that
    /// term.
    pub(super) fn propose_as_leader(&mut self, id: u64, data: Bytes, out: &mut Outbox) {
        let leads = self.raw.basic_status().soft_state.state == StateType::Leader;
        if leads && apply::raise_in(&data).is_some_and(|raise| !self.has_only_members_of(&raise)) {
            let text = "the revision was not raised, because the members are changing: try again";
            out.replies.push((id, Err(Error::Other(text.to_owned()))));
        } else if !leads || self.raw.propose(data).is_err() {
            out.replies.push((id, Err(api::Error::NotLeader.into())));
        } else {
            // If the leader changes, `lost_proposals` determines which of the accepted proposals were lost.
            self.lost_proposals.proposal_accepted(id);
        }
    }

    /// Returns true if the next entry of this leader needs no other members than a raise names. It reaches no others, and
    /// could otherwise never commit.
    fn has_only_members_of(&self, raise: &RevisionRaise) -> bool {
        let is_named = |id| raise.members.contains(&id) || raise.missing.contains(&id);
        let mut has_others = self.raw.may_have_unapplied_change();
        self.raw.with_progress(|id, _| has_others |= !is_named(id));
        !has_others
    }

    /// Decides whether the leader delays `proposals` and `waiting_forwards` to collect a larger group
    /// (`proposal_groups.rs`). Returns true if it delays them. Otherwise, the leader records that they start a group.
    fn delay_or_start_group(&mut self) -> bool {
        let waiting = self.proposals.len() + self.waiting_forwards.len();
        if self.lead != self.id || self.raw.is_only_member() {
            self.proposal_groups.reset();
            return false;
        }
        let is_committed = self.raw.basic_status().hard_state.commit() == self.raw.last_index();
        let delays = self.proposal_groups.delays(waiting, is_committed, self.now);
        if !delays && waiting > 0 {
            self.proposal_groups.start(waiting, self.now);
        }
        delays
    }

    /// Returns true if the first waiting membership change must wait longer.
    ///
    /// Raft replaces a change with an empty entry until the leader has applied the previous change and the entries of
    /// earlier terms. A follower can be faster, so that its client already sends the next change. No change waits for an
    /// uncommitted one of this term: each was checked without the other, so together they could cost the quorum.
    fn delay_change(&mut self) -> bool {
        if self.waiting_conf_changes.is_empty() {
            return false;
        }
        let basic = self.raw.basic_status();
        let is_new_term = self.raw.term(self.applied) != Some(basic.hard_state.term());
        let is_too_early = self.raw.is_applying_change()
            || (is_new_term
                && (basic.soft_state.lead == self.id || self.removal_transfer.is_some()));
        self.delay_removal() || (is_too_early && basic.lead_transferee.is_none())
    }

    /// Passes the waiting membership changes and forwarded messages to raft, and then the proposals of this member's
    /// clients as one batch. All of them continue to wait while there is no leader. A leader can also delay the
    /// forwarded messages and the proposals briefly (`delay_or_start_group`).
    pub(super) fn propose(&mut self, out: &mut Outbox) {
        while self.lead != raft::NONE
            && !self.delay_change()
            && let Some(&WaitingRequest { id, ref content, .. }) = self.waiting_conf_changes.front()
        {
            self.removal_transfer = None;
            match self.raw.propose_conf_change(content) {
                Ok(()) => self.lost_proposals.proposal_accepted(id),
                Err(raft::Error::ProposalDropped) if id == FORWARDED => break,
                Err(error) => out.replies.push((id, Err(Error::Other(go::error_text(&error))))),
            }
            self.waiting_conf_changes.pop_front();
        }
        // Reject the changes that exceed the limit.
        let kept_count = self.waiting_conf_changes.len().min(LEADERLESS_CHANGES_MAX.get());
        for change in self.waiting_conf_changes.drain(kept_count..) {
            out.replies.push((change.id, Err(api::Error::TooManyRequests.into())));
        }
        let deadline = self.deadline_tick().saturating_sub(WITHDRAWAL_TICKS);
        // The clients of other members do not wait for this store. Own proposals join theirs, so that they cannot starve.
        let waits_for_store =
            self.backlog.is_full || (self.backlog.exists && self.waiting_forwards.is_empty());
        // Proposals must not overtake a removal that waits for a transfer: `lost_proposals` would then fail the removal.
        if self.lead == raft::NONE
            || (self.lead == self.id && waits_for_store)
            || self.removal_transfer.is_some()
        {
            self.proposal_groups.reset();
            for (id, content) in std::mem::take(&mut self.proposals) {
                self.wait_for_leader(WaitingRequest { id, content, deadline }, out);
            }
            return;
        }
        if self.delay_or_start_group() {
            return;
        }
        self.step_waiting_forwards();
        if self.waiting_proposals.is_empty() && self.proposals.is_empty() {
            return;
        }
        let mut batch = std::mem::take(&mut self.waiting_proposals);
        let new = self.proposals.drain(..);
        batch.extend(new.map(|(id, content)| WaitingRequest { id, content, deadline }));
        // `self.lead` can be outdated until the end of the step.
        let basic = self.raw.basic_status();
        let receiver = (basic.soft_state.lead, basic.hard_state.term());
        let term = (receiver.0 == self.id || receiver == self.lost_proposals.checks_terms)
            .then_some(receiver.1);
        let data = batch.iter().map(|proposal| proposal.content.clone());
        let result = if term.is_some() {
            self.raw.propose_in_term(data)
        } else {
            self.raw.propose_all(data)
        };
        match result {
            Ok(()) => {
                out.proposed = batch.back().map(|last| (last.id, self.now));
                let ids = batch.iter().map(|proposal| proposal.id);
                if term.is_none() {
                    ids.clone().for_each(|id| self.lost_proposals.proposal_accepted(id));
                }
                // A member without peers loses no proposal.
                if !self.raw.is_only_member() {
                    out.accepted.extend(ids.map(|id| (id, term)));
                }
            }
            // Raft rejects the batch during a leadership transfer, if the leadership was just lost, or if this leader
            // was removed from the cluster.
            Err(_) => batch.into_iter().for_each(|proposal| self.wait_for_leader(proposal, out)),
        }
    }

    /// Keeps a proposal until there is a leader, or rejects it if too many wait.
    fn wait_for_leader(&mut self, proposal: WaitingRequest<Bytes>, out: &mut Outbox) {
        if self.waiting_proposals.len() < LEADERLESS_PROPOSALS_MAX.get() {
            self.waiting_proposals.push_back(proposal);
        } else {
            out.replies.push((proposal.id, Err(api::Error::TooManyRequests.into())));
        }
    }

    /// Handles entries that another member has forwarded. Entries that no member could apply are dropped, because in the
    /// log they would stop all members.
    pub(super) fn handle_forward(&mut self, mut message: Message) {
        let from = message.from();
        message.entries.retain(|entry| match apply::check_entry(entry) {
            Ok(()) => true,
            Err(error) => {
                // Manual (peers): A member of etcd or of an earlier version forwarded a request that would stop all members,
                // such as a user with a name of more than 32,768 bytes.
                // Remedy: None: the request had no effect.
                tracing::warn!(
                    from = format_args!("{from:x}"),
                    error = go::error_text(&error),
                    "rejected a forwarded proposal: no member could apply it"
                );
                false
            }
        });
        let deadline = self.deadline_tick();
        // A membership change may have to wait (`delay_change`).
        message.entries.retain(|entry| {
            let Some(content) = decode_change(entry) else { return true };
            self.waiting_conf_changes.push_back(WaitingRequest {
                id: FORWARDED,
                content,
                deadline,
            });
            false
        });
        if message.entries.is_empty() {
            return;
        }
        if self.lead == self.id {
            // `propose` passes it to raft together with other proposals, possibly after a short delay.
            self.waiting_forwards.push_back((deadline, message));
        } else {
            self.step_forward(deadline, message);
        }
    }

    /// Passes all waiting forwarded messages to raft. If this member leads, it appends their entries together, so that
    /// they share a message to each follower. For another leader, the messages stay separate, because the size of a
    /// message between members is limited.
    fn step_waiting_forwards(&mut self) {
        let mut forwards = std::mem::take(&mut self.waiting_forwards);
        let basic = self.raw.basic_status();
        let accepts =
            basic.soft_state.state == StateType::Leader && basic.lead_transferee.is_none();
        forwards.retain(|(_, message)| self.is_for_this_term(message));
        if accepts && let Some((deadline, mut first)) = forwards.pop_front() {
            first.term =
                forwards.iter().fold(first.term, |term, (_, message)| term.max(message.term));
            first.entries.extend(forwards.drain(..).flat_map(|(_, message)| message.entries));
            forwards.push_front((deadline, first));
        }
        for (deadline, message) in forwards {
            self.step_forward(deadline, message);
        }
    }

    /// Returns false for a message that names a term in which this member does not lead. Its sender repeats it.
    fn is_for_this_term(&self, message: &Message) -> bool {
        let basic = self.raw.basic_status();
        message.term() == 0
            || (basic.soft_state.state, basic.hard_state.term())
                == (StateType::Leader, message.term())
    }

    /// Passes a forwarded message to raft. If no leader accepts it now, it waits until the tick `deadline`, or is
    /// dropped if too many messages wait.
    fn step_forward(&mut self, deadline: u64, message: Message) {
        if !self.is_for_this_term(&message) {
            return;
        }
        let from = message.from();
        match self.raw.step(message.clone()) {
            Ok(()) => {}
            Err(raft::Error::ProposalDropped)
                if self.waiting_forwards.len() < LEADERLESS_FORWARDS_MAX.get() =>
            {
                self.waiting_forwards.push_back((deadline, message));
            }
            Err(error) => {
                tracing::debug!(
                    from = format_args!("{from:x}"),
                    error = go::error_text(&error),
                    "raft refused a proposal"
                )
            }
        }
    }

    /// Drops the waiting proposals for which `is_abandoned` returns true.
    pub(crate) fn drop_waiting_proposals(&mut self, is_abandoned: impl Fn(u64) -> bool) {
        self.waiting_proposals.retain(|proposal| !is_abandoned(proposal.id));
    }

    /// Drops the waiting requests whose deadline has passed, so that they cannot take effect after their timeout.
    ///
    /// Compat: etcd reports `DeadlineExceeded` for a write that has found no leader, and its Go client then sends the write
    /// again. So this is the only place at which a submitted write gets that error.
    pub(super) fn drop_expired(&mut self, out: &mut Outbox) {
        let now = self.ticks;
        while self.waiting_conf_changes.pop_front_if(|change| change.deadline < now).is_some() {
            self.removal_transfer = None;
        }
        while let Some(proposal) =
            self.waiting_proposals.pop_front_if(|proposal| proposal.deadline < now)
        {
            out.replies.push((proposal.id, Err(api::Error::DeadlineExceeded.into())));
        }
        while self.waiting_forwards.pop_front_if(|(deadline, _)| *deadline < now).is_some() {}
    }
}
