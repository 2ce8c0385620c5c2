//! The resources that all calls share, such as the member, the memory budget, and the limit of concurrent large reads.

use crate::call::budget::{
    Budget, DEFERRED_RESPONSE_BYTES, MemoryNeed, MemoryShare, SMALL_RESPONSE_BYTES,
};
use crate::call::caller::Caller;
use crate::call::connection::Connection;
use crate::call::refusals::Refusals;
use crate::call::response_size::ResponseSize;
use crate::call::sending_on::SendingOn;
use crate::call::slow_requests::SlowRequestLog;
use crate::call::usage_requests::UsageRequests;
use crate::limits::client_connections_max;
use crate::methods::Method;
use crate::overload::effects::Effects;
use crate::overload::freezes::Freezes;
use crate::overload::rules::{Reservation, Rules};
use crate::overload::space_queue::SpaceQueue;
use crate::overload::tenants::Capacity;
use crate::overload::write_window::WriteWindow;
use crate::status::status;
use crate::vitals::Vitals;
use grpc::{Code, Status};
use http2::Turns;
use server::{Headers, Identity, Server};
use std::ops::Deref;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use usage::Usage;

/// The small reads that wait for the disk at once, each on a thread. They fill the queue of a disk, whatever the processors.
const COLD_READS_MAX: usize = 64;

/// The resources that all calls share. Clones are cheap.
#[derive(Clone)]
pub(crate) struct Resources {
    shared: Arc<SharedResources>,
    /// Whether the writes are the steps of an undo.
    pub(crate) is_undo: bool,
    /// Requests that read or write keys are logged if they take longer than this
    /// (`--warning-unary-request-duration`).
    slow_request_threshold: Duration,
}

impl Deref for Resources {
    type Target = SharedResources;

    fn deref(&self) -> &SharedResources {
        &self.shared
    }
}

/// The part of [`Resources`] that is the same for a client's calls and for inner ones.
pub(crate) struct SharedResources {
    pub(crate) server: Server,
    budget: Budget,
    pub(crate) writes: Arc<WriteWindow>,
    pub(crate) space_queue: Arc<SpaceQueue>,
    pub(crate) cold_reads: Arc<Semaphore>,
    /// Set by a member with ports.
    pub(crate) vitals: Arc<OnceLock<Arc<Vitals>>>,
    pub(crate) rules: Arc<Rules>,
    pub(crate) freezes: Freezes,
    pub(crate) sending_on: Arc<SendingOn>,
    pub(crate) effects: Arc<Effects>,
    pub(crate) refusals: Arc<Refusals>,
    /// Creates the `ResponseHeader` of responses.
    pub(crate) headers: Headers,
    /// A semaphore that limits the number of large reads that run at the same time. A turn is one of its permits.
    pub(crate) turns: Turns,
    pub(crate) runtime: Handle,
    /// Counts requests by client, prefix and user.
    pub(crate) usage: Usage,
    /// The state for requests to Quorate's gRPC service `Usage`, which read the statistics in `usage`.
    pub(crate) usage_requests: Arc<UsageRequests>,
}

/// A response, with its share of the memory budget if it is large.
pub(crate) struct BudgetedResponse<T> {
    pub response: T,
    pub share: Option<MemoryShare>,
}

/// A request whose user and memory are known.
pub(crate) struct PreparedCall {
    pub identity: Identity,
    /// `None` if the response is small or deferred.
    pub share: Option<MemoryShare>,
    /// Whether the records are read while the response is sent.
    pub is_deferred: bool,
    /// Empty until the limits have accepted a write.
    pub reservation: Reservation,
}

impl Resources {
    /// Creates the resources. This must be called in the runtime that runs the tasks of calls.
    pub(crate) fn new(server: Server, turns: Turns, usage: Usage, effects: Arc<Effects>) -> Self {
        let requests = &server.config().requests;
        let budget =
            Budget::new(requests.memory_budget, requests.watch_bytes_min, Arc::clone(&effects));
        let headers = server.headers();
        let slow_request_threshold = server.config().requests.warning_request;
        let (runtime, usage_requests) = (Handle::current(), Arc::default());
        let capacity = Capacity {
            connections: client_connections_max(),
            watches: budget.watches().capacity(),
            quota_bytes: server.config().store.quota_bytes,
        };
        let shared = SharedResources {
            sending_on: Arc::new(SendingOn::new()),
            writes: WriteWindow::new(budget.waiting_writes_bytes()),
            space_queue: Arc::new(SpaceQueue::new(budget.waiting_writes_bytes())),
            cold_reads: Arc::new(Semaphore::new(COLD_READS_MAX)),
            vitals: Arc::default(),
            rules: Arc::new(Rules::new(server.clone(), Arc::clone(&effects), capacity)),
            freezes: Freezes::default(),
            refusals: Arc::new(Refusals::new(runtime.clone())),
            effects,
            server,
            budget,
            headers,
            turns,
            runtime,
            usage,
            usage_requests,
        };
        Self { shared: Arc::new(shared), is_undo: false, slow_request_threshold }
    }

    /// Returns resources for the requests that the server makes itself to execute a client's call, such as the
    /// transactions of an undo. These requests are never logged as slow, because the client did not send them.
    pub(crate) fn for_inner_requests(&self) -> Self {
        Self { slow_request_threshold: Duration::MAX, ..self.clone() }
    }

    pub(crate) fn budget(&self) -> &Budget {
        &self.budget
    }

    pub(crate) fn server(&self) -> &Server {
        &self.server
    }

    pub(crate) fn slow_log(&self, method: Method, connection: &Connection) -> SlowRequestLog {
        SlowRequestLog::new(method.name(), self.slow_request_threshold, connection)
    }

    /// Identifies the caller, and reserves memory for the response.
    pub(crate) async fn prepare(
        &self,
        request: &impl ResponseSize,
        caller: &Caller,
    ) -> Result<PreparedCall, Status> {
        let identity = self.server.identify(&caller.credentials).await.map_err(status)?;
        let mut bytes =
            request.response_bytes(&self.server, &identity, DEFERRED_RESPONSE_BYTES.get());
        if bytes >= DEFERRED_RESPONSE_BYTES.get() {
            if caller.accepts_parts && !self.server.may_have_members_before_3_7() {
                return Ok(PreparedCall {
                    identity,
                    share: None,
                    is_deferred: true,
                    reservation: Reservation::default(),
                });
            }
            // Only a transaction that reads the same keys again and again can exceed this size.
            let max = (self.server.config().requests.memory_budget / 4)
                .max(3 * self.server.status().size_bytes);
            bytes = request.response_bytes(&self.server, &identity, max);
            if bytes >= max {
                let text =
                    "the response exceeds --memory-budget: read fewer keys in one transaction";
                return Err(Status::new(Code::ResourceExhausted, text));
            }
        }
        let Some(share) = self.reserve_if_large(bytes, &caller.connection).await? else {
            return Ok(PreparedCall {
                identity,
                share: None,
                is_deferred: false,
                reservation: Reservation::default(),
            });
        };
        // Users and permissions can have changed while the response waited for memory.
        let identity = self.server.identify(&caller.credentials).await.map_err(status)?;
        Ok(PreparedCall {
            identity,
            share: Some(share),
            is_deferred: false,
            reservation: Reservation::default(),
        })
    }

    /// Reserves memory for a response of `bytes` bytes, and waits if the budget is exhausted. Returns `None` for a
    /// small response, which needs no reservation.
    pub(crate) async fn reserve_if_large(
        &self,
        bytes: u64,
        connection: &Arc<Connection>,
    ) -> Result<Option<MemoryShare>, Status> {
        if bytes <= SMALL_RESPONSE_BYTES.get() {
            return Ok(None);
        }
        // `Whole`: the response is encoded in one piece, and not in parts.
        self.reserve_memory(MemoryNeed::Whole(bytes), connection).await.map(Some)
    }

    /// Like `reserve_if_large`, but always reserves a share, however small `need` is.
    pub(crate) async fn reserve_memory(
        &self,
        need: MemoryNeed,
        connection: &Arc<Connection>,
    ) -> Result<MemoryShare, Status> {
        self.budget.reserve(connection, need).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::services::auth;
    use crate::testing::Member;
    use api::etcdserverpb::{AuthRoleAddRequest, DeleteRangeRequest};
    use futures_util::FutureExt as _;
    use server::Config;
    use server::config::AuthConfig;
    use std::pin::pin;

    #[tokio::test]
    async fn small_responses_reserve_no_memory() {
        let _limit = SMALL_RESPONSE_BYTES.set(100);
        let member = Member::start().await;
        for (bytes, needs_share) in [(100, false), (101, true)] {
            let share = member
                .resources()
                .reserve_if_large(bytes, &Arc::default())
                .await
                .expect("the budget has free memory");
            assert_eq!(share.is_some(), needs_share, "{bytes} bytes");
        }
        member.server.stop().await;
    }

    /// A role is added while a request waits for memory, which makes the identity from before the wait outdated. The
    /// user still has the permission, so `prepare` must return an identity that passes the check.
    #[tokio::test]
    async fn the_caller_is_identified_again_after_waiting_for_memory() {
        let _limit = SMALL_RESPONSE_BYTES.set(100);
        let config = Config {
            auth: AuthConfig { client_cert_auth: true, bcrypt_cost: 4, ..<_>::default() },
            ..Config::default()
        };
        let member = Member::start_with(config).await;
        member.put("a", 200).await;
        let root = member.enable_auth().await;
        let (resources, other) = (member.resources(), Arc::default());
        let all = resources.budget().reserve(&other, MemoryNeed::Whole(u64::MAX)).await;
        let all = all.expect("the budget has free memory");
        let delete =
            DeleteRangeRequest { key: "a".into(), prev_kv: true, ..DeleteRangeRequest::default() };
        let mut prepared = pin!(resources.prepare(&delete, &root));
        assert!(prepared.as_mut().now_or_never().is_none(), "the request must wait for memory");
        let call = member.call(&root, Method::RoleAdd).await;
        let role = AuthRoleAddRequest { name: "a".into() };
        auth::role_add(call, role).await.expect("the role is new");
        drop(all);
        let PreparedCall { identity, .. } = prepared.await.expect("the memory was released");
        let store = member.server.auth();
        assert_eq!(store.check_write(identity.info(), &delete.key, &delete.range_end), Ok(()));
        member.server.stop().await;
    }
}
