//! [`Watcher`]: the handle from which the application reads the events of a watch.

use super::queue::Reader;
use crate::Result;
use api::etcdserverpb::WatchResponse;
use bytes::Buf as _;
use futures_util::Stream;
use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll};

/// A running watch. Dropping it cancels the watch.
#[derive(Debug)]
#[must_use = "the watch ends when this value is dropped"]
pub struct Watcher {
    reader: Reader,
    /// Length of the prefix that is removed from the keys, for a [`Namespace`](crate::Namespace).
    prefix_len: usize,
}

impl Watcher {
    pub(super) fn new(reader: Reader) -> Watcher {
        Watcher { reader, prefix_len: 0 }
    }

    /// Returns the next response. The events of one revision are never split between responses. Cancel safe: if the
    /// future is dropped, no event is lost.
    ///
    /// # Errors
    /// If the watch cannot continue; all later calls return the same error. The error is
    /// [`Error::Compacted`](crate::Error::Compacted) if the next events were compacted before the watch received them.
    pub async fn next(&mut self) -> Result<WatchResponse> {
        poll_fn(|cx| self.poll(cx)).await
    }

    /// Requests a progress notification, which is a response without events. When [`next`](Watcher::next) returns it,
    /// all events up to the revision in its header have been returned. If the connection fails or the server is busy,
    /// the notification may never arrive.
    ///
    /// etcd before 3.4.31 or 3.5.13 cannot confirm a revision. The notification then has the revision of the last event.
    pub fn request_progress(&self) {
        self.reader.request_progress();
    }

    /// Makes the watcher remove `length` more bytes from the start of each key that it returns.
    pub(crate) fn strip_prefix(mut self, length: usize) -> Watcher {
        self.prefix_len += length;
        self
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Result<WatchResponse>> {
        let prefix_len = self.prefix_len;
        self.reader.poll(cx).map_ok(|mut response| {
            if prefix_len > 0 {
                let kvs = response
                    .events
                    .iter_mut()
                    .flat_map(|event| [&mut event.kv, &mut event.prev_kv]);
                for kv in kvs.flatten() {
                    kv.key.advance(prefix_len.min(kv.key.len()));
                }
            }
            response
        })
    }
}

/// The stream ends after the first error.
impl Stream for Watcher {
    type Item = Result<WatchResponse>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        // `has_ended` is true only after the error of the watch was returned.
        if self.reader.has_ended() {
            return Poll::Ready(None);
        }
        self.poll(cx).map(Some)
    }
}
