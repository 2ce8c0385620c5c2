//! The body of an ordinary HTTP request. The caller of `serve` provides a function for such requests, which is called
//! the *service*. The connection's task adds received data to a [`BodyQueue`], and the service reads it from a
//! [`Body`].
//!
//! - The stream's receive window is reopened when the service reads data, not when the data
//!   arrives. So a slow service limits the client.
//! - After the body was dropped, further data is discarded.

use crate::error::Reason;
use bytes::Bytes;
use http::HeaderMap;
use http_body::{Frame, SizeHint};
use std::collections::VecDeque;
use std::fmt;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

/// The body of a request.
pub struct Body {
    /// None if the request has no body, or after its end was read.
    queue: Option<Arc<BodyQueue>>,
    /// Unread bytes, according to `content-length`; `None` if the request has no such header.
    remaining: Option<u64>,
}

/// The request was aborted before the end of its body.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the request was aborted before the end of its body ({reason})")]
pub struct BodyError {
    /// The client's error code, or `CANCEL` if the connection was closed.
    pub reason: Reason,
}

impl Body {
    pub(crate) fn empty() -> Self {
        Self { queue: None, remaining: Some(0) }
    }

    pub(crate) fn new(queue: Arc<BodyQueue>, remaining: Option<u64>) -> Self {
        Self { queue: Some(queue), remaining }
    }

    /// Stops counting the unread data of this body in the window of the connection, so that the other calls continue while
    /// the service does not read. Only the window of the stream then limits that data, so the service must count it.
    pub fn leave_connection_window(&self) {
        if let Some(queue) = &self.queue {
            queue.window.leave_connection_window();
        }
    }
}

impl http_body::Body for Body {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let Some(queue) = &self.queue else { return Poll::Ready(None) };
        let mut inner = queue.lock();
        if let Some(data) = inner.chunks.pop_front() {
            drop(inner);
            queue.window.reopen(data.len());
            if let Some(remaining) = &mut self.remaining {
                *remaining = remaining.saturating_sub(data.len() as u64);
            }
            return Poll::Ready(Some(Ok(Frame::data(data))));
        }
        let ended = match inner.end.take() {
            None => {
                inner.waker = Some(cx.waker().clone());
                return Poll::Pending;
            }
            Some(BodyEnd::NoTrailers) => None,
            Some(BodyEnd::Trailers(trailers)) => Some(Ok(Frame::trailers(trailers))),
            Some(BodyEnd::Aborted(reason)) => Some(Err(BodyError { reason })),
        };
        drop(inner);
        self.queue = None;
        Poll::Ready(ended)
    }

    fn is_end_stream(&self) -> bool {
        self.queue.as_ref().is_none_or(|queue| {
            let inner = queue.lock();
            inner.chunks.is_empty() && inner.end == Some(BodyEnd::NoTrailers)
        })
    }

    fn size_hint(&self) -> SizeHint {
        match (&self.queue, self.remaining) {
            (None, _) => SizeHint::with_exact(0),
            (_, Some(remaining)) => SizeHint::with_exact(remaining),
            _ => SizeHint::default(),
        }
    }
}

impl Drop for Body {
    fn drop(&mut self) {
        let Some(queue) = &self.queue else { return };
        let mut inner = queue.lock();
        inner.is_dropped = true;
        let unread_bytes = inner.chunks.drain(..).map(|data| data.len()).sum();
        drop(inner);
        queue.window.reopen(unread_bytes);
    }
}

impl fmt::Debug for Body {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Body").field("ended", &self.queue.is_none()).finish_non_exhaustive()
    }
}

/// The receive window of a stream.
pub(crate) trait Window: Send + Sync {
    /// Reopens the window for `bytes` bytes that were read or dropped.
    fn reopen(&self, bytes: usize);

    /// See [`Body::leave_connection_window`].
    fn leave_connection_window(&self);
}

/// Received data that the service has not read yet.
pub(crate) struct BodyQueue {
    inner: Mutex<Inner>,
    window: Arc<dyn Window>,
}

#[derive(Default)]
struct Inner {
    chunks: VecDeque<Bytes>,
    /// `None` until the body has ended, and again after the service has read the end.
    end: Option<BodyEnd>,
    /// The service has dropped the [`Body`].
    is_dropped: bool,
    waker: Option<Waker>,
}

/// The end of a body.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum BodyEnd {
    NoTrailers,
    Trailers(HeaderMap),
    Aborted(Reason),
}

impl BodyQueue {
    pub(crate) fn new(window: Arc<dyn Window>) -> Self {
        Self { inner: Mutex::default(), window }
    }

    /// Adds received data. Returns false if the service has dropped the body. In this case, the
    /// caller must reopen the window.
    pub(crate) fn push(&self, data: Bytes) -> bool {
        let mut inner = self.lock();
        if inner.is_dropped {
            return false;
        }
        inner.chunks.push_back(data);
        Self::wake(inner);
        true
    }

    /// Records the end of the body. Only the first call has an effect.
    pub(crate) fn end(&self, end: BodyEnd) {
        let mut inner = self.lock();
        if inner.end.is_none() {
            inner.end = Some(end);
        }
        Self::wake(inner);
    }

    fn wake(mut inner: MutexGuard<'_, Inner>) {
        let waker = inner.waker.take();
        drop(inner);
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use http_body::Body as _;
    use std::sync::atomic::{AtomicUsize, Ordering};

    /// Counts the bytes for which the window was reopened.
    #[derive(Default)]
    struct ReopenedBytes(AtomicUsize);

    impl Window for ReopenedBytes {
        fn reopen(&self, bytes: usize) {
            self.0.fetch_add(bytes, Ordering::Relaxed);
        }

        fn leave_connection_window(&self) {}
    }

    /// Returns a body whose `content-length` is `len`, its queue, and the window.
    fn body(len: Option<u64>) -> (Body, Arc<BodyQueue>, Arc<ReopenedBytes>) {
        let window = Arc::<ReopenedBytes>::default();
        let queue = Arc::new(BodyQueue::new(Arc::clone(&window) as Arc<dyn Window>));
        (Body::new(Arc::clone(&queue), len), queue, window)
    }

    /// Polls for the next frame. Returns `None` if it is pending, and `Some(None)` at the end of the body.
    fn read(body: &mut Body) -> Option<Option<Result<Frame<Bytes>, BodyError>>> {
        match Pin::new(body).poll_frame(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(frame) => Some(frame),
            Poll::Pending => None,
        }
    }

    #[test]
    fn the_window_is_reopened_for_data_that_was_read_or_dropped() {
        let (mut body, queue, window) = body(None);
        let reopened = || window.0.load(Ordering::Relaxed);
        assert!(["one", "three", "seven"].map(|text| queue.push(text.into())).iter().all(|ok| *ok));
        assert_eq!(reopened(), 0);
        let first =
            read(&mut body).flatten().expect("a frame is queued").expect("the body is not aborted");
        assert_eq!(first.into_data().ok(), Some("one".into()));
        assert_eq!(reopened(), 3);
        drop(body);
        assert_eq!(reopened(), 13);
        assert!(!queue.push("late".into()), "the caller must reopen the window");
        assert_eq!(reopened(), 13);
    }

    #[test]
    fn the_size_hint_decreases_as_data_is_read() {
        let (mut body, queue, _) = body(Some(8));
        for (text, remaining) in [("three", 3), ("one", 0)] {
            queue.push(text.into());
            read(&mut body).flatten().expect("a frame is queued").expect("the body is not aborted");
            assert_eq!(body.size_hint().exact(), Some(remaining));
        }
        assert!(
            !body.is_end_stream() && read(&mut body).is_none(),
            "the body stays open until END_STREAM"
        );
        queue.end(BodyEnd::NoTrailers);
        assert!(body.is_end_stream());
        assert!(matches!(read(&mut body), Some(None)));
    }

    #[test]
    fn only_an_incomplete_body_ends_with_an_error() {
        for (ends_before_abort, expected) in [(true, None), (false, Some(Reason::CANCEL))] {
            let (mut body, queue, _) = body(None);
            queue.push("data".into());
            if ends_before_abort {
                queue.end(BodyEnd::NoTrailers);
            }
            // The stream is closed before the service has read the data.
            queue.end(BodyEnd::Aborted(Reason::CANCEL));
            assert!(matches!(read(&mut body), Some(Some(Ok(_)))), "received data can be read");
            let end = read(&mut body).expect("the body has ended");
            assert_eq!(end.map(|end| end.expect_err("all data was already read").reason), expected);
            assert!(matches!(read(&mut body), Some(None)), "an error is reported once");
        }
    }
}
