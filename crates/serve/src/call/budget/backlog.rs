//! [`Backlog`]: the memory of received messages that have no share of the budget.
//!
//! Nothing waits for this memory. When it is short, the clients that use most of it are rejected. So a client that never
//! finishes its messages hurts only itself, however long it keeps them.

use crate::overload::account::Account;
use std::collections::HashMap;

/// The bytes that each identity gets in any case. They are enough for two large requests that wait.
const GUARANTEED_BYTES: u64 = 2 * super::REQUEST_WINDOW_BYTES as u64;

/// The counted bytes, in total and by client.
#[derive(Debug)]
pub(super) struct Backlog {
    capacity: u64,
    bytes: u64,
    identities: BytesByClient,
    connections: BytesByClient,
}

/// The sender of a message. It is stored with the message, because the identity of a connection can change.
#[derive(Debug, Clone, Copy)]
pub(super) struct Client {
    identity: u64,
    connection: u64,
}

impl Client {
    pub(super) fn of(account: &Account) -> Self {
        let flow = account.demand(0, 0).flow;
        Self { identity: flow.identity, connection: flow.connection }
    }
}

impl Backlog {
    pub(super) fn new(capacity: u64) -> Self {
        Self { capacity, bytes: 0, identities: <_>::default(), connections: <_>::default() }
    }

    /// Changes the size of a message from `counted` to `bytes`. Returns the bytes that count for it from now on, or `None`
    /// if it may not grow.
    ///
    /// A message counts at most as much as a heavy client may have. So a larger one fits if it is alone, and still leaves
    /// space for other clients.
    pub(super) fn resize(&mut self, client: Client, counted: u64, bytes: u64) -> Option<u64> {
        let bytes = bytes.min(self.heavy_limit());
        if bytes > counted && !self.has_space(client, bytes - counted) {
            return None;
        }

        self.bytes = self.bytes + bytes - counted;
        self.identities.resize(client.identity, counted, bytes);
        self.connections.resize(client.connection, counted, bytes);
        Some(bytes)
    }

    fn has_space(&self, client: Client, bytes: u64) -> bool {
        // A client can open further connections, so they must not use up the space for other identities.
        let limit = if !self.identities.is_heavy(client.identity, self.bytes) {
            self.capacity + self.capacity / 4
        } else if !self.connections.is_heavy(client.connection, self.bytes) {
            self.capacity
        } else {
            self.heavy_limit()
        };
        self.bytes + bytes <= limit
            || self.identities.get(client.identity) + bytes <= GUARANTEED_BYTES
    }

    fn heavy_limit(&self) -> u64 {
        self.capacity - self.capacity / 8
    }

    #[cfg(test)]
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }
}

/// The bytes of each client that has any.
#[derive(Debug, Default)]
struct BytesByClient(HashMap<u64, u64, foldhash::fast::RandomState>);

impl BytesByClient {
    fn get(&self, client: u64) -> u64 {
        self.0.get(&client).copied().unwrap_or(0)
    }

    fn resize(&mut self, client: u64, old: u64, new: u64) {
        let bytes = self.get(client) + new - old;
        if bytes == 0 {
            self.0.remove(&client);
        } else {
            self.0.insert(client, bytes);
        }
    }

    /// Returns true if the client has at least half of the average.
    fn is_heavy(&self, client: u64, total: u64) -> bool {
        let bytes = self.get(client);
        bytes > 0 && bytes.saturating_mul(2 * self.0.len() as u64) >= total
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    /// Adds messages of 1 MiB until one is rejected, and returns their number.
    fn fill(backlog: &mut Backlog, client: impl Fn(u64) -> (u64, u64)) -> usize {
        let add = |number: &u64| {
            let (identity, connection) = client(*number);
            backlog.resize(Client { identity, connection }, 0, MIB).is_some()
        };
        (0..1000).take_while(add).count()
    }

    #[test]
    fn a_client_cannot_take_the_space_of_other_connections_or_identities() {
        let mut backlog = Backlog::new(80 * MIB);
        assert_eq!(fill(&mut backlog, |_| (1, 0)), 70);
        assert_eq!(fill(&mut backlog, |number| (1, 1 + number)), 10);
        assert_eq!(fill(&mut backlog, |_| (2, 100)), 20);

        let newcomer = Client { identity: 3, connection: 101 };
        assert_eq!(backlog.resize(newcomer, 0, GUARANTEED_BYTES), Some(GUARANTEED_BYTES));
        assert_eq!(backlog.resize(newcomer, 0, 1), None);
    }

    #[test]
    fn a_message_above_the_capacity_fits_once_and_leaves_nothing_behind() {
        let mut backlog = Backlog::new(80 * MIB);
        let [first, second] = [1, 2].map(|id| Client { identity: id, connection: id });
        assert_eq!(backlog.resize(first, 0, 500 * MIB), Some(70 * MIB));
        assert_eq!(backlog.resize(second, 0, 500 * MIB), None);
        assert_eq!(backlog.resize(second, 0, 2 * MIB), Some(2 * MIB));

        backlog.resize(first, 70 * MIB, 0);
        backlog.resize(second, 2 * MIB, 0);
        assert_eq!(backlog.bytes, 0);
        assert!(backlog.identities.0.is_empty() && backlog.connections.0.is_empty());
    }
}
