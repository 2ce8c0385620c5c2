//! Carries the greetings of [`Raft::greeting`], and decides whether a response is proof of a removal.

use crate::local::{Local, SERVER_FROM};
use crate::peer_state::PeerState;
use crate::raft::Raft;
use hyper::header::{HeaderName, HeaderValue};
use hyper::{HeaderMap, StatusCode};
use identity::parse_id;

const GREETING: HeaderName = HeaderName::from_static("x-quorate-greeting");

/// Adds the greeting for the member `to`.
pub(crate) fn add(raft: &dyn Raft, to: u64, headers: &mut HeaderMap) {
    if let Some(Ok(greeting)) = raft.greeting(to).map(HeaderValue::try_from) {
        headers.insert(GREETING, greeting);
    }
}

/// Returns the greeting in a request or response.
pub(crate) fn of(headers: &HeaderMap) -> Option<&[u8]> {
    headers.get(GREETING).map(HeaderValue::as_bytes)
}

impl Local {
    /// Returns the sender of a request, if it has the id of this cluster.
    pub(crate) fn sender(&self, headers: &HeaderMap) -> Option<u64> {
        parse_id(headers.get(SERVER_FROM)?.to_str().ok()?).filter(|_| self.is_same_cluster(headers))
    }

    /// Returns true if a response proves that this member was removed. The status alone does not: a proxy responds with
    /// 403 too.
    #[must_use]
    pub fn is_removal(&self, status: StatusCode, headers: &HeaderMap, body: &str) -> bool {
        // etcd's text for a posted message is "cannot process message from removed member".
        matches!(status, StatusCode::FORBIDDEN | StatusCode::GONE)
            && self.is_same_cluster(headers)
            && body.contains("removed member")
    }
}

impl PeerState {
    /// Adds the greeting to the headers of a request to this peer.
    pub(crate) fn greet(&self, headers: &mut HeaderMap) {
        add(&*self.raft, self.id, headers);
    }

    /// Passes the greeting of a response to the local member. A response without this cluster's id comes from a proxy
    /// or another cluster, and contains no information about the peer.
    pub(crate) fn check_greeting(&self, headers: &HeaderMap) -> Result<(), String> {
        if self.local.is_same_cluster(headers) {
            self.raft.check_response(self.id, of(headers))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::local::CLUSTER_ID;

    #[test]
    fn only_a_member_of_this_cluster_can_report_a_removal() {
        let local = Local { id: 1, cluster_id: 0xc1, urls: Vec::new() };
        for (status, cluster_id, body, expected) in [
            (410, Some("c1"), "removed member\n", true),
            (403, Some("c1"), r#"{"message":"cannot process message from removed member"}"#, true),
            (403, None, "access denied", false),
            (410, None, "removed member\n", false),
            (403, Some("c1"), "access denied", false),
            (410, Some("c2"), "removed member\n", false),
            (500, Some("c1"), "removed member\n", false),
        ] {
            let headers = HeaderMap::from_iter(
                cluster_id.map(|id| (CLUSTER_ID, HeaderValue::from_static(id))),
            );
            let is_removal =
                local.is_removal(StatusCode::from_u16(status).unwrap(), &headers, body);
            assert_eq!(is_removal, expected, "{status} {cluster_id:?} {body}");
        }
    }
}
