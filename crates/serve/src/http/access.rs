//! Restricts the host names of HTTP requests, and the origins of requests from browsers.
//!
//! Source: etcd `server/embed/serve.go` (`accessController`), `server_access_control.go`.

use crate::body::Response;
use crate::responses::error;
use config::Access;
use http::request::Parts;
use http::{HeaderMap, HeaderValue, StatusCode, header};
use std::collections::BTreeSet;

/// Returns an error response if `--host-whitelist` does not allow the host name of the request, and `None` if it does.
///
/// The check prevents DNS rebinding: a malicious web page makes a browser send requests to this server, through a host
/// name that belongs to the page's owner and resolves to the server's address. The caller skips the check with TLS.
pub(super) fn reject_unknown_host(access: &Access, request: &Parts) -> Option<Response> {
    let host = unknown_host(access, request)?;
    tracing::warn!(host, "rejecting HTTP request to prevent DNS rebinding attacks");
    // Compat: this is etcd's text, so it names etcd instead of Quorate.
    let text = format!(
        "\netcd received your request, but the Host header was unrecognized.\n\n\
         To fix this, choose one of the following options:\n\
         - Enable TLS, then any HTTPS request will be allowed.\n\
         - Add the hostname you want to use to the whitelist in settings.\n\
         \x20 - e.g. etcd --host-whitelist {host:?}\n\n\
         This requirement has been added to help prevent \"DNS Rebinding\" attacks \
         (CVE-2018-5702).\n"
    );
    Some(error(StatusCode::MISDIRECTED_REQUEST, &text))
}

/// Returns the host of a request, if it is not allowed.
fn unknown_host<'a>(access: &Access, request: &'a Parts) -> Option<&'a str> {
    let host_header = request.headers.get(header::HOST).and_then(|host| host.to_str().ok());
    let uri_host = request.uri.authority().map(|authority| authority.as_str());
    let host = host_name(uri_host.or(host_header).unwrap_or_default());
    (!allows_all(&access.hosts) && !access.hosts.contains(host)).then_some(host)
}

/// Returns the value of `access-control-allow-origin` for a request: `*` if `--cors` allows all origins, and otherwise
/// the request's origin if `--cors` lists it. `None` if the request has another origin, or none.
pub(super) fn allowed_origin(access: &Access, request: &Parts) -> Option<HeaderValue> {
    if allows_all(&access.origins) {
        return Some(HeaderValue::from_static("*"));
    }
    let origin = request.headers.get(header::ORIGIN)?;
    let allowed = origin.to_str().is_ok_and(|origin| access.origins.contains(origin));
    allowed.then(|| origin.clone())
}

fn allows_all(set: &BTreeSet<String>) -> bool {
    set.is_empty() || set.contains("*")
}

pub(super) fn add_cors(headers: &mut HeaderMap, origin: HeaderValue) {
    let methods = HeaderValue::from_static("POST, GET, OPTIONS, PUT, DELETE");
    let names = HeaderValue::from_static("accept, content-type, authorization");
    headers.insert(header::ACCESS_CONTROL_ALLOW_METHODS, methods);
    headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin);
    headers.insert(header::ACCESS_CONTROL_ALLOW_HEADERS, names);
}

/// Removes the port from a host name. Returns the whole text if it is not a name with a port (Go's
/// `net.SplitHostPort`).
fn host_name(host: &str) -> &str {
    let split = match host.strip_prefix('[') {
        Some(inner) => inner.split_once("]:"),
        None => host.split_once(':').filter(|(_, port)| !port.contains(':')),
    };
    split.map_or(host, |(name, _)| name)
}

#[cfg(test)]
mod tests {
    use super::*;
    use http::Request;

    #[test]
    fn the_host_of_an_absolute_url_overrides_the_host_header() {
        let hosts = BTreeSet::from(["a.example".to_owned()]);
        let access = Access { hosts, ..Access::default() };
        for (url, host, is_rejected) in [
            ("/version", "a.example", false),
            ("/version", "b.example", true),
            ("http://a.example/version", "b.example", false),
            ("http://b.example/version", "a.example", true),
        ] {
            let request = Request::get(url).header(header::HOST, host).body(());
            let (request, ()) = request.expect("a valid request").into_parts();
            let rejection = reject_unknown_host(&access, &request);
            assert_eq!(rejection.is_some(), is_rejected, "{url}, {host}");
        }
    }

    #[test]
    fn ports_are_removed_from_host_names() {
        let check = |host: &str, want: &str| assert_eq!(host_name(host), want);
        check("a.example", "a.example");
        check("a.example:80", "a.example");
        check("[::1]:80", "::1");
        check("[::1]", "[::1]");
        check("a:b:c", "a:b:c");
        check("", "");
    }
}
