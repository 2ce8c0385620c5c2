//! Runs futures of a simulated member, without a runtime.

use net::Boxed;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Wake, Waker};

/// Futures that are polled together, in the order in which they were added.
#[derive(Default)]
pub(super) struct TaskSet {
    tasks: Vec<Boxed<'static, ()>>,
    woken: Arc<Woken>,
}

impl TaskSet {
    pub(super) fn spawn(&mut self, task: impl Future<Output = ()> + Send + 'static) {
        // In a test with a runtime, tokio's budget would otherwise delay the task until the test yields.
        self.tasks.push(Box::pin(tokio::task::unconstrained(task)));
        self.wake();
    }

    pub(super) fn wake(&self) {
        self.woken.wake_by_ref();
    }

    pub(super) fn has_work(&self) -> bool {
        !self.tasks.is_empty() && self.woken.0.load(Ordering::Relaxed)
    }

    pub(super) fn poll(&mut self) {
        self.woken.0.store(false, Ordering::Relaxed);
        let waker = Waker::from(Arc::clone(&self.woken));
        let mut context = Context::from_waker(&waker);
        self.tasks.retain_mut(|task| task.as_mut().poll(&mut context).is_pending());
    }
}

#[derive(Default)]
struct Woken(AtomicBool);

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}
