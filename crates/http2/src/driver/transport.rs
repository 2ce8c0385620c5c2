//! Reads from and writes to the transport of a [`Driver`] with few system calls. Only busy
//! connections have large buffers.

use super::{Driver, Service};
use crate::error::Error;
use crate::handler::Handler;
use bytes::BytesMut;
use std::io::{self, IoSlice};
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

impl<S, H, F> Driver<S, H, F>
where
    S: AsyncRead + AsyncWrite + Unpin,
    H: Handler,
    F: Service,
{
    /// Reads once. Ready if bytes or the end of the stream were received.
    pub(super) fn poll_read(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Error>> {
        let free = self.input.capacity() - self.input.len();
        let missing_bytes = self.connection.missing_bytes(&self.input);
        if free < missing_bytes.max(READ_SPACE_BYTES_MIN.get()) {
            // `read_bytes` is the size of a reservation, unless the rest of the current frame is larger.
            self.input.reserve(missing_bytes.max(self.read_bytes));
        }
        let free = self.input.capacity() - self.input.len();
        let count = ready!(pin!(self.stream.read_buf(&mut self.input)).poll(cx))?;
        // The bytes may have arrived after the start of this run, and their timeouts must not start earlier.
        self.connection.set_now(tokio::time::Instant::now().into_std());
        if count == 0 {
            self.input_closed = true;
        } else if count == free {
            // The read has filled the buffer, so more input is probably waiting. Reserve more space next time.
            self.read_bytes = (self.read_bytes * 2).min(READ_BUFFER_BYTES_MAX.get());
        }
        Poll::Ready(Ok(()))
    }

    /// Writes the connection's output buffer, and refills it with queued data of the streams after each write. Ready
    /// when the transport has accepted and flushed everything.
    pub(super) fn poll_write(&mut self, cx: &mut Context<'_>) -> Result<Poll<()>, Error> {
        while !self.connection.out.is_empty() {
            let out = &self.connection.out;
            let stream = Pin::new(&mut self.stream);
            let written = if out.is_contiguous() || !stream.is_write_vectored() {
                stream.poll_write(cx, out.first())
            } else {
                // The length of an array must be constant. `in_release` is the constant value of the limit, and `get`
                // the current value, which tests can lower.
                let mut slices = [IoSlice::new(&[]); WRITE_PIECES_MAX.in_release()];
                let slice_count = out.slices(&mut slices[..WRITE_PIECES_MAX.get()]);
                stream.poll_write_vectored(cx, &slices[..slice_count])
            };
            let count = match written {
                Poll::Ready(count) => count?,
                Poll::Pending => {
                    let now = self.connection.now();
                    self.blocked_since.get_or_insert(now);
                    return Ok(Poll::Pending);
                }
            };
            if count == 0 {
                return Err(io::Error::from(io::ErrorKind::WriteZero).into());
            }
            self.blocked_since = None;
            self.connection.out.advance(count);
            self.connection.fill_output();
            self.remove_closed();
        }
        // With TLS, the output can wait in the buffer of the transport.
        let flushed = Pin::new(&mut self.stream).poll_flush(cx)?;
        if flushed.is_ready() {
            self.blocked_since = None;
        } else {
            let now = self.connection.now();
            self.blocked_since.get_or_insert(now);
        }
        Ok(flushed)
    }

    /// Frees memory that only a busy connection needs.
    pub(super) fn free_idle_memory(&mut self) {
        self.connection.fields.shrink();
        let is_idle = self.connection.streams_len() == 0 && self.input.is_empty();
        if is_idle && self.read_bytes > READ_BUFFER_BYTES_MIN.get() {
            self.input = BytesMut::new();
            self.read_bytes = READ_BUFFER_BYTES_MIN.get();
        }
    }

    /// Sends the rest of the output and closes the transport.
    ///
    /// Afterwards, this reads and drops input until the client closes its side: if a TCP connection is closed with
    /// unread input, the client can lose the last output, which contains the reason for closing. All of this takes at
    /// most [`HANG_UP_TIMEOUT`].
    pub(crate) async fn close(&mut self) {
        let closing = async {
            while !self.connection.out.is_empty() {
                let piece = self.connection.out.first();
                let len = piece.len();
                self.stream.write_all(piece).await?;
                self.connection.out.advance(len);
            }
            self.stream.shutdown().await?;
            while !self.input_closed {
                self.input.clear();
                self.input.reserve(READ_BUFFER_BYTES_MIN.get());
                self.input_closed = self.stream.read_buf(&mut self.input).await? == 0;
            }
            Ok::<(), io::Error>(())
        };
        // Errors are ignored, because the connection is closed in any case.
        let _: Result<_, _> = tokio::time::timeout(HANG_UP_TIMEOUT, closing).await;
    }
}

/// Time in which a client must read the last output of its connection and close it.
pub(super) const HANG_UP_TIMEOUT: Duration = Duration::from_secs(1);

limits::limit! {
    /// Minimum size in bytes of a connection's read buffer. The buffer has this size while the connection is idle. The
    /// size is enough for the requests that usually arrive together.
    pub(super) const READ_BUFFER_BYTES_MIN: usize = 8 << 10, random_min 1;

    /// Size in bytes up to which the read buffer of a busy connection grows, unless a single frame needs more. Larger
    /// reads are not faster.
    pub(super) const READ_BUFFER_BYTES_MAX: usize = 256 << 10, random_min 1;

    /// If the read buffer has fewer free bytes than this, more space is reserved before a read. A lower limit would
    /// allow short reads, so that requests that arrive together would need more system calls.
    pub(super) const READ_SPACE_BYTES_MIN: usize = 2 << 10, random_min 1;

    /// Maximum number of slices of the output in one vectored write.
    pub(super) const WRITE_PIECES_MAX: usize = 64, random_min 1;

}
