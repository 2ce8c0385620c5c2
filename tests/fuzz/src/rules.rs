//! The stored rules of `quoratectl limit`.

use usage::rule::{KEYS_START, Rule};

/// Uses the first line as the rest of the key, and the others as the value.
pub(crate) fn run(input: &[u8]) {
    let (target, value) = input.split_at(input.iter().position(|byte| *byte == b'\n').unwrap_or(0));
    if let Ok(rule) = Rule::parse(&[KEYS_START.as_bytes(), target].concat(), value) {
        assert_eq!(Rule::parse(rule.target.key().as_bytes(), value), Ok(rule));
    }
}
