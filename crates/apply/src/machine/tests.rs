//! Tests of the state machine: invalid entries and unreadable stores, which stop a member; defects with which a member
//! can still start; requests that change nothing; and changes of the state without a log entry.

mod effects;

use super::*;
use crate::testing::{SETTINGS, machine, open};
use api::etcdserverpb::request_op::Request;
use api::etcdserverpb::{
    AuthDisableRequest, DowngradeVersionTestRequest, LeaseGrantRequest, PutRequest, RangeRequest,
    RequestOp, TxnRequest,
};
use api::membershippb::{ClusterVersionSetRequest, DowngradeInfoSetRequest};
use backend::Bucket;
use prost::Message as _;
use raftpb::ConfChangeType;
use std::path::Path;
use std::time::Duration;
use testkit::Logs;
use tracing::Level;
use vfs::{Fs as _, MemFs};

fn put(key: &'static str) -> PutRequest {
    PutRequest { key: key.into(), value: "value".into(), ..PutRequest::default() }
}

/// Returns a request with the id 7, in which `change` sets the operation.
fn request(change: impl FnOnce(&mut InternalRaftRequest)) -> InternalRaftRequest {
    let mut request = InternalRaftRequest { id: 7, ..InternalRaftRequest::default() };
    change(&mut request);
    request
}

/// `replace` installs another store, as after a snapshot. Results of the old store must not be delivered afterwards.
#[test]
fn pending_changes_and_events_are_discarded_with_the_previous_state() {
    let mut machine = machine();
    machine.settings.quota_bytes = Some(1);
    // These requests queue a lease event, a change of a key, and a token event. The first two exceed the quota, which
    // sets `no_space`, but they are still applied.
    for request in [
        request(|req| req.lease_grant = Some(LeaseGrantRequest { id: 5, ttl: 60 })),
        request(|req| req.put = Some(put("a"))),
        request(|req| req.auth_disable = Some(AuthDisableRequest {})),
    ] {
        machine.apply_request(&request);
    }
    let pending = (machine.changes.len(), machine.lease_events.len(), machine.token_events.len());
    assert_eq!((pending, machine.no_space), ((1, 1, 1), true));
    machine.replace(open(&Arc::new(MemFs::new()))).expect("an empty store is valid");
    assert!(machine.take_changes().is_empty() && machine.take_lease_events().is_empty());
    assert!(machine.take_token_events().is_empty() && !machine.take_no_space());
    machine.apply_request(&request(|req| req.put = Some(put("b"))));
    let changes = machine.take_changes();
    assert_eq!((changes.len(), &changes[0].list[0].key[..]), (1, &b"b"[..]));
}

#[test]
fn invalid_entries_fail_with_their_index_and_the_reason() {
    let version = |ver: &str| Some(ClusterVersionSetRequest { ver: ver.to_owned() });
    let mut machine = machine();
    for (request, reason) in [
        (request(|_| {}), "this version does not support the operation"),
        (request(|req| req.cluster_version_set = version("3")), "3"),
        (
            request(|req| req.cluster_version_set = version("99.0.0")),
            "cluster version 99.0.0 is higher than this server's",
        ),
    ] {
        let entry = machine.next_entry(request.encode_to_vec());
        let error = machine.apply(&entry, |_| true).expect_err(reason).to_string();
        assert!(error.starts_with("log entry 1: ") && error.contains(reason), "{error}");
    }
    let add = ConfChange {
        r#type: Some(ConfChangeType::ConfChangeAddNode.into()),
        node_id: Some(2),
        context: Some("{".into()),
        ..ConfChange::default()
    };
    for (data, reason) in [
        (vec![0xff], "failed to decode"),
        (add.encode_to_vec(), "context of a membership change is not a valid member"),
    ] {
        let entry = machine.next_entry(data);
        let error = machine.apply_change(&entry).expect_err(reason).to_string();
        assert!(error.starts_with("log entry 1: ") && error.contains(reason), "{error}");
    }
}

/// The two requests are a `DowngradeVersionTestRequest`, and a range for which no client waits.
#[test]
fn no_op_requests_change_neither_the_revision_nor_the_counters() {
    let mut machine = machine();
    machine.apply_request(&request(|req| req.put = Some(put("a"))));
    // `operations` returns the counters of executed ranges, puts, deletions and transactions.
    let before = (machine.mvcc.revision(), machine.operations());
    let test = DowngradeVersionTestRequest { ver: "3.6.0".to_owned() };
    let reply = machine.apply_request(&request(|req| req.downgrade_version_test = Some(test)));
    assert_eq!(reply.reply, Ok(Reply::Done));
    // A range in the log is only executed by the member whose client waits for it. Here, no client waits for request 7.
    let range = RangeRequest { key: "a".into(), ..RangeRequest::default() };
    let range = request(|req| req.range = Some(range));
    let entry = machine.next_entry(range.encode_to_vec());
    let applied = machine
        .apply(&entry, |id| id != 7)
        .expect("the entry is valid")
        .expect("the entry has a request");
    assert_eq!((applied.id, applied.reply), (7, Ok(Reply::Done)));
    assert_eq!((machine.mvcc.revision(), machine.operations()), before);
}

#[test]
fn setting_the_cluster_version_without_a_log_entry_cancels_a_downgrade() {
    let mut machine = machine();
    let downgrade = DowngradeInfoSetRequest { enabled: true, ver: "3.6.0".to_owned() };
    machine.apply_request(&request(|req| req.downgrade_info_set = Some(downgrade)));
    assert!(machine.cluster().downgrade().target.is_some());
    let version = member::Version { major: 3, minor: 5, patch: 0 };
    // The first call finds a downgrade in progress, and the second one finds none.
    for _ in 0..2 {
        machine.set_cluster_version(version).expect("an older cluster version is accepted");
        assert_eq!(machine.cluster().version(), Some(version));
        assert_eq!(machine.cluster().downgrade().target, None);
    }
}

/// Returns a disk whose store has two defects: the lease 9 of the key `a` does not exist, and an alarm is not valid
/// protobuf.
fn disk_with_defects() -> Arc<MemFs> {
    let disk = Arc::new(MemFs::new());
    let opened = open(&disk);
    let RestoredMachine { mut machine, mut flusher, .. } =
        StateMachine::restore(opened, SETTINGS).expect("an empty store is valid");
    let mut txn = machine.mvcc.begin(&mut machine.store);
    txn.put("a".into(), b"value", 9);
    txn.end();
    machine.store.set(Bucket::Alarm, &[0xff], b"");
    machine.commit(1, 1);
    flusher.step(Duration::ZERO, u64::MAX).expect("the disk works");
    flusher.sync().expect("the disk works");
    disk
}

#[test]
fn keys_of_missing_leases_and_unreadable_alarms_do_not_prevent_a_start() {
    let logs = Logs::record("quorate_apply");
    let restored =
        StateMachine::restore(open(&disk_with_defects()), SETTINGS).expect("the store is valid");
    assert_eq!(logs.take(Level::WARN), ["keys have leases that do not exist keys=1"]);
    assert_eq!(restored.machine.lessor().lease_of(b"a"), 0, "the key has no lease");
    assert_eq!(restored.machine.alarms(), &Alarms::default());
}

#[test]
fn store_read_errors_fail_apply_read_and_hash() {
    let disk = disk_with_defects();
    let restored = StateMachine::restore(open(&disk), SETTINGS).expect("the store is valid");
    let RestoredMachine { mut machine, views, .. } = restored;
    let folder = Path::new("/store");
    let names = disk.read_dir(folder).expect("the store's directory exists");
    names.iter().for_each(|name| disk.fail_reads(&folder.join(name)));
    let read_previous = request(|req| req.put = Some(PutRequest { prev_kv: true, ..put("a") }));
    let entry = machine.next_entry(read_previous.encode_to_vec());
    let error = machine.apply(&entry, |_| true).expect_err("the value cannot be read");
    assert!(matches!(error, ApplyError::Store(mvcc::Error::Backend(_))), "{error:?}");
    let range = RangeRequest { key: "a".into(), ..RangeRequest::default() };
    let success = vec![RequestOp { request: Some(Request::RequestRange(range)) }];
    let txn = TxnRequest { success, ..TxnRequest::default() };
    let error = crate::read(&views.latest(), &txn, &mut Operations::default());
    assert!(matches!(error, Err(mvcc::Error::Backend(_))), "{error:?}");
    let error = machine.image().hash().expect_err("a record cannot be read");
    assert!(matches!(error, bolt::Error::Source(_)), "{error:?}");
}
