//! Reads the files that `export`, etcdctl and Consul write.

mod file;
mod format;
mod values;

pub use file::{has_few_values, read_entries};
pub use format::{Entry, Pair, Parser};
pub use values::{Values, without_position};
