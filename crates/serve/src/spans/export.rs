//! Sends spans to the collector in batches.

use super::messages::{EXPORT, ExportRequest, ExportResponse, request};
use super::{FinishedSpan, Shared, Tracer, Tracing};
use client::{Client, Config};
use net::boxed;
use std::hash::RandomState;
use std::iter::from_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};

/// Maximum time for which a member delays its shutdown to send its last spans.
const LAST_SPANS_TIMEOUT: Duration = Duration::from_secs(1);

limits::limit! {
    /// Maximum number of spans that wait for the collector. Further ones are dropped and counted.
    const WAITING_SPANS_MAX: usize = 8192, random_min 1;

    /// Maximum number of spans in one request to the collector.
    const SPAN_BATCH_MAX: usize = 512, random_min 1;

    /// Maximum time to collect spans for one request. A full batch is sent immediately.
    const SPAN_INTERVAL: Duration = Duration::from_secs(1), random_min Duration::from_millis(1);

    /// Maximum time to wait for a response of the collector.
    const COLLECTOR_TIMEOUT: Duration = Duration::from_secs(10), random_min Duration::from_millis(1);

}

/// The task that sends spans. [`Exporter::end`] stops it.
#[derive(Debug)]
pub struct Exporter {
    stop: oneshot::Sender<()>,
    task: JoinHandle<()>,
}

impl Exporter {
    /// Starts the task. The collector does not have to be available yet.
    ///
    /// # Errors
    /// The address of the collector is invalid.
    ///
    /// # Panics
    /// Outside of a tokio runtime.
    pub(crate) fn start(settings: Tracing) -> client::Result<(Tracer, Exporter)> {
        let collector = Config::new([&settings.address]);
        Self::start_with(collector, settings)
    }

    fn start_with(collector: Config, settings: Tracing) -> client::Result<(Tracer, Exporter)> {
        let collector = collector.timeout(COLLECTOR_TIMEOUT.get()).connect()?;
        let (queue, finished) = mpsc::channel(WAITING_SPANS_MAX.get());
        let (stop, stopped) = oneshot::channel();
        let dropped = Arc::<AtomicU64>::default();
        let shared = Shared {
            queue,
            per_million: u64::from(settings.per_million),
            random: RandomState::new(),
            random_counter: AtomicU64::new(0),
            dropped: Arc::clone(&dropped),
        };
        let task = tokio::spawn(boxed(send(collector, settings, finished, dropped, stopped)));
        Ok((Tracer(Arc::new(shared)), Exporter { stop, task }))
    }

    /// Sends the remaining spans, but waits only for a limited time.
    pub async fn end(self) {
        // This fails only if the task has panicked or was cancelled.
        let _ = self.stop.send(());
        let abort = self.task.abort_handle();
        if timeout(LAST_SPANS_TIMEOUT, self.task).await.is_err() {
            abort.abort();
        }
    }
}

async fn send(
    collector: Client,
    settings: Tracing,
    mut finished: mpsc::Receiver<FinishedSpan>,
    dropped: Arc<AtomicU64>,
    mut stopped: oneshot::Receiver<()>,
) {
    let (mut spans, mut is_stopping) = (Vec::new(), false);
    let mut next_warning = Instant::now();
    loop {
        let mut interval = pin!(sleep(SPAN_INTERVAL.get()));
        while !is_stopping && spans.len() < SPAN_BATCH_MAX.get() {
            tokio::select! {
                Some(span) = finished.recv() => spans.push(span),
                () = &mut interval => break,
                _ = &mut stopped => is_stopping = true,
            }
        }
        let space = SPAN_BATCH_MAX.get().saturating_sub(spans.len());
        spans.extend(from_fn(|| finished.try_recv().ok()).take(space));
        if !spans.is_empty() {
            export(&collector, request(&settings, &spans)).await;
            spans.clear();
        }
        let is_last = is_stopping && finished.is_empty();
        // An overload causes one warning per interval, instead of one per batch.
        if is_last || Instant::now() >= next_warning {
            let dropped = dropped.swap(0, Ordering::Relaxed);
            if dropped > 0 {
                tracing::warn!(dropped, "dropped spans because the collector cannot keep up");
                next_warning = Instant::now() + SPAN_INTERVAL.get();
            }
        }
        if is_last {
            return;
        }
    }
}

async fn export(collector: &Client, request: ExportRequest) {
    match collector.call::<_, ExportResponse>(EXPORT, &request).await {
        Ok(ExportResponse { partial_success: Some(result) }) if result.rejected_spans > 0 => {
            let (rejected, error) = (result.rejected_spans, result.error_message);
            tracing::warn!(rejected, error, "the collector rejected some spans");
        }
        Ok(_) => {}
        Err(error) => {
            tracing::warn!(error = go::error_text(&error), "failed to send spans to the collector")
        }
    }
}

#[cfg(test)]
mod tests;
