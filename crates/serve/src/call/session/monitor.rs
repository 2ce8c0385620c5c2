//! The tasks that end streams when their client should move to another member.

use super::ResponseSink;
use crate::call::gate::Call;
use net::boxed;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::task::AbortHandle;

/// The open streams of a shared task, or `None` after the task has ended them.
type Streams<S> = Arc<Mutex<Option<BTreeMap<u64, S>>>>;

/// Monitors streams until it is dropped.
pub(super) enum Monitor<S> {
    Task(AbortHandle),
    /// The entry of one stream in a shared task.
    Entry(Streams<S>, u64),
}

impl<S> Monitor<S> {
    pub(super) fn spawn(task: impl Future<Output = ()> + Send + 'static) -> Self {
        Self::Task(tokio::spawn(boxed(task)).abort_handle())
    }
}

impl<S> Drop for Monitor<S> {
    fn drop(&mut self) {
        match self {
            Self::Task(task) => task.abort(),
            Self::Entry(streams, id) => {
                drop(streams.lock().as_mut().and_then(|open| open.remove(id)))
            }
        }
    }
}

/// Monitors the streams of one connection together. Some clients open a stream for each renewal, and a task for each
/// would cost more than the renewal.
pub(crate) struct SharedMonitor<S> {
    /// For the streams that do not need a leader, and for those that do.
    tasks: [Option<(Streams<S>, Monitor<S>)>; 2],
    last_id: u64,
}

impl<S: ResponseSink> SharedMonitor<S> {
    pub(crate) fn new() -> Self {
        Self { tasks: [None, None], last_id: 0 }
    }

    pub(super) fn add(&mut self, call: Call<'_>, sink: S) -> Monitor<S> {
        self.last_id += 1;
        let (id, task) = (self.last_id, &mut self.tasks[usize::from(call.caller().needs_leader)]);
        if let Some((streams, _)) = task
            && let Some(open) = &mut *streams.lock()
        {
            open.insert(id, sink);
            return Monitor::Entry(Arc::clone(streams), id);
        }
        let streams = Arc::new(Mutex::new(Some(BTreeMap::from([(id, sink)]))));
        let (interrupted, monitored) =
            (call.caller().interrupted(call.server()), Arc::clone(&streams));
        let monitor = Monitor::spawn(async move {
            let status = interrupted.await;
            let open = monitored.lock().take().unwrap_or_default();
            open.values().for_each(|sink| sink.end(status.clone()));
        });
        *task = Some((Arc::clone(&streams), monitor));
        Monitor::Entry(streams, id)
    }
}
