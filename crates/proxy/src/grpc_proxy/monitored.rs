//! Notices that a client does not read its socket. A reset of its streams could neither reach it, nor free the data
//! that `h2` has started to write, so the whole connection fails.

use super::budget::{Account, PROXY_STALL_TIMEOUT};
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Sleep, sleep};

/// A client's connection, whose writes fail if they stall while the memory budget is scarce.
pub(super) struct Monitored<S> {
    stream: S,
    account: Arc<Account>,
    /// Runs while a write is blocked.
    timer: Option<Pin<Box<Sleep>>>,
}

impl<S> Monitored<S> {
    pub(super) fn new(stream: S, account: Arc<Account>) -> Monitored<S> {
        Monitored { stream, account, timer: None }
    }

    /// Returns the state of a write or a flush, or an error if it has stalled.
    fn check<T>(
        &mut self,
        context: &mut Context<'_>,
        state: Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        if state.is_ready() {
            self.timer = None;
            return state;
        }

        loop {
            let timer =
                self.timer.get_or_insert_with(|| Box::pin(sleep(PROXY_STALL_TIMEOUT.get())));
            ready!(timer.as_mut().poll(context));
            self.timer = None;
            if self.account.budget.is_scarce() {
                let text = "the client reads nothing, and other clients need its memory";
                return Poll::Ready(Err(io::Error::new(io::ErrorKind::TimedOut, text)));
            }
        }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Monitored<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Monitored<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let state = Pin::new(&mut self.stream).poll_write(context, bytes);
        if let Poll::Ready(Ok(written)) = &state {
            self.account.count_sent(*written);
        }
        self.check(context, state)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let state = Pin::new(&mut self.stream).poll_flush(context);
        self.check(context, state)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let state = Pin::new(&mut self.stream).poll_shutdown(context);
        self.check(context, state)
    }
}
