//! [`RawNode`], the interface of a raft node: it takes calls and messages, and returns the work to do as a [`Ready`].
//!
//! ```text
//!   default:               ready() -> store, send and apply its contents -> advance()
//!   async_storage_writes:  ready() -> send its messages, some of them to the storage threads -> step(responses)
//! ```
//!
//! The storage threads belong to the application: one writes the log, and one applies committed entries. Each must
//! process its messages in order, and `ready` can be called before they finish. A message to a storage thread carries
//! prepared responses, addressed to this node or to other nodes. The application must deliver these responses only
//! after the thread has finished the message: the append thread has made its contents durable, or the apply thread has
//! applied its entries.

mod elections;
mod reads;
mod repeats;

use crate::confchange::ChangeError;
use crate::config::{Config, ConfigError};
use crate::log::{EntryId, encoded_size};
use crate::raft::Raft;
use crate::ready::{Peer, Ready, SnapshotStatus, SoftState, StateType};
use crate::status::{BasicStatus, Status};
use crate::storage::Storage;
use crate::tracker::Progress;
use crate::{Error, LOCAL_APPEND_THREAD, LOCAL_APPLY_THREAD, is_local_target};
use bytes::Bytes;
use prost::Message as _;
use raftpb::{
    ConfChange, ConfChangeType, ConfChangeV2, ConfState, Entry, EntryType, HardState,
    MembershipChange, Message, MessageType,
};

/// One node of a raft cluster. Owns its [`Storage`].
#[derive(Debug)]
pub struct RawNode<S> {
    raft: Raft<S>,
    async_storage_writes: bool,
    /// The soft state and the hard state that the last `Ready` reported.
    soft_state: SoftState,
    hard_state: HardState,
    /// Messages to this node itself, which `advance` processes.
    steps_on_advance: Vec<Message>,
}

impl<S: Storage> RawNode<S> {
    /// Creates a node from the state in its storage.
    ///
    /// # Errors
    /// If the configuration is invalid, or the storage cannot be read or is inconsistent.
    pub fn new(config: Config, storage: S) -> Result<RawNode<S>, ConfigError> {
        let async_storage_writes = config.async_storage_writes;
        let raft = Raft::new(config, storage)?;
        let (soft_state, hard_state) = (raft.soft_state(), raft.hard_state());
        let steps_on_advance = Vec::new();
        Ok(RawNode { raft, async_storage_writes, soft_state, hard_state, steps_on_advance })
    }

    /// Starts a new cluster by appending the initial configuration to the empty log, as committed entries. All members
    /// must be started with the same `peers`, in the same order.
    ///
    /// Each peer gets one entry, which adds it as a voter. Membership changes ignore the id 0, so a peer with this id
    /// does not become a member.
    ///
    /// # Errors
    /// [`Error::Malformed`] if there are no peers or the log is not empty;
    /// [`Error::Change`] if the first peer has the id 0, because the configuration after the first entry would have no
    /// voter. After an error, the node is unchanged.
    pub fn bootstrap(&mut self, peers: &[Peer]) -> Result<(), Error> {
        if peers.is_empty() {
            return Err(Error::Malformed { what: "a bootstrap without peers" });
        }
        if self.raft.log.last_index() != 0 {
            return Err(Error::Malformed { what: "a bootstrap of a log that is not empty" });
        }
        let kind = ConfChangeType::ConfChangeAddNode;
        let change = |peer: &Peer| ConfChange {
            r#type: Some(kind.into()),
            node_id: Some(peer.id),
            context: peer.context.clone(),
            ..ConfChange::default()
        };
        // Only the first change can fail: after it, the configuration has a voter and is not joint.
        self.raft.config_after(&change(&peers[0]).to_v2())?;
        // Makes the next `Ready` report the hard state, whatever its value.
        self.hard_state = HardState::default();
        self.raft.become_follower(1, crate::NONE);
        let entries = peers.iter().zip(1u64..).map(|(peer, index)| Entry {
            r#type: Some(EntryType::EntryConfChange.into()),
            term: Some(1),
            index: Some(index),
            data: Some(change(peer).encode_to_vec().into()),
        });
        self.raft.log.append(entries);
        self.raft.log.committed = peers.len() as u64;
        // The configuration takes effect immediately, so that the node can campaign. Applying these
        // entries later changes nothing.
        for peer in peers {
            self.raft.apply_conf_change(&change(peer).to_v2())?;
        }
        Ok(())
    }

    /// Advances the node's time by one tick.
    pub fn tick(&mut self) {
        self.raft.tick();
    }

    /// Starts an election, unless this node is already the leader or not allowed to campaign.
    ///
    /// # Errors
    /// Currently none.
    pub fn campaign(&mut self) -> Result<(), Error> {
        self.raft.step(local(MessageType::MsgHup, crate::NONE))
    }

    /// Proposes an entry with this data.
    ///
    /// # Errors
    /// [`Error::ProposalDropped`] if the node cannot accept proposals now, for example because it knows no leader.
    pub fn propose(&mut self, data: Bytes) -> Result<(), Error> {
        self.propose_entries(vec![Entry { data: Some(data), ..Entry::default() }])
    }

    /// Proposes several entries at once: either all are accepted, or none. Cheaper than separate proposals.
    ///
    /// # Errors
    /// Same as [`Self::propose`]. A leader also returns `Error::Malformed` if `data` has no items.
    pub fn propose_all(&mut self, data: impl IntoIterator<Item = Bytes>) -> Result<(), Error> {
        let entry = |data| Entry { data: Some(data), ..Entry::default() };
        self.propose_entries(data.into_iter().map(entry).collect())
    }

    /// Proposes a membership change. The leader replaces the change with an empty entry if another change is in
    /// progress, or if the change cannot be applied.
    ///
    /// # Errors
    /// Same as [`Self::propose`]. A leader also returns `Error::Malformed` for a change with an unknown type or
    /// transition.
    pub fn propose_conf_change(&mut self, change: &impl MembershipChange) -> Result<(), Error> {
        let (kind, data) = change.to_entry();
        let (r#type, data) = (Some(kind.into()), Some(data));
        self.propose_entries(vec![Entry { r#type, data, ..Entry::default() }])
    }

    fn propose_entries(&mut self, entries: Vec<Entry>) -> Result<(), Error> {
        let mut proposal = local(MessageType::MsgProp, self.raft.id);
        proposal.entries = entries;
        self.raft.step(proposal)
    }

    /// Applies a committed membership change, and returns the new configuration.
    ///
    /// The application must call this for each entry with a membership change, in order, when it applies the entry. To
    /// reject a change, the application sets the node ids in `change` to 0. Entries that are covered by a stored
    /// snapshot must not be applied.
    ///
    /// # Errors
    /// If the current configuration does not allow the change. The configuration is then unchanged; if other nodes have
    /// applied the change, the cluster is inconsistent.
    pub fn apply_conf_change(&mut self, change: &ConfChangeV2) -> Result<ConfState, ChangeError> {
        self.raft.apply_conf_change(change)
    }

    /// Processes a message from another node, or a response from a storage thread.
    ///
    /// # Errors
    /// [`Error::StepLocalMsg`] or [`Error::Malformed`] for a message that a correct peer does not send;
    /// [`Error::StepPeerNotFound`] for a response from a node that is not in the configuration;
    /// [`Error::ProposalDropped`] for a proposal that cannot be accepted now. After an error, the node is unchanged,
    /// except that it adopts the higher term of a dropped proposal. A correct peer sends proposals without a term.
    pub fn step(&mut self, message: Message) -> Result<(), Error> {
        let kind = check_message(&message)?;
        let from_thread = is_local_target(message.from());
        if kind.is_local() && !from_thread {
            return Err(Error::StepLocalMsg);
        }
        let known = || self.raft.tracker.progress.contains_key(&message.from());
        if kind.is_response() && !from_thread && !known() {
            return Err(Error::StepPeerNotFound);
        }
        self.raft.step(message)
    }

    /// Returns an additional response that a removed node should send before it passes a vote request to `step`, or
    /// `None` if `request` needs none. The response carries the commit index to a candidate with a shorter log, which
    /// may otherwise wait for this node's vote forever. etcd-io/raft accepts the message, but does not send it.
    pub fn commit_for_candidate(&self, request: &Message) -> Option<Message> {
        self.raft.commit_for_candidate(request)
    }

    /// Returns true if [`Self::ready`] would return any work.
    pub fn has_ready(&self) -> bool {
        let raft = &self.raft;
        let hard_state = raft.hard_state();
        raft.soft_state() != self.soft_state
            || (!hard_state.is_empty() && hard_state != self.hard_state)
            || raft.log.unstable.next_snapshot().is_some()
            || !raft.messages.is_empty()
            || !raft.messages_after_append.is_empty()
            || raft.log.unstable.has_next_entries()
            || raft.log.has_next_committed_entries(raft.allow_unstable())
            || !raft.read_states.is_empty()
    }

    /// Returns all pending work. The next call does not return it again.
    ///
    /// # Panics
    /// Without asynchronous storage writes, if `advance` was not called for the previous `Ready`. This is detected only
    /// if `advance` had messages to process.
    pub fn ready(&mut self) -> Ready {
        let allow_unstable = self.raft.allow_unstable();
        let raft = &mut self.raft;
        let (soft_state, hard_state) = (raft.soft_state(), raft.hard_state());
        let entries = raft.log.unstable.next_entries();
        let term_or_vote_changed = hard_state.vote() != self.hard_state.vote()
            || hard_state.term() != self.hard_state.term();
        let mut ready = Ready {
            soft_state: (soft_state != self.soft_state).then_some(soft_state),
            hard_state: (hard_state != self.hard_state).then_some(hard_state),
            read_states: std::mem::take(&mut raft.read_states),
            must_sync: !entries.is_empty() || term_or_vote_changed,
            entries,
            snapshot: raft.log.unstable.next_snapshot().cloned(),
            committed_entries: raft.log.next_committed_entries(allow_unstable),
            messages: std::mem::take(&mut raft.messages),
        };
        self.soft_state = soft_state;
        self.hard_state = hard_state;
        let after_append = std::mem::take(&mut raft.messages_after_append);
        if self.async_storage_writes {
            self.add_storage_messages(&mut ready, after_append);
        } else {
            self.queue_for_advance(&mut ready, after_append);
        }
        let log = &mut self.raft.log;
        log.unstable.accept_in_progress();
        if let Some(last) = ready.committed_entries.last() {
            let size = encoded_size(&ready.committed_entries);
            log.accept_applying(last.index(), size, allow_unstable);
        }
        ready
    }

    /// Adds the messages for the two storage threads to `ready.messages`. `after_append` contains the messages that may
    /// be sent only once the current state is durable, such as votes and acknowledgements of appends.
    fn add_storage_messages(&self, ready: &mut Ready, after_append: Vec<Message>) {
        let hard_state = ready.hard_state.filter(|state| !state.is_empty());
        let append_needed = !ready.entries.is_empty()
            || hard_state.is_some()
            || ready.snapshot.is_some()
            || !after_append.is_empty();
        if append_needed {
            let mut append = local(MessageType::MsgStorageAppend, self.raft.id);
            append.to = Some(LOCAL_APPEND_THREAD);
            append.entries = ready.entries.clone();
            // The fields `term`, `vote` and `commit` carry the hard state to store.
            append.term = hard_state.and_then(|state| state.term);
            append.vote = hard_state.and_then(|state| state.vote);
            append.commit = hard_state.and_then(|state| state.commit);
            append.snapshot = ready.snapshot.clone();
            append.responses = after_append;
            append.responses.extend(self.append_response(ready));
            ready.messages.push(append);
        }
        if let Some(response) = self.apply_response(ready) {
            let mut apply = local(MessageType::MsgStorageApply, self.raft.id);
            apply.to = Some(LOCAL_APPLY_THREAD);
            apply.term = Some(0);
            apply.entries = ready.committed_entries.clone();
            apply.responses = vec![response];
            ready.messages.push(apply);
        }
    }

    /// The counterpart of `add_storage_messages` without storage threads. The messages in `after_append` for other
    /// nodes go into `ready.messages`. This is safe, because the application then stores the state before it sends any
    /// message. Messages to this node itself, and the responses that the storage threads would send, wait for
    /// `advance`.
    fn queue_for_advance(&mut self, ready: &mut Ready, after_append: Vec<Message>) {
        assert!(self.steps_on_advance.is_empty(), "`advance` was not called for the last `Ready`");
        let id = self.raft.id;
        let (own, others) = after_append.into_iter().partition::<Vec<_>, _>(|m| m.to() == id);
        ready.messages.extend(others);
        self.steps_on_advance = own;
        let responses = [self.append_response(ready), self.apply_response(ready)];
        self.steps_on_advance.extend(responses.into_iter().flatten());
    }

    /// Returns the response that this node must process once all entries that are now unstable (not yet durable) are
    /// durable. Returns `None` if there are no such entries and `ready` has no snapshot.
    ///
    /// A new leader can replace entries, and a later leader can append the same entries again. The response to their
    /// first write must not be mistaken for the response to their second write (an ABA problem). So a response contains
    /// the current term. If the node has a higher term when the response arrives, it ignores the acknowledgement of the
    /// entries. A later response replaces the ignored one: each response names the *last* unstable entry, even if an
    /// earlier `Ready` contained it, and so also covers all earlier writes.
    fn append_response(&self, ready: &Ready) -> Option<Message> {
        let raft = &self.raft;
        let has_unstable_entries = raft.log.unstable.len() > 0;
        if !has_unstable_entries && ready.snapshot.is_none() {
            return None;
        }
        let mut response = local(MessageType::MsgStorageAppendResp, LOCAL_APPEND_THREAD);
        response.to = Some(raft.id);
        response.term = Some(raft.term);
        if has_unstable_entries {
            let EntryId { term, index } = raft.log.last_entry_id();
            response.index = Some(index);
            response.log_term = Some(term);
        }
        response.snapshot = ready.snapshot.clone();
        Some(response)
    }

    /// Returns the response that this node must process once the committed entries in `ready` are applied, or `None` if
    /// there are none.
    fn apply_response(&self, ready: &Ready) -> Option<Message> {
        if ready.committed_entries.is_empty() {
            return None;
        }
        let mut response = local(MessageType::MsgStorageApplyResp, LOCAL_APPLY_THREAD);
        response.to = Some(self.raft.id);
        // With term 0, the response is valid in every term. This is safe, because committed entries stay committed.
        response.term = Some(0);
        response.entries = ready.committed_entries.clone();
        Some(response)
    }

    /// Reports that the application has finished the last [`Ready`]: stored, sent and applied its contents.
    ///
    /// # Panics
    /// With asynchronous storage writes, which report progress with responses instead.
    pub fn advance(&mut self) {
        assert!(
            !self.async_storage_writes,
            "with asynchronous storage writes, deliver the responses instead"
        );
        let mut steps = std::mem::take(&mut self.steps_on_advance);
        for message in steps.drain(..) {
            // An error only means that the message has become outdated.
            let _ = self.raft.step(message);
        }
        // Reuses the allocation.
        self.steps_on_advance = steps;
    }

    /// Returns the node's state, including the configuration. The progress of the members is empty unless this node is
    /// the leader.
    pub fn status(&self) -> Status {
        let leads = self.raft.state == StateType::Leader;
        let tracker = &self.raft.tracker;
        Status {
            basic: self.basic_status(),
            config: tracker.config.clone(),
            progress: if leads { tracker.progress.clone() } else { Default::default() },
        }
    }

    /// Returns the node's state without the configuration and the progress of the members. Does not allocate.
    pub fn basic_status(&self) -> BasicStatus {
        BasicStatus {
            id: self.raft.id,
            hard_state: self.raft.hard_state(),
            soft_state: self.raft.soft_state(),
            applied: self.raft.log.applied,
            lead_transferee: self.raft.lead_transferee,
        }
    }

    /// Returns true if this node is the leader and the only voter, and has committed an entry in its term. The state up
    /// to its commit index is then current, so that a read needs no confirmation by other members.
    pub fn is_single_voter_leader(&self) -> bool {
        self.raft.is_single_voter_leader()
    }

    /// Returns true if this node leads, and its last membership change is committed but not yet applied.
    pub fn is_applying_change(&self) -> bool {
        self.raft.is_applying_change()
    }

    /// Returns true if the log of this leader may have a membership change that is not applied, committed or not.
    pub fn may_have_unapplied_change(&self) -> bool {
        self.raft.may_have_unapplied_change()
    }

    /// Returns true if a snapshot from a leader is not yet stored. Its configuration is already in effect.
    pub fn has_unstable_snapshot(&self) -> bool {
        self.raft.log.unstable.snapshot.is_some()
    }

    /// Returns true if this node is a member, and there is no other voter or learner.
    pub fn is_only_member(&self) -> bool {
        let members = &self.raft.tracker.progress;
        members.len() == 1 && members.contains_key(&self.raft.id)
    }

    /// Calls `visitor` with the progress of each member, in order of id. Copies nothing.
    pub fn with_progress(&self, mut visitor: impl FnMut(u64, &Progress)) {
        for (id, progress) in &self.raft.tracker.progress {
            visitor(*id, progress);
        }
    }

    /// Reports that a message to `id` could not be sent.
    pub fn report_unreachable(&mut self, id: u64) {
        self.step_local(local(MessageType::MsgUnreachable, id));
    }

    /// Reports the result of sending a snapshot to `id`. The leader sends no appends to that member until this report
    /// or the member's acknowledgement.
    pub fn report_snapshot(&mut self, id: u64, status: SnapshotStatus) {
        let mut report = local(MessageType::MsgSnapStatus, id);
        report.reject = Some(status == SnapshotStatus::Failure);
        self.step_local(report);
    }

    /// Requests that the leader transfer its leadership to `transferee`.
    pub fn transfer_leader(&mut self, transferee: u64) {
        self.step_local(local(MessageType::MsgTransferLeader, transferee));
    }

    /// Makes a follower forget its leader, without changing its term, so that it can grant pre-votes. For applications
    /// that know that the leader has failed. Has no effect with lease-based reads.
    pub fn forget_leader(&mut self) {
        self.step_local(local(MessageType::MsgForgetLeader, crate::NONE));
    }

    /// Processes a message from this node itself, of a type that is never rejected.
    fn step_local(&mut self, mut message: Message) {
        // Leaves the field unset in a request without a sender, such as `MsgReadIndex`. This does not affect how raft
        // processes the message, because `from()` returns 0 in both cases.
        if message.from() == crate::NONE {
            message.from = None;
        }
        let rejected = self.raft.step(message).is_err();
        assert!(!rejected, "raft rejected a local message of a type that cannot be rejected");
    }

    /// Returns the stable log.
    pub fn storage(&self) -> &S {
        &self.raft.log.storage
    }

    /// Returns the stable log, for storing the contents of a [`Ready`].
    pub fn storage_mut(&mut self) -> &mut S {
        &mut self.raft.log.storage
    }

    /// Overrides the randomized election timeout, until the node next chooses a random one. This lets a test
    /// decide which node campaigns first.
    pub fn set_randomized_election_timeout(&mut self, ticks: u32) {
        self.raft.set_randomized_election_timeout(ticks);
    }

    /// Returns the index of the last entry, stable or not.
    pub fn last_index(&self) -> u64 {
        self.raft.log.last_index()
    }

    /// Returns the minimum number of ticks without a leader before an election.
    pub fn election_ticks(&self) -> u32 {
        self.raft.config.election_tick
    }

    /// Returns the index up to which the storage matches this node's log. The index decreases when a leader replaces
    /// stored entries, and increases again when the new entries are stored.
    pub fn stable_index(&self) -> u64 {
        self.raft.log.stable_index()
    }

    /// Returns the term of the entry at `index`, stable or not. `index` can also be that of the last compacted entry.
    /// Returns `None` if the term is unknown.
    pub fn term(&self, index: u64) -> Option<u64> {
        self.raft.log.term(index)
    }

    /// Returns the entries from the first one on, stable or not. If the storage returns its entries in parts,
    /// [`Self::entries_from`] returns the following ones.
    pub fn all_entries(&self) -> Vec<Entry> {
        self.raft.log.entries(self.raft.log.first_index(), u64::MAX).unwrap_or_default()
    }
}

/// Creates a message that originates on this node. For a report or request about a member, such as `MsgUnreachable`,
/// `from` is the id of that member.
fn local(kind: MessageType, from: u64) -> Message {
    Message { r#type: Some(kind.into()), from: Some(from), ..Message::default() }
}

/// Checks that the fields that the message's type requires are set and valid, so that later code can rely on them.
/// Returns the type. The entries of a `MsgReadIndexResp` are checked later, in `receive_read_index`.
fn check_message(message: &Message) -> Result<MessageType, Error> {
    let malformed = |what| Err(Error::Malformed { what });
    let Ok(kind) = MessageType::try_from(message.r#type.unwrap_or_default()) else {
        return malformed("a message of an unknown type");
    };
    // The storage threads send only these two types, and no node has the id of a storage thread. So any other message
    // with such a sender is forged or misrouted.
    let thread_response =
        matches!(kind, MessageType::MsgStorageAppendResp | MessageType::MsgStorageApplyResp);
    if is_local_target(message.from()) && !thread_response {
        return malformed("a message from a storage thread that is not a response");
    }
    // The index of the following entry would overflow.
    if message.index() == u64::MAX
        || message.snapshot.as_ref().is_some_and(|s| s.index() == u64::MAX)
    {
        return malformed("a message with an index that is too high");
    }
    if kind.is_local() {
        return Ok(kind);
    }
    let needs_sender = !matches!(
        kind,
        MessageType::MsgProp | MessageType::MsgReadIndex | MessageType::MsgForgetLeader
    );
    if needs_sender && message.from() == crate::NONE {
        return malformed("a message without a sender");
    }
    let needs_term = matches!(
        kind,
        MessageType::MsgApp
            | MessageType::MsgAppResp
            | MessageType::MsgVote
            | MessageType::MsgVoteResp
            | MessageType::MsgPreVote
            | MessageType::MsgPreVoteResp
            | MessageType::MsgSnap
            | MessageType::MsgHeartbeat
            | MessageType::MsgHeartbeatResp
            | MessageType::MsgTimeoutNow
            | MessageType::MsgReadIndexResp
    );
    if needs_term && message.term() == 0 {
        return malformed("a message without a term");
    }
    match kind {
        // The error text mentions only a gap, but is also used for entries with invalid terms.
        MessageType::MsgApp if !has_valid_entries(message) => malformed("an append with a gap"),
        MessageType::MsgSnap if message.snapshot.as_ref().is_none_or(|s| s.is_empty()) => {
            malformed("a snapshot message without a snapshot")
        }
        // After a snapshot with an invalid term, no append could match the log.
        MessageType::MsgSnap
            if message
                .snapshot
                .as_ref()
                .is_some_and(|s| s.term() == 0 || s.term() > message.term()) =>
        {
            malformed("a snapshot with an invalid term")
        }
        MessageType::MsgReadIndex if message.entries.len() != 1 => {
            malformed("a read request without exactly one entry")
        }
        MessageType::MsgProp if message.entries.is_empty() => {
            malformed("a proposal without entries")
        }
        _ => Ok(kind),
    }
}

/// Returns true if the entries of `append` have consecutive indexes that start after `append.index`, and their terms
/// neither decrease nor exceed the leader's term.
fn has_valid_entries(append: &Message) -> bool {
    let mut prev = EntryId { term: append.log_term(), index: append.index() };
    for entry in &append.entries {
        let id = EntryId::of(entry);
        if prev.index.checked_add(1) != Some(id.index) || id.term < prev.term {
            return false;
        }
        prev = id;
    }
    prev.term <= append.term()
}

#[cfg(test)]
mod tests;
