//! A small store for unit tests.

use crate::{Mvcc, RestoredMvcc, restore};
use backend::{Opened, Options, Store, open};
use bytes::Bytes;
use std::path::Path;
use std::sync::Arc;
use vfs::MemFs;

/// The storage of one member, without raft or a cluster: an MVCC store in memory that publishes each commit at once.
pub(crate) struct Member {
    pub mvcc: Mvcc,
    pub store: Store,
    /// The raft index of the last commit.
    index: u64,
}

impl Member {
    pub(crate) fn new() -> Self {
        let opened = open(Arc::new(MemFs::new()), Path::new("/store"), Options::default());
        let Opened { store, reader, restored, .. } = opened.unwrap();
        let RestoredMvcc { mvcc, .. } = restore(restored, reader, store.buckets()).unwrap();
        Self { mvcc, store, index: 0 }
    }

    /// Puts a key without a lease, in a separate transaction.
    pub(crate) fn put(&mut self, key: &str, value: &str) {
        let mut txn = self.mvcc.begin(&mut self.store);
        txn.put(Bytes::copy_from_slice(key.as_bytes()), value.as_bytes(), 0);
        assert!(txn.end().is_some());
        self.commit();
    }

    /// Commits the finished transactions as the next raft entry, in term 1, and makes them visible to readers.
    pub(crate) fn commit(&mut self) {
        self.index += 1;
        self.store.commit(self.index, 1);
        self.mvcc.publish();
    }
}
