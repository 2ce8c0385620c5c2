//! The sizes of tests, which follow one number: `QUORATE_SCALE`.
//!
//! The scale 0.1 selects the *small* sizes, 1 the *full* ones, and 100 the *long* ones. The default is 1. A small size
//! has every kind of fault and operation of the full one, but may be too small for a check of rare events.

const LONG: f64 = 100.0;

fn scale() -> f64 {
    let Ok(text) = std::env::var("QUORATE_SCALE") else { return 1.0 };
    let scale = text.parse().ok().filter(|scale: &f64| scale.is_finite() && *scale > 0.0);
    scale.expect("QUORATE_SCALE is a number above 0, such as 0.1 or 100")
}

/// Returns true above the full size.
#[must_use]
pub fn is_long() -> bool {
    scale() > 1.0
}

/// Returns an amount, such as a number of kills. Below the scale 1, it is that part of `full`, but at least `small`.
/// Above, it is that percentage of `long`, but at least `full`.
///
/// # Panics
/// If the scale is invalid, or the amount does not fit into `T`.
#[must_use]
pub fn size<T: TryFrom<u64>>(small: u64, full: u64, long: u64) -> T {
    let size = size_at(scale(), small, full, long);
    T::try_from(size).unwrap_or_else(|_| panic!("QUORATE_SCALE is too large for this test"))
}

#[allow(clippy::cast_possible_truncation, reason = "the numbers are rounded")]
fn size_at(scale: f64, small: u64, full: u64, long: u64) -> u64 {
    if scale > 1.0 {
        full.max((long as f64 * scale / LONG).round() as u64)
    } else {
        small.max((full as f64 * scale).round() as u64)
    }
}

/// Returns a number of random cases that is proportional to the scale.
#[must_use]
pub fn count(full: u32) -> u32 {
    let full = u64::from(full);
    size(full.div_ceil(10), full, full * 100)
}

/// Returns the step of a loop over all bits or offsets. It is a prime number, so that every position in a byte or a
/// record has its turn.
#[must_use]
pub fn step() -> usize {
    if scale() < 1.0 { 11 } else { 1 }
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_size_grows_with_the_scale_through_its_three_values() {
        let scales = [0.001, 0.1, 0.5, 1.0, 2.0, 50.0, 100.0, 200.0];
        let sizes = scales.map(|scale| super::size_at(scale, 4, 30, 300));
        assert_eq!(sizes, [4, 4, 15, 30, 30, 150, 300, 600]);
    }
}
