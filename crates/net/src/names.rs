//! Checks whether a certificate is valid for a host name or an address, and whether a client connects from an address
//! that its certificate contains.
//!
//! Source: Go's `crypto/x509/verify.go: VerifyHostname`, etcd's `transport/listener_tls.go: checkCertSAN`. The error
//! texts are the same, because users search for them in logs.

use crate::certificate::Certificate;
use crate::go_errors::quoted;
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use std::io;
use std::net::IpAddr;
use std::sync::OnceLock;
use std::time::Duration;
use tokio::time::timeout;

/// Time for the lookups that check the address of a client. It is shorter than the timeout of the handshake, so that
/// the server logs the real reason for a rejection.
const LOOKUPS_TIMEOUT: Duration = Duration::from_secs(9);

/// Returns true if a certificate is valid for a host name or an IP address.
pub(crate) fn is_valid_for(certificate: &Certificate, host: &str) -> bool {
    let bare = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    match bare.parse::<IpAddr>() {
        Ok(address) => certificate.ip_addresses.contains(&address.to_canonical()),
        Err(_) => certificate.dns_names.iter().any(|pattern| matches(pattern, host)),
    }
}

/// Returns true if `pattern`, a name in a certificate, matches a host name. The first label of `pattern` can be a
/// wildcard, which stands for exactly one label.
fn matches(pattern: &str, host: &str) -> bool {
    let host = host.strip_suffix('.').unwrap_or(host);
    let is_well_formed =
        |name: &str| !name.is_empty() && name.split('.').all(|part| !part.is_empty());
    if !is_well_formed(pattern) || !is_well_formed(host) {
        return false;
    }
    match pattern.strip_prefix("*.") {
        Some(base) => host.split_once('.').is_some_and(|(_, rest)| rest.eq_ignore_ascii_case(base)),
        None => pattern.eq_ignore_ascii_case(host),
    }
}

/// Returns the addresses of a host name.
pub(crate) async fn addresses_of(name: String) -> io::Result<Vec<IpAddr>> {
    let found = tokio::net::lookup_host((name.as_str(), 0)).await?;
    Ok(found.map(|found| found.ip().to_canonical()).collect())
}

/// Checks whether a client's certificate permits `address`, the IP address from which the client connects. As in etcd,
/// one of these is sufficient:
///
/// - The certificate has neither IP addresses nor DNS names.
/// - The certificate contains the address.
/// - `lookup` resolves one of the certificate's DNS names to the address.
/// - Any of the names that `reverse_lookup` returns for the address matches one of the certificate's DNS names.
pub(crate) async fn verify_client_address<L, R>(
    certificate: &Certificate,
    address: IpAddr,
    lookup: impl Fn(String) -> L,
    reverse_lookup: impl FnOnce(IpAddr) -> R,
) -> Result<(), String>
where
    L: Future<Output = io::Result<Vec<IpAddr>>>,
    R: Future<Output = io::Result<Vec<String>>>,
{
    let address = address.to_canonical();
    let Certificate { dns_names, ip_addresses, .. } = certificate;
    if ip_addresses.is_empty() && dns_names.is_empty() {
        return Ok(());
    }
    if ip_addresses.contains(&address) {
        return Ok(());
    }
    if dns_names.is_empty() {
        let valid = ip_addresses.iter().map(IpAddr::to_string).collect::<Vec<_>>().join(", ");
        return Err(format!("x509: certificate is valid for {valid}, not {address}"));
    }
    let (lookup_error, reverse_error) = (OnceLock::new(), OnceLock::new());
    let forward_matches = async {
        let mut lookups: FuturesUnordered<L> =
            dns_names.iter().filter(|name| !name.starts_with("*.")).cloned().map(lookup).collect();
        while let Some(found) = lookups.next().await {
            match found {
                Ok(addresses) if addresses.contains(&address) => return true,
                Ok(_) => {}
                Err(error) => drop(lookup_error.set(error)),
            }
        }
        false
    };
    let reverse_matches = async {
        let is_listed =
            |found: &String| dns_names.iter().any(|name| matches_reverse_name(found, name));
        match reverse_lookup(address).await {
            Ok(names) => names.iter().any(is_listed),
            Err(error) => {
                drop(reverse_error.set(error));
                false
            }
        }
    };
    // All lookups run concurrently, and the first match is sufficient. If a name server is unreachable, one lookup can
    // take longer than the timeout of the handshake, while the other finds the name in the hosts file.
    let is_permitted = async {
        tokio::select! {
            true = forward_matches => true,
            true = reverse_matches => true,
            else => false,
        }
    };
    match timeout(LOOKUPS_TIMEOUT, is_permitted).await {
        Ok(true) => return Ok(()),
        Ok(false) => {}
        Err(_) => {
            drop(reverse_error.set(io::Error::other("the name servers did not reply in time")))
        }
    }
    let error = reverse_error.get().or(lookup_error.get());
    let error = error.map(|error| format!(" ({error})")).unwrap_or_default();
    let names = quoted(dns_names);
    Err(format!("tls: \"{address}\" does not match any of DNSNames {names}{error}"))
}

/// Returns true if `host`, the result of a reverse lookup, matches `name` from a certificate. Compat: as in etcd, a
/// wildcard can stand for several labels here, unlike in `matches`.
fn matches_reverse_name(host: &str, name: &str) -> bool {
    let host = host.strip_suffix('.').unwrap_or(host).to_ascii_lowercase();
    let name = name.to_ascii_lowercase();
    match name.strip_prefix('*') {
        Some(suffix) if suffix.starts_with('.') => host.ends_with(suffix),
        _ => host == name,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rustls::pki_types::CertificateDer;
    use rustls::pki_types::pem::PemObject as _;
    use std::future::pending;
    use testkit::certificates::Authority;

    #[test]
    fn a_wildcard_matches_only_the_leftmost_label() {
        for (pattern, host, want) in [
            ("a.example.com", "A.example.com", true),
            ("a.example.com", "a.example.com.", true),
            ("*.example.com", "a.example.com", true),
            ("*.example.com", "a.b.example.com", false),
            ("*.example.com", "example.com", false),
            ("a.*.com", "a.example.com", false),
            ("", "", false),
        ] {
            assert_eq!(matches(pattern, host), want, "{pattern} for {host}");
        }
    }

    fn certificate(names: &[&str]) -> Certificate {
        let pem = Authority::new("root").sign("member", names).cert;
        let der = CertificateDer::from_pem_slice(pem.as_bytes())
            .expect("the generated certificate parses");
        Certificate::parse(&der).expect("the generated certificate parses")
    }

    #[test]
    fn addresses_are_compared_in_any_notation() {
        let certificate = certificate(&["10.0.0.1", "2001:db8::1", "a.test"]);
        for (host, want) in [
            ("10.0.0.1", true),
            ("[::ffff:10.0.0.1]", true),
            ("[2001:db8:0::1]", true),
            ("2001:db8::2", false),
            ("a.test", true),
            ("[a.test]", false),
        ] {
            assert_eq!(is_valid_for(&certificate, host), want, "{host}");
        }
    }

    #[tokio::test]
    async fn a_name_mismatch_error_includes_the_dns_lookup_error() {
        let certificate = certificate(&["a.test", "b.test"]);
        let lookup = |name: String| async move {
            match &*name {
                "a.test" => addresses_of("127.0.0.2".to_owned()).await,
                _ => Err(io::Error::other("no name server")),
            }
        };
        // The forward lookup fails for `b.test`. If the reverse lookup fails too, its error is reported instead.
        let check = async |address: [u8; 4], reverse_error: Option<&'static str>| {
            let names = reverse_error.map_or(Ok(Vec::new()), |text| Err(io::Error::other(text)));
            verify_client_address(&certificate, address.into(), lookup, |_| {
                std::future::ready(names)
            })
            .await
        };
        assert_eq!(check([127, 0, 0, 2], Some("timed out")).await, Ok(()));
        for (reverse_error, reason) in [(None, "no name server"), (Some("timed out"), "timed out")]
        {
            let expected = format!(
                "tls: \"10.0.0.1\" does not match any of DNSNames [\"a.test\" \"b.test\"] ({reason})"
            );
            assert_eq!(check([10, 0, 0, 1], reverse_error).await, Err(expected));
        }
    }

    #[tokio::test]
    async fn an_address_is_accepted_if_any_reverse_dns_name_matches() {
        let names = ["other.test.", "A.good.test."].map(str::to_owned);
        for (name, want) in [("*.good.test", true), ("*.bad.test", false), ("*.test", true)] {
            let certificate = certificate(&[name]);
            let reverse_lookup = |_| std::future::ready(Ok(names.to_vec()));
            let lookup = |_| std::future::ready(Ok(Vec::new()));
            let address = [10, 0, 0, 1].into();
            let result = verify_client_address(&certificate, address, lookup, reverse_lookup).await;
            assert_eq!(result.is_ok(), want, "{name}: {result:?}");
        }
        for (host, name, want) in [
            ("good.test", "*.good.test", false),
            ("a.b.good.test.", "*.good.test", true),
            ("a.good.test", "A.good.test", true),
            ("a.good.test", "good.test", false),
        ] {
            assert_eq!(matches_reverse_name(host, name), want, "{host} for {name}");
        }
    }

    #[tokio::test]
    async fn a_forward_or_reverse_match_does_not_wait_for_the_other_lookup() {
        let certificate = certificate(&["member.test"]);
        let address = IpAddr::from([10, 0, 0, 1]);
        let lookup = |_| std::future::ready(Ok(vec![address]));
        let reverse_lookup = |_| std::future::ready(Ok(vec!["member.test.".to_owned()]));
        let result =
            verify_client_address(&certificate, address, |_| pending(), reverse_lookup).await;
        assert_eq!(result, Ok(()));
        let result = verify_client_address(&certificate, address, lookup, |_| pending()).await;
        assert_eq!(result, Ok(()));
    }

    #[tokio::test(start_paused = true)]
    async fn slow_lookups_of_several_names_run_concurrently() {
        let pair = Authority::new("ca").sign("peer", &["a", "b", "c", "d"]);
        let read = crate::certificate::read_certificates("peer.crt".as_ref(), pair.cert.as_bytes());
        let certificate = read.expect("the certificate parses").remove(0);
        let address = IpAddr::from([127, 0, 0, 1]);
        let lookup = |name: String| async move {
            tokio::time::sleep(Duration::from_secs(3)).await;
            Ok(if name == "d" { vec![address] } else { Vec::new() })
        };
        let verify = |from| verify_client_address(&certificate, from, lookup, |_| pending());
        assert_eq!(verify(address).await, Ok(()));
        let error = verify([127, 0, 0, 2].into()).await.expect_err("no name has this address");
        assert!(error.ends_with("(the name servers did not reply in time)"), "{error}");
    }
}
