//! Reads and sends gRPC messages and statuses on HTTP/2 streams.

use bytes::Bytes;
use grpc::{Code, MessageReader, Status, gzip};
use h2::server::SendResponse;
use h2::{RecvStream, SendStream};
use http::{HeaderMap, HeaderValue, Response};
use prost::Message;
use std::future::poll_fn;

limits::limit! {
    /// Maximum length in bytes of a message that the gRPC proxy parses: a client's request, or a member's response to a
    /// lock or election call. With default settings, members accept only much shorter requests.
    pub(super) const PROXY_MESSAGE_BYTES: usize = 512 << 20, random_min 4 << 20;
}

/// A reader for the messages of a request or a response.
#[derive(Debug)]
pub(super) struct Messages {
    body: RecvStream,
    reader: MessageReader,
    /// Received data that was not processed yet.
    data: Bytes,
    /// The result of parsing the header `grpc-encoding`: `Ok(true)` for gzip, `Ok(false)` for no compression, or an
    /// error for an unsupported encoding. `next` returns that error.
    compression: Result<bool, Status>,
}

impl Messages {
    /// Returns the messages of a request or a response with these header fields.
    pub(super) fn new(headers: &HeaderMap, body: RecvStream) -> Messages {
        let encoding = headers.get("grpc-encoding").map_or(&b""[..], HeaderValue::as_bytes);
        let compression = gzip::is_announced(encoding);
        Messages { body, reader: MessageReader::default(), data: Bytes::new(), compression }
    }

    /// Returns the next message, or `None` after the last one. Cancel safe: if the future is dropped, no message is
    /// lost.
    ///
    /// Rejects a message that is longer than `PROXY_MESSAGE_BYTES`. The error has the code `Cancelled` if the sender
    /// has disconnected or has reset the stream.
    pub(super) async fn next<M: Message + Default>(&mut self) -> Result<Option<M>, Status> {
        let is_compressed = self.compression.clone()?;
        loop {
            let max = PROXY_MESSAGE_BYTES.get();
            if let Some(message) = self.reader.next_message(&mut self.data, is_compressed, max)? {
                let decoded = M::decode(message).map(Some);
                return decoded
                    .map_err(|error| Status::new(Code::Internal, go::error_text(&error)));
            }
            let Some(data) = self.body.data().await else {
                return match self.reader.is_incomplete() {
                    true => Err(Status::new(Code::Internal, "unexpected EOF")),
                    false => Ok(None),
                };
            };
            self.data =
                data.map_err(|error| Status::new(Code::Cancelled, go::error_text(&error)))?;
            // This cannot fail, because it releases only the bytes that were just received.
            drop(self.body.flow_control().release_capacity(self.data.len()));
        }
    }

    /// Returns the message of a unary call, or an error if there is none. Does not check for further messages.
    pub(super) async fn one<M: Message + Default>(&mut self) -> Result<M, Status> {
        self.next().await?.ok_or_else(|| Status::new(Code::Unknown, "EOF"))
    }

    /// Returns the trailers after the last message, if there are any.
    pub(super) async fn trailers(&mut self) -> Option<HeaderMap> {
        self.body.trailers().await.ok().flatten()
    }
}

/// Encodes a message with gRPC's prefix of five bytes: the compression flag and the length.
pub(super) fn frame(message: &impl Message) -> Bytes {
    grpc::frame(&[&message.encode_to_vec()])
}

fn response_builder() -> http::response::Builder {
    Response::builder().header("content-type", "application/grpc")
}

/// Sends a plain HTTP response, such as a monitoring page. Errors are ignored, because a disconnected client needs no
/// response.
pub(super) async fn respond_http(mut responder: SendResponse<Bytes>, response: Response<Bytes>) {
    let (head, body) = response.into_parts();
    if let Ok(mut stream) = responder.send_response(Response::from_parts(head, ()), false)
        && send(&mut stream, body).await
    {
        drop(stream.send_data(Bytes::new(), true));
    }
}

/// Sends the headers of a gRPC response. Returns `None` if the client has disconnected.
pub(super) fn start_response(responder: &mut SendResponse<Bytes>) -> Option<SendStream<Bytes>> {
    responder.send_response(response_builder().body(()).ok()?, false).ok()
}

/// Sends data as fast as the client accepts it. Returns false if the client has disconnected.
pub(super) async fn send(stream: &mut SendStream<Bytes>, mut data: Bytes) -> bool {
    while !data.is_empty() {
        stream.reserve_capacity(data.len());
        let Some(Ok(capacity)) = poll_fn(|context| stream.poll_capacity(context)).await else {
            return false;
        };
        let part = data.split_to(capacity.min(data.len()));
        if stream.send_data(part, false).is_err() {
            return false;
        }
    }
    true
}

/// Responds with a single message, which [`frame`] has encoded, or with an error. Ignores failures to send, because the
/// client may have disconnected.
pub(super) async fn respond(mut responder: SendResponse<Bytes>, result: Result<Bytes, Status>) {
    match result {
        Ok(frame) => {
            if let Some(mut stream) = start_response(&mut responder)
                && send(&mut stream, frame).await
            {
                finish(&mut stream, Ok(()));
            }
        }
        Err(status) => reject(&mut responder, &status),
    }
}

/// Responds with only a status, in the headers. Ignores failures to send, because the client may have disconnected.
pub(super) fn reject(responder: &mut SendResponse<Bytes>, status: &Status) {
    let response = response_builder().body(()).map(|mut response| {
        status.write(response.headers_mut());
        response
    });
    drop(response.map(|response| responder.send_response(response, true)));
}

/// Ends a response with a status.
pub(super) fn finish(stream: &mut SendStream<Bytes>, result: Result<(), Status>) {
    drop(stream.send_trailers(trailers(&result.err().unwrap_or(Status::OK))));
}

/// Returns a status as trailers.
pub(super) fn trailers(status: &Status) -> HeaderMap {
    let mut trailers = HeaderMap::new();
    status.write(&mut trailers);
    trailers
}
