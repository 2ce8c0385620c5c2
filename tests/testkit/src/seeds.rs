//! The seeds that a user selects for a test.

use std::ops::Range;

/// Returns the seeds that the user has selected, or else the first ones: `full` times the [scale](crate::scale).
///
/// # Panics
/// Like [`seeds_from_environment`].
#[must_use]
pub fn seeds(full: u64) -> Range<u64> {
    seeds_up_to(full, full * 100)
}

/// Like [`seeds`], with another number for the long size.
#[must_use]
pub fn seeds_up_to(full: u64, long: u64) -> Range<u64> {
    seeds_from_environment().unwrap_or_else(|| 0..crate::scale::size(full.div_ceil(10), full, long))
}

/// Returns the seed of a test that runs once: the first one that the user has selected, or else 1.
///
/// # Panics
/// Like [`seeds_from_environment`].
#[must_use]
pub fn first_seed() -> u64 {
    seeds_from_environment().map_or(1, |seeds| seeds.start)
}

/// Returns the seed in `QUORATE_SEED`, or the range in `QUORATE_SEEDS`, such as `0..100`.
///
/// # Panics
/// If a variable has another format.
#[must_use]
pub fn seeds_from_environment() -> Option<Range<u64>> {
    let number = |text: &str| text.parse::<u64>().expect("a seed is a number");
    if let Ok(seed) = std::env::var("QUORATE_SEED") {
        return Some(number(&seed)..number(&seed) + 1);
    }
    let seeds = std::env::var("QUORATE_SEEDS").ok()?;
    let (first, end) = seeds.split_once("..").expect("QUORATE_SEEDS is a range such as 0..100");
    Some(number(first)..number(end))
}
