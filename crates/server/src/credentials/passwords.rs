//! The queue for checks of passwords, and a cache of correct passwords.
//!
//! The check of a password takes tens of milliseconds of processor time, because bcrypt is slow on purpose. So that
//! this does not delay other work, there are two groups of threads, each with half as many as the runtime has workers. The first
//! has idle priority: it runs only while a processor has no other work. If a check has no result after a timeout, it
//! also starts in the second group, which competes with other work. Waiting logins take turns by user, so that a user
//! with many logins does not delay other users. Logins whose clients have given up are skipped.
//!
//! Simultaneous logins with the same password share one check and one position in the queue, also if the password is wrong.
//! After a successful check, a fast keyed hash (HMAC) of the password is cached, so that later logins need no check. This
//! hash and its key are only in memory.

use crate::background::{self, Priority};
use crate::error::Error;
use aws_lc_rs::hmac;
use aws_lc_rs::rand::SystemRandom;
use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use rustc_hash::FxHashMap;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;
use tokio::sync::{OnceCell, OwnedSemaphorePermit, Semaphore};

limits::limit! {
    /// Time that the check of a password waits for an idle processor. It must be well below two seconds, after which
    /// `etcdctl` abandons a login by default.
    pub(crate) const IDLE_PROCESSOR_TIMEOUT: Duration = Duration::from_millis(250), random_min Duration::from_millis(1);
}

/// The priority of a check that found no idle processor. It is slightly below normal. With the default priority of
/// background threads (nice 10), a check would take a second while all processors are busy, which is half of the time
/// that `etcdctl` waits for a login.
const BUSY_PRIORITY: Priority = Priority::Nice(3);

limits::limit! {
    /// Maximum number of logins and password changes that wait or are checked; further ones are rejected. Each check
    /// takes tens of milliseconds, so clients in a longer queue would time out anyway.
    const LOGINS_MAX: usize = 4096, random_min 1;
    /// Maximum number of different passwords of a single user that wait or are checked; further ones are rejected, so
    /// that other users can still log in.
    pub(crate) const LOGINS_OF_USER_MAX: usize = 1024, random_min 1;
}

/// The queue of password checks, and the passwords that were correct.
#[derive(Debug)]
pub(crate) struct Passwords {
    /// The permits for threads with idle priority, and with [`BUSY_PRIORITY`]. A thread has its permit until it finishes.
    threads: OnceLock<[Arc<Semaphore>; 2]>,
    /// Limits the number of logins in the queue.
    waiting: Semaphore,
    users: Mutex<FxHashMap<String, Arc<UserQueue>>>,
    /// Created at the first login.
    key: OnceLock<hmac::Key>,
    /// For each user, the keyed hash of the last correct password.
    verified: Mutex<FxHashMap<String, hmac::Tag>>,
    /// The checks for which logins wait, by the keyed hash of user, stored hash and password.
    checks: Mutex<FxHashMap<Vec<u8>, Weak<Check>>>,
}

/// The result of a check. If its login gives up, the next one that waits for it repeats the check.
type Check = OnceCell<Result<(), api::Error>>;

/// The logins of one user in the queue.
#[derive(Debug)]
struct UserQueue {
    /// Owned by the login of this user whose turn it is.
    turn: Semaphore,
    /// Limits the number of logins of this user in the queue.
    waiting: Semaphore,
}

impl Default for Passwords {
    fn default() -> Self {
        Self {
            threads: OnceLock::new(),
            waiting: Semaphore::new(LOGINS_MAX.get()),
            users: Mutex::default(),
            key: OnceLock::new(),
            verified: Mutex::default(),
            checks: Mutex::default(),
        }
    }
}

impl Passwords {
    /// Runs expensive work for a user when it is the user's turn. The work starts on a thread that only runs on an idle
    /// processor. After `idle_timeout`, it also starts on a second thread with [`BUSY_PRIORITY`], so it can run twice.
    /// The first result is returned. The number of threads is limited, even if their callers have stopped
    /// waiting. If `idle_timeout` is 0, only the second thread is used.
    pub(crate) async fn run_in_turn<T: Send + 'static>(
        &self,
        user: &str,
        idle_timeout: Duration,
        work: impl Fn() -> T + Send + Sync + 'static,
    ) -> Result<T, Error> {
        let full = |_| api::Error::TooManyRequests;
        let _waiting = self.waiting.try_acquire().map_err(full)?;
        let queued = Queued { passwords: self, user_queue: self.user_queue(user), user };
        let _waiting_of_user = queued.user_queue.waiting.try_acquire().map_err(full)?;
        let _turn = queued.user_queue.turn.acquire().await.map_err(|_| api::Error::Stopped)?;
        let [idle_threads, priority_threads] = self.threads.get_or_init(|| {
            let workers = tokio::runtime::Handle::current().metrics().num_workers();
            [workers.div_ceil(2); 2].map(|count| Arc::new(Semaphore::new(count)))
        });
        let work = Arc::new(work);
        let start = |priority, permit: OwnedSemaphorePermit| {
            let work = Arc::clone(&work);
            let run = move || {
                let result = work();
                drop(permit);
                result
            };
            background::start_with_priority(priority, "password", run)
        };
        let when_idle = async {
            let permit = Arc::clone(idle_threads).acquire_owned().await.ok()?;
            start(Priority::Idle, permit).await.ok()
        };
        let with_priority = async {
            tokio::time::sleep(idle_timeout).await;
            let permit = Arc::clone(priority_threads).acquire_owned().await.ok()?;
            start(BUSY_PRIORITY, permit).await.ok()
        };
        let done = if idle_timeout.is_zero() {
            with_priority.await
        } else {
            tokio::select! { done = when_idle => done, done = with_priority => done }
        };
        done.ok_or_else(|| api::Error::Stopped.into())
    }

    /// Returns the check that all simultaneous logins with these arguments share.
    pub(crate) fn shared_check(&self, user: &str, hash: &Bytes, password: &str) -> Arc<Check> {
        let input =
            [&user.len().to_le_bytes(), user.as_bytes(), &hash_input(hash, password)].concat();
        let tag = hmac::sign(self.key(), &input);
        let mut checks = lock(&self.checks);
        if let Some(check) = checks.get(tag.as_ref()).and_then(Weak::upgrade) {
            return check;
        }
        if checks.len() == checks.capacity() {
            checks.retain(|_, check| check.strong_count() > 0);
        }
        let check = Arc::default();
        checks.insert(tag.as_ref().to_vec(), Arc::downgrade(&check));
        check
    }

    fn user_queue(&self, user: &str) -> Arc<UserQueue> {
        let mut users = lock(&self.users);
        let user_queue = users.entry(user.to_owned()).or_insert_with(|| {
            let (turn, waiting) = (Semaphore::new(1), Semaphore::new(LOGINS_OF_USER_MAX.get()));
            Arc::new(UserQueue { turn, waiting })
        });
        Arc::clone(user_queue)
    }

    /// Returns true if this password was correct when it was last checked, and the stored hash is still the same.
    pub(crate) fn is_verified(&self, user: &str, hash: &Bytes, password: &str) -> bool {
        let Some(tag) = lock(&self.verified).get(user).copied() else { return false };
        hmac::verify(self.key(), &hash_input(hash, password), tag.as_ref()).is_ok()
    }

    /// Records that a password was correct for the stored `hash`.
    pub(crate) fn cache(&self, user: &str, hash: &Bytes, password: &str) {
        let tag = hmac::sign(self.key(), &hash_input(hash, password));
        lock(&self.verified).insert(user.to_owned(), tag);
    }

    /// Removes the cached password of a user that was deleted or has a new password.
    pub(crate) fn remove(&self, user: &str) {
        lock(&self.verified).remove(user);
    }

    fn key(&self) -> &hmac::Key {
        self.key.get_or_init(|| {
            let key = hmac::Key::generate(hmac::HMAC_SHA256, &SystemRandom::new());
            key.expect("the system provides random numbers")
        })
    }
}

/// Returns the input of the keyed hash: the stored hash, a separator and the password. No stored hash contains a zero
/// byte, so the separator is unambiguous.
fn hash_input(hash: &[u8], password: &str) -> Vec<u8> {
    [hash, &[0], password.as_bytes()].concat()
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock()
}

/// A login in the queue. The last login of a user removes the user's entry.
struct Queued<'a> {
    passwords: &'a Passwords,
    user_queue: Arc<UserQueue>,
    user: &'a str,
}

impl Drop for Queued<'_> {
    fn drop(&mut self) {
        let mut users = lock(&self.passwords.users);
        // One reference is in the map, and one is in `self`. So no other login of this user waits.
        if Arc::strong_count(&self.user_queue) == 2 {
            users.remove(self.user);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt as _;
    use std::pin::pin;
    use std::task::{Context, Waker};

    #[tokio::test]
    async fn logins_are_scheduled_fairly_between_users_and_canceled_ones_are_skipped() {
        let passwords = Passwords::default();
        let order = Arc::new(Mutex::new(Vec::new()));
        let (go, wait) = crossbeam_channel::bounded::<()>(0);
        let log = |what: &'static str| {
            let order = Arc::clone(&order);
            move || lock(&order).push(what)
        };
        // The first check runs until all later ones wait.
        let mut first = pin!(passwords.run_in_turn(
            "ann",
            IDLE_PROCESSOR_TIMEOUT.get(),
            move || wait.recv().is_ok()
        ));
        let mut others = [
            Box::pin(passwords.run_in_turn("ann", IDLE_PROCESSOR_TIMEOUT.get(), log("ann 1"))),
            Box::pin(passwords.run_in_turn("ann", IDLE_PROCESSOR_TIMEOUT.get(), log("ann 2"))),
            Box::pin(passwords.run_in_turn("ann", IDLE_PROCESSOR_TIMEOUT.get(), log("ann 3"))),
            Box::pin(passwords.run_in_turn("bob", IDLE_PROCESSOR_TIMEOUT.get(), log("bob"))),
        ];
        let mut context = Context::from_waker(Waker::noop());
        assert!(first.as_mut().poll(&mut context).is_pending());
        for other in &mut others {
            assert!(other.as_mut().poll(&mut context).is_pending());
        }
        let [one, two, three, bob] = others;
        // The client of this login has given up.
        drop(two);
        drop(go);
        let (first, one, three, bob) = tokio::join!(first, one, three, bob);
        assert!(first.is_ok() && one.is_ok() && three.is_ok() && bob.is_ok());
        let order = lock(&order);
        let position = |what| order.iter().position(|did| *did == what);
        // While the processors are busy, a check can run twice.
        let done = ["ann 1", "ann 2", "ann 3", "bob"].map(|what| position(what).is_some());
        assert_eq!(done, [true, false, true, true], "{order:?}");
        assert!(position("bob") < position("ann 3"), "{order:?}");
        assert!(lock(&passwords.users).is_empty());
    }

    #[tokio::test]
    async fn pending_logins_are_limited_per_user_and_in_total() {
        let _limits = (LOGINS_OF_USER_MAX.set(3), LOGINS_MAX.set(5));
        let passwords = Passwords::default();
        let (go, wait) = crossbeam_channel::bounded::<()>(0);
        let mut context = Context::from_waker(Waker::noop());
        // The first check runs until all later ones wait.
        let mut first = pin!(passwords.run_in_turn(
            "ann",
            IDLE_PROCESSOR_TIMEOUT.get(),
            move || wait.recv().is_ok()
        ));
        assert!(first.as_mut().poll(&mut context).is_pending());
        let user =
            |name| Box::pin(passwords.run_in_turn(name, IDLE_PROCESSOR_TIMEOUT.get(), || ()));
        let rejected = Some(Err(api::Error::TooManyRequests.into()));
        let mut waiting: Vec<_> = ["ann", "ann", "bob", "eve"].map(user).into();
        for (at, one) in waiting.iter_mut().enumerate() {
            if at == 2 {
                assert_eq!(user("ann").now_or_never(), rejected);
            }
            assert!(one.as_mut().poll(&mut context).is_pending(), "{at}");
        }
        assert_eq!(
            user("eve").now_or_never(),
            rejected,
            "the total limit of five logins is reached"
        );
        drop(go);
        let (first, all) = tokio::join!(first, futures_util::future::join_all(waiting));
        assert!(first.is_ok() && all.iter().all(Result::is_ok));
        assert_eq!(user("eve").await, Ok(()));
    }

    #[test]
    fn a_verified_password_is_cached_until_it_changes() {
        let passwords = Passwords::default();
        let (hash, other) = (Bytes::from_static(b"$2a$one"), Bytes::from_static(b"$2a$other"));
        assert!(!passwords.is_verified("ann", &hash, "word"));
        passwords.cache("ann", &hash, "word");
        assert!(passwords.is_verified("ann", &hash, "word"));
        for (user, hash, password) in [
            ("ann", &hash, "Word"),
            ("ann", &hash, ""),
            ("ann", &other, "word"),
            ("bob", &hash, "word"),
        ] {
            assert!(!passwords.is_verified(user, hash, password), "{user} {password}");
        }
        passwords.remove("ann");
        assert!(!passwords.is_verified("ann", &hash, "word"));
    }
}
