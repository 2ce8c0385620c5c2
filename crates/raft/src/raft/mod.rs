//! The state machine of one node. [`crate::RawNode`] owns it and calls `step` with each message. `step` adds the
//! resulting work to `messages`, the log and `read_states`, from which [`crate::RawNode::ready`] returns it to the
//! application.
//!
//! ```text
//!                    times out                 wins the pre-vote
//!   Follower ------------------> PreCandidate ------------------> Candidate
//!      ^  ^   (without pre_vote: to Candidate)                        |
//!      |  +------------- loses, or hears from a leader ---------------+
//!      |                                                              | wins
//!      +---- higher term, no quorum, removed ---- Leader <------------+
//! ```
//!
//! This file contains the state, its transitions, and the code that all roles share. Invariants: the term never
//! decreases; a vote never changes within a term; a leader only appends to its log.

mod candidate;
pub(crate) mod election;
mod follower;
mod leader;
mod membership;
mod read_index;
mod replication;

use crate::config::{Config, ConfigError, ReadOnlyOption};
use crate::hex::Hex;
use crate::log::{EntryId, RaftLog, encoded_size, payload_size};
use crate::rand::Rand;
use crate::read_only::ReadOnly;
use crate::ready::{ReadState, SoftState, StateType};
use crate::storage::Storage;
use crate::tracker::{Progress, ProgressTracker};
use crate::{Error, NONE, confchange};
use election::Campaign;
use raftpb::{Entry, HardState, Message, MessageType, Snapshot};
use tracing::{debug, info};

#[derive(Debug)]
pub(crate) struct Raft<S> {
    pub(crate) id: u64,
    pub(crate) term: u64,
    /// The node for which this node has voted in `term`, or `NONE`.
    pub(crate) vote: u64,
    pub(crate) state: StateType,
    /// The leader in `term`, or `NONE` if it is unknown.
    pub(crate) lead: u64,
    pub(crate) is_learner: bool,
    pub(crate) log: RaftLog<S>,
    pub(crate) tracker: ProgressTracker,
    /// Messages that can be sent immediately.
    pub(crate) messages: Vec<Message>,
    /// Messages that must wait until the hard state and all entries that are unstable now are durable. Some of them are
    /// addressed to this node itself.
    pub(crate) messages_after_append: Vec<Message>,
    pub(crate) read_states: Vec<ReadState>,
    /// The node to which this leader is transferring its leadership, if any.
    pub(crate) lead_transferee: Option<u64>,
    /// The log can contain an unapplied membership change up to this index. No other change may be proposed before this
    /// index is applied.
    pending_conf_index: u64,
    /// Payload bytes of this leader's proposals that are not yet applied. Approximate, because the size of each applied
    /// entry is subtracted, including those of earlier leaders.
    unapplied_size: u64,
    read_only: ReadOnly,
    /// Read requests that arrived before this leader committed an entry in its term.
    pending_reads: Vec<Message>,
    /// Ticks since the election timer was reset; for a leader, since its last quorum check.
    pub(crate) election_elapsed: u32,
    heartbeat_elapsed: u32,
    /// In ticks, in `[election_tick, 2 * election_tick)`. Chosen at random whenever the node becomes follower,
    /// candidate or leader.
    randomized_election_timeout: u32,
    rand: Rand,
    pub(crate) config: Config,
}

impl<S: Storage> Raft<S> {
    pub(crate) fn new(config: Config, storage: S) -> Result<Raft<S>, ConfigError> {
        config.validate()?;
        let or_if_zero = |limit: u64, fallback: u64| if limit == 0 { fallback } else { limit };
        // At least one entry must always be returned for applying, even if `max_size_per_msg` is 0.
        let applying_size_max =
            or_if_zero(config.max_committed_size_per_ready, config.max_size_per_msg).max(1);
        let (hard_state, conf_state) = storage.initial_state()?;
        let log = RaftLog::new(storage, applying_size_max)?;
        let mut raft = Raft {
            id: config.id,
            term: hard_state.term(),
            vote: hard_state.vote(),
            state: StateType::Follower,
            lead: NONE,
            is_learner: false,
            log,
            tracker: ProgressTracker::new(config.max_inflight_msgs, config.max_inflight_bytes),
            messages: Vec::new(),
            messages_after_append: Vec::new(),
            read_states: Vec::new(),
            lead_transferee: None,
            pending_conf_index: 0,
            unapplied_size: 0,
            read_only: ReadOnly::default(),
            pending_reads: Vec::new(),
            election_elapsed: 0,
            heartbeat_elapsed: 0,
            randomized_election_timeout: 0,
            rand: Rand::new(config.seed, config.id),
            config,
        };
        raft.config.max_uncommitted_entries_size =
            or_if_zero(raft.config.max_uncommitted_entries_size, u64::MAX);
        let changed = confchange::restore(&raft.tracker, raft.log.last_index(), &conf_state)?;
        raft.switch_to_config(changed);
        raft.load_hard_state(&hard_state)?;
        raft.become_follower(raft.term, NONE);
        Ok(raft)
    }

    fn load_hard_state(&mut self, hard_state: &HardState) -> Result<(), ConfigError> {
        let check_range = |what, index, low, high| {
            if (low..=high).contains(&index) {
                Ok(())
            } else {
                Err(ConfigError::OutOfLog { what, index, low, high })
            }
        };
        if !hard_state.is_empty() {
            let (low, high) = (self.log.committed, self.log.last_index());
            check_range("commit index", hard_state.commit(), low, high)?;
            self.log.committed = hard_state.commit();
        }
        if self.config.applied > 0 {
            let (low, high) = (self.log.applied, self.log.committed);
            check_range("applied index", self.config.applied, low, high)?;
            self.log.applied_to(self.config.applied, 0);
        }
        Ok(())
    }

    pub(crate) fn soft_state(&self) -> SoftState {
        SoftState { lead: self.lead, state: self.state }
    }

    pub(crate) fn hard_state(&self) -> HardState {
        HardState { term: Some(self.term), vote: Some(self.vote), commit: Some(self.log.committed) }
    }

    /// Returns true if entries can be applied before they are durable on this node. Without asynchronous storage
    /// writes, this is always safe, because the application stores the entries of a `Ready` before it applies them.
    /// With asynchronous storage writes, the application must set `apply_unstable`.
    pub(crate) fn allow_unstable(&self) -> bool {
        !self.config.async_storage_writes || self.config.apply_unstable
    }

    pub(crate) fn tick(&mut self) {
        match self.state {
            StateType::Leader => self.tick_heartbeat(),
            _ => self.tick_election(),
        }
    }

    /// Processes a message of any type, from another node or from this one. A message without a term is valid in every
    /// term: it is local or a forwarded request.
    pub(crate) fn step(&mut self, message: Message) -> Result<(), Error> {
        let kind = message.r#type();
        if message.term() > self.term {
            if !self.adopt_higher_term(&message, kind) {
                return Ok(());
            }
        } else if message.term() != 0 && message.term() < self.term {
            self.respond_to_lower_term(message, kind);
            return Ok(());
        }
        match kind {
            MessageType::MsgHup => {
                let pre_vote = self.config.pre_vote;
                self.hup(if pre_vote { Campaign::PreElection } else { Campaign::Election });
            }
            MessageType::MsgStorageAppendResp => self.storage_append_done(message),
            MessageType::MsgStorageApplyResp => self.storage_apply_done(&message.entries),
            MessageType::MsgVote | MessageType::MsgPreVote => self.cast_vote(&message, kind),
            _ => match self.state {
                StateType::Leader => self.step_leader(message, kind)?,
                StateType::Follower => self.step_follower(message, kind)?,
                StateType::Candidate | StateType::PreCandidate => {
                    self.step_candidate(message, kind)?;
                }
            },
        }
        Ok(())
    }

    /// Adopts the higher term of a message, unless its type forbids it. Returns false if the message must be ignored.
    fn adopt_higher_term(&mut self, message: &Message, kind: MessageType) -> bool {
        if matches!(kind, MessageType::MsgVote | MessageType::MsgPreVote) {
            let forced = message.context() == election::TRANSFER_CONTEXT;
            let in_lease = self.config.check_quorum
                && self.lead != NONE
                && self.election_elapsed < self.config.election_tick;
            // A node that has heard from its leader within the election timeout does not vote for other candidates
            // (thesis section 4.2.3). The exception is an election that the leader has requested, to transfer its
            // leadership.
            if in_lease && !forced {
                info!(
                    id = %Hex(self.id),
                    from = %Hex(message.from()),
                    term = message.term(),
                    "ignored an election: the lease of the leader is not expired"
                );
                return false;
            }
        }
        match kind {
            // The higher term belongs to a future election, which might never take place.
            MessageType::MsgPreVote => {}
            MessageType::MsgPreVoteResp if !message.reject() => {}
            MessageType::MsgApp | MessageType::MsgHeartbeat | MessageType::MsgSnap => {
                self.become_follower(message.term(), message.from());
            }
            _ => self.become_follower(message.term(), NONE),
        }
        true
    }

    fn respond_to_lower_term(&mut self, message: Message, kind: MessageType) {
        let from = message.from();
        match kind {
            // This node has a higher term than the leader that sent the message, for example because it started
            // elections while it was disconnected. It cannot follow that leader. With `check_quorum` or `pre_vote`,
            // other nodes may ignore or reject this node's vote requests, so only this response informs the leader of
            // the higher term.
            MessageType::MsgApp | MessageType::MsgHeartbeat
                if self.config.check_quorum || self.config.pre_vote =>
            {
                self.send(message_to(from, MessageType::MsgAppResp));
            }
            MessageType::MsgPreVote => {
                let mut response = message_to(from, MessageType::MsgPreVoteResp);
                response.term = Some(self.term);
                response.reject = Some(true);
                self.send(response);
            }
            // This node has missed the change that made the candidate a voter, so its own vote requests do not go there.
            // Without pre-votes, both would raise their terms at the same rate, and the candidate could stay behind
            // forever. etcd-io/raft does not send this response.
            MessageType::MsgVote
                if self.tracker.progress.get(&from).is_none_or(|peer| peer.is_learner) =>
            {
                let response = message_to(from, MessageType::MsgVoteResp);
                self.send(Message { term: Some(self.term), reject: Some(true), ..response });
            }
            // The written entries could have been replaced since (see `RawNode::append_response`).
            // A snapshot is still valid, because its entries are committed.
            MessageType::MsgStorageAppendResp => {
                if let Some(snapshot) = message.snapshot {
                    self.applied_snapshot(&snapshot);
                }
            }
            _ => {
                debug!(
                    id = %Hex(self.id), from = %Hex(from), ?kind,
                    "ignored a message with a lower term"
                )
            }
        }
    }

    /// Queues a message for sending, now or after the state on which it depends is durable.
    pub(crate) fn send(&mut self, mut message: Message) {
        use MessageType::{
            MsgAppResp, MsgPreVote, MsgPreVoteResp, MsgProp, MsgReadIndex, MsgVote, MsgVoteResp,
        };
        if message.from() == NONE {
            message.from = Some(self.id);
        }
        let kind = message.r#type();
        if matches!(kind, MsgVote | MsgVoteResp | MsgPreVote | MsgPreVoteResp) {
            // These messages can refer to a term other than this node's, so the caller must set the term.
            assert!(message.term() != 0, "term must be set when sending {kind:?}");
        } else {
            // The caller must not set the term, because this function sets it.
            assert!(message.term() == 0, "term must not be set when sending {kind:?}");
            // A forwarded request has no term.
            if !matches!(kind, MsgProp | MsgReadIndex) {
                message.term = Some(self.term);
            }
        }
        // `early_vote_requests` is an unsafe exception to the rule below. It sends vote requests immediately, as
        // etcd-io/raft does, and exists for the test scripts of that library (see 0003 in `docs/decisions`).
        let early = self.config.early_vote_requests;
        if matches!(kind, MsgAppResp | MsgVoteResp | MsgPreVoteResp) || (kind == MsgVote && !early)
        {
            // These messages acknowledge entries, grant a vote, or request votes for this term and
            // log. They must not be sent before that state is durable. This also applies to a
            // leader's acknowledgement of its own entries and to a candidate's vote for itself.
            self.messages_after_append.push(message);
        } else {
            assert!(message.to() != self.id, "{kind:?} must not be self-addressed");
            self.messages.push(message);
        }
    }

    fn storage_append_done(&mut self, message: Message) {
        if message.index() != 0 {
            let id = EntryId { term: message.log_term(), index: message.index() };
            self.log.unstable.stable_to(id);
        }
        if let Some(snapshot) = message.snapshot {
            self.applied_snapshot(&snapshot);
        }
    }

    fn storage_apply_done(&mut self, entries: &[Entry]) {
        if let Some(last) = entries.last() {
            self.applied_to(last.index(), encoded_size(entries));
            self.unapplied_size = self.unapplied_size.saturating_sub(payload_size(entries));
        }
    }

    fn applied_snapshot(&mut self, snapshot: &Snapshot) {
        self.log.unstable.stable_snapshot_to(snapshot.index());
        self.applied_to(snapshot.index(), 0);
    }

    /// Records that the entries up to `index` are applied. `size` is the encoded size in bytes of the newly applied
    /// entries. A leader then proposes to leave a joint configuration, if `auto_leave` is set and all membership
    /// changes are applied.
    fn applied_to(&mut self, index: u64, size: u64) {
        let applied = index.max(self.log.applied);
        self.log.applied_to(applied, size);
        let may_leave = self.tracker.config.auto_leave
            && applied >= self.pending_conf_index
            && self.state == StateType::Leader;
        if may_leave {
            self.propose_auto_leave();
        }
    }

    pub(crate) fn become_follower(&mut self, term: u64, lead: u64) {
        self.reset(term);
        self.lead = lead;
        self.state = StateType::Follower;
        info!(id = %Hex(self.id), term, lead = %Hex(lead), "became follower");
    }

    fn become_candidate(&mut self) {
        assert!(self.state != StateType::Leader, "a leader does not campaign");
        self.reset(self.term + 1);
        self.vote = self.id;
        self.state = StateType::Candidate;
        info!(id = %Hex(self.id), term = self.term, "became candidate");
    }

    fn become_pre_candidate(&mut self) {
        assert!(self.state != StateType::Leader, "a leader does not campaign");
        // A pre-vote changes neither the term nor the vote.
        self.tracker.reset_votes();
        self.lead = NONE;
        self.state = StateType::PreCandidate;
        info!(id = %Hex(self.id), term = self.term, "became pre-candidate");
    }

    fn become_leader(&mut self) {
        assert!(self.state != StateType::Follower, "only a candidate becomes leader");
        self.reset(self.term);
        self.lead = self.id;
        self.state = StateType::Leader;
        let own = self.tracker.progress.get_mut(&self.id).expect("a leader is a member");
        own.become_replicate();
        own.recent_active = true;
        // Membership changes could be among the entries that are not yet applied. Waiting until all
        // are applied is cheaper than searching them.
        self.pending_conf_index = self.log.last_index();
        // Committing an entry of this term also commits all earlier ones (raft section 5.4.2).
        let accepted = self.append_entries(vec![Entry::default()]);
        assert!(accepted, "an empty entry is never over the limit");
        info!(id = %Hex(self.id), term = self.term, "became leader");
    }

    /// Sets the term, and clears the state of the previous role. Keeps the vote if the term does not change.
    fn reset(&mut self, term: u64) {
        if self.term != term {
            self.term = term;
            self.vote = NONE;
        }
        self.lead = NONE;
        self.election_elapsed = 0;
        self.heartbeat_elapsed = 0;
        self.reset_randomized_election_timeout();
        self.lead_transferee = None;
        self.tracker.reset_votes();
        let last = self.log.last_index();
        let inflights = self.tracker.new_inflights();
        for (id, member) in &mut self.tracker.progress {
            *member = Progress::new(last + 1, inflights.clone(), member.is_learner);
            if *id == self.id {
                member.matched = last;
            }
        }
        self.pending_conf_index = 0;
        self.unapplied_size = 0;
        self.read_only = ReadOnly::default();
        self.pending_reads.clear();
    }

    fn reset_randomized_election_timeout(&mut self) {
        let ticks = self.config.election_tick;
        self.randomized_election_timeout = ticks + self.rand.below(ticks);
    }

    pub(crate) fn set_randomized_election_timeout(&mut self, ticks: u32) {
        self.randomized_election_timeout = ticks;
    }

    fn lease_based_reads(&self) -> bool {
        self.config.read_only_option == ReadOnlyOption::LeaseBased
    }
}

/// Returns a message with only a receiver and a type.
fn message_to(id: u64, kind: MessageType) -> Message {
    Message { to: Some(id), r#type: Some(kind.into()), ..Message::default() }
}
