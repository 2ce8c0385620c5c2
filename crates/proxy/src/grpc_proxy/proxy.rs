//! The state that all connections of the proxy share.

use super::budget::Budget;
use super::counters::Counters;
use super::keys::KeyViews;
use super::members::Members;
use super::registry::Registry;
use super::watch::Watches;
use grpc::Status;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::{Arc, Weak};

/// The kind of requests that a port serves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Port {
    /// gRPC calls and monitoring pages.
    Clients,
    /// Monitoring pages only.
    Metrics,
}

/// The state that all connections of the proxy share.
#[derive(Debug)]
pub(super) struct Proxy {
    pub(super) members: Members,
    /// The same members with separate connections, for renewals, revocations and health checks. Large requests and
    /// unread responses can fill the windows of the other connections.
    pub(super) upkeep_members: Members,
    pub(super) budget: Arc<Budget>,
    /// The proxy's own clients of the cluster, and the views through which it accesses keys, such as a namespace.
    pub(super) keys: KeyViews,
    /// The addresses of the cluster's proxies, which clients receive instead of the member list.
    pub(super) registry: Arc<Registry>,
    pub(super) counters: Arc<Counters>,
    /// The shared watches for each auth token; the key `None` is for clients without a token. Clients with different
    /// tokens share no watch, because their permissions can differ.
    pub(super) watches: Mutex<HashMap<Option<String>, Weak<Watches>>>,
}

impl Proxy {
    /// Returns the watches that clients with this token share, and creates them if no client uses them yet.
    pub(super) fn watches(&self, token: Option<&str>) -> Result<Arc<Watches>, Status> {
        let mut all = self.watches.lock();
        let key = token.map(str::to_owned);
        if let Some(watches) = all.get(&key).and_then(Weak::upgrade) {
            return Ok(watches);
        }
        all.retain(|_, watches| watches.strong_count() > 0);
        let client = match token {
            Some(token) => self.keys.client.with_token(token)?,
            None => self.keys.client.clone(),
        };
        let counters = Arc::clone(&self.counters);
        let history = self.budget.history.clone();
        let watches = Arc::new(Watches::new(client, &self.keys.namespace, counters, history));
        all.insert(key, Arc::downgrade(&watches));
        Ok(watches)
    }
}
