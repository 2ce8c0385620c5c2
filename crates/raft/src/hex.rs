//! Formats node ids for log lines.

use std::fmt;

/// Formats a node id in hexadecimal, as in all log lines.
pub(crate) struct Hex(pub u64);

impl fmt::Display for Hex {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:x}", self.0)
    }
}

/// Formats node ids in hexadecimal, separated by spaces.
pub(crate) fn hex_list(ids: &[u64]) -> String {
    let ids: Vec<String> = ids.iter().map(|id| format!("{id:x}")).collect();
    ids.join(" ")
}
