//! Formats a line of the audit log: a JSON object.
//!
//! Invariant: no key or name from a client can put a line break into a line.
//!
//! A key that is not valid UTF-8 is written in base64, in a field whose name ends with `_base64`. User names are always
//! written as text: each invalid byte becomes a character of a private use area (see `push_user`).
//!
//! The lines of puts are formatted on the thread that applies entries, so formatting must be fast. The functions that
//! format keys allocate no memory except to grow the buffer, and copy text without special characters in one piece.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use std::ops::Range;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// The fields of an object, which are appended to a buffer.
pub(super) struct Fields<'a>(&'a mut Vec<u8>);

impl<'a> Fields<'a> {
    /// Continues the object at the end of `out`, usually after its first field. The object may also be empty: commas
    /// are added only where they are needed.
    pub(super) fn after_first(out: &'a mut Vec<u8>) -> Self {
        Self(out)
    }

    /// Adds a field with text.
    pub(super) fn text(&mut self, name: &str, text: &str) -> &mut Self {
        self.name(name);
        push_string(self.0, text);
        self
    }

    /// Adds a field with bytes, usually the name of a key. Bytes that are not UTF-8 are written in base64.
    pub(super) fn bytes(&mut self, name: &str, bytes: &[u8]) -> &mut Self {
        push_comma(self.0);
        push_bytes(self.0, name, bytes);
        self
    }

    /// Adds a field with a number.
    pub(super) fn number(&mut self, name: &str, number: i64) -> &mut Self {
        self.name(name);
        push_number(self.0, number);
        self
    }

    /// Adds a field with an id as a string of hexadecimal digits without leading zeros. `etcdctl` prints member ids in
    /// this form, but pads lease ids to 16 digits.
    pub(super) fn id(&mut self, name: &str, id: u64) -> &mut Self {
        self.text(name, &format!("{id:x}"))
    }

    /// Adds a field with a boolean.
    pub(super) fn boolean(&mut self, name: &str, value: bool) -> &mut Self {
        self.name(name);
        self.0.extend_from_slice(if value { b"true" } else { b"false" });
        self
    }

    /// Adds a field with the value `null`.
    pub(super) fn null(&mut self, name: &str) -> &mut Self {
        self.name(name);
        self.0.extend_from_slice(b"null");
        self
    }

    /// Adds a list of URLs, without their user names and passwords.
    pub(super) fn urls(&mut self, name: &str, urls: &[String]) -> &mut Self {
        self.name(name);
        self.0.push(b'[');
        for url in urls {
            push_comma(self.0);
            push_string(self.0, &net::redact_credentials(url));
        }
        self.0.push(b']');
        self
    }

    /// Adds fields that are already formatted, each with a comma before it.
    pub(super) fn raw(&mut self, fields: &[u8]) -> &mut Self {
        self.0.extend_from_slice(fields);
        self
    }

    /// Returns the buffer.
    pub(super) fn out(&mut self) -> &mut Vec<u8> {
        self.0
    }

    fn name(&mut self, name: &str) {
        push_comma(self.0);
        push_name(self.0, name);
    }
}

/// Adds a comma, unless the buffer is empty, or an object or a list has just started.
pub(super) fn push_comma(out: &mut Vec<u8>) {
    if !matches!(out.last(), None | Some(b'{' | b'[')) {
        out.push(b',');
    }
}

/// Adds the name of a field. Names are constants without special characters.
fn push_name(out: &mut Vec<u8>, name: &str) {
    out.push(b'"');
    out.extend_from_slice(name.as_bytes());
    out.extend_from_slice(b"\":");
}

/// Adds a field with bytes, without a comma before it. Bytes that are not UTF-8 are written in base64, and the field's
/// name gets the suffix `_base64`.
pub(super) fn push_bytes(out: &mut Vec<u8>, name: &str, bytes: &[u8]) {
    if is_plain(bytes) {
        push_name(out, name);
        push_plain(out, bytes);
        return;
    }
    match std::str::from_utf8(bytes) {
        Ok(text) => {
            push_name(out, name);
            push_string(out, text);
        }
        Err(_) => {
            out.push(b'"');
            out.extend_from_slice(name.as_bytes());
            out.extend_from_slice(b"_base64\":\"");
            push_base64(out, bytes);
            out.push(b'"');
        }
    }
}

/// Returns true if `text` is *plain*: it has only printable ASCII characters that need no escape in a JSON string.
fn is_plain(text: &[u8]) -> bool {
    /// The number of bytes that are compared at a time.
    const BLOCK: usize = 16;
    // Unlike `any`, `fold` does not stop early, so the compiler can check all bytes of a block at once.
    let is_plain_block = |block: &[u8]| {
        !block.iter().fold(false, |is_special, byte| {
            is_special | !matches!(*byte, b' '..=b'~') | (*byte == b'"') | (*byte == b'\\')
        })
    };
    match text.last_chunk::<BLOCK>() {
        // `as_chunks` omits an incomplete block at the end. `last` covers those bytes, and can overlap another block.
        Some(last) => {
            text.as_chunks::<BLOCK>().0.iter().all(|block| is_plain_block(block))
                && is_plain_block(last)
        }
        None => is_plain_block(text),
    }
}

fn push_plain(out: &mut Vec<u8>, text: &[u8]) {
    out.push(b'"');
    out.extend_from_slice(text);
    out.push(b'"');
}

/// Adds a JSON string. In addition to the escapes that JSON requires, all other control characters and the Unicode line
/// and paragraph separators are escaped, because some programs treat them as line breaks.
pub(super) fn push_string(out: &mut Vec<u8>, text: &str) {
    if is_plain(text.as_bytes()) {
        return push_plain(out, text.as_bytes());
    }
    go::push_json_string(out, text, |character| {
        matches!(character, '\u{2028}' | '\u{2029}') || character.is_control()
    });
}

/// Adds the name of a user as a JSON string. `name` has the raw bytes, as in entries of the raft log, and need not be
/// UTF-8. `auth::name_from_bytes` maps each invalid byte to a character of a private use area.
pub(super) fn push_user(out: &mut Vec<u8>, name: &[u8]) {
    // `name_from_bytes` does not change a plain name, so its conversion is skipped.
    if is_plain(name) {
        push_plain(out, name)
    } else {
        push_string(out, &auth::name_from_bytes(name))
    }
}

/// Adds bytes in base64.
fn push_base64(out: &mut Vec<u8>, bytes: &[u8]) {
    let start = out.len();
    out.resize(start + bytes.len().div_ceil(3) * 4, 0);
    let written = STANDARD.encode_slice(bytes, &mut out[start..]);
    out.truncate(start + written.expect("the buffer has space for the base64 text"));
}

/// Adds a decimal number.
pub(super) fn push_number(out: &mut Vec<u8>, number: i64) {
    if number < 0 {
        out.push(b'-');
    }
    // A `u64` has at most 20 digits. They are produced from the last to the first.
    let (mut digits, mut start) = ([0; 20], 20);
    let mut rest = number.unsigned_abs();
    loop {
        start -= 1;
        digits[start] = digit(rest % 10);
        rest /= 10;
        if rest == 0 {
            break;
        }
    }
    out.extend_from_slice(&digits[start..]);
}

/// Returns the digit for a number below 10.
fn digit(number: u64) -> u8 {
    b'0' + number.to_le_bytes()[0]
}

/// The start of each line: the time in UTC, and the name of the member. The text is reused: its microseconds are
/// updated for each line, and the rest of its time only when the second changes.
#[derive(Debug)]
pub(super) struct LineStart {
    text: Vec<u8>,
    /// The time that `text` contains, in whole seconds since 1970.
    second: u64,
}

impl LineStart {
    /// The position in `text` of the date and the time up to the second (`1970-01-01T00:00:00`).
    const SECOND: Range<usize> = 9..28;
    /// The position in `text` of the six digits after the decimal point.
    const MICROSECONDS: Range<usize> = 29..35;

    pub(super) fn new(member: &str) -> Self {
        let mut text = b"{\"time\":\"1970-01-01T00:00:00.000000Z\",\"member\":".to_vec();
        push_string(&mut text, member);
        Self { text, second: 0 }
    }

    /// Returns the start of a line with the present time.
    pub(super) fn now(&mut self) -> &[u8] {
        // The time is before 1970 only if the clock of the machine is not set.
        self.at(SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default())
    }

    /// Returns the start of a line with a time.
    fn at(&mut self, since_1970: Duration) -> &[u8] {
        if self.second != since_1970.as_secs() {
            self.second = since_1970.as_secs();
            self.text[Self::SECOND].copy_from_slice(second_text(self.second).as_bytes());
        }
        let mut micros = u64::from(since_1970.subsec_micros());
        for text_digit in self.text[Self::MICROSECONDS].iter_mut().rev() {
            *text_digit = digit(micros % 10);
            micros /= 10;
        }
        &self.text
    }
}

/// Formats a time in seconds since 1970 as date and time.
fn second_text(seconds: u64) -> String {
    let (days, second) = (seconds / 86_400, seconds % 86_400);
    // This is Howard Hinnant's algorithm `civil_from_days`. The Gregorian calendar repeats after an era of 400 years,
    // which has 146,097 days. Years start in March here (month 0), so that the leap day is the last day of a year.
    // 1970-01-01 is the day 719,468 after 0000-03-01.
    let days = days + 719_468;
    let (era, era_day) = (days / 146_097, days % 146_097);
    let year = (era_day - era_day / 1_460 + era_day / 36_524 - era_day / 146_096) / 365;
    let year_day = era_day - (365 * year + year / 4 - year / 100);
    // From March on, the lengths of the months repeat after five months, which have 153 days.
    let month = (5 * year_day + 2) / 153;
    let day = year_day - (153 * month + 2) / 5 + 1;
    let (month, next_year) = if month < 10 { (month + 3, 0) } else { (month - 9, 1) };
    let year = 400 * era + year + next_year;
    let (hour, minute, second) = (second / 3600, second / 60 % 60, second % 60);
    format!("{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use base64::engine::general_purpose::STANDARD;
    use serde_json::Value;
    use testkit::Rng;

    fn object(fill: impl FnOnce(&mut Fields<'_>)) -> String {
        let mut out = b"{".to_vec();
        fill(&mut Fields::after_first(&mut out));
        out.push(b'}');
        String::from_utf8(out).expect("the output is UTF-8")
    }

    #[test]
    fn fields_are_separated_by_commas() {
        let text = object(|fields| {
            fields.text("a", "b").number("c", -120).boolean("d", true).null("e");
            fields.urls("f", &["g".to_owned(), "h".to_owned()]).id("i", 255);
        });
        assert_eq!(text, r#"{"a":"b","c":-120,"d":true,"e":null,"f":["g","h"],"i":"ff"}"#);
    }

    #[test]
    fn numbers_have_all_digits() {
        for number in [0, 9, 10, -1, i64::MAX, i64::MIN] {
            let mut out = Vec::new();
            push_number(&mut out, number);
            assert_eq!(String::from_utf8(out).as_deref(), Ok(&*number.to_string()));
        }
    }

    /// A program that parses the log must recover the exact bytes of each key. No key may split its line in two.
    #[test]
    fn any_key_can_be_read_from_its_line() {
        let special = "\"\\\n\r\t\0\u{7f}\u{85}\u{2028}\u{2029}\u{e9}\u{1f600}";
        let mut keys = vec![special.as_bytes().to_vec(), vec![0xff], b"a\xc3".to_vec(), Vec::new()];
        let mut rng = Rng::new(1);
        keys.extend((0..2000).map(|_| {
            let bytes = 1 + rng.below(6);
            (0..bytes).map(|_| u8::try_from(rng.below(256)).unwrap_or_default()).collect()
        }));
        for key in keys {
            let text = object(|fields| {
                fields.bytes("key", &key);
            });
            assert!(!text.chars().any(char::is_control), "{text:?}");
            let parsed: Value = serde_json::from_str(&text).expect("valid JSON");
            let found = match (&parsed["key"], &parsed["key_base64"]) {
                (Value::String(text), Value::Null) => text.clone().into_bytes(),
                (Value::Null, Value::String(text)) => STANDARD.decode(text).expect("valid base64"),
                _ => panic!("{text}"),
            };
            assert_eq!(found, key, "{text}");
        }
    }

    #[test]
    fn lines_start_with_the_time_in_utc() {
        let mut start = LineStart::new("m");
        for (seconds, micros, expected) in [
            (0, 0, "1970-01-01T00:00:00.000000Z"),
            (951_782_399, 1, "2000-02-28T23:59:59.000001Z"),
            (951_782_400, 0, "2000-02-29T00:00:00.000000Z"),
            (951_868_800, 0, "2000-03-01T00:00:00.000000Z"),
            (1_767_366_245, 123_456, "2026-01-02T15:04:05.123456Z"),
            (1_767_366_245, 999_999, "2026-01-02T15:04:05.999999Z"),
            (4_107_542_400, 0, "2100-03-01T00:00:00.000000Z"),
        ] {
            let since = Duration::from_secs(seconds) + Duration::from_micros(micros);
            let expected = format!("{{\"time\":\"{expected}\",\"member\":\"m\"");
            assert_eq!(String::from_utf8_lossy(start.at(since)), expected);
        }
    }
}
