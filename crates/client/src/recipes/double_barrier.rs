//! A double barrier. Each participating program creates a key below `<name>/waiters/`. The last program to enter also
//! creates the key `<name>/ready`, for which the other programs wait. To leave, each program deletes its key, and waits
//! until the other keys are deleted too.

use super::{revision_of, unique_key, wait_for_event};
use crate::concurrency::Session;
use crate::pb::event::EventType;
use crate::pb::range_request::{SortOrder, SortTarget};
use crate::pb::{KeyValue, RangeResponse};
use crate::{Client, Compare, Delete, Error, Get, IntoBytes, Put, Result};
use bytes::Bytes;

/// A barrier that a fixed number of programs enter together and leave together. A program that crashes no longer counts
/// once its session has expired.
#[derive(Debug)]
pub struct DoubleBarrier {
    session: Session,
    name: Vec<u8>,
    /// Number of programs that must enter before the barrier opens.
    count: usize,
    /// The key of this program. The field is set before the key is created, and cleared after the key is deleted. So a
    /// call that is repeated after an error uses the same key.
    own_key: Option<Vec<u8>>,
    has_entered: bool,
    /// The revision at which this program deleted its key to leave, or `None` if it has not done so since it entered.
    /// Keys that were created later belong to the next use of the barrier, so `leave` does not wait for them.
    left_at: Option<i64>,
}

impl DoubleBarrier {
    /// Returns the barrier with this name, for `count` programs.
    #[must_use]
    pub fn new(session: &Session, name: impl IntoBytes, count: usize) -> DoubleBarrier {
        let (session, name) = (session.clone(), name.into_bytes());
        DoubleBarrier { session, name, count, own_key: None, has_entered: false, left_at: None }
    }

    fn client(&self) -> &Client {
        self.session.client()
    }

    /// Returns the name of the barrier, followed by `suffix`.
    fn name_with(&self, suffix: &str) -> Vec<u8> {
        [&self.name[..], suffix.as_bytes()].concat()
    }

    /// Returns the keys of the programs that have entered and not left, oldest first.
    async fn entered(&self) -> Result<RangeResponse> {
        let all = self.client().get(self.name_with("/waiters/")).prefix();
        all.sort(SortTarget::Create, SortOrder::Ascend).await
    }

    /// Creates the key of this program, unless an earlier call has created it. Returns the key and its create revision.
    async fn create_own_key(&mut self) -> Result<(Vec<u8>, i64)> {
        let (lease, waiters) = (self.session.lease(), self.name_with("/waiters/"));
        loop {
            let key = self.own_key.get_or_insert_with(|| unique_key(&waiters)).clone();
            let absent = Compare::version(&*key).equal(0);
            let txn = self.client().txn().when(absent).then(Put::new(&*key, "").lease(lease));
            let response = txn.or_else(Get::new(&*key)).await?;
            if response.succeeded {
                return Ok((key, response.header.unwrap_or_default().revision));
            }
            match response.get(0).and_then(|range| range.kvs.first()) {
                Some(kv) if kv.lease == lease => return Ok((key, kv.create_revision)),
                // Another program has chosen the same key.
                _ => self.own_key = None,
            }
        }
    }

    /// Waits until `count` programs have entered. After an error, it can be called again.
    ///
    /// The wait does not end if the session expires. This program then no longer counts, and the call fails
    /// when other programs open the barrier.
    ///
    /// # Errors
    /// [`Error::Invalid`] if `count` other programs have entered already, [`Error::LeaseLost`] if the session has
    /// expired, and the errors of the store.
    pub async fn enter(&mut self) -> Result<()> {
        self.left_at = None;
        let (own_key, own_revision) = self.create_own_key().await?;
        let entered = self.entered().await?.kvs;
        let index = entered.iter().position(|kv| *kv.key == own_key[..]);
        let has_key = || Compare::create_revision(&*own_key).equal(own_revision);
        let has_lease = match index {
            None => false,
            Some(index) if index >= self.count => {
                self.client().delete(&*own_key).await?;
                self.own_key = None;
                return Err(Error::Invalid("too many clients".to_owned()));
            }
            Some(index) if index + 1 == self.count => {
                let ready = Put::new(self.name_with("/ready"), "");
                self.client().txn().when(has_key()).then(ready).await?.succeeded
            }
            Some(_) => {
                let ready = self.name_with("/ready");
                loop {
                    let found = self.client().get(&*ready).await?;
                    // A `ready` key that is older than this program's key remains from an earlier use of the barrier.
                    if found.kvs.first().is_some_and(|kv| kv.mod_revision >= own_revision) {
                        break;
                    }
                    let next_revision = revision_of(&found) + 1;
                    wait_for_event(
                        self.client(),
                        &ready,
                        Bytes::new(),
                        next_revision,
                        EventType::Put,
                    )
                    .await?;
                }
                // Without the read, the transaction would be serializable.
                self.client().txn().when(has_key()).then(Get::new(ready)).await?.succeeded
            }
        };
        if !has_lease {
            return Err(Error::LeaseLost(self.session.lease()));
        }
        self.has_entered = true;
        Ok(())
    }

    /// Waits until all programs have left. If [`enter`](DoubleBarrier::enter) has failed, withdraws from the barrier
    /// without waiting. After an error, it can be called again.
    ///
    /// # Errors
    /// The errors of the store.
    pub async fn leave(&mut self) -> Result<()> {
        let Some(own_key) = self.own_key.clone() else { return Ok(()) };
        if self.has_entered {
            self.leave_together(&own_key).await?;
        } else {
            self.client().delete(own_key).await?;
        }
        (self.own_key, self.has_entered) = (None, false);
        Ok(())
    }

    /// Waits until all programs have deleted their keys. The program with the oldest key waits for the deletion of all
    /// other keys, and deletes its own last. Each of the other programs deletes its key at once, and waits for the
    /// deletion of the oldest key.
    async fn leave_together(&mut self, own_key: &[u8]) -> Result<()> {
        loop {
            let mut found = self.entered().await?;
            let next_revision = revision_of(&found) + 1;
            let has_own_key = found.kvs.iter().any(|kv| *kv.key == *own_key);
            if !has_own_key {
                // `left_at` is still `None` if the response to the deletion was lost, or the session has expired. Then
                // use the revision of this read, which is the first read without the key.
                let left_at = *self.left_at.get_or_insert(revision_of(&found));
                found.kvs.retain(|kv| kv.create_revision <= left_at);
            }
            let (Some(oldest), Some(youngest)) = (found.kvs.first(), found.kvs.last()) else {
                return Ok(());
            };
            let is_oldest = *oldest.key == *own_key;
            if is_oldest && found.kvs.len() == 1 {
                // The last program also deletes `ready`, which closes the barrier for its next use.
                let exists = Compare::create_revision(own_key).equal(oldest.create_revision);
                let txn = self.client().txn().when(exists);
                txn.then(Delete::new(self.name_with("/ready"))).then(Delete::new(own_key)).await?;
                return Ok(());
            }
            if !is_oldest && has_own_key {
                let deleted = self.client().delete(own_key).await?;
                self.left_at = Some(deleted.header.unwrap_or_default().revision);
            }
            let KeyValue { key, .. } = if is_oldest { youngest } else { oldest };
            wait_for_event(self.client(), key, Bytes::new(), next_revision, EventType::Delete)
                .await?;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::EtcdError;
    use crate::testing::{connect, millis};
    use fake_server::{FakeServer, Outcome};
    use tokio::time::timeout;

    /// Returns the barrier "b" for two programs, with a new session.
    async fn barrier(client: &Client) -> DoubleBarrier {
        let session = Session::new(client, 60).await.expect("the server responds");
        DoubleBarrier::new(&session, "b", 2)
    }

    async fn waiters(client: &Client) -> i64 {
        client.get("b/waiters/").prefix().await.expect("the server responds").count
    }

    #[tokio::test(start_paused = true)]
    async fn a_program_that_enters_again_after_an_error_counts_once() {
        let server = FakeServer::default();
        let client = connect(&server);
        let (mut first, mut second) = (barrier(&client).await, barrier(&client).await);
        server.queue_outcome("Txn", Outcome::LoseResponse);
        first.enter().await.expect_err("the response is lost");
        timeout(millis(100), first.enter()).await.expect_err("the other program is missing");
        assert_eq!(waiters(&client).await, 1);
        let entered = timeout(millis(1000), async { tokio::join!(first.enter(), second.enter()) });
        let (one, two) = entered.await.expect("both programs have entered");
        assert!(one.is_ok() && two.is_ok(), "{one:?}, {two:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_program_whose_lease_has_ended_does_not_pass_with_the_others() {
        let server = FakeServer::default();
        let client = connect(&server);
        let mut expired = barrier(&client).await;
        let lease = expired.session.lease();
        let mut waiting = Box::pin(expired.enter());
        timeout(millis(100), &mut waiting).await.expect_err("the other program is missing");
        server.expire(lease);
        let enter = async || barrier(&client).await.enter().await;
        let entered = tokio::join!(waiting, enter(), enter());
        assert!(matches!(entered, (Err(Error::LeaseLost(_)), Ok(()), Ok(()))), "{entered:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_program_can_leave_after_an_error() {
        let server = FakeServer::default();
        let client = connect(&server);
        let (mut first, mut second) = (barrier(&client).await, barrier(&client).await);
        timeout(millis(100), first.enter()).await.expect_err("the other program is missing");
        first.leave().await.expect("a waiting program can leave");
        assert_eq!(waiters(&client).await, 0);
        let (one, two) = tokio::join!(first.enter(), second.enter());
        assert!(one.is_ok() && two.is_ok(), "{one:?}, {two:?}");
        // The program with the younger key deletes it first.
        server.queue_outcome("DeleteRange", Outcome::Fail(EtcdError::PermissionDenied));
        second.leave().await.expect_err("the deletion is rejected");
        let left = timeout(millis(1000), async { tokio::join!(first.leave(), second.leave()) });
        let (one, two) = left.await.expect("both programs leave");
        assert!(one.is_ok() && two.is_ok(), "{one:?}, {two:?}");
        assert_eq!(waiters(&client).await, 0);
    }

    #[tokio::test(start_paused = true)]
    async fn a_key_collision_and_a_failed_read_are_recoverable_but_a_lost_lease_is_an_error() {
        let server = FakeServer::default();
        let client = connect(&server);
        let (mut first, mut second) = (barrier(&client).await, barrier(&client).await);
        timeout(millis(100), first.enter()).await.expect_err("the other program is missing");
        // Simulate that both programs have chosen the same key, which is derived from the current time.
        second.own_key.clone_from(&first.own_key);
        second.enter().await.expect("both programs have entered");
        assert_eq!(waiters(&client).await, 2);
        first.enter().await.expect("both programs have entered");
        // After a failed read, the program still leaves.
        server.queue_outcome("Range", Outcome::Fail(EtcdError::PermissionDenied));
        first.leave().await.expect_err("the read is rejected");
        let (one, two) = tokio::join!(first.leave(), second.leave());
        assert!(one.is_ok() && two.is_ok(), "{one:?}, {two:?}");
        // The lease expires after the key was created.
        server.queue_outcome("Range", Outcome::Delay(millis(10)));
        let lease = first.session.lease();
        let (entered, ()) = tokio::join!(first.enter(), async {
            tokio::time::sleep(millis(5)).await;
            server.expire(lease);
        });
        assert!(matches!(entered, Err(Error::LeaseLost(lost)) if lost == lease), "{entered:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_program_can_enter_again_before_the_others_notice_that_it_has_left() {
        let server = FakeServer::default();
        let client = connect(&server);
        let (mut first, mut second) = (barrier(&client).await, barrier(&client).await);
        for _ in 0..2 {
            let (one, two) = tokio::join!(first.enter(), second.enter());
            assert!(one.is_ok() && two.is_ok(), "{one:?}, {two:?}");
            let (mut leaving, mut entering) = (
                Box::pin(second.leave()),
                Box::pin(async {
                    first.leave().await?;
                    first.enter().await
                }),
            );
            timeout(millis(10), &mut leaving).await.expect_err("the first program is still there");
            timeout(millis(10), &mut entering).await.expect_err("the second program is missing");
            let left = timeout(millis(1000), leaving).await.expect("the first program has left");
            left.expect("the server responds");
            let entered = tokio::join!(entering, second.enter());
            assert!(entered.0.is_ok() && entered.1.is_ok(), "{entered:?}");
            let left = tokio::join!(first.leave(), second.leave());
            assert!(left.0.is_ok() && left.1.is_ok(), "{left:?}");
            assert_eq!(waiters(&client).await, 0);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_barrier_opens_for_the_requested_number_of_programs() {
        let server = FakeServer::default();
        let client = connect(&server);
        // This key remains if all programs have crashed during an earlier use.
        client.put("b/ready", "").await.expect("the server responds");
        let (mut first, mut second) = (barrier(&client).await, barrier(&client).await);
        timeout(millis(100), first.enter()).await.expect_err("the other program is missing");
        let (one, two) = tokio::join!(first.enter(), second.enter());
        assert!(one.is_ok() && two.is_ok(), "{one:?}, {two:?}");
        let mut third = barrier(&client).await;
        third.enter().await.expect_err("two programs have entered already");
        assert_eq!(waiters(&client).await, 2);
        third.leave().await.expect("leaving without entering succeeds");
        let mut leaving = Box::pin(first.leave());
        timeout(millis(100), &mut leaving).await.expect_err("the other program is still there");
        third.enter().await.expect_err("the other program has not left");
        let left = timeout(millis(1000), async { tokio::join!(leaving, second.leave()) }).await;
        let (one, two) = left.expect("both programs leave");
        assert!(one.is_ok() && two.is_ok(), "{one:?}, {two:?}");
        assert_eq!(client.get("b").prefix().await.expect("the server responds").count, 0);
    }
}
