//! Logs the header fields of requests, to diagnose clients and proxies. Unless some log target has the level trace,
//! this module costs one comparison for each request.

use crate::hpack::fields::Fields;
use tracing::level_filters::LevelFilter;

/// The `tracing` target under which header fields are logged, at the level trace.
pub const HEADER_FIELDS: &str = "quorate_http2::header_fields";

/// Fields with credentials, whose values must not be logged.
const SECRET: [&[u8]; 4] = [b"authorization", b"cookie", b"proxy-authorization", b"token"];

/// Ignores the letter case, because the fields are logged before a name with capitals is rejected.
fn is_secret(name: &[u8]) -> bool {
    SECRET.iter().any(|secret| secret.eq_ignore_ascii_case(name))
}

#[inline]
pub(crate) fn log(fields: &Fields) {
    if LevelFilter::current() == LevelFilter::TRACE {
        log_each(fields);
    }
}

#[cold]
fn log_each(fields: &Fields) {
    for (_, name, value) in fields.iter() {
        let value = if is_secret(name) { b"(hidden)".as_slice() } else { value };
        let (name, value) = (String::from_utf8_lossy(name), String::from_utf8_lossy(value));
        // Compat: the text of Go's HTTP/2 server, which users search for.
        tracing::trace!(
            target: HEADER_FIELDS,
            "http2: decoded hpack field header field {name:?} = {value:?}"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_are_secret_in_any_letter_case() {
        let names = ["token", "Authorization", "proxy-authorization", "user-agent"];
        assert_eq!(names.map(|name| is_secret(name.as_bytes())), [true, true, true, false]);
    }
}
