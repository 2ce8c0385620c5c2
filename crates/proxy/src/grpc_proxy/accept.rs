//! Accepts connections from clients, and distinguishes HTTP/1 and HTTP/2.

use super::budget::Account;
use super::http;
use super::members::{PROXY_CONNECTION_WINDOW_BYTES, PROXY_STREAM_WINDOW_BYTES};
use super::monitored::Monitored;
use super::proxy::{Port, Proxy};
use super::rewound::Rewound;
use grpc::{PREFACE, read_preface};
use net::{Gather, Listener, Stream};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// Pause of the gRPC proxy after the system fails to accept a connection, as with too many open files.
pub(super) const PROXY_ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// Time that a client has to send its first bytes, which distinguish HTTP/1 from HTTP/2. Without this limit, unused
/// connections would occupy the proxy's file descriptors.
pub(super) const PROXY_OPENING_TIMEOUT: Duration = Duration::from_secs(10);

/// Maximum size of the headers of a request, as at a member.
const HEADER_BYTES_MAX: u32 = 1 << 20;

/// Accepts connections and serves them, each in a task of its own. `port` selects the requests that are served: gRPC
/// calls and monitoring pages, or only the pages.
pub(super) async fn accept(listener: Listener, proxy: Arc<Proxy>, port: Port) {
    loop {
        let incoming = match listener.accept().await {
            Ok(incoming) => incoming,
            Err(error) => {
                tracing::warn!(error = go::error_text(&error), "cannot accept a connection");
                sleep(PROXY_ACCEPT_RETRY_DELAY).await;
                continue;
            }
        };
        let proxy = Arc::clone(&proxy);
        tokio::spawn(async move {
            // `open` performs the TLS handshake, if the port uses TLS. It has a timeout, and logs a failed handshake.
            if let Ok(stream) = incoming.open().await
                && let Err(error) = serve(stream, proxy, port).await
            {
                tracing::debug!(error = go::error_text(&error), "a client's connection ended");
            }
        });
    }
}

/// Serves a connection until the client closes it.
pub(super) async fn serve(mut stream: Stream, proxy: Arc<Proxy>, port: Port) -> io::Result<()> {
    let first_bytes = timeout(PROXY_OPENING_TIMEOUT, read_preface(&mut stream));
    let first_bytes = first_bytes.await.map_err(|_| io::ErrorKind::TimedOut)??;
    let is_http2 = first_bytes == PREFACE[..];
    // `Rewound` replays the bytes that `read_preface` has consumed. Both the HTTP/1 and the HTTP/2 server need them.
    let stream = Rewound::new(first_bytes, stream);
    if !is_http2 {
        return http::serve(stream, proxy, port).await.map_err(io::Error::other);
    }

    let account = Arc::new(Account::new(&proxy.budget));
    let stream = Monitored::new(stream, Arc::clone(&account));
    let mut builder = h2::server::Builder::new();
    builder
        .max_header_list_size(HEADER_BYTES_MAX)
        .initial_window_size(PROXY_STREAM_WINDOW_BYTES.get())
        .initial_connection_window_size(PROXY_CONNECTION_WINDOW_BYTES.get());
    // `Gather` combines small writes, to save system calls.
    let mut connection = builder.handshake(Gather::new(stream)).await.map_err(io::Error::other)?;
    while let Some(call) = connection.accept().await {
        let (request, responder) = call.map_err(io::Error::other)?;
        tokio::spawn(Arc::clone(&proxy).serve_call(request, responder, port, Arc::clone(&account)));
    }
    Ok(())
}
