//! Keeps the window of a large request closed until the request has a share of the memory budget. The other calls of
//! its connection continue.

use crate::call::encode::CallResponse;
use crate::call::gate::Gate;
use grpc::Status;
use http2::Responder;
use tokio::sync::oneshot;
use tokio::task::AbortHandle;

/// The task that holds the share until the call ends.
pub(super) struct LargeRequest {
    task: AbortHandle,
    /// Dropped when the whole request has arrived.
    receiving: Option<oneshot::Sender<()>>,
}

impl LargeRequest {
    pub(super) fn start(
        gate: &Gate,
        responder: Responder<CallResponse>,
        len: usize,
    ) -> Result<Self, Status> {
        let budget = gate.resources().budget().clone();
        let mut ticket = budget.reserve_request(&gate.client().connection, len as u64)?;
        let pause = (!ticket.is_granted()).then(|| responder.pause());
        let (receiving, received) = oneshot::channel();
        let task = gate.resources().runtime.spawn(async move {
            ticket.granted().await;
            drop(pause);
            tokio::select! {
                biased;
                // A client that does not read its response must not keep the share either.
                _ = received => drop(budget.request_overdue().await),
                // The last bytes can arrive at this moment, so the outcome is unknown.
                _ = budget.request_overdue() => responder.finish(api::Error::Timeout.into()),
            }
        });
        Ok(Self { task: task.abort_handle(), receiving: Some(receiving) })
    }

    pub(super) fn received(&mut self) {
        self.receiving = None;
    }
}

impl Drop for LargeRequest {
    fn drop(&mut self) {
        self.task.abort();
    }
}
