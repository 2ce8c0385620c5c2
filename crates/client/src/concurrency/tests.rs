//! Tests of locks and transactions with a fake server, which a test can make fail or respond late.

use super::retrying_store::REPEAT_PAUSE;
use super::{CancelReason, Error, Lock, Result, Session};
use crate::call::RETRY_JITTER_PERCENT;
use crate::internal::{Events, Store, steps};
use crate::pb::{
    DeleteRangeRequest, DeleteRangeResponse, RangeRequest, RangeResponse, TxnRequest, TxnResponse,
    WatchResponse,
};
use crate::testing::{connect, millis};
use crate::{Client, EtcdError};
use bytes::Bytes;
use fake_server::{FakeServer, Outcome};
use futures_util::future::join_all;
use net::{Boxed, boxed};
use std::cell::RefCell;
use std::future::pending;
use testkit::Rng;
use tokio::time::{Instant, sleep, timeout};

#[tokio::test(start_paused = true)]
async fn a_lock_is_released_although_the_server_is_overloaded() {
    let _limits = (RETRY_JITTER_PERCENT.set(0), REPEAT_PAUSE.set(millis(70)));
    let server = FakeServer::default();
    let client = connect(&server);
    let first = Session::new(&client, 60).await.expect("the server responds");
    let second = Session::new(&client, 60).await.expect("the server responds");
    let lock = first.lock("a").await.expect("the lock is free");
    server.queue_outcome("Txn", Outcome::Fail(EtcdError::TooManyRequests));
    let start = Instant::now();
    drop(lock);
    // The test clock is paused, so this sleep ends only after the server has rejected the release.
    sleep(millis(1)).await;
    let lock = timeout(millis(10_000), second.lock("a")).await;
    let _lock =
        lock.expect("the first session has released the lock").expect("the server responds");
    // The release was repeated after `REPEAT_PAUSE`.
    assert_eq!(start.elapsed(), millis(70));
}

#[tokio::test(start_paused = true)]
async fn a_session_can_lock_after_a_canceled_attempt() {
    let server = FakeServer::default();
    let client = connect(&server);
    let first = Session::new(&client, 60).await.expect("the server responds");
    let second = Session::new(&client, 60).await.expect("the server responds");
    let held = first.lock("a").await.expect("the lock is free");
    let canceled = timeout(millis(100), second.lock("a")).await;
    assert!(canceled.is_err(), "the first session has the lock");
    let waiting = timeout(millis(10_000), second.lock("a"));
    let (lock, unlocked) = tokio::join!(waiting, held.unlock());
    unlocked.expect("the first session had the lock");
    let lock = lock.expect("the lock is free").expect("the server responds");
    // The cleanup of the canceled attempt must not have deleted the key of the second attempt.
    lock.unlock().await.expect("the second session has the lock");
}

/// Another client changes both keys while the server delays the second read. Both reads must return the old values.
#[tokio::test(start_paused = true)]
async fn concurrent_first_reads_of_a_transaction_have_the_same_revision() {
    let server = FakeServer::default();
    for key in ["a", "b"] {
        server.put(key, "before");
    }
    for delay in [0, 10] {
        server.queue_outcome("Range", Outcome::Delay(millis(delay)));
    }
    let other_client = async {
        sleep(millis(5)).await;
        for key in ["a", "b"] {
            server.put(key, "after");
        }
    };
    let client = connect(&server);
    let reads = client.atomically(async |keys| {
        let (a, b) = tokio::join!(keys.get("a"), keys.get("b"));
        Ok([a?, b?])
    });
    let (values, ()) = tokio::join!(reads, other_client);
    assert_eq!(
        values.expect("the server responds"),
        [Some("before".into()), Some("before".into())]
    );
}

/// The access of a session to a lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Access {
    Exclusive,
    Shared,
}

/// The present and past owners of a lock.
#[derive(Debug, Default)]
struct Owners {
    present: Vec<Access>,
    /// The highest [`Lock::revision`] of an exclusive owner so far.
    last_exclusive: i64,
    /// The highest [`Lock::revision`] of any owner so far.
    last_any: i64,
}

impl Owners {
    /// Adds an owner whose lock has this revision. Checks that only shared owners overlap, and that the revision
    /// exceeds those of all earlier owners that exclude this one.
    fn add(&mut self, access: Access, revision: i64) {
        let can_share = access == Access::Shared && !self.present.contains(&Access::Exclusive);
        assert!(self.present.is_empty() || can_share, "{access:?} with {:?}", self.present);
        let earlier = if access == Access::Shared { self.last_exclusive } else { self.last_any };
        assert!(revision > earlier, "the lock revision {revision} does not exceed {earlier}");
        self.present.push(access);
        self.last_any = self.last_any.max(revision);
        if access == Access::Exclusive {
            self.last_exclusive = revision;
        }
    }

    fn remove(&mut self, access: Access) {
        let index = self
            .present
            .iter()
            .position(|owner| *owner == access)
            .expect("the owner was added before");
        self.present.swap_remove(index);
    }
}

/// Attempts to acquire a lock in a random way: a read-write lock if `is_read_write` is true, otherwise a mutex. Returns
/// `None` if `try_lock` finds that another session owns the lock, or if a timeout cancels the attempt.
async fn acquire(
    session: &Session,
    is_read_write: bool,
    random: &mut Rng,
) -> Result<Option<(Lock, Access)>> {
    // A mutex is always exclusive, so the first arm ignores the random number. For a read-write lock, the number
    // selects the access.
    let (access, waiting): (_, Boxed<'_, Result<Lock>>) = match random.below(2) {
        _ if !is_read_write => (Access::Exclusive, boxed(session.lock("l"))),
        0 => (Access::Exclusive, boxed(session.write_lock("l"))),
        _ => (Access::Shared, boxed(session.read_lock("l"))),
    };
    match random.below(4) {
        0 if !is_read_write => Ok(session.try_lock("l").await?.map(|lock| (lock, access))),
        1 => match timeout(millis(random.below(8)), waiting).await {
            Ok(lock) => Ok(Some((lock?, access))),
            Err(_) => Ok(None),
        },
        _ => Ok(Some((waiting.await?, access))),
    }
}

/// Competes for a lock, and releases it in different ways.
async fn compete(client: &Client, is_read_write: bool, owners: &RefCell<Owners>, mut random: Rng) {
    let session = Session::new(client, 60).await.expect("the server responds");
    for _ in 0..8 {
        sleep(millis(random.below(10))).await;
        // Acquiring and releasing can fail. The test checks at its end that no such failure has left a key behind.
        let Ok(Some((lock, access))) = acquire(&session, is_read_write, &mut random).await else {
            continue;
        };
        owners.borrow_mut().add(access, lock.revision());
        sleep(millis(random.below(5))).await;
        owners.borrow_mut().remove(access);
        match random.below(3) {
            0 => drop(lock),
            _ => drop(lock.unlock().await),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn locks_exclude_conflicting_owners_and_are_free_afterwards_despite_failures() {
    for seed in 0..15 {
        let mut random = Rng::new(seed);
        let is_read_write = random.one_in(2);
        let server = FakeServer::default();
        let client = connect(&server);
        let owners = RefCell::default();
        let generators: Vec<Rng> = (0..4).map(|_| Rng::new(random.next_u64())).collect();
        let sessions =
            generators.into_iter().map(|random| compete(&client, is_read_write, &owners, random));
        let failures = async {
            for _ in 0..20 {
                sleep(millis(random.below(15))).await;
                match random.below(5) {
                    0 => server.disconnect(),
                    1 => server.compact(server.put("other", "")),
                    2 => server.queue_outcome("Txn", Outcome::LoseResponse),
                    3 => server.queue_outcome("Txn", Outcome::Fail(EtcdError::TooManyRequests)),
                    _ => server.queue_outcome("Range", Outcome::Delay(millis(7))),
                }
            }
        };
        let all = timeout(millis(600_000), async { tokio::join!(join_all(sessions), failures) });
        all.await.unwrap_or_else(|_| panic!("seed {seed}: a session waits for ever"));
        // The keys of canceled attempts and dropped locks are deleted in the background.
        sleep(millis(10_000)).await;
        let keys = client.get("l/").prefix().await.expect("the server responds").kvs;
        assert_eq!(keys, [], "seed {seed}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_lock_that_could_not_be_released_is_released_later() {
    let server = FakeServer::default();
    let client = connect(&server);
    let first = Session::new(&client, 60).await.expect("the server responds");
    let second = Session::new(&client, 60).await.expect("the server responds");
    let lock = first.lock("a").await.expect("the lock is free");
    // `unlock` returns the first error, and starts a release in the background. That release receives the second error,
    // and is repeated.
    server.queue_outcome("Txn", Outcome::Fail(EtcdError::NoLeader));
    server.queue_outcome("Txn", Outcome::FailWith(crate::Code::Cancelled, "a proxy stops"));
    lock.unlock().await.expect_err("the release fails with NoLeader");
    let lock = timeout(millis(1000), second.lock("a"))
        .await
        .expect("the release is retried in the background");
    lock.expect("the lock is free").unlock().await.expect("the session has the lock");
}

/// A member's lock service calls `steps::lock` for a client, and does not renew the client's lease. So the lease can
/// expire during the wait.
#[tokio::test(start_paused = true)]
async fn a_lease_that_expires_during_the_wait_gets_no_lock() {
    let server = FakeServer::default();
    let client = connect(&server);
    let prefix = steps::prefix(b"a");
    let first = client.grant(10).await.expect("the server responds").id;
    let second = client.grant(10).await.expect("the server responds").id;
    let lock = async |lease| {
        let locked = steps::lock(&client, &prefix, lease, pending::<CancelReason>()).await;
        locked.map(|(entry, _)| entry)
    };
    let owner = lock(first).await.expect("the lock is free");
    assert_eq!(owner.key, steps::entry_key(&prefix, first));
    let (waiting, ()) = tokio::join!(timeout(millis(1000), lock(second)), async {
        sleep(millis(10)).await;
        server.expire(second);
        sleep(millis(10)).await;
        server.expire(first);
    });
    let waited = waiting.expect("the first lease has expired too");
    assert!(matches!(waited, Err(Error::SessionExpired)), "{waited:?}");
}

#[tokio::test(start_paused = true)]
async fn closing_a_session_releases_its_lock_despite_a_lost_revoke_response() {
    let server = FakeServer::default();
    let client = connect(&server);
    let session = Session::new(&client, 60).await.expect("the server responds");
    let _lock = session.lock("a").await.expect("the lock is free");
    let other = Session::new(&client, 60).await.expect("the server responds");
    assert!(other.try_lock("a").await.expect("the server responds").is_none());
    assert_eq!(client.get("a/").prefix().await.expect("the server responds").count, 1);
    server.queue_outcome("LeaseRevoke", Outcome::LoseResponse);
    session.close().await.expect("close succeeds if the lease is already revoked");
    assert!(other.try_lock("a").await.expect("the server responds").is_some());
}

#[tokio::test(start_paused = true)]
async fn a_call_whose_key_has_moved_to_the_end_of_the_queue_does_not_get_the_lock() {
    let client = connect(&FakeServer::default());
    let session = async || Session::new(&client, 60).await.expect("the server responds");
    let (holder, moved, other) = (session().await, session().await, session().await);
    let held = holder.lock("a").await.expect("the lock is free");
    let lock_after = |delay, session: &Session| {
        let session = session.clone();
        tokio::spawn(boxed(async move {
            sleep(millis(delay)).await;
            session.lock("a").await
        }))
    };
    let first_call = lock_after(0, &moved);
    sleep(millis(1)).await;
    // All calls of a session share one key, which the failed attempt deletes.
    assert!(moved.try_lock("a").await.expect("the server responds").is_none());
    let (other_call, second_call) = (lock_after(0, &other), lock_after(1, &moved));
    sleep(millis(2)).await;
    held.unlock().await.expect("the server responds");
    let _lock = other_call.await.unwrap().expect("its key is the oldest");
    assert!(matches!(first_call.await.unwrap(), Err(Error::SessionExpired)));
    assert!(!second_call.is_finished());
}

#[test]
fn keys_of_negative_leases_have_the_same_format_as_in_go() {
    for (lease, key) in [(0x1f, "a/1f"), (-0x1f, "a/-1f"), (i64::MIN, "a/-8000000000000000")] {
        assert_eq!(steps::entry_key(b"a/", lease), key);
    }
}

/// `held_condition` returns a comparison for transactions, which is true while the lock or the leadership is held.
#[tokio::test(start_paused = true)]
async fn the_conditions_of_locks_and_leaders_are_true_until_their_lease_ends() {
    let server = FakeServer::default();
    let client = connect(&server);
    let session = Session::new(&client, 60).await.expect("the server responds");
    let lock = session.lock("a").await.expect("the lock is free");
    let leader = session.campaign("b", "1").await.expect("there is no other candidate");
    assert!(leader.revision() > lock.revision());
    let found = client.get(leader.key().clone()).await.expect("the server responds");
    assert_eq!(found.kvs[0].value, "1");
    let conditions = [lock.held_condition(), leader.held_condition()];
    let are_true = async || {
        let mut results = Vec::new();
        for condition in conditions.clone() {
            let compared = client.txn().when(condition).await.expect("the server responds");
            results.push(compared.succeeded);
        }
        results
    };
    assert_eq!(are_true().await, [true, true]);
    server.expire(session.lease());
    assert_eq!(are_true().await, [false, false]);
    let lost = timeout(millis(60_000), async { [lock.lost().await, leader.lost().await] });
    let lost = lost.await.expect("the next renewal fails");
    assert!(lost.iter().all(|error| matches!(error, crate::Error::LeaseLost(_))), "{lost:?}");
}

/// When one watch of a client requests its progress, the lock's watch receives a response without events too.
#[tokio::test(start_paused = true)]
async fn a_response_without_events_does_not_end_the_wait_for_a_lock() {
    let server = FakeServer::default();
    let client = connect(&server);
    let first = Session::new(&client, 60).await.expect("the server responds");
    let second = Session::new(&client, 60).await.expect("the server responds");
    let held = first.lock("a").await.expect("the lock is free");
    let other_watch = client.watch("b").await.expect("the watch starts");
    let reads = || server.requests::<TxnRequest>("Txn").len();
    let (lock, ()) = tokio::join!(timeout(millis(1000), second.lock("a")), async {
        sleep(millis(10)).await;
        let before = reads();
        other_watch.request_progress();
        sleep(millis(10)).await;
        assert_eq!(reads(), before, "the waiting session must not read the queue again");
        held.unlock().await.expect("the first session has the lock");
    });
    let _lock = lock.expect("the lock is free").expect("the server responds");
}

/// A store whose watches end without an error, as they do on a member that is stopping.
struct StoppingStore(Client);

struct EndedWatch;

impl Events for EndedWatch {
    async fn next(&mut self) -> crate::Result<Option<WatchResponse>> {
        Ok(None)
    }
}

impl Store for StoppingStore {
    type Events = EndedWatch;

    async fn txn(&self, request: TxnRequest) -> crate::Result<TxnResponse> {
        Store::txn(&self.0, request).await
    }

    async fn range(&self, request: RangeRequest) -> crate::Result<RangeResponse> {
        Store::range(&self.0, request).await
    }

    async fn delete_range(
        &self,
        request: DeleteRangeRequest,
    ) -> crate::Result<DeleteRangeResponse> {
        Store::delete_range(&self.0, request).await
    }

    async fn watch(&self, _: Bytes, _: Bytes, _: i64) -> crate::Result<EndedWatch> {
        Ok(EndedWatch)
    }
}

#[tokio::test]
async fn observers_and_lock_waiters_fail_with_lost_watch_if_the_watch_ends() {
    let server = FakeServer::default();
    let client = connect(&server);
    let lease = client.grant(10).await.expect("the server responds").id;
    let store = StoppingStore(client.clone());
    let mut observer = super::Observer::new(StoppingStore(client.clone()), b"a");
    let missing = observer.next().await;
    assert!(matches!(missing, Err(Error::LostWatch)), "there is no leader: {missing:?}");
    server.put("a/first", "leader");
    // After each error, the observer reads the leader again, and starts another watch, which ends too.
    for _ in 0..2 {
        let (_, kv) = observer.next().await.expect("there is a leader");
        assert_eq!(kv.value, "leader");
        assert!(matches!(observer.next().await, Err(Error::LostWatch)));
    }
    let locked = steps::lock(&store, b"a/", lease, pending::<CancelReason>()).await;
    assert!(matches!(locked, Err(Error::LostWatch)), "{locked:?}");
    // The failed call has deleted its own key, so only `a/first` remains.
    assert_eq!(client.get("a/").prefix().await.expect("the server responds").count, 1);
}

/// A faulty server can omit the results of a transaction's operations. The client must not panic then.
#[tokio::test(start_paused = true)]
async fn a_response_that_does_not_match_its_request_is_an_error() {
    let server = FakeServer::default();
    let client = connect(&server);
    let session = Session::new(&client, 60).await.expect("the server responds");
    for succeeded in [true, false] {
        let empty = TxnResponse { succeeded, ..TxnResponse::default() };
        server.queue_outcome("Txn", Outcome::message(&empty));
        let error = session.lock("a").await.expect_err("the response has no keys");
        assert!(matches!(error, Error::Store(crate::Error::InvalidResponse { .. })), "{error}");
    }
}
