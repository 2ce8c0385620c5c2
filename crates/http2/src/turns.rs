//! Limits how many connections produce parts of large responses at the same time.
//!
//! The threads that produce large responses also serve small calls. If 100 connections produced
//! parts at once, each small call would wait for 100 parts. So a connection needs a permit, called
//! a turn, for each part, and only a few turns exist. Connections receive them in the order in which they request them.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The turns of a group of connections. Clones share the same turns.
#[derive(Debug, Clone)]
pub struct Turns(Arc<Semaphore>);

/// The permission to produce a part, until it is dropped.
#[derive(Debug)]
pub struct Turn {
    _permit: OwnedSemaphorePermit,
}

impl Turns {
    /// Allows `turns_max` connections to have a turn at the same time.
    #[must_use]
    pub fn new(turns_max: usize) -> Self {
        Self(Arc::new(Semaphore::new(turns_max)))
    }

    /// Acquires a turn, like `Semaphore::acquire`: waits until one is free. Dropping the result releases it.
    ///
    /// # Panics
    /// Never: the semaphore is not closed.
    pub async fn acquire(self) -> Turn {
        let permit = self.0.acquire_owned().await.expect("the semaphore is never closed");
        // Let all tasks that are ready run first, and let the runtime poll for I/O, so that small calls are served
        // between two parts.
        tokio::task::yield_now().await;
        Turn { _permit: permit }
    }
}

/// A future that completes when the connection gets its turn.
type NextTurn = Pin<Box<dyn Future<Output = Turn> + Send>>;

/// Whether a connection has a turn, or waits for one.
#[derive(Default)]
pub(crate) enum TurnState {
    /// The connection has no part to produce.
    #[default]
    Idle,
    Waiting(NextTurn),
    /// The connection has a turn.
    Granted(#[expect(dead_code, reason = "others wait until it is dropped")] Turn),
}

impl TurnState {
    /// Releases the current turn, if any, and requests the next one, unless the connection already waits for it.
    /// Returns true if the next turn was granted. Otherwise, the task is woken when this happens.
    pub(crate) fn poll(&mut self, turns: &Turns, cx: &mut Context<'_>) -> bool {
        let mut next: NextTurn = match std::mem::take(self) {
            Self::Waiting(next) => next,
            Self::Idle | Self::Granted(_) => Box::pin(turns.clone().acquire()),
        };
        let polled = next.as_mut().poll(cx);
        let is_granted = polled.is_ready();
        *self = match polled {
            Poll::Ready(turn) => Self::Granted(turn),
            Poll::Pending => Self::Waiting(next),
        };
        is_granted
    }
}
