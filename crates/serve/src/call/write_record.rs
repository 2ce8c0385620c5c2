//! Records the keys of a put, a deletion or a transaction in the usage statistics, the log of slow requests and the
//! audit log. The proposal owns the record, because a write can take effect after its call was cancelled.

use crate::audit::WriteResponse;
use crate::call::budget::MemoryShare;
use crate::call::caller::Caller;
use crate::call::connection::Connection;
use crate::call::count::{CountedWrite, sender};
use crate::call::refusals::{Delay, Refusals};
use crate::call::request::Request;
use crate::call::resources::Resources;
use crate::call::response_size::ResponseSize;
use crate::call::slow_requests::{RequestDetails, SlowRequestLog};
use crate::methods::Method;
use crate::overload::footprint::Footprint;
use api::etcdserverpb::response_op::Response;
use api::etcdserverpb::{InternalRaftRequest, RequestHeader, ResponseHeader};
use apply::Reply;
use bytes::Bytes;
use grpc::Status;
use prost::Message;
use server::Identity;
use server::metrics::StageTimes;
use std::sync::Arc;
use std::time::Duration;
use usage::{Client, Sender, Usage};

/// A request that changes keys.
pub(crate) trait Write:
    CountedWrite<Response: WriteResponse + Send> + ResponseSize + Footprint + Message + Send + 'static
{
    const METHOD: Method;

    fn as_request(&self) -> Request<'_>;

    /// Wraps the request in an `InternalRaftRequest`, whose encoding is the data of a raft entry. `header` identifies
    /// the user.
    fn into_raft_request(self, header: Option<RequestHeader>) -> InternalRaftRequest;

    /// Returns the request that `raft_request` contains, or `None` if it contains another kind of request.
    fn from_raft_request(raft_request: InternalRaftRequest) -> Option<Self>;

    /// Returns the response in a reply of the state machine, or `None` if it belongs to another
    /// kind of request.
    fn response(reply: Reply) -> Option<Self::Response>;

    fn outline(response: Self::Response) -> Response;

    fn header(response: &mut Self::Response) -> &mut Option<ResponseHeader>;

    /// Returns the details of a slow request for the server's log. `data` is the encoded `InternalRaftRequest`.
    fn slow_log_details(data: &Bytes, response: Option<&Self::Response>) -> RequestDetails;
}

/// A request in progress, with everything that is recorded when it is completed.
pub(crate) struct WriteRecord {
    connection: Arc<Connection>,
    /// The server's request statistics (crate `usage`). `None` if `connection.usage` already refers to them, so that
    /// most requests need not clone the shared handle.
    usage: Option<Usage>,
    slow_log: SlowRequestLog,
    refusals: Arc<Refusals>,
}

impl WriteRecord {
    /// Fails if the audit log cannot be written, and its settings then reject changes.
    #[inline]
    pub(crate) fn start(
        resources: &Resources,
        caller: &Caller,
        method: Method,
    ) -> Result<Self, Status> {
        let connection = Arc::clone(&caller.connection);
        if let Some(audit) = &connection.audit {
            audit.check_log_writable()?;
        }
        let usage = connection.usage.is_none().then(|| resources.usage.clone());
        let refusals = Arc::clone(&resources.refusals);
        Ok(Self { slow_log: resources.slow_log(method, &connection), connection, usage, refusals })
    }

    pub(crate) fn proposed(
        &self,
        resources: &Resources,
        request: &impl Write,
        identity: &Identity,
        share: Option<&MemoryShare>,
    ) {
        let sender = sender(&self.connection, identity);
        resources.count_write(request.changes(), sender, share.map(MemoryShare::response_bytes));
    }

    /// Records a completed request in the request statistics, the log of slow requests and the audit log. `data` is
    /// its encoded `InternalRaftRequest`, whose header names the user. `took` is the duration of the request, and
    /// `stages` has the time in each stage if the request was applied and was slow. Returns the delay of an error.
    pub(crate) fn completed<W: Write>(
        &self,
        took: Duration,
        stages: Option<&StageTimes>,
        data: &Bytes,
        result: Result<&W::Response, &Status>,
    ) -> Delay {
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
        match result {
            Ok(_) => Delay::default(),
            Err(error) => self.refusals.log_entry(self.connection.origin(), W::METHOD, data, error),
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
