//! A seeded random number generator: SplitMix64 (Steele, Lea, Flood 2014).

use limits::SplitMix;

/// A random number generator. The same seed produces the same numbers on every machine.
#[derive(Clone, Debug)]
pub struct Rng(SplitMix);

impl Rng {
    /// Creates a generator with this seed.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self(SplitMix(seed))
    }

    /// Returns the next number.
    pub fn next_u64(&mut self) -> u64 {
        self.0.next_u64()
    }

    /// Returns a number from 0 to `bound` - 1.
    ///
    /// # Panics
    /// If `bound` is 0.
    pub fn below<N: TryFrom<u64> + TryInto<u64>>(&mut self, bound: N) -> N {
        let bound =
            bound.try_into().ok().filter(|bound| *bound > 0).expect("the bound is positive");
        N::try_from(self.next_u64() % bound).ok().expect("the number is less than the bound")
    }

    /// Returns a number from `low` to `high`, inclusive.
    pub fn between(&mut self, low: i64, high: i64) -> i64 {
        let width = usize::try_from(high - low).expect("low is at most high") + 1;
        low + i64::try_from(self.below(width)).expect("the number fits into an i64")
    }

    /// Returns true with a probability of 1 / `times`.
    pub fn one_in(&mut self, times: usize) -> bool {
        self.below(times) == 0
    }

    /// Returns a random element.
    pub fn pick<T: Copy>(&mut self, from: &[T]) -> T {
        from[self.below(from.len())]
    }
}
