//! Spaces the syncs of a very busy member without peers.
//!
//! On a fast disk, each sync has only a few requests. Each such group wakes several threads, copies a path of the index,
//! and needs its own writes to the sockets. So the member fills all processors with small groups, and leaves none for a
//! compaction. A pause before the sync makes the groups larger, as a slower disk would.
//!
//! Clients that wait for a response before they send their next request gain nothing from a pause, and it lowers their
//! rate. So periods without pauses measure the rate, and the pauses end as soon as the member falls behind that rate.

use std::time::{Duration, Instant};

limits::limit! {
    /// Requests per second from which a member without peers spaces its syncs. Below, a pause collects too few requests.
    const PACED_RATE_MIN: u32 = 8000, random_min 1;
    /// Time between the starts of two spaced syncs. A longer time would save little.
    const SYNC_INTERVAL: Duration = Duration::from_millis(1), random_min Duration::from_micros(1);
}

/// A group of this size needs no pause, because each of its requests bears little of its cost.
const LARGE_GROUP: usize = 64;

/// The shortest and the longest period without pauses. It doubles each time that the pauses lower the rate.
const UNPACED_MIN: Duration = Duration::from_millis(100);
const UNPACED_MAX: Duration = Duration::from_secs(4);

/// The longest period with pauses. After it, the rate is measured again, because the clients can have changed.
const PACED_MAX: Duration = Duration::from_secs(2);

/// If a period with pauses lasts this long, the pauses are not what has lowered the rate.
const HARMLESS_AFTER: Duration = Duration::from_millis(500);

/// Rates vary by chance. So the pauses continue while the member keeps this share of the rate, at most `LAG_MAX` late.
const KEPT_SHARE_MIN: f64 = 0.94;
const LAG_MAX: Duration = Duration::from_millis(10);

/// The recent syncs, which determine the pause before the next one.
#[derive(Debug)]
pub(crate) struct SyncPacing {
    last_sync: Instant,
    /// The start of the present period, with or without pauses.
    since: Instant,
    /// The number of requests in that period.
    requests: usize,
    /// During a period with pauses, the requests per second before it.
    unpaced_rate: Option<f64>,
    /// The length of the present or the last period without pauses.
    unpaced_period: Duration,
}

impl SyncPacing {
    pub(crate) fn new(now: Instant) -> Self {
        Self {
            last_sync: now,
            since: now,
            requests: 0,
            unpaced_rate: None,
            unpaced_period: UNPACED_MIN,
        }
    }

    /// Returns the pause before a sync for which this number of requests is `waiting`, if it needs one.
    pub(crate) fn pause(&self, waiting: usize, now: Instant) -> Option<Duration> {
        let is_useful = self.unpaced_rate.is_some() && (1..LARGE_GROUP).contains(&waiting);
        let pause = (self.last_sync + SYNC_INTERVAL.get()).saturating_duration_since(now);
        (is_useful && !pause.is_zero()).then_some(pause)
    }

    /// Records a sync for a number of `requests` that has started at `began`.
    pub(crate) fn record_sync(&mut self, began: Instant, requests: usize) {
        self.last_sync = began;
        self.requests += requests;
        let elapsed = began.saturating_duration_since(self.since);
        match self.unpaced_rate {
            None if elapsed < self.unpaced_period => return,
            None => {
                let rate = self.requests as f64 / elapsed.as_secs_f64();
                if rate >= f64::from(PACED_RATE_MIN.get()) {
                    self.unpaced_rate = Some(rate);
                } else {
                    self.unpaced_period = UNPACED_MIN;
                }
            }
            Some(rate) => {
                let due = KEPT_SHARE_MIN * rate * elapsed.saturating_sub(LAG_MAX).as_secs_f64();
                if self.requests as f64 >= due && elapsed < PACED_MAX {
                    return;
                }
                self.unpaced_rate = None;
                self.unpaced_period = if elapsed >= HARMLESS_AFTER {
                    UNPACED_MIN
                } else {
                    (self.unpaced_period * 2).min(UNPACED_MAX)
                };
            }
        }
        (self.since, self.requests) = (began, 0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::VecDeque;

    const SYNC: Duration = Duration::from_micros(100);
    const RUN: Duration = Duration::from_secs(30);

    /// Requests that are served in `RUN`, and their syncs.
    #[derive(Debug, PartialEq)]
    struct Served {
        requests: usize,
        syncs: usize,
        longest_wait: Duration,
    }

    /// Serves the requests that arrive at the times in `arrivals`. With `waits_for_response`, the client of each request
    /// sends another one when it has its response.
    fn serve(mut arrivals: VecDeque<Duration>, waits_for_response: bool, is_paced: bool) -> Served {
        let start = Instant::now();
        let (mut pacing, mut now) = (SyncPacing::new(start), Duration::ZERO);
        let mut served = Served { requests: 0, syncs: 0, longest_wait: Duration::ZERO };
        while let Some(&first) = arrivals.front().filter(|_| now < RUN) {
            now = now.max(first);
            let waiting = |now| arrivals.partition_point(|arrival| *arrival <= now);
            now += pacing.pause(waiting(now), start + now).filter(|_| is_paced).unwrap_or_default();
            let group = waiting(now);
            pacing.record_sync(start + now, group);
            served.requests += group;
            served.syncs += 1;
            served.longest_wait = served.longest_wait.max(now.saturating_sub(first));
            now += SYNC;
            arrivals.drain(..group);
            if waits_for_response {
                arrivals.extend(vec![now + SYNC; group]);
            }
        }
        served
    }

    /// Returns the arrivals of independent clients, at random times.
    fn at_rate(rate: u32) -> VecDeque<Duration> {
        let mut rng = testkit::Rng::new(1);
        let count = u64::from(rate) * RUN.as_secs();
        let mut times: Vec<_> = (0..count)
            .map(|_| Duration::from_micros(rng.below(RUN.as_secs() * 1_000_000)))
            .collect();
        times.sort_unstable();
        times.into()
    }

    #[test]
    fn independent_requests_at_a_high_rate_share_fewer_syncs() {
        let [plain, paced] = [false, true].map(|is_paced| serve(at_rate(12_000), false, is_paced));
        assert!(paced.syncs * 4 < plain.syncs, "{paced:?} and {plain:?}");
        assert!(paced.longest_wait <= SYNC_INTERVAL.get(), "{paced:?}");
    }

    #[test]
    fn requests_at_a_moderate_rate_never_wait_for_a_pause() {
        assert_eq!(serve(at_rate(5000), false, true), serve(at_rate(5000), false, false));
    }

    #[test]
    fn clients_that_wait_for_their_responses_keep_their_rate() {
        for clients in [1, 2, 10, 50, 100] {
            let [plain, paced] = [false, true]
                .map(|is_paced| serve(vec![Duration::ZERO; clients].into(), true, is_paced));
            assert!(paced.requests * 100 >= plain.requests * 99, "{clients}: {paced:?}, {plain:?}");
        }
    }
}
