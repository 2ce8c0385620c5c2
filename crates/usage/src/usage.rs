//! [`Usage`], which counts requests and events.

use crate::clients::{Client, Clients};
use crate::figures::{Counter, Counters, READ_KEYS_PER_DELETED_KEY, Work};
use api::quoratepb::LeaseClient;
use std::net::SocketAddr;
use std::sync::Arc;

/// The request statistics of a member. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct Usage {
    pub(crate) clients: Arc<Clients>,
}

/// The client and the user that sent a request, or that own a watcher.
#[derive(Clone, Copy, Debug, Default)]
pub struct Sender<'a> {
    /// The connection from [`Usage::connect`]. If it is `None`, the request is counted for an unknown client.
    pub client: Option<&'a Client>,
    /// Empty without authentication.
    pub user: &'a str,
}

impl Client {
    /// Returns the statistics of the member.
    #[must_use]
    pub fn usage(&self) -> Usage {
        Usage { clients: Arc::clone(&self.clients) }
    }
}

impl Usage {
    /// Adds a connection. `address` is `None` for a client on this machine that does not use the network.
    #[must_use]
    pub fn connect(&self, address: Option<SocketAddr>) -> Client {
        self.connect_with_certificate(address, "")
    }

    /// Adds a connection whose requests without a user count for `common_name`, the name in its certificate.
    #[must_use]
    pub fn connect_with_certificate(
        &self,
        address: Option<SocketAddr>,
        common_name: &str,
    ) -> Client {
        Client::new(&self.clients, address, common_name)
    }

    /// Starts a new period. [`Usage::activity`] can return the activity since this call. The totals are not reset.
    pub fn start_period(&self) {
        self.clients.start_period();
    }

    /// Returns up to `limit` open connections that have recently granted or renewed one of `leases`, the oldest
    /// connection first. Connections store only a hash of a user's name, so the caller passes the names of all `users`.
    #[must_use]
    pub fn lease_clients<'a>(
        &self,
        leases: &[i64],
        users: impl IntoIterator<Item = &'a str>,
        limit: usize,
    ) -> Vec<LeaseClient> {
        self.clients.lease_clients(leases, users.into_iter(), limit)
    }

    /// Counts a read. `keys` is the number of keys that it has visited, and `bytes` is the size of the response.
    #[inline]
    pub fn read(&self, sender: Sender<'_>, prefix: &[u8], keys: u64, bytes: u64) {
        let work = [(Counter::Reads, 1), (Counter::ReadKeys, keys), (Counter::ReadBytes, bytes)];
        self.count(sender, prefix, work);
    }

    /// Counts a further part of a response.
    pub fn read_more(&self, sender: Sender<'_>, prefix: &[u8], keys: u64, bytes: u64) {
        let work = [(Counter::ReadKeys, keys), (Counter::ReadBytes, bytes)];
        self.count(sender, prefix, work);
    }

    /// Counts a request that puts keys. `bytes` is the size of the keys and their values.
    pub fn write(&self, sender: Sender<'_>, prefix: &[u8], bytes: u64) {
        self.count(sender, prefix, [(Counter::Writes, 1), (Counter::WrittenBytes, bytes)]);
    }

    /// Counts a request that deletes keys.
    pub fn delete(&self, sender: Sender<'_>, prefix: &[u8]) {
        self.count(sender, prefix, [(Counter::Deletes, 1)]);
    }

    /// Counts a new watcher.
    pub fn watch(&self, sender: Sender<'_>, prefix: &[u8]) {
        self.count(sender, prefix, [(Counter::Watches, 1)]);
    }

    /// Counts events that are sent to a watcher. `prefix` is that of their keys.
    pub fn events(&self, sender: Sender<'_>, prefix: &[u8], events: u64, bytes: u64) {
        let work = [(Counter::Events, events), (Counter::EventBytes, bytes)];
        self.count(sender, prefix, work);
    }

    /// Counts an earlier request as slow.
    pub fn slow(&self, sender: Sender<'_>, prefix: &[u8]) {
        self.count(sender, prefix, [(Counter::SlowRequests, 1)]);
    }

    /// Counts the outcome of a request: whether it was slow, and how many keys it deleted. `deleted` must exclude the
    /// first key, which [`Usage::delete`] has already counted.
    pub fn completed(&self, sender: Sender<'_>, prefix: &[u8], is_slow: bool, deleted: u64) {
        let keys = deleted.saturating_mul(READ_KEYS_PER_DELETED_KEY);
        let work = [(Counter::SlowRequests, u64::from(is_slow)), (Counter::ReadKeys, keys)];
        self.count(sender, prefix, work);
    }

    /// Adds `work` to the counters of the client, of the user and of the key prefix.
    #[inline(always)]
    #[allow(clippy::inline_always, reason = "the counters must be constants of the caller")]
    fn count<const N: usize>(
        &self,
        Sender { client, user }: Sender<'_>,
        prefix: &[u8],
        work: Work<N>,
    ) {
        match client {
            Some(client) => client.count(user, prefix, work),
            None => {
                let mut counters = Counters::default();
                counters.add(work);
                self.clients.count_unknown(user, prefix, counters);
            }
        }
    }
}
