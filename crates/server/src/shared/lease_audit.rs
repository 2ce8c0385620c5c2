//! Records which keys the revocation of a lease deletes, and which user has created the lease. The audit log needs
//! both, and the response to a revocation contains neither.
//!
//! Only members with [`crate::Config::audit_leases`] keep these records, in memory. After a restart, the creators of
//! older leases are unknown. The stored leases do not contain the user, because members of etcd would drop the field,
//! and the files of the members would differ.
//!
//! Invariant: the recorded keys are exactly those that the revocation deletes, because the apply stage records them
//! immediately before it applies the entry.
//!
//! There is only one record for each lease id. If an id is granted and revoked again before the first request has read
//! the record, the second revocation overwrites it.

use crate::error::Error;
use crate::shared::waiters::RequestResult;
use api::etcdserverpb::{LeaseGrantRequest, LeaseRevokeRequest};
use apply::{AppliedRequest, Op, Reply};
use bytes::Bytes;
use lease::Lessor;
use parking_lot::{Mutex, MutexGuard};
use prost::Message;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

/// A lease that was revoked because its TTL has expired. This member has proposed the revocation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExpiredLease {
    /// The id of the lease.
    pub id: i64,
    /// The user who created the lease; `None` if unknown, and empty without authentication.
    pub creator: Option<Arc<str>>,
    /// The deleted keys, in byte order.
    pub keys: Vec<Bytes>,
    /// The revision after the deletion.
    pub revision: i64,
}

/// A callback for expired leases.
type Observer = Box<dyn Fn(ExpiredLease) + Send + Sync>;

/// The creators of leases, and the revocations for whose result this member waits.
#[derive(Default)]
pub(crate) struct LeaseAudit {
    state: Mutex<State>,
    /// The number of this member's revoke requests that are registered in `State::revocations`: the sum of
    /// `RevocationRecord::requests`. While it is 0, `before_entry` neither decodes the entry nor locks `state`.
    pending: AtomicUsize,
    observer: OnceLock<Observer>,
}

#[derive(Debug, Default)]
struct State {
    /// The creators of the leases that were granted since the start, by lease id.
    creators: BTreeMap<i64, Arc<str>>,
    /// The leases that are being revoked, by lease id.
    revocations: BTreeMap<i64, RevocationRecord>,
}

/// The record of a lease that is being revoked.
#[derive(Debug, Default)]
struct RevocationRecord {
    /// The number of this member's requests to revoke the lease that still need the record. At most one of them
    /// succeeds.
    requests: usize,
    keys: Vec<Bytes>,
    creator: Option<Arc<str>>,
    /// The id of the request that has revoked the lease, and the revision after it.
    revoked: Option<(u64, i64)>,
    /// The requests of this member that have timed out, but can still be applied. `requests` includes them.
    timed_out: Vec<ExpiryRequest>,
}

type KeysAndCreator = (Vec<Bytes>, Option<Arc<str>>);

impl RevocationRecord {
    fn take_keys_and_creator(&mut self) -> KeysAndCreator {
        (std::mem::take(&mut self.keys), self.creator.take())
    }
}

/// A request of this member that revokes an expired lease.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ExpiryRequest {
    /// The id of the request.
    pub id: u64,
    /// Whether authentication was enabled when the request ended. If not, an unknown creator is reported as empty.
    pub is_auth_enabled: bool,
}

/// A guard that keeps the record of a lease, from before its revocation is proposed until the result is known.
pub struct Revocation {
    audit: Arc<LeaseAudit>,
    /// The id of the lease.
    lease: i64,
}

impl std::fmt::Debug for Revocation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Revocation").field("id", &self.lease).finish_non_exhaustive()
    }
}

impl Revocation {
    /// Takes the keys that the revocation has deleted out of the record, and discards the lease's creator. A second
    /// call returns no keys. Must be called only if the revocation was successful.
    #[must_use]
    pub fn keys(&self) -> Vec<Bytes> {
        self.take().0
    }

    /// Takes the keys and the creator out of the record.
    fn take(&self) -> KeysAndCreator {
        let mut state = self.audit.lock();
        let record = state.revocations.get_mut(&self.lease);
        record.map(RevocationRecord::take_keys_and_creator).unwrap_or_default()
    }
}

impl Drop for Revocation {
    fn drop(&mut self) {
        self.audit.release(&mut self.audit.lock(), self.lease, 1);
    }
}

impl LeaseAudit {
    /// Registers a request to revoke lease `id`, and returns a guard that keeps the lease's `RevocationRecord`. A new
    /// record is empty until `before_entry` adds the keys. Must be called before the revocation is proposed.
    pub(crate) fn record(self: &Arc<Self>, id: i64) -> Revocation {
        self.lock().revocations.entry(id).or_default().requests += 1;
        self.pending.fetch_add(1, Ordering::Release);
        Revocation { audit: Arc::clone(self), lease: id }
    }

    /// Subtracts `requests` from the number of requests that revoke lease `id`. Removes the record if none remain.
    fn release(&self, state: &mut State, id: i64, requests: usize) {
        self.pending.fetch_sub(requests, Ordering::Release);
        let record = state.revocations.entry(id).or_default();
        record.requests -= requests;
        if record.requests == 0 {
            state.revocations.remove(&id);
        }
    }

    /// Sets the callback for expired leases. Later calls have no effect.
    pub(crate) fn observe(&self, observer: impl Fn(ExpiredLease) + Send + Sync + 'static) {
        let _ = self.observer.set(Box::new(observer));
    }

    /// Registers a request to revoke the expired lease `id`, like `record`. The caller then proposes the request, and
    /// passes its result to `completed`. Returns `None`, and registers nothing, if there is no observer.
    pub(crate) fn expiring(self: &Arc<Self>, id: i64) -> Option<Revocation> {
        self.observer.get().map(|_| self.record(id))
    }

    /// Handles the result of the request that revokes an expired lease: reports the lease to the observer if the
    /// request was successful. A request that has timed out can still be applied, and the lease is reported then.
    pub(crate) fn completed(
        &self,
        revocation: &Revocation,
        request: ExpiryRequest,
        result: &RequestResult,
    ) {
        match result {
            Ok(reply) => self.report(revocation.lease, revocation.take(), revision(reply), request),
            Err(Error::Api(api::Error::Timeout)) => self.handle_timeout(revocation, request),
            Err(_) => {}
        }
    }

    /// Keeps the record for a request that has timed out, unless the lease has been revoked already.
    fn handle_timeout(&self, revocation: &Revocation, request: ExpiryRequest) {
        let mut state = self.lock();
        let record = state.revocations.entry(revocation.lease).or_default();
        match record.revoked {
            None => {
                record.timed_out.push(request);
                record.requests += 1;
                self.pending.fetch_add(1, Ordering::Release);
            }
            // The request was applied just after the timeout.
            Some((request_id, revision)) if request_id == request.id => {
                drop(state);
                self.report(revocation.lease, revocation.take(), revision, request);
            }
            // Another request has revoked the lease.
            Some(_) => {}
        }
    }

    /// Reports an expired lease. Without authentication, an unknown creator is reported as an empty name.
    fn report(
        &self,
        id: i64,
        (keys, creator): KeysAndCreator,
        revision: i64,
        request: ExpiryRequest,
    ) {
        let creator = creator.or_else(|| (!request.is_auth_enabled).then(|| "".into()));
        if let Some(observer) = self.observer.get() {
            observer(ExpiredLease { id, creator, keys, revision });
        }
    }

    /// Records the keys and the creator of a lease, if `data` revokes the lease and a request of this member waits for
    /// that. `data` is the entry that is applied next.
    pub(crate) fn before_entry(&self, data: &[u8], lessor: &Lessor) {
        if self.pending.load(Ordering::Acquire) == 0 {
            return;
        }
        let Some(revoke) = decode(data).lease_revoke else { return };
        let state = &mut *self.lock();
        if let (Some(record), Some(keys)) =
            (state.revocations.get_mut(&revoke.id), lessor.keys(revoke.id))
        {
            record.keys = keys.cloned().collect();
            record.creator = state.creators.get(&revoke.id).cloned();
        }
    }

    /// Records the creator of a new lease, or handles a revoked lease, after the entry `data` was applied.
    pub(crate) fn after_entry(&self, data: &[u8], applied: &AppliedRequest) {
        if applied.reply.is_err() || !matches!(applied.op, Op::LeaseGrant | Op::LeaseRevoke) {
            return;
        }
        let request = decode(data);
        let username = request.header.map(|header| header.username).unwrap_or_default();
        if let Some(grant) = request.lease_grant {
            self.lock().creators.insert(grant.id, auth::name_from_bytes(&username).into());
        }
        if let Some(revoke) = request.lease_revoke {
            self.handle_revocation(revoke.id, applied);
        }
    }

    /// Removes the creator of the revoked lease `id`, and records which request has revoked it. If this member has
    /// proposed that request and the request has timed out, reports the lease as expired.
    fn handle_revocation(&self, id: i64, applied: &AppliedRequest) {
        let revision = applied.reply.as_ref().map_or(0, revision);
        let mut state = self.lock();
        state.creators.remove(&id);
        let Some(record) = state.revocations.get_mut(&id) else { return };
        record.revoked = Some((applied.id, revision));
        let timed_out = std::mem::take(&mut record.timed_out);
        let expired = timed_out.iter().find(|request| request.id == applied.id);
        let expired = expired.map(|request| (*request, record.take_keys_and_creator()));
        self.release(&mut state, id, timed_out.len());
        drop(state);
        if let Some((request, keys_and_creator)) = expired {
            self.report(id, keys_and_creator, revision, request);
        }
    }

    /// Forgets all creators, and also the requests that have timed out. Called when a snapshot replaces the leases,
    /// because this member does not apply the grants and revocations that the snapshot includes.
    pub(crate) fn forget_creators(&self) {
        self.lock().creators.clear();
        self.forget_timed_out();
    }

    /// Forgets the requests that have timed out. Called after the first entry of a term is applied: requests of earlier
    /// terms are then either applied, or lost.
    pub(crate) fn forget_timed_out(&self) {
        let mut state = self.lock();
        let ids: Vec<i64> = state.revocations.keys().copied().collect();
        for id in ids {
            let record = state.revocations.get_mut(&id);
            let timed_out = record.map(|record| std::mem::take(&mut record.timed_out));
            self.release(&mut state, id, timed_out.map_or(0, |requests| requests.len()));
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        // No operation leaves the state incomplete, so it can be used after a panic.
        self.state.lock()
    }
}

/// The parts of an `InternalRaftRequest` that concern leases.
#[derive(Clone, PartialEq, Message)]
struct LeaseEntry {
    #[prost(message, optional, tag = "100")]
    header: Option<Header>,
    #[prost(message, optional, tag = "8")]
    lease_grant: Option<LeaseGrantRequest>,
    #[prost(message, optional, tag = "9")]
    lease_revoke: Option<LeaseRevokeRequest>,
}

/// The user of an entry. The name is decoded as bytes, because old names need not be valid UTF-8.
#[derive(Clone, PartialEq, Message)]
struct Header {
    #[prost(bytes = "vec", tag = "2")]
    username: Vec<u8>,
}

/// Returns the revision after a revocation.
fn revision(reply: &Reply) -> i64 {
    match reply {
        Reply::LeaseRevoke(reply) => reply.header.as_ref().map_or(0, |header| header.revision),
        _ => 0,
    }
}

/// Decodes an entry. An invalid entry is treated as empty here, because the apply stage reports it.
fn decode(data: &[u8]) -> LeaseEntry {
    LeaseEntry::decode(data).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{Config, RequestConfig};
    use crate::leases::expiry::revoke_request;
    use crate::simulated::testing::{SingleMember, put};
    use api::etcdserverpb::{InternalRaftRequest, RequestHeader};
    use std::time::Duration;

    fn grant(id: i64, username: &str) -> InternalRaftRequest {
        let header = Some(RequestHeader { username: username.to_owned(), ..<_>::default() });
        let lease_grant = Some(LeaseGrantRequest { id, ttl: 10 });
        InternalRaftRequest { header, lease_grant, ..<_>::default() }
    }

    fn put_with_lease(key: &'static str, lease: i64) -> InternalRaftRequest {
        let mut request = put(key, "value");
        request.put.get_or_insert_default().lease = lease;
        request
    }

    #[test]
    fn a_revocation_records_the_keys_that_it_deletes() {
        let config = Config {
            requests: RequestConfig { audit_leases: true, ..<_>::default() },
            ..Config::default()
        };
        let mut single = SingleMember::start(config);
        let shared = Arc::clone(single.member.shared());
        for request in
            [grant(7, "ann"), grant(8, ""), put_with_lease("b", 7), put_with_lease("a", 7)]
        {
            single.propose(request).expect("a valid request");
        }
        let revocations = [7, 7, 8].map(|id| shared.lease_audit.record(id));
        assert_eq!(format!("{:?}", revocations[0]), "Revocation { id: 7, .. }");
        // A key that is attached after the request was received is deleted too.
        single.propose(put_with_lease("c", 7)).expect("the lease exists");
        let lease_revoke = |id| InternalRaftRequest {
            lease_revoke: Some(LeaseRevokeRequest { id }),
            ..InternalRaftRequest::default()
        };
        single.propose(lease_revoke(7)).expect("the lease exists");
        single.propose(lease_revoke(7)).expect_err("the lease is revoked");
        let (keys, creator) = revocations[0].take();
        assert_eq!(
            (keys, creator.as_deref()),
            (vec!["a".into(), "b".into(), "c".into()], Some("ann"))
        );
        assert_eq!(revocations[2].keys(), Vec::<Bytes>::new());
        drop(revocations);
        let state = shared.lease_audit.lock();
        assert_eq!((state.revocations.len(), state.creators.len()), (0, 1), "{state:?}");
    }

    #[test]
    fn an_expired_lease_is_reported_even_if_its_revoke_request_times_out() {
        let config = Config {
            requests: RequestConfig { audit_leases: true, ..<_>::default() },
            ..Config::default()
        };
        let mut single = SingleMember::start(config);
        let shared = Arc::clone(single.member.shared());
        let (sender, reports) = std::sync::mpsc::sync_channel(4);
        shared.lease_audit.observe(move |lease| sender.send(lease).expect("the test waits"));
        let requests = [grant(7, "ann"), put_with_lease("a", 7), grant(8, "")];
        for request in requests.into_iter().chain([grant(9, ""), grant(10, "")]) {
            single.propose(request).expect("a valid request");
        }
        let timeout: RequestResult = Err(api::Error::Timeout.into());
        let revoke = |id| {
            let revocation = shared.lease_audit.expiring(id).expect("there is an observer");
            let request = shared.submit_as_leader(revoke_request(id), Box::new(drop));
            (revocation, ExpiryRequest { id: request, is_auth_enabled: true })
        };
        // The request for lease 7 times out before it is applied. The one for lease 8 times out afterwards.
        let (early, late) = (revoke(7), revoke(8));
        shared.lease_audit.completed(&early.0, early.1, &timeout);
        drop(early);
        single.settle();
        shared.lease_audit.completed(&late.0, late.1, &timeout);
        drop(late);
        // This member's requests for leases 9 and 10 never enter the log, so neither lease is reported as expired.
        // A client revokes lease 9 after this member's request has timed out.
        let revocation = shared.lease_audit.expiring(9).expect("there is an observer");
        let lost = ExpiryRequest { id: 1, is_auth_enabled: true };
        shared.lease_audit.completed(&revocation, lost, &timeout);
        drop(revocation);
        single.propose(revoke_request(9)).expect("the lease exists");
        // A client revokes lease 10 before this member's request times out.
        let revocation = shared.lease_audit.expiring(10).expect("there is an observer");
        single.propose(revoke_request(10)).expect("the lease exists");
        shared.lease_audit.completed(&revocation, lost, &timeout);
        drop(revocation);
        let reported: Vec<_> = reports.try_iter().collect();
        let lease = |id, creator: &str, keys: &[&'static str], revision| ExpiredLease {
            id,
            creator: Some(creator.into()),
            keys: keys.iter().map(|key| (*key).into()).collect(),
            revision,
        };
        assert_eq!(reported, [lease(7, "ann", &["a"], 3), lease(8, "", &[], 3)]);
        assert_eq!(shared.lease_audit.pending.load(Ordering::Relaxed), 0);
        assert!(shared.lease_audit.lock().revocations.is_empty());
    }

    #[test]
    fn an_expired_lease_is_reported_once_if_the_leader_changes() {
        let config = Config {
            requests: RequestConfig { audit_leases: true, ..<_>::default() },
            ..Config::default()
        };
        let mut members = [(); 2].map(|()| SingleMember::start(config.clone()));
        let (sender, reports) = std::sync::mpsc::sync_channel(6);
        for (name, single) in ["previous leader", "next leader"].into_iter().zip(&mut members) {
            for id in [7, 8, 9] {
                single.propose(grant(id, "")).expect("a valid request");
            }
            let sender = sender.clone();
            let observer = move |lease: ExpiredLease| {
                sender.send((name, lease.id)).expect("the channel has capacity")
            };
            single.member.shared().lease_audit.observe(observer);
        }
        let audits = members.each_ref().map(|single| &single.member.shared().lease_audit);
        let [previous, next] = audits.map(Arc::clone);
        let fail = |audit: &Arc<LeaseAudit>, id, request, error: api::Error| {
            let revocation = audit.expiring(id).expect("there is an observer");
            let request = ExpiryRequest { id: request, is_auth_enabled: false };
            audit.completed(&revocation, request, &Err(error.into()));
        };
        let revoke = |id, request| {
            let header = Some(RequestHeader { id: request, ..<_>::default() });
            apply::encode_request(&InternalRaftRequest { header, ..revoke_request(id) })
        };
        // Both members apply the same entries. Each tuple contains a term increment and the entry's data. The entry's
        // term is the member's current term plus the increment.
        let mut apply = |entries: Vec<(u64, Bytes)>| {
            for single in &mut members {
                let entries = (single.member.applied() + 1..).zip(entries.clone());
                let entries = entries.map(|(index, (increment, data))| raftpb::Entry {
                    r#type: None,
                    term: Some(single.member.with_machine(|machine| machine.term()) + increment),
                    index: Some(index),
                    data: Some(data),
                });
                single.apply(entries.collect()).expect("the entries are valid");
            }
        };
        // The revocation of lease 7 is applied after its timeout, and then an empty entry starts a new term. The
        // revocations of leases 8 and 9 are lost.
        fail(&previous, 7, 1, api::Error::Timeout);
        fail(&previous, 8, 2, api::Error::Timeout);
        apply(vec![(0, revoke(7, 1)), (1, Bytes::new())]);
        fail(&previous, 9, 3, api::Error::TimeoutDueToLeaderFail);
        // Leases 8 and 9 may never be revoked, because clients can keep renewing them. So the previous leader must have
        // dropped its records, which would otherwise stay in memory.
        assert!(previous.lock().revocations.is_empty());
        fail(&next, 8, 4, api::Error::Timeout);
        fail(&next, 9, 5, api::Error::Timeout);
        apply(vec![(0, revoke(8, 4)), (0, revoke(9, 5))]);
        let reported: Vec<_> = reports.try_iter().collect();
        assert_eq!(reported, [("previous leader", 7), ("next leader", 8), ("next leader", 9)]);
    }

    #[test]
    fn an_unrecorded_creator_is_unknown_with_authentication_and_empty_without() {
        let config = Config {
            requests: RequestConfig { audit_leases: true, ..<_>::default() },
            ..Config::default()
        };
        let mut single = SingleMember::start(config);
        let shared = Arc::clone(single.member.shared());
        let (sender, creators) = std::sync::mpsc::sync_channel(2);
        shared.lease_audit.observe(move |lease| {
            let creator = lease.creator.map(|name| name.to_string());
            sender.send(creator).expect("the test waits");
        });
        for id in [7, 8] {
            single.propose(grant(id, "ann")).expect("a valid request");
        }
        shared.lease_audit.forget_creators();
        for (id, is_auth_enabled) in [(7, true), (8, false)] {
            let revocation = shared.lease_audit.expiring(id).expect("there is an observer");
            let revoked = single.propose(revoke_request(id));
            let request = ExpiryRequest { id: 1, is_auth_enabled };
            shared.lease_audit.completed(&revocation, request, &revoked);
        }
        assert_eq!(creators.try_iter().collect::<Vec<_>>(), [None, Some(String::new())]);
    }

    #[test]
    fn leases_are_recorded_only_for_an_audit_log() {
        let mut single = SingleMember::start(Config::default());
        single.propose(grant(7, "ann")).expect("a valid request");
        let shared = single.member.shared();
        assert!(shared.lease_audit.lock().creators.is_empty());
        assert!(shared.lease_audit.expiring(7).is_none());
        single.advance_clock(Duration::from_secs(100));
        assert_eq!(single.expire_leases(), [0; 0]);
    }
}
