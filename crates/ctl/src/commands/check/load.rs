//! Generates the write load of `check perf` and `check datascale` with concurrent writers, and collects their results.

use crate::exit::error_text;
use crate::progress::Progress;
use crate::stop::Stop;
use client::Client;
use net::boxed;
use std::collections::BTreeMap;
use std::collections::hash_map::RandomState;
use std::hash::BuildHasher as _;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{Instant, interval, sleep_until};

/// Time between two updates of the progress of `check`.
const CHECK_UPDATE_INTERVAL: Duration = Duration::from_millis(500);

/// The keys to write.
#[derive(Debug, Clone)]
pub(super) struct Load {
    pub(super) prefix: String,
    /// The length of each key in bytes, without the prefix.
    pub(super) key_len: usize,
    /// The length of each value in bytes.
    pub(super) value_len: usize,
    /// The interval between the scheduled starts of two puts, across all writers; `None` to write as fast as possible.
    pub(super) put_interval: Option<Duration>,
    /// The number of puts of all writers together.
    pub(super) count: u64,
}

/// The results of the writers.
#[derive(Debug, Default)]
pub(super) struct Outcome {
    /// The duration of each successful put, in seconds.
    pub(super) durations: Vec<f64>,
    /// The number of failed puts for each error message.
    pub(super) errors: BTreeMap<String, u64>,
    /// The time from the first put to the last response.
    pub(super) total: Duration,
}

impl Outcome {
    /// Returns the successful puts per second.
    pub(super) fn rate(&self) -> f64 {
        len_as_f64(&self.durations) / self.total.as_secs_f64()
    }

    /// Returns the duration of the slowest successful put, in seconds.
    pub(super) fn slowest(&self) -> f64 {
        self.durations.iter().copied().fold(0.0, f64::max)
    }

    /// Returns the standard deviation of the durations.
    pub(super) fn deviation(&self) -> f64 {
        let mean = self.durations.iter().sum::<f64>() / len_as_f64(&self.durations);
        let squares = self.durations.iter().map(|duration| (duration - mean).powi(2));
        (squares.sum::<f64>() / len_as_f64(&self.durations)).sqrt()
    }
}

/// Returns the length of a list as a floating-point number, without a lossy `as` cast.
fn len_as_f64(list: &[f64]) -> f64 {
    list.iter().map(|_| 1.0).sum()
}

/// Writes with all clients concurrently, until all keys are written or a signal arrives.
pub(super) async fn put_all(load: Load, clients: Vec<Client>, stop: &Stop) -> Outcome {
    let (load, next) = (Arc::new(load), Arc::new(AtomicU64::new(0)));
    let start = Instant::now();
    let mut writers = JoinSet::new();
    for client in clients {
        let (load, next, stop) = (Arc::clone(&load), Arc::clone(&next), stop.clone());
        writers.spawn(boxed(async move {
            let mut outcome = Outcome::default();
            write(&load, &client, &next, start, &stop, &mut outcome).await;
            outcome
        }));
    }
    let mut progress = Progress::new();
    let mut update_interval = interval(CHECK_UPDATE_INTERVAL);
    let mut joining = pin!(writers.join_all());
    let outcomes = loop {
        tokio::select! {
            outcomes = &mut joining => break outcomes,
            _ = update_interval.tick() => progress.show(|| {
                // The progress is an estimate: a put counts as written as soon as a writer has scheduled it.
                let scheduled = next.load(Ordering::Relaxed).min(load.count);
                format!("{scheduled} of {} keys written", load.count)
            }),
        }
    };
    let mut all = Outcome::default();
    for outcome in outcomes {
        all.durations.extend(outcome.durations);
        for (error, count) in outcome.errors {
            *all.errors.entry(error).or_default() += count;
        }
    }
    all.total = start.elapsed();
    all
}

/// The work of one writer: puts keys until all are written, or a signal arrives. `next` is the number of the next key,
/// which all writers share.
///
/// After a signal, the writer still waits for the response to its last put. Otherwise, that put could create its key
/// after `check` has deleted the written keys.
async fn write(
    load: &Load,
    client: &Client,
    next: &AtomicU64,
    start: Instant,
    stop: &Stop,
    outcome: &mut Outcome,
) {
    let random = RandomState::new();
    loop {
        let nth = next.fetch_add(1, Ordering::Relaxed);
        if nth >= load.count || stop.received().is_some() {
            return;
        }
        if let Some(put_interval) = load.put_interval {
            let nanos = u64::try_from(put_interval.as_nanos()).unwrap_or(u64::MAX);
            tokio::select! {
                () = sleep_until(start + Duration::from_nanos(nanos.saturating_mul(nth))) => {}
                _ = stop.wait() => return,
            }
        }
        // The key is random, so that the writes are spread over the store. Zeros fill it up to its length.
        let mut key = load.prefix.clone().into_bytes();
        key.extend(random.hash_one(nth).to_be_bytes());
        key.resize(load.prefix.len() + load.key_len, 0);
        let sent = Instant::now();
        match client.put(key, vec![0; load.value_len]).await {
            Ok(_) => outcome.durations.push(sent.elapsed().as_secs_f64()),
            Err(error) => *outcome.errors.entry(error_text(&error)).or_default() += 1,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{connect, millis};
    use api::etcdserverpb::PutRequest;
    use client::EtcdError;
    use fake_server::{FakeServer, Outcome as ServerOutcome};

    #[test]
    fn an_outcome_computes_the_rate_the_maximum_and_the_standard_deviation() {
        let durations = vec![0.1, 0.3];
        let outcome = Outcome { durations, total: Duration::from_secs(4), ..Outcome::default() };
        assert!((outcome.rate() - 0.5).abs() < 1e-9);
        assert!((outcome.slowest() - 0.3).abs() < 1e-9);
        assert!((outcome.deviation() - 0.1).abs() < 1e-9);
    }

    #[tokio::test]
    async fn concurrent_writers_write_the_exact_number_of_keys() {
        for count in [0, 1, 3, 10] {
            let server = FakeServer::default();
            let outcome = write_keys(&server, count, None).await;
            assert_eq!(outcome.errors, BTreeMap::new());
            assert_eq!(server.requests::<PutRequest>("Put").len() as u64, count);
        }
    }

    /// Writes keys with three clients, and returns the results.
    async fn write_keys(
        server: &FakeServer,
        count: u64,
        put_interval: Option<Duration>,
    ) -> Outcome {
        let load = Load { prefix: "k".to_owned(), key_len: 16, value_len: 1, put_interval, count };
        let clients = (0..3).map(|_| connect(server)).collect();
        put_all(load, clients, &Stop::new().expect("the signal handlers are installed")).await
    }

    #[tokio::test(start_paused = true)]
    async fn slow_responses_do_not_reduce_the_rate() {
        let server = FakeServer::default();
        for _ in 0..10 {
            server.queue_outcome("Put", ServerOutcome::Delay(millis(150)));
        }
        let outcome = write_keys(&server, 10, Some(millis(100))).await;
        let times = server.times("Put");
        // A put starts every 100 ms. Round the times to tenths of a second, because timers can be 1 ms late.
        let tenths = times.iter().map(|time| ((*time - times[0]).as_millis() + 50) / 100);
        assert_eq!(tenths.collect::<Vec<_>>(), (0..10).collect::<Vec<_>>());
        // The last put starts after 900 ms and takes 150 ms, so the total is 1050 ms (compared in units of 10 ms).
        assert_eq!((outcome.durations.len(), outcome.total.as_millis() / 10), (10, 105));
    }

    #[tokio::test(start_paused = true)]
    async fn the_errors_of_all_writers_are_counted() {
        let server = FakeServer::default();
        for _ in 0..6 {
            server.queue_outcome("Put", ServerOutcome::Fail(EtcdError::NoSpace));
        }
        let outcome = write_keys(&server, 8, None).await;
        let error = "etcdserver: mvcc: database space exceeded".to_owned();
        assert_eq!(outcome.errors, BTreeMap::from([(error, 6)]));
        assert_eq!(outcome.durations.len(), 2);
    }
}
