//! [`Failure`]: passes a failed request to the logs, if its error is a refusal.

use super::{Delay, is_health_check, prefix_of};
use crate::audit;
use crate::call::caller::Caller;
use crate::call::request::Request;
use crate::call::resources::Resources;
use crate::methods::Method;
use crate::overload::refusal_counts::CommonPrefix;
use crate::status::Cause;
use api::etcdserverpb::{InternalRaftRequest, RangeRequest};
use grpc::Status;
use server::{WatchOptions, describe};

/// A request that has failed with `error`.
#[derive(Clone, Copy)]
pub(crate) struct Failure<'a> {
    pub resources: &'a Resources,
    pub caller: &'a Caller,
    pub method: Method,
    pub error: &'a Status,
}

impl Failure<'_> {
    /// Records a refusal in the server's log and in the audit log.
    #[cold]
    pub(crate) fn record(self, request: Request<'_>) -> Delay {
        if Cause::of(self.error).is_some() {
            self.audit(request);
        }
        self.log(request)
    }

    /// Logs a refusal whose line in the audit log is added elsewhere.
    #[cold]
    pub(crate) fn log(self, request: Request<'_>) -> Delay {
        let Self { resources, caller, method, error } = self;
        // `etcdctl endpoint health` counts a denial as a success.
        let is_probe = method == Method::Range
            && matches!(request, Request::Range(range) if is_health_check(range));
        if is_probe || Cause::of(error).is_none() {
            return Delay::default();
        }

        let prefix = match request {
            Request::Put(put) => prefix_of(put),
            Request::Range(range) => prefix_of(range),
            Request::Txn(txn) => prefix_of(txn),
            Request::DeleteRange(delete) => prefix_of(delete),
            Request::Other(message) => audit::prefix_of_call(method, message),
            Request::Stream => CommonPrefix::default(),
        };
        let description = || match request {
            Request::Put(put) => format!("put:<{}>", describe::put(put)),
            Request::Range(range) => format!("range:<{}>", describe::range(range)),
            Request::Txn(txn) => format!("txn:<{}>", describe::txn(txn)),
            Request::DeleteRange(delete) => {
                format!("delete_range:<{}>", describe::delete_range(delete))
            }
            Request::Other(message) => audit::describe_call(self.method, message),
            Request::Stream => String::new(),
        };
        let origin = caller.connection.origin();
        resources.refusals.add(origin, &self.user(), method, &prefix, error, description)
    }

    /// Like `log`, for a watcher.
    #[cold]
    pub(crate) fn log_watcher(self, options: &WatchOptions) -> Delay {
        let (key, range_end) = (options.key.clone(), options.range_end.clone());
        self.log(Request::Range(&RangeRequest { key, range_end, ..RangeRequest::default() }))
    }

    /// Adds the request to the audit log, even if the error is no refusal.
    #[cold]
    pub(crate) fn audit(self, request: Request<'_>) {
        let Some(requester) = self.caller.audit_requester() else { return };
        let mut entry = InternalRaftRequest::default();
        match request {
            Request::Put(put) => entry.put = Some(put.clone()),
            Request::Txn(txn) => entry.txn = Some(txn.clone()),
            Request::DeleteRange(delete) => entry.delete_range = Some(delete.clone()),
            Request::Range(range) => return requester.range(range).completed(Err(self.error)),
            Request::Other(message) => {
                return requester.call_rejected(self.method, Some(message), self.error);
            }
            Request::Stream => return requester.call_rejected(self.method, None, self.error),
        }
        requester.write_rejected(self.method, entry, self.error);
    }

    /// Returns an empty name if the caller has no valid credentials.
    fn user(self) -> String {
        // A second look at an invalid JWT would repeat its own log line.
        if self.error.message == api::Error::InvalidAuthToken.text() {
            return String::new();
        }
        let identity = self.resources.server().identify_now(&self.caller.credentials);
        identity.and_then(Result::ok).unwrap_or_default().info().username.to_owned()
    }
}
