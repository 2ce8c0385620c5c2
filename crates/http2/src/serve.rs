//! Serves one connection, from the client's preface to the shutdown. This is the entry point of the
//! crate: `crates/serve` calls [`serve`] for each HTTP/2 connection.

use crate::driver::{Driver, Service};
use crate::error::Error;
use crate::handler::Handler;
use crate::options::Options;
use crate::sync::{AtomicBool, Mutex, MutexGuard};
use bytes::{Bytes, BytesMut};
use std::future::{Future, poll_fn};
use std::pin::pin;
use std::sync::atomic::Ordering;
use std::sync::{Arc, PoisonError};
use std::task::{Context, Wake, Waker};
use tokio::io::{AsyncRead, AsyncWrite};

/// Serves an HTTP/2 connection until it ends.
///
/// `handler` receives each valid gRPC call first. The calls that it does not handle itself, and all requests that are
/// not gRPC, go to `service`, each in its own task.
///
/// `already_read` contains the bytes that the caller has read from `transport` to detect the protocol.
/// When `shutdown` completes, the client receives a GOAWAY, the open calls are finished, and the
/// connection is closed. To close the connection earlier, drop the returned future. The future must
/// run in a tokio runtime with time enabled.
///
/// # Errors
///
/// Returns an error if the connection did not end gracefully. In this case, too, all calls are
/// closed and all tasks of the connection have ended.
pub async fn serve<S, H, F>(
    transport: S,
    already_read: Bytes,
    options: Arc<Options>,
    handler: H,
    service: F,
    shutdown: impl Future<Output = ()>,
) -> Result<(), Error>
where
    S: AsyncRead + AsyncWrite + Unpin,
    H: Handler,
    F: Service,
{
    let input = BytesMut::from(already_read);
    let mut driver = Driver::new(transport, input, options, handler, service);
    let mut shutdown = pin!(shutdown);
    let shutdown_waker = Arc::new(ShutdownWaker {
        woken: AtomicBool::new(true),
        task_waker: Mutex::new(Waker::noop().clone()),
    });
    let waker_for_shutdown = Waker::from(Arc::clone(&shutdown_waker));
    // A copy of `shutdown_waker.task_waker`, so that each poll can compare it without the lock.
    let mut registered_waker = Waker::noop().clone();
    let mut is_shutting_down = false;
    let serving = poll_fn(|cx| {
        // Most wake-ups of this task are not caused by `shutdown`. So `shutdown` has a waker of its own, and is polled
        // only at the start and after that waker was called.
        if !is_shutting_down && !registered_waker.will_wake(cx.waker()) {
            registered_waker.clone_from(cx.waker());
            shutdown_waker.lock_task_waker().clone_from(&registered_waker);
        }
        if !is_shutting_down && shutdown_waker.woken.swap(false, Ordering::AcqRel) {
            is_shutting_down =
                shutdown.as_mut().poll(&mut Context::from_waker(&waker_for_shutdown)).is_ready();
            if is_shutting_down {
                driver.start_shutdown();
            }
        }
        driver.poll(cx)
    });
    let result = serving.await;
    driver.close_all_calls();
    if !matches!(result, Err(Error::Io(_))) {
        driver.close().await;
    }
    // Abort the service's tasks, and wait until they have stopped. `close_all_calls` returns their `JoinSet`; this
    // second call has nothing left to close.
    driver.close_all_calls().shutdown().await;
    result
}

/// The waker for the future `shutdown` of [`serve`]. It wakes the connection's task.
struct ShutdownWaker {
    /// Whether `shutdown` must be polled.
    woken: AtomicBool,
    /// The waker of the connection's task.
    task_waker: Mutex<Waker>,
}

impl ShutdownWaker {
    fn lock_task_waker(&self) -> MutexGuard<'_, Waker> {
        self.task_waker.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Wake for ShutdownWaker {
    fn wake(self: Arc<Self>) {
        self.woken.store(true, Ordering::Release);
        let task_waker = self.lock_task_waker().clone();
        task_waker.wake();
    }
}
