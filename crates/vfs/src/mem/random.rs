//! A small random number generator that selects the unsynced changes that survive a simulated crash.

use limits::SplitMix;

/// SplitMix64. The same seed gives the same numbers on every machine.
pub(super) struct Random(SplitMix);

impl Random {
    pub(super) fn new(seed: u64) -> Self {
        Self(SplitMix(seed))
    }

    /// Returns a number in `0..bound`. Panics if `bound` is 0.
    pub(super) fn below(&mut self, bound: usize) -> usize {
        // `index` converts a `u64` to a `usize`.
        super::to_usize(self.0.next_u64() % bound as u64)
    }

    /// Returns true with a probability of `odds` / 256.
    pub(super) fn happens(&mut self, odds: usize) -> bool {
        self.below(256) < odds
    }
}
