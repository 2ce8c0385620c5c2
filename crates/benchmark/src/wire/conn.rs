//! A client connection with HTTP/2 frames for gRPC calls (RFC 9113).
//!
//! [`Conn`] supports only the features that gRPC calls need: flow control, the server's settings and limits, and pings.
//! It never blocks; [`super::Pool`] owns all connections, and waits for them.
//!
//! The caller identifies each call by a number, its `token`, which all events of the call contain.
//!
//! Invariants: a stream is in [`Conn::streams`] from its first frame until it ends; each end is reported once, unless
//! the caller has canceled the call; every header block is decoded in order, even those of ended streams, because they
//! all change the HPACK table.

use super::event::{EventKind, Events, Failure};
use super::hpack::{Decoder, Encoder};
use super::method::Method;
use super::socket::Socket;
use super::stream::Stream;
use api::Code;
use bytes::BufMut as _;
use std::collections::{HashMap, VecDeque};
use std::io::{self, Read as _, Write as _};
use std::time::Instant;

#[derive(Debug)]
pub(super) struct Conn {
    pub(super) socket: Socket,
    pub(super) encoder: Encoder,
    decoder: Decoder,
    /// The bytes to write, of which the first `sent` are already written.
    out: Vec<u8>,
    sent: usize,
    /// The start of an incomplete frame.
    incomplete_frame: Vec<u8>,
    /// The stream, flags and start of a header block that continues in further frames.
    incomplete_block: Option<(u32, u8, Vec<u8>)>,
    streams: HashMap<u32, Stream>,
    /// The id of the next stream. Streams that a client starts have odd ids.
    next_stream: u32,
    peer: PeerSettings,
    /// Bytes received since the last window update for the connection.
    unacknowledged: u32,
    /// Streams whose unsent bytes wait for the connection's window. A stream without a window of its own leaves this queue
    /// until its next update. An id can appear twice, or belong to an ended stream.
    blocked_streams: VecDeque<u32>,
    /// Calls that cannot start yet, because the server's limit of concurrent streams is reached.
    queued_calls: VecDeque<QueuedCall>,
    /// Whether the server's settings have arrived.
    pub(super) has_settings: bool,
    /// The reason why no new call can start: the connection has failed, or the server has sent GOAWAY.
    pub(super) lost: Option<Failure>,
    /// Whether no more data can arrive. A connection can be lost but not closed: after a GOAWAY frame, the responses
    /// to earlier calls still arrive.
    pub(super) closed: bool,
}

/// The limits that the server sets for this client.
#[derive(Debug)]
struct PeerSettings {
    /// The send window of the connection: the number of bytes of DATA frames that the client can still send.
    window: i64,
    /// The initial send window of a stream.
    stream_window: i64,
    /// The maximum payload of a frame in bytes.
    frame_max: usize,
    /// The maximum number of concurrent streams.
    streams_max: usize,
}

#[derive(Debug)]
struct QueuedCall {
    token: u32,
    method: Method,
    message: Vec<u8>,
    /// See `Conn::start`.
    lengths_only: bool,
}

// Frame types.
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const PUSH_PROMISE: u8 = 5;
const PING: u8 = 6;
const GOAWAY: u8 = 7;
const WINDOW_UPDATE: u8 = 8;
const CONTINUATION: u8 = 9;

// Flags of frames.
const END_STREAM: u8 = 1;
const ACK: u8 = 1;
const END_HEADERS: u8 = 4;
const PADDED: u8 = 8;
const PRIORITY: u8 = 32;

// Identifiers of settings.
const HEADER_TABLE_SIZE: u16 = 1;
const ENABLE_PUSH: u16 = 2;
const MAX_CONCURRENT_STREAMS: u16 = 3;
const INITIAL_WINDOW_SIZE: u16 = 4;
const MAX_FRAME_SIZE: u16 = 5;

// Error codes.
const NO_ERROR: u32 = 0;
const REFUSED_STREAM: u32 = 7;
const CANCEL: u32 = 8;
const ENHANCE_YOUR_CALM: u32 = 11;

/// The size of a frame header in bytes.
const FRAME_HEAD: usize = 9;
/// The defaults of HTTP/2, in bytes.
const DEFAULT_WINDOW: u32 = 65_535;
const DEFAULT_FRAME_MAX: usize = 16_384;

/// The receive window of a stream. Clients that adapt the window to the bandwidth, such as Go's, go up to this size.
const STREAM_RECEIVE_WINDOW: u32 = 16 << 20;
/// The receive window of the connection. It is much larger than a stream's, so one slow stream blocks no other.
const CONNECTION_RECEIVE_WINDOW: u32 = 256 << 20;

impl Conn {
    pub(super) fn new(socket: Socket, authority: String) -> Self {
        let mut conn = Self {
            encoder: Encoder::new(authority, socket.tls.is_some()),
            socket,
            decoder: Decoder::default(),
            out: b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec(),
            sent: 0,
            incomplete_frame: Vec::new(),
            incomplete_block: None,
            streams: HashMap::new(),
            next_stream: 1,
            peer: PeerSettings {
                window: DEFAULT_WINDOW.into(),
                stream_window: DEFAULT_WINDOW.into(),
                frame_max: DEFAULT_FRAME_MAX,
                streams_max: usize::MAX,
            },
            unacknowledged: 0,
            blocked_streams: VecDeque::new(),
            queued_calls: VecDeque::new(),
            has_settings: false,
            lost: None,
            closed: false,
        };
        // Two settings of 6 bytes each, without flags, on stream 0.
        conn.frame_header(12, SETTINGS, 0, 0);
        for (setting, value) in [(ENABLE_PUSH, 0), (INITIAL_WINDOW_SIZE, STREAM_RECEIVE_WINDOW)] {
            conn.out.extend(setting.to_be_bytes());
            conn.out.extend(value.to_be_bytes());
        }
        conn.send_window_update(0, CONNECTION_RECEIVE_WINDOW - DEFAULT_WINDOW);
        conn
    }

    /// Starts a call with a single request message, such as a unary call, or queues it if the server's limit of
    /// concurrent streams is reached. With `lengths_only`, only the lengths of the response messages are reported.
    pub(super) fn start(&mut self, token: u32, method: Method, message: &[u8], lengths_only: bool) {
        if self.streams.len() >= self.peer.streams_max {
            let message = message.to_vec();
            self.queued_calls.push_back(QueuedCall { token, method, message, lengths_only });
            return;
        }
        self.start_stream(token, method, message, true, lengths_only);
    }

    /// Starts a streaming call, whose request stays open (`Stream::open`) so that `send` can add messages. Returns the
    /// stream's id, or `None` if the server's limit of concurrent streams is reached.
    pub(super) fn open(&mut self, token: u32, method: Method, message: &[u8]) -> Option<u32> {
        let is_permitted = self.streams.len() < self.peer.streams_max;
        is_permitted.then(|| self.start_stream(token, method, message, false, false))
    }

    /// Sends the headers and the first message, and returns the stream's id. With `end`, no further message follows.
    fn start_stream(
        &mut self,
        token: u32,
        method: Method,
        message: &[u8],
        end: bool,
        lengths_only: bool,
    ) -> u32 {
        let id = self.next_stream;
        self.next_stream += 2;
        // The length is not known yet: `patch_length` replaces the 0.
        let position = self.frame_header(0, HEADERS, END_HEADERS, id);
        // Append the request headers in HPACK encoding.
        self.encoder.block(method as usize, method.path(), &mut self.out);
        self.patch_length(position);
        let stream = Stream::new(token, self.peer.stream_window, !end, lengths_only);
        self.streams.insert(id, stream);
        self.send_message(id, message, end);
        id
    }

    /// Sends another message on a stream, unless it has ended.
    pub(super) fn send(&mut self, id: u32, message: &[u8]) {
        if self.streams.contains_key(&id) {
            self.send_message(id, message, false);
        }
    }

    /// Cancels a call as Go's clients do: ends the request if it is still open, and resets the stream. The call
    /// produces no `Ended` event.
    pub(super) fn cancel(&mut self, id: u32) {
        let Some(stream) = self.streams.remove(&id) else { return };
        if stream.open {
            self.frame_header(0, DATA, END_STREAM, id);
        }
        self.frame_header(4, RST_STREAM, 0, id);
        self.out.extend(CANCEL.to_be_bytes());
        self.start_queued();
    }

    /// Sends a message with its gRPC prefix, in a single DATA frame if possible. Otherwise, the message is sent in parts as
    /// flow control permits.
    fn send_message(&mut self, id: u32, message: &[u8], end: bool) {
        // The prefix has 5 bytes: a 0 for "not compressed", and the length of the message.
        let frame_length = message.len() + 5;
        let length_bytes =
            u32::try_from(message.len()).expect("a message has less than 4 GiB").to_be_bytes();
        let stream = self.streams.get_mut(&id).expect("the stream exists");
        let window = self.peer.window.min(stream.window);
        let size = i64::try_from(frame_length).expect("a message has less than 4 GiB");
        if frame_length <= self.peer.frame_max && size <= window && stream.unsent.is_empty() {
            stream.window -= size;
            self.peer.window -= size;
            self.frame_header(frame_length, DATA, if end { END_STREAM } else { 0 }, id);
            self.out.push(0);
            self.out.extend(length_bytes);
            self.out.extend_from_slice(message);
            return;
        }
        stream.unsent.reserve(frame_length);
        stream.unsent.put_u8(0);
        stream.unsent.extend_from_slice(&length_bytes);
        stream.unsent.extend_from_slice(message);
        self.blocked_streams.push_back(id);
        self.send_blocked();
    }

    /// Sends as many unsent bytes as flow control permits. The cost must not depend on the backlog: an open load would
    /// otherwise never recover from a pause of the server.
    fn send_blocked(&mut self) {
        while self.peer.window > 0
            && let Some(&id) = self.blocked_streams.front()
        {
            let stream = self.streams.get_mut(&id);
            let Some(stream) =
                stream.filter(|stream| stream.window > 0 && !stream.unsent.is_empty())
            else {
                self.blocked_streams.pop_front();
                continue;
            };
            let window = usize::try_from(self.peer.window.min(stream.window)).unwrap_or(0);
            let size = stream.unsent.len().min(self.peer.frame_max).min(window);
            stream.window -= size as i64;
            self.peer.window -= size as i64;
            let is_last = !stream.open && size == stream.unsent.len();
            frame(&mut self.out, size, DATA, if is_last { END_STREAM } else { 0 }, id);
            self.out.extend_from_slice(&stream.unsent.split_to(size));
        }
    }

    /// Starts queued calls, up to the server's limit of concurrent streams.
    fn start_queued(&mut self) {
        while self.streams.len() < self.peer.streams_max {
            let Some(call) = self.queued_calls.pop_front() else { return };
            self.start_stream(call.token, call.method, &call.message, true, call.lengths_only);
        }
    }

    /// Reads up to the length of `buffer` from the socket, and adds the events to `events`.
    pub(super) fn receive(&mut self, buffer: &mut [u8], events: &mut Events) {
        let read = match self.socket.read(buffer) {
            Ok(0) => return self.close("the server closed the connection", events),
            Ok(read) => read,
            Err(error) if is_transient(&error) => return,
            Err(error) => return self.close(&error.to_string(), events),
        };
        let at = Instant::now();
        let result = if self.incomplete_frame.is_empty() {
            let used = self.handle_frames(&buffer[..read], at, events);
            used.inspect(|used| self.incomplete_frame.extend_from_slice(&buffer[*used..read]))
                .map(|_| ())
        } else {
            let mut joined = std::mem::take(&mut self.incomplete_frame);
            joined.extend_from_slice(&buffer[..read]);
            let used = self.handle_frames(&joined, at, events);
            used.map(|used| {
                joined.drain(..used);
                self.incomplete_frame = joined;
            })
        };
        if let Err(ProtocolError(text)) = result {
            self.close(&format!("the server has sent {text}"), events);
        }
    }

    /// Processes all complete frames, and returns the number of processed bytes.
    fn handle_frames(
        &mut self,
        bytes: &[u8],
        at: Instant,
        events: &mut Events,
    ) -> Result<usize, ProtocolError> {
        let mut used = 0;
        while let Some(head) = bytes.get(used..used + FRAME_HEAD) {
            let length = u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize;
            let id = u32::from_be_bytes([head[5] & 0x7f, head[6], head[7], head[8]]);
            let from = used + FRAME_HEAD;
            let Some(payload) = bytes.get(from..from + length) else { break };
            self.handle_frame(head[3], head[4], id, payload, at, events)?;
            used = from + length;
        }
        Ok(used)
    }

    fn handle_frame(
        &mut self,
        kind: u8,
        flags: u8,
        id: u32,
        payload: &[u8],
        at: Instant,
        events: &mut Events,
    ) -> Result<(), ProtocolError> {
        match kind {
            DATA => self.handle_data(flags, id, payload, at, events)?,
            HEADERS => {
                let mut payload = remove_padding(flags, payload)?;
                if flags & PRIORITY != 0 {
                    // Skip the stream dependency (4 bytes) and the weight (1 byte).
                    payload = payload.get(5..).ok_or(ProtocolError("a frame that is too short"))?;
                }
                if flags & END_HEADERS == 0 {
                    self.incomplete_block = Some((id, flags, payload.to_vec()));
                } else {
                    self.handle_header_block(flags, id, payload, at, events)?;
                }
            }
            CONTINUATION => {
                let (first_id, first_flags, mut block) = (self.incomplete_block.take())
                    .ok_or(ProtocolError("a CONTINUATION frame without a HEADERS frame"))?;
                block.extend_from_slice(payload);
                if first_id != id {
                    return Err(ProtocolError("a CONTINUATION frame of another stream"));
                } else if flags & END_HEADERS == 0 {
                    self.incomplete_block = Some((id, first_flags, block));
                } else {
                    self.handle_header_block(first_flags, id, &block, at, events)?;
                }
            }
            RST_STREAM => {
                let code = read_u32(payload)?;
                if let Some(stream) = self.streams.remove(&id) {
                    let failure = reset_error(code);
                    events.push(stream.token, at, EventKind::Ended(Err(failure)));
                    self.start_queued();
                }
            }
            SETTINGS if flags & ACK == 0 => self.handle_settings(payload)?,
            PING if flags & ACK == 0 => {
                self.frame_header(payload.len(), PING, ACK, 0);
                self.out.extend_from_slice(payload);
            }
            GOAWAY => {
                // The server ignores the streams with higher ids, but still completes the others.
                let last_stream = read_u32(payload)? & 0x7fff_ffff;
                let text = "the server has sent GOAWAY";
                self.lost = Some(Failure::new(Code::Unavailable, text));
                self.end_streams(events, |id| id > last_stream);
            }
            WINDOW_UPDATE => {
                let increment = i64::from(read_u32(payload)?);
                if id == 0 {
                    self.peer.window += increment;
                } else if let Some(stream) = self.streams.get_mut(&id) {
                    stream.window += increment;
                    self.blocked_streams.push_front(id);
                }
                self.send_blocked();
            }
            PUSH_PROMISE => {
                return Err(ProtocolError("a pushed response, although push is disabled"));
            }
            // PRIORITY, acknowledgements and unknown frames.
            _ => {}
        }
        Ok(())
    }

    fn handle_data(
        &mut self,
        flags: u8,
        id: u32,
        payload: &[u8],
        at: Instant,
        events: &mut Events,
    ) -> Result<(), ProtocolError> {
        let size = u32::try_from(payload.len()).expect("a frame length has 24 bits");
        self.unacknowledged += size;
        if self.unacknowledged >= CONNECTION_RECEIVE_WINDOW / 2 {
            let unacknowledged = std::mem::take(&mut self.unacknowledged);
            self.send_window_update(0, unacknowledged);
        }
        let data = remove_padding(flags, payload)?;
        let Some(stream) = self.streams.get_mut(&id) else { return Ok(()) };
        stream.handle_data(data, at, events); // Adds an event for each complete message.
        if flags & END_STREAM != 0 {
            // A gRPC response must end with trailers, not with a DATA frame.
            let text = "server closed the stream without sending trailers";
            let stream = self.streams.remove(&id).expect("the stream exists");
            let failure = Failure::new(Code::Internal, text);
            events.push(stream.token, at, EventKind::Ended(Err(failure)));
            self.start_queued();
            return Ok(());
        }
        stream.unacknowledged += size;
        if stream.unacknowledged >= STREAM_RECEIVE_WINDOW / 2 {
            let unacknowledged = std::mem::take(&mut stream.unacknowledged);
            self.send_window_update(id, unacknowledged);
        }
        Ok(())
    }

    fn handle_header_block(
        &mut self,
        flags: u8,
        id: u32,
        block: &[u8],
        at: Instant,
        events: &mut Events,
    ) -> Result<(), ProtocolError> {
        let headers = self.decoder.block(block).map_err(|malformed| ProtocolError(malformed.0))?;
        let Some(stream) = self.streams.get_mut(&id) else { return Ok(()) };
        stream.handle_headers(&headers); // Stores an error status, which `outcome` returns below.
        if flags & END_STREAM != 0 {
            let mut stream = self.streams.remove(&id).expect("the stream exists");
            if stream.open {
                // The server has ended the call before the client, and ignores further messages.
                stream.open = false;
                self.frame_header(4, RST_STREAM, 0, id);
                self.out.extend(NO_ERROR.to_be_bytes());
            }
            events.push(stream.token, at, EventKind::Ended(stream.outcome()));
            self.start_queued();
        }
        Ok(())
    }

    fn handle_settings(&mut self, payload: &[u8]) -> Result<(), ProtocolError> {
        // Each setting has an identifier of 2 bytes and a value of 4 bytes.
        for setting in payload.chunks_exact(6) {
            let value = read_u32(&setting[2..])?;
            match u16::from_be_bytes([setting[0], setting[1]]) {
                HEADER_TABLE_SIZE => self.encoder.set_table_size(value),
                MAX_CONCURRENT_STREAMS => self.peer.streams_max = value as usize,
                INITIAL_WINDOW_SIZE => {
                    let change = i64::from(value) - self.peer.stream_window;
                    self.peer.stream_window += change;
                    for stream in self.streams.values_mut() {
                        stream.window += change;
                    }
                    self.blocked_streams = self.streams.keys().copied().collect();
                    self.blocked_streams.make_contiguous().sort_unstable();
                }
                MAX_FRAME_SIZE => self.peer.frame_max = DEFAULT_FRAME_MAX.max(value as usize),
                _ => {}
            }
        }
        self.frame_header(0, SETTINGS, ACK, 0);
        self.has_settings = true;
        self.send_blocked();
        self.start_queued();
        Ok(())
    }

    /// Marks the connection as closed, and ends all its calls with an error.
    pub(super) fn close(&mut self, error: &str, events: &mut Events) {
        self.closed = true;
        self.lost.get_or_insert_with(|| Failure::new(Code::Unavailable, error));
        self.end_streams(events, |_| true);
    }

    /// Ends the streams whose id `is_affected` accepts, and all queued calls, with the error in `lost`.
    fn end_streams(&mut self, events: &mut Events, is_affected: impl Fn(u32) -> bool) {
        let at = Instant::now();
        let failure = self.lost.clone().expect("the error is set");
        let mut ended: Vec<u32> =
            self.streams.keys().copied().filter(|id| is_affected(*id)).collect();
        ended.sort_unstable();
        for id in ended {
            let stream = self.streams.remove(&id).expect("the stream exists");
            events.push(stream.token, at, EventKind::Ended(Err(failure.clone())));
        }
        for call in self.queued_calls.drain(..) {
            events.push(call.token, at, EventKind::Ended(Err(failure.clone())));
        }
    }

    /// Writes `out` to the socket. Fails with `WouldBlock` if the socket buffer is full.
    pub(super) fn flush(&mut self) -> io::Result<()> {
        while self.sent < self.out.len() {
            self.sent += self.socket.write(&self.out[self.sent..])?;
        }
        self.out.clear();
        self.sent = 0;
        self.socket.flush()
    }

    fn send_window_update(&mut self, id: u32, bytes: u32) {
        self.frame_header(4, WINDOW_UPDATE, 0, id);
        self.out.extend(bytes.to_be_bytes());
    }

    /// Appends a frame header to `out`, and returns its position. The caller then appends `length` bytes of payload.
    /// `id` is the stream, or 0 for the connection.
    fn frame_header(&mut self, length: usize, kind: u8, flags: u8, id: u32) -> usize {
        frame(&mut self.out, length, kind, flags, id)
    }

    /// Sets the length of the last frame, whose header starts at `position` in `out`.
    fn patch_length(&mut self, position: usize) {
        let length = u32::try_from(self.out.len() - position - FRAME_HEAD)
            .expect("a frame length has 24 bits");
        self.out[position..position + 3].copy_from_slice(&length.to_be_bytes()[1..]);
    }
}

/// A protocol error of the server. The text completes the sentence "the server has sent ...".
struct ProtocolError(&'static str);

/// Writes the header of a frame, and returns its position.
fn frame(out: &mut Vec<u8>, length: usize, kind: u8, flags: u8, id: u32) -> usize {
    let position = out.len();
    let [_, a, b, c] = u32::try_from(length).expect("a frame length has 24 bits").to_be_bytes();
    let [d, e, f, g] = id.to_be_bytes();
    out.extend([a, b, c, kind, flags, d, e, f, g]);
    position
}

fn remove_padding(flags: u8, payload: &[u8]) -> Result<&[u8], ProtocolError> {
    if flags & PADDED == 0 {
        return Ok(payload);
    }
    let (padding, payload) =
        payload.split_first().ok_or(ProtocolError("a frame that is too short"))?;
    let end =
        payload.len().checked_sub((*padding).into()).ok_or(ProtocolError("too much padding"))?;
    Ok(&payload[..end])
}

/// Reads the first 4 bytes as an integer.
fn read_u32(bytes: &[u8]) -> Result<u32, ProtocolError> {
    let bytes = bytes.get(..4).ok_or(ProtocolError("a frame that is too short"))?;
    Ok(u32::from_be_bytes(bytes.try_into().expect("the slice has 4 bytes")))
}

/// Returns the gRPC error for a reset stream, as in Go's library.
fn reset_error(code: u32) -> Failure {
    let grpc_code = match code {
        REFUSED_STREAM => Code::Unavailable,
        CANCEL => Code::Cancelled,
        ENHANCE_YOUR_CALM => Code::ResourceExhausted,
        _ => Code::Internal,
    };
    Failure::new(grpc_code, format!("stream terminated by RST_STREAM with error code: {code}"))
}

pub(super) fn is_transient(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted)
}

#[cfg(test)]
mod tests;
