//! What a tenant may do with each method. A method that is in none of the lists fails the test.

use api::schema::{MESSAGES, METHODS, Message};

pub(super) struct Method {
    /// The service and the method, without the package.
    pub name: &'static str,
    pub path: &'static str,
    pub request: &'static Message,
    pub class: Class,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Class {
    /// A tenant can call it for its own keys and leases, and a removed tenant never.
    Data,
    /// A tenant can call it, and it concerns neither keys nor leases.
    Open,
    /// No call of a tenant succeeds.
    Refused,
}

const DATA: &str = "KV/Range KV/RangeStream KV/Put KV/DeleteRange KV/Txn Watch/Watch \
    Lease/LeaseGrant Lease/LeaseRevoke Lease/LeaseKeepAlive Lease/LeaseTimeToLive Lease/LeaseLeases \
    Lock/Lock Lock/Unlock Election/Campaign Election/Proclaim Election/Leader Election/Observe Election/Resign \
    Explore/List Explore/Search Explore/History Explore/Undo Past/Restore Usage/Storage Usage/Leases";

const OPEN: &str = "Maintenance/Status Maintenance/Alarm Cluster/MemberList Auth/AuthStatus Auth/UserGet Auth/RoleGet \
    Health/Check Health/List Health/Watch Rules/List Past/Times";

/// Logins fail, because the test sends no valid password.
const REFUSED: &str = "KV/Compact Maintenance/Defragment Maintenance/Hash Maintenance/HashKV Maintenance/MoveLeader \
    Maintenance/Downgrade Maintenance/Snapshot Cluster/MemberAdd Cluster/MemberRemove Cluster/MemberUpdate \
    Cluster/MemberPromote Auth/Authenticate Auth/AuthEnable Auth/AuthDisable Auth/UserAdd Auth/UserList Auth/UserDelete \
    Auth/UserChangePassword Auth/UserGrantRole Auth/UserRevokeRole Auth/RoleAdd Auth/RoleList Auth/RoleDelete \
    Auth/RoleGrantPermission Auth/RoleRevokePermission Usage/Activity Usage/LeaseClients Limits/Effects Rules/Hold \
    Rules/Confirm Revisions/Raise Examination/Collect Doctor/Facts Doctor/Series";

/// The methods that can succeed with a foreign key or lease, because they filter their results or ignore an argument.
const LENIENT: &str = "Explore/List Explore/Search Past/Restore Election/Resign";

const FINITE_STREAMS: &str =
    "KV/RangeStream Lease/LeaseKeepAlive Explore/Search Maintenance/Snapshot";

const ENDLESS_STREAMS: &str = "Watch/Watch Election/Observe Health/Watch";

fn has(list: &str, name: &str) -> bool {
    list.split(' ').any(|listed| listed == name)
}

impl Method {
    /// Returns all methods of the `.proto` files.
    pub(super) fn all() -> Vec<Method> {
        let classes = [(DATA, Class::Data), (OPEN, Class::Open), (REFUSED, Class::Refused)];
        let mut all = Vec::new();
        for method in METHODS {
            let (_package, name) = method.name.rsplit_once('.').expect("a method has a package");
            let Some((_, class)) = classes.iter().find(|(list, _)| has(list, name)) else {
                panic!("{name} needs a class: may a tenant call it?");
            };
            let path = format!("/{}", method.name).leak();
            all.push(Method { name, path, request: &MESSAGES[method.request], class: *class });
        }

        let listed: usize = classes.iter().map(|(list, _)| list.split(' ').count()).sum();
        assert_eq!(listed, all.len(), "a listed method does not exist");
        all
    }

    pub(super) fn rejects_foreign_arguments(&self) -> bool {
        self.class == Class::Data && !has(LENIENT, self.name)
    }

    pub(super) fn is_stream(&self) -> bool {
        has(FINITE_STREAMS, self.name) || self.is_endless()
    }

    pub(super) fn is_endless(&self) -> bool {
        has(ENDLESS_STREAMS, self.name)
    }
}
