//! Addresses of host names, kept for a short time.
//!
//! While a member is down, several tasks try to connect to it many times a second. Without this cache, each
//! attempt would query the name servers.

use std::collections::HashMap;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::net::lookup_host;
use tokio::time::Instant;

limits::limit! {
    /// Time for which the addresses of a host are reused. If a host moves, its new address is found after this time.
    const HOST_LOOKUP_TTL: Duration = Duration::from_secs(5), random_min Duration::from_millis(1);

    /// Time for which a failed lookup is reused. It is shorter than `HOST_LOOKUP_TTL`, because clients may be waiting
    /// for the name of a new host to appear in the DNS.
    const FAILED_LOOKUP_TTL: Duration = Duration::from_secs(1), random_min Duration::from_millis(1);
}

/// A cache of host name lookups. Clones share its entries.
#[derive(Debug, Clone, Default)]
pub(super) struct HostCache(Arc<Mutex<HashMap<String, Arc<Entry>>>>);

/// The latest lookup of a name. The lock is held during a lookup, so that concurrent callers wait for the
/// result.
type Entry = tokio::sync::Mutex<Option<Lookup>>;

#[derive(Debug)]
struct Lookup {
    expires: Instant,
    /// An error is stored as its kind and text, because `io::Error` cannot be cloned.
    result: Result<Arc<[SocketAddr]>, (io::ErrorKind, String)>,
}

impl HostCache {
    /// Returns at least one address for `authority`, which has the form `host:port`.
    pub(super) async fn addresses(&self, authority: &str) -> io::Result<Arc<[SocketAddr]>> {
        if let Ok(address) = authority.parse::<SocketAddr>() {
            return Ok([address].into());
        }
        self.cached_or_look_up(authority, || async { Ok(lookup_host(authority).await?.collect()) })
            .await
    }

    /// Returns the cached result for `authority`, or calls `look_up` if there is none or it has expired.
    async fn cached_or_look_up<F>(
        &self,
        authority: &str,
        look_up: impl FnOnce() -> F,
    ) -> io::Result<Arc<[SocketAddr]>>
    where
        F: Future<Output = io::Result<Vec<SocketAddr>>>,
    {
        let entry = self.entry(authority);
        let mut latest = entry.lock().await;
        let lookup = match latest.take() {
            Some(lookup) if lookup.expires > Instant::now() => lookup,
            _ => {
                let found = look_up().await.and_then(|found| match found.is_empty() {
                    true => Err(io::Error::new(io::ErrorKind::NotFound, "no such host")),
                    false => Ok(found.into()),
                });
                let time_to_live =
                    if found.is_ok() { HOST_LOOKUP_TTL } else { FAILED_LOOKUP_TTL }.get();
                let result = found.map_err(|error| (error.kind(), error.to_string()));
                Lookup { expires: Instant::now() + time_to_live, result }
            }
        };
        let result = lookup.result.clone();
        *latest = Some(lookup);
        result.map_err(|(kind, text)| io::Error::new(kind, text))
    }

    /// Returns the entry for `authority`, and creates an empty one if there is none.
    fn entry(&self, authority: &str) -> Arc<Entry> {
        let mut entries = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(entry) = entries.get(authority) {
            return Arc::clone(entry);
        }
        // Remove expired entries whenever a name is added, so that names of former members do not accumulate. A locked
        // entry is kept, because its lookup may be in progress.
        let should_keep = |entry: &Entry| match entry.try_lock() {
            Ok(latest) => latest.as_ref().is_some_and(|lookup| lookup.expires > Instant::now()),
            Err(_) => true,
        };
        entries.retain(|_, entry| should_keep(entry));
        Arc::clone(entries.entry(authority.to_owned()).or_default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicU32, Ordering};
    use tokio::time::advance;

    #[tokio::test(start_paused = true)]
    async fn a_host_is_looked_up_again_after_its_addresses_expire() {
        let second = Duration::from_secs(1);
        let _limits = [HOST_LOOKUP_TTL.set(5 * second), FAILED_LOOKUP_TTL.set(second)];
        let almost = |time: Duration| time - Duration::from_millis(1);
        let (cache, count) = (HostCache::default(), AtomicU32::new(0));
        let address: SocketAddr = "10.0.0.1:1".parse().expect("the address is valid");
        let look_up = async |name: &str| {
            let found = cache.cached_or_look_up(name, || async {
                count.fetch_add(1, Ordering::Relaxed);
                tokio::task::yield_now().await;
                if name == "missing:1" {
                    Err(io::ErrorKind::NotFound.into())
                } else {
                    Ok(vec![address])
                }
            });
            found.await.ok().map(|found| found.to_vec())
        };
        let both = tokio::join!(look_up("a:1"), look_up("a:1"));
        assert_eq!(both, (Some(vec![address]), Some(vec![address])));
        assert_eq!(count.load(Ordering::Relaxed), 1, "concurrent calls share a lookup");
        advance(almost(5 * second)).await;
        look_up("a:1").await;
        assert_eq!(count.load(Ordering::Relaxed), 1, "the addresses are still valid");
        advance(Duration::from_millis(1)).await;
        look_up("a:1").await;
        assert_eq!(count.load(Ordering::Relaxed), 2, "the addresses have expired");
        for _ in 0..3 {
            assert_eq!(look_up("missing:1").await, None);
        }
        assert_eq!(count.load(Ordering::Relaxed), 3, "a failure is cached");
        advance(almost(second)).await;
        look_up("missing:1").await;
        assert_eq!(count.load(Ordering::Relaxed), 3, "the cached failure has not expired");
        advance(Duration::from_millis(1)).await;
        look_up("missing:1").await;
        assert_eq!(count.load(Ordering::Relaxed), 4);
        advance(5 * second).await;
        look_up("b:1").await;
        assert_eq!(
            cache.0.lock().expect("the mutex is not poisoned").len(),
            1,
            "expired names are removed"
        );
    }

    /// Adding `b` removes unused entries. It must keep the entry of `a`, whose lookup is in progress, so that the
    /// second call for `a` shares that lookup.
    #[tokio::test]
    async fn other_names_do_not_interrupt_a_lookup() {
        let (cache, count) = (HostCache::default(), AtomicU32::new(0));
        let look_up = async |name: &str| {
            let found = cache.cached_or_look_up(name, || async {
                count.fetch_add(1, Ordering::Relaxed);
                tokio::task::yield_now().await;
                Ok(Vec::new())
            });
            found.await.expect_err("the lookup returns no addresses").to_string()
        };
        let errors = tokio::join!(look_up("a:1"), look_up("b:1"), look_up("a:1"));
        assert_eq!(<[String; 3]>::from(errors), ["no such host"; 3]);
        assert_eq!(count.load(Ordering::Relaxed), 2, "concurrent calls share a lookup");
    }

    #[tokio::test]
    async fn ip_addresses_are_neither_looked_up_nor_cached() {
        let cache = HostCache::default();
        let found = cache.addresses("[::1]:2379").await.expect("the address is valid");
        assert_eq!(found[..], ["[::1]:2379".parse().expect("the address is valid")]);
        assert!(cache.0.lock().expect("the mutex is not poisoned").is_empty());
    }
}
