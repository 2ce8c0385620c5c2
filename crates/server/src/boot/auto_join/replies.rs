//! Requests the state of another member for a member without data.

use crate::membership::cluster_requests::request_cluster;
use crate::membership::decisions::Reply;
use crate::peer_messages::Path;
use net::Dialer;
use peer::PeerUrl;
use peer::internal::GetError;
use std::time::Duration;

limits::limit! {
    /// Time limit for each request of a member without data to another initial member. A URL that does not reply in
    /// time is tried again in the next round.
    pub(super) const AUTO_JOIN_REPLY_TIMEOUT: Duration = Duration::from_secs(3), random_min Duration::from_millis(500);
}

/// Maximum size in bytes of a reply with the id of a cluster.
const ID_BYTES_MAX: usize = 64;

/// Tries the URLs of a member in order, and returns the first valid reply.
pub(crate) async fn request_state(dialer: &Dialer, urls: &[String]) -> Reply {
    let mut failures = Vec::new();
    for url in urls {
        match request_state_at(dialer, url).await {
            Ok(reply) => return reply,
            Err(reason) => failures.push(format!("{url}: {reason}")),
        }
    }
    Reply::Failed(failures.join("; "))
}

async fn request_state_at(dialer: &Dialer, url: &str) -> Result<Reply, String> {
    let peer = PeerUrl::parse(url).map_err(|error| go::error_text(&error))?;
    let (path, timeout) = (Path::NewCluster.to_string(), AUTO_JOIN_REPLY_TIMEOUT.get());
    match peer::internal::get(dialer, &peer, &path, timeout, ID_BYTES_MAX).await {
        Ok(reply) => {
            let id = std::str::from_utf8(&reply.body).ok().and_then(member::parse_id);
            Ok(Reply::Empty(id))
        }
        // Only a member without data serves this path, so 404 means that the member runs in a cluster.
        Err(GetError::Status(404)) => {
            request_cluster(dialer, url, timeout).await.map(Reply::Cluster)
        }
        Err(error) => Err(go::error_text(&error)),
    }
}
