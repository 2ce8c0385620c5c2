//! Finds the values of damaged records in the member's own log.
//!
//! An entry does not show which revision it has created, or whether it was applied. So each put of the key is only a
//! candidate, which the remains of the record must confirm.

use super::Round;
use crate::damage::finding::Wait;
use crate::damage::repairs::Repairs;
use crate::data_dir::Dirs;
use api::etcdserverpb::request_op::Request;
use api::etcdserverpb::{InternalRaftRequest, PutRequest, TxnRequest};
use prost::Message as _;
use raftpb::EntryType;
use std::collections::BTreeMap;
use wal::internal::Piece;

/// Patches the missing records of a round. Returns true if the log has one of them.
pub(super) fn patch(dirs: &Dirs, repairs: &Repairs, round: &Round) -> bool {
    if round.missing.is_empty() {
        return false;
    }
    let (mut by_key, mut has_patched) = (BTreeMap::<_, Vec<_>>::new(), false);
    for record in &round.missing {
        by_key.entry(record.key.clone()).or_default().push(record);
    }
    let mut try_put = |put: &PutRequest| {
        let Some(records) = by_key.get_mut(&put.key[..]) else { return };
        records.retain(|record| {
            let value = record.key_value(&put.value, put.lease).encode();
            let is_patched =
                round.reader.matches_remains(record, &value) && round.reader.patch(record, &value);
            has_patched |= is_patched;
            !is_patched
        });
    };
    let mut take = |piece| {
        if let Piece::Entry(entry) = piece
            && entry.r#type() == EntryType::EntryNormal
            && let Ok(request) = InternalRaftRequest::decode(entry.data.unwrap_or_default())
        {
            request.put.iter().for_each(&mut try_put);
            request.txn.iter().for_each(|txn| visit_puts(txn, &mut try_put));
        }
    };
    // The member can remove an old file during the search.
    let mut search = || wal::internal::read_pieces(&*dirs.fs, &dirs.wal, &mut take);
    if let Err(error) = search().or_else(|_| search()) {
        repairs.waits(Wait::Other(go::error_text(&error)));
    }
    has_patched
}

fn visit_puts(txn: &TxnRequest, visit: &mut dyn FnMut(&PutRequest)) {
    for op in txn.success.iter().chain(&txn.failure) {
        match &op.request {
            Some(Request::RequestPut(put)) => visit(put),
            Some(Request::RequestTxn(nested)) => visit_puts(nested, visit),
            _ => {}
        }
    }
}
