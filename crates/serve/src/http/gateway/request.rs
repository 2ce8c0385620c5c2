//! Converts JSON requests to the messages of gRPC calls.

use super::message_types;
use crate::body::Body;
use crate::call::budget::{RequestMemory, SMALL_REQUEST_BYTES, UNCOUNTED_BYTES};
use crate::grpc::OVERHEAD_BYTES;
use crate::grpc::handler::Messages;
use crate::methods;
use api::schema::{Message, Method};
use bytes::{Buf as _, Bytes, BytesMut};
use encoding_rs::{Encoding, UTF_8};
use futures_util::stream::{self, StreamExt as _};
use grpc::{Code, Status};
use http::{HeaderMap, HeaderName, header};
use http_body_util::BodyExt as _;

/// A header with this prefix becomes metadata of the call, without the prefix.
const PREFIX: &str = "grpc-metadata-";

/// Names that metadata cannot have, because they belong to the protocol (`isReservedHeader` of grpc-go).
const RESERVED: [&str; 8] = [
    "content-type",
    "grpc-encoding",
    "grpc-message",
    "grpc-message-type",
    "grpc-status",
    "grpc-timeout",
    "te",
    "user-agent",
];

/// The size limit for the JSON of a message is `JSON_FACTOR * max_request_bytes + JSON_EXTRA_BYTES`. JSON is longer
/// than protobuf, for example because keys and values are in base64.
const JSON_FACTOR: usize = 2;

limits::limit! {
    /// Bytes of JSON that a request may have beyond twice the size of the largest request, for field names and spaces.
    const JSON_EXTRA_BYTES: usize = 1 << 20, random_min 1;
}

/// Returns the JSON values in `reader` as encoded protobuf messages. As over gRPC, the size limit of a message is
/// `max_request_bytes` plus `OVERHEAD_BYTES`; the stream yields an error for a larger one. If the JSON of a message after
/// the first is invalid or exceeds `json_max`, the stream ends without an error.
///
/// If the method has only one message, its memory is returned too.
///
/// # Errors
/// The JSON of the first message is invalid, incomplete or too long, or there is no memory for it.
pub(super) async fn messages(
    method: &'static Method,
    grpc_method: methods::Method,
    max_request_bytes: usize,
    mut reader: JsonReader,
) -> Result<(Messages, Option<RequestMemory>), Status> {
    let [request_type, _] = message_types(method);
    let max = max_request_bytes + OVERHEAD_BYTES;
    let check_len = move |message: Vec<u8>| match message.len() {
        len if len > max => Err(grpc::message_too_large(len, max)),
        _ => Ok(Bytes::from(message)),
    };

    if !grpc_method.has_request_stream() {
        // Compat: an empty body means an empty message.
        let message = check_len(reader.next(request_type, true).await?.unwrap_or_default());
        let mut memory = reader.into_memory();
        if let Ok(message) = &message {
            memory.received(grpc_method, message).await?;
        }
        return Ok((stream::iter([message]).boxed(), Some(memory)));
    }

    let first = reader.next(request_type, false).await?;
    let rest = stream::unfold(Some(reader), move |reader| async move {
        let mut reader = reader?;
        match reader.next(request_type, false).await {
            Ok(message) => Some((Ok(message?), Some(reader))),
            // The client has disconnected. Without this error, an idle watch would continue forever.
            Err(_) if reader.is_interrupted => {
                Some((Err(Status::new(Code::Cancelled, "context canceled")), None))
            }
            Err(error) if reader.lacks_memory => Some((Err(error), None)),
            // Compat: an invalid message after the first causes no error. It only ends the client's side of the stream.
            Err(_) => None,
        }
    });
    let messages = stream::iter(first.map(Ok)).chain(rest).map(move |message| check_len(message?));
    Ok((messages.boxed(), None))
}

/// Returns the metadata of the gRPC call for the headers of an HTTP request: `Authorization`, and the headers that
/// start with `PREFIX`, unless their remaining name is reserved.
pub(super) fn call_headers(request_headers: &HeaderMap) -> HeaderMap {
    let mut headers = HeaderMap::new();
    for (name, value) in request_headers {
        let metadata = if name == header::AUTHORIZATION {
            Some(name.clone())
        } else {
            let name = name.as_str().strip_prefix(PREFIX);
            name.and_then(|name| name.parse::<HeaderName>().ok())
        };
        if let Some(name) = metadata.filter(|name| !RESERVED.contains(&name.as_str())) {
            headers.append(name, value.clone());
        }
    }
    headers
}

/// Returns the maximum length of the JSON for messages with at most `limit` bytes.
pub(super) fn json_max(limit: usize) -> usize {
    limit * JSON_FACTOR + JSON_EXTRA_BYTES.get()
}

/// The state of a search for the end of a JSON value. It continues where it stopped, so each byte
/// is examined only once.
#[derive(Debug, Default)]
struct ValueScanner {
    position: usize,
    /// The number of open objects and arrays.
    open: usize,
    has_started: bool,
    in_string: bool,
    is_escaped: bool,
    is_complete: bool,
}

impl ValueScanner {
    /// Returns true if `text` contains the end of a JSON value. Does not validate the value. Between calls, the caller
    /// may only append to `text`.
    fn has_value(&mut self, text: &[u8]) -> bool {
        while !self.is_complete
            && let Some(byte) = text.get(self.position)
        {
            self.position += 1;
            let is_space = byte.is_ascii_whitespace();
            match byte {
                _ if self.is_escaped => self.is_escaped = false,
                b'\\' if self.in_string => self.is_escaped = true,
                b'"' => self.in_string = !self.in_string,
                _ if self.in_string => {}
                b'{' | b'[' => self.open += 1,
                b'}' | b']' => {
                    self.open = self.open.saturating_sub(1);
                    self.is_complete = self.open == 0;
                }
                // A value without brackets, such as a number, ends here. It is not a message, and is rejected later.
                _ if is_space && self.has_started && self.open == 0 => self.is_complete = true,
                _ => {}
            }
            self.has_started |= !is_space;
        }
        self.is_complete
    }
}

/// Reads a sequence of JSON values as messages.
pub(super) struct JsonReader {
    body: Body,
    buffer: BytesMut,
    /// Maximum number of bytes in `buffer` while the end of the next value is missing.
    limit: usize,
    /// The whole body has been received.
    has_ended: bool,
    /// The client disconnected before the end of the body.
    is_interrupted: bool,
    /// The memory budget has rejected a value.
    lacks_memory: bool,
    /// The value of `content-length`.
    announced_len: Option<u64>,
    scanner: ValueScanner,
    memory: RequestMemory,
}

impl JsonReader {
    pub(super) fn new(
        body: Body,
        announced_len: Option<u64>,
        limit: usize,
        memory: RequestMemory,
    ) -> JsonReader {
        JsonReader {
            body,
            buffer: BytesMut::new(),
            limit,
            has_ended: false,
            is_interrupted: false,
            lacks_memory: false,
            announced_len,
            scanner: ValueScanner::default(),
            memory,
        }
    }

    fn into_memory(self) -> RequestMemory {
        self.memory
    }

    /// Returns the memory for the only value of a body. Without an announced length, a large one counts as the largest.
    fn expected_len(&self) -> usize {
        let received = self.buffer.len();
        let announced = self.announced_len.map(|len| usize::try_from(len).unwrap_or(usize::MAX));
        match announced {
            Some(len) if len > SMALL_REQUEST_BYTES => len.min(self.limit),
            None if received > SMALL_REQUEST_BYTES => {
                self.memory.at_most_budget(self.limit).max(received)
            }
            _ => received,
        }
    }

    /// Reads until the next value or the body ends.
    ///
    /// # Errors
    /// `buffer` exceeds `limit` before that, or there is no memory for it.
    async fn receive(&mut self, has_one_message: bool) -> Result<(), Status> {
        loop {
            self.skip_byte_order_mark();
            if self.scanner.has_value(&self.buffer) || self.has_ended || self.is_interrupted {
                return Ok(());
            }
            if self.buffer.len() > self.limit {
                let text = format!("the request has more than {} bytes of JSON", self.limit);
                return Err(Status::new(Code::ResourceExhausted, text));
            }

            let frame = if has_one_message {
                let len = self.expected_len();
                self.memory.next_frame(&mut self.body, len).await?
            } else {
                let counted = self.memory.count(self.buffer.len());
                self.lacks_memory = counted.is_err();
                counted?;
                self.body.frame().await
            };
            match frame {
                // Trailers are ignored.
                Some(Ok(frame)) => {
                    self.buffer.extend_from_slice(&frame.into_data().unwrap_or_default());
                }
                Some(Err(error)) => {
                    tracing::debug!(
                        error = go::error_text(&*error),
                        "the body of a JSON request ended early"
                    );
                    self.is_interrupted = true;
                }
                None => self.has_ended = true,
            }
        }
    }

    /// Removes the byte-order mark that some editors write before a text in UTF-8.
    fn skip_byte_order_mark(&mut self) {
        if let Some((encoding, mark_len)) = Encoding::for_bom(&self.buffer)
            && encoding == UTF_8
        {
            self.buffer.advance(mark_len);
            self.scanner = ValueScanner::default();
        }
    }

    /// Converts the next JSON value, and returns it as an encoded message of `message_type`. Returns `None` at the
    /// end of the body. Errors for invalid JSON start with "Failed to decode request", unless the call has one message.
    async fn next(
        &mut self,
        message_type: &'static Message,
        has_one_message: bool,
    ) -> Result<Option<Vec<u8>>, Status> {
        let invalid = |error: String| {
            let error =
                if has_one_message { error } else { format!("Failed to decode request: {error}") };
            Status::new(Code::InvalidArgument, error)
        };
        self.receive(has_one_message).await?;
        if self.is_interrupted {
            return Err(invalid("unexpected EOF".to_owned()));
        }
        if self.buffer.trim_ascii_start().is_empty() {
            return Ok(None);
        }
        let (bytes, end) = transcode::from_json(message_type, &self.buffer)
            .map_err(|error| invalid(format!("{error}{}", encoding_hint(&self.buffer))))?;
        self.buffer.advance(end);
        // An idle stream must not keep the memory of its largest value.
        if end > UNCOUNTED_BYTES.max(self.buffer.len()) {
            self.buffer = BytesMut::from(&self.buffer[..]);
        }
        self.scanner = ValueScanner::default();
        Ok(Some(bytes))
    }
}

/// Returns advice for the error text if a body is not JSON because of its encoding; otherwise an
/// empty text.
fn encoding_hint(body: &[u8]) -> &'static str {
    match body {
        [0x1f, 0x8b, ..] => " (the body is compressed with gzip: send it uncompressed)",
        _ if Encoding::for_bom(body).is_some() => " (the body is in UTF-16: send it in UTF-8)",
        _ => "",
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::body::{in_parts, whole};
    use crate::call::budget::Budget;
    use crate::call::connection::Connection;
    use api::etcdserverpb::WatchRequest;
    use prost::Message as _;

    fn new_reader(body: Body, limit: usize) -> JsonReader {
        JsonReader::new(body, None, limit, RequestMemory::plenty())
    }

    async fn read_all(
        grpc_method: methods::Method,
        max: usize,
        reader: JsonReader,
    ) -> Vec<Result<Bytes, Status>> {
        let method = Method::by_name(grpc_method.name()).expect("the method exists");
        let messages = messages(method, grpc_method, max, reader).await;
        messages.expect("the first message is valid").0.collect().await
    }

    #[tokio::test]
    async fn an_unfinished_later_message_ends_its_stream_if_the_backlog_is_full() {
        let budget = Budget::new(16 << 20, 0, <_>::default());
        let connection = Connection::default();
        let mut other_streams = budget.for_request(&connection);
        other_streams.count(2 << 20).expect("the backlog is empty");

        let start = r#"{}{"create_request":{"key":""#.to_owned();
        let parts = [start, "A".repeat(2_000_000)].map(|part| Ok::<_, Status>(Bytes::from(part)));
        let body = in_parts(stream::iter(parts));
        let reader = JsonReader::new(body, None, 4 << 20, budget.for_request(&connection));
        let messages = read_all(methods::Method::Watch, 2 << 20, reader).await;
        let codes = messages.into_iter().map(|message| message.err().map(|status| status.code));
        assert_eq!(codes.collect::<Vec<_>>(), [None, Some(Code::ResourceExhausted)]);
        assert_eq!(budget.backlog_bytes(), 2 << 20);
    }

    #[tokio::test]
    async fn json_messages_are_read_with_any_chunk_size() {
        let text = "{\"progress_request\":{}}\n {\"cancel_request\":{\"watch_id\":7}}{}";
        let message =
            Message::by_name("etcdserverpb.WatchRequest").expect("the message type exists");
        for len in [1, 3, 1000] {
            let parts: Vec<_> = text.as_bytes().chunks(len).map(Bytes::copy_from_slice).collect();
            let body = in_parts(stream::iter(parts.into_iter().map(Ok::<_, Status>)));
            let mut reader = new_reader(body, 1000);
            let mut messages = Vec::new();
            while let Some(bytes) = reader.next(message, false).await.expect("the JSON is valid") {
                messages.push(
                    WatchRequest::decode(&bytes[..]).expect("the bytes are a `WatchRequest`"),
                );
            }
            assert_eq!(messages.len(), 3, "{messages:?}");
            assert_eq!(messages[2], WatchRequest::default());
        }
    }

    async fn stream_messages(text: String, max: usize) -> Vec<Result<Bytes, Status>> {
        read_all(methods::Method::Watch, max, new_reader(whole(text), json_max(max))).await
    }

    /// An empty body counts as one empty message, unless the client sends a stream. A stream then has no messages.
    #[tokio::test]
    async fn an_empty_body_is_an_empty_message() {
        for (method, expected) in
            [(methods::Method::Status, vec![Ok(Bytes::new())]), (methods::Method::Watch, vec![])]
        {
            assert_eq!(read_all(method, 1000, new_reader(whole(" \n"), 1000)).await, expected);
        }
    }

    #[test]
    fn brackets_in_strings_do_not_end_a_value() {
        let mut scanner = ValueScanner::default();
        let text = br#"{"a\"}":"}\\"}"#;
        assert!(!scanner.has_value(&text[..text.len() - 1]));
        assert!(scanner.has_value(text));
    }

    #[tokio::test]
    async fn an_invalid_message_ends_the_messages_of_a_stream() {
        let valid = r#"{"cancel_request":{"watch_id":1}}"#;
        let messages = stream_messages(format!("{valid}{valid} x {valid}"), 1000).await;
        assert_eq!(messages.len(), 2, "{messages:?}");
        assert!(messages.iter().all(Result::is_ok), "{messages:?}");
    }

    #[tokio::test]
    async fn a_client_disconnect_cancels_the_call() {
        let parts =
            [Ok("{}{}".into()), Err(Status::new(Code::Unknown, "the connection is closed"))];
        let reader = new_reader(in_parts(stream::iter(parts)), 1000);
        let messages = read_all(methods::Method::Watch, 1000, reader).await;
        let codes = messages.into_iter().map(|message| message.err().map(|status| status.code));
        assert_eq!(codes.collect::<Vec<_>>(), [None, None, Some(Code::Cancelled)]);
    }

    #[tokio::test]
    async fn the_size_limit_applies_to_each_message_of_a_stream_separately() {
        // The JSON of one message may have 2 * 10 + 30 bytes, and the body has 100 messages of 23 bytes.
        let _limit = JSON_EXTRA_BYTES.set(30);
        let messages = stream_messages(r#"{"progress_request":{}}"#.repeat(100), 10).await;
        assert_eq!(messages.len(), 100);
        assert!(messages.iter().all(Result::is_ok), "{messages:?}");
    }

    /// The limit for JSON is higher than the limit for messages, so the converted message needs a check of its own.
    #[tokio::test]
    async fn a_converted_message_has_the_size_limit_of_grpc() {
        // The key consists of this many groups of 3 bytes. Each group is `QUFB` in base64.
        let triples = OVERHEAD_BYTES / 3;
        // The fields `key` and `create_request` each add 4 bytes: a tag of 1 byte, and a length of 3.
        let len = triples * 3 + 2 * 4;
        for (limit, is_valid) in [(len, true), (len - 1, false)] {
            let key = "QUFB".repeat(triples);
            let text = format!(r#"{{"create_request":{{"key":"{key}"}}}}"#);
            let messages = stream_messages(text, limit - OVERHEAD_BYTES).await;
            assert_eq!(messages.len(), 1);
            assert_eq!(messages[0].is_ok(), is_valid, "at most {limit} bytes");
        }
    }

    #[tokio::test]
    async fn a_utf8_byte_order_mark_is_skipped_and_other_encodings_are_explained() {
        let message = Message::by_name("etcdserverpb.PutRequest").expect("the message type exists");
        let read = async |body: &[u8], chunk_len: usize| {
            let parts: Vec<_> = body.chunks(chunk_len).map(Bytes::copy_from_slice).collect();
            let body = in_parts(stream::iter(parts.into_iter().map(Ok::<_, Status>)));
            new_reader(body, 1000).next(message, true).await
        };
        let json = br#"{"key":"YQ=="}"#;
        let plain = read(json, 100).await.expect("valid JSON");
        for len in [1, 2, 100] {
            let marked = ["\u{feff}".as_bytes(), b"\r\n", json].concat();
            assert_eq!(read(&marked, len).await.expect("valid JSON"), plain);
        }
        let utf_16: Vec<u8> = json.iter().flat_map(|byte| [*byte, 0]).collect();
        for body in [[&b"\xff\xfe"[..], &utf_16].concat(), b"\xff\xfe{}".to_vec()] {
            let status = read(&body, 100).await.expect_err("the body is not JSON in UTF-8");
            assert!(status.message.ends_with("send it in UTF-8)"), "{status}");
        }
        let status = read(b"\x1f\x8b\x08", 100).await.expect_err("the body is not JSON in UTF-8");
        assert!(status.message.ends_with("send it uncompressed)"), "{status}");
    }

    #[tokio::test]
    async fn json_may_have_twice_the_request_limit_plus_an_allowance() {
        let _limit = JSON_EXTRA_BYTES.set(30);
        let message = Message::by_name("etcdserverpb.PutRequest").expect("the message type exists");
        // With a request limit of 10 bytes, an incomplete value may have 2 * 10 + 30 bytes of JSON. The text before the
        // spaces has 13 bytes.
        for (len, is_accepted) in [(50, true), (51, false)] {
            let start = format!("{{\"key\":\"YQ==\"{}", " ".repeat(len - 13));
            assert_eq!(start.len(), len);
            let parts = [start, "}".to_owned()].map(|part| Ok::<_, Status>(part.into()));
            let mut reader = new_reader(in_parts(stream::iter(parts)), json_max(10));
            let result = reader.next(message, true).await;
            assert_eq!(result.is_ok(), is_accepted, "{result:?}");
        }
    }

    #[tokio::test]
    async fn an_incomplete_value_above_the_json_limit_is_rejected() {
        let body = whole(format!("{{\"key\":\"{}", "a".repeat(2000)));
        let mut reader = new_reader(body, 1000);
        let message = Message::by_name("etcdserverpb.PutRequest").expect("the message type exists");
        let rejected = reader.next(message, true).await.expect_err("the request is too large");
        assert_eq!(rejected.code, Code::ResourceExhausted);
    }
}
