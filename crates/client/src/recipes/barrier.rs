//! A barrier: clients wait until a key is deleted.

use super::{create, revision_of, wait_for_event};
use crate::pb::event::EventType;
use crate::{IntoBytes, Kv, Result};
use bytes::Bytes;

/// A barrier, which is closed while its key exists. The key has no lease, so the barrier stays closed until a client
/// releases it, even if the client that closed it crashes.
#[derive(Debug, Clone)]
pub struct Barrier<K> {
    store: K,
    key: Vec<u8>,
}

impl<K: Kv> Barrier<K> {
    /// Returns a handle of the barrier whose key is `name`. Sends no request.
    pub fn new(store: K, name: impl IntoBytes) -> Barrier<K> {
        Barrier { store, key: name.into_bytes() }
    }

    /// Closes the barrier. Returns false if it was closed already.
    ///
    /// # Errors
    /// The errors of the store.
    pub async fn hold(&self) -> Result<bool> {
        // The key has an empty value and no lease (0). `create` returns `None` if the key exists already.
        Ok(create(&self.store, &self.key, b"", 0).await?.is_some())
    }

    /// Opens the barrier for all waiting clients.
    ///
    /// # Errors
    /// The errors of the store.
    pub async fn release(&self) -> Result<()> {
        self.store.delete(&*self.key).await.map(drop)
    }

    /// Waits until the barrier is open.
    ///
    /// # Errors
    /// The errors of the store.
    pub async fn wait(&self) -> Result<()> {
        loop {
            let found = self.store.get(&*self.key).await?;
            if found.kvs.is_empty() {
                return Ok(());
            }
            let next = revision_of(&found) + 1;
            // The deletion ends the wait even if a client has closed the barrier again since then. If the events were
            // compacted, `wait_for_event` returns false, and the loop reads the key again.
            if wait_for_event(&self.store, &self.key, Bytes::new(), next, EventType::Delete).await?
            {
                return Ok(());
            }
        }
    }
}
