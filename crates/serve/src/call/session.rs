//! Runs a call whose client sends a stream of requests: `Watch` or `LeaseKeepAlive`. The protocol passes the requests
//! to a [`Session`], and provides a [`ResponseSink`].
//!
//! Most requests are handled at once. From the first one that must wait, a task handles the rest of the stream, because
//! responses must have the order of the requests. It takes several waiting requests at once, so that they can share a
//! round trip.

mod monitor;

use crate::call::budget::RequestMemory;
use crate::call::encode::CallResponse;
use crate::call::gate::Call;
use crate::call::request_queue::RequestQueue;
use crate::overload::footprint::Footprint;
use crate::status::malformed_on_stream;
use bytes::Bytes;
use grpc::{Code, Status};
use monitor::Monitor;
pub(crate) use monitor::SharedMonitor;
use net::boxed;
use prost::Message;
use server::metrics::Counter;
use std::sync::Arc;

/// Sends the responses of a stream, from any thread. Never blocks.
pub(crate) trait ResponseSink: Clone + Send + Sync + 'static {
    type Pause: Send;

    fn send(&self, response: CallResponse);

    /// Ends the stream after the earlier responses. Only the first status counts.
    fn end(&self, status: Status);

    fn is_closed(&self) -> bool;

    /// Returns the size of the responses that wait for the client.
    fn queued_bytes(&self) -> usize;

    /// Wakes `waker` when that size falls to `bytes`, if the protocol can.
    fn wake_when_drained(&self, _bytes: usize, _waker: &std::task::Waker) {}

    /// Slows down the requests of the client until the result is dropped.
    fn pause(&self) -> Self::Pause;
}

/// The implementation of a method with a stream of requests.
pub(crate) trait StreamMethod: Send + Sync + 'static {
    type Request: Footprint + Message + Default + 'static;

    /// Whether the call ends after the response to the client's last request.
    const ENDS_WITH_REQUESTS: bool;

    /// The maximum number of requests for one call of [`StreamMethod::handle`].
    const BATCH_MAX: usize = 1;

    fn open(call: Call<'_>, sink: &impl ResponseSink) -> Self;

    /// Handles a request, or returns it if it must wait.
    fn try_handle(&self, request: Self::Request, sink: &impl ResponseSink)
    -> Option<Self::Request>;

    /// Handles requests in their order. An error ends the stream.
    fn handle(
        &self,
        requests: Vec<Self::Request>,
        sink: &impl ResponseSink,
    ) -> impl Future<Output = Result<(), Status>> + Send;

    /// Does the periodic work of the stream. Returns only to end the stream.
    fn run(&self) -> impl Future<Output = api::Error> + Send {
        std::future::pending()
    }

    /// Called when a response leaves the queue of the sink.
    fn sent(&self, _: &CallResponse) {}

    /// Returns the metric for streams whose requests could not be read.
    fn receive_failures(&self) -> &Counter;
}

/// An open stream.
pub(crate) struct Session<M: StreamMethod, S: ResponseSink> {
    method: Arc<M>,
    sink: S,
    /// The requests for the task; `None` as long as no request had to wait.
    queue: Option<RequestQueue<M::Request, S::Pause>>,
    /// Counts the requests in the queue, and moves to it. `None` for renewals, which the budget must never reject.
    memory: Option<Box<RequestMemory>>,
    /// The stream has ended with an error. Requests can arrive until the client knows this, and are ignored.
    has_failed: bool,
    /// Runs [`StreamMethod::run`], and ends the stream when the client should move to another member.
    monitor: Option<Monitor<S>>,
}

impl<M: StreamMethod, S: ResponseSink> Session<M, S> {
    pub(crate) fn open(call: Call<'_>, sink: S) -> Self {
        let method = Arc::new(M::open(call, &sink));
        let interrupted = call.caller().interrupted(call.server());
        let monitor = {
            let (method, sink) = (Arc::clone(&method), sink.clone());
            Monitor::spawn(async move {
                let error = tokio::select! {
                    error = interrupted => error,
                    error = method.run() => error.into(),
                };
                sink.end(error);
            })
        };
        Self::new(call, method, sink, monitor)
    }

    /// Like [`Session::open`], but without a task for this stream. Only for methods without [`StreamMethod::run`].
    pub(crate) fn open_shared(call: Call<'_>, sink: S, monitor: &mut SharedMonitor<S>) -> Self {
        let (method, monitor) = (Arc::new(M::open(call, &sink)), monitor.add(call, sink.clone()));
        Self::new(call, method, sink, monitor)
    }

    fn new(call: Call<'_>, method: Arc<M>, sink: S, monitor: Monitor<S>) -> Self {
        // A request that owns no memory is not larger than its message, which the window of the stream limits.
        let memory = std::mem::needs_drop::<M::Request>()
            .then(|| Box::new(call.resources().budget().for_request(&call.caller().connection)));
        Self { method, sink, queue: None, memory, has_failed: false, monitor: Some(monitor) }
    }

    pub(crate) fn message(&mut self, message: Bytes) {
        if self.has_failed {
            return;
        }
        let bytes = message.len();
        let request = match self.queue {
            // The fields are copied, because a slice of the message would keep a whole read buffer in the queue.
            Some(_) => M::Request::decode(&message[..]),
            None => M::Request::decode(message),
        };
        let Ok(request) = request else {
            return self.receive_failed(malformed_on_stream());
        };
        let waiting = match self.queue {
            Some(_) => Some(request),
            None => self.method.try_handle(request, &self.sink),
        };
        if let Some(request) = waiting {
            let start = || {
                Self::start_task(Arc::clone(&self.method), self.sink.clone(), self.memory.take())
            };
            let pushed =
                self.queue.get_or_insert_with(start).push(request, bytes, || self.sink.pause());
            if let Err(error) = pushed {
                self.receive_failed(error);
            }
        }
    }

    /// Handles the end of the requests.
    pub(crate) fn half_closed(&mut self) {
        if M::ENDS_WITH_REQUESTS {
            // A stopping member finishes this call like a unary one.
            self.monitor = None;
            // If there is a task, it ends the call after the last request in its queue.
            if self.queue.take().is_none() {
                self.sink.end(Status::OK);
            }
        }
    }

    /// Ends the stream because a request could not be read.
    pub(crate) fn receive_failed(&mut self, error: Status) {
        // Compat: a client that disconnects does not count as a failure.
        if error.code != Code::Cancelled {
            self.method.receive_failures().inc();
        }
        self.has_failed = true;
        self.sink.end(error);
    }

    pub(crate) fn sent(&self, response: &CallResponse) {
        self.method.sent(response);
    }

    fn start_task(
        method: Arc<M>,
        sink: S,
        memory: Option<Box<RequestMemory>>,
    ) -> RequestQueue<M::Request, S::Pause> {
        let (queue, mut waiting) = RequestQueue::<M::Request, S::Pause>::new(memory);
        tokio::spawn(boxed(async move {
            while let Some(requests) = waiting.next(M::BATCH_MAX).await {
                if sink.is_closed() {
                    return;
                }
                if let Err(status) = method.handle(requests, &sink).await {
                    return sink.end(status);
                }
            }
            sink.end(Status::OK);
        }));
        queue
    }
}

#[cfg(test)]
mod tests;
