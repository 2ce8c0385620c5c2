//! Simulated clients. Each sends one operation at a time to any member. An operation that times out has an unknown
//! outcome, and the client continues with the next one.

use super::coverage::Point;
use super::history::Proposal;
use super::world::{Event, Phase, World};
use crate::plan::Millis;
use api::etcdserverpb::{InternalRaftRequest, RangeRequest};
use server::simulated::Change;
use std::collections::BTreeMap;
use std::sync::mpsc::Receiver;

/// An operation of a client.
#[derive(Debug, Clone)]
pub(crate) enum Op {
    Write(Box<InternalRaftRequest>),
    /// A linearizable read.
    Read(RangeRequest),
    /// A serializable read. The client keeps its view for this time before it reads.
    Serializable(RangeRequest, Millis),
    Renew(i64),
    /// A membership change.
    Change(Change),
}

impl Op {
    /// Formats the operation without the empty fields of the request.
    fn describe(&self) -> String {
        let Self::Write(request) = self else { return format!("{self:?}") };
        let request = format!("{request:?}");
        let fields = request.split(", ").filter(|field| !field.ends_with(": None"));
        fields.collect::<Vec<_>>().join(", ")
    }
}

#[derive(Debug, Default)]
pub(crate) struct Client {
    /// The number of the latest operation.
    pub(crate) seq: u64,
    /// The operation without a response.
    pub(crate) pending: Option<Op>,
    pub(crate) requested_at: Millis,
    /// The highest index that was acknowledged to any client before this request.
    pub(crate) acknowledged: u64,
    /// The contacted member, and the number of its process.
    pub(crate) member: (u64, u64),
    /// Whether this member knew of its own removal when the request arrived.
    pub(crate) is_member_removed: bool,
    /// The result of the pending operation, if it is a renewal.
    renewal: Option<Receiver<Option<i64>>>,
    /// The ids of writes that timed out.
    pub(crate) unknown: Vec<u64>,
    /// The ids of the requests that were added to the log, by the number of the operation.
    pub(crate) requests: BTreeMap<u64, u64>,
}

impl World {
    /// Sends the next operation of the client with this index, if it has no pending one.
    pub(crate) fn client_acts(&mut self, index: usize) {
        let is_active =
            self.phase < Phase::Recovery || self.phase == Phase::Calm && index != self.operator();
        if !is_active || self.clients[index].pending.is_some() {
            return;
        }
        let running = self.running();
        if running.is_empty() {
            return self.schedule(20, Event::ClientActs(index));
        }
        let op = match index == self.operator() {
            true => Op::Change(self.random_change()),
            false => self.random_op(index),
        };
        // Any member that considers itself the leader can be used.
        let is_leader =
            |n: &u64| self.hosts[n].process.as_ref().is_some_and(|process| process.raft().leads);
        let leaders: Vec<u64> = running.iter().copied().filter(is_leader).collect();
        let odds = if matches!(op, Op::Renew(_) | Op::Change(_)) { 850 } else { 500 };
        let to_leader = !leaders.is_empty() && self.rng.per_mille(odds);
        let n = self.rng.pick(if to_leader { &leaders } else { &running });
        if self.plan.has_read_bursts && matches!(op, Op::Read(_)) {
            for other in (0..self.plan.clients).filter(|other| *other != index) {
                if self.clients[other].pending.is_none() {
                    self.send_request(other, op.clone(), n);
                }
            }
        }
        self.send_request(index, op, n);
    }

    /// Sends renewals to a member that may have lost its leadership. It notices this only if it confirms its leadership
    /// first.
    pub(crate) fn renew_at_former_leader(&mut self, n: u64) {
        for index in 0..self.plan.clients {
            if self.clients[index].pending.is_none()
                && self.has_faults()
                && let Some(id) = self.random_renewal(true)
            {
                self.send_request(index, Op::Renew(id), n);
            }
        }
    }

    pub(crate) fn send_request(&mut self, index: usize, op: Op, n: u64) {
        let (now, acknowledged) = (self.now, self.history.acknowledged);
        let client = &mut self.clients[index];
        client.seq += 1;
        client.renewal = None;
        (client.requested_at, client.acknowledged) = (now, acknowledged);
        let seq = client.seq;
        if self.trace.is_enabled() {
            self.trace
                .note(now, format_args!("client {index}.{seq} sends to {n}: {}", op.describe()));
        }
        self.clients[index].pending = Some(op);
        // The requests of a burst arrive within about one round trip between the members.
        let delay_limit = 4 + 2 * self.plan.distance;
        let (incarnation, delay) = (self.incarnation(n), self.rng.below(delay_limit));
        self.clients[index].member = (n, incarnation);
        self.schedule(delay, Event::RequestArrives(index, seq, n, incarnation));
        self.schedule(self.plan.client_timeout, Event::ClientGivesUp(index, seq));
    }

    /// Passes a request to the member, if the process to which the client was connected still runs.
    pub(crate) fn request_arrives(&mut self, index: usize, seq: u64, n: u64, incarnation: u64) {
        let Some(op) = self.current_op(index, seq).cloned() else { return };
        if !self.is_current(n, incarnation) {
            // The connection is rejected, so the request has no effect.
            return self.client_done(index, seq);
        }
        let waiter = self.waiter(index, seq);
        let Some(member) = self.process(n) else { return };
        let (is_removed, is_learner) = (member.is_leaving(), member.is_learner());
        match op {
            Op::Write(request) => {
                let id = member.submit((*request).clone(), waiter);
                if id != 0 {
                    self.history.submitted(id, Proposal::Request(request));
                    self.clients[index].requests.insert(seq, id);
                }
            }
            Op::Read(_) => {
                member.confirm(waiter);
                // Another member could have served each committed entry by now.
                if member.cluster().members().any(|other| other.id != member.id()) {
                    self.clients[index].acknowledged = self.history.last();
                }
            }
            Op::Serializable(_, delay) => {
                let view = Box::new(member.view());
                if delay == 0 {
                    return self.read_for_client(index, seq, (n, incarnation), Some(view));
                }
                return self.schedule(delay, Event::Read(index, seq, n, incarnation, Some(view)));
            }
            Op::Renew(id) => {
                let is_forwarded = seq.is_multiple_of(3);
                let result =
                    if is_forwarded { member.renew_in_batch(id) } else { member.renew(id) };
                self.clients[index].renewal = Some(result);
            }
            Op::Change(change) => self.change_members(index, seq, n, &change),
        }
        self.clients[index].is_member_removed = is_removed;
        self.coverage.add(Point::RequestsToLearners, u64::from(is_learner));
        self.take_results();
        self.wake(n);
    }

    /// Checks that no later term had a leader before `since`.
    pub(super) fn check_leadership(&self, n: u64, term: u64, since: Millis) -> Result<(), String> {
        let later_term = self.elected.range(term + 1..).find(|(_, (_, time))| *time < since);
        later_term.map_or(Ok(()), |(later_term, (leader, time))| {
            Err(format!(
                "{n} leads in term {term} after a request at {since}, {leader} has led in {later_term} since {time}"
            ))
        })
    }

    /// Checks the result of a client's renewal, if it has arrived.
    pub(crate) fn take_renewal(&mut self, index: usize) {
        let client = &self.clients[index];
        let (Some(Op::Renew(id)), Some(result)) = (&client.pending, &client.renewal) else {
            return;
        };
        let Ok(ttl) = result.try_recv() else { return };
        let (id, n) = (*id, client.member.0);
        let Client { seq, requested_at, acknowledged, is_member_removed, .. } = *client;
        self.trace.note(self.now, format_args!("client {index}.{seq}: {id:x} has the TTL {ttl:?}"));
        if let Some(ttl) = ttl {
            if is_member_removed {
                self.check(
                    "removed members do not serve clients",
                    Err(format!("{n} renews {id:x}")),
                );
            }
            let result = self.leases.renewed(id, ttl, (requested_at, acknowledged));
            self.check("only existing leases are renewed", result);
            let term = self.process(n).map_or(0, |member| member.raft().term);
            self.check(
                "only the leader renews leases",
                self.check_leadership(n, term, requested_at),
            );
        }
        self.coverage.hit(if ttl.is_some() {
            Point::LeasesRenewed
        } else {
            Point::RenewalsRejected
        });
        self.client_done(index, seq);
    }

    pub(crate) fn client_gives_up(&mut self, index: usize, seq: u64) {
        if let Some(op) = self.current_op(index, seq) {
            if matches!(op, Op::Write(_)) {
                self.coverage.hit(Point::UnknownWrites);
                let id = self.clients[index].requests.get(&seq).copied();
                self.clients[index].unknown.extend(id);
            }
            self.request_failed(index, seq);
        }
    }

    /// Completes an operation that has no definite result. Only a fault may cause this.
    pub(crate) fn request_failed(&mut self, index: usize, seq: u64) {
        // A client with a serializable read waits on purpose.
        let op = self.current_op(index, seq).filter(|op| !matches!(op, Op::Serializable(..)));
        if let Some(op) = op.filter(|_| self.phase >= Phase::Calm).map(Op::describe) {
            self.check(
                "no request fails without faults",
                Err(format!("client {index}.{seq}: {op}")),
            );
        }
        self.client_done(index, seq);
    }

    /// Completes an operation, with or without a response. The client pauses before the next one.
    pub(crate) fn client_done(&mut self, index: usize, seq: u64) {
        if self.clients[index].seq == seq && self.clients[index].pending.take().is_some() {
            let is_operator = index == self.operator();
            let pause_max = if is_operator { self.plan.change_pause } else { self.plan.pause_max };
            let pause = self.rng.between(1, pause_max);
            self.schedule(pause, Event::ClientActs(index));
        }
    }
}
