//! The status of a gRPC call (a code, a message and details), and its encoding in header fields or trailers.

use crate::Code;
use http::{HeaderMap, HeaderValue};
use percent_encoding::{AsciiSet, CONTROLS, percent_decode, utf8_percent_encode};
use std::borrow::Cow;
use std::{error, fmt};

const CODE_FIELD: &str = "grpc-status";
const MESSAGE_FIELD: &str = "grpc-message";
const DETAILS_FIELD: &str = "grpc-status-details-bin";

/// The ASCII characters that are percent-encoded in `grpc-message`. All characters outside of ASCII
/// are encoded too.
const ENCODED: &AsciiSet = &CONTROLS.add(b'%');

/// The status of a call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Status {
    /// The status code.
    pub code: Code,
    /// The error message.
    pub message: Cow<'static, str>,
    /// The value of `grpc-status-details-bin`, in base64; empty if there are no details.
    pub details: Cow<'static, str>,
}

impl Status {
    /// Success.
    pub const OK: Self =
        Self { code: Code::Ok, message: Cow::Borrowed(""), details: Cow::Borrowed("") };

    /// Creates a status without details.
    pub fn new(code: Code, message: impl Into<Cow<'static, str>>) -> Self {
        Self { code, message: message.into(), details: Cow::Borrowed("") }
    }

    /// Returns the status of a call that exceeded its deadline.
    ///
    /// Compat: the text is that of the Go package `context`.
    #[must_use]
    pub fn deadline_exceeded() -> Self {
        Self::new(Code::DeadlineExceeded, "context deadline exceeded")
    }

    /// Returns the code in header fields or trailers, if there is one.
    #[must_use]
    pub fn code_in(fields: &HeaderMap) -> Option<Code> {
        fields.get(CODE_FIELD).map(|code| Code::from_bytes(code.as_bytes()))
    }

    /// Returns the status in header fields or trailers, if there is one.
    #[must_use]
    pub fn read(fields: &HeaderMap) -> Option<Self> {
        let code = Self::code_in(fields)?;
        let message = fields.get(MESSAGE_FIELD).map_or(&b""[..], HeaderValue::as_bytes);
        let details = fields.get(DETAILS_FIELD).and_then(|details| details.to_str().ok());
        let details = details.unwrap_or_default().to_owned().into();
        Some(Self { code, message: unescape(message).into(), details })
    }

    /// Adds the status to header fields or trailers. Omits an empty message, and details that are empty or not a valid
    /// header value.
    pub fn write(&self, fields: &mut HeaderMap) {
        fields.insert(CODE_FIELD, i32::from(self.code).into());
        for (name, value) in
            [(MESSAGE_FIELD, escape(&self.message)), (DETAILS_FIELD, (&*self.details).into())]
        {
            if !value.is_empty()
                && let Ok(value) = HeaderValue::from_str(&value)
            {
                fields.insert(name, value);
            }
        }
    }
}

impl fmt::Display for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}: {}", self.code, self.message)
    }
}

impl error::Error for Status {}

/// Percent-encodes a text for `grpc-message`: control characters, `%`, and all characters outside of ASCII.
#[must_use]
pub fn escape(text: &str) -> Cow<'_, str> {
    utf8_percent_encode(text, ENCODED).into()
}

/// Decodes a percent-encoded message. As in grpc-go, invalid escape sequences remain unchanged. Bytes that are not
/// UTF-8 become U+FFFD.
#[must_use]
pub fn unescape(message: &[u8]) -> String {
    percent_decode(message).decode_utf8_lossy().into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_escaped_like_in_grpc_go() {
        assert_eq!(escape("plain (9 vs. 8)"), "plain (9 vs. 8)");
        assert_eq!(escape("100%\n\u{7f}"), "100%25%0A%7F");
        assert_eq!(escape("caf\u{e9}"), "caf%C3%A9");
    }

    #[test]
    fn a_status_is_read_as_it_was_written() {
        for message in ["", "plain", "100 %, caf\u{e9}\n"] {
            for details in ["", "CAg"] {
                let status =
                    Status { details: details.into(), ..Status::new(Code::DataLoss, message) };
                let mut fields = HeaderMap::new();
                status.write(&mut fields);
                assert_eq!(fields["grpc-status"], "15");
                assert_eq!(fields.contains_key("grpc-message"), !message.is_empty());
                assert_eq!(Status::read(&fields), Some(status));
            }
        }
        assert_eq!(Status::read(&HeaderMap::new()), None);
    }

    #[test]
    fn the_text_of_a_status_has_code_and_message() {
        assert_eq!(Status::new(Code::NotFound, "no key").to_string(), "NotFound: no key");
    }

    #[test]
    fn invalid_escape_sequences_are_left_unchanged() {
        assert_eq!(unescape(b"100%25 of k%C3%B6nig %zz %"), "100% of k\u{f6}nig %zz %");
        assert_eq!(unescape(b"caf\xc3\xa9 %ff"), "caf\u{e9} \u{fffd}");
    }
}
