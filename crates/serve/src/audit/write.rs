//! Creates the audit log lines of puts, deletions and transactions, for all transports.
//!
//! `services/write.rs` completes these requests on the thread that applies them. The user and the keys are decoded from the
//! raft log entry, so no copy of them must be kept while the request waits. `put.rs` creates the lines of successful
//! puts.
//!
//! The line of a transaction lists the keys that the executed branch has written; after an error, the keys that either
//! branch would have written. If the transaction writes nothing, the line lists the keys that were read or compared. If
//! it writes, the line lists those keys only if the audit rules (`rules.rs`) select one of them. So a client cannot
//! hide the read of a selected key by adding a put to the transaction.

use crate::audit::buffer::Importance;
use crate::audit::put::UserAndKey;
use crate::audit::request::{Class, KeyRange, Subject, add_result, is_denied, may_take_effect};
use crate::audit::{AuditedClient, Requester};
use crate::methods::Method;
use crate::overload::refusal_counts::CommonPrefix;
use api::etcdserverpb::request_op::Request;
use api::etcdserverpb::response_op::Response;
use api::etcdserverpb::{
    DeleteRangeRequest, DeleteRangeResponse, InternalRaftRequest, PutResponse, RequestOp,
    ResponseHeader, ResponseOp, TxnRequest, TxnResponse,
};
use bytes::Bytes;
use grpc::Status;
use prost::Message;

/// A response to a request that writes keys.
pub(crate) trait WriteResponse {
    fn header(&self) -> Option<&ResponseHeader>;

    /// Returns the number of keys that a deletion has deleted.
    fn deleted(&self) -> Option<i64> {
        None
    }

    /// Returns the response if the request was a transaction.
    fn txn(&self) -> Option<&TxnResponse> {
        None
    }
}

impl WriteResponse for PutResponse {
    fn header(&self) -> Option<&ResponseHeader> {
        self.header.as_ref()
    }
}

impl WriteResponse for DeleteRangeResponse {
    fn header(&self) -> Option<&ResponseHeader> {
        self.header.as_ref()
    }

    fn deleted(&self) -> Option<i64> {
        Some(self.deleted)
    }
}

impl WriteResponse for TxnResponse {
    fn header(&self) -> Option<&ResponseHeader> {
        self.header.as_ref()
    }

    fn txn(&self) -> Option<&TxnResponse> {
        Some(self)
    }
}

impl Requester {
    /// Adds the line of a write that was not proposed.
    pub(crate) fn write_rejected(
        &self,
        method: Method,
        mut request: InternalRaftRequest,
        error: &Status,
    ) {
        request.header = self.identity().unwrap_or_default().header();
        self.client.write_completed(method, &apply::encode_request(&request), Err(error));
    }
}

/// Returns the user of an encoded `InternalRaftRequest` or an empty name, and the prefix of its keys.
pub(crate) fn user_and_prefix_of_entry(entry: &Bytes) -> (String, CommonPrefix) {
    let Entry { header, request } = Entry::decode(entry);
    let header = header.unwrap_or_default();
    let user = String::from(auth::name_from_bytes(&header.username));

    let mut prefix = CommonPrefix::default();
    request.for_each_key(None, &mut |key| prefix.add(key.key, key.range_end));
    (user, prefix)
}

impl AuditedClient {
    /// Adds the line of a completed put, deletion or transaction. `entry` is its encoded `InternalRaftRequest`.
    pub(crate) fn write_completed(
        &self,
        method: Method,
        entry: &Bytes,
        result: Result<&dyn WriteResponse, &Status>,
    ) {
        let revision =
            |response: &dyn WriteResponse| response.header().map(|header| header.revision);
        if let (Method::Put, Some(revision)) = (method, result.ok().and_then(revision))
            && let Some(user_and_key) = UserAndKey::decode(entry)
        {
            return self.put_completed(user_and_key, revision);
        }
        let Entry { header, request } = Entry::decode(entry);
        let response = result.ok();
        // True if the request has written a key or, after an error, would have written one.
        let mut is_change = !matches!(request, WriteRequest::Txn(_));
        if !is_change {
            request.for_each_key(response, &mut |key| is_change |= key.is_written());
        }
        let user = header.as_ref().map_or(b"".as_slice(), |header| &header.username);
        let user = auth::name_from_bytes(user);
        let subject = Subject {
            user: user.as_bytes(),
            method: method.short_name(),
            // A transaction can have executed a branch that only reads.
            class: if is_change { Class::Change } else { Class::Read },
            is_denied: result.err().is_some_and(is_denied),
        };
        let rules = &self.log.rules;
        // `is_logged`: the request gets a line. `shows_reads`: the line also lists the keys that were only read.
        let (is_logged, shows_reads) = if rules.is_empty() {
            (subject.is_logged_by_default(), !is_change)
        } else {
            // The rules decide separately about the written keys, and about the keys that were only read. Denied reads
            // are logged by default, but the reads of a denied transaction count as denied only if it writes nothing.
            let is_denied_read = subject.is_denied && !is_change;
            let read = Subject { class: Class::Read, is_denied: is_denied_read, ..subject };
            let (mut writes, mut reads) = (rules.decide(&subject), rules.decide(&read));
            request.for_each_key(response, &mut |key| {
                let decision = if key.is_written() { &mut writes } else { &mut reads };
                decision.add_key(key.key, key.range_end);
            });
            let shows_reads = !is_change || reads.has_logged_key();
            let decision = if is_change { writes } else { reads };
            // If the rules select a key that a change reads, the change needs a line, even if they skip its writes.
            (decision.is_logged() || (is_change && shows_reads), shows_reads)
        };
        if !is_logged {
            return;
        }
        if subject.is_denied
            && let Err(error) = result
        {
            let mut prefix = CommonPrefix::default();
            request.for_each_key(None, &mut |key| {
                if shows_reads || key.is_written() {
                    prefix.add(key.key, key.range_end);
                }
            });
            if self.is_repetition(&user, method, &prefix, error) {
                return;
            }
        }
        let may_have_effect = result.err().is_none_or(may_take_effect);
        let importance = if may_have_effect { Importance::High } else { Importance::Low };
        self.log.buffer.add(importance, |fields| {
            fields.text("user", &user).raw(&self.fields);
            fields.text("method", subject.method).raw(b",\"keys\":[");
            request.for_each_key(response, &mut |key| {
                if shows_reads || key.is_written() {
                    key.push(fields.out());
                }
            });
            fields.raw(b"]");
            add_result(fields, result.map(|response| revision(response).unwrap_or_default()));
        });
    }
}

/// The parts of a raft log entry that an audit line shows.
struct Entry {
    header: Option<Header>,
    request: WriteRequest,
}

/// A request that writes keys.
enum WriteRequest {
    Put(Put),
    DeleteRange(DeleteRangeRequest),
    Txn(TxnRequest),
    /// An invalid entry, whose line has no keys. This never happens, because members encode the entries.
    Unknown,
}

/// The fields of an `InternalRaftRequest` that are decoded. All others are skipped.
#[derive(Clone, PartialEq, Message)]
struct EntryFields {
    #[prost(message, optional, tag = "100")]
    header: Option<Header>,
    #[prost(message, optional, tag = "4")]
    put: Option<Put>,
    #[prost(message, optional, tag = "5")]
    delete_range: Option<DeleteRangeRequest>,
    /// An encoded transaction. It is decoded separately, because the protobuf library limits the depth of messages: a
    /// request of the maximum depth would exceed the limit as a field of the entry.
    #[prost(bytes = "bytes", optional, tag = "6")]
    txn: Option<Bytes>,
}

/// The header of an entry, reduced to the user. User names that were created with etcd 3.6 or older can contain bytes
/// that are not UTF-8.
#[derive(Clone, PartialEq, Message)]
struct Header {
    #[prost(bytes = "bytes", tag = "2")]
    username: Bytes,
}

/// A put without its value.
#[derive(Clone, PartialEq, Message)]
struct Put {
    #[prost(bytes = "bytes", tag = "1")]
    key: Bytes,
}

impl Entry {
    fn decode(entry: &Bytes) -> Self {
        let entry = EntryFields::decode(entry.clone()).unwrap_or_default();
        let request = match entry {
            EntryFields { put: Some(put), .. } => WriteRequest::Put(put),
            EntryFields { delete_range: Some(delete), .. } => WriteRequest::DeleteRange(delete),
            EntryFields { txn: Some(txn), .. } => {
                TxnRequest::decode(txn).map_or(WriteRequest::Unknown, WriteRequest::Txn)
            }
            _ => WriteRequest::Unknown,
        };
        Self { header: entry.header, request }
    }
}

impl WriteRequest {
    /// Calls `visit` with each key or range that the request has written or read. If `response` is `None`, the executed
    /// branch is unknown, so the keys of both branches of a transaction are visited.
    fn for_each_key(
        &self,
        response: Option<&dyn WriteResponse>,
        visit: &mut dyn FnMut(KeyRange<'_>),
    ) {
        match self {
            Self::Put(put) => visit(KeyRange::put(&put.key)),
            Self::DeleteRange(DeleteRangeRequest { key, range_end, .. }) => {
                let deleted = response.and_then(WriteResponse::deleted);
                visit(KeyRange::delete(key, range_end, deleted));
            }
            Self::Txn(txn) => visit_txn(txn, response.and_then(WriteResponse::txn), visit),
            Self::Unknown => {}
        }
    }
}

fn visit_txn(
    txn: &TxnRequest,
    response: Option<&TxnResponse>,
    visit: &mut dyn FnMut(KeyRange<'_>),
) {
    // A comparison counts as a read, because its result reveals information about the key.
    txn.compare.iter().for_each(|compare| visit(KeyRange::read(&compare.key, &compare.range_end)));
    let Some(response) = response else {
        return txn.success.iter().chain(&txn.failure).for_each(|op| visit_op(op, None, visit));
    };
    let executed = if response.succeeded { &txn.success } else { &txn.failure };
    for (index, op) in executed.iter().enumerate() {
        visit_op(op, response.responses.get(index), visit);
    }
}

fn visit_op(op: &RequestOp, response: Option<&ResponseOp>, visit: &mut dyn FnMut(KeyRange<'_>)) {
    let response = response.and_then(|response| response.response.as_ref());
    match &op.request {
        Some(Request::RequestPut(put)) => visit(KeyRange::put(&put.key)),
        Some(Request::RequestDeleteRange(DeleteRangeRequest { key, range_end, .. })) => {
            let deleted = match response {
                Some(Response::ResponseDeleteRange(response)) => Some(response.deleted),
                _ => None,
            };
            visit(KeyRange::delete(key, range_end, deleted));
        }
        Some(Request::RequestTxn(txn)) => {
            let response = match response {
                Some(Response::ResponseTxn(response)) => Some(response),
                _ => None,
            };
            visit_txn(txn, response, visit);
        }
        Some(Request::RequestRange(range)) => visit(KeyRange::read(&range.key, &range.range_end)),
        None => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::audit::testing::TestLog;
    use api::etcdserverpb::{InternalRaftRequest, PutRequest, RangeRequest, RequestHeader};

    fn put(key: &'static str) -> Request {
        Request::RequestPut(PutRequest { key: key.into(), ..PutRequest::default() })
    }

    fn txn(success: Vec<Request>, failure: Vec<Request>) -> TxnRequest {
        let ops = |ops: Vec<Request>| ops.into_iter().map(|op| RequestOp { request: Some(op) });
        let (success, failure) = (ops(success).collect(), ops(failure).collect());
        TxnRequest { success, failure, ..TxnRequest::default() }
    }

    fn encode(txn: TxnRequest) -> Bytes {
        let header = Some(RequestHeader { username: "ann".to_owned(), ..<_>::default() });
        InternalRaftRequest { header, txn: Some(txn), ..<_>::default() }.encode_to_vec().into()
    }

    fn keys(entry: &Bytes, response: Option<&dyn WriteResponse>) -> Vec<String> {
        let (entry, mut keys) = (Entry::decode(entry), Vec::new());
        assert_eq!(entry.header.expect("the entry has a header").username, "ann");
        entry.request.for_each_key(response, &mut |key| {
            keys.push(String::from_utf8_lossy(key.key).into_owned());
        });
        keys
    }

    #[test]
    fn a_transaction_has_the_keys_of_the_executed_branches() {
        let inner = Request::RequestTxn(txn(vec![put("b")], vec![put("c")]));
        let entry = encode(txn(vec![put("a"), inner], vec![put("d")]));
        assert_eq!(keys(&entry, None), ["a", "b", "c", "d"], "a rejected transaction");
        // The outer transaction executes its success branch, and the inner one its failure branch.
        let inner = TxnResponse { succeeded: false, ..TxnResponse::default() };
        let responses =
            [Response::ResponsePut(PutResponse::default()), Response::ResponseTxn(inner)];
        let responses = responses.map(|response| ResponseOp { response: Some(response) });
        let response =
            TxnResponse { succeeded: true, responses: responses.into(), ..TxnResponse::default() };
        assert_eq!(keys(&entry, Some(&response)), ["a", "c"]);
        assert_eq!(keys(&entry, Some(&TxnResponse::default())), ["d"]);
    }

    /// The number of deleted keys comes from the response to the deletion. With a response of another type, the range
    /// is still visited, but has no number.
    #[test]
    fn the_number_of_deleted_keys_is_read_from_the_response() {
        fn check(
            entry: &InternalRaftRequest,
            response: Option<&dyn WriteResponse>,
            expected: &[Option<i64>],
        ) {
            let (entry, mut found) = (Entry::decode(&entry.encode_to_vec().into()), Vec::new());
            entry.request.for_each_key(response, &mut |key| found.push(key.deleted));
            assert_eq!(found, expected);
        }
        let delete = DeleteRangeRequest { key: "a".into(), ..DeleteRangeRequest::default() };
        let deleted = DeleteRangeResponse { deleted: 3, ..DeleteRangeResponse::default() };
        let mut txn = txn(vec![Request::RequestDeleteRange(delete.clone())], vec![]);
        // An empty operation, which a member would reject, adds no key.
        txn.success.push(RequestOp::default());
        let response = Some(Response::ResponseDeleteRange(deleted.clone()));
        let responses = vec![ResponseOp { response }];
        let txn_response = TxnResponse { succeeded: true, responses, ..TxnResponse::default() };
        let other = PutResponse::default();
        let entry = InternalRaftRequest { delete_range: Some(delete), ..<_>::default() };
        check(&entry, Some(&deleted), &[Some(3)]);
        check(&entry, Some(&other), &[None]);
        let entry = InternalRaftRequest { txn: Some(txn), ..<_>::default() };
        check(&entry, Some(&txn_response), &[Some(3)]);
        check(&entry, Some(&other), &[None]);
        check(&InternalRaftRequest::default(), None, &[]);
    }

    #[test]
    fn a_denied_transaction_has_the_keys_that_it_would_have_changed() {
        let log = TestLog::open("skip prefix=/a/");
        let range = RangeRequest { key: "b".into(), ..RangeRequest::default() };
        let read = || Request::RequestRange(range.clone());
        let denied = api::Error::PermissionDenied.into();
        // The first transaction gets no line, because the rule skips the only key that it writes. The line of the
        // second omits the key that is only read. The third is a denied read, which is logged by default.
        for txn in [
            txn(vec![put("/a/1"), read()], vec![]),
            txn(vec![put("c/"), read()], vec![]),
            txn(vec![read()], vec![]),
        ] {
            log.client().write_completed(Method::Txn, &encode(txn), Err(&denied));
        }
        let expected = [r#"{"op":"put","key":"c/"}"#, r#"{"op":"read","key":"b"}"#].map(|key| {
            let result = r#""result":"rejected","error":"etcdserver: permission denied""#;
            format!("\"Txn\",\"keys\":[{key}],{result}}}")
        });
        assert_eq!(log.lines(), expected);
    }

    /// The keys are found even in the most deeply nested transaction that the server can decode. Otherwise, a client
    /// could hide its changes from the audit log by nesting them.
    #[test]
    fn keys_are_found_at_the_maximum_nesting_depth() {
        let mut nested = txn(vec![put("a")], vec![]);
        let mut deepest = nested.clone();
        while TxnRequest::decode(&*nested.encode_to_vec()).is_ok() {
            deepest = nested.clone();
            nested = txn(vec![Request::RequestTxn(nested)], vec![]);
        }
        assert_eq!(keys(&encode(deepest), None), ["a"]);
    }
}
