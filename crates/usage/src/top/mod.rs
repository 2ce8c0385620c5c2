//! Adds up the activity that several members report, so that a few rows explain most of their load. `quoratectl top`
//! and the console show these rows.

mod prefixes;
mod rates;
mod rows;
mod sum;

pub use rates::{FIGURES, Figure, LOAD, Rates};
pub use rows::{MEMBER_ROWS_MAX, Row, Sums};
pub use sum::add;
