//! Ends a stream with an error when the leader is lost, or when the permission for a watch is revoked.

use crate::caller::Caller;
use crate::grpc::encode::CallResponse;
use http2::Responder;
use net::boxed;
use server::Server;
use tokio::task::AbortHandle;

/// A task that ends a stream when a future completes, such as the wait for the loss of the leader. The task does not
/// handle watch events. Dropping this value stops the task.
pub(super) struct EndOnEvent(AbortHandle);

impl EndOnEvent {
    /// Starts a task that ends the stream of `responder` with `error` when `trigger` completes.
    pub(super) fn new(
        trigger: impl Future<Output = ()> + Send + 'static,
        error: api::Error,
        responder: &Responder<CallResponse>,
    ) -> Self {
        let responder = responder.clone();
        let task = tokio::spawn(boxed(async move {
            trigger.await;
            responder.finish(error.into());
        }));
        Self(task.abort_handle())
    }

    /// Starts a task that ends the stream with `NoLeader` when there has been no leader for three election timeouts.
    /// Returns `None` if the client does not require a leader.
    pub(super) fn leader_lost(
        server: &Server,
        caller: &Caller,
        responder: &Responder<CallResponse>,
    ) -> Option<Self> {
        let lost = caller.needs_leader.then(|| caller.leader_lost(server))?;
        Some(Self::new(lost, api::Error::NoLeader, responder))
    }
}

impl Drop for EndOnEvent {
    fn drop(&mut self) {
        self.0.abort();
    }
}
