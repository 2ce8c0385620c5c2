//! Slow links and disks that lose nothing. As in the peer protocol, a link has one stream for appends and one for other
//! messages, and each keeps its order.

use super::world::World;
use crate::plan::Millis;
use crate::rng::Rng;
use prost::Message as _;
use raftpb::{Message, MessageType};
use std::collections::BTreeMap;

/// The bytes that wait for a link, at most, under the load of the simulated clients.
const BACKLOG_BYTES: u64 = 6000;

/// The link and the disk of a member.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Machine {
    /// The round trip between two members is the average of their values.
    round_trip: Millis,
    /// The longest time for a sync. It can be a tenth shorter.
    pub(crate) sync: Millis,
    bytes_per_milli: u64,
}

impl Machine {
    fn random(rng: &mut Rng) -> Self {
        let round_trip_max = rng.pick(&[4, 60, 300]);
        let (sync_min, sync_max) =
            rng.pick(&[(1, 10), (1, 10), (10, 600), (600, 2000), (1000, 2000)]);
        Self {
            round_trip: rng.between(round_trip_max / 2, round_trip_max + 1),
            sync: rng.between(sync_min, sync_max + 1),
            // Simulated values are small, so a thin link has 0.16 Mbit/s.
            bytes_per_milli: rng.pick(&[20, 500, 100_000, 100_000]),
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct Surroundings {
    /// The machines, by the numbers of their members.
    pub(crate) machines: BTreeMap<u64, Machine>,
    /// For each stream, the time until which it sends, and the arrival of its last message.
    streams: BTreeMap<((u64, u64), bool), (Millis, Millis)>,
}

impl Surroundings {
    /// Draws new machines: all are equal, all are different, or one differs from the others.
    pub(crate) fn change(&mut self, members: u64, rng: &mut Rng) {
        let (common, odd) = (Machine::random(rng), rng.between(1, members + 1));
        let kind = rng.below(4);
        for n in 1..=members {
            let machine = match kind {
                0 => Machine::random(rng),
                1 if n == odd => Machine::random(rng),
                2 => Machine { sync: common.sync - rng.below(common.sync / 5 + 1), ..common },
                _ => common,
            };
            self.machines.insert(n, machine);
        }
    }

    /// Sends a message over a link, and returns the time of its arrival.
    pub(crate) fn transfer(&mut self, link: (u64, u64), message: &Message, now: Millis) -> Millis {
        let (from, to) = (self.machines[&link.0], self.machines[&link.1]);
        let (is_append, bytes) = (message.r#type() == MessageType::MsgApp, message.encoded_len());
        let (busy_until, arrival) = self.streams.entry((link, is_append)).or_default();
        *busy_until =
            now.max(*busy_until) + bytes as u64 / from.bytes_per_milli.min(to.bytes_per_milli);
        *arrival = (*busy_until + (from.round_trip + to.round_trip).div_ceil(4)).max(*arrival);
        *arrival
    }

    /// Returns the longest round trip, with the wait for a thin link.
    pub(crate) fn round_trip_max(&self) -> Millis {
        let time = |machine: &Machine| machine.round_trip + BACKLOG_BYTES / machine.bytes_per_milli;
        self.machines.values().map(time).max().unwrap_or_default()
    }

    /// Returns true if some round trip exceeds three times the sum of the shortest one and two of the shortest syncs.
    pub(crate) fn has_distant_member(&self) -> bool {
        let times = || self.machines.values().map(|machine| machine.round_trip);
        times()
            .min()
            .zip(times().max())
            .is_some_and(|(min, max)| 3 * (min + 2 * self.sync_min()) < max)
    }

    pub(crate) fn sync_max(&self) -> Millis {
        self.machines.values().map(|machine| machine.sync).max().unwrap_or_default()
    }

    pub(crate) fn sync_min(&self) -> Millis {
        self.machines
            .values()
            .map(|machine| machine.sync - machine.sync / 10)
            .min()
            .unwrap_or_default()
    }
}

impl World {
    /// Reports the round trips of a member about every four seconds, as the transport does.
    pub(crate) fn probe_peers(&mut self, n: u64) {
        let Some(Surroundings { machines, .. }) = &self.surroundings else { return };
        let Some(member) =
            self.hosts[&n].process.as_ref().filter(|_| self.now % 4000 <= self.plan.tick)
        else {
            return;
        };
        for (id, other) in self.numbers.iter().filter(|(_, other)| **other != n) {
            if let Some(machine) =
                machines.get(other).filter(|_| self.hosts[other].process.is_some())
            {
                let millis = u64::midpoint(machine.round_trip, machines[&n].round_trip);
                member.report_round_trip(*id, std::time::Duration::from_millis(millis));
            }
        }
    }

    /// Returns the time for the next sync of a member, if the world has surroundings or uplinks.
    pub(crate) fn draw_sync(&mut self, n: u64) -> Option<Millis> {
        let sync = match self.uplinks {
            Some(_) => self.plan.sync_millis_max,
            None => self.surroundings.as_ref()?.machines[&n].sync,
        };
        Some(sync - self.rng.below(sync / 10 + 1))
    }
}
