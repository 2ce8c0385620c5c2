//! Batches of lease renewals that a member forwards to its leader.
//!
//! Members that run etcd forward each renewal in a separate HTTP request. A leader that runs Quorate identifies itself
//! in each response. After the first such response, a follower that runs Quorate sends batches: it collects the
//! renewals that arrive while a request is in flight, and sends them together in the next request. A batch has the
//! follower's term, which saves the leader a round of heartbeats (decision 0015).
//!
//! The leader cannot renew a lease at once if the lease is unknown or has expired, or if the leadership is uncertain.
//! The follower then forwards that renewal again in a request of its own, as etcd does (`requests/forward.rs`). So such a lease
//! does not delay the other renewals of its batch.

use crate::error::Error;
use crate::peer_messages::Path;
use crate::queues::driver::FollowerTerm;
use crate::queues::renewal_queue::{FORWARDED_RENEWALS_MAX, ForwardedRenewal};
use crate::requests::forward::LEADER_REPLY_TIMEOUT;
use crate::server::Server;
use crate::shared::Shared;
use peer::internal::PeerRequest;
use prost::Message;
use tokio::sync::mpsc;
use tokio::time::timeout;

limits::limit! {
    /// Maximum size of the reply to a batch of renewals, in bytes. Each lease needs 5 bytes at most.
    const FORWARDED_RENEWALS_REPLY_BYTES_MAX: usize = 64 << 10, random_min 1;
}

/// The body of a request with a batch of renewals.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct ForwardedBatch {
    /// Ids of leases.
    #[prost(fixed64, repeated, tag = "1")]
    pub ids: Vec<u64>,
    /// The term of the sender, if it follows the receiver.
    #[prost(uint64, optional, tag = "2")]
    pub term: Option<u64>,
}

impl ForwardedBatch {
    /// Creates the batch of a follower. The term is valid only for renewals that have arrived before this call.
    pub(crate) fn new(follower: &Shared, leader: u64, ids: Vec<u64>) -> Self {
        Self { ids, term: follower.term_for_leader(leader) }
    }

    /// Renews the leases at the leader. `sender` is `None` unless the request is from a member of this cluster.
    pub(crate) async fn renew(
        &self,
        leader: &Shared,
        sender: Option<u64>,
    ) -> Result<Vec<u32>, Error> {
        let follower = sender.zip(self.term).map(|(id, term)| FollowerTerm { id, term });
        leader.renew_batch(&self.ids, follower).await
    }
}

/// The body of the response.
#[derive(Clone, PartialEq, Message)]
pub struct RenewBatchResponse {
    /// The time to live of each lease in seconds, in the order of the request. 0 if it could not be renewed at once.
    #[prost(uint32, repeated, tag = "1")]
    pub ttls: Vec<u32>,
}

impl Server {
    /// Renews a lease at the leader as a part of a batch. Returns the time to live in seconds, or `None` if the lease
    /// must be renewed individually.
    pub(crate) async fn renew_in_batch(&self, id: i64) -> Option<i64> {
        let leader = *self.shared.raft.lead.borrow();
        self.renewals.try_add(leader, id)?.await.ok()
    }
}

/// Background task: forwards the queued renewals to the leader, one request after the other.
pub(crate) async fn forward_batches(server: Server, mut queue: mpsc::Receiver<ForwardedRenewal>) {
    let mut renewals = Vec::new();
    while queue.recv_many(&mut renewals, FORWARDED_RENEWALS_MAX.get()).await > 0 {
        let leader = *server.shared.raft.lead.borrow();
        // Without a result, the sender in `ForwardedRenewal` is dropped, and the lease is renewed
        // individually.
        let ttls = send_batch(&server, leader, &renewals).await.unwrap_or_default();
        for (renewal, ttl) in renewals.drain(..).zip(ttls).filter(|(_, ttl)| *ttl > 0) {
            // The receiver may have been dropped.
            let _ = renewal.renewed.send(i64::from(ttl));
        }
    }
}

/// Sends a batch to the leader, and returns the times to live as in [`RenewBatchResponse`]. Returns `None` if the
/// request fails. Renewals are then forwarded individually, until the leader identifies itself as Quorate again.
async fn send_batch(
    server: &Server,
    leader: u64,
    renewals: &[ForwardedRenewal],
) -> Option<Vec<u32>> {
    let ids = renewals.iter().map(|renewal| renewal.id.cast_unsigned()).collect();
    let body = ForwardedBatch::new(&server.shared, leader, ids).encode_to_vec().into();
    let bytes_max = FORWARDED_RENEWALS_REPLY_BYTES_MAX.get();
    let request = PeerRequest::post_protobuf(&Path::RenewMany.to_string(), body, bytes_max);
    let reply_timeout = server.shared.config.election_timeout() + LEADER_REPLY_TIMEOUT.get();
    let mut lead = server.shared.raft.lead.subscribe();
    let sending = server.transport.request_on_own_runtime(leader, &request);
    let response = tokio::select! {
        response = timeout(reply_timeout, sending) => response,
        // A leader that was replaced may never reply.
        _ = lead.wait_for(|lead| *lead != leader) => return None,
    };
    let response = response.ok().and_then(Result::ok).filter(|reply| reply.status == 200);
    let decoded = response.and_then(|reply| RenewBatchResponse::decode(reply.body).ok());
    if decoded.is_none() {
        server.renewals.record_leader(leader, false);
    }
    decoded.map(|decoded| decoded.ttls)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Config;
    use crate::leases::expiry;
    use crate::peer_api::mock::MockMember;
    use crate::peer_messages::RENEWALS_PATH;
    use api::etcdserverpb::{
        InternalRaftRequest, LeaseGrantRequest, LeaseKeepAliveRequest, LeaseKeepAliveResponse,
    };
    use futures_util::future::join_all;
    use lease::Renewal;
    use std::sync::{Arc, Mutex};

    /// Renews five leases at once. The leader omits the last `omitted` leases of a batch from its reply. Returns the
    /// sorted sizes of the requests to the leader: the number of leases for a batch, and 0 for an individual renewal.
    async fn renew_five(omitted: usize) -> Vec<usize> {
        let requests = Arc::<Mutex<Vec<usize>>>::default();
        let received = Arc::clone(&requests);
        let leader = MockMember::start(move |path, body| {
            let (leases, reply) = if path == RENEWALS_PATH {
                let ids = ForwardedBatch::decode(body).expect("the request body is valid").ids;
                let ttls = vec![60; ids.len() - omitted];
                (ids.len(), RenewBatchResponse { ttls }.encode_to_vec())
            } else if path == "/leases" {
                let id = LeaseKeepAliveRequest::decode(body).expect("the request body is valid").id;
                (0, LeaseKeepAliveResponse { header: None, id, ttl: 60 }.encode_to_vec())
            } else {
                return (404, Vec::new());
            };
            received.lock().expect("the lock is not poisoned").push(leases);
            (200, reply)
        });
        let (_dir, server) = leader.start_real_follower().await;
        server.renewals.record_leader(server.peers()[0].0, true);
        let renewed = join_all((1..=5).map(|id| server.lease_renew(id))).await;
        assert_eq!(renewed, [(); 5].map(|()| Ok(60)));
        server.stop().await;
        let mut requests = requests.lock().expect("the lock is not poisoned").clone();
        requests.sort_unstable();
        requests
    }

    #[tokio::test]
    async fn leases_beyond_the_batch_limits_are_renewed_individually() {
        let _limit = FORWARDED_RENEWALS_MAX.set(3);
        assert_eq!(renew_five(0).await, [0, 0, 3]);
        // The reply for three leases has 5 bytes: two for the field's tag and length, and one for each lease. With a
        // lower limit, the batch fails, and its leases are renewed individually too.
        let _limit = FORWARDED_RENEWALS_REPLY_BYTES_MAX.set(5);
        assert_eq!(renew_five(0).await, [0, 0, 3]);
        let _limit = FORWARDED_RENEWALS_REPLY_BYTES_MAX.set(4);
        assert_eq!(renew_five(0).await, [0, 0, 0, 0, 0, 3]);
    }

    #[tokio::test]
    async fn leases_missing_from_the_batch_reply_are_renewed_individually() {
        assert_eq!(renew_five(2).await, [0, 0, 5]);
    }

    #[tokio::test]
    async fn each_client_of_a_batch_receives_the_ttl_of_its_own_lease() {
        let leader = MockMember::start(|path, body| {
            if path != RENEWALS_PATH {
                return (404, Vec::new());
            }
            let ids = ForwardedBatch::decode(body).expect("the request body is valid").ids;
            // The time to live of a lease is ten times its id. Lease 2 does not exist.
            let ttl = |id| u32::try_from(id * 10).expect("a small id");
            let ttls = ids.into_iter().map(|id| if id == 2 { 0 } else { ttl(id) }).collect();
            (200, RenewBatchResponse { ttls }.encode_to_vec())
        });
        let (_dir, server) = leader.start_real_follower().await;
        server.renewals.record_leader(server.peers()[0].0, true);
        let renewed = join_all((1..=4).map(|id| server.lease_renew(id))).await;
        let not_found = Err(api::Error::LeaseNotFound.into());
        assert_eq!(renewed, [Ok(10), not_found, Ok(30), Ok(40)]);
        server.stop().await;
    }

    #[tokio::test]
    async fn a_follower_sends_its_term_unless_its_log_is_deleted() {
        // The time to live shows whether the batch had a term.
        let leader = MockMember::start(|path, body| {
            if path != RENEWALS_PATH {
                return (404, Vec::new());
            }
            let term = ForwardedBatch::decode(body).expect("the request body is valid").term;
            let ttls = vec![if term.is_some() { 60 } else { 30 }];
            (200, RenewBatchResponse { ttls }.encode_to_vec())
        });
        let (_dir, server) = leader.start_real_follower().await;
        let leader_id = server.peers()[0].0;
        let renewals = [ForwardedRenewal { id: 7, renewed: tokio::sync::oneshot::channel().0 }];
        assert_eq!(send_batch(&server, leader_id, &renewals).await, Some(vec![60]));
        server
            .shared
            .raft
            .service
            .set(crate::shared::service::Service::LogDeleted { others_may_serve: true });
        assert_eq!(ForwardedBatch::new(&server.shared, leader_id, vec![7]).term, None);
        server.stop().await;
    }

    /// Starts a leader with leases of these times to live. Their ids start with 1.
    async fn start_with_leases(ttls: &[i64]) -> (tempfile::TempDir, Server) {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let config = Config { data_dir: dir.path().to_owned(), ..Config::default() };
        let server = Server::start(config).await.expect("the directory is new");
        assert!(server.ready().await);
        for (id, ttl) in (1..).zip(ttls) {
            let lease_grant = Some(LeaseGrantRequest { id, ttl: *ttl });
            let request = InternalRaftRequest { lease_grant, ..InternalRaftRequest::default() };
            server.propose(request).await.expect("the lease is new");
        }
        // This renewal returns only after the leader has started to measure the time of leases.
        assert_eq!(server.lease_renew(1).await, Ok(ttls[0]));
        (dir, server)
    }

    #[tokio::test]
    async fn a_batch_renewal_removes_lease_checkpoints() {
        let (_dir, server) = start_with_leases(&[60, 70, 80]).await;
        let recorded = server.propose(expiry::checkpoints([(2, 30)])).await;
        recorded.expect("the lease exists");
        let renew = || server.shared.renew_timer(2);
        assert_eq!(renew(), Ok(Renewal::RemoveCheckpointFirst));
        assert_eq!(server.shared.renew_batch(&[1, 2, 3], None).await, Ok(vec![60, 70, 80]));
        // The batch has removed the checkpoint, so a new leader would give the lease its full time to live.
        assert_eq!(renew(), Ok(Renewal::Renewed(70)));
        server.stop().await;
    }

    #[tokio::test]
    async fn a_batch_reply_has_ttl_zero_for_unknown_leases_and_oversized_ttls() {
        // The time to live of lease 2 does not fit into the 32 bits of the reply, and lease 3 does not exist.
        let (_dir, server) = start_with_leases(&[60, 1 << 32]).await;
        assert_eq!(server.shared.renew_batch(&[1, 2, 3], None).await, Ok(vec![60, 0, 0]));
        server.stop().await;
    }
}
