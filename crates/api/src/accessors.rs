//! Shortcuts to the parts of messages that programs read most.
//!
//! Generated messages are as deeply nested as the protocol: the keys in the response to the first read of a transaction
//! are four levels down. These methods return the same data directly. They do not panic or copy data.

use crate::etcdserverpb::response_op::Response;
use crate::etcdserverpb::{DeleteRangeResponse, PutResponse, RangeResponse, TxnResponse};
use crate::mvccpb::event::EventType;
use crate::mvccpb::{Event, KeyValue};
use crate::{etcdserverpb, quoratepb};
use std::str::{self, Utf8Error};

macro_rules! revision_of {
    ($($response:ty),* $(,)?) => {$(
        impl $response {
            /// Returns the revision of the store at the time of this response, or 0 if the response has no header.
            #[must_use]
            pub fn revision(&self) -> i64 {
                self.header.as_ref().map_or(0, |header| header.revision)
            }
        }
    )*};
}

revision_of! {
    RangeResponse,
    PutResponse,
    DeleteRangeResponse,
    TxnResponse,
    etcdserverpb::CompactionResponse,
    etcdserverpb::WatchResponse,
    etcdserverpb::LeaseGrantResponse,
    etcdserverpb::LeaseRevokeResponse,
    etcdserverpb::LeaseKeepAliveResponse,
    etcdserverpb::LeaseTimeToLiveResponse,
    etcdserverpb::LeaseLeasesResponse,
    etcdserverpb::StatusResponse,
    etcdserverpb::HashKvResponse,
    quoratepb::ListResponse,
    quoratepb::SearchResponse,
    quoratepb::HistoryResponse,
    quoratepb::UndoResponse,
}

impl TxnResponse {
    /// Returns the response to the request at `index`, if that was a get (a `RangeRequest`).
    ///
    /// `index` starts at 0, and refers to the branch that was executed: the `success` list of the transaction if
    /// [`succeeded`](TxnResponse::succeeded) is true, otherwise its `failure` list.
    #[must_use]
    pub fn get(&self, index: usize) -> Option<&RangeResponse> {
        match self.response(index)? {
            Response::ResponseRange(range) => Some(range),
            _ => None,
        }
    }

    /// Returns the response to the request at `index`, if that was a put.
    #[must_use]
    pub fn put(&self, index: usize) -> Option<&PutResponse> {
        match self.response(index)? {
            Response::ResponsePut(put) => Some(put),
            _ => None,
        }
    }

    /// Returns the response to the request at `index`, if that was a deletion.
    #[must_use]
    pub fn delete(&self, index: usize) -> Option<&DeleteRangeResponse> {
        match self.response(index)? {
            Response::ResponseDeleteRange(deletion) => Some(deletion),
            _ => None,
        }
    }

    /// Returns the response to the request at `index`, if that was a nested transaction.
    #[must_use]
    pub fn txn(&self, index: usize) -> Option<&TxnResponse> {
        match self.response(index)? {
            Response::ResponseTxn(txn) => Some(txn),
            _ => None,
        }
    }

    fn response(&self, index: usize) -> Option<&Response> {
        self.responses.get(index)?.response.as_ref()
    }
}

impl KeyValue {
    /// Returns the key as text.
    ///
    /// # Errors
    /// If the key is not valid UTF-8. Keys can be any bytes.
    pub fn key_str(&self) -> Result<&str, Utf8Error> {
        str::from_utf8(&self.key)
    }

    /// Returns the value as text.
    ///
    /// # Errors
    /// If the value is not valid UTF-8. Values can be any bytes.
    pub fn value_str(&self) -> Result<&str, Utf8Error> {
        str::from_utf8(&self.value)
    }
}

impl Event {
    /// Returns true if the key was deleted, by a request or because its lease ended. `kv` then contains the key,
    /// but an empty value.
    #[must_use]
    pub fn is_delete(&self) -> bool {
        self.r#type() == EventType::Delete
    }

    /// Returns true if a put created the key.
    #[must_use]
    pub fn is_create(&self) -> bool {
        let created = self.kv.as_ref().is_some_and(|kv| kv.create_revision == kv.mod_revision);
        !self.is_delete() && created
    }

    /// Returns true if a put changed a key that existed.
    #[must_use]
    pub fn is_modify(&self) -> bool {
        !self.is_delete() && !self.is_create()
    }
}

impl quoratepb::RuleUse {
    /// Returns the amount that counts towards one of the rule's limits, which can include the history.
    #[must_use]
    pub fn counted(&self, limit: &quoratepb::LimitUse) -> u64 {
        let has_history = self.counts_history && limit.name == "bytes";
        limit.used + if has_history { self.history_bytes } else { 0 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::etcdserverpb::ResponseOp;

    #[test]
    fn revision_is_that_of_the_header() {
        let header = Some(etcdserverpb::ResponseHeader { revision: 7, ..Default::default() });
        assert_eq!(PutResponse { header, prev_kv: None }.revision(), 7);
        assert_eq!(PutResponse::default().revision(), 0);
    }

    #[test]
    fn txn_accessors_return_a_response_only_if_position_and_kind_match() {
        let of = |response| ResponseOp { response: Some(response) };
        let inner = TxnResponse { succeeded: true, ..TxnResponse::default() };
        let deletion = DeleteRangeResponse { deleted: 3, ..DeleteRangeResponse::default() };
        let txn = TxnResponse {
            responses: vec![
                of(Response::ResponseRange(RangeResponse { count: 7, ..RangeResponse::default() })),
                of(Response::ResponsePut(PutResponse::default())),
                of(Response::ResponseDeleteRange(deletion)),
                of(Response::ResponseTxn(inner)),
            ],
            ..TxnResponse::default()
        };
        assert_eq!(txn.get(0).map(|range| range.count), Some(7));
        assert!(txn.put(1).is_some());
        assert_eq!(txn.delete(2).map(|deletion| deletion.deleted), Some(3));
        assert_eq!(txn.txn(3).map(|inner| inner.succeeded), Some(true));
        assert!(txn.get(1).is_none(), "response 1 is a put, not a range");
        assert!(txn.put(0).is_none() && txn.delete(0).is_none() && txn.txn(0).is_none());
        assert!(txn.get(4).is_none(), "the transaction has only four responses");
    }

    #[test]
    fn an_event_is_exactly_one_of_create_modify_and_delete() {
        let event = |kind: EventType, create_revision, mod_revision| Event {
            r#type: kind.into(),
            kv: Some(KeyValue { create_revision, mod_revision, ..KeyValue::default() }),
            prev_kv: None,
        };
        let kinds = |event: Event| (event.is_create(), event.is_modify(), event.is_delete());
        assert_eq!(kinds(event(EventType::Put, 5, 5)), (true, false, false));
        assert_eq!(kinds(event(EventType::Put, 5, 6)), (false, true, false));
        // The event of a deletion has the `create_revision` 0.
        assert_eq!(kinds(event(EventType::Delete, 0, 7)), (false, false, true));
    }

    #[test]
    fn key_str_and_value_str_require_valid_utf8() {
        let kv =
            KeyValue { key: "k\u{e4}se".into(), value: vec![0xff].into(), ..KeyValue::default() };
        assert_eq!(kv.key_str(), Ok("k\u{e4}se"));
        assert!(kv.value_str().is_err());
    }
}
