//! Reads the body of another member's request, with limits on its size and on the time.
//!
//! A connection with a request in progress is never closed as idle. Without the timeout, senders that hang could occupy
//! all connections of the peer port.

use bytes::Bytes;
use http_body_util::{BodyExt, LengthLimitError, Limited};
use hyper::body::Incoming;
use hyper::{Response, StatusCode};
use peer::internal::{ResponseBody, http_error};
use std::time::Duration;

limits::limit! {
    /// Time within which the whole body of another member's request about leases, hashes or joining must arrive. Such a
    /// body has at most 64 KiB, and by default its sender waits only a few seconds for the response.
    pub(crate) const PEER_BODY_TIMEOUT: Duration = Duration::from_secs(30), random_min Duration::from_secs(5);
}

/// The text of etcd's response if it cannot read a body.
pub(crate) const UNREADABLE: &str = "error reading body";

/// Reads a body of at most `bytes_max` bytes. The error is the response to send; `too_large` has its status and text if
/// the body is longer.
pub(crate) async fn read(
    body: Incoming,
    bytes_max: usize,
    too_large: (StatusCode, &str),
) -> Result<Bytes, Response<ResponseBody>> {
    let timeout = PEER_BODY_TIMEOUT.get();
    match tokio::time::timeout(timeout, Limited::new(body, bytes_max).collect()).await {
        Ok(Ok(collected)) => Ok(collected.to_bytes()),
        Ok(Err(error)) if error.is::<LengthLimitError>() => {
            Err(http_error(too_large.0, too_large.1))
        }
        Ok(Err(_)) => Err(http_error(StatusCode::BAD_REQUEST, UNREADABLE)),
        Err(_) => {
            let text =
                format!("{UNREADABLE}: incomplete after {timeout:?}; send the request again");
            Err(http_error(StatusCode::BAD_REQUEST, &text))
        }
    }
}
