//! [`Account`]: who uses a connection, and how much.

use super::fair_queue::{Demand, Flow};
use parking_lot::Mutex;
use std::hash::{BuildHasher as _, Hash};
use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, LazyLock};
use tokio::time::Instant;

/// The client of a connection. Its *identity* is its user, or else the name in its certificate, or else its address.
#[derive(Debug, Default)]
pub(crate) struct Account {
    pub(super) address: Option<IpAddr>,
    pub(super) certificate: Box<str>,
    /// A hash of the identity of the latest request.
    identity: AtomicU64,
    pub(super) watchers: AtomicU64,
    pub(super) watch_streams: AtomicU64,
    pub(super) writes: Mutex<RecentWrites>,
}

/// The cost of a connection's writes that have no response yet.
#[derive(Debug, Default)]
pub(super) struct RecentWrites {
    pub cost: u64,
    pub peak: u64,
    /// The last time at which `cost` was near `peak`. `None` unless the write window lists the connection.
    pub peak_at: Option<Instant>,
}

/// The sender of a request.
#[derive(Clone, Copy)]
pub(crate) struct Sender<'a> {
    pub account: &'a Arc<Account>,
    /// The verified user, or empty.
    pub user: &'a str,
}

pub(crate) fn hash(value: impl Hash) -> u64 {
    static HASHER: LazyLock<foldhash::fast::RandomState> = LazyLock::new(<_>::default);
    HASHER.hash_one(value)
}

impl Account {
    pub(crate) fn new(address: Option<IpAddr>, certificate: &str) -> Self {
        let address = address.map(|address| address.to_canonical());
        let identity = if certificate.is_empty() { hash(address) } else { hash(certificate) };
        Self {
            address,
            certificate: certificate.into(),
            identity: identity.into(),
            ..Self::default()
        }
    }

    /// Records the verified user of a request.
    pub(crate) fn set_user(&self, user: &str) {
        if !user.is_empty() {
            self.identity.store(hash(user), Relaxed);
        }
    }

    /// Also records the user.
    pub(crate) fn sender<'a>(self: &'a Arc<Self>, user: &'a str) -> Sender<'a> {
        self.set_user(user);
        Sender { account: self, user }
    }

    /// Returns a hash of the identity.
    pub(crate) fn identity(&self) -> u64 {
        self.identity.load(Relaxed)
    }

    pub(super) fn flow(&self) -> Flow {
        Flow { identity: self.identity(), connection: std::ptr::from_ref(self).addr() as u64 }
    }

    pub(crate) fn demand(&self, cost: u64, waiting_bytes: u64) -> Demand {
        Demand { flow: self.flow(), cost, waiting_bytes }
    }
}

impl Sender<'_> {
    pub(super) fn name(self) -> String {
        match (self.user, &*self.account.certificate, self.account.address) {
            ("", "", None) => "local".to_owned(),
            ("", "", Some(address)) => address.to_string(),
            ("", name, _) | (name, ..) => name.to_owned(),
        }
    }
}
