//! The list of all failpoints, and the actions of those that tests have enabled.
//!
//! A test describes the actions with terms in gofail's syntax, such as `1*return("no")` (see `terms.rs`).

use crate::terms::{Action, Terms};
use std::collections::BTreeMap;
use std::hash::{BuildHasher as _, Hasher as _, RandomState};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Instant;

/// The names of all failpoints.
pub(crate) const NAMES: &[&str] = &[
    "afterCommit",
    "afterStartDBTxn",
    "afterWritebackBuf",
    "applyAfterOpenSnapshot",
    "applyBeforeOpenSnapshot",
    "beforeApplyOneConfChange",
    "beforeApplyOneEntryNormal",
    "beforeCheckpointInLeaseRenew",
    "beforeCommit",
    "beforeLookupWhenForwardLeaseTimeToLive",
    "beforeLookupWhenLeaseTimeToLive",
    "beforeMoveVictims",
    "beforeProgressIfSync",
    "beforePublishing",
    "beforeSendWatchResponse",
    "beforeServeHTTPLeaseRenew",
    "beforeStartDBTxn",
    "beforeSyncWatchers",
    "beforeWritebackBuf",
    "commitAfterPreCommitHook",
    "commitBeforePreCommitHook",
    "compactAfterAcquiredBatchTxLock",
    "compactAfterCommitBatch",
    "compactAfterCommitScheduledCompact",
    "compactAfterSetFinishedCompact",
    "compactBeforeCommitBatch",
    "compactBeforeCommitScheduledCompact",
    "compactBeforeSetFinishedCompact",
    "defragBeforeCopy",
    "defragBeforeRename",
    "defragOpenFileError",
    "defragdbFail",
    "diskGrow",
    "diskSync",
    "diskWrite",
    "raftAfterApplySnap",
    "raftAfterSave",
    "raftAfterSaveSnap",
    "raftAfterWALRelease",
    "raftBeforeApplySnap",
    "raftBeforeFollowerSend",
    "raftBeforeLeaderSend",
    "raftBeforeSave",
    "raftBeforeSaveSnap",
    "wallClock",
];

/// An enabled failpoint.
struct Enabled {
    /// The terms as text, for the response to `GET`.
    text: String,
    terms: Terms,
    /// Number of times that an action other than `off` was run.
    count: u64,
}

/// Whether a failpoint was ever enabled. If not, [`eval`] takes no lock.
static WAS_EVER_ENABLED: AtomicBool = AtomicBool::new(false);

static ENABLED: Mutex<BTreeMap<&str, Enabled>> = Mutex::new(BTreeMap::new());

fn lock_enabled() -> MutexGuard<'static, BTreeMap<&'static str, Enabled>> {
    ENABLED.lock().unwrap_or_else(PoisonError::into_inner)
}

fn find(name: &str) -> Result<&'static str, String> {
    let found = NAMES.iter().find(|known| **known == name);
    found.copied().ok_or_else(|| format!("failpoint: {name} does not exist"))
}

/// Enables a failpoint with the terms in `text`. Replaces its previous terms, and resets its count.
pub(crate) fn enable(name: &str, text: &str) -> Result<(), String> {
    enable_and_respond(name, text, || ())
}

/// Enables a failpoint, then calls `respond`, which sends the response to the client. The lock is held until `respond`
/// returns, so no other thread can start an action before that. Otherwise, the action `panic` could stop the process
/// before the client has the response.
pub(crate) fn enable_and_respond<T>(
    name: &str,
    text: &str,
    respond: impl FnOnce() -> T,
) -> Result<T, String> {
    let name = find(name)?;
    let terms = Terms::parse(text).ok_or_else(|| format!("failpoint: invalid terms: {text:?}"))?;
    let mut enabled = lock_enabled();
    enabled.insert(name, Enabled { text: text.trim().to_owned(), terms, count: 0 });
    WAS_EVER_ENABLED.store(true, Ordering::Relaxed);
    Ok(respond())
}

/// Enables several failpoints, in the form `name=terms;name=terms`.
pub(crate) fn enable_all(text: &str) -> Result<(), String> {
    text.split(';').filter(|point| !point.is_empty()).try_for_each(|point| {
        let (name, terms) =
            point.split_once('=').ok_or_else(|| format!("bad failpoint {point:?}"))?;
        enable(name, terms)
    })
}

/// Disables a failpoint.
pub(crate) fn disable(name: &str) -> Result<(), String> {
    let name = find(name)?;
    lock_enabled()
        .remove(name)
        .map(drop)
        .ok_or_else(|| "failpoint: failpoint is disabled".to_owned())
}

/// Returns the terms of an enabled failpoint, and the number of times that an action was run.
pub(crate) fn status(name: &str) -> Result<(String, u64), String> {
    let name = find(name)?;
    let enabled = lock_enabled();
    let found = enabled.get(name).map(|point| (point.text.clone(), point.count));
    found.ok_or_else(|| "failpoint: failpoint is disabled".to_owned())
}

pub(crate) fn is_enabled(name: &str) -> bool {
    WAS_EVER_ENABLED.load(Ordering::Relaxed) && lock_enabled().contains_key(name)
}

/// Runs the action of a failpoint. Returns the text of an injected error, if any.
pub(crate) fn eval(name: &str) -> Option<String> {
    debug_assert!(find(name).is_ok(), "the failpoint {name} is missing from `NAMES`");
    if !WAS_EVER_ENABLED.load(Ordering::Relaxed) {
        return None;
    }
    let action = {
        let mut enabled = lock_enabled();
        let point = enabled.get_mut(name)?;
        let action = point.terms.next(random_percent());
        point.count += u64::from(action != Action::Nothing);
        action
    };
    match action {
        Action::Nothing => None,
        Action::Sleep(duration) => {
            let _guard = RaftSleepGuard::new(name);
            // `park_timeout` can return early.
            let until = Instant::now() + duration;
            while let Some(rest) = until.checked_duration_since(Instant::now()) {
                std::thread::park_timeout(rest);
            }
            None
        }
        Action::Panic => panic!("failpoint panic: {name}"),
        Action::Print => {
            #[allow(clippy::print_stdout, reason = "a test has asked for it")]
            {
                println!("failpoint print: {name}");
            }
            None
        }
        Action::Return(text) => Some(text),
    }
}

/// Number of threads that sleep at failpoints of raft, whose names start with `raft`. While such a thread sleeps,
/// the server does not start to confirm linearizable reads. Compat: etcd's tests expect this, because the same
/// failpoints block the loop in which etcd confirms reads.
static RAFT_SLEEPERS: AtomicUsize = AtomicUsize::new(0);

/// Counts a sleeping thread in [`RAFT_SLEEPERS`] until the guard is dropped. The field is the amount that was added: 1
/// for a failpoint of raft, and 0 for any other.
struct RaftSleepGuard(usize);

impl RaftSleepGuard {
    fn new(name: &str) -> Self {
        let guard = Self(name.starts_with("raft").into());
        RAFT_SLEEPERS.fetch_add(guard.0, Ordering::AcqRel);
        guard
    }
}

impl Drop for RaftSleepGuard {
    fn drop(&mut self) {
        RAFT_SLEEPERS.fetch_sub(self.0, Ordering::AcqRel);
    }
}

/// Returns true while a thread sleeps at a failpoint of raft.
pub(crate) fn is_raft_delayed() -> bool {
    RAFT_SLEEPERS.load(Ordering::Acquire) > 0
}

/// Returns a random number from 0 to 99.999. Each `RandomState` has different keys, so the hash of no input is random.
fn random_percent() -> f64 {
    let random = RandomState::new().build_hasher().finish();
    f64::from(u32::try_from(random >> 32).unwrap_or_default()) / f64::from(u32::MAX) * 99.999
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn enabled_actions_are_run() {
        assert_eq!(eval("defragdbFail"), None);
        enable_all(r#"defragdbFail=1*return("no");beforeCommit=print"#)
            .expect("both failpoints exist and have valid terms");
        assert_eq!(eval("defragdbFail").as_deref(), Some("no"));
        assert_eq!(eval("defragdbFail"), None);
        assert_eq!(status("defragdbFail"), Ok((r#"1*return("no")"#.to_owned(), 1)));
        disable("defragdbFail").expect("the failpoint is enabled");
        disable("defragdbFail").expect_err("the failpoint is already disabled");
        enable("nowhere", "panic").expect_err("the failpoint does not exist");
        enable("beforeCommit", "soon").expect_err("the terms are invalid");
        assert_eq!(enable_all("beforeCommit"), Err("bad failpoint \"beforeCommit\"".to_owned()));
        assert_eq!(eval("beforeCommit"), None);
        assert_eq!(status("beforeCommit"), Ok(("print".to_owned(), 1)));
        enable("beforeCommit", "panic").expect("the failpoint exists");
        std::panic::catch_unwind(|| eval("beforeCommit")).expect_err("the failpoint panics");
        // The failpoint can still be disabled after its panic.
        disable("beforeCommit").expect("the failpoint is enabled");
        assert!(NAMES.is_sorted());
    }

    #[test]
    fn raft_is_reported_as_delayed_while_a_raft_failpoint_sleeps() {
        enable("raftAfterSave", r#"sleep("300ms")"#).expect("the failpoint exists");
        // On a busy machine, this thread may not run during the sleep of the other thread, so try up to 100 times.
        let saw_delay = (0..100).any(|_| {
            let sleeper = std::thread::spawn(|| eval("raftAfterSave"));
            while !sleeper.is_finished() && !is_raft_delayed() {}
            let saw_delay = is_raft_delayed();
            sleeper.join().expect("the sleeping thread does not panic");
            saw_delay
        });
        assert!(saw_delay && !is_raft_delayed());
        disable("raftAfterSave").expect("the failpoint is enabled");
    }
}
