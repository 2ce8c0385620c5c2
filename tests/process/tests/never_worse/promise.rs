//! Derives from the faults which clients must be served, and from when. It uses no statement of a server.
//!
//! Times are seconds, and the election timeout is one second.

use crate::network::QUEUE_TIME;
use crate::report::{Call, Client, Phase};
use crate::scenario::{Balancer, Kind, Scenario};

/// The time after a change of the faults for a client of a healthy member. No later call may take longer either.
pub const DEADLINE: f64 = 5.0;
/// The time for a client that must find a healthy member.
const FAILOVER_DEADLINE: f64 = 10.0;
/// A connection, two rounds of votes, the leader's first entry, and the request.
const RECOVERY_ROUNDS: f64 = 5.0;

/// A member with one of these faults does not count for a majority.
const FAILURES: [Kind; 4] = [Kind::Stop, Kind::Pause, Kind::HangingLog, Kind::RemoveMember];

/// The promise for one phase.
pub struct Promise<'a> {
    pub phase: &'a Phase,
    /// The members that belong to a connected majority.
    pub majority: Vec<usize>,
    /// The members that have missed entries, and may still receive them.
    pub lagging: Vec<usize>,
    /// The time of one round trip with its syncs.
    pub round: f64,
    /// The time of the transfers to the lagging members. They share the leader's uplink.
    pub transfers: f64,
    needs_transfer: bool,
}

impl<'a> Promise<'a> {
    pub fn of_each(scenario: &Scenario, phases: &'a [Phase]) -> Vec<Self> {
        let mut promises: Vec<Self> = Vec::new();
        for phase in phases {
            let lagging =
                Vec::from_iter((0..scenario.voters).filter(|member| {
                    promises.last().is_some_and(|last| last.leaves_behind(*member))
                }));
            // A member logs entries without its store, but needs the store to start or to install a snapshot.
            let majority = connected_majority(phase, |member| {
                !(lagging.contains(&member) && phase.has(member, &Kind::OF_STORES))
            });
            let receivers = lagging.iter().filter(|member| majority.contains(member)).count();
            let is_full =
                scenario.transfer > 0 && (receivers > 0 || scenario.has(&[Kind::AddMember]));
            promises.push(Self {
                phase,
                round: round(scenario, phase)
                    + if is_full { QUEUE_TIME.as_secs_f64() } else { 0.0 },
                // A majority has the log.
                transfers: receivers.min(scenario.voters / 2) as f64
                    * scenario.transfer_time(phase.start),
                needs_transfer: connected_majority(phase, |member| !lagging.contains(&member))
                    .is_empty(),
                majority,
                lagging,
            });
        }
        promises
    }

    fn leaves_behind(&self, member: usize) -> bool {
        let is_catching_up = self.lagging.contains(&member)
            && self.phase.end < self.phase.start + DEADLINE + self.transfers;
        let is_absent = match self.majority.is_empty() {
            true => self.lagging.contains(&member) || self.phase.has(member, &FAILURES),
            false => !self.majority.contains(&member),
        };
        is_catching_up || is_absent
    }

    pub fn is_healthy(&self, member: usize) -> bool {
        self.majority.contains(&member) && !self.phase.has(member, &Kind::OF_STORES)
    }

    pub fn healthy(&self) -> impl Iterator<Item = usize> {
        self.majority.iter().copied().filter(|member| self.is_healthy(*member))
    }

    /// Returns the time from which a member must serve.
    pub fn due_at(&self, member: usize) -> Option<f64> {
        let waits = self.needs_transfer || self.lagging.contains(&member);
        let transfers = if waits { self.transfers } else { 0.0 };
        self.is_healthy(member)
            .then_some(self.phase.start + DEADLINE + RECOVERY_ROUNDS * self.round + transfers)
    }

    /// Returns the time from which all members must serve.
    pub fn due_at_all(&self) -> Option<f64> {
        (0..self.phase.faults.len())
            .try_fold(0.0, |due, member| Some(self.due_at(member)?.max(due)))
    }

    /// Returns the time from which the client of a call must be served.
    pub fn due(&self, scenario: &Scenario, call: &Call) -> Option<f64> {
        let due = match call.endpoint() {
            Some(member) => return self.due_at(member),
            None if call.client == Client::Balanced && scenario.balancer == Balancer::Unchecked => {
                self.due_at_all()?
            }
            None => self.healthy().filter_map(|member| self.due_at(member)).reduce(f64::min)?,
        };
        Some(due - DEADLINE + FAILOVER_DEADLINE)
    }
}

/// Returns the members of all majorities in which each member works, and reaches each other one.
fn connected_majority(phase: &Phase, counts: impl Fn(usize) -> bool) -> Vec<usize> {
    let voters = phase.faults.len();
    let members = |set: u32| (0..voters).filter(move |member| set & (1 << member) != 0);
    let is_majority = |set: &u32| {
        members(*set).count() > voters / 2
            && members(*set).all(|one| {
                counts(one)
                    && !phase.has(one, &FAILURES)
                    && members(*set).all(|other| phase.connects(one, other))
            })
    };
    members((0..1 << voters).filter(is_majority).fold(0, |union, set| union | set)).collect()
}

/// Each delay occurs at both ends of a round trip.
fn round(scenario: &Scenario, phase: &Phase) -> f64 {
    let faults = [Kind::SlowLinks, Kind::LostPackets, Kind::SlowLog];
    let delays = faults.into_iter().filter(|kind| phase.any_has(&[*kind])).map(Kind::delay_millis);
    let millis = scenario.round_trip_millis + 2 * (scenario.sync_millis + delays.sum::<u64>());
    millis as f64 / 1000.0
}
