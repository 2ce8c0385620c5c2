//! A member's round trips to its peers, from the transport's probes.
//!
//! Probes share the queue of the uplink with snapshots and entries. Any other leader would send the same data, so a probe
//! under such load is no evidence of a slow link.

use crate::stages::driver::recent_times::RecentTimes;
use std::collections::BTreeMap;
use std::time::Duration;

/// The number of round trips whose median counts.
const SAMPLES: usize = 5;

#[derive(Debug)]
pub(super) struct Links {
    peers: BTreeMap<u64, Link>,
    /// A peer counts as unreachable after this time without a response.
    pub silence_max: Duration,
    /// Probes that started before this time may have waited for data that this member sent as the leader.
    pub loaded_until: Duration,
}

#[derive(Debug, Default)]
struct Link {
    responded_at: Duration,
    round_trips: RecentTimes<SAMPLES>,
    /// The same round trips, with zero for each one under load.
    without_load: RecentTimes<SAMPLES>,
}

impl Links {
    pub(super) fn new(probe_period: Duration) -> Self {
        Self {
            peers: BTreeMap::new(),
            silence_max: 2 * probe_period + Duration::from_secs(1),
            loaded_until: Duration::ZERO,
        }
    }

    pub(super) fn record(&mut self, peer: u64, round_trip: Duration, now: Duration) {
        self.peers.retain(|_, link| now <= link.responded_at + self.silence_max);
        let was_loaded = now.saturating_sub(round_trip) < self.loaded_until;
        let link = self.peers.entry(peer).or_default();
        link.responded_at = now;
        link.round_trips.push(round_trip);
        link.without_load.push(if was_loaded { Duration::ZERO } else { round_trip });
    }

    /// Returns the median round trip to a peer that responds.
    pub(super) fn round_trip(&self, peer: u64, now: Duration) -> Option<Duration> {
        Some(self.responding(peer, now)?.round_trips.median())
    }

    /// Like [`Links::round_trip`], but returns a lower bound that excludes this member's load.
    pub(super) fn round_trip_without_load(&self, peer: u64, now: Duration) -> Option<Duration> {
        Some(self.responding(peer, now)?.without_load.median())
    }

    fn responding(&self, peer: u64, now: Duration) -> Option<&Link> {
        self.peers.get(&peer).filter(|link| now <= link.responded_at + self.silence_max)
    }
}
