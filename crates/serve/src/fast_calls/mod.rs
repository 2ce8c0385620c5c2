//! Handles the most frequent calls of the client port: keys and values, watches, and lease renewals. The code calls
//! them *fast calls* or *frequent calls*; both terms mean the same methods. They use [`http2::Handler`], so they need
//! no task for each call, and stored records are sent without decoding them. All other calls are handled by
//! `grpc/transport.rs`.
//!
//! `connection.rs` creates one [`Calls`] for each HTTP/2 connection. The `http2` crate calls it in
//! the connection's task, so this code must not block. Permissions and the semantics of calls are
//! implemented in `grpc` and the layers below, which all kinds of calls share.

mod end_on_event;
mod keep_alive;
mod unary;
mod watch;

use crate::call::caller::{Caller, LEADER_FIELD, TOKEN_FIELDS};
use crate::call::gate::Call as AdmittedCall;
use crate::call::resources::Resources;
use crate::grpc::encode::CallResponse;
use crate::grpc::handler::malformed;
use crate::methods::Method;
use crate::metrics::connection_counter::{ConnectionCounter, StartedCall};
use crate::metrics::{RequestMetrics, VersionId};
use crate::spans::{PARENT_HEADER, Span, Traced};
use api::etcdserverpb::RangeRequest;
use bytes::Bytes;
use grpc::{Code, Status};
use http2::{Handler, Head, Responder, Route};
use keep_alive::KeepAlive;
use prost::Message;
use std::sync::Arc;
use watch::Watch;

/// The header fields that [`Calls`] reads, for [`http2::Options::names`]. The constants below are
/// their positions in this list.
pub(crate) const HEADER_FIELDS: &[&str] =
    &[LEADER_FIELD, "client-api-version", TOKEN_FIELDS[0], TOKEN_FIELDS[1]];
const LEADER_FIELD_INDEX: usize = 0;
const VERSION_FIELD_INDEX: usize = 1;
const TOKEN_FIELD_INDEXES: [usize; 2] = [2, 3];

/// Handles the frequent calls of one connection, and counts them.
pub(crate) struct Calls {
    resources: Resources,
    /// The client, without the token of a call.
    caller: Caller,
    /// The token of the latest unary call that had one, and the `Caller` for that token. This is a cache: the next call
    /// usually has the same token.
    last_caller: Option<(Box<[u8]>, Arc<Caller>)>,
    counts: ConnectionCounter,
}

/// An open call.
pub(crate) struct Call {
    method: Method,
    kind: Kind,
    /// The caller of a unary call, if it differs from that of the connection. A stream keeps its caller in `kind`.
    caller: Option<Arc<Caller>>,
    /// Set once the metrics count the call as started. For a unary call, that is when its request arrives.
    started: Option<StartedCall>,
    /// The API version of the client, for metrics.
    version: VersionId,
    /// The span of the call, if it is sampled.
    span: Option<Box<Span>>,
}

enum Kind {
    Unary(Responder<CallResponse>),
    KeepAlive(KeepAlive),
    Watch(Box<Watch>),
}

impl Calls {
    pub(crate) fn new(resources: Resources, caller: Caller, metrics: Arc<RequestMetrics>) -> Self {
        Self { resources, caller, last_caller: None, counts: ConnectionCounter::new(metrics) }
    }

    /// Returns the caller of a unary call, or `None` if the connection's caller applies. The two differ only if the
    /// call has a token or was forwarded by a JSON gateway. A gateway's certificate does not identify the user of the
    /// call.
    ///
    /// The header fields are also read while authentication is disabled, because it can be enabled before the request
    /// arrives.
    fn caller_of(&mut self, head: &Head<'_>) -> Option<Arc<Caller>> {
        let Some(token) = TOKEN_FIELD_INDEXES.iter().find_map(|index| head.named(*index)) else {
            let is_behind_gateway = self.caller.is_behind_gateway(|| head.has_gateway_field());
            return is_behind_gateway.then(|| Arc::new(self.caller.without_certificate()));
        };
        if let Some((last_token, caller)) = &self.last_caller
            && **last_token == *token
        {
            return Some(Arc::clone(caller));
        }
        let caller = Arc::new(self.caller.with_token(token));
        self.last_caller = Some((token.into(), Arc::clone(&caller)));
        Some(caller)
    }

    /// Returns the caller of a stream. The header fields are also read while authentication is disabled, because it
    /// can be enabled while the stream is open.
    fn caller_of_stream(&self, head: &Head<'_>, needs_leader: bool) -> Caller {
        let caller = match TOKEN_FIELD_INDEXES.iter().find_map(|index| head.named(*index)) {
            Some(token) => self.caller.with_token(token),
            None if self.caller.is_behind_gateway(|| head.has_gateway_field()) => {
                self.caller.without_certificate()
            }
            None => self.caller.clone(),
        };
        Caller { needs_leader, ..caller }
    }

    /// Counts a call as started, and rejects it if this member is a learner that does not serve it, or if the caller
    /// requires a leader and there is none. Permissions are checked later, when the request is executed.
    ///
    /// Compat: a call that a learner rejects is not counted.
    fn admit<'a>(
        &'a self,
        call: &'a mut Call,
        serializable: bool,
    ) -> Result<AdmittedCall<'a>, Status> {
        if !self.resources.server().is_learner() || call.method.is_served_by_learner(serializable) {
            self.counts.count_request(call.method, call.version);
            call.started = Some(self.counts.call_started(call.method));
        }
        let caller = call.caller.as_deref().unwrap_or(&self.caller);
        AdmittedCall::admit_frequent(&self.resources, caller, call.method, serializable)
    }

    /// Starts a unary call: decodes its request, calls `admit`, and passes the admitted call and the request to
    /// `execute`. If decoding or `admit` fails, responds with the error instead.
    fn start<T: Message + Default + Traced>(
        &self,
        call: &mut Call,
        message: Bytes,
        responder: Responder<CallResponse>,
        serializable: impl FnOnce(&T) -> bool,
        execute: impl FnOnce(AdmittedCall<'_>, T, Responder<CallResponse>),
    ) {
        let Ok(request) = T::decode(message) else {
            return responder.finish(malformed());
        };
        if let Some(span) = &mut call.span {
            span.start_inner(request.operation());
        }
        match self.admit(call, serializable(&request)) {
            Ok(admitted) => execute(admitted, request, responder),
            Err(status) => responder.finish(status),
        }
    }
}

/// Always returns false. This is the argument `serializable` of `Calls::start` for puts, deletions and transactions.
/// That argument only decides whether a learner serves the request, and learners serve none of these.
fn never_serializable<T>(_: &T) -> bool {
    false
}

impl Handler for Calls {
    type Response = CallResponse;
    type Call = Call;

    fn open(&mut self, head: &Head<'_>, responder: &Responder<CallResponse>) -> Route<Call> {
        let Some(method) = Method::fast_of_path(head.path()) else { return Route::Service };
        let server = self.resources.server();
        if !method.is_unary() && server.is_learner() {
            return Route::Reject(api::Error::NotSupportedForLearner.into());
        }
        let needs_leader = head.named(LEADER_FIELD_INDEX) == Some(b"true");
        if needs_leader && !server.has_leader() {
            // The call may have to wait for an election, which needs a task.
            return Route::Service;
        }
        let version = self.counts.version(head.named(VERSION_FIELD_INDEX));
        if method.is_unary() && head.is_compressed() {
            // A client that announces compression for its request also receives a compressed response. Compressing a
            // large response here would delay the other calls of the connection, so the service handles the call in its
            // own task.
            return Route::Service;
        }
        let local_address = self.caller.connection.local_address();
        let span = self.counts.span(method, local_address, || head.get(PARENT_HEADER));
        if method.is_unary() {
            let (kind, caller) = (Kind::Unary(responder.clone()), self.caller_of(head));
            return Route::Unary(Call { method, kind, caller, started: None, version, span });
        }
        let (server, caller) = (self.resources.server(), self.caller_of_stream(head, needs_leader));
        let kind = if method == Method::Watch {
            Kind::Watch(Box::new(Watch::new(&self.resources, caller, responder.clone())))
        } else {
            Kind::KeepAlive(KeepAlive::new(server, caller, responder.clone()))
        };
        let mut call = Call { method, kind, caller: None, started: None, version, span };
        // `false`: a stream is never a serializable read.
        match self.admit(&mut call, false) {
            Ok(_) => Route::Streaming(call),
            Err(status) => Route::Reject(status),
        }
    }

    fn message(&mut self, call: &mut Call, message: Bytes) {
        self.counts.received(call.method, message.len());
        let responder = match &mut call.kind {
            Kind::Unary(responder) => responder.clone(),
            Kind::KeepAlive(keep_alive) => return keep_alive.message(message),
            Kind::Watch(watch) => return watch.message(message),
        };
        match call.method {
            Method::Put => self.start(call, message, responder, never_serializable, unary::put),
            Method::Txn => self.start(call, message, responder, never_serializable, unary::txn),
            Method::DeleteRange => {
                self.start(call, message, responder, never_serializable, unary::delete_range);
            }
            // The only other fast call with one request is `Method::Range`.
            _ => {
                let serializable = |request: &RangeRequest| request.serializable;
                self.start(call, message, responder, serializable, unary::range);
            }
        }
    }

    fn half_closed(&mut self, call: &mut Call) {
        self.counts.received_all(call.method);
        match &mut call.kind {
            Kind::KeepAlive(keep_alive) => keep_alive.half_closed(),
            // Compat: a watch continues after the client has closed its side of the stream.
            Kind::Watch(_) | Kind::Unary(_) => {}
        }
    }

    fn sent(&mut self, call: &mut Call, response: Option<&CallResponse>, bytes: usize) {
        self.counts.sent(call.method, bytes);
        if let (Kind::Watch(watch), Some(response)) = (&call.kind, response) {
            watch.sent(response.events());
        }
    }

    fn closed(&mut self, call: Call, code: Code) {
        if let Some(started) = call.started {
            self.counts.finished(started, code);
        }
        if let Some(span) = call.span {
            span.end(code);
        }
    }
}
