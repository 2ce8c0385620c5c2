//! Executes the requests that change keys: puts, deletions and transactions. Each is proposed as an entry of the raft
//! log. `kv.rs` validates a request, and then calls [`Resources::write`].

use crate::call::caller::Caller;
use crate::call::gate::Call;
use crate::call::refusals::Failure;
use crate::call::request::Request;
use crate::call::resources::{BudgetedResponse, PreparedCall, Resources};
use crate::call::slow_requests::RequestDetails;
use crate::call::stats;
use crate::call::write_record::{Write, WriteRecord};
use crate::grpc::large_message::Delivered;
use crate::methods::Method;
use crate::overload::effects::{Action, FAIR_SHARE};
use crate::overload::pool::Ticket;
use crate::overload::write_window::OpenWrite;
use crate::services::repetition::{Repeatable, Repetition};
use crate::services::{complete_header, kv};
use crate::status::{status, wrong_reply_type};
use api::etcdserverpb::response_op::Response;
use api::etcdserverpb::{
    DeleteRangeRequest, DeleteRangeResponse, InternalRaftRequest, PutRequest, PutResponse,
    RequestHeader, ResponseHeader, TxnRequest, TxnResponse,
};
use apply::Reply;
use bytes::Bytes;
use futures_util::FutureExt as _;
use grpc::Status;
use net::boxed;
use server::{Cancellation, Outcome};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The time from which the wait for a turn counts as a delay.
const NOTICEABLE_WAIT: Duration = Duration::from_millis(10);

/// How far a write has come without waiting.
enum Admission {
    Unprepared,
    Delayed(PreparedCall, Duration),
    WithoutSpace(PreparedCall, Ticket),
    InWindow(PreparedCall, OpenWrite),
}

impl Resources {
    /// Identifies the caller, reserves memory for the response, applies the limits, waits for the caller's turn, passes the
    /// border, and proposes the request. `done` receives the result. It can run on any thread, even before this function
    /// returns.
    pub(super) fn write<W: Repeatable>(
        &self,
        request: W,
        caller: &Caller,
        cancellation: Option<Cancellation>,
        done: impl FnOnce(Result<Delivered<W::Response>, Status>) + Send + 'static,
    ) {
        let record = match WriteRecord::start(self, caller, W::METHOD) {
            Ok(record) => record,
            Err(error) => return done(Err(error)),
        };
        // A write rarely has to wait, so try it without a task first.
        let prepared = self.prepare(&request, caller).now_or_never();
        let passes_border = |prepared: &PreparedCall| {
            self.border(&prepared.identity).is_ok_and(|border| border.accepts_at_once(&request))
        };
        let admission = match prepared.map(|prepared| self.admit(&request, caller, prepared?)) {
            Some(Ok(Admission::InWindow(prepared, open)))
                if open.ticket.is_granted() && passes_border(&prepared) =>
            {
                return self.propose(
                    request,
                    caller,
                    Ok((prepared, open)),
                    record,
                    cancellation,
                    done,
                );
            }
            Some(Err(error)) => {
                return self.propose(request, caller, Err(error), record, cancellation, done);
            }
            Some(Ok(admission)) => admission,
            None => Admission::Unprepared,
        };
        let (resources, caller) = (self.clone(), caller.clone());
        let timeout = self.server.config().request_timeout();
        let deadline = caller.repeat_until.unwrap_or_else(|| tokio::time::Instant::now() + timeout);
        self.runtime.spawn(boxed(async move {
            // A change must not take effect long after its client has given up.
            let admitted =
                tokio::time::timeout_at(deadline, resources.wait(&request, &caller, admission));
            let admitted = admitted.await.unwrap_or_else(|_| Err(api::Error::Timeout.into()));
            resources.propose(request, &caller, admitted, record, cancellation, done);
        }));
    }

    fn admit(
        &self,
        request: &impl Write,
        caller: &Caller,
        mut prepared: PreparedCall,
    ) -> Result<Admission, Status> {
        let identity = &prepared.identity;
        let (reservation, delay) =
            self.rules.check_write(request, identity, caller.connection.sender(identity))?;
        prepared.reservation = reservation;
        match delay {
            Duration::ZERO => self.check_space(request, caller, prepared),
            delay => Ok(Admission::Delayed(prepared, delay)),
        }
    }

    fn check_space(
        &self,
        request: &impl Write,
        caller: &Caller,
        prepared: PreparedCall,
    ) -> Result<Admission, Status> {
        if !self.server.is_making_room() || !request.has_put() {
            return self.enter_window(request, caller, prepared);
        }
        let (_, bytes) = request.cost_and_bytes(&self.server);
        let memory = self.space_queue.enter(caller.connection.account.demand(bytes, 0));
        Ok(Admission::WithoutSpace(prepared, memory.ok_or(api::Error::TooManyRequests)?))
    }

    fn enter_window(
        &self,
        request: &impl Write,
        caller: &Caller,
        prepared: PreparedCall,
    ) -> Result<Admission, Status> {
        let (cost, bytes) = request.cost_and_bytes(&self.server);
        let Some(open) = self.writes.open(&caller.connection.account, cost, bytes) else {
            self.effects.record(
                FAIR_SHARE,
                caller.connection.sender(&prepared.identity),
                Action::Rejected,
            );
            return Err(api::Error::TooManyRequests.into());
        };
        Ok(Admission::InWindow(prepared, open))
    }

    async fn wait(
        &self,
        request: &impl Write,
        caller: &Caller,
        mut admission: Admission,
    ) -> Result<(PreparedCall, OpenWrite), Status> {
        let (mut prepared, mut open) = loop {
            admission = match admission {
                Admission::Unprepared => {
                    self.admit(request, caller, boxed(self.prepare(request, caller)).await?)?
                }
                Admission::Delayed(prepared, delay) => {
                    tokio::time::sleep(delay).await;
                    self.check_space(request, caller, prepared)?
                }
                Admission::WithoutSpace(prepared, _memory) => {
                    boxed(self.space_queue.wait(&self.server)).await;
                    self.enter_window(request, caller, prepared)?
                }
                Admission::InWindow(prepared, open) => break (prepared, open),
            };
        };
        let started = Instant::now();
        open.ticket.granted().await;
        if started.elapsed() >= NOTICEABLE_WAIT {
            self.effects.record(
                FAIR_SHARE,
                caller.connection.sender(&prepared.identity),
                Action::Delayed,
            );
        }
        // Users and permissions can have changed during the wait.
        prepared.identity = boxed(self.pass_border(request, caller)).await?;
        Ok((prepared, open))
    }

    /// Proposes the request to raft. If `admitted` is an error, records it and passes it to `done`.
    fn propose<W: Repeatable>(
        &self,
        request: W,
        caller: &Caller,
        admitted: Result<(PreparedCall, OpenWrite), Status>,
        record: WriteRecord,
        cancellation: Option<Cancellation>,
        done: impl FnOnce(Result<Delivered<W::Response>, Status>) + Send + 'static,
    ) {
        let (PreparedCall { identity, share, is_deferred, reservation }, open) = match admitted {
            Ok(admitted) => admitted,
            Err(error) => {
                let failure = Failure { resources: self, caller, method: W::METHOD, error: &error };
                self.effects.count_call(W::METHOD, &error);
                failure.audit(request.as_request());
                return failure.log(request.as_request()).then(move || done(Err(error)));
            }
        };
        record.proposed(self, &request, &identity, share.as_ref());
        let mut repetition = Repetition::prepare(self, caller, &identity, cancellation.as_ref());
        let headers = self.headers.clone();
        let complete = move |Outcome { answer, took, data, stages }| {
            drop(reservation);
            open.close(answer.is_ok().then_some(took));
            let reply = answer.map_err(status);
            let result = reply.and_then(|reply| W::response(reply).ok_or_else(wrong_reply_type));
            let result = result.map(|mut response| {
                complete_header(&headers, W::header(&mut response));
                response
            });
            let delay = record.completed::<W>(took, stages.as_deref(), &data, result.as_ref());
            result.map_err(|error| (error, delay))
        };
        let whole = |response| Delivered::Whole(BudgetedResponse { response, share });
        if !is_deferred {
            let waiter = move |outcome: Outcome| match repetition.take_if(|it| it.is_due(&outcome))
            {
                Some(repetition) => {
                    // Release the memory and the limits that the first attempt has reserved.
                    drop((complete, whole));
                    repetition.start::<W>(outcome.data, done);
                }
                None => match complete(outcome) {
                    Ok(response) => done(Ok(whole(response))),
                    Err((error, delay)) => delay.then(move || done(Err(error))),
                },
            };
            let request = request.into_raft_request(identity.header());
            return self.server.submit_until(request, Box::new(waiter), cancellation);
        }
        let request = request.into_raft_request(identity.header());
        let (resources, connection) = (self.clone(), Arc::clone(&caller.connection));
        let waiter = move |outcome: Outcome, ranges: Vec<_>| {
            if let Some(repetition) = repetition.take_if(|it| it.is_due(&outcome)) {
                drop((complete, whole));
                return repetition.start::<W>(outcome.data, done);
            }
            match complete(outcome) {
                Ok(outline) if !ranges.is_empty() => {
                    resources.runtime.clone().spawn(boxed(async move {
                        let outline = W::outline(outline);
                        let response =
                            resources.large_response(outline, ranges, &connection, &identity).await;
                        done(response.map(Delivered::Parts).map_err(applied_without_response));
                    }));
                }
                Ok(response) => done(Ok(whole(response))),
                Err((error, delay)) => delay.then(move || done(Err(error))),
            }
        };
        self.server.submit_with_deferred_reads(request, Box::new(waiter), cancellation);
    }
}

/// Changes the text of an error, so that no client takes it for a rejection.
fn applied_without_response(error: Status) -> Status {
    Status::new(
        error.code,
        format!("the request was applied, but its response failed: {}", error.message),
    )
}

/// Implements `Write` for the type `$request`. `$field` is its field in `InternalRaftRequest` and its function in
/// `kv.rs`, `$method` its variant of `Method` and `Reply`, `$op` that of `Response`, and `$details` implements `Write::slow_log_details`.
macro_rules! write {
    ($request:ident, $field:ident, $method:ident, $response:ident, $op:ident, $details:path) => {
        impl Write for $request {
            const METHOD: Method = Method::$method;

            fn as_request(&self) -> Request<'_> {
                Request::$method(self)
            }

            fn into_raft_request(self, header: Option<RequestHeader>) -> InternalRaftRequest {
                InternalRaftRequest { header, $field: Some(self), ..InternalRaftRequest::default() }
            }

            fn from_raft_request(raft_request: InternalRaftRequest) -> Option<Self> {
                raft_request.$field
            }

            fn response(reply: Reply) -> Option<$response> {
                if let Reply::$method(response) = reply { Some(response) } else { None }
            }

            fn outline(response: $response) -> Response {
                Response::$op(response)
            }

            fn header(response: &mut $response) -> &mut Option<ResponseHeader> {
                &mut response.header
            }

            fn slow_log_details(data: &Bytes, response: Option<&$response>) -> RequestDetails {
                $details(data, response)
            }
        }

        impl Repeatable for $request {
            fn execute(
                self,
                call: Call<'_>,
                cancellation: Option<Cancellation>,
                done: impl FnOnce(Result<Delivered<$response>, Status>) + Send + 'static,
            ) {
                kv::$field(call, self, cancellation, done);
            }
        }
    };
}

write!(PutRequest, put, Put, PutResponse, ResponsePut, stats::put);
write!(
    DeleteRangeRequest,
    delete_range,
    DeleteRange,
    DeleteRangeResponse,
    ResponseDeleteRange,
    stats::delete_range
);
write!(TxnRequest, txn, Txn, TxnResponse, ResponseTxn, stats::txn_from_entry);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_put_reply_is_a_response_only_for_a_put_request() {
        let reply = || Reply::Put(PutResponse::default());
        assert_eq!(PutRequest::response(reply()), Some(PutResponse::default()));
        assert_eq!(DeleteRangeRequest::response(reply()), None);
        assert_eq!(TxnRequest::response(reply()), None);
    }
}
