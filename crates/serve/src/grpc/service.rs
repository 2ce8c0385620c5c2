//! Calls a gRPC method with encoded messages, and records the call in the metrics ("counts" it) and in the audit log.
//!
//! gRPC requests over HTTP/2 (`transport.rs`) and JSON requests (`http/gateway`) share this code. The frequent calls
//! that `fast_calls` serves in the task of their connection do not use it.

use crate::call::budget::Budget;
use crate::call::caller::Caller;
use crate::call::gate::Incoming;
use crate::call::resources::Resources;
use crate::grpc::handler::{Handler, Messages, Replies, Reply, ResponseFuture};
use crate::methods::Method;
use crate::metrics::RequestMetrics;
use crate::metrics::counted_call::CountedCall;
use crate::services::dispatch;
use api::etcdserverpb::RangeRequest;
use bytes::Bytes;
use futures_util::stream::{self, StreamExt as _};
use grpc::{Code, Status};
use http::HeaderMap;
use prost::Message as _;
use std::future::ready;
use std::sync::Arc;

/// All gRPC calls of a member as a `tower` service, for any server with HTTP/2. Clones are cheap.
///
/// [`crate::Api`] serves the same calls at a lower cost, with TLS, users from certificates, and
/// HTTP on the same port.
#[derive(Clone)]
pub struct GrpcService {
    pub(crate) resources: Resources,
    pub(crate) metrics: Arc<RequestMetrics>,
}

/// The response to a call.
pub(crate) enum CallReplies {
    One(Reply),
    Stream(Replies),
}

impl std::fmt::Debug for GrpcService {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("GrpcService").finish_non_exhaustive()
    }
}

impl GrpcService {
    /// Creates the service. `metrics` counts the calls.
    ///
    /// # Panics
    /// Outside of a tokio runtime.
    #[must_use]
    pub fn new(server: &server::Server, metrics: Arc<RequestMetrics>) -> Self {
        // `Turns` is the semaphore that limits concurrent large reads. The crate `http2` defines it and its default
        // size, because its connections use such a semaphore for large responses.
        let turns = http2::Options::default().turns;
        let resources =
            Resources::new(server.clone(), Budget::default(), turns, metrics.usage.clone());
        Self { resources, metrics }
    }

    /// Calls a method, and counts the call. `client` identifies the connection and has its credentials. The handler
    /// receives a `Caller` for this call only, which combines `client` with the `headers` of the call.
    pub(crate) async fn call(
        &self,
        method: Method,
        headers: &HeaderMap,
        client: &Caller,
        requests: Messages,
    ) -> Result<CallReplies, Status> {
        let (resources, caller) = (self.resources.clone(), client.with_headers(headers));
        if caller.needs_leader && !resources.server().has_leader() {
            resources.server().wait_for_election().await;
        }
        let incoming = Incoming { method, resources, caller };
        let requests = self.count_requests(method, requests);
        match dispatch::handler(method) {
            Handler::Unary(handler) => {
                // Compat: as in etcd, a unary call without a message does not count as started or handled.
                let request = single(requests, Code::Unknown, "EOF").await?;
                // `count_call` needs `serializable` only on a learner, so other members skip the decoding.
                let is_learner = self.resources.server().is_learner();
                let serializable = is_learner && is_serializable(method, &request);
                let counted_call = self.count_call(method, serializable, headers, client);
                let encode = |reply: &Reply| {
                    let mut message = Vec::new();
                    reply.put(&mut message);
                    message
                };
                let reply = call_with_audit(incoming, request, handler, encode).await;
                if let (Some(counted_call), Ok(reply)) = (&counted_call, &reply) {
                    counted_call.sent(reply.encoded_len());
                }
                finish(counted_call, reply.as_ref().err());
                reply.map(CallReplies::One)
            }
            Handler::ServerStream(handler) => {
                let counted_call = self.count_call(method, false, headers, client);
                let request = single(requests, Code::Internal, NO_REQUEST);
                let replies = async {
                    call_with_audit(incoming, request.await?, handler, |_| Vec::new()).await
                };
                count_replies(counted_call, replies.await)
            }
            // These calls have no audit line of their own: the audit log has a line for each watcher of a watch stream,
            // and none for renewals of leases.
            Handler::BothStream(handler) => {
                let counted_call = self.count_call(method, false, headers, client);
                count_replies(counted_call, handler(incoming, requests).await)
            }
        }
    }

    /// Counts the start of a call. `serializable` is true for a serializable range, and matters only on a learner.
    ///
    /// Compat: etcd does not count the calls that a learner rejects, so this returns `None` for them.
    fn count_call(
        &self,
        method: Method,
        serializable: bool,
        headers: &HeaderMap,
        client: &Caller,
    ) -> Option<CountedCall> {
        let server = self.resources.server();
        let is_counted = !server.is_learner() || method.is_served_by_learner(serializable);
        let slow_threshold = server.config().warning_request;
        is_counted.then(|| {
            CountedCall::start(&self.metrics, method, headers, &client.connection, slow_threshold)
        })
    }

    /// Counts the messages of the client. Compat: as in etcd, the end of a stream counts as a message.
    fn count_requests(&self, method: Method, requests: Messages) -> Messages {
        let metrics = Arc::clone(&self.metrics);
        let with_end = requests.map(Some).chain(stream::once(ready(None)));
        let counted = with_end.filter_map(move |request| {
            let bytes = match &request {
                Some(Ok(message)) => message.len(),
                Some(Err(_)) | None => 0,
            };
            metrics.received(method, 1, bytes as u64);
            ready(request)
        });
        counted.boxed()
    }
}

/// Calls a method. If the audit log is enabled, records the call in it. While that log cannot be written, a call that
/// changes data is rejected if `--audit-log-on-error` requires this. `encode` returns the encoded response for the
/// audit log, or no bytes for a stream.
async fn call_with_audit<T>(
    incoming: Incoming,
    request: Bytes,
    handler: fn(Incoming, Bytes) -> ResponseFuture<T>,
    encode: fn(&T) -> Vec<u8>,
) -> Result<T, Status> {
    let Incoming { method, caller, .. } = &incoming;
    // `requester.call` only starts the audit record. The record is logged when it is completed or dropped, so a
    // cancelled call is logged too.
    let audit = match caller.audit_requester() {
        Some(requester) => requester.call(*method, &request)?,
        None => None,
    };
    let result = handler(incoming, request).await;
    if let Some(audit) = audit {
        audit.completed(&result, encode);
    }
    result
}

/// Returns true for a serializable range. A learner serves only such ranges.
fn is_serializable(method: Method, request: &Bytes) -> bool {
    method == Method::Range
        && RangeRequest::decode(request.clone()).is_ok_and(|range| range.serializable)
}

/// The error text of grpc-go for a server-streaming call without a request message.
const NO_REQUEST: &str =
    "cardinality violation: received no request message from non-client-streaming RPC";

/// Returns the first message of a call, and reads no others. `code` and `text` are the error if there is no message.
async fn single(mut requests: Messages, code: Code, text: &'static str) -> Result<Bytes, Status> {
    requests.next().await.unwrap_or_else(|| Err(Status::new(code, text)))
}

fn finish(counted_call: Option<CountedCall>, error: Option<&Status>) {
    if let Some(mut counted_call) = counted_call {
        counted_call.finish(error.map_or(Code::Ok, |status| status.code));
    }
}

/// Counts the messages to the client and the end of the call.
fn count_replies(
    counted_call: Option<CountedCall>,
    replies: Result<Replies, Status>,
) -> Result<CallReplies, Status> {
    let replies = match (replies, counted_call) {
        (Ok(replies), Some(counted_call)) => {
            let state = (replies, counted_call);
            let counted = stream::unfold(state, |(mut replies, mut counted_call)| async {
                let reply = replies.next().await;
                match &reply {
                    Some(Ok(reply)) => counted_call.sent(reply.encoded_len()),
                    Some(Err(status)) => counted_call.finish(status.code),
                    // After an error, the end was already counted, and this has no effect.
                    None => counted_call.finish(Code::Ok),
                }
                Some((reply?, (replies, counted_call)))
            });
            counted.boxed()
        }
        (Ok(replies), None) => replies,
        (Err(status), counted_call) => {
            finish(counted_call, Some(&status));
            return Err(status);
        }
    };
    Ok(CallReplies::Stream(replies))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::grpc::handler::{malformed, malformed_on_stream};
    use crate::metrics::Metrics;
    use crate::testing::Member;
    use http::HeaderValue;
    use http_body_util::BodyExt as _;
    use server::Config;
    use std::time::Duration;
    use tokio::time::timeout;

    /// Makes a call that must fail, with one request message and a request stream that stays open. Returns the error,
    /// and skips any responses before it.
    async fn error_of(
        member: &Member,
        method: Method,
        headers: &HeaderMap,
        request: &[u8],
    ) -> Status {
        let requests = stream::iter([Ok(Bytes::copy_from_slice(request))]).chain(stream::pending());
        let caller = Caller::default();
        match member.grpc.call(method, headers, &caller, requests.boxed()).await {
            Ok(CallReplies::Stream(replies)) => {
                let mut errors = replies.filter_map(|reply| ready(reply.err()));
                errors.next().await.expect("the stream has an error")
            }
            replies => replies.map(drop).expect_err("the call must fail"),
        }
    }

    #[tokio::test]
    async fn malformed_messages_are_rejected_and_counted() {
        let (member, headers) = (Member::start().await, HeaderMap::new());
        for (method, error) in [
            (Method::MemberList, malformed()),
            (Method::Snapshot, malformed_on_stream()),
            (Method::Watch, malformed_on_stream()),
            (Method::LeaseKeepAlive, malformed_on_stream()),
        ] {
            assert_eq!(error_of(&member, method, &headers, b"\xff").await, error, "{method:?}");
        }
        let page = Metrics::new(false)
            .page(&member.server, &headers, crate::metrics::KeyPrefixes::Shown)
            .await
            .into_body();
        let page = page.collect().await.expect("a whole page").to_bytes();
        let page = String::from_utf8_lossy(&page);
        for api in ["watch", "lease-keepalive"] {
            let name = "etcd_network_server_stream_failures_total";
            let line = format!("{name}{{API=\"{api}\",Type=\"receive\"}} 1");
            assert!(page.lines().any(|found| found == line), "{line} is missing in {page}");
        }
        member.server.stop().await;
    }

    #[tokio::test]
    async fn calls_without_a_message_have_the_errors_of_grpc_go() {
        let (member, caller) = (Member::start().await, Caller::default());
        for (method, error) in [
            (Method::MemberList, Status::new(Code::Unknown, "EOF")),
            (Method::Snapshot, Status::new(Code::Internal, NO_REQUEST)),
        ] {
            let requests = stream::empty().boxed();
            let reply = member.grpc.call(method, &HeaderMap::new(), &caller, requests).await;
            assert_eq!(reply.map(drop), Err(error), "{method:?}");
        }
        member.server.stop().await;
    }

    /// With the header `hasleader`, open streams end and new calls fail once the member has no leader. The clients of
    /// Kubernetes rely on this to switch to another member.
    #[tokio::test]
    async fn streams_that_require_a_leader_end_without_one() {
        let heartbeat_interval = Duration::from_millis(10);
        let config =
            Config { heartbeat_interval, strict_reconfig_check: false, ..Config::default() };
        let member = Member::start_with(config).await;
        let headers = HeaderMap::from_iter([(
            "hasleader".parse().expect("a valid header name"),
            HeaderValue::from_static("true"),
        )]);
        let streams = async {
            tokio::join!(
                error_of(&member, Method::Watch, &headers, b""),
                error_of(&member, Method::LeaseKeepAlive, &headers, b""),
            )
        };
        let lost = async { tokio::join!(streams, member.add_silent_voter()) };
        let (errors, _port) =
            timeout(Duration::from_secs(20), lost).await.expect("the streams end");
        let no_leader = || Status::from(api::Error::NoLeader);
        assert_eq!(errors, (no_leader(), no_leader()));
        let rejected = error_of(&member, Method::MemberList, &headers, b"").await;
        assert_eq!(rejected, no_leader());
        member.server.stop().await;
    }

    #[test]
    fn only_a_valid_range_request_can_be_serializable() {
        let range = |serializable| RangeRequest { serializable, ..RangeRequest::default() };
        let requests = [true, false].map(|serializable| range(serializable).encode_to_vec().into());
        assert!(is_serializable(Method::Range, &requests[0]));
        assert!(!is_serializable(Method::Range, &requests[1]));
        assert!(!is_serializable(Method::Txn, &requests[0]));
        assert!(!is_serializable(Method::Range, &Bytes::from_static(b"\xff")));
    }
}
