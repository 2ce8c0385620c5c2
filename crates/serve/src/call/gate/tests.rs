//! Tests of the records of a call.

use super::*;
use crate::call::connection::Connection;
use crate::grpc::handler::CallReplies;
use crate::testing::Member;
use api::etcdserverpb::watch_request::RequestUnion;
use api::etcdserverpb::{WatchCreateRequest, WatchRequest};
use futures_util::stream::{self, StreamExt as _};
use http::HeaderMap;
use prost::Message as _;
use server::Config;
use server::config::RequestConfig;
use std::time::Duration;
use testkit::Logs;
use tracing::Level;

#[tokio::test]
async fn calls_are_counted_with_their_messages() {
    let member = Member::start().await;
    let call = async |method, request: Option<Vec<u8>>| {
        let requests = stream::iter(request).map(|request| Ok(request.into()));
        let requests = requests.chain(stream::pending()).boxed();
        member.grpc.call(method, &HeaderMap::new(), &Caller::default(), requests).await
    };
    let put = PutRequest { key: "a".into(), ..PutRequest::default() }.encode_to_vec();
    call(Method::Put, Some(put)).await.map(drop).expect("a valid request");
    let create = WatchCreateRequest { key: "a".into(), ..WatchCreateRequest::default() };
    let create = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    let Ok(CallReplies::Stream(mut replies)) =
        call(Method::Watch, Some(create.encode_to_vec())).await
    else {
        panic!("a watch has a stream of responses");
    };
    assert!(replies.next().await.is_some_and(|reply| reply.is_ok()), "the watcher is created");
    drop(replies);
    // The put has succeeded, and the watch was cancelled by the drop. Each had one message in each direction.
    let labels = [
        r#"{grpc_method="Put","#,
        r#"{grpc_method="Watch",grpc_service="etcdserverpb."#,
        r#"{grpc_code="OK",grpc_method="Put""#,
        r#"{grpc_code="Canceled",grpc_method="Watch",grpc_service="etcdserverpb."#,
    ];
    let names = ["started", "handled", "msg_received", "msg_sent"];
    let prefixes = names.map(|name| format!("grpc_server_{name}_total"));
    for (prefix, label) in prefixes.iter().flat_map(|prefix| labels.map(|label| (prefix, label))) {
        let lines = member.grpc.metrics.lines(&[&format!("{prefix}{label}")]);
        assert!(lines.iter().all(|line| line.ends_with(" 1")), "{lines:?}");
        // Only the metric `handled` has the label `grpc_code`. A prefix with the wrong labels matches no line.
        let has_code = label.contains("grpc_code");
        assert_eq!(lines.len(), usize::from(has_code == prefix.contains("handled")));
    }
    member.server.stop().await;
}

/// With a threshold of zero, every request is slow. The module `services` logs the range, so the gate must not log
/// it again. Only the gate logs the member list.
#[tokio::test]
async fn a_slow_request_is_logged_once() {
    let config = Config {
        requests: RequestConfig { warning_request: Duration::ZERO, ..<_>::default() },
        ..Config::default()
    };
    let (member, logs) = (Member::start_with(config).await, Logs::record("quorate_serve"));
    let connection = Arc::new(Connection::from(None));
    let client = Caller { connection, ..Caller::default() };
    let range = RangeRequest { key: "a".into(), ..RangeRequest::default() }.encode_to_vec();
    for (method, request) in [(Method::Range, range), (Method::MemberList, Vec::new())] {
        let requests = stream::iter([Ok(request.into())]).boxed();
        let reply = member.grpc.call(method, &HeaderMap::new(), &client, requests).await;
        reply.map(drop).expect("a valid request");
        let mut lines = logs.take(Level::WARN);
        lines.retain(|line| line.starts_with("request stats"));
        assert_eq!(lines.len(), 1, "{method:?}: {lines:?}");
    }
    member.server.stop().await;
}
