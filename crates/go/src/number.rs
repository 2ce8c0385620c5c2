//! Parses integers and booleans with the same rules and error texts as Go.
//!
//! Source: Go's `strconv/atoi.go` and `strconv/atob.go`.

use crate::error::ParseError;
use crate::quote::quote;

/// The reason why a text is not a valid number.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Reason {
    Syntax,
    Range,
}

use Reason::{Range, Syntax};

fn error(function: &str, text: &[u8], reason: Reason) -> ParseError {
    let why = match reason {
        Syntax => "invalid syntax",
        Range => "value out of range",
    };
    let message = format!("strconv.{function}: parsing {}: {why}", quote(text));
    ParseError { message, is_out_of_range: reason == Range }
}

/// Parses a boolean (`strconv.ParseBool`).
///
/// # Errors
/// [`ParseError`].
pub fn parse_bool(text: &str) -> Result<bool, ParseError> {
    match text {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Ok(true),
        "0" | "f" | "F" | "false" | "FALSE" | "False" => Ok(false),
        _ => Err(error("ParseBool", text.as_bytes(), Syntax)),
    }
}

/// Parses an unsigned integer (`strconv.ParseUint`). With base 0, a prefix such as `0x` selects the base, and digits
/// can be separated by `_`.
///
/// # Errors
/// [`ParseError`].
pub fn parse_uint<T: TryFrom<u64>>(text: impl AsRef<[u8]>, base: u32) -> Result<T, ParseError> {
    let text = text.as_ref();
    let number = magnitude(text, base).and_then(|number| T::try_from(number).map_err(|_| Range));
    number.map_err(|reason| error("ParseUint", text, reason))
}

/// Parses a signed integer (`strconv.ParseInt`). `base` has the same meaning as in [`parse_uint`].
///
/// # Errors
/// [`ParseError`].
pub fn parse_int<T: TryFrom<i64>>(text: impl AsRef<[u8]>, base: u32) -> Result<T, ParseError> {
    let text = text.as_ref();
    let (is_negative, digits) = match text {
        [b'-', digits @ ..] => (true, digits),
        [b'+', digits @ ..] => (false, digits),
        digits => (false, digits),
    };
    let number = magnitude(digits, base).and_then(|number| {
        let number = if is_negative { -i128::from(number) } else { number.into() };
        let number = i64::try_from(number).map_err(|_| Range)?;
        T::try_from(number).map_err(|_| Range)
    });
    number.map_err(|reason| error("ParseInt", text, reason))
}

/// Parses a number without a sign.
fn magnitude(text: &[u8], base: u32) -> Result<u64, Reason> {
    let lower = text.to_ascii_lowercase();
    let (prefix_len, digit_base) = match (base, &lower[..]) {
        (0, [b'0', b'x', ..]) => (2, 16),
        (0, [b'0', b'b', ..]) => (2, 2),
        (0, [b'0', b'o', ..]) => (2, 8),
        (0, [b'0', _, ..]) => (1, 8),
        (0, _) => (0, 10),
        (base, _) => (0, base),
    };
    let after_prefix = &lower[prefix_len..];
    // An underscore is also valid between the prefix and the first digit.
    let digits = after_prefix.strip_prefix(b"_").filter(|_| prefix_len > 0).unwrap_or(after_prefix);
    if digits.split(|byte| *byte == b'_').any(<[u8]>::is_empty) {
        return Err(Syntax);
    }
    let mut number: u64 = 0;
    for digit in digits {
        if *digit == b'_' && base == 0 {
            continue;
        }
        let digit = char::from(*digit).to_digit(digit_base).ok_or(Syntax)?;
        let shifted = number.checked_mul(digit_base.into());
        number = shifted.and_then(|number| number.checked_add(digit.into())).ok_or(Range)?;
    }
    Ok(number)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_selects_the_base() {
        let check = |text: &str, want: u64| assert_eq!(parse_uint(text, 0), Ok(want), "{text}");
        check("0", 0);
        check("10", 10);
        check("0x1F", 31);
        check("017", 15);
        check("0O17", 15);
        check("0b101", 5);
        check("1_000", 1000);
        check("0_1", 1);
        check("0x_ff_ff", 65_535);
        check("18446744073709551615", u64::MAX);
        assert_eq!(parse_uint("ff", 16), Ok(255_u64));
        assert_eq!(parse_int("-0x1F", 0), Ok(-31_i64));
        assert_eq!(parse_int("+5", 0), Ok(5_i64));
        assert_eq!(parse_int("-9223372036854775808", 10), Ok(i64::MIN));
    }

    #[test]
    fn malformed_numbers_are_syntax_errors() {
        for text in [
            "", "-1", "+1", "1e3", "1__0", "1_", "_5", "__1", "0x", "0x_", "0x__1", "0_", "09",
            "0b2", "x",
        ] {
            let error = parse_uint::<u64>(text, 0).expect_err(text);
            let message = format!("strconv.ParseUint: parsing \"{text}\": invalid syntax");
            assert_eq!((error.to_string(), error.is_out_of_range), (message, false));
        }
        for (text, base) in [("1_0", 10), ("0x1", 16), ("", 10), ("-", 10), ("--1", 10)] {
            let error = parse_int::<i64>(text, base).expect_err(text);
            let message = format!("strconv.ParseInt: parsing \"{text}\": invalid syntax");
            assert_eq!((error.to_string(), error.is_out_of_range), (message, false));
        }
    }

    #[test]
    fn overflowing_numbers_are_range_errors() {
        let check = |error: ParseError, function: &str, text: &str| {
            let message = format!("strconv.{function}: parsing \"{text}\": value out of range");
            assert_eq!((error.to_string(), error.is_out_of_range), (message, true));
        };
        for text in ["18446744073709551616", "99999999999999999999x"] {
            check(parse_uint::<u64>(text, 10).expect_err(text), "ParseUint", text);
        }
        for text in ["9223372036854775808", "-9223372036854775809"] {
            check(parse_int::<i64>(text, 10).expect_err(text), "ParseInt", text);
        }
        check(
            parse_uint::<u32>("4294967296", 0).expect_err("the number needs 33 bits"),
            "ParseUint",
            "4294967296",
        );
    }

    #[test]
    fn booleans_are_parsed_as_in_go() {
        assert_eq!((parse_bool("T"), parse_bool("0")), (Ok(true), Ok(false)));
        let error = parse_bool("yes").expect_err("Go does not accept `yes` as a boolean");
        assert_eq!(error.to_string(), "strconv.ParseBool: parsing \"yes\": invalid syntax");
    }
}
