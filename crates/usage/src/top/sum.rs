//! Sums of the activity that members report.
//!
//! A *row* (`Activity`) counts the requests of one client, prefix or user on one member. Its *load* is the member's
//! estimate of the work that these requests cause, where one put of a small value is 1. The sums are rates per second.

use super::rates::{LOAD, Rates};
use api::quoratepb::Activity;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::net::SocketAddr;

/// Maximum number of levels (parts that end with a slash) in a prefix. Longer prefixes are cut, because a key can have
/// a million slashes.
const LEVELS_MAX: usize = 32;

/// A map from names to their loads. A name (`T`) is a client address, a user name or a key prefix.
#[derive(Debug, Clone)]
pub(super) struct Loads<T>(BTreeMap<T, f64>);

impl<T> Default for Loads<T> {
    fn default() -> Self {
        Loads(BTreeMap::new())
    }
}

impl<T: Ord + Clone + Default> Loads<T> {
    fn add(&mut self, name: T, load: f64) {
        *self.0.entry(name).or_default() += load;
    }

    /// Returns the only name, or the one with more than half of the load. Otherwise, returns an empty name.
    pub(super) fn dominant_name(&self) -> T {
        let total: f64 = self.0.values().sum();
        let is_main = |(_, load): &(&T, &f64)| self.0.len() == 1 || **load > total / 2.0;
        self.0.iter().find(is_main).map(|(name, _)| name.clone()).unwrap_or_default()
    }
}

/// The sum of several rows that members have reported, and the shares of clients, users and prefixes in its load.
#[derive(Debug, Clone, Default)]
pub(super) struct Sum {
    pub(super) rates: Rates,
    pub(super) clients: Loads<String>,
    pub(super) users: Loads<String>,
    pub(super) prefixes: Loads<Bytes>,
}

impl Sum {
    /// Adds a member's row. `rates` are the values of `row` per second.
    pub(super) fn add(&mut self, row: &Activity, rates: &Rates) {
        add(&mut self.rates, rates);
        self.clients.add(row.client.clone(), rates[LOAD]);
        self.users.add(row.user.clone(), rates[LOAD]);
        self.prefixes.add(limit_levels(&row.prefix), rates[LOAD]);
    }

    pub(super) fn merge(&mut self, other: Sum) {
        add(&mut self.rates, &other.rates);
        other.clients.0.into_iter().for_each(|(name, load)| self.clients.add(name, load));
        other.users.0.into_iter().for_each(|(name, load)| self.users.add(name, load));
        other.prefixes.0.into_iter().for_each(|(name, load)| self.prefixes.add(name, load));
    }

    /// Returns the client's address if the sum has only one. Otherwise, ignores the ports, and returns the only host or
    /// the one with more than half of the load. Returns an empty string if there is no such host.
    pub(super) fn client(&self) -> String {
        if let (1, Some((address, _))) = (self.clients.0.len(), self.clients.0.first_key_value()) {
            return address.clone();
        }
        let mut hosts = Loads::default();
        self.clients.0.iter().for_each(|(address, load)| hosts.add(host(address), *load));
        hosts.dominant_name()
    }
}

/// Adds `more` to `rates`.
pub fn add(rates: &mut Rates, more: &Rates) {
    rates.iter_mut().zip(more).for_each(|(rate, more)| *rate += more);
}

/// Returns a client's address without its port.
pub(super) fn host(address: &str) -> String {
    address.parse().map_or(address.to_owned(), |address: SocketAddr| address.ip().to_string())
}

/// Returns the first [`LEVELS_MAX`] levels of the prefix.
pub(super) fn limit_levels(prefix: &Bytes) -> Bytes {
    let mut slashes = prefix.iter().enumerate().filter(|(_, byte)| **byte == b'/');
    slashes.nth(LEVELS_MAX - 1).map_or(prefix.clone(), |(last, _)| prefix.slice(..=last))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_prefixes_are_limited() {
        let prefix = limit_levels(&Bytes::from("/".repeat(1_000_000)));
        assert_eq!(prefix.len(), LEVELS_MAX);
        let short = Bytes::from_static(b"/a/b/");
        assert_eq!(limit_levels(&short), short);
    }
}
