//! Reads the messages of a call from an HTTP body, and writes a body with messages, followed by the
//! status.

use crate::body::{Body, Response};
use crate::grpc::handler::{Messages, Replies, Reply};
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

/// Returns the messages of a request, with at most `max` bytes each. Compat: the error for an
/// incomplete message has different codes in unary and streaming calls.
pub(crate) fn messages(body: Body, gzip_announced: bool, max: usize, is_unary: bool) -> Messages {
    let incomplete_code = if is_unary { Code::Unknown } else { Code::Internal };
    let reader = RequestReader {
        body,
        message_reader: MessageReader::default(),
        data: Bytes::new(),
        gzip_announced,
        max,
        incomplete_code,
    };
    let messages = stream::try_unfold(reader, |mut reader| async {
        Ok(reader.next().await?.map(|message| (message, reader)))
    });
    messages.boxed()
}

/// Reads the messages of a request.
struct RequestReader {
    body: Body,
    message_reader: MessageReader,
    /// Received data that was not processed yet.
    data: Bytes,
    /// The request has announced gzip, so its messages may be compressed.
    gzip_announced: bool,
    /// The maximum length of a message, in bytes.
    max: usize,
    /// The code of the error if the body ends within a message.
    incomplete_code: Code,
}

impl RequestReader {
    /// Returns the next message, or `None` at the end of the request. After an error, no more
    /// messages can be read.
    async fn next(&mut self) -> Result<Option<Bytes>, Status> {
        loop {
            let (data, gzip_announced) = (&mut self.data, self.gzip_announced);
            if let Some(message) =
                self.message_reader.next_message(data, gzip_announced, self.max)?
            {
                return Ok(Some(message));
            }
            match self.body.frame().await {
                // Requests have no trailers in gRPC.
                Some(Ok(frame)) => self.data = frame.into_data().unwrap_or_default(),
                None if self.message_reader.is_incomplete() => {
                    return Err(Status::new(self.incomplete_code, "unexpected EOF"));
                }
                // If the client has disconnected, the request ends here.
                None | Some(Err(_)) => return Ok(None),
            }
        }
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

    /// Reads the messages of a streaming call from `bytes`, which arrive in pieces of `size` bytes. A message may have
    /// at most 60 bytes.
    async fn read(bytes: &[u8], size: usize, gzip_announced: bool) -> Vec<Result<Bytes, Status>> {
        let pieces: Vec<_> =
            bytes.chunks(size).map(|piece| Ok::<_, Infallible>(piece.to_vec().into())).collect();
        let body = in_parts(stream::iter(pieces));
        messages(body, gzip_announced, 60, false).collect().await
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
            assert_eq!(messages(Body::empty(), false, 60, is_unary).next().await, None);
            let part = whole(&b"\0\0\0\0\x02a"[..]);
            let part = messages(part, false, 60, is_unary).next().await;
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
