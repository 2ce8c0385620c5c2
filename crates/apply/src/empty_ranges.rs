//! Follows the releases of etcd that accept a permission for an empty range.
//!
//! Early patch releases of 3.4 and 3.5 accept it, and later ones reject it (etcd#15619). The entry does not show which
//! have applied it. The permission grants nothing, but raises the auth revision, and members with different revisions
//! reject each other's writes. So the rejected entry is kept until a request shows a higher revision than this member has.

use crate::machine::StateMachine;
use api::etcdserverpb::InternalRaftRequest;
use backend::Bucket;
use prost::Message as _;
use std::sync::Arc;

/// Key in the bucket `meta` for the kept requests, each with its length.
const KEPT_REQUESTS: &[u8] = b"quorate_empty_ranges";

impl StateMachine {
    /// Keeps the rejected grant of an empty range, and the rejected revocations that follow one.
    pub(crate) fn keep_if_older_etcd_accepts(
        &mut self,
        request: &InternalRaftRequest,
        error: api::Error,
    ) {
        let kept = self.store.buckets().get(Bucket::Meta, KEPT_REQUESTS);
        let may_be_accepted = match error {
            api::Error::InvalidAuthMgmt => request.auth_role_grant_permission.is_some(),
            api::Error::PermissionNotGranted => kept.is_some(),
            _ => false,
        };
        // Only clusters before 3.6 lack a storage version.
        if may_be_accepted && self.cluster.storage_version().is_none() {
            let mut kept = kept.map(|kept| kept.to_vec()).unwrap_or_default();
            kept.extend(request.encode_length_delimited_to_vec());
            self.store.set(Bucket::Meta, KEPT_REQUESTS, &kept);
        }
    }

    /// Applies the kept requests, because another member has this higher auth revision.
    #[cold]
    pub(crate) fn accept_empty_ranges(&mut self, revision: u64) {
        let Some(kept) = self.store.buckets().get(Bucket::Meta, KEPT_REQUESTS) else { return };
        let mut kept = &kept[..];
        let requests = Vec::from_iter(std::iter::from_fn(|| {
            InternalRaftRequest::decode_length_delimited(&mut kept).ok()
        }));
        if revision - self.auth.revision() > requests.len() as u64 {
            // They do not explain it. A signed token can be from before a restore.
            return;
        }
        self.recent_states.forget();
        self.store.delete(Bucket::Meta, KEPT_REQUESTS);
        let auth = Arc::make_mut(&mut self.auth);
        // A role may have been deleted since.
        for request in requests {
            if let Some(grant) = request.auth_role_grant_permission {
                let _ = auth.grant_any_range(
                    &mut self.store,
                    &grant.name,
                    &grant.perm.unwrap_or_default(),
                );
            } else if let Some(revoke) = request.auth_role_revoke_permission {
                let _ = auth.role_revoke_permission(&mut self.store, &revoke);
            }
        }
        while auth.revision() < revision {
            auth.increase_revision(&mut self.store);
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::testing::machine;
    use api::authpb::Permission;
    use api::etcdserverpb::{self as pb, InternalRaftRequest};

    #[test]
    fn an_empty_range_is_granted_once_another_member_shows_that_it_has_accepted_it() {
        for (version, lead, granted) in
            [("3.5.0", 1, 1), ("3.5.0", 0, 0), ("3.5.0", 9, 0), ("3.6.0", 1, 0)]
        {
            let mut machine = machine();
            machine.set_cluster_version(member::Version::parse(version).unwrap()).unwrap();
            let auth_role_add = Some(pb::AuthRoleAddRequest { name: "r".into() });
            machine.apply_request(&InternalRaftRequest { auth_role_add, ..<_>::default() });
            let perm = Some(Permission { key: "b".into(), range_end: "a".into(), perm_type: 0 });
            let grant = Some(pb::AuthRoleGrantPermissionRequest { name: "r".into(), perm });
            let grant = InternalRaftRequest { auth_role_grant_permission: grant, ..<_>::default() };
            assert_eq!(machine.apply_request(&grant).reply, Err(api::Error::InvalidAuthMgmt));

            let revision = machine.auth().revision();
            let header =
                Some(pb::RequestHeader { auth_revision: revision + lead, ..<_>::default() });
            machine.apply_request(&InternalRaftRequest {
                header,
                alarm: Some(<_>::default()),
                ..<_>::default()
            });
            assert_eq!(machine.auth().revision(), revision + granted, "{version} {lead}");
            assert_eq!(machine.auth().role("r").unwrap().key_permission.len() as u64, granted);
        }
    }

    #[test]
    fn a_kept_request_is_applied_only_once() {
        let mut machine = machine();
        machine.set_cluster_version(member::Version::parse("3.5.0").unwrap()).unwrap();
        let auth_role_add = Some(pb::AuthRoleAddRequest { name: "r".into() });
        machine.apply_request(&InternalRaftRequest { auth_role_add, ..<_>::default() });
        for key in ["b", "c"] {
            let perm = Some(Permission { key: key.into(), range_end: "a".into(), perm_type: 0 });
            let grant = Some(pb::AuthRoleGrantPermissionRequest { name: "r".into(), perm });
            machine.apply_request(&InternalRaftRequest {
                auth_role_grant_permission: grant,
                ..<_>::default()
            });
            let auth_revision = machine.auth().revision() + 1;
            let header = Some(pb::RequestHeader { auth_revision, ..<_>::default() });
            machine.apply_request(&InternalRaftRequest {
                header,
                alarm: Some(<_>::default()),
                ..<_>::default()
            });
            assert_eq!(machine.auth().revision(), auth_revision, "{key}");
        }
    }
}
