//! The value of `--memory-budget`.

use bytesize::ByteSize;

/// A smaller budget is probably a number without its unit.
const BUDGET_MIN: u64 = 16 << 20;

fn is_auto(text: &str) -> bool {
    text.is_empty() || text.trim().eq_ignore_ascii_case("auto")
}

/// A budget that the operator has chosen also limits the watches.
pub(crate) fn watch_bytes_min(text: &str) -> u64 {
    if is_auto(text) { server::Config::default().requests.watch_bytes_min } else { 0 }
}

/// Returns the bytes that a value of `--memory-budget` stands for, at a member or at the gRPC proxy.
///
/// # Errors
/// The text for the user, if the value is neither `auto` nor a plausible size.
pub fn budget(text: &str) -> Result<u64, String> {
    if is_auto(text) {
        return Ok(server::Config::default().requests.memory_budget);
    }
    let bytes =
        text.trim().parse().ok().map(|ByteSize(bytes)| bytes).filter(|bytes| *bytes >= BUDGET_MIN);
    bytes.ok_or_else(|| {
        format!("--memory-budget: {} is not auto or a size of at least 16MiB", go::quote(text))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_budget_needs_a_plausible_size() {
        for text in ["256MiB", "256Mi", " 256 mib", "268435456"] {
            assert_eq!(budget(text), Ok(256 << 20), "{text}");
        }
        for text in ["512", "-1", "much"] {
            assert!(budget(text).unwrap_err().contains("at least 16MiB"), "{text}");
        }
    }
}
