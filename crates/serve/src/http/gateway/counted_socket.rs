//! Counts the received messages of a WebSocket in the memory budget.
//!
//! The library returns only complete messages, so this counts the bytes that it reads. It keeps its buffer after a large
//! message. So the count never falls while the socket is open.

use crate::call::budget::RequestMemory;
use grpc::Status;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_websockets::Message;

/// The size of a read, and of a message that is a part of the memory which each connection has.
const READ_BYTES_MAX: usize = 32 << 10;

/// The messages that can be in memory at once: in the library, before the queue, in the queue, and in the call.
const MESSAGES_IN_MEMORY: usize = 5;

/// The header of a client's control frame, with its mask.
const CONTROL_HEADER_BYTES: usize = 6;

/// A socket whose read fails once if the budget rejects its message. Further reads are not counted, so their data must be
/// discarded.
pub(super) struct CountedSocket<S> {
    socket: S,
    memory: RequestMemory,
    unfinished: UnfinishedBytes,
    /// The size of the largest message, and that of all large ones.
    largest_bytes: usize,
    large_bytes: usize,
    rejection: Option<Status>,
}

/// The bytes that were read since the last message. Clones share them.
#[derive(Clone, Default)]
pub(super) struct UnfinishedBytes(Arc<AtomicUsize>);

impl UnfinishedBytes {
    /// Records a message that the library has returned. A control message can be in the middle of another one.
    pub(super) fn finished(&self, message: &Message) {
        let remaining = if message.is_text() || message.is_binary() {
            0
        } else {
            self.0.load(Relaxed).saturating_sub(CONTROL_HEADER_BYTES + message.as_payload().len())
        };
        self.0.store(remaining, Relaxed);
    }
}

impl<S> CountedSocket<S> {
    pub(super) fn new(socket: S, memory: RequestMemory) -> Self {
        let unfinished = UnfinishedBytes::default();
        Self { socket, memory, unfinished, largest_bytes: 0, large_bytes: 0, rejection: None }
    }

    pub(super) fn unfinished(&self) -> UnfinishedBytes {
        self.unfinished.clone()
    }

    pub(super) fn rejection(&self) -> Option<&Status> {
        self.rejection.as_ref()
    }

    fn count(&mut self, len: usize) -> io::Result<()> {
        let unfinished = self.unfinished.0.fetch_add(len, Relaxed) + len;
        if unfinished <= READ_BYTES_MAX || self.rejection.is_some() {
            return Ok(());
        }

        self.largest_bytes = self.largest_bytes.max(unfinished);
        self.large_bytes = self.large_bytes.saturating_add(len);
        let bytes = self.large_bytes.min(MESSAGES_IN_MEMORY * self.largest_bytes);
        self.rejection = self.memory.count(bytes).err();
        if self.rejection.is_some() { Err(io::ErrorKind::OutOfMemory.into()) } else { Ok(()) }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for CountedSocket<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        // The library offers space for a whole message, which one read could fill before it is counted.
        let len_max = buffer.remaining().min(READ_BYTES_MAX);
        let mut part = ReadBuf::new(buffer.initialize_unfilled_to(len_max));
        ready!(Pin::new(&mut self.socket).poll_read(context, &mut part))?;

        let len = part.filled().len();
        self.count(len)?;
        buffer.advance(len);
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for CountedSocket<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(context)
    }
}
