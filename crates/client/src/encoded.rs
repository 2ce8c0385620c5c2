//! Calls with messages that are already encoded, for programs that forward any method.

use crate::download::Download;
use crate::method::Method;
use crate::{Client, Result};
use bytes::Bytes;

/// The responses of [`Client::download_encoded`].
#[derive(Debug)]
pub struct EncodedResponses(Download);

impl EncodedResponses {
    /// Returns the next response, or `None` after the last one.
    ///
    /// # Errors
    /// If the connection is lost, or the server rejects the request.
    pub async fn next(&mut self) -> Result<Option<Bytes>> {
        self.0.next_bytes().await
    }
}

impl Client {
    /// Calls a method with one response. It is repeated only if no member has processed it.
    ///
    /// # Errors
    /// Any [`Error`](crate::Error) of a call, for example a timeout.
    pub async fn call_encoded(&self, path: &'static str, request: &[u8]) -> Result<Bytes> {
        self.caller().send(Method::not_repeatable(path), grpc::frame(&[request])).await
    }

    /// Sends one request to a method with a stream of responses.
    ///
    /// # Errors
    /// Any [`Error`](crate::Error) of a call, for example a timeout.
    pub async fn download_encoded(
        &self,
        path: &'static str,
        request: &[u8],
    ) -> Result<EncodedResponses> {
        Download::send(self.caller(), path, grpc::frame(&[request])).await.map(EncodedResponses)
    }
}
