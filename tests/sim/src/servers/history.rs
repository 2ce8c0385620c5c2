//! The log on which all members agree, and the result of each request according to the model.
//!
//! The log is the order of all writes. The response to a write must be the model's result at its position, and this
//! position must be after everything that was acknowledged before the request. A write without a response is in the log
//! once or not at all. A linearizable read must return the model's data at its revision, and this revision must include
//! everything that was acknowledged before the request.

use super::membership::Membership;
use crate::rng::mix;
use api::etcdserverpb::InternalRaftRequest;
use api::etcdserverpb::alarm_request::AlarmAction;
use api::mvccpb::KeyValue;
use apply::Reply;
use checks::{Model, Outcome};
use mvcc::{RangeQuery, Read as _};
use prost::Message as _;
use raftpb::{ConfChange, Entry, EntryType};
use server::simulated::Member;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug)]
pub(crate) struct History {
    pub(crate) model: Model,
    /// The index before the first entry of the run.
    start: u64,
    /// A hash of each entry after `start`.
    entries: Vec<u64>,
    /// The state after each entry, from `start` on.
    states: Vec<State>,
    /// The number of users after the last entry.
    users: usize,
    /// The members with a NOSPACE alarm after the last entry.
    pub(crate) alarms: BTreeSet<u64>,
    /// The members, each with the index of the entry since which they are valid.
    memberships: Vec<(u64, Membership)>,
    learners_max: usize,
    /// The submitted requests by id, with the highest index that was acknowledged before each request.
    submitted: BTreeMap<u64, (Proposal, u64)>,
    /// The requests whose clients were told that they have no effect, and may have sent them again.
    pub(crate) withdrawn: BTreeSet<u64>,
    /// The index and result of each request in the log, by id.
    pub(crate) outcomes: BTreeMap<u64, (u64, Outcome)>,
    /// The highest index that was acknowledged to any client.
    pub(crate) acknowledged: u64,
    /// The index of the entry that created each revision.
    index_of: BTreeMap<i64, u64>,
}

/// The expected content of a log entry.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Proposal {
    Request(Box<InternalRaftRequest>),
    Change(ConfChange),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct State {
    revision: i64,
    compacted: i64,
    /// A hash of all leases.
    leases: u64,
    users: usize,
}

/// An entry that is known to be committed for the first time.
#[derive(Debug)]
pub(crate) struct CommittedEntry {
    pub(crate) index: u64,
    pub(crate) id: u64,
    pub(crate) proposal: Proposal,
    pub(crate) outcome: Outcome,
    /// Number of its watch events.
    pub(crate) events: usize,
}

impl History {
    pub(crate) fn new(min_ttl: i64, learners_max: usize) -> Self {
        let model = Model::new(min_ttl);
        let state =
            State { revision: model.revision, compacted: model.compacted, leases: 0, users: 0 };
        Self {
            model,
            start: 0,
            entries: Vec::new(),
            states: vec![state],
            users: 0,
            alarms: BTreeSet::new(),
            memberships: vec![(0, Membership::default())],
            learners_max,
            submitted: BTreeMap::new(),
            withdrawn: BTreeSet::new(),
            outcomes: BTreeMap::new(),
            acknowledged: 0,
            index_of: BTreeMap::from([(1, 0)]),
        }
    }

    /// Makes a new history that of an old cluster, which has no keys, and has compacted all revisions.
    pub(crate) fn start_at(&mut self, index: u64, revision: i64, members: &[member::Member]) {
        self.start = index;
        self.model.revision = revision;
        self.model.compacted = revision;
        self.states[0] = State { revision, compacted: revision, ..self.states[0] };
        self.index_of.insert(revision, index);
        self.update_members(index, |membership| {
            membership.members.extend(members.iter().map(|member| (member.id, member.clone())));
        });
    }

    /// Returns the position of an index in `states`.
    fn position(&self, index: u64) -> usize {
        usize::try_from(index.saturating_sub(self.start)).expect("the log fits into memory")
    }

    /// Records a request that a member will add to the log.
    pub(crate) fn submitted(&mut self, id: u64, proposal: Proposal) {
        self.submitted.insert(id, (proposal, self.acknowledged));
    }

    /// Returns true if a client has sent the request, and not a member itself.
    pub(crate) fn is_from_client(&self, id: u64) -> bool {
        self.submitted.contains_key(&id)
    }

    /// Records an entry that a member considers committed. Returns its content if it is new.
    pub(crate) fn committed(&mut self, entry: &Entry) -> Result<Option<CommittedEntry>, String> {
        let (index, hash) = (entry.index(), hash_entry(entry));
        let position = self.position(index) - 1;
        if let Some(known) = self.entries.get(position) {
            let is_equal = *known == hash;
            let error = || format!("others have another entry at {index}");
            return is_equal.then_some(None).ok_or_else(error);
        }
        if position > self.entries.len() {
            return Err(format!("entry {index} follows {}", self.last()));
        }
        self.entries.push(hash);
        let committed = self.apply_entry(index, entry)?;
        let leases = self.model.leases.iter();
        let leases = leases.fold(0, |hash, (id, ttl)| hash_lease(hash, *id, *ttl));
        let Model { revision, compacted, .. } = self.model;
        self.states.push(State { revision, compacted, leases, users: self.users });
        self.index_of.entry(revision).or_insert(index);
        Ok(committed)
    }

    fn apply_entry(&mut self, index: u64, entry: &Entry) -> Result<Option<CommittedEntry>, String> {
        if entry.data().is_empty() {
            return Ok(None);
        }
        let (id, content) = read(entry).map_err(|error| format!("entry {index}: {error}"))?;
        if let Some((proposal, acknowledged)) = self.submitted.get(&id) {
            if content != *proposal {
                return Err(format!("entry {index} differs from the request {proposal:?}"));
            }
            if index <= *acknowledged {
                return Err(format!(
                    "the request of entry {index} was sent after {acknowledged} was acknowledged"
                ));
            }
        }
        if self.withdrawn.contains(&id) {
            return Err(format!(
                "request {id:x} is in the log at {index}, although its deadline was exceeded"
            ));
        }
        let previous_revision = self.model.revision;
        let outcome = match &content {
            Proposal::Request(request) if let Some(alarm) = &request.alarm => {
                match alarm.action() {
                    AlarmAction::Activate => self.alarms.insert(alarm.member_id),
                    _ => self.alarms.remove(&alarm.member_id),
                };
                Ok(Reply::Done)
            }
            Proposal::Request(request) if !self.alarms.is_empty() && needs_space(request) => {
                Err(api::Error::NoSpace)
            }
            Proposal::Request(request) => {
                if let Some(names) = &request.cluster_member_attr_set {
                    self.update_members(index, |members| members.set_attributes(names));
                }
                self.users += usize::from(request.auth_user_add.is_some());
                self.model.apply(request)
            }
            Proposal::Change(change) => {
                let max = self.learners_max;
                let applied = self.update_members(index, |members| members.apply(change, max));
                applied.map(|()| Reply::Done)
            }
        };
        if self.outcomes.insert(id, (index, outcome.clone())).is_some() && id != 0 {
            return Err(format!("request {id:x} is in the log again, at {index}"));
        }
        let events = (previous_revision != self.model.revision)
            .then(|| self.model.events.get(&self.model.revision).map_or(0, Vec::len));
        let events = events.unwrap_or_default();
        Ok(Some(CommittedEntry { index, id, proposal: content, outcome, events }))
    }

    fn update_members<T>(&mut self, index: u64, change: impl FnOnce(&mut Membership) -> T) -> T {
        let mut members = self.members().clone();
        let result = change(&mut members);
        if members != *self.members() {
            self.memberships.push((index, members));
        }
        result
    }

    /// Returns the members as of the last known entry.
    pub(crate) fn members(&self) -> &Membership {
        &self.memberships.last().expect("the initial members exist").1
    }

    /// Returns the members as of an entry, and the previous members with other voters.
    pub(crate) fn members_at(&self, index: u64) -> (&Membership, &Membership) {
        let count = self.memberships.partition_point(|(since, _)| *since <= index);
        let newest_first = || self.memberships[..count].iter().rev().map(|(_, members)| members);
        let now = newest_first().next().expect("the initial members exist");
        let before = newest_first().find(|members| !members.voters().eq(now.voters()));
        (now, before.unwrap_or(now))
    }

    /// Returns the index of the last entry that is known to be committed.
    pub(crate) fn last(&self) -> u64 {
        self.start + self.entries.len() as u64
    }

    /// Records that an entry was acknowledged to a client.
    pub(crate) fn record_acknowledged(&mut self, index: u64) {
        self.acknowledged = self.acknowledged.max(index);
    }

    /// Returns the revision after all entries up to an index.
    pub(crate) fn revision_at(&self, index: u64) -> i64 {
        let position = self.position(index);
        self.states.get(position).map_or(i64::MAX, |state| state.revision)
    }

    /// Returns the index of the entry that created a revision.
    pub(crate) fn index_of(&self, revision: i64) -> u64 {
        self.index_of.get(&revision).copied().unwrap_or(u64::MAX)
    }

    /// Checks that a member that has applied all entries up to `index` has the same state as the model.
    pub(crate) fn compare_state(&self, index: u64, member: &Member) -> Result<(), String> {
        if index == 0 && self.start > 0 {
            // A new member of an old cluster waits for its snapshot.
            return Ok(());
        }
        member.with_machine(|machine| self.compare_data(index, machine))?;
        let has_expected_members =
            member.with_machine(|machine| self.members_at(index).0.matches(machine.cluster()));
        if !has_expected_members {
            let actual = member.with_machine(|machine| machine.cluster().clone());
            return Err(format!("at {index}: {actual:?}, expected {:?}", self.members_at(index).0));
        }
        Ok(())
    }

    /// Compares keys, leases and users with the model.
    pub(crate) fn compare_data(
        &self,
        index: u64,
        machine: &apply::StateMachine,
    ) -> Result<(), String> {
        let position = self.position(index);
        let Some(state) = self.states.get(position) else {
            return Err(format!("applied {index}, but only {} is committed", self.last()));
        };
        let view = machine.mvcc().views().latest();
        let leases: BTreeMap<_, _> =
            machine.lessor().list().map(|lease| (lease.id, lease.ttl)).collect();
        let leases = leases.into_iter().fold(0, |hash, (id, ttl)| hash_lease(hash, id, ttl));
        let (revision, compacted) = (view.revision(), view.compact_revision());
        let users = machine.auth().users().count();
        let actual = State { revision, compacted, leases, users };
        if actual != *state {
            return Err(format!("at {index}: {actual:?}, expected {state:?}"));
        }
        let kvs = read_all(&view).map_err(|error| format!("at {index}: {error}"))?;
        let expected = self.model.range_at(b"\0", b"\0", revision);
        if kvs != expected {
            return Err(format!("at {index}, revision {revision}: {kvs:?}, expected {expected:?}"));
        }
        Ok(())
    }
}

fn needs_space(request: &InternalRaftRequest) -> bool {
    request.put.is_some()
        || request.lease_grant.is_some()
        || request.txn.as_ref().is_some_and(|txn| apply::txn_cost(txn) > 0)
}

/// Returns the id and the content of the request in an entry.
fn read(entry: &Entry) -> Result<(u64, Proposal), String> {
    let format_error = |error: prost::DecodeError| error.to_string();
    match entry.r#type() {
        EntryType::EntryNormal => {
            let request = InternalRaftRequest::decode(entry.data()).map_err(format_error)?;
            let id = request.header.as_ref().map_or(0, |header| header.id);
            Ok((id, Proposal::Request(Box::new(InternalRaftRequest { header: None, ..request }))))
        }
        EntryType::EntryConfChange => {
            let change = ConfChange::decode(entry.data()).map_err(format_error)?;
            Ok((change.id(), Proposal::Change(change)))
        }
        EntryType::EntryConfChangeV2 => Err("etcd cannot apply this kind of change".to_owned()),
    }
}

/// Returns all keys of a view.
fn read_all(view: &mvcc::View) -> Result<Vec<KeyValue>, mvcc::Error> {
    let query = RangeQuery { key: "\0".into(), range_end: "\0".into(), ..RangeQuery::default() };
    let result = view.range(&query)?;
    Ok(result.records.into_iter().map(apply::decode_record).collect())
}

fn hash_lease(hash: u64, id: i64, ttl: i64) -> u64 {
    mix(hash ^ mix(id.cast_unsigned()) ^ ttl.cast_unsigned())
}

fn hash_entry(entry: &Entry) -> u64 {
    let mut hash = mix(entry.term() ^ mix(entry.r#type() as u64));
    for chunk in entry.data().chunks(8) {
        let mut word = [0; 8];
        word[..chunk.len()].copy_from_slice(chunk);
        hash = mix(hash ^ u64::from_le_bytes(word));
    }
    mix(hash ^ entry.data().len() as u64)
}
