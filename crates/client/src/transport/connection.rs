//! One HTTP/2 connection to a member, on which any number of calls run at the same time. `pool.rs` opens it.

use super::http2::{self, ActiveCalls, Windows};
use super::response::ResponseReader;
use super::{Call, Failure};
use crate::Error;
use api::Code;
use bytes::Bytes;
use futures_util::FutureExt as _;
use h2::client::SendRequest;
use http::uri::{Authority, PathAndQuery, Scheme};
use http::{HeaderMap, Method, Request, Uri, Version};
use net::{Address, Stream};
use std::future::poll_fn;
use std::io;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

limits::limit! {
    /// HTTP/2 window of a response: the bytes that a server may send before the client has read them. With a smaller
    /// window, large responses would wait for round trips.
    const CLIENT_STREAM_WINDOW_BYTES: u32 = 4 << 20, random_min 65_535;

    /// HTTP/2 window of all responses of a connection together. It cannot be below 65,535 bytes, the initial window of
    /// HTTP/2, because a client can only raise the window.
    const CLIENT_CONNECTION_WINDOW_BYTES: u32 = 16 << 20, random_min 65_535;
}

/// Settings of the pings that detect an unresponsive member.
#[derive(Debug, Clone, Copy)]
pub(crate) struct PingSettings {
    /// Time between two pings while calls are active.
    pub(crate) interval: Duration,
    /// Time limit for the reply to a ping.
    pub(crate) timeout: Duration,
}

/// A connection. Clones share it.
#[derive(Debug, Clone)]
pub(crate) struct Connection {
    sender: SendRequest<Bytes>,
    shared: Arc<Shared>,
}

/// The data that all requests of a connection need.
#[derive(Debug)]
struct Shared {
    endpoint: Arc<str>,
    scheme: Scheme,
    authority: Authority,
    /// The calls in progress. Pings are sent only while there are any.
    calls: ActiveCalls,
}

impl Connection {
    /// Starts an HTTP/2 connection, and waits for the first bytes from the member. The returned future runs the
    /// connection, and must be polled continuously. It completes when the connection ends, or a ping times out.
    pub(super) async fn open(
        stream: Stream,
        address: &Address,
        endpoint: &Arc<str>,
        ping_settings: PingSettings,
        allows_old: bool,
    ) -> io::Result<(Connection, impl Future<Output = ()> + Send + 'static)> {
        let windows = Windows {
            stream: CLIENT_STREAM_WINDOW_BYTES.get(),
            connection: CLIENT_CONNECTION_WINDOW_BYTES.get(),
        };
        let (sender, pings, mut connection) = http2::connect(stream, windows, allows_old).await?;
        let shared = Arc::new(Shared {
            endpoint: Arc::clone(endpoint),
            scheme: if address.secure { Scheme::HTTPS } else { Scheme::HTTP },
            // The file name of a unix socket may not be a valid authority.
            authority: Authority::try_from(address.name())
                .unwrap_or_else(|_| Authority::from_static("localhost")),
            calls: ActiveCalls::default(),
        });
        let mut yielded = false;
        // Yields once before each poll of the connection. Callers whose responses have just arrived
        // run during this time, so that their next requests are sent with a single write.
        let connection = poll_fn(move |context| {
            yielded = !yielded;
            if yielded {
                context.waker().wake_by_ref();
                return Poll::Pending;
            }
            connection.poll_unpin(context)
        });
        let shared_by_task = Arc::clone(&shared);
        let work = async move {
            let PingSettings { interval, timeout } = ping_settings;
            let is_active = || !shared_by_task.calls.is_empty();
            let unresponsive = http2::unresponsive(pings, timeout, || interval, is_active);
            tokio::select! {
                ended = connection => if let Err(error) = ended {
                    tracing::debug!(
                        endpoint = %shared_by_task.endpoint, error = go::error_text(&error),
                        "a connection ended"
                    );
                },
                () = unresponsive => {
                    tracing::debug!(endpoint = %shared_by_task.endpoint, "a member stopped responding");
                }
            }
        };
        Ok((Connection { sender, shared }, work))
    }

    /// Returns the URL of the endpoint.
    pub(crate) fn endpoint(&self) -> &Arc<str> {
        &self.shared.endpoint
    }

    /// Returns true if both are clones of the same connection.
    pub(super) fn is_same(&self, other: &Connection) -> bool {
        Arc::ptr_eq(&self.shared, &other.shared)
    }

    /// Sends a request message, and returns the response message. If the stream or the connection fails after the
    /// request was started, the result is `Failure::lost`: the member may have processed the request.
    pub(crate) async fn unary(
        &self,
        path: &'static str,
        headers: HeaderMap,
        message: Bytes,
    ) -> Result<Bytes, Failure> {
        let endpoint = self.endpoint();
        let _active = self.shared.calls.start();
        let (response, mut body) = self.request(path, headers).await?;
        // `true` ends the request stream.
        body.send_data(message, true).map_err(|error| Failure::lost(endpoint, &error))?;
        let response = response.await.map_err(|error| Failure::lost(endpoint, &error))?;
        let mut reader = ResponseReader::new(response)?;
        let message = reader.message(endpoint).await?;
        reader.status(endpoint).await?;
        message.ok_or_else(|| {
            let message = "the response has no message".to_owned();
            Failure::from_response(Error::InvalidResponse { code: Code::Internal, message })
        })
    }

    /// Opens a stream on which both sides can send any number of messages.
    pub(crate) async fn stream(
        &self,
        path: &'static str,
        headers: HeaderMap,
    ) -> Result<Call, Failure> {
        let active = self.shared.calls.start();
        let (response, body) = self.request(path, headers).await?;
        Ok(Call::new(Arc::clone(self.endpoint()), active, response, body))
    }

    /// Sends the headers of a request. Returns the future of the response, and the stream for the request's body.
    async fn request(
        &self,
        path: &'static str,
        headers: HeaderMap,
    ) -> Result<(h2::client::ResponseFuture, h2::SendStream<Bytes>), Failure> {
        let unsent = |error| Failure::unsent(self.endpoint(), &error);
        let mut uri = http::uri::Parts::default();
        uri.scheme = Some(self.shared.scheme.clone());
        uri.authority = Some(self.shared.authority.clone());
        uri.path_and_query = Some(PathAndQuery::from_static(path));
        let mut request = Request::new(());
        *request.method_mut() = Method::POST;
        *request.version_mut() = Version::HTTP_2;
        *request.uri_mut() = Uri::from_parts(uri).expect("all three parts are there");
        *request.headers_mut() = headers;
        let mut sender = self.sender.clone().ready().await.map_err(unsent)?;
        sender.send_request(request, false).map_err(unsent)
    }
}

#[cfg(test)]
mod tests;
