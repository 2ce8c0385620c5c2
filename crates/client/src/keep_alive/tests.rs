//! Tests of when leases are renewed, and when they count as lost.
//!
//! The client renews a lease after a third of its time to live. `times` returns when the fake server received each
//! renewal, in milliseconds since a given start.

use super::*;
use crate::call::RETRY_JITTER_PERCENT;
use crate::testing::{connect, millis, times};
use crate::{Client, EtcdError};
use fake_server::{FakeServer, Outcome};
use testkit::Rng;
use tokio::time::timeout;

/// Creates a lease with a time to live of `ttl` seconds, and returns its id.
async fn grant(client: &Client, ttl: i64) -> i64 {
    client.grant(ttl).await.expect("the server responds").id
}

#[tokio::test(start_paused = true)]
async fn a_lease_is_renewed_until_the_last_handle_is_dropped() {
    let server = FakeServer::default();
    let client = connect(&server);
    let lease = grant(&client, 3).await;
    let start = Instant::now();
    let mut first = client.keep_alive(lease);
    assert_eq!(first.renewed().await.expect("the lease exists"), 3);
    let mut second = client.keep_alive(lease);
    sleep(millis(1500)).await;
    drop(first);
    second.renewed().await.expect("the second handle reports the renewal at 1000 ms");
    assert_eq!(second.renewed().await.expect("the lease is still renewed"), 3);
    drop(second);
    sleep(millis(10_000)).await;
    assert_eq!(times(&server, "LeaseKeepAlive", start), [0, 1000, 2000]);
    // The fake server does not expire leases by itself, so the lease still exists. A new handle renews it at once.
    let start = Instant::now();
    let third = client.keep_alive(lease);
    sleep(millis(1)).await;
    assert!(third.is_alive());
    assert_eq!(times(&server, "LeaseKeepAlive", start).last(), Some(&0));
}

/// The time to live counts from the sending of the last confirmed renewal, because the member may have renewed the
/// lease long before its response arrives. So the short lease is lost after 3000 ms, and not after 3500 ms.
#[tokio::test(start_paused = true)]
async fn a_lease_without_responses_is_lost_after_its_time_to_live() {
    let server = FakeServer::default();
    let client = connect(&server);
    let (short, long) = (grant(&client, 3).await, grant(&client, 60).await);
    server.queue_outcome("LeaseKeepAlive", Outcome::Delay(millis(500)));
    let start = Instant::now();
    let (mut short, mut long) = (client.keep_alive(short), client.keep_alive(long));
    for lease in [&mut short, &mut long] {
        lease.renewed().await.expect("the lease exists");
    }
    assert_eq!(start.elapsed(), millis(500));
    server.pause();
    let error = short.lost().await;
    assert!(matches!(error, Error::LeaseLost(lease) if lease == short.lease()), "{error}");
    assert_eq!(start.elapsed(), millis(3000));
    assert!(!short.is_alive() && long.is_alive());
    assert!(short.renewed().await.is_err());
    server.resume();
    long.renewed().await.expect("the client connects again");
}

/// A stream can stay open and never respond, for example if it leads to a proxy that has lost its member. If the
/// first renewal has no response after half of `FIRST_RENEWAL_TIMEOUT`, the client repeats it on another stream.
#[tokio::test(start_paused = true)]
async fn an_unanswered_renewal_is_repeated_on_another_stream() {
    let _limit = FIRST_RENEWAL_TIMEOUT.set(millis(4000));
    let server = FakeServer::default();
    let client = connect(&server);
    let lease = grant(&client, 60).await;
    server.queue_outcome("LeaseKeepAlive", Outcome::Ignore);
    let start = Instant::now();
    let mut lease = client.keep_alive(lease);
    assert_eq!(lease.renewed().await.expect("another stream has a response"), 60);
    assert_eq!(start.elapsed(), millis(2000), "half of FIRST_RENEWAL_TIMEOUT has passed");
}

#[tokio::test(start_paused = true)]
async fn unanswered_renewals_are_repeated_until_the_lease_is_lost() {
    let _limits = (FIRST_RENEWAL_TIMEOUT.set(millis(2000)), RENEWAL_INTERVAL_MIN.set(millis(300)));
    let server = FakeServer::default();
    // Another client creates the lease. The renewing client does not know the time to live, so the lease counts as lost
    // after `FIRST_RENEWAL_TIMEOUT`.
    let lease = grant(&connect(&server), 60).await;
    for _ in 0..10 {
        server.queue_outcome("LeaseKeepAlive", Outcome::Ignore);
    }
    let start = Instant::now();
    connect(&server).keep_alive(lease).lost().await;
    assert_eq!(start.elapsed(), millis(2000));
    // Each pause is half of the remaining time, but at least `RENEWAL_INTERVAL_MIN`.
    assert_eq!(times(&server, "LeaseKeepAlive", start), [0, 1000, 1500, 1800]);
}

#[tokio::test(start_paused = true)]
async fn renewals_continue_after_a_pause_if_their_stream_fails() {
    let _limits = (RETRY_JITTER_PERCENT.set(0), RENEWAL_RETRY_DELAY.set(millis(70)));
    let server = FakeServer::default();
    let client = connect(&server);
    let lease = grant(&client, 60).await;
    for _ in 0..3 {
        server.queue_outcome("LeaseKeepAlive", Outcome::Fail(EtcdError::NoLeader));
    }
    let start = Instant::now();
    client.keep_alive(lease).renewed().await.expect("the lease exists");
    assert_eq!(times(&server, "LeaseKeepAlive", start), [0, 70, 140, 210]);
}

#[tokio::test(start_paused = true)]
async fn a_lease_survives_the_expiry_of_another_and_a_lost_leader_but_not_permission_denied() {
    let server = FakeServer::default();
    let client = connect(&server);
    let leases = [grant(&client, 10).await, grant(&client, 10).await];
    let [mut one, mut two] = leases.map(|lease| client.keep_alive(lease));
    one.renewed().await.expect("the lease exists");
    server.expire(one.lease());
    assert!(matches!(one.lost().await, Error::LeaseLost(lease) if lease == one.lease()));
    two.renewed().await.expect("the lease exists");
    // The member restarts, and has no leader at first.
    server.queue_outcome("LeaseKeepAlive", Outcome::Fail(EtcdError::NoLeader));
    server.disconnect();
    two.renewed().await.expect("the lease exists");
    assert!(two.is_alive());
    server.queue_outcome("LeaseKeepAlive", Outcome::Fail(EtcdError::PermissionDenied));
    server.disconnect();
    let error = timeout(millis(1000), two.lost()).await.expect("the lease is lost");
    assert!(matches!(error, Error::Refused(EtcdError::PermissionDenied)), "{error}");
    let mut again = client.keep_alive(two.lease());
    again.renewed().await.expect("the lease exists");
}

/// Under random failures, `is_alive` must be false whenever the server may have expired the lease, and must then stay
/// false. Two clients could otherwise believe that they own the same lock.
#[tokio::test(start_paused = true)]
async fn a_lease_counts_as_alive_only_if_its_server_has_received_a_renewal_in_time() {
    let mut lost = 0;
    for seed in 0..30 {
        let mut random = Rng::new(seed);
        let server = FakeServer::default();
        let client = connect(&server);
        let ttl = random.between(1, 5);
        let (lease, start) = (client.keep_alive(grant(&client, ttl).await), Instant::now());
        let (time_to_live, mut is_lost) = (Duration::from_secs(ttl.unsigned_abs()), false);
        for step in 0..60 {
            match random.below(10) {
                0 => server.disconnect(),
                1 => server.pause(),
                2..5 => server.resume(),
                5 => server.queue_outcome("LeaseKeepAlive", Outcome::LoseRequest),
                6 => server.queue_outcome("LeaseKeepAlive", Outcome::Delay(millis(700))),
                _ => {}
            }
            sleep(millis(random.below(800))).await;
            let last_renewal = server.times("LeaseKeepAlive").pop();
            // The client has requested the lease itself, so it knows the time to live before the first response.
            let is_unexpired = last_renewal.is_some_and(|time| time.elapsed() < time_to_live)
                || start.elapsed() < time_to_live;
            let is_alive = lease.is_alive();
            assert!(!is_alive || is_unexpired, "seed {seed}, step {step}");
            assert!(!is_alive || !is_lost, "a lost lease is alive again");
            is_lost = !is_alive;
        }
        lost += u32::from(is_lost);
    }
    // The seeds must cover both outcomes.
    assert!((1..30).contains(&lost), "{lost} of 30 leases are lost");
}

/// The first response can take long, because only a leader renews leases, and an election may be running. Without
/// any response, a lease counts as lost at the expiry that the client recorded at the grant. If the client has recorded
/// none, the lease counts as lost after `FIRST_RENEWAL_TIMEOUT`, even if its time to live is shorter.
#[tokio::test(start_paused = true)]
async fn a_lease_without_a_first_response_lasts_until_its_known_expiry_or_a_timeout() {
    let server = FakeServer::default();
    let (client, other) = (connect(&server), connect(&server));
    let long = grant(&client, 60).await;
    let unknown = grant(&other, 60).await;
    // The client computes the expiry from the time at which it sent the grant. After a slow grant, the result could be
    // much too early. So the client records no expiry if the grant takes a third of the time to live or more. This
    // grant takes 1.5 of 3 seconds, so `late` is treated like the other client's lease.
    server.queue_outcome("LeaseGrant", Outcome::Delay(millis(1500)));
    let late = grant(&client, 3).await;
    let short = grant(&client, 2).await;
    server.pause();
    let start = Instant::now();
    let time_until_lost = async |lease| {
        let error = client.keep_alive(lease).lost().await;
        assert!(matches!(error, Error::LeaseLost(lost) if lost == lease), "{error}");
        start.elapsed()
    };
    let mut long = client.keep_alive(long);
    let elapsed =
        tokio::join!(time_until_lost(short), time_until_lost(unknown), time_until_lost(late));
    let limit = FIRST_RENEWAL_TIMEOUT.get();
    assert_eq!(elapsed, (millis(2000), limit, limit));
    sleep(millis(3000)).await;
    assert!(long.is_alive());
    server.resume();
    assert_eq!(long.renewed().await.expect("the lease exists"), 60);
}

/// When a lease is granted, the client records its expiry. `keep_alive` must ignore that time in two cases:
/// - lease `own`: the client has called `keep_alive_once` since;
/// - lease `shared`: the recorded expiry is in the past, but another client may have renewed the lease.
#[tokio::test(start_paused = true)]
async fn a_lease_renewed_outside_keep_alive_outlives_its_initial_expiry() {
    let server = FakeServer::default();
    let (client, other) = (connect(&server), connect(&server));
    let (own, shared) = (grant(&client, 3).await, grant(&client, 3).await);
    sleep(millis(2900)).await;
    client.keep_alive_once(own).await.expect("the lease exists");
    other.keep_alive_once(shared).await.expect("the lease exists");
    server.pause();
    let own = client.keep_alive(own);
    sleep(millis(200)).await;
    let shared = client.keep_alive(shared);
    sleep(millis(1000)).await;
    server.resume();
    for mut lease in [own, shared] {
        assert_eq!(lease.renewed().await.expect("the lease exists"), 3);
    }
}

/// The server has renewed the lease, although its response arrives after the client has opened another stream.
#[tokio::test(start_paused = true)]
async fn a_late_response_counts_although_the_renewal_was_repeated() {
    let server = FakeServer::default();
    let client = connect(&server);
    let mut lease = client.keep_alive(grant(&client, 3).await);
    lease.renewed().await.expect("the lease exists");
    // From now on, the first response of each stream takes 1.4 seconds.
    for _ in 0..100 {
        server.queue_outcome("LeaseKeepAlive", Outcome::Delay(millis(1400)));
    }
    for _ in 0..5 {
        sleep(millis(500)).await;
        server.disconnect();
        // The lease has 2.5 of its 3 seconds left. The client renews it on a new stream, and after about half of that
        // time also on a second one. The second stream would respond 1.4 seconds later, after the loss of the lease. So
        // the response on the first stream must count.
        for _ in 0..2 {
            lease.renewed().await.expect("the first response arrives in time");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn renewals_continue_after_ended_streams_and_undecodable_responses() {
    let server = FakeServer::default();
    let client = connect(&server);
    let id = grant(&client, 3).await;
    let response = LeaseKeepAliveResponse { id, ttl: 3, ..LeaseKeepAliveResponse::default() };
    let response = prost::Message::encode_to_vec(&response);
    let start = Instant::now();
    // Three streams end early: without a response, after an undecodable one, and after a duplicate one.
    for messages in [vec![], vec![vec![0xff]], vec![response.clone(), response]] {
        server.queue_outcome("LeaseKeepAlive", Outcome::Respond(messages));
    }
    // The fourth stream reaches a learner. The client must retry, because a learner can become a voter.
    let learner = Outcome::Fail(EtcdError::NotSupportedForLearner);
    server.queue_outcome("LeaseKeepAlive", learner);
    let mut lease = client.keep_alive(id);
    for _ in 0..3 {
        lease.renewed().await.expect("the lease exists");
    }
    // Each of the first four streams receives one request. Only the third confirms a renewal, and its duplicate
    // response does not count. The fifth stream confirms the other two renewals, a second apart: six requests in total.
    let renewals = server.times("LeaseKeepAlive").len();
    assert!(renewals >= 6 && start.elapsed() > millis(1000), "{renewals}: {:?}", start.elapsed());
    // `keep_alive_once` also retries if its stream ends without a response, but not after `PermissionDenied`.
    server.queue_outcome("LeaseKeepAlive", Outcome::Respond(Vec::new()));
    assert_eq!(client.keep_alive_once(id).await.expect("the lease exists").ttl, 3);
    server.queue_outcome("LeaseKeepAlive", Outcome::Fail(EtcdError::PermissionDenied));
    client.keep_alive_once(id).await.expect_err("the user has no permission");
}

#[test]
fn a_lease_is_lost_when_the_runtime_that_renews_it_ends() {
    let runtime = || tokio::runtime::Builder::new_current_thread().enable_all().build();
    let (first, second) =
        (runtime().expect("the runtime starts"), runtime().expect("the runtime starts"));
    let mut lease = first.block_on(async {
        let client = connect(&FakeServer::default());
        let mut lease = client.keep_alive(grant(&client, 60).await);
        lease.renewed().await.expect("the lease exists");
        lease
    });
    drop(first);
    second.block_on(async {
        assert!(matches!(lease.lost().await, Error::LeaseLost(id) if id == lease.lease()));
        assert!(matches!(lease.renewed().await, Err(Error::LeaseLost(_))));
    });
}
