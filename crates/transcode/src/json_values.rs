//! Parses the values of JSON: numbers, strings, and bytes in base64.

use crate::scan::value_end;
use base64::Engine as _;
use base64::alphabet::{STANDARD, URL_SAFE};
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};

/// Returns `text` if it has the syntax of a JSON number. The text can be the content of a JSON string, such as `"12"`,
/// which the scanner has not checked as a number.
fn json_number(text: &[u8]) -> Option<&str> {
    let is_number = value_end(text).is_ok_and(|end| end == text.len())
        && matches!(text.first(), Some(b'-' | b'0'..=b'9'));
    std::str::from_utf8(text).ok().filter(|_| is_number)
}

/// Parses a finite number.
pub(crate) fn parse_double(text: &[u8]) -> Option<f64> {
    json_number(text)?.parse().ok().filter(|number: &f64| number.is_finite())
}

/// Parses an integer, which can also be written as `1.0` or `1e3`. Returns `None` if the text is not a JSON number,
/// if the number is not whole, or if its digits or its value exceed an `i128`.
pub(crate) fn parse_integer(text: &[u8]) -> Option<i128> {
    let text = json_number(text)?;
    let (digits, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
    let exponent: i32 = exponent.parse().ok()?;
    let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));
    let fraction = fraction.trim_end_matches('0');
    // The number is the digits without the decimal point, multiplied by 10 to the power of `shift`.
    let shift = exponent.checked_sub(i32::try_from(fraction.len()).ok()?)?;
    let significand: i128 = format!("{whole}{fraction}").parse().ok()?;
    match u32::try_from(shift) {
        _ if significand == 0 => Some(0),
        Ok(zeros) => significand.checked_mul(10_i128.checked_pow(zeros)?),
        Err(_) => {
            let divisor = 10_i128.checked_pow(shift.unsigned_abs())?;
            (significand % divisor == 0).then_some(significand / divisor)
        }
    }
}

/// Decodes base64. Compat: like Go, accepts the standard and the URL-safe alphabet, with or without padding. Line breaks
/// are skipped in any position, as in etcd 3.4 and 3.5; many encoders end their output with one.
pub(crate) fn decode_base64(text: &[u8]) -> Option<Vec<u8>> {
    if text.iter().any(|byte| b"\r\n".contains(byte)) {
        let text: Vec<u8> = text.iter().copied().filter(|byte| !b"\r\n".contains(byte)).collect();
        return decode_base64(&text);
    }
    let is_url_safe = text.iter().any(|byte| b"-_".contains(byte));
    let padding = match text.len() % 4 {
        0 => DecodePaddingMode::RequireCanonical,
        _ => DecodePaddingMode::RequireNone,
    };
    let config = GeneralPurposeConfig::new()
        .with_decode_padding_mode(padding)
        .with_decode_allow_trailing_bits(true);
    let engine = GeneralPurpose::new(if is_url_safe { &URL_SAFE } else { &STANDARD }, config);
    engine.decode(text).ok()
}

/// The reason why a string token is invalid.
pub(crate) enum StringError {
    Utf8,
    /// A `\u` escape sequence is a low surrogate without a high one before it, or a high one without a low one after
    /// it.
    Surrogate {
        /// The offset of the first byte after the escape sequence, counted from the token's opening quote.
        end: usize,
    },
}

/// Returns the content of a string token: removes the quotes, and replaces escape sequences by their characters. The
/// scanner must have checked the syntax of the token.
pub(crate) fn unquote(raw: &[u8]) -> Result<Vec<u8>, StringError> {
    let inner = &raw[1..raw.len() - 1];
    if std::str::from_utf8(inner).is_err() {
        return Err(StringError::Utf8);
    }
    if !inner.contains(&b'\\') {
        return Ok(inner.to_vec());
    }
    let four_hex_digits = |position: usize| {
        let digits =
            inner.get(position..position + 4).and_then(|digits| std::str::from_utf8(digits).ok());
        digits.and_then(|digits| u32::from_str_radix(digits, 16).ok())
    };
    let (mut text, mut position) = (Vec::with_capacity(inner.len()), 0);
    while let Some(byte) = inner.get(position) {
        position += 1;
        if *byte != b'\\' {
            text.push(*byte);
            continue;
        }
        let escaped = inner.get(position).copied().unwrap_or_default();
        position += 1;
        match escaped {
            b'b' => text.push(0x08),
            b'f' => text.push(0x0c),
            b'n' => text.push(b'\n'),
            b'r' => text.push(b'\r'),
            b't' => text.push(b'\t'),
            b'u' => {
                let mut code_point = four_hex_digits(position).unwrap_or_default();
                position += 4;
                if (0xd800..0xe000).contains(&code_point) {
                    // A surrogate pair is a high surrogate (0xd800..0xdc00) followed by a low one (0xdc00..0xe000).
                    let can_start_pair =
                        code_point < 0xdc00 && inner.get(position..position + 2) == Some(b"\\u");
                    let low =
                        four_hex_digits(position + 2).filter(|low| (0xdc00..0xe000).contains(low));
                    let Some(low) = low.filter(|_| can_start_pair) else {
                        return Err(StringError::Surrogate { end: 1 + position });
                    };
                    code_point = 0x10000 + ((code_point - 0xd800) << 10) + (low - 0xdc00);
                    position += 6;
                }
                let character = char::from_u32(code_point).unwrap_or(char::REPLACEMENT_CHARACTER);
                text.extend(character.encode_utf8(&mut [0; 4]).as_bytes());
            }
            other => text.push(other),
        }
    }
    Ok(text)
}
