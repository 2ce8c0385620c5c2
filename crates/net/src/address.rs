//! URLs to listen on or to connect to: `http://host:port`, `https://host:port`, `unix://path`, `unixs://path`.
//!
//! Compat: the text after `unix://` is the path of a socket, relative or absolute, even if it looks like a host and a
//! port. As in etcd, `unix:/path` is the same as `unix:///path`.

use std::ffi::OsStr;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::{fmt, io};
use tokio::net::lookup_host;

/// An endpoint, and whether it uses TLS.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Address {
    /// The endpoint.
    pub endpoint: Endpoint,
    /// Whether the endpoint uses TLS.
    pub secure: bool,
}

/// An endpoint without its protocol.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Endpoint {
    /// A host and a port, as in `127.0.0.1:2379`.
    Tcp(String),
    /// A unix socket.
    Unix(PathBuf),
}

impl Endpoint {
    /// Returns true if the host is empty or `0.0.0.0`. Unlike `IpAddr::is_unspecified`, it returns false for `[::]`.
    ///
    /// A listener on such an endpoint uses all IPv4 and IPv6 addresses of the machine, or only the IPv4 addresses if
    /// the port is already in use for IPv6. So open these listeners last. Otherwise, a listener with a specific IPv6
    /// address and the same port fails with "address in use".
    #[must_use]
    pub fn is_unspecified(&self) -> bool {
        let Endpoint::Tcp(authority) = self else { return false };
        authority.starts_with(':') || authority.starts_with("0.0.0.0:")
    }
}

/// The error for a text that is not a valid URL.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{url:?}: {expected}")]
pub struct AddressError {
    /// The invalid text, with `...` in place of a user name and password.
    pub url: String,
    /// The rule that the text violates, such as "must not contain a path".
    pub expected: &'static str,
}

impl AddressError {
    /// Returns the error for a list of endpoints that has a user name, or `None` if it has none. Report it in place of
    /// the error for a single endpoint: a comma may have split a password, and that error would show a part of it.
    #[must_use]
    pub fn for_user_name_in(endpoints: &[String]) -> Option<Self> {
        let list = endpoints.join(",");
        let has_user = |one: &str| one.contains('@') && !one.trim().starts_with("unix");
        let error = || Self { url: redact_credentials(&list), expected: NO_USER_NAME };
        list.split(',').any(has_user).then(error)
    }
}

const NO_USER_NAME: &str = "must not contain a user name";

impl Address {
    /// Parses a URL. The host name is not resolved, so an unknown host only fails when connecting or listening.
    ///
    /// # Errors
    /// [`AddressError`].
    pub fn parse(url: &str) -> Result<Address, AddressError> {
        let error = |expected| AddressError { url: redact_credentials(url), expected };
        let scheme_rule = "must start with http://, https://, unix:// or unixs://";
        let (scheme, rest) = url.split_once(':').ok_or_else(|| error(scheme_rule))?;
        let (secure, unix) = match scheme {
            "http" => (false, false),
            "https" => (true, false),
            "unix" => (false, true),
            "unixs" => (true, true),
            _ => return Err(error(scheme_rule)),
        };
        let after_slashes = rest.strip_prefix("//");
        if unix {
            let path = after_slashes.unwrap_or(rest);
            if path.is_empty() {
                return Err(error("must contain the path of a socket"));
            }
            return Ok(Address { endpoint: Endpoint::Unix(path.into()), secure });
        }
        let authority = after_slashes.ok_or_else(|| error(scheme_rule))?;
        if authority.contains('@') {
            return Err(error(NO_USER_NAME));
        }
        if authority.contains(['/', '?', '#']) {
            return Err(error("must not contain a path"));
        }
        let (host, port) =
            authority.rsplit_once(':').ok_or_else(|| error("must contain a host and a port"))?;
        let bracketed = host.starts_with('[') && host.ends_with(']');
        if host.is_empty() || port.parse::<u16>().is_err() || (host.contains(':') && !bracketed) {
            return Err(error("must contain a host and a port"));
        }
        if host.bytes().any(|byte| byte <= b' ' || byte >= 0x7f) {
            return Err(error("the host must be ASCII"));
        }
        Ok(Address { endpoint: Endpoint::Tcp(authority.to_owned()), secure })
    }

    /// Parses an endpoint as etcd's clients do: a URL such as `https://host:2379` or `unix:///run/etcd.sock`, or
    /// `host:2379`. The scheme is case-insensitive, and a path after host and port is ignored. An endpoint without a
    /// scheme uses TLS if `is_secure` is true.
    ///
    /// # Errors
    /// [`AddressError`].
    pub fn parse_endpoint(endpoint: &str, is_secure: bool) -> Result<Address, AddressError> {
        let endpoint = endpoint.trim();
        if let Some((scheme, path)) = endpoint.split_once(':')
            && ["unix", "unixs"].contains(&&*scheme.to_ascii_lowercase())
        {
            return Address::parse(&format!("{}:{path}", scheme.to_ascii_lowercase()));
        }
        let (scheme, rest) = match endpoint.split_once("://") {
            Some((scheme, rest)) => (scheme.to_ascii_lowercase(), rest),
            None => ((if is_secure { "https" } else { "http" }).to_owned(), endpoint),
        };
        let authority = rest.split(['/', '?', '#']).next().unwrap_or(rest);
        match Address::parse(&format!("{scheme}://{authority}")) {
            // The authority may end within a password. Only the error for the whole text hides that password.
            Err(_) if rest.contains('@') => Address::parse(&format!("{scheme}://{rest}")),
            result => result,
        }
    }

    /// Returns the `:authority` of HTTP/2 requests to this endpoint: `host:port`, or the file name of a unix socket.
    /// `name`, `host_header` and `authority` differ only for unix sockets.
    #[must_use]
    pub fn name(&self) -> &str {
        match &self.endpoint {
            Endpoint::Tcp(authority) => authority,
            Endpoint::Unix(path) => path.file_name().and_then(OsStr::to_str).unwrap_or_default(),
        }
    }

    /// Returns the `Host` header of HTTP/1 requests to this endpoint. It is `localhost` for a unix socket, because
    /// servers would reject most paths as a host.
    #[must_use]
    pub fn host_header(&self) -> &str {
        match &self.endpoint {
            Endpoint::Tcp(authority) => authority,
            Endpoint::Unix(_) => "localhost",
        }
    }

    /// Returns the result of `name` without the port, and an IPv6 address without brackets and zone. The server's
    /// certificate must be valid for this host.
    #[must_use]
    pub fn host(&self) -> &str {
        host_of(self.name())
    }

    /// Returns `host:port`, or the path of a unix socket.
    #[must_use]
    pub fn authority(&self) -> &str {
        match &self.endpoint {
            Endpoint::Tcp(authority) => authority,
            // The path was created from a string, so it is valid UTF-8.
            Endpoint::Unix(path) => path.to_str().unwrap_or_default(),
        }
    }
}

/// Returns the host in `host:port`, and an IPv6 address without brackets and zone.
pub(crate) fn host_of(authority: &str) -> &str {
    let host = authority.rsplit_once(':').map_or(authority, |(host, _)| host);
    let address = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
    address.and_then(|address| address.split('%').next()).unwrap_or(host)
}

/// Parses `ip:port`. Returns `None` for a host name and for an address with a zone, which need [`resolve`].
pub(crate) fn parse_without_zone(authority: &str) -> Option<SocketAddr> {
    authority.parse().ok().filter(|_| !authority.contains('%'))
}

/// Returns the addresses of `host:port`. The zone of an IPv6 address is the name or number of an interface. It follows
/// `%25` in a URL (RFC 6874), or a bare `%`.
pub(crate) async fn resolve(authority: String) -> io::Result<Vec<SocketAddr>> {
    let zone_and_port = authority.split_once('%').and_then(|(_, rest)| rest.split_once("]:"));
    let Some((zone, port)) = zone_and_port else {
        return Ok(lookup_host(&authority).await?.collect());
    };
    let zone = zone.strip_prefix("25").filter(|zone| !zone.is_empty()).unwrap_or(zone);
    let port: u16 = port.parse().map_err(io::Error::other)?;
    Ok(lookup_host((format!("{}%{zone}", host_of(&authority)), port)).await?.collect())
}

/// Replaces the user name and the password in a URL with `...`, so that errors do not show them. In a list of
/// URLs, everything from the first user name to the last `@` is replaced, because a password can contain commas.
#[must_use]
pub fn redact_credentials(url: &str) -> String {
    let Some((before, host)) = url.rsplit_once('@') else { return url.to_owned() };
    match before.split_once("://") {
        // If a colon precedes `://`, as in `user:pass://word@host`, then `://` is a part of the password.
        Some((scheme, _)) if !scheme.contains(':') => format!("{scheme}://...@{host}"),
        _ => format!("...@{host}"),
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = match (&self.endpoint, self.secure) {
            (Endpoint::Tcp(_), false) => "http",
            (Endpoint::Tcp(_), true) => "https",
            (Endpoint::Unix(_), false) => "unix",
            (Endpoint::Unix(_), true) => "unixs",
        };
        write!(f, "{scheme}://{}", self.authority())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_of_four_schemes_are_parsed_and_invalid_ones_are_rejected() {
        let check = |url: &str, host: &str, secure| {
            let address = Address::parse(url).expect(url);
            assert_eq!((address.host(), address.secure), (host, secure), "{url}");
            assert_eq!(address.to_string(), url);
        };
        check("http://127.0.0.1:2380", "127.0.0.1", false);
        check("https://node-1.example:80", "node-1.example", true);
        check("https://[::1]:1", "::1", true);
        check("unix://localhost:20000", "localhost", false);
        check("unixs:///run/etcd.sock", "etcd.sock", true);
        let short = Address::parse("unix:/run/etcd.sock")
            .expect("Go accepts a single slash after the scheme");
        assert_eq!(short.endpoint, Endpoint::Unix("/run/etcd.sock".into()));
        assert_eq!(short.host_header(), "localhost");
        assert_eq!(Address::parse("http://a:1").expect("the URL is valid").host_header(), "a:1");
        for bad in [
            "",
            "foo",
            "127.0.0.1:1",
            "http://",
            "http://host",
            "http://:1",
            "http://h:1/path",
            "http://h:1/",
            "ftp://h:1",
            "http://h:port",
            "http://u@h:1",
            "http:h:1",
            "unix://",
            "http://::1:1",
            "http://[::1:1",
            "http://::1]:1",
            "http://h h:1",
        ] {
            Address::parse(bad).expect_err(bad);
        }
        for with_password in ["http://ann:se/cret@h:1", "ann:secret@h:1", "ftp://ann:secret@h"] {
            let error = Address::parse(with_password).expect_err(with_password).to_string();
            assert!(!error.contains("cret") && error.contains("...@h"), "{error}");
        }
    }

    #[test]
    fn errors_redact_the_credentials_in_a_url() {
        for (url, expected) in [
            ("ann:secret@h:1", "...@h:1"),
            ("ann:se://cret@h:1", "...@h:1"),
            ("ftp://ann:secret@h:1", "ftp://...@h:1"),
        ] {
            assert_eq!(Address::parse(url).expect_err(url).url, expected);
        }
    }

    #[test]
    fn a_user_name_is_found_in_a_list_whose_password_was_split() {
        let find = |list: &[&str]| {
            let list: Vec<String> = list.iter().map(|&one| one.to_owned()).collect();
            AddressError::for_user_name_in(&list).map(|error| error.url)
        };
        assert_eq!(find(&["http://ann:se", "cret@h:1"]).as_deref(), Some("http://...@h:1"));
        assert_eq!(find(&["unix://a,ann:secret@h:1"]).as_deref(), Some("unix://...@h:1"));
        assert_eq!(find(&["h:1", " unix:///run/a@b"]), None);
    }

    #[test]
    fn errors_of_endpoints_hide_passwords_with_delimiters() {
        for password in ["se/cret", "se?cret", "se#cret", "s@e/cret"] {
            for scheme in ["http://", ""] {
                let endpoint = format!("{scheme}ann:{password}@h:1");
                let error = Address::parse_endpoint(&endpoint, false).expect_err(&endpoint);
                assert_eq!(error.to_string(), "\"http://...@h:1\": must not contain a user name");
            }
        }
        let address = Address::parse_endpoint("h:1/a@b", false).expect("the path is ignored");
        assert_eq!(address.authority(), "h:1");
    }

    #[test]
    fn only_an_empty_host_and_the_ipv4_wildcard_are_unspecified() {
        for (authority, expected) in
            [(":1", true), ("0.0.0.0:1", true), ("127.0.0.1:1", false), ("[::1]:1", false)]
        {
            let endpoint = Endpoint::Tcp(authority.to_owned());
            assert_eq!(endpoint.is_unspecified(), expected, "{authority}");
        }
        assert!(!Endpoint::Unix("0.0.0.0:1".into()).is_unspecified());
    }

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn a_zone_selects_the_interface_and_is_not_part_of_the_host() {
        for (zone, index) in [("25lo", 1), ("lo", 1), ("251", 1), ("1", 1), ("25", 25)] {
            let address = Address::parse(&format!("https://[fe80::1%{zone}]:2380")).expect(zone);
            assert_eq!(address.host(), "fe80::1");
            assert_eq!(parse_without_zone(address.authority()), None);
            let found = resolve(address.authority().to_owned()).await.expect(zone);
            assert_eq!(found[0].to_string(), format!("[fe80::1%{index}]:2380"));
        }
        assert_eq!(parse_without_zone("[::1]:2379"), "[::1]:2379".parse().ok());
    }
}
