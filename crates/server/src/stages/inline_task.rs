//! Lets the driver's thread poll a client connection, instead of waking the thread of that connection.
//!
//! At a low rate, each response would wake a sleeping worker of tokio, and that worker wakes a second one to look for
//! more work. This costs more than encoding and sending the response. So `crates/serve` wraps each HTTP/2 connection in
//! an [`InlineTask`]. While the driver's thread applies entries, it records which connections are woken
//! ([`collect_wakes`]), and polls them itself at the end of its turn (`stages/driver_loop.rs`). All other wake-ups,
//! such as those for received data, go to the connection's own task.
//!
//! Invariants:
//! - each wake-up is followed by a poll that starts after it, on one of the two threads;
//! - neither thread waits while the other one polls.

use crate::sync::{Mutex, MutexGuard, lock};
use net::Boxed;
use std::cell::{Cell, RefCell};
use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use tokio::runtime::{Handle, RuntimeFlavor};

limits::limit! {
    /// Maximum number of client connections whose responses the driver's thread sends itself in one turn. A higher
    /// limit would delay the messages of raft. Further connections are woken on their own threads.
    const INLINE_TASKS_MAX: usize = 8, random_min 0;
}

thread_local! {
    /// The tasks that this thread has woken. `None` outside of [`collect_wakes`].
    static COLLECTED: RefCell<Option<Vec<Arc<Shared>>>> = const { RefCell::new(None) };
    static IS_POLLING_INLINE: Cell<bool> = const { Cell::new(false) };
}

/// A future that the driver's thread can poll too. The wrapped future must not block, and must not call
/// `tokio::task::block_in_place`, while it runs on that thread.
pub struct InlineTask {
    shared: Arc<Shared>,
    /// `shared` as a waker, for the wrapped future.
    waker: Waker,
}

struct Shared {
    state: Mutex<State>,
    /// The runtime of the owning task, which also gets the timers and tasks that the future creates on other threads.
    runtime: Option<Handle>,
}

struct State {
    future: Slot,
    /// The waker of the task that owns the [`InlineTask`].
    owner: Waker,
    /// Whether the owning task has been woken since it last started to poll the future.
    is_owner_woken: bool,
}

enum Slot {
    Idle(Boxed<'static, ()>),
    /// A thread has taken the future to poll it.
    Polling,
    /// The future has completed or panicked on the driver's thread.
    Finished(std::thread::Result<()>),
    /// The [`InlineTask`] has completed or was dropped.
    Closed,
}

impl InlineTask {
    /// Wraps `future`. Call this on the runtime that will poll the result.
    #[must_use]
    pub fn new(future: Boxed<'static, ()>) -> Self {
        let state = State {
            future: Slot::Idle(future),
            owner: Waker::noop().clone(),
            is_owner_woken: true,
        };
        let runtime = Handle::try_current().ok();
        let shared = Arc::new(Shared { state: Mutex::new(state), runtime });
        Self { waker: Arc::clone(&shared).into(), shared }
    }

    /// Returns false where `tokio::task::block_in_place` would panic.
    #[must_use]
    pub fn can_block_in_place() -> bool {
        !IS_POLLING_INLINE.get() && Handle::current().runtime_flavor() == RuntimeFlavor::MultiThread
    }
}

impl Future for InlineTask {
    type Output = ();

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        let mut state = self.shared.lock();
        state.owner.clone_from(context.waker());
        let mut future = match std::mem::replace(&mut state.future, Slot::Polling) {
            Slot::Idle(future) => future,
            // If this task was woken for the future, the driver's thread wakes it again after its poll.
            Slot::Polling => return Poll::Pending,
            Slot::Finished(Err(panic)) => {
                drop(state);
                resume_unwind(panic)
            }
            Slot::Finished(Ok(())) | Slot::Closed => {
                state.future = Slot::Closed;
                return Poll::Ready(());
            }
        };
        state.is_owner_woken = false;
        drop(state);
        let result = future.as_mut().poll(&mut Context::from_waker(&self.waker));
        let slot = if result.is_ready() { Slot::Closed } else { Slot::Idle(future) };
        self.shared.lock().future = slot;
        result
    }
}

impl Drop for InlineTask {
    fn drop(&mut self) {
        // The future contains wakers, which keep `Shared` alive. It can call them when it is dropped, so the lock must
        // be released first.
        let future = std::mem::replace(&mut self.shared.lock().future, Slot::Closed);
        drop(future);
    }
}

impl fmt::Debug for InlineTask {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("InlineTask").finish_non_exhaustive()
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }

    /// Polls the future on this thread, unless the owning task is about to poll it, or polls it now.
    fn poll_inline(self: Arc<Self>) {
        let mut state = self.lock();
        if state.is_owner_woken {
            return;
        }
        let mut future = match std::mem::replace(&mut state.future, Slot::Polling) {
            Slot::Idle(future) => future,
            other => {
                // The owner's poll may have started before the wake-up.
                state.future = other;
                return wake_owner(state);
            }
        };
        drop(state);
        let _runtime = self.runtime.as_ref().map(Handle::enter);
        let waker = Waker::from(Arc::clone(&self));
        IS_POLLING_INLINE.set(true);
        // A panic must end the connection, and not the member.
        let result = catch_unwind(AssertUnwindSafe(|| {
            future.as_mut().poll(&mut Context::from_waker(&waker))
        }));
        IS_POLLING_INLINE.set(false);
        let mut state = self.lock();
        match (&state.future, result) {
            (Slot::Closed, _) => {}
            (_, Ok(Poll::Pending)) => {
                state.future = Slot::Idle(future);
                if state.is_owner_woken {
                    wake_owner(state);
                }
            }
            (_, result) => {
                state.future = Slot::Finished(result.map(drop));
                wake_owner(state);
            }
        }
    }
}

fn wake_owner(mut state: MutexGuard<'_, State>) {
    state.is_owner_woken = true;
    let owner = state.owner.clone();
    drop(state);
    owner.wake();
}

impl Wake for Shared {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        // The access fails while the thread exits.
        let is_collected = COLLECTED.try_with(|collected| match &mut *collected.borrow_mut() {
            Some(tasks) if tasks.len() < INLINE_TASKS_MAX.get() => {
                tasks.push(Arc::clone(self));
                true
            }
            _ => false,
        });
        if is_collected != Ok(true) {
            wake_owner(self.lock());
        }
    }
}

/// Runs `work`, and returns the tasks that it has woken with its result.
pub(crate) fn collect_wakes<T>(work: impl FnOnce() -> T) -> (T, WokenTasks) {
    COLLECTED.set(Some(Vec::new()));
    // If `work` panics, the clients must still receive its responses, and later errors.
    let result = catch_unwind(AssertUnwindSafe(work));
    let tasks = WokenTasks(COLLECTED.take().unwrap_or_default());
    (result.unwrap_or_else(|panic| resume_unwind(panic)), tasks)
}

/// Tasks that need a poll. If this value is dropped instead, their own threads are woken.
#[derive(Default)]
pub(crate) struct WokenTasks(Vec<Arc<Shared>>);

impl WokenTasks {
    /// Polls the tasks on this thread, which must hold no lock that they could need.
    pub(crate) fn poll(mut self) {
        self.0.drain(..).for_each(Shared::poll_inline);
    }
}

impl Drop for WokenTasks {
    fn drop(&mut self) {
        self.0.iter().for_each(|task| wake_owner(task.lock()));
    }
}

#[cfg(test)]
mod tests;
