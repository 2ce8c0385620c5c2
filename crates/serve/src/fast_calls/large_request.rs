//! Keeps the window of a large request closed until the request has a share of the memory budget. The other calls of
//! its connection continue.

use crate::call::budget::{SMALL_REQUEST_BYTES, hold_during};
use crate::call::encode::CallResponse;
use crate::call::gate::Gate;
use grpc::Status;
use http2::Responder;
use std::future::pending;
use std::pin::pin;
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
        let mut memory = gate.resources().budget().for_request(&gate.client().connection);
        memory.request_share(len, SMALL_REQUEST_BYTES)?;
        let pause = memory.must_wait().then(|| responder.pause());

        let (receiving, received) = oneshot::channel();
        let task = gate.resources().runtime.spawn(async move {
            memory.granted().await;
            drop(pause);
            tokio::select! {
                biased;
                _ = received => {}
                // The last bytes can arrive at this moment, so the outcome is unknown.
                () = memory.overdue() => return responder.finish(api::Error::Timeout.into()),
            }
            // A client that does not read its response must not keep the share either.
            hold_during(Some(memory), pin!(pending::<()>())).await;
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
