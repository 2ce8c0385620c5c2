//! The memory that a paused watcher reserves before it continues. Without a reservation, all paused watchers of a client
//! would request their events at once, and the proxy would discard most of them again.

use super::super::memory::{Memory, Share};

/// A watcher's access to the memory for the events of its stream.
#[derive(Debug)]
pub(super) struct Credit {
    memory: Memory,
    /// The unused part of the reservation.
    reserved: Share,
    /// The size of the last reservation; 0 while the watcher keeps up with its group.
    last_bytes: usize,
}

impl Credit {
    pub(super) fn new(memory: Memory) -> Credit {
        Credit { memory, reserved: Share::default(), last_bytes: 0 }
    }

    /// Returns the share for a message, if it is reserved or available at once.
    pub(super) fn try_take(&mut self, bytes: usize) -> Option<Share> {
        if let Some(share) = self.reserved.split(bytes) {
            return Some(share);
        }
        self.reserved = Share::default();
        self.memory.try_take(bytes)
    }

    /// Waits for a reservation of at least `bytes`. Each pause ends a watch at a member, so the reservations double
    /// while the watcher lags. They leave half of the memory to the events that the client reads during that time.
    pub(super) async fn reserve(&mut self, bytes: usize) {
        self.reserved = Share::default();
        self.last_bytes = self.last_bytes.saturating_mul(2).min(self.memory.limit() / 2).max(bytes);
        self.reserved = self.memory.take(self.last_bytes).await;
    }

    pub(super) fn release(&mut self) {
        self.reserved = Share::default();
        self.last_bytes = 0;
    }
}
