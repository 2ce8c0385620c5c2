//! Selects the compression of the metrics page.

use http::{HeaderMap, header};

/// Returns true if the client prefers gzip to an uncompressed response. Compat: as in Prometheus's Go library, the
/// response is uncompressed if `gzip` and `identity` have the same quality (`q=`) in `Accept-Encoding`, and the names
/// of encodings are case-sensitive.
pub(crate) fn wants_gzip(headers: &HeaderMap) -> bool {
    let values = headers.get_all(header::ACCEPT_ENCODING).iter();
    let codings: Vec<(&str, f32)> = values
        .filter_map(|value| value.to_str().ok())
        .flat_map(|value| value.split(','))
        .map(|coding| {
            let mut parts = coding.split(';').map(str::trim);
            let name = parts.next().unwrap_or_default();
            let quality = parts.find_map(|part| part.strip_prefix("q="));
            (name, quality.map_or(1.0, |quality| quality.parse().unwrap_or(0.0)))
        })
        .collect();
    let quality = |name: &str| {
        let matching = codings.iter().filter(|(coding, _)| [name, "*"].contains(coding));
        matching.map(|(_, quality)| *quality).fold(0.0, f32::max)
    };
    quality("gzip") > quality("identity")
}

#[cfg(test)]
mod tests {
    use super::*;
    use http::HeaderValue;

    #[test]
    fn gzip_is_negotiated_as_in_etcd() {
        assert!(!wants_gzip(&HeaderMap::new()));
        for (accepted, want) in [
            ("", false),
            ("gzip", true),
            ("gzip, deflate", true),
            ("deflate,gzip;q=0.9", true),
            ("gzip;q=0", false),
            ("GZIP", false),
            ("*", false),
            ("identity, gzip;q=0.5", false),
            ("gzip;q=1.0, identity;q=0.5, *;q=0", true),
            ("br", false),
        ] {
            let mut headers = HeaderMap::new();
            headers.insert(header::ACCEPT_ENCODING, HeaderValue::from_static(accepted));
            assert_eq!(wants_gzip(&headers), want, "{accepted}");
        }
    }
}
