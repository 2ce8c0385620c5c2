//! The connections of a simulated member to the other members, and membership changes.
//!
//! Invariant: like `peer::Transport`, a [`Mailbox`] drops messages to members that were not added to it.
//!
//! The mailbox accepts snapshot messages for any member. The simulated member (`simulated/mod.rs`) takes them out, requests
//! an image of the store for each, and adds both to `ready_images`. `take_images` then drops the snapshots for members
//! that are not in `MailboxState::peers`.

use super::Member;
use crate::queues::driver::Input;
use crate::requests::members;
use crate::shared::waiters::Waiter;
use crate::stages::peers::Peers;
use crate::sync::{Mutex, lock};
use crate::tasks;
use crate::tasks::own_removal;
use apply::Image;
use member::Cluster;
use raft::SnapshotStatus;
use raftpb::{ConfChange, ConfState, Entry, Message};
use std::collections::BTreeSet;
use std::sync::Arc;

/// The messages to other members that the simulation has not taken yet.
#[derive(Debug, Clone, Default)]
pub(crate) struct Mailbox(Arc<Mutex<MailboxState>>);

#[derive(Debug, Default)]
struct MailboxState {
    messages: Vec<Message>,
    /// The other members, according to the entries that this member has applied.
    peers: BTreeSet<u64>,
    /// Members that this member knows only from their messages, or from the member list that it received on joining.
    remotes: BTreeSet<u64>,
    /// Snapshots of earlier terms are canceled.
    snapshot_term: u64,
}

impl Mailbox {
    pub(super) fn take(&self) -> Vec<Message> {
        std::mem::take(&mut lock(&self.0).messages)
    }

    fn has_peer(&self, id: u64) -> bool {
        lock(&self.0).peers.contains(&id)
    }
}

impl Peers for Mailbox {
    fn send(&self, messages: Vec<Message>) {
        let mut state = lock(&self.0);
        let MailboxState { messages: waiting, peers, remotes, .. } = &mut *state;
        let is_to_known_member =
            |message: &Message| peers.contains(&message.to()) || remotes.contains(&message.to());
        waiting.extend(messages.into_iter().filter(is_to_known_member));
    }

    fn send_snapshot(&self, message: Message) {
        lock(&self.0).messages.push(message);
    }

    fn cancel_snapshots_before(&self, term: u64) {
        lock(&self.0).snapshot_term = term;
    }

    fn add(&self, id: u64, _urls: &[String]) {
        lock(&self.0).peers.insert(id);
    }

    fn add_remote(&self, id: u64, _urls: &[String]) {
        lock(&self.0).remotes.insert(id);
    }

    fn remove(&self, id: u64) {
        let mut state = lock(&self.0);
        state.peers.remove(&id);
        state.remotes.remove(&id);
    }
}

/// A membership change that an operator requests.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    /// Adds a voter or learner.
    Add(member::Member),
    /// Removes a member.
    Remove(u64),
    /// Promotes a learner to a voter.
    Promote(u64),
}

/// The response to a member that joins: the id and the members of the cluster.
pub type JoinResponse = (u64, Vec<member::Member>);

impl Member {
    /// Returns the response to a member that joins.
    #[must_use]
    pub fn join_response(&self) -> JoinResponse {
        (self.shared().cluster_id, self.cluster().members().cloned().collect())
    }

    /// Returns the members, according to the entries that this member has applied.
    #[must_use]
    pub fn cluster(&self) -> Arc<Cluster> {
        self.shared().cluster()
    }

    /// Returns raft's configuration and the index at which it is valid; `None` while a snapshot is being installed.
    #[must_use]
    pub fn configuration(&self) -> Option<(u64, ConfState)> {
        let (applied, conf_state) = self.parts.driver_loop.driver.configuration()?;
        // After a restart, raft starts with the configuration from the store, which is valid at `start_index`. Raft's
        // applied index can still be lower than that.
        Some((applied.max(self.start_index), conf_state))
    }

    /// Returns the membership changes that are in the log, but not in raft's configuration, if this member campaigns.
    #[must_use]
    pub fn unapplied_changes_of_candidate(&self) -> Vec<Entry> {
        let driver = &self.parts.driver_loop.driver;
        let mut changes = driver.changes_of_candidate();
        changes.retain(|change| change.index() > driver.applied().max(self.start_index));
        changes
    }

    /// Receives a message from another member. An unknown sender is added to the mailbox, so that it gets responses.
    pub fn receive(&mut self, message: Message) {
        let from = message.from();
        // A message that is rejected or does not fit into the queue is lost, as on a connection.
        if self.shared().receive(message).is_ok() && !self.parts.peers.has_peer(from) {
            self.parts.peers.add_remote(from, &[]);
        }
    }

    /// Returns true if this member has applied the removal of the member `id`.
    #[must_use]
    pub fn is_removed(&self, id: u64) -> bool {
        self.cluster().is_removed(id)
    }

    /// Returns the snapshot messages to send, each with the image of the store. A snapshot for a member that is not a
    /// peer is dropped, and reported to raft as failed.
    pub fn take_images(&mut self) -> Vec<(Message, Image)> {
        let images = std::mem::take(&mut self.ready_images);
        let (known, unknown): (Vec<_>, Vec<_>) =
            images.into_iter().partition(|(message, _)| self.parts.peers.has_peer(message.to()));
        for (message, _) in unknown {
            self.report_unreachable(message.to());
            self.snapshot_sent(message.to(), SnapshotStatus::Failure);
        }
        known
    }

    /// Returns true if the member knows that it was removed, and rejects requests.
    #[must_use]
    pub fn is_leaving(&self) -> bool {
        self.shared().removal.is_leaving()
    }

    /// Returns true if the member has started to stop.
    #[must_use]
    pub fn is_stopping(&self) -> bool {
        *self.shared().life.stopping.borrow()
    }

    /// Returns true if the member is a learner, according to the entries that it has applied.
    #[must_use]
    pub fn is_learner(&self) -> bool {
        self.cluster().member(self.id()).is_some_and(|own| own.is_learner)
    }

    /// Returns true if this member reports to the member `id` that it was removed, when that member connects.
    #[must_use]
    pub fn confirms_removal_of(&self, id: u64) -> bool {
        self.shared().confirms_removal_of(id)
    }

    /// Receives another member's report that this member was removed.
    pub fn own_removal_confirmed(&self) {
        self.shared().own_removal_confirmed();
    }

    /// Returns true if this member was removed, and the others no longer need it. `is_connected` receives member ids.
    #[must_use]
    pub fn can_exit(&self, is_connected: impl Fn(u64) -> bool) -> bool {
        own_removal::can_exit(self.shared(), is_connected)
    }

    /// Stops a removed member. The simulation calls this once [`Member::can_exit`] returns true.
    pub fn stop_removed(&self) {
        self.shared().stop_removed();
    }

    /// Publishes the member's name and URLs through the log. Returns the id of the request, and the request. The caller
    /// repeats this until it succeeds.
    pub fn publish(&self, waiter: Waiter) -> (u64, api::etcdserverpb::InternalRaftRequest) {
        let request = tasks::publish::attributes_request(self.shared());
        (self.shared().submit(request.clone(), waiter), request)
    }

    /// Checks whether this member would propose a change. `connected` is the number of connected voters, including this
    /// member. A promotion is only accepted by the leader, because simulations do not forward it.
    ///
    /// # Errors
    /// See `Server::add_member` and the similar methods.
    pub fn check(&self, change: &Change, connected: usize) -> Result<(), api::Error> {
        let cluster = self.cluster();
        let strict = self.shared().config.raft.strict_reconfig_check;
        match change {
            Change::Add(member) if strict => members::check_add(&cluster, member, connected),
            // `true`: the member to remove is assumed to run.
            Change::Remove(id) if strict => members::check_remove(&cluster, *id, true, connected),
            Change::Add(_) | Change::Remove(_) => Ok(()),
            Change::Promote(id) => {
                members::check_promotion(self.parts.driver_loop.driver.log_positions(*id))?;
                members::check_started(&cluster, strict)
            }
        }
    }

    /// Proposes a membership change. Returns its id, and the change as it is in the log.
    pub fn propose_change(&self, change: &Change, waiter: Waiter) -> (u64, ConfChange) {
        let change = match change {
            Change::Add(member) => members::addition(member),
            Change::Remove(id) => members::removal(*id),
            Change::Promote(id) => members::promotion(*id),
        };
        let id = members::submit_conf_change(self.shared(), change.clone(), waiter);
        (id, ConfChange { id: Some(id), ..change })
    }

    /// Returns the term of an entry, if the entry is in memory.
    #[must_use]
    pub fn log_term(&self, index: u64) -> Option<u64> {
        self.parts.driver_loop.driver.log_term(index)
    }

    /// Returns true if the log's files have all entries of raft's log in memory.
    #[must_use]
    pub fn is_log_stored(&self) -> bool {
        self.parts.driver_loop.driver.is_log_stored()
    }

    /// Returns true if this member has canceled the transfer of a snapshot.
    #[must_use]
    pub fn has_canceled(&self, snapshot: &Message) -> bool {
        snapshot.term() < lock(&self.parts.peers.0).snapshot_term
    }

    /// Marks this member as the receiver of a snapshot, until the result is dropped.
    #[must_use]
    pub fn start_receiving(&self) -> Arc<()> {
        Arc::clone(&self.shared().snapshots.receiving)
    }

    /// Returns true if this member would send its clients to other members.
    #[must_use]
    pub fn sends_clients_away(&self) -> bool {
        let state = self.parts.driver_loop.driver.raft_state();
        state.is_cut_off || state.is_behind
    }

    /// Has the effect of `--leader-placement=false`.
    pub fn keep_leadership(&mut self) {
        self.parts.driver_loop.driver.keep_leadership();
    }

    /// Reports the result of sending a snapshot.
    pub fn snapshot_sent(&mut self, to: u64, status: SnapshotStatus) {
        self.send_to_driver(Input::SnapshotSent { to, status });
    }

    /// Reports that the peer port of another member is closed, so its process has probably exited.
    pub fn peer_exited(&mut self, id: u64) {
        self.shared().report_exited(id);
    }

    /// Transfers the leadership to another voter.
    pub fn transfer_lead(&mut self, to: u64) {
        self.send_to_driver(Input::TransferLead { to });
    }

    /// Reports that another member was unreachable.
    pub fn report_unreachable(&mut self, id: u64) {
        self.send_to_driver(Input::Unreachable(id));
    }
}
