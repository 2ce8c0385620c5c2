//! Counts and traces a call that `grpc/service.rs` executes, and logs slow unary calls. The frequent gRPC calls that
//! the module `fast_calls` handles ("fast calls") are counted by `connection_counter.rs` instead.

use super::requests::RequestMetrics;
use crate::call::connection::Connection;
use crate::call::slow_requests::{RequestDetails, SlowRequestLog};
use crate::methods::{FAST_METHODS, Method};
use crate::spans::{PARENT_HEADER, Span};
use grpc::Code;
use http::{HeaderMap, HeaderValue};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// An open call. If it is dropped before `finish`, because the client stopped waiting, it counts as cancelled.
#[derive(Debug)]
pub(crate) struct CountedCall {
    metrics: Arc<RequestMetrics>,
    connection: Arc<Connection>,
    method: Method,
    /// Unary calls that take longer are logged.
    slow_threshold: Duration,
    /// The start time, if the duration is needed for metrics or the log.
    started: Option<Instant>,
    span: Option<Box<Span>>,
    is_finished: bool,
}

impl CountedCall {
    /// Counts a call that starts.
    pub(crate) fn start(
        metrics: &Arc<RequestMetrics>,
        method: Method,
        headers: &HeaderMap,
        connection: &Arc<Connection>,
        slow_threshold: Duration,
    ) -> Self {
        let version = headers.get("client-api-version");
        metrics.started(method, version.and_then(|version| version.to_str().ok()));
        let parent = || headers.get(PARENT_HEADER).map(HeaderValue::as_bytes);
        let is_timed = metrics.measures_duration() || method.is_unary();
        Self {
            metrics: Arc::clone(metrics),
            connection: Arc::clone(connection),
            method,
            slow_threshold,
            started: is_timed.then(Instant::now),
            span: metrics.span(method, connection.local_address(), parent),
            is_finished: false,
        }
    }

    /// Counts a message to the client.
    pub(crate) fn sent(&self, bytes: usize) {
        self.metrics.sent(self.method, 1, bytes as u64);
    }

    /// Counts the end of the call, unless it was counted before.
    pub(crate) fn finish(&mut self, code: Code) {
        if std::mem::replace(&mut self.is_finished, true) {
            return;
        }
        self.metrics.finished(self.method, code, self.started);
        if let Some(span) = self.span.take() {
            span.end(code);
        }
        // A method with an index below `FAST_METHODS` supports fast calls. Its other calls, for example from the JSON
        // gateway, are counted here. The unary ones are requests for keys, which the module `grpc` already logs with
        // more details if they are slow. `UsageActivity` is slow on purpose: it measures the load for a period that the
        // client chooses.
        let skips_slow_log =
            self.method.index() < FAST_METHODS || self.method == Method::UsageActivity;
        if let Some(started) = self.started.filter(|_| self.method.is_unary() && !skips_slow_log) {
            let slow_log =
                SlowRequestLog::new(self.method.name(), self.slow_threshold, &self.connection);
            slow_log.log(started.elapsed(), || RequestDetails::UNKNOWN);
        }
    }
}

impl Drop for CountedCall {
    fn drop(&mut self) {
        self.finish(Code::Cancelled);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::call::caller::Caller;
    use crate::grpc::service::CallReplies;
    use crate::testing::Member;
    use api::etcdserverpb::watch_request::RequestUnion;
    use api::etcdserverpb::{PutRequest, RangeRequest, WatchCreateRequest, WatchRequest};
    use futures_util::stream::{self, StreamExt as _};
    use prost::Message as _;
    use server::Config;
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
        for (prefix, label) in
            prefixes.iter().flat_map(|prefix| labels.map(|label| (prefix, label)))
        {
            let lines = member.grpc.metrics.lines(&[&format!("{prefix}{label}")]);
            assert!(lines.iter().all(|line| line.ends_with(" 1")), "{lines:?}");
            // Only the metric `handled` has the label `grpc_code`. A prefix with the wrong labels matches no line.
            let has_code = label.contains("grpc_code");
            assert_eq!(lines.len(), usize::from(has_code == prefix.contains("handled")));
        }
        member.server.stop().await;
    }

    /// With a threshold of zero, every request is slow. The module `grpc` logs the range, so `CountedCall` must not log
    /// it again. Only `CountedCall` logs the member list.
    #[tokio::test]
    async fn a_slow_request_is_logged_once() {
        let config = Config { warning_request: Duration::ZERO, ..Config::default() };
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
}
