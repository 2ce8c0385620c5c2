//! Calls within this process. The services Lock and Election (`lock.rs`) consist of calls to KV,
//! Watch and Lease. Each of these calls passes the gate like a call from a client.

use crate::call::caller::Caller;
use crate::call::gate::{Call, Gate, OpenCall};
use crate::call::resources::Resources;
use crate::concurrency::{LeaseStore, events_or_error};
use crate::grpc::handler::{Handler, execute};
use crate::methods::Method;
use crate::services::handlers;
use api::etcdserverpb::watch_request::RequestUnion;
use api::etcdserverpb::{
    DeleteRangeRequest, DeleteRangeResponse, LeaseGrantRequest, LeaseGrantResponse, RangeRequest,
    RangeResponse, TxnRequest, TxnResponse, WatchCreateRequest, WatchRequest, WatchResponse,
};
use bytes::Bytes;
use client::Result;
use client::internal::{Events, Store};
use futures_util::stream::{self, BoxStream, StreamExt as _};
use grpc::Status;
use http::HeaderMap;
use prost::Message;

/// The [`Store`] that the services Lock and Election use. It calls the handlers of this member directly, with the
/// identity of the client that called the service.
#[derive(Clone)]
pub(crate) struct InProcessStore {
    resources: Resources,
    caller: Caller,
}

impl InProcessStore {
    pub(crate) fn new(call: Call<'_>) -> Self {
        let caller = Caller { accepts_parts: false, ..call.caller().clone() };
        Self { resources: call.resources().for_inner_requests(), caller }
    }

    async fn call<T: Message + Default + 'static>(
        &self,
        method: Method,
        handler: Handler,
        request: impl Message,
    ) -> Result<BoxStream<'static, Result<T>>> {
        let gate = Gate::new(self.resources.clone(), self.caller.clone(), None);
        let call = OpenCall::new(gate, method, &HeaderMap::new());
        let requests = stream::iter([Ok(request.encode_to_vec().into())]).boxed();
        let replies = execute(call, handler, requests).await.map_err(client_error)?;
        Ok(replies.decoded::<T>().map(|reply| reply.map_err(client_error)).boxed())
    }

    async fn unary<T: Message + Default + 'static>(
        &self,
        method: Method,
        handler: Handler,
        request: impl Message,
    ) -> Result<T> {
        self.call::<T>(method, handler, request)
            .await?
            .next()
            .await
            .expect("a unary call has a response")
    }

    /// Returns the error `Stopped` if the member is stopping, and `None` otherwise.
    pub(crate) fn error_if_stopping(&self) -> Option<Status> {
        let is_stopping =
            self.caller.connection.is_draining() || self.resources.server().is_stopping();
        is_stopping.then(|| api::Error::Stopped.into())
    }
}

impl Store for InProcessStore {
    type Events = InProcessWatch;

    async fn txn(&self, request: TxnRequest) -> Result<TxnResponse> {
        self.unary(Method::Txn, handlers::TXN, request).await
    }

    async fn range(&self, request: RangeRequest) -> Result<RangeResponse> {
        self.unary(Method::Range, handlers::RANGE, request).await
    }

    async fn delete_range(&self, request: DeleteRangeRequest) -> Result<DeleteRangeResponse> {
        self.unary(Method::DeleteRange, handlers::DELETE_RANGE, request).await
    }

    async fn watch(
        &self,
        key: Bytes,
        range_end: Bytes,
        start_revision: i64,
    ) -> Result<InProcessWatch> {
        let create =
            WatchCreateRequest { key, range_end, start_revision, ..WatchCreateRequest::default() };
        let create = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
        self.call(Method::Watch, handlers::WATCH, create).await.map(InProcessWatch)
    }
}

impl LeaseStore for InProcessStore {
    async fn lease_grant(&self, request: LeaseGrantRequest) -> Result<LeaseGrantResponse> {
        self.unary(Method::LeaseGrant, handlers::LEASE_GRANT, request).await
    }
}

/// A watch stream with one watcher.
pub(crate) struct InProcessWatch(BoxStream<'static, Result<WatchResponse>>);

impl Events for InProcessWatch {
    async fn next(&mut self) -> Result<Option<WatchResponse>> {
        loop {
            let Some(response) = self.0.next().await.transpose()? else { return Ok(None) };
            // Like a client library, skip the confirmation of the watch and progress notifications.
            if let Some(result) = events_or_error(response) {
                return result.map(Some);
            }
        }
    }
}

fn client_error(status: Status) -> client::Error {
    client::Error::of_status(status.code, status.message.into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::audit::testing::TestLog;
    use crate::testing::Member;
    use api::v3electionpb::LeaderRequest;
    use server::Config;
    use server::config::{RaftConfig, RequestConfig};
    use std::time::Duration;
    use testkit::Logs;
    use tracing::Level;

    /// With a threshold of zero, every request is slow. But the inner requests of the call `Leader` must not be logged,
    /// because the client did not send them.
    #[tokio::test]
    async fn only_the_call_of_the_client_is_logged_as_slow() {
        let config = Config {
            requests: RequestConfig { warning_request: Duration::ZERO, ..<_>::default() },
            ..Config::default()
        };
        let (member, logs) = (Member::start_with(config).await, Logs::record("quorate_serve"));
        let request = LeaderRequest { name: "e".into() }.encode_to_vec();
        let requests = stream::iter([Ok(request.into())]).boxed();
        let client = Caller::default();
        let reply = member.grpc.call(Method::Leader, &HeaderMap::new(), &client, requests).await;
        assert!(reply.is_err(), "the election has no leader");
        let mut lines = logs.take(Level::WARN);
        lines.retain(|line| line.starts_with("request stats"));
        assert_eq!(lines.len(), 1, "{lines:?}");
        assert!(lines[0].contains("/v3electionpb.Election/Leader"), "{lines:?}");
        assert!(lines[0].contains("No remote client info."), "{lines:?}");
        member.server.stop().await;
    }

    /// If a lock request names no lease, the service grants one. Without a leader, this grant must be rejected like
    /// that of a client, and the audit log must record the rejection.
    #[tokio::test]
    async fn the_lease_grant_of_a_lock_is_rejected_and_audited_without_a_leader() {
        let heartbeat_interval = Duration::from_millis(10);
        let config = Config {
            raft: RaftConfig { heartbeat_interval, strict_reconfig_check: false, ..<_>::default() },
            ..Config::default()
        };
        let (member, log) = (Member::start_with(config).await, TestLog::open(""));
        let caller = Caller { needs_leader: true, ..log.caller() };
        let store = InProcessStore { resources: member.resources().clone(), caller };
        let _port = member.add_silent_voter().await;
        let lost = tokio::time::timeout(Duration::from_secs(20), member.server.leader_lost());
        lost.await.expect("the leader steps down without a quorum");
        let rejected = store.lease_grant(LeaseGrantRequest { id: 7, ttl: 60 }).await;
        let rejected = rejected.expect_err("raft has no leader").to_string();
        assert_eq!(rejected, api::Error::NoLeader.text());
        let line = r#""LeaseGrant","request":{"ttl":60},"result":"rejected","error":"etcdserver: no leader"}"#;
        assert_eq!(log.lines(), [line]);
        member.server.stop().await;
    }

    #[tokio::test]
    async fn the_watch_of_a_lock_reports_the_loss_of_the_leader() {
        let heartbeat_interval = Duration::from_millis(10);
        let config = Config {
            raft: RaftConfig { heartbeat_interval, strict_reconfig_check: false, ..<_>::default() },
            ..Config::default()
        };
        let member = Member::start_with(config).await;
        let caller = Caller { needs_leader: true, ..Caller::default() };
        let store = InProcessStore { resources: member.resources().clone(), caller };
        let mut watch = store.watch("l/1".into(), Bytes::new(), 0).await.expect("a new watch");
        let _port = member.add_silent_voter().await;
        let ended = tokio::time::timeout(Duration::from_secs(20), Events::next(&mut watch)).await;
        let error = ended.expect("the leader steps down").expect_err("the watch fails");
        assert_eq!(error.to_string(), api::Error::NoLeader.text());
        member.server.stop().await;
    }
}
