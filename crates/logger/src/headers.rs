//! Logs the header fields of all requests, for debugging.
//!
//! Compat: as in etcd, `GODEBUG=http2debug=2` enables these log lines. They have Go's format, not that of the other log
//! lines: each is plain text on stderr, and ends with one header field.

use super::output::Writer;
use super::sink::{Sink, Text};
use chrono::Local;
use std::ffi::OsStr;

/// Returns true if `GODEBUG` enables the logging of header fields.
pub(super) fn is_enabled() -> bool {
    std::env::var_os("GODEBUG").is_some_and(|value| has_http2debug(&value))
}

fn has_http2debug(godebug: &OsStr) -> bool {
    godebug.to_string_lossy().split(',').any(|setting| setting.trim() == "http2debug=2")
}

pub(super) fn write(message: &str) {
    let now = Local::now().format("%Y/%m/%d %H:%M:%S");
    Writer::new(Sink::Stderr).send(Text::plain(format!("{now} {message}\n")));
}

#[cfg(test)]
mod tests {
    use super::has_http2debug;

    #[test]
    fn http2debug_can_be_one_of_several_settings() {
        for (value, want) in [
            ("http2debug=2", true),
            ("gctrace=1,http2debug=2", true),
            ("http2debug=1", false),
            ("xhttp2debug=2", false),
            ("", false),
        ] {
            assert_eq!(has_http2debug(value.as_ref()), want, "{value}");
        }
    }
}
