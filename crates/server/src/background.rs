//! Starts named threads:
//! - `start` and `start_with_priority` can lower the thread's priority below that of the threads that serve requests. They
//!   are for long work, such as scrubbing the store or checking a password.
//! - [`thread`] keeps the normal priority. It is for permanent threads, such as the stages of a member (`stages/`).

use crate::sync::{Builder, JoinHandle};
use procfs_core::FromRead as _;
use procfs_core::process::Stat;
use std::sync::OnceLock;
use thread_priority::{
    NormalThreadSchedulePolicy, ThreadPriority, ThreadPriorityValue, ThreadSchedulePolicy,
    set_thread_priority_and_policy, thread_native_id,
};
use tokio::sync::oneshot;

/// The priority of a thread for long work.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Priority {
    /// The same as that of requests, for work that must not fall behind, such as a snapshot.
    Normal,
    /// The number to add to the thread's nice value, see nice(1). The sum is clamped to the range 0 to 19.
    Nice(i32),
    /// The thread uses idle processor time (`SCHED_IDLE`). It is preempted as soon as another thread needs the
    /// processor. While all processors are busy, it makes almost no progress.
    Idle,
}

/// The priority that [`start`] uses, for work that nobody waits for. While other threads need the processor, a
/// thread with this priority gets about a tenth of the processor's time.
const DEFAULT_PRIORITY: Priority = Priority::Nice(10);

/// A filter of system calls, such as systemd's `SystemCallFilter=~@resources`, can kill a process that changes a priority.
static MAY_CHANGE_PRIORITY: OnceLock<bool> = OnceLock::new();

fn may_have_filter() -> bool {
    let is_unfiltered = |status: String| {
        status
            .lines()
            .filter_map(|line| line.strip_prefix("Seccomp:"))
            .all(|mode| mode.trim() == "0")
    };
    cfg!(target_os = "linux")
        && !std::fs::read_to_string("/proc/self/status").is_ok_and(is_unfiltered)
}

/// Permits lower priorities under a filter of system calls if `child_survives` returns true. That function must run
/// [`try_priorities`] in another process.
pub fn allow_priorities_if(child_survives: impl FnOnce() -> bool) {
    MAY_CHANGE_PRIORITY.get_or_init(|| !may_have_filter() || child_survives());
}

/// Makes the system calls of all priorities on this thread.
pub fn try_priorities() {
    // Both policies need the same calls, and an idle thread could take long to exit.
    lower_priority(Priority::Nice(1));
}

/// Runs `work` on a new thread with lower priority, and returns a receiver for its result. The receiver is closed if
/// the work panics.
///
/// # Panics
/// If the system cannot start a thread.
pub(crate) fn start<T: Send + 'static>(
    name: &str,
    work: impl FnOnce() -> T + Send + 'static,
) -> oneshot::Receiver<T> {
    start_with_priority(DEFAULT_PRIORITY, name, work)
}

/// Like [`start`], with another priority.
pub(crate) fn start_with_priority<T: Send + 'static>(
    priority: Priority,
    name: &str,
    work: impl FnOnce() -> T + Send + 'static,
) -> oneshot::Receiver<T> {
    let (result_tx, result) = oneshot::channel();
    thread(name, move || {
        if *MAY_CHANGE_PRIORITY.get_or_init(|| !may_have_filter()) {
            lower_priority(priority);
        }
        // Sending fails if the caller has dropped the receiver, and then no longer needs the result.
        let _ = result_tx.send(work());
    });
    result
}

/// Starts a thread with normal priority.
///
/// # Panics
/// If the system cannot start a thread.
pub(crate) fn thread(name: &str, run: impl FnOnce() + Send + 'static) -> JoinHandle<()> {
    // Box the closure, so that the compiler generates the code of `spawn` once, and not for each type of closure.
    let run: Box<dyn FnOnce() + Send> = Box::new(run);
    Builder::new().name(name.to_owned()).spawn(run).expect("the system can start a thread")
}

/// Lowers the priority of the current thread. Errors are ignored, because the work can also run with normal priority.
fn lower_priority(priority: Priority) {
    let set = |priority, policy| {
        let policy = ThreadSchedulePolicy::Normal(policy);
        set_thread_priority_and_policy(thread_native_id(), priority, policy).is_ok()
    };
    match priority {
        Priority::Normal => {}
        Priority::Nice(increment) => {
            let new_niceness = niceness().saturating_add(increment).clamp(0, NICE_MAX);
            // The crate `thread_priority` expects 0 to 99 for the nice values 19 to -20.
            let value = u8::try_from((NICE_MAX - new_niceness) * 99 / 39).unwrap_or_default();
            let value = ThreadPriorityValue::try_from(value).unwrap_or(ThreadPriorityValue::MIN);
            set(ThreadPriority::Crossplatform(value), NormalThreadSchedulePolicy::Other);
        }
        Priority::Idle => {
            #[cfg(target_os = "linux")]
            if set(ThreadPriority::Min, NormalThreadSchedulePolicy::Idle) {
                return;
            }
            // Without the idle policy, use the lowest priority of the normal policy.
            set(ThreadPriority::Min, NormalThreadSchedulePolicy::Other);
        }
    }
}

/// The highest nice value.
const NICE_MAX: i32 = 19;

/// Returns the nice value of the current thread, or 0 if the system does not report it.
fn niceness() -> i32 {
    let stat = Stat::from_file("/proc/thread-self/stat").ok();
    stat.and_then(|stat| stat.nice.try_into().ok()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_background_thread_has_a_lower_priority() {
        let own = niceness();
        let lowered = start("copy", niceness).blocking_recv().unwrap();
        assert_eq!((lowered, niceness()), ((own + 10).min(19), own));
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn an_idle_thread_has_the_idle_policy() {
        let policy = || thread_priority::thread_schedule_policy().unwrap();
        let own = policy();
        let lowered = start_with_priority(Priority::Idle, "idle", policy).blocking_recv().unwrap();
        assert_eq!(lowered, ThreadSchedulePolicy::Normal(NormalThreadSchedulePolicy::Idle));
        assert_eq!(policy(), own);
    }
}
