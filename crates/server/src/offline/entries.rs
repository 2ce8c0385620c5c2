//! Determines which releases of etcd can apply an entry of the log. A member crashes at an entry that is too new for
//! its release, or misinterprets it. So the entries are checked before an export to etcd's format, and before
//! `quorateutl migrate`.
//!
//! Source: the options `etcd_version_field` in `api/etcdserverpb/raft_internal.proto` and
//! `rpc.proto`.

use api::etcdserverpb::InternalRaftRequest;
use member::Version;
use prost::Message as _;
use raftpb::{Entry, EntryType};

const V3_5: Version = Version { major: 3, minor: 5, patch: 0 };
const V3_6: Version = Version { major: 3, minor: 6, patch: 0 };

/// Returns the reason why servers of `release` cannot apply an entry, if there is one.
pub(super) fn incompatibility_with(release: Version, entry: &Entry) -> Option<String> {
    if entry.r#type() != EntryType::EntryNormal || entry.data().is_empty() {
        return None;
    }
    let Ok(request) = InternalRaftRequest::decode(entry.data()) else {
        // Data that cannot be decoded is assumed to be a request of the v2 API, which only releases before 3.6 can
        // apply.
        let has_old_api = release < V3_6;
        return (!has_old_api).then(|| "a request of etcd's old API (v2)".to_owned());
    };
    if request.revision_raise.is_some() {
        return Some("it raises the revision".to_owned());
    }
    if let Some(set) = &request.cluster_version_set
        && Version::parse(&set.ver).is_ok_and(|version| version > release)
    {
        return Some(format!("it sets the cluster's version to {}", set.ver));
    }
    let unknown = versioned_fields(&request).into_iter().find(|(since, _)| *since > release);
    unknown.map(|(since, field)| {
        format!("it has the field {field}, added in etcd {}.{}", since.major, since.minor)
    })
}

/// Returns the minimum release that an entry requires: the oldest one that knows all its fields, according to the rules
/// of etcd's tools. Returns `None` if etcd 3.4 already knows them, or if the entry contains no `InternalRaftRequest`.
#[must_use]
pub fn first_release(entry: &Entry) -> Option<Version> {
    let is_normal = entry.r#type() == EntryType::EntryNormal;
    let request = InternalRaftRequest::decode(entry.data()).ok().filter(|_| is_normal)?;
    // The field `downgrade_version_test` exists for tests of etcd's tools. Its `ver` is the required release.
    let test = request.downgrade_version_test.as_ref();
    let release_in_test = test.and_then(|test| Version::parse(&test.ver).ok());
    versioned_fields(&request).into_iter().map(|(since, _)| since).chain(release_in_test).max()
}

/// Returns the fields that are set in a request and that were added after etcd 3.4, each with the release that added
/// it.
fn versioned_fields(request: &InternalRaftRequest) -> Vec<(Version, &'static str)> {
    let adds_hashed = |add: &api::etcdserverpb::AuthUserAddRequest| !add.hashed_password.is_empty();
    let changes_hashed = |change: &api::etcdserverpb::AuthUserChangePasswordRequest| {
        !change.hashed_password.is_empty()
    };
    let fields = [
        (V3_5, request.cluster_version_set.is_some(), "cluster_version_set"),
        (V3_5, request.cluster_member_attr_set.is_some(), "cluster_member_attr_set"),
        (V3_5, request.downgrade_info_set.is_some(), "downgrade_info_set"),
        (V3_5, request.auth_status.is_some(), "auth_status"),
        (
            V3_5,
            request.auth_user_add.as_ref().is_some_and(adds_hashed),
            "auth_user_add.hashedPassword",
        ),
        (
            V3_5,
            request.auth_user_change_password.as_ref().is_some_and(changes_hashed),
            "auth_user_change_password.hashedPassword",
        ),
        (V3_6, request.downgrade_version_test.is_some(), "downgrade_version_test"),
    ];
    let used = fields.into_iter().filter(|(_, is_used, _)| *is_used);
    used.map(|(since, _, field)| (since, field)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use api::etcdserverpb::{
        AuthStatusRequest, AuthUserAddRequest, AuthUserChangePasswordRequest,
        DowngradeVersionTestRequest, PutRequest,
    };
    use api::membershippb::ClusterVersionSetRequest;

    fn entry(request: &InternalRaftRequest) -> Entry {
        Entry { data: Some(request.encode_to_vec().into()), ..Entry::default() }
    }

    fn release(minor: u64) -> Version {
        Version { major: 3, minor, patch: 0 }
    }

    #[test]
    fn an_entry_is_unknown_to_releases_older_than_its_fields() {
        let put = InternalRaftRequest { put: Some(PutRequest::default()), ..Default::default() };
        assert_eq!(incompatibility_with(release(4), &entry(&put)), None);
        assert_eq!(incompatibility_with(release(4), &Entry::default()), None);
        let add = AuthUserAddRequest { hashed_password: "x".to_owned(), ..Default::default() };
        let add = InternalRaftRequest { auth_user_add: Some(add), ..Default::default() };
        let reason = incompatibility_with(release(4), &entry(&add)).unwrap();
        assert!(reason.contains("auth_user_add.hashedPassword, added in etcd 3.5"), "{reason}");
        assert_eq!(incompatibility_with(release(5), &entry(&add)), None);
        let status = InternalRaftRequest {
            auth_status: Some(AuthStatusRequest {}),
            ..InternalRaftRequest::default()
        };
        let reason = incompatibility_with(release(4), &entry(&status)).unwrap();
        assert!(reason.contains("auth_status, added in etcd 3.5"), "{reason}");
        assert_eq!(incompatibility_with(release(5), &entry(&status)), None);
    }

    #[test]
    fn a_cluster_version_entry_is_unknown_to_older_releases() {
        let set = ClusterVersionSetRequest { ver: "3.6.0".to_owned() };
        let set = InternalRaftRequest { cluster_version_set: Some(set), ..Default::default() };
        assert!(incompatibility_with(release(5), &entry(&set)).unwrap().contains("3.6.0"));
        assert_eq!(incompatibility_with(release(6), &entry(&set)), None);
    }

    #[test]
    fn an_entry_requires_the_release_of_its_newest_field() {
        let first = |request: &InternalRaftRequest| first_release(&entry(request));
        let empty = InternalRaftRequest::default;
        assert_eq!(
            first(&InternalRaftRequest { put: Some(PutRequest::default()), ..empty() }),
            None
        );
        let change =
            AuthUserChangePasswordRequest { hashed_password: "x".into(), ..<_>::default() };
        let mut request =
            InternalRaftRequest { auth_user_change_password: Some(change), ..empty() };
        assert_eq!(first(&request), Some(release(5)));
        let test = DowngradeVersionTestRequest { ver: "3.6.0".to_owned() };
        request.downgrade_version_test = Some(test);
        assert_eq!(first(&request), Some(release(6)));
        // Such an entry can require any release, even one that does not exist yet.
        let test = DowngradeVersionTestRequest { ver: "3.9.0".to_owned() };
        request.downgrade_version_test = Some(test);
        assert_eq!(first(&request), Some(release(9)));
        let change = Entry { r#type: Some(EntryType::EntryConfChange.into()), ..entry(&request) };
        assert_eq!(first_release(&change), None);
        assert_eq!(incompatibility_with(release(4), &change), None);
    }

    #[test]
    fn v2_requests_are_known_to_etcd_3_5_but_not_to_3_6() {
        // A v2 request with the method `PUT` and the path `/0/x`, as etcd 3.5 encodes it.
        let old = Entry { data: Some(b"\x12\x03PUT\x1a\x04/0/x"[..].into()), ..Entry::default() };
        assert_eq!(incompatibility_with(release(5), &old), None);
        assert!(incompatibility_with(release(6), &old).unwrap().contains("v2"));
    }
}
