//! Peer URLs, on which members listen for each other.

use hyper::header::HeaderValue;
use net::{Address, AddressError, Endpoint};

/// A valid peer URL: `http://host:port` or `https://host:port` without a path, or `unix://path` or `unixs://path`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerUrl {
    address: Address,
}

/// The text is not a valid peer URL.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("peer URL {0}")]
pub struct UrlError(#[from] AddressError);

impl PeerUrl {
    /// Parses a URL.
    ///
    /// # Errors
    /// If the text has none of the forms that [`PeerUrl`] lists.
    pub fn parse(url: &str) -> Result<PeerUrl, UrlError> {
        Ok(PeerUrl { address: Address::parse(url)? })
    }

    /// Parses a URL for a program that uses this transport without TLS and unix sockets, such as `raftexample`.
    ///
    /// # Errors
    /// If the text is not of the form `http://host:port`.
    pub fn parse_plain(url: &str) -> Result<PeerUrl, UrlError> {
        let parsed = PeerUrl::parse(url)?;
        match parsed.address {
            Address { endpoint: Endpoint::Tcp(_), secure: false } => Ok(parsed),
            _ => {
                Err(AddressError { url: url.to_owned(), expected: "must start with http:// here" }
                    .into())
            }
        }
    }

    /// Returns the address to connect to.
    pub fn address(&self) -> &Address {
        &self.address
    }

    /// Returns host and port, as in `127.0.0.1:2380`, or the path of a unix socket.
    pub fn authority(&self) -> &str {
        self.address.authority()
    }

    /// Returns the value of the `Host` header for requests.
    pub(crate) fn host_header(&self) -> HeaderValue {
        match &self.address.endpoint {
            Endpoint::Tcp(authority) => {
                HeaderValue::from_str(authority).expect("a checked URL is visible ASCII")
            }
            Endpoint::Unix(_) => HeaderValue::from_static("localhost"),
        }
    }
}

impl std::fmt::Display for PeerUrl {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.address.fmt(f)
    }
}

/// The URLs of a peer. All requests use the current URL until it fails, and then the next one.
#[derive(Debug)]
pub(crate) struct UrlPicker {
    urls: Vec<PeerUrl>,
    /// The position of the current URL in `urls`.
    picked: usize,
}

impl UrlPicker {
    pub(crate) fn new(urls: Vec<PeerUrl>) -> UrlPicker {
        UrlPicker { urls, picked: 0 }
    }

    /// Returns the current URL, or `None` if there are none.
    pub(crate) fn pick(&self) -> Option<PeerUrl> {
        self.urls.get(self.picked).cloned()
    }

    /// Returns all URLs, starting with the current one.
    pub(crate) fn all(&self) -> Vec<PeerUrl> {
        let (before, from_current) = self.urls.split_at(self.picked);
        [from_current, before].concat()
    }

    /// Reports that a URL is unreachable. Switches to the next URL, if `failed` is still the current one. So no URL is
    /// skipped if several tasks report the same failure.
    pub(crate) fn unreachable(&mut self, failed: &PeerUrl) {
        if self.urls.get(self.picked) == Some(failed) {
            self.picked = (self.picked + 1) % self.urls.len();
        }
    }

    pub(crate) fn update(&mut self, urls: Vec<PeerUrl>) {
        *self = UrlPicker::new(urls);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn peer_urls_are_checked() {
        for good in [
            "http://127.0.0.1:2380",
            "http://[::1]:1",
            "https://node-1.example:80",
            // etcd's convention: the path of a socket can look like a host and a port.
            "unix://localhost:1",
        ] {
            assert_eq!(PeerUrl::parse(good).expect(good).to_string(), good);
        }
        PeerUrl::parse_plain("http://h:1").expect("plain");
        PeerUrl::parse_plain("https://h:1").expect_err("TLS");
        for bad in [
            "",
            "foo",
            "127.0.0.1:2380",
            "http://",
            "http://host",
            "http://:1",
            "http://h:1/path",
            "http://h:1/",
            "https://h:1/path",
            "ftp://h:1",
            "http://h:port",
            "http://u@h:1",
        ] {
            PeerUrl::parse(bad).expect_err(bad);
        }
    }

    #[test]
    fn requests_contain_the_host_of_the_url() {
        let urls = ["http://[::1]:2380", "https://node-1.example:80", "unix:///run/peer.sock"];
        let hosts = urls.map(|url| PeerUrl::parse(url).expect(url).host_header());
        assert_eq!(hosts, ["[::1]:2380", "node-1.example:80", "localhost"]);
    }

    #[test]
    fn new_urls_replace_the_current_one() {
        let url = |port| PeerUrl::parse(&format!("http://h:{port}")).expect("a URL");
        let mut picker = UrlPicker::new(vec![url(1), url(2), url(3)]);
        picker.unreachable(&url(1));
        picker.unreachable(&url(2));
        assert_eq!(picker.all(), [url(3), url(1), url(2)]);
        picker.update(vec![url(4)]);
        assert_eq!((picker.pick(), picker.all()), (Some(url(4)), vec![url(4)]));
        // A request to the previous URL fails after the update.
        picker.unreachable(&url(3));
        assert_eq!(picker.pick(), Some(url(4)));
        picker.update(Vec::new());
        assert_eq!((picker.pick(), picker.all()), (None, Vec::new()));
    }

    #[test]
    fn repeated_reports_of_a_failed_url_advance_only_once() {
        let url = |port| PeerUrl::parse(&format!("http://h:{port}")).expect("a URL");
        let mut picker = UrlPicker::new(vec![url(1), url(2)]);
        picker.unreachable(&url(1));
        picker.unreachable(&url(1)); // two tasks report the same failed URL
        assert_eq!(picker.pick(), Some(url(2)));
        assert_eq!(picker.all(), [url(2), url(1)]);
        picker.unreachable(&url(2));
        assert_eq!(picker.pick(), Some(url(1)));
    }
}
