//! The description of a bad day. All times are seconds.

use quorate_process::Program;
use serde::{Deserialize, Serialize};
use std::ops::Range;

/// The time without a fault at the end.
const CALM: u64 = 17;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Kind {
    Kill,
    Stop,
    Pause,
    /// A stop with an immediate start.
    Restart,
    /// A kill after which the others compact their logs.
    Absence,
    Cut,
    CutOutbound,
    CutInbound,
    CutOneLink,
    SlowLinks,
    LostPackets,
    LargePackets,
    SlowLog,
    HangingLog,
    SlowStore,
    HangingStore,
    AddMember,
    PromoteMember,
    RemoveMember,
    MoveLeader,
    Compact,
    TakeSnapshot,
}

impl Kind {
    pub const OF_STORES: [Self; 2] = [Self::SlowStore, Self::HangingStore];
    pub const OF_OPERATORS: [Self; 6] = [
        Self::AddMember,
        Self::PromoteMember,
        Self::RemoveMember,
        Self::MoveLeader,
        Self::Compact,
        Self::TakeSnapshot,
    ];

    /// Returns the delay of a packet or a sync that this fault affects.
    pub fn delay_millis(self) -> u64 {
        match self {
            Self::SlowLinks => 100,
            // TCP sends a lost packet again after this time.
            Self::LostPackets => 200,
            Self::SlowLog => 400,
            Self::SlowStore => 3000,
            Self::HangingLog | Self::HangingStore => 1_000_000,
            _ => 0,
        }
    }
}

/// The members that a fault affects. They are chosen when it begins; followers without a fault come first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    Leader,
    Follower,
    /// Those of the previous fault.
    Same,
    /// As many followers as the cluster can lose.
    Minority,
    /// One more.
    Majority,
    Everyone,
}

/// A fault, or an operator's action.
#[derive(Debug, Clone)]
pub struct Fault {
    pub kind: Kind,
    pub role: Role,
    pub time: Range<u64>,
}

impl Fault {
    pub fn new(kind: Kind, role: Role, start: u64, length: u64) -> Self {
        Self { kind, role, time: start..start + if kind == Kind::Restart { 1 } else { length } }
    }
}

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub enum Balancer {
    /// It only skips closed ports.
    Unchecked,
    /// It passes connections only to members that pass `/readyz`, like a service of Kubernetes.
    Checked,
    /// It uses all members while none is ready, as in the manual.
    #[default]
    WithBackups,
}

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub enum Load {
    Idle,
    Bursts,
    #[default]
    Steady,
    LargeValues,
}

/// Another program in a mixed cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Neighbour {
    OldEtcd,
    Etcd,
    EarlierRelease,
}

impl Neighbour {
    /// Returns the program, if it is installed. Otherwise reports the test as skipped.
    pub fn program(self) -> Option<Program> {
        match self {
            Self::OldEtcd => Program::etcd("3.5.1"),
            Self::Etcd => Program::current_etcd(),
            Self::EarlierRelease => Program::earlier_release(),
        }
    }
}

#[derive(Debug, Default, Clone)]
pub struct Scenario {
    /// Determines the members' numbers of workers.
    pub seed: u64,
    pub voters: usize,
    pub has_learner: bool,
    /// TLS and users.
    pub is_secure: bool,
    /// The program of the last members, and their number.
    pub neighbours: Option<(Neighbour, usize)>,
    pub neighbour_leads: bool,
    pub round_trip_millis: u64,
    pub sync_millis: u64,
    pub has_log_directory: bool,
    pub has_small_quota: bool,
    /// The time in which a link transfers the store. If it is 0, links have no limit.
    pub transfer: u64,
    pub load: Load,
    /// Those of the clients with all endpoints, with one, and behind a balancer.
    pub timeouts: [u64; 3],
    /// Additional puts and reads of a client with all endpoints, for each second.
    pub extra_calls: usize,
    pub lease_ttl: u64,
    pub balancer: Balancer,
    /// Requires more than the promise: a client with all endpoints keeps its lock, and fails only at the faulty member.
    pub hides_fault: bool,
    pub faults: Vec<Fault>,
}

impl Scenario {
    /// Returns the time after which no call starts.
    #[expect(clippy::cast_possible_truncation, reason = "whole seconds suffice")]
    pub fn end(&self) -> u64 {
        let last = self.faults.iter().map(|fault| fault.time.end).max().unwrap_or_default();
        last + ((self.voters / 2) as f64 * self.transfer_time(last as f64)) as u64 + CALM
    }

    /// Returns the time in which a link carries the data that one member lacks.
    pub fn transfer_time(&self, now: f64) -> f64 {
        if self.transfer == 0 {
            // The relays carry about 50 MB a second.
            return if self.load == Load::LargeValues { 320.0 / 50.0 } else { 0.0 };
        }
        // The part of a thin link that the clients' writes need for each follower. Each voter adds clients.
        let share = 0.01 * self.voters as f64;
        let store = if self.has(&[Kind::Absence]) { self.transfer as f64 } else { 0.0 };
        (store + share * now) / (1.0 - share * (self.voters - 1) as f64)
    }

    pub fn has(&self, kinds: &[Kind]) -> bool {
        self.faults.iter().any(|fault| kinds.contains(&fault.kind))
    }

    /// Returns the program of a member, unless it is the tested one.
    pub fn neighbour(&self, member: usize) -> Option<Neighbour> {
        let (program, count) = self.neighbours?;
        (self.voters - count..self.voters).contains(&member).then_some(program)
    }

    pub fn has_old_etcd(&self) -> bool {
        matches!(self.neighbours, Some((Neighbour::OldEtcd, _)))
    }

    pub fn scheme(&self) -> &'static str {
        if self.is_secure { "https" } else { "http" }
    }
}
