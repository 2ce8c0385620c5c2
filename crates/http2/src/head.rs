//! The header fields of a request, and the checks before a handler receives them.
//!
//! - A [`Head`] borrows the decoded header block. So a fast call, which a handler processes inside the connection's
//!   task, copies no text.
//! - A handler never receives a request that is malformed according to RFC 9113.
//! - Invalid gRPC requests are rejected with the code and text of grpc-go.

use crate::hpack::fields::Fields;
use crate::hpack::name::Name;
use grpc::{Code, Status, gzip};
use std::str;
use std::time::Duration;

/// The header fields of a request. The methods that return `&str` return an empty string if the field is missing or is
/// not UTF-8.
#[derive(Debug, Clone, Copy)]
pub struct Head<'a> {
    fields: &'a Fields,
    timeout: Option<Duration>,
}

impl<'a> Head<'a> {
    pub(crate) fn new(fields: &'a Fields, timeout: Option<Duration>) -> Self {
        Self { fields, timeout }
    }

    /// Returns the HTTP method.
    #[must_use]
    pub fn method(&self) -> &'a str {
        self.text(Name::METHOD)
    }

    /// Returns the path with the query.
    #[must_use]
    pub fn path(&self) -> &'a str {
        self.text(Name::PATH)
    }

    /// Returns the scheme.
    #[must_use]
    pub fn scheme(&self) -> &'a str {
        self.text(Name::SCHEME)
    }

    /// Returns the `:authority`, or else the `host`.
    #[must_use]
    pub fn authority(&self) -> &'a str {
        let host = if self.fields.has(Name::AUTHORITY) { Name::AUTHORITY } else { Name::HOST };
        self.text(host)
    }

    /// Returns the media type of the body.
    #[must_use]
    pub fn content_type(&self) -> &'a str {
        self.text(Name::CONTENT_TYPE)
    }

    /// Returns the value of `user-agent`.
    #[must_use]
    pub fn user_agent(&self) -> &'a str {
        self.text(Name::USER_AGENT)
    }

    /// Returns the value of `grpc-timeout`: how long the client waits for the end of the call.
    #[must_use]
    pub fn timeout(&self) -> Option<Duration> {
        self.timeout
    }

    /// Returns true if the request has `grpc-encoding: gzip`. The client then expects compressed responses. Each of its
    /// own messages has a flag that shows whether that message is compressed.
    #[must_use]
    pub fn is_compressed(&self) -> bool {
        // `check_grpc` rejects all compressions other than gzip.
        self.fields.value(Name::GRPC_ENCODING) == Some(gzip::NAME.as_bytes())
    }

    /// Returns true if the name of a header field starts with [`crate::GATEWAY_PREFIX`]. This needs no search.
    #[must_use]
    pub fn has_gateway_field(&self) -> bool {
        self.fields.has(Name::GATEWAY)
    }

    /// Returns the first value of a header field whose name was registered in [`crate::Options::names`]. `index` is the
    /// position of the name in that list. Unlike `get`, this needs no search.
    #[must_use]
    pub fn named(&self, index: usize) -> Option<&'a [u8]> {
        self.fields.value(Name::listed(index))
    }

    /// Returns the first value of a header field. `name` must be in lower case. This searches all
    /// fields.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&'a [u8]> {
        self.iter().find(|(other, _)| *other == name.as_bytes()).map(|(_, value)| value)
    }

    /// Returns all fields except for the pseudo-header fields, in order.
    pub fn iter(&self) -> impl Iterator<Item = (&'a [u8], &'a [u8])> {
        let regular = self.fields.iter().filter(|(name, _, _)| !name.is_pseudo());
        regular.map(|(_, name, value)| (name, value))
    }

    /// Returns a value as text; empty if it is missing or not UTF-8.
    fn text(&self, name: Name) -> &'a str {
        let value = self.fields.value(name).unwrap_or_default();
        str::from_utf8(value).unwrap_or_default()
    }

    /// Returns the part of the media type after `application/grpc`, such as `+proto`. Returns
    /// `None` if the request is not gRPC.
    pub(crate) fn grpc_subtype(&self) -> Option<&'a str> {
        let rest = self.content_type().strip_prefix("application/grpc")?;
        (rest.is_empty() || rest.starts_with(['+', ';'])).then_some(rest)
    }
}

/// The response to a rejected request.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Rejection {
    /// The HTTP status code.
    pub(crate) http: u16,
    pub(crate) status: Status,
}

/// Returns the reason why the request is malformed (RFC 9113, section 8.3.1), or `None` if it is valid.
pub(crate) fn malformed_request(fields: &Fields) -> Option<&'static str> {
    if let Some(malformed) = fields.malformed() {
        return Some(malformed);
    }
    let is_present = |name| fields.value(name).is_some_and(|value| !value.is_empty());
    if !is_present(Name::METHOD) || !is_present(Name::SCHEME) || !is_present(Name::PATH) {
        return Some("a required pseudo-header is missing");
    }
    None
}

/// Checks the header fields of a gRPC request as grpc-go does, in the same order. The caller has already checked the
/// content type. Does not check whether the service and the method exist. Returns the timeout of the call.
pub(crate) fn check_grpc(fields: &Fields) -> Result<Option<Duration>, Rejection> {
    let reject =
        |http, code, text: String| Err(Rejection { http, status: Status::new(code, text) });
    // Most requests have no `host`. For them, `has` avoids the search through all fields in `has_many`.
    if fields.has(Name::HOST) && fields.has_many(Name::HOST) {
        let hosts = fields.iter().filter(|(name, _, _)| *name == Name::HOST).count();
        let authorities = usize::from(fields.has(Name::AUTHORITY));
        let text = format!(
            "num values of :authority: {authorities}, num values of host: {hosts}, \
             both must only have 1 value as per HTTP/2 spec"
        );
        return reject(400, Code::Internal, text);
    }
    let timeout = match fields.value(Name::GRPC_TIMEOUT).map(parse_timeout).transpose() {
        Ok(timeout) => timeout,
        Err(text) => {
            return reject(400, Code::Internal, format!("malformed grpc-timeout: {text}"));
        }
    };
    let head = Head::new(fields, timeout);
    if head.method() != "POST" {
        let method = head.method();
        let text = format!("Received a HEADERS frame with :method {method:?} which should be POST");
        return reject(405, Code::Internal, text);
    }
    if timeout == Some(Duration::ZERO) {
        return Err(Rejection { http: 200, status: Status::deadline_exceeded() });
    }
    let path = head.path();
    if !path.strip_prefix('/').is_some_and(|path| path.contains('/')) {
        let text = format!("malformed method name: {path:?}");
        return reject(200, Code::Unimplemented, text);
    }
    let encoding = fields.value(Name::GRPC_ENCODING).unwrap_or_default();
    // Reject all encodings except `gzip` and `identity`. `is_announced` returns the status for that as its error.
    if let Err(status) = gzip::is_announced(encoding) {
        return Err(Rejection { http: 200, status });
    }
    Ok(timeout)
}

/// Parses a `grpc-timeout`: up to eight digits and a unit.
fn parse_timeout(value: &[u8]) -> Result<Duration, String> {
    let text = String::from_utf8_lossy(value);
    if value.len() < 2 {
        return Err(format!("transport: timeout string is too short: {text:?}"));
    }
    if value.len() > 9 {
        return Err(format!("transport: timeout string is too long: {text:?}"));
    }
    let (digits, unit) = value.split_at(value.len() - 1);
    let Some(unit) = timeout_unit(unit[0]) else {
        return Err(format!("transport: timeout unit is not recognized: {text:?}"));
    };
    let mut count = 0;
    for digit in digits {
        if !digit.is_ascii_digit() {
            let digits = String::from_utf8_lossy(digits);
            return Err(format!("strconv.ParseUint: parsing {digits:?}: invalid syntax"));
        }
        count = count * 10 + u32::from(digit - b'0');
    }
    // As in grpc-go, the result is limited to the longest duration that Go can represent, 292 years.
    Ok(unit.saturating_mul(count).min(Duration::from_nanos(i64::MAX as u64)))
}

/// Returns the duration for the letter at the end of a `grpc-timeout`, such as a second for `S`. Returns `None` for an
/// unknown letter.
#[must_use]
pub fn timeout_unit(unit: u8) -> Option<Duration> {
    Some(match unit {
        b'H' => Duration::from_secs(3600),
        b'M' => Duration::from_secs(60),
        b'S' => Duration::from_secs(1),
        b'm' => Duration::from_millis(1),
        b'u' => Duration::from_micros(1),
        b'n' => Duration::from_nanos(1),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::hpack::decode::Decoder;
    use crate::hpack::encode;

    fn fields(pairs: &[(&str, &str)]) -> Fields {
        let mut block = Vec::new();
        for (name, value) in pairs {
            encode::field(&mut block, name.as_bytes(), value.as_bytes());
        }
        let mut fields = Fields::new(1 << 16);
        Decoder::new(&[]).decode(&block, &mut fields).unwrap();
        fields
    }

    const CALL: [(&str, &str); 4] =
        [(":method", "POST"), (":scheme", "http"), (":path", "/a.B/C"), (":authority", "x:1")];

    fn call_with(more: &[(&str, &str)]) -> Fields {
        fields(&[&CALL[..], more].concat())
    }

    #[test]
    fn requests_need_their_pseudo_header_fields() {
        assert_eq!(malformed_request(&call_with(&[("te", "trailers")])), None);
        // The fourth field of `CALL`, `:authority`, is optional.
        for missing in 0..3 {
            let mut pairs = CALL.to_vec();
            pairs.remove(missing);
            assert!(malformed_request(&fields(&pairs)).is_some());
        }
        assert!(malformed_request(&call_with(&[("te", "gzip")])).is_some());
    }

    #[test]
    fn timeouts_are_parsed() {
        for (text, expected) in [
            ("5S", Duration::from_secs(5)),
            ("99999999H", Duration::from_nanos(i64::MAX as u64)),
            ("4999867u", Duration::from_micros(4_999_867)),
            ("1m", Duration::from_millis(1)),
            ("2M", Duration::from_secs(120)),
            ("7n", Duration::from_nanos(7)),
        ] {
            assert_eq!(parse_timeout(text.as_bytes()), Ok(expected), "{text}");
        }
        for text in ["", "S", "5", "123456789S", "5x", "-1S", "1.5S"] {
            assert!(parse_timeout(text.as_bytes()).is_err(), "{text}");
        }
    }

    #[test]
    fn invalid_timeouts_have_the_errors_of_grpc_go() {
        for (text, expected) in [
            ("n", "transport: timeout string is too short: \"n\""),
            ("123456789S", "transport: timeout string is too long: \"123456789S\""),
            ("1s", "transport: timeout unit is not recognized: \"1s\""),
            ("-1S", "strconv.ParseUint: parsing \"-1\": invalid syntax"),
        ] {
            assert_eq!(parse_timeout(text.as_bytes()), Err(expected.to_owned()), "{text}");
        }
        assert_eq!(parse_timeout(b"00000000n"), Ok(Duration::ZERO));
        assert!(parse_timeout(b"99999999H").is_ok_and(|longest| longest > Duration::ZERO));
    }

    #[test]
    fn invalid_calls_are_rejected() {
        let rejected = |more: &[(&str, &str)]| match check_grpc(&call_with(more)) {
            Ok(_) => None,
            Err(rejection) => Some((rejection.http, rejection.status.code)),
        };
        assert_eq!(rejected(&[("content-type", "application/grpc")]), None);
        assert_eq!(rejected(&[("grpc-timeout", "x")]), Some((400, Code::Internal)));
        assert_eq!(rejected(&[("host", "a")]), None);
        assert_eq!(rejected(&[("host", "a"), ("host", "b")]), Some((400, Code::Internal)));
        assert_eq!(rejected(&[("grpc-timeout", "0S")]), Some((200, Code::DeadlineExceeded)));
        assert_eq!(rejected(&[("grpc-encoding", "snappy")]), Some((200, Code::Unimplemented)));
        assert_eq!(rejected(&[("grpc-encoding", "gzip")]), None);
        assert_eq!(rejected(&[("grpc-encoding", "identity")]), None);
        let mut get = CALL.to_vec();
        get[0].1 = "GET";
        let rejection = check_grpc(&fields(&get)).unwrap_err();
        assert_eq!(rejection.http, 405);
        let text = "Received a HEADERS frame with :method \"GET\" which should be POST";
        assert_eq!(rejection.status.message, text);
    }

    #[test]
    fn fields_are_found_by_their_names() {
        let fields = call_with(&[("a", "1"), ("b", "2"), ("a", "3"), ("host", "y:2")]);
        let head = Head::new(&fields, None);
        assert_eq!((head.get("a"), head.get("b")), (Some(&b"1"[..]), Some(&b"2"[..])));
        assert_eq!((head.get("c"), head.get(":path")), (None, None));
        assert_eq!(head.iter().count(), 4, "`iter` skips pseudo-header fields");
        assert_eq!(head.authority(), "x:1");
        let fields = self::fields(&[&CALL[..3], &[("host", "y:2")]].concat());
        assert_eq!(Head::new(&fields, None).authority(), "y:2");
    }

    #[test]
    fn a_handler_can_read_the_fields_of_a_call() {
        let fields = call_with(&[("user-agent", "etcdctl"), ("content-type", "application/grpc")]);
        let head = Head::new(&fields, Some(Duration::from_secs(5)));
        assert_eq!((head.method(), head.scheme(), head.path()), ("POST", "http", "/a.B/C"));
        assert_eq!((head.user_agent(), head.content_type()), ("etcdctl", "application/grpc"));
        assert_eq!(head.timeout(), Some(Duration::from_secs(5)));
    }

    #[test]
    fn only_grpc_content_types_have_a_grpc_subtype() {
        let subtype = |media_type: &str| {
            let fields = call_with(&[("content-type", media_type)]);
            Head::new(&fields, None).grpc_subtype().map(str::to_owned)
        };
        assert_eq!(subtype("application/grpc").as_deref(), Some(""));
        assert_eq!(subtype("application/grpc+proto").as_deref(), Some("+proto"));
        assert_eq!(subtype("application/grpc-web"), None);
        assert_eq!(subtype("application/json"), None);
    }
}
