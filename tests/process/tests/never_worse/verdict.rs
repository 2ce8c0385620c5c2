//! Compares a run with the promise. Each call is judged by itself.

use crate::exceptions::{EXCEPTIONS, Suspect};
use crate::promise::{DEADLINE, Promise};
use crate::report::{Action, Call, Client, EventKind, Operation, Report};
use crate::scenario::{Kind, Neighbour, Scenario};
use std::collections::{BTreeMap, BTreeSet};

/// The clocks of the clients and of the faults differ by less than this number of seconds.
const CLOCK_ERROR: f64 = 0.3;
/// Each client starts a put or a read in this period, and repeats a renewal or a watch that has failed.
const CALL_PERIOD: f64 = 1.0;
/// Members accept a change of the membership only if they have been connected for this time.
const CONNECTED_TIME: f64 = 5.0;

/// The subject of a violation. Two runs agree if they have the same one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Subject {
    Client(Client),
    Member(EventKind),
    Operator,
}

#[derive(Debug, Default)]
pub struct Verdict {
    pub wrong: Vec<String>,
    pub violations: BTreeMap<Subject, Vec<String>>,
    /// The causes of the exceptions that were needed.
    pub exceptions: BTreeSet<&'static str>,
    /// The number of calls that had to succeed.
    pub promised_calls: usize,
}

struct Judge<'a> {
    scenario: &'a Scenario,
    report: &'a Report,
    promises: Vec<Promise<'a>>,
}

impl Verdict {
    pub fn of(scenario: &Scenario, report: &Report) -> Self {
        let judge =
            Judge { scenario, report, promises: Promise::of_each(scenario, &report.phases) };
        let mut verdict = Self { wrong: report.wrong.clone(), ..Self::default() };
        verdict.wrong.extend(report.calls.iter().find_map(|call| judge.old_data(call)));
        for promise in &judge.promises {
            judge.check_calls(promise, &mut verdict);
            judge.check_members(promise, &mut verdict);
        }
        for operation in &report.operations {
            if operation.error.is_some() && judge.is_permitted(operation) {
                verdict.add(Subject::Operator, format!("{operation:.1?}"));
            }
        }
        verdict
    }

    fn add(&mut self, subject: Subject, text: String) {
        self.violations.entry(subject).or_default().push(text);
    }
}

impl Judge<'_> {
    fn check_calls(&self, promise: &Promise<'_>, verdict: &mut Verdict) {
        let mut failures = BTreeMap::<_, Vec<&Call>>::new();
        for call in self.report.calls.iter().filter(|call| promise.phase.contains(call.start)) {
            let is_served = self.is_served(promise, call);
            verdict.promised_calls += usize::from(is_served.is_some());
            let is_late = is_served == Some(false) && !self.waits_to_reconnect(promise, call);
            if !is_late && !self.reveals_bad_machine(call) {
                continue;
            }
            let suspect = Suspect { scenario: self.scenario, report: self.report, promise, call };
            if let Some(exception) =
                EXCEPTIONS.iter().find(|exception| (exception.applies)(&suspect))
            {
                verdict.exceptions.insert(exception.cause);
            } else {
                failures.entry((call.client, call.instance)).or_default().push(call);
            }
        }
        for ((client, instance), mut calls) in failures {
            calls.sort_by(|one, other| one.start.total_cmp(&other.start));
            let first = calls[0];
            let text = format!(
                "{client:?} {instance}, due at {:.1}: {} calls from {:.1} to {:.1} {:?}; the first ends at {:.1} at {:?}: {:.100}",
                promise.due(self.scenario, first).unwrap_or_default(),
                calls.len(),
                first.start,
                calls[calls.len() - 1].start,
                BTreeSet::from_iter(calls.iter().map(|call| call.action)),
                first.end,
                first.member,
                first.error.as_deref().unwrap_or("late"),
            );
            verdict.add(Subject::Client(client), text);
        }
    }

    /// Returns `None` if the call has no promise, or the faults have changed before its result was due.
    fn is_served(&self, promise: &Promise<'_>, call: &Call) -> Option<bool> {
        let due = promise.due(self.scenario, call).filter(|due| *due <= call.start)?;
        let (wait, requests) = match call.action {
            Action::Reconnect => return None,
            Action::HoldLock => return (call.start > due + CALL_PERIOD).then_some(false),
            // These calls show that the service has returned by the deadline.
            Action::Put | Action::Read if call.start < due + CALL_PERIOD => (CALL_PERIOD, 1.0),
            Action::Handover => (DEADLINE, 6.0),
            Action::NewWatch | Action::NewClient => (DEADLINE, 2.0),
            _ => (DEADLINE, 1.0),
        };
        // A request needs one round to the leader, and one from there to the majority.
        let limit = call.start + wait + 2.0 * requests * promise.round;
        let is_correct = call.error.as_ref().is_none_or(|error| {
            (self.scenario.has_small_quota && error.contains("space exceeded"))
                || (self.scenario.has(&[Kind::Compact]) && error.contains("compacted"))
        });
        (call.end.min(limit) < promise.phase.end - CLOCK_ERROR)
            .then_some(is_correct && call.end <= limit)
    }

    /// Returns true if the client pauses between its attempts to connect, because a fault has ended its connection.
    fn waits_to_reconnect(&self, promise: &Promise<'_>, call: &Call) -> bool {
        let pauses_for = |member: Option<usize>| {
            self.report
                .reconnects_during(call)
                .any(|reconnect| reconnect.member == member && self.has_lost_process(reconnect))
        };
        match call.client {
            Client::Json => false,
            Client::OneEndpoint => pauses_for(call.endpoint()),
            Client::Balanced => pauses_for(None),
            Client::AllEndpoints => promise
                .healthy()
                .filter(|member| promise.due_at(*member).is_some_and(|due| due <= call.start))
                .all(|member| pauses_for(Some(member))),
        }
    }

    fn has_lost_process(&self, reconnect: &Call) -> bool {
        let member = reconnect.member.or_else(|| self.report.last_member(reconnect));
        let is_lost = |time: f64| {
            self.report.phase_at(time).zip(member).is_some_and(|(phase, member)| {
                phase.has(member, &[Kind::Stop, Kind::Pause, Kind::RemoveMember])
            })
        };
        is_lost(reconnect.start) || is_lost(reconnect.start + CLOCK_ERROR)
    }

    /// With one bad machine, a client with all endpoints keeps its lock, and the other members fail none of its calls.
    fn reveals_bad_machine(&self, call: &Call) -> bool {
        let is_good =
            |member: usize| self.report.phases.iter().all(|phase| phase.faults[member].is_empty());
        self.scenario.hides_fault
            && call.client == Client::AllEndpoints
            && call.error.is_some()
            && match call.action {
                Action::Put | Action::Read => call.member.is_some_and(is_good),
                action => action == Action::HoldLock,
            }
    }

    fn check_members(&self, promise: &Promise<'_>, verdict: &mut Verdict) {
        let phase = promise.phase;
        let mut receivers = BTreeSet::new();
        for event in self.report.events.iter().filter(|event| phase.contains(event.time)) {
            let is_violation = match event.kind {
                EventKind::Exit => phase.faults[event.member].is_empty(),
                EventKind::Snapshot => {
                    promise.is_healthy(event.member) && !receivers.insert(event.member)
                }
                EventKind::Election => {
                    phase.faults.iter().all(Vec::is_empty)
                        && !self.scenario.has(&[Kind::MoveLeader])
                        && event.time < phase.end - CLOCK_ERROR
                        && promise.due_at_all().is_some_and(|due| event.time > due + DEADLINE)
                }
            };
            if is_violation {
                verdict.add(Subject::Member(event.kind), format!("needless: {event:.1?}"));
            }
        }
    }

    fn is_permitted(&self, operation: &Operation) -> bool {
        let Operation { kind, member, target, start, end, .. } = *operation;
        let before =
            self.promises.iter().find(|promise| promise.phase.contains(start - CLOCK_ERROR));
        let Some(promise) = before else { return false };
        let has_served = |member: usize, time: f64| {
            promise.due_at(member).is_some_and(|due| due + time <= start)
        };
        let voters = self.scenario.voters;
        let connected = (0..voters).filter(|other| {
            has_served(*other, CONNECTED_TIME) && promise.phase.connects(member, *other)
        });
        // A removal itself starts a phase.
        let changes = self.report.phases.iter().filter(|phase| {
            (start - CLOCK_ERROR..end.min(start + DEADLINE) + CLOCK_ERROR).contains(&phase.start)
        });
        changes.count() <= usize::from(kind == Kind::RemoveMember)
            && has_served(member, 0.0)
            && match kind {
                Kind::AddMember => connected.count() == voters,
                Kind::RemoveMember => {
                    connected.filter(|other| *other != target).count() > (voters - 1) / 2
                }
                Kind::MoveLeader => {
                    has_served(target, 0.0) && promise.phase.connects(member, target)
                }
                _ => true,
            }
    }

    /// Reports a response of a restarted member that lacks writes from before its start. Only a serializable read at a
    /// member of an earlier release that may have found no leader can lack them.
    fn old_data(&self, call: &Call) -> Option<String> {
        if !matches!(call.action, Action::NewWatch | Action::SerializableRead) {
            return None;
        }
        let (member, revision) = call.member.zip(call.revision)?;
        let earlier = self.promises.iter().rev().filter(|promise| promise.phase.start < call.end);
        let is_down = |promise: &&Promise<'_>| promise.phase.has(member, &[Kind::Stop]);
        let down = earlier.clone().find(is_down)?;
        let started = down.phase.end;
        let had_leader = !down.majority.is_empty()
            && earlier.take_while(|promise| !is_down(promise)).all(|promise| {
                promise.is_healthy(member)
                    && promise.majority.iter().all(|other| promise.phase.connects(member, *other))
            });
        let may_be_old = call.action == Action::SerializableRead
            && !had_leader
            && self.scenario.neighbour(member) == Some(Neighbour::EarlierRelease);
        if call.start < started || may_be_old {
            return None;
        }
        let acknowledged = self.report.calls.iter().filter(|put| put.end < started - CLOCK_ERROR);
        let newest = acknowledged.filter_map(|put| put.revision).max()?;
        (revision < newest)
            .then(|| format!("old data after a start at revision {newest}: {call:.1?}"))
    }
}
