//! The random number generator: SplitMix64 (Steele, Lea, Flood 2014). A world uses no other source of randomness, so
//! its seed determines everything.

use limits::SplitMix;

/// A sequence of random numbers.
#[derive(Debug, Clone)]
pub(crate) struct Rng(SplitMix);

impl Rng {
    pub(crate) fn new(seed: u64) -> Self {
        // Similar seeds must result in different sequences.
        Self(SplitMix(mix(seed ^ 0x51ab_0000_c1a5_7e25)))
    }

    pub(crate) fn next(&mut self) -> u64 {
        self.0.next_u64()
    }

    /// Returns a number in `[0, bound)`.
    pub(crate) fn below(&mut self, bound: u64) -> u64 {
        self.next() % bound
    }

    /// Returns a number in `[low, high)`.
    pub(crate) fn between(&mut self, low: u64, high: u64) -> u64 {
        low + self.below(high - low)
    }

    /// Returns true with a probability of `odds` per thousand.
    pub(crate) fn per_mille(&mut self, odds: u64) -> bool {
        self.below(1000) < odds
    }

    /// Returns true or false with equal probability.
    pub(crate) fn coin(&mut self) -> bool {
        self.below(2) == 0
    }

    /// Returns one of `choices`, which must not be empty.
    pub(crate) fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        let index = self.below(choices.len() as u64);
        choices[usize::try_from(index).expect("the index is below the length")]
    }
}

/// Mixes the bits of a number. Hashes use this function too.
pub(crate) fn mix(word: u64) -> u64 {
    SplitMix::mix(word)
}
