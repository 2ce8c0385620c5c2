//! The URL paths of the JSON gateway, and the gRPC method that each path calls.

use api::schema::Method;

/// Each path without `/v3/`, with its gRPC method. Sorted by path, because `find` uses a binary search.
pub const ROUTES: &[(&str, &str)] = &[
    ("auth/authenticate", "etcdserverpb.Auth/Authenticate"),
    ("auth/disable", "etcdserverpb.Auth/AuthDisable"),
    ("auth/enable", "etcdserverpb.Auth/AuthEnable"),
    ("auth/role/add", "etcdserverpb.Auth/RoleAdd"),
    ("auth/role/delete", "etcdserverpb.Auth/RoleDelete"),
    ("auth/role/get", "etcdserverpb.Auth/RoleGet"),
    ("auth/role/grant", "etcdserverpb.Auth/RoleGrantPermission"),
    ("auth/role/list", "etcdserverpb.Auth/RoleList"),
    ("auth/role/revoke", "etcdserverpb.Auth/RoleRevokePermission"),
    ("auth/status", "etcdserverpb.Auth/AuthStatus"),
    ("auth/user/add", "etcdserverpb.Auth/UserAdd"),
    ("auth/user/changepw", "etcdserverpb.Auth/UserChangePassword"),
    ("auth/user/delete", "etcdserverpb.Auth/UserDelete"),
    ("auth/user/get", "etcdserverpb.Auth/UserGet"),
    ("auth/user/grant", "etcdserverpb.Auth/UserGrantRole"),
    ("auth/user/list", "etcdserverpb.Auth/UserList"),
    ("auth/user/revoke", "etcdserverpb.Auth/UserRevokeRole"),
    ("cluster/member/add", "etcdserverpb.Cluster/MemberAdd"),
    ("cluster/member/list", "etcdserverpb.Cluster/MemberList"),
    ("cluster/member/promote", "etcdserverpb.Cluster/MemberPromote"),
    ("cluster/member/remove", "etcdserverpb.Cluster/MemberRemove"),
    ("cluster/member/update", "etcdserverpb.Cluster/MemberUpdate"),
    ("doctor/collect", "quoratepb.Examination/Collect"),
    ("doctor/facts", "quoratepb.Doctor/Facts"),
    ("doctor/series", "quoratepb.Doctor/Series"),
    ("election/campaign", "v3electionpb.Election/Campaign"),
    ("election/leader", "v3electionpb.Election/Leader"),
    ("election/observe", "v3electionpb.Election/Observe"),
    ("election/proclaim", "v3electionpb.Election/Proclaim"),
    ("election/resign", "v3electionpb.Election/Resign"),
    ("explore/history", "quoratepb.Explore/History"),
    ("explore/list", "quoratepb.Explore/List"),
    ("explore/search", "quoratepb.Explore/Search"),
    ("explore/undo", "quoratepb.Explore/Undo"),
    ("kv/compaction", "etcdserverpb.KV/Compact"),
    ("kv/deleterange", "etcdserverpb.KV/DeleteRange"),
    ("kv/lease/leases", "etcdserverpb.Lease/LeaseLeases"),
    ("kv/lease/revoke", "etcdserverpb.Lease/LeaseRevoke"),
    ("kv/lease/timetolive", "etcdserverpb.Lease/LeaseTimeToLive"),
    ("kv/put", "etcdserverpb.KV/Put"),
    ("kv/range", "etcdserverpb.KV/Range"),
    ("kv/txn", "etcdserverpb.KV/Txn"),
    ("lease/grant", "etcdserverpb.Lease/LeaseGrant"),
    ("lease/keepalive", "etcdserverpb.Lease/LeaseKeepAlive"),
    ("lease/leases", "etcdserverpb.Lease/LeaseLeases"),
    ("lease/revoke", "etcdserverpb.Lease/LeaseRevoke"),
    ("lease/timetolive", "etcdserverpb.Lease/LeaseTimeToLive"),
    ("limits/confirm", "quoratepb.Rules/Confirm"),
    ("limits/effects", "quoratepb.Limits/Effects"),
    ("limits/hold", "quoratepb.Rules/Hold"),
    ("limits/list", "quoratepb.Rules/List"),
    ("lock/lock", "v3lockpb.Lock/Lock"),
    ("lock/unlock", "v3lockpb.Lock/Unlock"),
    ("maintenance/alarm", "etcdserverpb.Maintenance/Alarm"),
    ("maintenance/defragment", "etcdserverpb.Maintenance/Defragment"),
    ("maintenance/downgrade", "etcdserverpb.Maintenance/Downgrade"),
    ("maintenance/hash", "etcdserverpb.Maintenance/Hash"),
    ("maintenance/hashkv", "etcdserverpb.Maintenance/HashKV"),
    ("maintenance/snapshot", "etcdserverpb.Maintenance/Snapshot"),
    ("maintenance/status", "etcdserverpb.Maintenance/Status"),
    ("maintenance/transfer-leadership", "etcdserverpb.Maintenance/MoveLeader"),
    ("past/restore", "quoratepb.Past/Restore"),
    ("past/times", "quoratepb.Past/Times"),
    ("revisions/raise", "quoratepb.Revisions/Raise"),
    ("usage/activity", "quoratepb.Usage/Activity"),
    ("usage/lease-clients", "quoratepb.Usage/LeaseClients"),
    ("usage/leases", "quoratepb.Usage/Leases"),
    ("usage/storage", "quoratepb.Usage/Storage"),
    ("watch", "etcdserverpb.Watch/Watch"),
];

/// Returns the method for a path.
#[must_use]
pub fn find(path: &str) -> Option<&'static Method> {
    let path = path.strip_prefix("/v3/")?;
    let index = ROUTES.binary_search_by(|(route, _)| (*route).cmp(path)).ok()?;
    Method::by_name(ROUTES[index].1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_route_has_a_method() {
        for (path, name) in ROUTES {
            assert_eq!(
                find(&format!("/v3/{path}")).map(|method| method.name),
                Some(*name),
                "{path}"
            );
        }
        assert!(find("/v3/kv").is_none());
    }

    #[test]
    fn each_method_has_a_route() {
        // etcd's gateway has no routes for these methods.
        let methods_without_route = ["etcdserverpb.KV/RangeStream", "grpc.health.v1.Health/"];
        for method in api::schema::METHODS {
            let has_route = ROUTES.iter().any(|(_, name)| *name == method.name);
            let is_excluded =
                methods_without_route.iter().any(|name| method.name.starts_with(name));
            assert_ne!(has_route, is_excluded, "{}", method.name);
        }
    }
}
