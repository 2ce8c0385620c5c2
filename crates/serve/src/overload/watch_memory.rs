//! The part of the memory budget for watches: the streams and watchers themselves, and events that clients have not read.

use super::account::Account;
use parking_lot::Mutex;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};

/// The memory for a watcher, without its keys.
const WATCHER_BYTES: u64 = 512;

/// The memory for a stream, without its watchers.
const STREAM_BYTES: u64 = 6 << 10;

/// The memory that counts as one watcher of a tenant. Clients often open a stream for each watcher.
const WATCH_BYTES: u64 = STREAM_BYTES + 2 * WATCHER_BYTES;

/// Watchers or streams, and unread bytes, up to which a client is not the cause of a shortage.
const FEW_WATCHERS: u64 = 1000;
const FEW_UNREAD_BYTES: u64 = 32 << 10;

#[derive(Debug)]
pub(crate) struct WatchMemory {
    watcher_bytes: AtomicU64,
    watcher_bytes_max: u64,
    unread_bytes: AtomicU64,
    unread_bytes_max: u64,
}

impl WatchMemory {
    pub(crate) fn new(watcher_bytes_max: u64, unread_bytes_max: u64) -> Arc<Self> {
        Arc::new(Self {
            watcher_bytes: 0.into(),
            watcher_bytes_max,
            unread_bytes: 0.into(),
            unread_bytes_max,
        })
    }

    pub(crate) fn watcher_bytes(&self) -> u64 {
        self.watcher_bytes.load(Relaxed)
    }

    /// Returns the number of watchers that fit if each has its own stream.
    pub(crate) fn capacity(&self) -> u64 {
        self.watcher_bytes_max / WATCH_BYTES
    }

    /// Counts a stream or a watcher, also in `own`, its client's number of them. Returns false if it must be refused.
    fn add(&self, bytes: u64, own: &AtomicU64) -> bool {
        let (has_few, max) = (own.fetch_add(1, Relaxed) < FEW_WATCHERS, self.watcher_bytes_max);
        self.watcher_bytes.fetch_add(bytes, Relaxed) < if has_few { max + max / 8 } else { max }
    }

    pub(crate) fn open(self: &Arc<Self>, account: &Arc<Account>) -> Arc<StreamMemory> {
        let is_admitted = self.add(STREAM_BYTES, &account.watch_streams);
        Arc::new(StreamMemory {
            is_admitted,
            all: Arc::clone(self),
            account: Arc::clone(account),
            watchers: <_>::default(),
            tenant: OnceLock::new(),
            unread_bytes: 0.into(),
        })
    }
}

/// The streams and watchers of one tenant.
#[derive(Debug, Default)]
pub(super) struct TenantWatches {
    watchers: AtomicU64,
    bytes: AtomicU64,
}

impl TenantWatches {
    /// Returns the number of watchers. Empty streams and long keys count with their memory, if that gives more.
    pub(super) fn used(&self) -> u64 {
        self.watchers.load(Relaxed).max(self.bytes.load(Relaxed) / WATCH_BYTES)
    }

    fn add(&self, watchers: u64, bytes: u64) {
        self.watchers.fetch_add(watchers, Relaxed);
        self.bytes.fetch_add(bytes, Relaxed);
    }

    fn remove(&self, watchers: u64, bytes: u64) {
        self.watchers.fetch_sub(watchers, Relaxed);
        self.bytes.fetch_sub(bytes, Relaxed);
    }
}

/// The memory of one watch stream.
#[derive(Debug)]
pub(crate) struct StreamMemory {
    /// False if the stream must be refused.
    pub is_admitted: bool,
    all: Arc<WatchMemory>,
    account: Arc<Account>,
    /// The number and the bytes of the watchers, including those whose refusal is not sent yet.
    watchers: Mutex<(u64, u64)>,
    /// Set while `watchers` is locked.
    tenant: OnceLock<Arc<TenantWatches>>,
    unread_bytes: AtomicU64,
}

impl StreamMemory {
    /// Counts the stream and its watchers for a tenant, from now on.
    pub(super) fn count_for(&self, tenant: &Arc<TenantWatches>) {
        let own = self.watchers.lock();
        self.tenant.get_or_init(|| {
            tenant.add(own.0, own.1 + STREAM_BYTES);
            Arc::clone(tenant)
        });
    }

    /// Counts a requested watcher. Returns false if it must be refused.
    pub(crate) fn add_watcher(&self, key_bytes: usize) -> bool {
        let (bytes, mut own) = (WATCHER_BYTES + key_bytes as u64, self.watchers.lock());
        *own = (own.0 + 1, own.1 + bytes);
        if let Some(tenant) = self.tenant.get() {
            tenant.add(1, bytes);
        }
        self.all.add(bytes, &self.account.watchers)
    }

    /// Removes watchers of the stream's average size.
    pub(crate) fn remove_watchers(&self, count: u64) {
        let mut own = self.watchers.lock();
        let count = count.min(own.0);
        let bytes = if count == own.0 { own.1 } else { own.1 / own.0 * count };
        *own = (own.0 - count, own.1 - bytes);
        if let Some(tenant) = self.tenant.get() {
            tenant.remove(count, bytes);
        }
        self.account.watchers.fetch_sub(count, Relaxed);
        self.all.watcher_bytes.fetch_sub(bytes, Relaxed);
    }

    /// Records the size of the stream's queue, and returns true if it may grow.
    #[inline]
    pub(crate) fn may_queue_more(&self, queued_bytes: usize) -> bool {
        let counted = queued_bytes as u64 / FEW_UNREAD_BYTES * FEW_UNREAD_BYTES;
        if counted != self.unread_bytes.load(Relaxed) {
            self.all
                .unread_bytes
                .fetch_add(counted.wrapping_sub(self.unread_bytes.swap(counted, Relaxed)), Relaxed);
        }
        counted == 0 || self.all.unread_bytes.load(Relaxed) < self.all.unread_bytes_max
    }
}

impl Drop for StreamMemory {
    fn drop(&mut self) {
        self.remove_watchers(u64::MAX);
        self.may_queue_more(0);
        if let Some(tenant) = self.tenant.get() {
            tenant.remove(0, STREAM_BYTES);
        }
        self.account.watch_streams.fetch_sub(1, Relaxed);
        self.all.watcher_bytes.fetch_sub(STREAM_BYTES, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leak_and_unread_events_leave_room_for_modest_clients() {
        let memory = WatchMemory::new(2000 * WATCHER_BYTES + 2 * STREAM_BYTES, 1 << 20);
        let [greedy, modest] = [(); 2].map(|()| memory.open(&Arc::default()));
        assert_eq!((0..3000).take_while(|_| greedy.add_watcher(0)).count(), 2000);
        assert!(!greedy.may_queue_more(1 << 20) && !modest.may_queue_more(100_000));
        assert!(modest.add_watcher(7) && modest.may_queue_more(100));
        drop(greedy);
        assert!(modest.may_queue_more(100_000));
        assert_eq!(memory.watcher_bytes(), STREAM_BYTES + WATCHER_BYTES + 7);
    }

    #[test]
    fn a_tenant_counts_its_watchers_its_empty_streams_and_its_long_keys() {
        let (memory, tenant) = (WatchMemory::new(1 << 30, 0), Arc::default());
        let open = || {
            let stream = memory.open(&Arc::default());
            stream.count_for(&tenant);
            stream
        };
        let first = memory.open(&Arc::default());
        assert!((0..5).all(|_| first.add_watcher(10)));
        first.count_for(&tenant);
        assert_eq!(tenant.used(), 5);

        let empty = Vec::from_iter((0..70).map(|_| open()));
        assert_eq!(tenant.used(), 61);
        drop(empty);
        assert!(first.add_watcher(700 << 10));
        assert_eq!(tenant.used(), 101);
        drop(first);
        assert_eq!((tenant.used(), tenant.bytes.load(Relaxed)), (0, 0));
    }

    #[test]
    fn a_leak_of_streams_leaves_room_for_modest_clients() {
        let (memory, greedy) = (WatchMemory::new(2000 * STREAM_BYTES, 0), Arc::default());
        let streams = (0..3000).map(|_| memory.open(&greedy));
        let admitted = Vec::from_iter(streams.take_while(|stream| stream.is_admitted));
        assert_eq!(admitted.len(), 2000);
        assert!(memory.open(&Arc::default()).is_admitted);
        drop(admitted);
        assert_eq!((memory.watcher_bytes(), greedy.watch_streams.load(Relaxed)), (0, 0));
    }
}
