//! The values that tests choose for limits. Only builds with debug assertions contain this module.
//!
//! A test either sets a limit by its name, or sets a seed from which all limits are derived. It does so for its thread
//! ([`Limit::set`] for a name, [`draw`] for a seed), or for a process with the environment variable `QUORATE_LIMITS`.
//! The values of the thread take precedence over those of the process.

use crate::SplitMix;
use crate::{Limit, Value};
use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::sync::LazyLock;

/// Values that replace those of release builds, for a thread or for the process.
#[derive(Debug, Default)]
struct Overrides {
    /// Determines all limits that are not in `named`.
    seed: Option<u64>,
    /// Maps the name of a limit to its value, which [`Value::to_number`] has converted.
    named: HashMap<String, u64>,
}

impl Overrides {
    /// Parses the variable `QUORATE_LIMITS`: a seed and `NAME=NUMBER` pairs, all optional, separated by commas.
    fn parse(text: &str) -> Result<Self, String> {
        let mut overrides = Self::default();
        for part in text.split(',').map(str::trim).filter(|part| !part.is_empty()) {
            let (name, number) = part.split_once('=').unwrap_or(("", part));
            let number = number.trim().parse();
            let number =
                number.map_err(|_| format!("{part:?} is neither a seed nor NAME=NUMBER"))?;
            if name.is_empty() {
                overrides.seed = Some(number);
            } else {
                overrides.named.insert(name.trim().to_owned(), number);
            }
        }
        Ok(overrides)
    }

    /// Returns the value for the limit `name`, or `None` if it keeps its `release_value`.
    fn value_of(&self, name: &str, release_value: u64, random_min: u64) -> Option<u64> {
        let named = self.named.get(name).copied();
        named.or_else(|| self.seed.map(|seed| random_limit(seed, name, release_value, random_min)))
    }
}

/// The values in the variable `QUORATE_LIMITS`.
static PROCESS_OVERRIDES: LazyLock<Overrides> = LazyLock::new(|| {
    let text = std::env::var("QUORATE_LIMITS").unwrap_or_default();
    // A test must not run with limits that it did not choose.
    Overrides::parse(&text).unwrap_or_else(|error| panic!("QUORATE_LIMITS: {error}"))
});

thread_local! {
    /// Whether [`THREAD_OVERRIDES`] may have values. Most calls of [`Limit::get`] read only this flag.
    static HAS_THREAD_OVERRIDES: Cell<bool> = const { Cell::new(false) };
    static THREAD_OVERRIDES: RefCell<Overrides> = RefCell::default();
}

impl<T: Value> Limit<T> {
    /// Returns the limit.
    ///
    /// # Panics
    /// If the variable `QUORATE_LIMITS` cannot be parsed.
    #[must_use]
    pub fn get(self) -> T {
        let find = |overrides: &Overrides| {
            if overrides.seed.is_none() && overrides.named.is_empty() {
                return None;
            }
            overrides.value_of(self.name, self.value.to_number(), self.random_min.to_number())
        };
        let thread_value =
            if HAS_THREAD_OVERRIDES.get() { THREAD_OVERRIDES.with_borrow(find) } else { None };
        thread_value.or_else(|| find(&PROCESS_OVERRIDES)).map_or(self.value, T::from_number)
    }

    /// Sets the limit for the calling thread, until the returned guard is dropped.
    #[must_use = "the limit returns to its former value when the guard is dropped"]
    pub fn set(self, value: T) -> LimitGuard {
        change_thread_overrides(|overrides| {
            overrides.named.insert(self.name.to_owned(), value.to_number());
        })
    }
}

/// Derives pseudo-random values for all limits from a seed, for the calling thread, until the returned guard is
/// dropped. Limits that the thread has set by name keep their values.
#[must_use = "the limits return to their former values when the guard is dropped"]
pub fn draw(seed: u64) -> LimitGuard {
    change_thread_overrides(|overrides| overrides.seed = Some(seed))
}

/// Changes the values of the calling thread, until the returned guard is dropped.
fn change_thread_overrides(change: impl FnOnce(&mut Overrides)) -> LimitGuard {
    let before = THREAD_OVERRIDES.with_borrow_mut(|overrides| {
        let before = Overrides { seed: overrides.seed, named: overrides.named.clone() };
        change(overrides);
        before
    });
    LimitGuard { before, was_set: HAS_THREAD_OVERRIDES.replace(true) }
}

/// Restores the former limits of the thread when it is dropped. Guards must be dropped in the reverse order of their
/// creation.
#[derive(Debug)]
pub struct LimitGuard {
    before: Overrides,
    /// The former value of `HAS_THREAD_OVERRIDES`.
    was_set: bool,
}

impl Drop for LimitGuard {
    fn drop(&mut self) {
        THREAD_OVERRIDES.set(std::mem::take(&mut self.before));
        HAS_THREAD_OVERRIDES.set(self.was_set);
    }
}

/// Returns the value of the limit `name` for a seed. For a third of the seeds, this is `release_value`. For another
/// third, it is at most `random_min + 3`. For the rest, it is `random_min` plus a random number below a random power of
/// two, so that all orders of magnitude up to `release_value` occur.
fn random_limit(seed: u64, name: &str, release_value: u64, random_min: u64) -> u64 {
    // Hash the name with FNV-1a, and mix it with the seed by the finalizer of SplitMix64. So the values of
    // different limits are independent of each other.
    let hash = name.bytes().fold(0xcbf2_9ce4_8422_2325, |hash: u64, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
    });
    let random = SplitMix::mix(seed.wrapping_mul(SplitMix::GAMMA) ^ hash);
    let range = release_value.saturating_sub(random_min);
    let offset = match random % 3 {
        0 => return release_value,
        1 => (random >> 32) % 4,
        _ => (random >> 8) % (1 << ((random >> 2) % 48)).min(range).max(1),
    };
    random_min + offset.min(range)
}

#[cfg(test)]
mod tests {
    use super::{Overrides, draw, random_limit};
    use std::time::Duration;

    crate::limit! {
        /// An amount.
        const AMOUNT_MAX: usize = 4096, random_min 2;
    }
    crate::limit! {
        /// A time.
        const TIMEOUT: Duration = Duration::from_secs(3), random_min Duration::from_millis(5);
    }

    #[test]
    fn a_limit_changes_for_its_thread_until_the_guard_is_dropped() {
        assert_eq!(AMOUNT_MAX.get(), 4096);
        let outer = AMOUNT_MAX.set(7);
        {
            let _inner = AMOUNT_MAX.set(8);
            let _other = TIMEOUT.set(Duration::from_millis(9));
            assert_eq!((AMOUNT_MAX.get(), TIMEOUT.get()), (8, Duration::from_millis(9)));
            let other_thread =
                std::thread::spawn(|| AMOUNT_MAX.get()).join().expect("the thread does not panic");
            assert_eq!(other_thread, 4096);
        }
        assert_eq!((AMOUNT_MAX.get(), TIMEOUT.get()), (7, Duration::from_secs(3)));
        drop(outer);
        assert_eq!((AMOUNT_MAX.get(), AMOUNT_MAX.in_release()), (4096, 4096));
    }

    #[test]
    fn seeds_choose_the_minimum_the_release_value_and_values_in_between() {
        let mut found = std::collections::BTreeSet::new();
        for seed in 0..1000 {
            let _limits = draw(seed);
            let amount = AMOUNT_MAX.get();
            assert_eq!(amount, AMOUNT_MAX.get(), "the seed determines the limit");
            assert!((2..=4096).contains(&amount), "{amount}");
            found.insert(amount);
        }
        assert!(found.contains(&2) && found.contains(&3) && found.contains(&4096), "{found:?}");
        assert!(found.len() > 50, "{found:?}");
        let differ =
            (0..100).any(|seed| random_limit(seed, "A", 9, 1) != random_limit(seed, "B", 9, 1));
        assert!(differ, "the name determines the limit, too");
        assert_eq!(random_limit(3, "A", 1, 1), 1);
    }

    #[test]
    fn an_explicit_limit_overrides_the_random_one() {
        let drawn = |seed| random_limit(seed, "AMOUNT_MAX", 4096, 2);
        let _seed = draw(5);
        {
            let _set = AMOUNT_MAX.set(77);
            let _other_seed = draw(6);
            assert_eq!(AMOUNT_MAX.get(), 77);
        }
        let other = draw(7);
        assert_eq!(AMOUNT_MAX.get() as u64, drawn(7));
        drop(other);
        assert_eq!(AMOUNT_MAX.get() as u64, drawn(5));
    }

    #[test]
    fn overrides_are_parsed_into_a_seed_and_named_limits() {
        let overrides = Overrides::parse(" 7, AMOUNT_MAX=1 ,").expect("the overrides are valid");
        assert_eq!((overrides.seed, overrides.named["AMOUNT_MAX"]), (Some(7), 1));
        assert_eq!(overrides.value_of("AMOUNT_MAX", 4096, 2), Some(1));
        assert_eq!(overrides.value_of("OTHER", 4096, 2), Some(random_limit(7, "OTHER", 4096, 2)));
        assert_eq!(
            Overrides::parse("").expect("an empty list is valid").value_of("OTHER", 9, 1),
            None
        );
        let error = Overrides::parse("AMOUNT_MAX=many").expect_err("the value is not a number");
        assert!(error.contains("AMOUNT_MAX=many"), "{error}");
    }
}
