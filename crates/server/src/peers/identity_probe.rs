//! Finds out whether a URL leads to a certain member of this cluster.

use crate::backup::image::Format;
use crate::peer_messages::Path;
use crate::peer_messages::join_all_small::join_all_small;
use crate::server::Server;
use crate::shared::Shared;
use net::Dialer;
use peer::PeerUrl;
use std::time::Duration;

/// Time for a probe in addition to an election timeout, which covers the latency of the network.
const TIMEOUT_MARGIN: Duration = Duration::from_secs(1);

/// The maximum length of a hexadecimal member id.
const ID_DIGITS: usize = 16;

/// Returns the best form of a snapshot that the member `id` confirms to accept. The reply must not be kept: the member
/// can return to etcd, which would take a stream for a database.
pub(crate) async fn snapshot_format(shared: &Shared, dialer: &Dialer, id: u64) -> Format {
    let cluster = shared.cluster();
    let urls = cluster.member(id).map_or(&[][..], |member| &member.peer_urls);
    for (path, format) in
        [(Path::AcceptsLz4, Format::CompressedStream), (Path::AcceptsStream, Format::StoreStream)]
    {
        if !urls_replying(shared, dialer, &path, id, urls).await.is_empty() {
            return format;
        }
    }
    Format::Database
}

/// Returns those of `urls` at which the reply to `path` has the member id `id` and this cluster's id.
async fn urls_replying(
    shared: &Shared,
    dialer: &Dialer,
    path: &Path,
    id: u64,
    urls: &[String],
) -> Vec<PeerUrl> {
    let timeout = shared.config.election_timeout() + TIMEOUT_MARGIN;
    let probes = urls.iter().map(|url| async move {
        let (url, path) = (PeerUrl::parse(url).ok()?, path.to_string());
        let reply = peer::internal::get(dialer, &url, &path, timeout, ID_DIGITS).await.ok()?;
        let is_same_cluster = reply.cluster_id == Some(shared.cluster_id);
        (is_same_cluster && reply.body == member::format_id(id)).then_some(url)
    });
    join_all_small(probes).await.into_iter().flatten().collect()
}

impl Server {
    /// Returns those of `urls` at which the member `id` replies with its id and this cluster's id. Members of etcd do
    /// not support the request.
    pub(crate) async fn urls_leading_to(&self, id: u64, urls: &[String]) -> Vec<PeerUrl> {
        urls_replying(&self.shared, self.transport.dialer(), &Path::MemberId, id, urls).await
    }

    /// Returns true if one of the URLs in the member list leads from this member to the member `id`.
    pub(crate) async fn reaches_at_stored_url(&self, id: u64) -> bool {
        let cluster = self.cluster();
        let Some(member) = cluster.member(id) else { return false };
        !self.urls_leading_to(id, &member.peer_urls).await.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use crate::peer_api::mock::MockMember;

    #[tokio::test]
    async fn only_a_reply_with_the_member_id_and_the_cluster_id_counts() {
        let foreign = MockMember::start(|_, _| (200, b"a7".to_vec()));
        let (_dir, server) = foreign.start_real_leader().await;
        let cluster_id: &str = member::format_id(server.cluster_id()).leak();
        let mock = |status, id: &'static str| {
            MockMember::start_in(cluster_id, move |_, _| (status, id.into())).url
        };
        let urls =
            [mock(200, "a7"), mock(200, "a8"), mock(403, "a7"), foreign.url, "invalid".to_owned()];
        let found = server.urls_leading_to(0xa7, &urls).await;
        assert_eq!(found.iter().map(ToString::to_string).collect::<Vec<_>>(), urls[..1]);
        server.stop().await;
    }
}
