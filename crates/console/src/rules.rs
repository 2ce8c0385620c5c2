//! The rules for requests to the console's port. They protect a user of the console from other web sites: a page of any
//! site can make the browser send requests to any address that the user can reach.

use crate::files::plain;
use bytes::Bytes;
use http::request::Parts;
use http::{HeaderMap, HeaderName, Method, Response, StatusCode, header};
use std::collections::BTreeSet;
use std::net::IpAddr;

/// The header field that the console's script adds to each API call. A page of another site cannot add it: the
/// browser would first send a CORS preflight request (`OPTIONS`), which the console rejects.
const CONSOLE_FIELD: HeaderName = HeaderName::from_static("x-quorate-console");

/// The rules for the requests of a port.
#[derive(Debug, Clone, Default)]
pub struct Rules {
    /// The host names by which browsers may open the console, in lower case, besides `localhost` and IP addresses.
    pub hosts: BTreeSet<String>,
    /// Whether the port uses TLS.
    pub secure: bool,
}

/// The reason why a request is rejected.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Rejection {
    /// The host name of the request is not permitted.
    Host(String),
    /// The request was not sent by the console's script.
    OtherSite,
    /// The method of an API call is not `POST`.
    Method,
    /// Authentication is disabled, `--console-allow-without-auth` is not set, and the port is reachable from other
    /// machines, or without the certificate that the client port requires.
    NoAuthentication,
}

impl Rules {
    /// Checks the host name of any request.
    ///
    /// A malicious web site can let its own name resolve to the address of this server ("DNS rebinding"). Its pages
    /// then have the same origin as the console. That attack needs a host name, so IP addresses are always accepted.
    ///
    /// # Errors
    /// [`Rejection::Host`].
    pub fn check_host(&self, request: &Parts) -> Result<(), Rejection> {
        let authority = authority(request);
        let name = host_name(&authority);
        let is_address = name.parse::<IpAddr>().is_ok();
        if is_address || name == "localhost" || self.hosts.contains(name) {
            return Ok(());
        }
        Err(Rejection::Host(name.to_owned()))
    }

    /// Checks that an API call was sent by the console's own script, and uses `POST`.
    ///
    /// # Errors
    /// [`Rejection`].
    pub fn check_call(&self, request: &Parts) -> Result<(), Rejection> {
        let field = |name: HeaderName| single_value(&request.headers, &name);
        let is_allowed_origin = field(header::ORIGIN).is_some_and(|origin| {
            let (scheme, host) = origin.split_once("://").unwrap_or_default();
            // A proxy in front of this port can add TLS, but not remove it.
            let is_allowed_scheme = scheme == "https" || (scheme == "http" && !self.secure);
            // A proxy can replace `Host` with the address of this port, as nginx does by default.
            let host = host.to_ascii_lowercase();
            is_allowed_scheme
                && (host == authority(request) || self.hosts.contains(host_name(&host)))
        });
        // This field can be missing: older browsers do not send it, and newer ones only over HTTPS or to localhost.
        let fetch_site = field(HeaderName::from_static("sec-fetch-site"));
        let is_allowed_fetch_site = fetch_site.is_none_or(|site| site == "same-origin");
        if !is_allowed_origin
            || !is_allowed_fetch_site
            || !request.headers.contains_key(CONSOLE_FIELD)
        {
            return Err(Rejection::OtherSite);
        }
        if request.method == Method::POST { Ok(()) } else { Err(Rejection::Method) }
    }
}

impl Rejection {
    /// Returns the response to the request.
    #[must_use]
    pub fn response(&self) -> Response<Bytes> {
        match self {
            Self::Host(host) => plain(
                StatusCode::MISDIRECTED_REQUEST,
                format!(
                    "The console does not know the host name {host:?}. Open it by an IP address or as localhost, or start \
                     the server with --console-hosts={}\n",
                    go::shell_word(host)
                ),
            ),
            Self::OtherSite => plain(
                StatusCode::FORBIDDEN,
                "Only the console's own pages can send requests to this port. Programs use the client port \
                 (--listen-client-urls). Behind a proxy, add the host in the address of the page to --console-hosts.\n",
            ),
            Self::Method => plain(StatusCode::METHOD_NOT_ALLOWED, "API calls must use POST\n"),
            Self::NoAuthentication => plain(
                StatusCode::FORBIDDEN,
                "The console is closed because authentication is disabled: anybody who reaches it could change all \
                 keys. Choose one of these:\n\
                 - Enable authentication: etcdctl auth enable\n\
                 - Listen on this machine only: --listen-console-urls=http://127.0.0.1:2382, or https:// if clients need certificates\n\
                 - Start the server with --console-allow-without-auth, if everyone who can reach this port may change all keys\n",
            ),
        }
    }
}

/// Returns the host and port of a request, in lower case. They are in the URI (HTTP/2) or in the `Host` field.
fn authority(request: &Parts) -> String {
    let uri_authority = request.uri.authority().map(|authority| authority.as_str());
    let authority = uri_authority.or_else(|| single_value(&request.headers, &header::HOST));
    authority.unwrap_or_default().to_ascii_lowercase()
}

/// Removes the port, and the brackets of an IPv6 address.
fn host_name(authority: &str) -> &str {
    if let Some((address, _)) = authority.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
        return address;
    }
    authority.split_once(':').map_or(authority, |(name, _)| name)
}

/// Returns the value of a header field. Returns `None` if the field has several values, because that is ambiguous.
fn single_value<'a>(headers: &'a HeaderMap, name: &HeaderName) -> Option<&'a str> {
    let mut values = headers.get_all(name).into_iter();
    let value = values.next()?;
    values.next().is_none().then(|| value.to_str().ok())?
}

#[cfg(test)]
mod tests {
    use super::*;
    use http::Request;

    fn rules(secure: bool) -> Rules {
        Rules { hosts: ["console.example".to_owned()].into(), secure }
    }

    fn request(method: Method, fields: &[(&str, &str)]) -> Parts {
        let mut request = Request::builder().method(method).uri("/v3/kv/range");
        for (name, value) in fields {
            request = request.header(*name, *value);
        }
        request.body(()).expect("a valid request").into_parts().0
    }

    #[test]
    fn a_foreign_host_name_is_rejected() {
        for (host, is_accepted) in [
            ("localhost:2382", true),
            ("LOCALHOST", true),
            ("127.0.0.1:2382", true),
            ("[::1]:2382", true),
            ("[::1]", true),
            ("192.0.2.7:2382", true),
            ("console.example", true),
            ("Console.Example:443", true),
            ("evil.example", false),
            ("evil.example:2382", false),
            ("localhost.evil.example", false),
            ("127.0.0.1.evil.example", false),
            ("evil.console.example", false),
            ("console.example.", false),
            ("console.example@evil.example", false),
            ("[evil.example]", false),
            ("", false),
        ] {
            let head = request(Method::GET, &[("host", host)]);
            assert_eq!(rules(false).check_host(&head).is_ok(), is_accepted, "{host}");
        }
        let none = request(Method::GET, &[]);
        assert_eq!(rules(false).check_host(&none), Err(Rejection::Host(String::new())));
        let two = request(Method::GET, &[("host", "localhost"), ("host", "evil.example")]);
        assert!(rules(false).check_host(&two).is_err());
    }

    #[test]
    fn only_the_script_of_the_console_can_send_calls() {
        let console = ("x-quorate-console", "1");
        let same = ("origin", "http://localhost:2382");
        let same_fetch = ("sec-fetch-site", "same-origin");
        for (case, fields, is_accepted) in [
            ("the console", &[console, same, same_fetch][..], true),
            ("an older browser", &[console, same], true),
            ("a listed proxy", &[console, ("origin", "https://Console.example:8443")], true),
            ("a name below it", &[console, ("origin", "https://a.console.example")], false),
            ("a form on another site", &[("origin", "http://evil.example")], false),
            ("a form of the same site", &[same, same_fetch], false),
            ("a script of another site", &[console, ("origin", "http://evil.example")], false),
            ("another port", &[console, ("origin", "http://localhost:80")], false),
            ("a page in a sandbox", &[console, ("origin", "null")], false),
            ("a sibling domain", &[console, same, ("sec-fetch-site", "same-site")], false),
            ("a link", &[console, same, ("sec-fetch-site", "none")], false),
            ("a request without an origin", &[console], false),
            ("two origins", &[console, same, ("origin", "http://evil.example")], false),
            ("a cookie without the header", &[("cookie", "token=a.1"), same], false),
        ] {
            let fields = [&[("host", "localhost:2382")], fields].concat();
            let result = rules(false).check_call(&request(Method::POST, &fields));
            assert_eq!(result.is_ok(), is_accepted, "{case}");
        }
    }

    #[test]
    fn a_plain_port_accepts_an_https_origin_but_a_tls_port_rejects_an_http_origin() {
        for (secure, scheme, is_accepted) in [
            (false, "http", true),
            (false, "https", true),
            (true, "https", true),
            (true, "http", false),
        ] {
            let origin = format!("{scheme}://console.example");
            let fields =
                [("host", "console.example"), ("origin", &*origin), ("x-quorate-console", "1")];
            let result = rules(secure).check_call(&request(Method::POST, &fields));
            assert_eq!(result.is_ok(), is_accepted, "{secure} {scheme}");
        }
    }

    #[test]
    fn calls_with_other_methods_than_post_are_rejected() {
        let fields =
            [("host", "localhost"), ("origin", "http://localhost"), ("x-quorate-console", "1")];
        for method in [Method::GET, Method::PUT, Method::OPTIONS] {
            let head = request(method, &fields);
            assert_eq!(rules(false).check_call(&head), Err(Rejection::Method));
        }
    }

    #[test]
    fn each_rejection_names_a_remedy() {
        for (rejection, status, remedy) in [
            (Rejection::Host("a.example".to_owned()), 421, "--console-hosts=a.example"),
            (Rejection::OtherSite, 403, "--listen-client-urls"),
            (Rejection::Method, 405, "POST"),
            (Rejection::NoAuthentication, 403, "--console-allow-without-auth"),
        ] {
            let response = rejection.response();
            let text = String::from_utf8_lossy(response.body()).into_owned();
            assert_eq!(response.status(), status);
            assert!(text.contains(remedy), "{text}");
        }
    }
}
