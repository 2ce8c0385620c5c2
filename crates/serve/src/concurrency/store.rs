//! The interface through which the services Lock and Election access the store, and the conversion of their errors.
//! `services/direct.rs` implements the interface for the store of this member.

use api::etcdserverpb::{LeaseGrantRequest, LeaseGrantResponse, WatchResponse};
use client::Code;
use client::concurrency::{CancelReason, Error};
use client::internal::Store;
use grpc::Status;
use std::future::Future;

/// A store that creates leases.
pub(crate) trait LeaseStore: Store {
    /// Creates a lease.
    fn lease_grant(
        &self,
        request: LeaseGrantRequest,
    ) -> impl Future<Output = client::Result<LeaseGrantResponse>> + Send;
}

/// Time to live, in seconds, of the lease that is created for a request without a lease. Nothing renews this lease.
const DEFAULT_LEASE_TTL: i64 = 60;

/// Returns the lease id `lease` of a request. If it is 0, grants a new lease and returns the id of that lease.
pub(super) async fn lease_or_new(store: &impl LeaseStore, lease: i64) -> client::Result<i64> {
    if lease != 0 {
        return Ok(lease);
    }
    let request = LeaseGrantRequest { ttl: DEFAULT_LEASE_TTL, id: 0 };
    Ok(store.lease_grant(request).await?.id)
}

/// Returns `Ok` for a watch response with events, and `Err` for a response that ends the watch. Returns `None` for all
/// other responses, such as progress notifications.
pub(crate) fn events_or_error(response: WatchResponse) -> Option<client::Result<WatchResponse>> {
    if !response.events.is_empty() {
        return Some(Ok(response));
    }
    let error = if response.compact_revision != 0 {
        api::Error::Compacted.into()
    } else if !response.canceled {
        return None;
    } else if response.cancel_reason.is_empty() {
        // Compat: `WatchResponse.Err` in etcd's Go client returns this error for a cancellation without a reason.
        api::Error::FutureRev.into()
    } else {
        client::Error::of_status(Code::FailedPrecondition, response.cancel_reason)
    };
    Some(Err(error))
}

/// Converts an error to the status that the client receives. Compat: an error that etcd defines gets the code Unknown
/// instead of its usual code, because etcd implements these services with its own client library, which converts the
/// error to a Go type without a gRPC status.
pub(crate) fn to_status(error: &Error) -> Status {
    let code = match error {
        Error::Canceled(CancelReason::Canceled) => Code::Cancelled,
        Error::Canceled(CancelReason::DeadlineExceeded) => Code::DeadlineExceeded,
        Error::Store(client::Error::Refused(_) | client::Error::Interrupted(_)) => Code::Unknown,
        Error::Store(error) => error.code(),
        _ => Code::Unknown,
    };
    Status::new(code, go::error_text(&error))
}
