//! A streaming call, in which both sides can send any number of messages.

use super::Failure;
use super::http2::ActiveCall;
use super::response::ResponseReader;
use crate::Error;
use bytes::Bytes;
use h2::client::ResponseFuture;
use std::sync::Arc;

/// An open streaming call. Dropping it cancels the call.
#[derive(Debug)]
pub(crate) struct Call {
    endpoint: Arc<str>,
    /// Counts the call as active until it is dropped. The connection sends keep-alive pings only while it has active
    /// calls.
    _active: ActiveCall,
    sender: h2::SendStream<Bytes>,
    response: Response,
}

#[derive(Debug)]
enum Response {
    /// The server can delay the response headers until its first message.
    Pending(ResponseFuture),
    Open(ResponseReader),
    Finished,
    /// The call has failed. All later reads return the same error.
    Failed(Error),
}

impl Call {
    pub(super) fn new(
        endpoint: Arc<str>,
        active: ActiveCall,
        response: ResponseFuture,
        sender: h2::SendStream<Bytes>,
    ) -> Call {
        Call { endpoint, _active: active, sender, response: Response::Pending(response) }
    }

    /// Returns the URL of the endpoint.
    pub(crate) fn endpoint(&self) -> &Arc<str> {
        &self.endpoint
    }

    /// Sends a message.
    pub(crate) fn send(&mut self, message: Bytes) -> Result<(), Failure> {
        self.sender.send_data(message, false).map_err(|error| Failure::lost(&self.endpoint, &error))
    }

    /// Sends the last message of the request.
    pub(crate) fn send_last(&mut self, message: Bytes) -> Result<(), Failure> {
        self.sender.send_data(message, true).map_err(|error| Failure::lost(&self.endpoint, &error))
    }

    /// Returns the next message, or `None` when the server has ended the call without an error. Cancel safe: if the
    /// future is dropped, no message is lost.
    pub(crate) async fn message(&mut self) -> Result<Option<Bytes>, Failure> {
        let message = self.next_message().await;
        if let Err(failure) = &message {
            self.response = Response::Failed(failure.error.clone());
        }
        message
    }

    async fn next_message(&mut self) -> Result<Option<Bytes>, Failure> {
        loop {
            match &mut self.response {
                Response::Pending(response) => {
                    let response = response.await;
                    let response =
                        response.map_err(|error| Failure::lost(&self.endpoint, &error))?;
                    self.response = Response::Open(ResponseReader::new(response)?);
                }
                Response::Open(reader) => {
                    if let Some(message) = reader.message(&self.endpoint).await? {
                        return Ok(Some(message));
                    }
                    let status = reader.status(&self.endpoint).await;
                    self.response = Response::Finished;
                    return status.map(|()| None);
                }
                Response::Finished => return Ok(None),
                // The first error can also come from a lost connection. `from_response` is safe for every error: it
                // reports that the server may have processed the request.
                Response::Failed(error) => return Err(Failure::from_response(error.clone())),
            }
        }
    }
}
