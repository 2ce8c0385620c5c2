//! The entry that raises the revision. It is the only one that etcd cannot apply, so it names the members that may
//! receive it. All others get a snapshot.

use crate::kv::Failure;
use crate::machine::StateMachine;
use crate::reply::Reply;
use api::etcdserverpb::{InternalRaftRequest, RevisionRaise};
use mvcc::Raise;
use prost::Message as _;
use raftpb::{Entry, EntryType};

/// The amount of a raise without a floor. A cluster with 10,000 writes per second needs more than a day for as many revisions.
pub const RAISE_AMOUNT: i64 = 1_000_000_000;

/// The first bytes of an encoded raise: the tag of field 90, with wire type 2.
const RAISE_TAG: [u8; 2] = [0xd2, 0x05];

/// Returns the raise in the payload of an entry. For all other payloads, this costs one comparison.
#[inline]
#[must_use]
pub fn raise_in(data: &[u8]) -> Option<RevisionRaise> {
    if !data.starts_with(&RAISE_TAG) {
        return None;
    }
    InternalRaftRequest::decode(data).ok()?.revision_raise
}

/// Returns the entry with which the member `id` continues alone, after it may have lost entries.
#[must_use]
pub fn raise_after_loss(id: u64, raise: RevisionRaise, index: u64, term: u64) -> Entry {
    let raise = RevisionRaise { members: vec![id], ..raise };
    let request = InternalRaftRequest { revision_raise: Some(raise), ..<_>::default() };
    Entry {
        r#type: Some(EntryType::EntryNormal.into()),
        index: Some(index),
        term: Some(term),
        data: Some(crate::encode_request(&request)),
    }
}

impl StateMachine {
    pub(crate) fn raise_revision(&mut self, request: &RevisionRaise) -> Result<Reply, Failure> {
        let RevisionRaise { amount, above, uncertain, key, range_end, .. } = request.clone();
        let from = self.mvcc.revision();
        let changes =
            self.mvcc.raise(&mut self.store, Raise { amount, above, uncertain, key, range_end });
        self.process_changes(Some(changes.ok_or(api::Error::FutureRev)?));
        Ok(Reply::Raised { from, to: self.mvcc.revision() })
    }
}
