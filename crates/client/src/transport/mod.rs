//! Sends gRPC messages over HTTP/2, with one connection for each endpoint.
//!
//! This module uses `h2` instead of a gRPC library, because only `h2` reports that a failed request was certainly not
//! processed ([`Failure::unprocessed`]). The client can retry such a request even if it must not be executed twice.

mod admission;
mod connection;
pub mod http2;
mod message;
mod pool;
mod response;
mod stream;

pub use admission::admit_responses;
pub(crate) use connection::{Connection, PingSettings};
pub(crate) use message::{decode, encode};
pub(crate) use pool::Pool;
pub(crate) use stream::Call;

use crate::Error;
use std::sync::Arc;

/// A failed call, and whether the server may have processed it.
#[derive(Debug)]
pub(crate) struct Failure {
    pub(crate) error: Error,
    /// It is certain that no server has processed the request, so it can be retried even if it changes data.
    pub(crate) unprocessed: bool,
}

impl Failure {
    /// Creates the failure of a call to which the server has responded, so the server may have processed the request.
    fn from_response(error: Error) -> Failure {
        Failure { error, unprocessed: false }
    }

    /// Creates the failure of a call whose stream or connection failed after the request was started. The error is
    /// always `Error::Lost`. The outcome is unknown, unless the server has reported that it did not process the stream.
    fn lost(endpoint: &Arc<str>, cause: &h2::Error) -> Failure {
        // `h2` reports a GOAWAY frame as an error only to those streams that the server has not processed.
        // `REFUSED_STREAM` gives the same guarantee for a single stream.
        let unprocessed = cause.is_remote()
            && (cause.is_go_away() || cause.reason() == Some(h2::Reason::REFUSED_STREAM));
        let (endpoint, cause) = (Arc::clone(endpoint), cause.to_string().into());
        Failure { error: Error::Lost { endpoint, cause }, unprocessed }
    }

    /// Creates the failure of a call whose request was never sent. The error is also `Error::Lost`, but `unprocessed`
    /// is always true.
    fn unsent(endpoint: &Arc<str>, cause: &h2::Error) -> Failure {
        Failure { unprocessed: true, ..Failure::lost(endpoint, cause) }
    }
}
