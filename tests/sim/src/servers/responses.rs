//! Checks the responses to clients: writes are compared with the log, and reads with the model at their revision.

use super::clients::Op;
use super::coverage::Point;
use super::history::{CommittedEntry, Proposal};
use super::world::{Event, World};
use api::Error as Api;
use api::etcdserverpb::{InternalRaftRequest, RangeRequest};
use apply::Reply;
use checks::range_response;
use mvcc::{Read as _, View};
use server::simulated::Change;
use server::{Error, RequestResult};

const RESPONSES: &str = "responses to writes match the log";
const READS: &str = "responses to reads match the log";

impl World {
    /// Handles an entry that is known to be committed for the first time.
    pub(crate) fn entry_committed(&mut self, committed: &CommittedEntry) {
        let CommittedEntry { index, id, proposal, outcome, events } = committed;
        if self.trace.is_enabled() {
            let revision = self.history.model.revision;
            let text = format_args!("log {index}: {id:x} at revision {revision}: {outcome:?}");
            self.trace.note(self.now, text);
        }
        let request = match proposal {
            Proposal::Request(request) => request,
            Proposal::Change(change) => {
                return self.members_changed(change, outcome.as_ref().err());
            }
        };
        for checkpoint in request.lease_checkpoint.iter().flat_map(|request| &request.checkpoints) {
            let is_removal = checkpoint.remaining_ttl == 0;
            self.coverage.hit(if is_removal {
                Point::CheckpointsRemoved
            } else {
                Point::CheckpointsWritten
            });
        }
        let point = match outcome {
            Err(_) => Point::WritesRejected,
            Ok(Reply::Put(_)) => Point::Puts,
            Ok(Reply::DeleteRange(_)) => Point::Deletes,
            Ok(Reply::Txn(txn)) if txn.succeeded => Point::TxnsSucceeded,
            Ok(Reply::Txn(_)) => Point::TxnsFailed,
            Ok(Reply::Compaction(_)) => Point::Compactions,
            Ok(Reply::LeaseGrant(grant)) => {
                self.leases.granted(grant.id, grant.ttl);
                Point::LeasesGranted
            }
            Ok(Reply::LeaseRevoke(_)) => {
                self.coverage.add(Point::KeysDeletedWithLease, *events as u64);
                self.lease_revoked(committed, request)
            }
            Ok(_) if request.auth_user_add.is_some() => Point::UsersAdded,
            Ok(_) => return,
        };
        self.coverage.hit(point);
    }

    fn lease_revoked(&mut self, entry: &CommittedEntry, request: &InternalRaftRequest) -> Point {
        let lease = request.lease_revoke.as_ref().map_or(0, |revoke| revoke.id);
        let result = self.leases.revoked(lease, entry.index);
        self.check("a lease is revoked once", result);
        if self.history.is_from_client(entry.id) {
            return Point::LeasesRevoked;
        }
        self.check("renewed leases do not expire", self.leases.check_expired(lease, self.now));
        Point::LeasesExpired
    }

    /// Checks a member's response to a client. The client may have given up the request already.
    pub(crate) fn response_received(&mut self, client: usize, seq: u64, result: RequestResult) {
        if self.trace.is_enabled() {
            self.trace.note(self.now, format_args!("client {client}.{seq} receives {result:?}"));
        }
        let current_op = self.current_op(client, seq).cloned();
        if self.clients[client].is_member_removed && current_op.is_some() && result.is_ok() {
            let text = format!("client {client}.{seq} receives {result:?}");
            return self.check("removed members do not serve clients", Err(text));
        }
        let Some(id) = self.clients[client].requests.get(&seq).copied() else {
            return self.confirmation_received(client, seq, current_op, &result);
        };
        let outcome = self.history.outcomes.get(&id);
        let removed = match current_op {
            Some(Op::Change(Change::Remove(id))) if result.is_ok() => Some(id),
            _ => None,
        };
        let index = match (result, outcome) {
            (Ok(reply), Some((index, Ok(expected)))) if reply == *expected => *index,
            (Err(Error::Api(error)), Some((index, Err(expected)))) if error == *expected => *index,
            // Compat: the write that crosses the quota is applied, although it fails.
            (Err(Error::Api(Api::NoSpace)), Some((index, Ok(_))))
                if self.plan.settings.store.quota_bytes.is_some() =>
            {
                *index
            }
            (Err(Error::Api(Api::TimeoutDueToLeaderFail)), _) => {
                self.coverage.hit(Point::WritesLostWithLeader);
                0
            }
            (Err(Error::Api(Api::DeadlineExceeded)), None) => {
                self.history.withdrawn.insert(id);
                0
            }
            (Err(Error::Api(error)), None) if !is_apply_error(&error) => 0,
            (Err(Error::Api(Api::Timeout | Api::Stopped | Api::TooManyRequests)), _) => 0,
            (Err(Error::Other(_)), _) => 0,
            // A member that learns of its removal from a peer cannot know which request has caused it.
            (Ok(_), _) if self.own_removals.get(&id).is_some_and(|n| self.is_removed(*n)) => 0,
            (result, outcome) => {
                let text =
                    format!("client {client}.{seq} receives {result:?}, expected {outcome:?}");
                return self.check(RESPONSES, Err(text));
            }
        };
        if current_op.is_none() {
            return;
        }
        if let Some(id) = removed {
            self.removal_acknowledged(id);
        }
        self.history.record_acknowledged(index);
        if index == 0 {
            self.coverage.hit(Point::UnknownWrites);
            return self.request_failed(client, seq);
        }
        if let Some(Op::Write(request)) = current_op {
            let requested_at = self.clients[client].requested_at;
            self.leases.acknowledged(&request, requested_at);
            if !self.has_faults() {
                self.written_members.insert(self.clients[client].member.0);
            }
        }
        self.client_done(client, seq);
    }

    /// Continues an operation after the member has confirmed that its state is recent enough.
    fn confirmation_received(
        &mut self,
        client: usize,
        seq: u64,
        current_op: Option<Op>,
        result: &RequestResult,
    ) {
        match (current_op, result) {
            (Some(Op::Read(_)), Ok(_)) => {
                // Another thread reads, at a later time.
                let (n, incarnation) = self.clients[client].member;
                let delay = self.rng.below(4);
                self.schedule(delay, Event::Read(client, seq, n, incarnation, None));
            }
            (Some(_), _) => self.request_failed(client, seq),
            (None, _) => {}
        }
    }

    /// Reads for a client, from its view or from the current state.
    pub(crate) fn read_for_client(
        &mut self,
        client: usize,
        seq: u64,
        (n, incarnation): (u64, u64),
        view: Option<Box<View>>,
    ) {
        let Some(op) = self.current_op(client, seq).cloned() else { return };
        if !self.is_current(n, incarnation) {
            return self.client_done(client, seq);
        }
        let Some(member) = self.process(n) else { return };
        let view = view.map_or_else(|| member.view(), |view| *view);
        let result = match &op {
            Op::Read(range) => {
                self.check_recency(client, &view).and_then(|()| self.check_read(range, &view))
            }
            Op::Serializable(range, delay) => {
                let result = self.check_read(range, &view);
                if *delay > 0 && self.history.model.compacted > view.compact_revision() {
                    self.coverage.hit(Point::ViewsKeptThroughCompaction);
                }
                result
            }
            Op::Write(_) | Op::Renew(_) | Op::Change(_) => Ok(()),
        };
        let is_linearizable = matches!(op, Op::Read(_));
        self.coverage.hit(if is_linearizable { Point::Reads } else { Point::SerializableReads });
        if is_linearizable {
            let index = self.history.index_of(view.revision());
            self.history.record_acknowledged(index);
        } else if view.revision() < self.history.model.revision {
            self.coverage.hit(Point::StaleReads);
        }
        self.check(READS, result.map_err(|text| format!("client {client}.{seq} at {n}: {text}")));
        self.client_done(client, seq);
    }

    /// Checks that a view contains everything that was acknowledged before the request.
    fn check_recency(&self, client: usize, view: &View) -> Result<(), String> {
        let acknowledged = self.clients[client].acknowledged;
        let index = self.history.index_of(view.revision());
        let expected = self.history.revision_at(acknowledged);
        if index == u64::MAX || view.revision() < expected {
            return Err(format!(
                "revision {}, although {expected} was acknowledged",
                view.revision()
            ));
        }
        Ok(())
    }

    /// Compares the result of a read with the model.
    fn check_read(&mut self, range: &RangeRequest, view: &View) -> Result<(), String> {
        let (revision, compacted) = (view.revision(), view.compact_revision());
        let model = &self.history.model;
        let revision_to_read = if range.revision > 0 { range.revision } else { revision };
        let result = view.range(&apply::range_query(range)).map(apply::range_response);
        let must_fail = revision_to_read > revision || revision_to_read < compacted;
        match result {
            Ok(response) if !must_fail => {
                let all = model.range_at(&range.key, &range.range_end, revision_to_read);
                let expected = range_response(range, all, revision);
                if response != expected {
                    return Err(format!(
                        "reading {revision_to_read} at {revision}: {response:?}, expected {expected:?}"
                    ));
                }
                self.coverage.add(Point::PastReads, u64::from(range.revision > 0));
                Ok(())
            }
            Err(mvcc::Error::FutureRev) if revision_to_read > revision => Ok(()),
            Err(mvcc::Error::Compacted) if revision_to_read < model.compacted => {
                self.coverage.hit(Point::PastReadsCompacted);
                Ok(())
            }
            result => Err(format!(
                "reading {revision_to_read} at {revision}, compacted {compacted}: {result:?}"
            )),
        }
    }
}

/// Returns true if the error means that the entry was applied and had no effect.
fn is_apply_error(error: &Api) -> bool {
    use Api::{Compacted, FutureRev, KeyNotFound, LeaseExist, LeaseNotFound};
    use Api::{MemberExist, MemberNotFound, MemberNotLearner, PeerUrlExist, TooManyLearners};
    let is_key_error =
        matches!(error, LeaseNotFound | LeaseExist | Compacted | FutureRev | KeyNotFound);
    let is_member_error = matches!(
        error,
        MemberExist | MemberNotFound | MemberNotLearner | PeerUrlExist | TooManyLearners
    );
    is_key_error || is_member_error
}
