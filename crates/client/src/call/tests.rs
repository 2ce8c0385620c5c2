//! Tests of retries and logins: what the client does if a request or response is lost, or a server rejects a call.

use super::{CALL_ATTEMPTS_MAX, CALL_RETRY_DELAY, RETRY_JITTER_PERCENT, jittered};
use crate::pb::{
    AuthenticateRequest, AuthenticateResponse, LeaseGrantRequest, PutRequest, RangeRequest,
    SnapshotResponse, WatchResponse,
};
use crate::testing::{config, connect, millis, times};
use crate::{Client, Code, Config, Error, EtcdError};
use fake_server::{FakeServer, Outcome};
use futures_util::future::join_all;
use std::future::IntoFuture as _;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

#[tokio::test(start_paused = true)]
async fn reads_are_retried_up_to_the_attempt_limit() {
    let _limit = CALL_ATTEMPTS_MAX.set(3);
    let server = FakeServer::default();
    server.put("a", "1");
    let client = config(&server).timeout(None::<Duration>).connect().expect("valid settings");
    for failures in [0, 1, 2, 3, 4] {
        for _ in 0..failures {
            server.queue_outcome("Range", Outcome::Fail(EtcdError::NoLeader));
        }
        let found = client.get("a").await;
        assert_eq!(found.is_ok(), failures < 3, "{failures} failures: {found:?}");
    }
    // Each read makes at most three attempts. So the last read has consumed only three of its four failures.
    assert_eq!(server.requests::<RangeRequest>("Range").len(), 1 + 2 + 3 + 3 + 3);
    client.get("a").await.expect("the attempt after the remaining failure succeeds");
}

#[tokio::test(start_paused = true)]
async fn retries_back_off_once_more_than_half_of_the_endpoints_have_failed() {
    let _delay = CALL_RETRY_DELAY.set(millis(7));
    let _jitter = RETRY_JITTER_PERCENT.set(0);
    // Each case has the number of endpoints, and the time of each of the four attempts in milliseconds.
    for (endpoints, expected) in [(1, [0, 7, 14, 21]), (2, [0, 0, 7, 14]), (4, [0, 0, 0, 7])] {
        let server = FakeServer::default();
        let endpoints = (0..endpoints).map(|nth| format!("http://member-{nth}:1")).collect();
        let config = Config { endpoints, ..config(&server) };
        let client = config.connect().expect("valid settings");
        for _ in 0..3 {
            server.queue_outcome("Range", Outcome::Fail(EtcdError::NoLeader));
        }
        let start = Instant::now();
        client.get("a").await.expect("the fourth attempt succeeds");
        assert_eq!(times(&server, "Range", start), expected);
    }
}

#[test]
fn jitter_varies_the_retry_delay_by_up_to_ten_percent() {
    let _jitter = RETRY_JITTER_PERCENT.set(10);
    let pauses: Vec<u128> = (0..10_000).map(|_| jittered(millis(1000)).as_millis()).collect();
    assert_eq!((pauses.iter().min(), pauses.iter().max()), (Some(&900), Some(&1100)));
}

/// A put that the server may have processed fails with an uncertain result instead of being repeated, because an error
/// is better than a change that is applied twice.
#[tokio::test(start_paused = true)]
async fn puts_are_retried_only_if_the_server_cannot_have_processed_them() {
    // `puts` is the number of times that the server applies the put. `NoSpace` is uncertain because a real member can
    // return it for a change that it has applied.
    for (outcome, puts, result) in [
        (Outcome::RejectStream, 1, "done"),
        (Outcome::LoseRequest, 0, "uncertain"),
        (Outcome::LoseResponse, 1, "uncertain"),
        (Outcome::FailWith(Code::Unavailable, "a proxy restarts"), 0, "uncertain"),
        (Outcome::Fail(EtcdError::LeaderChanged), 0, "uncertain"),
        (Outcome::Fail(EtcdError::NoSpace), 0, "uncertain"),
        (Outcome::Fail(EtcdError::PermissionDenied), 0, "rejected"),
    ] {
        let server = FakeServer::default();
        let client = connect(&server);
        server.queue_outcome("Put", outcome.clone());
        let put = client.put("a", "1").await;
        let actual = match &put {
            Ok(_) => "done",
            Err(error) if error.is_uncertain() => "uncertain",
            Err(_) => "rejected",
        };
        assert_eq!(actual, result, "{outcome:?}: {put:?}");
        let found = client.get("a").await.expect("the next call reconnects");
        assert_eq!(found.kvs.first().map_or(0, |kv| kv.version), puts, "{outcome:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_read_that_a_learner_rejects_is_retried_at_the_next_endpoint() {
    let server = FakeServer::default();
    server.queue_outcome("Range", Outcome::Fail(EtcdError::NotSupportedForLearner));
    // This client has only one endpoint, so it does not retry.
    let result = connect(&server).get("a").await;
    assert!(matches!(result, Err(Error::Refused(EtcdError::NotSupportedForLearner))), "{result:?}");
    server.queue_outcome("Range", Outcome::Fail(EtcdError::NotSupportedForLearner));
    let endpoints = vec!["http://one:1".to_owned(), "http://two:1".to_owned()];
    let client = Config { endpoints, ..config(&server) }.connect().expect("valid settings");
    client.get("a").await.expect("the other member responds");
}

#[tokio::test(start_paused = true)]
async fn a_call_that_times_out_reports_the_last_error() {
    let server = FakeServer::default();
    let client = config(&server).timeout(millis(200)).connect().expect("valid settings");
    for _ in 0..20 {
        server.queue_outcome("Range", Outcome::Fail(EtcdError::NoLeader));
    }
    let start = Instant::now();
    let error = client.get("a").await.expect_err("all attempts fail");
    assert_eq!(error.to_string(), "no answer within 200ms: etcdserver: no leader");
    assert_eq!(start.elapsed(), millis(200));
    let client = config(&server).timeout(Duration::ZERO).connect().expect("valid settings");
    let error = client.put("a", "1").await.expect_err("the timeout is zero");
    assert_eq!(error.to_string(), "no answer within 0ns");
    assert!(server.requests::<PutRequest>("Put").is_empty());
}

#[tokio::test]
async fn requests_and_responses_above_the_size_limits_are_rejected() {
    let server = FakeServer::default();
    server.put("a", "12345");
    let limited = |request, response| {
        config(&server).limits(request, response).connect().expect("valid settings")
    };
    // With a key of one byte, an encoded put is five bytes longer than its value. The response limit of 0 bytes has no
    // effect here, because the client does not send the request.
    limited(10, 0).put("a", "123456").await.expect_err("the request has 11 bytes");
    assert!(server.requests::<PutRequest>("Put").is_empty());
    limited(10, 100).put("a", "12345").await.expect("the request has 10 bytes");
    let error = limited(10, 100).put("a", "123456").await.expect_err("the request has 11 bytes");
    assert_eq!(error.to_string(), "trying to send message larger than max (11 vs. 10)");
    assert_eq!(error.code(), Code::ResourceExhausted);
    let length = prost::Message::encoded_len(
        &limited(10, 100).get("a").await.expect("the response is below the limit"),
    );
    limited(10, length).get("a").await.expect("the response is exactly at the limit");
    let error =
        limited(10, length - 1).get("a").await.expect_err("the response is one byte too long");
    let expected = format!("grpc: received message larger than max ({length} vs. {})", length - 1);
    assert_eq!(error.to_string(), expected);
    let error =
        limited(10, 5).delete("a").prev_kv().await.expect_err("the response exceeds the limit");
    assert!(error.is_uncertain(), "the key was deleted");
}

#[tokio::test(start_paused = true)]
async fn a_lease_grant_with_an_id_is_not_retried_after_a_lost_response() {
    let server = FakeServer::default();
    server.queue_outcome("LeaseGrant", Outcome::LoseResponse);
    let grant = connect(&server).grant_request(LeaseGrantRequest { ttl: 10, id: 7 }).await;
    assert!(grant.as_ref().is_err_and(Error::is_uncertain), "the lease exists: {grant:?}");
}

/// A client that was created with only `http` endpoints must still be able to use TLS. The fake server has no TLS, so
/// the test only checks that the connection does not fail for lack of a TLS configuration in the client.
#[tokio::test]
async fn endpoints_without_tls_can_be_replaced_by_endpoints_with_tls() {
    let address = FakeServer::default().listen().await;
    let client = Client::connect([format!("http://{address}")]).expect("valid settings");
    client.set_endpoints([format!("https://{address}")]).expect("a valid endpoint");
    let pool = client.caller().pool().clone();
    let failed = async {
        loop {
            if let Some(error) = pool.last_errors() {
                return error;
            }
            sleep(millis(1)).await;
        }
    };
    let error = tokio::select! {
        found = client.get("a") => panic!("the server has no TLS: {found:?}"),
        error = failed => error,
    };
    assert!(!error.contains("requires TLS, which is not configured"), "{error}");
}

fn logins(server: &FakeServer) -> usize {
    server.requests::<AuthenticateRequest>("Authenticate").len()
}

/// Returns a client that logs in as the user `ann`.
fn ann(server: &FakeServer) -> Client {
    config(server).user("ann", "secret").connect().expect("valid settings")
}

#[tokio::test(start_paused = true)]
async fn calls_that_fail_with_an_expired_token_share_one_login() {
    let server = FakeServer::default();
    server.require_login("ann", "secret");
    let client = ann(&server);
    for round in 1..=3 {
        let puts = ["a", "b", "c", "d"].map(|key| client.put(key, "1").into_future());
        for put in join_all(puts).await {
            put.expect("the client logs in again");
        }
        assert_eq!(logins(&server), round);
        server.expire_tokens();
    }
    // In the second and third round, each of the four puts is sent twice: with the expired token, and with the new one.
    assert_eq!(server.requests::<PutRequest>("Put").len(), 4 + 8 + 8);
}

#[tokio::test(start_paused = true)]
async fn logins_survive_lost_connections_and_fail_with_a_wrong_password() {
    let server = FakeServer::default();
    server.require_login("ann", "secret");
    server.queue_outcome("Authenticate", Outcome::LoseResponse);
    ann(&server).put("a", "1").await.expect("the put is sent after the login succeeds");
    server.queue_outcome("Authenticate", Outcome::LoseRequest);
    ann(&server).log_in().await.expect("the second attempt succeeds");
    // The server has received all of the four attempts except the lost request.
    assert_eq!(logins(&server), 3);
    let wrong = config(&server).user("ann", "guess").connect().expect("valid settings");
    let errors = [wrong.log_in().await.err(), wrong.put("a", "2").await.err()];
    for error in errors {
        assert!(matches!(error, Some(Error::Refused(EtcdError::AuthFailed))), "{error:?}");
    }
    assert_eq!(logins(&server), 5);
}

#[tokio::test(start_paused = true)]
async fn a_client_with_a_user_works_before_and_after_logins_are_required() {
    let server = FakeServer::default();
    let client = ann(&server);
    for _ in 0..2 {
        client.put("a", "1").await.expect("no login is required");
    }
    assert_eq!(logins(&server), 1, "the client remembers that authentication is disabled");
    server.require_login("ann", "secret");
    client.put("a", "2").await.expect("the client logs in");
    // A client with a fixed token cannot log in to get another one.
    let other = client.with_token("another").expect("a valid token");
    let error = other.get("a").await.expect_err("the token is unknown");
    assert!(matches!(error, Error::Refused(EtcdError::InvalidAuthToken)), "{error}");
    assert_eq!(logins(&server), 2);
}

#[tokio::test(start_paused = true)]
async fn logins_and_lease_renewals_that_a_learner_rejects_are_retried() {
    let server = FakeServer::default();
    server.require_login("ann", "secret");
    let connect = || {
        let endpoints = vec!["http://one:1".to_owned(), "http://two:1".to_owned()];
        let config = Config { endpoints, ..config(&server) };
        config.user("ann", "secret").connect().expect("valid settings")
    };
    server.queue_outcome("Authenticate", Outcome::Fail(EtcdError::NotSupportedForLearner));
    connect().put("a", "1").await.expect("the other member accepts the login");
    for error in [EtcdError::NotSupportedForLearner, EtcdError::NoLeader] {
        server.queue_outcome("Authenticate", Outcome::Fail(error));
        connect().log_in().await.expect("the second attempt succeeds");
    }
    let client = connect();
    let lease = client.grant(10).await.expect("the server responds").id;
    server.queue_outcome("LeaseKeepAlive", Outcome::Fail(EtcdError::NotSupportedForLearner));
    client.keep_alive_once(lease).await.expect("the other member renews the lease");
}

#[tokio::test(start_paused = true)]
async fn a_member_without_a_leader_can_be_backed_up() {
    let server = FakeServer::default();
    server.lose_leader();
    let part = SnapshotResponse { blob: "data".into(), ..SnapshotResponse::default() };
    server.queue_outcome("Snapshot", Outcome::message(&part));
    let mut snapshot = connect(&server).snapshot().await.expect("the server responds");
    assert_eq!(snapshot.next().await.expect("no leader is required"), Some(part));
    // Unlike a snapshot, a watch requires a leader: a member without one misses the changes that the others commit.
    let client = config(&server).timeout(millis(100)).connect().expect("valid settings");
    client.watch("a").await.expect_err("a watch requires a leader");
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_renews_an_expired_token() {
    let server = FakeServer::default();
    server.require_login("ann", "secret");
    let client = ann(&server);
    client.put("a", "1").await.expect("the client logs in");
    server.expire_tokens();
    let part = SnapshotResponse { blob: "data".into(), ..SnapshotResponse::default() };
    // The attempt with the expired token is rejected, but also consumes an outcome.
    for _ in 0..2 {
        server.queue_outcome("Snapshot", Outcome::message(&part));
    }
    let mut snapshot = client.snapshot().await.expect("the server responds");
    assert_eq!(snapshot.next().await.expect("the client logs in again"), Some(part));
    assert_eq!(snapshot.next().await.expect("the snapshot is complete"), None);
    assert_eq!(logins(&server), 2);
    server.expire_tokens();
    let mut snapshot = client.snapshot().await.expect("the server responds");
    server.require_login("ann", "another password");
    let error = snapshot.next().await.expect_err("the client cannot log in again");
    assert!(matches!(error, Error::Refused(EtcdError::AuthFailed)), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_lease_grant_without_an_id_is_retried_after_a_lost_response() {
    let server = FakeServer::default();
    let client = connect(&server);
    server.queue_outcome("LeaseGrant", Outcome::LoseResponse);
    let lease = client.grant(10).await.expect("the second attempt succeeds").id;
    client.put("a", "1").lease(lease).await.expect("the lease exists");
}

/// `AuthOldRevision` means that users or roles changed while the server processed the call. A client without a token,
/// such as one with a client certificate, repeats the call. A client with a fixed token cannot renew it, and fails.
#[tokio::test(start_paused = true)]
async fn an_old_auth_revision_is_retried_without_a_token_but_not_with_a_fixed_one() {
    let server = FakeServer::default();
    for (token, is_repeated) in [(None, true), (Some("0"), false)] {
        server.queue_outcome("Put", Outcome::Fail(EtcdError::AuthOldRevision));
        let config = Config { token: token.map(str::to_owned), ..config(&server) };
        let put = config.connect().expect("valid settings").put("a", "1").await;
        assert_eq!(put.is_ok(), is_repeated, "{token:?}: {put:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn streams_continue_with_a_new_token() {
    let server = FakeServer::default();
    server.require_login("ann", "secret");
    let client = ann(&server);
    let mut watcher = client.watch("a").await.expect("the client logs in");
    let mut lease = client.keep_alive(client.grant(10).await.expect("the server responds").id);
    lease.renewed().await.expect("the lease exists");
    for value in ["1", "2"] {
        server.expire_tokens();
        server.disconnect();
        server.put("a", value);
        let event = watcher.next().await.expect("the watch continues").events.remove(0);
        assert_eq!(event.kv.expect("an event has a key").value, value);
        lease.renewed().await.expect("the lease exists");
    }
    // A client with a fixed token cannot replace it. The fake server numbers its tokens, and token 1 has expired.
    server.expire_tokens();
    let fixed = client.with_token("1").expect("a valid token");
    let is_invalid_token = |error| matches!(error, Error::Refused(EtcdError::InvalidAuthToken));
    assert!(is_invalid_token(fixed.watch("a").await.expect_err("the token is too old")));
    assert!(is_invalid_token(fixed.keep_alive(lease.lease()).lost().await));
}

#[tokio::test(start_paused = true)]
async fn a_watch_can_use_a_member_without_a_leader_if_the_settings_permit_it() {
    let server = FakeServer::default();
    server.lose_leader();
    let client = config(&server).requires_leader(false).connect().expect("valid settings");
    let mut watcher = client.watch("a").await.expect("no leader is required");
    server.put("a", "1");
    assert_eq!(watcher.next().await.expect("the watch continues").events.len(), 1);
}

/// A member checks the token when it creates a watch, not when the stream is opened. So it reports an invalid token as
/// the reason of a canceled watch, and the client must recognize this text and log in again.
#[tokio::test(start_paused = true)]
async fn a_watch_that_is_canceled_because_of_its_token_starts_again_with_a_new_one() {
    let server = FakeServer::default();
    server.require_login("ann", "secret");
    for prefix in ["", "rpc error: code = Unauthenticated desc = "] {
        let canceled = WatchResponse {
            watch_id: -1,
            created: true,
            canceled: true,
            cancel_reason: format!("{prefix}{}", EtcdError::InvalidAuthToken),
            ..WatchResponse::default()
        };
        server.queue_outcome("Watch", Outcome::message(&canceled));
        let (client, before) = (ann(&server), logins(&server));
        let _watcher = client.watch("a").await.expect("the second attempt succeeds");
        assert_eq!(logins(&server), before + 2);
    }
}

#[tokio::test(start_paused = true)]
async fn streams_retry_a_login_without_a_leader_and_report_a_wrong_password() {
    let server = FakeServer::default();
    server.require_login("ann", "secret");
    server.queue_outcome("Authenticate", Outcome::Fail(EtcdError::NoLeader));
    let mut watcher = ann(&server).watch("a").await.expect("the second login succeeds");
    server.put("a", "1");
    watcher.next().await.expect("the watch continues");
    let lease = ann(&server).grant(10).await.expect("the server responds").id;
    server.queue_outcome("Authenticate", Outcome::Fail(EtcdError::NoLeader));
    ann(&server).keep_alive(lease).renewed().await.expect("the second login succeeds");
    server.queue_outcome("Authenticate", Outcome::Fail(EtcdError::NoLeader));
    ann(&server).snapshot().await.expect("the second login succeeds");
    let wrong = config(&server).user("ann", "guess").connect().expect("valid settings");
    let errors = [
        wrong.watch("a").await.err(),
        Some(wrong.keep_alive(lease).lost().await),
        wrong.snapshot().await.err(),
    ];
    for error in errors {
        assert!(matches!(error, Some(Error::Refused(EtcdError::AuthFailed))), "{error:?}");
    }
}

/// All watches of a client share one stream. The client replaces the stream if a watch is canceled for an invalid
/// token. A watch that is canceled for a compaction must not affect the stream.
#[tokio::test(start_paused = true)]
async fn a_compacted_watch_does_not_end_the_other_watches_of_a_logged_in_client() {
    let server = FakeServer::default();
    server.require_login("ann", "secret");
    let first = server.put("a", "1");
    server.compact(server.put("a", "2"));
    let client = ann(&server);
    let mut other = client.watch("b").await.expect("the watch starts");
    let mut compacted = client.watch("a").revision(first).await.expect("the watch starts");
    let ended = timeout(millis(10_000), compacted.next()).await.expect("the watch ends");
    assert!(matches!(ended, Err(Error::Compacted(_))), "{ended:?}");
    server.put("b", "1");
    let response = timeout(millis(10_000), other.next()).await.expect("an event arrives in time");
    assert_eq!(response.expect("the watch continues").events.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_is_retried_after_an_old_auth_revision() {
    let server = FakeServer::default();
    let part = SnapshotResponse { blob: "data".into(), ..SnapshotResponse::default() };
    server.queue_outcome("Snapshot", Outcome::Fail(EtcdError::AuthOldRevision));
    server.queue_outcome("Snapshot", Outcome::message(&part));
    let mut snapshot = connect(&server).snapshot().await.expect("the server responds");
    assert_eq!(snapshot.next().await.expect("the second attempt succeeds"), Some(part));
}

#[tokio::test]
async fn concurrent_calls_attempt_one_login_if_authentication_is_disabled() {
    let server = FakeServer::default();
    let client = ann(&server);
    let puts = ["a", "b", "c", "d"].map(|key| client.put(key, "1").into_future());
    for put in join_all(puts).await {
        put.expect("no login is required");
    }
    assert_eq!(logins(&server), 1);
}

#[tokio::test]
async fn conflicting_credentials_and_malformed_tokens_are_rejected() {
    let error = |config: Config| config.connect().expect_err("invalid settings").to_string();
    let config = || Config::new(["http://a.test:1"]);
    assert!(error(config().token("a").user("ann", "secret")).contains("a token and a user"));
    assert!(error(config().token("a\nb")).contains("invalid characters"));
    let server = FakeServer::default();
    let response = AuthenticateResponse { token: "a\nb".to_owned(), ..<_>::default() };
    server.queue_outcome("Authenticate", Outcome::message(&response));
    let error = ann(&server).put("a", "1").await.expect_err("the token is invalid");
    assert_eq!(error.code(), Code::Internal, "{error}");
    assert!(server.requests::<PutRequest>("Put").is_empty());
}

#[tokio::test]
async fn a_response_without_a_message_is_an_uncertain_internal_error() {
    let server = FakeServer::default();
    server.queue_outcome("Put", Outcome::Respond(Vec::new()));
    let error = connect(&server).put("a", "1").await.expect_err("the response has no message");
    assert!(error.is_uncertain() && error.code() == Code::Internal, "{error}");
}
