//! Handles the most frequent calls of the client port: keys and values, watches, and lease renewals. The code calls
//! them *fast calls* or *frequent calls*; both terms mean the same methods. They use [`http2::Handler`], so they need
//! no task for each call, and stored records are sent without decoding them. All other calls are handled by
//! `grpc_service/transport.rs`.
//!
//! `connection.rs` creates one [`Calls`] for each HTTP/2 connection. The `http2` crate calls it in
//! the connection's task, so this code must not block. It only connects that crate to `call/gate.rs` and to
//! `services/`, which all protocols share.

mod large_request;
mod unary;

use crate::call::caller::Caller;
use crate::call::encode::CallResponse;
use crate::call::gate::{Call, CallRecord, Entered, Gate};
use crate::call::request::Request;
use crate::call::resources::Resources;
use crate::call::session::{ResponseSink, Session, SharedMonitor};
use crate::methods::Method;
use crate::metrics::RequestMetrics;
use crate::metrics::call_counter::CallCounter;
use crate::services::lease::KeepAlive;
use crate::services::watch::Watch;
use crate::status::undecodable;
use bytes::Bytes;
use grpc::{Code, Status};
use http2::{Handler, Head, PauseGuard, Route};
use large_request::LargeRequest;
use prost::Message;
use std::sync::Arc;
use tokio::sync::OwnedSemaphorePermit;

type Responder = http2::Responder<CallResponse>;

/// Handles the frequent calls of one connection.
pub(crate) struct Calls {
    gate: Gate,
    renewals: SharedMonitor<Responder>,
    wide_window: Option<OwnedSemaphorePermit>,
}

/// An open call.
pub(crate) struct FastCall {
    record: CallRecord,
    kind: Kind,
}

enum Kind {
    Unary(Responder),
    Large(Responder, LargeRequest),
    /// A large request that had no memory.
    Rejected,
    KeepAlive(Session<KeepAlive, Responder>),
    Watch(Session<Watch, Responder>),
}

impl Calls {
    pub(crate) fn new(resources: Resources, caller: Caller, metrics: Arc<RequestMetrics>) -> Self {
        let caller = Caller { accepts_parts: true, ..caller };
        Self {
            gate: Gate::new(resources, caller, Some(CallCounter::for_fast_calls(metrics))),
            renewals: SharedMonitor::new(),
            wide_window: None,
        }
    }

    /// Decodes the request of a unary call, and passes it through the gate to `execute`.
    fn start<T: Message + Default + 'static>(
        &self,
        record: &mut CallRecord,
        message: Bytes,
        responder: Responder,
        execute: impl FnOnce(Call<'_>, T, Responder) + Send + 'static,
        for_gate: impl FnOnce(&T) -> Request<'_>,
    ) {
        let request = match T::decode(message) {
            Ok(request) => request,
            Err(error) => return responder.finish(undecodable(&error)),
        };
        match self.gate.enter(record, for_gate(&request)) {
            Ok(call) => call.run(move |call| execute(call, request, responder)),
            Err(status) => responder.finish(status),
        }
    }
}

impl Handler for Calls {
    type Response = CallResponse;
    type Call = FastCall;

    fn open(&mut self, head: &Head<'_>, responder: &Responder) -> Route<FastCall> {
        let Some(method) = Method::fast_of_path(head.path()) else { return Route::Service };
        if self.gate.client().connection.admission.is_pending() {
            return Route::Service;
        }
        let mut record = self.gate.open(method, head);
        // The service runs a call in its own task. A client that announces compression also receives a compressed
        // response, and compressing a large one here would delay the other calls of the connection.
        if record.must_wait() || (method.is_unary() && head.is_compressed()) {
            return Route::Service;
        }
        if method.is_unary() {
            return Route::Unary(FastCall { record, kind: Kind::Unary(responder.clone()) });
        }
        let kind =
            match self.gate.enter(&mut record, Request::Stream).map(Entered::authorize_by_keys) {
                Ok(call) if method == Method::Watch => {
                    Kind::Watch(Session::open(call, responder.clone()))
                }
                Ok(call) => Kind::KeepAlive(Session::open_shared(
                    call,
                    responder.clone(),
                    &mut self.renewals,
                )),
                Err(status) => {
                    self.gate.close(&mut record, status.code);
                    return Route::Reject(status);
                }
            };
        Route::Streaming(FastCall { record, kind })
    }

    fn message(&mut self, FastCall { record, kind }: &mut FastCall, message: Bytes) {
        self.gate.received(record, message.len());
        let responder = match kind {
            Kind::Unary(responder) => responder.clone(),
            Kind::Large(responder, request) => {
                request.received();
                responder.clone()
            }
            Kind::Rejected => return,
            Kind::KeepAlive(session) => return session.message(message),
            Kind::Watch(session) => return session.message(message),
        };
        match record.method() {
            Method::Put => {
                self.start(record, message, responder, unary::put, |put| Request::Put(put))
            }
            Method::Txn => {
                self.start(record, message, responder, unary::txn, |txn| Request::Txn(txn))
            }
            Method::Range => {
                self.start(record, message, responder, unary::range, |range| Request::Range(range))
            }
            _ => self.start(record, message, responder, unary::delete_range, |delete| {
                Request::DeleteRange(delete)
            }),
        }
    }

    fn large_message_started(&mut self, call: &mut FastCall, len: usize) {
        if let Kind::Unary(responder) = std::mem::replace(&mut call.kind, Kind::Rejected) {
            match LargeRequest::start(&self.gate, responder.clone(), len) {
                Ok(request) => call.kind = Kind::Large(responder, request),
                Err(status) => {
                    self.gate.message_refused(&call.record, &status);
                    responder.finish(status);
                }
            }
        }
    }

    fn message_rejected(&mut self, call: &mut FastCall, status: &Status) {
        self.gate.message_refused(&call.record, status);
    }

    fn wide_window(&mut self) -> Option<u32> {
        let budget = self.gate.resources().budget();
        self.wide_window = self.wide_window.take().or_else(|| budget.reserve_wide_window());
        self.wide_window.as_ref().map(|_| budget.wide_window_bytes())
    }

    fn half_closed(&mut self, call: &mut FastCall) {
        self.gate.received(&call.record, 0);
        match &mut call.kind {
            Kind::KeepAlive(session) => session.half_closed(),
            Kind::Watch(session) => session.half_closed(),
            Kind::Unary(_) | Kind::Large(..) | Kind::Rejected => {}
        }
    }

    fn sent(&mut self, call: &mut FastCall, response: Option<&CallResponse>, bytes: usize) {
        self.gate.sent(&call.record, bytes);
        match (&call.kind, response) {
            (Kind::KeepAlive(session), Some(response)) => session.sent(response),
            (Kind::Watch(session), Some(response)) => session.sent(response),
            _ => {}
        }
    }

    fn closed(&mut self, mut call: FastCall, code: Code) {
        self.gate.close(&mut call.record, code);
    }
}

impl ResponseSink for Responder {
    type Pause = PauseGuard<CallResponse>;

    fn send(&self, response: CallResponse) {
        Responder::send(self, response);
    }

    fn end(&self, status: Status) {
        self.clone().finish(status);
    }

    fn is_closed(&self) -> bool {
        Responder::is_closed(self)
    }

    fn queued_bytes(&self) -> usize {
        Responder::queued_bytes(self)
    }

    fn wake_when_drained(&self, bytes: usize, waker: &std::task::Waker) {
        Responder::wake_when_drained(self, bytes, waker);
    }

    fn pause(&self) -> Self::Pause {
        Responder::pause(self)
    }
}
