//! Two independent types for metrics and logs:
//! - [`Op`] is the kind of a request, with the names that etcd uses for it.
//! - [`Operations`] is a set of counters for reads, puts and deletions of keys, as in etcd's metrics.

use api::etcdserverpb::InternalRaftRequest;

/// Defines [`Op`]. Each row has the name of a variant, and the field of `InternalRaftRequest` that contains the
/// request.
macro_rules! ops {
    ($($name:ident $field:ident,)*) => {
        /// The kind of a request.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        #[allow(missing_docs, reason = "each is named as its request")]
        pub enum Op {
            $($name,)*
            /// An unknown kind.
            Unknown,
        }

        impl Op {
            /// All kinds.
            pub const ALL: &[Op] = &[$(Op::$name,)* Op::Unknown];

            /// Returns the kind of a request.
            #[must_use]
            pub fn of(request: &InternalRaftRequest) -> Self {
                $(if request.$field.is_some() {
                    return Op::$name;
                })*
                Op::Unknown
            }

            /// Returns the name of the request's field, as in etcd's log lines about slow requests.
            #[must_use]
            pub fn field(self) -> &'static str {
                match self {
                    $(Op::$name => stringify!($field),)*
                    Op::Unknown => "unknown",
                }
            }

            /// Returns the name that metrics use for this kind, such as `DeleteRange`.
            #[must_use]
            pub fn name(self) -> &'static str {
                match self {
                    $(Op::$name => stringify!($name),)*
                    Op::Unknown => "unknown",
                }
            }
        }
    };
}

ops! {
    Put put,
    Txn txn,
    Range range,
    DeleteRange delete_range,
    Compaction compaction,
    LeaseGrant lease_grant,
    LeaseRevoke lease_revoke,
    LeaseCheckpoint lease_checkpoint,
    Alarm alarm,
    RevisionRaise revision_raise,
    Authenticate authenticate,
    AuthEnable auth_enable,
    AuthDisable auth_disable,
    AuthStatus auth_status,
    AuthUserAdd auth_user_add,
    AuthUserDelete auth_user_delete,
    AuthUserChangePassword auth_user_change_password,
    AuthUserGrantRole auth_user_grant_role,
    AuthUserGet auth_user_get,
    AuthUserRevokeRole auth_user_revoke_role,
    AuthRoleAdd auth_role_add,
    AuthRoleGrantPermission auth_role_grant_permission,
    AuthRoleGet auth_role_get,
    AuthRoleRevokePermission auth_role_revoke_permission,
    AuthRoleDelete auth_role_delete,
    AuthUserList auth_user_list,
    AuthRoleList auth_role_list,
    ClusterVersionSet cluster_version_set,
    ClusterMemberAttrSet cluster_member_attr_set,
    DowngradeInfoSet downgrade_info_set,
    DowngradeVersionTest downgrade_version_test,
}

/// Counts the operations on keys, as etcd does: a compare, a read of the previous value and a range each count as one
/// range.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[allow(missing_docs, reason = "each is named as what it counts")]
pub struct Operations {
    pub ranges: u64,
    pub puts: u64,
    pub deletes: u64,
    /// Transactions of the store with more than one operation. A put that also reads the previous value has two
    /// operations, so it counts as such a transaction.
    pub txns: u64,
    /// Total size of the keys and values of all puts, in bytes.
    pub put_bytes: u64,
}

impl Operations {
    /// Adds the operations of one transaction of the store.
    pub(crate) fn add_txn(&mut self, txn: Self) {
        self.ranges += txn.ranges;
        self.puts += txn.puts;
        self.deletes += txn.deletes;
        self.put_bytes += txn.put_bytes;
        self.txns += u64::from(txn.ranges + txn.puts + txn.deletes > 1);
    }

    /// Counts a put. `value_bytes` is the size of the stored value, which with `ignore_value` is the previous value and
    /// not the one in the request.
    pub(crate) fn count_put(&mut self, put: &api::etcdserverpb::PutRequest, value_bytes: usize) {
        self.puts += 1;
        self.put_bytes += (put.key.len() + value_bytes) as u64;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use api::etcdserverpb::{AlarmRequest, PutRequest};

    #[test]
    fn requests_are_named_after_their_field() {
        let request = InternalRaftRequest::default;
        let put = InternalRaftRequest { put: Some(PutRequest::default()), ..request() };
        let alarm = InternalRaftRequest { alarm: Some(AlarmRequest::default()), ..request() };
        let names = [put, alarm, request()].map(|request| {
            let kind = Op::of(&request);
            (kind.name(), kind.field())
        });
        assert_eq!(names, [("Put", "put"), ("Alarm", "alarm"), ("unknown", "unknown")]);
    }
}
