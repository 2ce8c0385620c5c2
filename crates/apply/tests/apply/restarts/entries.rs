//! Random log entries: requests of all kinds, many of which are rejected, and membership changes.

use api::authpb::{Permission, UserAddOptions};
use api::etcdserverpb::request_op::Request;
use api::etcdserverpb::{
    AlarmRequest, AuthDisableRequest, AuthEnableRequest, AuthRoleAddRequest, AuthRoleDeleteRequest,
    AuthRoleGrantPermissionRequest, AuthRoleRevokePermissionRequest, AuthUserAddRequest,
    AuthUserChangePasswordRequest, AuthUserDeleteRequest, AuthUserGrantRoleRequest,
    AuthUserRevokeRoleRequest, CompactionRequest, Compare, DeleteRangeRequest,
    InternalAuthenticateRequest, InternalRaftRequest, LeaseCheckpoint, LeaseCheckpointRequest,
    LeaseGrantRequest, LeaseRevokeRequest, PutRequest, RangeRequest, RequestHeader, RequestOp,
    TxnRequest, compare,
};
use api::membershippb::{
    Attributes, ClusterMemberAttrSetRequest, ClusterVersionSetRequest, DowngradeInfoSetRequest,
};
use bytes::Bytes;
use prost::Message as _;
use quorate_apply::StateMachine;
use raftpb::{ConfChange, ConfChangeType, Entry, EntryType};
use testkit::Rng;

const KEYS: [&str; 7] = ["a", "aa", "b", "c", "d", "k\0", "z"];
const USERS: [&str; 3] = ["root", "ann", "ben"];
const ROLES: [&str; 3] = ["root", "readers", "writers"];

/// Returns a random entry with the given index.
pub fn draw(rng: &mut Rng, index: u64, machine: &StateMachine) -> Entry {
    let (term, kind, data) = if rng.one_in(20) {
        (index / 50 + 1, EntryType::EntryConfChange, member_change(rng, machine).encode_to_vec())
    } else {
        (index / 50 + 1, EntryType::EntryNormal, request(rng, index, machine).encode_to_vec())
    };
    Entry {
        term: Some(term),
        index: Some(index),
        r#type: Some(kind.into()),
        data: Some(data.into()),
    }
}

fn member_change(rng: &mut Rng, machine: &StateMachine) -> ConfChange {
    let name = rng.pick(&["m1", "m2", "m3", "m4"]);
    let mut member = member::Member::new(name, vec![format!("http://{name}:2380")], "", None);
    let kind = rng.pick(&[
        ConfChangeType::ConfChangeAddNode,
        ConfChangeType::ConfChangeAddNode,
        ConfChangeType::ConfChangeRemoveNode,
        ConfChangeType::ConfChangeUpdateNode,
        ConfChangeType::ConfChangeAddLearnerNode,
    ]);
    member.is_learner = kind == ConfChangeType::ConfChangeAddLearnerNode;
    // An update needs other URLs than those of the other members.
    if kind == ConfChangeType::ConfChangeUpdateNode {
        member.peer_urls = vec![format!("http://{name}:{}", machine.mvcc().revision())];
    }
    let context = (kind != ConfChangeType::ConfChangeRemoveNode).then(|| member.to_json().into());
    ConfChange {
        id: Some(rng.next_u64()),
        r#type: Some(kind.into()),
        node_id: Some(member.id),
        context,
    }
}

fn request(rng: &mut Rng, id: u64, machine: &StateMachine) -> InternalRaftRequest {
    let mut request = InternalRaftRequest::default();
    match rng.below(26) {
        0..=5 => request.put = Some(put(rng)),
        6 | 7 => request.delete_range = Some(delete(rng)),
        8..=11 => request.txn = Some(txn(rng, machine, 2)),
        12 => request.range = Some(range(rng, machine)),
        13 | 14 => {
            request.lease_grant =
                Some(LeaseGrantRequest { id: rng.between(0, 4), ttl: rng.between(0, 90) })
        }
        15 => request.lease_revoke = Some(LeaseRevokeRequest { id: rng.between(1, 4) }),
        16 => {
            let checkpoints =
                vec![LeaseCheckpoint { id: rng.between(1, 4), remaining_ttl: rng.between(-9, 9) }];
            request.lease_checkpoint = Some(LeaseCheckpointRequest { checkpoints });
        }
        17 => {
            let revision = rng.between(0, machine.mvcc().revision() + 1);
            request.compaction = Some(CompactionRequest { revision, physical: false });
        }
        18 => {
            // Mostly off: alarms reject nearly everything else.
            let action = rng.pick(&[0, 1, 2, 2, 2]);
            request.alarm =
                Some(AlarmRequest { action, member_id: rng.below(2), alarm: rng.pick(&[0, 1, 2]) });
        }
        19 => {
            let ver = rng.pick(&["3.5.0", "3.6.0", "3.7.0"]).to_owned();
            request.cluster_version_set = Some(ClusterVersionSetRequest { ver });
        }
        20 => {
            let ver = rng.pick(&["3.5.0", "3.6.0"]).to_owned();
            request.downgrade_info_set =
                Some(DowngradeInfoSetRequest { enabled: rng.one_in(2), ver });
        }
        21 => match machine.cluster().members().next() {
            Some(member) => {
                let client_urls = vec!["http://h:1".to_owned()];
                request.cluster_member_attr_set = Some(ClusterMemberAttrSetRequest {
                    member_id: member.id,
                    member_attributes: Some(Attributes { name: "m".to_owned(), client_urls }),
                });
            }
            // Members accept attributes of known members only.
            None => request.put = Some(put(rng)),
        },
        _ => change_users(rng, &mut request),
    }
    // Nearly all requests come from root, or authentication would reject them.
    let username = if rng.one_in(4) { rng.pick(&USERS) } else { "root" }.to_owned();
    let auth_revision = machine.auth().revision() - u64::from(rng.one_in(9));
    request.header = Some(RequestHeader { id, username, auth_revision });
    request
}

fn change_users(rng: &mut Rng, request: &mut InternalRaftRequest) {
    let (name, role) = (rng.pick(&USERS).to_owned(), rng.pick(&ROLES).to_owned());
    let hashed_password = "aGFzaA==".to_owned();
    match rng.below(16) {
        0..=2 => {
            let options = Some(UserAddOptions { no_password: rng.one_in(3) });
            request.auth_user_add =
                Some(AuthUserAddRequest { name, hashed_password, options, ..<_>::default() });
        }
        3 | 4 => request.auth_role_add = Some(AuthRoleAddRequest { name: role }),
        5..=7 => request.auth_user_grant_role = Some(AuthUserGrantRoleRequest { user: name, role }),
        8 | 9 => {
            let (key, range_end) = keys(rng);
            let perm = Some(Permission { perm_type: rng.pick(&[0, 1, 2]), key, range_end });
            request.auth_role_grant_permission =
                Some(AuthRoleGrantPermissionRequest { name: role, perm });
        }
        10 => request.auth_enable = Some(AuthEnableRequest {}),
        11 => request.auth_disable = Some(AuthDisableRequest {}),
        12 => request.auth_user_revoke_role = Some(AuthUserRevokeRoleRequest { name, role }),
        13 => {
            let (key, range_end) = keys(rng);
            request.auth_role_revoke_permission =
                Some(AuthRoleRevokePermissionRequest { role, key, range_end });
        }
        14 => {
            let change = AuthUserChangePasswordRequest { name, hashed_password, ..<_>::default() };
            request.auth_user_change_password = Some(change);
        }
        _ if rng.one_in(2) => request.auth_user_delete = Some(AuthUserDeleteRequest { name }),
        _ if rng.one_in(2) => request.auth_role_delete = Some(AuthRoleDeleteRequest { role }),
        _ => {
            let simple_token = "abc".to_owned();
            request.authenticate =
                Some(InternalAuthenticateRequest { name, simple_token, ..<_>::default() });
        }
    }
}

fn key(rng: &mut Rng) -> Bytes {
    rng.pick(&KEYS).into()
}

/// Returns a single key, a range, or all keys from a given one.
fn keys(rng: &mut Rng) -> (Bytes, Bytes) {
    match rng.below(4) {
        0 | 1 => (key(rng), Bytes::new()),
        2 => (key(rng), key(rng)),
        _ => (key(rng), "\0".into()),
    }
}

fn put(rng: &mut Rng) -> PutRequest {
    let value = vec![b'v'; rng.pick(&[0, 1, 9, 300])].into();
    let mut put =
        PutRequest { key: key(rng), value, prev_kv: rng.one_in(3), ..PutRequest::default() };
    match rng.below(8) {
        0 | 1 => put.lease = rng.between(1, 4),
        2 => put.ignore_lease = true,
        3 => (put.value, put.ignore_value) = (Bytes::new(), true),
        _ => {}
    }
    put
}

fn delete(rng: &mut Rng) -> DeleteRangeRequest {
    let (key, range_end) = keys(rng);
    DeleteRangeRequest { key, range_end, prev_kv: rng.one_in(2) }
}

fn range(rng: &mut Rng, machine: &StateMachine) -> RangeRequest {
    let (key, range_end) = keys(rng);
    let revision = if rng.one_in(2) { 0 } else { rng.between(0, machine.mvcc().revision() + 1) };
    RangeRequest { key, range_end, revision, limit: rng.between(0, 3), ..RangeRequest::default() }
}

fn txn(rng: &mut Rng, machine: &StateMachine, depth: usize) -> TxnRequest {
    let compares = rng.below(3);
    let compare = (0..compares).map(|_| compare(rng)).collect();
    let branch = |rng: &mut Rng| {
        let operations = rng.below(4);
        let mut written = Vec::new();
        let operation = |_| {
            let request = match rng.below(if depth > 0 { 7 } else { 6 }) {
                0..=2 => {
                    let put = put(rng);
                    // The server rejects a transaction that puts a key twice.
                    if written.contains(&put.key) {
                        return None;
                    }
                    written.push(put.key.clone());
                    Request::RequestPut(put)
                }
                3 if written.is_empty() => Request::RequestDeleteRange(delete(rng)),
                3..=5 => Request::RequestRange(range(rng, machine)),
                _ if written.is_empty() => Request::RequestTxn(txn(rng, machine, depth - 1)),
                _ => return None,
            };
            Some(RequestOp { request: Some(request) })
        };
        (0..operations).filter_map(operation).collect()
    };
    let (success, failure) = (branch(rng), branch(rng));
    TxnRequest { compare, success, failure }
}

fn compare(rng: &mut Rng) -> Compare {
    use compare::{CompareTarget, TargetUnion};
    let (key, range_end) = keys(rng);
    let number = rng.between(0, 9);
    let (target, union) = match rng.below(5) {
        0 => (CompareTarget::Version, TargetUnion::Version(number)),
        1 => (CompareTarget::Create, TargetUnion::CreateRevision(number)),
        2 => (CompareTarget::Mod, TargetUnion::ModRevision(number)),
        3 => (CompareTarget::Value, TargetUnion::Value("v".into())),
        _ => (CompareTarget::Lease, TargetUnion::Lease(rng.between(0, 4))),
    };
    let (result, target) = (rng.pick(&[0, 1, 2, 3]), target as i32);
    Compare { result, target, key, range_end, target_union: Some(union) }
}
