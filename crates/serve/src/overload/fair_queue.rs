//! A queue that serves clients in turn, by cost: first by identity, then by connection.
//!
//! Each level has a virtual clock that shows the cost that each of its clients would have received from perfect sharing
//! (weighted fair queuing). After its turn, a client's next one is later by the cost of that turn. So cheap items overtake
//! expensive ones, but cannot starve them.

use std::collections::{BTreeMap, HashMap, VecDeque};

/// Steps of a virtual clock for each unit of cost, so that a division by the number of clients leaves some.
const STEPS: u128 = 1 << 32;

/// The sender of an item.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Flow {
    pub identity: u64,
    pub connection: u64,
}

/// The resources that an item needs.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Demand {
    pub flow: Flow,
    pub cost: u64,
    /// The memory that the item occupies while it waits.
    pub waiting_bytes: u64,
}

#[derive(Debug)]
pub(super) struct FairQueue<T>(Level<Level<VecDeque<(Demand, T)>>>);

#[derive(Debug)]
struct Level<Q> {
    /// The clients with waiting items.
    clients: HashMap<u64, Client<Q>>,
    /// The clients by the time of their next turn, and then by arrival.
    turns: BTreeMap<(u128, u64), u64>,
    now: u128,
    arrivals: u64,
    bytes: u64,
}

#[derive(Debug, Default)]
struct Client<Q> {
    items: Q,
    bytes: u64,
    served_in_turn: u64,
}

impl<T> FairQueue<T> {
    pub(super) fn new() -> Self {
        Self(Level::default())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.clients.is_empty()
    }

    pub(super) fn waiting_bytes(&self) -> u64 {
        self.0.bytes
    }

    pub(super) fn push(&mut self, mut demand: Demand, item: T) {
        // A client leaves a level when it has no bytes.
        demand.waiting_bytes = demand.waiting_bytes.max(1);
        let Flow { identity, connection } = demand.flow;
        self.0.add(identity, demand).add(connection, demand).push_back((demand, item));
    }

    /// Removes the next item if `actual_cost` returns a cost for it. A turn lasts until its items have cost `turn_cost`.
    pub(super) fn pop(
        &mut self,
        turn_cost: u64,
        actual_cost: impl FnOnce(Demand, &T) -> Option<u64>,
    ) -> Option<(Demand, T)> {
        let connections = self.0.next()?;
        let items = connections.next()?;
        let (demand, item) = items.front()?;
        let demand = Demand { cost: actual_cost(*demand, item)?, ..*demand };
        let (_, item) = items.pop_front()?;
        connections.charge(demand, turn_cost);
        self.0.charge(demand, turn_cost);
        Some((demand, item))
    }

    /// Returns true if both the identity and the connection have at least half of the average waiting bytes.
    pub(super) fn is_heavy(&self, flow: Flow) -> bool {
        self.0.if_heavy(flow.identity).and_then(|level| level.if_heavy(flow.connection)).is_some()
    }
}

impl<Q> Default for Level<Q> {
    fn default() -> Self {
        Self { clients: HashMap::new(), turns: BTreeMap::new(), now: 0, arrivals: 0, bytes: 0 }
    }
}

impl<Q: Default> Level<Q> {
    fn add(&mut self, client: u64, demand: Demand) -> &mut Q {
        if !self.clients.contains_key(&client) {
            self.schedule(client, self.now + u128::from(demand.cost) * STEPS);
        }
        let client = self.clients.entry(client).or_default();
        client.bytes += demand.waiting_bytes;
        self.bytes += demand.waiting_bytes;
        &mut client.items
    }

    fn schedule(&mut self, client: u64, time: u128) {
        self.arrivals += 1;
        self.turns.insert((time, self.arrivals), client);
    }

    fn next(&mut self) -> Option<&mut Q> {
        Some(&mut self.clients.get_mut(self.turns.first_key_value()?.1)?.items)
    }

    fn charge(&mut self, served: Demand, turn_cost: u64) {
        let turn = self.turns.first_entry().expect("a client has its turn");
        let client = self.clients.get_mut(turn.get()).expect("each turn has a client");
        self.bytes -= served.waiting_bytes;
        client.bytes -= served.waiting_bytes;
        client.served_in_turn += served.cost;
        let has_items = client.bytes > 0;
        if has_items && client.served_in_turn < turn_cost {
            return;
        }
        let cost = u128::from(std::mem::take(&mut client.served_in_turn)) * STEPS;
        let ((time, _), client) = turn.remove_entry();
        self.now = self.now.max(time.saturating_sub(cost)) + cost / self.clients.len() as u128;
        if has_items {
            self.schedule(client, time.max(self.now) + cost);
        } else {
            self.clients.remove(&client);
        }
    }

    fn if_heavy(&self, client: u64) -> Option<&Q> {
        let Client { items, bytes, .. } = self.clients.get(&client)?;
        (2 * bytes * self.clients.len() as u64 >= self.bytes).then_some(items)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn demand(identity: u64, connection: u64, cost: u64) -> Demand {
        Demand { flow: Flow { identity, connection }, cost, waiting_bytes: 1 }
    }

    fn serve<T>(queue: &mut FairQueue<T>, turn_cost: u64) -> (Demand, T) {
        queue.pop(turn_cost, |demand, _| Some(demand.cost)).unwrap()
    }

    #[test]
    fn identities_get_equal_cost_whatever_their_connections_and_sizes() {
        let (mut queue, mut served) = (FairQueue::new(), [0; 3]);
        for number in 0..2000 {
            queue.push(demand(0, 0, 1), 0);
            queue.push(demand(1, number % 100, 1), 1);
            queue.push(demand(2, 0, 50), 2);
        }
        while served[0] < 1000 {
            let (demand, identity) = serve(&mut queue, 1);
            served[identity] += demand.cost;
        }
        assert!(served.iter().all(|cost| (950..=1050).contains(cost)), "{served:?}");
    }

    #[test]
    fn cheap_items_overtake_expensive_ones_without_starving_them() {
        let mut queue = FairQueue::new();
        queue.push(demand(0, 0, 20), "large");
        let turn = (1..100).find(|connection| {
            queue.push(demand(0, *connection, 1), "small");
            serve(&mut queue, 1).1 == "large"
        });
        assert!(turn.is_some_and(|turn| (20..=40).contains(&turn)), "{turn:?}");
    }

    #[test]
    fn a_cheap_item_does_not_wait_for_the_end_of_a_round() {
        let mut queue = FairQueue::new();
        (0..80).for_each(|number| queue.push(demand(0, number % 8, 200), "large"));
        for _ in 0..40 {
            assert_eq!(serve(&mut queue, 1).1, "large");
            queue.push(demand(0, 8, 1), "small");
            assert_eq!(serve(&mut queue, 1).1, "small");
        }
    }

    #[test]
    fn long_turns_keep_the_items_of_a_connection_together_and_let_a_newcomer_pass() {
        let mut queue = FairQueue::new();
        (0..800).for_each(|number| queue.push(demand(0, number % 8, 1), number % 8));
        let pop = |queue: &mut FairQueue<u64>| serve(queue, 20).1;
        for number in 0..190 {
            assert_eq!(pop(&mut queue), number / 20 % 8);
        }
        queue.push(demand(0, 8, 1), 8);
        assert!((0..20).any(|_| pop(&mut queue) == 8));
    }
}
