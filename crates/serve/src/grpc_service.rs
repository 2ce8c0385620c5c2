//! Calls a gRPC method with encoded messages.
//!
//! gRPC requests over HTTP/2 (`transport.rs`) and JSON requests (`http/gateway`) share this code. The frequent calls
//! that `fast_calls` serves in the task of their connection do not use it.

pub(crate) mod transport;

use crate::call::caller::Caller;
use crate::call::gate::{Gate, OpenCall};
use crate::call::resources::Resources;
use crate::grpc::handler::{CallReplies, Messages, execute};
use crate::methods::Method;
use crate::metrics::RequestMetrics;
use crate::metrics::call_counter::CallCounter;
use crate::services::dispatch;
use grpc::Status;
use http::HeaderMap;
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
        let resources = Resources::new(
            server.clone(),
            turns,
            metrics.usage.clone(),
            Arc::clone(&metrics.effects),
        );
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
        client.connection.admission.granted().await?;
        let counter = CallCounter::shared(Arc::clone(&self.metrics));
        let gate = Gate::new(self.resources.clone(), client.clone(), Some(counter));
        execute(OpenCall::new(gate, method, headers), dispatch::handler(method), requests).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::grpc::handler::NO_REQUEST;
    use crate::metrics::Metrics;
    use crate::status::{malformed, malformed_on_stream};
    use crate::testing::Member;
    use bytes::Bytes;
    use futures_util::stream::{self, StreamExt as _};
    use grpc::Code;
    use http::HeaderValue;
    use http_body_util::BodyExt as _;
    use server::Config;
    use server::config::RaftConfig;
    use std::future::ready;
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
        let page = Metrics::new(false).page(&member.server, &headers, true).await.into_body();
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
        let config = Config {
            raft: RaftConfig { heartbeat_interval, strict_reconfig_check: false, ..<_>::default() },
            ..Config::default()
        };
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

    /// Only real errors increase the metric `receive_failures`, because operators have alerts for it.
    #[tokio::test]
    async fn a_client_that_disconnects_is_not_a_failure() {
        let (member, caller) = (Member::start().await, Caller::default());
        let metrics = member.server.metrics();
        for (method, failures) in [
            (Method::Watch, &metrics.watches.receive_failures),
            (Method::LeaseKeepAlive, &metrics.leases.receive_failures),
        ] {
            for (code, count) in [(Code::Cancelled, 0), (Code::Internal, 1)] {
                let error = Status::new(code, "text");
                let requests = stream::iter([Err(error.clone())]).boxed();
                let replies = member.grpc.call(method, &HeaderMap::new(), &caller, requests).await;
                let replies = replies.expect("the stream opens").decoded::<()>();
                assert_eq!(replies.collect::<Vec<_>>().await, [Err(error)]);
                assert_eq!(failures.get(), count, "{method:?}, {code:?}");
            }
        }
        member.server.stop().await;
    }
}
