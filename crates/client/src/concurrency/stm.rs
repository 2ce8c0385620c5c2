//! Software transactional memory: runs a closure that reads and changes keys as if no other client existed, and
//! repeats the closure after a conflict.

use super::queue::range_result;
use crate::IntoBytes;
use crate::{Client, Compare, Get, Kv, Put, Result, Txn};
use api::etcdserverpb::request_op::Request;
use api::etcdserverpb::{PutRequest, RequestOp};
use api::mvccpb::KeyValue;
use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;

/// The view of the keys in one attempt: the data of a single revision, with the changes of this attempt.
#[derive(Debug)]
pub struct Stm<K = Client> {
    store: K,
    state: Mutex<State>,
    /// Held during the first read, which determines the revision of the view. Concurrent reads wait for that revision.
    first_read: tokio::sync::Mutex<()>,
}

#[derive(Debug, Default)]
struct State {
    /// The revision of the view. In the first attempt, it is 0 until the first read. A later attempt starts with the
    /// revision at which the commit of the previous attempt failed.
    revision: i64,
    /// The keys that this attempt has read; `None` if the key does not exist.
    reads: BTreeMap<Bytes, Option<KeyValue>>,
    /// The keys that the previous attempt has read, with their state at `revision`. They need no further request.
    prefetched: BTreeMap<Bytes, Option<KeyValue>>,
    /// The changes; `None` is a deletion.
    writes: BTreeMap<Bytes, Option<PutRequest>>,
    /// True if a put has tried to keep the value or the lease of a key that this attempt had deleted.
    needs_deleted_key: bool,
}

impl Client {
    /// Runs `work`, which reads and changes keys, and applies all its changes atomically. After a conflict, `work` runs
    /// again, without a limit on the attempts. It should therefore have no other effects.
    ///
    /// All reads of an attempt see one revision. There is a conflict if another client has since changed a key that
    /// `work` reads or writes, except in these cases:
    /// - `work` writes no key at all, or reads no key from the store at all;
    /// - the other client has deleted a key that `work` writes without reading it.
    ///
    /// ```no_run
    /// # async fn run(client: quorate_client::Client) -> quorate_client::Result<()> {
    /// let count = client
    ///     .atomically(async |keys| {
    ///         let current = keys.get("count").await?.unwrap_or_default();
    ///         let text = String::from_utf8_lossy(&current);
    ///         let next = text.parse().unwrap_or(0) + 1;
    ///         keys.put("count", next.to_string());
    ///         Ok(next)
    ///     })
    ///     .await?;
    /// # let _: u64 = count;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// The error that `work` returns, and the errors of the store. After an [uncertain](crate::Error::is_uncertain)
    /// error, the changes may have been applied.
    pub async fn atomically<T>(&self, work: impl AsyncFn(&Stm) -> Result<T>) -> Result<T> {
        self.try_atomically(&work).await
    }

    /// Like [`atomically`](Client::atomically), with the application's own type of errors. Its closure can also borrow variables
    /// within a spawned task, which the compiler does not accept for `atomically`.
    ///
    /// ```no_run
    /// # fn run(client: quorate_client::Client, key: String) {
    /// type Error = Box<dyn std::error::Error + Send + Sync>;
    ///
    /// tokio::spawn(async move {
    ///     let increment = client.try_atomically(async |keys| -> Result<(), Error> {
    ///         let count: u64 = str::from_utf8(&keys.get(&key).await?.ok_or("no count")?)?.parse()?;
    ///         keys.put(&key, (count + 1).to_string());
    ///         Ok(())
    ///     });
    ///     increment.await
    /// });
    /// # }
    /// ```
    ///
    /// # Errors
    /// The same as `atomically`.
    pub async fn try_atomically<T, E: From<crate::Error>>(
        &self,
        work: impl AsyncFnOnce(&Stm) -> std::result::Result<T, E> + Clone,
    ) -> std::result::Result<T, E> {
        let mut prefetched = BTreeMap::new();
        let mut revision = 0;
        loop {
            let state = State { revision, prefetched, ..State::default() };
            let first_read = tokio::sync::Mutex::default();
            let stm = Stm { store: self.clone(), state: Mutex::new(state), first_read };
            let result = work.clone()(&stm).await?;
            match stm.commit().await? {
                None => return Ok(result),
                Some(conflict) => (revision, prefetched) = conflict,
            }
        }
    }
}

/// The revision at which a commit failed, and the keys that the attempt has read, with their state at that revision.
type Conflict = (i64, BTreeMap<Bytes, Option<KeyValue>>);

impl<K: Kv> Stm<K> {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Returns the value of a key, or `None` if the key does not exist.
    ///
    /// # Errors
    /// The errors of the store.
    pub async fn get(&self, key: impl IntoBytes) -> Result<Option<Bytes>> {
        let key = Bytes::from(key.into_bytes());
        let known_revision = {
            let mut state = self.state();
            match state.writes.get(&key) {
                Some(None) => return Ok(None),
                Some(Some(put)) if !put.ignore_value => return Ok(Some(put.value.clone())),
                // The key has the value that is in the store.
                _ => {}
            }
            if let Some(prefetched) = state.prefetched.remove(&key) {
                state.reads.insert(key.clone(), prefetched);
            }
            if let Some(read) = state.reads.get(&key) {
                return Ok(read.as_ref().map(|kv| kv.value.clone()));
            }
            state.revision
        };
        // The guard keeps other reads waiting until this one has stored the revision.
        let (revision, _first_read_guard) = match known_revision {
            0 => {
                let guard = self.first_read.lock().await;
                // A concurrent first read may have determined the revision while this one waited.
                (self.state().revision, Some(guard))
            }
            known => (known, None),
        };
        let found = self.store.range(Get::new(&*key).revision(revision).into_request()).await?;
        let kv = found.kvs.into_iter().next();
        let value = kv.as_ref().map(|kv| kv.value.clone());
        let mut state = self.state();
        if state.revision == 0 {
            state.revision = found.header.unwrap_or_default().revision;
        }
        state.reads.insert(key, kv);
        Ok(value)
    }

    /// Sets a key.
    pub fn put(&self, key: impl IntoBytes, value: impl IntoBytes) {
        self.put_with(Put::new(key, value));
    }

    /// Sets a key with further options, such as a lease. With `ignore_value` or `ignore_lease`, the key keeps the value
    /// or the lease that it has after the earlier changes of this attempt. If the key does not exist then, for example
    /// because this attempt has deleted it, the transaction fails with `KeyNotFound`.
    pub fn put_with(&self, put: Put) {
        let mut put = put.into_request();
        let mut state = self.state();
        // A transaction can set a key only once, so the two changes are merged.
        match state.writes.remove(&put.key) {
            Some(Some(earlier)) => {
                // A put that both ignores and specifies a field stays invalid, so that the store rejects it.
                if put.ignore_value && put.value.is_empty() {
                    (put.value, put.ignore_value) = (earlier.value, earlier.ignore_value);
                }
                if put.ignore_lease && put.lease == 0 {
                    (put.lease, put.ignore_lease) = (earlier.lease, earlier.ignore_lease);
                }
            }
            Some(None) => state.needs_deleted_key |= put.ignore_value || put.ignore_lease,
            None => {}
        }
        state.writes.insert(put.key.clone(), Some(put));
    }

    /// Deletes a key.
    pub fn delete(&self, key: impl IntoBytes) {
        self.state().writes.insert(key.into_bytes().into(), None);
    }

    /// Applies the changes. Returns the conflict that prevented this, or `None` if there was no conflict.
    async fn commit(self) -> Result<Option<Conflict>> {
        let State { revision, reads, writes, needs_deleted_key, .. } = self.state.into_inner();
        if needs_deleted_key {
            return Err(api::Error::KeyNotFound.into());
        }
        if writes.is_empty() {
            // All reads had the same revision, so there can be no conflict.
            return Ok(None);
        }
        let mut txn = Txn::new();
        for (key, kv) in &reads {
            let modified = kv.as_ref().map_or(0, |kv| kv.mod_revision);
            txn = txn.when(Compare::mod_revision(&**key).equal(modified)).or_else(Get::new(&**key));
        }
        for (key, change) in writes {
            // A key that is written but was not read must not have changed since the revision of
            // the view. If nothing was read, there is no such revision.
            if revision != 0 && !reads.contains_key(&key) {
                txn = txn.when(Compare::mod_revision(&*key).less(revision + 1));
            }
            txn = match change {
                Some(put) => txn.then(RequestOp { request: Some(Request::RequestPut(put)) }),
                None => txn.then(crate::Delete::new(&*key)),
            };
        }
        let response = self.store.txn_request(txn.into_request()).await?;
        if response.succeeded {
            return Ok(None);
        }
        let mut current = BTreeMap::new();
        for (index, key) in reads.into_keys().enumerate() {
            current.insert(key, range_result(&response, index)?.first().cloned());
        }
        Ok(Some((response.header.unwrap_or_default().revision, current)))
    }
}

#[cfg(test)]
mod tests;
