//! The queues between the hub and the reader of a watch: responses to the reader, and commands to the hub. The hub
//! (`hub.rs`) is the background task that owns the gRPC stream of all watches of a client. The reader is the
//! application's side of one watch.
//!
//! The queue of responses is bounded. If the reader is too slow, the hub cancels the watch at the server, and starts it
//! again after the reader has taken all responses ([`Push::Full`]). A slow reader therefore needs limited memory, does
//! not delay other watches, and misses no events unless the server compacts them first.

use crate::command_queue::CommandQueue;
use crate::{Error, Result};
use api::etcdserverpb::{WatchCreateRequest, WatchResponse};
use parking_lot::{Mutex, MutexGuard};
use std::collections::VecDeque;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

limits::limit! {
    /// Maximum bytes of events in the queue of a watch. Events that were read still count until the queue is empty.
    /// Above this limit, the hub cancels the watch at the server until the reader has emptied the queue.
    pub(super) const UNREAD_EVENTS_BYTES: usize = 64 << 20, random_min 1;
}

/// A command of a reader. The number identifies the watch.
#[derive(Debug)]
pub(super) enum Command {
    Open(u64, WatchCreateRequest, ResponseQueue),
    Close(u64),
    /// The reader has taken all responses of a paused watch.
    Resume(u64),
    /// Requests a progress notification for the whole stream.
    Progress,
}

/// The queue of commands to the hub.
pub(super) type Commands = CommandQueue<Command>;

/// The hub's end of the queue of responses. Dropping it ends the watch.
#[derive(Debug, Default)]
pub(super) struct ResponseQueue(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    /// The server has started the watch.
    started: bool,
    responses: VecDeque<WatchResponse>,
    /// The size of all responses that were added since the queue was last empty.
    bytes_since_empty: usize,
    /// The hub has canceled the watch until the queue is empty.
    paused: bool,
    /// The error that has ended the watch. The reader receives it after the remaining responses.
    end: Option<Error>,
    waker: Option<Waker>,
}

/// The state of the queue after a response was added.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Push {
    Queued,
    /// The response was added, but exceeds the limit. The hub must cancel the watch until `Command::Resume`.
    Full,
}

impl ResponseQueue {
    /// Changes the state, and wakes the reader.
    fn update<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let mut state = lock(&self.0);
        let result = change(&mut state);
        let waker = state.waker.take();
        drop(state);
        if let Some(waker) = waker {
            waker.wake();
        }
        result
    }

    /// Notifies the reader that the server has started the watch.
    pub(super) fn start(&self) {
        self.update(|state| state.started = true);
    }

    /// Adds a response. `bytes` is its size, which counts towards [`UNREAD_EVENTS_BYTES`].
    pub(super) fn push(&self, response: WatchResponse, bytes: usize) -> Push {
        self.update(|state| {
            state.bytes_since_empty += bytes;
            state.responses.push_back(response);
            state.paused = state.bytes_since_empty > UNREAD_EVENTS_BYTES.get();
            if state.paused { Push::Full } else { Push::Queued }
        })
    }

    /// Ends the watch. If it is called again, the first error remains.
    pub(super) fn end(&self, error: Error) {
        self.update(|state| {
            state.end.get_or_insert(error);
        });
    }
}

impl Drop for ResponseQueue {
    fn drop(&mut self) {
        // The hub drops a queue only after it has ended the watch, or after the reader was dropped. So a reader
        // receives this error only if the hub itself was dropped.
        self.end(Error::runtime_stopped());
    }
}

fn lock(state: &Mutex<State>) -> MutexGuard<'_, State> {
    state.lock()
}

/// The reader's end of the queue of responses. Dropping it closes the watch.
#[derive(Debug)]
pub(super) struct Reader {
    state: Arc<Mutex<State>>,
    commands: Commands,
    /// Identifies the watch in commands.
    number: u64,
    /// `poll` has returned the error that ended the watch.
    has_ended: bool,
}

impl Reader {
    pub(super) fn new(queue: &ResponseQueue, commands: Commands, number: u64) -> Reader {
        Reader { state: Arc::clone(&queue.0), commands, number, has_ended: false }
    }

    /// Ready when the server has started the watch, or has rejected it.
    pub(super) fn poll_started(&self, cx: &Context<'_>) -> Poll<Result<()>> {
        let mut state = lock(&self.state);
        match &state.end {
            _ if state.started => Poll::Ready(Ok(())),
            Some(error) => Poll::Ready(Err(error.clone())),
            None => {
                state.waker = Some(cx.waker().clone());
                Poll::Pending
            }
        }
    }

    /// Returns the next response, or after the last one, the error that has ended the watch. Resumes a paused watch
    /// when the queue becomes empty.
    pub(super) fn poll(&mut self, cx: &Context<'_>) -> Poll<Result<WatchResponse>> {
        let mut state = lock(&self.state);
        let Some(response) = state.responses.pop_front() else {
            if let Some(error) = &state.end {
                self.has_ended = true;
                return Poll::Ready(Err(error.clone()));
            }
            state.waker = Some(cx.waker().clone());
            return Poll::Pending;
        };
        if state.responses.is_empty() {
            state.bytes_since_empty = 0;
            if std::mem::take(&mut state.paused) {
                self.commands.push(Command::Resume(self.number));
            }
        }
        Poll::Ready(Ok(response))
    }

    pub(super) fn request_progress(&self) {
        self.commands.push(Command::Progress);
    }

    pub(super) fn has_ended(&self) -> bool {
        self.has_ended
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        self.commands.push(Command::Close(self.number));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a response that the test recognizes by its `compact_revision`.
    fn response(revision: i64) -> WatchResponse {
        WatchResponse { compact_revision: revision, ..WatchResponse::default() }
    }

    #[test]
    fn a_slow_reader_pauses_its_watch_and_misses_no_event() {
        let _limit = UNREAD_EVENTS_BYTES.set(10);
        let (queue, commands) = (ResponseQueue::default(), Commands::default());
        let mut reader = Reader::new(&queue, commands.clone(), 7);
        let cx = Context::from_waker(Waker::noop());
        assert_eq!(queue.push(response(1), 10), Push::Queued);
        assert_eq!(queue.push(response(2), 1), Push::Full);
        queue.end(Error::LeaseLost(1));
        let mut next = || match reader.poll(&cx) {
            Poll::Ready(result) => result.map(|response| response.compact_revision).ok(),
            Poll::Pending => panic!("the queue has a response or an error"),
        };
        assert_eq!(next(), Some(1));
        assert!(commands.drain().is_empty(), "the watch stays paused while a response is unread");
        assert_eq!(next(), Some(2));
        assert!(matches!(commands.drain()[..], [Command::Resume(7)]));
        assert_eq!((next(), next()), (None, None), "every further poll returns the error");
        drop(reader);
        assert!(matches!(commands.drain()[..], [Command::Close(7)]));
    }
}
