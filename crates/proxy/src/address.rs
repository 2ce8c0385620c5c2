//! Parses endpoints and listen addresses as users write them.

use cli::Exit;
use net::{Address, AddressError, Endpoint};

/// Parses an endpoint as etcd's clients do: `host:port`, the URL of a unix socket, or an HTTP URL whose path is
/// ignored. `is_secure` is true if an endpoint without a scheme uses TLS.
pub(crate) fn parse_endpoint(text: &str, is_secure: bool) -> Result<Address, Exit> {
    Address::parse_endpoint(text, is_secure).map_err(|error| invalid(&error))
}

/// Parses each endpoint of a list with `parse`.
pub(crate) fn parse_each<T>(
    endpoints: &[String],
    parse: impl Fn(&str) -> Result<T, Exit>,
) -> Result<Vec<T>, Exit> {
    let parsed: Result<_, _> = endpoints.iter().map(|text| parse(text)).collect();
    parsed
        .map_err(|error| AddressError::for_user_name_in(endpoints).as_ref().map_or(error, invalid))
}

fn invalid(error: &AddressError) -> Exit {
    Exit::error(format!("--endpoints: {error}"))
}

/// Returns a list without its empty items, which result from surplus commas.
pub(crate) fn without_empty(endpoints: &[String]) -> Vec<String> {
    endpoints.iter().filter(|endpoint| !endpoint.trim().is_empty()).cloned().collect()
}

/// Parses a URL to listen on. Without a host (`http://:9090`), the proxy listens on all addresses of the machine. The
/// path of an HTTP URL is ignored. `flag` is the name of the flag, without dashes, for error messages.
pub(crate) fn listen_url(flag: &str, url: &str) -> Result<Address, Exit> {
    let url = url.trim();
    let (scheme, rest) = url.split_once("://").unwrap_or_default();
    let scheme = scheme.to_ascii_lowercase();
    let authority = without_path(rest);
    let has_only_port = authority.strip_prefix(':').is_some_and(|port| port.parse::<u16>().is_ok());
    match &*scheme {
        "http" | "https" if has_only_port => {
            Ok(Address { endpoint: Endpoint::Tcp(authority.to_owned()), secure: scheme == "https" })
        }
        "http" | "https" => match parse(flag, &format!("{scheme}://{authority}")) {
            // The authority may end within a password. Only the error for the whole URL hides that password.
            Err(_) if rest.contains('@') => parse(flag, &format!("{scheme}://{rest}")),
            result => result,
        },
        _ => parse(flag, url),
    }
}

fn parse(flag: &str, url: &str) -> Result<Address, Exit> {
    Address::parse(url).map_err(|error| Exit::error(format!("--{flag}: {error}")))
}

fn without_path(rest: &str) -> &str {
    rest.split(['/', '?', '#']).next().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endpoints_are_normalized_to_urls_and_need_a_port() {
        let check = |text: &str, is_secure, url: &str| {
            let address = parse_endpoint(text, is_secure).ok().map(|address| address.to_string());
            assert_eq!(address.as_deref(), Some(url), "{text:?}");
        };
        check(" a:1 ", false, "http://a:1");
        check("a:1/", true, "https://a:1");
        check("HTTP://a:1/v3?x", true, "http://a:1");
        check("unix:///run/etcd.sock", false, "unix:///run/etcd.sock");
        check("unix:/run/etcd.sock", false, "unix:///run/etcd.sock");
        assert!(parse_endpoint("a", false).is_err() && parse_endpoint("http://a", false).is_err());
        let list = ["a:1", "", " "].map(str::to_owned);
        assert_eq!(without_empty(&list), ["a:1"]);
    }

    #[test]
    fn errors_hide_passwords_with_delimiters() {
        let error = |list: &str| {
            let list: Vec<String> = list.split(',').map(str::to_owned).collect();
            parse_each(&list, |text| parse_endpoint(text, false)).expect_err("a URL is invalid")
        };
        let hidden = r#""http://...@h:1": must not contain a user name"#;
        assert_eq!(error("http://ann:se,cret@h:1"), Exit::error(format!("--endpoints: {hidden}")));
        // In the path of a socket, `@` does not end a password.
        assert_eq!(error("unix:///a@b,h"), error("h"));
        let listen = listen_url("metrics-addr", "http://ann:se/cret@h:1");
        assert_eq!(listen, Err(Exit::error(format!("--metrics-addr: {hidden}"))));
    }

    #[test]
    fn listen_urls_need_a_scheme_and_may_omit_the_host() {
        let read = |url| listen_url("metrics-addr", url).ok().map(|address| address.to_string());
        assert_eq!(read("http://:9090/").as_deref(), Some("http://:9090"));
        assert_eq!(read("https://:9090").as_deref(), Some("https://:9090"));
        assert_eq!(read("HTTPS://[::1]:9090").as_deref(), Some("https://[::1]:9090"));
        assert_eq!(read("unix:///run/metrics").as_deref(), Some("unix:///run/metrics"));
        assert_eq!((read("localhost:9090"), read("http://:port")), (None, None));
    }
}
