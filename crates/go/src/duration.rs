//! Parses and formats durations.
//!
//! Source: Go's `time/format.go` and `time/time.go`.

use crate::error::ParseError;
use std::fmt::Write as _;
use std::time::Duration;

/// Parses a duration such as `1m30s`, `1.5h` or `-10ms` (`time.ParseDuration`). Returns nanoseconds.
///
/// # Errors
/// [`ParseError`] with Go's message, if the text is malformed or the result does not fit into an `i64`.
pub fn parse_duration(text: &str) -> Result<i64, ParseError> {
    parse(text, false)
}

/// Like [`parse_duration`], with the unit `d` for 24 hours, which Go lacks.
///
/// # Errors
/// The same.
pub fn parse_duration_with_days(text: &str) -> Result<i64, ParseError> {
    parse(text, true)
}

fn parse(text: &str, has_days: bool) -> Result<i64, ParseError> {
    let error = |message| ParseError { message, is_out_of_range: false };
    let invalid = || error(format!("time: invalid duration {}", quote(text)));
    let (is_negative, mut rest) = match text.strip_prefix('-') {
        Some(rest) => (true, rest),
        None => (false, text.strip_prefix('+').unwrap_or(text)),
    };
    if rest == "0" {
        return Ok(0);
    }
    if rest.is_empty() {
        return Err(invalid());
    }
    let mut sum: i128 = 0;
    while !rest.is_empty() {
        let (whole, after) = split_digits(rest);
        let (decimals, after) = match after.strip_prefix('.') {
            Some(after) => split_digits(after),
            None => ("", after),
        };
        if whole.is_empty() && decimals.is_empty() {
            return Err(invalid());
        }
        let is_number = |letter: char| letter == '.' || letter.is_ascii_digit();
        let (unit, after) = after.split_at(after.find(is_number).unwrap_or(after.len()));
        let unit_nanos = match unit {
            "" => return Err(error(format!("time: missing unit in duration {}", quote(text)))),
            "ns" => 1,
            "us" | "\u{b5}s" | "\u{3bc}s" => 1_000,
            "ms" => 1_000_000,
            "s" => 1_000_000_000,
            "m" => 60_000_000_000,
            "h" => 3_600_000_000_000,
            "d" if has_days => 86_400_000_000_000,
            _ => {
                let (unit, text) = (quote(unit), quote(text));
                return Err(error(format!("time: unknown unit {unit} in duration {text}")));
            }
        };
        rest = after;
        let whole: u64 = if whole.is_empty() { 0 } else { whole.parse().map_err(|_| invalid())? };
        sum += i128::from(whole) * unit_nanos + fraction(decimals, unit_nanos);
        // The sum has no sign yet. 2^63 is still valid if the duration is negative.
        if sum > 1 << 63 {
            return Err(invalid());
        }
    }
    i64::try_from(if is_negative { -sum } else { sum }).map_err(|_| invalid())
}

/// Splits `text` into its leading digits and the rest.
fn split_digits(text: &str) -> (&str, &str) {
    text.split_at(text.find(|letter: char| !letter.is_ascii_digit()).unwrap_or(text.len()))
}

/// Returns the nanoseconds for the digits after the decimal point of a number, with Go's rounding. `unit_nanos` is the
/// length of the number's unit. Digits that do not fit into 63 bits are ignored.
#[expect(clippy::cast_possible_truncation, reason = "the result is less than an hour")]
fn fraction(digits: &str, unit_nanos: i128) -> i128 {
    let (mut number, mut scale) = (0_u64, 1.0);
    for digit in digits.bytes() {
        let next_number =
            number.checked_mul(10).and_then(|shifted| shifted.checked_add((digit - b'0').into()));
        let Some(next_number) = next_number.filter(|number| *number <= 1 << 63) else { break };
        (number, scale) = (next_number, scale * 10.0);
    }
    (number as f64 * (unit_nanos as f64 / scale)) as i128
}

/// Returns text in double quotes. Compat: Go's `time` package has its own function for this. Unlike
/// `strconv.Quote`, it escapes every byte of characters outside of ASCII.
fn quote(text: &str) -> String {
    let mut quoted = String::from("\"");
    for byte in text.bytes() {
        match byte {
            b'"' | b'\\' => quoted.extend(['\\', char::from(byte)]),
            b' '..0x80 => quoted.push(char::from(byte)),
            _ => write!(quoted, "\\x{byte:02x}").expect("a string takes any text"),
        }
    }
    quoted + "\""
}

/// Formats a duration as in `1h2m3.5s`, `100ms` or `0s` (`time.Duration.String`).
#[must_use]
pub fn format_duration(duration: Duration) -> String {
    let nanos = duration.as_nanos();
    let (unit_nanos, unit) = match nanos {
        0 => return "0s".to_owned(),
        1..1_000 => (1, "ns"),
        1_000..1_000_000 => (1_000, "\u{b5}s"),
        1_000_000..1_000_000_000 => (1_000_000, "ms"),
        _ => (1_000_000_000, "s"),
    };
    let (mut whole, fraction_nanos) = (nanos / unit_nanos, nanos % unit_nanos);
    let mut text = String::new();
    if unit == "s" && whole >= 60 {
        let (hours, minutes) = (whole / 3600, whole / 60 % 60);
        text = if hours > 0 { format!("{hours}h{minutes}m") } else { format!("{minutes}m") };
        whole %= 60;
    }
    text += &whole.to_string();
    if fraction_nanos > 0 {
        let digits = unit_nanos.ilog10() as usize;
        let decimals = format!(".{fraction_nanos:0digits$}");
        text += decimals.trim_end_matches('0');
    }
    text + unit
}

/// Formats a number of nanoseconds, which can be negative, like [`format_duration`].
#[must_use]
pub fn format_nanos(nanos: i64) -> String {
    let text = format_duration(Duration::from_nanos(nanos.unsigned_abs()));
    if nanos < 0 { format!("-{text}") } else { text }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_parsed() {
        let check = |text: &str, want: i64| assert_eq!(parse_duration(text), Ok(want), "{text}");
        check("0", 0);
        check("-0", 0);
        check("0s", 0);
        check("100ms", 100_000_000);
        check("1h0m1.5s", 3_601_500_000_000);
        check("-1.5us", -1500);
        check("1.5\u{b5}s", 1500);
        check("1.5\u{3bc}s", 1500);
        check("+.5s", 500_000_000);
        check("5.s", 5_000_000_000);
        check("0.3333333333333333333h", 1_200_000_000_000);
        // The last digits do not fit into 63 bits and are ignored. The remaining nines are rounded up to 1 s.
        check("0.99999999999999999999999s", 1_000_000_000);
        check("9223372036854775807ns", i64::MAX);
        check("-9223372036854775808ns", i64::MIN);
    }

    #[test]
    fn invalid_durations_have_gos_errors() {
        let check = |text: &str, want: &str| {
            assert_eq!(parse_duration(text).expect_err(text).to_string(), format!("time: {want}"));
        };
        check("", "invalid duration \"\"");
        check("-", "invalid duration \"-\"");
        check("x", "invalid duration \"x\"");
        check(".s", "invalid duration \".s\"");
        check("1 s", "unknown unit \" s\" in duration \"1 s\"");
        check("5", "missing unit in duration \"5\"");
        check("1.2.3s", "missing unit in duration \"1.2.3s\"");
        check("5x", "unknown unit \"x\" in duration \"5x\"");
        check("5\u{e4}\"", r#"unknown unit "\xc3\xa4\"" in duration "5\xc3\xa4\"""#);
        check("9999999h", "invalid duration \"9999999h\"");
        check("9999999h5", "invalid duration \"9999999h5\"");
        check("9223372036854775808ns", "invalid duration \"9223372036854775808ns\"");
        check("99999999999999999999ns", "invalid duration \"99999999999999999999ns\"");
    }

    #[test]
    fn durations_are_formatted() {
        let check = |nanos, want: &str| assert_eq!(format_nanos(nanos), want);
        check(0, "0s");
        check(999, "999ns");
        check(1_000, "1\u{b5}s");
        check(1_500, "1.5\u{b5}s");
        check(1_050_000, "1.05ms");
        check(6_372_738, "6.372738ms");
        check(100_000_000, "100ms");
        check(1_000_913_736, "1.000913736s");
        check(-1_500_000_000, "-1.5s");
        check(60_000_000_000, "1m0s");
        check(3_601_000_000_001, "1h0m1.000000001s");
        check(3_665_250_000_000, "1h1m5.25s");
        check(i64::MIN, "-2562047h47m16.854775808s");
    }
}
