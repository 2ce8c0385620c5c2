//! Forwards requests of clients that only the leader can process: `LeaseKeepAlive`, `LeaseTimeToLive` and
//! `MemberPromote`.
//!
//! If there is no leader, a request waits for one. If the leader does not reply, or if the reply is not usable, the
//! request is retried until it times out. Each attempt goes to the current leader. The HTTP paths and status codes are
//! etcd's, because the leader can run etcd or Quorate, and members that run etcd send the same requests to Quorate.
//!
//! Source: etcd `server/etcdserver/v3_server.go` (`LeaseRenew`, `LeaseTimeToLive`, `waitLeader`),
//! `cluster_util.go` (`promoteMemberHTTP`), `server/lease/leasehttp/http.go`.

use crate::error::Error;
use crate::peer_messages::{LeaseTimes, Path};
use crate::server::Server;
use api::etcdserverpb::{LeaseKeepAliveRequest, LeaseKeepAliveResponse, LeaseTimeToLiveRequest};
use api::leasepb::{LeaseInternalRequest, LeaseInternalResponse};
use member::Member;
use peer::internal::{PeerRequest, PeerResponse};
use prost::Message as _;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout, timeout_at};

/// Time before a request to the leader is retried.
const PAUSE: Duration = Duration::from_millis(50);

limits::limit! {
    /// Margin that is added to an election timeout; the sum is the timeout of one attempt. The margin exceeds a second,
    /// because the leader can wait that long for committed entries to be applied before it reports an unknown lease.
    pub(crate) const LEADER_REPLY_TIMEOUT: Duration = Duration::from_secs(2), random_min Duration::from_millis(200);
    /// Maximum size in bytes of the leader's reply to the renewal of a lease. The reply contains the id and the time to
    /// live, or an error text.
    const RENEWAL_REPLY_BYTES_MAX: usize = 4096, random_min 128;
    /// Maximum size in bytes of the leader's reply with all keys of a lease, or with all members, as in etcd.
    const LEADER_REPLY_BYTES_MAX: usize = 100 << 20, random_min 1 << 20;
}

/// The kind of a forwarded request.
#[derive(Clone, Copy)]
enum Kind<'a> {
    Lease,
    /// The leader checks the client's token again.
    Promotion {
        token: Option<&'a str>,
    },
}

impl Server {
    /// Renews a lease at the leader. Returns the new time to live in seconds, or `None` if this member is the leader.
    pub(crate) async fn renew_at_leader(
        &self,
        id: i64,
        deadline: Instant,
    ) -> Result<Option<i64>, Error> {
        // A leader that runs Quorate accepts batches. If the lease is not renewed in a batch, send etcd's request.
        if let Some(ttl) = self.renew_in_batch(id).await {
            return Ok(Some(ttl));
        }
        let body = LeaseKeepAliveRequest { id }.encode_to_vec().into();
        let request = PeerRequest::post_protobuf(
            &Path::Renew.to_string(),
            body,
            RENEWAL_REPLY_BYTES_MAX.get(),
        );
        self.send_to_leader(&request, Kind::Lease, deadline, |reply| match reply.status {
            200 => {
                let renewed = LeaseKeepAliveResponse::decode(reply.body.clone()).ok()?;
                (renewed.id == id).then_some(Ok(renewed.ttl))
            }
            404 => Some(Err(api::Error::LeaseNotFound.into())),
            _ => None,
        })
        .await
    }

    /// Requests the granted and the remaining time to live of a lease from the leader, and its keys if `keys` is true.
    /// Returns `None` if this member is the leader, and `Some(None)` if there is no such lease.
    pub(crate) async fn times_at_leader(
        &self,
        id: i64,
        keys: bool,
        deadline: Instant,
    ) -> Result<Option<Option<LeaseTimes>>, Error> {
        let request = Some(LeaseTimeToLiveRequest { id, keys });
        let request = LeaseInternalRequest { lease_time_to_live_request: request };
        let body = request.encode_to_vec().into();
        let request = PeerRequest::post_protobuf(
            &Path::LeaseTimes.to_string(),
            body,
            LEADER_REPLY_BYTES_MAX.get(),
        );
        self.send_to_leader(&request, Kind::Lease, deadline, |reply| match reply.status {
            200 => {
                let response = LeaseInternalResponse::decode(reply.body.clone()).ok()?;
                let times = response.lease_time_to_live_response.filter(|times| times.id == id)?;
                let (granted_ttl, ttl, keys) = (times.granted_ttl, times.ttl, times.keys);
                Some(Ok(Some(LeaseTimes { granted_ttl, ttl, keys })))
            }
            404 => Some(Ok(None)),
            _ => None,
        })
        .await
    }

    /// Promotes a learner at the leader. Returns all members, or `None` if this member is the leader.
    pub(crate) async fn promote_at_leader(
        &self,
        id: u64,
        token: Option<&str>,
        deadline: Instant,
    ) -> Result<Option<Vec<Member>>, Error> {
        let request = PeerRequest {
            content_type: None,
            ..PeerRequest::post_protobuf(
                &Path::Promote(id.to_string()).to_string(),
                bytes::Bytes::new(),
                LEADER_REPLY_BYTES_MAX.get(),
            )
        };
        let kind = Kind::Promotion { token };
        // Without a valid token, the leader requests a confirmation (`peer_api/promotion_check.rs`).
        let _forwarding = self.shared.changes.promotions.forward(id);
        self.send_to_leader(&request, kind, deadline, |reply| match reply.status {
            200 => member::parse_members(&reply.body).ok().map(Ok),
            404 => Some(Err(api::Error::MemberNotFound.into())),
            412 => {
                let text = String::from_utf8_lossy(&reply.body);
                let errors = [
                    (api::Error::LearnerNotReady.text(), api::Error::LearnerNotReady),
                    (crate::requests::members::NOT_A_LEARNER, api::Error::MemberNotLearner),
                ];
                let error = errors.into_iter().find(|(message, _)| text.contains(message));
                error.map(|(_, error)| Err(error.into()))
            }
            _ => None,
        })
        .await
    }

    /// Returns the deadline of a request that starts now.
    pub(crate) fn request_deadline(&self) -> Instant {
        Instant::now() + self.shared.config.request_timeout()
    }

    /// Sends a request to the leader, and retries it until it has a result or the deadline passes. Returns `None` if
    /// this member is the leader: the caller must then process the request itself.
    ///
    /// `parse` converts a reply to the result. Its `None` means that the reply is not usable, and causes a retry.
    async fn send_to_leader<T>(
        &self,
        request: &PeerRequest,
        kind: Kind<'_>,
        deadline: Instant,
        parse: impl Fn(&PeerResponse) -> Option<Result<T, Error>>,
    ) -> Result<Option<T>, Error> {
        let token = match kind {
            Kind::Lease => None,
            Kind::Promotion { token } => token,
        };
        let mut stopping = self.shared.life.stopping.subscribe();
        let attempts = async {
            let mut may_commit = false;
            loop {
                let leader = match self.wait_for_leader(deadline).await {
                    // A promotion that was already sent can still commit, so report a timeout. The client would take
                    // `NoLeader` to mean that the request had no effect.
                    Err(_) if may_commit => return Err(timed_out()),
                    leader => leader?,
                };
                if leader == self.shared.id {
                    // This member is now the leader, so the caller retries the request locally. That fails until this
                    // member has applied all entries of earlier terms, so pause to avoid a busy loop.
                    sleep(PAUSE).await;
                    return if Instant::now() < deadline { Ok(None) } else { Err(timed_out()) };
                }
                let reply_timeout =
                    self.shared.config.election_timeout() + LEADER_REPLY_TIMEOUT.get();
                let reply_timeout =
                    reply_timeout.min(deadline.saturating_duration_since(Instant::now()));
                let leader_id = identity::format_id(leader);
                may_commit = matches!(kind, Kind::Promotion { .. });
                let attempt = self.transport.request_with_token(leader, request, token);
                match timeout(reply_timeout, attempt).await {
                    Ok(Ok(reply)) => {
                        // `reply.quorate` is true if the leader runs Quorate, not etcd, and so accepts batches.
                        self.renewals.record_leader(leader, reply.quorate);
                        if let Some(result) = parse(&reply) {
                            return result.map(Some);
                        }
                        let (path, status) = (&request.path, reply.status);
                        tracing::debug!(
                            leader_id,
                            path,
                            status,
                            "the reply of the leader cannot be used"
                        );
                    }
                    Ok(Err(error)) => {
                        tracing::debug!(
                            leader_id,
                            error = go::error_text(&error),
                            "cannot send a request to the leader"
                        )
                    }
                    Err(_) => tracing::debug!(leader_id, "the leader does not reply"),
                }
                if Instant::now() + PAUSE >= deadline {
                    return Err(timed_out());
                }
                sleep(PAUSE).await;
            }
        };
        tokio::select! {
            result = attempts => result,
            _ = stopping.wait_for(|stopping| *stopping) => Err(api::Error::Stopped.into()),
        }
    }

    /// Returns the id of the leader, and waits until `deadline` if there is none (id 0).
    async fn wait_for_leader(&self, deadline: Instant) -> Result<u64, Error> {
        let mut lead = self.shared.raft.lead.subscribe();
        match timeout_at(deadline, lead.wait_for(|lead| *lead != 0)).await {
            Ok(Ok(lead)) => Ok(*lead),
            // The sender lives as long as the member, so the deadline has passed without a leader.
            _ => Err(api::Error::NoLeader.into()),
        }
    }
}

fn timed_out() -> Error {
    api::Error::Timeout.into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::peer_api::mock::{MockMember, padded_json, padded_message};
    use crate::test_clock::assert_takes;
    use api::etcdserverpb::LeaseTimeToLiveResponse;
    use std::collections::BTreeMap;
    use std::sync::{Arc, Mutex};

    /// Returns the replies of a leader about lease 7 and learner 9, for size limits of 40 bytes (renewals) and 80 bytes
    /// (other replies). The first reply on each path is one byte too long, and the second has exactly the limit. Each
    /// reply contains its number (1 or 2) as the time to live or the member id.
    fn replies() -> impl FnMut(&str, &[u8]) -> (u16, Vec<u8>) {
        let mut counts = BTreeMap::new();
        move |path, _| {
            let count = counts.entry(path.to_owned()).or_insert(0);
            *count += 1;
            let (id, ttl, excess) = (7, *count, usize::from(*count == 1));
            let times = LeaseTimeToLiveResponse { id, ttl, ..LeaseTimeToLiveResponse::default() };
            let times = LeaseInternalResponse { lease_time_to_live_response: Some(times) };
            let renewed = LeaseKeepAliveResponse { header: None, id, ttl };
            let members = format!(r#"[{{"id":{count},"peerURLs":["http://h:1"]}}]"#);
            // The first argument is the length of the padded reply in bytes.
            match path {
                _ if *count > 2 => (404, Vec::new()),
                "/leases" => (200, padded_message(40 + excess, &renewed)),
                "/leases/internal" => (200, padded_message(80 + excess, &times)),
                "/members/promote/9" => (200, padded_json(80 + excess, &members)),
                _ => (404, Vec::new()),
            }
        }
    }

    #[tokio::test]
    async fn forwarding_ends_when_this_member_becomes_the_leader() {
        let leader = MockMember::start(|_, _| (500, Vec::new()));
        let (_dir, server) = leader.start_real_follower().await;
        let deadline = Instant::now() + Duration::from_secs(20);
        let elect = async { server.shared.raft.lead.send_replace(server.id()) };
        let (reply, _) = tokio::join!(server.promote_at_leader(9, None, deadline), elect);
        assert_eq!(reply, Ok(None));
        server.stop().await;
    }

    #[tokio::test]
    async fn a_promotion_by_the_leader_has_the_same_errors_as_in_etcd() {
        let reply = Arc::new(Mutex::new((500, String::new())));
        let next_reply = Arc::clone(&reply);
        let leader = MockMember::start(move |path, _| {
            let (status, text) = next_reply.lock().expect("the lock is not poisoned").clone();
            if path == "/members/promote/9" { (status, text.into()) } else { (404, Vec::new()) }
        });
        let (_dir, server) = leader.start_real_follower().await;
        let not_ready = api::Error::LearnerNotReady;
        for (status, text, error) in [
            (404, "membership: ID not found", api::Error::MemberNotFound),
            (412, crate::requests::members::NOT_A_LEARNER, api::Error::MemberNotLearner),
            (412, not_ready.text(), not_ready),
        ] {
            *reply.lock().expect("the lock is not poisoned") = (status, format!("{text}\n"));
            assert_eq!(server.promote_member(9).await, Err(error.into()), "{text}");
        }
        server.stop().await;
    }

    #[tokio::test]
    async fn requests_about_leases_wait_for_a_leader_and_accept_only_matching_replies() {
        let mut counts = BTreeMap::new();
        let leader = MockMember::start(move |path, _| {
            let count = counts.entry(path.to_owned()).or_insert(0);
            *count += 1;
            // The requests are about lease 7. On each path, the first reply is about lease 8, the second is an error,
            // and the third is valid. After that, the lease does not exist.
            let (id, keys) = (if *count == 1 { 8 } else { 7 }, vec!["a".into(), "b".into()]);
            let (granted_ttl, ttl) = (60, 40 + id);
            let times = LeaseTimeToLiveResponse { header: None, id, ttl, granted_ttl, keys };
            let times = LeaseInternalResponse { lease_time_to_live_response: Some(times) };
            let renewed = LeaseKeepAliveResponse { header: None, id, ttl: 50 + id };
            match path {
                "/leases" | "/leases/internal" if *count == 2 => (500, Vec::new()),
                "/leases" if *count < 4 => (200, renewed.encode_to_vec()),
                "/leases/internal" if *count < 4 => (200, times.encode_to_vec()),
                _ => (404, Vec::new()),
            }
        });
        let (_dir, server) = leader.start_real_follower().await;
        let lead = server.shared.raft.lead.send_replace(0);
        let elect = async { server.shared.raft.lead.send_replace(lead) };
        let (renewed, _) = tokio::join!(server.lease_renew(7), elect);
        assert_eq!(renewed, Ok(57));
        assert_eq!(server.lease_renew(7).await, Err(api::Error::LeaseNotFound.into()));
        let keys = vec!["a".into(), "b".into()];
        let times = LeaseTimes { granted_ttl: 60, ttl: 47, keys };
        assert_eq!(server.lease_times(7, true).await, Ok(Some(times)));
        assert_eq!(server.lease_times(7, true).await, Ok(None));
        server.stop().await;
    }

    #[tokio::test]
    async fn a_request_to_the_leader_ends_at_its_deadline() {
        let timeout = Err(api::Error::Timeout.into());
        let leader = MockMember::start(|_, _| (500, Vec::new()));
        let (_dir, server) = leader.start_real_follower().await;
        // There is no time for another attempt.
        assert_eq!(server.promote_at_leader(9, None, Instant::now() + PAUSE).await, timeout);
        let times = server.times_at_leader(7, false, Instant::now() + PAUSE).await;
        assert_eq!(times, Err(api::Error::Timeout.into()));
        server.shared.raft.lead.send_replace(server.id());
        assert_eq!(server.promote_at_leader(9, None, Instant::now()).await, timeout);
        server.shared.raft.lead.send_replace(0);
        let without_leader = server.promote_at_leader(9, None, Instant::now()).await;
        assert_eq!(without_leader, Err(api::Error::NoLeader.into()));
        server.stop().await;
    }

    #[tokio::test]
    async fn a_promotion_that_was_sent_times_out_if_the_leader_is_lost() {
        let received = Arc::new(tokio::sync::Notify::new());
        let (notify, (release, released)) =
            (Arc::clone(&received), std::sync::mpsc::sync_channel::<()>(1));
        let leader = MockMember::start(move |path, _| {
            if path == "/members/promote/9" {
                notify.notify_one();
                let _ = released.recv();
            }
            (500, Vec::new())
        });
        let (_dir, server) = leader.start_real_follower().await;
        let lose_leader = async {
            received.notified().await;
            server.shared.raft.lead.send_replace(0);
            drop(release);
            tokio::time::pause();
        };
        // The deadline is later than the timeout of the first attempt, so it passes while there is no leader.
        let deadline = Instant::now() + 2 * server.shared.config.election_timeout();
        let (result, ()) = tokio::join!(server.promote_at_leader(9, None, deadline), lose_leader);
        tokio::time::resume();
        assert_eq!(result, Err(api::Error::Timeout.into()));
        server.stop().await;
    }

    /// Starts a leader that does not respond to the promotion of the learner 9 until the returned sender is dropped.
    fn silent_leader() -> (MockMember, std::sync::mpsc::SyncSender<()>) {
        let (release, released) = std::sync::mpsc::sync_channel(1);
        let leader = MockMember::start(move |path, _| {
            if path == "/members/promote/9" {
                let _ = released.recv();
            }
            (404, Vec::new())
        });
        (leader, release)
    }

    #[tokio::test]
    async fn a_request_to_a_silent_leader_ends_at_its_deadline_or_when_the_member_stops() {
        let (leader, _release) = silent_leader();
        let (_dir, server) = leader.start_real_follower().await;
        let late = server.promote_at_leader(9, None, Instant::now() + PAUSE).await;
        assert_eq!(late, Err(api::Error::Timeout.into()));
        let deadline = server.request_deadline();
        let (stopped, ()) =
            tokio::join!(server.promote_at_leader(9, None, deadline), server.stop());
        assert_eq!(stopped, Err(api::Error::Stopped.into()));
    }

    #[tokio::test]
    async fn a_too_long_reply_of_the_leader_is_requested_again() {
        let _limits = (RENEWAL_REPLY_BYTES_MAX.set(40), LEADER_REPLY_BYTES_MAX.set(80));
        let leader = MockMember::start(replies());
        let (_dir, server) = leader.start_real_follower().await;
        assert_eq!(server.lease_renew(7).await, Ok(2));
        let times = server.lease_times(7, false).await.expect("the leader replies");
        assert_eq!(times.map(|times| times.ttl), Some(2));
        let deadline = server.request_deadline();
        let members =
            server.promote_at_leader(9, None, deadline).await.expect("the leader replies");
        assert_eq!(members.map(|members| members[0].id), Some(2));
        server.stop().await;
    }

    #[tokio::test]
    async fn an_attempt_times_out_after_the_election_timeout_plus_the_margin() {
        let _limit = LEADER_REPLY_TIMEOUT.set(Duration::from_millis(300));
        let (leader, _release) = silent_leader();
        let (_dir, server) = leader.start_real_follower().await;
        tokio::time::pause();
        let reply_timeout = server.shared.config.election_timeout() + Duration::from_millis(300);
        // There is no time for another attempt.
        let deadline = Instant::now() + reply_timeout + PAUSE;
        assert_takes(reply_timeout, server.promote_at_leader(9, None, deadline)).await;
        tokio::time::resume();
        server.stop().await;
    }
}
