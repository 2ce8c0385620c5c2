//! Connects a [`Session`] to streams of messages, for all protocols except that of `fast_calls`.

use crate::call::encode::CallResponse;
use crate::call::gate::{Call, OpenCall};
use crate::call::session::{ResponseSink, Session, StreamMethod};
use crate::grpc::handler::{Messages, Reply, Responses};
use futures_util::StreamExt as _;
use futures_util::task::AtomicWaker;
use grpc::{Code, Status};
use http2::ResponseMessage as _;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::Arc;
use std::task::{Context, Poll};

/// A session whose requests are read while the client reads its responses.
pub(crate) struct PolledSession<M: StreamMethod> {
    session: Session<M, ResponseQueue>,
    queue: ResponseQueue,
    /// `None` after the last request.
    requests: Option<Messages>,
}

impl<M: StreamMethod> PolledSession<M> {
    pub(crate) fn open(call: Call<'_>, requests: Messages) -> Self {
        let queue = ResponseQueue::default();
        Self { session: Session::open(call, queue.clone()), queue, requests: Some(requests) }
    }

    /// Passes the next request to the session. Returns false if none can be read now.
    fn receive(&mut self, call: &OpenCall, context: &mut Context<'_>) -> bool {
        if self.queue.is_closed() || self.queue.0.state.lock().pauses > 0 {
            return false;
        }
        let Some(requests) = &mut self.requests else { return false };
        let Poll::Ready(request) = requests.poll_next_unpin(context) else { return false };
        call.received(if let Some(Ok(message)) = &request { message.len() } else { 0 });
        match request {
            Some(Ok(message)) => self.session.message(message),
            Some(Err(error)) => self.session.receive_failed(error),
            None => {
                self.requests = None;
                self.session.half_closed();
            }
        }
        true
    }
}

impl<M: StreamMethod> Responses for PolledSession<M> {
    fn poll_response(
        &mut self,
        call: &OpenCall,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Reply, Status>>> {
        self.queue.0.reader.register(context.waker());
        loop {
            let has_received = self.receive(call, context);
            match self.queue.pop() {
                Some(Ok(response)) => {
                    self.session.sent(&response);
                    return Poll::Ready(Some(Ok(response.into())));
                }
                Some(Err(end)) => return Poll::Ready((end.code != Code::Ok).then_some(Err(end))),
                None if has_received => {}
                None => return Poll::Pending,
            }
        }
    }
}

impl<M: StreamMethod> Drop for PolledSession<M> {
    fn drop(&mut self) {
        self.queue.end(Status::OK);
    }
}

/// The responses that wait for a client. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct ResponseQueue(Arc<Shared>);

#[derive(Default)]
struct Shared {
    state: Mutex<State>,
    reader: AtomicWaker,
}

#[derive(Default)]
struct State {
    responses: VecDeque<CallResponse>,
    bytes: usize,
    pauses: usize,
    end: Option<Status>,
}

/// No request is read while this exists.
pub(crate) struct Pause(ResponseQueue);

impl ResponseQueue {
    /// Returns the next response, or the status after the last one.
    pub(crate) fn pop(&self) -> Option<Result<CallResponse, Status>> {
        let mut state = self.0.state.lock();
        let Some(response) = state.responses.pop_front() else { return state.end.clone().map(Err) };
        state.bytes -= response.encoded_len();
        Some(Ok(response))
    }

    /// Changes the state, unless the stream has ended.
    fn update(&self, change: impl FnOnce(&mut State)) {
        let mut state = self.0.state.lock();
        if state.end.is_none() {
            change(&mut state);
            drop(state);
            self.0.reader.wake();
        }
    }
}

impl ResponseSink for ResponseQueue {
    type Pause = Pause;

    fn send(&self, response: CallResponse) {
        self.update(|state| {
            state.bytes += response.encoded_len();
            state.responses.push_back(response);
        });
    }

    fn end(&self, status: Status) {
        self.update(|state| state.end = Some(status));
    }

    fn is_closed(&self) -> bool {
        self.0.state.lock().end.is_some()
    }

    fn queued_bytes(&self) -> usize {
        self.0.state.lock().bytes
    }

    fn pause(&self) -> Pause {
        self.update(|state| state.pauses += 1);
        Pause(self.clone())
    }
}

impl Drop for Pause {
    fn drop(&mut self) {
        self.0.update(|state| state.pauses -= 1);
    }
}
