//! Lets `./test --quick` run about a tenth of the cases of a long test. It sets `QUORATE_QUICK`.
//!
//! A test that counts rare events must check these counts only if it has run all cases.

fn is_quick() -> bool {
    std::env::var_os("QUORATE_QUICK").is_some()
}

/// Returns how many of `all` random cases to run.
#[must_use]
pub fn count(all: u32) -> u32 {
    if is_quick() { all.div_ceil(10) } else { all }
}

/// Returns the step of a loop over all bits or offsets. It is a prime number, so that every position in a byte or a
/// record has its turn.
#[must_use]
pub fn step() -> usize {
    if is_quick() { 11 } else { 1 }
}
