//! A member's round trips to its peers, from the transport's probes.

use crate::stages::driver::recent_times::RecentTimes;
use std::collections::BTreeMap;
use std::time::Duration;

/// The number of round trips whose median counts.
const SAMPLES: usize = 5;

#[derive(Debug)]
pub(super) struct Links {
    /// The time of the last response, and the latest round trips, by the peer's id.
    peers: BTreeMap<u64, (Duration, RecentTimes<SAMPLES>)>,
    /// A peer counts as unreachable after this time without a response.
    pub silence_max: Duration,
}

impl Links {
    pub(super) fn new(probe_period: Duration) -> Self {
        Self { peers: BTreeMap::new(), silence_max: 2 * probe_period + Duration::from_secs(1) }
    }

    pub(super) fn record(&mut self, peer: u64, round_trip: Duration, now: Duration) {
        self.peers.retain(|_, (at, _)| now <= *at + self.silence_max);
        let (at, samples) = self.peers.entry(peer).or_default();
        *at = now;
        samples.push(round_trip);
    }

    /// Returns the median round trip to a peer that responds.
    pub(super) fn round_trip(&self, peer: u64, now: Duration) -> Option<Duration> {
        let (_, samples) = self.peers.get(&peer).filter(|(at, _)| now <= *at + self.silence_max)?;
        Some(samples.median())
    }
}
