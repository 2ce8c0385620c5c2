//! Proves that a request for data comes from a member.

use crate::peer_messages::Path;
use crate::server::Server;
use peer::PeerUrl;

impl Server {
    /// Returns true if the process at a stored URL of the member `id` confirms that this ticket is its own.
    pub(crate) async fn is_ticket_of(&self, id: u64, ticket: u64) -> bool {
        let cluster = self.cluster();
        self.is_ticket_at(cluster.member(id).map_or(&[], |member| &member.peer_urls), ticket).await
    }

    /// Returns true if the process at one of these URLs confirms that this ticket is its own.
    pub(crate) async fn is_ticket_at(&self, urls: &[String], ticket: u64) -> bool {
        let (path, timeout) = (Path::Ticket(ticket).to_string(), self.config().request_timeout());
        for url in urls {
            let Ok(url) = PeerUrl::parse(url) else { continue };
            let reply = peer::internal::get(&self.dialer, &url, &path, timeout, 64).await;
            if reply.is_ok_and(|reply| reply.body == "true") {
                return true;
            }
        }
        false
    }
}
