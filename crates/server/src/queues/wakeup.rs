//! Channels of threads that sleep until there is work.
//!
//! A blocking receiver of `crossbeam_channel` first calls `sched_yield` several times, which is quicker than sleeping
//! if the next item arrives within microseconds. At everyday load, items arrive less often, and these system calls cost
//! more than the work. So a thread that uses [`receive`] parks as soon as its channel is empty, and [`WakingSender`]
//! unparks it.

use crate::sync::{Parker, Receiver, Sender, Unparker, unbounded};
use crossbeam_channel::{RecvTimeoutError, SendError, TryRecvError, TrySendError};
use std::sync::Arc;
use std::time::Instant;

/// The sender of a channel whose receiver sleeps with the [`Parker`] that was passed to [`WakingSender::new`]. A
/// wake-up that arrives before the thread sleeps is remembered, so none is lost.
#[derive(Debug)]
pub(crate) struct WakingSender<T>(Arc<Inner<T>>);

/// The part that all clones of a [`WakingSender`] share. Many requests clone and drop a handle of the member with its
/// senders, so only dropping the last clone may wake the thread.
#[derive(Debug)]
struct Inner<T> {
    /// `None` only in `drop`.
    sender: Option<Sender<T>>,
    /// [`WakingSender::try_send`] rejects an item if the channel already has this many items; `send` ignores the limit.
    /// It is `usize::MAX` unless the channel comes from [`WakingSender::for_requests`].
    items_max: usize,
    wake: Unparker,
}

impl<T> WakingSender<T> {
    pub(crate) fn new(sender: Sender<T>, parker: &Parker) -> Self {
        Self::with_limit(sender, usize::MAX, parker)
    }

    fn with_limit(sender: Sender<T>, items_max: usize, parker: &Parker) -> Self {
        Self(Arc::new(Inner { sender: Some(sender), items_max, wake: parker.unparker().clone() }))
    }

    /// Creates a channel for requests that contain a sender for their reply. When the receiver is dropped, the queued
    /// requests are dropped too, so the requesters learn that there is no reply. A bounded channel of
    /// `crossbeam_channel` would keep the requests after its receiver is dropped. So this channel is unbounded, and
    /// `try_send` enforces `items_max`. Threads that send at the same time can exceed that limit by one each.
    #[allow(clippy::disallowed_methods, reason = "`try_send` has a limit")]
    pub(crate) fn for_requests(items_max: usize, parker: &Parker) -> (Self, Receiver<T>) {
        let (sender, receiver) = unbounded();
        (Self::with_limit(sender, items_max, parker), receiver)
    }

    fn sender(&self) -> &Sender<T> {
        self.0.sender.as_ref().expect("only `drop` takes it")
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.sender().is_empty()
    }

    /// Sends an item. If the channel is bounded and full, this waits for space.
    pub(crate) fn send(&self, item: T) -> Result<(), SendError<T>> {
        self.sender().send(item)?;
        self.0.wake.unpark();
        Ok(())
    }

    /// Sends an item, or returns it if the channel is full or has `items_max` items.
    pub(crate) fn try_send(&self, item: T) -> Result<(), TrySendError<T>> {
        if self.sender().len() >= self.0.items_max {
            return Err(TrySendError::Full(item));
        }
        self.sender().try_send(item)?;
        self.0.wake.unpark();
        Ok(())
    }
}

impl<T> Clone for WakingSender<T> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<T> Drop for Inner<T> {
    /// Closes the channel, and only then wakes the thread, so that it can exit.
    fn drop(&mut self) {
        drop(self.sender.take());
        self.wake.unpark();
    }
}

/// Waits for the next item until `deadline`; `None` means no limit. `parker` must be the one that was passed to the
/// channel's [`WakingSender`].
pub(crate) fn receive<T>(
    from: &Receiver<T>,
    parker: &Parker,
    deadline: Option<Instant>,
) -> Result<T, RecvTimeoutError> {
    receive_unless(|| false, from, parker, deadline)
}

/// Like [`receive`], but also returns a timeout if the channel is empty and `is_interrupted` returns true. That
/// function is called each time before the thread parks, so code that changes its result must unpark the thread.
pub(crate) fn receive_unless<T>(
    is_interrupted: impl Fn() -> bool,
    from: &Receiver<T>,
    parker: &Parker,
    deadline: Option<Instant>,
) -> Result<T, RecvTimeoutError> {
    loop {
        match from.try_recv() {
            Ok(item) => return Ok(item),
            Err(TryRecvError::Disconnected) => return Err(RecvTimeoutError::Disconnected),
            Err(TryRecvError::Empty) => {}
        }
        if is_interrupted() {
            return Err(RecvTimeoutError::Timeout);
        }
        match deadline {
            Some(deadline) if deadline <= Instant::now() => return Err(RecvTimeoutError::Timeout),
            Some(deadline) => parker.park_deadline(deadline),
            None => parker.park(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sync::bounded;
    use std::time::Duration;

    #[test]
    fn each_send_and_the_disconnect_wake_the_receiver() {
        let (sender, receiver) = bounded(1);
        let parker = Parker::new();
        let sender = WakingSender::new(sender, &parker);
        let thread = std::thread::spawn(move || {
            let next = || receive(&receiver, &parker, None);
            std::iter::from_fn(|| next().ok()).sum::<u64>()
        });
        (1..=1000).for_each(|item| sender.clone().send(item).unwrap());
        drop(sender);
        assert_eq!(thread.join().unwrap(), 500_500);
    }

    #[test]
    fn dropping_a_clone_does_not_wake_the_receiver() {
        let (sender, _receiver) = bounded::<u8>(1);
        let parker = Parker::new();
        let sender = WakingSender::new(sender, &parker);
        drop(sender.clone());
        // A stored wake-up would end the sleep at once.
        let deadline = Instant::now() + Duration::from_millis(5);
        parker.park_deadline(deadline);
        assert!(Instant::now() >= deadline);
    }

    #[test]
    fn requests_are_dropped_with_their_receiver() {
        let (sender, receiver) = WakingSender::for_requests(2, &Parker::new());
        let (reply, result) = bounded::<()>(1);
        assert!(sender.try_send(reply).is_ok() && sender.try_send(bounded(1).0).is_ok());
        assert!(matches!(sender.try_send(bounded(1).0), Err(TrySendError::Full(_))));
        drop(receiver);
        assert_eq!(result.try_recv(), Err(TryRecvError::Disconnected));
        assert!(matches!(sender.try_send(bounded(1).0), Err(TrySendError::Disconnected(_))));
    }

    #[test]
    fn a_receive_times_out_at_the_deadline_unless_an_item_is_queued() {
        let (sender, receiver) = bounded::<u8>(1);
        let parker = Parker::new();
        let sender = WakingSender::new(sender, &parker);
        let deadline = Instant::now() + Duration::from_millis(2);
        let timeout = receive(&receiver, &parker, Some(deadline));
        assert_eq!(timeout, Err(RecvTimeoutError::Timeout));
        assert!(Instant::now() >= deadline);
        assert!(sender.try_send(1).is_ok() && sender.try_send(2).is_err());
        assert_eq!(receive(&receiver, &parker, Some(deadline)), Ok(1));
    }
}
