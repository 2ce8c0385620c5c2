//! Tests of the state machine of one member, on an in-memory disk. They compare replies and the resulting state with
//! those of etcd.
#![allow(clippy::unwrap_used, reason = "a test may end with a panic")]

use api::Error;
use api::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use api::etcdserverpb::request_op::Request;
use api::etcdserverpb::response_op::Response;
use api::etcdserverpb::{
    AlarmMember, AlarmRequest, AlarmType, CompactionRequest, Compare, DeleteRangeRequest,
    InternalRaftRequest, LeaseGrantRequest, LeaseRevokeRequest, PutRequest, RangeRequest,
    RequestOp, TxnRequest, TxnResponse, alarm_request::AlarmAction,
};
use api::membershippb::{ClusterVersionSetRequest, DowngradeInfoSetRequest};
use backend::{Opened, Options};
use bolt::{PageBytes, Reader, write_image};
use bytes::Bytes;
use mvcc::Views;
use prost::Message as _;
use quorate_apply::{
    GRANT_COST, ImageError, LeaseEvent, Operations, Reply, Settings, StateMachine, import,
    put_cost, read, response_bytes, txn_cost,
};
use raftpb::Entry;
use std::path::Path;
use std::sync::Arc;
use vfs::MemFs;

struct Member {
    machine: StateMachine,
    views: Views,
    index: u64,
}

fn empty() -> Opened {
    open(&Arc::new(MemFs::new()))
}

fn open(disk: &Arc<MemFs>) -> Opened {
    backend::open(Arc::clone(disk) as _, Path::new("/store"), Options::default()).unwrap()
}

impl Member {
    fn new() -> Self {
        Self::on(empty(), None)
    }

    fn on(opened: Opened, quota_bytes: Option<u64>) -> Self {
        let index = opened.store.consistent_index();
        let settings =
            Settings { min_lease_ttl: 2, max_learners: 1, persist_checkpoints: true, quota_bytes };
        let restored = StateMachine::restore(opened, settings).unwrap();
        Self { machine: restored.machine, views: restored.views, index }
    }

    /// Applies a request as the next entry, as a separate batch.
    fn apply(&mut self, request: InternalRaftRequest) -> Result<Reply, Error> {
        self.index += 1;
        let applied = self.machine.apply(&entry(self.index, &request), |_| true).unwrap();
        self.machine.commit(self.index, 3);
        applied.unwrap().reply
    }

    fn put(&mut self, put: PutRequest) -> Result<Option<(Bytes, i64)>, Error> {
        match self.apply(InternalRaftRequest { put: Some(put), ..Default::default() })? {
            Reply::Put(reply) => Ok(reply.prev_kv.map(|kv| (kv.value, kv.lease))),
            other => panic!("{other:?}"),
        }
    }

    fn txn(&mut self, txn: TxnRequest) -> Result<TxnResponse, Error> {
        match self.apply(InternalRaftRequest { txn: Some(txn), ..Default::default() })? {
            Reply::Txn(reply) => Ok(reply),
            other => panic!("{other:?}"),
        }
    }

    /// Returns all keys with their values and leases.
    fn keys(&mut self) -> Vec<(Bytes, Bytes, i64)> {
        let range = RangeRequest { key: "\0".into(), range_end: "\0".into(), ..Default::default() };
        match self.apply(InternalRaftRequest { range: Some(range), ..Default::default() }).unwrap()
        {
            Reply::Range(reply) => {
                reply.kvs.into_iter().map(|kv| (kv.key, kv.value, kv.lease)).collect()
            }
            other => panic!("{other:?}"),
        }
    }

    fn alarm(&mut self, action: AlarmAction, alarm: AlarmType) -> Vec<AlarmMember> {
        let (action, alarm) = (action as i32, alarm as i32);
        let alarm = Some(AlarmRequest { action, member_id: 7, alarm });
        match self.apply(InternalRaftRequest { alarm, ..Default::default() }).unwrap() {
            Reply::Alarm(reply) => reply.alarms,
            other => panic!("{other:?}"),
        }
    }
}

fn entry(index: u64, request: &InternalRaftRequest) -> Entry {
    let data = Some(request.encode_to_vec().into());
    Entry { index: Some(index), term: Some(3), data, ..Default::default() }
}

fn put(key: &'static str, value: &'static str) -> PutRequest {
    PutRequest { key: key.into(), value: value.into(), ..Default::default() }
}

fn grant(id: i64) -> InternalRaftRequest {
    let lease_grant = Some(LeaseGrantRequest { id, ttl: 60 });
    InternalRaftRequest { lease_grant, ..Default::default() }
}

fn delete(key: &'static str, range_end: &'static str) -> DeleteRangeRequest {
    DeleteRangeRequest { key: key.into(), range_end: range_end.into(), prev_kv: true }
}

fn op(request: Request) -> RequestOp {
    RequestOp { request: Some(request) }
}

fn get(key: &'static str, revision: i64) -> RequestOp {
    op(Request::RequestRange(RangeRequest { key: key.into(), revision, ..Default::default() }))
}

#[test]
fn puts_can_keep_value_or_lease() {
    let mut member = Member::new();
    let lost = member.put(PutRequest { lease: 5, ..put("a", "1") });
    assert_eq!(lost, Err(Error::LeaseNotFound));
    for options in [
        PutRequest { ignore_value: true, ..put("a", "") },
        PutRequest { ignore_lease: true, ..put("a", "1") },
    ] {
        assert_eq!(member.put(options), Err(Error::KeyNotFound));
    }
    assert_eq!(member.keys(), []);
    member.apply(grant(5)).unwrap();
    assert_eq!(member.put(PutRequest { lease: 5, ..put("a", "1") }), Ok(None));
    assert_eq!(member.put(PutRequest { ignore_lease: true, ..put("a", "2") }), Ok(None));
    assert_eq!(member.keys(), [("a".into(), "2".into(), 5)]);
    let before = member.put(PutRequest { ignore_value: true, prev_kv: true, ..put("a", "") });
    assert_eq!(before, Ok(Some(("2".into(), 5))));
    assert_eq!(member.keys(), [("a".into(), "2".into(), 0)]);
    assert_eq!(member.put(PutRequest { prev_kv: true, ..put("b", "1") }), Ok(None), "it is new");
}

#[test]
fn operations_are_counted_like_in_etcd() {
    let mut member = Member::new();
    let mut since = Operations::default();
    let mut counts = |member: &Member| {
        let now = member.machine.operations();
        let new = [
            now.ranges - since.ranges,
            now.puts - since.puts,
            now.deletes - since.deletes,
            now.txns - since.txns,
            now.put_bytes - since.put_bytes,
        ];
        since = now;
        new
    };
    member.put(put("key", "value")).unwrap();
    assert_eq!(counts(&member), [0, 1, 0, 0, 8]);
    member.put(PutRequest { prev_kv: true, ..put("key", "") }).unwrap();
    assert_eq!(counts(&member), [1, 1, 0, 1, 3]);
    let delete_range = Some(delete("a", "b"));
    member.apply(InternalRaftRequest { delete_range, ..Default::default() }).unwrap();
    assert_eq!(counts(&member), [1, 0, 1, 1, 0]);
    member.apply(grant(5)).unwrap();
    for key in ["x", "y", "z"] {
        member.put(PutRequest { lease: 5, ..put(key, "") }).unwrap();
    }
    assert_eq!(counts(&member), [0, 3, 0, 0, 3]);
    let lease_revoke = Some(LeaseRevokeRequest { id: 5 });
    member.apply(InternalRaftRequest { lease_revoke, ..Default::default() }).unwrap();
    assert_eq!(counts(&member), [0, 0, 3, 1, 0]);
    let version = |key: &'static str, version| Compare {
        key: key.into(),
        target: CompareTarget::Version as i32,
        target_union: Some(TargetUnion::Version(version)),
        ..Default::default()
    };
    let success = vec![get("key", 0), op(Request::RequestPut(put("key", "12")))];
    let compare = vec![version("key", 2), version("none", 0)];
    let txn = TxnRequest { compare, success, ..Default::default() };
    assert!(member.txn(txn.clone()).unwrap().succeeded);
    // The two compares count as one transaction that reads, the branch as one that writes.
    assert_eq!(counts(&member), [3, 1, 0, 2, 5]);
    assert!(!member.txn(txn).unwrap().succeeded, "the key has another version now");
    assert_eq!(counts(&member), [1, 0, 0, 0, 0]);
}

#[test]
fn a_transaction_compares_and_checks_before_it_writes() {
    let mut member = Member::new();
    member.put(put("a", "1")).unwrap();
    let value = |key: &'static str, result: CompareResult, value: &'static str| Compare {
        key: key.into(),
        result: result as i32,
        target: CompareTarget::Value as i32,
        target_union: Some(TargetUnion::Value(value.into())),
        ..Default::default()
    };
    for (compare, expected) in [
        (value("a", CompareResult::Equal, "1"), true),
        (value("a", CompareResult::Less, "1"), false),
        (value("a", CompareResult::Greater, "0"), true),
        // A missing value is neither equal nor unequal to any value.
        (value("none", CompareResult::Equal, ""), false),
        (value("none", CompareResult::NotEqual, "1"), false),
    ] {
        let txn = TxnRequest { compare: vec![compare.clone()], ..Default::default() };
        assert_eq!(member.txn(txn.clone()).unwrap().succeeded, expected, "{compare:?}");
        let view = member.views.latest();
        let answer = read(&view, &txn, &mut Operations::default()).unwrap();
        assert_eq!(answer.succeeded, expected, "{compare:?}");
    }
    let write = op(Request::RequestPut(put("b", "1")));
    let try_to = |member: &mut Member, last: RequestOp| {
        let nested = TxnRequest { success: vec![last], ..Default::default() };
        let success = vec![write.clone(), op(Request::RequestTxn(nested))];
        member.txn(TxnRequest { success, ..Default::default() })
    };
    assert_eq!(try_to(&mut member, get("a", 3)), Err(Error::FutureRev));
    let lost = op(Request::RequestPut(PutRequest { lease: 9, ..put("c", "") }));
    assert_eq!(try_to(&mut member, lost), Err(Error::LeaseNotFound));
    assert_eq!(member.keys(), [("a".into(), "1".into(), 0)], "nothing of them was done");
    member.put(put("a", "2")).unwrap();
    let compaction = Some(CompactionRequest { revision: 3, physical: false });
    member.apply(InternalRaftRequest { compaction, ..Default::default() }).unwrap();
    assert_eq!(try_to(&mut member, get("a", 2)), Err(Error::Compacted));
    for (revision, found) in [(0, "2"), (3, "2")] {
        let done = try_to(&mut member, get("a", revision)).unwrap();
        let Some(Response::ResponseTxn(nested)) = &done.responses[1].response else { panic!() };
        assert_eq!(nested.header.as_ref().unwrap().revision, 0, "the inner header is empty");
        let Some(Response::ResponseRange(range)) = &nested.responses[0].response else { panic!() };
        assert_eq!(range.kvs[0].value, found);
    }
    let both = TxnRequest {
        success: vec![op(Request::RequestDeleteRange(delete("a", "c")))],
        ..Default::default()
    };
    let done = member.txn(both).unwrap();
    assert_eq!(done.header.unwrap().revision, 6);
    let Some(Response::ResponseDeleteRange(deleted)) = &done.responses[0].response else {
        panic!()
    };
    assert_eq!(deleted.deleted, 2);
    assert_eq!(deleted.prev_kvs.iter().map(|kv| &kv.key[..]).collect::<Vec<_>>(), [b"a", b"b"]);
}

#[test]
fn alarms_reject_the_same_requests_as_in_etcd() {
    let mut member = Member::new();
    member.apply(grant(1)).unwrap();
    member.put(put("a", "")).unwrap();
    let branch = |op| Some(TxnRequest { failure: vec![op], ..Default::default() });
    let range = Some(RangeRequest { key: "a".into(), ..Default::default() });
    let request = InternalRaftRequest::default;
    // For each request, whether it is rejected by a NOSPACE alarm and by a CORRUPT alarm.
    let requests = [
        (InternalRaftRequest { put: Some(put("a", "")), ..request() }, true, true),
        (
            InternalRaftRequest { txn: branch(op(Request::RequestPut(put("a", "")))), ..request() },
            true,
            true,
        ),
        (grant(2), true, true),
        (InternalRaftRequest { txn: branch(get("a", 0)), ..request() }, false, true),
        (InternalRaftRequest { range, ..request() }, false, true),
        (InternalRaftRequest { delete_range: Some(delete("b", "")), ..request() }, false, true),
        (
            InternalRaftRequest { lease_revoke: Some(LeaseRevokeRequest { id: 1 }), ..request() },
            false,
            true,
        ),
        (InternalRaftRequest { alarm: Some(AlarmRequest::default()), ..request() }, false, false),
    ];
    let corrupt = AlarmMember { member_id: 7, alarm: AlarmType::Corrupt as i32 };
    let no_space = AlarmMember { member_id: 7, alarm: AlarmType::Nospace as i32 };
    assert_eq!(member.alarm(AlarmAction::Activate, AlarmType::None), []);
    assert_eq!(member.alarm(AlarmAction::Get, AlarmType::None), []);
    assert_eq!(member.alarm(AlarmAction::Activate, AlarmType::Corrupt), [corrupt]);
    for (request, _, is_rejected) in &requests {
        let reply = member.apply(request.clone());
        assert_eq!(reply == Err(Error::Corrupt), *is_rejected, "{request:?}: {reply:?}");
    }
    assert_eq!(member.alarm(AlarmAction::Activate, AlarmType::Nospace), [no_space]);
    assert_eq!(member.alarm(AlarmAction::Get, AlarmType::None), [no_space, corrupt]);
    assert_eq!(member.alarm(AlarmAction::Get, AlarmType::Corrupt), [corrupt]);
    assert_eq!(member.alarm(AlarmAction::Deactivate, AlarmType::Corrupt), [corrupt]);
    assert_eq!(member.alarm(AlarmAction::Deactivate, AlarmType::Corrupt), []);
    for (request, is_rejected, _) in &requests {
        let reply = member.apply(request.clone());
        assert_eq!(reply == Err(Error::NoSpace), *is_rejected, "{request:?}: {reply:?}");
    }
}

#[test]
fn a_write_over_the_quota_is_applied_and_reports_no_space() {
    let write = put("key", "value");
    let txn =
        TxnRequest { success: vec![op(Request::RequestPut(write.clone()))], ..Default::default() };
    // The larger branch counts, although the other one is executed.
    let branches = TxnRequest {
        success: vec![op(Request::RequestPut(put("k", "")))],
        failure: txn.success.clone(),
        ..Default::default()
    };
    let used_bytes = Member::new().machine.size_bytes();
    for (request, cost) in [
        (InternalRaftRequest { txn: Some(branches), ..Default::default() }, put_cost(&write)),
        (InternalRaftRequest { put: Some(write.clone()), ..Default::default() }, put_cost(&write)),
        (InternalRaftRequest { txn: Some(txn.clone()), ..Default::default() }, txn_cost(&txn)),
        (grant(1), GRANT_COST),
    ] {
        let quota = used_bytes + u64::try_from(cost).unwrap();
        let mut member = Member::on(empty(), Some(quota + 1));
        assert!(member.apply(request.clone()).is_ok());
        assert!(!member.machine.take_no_space());
        let mut member = Member::on(empty(), Some(quota));
        assert_eq!(member.apply(request.clone()), Err(Error::NoSpace));
        assert!(member.machine.take_no_space() && !member.machine.take_no_space());
        let was_applied = member.machine.lessor().contains(1) || member.keys().len() == 1;
        assert!(was_applied, "{request:?}: members have different quotas and the same keys");
    }
}

#[test]
fn a_revocation_deletes_the_keys_and_creates_an_event() {
    let mut member = Member::new();
    member.apply(grant(5)).unwrap();
    member.apply(grant(6)).unwrap();
    member.put(PutRequest { lease: 5, ..put("b", "") }).unwrap();
    member.put(PutRequest { lease: 5, ..put("a", "") }).unwrap();
    member.put(PutRequest { lease: 6, ..put("c", "") }).unwrap();
    let lease = |id| lease::Lease { id, ttl: 60, remaining_ttl: 0 };
    let granted = [5, 6].map(|id| LeaseEvent::Granted(lease(id)));
    assert_eq!(member.machine.take_lease_events(), granted);
    member.machine.take_changes();
    let lease_revoke = Some(LeaseRevokeRequest { id: 5 });
    let revoke = InternalRaftRequest { lease_revoke, ..Default::default() };
    let Ok(Reply::LeaseRevoke(reply)) = member.apply(revoke.clone()) else { panic!() };
    assert_eq!(reply.header.unwrap().revision, 5);
    assert_eq!(member.apply(revoke), Err(Error::LeaseNotFound));
    assert_eq!(member.machine.take_lease_events(), [LeaseEvent::Revoked { id: 5 }]);
    let changes = member.machine.take_changes();
    let gone: Vec<_> = changes[0].list.iter().map(|change| &change.key[..]).collect();
    assert_eq!((changes.len(), gone), (1, vec![&b"a"[..], b"b"]));
    assert_eq!(member.keys(), [("c".into(), "".into(), 6)]);
}

#[test]
fn entries_are_applied_once_and_the_index_never_decreases() {
    let mut member = Member::new();
    member.put(put("a", "1")).unwrap();
    let again = InternalRaftRequest { put: Some(put("a", "2")), ..Default::default() };
    assert_eq!(member.machine.apply(&entry(1, &again), |_| true).unwrap(), None);
    member.machine.commit(1, 9);
    assert_eq!((member.machine.consistent_index(), member.machine.term()), (1, 3));
    member.machine.commit_local_changes();
    assert_eq!((member.machine.consistent_index(), member.machine.term()), (1, 3));
    assert_eq!(member.keys(), [("a".into(), "1".into(), 0)]);
}

#[test]
fn the_response_size_of_a_transaction_is_estimated() {
    let mut member = Member::new();
    for key in ["a", "b", "c", "d", "e"] {
        member.put(PutRequest { value: vec![b'v'; 1000].into(), ..put(key, "") }).unwrap();
    }
    let view = member.views.latest();
    let bytes = |success| response_bytes(&view, &TxnRequest { success, ..Default::default() });
    let range = |key: &'static str, range_end: &'static str| {
        let (key, range_end) = (key.into(), range_end.into());
        op(Request::RequestRange(RangeRequest { key, range_end, ..Default::default() }))
    };
    let all = bytes(vec![range("a", "z")]);
    assert!((5000..6000).contains(&all), "{all}");
    let two = bytes(vec![range("a", "c")]);
    assert!((2000..2500).contains(&two), "{two}");
    // Up to four reads of single keys are not counted.
    assert_eq!(bytes(["a", "b", "c", "d"].map(|key| get(key, 0)).into()), 0);
    assert_eq!(bytes(["a", "b", "c", "d", "e"].map(|key| get(key, 0)).into()), all);
    // A deletion counts if it returns the previous values.
    assert_eq!(bytes(vec![op(Request::RequestDeleteRange(delete("d", "z")))]), two);
    let silent = DeleteRangeRequest { prev_kv: false, ..delete("d", "z") };
    assert_eq!(bytes(vec![op(Request::RequestDeleteRange(silent))]), 0);
    // The larger branch counts, also in a nested transaction.
    let inner = TxnRequest {
        success: vec![range("a", "z")],
        failure: vec![range("a", "c")],
        ..Default::default()
    };
    assert_eq!(bytes(vec![op(Request::RequestTxn(inner)), range("a", "c")]), all + two);
}

#[test]
fn an_imported_image_has_the_same_state() {
    let mut member = Member::new();
    member.apply(grant(5)).unwrap();
    member.put(put("a", "1")).unwrap();
    member.put(PutRequest { lease: 5, ..put("b", "2") }).unwrap();
    member.alarm(AlarmAction::Activate, AlarmType::Nospace);
    let request = InternalRaftRequest::default;
    let ver = "3.6.0".to_owned();
    let cluster_version_set = Some(ClusterVersionSetRequest { ver });
    member.apply(InternalRaftRequest { cluster_version_set, ..request() }).unwrap();
    let downgrade_info_set = Some(DowngradeInfoSetRequest { enabled: true, ver: "3.5.0".into() });
    member.apply(InternalRaftRequest { downgrade_info_set, ..request() }).unwrap();
    let cluster = member.machine.cluster();
    assert_eq!(cluster.version().unwrap().to_string(), "3.6.0");
    assert_eq!(cluster.downgrade().target.unwrap().to_string(), "3.5.0");

    let mut image = member.machine.image();
    assert_eq!((image.index(), image.term()), (member.index, 3));
    let hash = image.hash().unwrap();
    let mut file = Vec::new();
    write_image(&mut image, PageBytes::default(), &mut file).unwrap();
    let database = Reader::open(&file[..]).unwrap();
    // Compat: the auth revision is stored even if there are no users, and only in one bucket.
    for (bucket, has_it) in [(&b"auth"[..], true), (b"authUsers", false), (b"lease", false)] {
        let mut cursor = database.bucket(bucket).unwrap().expect("it is there").cursor().unwrap();
        let mut found = false;
        while let Some((key, _)) = cursor.next_item().unwrap() {
            found |= key == b"authRevision";
        }
        assert_eq!(found, has_it, "{}", bucket.escape_ascii());
    }
    // The store's index is that of the database, or that of the snapshot that contains it if
    // higher.
    for (named, expected) in [((1, 1), (member.index, 3)), ((99, 4), (99, 4))] {
        let disk = Arc::new(MemFs::new());
        import(&database, &mut open(&disk), named).unwrap();
        let mut copy = Member::on(open(&disk), None);
        assert_eq!((copy.machine.consistent_index(), copy.machine.term()), expected);
        assert_eq!(copy.machine.image().hash().unwrap(), hash);
        assert_eq!(copy.keys(), member.keys());
        assert_eq!(copy.machine.alarms(), member.machine.alarms());
        assert_eq!(copy.machine.cluster().version(), member.machine.cluster().version());
        assert!(copy.machine.lessor().contains(5));
    }
    member.alarm(AlarmAction::Deactivate, AlarmType::Nospace);
    let hash = member.machine.image().hash().unwrap();
    member.put(put("a", "2")).unwrap();
    assert_ne!(member.machine.image().hash().unwrap(), hash);
}

/// The source of a database with one bucket and one item.
struct One(&'static str, &'static [u8]);

impl bolt::Source for One {
    fn buckets(&mut self) -> bolt::Result<Vec<Vec<u8>>> {
        Ok(vec![self.0.into()])
    }

    fn visit(&mut self, _: &[u8], emit: &mut bolt::ItemCallback<'_>) -> bolt::Result<()> {
        emit(self.1, b"short")
    }
}

#[test]
fn unknown_database_contents_are_rejected() {
    for mut source in [One("meta", b"consistent_index"), One("later", b"k"), One("key", b"k")] {
        let mut file = Vec::new();
        write_image(&mut source, PageBytes::default(), &mut file).unwrap();
        let result = import(&Reader::open(&file[..]).unwrap(), &mut empty(), (1, 1));
        let Err(ImageError::Unknown { bucket, .. }) = result else { panic!("{result:?}") };
        assert_eq!(bucket, source.0.as_bytes());
    }
}
