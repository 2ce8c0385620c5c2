//! The amounts that the target of a rule has used, as far as this member knows.

use super::account::Account;
use super::prefix_space::PrefixSpace;
use super::watch_memory::TenantWatches;
use mvcc::Space;
use server::Server;
use std::collections::{HashMap, HashSet};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::time::Instant;
use usage::rule::{Limit, Rule};

/// The time whose rate an idle client may use at once.
const BURST: Duration = Duration::from_secs(1);

/// The longest delay for a rate. It is well below the timeouts of clients, so that they learn of a rejection.
const DELAY_MAX: Duration = Duration::from_secs(2);

#[derive(Debug, Default)]
pub(super) struct RuleState {
    /// The time at which the accepted requests would end at exactly the permitted rate.
    busy_until: Option<Instant>,
    rate: RateMeter,
    connections: HashMap<u64, Weak<Account>>,
    /// The leases that this member has granted.
    leases: HashSet<i64>,
    /// [`Server::lease_removals`] when all of `leases` existed.
    lease_removals: u64,
    /// The leases whose outcome is not known yet. The reference is alive while the grant is in progress.
    grants: HashMap<i64, Weak<()>>,
    pub space: PrefixSpace,
    /// For a tenant: its watchers, which can share a connection with those of others, as at a proxy.
    pub tenant_watches: Arc<TenantWatches>,
    /// For a tenant: each grant in progress has a clone.
    pub tenant_grants: Arc<()>,
    /// The number of rejected requests for each [`Limit`].
    pub rejected: [u64; Limit::NAMES.len()],
}

/// Measures an amount per second.
#[derive(Debug, Clone, Copy, Default)]
struct RateMeter {
    /// The end of the current second.
    end: Option<Instant>,
    current: u64,
    previous: u64,
}

impl RateMeter {
    fn at(self, now: Instant) -> Self {
        const SECOND: Duration = Duration::from_secs(1);
        match self.end {
            Some(end) if now < end => self,
            Some(end) if now < end + SECOND => {
                Self { end: Some(end + SECOND), current: 0, previous: self.current }
            }
            _ => Self { end: Some(now + SECOND), current: 0, previous: 0 },
        }
    }
}

impl RuleState {
    /// Returns the delay after which `amount` keeps the rate, or `None` if that is too long.
    pub(super) fn delay(&mut self, amount: u64, per_second: u64) -> Option<Duration> {
        let time =
            Duration::from_nanos(amount.saturating_mul(1_000_000_000).checked_div(per_second)?);
        let now = Instant::now();
        let start = self.busy_until.unwrap_or(now).max(now);
        let delay =
            Some((start - now).saturating_sub(BURST)).filter(|delay| *delay <= DELAY_MAX)?;
        self.busy_until = Some(start + time);
        self.rate = self.rate.at(now);
        self.rate.current += amount;
        Some(delay)
    }

    pub(super) fn used(&self, limit: Limit, server: &Server, stored: Space) -> u64 {
        match limit {
            Limit::Bytes => stored.bytes.cast_unsigned(),
            Limit::Keys => stored.keys.cast_unsigned(),
            Limit::WriteRate | Limit::RequestRate => self.rate.at(Instant::now()).previous,
            Limit::Connections => {
                self.connections.values().filter(|open| open.strong_count() > 0).count() as u64
            }
            Limit::Watches => self.watchers(),
            Limit::Leases => {
                let ids = self.leases.iter().chain(self.grants.keys());
                ids.filter(|id| server.has_lease(**id)).count() as u64
            }
        }
    }

    /// Forgets what depends on the previous limits.
    pub(super) fn restart(&mut self, rule: &Rule) {
        self.busy_until = None;
        if rule.max(Limit::Connections).is_some_and(|max| self.connections.len() as u64 > max) {
            self.connections.clear();
        }
    }

    /// Returns true if a connection is one of the first `max` open ones.
    pub(super) fn admits(&mut self, account: &Arc<Account>, max: u64) -> bool {
        // The weak reference keeps the address of a closed connection from being reused.
        let (connections, id) = (&mut self.connections, account.flow().connection);
        if !connections.contains_key(&id) {
            if connections.len() as u64 >= max.min(connections.capacity() as u64) {
                connections.retain(|_, open| open.strong_count() > 0);
            }
            if connections.len() as u64 >= max {
                return false;
            }
            connections.insert(id, Arc::downgrade(account));
        }
        true
    }

    pub(super) fn watchers(&self) -> u64 {
        self.connections
            .values()
            .filter_map(Weak::upgrade)
            .map(|open| open.watchers.load(Relaxed))
            .sum()
    }

    /// Counts a lease, unless there are `max` already.
    pub(super) fn add_lease(
        &mut self,
        server: &Server,
        id: i64,
        grant: &Arc<()>,
        max: u64,
    ) -> bool {
        let Self { leases, grants, lease_removals, .. } = self;
        let is_full = (leases.len() + grants.len()) as u64 >= max;
        if is_full || grants.len() == grants.capacity() {
            let removals = server.lease_removals();
            let ended = grants.extract_if(|_, grant| grant.strong_count() == 0);
            let granted =
                Vec::from_iter(ended.map(|(id, _)| id).filter(|id| server.has_lease(*id)));
            // Checking all leases takes long, so it needs a reason: the limit, or a set that would have to grow.
            let must_grow = leases.len() + granted.len() > leases.capacity();
            if (is_full || must_grow) && removals != *lease_removals {
                leases.retain(|id| server.has_lease(*id));
                *lease_removals = removals;
            }
            leases.extend(granted);
        }
        let has_room = ((leases.len() + grants.len()) as u64) < max;
        if has_room {
            leases.remove(&id);
            grants.insert(id, Arc::downgrade(grant));
        }
        has_room
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_rate_permits_a_burst_then_delays_and_then_rejects() {
        let mut state = RuleState::default();
        let delays: Vec<_> =
            (0..100).map_while(|_| Some(state.delay(5, 10)?.as_millis())).collect();
        assert_eq!(delays, [0, 0, 0, 500, 1000, 1500, 2000]);
        tokio::time::advance(Duration::from_secs(3)).await;
        assert_eq!((state.delay(5, 10), state.delay(1, 0)), (Some(Duration::ZERO), None));
        let rate_after =
            |millis| state.rate.at(Instant::now() + Duration::from_millis(millis)).previous;
        assert_eq!([500, 1500, 2500].map(rate_after), [0, 5, 0]);
    }
}
