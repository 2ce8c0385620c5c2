//! Looks up all names of an address. The system's function `getnameinfo` returns only one of them.
//!
//! As in Go's library, the names come from the hosts file, or from the name servers if that file has none.

use crate::dns::{Query, Record, ResolvConf, records_of};
use crate::text::decode_text_lossy;
use rustls::crypto::CryptoProvider;
use simple_dns::TYPE;
use std::io;
use std::net::IpAddr;

/// Returns the names of an address. An IPv4 address must not be mapped to IPv6. `random` generates the ids of DNS
/// queries.
pub(crate) async fn names_of(address: IpAddr, random: &CryptoProvider) -> io::Result<Vec<String>> {
    let hosts = std::fs::read("/etc/hosts").unwrap_or_default();
    let hosts = decode_text_lossy(&hosts);
    names_from(&hosts, ResolvConf::read, address, random).await
}

/// Same as [`names_of`], with the content of the hosts file, and a function that reads the DNS settings.
pub(crate) async fn names_from(
    hosts: &str,
    conf: impl FnOnce() -> ResolvConf,
    address: IpAddr,
    random: &CryptoProvider,
) -> io::Result<Vec<String>> {
    let names = names_in_hosts_file(hosts, address);
    if !names.is_empty() {
        return Ok(names);
    }
    let query = Query { name: &reverse_name(address), kind: TYPE::PTR };
    let found = records_of(conf(), query, random).await?;
    let names = found.into_iter().filter_map(|record| match record {
        Record::Name(name) => Some(name),
        Record::Service(_) => None,
    });
    Ok(names.collect())
}

/// Returns the names of an address in a hosts file.
fn names_in_hosts_file(hosts: &str, address: IpAddr) -> Vec<String> {
    let lines = hosts.lines().map(|line| line.split('#').next().unwrap_or_default());
    let named = lines.filter_map(|line| {
        let mut words = line.split_whitespace();
        let listed: IpAddr = words.next()?.parse().ok()?;
        (listed.to_canonical() == address).then_some(words)
    });
    named.flatten().map(str::to_owned).collect()
}

/// Returns the name under which DNS stores the names of an address (RFC 1035, 3.5; RFC 3596, 2.5).
fn reverse_name(address: IpAddr) -> String {
    match address {
        IpAddr::V4(address) => {
            let [a, b, c, d] = address.octets();
            format!("{d}.{c}.{b}.{a}.in-addr.arpa")
        }
        IpAddr::V6(address) => {
            let digits = format!("{:032x}", address.to_bits());
            digits.chars().rev().flat_map(|digit| [digit, '.']).collect::<String>() + "ip6.arpa"
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::Ipv4Addr;

    const ADDRESS: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 0, 7));

    #[test]
    fn all_names_of_an_address_are_found_in_a_hosts_file() {
        let hosts = "127.0.0.1 localhost\n10.0.0.7\tone.test  two.test # three.test\n\
                     #10.0.0.7 four.test\n::ffff:10.0.0.7 five.test\nnonsense\n";
        assert_eq!(names_in_hosts_file(hosts, ADDRESS), ["one.test", "two.test", "five.test"]);
    }

    #[test]
    fn reverse_names_use_in_addr_arpa_and_ip6_arpa() {
        assert_eq!(reverse_name(ADDRESS), "7.0.0.10.in-addr.arpa");
        let six = reverse_name("2001:db8::1".parse().unwrap());
        assert_eq!(six, format!("1.{}8.b.d.0.1.0.0.2.ip6.arpa", "0.".repeat(23)));
    }
}
