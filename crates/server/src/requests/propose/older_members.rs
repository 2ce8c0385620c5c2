//! Makes members before etcd 3.7 accept and reject the same entries as this member.
//!
//! All members must make the same decision whether to accept or reject an entry. Otherwise, their
//! data differs from then on. Older members decide differently in the five cases below. While the
//! cluster's version is below 3.7, this module checks such requests, or adds operations to them,
//! before they enter the log:
//!
//! - Members before 3.7 remove the top-level ranges of a transaction that another member proposed.
//!   They apply the writes even if such a range is not permitted, or has an invalid revision.
//! - Some members of 3.5 and 3.6 do not check all permissions in a transaction. They ignore nested
//!   transactions, previous values, and the other keys of a lease.
//! - While an alarm is active, members of 3.5 check no permissions at all.
//! - To revoke a lease, members of 3.5.1 require a current auth revision even from root.
//! - Members of 3.5.1 grant permissions for empty ranges.
//!
//! The keys of a lease can change between the check and the entry. So a checked transaction with a
//! lease enters the log as a request of root, for which no release checks these keys.
//!
//! Source: etcd 3.5 `server/etcdserver/apply.go: removeNeedlessRangeReqs`, `apply_auth.go`,
//! `server/auth/store.go: RoleGrantPermission`.

use crate::error::Error;
use crate::server::Server;
use crate::shared::waiters::{Cancellation, Outcome, Waiter};
use api::etcdserverpb::request_op::Request;
use api::etcdserverpb::{
    DeleteRangeRequest, InternalRaftRequest, RangeRequest, RequestHeader, RequestOp, TxnRequest,
};
use apply::{Permissions, Reply};
use member::Version;
use net::boxed;

/// The first release that accepts and rejects the same requests as this member.
const SAME_DECISIONS: Version = Version { major: 3, minor: 7, patch: 0 };

/// The user in the log entry of a request that has passed the permission checks.
enum ProposeAs {
    Client,
    /// `auth_revision` is that of the checks. All releases reject the transaction if users or roles have changed since,
    /// also for root. So the client gains no permission for the keys in its transaction.
    Root {
        auth_revision: u64,
    },
}

impl Server {
    /// Submits a request for which `older_members_may_differ` is true. First adds the operations of `add_checks` if the
    /// request is a transaction, and then checks the permissions. If that check fails, `waiter` receives the error, and
    /// the request never enters the log.
    pub(super) fn submit_with_older_members(
        &self,
        mut request: InternalRaftRequest,
        waiter: Waiter,
        cancellation: Option<Cancellation>,
    ) {
        let waiter = match &mut request.txn {
            Some(txn) if request.header.is_some() => {
                let original = InternalRaftRequest {
                    header: request.header.clone(),
                    txn: Some(txn.clone()),
                    ..InternalRaftRequest::default()
                };
                add_checks(txn, with_request_to_repeat(original, waiter))
            }
            Some(txn) => add_checks(txn, waiter),
            None => waiter,
        };
        // Without authentication, only the grant of a permission needs a check: its range must not be empty.
        if !self.is_auth_enabled() && request.auth_role_grant_permission.is_none() {
            self.shared.submit_until(request, waiter, cancellation);
            return;
        }
        let server = self.clone();
        tokio::spawn(boxed(async move {
            match server.check_permissions(&request).await {
                Ok(ProposeAs::Client) => {
                    _ = server.shared.submit_until(request, waiter, cancellation)
                }
                Ok(ProposeAs::Root { auth_revision }) => {
                    // The waiter receives the request with its real user, for the audit log.
                    let data = apply::encode_request(&request);
                    let waiter = move |outcome| waiter(Outcome { data, ..outcome });
                    let username = auth::ROOT.to_owned();
                    request.header = Some(RequestHeader { id: 0, username, auth_revision });
                    server.shared.submit_until(request, Box::new(waiter), cancellation);
                }
                Err(error) => {
                    // The request has no log entry. The waiter still needs the encoded request, for example for the
                    // audit log.
                    let data = apply::encode_request(&request);
                    waiter(Outcome { data, ..Outcome::at_once(Err(error)) });
                }
            }
        }));
    }

    /// Returns true if an older member may accept a request that this member rejects, or the reverse.
    pub(super) fn older_members_may_differ(&self, request: &InternalRaftRequest) -> bool {
        // All releases make the same decision about a put. The missing permission checks of 3.5 during an alarm do not
        // matter here, because all releases reject puts while an alarm is active.
        let can_differ = request.put.is_none()
            && (request.txn.is_some()
                || request.delete_range.is_some()
                || request.lease_revoke.is_some()
                || apply::needs_admin(request));
        can_differ && self.may_have_members_before_3_7()
    }

    /// Returns true if a member may run a version before etcd 3.7.
    #[must_use]
    pub fn may_have_members_before_3_7(&self) -> bool {
        // A member with local reads has no peers.
        !self.has_local_reads()
            && self.cluster().version().is_none_or(|version| version < SAME_DECISIONS)
    }

    /// Runs the permission checks that this member would run when applying the request, and the stricter check of etcd
    /// 3.5.1 for the revocation of a lease. A linearizable read first brings the users and roles up to date.
    async fn check_permissions(&self, request: &InternalRaftRequest) -> Result<ProposeAs, Error> {
        self.linearizable().await?;
        let auth = self.auth();
        let user = apply::auth_info_of(request);
        if apply::needs_admin(request) {
            auth.check_admin(user)?;
        }
        if let Some(grant) = &request.auth_role_grant_permission {
            auth::check_permission(grant)?;
        }
        Permissions::without_lease_checks(&auth, user).check(request)?;
        // To revoke a lease or attach a key to it, the user needs write permission for all keys of the lease. Root has
        // that permission, so the leases in a transaction of root are skipped. A revocation by root is still checked:
        // `check_write` also rejects an outdated auth revision, as members of 3.5.1 do.
        let mut leases = Vec::new();
        if let Some(revoke) = &request.lease_revoke {
            leases.push(revoke.id);
        } else if let Some(txn) = &request.txn
            && auth.check_admin(user).is_err()
        {
            add_leases(txn, &mut leases);
        }
        if !leases.is_empty() {
            for (_, key) in self.keys_of_leases(&leases).await? {
                auth.check_write(user, &key, &bytes::Bytes::new())?;
            }
        }
        // A revocation keeps its user, because it would also delete keys that are attached after this check.
        Ok(if request.txn.is_some() && !leases.is_empty() {
            ProposeAs::Root { auth_revision: auth.revision() }
        } else {
            ProposeAs::Client
        })
    }
}

/// Returns a waiter that passes `original` to `waiter` after the error `AuthOldRevision`. The caller may then repeat the
/// request, which must not have the added operations.
fn with_request_to_repeat(original: InternalRaftRequest, waiter: Waiter) -> Waiter {
    Box::new(move |mut outcome: Outcome| {
        if outcome.answer == Err(api::Error::AuthOldRevision.into()) {
            outcome.data = apply::encode_request(&original);
        }
        waiter(outcome);
    })
}

/// Adds operations to a transaction that make older members check its auth revision and the revisions of its ranges.
/// Returns a waiter that removes the results of the added operations from the response, and then calls `waiter`.
///
/// All members do these checks when they apply the entry, and so with the same state. A check before the proposal could
/// be outdated by then.
fn add_checks(txn: &mut TxnRequest, waiter: Waiter) -> Waiter {
    add_auth_revision_check(txn);
    // `add_auth_revision_check` may have appended a deletion to `failure`. That branch is then never executed, so the
    // deletion has no result to remove.
    let (success_len, failure_len) = (txn.success.len(), txn.failure.len());
    add_revision_checks(&mut txn.success);
    add_revision_checks(&mut txn.failure);
    if (success_len, failure_len) == (txn.success.len(), txn.failure.len()) {
        return waiter;
    }
    Box::new(move |mut outcome: Outcome| {
        if let Ok(Reply::Txn(response)) = &mut outcome.answer {
            response.responses.truncate(if response.succeeded { success_len } else { failure_len });
        }
        waiter(outcome);
    })
}

/// Appends a nested transaction with a copy of each range that requests a specific revision. Older members remove
/// top-level ranges, but not nested ones. So the copy makes them reject a compacted or future revision too.
fn add_revision_checks(ops: &mut Vec<RequestOp>) {
    let ranges = ops.iter().filter_map(|op| match &op.request {
        Some(Request::RequestRange(range)) if range.revision != 0 => {
            let range = RangeRequest { count_only: true, ..range.clone() };
            Some(RequestOp { request: Some(Request::RequestRange(range)) })
        }
        _ => None,
    });
    let success: Vec<RequestOp> = ranges.collect();
    if !success.is_empty() {
        let txn = TxnRequest { success, ..TxnRequest::default() };
        ops.push(RequestOp { request: Some(Request::RequestTxn(txn)) });
    }
}

/// Makes older members reject the entry if its auth revision is outdated. They check that revision for each top-level
/// compare and write, but not for nested ones. So a transaction that has only nested writes gets a top-level deletion
/// that is checked, but never executed.
fn add_auth_revision_check(txn: &mut TxnRequest) {
    let is_write = |op: &RequestOp| {
        matches!(op.request, Some(Request::RequestPut(_) | Request::RequestDeleteRange(_)))
    };
    let checked = !txn.compare.is_empty() || txn.success.iter().chain(&txn.failure).any(is_write);
    if !checked && let Some(delete) = first_write(txn) {
        // Without compares, the transaction always succeeds, so no member executes the branch
        // `failure`.
        txn.failure.push(RequestOp { request: Some(Request::RequestDeleteRange(delete)) });
    }
}

/// Returns a deletion that needs the same permission as the first write at any depth.
fn first_write(txn: &TxnRequest) -> Option<DeleteRangeRequest> {
    txn.success.iter().chain(&txn.failure).find_map(|op| match &op.request {
        Some(Request::RequestPut(put)) => {
            Some(DeleteRangeRequest { key: put.key.clone(), ..DeleteRangeRequest::default() })
        }
        Some(Request::RequestDeleteRange(delete)) => {
            Some(DeleteRangeRequest { prev_kv: false, ..delete.clone() })
        }
        Some(Request::RequestTxn(nested)) => first_write(nested),
        _ => None,
    })
}

/// Appends to `leases` the lease of each put that has one, including the puts in nested transactions.
fn add_leases(txn: &TxnRequest, leases: &mut Vec<i64>) {
    for op in txn.success.iter().chain(&txn.failure) {
        match &op.request {
            Some(Request::RequestPut(put)) if put.lease != 0 => leases.push(put.lease),
            Some(Request::RequestTxn(nested)) => add_leases(nested, leases),
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::peer_api::mock::MockMember;
    use crate::simulated::testing::{self, enable_auth, hashed};
    use api::authpb::Permission;
    use api::authpb::permission::Type;
    use api::etcdserverpb::{
        AuthRoleAddRequest, AuthRoleGrantPermissionRequest, AuthUserAddRequest,
        AuthUserGrantRoleRequest, Compare, LeaseGrantRequest, LeaseRevokeRequest, PutRequest,
        ResponseOp, TxnResponse,
    };
    use api::membershippb::ClusterVersionSetRequest;
    use std::sync::mpsc;

    fn range(revision: i64) -> Request {
        Request::RequestRange(RangeRequest { revision, key: "r".into(), ..RangeRequest::default() })
    }

    fn put() -> Request {
        Request::RequestPut(PutRequest { key: "p".into(), lease: 7, ..PutRequest::default() })
    }

    fn txn(ops: Vec<Request>) -> TxnRequest {
        let success = ops.into_iter().map(|op| RequestOp { request: Some(op) }).collect();
        TxnRequest { success, ..TxnRequest::default() }
    }

    /// Returns a waiter, and a channel that receives the number of responses in the transaction's result.
    fn waiter() -> (Waiter, mpsc::Receiver<usize>) {
        let (sender, receiver) = mpsc::sync_channel(1);
        let waiter = move |outcome: Outcome| match outcome.answer {
            Ok(Reply::Txn(response)) => drop(sender.send(response.responses.len())),
            other => panic!("{other:?}"),
        };
        (Box::new(waiter), receiver)
    }

    /// Responds to a transaction as if its first branch had been executed.
    fn respond(txn: &TxnRequest, waiter: Waiter) {
        let responses = vec![ResponseOp::default(); txn.success.len()];
        let response = TxnResponse { succeeded: true, responses, ..TxnResponse::default() };
        waiter(Outcome::at_once(Ok(Reply::Txn(response))));
    }

    #[test]
    fn a_range_at_a_past_revision_is_repeated_as_a_count_in_a_nested_transaction() {
        let mut request = txn(vec![put(), range(3), range(0)]);
        let (client, response_count) = waiter();
        let waiter = add_checks(&mut request, client);
        let Some(Request::RequestTxn(nested)) = &request.success[3].request else {
            panic!("{request:?}")
        };
        let [RequestOp { request: Some(Request::RequestRange(repeated)) }] = &nested.success[..]
        else {
            panic!("{nested:?}")
        };
        assert!(repeated.revision == 3 && repeated.count_only, "{repeated:?}");
        assert_eq!(request.failure, []);
        respond(&request, waiter);
        assert_eq!(response_count.recv(), Ok(3), "the client gets the responses to its operations");
    }

    #[test]
    fn responses_to_added_checks_are_removed_from_the_failure_branch() {
        let mut request = txn(vec![put()]);
        request.failure = txn(vec![range(3), range(0)]).success;
        let (client, response_count) = waiter();
        let waiter = add_checks(&mut request, client);
        assert_eq!((request.success.len(), request.failure.len()), (1, 3));
        let responses = vec![ResponseOp::default(); request.failure.len()];
        let reply = TxnResponse { succeeded: false, responses, ..TxnResponse::default() };
        waiter(Outcome::at_once(Ok(Reply::Txn(reply))));
        assert_eq!(response_count.recv(), Ok(2));
    }

    #[test]
    fn a_nested_deletion_is_copied_to_the_failure_branch_for_the_auth_revision_check() {
        let (key, range_end) = ("d".into(), "e".into());
        let delete = DeleteRangeRequest { key, range_end, prev_kv: true };
        let nested = txn(vec![Request::RequestDeleteRange(delete.clone())]);
        let mut request = txn(vec![Request::RequestTxn(nested)]);
        drop(add_checks(&mut request, waiter().0));
        let added = Request::RequestDeleteRange(DeleteRangeRequest { prev_kv: false, ..delete });
        assert_eq!(request.failure, [RequestOp { request: Some(added) }]);
    }

    #[tokio::test]
    async fn older_members_do_not_receive_requests_that_this_member_rejects() {
        let learner = MockMember::start(|_, _| (404, Vec::new()));
        let (_dir, server) = learner.start_real_leader().await;
        let new = InternalRaftRequest::default;
        let (name, role) = ("ann".to_owned(), "role".to_owned());
        let set = ClusterVersionSetRequest { ver: "3.6.0".to_owned() };
        let add = AuthUserAddRequest {
            name: name.clone(),
            hashed_password: hashed("word"),
            ..AuthUserAddRequest::default()
        };
        let perm =
            Permission { perm_type: Type::Readwrite.into(), key: "p".into(), ..<_>::default() };
        let permission = AuthRoleGrantPermissionRequest { name: role.clone(), perm: Some(perm) };
        let grant = AuthUserGrantRoleRequest { user: name, role: role.clone() };
        let leased = |key: &str, lease| {
            let mut request = testing::put(key, "value");
            request.put.get_or_insert_default().lease = lease;
            request
        };
        // These requests set the cluster's version to 3.6, and add a user `ann` who may read and write only the key
        // `p`. Lease 7 has the key `p`, and lease 8 has the key `other`.
        let requests = [
            InternalRaftRequest {
                lease_grant: Some(LeaseGrantRequest { id: 7, ttl: 600 }),
                ..new()
            },
            InternalRaftRequest {
                lease_grant: Some(LeaseGrantRequest { id: 8, ttl: 600 }),
                ..new()
            },
            leased("p", 7),
            leased("other", 8),
            InternalRaftRequest { auth_role_add: Some(AuthRoleAddRequest { name: role }), ..new() },
            InternalRaftRequest { auth_role_grant_permission: Some(permission), ..new() },
            InternalRaftRequest { auth_user_add: Some(add), ..new() },
            InternalRaftRequest { auth_user_grant_role: Some(grant), ..new() },
            InternalRaftRequest { cluster_version_set: Some(set), ..new() },
        ];
        for request in requests.into_iter().chain(enable_auth()) {
            server.propose(request).await.expect("authentication is disabled");
        }
        let header = || {
            let auth_revision = server.auth().revision();
            Some(RequestHeader { id: 0, username: "ann".to_owned(), auth_revision })
        };
        let put_with = |key: &'static str, lease| {
            let put = PutRequest { key: key.into(), lease, ..PutRequest::default() };
            // Some older members do not check nested transactions.
            let nested = Request::RequestTxn(txn(vec![Request::RequestPut(put)]));
            InternalRaftRequest { header: header(), txn: Some(txn(vec![nested])), ..new() }
        };
        let revoke = |id| {
            let lease_revoke = Some(LeaseRevokeRequest { id });
            InternalRaftRequest { header: header(), lease_revoke, ..new() }
        };
        let add_role = AuthRoleAddRequest { name: "other".to_owned() };
        let add_role =
            InternalRaftRequest { header: header(), auth_role_add: Some(add_role), ..new() };
        let before = server.status().committed;
        // `ann` may not write the key `other`, and so may not use or revoke lease 8. Only root may add roles.
        for request in [put_with("other", 0), put_with("p", 8), revoke(8), add_role] {
            let result = server.propose(request.clone()).await;
            assert_eq!(result, Err(api::Error::PermissionDenied.into()), "{request:?}");
        }
        assert_eq!(server.status().committed, before);
        for request in [put_with("p", 7), revoke(7)] {
            server.propose(request).await.expect("the user may write the key `p`");
        }
        server.stop().await;
    }

    #[test]
    fn a_transaction_with_only_nested_writes_gets_a_deletion_in_its_unused_branch() {
        let nested = || Request::RequestTxn(txn(vec![range(0), put()]));
        let mut request = txn(vec![nested()]);
        add_auth_revision_check(&mut request);
        let [RequestOp { request: Some(Request::RequestDeleteRange(delete)) }] =
            &request.failure[..]
        else {
            panic!("{request:?}")
        };
        assert_eq!(&delete.key[..], b"p");
        let compare = vec![Compare::default()];
        // These need no deletion: one has a top-level write, one has no write, and one has a compare.
        for mut unchanged in [
            txn(vec![nested(), put()]),
            txn(vec![range(0)]),
            TxnRequest { compare, ..txn(vec![nested()]) },
        ] {
            let before = unchanged.clone();
            add_auth_revision_check(&mut unchanged);
            assert_eq!(unchanged, before);
        }
    }

    #[test]
    fn leases_are_found_at_any_depth() {
        let mut leases = Vec::new();
        add_leases(&txn(vec![put(), Request::RequestTxn(txn(vec![put()]))]), &mut leases);
        assert_eq!(leases, [7, 7]);
    }
}
