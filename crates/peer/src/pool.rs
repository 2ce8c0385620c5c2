//! Short requests to one peer, on connections that are reused.
//!
//! Streams and snapshots have dedicated connections instead (`connection.rs`). Invariant: an idle connection has no
//! request in progress and no unread response.

use crate::connection::{AbortOnDrop, dial};
use crate::settings::Settings;
use crate::url::PeerUrl;
use bytes::Bytes;
use go::error_text;
use http_body_util::{BodyExt, Full, Limited};
use hyper::client::conn::http1::SendRequest;
use hyper::header::HOST;
use hyper::{Request, Response};
use net::{Boxed, boxed};
use parking_lot::Mutex;

/// Maximum number of idle connections to one member that are kept for further requests. More requests than this
/// seldom run at the same time.
const IDLE_PEER_CONNECTIONS_MAX: usize = 8;

limits::limit! {
    /// Maximum size in bytes of a response body, for two kinds of requests: POST requests with a raft message, and
    /// health probes. Such a body is only a short text.
    const POST_REPLY_BYTES_MAX: usize = 1024, random_min 128;
}

/// The idle connections to one peer.
#[derive(Default)]
pub(crate) struct Pool {
    idle: Mutex<Vec<Connection>>,
}

struct Connection {
    url: PeerUrl,
    sender: SendRequest<Full<Bytes>>,
    /// The task that reads and writes the socket. Dropping it closes the connection.
    driver: AbortOnDrop,
}

impl Pool {
    /// Sends a request to `url`, and reads the complete response. A body of more than `POST_REPLY_BYTES_MAX` bytes is
    /// an error. Errors are texts for the log.
    pub(crate) fn request<'a>(
        &'a self,
        settings: &'a Settings,
        url: &'a PeerUrl,
        request: Request<Full<Bytes>>,
    ) -> Boxed<'a, Result<Response<Bytes>, String>> {
        self.request_with_limit(settings, url, request, POST_REPLY_BYTES_MAX.get())
    }

    /// Same as [`Self::request`], for a response of up to `bytes_max` bytes.
    pub(crate) fn request_with_limit<'a>(
        &'a self,
        settings: &'a Settings,
        url: &'a PeerUrl,
        request: Request<Full<Bytes>>,
        bytes_max: usize,
    ) -> Boxed<'a, Result<Response<Bytes>, String>> {
        boxed(self.exchange(settings, url, request, bytes_max))
    }

    async fn exchange(
        &self,
        settings: &Settings,
        url: &PeerUrl,
        mut request: Request<Full<Bytes>>,
        bytes_max: usize,
    ) -> Result<Response<Bytes>, String> {
        request.headers_mut().insert(HOST, url.host_header());
        // The peer may have closed an idle connection. If no byte of the request was sent, hyper returns the request
        // with the error, and it is safe to send it on another connection.
        while let Some(mut connection) = self.take_idle(url) {
            match connection.sender.try_send_request(request).await {
                Ok(response) => return self.read_response(connection, response, bytes_max).await,
                Err(mut error) => match error.take_message() {
                    Some(unsent) => request = unsent,
                    None => return Err(error_text(&error.into_error())),
                },
            }
        }
        let dialled = dial(settings, url, <_>::default()).await;
        let (mut sender, driver) = dialled.map_err(|error| error_text(&error))?;
        let response = sender.send_request(request).await.map_err(|error| error_text(&error))?;
        self.read_response(Connection { url: url.clone(), sender, driver }, response, bytes_max)
            .await
    }

    /// Reads the body of `response`, and then keeps the connection for reuse if it is still open and the pool has
    /// space.
    async fn read_response(
        &self,
        mut connection: Connection,
        response: Response<hyper::body::Incoming>,
        bytes_max: usize,
    ) -> Result<Response<Bytes>, String> {
        let (head, body) = response.into_parts();
        let body = Limited::new(body, bytes_max).collect().await;
        let body = body.map_err(|error| error_text(&*error))?.to_bytes();
        if connection.sender.ready().await.is_ok() {
            let mut idle = self.idle.lock();
            if idle.len() < IDLE_PEER_CONNECTIONS_MAX {
                idle.push(connection);
            }
        }
        Ok(Response::from_parts(head, body))
    }

    /// Removes and returns an idle connection to `url`. Closes idle connections to other URLs, because this member uses
    /// one URL of a peer until it fails.
    fn take_idle(&self, url: &PeerUrl) -> Option<Connection> {
        let mut idle = self.idle.lock();
        idle.retain(|kept| {
            kept.url == *url && !kept.sender.is_closed() && !kept.driver.is_finished()
        });
        idle.pop()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{member, server};
    use net::Dialer;
    use std::sync::Arc;
    use std::sync::atomic::Ordering;
    use std::time::Duration;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream};

    #[tokio::test]
    async fn a_reply_that_is_too_long_is_an_error() {
        let _limit = POST_REPLY_BYTES_MAX.set(10);
        for (body, is_accepted) in [("ten bytes.", true), ("11 bytes...", false)] {
            let (url, _) = server(200, body).await;
            let request = Request::get("/").body(Full::default()).unwrap();
            assert_eq!(
                member().pool.request(&member().settings, &url, request).await.is_ok(),
                is_accepted,
                "{body}"
            );
        }
    }

    #[tokio::test]
    async fn a_request_can_permit_a_longer_response() {
        let _limit = POST_REPLY_BYTES_MAX.set(5);
        let ((url, _), member) = (server(200, "ten bytes.").await, member());
        for (bytes_max, is_accepted) in [(10, true), (9, false)] {
            let request = Request::get("/").body(Full::default()).unwrap();
            let response =
                member.pool.request_with_limit(&member.settings, &url, request, bytes_max).await;
            assert_eq!(response.is_ok(), is_accepted, "{bytes_max} bytes: {response:?}");
        }
    }

    #[tokio::test]
    async fn a_connection_is_reused_only_for_its_url() {
        let (first, first_connections) = server(200, "first").await;
        let (second, second_connections) = server(200, "second").await;
        let (member, mut bodies) = (member(), Vec::new());
        for url in [&first, &first, &second, &second, &first] {
            let request = Request::get("/").body(Full::default()).unwrap();
            let response = member.pool.request(&member.settings, url, request).await.unwrap();
            bodies.push(response.into_body());
        }
        assert_eq!(bodies, ["first", "first", "second", "second", "first"]);
        // A change of the URL closes the idle connection, so the last request opens a second one to the first server.
        assert_eq!(
            [first_connections, second_connections].map(|count| count.load(Ordering::SeqCst)),
            [2, 1]
        );
    }

    #[tokio::test]
    async fn sequential_requests_reuse_one_connection() {
        let ((url, connections), member) = (server(200, "").await, member());
        for _ in 0..3 {
            let request = Request::get("/").body(Full::default()).unwrap();
            member.pool.request(&member.settings, &url, request).await.unwrap();
        }
        assert_eq!(connections.load(Ordering::SeqCst), 1);
    }

    #[tokio::test]
    async fn a_request_is_repeated_if_the_peer_closed_the_idle_connection() {
        let peer_ends = Arc::<Mutex<Vec<DuplexStream>>>::default();
        let opened = Arc::clone(&peer_ends);
        let dialer = Dialer::in_process(move || {
            let (stream, mut peer_end) = tokio::io::duplex(1024);
            let opened = Arc::clone(&opened);
            tokio::spawn(async move {
                let mut request = Vec::new();
                while !request.ends_with(b"\r\n\r\n") {
                    assert_ne!(peer_end.read_buf(&mut request).await.unwrap(), 0);
                }
                let response = b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n";
                peer_end.write_all(response).await.unwrap();
                opened.lock().push(peer_end);
            });
            stream
        });
        let settings = Settings { dialer, ..Settings::plain(Duration::from_secs(1)) };
        let (pool, url) = (Pool::default(), PeerUrl::parse("http://peer:1").unwrap());
        for _ in 0..2 {
            let request = Request::get("/").body(Full::default()).unwrap();
            assert_eq!(pool.request(&settings, &url, request).await.unwrap().status(), 200);
            assert_eq!(pool.idle.lock().len(), 1);
            // Close the peer's end. The pool has not noticed the closure yet when it sends the next request.
            assert_eq!(peer_ends.lock().drain(..).count(), 1);
        }
    }
}
