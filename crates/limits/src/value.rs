//! The types that a constant declared with `limit!` can have.

use std::time::Duration;

/// A number or duration. Tests set it as a whole number, which is in milliseconds for a duration.
pub trait Value: Copy {
    /// Converts to a whole number. A negative value becomes 0.
    fn to_number(self) -> u64;

    /// Converts from a whole number. The result is the highest value of the type if the number is
    /// too large.
    fn from_number(number: u64) -> Self;
}

macro_rules! number {
    ($($type:ty)*) => {$(
        impl Value for $type {
            fn to_number(self) -> u64 {
                u64::try_from(self).unwrap_or_default()
            }

            fn from_number(number: u64) -> Self {
                Self::try_from(number).unwrap_or(Self::MAX)
            }
        }
    )*};
}

number!(u16 u32 u64 usize i32 i64);

impl Value for Duration {
    fn to_number(self) -> u64 {
        u64::try_from(self.as_millis()).unwrap_or(u64::MAX)
    }

    fn from_number(number: u64) -> Self {
        Self::from_millis(number)
    }
}
