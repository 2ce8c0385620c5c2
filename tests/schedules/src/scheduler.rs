//! Runs a function with many seeds, each of which determines the order of its threads.

use shuttle::scheduler::{Schedule, Scheduler, Task, TaskId};
use shuttle::{Config, FailurePersistence, MaxSteps, Runner};
use std::cell::Cell;
use std::future::Future;
use std::mem::ManuallyDrop;
use std::ops::Range;
use testkit::Rng;

/// The stack of each thread. Functions without optimization need more than the 60 KiB of the library.
const STACK_BYTES: usize = 1 << 20;

/// The operations of all threads after which a run fails, because it would probably never end.
const STEPS_MAX: usize = 200_000;

thread_local! {
    /// The seed of the current run, if this thread runs a check. All threads of a check run on this system thread.
    static SEED: Cell<Option<u64>> = const { Cell::new(None) };
}

/// Calls `run` once for each seed from 0 to `seeds` - 1. Fails if `run` or one of its threads panics, or if all threads
/// wait for each other.
///
/// `QUORATE_SEED=7` repeats one seed, and `QUORATE_SEEDS=0..100000` runs a range.
///
/// # Panics
/// If a run fails.
#[track_caller]
pub fn check(seeds: u64, run: impl Fn() + Send + Sync + 'static) {
    let seeds = testkit::seeds(seeds);
    let mut config = Config::new();
    config.stack_size = STACK_BYTES;
    config.max_steps = MaxSteps::FailAfter(STEPS_MAX);
    // The seed is sufficient.
    config.failure_persistence = FailurePersistence::None;
    config.silence_warnings = true;
    // Otherwise, the other threads would continue while the failed one unwinds.
    config.ungraceful_shutdown_config.immediately_return_on_panic = true;
    // Futures need a runtime for their timers.
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = runtime.enable_time().start_paused(true).build();
    let runtime = runtime.expect("the system can start a runtime");
    // After a failure, it would wake threads that do not exist any more.
    let runtime = ManuallyDrop::new(runtime);
    let context = runtime.enter();
    let _current = CurrentRun;
    Runner::new(RandomOrder { seeds, random: Rng::new(0), switch_odds: 1 }, config).run(run);
    drop(context);
    drop(ManuallyDrop::into_inner(runtime));
}

/// Runs a future on the current thread of a check until it is complete.
pub fn block_on<F: Future>(future: F) -> F::Output {
    shuttle::future::block_on(future)
}

/// Returns true if this thread runs a check.
pub(crate) fn is_checking() -> bool {
    SEED.get().is_some()
}

/// Resets [`SEED`] after the last run, and prints it if a run has failed.
struct CurrentRun;

impl Drop for CurrentRun {
    fn drop(&mut self) {
        let seed = SEED.take();
        if std::thread::panicking()
            && let Some(seed) = seed
        {
            let package = std::env::var("CARGO_PKG_NAME").unwrap_or_default();
            let thread = std::thread::current();
            let test = thread.name().unwrap_or_default();
            eprintln!("repeat this order with QUORATE_SEED={seed} cargo test -p {package} {test}");
        }
    }
}

/// Chooses the next thread at random.
struct RandomOrder {
    seeds: Range<u64>,
    random: Rng,
    /// The current thread stops at one of so many operations. Some errors need frequent changes, others need a thread
    /// that completes many operations while another one waits.
    switch_odds: usize,
}

impl Scheduler for RandomOrder {
    fn new_execution(&mut self) -> Option<Schedule> {
        let seed = self.seeds.next()?;
        SEED.set(Some(seed));
        self.random = Rng::new(seed);
        self.switch_odds = self.random.pick(&[1, 2, 5, 20]);
        Some(Schedule::new(seed))
    }

    fn next_task(
        &mut self,
        candidates: &[&Task],
        current: Option<TaskId>,
        is_yielding: bool,
    ) -> Option<TaskId> {
        // The candidates include threads that wait, because a wait may end without a reason.
        let runnable: Vec<TaskId> =
            candidates.iter().filter(|task| task.runnable()).map(|task| task.id()).collect();
        let can_continue = !is_yielding && !self.random.one_in(self.switch_odds);
        let continued = current.filter(|current| can_continue && runnable.contains(current));
        Some(continued.unwrap_or_else(|| self.random.pick(&runnable)))
    }

    fn next_u64(&mut self) -> u64 {
        self.random.next_u64()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{AtomicUsize, Builder, Mutex, Parker, bounded};
    use std::panic::{AssertUnwindSafe, catch_unwind};
    use std::sync::Arc;
    use std::sync::atomic::Ordering;

    fn fails(run: impl Fn() + Send + Sync + 'static) -> bool {
        catch_unwind(AssertUnwindSafe(|| check(100, run))).is_err()
    }

    fn spawn(run: impl FnOnce() + Send + 'static) -> crate::JoinHandle<()> {
        Builder::new().spawn(run).expect("a check can start threads")
    }

    #[test]
    fn an_increment_in_two_operations_is_found() {
        let increment_twice = |is_atomic: bool| {
            move || {
                let count = Arc::new(AtomicUsize::new(0));
                let other = Arc::clone(&count);
                let increment = move |count: &AtomicUsize| {
                    if is_atomic {
                        count.fetch_add(1, Ordering::Relaxed);
                    } else {
                        count.store(count.load(Ordering::Relaxed) + 1, Ordering::Relaxed);
                    }
                };
                let thread = spawn(move || increment(&other));
                increment(&count);
                thread.join().expect("it does not panic");
                assert_eq!(count.load(Ordering::Relaxed), 2);
            }
        };
        assert!(!fails(increment_twice(true)));
        assert!(fails(increment_twice(false)));
    }

    #[test]
    fn a_lost_wake_up_is_found() {
        let send = |wakes_after_sending: bool| {
            move || {
                let parker = Parker::new();
                let (unparker, (sender, receiver)) = (parker.unparker().clone(), bounded(1));
                let thread = spawn(move || {
                    if !wakes_after_sending {
                        unparker.unpark();
                    }
                    sender.send(()).expect("the receiver exists");
                    if wakes_after_sending {
                        unparker.unpark();
                    }
                });
                while receiver.try_recv().is_err() {
                    parker.park();
                }
                thread.join().expect("it does not panic");
            }
        };
        assert!(!fails(send(true)));
        assert!(fails(send(false)));
    }

    #[test]
    fn locks_in_opposite_order_are_found() {
        let lock_two = |is_same_order: bool| {
            move || {
                let locks = Arc::new([Mutex::new(()), Mutex::new(())]);
                let others = Arc::clone(&locks);
                let thread = spawn(move || {
                    let _first = others[usize::from(!is_same_order)].lock();
                    let _second = others[usize::from(is_same_order)].lock();
                });
                {
                    let _first = locks[0].lock();
                    let _second = locks[1].lock();
                }
                thread.join().expect("it does not panic");
            }
        };
        assert!(!fails(lock_two(true)));
        assert!(fails(lock_two(false)));
    }
}
