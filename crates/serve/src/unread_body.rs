//! Drains (receives and discards) the unread rest of an HTTP/1 request before its response is sent.
//!
//! Otherwise, hyper closes the connection after the response. A client that is still sending then
//! receives a reset, often before it has read the response. Go's web server also receives the rest
//! first. For HTTP/2, `http2/src/connection/closing.rs` prevents such resets.

use crate::body::Response;
use bytes::Bytes;
use http::{HeaderValue, Request, header};
use http_body_util::BodyExt as _;
use hyper::body::{Body, Frame, Incoming};
use parking_lot::Mutex;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::time::timeout;

limits::limit! {
    /// Number of bytes of an unread HTTP/1 request body that the server receives and discards before it gives up and
    /// sends the response.
    const UNREAD_BODY_BYTES_MAX: usize = 64 << 20, random_min 1;

    /// Maximum time for which the server waits for more data of an incomplete HTTP/1 request before it sends the
    /// response.
    const UNREAD_BODY_SILENCE_MAX: Duration = Duration::from_secs(3), random_min Duration::from_millis(1);

    /// Maximum total time to receive the unread rest of an HTTP/1 request.
    const UNREAD_BODY_TIMEOUT: Duration = Duration::from_secs(60), random_min Duration::from_millis(1);
}

/// The body of a request. If it is dropped before its end, the rest moves to its [`UnreadBody`].
pub(crate) struct RequestBody {
    /// `None` only during `drop`.
    incoming: Option<Incoming>,
    /// The body was polled at least once. Then hyper has sent "100 Continue", if the client expects it.
    was_polled: bool,
    unread_body: UnreadBody,
}

/// A shared slot for the unread rest of a body. It is empty until the `RequestBody` is dropped before its end.
#[derive(Clone, Default)]
pub(crate) struct UnreadBody(Arc<Mutex<Option<DroppedBody>>>);

/// The content of an `UnreadBody`: the fields of the dropped `RequestBody`.
struct DroppedBody {
    incoming: Incoming,
    was_polled: bool,
}

impl UnreadBody {
    /// Wraps the body of a request, so that the returned [`UnreadBody`] keeps its unread rest when
    /// the body is dropped.
    pub(crate) fn track(request: Request<Incoming>) -> (Request<RequestBody>, Self) {
        let unread_body = Self::default();
        let request = request.map(|incoming| RequestBody {
            incoming: Some(incoming),
            was_polled: false,
            unread_body: unread_body.clone(),
        });
        (request, unread_body)
    }

    /// Drains the request: receives and discards its rest, within the `UNREAD_BODY_*` limits. `expects_continue` is
    /// true if the client waits for "100 Continue" before it sends the body. If that client is still waiting, this
    /// function receives nothing, and adds `Connection: close` to `response`.
    pub(crate) async fn receive(&self, expects_continue: bool, response: &mut Response) {
        let remaining = self.0.lock().take();
        let Some(DroppedBody { mut incoming, was_polled }) = remaining else { return };
        if expects_continue && !was_polled {
            // The client has not received "100 Continue", so it may or may not send its body after this response. The
            // server could not tell where the next request starts, and must close the connection.
            response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
            return;
        }
        let drain = async {
            let mut dropped_bytes = 0;
            while dropped_bytes < UNREAD_BODY_BYTES_MAX.get()
                && let Ok(Some(Ok(frame))) =
                    timeout(UNREAD_BODY_SILENCE_MAX.get(), incoming.frame()).await
            {
                dropped_bytes += frame.data_ref().map_or(0, Bytes::len);
            }
        };
        // The response is sent in any case, even if the client is too slow to send the rest of its request.
        let _ = timeout(UNREAD_BODY_TIMEOUT.get(), drain).await;
    }
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        self.was_polled = true;
        let incoming = self.incoming.as_mut().expect("only `drop` removes it");
        Pin::new(incoming).poll_frame(context)
    }
}

impl Drop for RequestBody {
    fn drop(&mut self) {
        if let Some(incoming) = self.incoming.take().filter(|incoming| !incoming.is_end_stream()) {
            let remaining = DroppedBody { incoming, was_polled: self.was_polled };
            *self.unread_body.0.lock() = Some(remaining);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::body::whole;
    use hyper::server::conn::http1;
    use hyper::service::service_fn;
    use hyper_util::rt::TokioIo;
    use std::convert::Infallible;
    use std::future::pending;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, duplex, split};
    use tokio::time::{Instant, sleep};

    /// Sends the head of a request with a body of 1000 bytes, to a service that responds without reading the body. Each
    /// element of `chunks` is a pause in milliseconds, and the number of bytes to send after the pause. Returns the
    /// milliseconds until the response arrives.
    async fn response_delay_ms(chunks: &[(u64, usize)]) -> u128 {
        let service = service_fn(|request| async {
            let (request, unread_body) = UnreadBody::track(request);
            drop(request);
            let mut response = Response::new(whole("early"));
            unread_body.receive(false, &mut response).await;
            Ok::<_, Infallible>(response)
        });
        let (client, server) = duplex(1 << 16);
        let (mut reader, mut writer) = split(client);
        let mut builder = http1::Builder::new();
        builder.header_read_timeout(None::<Duration>);
        tokio::spawn(builder.serve_connection(TokioIo::new(server), service));
        let sending = async {
            let head = b"POST / HTTP/1.1\r\nhost: x\r\ncontent-length: 1000\r\n\r\n";
            writer.write_all(head).await.expect("the pipe has space");
            for (pause_ms, len) in chunks {
                sleep(Duration::from_millis(*pause_ms)).await;
                writer.write_all(&vec![b'x'; *len]).await.expect("the pipe has space");
            }
            pending::<()>().await;
        };
        let (start, mut status) = (Instant::now(), [0; 12]);
        tokio::select! {
            () = sending => {}
            read = reader.read_exact(&mut status) => drop(read.expect("a response")),
        }
        assert_eq!(&status, b"HTTP/1.1 200");
        start.elapsed().as_millis()
    }

    /// A client that waits for "100 Continue" may send no body if it receives the final response instead. So the server
    /// must not wait for the body.
    #[tokio::test(start_paused = true)]
    async fn a_response_before_100_continue_closes_the_connection_at_once() {
        let service = service_fn(|request| async {
            let (request, unread_body) = UnreadBody::track(request);
            drop(request);
            let mut response = Response::new(whole("early"));
            unread_body.receive(true, &mut response).await;
            Ok::<_, Infallible>(response)
        });
        let (mut client, server) = duplex(1 << 16);
        tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(server), service));
        let head =
            b"POST / HTTP/1.1\r\nhost: x\r\nexpect: 100-continue\r\ncontent-length: 9\r\n\r\n";
        client.write_all(head).await.expect("the pipe has space");
        let (start, mut response) = (Instant::now(), String::new());
        client.read_to_string(&mut response).await.expect("the server closes the connection");
        assert!(response.contains("connection: close"), "{response}");
        assert!(response.ends_with("early"), "{response}");
        assert_eq!(start.elapsed(), Duration::ZERO);
    }

    /// The service has read a part of the body, so the client has received "100 Continue", and sends the rest. The
    /// connection can stay open.
    #[tokio::test(start_paused = true)]
    async fn a_response_after_100_continue_keeps_the_connection_open() {
        let service = service_fn(|request| async {
            let (mut request, unread_body) = UnreadBody::track(request);
            request
                .body_mut()
                .frame()
                .await
                .expect("the body has a frame")
                .expect("the body is readable");
            drop(request);
            let mut response = Response::new(whole("early"));
            unread_body.receive(true, &mut response).await;
            Ok::<_, Infallible>(response)
        });
        let (mut client, server) = duplex(1 << 16);
        tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(server), service));
        let head =
            b"POST / HTTP/1.1\r\nhost: x\r\nexpect: 100-continue\r\ncontent-length: 9\r\n\r\n";
        client.write_all(head).await.expect("the pipe has space");
        let mut interim_response = [0; b"HTTP/1.1 100 Continue\r\n\r\n".len()];
        client.read_exact(&mut interim_response).await.expect("the server reads the body");
        client.write_all(b"part").await.expect("the pipe has space");
        sleep(Duration::from_millis(100)).await;
        client.write_all(b" rest").await.expect("the pipe has space");
        let mut response = Vec::new();
        while !response.ends_with(b"early") {
            assert_ne!(client.read_buf(&mut response).await.expect("a response"), 0);
        }
        let response = String::from_utf8_lossy(&response);
        assert!(!response.contains("connection: close"), "{response}");
    }

    #[tokio::test(start_paused = true)]
    async fn the_response_waits_for_a_client_that_still_sends() {
        let _limit = UNREAD_BODY_SILENCE_MAX.set(Duration::from_millis(700));
        assert_eq!(response_delay_ms(&[]).await, 700);
        assert_eq!(
            response_delay_ms(&[(600, 1), (650, 1)]).await,
            1950,
            "600 + 650 + 700 of silence"
        );
        assert_eq!(
            response_delay_ms(&[(100, 999), (100, 1)]).await,
            200,
            "the request is complete"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn draining_an_unread_body_stops_at_the_timeout() {
        let _limit = UNREAD_BODY_TIMEOUT.set(Duration::from_millis(2100));
        assert_eq!(response_delay_ms(&[(500, 1); 10]).await, 2100);
    }

    #[tokio::test(start_paused = true)]
    async fn draining_an_unread_body_stops_at_the_byte_limit() {
        let _limit = UNREAD_BODY_BYTES_MAX.set(10);
        assert_eq!(response_delay_ms(&[(100, 4), (100, 6)]).await, 200);
        assert_eq!(response_delay_ms(&[(100, 4), (100, 5), (100, 1)]).await, 300);
    }
}
