//! The response to a call: its messages, and the status after the last one.

use super::{Failure, admission};
use crate::Error;
use api::Code;
use bytes::Bytes;
use grpc::MessageReader;
use http::{HeaderMap, Response, StatusCode};
use std::sync::Arc;

limits::limit! {
    /// Maximum memory that the client allocates when the server announces the length of a message. For a longer
    /// message, the client allocates more as the data arrives.
    const RESPONSE_RESERVE_BYTES: usize = 64 << 20, random_min 1;
}

/// Reads the messages of a response.
#[derive(Debug)]
pub(super) struct ResponseReader {
    body: h2::RecvStream,
    messages: MessageReader,
    /// Received data that `messages` has not consumed yet.
    data: Bytes,
}

impl ResponseReader {
    /// Returns a reader for the messages of a response, or the error that the headers of the response contain.
    pub(super) fn new(response: Response<h2::RecvStream>) -> Result<ResponseReader, Failure> {
        if let Some(Err(error)) = status(response.headers()) {
            return Err(Failure::from_response(error));
        }
        if response.status() != StatusCode::OK {
            return Err(Failure::from_response(http_error(response.status())));
        }
        let messages = MessageReader::with_reserve(RESPONSE_RESERVE_BYTES.get());
        Ok(ResponseReader { body: response.into_body(), messages, data: Bytes::new() })
    }

    /// Returns the next message, or `None` if only the status follows. `endpoint` names the server in errors. Cancel
    /// safe: if the future is dropped, no message is lost.
    pub(super) async fn message(&mut self, endpoint: &Arc<str>) -> Result<Option<Bytes>, Failure> {
        loop {
            // `false`: the client accepts no compressed messages. The length is unlimited here. The type `Caller`
            // (`call.rs`) checks the length of unary responses.
            let message = self.messages.next_message(&mut self.data, false, usize::MAX);
            if let Some(message) = message.map_err(|status| {
                let (code, message) = (Code::Internal, status.message.into_owned());
                Failure::from_response(Error::InvalidResponse { code, message })
            })? {
                return Ok(Some(message));
            }
            admission::check(self.messages.announced_len()).map_err(Failure::from_response)?;
            let Some(data) = self.body.data().await else {
                if !self.messages.is_incomplete() {
                    return Ok(None);
                }
                let cause = "the response ended in the middle of a message".into();
                let endpoint = Arc::clone(endpoint);
                return Err(Failure::from_response(Error::Lost { endpoint, cause }));
            };
            // `Failure::lost` also creates an `Error::Lost`. Unlike `from_response`, it derives from the HTTP/2 error
            // whether the request is certainly unprocessed, and so can be retried.
            self.data = data.map_err(|error| Failure::lost(endpoint, &error))?;
            // Lets the server send more data. The result is ignored, because `release_capacity` fails only if it
            // releases more bytes than were received.
            drop(self.body.flow_control().release_capacity(self.data.len()));
        }
    }

    /// Returns the status after the last message.
    pub(super) async fn status(&mut self, endpoint: &Arc<str>) -> Result<(), Failure> {
        let trailers =
            self.body.trailers().await.map_err(|error| Failure::lost(endpoint, &error))?;
        match trailers.as_ref().and_then(status) {
            Some(status) => status.map_err(Failure::from_response),
            None => {
                let cause = "the response ended without a gRPC status".into();
                Err(Failure::from_response(Error::Lost { endpoint: Arc::clone(endpoint), cause }))
            }
        }
    }
}

/// Returns the status in headers or trailers, or `None` if they have none.
fn status(headers: &HeaderMap) -> Option<Result<(), Error>> {
    let status = grpc::Status::read(headers)?;
    Some(match status.code {
        Code::Ok => Ok(()),
        code => Err(Error::of_status(code, status.message.into_owned())),
    })
}

/// Returns the error for a response with an HTTP status other than 200 and no gRPC error. Such a response usually comes
/// from a proxy or a load balancer.
fn http_error(status: StatusCode) -> Error {
    let code = match status.as_u16() {
        401 => Code::Unauthenticated,
        403 => Code::PermissionDenied,
        404 => Code::Unimplemented,
        429 | 502 | 503 | 504 => Code::Unavailable,
        _ => Code::Unknown,
    };
    Error::Other {
        code,
        message: format!("the response has the HTTP status {status}, and is not gRPC"),
    }
}

#[cfg(test)]
mod tests;
