//! The operations that the API server of Kubernetes needs, as in etcd's `client/v3/kubernetes`.

use crate::pb::KeyValue;
use crate::pb::response_op::Response;
use crate::{Compare, Delete, Get, IntoBytes, Kv, Put, Result, prefix_end};

/// A store of Kubernetes objects, each of which is one key. Changes use optimistic concurrency: they succeed only if
/// the object still has the `mod_revision` that the caller expects.
#[derive(Debug, Clone)]
pub struct Kubernetes<K>(K);

/// A page of a list.
#[derive(Debug, Clone)]
pub struct Page {
    /// The objects, sorted by key.
    pub kvs: Vec<KeyValue>,
    /// Number of objects on this page and on all later pages.
    pub count: i64,
    /// The store's current revision, even if an earlier one was requested.
    ///
    /// For a consistent list, read all pages at the same revision. If the first page was requested with revision 0,
    /// pass this field of the first page for all further pages. Otherwise, pass the requested revision again.
    pub revision: i64,
}

/// The result of a change.
#[derive(Debug, Clone)]
pub struct ChangeResult {
    /// Whether the object had the expected revision, so that the put or deletion was executed. This is also true for
    /// the deletion of a missing object with an `expected` of 0.
    pub succeeded: bool,
    /// The revision of the store.
    pub revision: i64,
    /// The object that is present in the store instead of the expected one. `None` if the change has succeeded, or if
    /// the object does not exist.
    pub present: Option<KeyValue>,
}

impl<K: Kv> Kubernetes<K> {
    /// Returns a view of the objects of a store.
    pub fn new(store: K) -> Kubernetes<K> {
        Kubernetes(store)
    }

    /// Returns an object as of `revision`, and the store's current revision. A `revision` of 0 means the latest one.
    ///
    /// # Errors
    /// The errors of the store.
    pub async fn get(&self, key: &str, revision: i64) -> Result<(Option<KeyValue>, i64)> {
        let found = self.0.get(key).revision(revision).limit(1).await?;
        Ok((found.kvs.into_iter().next(), found.header.unwrap_or_default().revision))
    }

    /// Returns at most `limit` objects with a prefix, as of `revision`. A `limit` of 0 means no limit, and a `revision`
    /// of 0 means the latest one. If `from` is not empty, the page starts at this key, which must have the prefix.
    ///
    /// # Errors
    /// The errors of the store.
    pub async fn list(&self, prefix: &str, from: &str, limit: i64, revision: i64) -> Result<Page> {
        let first = if from.is_empty() { prefix } else { from };
        let end = prefix_end(prefix.as_bytes());
        let found = self.0.get(first).until(end).limit(limit).revision(revision).await?;
        let revision = found.header.unwrap_or_default().revision;
        Ok(Page { kvs: found.kvs, count: found.count, revision })
    }

    /// Returns the number of objects with a prefix.
    ///
    /// # Errors
    /// The errors of the store.
    pub async fn count(&self, prefix: &str) -> Result<i64> {
        Ok(self.0.get(prefix).prefix().count_only().await?.count)
    }

    /// Sets an object if its last change has the revision `expected`; 0 means that the object must not exist. `lease`
    /// is the id of the lease to attach the object to, or 0 for none.
    ///
    /// # Errors
    /// The errors of the store.
    pub async fn put(
        &self,
        key: &str,
        value: impl IntoBytes,
        expected: i64,
        lease: i64,
    ) -> Result<ChangeResult> {
        self.change(key, expected, Put::new(key, value).lease(lease)).await
    }

    /// Deletes an object if its last change has the revision `expected`.
    ///
    /// # Errors
    /// The errors of the store.
    pub async fn delete(&self, key: &str, expected: i64) -> Result<ChangeResult> {
        self.change(key, expected, Delete::new(key)).await
    }

    async fn change(
        &self,
        key: &str,
        expected: i64,
        request: impl Into<crate::pb::RequestOp>,
    ) -> Result<ChangeResult> {
        let is_unchanged = Compare::mod_revision(key).equal(expected);
        let response = self.0.txn().when(is_unchanged).then(request).or_else(Get::new(key)).await?;
        let present = response.responses.into_iter().find_map(|op| match op.response {
            Some(Response::ResponseRange(found)) => found.kvs.into_iter().next(),
            _ => None,
        });
        let revision = response.header.unwrap_or_default().revision;
        Ok(ChangeResult { succeeded: response.succeeded, revision, present })
    }
}

#[cfg(test)]
mod tests {
    use super::Kubernetes;
    use crate::pb::KeyValue;
    use crate::testing::connect;
    use fake_server::FakeServer;

    /// The API server lists objects in pages, each starting after the last object of the previous one.
    #[tokio::test]
    async fn pages_contain_all_objects_of_one_revision() {
        let server = FakeServer::default();
        let keys = ["/pods/a", "/pods/a/b", "/pods/ab", "/pods/b", "/pods/c"];
        for key in keys {
            server.put(key, "old");
        }
        server.put("/pots/a", "another kind");
        let objects = Kubernetes::new(connect(&server));
        for limit in 1..=6 {
            let (mut from, mut revision, mut found) = (String::new(), 0, Vec::new());
            loop {
                let page = objects
                    .list("/pods/", &from, limit, revision)
                    .await
                    .expect("the server returns a page");
                let remaining = keys.len() - found.len();
                assert_eq!(usize::try_from(page.count).ok(), Some(remaining));
                revision = if revision == 0 { page.revision } else { revision };
                found.extend(page.kvs);
                if found.len() == keys.len() {
                    break;
                }
                // Later pages must not contain this change, because it is after `revision`.
                server.put("/pods/b", "new");
                let last = found.last().expect("a page has objects");
                // Appending `\0` gives the smallest key after `last`.
                from = format!("{}\0", last.key_str().expect("the key is UTF-8"));
            }
            let names: Vec<&str> =
                found.iter().map(|kv| kv.key_str().expect("the key is UTF-8")).collect();
            assert_eq!(names, keys);
            assert!(found.iter().all(|kv| kv.mod_revision <= revision));
        }
        assert_eq!(objects.count("/pods/").await.expect("the server responds"), 5);
    }

    #[tokio::test]
    async fn a_put_or_delete_with_a_stale_revision_fails_and_returns_the_current_object() {
        let server = FakeServer::default();
        let objects = Kubernetes::new(connect(&server));
        // The last two arguments of `put` are the expected revision (0: no object) and the lease (0: none).
        let created = objects.put("a", "1", 0, 0).await.expect("the server responds");
        assert!(created.succeeded && created.present.is_none());
        let changed =
            objects.put("a", "2", created.revision, 0).await.expect("the server responds");
        assert!(changed.succeeded && changed.revision > created.revision);
        let is_latest = |present: Option<KeyValue>| {
            present.is_some_and(|kv| kv.value == "2" && kv.mod_revision == changed.revision)
        };
        for expected in [0, created.revision] {
            let put = objects.put("a", "3", expected, 0).await.expect("the server responds");
            assert!(!put.succeeded && is_latest(put.present));
            let deleted = objects.delete("a", expected).await.expect("the server responds");
            assert!(!deleted.succeeded && is_latest(deleted.present));
        }
        let (old, store_revision) =
            objects.get("a", created.revision).await.expect("the server responds");
        assert_eq!((old.map(|kv| kv.value), store_revision), (Some("1".into()), changed.revision));
        let deleted = objects.delete("a", changed.revision).await.expect("the server responds");
        assert!(deleted.succeeded);
        let put = objects.put("a", "3", changed.revision, 0).await.expect("the server responds");
        assert!(!put.succeeded && put.present.is_none(), "the object does not exist any more");
    }
}
