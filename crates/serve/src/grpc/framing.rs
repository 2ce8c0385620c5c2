//! Reads the messages of a call from an HTTP body, and writes a body with messages, followed by the
//! status.

use crate::body::{Body, Response};
use crate::call::budget::{RequestMemory, SMALL_REQUEST_BYTES};
use crate::grpc::handler::{Messages, Replies, Reply};
use crate::methods::Method;
use bytes::Bytes;
use futures_util::stream::{self, StreamExt as _};
use grpc::{Code, MessageReader, PREFIX_LEN, Status, gzip};
use http::{HeaderMap, HeaderValue, header};
use http_body_util::BodyExt as _;
use hyper::body::Frame;
use std::convert::Infallible;
use std::pin::Pin;
use std::task::{Context, Poll};

/// The header field with the name of the compression. It applies only to messages that are marked as compressed.
const ENCODING_FIELD: &str = "grpc-encoding";

/// The maximum length of a message to a client.
pub(crate) const SENT_MESSAGE_BYTES_MAX: usize = i32::MAX as usize;

/// Returns true if the request's header fields announce gzip. Its messages may then be compressed; the prefix of each
/// message shows whether it is. Fails for an unsupported encoding.
///
/// Compat: as in etcd, responses are compressed if and only if the request announces gzip, whatever
/// `grpc-accept-encoding` contains.
pub(crate) fn is_compressed(head: &HeaderMap) -> Result<bool, Status> {
    let encoding = head.get(ENCODING_FIELD).map_or(&b""[..], HeaderValue::as_bytes);
    gzip::is_announced(encoding)
}

/// Reads the messages of a request, within the memory budget.
pub(crate) struct RequestReader {
    method: Method,
    body: Body,
    message_reader: MessageReader,
    /// Received data that was not processed yet.
    data: Bytes,
    /// The request has announced gzip, so its messages may be compressed.
    gzip_announced: bool,
    /// The maximum length of a message, in bytes.
    max: usize,
    memory: RequestMemory,
}

impl RequestReader {
    pub(crate) fn new(
        method: Method,
        body: Body,
        gzip_announced: bool,
        max: usize,
        memory: RequestMemory,
    ) -> Self {
        let message_reader = MessageReader::default();
        Self { method, body, message_reader, data: Bytes::new(), gzip_announced, max, memory }
    }

    /// Returns the messages. If the method has only one, waits for it, and also returns its memory.
    pub(crate) async fn messages(mut self) -> (Messages, Option<RequestMemory>) {
        if self.method.has_request_stream() {
            return (self.into_stream(), None);
        }

        let message = self.only_message().await.transpose();
        (stream::iter(message).boxed(), Some(self.memory))
    }

    fn into_stream(self) -> Messages {
        let messages = stream::try_unfold(self, |mut reader| async {
            Ok(reader.next().await?.map(|message| (message, reader)))
        });
        messages.boxed()
    }

    async fn only_message(&mut self) -> Result<Option<Bytes>, Status> {
        let Some(message) = self.next().await? else { return Ok(None) };
        self.memory.received(self.method, &message).await?;
        Ok(Some(message))
    }

    /// Returns the next message, or `None` at the end of the request. After an error, no more
    /// messages can be read.
    async fn next(&mut self) -> Result<Option<Bytes>, Status> {
        loop {
            let mut is_compressed = false;
            let keep_compressed = |message| {
                is_compressed = true;
                Ok(message)
            };
            let message = self.message_reader.next_message_with(
                &mut self.data,
                self.gzip_announced,
                self.max,
                keep_compressed,
            )?;
            match message {
                Some(message) if is_compressed => return self.decompress(&message).await.map(Some),
                Some(message) => return Ok(Some(message)),
                None => {}
            }

            let len = self.message_reader.announced_len();
            let frame = if self.method.has_request_stream() {
                self.memory.count(len)?;
                self.body.frame().await
            } else {
                // A second wait, for the decompression, would put the whole message into the backlog.
                let is_large = len > SMALL_REQUEST_BYTES;
                let len = if is_large && self.gzip_announced {
                    self.decompression_bytes(len)
                } else {
                    len
                };
                self.memory.next_frame(&mut self.body, len).await?
            };
            match frame {
                // Requests have no trailers in gRPC.
                Some(Ok(frame)) => self.data = frame.into_data().unwrap_or_default(),
                // Compat: unary and streaming calls have different codes.
                None if self.message_reader.is_incomplete() => {
                    let code = if self.method.is_unary() { Code::Unknown } else { Code::Internal };
                    return Err(Status::new(code, "unexpected EOF"));
                }
                // If the client has disconnected, the request ends here.
                None | Some(Err(_)) => return Ok(None),
            }
        }
    }

    /// Decompresses a message. The only one of a call first waits for a share if it is large, which only the
    /// decompression shows.
    async fn decompress(&mut self, message: &[u8]) -> Result<Bytes, Status> {
        if !self.method.has_request_stream() && self.max > SMALL_REQUEST_BYTES {
            match gzip::decompress(message, SMALL_REQUEST_BYTES) {
                Err(error) if error.code == Code::ResourceExhausted => {}
                result => return result,
            }
            let bytes = self.decompression_bytes(message.len());
            self.memory.reserve(bytes, message.len()).await?;
        }
        gzip::decompress(message, self.max)
    }

    /// Returns the memory for a compressed message of `len` bytes and its content.
    fn decompression_bytes(&self, len: usize) -> usize {
        self.memory.at_most_budget(len.saturating_add(self.max)).max(len)
    }
}

/// Returns a response that consists only of a status.
pub(crate) fn status_response(status: &Status) -> Response {
    let mut response = Response::default();
    response.headers_mut().insert(header::CONTENT_TYPE, CONTENT_TYPE);
    status.write(response.headers_mut());
    response
}

/// Returns a response with these messages.
pub(crate) fn message_response(replies: Replies, gzip_announced: bool) -> Response {
    let mut response =
        Response::new(Body::new(MessageBody { replies, gzip_announced, has_ended: false }));
    response.headers_mut().insert(header::CONTENT_TYPE, CONTENT_TYPE);
    if gzip_announced {
        response.headers_mut().insert(ENCODING_FIELD, HeaderValue::from_static(gzip::NAME));
    }
    response
}

const CONTENT_TYPE: HeaderValue = HeaderValue::from_static("application/grpc");

/// The body of a response.
struct MessageBody {
    replies: Replies,
    gzip_announced: bool,
    has_ended: bool,
}

impl http_body::Body for MessageBody {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        if self.has_ended {
            return Poll::Ready(None);
        }
        let reply = std::task::ready!(self.replies.poll_next_unpin(context));
        let message = reply.map(|reply| encode_message(&reply?, self.gzip_announced));
        let status = match message {
            Some(Ok(message)) => return Poll::Ready(Some(Ok(Frame::data(message)))),
            Some(Err(status)) => status,
            None => Status::new(Code::Ok, ""),
        };
        self.has_ended = true;
        let mut trailers = HeaderMap::new();
        status.write(&mut trailers);
        Poll::Ready(Some(Ok(Frame::trailers(trailers))))
    }

    fn is_end_stream(&self) -> bool {
        self.has_ended
    }
}

/// Encodes a message with its prefix: one byte that is 1 if the message is compressed, and four bytes for the length.
/// Compresses the message if `use_gzip` is true.
fn encode_message(reply: &Reply, use_gzip: bool) -> Result<Bytes, Status> {
    let mut frame = vec![0; PREFIX_LEN];
    reply.put(&mut frame);
    // Compat: an empty message is not compressed.
    if use_gzip && frame.len() > PREFIX_LEN {
        let compressed = gzip::compress([&frame[PREFIX_LEN..]].into_iter());
        let compressed = compressed.expect("writing to memory cannot fail");
        frame.truncate(PREFIX_LEN);
        frame.extend_from_slice(&compressed);
        frame[0] = 1;
    }
    write_len(&mut frame, SENT_MESSAGE_BYTES_MAX)?;
    Ok(frame.into())
}

/// Rejects a message of more than `max` bytes.
pub(crate) fn checked_len(len: usize, max: usize) -> Result<u32, Status> {
    u32::try_from(len).ok().filter(|_| len <= max).ok_or_else(|| {
        let text = format!("trying to send message larger than max ({len} vs. {max})");
        Status::new(Code::ResourceExhausted, text)
    })
}

/// Writes the length of a message into its prefix. Rejects a message of more than `max` bytes.
fn write_len(frame: &mut [u8], max: usize) -> Result<(), Status> {
    let encoded_len = checked_len(frame.len() - PREFIX_LEN, max)?;
    frame[1..PREFIX_LEN].copy_from_slice(&encoded_len.to_be_bytes());
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::body::{in_parts, whole};
    use api::mvccpb::KeyValue;
    use prost::Message as _;

    fn key_value(key: &'static str) -> KeyValue {
        KeyValue { key: key.into(), ..KeyValue::default() }
    }

    async fn messages(body: Body, gzip_announced: bool, max: usize, is_unary: bool) -> Messages {
        let method = if is_unary { Method::Put } else { Method::Watch };
        let reader = RequestReader::new(method, body, gzip_announced, max, RequestMemory::plenty());
        reader.messages().await.0
    }

    /// Reads the messages of a streaming call from `bytes`, which arrive in pieces of `size` bytes. A message may have
    /// at most 60 bytes.
    async fn read(bytes: &[u8], size: usize, gzip_announced: bool) -> Vec<Result<Bytes, Status>> {
        let pieces: Vec<_> =
            bytes.chunks(size).map(|piece| Ok::<_, Infallible>(piece.to_vec().into())).collect();
        let body = in_parts(stream::iter(pieces));
        messages(body, gzip_announced, 60, false).await.collect().await
    }

    #[tokio::test]
    async fn messages_round_trip_with_any_chunk_size() {
        for gzip_announced in [false, true] {
            let replies = ["a", "", "some more"].map(|key| Ok(Reply::new(key_value(key))));
            let last = Err(Status::from(api::Error::NoLeader));
            let replies = stream::iter(replies.into_iter().chain([last])).boxed();
            let response = message_response(replies, gzip_announced);
            assert_eq!(response.headers().contains_key(ENCODING_FIELD), gzip_announced);
            let all = response.into_body().collect().await.expect("the body is complete");
            let trailers = all.trailers().expect("a status after the messages");
            assert_eq!(Status::read(trailers), Some(api::Error::NoLeader.into()));
            let bytes = all.to_bytes();
            for size in [1, 3, 7, 1000] {
                let found = read(&bytes, size, gzip_announced).await;
                let found: Vec<_> = found
                    .into_iter()
                    .map(|message| message.expect("the message is valid"))
                    .collect();
                let sent =
                    ["a", "", "some more"].map(|key| Bytes::from(key_value(key).encode_to_vec()));
                assert_eq!(found, sent, "in pieces of {size}");
            }
        }
    }

    #[test]
    fn an_empty_response_is_not_compressed() {
        let encode =
            |key| encode_message(&Reply::new(key_value(key)), true).expect("a short message");
        assert_eq!(encode("")[..], [0; PREFIX_LEN]);
        assert_eq!(encode("a")[0], 1);
    }

    #[test]
    fn the_size_of_a_response_is_limited() {
        let mut frame = [&[0; PREFIX_LEN][..], b"abc"].concat();
        assert_eq!(write_len(&mut frame, 3), Ok(()));
        assert_eq!(frame, b"\0\0\0\0\x03abc");
        let text = "trying to send message larger than max (3 vs. 2)";
        let error = Status::new(Code::ResourceExhausted, text);
        assert_eq!(write_len(&mut frame, 2), Err(error));
    }

    #[tokio::test]
    async fn invalid_messages_have_the_errors_of_grpc_go() {
        for (bytes, code, text) in [
            (&b"\0\0\0\0\x02a"[..], Code::Internal, "unexpected EOF"),
            (b"\0\0", Code::Internal, "unexpected EOF"),
            (
                b"\0\0\0\0\x3d",
                Code::ResourceExhausted,
                "grpc: received message larger than max (61 vs. 60)",
            ),
            (
                b"\x01\0\0\0\x01a",
                Code::Internal,
                "grpc: compressed flag set with identity or empty encoding",
            ),
            (b"\x02\0\0\0\x01a", Code::Internal, "grpc: received unexpected payload format 2"),
        ] {
            let found = read(&[b"\0\0\0\0\x01x", bytes].concat(), 4, false).await;
            assert_eq!(found, [Ok("x".into()), Err(Status::new(code, text))]);
        }
        for (is_unary, code) in [(true, Code::Unknown), (false, Code::Internal)] {
            assert_eq!(messages(Body::empty(), false, 60, is_unary).await.next().await, None);
            let part = whole(&b"\0\0\0\0\x02a"[..]);
            let part = messages(part, false, 60, is_unary).await.next().await;
            assert_eq!(part, Some(Err(Status::new(code, "unexpected EOF"))));
        }
    }

    #[test]
    fn gzip_is_the_only_accepted_compression() {
        let announced = |encoding: &'static str| {
            is_compressed(&HeaderMap::from_iter([(
                ENCODING_FIELD.parse().expect("a valid header name"),
                HeaderValue::from_static(encoding),
            )]))
        };
        assert_eq!(is_compressed(&HeaderMap::new()), Ok(false));
        assert_eq!((announced("identity"), announced("gzip")), (Ok(false), Ok(true)));
        let text = "grpc: Decompressor is not installed for grpc-encoding \"snappy\"";
        assert_eq!(announced("snappy"), Err(Status::new(Code::Unimplemented, text)));
    }
}
