//! Restricts the host names of HTTP requests, and the origins of requests from browsers.
//!
//! A page of any site can make a browser send a `POST` or open a WebSocket, without a preflight request. So a request
//! from another origin must be rejected: it is not enough to omit the CORS headers. gRPC needs no check of its own,
//! because a browser sends its content type only after a preflight request, which is checked here.
//!
//! Source: etcd `server/embed/serve.go` (`accessController`), `server_access_control.go`.

use crate::body::Response;
use crate::responses::error;
use config::Access;
use http::request::Parts;
use http::{HeaderMap, HeaderValue, StatusCode, header};
use std::collections::BTreeSet;
use std::net::IpAddr;

/// The longest origin or host in a log line. A page chooses both, and a host name has at most 253 characters.
const LOGGED_CHARACTERS_MAX: usize = 300;

/// Returns an error response if `--host-whitelist` does not allow the host name of the request, and `None` if it does.
///
/// The check prevents DNS rebinding: a malicious web page makes a browser send requests to this server, through a host
/// name that belongs to the page's owner and resolves to the server's address. The caller skips the check with TLS.
pub(super) fn reject_unknown_host(access: &Access, request: &Parts) -> Option<Response> {
    let host = unknown_host(access, request)?;
    // Manual (clients): `--host-whitelist` does not contain the host name of the request.
    // Remedy: Add the name, or use TLS.
    tracing::warn!(host, "rejecting HTTP request to prevent DNS rebinding attacks");
    // Compat: this is etcd's text, so it names etcd instead of Quorate.
    let text = format!(
        "\netcd received your request, but the Host header was unrecognized.\n\n\
         To fix this, choose one of the following options:\n\
         - Enable TLS, then any HTTPS request will be allowed.\n\
         - Add the hostname you want to use to the whitelist in settings.\n\
         \x20 - e.g. etcd --host-whitelist {}\n\n\
         This requirement has been added to help prevent \"DNS Rebinding\" attacks \
         (CVE-2018-5702).\n",
        go::double_quoted_word(host)
    );
    Some(error(StatusCode::MISDIRECTED_REQUEST, &text))
}

/// Returns the host of a request, if it is not allowed.
fn unknown_host<'a>(access: &Access, request: &'a Parts) -> Option<&'a str> {
    let host = host_name(authority(request));
    (!allows_all(&access.hosts) && !access.hosts.contains(host)).then_some(host)
}

fn allows_all(hosts: &BTreeSet<String>) -> bool {
    hosts.is_empty() || hosts.contains("*")
}

/// Returns the host and the port to which a request was sent.
fn authority(request: &Parts) -> &str {
    let host_header = request.headers.get(header::HOST).and_then(|host| host.to_str().ok());
    let uri_host = request.uri.authority().map(|authority| authority.as_str());
    uri_host.or(host_header).unwrap_or_default()
}

/// Returns an error response if the request has an `Origin` that is neither in `--cors` nor the server's own.
/// `advertised` contains the member's client URLs, and `secure` is true for TLS.
pub(super) fn reject_other_origin(
    access: &Access,
    advertised: &[String],
    request: &Parts,
    secure: bool,
) -> Option<Response> {
    let authority = authority(request);
    let origins = request.headers.get_all(header::ORIGIN).iter();
    let origin =
        origins.map(|origin| String::from_utf8_lossy(origin.as_bytes())).find(|origin| {
            let is_own = is_same_server(origin, authority, secure)
                && is_own_host(access, advertised, authority);
            !is_own && !is_listed(access, origin)
        })?;
    let text = rejection_text(&origin);
    let origin = format!("{origin:.LOGGED_CHARACTERS_MAX$}");
    let host = format!("{authority:.LOGGED_CHARACTERS_MAX$}");
    // Manual (clients): A [web page](json.md#web-pages) has sent a request, or a library has opened a WebSocket through a name
    // that the member does not know.
    // Remedy: If you trust `origin`, add it to `--cors`.
    tracing::warn!(
        origin,
        host,
        "rejected a request from a web page whose origin is not in --cors"
    );
    Some(error(StatusCode::FORBIDDEN, &text))
}

/// Returns the error for an origin. It contains a flag only if a member starts with that flag.
fn rejection_text(origin: &str) -> String {
    if origin == "null" {
        return "a page without an origin, such as a local file, may not send requests: serve it over HTTP, and add its \
                origin to --cors"
            .to_owned();
    }
    let remedy = if Access::is_origin(origin) && origin.len() <= LOGGED_CHARACTERS_MAX {
        let flag = go::shell_word(&format!("--cors={}", canonical(origin)));
        format!("to permit them, start the member with {flag}")
    } else {
        "send no Origin, or one of the form scheme://host:port, and add it to --cors".to_owned()
    };
    format!("requests with this Origin are not permitted: {remedy}")
}

/// Returns true if `--cors` permits an origin.
fn is_listed(access: &Access, origin: &str) -> bool {
    access.origins.iter().any(|listed| listed == "*" || canonical(listed) == canonical(origin))
}

/// Returns true if `origin` names the host and port of the request. Libraries for WebSockets send such an origin.
///
/// The scheme can differ from that of this port, because a proxy can add or remove TLS. Without a port in `authority`,
/// however, an origin with `http` is port 80, and a request with TLS is for port 443.
fn is_same_server(origin: &str, authority: &str, secure: bool) -> bool {
    let Some((scheme, _)) = origin.split_once("://") else { return false };
    let has_port = host_name(authority) != authority;
    (has_port || !secure || scheme != "http")
        && canonical(origin) == canonical(&format!("{scheme}://{authority}"))
}

/// Returns true if no other site can control the host in `authority`. With DNS rebinding, a page has the same origin as
/// the server, but under a name of its own site.
fn is_own_host(access: &Access, advertised: &[String], authority: &str) -> bool {
    let host = host_name(authority);
    let is_host = |name: &str| name.eq_ignore_ascii_case(host);
    let mut advertised = advertised.iter().filter_map(|url| url.split_once("://"));
    host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok()
        || is_host("localhost")
        || advertised.any(|(_, authority)| is_host(host_name(authority)))
        || access.hosts.iter().any(|name| name == "*" || is_host(name))
}

/// Returns an origin as browsers write it: in lower case, without a slash at the end, and without the default port.
fn canonical(origin: &str) -> String {
    let origin = origin.trim_end_matches('/').to_ascii_lowercase();
    // An origin without a host, such as `file://`, keeps its slashes.
    if origin.ends_with(':') {
        return origin + "//";
    }
    let without_port = match origin.split_once("://") {
        Some(("http" | "ws", _)) => origin.strip_suffix(":80"),
        Some(("https" | "wss", _)) => origin.strip_suffix(":443"),
        _ => None,
    };
    without_port.unwrap_or(&origin).to_owned()
}

/// Returns the value of `access-control-allow-origin` for a request: `*` if `--cors` allows all origins, and otherwise
/// the request's origin if `--cors` lists it. `None` if the request has another origin, or none.
pub(super) fn allowed_origin(access: &Access, request: &Parts) -> Option<HeaderValue> {
    if access.origins.contains("*") {
        return Some(HeaderValue::from_static("*"));
    }
    let origin = request.headers.get(header::ORIGIN)?;
    origin.to_str().is_ok_and(|origin| is_listed(access, origin)).then(|| origin.clone())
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
    fn an_origin_must_be_listed_or_the_servers_own() {
        let set = |item: &str| item.split_terminator(',').map(str::to_owned).collect();
        let advertised = ["https://Member.example:2379".to_owned()];
        // The columns are `--cors`, `--host-whitelist`, the URL, the `Origin` headers, and the result.
        for (cors, hosts, url, origins, is_served) in [
            ("", "", "http://any.example:1", "", true),
            ("", "", "http://127.0.0.1:1", "https://site.example", false),
            ("", "", "http://127.0.0.1:1", "null", false),
            ("", "", "http://127.0.0.1:1", "http://127.0.0.1:2", false),
            ("", "", "http://127.0.0.1:1", "http://127.0.0.1", false),
            ("", "", "http://127.0.0.1:1", "http://127.0.0.1:1 http://site.example", false),
            ("", "", "http://127.0.0.1:1", "http://127.0.0.1:1", true),
            ("", "", "http://[::1]:1", "http://[::1]:1", true),
            ("", "", "http://[::1]", "http://[::1]:80", true),
            ("", "", "http://LocalHost:1", "ws://localhost:1/", true),
            ("", "", "https://member.example:1", "http://member.example:1", true),
            ("", "", "https://member.example", "https://member.example", true),
            ("", "", "https://member.example", "http://member.example", false),
            ("", "", "http://rebound.example:1", "http://rebound.example:1", false),
            ("", "", "https://rebound.example:1", "https://rebound.example:1", false),
            ("", "", "http://127.0.0.1.example:1", "http://127.0.0.1.example:1", false),
            ("", "a.example", "http://a.example:1", "http://a.example:1", true),
            ("", "*", "http://a.example:1", "http://a.example:1", true),
            ("", "*", "http://a.example:1", "http://site.example", false),
            ("*", "", "http://a.example:1", "null", true),
            ("https://App.example/", "", "http://a:1", "https://app.example", true),
            ("https://app.example:443", "", "http://a:1", "https://app.example", true),
            ("https://app.example", "", "http://a:1", "https://app.example:8443", false),
            ("https://app.example", "", "http://a:1", "http://app.example", false),
        ] {
            let access = Access { hosts: set(hosts), origins: set(cors) };
            let request = origins
                .split_whitespace()
                .fold(Request::post(url), |request, origin| request.header("origin", origin));
            let (request, ()) = request.body(()).expect("a valid request").into_parts();
            let rejection =
                reject_other_origin(&access, &advertised, &request, url.starts_with("https"));
            assert_eq!(rejection.is_none(), is_served, "{cors:?} {hosts:?} {url} {origins}");
        }
    }

    #[test]
    fn only_a_valid_flag_is_suggested() {
        for origin in ["file://", "tauri://localhost:1420", "http://[::1]:81", "app://."] {
            assert!(rejection_text(origin).contains(&format!("--cors={origin}")), "{origin}");
        }
        for origin in ["null", "file:", "app://", "http://a,*", "http://a/b", "a.example"] {
            assert!(!rejection_text(origin).contains("--cors="), "{origin}");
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
