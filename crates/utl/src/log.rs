//! Prints the progress of long operations in the format of etcdutl, which scripts read.

use chrono::{SecondsFormat, Utc};
use cli::Call;

/// The names and values of the fields in a line. The values are printed unchanged in a JSON object, so a string must be
/// passed through [`quoted`] first.
pub(crate) type Fields<'a> = &'a [(&'a str, String)];

/// Writes a line to standard error: time, level, message and fields, separated by tabs. `call` is the running
/// command, which owns the output streams.
pub(crate) fn log(call: &mut Call, level: &str, message: &str, fields: Fields<'_>) {
    let now = Utc::now().to_rfc3339_opts(SecondsFormat::Secs, true);
    let fields: Vec<_> =
        fields.iter().map(|(name, value)| format!("\"{name}\": {value}")).collect();
    call.io.print_error(&format!("{now}\t{level}\t{message}\t{{{}}}", fields.join(", ")));
}

/// Quotes a string as Go does, for use as the value of a field. Some of Go's escapes, such as `\x01`, are not valid
/// JSON.
pub(crate) fn quoted(text: impl AsRef<str>) -> String {
    go::quote(text.as_ref())
}
