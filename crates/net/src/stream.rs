//! A connection over TCP, a unix socket or an in-memory pipe, with or without TLS, as one type.

use crate::go_errors::to_go_error;
use socket2::{SockRef, TcpKeepalive};
use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, DuplexStream, ReadBuf};
use tokio::net::{TcpStream, UnixStream};
use tokio_rustls::TlsStream;

/// A connection that is ready for use.
#[derive(Debug)]
pub struct Stream {
    kind: Kind,
    certificate: Option<ClientCertificate>,
}

/// Data from a verified client certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClientCertificate {
    /// The common name of the subject; empty if it has none.
    pub common_name: Arc<str>,
}

#[derive(Debug)]
enum Kind {
    Plain(Socket),
    // Boxed, because the state of TLS is large and most connections do not use it.
    Tls(Box<TlsStream<Socket>>),
}

/// The underlying connection. If TLS is used, it carries the encrypted bytes.
#[derive(Debug)]
pub(crate) enum Socket {
    Tcp(TcpStream),
    Unix(UnixStream),
    /// A pipe within the process.
    Memory(DuplexStream),
}

/// Time without traffic after which TCP checks whether the other side still exists, and the time between two such
/// checks.
const KEEPALIVE: Duration = Duration::from_secs(30);

/// Sets the options that all TCP connections have.
pub(crate) fn set_tcp_options(stream: &TcpStream) -> io::Result<()> {
    let keepalive = TcpKeepalive::new().with_time(KEEPALIVE).with_interval(KEEPALIVE);
    SockRef::from(stream).set_tcp_keepalive(&keepalive)?;
    stream.set_nodelay(true)
}

impl Stream {
    pub(crate) fn plain(socket: Socket) -> Stream {
        Stream { kind: Kind::Plain(socket), certificate: None }
    }

    pub(crate) fn tls(
        stream: impl Into<TlsStream<Socket>>,
        certificate: Option<ClientCertificate>,
    ) -> Stream {
        Stream { kind: Kind::Tls(Box::new(stream.into())), certificate }
    }

    /// Returns the data of the client's verified certificate, or `None` if there is no such certificate.
    #[must_use]
    pub fn client_certificate(&self) -> Option<&ClientCertificate> {
        self.certificate.as_ref()
    }

    /// Returns the local address of the connection; `None` if it does not use TCP.
    #[must_use]
    pub fn local_address(&self) -> Option<SocketAddr> {
        let socket = match &self.kind {
            Kind::Plain(socket) => socket,
            Kind::Tls(stream) => stream.get_ref().0,
        };
        match socket {
            Socket::Tcp(stream) => stream.local_addr().ok(),
            Socket::Unix(_) | Socket::Memory(_) => None,
        }
    }

    /// Returns true if the connection uses TLS.
    #[must_use]
    pub fn is_secure(&self) -> bool {
        matches!(self.kind, Kind::Tls(_))
    }
}

impl From<TcpStream> for Stream {
    fn from(stream: TcpStream) -> Stream {
        Stream::plain(Socket::Tcp(stream))
    }
}

impl From<DuplexStream> for Stream {
    fn from(stream: DuplexStream) -> Stream {
        Stream::plain(Socket::Memory(stream))
    }
}

/// Evaluates `$body` with `$stream` bound to the stream inside `$socket`, whichever variant that is.
macro_rules! with_socket {
    ($socket:expr, $stream:ident => $body:expr) => {
        match $socket {
            Socket::Tcp($stream) => $body,
            Socket::Unix($stream) => $body,
            Socket::Memory($stream) => $body,
        }
    };
}

// Most code of this crate runs only at startup or for a new connection, so `Cargo.toml` turns off its optimization,
// even in the release profile. These methods run for every read and write. They are `#[inline]` so that they are
// compiled and optimized as part of the calling crate.
impl AsyncRead for Socket {
    #[inline]
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        with_socket!(self.get_mut(), stream => Pin::new(stream).poll_read(cx, buf))
    }
}

impl AsyncWrite for Socket {
    #[inline]
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        with_socket!(self.get_mut(), stream => Pin::new(stream).poll_write(cx, buf))
    }

    #[inline]
    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        with_socket!(self.get_mut(), stream => Pin::new(stream).poll_flush(cx))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        with_socket!(self.get_mut(), stream => Pin::new(stream).poll_shutdown(cx))
    }

    #[inline]
    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        with_socket!(self.get_mut(), stream => Pin::new(stream).poll_write_vectored(cx, bufs))
    }

    #[inline]
    fn is_write_vectored(&self) -> bool {
        with_socket!(self, stream => stream.is_write_vectored())
    }
}

impl AsyncRead for Stream {
    #[inline]
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match &mut self.get_mut().kind {
            Kind::Plain(socket) => Pin::new(socket).poll_read(cx, buf),
            // With TLS 1.3, the client only learns in its first read that the server has rejected its certificate. So
            // read errors are converted to Go's error messages, like the handshake errors in `dialer.rs`.
            Kind::Tls(stream) => {
                let read = ready!(Pin::new(stream.as_mut()).poll_read(cx, buf));
                Poll::Ready(read.map_err(to_go_error))
            }
        }
    }
}

impl AsyncWrite for Stream {
    #[inline]
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        match &mut self.get_mut().kind {
            Kind::Plain(socket) => Pin::new(socket).poll_write(cx, buf),
            Kind::Tls(stream) => Pin::new(stream.as_mut()).poll_write(cx, buf),
        }
    }

    #[inline]
    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.get_mut().kind {
            Kind::Plain(socket) => Pin::new(socket).poll_flush(cx),
            Kind::Tls(stream) => Pin::new(stream.as_mut()).poll_flush(cx),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.get_mut().kind {
            Kind::Plain(socket) => Pin::new(socket).poll_shutdown(cx),
            Kind::Tls(stream) => Pin::new(stream.as_mut()).poll_shutdown(cx),
        }
    }

    #[inline]
    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match &mut self.get_mut().kind {
            Kind::Plain(socket) => Pin::new(socket).poll_write_vectored(cx, bufs),
            Kind::Tls(stream) => Pin::new(stream.as_mut()).poll_write_vectored(cx, bufs),
        }
    }

    #[inline]
    fn is_write_vectored(&self) -> bool {
        match &self.kind {
            Kind::Plain(socket) => socket.is_write_vectored(),
            Kind::Tls(stream) => stream.is_write_vectored(),
        }
    }
}
