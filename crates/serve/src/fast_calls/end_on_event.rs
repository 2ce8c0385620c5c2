//! Ends a stream with an error when the leader is lost, or when the permission for a watch is revoked.

use crate::grpc::encode::CallResponse;
use http2::Responder;
use net::boxed;

use tokio::task::AbortHandle;

/// A task that ends a stream when a future completes, such as the wait for the loss of the leader. The task does not
/// handle watch events. Dropping this value stops the task.
pub(super) struct EndOnEvent(AbortHandle);

impl EndOnEvent {
    /// Starts a task that ends the stream of `responder` with the error that `trigger` returns.
    pub(super) fn new(
        trigger: impl Future<Output = api::Error> + Send + 'static,
        responder: &Responder<CallResponse>,
    ) -> Self {
        let responder = responder.clone();
        let task = tokio::spawn(boxed(async move {
            responder.finish(trigger.await.into());
        }));
        Self(task.abort_handle())
    }
}

impl Drop for EndOnEvent {
    fn drop(&mut self) {
        self.0.abort();
    }
}
