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

use crate::call::budget::{RequestMemory, SMALL_REQUEST_BYTES, UNCOUNTED_BYTES, growth};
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
    /// Counts an unfinished message, or the growth of a transaction by decoding. Most calls have neither.
    memory: Option<Box<RequestMemory>>,
}

enum Kind {
    Unary(Responder),
    Large(Responder, LargeRequest),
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

    fn new_memory(&self) -> Box<RequestMemory> {
        Box::new(self.gate.resources().budget().for_request(&self.gate.client().connection))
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
            Err(status) => record.take_refusal_delay().then(move || responder.finish(status)),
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
            let kind = Kind::Unary(responder.clone());
            return Route::Unary(FastCall { record, kind, memory: None });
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
        Route::Streaming(FastCall { record, kind, memory: None })
    }

    fn message(&mut self, FastCall { record, kind, memory }: &mut FastCall, message: Bytes) {
        self.gate.received(record, message.len());
        *memory = None;
        let responder = match kind {
            Kind::Unary(responder) => responder.clone(),
            Kind::Large(responder, request) => {
                request.received();
                responder.clone()
            }
            Kind::KeepAlive(session) => return session.message(message),
            Kind::Watch(session) => return session.message(message),
        };
        match record.method() {
            Method::Put => {
                self.start(record, message, responder, unary::put, |put| Request::Put(put))
            }
            Method::Txn => {
                // The other unary requests have no lists.
                let growth = growth(Method::Txn, &message);
                if growth > 0
                    && let Err(status) = memory.insert(self.new_memory()).count(growth)
                {
                    self.gate.message_refused(record, &status);
                    return responder.finish(status);
                }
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

    fn message_started(&mut self, call: &mut FastCall, len: usize) -> Result<(), Status> {
        if let Kind::Unary(responder) = &call.kind
            && len > SMALL_REQUEST_BYTES
        {
            let responder = responder.clone();
            let request = LargeRequest::start(&self.gate, responder.clone(), len)?;
            call.kind = Kind::Large(responder, request);
        } else if len > UNCOUNTED_BYTES {
            call.memory.insert(self.new_memory()).count(len)?;
        }
        Ok(())
    }

    fn message_rejected(&mut self, call: &mut FastCall, status: &Status) {
        call.memory = None;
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
            Kind::Unary(_) | Kind::Large(..) => {}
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
