//! Opens HTTP/2 connections to members, and detects unresponsive members with pings. Both the client and the gRPC proxy
//! (`proxy/src/grpc_proxy/members.rs`) use this file.

use bytes::Bytes;
use h2::client::{Builder, SendRequest};
use h2::{Ping, PingPong};
use net::{Gather, Stream};
use std::future::poll_fn;
use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::task::Poll;
use std::time::Duration;
use tokio::time::{sleep, timeout};
use tokio_util::io::InspectReader;

/// The HTTP/2 windows of a connection: the bytes that the member may send before the client has read them.
#[derive(Debug, Clone, Copy)]
pub struct Windows {
    /// The window of each response.
    pub stream: u32,
    /// The window of all responses together.
    pub connection: u32,
}

/// A handle for sending pings on a connection. The caller passes it to the function `unresponsive`.
#[derive(Debug)]
pub struct Pings {
    pings: PingPong,
    /// Set when bytes arrive on the connection. The function `unresponsive` clears it before each wait for a reply.
    has_received: Arc<AtomicBool>,
}

/// Starts an HTTP/2 connection, and waits for the first bytes from the member. The wait has no time limit, so the
/// caller must set one. The returned future runs the connection: the caller must keep polling it until it completes.
///
/// Until the member has sent bytes, the connection may be unusable, for two reasons. First, the operating system
/// accepts connections even if the process of the member does not respond. Second, with TLS 1.3, a server can reject
/// the client's certificate after the client's handshake has finished. In both cases, a client that had already sent a
/// request could not find out whether the request was processed.
///
/// A member that has not caught up since its start sends no bytes either, unless `allows_old` is true.
///
/// # Errors
/// The member has closed the connection, or does not speak HTTP/2.
pub async fn connect(
    stream: Stream,
    windows: Windows,
    allows_old: bool,
) -> io::Result<(
    SendRequest<Bytes>,
    Pings,
    impl Future<Output = Result<(), h2::Error>> + Send + Unpin + 'static,
)> {
    let mut builder = Builder::new();
    builder.initial_window_size(windows.stream);
    builder.initial_connection_window_size(windows.connection);
    builder.enable_push(false);
    if allows_old {
        builder.max_concurrent_streams(grpc::ALLOWS_OLD_DATA);
    }
    let has_received = Arc::new(AtomicBool::new(false));
    let is_tls = Arc::new(AtomicBool::new(false));
    let (received, found_tls) = (Arc::clone(&has_received), Arc::clone(&is_tls));
    let stream = InspectReader::new(stream, move |bytes: &[u8]| {
        // An alert of TLS starts with these bytes. No first frame of HTTP/2 is that long.
        if !bytes.is_empty()
            && !received.swap(true, Ordering::Relaxed)
            && bytes.starts_with(&[21, 3])
        {
            found_tls.store(true, Ordering::Relaxed);
        }
    });
    // `Gather` buffers small writes until the next flush.
    let opened = builder.handshake(Gather::new(stream)).await;
    let (sender, mut connection) = opened.map_err(io::Error::other)?;
    poll_fn(|context| match Pin::new(&mut connection).poll(context) {
        _ if is_tls.load(Ordering::Relaxed) => {
            Poll::Ready(Err(io::Error::other("the port requires TLS: try https")))
        }
        Poll::Ready(Err(error)) => Poll::Ready(Err(io::Error::other(error))),
        Poll::Ready(Ok(())) => Poll::Ready(Err(io::ErrorKind::UnexpectedEof.into())),
        Poll::Pending if has_received.load(Ordering::Relaxed) => Poll::Ready(Ok(())),
        Poll::Pending => Poll::Pending,
    })
    .await?;
    let pings = connection.ping_pong().expect("this is the first call of `ping_pong`");
    Ok((sender, Pings { pings, has_received }, connection))
}

/// The number of active calls on a connection. The task that runs the connection uses it to omit pings while the
/// connection is idle. Clones share the number.
#[derive(Debug, Clone, Default)]
pub struct ActiveCalls(Arc<AtomicUsize>);

impl ActiveCalls {
    /// Counts a call as active until the returned value is dropped.
    #[must_use]
    pub fn start(&self) -> ActiveCall {
        self.0.fetch_add(1, Ordering::Relaxed);
        ActiveCall(self.clone())
    }

    /// Returns true if there is no active call.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.load(Ordering::Relaxed) == 0
    }
}

/// A guard that counts as one call in [`ActiveCalls`] until it is dropped.
#[derive(Debug)]
pub struct ActiveCall(ActiveCalls);

impl Drop for ActiveCall {
    fn drop(&mut self) {
        self.0.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// The number of consecutive waits into which the time limit of a ping is divided. If this process stalls, a wait ends
/// before the connection has sent the ping or read the reply. That must not count as a failure of the member.
const PING_CHECKS: u32 = 4;

/// Sends pings, and returns once the member has neither replied to a ping nor sent other data for `limit`, or a ping
/// has failed. Before each ping, waits for `interval()`. Omits the ping if `is_needed` then returns false, because
/// servers close a connection that sends too many pings.
///
/// The function can return up to one check (`PING_CHECKS`) later than `limit` after the last data.
pub async fn unresponsive(
    pings: Pings,
    limit: Duration,
    interval: impl Fn() -> Duration,
    is_needed: impl Fn() -> bool,
) {
    let Pings { mut pings, has_received } = pings;
    loop {
        sleep(interval()).await;
        if !is_needed() {
            continue;
        }
        has_received.store(false, Ordering::Relaxed);
        let mut reply = pin!(pings.ping(Ping::opaque()));
        let mut check = 1;
        loop {
            match timeout(limit / PING_CHECKS, &mut reply).await {
                Ok(Ok(_)) => break,
                // On a slow connection, the reply arrives after all earlier data, so the wait continues while data
                // arrives. If the client closed such a connection, a watch or a download might never finish.
                Err(_) if has_received.swap(false, Ordering::Relaxed) => check = 1,
                Err(_) if check < PING_CHECKS => check += 1,
                _ => return,
            }
        }
    }
}
