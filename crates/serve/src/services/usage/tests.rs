//! Tests the usage statistics of a running member.
//!
//! A `Call` does not record the method for which it was admitted, so the tests reuse it for other methods.

use super::*;
use crate::call::caller::Caller;
use crate::call::connection::Connection;
use crate::methods::Method;
use crate::services::{kv, lease};
use crate::testing::Member;
use api::etcdserverpb::request_op::Request;
use api::etcdserverpb::{
    DeleteRangeRequest, LeaseGrantRequest, PutRequest, RangeRequest, RequestOp, TxnRequest,
};
use api::quoratepb::Activity;
use futures_util::FutureExt as _;
use server::Config;
use server::config::{AuthConfig, RequestConfig};
use std::pin::pin;

/// Returns a client at `10.0.0.1:port`, which has its own row in the statistics.
fn client(member: &Member, port: u16) -> Caller {
    let address = Some(([10, 0, 0, 1], port).into());
    let client = member.resources().usage.connect(address);
    let connection = Connection::from(address).with_usage(Some(client));
    Caller { connection: Arc::new(connection), ..Caller::default() }
}

fn put(key: &'static str, len: usize) -> PutRequest {
    PutRequest { key: key.into(), value: vec![0; len].into(), ..PutRequest::default() }
}

/// Returns all rows of a group, the highest load first.
async fn rows(member: &Member, caller: &Caller, group: Group) -> Vec<Activity> {
    let call = member.call(caller, Method::UsageActivity).await;
    let request = ActivityRequest { group: group.into(), ..ActivityRequest::default() };
    activity(call, request).await.expect("a valid request").rows
}

#[tokio::test]
async fn requests_count_for_their_clients_and_prefixes() {
    let member = Member::start().await;
    // The first client puts keys. The second client reads them, and then deletes them.
    let (first, second) = (client(&member, 1), client(&member, 2));
    let call = member.call(&first, Method::Put).await;
    for _ in 0..3 {
        kv::put_async(call, put("/a/1", 96)).await.expect("a valid request");
    }
    let ops = vec![RequestOp { request: Some(Request::RequestPut(put("/a/2", 96))) }];
    let txn = TxnRequest { success: ops, ..TxnRequest::default() };
    kv::txn_async(call, txn).await.map(drop).expect("a valid request");
    let range = RangeRequest { key: "/a/".into(), range_end: "/a0".into(), ..<_>::default() };
    let call = member.call(&second, Method::Range).await;
    kv::range_async(call, range.clone()).await.map(drop).expect("a valid request");
    let ops = vec![RequestOp { request: Some(Request::RequestRange(range)) }];
    let txn = TxnRequest { success: ops, ..TxnRequest::default() };
    kv::txn_async(call, txn).await.map(drop).expect("a valid request");
    let delete = DeleteRangeRequest { key: "/a/".into(), range_end: "/a0".into(), prev_kv: false };
    kv::delete_range_async(call, delete).await.map(drop).expect("a valid request");

    let clients = rows(&member, &first, Group::Client).await;
    let [first_row, second_row] = &clients[..] else {
        panic!("there are two clients: {clients:?}")
    };
    assert_eq!((&*first_row.client, &first_row.prefix[..]), ("10.0.0.1:1", &b"/a/"[..]));
    // Each put has a key of 4 bytes and a value of 96.
    assert_eq!((first_row.writes, first_row.written_bytes, first_row.reads), (4, 400, 0));
    assert_eq!((&*second_row.client, second_row.reads, second_row.deletes), ("10.0.0.1:2", 2, 1));
    assert!((400..500).contains(&second_row.read_bytes), "{second_row:?}");
    let prefixes = rows(&member, &first, Group::Prefix).await;
    assert_eq!(prefixes.len(), 1, "{prefixes:?}");
    assert_eq!((prefixes[0].writes, prefixes[0].reads, prefixes[0].deletes), (4, 2, 1));
    // The load is 0.5 for each of the two reads, 1 for the deletion, 0.25 for its second deleted key, and a little for
    // the keys and bytes that were read.
    assert!((2.25..2.35).contains(&second_row.load), "{second_row:?}");
    member.server.stop().await;
}

#[tokio::test]
async fn slow_requests_are_counted() {
    // With this threshold, every request is slow.
    let config = Config {
        requests: RequestConfig { warning_request: Duration::ZERO, ..<_>::default() },
        ..Config::default()
    };
    let member = Member::start_with(config).await;
    let callers = [client(&member, 1), Caller::default()];
    for caller in &callers {
        let call = member.call(caller, Method::Put).await;
        kv::put_async(call, put("/a/1", 1)).await.expect("a valid request");
        let range = RangeRequest { key: "/a/1".into(), ..RangeRequest::default() };
        kv::range_async(call, range).await.map(drop).expect("a valid request");
    }
    let rows = rows(&member, &callers[0], Group::Client).await;
    assert_eq!(rows.iter().map(|row| row.slow_requests).collect::<Vec<_>>(), [2, 2]);
    member.server.stop().await;
}

#[tokio::test]
async fn root_sees_the_statistics_of_users_and_anonymous_callers_are_rejected() {
    let config = Config {
        auth: AuthConfig { client_cert_auth: true, bcrypt_cost: 4, ..<_>::default() },
        ..Config::default()
    };
    let member = Member::start_with(config).await;
    let root = member.enable_auth().await;
    let call = member.call(&root, Method::Put).await;
    kv::put_async(call, put("/a/1", 1)).await.expect("root may put");
    let rows = rows(&member, &root, Group::User).await;
    assert_eq!((rows.len(), &*rows[0].user, rows[0].writes), (1, "root", 1));
    for method in [Method::UsageActivity, Method::UsageStorage, Method::UsageLeaseClients] {
        let anonymous = Caller::default();
        let call = Call::admit(member.resources(), &anonymous, method).await;
        assert!(call.is_err(), "{method:?}");
    }
    member.server.stop().await;
}

#[tokio::test]
async fn grants_and_renewals_record_their_clients() {
    let config = Config {
        auth: AuthConfig { client_cert_auth: true, bcrypt_cost: 4, ..<_>::default() },
        ..Config::default()
    };
    let member = Member::start_with(config).await;
    let root = member.enable_auth().await;
    let [granting, renewing] = [1, 2]
        .map(|port| Caller { credentials: root.credentials.clone(), ..client(&member, port) });
    let request = LeaseGrantRequest { ttl: 600, id: 0 };
    let call = member.call(&granting, Method::LeaseGrant).await;
    let id = lease::grant(call, request).await.expect("a new lease").id;
    // Lease 7 does not exist, so it gets no row.
    let leases = vec![id, 7];
    for id in &leases {
        lease::renew(member.resources(), &renewing, *id).await.expect("root may renew");
    }
    let call = member.call(&root, Method::UsageLeaseClients).await;
    let response = lease_clients(call, LeaseClientsRequest { leases }).await.expect("root may");
    let rows: Vec<_> =
        response.rows.iter().map(|row| (row.lease, &*row.client, &*row.user)).collect();
    assert_eq!(rows, [(id, "10.0.0.1:1", "root"), (id, "10.0.0.1:2", "root")]);
    member.server.stop().await;
}

/// The `period` of an `ActivityRequest` is the time in milliseconds during which the member measures the load.
#[tokio::test]
async fn the_measurement_period_starts_when_the_activity_request_arrives() {
    let member = Member::start().await;
    let caller = client(&member, 1);
    let call = member.call(&caller, Method::Put).await;
    kv::put_async(call, put("/a/1", 1)).await.expect("a valid request");
    let request = ActivityRequest { period: 10, ..ActivityRequest::default() };
    let mut response = pin!(activity(call, request));
    assert!(response.as_mut().now_or_never().is_none(), "the period has just started");
    kv::put_async(call, put("/a/1", 1)).await.expect("a valid request");
    let response = response.await.expect("a valid request");
    assert_eq!(response.total.as_ref().map(|total| total.writes), Some(1));
    assert!(response.period >= 10, "{response:?}");
    member.server.stop().await;
}

#[tokio::test]
async fn stored_keys_are_listed_by_prefix() {
    let member = Member::start().await;
    for (key, len) in [("/a/1", 10), ("/a/2", 10), ("/b/1", 1000), ("/a/1", 10)] {
        member.put(key, len).await;
    }
    let caller = Caller::default();
    let call = member.call(&caller, Method::UsageStorage).await;
    let request = StorageRequest { prefix: "/".into(), ..StorageRequest::default() };
    let response = storage(call, request).await.expect("a valid request");
    let rows: Vec<_> =
        response.rows.iter().map(|row| (&row.prefix[..], row.keys, row.old_revisions)).collect();
    assert_eq!(rows, [(&b"/b/"[..], 1, 0), (b"/a/", 2, 1)]);
    assert_eq!(response.total.map(|total| total.keys), Some(3));
    member.server.stop().await;
}

#[tokio::test]
async fn invalid_requests_name_their_field() {
    let member = Member::start().await;
    let caller = Caller::default();
    let call = member.call(&caller, Method::UsageActivity).await;
    for (group, period, limit, text) in [
        (7, 0, 0, "group: choose CLIENT, PREFIX or USER"),
        (0, -1, 0, "period: choose 0 to 600000 milliseconds"),
        (0, 600_001, 0, "period: choose 0 to 600000 milliseconds"),
        (0, 0, -1, "limit: choose at least 1, or 0 for 100 rows"),
    ] {
        let rejected = activity(call, ActivityRequest { group, period, limit }).await;
        assert_eq!(rejected.map(drop), Err(Status::new(Code::InvalidArgument, text)));
    }
    let request = StorageRequest { depth: -1, ..StorageRequest::default() };
    assert!(storage(call, request).await.is_err_and(|error| error.message.starts_with("depth:")));
    member.server.stop().await;
}

#[test]
fn a_response_has_a_maximum_number_of_rows() {
    let _limit = USAGE_ROWS_MAX.set(7);
    assert_eq!([rows_max(6), rows_max(7), rows_max(8)], [Ok(6), Ok(7), Ok(7)]);
}

#[test]
fn a_period_has_a_maximum_length() {
    assert_eq!(period_duration(600_000), Ok(ACTIVITY_PERIOD_MAX));
    assert_eq!(period_duration(600_001), Err(invalid("period: choose 0 to 600000 milliseconds")));
}

#[tokio::test]
async fn calls_without_keys_count_for_their_methods() {
    let member = Member::start().await;
    member.put("a", 100_000).await;
    let caller = client(&member, 1);
    for method in
        [Method::LeaseGrant, Method::LeaseLeases, Method::HashKV, Method::Snapshot, Method::Status]
    {
        member.call(&caller, method).await;
    }
    lease::renew(member.resources(), &caller, 7).await.expect("a missing lease is no error");
    let rows = rows(&member, &caller, Group::Prefix).await;
    let rows = rows.iter().filter(|row| row.client == "10.0.0.1");
    let rows: Vec<_> = rows
        .map(|row| (&row.prefix[..], row.reads, row.writes, row.read_bytes >= 100_000))
        .collect();
    let expected: [(&[u8], _, _, _); 5] = [
        (b"(HashKV)", 1, 0, true),
        (b"(Snapshot)", 1, 0, true),
        (b"(LeaseGrant)", 0, 1, false),
        (b"(LeaseKeepAlive)", 1, 0, false),
        (b"(LeaseLeases)", 1, 0, false),
    ];
    assert_eq!(rows.len(), expected.len(), "{rows:?}");
    assert!(expected.iter().all(|row| rows.contains(row)), "{rows:?}");
    member.server.stop().await;
}
