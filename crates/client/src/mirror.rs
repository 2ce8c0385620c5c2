//! [`Mirror`], which reads all keys with a prefix, and then watches their changes.

use crate::pb::{KeyValue, WatchCreateRequest};
use crate::watch::CONTINUES_COPY;
use crate::{IntoBytes, Kv, Result, Watcher};

/// Reads all keys with a prefix as of one revision, in pages, and then the changes after that revision. Together, they
/// are a complete copy.
///
/// ```no_run
/// # async fn run(client: quorate_client::Client) -> quorate_client::Result<()> {
/// use quorate_client::Mirror;
///
/// let mut mirror = Mirror::new(client, "app/").await?;
/// while let Some(page) = mirror.next_page().await? {
///     println!("{} keys", page.len());
/// }
/// let mut changes = mirror.changes().await?;
/// println!("{:?}", changes.next().await?.events);
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct Mirror<K> {
    store: K,
    prefix: Vec<u8>,
    revision: i64,
    /// The first key of the next page, or `None` after the last page.
    next: Option<Vec<u8>>,
}

limits::limit! {
    /// Number of keys that a mirror reads with one request. A higher limit needs more memory, and a lower one needs
    /// more round trips.
    const MIRROR_PAGE_KEYS: i64 = 1000, random_min 1;
}

impl<K: Kv> Mirror<K> {
    /// Returns a mirror of the keys with a prefix, as of the latest revision.
    ///
    /// # Errors
    /// The errors of the store.
    pub async fn new(store: K, prefix: impl IntoBytes) -> Result<Mirror<K>> {
        let prefix = prefix.into_bytes();
        // The response to any read has the latest revision. Read the prefix itself, because the user may have no
        // permission for keys outside of it. An empty key is invalid, so read `\0` if the prefix is empty.
        let key = if prefix.is_empty() { &[0][..] } else { &prefix };
        let revision = store.get(key).count_only().await?.header.unwrap_or_default().revision;
        Ok(Mirror::at(store, prefix, revision))
    }

    /// Returns a mirror of the keys with a prefix, as of the given revision. The revision must be positive: with 0,
    /// each page would be read at the latest revision.
    pub fn at(store: K, prefix: impl IntoBytes, revision: i64) -> Mirror<K> {
        let prefix = prefix.into_bytes();
        let next = Some(if prefix.is_empty() { vec![0] } else { prefix.clone() });
        Mirror { store, prefix, revision, next }
    }

    /// Returns the revision of the copy.
    #[must_use]
    pub fn revision(&self) -> i64 {
        self.revision
    }

    /// Returns the next keys in order, or `None` after the last page. Cancel safe: if the future is dropped, the next
    /// call returns the same page.
    ///
    /// # Errors
    /// The errors of the store. If the revision was compacted before the last page, create a new mirror.
    pub async fn next_page(&mut self) -> Result<Option<Vec<KeyValue>>> {
        let Some(from) = &self.next else { return Ok(None) };
        let end = crate::prefix_end(&self.prefix);
        let page = self
            .store
            .get(&**from)
            .until(end)
            .revision(self.revision)
            .limit(MIRROR_PAGE_KEYS.get())
            .await?;
        // `next` changes only after the read has succeeded, so that the caller can request the page again after an
        // error or a timeout. The next page starts at the last key plus a zero byte, which is the lowest key after it.
        let last = page.kvs.last().filter(|_| page.more);
        self.next = last.map(|last| [&last.key[..], &[0]].concat());
        Ok((!page.kvs.is_empty()).then_some(page.kvs))
    }

    /// Watches the keys from the revision after the copy.
    ///
    /// # Errors
    /// The errors of the store.
    pub async fn changes(&self) -> Result<Watcher> {
        let watch = self.store.watch(&*self.prefix).prefix().revision(self.revision + 1);
        let request = WatchCreateRequest { watch_id: CONTINUES_COPY, ..watch.into_request() };
        self.store.watch_request(request).await
    }
}

#[cfg(test)]
mod tests;
