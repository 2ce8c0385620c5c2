//! Executes the requests that change keys: puts, deletions and transactions. Each is proposed as an entry of the raft
//! log. `kv.rs` validates a request, and then calls [`Resources::write`].

use crate::audit::WriteResponse;
use crate::call::budget::MemoryShare;
use crate::call::caller::Caller;
use crate::call::connection::Connection;
use crate::call::count::{CountedWrite, sender};
use crate::call::resources::{BudgetedResponse, PreparedCall, Resources};
use crate::call::response_size::ResponseSize;
use crate::call::slow_requests::{RequestDetails, SlowRequestLog};
use crate::call::stats;
use crate::call::status::{status, wrong_reply_type};
use crate::methods::Method;
use crate::services::complete_header;
use api::etcdserverpb::{
    DeleteRangeRequest, DeleteRangeResponse, InternalRaftRequest, PutRequest, PutResponse,
    RequestHeader, ResponseHeader, TxnRequest, TxnResponse,
};
use apply::Reply;
use bytes::Bytes;
use futures_util::FutureExt as _;
use grpc::Status;
use net::boxed;
use prost::Message as _;
use server::Outcome;
use server::metrics::StageTimes;
use std::sync::Arc;
use std::time::Duration;
use usage::{Client, Sender, Usage};

/// A request that changes keys.
pub(super) trait Write:
    CountedWrite<Response: WriteResponse + Send> + ResponseSize + Send + 'static
{
    const METHOD: Method;

    /// Wraps the request in an `InternalRaftRequest`, whose encoding is the data of a raft entry. `header` identifies
    /// the user.
    fn into_raft_request(self, header: Option<RequestHeader>) -> InternalRaftRequest;

    /// Returns the request that `raft_request` contains, or `None` if it contains another kind of request.
    fn from_raft_request(raft_request: InternalRaftRequest) -> Option<Self>;

    /// Returns the response in a reply of the state machine, or `None` if it belongs to another
    /// kind of request.
    fn response(reply: Reply) -> Option<Self::Response>;

    fn header(response: &mut Self::Response) -> &mut Option<ResponseHeader>;

    /// Returns the details of a slow request for the server's log. `data` is the encoded `InternalRaftRequest`.
    fn slow_log_details(data: &Bytes, response: Option<&Self::Response>) -> RequestDetails;
}

/// A request in progress, with everything that is recorded when it is completed.
struct PendingWrite {
    connection: Arc<Connection>,
    /// The server's request statistics (crate `usage`). `None` if `connection.usage` already refers to them, so that
    /// most requests need not clone the shared handle.
    usage: Option<Usage>,
    slow_log: SlowRequestLog,
}

impl PendingWrite {
    /// Records a completed request in the request statistics, the log of slow requests and the audit log. `data` is
    /// its encoded `InternalRaftRequest`, whose header names the user. `took` is the duration of the request, and
    /// `stages` has the time in each stage if the request was applied and was slow.
    fn completed<W: Write>(
        &self,
        (took, stages): (Duration, Option<&StageTimes>),
        data: &Bytes,
        result: Result<&W::Response, &Status>,
    ) {
        let is_slow = self.slow_log.is_slow(took);
        // The statistics count a request when it is proposed (`Resources::count_write`), and that count includes the
        // work for one deleted key. Each further deleted key counts separately. Only the response has their number.
        let more_deleted = result.map_or(0, W::deleted).saturating_sub(1);
        if is_slow || more_deleted > 0 {
            self.count_more::<W>(data, is_slow, more_deleted);
        }
        self.slow_log.log_write(took, stages, || W::slow_log_details(data, result.ok()));
        if let Some(audit) = &self.connection.audit {
            let result = result.map(|response| response as &dyn WriteResponse);
            audit.write_completed(W::METHOD, data, result);
        }
    }

    /// Adds to the request statistics what was unknown when the request was proposed: whether it was slow, and that it
    /// has deleted `more_deleted` keys in addition to the first one.
    #[cold]
    fn count_more<W: Write>(&self, data: &Bytes, is_slow: bool, more_deleted: u64) {
        let mut raft_request = InternalRaftRequest::decode(data.clone()).unwrap_or_default();
        let user = raft_request.header.take().unwrap_or_default().username;
        let Some(request) = W::from_raft_request(raft_request) else { return };
        let client = self.connection.usage.as_ref();
        let usage = client.map(Client::usage).or_else(|| self.usage.clone());
        let prefix = request.changes().prefix.unwrap_or_default();
        if let Some(usage) = usage {
            usage.completed(Sender { client, user: &user }, prefix, is_slow, more_deleted);
        }
    }
}

impl Resources {
    /// Identifies the caller, reserves memory for the response, and proposes the request. `done` receives the result.
    /// It can run on any thread, even before this function returns.
    pub(super) fn write<W: Write>(
        &self,
        request: W,
        caller: &Caller,
        done: impl FnOnce(Result<BudgetedResponse<W::Response>, Status>) + Send + 'static,
    ) {
        // Depending on its settings, the audit log rejects changes while its file cannot be written.
        if let Some(Err(error)) =
            caller.connection.audit.as_ref().map(|audit| audit.check_log_writable())
        {
            return done(Err(error));
        }
        let slow_log = self.slow_log(W::METHOD, &caller.connection);
        let pending = PendingWrite {
            connection: Arc::clone(&caller.connection),
            usage: caller.connection.usage.is_none().then(|| self.usage.clone()),
            slow_log,
        };
        // `prepare` identifies the caller and reserves the memory. It rarely has to wait, so try it without a task
        // first.
        if let Some(prepared) = self.prepare(&request, caller).now_or_never() {
            return self.propose(request, prepared, pending, done);
        }
        let (resources, caller) = (self.clone(), caller.clone());
        let timeout = self.server.config().request_timeout();
        self.runtime.spawn(boxed(async move {
            // A change must not take effect long after its client has given up.
            let prepared = tokio::time::timeout(timeout, resources.prepare(&request, &caller));
            let prepared = prepared.await.unwrap_or_else(|_| Err(api::Error::Timeout.into()));
            resources.propose(request, prepared, pending, done);
        }));
    }

    /// Proposes the request to raft. If `prepared` is an error, writes it to the audit log and passes it to `done`.
    fn propose<W: Write>(
        &self,
        request: W,
        prepared: Result<PreparedCall, Status>,
        pending: PendingWrite,
        done: impl FnOnce(Result<BudgetedResponse<W::Response>, Status>) + Send + 'static,
    ) {
        let (share, identity) = match prepared {
            Ok(prepared) => prepared,
            Err(error) => {
                if let Some(audit) = &pending.connection.audit {
                    let data = apply::encode_request(&request.into_raft_request(None));
                    audit.write_completed(W::METHOD, &data, Err(&error));
                }
                return done(Err(error));
            }
        };
        let sender = sender(&pending.connection, &identity);
        self.count_write(
            request.changes(),
            sender,
            share.as_ref().map(MemoryShare::response_bytes),
        );
        let headers = self.headers.clone();
        let callback = move |Outcome { answer, took, data, stages }| {
            let reply = answer.map_err(status);
            let result = reply.and_then(|reply| W::response(reply).ok_or_else(wrong_reply_type));
            let result = result.map(|mut response| {
                complete_header(&headers, W::header(&mut response));
                response
            });
            pending.completed::<W>((took, stages.as_deref()), &data, result.as_ref());
            done(result.map(|response| BudgetedResponse { response, share }));
        };
        self.server.submit(request.into_raft_request(identity.header()), Box::new(callback));
    }
}

/// Implements `Write` for the type `$request`. `$field` is its field in `InternalRaftRequest`, `$method` and `$reply`
/// are its variants of `Method` and `Reply`, and `$details` implements `Write::slow_log_details`.
macro_rules! write {
    ($request:ident, $field:ident, $method:ident, $response:ident, $reply:ident, $details:path) => {
        impl Write for $request {
            const METHOD: Method = Method::$method;

            fn into_raft_request(self, header: Option<RequestHeader>) -> InternalRaftRequest {
                InternalRaftRequest { header, $field: Some(self), ..InternalRaftRequest::default() }
            }

            fn from_raft_request(raft_request: InternalRaftRequest) -> Option<Self> {
                raft_request.$field
            }

            fn response(reply: Reply) -> Option<$response> {
                if let Reply::$reply(response) = reply { Some(response) } else { None }
            }

            fn header(response: &mut $response) -> &mut Option<ResponseHeader> {
                &mut response.header
            }

            fn slow_log_details(data: &Bytes, response: Option<&$response>) -> RequestDetails {
                $details(data, response)
            }
        }
    };
}

write!(PutRequest, put, Put, PutResponse, Put, stats::put);
write!(
    DeleteRangeRequest,
    delete_range,
    DeleteRange,
    DeleteRangeResponse,
    DeleteRange,
    stats::delete_range
);
write!(TxnRequest, txn, Txn, TxnResponse, Txn, stats::txn_from_entry);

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
