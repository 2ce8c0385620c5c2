//! Tests of digests and verdicts.

use super::*;
use crate::config::{Config, RaftConfig};
use crate::damage::finding::{Cause, Finding};
use crate::simulated::testing::{SingleMember, enable_auth, put};
use api::etcdserverpb::{
    AlarmRequest, AuthRoleAddRequest, CompactionRequest, DeleteRangeRequest,
    InternalRaftRequest as Request, LeaseCheckpoint, LeaseCheckpointRequest, LeaseGrantRequest,
    LeaseRevokeRequest, alarm_request::AlarmAction,
};
use std::sync::Arc;
use std::time::Duration;
use vfs::MemFs;

fn grant(id: i64, ttl: i64) -> Request {
    Request { lease_grant: Some(LeaseGrantRequest { id, ttl }), ..<_>::default() }
}

fn revoke(id: i64) -> Request {
    Request { lease_revoke: Some(LeaseRevokeRequest { id }), ..<_>::default() }
}

fn delete(key: &'static str) -> Request {
    let delete = DeleteRangeRequest { key: key.into(), ..<_>::default() };
    Request { delete_range: Some(delete), ..<_>::default() }
}

fn add_role(name: &str) -> Request {
    Request { auth_role_add: Some(AuthRoleAddRequest { name: name.into() }), ..<_>::default() }
}

fn compact(revision: i64) -> Request {
    Request { compaction: Some(CompactionRequest { revision, physical: false }), ..<_>::default() }
}

/// Applies the requests, and returns the last index with its digest.
fn apply(single: &mut SingleMember, requests: &[Request]) -> (u64, Digest) {
    for request in requests {
        single.propose(request.clone()).expect("the request is valid");
    }
    let index = single.member.shared().applied_index();
    (index, single.member.digest(index).expect("the present state has a digest"))
}

fn digest_after(requests: &[Request]) -> Digest {
    apply(&mut SingleMember::start(Config::default()), requests).1
}

#[test]
fn later_entries_do_not_change_the_digest_of_an_entry() {
    let mut single = SingleMember::start(Config::default());
    let requests = [
        put("a", "1"),
        put("b", "1"),
        delete("none"),
        put("a", "2"),
        grant(1, 99),
        delete("a"),
        revoke(1),
    ];
    for (index, digest) in requests.map(|request| apply(&mut single, &[request])) {
        assert_eq!(single.member.digest(index), Some(digest), "{index}");
    }
    for request in [compact(3), add_role("role")] {
        let (index, _) = apply(&mut single, &[request]);
        assert_eq!([index - 1, index + 1].map(|index| single.member.digest(index)), [None; 2]);
    }
}

#[test]
fn the_digest_shows_which_part_differs() {
    let old_value = |value| vec![put("a", value), put("a", "new")];
    let compacted = |value| vec![put("a", value), put("b", "new"), compact(3)];
    for (part, one, other) in [
        ("keys", old_value("1"), old_value("2")),
        ("keys", compacted("1"), compacted("2")),
        ("leases", vec![grant(1, 99)], vec![grant(2, 99)]),
        ("leases", vec![grant(1, 99)], vec![grant(1, 100)]),
        ("users", vec![add_role("a")], vec![add_role("b")]),
        ("users", enable_auth().to_vec(), enable_auth()[..2].to_vec()),
    ] {
        let (one, other) = (digest_after(&one), digest_after(&other));
        assert!(one != other && one.difference(other) == part, "{part}: {one:?} {other:?}");
    }
}

#[test]
fn flags_checkpoints_obsolete_records_and_restarts_do_not_change_the_digest() {
    let requests = |obsolete| {
        [
            grant(1, 3),
            grant(2, 99),
            revoke(2),
            put("a", obsolete),
            put("b", "1"),
            delete("a"),
            compact(4),
        ]
    };
    let expected = digest_after(&requests("1"));
    let (disk, heartbeat_interval) = (MemFs::new(), Duration::from_secs(5));
    let config = Config {
        data_dir: "/data".into(),
        raft: RaftConfig { heartbeat_interval, ..<_>::default() },
        ..Config::default()
    };
    let mut single = SingleMember::start_on(Arc::new(disk.clone()), config.clone());
    assert_eq!(apply(&mut single, &requests("2")).1, expected);
    let checkpoints = vec![LeaseCheckpoint { id: 1, remaining_ttl: 2 }];
    let lease_checkpoint = Some(LeaseCheckpointRequest { checkpoints });
    assert_eq!(apply(&mut single, &[Request { lease_checkpoint, ..<_>::default() }]).1, expected);
    single.sync_store();
    drop(single);
    assert_eq!(apply(&mut SingleMember::start_on(Arc::new(disk), config), &[]).1, expected);
}

#[test]
fn a_compaction_in_progress_does_not_change_the_digest() {
    let mut single = SingleMember::start(Config::default());
    let (index, _) =
        apply(&mut single, &[put("a", "1"), put("a", "2"), put("b", "1"), delete("b")]);
    let data = Some(prost::Message::encode_to_vec(&compact(5)).into());
    let entry = raftpb::Entry { index: Some(index + 1), data, ..<_>::default() };
    let mut stage = single.member.apply();
    stage.machine.apply(&entry, |_| false).expect("the entry is valid");
    stage.machine.commit(index + 1, single.member.shared().term());
    assert!(stage.machine.mvcc().is_compacting());
    drop(stage);
    let finished =
        digest_after(&[put("a", "1"), put("a", "2"), put("b", "1"), delete("b"), compact(5)]);
    assert_eq!(single.member.digest(index + 1), Some(finished));
}

#[test]
fn a_slice_has_a_limited_size_and_the_records_of_its_revisions() {
    let slices = |third| {
        let mut single = SingleMember::start(Config::default());
        let puts = [("e", "1"), ("d", "1"), ("c", third), ("b", "1"), ("a", "1")];
        let (index, _) = apply(&mut single, &puts.map(|(key, value)| put(key, value)));
        let state = single.member.apply().machine.recent_state(index).expect("the present state");
        [0, 4, 6].map(|from| digest(single.member.shared(), &state, from, 512).expect("no damage"))
    };
    let (one, other) = (slices("1"), slices("2"));
    assert_eq!(one.map(|digest| digest.to), [3, 5, 6]);
    assert_eq!([0, 1, 2].map(|slice| one[slice] == other[slice]), [true, false, true]);
}

#[test]
fn a_damaged_store_has_no_digest() {
    let reported = SingleMember::start(Config::default());
    reported.member.shared().repairs.report(Finding::new(
        Part::Records,
        Cause::Missing,
        "a record",
    ));
    for SingleMember { member, .. } in [reported, SingleMember::start_with_unreadable_store()] {
        assert_eq!(member.digest(member.shared().applied_index()), None);
    }
}

/// Adds the voters 1 and 2, and the learner 3, to the published members.
fn add_members(single: &SingleMember) -> &Shared {
    let shared = single.member.shared();
    let members = [shared.id, 1, 2, 3].map(|id| member::Member {
        id,
        is_learner: id == 3,
        ..member::Member::new("", vec![format!("http://m{id}:1")], "", None)
    });
    shared.set_cluster(Cluster::with_members(members.into()));
    shared
}

fn digests<const N: usize>() -> [Digest; N] {
    std::array::from_fn(|keys| Digest { keys: keys.try_into().expect("it fits"), ..<_>::default() })
}

#[test]
fn a_leader_is_wrong_if_a_majority_contradicts_it_twice() {
    let single = SingleMember::start(Config::default());
    let (shared, [own, other]) = (add_members(&single), digests());
    assert!(shared.leads());
    let first = single.member.judge(&Verdict::Unknown, own, &[(1, other), (2, other), (3, own)]);
    assert_eq!(first, Verdict::Contradicted(vec![1, 2], "keys"));
    assert!(!shared.repairs.has(Part::State));
    assert_eq!(single.member.judge(&first, own, &[(1, other), (2, other)]), first);
    assert!(shared.repairs.has(Part::State));
    assert_eq!(shared.repairs.status().majority, [1, 2]);
}

#[test]
fn a_follower_is_not_blamed_without_a_majority_against_it() {
    let [own, other, third] = digests();
    // The member 1 leads.
    for (others, is_mixed, has_alarm, verdict, alerts) in [
        (vec![(1, other), (2, own)], false, false, Verdict::Confirmed(vec![1]), 0),
        (vec![(1, other)], false, false, Verdict::Disputed(vec![1]), 1),
        (vec![(1, other), (3, other)], false, false, Verdict::Disputed(vec![1, 3]), 2),
        (vec![(1, other), (2, third)], false, false, Verdict::Disputed(vec![1, 2]), 2),
        (vec![(1, other), (2, other)], true, false, Verdict::Disputed(vec![1, 2]), 2),
        (vec![(1, other), (2, other)], false, true, Verdict::Disputed(vec![1, 2]), 2),
        (vec![(3, own)], false, false, Verdict::Unknown, 0),
        (vec![(3, own)], true, false, Verdict::Confirmed(vec![]), 0),
    ] {
        let mut single = SingleMember::start(Config::default());
        if has_alarm {
            let (action, alarm) = (AlarmAction::Activate.into(), AlarmType::Corrupt.into());
            let alarm = Some(AlarmRequest { action, alarm, member_id: 1 });
            apply(&mut single, &[Request { alarm, ..<_>::default() }]);
        }
        let shared = add_members(&single);
        shared.raft.lead.send_replace(1);
        for previous in [&Verdict::Unknown, &verdict] {
            assert_eq!(judge(shared, previous, own, &others, is_mixed), verdict);
        }
        assert_eq!(shared.metrics.histories_differ.get(), alerts, "{verdict:?}");
        assert!(!shared.repairs.has(Part::State), "{verdict:?}");
    }
}
