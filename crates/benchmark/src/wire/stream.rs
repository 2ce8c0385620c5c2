//! The state of one gRPC call in the benchmark's HTTP/2 client: assembles messages from DATA frames, and holds the
//! flow-control counters that `conn.rs` updates.

use super::event::{EventKind, Events, Failure};
use super::hpack::Head;
use api::Code;
use bytes::BytesMut;
use grpc::PREFIX_LEN;
use std::time::Instant;

/// A call in progress.
#[derive(Debug)]
pub(super) struct Stream {
    /// The number that identifies the call in events.
    pub(super) token: u32,
    /// The stream's flow-control window: the number of bytes that the client can still send.
    pub(super) window: i64,
    /// The number of bytes received since the last window update for the stream.
    pub(super) unacknowledged: u32,
    /// Whether the client's sending side of the stream is open, so that the client can send more messages.
    pub(super) open: bool,
    /// The rest of the messages that wait for flow control, with their gRPC prefixes.
    pub(super) unsent: BytesMut,
    reader: MessageReader,
    /// The error from the response headers or trailers. `None` if they have reported no error so far.
    failure: Option<Failure>,
}

#[derive(Debug)]
enum MessageReader {
    /// Messages are reported with their content. The field has the received bytes of an incomplete message.
    Keep(Vec<u8>),
    /// Only the lengths of messages are reported. `prefix` has the received bytes of the current message's 5-byte gRPC
    /// prefix. Once the prefix is complete, `length` is the length of the message, and `left` is the number of its
    /// bytes that are still to be skipped.
    Count { prefix: Vec<u8>, length: u64, left: u64 },
}

impl Stream {
    /// Creates the state of a call. With `lengths_only`, the contents of received messages are discarded.
    pub(super) fn new(token: u32, window: i64, open: bool, lengths_only: bool) -> Self {
        let reader = if lengths_only {
            MessageReader::Count { prefix: Vec::new(), length: 0, left: 0 }
        } else {
            MessageReader::Keep(Vec::new())
        };
        Self {
            token,
            window,
            unacknowledged: 0,
            open,
            unsent: BytesMut::new(),
            reader,
            failure: None,
        }
    }

    /// Processes the content of a DATA frame that was received at `at`. Adds an event for each complete message.
    pub(super) fn handle_data(&mut self, data: &[u8], at: Instant, events: &mut Events) {
        match &mut self.reader {
            MessageReader::Keep(partial) if partial.is_empty() => {
                let used = report_messages(self.token, data, at, events);
                partial.extend_from_slice(&data[used..]);
            }
            MessageReader::Keep(partial) => {
                partial.extend_from_slice(data);
                let used = report_messages(self.token, partial, at, events);
                partial.drain(..used);
            }
            MessageReader::Count { prefix, length, left } => {
                let mut rest = data;
                // The second condition reports an empty message whose prefix ends this frame.
                while !rest.is_empty() || (*left == 0 && prefix.len() == PREFIX_LEN) {
                    if prefix.len() < PREFIX_LEN {
                        let (start, after) =
                            rest.split_at(rest.len().min(PREFIX_LEN - prefix.len()));
                        prefix.extend_from_slice(start);
                        rest = after;
                        if let Some(bytes) = message_length(prefix) {
                            (*length, *left) = (bytes as u64, bytes as u64);
                        }
                        continue;
                    }
                    let skipped = (*left).min(rest.len() as u64);
                    *left -= skipped;
                    rest = &rest[usize::try_from(skipped).unwrap_or(rest.len())..];
                    if *left == 0 {
                        events.push(self.token, at, EventKind::Counted(*length));
                        prefix.clear();
                    }
                }
            }
        }
    }

    /// Processes response headers or trailers: records a failure if the HTTP or gRPC status is not OK.
    pub(super) fn handle_headers(&mut self, head: &Head) {
        if let Some(http) = head.http.filter(|http| *http != 200) {
            let text = format!("unexpected HTTP status code {http}");
            self.failure = Some(Failure::new(Code::Unknown, text));
        }
        if let Some(code) = head.grpc.filter(|code| *code != 0) {
            let code = i32::try_from(code).unwrap_or(i32::MAX);
            self.failure = Some(Failure { code, text: grpc::unescape(head.message.as_bytes()) });
        }
    }

    /// Returns the result of the call, after its end.
    pub(super) fn outcome(self) -> Result<(), Failure> {
        self.failure.map_or(Ok(()), Err)
    }
}

/// Adds an event for each complete message in `data`. Returns the total size of these messages with their prefixes.
fn report_messages(token: u32, data: &[u8], at: Instant, events: &mut Events) -> usize {
    let mut used = 0;
    while let Some(length) = message_length(&data[used..]) {
        let Some(message) = data.get(used + PREFIX_LEN..used + PREFIX_LEN + length) else { break };
        events.push_message(token, at, message);
        used += PREFIX_LEN + length;
    }
    used
}

/// Returns the length of the first message in `data`, or `None` if its prefix is incomplete. Ignores the first byte of
/// the prefix, the compression flag, because the client does not offer compression.
fn message_length(data: &[u8]) -> Option<usize> {
    let prefix = data.get(..PREFIX_LEN)?;
    let length = prefix[1..].try_into().expect("the slice has 4 bytes");
    Some(u32::from_be_bytes(length) as usize)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The messages `abc`, an empty one, and `d`, each with its 5-byte prefix.
    const DATA: &[u8] = b"\0\0\0\0\x03abc\0\0\0\0\0\0\0\0\0\x01d";

    #[test]
    fn messages_do_not_depend_on_the_sizes_of_frames() {
        for size in 1..=DATA.len() {
            let mut events = Events::default();
            // The last argument is `lengths_only`. The other arguments do not matter here.
            let mut kept = Stream::new(1, 0, false, false);
            let mut counted = Stream::new(2, 0, false, true);
            for piece in DATA.chunks(size) {
                kept.handle_data(piece, Instant::now(), &mut events);
                counted.handle_data(piece, Instant::now(), &mut events);
            }
            let (mut texts, mut lengths) = (Vec::new(), Vec::new());
            for event in events.list() {
                match event.kind {
                    EventKind::Message(from, to) => texts.push(events.message(from, to)),
                    EventKind::Counted(bytes) => lengths.push(bytes),
                    EventKind::Ended(_) => unreachable!(),
                }
            }
            assert_eq!(texts, [&b"abc"[..], b"", b"d"], "pieces of {size}");
            assert_eq!(lengths, [3, 0, 1], "pieces of {size}");
        }
    }

    #[test]
    fn a_failed_call_has_the_error_text_of_grpc_go() {
        let mut stream = Stream::new(1, 0, false, false);
        let message = "etcdserver: no%20space%2".into();
        stream.handle_headers(&Head { http: Some(200), grpc: Some(8), message });
        let failure = stream.outcome().unwrap_err();
        let text = "rpc error: code = ResourceExhausted desc = etcdserver: no space%2";
        assert_eq!(failure.to_string(), text);
    }
}
