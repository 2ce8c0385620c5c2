//! Tests of how long the background tasks sleep between two checks.
//!
//! Most tests have this setup:
//! - `single` is the member under test. Only the test advances its clock.
//! - `server` is the `Server` that the task needs. It has the state of `single`.
//! - `running` is an unrelated member. It supplies the threads and connections that `server` needs and `single` lacks.
//! - `other` is a mock of the leader of `running`. It responds to every request with 404.

use super::*;
use crate::peer_api::mock::MockMember;
use crate::shared::waiters::RequestKind;
use crate::simulated::testing::SingleMember;
use crate::test_clock::assert_waits;
use apply::Reply;
use std::pin::pin;
use tokio::time::timeout;

#[tokio::test]
async fn requests_are_checked_when_one_may_have_timed_out() {
    let millis = Duration::from_millis;
    let other = MockMember::start(|_, _| (404, Vec::new()));
    let (_dir, running) = other.start_real_follower().await;
    let single = SingleMember::start(Config::default());
    let server = single.handle(&running);
    tokio::time::pause();
    let (request_timeout, now) = (server.config().request_timeout(), server.shared.now());
    // Without requests, the task sleeps for a whole request timeout: a request that arrives later cannot expire sooner.
    assert_waits(request_timeout, expire_waiters(server.clone())).await;
    // With a request, the task sleeps for the request's `remaining` milliseconds, but at least for the period of 200 ms.
    for (id, (remaining, pause)) in (1..).zip([(2000, 2000), (201, 201), (199, 200)]) {
        let limit = millis(remaining);
        assert!(server.shared.waiters.register(
            id,
            RequestKind::Read,
            now,
            limit,
            (Box::new(drop), None)
        ));
        assert_waits(millis(pause), expire_waiters(server.clone())).await;
        server.shared.waiters.complete(|| now, [(id, Ok(Reply::Done))]);
    }
    assert_eq!(server.metrics().reads_slow.get(), 0, "no request has timed out");
    tokio::time::resume();
    running.stop().await;
}

/// `reads_slow` increases at most once per request timeout. Three reads time out: at the times `t`,
/// `t + request_timeout - 1 ms` and `t + request_timeout`. Only the first and the third are counted.
#[tokio::test]
async fn slow_reads_are_counted_once_in_each_request_timeout() {
    let other = MockMember::start(|_, _| (404, Vec::new()));
    let (_dir, running) = other.start_real_follower().await;
    let single = SingleMember::start(Config::default());
    let server = single.handle(&running);
    tokio::time::pause();
    let mut task = pin!(expire_waiters(server.clone()));
    let (request_timeout, millisecond) =
        (server.config().request_timeout(), Duration::from_millis(1));
    let pauses = [millisecond, request_timeout - millisecond, millisecond];
    for (id, (pause, count)) in (1..).zip(pauses.into_iter().zip([1, 1, 2])) {
        single.advance_clock(pause);
        // The start and the timeout of the read, which has therefore already expired.
        let (now, limit) = (server.shared.now(), Duration::ZERO);
        assert!(server.shared.waiters.register(
            id,
            RequestKind::Read,
            now,
            limit,
            (Box::new(drop), None)
        ));
        let next_check = timeout(request_timeout * 3 / 2, &mut task).await;
        assert!(next_check.is_err(), "the task does not end");
        assert_eq!(server.metrics().reads_slow.get(), count, "read {id}");
    }
    tokio::time::resume();
    running.stop().await;
}
