//! Opens HTTP/1 connections to peers, and sends the requests that need a connection of their own because they take
//! long: streams and snapshots.

use crate::settings::Settings;
use crate::stream_thread::StreamThread;
use crate::url::PeerUrl;
use bytes::Bytes;
use hyper::body::{Body, Incoming};
use hyper::client::conn::http1::{self, SendRequest};
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use net::boxed;
use std::error::Error;
use std::io::ErrorKind;
use tokio::task::JoinHandle;

/// The reason why a request to a peer has no response.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ConnectionError {
    /// The connection could not be established.
    #[error("connecting failed: {0}")]
    Connect(#[from] std::io::Error),
    /// The connection failed.
    #[error("the request failed")]
    Http(#[from] hyper::Error),
}

impl ConnectionError {
    /// Returns true if the peer's process is probably not running: the connection was refused, reset, or closed before
    /// any response. A reset or a close counts as a refusal, because a proxy in front of a stopped peer accepts the
    /// connection and then closes it.
    pub(crate) fn is_refused(&self) -> bool {
        let closed = |error: &std::io::Error| {
            use ErrorKind::{BrokenPipe, ConnectionRefused, ConnectionReset, UnexpectedEof};
            let kinds = [BrokenPipe, ConnectionRefused, ConnectionReset, UnexpectedEof];
            kinds.contains(&error.kind())
        };
        match self {
            Self::Connect(error) => closed(error),
            Self::Http(error) => {
                let cause = error.source().and_then(|cause| cause.downcast_ref());
                error.is_incomplete_message() || cause.is_some_and(closed)
            }
        }
    }
}

/// A response, and the task that drives its connection. The connection is closed when this value is dropped.
pub(crate) struct ResponseWithConnection {
    pub(crate) response: Response<Incoming>,
    _connection: AbortOnDrop,
    /// Runs that task while the caller reports many bytes.
    pub(crate) thread: StreamThread,
}

/// A task that drives a connection. The task is aborted when this value is dropped.
pub(crate) struct AbortOnDrop(JoinHandle<()>);

impl AbortOnDrop {
    pub(crate) fn is_finished(&self) -> bool {
        self.0.is_finished()
    }
}

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Connects to `url`. Returns the sender of requests, and the task that drives the connection.
pub(crate) async fn dial<B>(
    settings: &Settings,
    url: &PeerUrl,
    thread: StreamThread,
) -> Result<(SendRequest<B>, AbortOnDrop), ConnectionError>
where
    B: Body<Data = Bytes> + Send + 'static,
    B::Error: Into<Box<dyn Error + Send + Sync>>,
{
    let stream = settings.dialer.connect(url.address(), settings.dial_timeout).await?;
    let (sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
    let connection = tokio::spawn(thread.run(boxed(async move {
        // The error can be ignored, because the code that reads the response or its body receives an error too.
        let _ = connection.await;
    })));
    Ok((sender, AbortOnDrop(connection)))
}

/// Sends `request` on a new connection to `url`.
pub(crate) async fn send<B>(
    settings: &Settings,
    url: &PeerUrl,
    request: Request<B>,
) -> Result<ResponseWithConnection, ConnectionError>
where
    B: Body<Data = Bytes> + Send + 'static,
    B::Error: Into<Box<dyn Error + Send + Sync>>,
{
    let thread = StreamThread::default();
    let (mut sender, connection) = dial(settings, url, thread.clone()).await?;
    let response = sender.send_request(request).await?;
    Ok(ResponseWithConnection { response, _connection: connection, thread })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refused_connections_are_detected() {
        let failed = |kind: ErrorKind| ConnectionError::Connect(kind.into());
        assert!(failed(ErrorKind::ConnectionRefused).is_refused());
        assert!(failed(ErrorKind::UnexpectedEof).is_refused());
        assert!(!failed(ErrorKind::TimedOut).is_refused());
    }
}
