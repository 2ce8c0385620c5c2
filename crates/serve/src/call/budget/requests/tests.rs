//! Tests the memory for requests: its rules with a paused clock, and their effect on gRPC calls.

use super::*;
use crate::config::Http2Limits;
use crate::metrics::Metrics;
use crate::testing::Member;
use api::etcdserverpb::{PutRequest, RequestOp, TxnRequest};
use futures_util::future::select_all;
use futures_util::{FutureExt as _, stream};
use h2::SendStream;
use h2::client::{ResponseFuture, SendRequest};
use prost::Message as _;
use server::Config;
use server::config::RequestConfig;
use std::pin::pin;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

const MIB: usize = 1 << 20;
const TIMEOUT: Duration = Duration::from_secs(60);

/// Returns a budget with 1 MiB for large requests, and 3 MiB for the backlog.
fn small_budget() -> Budget {
    Budget::new(16 << 20, 0, Arc::default())
}

fn memory_of(budget: &Budget, user: &str) -> RequestMemory {
    let connection = Connection::default();
    connection.account.set_user(user);
    budget.for_request(&connection)
}

#[tokio::test(start_paused = true)]
async fn a_slow_sender_loses_its_share_only_if_others_wait() {
    let budget = small_budget();
    let mut slow = memory_of(&budget, "slow");
    let mut body = crate::body::in_parts(stream::pending::<Result<Bytes, Status>>());
    assert!(timeout(TIMEOUT, slow.next_frame(&mut body, MIB)).await.is_err());

    let mut other = memory_of(&budget, "other");
    other.request_share(MIB, 0).expect("the request can wait");
    let frame = timeout(TIMEOUT, slow.next_frame(&mut body, MIB)).await.expect("the share ends");
    assert_eq!(frame.err(), Some(exhausted()));
    drop(slow);
    assert!(other.granted().now_or_never().is_some());
}

#[tokio::test(start_paused = true)]
async fn a_long_call_continues_without_its_share_if_others_wait() {
    let budget = small_budget();
    let mut lock = memory_of(&budget, "lock");
    lock.reserve(MIB, 0).await.expect("the budget is free");

    let (mut other, start) = (memory_of(&budget, "other"), Instant::now());
    let call = pin!(sleep(TIMEOUT));
    let wait = async { other.reserve(MIB, 0).await.map(|()| start.elapsed()) };
    let ((), waited) = tokio::join!(hold_during(Some(lock), call), wait);
    assert_eq!(waited, Ok(STALLED_CLIENT_TIMEOUT.get()));
}

#[tokio::test(start_paused = true)]
async fn calls_that_need_a_larger_share_do_not_block_each_other() {
    let budget = small_budget();
    let mut calls = [memory_of(&budget, "a"), memory_of(&budget, "b")];
    for memory in &mut calls {
        memory.reserve(MIB / 2, 0).await.expect("the budget is free");
    }

    let grow = async |mut memory: RequestMemory| memory.reserve(MIB, MIB / 2).await;
    let results = timeout(TIMEOUT, futures_util::future::join_all(calls.map(grow))).await;
    assert_eq!(results.expect("no deadlock"), [Ok(()), Ok(())]);
    assert_eq!(budget.backlog_bytes(), 0);
}

#[test]
fn the_waiting_requests_of_one_user_leave_space_for_another() {
    let budget = small_budget();
    let _all_shares = budget.take_all_shares();
    let wait = |user: &str| {
        let mut memory = memory_of(&budget, user);
        memory.request_share(MIB, SMALL_REQUEST_BYTES).ok().map(|()| memory)
    };

    let waiting = Vec::from_iter((0..100).map_while(|_| wait("careless")));
    assert_eq!(waiting.len(), 3 * MIB / SMALL_REQUEST_BYTES);
    assert!(wait("neighbour").is_some());
    assert_eq!(memory_of(&budget, "careless").count(UNCOUNTED_BYTES), Ok(()));
}

/// A connection to a member with the budget of [`small_budget`].
struct Subject {
    member: Member,
    budget: Budget,
    client: SendRequest<Bytes>,
    _stop: watch::Sender<bool>,
}

impl Subject {
    async fn start() -> Self {
        let requests = RequestConfig { memory_budget: 16 << 20, ..<_>::default() };
        let member = Member::start_with(Config { requests, ..Config::default() }).await;
        let limits = Http2Limits {
            max_concurrent_streams: u32::MAX,
            keepalive_min_time: Duration::ZERO,
            keepalive_interval: Duration::from_secs(7200),
            keepalive_timeout: Duration::from_secs(20),
        };
        let metrics = Arc::clone(&Metrics::new(false).requests);
        let api = crate::Api::grpc(&member.server, metrics, limits);
        let budget = api.grpc_service().expect("it has calls").resources.budget().clone();

        let (near, far) = tokio::io::duplex(1 << 16);
        let (stop, stopping) = watch::channel(false);
        tokio::spawn(async move { api.serve(far, crate::Client::default(), stopping).await });
        let (client, connection) = h2::client::handshake(near).await.expect("a connection");
        tokio::spawn(connection);
        Self { member, budget, client, _stop: stop }
    }

    /// Starts a call. With `gzip`, a unary call is no fast call.
    async fn send(
        &self,
        method: Method,
        encoding: &str,
        data: Bytes,
    ) -> (ResponseFuture, SendStream<Bytes>) {
        let head = http::Request::post(format!("http://a/{}", method.name()))
            .header("content-type", "application/grpc")
            .header("grpc-encoding", encoding);
        let head = head.body(()).expect("a valid head");
        let mut client = self.client.clone().ready().await.expect("the connection is open");
        let (response, mut body) = client.send_request(head, false).expect("a stream");
        body.send_data(data, false).expect("an open stream");
        (response, body)
    }

    async fn assert_serves_renewals_and_health_checks(&self) {
        for method in [Method::LeaseKeepAlive, Method::HealthCheck] {
            let (response, _body) = self.send(method, "identity", grpc::frame(&[])).await;
            assert_eq!(error_of(response).await, None, "{method:?}");
        }
    }
}

/// Returns the status of a call that ends without a message.
async fn error_of(response: ResponseFuture) -> Option<Status> {
    let response = timeout(TIMEOUT, response).await.expect("the member responds");
    Status::read(response.expect("no reset").headers())
}

fn compressed(message: &[u8]) -> Bytes {
    let content = grpc::gzip::compress([message].into_iter()).expect("the output is in memory");
    let mut frame = grpc::frame(&[&content[..]]).to_vec();
    frame[0] = 1;
    frame.into()
}

#[tokio::test]
async fn unfinished_messages_are_rejected_when_they_exceed_the_backlog() {
    // The watch has an empty request before the unfinished one.
    for (method, encoding, earlier, len) in [
        (Method::Watch, "identity", grpc::frame(&[]), 1_500_000),
        (Method::Put, "identity", Bytes::new(), 100_000),
        (Method::Put, "gzip", Bytes::new(), 100_000),
    ] {
        let subject = Subject::start().await;
        let prefix = grpc::prefix(len).expect("a valid length");
        let data = Bytes::from([&earlier[..], &prefix[..], &b"start"[..]].concat());
        let (mut responses, mut bodies) = (Vec::new(), Vec::new());
        for _ in 0..40 {
            let (response, body) = subject.send(method, encoding, data.clone()).await;
            responses.push(Box::pin(error_of(response)));
            bodies.push(body);
        }

        let (error, _, responses) = select_all(responses).await;
        assert_eq!(error, Some(exhausted()), "{method:?}, {encoding}");
        subject.assert_serves_renewals_and_health_checks().await;
        assert!(subject.budget.backlog_bytes() <= 3 << 20);

        drop((responses, bodies));
        let released = async {
            while subject.budget.backlog_bytes() > 0 {
                sleep(Duration::from_millis(1)).await;
            }
        };
        timeout(TIMEOUT, released).await.expect("cancelled calls release their memory");
        subject.member.server.stop().await;
    }
}

#[tokio::test]
async fn large_requests_wait_for_a_share_at_their_decompressed_size() {
    let subject = Subject::start().await;
    let put = PutRequest { key: "a".into(), value: vec![0; 500_000].into(), ..<_>::default() };
    let put = put.encode_to_vec();

    for data in [grpc::frame(&[&put[..]]), compressed(&put)] {
        let all_shares = subject.budget.take_all_shares();
        let (mut response, _body) = subject.send(Method::Put, "gzip", data).await;
        assert!(timeout(Duration::from_millis(200), &mut response).await.is_err());
        subject.assert_serves_renewals_and_health_checks().await;

        drop(all_shares);
        assert_eq!(error_of(response).await, None);
    }
    subject.member.server.stop().await;
}

#[tokio::test]
async fn a_transaction_that_exceeds_the_budget_when_decoded_is_rejected_with_the_flag() {
    let subject = Subject::start().await;
    for (operations, expected) in [(2_000, "too many operations"), (200_000, "--memory-budget")] {
        let txn = TxnRequest { success: vec![RequestOp::default(); operations], ..<_>::default() };
        let txn = txn.encode_to_vec();
        for (encoding, data) in [("identity", grpc::frame(&[&txn[..]])), ("gzip", compressed(&txn))]
        {
            let (response, _body) = subject.send(Method::Txn, encoding, data).await;
            let error = error_of(response).await.expect("the call fails");
            assert!(error.message.contains(expected), "{encoding}: {error}");
        }
    }
    subject.member.server.stop().await;
}
