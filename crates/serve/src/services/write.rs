//! Executes the requests that change keys: puts, deletions and transactions. Each is proposed as an entry of the raft
//! log. `kv.rs` validates a request, and then calls [`Resources::write`].

use crate::call::caller::Caller;
use crate::call::resources::{BudgetedResponse, PreparedCall, Resources};
use crate::call::slow_requests::RequestDetails;
use crate::call::stats;
use crate::call::status::{status, wrong_reply_type};
use crate::call::write_record::{Write, WriteRecord};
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
use server::Outcome;

impl Resources {
    /// Identifies the caller, reserves memory for the response, and proposes the request. `done` receives the result.
    /// It can run on any thread, even before this function returns.
    pub(super) fn write<W: Write>(
        &self,
        request: W,
        caller: &Caller,
        done: impl FnOnce(Result<BudgetedResponse<W::Response>, Status>) + Send + 'static,
    ) {
        let record = match WriteRecord::start(self, caller, W::METHOD) {
            Ok(record) => record,
            Err(error) => return done(Err(error)),
        };
        // `prepare` identifies the caller and reserves the memory. It rarely has to wait, so try it without a task
        // first.
        if let Some(prepared) = self.prepare(&request, caller).now_or_never() {
            return self.propose(request, prepared, record, done);
        }
        let (resources, caller) = (self.clone(), caller.clone());
        let timeout = self.server.config().request_timeout();
        self.runtime.spawn(boxed(async move {
            // A change must not take effect long after its client has given up.
            let prepared = tokio::time::timeout(timeout, resources.prepare(&request, &caller));
            let prepared = prepared.await.unwrap_or_else(|_| Err(api::Error::Timeout.into()));
            resources.propose(request, prepared, record, done);
        }));
    }

    /// Proposes the request to raft. If `prepared` is an error, writes it to the audit log and passes it to `done`.
    fn propose<W: Write>(
        &self,
        request: W,
        prepared: Result<PreparedCall, Status>,
        record: WriteRecord,
        done: impl FnOnce(Result<BudgetedResponse<W::Response>, Status>) + Send + 'static,
    ) {
        let (share, identity) = match prepared {
            Ok(prepared) => prepared,
            Err(error) => {
                record.rejected(request, &error);
                return done(Err(error));
            }
        };
        record.proposed(self, &request, &identity, share.as_ref());
        let headers = self.headers.clone();
        let callback = move |Outcome { answer, took, data, stages }| {
            let reply = answer.map_err(status);
            let result = reply.and_then(|reply| W::response(reply).ok_or_else(wrong_reply_type));
            let result = result.map(|mut response| {
                complete_header(&headers, W::header(&mut response));
                response
            });
            record.completed::<W>(took, stages.as_deref(), &data, result.as_ref());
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
