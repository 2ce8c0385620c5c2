//! Tests the permission checks with the requests of a user who has few permissions. etcd lacked some of these
//! checks; comments in the list of requests name its security advisories (GHSA).

use super::tests::{add_user, apply, permit, put, request, with_guest};
use crate::StateMachine;
use api::Error;
use api::authpb::permission::Type;
use api::etcdserverpb::request_op::Request as Op;
use api::etcdserverpb::*;

/// Returns a state machine with authentication enabled. The user `guest` may read the key `r`, write `w`, and read and
/// write `b`. Lease 1 has a key that the guest may not write, lease 2 has one that the guest may write.
fn machine_with_guest() -> StateMachine {
    with_guest([
        permit("guests", Type::Read, "r", ""),
        permit("guests", Type::Write, "w", ""),
        permit("guests", Type::Readwrite, "b", ""),
        request!(lease_grant: LeaseGrantRequest { ttl: 60, id: 1 }),
        request!(lease_grant: LeaseGrantRequest { ttl: 60, id: 2 }),
        // The second argument of `put` is the id of a lease.
        put("a", 1),
        put("b", 2),
    ])
}

fn range(key: &'static str) -> RangeRequest {
    RangeRequest { key: key.into(), ..RangeRequest::default() }
}

fn put_with_previous(key: &'static str) -> PutRequest {
    PutRequest { key: key.into(), prev_kv: true, ..PutRequest::default() }
}

fn put_with_lease(key: &'static str, lease: i64) -> PutRequest {
    PutRequest { key: key.into(), lease, ..PutRequest::default() }
}

fn delete(key: &'static str, prev_kv: bool) -> DeleteRangeRequest {
    DeleteRangeRequest { key: key.into(), prev_kv, ..DeleteRangeRequest::default() }
}

/// Returns a transaction that executes one operation.
fn txn_with(op: Op) -> TxnRequest {
    TxnRequest { success: vec![RequestOp { request: Some(op) }], ..TxnRequest::default() }
}

/// Returns a transaction with the operation in the branch that is not executed.
fn txn_with_unexecuted(op: Op) -> TxnRequest {
    let TxnRequest { success: failure, .. } = txn_with(op);
    TxnRequest { failure, ..TxnRequest::default() }
}

fn txn_with_compare(key: &'static str) -> TxnRequest {
    let compare = vec![Compare { key: key.into(), ..Compare::default() }];
    TxnRequest { compare, ..TxnRequest::default() }
}

fn nested_in(txn: TxnRequest) -> TxnRequest {
    txn_with(Op::RequestTxn(txn))
}

/// Returns requests of the guest, with `true` if they are permitted. Each rejected request violates only one rule.
/// The number in a put is the id of a lease, or 0 for none. The flag of `delete` is `prev_kv`.
fn requests() -> Vec<(InternalRaftRequest, bool)> {
    let txn = |txn| request!(txn: txn);
    let root = || "root".to_owned();
    vec![
        (put("b", 2), true),
        (put("w", 0), true),
        (put("r", 0), false),
        (request!(put: put_with_previous("b")), true),
        (request!(put: put_with_previous("w")), false),
        (put("w", 1), false),
        (request!(range: range("r")), true),
        (request!(range: range("w")), false),
        (request!(delete_range: delete("w", false)), true),
        (request!(delete_range: delete("r", false)), false),
        (request!(delete_range: delete("w", true)), false),
        (txn(txn_with(Op::RequestRange(range("r")))), true),
        (txn(txn_with(Op::RequestRange(range("w")))), false),
        (txn(txn_with(Op::RequestPut(put_with_lease("r", 0)))), false),
        // GHSA-x35m-3gp4-4fh5: a put in a transaction returned previous values and attached keys to
        // any lease, without a check.
        (txn(txn_with(Op::RequestPut(put_with_previous("w")))), false),
        (txn(txn_with(Op::RequestPut(put_with_lease("w", 1)))), false),
        (txn(txn_with(Op::RequestDeleteRange(delete("r", false)))), false),
        (txn(txn_with(Op::RequestDeleteRange(delete("w", true)))), false),
        (txn(txn_with_unexecuted(Op::RequestPut(put_with_lease("r", 0)))), false),
        (txn(txn_with_compare("r")), true),
        (txn(txn_with_compare("w")), false),
        // GHSA-rfx7-8w68-q57q: nested transactions were not checked.
        (txn(nested_in(txn_with(Op::RequestPut(put_with_lease("r", 0))))), false),
        (txn(nested_in(nested_in(nested_in(txn_with_compare("w"))))), false),
        (request!(lease_revoke: LeaseRevokeRequest { id: 1 }), false),
        (request!(lease_revoke: LeaseRevokeRequest { id: 2 }), true),
        (add_user("other"), false),
        (request!(auth_user_list: AuthUserListRequest {}), false),
        (request!(auth_user_get: AuthUserGetRequest { name: "guest".to_owned() }), true),
        (request!(auth_user_get: AuthUserGetRequest { name: root() }), false),
        (request!(auth_role_get: AuthRoleGetRequest { role: "guests".to_owned() }), true),
        (request!(auth_role_get: AuthRoleGetRequest { role: root() }), false),
        (request!(auth_disable: AuthDisableRequest {}), false),
    ]
}

/// Returns the requests with an unexpected result.
fn unexpected_results() -> Vec<InternalRaftRequest> {
    let mut machine = machine_with_guest();
    let mut unexpected_results = Vec::new();
    for (request, permitted) in requests() {
        let expected = if permitted { Ok(()) } else { Err(Error::PermissionDenied) };
        if apply(&mut machine, "guest", request.clone()) != expected {
            unexpected_results.push(request);
        }
    }
    unexpected_results
}

#[test]
fn only_requests_without_permission_are_rejected() {
    assert_eq!(unexpected_results(), []);
}
