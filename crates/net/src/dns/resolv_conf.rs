//! Parses the part of `/etc/resolv.conf` that Quorate's own DNS lookups need (`resolv.conf(5)`).
//!
//! Source: Go's `net/dnsconfig_unix.go`, whose rules etcd's lookups follow.

use crate::text::decode_text_lossy;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

const PATH: &str = "/etc/resolv.conf";

const DNS_PORT: u16 = 53;

/// Maximum number of name servers. Further `nameserver` lines are ignored.
const SERVERS_MAX: usize = 3;

/// Maximum length of a name, without the final dot (RFC 1035, 2.3.4).
const NAME_MAX: usize = 253;

/// The DNS settings of this machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ResolvConf {
    /// The name servers, in order of preference.
    pub servers: Vec<SocketAddr>,
    /// Time limit for a reply from a name server.
    pub timeout: Duration,
    /// Maximum number of queries to each name server.
    pub attempts: u32,
    /// Search domains, which are appended to a name.
    search: Vec<String>,
    /// A name with fewer dots than this is looked up in the search domains before it is looked up unchanged.
    ndots: usize,
}

impl ResolvConf {
    /// Reads this machine's file. A file that is missing or unreadable is the same as an empty one.
    pub(crate) fn read() -> ResolvConf {
        let text = std::fs::read(PATH).unwrap_or_default();
    let text = decode_text_lossy(&text);
        let host_name = nix::unistd::gethostname().unwrap_or_default();
        ResolvConf::parse(&text, &host_name.to_string_lossy())
    }

    /// Parses the content of the file. If it has no search domains, the part of `host_name` after the first dot is
    /// the search domain.
    pub(super) fn parse(text: &str, host_name: &str) -> ResolvConf {
        let mut conf = ResolvConf {
            servers: Vec::new(),
            timeout: Duration::from_secs(5),
            attempts: 2,
            search: Vec::new(),
            ndots: 1,
        };
        for line in text.lines().filter(|line| !line.starts_with(['#', ';'])) {
            let mut words = line.split_whitespace();
            match words.next() {
                Some("nameserver") if conf.servers.len() < SERVERS_MAX => {
                    let address = words.next().and_then(|word| word.parse::<IpAddr>().ok());
                    conf.servers.extend(address.map(|ip| SocketAddr::new(ip, DNS_PORT)));
                }
                Some("domain") => conf.search = parse_domains(words.take(1)),
                Some("search") => conf.search = parse_domains(words),
                Some("options") => words.for_each(|word| conf.set_option(word)),
                _ => {}
            }
        }
        if conf.servers.is_empty() {
            conf.servers.push(SocketAddr::new(Ipv4Addr::LOCALHOST.into(), DNS_PORT));
        }
        if conf.search.is_empty() {
            conf.search =
                parse_domains(host_name.split_once('.').map(|(_, domain)| domain).into_iter());
        }
        conf
    }

    /// Applies one word of an `options` line, such as `ndots:5`. Ignores unknown and invalid options. Values are
    /// clamped as in Go.
    fn set_option(&mut self, word: &str) {
        let Some((name, Ok(number))) =
            word.split_once(':').map(|(name, number)| (name, number.parse::<u32>()))
        else {
            return;
        };
        match name {
            "ndots" => self.ndots = number.min(15) as usize,
            "timeout" => self.timeout = Duration::from_secs(number.max(1).into()),
            "attempts" => self.attempts = number.max(1),
            _ => {}
        }
    }

    /// Returns the full names that `name` can stand for, in the order in which they are looked up. A name
    /// with a final dot is already complete. For other names, results longer than `NAME_MAX` are omitted.
    pub(super) fn full_names(&self, name: &str) -> Vec<String> {
        if let Some(full) = name.strip_suffix('.') {
            return vec![full.to_owned()];
        }
        let mut names: Vec<String> =
            self.search.iter().map(|domain| format!("{name}.{domain}")).collect();
        let has_enough_dots = name.matches('.').count() >= self.ndots;
        names.insert(if has_enough_dots { 0 } else { names.len() }, name.to_owned());
        names.retain(|name| name.len() <= NAME_MAX);
        names
    }
}

fn parse_domains<'a>(words: impl Iterator<Item = &'a str>) -> Vec<String> {
    let domains = words.map(|word| word.trim_end_matches('.'));
    domains.filter(|domain| !domain.is_empty()).map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_servers_and_options_are_parsed_and_default_to_localhost() {
        let text = "search a.test\nnameserver 10.0.0.1\nnameserver fe80::1%eth0\n\
                    ;nameserver 10.0.0.2\nnameserver ::1\nsortlist 10.0.0.0\n\
                    options timeout:0 attempts:3 rotate other:9\n";
        let conf = ResolvConf::parse(text, "host");
        let servers: Vec<_> = conf.servers.iter().map(SocketAddr::to_string).collect();
        // An address with a zone (`%eth0`) is skipped, and `timeout:0` is raised to one second.
        assert_eq!(servers, ["10.0.0.1:53", "[::1]:53"]);
        assert_eq!((conf.timeout, conf.attempts), (Duration::from_secs(1), 3));
        let servers = ResolvConf::parse("", "host").servers;
        assert_eq!(servers, ["127.0.0.1:53".parse().expect("the address is valid")]);
    }

    #[test]
    fn the_first_three_name_servers_are_used() {
        let text: String = (1..=5).map(|number| format!("nameserver 10.0.0.{number}\n")).collect();
        let servers = ResolvConf::parse(&text, "host").servers;
        assert_eq!(servers, [1, 2, 3].map(|number| SocketAddr::from(([10, 0, 0, number], 53))));
    }

    #[test]
    fn relative_names_are_expanded_with_the_search_domains() {
        let check = |text: &str, name: &str, want: &[&str]| {
            let names = ResolvConf::parse(text, "host.own.test").full_names(name);
            assert_eq!(names, want, "{name} with {text:?}");
        };
        let pod = "search ns.svc.test svc.test.\noptions ndots:5\n";
        check(
            pod,
            "_s._tcp.etcd",
            &["_s._tcp.etcd.ns.svc.test", "_s._tcp.etcd.svc.test", "_s._tcp.etcd"],
        );
        check(pod, "_s._tcp.etcd.", &["_s._tcp.etcd"]);
        check("search a.test", "b.test", &["b.test", "b.test.a.test"]);
        check("search a.test\ndomain b.test c.test", "x", &["x.b.test", "x"]);
        check("search .", "x", &["x.own.test", "x"]);
        // With the search domain appended, the name would be longer than `NAME_MAX`.
        check("", &"x".repeat(250), &[&"x".repeat(250)]);
    }
}
