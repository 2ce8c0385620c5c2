//! A request whose response has several messages: a snapshot, a range that is read in parts, or a search for keys
//! (`explore.rs`), which only Quorate supports.

use crate::call::Caller;
use crate::transport::{Call, decode, encode};
use crate::{Error, Result};
use bytes::Bytes;
use prost::Message;

/// The response to a request, which arrives in several messages.
#[derive(Debug)]
pub(crate) struct Download {
    /// The part of the client that sends RPCs.
    caller: Caller,
    path: &'static str,
    request: Bytes,
    /// The open call, or `None` after an authentication error, until the request has been sent again.
    call: Option<Call>,
    /// Whether the request may be sent again after an authentication error, such as an expired token. This is allowed
    /// only once, and only before the first message of the response.
    can_repeat: bool,
}

impl Download {
    /// Sends the request.
    pub(crate) async fn start<Q: Message>(
        caller: &Caller,
        path: &'static str,
        request: &Q,
    ) -> Result<Download> {
        Self::send(caller, path, encode(request)?).await
    }

    /// `request` is encoded, and has its gRPC prefix.
    pub(crate) async fn send(
        caller: &Caller,
        path: &'static str,
        request: Bytes,
    ) -> Result<Download> {
        let caller = caller.clone();
        let call = Some(caller.send_download(path, request.clone()).await?);
        Ok(Download { caller, path, request, call, can_repeat: true })
    }

    /// Returns the next message, or `None` after the last one. Cancel safe: if the future is dropped, no message is
    /// lost.
    pub(crate) async fn next<M: Message + Default>(&mut self) -> Result<Option<M>> {
        self.next_bytes().await?.map(decode).transpose()
    }

    pub(crate) async fn next_bytes(&mut self) -> Result<Option<Bytes>> {
        loop {
            let call = match &mut self.call {
                Some(call) => call,
                none => {
                    let request = self.request.clone();
                    none.insert(self.caller.send_download(self.path, request).await?)
                }
            };
            let message: Result<_, Error> = call.message().await.map_err(|failure| failure.error);
            let can_repeat = std::mem::take(&mut self.can_repeat);
            match message {
                // `prepare_auth_retry` discards an invalid token, and returns true if a new call can pass the
                // authentication.
                Err(error) if can_repeat && self.caller.prepare_auth_retry(&error) => {
                    self.call = None
                }
                message => return message,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::pb::SnapshotResponse;
    use crate::testing::{download, millis};
    use crate::transport::encode;
    use crate::{Error, EtcdError};
    use http::{HeaderMap, HeaderValue};
    use tokio::time::timeout;

    /// Before the first message, `AuthOldRevision` makes the download send its request again. After the first message,
    /// the download must return the error, because the application would otherwise receive that message twice.
    #[tokio::test(start_paused = true)]
    async fn a_download_does_not_start_again_after_its_first_message() {
        // The test acts as the server, and writes the response to `stream`.
        let (mut snapshot, mut stream, _connection) = download().await;
        let part = SnapshotResponse { blob: "data".into(), ..SnapshotResponse::default() };
        stream
            .send_data(encode(&part).expect("the message is small enough to encode"), false)
            .expect("the client reads");
        let mut trailers = HeaderMap::new();
        let error = EtcdError::AuthOldRevision;
        trailers.insert("grpc-status", HeaderValue::from(i32::from(error.code())));
        trailers.insert("grpc-message", HeaderValue::from_static(error.text()));
        stream.send_trailers(trailers).expect("the client reads");
        assert_eq!(snapshot.next().await.expect("the first part arrives"), Some(part));
        let next =
            timeout(millis(10_000), snapshot.next()).await.expect("the server has responded");
        let error = next.expect_err("the permissions have changed");
        assert!(matches!(error, Error::Refused(EtcdError::AuthOldRevision)), "{error}");
    }
}
