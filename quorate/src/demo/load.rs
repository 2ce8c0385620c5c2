//! The demo's sample keys, its lock, and its writes. Each write has its own key, so a missing key is a lost write.

use client::Client;
use client::concurrency::{self, Session};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::time::sleep;

pub(super) const VALUE: &str = "a write of the demo";
const PREFIX: &str = "/demo/writes/";
const WRITE_PAUSE: Duration = Duration::from_millis(20);
const CHECK_PAUSE: Duration = Duration::from_secs(1);

const LOCK: &str = "/demo/locks/writer";
const LOCK_SECONDS: i64 = 10;

/// Older writes are deleted after a last check, so that the demo can run for days.
const KEPT_WRITES: usize = 10_000;

pub(super) const SAMPLES: [(&str, &str); 6] = [
    ("/shop/config/checkout", r#"{"currency":"EUR","express":false,"timeout":30}"#),
    ("/shop/config/checkout", r#"{"currency":"EUR","express":true,"timeout":20}"#),
    ("/shop/config/search.yaml", "languages: [en, de]\nresults: 20\n"),
    ("/shop/stock/apples", "120"),
    ("/shop/stock/pears", "45"),
    ("/shop/welcome", "Change me, and look at my history."),
];

#[derive(Default)]
pub(super) struct Writes {
    acknowledged: u64,
    failed: u64,
    lost: usize,
    /// The keys that must exist.
    expected: BTreeSet<Vec<u8>>,
    has_check_failed: bool,
    /// The longest time from a write to the next acknowledgement, since the last fault.
    pub longest_wait: Duration,
}

impl fmt::Display for Writes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { acknowledged, failed, lost, longest_wait, .. } = self;
        write!(f, "writes: {acknowledged} acknowledged, {failed} failed, {lost} lost")?;
        let doubt = if self.has_check_failed { " (last check)" } else { "" };
        write!(f, "{doubt}; longest wait {} ms", longest_wait.as_millis())
    }
}

pub(super) async fn write(client: Client, writes: Arc<Mutex<Writes>>) {
    let mut waits_since = None;
    for number in 0..u64::MAX {
        sleep(WRITE_PAUSE).await;
        let key = format!("{PREFIX}{number:010}");
        let started = waits_since.take().unwrap_or_else(Instant::now);
        let result = client.put(&key, VALUE).await;
        let mut writes = writes.lock();
        writes.longest_wait = writes.longest_wait.max(started.elapsed());
        if result.is_ok() {
            writes.acknowledged += 1;
            writes.expected.insert(key.into());
        } else {
            writes.failed += 1;
            waits_since = Some(started);
        }
    }
}

/// Holds a lock, and acquires it again after its loss.
pub(super) async fn hold_lock(client: Client) {
    loop {
        if let Ok(session) = Session::new(&client, LOCK_SECONDS).await {
            // After any error, the next session tries again.
            drop(hold_until_lost(&client, &session).await);
            drop(session.close().await);
        }
        sleep(CHECK_PAUSE).await;
    }
}

async fn hold_until_lost(client: &Client, session: &Session) -> concurrency::Result<()> {
    let lock = session.lock(LOCK).await?;
    // The key is deleted with the lease, or by a user.
    let mut deletions =
        client.watch(lock.key().to_vec()).revision(lock.revision()).no_put().await?;
    tokio::select! {
        deletion = deletions.next() => drop(deletion?),
        _ = lock.lost() => {}
    }
    Ok(())
}

pub(super) async fn check(client: Client, writes: Arc<Mutex<Writes>>) {
    loop {
        sleep(CHECK_PAUSE).await;
        let has_failed = check_once(&client, &writes).await.is_err();
        writes.lock().has_check_failed = has_failed;
    }
}

async fn check_once(client: &Client, writes: &Mutex<Writes>) -> client::Result<()> {
    let mut missing = writes.lock().expected.clone();
    let first_kept = missing.iter().nth_back(KEPT_WRITES).cloned();
    for kv in client.get(PREFIX).prefix().keys_only().await?.kvs {
        missing.remove(&kv.key[..]);
    }
    writes.lock().lost += missing.len();
    writes.lock().expected.retain(|key| !missing.contains(key) && Some(key) >= first_kept.as_ref());
    if let Some(key) = first_kept {
        client.delete(PREFIX).until(key).await?;
    }
    Ok(())
}
