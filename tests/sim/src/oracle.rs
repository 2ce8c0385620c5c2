//! Checks all invariants after each step, and keeps the first violation. The world reports to it what nodes and clients
//! do.

use crate::durable::{Durable, Work};
use crate::invariants::{
    CheckResult, View, acknowledged::Acknowledged, append_only::AppendOnly, commits::Commits,
    completeness::Completeness, elections::ElectionSafety, log_matching::LogMatching, membership,
    promises, reads::ReadResult, reads::Reads, restarts, state_machine::StateMachine,
    stores::Stores, terms::Terms,
};
use crate::kv::{Kv, Version, Write, hash_entry};
use crate::store::StoreContents;
use raftpb::{ConfState, Entry, Message};
use std::collections::BTreeMap;

/// A violation of a property.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation {
    /// The name of the property.
    pub property: &'static str,
    /// The nodes and values involved.
    pub text: String,
}

#[derive(Debug, Default)]
pub(crate) struct Oracle {
    pub(crate) violation: Option<Violation>,
    /// The state that each node must find on its disk after a crash.
    durable: BTreeMap<u64, Durable>,
    terms: Terms,
    elections: ElectionSafety,
    append_only: AppendOnly,
    log_matching: LogMatching,
    completeness: Completeness,
    commits: Commits,
    machine: StateMachine,
    reads: Reads,
    acknowledged: Acknowledged,
    stores: Stores,
}

impl Oracle {
    /// Creates the checks for a new cluster with this number of initial members.
    pub(crate) fn new(founders: u64) -> Self {
        let mut oracle = Self::default();
        oracle.terms.add_initial();
        oracle.commits.add_initial(founders);
        oracle
    }

    pub(crate) fn check(&mut self, property: &'static str, result: CheckResult) {
        if let Err(text) = result {
            self.violation.get_or_insert(Violation { property, text });
        }
    }

    /// Checks a node after a step. `commit_before` is its previous commit index. Returns true if it is a newly elected
    /// leader.
    pub(crate) fn observe(&mut self, view: &View<'_>, commit_before: u64) -> bool {
        let result = self.terms.observe(view);
        self.check("only candidates create terms", result);
        let elected = match self.elections.observe(view) {
            Ok(elected) => elected,
            Err(text) => {
                self.check("election safety", Err(text));
                false
            }
        };
        if elected {
            let result = self.completeness.elected(view);
            self.check("leader completeness", result);
        }
        let result = self.append_only.observe(view);
        self.check("leader append-only", result);
        if view.commit != commit_before {
            if view.commit < commit_before {
                let text = format!(
                    "{} has the commit index {} after {commit_before}",
                    view.id, view.commit
                );
                self.check("the commit index never decreases", Err(text));
            }
            match self.commits.observe(view, &self.durable) {
                Ok(Some(last)) => self.completeness.committed(view.term, last),
                Ok(None) => {}
                Err(text) => self.check("commit rule", Err(text)),
            }
        }
        self.check("raft uses the applied configuration", membership::observe(view));
        elected
    }

    /// Checks entries in the log of a node. `previous_term` is the term of the entry before them, if known.
    pub(crate) fn check_entries(&mut self, id: u64, previous_term: Option<u64>, entries: &[Entry]) {
        let result = self.log_matching.check(id, previous_term, entries);
        self.check("log matching", result);
    }

    /// Checks a message when it is sent. The term in a pre-vote is not yet the sender's term.
    pub(crate) fn sent(&mut self, message: &Message) {
        use raftpb::MessageType::{MsgPreVote, MsgPreVoteResp};
        let from = message.from();
        if !matches!(message.r#type(), MsgPreVote | MsgPreVoteResp) {
            let durable = self.durable.get(&from);
            // A leader sends appends, and a candidate requests votes, before their own writes are durable.
            if durable.is_some_and(|durable| durable.term >= message.term()) {
                self.terms.sent(from, message.term());
            }
        }
        let result = self.elections.sent(message);
        self.check("one vote per term", result);
        if let Some(durable) = self.durable.get(&from) {
            let result = promises::sent(message, durable);
            self.check("acknowledgements and votes are durable", result);
        }
    }

    /// Records work for the log that is complete and will be acknowledged. Returns true if it replaced entries.
    pub(crate) fn written(&mut self, id: u64, work: &Work) -> bool {
        let (term, vote) = (work.hard_state.term(), work.hard_state.vote());
        let result = self.elections.written(id, term, vote);
        self.check("one vote per term", result);
        self.durable.entry(id).or_default().complete(work)
    }

    /// Returns true if the last entry on the disk of `id` is before `index`.
    pub(crate) fn is_ahead_of_disk(&self, id: u64, index: u64) -> bool {
        self.durable.get(&id).is_none_or(|durable| durable.last_index() < index)
    }

    /// Checks the state that a node finds on its disk. If `is_corrupted` is set, a bit of the disk was flipped, and
    /// the node may start with an older snapshot and the log after it.
    pub(crate) fn restarted(
        &mut self,
        id: u64,
        unfinished: &[Work],
        found: Durable,
        entries: &[Entry],
        is_corrupted: bool,
    ) {
        let expected = self.durable.entry(id).or_default();
        let mut trimmed = found.clone();
        if is_corrupted {
            trimmed.trim(expected.snapshot);
        }
        let mut result = restarts::check(id, expected, unfinished, &trimmed);
        if is_corrupted && result.is_err() {
            // A snapshot that the node has created itself may also be missing.
            let remaining: Vec<Work> =
                unfinished.iter().map(Work::without_local_snapshot).collect();
            result = restarts::check(id, expected, &remaining, &trimmed);
        }
        self.check("restarts find the acknowledged state", result);
        let result = self.terms.restarted(id, found.term);
        self.check("terms never decrease", result);
        self.check_entries(id, None, entries);
        self.durable.insert(id, found);
    }

    /// Returns the commit index that `id` would find in its log after a crash.
    pub(crate) fn durable_commit(&self, id: u64) -> u64 {
        let durable = self.durable.get(&id);
        durable.map_or(0, |durable| durable.commit_synced.min(durable.last_index()))
    }

    /// Records that the store of `id` is synced up to `index`.
    pub(crate) fn store_synced(&mut self, id: u64, index: u64) {
        self.stores.synced(id, index);
    }

    /// Checks the contents of the store of a node that starts.
    pub(crate) fn store_opened(&mut self, id: u64, commit: u64, contents: &StoreContents) {
        let result = self.stores.opened(id, commit, contents);
        self.check("stores are not newer than their logs", result);
    }

    pub(crate) fn stopped(&mut self, id: u64) {
        self.append_only.stopped(id);
    }

    /// Checks an entry that a node has applied. `write` is the write in the entry, if any.
    pub(crate) fn applied(
        &mut self,
        id: u64,
        entry: &Entry,
        kv: &Kv,
        write: Option<&Write>,
        commit: u64,
    ) {
        if let Some(write) = write {
            let version = kv.read(write.key);
            if version.index == entry.index() {
                self.machine.wrote(write.key, version);
            }
        }
        self.reads.entry_applied(entry.index());
        self.stores.applied(entry);
        let result = self.machine.applied(id, entry, kv, commit);
        self.check("state machine safety", result);
    }

    pub(crate) fn changed(&mut self, id: u64, index: u64, conf_state: &ConfState) {
        let result = self.machine.changed(id, index, conf_state);
        self.check("all nodes have the same configuration at an index", result);
    }

    pub(crate) fn restored(&mut self, id: u64, kv: &Kv) {
        let result = self.machine.restored(id, kv);
        self.check("snapshots contain the state at their index", result);
    }

    /// Records that a client received the acknowledgement of its write.
    pub(crate) fn acknowledged(&mut self, entry: &Entry) {
        self.acknowledged.add(entry.index(), hash_entry(entry));
        self.reads.write_acknowledged(entry.index());
    }

    /// Returns the highest index that was acknowledged to a client.
    pub(crate) fn last_acknowledged(&self) -> u64 {
        self.reads.last_acknowledged()
    }

    pub(crate) fn read_started(&mut self, client: u64, seq: u64) {
        self.reads.started(client, seq);
    }

    pub(crate) fn read_completed(&mut self, read: &ReadResult) {
        let expected: Version = self.machine.version(read.key, read.applied);
        let result = self.reads.completed(read, expected);
        self.check("linearizable reads", result);
    }

    /// Checks at the end of a run that node `id` has all acknowledged entries, and the correct state.
    pub(crate) fn check_final_state(&mut self, id: u64, kv: &Kv) {
        let result = self.acknowledged.check_all(&self.machine, id, kv.applied);
        self.check("acknowledged entries are never lost", result);
        self.restored(id, kv);
    }
}
