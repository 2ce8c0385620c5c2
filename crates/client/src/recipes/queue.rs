//! A queue with keys of the form `<name>/<time>`, which are removed in the order of their mod revisions.

use super::{create_unique, take_first, wait_for_first};
use crate::pb::range_request::SortTarget;
use crate::{IntoBytes, Kv, Result};
use bytes::Bytes;

/// A first-in, first-out queue. At most one consumer receives each item.
///
/// The queue contains all keys with the prefix `<name>/`. So the queue `jobs` includes the items of `jobs/urgent`.
///
/// ```no_run
/// # async fn run(client: quorate_client::Client) -> quorate_client::Result<()> {
/// use quorate_client::recipes::Queue;
///
/// let jobs = Queue::new(client, "jobs");
/// jobs.push("paint the fence").await?;
/// println!("{:?}", jobs.pop().await?);
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct Queue<K> {
    store: K,
    prefix: Vec<u8>,
}

impl<K: Kv> Queue<K> {
    /// Returns the queue with this name.
    pub fn new(store: K, name: impl IntoBytes) -> Queue<K> {
        Queue { store, prefix: [name.as_ref(), b"/"].concat() }
    }

    /// Adds an item.
    ///
    /// # Errors
    /// The errors of the store.
    pub async fn push(&self, value: impl IntoBytes) -> Result<()> {
        let no_lease = 0;
        create_unique(&self.store, &self.prefix, value.as_ref(), no_lease).await.map(drop)
    }

    /// Removes and returns the oldest item, or returns `None` if the queue is empty.
    ///
    /// # Errors
    /// The errors of the store. If the outcome is unknown ([`Error::is_uncertain`](crate::Error::is_uncertain)), the
    /// item may have been removed, and is then lost.
    pub async fn try_pop(&self) -> Result<Option<Bytes>> {
        Ok(take_first(&self.store, &self.prefix, SortTarget::Mod).await?.0)
    }

    /// Removes and returns the oldest item. Waits if the queue is empty. If the future is dropped while it removes an
    /// item, that item can be lost.
    ///
    /// # Errors
    /// The errors of [`try_pop`](Queue::try_pop).
    pub async fn pop(&self) -> Result<Bytes> {
        wait_for_first(&self.store, &self.prefix, SortTarget::Mod).await
    }
}
