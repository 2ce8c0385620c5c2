//! The gateway over a WebSocket: received messages are the body of a request, and each line of the response is sent as
//! a message. Browsers cannot set `Authorization` for a WebSocket, so they send the token in a cookie or in
//! `Sec-WebSocket-Protocol`. Compat: other clients must do the same, because the header `Authorization` of the upgrade
//! request is ignored.
//!
//! Source: `github.com/tmc/grpc-websocket-proxy`.

use super::call_method;
use super::counted_socket::CountedSocket;
use super::request::json_max;
use crate::body::{Body, Response, in_parts};
use crate::call::caller::Caller;
use crate::grpc_service::GrpcService;
use aws_lc_rs::digest;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::{Bytes, BytesMut};
use futures_util::{SinkExt as _, Stream, StreamExt as _};
use http::{HeaderMap, HeaderValue, Request, StatusCode, header};
use http_body_util::BodyExt as _;
use hyper_util::rt::TokioIo;
use net::boxed;
use std::convert::Infallible;
use tokio::io::AsyncWriteExt as _;
use tokio::sync::mpsc;
use tokio_websockets::{Config, Limits, Message, ServerBuilder, WebSocketStream};

limits::limit! {
    /// Maximum number of received messages of a WebSocket that wait for the call to read them. If a further message
    /// arrives, the server stops reading from the socket until the queue has space.
    const WEB_SOCKET_MESSAGES_MAX: usize = 2, random_min 1;
}

/// The time in which a client can read why its message was refused.
const REFUSAL_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(2);

/// The first byte of a closing frame, and its code "try again later" (RFC 6455, sections 5.5.1 and 11.7).
const CLOSE_FRAME: u8 = 0x88;
const TRY_AGAIN_LATER: u16 = 1013;

/// The name of the cookie with a token.
const COOKIE: &str = "token";

/// Returns true if a request upgrades its connection to a WebSocket.
pub(super) fn is_upgrade_request(request: &Request<Body>) -> bool {
    let has = |name, word: &str| {
        let values = request.headers().get_all(name).into_iter();
        let mut words =
            values.filter_map(|value| value.to_str().ok()).flat_map(|text| text.split(','));
        words.any(|found| found.trim().eq_ignore_ascii_case(word))
    };
    has(header::CONNECTION, "upgrade") && has(header::UPGRADE, "websocket")
}

/// Accepts the upgrade, and starts a task for the WebSocket.
pub(super) fn accept_upgrade(
    grpc: GrpcService,
    caller: Caller,
    path: String,
    mut request: Request<Body>,
) -> Response {
    let Some(key) = request.headers().get(header::SEC_WEBSOCKET_KEY).cloned() else {
        let text = "websocket: not a websocket handshake: 'Sec-WebSocket-Key' header must be Base64 \
                    encoded value of 16-byte in length";
        return super::error(StatusCode::BAD_REQUEST, text);
    };
    // A message is sent as a whole. A response in parts would release its share of the memory budget before that.
    let caller = Caller { accepts_parts: false, ..caller };
    let upgraded = hyper::upgrade::on(&mut request);
    let mut head = Request::new(());
    if let Some(token) = token(request.headers()) {
        head.headers_mut().insert(header::AUTHORIZATION, token);
    }
    tokio::spawn(boxed(async move {
        match upgraded.await {
            Ok(stream) => {
                let payload_max =
                    Some(json_max(grpc.resources.server().config().requests.max_request_bytes));
                let memory = grpc.resources.budget().for_request(&caller.connection);
                // Compat: each line of the response is sent as one frame of any length.
                let socket = ServerBuilder::new()
                    .config(Config::default().frame_size(usize::MAX))
                    .limits(Limits::default().max_payload_len(payload_max))
                    .serve(CountedSocket::new(TokioIo::new(stream), memory));
                serve(&grpc, &caller, &path, head, socket).await;
            }
            Err(error) => {
                tracing::debug!(
                    error = go::error_text(&error),
                    "a client did not complete its WebSocket upgrade"
                )
            }
        }
    }));
    let mut response = Response::new(Body::empty());
    *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
    let headers = response.headers_mut();
    headers.insert(header::UPGRADE, HeaderValue::from_static("websocket"));
    headers.insert(header::CONNECTION, HeaderValue::from_static("Upgrade"));
    let accept = accept_key(key.as_bytes()).parse().expect("base64 is valid in a header");
    headers.insert(header::SEC_WEBSOCKET_ACCEPT, accept);
    if protocol(request.headers()).is_some_and(|protocol| protocol.starts_with("Bearer")) {
        headers.insert(header::SEC_WEBSOCKET_PROTOCOL, HeaderValue::from_static("Bearer"));
    }
    response
}

/// Returns the value of `sec-websocket-accept` for a key (RFC 6455, section 4.2.2).
fn accept_key(key: &[u8]) -> String {
    let mut hash = digest::Context::new(&digest::SHA1_FOR_LEGACY_USE_ONLY);
    hash.update(key);
    hash.update(b"258EAFA5-E914-47DA-95CA-C5AB0DC85B11");
    BASE64_STANDARD.encode(hash.finish())
}

/// Returns the value of `Sec-WebSocket-Protocol`.
fn protocol(headers: &HeaderMap) -> Option<&str> {
    headers.get(header::SEC_WEBSOCKET_PROTOCOL).and_then(|value| value.to_str().ok())
}

/// Returns the value `Bearer TOKEN` for the header `Authorization`. The token comes from the cookie, or else from the
/// header `Sec-WebSocket-Protocol: Bearer, TOKEN`.
pub(super) fn token(headers: &HeaderMap) -> Option<HeaderValue> {
    let cookies = headers.get_all(header::COOKIE).into_iter();
    let mut cookies =
        cookies.filter_map(|value| value.to_str().ok()).flat_map(|all| all.split(';'));
    let cookie = cookies.find_map(|cookie| {
        let (name, value) = cookie.trim().split_once('=')?;
        (name == COOKIE).then_some(value)
    });
    let protocol_token = protocol(headers)
        .and_then(|protocol| protocol.split_once("Bearer,"))
        .map(|(_, token)| token.trim());
    format!("Bearer {}", cookie.or(protocol_token)?).parse().ok()
}

/// Runs the single gRPC call of a WebSocket, until the call ends or the client disconnects. Also returns when
/// `must_close` completes: the client reads nothing, and other responses wait for memory (`budget.rs`).
///
/// `head` is a request without a body. Its only header is `Authorization`, if the client has sent a token.
async fn serve<S>(
    grpc: &GrpcService,
    caller: &Caller,
    path: &str,
    head: Request<()>,
    socket: WebSocketStream<CountedSocket<S>>,
) where
    S: tokio::io::AsyncRead + tokio::io::AsyncWrite + Unpin + Send + 'static,
{
    let unfinished = socket.get_ref().unfinished();
    let (mut out, mut incoming) = socket.split();
    let mut has_failed = false;
    let messages = incoming.by_ref().inspect(|message| match message {
        Ok(message) => unfinished.finished(message),
        Err(_) => has_failed = true,
    });
    let (body, read_messages) = message_body(messages);
    let mut request = head.map(|()| body);
    *request.method_mut() = http::Method::POST;
    let respond = async {
        let mut body = call_method(grpc, caller, path, request).await.into_body();
        let mut lines = LineBuffer::default();
        while let Some(Ok(frame)) = body.frame().await {
            // Trailers are ignored.
            lines.data.extend_from_slice(&frame.into_data().unwrap_or_default());
            while let Some(line) = lines.next() {
                send(&mut out, &line).await?;
            }
        }
        if !lines.data.is_empty() {
            send(&mut out, &lines.data).await?;
        }
        out.close().await
    };
    // The first branch that completes ends the call. `read_messages` completes when the client disconnects, but cannot
    // detect that while it waits for space in the queue.
    tokio::select! {
        () = read_messages => {}
        // An error means that the client has disconnected.
        _ = respond => {}
        () = caller.connection.must_close() => {}
    }
    if has_failed && let Ok(socket) = incoming.reunite(out) {
        // An error means that the client has disconnected, or is too slow.
        drop(tokio::time::timeout(REFUSAL_TIMEOUT, refuse(socket)).await);
    }
}

/// Sends the closing frame that the library has queued for an invalid message, which names the limit of a large one, or
/// a frame with the error of the memory budget. Then discards the rest of that message, because closing a socket with unread
/// data would also destroy the frame.
async fn refuse<S>(
    mut socket: WebSocketStream<CountedSocket<S>>,
) -> Result<u64, tokio_websockets::Error>
where
    S: tokio::io::AsyncRead + tokio::io::AsyncWrite + Unpin,
{
    socket.flush().await?;

    // The library sends nothing after a failed read.
    let frame = socket.get_ref().rejection().map(|error| close_frame(&error.message));
    if let Some(frame) = frame {
        socket.get_mut().write_all(&frame).await?;
        socket.get_mut().flush().await?;
    }
    Ok(tokio::io::copy(socket.get_mut(), &mut tokio::io::sink()).await?)
}

/// Encodes the frame that closes a WebSocket for lack of memory. `reason` is in ASCII.
fn close_frame(reason: &str) -> Vec<u8> {
    let mut payload = [&TRY_AGAIN_LATER.to_be_bytes()[..], reason.as_bytes()].concat();
    // The limit for a control frame.
    payload.truncate(125);
    let len = u8::try_from(payload.len()).expect("the payload was truncated");
    [&[CLOSE_FRAME, len][..], &payload[..]].concat()
}

/// Splits a response into lines. Only new data is searched for a line feed. The response to a unary call is one long
/// line, so a search from the start after each piece would take quadratic time.
#[derive(Default)]
struct LineBuffer {
    data: BytesMut,
    /// The number of bytes at the start of `data` that are known to contain no line feed.
    searched: usize,
}

impl LineBuffer {
    /// Removes and returns the next complete line, without its end.
    fn next(&mut self) -> Option<BytesMut> {
        let end = self.data[self.searched..].iter().position(|byte| *byte == b'\n');
        let Some(end) = end.map(|offset| self.searched + offset) else {
            self.searched = self.data.len();
            return None;
        };
        let mut line = self.data.split_to(end + 1);
        line.truncate(end);
        self.searched = 0;
        Some(line)
    }
}

/// Returns a request body with a line for each message of a WebSocket, and a future that reads the messages into that
/// body. The caller must poll the future. It completes when the client closes the WebSocket, or reading fails.
fn message_body<E>(
    mut incoming: impl Stream<Item = Result<Message, E>> + Unpin,
) -> (Body, impl Future<Output = ()>) {
    let (sender, receiver) = mpsc::channel::<Bytes>(WEB_SOCKET_MESSAGES_MAX.get());
    let body = futures_util::stream::unfold(receiver, |mut receiver| async move {
        Some((Ok::<_, Infallible>(receiver.recv().await?), receiver))
    });
    let read_messages = async move {
        while let Some(Ok(message)) = incoming.next().await {
            if message.is_close() {
                break;
            }
            if !message.is_text() && !message.is_binary() {
                continue;
            }
            let mut line = BytesMut::from(&message.as_payload()[..]);
            line.extend_from_slice(b"\n");
            // An error means that the call reads no more requests. It may still send responses, so this loop
            // continues until the client disconnects.
            let _ = sender.send(line.freeze()).await;
        }
    };
    (in_parts(Box::pin(body)), read_messages)
}

async fn send<S>(out: &mut S, line: &[u8]) -> Result<(), S::Error>
where
    S: futures_util::Sink<Message> + Unpin,
{
    out.send(Message::text(String::from_utf8_lossy(line).into_owned())).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::call::budget::{Budget, RequestMemory};
    use crate::testing::Member;
    use futures_util::{FutureExt as _, stream};
    use std::cell::Cell;
    use std::time::Duration;
    use testkit::Logs;
    use tokio::io::{AsyncReadExt as _, duplex};
    use tokio::time::timeout;
    use tracing::Level;

    #[tokio::test]
    async fn reading_from_the_socket_pauses_while_the_queue_is_full() {
        let _limit = WEB_SOCKET_MESSAGES_MAX.set(3);
        let received = Cell::new(0_u8);
        let messages = stream::repeat_with(|| {
            received.set(received.get() + 1);
            Ok::<_, Infallible>(Message::text(received.get().to_string()))
        });
        let (mut body, read_messages) = message_body(messages);
        let mut read_messages = Box::pin(read_messages);
        // In each round, the call takes `taken` more messages. `total` counts all messages that were read from the
        // socket: those taken so far, 3 in the queue, and 1 that waits for space.
        for (taken, total) in [(0, 4), (1, 5), (2, 7)] {
            for _ in 0..taken {
                body.frame().await.expect("a message").expect("the body is readable");
            }
            assert_eq!(read_messages.as_mut().now_or_never(), None);
            assert_eq!(received.get(), total, "one message waits for space");
        }
    }

    #[tokio::test]
    async fn pings_are_not_part_of_the_requests() {
        let messages = [Message::text("{}"), Message::ping("a"), Message::text("[]")];
        let (body, read_messages) = message_body(stream::iter(messages.map(Ok::<_, Infallible>)));
        let (body, ()) = tokio::join!(body.collect(), read_messages);
        assert_eq!(body.expect("the body is readable").to_bytes(), "{}\n[]\n");
    }

    #[test]
    fn a_web_socket_stays_open_until_the_client_closes_it() {
        let text = || Message::text("{}");
        let close = || Message::close(None, "");
        let check = |messages: Vec<Message>, keeps_body: bool, is_closed: bool| {
            let messages = stream::iter(messages.into_iter().map(Ok::<_, Infallible>));
            let (body, read_messages) = message_body(messages.chain(stream::pending()));
            let _body = Some(body).filter(|_| keeps_body);
            let ended = Box::pin(read_messages).now_or_never();
            assert_eq!(ended.is_some(), is_closed);
        };
        check(vec![text(), close()], true, true);
        check(vec![text(), Message::ping("a")], true, false);
        // The call has dropped the request body. It can still send responses, so only a close message ends the reading.
        check(vec![text(), text()], false, false);
        check(vec![text(), text(), close()], false, true);
    }

    #[test]
    fn lines_are_split_with_any_chunk_size() {
        let text = b"first\n\nthird\nrest";
        for len in 1..=text.len() {
            let (mut buffer, mut lines) = (LineBuffer::default(), Vec::new());
            for piece in text.chunks(len) {
                buffer.data.extend_from_slice(piece);
                lines.extend(std::iter::from_fn(|| buffer.next()));
            }
            assert_eq!(lines, [&b"first"[..], b"", b"third"], "in pieces of {len}");
            assert_eq!(buffer.data, b"rest"[..]);
        }
    }

    #[test]
    fn the_accept_header_matches_rfc_6455() {
        assert_eq!(accept_key(b"dGhlIHNhbXBsZSBub25jZQ=="), "s3pPLMBiTxaQ9kYGzzhZRbK+xOo=");
    }

    #[test]
    fn tokens_are_read_from_cookies_and_protocols() {
        let token = |name: header::HeaderName, value: &'static str| {
            let headers = HeaderMap::from_iter([(name, HeaderValue::from_static(value))]);
            token(&headers).and_then(|token| token.to_str().map(str::to_owned).ok())
        };
        let protocol = token(header::SEC_WEBSOCKET_PROTOCOL, "Bearer, a.1");
        assert_eq!(protocol.as_deref(), Some("Bearer a.1"));
        assert_eq!(token(header::SEC_WEBSOCKET_PROTOCOL, "chat"), None);
        let cookie = token(header::COOKIE, "theme=dark; token=b.2");
        assert_eq!(cookie.as_deref(), Some("Bearer b.2"));
    }

    #[tokio::test]
    async fn an_upgrade_needs_a_key_and_a_failed_upgrade_is_logged() {
        let (member, logs) = (Member::start().await, Logs::record("quorate_serve"));
        let accept = |headers: &[(header::HeaderName, &'static str)]| {
            let mut request = Request::new(Body::empty());
            request.headers_mut().extend(
                headers.iter().map(|(name, value)| (name.clone(), HeaderValue::from_static(value))),
            );
            accept_upgrade(member.grpc.clone(), Caller::default(), "/v3/watch".into(), request)
        };
        assert_eq!(accept(&[]).status(), StatusCode::BAD_REQUEST);
        let key = (header::SEC_WEBSOCKET_KEY, "dGhlIHNhbXBsZSBub25jZQ==");
        let response = accept(&[key, (header::SEC_WEBSOCKET_PROTOCOL, "Bearer, a.1")]);
        assert_eq!(response.status(), StatusCode::SWITCHING_PROTOCOLS);
        assert_eq!(response.headers()[header::SEC_WEBSOCKET_PROTOCOL], "Bearer");
        // The test's request has no real connection, so the spawned task logs that the upgrade has failed.
        tokio::task::yield_now().await;
        let lines = logs.take(Level::DEBUG);
        assert!(
            lines.iter().any(|line| line.starts_with("a client did not complete")),
            "{lines:?}"
        );
        member.server.stop().await;
    }

    #[tokio::test]
    async fn an_unfinished_message_closes_its_socket_if_the_backlog_is_full() {
        let (member, caller) = (Member::start().await, Caller::default());
        let budget = Budget::new(16 << 20, 0, <_>::default());
        let mut other_sockets = budget.for_request(&caller.connection);
        other_sockets.count(2 << 20).expect("the backlog is empty");
        let (mut client, server) = duplex(1 << 16);
        let socket = CountedSocket::new(server, budget.for_request(&caller.connection));
        let socket = ServerBuilder::new().serve(socket);

        // A text frame with a mask of zeros, without its last byte.
        let header = [&[0x81, 0xff][..], &2_000_001_u64.to_be_bytes()[..], &[0; 4][..]].concat();
        let send = async move {
            client.write_all(&header).await.expect("the server reads");
            // A busy machine can close the socket before all data is discarded.
            let _ = client.write_all(&vec![b' '; 2_000_000]).await;
            client.shutdown().await.expect("the pipe is open");
            let mut response = Vec::new();
            client.read_to_end(&mut response).await.expect("the server closes the socket");
            response
        };
        let call = serve(&member.grpc, &caller, "/v3/kv/put", Request::new(()), socket);
        let ((), response) = tokio::join!(call, send);

        assert_eq!(response, b"\x88\x1f\x03\xf5etcdserver: too many requests");
        assert_eq!(budget.backlog_bytes(), 2 << 20);
        member.server.stop().await;
    }

    #[tokio::test]
    async fn a_call_ends_if_writing_to_its_socket_fails() {
        let member = Member::start().await;
        // Reading from the socket waits forever, and writing to it fails.
        let ((_client_writer, reader), (client_reader, writer)) = (duplex(100), duplex(100));
        drop(client_reader);
        let socket = CountedSocket::new(tokio::io::join(reader, writer), RequestMemory::plenty());
        let socket = ServerBuilder::new().serve(socket);
        // The response is an error, because there is no such method.
        let caller = Caller::default();
        let call = serve(&member.grpc, &caller, "/v3/none", Request::new(()), socket);
        timeout(Duration::from_secs(20), call).await.expect("the call ends");
        member.server.stop().await;
    }
}
