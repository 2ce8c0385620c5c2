//! A state machine on an in-memory disk, for tests.

use crate::{AppliedRequest, ConfChangeResult, Settings, StateMachine};
use api::etcdserverpb::InternalRaftRequest;
use backend::{Opened, Options};
use prost::Message as _;
use raftpb::{ConfChange, ConfChangeType, Entry, EntryType};
use std::path::Path;
use std::sync::Arc;
use vfs::MemFs;

pub(crate) const SETTINGS: Settings =
    Settings { min_lease_ttl: 1, max_learners: 1, persist_checkpoints: true, quota_bytes: None };

/// Opens the store on a disk, or creates it.
pub(crate) fn open(disk: &Arc<MemFs>) -> Opened {
    backend::open(Arc::clone(disk) as _, Path::new("/store"), Options::default())
        .expect("the store can be opened")
}

pub(crate) fn machine() -> StateMachine {
    let opened = open(&Arc::new(MemFs::new()));
    StateMachine::restore(opened, SETTINGS).expect("an empty store is valid").machine
}

impl StateMachine {
    /// Returns a normal entry with `data` that directly follows the last applied entry.
    pub(crate) fn next_entry(&self, data: Vec<u8>) -> Entry {
        let index = Some(self.consistent_index() + 1);
        Entry { term: Some(1), index, r#type: None, data: Some(data.into()) }
    }

    /// Applies and commits one request, and returns the result that a client waiting on this member would receive.
    pub(crate) fn apply_request(&mut self, request: &InternalRaftRequest) -> AppliedRequest {
        let entry = self.next_entry(request.encode_to_vec());
        // `|_| true`: a client of this member waits for the request, whatever its id.
        let applied = self.apply(&entry, |_| true).expect("the entry is valid");
        self.commit(entry.index(), entry.term());
        applied.expect("the entry contains a request")
    }

    pub(crate) fn add_member(&mut self, member: &member::Member) {
        assert_eq!(self.try_add_member(member).rejected, None);
    }

    /// Applies and commits a membership change that adds `member`. Unlike `add_member`, allows the change to be
    /// rejected.
    pub(crate) fn try_add_member(&mut self, member: &member::Member) -> ConfChangeResult {
        let change = ConfChange {
            id: None,
            r#type: Some(ConfChangeType::ConfChangeAddNode.into()),
            node_id: Some(member.id),
            context: Some(member.to_json().into()),
        };
        let mut entry = self.next_entry(change.encode_to_vec());
        entry.r#type = Some(EntryType::EntryConfChange.into());
        let result = self.apply_change(&entry).expect("the change is valid");
        self.commit(entry.index(), entry.term());
        result
    }
}
