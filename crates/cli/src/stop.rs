//! Handles the signals that stop a command: SIGINT from Ctrl-C, or SIGTERM from a service manager.

use crate::exit::Exit;
use net::boxed;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::runtime::Handle;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;

/// A handle with which a command waits for SIGINT or SIGTERM, whichever arrives first. Clones wait for the same signal.
#[derive(Debug, Clone)]
pub struct Stop(watch::Receiver<Option<SignalKind>>);

/// Whether the command has called [`Stop::new`], and so handles the signals itself.
static IS_HANDLED: AtomicBool = AtomicBool::new(false);

impl Stop {
    /// Installs the signal handlers. After that, the signals do not end the process: the command must handle them.
    pub fn new() -> Result<Stop, Exit> {
        let stop = Stop::install()?;
        // Set the flag only after `install`. An earlier password prompt may have started a task that ends the process
        // on a signal, unless the flag is set (see `clean_up_before_end`). If the flag were set first, a signal before
        // `install` would be lost: that task would ignore it, and the command would not receive it.
        IS_HANDLED.store(true, Ordering::Relaxed);
        Ok(stop)
    }

    /// Starts a task that waits for SIGINT or SIGTERM, runs `clean_up`, and then ends the process. `clean_up` does not
    /// run at a normal exit. The password prompt uses this to restore the terminal. Has no effect outside of a tokio
    /// runtime, or if the command handles the signals itself ([`Stop::new`]).
    pub fn clean_up_before_end(clean_up: impl FnOnce() + Send + 'static) {
        if Handle::try_current().is_err() {
            return;
        }
        let Ok(stop) = Stop::install() else { return };
        // This task is never canceled: signal handlers cannot be uninstalled, so without the task the process would
        // ignore the signals.
        tokio::spawn(boxed(async move {
            let signal = stop.wait().await;
            if !IS_HANDLED.load(Ordering::Relaxed) {
                clean_up();
                std::process::exit(Stop::exit_by_signal(signal).code.into());
            }
        }));
    }

    fn install() -> Result<Stop, Exit> {
        let listen = |kind| {
            signal(kind).map_err(|error| Exit::error(format!("watching for signals: {error}")))
        };
        let mut interrupt = listen(SignalKind::interrupt())?;
        let mut terminate = listen(SignalKind::terminate())?;
        let (sender, receiver) = watch::channel(None);
        tokio::spawn(boxed(async move {
            let received = tokio::select! {
                _ = interrupt.recv() => SignalKind::interrupt(),
                _ = terminate.recv() => SignalKind::terminate(),
            };
            sender.send_replace(Some(received));
            // Keep the sender until all `Stop` handles are dropped. Later calls of `wait` return the stored signal.
            sender.closed().await;
        }));
        Ok(Stop(receiver))
    }

    /// Waits for the signal. Returns immediately if it has already arrived.
    pub async fn wait(&self) -> SignalKind {
        let mut stop = self.0.clone();
        let received = stop.wait_for(Option::is_some).await.map(|received| *received);
        match received {
            Ok(Some(received)) => received,
            // The task of `install` was dropped before a signal arrived.
            _ => std::future::pending().await,
        }
    }

    /// Returns the signal, if it has arrived.
    pub fn received(&self) -> Option<SignalKind> {
        *self.0.borrow()
    }

    /// Ends the process as the signal would have done without a handler. Unlike after a normal exit, the shell can then
    /// see that the command was interrupted, and also ends the script that runs it. Returns only if the signal does not
    /// end the process.
    pub fn exit_by_signal(signal: SignalKind) -> Exit {
        let signal = signal.as_raw_value();
        drop(signal_hook::low_level::emulate_default_handler(signal));
        // Shells report a signal with the exit code 128 plus the number of the signal.
        Exit::silent(u8::try_from(128 + signal).unwrap_or(1))
    }
}
