//! Limits the writes in progress, so that the others wait where clients are served in turn, and not in the log.
//!
//! A narrow window keeps each write short, but fewer writes share a sync. So the window is wide while nobody would gain
//! from turns: all recent writers have one identity and similar loads. Costs are in puts of a small value.

use super::account::Account;
use super::pool::{Pool, Ticket};
use parking_lot::Mutex;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::time::Instant;

limits::limit! {
    /// The narrow window for each `LATENCY_STEP` that a write takes without load: a few milliseconds of work.
    pub(crate) const NARROW_WINDOW: u64 = 256, random_min 16;
}

const LATENCY_STEP: Duration = Duration::from_millis(2);

/// Half of the driver's queue, or 40 MB.
const WIDE_WINDOW: u64 = 8192;

/// The factor between the loads of two connections up to which they are similar.
const SIMILAR_FACTOR: u64 = 8;

/// The time for which a writer and its peak load are remembered.
const RECENT: Duration = Duration::from_secs(10);

const REVIEW_PERIOD: Duration = Duration::from_millis(50);

/// The writes of a member's clients.
#[derive(Debug)]
pub(crate) struct WriteWindow {
    pool: Pool,
    narrow: u64,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    writers: Vec<Weak<Account>>,
    /// The cost of all writes that have arrived, and of those that have ended.
    opened: u64,
    closed: u64,
    /// The durations of the last writes that met little load. Otherwise, a duration would depend on the window itself.
    idle_latencies: [Duration; 4],
    /// Only a write that arrives after the last sample is the next one, because simultaneous writes share a slow sync.
    closed_at_last_sample: u64,
    next_review: Instant,
}

/// A write, from its arrival to its response.
#[derive(Debug)]
pub(crate) struct OpenWrite {
    pub ticket: Ticket,
    window: Arc<WriteWindow>,
    account: Arc<Account>,
    /// The value of `State::closed` at its arrival.
    closed_before: u64,
    latency: Option<Duration>,
}

impl WriteWindow {
    pub(crate) fn new(waiting_bytes_max: u64) -> Arc<Self> {
        let narrow = NARROW_WINDOW.get();
        let state = State {
            writers: Vec::new(),
            opened: 0,
            closed: 0,
            idle_latencies: [Duration::ZERO; 4],
            closed_at_last_sample: 0,
            next_review: Instant::now(),
        };
        Arc::new(Self {
            pool: Pool::new(narrow, waiting_bytes_max),
            narrow,
            state: Mutex::new(state),
        })
    }

    /// Requests a place for a write that occupies `bytes` while it waits. Returns `None` if too many wait.
    pub(crate) fn open(
        self: &Arc<Self>,
        account: &Arc<Account>,
        cost: u64,
        bytes: u64,
    ) -> Option<OpenWrite> {
        let (ticket, now) = (self.pool.request(account.demand(cost, bytes))?, Instant::now());
        let (mut state, mut own) = (self.state.lock(), account.writes.lock());
        own.cost += cost;
        if own.peak_at.is_none() {
            state.writers.push(Arc::downgrade(account));
        }
        if own.cost >= own.peak / 2 {
            (own.peak, own.peak_at) = (own.peak.max(own.cost), Some(now));
        }
        drop(own);
        state.opened += cost;
        if now >= state.next_review {
            self.pool.set_capacity(state.review(self.narrow, now));
        }
        Some(OpenWrite {
            ticket,
            window: Arc::clone(self),
            account: Arc::clone(account),
            closed_before: state.closed,
            latency: None,
        })
    }
}

impl State {
    /// Forgets idle writers, and returns the size of the window.
    fn review(&mut self, narrow: u64, now: Instant) -> u64 {
        self.next_review = now + REVIEW_PERIOD;
        let (mut lowest, mut highest, mut total, mut identity, mut has_one_identity) =
            (u64::MAX, 0, 0, None, true);
        self.writers.retain(|writer| {
            let Some(writer) = writer.upgrade() else { return false };
            let mut writes = writer.writes.lock();
            if writes.peak_at.is_some_and(|time| now > time + RECENT) {
                (writes.peak, writes.peak_at) = (0, None);
                return false;
            }
            (lowest, highest, total) =
                (lowest.min(writes.peak), highest.max(writes.peak), total + writes.peak);
            has_one_identity &=
                *identity.get_or_insert(writer.flow().identity) == writer.flow().identity;
            true
        });
        // Without load, the window stays narrow, so that a sudden flood does not enter the log before the next review.
        if has_one_identity && highest / SIMILAR_FACTOR <= lowest && total > narrow {
            return WIDE_WINDOW;
        }
        let latency = self.idle_latencies.into_iter().min().unwrap_or_default();
        let steps =
            u32::try_from(latency.as_micros() / LATENCY_STEP.as_micros()).unwrap_or(u32::MAX);
        (narrow * u64::from(steps.max(1))).min(WIDE_WINDOW)
    }
}

impl OpenWrite {
    /// Ends the write. `latency` is its time in the log and the apply stage, if it has succeeded.
    pub(crate) fn close(mut self, latency: Option<Duration>) {
        self.latency = latency;
    }
}

impl Drop for OpenWrite {
    fn drop(&mut self) {
        self.account.writes.lock().cost -= self.ticket.cost();
        let mut state = self.window.state.lock();
        state.closed += self.ticket.cost();
        if let Some(latency) = self.latency
            && state.opened - self.closed_before <= self.window.narrow / 2
            && self.closed_before >= state.closed_at_last_sample
        {
            let [_, a, b, c] = state.idle_latencies;
            state.idle_latencies = [a, b, c, latency];
            state.closed_at_last_sample = state.closed;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt as _;
    use tokio::time::advance;

    /// Returns how many of 4,000 simultaneous writes may run after a review.
    async fn width(window: &Arc<WriteWindow>, accounts: &[&Arc<Account>]) -> usize {
        advance(REVIEW_PERIOD).await;
        let mut open = accounts.iter().cycle().map(|account| window.open(account, 1, 1).unwrap());
        let mut writes: Vec<_> = open.by_ref().take(3999).collect();
        advance(REVIEW_PERIOD).await;
        writes.extend(open.next());
        writes
            .iter_mut()
            .filter_map(|write| tokio::task::unconstrained(write.ticket.granted()).now_or_never())
            .count()
    }

    #[tokio::test(start_paused = true)]
    async fn the_window_is_narrow_only_while_somebody_gains_from_it() {
        let _limit = NARROW_WINDOW.set(100);
        let window = WriteWindow::new(u64::MAX);
        let [a, b, quiet, other] =
            ["ann", "ann", "ann", "bob"].map(|name| Arc::new(Account::new(None, name)));
        assert_eq!(width(&window, &[&a, &b]).await, 4000);
        window.open(&quiet, 1, 1).unwrap().close(None);
        assert_eq!(width(&window, &[&a, &b]).await, 100);
        advance(RECENT).await;
        assert_eq!(width(&window, &[&a, &b]).await, 4000);
        assert_eq!(width(&window, &[&other, &a]).await, 100);
        (0..4).for_each(|_| window.open(&a, 1, 1).unwrap().close(Some(LATENCY_STEP * 10)));
        assert_eq!(width(&window, &[&a, &other]).await, 1000, "a slow disk needs larger groups");
    }

    #[tokio::test(start_paused = true)]
    async fn one_slow_sync_does_not_widen_the_window() {
        let window = WriteWindow::new(u64::MAX);
        let [ann, bob] = ["ann", "bob"].map(|name| Arc::new(Account::new(None, name)));
        let before = width(&window, &[&ann, &bob]).await;
        let group: Vec<_> = (0..10).map(|_| window.open(&ann, 1, 1).unwrap()).collect();
        group.into_iter().for_each(|write| write.close(Some(Duration::from_secs(1))));
        assert_eq!(width(&window, &[&ann, &bob]).await, before);
    }
}
