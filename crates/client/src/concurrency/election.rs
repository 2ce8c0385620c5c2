//! Elections: each candidate creates a key with the prefix `<name>/` and attaches it to its lease. These keys form a
//! queue in the order of their creation. The oldest key belongs to the leader, which publishes (proclaims) a value in
//! it.

use super::queue::{
    self, CancelReason, QueueEntry, enter, if_exists, is_delete, leave, oldest, revision, wait,
};
use super::session::EntryGuard;
use super::store::{Events, Store};
use super::{Error, Result, Session};
use crate::pb::Compare;
use crate::{Client, IntoBytes};
use api::etcdserverpb::request_op::Request;
use api::etcdserverpb::{PutRequest, ResponseHeader, WatchResponse};
use api::mvccpb::KeyValue;
use bytes::Bytes;
use std::collections::VecDeque;
use std::future::Future;
use std::pin::pin;

/// Waits until the candidate is the leader of the election whose `prefix` is `<name>/`. If the lease has a key in this
/// election already, the key's value is replaced. Returns the entry in the queue, and the header of the response that
/// created or found the key.
///
/// `canceled` completes when the caller stops waiting. The candidate then resigns.
///
/// # Errors
/// - [`Error::Canceled`] if the caller cancels the wait through `canceled`.
/// - [`Error::SessionExpired`] if the candidate's key is deleted during the wait, as at the end of its lease.
/// - [`Error::NotLeader`] if the lease's existing key is deleted before its value is replaced.
/// - [`Error::LostWatch`], and the errors of the store.
pub async fn campaign<S: Store>(
    store: &S,
    prefix: &[u8],
    lease: i64,
    value: Bytes,
    canceled: impl Future<Output = CancelReason> + Send,
) -> Result<(QueueEntry, Option<ResponseHeader>)> {
    // Add the candidate's key to the queue.
    let enqueued = enter(store, prefix, lease, value.clone()).await?;
    let entry = enqueued.entry;
    if enqueued.existing_value.is_some_and(|existing| existing != value)
        && let Err(error) = proclaim(store, &entry, value).await
    {
        leave_after_error(store, &entry).await;
        return Err(error);
    }
    if !enqueued.is_first
        && let Err(error) = wait(store, prefix, &entry, &mut pin!(canceled)).await
    {
        // Compat: only a cancellation of the wait deletes the candidate's key. After other errors of the wait, the key
        // remains until its lease expires.
        if matches!(error, Error::Canceled(_)) {
            leave_after_error(store, &entry).await;
        }
        return Err(error);
    }
    Ok((entry, enqueued.header))
}

/// Replaces the value in the key of `entry`. Checks only that the key still exists, not that it is the oldest one.
///
/// # Errors
/// [`Error::NotLeader`] if the key was deleted, and the errors of the store.
pub async fn proclaim<S: Store>(
    store: &S,
    entry: &QueueEntry,
    value: Bytes,
) -> Result<Option<ResponseHeader>> {
    let put =
        PutRequest { key: entry.key.clone(), value, lease: entry.lease, ..PutRequest::default() };
    let response = store.txn(if_exists(entry, Request::RequestPut(put))).await?;
    if response.succeeded { Ok(response.header) } else { Err(Error::NotLeader) }
}

/// Resigns by deleting the key of `entry`. This succeeds even if the candidate was not the leader.
///
/// # Errors
/// The errors of the store.
pub async fn resign<S: Store>(store: &S, entry: &QueueEntry) -> Result<Option<ResponseHeader>> {
    Ok(leave(store, entry).await?.header)
}

/// Resigns after an error. A second error is ignored, because the caller receives the first one.
async fn leave_after_error<S: Store>(store: &S, entry: &QueueEntry) {
    drop(leave(store, entry).await);
}

/// Returns the leader's key with its value.
///
/// # Errors
/// [`Error::NoLeader`], and the errors of the store.
pub async fn leader<S: Store>(
    store: &S,
    prefix: &[u8],
) -> Result<(Option<ResponseHeader>, KeyValue)> {
    let response = store.range(oldest(prefix)).await?;
    let kv = response.kvs.into_iter().next().ok_or(Error::NoLeader)?;
    Ok((response.header, kv))
}

/// Observes an election: returns the values of the present leader, and then those of its successors. Intermediate
/// values can be omitted, but never the latest one.
#[derive(Debug)]
pub struct Observer<S: Store> {
    store: S,
    prefix: Bytes,
    /// The watch of the leader's key, or `None` if the leader is not known yet.
    watch: Option<S::Events>,
    /// Received values of the leader that [`next`](Observer::next) has not returned yet.
    pending: VecDeque<(Option<ResponseHeader>, KeyValue)>,
}

impl<S: Store> Observer<S> {
    /// Returns an observer of the election with this name.
    pub fn new(store: S, name: &[u8]) -> Observer<S> {
        Observer { store, prefix: queue::prefix(name), watch: None, pending: VecDeque::new() }
    }

    /// Waits for the next value, and returns the leader's key with it.
    ///
    /// # Errors
    /// `Error::LostWatch`, and the errors of the store. The observer remains usable: the next call looks up the leader
    /// again, and so can return the same value a second time.
    pub async fn next(&mut self) -> Result<(Option<ResponseHeader>, KeyValue)> {
        loop {
            if let Some(pending) = self.pending.pop_front() {
                return Ok(pending);
            }
            let Some(watch) = &mut self.watch else {
                let (header, kv) = self.find_leader().await?;
                let from = revision(header) + 1;
                self.watch = Some(self.store.watch(kv.key.clone(), Bytes::new(), from).await?);
                return Ok((header, kv));
            };
            let next = watch.next().await;
            let Ok(Some(WatchResponse { header, events, .. })) = next else {
                self.watch = None;
                return Err(next.err().map_or(Error::LostWatch, Error::Store));
            };
            for event in events {
                if is_delete(&event) {
                    // The leadership has ended. If the key was created again, it is now at the end of the queue. So
                    // ignore the later events, and look up the leader again.
                    self.watch = None;
                    break;
                }
                self.pending.extend(event.kv.map(|kv| (header, kv)));
            }
        }
    }

    /// Returns the present leader's key with its value. Waits if there is no leader. The returned header has a revision
    /// at which that value was current, so the caller can watch for changes from the next revision on.
    async fn find_leader(&mut self) -> Result<(Option<ResponseHeader>, KeyValue)> {
        let response = self.store.range(oldest(&self.prefix)).await?;
        if let Some(kv) = response.kvs.into_iter().next() {
            return Ok((response.header, kv));
        }
        let (from, end) = (revision(response.header), crate::prefix_end(&self.prefix));
        let mut watch = self.store.watch(self.prefix.clone(), end, from).await?;
        while let Some(response) = watch.next().await? {
            let put = response.events.into_iter().find(|event| !is_delete(event));
            if let Some(kv) = put.and_then(|event| event.kv) {
                // The first new key is the oldest one, and belongs to the leader. Later events in
                // this response are ignored, because `next` watches the key from the following
                // revision on.
                let revision = kv.mod_revision;
                let header = ResponseHeader { revision, ..response.header.unwrap_or_default() };
                return Ok((Some(header), kv));
            }
        }
        Err(Error::LostWatch)
    }
}

impl Session {
    /// Waits until this session is the leader of the election with this name. Observers then see `value`. Dropping the
    /// future ends the candidacy.
    ///
    /// The leadership can end at any time with its lease. So add
    /// `Leadership::held_condition` to each transaction that requires the leadership.
    ///
    /// # Errors
    /// [`Error::SessionExpired`] if the lease is lost during the wait, and the errors of the store.
    pub async fn campaign(
        &self,
        name: impl IntoBytes,
        value: impl IntoBytes,
    ) -> Result<Leadership> {
        let (prefix, value) = (queue::prefix(name.as_ref()), value.into_bytes().into());
        // `run` starts a task, which deletes the candidate's key if this future is dropped.
        let waiting = self.run(|session, canceled| async move {
            let (store, lease) = (session.store(), session.lease());
            let (entry, _) = campaign(&store, &prefix, lease, value, canceled).await?;
            Ok(EntryGuard::new(session, entry))
        });
        waiting.await.map(Leadership)
    }
}

impl Client {
    /// Returns the leader's key with its value, for the election with this name.
    ///
    /// # Errors
    /// [`Error::NoLeader`], and the errors of the store.
    pub async fn leader(&self, name: impl IntoBytes) -> Result<KeyValue> {
        Ok(leader(self, &queue::prefix(name.as_ref())).await?.1)
    }

    /// Observes the election with this name.
    #[must_use]
    pub fn observe(&self, name: impl IntoBytes) -> Observer<Client> {
        Observer::new(self.clone(), name.as_ref())
    }
}

/// The leadership of an election. Dropping it resigns in the background; [`resign`](Leadership::resign) waits for the
/// result.
#[derive(Debug)]
#[must_use = "dropping this value resigns the leadership"]
pub struct Leadership(EntryGuard);

impl Leadership {
    /// Returns the revision at which the leader's key was created. It is greater than the revisions of all earlier
    /// leaders of this election.
    #[must_use]
    pub fn revision(&self) -> i64 {
        self.0.entry().revision
    }

    /// Returns the key that exists while the leadership lasts.
    #[must_use]
    pub fn key(&self) -> &Bytes {
        &self.0.entry().key
    }

    /// Returns a condition for a transaction that is true while this candidate holds the leadership.
    #[must_use]
    pub fn held_condition(&self) -> Compare {
        self.0.held_condition()
    }

    /// Waits until the lease is lost. It also counts as lost if no renewal succeeded within its time to live, because
    /// it may have expired. Another leader can then exist.
    pub async fn lost(&self) -> crate::Error {
        self.0.session().lost().await
    }

    /// Replaces the value that observers see.
    ///
    /// # Errors
    /// [`Error::NotLeader`] if the leadership was lost, and the errors of the store.
    pub async fn proclaim(&self, value: impl IntoBytes) -> Result<()> {
        let store = self.0.session().client();
        proclaim(store, self.0.entry(), value.into_bytes().into()).await.map(drop)
    }

    /// Resigns, so that the next candidate becomes the leader.
    ///
    /// # Errors
    /// The errors of the store.
    pub async fn resign(self) -> Result<()> {
        self.0.leave().await.map(drop)
    }
}

#[cfg(test)]
mod tests;
