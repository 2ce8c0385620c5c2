//! The driver stage, which runs the raft node of a member.
//!
//! The driver receives proposals, messages, reads and ticks. It returns appends, committed entries for the apply stage,
//! messages for peers, and results for clients. It has no thread and no clock: [`crate::stages::driver_loop`] runs it.
//! Here, an append is a write request for the log stage (`MsgStorageAppend`). Appends and batches of committed entries
//! carry `responses`: prepared raft messages, such as acknowledgements, that are delivered once that work is complete.
//!
//! Invariants:
//! - the driver never waits for a disk, a peer or the apply stage. At most [`APPENDS_MAX`] appends and [`APPLIES_MAX`]
//!   batches are outstanding, and sending them to their stages never blocks. Further ones wait in the driver, so
//!   that a slow stage delays no heartbeat, acknowledgement or vote;
//! - a read completes once this member has applied the index that a quorum confirmed after the read arrived
//!   (`read_index.rs`);
//! - the log stage first saves a received snapshot (metadata, not the database), and the apply stage then installs it.
//!   Until both are done, raft returns no further entries to apply;
//! - proposals that arrive without a leader wait for one, and no request enters the log twice (`proposals.rs`).

mod ack_coalescing;
mod append_queue;
mod apply_queue;
pub(crate) mod backlog;
mod fast_election;
mod hints;
mod late_sync;
mod leader_removal;
mod leadership;
mod log_compaction;
mod log_disk;
mod lost_proposals;
mod message_filters;
#[cfg(any(test, feature = "stages"))]
mod observed;
mod peer_activity;
mod proposal_groups;
mod proposals;
mod read_index;
mod recent_times;
mod removal_sync;
mod service;
mod supervision;
mod waiting_request;

pub(crate) use self::removal_sync::must_sync;
use crate::queues::driver::{
    Applied, Condition, FollowerTerm, Input, LogPositions, Outbox, RaftState,
};

use self::ack_coalescing::AckCoalescing;
use self::append_queue::AppendQueue;
use self::apply_queue::ApplyQueue;
use self::backlog::Backlog;
use self::fast_election::FastElection;
use self::late_sync::LateSync;
use self::leadership::Leadership;
use self::log_disk::LogDisk;
use self::lost_proposals::LostProposals;
use self::message_filters::{is_outdated_ack, shorten_probe, take_votes, without_outdated_commits};
use self::peer_activity::PeerActivity;
use self::proposal_groups::ProposalGroups;
use self::read_index::ReadIndex;
use self::removal_sync::RemovalSync;
use self::service::Service;
use self::waiting_request::{Transfer, WaitingRequest};
use crate::config::Config;
use crate::error::Error;
use crate::log_storage::{self, LogStorage};
use crate::stages::log_retention::LogRetention;
use apply::Reply;
use bytes::Bytes;
use raft::{LOCAL_APPEND_THREAD, LOCAL_APPLY_THREAD, RawNode, StateType};
use raftpb::{ConfChange, MembershipChange, Message, MessageType};
use std::collections::VecDeque;
use std::time::Duration;

limits::limit! {
    /// Maximum number of appends that the log has not completed; further ones wait in the driver. While a slow disk
    /// syncs, each request can cause an append, because the other members continue to commit entries.
    pub(crate) const APPENDS_MAX: usize = 4096, random_min 1;
    /// Maximum number of batches of committed entries that wait for the apply stage; a higher limit would only use more
    /// memory. Further ones wait in the driver as a single batch.
    pub(crate) const APPLIES_MAX: usize = 64, random_min 1;
}

/// The raft node of a member, and the requests that wait for it.
#[derive(Debug)]
pub(crate) struct Driver {
    id: u64,
    pub(super) raw: RawNode<LogStorage>,
    /// Proposals not yet passed to raft, with their request ids. A leader can delay them (`proposal_groups.rs`).
    proposals: Vec<(u64, Bytes)>,
    /// Membership changes that wait until a leader can accept them.
    waiting_conf_changes: VecDeque<WaitingRequest<ConfChange>>,
    /// The leadership transfer for which the first of these changes waits.
    removal_transfer: Option<Transfer>,
    removal_sync: RemovalSync,
    /// Proposals that wait for a leader, or for the end of a leadership transfer or of this leader's backlog.
    waiting_proposals: VecDeque<WaitingRequest<Bytes>>,
    /// Forwarded proposals that wait for a leader or for the next group, each with the tick after which it is dropped.
    waiting_forwards: VecDeque<(u64, Message)>,
    proposal_groups: ProposalGroups,
    read_index: ReadIndex,
    /// The request timeout, in ticks.
    request_ticks: u32,
    /// Index of the last applied entry.
    applied: u64,
    backlog: Backlog,
    pub(super) condition: Condition,
    /// Once this index is applied, reads are local. It is the commit index when this leader first had no peers and had
    /// committed an entry of its own term; `None` while it is no such leader. The stored commit index can be too low
    /// after a crash, but that entry follows all earlier writes, so local reads are also safe after a restart.
    local_reads_from: Option<u64>,
    pub(super) appends: AppendQueue,
    log_disk: LogDisk,
    applies: ApplyQueue,
    /// Briefly delays the appends, and their acknowledgements, of a follower that the quorum does not need.
    late_sync: LateSync,
    ack_coalescing: AckCoalescing,
    peer_activity: PeerActivity,
    /// While the apply stage installs a snapshot: its index, and the responses of later appends that are complete. Raft
    /// must receive these responses after the response to the snapshot: otherwise it would assume that its log ends
    /// with the snapshot.
    installing: Option<(u64, Vec<Message>)>,
    log_retention: LogRetention,
    /// The id of the leader in raft's last soft state, or `raft::NONE`.
    lead: u64,
    fast_election: FastElection,
    lost_proposals: LostProposals,
    leadership: Leadership,
    service: Service,
    ticks: u64,
    /// The time since the member started, as of the last call of `set_time`.
    now: Duration,
}

impl Driver {
    pub(crate) fn new(id: u64, raw: RawNode<LogStorage>, applied: u64, config: &Config) -> Self {
        let tick = config.raft.heartbeat_interval.as_millis().max(1);
        let ticks = |time: Duration| u32::try_from(time.as_millis() / tick).unwrap_or(u32::MAX);
        let request_ticks = ticks(config.request_timeout());
        let appends = AppendQueue::new(raw.basic_status().hard_state, APPENDS_MAX.get());
        let log_retention = LogRetention::new(raw.election_ticks(), config.requests.memory_budget);
        let peer_activity = PeerActivity::new(raw.election_ticks());
        let removal_sync = RemovalSync::new(&log_storage::changes(&raw), applied);
        let ack_coalescing = AckCoalescing::new(raw.election_ticks());
        let service = Service::new(raw.election_ticks());
        let mut driver = Self {
            id,
            raw,
            proposals: Vec::new(),
            waiting_conf_changes: VecDeque::new(),
            removal_transfer: None,
            removal_sync,
            waiting_proposals: VecDeque::new(),
            waiting_forwards: VecDeque::new(),
            proposal_groups: ProposalGroups::default(),
            read_index: ReadIndex::new(request_ticks, ticks(read_index::READ_RETRY.get()).max(1)),
            request_ticks,
            applied,
            backlog: Backlog::default(),
            condition: Condition::default(),
            local_reads_from: None,
            appends,
            log_disk: LogDisk::new(config.raft.heartbeat_interval),
            late_sync: LateSync::default(),
            applies: ApplyQueue::new(APPLIES_MAX.get()),
            ack_coalescing,
            peer_activity,
            installing: None,
            log_retention,
            lead: raft::NONE,
            fast_election: FastElection::new(id),
            lost_proposals: LostProposals::default(),
            leadership: Leadership::new(id, config),
            service,
            ticks: 0,
            now: Duration::ZERO,
        };
        driver.campaign_if_single_voter();
        driver
    }

    /// Sets the time since the member started. The caller does this before each step.
    pub(crate) fn set_time(&mut self, now: Duration) {
        self.now = now;
    }

    /// Returns the error if an entry that is not applied cannot be read back.
    pub(crate) fn check_storage(&self) -> Result<(), crate::error::Fatal> {
        self.raw.storage().check_readable_after(self.applied)
    }

    /// Returns the time at which the next step has work, even without inputs.
    pub(crate) fn wake_at(&self) -> Option<Duration> {
        self.late_sync
            .wake_at()
            .into_iter()
            .chain(self.proposal_groups.due())
            .chain(self.read_index.due())
            .min()
    }

    /// Runs one step of the driver: processes all inputs in `inbox`, and adds the resulting work to `out`.
    pub(crate) fn step(&mut self, inbox: &mut Vec<Input>, out: &mut Outbox) {
        self.raw.storage().start_step();
        for input in inbox.drain(..) {
            self.handle(input, out);
        }
        self.record_leader();
        self.propose(out);
        self.request_read_index();
        while self.raw.has_ready() {
            self.handle_ready(out);
            self.request_read_index();
        }
        self.removal_sync.step(&self.raw, &mut self.appends, out);
        self.submit_waiting(out);
        self.add_hints(out);
        // With a backlog, the next entry waits before it is appended.
        let last_index = (self.lead != raft::NONE)
            .then(|| self.raw.last_index() + u64::from(self.backlog.exists));
        self.log_disk.stepped(self.appends.outstanding > 0, self.now);
        self.service.stepped(self.applied, last_index, self.now);
        // With a learner, reads need a read index: the learner may have served entries that are not applied here yet.
        let commits_alone = self.raw.is_single_voter_leader() && self.raw.is_only_member();
        let committed = || self.raw.basic_status().hard_state.commit();
        self.local_reads_from =
            commits_alone.then(|| self.local_reads_from.unwrap_or_else(committed));
    }

    fn request_read_index(&mut self) {
        if let Some(context) = self.read_index.next_request(self.now) {
            self.raw.read_index(context);
        }
    }

    fn read_for_follower(&mut self, id: u64, follower: FollowerTerm, out: &mut Outbox) {
        // Compat: etcd's tests expect that reads wait while a failpoint delays raft.
        let index = self.raw.read_index_with(follower.id, follower.term);
        match index.filter(|_| !failpoint::is_raft_delayed()) {
            Some(index) if index <= self.applied => out.replies.push(read_reply(id)),
            Some(index) => self.read_index.wait_for(index, vec![id]),
            None => self.read_index.add(id),
        }
    }

    /// Passes waiting work to the log and the apply stage, as much as they have space for.
    fn submit_waiting(&mut self, out: &mut Outbox) {
        let must_wait = self.late_sync.must_wait(&self.appends.waiting, &self.raw, self.now);
        while !must_wait && let Some(append) = self.appends.pop() {
            out.appends.push(append);
        }
        // A snapshot replaces the store, so the work before it must not wait for that store.
        let is_paused = self.backlog.pauses_applies && self.installing.is_none();
        while !is_paused
            && let Some(work) = self.applies.pop_if(|work| self.removal_sync.can_apply(work))
        {
            out.applies.push(work);
        }
    }

    /// Returns the number of appends that were put into an `Outbox`, and that the log has not completed.
    pub(crate) fn outstanding_appends(&self) -> usize {
        self.appends.outstanding
    }

    /// Returns the number of batches that were put into an `Outbox`, and that the apply stage has not completed.
    pub(crate) fn outstanding_applies(&self) -> usize {
        self.applies.outstanding
    }

    /// Returns true if this member has no peers and commits entries alone.
    pub(crate) fn is_single_member(&self) -> bool {
        self.local_reads_from.is_some() && self.raw.is_only_member()
    }

    pub(crate) fn raft_state(&self) -> RaftState {
        let basic = self.raw.basic_status();
        RaftState {
            term: basic.hard_state.term(),
            lead: basic.soft_state.lead,
            leads: basic.soft_state.state == StateType::Leader,
            committed: basic.hard_state.commit(),
            last_index: self.raw.last_index(),
            stable: self.raw.stable_index(),
            // Stricter than raft's `is_single_voter_leader`: true only if reads need no read index.
            has_local_reads: self.local_reads_from.is_some_and(|from| from <= self.applied),
            is_cut_off: self.service.is_cut_off(self.ticks) && !self.raw.is_only_member(),
            waits_since: self
                .log_disk
                .waits_since
                .into_iter()
                .chain(self.service.entries_wait_since)
                .min(),
            knows_no_majority: self.service.knows_no_majority,
            is_behind: self.service.is_behind(),
            has_backlog: self.backlog.exists || self.service.is_store_stuck,
            waits_for_progress: self.lead == self.id && self.leadership.waits_for_progress(),
        }
    }

    fn handle(&mut self, input: Input, out: &mut Outbox) {
        match input {
            Input::Tick => self.tick(out),
            // Only raft's election timer advances. `self.ticks` does not, so no request expires earlier.
            Input::AdvanceElectionTimer(ticks) => (0..ticks).for_each(|_| self.raw.tick()),
            Input::Propose { id, data } => self.proposals.push((id, data)),
            Input::ProposeAsLeader { id, data } => self.propose_as_leader(id, data, out),
            Input::Configure { id, change: content } => {
                let deadline = self.deadline_tick();
                self.waiting_conf_changes.push_back(WaitingRequest { id, content, deadline });
            }
            Input::LogPositions { id, reply } => {
                // The receiver may have been dropped.
                let _ = reply.send(self.log_positions(id));
            }
            Input::TransferLead { to } => self.hand_over(to),
            Input::MoveLeader { to } => {
                self.leadership.hold(self.now);
                self.hand_over(to);
            }
            Input::RoundTrip { peer, took } => self.leadership.probe_returned(peer, took, self.now),
            Input::Read(id) => self.read_index.add(id),
            Input::ReadForFollower { id, follower } => self.read_for_follower(id, follower, out),
            Input::Status { reply } => {
                // The receiver may have been dropped.
                let _ = reply.send(self.raw.status());
            }
            Input::Step(message) if message.r#type() == MessageType::MsgProp => {
                self.handle_forward(*message);
            }
            Input::Step(message) => {
                self.log_retention.message_received(message.from(), self.ticks);
                self.peer_activity.message_received(message.from(), self.ticks);
                self.service.message_received(&message, self.ticks);
                let committed = self.raw.basic_status().hard_state.commit();
                let has_sent_hints =
                    self.lost_proposals.checks_terms == (message.from(), message.term());
                let has_snapshot = self.condition.receives_snapshot || self.installing.is_some();
                self.ack_coalescing.message_received(
                    &message,
                    committed,
                    !has_sent_hints && !has_snapshot,
                );
                out.to_peers.extend(self.raw.commit_for_candidate(&message));
                self.read_hints(&message);
                if self.fast_election.order_election(&mut self.raw, &message)
                    && !is_outdated_ack(&message, &self.raw)
                {
                    self.step_raft(*message);
                }
            }
            Input::Appended(message) => self.handle_appended(*message, out),
            Input::Applied(applied) => self.handle_applied(applied, out),
            Input::Compact { snapshot, keep } => {
                log_compaction::compact(
                    &mut self.raw,
                    &mut self.log_retention,
                    *snapshot,
                    keep,
                    self.ticks,
                );
            }
            Input::Unreachable(id) => self.raw.report_unreachable(id),
            Input::PeerExited(id) => {
                self.service.found_leaderless(id, self.ticks);
                self.fast_election.peer_exited(&mut self.raw, id);
            }
            Input::SnapshotSent { to, status } => {
                self.log_retention.transfer_ended(to, self.ticks);
                self.raw.report_snapshot(to, status);
            }
        }
    }

    /// Returns the tick at which a request that arrives now times out.
    fn deadline_tick(&self) -> u64 {
        self.ticks + u64::from(self.request_ticks)
    }

    fn handle_appended(&mut self, mut message: Message, out: &mut Outbox) {
        self.log_disk.append_completed(self.now);
        self.appends.append_completed();
        self.removal_sync.append_completed(&message, out);
        let storage = self.raw.storage_mut();
        if let Some(snapshot) = &message.snapshot {
            storage.apply_snapshot(snapshot.clone()).expect("raft accepts only newer snapshots");
        }
        storage.append(&message.entries);
        if let Some(snapshot) = &message.snapshot {
            // Raft receives the responses once the snapshot is installed. Until then it returns no entries to apply.
            // This snapshot supersedes one that is still being installed, and the responses that wait for that one.
            self.installing = Some((snapshot.index(), Vec::new()));
            out.to_peers.extend(take_votes(&mut message.responses, self.id));
            self.applies.push(message);
        } else {
            self.deliver_or_defer(message.responses, out);
        }
        self.release_skipped_responses(out);
    }

    /// Handles the responses of skipped appends, once all earlier appends are complete.
    fn release_skipped_responses(&mut self, out: &mut Outbox) {
        while let Some(responses) = self.appends.next_responses() {
            self.deliver_or_defer(responses, out);
        }
    }

    /// Delivers responses whose appends are complete, or defers them while a snapshot is being installed. Responses to
    /// other members' vote requests (`take_votes`) do not wait: they only depend on the log, and without them the
    /// cluster could have no leader during the installation.
    fn deliver_or_defer(&mut self, mut responses: Vec<Message>, out: &mut Outbox) {
        if let Some((_, waiting)) = &mut self.installing {
            out.to_peers.extend(take_votes(&mut responses, self.id));
            waiting.extend(responses);
        } else {
            self.deliver(responses, out);
        }
    }

    fn handle_applied(&mut self, applied: Applied, out: &mut Outbox) {
        self.applies.outstanding -= 1;
        self.applied = applied.index;
        self.service.applied_entries(self.ticks);
        // While `installing` is set, this can be a snapshot that a later one has superseded.
        out.has_installed_snapshot |= self.installing.is_some();
        out.applied_term =
            self.lost_proposals.entry_applied(self.raw.term(self.applied)).or(out.applied_term);
        if !applied.changes.is_empty() {
            // Write the commit index now, so that this member still knows after a restart that the change is committed.
            self.appends.flush_commit();
        }
        for change in applied.changes {
            // Compat: a rejected change (`None`) becomes the default, with node id 0. Raft only marks it as completed.
            let change = change.unwrap_or_default();
            self.raw.apply_conf_change(&change.to_v2()).expect("it was checked when proposed");
        }
        self.deliver(applied.responses, out);
        let installed = self.installing.take_if(|(index, _)| *index == applied.index);
        self.deliver(installed.map(|(_, waiting)| waiting).unwrap_or_default(), out);
        out.replies.extend(applied.replies);
        if self.lead == raft::NONE {
            self.campaign_if_single_voter();
        }
        out.replies.extend(self.read_index.take_applied(self.applied).map(read_reply));
        out.lost_up_to = out.lost_up_to.max(self.lost_proposals.take_lost(self.ticks));
    }

    /// Starts an election at once if this member is the only voter, because no other leader can exist.
    fn campaign_if_single_voter(&mut self) {
        let status = self.raw.status();
        let is_single_voter = status.config.voters.ids().into_iter().eq([self.id]);
        if is_single_voter && status.basic.soft_state.state == StateType::Follower {
            // A node that cannot campaign yet ignores the call.
            let _ = self.raw.campaign();
        }
    }

    /// Returns how far the logs of member `id` and of this leader reach ([`LogPositions`]), or `None` on a non-leader.
    pub(crate) fn log_positions(&self, id: u64) -> LogPositions {
        let status = self.raw.status();
        // While this member's disk is stalled, its own log can end before the commit index.
        let committed = status.basic.hard_state.commit();
        let leader_index = status.progress.get(&self.id)?.matched.max(committed);
        Some((status.progress.get(&id).map(|progress| progress.matched), leader_index))
    }

    fn handle_ready(&mut self, out: &mut Outbox) {
        let ready = self.raw.ready();
        self.removal_sync.add_entries(&ready.entries);
        if let Some(soft_state) = ready.soft_state {
            self.leader_changed(soft_state.lead);
            out.soft_state = Some(soft_state);
            self.propose(out);
        }
        for state in ready.read_states {
            let Some(reads) = self.read_index.complete(&state.request_ctx, self.now) else {
                continue;
            };
            if state.index <= self.applied {
                out.replies.extend(reads.into_iter().map(read_reply));
            } else {
                self.read_index.wait_for(state.index, reads);
            }
        }
        for mut message in without_outdated_commits(ready.messages) {
            match message.to() {
                LOCAL_APPEND_THREAD => {
                    self.appends.push(message);
                    self.release_skipped_responses(out);
                }
                LOCAL_APPLY_THREAD => {
                    debug_assert!(self.installing.is_none(), "no entry overtakes a snapshot");
                    self.applies.push(message);
                }
                to => {
                    shorten_probe(&mut message, &self.raw);
                    if let Some(snapshot) = &message.snapshot {
                        self.log_retention.transfer_started(to, snapshot.index(), self.ticks);
                    }
                    out.to_peers.extend(self.ack_coalescing.filter(message, self.backlog.is_full));
                }
            }
        }
    }

    /// Records the present leader. This must happen before raft forwards new proposals to it: only earlier proposals
    /// can be lost with the previous leader.
    fn record_leader(&mut self) {
        let basic = self.raw.basic_status();
        if basic.soft_state.lead != raft::NONE {
            let term = basic.hard_state.term();
            self.lost_proposals.leader_elected(
                term,
                self.ticks,
                self.fast_election.leader_found(term),
            );
        }
    }

    /// Handles a change of the leader. A new one receives the request for the read index at once.
    fn leader_changed(&mut self, lead: u64) {
        let is_new = lead != self.lead && lead != raft::NONE;
        if lead == self.id && is_new {
            self.fast_election.won(&mut self.peer_activity);
            self.log_retention.transfers_canceled();
        }
        self.lead = lead;
        self.record_leader();
        if is_new {
            self.service.had_contact(self.ticks);
            self.read_index
                .repeat(self.now)
                .into_iter()
                .for_each(|context| self.raw.read_index(context));
        }
    }

    /// Passes responses to raft, or sends them to peers.
    fn deliver(&mut self, responses: Vec<Message>, out: &mut Outbox) {
        for message in responses {
            if message.to() == self.id {
                self.step_raft(message);
            } else {
                out.to_peers.extend(self.ack_coalescing.filter(message, self.backlog.is_full));
            }
        }
    }

    fn step_raft(&mut self, message: Message) {
        let (kind, from) = (message.r#type(), message.from());
        if let Err(error) = self.raw.step(message) {
            let from = format_args!("{from:x}");
            tracing::debug!(?kind, from, error = go::error_text(&error), "raft refused a message");
        }
    }
}

fn read_reply(read: u64) -> (u64, Result<Reply, Error>) {
    (read, Ok(Reply::Done))
}

#[cfg(test)]
mod tests;
