//! Reads and sends gRPC messages and statuses on HTTP/2 streams.

use super::budget::{Account, SMALL_MESSAGE_BYTES, exhausted};
use super::decoded_size;
use super::memory::Share;
use api::schema::{self, MESSAGES};
use bytes::Bytes;
use grpc::{Code, MessageReader, Status, gzip};
use h2::server::SendResponse;
use h2::{FlowControl, RecvStream, SendStream};
use http::request::Parts;
use http::{HeaderMap, HeaderValue, Response};
use prost::{DecodeError, Message};
use std::sync::Arc;

limits::limit! {
    /// Maximum length in bytes of a message that the gRPC proxy parses: a client's request, or a member's response to a
    /// lock or election call. With default settings, members accept only much shorter requests.
    pub(super) const PROXY_MESSAGE_BYTES: usize = 16 << 20, random_min 4 << 20;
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
    /// The type of a client's messages; `None` for those of a member.
    schema: Option<&'static schema::Message>,
    account: Arc<Account>,
    /// The memory for the incomplete message, or for the one that `next` has returned last.
    share: Share,
}

impl Messages {
    /// Returns the messages of a stream with these header fields. They count as requests of `account`.
    pub(super) fn new(headers: &HeaderMap, body: RecvStream, account: &Arc<Account>) -> Messages {
        let encoding = headers.get("grpc-encoding").map_or(&b""[..], HeaderValue::as_bytes);
        Messages {
            body,
            reader: MessageReader::with_reserve(PROXY_MESSAGE_BYTES.get()),
            data: Bytes::new(),
            compression: gzip::is_announced(encoding),
            schema: None,
            account: Arc::clone(account),
            share: Share::default(),
        }
    }

    /// Returns the messages of a client, which count at their decoded size.
    pub(super) fn of_request(head: &Parts, body: RecvStream, account: &Arc<Account>) -> Messages {
        let method = head.uri.path().strip_prefix('/').and_then(schema::Method::by_name);
        let schema = method.map(|method| &MESSAGES[method.request]);
        Messages { schema, ..Messages::new(&head.headers, body, account) }
    }

    /// Returns the next message, or `None` after the last one. Cancel safe: if the future is dropped, no message is
    /// lost.
    ///
    /// Rejects a message that is longer than `PROXY_MESSAGE_BYTES`, or for which the client has no memory. The error has
    /// the code `Cancelled` if the sender has disconnected or has reset the stream.
    pub(super) async fn next<M: Message + Default>(&mut self) -> Result<Option<M>, Status> {
        let is_compressed = self.compression.clone()?;
        if !self.reader.is_incomplete() {
            self.share = Share::default();
        }

        loop {
            let max = PROXY_MESSAGE_BYTES.get();
            if let Some(message) = self.reader.next_message(&mut self.data, is_compressed, max)? {
                let overhead =
                    self.schema.map_or(Ok(0), |schema| decoded_size::overhead(schema, &message));
                self.reserve(message.len().saturating_add(overhead.map_err(malformed)?))?;
                return M::decode(message).map(Some).map_err(malformed);
            }
            self.reserve(self.reader.announced_len())?;

            let has_share = self.share.bytes() > 0;
            let data = tokio::select! {
                biased;
                data = self.body.data() => data,
                () = self.account.stalled(None), if has_share => return Err(exhausted()),
            };
            let Some(data) = data else {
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

    /// Takes the memory for a message of this size, unless the reader has it already.
    fn reserve(&mut self, bytes: usize) -> Result<(), Status> {
        if bytes > self.share.bytes().max(SMALL_MESSAGE_BYTES) {
            self.share = Share::default();
            self.share = self.account.requests.try_take(bytes).ok_or_else(exhausted)?;
        }
        Ok(())
    }

    /// Returns the sender's window.
    pub(super) fn window(&mut self) -> &FlowControl {
        self.body.flow_control()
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

fn malformed(error: DecodeError) -> Status {
    Status::new(Code::Internal, go::error_text(&error))
}

/// Encodes a message with gRPC's prefix of five bytes: the compression flag and the length.
pub(super) fn frame(message: &impl Message) -> Bytes {
    let length = message.encoded_len();
    let mut frame: Vec<u8> = Vec::with_capacity(grpc::PREFIX_LEN + length);
    // The receiver rejects a message that is too long for gRPC.
    frame.extend(grpc::prefix(length).unwrap_or([0, 0xff, 0xff, 0xff, 0xff]));
    message.encode(&mut frame).expect("a vector has space for any message");
    frame.into()
}

fn response_builder() -> http::response::Builder {
    Response::builder().header("content-type", "application/grpc")
}

/// Sends a plain HTTP response, such as a monitoring page. Errors are ignored, because a disconnected client needs no
/// response.
pub(super) async fn respond_http(
    mut responder: SendResponse<Bytes>,
    response: Response<Bytes>,
    account: &Account,
) {
    let (head, body) = response.into_parts();
    if let Ok(mut stream) = responder.send_response(Response::from_parts(head, ()), false)
        && account.send(&mut stream, body, None).await
    {
        drop(stream.send_data(Bytes::new(), true));
    }
}

/// Sends the headers of a gRPC response. Returns `None` if the client has disconnected.
pub(super) fn start_response(responder: &mut SendResponse<Bytes>) -> Option<SendStream<Bytes>> {
    responder.send_response(response_builder().body(()).ok()?, false).ok()
}

/// Responds with a single message, which [`frame`] has encoded, or with an error. Ignores failures to send, because the
/// client may have disconnected.
pub(super) async fn respond(
    mut responder: SendResponse<Bytes>,
    result: Result<Bytes, Status>,
    account: &Account,
) {
    match result {
        Ok(frame) => {
            if let Some(mut stream) = start_response(&mut responder)
                && account.send(&mut stream, frame, None).await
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
