//! Parses the values of flags.

use std::time::Duration;

/// Parses a number that must not be 0.
pub(crate) fn at_least_one(text: &str) -> Result<usize, String> {
    let number: usize = text.parse().map_err(|_| "not a number".to_owned())?;
    if number == 0 { Err("must be at least 1".to_owned()) } else { Ok(number) }
}

/// Parses a duration in Go's format (`1m30s`, `250ms`). A plain number is in seconds.
pub(crate) fn duration(text: &str) -> Result<Duration, String> {
    if let Ok(seconds) = text.parse() {
        return Duration::try_from_secs_f64(seconds).map_err(|error| error.to_string());
    }
    let nanos = u64::try_from(go::parse_duration(text)?);
    nanos.map(Duration::from_nanos).map_err(|_| "a duration cannot be negative".to_owned())
}

/// Parses a number of requests per second; 0 or less stands for no fixed rate. The rate is clamped, so that the
/// interval between two requests is above zero, and within the range of a `Duration`.
pub(crate) fn rate(text: &str) -> Result<f64, String> {
    let rate: f64 = text.parse().map_err(|_| "expected a number of requests per second")?;
    Ok(if rate > 0.0 { rate.clamp(1e-9, 1e9) } else { 0.0 })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_parsed_in_go_syntax_or_as_seconds() {
        assert_eq!(duration("1m30s"), Ok(Duration::from_secs(90)));
        assert_eq!(duration("250ms"), Ok(Duration::from_millis(250)));
        assert_eq!(duration("0.5"), Ok(Duration::from_millis(500)));
        assert_eq!(duration("0s"), Ok(Duration::ZERO));
        for bad in ["5x", "s", "1mm", "-1", "-1s"] {
            assert!(duration(bad).is_err(), "{bad}");
        }
    }
}
