//! An in-memory store for the tests of the services Lock and Election. It implements only what these services use:
//! comparisons test the create revision for equality, deletions affect a single key, and each put in a transaction
//! needs an existing lease.

use super::{LeaseStore, events_or_error, to_status};
use api::etcdserverpb::{
    DeleteRangeRequest, DeleteRangeResponse, LeaseGrantRequest, LeaseGrantResponse, PutResponse,
    RangeRequest, RangeResponse, ResponseHeader, ResponseOp, TxnRequest, TxnResponse,
    WatchResponse, compare, range_request, request_op, response_op,
};
use api::mvccpb::{Event, KeyValue, event::EventType};
use bytes::Bytes;
use client::internal::{Events, Store};
use client::{Error, Result};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use tokio::sync::watch;

/// The id of the first lease that `lease_grant` creates. Further leases get the following numbers.
pub const FIRST_LEASE: i64 = 1000;

#[derive(Clone, Debug)]
pub struct FakeStore(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    state: Mutex<State>,
    /// Increases with each change that watches must check.
    changed: watch::Sender<u64>,
    /// The total number of times that watches found no new event.
    waits: watch::Sender<usize>,
}

#[derive(Debug)]
struct State {
    revision: i64,
    keys: BTreeMap<Bytes, KeyValue>,
    /// All events so far, each with its revision.
    log: Vec<(i64, Event)>,
    leases: BTreeSet<i64>,
    /// The requests of all successful calls of `lease_grant`.
    granted: Vec<LeaseGrantRequest>,
    /// If set, each watch receives this response and then ends.
    end: Option<WatchResponse>,
    /// If set, each request other than a watch fails with this error.
    failure: Option<Error>,
}

impl FakeStore {
    /// Creates a store without keys, in which the leases with these ids exist.
    pub fn new(leases: &[i64]) -> Self {
        let state = State {
            revision: 1,
            keys: BTreeMap::new(),
            log: Vec::new(),
            leases: leases.iter().copied().collect(),
            granted: Vec::new(),
            end: None,
            failure: None,
        };
        let (changed, waits) = (watch::Sender::new(0), watch::Sender::new(0));
        Self(Arc::new(Inner { state: Mutex::new(state), changed, waits }))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.state.lock().unwrap()
    }

    /// Calls `change` with the state, and then wakes all watches.
    fn change<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let result = change(&mut self.state());
        self.0.changed.send_modify(|count| *count += 1);
        result
    }

    pub fn revision(&self) -> i64 {
        self.state().revision
    }

    pub fn keys(&self) -> Vec<String> {
        let state = self.state();
        state.keys.keys().map(|key| String::from_utf8_lossy(key).into_owned()).collect()
    }

    pub fn granted(&self) -> Vec<LeaseGrantRequest> {
        self.state().granted.clone()
    }

    pub fn put(&self, key: &str, value: &str, lease: i64) {
        let bytes = |text: &str| Bytes::copy_from_slice(text.as_bytes());
        self.change(|state| {
            state.revision += 1;
            state.put(bytes(key), bytes(value), lease);
        });
    }

    pub fn revoke(&self, lease: i64) {
        self.change(|state| {
            state.leases.remove(&lease);
            let of_lease = state.keys.values().filter(|kv| kv.lease == lease);
            let keys: Vec<Bytes> = of_lease.map(|kv| kv.key.clone()).collect();
            state.revision += i64::from(!keys.is_empty());
            keys.into_iter().for_each(|key| state.delete(key));
        });
    }

    /// Sends a response to all current and future watches, and ends them.
    pub fn end_watches(&self, response: WatchResponse) {
        self.change(|state| state.end = Some(response));
    }

    /// Makes all later requests fail with `error`, except for watches.
    pub fn fail_all(&self, error: Error) {
        self.change(|state| state.failure = Some(error));
    }

    /// Waits until `count` waits have started since the store was created. A watch starts a wait each time it finds no
    /// new event, so one watch can count several times.
    pub async fn wait_for_idle_watches(&self, count: usize) {
        let mut waits = self.0.waits.subscribe();
        waits.wait_for(|waits| *waits >= count).await.unwrap();
    }
}

impl State {
    /// Returns the error that `fail_all` has set, if there is one.
    fn check_failure(&self) -> Result<()> {
        self.failure.clone().map_or(Ok(()), Err)
    }

    fn header(&self) -> Option<ResponseHeader> {
        Some(ResponseHeader { revision: self.revision, raft_term: 2, ..Default::default() })
    }

    fn put(&mut self, key: Bytes, value: Bytes, lease: i64) {
        let old = self.keys.get(&key);
        let kv = KeyValue {
            key: key.clone(),
            create_revision: old.map_or(self.revision, |old| old.create_revision),
            mod_revision: self.revision,
            version: old.map_or(0, |old| old.version) + 1,
            value,
            lease,
        };
        let event = Event { r#type: EventType::Put.into(), kv: Some(kv.clone()), prev_kv: None };
        self.log.push((self.revision, event));
        self.keys.insert(key, kv);
    }

    fn delete(&mut self, key: Bytes) {
        self.keys.remove(&key);
        let kv = KeyValue { key, mod_revision: self.revision, ..KeyValue::default() };
        let event = Event { r#type: EventType::Delete.into(), kv: Some(kv), prev_kv: None };
        self.log.push((self.revision, event));
    }

    fn range(&self, request: &RangeRequest) -> RangeResponse {
        let max = match request.max_create_revision {
            0 => i64::MAX,
            max => max,
        };
        let matches = |kv: &&KeyValue| {
            within(&kv.key, &request.key, &request.range_end) && kv.create_revision <= max
        };
        let mut kvs: Vec<KeyValue> = self.keys.values().filter(matches).cloned().collect();
        if request.sort_target() == range_request::SortTarget::Create {
            kvs.sort_by_key(|kv| kv.create_revision);
        }
        if request.sort_order() == range_request::SortOrder::Descend {
            kvs.reverse();
        }
        let count = kvs.len().try_into().unwrap();
        if request.limit > 0 {
            kvs.truncate(request.limit.try_into().unwrap());
        }
        RangeResponse { header: self.header(), kvs, count, ..RangeResponse::default() }
    }
}

fn within(key: &[u8], start: &[u8], range_end: &[u8]) -> bool {
    if range_end.is_empty() { key == start } else { (start..range_end).contains(&key) }
}

impl Store for FakeStore {
    type Events = FakeWatch;

    async fn txn(&self, request: TxnRequest) -> Result<TxnResponse> {
        self.change(|state| {
            state.check_failure()?;
            let holds = |compare: &api::etcdserverpb::Compare| {
                let created = state.keys.get(&compare.key).map_or(0, |kv| kv.create_revision);
                compare.target_union == Some(compare::TargetUnion::CreateRevision(created))
            };
            let succeeded = request.compare.iter().all(holds);
            let ops = if succeeded { request.success } else { request.failure };
            let requests: Vec<_> = ops.into_iter().map(|op| op.request.unwrap()).collect();
            let writes = |request: &_| !matches!(request, request_op::Request::RequestRange(_));
            if requests.iter().any(writes) {
                state.revision += 1;
            }
            let mut responses = Vec::new();
            for request in requests {
                let response = match request {
                    request_op::Request::RequestPut(put) => {
                        if !state.leases.contains(&put.lease) {
                            // A failed transaction creates no revision, so undo the increment above.
                            state.revision -= 1;
                            return Err(api::Error::LeaseNotFound.into());
                        }
                        state.put(put.key, put.value, put.lease);
                        response_op::Response::ResponsePut(PutResponse::default())
                    }
                    request_op::Request::RequestDeleteRange(delete) => {
                        state.delete(delete.key);
                        response_op::Response::ResponseDeleteRange(DeleteRangeResponse::default())
                    }
                    request_op::Request::RequestRange(range) => {
                        response_op::Response::ResponseRange(state.range(&range))
                    }
                    request_op::Request::RequestTxn(_) => unreachable!("not used here"),
                };
                responses.push(ResponseOp { response: Some(response) });
            }
            Ok(TxnResponse { header: state.header(), succeeded, responses })
        })
    }

    async fn range(&self, request: RangeRequest) -> Result<RangeResponse> {
        let state = self.state();
        state.check_failure()?;
        Ok(state.range(&request))
    }

    async fn delete_range(&self, request: DeleteRangeRequest) -> Result<DeleteRangeResponse> {
        self.change(|state| {
            state.check_failure()?;
            if request.key.is_empty() {
                return Err(api::Error::EmptyKey.into());
            }
            let exists = state.keys.contains_key(&request.key);
            if exists {
                state.revision += 1;
                state.delete(request.key);
            }
            let (header, deleted) = (state.header(), exists.into());
            Ok(DeleteRangeResponse { header, deleted, ..DeleteRangeResponse::default() })
        })
    }

    async fn watch(&self, key: Bytes, range_end: Bytes, start_revision: i64) -> Result<FakeWatch> {
        let changed = self.0.changed.subscribe();
        let (store, next) = (self.clone(), start_revision);
        Ok(FakeWatch { store, key, range_end, next, changed, ended: false })
    }
}

impl LeaseStore for FakeStore {
    async fn lease_grant(&self, request: LeaseGrantRequest) -> Result<LeaseGrantResponse> {
        self.change(|state| {
            state.check_failure()?;
            let id = FIRST_LEASE + i64::try_from(state.granted.len()).unwrap();
            state.granted.push(request);
            state.leases.insert(id);
            Ok(LeaseGrantResponse { id, ttl: request.ttl, ..LeaseGrantResponse::default() })
        })
    }
}

#[derive(Debug)]
pub struct FakeWatch {
    store: FakeStore,
    key: Bytes,
    range_end: Bytes,
    /// The first revision that this watch has not reported yet.
    next: i64,
    changed: watch::Receiver<u64>,
    ended: bool,
}

impl FakeWatch {
    /// Returns the response that `end_watches` has set, or else the new events. Returns `None` if there is neither.
    fn next_response(&mut self) -> Option<WatchResponse> {
        let state = self.store.state();
        if let Some(end) = &state.end {
            self.ended = true;
            return Some(end.clone());
        }
        let new = state.log.iter().filter(|(revision, event)| {
            let key = &event.kv.as_ref().unwrap().key;
            *revision >= self.next && within(key, &self.key, &self.range_end)
        });
        let events: Vec<Event> = new.map(|(_, event)| event.clone()).collect();
        self.next = state.revision + 1;
        let header = state.header();
        (!events.is_empty()).then(|| WatchResponse { header, events, ..WatchResponse::default() })
    }
}

impl Events for FakeWatch {
    async fn next(&mut self) -> Result<Option<WatchResponse>> {
        while !self.ended {
            self.changed.mark_unchanged();
            match self.next_response().map(events_or_error) {
                Some(Some(result)) => return result.map(Some),
                // The response has neither events nor an error.
                Some(None) => {}
                None => {
                    self.store.0.waits.send_modify(|waits| *waits += 1);
                    self.changed.changed().await.unwrap();
                }
            }
        }
        Ok(None)
    }
}

pub fn revision(header: Option<ResponseHeader>) -> i64 {
    header.unwrap_or_default().revision
}

/// Returns the code and the text of an error, as a client receives them.
pub fn status_of(error: client::concurrency::Error) -> (grpc::Code, String) {
    let status = to_status(&error);
    (status.code, status.message.into_owned())
}

#[test]
fn revoking_a_lease_deletes_its_keys() {
    let store = FakeStore::new(&[7]);
    store.put("k", "v", 7);
    store.revoke(7);
    assert_eq!(store.state().log[1].1.r#type(), EventType::Delete);
    assert_eq!((store.keys(), store.revision()), (vec![], 3));
}
