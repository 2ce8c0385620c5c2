//! Lease renewals: a stream of lease ids, and a stream of responses in the same order.
//!
//! If this member is the only voter and authentication is disabled, a renewal usually does not have
//! to wait, and gets its response immediately. From the first renewal that must wait, a task
//! handles the rest of the stream, because responses must have the order of the requests.

use super::end_on_event::EndOnEvent;
use crate::call::caller::Caller;
use crate::call::request_queue::RequestQueue;
use crate::grpc::encode::CallResponse;
use crate::grpc::handler::malformed_on_stream;
use crate::services::lease::{count_renewal, record_client, renew};
use api::etcdserverpb::{LeaseKeepAliveRequest, LeaseKeepAliveResponse};
use bytes::Bytes;
use grpc::Status;
use http2::{PauseGuard, Responder};
use net::boxed;
use prost::Message as _;
use server::{Headers, Server};

/// A stream of lease renewals.
pub(crate) struct KeepAlive {
    server: Server,
    headers: Headers,
    caller: Caller,
    /// `None` after `end` has sent the status.
    responder: Option<Responder<CallResponse>>,
    /// The lease ids for the task that handles renewals; `None` before the task is started, and
    /// after the client has closed its side of the stream.
    queue: Option<RequestQueue<i64, PauseGuard<CallResponse>>>,
    _interruption: EndOnEvent,
}

impl KeepAlive {
    pub(crate) fn new(server: &Server, caller: Caller, responder: Responder<CallResponse>) -> Self {
        let (headers, server) = (server.headers(), server.clone());
        let interruption = EndOnEvent::new(caller.interrupted(&server), &responder);
        Self {
            server,
            headers,
            caller,
            responder: Some(responder),
            queue: None,
            _interruption: interruption,
        }
    }

    /// Handles one request of the stream: renews the lease immediately, or queues the renewal for the task.
    pub(crate) fn message(&mut self, message: Bytes) {
        let Ok(LeaseKeepAliveRequest { id }) = LeaseKeepAliveRequest::decode(message) else {
            self.server.metrics().leases.receive_failures.inc();
            return self.end(malformed_on_stream());
        };
        if self.queue.is_none()
            // With authentication, the permissions for the lease's keys must be checked, which can
            // wait.
            && !self.server.is_auth_enabled()
            && let Some(responder) = &self.responder
        {
            // Compat: as in etcd, the header has the revision from before the renewal.
            let header = Some(self.headers.at(self.server.revision()));
            if let Some(ttl) = self.server.try_lease_renew(id) {
                // The usage statistics list the clients of each lease. `None`: without authentication, there is no
                // user.
                record_client(&self.caller, id, None);
                count_renewal(&self.caller, None);
                responder.send(CallResponse::KeepAlive(LeaseKeepAliveResponse { header, id, ttl }));
                return;
            }
        }
        if self.queue.is_none() {
            self.queue = self.start_task();
        }
        if let (Some(queue), Some(responder)) = (&self.queue, &self.responder) {
            // If `WAITING_REQUESTS_MAX` renewals wait already, the queue calls `pause` and stores the guard with this
            // renewal. The guard keeps the flow-control window of the stream closed until the task takes the renewal.
            queue.push(id, size_of_val(&id), || responder.pause());
        }
    }

    pub(crate) fn half_closed(&mut self) {
        // If there is a task, closing its queue makes the task complete the waiting renewals and end
        // the call.
        if self.queue.take().is_none() {
            self.end(Status::OK);
        }
    }

    fn end(&mut self, status: Status) {
        if let Some(responder) = self.responder.take() {
            responder.finish(status);
        }
    }

    fn start_task(&mut self) -> Option<RequestQueue<i64, PauseGuard<CallResponse>>> {
        let responder = self.responder.clone()?;
        let (queue, mut ids) = RequestQueue::new();
        let (server, caller) = (self.server.clone(), self.caller.clone());
        tokio::spawn(boxed(async move {
            while let Some(id) = ids.next().await {
                if responder.is_closed() {
                    return;
                }
                match renew(&server, &caller, id).await {
                    Ok(response) => responder.send(CallResponse::KeepAlive(response)),
                    Err(status) => return responder.finish(status),
                }
            }
            responder.finish(Status::OK);
        }));
        Some(queue)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::call::connection::Connection;
    use crate::fast_calls::watch::tests::unread_call;
    use crate::methods::Method;
    use crate::services::lease;
    use crate::testing::Member;
    use api::etcdserverpb::LeaseGrantRequest;
    use server::Config;
    use std::time::Duration;
    use tokio::time::{sleep, timeout};

    /// Starts a member with the lease 1. Returns a request that renews it.
    async fn member_with_lease() -> (Member, Bytes) {
        // `Member::enable_auth` requires `client_cert_auth`.
        let config = Config { client_cert_auth: true, bcrypt_cost: 4, ..Config::default() };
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
        let (_client, responder) = unread_call().await;
        let mut stream = KeepAlive::new(&member.server, Caller::default(), responder);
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
        let (_client, responder) = unread_call().await;
        let mut stream = KeepAlive::new(&member.server, caller, responder);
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
        let tasks = || tokio::runtime::Handle::current().metrics().num_alive_tasks();
        let before = tasks();
        let all_ended = async || {
            while tasks() > before {
                sleep(Duration::from_millis(1)).await;
            }
        };
        let (client, responder) = unread_call().await;
        drop(client);
        timeout(Duration::from_secs(20), all_ended()).await.expect("the connection ends");
        let mut stream = KeepAlive::new(&member.server, root, responder);
        // With authentication, a task renews the lease.
        stream.message(renewal);
        assert!(tasks() > before && stream.queue.is_some());
        drop(stream);
        timeout(Duration::from_secs(20), all_ended()).await.expect("the task ends");
        assert_eq!(member.server.metrics().leases.renewed.get(), 0);
        member.server.stop().await;
    }
}
