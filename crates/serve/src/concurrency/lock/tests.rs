//! Tests of the Lock service with a store in memory.
//!
//! `FakeStore::new` takes the ids of the leases that exist. The store starts at revision 1. The key of a client is the
//! name of the lock, a slash, and the id of the client's lease in hexadecimal.
//!
//! A client that waits for the lock blocks in a watch. `wait_for_idle_watches(n)` returns when clients have blocked `n`
//! times since the store was created.

use super::super::fake_store::{FIRST_LEASE, FakeStore, revision, status_of};
use super::*;
use api::etcdserverpb::WatchResponse;
use grpc::Code;
use std::future::pending;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

/// Returns a request for the lock "l". With the lease 0, the service grants a new lease.
fn request(lease: i64) -> LockRequest {
    LockRequest { name: "l".into(), lease }
}

async fn acquire(store: &FakeStore, lease: i64) -> LockResponse {
    lock(store, request(lease), pending()).await.unwrap()
}

/// Requests the lock in a new task. Returns the task, and a sender that cancels the request, as a client does that
/// disconnects. Dropping the sender does not cancel the request.
fn start(
    store: &FakeStore,
    lease: i64,
) -> (JoinHandle<Result<LockResponse>>, oneshot::Sender<CancelReason>) {
    let (sender, receiver) = oneshot::channel();
    let store = store.clone();
    let canceled = async {
        match receiver.await {
            Ok(canceled) => canceled,
            Err(_) => pending().await,
        }
    };
    (tokio::spawn(async move { lock(&store, request(lease), Box::pin(canceled)).await }), sender)
}

#[tokio::test]
async fn a_free_lock_is_acquired_immediately() {
    let store = FakeStore::new(&[0xab]);
    let first = acquire(&store, 0xab).await;
    assert_eq!(first.key, "l/ab");
    assert_eq!(revision(first.header), 2);
    // A second request with the same lease returns the same key, and writes nothing.
    let again = acquire(&store, 0xab).await;
    assert_eq!((again.key, store.revision()), (first.key.clone(), 2));
    // The second unlock succeeds too, although the key does not exist any more.
    for _ in 0..2 {
        let unlocked = unlock(&store, UnlockRequest { key: first.key.clone() }).await.unwrap();
        assert_eq!((revision(unlocked.header), store.keys()), (3, vec![]));
    }
}

#[tokio::test]
async fn a_request_without_a_lease_gets_one_for_a_minute() {
    let store = FakeStore::new(&[-0x7b]);
    assert_eq!(acquire(&store, 0).await.key, format!("l/{FIRST_LEASE:x}"));
    let granted: Vec<_> = store.granted().iter().map(|grant| (grant.ttl, grant.id)).collect();
    // The TTL is 60 seconds, and the id 0 lets the store choose an id.
    assert_eq!(granted, [(60, 0)]);
    // An empty name and a negative lease id are valid too.
    let other = LockRequest { name: "".into(), lease: -0x7b };
    assert_eq!(lock(&store, other, pending()).await.unwrap().key, "/-7b");
}

#[tokio::test]
async fn waiting_clients_get_the_lock_in_order() {
    let store = FakeStore::new(&[1, 2, 3]);
    acquire(&store, 1).await;
    let (second, _cancel_second) = start(&store, 2);
    store.wait_for_idle_watches(1).await;
    let (third, _cancel_third) = start(&store, 3);
    store.wait_for_idle_watches(2).await;
    assert_eq!(store.keys(), ["l/1", "l/2", "l/3"]);
    store.revoke(1);
    let second = second.await.unwrap().unwrap();
    assert_eq!(second.key, "l/2");
    assert!(!third.is_finished());
    unlock(&store, UnlockRequest { key: second.key }).await.unwrap();
    let third = third.await.unwrap().unwrap();
    assert_eq!((third.key, revision(third.header)), ("l/3".into(), store.revision()));
}

#[tokio::test]
async fn a_waiting_request_fails_if_its_lease_was_revoked() {
    let store = FakeStore::new(&[1, 2]);
    acquire(&store, 1).await;
    let (second, _cancel_second) = start(&store, 2);
    store.wait_for_idle_watches(1).await;
    // The waiting client notices the loss of its own key only after the holder's key is deleted too.
    store.revoke(2);
    store.revoke(1);
    let error = second.await.unwrap().unwrap_err();
    assert_eq!(status_of(error), (Code::Unknown, "mutex: session is expired".to_owned()));
}

#[tokio::test]
async fn a_cancelled_request_deletes_its_key() {
    for (canceled, code, text) in [
        (CancelReason::Canceled, Code::Cancelled, "context canceled"),
        (CancelReason::DeadlineExceeded, Code::DeadlineExceeded, "context deadline exceeded"),
    ] {
        let store = FakeStore::new(&[1, 2]);
        acquire(&store, 1).await;
        let (second, sender) = start(&store, 2);
        store.wait_for_idle_watches(1).await;
        sender.send(canceled).unwrap();
        let error = second.await.unwrap().unwrap_err();
        assert_eq!(status_of(error), (code, text.to_owned()));
        assert_eq!(store.keys(), ["l/1"]);
    }
}

/// etcd's errors keep their text, and get the code `Unknown`. An error whose text is not one of etcd's keeps its code.
#[tokio::test]
async fn etcds_errors_get_the_code_unknown_and_others_keep_their_code() {
    let store = FakeStore::new(&[]);
    let error = lock(&store, request(5), pending()).await.unwrap_err();
    let text = "etcdserver: requested lease not found".to_owned();
    assert_eq!(status_of(error), (Code::Unknown, text));
    let error = unlock(&store, UnlockRequest::default()).await.unwrap_err();
    assert_eq!(status_of(error), (Code::Unknown, "etcdserver: key is not provided".to_owned()));
    store.fail_all(client::Error::of_status(Code::Unavailable, "something new".to_owned()));
    let error = lock(&store, request(0), pending()).await.unwrap_err();
    assert_eq!(status_of(error), (Code::Unavailable, "something new".to_owned()));
}

/// A client waits for the lock by watching the key of its predecessor. If that watch ends, the request fails, and the
/// client's key is deleted. Each row has the last response of the watch, and the resulting error.
#[tokio::test]
async fn a_waiting_request_fails_and_deletes_its_key_if_its_watch_ends() {
    let compacted = WatchResponse { compact_revision: 5, canceled: true, ..Default::default() };
    let canceled = |reason: &str| WatchResponse {
        canceled: true,
        cancel_reason: reason.to_owned(),
        ..Default::default()
    };
    let etcd_error = "etcdserver: permission denied";
    for (end, code, text) in [
        (compacted, Code::Unknown, "etcdserver: mvcc: required revision has been compacted"),
        // etcd's Go client reports a cancellation without a reason as this error.
        (canceled(""), Code::Unknown, "etcdserver: mvcc: required revision is a future revision"),
        (canceled(etcd_error), Code::Unknown, etcd_error),
        (canceled("other"), Code::FailedPrecondition, "other"),
        // The watch ends without a cancellation: its last response is empty.
        (WatchResponse::default(), Code::Unknown, "lost watcher waiting for delete"),
    ] {
        let store = FakeStore::new(&[1, 2]);
        acquire(&store, 1).await;
        let (second, _cancel_second) = start(&store, 2);
        store.wait_for_idle_watches(1).await;
        store.end_watches(end);
        let error = second.await.unwrap().unwrap_err();
        assert_eq!(status_of(error), (code, text.to_owned()));
        assert_eq!(store.keys(), ["l/1"]);
    }
}
