//! Checks that depend only on the request itself, before it is proposed or read (etcd
//! `v3rpc/key.go`).

use crate::services::written_keys;
use api::Error;
use api::etcdserverpb::range_request::{SortOrder, SortTarget};
use api::etcdserverpb::request_op::Request;
use api::etcdserverpb::{DeleteRangeRequest, PutRequest, RangeRequest, TxnRequest};
use grpc::{Code, Status};

pub(crate) fn range(request: &RangeRequest) -> Result<(), Error> {
    if request.key.is_empty() {
        return Err(Error::EmptyKey);
    }
    let is_known = SortOrder::try_from(request.sort_order).is_ok()
        && SortTarget::try_from(request.sort_target).is_ok();
    if is_known { Ok(()) } else { Err(Error::InvalidSortOption) }
}

pub(crate) fn range_stream(request: &RangeRequest) -> Result<(), Status> {
    range(request)?;
    let is_sorted = request.sort_order() != SortOrder::None;
    if (is_sorted && request.sort_target() != SortTarget::Key)
        || request.sort_order() == SortOrder::Descend
    {
        return Err(Status::new(
            Code::Unimplemented,
            "RangeStream does not support custom sort orders",
        ));
    }
    let filters = [
        request.min_mod_revision,
        request.max_mod_revision,
        request.min_create_revision,
        request.max_create_revision,
    ];
    if filters != [0; 4] {
        return Err(Status::new(
            Code::Unimplemented,
            "RangeStream does not support revision filters",
        ));
    }
    Ok(())
}

pub(crate) fn put(request: &PutRequest) -> Result<(), Error> {
    if request.key.is_empty() {
        return Err(Error::EmptyKey);
    }
    if request.ignore_value && !request.value.is_empty() {
        return Err(Error::ValueProvided);
    }
    if request.ignore_lease && request.lease != 0 {
        return Err(Error::LeaseProvided);
    }
    Ok(())
}

pub(crate) fn delete_range(request: &DeleteRangeRequest) -> Result<(), Error> {
    if request.key.is_empty() { Err(Error::EmptyKey) } else { Ok(()) }
}

/// Checks a transaction: its operations, and that it writes no key twice. `ops_max` is `--max-txn-ops`, which limits
/// the comparisons and each of the two branches separately.
pub(crate) fn txn(request: &TxnRequest, ops_max: usize) -> Result<(), Error> {
    check_operations(request, ops_max)?;
    // The number of operations must be checked first, because it limits the work of these checks.
    written_keys::check(&request.success)?;
    written_keys::check(&request.failure)
}

fn check_operations(request: &TxnRequest, ops_max: usize) -> Result<(), Error> {
    let ops = request.compare.len().max(request.success.len()).max(request.failure.len());
    // Compat: the limit of each nested transaction is its parent's limit minus the longest list of the parent.
    let remaining_ops = ops_max.checked_sub(ops).ok_or(Error::TooManyOps)?;
    if request.compare.iter().any(|compare| compare.key.is_empty()) {
        return Err(Error::EmptyKey);
    }
    for op in request.success.iter().chain(&request.failure) {
        match &op.request {
            Some(Request::RequestRange(request)) => range(request)?,
            Some(Request::RequestPut(request)) => put(request)?,
            Some(Request::RequestDeleteRange(request)) => delete_range(request)?,
            Some(Request::RequestTxn(request)) => check_operations(request, remaining_ops)?,
            // Compat: etcd's error for an operation without a request.
            None => return Err(Error::KeyNotFound),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use api::etcdserverpb::RequestOp;

    fn put_op(key: &'static str) -> RequestOp {
        let put = PutRequest { key: key.into(), ..PutRequest::default() };
        RequestOp { request: Some(Request::RequestPut(put)) }
    }

    fn delete_op(key: &'static str, range_end: &'static str) -> RequestOp {
        let delete = DeleteRangeRequest {
            key: key.into(),
            range_end: range_end.into(),
            ..DeleteRangeRequest::default()
        };
        RequestOp { request: Some(Request::RequestDeleteRange(delete)) }
    }

    fn txn_op(success: Vec<RequestOp>, failure: Vec<RequestOp>) -> RequestOp {
        let txn = TxnRequest { success, failure, ..TxnRequest::default() };
        RequestOp { request: Some(Request::RequestTxn(txn)) }
    }

    #[test]
    fn transactions_with_overlapping_writes_are_rejected() {
        let check = |success: Vec<RequestOp>, is_valid: bool| {
            let request = TxnRequest { success: success.clone(), ..TxnRequest::default() };
            let want = if is_valid { Ok(()) } else { Err(Error::DuplicateKey) };
            assert_eq!(txn(&request, 128), want, "{success:?}");
        };
        check(vec![put_op("a"), put_op("b")], true);
        check(vec![put_op("a"), put_op("a")], false);
        check(vec![put_op("a"), delete_op("a", "")], false);
        check(vec![put_op("b"), delete_op("a", "c")], false);
        check(vec![put_op("c"), delete_op("a", "c")], true);
        // Compat: etcd does not detect an overlap with a range that ends with `\0`.
        check(vec![put_op("c"), delete_op("a", "\0")], true);
        check(vec![delete_op("a", "c"), delete_op("b", "")], true);
        check(vec![txn_op(vec![put_op("a")], vec![put_op("a")])], true);
        check(vec![txn_op(vec![put_op("a")], vec![]), put_op("a")], false);
        check(vec![txn_op(vec![delete_op("a", "")], vec![]), put_op("a")], false);
        check(vec![txn_op(vec![put_op("a")], vec![]), delete_op("a", "")], false);
        // A put with `ignore_value` is rejected after a deletion that includes its key and has the range end `\0`,
        // because etcd would panic when it applies the put.
        let put_ignoring_value = |key: &'static str| {
            let put = PutRequest { key: key.into(), ignore_value: true, ..Default::default() };
            RequestOp { request: Some(Request::RequestPut(put)) }
        };
        check(vec![delete_op("b", "\0"), put_ignoring_value("b")], false);
        check(vec![txn_op(vec![], vec![delete_op("b", "\0")]), put_ignoring_value("c")], false);
        check(vec![put_ignoring_value("b"), delete_op("b", "\0")], true);
        check(vec![delete_op("b", "\0"), put_ignoring_value("a")], true);
        let two = vec![txn_op(vec![put_op("a")], vec![]), txn_op(vec![], vec![put_op("a")])];
        check(two, false);
    }

    #[test]
    fn nested_transactions_share_the_operation_limit() {
        // The parent has one operation, and the nested transaction has two.
        let leaf = || (0..2).map(|_| delete_op("a", "")).collect::<Vec<_>>();
        let request = TxnRequest { success: vec![txn_op(leaf(), vec![])], ..TxnRequest::default() };
        assert_eq!(txn(&request, 3), Ok(()));
        assert_eq!(txn(&request, 2), Err(Error::TooManyOps));
        let empty = TxnRequest { failure: vec![RequestOp::default()], ..TxnRequest::default() };
        assert_eq!(txn(&empty, 3), Err(Error::KeyNotFound));
    }

    #[test]
    fn the_only_explicit_order_of_a_range_stream_is_by_ascending_keys() {
        for (sort_target, sort_order) in
            (0..5).flat_map(|target| [0, 1, 2].map(|order| (target, order)))
        {
            let request = RangeRequest {
                key: "a".into(),
                range_end: "z".into(),
                sort_target,
                sort_order,
                ..RangeRequest::default()
            };
            assert_eq!(
                range_stream(&request).is_ok(),
                sort_order == 0 || (sort_target, sort_order) == (0, 1),
                "{request:?}"
            );
        }
    }
}
