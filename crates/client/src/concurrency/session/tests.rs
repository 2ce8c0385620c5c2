//! Tests of the release of a lock: if it is rejected, is slow, has no response, or starts outside a tokio runtime.
//!
//! Dropping a lock releases it: a background task deletes the lock's key with a `Txn` request. The lease of each
//! session has a time to live of 60 seconds.

use super::*;
use crate::testing::{connect, millis};
use fake_server::{FakeServer, Outcome};
use tokio::time::{sleep, timeout};

/// Returns the number of keys of the lock `a`.
async fn key_count(server: &FakeServer) -> i64 {
    connect(server).get("a/").prefix().await.expect("the server responds").count
}

#[tokio::test(start_paused = true)]
async fn a_lock_whose_release_is_rejected_is_held_until_its_session_closes() {
    let server = FakeServer::default();
    let session = Session::new(&connect(&server), 60).await.expect("the server responds");
    let lock = session.lock("a").await.expect("the lock is free");
    server.queue_outcome("Txn", Outcome::Fail(EtcdError::PermissionDenied));
    drop(lock);
    sleep(millis(1000)).await;
    assert_eq!(key_count(&server).await, 1, "the release is not repeated");
    server.queue_outcome("LeaseRevoke", Outcome::Fail(EtcdError::PermissionDenied));
    let error = session.clone().close().await.expect_err("the user may not revoke the lease");
    assert!(matches!(error, Error::Store(crate::Error::Refused(EtcdError::PermissionDenied))));
    session.close().await.expect("the user may revoke the lease now");
    assert_eq!(key_count(&server).await, 0);
}

#[tokio::test(start_paused = true)]
async fn a_release_without_a_response_is_retried_until_the_lease_expires() {
    let server = FakeServer::default();
    let session = Session::new(&connect(&server), 60).await.expect("the server responds");
    let lock = session.lock("a").await.expect("the lock is free");
    // The task that releases the lock owns a clone of the session, so `weak_session` is valid until that task exits.
    let weak_session = Arc::downgrade(&session.0);
    server.pause();
    drop((lock, session));
    sleep(millis(30_000)).await;
    assert!(weak_session.upgrade().is_some(), "the release is repeated while the lease can exist");
    sleep(millis(31_000)).await;
    assert!(weak_session.upgrade().is_none());
}

#[tokio::test(start_paused = true)]
async fn a_lock_that_is_dropped_on_a_thread_outside_the_runtime_is_released() {
    let server = FakeServer::default();
    let session = Session::new(&connect(&server), 60).await.expect("the server responds");
    let lock = session.lock("a").await.expect("the lock is free");
    std::thread::spawn(move || drop(lock)).join().expect("the thread does not panic");
    sleep(millis(1000)).await;
    assert_eq!(key_count(&server).await, 0);
}

#[test]
fn a_lock_dropped_at_runtime_shutdown_is_held_until_its_lease_expires() {
    let runtime = || tokio::runtime::Builder::new_current_thread().enable_all().build();
    let (first, second) =
        (runtime().expect("the runtime starts"), runtime().expect("the runtime starts"));
    let server = FakeServer::default();
    let (session, lock) = first.block_on(async {
        let session = Session::new(&connect(&server), 60).await.expect("the server responds");
        let lock = session.lock("a").await.expect("the lock is free");
        (session, lock)
    });
    // The first runtime shuts down before it can run the release. The task that renews the lease stops with it.
    drop((lock, first));
    second.block_on(async {
        assert_eq!(key_count(&server).await, 1);
        timeout(millis(10_000), session.lost())
            .await
            .expect("the lease is lost once its renewal task has stopped");
        server.expire(session.lease());
        assert_eq!(key_count(&server).await, 0);
    });
}

/// An `EntryGuard` is the part of a lock that deletes the key when it is dropped. It needs a runtime for that: the
/// current one, or the one in which it was created.
#[tokio::test(start_paused = true)]
async fn a_guard_created_outside_a_runtime_keeps_its_key_until_the_lease_is_revoked() {
    let server = FakeServer::default();
    let session = Session::new(&connect(&server), 60).await.expect("the server responds");
    let put = connect(&server).put("a/1", "").lease(session.lease()).await;
    let revision = put.expect("the lease exists").header.unwrap_or_default().revision;
    let entry = QueueEntry { key: "a/1".into(), revision, lease: session.lease() };
    let clone = session.clone();
    let thread = std::thread::spawn(move || drop(EntryGuard::new(clone, entry)));
    thread.join().expect("the thread does not panic");
    sleep(millis(1000)).await;
    assert_eq!(key_count(&server).await, 1);
    session.close().await.expect("the server responds");
    assert_eq!(key_count(&server).await, 0);
}

/// If the session locked `a` again before the release was complete, it would reuse the old key. The release would then
/// delete that key, and another session could acquire the same lock.
#[tokio::test(start_paused = true)]
async fn a_session_waits_for_a_slow_release_before_it_locks_again() {
    let server = FakeServer::default();
    let session = Session::new(&connect(&server), 60).await.expect("the server responds");
    let other = Session::new(&connect(&server), 60).await.expect("the server responds");
    let lock = session.lock("a").await.expect("the lock is free");
    server.queue_outcome("Txn", Outcome::Delay(millis(1000)));
    drop(lock);
    // The test clock is paused, so this sleep ends only after the release has reached the server.
    sleep(millis(1)).await;
    // The session locks `b` first, so that locking `a` is its second request after the drop. Both requests must wait
    // for the release.
    let (lock_b, lock_a) = tokio::join!(session.lock("b"), session.lock("a"));
    let _locks = (lock_b.expect("the lock is free"), lock_a.expect("the lock was released"));
    sleep(millis(2000)).await;
    let attempt = other.try_lock("a").await.expect("the server responds");
    assert!(attempt.is_none(), "two sessions hold the lock");
}
