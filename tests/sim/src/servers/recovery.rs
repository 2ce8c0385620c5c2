//! The end of a run: all faults stop, and all members run. Within limited time, each member must accept a write and
//! apply all entries, leases without a client must expire, and watchers must receive all events. Then all states must
//! be equal.

use super::clients::Op;
use super::coverage::Point;
use super::plan::RECOVERY_MAX;
use super::world::{Event, Phase, World};
use crate::plan::Millis;
use api::etcdserverpb::{InternalRaftRequest, PutRequest};
use std::collections::BTreeMap;

/// The interval of the steps that restart members and send writes.
const RECOVERY_STEP_INTERVAL: Millis = 100;

impl World {
    /// Stops all faults, and runs until the cluster has recovered or the time is over.
    pub(crate) fn recover(&mut self) {
        self.trace.note(self.now, format_args!("no more faults"));
        self.phase = Phase::Recovery;
        self.network.stop_faults();
        for host in self.hosts.values_mut() {
            host.stalled_until = 0;
            host.paused_until = host.paused_until.min(self.now);
        }
        let deadline = self.now + RECOVERY_MAX;
        for client in 0..self.clients.len() {
            let seq = self.clients[client].seq;
            self.client_gives_up(client, seq);
        }
        self.schedule(0, Event::RecoveryStep);
        while self.step() {
            if let Some(condition) = self.unmet_condition() {
                if self.now > deadline {
                    return self.check("progress without faults", Err(condition));
                }
            } else {
                return self.compare_members();
            }
        }
    }

    /// Starts stopped members, and sends each member a write until it has accepted one.
    pub(crate) fn recovery_step(&mut self) {
        self.schedule(RECOVERY_STEP_INTERVAL, Event::RecoveryStep);
        for n in self.hosts.keys().copied().collect::<Vec<_>>() {
            self.start(n);
        }
        if !self.history.alarms.is_empty() {
            return self.disarm_alarms();
        }
        let client = self.plan.clients - 1;
        let seq = self.clients[client].seq;
        if self.clients[client].pending.is_some() {
            if self.now > self.clients[client].requested_at + 1500 {
                self.client_gives_up(client, seq);
            }
            return;
        }
        if let Some(n) = self.members().into_iter().find(|n| !self.written_members.contains(n)) {
            let put = PutRequest {
                key: format!("last{n}").into(),
                value: seq.to_string().into(),
                ..PutRequest::default()
            };
            let request = InternalRaftRequest { put: Some(put), ..<_>::default() };
            self.send_request(client, Op::Write(Box::new(request)), n);
        }
    }

    /// Returns the first condition that is not met yet, or `None` once the cluster has recovered.
    fn unmet_condition(&self) -> Option<String> {
        let members = self.members();
        if let Some(n) = members.iter().find(|n| !self.written_members.contains(n)) {
            return Some(format!(
                "{n} has accepted no write, only {:?} have",
                self.written_members
            ));
        }
        if let Some(n) = self.running().into_iter().find(|n| self.is_removed(*n)) {
            return Some(format!("{n} was removed, and still runs"));
        }
        let last = self.history.last();
        for (n, host) in members.iter().filter_map(|n| Some((n, self.hosts.get(n)?))) {
            let Some(member) = &host.process else { return Some(format!("{n} does not run")) };
            let index = member.with_machine(apply::StateMachine::consistent_index);
            if index < last || member.applied() < last {
                let raft = member.raft();
                return Some(format!("{n} applied {index} of {last}: {raft:?}"));
            }
            if member.with_machine(|machine| machine.mvcc().is_compacting()) {
                return Some(format!("{n} still runs a compaction"));
            }
        }
        if !self.history.model.leases.is_empty() {
            return Some(format!(
                "leases without a client have not expired: {:?}",
                self.history.model.leases
            ));
        }
        let model = &self.history.model;
        let watcher = self.watchers.iter().position(|watcher| {
            watcher.checker.watch.missing_revisions(model, model.revision).next().is_some()
        });
        watcher.map(|index| {
            format!("watcher {index} waits for {}", self.watchers[index].checker.watch.next())
        })
    }

    /// Compares the hashes of all members, for the whole state and at several revisions.
    fn compare_members(&mut self) {
        let revision = self.history.model.revision;
        let compacted = self.history.model.compacted.max(1);
        // The first member with each hash, and the hash. The key is `None` for the whole state, or a revision and the
        // compacted revision.
        let mut hashes: BTreeMap<Option<(i64, i64)>, (u64, u32)> = BTreeMap::new();
        let mut result = Ok(());
        let members = self.members();
        for (n, host) in members.iter().filter_map(|n| Some((n, self.hosts.get(n)?))) {
            let Some(member) = &host.process else { continue };
            let view = member.view();
            let mut member_hashes = Vec::new();
            let full_hash = member.with_machine(apply::StateMachine::image).hash();
            member_hashes
                .push(full_hash.map(|hash| (None, hash)).map_err(|error| error.to_string()));
            for hashed_revision in [revision, (revision + compacted) / 2, compacted] {
                let hash =
                    view.hash_by_revision(hashed_revision).map_err(|error| error.to_string());
                // If a compaction has saved the hash, it includes the revisions that the compaction has removed. So
                // only hashes with the same `compact_revision` are compared.
                member_hashes.push(hash.map(|range_hash| {
                    (Some((hashed_revision, range_hash.compact_revision)), range_hash.hash)
                }));
            }
            for entry in member_hashes {
                result = result.and_then(|()| {
                    let (scope, hash) = entry?;
                    let (first, expected) = *hashes.entry(scope).or_insert((*n, hash));
                    let is_equal = hash == expected;
                    is_equal.then_some(()).ok_or_else(|| {
                        format!("{first} has the hash {expected:x} of {scope:?}, {n} has {hash:x}")
                    })
                });
            }
        }
        self.check("members have equal hashes at equal revisions", result);
        self.coverage.add(Point::HashesCompared, u64::from(members.len() > 1));
        let timed_out_writes = self.clients.iter().flat_map(|client| client.unknown.iter());
        let applied = timed_out_writes.filter(|id| self.history.outcomes.contains_key(id)).count();
        self.coverage.add(Point::UnknownWritesApplied, applied as u64);
    }
}
