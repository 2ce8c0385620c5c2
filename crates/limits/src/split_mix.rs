//! The numbers that a seed determines: SplitMix64 (Steele, Lea, Flood 2014). Not for secrets.

/// A random number generator with its state. The same state produces the same numbers on every machine and in every
/// release, so that saved seeds stay valid.
#[derive(Clone, Debug)]
pub struct SplitMix(pub u64);

impl SplitMix {
    /// The increment of the state: 2^64 divided by the golden ratio.
    pub const GAMMA: u64 = 0x9e37_79b9_7f4a_7c15;

    /// Returns the next number.
    #[inline]
    pub fn next_u64(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(Self::GAMMA);
        Self::mix(self.0)
    }

    /// Mixes the bits of a number.
    #[inline]
    #[must_use]
    pub fn mix(mut word: u64) -> u64 {
        word = (word ^ (word >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        word = (word ^ (word >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        word ^ (word >> 31)
    }
}
