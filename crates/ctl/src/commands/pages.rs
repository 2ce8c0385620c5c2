//! Reads all keys with a prefix at one revision, in pages of limited size.

use api::mvccpb::KeyValue;
use bytes::Bytes;
use client::{Client, Get};

limits::limit! {
    /// Maximum number of keys in a page. A lower limit would need more round trips.
    pub(super) const PAGE_KEYS: usize = 1000, random_min 1;
    /// The intended size of a page. A request can only limit the keys, so their size is taken from the previous page.
    pub(super) const PAGE_BYTES: usize = 4 << 20, random_min 1 << 20;
}

pub(super) const FIRST_PAGE_KEYS: usize = 16;

/// The factor by which a page can have more keys than the previous one.
const GROWTH: usize = 4;

pub(super) struct Pages<'a> {
    client: &'a Client,
    /// `None` after the last page.
    next_key: Option<Bytes>,
    end: Bytes,
    keys: usize,
    /// 0 means the latest revision, until the first page is read.
    pub revision: i64,
}

impl<'a> Pages<'a> {
    pub(super) fn new(client: &'a Client, prefix: &[u8], revision: i64) -> Self {
        let range = Get::new(prefix).prefix().into_request();
        Self::of_range(client, range.key, range.range_end, revision)
    }

    pub(super) fn of_range(client: &'a Client, key: Bytes, end: Bytes, revision: i64) -> Self {
        Self { client, next_key: Some(key), end, keys: FIRST_PAGE_KEYS, revision }
    }

    /// Makes the next page start at `key`, and have the latest revision.
    pub(super) fn continue_at_latest(&mut self, key: Bytes) {
        (self.next_key, self.revision) = (Some(key), 0);
    }

    /// Returns the first key of the next page, or `None` after the last one.
    pub(super) fn next_key(&self) -> Option<&Bytes> {
        self.next_key.as_ref()
    }

    /// Makes the next page start after `key`.
    pub(super) fn continue_after(&mut self, key: &[u8]) {
        // The smallest key after it has a zero byte appended.
        self.next_key = Some([key, &[0]].concat().into());
    }

    /// Returns a request for the unread keys before `end`, or for all of them, at the revision of the pages.
    pub(super) fn unread(&self, end: Option<&[u8]>) -> Get<Client> {
        let end = end.filter(|end| self.ends_after(end)).unwrap_or(&self.end);
        let first = self.next_key.as_deref().expect("there is a next page");
        self.client.get(first).until(end).revision(self.revision)
    }

    /// Leaves out the unread keys before `key`, or all of them for `None`.
    pub(super) fn skip_to(&mut self, key: Option<Bytes>) {
        let key = key.filter(|key| self.ends_after(key));
        self.next_key = self.next_key.take().zip(key).map(|(next, key)| next.max(key));
    }

    fn ends_after(&self, key: &[u8]) -> bool {
        self.end[..] == [0] || *key < *self.end
    }

    /// Makes the next page small, for a reader that will probably skip what follows its first key.
    pub(super) fn expect_skip(&mut self) {
        self.keys = FIRST_PAGE_KEYS;
    }

    /// Starts with pages as large as those of a reader of similar keys.
    pub(super) fn expect(&mut self, similar: &Pages<'_>) {
        self.keys = similar.keys;
    }

    /// Like [`Self::next`], but no compaction can fail it.
    pub(super) async fn next_at_latest(&mut self) -> client::Result<Option<Vec<KeyValue>>> {
        self.revision = 0;
        self.next().await
    }

    pub(super) async fn next(&mut self) -> client::Result<Option<Vec<KeyValue>>> {
        let Some(key) = self.next_key.take() else { return Ok(None) };
        let limit = i64::try_from(self.keys.clamp(1, PAGE_KEYS.get())).unwrap_or(i64::MAX);
        let page = self
            .client
            .get(&key[..])
            .until(&self.end[..])
            .limit(limit)
            .revision(self.revision)
            .await?;
        if self.revision == 0 {
            self.revision = page.header.unwrap_or_default().revision;
        }
        if let Some(last) = page.kvs.last().filter(|_| page.more) {
            self.continue_after(&last.key);
        }
        let largest = page.kvs.iter().map(|kv| kv.key.len() + kv.value.len()).fold(1, usize::max);
        self.keys = (PAGE_BYTES.get() / largest).min(page.kvs.len() * GROWTH);
        Ok(Some(page.kvs))
    }
}
