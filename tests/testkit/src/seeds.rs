//! The seeds that a user selects for a test.

use std::ops::Range;

/// Returns the seeds that the user has selected, or else the first `count` ones, or a [part](crate::quick) of these.
///
/// # Panics
/// Like [`seeds_from_environment`].
#[must_use]
pub fn seeds(count: u64) -> Range<u64> {
    let count = u32::try_from(count).map_or(count, |count| crate::quick::count(count).into());
    seeds_from_environment().unwrap_or(0..count)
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
