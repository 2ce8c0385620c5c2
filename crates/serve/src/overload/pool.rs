//! [`Pool`]: a semaphore whose waiters are served by a [`FairQueue`].

pub(crate) use super::fair_queue::Demand;
use super::fair_queue::FairQueue;
use parking_lot::Mutex;
use std::sync::Arc;
use tokio::sync::oneshot;

/// In a large pool, a turn has several small items. They end together, so their responses share a write to the socket.
const TURNS_PER_CAPACITY: u64 = 256;

/// A limited amount of work or memory. A demand above the capacity is served alone. Clones share the pool.
#[derive(Debug, Clone)]
pub(crate) struct Pool(Arc<Mutex<State>>);

#[derive(Debug)]
struct State {
    capacity: u64,
    used: u64,
    queue: FairQueue<oneshot::Sender<()>>,
    waiting_bytes_max: u64,
}

/// A part of a pool, or a place in its queue, until it is dropped.
#[derive(Debug)]
pub(crate) struct Ticket {
    pool: Pool,
    cost: u64,
    /// `None` once the owner knows that it has the part.
    grant: Option<oneshot::Receiver<()>>,
}

impl Pool {
    pub(crate) fn new(capacity: u64, waiting_bytes_max: u64) -> Self {
        let state = State { capacity, used: 0, queue: FairQueue::new(), waiting_bytes_max };
        Self(Arc::new(Mutex::new(state)))
    }

    /// Returns `None` if the queue is full. Its last eighth is reserved for clients that have little in it.
    pub(crate) fn request(&self, demand: Demand) -> Option<Ticket> {
        let (state, mut grant) = (&mut *self.0.lock(), None);
        if state.queue.is_empty() && fits(demand, state.used, state.capacity) {
            state.used += demand.cost;
        } else {
            let (bytes, max) = (state.queue.waiting_bytes(), state.waiting_bytes_max);
            if bytes >= max || (bytes >= max - max / 8 && state.queue.is_heavy(demand.flow)) {
                return None;
            }
            let (sender, mut receiver) = oneshot::channel();
            state.queue.push(demand, sender);
            state.serve();
            grant = receiver.try_recv().is_err().then_some(receiver);
        }
        Some(Ticket { pool: self.clone(), cost: demand.cost, grant })
    }

    pub(crate) fn set_capacity(&self, capacity: u64) {
        let mut state = self.0.lock();
        state.capacity = capacity;
        state.serve();
    }

    pub(crate) fn has_waiters(&self) -> bool {
        !self.0.lock().queue.is_empty()
    }

    #[cfg(test)]
    pub(crate) fn free(&self) -> u64 {
        let state = self.0.lock();
        state.capacity.saturating_sub(state.used)
    }
}

fn fits(demand: Demand, used: u64, capacity: u64) -> bool {
    used == 0 || used + demand.cost <= capacity
}

impl State {
    fn serve(&mut self) {
        let Self { capacity, used, queue, .. } = self;
        let turn_cost = (*capacity / TURNS_PER_CAPACITY).max(1);
        while let Some((demand, grant)) = queue.pop(turn_cost, |demand, grant| {
            if grant.is_closed() {
                // Otherwise, a client whose requests time out would spend all its turns on them, and starve.
                return Some(0);
            }
            fits(demand, *used, *capacity).then_some(demand.cost)
        }) {
            if grant.send(()).is_ok() {
                *used += demand.cost;
            }
        }
    }
}

impl Ticket {
    pub(crate) fn is_granted(&self) -> bool {
        self.grant.is_none()
    }

    /// Waits for the part. Cancel safe.
    pub(crate) async fn granted(&mut self) {
        if let Some(grant) = &mut self.grant {
            grant.await.expect("the ticket keeps its pool");
            self.grant = None;
        }
    }

    pub(crate) fn cost(&self) -> u64 {
        self.cost
    }

    /// Returns everything above `cost` to the pool. Leaves the queue if the ticket still waits.
    pub(crate) fn shrink_to(&mut self, cost: u64) {
        // With the lock, no grant can arrive between the check and the drop of the receiver.
        let mut state = self.pool.0.lock();
        let has_part = self.grant.take().is_none_or(|mut grant| grant.try_recv().is_ok());
        let held = if has_part { self.cost } else { 0 };
        self.cost = cost.min(held);
        state.used -= held - self.cost;
        if !state.queue.is_empty() {
            state.serve();
        }
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        self.shrink_to(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::overload::fair_queue::Flow;
    use futures_util::FutureExt as _;

    fn demand(connection: u64, cost: u64) -> Demand {
        Demand { flow: Flow { identity: 0, connection }, cost, waiting_bytes: 1 }
    }

    #[test]
    fn tickets_that_are_dropped_at_any_time_lose_no_capacity_and_block_nobody() {
        let (pool, mut tickets, mut rng) =
            (Pool::new(10, 1000), Vec::<Ticket>::new(), testkit::Rng::new(1));
        for _ in 0..5000 {
            if tickets.is_empty() || rng.one_in(2) {
                tickets.extend(pool.request(demand(rng.below(3), 1 + rng.below(13))));
            } else {
                tickets.swap_remove(rng.below(tickets.len()));
            }
            if rng.one_in(3) {
                let granted =
                    |ticket: &mut Ticket| ticket.granted().now_or_never().map(|()| ticket.cost());
                let costs: Vec<u64> = tickets.iter_mut().filter_map(granted).collect();
                assert!(costs.len() == 1 || costs.iter().sum::<u64>() <= 10, "{costs:?}");
                assert_eq!(costs.is_empty(), tickets.is_empty());
            }
        }
        drop(tickets);
        assert_eq!((pool.free(), pool.has_waiters()), (10, false));
    }

    #[test]
    fn requests_that_have_timed_out_do_not_use_up_the_share_of_their_client() {
        for late in [Flow { identity: 0, connection: 1 }, Flow { identity: 1, connection: 1 }] {
            let pool = Pool::new(1, u64::MAX);
            let request = |flow| pool.request(Demand { flow, cost: 1, waiting_bytes: 1 }).unwrap();
            let mut others: Vec<_> = (0..100).map(|_| request(Flow::default())).collect();
            (0..100).for_each(|_| drop(request(late)));
            let mut retry = request(late);
            others.drain(..2);
            assert!(retry.granted().now_or_never().is_some(), "{late:?}");
        }
    }

    #[test]
    fn a_full_queue_rejects_the_client_that_has_filled_it() {
        let pool = Pool::new(1, 80);
        let greedy: Vec<_> = (0..100).filter_map(|_| pool.request(demand(0, 1))).collect();
        let others: Vec<_> =
            (1..100).filter_map(|connection| pool.request(demand(connection, 1))).collect();
        assert_eq!((greedy.len(), others.len()), (71, 10));
    }
}
