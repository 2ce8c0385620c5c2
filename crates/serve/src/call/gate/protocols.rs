//! Tests that each method leaves the same records over gRPC, as JSON, and from inside the process.

use crate::audit::testing::TestLog;
use crate::call::caller::Caller;
use crate::call::connection::Connection;
use crate::config::Http2Limits;
use crate::http::{Access, Http};
use crate::methods::Method;
use crate::metrics::Metrics;
use crate::spans::Tracer;
use crate::testing::Member;
use crate::{Api, Client};
use api::quoratepb::Activity;
use api::quoratepb::activity_request::Group;
use api::schema;
use bytes::Bytes;
use futures_util::stream::{self, BoxStream, StreamExt as _};
use grpc::MessageReader;
use http::{HeaderMap, Request};
use http_body_util::{BodyExt as _, Full};
use hyper_util::rt::TokioIo;
use server::Config;
use server::config::{AuthConfig, RequestConfig};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{DuplexStream, duplex};
use tokio::sync::watch;
use tokio::time::timeout;
use transcode::routes::ROUTES;

const TIMEOUT: Duration = Duration::from_secs(60);

/// The metrics that depend only on the calls.
const METRICS: [&str; 7] = [
    "grpc_server_",
    "etcd_server_client_requests_total",
    "etcd_mvcc_put_total",
    "etcd_mvcc_range_total",
    "etcd_debugging_lease_renewed_total",
    "etcd_debugging_mvcc_events_total",
    "etcd_debugging_server_watch_send_loop_watch_stream_duration_seconds_count",
];

#[derive(Debug, Clone, Copy)]
enum Protocol {
    Grpc,
    Json,
    InProcess,
}

/// The number of messages in each part of a response.
type MessageCounts = BoxStream<'static, usize>;

/// Returns the request for a method. Some of the empty ones are invalid, so that errors are compared too.
fn json(method: Method) -> &'static str {
    match method {
        Method::Put
        | Method::Range
        | Method::DeleteRange
        | Method::RangeStream
        | Method::ExploreHistory => r#"{"key":"L2Ev"}"#,
        Method::Txn => r#"{"success":[{"request_put":{"key":"L2Iv"}}]}"#,
        Method::Watch => r#"{"create_request":{"key":"L2Iv","start_revision":1}}"#,
        Method::LeaseGrant => r#"{"ID":7,"TTL":600}"#,
        Method::LeaseKeepAlive | Method::LeaseTimeToLive => r#"{"ID":7}"#,
        Method::Lock => r#"{"name":"bA==","lease":7}"#,
        Method::Campaign => r#"{"name":"ZQ==","lease":7}"#,
        Method::Leader | Method::Observe => r#"{"name":"ZQ=="}"#,
        Method::UserAdd | Method::UserGet | Method::RoleAdd => r#"{"name":"a"}"#,
        _ => "{}",
    }
}

fn message(method: Method) -> Vec<u8> {
    let Some(types) = schema::Method::by_name(method.name()) else { return Vec::new() };
    transcode::from_json(&schema::MESSAGES[types.request], json(method).as_bytes())
        .expect("valid JSON")
        .0
}

async fn call_grpc(stream: DuplexStream, method: Method) -> MessageCounts {
    let (mut client, connection) = h2::client::handshake(stream).await.expect("a connection");
    tokio::spawn(connection);
    let head = Request::post(format!("http://a/{}", method.name()))
        .header("content-type", "application/grpc")
        .body(());
    let (response, mut body) =
        client.send_request(head.expect("a valid head"), false).expect("a stream");
    let message = message(method);
    let prefix = [0, 0, 0, 0, u8::try_from(message.len()).expect("a short message")];
    body.send_data([&prefix[..], &message[..]].concat().into(), true).expect("an open stream");
    let (mut body, mut reader) =
        (response.await.expect("a response").into_body(), MessageReader::default());
    let mut window = body.flow_control().clone();
    let count = move |data: Result<Bytes, h2::Error>| {
        let mut data = data.expect("no reset");
        window.release_capacity(data.len()).expect("the bytes were received");
        std::iter::from_fn(|| {
            reader.next_message(&mut data, false, 1 << 30).expect("valid messages")
        })
        .count()
    };
    stream::poll_fn(move |context| body.poll_data(context)).map(count).boxed()
}

async fn call_json(stream: DuplexStream, path: &str, method: Method) -> MessageCounts {
    let (mut client, connection) =
        hyper::client::conn::http1::handshake(TokioIo::new(stream)).await.expect("a connection");
    tokio::spawn(connection);
    let request = Request::post(format!("/v3/{path}"))
        .header("host", "a")
        .body(Full::<Bytes>::from(json(method)));
    let response = client.send_request(request.expect("a valid head")).await.expect("a response");
    response
        .into_body()
        .into_data_stream()
        .map(|data| data.expect("a whole body").split(|byte| *byte == b'\n').count() - 1)
        .boxed()
}

/// A member with all kinds of records.
struct Subject {
    member: Member,
    metrics: Arc<Metrics>,
    log: TestLog,
    api: Api,
}

impl Subject {
    async fn start(tracer: Tracer) -> Self {
        let config = Config {
            auth: AuthConfig { bcrypt_cost: 4, ..<_>::default() },
            requests: RequestConfig { warning_request: TIMEOUT, ..<_>::default() },
            ..Config::default()
        };
        let (member, log) = (Member::start_with(config).await, TestLog::open("log"));
        let metrics = Arc::new(Metrics::new(false));
        metrics.requests.trace(tracer);
        let limits = Http2Limits {
            max_concurrent_streams: 1,
            keepalive_min_time: TIMEOUT,
            keepalive_interval: TIMEOUT,
            keepalive_timeout: TIMEOUT,
        };
        let api = Api::grpc(&member.server, Arc::clone(&metrics.requests), limits);
        let http = Http::new(member.server.clone(), Arc::clone(&metrics), Access::default());
        let http = http.with_gateway(api.grpc_service().expect("a gRPC API"));
        let api = api.with_http(http).with_audit_log(Some(Arc::clone(&log.log)));
        Self { member, metrics, log, api }
    }

    /// Makes a call on a new connection. A stream without an end of its own is ended after `messages` responses.
    async fn call(&self, protocol: Protocol, method: Method, messages: usize) {
        let (stop, stopping) = watch::channel(false);
        let connect = || {
            let ((near, far), api, stopping) =
                (duplex(1 << 16), self.api.clone(), stopping.clone());
            tokio::spawn(async move { api.serve(far, Client::default(), stopping).await });
            near
        };
        let route = ROUTES.iter().find(|(_, name)| *name == method.name());
        let mut counts = match (protocol, route) {
            (Protocol::Json, Some((path, _))) => call_json(connect(), path, method).await,
            // As in etcd, `RangeStream` and the health service have no route.
            (Protocol::Grpc | Protocol::Json, _) => call_grpc(connect(), method).await,
            (Protocol::InProcess, _) => self.call_in_process(method, stopping.clone()).await,
        };
        let mut received = 0;
        while let Some(count) = counts.next().await {
            received += count;
            stop.send_replace(received >= messages);
        }
    }

    async fn call_in_process(
        &self,
        method: Method,
        stopping: watch::Receiver<bool>,
    ) -> MessageCounts {
        let connection = Connection::from(None)
            .with_audit_log(Some(self.log.client()))
            .with_usage(Some(self.metrics.requests.usage.connect(None)))
            .with_draining(stopping);
        let caller = Caller { connection: Arc::new(connection), ..Caller::default() };
        let requests = stream::iter([Ok(message(method).into())]).boxed();
        let service = self.api.grpc_service().expect("a gRPC API");
        match service.call(method, &HeaderMap::new(), &caller, requests).await {
            Ok(replies) => replies.decoded::<()>().map(|_| 1).boxed(),
            Err(_) => stream::empty().boxed(),
        }
    }
}

/// Calls all methods, and then again without the necessary user. Returns the spans, metrics, usage and audit lines.
async fn records(protocol: Protocol) -> Vec<String> {
    let (tracer, mut spans) = Tracer::recording();
    let (subject, mut records) = (Subject::start(tracer).await, Vec::new());
    for is_denied in [false, true] {
        if is_denied {
            subject.member.enable_auth().await;
        }
        // At the first renewal, the lease does not exist yet.
        for method in Method::all().chain([Method::LeaseKeepAlive]) {
            let messages = match method {
                Method::Watch if !is_denied => 2,
                Method::Watch | Method::HealthWatch | Method::Observe => 1,
                _ => usize::MAX,
            };
            let ended = timeout(TIMEOUT, subject.call(protocol, method, messages)).await;
            assert!(ended.is_ok(), "{method:?} over {protocol:?} does not end");
            records.extend(timeout(TIMEOUT, spans.next()).await.expect("each call has a span"));
        }
    }
    let Subject { member, metrics, log, .. } = subject;
    let page = metrics.page(&member.server, &HeaderMap::new(), true).await;
    let page = page.into_body().collect().await.expect("a whole page").to_bytes();
    let is_compared = |line: &&str| METRICS.iter().any(|name| line.starts_with(name));
    records.extend(String::from_utf8_lossy(&page).lines().filter(is_compared).map(str::to_owned));
    let mut rows = metrics.requests.usage.activity(Group::Prefix, false, 1000).rows;
    rows.sort_by(|a, b| a.prefix.cmp(&b.prefix));
    for row in rows {
        // The size of the store, which counts for a hash, depends on when its files are written.
        let read_bytes = if row.prefix.starts_with(b"(") { 0 } else { row.read_bytes };
        records.push(format!("{:?}", Activity { read_bytes, load: 0.0, ..row }));
    }
    records.extend(log.lines());
    member.server.stop().await;
    records
}

#[tokio::test]
async fn all_protocols_leave_the_same_records() {
    let expected = records(Protocol::Grpc).await;
    for part in [
        r#"KV/Put Ok Some(Operation { name: "put""#,
        "watch_stream_duration_seconds_count 1",
        "lease_renewed_total 1",
        "(Snapshot)",
        r#""LeaseKeepAlive","request":{"lease":"7"},"result":"rejected""#,
    ] {
        assert!(expected.iter().any(|record| record.contains(part)), "{part} is missing");
    }
    for protocol in [Protocol::Json, Protocol::InProcess] {
        let found = records(protocol).await;
        let different: Vec<_> =
            found.iter().zip(&expected).filter(|(a, b)| a != b).take(9).collect();
        assert!(found == expected, "{protocol:?} and gRPC: {different:#?}");
    }
}
