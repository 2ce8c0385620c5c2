//! The inner span of a traced call: a child of the call's span that describes the operation on keys. The names of the
//! span and of its attributes are those of etcd.
//!
//! Source: etcd `server/etcdserver/v3_server.go`, `tracing.go`.

use super::messages::{KeyValue, flag, number, text};
use api::etcdserverpb::request_op::Request;
use api::etcdserverpb::{DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest};

/// The name of an operation on keys, and attributes that describe its request. The attributes never contain the values
/// of keys.
#[derive(Debug)]
pub(crate) struct Operation {
    pub(super) name: &'static str,
    pub(super) attributes: Vec<KeyValue>,
}

/// A request that has an inner span.
pub(crate) trait Traced {
    fn operation(&self) -> Operation;
}

impl Traced for PutRequest {
    fn operation(&self) -> Operation {
        Operation { name: "put", attributes: vec![key("key", &self.key)] }
    }
}

impl Traced for RangeRequest {
    fn operation(&self) -> Operation {
        let attributes = vec![
            key("range_begin", &self.key),
            key("range_end", &self.range_end),
            number("rev", self.revision),
            number("limit", self.limit),
            flag("count_only", self.count_only),
            flag("keys_only", self.keys_only),
        ];
        Operation { name: "range", attributes }
    }
}

impl Traced for DeleteRangeRequest {
    fn operation(&self) -> Operation {
        let attributes = vec![key("range_begin", &self.key), key("range_end", &self.range_end)];
        Operation { name: "delete_range", attributes }
    }
}

impl Traced for TxnRequest {
    fn operation(&self) -> Operation {
        let compared = self.compare.iter().map(|compare| &compare.key[..]);
        let attributes = vec![
            key("compare_first_key", first_key(compared)),
            // The next three attributes can describe different operations: the key is that of the first operation with
            // a key, the type is that of the first operation, and the lease is that of the first put.
            key("success_first_key", first_key(self.success.iter().map(key_of))),
            text("success_first_type", self.success.iter().find_map(kind_of).unwrap_or_default()),
            // Compat: as in etcd, the lease is -1 if the branch has no put.
            number("success_first_lease", self.success.iter().find_map(lease_of).unwrap_or(-1)),
            count("compare_len", self.compare.len()),
            count("success_len", self.success.len()),
            count("failure_len", self.failure.len()),
            flag("read_only", apply::is_read_only(self)),
        ];
        Operation { name: "txn", attributes }
    }
}

/// Returns a string attribute whose value is a key of the store.
fn key(name: &str, key: &[u8]) -> KeyValue {
    text(name, &String::from_utf8_lossy(key))
}

fn count(name: &str, count: usize) -> KeyValue {
    number(name, i64::try_from(count).unwrap_or(i64::MAX))
}

/// Returns the first key that is not empty.
fn first_key<'a>(mut keys: impl Iterator<Item = &'a [u8]>) -> &'a [u8] {
    keys.find(|key| !key.is_empty()).unwrap_or_default()
}

fn key_of(operation: &RequestOp) -> &[u8] {
    match &operation.request {
        Some(Request::RequestPut(put)) => &put.key,
        Some(Request::RequestRange(range)) => &range.key,
        Some(Request::RequestDeleteRange(delete)) => &delete.key,
        Some(Request::RequestTxn(_)) | None => &[],
    }
}

fn kind_of(operation: &RequestOp) -> Option<&'static str> {
    Some(match operation.request.as_ref()? {
        Request::RequestPut(_) => "put",
        Request::RequestRange(_) => "range",
        Request::RequestDeleteRange(_) => "delete_range",
        Request::RequestTxn(_) => "txn",
    })
}

fn lease_of(operation: &RequestOp) -> Option<i64> {
    match &operation.request {
        Some(Request::RequestPut(put)) => Some(put.lease),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use api::etcdserverpb::Compare;

    #[test]
    fn puts_and_deletions_are_described_without_values() {
        let put = PutRequest { key: "a".into(), value: "secret".into(), ..PutRequest::default() };
        let Operation { name, attributes } = put.operation();
        assert_eq!((name, attributes), ("put", vec![text("key", "a")]));
        let (key, range_end) = ("a".into(), "b".into());
        let delete = DeleteRangeRequest { key, range_end, ..DeleteRangeRequest::default() };
        let Operation { name, attributes } = delete.operation();
        let expected = vec![text("range_begin", "a"), text("range_end", "b")];
        assert_eq!((name, attributes), ("delete_range", expected));
    }

    /// Checks the attributes of a transaction whose success branch is `success`. `key`, `kind` and `lease` are the
    /// expected values of the three attributes `success_first_*`.
    fn check_success(success: Vec<Request>, key: &str, kind: &str, lease: i64, is_read_only: bool) {
        let op = |request| RequestOp { request: Some(request) };
        let compare = ["", "c", "d"].map(|key| Compare { key: key.into(), ..Compare::default() });
        let txn = TxnRequest {
            compare: compare.into(),
            success: success.into_iter().map(op).collect(),
            failure: vec![op(Request::RequestRange(RangeRequest::default())); 4],
        };
        let len = i64::try_from(txn.success.len()).expect("a short list");
        let expected = vec![
            text("compare_first_key", "c"),
            text("success_first_key", key),
            text("success_first_type", kind),
            number("success_first_lease", lease),
            number("compare_len", 3),
            number("success_len", len),
            number("failure_len", 4),
            flag("read_only", is_read_only),
        ];
        let Operation { name, attributes } = txn.operation();
        assert_eq!((name, attributes), ("txn", expected));
    }

    #[test]
    fn transactions_are_described_by_their_first_operations() {
        let put = |key: &'static str, lease| {
            Request::RequestPut(PutRequest { key: key.into(), lease, ..PutRequest::default() })
        };
        let range = || RangeRequest { key: "r".into(), ..RangeRequest::default() };
        let delete = DeleteRangeRequest { key: "d".into(), ..DeleteRangeRequest::default() };
        // A nested transaction has no key, and counts as a write even if it is empty.
        let nested = Request::RequestTxn(TxnRequest::default());
        check_success(vec![], "", "", -1, true);
        check_success(vec![put("a", 7), put("b", 8)], "a", "put", 7, false);
        check_success(vec![Request::RequestRange(range()), put("b", 8)], "r", "range", 8, false);
        check_success(vec![Request::RequestDeleteRange(delete)], "d", "delete_range", -1, false);
        check_success(vec![nested, Request::RequestRange(range())], "r", "txn", -1, false);
    }
}
