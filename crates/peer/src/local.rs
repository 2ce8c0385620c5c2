//! The headers that identify this member in requests and responses, and the check whether another member is compatible.
//!
//! Source: etcd rafthttp/{http,util}.go. Compat: a member that runs etcd crashes if a version header is not a semantic
//! version, so this member sends only version constants in these headers.

use crate::url::PeerUrl;
use api::version::{MIN_CLUSTER_VERSION, VERSION};
use hyper::header::{CONTENT_TYPE, HeaderName, HeaderValue};
use hyper::{HeaderMap, Method, Request, Uri};
use identity::format_id;

pub(crate) const SERVER_FROM: HeaderName = HeaderName::from_static("x-server-from");
pub(crate) const SERVER_VERSION_HEADER: HeaderName = HeaderName::from_static("x-server-version");
const MIN_CLUSTER_VERSION_HEADER: HeaderName = HeaderName::from_static("x-min-cluster-version");
pub(crate) const CLUSTER_ID: HeaderName = HeaderName::from_static("x-etcd-cluster-id");
pub(crate) const PEER_URLS: HeaderName = HeaderName::from_static("x-peerurls");
pub(crate) const RAFT_TO: HeaderName = HeaderName::from_static("x-raft-to");
/// Quorate's own version. Only sent and evaluated by Quorate.
pub(crate) const QUORATE_VERSION: HeaderName = HeaderName::from_static("x-quorate-version");

/// Response body with status 412 if the versions are incompatible.
pub(crate) const INCOMPATIBLE_VERSION: &str = "incompatible version";
/// Response body with status 412 if the sender belongs to another cluster.
pub(crate) const CLUSTER_ID_MISMATCH: &str = "cluster ID mismatch";

/// The identity of the local member, which it sends to its peers.
#[derive(Debug, Clone)]
pub struct Local {
    /// The member's id.
    pub id: u64,
    /// The cluster's id.
    pub cluster_id: u64,
    /// The member's advertised peer URLs.
    pub urls: Vec<PeerUrl>,
}

impl Local {
    /// Returns the headers that identify this member in a request to a peer.
    ///
    /// Two kinds of requests do not use this method: probes (`probe.rs`), and requests that a member sends without a
    /// `Transport`, for example while it starts (`standalone_request.rs`).
    pub(crate) fn request_headers(&self) -> HeaderMap {
        let mut headers = HeaderMap::new();
        headers.insert(SERVER_FROM, header_value(&format_id(self.id)));
        headers.insert(SERVER_VERSION_HEADER, HeaderValue::from_static(VERSION));
        headers.insert(MIN_CLUSTER_VERSION_HEADER, HeaderValue::from_static(MIN_CLUSTER_VERSION));
        headers.insert(CLUSTER_ID, header_value(&format_id(self.cluster_id)));
        headers.insert(QUORATE_VERSION, HeaderValue::from_static(api::version::QUORATE_VERSION));
        if !self.urls.is_empty() {
            let urls: Vec<String> = self.urls.iter().map(PeerUrl::to_string).collect();
            headers.insert(PEER_URLS, header_value(&urls.join(",")));
        }
        headers
    }

    /// Returns a POST request to a peer.
    pub(crate) fn post<B>(
        &self,
        path: &'static str,
        content_type: &'static str,
        body: B,
    ) -> Request<B> {
        let mut request = Request::new(body);
        *request.method_mut() = Method::POST;
        *request.uri_mut() = Uri::from_static(path);
        *request.headers_mut() = self.request_headers();
        request.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
        request
    }

    /// Adds the headers of every response.
    pub(crate) fn response_headers(&self, headers: &mut HeaderMap) {
        headers.insert(SERVER_VERSION_HEADER, HeaderValue::from_static(VERSION));
        headers.insert(CLUSTER_ID, header_value(&format_id(self.cluster_id)));
        headers.insert(QUORATE_VERSION, HeaderValue::from_static(api::version::QUORATE_VERSION));
    }

    /// Checks the headers of a request. Returns the body for status 412 if the sender belongs to another cluster, or if
    /// the version of either member is below the minimum that the other one requires. Returns `None` otherwise.
    pub(crate) fn incompatibility(&self, headers: &HeaderMap) -> Option<&'static str> {
        let server = major_minor(headers, &SERVER_VERSION_HEADER);
        let min_cluster = major_minor(headers, &MIN_CLUSTER_VERSION_HEADER);
        let (Some(server), Some(min_cluster)) = (server, min_cluster) else {
            return Some(INCOMPATIBLE_VERSION);
        };
        if server < parse_version(MIN_CLUSTER_VERSION)? || min_cluster > parse_version(VERSION)? {
            return Some(INCOMPATIBLE_VERSION);
        }
        (!self.is_same_cluster(headers)).then_some(CLUSTER_ID_MISMATCH)
    }

    /// Returns true if the headers have the id of this member's cluster.
    pub(crate) fn is_same_cluster(&self, headers: &HeaderMap) -> bool {
        headers
            .get(CLUSTER_ID)
            .is_some_and(|id| id.as_bytes() == format_id(self.cluster_id).as_bytes())
    }
}

/// Returns the major and minor number in a version header. A missing header means 2.0.0, because older versions did not
/// send it. `None` if the value is invalid.
fn major_minor(headers: &HeaderMap, name: &HeaderName) -> Option<(u64, u64)> {
    match headers.get(name) {
        None => Some((2, 0)),
        Some(value) => parse_version(value.to_str().ok()?),
    }
}

/// Parses the major and minor number of `MAJOR.MINOR.PATCH`, with an optional suffix after `-` or `+`.
fn parse_version(text: &str) -> Option<(u64, u64)> {
    let core = text.split(['-', '+']).next()?;
    let mut parts = core.split('.').map(|part| part.parse::<u64>().ok());
    let (major, minor, _patch) = (parts.next()??, parts.next()??, parts.next()??);
    parts.next().is_none().then_some((major, minor))
}

/// Returns true if the peer that sent these response headers supports streams of raft messages in the format that this
/// crate uses. That is the case from version 3.0 on.
pub(crate) fn serves_streams(headers: &HeaderMap) -> bool {
    major_minor(headers, &SERVER_VERSION_HEADER).is_some_and(|version| version >= (3, 0))
}

/// Returns the value of a header that contains ids or URLs.
pub(crate) fn header_value(text: &str) -> HeaderValue {
    HeaderValue::from_str(text).expect("ids and checked URLs are visible ASCII")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn incompatible_versions_and_other_cluster_ids_are_rejected() {
        let local = Local { id: 1, cluster_id: 0x1000, urls: Vec::new() };
        // The arguments are the sender's version, minimum cluster version and cluster id. `None` omits the header.
        let check = |server: Option<&str>, min: Option<&str>, cluster: &str| {
            let mut headers = HeaderMap::new();
            if let Some(server) = server {
                headers.insert(SERVER_VERSION_HEADER, header_value(server));
            }
            if let Some(min) = min {
                headers.insert(MIN_CLUSTER_VERSION_HEADER, header_value(min));
            }
            headers.insert(CLUSTER_ID, header_value(cluster));
            local.incompatibility(&headers)
        };
        assert_eq!(check(Some("3.7.4"), Some("3.0.0"), "1000"), None);
        assert_eq!(check(Some("3.0.0"), Some("3.7.99"), "1000"), None);
        assert_eq!(check(Some("3.8.0-alpha.1+git"), Some("3.0.0"), "1000"), None);
        assert_eq!(check(Some("2.3.8"), Some("2.1.0"), "1000"), Some(INCOMPATIBLE_VERSION));
        assert_eq!(check(None, None, "1000"), Some(INCOMPATIBLE_VERSION));
        assert_eq!(check(Some("4.0.0"), Some("3.8.0"), "1000"), Some(INCOMPATIBLE_VERSION));
        assert_eq!(check(Some("seven"), Some("3.0.0"), "1000"), Some(INCOMPATIBLE_VERSION));
        assert_eq!(check(Some("3.7.4"), Some("3.0.0"), "2000"), Some(CLUSTER_ID_MISMATCH));
        assert_eq!(check(Some("3.7.4"), Some("3.0.0"), "01000"), Some(CLUSTER_ID_MISMATCH));
    }

    #[test]
    fn versions_have_three_numbers_and_can_have_a_suffix() {
        for text in ["3.6.0", "3.6.0+vendor", "3.6.12-rc.1", "3.6.0-rc.1+vendor.2", "3.6.0+a-b"] {
            assert_eq!(parse_version(text), Some((3, 6)), "{text}");
        }
        for text in ["", "3", "3.6", "3.6.", "3.6+vendor", "3.6.0.1", "3.6.x", "v3.6.0"] {
            assert_eq!(parse_version(text), None, "{text}");
        }
    }
}
