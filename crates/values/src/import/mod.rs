//! Reads the files that `export`, etcdctl and Consul write.

mod format;
mod values;

pub use format::{Entry, Pair, Parser};
pub use values::{Values, without_position};
