//! The setting of a user's story: three members, a client that writes, holds a lock and renews its lease all the time,
//! and a member that is killed.

use crate::console::JsonClient;
use crate::{Browser, Console, base64};
use process::TIMEOUT;
use serde_json::json;
use std::net::SocketAddr;
use std::ops::{Deref, DerefMut};
use std::sync::mpsc::{RecvTimeoutError, SyncSender, sync_channel};
use std::sync::{Arc, Condvar, Mutex};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

/// The member that is killed. Member 0 serves the console, and member 1 the other requests of a test.
const VICTIM: usize = 2;

/// The only key that the writer changes, so that stories can expect exact numbers of keys.
const WRITER_KEY: &str = "/writer/counter";

/// The lease of the writer, and the key of its lock.
const WRITER_LEASE: i64 = 0x7777_7777;
const WRITER_LOCK: &str = "/writer/lock/77777777";

/// The pause of the writer grows by this time with each write. So a story gets fewer than 400 revisions from the writer
/// in two minutes, and its own changes stay among the recent ones on a slow machine.
const PAUSE_STEP: Duration = Duration::from_millis(2);

/// The role of a member at the time when it is killed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// The other members must elect a new leader.
    Leader,
    /// The leader stays.
    Follower,
}

/// A [`Console`] with three members and a writer.
///
/// Dropping it asserts that the story has killed a member, that the writer still succeeds, and that the remaining
/// members have its lock and all its acknowledged writes.
#[derive(Debug)]
pub struct Story {
    console: Console,
    writer: Writer,
    has_lock: bool,
}

impl Story {
    /// Starts the members, a browser, and the writer. The two keys of the writer exist when this returns.
    #[must_use]
    pub fn start() -> (Story, Browser) {
        let (mut story, browser) = Story::start_without_lock();
        story.call(1, "lease/grant", &json!({"ID": WRITER_LEASE, "TTL": 60}));
        story.call(1, "lock/lock", &json!({"name": base64("/writer/lock"), "lease": WRITER_LEASE}));
        story.has_lock = true;
        (story, browser)
    }

    /// Starts a story that has its own locks and leases, and must know all of them.
    #[must_use]
    pub fn start_without_lock() -> (Story, Browser) {
        let console = Console::start_cluster();
        // This can wait for other tests, so the writer starts after it.
        let browser = Browser::start();
        let endpoints = [VICTIM, 1].map(|member| console.cluster.members[member].client_address());
        let writer = Writer::start(console.client.clone(), endpoints);
        writer.wait_for_writes(1);
        (Story { console, writer, has_lock: false }, browser)
    }

    /// Gives the member `m2` a role, and kills it. Returns when the writer, which was its client, has succeeded on
    /// another member.
    pub fn kill(&mut self, role: Role) {
        self.set_role(role);
        self.console.cluster.members[VICTIM].kill();
        // The first write may have been acknowledged before the kill.
        self.writer.wait_for_writes(2);
    }

    /// Moves the leadership, if the member `m2` has another role.
    ///
    /// # Panics
    /// If this takes longer than [`TIMEOUT`].
    pub fn set_role(&self, role: Role) {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let statuses =
                [0, 1, 2].map(|member| self.call(member, "maintenance/status", &json!({})));
            let id = |member: usize| &statuses[member]["header"]["member_id"];
            let is_leader =
                |member: &usize| statuses.iter().all(|status| status["leader"] == *id(*member));
            match (0..3).find(is_leader) {
                Some(leader) if (leader == VICTIM) == (role == Role::Leader) => return,
                Some(leader) => {
                    let request =
                        json!({"targetID": id(if leader == VICTIM { 1 } else { VICTIM })});
                    let address = self.cluster.members[leader].client_address();
                    // The next round checks the result.
                    let _ = self.client.call(address, "maintenance/transfer-leadership", &request);
                }
                None => {}
            }
            assert!(Instant::now() < deadline, "m2 does not become a {role:?}: {statuses:?}");
        }
    }
}

impl Deref for Story {
    type Target = Console;

    fn deref(&self) -> &Console {
        &self.console
    }
}

impl DerefMut for Story {
    fn deref_mut(&mut self) -> &mut Console {
        &mut self.console
    }
}

impl Drop for Story {
    fn drop(&mut self) {
        if thread::panicking() {
            return;
        }
        assert!(!self.console.cluster.members[VICTIM].runs(), "the story has killed no member");
        let acknowledged = self.writer.wait_for_writes(1);
        self.writer.stop();
        assert_eq!(self.get(WRITER_LOCK).is_some(), self.has_lock, "the lock of the writer");
        for member in [0, 1] {
            let reply = self.call(member, "kv/range", &json!({"key": base64(WRITER_KEY)}));
            let version = reply["kvs"][0]["version"].as_str().and_then(|text| text.parse().ok());
            assert!(
                version >= Some(acknowledged),
                "{acknowledged} writes, but m{member} has {reply}"
            );
            self.cluster.members[member].assert_no_panic();
        }
    }
}

/// A thread that puts [`WRITER_KEY`] again and again. It stops when this value is dropped.
#[derive(Debug)]
struct Writer {
    progress: Arc<(Mutex<Progress>, Condvar)>,
    /// The thread, and a channel that stops it when it is closed.
    thread: Option<(JoinHandle<()>, SyncSender<()>)>,
}

#[derive(Debug, Default)]
struct Progress {
    acknowledged: u32,
    last_error: Option<String>,
}

impl Writer {
    /// Starts to write to the first endpoint. After an error, the writer uses the second one.
    fn start(client: JsonClient, endpoints: [SocketAddr; 2]) -> Writer {
        let progress = Arc::<(Mutex<Progress>, Condvar)>::default();
        let (shared, (stop, stopped)) = (Arc::clone(&progress), sync_channel(0));
        let thread = thread::spawn(move || {
            let (mut endpoint, mut count) = (endpoints[0], 0);
            while stopped.recv_timeout(PAUSE_STEP * (count + 1)) == Err(RecvTimeoutError::Timeout) {
                let put = json!({"key": base64(WRITER_KEY), "value": base64(count.to_string())});
                if count % 8 == 0 {
                    // A failed renewal is repeated long before the lease ends.
                    drop(client.call(endpoint, "lease/keepalive", &json!({"ID": WRITER_LEASE})));
                }
                let result = client.call(endpoint, "kv/put", &put);
                let mut progress = shared.0.lock().expect("the test has not failed");
                match result {
                    Ok(_) => count += 1,
                    Err(error) => (endpoint, progress.last_error) = (endpoints[1], Some(error)),
                }
                progress.acknowledged = count;
                shared.1.notify_all();
            }
        });
        Writer { progress, thread: Some((thread, stop)) }
    }

    /// Waits for `count` further acknowledged writes, and returns the number of all.
    fn wait_for_writes(&self, count: u32) -> u32 {
        let progress = self.progress.0.lock().expect("the writer runs");
        let target = progress.acknowledged + count;
        let is_waiting = |progress: &mut Progress| progress.acknowledged < target;
        let result = self.progress.1.wait_timeout_while(progress, TIMEOUT, is_waiting);
        let (progress, wait) = result.expect("the writer runs");
        assert!(!wait.timed_out(), "the writer fails: {:?}", progress.last_error);
        progress.acknowledged
    }

    fn stop(&mut self) {
        if let Some((thread, stop)) = self.thread.take() {
            drop(stop);
            // The thread panics only after the test has failed.
            let _ = thread.join();
        }
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.stop();
    }
}
