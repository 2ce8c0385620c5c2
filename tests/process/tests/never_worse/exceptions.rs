//! The exceptions to the promise. Each names a cause, the affected members and a period, never a seed or a whole day.

use crate::promise::{DEADLINE, Promise};
use crate::report::{Action, Call, Client, EventKind, Report};
use crate::scenario::{Balancer, Kind, Scenario};

/// The period and the timeout of the clients' keepalive, in seconds.
const KEEPALIVE_TIME: f64 = 10.0 + 2.0;

/// A call that was not served in time.
pub struct Suspect<'a> {
    pub scenario: &'a Scenario,
    pub report: &'a Report,
    pub promise: &'a Promise<'a>,
    pub call: &'a Call,
}

pub struct Exception {
    /// The words with which `docs/differences.md` explains it.
    pub cause: &'static str,
    pub applies: fn(&Suspect<'_>) -> bool,
}

pub const EXCEPTIONS: &[Exception] = &[
    Exception {
        cause: "a member whose peers are silent closes its connections",
        applies: follows_silent_partition,
    },
    Exception {
        cause: "a follower needs its own link to the leader",
        applies: lacks_link_to_leader,
    },
    Exception { cause: "only the keepalive finds a frozen member", applies: waits_for_keepalive },
    Exception { cause: "some faults show only with a write", applies: follows_idle_time },
    Exception { cause: "a login without a deadline waits", applies: waits_for_login },
    Exception { cause: "a member of etcd sends no client on", applies: meets_other_program },
    Exception { cause: "a member of etcd keeps a renewal waiting", applies: renews_through_etcd },
    Exception { cause: "a leader of etcd needs longer", applies: catches_up_from_etcd },
    Exception { cause: "a follower of etcd stays behind", applies: stays_behind_etcd },
    Exception { cause: "a leader of etcd renews no lease", applies: renews_at_stalled_etcd },
];

/// The clients of such a member, behind a balancer without backups, until they have connected again.
fn follows_silent_partition(suspect: &Suspect<'_>) -> bool {
    let Suspect { scenario, report, call, .. } = suspect;
    call.client == Client::Balanced
        && scenario.balancer == Balancer::Checked
        && report.reconnects_during(call).any(|reconnect| {
            let closed = report.phase_at(reconnect.start).zip(report.last_member(reconnect));
            closed.is_some_and(|(phase, member)| {
                let silent = (0..scenario.voters).filter(|peer| {
                    !phase.connects(member, *peer) || phase.has(*peer, &[Kind::Pause])
                });
                silent.count() > scenario.voters / 2
            })
        })
}

/// The calls at this follower, until the deadline after the leadership has moved. A client with other endpoints must
/// still leave it in time.
fn lacks_link_to_leader(suspect: &Suspect<'_>) -> bool {
    let Suspect { scenario, promise, call, .. } = suspect;
    let is_early = promise.due(scenario, call).is_some_and(|due| call.start < due);
    let member = call.endpoint().or(call.member.filter(|_| is_early));
    member.is_some_and(|member| suspect.is_cut_from_leader(member))
}

/// The clients that can choose the frozen member, until their keepalive has failed and they have resumed.
fn waits_for_keepalive(suspect: &Suspect<'_>) -> bool {
    let Suspect { report, promise, call, .. } = suspect;
    let earlier = report.phase_at(call.start - KEEPALIVE_TIME - 1.0);
    suspect.may_meet(|member| {
        promise.phase.has(member, &[Kind::Pause])
            && !earlier.is_some_and(|phase| phase.has(member, &[Kind::Pause]))
    })
}

/// The clients that meet the faulty member, until the deadline after the first put.
fn follows_idle_time(suspect: &Suspect<'_>) -> bool {
    let Suspect { report, promise, call, .. } = suspect;
    let before = promise.phase.start..call.start - DEADLINE;
    let is_faulty = |member| promise.phase.has(member, &[Kind::HangingLog, Kind::LargePackets]);
    !before.is_empty()
        && (suspect.may_meet(is_faulty) || report.leader_at(before.end).is_some_and(is_faulty))
        && !report.calls.iter().any(|put| put.action == Action::Put && before.contains(&put.start))
}

/// The new watch streams of users with all endpoints, while a member that has served since its start is cut off.
fn waits_for_login(suspect: &Suspect<'_>) -> bool {
    let Suspect { scenario, call, .. } = suspect;
    scenario.is_secure
        && call.client == Client::AllEndpoints
        && matches!(call.action, Action::NewWatch | Action::Handover | Action::Event)
        && suspect.may_meet(|member| suspect.is_cut_off(member) && !suspect.is_starting(member))
}

/// The clients that can choose such a member, while it is cut off.
fn meets_other_program(suspect: &Suspect<'_>) -> bool {
    suspect.may_meet(|member| {
        suspect.scenario.neighbour(member).is_some() && suspect.is_cut_off(member)
    })
}

/// The leases that such a member has forwarded to a silent leader, for one lifetime after the loss of that leader.
fn renews_through_etcd(suspect: &Suspect<'_>) -> bool {
    let Suspect { scenario, report, promise, call } = suspect;
    call.action == Action::HoldLock
        && call.endpoint().is_some_and(|member| scenario.neighbour(member).is_some())
        && call.start < promise.phase.start + scenario.lease_ttl as f64 + 1.0
        && report.leader_at(promise.phase.start).is_some_and(|leader| !promise.is_healthy(leader))
}

/// The clients that have only the receiver of its snapshot, for up to one more transfer.
fn catches_up_from_etcd(suspect: &Suspect<'_>) -> bool {
    let Suspect { scenario, report, promise, call } = suspect;
    report.events.iter().any(|event| {
        event.kind == EventKind::Snapshot
            && call.endpoint() == Some(event.member)
            && (event.time..event.time + 2.0 * promise.transfers).contains(&call.start)
            && report
                .leader_at(event.time)
                .is_some_and(|leader| scenario.neighbour(leader).is_some())
    })
}

/// The clients that can meet such a follower of an etcd leader, for as long again as its log has hung.
fn stays_behind_etcd(suspect: &Suspect<'_>) -> bool {
    let Suspect { scenario, report, call, .. } = suspect;
    let is_behind = |member| {
        let hung = || report.phases.iter().filter(|phase| phase.has(member, &[Kind::HangingLog]));
        let length: f64 = hung().map(|phase| phase.end - phase.start).sum();
        scenario.neighbour(member).is_some()
            && hung().any(|phase| (phase.end..phase.end + length).contains(&call.start))
    };
    scenario.transfer > 0
        && report.leader_at(call.start).is_some_and(|leader| scenario.neighbour(leader).is_some())
        && (call.endpoint().is_some_and(is_behind) || suspect.may_meet(is_behind))
}

/// All leases, while the store of such a leader hangs.
fn renews_at_stalled_etcd(suspect: &Suspect<'_>) -> bool {
    let Suspect { scenario, report, promise, call } = suspect;
    matches!(call.action, Action::Renewal | Action::HoldLock)
        && report.leader_at(call.start).is_some_and(|leader| {
            scenario.neighbour(leader).is_some() && promise.phase.has(leader, &[Kind::HangingStore])
        })
}

impl Suspect<'_> {
    /// Returns true if the client chooses among the members, and one of them meets the condition.
    fn may_meet(&self, condition: impl Fn(usize) -> bool) -> bool {
        self.call.endpoint().is_none() && (0..self.scenario.voters).any(condition)
    }

    fn is_cut_from_leader(&self, member: usize) -> bool {
        let times = [self.call.start - DEADLINE, self.call.start];
        times.into_iter().filter_map(|time| self.report.leader_at(time)).any(|leader| {
            self.promise.majority.contains(&leader) && !self.promise.phase.connects(member, leader)
        })
    }

    /// Returns true if a member runs, but need not serve.
    fn is_cut_off(&self, member: usize) -> bool {
        !self.promise.phase.has(member, &[Kind::Stop, Kind::Pause, Kind::RemoveMember])
            && (self.promise.due_at(member).is_none_or(|due| self.call.start < due)
                || self.is_cut_from_leader(member))
    }

    /// Returns true if a member has restarted, and has served no read since then.
    fn is_starting(&self, member: usize) -> bool {
        let Self { report, call, .. } = self;
        let stop = report
            .phases
            .iter()
            .rfind(|phase| phase.start < call.start && phase.has(member, &[Kind::Stop]));
        stop.is_some_and(|stop| {
            !report.calls.iter().any(|read| {
                read.action == Action::Read
                    && read.error.is_none()
                    && read.endpoint() == Some(member)
                    && (stop.end..call.start).contains(&read.end)
            })
        })
    }
}
