//! Computes the ids of members and clusters from their URLs, and converts ids to text and back.
//!
//! Layer F1 of ARCHITECTURE.md. HTTP headers, URL paths and keys of the store contain ids in lower-case hexadecimal,
//! without leading zeros. Source: etcd client/pkg/types/id.go, server/etcdserver/api/membership/{member,cluster}.go.

use aws_lc_rs::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};

/// Returns a member's id: the first 8 bytes of the SHA-1 hash of its peer URLs in ascending order, the cluster token,
/// and the decimal text of `unix_seconds`, joined without separators. An initial member of a cluster has a token and no
/// time. A member that is added to a running cluster has a time and an empty token.
#[must_use]
pub fn member_id(peer_urls: &[&str], cluster_token: &str, unix_seconds: Option<u64>) -> u64 {
    let mut urls = peer_urls.to_vec();
    urls.sort_unstable();
    let seconds = unix_seconds.map(|seconds| seconds.to_string()).unwrap_or_default();
    sha1_prefix(&[&urls.concat(), cluster_token, &seconds].concat().into_bytes())
}

/// Returns a cluster's id: the first 8 bytes of the SHA-1 hash of its initial members' ids in ascending order, each as
/// 8 bytes in big-endian order. Later membership changes do not change the id.
#[must_use]
pub fn cluster_id(member_ids: &[u64]) -> u64 {
    let mut ids = member_ids.to_vec();
    ids.sort_unstable();
    sha1_prefix(&ids.into_iter().flat_map(u64::to_be_bytes).collect::<Vec<_>>())
}

/// Returns the first 8 bytes of the SHA-1 hash of `bytes`, as a big-endian number.
fn sha1_prefix(bytes: &[u8]) -> u64 {
    let hash = digest(&SHA1_FOR_LEGACY_USE_ONLY, bytes);
    hash.as_ref().iter().take(8).fold(0, |id, byte| id << 8 | u64::from(*byte))
}

/// Formats an id.
#[must_use]
pub fn format_id(id: u64) -> String {
    format!("{id:x}")
}

/// Parses an id. Like Go, accepts leading zeros and upper case.
#[must_use]
pub fn parse_id(text: &str) -> Option<u64> {
    // `from_str_radix` would also accept a sign.
    if text.starts_with('+') { None } else { u64::from_str_radix(text, 16).ok() }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The expected ids were computed by etcd.
    #[test]
    fn ids_are_those_of_etcd() {
        let first = member_id(&["http://127.0.0.1:23801"], "etcd-cluster", None);
        assert_eq!(format_id(first), "bdae9bbc11dd390d");
        assert_eq!(format_id(cluster_id(&[first])), "d1cfaf999eb97a2a");
        let second = parse_id("02943212f5e2cf73").expect("the id is valid hexadecimal");
        assert_eq!(format_id(second), "2943212f5e2cf73");
        assert_eq!(format_id(cluster_id(&[first, second])), "ad2a858118c9a1f3");
        assert_eq!(cluster_id(&[second, first]), cluster_id(&[first, second]));
    }

    /// The expected ids are the start of the SHA-1 hash of the joined texts, as in etcd.
    #[test]
    fn ids_depend_on_all_urls_and_on_the_token_or_the_time() {
        let urls = ["http://b:1", "http://a:1"];
        assert_eq!(member_id(&urls, "token", None), 0xb662_ccef_0d82_fc32);
        assert_eq!(member_id(&urls, "", Some(1_700_000_000)), 0x7b97_7714_42ac_ae57);
    }

    #[test]
    fn ids_depend_on_the_time_and_not_on_the_order_of_urls() {
        let urls = ["http://b:1", "http://a:1"];
        assert_eq!(member_id(&urls, "", None), member_id(&[urls[1], urls[0]], "", None));
        assert_ne!(member_id(&urls, "", Some(1)), member_id(&urls, "", Some(2)));
    }

    #[test]
    fn invalid_ids_are_rejected() {
        for bad in ["", "+1", "-1", "xyz", "10000000000000000"] {
            assert_eq!(parse_id(bad), None, "{bad}");
        }
    }
}
