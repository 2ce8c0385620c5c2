//! Collects small writes, and sends them together. The Rust client and the gRPC proxy use this for their HTTP/2
//! connections.
//!
//! If a connection supports vectored writes, `h2` writes each message of 256 bytes or more separately, together with
//! the bytes that are already in its buffer. With many calls on one connection, this is a system call per message.
//! [`Gather`] reports that it does not support vectored writes. `h2` then joins messages of up to a kilobyte, and
//! `Gather` keeps them until the next flush.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

limits::limit! {
    /// Maximum number of buffered bytes. A write that does not fit is sent at once, together with the buffer. A larger
    /// buffer would not be faster.
    const GATHERED_BYTES_MAX: usize = 16 << 10, random_min 1;
}

/// A connection that keeps small writes until the next flush.
#[derive(Debug)]
pub struct Gather<S> {
    stream: S,
    buffer: Vec<u8>,
}

impl<S> Gather<S> {
    /// Wraps a connection.
    pub fn new(stream: S) -> Gather<S> {
        Gather { stream, buffer: Vec::new() }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Gather<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buf)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Gather<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        let Gather { stream, buffer } = &mut *self;
        if buffer.len() + buf.len() <= GATHERED_BYTES_MAX.get() {
            buffer.extend_from_slice(buf);
            return Poll::Ready(Ok(buf.len()));
        }
        while !buffer.is_empty() {
            let parts = [IoSlice::new(buffer), IoSlice::new(buf)];
            let written = ready!(Pin::new(&mut *stream).poll_write_vectored(cx, &parts))?;
            let from_buffer = nonzero(written)?.min(buffer.len());
            buffer.drain(..from_buffer);
            if written > from_buffer {
                return Poll::Ready(Ok(written - from_buffer));
            }
        }
        Pin::new(stream).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Gather { stream, buffer } = &mut *self;
        while !buffer.is_empty() {
            let written = ready!(Pin::new(&mut *stream).poll_write(cx, buffer))?;
            buffer.drain(..nonzero(written)?);
        }
        Pin::new(stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.as_mut().poll_flush(cx))?;
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

fn nonzero(written: usize) -> io::Result<usize> {
    if written == 0 { Err(io::ErrorKind::WriteZero.into()) } else { Ok(written) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::pin::pin;
    use std::task::Waker;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    #[tokio::test]
    async fn writes_of_all_sizes_arrive_in_order() {
        let (near, mut far) = tokio::io::duplex(5000);
        let mut near = Gather::new(near);
        // The first three writes fill the buffer of 16,384 bytes exactly, and some later ones are larger than it.
        let sizes = [1, 300, 16_083, 1, 16_385, 20_000, 7, 0, 100_000, 3];
        let sent: Vec<u8> = (0..=250).cycle().take(sizes.iter().sum()).collect();
        let expected = sent.clone();
        let send = async move {
            let mut rest = &sent[..];
            for size in sizes {
                let (part, remaining) = rest.split_at(size);
                near.write_all(part).await.unwrap();
                rest = remaining;
                if size == 7 {
                    near.flush().await.unwrap();
                }
            }
            near.shutdown().await.unwrap();
        };
        let mut received = Vec::new();
        let (read, ()) = tokio::join!(far.read_to_end(&mut received), send);
        read.unwrap();
        assert!(received == expected);
    }

    #[tokio::test]
    async fn small_writes_are_buffered_until_they_exceed_the_limit() {
        let _limit = GATHERED_BYTES_MAX.set(10);
        for (second, arrives) in [(6, false), (7, true)] {
            let (near, mut far) = tokio::io::duplex(100);
            let mut near = Gather::new(near);
            near.write_all(&[1; 4]).await.unwrap();
            near.write_all(&vec![2; second]).await.unwrap();
            let mut read = [0; 20];
            let reading = pin!(far.read(&mut read)).poll(&mut Context::from_waker(Waker::noop()));
            assert_eq!(reading.is_ready(), arrives, "4 and {second} bytes");
        }
    }

    #[tokio::test]
    async fn a_flush_fails_with_write_zero_if_the_stream_accepts_no_more_bytes() {
        let mut space = [0; 3];
        let mut near = Gather::new(io::Cursor::new(&mut space[..]));
        near.write_all(b"four").await.unwrap();
        assert_eq!(near.flush().await.unwrap_err().kind(), io::ErrorKind::WriteZero);
        assert_eq!(&space, b"fou");
    }

    #[tokio::test]
    async fn a_flush_sends_small_writes() {
        let (near, mut far) = tokio::io::duplex(100);
        let mut near = Gather::new(near);
        near.write_all(b"one").await.unwrap();
        near.write_all(b"two").await.unwrap();
        let mut read = [0; 10];
        let nothing = pin!(far.read(&mut read)).poll(&mut Context::from_waker(Waker::noop()));
        assert!(nothing.is_pending());
        near.flush().await.unwrap();
        assert_eq!(far.read(&mut read).await.unwrap(), 6);
    }
}
