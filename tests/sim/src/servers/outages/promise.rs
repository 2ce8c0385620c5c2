//! The promise for the time after a change of the faults. Only the scenario determines which members are healthy.

use super::calls::Call;
use super::scenario::Fault;
use super::{ELECTION_TIMEOUT, TICK};
use crate::plan::Millis;
use crate::servers::world::World;
use std::collections::{BTreeMap, BTreeSet};

const SERVES: &str = "a healthy member of a majority serves in time";
const KEEPS_CLIENTS: &str = "a healthy member of a majority does not send clients away";
const ONE_SNAPSHOT: &str = "a returning member receives one snapshot";

const RECOVERY: Millis = 5 * ELECTION_TIMEOUT;

pub(super) struct Promise {
    changed_at: Millis,
    /// The members whose clients have the promise. It is empty without a majority.
    pub(super) healthy: Vec<u64>,
    /// The members that count towards a quorum, once they have the log.
    voters: Vec<u64>,
    majority: usize,
    /// The senders of snapshots, by their receivers.
    snapshots: BTreeMap<u64, Vec<u64>>,
    /// The time from which the transfers count.
    transfers_from: Millis,
    /// The members that may lack the log because of an earlier fault.
    returning: BTreeSet<u64>,
    /// The time for two round trips and two syncs, as for an election or a forwarded write.
    exchange: Millis,
    queue: Millis,
    transfer: Millis,
}

impl Promise {
    pub(super) fn new(
        faults: &BTreeMap<u64, Fault>,
        returning: BTreeSet<u64>,
        world: &mut World,
    ) -> Self {
        let members = world.hosts.keys().copied();
        let voters =
            Vec::from_iter(members.filter(|n| faults.get(n).is_none_or(|fault| fault.keeps_log())));
        let majority = world.hosts.len() / 2 + 1;
        let mut healthy = voters.clone();
        healthy.retain(|n| voters.len() >= majority && faults.get(n) != Some(&Fault::StoreHangs));
        let uplinks = world.uplinks();
        uplinks.started = uplinks.intact_transfers().collect();
        let distances = uplinks.machines.values().map(|uplink| uplink.distance);
        let distance: Millis = distances.filter(|distance| *distance > 0).take(2).sum();
        Self {
            queue: uplinks.queue,
            changed_at: world.now,
            healthy,
            voters,
            majority,
            snapshots: BTreeMap::new(),
            transfers_from: world.now + RECOVERY,
            returning,
            exchange: 4 * (1 + distance) + 2 * world.plan.sync_millis_max,
            transfer: world.plan.transfer,
        }
    }

    /// Returns the time from which a member must serve.
    pub(super) fn deadline(&self, n: u64) -> Millis {
        let with_log = self.voters.iter().filter(|voter| !self.snapshots.contains_key(voter));
        if with_log.count() < self.majority || self.snapshots.contains_key(&n) {
            // All transfers share the uplink of the leader.
            return self.transfers_from
                + self.snapshots.len() as u64 * self.transfer
                + self.exchange();
        }
        self.changed_at + RECOVERY + self.exchange()
    }

    fn exchange(&self) -> Millis {
        self.exchange + if self.snapshots.is_empty() { 0 } else { 2 * self.queue }
    }

    fn transfer_started(&mut self, from: u64, to: u64, world: &mut World) {
        let senders = self.snapshots.entry(to).or_default();
        // An exception: a leader whose store hangs gives way only once it has a backlog. Its successor starts the transfer again.
        let replaces_hanging =
            senders.last().is_some_and(|last| world.hosts[last].store_hangs_until > 0);
        if replaces_hanging && !senders.contains(&from) {
            self.transfers_from = self.transfers_from.max(world.now + ELECTION_TIMEOUT);
        }
        senders.push(from);
        let count = senders.iter().filter(|sender| self.healthy.contains(sender)).count();
        if self.healthy.contains(&to) && count > usize::from(self.returning.contains(&to)) {
            let text = format!("{to} has snapshots from {senders:?} since {}", self.changed_at);
            world.check(ONE_SNAPSHOT, Err(text));
        }
    }

    pub(super) fn check(&mut self, calls: &[Call], world: &mut World) {
        for (from, to) in std::mem::take(&mut world.uplinks().started) {
            self.transfer_started(from, to, world);
        }
        for call in calls {
            let Call { member, holder, starts_at, requests, completed, .. } = *call;
            // A later call may wait for one transfer of the leadership. It sees each response at the next tick.
            let due =
                self.deadline(member).max(self.deadline(holder)).max(starts_at + ELECTION_TIMEOUT)
                    + completed as u64 * (self.exchange() + TICK)
                    + self.exchange();
            if world.now > due {
                let text = format!(
                    "{:?} at {member}, from {starts_at}, was due at {due}",
                    requests[completed]
                );
                world.check(SERVES, Err(text));
            }
        }
        for &n in &self.healthy {
            let due = self.deadline(n);
            if world.now > due && world.process(n).is_some_and(|member| member.sends_clients_away())
            {
                world.check(KEEPS_CLIENTS, Err(format!("{n} must serve since {due}")));
            }
        }
    }
}
