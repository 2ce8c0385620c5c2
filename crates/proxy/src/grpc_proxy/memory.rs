//! Counts memory against limits. `budget.rs` chooses the limits.

use bytes::Bytes;
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Memory with nested limits, such as those of a stream, its client and the proxy. Clones share it.
///
/// Waiting callers get their shares in order. A share that exceeds a limit counts as the largest one that the limit
/// permits, so that a message of any size can pass.
#[derive(Debug, Clone)]
pub(super) struct Memory {
    /// The innermost limit is first. All callers acquire them in this order, which prevents deadlocks.
    limits: Arc<[Limit]>,
}

impl Memory {
    /// Returns the memory of one client or stream, which a single share can fill.
    pub(super) fn new(bytes: usize) -> Memory {
        Memory::with_share_max(bytes, bytes)
    }

    /// Returns memory for all clients. A single share leaves half of it to the others.
    pub(super) fn shared(bytes: usize) -> Memory {
        Memory::with_share_max(bytes, bytes / 2)
    }

    fn with_share_max(bytes: usize, share_bytes_max: usize) -> Memory {
        let bytes = bytes.min(Semaphore::MAX_PERMITS);
        let free = Arc::new(Semaphore::new(bytes));
        Memory { limits: Arc::from([Limit { free, bytes, share_bytes_max }]) }
    }

    /// Returns memory whose shares count in both `self` and `outer`.
    pub(super) fn within(&self, outer: &Memory) -> Memory {
        let limits: Arc<[Limit]> = self.limits.iter().chain(&*outer.limits).cloned().collect();
        assert!(limits.len() <= LEVELS_MAX, "a share needs a permit for each limit");
        Memory { limits }
    }

    /// Returns the innermost limit, in bytes.
    pub(super) fn limit(&self) -> usize {
        self.limits[0].bytes
    }

    /// Returns true if less than a quarter of the innermost limit is free. That is always so while a caller waits for it.
    pub(super) fn is_scarce(&self) -> bool {
        self.limits[0].free.available_permits() < self.limit() / 4
    }

    /// Returns a share if it is available at once.
    pub(super) fn try_take(&self, bytes: usize) -> Option<Share> {
        let mut share = Share { bytes, ..Share::default() };
        for (permit, limit) in share.permits.iter_mut().zip(&*self.limits) {
            let free = Arc::clone(&limit.free);
            *permit = Some(free.try_acquire_many_owned(limit.permits_for(bytes)).ok()?);
        }
        Some(share)
    }

    /// Waits for a share.
    pub(super) async fn take(&self, bytes: usize) -> Share {
        let mut share = Share { bytes, ..Share::default() };
        for level in 0..self.limits.len() {
            let limit = &self.limits[level];
            let acquired = Arc::clone(&limit.free).acquire_many_owned(limit.permits_for(bytes));
            share.permits[level] = Some(acquired.await.expect("the semaphore is never closed"));
        }
        share
    }
}

/// A part of a [`Memory`], which is released when this is dropped.
#[derive(Debug, Default)]
pub(super) struct Share {
    bytes: usize,
    permits: [Option<OwnedSemaphorePermit>; LEVELS_MAX],
}

impl Share {
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Moves `bytes` to a new share. Returns `None` if this share is smaller.
    pub(super) fn split(&mut self, bytes: usize) -> Option<Share> {
        self.bytes = self.bytes.checked_sub(bytes)?;
        let permits = self.permits.each_mut().map(|permit| {
            let permit = permit.as_mut()?;
            permit.split(bytes.min(permit.num_permits()))
        });
        Some(Share { bytes, permits })
    }

    /// Returns `data`, which keeps this share until its last slice is dropped.
    pub(super) fn attach(self, data: Bytes) -> Bytes {
        Bytes::from_owner(Counted { data, _share: self })
    }
}

#[derive(Debug, Clone)]
struct Limit {
    /// Has a permit for each free byte.
    free: Arc<Semaphore>,
    bytes: usize,
    share_bytes_max: usize,
}

impl Limit {
    fn permits_for(&self, bytes: usize) -> u32 {
        u32::try_from(bytes.min(self.share_bytes_max)).unwrap_or(u32::MAX)
    }
}

struct Counted {
    data: Bytes,
    _share: Share,
}

impl AsRef<[u8]> for Counted {
    fn as_ref(&self) -> &[u8] {
        &self.data
    }
}

/// A stream, its client, and the proxy.
const LEVELS_MAX: usize = 3;

/// The memory that a queued message needs beside its content: its prefix, its share, and its slot in the queue.
pub(super) const MESSAGE_OVERHEAD_BYTES: usize = 192;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_share_counts_in_all_limits_until_its_last_slice_is_dropped() {
        let proxy = Memory::shared(100);
        let clients = [(); 3].map(|()| Memory::new(50).within(&proxy));
        let message = clients[0].try_take(40).unwrap().attach(Bytes::from("message"));
        assert!(clients[0].try_take(11).is_none());

        let _second = clients[1].try_take(50).unwrap();
        let slice = message.slice(1..);
        drop(message);
        assert!(proxy.is_scarce() && clients[2].try_take(11).is_none());

        drop(slice);
        assert!(!proxy.is_scarce() && clients[2].try_take(50).is_some());
    }

    #[test]
    fn a_share_above_the_limits_passes_alone_and_leaves_memory_to_other_clients() {
        let proxy = Memory::shared(100);
        let [client, other] = [(); 2].map(|()| Memory::new(50).within(&proxy));
        let small = client.try_take(1).unwrap();
        assert!(client.try_take(1000).is_none());

        drop(small);
        let mut large = client.try_take(1000).unwrap();
        assert!(client.try_take(1).is_none() && other.try_take(50).is_some());

        assert!(large.split(1001).is_none());
        drop(large.split(20).unwrap());
        assert!(client.try_take(21).is_none() && client.try_take(20).is_some());
    }
}
