//! An in-memory copy of keys that follows their changes with a watch, so that reads need no round trip.

use crate::pb::event::EventType;
use crate::pb::{KeyValue, WatchResponse};
use crate::{Error, EtcdError, IntoBytes, Kv, Mirror, Result};
use bytes::Bytes;
use net::boxed;
use parking_lot::RwLock;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::{Notify, oneshot, watch};
use tokio::time::{Instant, sleep};

/// A copy of all keys with a prefix, which lags slightly behind the store. Clones share the copy. It is updated until
/// the last clone is dropped.
///
/// If the watch fails, for example after a compaction, the cache copies all keys again. Until that succeeds, reads
/// return the last known keys; only [`revision`](Cache::revision) and [`wait_for`](Cache::wait_for) report the error. A
/// watch that loses its connection reconnects without an error, and the copy lags until then.
///
/// ```no_run
/// # async fn run(client: quorate_client::Client) -> quorate_client::Result<()> {
/// use quorate_client::{Cache, Kv as _};
///
/// let settings = Cache::new(client.clone(), "settings/").await?;
/// let put = client.put("settings/color", "red").await?;
/// settings.wait_for(put.header.unwrap_or_default().revision).await?;
/// assert_eq!(settings.get("settings/color").map(|kv| kv.value), Some("red".into()));
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct Cache(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    keys: RwLock<BTreeMap<Bytes, KeyValue>>,
    /// The revision up to which the copy has all changes, or the error that interrupted the updates.
    state: watch::Sender<Result<i64>>,
    catch_up: Arc<CatchUpRequests>,
    /// Dropping this sender stops the task `follow`.
    _task_guard: oneshot::Sender<()>,
}

/// Notifies the task `follow` that a caller waits for a revision. If that revision changed none of the copied keys, no
/// event shows that the copy has reached it.
#[derive(Debug, Default)]
struct CatchUpRequests {
    progress: Notify,
    /// A read costs more. It is needed if progress notifications do not help, as at an old etcd, or through etcd's proxy.
    read: Notify,
}

limits::limit! {
    /// Pause before a cache copies all keys again after a failure. A shorter pause would add load to a cluster that is
    /// recovering.
    const CACHE_RETRY_DELAY: Duration = Duration::from_millis(500), random_min Duration::from_millis(1);

    /// Interval at which the cache requests a progress notification while a caller waits for a revision. Usually, an
    /// event with that revision arrives before the first request.
    const CACHE_PROGRESS_INTERVAL: Duration = Duration::from_millis(100), random_min Duration::from_millis(1);

    /// Time without progress after which the cache reads the store while a caller waits for a revision.
    const CACHE_READ_INTERVAL: Duration = Duration::from_secs(1), random_min Duration::from_millis(1);
}

impl Cache {
    /// Copies all keys with a prefix, and starts to follow their changes.
    ///
    /// # Errors
    /// Any error that `store` returns while the keys are read.
    pub async fn new<K: Kv>(store: K, prefix: impl IntoBytes) -> Result<Cache> {
        let prefix = prefix.into_bytes();
        let (keys, mirror) = copy_keys(&store, &prefix).await?;
        let state = watch::Sender::new(Ok(mirror.revision()));
        let (task_guard, dropped) = oneshot::channel();
        let catch_up = Arc::<CatchUpRequests>::default();
        let inner = Arc::new(Inner {
            keys: RwLock::new(keys),
            state,
            catch_up: Arc::clone(&catch_up),
            _task_guard: task_guard,
        });
        let weak = Arc::downgrade(&inner);
        let guard = FollowGuard(Weak::clone(&weak));
        let following = boxed(follow(store, prefix, mirror, weak, catch_up, dropped));
        tokio::spawn(boxed(async move {
            following.await;
            drop(guard);
        }));
        Ok(Cache(inner))
    }

    /// Returns a key, or `None` if it does not exist.
    #[must_use]
    pub fn get(&self, key: impl IntoBytes) -> Option<KeyValue> {
        self.0.read().get(key.as_ref()).cloned()
    }

    /// Returns all keys with a prefix, in order.
    #[must_use]
    pub fn list(&self, prefix: impl IntoBytes) -> Vec<KeyValue> {
        let prefix = prefix.as_ref();
        let keys = self.0.read();
        let tail = keys.range(Bytes::copy_from_slice(prefix)..);
        tail.take_while(|(key, _)| key.starts_with(prefix)).map(|(_, kv)| kv.clone()).collect()
    }

    /// Returns the revision up to which the copy has all changes.
    ///
    /// # Errors
    /// The error that interrupted the updates. It is returned until the cache has copied all keys again.
    pub fn revision(&self) -> Result<i64> {
        self.0.state.borrow().clone()
    }

    /// Waits until the copy has all changes up to a revision.
    ///
    /// # Errors
    /// The errors of [`revision`](Cache::revision). Such an error ends the wait at once.
    pub async fn wait_for(&self, revision: i64) -> Result<()> {
        let mut state = self.0.state.subscribe();
        // An error also ends the wait.
        let ends_wait = |state: &Result<i64>| state.as_ref().map_or(true, |at| *at >= revision);
        let (mut last_revision, mut since) = (self.revision()?, Instant::now());
        loop {
            tokio::select! {
                // `self` owns the sender, so the channel is open.
                reached = state.wait_for(ends_wait) => {
                    return reached.map_or(Ok(()), |state| state.clone().map(drop));
                }
                () = sleep(CACHE_PROGRESS_INTERVAL.get()) => self.0.catch_up.progress.notify_one(),
            }
            if since.elapsed() >= CACHE_READ_INTERVAL.get() {
                let reached = self.revision()?;
                if reached == last_revision {
                    self.0.catch_up.read.notify_one();
                }
                (last_revision, since) = (reached, Instant::now());
            }
        }
    }
}

impl Inner {
    fn read(&self) -> parking_lot::RwLockReadGuard<'_, BTreeMap<Bytes, KeyValue>> {
        self.keys.read()
    }

    fn write(&self) -> parking_lot::RwLockWriteGuard<'_, BTreeMap<Bytes, KeyValue>> {
        self.keys.write()
    }

    fn set_state(&self, state: Result<i64>) {
        // The previous state is not needed.
        drop(self.state.send_replace(state));
    }

    fn apply(&self, response: WatchResponse) {
        // Use the header's revision only for a response without events. In other responses, it can be later than the
        // last event, and further events up to that revision can still arrive.
        let last = response.events.last().and_then(|event| event.kv.as_ref());
        let revision =
            last.map_or_else(|| response.header.unwrap_or_default().revision, |kv| kv.mod_revision);
        let before = self.state.borrow().as_ref().map_or(0, |revision| *revision);
        let mut keys = self.write();
        for event in response.events {
            let is_put = event.r#type() == EventType::Put;
            // A read may have confirmed a revision before the events of a short-lived key arrive.
            let Some(kv) = event.kv.filter(|kv| kv.mod_revision > before) else { continue };
            if is_put {
                keys.insert(kv.key.clone(), kv);
            } else {
                keys.remove(&kv.key);
            }
        }
        drop(keys);
        // After a lost connection, another member can respond to a progress request with an older revision.
        self.set_state(Ok(revision.max(before)));
    }
}

/// A guard that reports an error if the task `follow` is dropped with its runtime while the cache still exists.
struct FollowGuard(Weak<Inner>);

impl Drop for FollowGuard {
    fn drop(&mut self) {
        if let Some(inner) = self.0.upgrade() {
            inner.set_state(Err(Error::runtime_stopped()));
        }
    }
}

/// Reads all keys with a prefix at one revision. Also returns the [`Mirror`] that has read them, which can watch the
/// changes after that revision.
async fn copy_keys<K: Kv>(
    store: &K,
    prefix: &[u8],
) -> Result<(BTreeMap<Bytes, KeyValue>, Mirror<K>)> {
    loop {
        let mut mirror = Mirror::new(store.clone(), prefix).await?;
        let mut keys = BTreeMap::new();
        loop {
            match mirror.next_page().await {
                Ok(Some(page)) => keys.extend(page.into_iter().map(|kv| (kv.key.clone(), kv))),
                Ok(None) => return Ok((keys, mirror)),
                // The revision was compacted during the copy, so start again at a later one.
                Err(Error::Refused(EtcdError::Compacted)) => break,
                Err(error) => return Err(error),
            }
        }
    }
}

/// Keeps the copy up to date until the last clone of the cache is dropped. `initial_mirror` has read the initial
/// copy. After an error, this task reads all keys again.
async fn follow<K: Kv>(
    store: K,
    prefix: Vec<u8>,
    initial_mirror: Mirror<K>,
    inner: Weak<Inner>,
    catch_up: Arc<CatchUpRequests>,
    mut dropped: oneshot::Receiver<()>,
) {
    let mut mirror = Some(initial_mirror);
    loop {
        let attempt = async {
            let mirror = match mirror.take() {
                Some(mirror) => mirror,
                None => {
                    let (keys, mirror) = copy_keys(&store, &prefix).await?;
                    let Some(inner) = inner.upgrade() else { return Ok(()) };
                    *inner.write() = keys;
                    inner.set_state(Ok(mirror.revision()));
                    mirror
                }
            };
            let mut watcher = mirror.changes().await?;
            let confirm = || async {
                catch_up.read.notified().await;
                confirm_by_read(&store, &prefix, &inner).await
            };
            let mut confirmation = boxed(confirm());
            loop {
                let response = tokio::select! {
                    next = watcher.next() => next?,
                    () = catch_up.progress.notified() => {
                        watcher.request_progress();
                        continue;
                    }
                    // After a failure, the waiting caller requests another read.
                    _ = &mut confirmation => {
                        confirmation = boxed(confirm());
                        continue;
                    }
                    // The channel transfers no value. It closes when the last clone is dropped.
                    _ = &mut dropped => return Ok(()),
                };
                let Some(inner) = inner.upgrade() else { return Ok(()) };
                inner.apply(response);
            }
        };
        let result: Result<()> = attempt.await;
        // `Ok` means that the last clone of the cache was dropped.
        let (Err(error), Some(inner)) = (result, inner.upgrade()) else { return };
        inner.set_state(Err(error));
        drop(inner);
        sleep(CACHE_RETRY_DELAY.get()).await;
    }
}

/// Raises the revision of the copy to that of the store, if the copy equals the store. That is so if no key was put after
/// the copy's revision, and the number of keys has not fallen.
async fn confirm_by_read<K: Kv>(store: &K, prefix: &[u8], inner: &Weak<Inner>) -> Option<()> {
    let reached = inner.upgrade()?.state.borrow().clone().ok()?;
    // The read of one key is cheap, and shows whether the store has a later revision at all.
    if store.get([prefix, &[0]].concat()).count_only().await.ok()?.header?.revision <= reached {
        return None;
    }
    let newer = store.get(prefix).prefix().modified_between(reached + 1, i64::MAX);
    let newer = newer.keys_only().limit(1).await.ok()?;
    let inner = inner.upgrade()?;
    let is_unchanged = matches!(*inner.state.borrow(), Ok(revision) if revision == reached);
    // Compat: the count includes the keys that the filter has removed.
    let is_equal = newer.kvs.is_empty() && usize::try_from(newer.count) == Ok(inner.read().len());
    if is_unchanged && is_equal {
        inner.set_state(Ok(newer.header?.revision.max(reached)));
    }
    Some(())
}

#[cfg(test)]
mod tests;
