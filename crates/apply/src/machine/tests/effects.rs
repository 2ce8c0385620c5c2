//! Tests of the results and events that applied entries produce for clients, for raft, and for the other stages of a
//! member.

use super::*;
use api::authpb::UserAddOptions;
use api::etcdserverpb::{
    AlarmRequest, AlarmType, AuthEnableRequest, AuthUserAddRequest, AuthUserChangePasswordRequest,
    AuthUserDeleteRequest, AuthUserGrantRoleRequest, DeleteRangeRequest,
    InternalAuthenticateRequest, LeaseCheckpoint, LeaseCheckpointRequest, LeaseRevokeRequest,
    RequestHeader,
};
use member::{Member, Rejected};

fn grant(id: i64, ttl: i64) -> InternalRaftRequest {
    request(|request| request.lease_grant = Some(LeaseGrantRequest { id, ttl }))
}

fn revoke(id: i64) -> InternalRaftRequest {
    request(|request| request.lease_revoke = Some(LeaseRevokeRequest { id }))
}

/// Returns a put of `key`. The lease 0 means none.
fn put_with_lease(key: &'static str, lease: i64) -> InternalRaftRequest {
    request(|request| request.put = Some(PutRequest { lease, ..put(key) }))
}

fn apply_all(machine: &mut StateMachine, requests: impl IntoIterator<Item = InternalRaftRequest>) {
    for request in requests {
        let reply = machine.apply_request(&request).reply;
        assert!(reply.is_ok(), "{request:?}: {reply:?}");
    }
}

/// Returns the keys that have changed since the changes were last taken.
fn changed_keys(machine: &mut StateMachine) -> Vec<Bytes> {
    machine
        .take_changes()
        .iter()
        .flat_map(|changes| &changes.list)
        .map(|change| change.key.clone())
        .collect()
}

#[test]
fn a_revocation_deletes_only_the_keys_whose_last_put_had_the_lease() {
    let mut machine = machine();
    // The key "renewed" is put again with `ignore_lease`, so it keeps its lease. No lease is renewed.
    let keys = ["detached", "moved", "kept", "deleted", "renewed"];
    apply_all(&mut machine, [grant(1, 60), grant(2, 60)]);
    apply_all(&mut machine, keys.map(|key| put_with_lease(key, 1)));
    let delete = DeleteRangeRequest { key: "deleted".into(), ..DeleteRangeRequest::default() };
    let keep_lease = PutRequest { ignore_lease: true, ..put("renewed") };
    apply_all(
        &mut machine,
        [
            put_with_lease("detached", 0),
            put_with_lease("moved", 2),
            request(|request| request.delete_range = Some(delete)),
            request(|request| request.put = Some(keep_lease)),
        ],
    );
    machine.take_changes();
    apply_all(&mut machine, [revoke(1)]);
    assert_eq!(changed_keys(&mut machine), ["kept", "renewed"]);
    apply_all(&mut machine, [revoke(2)]);
    assert_eq!(changed_keys(&mut machine), ["moved"]);
}

/// The timers that expire leases are outside the state machine, and depend on its `LeaseEvent`s. A grant reports the
/// TTL after it was raised to the minimum, and a failed revocation reports nothing.
#[test]
fn grants_checkpoints_and_revocations_emit_lease_events() {
    let mut machine = machine();
    machine.settings.min_lease_ttl = 5;
    let checkpoints =
        [(1, 30), (7, 0)].map(|(id, remaining_ttl)| LeaseCheckpoint { id, remaining_ttl });
    let checkpoint = LeaseCheckpointRequest { checkpoints: checkpoints.into() };
    // No key is attached to any of these leases.
    apply_all(
        &mut machine,
        [
            grant(1, 60),
            grant(2, 1),
            request(|request| request.lease_checkpoint = Some(checkpoint)),
            revoke(1),
        ],
    );
    assert!(machine.apply_request(&revoke(1)).reply.is_err());
    let granted = |id, ttl| LeaseEvent::Granted(lease::Lease { id, ttl, remaining_ttl: 0 });
    assert_eq!(
        machine.take_lease_events(),
        [
            granted(1, 60),
            granted(2, 5),
            LeaseEvent::Checkpointed { id: 1, remaining: 30 },
            LeaseEvent::Checkpointed { id: 7, remaining: 0 },
            LeaseEvent::Revoked { id: 1 },
        ]
    );
    assert_eq!(machine.take_lease_events(), []);
}

/// A checkpoint records the remaining seconds of a lease. It always takes effect in memory, but is stored only with
/// `persist_checkpoints`, and not below cluster version 3.6. A checkpoint of 0 always removes the stored one.
#[test]
fn checkpoints_are_stored_from_cluster_version_3_6_on_and_a_zero_removes_them() {
    let stored = |machine: &StateMachine| {
        let (lessor, _) =
            Lessor::load(machine.store.buckets(), 1, []).expect("the stored leases are valid");
        lessor.get(1).expect("lease 1 exists").remaining_ttl
    };
    for (version, persist, expected) in
        [("3.5.0", true, 0), ("3.6.0", true, 40), ("3.7.0", true, 40), ("3.6.0", false, 0)]
    {
        let mut machine = machine();
        machine.settings.persist_checkpoints = persist;
        let checkpoint = |remaining_ttl| {
            let checkpoints = vec![LeaseCheckpoint { id: 1, remaining_ttl }];
            request(|request| {
                request.lease_checkpoint = Some(LeaseCheckpointRequest { checkpoints })
            })
        };
        let set_version = Some(ClusterVersionSetRequest { ver: version.to_owned() });
        apply_all(
            &mut machine,
            [
                request(|request| request.cluster_version_set = set_version),
                grant(1, 60),
                checkpoint(40),
            ],
        );
        assert_eq!(stored(&machine), expected, "{version} {persist}");
        assert_eq!(machine.lessor().get(1).expect("lease 1 exists").remaining_ttl, 40);
        // An earlier setting or version can have stored the checkpoint.
        machine.lessor.checkpoint(&mut machine.store, 1, 40, true);
        apply_all(&mut machine, [checkpoint(0)]);
        assert_eq!(stored(&machine), 0, "{version} {persist}");
    }
}

#[test]
fn a_rejected_member_is_not_passed_to_raft() {
    let mut machine = machine();
    let member = |id, url: &str| Member { id, ..Member::new("", vec![url.to_owned()], "", None) };
    let first = machine.try_add_member(&member(1, "http://h:1"));
    assert!(first.change.is_some() && first.rejected.is_none());
    let before = machine.store.buckets().get(Bucket::Meta, b"confState").cloned();
    let second = machine.try_add_member(&member(2, "http://h:1"));
    assert_eq!((second.rejected, second.change), (Some(Rejected::PeerUrlExists), None));
    assert_eq!(machine.cluster().members().len(), 1);
    assert_eq!(machine.store.buckets().get(Bucket::Meta, b"confState").cloned(), before);
    let third = machine.try_add_member(&member(3, "http://h:2"));
    assert!(third.change.is_some());
    assert_ne!(machine.store.buckets().get(Bucket::Meta, b"confState").cloned(), before);
}

/// The stored `confState` must be current, because an exported database contains it.
#[test]
fn the_stored_raft_configuration_includes_the_last_change() {
    let mut machine = machine();
    for (id, voters) in [(1, "[1]"), (2, "[1,2]")] {
        let urls = vec![format!("http://h:{id}")];
        machine.add_member(&Member { id, ..Member::new("", urls, "", None) });
        let stored =
            machine.store.buckets().get(Bucket::Meta, b"confState").expect("confState is stored");
        let stored = String::from_utf8_lossy(stored);
        assert!(stored.starts_with(&format!("{{\"voters\":{voters},")), "{stored}");
    }
}

fn add_user(name: &str) -> AuthUserAddRequest {
    let options = Some(UserAddOptions { no_password: false });
    let hashed_password = "aGFzaA==".to_owned();
    AuthUserAddRequest { name: name.to_owned(), hashed_password, options, ..<_>::default() }
}

/// Returns the requests that add the users root and ann, and enable authentication.
fn enable_auth() -> [InternalRaftRequest; 4] {
    let root = || "root".to_owned();
    [
        request(|request| request.auth_user_add = Some(add_user("root"))),
        request(|request| request.auth_user_add = Some(add_user("ann"))),
        request(|request| {
            request.auth_user_grant_role =
                Some(AuthUserGrantRoleRequest { user: root(), role: root() })
        }),
        request(|request| request.auth_enable = Some(AuthEnableRequest {})),
    ]
}

#[test]
fn tokens_are_assigned_and_revoked_by_entries() {
    let mut machine = machine();
    apply_all(&mut machine, enable_auth());
    assert_eq!(machine.take_token_events(), []);
    let name = || "ann".to_owned();
    let login = |name: &str, simple_token: &str| {
        let (name, simple_token) = (name.to_owned(), simple_token.to_owned());
        let login = InternalAuthenticateRequest { name, simple_token, ..<_>::default() };
        request(|request| request.authenticate = Some(login))
    };
    let header = |machine: &StateMachine| {
        let (username, auth_revision) = ("root".to_owned(), machine.auth().revision());
        Some(RequestHeader { id: 7, username, auth_revision })
    };
    let change = AuthUserChangePasswordRequest { name: name(), ..<_>::default() };
    let delete = AuthUserDeleteRequest { name: name() };
    let revoked = || vec![TokenEvent::Revoked { username: name() }];
    // A simple token consists of the random text in `simple_token`, a dot, and the index of the entry before the login.
    // That index is 4, because `enable_auth` has four entries.
    let assigned = TokenEvent::Assigned { username: name(), token: "random.4".to_owned() };
    for (request, is_applied, expected) in [
        (login("ann", "random"), true, vec![assigned]),
        // A member that issues JWTs leaves `simple_token` empty, and the state machine assigns no token.
        (login("ann", ""), true, vec![]),
        (login("eve", "random"), false, vec![]),
        (request(|request| request.auth_user_change_password = Some(change)), true, revoked()),
        (request(|request| request.auth_user_delete = Some(delete.clone())), true, revoked()),
        (request(|request| request.auth_user_delete = Some(delete)), false, vec![]),
        (
            request(|request| request.auth_disable = Some(AuthDisableRequest {})),
            true,
            vec![TokenEvent::AllRevoked],
        ),
    ] {
        let request = InternalRaftRequest { header: header(&machine), ..request };
        let applied = machine.apply_request(&request).reply;
        assert_eq!(applied.is_ok(), is_applied, "{request:?}: {applied:?}");
        assert_eq!(machine.take_token_events(), expected, "{request:?}");
    }
}

#[test]
fn installing_a_snapshot_replaces_users_and_alarms() {
    let disk = Arc::new(MemFs::new());
    let RestoredMachine { machine: mut leader, mut flusher, .. } =
        StateMachine::restore(open(&disk), SETTINGS).expect("an empty store is valid");
    apply_all(&mut leader, enable_auth());
    flusher.step(Duration::ZERO, u64::MAX).expect("the disk works");
    flusher.sync().expect("the disk works");
    drop((leader, flusher));

    let mut follower = machine();
    let alarm = |kind: AlarmType| {
        // The action 1 activates the alarm.
        let (action, alarm) = (1, kind.into());
        request(|request| request.alarm = Some(AlarmRequest { action, member_id: 1, alarm }))
    };
    apply_all(&mut follower, [alarm(AlarmType::Nospace)]);
    let mut published = None;
    let publish = |auth: &Arc<AuthStore>| published = Some(auth.revision());
    follower.replace_and_publish_auth(open(&disk), publish).expect("the store is valid");
    assert_eq!((published, follower.auth().revision()), (Some(4), 4));
    assert!(follower.auth().is_enabled() && !follower.alarms().is_active(AlarmType::Nospace));
    // The put succeeds only if the user exists and the alarm is gone.
    let header = RequestHeader { id: 7, username: "root".to_owned(), auth_revision: 4 };
    apply_all(
        &mut follower,
        [InternalRaftRequest { header: Some(header), ..put_with_lease("a", 0) }],
    );
}

#[test]
fn an_alarm_of_one_member_remains_when_that_of_another_is_deactivated() {
    let mut machine = machine();
    let alarm = |action, member_id| {
        let alarm = AlarmType::Nospace.into();
        request(|request| request.alarm = Some(AlarmRequest { action, member_id, alarm }))
    };
    // The action 1 activates an alarm, and 2 deactivates it.
    apply_all(&mut machine, [alarm(1, 5), alarm(1, u64::MAX), alarm(2, 5)]);
    let put = put_with_lease("a", 0);
    assert_eq!(machine.apply_request(&put).reply, Err(api::Error::NoSpace));
    assert_eq!(Alarms::load(machine.store.buckets()), *machine.alarms());
    apply_all(&mut machine, [alarm(2, u64::MAX), put]);
}

#[test]
fn the_id_in_the_header_overrides_the_id_in_the_request() {
    let mut machine = machine();
    // `request` sets the id 7 in the request itself. The id in a header takes precedence.
    let headers = [None, Some(RequestHeader { id: 9, ..RequestHeader::default() })];
    for (header, id) in headers.into_iter().zip([7, 9]) {
        let txn = request(|request| {
            (request.header, request.txn) = (header, Some(TxnRequest::default()))
        });
        let entry = machine.next_entry(txn.encode_to_vec());
        // `apply` passes the request id to the callback, which returns true if a client waits for this request.
        let queried_id = std::cell::Cell::new(0);
        let applied = machine.apply(&entry, |id| {
            queried_id.set(id);
            true
        });
        let applied = applied.expect("the entry is valid").expect("the entry has a request");
        assert_eq!((applied.id, queried_id.get()), (id, id));
    }
}

/// The first version of Quorate did not check permissions, so a member that ran it can have other keys than its peers.
/// Later versions write a marker to the bucket `meta`. The state machine must detect a store that has authentication
/// enabled and lacks the marker.
#[test]
fn a_store_with_auth_and_without_the_marker_may_lack_permission_checks() {
    let mut machine = machine();
    apply_all(&mut machine, [put_with_lease("a", 0)]);
    assert!(!machine.may_lack_permission_checks(), "authentication is disabled");
    apply_all(&mut machine, enable_auth());
    assert!(!machine.may_lack_permission_checks(), "all later requests are checked");
    let mut keys = machine.store.buckets().bucket(Bucket::Meta).keys();
    let marker = keys
        .find(|key| key.starts_with(b"quorate"))
        .cloned()
        .expect("the meta bucket has the marker");
    machine.store.delete(Bucket::Meta, &marker);
    assert!(machine.may_lack_permission_checks());
    machine.mark_permissions_checked();
    assert!(!machine.may_lack_permission_checks());
}
