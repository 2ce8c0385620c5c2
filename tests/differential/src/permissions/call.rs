//! Makes a gRPC call with encoded messages, and returns the responses as text. This works for all methods, whatever
//! their types.

use bytes::{Buf as _, BufMut as _, Bytes};
use futures_util::{StreamExt as _, stream};
use process::fold;
use std::time::Duration;
use tonic::client::Grpc;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::Channel;
use tonic::{Request, Status};

/// Timeout of a call.
const TIMEOUT: Duration = Duration::from_secs(15);

/// The header field and its value that authenticate a call.
pub(crate) type Credentials = Option<(&'static str, String)>;

/// The result of a call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct CallResult {
    /// Responses as text. Equal consecutive responses are listed once.
    pub responses: Vec<String>,
    /// `Ok`, the code and text of an error, `open` for a stream that was closed by the client, or `lost` with the
    /// reason if the server did not respond.
    pub end: String,
}

impl CallResult {
    /// Returns true if the server did not end the call. This is always a difference, even if the other server has the
    /// same result.
    pub(crate) fn is_lost(&self) -> bool {
        self.end.starts_with(LOST)
    }

    /// Returns the end of the call. For a watch, returns the reason why its first watcher was rejected, if any.
    pub(crate) fn outcome(&self) -> &str {
        let first = self.responses.first().and_then(|text| text.split_once("cancel_reason: \""));
        let reason = first.and_then(|(_, rest)| rest.split('"').next());
        reason.filter(|reason| !reason.is_empty()).unwrap_or(&self.end)
    }

    /// Returns true if the call succeeded.
    pub(crate) fn is_ok(&self) -> bool {
        self.end == OK || self.end == OPEN
    }
}

const OK: &str = "Ok";
const OPEN: &str = "open";
const LOST: &str = "lost: ";

/// A codec that leaves messages encoded.
struct Raw;

impl Codec for Raw {
    type Encode = Bytes;
    type Decode = Bytes;
    type Encoder = Raw;
    type Decoder = Raw;

    fn encoder(&mut self) -> Raw {
        Raw
    }

    fn decoder(&mut self) -> Raw {
        Raw
    }
}

impl Encoder for Raw {
    type Item = Bytes;
    type Error = Status;

    fn encode(&mut self, message: Bytes, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.put(message);
        Ok(())
    }
}

impl Decoder for Raw {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(buffer.copy_to_bytes(buffer.remaining())))
    }
}

/// Makes a call, and reads responses until the call ends or `is_last` returns true for a response.
pub(crate) async fn call(
    channel: &Channel,
    path: &'static str,
    messages: &[Bytes],
    credentials: &Credentials,
    format_message: &(dyn Fn(&Bytes) -> String + Send + Sync),
    is_last: fn(&str) -> bool,
) -> CallResult {
    let mut responses: Vec<String> = Vec::new();
    let exchange = async {
        let mut client = Grpc::new(channel.clone());
        client.ready().await.map_err(|error| Status::unavailable(error.to_string()))?;
        let mut request = Request::new(stream::iter(messages.to_vec()));
        if let Some((field, token)) = credentials {
            request.metadata_mut().insert(*field, token.parse().expect("tokens are ASCII"));
        }
        let path = PathAndQuery::from_static(path);
        let mut responses_stream = client.streaming(request, path, Raw).await?.into_inner();
        while let Some(message) = responses_stream.next().await {
            let text = format_message(&message?);
            if responses.last() != Some(&text) {
                responses.push(text);
            }
            if responses.last().is_some_and(|text| is_last(text)) {
                return Ok(OPEN);
            }
        }
        Ok(OK)
    };
    let end = match tokio::time::timeout(TIMEOUT, exchange).await {
        Ok(Ok(end)) => end.to_owned(),
        // Only an error of the client, such as a broken connection, has a source.
        Ok(Err::<_, Status>(status)) if std::error::Error::source(&status).is_some() => {
            format!("{LOST}{status:?}")
        }
        Ok(Err(status)) => format!("{:?}: {}", status.code(), fold(status.message())),
        Err(_) => format!("{LOST}the call did not end within {TIMEOUT:?}"),
    };
    CallResult { responses, end }
}
