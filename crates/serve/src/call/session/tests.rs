//! Tests of the order of requests, and of the tasks of a session.

use super::*;
use crate::call::caller::Caller;
use crate::call::connection::Connection;
use crate::call::request_queue::WAITING_REQUESTS_MAX;
use crate::grpc::response_queue::ResponseQueue;
use crate::methods::Method;
use crate::services::auth;
use crate::services::lease::{self, KeepAlive};
use crate::services::watch::Watch;
use crate::testing::Member;
use api::etcdserverpb::watch_request::RequestUnion;
use api::etcdserverpb::{
    AuthRoleAddRequest, LeaseGrantRequest, LeaseKeepAliveRequest, WatchCreateRequest, WatchRequest,
};
use server::Config;
use server::config::AuthConfig;
use std::time::Duration;
use tokio::time::{sleep, timeout};

async fn open<M: StreamMethod>(member: &Member, caller: Caller) -> Session<M, ResponseQueue> {
    Session::open(member.call(&caller, Method::Watch).await, ResponseQueue::default())
}

/// Waits until all tasks of a session have ended, each of which has a reference to the method.
async fn wait_for_tasks<M: StreamMethod>(session: Session<M, ResponseQueue>) {
    let method = Arc::downgrade(&session.method);
    assert!(method.strong_count() > 1, "the session has started a task");
    drop(session);
    let ended = async {
        while method.strong_count() > 0 {
            sleep(Duration::from_millis(1)).await;
        }
    };
    timeout(Duration::from_secs(20), ended).await.expect("no task remains");
}

/// Starts a member with the lease 1. Returns a request that renews it.
async fn member_with_lease() -> (Member, Bytes) {
    // `Member::enable_auth` requires `client_cert_auth`.
    let config = Config {
        auth: AuthConfig { client_cert_auth: true, bcrypt_cost: 4, ..<_>::default() },
        ..Config::default()
    };
    let (member, caller) = (Member::start_with(config).await, Caller::default());
    let call = member.call(&caller, Method::LeaseGrant).await;
    lease::grant(call, LeaseGrantRequest { ttl: 600, id: 1 }).await.expect("a new lease");
    (member, LeaseKeepAliveRequest { id: 1 }.encode_to_vec().into())
}

/// A malformed request ends the stream. Further requests can arrive before the client knows this, and must not
/// renew a lease.
#[tokio::test]
async fn requests_after_the_end_of_the_stream_are_ignored() {
    let (member, renewal) = member_with_lease().await;
    let mut stream = open::<KeepAlive>(&member, Caller::default()).await;
    stream.message(renewal.clone());
    stream.message(Bytes::from_static(b"\xff"));
    stream.message(renewal);
    stream.half_closed();
    let leases = &member.server.metrics().leases;
    assert_eq!((leases.renewed.get(), leases.receive_failures.get()), (1, 1));
    member.server.stop().await;
}

#[tokio::test]
async fn an_immediate_renewal_records_its_client() {
    let (member, renewal) = member_with_lease().await;
    let usage = &member.resources().usage;
    let connection = Connection::default().with_usage(Some(usage.connect(None)));
    let caller = Caller { connection: connection.into(), ..Caller::default() };
    let mut stream = open::<KeepAlive>(&member, caller).await;
    stream.message(renewal);
    assert!(stream.queue.is_none());
    // The arguments are the lease ids, the user names, and a limit for the result.
    assert_eq!(usage.lease_clients(&[1], [], 9).len(), 1);
    member.server.stop().await;
}

/// The task drops queued renewals once the client has disconnected. Otherwise, they would keep the leases of a
/// crashed client alive.
#[tokio::test]
async fn a_disconnected_client_renews_no_leases() {
    let (member, renewal) = member_with_lease().await;
    let root = member.enable_auth().await;
    let mut stream = open::<KeepAlive>(&member, root).await;
    stream.sink.end(Status::OK);
    // With authentication, a task renews the lease.
    stream.message(renewal);
    assert!(stream.queue.is_some());
    wait_for_tasks(stream).await;
    assert_eq!(member.server.metrics().leases.renewed.get(), 0);
    member.server.stop().await;
}

/// A request waits if its token is unknown, because another member may have issued the token a moment ago. Further
/// requests that the client sends during this wait must be queued, and each must get a response.
#[tokio::test]
async fn requests_are_queued_while_the_token_is_unknown() {
    let _limit = WAITING_REQUESTS_MAX.set(1);
    let config = Config {
        auth: AuthConfig { client_cert_auth: true, bcrypt_cost: 4, ..<_>::default() },
        ..Config::default()
    };
    let member = Member::start_with(config).await;
    let root = member.enable_auth().await;
    // A token ends with the index of the log entry that created it. The member waits until it has applied this one.
    let token = format!("unknown.{}", member.server.status().applied + 3);
    let caller = Caller::default().with_token(token.as_bytes());
    let mut watch = open::<Watch>(&member, caller).await;
    let create = WatchCreateRequest { key: "a".into(), ..WatchCreateRequest::default() };
    let create = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    for _ in 0..3 {
        watch.message(create.encode_to_vec().into());
        assert!(watch.queue.is_some(), "the request waits for the token's index");
    }
    // The task has not run yet, and only the first request is within `WAITING_REQUESTS_MAX`.
    assert_eq!(watch.queue.as_ref().map(RequestQueue::guards), Some(2));
    let responses = || member.server.metrics().watches.control_sends.read().count;
    assert_eq!(responses(), 0);
    let call = member.call(&root, Method::RoleAdd).await;
    // These entries advance the applied index beyond the index in the token.
    for name in ["a", "b", "c", "d", "e"] {
        auth::role_add(call, AuthRoleAddRequest { name: name.into() })
            .await
            .expect("root may add a role");
    }
    // All three watchers are rejected, because the entry at that index has not created the token.
    let all_responses = async {
        while responses() < 3 {
            sleep(Duration::from_millis(1)).await;
        }
    };
    timeout(Duration::from_secs(20), all_responses)
        .await
        .expect("all three requests get a response");

    watch.sink.end(Status::OK);
    watch.message(create.encode_to_vec().into());
    wait_for_tasks(watch).await;
    member.server.stop().await;
}

/// Dropping a `Watch` or a `KeepAlive` must stop its tasks. Otherwise, each closed stream would use memory until
/// the member stops.
#[tokio::test]
async fn a_closed_stream_leaves_no_task() {
    let config = Config {
        auth: AuthConfig { recheck_watches: true, ..<_>::default() },
        ..Config::default()
    };
    let member = Member::start_with(config).await;
    let caller = Caller { needs_leader: true, ..Caller::default() };
    let keep_alive = open::<KeepAlive>(&member, caller.clone()).await;
    let watch = open::<Watch>(&member, caller).await;
    wait_for_tasks(keep_alive).await;
    wait_for_tasks(watch).await;
    member.server.stop().await;
}

#[tokio::test]
async fn a_shared_monitor_ends_open_and_later_streams_but_forgets_closed_ones() {
    let (member, caller) = (Member::start_with(Config::default()).await, Caller::default());
    let (call, mut monitor) = (member.call(&caller, Method::Watch).await, SharedMonitor::new());
    let mut open =
        || Session::<KeepAlive, _>::open_shared(call, ResponseQueue::default(), &mut monitor);
    let wait_for_end = async |stream: Session<KeepAlive, ResponseQueue>| {
        let ended = async {
            while !stream.sink.is_closed() {
                sleep(Duration::from_millis(1)).await;
            }
        };
        timeout(Duration::from_secs(20), ended).await.expect("the stream ends");
    };
    let forgotten = open().sink.clone();
    let streams = [open(), open()];
    member.server.stop().await;
    for stream in streams {
        wait_for_end(stream).await;
    }
    wait_for_end(open()).await;
    assert!(!forgotten.is_closed());
}
