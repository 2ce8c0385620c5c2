//! Does the work that raft requests: on a single thread (store, send, apply, advance), or on storage threads with
//! simulated delays. `world.rs` calls these functions for the events of a node.

use crate::coverage::Point;
use crate::durable::Work;
use crate::faults::CrashKind;
use crate::invariants::reads::ReadResult;
use crate::kv::Kv;
use crate::node::{Node, NodeState, work_of};
use crate::plan::{Millis, Mode, TICK};
use crate::seeds::Simulated;
use crate::world::{Event, World};
use prost::Message as _;
use raft::{Error, LOCAL_APPEND_THREAD, LOCAL_APPLY_THREAD, Ready, SnapshotStatus};
use raftpb::{
    ConfChange, ConfChangeV2, Entry, EntryType, MembershipChange, Message, MessageType, Snapshot,
};

/// The time between two checks whether a removed node can stop.
pub(crate) const REMOVAL_DELAY: Millis = 30 * TICK;

impl World {
    /// Processes what node `id`'s raft requests, and schedules the parts that take time.
    pub(crate) fn drive(&mut self, id: u64) {
        self.observe(id);
        if self.plan.mode == Mode::Plain {
            self.begin_ready(id);
        } else {
            self.dispatch_ready(id);
        }
    }

    /// Passes raft's messages to the storage threads or to other nodes.
    fn dispatch_ready(&mut self, id: u64) {
        while let Some(process) = self.process(id) {
            if !process.raw.has_ready() {
                break;
            }
            let mut ready = process.raw.ready();
            self.inspect_ready(id, &ready);
            for message in std::mem::take(&mut ready.messages) {
                let Some(process) = self.process(id) else { return };
                match message.to() {
                    LOCAL_APPEND_THREAD => process.queue.push(work_of(message)),
                    LOCAL_APPLY_THREAD => process.apply_queue.push_back(message),
                    _ => self.send(id, message),
                }
            }
        }
        self.complete_reads(id);
        self.begin_writing(id);
        self.begin_applying(id);
    }

    /// Records the reads that raft has confirmed, and checks the new entries.
    fn inspect_ready(&mut self, id: u64, ready: &Ready) {
        let Some(process) = self.process(id) else { return };
        process.stepped_snapshot = false;
        process.pending_snapshots += u64::from(ready.snapshot.is_some());
        for read in &ready.read_states {
            let word = |start: usize| read.request_ctx.get(start..start + 8)?.try_into().ok();
            if let (Some(client), Some(seq)) = (word(0), word(8)) {
                let read = (read.index, u64::from_le_bytes(client), u64::from_le_bytes(seq));
                process.reads.push(read);
            }
        }
        if let Some(first) = ready.entries.first() {
            let previous_term = process.raw.term(first.index() - 1);
            self.oracle.check_entries(id, previous_term, &ready.entries);
        }
    }

    fn begin_writing(&mut self, id: u64) {
        let Some(process) = self.process(id) else { return };
        if !process.writing.is_empty() || process.queue.is_empty() {
            return;
        }
        process.writing = std::mem::take(&mut process.queue);
        let is_group = process.writing.len() > 1;
        if is_group {
            self.coverage.hit(Point::GroupCommits);
        }
        let delay = self.disk_delay(id);
        let incarnation = self.incarnation(id);
        self.schedule(delay, Event::DiskDone(id, incarnation));
    }

    fn disk_delay(&mut self, id: u64) -> Millis {
        let delay =
            if self.recovering { 1 } else { self.rng.between(0, self.plan.sync_millis_max) };
        let stalled = self.nodes.get(&id).map_or(0, |node| node.stalled_until);
        delay.max(stalled.saturating_sub(self.now))
    }

    /// Completes the current write and returns its work, or `None` if the process had to stop.
    fn write(&mut self, id: u64) -> Option<Vec<Work>> {
        let process = self.process(id)?;
        match process.disk.step(&mut process.writing, process.raw.storage_mut()) {
            Ok(done) => {
                let works = std::mem::take(&mut process.writing);
                self.coverage.add(Point::WalCuts, done.cuts);
                self.coverage.add(Point::Purges, done.purged);
                for work in &works {
                    self.written(id, work);
                }
                Some(works)
            }
            Err(error) if error.is_failure() => {
                self.trace.note(self.now, format_args!("{id} stops: {error}"));
                self.crash(id, CrashKind::Failure);
                None
            }
            Err(error) => {
                self.violated("the log accepts raft's work", format!("{id}: {error}"));
                None
            }
        }
    }

    /// Handles work that is durable in the log.
    fn written(&mut self, id: u64, work: &Work) {
        if self.oracle.written(id, work) {
            self.coverage.hit(Point::Truncations);
        }
        let catch_up = self.plan.catch_up;
        let Some(snapshot) = &work.snapshot else { return };
        let Some(process) = self.process(id) else { return };
        let index = snapshot.index();
        if work.is_local {
            // The error means that these entries are compacted already.
            let _ = process.raw.storage_mut().compact(index.saturating_sub(catch_up));
            self.coverage.hit(Point::SnapshotsMade);
            return;
        }
        process.pending_snapshots -= 1;
        let metadata = snapshot.metadata.clone().unwrap_or_default();
        process.conf_state = metadata.conf_state.unwrap_or_default();
        process.snapshot_index = index;
        match Kv::decode(index, snapshot.data()) {
            Some(kv) => process.kv = kv,
            None => return self.violated("snapshots can be decoded", format!("{id} at {index}")),
        }
        self.replace_store(id, index);
        let Some(process) = self.process(id) else { return };
        let kv = process.kv.clone();
        self.oracle.restored(id, &kv);
        self.coverage.hit(Point::SnapshotsInstalled);
        self.trace.note(self.now, format_args!("{id} installed the snapshot at {index}"));
    }

    /// Replaces the store after a received snapshot with an empty one that starts after `index`.
    fn replace_store(&mut self, id: u64, index: u64) {
        let Some(node) = self.nodes.get_mut(&id) else { return };
        let fs = node.store_fs.clone();
        let NodeState::Up(process) = &mut node.state else { return };
        match process.store.replace_with(&fs, index) {
            Ok(()) => {
                self.oracle.store_synced(id, 0);
                self.coverage.hit(Point::StoresReplaced);
            }
            Err(error) => self.violated("the store can be replaced", format!("{id}: {error}")),
        }
    }

    pub(crate) fn disk_done(&mut self, id: u64) {
        let Some(works) = self.write(id) else { return };
        for response in works.into_iter().flat_map(|work| work.responses) {
            if response.to() == id {
                self.step_raft(id, response);
            } else {
                self.send(id, response);
            }
        }
        self.drive(id);
    }

    fn begin_applying(&mut self, id: u64) {
        let delay = if self.recovering { 0 } else { self.rng.below(4) };
        let incarnation = self.incarnation(id);
        let Some(process) = self.process(id) else { return };
        if !process.applying && !process.apply_queue.is_empty() {
            process.applying = true;
            self.schedule(delay, Event::ApplyDone(id, incarnation));
        }
    }

    pub(crate) fn apply_done(&mut self, id: u64) {
        let Some(process) = self.process(id) else { return };
        process.applying = false;
        let Some(message) = process.apply_queue.pop_front() else { return };
        self.apply(id, &message.entries);
        if let Some(snapshot) = self.local_snapshot(id)
            && let Some(process) = self.process(id)
        {
            process.queue.push(snapshot);
        }
        for response in message.responses {
            self.step_raft(id, response);
        }
        self.drive(id);
    }

    /// Starts the next round of the single thread.
    fn begin_ready(&mut self, id: u64) {
        let Some(process) = self.process(id) else { return };
        if process.pending.is_some() || !process.raw.has_ready() {
            return;
        }
        let ready = process.raw.ready();
        self.inspect_ready(id, &ready);
        let work = Work {
            snapshot: ready.snapshot.clone(),
            is_local: false,
            entries: ready.entries.clone(),
            hard_state: ready.hard_state.unwrap_or_default(),
            responses: Vec::new(),
        };
        let is_empty =
            work.snapshot.is_none() && work.entries.is_empty() && work.hard_state.is_empty();
        let delay = if is_empty { 0 } else { self.disk_delay(id) };
        let incarnation = self.incarnation(id);
        let Some(process) = self.process(id) else { return };
        process.pending = Some(ready);
        process.writing = vec![work];
        self.schedule(delay, Event::PlainDone(id, incarnation));
    }

    pub(crate) fn plain_done(&mut self, id: u64) {
        let Some(ready) = self.process(id).and_then(|process| process.pending.take()) else {
            return;
        };
        if self.write(id).is_none() {
            return;
        }
        for message in ready.messages {
            self.send(id, message);
        }
        self.apply(id, &ready.committed_entries);
        self.complete_reads(id);
        if let Some(snapshot) = self.local_snapshot(id) {
            let Some(process) = self.process(id) else { return };
            process.writing = vec![snapshot];
            if self.write(id).is_none() {
                return;
            }
        }
        let Some(process) = self.process(id) else { return };
        process.raw.advance();
        let inbox = std::mem::take(&mut process.inbox);
        self.observe(id);
        for message in inbox {
            self.step_raft(id, message);
        }
        self.drive(id);
    }

    fn apply(&mut self, id: u64, entries: &[Entry]) {
        self.apply_entries(id, entries);
        if let Some(process) = self.process(id) {
            let applied = process.kv.applied;
            process.store.apply(entries.iter().filter(|entry| entry.index() <= applied));
        }
    }

    fn apply_entries(&mut self, id: u64, entries: &[Entry]) {
        for entry in entries {
            let Some(process) = self.process(id) else { return };
            let (index, applied) = (entry.index(), process.kv.applied);
            // Work that was queued before a snapshot was installed is skipped.
            if index <= applied {
                continue;
            }
            if index != applied + 1 {
                return self.violated(
                    "entries are applied in order",
                    format!("{id}: {index} after {applied}"),
                );
            }
            let write = process.kv.apply(entry);
            let has_client =
                write.is_some_and(|write| process.writes.remove(&(write.client, write.seq)));
            if let Some(process) = self.nodes.get(&id).and_then(Node::process) {
                let commit = process.raw.basic_status().hard_state.commit();
                self.oracle.applied(id, entry, &process.kv, write.as_ref(), commit);
            }
            if self.oracle.is_ahead_of_disk(id, index) {
                self.applied_before_durable(id, index);
            }
            if let Some(write) = write.filter(|_| has_client) {
                self.write_done(entry, &write);
            }
            if entry.r#type() != EntryType::EntryNormal {
                self.apply_change(id, entry);
            }
        }
    }

    fn applied_before_durable(&mut self, id: u64, index: u64) {
        if self.plan.mode == Mode::ApplyUnstable {
            self.coverage.hit(Point::AppliedBeforeDurable);
        } else {
            self.violated(
                "entries are durable before they are applied",
                format!("{id} applies {index}"),
            );
        }
    }

    fn apply_change(&mut self, id: u64, entry: &Entry) {
        let change = match entry.r#type() {
            EntryType::EntryConfChange => {
                ConfChange::decode(entry.data()).map(|change| change.to_v2())
            }
            EntryType::EntryConfChangeV2 | EntryType::EntryNormal => {
                ConfChangeV2::decode(entry.data())
            }
        };
        let incarnation = self.incarnation(id);
        let is_initial = entry.index() < self.plan.voters;
        let Some(process) = self.process(id) else { return };
        let is_restoring = process.is_restoring();
        let result = change.map_err(|error| error.to_string()).and_then(|change| {
            process.raw.apply_conf_change(&change).map_err(|error| error.to_string())
        });
        match result {
            // Raft already uses the configuration of the received snapshot, which is stored with the snapshot.
            Ok(_) if is_restoring => {}
            Ok(conf_state) => {
                let was_member = process.is_member(id);
                let old = std::mem::replace(&mut process.conf_state, conf_state.clone());
                let is_removed = was_member && !process.is_member(id);
                let has_same_voters =
                    old.voters == conf_state.voters && old.voters_outgoing.is_empty();
                if !has_same_voters && entry.index() > self.plan.voters {
                    self.last_voter_change = self.last_voter_change.max(entry.index());
                }
                self.coverage.hit(Point::ConfChanges);
                self.trace.note(self.now, format_args!("{id} changed to {conf_state:?}"));
                if !is_initial {
                    self.oracle.changed(id, entry.index(), &conf_state);
                }
                if is_removed {
                    self.schedule(REMOVAL_DELAY, Event::Leave(id, incarnation));
                }
                self.observe(id);
            }
            Err(error) => self
                .violated("raft accepts membership changes from the log", format!("{id}: {error}")),
        }
    }

    /// Creates a snapshot if `snapshot_count` entries were applied since the last one.
    fn local_snapshot(&mut self, id: u64) -> Option<Work> {
        let count = self.plan.snapshot_count;
        let process = self.process(id)?;
        if process.is_restoring() || process.kv.applied < process.snapshot_index + count {
            return None;
        }
        let snapshot = process.snapshot()?;
        process.snapshot_index = snapshot.index();
        Some(Work { snapshot: Some(snapshot), is_local: true, ..Work::default() })
    }

    fn complete_reads(&mut self, id: u64) {
        let Some(process) = self.process(id) else { return };
        let applied = process.kv.applied;
        let (ready, waiting): (Vec<_>, _) = std::mem::take(&mut process.reads)
            .into_iter()
            .partition(|(index, ..)| *index <= applied);
        process.reads = waiting;
        for (_, client, seq) in ready {
            self.read_done(id, client, seq);
        }
    }

    /// Passes a message to raft.
    pub(crate) fn step_raft(&mut self, id: u64, message: Message) {
        let Some(process) = self.process(id) else { return };
        if let Some(commit) = process.raw.commit_for_candidate(&message) {
            self.send(id, commit);
        }
        let Some(process) = self.process(id) else { return };
        let snapshot = message.snapshot.as_ref().map_or(0, Snapshot::index);
        // Raft can reject a proposal, or a response from a removed member. But no node may send a malformed message.
        if let Err(error @ (Error::Malformed { .. } | Error::Change(_))) = process.raw.step(message)
        {
            self.violated("messages are well-formed", format!("{id}: {error}"));
        }
        if let Some(process) = self.process(id) {
            // True if raft replaced its log by the snapshot. If the snapshot was ignored, or the log already had its
            // last entry, the term of the entry before it is still known.
            process.stepped_snapshot |= process.seen_commit < snapshot
                && process.raw.basic_status().hard_state.commit() == snapshot
                && process.raw.term(snapshot - 1).is_none();
        }
        self.observe(id);
    }

    fn send(&mut self, id: u64, mut message: Message) {
        if message.r#type() == MessageType::MsgSnap {
            let sends_current_state = self.plan.fresh_snapshots;
            let Some(process) = self.process(id) else { return };
            let conf = message
                .snapshot
                .as_ref()
                .and_then(|snapshot| snapshot.metadata.as_ref()?.conf_state.clone());
            let members = conf.unwrap_or_default();
            let to = message.to();
            // The receiver ignores a snapshot from before it joined.
            if sends_current_state
                || !(members.voters.contains(&to) || members.learners.contains(&to))
            {
                let Some(snapshot) = process.snapshot() else { return };
                message.snapshot = Some(snapshot);
            }
        }
        self.oracle.sent(&message);
        let link = (message.from(), message.to());
        let mut delays = self.network.delays(link, &self.plan.network_faults, &mut self.rng);
        // The request has no term, so even a leader that was replaced in the meantime accepts these copies.
        if message.r#type() == MessageType::MsgReadIndex
            && self.plan.repeats_read_requests()
            && !self.recovering
        {
            delays.extend((1..=12).map(|copy| copy * 50));
        }
        if delays.is_empty() {
            return self.message_lost(&message);
        }
        if delays.len() > 1 {
            self.coverage.hit(Point::MessagesDuplicated);
        }
        for delay in delays {
            self.schedule(delay, Event::Deliver(Box::new(message.clone())));
        }
    }

    pub(crate) fn deliver(&mut self, message: Message) {
        let (from, to) = (message.from(), message.to());
        // A server disconnects from a removed member, which could otherwise lead forever. During the faults, raft must
        // also be safe without this.
        let is_removed = self.recovering
            && [from, to]
                .into_iter()
                .all(|id| self.process(id).is_some_and(|process| !process.is_member(from)));
        if is_removed || self.process(to).is_none() {
            return self.message_lost(&message);
        }
        if self.trace.is_enabled() {
            let line = raft::testing::describe_message(&message);
            self.trace.note(self.now, format_args!("{line}"));
        }
        if message.r#type() == MessageType::MsgSnap {
            self.report_snapshot(from, to, SnapshotStatus::Finish);
        }
        let Some(process) = self.process(to) else { return };
        if process.pending.is_some() {
            process.inbox.push(message);
        } else {
            self.step_raft(to, message);
            self.drive(to);
        }
    }

    fn message_lost(&mut self, message: &Message) {
        self.coverage.hit(Point::MessagesLost);
        let (from, to) = (message.from(), message.to());
        if message.r#type() == MessageType::MsgSnap {
            self.report_snapshot(from, to, SnapshotStatus::Failure);
        } else if self.rng.per_mille(250)
            && let Some(process) = self.process(from)
        {
            process.raw.report_unreachable(to);
        }
    }

    fn report_snapshot(&mut self, from: u64, to: u64, status: SnapshotStatus) {
        if let Some(process) = self.process(from) {
            process.raw.report_snapshot(to, status);
        }
    }

    /// Responds to a client's read from the state of node `id`.
    fn read_done(&mut self, id: u64, client: u64, seq: u64) {
        let Some(key) = self.client_reads(client, seq) else { return };
        let is_lease_read = self.plan.lease_reads;
        let Some(process) = self.process(id) else { return };
        let (version, applied) = (process.kv.read(key), process.kv.applied);
        self.oracle.read_completed(&ReadResult {
            client,
            seq,
            node: id,
            key,
            version,
            applied,
            is_lease_read,
        });
        self.coverage.hit(if is_lease_read { Point::LeaseReads } else { Point::Reads });
        self.client_done(client, seq);
    }
}
