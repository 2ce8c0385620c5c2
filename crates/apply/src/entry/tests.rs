//! Tests of `entry.rs`.

use super::*;
use crate::testing::machine;
use crate::v2_requests::tests::v2_request;
use api::authpb::{Permission, UserAddOptions};
use api::etcdserverpb::{
    AuthRoleAddRequest, AuthRoleDeleteRequest, AuthRoleGetRequest, AuthRoleGrantPermissionRequest,
    AuthRoleRevokePermissionRequest, AuthUserAddRequest, AuthUserChangePasswordRequest,
    AuthUserDeleteRequest, AuthUserGetRequest, AuthUserGrantRoleRequest, AuthUserRevokeRoleRequest,
    InternalAuthenticateRequest, PutRequest,
};
use api::membershippb::{ClusterVersionSetRequest, DowngradeInfoSetRequest};
use member::Member;
use raftpb::ConfChangeType;

/// Returns a request with a put inside `levels` nested transactions.
fn nested(levels: usize) -> InternalRaftRequest {
    let put = PutRequest { key: "k".into(), value: "v".into(), ..PutRequest::default() };
    let mut op = Request::RequestPut(put);
    for _ in 1..levels {
        op = Request::RequestTxn(txn(op));
    }
    InternalRaftRequest { id: 7, txn: Some(txn(op)), ..InternalRaftRequest::default() }
}

fn txn(op: Request) -> TxnRequest {
    TxnRequest { success: vec![RequestOp { request: Some(op) }], ..TxnRequest::default() }
}

fn entry(r#type: EntryType, data: Vec<u8>) -> Entry {
    Entry { r#type: Some(r#type.into()), data: Some(data.into()), ..Entry::default() }
}

#[test]
fn deeply_nested_transactions_are_applied() {
    for levels in [1, 49, 50, 51, 128, TXN_DEPTH_MAX] {
        let request = nested(levels);
        let data = request.encode_to_vec();
        assert_eq!(decode(&data.clone().into()).as_ref(), Ok(&request), "{levels} levels");
        assert_eq!(check_entry(&entry(EntryType::EntryNormal, data)), Ok(()));
        let mut machine = machine();
        assert!(machine.apply_request(&request).reply.is_ok(), "{levels} levels");
        assert_eq!(machine.mvcc().revision(), 2);
    }
    let data = nested(TXN_DEPTH_MAX + 1).encode_to_vec();
    assert_eq!(check_entry(&entry(EntryType::EntryNormal, data)), Err(EntryError::TooDeep));
}

#[test]
fn non_utf8_user_names_keep_their_bytes_when_encoded_and_stored() {
    // Field 1100 adds the user "J\xf6rg", and field 100 contains "\xe4" as the name of the
    // requesting user.
    let header = [&[0xa2, 0x06, 5, 0x08, 7, 0x12, 1][..], b"\xe4"].concat();
    let add = [&[0xe2, 0x44, 6, 0x0a, 4][..], b"J\xf6rg"].concat();
    let data = Bytes::from([header, add].concat());
    let request = decode(&data).unwrap();
    assert_eq!(request.header.as_ref().unwrap().username, "\u{10ffe4}");
    assert_eq!(request.auth_user_add.as_ref().unwrap().name, "J\u{10fff6}rg");
    let mut encoded: Vec<u8> = encode_request(&request).into();
    // The library writes the fields in the order of their numbers. Sorting the bytes makes the comparison
    // independent of that order.
    encoded.sort_unstable();
    assert_eq!(encoded, {
        let mut data = data.to_vec();
        data.sort_unstable();
        data
    });
    let mut machine = machine();
    let entry = machine.next_entry(data.into());
    assert!(machine.apply(&entry, |_| true).unwrap().unwrap().reply.is_ok());
    machine.commit(entry.index(), entry.term());
    let stored = machine.store.buckets().bucket(backend::Bucket::AuthUsers);
    assert_eq!(stored.keys().collect::<Vec<_>>(), [&b"J\xf6rg"[..]]);
}

#[test]
fn decoding_escapes_only_names_that_are_not_utf8() {
    // `data` contains field 1 with the id 7, two unknown fields with 8 and with 4 bytes, and field 1301. The last
    // one sets the attributes of member 1: the name "b\xfcro", and a client URL.
    let attributes = [&[0x0a, 4][..], b"b\xfcro", &[0x12, 3], b"u:1"].concat();
    let set = [&[0xaa, 0x51, 15, 0x08, 1, 0x12, 11][..], &attributes[..]].concat();
    let data = [&[0x08, 7, 0x79][..], &[1; 8], &[0x7d], &[2; 4], &set[..]].concat();
    let request = decode(&data.into()).unwrap();
    let set = request.cluster_member_attr_set.as_ref().unwrap();
    let attributes = set.member_attributes.as_ref().unwrap();
    assert_eq!((request.id, set.member_id), (7, 1));
    assert_eq!(
        (&*attributes.name, &*attributes.client_urls),
        ("b\u{10fffc}ro", &["u:1".to_owned()][..])
    );
    // Field 1104 grants the role "\xff" to the user "ann".
    let grant = [&[0x82, 0x45, 8, 0x0a, 3][..], b"ann", &[0x12, 1], b"\xff"].concat();
    let request = decode(&grant.clone().into()).unwrap();
    let names = request.auth_user_grant_role.as_ref().unwrap();
    assert_eq!((&*names.user, &*names.role), ("ann", "\u{10ffff}"));
    assert_eq!(encode_request(&request), grant);
}

#[test]
fn entries_that_no_member_can_apply_are_rejected() {
    let check = |data: &[u8]| check_entry(&entry(EntryType::EntryNormal, data.to_vec()));
    // Without a payload, an entry changes nothing.
    assert_eq!(check(b""), Ok(()));
    // Members that run etcd 3.5 still propose v2 requests.
    assert_eq!(check(&v2_request("PUT", "/1/key", "value")), Ok(()));
    assert!(matches!(check(b"not a message"), Err(EntryError::Decode(_))));
    // The id 7, and an empty field 1400, which stands for a request of a future version.
    assert_eq!(check(&[0x08, 0x07, 0xc2, 0x57, 0x00]), Err(EntryError::Unknown));
    for (ver, valid) in [("3.6.0", true), ("3.6", false), ("", false)] {
        let set = ClusterVersionSetRequest { ver: ver.to_owned() };
        let request = InternalRaftRequest { cluster_version_set: Some(set), ..nested(1) };
        assert_eq!(check(&request.encode_to_vec()).is_ok(), valid, "{ver:?}");
    }
    // Without `enabled`, the request cancels a downgrade and has no version.
    for (enabled, ver, valid) in [(true, "3.6.0", true), (true, "", false), (false, "", true)] {
        let set = DowngradeInfoSetRequest { enabled, ver: ver.to_owned() };
        let request = InternalRaftRequest { downgrade_info_set: Some(set), ..<_>::default() };
        assert_eq!(check(&request.encode_to_vec()).is_ok(), valid, "{enabled} {ver:?}");
    }
}

/// A name that is too long for bbolt cannot be proposed, but is applied if it is already committed. The exception
/// is a name above 65,535 bytes, the longest key of the store: that request fails, and the member continues.
#[test]
fn long_names_are_only_rejected_before_they_are_committed() {
    let requests = |length| {
        let name = "n".repeat(length);
        let options = Some(UserAddOptions { no_password: true });
        let add = AuthUserAddRequest { name: name.clone(), options, ..<_>::default() };
        let user = InternalRaftRequest { auth_user_add: Some(add), ..<_>::default() };
        let add = AuthRoleAddRequest { name };
        [user, InternalRaftRequest { auth_role_add: Some(add), ..<_>::default() }]
    };
    for (length, can_be_proposed, can_be_applied) in
        [(32_768, true, true), (32_769, false, true), (65_535, false, true), (65_536, false, false)]
    {
        for request in requests(length) {
            let entry = entry(EntryType::EntryNormal, request.encode_to_vec());
            let expected = if can_be_proposed { Ok(()) } else { Err(EntryError::LongName) };
            assert_eq!(check_entry(&entry), expected, "{length}");
            // A member of an earlier Quorate release can have applied the entry, and increased its auth revision.
            // This member must have the same result.
            let mut machine = machine();
            let reply = machine.apply_request(&request).reply;
            assert_eq!(reply.is_ok(), can_be_applied, "{length}: {reply:?}");
            let revision = auth::FIRST_REVISION + u64::from(can_be_applied);
            assert_eq!(machine.auth().revision(), revision, "{length}");
        }
    }
}

#[test]
fn malformed_or_unsupported_conf_changes_are_rejected() {
    let member = Member::new("a", vec!["http://h:1".to_owned()], "", None);
    let change = |kind: ConfChangeType, node_id, context: &str| ConfChange {
        r#type: Some(kind.into()),
        node_id: Some(node_id),
        context: Some(context.to_owned().into()),
        ..ConfChange::default()
    };
    let (add, remove) = (ConfChangeType::ConfChangeAddNode, ConfChangeType::ConfChangeRemoveNode);
    for (change, valid) in [
        (change(add, member.id, &member.to_json()), true),
        (change(add, member.id + 1, &member.to_json()), false),
        (change(add, member.id, "no JSON"), false),
        (change(remove, member.id, ""), true),
        // No change has the type 9.
        (ConfChange { r#type: Some(9), ..change(add, member.id, &member.to_json()) }, false),
    ] {
        let entry = entry(EntryType::EntryConfChange, change.encode_to_vec());
        assert_eq!(check_entry(&entry).is_ok(), valid, "{change:?}");
    }
    assert!(check_entry(&entry(EntryType::EntryConfChangeV2, Vec::new())).is_err());
}

#[test]
fn deep_transactions_keep_their_compares_and_both_branches() {
    let put = |key: &'static str| {
        Request::RequestPut(PutRequest { key: key.into(), ..PutRequest::default() })
    };
    let compare = vec![Compare { key: "c".into(), ..Compare::default() }];
    let mut op = put("inner");
    // 60 levels exceed the limit of the protobuf library, so `decode` uses its fallback.
    for _ in 0..60 {
        let failure = txn(put("other")).success;
        op = Request::RequestTxn(TxnRequest { compare: compare.clone(), failure, ..txn(op) });
    }
    let header = Some(RequestHeader { id: 9, ..RequestHeader::default() });
    let request = InternalRaftRequest { header, txn: Some(txn(op)), ..nested(1) };
    assert_eq!(decode(&request.encode_to_vec().into()), Ok(request));
}

#[test]
fn auth_requests_with_non_utf8_names_round_trip() {
    // The name consists of the byte 0xff, which is not valid UTF-8.
    let name = || "\u{10ffff}".to_owned();
    // `user` and `role` are copies of the closure, so all three return the same name.
    let (user, role) = (name, name);
    let empty = InternalRaftRequest::default;
    let perm = Some(Permission { key: "k".into(), ..Permission::default() });
    let requests = [
        InternalRaftRequest {
            authenticate: Some(InternalAuthenticateRequest { name: name(), ..<_>::default() }),
            ..empty()
        },
        InternalRaftRequest {
            auth_user_add: Some(AuthUserAddRequest { name: name(), ..<_>::default() }),
            ..empty()
        },
        InternalRaftRequest {
            auth_user_delete: Some(AuthUserDeleteRequest { name: name() }),
            ..empty()
        },
        InternalRaftRequest { auth_user_get: Some(AuthUserGetRequest { name: name() }), ..empty() },
        InternalRaftRequest {
            auth_user_change_password: Some(AuthUserChangePasswordRequest {
                name: name(),
                password: "pw".to_owned(),
                ..<_>::default()
            }),
            ..empty()
        },
        InternalRaftRequest {
            auth_user_grant_role: Some(AuthUserGrantRoleRequest { user: user(), role: role() }),
            ..empty()
        },
        InternalRaftRequest {
            auth_user_revoke_role: Some(AuthUserRevokeRoleRequest { name: name(), role: role() }),
            ..empty()
        },
        InternalRaftRequest { auth_role_add: Some(AuthRoleAddRequest { name: name() }), ..empty() },
        InternalRaftRequest {
            auth_role_delete: Some(AuthRoleDeleteRequest { role: role() }),
            ..empty()
        },
        InternalRaftRequest { auth_role_get: Some(AuthRoleGetRequest { role: role() }), ..empty() },
        InternalRaftRequest {
            auth_role_grant_permission: Some(AuthRoleGrantPermissionRequest { name: name(), perm }),
            ..empty()
        },
        InternalRaftRequest {
            auth_role_revoke_permission: Some(AuthRoleRevokePermissionRequest {
                role: role(),
                key: "k".into(),
                ..<_>::default()
            }),
            ..empty()
        },
    ];
    for request in requests {
        let encoded = encode_request(&request);
        // A name that was still escaped would start with 0xf4, the first byte of U+10FFFF in UTF-8.
        assert!(encoded.contains(&0xff) && !encoded.contains(&0xf4), "{request:?}");
        assert_eq!(decode(&encoded), Ok(request));
    }
}

#[test]
fn a_transaction_that_reads_many_values_is_not_quick() {
    let has_quick_puts = |count, prev_kv| {
        let mut txn = txn(Request::RequestPut(PutRequest { prev_kv, ..PutRequest::default() }));
        txn.success = vec![txn.success[0].clone(); count];
        is_quick(&encode_request(&InternalRaftRequest { txn: Some(txn), ..<_>::default() }))
    };
    assert!(has_quick_puts(1, true) && has_quick_puts(50, false));
    assert!(!has_quick_puts(50, true));
}
