//! Limits of buffers, batches, caches, queues and times, which tests can change. Declare a limit with [`limit!`] if a
//! small value lets a test reach a rare path. Otherwise, use a plain constant.
//!
//! Code that runs only when a limit is reached is rarely tested if the limit is 4096 requests or five minutes. So tests
//! lower the limits: a simulation uses its seed to choose a random value for each limit. Choosing such a value is
//! called *drawing* the limit. A drawn value is never below the `random_min` in the limit's declaration. If a timeout
//! causes an error, its `random_min` must be long enough for a busy machine.
//!
//! In release builds, a limit is a constant. With debug assertions, [`Limit::get`] returns the first of these values
//! that exists:
//!
//! 1. the value that a test has set with [`Limit::set`] on the same thread, or drawn from a seed with [`draw`];
//! 2. the value in the environment variable `QUORATE_LIMITS`, for servers that tests start. It contains a seed, names
//!    with values, or both: `QUORATE_LIMITS=7,APPENDS_MAX=1`;
//! 3. the value of release builds.

#[cfg(debug_assertions)]
mod overrides;
mod split_mix;
mod value;

#[cfg(debug_assertions)]
pub use overrides::{LimitGuard, draw};
#[doc(hidden)]
pub use split_mix::SplitMix;
pub use value::Value;

/// A limit that tests can change. [`limit!`] declares one.
#[derive(Debug, Clone, Copy)]
pub struct Limit<T> {
    value: T,
    #[cfg(debug_assertions)]
    name: &'static str,
    /// The lowest value that can be drawn from a seed.
    #[cfg(debug_assertions)]
    random_min: T,
}

impl<T: Value> Limit<T> {
    #[doc(hidden)]
    #[must_use]
    #[cfg_attr(not(debug_assertions), allow(unused_variables, reason = "only tests use them"))]
    pub const fn new(name: &'static str, value: T, random_min: T) -> Self {
        Self {
            value,
            #[cfg(debug_assertions)]
            name,
            #[cfg(debug_assertions)]
            random_min,
        }
    }

    /// Returns the value of release builds, even if a test has changed the limit. Use it to define a constant that
    /// depends on the limit.
    #[must_use]
    pub const fn in_release(self) -> T {
        self.value
    }

    /// Returns the limit.
    #[cfg(not(debug_assertions))]
    #[inline(always)]
    #[allow(clippy::inline_always, reason = "the limit must become a constant of the caller")]
    #[must_use]
    pub const fn get(self) -> T {
        self.value
    }
}

/// Declares limits. Each one is a constant of type [`Limit`], with its value in release builds. `random_min` is the
/// lowest value that a simulation may draw from its seed; a test that sets the limit itself may go lower. The
/// documentation of the constant gives the reason for the value.
///
/// ```
/// # use quorate_limits as limits;
/// limits::limit! {
///     /// Maximum number of requests that wait for the log's thread. With a higher limit, clients would time out.
///     pub(crate) const APPENDS_MAX: usize = 4096, random_min 1;
/// }
/// assert_eq!(APPENDS_MAX.get(), 4096);
/// ```
#[macro_export]
macro_rules! limit {
    ($($(#[$attribute:meta])* $visible:vis const $name:ident: $type:ty = $value:expr, random_min $random_min:expr;)+) => {$(
        $(#[$attribute])*
        $visible const $name: $crate::Limit<$type> = $crate::Limit::new(stringify!($name), $value, $random_min);
    )+};
}
