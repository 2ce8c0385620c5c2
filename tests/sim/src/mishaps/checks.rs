//! The properties of the world with mishaps. They use the world's own knowledge, and not the verdicts of the guards.

use super::coverage::Point;
use super::host::{Process, Ticks, Writes};
use super::world::{ELECTION_TICKS, FAULT_PHASE, Fork, World};
use crate::seeds::Simulated as _;
use lineage::Exit;
use mvcc::{RangeQuery, Read as _};
use raftpb::{Message, MessageType};
use std::path::Path;
use vfs::Fs as _;

const ONE_HISTORY: &str = "members that exchange entries or votes never differ";
const NEVER_MERGED: &str = "a member never changes to another history";
const NO_VOTE: &str = "a member that a peer knows to have lost data does not vote";
const LAST_COPY: &str = "no member gives up the last copy of an acknowledged write";
const NO_LOSS: &str = "a serving cluster has all acknowledged writes";
const NO_FALSE_REFUSAL: &str = "an intact member is neither refused nor removed by mistake";
const PROGRESS: &str = "a majority of intact voters makes progress";

/// The time for which two members must work together until each must remember the other's process.
const WITNESS_TIME: Ticks = ELECTION_TICKS as Ticks;

pub(super) fn writes_in(view: &mvcc::View) -> Result<Writes, mvcc::Error> {
    writes_up_to(view, i64::MAX)
}

pub(super) fn writes_up_to(view: &mvcc::View, revision: i64) -> Result<Writes, mvcc::Error> {
    let all =
        view.range(&RangeQuery { key: "0".into(), range_end: "a".into(), ..<_>::default() })?;
    let mut records: Vec<_> = all.records.into_iter().map(apply::decode_record).collect();
    records.retain(|record| record.create_revision <= revision);
    records.sort_by_key(|record| record.create_revision);
    Ok(records.iter().filter_map(|record| str::from_utf8(&record.key).ok()?.parse().ok()).collect())
}

impl World {
    /// Reads the state of a member after it has run.
    pub(super) fn observe(&mut self, n: usize) {
        let host = &mut self.hosts[n];
        let Some(process) = &mut host.process else { return };
        let (view, cluster) = (process.member.view(), process.member.cluster());
        host.volume.voters = cluster.voters().map(|voter| voter.id).collect();
        self.removed.extend(cluster.removed());
        if view.revision() == process.revision {
            return;
        }
        let writes = match writes_in(&view) {
            Err(_) if self.has_damage => return,
            writes => writes.expect("the store is readable"),
        };
        process.revision = view.revision();
        let before = std::mem::replace(&mut process.writes, writes);
        for write in process.writes.iter().skip(before.len()) {
            self.applied_by.entry(*write).or_default().insert(n);
        }
        if !process.writes.starts_with(&before) {
            let text = format!("{n} had {before:?}, and has {:?}", process.writes);
            self.violated(NEVER_MERGED, text);
        }
    }

    /// Checks a message that reaches its receiver.
    pub(super) fn check_message(&mut self, from: usize, to: usize, message: &Message) {
        self.check_raises_in(message);
        let is_vote = message.r#type() == MessageType::MsgVoteResp;
        let is_acknowledgement = message.r#type() == MessageType::MsgAppResp && message.index() > 0;
        if message.reject() || !(is_vote || is_acknowledgement) {
            return;
        }
        self.takes_part(from);
        if is_vote {
            self.votes(from);
        }
        let forks = &self.hosts[from].volume.forks | &self.hosts[to].volume.forks;
        (self.hosts[from].volume.forks, self.hosts[to].volume.forks) = (forks.clone(), forks);
        let (Some(one), Some(other)) = (&self.hosts[from].process, &self.hosts[to].process) else {
            return;
        };
        if !one.writes.starts_with(&other.writes) && !other.writes.starts_with(&one.writes) {
            let text = format!("{from} has {:?}, {to} has {:?}", one.writes, other.writes);
            self.violated(ONE_HISTORY, text);
        }
    }

    /// Records which processes the member on host `n` must remember from now on.
    pub(super) fn record_witnesses(&mut self, n: usize) {
        let Some(mut process) = self.hosts[n].process.take() else { return };
        for (id, (host, ticks)) in &mut process.streams {
            let Some(peer) = &self.hosts[*host].process else { continue };
            let (lead, random) = (peer.member.raft().lead, peer.random);
            *ticks +=
                u64::from(peer.is_published && lead != 0 && lead == process.member.raft().lead);
            if *ticks >= WITNESS_TIME {
                self.hosts[n].volume.witnessed.insert(*id, random);
            } else if self.hosts[n].volume.witnessed.get(id) != Some(&random) {
                self.hosts[n].volume.witnessed.remove(id);
            }
        }
        self.hosts[n].process = Some(process);
    }

    /// Records that host `n` has received a greeting in a response of `peer`.
    pub(super) fn greeted(&mut self, n: usize, peer: usize) {
        let volume = &self.hosts[n].volume;
        let remembered = self.hosts[peer].volume.witnessed.get(&volume.id);
        let knows_loss = volume.loss.is_some()
            && remembered.is_some_and(|process| !volume.processes.contains(process));
        // A peer is no witness if it has left the member's cluster, or if there are several histories.
        let has_left =
            [n, peer].iter().any(|host| self.removed.contains(&self.hosts[*host].volume.id));
        if knows_loss && !has_left && self.forks.is_empty() {
            self.process(n).expect("it has sent the request").has_met_witness = true;
        }
    }

    /// Checks a member that has voted, acknowledged entries, or become the leader.
    pub(super) fn takes_part(&mut self, n: usize) {
        let host = &mut self.hosts[n];
        let (Some(process), Some(loss)) = (&host.process, host.volume.loss.take()) else { return };
        if process.member.greeting(0).recovery_term > 0 {
            self.coverage.hit(Point::Recoveries);
            self.has_recovered = true;
            // An only voter has no peer from which to recover, so each copy of it is a cluster of its own.
            if self.hosts[n].volume.voters.len() == 1 {
                self.fork(n, loss);
            }
            self.note(format_args!("{n} votes again"));
        } else if process.has_met_witness {
            self.violated(NO_VOTE, format!("{n} takes part"));
        } else {
            if loss != Point::LostByRestore {
                self.damaged.insert(host.volume.id);
            }
            self.fork(n, loss);
            self.note(format_args!("{n} takes part, and has met no witness of its loss"));
        }
    }

    /// Records a vote of host `n`. A clone and its original each lack the promises of the other.
    pub(super) fn votes(&mut self, n: usize) {
        let id = self.hosts[n].volume.id;
        if self.hosts[self.size + 1..]
            .iter()
            .any(|clone| clone.volume.id == id && clone.volume.loss.is_none())
        {
            self.fork(n, Point::LostByRollback);
        }
    }

    /// Records that the history of host `n` continues with only the data of its volume.
    pub(super) fn fork(&mut self, n: usize, kind: Point) {
        let kept =
            self.process(n).map(|process| process.writes_at_start.clone()).unwrap_or_default();
        self.hosts[n].volume.forks.insert(self.forks.len());
        self.forks.push(Fork { kind, kept });
    }

    /// Returns the event that can have lost a write for host `n`: one that lies between the two, and has not kept it.
    fn excuse(&self, n: usize, write: u64) -> Option<Point> {
        let mut between = self.hosts[n]
            .volume
            .forks
            .symmetric_difference(&self.forks_of[&write])
            .map(|fork| &self.forks[*fork]);
        between.find(|fork| !fork.kept.contains(&write)).map(|fork| fork.kind)
    }

    /// Returns true if a process stops because a running member has expelled it, and its history has had no leader.
    pub(super) fn has_learned_expulsion(&self, process: &Process, exit: Exit) -> bool {
        let (id, forced_at) = (process.member.id(), process.member.greeting(0).history.forced_at);
        let mut histories = (0..self.size)
            .filter_map(|n| self.member(n))
            .filter(|peer| exit == Exit::OtherHistory(peer.id()))
            .map(|peer| peer.greeting(0).history);
        let is_leaderless = self
            .led_at
            .iter()
            .all(|(other, time)| *other > forced_at || *time + 1 < process.started);
        is_leaderless
            && process.member.raft().last_index > 0
            && histories.any(|other| other.forced_at > forced_at && other.has_expelled(id))
    }

    /// Checks that the member on host `n` has the first `earlier` acknowledged writes, and lets it delete old data.
    pub(super) fn write_acknowledged(&mut self, n: usize, number: u64, earlier: usize) {
        self.coverage.hit(Point::Writes);
        self.acknowledged.push(number);
        self.takes_part(n);
        self.forks_of.insert(number, self.hosts[n].volume.forks.clone());
        if number > FAULT_PHASE {
            self.serving.insert(n);
        }
        self.check_deletion(n);
        if self
            .process(n)
            .is_none_or(|process| process.revision != process.member.view().revision())
        {
            // The member has stopped, or cannot read its keys until they are repaired.
            return;
        }
        let has = |n: usize, write| {
            self.hosts[n].process.as_ref().is_some_and(|process| process.writes.contains(write))
        };
        // The reports of all voters cannot reveal a write of which every copy was rolled back.
        let is_unknown = |write| self.has_recovered && !(0..self.size).any(|n| has(n, write));
        let missing = self.acknowledged[..earlier].iter().filter(|write| !has(n, write));
        let excuses: Result<Vec<_>, _> = missing
            .map(|write| {
                self.excuse(n, *write)
                    .or(is_unknown(write).then_some(Point::LostByRollback))
                    .ok_or(*write)
            })
            .collect();
        match excuses.as_deref() {
            Ok([]) => {}
            Ok([kind, ..]) => self
                .coverage
                .add(*kind, u64::from(!std::mem::replace(&mut self.has_lost_write, true))),
            Err(write) => self.violated(NO_LOSS, format!("{n} lacks {write}")),
        }
    }

    fn check_deletion(&mut self, n: usize) {
        let host = &mut self.hosts[n];
        let Some(process) = host.process.as_ref().filter(|process| !process.member.is_learner())
        else {
            return;
        };
        if host.volume.set_aside.is_empty() {
            return;
        }
        process.member.delete_superseded_data().expect("the disk works");
        let names = host.volume.fs.read_dir(Path::new("/data")).expect("the disk works");
        let deleted: Vec<_> =
            host.volume.set_aside.extract_if(.., |name, _| !names.contains(name)).collect();
        self.coverage.add(Point::Deleted, deleted.len() as u64);
        if let Some((name, writes)) =
            deleted.iter().find(|(_, writes)| !process.writes.starts_with(writes))
        {
            self.violated(LAST_COPY, format!("{n} has deleted {name} with {writes:?}"));
        }
    }

    /// Checks the volume of a member that has stopped with these writes.
    pub(super) fn check_set_aside(&mut self, n: usize, writes: Writes) {
        let host = &mut self.hosts[n];
        let names = host.volume.fs.read_dir(Path::new("/data")).expect("the disk works");
        if names.iter().any(|name| name == "member") {
            return;
        }
        self.coverage.hit(Point::SetAside);
        self.damaged.insert(host.volume.id);
        (host.is_refused, host.volume.had_force_flag) = (false, false);
        host.volume.witnessed.clear();
        let is_last_copy =
            |write: &&u64| self.acknowledged.contains(write) && self.applied_by[write].len() == 1;
        let last_copy = writes
            .iter()
            .find(is_last_copy)
            .filter(|_| !self.removed.contains(&host.volume.id))
            .copied();
        let set_aside = &mut host.volume.set_aside;
        if let Some(previous) = set_aside.insert("member.removed".to_owned(), writes) {
            match names.into_iter().find(|name| !set_aside.contains_key(name)) {
                Some(name) => _ = set_aside.insert(name, previous),
                None => self.violated(
                    LAST_COPY,
                    format!("{n} has replaced the data that it had set aside"),
                ),
            }
        }
        if let Some(write) = last_copy {
            self.violated(
                LAST_COPY,
                format!("{n} has set {write} aside, which no other member has"),
            );
        }
    }

    /// Checks a member that refuses to run.
    pub(super) fn refused(&mut self, n: usize) {
        self.hosts[n].is_refused = true;
        let volume = &self.hosts[n].volume;
        let may_differ = (!self.forks.is_empty() || self.has_recovered) && !self.damaged.is_empty();
        let is_copy = n > self.size || self.hosts[n].unmounted.is_some();
        if volume.loss.is_none()
            && !self.has_damage
            && !is_copy
            && !may_differ
            && self.coverage.count(Point::Forced) == 0
        {
            self.violated(NO_FALSE_REFUSAL, format!("{n} is refused"));
        }
    }

    /// Checks a member that stops because it considers itself removed.
    pub(super) fn check_removal(&mut self, n: usize, id: u64) {
        self.hosts[n].is_refused = true;
        if !self.removed.contains(&id) {
            self.violated(NO_FALSE_REFUSAL, format!("{n} was not removed"));
        }
    }

    /// Checks a run in which some members do not serve although the faults have ended.
    pub(super) fn check_stalled_cluster(&mut self) {
        let hosts = &self.hosts[..self.size];
        let lacks_majority = |voters: &Vec<u64>| {
            voters.iter().filter(|id| self.damaged.contains(id)).count() * 2 >= voters.len()
        };
        let lists =
            || hosts.iter().map(|host| &host.volume.voters).filter(|voters| !voters.is_empty());
        if self.serving.is_empty()
            && !self.damaged.is_empty()
            && (lists().any(lacks_majority) || lists().count() == 0)
        {
            self.coverage.hit(Point::NoQuorum);
        } else if self.serving.is_empty() || self.damaged.is_empty() {
            let states: Vec<_> =
                (0..self.size).map(|n| self.member(n).map(|member| member.raft())).collect();
            self.violated(PROGRESS, format!("only {:?} serve: {states:x?}", self.serving));
        }
    }
}
