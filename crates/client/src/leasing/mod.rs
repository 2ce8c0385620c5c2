//! Linearizable reads from memory, for keys that this client owns. Other clients change such a key only after this
//! client has released it.
//!
//! A client that reads a single key becomes its owner, unless the key already has an owner or a lease. The client
//! creates an *owner key* for this, attached to the client's lease. The name of the owner key consists of a prefix,
//! which all clients share, and the name of the key. The *owner revision* of a key is the revision that created this
//! client's owner key, or 0 if this client does not own the key.
//!
//! To change a key that another client owns, a client *requests* the key: it writes `REVOKE` to the owner key, and
//! waits until the owner has deleted the owner key or the owner's lease has expired.
//!
//! An error is *uncertain* ([`Error::is_uncertain`]) if the store may have applied the request, or may still apply it
//! later. A timeout is an example.
//!
//! The owner keys have the format of etcd's Go package `leasing`, so that programs with that package can share keys
//! with this client.

mod owned_keys;

use crate::call::jittered;
use crate::kv::prefix_end;
use crate::pb::request_op::Request;
use crate::pb::response_op::Response;
use crate::pb::{self, KeyValue, RequestOp, TxnResponse, event::EventType};
use crate::{
    Client, Code, Compare, Delete, Error, Get, IntoBytes, KeepAlive, Kv, Put, Result, Watcher,
};
use bytes::Bytes;
use net::boxed;
use owned_keys::{ActiveChange, KeyRange, OwnedKeys, Value};
use parking_lot::{Mutex, MutexGuard};
use std::collections::HashSet;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::sleep;

/// The value that a client writes to another client's owner key to request the key.
const REVOKE: &[u8] = b"REVOKE";

limits::limit! {
    /// Pause before a failed deletion or watch of an owner key is repeated. Other clients may be waiting for the key.
    const RELEASE_RETRY_DELAY: Duration = Duration::from_millis(50), random_min Duration::from_millis(1);
}

/// A caching view of the store, which is the cluster's set of keys. After the first read of a key, the view returns it
/// from memory until another client changes it. The results are the same as without the view, if all programs that
/// change these keys use such a view with the same prefix. It is useful for keys that one program reads often, and that
/// rarely change.
///
/// Dropping the view releases no keys: the client owns each key until another client requests it.
///
/// ```no_run
/// # async fn run(client: quorate_client::Client) -> quorate_client::Result<()> {
/// use quorate_client::{Kv as _, Leasing};
///
/// let store = Leasing::new(&client, "owners/", 30).await?;
/// store.get("settings/color").await?;
/// // The second read needs no round trip.
/// store.get("settings/color").await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct Leasing(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    client: Client,
    /// The prefix of all owner keys.
    prefix: Vec<u8>,
    /// The time to live of the owner keys' lease in seconds.
    ttl: i64,
    state: Mutex<State>,
    /// Held while a new lease is requested.
    lease_lock: tokio::sync::Mutex<()>,
}

/// A function that computes the new value of a key from the response to its change and the previous value, so that the
/// cache needs no further read. Returns `None` if the new value is unknown. It is called only if the change has
/// succeeded and the previous value was cached.
type ComputeValue = dyn FnOnce(&TxnResponse, Value) -> Option<Value> + Send;

#[derive(Debug)]
struct State {
    /// Renews the lease of the owner keys.
    keep_alive: Arc<KeepAlive>,
    owned_keys: OwnedKeys,
    /// The keys for which `acquire` has failed with an uncertain error, so that the store may still create their owner
    /// keys. For each of them, a task runs `watch_uncertain_key`.
    uncertain_keys: HashSet<Bytes>,
}

impl Leasing {
    /// Returns a view that owns no keys. `prefix` is the prefix of the owner keys, and `seconds` is the time to live of
    /// their lease. If this client crashes, other clients wait up to that time until they can change its keys.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the prefix is empty, and the errors of the store.
    pub async fn new(client: &Client, prefix: impl IntoBytes, seconds: i64) -> Result<Leasing> {
        let prefix = prefix.into_bytes();
        if prefix.is_empty() {
            let reason = "owner keys need a prefix of their own, such as `owners/`";
            return Err(Error::Invalid(reason.to_owned()));
        }
        let keep_alive = Arc::new(client.keep_alive(client.grant(seconds).await?.id));
        let (owned_keys, uncertain_keys) = (OwnedKeys::default(), HashSet::new());
        let state = Mutex::new(State { keep_alive, owned_keys, uncertain_keys });
        let (client, lease_lock) = (client.clone(), tokio::sync::Mutex::default());
        Ok(Leasing(Arc::new(Inner { client, prefix, ttl: seconds, state, lease_lock })))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.state.lock()
    }

    /// Returns the lease for owner keys. If the lease was lost, requests a new one, and forgets all owned keys.
    async fn lease(&self) -> Result<i64> {
        let current = || {
            let keep_alive = self.state().keep_alive.clone();
            keep_alive.is_alive().then(|| keep_alive.lease())
        };
        if let Some(lease) = current() {
            return Ok(lease);
        }
        let _guard = self.0.lease_lock.lock().await;
        // Another caller may have requested a lease while this one waited for the lock.
        if let Some(lease) = current() {
            return Ok(lease);
        }
        let granted = self.0.client.grant(self.0.ttl).await?.id;
        let mut state = self.state();
        state.owned_keys.clear();
        state.uncertain_keys.clear();
        state.keep_alive = Arc::new(self.0.client.keep_alive(granted));
        Ok(granted)
    }

    /// Returns the owner key of `key`.
    fn owner_key(&self, key: &[u8]) -> Vec<u8> {
        [&self.0.prefix, key].concat()
    }

    /// Reads a key. If the key has neither an owner nor a lease, this client becomes its owner.
    async fn acquire(&self, key: Bytes) -> Result<pb::RangeResponse> {
        let lease = self.lease().await?;
        let owner_key = self.owner_key(&key);
        let active_read = self.state().owned_keys.start_read(&key);
        let read = || Get::new(key.clone());
        let txn = self.0.client.txn().when(Compare::create_revision(&*owner_key).equal(0));
        // Compat: a key that is attached to a lease gets no owner, because the expiry of that lease would delete the
        // key without a request to the owner.
        let txn = txn.when(Compare::lease(key.clone()).equal(0));
        let txn = txn.then(read()).then(Put::new(&*owner_key, "").lease(lease));
        let response = txn.or_else(read()).or_else(Get::new(&*owner_key)).await;
        let result = response.and_then(|response| {
            let range = range_response(&response, 0)?;
            let owner_revision = if response.succeeded {
                response.header.unwrap_or_default().revision
            } else {
                // This client may own the key already.
                let existing = range_response(&response, 1)?.kvs.into_iter().next();
                let own = existing.filter(|kv| kv.lease == lease && kv.value != REVOKE);
                own.map_or(0, |kv| kv.create_revision)
            };
            Ok((pb::RangeResponse { header: response.header, ..range }, owner_revision))
        });
        let owner_revision = result.as_ref().map_or(0, |(_, owner_revision)| *owner_revision);
        let value = result.as_ref().ok().map(|(response, _)| {
            let (header, kv) = (response.header, response.kvs.first().cloned());
            Value { header, kv }
        });
        let mut state = self.state();
        if owner_revision > 0 {
            self.start_release_task(&mut state, &key, lease);
        }
        // After an uncertain error, the store may have created the owner key, or may create it later. This client must
        // also delete such an owner key when another client requests it.
        let is_uncertain = result.as_ref().is_err_and(Error::is_uncertain);
        let is_current_lease = state.keep_alive.lease() == lease;
        if is_uncertain && is_current_lease && state.uncertain_keys.insert(key.clone()) {
            let keep_alive = state.keep_alive.clone();
            tokio::spawn(boxed(self.clone().watch_uncertain_key(key.clone(), keep_alive)));
        }
        // This records the ownership and caches `value`, unless the key was changed or released since `start_read`.
        state.owned_keys.finish_read(&key, &active_read, owner_revision, value);
        drop(state);
        result.map(|(response, _)| response)
    }

    /// Starts a task that releases a key on request, unless such a task runs already or the lease was replaced.
    fn start_release_task(&self, state: &mut State, key: &Bytes, lease: i64) {
        // `mark_watched` returns false if the key already has such a task.
        if state.keep_alive.lease() == lease && state.owned_keys.mark_watched(key) {
            tokio::spawn(boxed(self.clone().release_on_request(key.clone(), lease)));
        }
    }

    /// Watches the owner key of `key` after `acquire` has failed with an uncertain error. If the store creates that
    /// owner key, starts `release_on_request` for it. The store can apply the failed transaction as long as its lease
    /// exists. So this runs until the lease is lost, or until the watch fails with a permanent error.
    async fn watch_uncertain_key(self, key: Bytes, keep_alive: Arc<KeepAlive>) {
        let watch = async {
            loop {
                let Err(error) = self.watch_owner_key(&key, keep_alive.lease()).await;
                tracing::debug!(error = go::error_text(&error), "cannot watch an owner key");
                if !error.is_temporary() && !error.is_compacted() {
                    self.state().uncertain_keys.remove(&key);
                    return;
                }
                sleep(jittered(RELEASE_RETRY_DELAY.get())).await;
            }
        };
        tokio::select! {
            () = watch => {}
            _ = keep_alive.lost() => {}
        }
    }

    /// Watches the owner key of `key`. Whenever it exists with `lease`, starts the task that releases the key on
    /// request, unless that task runs already. Runs until an error occurs.
    async fn watch_owner_key(&self, key: &Bytes, lease: i64) -> Result<Infallible> {
        let owner_key = self.owner_key(key);
        // The watch starts before the first read, so that no change between them is missed.
        let mut watcher = self.0.client.watch(&*owner_key).no_delete().await?;
        loop {
            let found = self.0.client.get(&*owner_key).await?;
            if found.kvs.iter().any(|kv| kv.lease == lease) {
                self.start_release_task(&mut self.state(), key, lease);
            }
            watcher.next().await?;
        }
    }

    /// Releases a key when another client requests it, or when its owner key was deleted or cannot be watched.
    async fn release_on_request(self, key: Bytes, lease: i64) {
        let is_requested = self.wait_for_request(&self.owner_key(&key), lease).await;
        let range = [(key.clone(), Bytes::new())];
        // The cached value must be discarded before the owner key is deleted. A read during the deletion can find the
        // owner key, but must not cache the value, because another client can change the key right after the deletion.
        // So the deletion is registered as a change of the key, which prevents caching until `finish_change`.
        let (owner_revision, deletion) = {
            let mut state = self.state();
            let owner_revision = state.owned_keys.owner_revision(&key);
            let is_current_lease = state.keep_alive.lease() == lease;
            let deletion = is_current_lease.then(|| {
                state.owned_keys.release(&key, is_requested);
                state.owned_keys.start_change(&range)
            });
            (owner_revision, deletion)
        };
        self.delete_owner_key(&key, lease, owner_revision).await;
        if let Some(deletion) = deletion {
            self.state().owned_keys.finish_change(&range, &deletion, None);
        }
    }

    /// Deletes an owner key of this client. `revision` is the revision that created it, or 0 if that is unknown.
    ///
    /// After an uncertain error, the store can apply the deletion late, when this client may own the key again. So the
    /// deletion compares the create revision as well as the lease. If only the revision differs, the deletion is
    /// repeated with the revision from the response.
    async fn delete_owner_key(&self, key: &[u8], lease: i64, mut revision: i64) {
        let owner_key = self.owner_key(key);
        loop {
            let txn = self.0.client.txn().when(Compare::lease(&*owner_key).equal(lease));
            let txn = txn.when(Compare::create_revision(&*owner_key).equal(revision));
            let response = txn.then(Delete::new(&*owner_key)).or_else(Get::new(&*owner_key)).await;
            let remaining = response.and_then(|response| match response.succeeded {
                true => Ok(None),
                false => Ok(range_response(&response, 0)?.kvs.into_iter().next()),
            });
            let error = match remaining {
                Ok(Some(kv)) if kv.lease == lease => {
                    revision = kv.create_revision;
                    continue;
                }
                Ok(_) => return,
                Err(error) => error,
            };
            tracing::debug!(error = go::error_text(&error), "cannot delete an owner key");
            // Other clients wait until the owner key is deleted or its lease has expired.
            let keep_alive = self.state().keep_alive.clone();
            let has_lease = keep_alive.lease() == lease && keep_alive.is_alive();
            if !error.is_temporary() || !has_lease {
                return;
            }
            sleep(jittered(RELEASE_RETRY_DELAY.get())).await;
        }
    }

    /// Waits until this client must release a key. Returns true if another client has requested the key. An owner key
    /// with another lease also counts as a request. Returns false if the owner key was deleted or cannot be watched.
    async fn wait_for_request(&self, owner_key: &[u8], lease: i64) -> bool {
        let must_release = |kv: &KeyValue| kv.lease != lease || kv.value == REVOKE;
        let Ok(current) = self.0.client.get(owner_key).await else { return false };
        match current.kvs.first() {
            Some(kv) if must_release(kv) => return true,
            Some(_) => {}
            None => return false,
        }
        let from = current.header.unwrap_or_default().revision + 1;
        let watch = self.0.client.watch(owner_key).revision(from);
        let Ok(mut watcher) = watch.await else { return false };
        while let Ok(response) = watcher.next().await {
            for event in response.events {
                let is_put = event.r#type() == EventType::Put;
                if !is_put || event.kv.as_ref().is_some_and(must_release) {
                    return is_put;
                }
            }
        }
        false
    }

    /// Sends `change`, which writes to `ranges`, in a transaction that succeeds only if no other client owns one of
    /// these keys. Requests the keys that other clients own, and retries until the transaction succeeds.
    async fn send_change(&self, ranges: &[KeyRange], change: &RequestOp) -> Result<TxnResponse> {
        loop {
            let lease = self.lease().await?;
            let mut txn = self.0.client.txn().then(change.clone());
            for (key, end) in ranges {
                let owner_key = self.owner_key(key);
                if end.is_empty() {
                    // This condition is true if the key has no owner (create revision 0), or this client owns it. The
                    // owner key of another client was created after `owner_revision`.
                    let owner_revision = self.state().owned_keys.owner_revision(key);
                    txn = txn.when(Compare::create_revision(&*owner_key).less(owner_revision + 1));
                    txn = txn.or_else(Get::new(owner_key));
                } else {
                    let end = match &**end {
                        // The end `\0` selects all keys after `key`. Their owner keys end where the prefix ends.
                        [0] => prefix_end(&self.0.prefix).into(),
                        end => self.owner_key(end),
                    };
                    let owners = self.0.client.get(&*owner_key).until(&*end).await?;
                    let read_revision = owners.header.unwrap_or_default().revision;
                    self.revoke(owners.kvs, lease).await?;
                    // This condition is true if no client has become the owner of a key in the range since the read.
                    let created = Compare::create_revision(owner_key).until(end);
                    txn = txn.when(created.less(read_revision + 1));
                }
            }
            let response = txn.await?;
            if response.succeeded {
                return Ok(response);
            }
            for index in 0..response.responses.len() {
                self.revoke(range_response(&response, index)?.kvs, lease).await?;
            }
        }
    }

    /// Requests keys from their owners: writes `REVOKE` to these owner keys, and waits until they are deleted. No lease
    /// is revoked. The owner keys of this client remain, unless another client has requested them. Those that remain
    /// are recorded in `owned_keys`, because after an uncertain error, this client can own a key without knowing it.
    async fn revoke(&self, owner_keys: Vec<KeyValue>, lease: i64) -> Result<()> {
        for owner_key in owner_keys {
            if owner_key.lease == lease && owner_key.value != REVOKE {
                let key = owner_key.key.slice(self.0.prefix.len().min(owner_key.key.len())..);
                let mut state = self.state();
                // A view does not own the keys of a lost lease.
                if state.keep_alive.lease() == lease {
                    // Nothing is read here: these two calls only record the owner revision.
                    let read = state.owned_keys.start_read(&key);
                    state.owned_keys.finish_read(&key, &read, owner_key.create_revision, None);
                    self.start_release_task(&mut state, &key, lease);
                }
                continue;
            }
            while let Err(error) = self.request_release(&owner_key).await {
                // If a compaction has ended the watch, the owner key may be deleted already. The retry detects this.
                if !error.is_compacted() {
                    return Err(error);
                }
            }
        }
        Ok(())
    }

    /// Requests a key from its owner, and waits until the owner key is deleted.
    async fn request_release(&self, owner_key: &KeyValue) -> Result<()> {
        let name = &owner_key.key;
        let is_same = Compare::create_revision(name.clone()).equal(owner_key.create_revision);
        let revoke = Put::new(name.clone(), REVOKE).ignore_lease();
        let revoked = self.0.client.txn().when(is_same).then(revoke).await?;
        if revoked.succeeded {
            let from = revoked.header.unwrap_or_default().revision + 1;
            let watch = self.0.client.watch(name.clone()).revision(from);
            let mut watcher = watch.no_put().await?;
            while watcher.next().await?.events.is_empty() {}
        }
        Ok(())
    }

    /// Executes a change of `ranges`, and updates the cache: if `compute_value` returns the new value of the first key,
    /// this value is cached. If the returned future is dropped, a change that still waits for other owners is not sent,
    /// because it could overwrite a value that the caller has written since.
    async fn run(
        &self,
        ranges: Vec<KeyRange>,
        change: RequestOp,
        compute_value: Box<ComputeValue>,
    ) -> Result<TxnResponse> {
        let view = self.clone();
        // `_waiting` is dropped with this future, which completes `caller.closed()` in the task.
        let (mut caller, _waiting) = oneshot::channel::<()>();
        // The task updates the cache even if the caller is dropped, because the change may have been applied.
        let running = tokio::spawn(boxed(async move {
            let mut active = view.state().owned_keys.start_change(&ranges);
            let response = tokio::select! {
                biased;
                () = caller.closed() => {
                    // This code counts as uncertain, because the store may have received the change.
                    let message = "the caller has stopped waiting".to_owned();
                    Err(Error::Other { code: Code::Cancelled, message })
                }
                response = view.send_change(&ranges, &change) => response,
            };
            if response.as_ref().is_err_and(Error::is_uncertain) {
                tokio::spawn(boxed(view.finish_uncertain_change(ranges, active)));
                return response;
            }
            let changed = response.as_ref().ok().zip(active.previous.take());
            let value = changed.and_then(|(response, previous)| compute_value(response, previous));
            view.state().owned_keys.finish_change(&ranges, &active, value);
            response
        }));
        // The task fails only if it panics, or if the runtime cancels it at shutdown. Both are internal errors.
        let canceled = |error: String| Error::Other { code: Code::Internal, message: error };
        running.await.map_err(|error| canceled(error.to_string()))?
    }

    /// Finishes a change that has failed with an uncertain error. If the store applied the change later, a value that
    /// this client had cached by then would be out of date.
    ///
    /// So this client deletes its owner keys in `ranges`, and caches no value until they are deleted. To cache a value
    /// again, it must create a new owner key. The late change then fails, because its condition accepts only owner keys
    /// that existed when it was sent.
    async fn finish_uncertain_change(self, ranges: Vec<KeyRange>, active: ActiveChange) {
        let (keys, lease) = {
            let state = self.state();
            // `watched_keys` returns the keys with a `release_on_request` task, which include all keys that this client
            // owns. A `watch_uncertain_key` task does not count.
            (state.owned_keys.watched_keys(&ranges), state.keep_alive.lease())
        };
        for key in keys {
            let owner_revision = self.state().owned_keys.owner_revision(&key);
            self.delete_owner_key(&key, lease, owner_revision).await;
        }
        self.state().owned_keys.finish_change(&ranges, &active, None);
    }
}

impl Kv for Leasing {
    async fn range(&self, request: pb::RangeRequest) -> Result<pb::RangeResponse> {
        if !request.range_end.is_empty() || request.revision > 0 || request.key.is_empty() {
            return self.0.client.range(request).await;
        }
        let (cached, can_acquire) = {
            let state = self.state();
            let cached =
                state.owned_keys.cached_response(&request).filter(|_| state.keep_alive.is_alive());
            (cached, state.owned_keys.can_acquire(&request.key))
        };
        if let Some(cached) = cached {
            return Ok(cached);
        }
        // `can_acquire` is false for a short time after another client has requested the key.
        if request.serializable || !can_acquire {
            return self.0.client.range(request).await;
        }
        let (view, key) = (self.clone(), request.key.clone());
        // The task runs to its end even if the caller is dropped. Otherwise, the client could own a key without a task
        // that releases it.
        let acquired = tokio::spawn(boxed(async move { view.acquire(key).await })).await;
        let without_options =
            pb::RangeRequest { key: request.key.clone(), ..pb::RangeRequest::default() };
        match acquired {
            Ok(response) if request == without_options => response,
            Ok(Err(error)) => Err(error),
            // The request has options that `acquire` has not applied, or the task has panicked. Respond from the cache,
            // which applies the options. Without a cached value, send the request to the server.
            _ => {
                let cached = self.state().owned_keys.cached_response(&request);
                if let Some(cached) = cached {
                    Ok(cached)
                } else {
                    self.0.client.range(request).await
                }
            }
        }
    }

    async fn put_request(&self, request: pb::PutRequest) -> Result<pb::PutResponse> {
        let (ranges, put) = (vec![(request.key.clone(), Bytes::new())], request.clone());
        // `OwnedKeys` discards the computed value if the key has a lease, because the key can then expire at any time.
        let compute_value = move |response: &TxnResponse, previous: Value| {
            let mod_revision = response.header?.revision;
            let previous = previous.kv;
            let create_revision = previous.as_ref().map_or(mod_revision, |kv| kv.create_revision);
            let version = previous.as_ref().map_or(0, |kv| kv.version) + 1;
            let (mut value, mut lease) = (put.value, put.lease);
            if let Some(previous) = previous {
                value = if put.ignore_value { previous.value } else { value };
                lease = if put.ignore_lease { previous.lease } else { lease };
            }
            let kv =
                KeyValue { key: put.key, value, lease, version, create_revision, mod_revision };
            Some(Value { header: response.header, kv: Some(kv) })
        };
        let change = RequestOp { request: Some(Request::RequestPut(request)) };
        let response = self.run(ranges, change, Box::new(compute_value)).await?;
        match response.responses.into_iter().next().and_then(|op| op.response) {
            Some(Response::ResponsePut(put)) => {
                Ok(pb::PutResponse { header: response.header, ..put })
            }
            _ => Err(unexpected_response()),
        }
    }

    async fn delete_range(
        &self,
        request: pb::DeleteRangeRequest,
    ) -> Result<pb::DeleteRangeResponse> {
        let is_single_key = request.range_end.is_empty();
        let ranges = vec![(request.key.clone(), request.range_end.clone())];
        let compute_value = move |response: &TxnResponse, _| {
            is_single_key.then(|| Value { header: response.header, kv: None })
        };
        let change = RequestOp { request: Some(Request::RequestDeleteRange(request)) };
        let response = self.run(ranges, change, Box::new(compute_value)).await?;
        match response.responses.into_iter().next().and_then(|op| op.response) {
            Some(Response::ResponseDeleteRange(deleted)) => {
                Ok(pb::DeleteRangeResponse { header: response.header, ..deleted })
            }
            _ => Err(unexpected_response()),
        }
    }

    async fn txn_request(&self, request: pb::TxnRequest) -> Result<TxnResponse> {
        let mut ranges = Vec::new();
        changed_ranges(&request, &mut ranges);
        if ranges.is_empty() {
            return self.0.client.txn_request(request).await;
        }
        ranges.sort();
        ranges.dedup();
        let change = RequestOp { request: Some(Request::RequestTxn(request)) };
        let response = self.run(ranges, change, Box::new(|_, _| None)).await?;
        match response.responses.into_iter().next().and_then(|op| op.response) {
            Some(Response::ResponseTxn(txn)) => Ok(TxnResponse { header: response.header, ..txn }),
            _ => Err(unexpected_response()),
        }
    }

    async fn watch_request(&self, request: pb::WatchCreateRequest) -> Result<Watcher> {
        self.0.client.watch_request(request).await
    }
}

/// Collects the ranges that either branch of a transaction can change.
fn changed_ranges(txn: &pb::TxnRequest, ranges: &mut Vec<KeyRange>) {
    for op in txn.success.iter().chain(&txn.failure) {
        match &op.request {
            Some(Request::RequestPut(put)) => ranges.push((put.key.clone(), Bytes::new())),
            Some(Request::RequestDeleteRange(range)) => {
                ranges.push((range.key.clone(), range.range_end.clone()));
            }
            Some(Request::RequestTxn(txn)) => changed_ranges(txn, ranges),
            Some(Request::RequestRange(_)) | None => {}
        }
    }
}

fn range_response(response: &TxnResponse, index: usize) -> Result<pb::RangeResponse> {
    match response.responses.get(index).and_then(|op| op.response.as_ref()) {
        Some(Response::ResponseRange(range)) => Ok(range.clone()),
        _ => Err(unexpected_response()),
    }
}

/// The error for a response that does not match its request.
fn unexpected_response() -> Error {
    let message = "the store's response does not match the request".to_owned();
    Error::InvalidResponse { code: Code::Internal, message }
}

#[cfg(test)]
mod tests;
