//! Tests the checks with valid and invalid histories.

use super::*;
use crate::history::{ReceivedMessage, WatchLog};
use crate::load::{END, FIRST};
use api::etcdserverpb::{DeleteRangeRequest, PutRequest, PutResponse, RangeRequest, RangeResponse};
use api::etcdserverpb::{DeleteRangeResponse, LeaseRevokeResponse};
use api::mvccpb::KeyValue;
use checks::WatchSettings;

fn kv(value: &'static str, revision: i64) -> KeyValue {
    KeyValue {
        key: "tester/a".into(),
        value: value.into(),
        create_revision: 2,
        mod_revision: revision,
        version: revision - 1,
        lease: 0,
    }
}

fn operation(request: ClientRequest, response: ClientResponse, from: u64) -> Operation {
    let [from, to] = [from, from + 5].map(Duration::from_millis);
    Operation { client: 0, member: 0, request, from, to, response }
}

fn put(value: &'static str, response: ClientResponse, from: u64) -> Operation {
    let put = Some(PutRequest { key: "tester/a".into(), value: value.into(), ..<_>::default() });
    let request = InternalRaftRequest { put, ..<_>::default() };
    operation(ClientRequest::Write(Box::new(request)), response, from)
}

fn acknowledged(revision: i64) -> ClientResponse {
    ClientResponse::Write(Reply::Put(PutResponse::default()), revision)
}

fn read(kv: KeyValue, revision: i64, from: u64) -> Operation {
    let range = RangeRequest { key: "tester/a".into(), ..<_>::default() };
    let response = RangeResponse { kvs: vec![kv], count: 1, ..<_>::default() };
    operation(ClientRequest::Read(range), ClientResponse::Read(response, revision), from)
}

/// Returns a history whose watcher receives these values at these revisions.
fn history(operations: Vec<Operation>, seen: &[(&'static str, i64)]) -> History {
    let messages = seen.iter().map(|(value, revision)| ReceivedMessage {
        at: Duration::from_millis(50),
        revision: *revision,
        events: vec![KeyEvent { tombstone: false, kv: kv(value, *revision), previous: None }],
    });
    let settings = WatchSettings { key: FIRST.into(), range_end: END.into(), ..<_>::default() };
    let watch_log = WatchLog { settings, start: 2, messages: messages.collect(), error: None };
    let last = seen.last().map_or(1, |(_, revision)| *revision);
    History {
        operations,
        watch_logs: vec![watch_log],
        short_watch_logs: Vec::new(),
        first: 1,
        last,
    }
}

/// Returns the guarantees that a history violates.
fn violations(operations: Vec<Operation>, seen: &[(&'static str, i64)]) -> Vec<&'static str> {
    check(&history(operations, seen), true).iter().map(|violation| violation.guarantee).collect()
}

#[test]
fn a_valid_history_is_accepted() {
    let unknown = || ClientResponse::Unknown("no response".to_owned());
    let operations = vec![
        put("1", acknowledged(2), 0),
        put("2", unknown(), 10),
        put("3", unknown(), 11),
        read(kv("2", 3), 3, 20),
        put("4", acknowledged(4), 30),
    ];
    assert_eq!(violations(operations, &[("1", 2), ("2", 3), ("4", 4)]), [""; 0]);
}

#[test]
fn violations_are_found() {
    let two = || vec![put("1", acknowledged(2), 0), put("2", acknowledged(3), 10)];
    assert_eq!(violations(two(), &[("1", 2)]), [DURABILITY]);
    assert_eq!(violations(two(), &[("2", 3)]), [DURABILITY]);
    assert_eq!(violations(two(), &[("1", 2), ("2", 3), ("9", 4)]), [CAUSES]);
    assert_eq!(violations(two(), &[("1", 2), ("2", 3), ("1", 4)]), [CAUSES]);
    assert_eq!(violations(two(), &[("2", 2), ("1", 3)]), [RESPONSES, ORDER]);
    let with = |read: Operation| two().into_iter().chain([read]).collect();
    let seen = [("1", 2), ("2", 3)];
    assert_eq!(violations(with(read(kv("2", 3), 3, 20)), &seen), [""; 0]);
    assert_eq!(violations(with(read(kv("1", 2), 2, 20)), &seen), [ORDER]);
    assert_eq!(violations(with(read(kv("1", 2), 3, 20)), &seen), [READS]);
    let rejected = put("2", ClientResponse::Rejected("no".to_owned()), 10);
    assert_eq!(violations(vec![put("1", acknowledged(2), 0), rejected], &seen), [RESPONSES]);
}

#[test]
fn a_serializable_read_may_be_old_but_not_wrong() {
    let after_two_puts = |kv, revision| {
        let mut read = read(kv, revision, 20);
        if let ClientRequest::Read(range) = read.request.clone() {
            read.request = ClientRequest::Serializable(range);
        }
        let operations = vec![put("1", acknowledged(2), 0), put("2", acknowledged(3), 10), read];
        violations(operations, &[("1", 2), ("2", 3)])
    };
    assert_eq!(after_two_puts(kv("1", 2), 2), [""; 0]);
    assert_eq!(after_two_puts(kv("1", 2), 3), [READS]);
}

#[test]
fn a_short_watch_may_end_early_but_not_start_late() {
    let operations = vec![put("1", acknowledged(2), 0), put("2", acknowledged(3), 10)];
    let mut history = history(operations, &[("1", 2), ("2", 3)]);
    let mut watch_log = history.watch_logs[0].clone();
    let last = watch_log.messages.pop().expect("the log has two messages");
    history.short_watch_logs.push(watch_log.clone());
    assert!(check(&history, true).is_empty());
    watch_log.messages = vec![last];
    history.short_watch_logs.push(watch_log);
    assert_eq!(check(&history, true)[0].guarantee, WATCHES);
}

#[test]
fn renewed_leases_must_not_expire() {
    let check_lease = |valid_until: u64| {
        let put = Some(PutRequest {
            key: "tester/a".into(),
            value: "1".into(),
            lease: 7,
            ..<_>::default()
        });
        let write = ClientRequest::Write(Box::new(InternalRaftRequest { put, ..<_>::default() }));
        let operations = vec![
            operation(write, acknowledged(2), 0),
            operation(ClientRequest::Renew(7, 3), ClientResponse::Renewed, valid_until - 3000),
        ];
        let mut history = history(operations, &[("1", 2)]);
        let watch_log = &mut history.watch_logs[0];
        watch_log.messages[0].events[0].kv.lease = 7;
        let deleted = KeyValue { key: "tester/a".into(), mod_revision: 3, ..<_>::default() };
        let events = vec![KeyEvent { tombstone: true, kv: deleted, previous: None }];
        watch_log.messages.push(ReceivedMessage {
            at: Duration::from_millis(5000),
            revision: 3,
            events,
        });
        history.last = 3;
        check(&history, true).iter().map(|violation| violation.guarantee).collect::<Vec<_>>()
    };
    assert_eq!(check_lease(4000), [""; 0]);
    assert_eq!(check_lease(6000), [LEASES]);
}

#[test]
fn a_request_after_a_newer_revision_is_not_the_cause() {
    // The lease expires at revision 3, which the watcher receives late. The client does not know this, and revokes the
    // lease after another client has received revision 4.
    let put =
        |lease| PutRequest { key: "tester/a".into(), value: "1".into(), lease, ..<_>::default() };
    let write = |request| ClientRequest::Write(Box::new(request));
    let first = InternalRaftRequest { put: Some(put(7)), ..<_>::default() };
    let revoke = Some(LeaseRevokeRequest { id: 7 });
    let revoke = InternalRaftRequest { lease_revoke: revoke, ..<_>::default() };
    let operations = vec![
        operation(write(first), acknowledged(2), 0),
        self::put("2", acknowledged(4), 3000),
        operation(write(revoke), ClientResponse::Unknown("no response".to_owned()), 4000),
    ];
    let mut history = history(operations, &[("1", 2), ("2", 4)]);
    let messages = &mut history.watch_logs[0].messages;
    messages[0].events[0].kv.lease = 7;
    let deleted = KeyValue { key: "tester/a".into(), mod_revision: 3, ..<_>::default() };
    let events = vec![KeyEvent { tombstone: true, kv: deleted, previous: None }];
    messages.insert(1, ReceivedMessage { at: Duration::from_millis(5000), revision: 4, events });
    messages[2].at = Duration::from_millis(5000);
    (messages[2].events[0].kv.create_revision, messages[2].events[0].kv.version) = (4, 1);
    assert_eq!(check(&history, true), []);
}

#[test]
fn an_unacknowledged_deletion_can_follow_a_lease_expiry() {
    // The lease deletes the key at revision 3, and the client's request at revision 5. The request could explain either
    // deletion.
    let write = |request| ClientRequest::Write(Box::new(request));
    let put = |value: &'static str, lease| {
        let put =
            PutRequest { key: "tester/a".into(), value: value.into(), lease, ..<_>::default() };
        write(InternalRaftRequest { put: Some(put), ..<_>::default() })
    };
    let delete = DeleteRangeRequest { key: "tester/a".into(), ..<_>::default() };
    let delete = InternalRaftRequest { delete_range: Some(delete), ..<_>::default() };
    let operations = vec![
        operation(put("1", 7), acknowledged(2), 0),
        operation(write(delete), ClientResponse::Unknown("no response".to_owned()), 1),
        operation(put("2", 0), acknowledged(4), 2),
    ];
    let mut history = history(operations, &[("1", 2), ("2", 4)]);
    let messages = &mut history.watch_logs[0].messages;
    messages[0].events[0].kv.lease = 7;
    (messages[1].events[0].kv.create_revision, messages[1].events[0].kv.version) = (4, 1);
    let deleted = |revision| {
        let kv = KeyValue { key: "tester/a".into(), mod_revision: revision, ..<_>::default() };
        let events = vec![KeyEvent { tombstone: true, kv, previous: None }];
        ReceivedMessage { at: Duration::from_millis(50), revision, events }
    };
    messages.insert(1, deleted(3));
    messages.push(deleted(5));
    history.last = 5;
    assert_eq!(check(&history, true), []);
    // Without a lease, the first deletion has no explanation.
    history.watch_logs[0].messages[0].events[0].kv.lease = 0;
    let ClientRequest::Write(first) = &mut history.operations[0].request else { unreachable!() };
    first.put.as_mut().expect("the request is a put").lease = 0;
    assert_eq!(check(&history, true)[0].guarantee, CAUSES);
}

#[test]
fn deletions_are_assigned_to_possible_requests() {
    // Both requests could explain the first deletion, and only one of them the second.
    let unknown = || ClientResponse::Unknown("no response".to_owned());
    let delete = |key: &'static str, end: &'static str, from| {
        let delete = DeleteRangeRequest { key: key.into(), range_end: end.into(), prev_kv: false };
        let request = InternalRaftRequest { delete_range: Some(delete), ..<_>::default() };
        operation(ClientRequest::Write(Box::new(request)), unknown(), from)
    };
    let put_b = || {
        let put = Some(PutRequest { key: "tester/b".into(), value: "2".into(), ..<_>::default() });
        let request = InternalRaftRequest { put, ..<_>::default() };
        operation(ClientRequest::Write(Box::new(request)), acknowledged(4), 3)
    };
    let operations = || {
        let all = delete("tester/a", "tester/c", 1);
        vec![put("1", acknowledged(2), 0), all, delete("tester/a", "", 2), put_b()]
    };
    let deleted = |key: &'static str, revision| ReceivedMessage {
        at: Duration::from_millis(50),
        revision,
        events: vec![KeyEvent {
            tombstone: true,
            kv: KeyValue { key: key.into(), mod_revision: revision, ..<_>::default() },
            previous: None,
        }],
    };
    let mut history = history(operations(), &[("1", 2), ("2", 4)]);
    let messages = &mut history.watch_logs[0].messages;
    let b = &mut messages[1].events[0].kv;
    (b.key, b.create_revision, b.version) = ("tester/b".into(), 4, 1);
    messages.insert(1, deleted("tester/a", 3));
    messages.push(deleted("tester/b", 5));
    history.last = 5;
    assert_eq!(check(&history, true), []);
    history.watch_logs[0].messages.push(deleted("tester/b", 6));
    history.last = 6;
    assert_eq!(check(&history, true)[0].guarantee, CAUSES);
}

#[test]
fn a_revocation_can_have_the_revision_at_which_its_last_key_was_deleted() {
    let write = |request, reply, revision, from| {
        let request = ClientRequest::Write(Box::new(request));
        operation(request, ClientResponse::Write(reply, revision), from)
    };
    let put = PutRequest { key: "tester/a".into(), value: "1".into(), lease: 7, ..<_>::default() };
    let put = InternalRaftRequest { put: Some(put), ..<_>::default() };
    let lease_revoke = Some(LeaseRevokeRequest { id: 7 });
    let revoke = InternalRaftRequest { lease_revoke, ..<_>::default() };
    let delete = || {
        let delete = DeleteRangeRequest { key: "tester/a".into(), ..<_>::default() };
        let request = InternalRaftRequest { delete_range: Some(delete), ..<_>::default() };
        let response = DeleteRangeResponse { deleted: 1, ..<_>::default() };
        write(request, Reply::DeleteRange(response), 3, 11)
    };
    let operations = vec![
        write(put, Reply::Put(PutResponse::default()), 2, 0),
        write(revoke, Reply::LeaseRevoke(LeaseRevokeResponse::default()), 3, 10),
        delete(),
    ];
    let mut history = history(operations, &[("1", 2)]);
    let messages = &mut history.watch_logs[0].messages;
    messages[0].events[0].kv.lease = 7;
    let kv = KeyValue { key: "tester/a".into(), mod_revision: 3, ..<_>::default() };
    let events = vec![KeyEvent { tombstone: true, kv, previous: None }];
    messages.push(ReceivedMessage { at: Duration::from_millis(50), revision: 3, events });
    history.last = 3;
    assert_eq!(check(&history, true), []);
    // Two deletions cannot both have removed the key.
    history.operations.push(delete());
    assert_eq!(check(&history, true)[0].guarantee, DURABILITY);
}
