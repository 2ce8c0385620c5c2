//! Moves the tasks of a stream to a thread of their own, while the stream carries many bytes.
//!
//! The transport shares its thread with raft, which saves a wake-up for each message (`docs/decisions/0010-*.md`). With large
//! entries, copying and encrypting would use most of that thread. Sockets and timers stay registered with the transport's runtime.

use net::Boxed;
use parking_lot::Mutex;
use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};
use tokio::runtime::{Builder, Handle};

/// The time in which bytes are counted.
const PERIOD: Duration = Duration::from_millis(500);

limits::limit! {
    /// The bytes in `PERIOD` from which a stream gets its thread. It keeps the thread while it has three quarters of them. Below this
    /// rate, the wake-ups cost more than the work.
    const BUSY_STREAM_BYTES: u64 = 6 << 20, random_min 1 << 20;
}

/// With fewer processors, a further thread raises no rate, and its wake-ups cost a tenth more processor time.
const PROCESSORS_MIN: usize = 4;

static HAS_SPARE_PROCESSORS: AtomicBool = AtomicBool::new(false);

/// Lets the busy streams of this process have their own threads, if it uses enough processors.
pub fn use_processors(count: usize) {
    HAS_SPARE_PROCESSORS.store(count >= PROCESSORS_MIN, Ordering::Relaxed);
}

/// Clones refer to the same stream.
#[derive(Debug, Clone, Default)]
pub(crate) struct StreamThread(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    bytes: u64,
    counted_from: Option<Instant>,
    runtime: Option<Handle>,
}

impl StreamThread {
    /// Counts transferred bytes, and starts the thread if they are many.
    pub(crate) fn record(&self, bytes: u64) {
        if !HAS_SPARE_PROCESSORS.load(Ordering::Relaxed) {
            return;
        }
        let mut state = self.0.lock();
        state.bytes += bytes;
        if state.bytes >= BUSY_STREAM_BYTES.get() && state.runtime.is_none() {
            state.bytes = 0;
            if state
                .counted_from
                .replace(Instant::now())
                .is_some_and(|from| from.elapsed() < PERIOD)
            {
                state.runtime = self.start();
            }
        }
    }

    /// Returns `None` if the system has no further thread. The tasks then stay where they are.
    fn start(&self) -> Option<Handle> {
        let (sender, handle) = std::sync::mpsc::sync_channel(1);
        let state = Arc::clone(&self.0);
        let run = move || {
            let Ok(runtime) = Builder::new_current_thread().enable_time().build() else { return };
            sender.send(runtime.handle().clone()).expect("the caller waits");
            loop {
                runtime.block_on(async { tokio::time::sleep(PERIOD).await });
                let mut state = state.lock();
                if std::mem::take(&mut state.bytes) <= BUSY_STREAM_BYTES.get() / 4 * 3 {
                    *state = State::default();
                    return;
                }
            }
        };
        std::thread::Builder::new().name("stream".to_owned()).spawn(run).ok()?;
        handle.recv().ok()
    }

    pub(crate) fn runtime(&self) -> Option<Handle> {
        self.0.lock().runtime.clone()
    }

    /// Runs a task of this stream.
    pub(crate) async fn run(self, task: Boxed<'static, ()>) {
        run_on(|| self.runtime(), task).await;
    }
}

/// Runs `task` here, or on the runtime that `other` returns until that one shuts down.
pub(crate) async fn run_on(other: impl Fn() -> Option<Handle>, task: Boxed<'static, ()>) {
    let owned = OwnedTask(Arc::new(Mutex::new(Some(task))));
    let poll_here = |context: &mut Context<'_>| match other() {
        None => poll(&owned.0, context).map(|()| None),
        runtime => Poll::Ready(runtime),
    };
    while let Some(runtime) = poll_fn(poll_here).await {
        let task = Arc::clone(&owned.0);
        let home = Handle::current();
        let moved = runtime.spawn(poll_fn(move |context| {
            let _home = home.enter();
            poll(&task, context)
        }));
        match moved.await {
            Ok(()) => return,
            Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
            Err(_) => {}
        }
    }
}

type Task = Mutex<Option<Boxed<'static, ()>>>;

fn poll(task: &Task, context: &mut Context<'_>) -> Poll<()> {
    task.lock().as_mut().map_or(Poll::Ready(()), |task| task.as_mut().poll(context))
}

/// Ends the task at once, wherever it runs. It must not use its timers after their runtime has shut down.
struct OwnedTask(Arc<Task>);

impl Drop for OwnedTask {
    fn drop(&mut self) {
        *self.0.lock() = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::sync::mpsc;
    use tokio::time::{sleep, timeout};

    #[tokio::test]
    async fn a_task_follows_the_load_and_ends_with_its_owner() {
        use_processors(16);
        let stream = StreamThread::default();
        let (sender, mut is_moved) = mpsc::channel(1);
        let task = tokio::spawn(stream.clone().run(net::boxed(async move {
            while sender.send(std::thread::current().name() == Some("stream")).await.is_ok() {
                sleep(Duration::from_millis(1)).await;
            }
        })));
        for is_busy in [false, true, false, true] {
            let load = async {
                while is_moved.recv().await.unwrap() != is_busy {
                    stream.record(if is_busy { 100 << 20 } else { 100 });
                }
            };
            timeout(Duration::from_secs(20), load).await.unwrap();
        }
        task.abort();
        assert!(task.await.unwrap_err().is_cancelled());
        assert!(is_moved.is_closed());
    }
}
