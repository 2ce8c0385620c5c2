//! The raw result of one run. It contains no verdict on times, so a saved run can be judged again.
//!
//! Times are seconds since the start of the scenario, and members are positions.

use crate::scenario::Kind;
use serde::{Deserialize, Serialize};

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Report {
    /// The longest time for which the clients have waited for a processor.
    pub lateness: f64,
    pub wrong: Vec<String>,
    pub calls: Vec<Call>,
    pub phases: Vec<Phase>,
    pub events: Vec<Event>,
    pub operations: Vec<Operation>,
    /// The time of the start, and the members of each fault, for readers of the logs.
    pub notes: Vec<String>,
}

impl Report {
    pub fn phase_at(&self, time: f64) -> Option<&Phase> {
        self.phases.iter().find(|phase| phase.contains(time))
    }

    /// Returns the winner of the last election before a time.
    pub fn leader_at(&self, time: f64) -> Option<usize> {
        let elections = self
            .events
            .iter()
            .filter(|event| event.kind == EventKind::Election && event.time <= time);
        elections.max_by(|one, other| one.time.total_cmp(&other.time)).map(|event| event.member)
    }

    /// Returns the series of attempts to connect for which a call has waited. A client needs up to a second to resume.
    pub fn reconnects_during(&self, call: &Call) -> impl Iterator<Item = &Call> {
        self.calls.iter().filter(move |other| {
            other.action == Action::Reconnect
                && call.action != Action::NewClient
                && other.has_client_of(call)
                && (other.start..other.end + 1.0).contains(&call.start)
        })
    }

    /// Returns the member that has last responded to a client before the start of a call.
    pub fn last_member(&self, call: &Call) -> Option<usize> {
        let responses = self.calls.iter().filter(|other| {
            other.has_client_of(call) && other.revision.is_some() && other.end <= call.start
        });
        responses.max_by(|one, other| one.start.total_cmp(&other.start))?.member
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Client {
    OneEndpoint,
    AllEndpoints,
    Balanced,
    /// A client with one endpoint that repeats nothing. The others are etcd's Go client.
    Json,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Action {
    Put,
    Read,
    SerializableRead,
    Renewal,
    NewWatch,
    Handover,
    /// A new client connects, and lists the members.
    NewClient,
    /// `/livez` or `/readyz`.
    Probe,
    /// The time from the response to a put until its event arrives at a lasting watch.
    Event,
    /// The moment at which a client has lost its lasting lock.
    HoldLock,
    /// The time from the loss of a connection until the next one works.
    Reconnect,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Call {
    pub client: Client,
    /// For a client with one endpoint, its member.
    pub instance: usize,
    pub action: Action,
    pub start: f64,
    pub end: f64,
    pub error: Option<String>,
    /// The member of the last attempt, if it is known.
    pub member: Option<usize>,
    /// The revision in the header of the response.
    pub revision: Option<i64>,
}

impl Call {
    fn has_client_of(&self, other: &Self) -> bool {
        self.client == other.client && self.instance == other.instance
    }

    /// Returns the member of a client with one endpoint.
    pub fn endpoint(&self) -> Option<usize> {
        matches!(self.client, Client::OneEndpoint | Client::Json).then_some(self.instance)
    }
}

/// A period without a change of the faults.
#[derive(Debug, Serialize, Deserialize)]
pub struct Phase {
    pub start: f64,
    pub end: f64,
    /// The faults of each voter. A process that stops or does not run has [`Kind::Stop`].
    pub faults: Vec<Vec<Kind>>,
    /// The senders and receivers between which no entries pass.
    pub broken_links: Vec<(usize, usize)>,
}

impl Phase {
    pub fn contains(&self, time: f64) -> bool {
        (self.start..self.end).contains(&time)
    }

    pub fn has(&self, member: usize, kinds: &[Kind]) -> bool {
        self.faults[member].iter().any(|kind| kinds.contains(kind))
    }

    pub fn any_has(&self, kinds: &[Kind]) -> bool {
        (0..self.faults.len()).any(|member| self.has(member, kinds))
    }

    pub fn connects(&self, one: usize, other: usize) -> bool {
        !self.broken_links.contains(&(one, other)) && !self.broken_links.contains(&(other, one))
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Event {
    pub time: f64,
    pub member: usize,
    pub kind: EventKind,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum EventKind {
    /// The process has exited without a signal.
    Exit,
    /// The member has started to receive a snapshot.
    Snapshot,
    /// The member has become the leader.
    Election,
}

/// An operator's action.
#[derive(Debug, Serialize, Deserialize)]
pub struct Operation {
    pub kind: Kind,
    /// The member that has received the request.
    pub member: usize,
    /// The member that is removed, or should lead.
    pub target: usize,
    pub start: f64,
    pub end: f64,
    pub error: Option<String>,
}
