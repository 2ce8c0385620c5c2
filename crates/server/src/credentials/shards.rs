//! [`Shards`]: a collection of authentication tokens that is split into shards. Each shard has its own lock, so that
//! concurrent lookups seldom wait for each other.

use parking_lot::{Mutex, MutexGuard};

const SHARDS: usize = 32;
/// Knuth's multiplier for hashes. The high bits of a product depend on more input bits than the low ones, so the shard
/// is selected by five bits of the product's highest byte.
const MULTIPLIER: u64 = 0x9e37_79b9_7f4a_7c15;

#[derive(Debug)]
pub(crate) struct Shards<T>([Mutex<T>; SHARDS]);

impl<T: Default> Default for Shards<T> {
    fn default() -> Self {
        Self(std::array::from_fn(|_| Mutex::default()))
    }
}

impl<T> Shards<T> {
    /// Locks the shard of a token. `random` is eight bytes from the random part of the token, and selects the shard.
    /// The caller passes `None` for a token that is too short; all such tokens belong to the same shard.
    pub(crate) fn lock(&self, random: Option<[u8; 8]>) -> MutexGuard<'_, T> {
        let mixed = u64::from_le_bytes(random.unwrap_or_default()).wrapping_mul(MULTIPLIER);
        let shard = usize::from(mixed.to_be_bytes()[0]) % SHARDS;
        self.0[shard].lock()
    }

    /// Returns all shards. The iterator locks them one by one, as it advances.
    pub(crate) fn all(&self) -> impl Iterator<Item = MutexGuard<'_, T>> {
        self.0.iter().map(|shard| shard.lock())
    }
}
