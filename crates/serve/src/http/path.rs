//! Paths and queries, with the rules of Go's `http.ServeMux` and `net/url`.

use crate::body::Response;
use crate::responses::respond;
use http::{HeaderValue, Method, StatusCode, header};

/// Returns the path without empty segments, and with `.` and `..` resolved. A trailing slash is kept. If the result
/// differs from the path of a request, the caller redirects the request to the result.
pub(super) fn clean(path: &str) -> String {
    let mut segments_kept: Vec<&str> = Vec::new();
    for segment in path.split('/') {
        match segment {
            "" | "." => {}
            ".." => drop(segments_kept.pop()),
            segment => segments_kept.push(segment),
        }
    }
    let slash = if path.ends_with('/') && !segments_kept.is_empty() { "/" } else { "" };
    format!("/{}{slash}", segments_kept.join("/"))
}

/// Returns the segments of a clean path. Each is unescaped separately, so `%2f` does not start a new segment. A segment
/// with a malformed escape sequence becomes empty.
pub(super) fn segments(path: &str) -> Vec<String> {
    let path = path.strip_prefix('/').unwrap_or(path);
    path.split('/').map(|segment| unescape(segment, false).unwrap_or_default()).collect()
}

/// Returns a redirect to `path`, the result of [`clean`]. Compat: as in Go, only the response to a GET has a body.
pub(super) fn redirect(method: &Method, path: &str, query: Option<&str>) -> Response {
    let mut location = escape_path(path);
    if let Some(query) = query.filter(|query| !query.is_empty()) {
        location = format!("{location}?{query}");
    }
    let body = match *method {
        Method::GET => {
            let escaped = location.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
            let escaped = escaped.replace('"', "&#34;").replace('\'', "&#39;");
            format!("<a href=\"{escaped}\">Temporary Redirect</a>.\n\n")
        }
        _ => String::new(),
    };
    let mut response = respond(StatusCode::TEMPORARY_REDIRECT, "text/html; charset=utf-8", body);
    if !matches!(*method, Method::GET | Method::HEAD) {
        response.headers_mut().remove(header::CONTENT_TYPE);
    }
    // A query can contain characters outside of ASCII.
    let location: String = location
        .bytes()
        .map(|byte| if byte.is_ascii() { char::from(byte).into() } else { format!("%{byte:02x}") })
        .collect();
    let location = HeaderValue::try_from(location).expect("the other characters are escaped");
    response.headers_mut().insert(header::LOCATION, location);
    response
}

/// Escapes the path of a redirect.
///
/// Compat: Go escapes in two steps.
/// 1. It escapes the path of the request, but only if the path contains an invalid character. So `|` becomes `%7C`.
/// 2. It always escapes the result for the redirect. So this `%7C` becomes `%257C`, and `%20` becomes `%2520`.
fn escape_path(path: &str) -> String {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.~$&+,/:;=@".contains(&byte);
    let is_valid_path = path.bytes().all(|byte| is_plain(byte) || b"%!'()*[]".contains(&byte));
    // An invalid path passes through both steps. The second step escapes each `%` that the first one has added.
    let percent = if is_valid_path { "%" } else { "%25" };
    path.bytes()
        .map(|byte| match byte {
            b'%' => "%25".to_owned(),
            _ if is_plain(byte) => char::from(byte).into(),
            _ => format!("{percent}{byte:02X}"),
        })
        .collect()
}

/// Returns all values of a key in a query. As in Go, a pair with a `;` or a malformed escape sequence is ignored.
pub(super) fn values(query: &str, key: &str) -> Vec<String> {
    let pairs = query.split('&').filter(|pair| !pair.is_empty() && !pair.contains(';'));
    let values_found = pairs.filter_map(|pair| {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        let name = unescape(name, true)?;
        let value = unescape(value, true)?;
        (name == key).then_some(value)
    });
    values_found.collect()
}

/// Decodes percent-encoded text, or returns `None` if it is malformed. With `in_query`, a `+` means a space.
pub(crate) fn unescape(text: &str, in_query: bool) -> Option<String> {
    let mut bytes = Vec::with_capacity(text.len());
    let mut remaining = text.bytes();
    while let Some(byte) = remaining.next() {
        bytes.push(match byte {
            b'%' => {
                let mut digit = || char::from(remaining.next()?).to_digit(16);
                let (high, low) = (digit()?, digit()?);
                u8::try_from(high * 16 + low).ok()?
            }
            b'+' if in_query => b' ',
            byte => byte,
        });
    }
    Some(String::from_utf8_lossy(&bytes).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_cleaned_as_go_does() {
        let check = |path: &str, want: &str| assert_eq!(clean(path), want, "{path}");
        check("/", "/");
        check("", "/");
        check("//a", "/a");
        check("/a/", "/a/");
        check("/a/.", "/a");
        check("/a/..", "/");
        check("/../a", "/a");
        check("/a//b/../c/", "/a/c/");
    }

    #[test]
    fn segments_are_unescaped_one_by_one() {
        assert_eq!(segments("/%76ersion"), ["version"]);
        assert_eq!(segments("/a%2fb"), ["a/b"]);
        assert_eq!(segments("/a/"), ["a", ""]);
    }

    #[test]
    fn query_values_are_found() {
        let check = |query: &str, want: &[&str]| assert_eq!(values(query, "x"), want, "{query}");
        check("x=1&y=2&x=a%20b+c", &["1", "a b c"]);
        check("x", &[""]);
        check("x=1;y=2&x=%s", &[]);
        check("", &[]);
    }

    #[test]
    fn redirects_equal_those_of_go() {
        let location = |path: &str, query: Option<&str>| {
            let response = redirect(&Method::POST, path, query);
            let location = response.headers().get(header::LOCATION).cloned();
            location.expect("a location").to_str().expect("visible characters").to_owned()
        };
        for (path, expected) in [
            ("/a%20b", "/a%2520b"),
            ("/\u{e9}", "/%25C3%25A9"),
            ("/a|b~c{d}^`e", "/a%257Cb~c%257Bd%257D%255E%2560e"),
            ("/a'(b)*!$&+,;=:@[c]", "/a%27%28b%29%2A%21$&+,;=:@%5Bc%5D"),
        ] {
            assert_eq!(location(path, None), expected);
        }
        assert_eq!(location("/a", Some("x=\u{e9}&y='\"")), "/a?x=%c3%a9&y='\"");
        assert_eq!(location("/a", Some("")), "/a");
    }
}
