//! A small random number generator that selects the unsynced changes that survive a simulated crash.

/// SplitMix64. The same seed gives the same numbers on every machine.
pub(super) struct Random(u64);

impl Random {
    pub(super) fn new(seed: u64) -> Self {
        Self(seed)
    }

    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    /// Returns a number in `0..bound`. Panics if `bound` is 0.
    pub(super) fn below(&mut self, bound: usize) -> usize {
        // `index` converts a `u64` to a `usize`.
        super::to_usize(self.next() % bound as u64)
    }

    /// Returns true with a probability of `odds` / 256.
    pub(super) fn happens(&mut self, odds: usize) -> bool {
        self.below(256) < odds
    }
}
