//! Injects faults: crashes, disks that stall, fail or lose data, broken links, and membership changes.

use crate::coverage::Point;
use crate::disk;
use crate::driver::REMOVAL_DELAY;
use crate::node::{Node, NodeState};
pub(crate) use crate::plan::Fault;
use crate::plan::Millis;
use crate::rng::Rng;
use crate::world::{Event, World};
use raftpb::{ConfChange, ConfChangeTransition, ConfChangeType, ConfChangeV2, ConfState};
use std::path::Path;
use vfs::{Fs, OpenMode};

/// The maximum number of members.
const MEMBERS_MAX: usize = 6;

/// The way in which a process stops.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CrashKind {
    /// Power failure: data that was not synced is lost or torn.
    PowerCut,
    /// Killed: the data that it wrote remains.
    Kill,
    /// Stopped by itself after a failed sync. Usually it restarts with the unwritten data still in the page cache.
    Failure,
}

impl World {
    pub(crate) fn inject(&mut self, fault: Fault) {
        if self.recovering {
            return;
        }
        self.trace.note(self.now, format_args!("fault: {fault:?}"));
        let running = self.running();
        if running.is_empty() {
            return;
        }
        let is_writing =
            |id: &u64| self.nodes[id].process().is_some_and(|process| !process.writing.is_empty());
        let writing: Vec<u64> = running.iter().copied().filter(is_writing).collect();
        let pick_writing = !writing.is_empty() && self.rng.per_mille(900);
        let node = self.rng.pick(if pick_writing { &writing } else { &running });
        let all: Vec<u64> = self.nodes.keys().copied().collect();
        match fault {
            Fault::PowerCut => self.crash(node, CrashKind::PowerCut),
            Fault::Kill => self.crash(node, CrashKind::Kill),
            Fault::Stall => {
                self.stall(node);
            }
            Fault::FreezeLeader => {
                let Some(leader) = self.leader() else { return };
                self.coverage.hit(Point::FrozenLeaders);
                self.freeze(leader);
            }
            Fault::FreezeCandidate => {
                let Some(leader) = self.leader() else { return };
                let others: Vec<u64> = running.into_iter().filter(|id| *id != leader).collect();
                if others.is_empty() {
                    return;
                }
                let candidate = self.rng.pick(&others);
                self.coverage.hit(Point::FrozenCandidates);
                self.freeze(candidate);
                self.network.isolate(leader, &all, &mut self.rng);
                self.reconnect_later();
            }
            Fault::FailDisk => {
                let nth = self.rng.between(1, 4);
                if let Some(node) = self.nodes.get_mut(&node) {
                    node.fs.fail_nth_sync(nth);
                }
            }
            Fault::Flip => self.flip(),
            Fault::Partition => {
                self.network.partition(&all, &mut self.rng);
                self.coverage.hit(Point::Partitions);
                self.reconnect_later();
            }
            Fault::IsolateLeader => {
                let Some(leader) = self.leader() else { return };
                self.network.isolate(leader, &all, &mut self.rng);
                self.coverage.hit(Point::IsolatedLeaders);
                self.reconnect_later();
            }
            Fault::OneWay => {
                self.network.one_way(node, &all, &mut self.rng);
                self.coverage.hit(Point::OneWayLinks);
                self.reconnect_later();
            }
            Fault::Reconnect => self.network.reconnect(),
            Fault::Transfer => self.transfer(),
            Fault::Change => self.change(),
        }
    }

    fn reconnect_later(&mut self) {
        let delay = self.rng.between(50, 800);
        self.schedule(delay, Event::Inject(Fault::Reconnect));
    }

    /// Stops the process of a node, perhaps in the middle of a write.
    pub(crate) fn crash(&mut self, id: u64, kind: CrashKind) {
        let (is_midway, completed_operations, seed) =
            (self.rng.per_mille(800), self.rng.below(4), self.rng.next());
        // A node that restarts immediately may still be a candidate in the same term.
        let restarts_soon = self.rng.coin();
        let downtime = self.rng.between(20, if restarts_soon { 40 } else { 400 });
        let Some(node) = self.nodes.get_mut(&id) else { return };
        let NodeState::Up(mut process) = std::mem::replace(&mut node.state, NodeState::Down) else {
            return;
        };
        node.unfinished = process.writing.clone();
        if is_midway && kind != CrashKind::Failure {
            if kind == CrashKind::PowerCut {
                node.fs.fail_power_after(completed_operations);
            }
            // The process stops before it sees the result.
            let _ = process.disk.step(&mut process.writing, process.raw.storage_mut());
            if kind == CrashKind::PowerCut {
                node.store_fs.fail_power_after(completed_operations);
            }
            let (now, durable) = (self.now, self.oracle.durable_commit(id));
            let _ = process.store.step(now + 200, durable);
        }
        drop(process);
        node.has_unwritten_cache = kind == CrashKind::Failure && !seed.is_multiple_of(4);
        if kind != CrashKind::Kill && !node.has_unwritten_cache {
            node.fs = node.fs.crash(seed);
            node.store_fs = node.store_fs.crash(!seed);
        }
        node.stalled_until = 0;
        self.trace.note(self.now, format_args!("{id} crashes: {kind:?}"));
        self.coverage.hit(match kind {
            CrashKind::PowerCut => Point::PowerCuts,
            CrashKind::Kill => Point::Kills,
            CrashKind::Failure => Point::FailedSyncs,
        });
        self.oracle.stopped(id);
        self.schedule(downtime, Event::Start(id));
    }

    /// Stops a removed node permanently, by the rule of a server: a voter has synced the commit of the removal, and no
    /// connected voter considers the node a member.
    pub(crate) fn leave(&mut self, id: u64) {
        let process = |id: &u64| self.nodes.get(id)?.process();
        let Some(own) = process(&id) else { return };
        let voters = || own.conf_state.voters.iter();
        let is_confirmed =
            voters().any(|voter| self.oracle.durable_commit(*voter) >= own.kv.applied);
        let connected = voters().filter(|voter| self.network.connects(id, **voter));
        if !is_confirmed || connected.filter_map(process).any(|voter| voter.is_member(id)) {
            return self.schedule(REMOVAL_DELAY, Event::Leave(id, self.incarnation(id)));
        }
        let Some(node) = self.nodes.get_mut(&id) else { return };
        node.state = NodeState::Removed;
        node.unfinished.clear();
        self.oracle.stopped(id);
        self.trace.note(self.now, format_args!("{id} has left"));
    }

    /// Stalls the disk of a node, and returns the duration.
    fn stall(&mut self, id: u64) -> Millis {
        let max = self.rng.pick(&[300, 1500]);
        let until = self.now + self.rng.between(100, max);
        self.coverage.hit(Point::Stalls);
        if let Some(node) = self.nodes.get_mut(&id) {
            node.stalled_until = until;
        }
        until - self.now
    }

    /// Stalls the disk of a node, and then cuts its power. If entries are applied before they are durable, the other
    /// nodes may not notice the stall, and all data that did not reach the disk is lost.
    fn freeze(&mut self, id: u64) {
        let stall = self.stall(id);
        let incarnation = self.incarnation(id);
        self.schedule(stall.saturating_sub(1), Event::PowerFailure(id, incarnation));
    }

    /// Flips a bit on the disk of a stopped member, if enough other members are intact.
    fn flip(&mut self) {
        if self.nodes.values().any(|node| node.flipped || matches!(node.state, NodeState::Corrupt))
        {
            return;
        }
        let Some(leader) = self.leader() else { return };
        let Some(conf) = self.process(leader).map(|process| process.conf_state.clone()) else {
            return;
        };
        let stopped =
            |(id, node): (&u64, &Node)| matches!(node.state, NodeState::Down).then_some(*id);
        let mut victims: Vec<u64> = self.nodes.iter().filter_map(stopped).collect();
        victims.retain(|id| conf.voters.contains(id) || conf.learners.contains(id));
        if victims.is_empty() {
            let intact: Vec<u64> = self.running().into_iter().filter(|id| *id != leader).collect();
            if intact.is_empty() {
                return;
            }
            let victim = self.rng.pick(&intact);
            self.crash(victim, CrashKind::PowerCut);
            victims.push(victim);
        }
        if !self.can_lose_a_disk(&conf) {
            return;
        }
        let victim = self.rng.pick(&victims);
        self.flip_bit(victim);
    }

    /// Returns true if the voters keep their quorum without any one of them, even after crashes and pending removals.
    fn can_lose_a_disk(&self, conf: &ConfState) -> bool {
        let knows_voters = |id: &u64| self.oracle.durable_commit(*id) >= self.last_voter_change;
        let staying = conf.voters.iter().filter(|id| !self.proposed_removals.contains(id));
        staying.count() >= 3
            && conf.voters_outgoing.is_empty()
            && conf.voters.iter().all(knows_voters)
    }

    fn flip_bit(&mut self, id: u64) {
        let Some(node) = self.nodes.get_mut(&id) else { return };
        let fs = node.fs.duplicate();
        let [log, snapshots] = disk::data_files(&fs);
        let files = if self.rng.coin() || snapshots.is_empty() { log } else { snapshots };
        if files.is_empty() {
            return;
        }
        let index = self.rng.below(files.len() as u64);
        let file = &files[usize::try_from(index).expect("the index is below the length")];
        if flip(&fs, file, &mut self.rng).is_some() {
            node.fs = fs;
            node.flipped = true;
            self.trace.note(self.now, format_args!("{id}: a bit of {} flips", file.display()));
        }
    }

    fn transfer(&mut self) {
        let Some(leader) = self.leader() else { return };
        let Some(process) = self.process(leader) else { return };
        let voters = process.conf_state.voters.clone();
        if voters.is_empty() || process.pending.is_some() {
            return;
        }
        let to = self.rng.pick(&voters);
        if let Some(process) = self.process(leader) {
            process.raw.transfer_leader(to);
            self.coverage.hit(Point::Transfers);
        }
        self.drive(leader);
    }

    /// Proposes a membership change at the leader.
    pub(crate) fn change(&mut self) {
        let Some(leader) = self.leader() else { return };
        let Some(process) = self.process(leader) else { return };
        let conf = process.conf_state.clone();
        if process.pending.is_some() || !conf.voters_outgoing.is_empty() {
            return;
        }
        let Some((kind, id)) = self.random_change(&conf) else { return };
        self.trace.note(self.now, format_args!("{leader} proposes {kind:?} {id}"));
        if kind == ConfChangeType::ConfChangeAddLearnerNode && !self.nodes.contains_key(&id) {
            self.nodes.insert(id, Node::new(0));
            self.start(id);
        }
        if kind == ConfChangeType::ConfChangeRemoveNode {
            self.proposed_removals.push(id);
        }
        let joint = self.plan.joint && self.rng.coin();
        let Some(process) = self.process(leader) else { return };
        let change =
            ConfChange { r#type: Some(kind.into()), node_id: Some(id), ..Default::default() };
        // A rejected change is proposed again later.
        let _ = if joint {
            let transition = Some(ConfChangeTransition::JointImplicit.into());
            let v2 = raftpb::MembershipChange::to_v2(&change);
            process.raw.propose_conf_change(&ConfChangeV2 { transition, ..v2 })
        } else {
            process.raw.propose_conf_change(&change)
        };
        self.drive(leader);
    }

    fn random_change(&mut self, conf: &ConfState) -> Option<(ConfChangeType, u64)> {
        use ConfChangeType::{ConfChangeAddLearnerNode, ConfChangeAddNode, ConfChangeRemoveNode};
        let is_corrupt = |id: &&u64| {
            matches!(self.nodes.get(*id).map(|node| &node.state), Some(NodeState::Corrupt))
        };
        let members = conf.voters.iter().chain(&conf.learners);
        if let Some(corrupt) = members.clone().find(is_corrupt).copied() {
            self.coverage.hit(Point::MembersReplaced);
            return Some((ConfChangeRemoveNode, corrupt));
        }
        let has_corruption = self
            .nodes
            .values()
            .any(|node| node.flipped || matches!(node.state, NodeState::Corrupt));
        let member_count = members.count();
        let choice = self.rng.below(3);
        if choice == 0 && conf.voters.len() >= 2 && !has_corruption && !self.recovering {
            let leader = self.leader().filter(|id| conf.voters.contains(id) && self.rng.coin());
            let removed = leader.unwrap_or_else(|| self.rng.pick(&conf.voters));
            return Some((ConfChangeRemoveNode, removed));
        }
        if choice == 1 && !conf.learners.is_empty() {
            return Some((ConfChangeAddNode, self.rng.pick(&conf.learners)));
        }
        if member_count >= MEMBERS_MAX {
            return Some((ConfChangeRemoveNode, self.rng.pick(&conf.voters)))
                .filter(|_| !has_corruption);
        }
        let id = self.next_id;
        self.next_id += 1;
        Some((ConfChangeAddLearnerNode, id))
    }
}

/// Flips a bit in the used part of a file.
fn flip(fs: &vfs::MemFs, path: &Path, rng: &mut Rng) -> Option<()> {
    let content = fs.read(path).ok()?;
    let used = content.iter().rposition(|byte| *byte != 0)? as u64 + 1;
    let position = rng.below(used);
    let file = fs.open(path, OpenMode::Write).ok()?;
    let byte = content[usize::try_from(position).ok()?] ^ 1 << rng.below(8);
    file.write_at(&[byte], position).ok()?;
    file.sync_data().ok()
}
