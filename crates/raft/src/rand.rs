//! Pseudo-random numbers for election timeouts: SplitMix64 (Steele, Lea, Flood 2014). Not for secrets: the same seed
//! always produces the same numbers, so that a test can replay a run from its seed.

use limits::SplitMix;

#[derive(Debug, Clone)]
pub(crate) struct Rand(SplitMix);

impl Rand {
    /// Creates the generator of the member `id`. Members with the same seed still draw different election timeouts.
    pub(crate) fn new(seed: u64, id: u64) -> Rand {
        let mut rand = Rand(SplitMix(seed ^ id.wrapping_mul(SplitMix::GAMMA)));
        rand.0.next_u64();
        rand
    }

    /// Returns a number in `[0, bound)`.
    pub(crate) fn below(&mut self, bound: u32) -> u32 {
        let scaled = ((self.0.next_u64() >> 32) * u64::from(bound)) >> 32;
        u32::try_from(scaled).expect("the result is below `bound`, which is a `u32`")
    }
}
