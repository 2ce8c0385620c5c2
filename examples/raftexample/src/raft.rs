//! The raft node: an event loop for proposals, the log, peers and commits.
//!
//! ```text
//!  propose channel --+
//!  conf changes -----+-> RawNode -> Ready: 1. snapshot and entries to the log, synced
//!  peers' messages --+      ^              2. messages to the peers
//!  ticks ------------+      |              3. committed entries to the commit channel
//!                           +- advance --- 4. now and then, a snapshot of the store
//! ```
//!
//! This order is necessary for safety: nothing may be sent or applied before it is in the log. A disk error stops the
//! node, because data could be lost if it continued.

use crate::kvstore::{Commit, KvStore};
use crate::listener::StoppableListener;
use crate::replay::replay_wal;
use crate::transport_handler::{TransportHandler, lock};
use ::raft::pb::{
    ConfChange, ConfChangeType, ConfState, Entry, EntryType, HardState, MembershipChange, Message,
    MessageType, Snapshot,
};
use ::raft::{Config, MemoryStorage, Peer, RawNode, Ready, SnapshotStatus, StorageError};
use anyhow::{Context, Result, anyhow};
use bytes::Bytes;
use peer::{Local, PeerUrl, Settings, SnapshotOutcome, Transport};
use prost::Message as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::MissedTickBehavior;
use tracing::{debug, error, info, warn};
use wal::snap::Snapshotter;
use wal::{Fs, OsFs, Wal};

/// The configuration of a node.
#[derive(Debug)]
pub struct NodeConfig {
    /// Id of the node: its position in `cluster`, from 1.
    pub id: u64,
    /// The folder for the directories of the log and of the snapshots.
    pub folder: PathBuf,
    /// The peer URLs of all nodes.
    pub cluster: Vec<PeerUrl>,
    /// Whether the cluster exists already.
    pub join: bool,
    /// The seed for the election timeouts.
    pub seed: u64,
}

/// Length of a tick.
const TICK: Duration = Duration::from_millis(100);
const ELECTION_TICKS: u32 = 10;
/// Default for the minimum number of applied entries between two snapshots.
const SNAPSHOT_COUNT: u64 = 10_000;
/// Number of entries before a snapshot that are kept, so that a slow follower does not need the snapshot.
const CATCH_UP_ENTRIES: u64 = 10_000;
/// Number of log segments and of snapshots that are kept, as in etcd.
const FILES_KEPT: usize = 5;
/// Compat: the cluster id of the original example.
const CLUSTER_ID: u64 = 0x1000;
/// Maximum number of messages from peers that wait for raft. Then the peers wait.
const INBOX_MAX: usize = 4096;
/// Maximum number of items that are read from a channel at once. One sync is enough for all proposals of such a batch.
const BATCH_MAX: usize = 1024;
/// Maximum size of a batch of proposals in bytes, because it may have to be forwarded in one message.
const BATCH_BYTES_MAX: usize = 1 << 20;

/// A raft node.
pub struct RaftNode {
    id: u64,
    node: RawNode<MemoryStorage>,
    wal: Wal,
    fs: Arc<dyn Fs>,
    wal_dir: PathBuf,
    snapshotter: Snapshotter,
    store: Arc<KvStore>,
    transport: Transport,
    handler: Arc<TransportHandler>,
    proposals: mpsc::Receiver<Bytes>,
    conf_changes: mpsc::Receiver<ConfChange>,
    inbox: mpsc::Receiver<Message>,
    commit_c: mpsc::Sender<Commit>,
    /// Proposals from the channel that raft has not accepted yet. They are proposed before the remaining ones in the
    /// channel.
    pending_proposals: Vec<Bytes>,
    conf_change_count: u64,
    conf_state: watch::Sender<ConfState>,
    /// Minimum number of applied entries between two snapshots.
    snapshot_count: u64,
    snapshot_index: u64,
    applied_index: u64,
    own_url: PeerUrl,
    /// After the node was removed: the number of ticks until it stops.
    ticks_until_exit: Option<u32>,
}

/// The state of the node that other tasks can read.
#[derive(Clone)]
pub struct MembershipView(watch::Receiver<ConfState>);

impl MembershipView {
    /// Returns true if `id` is the only voter.
    pub fn is_only_voter(&self, id: u64) -> bool {
        self.0.borrow().voters == [id]
    }
}

impl RaftNode {
    /// Reads the snapshot and the log, restores the store from the snapshot, and prepares the node, which starts its
    /// work in [`Self::serve_channels`].
    ///
    /// # Errors
    /// If the snapshot or the log cannot be read.
    pub fn start(
        config: NodeConfig,
        store: Arc<KvStore>,
        proposals: mpsc::Receiver<Bytes>,
        conf_changes: mpsc::Receiver<ConfChange>,
        commit_c: mpsc::Sender<Commit>,
    ) -> Result<RaftNode> {
        let NodeConfig { id, folder, cluster, join, seed } = config;
        let fs: Arc<dyn Fs> = Arc::new(OsFs);
        let wal_dir = folder.join(format!("raftexample-{id}"));
        let snap_dir = folder.join(format!("raftexample-{id}-snap"));
        fs.create_dir_all(&snap_dir)?;
        let snapshotter = Snapshotter::new(fs.clone(), &snap_dir);
        let (wal, storage, snapshot) =
            replay_wal(&fs, &wal_dir, &snapshotter, if join { &[] } else { &cluster })?;
        // The original checks whether there is a log. If it is killed right after the log was
        // created, its node never has any members.
        let is_new = wal.hard_state().term() == 0;
        if let Some(snapshot) = &snapshot {
            store.recover_from_snapshot(snapshot)?;
        }
        let raft_config = Config {
            id,
            election_tick: ELECTION_TICKS,
            heartbeat_tick: 1,
            max_size_per_msg: 1 << 20,
            max_inflight_msgs: 256,
            max_uncommitted_entries_size: 1 << 30,
            check_quorum: false,
            pre_vote: false,
            seed,
            ..Config::default()
        };
        let mut node = RawNode::new(raft_config, storage)?;
        if is_new && !join {
            let peers = (1..=cluster.len() as u64).map(|id| Peer { id, context: None });
            node.bootstrap(&peers.collect::<Vec<_>>())?;
        }
        let metadata = snapshot.and_then(|snapshot| snapshot.metadata).unwrap_or_default();
        let conf_state = metadata.conf_state.clone().unwrap_or_default();
        let own_url = cluster[usize::try_from(id - 1)?].clone();
        let (inbox_tx, inbox) = mpsc::channel(INBOX_MAX);
        let handler = Arc::new(TransportHandler::new(inbox_tx));
        let local = Local { id, cluster_id: CLUSTER_ID, urls: vec![own_url.clone()] };
        let transport =
            Transport::new(local, handler.clone(), Settings::plain(TICK * ELECTION_TICKS));
        for (id_of_url, url) in (1..).zip(cluster) {
            // The snapshot shows which nodes were removed since the command line was written.
            let gone = metadata.index() > 0 && !is_member(&conf_state, id_of_url);
            if id_of_url != id && !gone {
                transport.add_peer(id_of_url, vec![url]);
            }
        }
        Ok(RaftNode {
            id,
            node,
            wal,
            fs,
            wal_dir,
            snapshotter,
            store,
            transport,
            handler,
            proposals,
            conf_changes,
            inbox,
            commit_c,
            pending_proposals: Vec::new(),
            conf_change_count: 0,
            conf_state: watch::Sender::new(conf_state),
            snapshot_count: SNAPSHOT_COUNT,
            snapshot_index: metadata.index(),
            applied_index: metadata.index(),
            own_url,
            ticks_until_exit: None,
        })
    }

    /// Returns the state of the node that other tasks can read.
    pub fn view(&self) -> MembershipView {
        MembershipView(self.conf_state.subscribe())
    }

    /// Serves the peer port and runs the event loop, until the node is removed from the cluster
    /// or fails.
    ///
    /// # Errors
    /// If the disk, the peer port or the store fails.
    pub async fn serve_channels(mut self) -> Result<()> {
        let (stop, stopped) = watch::channel(false);
        let listener = StoppableListener::bind(self.own_url.authority(), stopped)
            .await
            .with_context(|| format!("cannot listen for peers on {}", self.own_url))?;
        info!(id = self.id, url = %self.own_url, "listening for peers");
        let transport = self.transport.clone();
        let mut serving =
            tokio::spawn(async move { transport.serve(listener, peer::NoFallback).await });
        let result = tokio::select! {
            result = self.event_loop() => result,
            served = &mut serving => Err(anyhow!("the peer port failed: {served:?}")),
        };
        self.transport.stop().await;
        stop.send_replace(true);
        if !serving.is_finished() {
            serving.await.context("serving peers")??;
        }
        result
    }

    async fn event_loop(&mut self) -> Result<()> {
        let mut ticker = tokio::time::interval(TICK);
        // After a stall, tick only once. Many ticks at once would have the same effect as a missing
        // leader.
        ticker.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            // Without a leader, nothing can be proposed: the channels fill up, and clients wait.
            let has_leader = self.node.basic_status().soft_state.lead != ::raft::NONE;
            let can_propose = has_leader && self.pending_proposals.is_empty();
            tokio::select! {
                _ = ticker.tick() => {
                    self.node.tick();
                    self.ticks_until_exit = self.ticks_until_exit.map(|ticks| ticks - 1);
                    if self.ticks_until_exit == Some(0) {
                        return Ok(());
                    }
                }
                Some(message) = self.inbox.recv() => self.step(message),
                Some(proposal) = self.proposals.recv(), if can_propose => self.pending_proposals.push(proposal),
                Some(change) = self.conf_changes.recv(), if can_propose => {
                    self.propose_conf_change(change);
                }
                () = self.handler.reported.notified() => self.handle_reports(),
                () = self.handler.removed.notified() => {
                    info!("a peer says that this node was removed from the cluster; shutting down");
                    return Ok(());
                }
            }
            self.read_waiting();
            if has_leader {
                self.propose_pending();
            }
            while self.node.has_ready() {
                self.process_ready().await?;
            }
        }
    }

    /// Reads the other waiting messages and proposals, so that one sync is enough for all of them.
    fn read_waiting(&mut self) {
        for _ in 0..BATCH_MAX {
            let Ok(message) = self.inbox.try_recv() else { break };
            self.step(message);
        }
        let mut bytes: usize = self.pending_proposals.iter().map(Bytes::len).sum();
        // Add only to a proposal that was already received. Without a leader, there is none.
        while !self.pending_proposals.is_empty()
            && self.pending_proposals.len() < BATCH_MAX
            && bytes < BATCH_BYTES_MAX
        {
            let Ok(proposal) = self.proposals.try_recv() else { break };
            bytes += proposal.len();
            self.pending_proposals.push(proposal);
        }
    }

    fn propose_pending(&mut self) {
        if self.pending_proposals.is_empty() {
            return;
        }
        debug!(count = self.pending_proposals.len(), "raft: proposing");
        match self.node.propose_all(self.pending_proposals.iter().cloned()) {
            Ok(()) => self.pending_proposals.clear(),
            Err(error) => debug!(%error, "raft: proposals wait"),
        }
    }

    fn propose_conf_change(&mut self, mut change: ConfChange) {
        self.conf_change_count += 1;
        change.id = Some(self.conf_change_count);
        if let Err(error) = self.node.propose_conf_change(&change) {
            // As for a PUT, the client has received no confirmation that the change is committed.
            warn!(%error, ?change, "a membership change was dropped");
        }
    }

    fn step(&mut self, message: Message) {
        let (kind, from) = (message.r#type(), message.from());
        if let Err(error) = self.node.step(message) {
            debug!(?kind, from, %error, "raft: refused a message");
        }
    }

    fn handle_reports(&mut self) {
        let reports = std::mem::take(&mut *lock(&self.handler.reports));
        for id in reports.unreachable {
            self.node.report_unreachable(id);
        }
        for (id, outcome) in reports.snapshots {
            let status = match outcome {
                SnapshotOutcome::Finished => SnapshotStatus::Finish,
                SnapshotOutcome::Failed => SnapshotStatus::Failure,
            };
            self.node.report_snapshot(id, status);
        }
    }

    /// Does the work that raft requests, in the order that is necessary for safety.
    async fn process_ready(&mut self) -> Result<()> {
        let ready = self.node.ready();
        debug!(
            entries = ready.entries.len(),
            messages = ready.messages.len(),
            committed = ready.committed_entries.len(),
            "ready"
        );
        self.save(&ready)?;
        if let Some(snapshot) = ready.snapshot {
            self.publish_snapshot(snapshot).await?;
        }
        self.node.storage_mut().append(&ready.entries);
        self.transport.send(self.process_messages(ready.messages));
        self.publish_entries(ready.committed_entries).await?;
        self.maybe_trigger_snapshot().await?;
        self.node.advance();
        Ok(())
    }

    /// Syncs the data that this node is about to acknowledge. A snapshot is written before the entries that follow it.
    fn save(&mut self, ready: &Ready) -> Result<()> {
        let hard_state = ready.hard_state.unwrap_or_default();
        if let Some(snapshot) = &ready.snapshot {
            self.save_snapshot(snapshot)?;
            // The snapshot's record in the log is valid only with a hard state that commits it.
            // The reply to the leader confirms that both are on the disk.
            // Sync this hard state before the entries are written: if only the entries were on the
            // disk after a crash, they would follow a gap, and the log could not be read.
            let commits_it = HardState { commit: Some(snapshot.index()), ..hard_state };
            self.wal.save(&commits_it, &[]).context("writing the log")?;
            self.wal.sync().context("syncing the log")?;
        }
        self.wal.save(&hard_state, &ready.entries).context("writing the log")?;
        if let Some(last) = ready.entries.last() {
            debug!(index = last.index(), entries = ready.entries.len(), "wal: saved and synced");
        }
        Ok(())
    }

    /// Writes the file before its record. A node cannot start from a record without a file, but a file without a record
    /// has no effect.
    fn save_snapshot(&mut self, snapshot: &Snapshot) -> Result<()> {
        self.snapshotter.save_snap(snapshot).context("writing a snapshot")?;
        let metadata = snapshot.metadata.clone().unwrap_or_default();
        let record = wal::pb::wal::Snapshot {
            index: metadata.index,
            term: metadata.term,
            conf_state: metadata.conf_state,
        };
        self.wal.save_snapshot(&record).context("writing a snapshot's record")?;
        self.wal.release_lock_to(snapshot.index());
        Ok(())
    }

    async fn publish_snapshot(&mut self, snapshot: Snapshot) -> Result<()> {
        let index = snapshot.index();
        info!(index, applied = self.applied_index, "publishing a received snapshot");
        anyhow::ensure!(
            index > self.applied_index,
            "snapshot index {index} is not above the applied index {}",
            self.applied_index
        );
        self.node.storage_mut().apply_snapshot(snapshot.clone())?;
        let metadata = snapshot.metadata.clone().unwrap_or_default();
        self.conf_state.send_replace(metadata.conf_state.unwrap_or_default());
        (self.snapshot_index, self.applied_index) = (index, index);
        self.commit(Commit::Snapshot(snapshot)).await
    }

    /// Adds the current configuration to snapshots that are sent. It includes members that were added after the
    /// snapshot, which the receiver could not find otherwise.
    fn process_messages(&self, mut messages: Vec<Message>) -> Vec<Message> {
        for message in &mut messages {
            if message.r#type() == MessageType::MsgSnap
                && let Some(metadata) =
                    message.snapshot.as_mut().and_then(|snapshot| snapshot.metadata.as_mut())
            {
                metadata.conf_state = Some(self.conf_state.borrow().clone());
            }
        }
        messages
    }

    /// Sends committed entries to the commit channel.
    async fn publish_entries(&mut self, entries: Vec<Entry>) -> Result<()> {
        let mut data = Vec::new();
        for entry in entries {
            // After a restart, raft may return entries that the snapshot already contains.
            if entry.index() <= self.applied_index {
                continue;
            }
            self.applied_index = entry.index();
            if entry.r#type() == EntryType::EntryNormal {
                // A new leader appends an empty entry.
                data.extend(entry.data.filter(|data| !data.is_empty()));
            } else {
                self.apply_conf_change(entry.data())?;
            }
        }
        if data.is_empty() {
            return Ok(());
        }
        debug!(index = self.applied_index, proposals = data.len(), "commit: to the store");
        self.commit(Commit::Entries(data)).await
    }

    async fn commit(&self, commit: Commit) -> Result<()> {
        self.commit_c.send(commit).await.map_err(|_| anyhow!("the store has stopped"))
    }

    fn apply_conf_change(&mut self, data: &[u8]) -> Result<()> {
        let mut change = ConfChange::decode(data).context("reading a membership change")?;
        let id = change.node_id();
        let remove = change.r#type() == ConfChangeType::ConfChangeRemoveNode;
        if remove && self.conf_state.borrow().voters == [id] {
            // Two removals may have been proposed at the same time. All nodes have the same
            // configuration here, so all of them ignore the same removal.
            error!(id, "ignored the removal of the only node");
            change.node_id = Some(::raft::NONE);
        }
        let conf_state = self.node.apply_conf_change(&change.to_v2())?;
        info!(?conf_state, "membership changed");
        self.conf_state.send_replace(conf_state);
        if change.node_id() == ::raft::NONE {
            return Ok(());
        }
        if !remove {
            lock(&self.handler.removed_ids).remove(&id);
            let url = std::str::from_utf8(change.context()).ok().filter(|url| !url.is_empty());
            if let Some(url) = url
                && id != self.id
            {
                self.transport.add_peer(id, vec![PeerUrl::parse_plain(url)?]);
            }
        } else if id == self.id {
            info!("this node was removed from the cluster; shutting down");
            // Do not stop at once. If this node leads, only it can tell the others that the removal
            // is committed, and they cannot elect another leader before that.
            self.ticks_until_exit.get_or_insert(ELECTION_TICKS);
        } else {
            lock(&self.handler.removed_ids).insert(id);
            self.transport.remove_peer(id);
        }
        Ok(())
    }

    /// Replaces older log entries with a snapshot of the store, if enough entries were applied.
    async fn maybe_trigger_snapshot(&mut self) -> Result<()> {
        if self.applied_index - self.snapshot_index <= self.snapshot_count {
            return Ok(());
        }
        // The store must have applied all entries that the snapshot replaces, also those of earlier
        // batches.
        let (applied, wait) = oneshot::channel();
        self.commit(Commit::Flush(applied)).await?;
        wait.await.map_err(|_| anyhow!("the store has stopped"))?;
        let index = self.applied_index;
        info!(index, last = self.snapshot_index, "taking a snapshot");
        let data = self.store.get_snapshot()?;
        let conf_state = Some(self.conf_state.borrow().clone());
        let snapshot = self.node.storage_mut().create_snapshot(index, conf_state, data.into())?;
        self.save_snapshot(&snapshot)?;
        let compact_index = index.saturating_sub(CATCH_UP_ENTRIES).max(1);
        match self.node.storage_mut().compact(compact_index) {
            Ok(()) => info!(index = compact_index, "compacted the log in memory"),
            Err(StorageError::Compacted) => {}
            Err(error) => return Err(error.into()),
        }
        self.snapshot_index = index;
        wal::purge(&*self.fs, &self.wal_dir, FILES_KEPT).context("purging the log")?;
        self.snapshotter.purge(FILES_KEPT).context("purging snapshots")
    }
}

fn is_member(conf_state: &ConfState, id: u64) -> bool {
    conf_state.voters.contains(&id) || conf_state.learners.contains(&id)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::gob::Kv;
    use crate::kvstore::COMMITS_MAX;
    use ::raft::Storage as _;
    use std::future::poll_fn;
    use std::task::Poll;

    /// Starts the only node of a cluster, and lets it become the leader. Its store does not apply any commits yet.
    async fn start_leader(folder: &std::path::Path) -> (RaftNode, mpsc::Receiver<Commit>) {
        let url = PeerUrl::parse_plain("http://127.0.0.1:1").expect("the URL is valid");
        let (folder, cluster) = (folder.to_owned(), vec![url]);
        let config = NodeConfig { id: 1, folder, cluster, join: false, seed: 1 };
        let (propose_c, proposals) = mpsc::channel(1);
        let (_, conf_changes) = mpsc::channel(1);
        let (commit_c, commits) = mpsc::channel(COMMITS_MAX);
        let store = Arc::new(KvStore::new(propose_c));
        let node = RaftNode::start(config, store, proposals, conf_changes, commit_c);
        let mut node = node.expect("the folder is empty");
        while node.node.basic_status().soft_state.lead != 1 {
            node.node.tick();
            while node.node.has_ready() {
                node.process_ready().await.expect("the disk works");
            }
        }
        (node, commits)
    }

    #[tokio::test]
    async fn the_removal_of_the_last_voter_is_ignored() {
        let folder = tempfile::tempdir().expect("a temporary directory");
        let (mut node, _commits) = start_leader(folder.path()).await;
        let kind = ConfChangeType::ConfChangeRemoveNode;
        let removal =
            ConfChange { r#type: Some(kind.into()), node_id: Some(1), ..ConfChange::default() };
        node.apply_conf_change(&removal.encode_to_vec()).expect("the change is valid");
        assert!(node.view().is_only_voter(1) && node.ticks_until_exit.is_none());
    }

    #[tokio::test]
    async fn a_snapshot_waits_until_the_store_has_applied_earlier_batches() {
        let folder = tempfile::tempdir().expect("a temporary directory");
        let (mut node, commits) = start_leader(folder.path()).await;
        let kv = Kv { key: "/key".to_owned(), val: Bytes::from_static(b"value") };
        node.node.propose_all([kv.encode()]).expect("it leads");
        while node.node.has_ready() {
            node.process_ready().await.expect("the disk works");
        }
        // The next entry contains no value, and the store has not applied the last one yet.
        let store = node.store.clone();
        node.snapshot_count = 0;
        node.node.propose_all([Bytes::new()]).expect("it leads");
        let mut work = Box::pin(async {
            while node.node.has_ready() {
                node.process_ready().await.expect("the disk works");
            }
        });
        let waits = poll_fn(|context| Poll::Ready(work.as_mut().poll(context).is_pending()));
        assert!(waits.await, "the store has not applied the value");
        let applied = tokio::task::spawn_blocking(move || store.read_commits(commits));
        work.await;
        let snapshot = node.node.storage().snapshot().expect("it was taken");
        assert_eq!(snapshot.data(), br#"{"/key":"value"}"#);
        drop(node);
        applied.await.expect("it does not panic").expect("the values are valid");
    }
}
