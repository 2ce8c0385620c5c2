//! Results of DNS lookups, kept for a short time.
//!
//! While a member is down, several tasks try to connect to it many times a second. Without this cache, each
//! attempt would query the name servers.
//!
//! A lookup runs in its own task, and continues when its caller times out. So a later attempt finds the result, even if
//! the name servers need longer than any caller waits.

use crate::boxed;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// A cache of lookups that each return a list of `T`. Clones share its entries.
#[derive(Debug, Clone)]
pub(crate) struct LookupCache<T> {
    entries: Arc<Mutex<HashMap<String, Entry<T>>>>,
    time_to_live: Duration,
}

/// The latest lookup of a name; `None` while it is in progress.
type Entry<T> = watch::Receiver<Option<Lookup<T>>>;

#[derive(Debug, Clone)]
struct Lookup<T> {
    expires: Instant,
    /// An error is stored as its kind and text, because `io::Error` cannot be cloned.
    result: Result<Vec<T>, (io::ErrorKind, String)>,
}

impl<T: Clone + Send + Sync + 'static> Default for LookupCache<T> {
    fn default() -> Self {
        Self::new(HOST_LOOKUP_TTL)
    }
}

impl<T: Clone + Send + Sync + 'static> LookupCache<T> {
    /// Creates a cache that keeps a result for `time_to_live` plus twice the duration of its lookup. A connection between
    /// members can need a lookup at each end, and the first result must outlast the second lookup.
    pub(crate) fn new(time_to_live: Duration) -> Self {
        Self { entries: Arc::default(), time_to_live }
    }

    /// Returns the result for `name`. Runs `look_up` unless a result is cached or a lookup is in progress.
    pub(crate) async fn get(
        &self,
        name: String,
        look_up: impl Future<Output = io::Result<Vec<T>>> + Send + 'static,
    ) -> io::Result<Vec<T>> {
        let mut entry = {
            let mut entries = self.entries.lock();
            entries.retain(|_, entry| is_usable(entry));
            entries.entry(name).or_insert_with(|| self.start(look_up)).clone()
        };
        let lookup = entry.wait_for(Option::is_some).await.ok().and_then(|lookup| lookup.clone());
        let lookup = lookup.ok_or_else(|| io::Error::other("the lookup was cancelled"))?;
        lookup.result.map_err(|(kind, text)| io::Error::new(kind, text))
    }

    fn start(
        &self,
        look_up: impl Future<Output = io::Result<Vec<T>>> + Send + 'static,
    ) -> Entry<T> {
        let (sender, entry) = watch::channel(None);
        let (started, time_to_live) = (Instant::now(), self.time_to_live);
        tokio::spawn(boxed(async move {
            let result = look_up.await.map_err(|error| (error.kind(), error.to_string()));
            let time_to_live = match &result {
                Ok(found) if !found.is_empty() => time_to_live + 2 * started.elapsed(),
                _ => time_to_live.min(FAILED_LOOKUP_TTL),
            };
            sender.send_replace(Some(Lookup { expires: Instant::now() + time_to_live, result }));
        }));
        entry
    }
}

/// Returns false if the result has expired, or the task of the lookup has stopped with its runtime.
fn is_usable<T>(entry: &Entry<T>) -> bool {
    let is_running = entry.has_changed().is_ok();
    entry.borrow().as_ref().map_or(is_running, |lookup| lookup.expires > Instant::now())
}

/// Time for which the addresses of a host are reused. If a host moves, its new address is found after this time.
const HOST_LOOKUP_TTL: Duration = Duration::from_secs(5);

/// Time for which a failed lookup is reused. It is shorter than `HOST_LOOKUP_TTL`, because clients may be waiting for
/// the name of a new host to appear in the DNS.
const FAILED_LOOKUP_TTL: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::{advance, sleep, timeout};

    const SECOND: Duration = Duration::from_secs(1);

    /// Returns the value of `name`. A new lookup finds `value` after `seconds`, or fails if it is 0.
    async fn get(cache: &LookupCache<u8>, name: &str, value: u8, seconds: u32) -> Option<u8> {
        let found = cache.get(name.to_owned(), async move {
            sleep(seconds * SECOND).await;
            if value == 0 { Err(io::ErrorKind::NotFound.into()) } else { Ok(vec![value]) }
        });
        found.await.ok().map(|found| found[0])
    }

    #[tokio::test(start_paused = true)]
    async fn a_name_is_looked_up_again_after_its_result_expires() {
        let (cache, moment) = (LookupCache::default(), Duration::from_millis(1));
        for (name, value, seconds, lifetime) in
            [("fast", 1, 0, 5), ("slow", 1, 3, 11), ("missing", 0, 3, 1)]
        {
            let first = get(&cache, name, value, seconds).await;
            assert_eq!(first.unwrap_or(0), value);
            advance(lifetime * SECOND - moment).await;
            assert_eq!(get(&cache, name, 2, 0).await, first, "{name}");
            advance(moment).await;
            assert_eq!(get(&cache, name, 2, 0).await, Some(2), "{name}");
        }
        advance(HOST_LOOKUP_TTL).await;
        get(&cache, "other", 1, 0).await;
        assert_eq!(cache.entries.lock().len(), 1, "expired names are removed");
    }

    #[tokio::test(start_paused = true)]
    async fn concurrent_calls_share_the_lookup_of_their_name() {
        let cache = LookupCache::default();
        let found =
            tokio::join!(get(&cache, "a", 1, 1), get(&cache, "b", 2, 1), get(&cache, "a", 3, 1));
        assert_eq!(found, (Some(1), Some(2), Some(1)));
    }

    #[tokio::test(start_paused = true)]
    async fn a_lookup_continues_after_its_caller_has_timed_out() {
        let cache = LookupCache::new(Duration::ZERO);
        timeout(2 * SECOND, get(&cache, "a", 1, 3)).await.expect_err("the lookup takes longer");
        sleep(2 * SECOND).await;
        assert_eq!(timeout(2 * SECOND, get(&cache, "a", 2, 3)).await, Ok(Some(1)));
    }
}
