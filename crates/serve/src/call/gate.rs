//! The gate that every call passes, whatever its protocol. A check, a limit or a record for all calls belongs here.
//!
//! ```text
//! open -> received -> enter -> authorize -> (the method runs) -> sent -> close
//! ```
//! A stream enters before its first message, and then reports each message with `received` and `sent`.
//!
//! `fast_calls` has one [`Gate`] for a connection, and a [`CallRecord`] for each call. All other calls have both in an
//! [`OpenCall`]: the remaining gRPC calls, JSON, and the inner calls of locks and elections.
//!
//! Invariants:
//! - The implementation of a method takes a [`Call`], which only this file creates. So no protocol can skip a check.
//! - A request for keys passes without an allocation or a shared counter, unless it is traced or has a new token.
//! - Each request has a [`Footprint`], to which `border.rs` applies the rules for keys and leases.
//!
//! The keys that a request has read or written are known only after its execution. So they enter the usage statistics,
//! the audit log and the log of slow requests from `services/`, which all protocols share. Writes wait for their turn
//! there too (`services/write.rs`), so that the steps of a lock or an undo count, and its waiting does not.
//! `refusals.rs` logs and delays refusals. `services/` passes it those for keys, watchers and renewals, and this file all others.

use crate::audit::PendingCall;
use crate::call::caller::{Caller, Field, Metadata};
use crate::call::connection::Activity;
use crate::call::refusals::{Delay, Failure, is_health_check};
use crate::call::request::Request;
use crate::call::resources::Resources;
use crate::call::routes::{self, Route, route};
use crate::call::sending_on::{self, RepeatingClient};
use crate::call::slow_requests::RequestDetails;
use crate::methods::{Access, Method};
use crate::metrics::VersionId;
use crate::metrics::call_counter::{CallCounter, StartedCall};
use crate::overload::footprint::{Footprint, Touch};
use crate::spans::{Operation, Span, Traced as _};
use crate::status::Cause;
use api::etcdserverpb::{DeleteRangeRequest, PutRequest, RangeRequest};
use bytes::Bytes;
use grpc::{Code, Status};
use server::{Server, Service};
use std::sync::Arc;
use std::time::{Duration, Instant};
use usage::reserved;

/// Checks and records the calls of one client.
pub(crate) struct Gate {
    resources: Resources,
    /// The client, without the metadata of a call.
    client: Caller,
    /// The latest token with its caller. The next call usually has the same one.
    last_caller: Option<(Box<[u8]>, Arc<Caller>)>,
    /// `None` for inner calls. Compat: metrics and traces have only the calls that a client has sent.
    counter: Option<CallCounter>,
}

/// The state of a call, from [`Gate::open`] to [`Gate::close`].
pub(crate) struct CallRecord {
    method: Method,
    /// The caller, if it differs from [`Gate::client`].
    caller: Option<Arc<Caller>>,
    /// The call requires a leader, and there is none.
    lacks_leader: bool,
    /// Set if the member cannot serve the call now, and its client would try another member.
    repeating_client: Option<RepeatingClient>,
    version: VersionId,
    /// Set while the metrics count the call as running.
    started: Option<StartedCall>,
    span: Option<Box<Span>>,
    /// The delay of the error, if [`Gate::enter`] has refused the call.
    refusal_delay: Delay,
    _in_progress: Arc<Activity>,
}

impl Gate {
    pub(crate) fn new(resources: Resources, client: Caller, counter: Option<CallCounter>) -> Self {
        Self { resources, client, last_caller: None, counter }
    }

    /// Reads the metadata of a new call. Nothing is counted yet, so the record may be dropped.
    pub(crate) fn open(&mut self, method: Method, metadata: &impl Metadata) -> CallRecord {
        let needs_leader = self.client.needs_leader || metadata.needs_leader();
        let mut record = CallRecord {
            method,
            caller: self.caller_of(method, metadata),
            lacks_leader: needs_leader && !self.resources.server().has_leader(),
            repeating_client: None,
            version: VersionId::UNKNOWN,
            started: None,
            span: None,
            refusal_delay: Delay::default(),
            _in_progress: self.client.connection.start_call(),
        };
        let service = self.resources.server().service();
        if service != Service::Serving {
            let attempts = &self.client.connection.watch_attempts;
            record.repeating_client = metadata.repeating_client().filter(|client| {
                match route(service, method, *client, record.lacks_leader) {
                    Route::Serve => false,
                    Route::WaitOrRedirect => true,
                    Route::RedirectToOtherEndpoint => attempts.may_have_other_endpoint(),
                }
            });
        }
        // Calls that require a leader, such as the Go client's renewals, must also leave through a balancer.
        if needs_leader && service.is_cut_off() && metadata.repeating_client().is_some() {
            self.client.connection.sent_on.notify_one();
        }
        if let Some(counter) = &mut self.counter {
            record.version = counter.version(metadata.field(Field::Version));
            let address = self.client.connection.local_address();
            record.span = counter.span(method, address, || metadata.trace_parent());
        }
        record
    }

    /// The credentials are also read while authentication is disabled, because it can be enabled during the call.
    fn caller_of(&mut self, method: Method, metadata: &impl Metadata) -> Option<Arc<Caller>> {
        let token = metadata.token();
        // These requests use only the credentials of their caller, and not `needs_leader`.
        if method.is_key_request() {
            match (token, &self.last_caller) {
                (None, _) if !self.client.is_behind_gateway(metadata) => return None,
                (Some(token), Some((last, caller))) if *token == **last => {
                    return Some(Arc::clone(caller));
                }
                _ => {}
            }
        }
        let moves_renewals =
            method == Method::LeaseKeepAlive && metadata.repeating_client().is_some();
        let timeout = metadata.timeout().filter(|_| method == Method::Defragment);
        let caller =
            Arc::new(Caller { moves_renewals, timeout, ..self.client.with_metadata(metadata) });
        self.last_caller = token.map(|token| (token.into(), Arc::clone(&caller)));
        Some(caller)
    }

    /// Records a message from the client. Compat: the end of a stream counts as a message of 0 bytes.
    pub(crate) fn received(&self, record: &CallRecord, bytes: usize) {
        if let Some(counter) = &self.counter {
            counter.received(record.method, bytes);
        }
    }

    /// Starts a call, unless this member cannot serve it.
    ///
    /// Compat: a call that a learner rejects is not counted. One without a leader counts as a request of its client,
    /// but not as a started call.
    #[inline]
    pub(crate) fn enter<'a>(
        &'a self,
        record: &'a mut CallRecord,
        request: Request<'_>,
    ) -> Result<Entered<'a>, Status> {
        let method = record.method;
        check_learner(self.resources.server(), method, request)?;
        if let Some(counter) = &self.counter {
            counter.count_request(method, record.version);
        }
        if record.lacks_leader {
            return Err(api::Error::NoLeader.into());
        }
        // A watch that starts here would receive the missed writes as new events at its next member.
        if method == Method::Watch && self.resources.server().service().is_log_deleted() {
            return Err(api::Error::Stopped.into());
        }
        record.started = self.counter.as_ref().map(|counter| counter.call_started(method));
        if let Some(span) = &mut record.span
            && let Some(operation) = request.operation()
        {
            span.start_inner(operation);
        }
        let has_rules = self.resources.rules.may_limit_clients() && self.counter.is_some();
        let delay = if has_rules { self.check_rules(record, request)? } else { Duration::ZERO };
        let call = Call { resources: &self.resources, caller: self.caller(record) };
        Ok(Entered { method, call, delay })
    }

    #[cold]
    fn check_rules(
        &self,
        record: &mut CallRecord,
        request: Request<'_>,
    ) -> Result<Duration, Status> {
        let call = Call { resources: &self.resources, caller: self.caller(record) };
        let checked = call.check_rules(record.method, request);
        if let Err(error) = &checked {
            record.refusal_delay = call.refused(record.method, request, error);
        }
        checked
    }

    pub(crate) fn resources(&self) -> &Resources {
        &self.resources
    }

    pub(crate) fn client(&self) -> &Caller {
        &self.client
    }

    /// Records that a message was refused before it was read completely.
    pub(crate) fn message_refused(&self, record: &CallRecord, error: &Status) {
        self.failure(record, error).record(Request::Stream);
    }

    fn failure<'a>(&'a self, record: &'a CallRecord, error: &'a Status) -> Failure<'a> {
        Failure {
            resources: &self.resources,
            caller: self.caller(record),
            method: record.method,
            error,
        }
    }

    /// Records a message to the client.
    pub(crate) fn sent(&self, record: &CallRecord, bytes: usize) {
        if let Some(counter) = &self.counter {
            counter.sent(record.method, bytes);
        }
    }

    /// Records the end of a call. Further calls have no effect.
    pub(crate) fn close(&self, record: &mut CallRecord, code: Code) {
        if let (Some(counter), Some(started)) = (&self.counter, record.started.take()) {
            counter.finished(started, code);
        }
        if let Some(span) = record.span.take() {
            span.end(code);
        }
    }

    fn caller<'a>(&'a self, record: &'a CallRecord) -> &'a Caller {
        record.caller.as_deref().unwrap_or(&self.client)
    }
}

impl CallRecord {
    pub(crate) fn method(&self) -> Method {
        self.method
    }

    /// Returns the delay of the error that [`Gate::enter`] has returned.
    pub(crate) fn take_refusal_delay(&mut self) -> Delay {
        std::mem::take(&mut self.refusal_delay)
    }

    /// Returns true if the call may have to wait before it enters, which only an [`OpenCall`] can do.
    pub(crate) fn must_wait(&self) -> bool {
        self.lacks_leader || self.repeating_client.is_some()
    }
}

/// A call that runs in a task. If it is dropped before `close`, its client has stopped waiting.
pub(crate) struct OpenCall {
    gate: Gate,
    record: CallRecord,
    audit: Option<PendingCall>,
    /// The start of a call that is logged here if it is slow.
    timer: Option<Instant>,
    request: KeptRequest,
}

/// The request of an [`OpenCall`], for the record of a refusal.
enum KeptRequest {
    Unread,
    Other(Bytes),
    /// The method records its refusals, or [`Gate::enter`] has recorded one.
    NotNeeded,
}

impl OpenCall {
    pub(crate) fn new(mut gate: Gate, method: Method, metadata: &impl Metadata) -> Self {
        let record = gate.open(method, metadata);
        Self { gate, record, audit: None, timer: None, request: KeptRequest::Unread }
    }

    pub(crate) fn method(&self) -> Method {
        self.record.method
    }

    pub(crate) fn received(&self, bytes: usize) {
        self.gate.received(&self.record, bytes);
    }

    /// Runs [`Gate::enter`]. A call that requires a leader first waits for a running election.
    pub(crate) async fn enter(&mut self, request: Request<'_>) -> Result<Entered<'_>, Status> {
        let (server, method) = (self.gate.resources.server(), self.record.method);
        if let Some(client) = self.record.repeating_client.filter(|_| !server.is_learner()) {
            // The client may have logged in at another member.
            let lacks_login =
                || server.identify_now(&self.gate.caller(&self.record).credentials).is_none();
            if (routes::needs_leader(method, server.service()) && !request.is_serializable(method))
                || lacks_login()
            {
                let connection = &self.gate.client.connection;
                let sending_on = &self.gate.resources.sending_on;
                sending_on
                    .wait_or_redirect(server, connection, client, method, request.key())
                    .await?;
            }
        }
        if self.record.lacks_leader {
            server.wait_for_election().await;
            self.record.lacks_leader = !server.has_leader();
        }
        let requester = self.gate.caller(&self.record).audit_requester();
        let entered = self.gate.enter(&mut self.record, request);
        if matches!(&entered, Err(error) if Cause::of(error).is_some()) {
            self.request = KeptRequest::NotNeeded;
            return entered;
        }
        self.request = match request {
            Request::Stream => KeptRequest::Unread,
            Request::Other(message) if !method.has_inner_calls() => {
                KeptRequest::Other(message.clone())
            }
            _ => KeptRequest::NotNeeded,
        };
        if let Request::Other(message) = request {
            // These are slow on purpose: they measure the load for a period, or wait for silent peers.
            let waits = matches!(
                method,
                Method::UsageActivity | Method::DoctorFacts | Method::ExaminationCollect
            );
            self.timer = (method.is_unary() && !waits).then(Instant::now);
            if let Some(requester) = requester {
                self.audit = requester.call(method, message)?;
            }
        }
        if let Ok(Entered { delay, .. }) = entered
            && !delay.is_zero()
        {
            tokio::time::sleep(delay).await;
        }
        entered
    }

    /// Records the result of the method, which for a stream is its start. `encode` returns the encoded response.
    /// Returns the delay of an error.
    pub(crate) fn executed<T>(
        &mut self,
        result: &Result<T, Status>,
        encode: impl FnOnce(&T) -> Vec<u8>,
    ) -> Delay {
        if let Some(audit) = self.audit.take() {
            audit.completed(result, encode);
        }
        // A call can last long, and its message can keep a whole read buffer in memory.
        let request = std::mem::replace(&mut self.request, KeptRequest::NotNeeded);
        let Err(error) = result else { return Delay::default() };

        let failure = self.gate.failure(&self.record, error);
        let delay = match request {
            KeptRequest::Unread => failure.record(Request::Stream),
            KeptRequest::Other(message) => failure.log(Request::Other(&message)),
            KeptRequest::NotNeeded => self.record.take_refusal_delay(),
        };
        self.close(error.code);
        delay
    }

    /// Records the error that ends a stream.
    pub(crate) fn stream_failed(&mut self, error: &Status) {
        if error.code == Code::ResourceExhausted {
            self.gate.message_refused(&self.record, error);
        }
        self.close(error.code);
    }

    pub(crate) fn sent(&self, bytes: usize) {
        self.gate.sent(&self.record, bytes);
    }

    pub(crate) fn close(&mut self, code: Code) {
        if let Some(started) = self.timer.take() {
            let slow_log =
                self.gate.resources.slow_log(self.method(), &self.gate.client.connection);
            slow_log.log(started.elapsed(), || RequestDetails::UNKNOWN);
        }
        self.gate.close(&mut self.record, code);
    }
}

impl Drop for OpenCall {
    fn drop(&mut self) {
        self.close(Code::Cancelled);
    }
}

/// A call that this member can serve, and whose user is not checked yet.
pub(crate) struct Entered<'a> {
    method: Method,
    call: Call<'a>,
    /// The time for which a rule delays the call.
    delay: Duration,
}

impl<'a> Entered<'a> {
    /// Checks that the user may make this request, and adds the call to the usage statistics.
    pub(crate) async fn authorize(self, request: &impl Footprint) -> Result<Call<'a>, Status> {
        let method = self.method;
        let call = self.authorize_method().await?;

        // Permissions alone decide a read.
        if request.any(|touch| !matches!(touch, Touch::Range(_) | Touch::Follow(_))) {
            let passed = call.resources.pass_border(request, call.caller).await;
            passed.inspect_err(|error| call.resources.effects.count_call(method, error))?;
        }
        Ok(call)
    }

    async fn authorize_method(self) -> Result<Call<'a>, Status> {
        let Call { resources, caller } = self.call;
        let server = resources.server();
        match self.method.access() {
            Access::User if server.is_auth_enabled() => {
                drop(caller.authenticated_user(server).await?)
            }
            Access::Admin if server.is_auth_enabled() => caller.require_admin(server).await?,
            _ => {}
        }
        resources.count_call(self.method, caller);
        Ok(self.call)
    }

    /// Replaces `authorize` for the frequent methods. Their writes and renewals pass `border.rs` later.
    pub(crate) fn authorize_by_keys(self) -> Call<'a> {
        debug_assert_eq!(self.method.access(), Access::CheckedLater, "{:?}", self.method);
        self.call
    }

    /// Like `authorize_by_keys`, for a call without a task. Starts one only if the call is delayed.
    #[inline]
    pub(crate) fn run(self, method: impl FnOnce(Call<'_>) + Send + 'static) {
        if self.delay.is_zero() {
            return method(self.authorize_by_keys());
        }
        let (resources, caller, delay) =
            (self.call.resources.clone(), self.call.caller.clone(), self.delay);
        self.call.resources.runtime.spawn(net::boxed(async move {
            tokio::time::sleep(delay).await;
            method(Call { resources: &resources, caller: &caller });
        }));
    }
}

/// A call that has passed the checks. `resources` has the server and the other state that all calls share.
#[derive(Clone, Copy)]
pub(crate) struct Call<'a> {
    resources: &'a Resources,
    caller: &'a Caller,
}

impl<'a> Call<'a> {
    /// Runs the checks for work without a record of its own: the steps of an undo, and a call for another member.
    pub(crate) async fn admit(
        resources: &'a Resources,
        caller: &'a Caller,
        method: Method,
    ) -> Result<Self, Status> {
        check_learner(resources.server(), method, Request::Stream)?;
        Entered { method, call: Self { resources, caller }, delay: Duration::ZERO }
            .authorize_method()
            .await
    }

    /// Runs the checks for a write that the member repeats for its client, as for a new call.
    pub(crate) async fn repeat(
        resources: &'a Resources,
        caller: &'a Caller,
        method: Method,
        request: Request<'_>,
    ) -> Result<Self, Status> {
        let call = Self { resources, caller };
        check_learner(resources.server(), method, request)?;
        let delay = call.check_rules(method, request).inspect_err(|error| {
            call.refused(method, request, error);
        })?;
        if !delay.is_zero() {
            tokio::time::sleep(delay).await;
        }
        Ok(call)
    }

    /// Applies the rules for the client, and returns the delay of the call.
    #[cold]
    fn check_rules(self, method: Method, request: Request<'_>) -> Result<Duration, Status> {
        // No rule limits the reserved keys, so an operator can always remove a rule.
        let is_exempt = match request {
            Request::Put(put) => reserved::contains(&put.key, b""),
            Request::Range(range) if is_health_check(range) => true,
            Request::Range(range) => reserved::contains(&range.key, &range.range_end),
            Request::DeleteRange(delete) => reserved::contains(&delete.key, &delete.range_end),
            _ => method.is_upkeep(),
        };

        // An exempt call also makes its user the holder of the connection, for the case that the port is full.
        let identity = self.server().identify_now(&self.caller.credentials).and_then(Result::ok);
        let identity = identity.unwrap_or_default();
        let sender = self.caller.connection.sender(&identity);
        if is_exempt {
            return Ok(Duration::ZERO);
        }

        let checked = self.resources.rules.check_call(sender);
        checked.inspect_err(|error| self.resources.effects.count_call(method, error))
    }

    /// Records an error of a request that has no other record yet, if the error is a refusal.
    pub(crate) fn refused(self, method: Method, request: Request<'_>, error: &Status) -> Delay {
        Failure { resources: self.resources, caller: self.caller, method, error }.record(request)
    }

    pub(crate) fn resources(self) -> &'a Resources {
        self.resources
    }

    pub(crate) fn server(self) -> &'a Server {
        self.resources.server()
    }

    pub(crate) fn caller(self) -> &'a Caller {
        self.caller
    }
}

impl<'a> Request<'a> {
    /// Returns bytes in which most requests differ.
    fn key(self) -> &'a [u8] {
        match self {
            Self::Put(PutRequest { key, .. })
            | Self::Range(RangeRequest { key, .. })
            | Self::DeleteRange(DeleteRangeRequest { key, .. })
            | Self::Other(key) => key,
            Self::Txn(txn) => txn.compare.first().map_or(&[], |compare| &compare.key),
            Self::Stream => &[],
        }
    }

    fn is_serializable(self, method: Method) -> bool {
        match self {
            Self::Other(message) => sending_on::is_serializable_message(method, message),
            Self::Range(range) => range.serializable,
            Self::Txn(txn) => sending_on::is_serializable(txn),
            _ => false,
        }
    }

    fn operation(self) -> Option<Operation> {
        match self {
            Self::Put(request) => Some(request.operation()),
            Self::Range(request) => Some(request.operation()),
            Self::Txn(request) => Some(request.operation()),
            Self::DeleteRange(request) => Some(request.operation()),
            Self::Other(_) | Self::Stream => None,
        }
    }
}

fn check_learner(server: &Server, method: Method, request: Request<'_>) -> Result<(), Status> {
    let is_serializable = matches!(request, Request::Range(range) if range.serializable);
    if server.is_learner() && !method.is_served_by_learner(is_serializable) {
        return Err(api::Error::NotSupportedForLearner.into());
    }
    Ok(())
}

#[cfg(test)]
mod protocols;
#[cfg(test)]
mod tests;
