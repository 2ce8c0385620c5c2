//! Builds the details that the server logs for a slow range, put, deletion or transaction: counts, sizes in bytes and a
//! description of the request, but no values of keys. In all functions, `response` or `sizes` is `None` if the request
//! has returned an error.
//!
//! Compat: as in etcd, the request count of ranges and deletions is 0, and so is the response count of puts and
//! transactions.
//!
//! Source: etcd `server/etcdserver/api/v3rpc/interceptor.go`.

use crate::call::slow_requests::RequestDetails;
use api::etcdserverpb::{
    DeleteRangeResponse, InternalRaftRequest, PutResponse, RangeRequest, TxnRequest, TxnResponse,
};
use bytes::Bytes;
use prost::Message;
use server::describe;

/// The size of a range response.
pub(crate) struct RangeResponseSize {
    /// The number of key-value pairs in the response.
    pub records: usize,
    /// The number of keys in the range. It exceeds `records` if `limit` truncates the result, or with `count_only`.
    pub count: i64,
    /// The encoded size of the response in bytes.
    pub bytes: usize,
}

/// Returns the details of a put from `data`, its encoded raft entry.
pub(crate) fn put(data: &Bytes, response: Option<&PutResponse>) -> RequestDetails {
    let Some(put) = decode_entry(data).put else { return RequestDetails::default() };
    RequestDetails {
        request_count: 1,
        request_size: size(&put),
        response_count: 0,
        response_size: response.map_or(0, size),
        content: describe::put(&put),
    }
}

/// Returns the details of a deletion from `data`, its encoded raft entry.
pub(crate) fn delete_range(data: &Bytes, response: Option<&DeleteRangeResponse>) -> RequestDetails {
    let Some(delete) = decode_entry(data).delete_range else { return RequestDetails::default() };
    RequestDetails {
        request_count: 0,
        request_size: size(&delete),
        response_count: response.map_or(0, |response| response.deleted),
        response_size: response.map_or(0, size),
        content: describe::delete_range(&delete),
    }
}

/// Returns the details of a range.
pub(crate) fn range(request: &RangeRequest, sizes: Option<RangeResponseSize>) -> RequestDetails {
    RequestDetails {
        request_count: 0,
        request_size: size(request),
        response_count: sizes.as_ref().map_or(0, |sizes| sizes.count),
        response_size: sizes.map_or(0, |sizes| saturating_i64(sizes.bytes)),
        content: describe::range(request),
    }
}

/// Returns the details of a transaction from `data`, its encoded raft entry.
pub(crate) fn txn_from_entry(data: &Bytes, response: Option<&TxnResponse>) -> RequestDetails {
    txn(&decode_entry(data).txn.unwrap_or_default(), response)
}

/// Returns the details of a transaction. The request count and size cover only the operations of the executed branch.
/// If the transaction has returned an error, its details are empty.
pub(crate) fn txn(txn: &TxnRequest, response: Option<&TxnResponse>) -> RequestDetails {
    let Some(response) = response else { return RequestDetails::default() };
    let executed = if response.succeeded { &txn.success } else { &txn.failure };
    RequestDetails {
        request_count: saturating_i64(executed.len()),
        request_size: executed.iter().map(size).sum(),
        response_count: 0,
        response_size: size(response),
        content: describe::txn(txn),
    }
}

/// Decodes a raft entry. `data` is empty if the request was rejected before it was encoded.
fn decode_entry(data: &Bytes) -> InternalRaftRequest {
    InternalRaftRequest::decode(data.clone()).unwrap_or_default()
}

fn size(message: &impl Message) -> i64 {
    saturating_i64(message.encoded_len())
}

fn saturating_i64(count: usize) -> i64 {
    i64::try_from(count).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use api::etcdserverpb::request_op::Request;
    use api::etcdserverpb::{DeleteRangeRequest, PutRequest, RequestOp};

    /// Returns the request count, the request size, the response count and the response size.
    fn numbers(details: &RequestDetails) -> [i64; 4] {
        let RequestDetails { request_count, request_size, response_count, response_size, .. } =
            details;
        [*request_count, *request_size, *response_count, *response_size]
    }

    #[test]
    fn the_stats_of_a_transaction_count_only_the_executed_branch() {
        let put = |key: &'static str| PutRequest { key: key.into(), ..PutRequest::default() };
        let op = |key| RequestOp { request: Some(Request::RequestPut(put(key))) };
        let txn = TxnRequest {
            success: vec![op("a")],
            failure: vec![op("b"), op("long key")],
            ..TxnRequest::default()
        };
        let data: Bytes = InternalRaftRequest { txn: Some(txn.clone()), ..Default::default() }
            .encode_to_vec()
            .into();
        for (succeeded, ops) in [(true, &txn.success), (false, &txn.failure)] {
            let response = TxnResponse { succeeded, ..TxnResponse::default() };
            let expected =
                [saturating_i64(ops.len()), ops.iter().map(size).sum(), 0, size(&response)];
            assert_eq!(numbers(&txn_from_entry(&data, Some(&response))), expected);
        }
        assert_eq!(
            numbers(&txn_from_entry(&data, None)),
            [0; 4],
            "a rejected transaction counts as zero"
        );
    }

    #[test]
    fn the_stats_of_a_range_count_all_keys_despite_its_limit() {
        let request = RangeRequest { key: "a".into(), limit: 2, ..RangeRequest::default() };
        let sizes = RangeResponseSize { records: 2, count: 5, bytes: 70 };
        assert_eq!(numbers(&range(&request, Some(sizes))), [0, size(&request), 5, 70]);
        assert_eq!(numbers(&range(&request, None)), [0, size(&request), 0, 0]);
    }

    #[test]
    fn the_stats_of_puts_and_deletions_have_message_sizes_but_no_values() {
        let request = PutRequest { key: "a".into(), value: "secret".into(), ..<_>::default() };
        let delete = DeleteRangeRequest { key: "a".into(), ..DeleteRangeRequest::default() };
        let response = DeleteRangeResponse { deleted: 3, ..DeleteRangeResponse::default() };
        let (put_size, delete_size) = (size(&request), size(&delete));
        let data = |request: InternalRaftRequest| Bytes::from(request.encode_to_vec());
        let details =
            put(&data(InternalRaftRequest { put: Some(request), ..<_>::default() }), None);
        assert_eq!(numbers(&details), [1, put_size, 0, 0]);
        assert!(!details.content.contains("secret"), "{details:?}");
        let data = data(InternalRaftRequest { delete_range: Some(delete), ..<_>::default() });
        let details = delete_range(&data, Some(&response));
        assert_eq!(numbers(&details), [0, delete_size, 3, size(&response)]);
        let rejected = [put(&Bytes::new(), None), delete_range(&Bytes::new(), None)];
        assert_eq!(rejected.each_ref().map(numbers), [[0; 4]; 2]);
    }
}
