//! Limits the writes in progress, so that the others wait where clients are served in turn, and not in the log.
//!
//! A narrow window keeps each write short, but fewer writes share a sync. So the window is wide while nobody would gain
//! from turns: all recent writers have one identity and similar loads. Costs are in puts of a small value.
//!
//! Distant members and slow disks need more writes in progress. The window follows the latency of writes without load. Under
//! load, it grows only while that does not raise the latency ([`Growth`]).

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

/// Like `LATENCY_STEP`, for a latency under load. That includes the time for the work itself, so it justifies less.
const LOADED_LATENCY_STEP: Duration = Duration::from_millis(16);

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
    /// The number of calls of [`WriteWindow::drain`].
    drains: u64,
    /// The cost of the open writes that have arrived before the last of these calls.
    draining: u64,
    /// The durations of the last writes that met little load. Otherwise, a duration would depend on the window itself.
    idle_latencies: [Duration; 4],
    /// Only a write that arrives after the last sample is the next one, because simultaneous writes share a slow sync.
    closed_at_last_sample: u64,
    next_review: Instant,
    /// The size of the window without `growth`.
    reviewed: u64,
    growth: Growth,
}

/// The size of the window under load. It doubles with each round of writes while others wait. It halves if the latency has
/// doubled, because writes then wait for each other in the log.
#[derive(Debug)]
struct Growth {
    /// The multiple of the narrow window.
    factor: u64,
    /// The latency with the narrow window, or the lowest since then.
    base_latency: Duration,
    /// Only writes that were admitted after this time show the effect of `factor`.
    changed_at: Instant,
}

/// A write, from its arrival to its response.
#[derive(Debug)]
pub(crate) struct OpenWrite {
    pub ticket: Ticket,
    window: Arc<WriteWindow>,
    account: Arc<Account>,
    /// The value of `State::closed` at its arrival.
    closed_before: u64,
    /// The value of `State::drains` at its arrival.
    drains_before: u64,
    latency: Option<Duration>,
}

impl WriteWindow {
    pub(crate) fn new(waiting_bytes_max: u64) -> Arc<Self> {
        let narrow = NARROW_WINDOW.get();
        let state = State {
            writers: Vec::new(),
            opened: 0,
            closed: 0,
            drains: 0,
            draining: 0,
            idle_latencies: [Duration::ZERO; 4],
            closed_at_last_sample: 0,
            next_review: Instant::now(),
            reviewed: narrow,
            growth: Growth { factor: 1, base_latency: Duration::ZERO, changed_at: Instant::now() },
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
            state.reviewed = state.review(self.narrow, now);
            self.resize(&state);
        }
        Some(OpenWrite {
            ticket,
            window: Arc::clone(self),
            account: Arc::clone(account),
            closed_before: state.closed,
            drains_before: state.drains,
            latency: None,
        })
    }

    /// Waits until the writes that are open now have ended.
    pub(crate) async fn drain(&self) {
        {
            let mut state = self.state.lock();
            (state.drains, state.draining) = (state.drains + 1, state.opened - state.closed);
        }
        while self.state.lock().draining > 0 {
            tokio::time::sleep(LATENCY_STEP).await;
        }
    }

    fn resize(&self, state: &State) {
        let grown = (self.narrow * state.growth.factor).min(WIDE_WINDOW);
        self.pool.set_capacity(state.reviewed.max(grown));
    }

    /// Adapts the growth to the latency of a write that has just ended.
    fn adapt(&self, state: &mut State, latency: Duration) {
        let (growth, now) = (&mut state.growth, Instant::now());
        if now < growth.changed_at + latency {
            return;
        }
        growth.base_latency = match growth.factor {
            1 => latency,
            _ => growth.base_latency.min(latency),
        };
        let factor = if latency > 2 * growth.base_latency {
            growth.factor / 2
        } else if self.pool.has_waiters() {
            growth.factor * 2
        } else {
            growth.factor
        };
        let factor_max =
            steps(growth.base_latency, LOADED_LATENCY_STEP).min(WIDE_WINDOW.div_ceil(self.narrow));
        (growth.factor, growth.changed_at) = (factor.clamp(1, factor_max), now);
        self.resize(state);
    }
}

/// Returns the number of whole steps in `latency`, but at least 1.
fn steps(latency: Duration, step: Duration) -> u64 {
    u32::try_from(latency.as_micros() / step.as_micros()).unwrap_or(u32::MAX).max(1).into()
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
        (narrow * steps(latency, LATENCY_STEP)).min(WIDE_WINDOW)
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
        if self.drains_before < state.drains {
            state.draining -= self.ticket.cost();
        }
        if let Some(latency) = self.latency
            && state.opened - self.closed_before <= self.window.narrow / 2
            && self.closed_before >= state.closed_at_last_sample
        {
            let [_, a, b, c] = state.idle_latencies;
            state.idle_latencies = [a, b, c, latency];
            state.closed_at_last_sample = state.closed;
        }
        if let Some(latency) = self.latency
            && (latency > LOADED_LATENCY_STEP || state.growth.factor > 1)
        {
            self.window.adapt(&mut state, latency);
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

    /// Floods the window from two identities for twenty rounds. A round takes the `latency` for the cost of its writes.
    /// Returns the largest cost in the last ten.
    async fn flood(window: &Arc<WriteWindow>, latency: impl Fn(u32) -> Duration) -> u32 {
        let accounts = ["ann", "bob"].map(|name| Arc::new(Account::new(None, name)));
        let (mut writes, mut widest) = (Vec::new(), 0);
        for round in 0..20 {
            let arrivals = accounts.iter().cycle().take(600 - writes.len());
            writes.extend(arrivals.map(|account| window.open(account, 16, 1).unwrap()));
            let is_admitted = |write: &mut OpenWrite| {
                tokio::task::unconstrained(write.ticket.granted()).now_or_never().is_some()
            };
            let admitted: Vec<_> = writes.extract_if(.., is_admitted).collect();
            let cost = 16 * u32::try_from(admitted.len()).unwrap();
            advance(latency(cost)).await;
            admitted.into_iter().for_each(|write| write.close(Some(latency(cost))));
            widest = if round < 10 { 0 } else { widest.max(cost) };
        }
        widest
    }

    #[tokio::test(start_paused = true)]
    async fn under_load_the_window_follows_the_distance_but_not_the_work() {
        let (window, ms) = (WriteWindow::new(u64::MAX), Duration::from_millis(1));
        let near = |cost| 2 * ms + cost * ms / 128;
        let narrow = flood(&window, near).await;
        assert!(flood(&window, |cost| 250 * ms + near(cost)).await > 10 * narrow);
        assert_eq!(flood(&window, near).await, narrow);
        let on_slow_machine = flood(&window, |cost| 2 * ms + cost * ms).await;
        assert!(on_slow_machine <= 4 * narrow, "{on_slow_machine}");
    }
}
