//! The methods of the client API: their kinds, whether a learner serves them, and which users may
//! call them.
//!
//! `call/gate.rs` applies this table to all calls, and `services/dispatch.rs` maps each method to its function.

/// Defines [`Method`], and the table with the properties of the methods.
macro_rules! methods {
    ($($method:ident $name:literal $kind:ident $learners:ident $access:ident $load:ident;)*) => {
        /// A method of the client API.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum Method {
            $(#[doc = concat!("`", $name, "`")] $method,)*
        }

        /// The properties of all methods, indexed by `method as usize`.
        const METHODS: &[Row] = &[$(Row {
            method: Method::$method,
            name: $name,
            kind: Kind::$kind,
            learners: Learners::$learners,
            access: Access::$access,
            load: Load::$load,
        },)*];
    };
}

// The columns are the fields of `Row`: the variant of `Method`, the name, the `Kind`, whether a learner serves the
// method (`Learners`), the users that may call it (`Access`), and its `Load`.
//
// The order matters: the methods with fast calls are the first `FAST_METHODS` rows, and metrics always show the
// first `ALWAYS_SHOWN_METHODS` rows (`metrics/requests.rs`).
methods! {
    Put "etcdserverpb.KV/Put" Unary Reject CheckedLater CountedLater;
    Range "etcdserverpb.KV/Range" Unary ServeSerializable CheckedLater CountedLater;
    Txn "etcdserverpb.KV/Txn" Unary Reject CheckedLater CountedLater;
    DeleteRange "etcdserverpb.KV/DeleteRange" Unary Reject CheckedLater CountedLater;
    Watch "etcdserverpb.Watch/Watch" BothStream Reject CheckedLater CountedLater;
    LeaseKeepAlive "etcdserverpb.Lease/LeaseKeepAlive" BothStream Reject CheckedLater CountedLater;
    Compact "etcdserverpb.KV/Compact" Unary Reject Admin Write;
    RangeStream "etcdserverpb.KV/RangeStream" ServerStream Reject CheckedLater CountedLater;
    LeaseGrant "etcdserverpb.Lease/LeaseGrant" Unary Reject CheckedLater Write;
    LeaseRevoke "etcdserverpb.Lease/LeaseRevoke" Unary Reject CheckedLater Write;
    LeaseTimeToLive "etcdserverpb.Lease/LeaseTimeToLive" Unary Reject CheckedLater Read;
    LeaseLeases "etcdserverpb.Lease/LeaseLeases" Unary Reject CheckedLater Read;
    Status "etcdserverpb.Maintenance/Status" Unary Serve User Ignored;
    Alarm "etcdserverpb.Maintenance/Alarm" Unary Reject CheckedLater Ignored;
    Defragment "etcdserverpb.Maintenance/Defragment" Unary Reject Admin Store;
    Hash "etcdserverpb.Maintenance/Hash" Unary Reject Admin Store;
    HashKV "etcdserverpb.Maintenance/HashKV" Unary Reject Admin Store;
    MoveLeader "etcdserverpb.Maintenance/MoveLeader" Unary Reject Admin Write;
    Downgrade "etcdserverpb.Maintenance/Downgrade" Unary Reject Admin Write;
    Snapshot "etcdserverpb.Maintenance/Snapshot" ServerStream Serve Admin Store;
    MemberList "etcdserverpb.Cluster/MemberList" Unary Reject User Ignored;
    MemberAdd "etcdserverpb.Cluster/MemberAdd" Unary Reject Admin Write;
    MemberRemove "etcdserverpb.Cluster/MemberRemove" Unary Reject Admin Write;
    MemberUpdate "etcdserverpb.Cluster/MemberUpdate" Unary Reject Admin Write;
    MemberPromote "etcdserverpb.Cluster/MemberPromote" Unary Reject Admin Write;
    Authenticate "etcdserverpb.Auth/Authenticate" Unary Reject Anyone Write;
    AuthEnable "etcdserverpb.Auth/AuthEnable" Unary Reject CheckedLater Write;
    AuthDisable "etcdserverpb.Auth/AuthDisable" Unary Reject CheckedLater Write;
    AuthStatus "etcdserverpb.Auth/AuthStatus" Unary Reject Anyone Ignored;
    UserAdd "etcdserverpb.Auth/UserAdd" Unary Reject CheckedLater Write;
    UserGet "etcdserverpb.Auth/UserGet" Unary Reject CheckedLater Read;
    UserList "etcdserverpb.Auth/UserList" Unary Reject CheckedLater Read;
    UserDelete "etcdserverpb.Auth/UserDelete" Unary Reject CheckedLater Write;
    UserChangePassword "etcdserverpb.Auth/UserChangePassword" Unary Reject CheckedLater Write;
    UserGrantRole "etcdserverpb.Auth/UserGrantRole" Unary Reject CheckedLater Write;
    UserRevokeRole "etcdserverpb.Auth/UserRevokeRole" Unary Reject CheckedLater Write;
    RoleAdd "etcdserverpb.Auth/RoleAdd" Unary Reject CheckedLater Write;
    RoleGet "etcdserverpb.Auth/RoleGet" Unary Reject CheckedLater Read;
    RoleList "etcdserverpb.Auth/RoleList" Unary Reject CheckedLater Read;
    RoleDelete "etcdserverpb.Auth/RoleDelete" Unary Reject CheckedLater Write;
    RoleGrantPermission "etcdserverpb.Auth/RoleGrantPermission" Unary Reject CheckedLater Write;
    RoleRevokePermission "etcdserverpb.Auth/RoleRevokePermission" Unary Reject CheckedLater Write;
    HealthCheck "grpc.health.v1.Health/Check" Unary Reject Anyone Ignored;
    HealthList "grpc.health.v1.Health/List" Unary Reject Anyone Ignored;
    HealthWatch "grpc.health.v1.Health/Watch" ServerStream Reject Anyone Ignored;
    Lock "v3lockpb.Lock/Lock" Unary Reject CheckedLater CountedLater;
    Unlock "v3lockpb.Lock/Unlock" Unary Reject CheckedLater CountedLater;
    Campaign "v3electionpb.Election/Campaign" Unary Reject CheckedLater CountedLater;
    Proclaim "v3electionpb.Election/Proclaim" Unary Reject CheckedLater CountedLater;
    Leader "v3electionpb.Election/Leader" Unary Reject CheckedLater CountedLater;
    Observe "v3electionpb.Election/Observe" ServerStream Reject CheckedLater CountedLater;
    Resign "v3electionpb.Election/Resign" Unary Reject CheckedLater CountedLater;
    ExploreList "quoratepb.Explore/List" Unary Reject CheckedLater CountedLater;
    ExploreSearch "quoratepb.Explore/Search" ServerStream Reject CheckedLater CountedLater;
    ExploreHistory "quoratepb.Explore/History" Unary Reject CheckedLater CountedLater;
    ExploreUndo "quoratepb.Explore/Undo" Unary Reject CheckedLater CountedLater;
    UsageActivity "quoratepb.Usage/Activity" Unary Serve Admin Ignored;
    UsageStorage "quoratepb.Usage/Storage" Unary Serve User Ignored;
    UsageLeaseClients "quoratepb.Usage/LeaseClients" Unary Serve Admin Ignored;
    UsageLeases "quoratepb.Usage/Leases" Unary Reject CheckedLater Ignored;
    LimitsEffects "quoratepb.Limits/Effects" Unary Serve Admin Ignored;
    RulesList "quoratepb.Rules/List" Unary Serve User Ignored;
    RulesHold "quoratepb.Rules/Hold" Unary Reject Admin Ignored;
    RulesConfirm "quoratepb.Rules/Confirm" Unary Reject Admin Ignored;
    RevisionsRaise "quoratepb.Revisions/Raise" Unary Reject Admin Write;
    ExaminationCollect "quoratepb.Examination/Collect" Unary Serve Admin Ignored;
    DoctorFacts "quoratepb.Doctor/Facts" Unary Serve Admin Ignored;
    DoctorSeries "quoratepb.Doctor/Series" Unary Serve Admin Ignored;
    PastTimes "quoratepb.Past/Times" Unary Reject User Read;
    PastRestore "quoratepb.Past/Restore" Unary Reject CheckedLater CountedLater;
}

/// The number of methods that support fast calls (`fast_calls`). They are the first rows of the table, because each
/// connection has an array of this many counters, indexed by method (`metrics/connection_counts.rs`).
pub(crate) const FAST_METHODS: usize = 6;

/// The properties of a method.
struct Row {
    method: Method,
    /// Package, service and method: the path without the leading slash.
    name: &'static str,
    kind: Kind,
    learners: Learners,
    access: Access,
    load: Load,
}

/// The kind of a method: which sides send a stream of messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Unary,
    ServerStream,
    BothStream,
}

/// Whether a learner serves a method. Learners serve few methods, because their data can be old,
/// and clients should not depend on them (etcd `v3rpc/interceptor.go`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Learners {
    Reject,
    Serve,
    /// A learner serves only serializable requests.
    ServeSerializable,
}

/// The users that may call a method while authentication is enabled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Access {
    /// Everyone, without authentication.
    Anyone,
    /// Authenticated users.
    User,
    /// Users with the role root.
    Admin,
    /// Depends on the request, so `call/gate.rs` does not check the user. The permission is checked later, for example
    /// when the request is applied or when its keys are read.
    CheckedLater,
}

/// How a call counts in the usage statistics. A call without keys has the name of its method instead of a prefix.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Load {
    Read,
    Write,
    /// A read of the whole store.
    Store,
    /// The keys, watchers or renewals of the call are counted when they are known.
    CountedLater,
    /// The tools that show the statistics make these calls.
    Ignored,
}

impl Kind {
    /// Returns the name of the kind in metrics. Compat: these are etcd's names.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Unary => "unary",
            Self::ServerStream => "server_stream",
            Self::BothStream => "bidi_stream",
        }
    }
}

impl Method {
    /// Returns all methods, in the order of the table.
    pub(crate) fn all() -> impl Iterator<Item = Method> {
        METHODS.iter().map(|row| row.method)
    }

    /// Returns the index in the table.
    pub(crate) fn index(self) -> usize {
        self as usize
    }

    /// Returns the method with the path `/package.Service/Method`.
    #[must_use]
    pub fn of_path(path: &str) -> Option<Self> {
        Self::by_name(path.strip_prefix('/')?)
    }

    /// Returns the method with the name `package.Service/Method`.
    pub(crate) fn by_name(name: &str) -> Option<Self> {
        METHODS.iter().find(|row| row.name == name).map(|row| row.method)
    }

    /// Returns the method with this path, if it is one of the first `FAST_METHODS` methods.
    pub(crate) fn fast_of_path(path: &str) -> Option<Self> {
        let name = path.strip_prefix('/')?;
        METHODS[..FAST_METHODS].iter().find(|row| row.name == name).map(|row| row.method)
    }

    fn row(self) -> &'static Row {
        &METHODS[self.index()]
    }

    /// Returns `package.Service/Method`.
    #[must_use]
    pub fn name(self) -> &'static str {
        self.row().name
    }

    /// Returns the name without the service.
    pub(crate) fn short_name(self) -> &'static str {
        self.name().rsplit_once('/').map_or(self.name(), |(_, name)| name)
    }

    pub(crate) fn load(self) -> Load {
        self.row().load
    }

    /// Returns true if a service with this name exists.
    pub(crate) fn is_service(name: &str) -> bool {
        let is_in_service =
            |row: &Row| row.name.strip_prefix(name).is_some_and(|rest| rest.starts_with('/'));
        METHODS.iter().any(is_in_service)
    }

    pub(crate) fn kind(self) -> Kind {
        self.row().kind
    }

    /// Returns true if the client sends a stream of messages.
    #[must_use]
    pub fn has_request_stream(self) -> bool {
        self.kind() == Kind::BothStream
    }

    /// Returns true for a put, a range, a transaction and a deletion.
    pub(crate) fn is_key_request(self) -> bool {
        matches!(self, Self::Put | Self::Range | Self::Txn | Self::DeleteRange)
    }

    /// Returns true for locks and elections, which consist of other calls with their own records.
    pub(crate) fn has_inner_calls(self) -> bool {
        matches!(
            self,
            Self::Lock
                | Self::Unlock
                | Self::Campaign
                | Self::Proclaim
                | Self::Leader
                | Self::Observe
                | Self::Resign
        )
    }

    /// Returns true for the calls that keep a cluster and its leases alive, and that an operator needs. No rule limits them.
    pub(crate) fn is_upkeep(self) -> bool {
        self.load() == Load::Ignored
            || self.access() == Access::Admin
            || matches!(self, Self::LeaseKeepAlive | Self::LeaseRevoke | Self::Authenticate)
    }

    /// Returns true if the method has one request and one response.
    #[must_use]
    pub fn is_unary(self) -> bool {
        self.kind() == Kind::Unary
    }

    /// Returns the users that may call the method while authentication is enabled.
    pub(crate) fn access(self) -> Access {
        self.row().access
    }

    /// Returns true if a learner serves the method. `serializable` is true for a serializable range.
    #[must_use]
    pub fn is_served_by_learner(self, serializable: bool) -> bool {
        match self.row().learners {
            Learners::Reject => false,
            Learners::Serve => true,
            Learners::ServeSerializable => serializable,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn methods_are_found_by_their_paths() {
        for method in Method::all() {
            let path = format!("/{}", method.name());
            assert_eq!(Method::of_path(&path), Some(method));
            let is_fast = method.index() < FAST_METHODS;
            assert_eq!(Method::fast_of_path(&path), Some(method).filter(|_| is_fast));
            assert_eq!(Method::of_path(method.name()), None);
        }
        assert!(Method::is_service("etcdserverpb.KV") && !Method::is_service("etcdserverpb.K"));
    }

    /// The table must contain exactly the methods of the .proto files, with their kinds.
    #[test]
    fn each_method_of_the_proto_files_has_a_row() {
        let mut expected = Vec::new();
        for text in [
            include_str!("../../api/proto/rpc.proto"),
            include_str!("../../api/proto/lock.proto"),
            include_str!("../../api/proto/election.proto"),
            include_str!("../../api/proto/health.proto"),
            include_str!("../../api/proto/explore.proto"),
            include_str!("../../api/proto/usage.proto"),
            include_str!("../../api/proto/doctor.proto"),
            include_str!("../../api/proto/revisions.proto"),
        ] {
            let (mut package, mut service) = ("", "");
            for line in text.lines() {
                let words: Vec<&str> =
                    line.split([' ', '(', ';', '{']).filter(|word| !word.is_empty()).collect();
                match words[..] {
                    ["package", name, ..] => package = name,
                    ["service", name, ..] => service = name,
                    ["rpc", name, ..] => {
                        let kind = match words.iter().filter(|word| **word == "stream").count() {
                            0 => Kind::Unary,
                            1 => Kind::ServerStream,
                            _ => Kind::BothStream,
                        };
                        expected.push((format!("{package}.{service}/{name}"), kind.name()));
                    }
                    _ => {}
                }
            }
        }
        let mut served: Vec<_> =
            METHODS.iter().map(|row| (row.name.to_owned(), row.kind.name())).collect();
        served.sort();
        expected.sort();
        assert_eq!(served, expected);
    }

    /// The name of a variant must equal the end of its path once the slash is removed, as `HealthCheck` does for
    /// `grpc.health.v1.Health/Check`. This detects a row with the path of another method.
    #[test]
    fn methods_are_named_after_their_paths() {
        for method in Method::all() {
            let path = method.name().replace('/', "");
            assert!(path.ends_with(&format!("{method:?}")), "{method:?}: {path}");
        }
    }

    #[test]
    fn request_streams_match_the_kind() {
        for method in Method::all() {
            assert_eq!(method.has_request_stream(), method.kind().name() == "bidi_stream");
        }
    }
}
