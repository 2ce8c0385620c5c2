//! Compares the peer URLs from flags with those that the cluster has recorded for a member. Two URLs also match if one
//! has a host name, and the other has an IP address of that host.
//!
//! Source: etcd `pkg/netutil/netutil.go: URLStringsEqual`. Compat: as in etcd, the name `localhost` is not looked up,
//! so it does not match `127.0.0.1`.

use net::{Address, Endpoint};
use std::collections::BTreeMap;
use std::net::{IpAddr, ToSocketAddrs as _};

/// A comparer of lists of peer URLs. It looks up the hosts of two URLs only if both URLs have the same scheme and port.
/// It looks up each host name at most once.
pub(crate) struct PeerUrlMatcher {
    lookup: fn(&str) -> Vec<IpAddr>,
    /// The results of earlier lookups, by host name.
    addresses: BTreeMap<String, Vec<IpAddr>>,
}

impl PeerUrlMatcher {
    /// Creates a matcher that uses the system's resolver. Its calls can block.
    pub(crate) fn new() -> Self {
        Self::with_lookup(|host| {
            let addresses = (host, 0).to_socket_addrs();
            addresses.map(|all| all.map(|address| address.ip()).collect()).unwrap_or_default()
        })
    }

    /// Creates a matcher that finds the addresses of host names with `lookup`.
    pub(crate) fn with_lookup(lookup: fn(&str) -> Vec<IpAddr>) -> Self {
        Self { lookup, addresses: BTreeMap::new() }
    }

    /// Returns true if both lists have the same URLs in any order. Two hosts are the same if they share an IP address.
    pub(crate) fn is_same(&mut self, left: &[String], right: &[String]) -> bool {
        if is_same_text(left, right) {
            return true;
        }
        let parse = |urls: &[String]| {
            let urls = urls.iter().map(|url| Address::parse(url).ok());
            urls.collect::<Option<Vec<Address>>>()
        };
        let (Some(left), Some(right)) = (parse(left), parse(right)) else { return false };
        let schemes_and_ports = |urls: &[Address]| {
            let mut all: Vec<_> = urls.iter().map(scheme_and_port).collect();
            all.sort_unstable();
            all
        };
        schemes_and_ports(&left) == schemes_and_ports(&right)
            && left.iter().all(|url| right.iter().any(|other| self.is_same_address(url, other)))
            && right.iter().all(|url| left.iter().any(|other| self.is_same_address(url, other)))
    }

    fn is_same_address(&mut self, left: &Address, right: &Address) -> bool {
        if left == right {
            return true;
        }
        if scheme_and_port(left) != scheme_and_port(right) {
            return false;
        }
        let [left, right] = [left, right].map(|url| self.addresses_of(url));
        left.iter().any(|address| right.contains(address))
    }

    /// Returns the IP addresses of a URL's host. The list is empty for a unix socket, for `localhost`, and if the
    /// lookup fails.
    fn addresses_of(&mut self, url: &Address) -> Vec<IpAddr> {
        let host = url.host();
        if matches!(url.endpoint, Endpoint::Unix(_)) || host == "localhost" {
            return Vec::new();
        }
        if let Ok(address) = host.parse() {
            return vec![address];
        }
        let lookup = self.lookup;
        self.addresses.entry(host.to_owned()).or_insert_with(|| lookup(host)).clone()
    }
}

/// Returns true if both lists have exactly the same strings in any order. Does not parse URLs or look up host names.
pub(crate) fn is_same_text(left: &[String], right: &[String]) -> bool {
    let sorted = |urls: &[String]| {
        let mut urls = urls.to_vec();
        urls.sort_unstable();
        urls
    };
    sorted(left) == sorted(right)
}

/// Returns the parts of a URL that must be equal whatever its host is: whether it uses TLS, and the port. For a unix
/// socket, the name of the socket replaces the port.
fn scheme_and_port(url: &Address) -> (bool, String) {
    let port = match &url.endpoint {
        Endpoint::Tcp(authority) => authority.rsplit(':').next().unwrap_or_default().to_owned(),
        Endpoint::Unix(_) => url.authority().to_owned(),
    };
    (url.secure, port)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Compares in both directions. The host `a` has two addresses, and `b` has one. An unexpected lookup panics.
    fn is_same(left: &[&str], right: &[&str]) -> bool {
        let lookup = |host: &str| {
            let addresses: &[[u8; 4]] = match host {
                "a" => &[[10, 0, 0, 1], [10, 0, 0, 2]],
                "b" => &[[10, 0, 0, 3]],
                "unknown" | "other" => &[],
                host => panic!("{host} must not be looked up"),
            };
            addresses.iter().map(|address| IpAddr::from(*address)).collect()
        };
        let [left, right] =
            [left, right].map(|urls| urls.iter().map(|url| (*url).to_owned()).collect::<Vec<_>>());
        let matches = PeerUrlMatcher::with_lookup(lookup).is_same(&left, &right);
        assert_eq!(PeerUrlMatcher::with_lookup(lookup).is_same(&right, &left), matches);
        matches
    }

    #[test]
    fn a_host_name_is_equal_to_its_addresses() {
        assert!(is_same(&["http://a:1"], &["http://10.0.0.1:1"]));
        assert!(is_same(&["http://a:1"], &["http://10.0.0.2:1"]));
        assert!(is_same(&["http://[::1]:1"], &["http://[0:0::1]:1"]));
        assert!(is_same(&["http://a:1", "https://b:1"], &["https://10.0.0.3:1", "http://a:1"]));
        assert!(!is_same(&["http://a:1"], &["http://b:1"]));
        assert!(!is_same(&["http://a:1", "http://b:1"], &["http://10.0.0.1:1", "http://a:1"]));
        assert!(!is_same(&["http://unknown:1"], &["http://other:1"]));
    }

    #[test]
    fn host_names_are_resolved_only_if_scheme_and_port_match() {
        assert!(is_same(&["http://x:1", "http://y:2"], &["http://y:2", "http://x:1"]));
        assert!(!is_same(&["http://x:1"], &["http://y:2"]));
        assert!(!is_same(&["http://x:1"], &["https://y:1"]));
        assert!(!is_same(&["http://x:1"], &["http://x:1", "http://y:1"]));
        assert!(!is_same(&["http://localhost:1"], &["http://127.0.0.1:1"]));
        assert!(!is_same(&["unix://x:1"], &["unix://y:1"]));
    }

    #[test]
    fn an_invalid_url_is_only_equal_to_itself() {
        assert!(is_same(&["x:1"], &["x:1"]));
        assert!(!is_same(&["x:1"], &["http://x:1"]));
    }

    #[test]
    fn the_default_matcher_uses_the_system_resolver() {
        // Rust does not parse `127.1` as an IP address, so the matcher looks it up. The system's resolver reads it as
        // `127.0.0.1`, and so queries no name server.
        let [name, address] = ["http://127.1:1", "http://127.0.0.1:1"].map(|url| [url.to_owned()]);
        assert!(PeerUrlMatcher::new().is_same(&name, &address));
    }
}
