//! Tests of the rules for keys and leases, through the whole gate.

use super::TENANT_SCAN_COST_MAX;
use crate::call::caller::Caller;
use crate::methods::Method;
use crate::overload::rule_error::limit_of;
use crate::testing::Member;
use api::Error::{LeaseNotFound, PermissionDenied, TooManyRequests};
use api::authpb::{Permission, UserAddOptions, permission::Type};
use api::etcdserverpb::compare::CompareTarget;
use api::etcdserverpb::request_op::Request as Op;
use api::etcdserverpb::watch_request::RequestUnion;
use api::etcdserverpb::*;
use api::quoratepb::{LeasesRequest, LeasesResponse, UndoRequest};
use bytes::Bytes;
use futures_util::future::join_all;
use futures_util::stream::{self, BoxStream, StreamExt as _};
use grpc::{Code, Status};
use http::HeaderMap;
use prost::Message;
use server::Config;
use server::config::AuthConfig;
use usage::tenant::{self, Description};

/// A member with the tenants `a` and `a-eu`, whose users have the same names.
struct Tenancy(Member);

impl Tenancy {
    async fn start() -> Self {
        let auth = AuthConfig { client_cert_auth: true, bcrypt_cost: 4, ..<_>::default() };
        let test = Self(Member::start_with(Config { auth, ..Config::default() }).await);
        test.0.enable_auth().await;
        for name in ["a", "a-eu"] {
            let (role, prefix) = (tenant::role(name), format!("/{name}/"));
            test.describe(name).await;
            test.as_root(Method::RoleAdd, AuthRoleAddRequest { name: role.clone() }).await;
            test.permit(&role, Type::Readwrite, &prefix).await;
            test.add_user(name, &role).await;
        }
        test
    }

    async fn describe(&self, name: &str) {
        let description = Description { prefix: format!("/{name}/"), users: vec![name.into()] };
        self.put("root", &tenant::key(name), &description.encode(), 0).await.unwrap();
    }

    async fn permit(&self, role: &str, kind: Type, prefix: &str) {
        let (key, range_end) = (prefix.to_owned().into(), client::prefix_end(prefix.as_bytes()));
        let perm = Some(Permission { perm_type: kind.into(), key, range_end });
        let grant = AuthRoleGrantPermissionRequest { name: role.into(), perm };
        self.as_root(Method::RoleGrantPermission, grant).await;
    }

    async fn add_user(&self, name: &str, role: &str) {
        let options = Some(UserAddOptions { no_password: true });
        let add = AuthUserAddRequest { name: name.into(), options, ..<_>::default() };
        self.as_root(Method::UserAdd, add).await;
        let grant = AuthUserGrantRoleRequest { user: name.into(), role: role.into() };
        self.as_root(Method::UserGrantRole, grant).await;
    }

    async fn open<T: Message + Default + 'static>(
        &self,
        user: &str,
        method: Method,
        requests: Vec<Bytes>,
    ) -> Result<BoxStream<'static, Result<T, Status>>, Status> {
        let mut caller = Caller::default();
        caller.credentials.common_name = Some(user.into());
        let requests = stream::iter(requests).map(Ok).boxed();
        Ok(self.0.grpc.call(method, &HeaderMap::new(), &caller, requests).await?.decoded())
    }

    async fn call<T: Message + Default + 'static>(
        &self,
        user: &str,
        method: Method,
        request: impl Message,
    ) -> Result<T, Status> {
        let requests = vec![request.encode_to_vec().into()];
        self.open(user, method, requests).await?.next().await.expect("a response or an error")
    }

    async fn as_root(&self, method: Method, request: impl Message) {
        self.call::<()>("root", method, request).await.unwrap();
    }

    async fn put(&self, user: &str, key: &str, value: &str, lease: i64) -> Result<(), Status> {
        let (key, value) = (key.to_owned().into(), value.to_owned().into());
        self.call(user, Method::Put, PutRequest { key, value, lease, ..<_>::default() }).await
    }

    async fn delete(&self, user: &str, key: &str, range_end: &str) -> Result<(), Status> {
        let (key, range_end) = (key.to_owned().into(), range_end.to_owned().into());
        let delete = DeleteRangeRequest { key, range_end, prev_kv: false };
        self.call(user, Method::DeleteRange, delete).await
    }

    async fn grant(&self, user: &str, id: i64) -> Result<(), Status> {
        self.call(user, Method::LeaseGrant, LeaseGrantRequest { id, ttl: 600 }).await
    }

    async fn revoke(&self, user: &str, id: i64) -> Result<(), Status> {
        self.call(user, Method::LeaseRevoke, LeaseRevokeRequest { id }).await
    }

    /// Inspects and renews a lease, attaches `key` directly and in an unused branch, and revokes the lease.
    async fn use_lease(&self, user: &str, key: &str, id: i64) -> [Result<(), Status>; 5] {
        let put = PutRequest { key: key.to_owned().into(), lease: id, ..<_>::default() };
        let failure = vec![RequestOp { request: Some(Op::RequestPut(put)) }];
        [
            self.call(user, Method::LeaseTimeToLive, LeaseTimeToLiveRequest { id, keys: false })
                .await,
            self.call(user, Method::LeaseKeepAlive, LeaseKeepAliveRequest { id }).await,
            self.put(user, key, "", id).await,
            self.call(user, Method::Txn, TxnRequest { failure, ..<_>::default() }).await,
            self.revoke(user, id).await,
        ]
    }

    async fn listed_leases(&self, user: &str) -> Vec<i64> {
        let listed = self.call(user, Method::LeaseLeases, LeaseLeasesRequest {}).await;
        let LeaseLeasesResponse { leases, .. } = listed.unwrap();
        let mut ids = Vec::from_iter(leases.iter().map(|lease| lease.id));
        ids.sort_unstable();

        let listed = self.call(user, Method::UsageLeases, LeasesRequest::default()).await;
        let LeasesResponse { rows, .. } = listed.unwrap();
        assert_eq!(Vec::from_iter(rows.iter().map(|row| row.id)), ids);
        ids
    }

    fn committed(&self) -> u64 {
        self.0.server.status().committed
    }
}

fn all(result: &Result<(), Status>) -> [Result<(), Status>; 5] {
    std::array::from_fn(|_| result.clone())
}

#[tokio::test]
async fn a_lease_belongs_to_its_tenant_even_without_keys() {
    let test = Tenancy::start().await;
    for (user, id) in [("a", 1), ("a", 2), ("a-eu", 3), ("root", 4)] {
        test.grant(user, id).await.unwrap();
    }
    assert_eq!(test.listed_leases("a").await, [1, 2, 4]);
    assert_eq!(test.listed_leases("a-eu").await, [3, 4]);
    assert_eq!(test.listed_leases("root").await, [1, 2, 3, 4]);

    let committed = test.committed();
    assert_eq!(test.use_lease("a-eu", "/a-eu/k", 1).await, all(&Err(PermissionDenied.into())));
    assert_eq!(test.committed(), committed);

    test.add_user("rotated", "tenant-a").await;
    assert_eq!(test.use_lease("rotated", "/a/k", 1).await, all(&Ok(())));
    assert_eq!(test.use_lease("root", "/a/k", 2).await, all(&Ok(())));
    assert_eq!(test.use_lease("a", "/a/k", 4).await, all(&Ok(())), "it follows etcd's rules");
    test.0.server.stop().await;
}

#[tokio::test]
async fn a_tenant_renews_its_lease_after_root_has_attached_a_foreign_key() {
    let test = Tenancy::start().await;
    for (user, id) in [("a", 1), ("root", 2)] {
        test.grant(user, id).await.unwrap();
        test.put("root", &format!("/copy/{id}"), "", id).await.unwrap();
    }

    let renew = |id| test.call::<()>("a", Method::LeaseKeepAlive, LeaseKeepAliveRequest { id });
    assert_eq!([renew(1).await, renew(2).await], [Ok(()), Err(PermissionDenied.into())]);
    test.0.server.stop().await;
}

#[tokio::test]
async fn a_user_who_may_read_a_whole_tenant_can_only_inspect_its_leases() {
    let test = Tenancy::start().await;
    test.as_root(Method::RoleAdd, AuthRoleAddRequest { name: "readers".into() }).await;
    test.permit("readers", Type::Read, "/").await;
    test.add_user("reader", "readers").await;
    test.grant("a", 1).await.unwrap();

    let is_accepted = test.use_lease("reader", "/k", 1).await.map(|result| result.is_ok());
    assert_eq!(is_accepted, [true, false, false, false, false]);
    assert_eq!(test.listed_leases("reader").await, [1]);
    test.0.server.stop().await;
}

#[tokio::test]
async fn a_lease_that_a_neighbour_could_still_get_does_not_enter_the_log() {
    let test = Tenancy::start().await;
    let committed = test.committed();
    let [inspected, renewed, proposed @ ..] = test.use_lease("a", "/a/k", 1).await;
    assert_eq!([inspected, renewed], [Ok(()), Ok(())]);
    assert_eq!(proposed, [(); 3].map(|()| Err(LeaseNotFound.into())));
    assert_eq!(test.committed(), committed);
    test.0.server.stop().await;
}

#[tokio::test]
async fn a_later_tenant_with_the_same_name_or_lease_id_is_another_owner() {
    let test = Tenancy::start().await;
    test.grant("a", 1).await.unwrap();
    test.revoke("a", 1).await.unwrap();
    test.grant("a-eu", 1).await.unwrap();
    assert_eq!(test.revoke("a", 1).await, Err(PermissionDenied.into()));

    test.delete("root", &tenant::key("a-eu"), "").await.unwrap();
    test.describe("a-eu").await;
    assert_eq!(test.revoke("a", 1).await, Ok(()), "its tenant is unknown now");
    test.0.server.stop().await;
}

#[tokio::test]
async fn a_name_that_is_no_user_has_no_lease_calls() {
    let test = Tenancy::start().await;
    test.grant("root", 1).await.unwrap();
    let denied = Err(PermissionDenied.into());
    assert_eq!(test.use_lease("removed", "/a/k", 1).await, all(&denied));
    assert_eq!(test.grant("removed", 2).await, denied);
    assert_eq!(test.call("removed", Method::LeaseLeases, LeaseLeasesRequest {}).await, denied);
    assert_eq!(test.call("removed", Method::UsageLeases, LeasesRequest::default()).await, denied);
    test.0.server.stop().await;
}

#[tokio::test]
async fn a_freeze_rejects_the_revocation_of_a_lease_with_frozen_keys() {
    let test = Tenancy::start().await;
    for (user, id, key) in
        [("a", 1, "/a/frozen/k"), ("a", 2, "/a/other"), ("root", 3, "/a/frozen/l")]
    {
        test.grant(user, id).await.unwrap();
        test.put(user, key, "", id).await.unwrap();
    }
    test.put("a", "/a/first", "", 1).await.unwrap();
    test.put("root", "__quorate/frozen/move//a/frozen/", "secret", 0).await.unwrap();

    for user in ["a", "root"] {
        let error = test.revoke(user, 1).await.unwrap_err();
        assert_eq!(error.message, r#"the prefix "/a/frozen/" is frozen: secret"#);
    }
    assert_eq!(test.revoke("a-eu", 3).await, Err(PermissionDenied.into()));
    assert_eq!(test.revoke("a", 2).await, Ok(()));
    test.0.server.stop().await;
}

#[tokio::test]
async fn only_a_range_that_names_the_reserved_keys_deletes_tenants() {
    let test = Tenancy::start().await;
    for (key, range_end) in [("\0", "\0"), ("_", "`"), ("__quorate/", "\0")] {
        let error = test.delete("root", key, range_end).await.unwrap_err();
        assert_eq!(error.code, Code::FailedPrecondition, "{key:?}");
    }
    test.delete("root", "/", "0").await.unwrap();
    test.delete("root", "__quorate/", "__quorate0").await.unwrap();
    test.delete("root", "\0", "\0").await.unwrap();
    test.0.server.stop().await;
}

#[tokio::test]
async fn an_undo_of_a_prefix_without_its_slash_is_refused() {
    let test = Tenancy::start().await;
    let undo = |key: &'static str| {
        let range_end = client::prefix_end(key.as_bytes());
        UndoRequest { key: key.into(), range_end, revision: 1, ..<_>::default() }
    };
    let error = test.call::<()>("root", Method::ExploreUndo, undo("/a")).await.unwrap_err();
    assert_eq!(error.message, "this prefix includes several tenants: write /a/");
    let by_tenant = test.call::<()>("a-eu", Method::ExploreUndo, undo("/a")).await;
    assert_eq!(by_tenant, Err(PermissionDenied.into()));
    test.as_root(Method::ExploreUndo, undo("/a/")).await;
    test.0.server.stop().await;
}

#[tokio::test]
async fn the_conditions_in_one_write_of_a_tenant_are_limited() {
    let _limit = TENANT_SCAN_COST_MAX.set(15);
    let test = Tenancy::start().await;
    test.put("a", "/a/k", &"v".repeat(50_000), 0).await.unwrap();
    let txn = |conditions: usize, key: &'static str| {
        let (target, range_end) = (CompareTarget::Value.into(), "/a0".into());
        let compare = Compare { key: "/a/".into(), range_end, target, ..<_>::default() };
        let put = Op::RequestPut(PutRequest { key: key.into(), ..<_>::default() });
        let success = vec![RequestOp { request: Some(put) }];
        TxnRequest { compare: vec![compare; conditions], success, failure: Vec::new() }
    };

    assert_eq!(test.call("a", Method::Txn, txn(1, "/a/l")).await, Ok(()));
    let error = test.call::<()>("a", Method::Txn, txn(2, "/a/l")).await.unwrap_err();
    assert_eq!(limit_of(&error).as_deref(), Some("examined keys"));
    assert_eq!(test.call("root", Method::Txn, txn(2, "/a/l")).await, Ok(()));
    let by_neighbour = test.call::<()>("a-eu", Method::Txn, txn(2, "/a-eu/l")).await;
    assert_eq!(by_neighbour, Err(PermissionDenied.into()));

    let read = TxnRequest { success: Vec::new(), ..txn(100, "") };
    assert_eq!(test.call("a", Method::Txn, read).await, Ok(()), "a read delays no write");
    test.0.server.stop().await;
}

#[tokio::test]
async fn all_users_of_a_tenant_share_its_leases_and_watches() {
    let test = Tenancy::start().await;
    test.add_user("rotated", "tenant-a").await;
    test.put("root", "__quorate/limits/tenant/a", "leases=3 watches=2", 0).await.unwrap();

    test.grant("a", 1).await.unwrap();
    let results = join_all((2..10).map(|id| test.grant("rotated", id))).await;
    assert_eq!(results.iter().flatten().count(), 2);
    let error = test.grant("a", 10).await.unwrap_err();
    assert_eq!(limit_of(&error).as_deref(), Some("leases of tenant a"));
    test.grant("a-eu", 11).await.unwrap();
    test.revoke("a", 1).await.unwrap();
    test.grant("a", 10).await.unwrap();

    let (mut streams, mut are_refused) = (Vec::new(), Vec::new());
    for (user, key) in [("a", "/a/k"), ("rotated", "/a/k"), ("a", "/a/k"), ("a-eu", "/a-eu/k")] {
        let create = WatchCreateRequest { key: key.into(), ..<_>::default() };
        let request = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
        let requests = vec![request.encode_to_vec().into()];
        let mut stream = test.open::<WatchResponse>(user, Method::Watch, requests).await.unwrap();
        are_refused.push(stream.next().await.unwrap().unwrap().canceled);
        streams.push(stream);
    }
    assert_eq!(are_refused, [false, false, true, false]);

    let mut empty = test.open::<WatchResponse>("a", Method::Watch, Vec::new()).await.unwrap();
    assert_eq!(empty.next().await.unwrap().unwrap_err().message, TooManyRequests.text());
    test.0.server.stop().await;
}

#[tokio::test]
async fn a_tenant_has_limits_without_a_rule_and_sees_only_its_own() {
    let test = Tenancy::start().await;
    test.put("root", "__quorate/limits/tenant/a", "connections=0", 0).await.unwrap();
    let refused = test.put("a", "/a/k", "", 0).await.unwrap_err();
    assert_eq!(limit_of(&refused).as_deref(), Some("connections of tenant a"));

    let listed = test.call("a-eu", Method::RulesList, ()).await;
    let api::quoratepb::RulesResponse { rules, .. } = listed.unwrap();
    let [rule] = &rules[..] else { panic!("{rules:?}") };
    let names = Vec::from_iter(rule.limits.iter().map(|limit| &limit.name[..]));
    assert_eq!(
        (&rule.target[..], names),
        ("tenant a-eu", vec!["connections", "watches", "leases"])
    );
    test.0.server.stop().await;
}

#[tokio::test]
async fn a_large_request_without_a_put_counts_in_the_write_rate() {
    let test = Tenancy::start().await;
    test.put("root", "__quorate/limits/prefix//a/", "write-rate=0", 0).await.unwrap();
    test.delete("a", "/a/k", "").await.unwrap();
    let long_key = format!("/a/{}", "k".repeat(10_000));
    let error = test.delete("a", &long_key, "").await.unwrap_err();
    assert_eq!(limit_of(&error).as_deref(), Some("write-rate of prefix /a/"));
    test.0.server.stop().await;
}

#[tokio::test]
async fn a_change_of_roles_fails_no_write_of_another_user() {
    let test = Tenancy::start().await;
    for id in 1..=20 {
        test.grant("a", id).await.unwrap();
        test.put("a", &format!("/a/{id}"), "", id).await.unwrap();
    }
    let (revision, committed) = (test.0.server.revision(), test.committed());

    for id in 1..=20 {
        // The role is proposed first, and the others are identified before it is applied.
        let add_role = test.as_root(Method::RoleAdd, AuthRoleAddRequest { name: format!("r{id}") });
        let ((), put, revoked) =
            tokio::join!(add_role, test.put("a", "/a/k", "", 0), test.revoke("a", id));
        assert_eq!((put, revoked), (Ok(()), Ok(())));
    }
    assert_eq!(test.0.server.revision(), revision + 40, "each write has one effect");
    assert!(test.committed() > committed + 60, "no write was repeated");
    test.0.server.stop().await;
}
