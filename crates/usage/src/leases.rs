//! The leases that a connection has recently granted or renewed. The store knows at most the tenant of a
//! lease, so only these show which client holds a lock.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicI64, AtomicU32, AtomicUsize};

/// The number of leases that a connection remembers. Most clients use one.
const SLOTS: usize = 4;

/// The last leases of a connection, each with the id of its user. A new lease replaces the oldest one.
///
/// There is no lock, because renewals are frequent. Concurrent calls on one connection can overwrite each other's
/// slot; the next renewal corrects it.
#[derive(Debug, Default)]
pub(crate) struct RecentLeases {
    /// 0 marks a free slot, because no lease has this id.
    leases: [AtomicI64; SLOTS],
    users: [AtomicU32; SLOTS],
    /// The slot for the next new lease.
    next: AtomicUsize,
}

impl RecentLeases {
    /// Adds a lease, or replaces its user.
    #[inline]
    pub(crate) fn record(&self, lease: i64, user: u32) {
        let known = self.leases.iter().position(|slot| slot.load(Relaxed) == lease);
        let slot = known.unwrap_or_else(|| {
            let slot = self.next.load(Relaxed) % SLOTS;
            self.next.store(slot + 1, Relaxed);
            self.leases[slot].store(lease, Relaxed);
            slot
        });
        self.users[slot].store(user, Relaxed);
    }

    /// Returns the leases with the ids of their users.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (i64, u32)> {
        let slots = self.leases.iter().zip(&self.users);
        let slots = slots.map(|(lease, user)| (lease.load(Relaxed), user.load(Relaxed)));
        slots.filter(|(lease, _)| *lease != 0)
    }
}
