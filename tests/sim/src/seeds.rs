//! Runs a seed, or a range of seeds on two threads, and reports the first failure.

use crate::coverage::{Counters, Coverage};
use crate::oracle::Violation;
use crate::world::{Outcome, World};
use std::cell::RefCell;
use std::fmt;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, Once};

/// The number of threads. Each thread runs one world at a time.
const THREADS: usize = 2;

/// A world that is determined by a seed.
pub(crate) trait Simulated {
    /// The type of its counters.
    type Coverage: Counters;
    /// The module of the tests that repeat a seed.
    const TEST: &'static str;
    /// Whether the seed determines the limits. Otherwise, they are those of a release.
    #[cfg_attr(not(debug_assertions), allow(dead_code, reason = "all limits are constants"))]
    const DRAWS_LIMITS: bool = true;

    /// Creates the world for a seed. `traced` enables the trace.
    fn new(seed: u64, traced: bool) -> Self;
    /// Runs the world with faults, and then without faults. Stops at the first violation.
    fn run(&mut self);
    /// Records a violation, unless there was an earlier one.
    fn violated(&mut self, property: &'static str, text: String);
    /// Returns the result of the run.
    fn end(self) -> Outcome<Self::Coverage>;
}

/// The result of a range of seeds.
#[derive(Debug, Default)]
pub struct Summary<C = Coverage> {
    /// The number of seeds that ran.
    pub seeds: u64,
    /// The number of events in all runs.
    pub steps: u64,
    /// How often each coverage point was reached.
    pub coverage: C,
    /// The failure with the lowest seed.
    pub failure: Option<Failure>,
}

/// A run that failed.
#[derive(Debug, Clone)]
pub struct Failure {
    /// The seed.
    pub seed: u64,
    /// The module of the tests that repeat the seed.
    pub test: &'static str,
    /// The number of the step that failed.
    pub step: u64,
    /// The violated property.
    pub violation: Violation,
    /// The end of the trace.
    pub trace: Vec<String>,
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for line in &self.trace {
            writeln!(f, "{line}")?;
        }
        let Violation { property, text } = &self.violation;
        writeln!(f, "seed {}, step {}: {property}: {text}", self.seed, self.step)?;
        let (seed, test) = (self.seed, self.test);
        write!(
            f,
            "repeat: QUORATE_SEED={seed} cargo test -p quorate-sim --test sim {test}:: -- --nocapture"
        )
    }
}

/// Runs one seed. `traced` enables the trace. A panic counts as a violation.
#[must_use]
pub fn run(seed: u64, traced: bool) -> Outcome {
    run_in::<World>(seed, traced)
}

/// Runs a range of seeds until one fails.
#[must_use]
pub fn run_all(seeds: Range<u64>) -> Summary {
    run_all_in::<World>(seeds)
}

/// Like [`run`], for any kind of world.
pub(crate) fn run_in<W: Simulated>(seed: u64, traced: bool) -> Outcome<W::Coverage> {
    catch_panics_quietly();
    // A release build without debug assertions has constant limits.
    #[cfg(debug_assertions)]
    let _limits = W::DRAWS_LIMITS.then(|| limits::draw(seed));
    let mut world = W::new(seed, traced);
    PANIC.with_borrow_mut(|panic| panic.is_caught = true);
    let result = catch_unwind(AssertUnwindSafe(|| world.run()));
    let text = PANIC.with_borrow_mut(|panic| {
        panic.is_caught = false;
        std::mem::take(&mut panic.text)
    });
    if result.is_err() {
        world.violated("no panic", text);
    }
    world.end()
}

/// Like [`run_all`], for any kind of world.
pub(crate) fn run_all_in<W: Simulated>(seeds: Range<u64>) -> Summary<W::Coverage> {
    let next = AtomicU64::new(seeds.start);
    let failed = AtomicU64::new(u64::MAX);
    let summary = Mutex::new(Summary::<W::Coverage>::default());
    std::thread::scope(|scope| {
        for _ in 0..THREADS {
            scope.spawn(|| {
                loop {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed >= seeds.end || failed.load(Ordering::Relaxed) < seed {
                        break;
                    }
                    let outcome = run_in::<W>(seed, false);
                    let mut summary = summary.lock().expect("the lock is not poisoned");
                    summary.seeds += 1;
                    summary.steps += outcome.steps;
                    summary.coverage.merge(&outcome.coverage);
                    if outcome.violation.is_some() {
                        failed.fetch_min(seed, Ordering::Relaxed);
                    }
                }
            });
        }
    });
    let mut summary = summary.into_inner().expect("the lock is not poisoned");
    let failed = failed.into_inner();
    if failed < u64::MAX {
        summary.failure = Some(replay::<W>(failed));
    }
    summary
}

/// Repeats a failed seed with a trace.
fn replay<W: Simulated>(seed: u64) -> Failure {
    let Outcome { steps, violation, trace, .. } = run_in::<W>(seed, true);
    let violation = violation.unwrap_or(Violation {
        property: "a seed determines the run",
        text: "the seed failed in the first run, but not in the second one".to_owned(),
    });
    Failure { seed, test: W::TEST, step: steps, violation, trace }
}

#[derive(Default)]
struct Panic {
    /// Whether panics of this thread are caught and reported as a violation.
    is_caught: bool,
    /// The message of the last panic.
    text: String,
}

thread_local! {
    static PANIC: RefCell<Panic> = RefCell::default();
}

/// Installs a panic hook that records the messages of panics in simulated worlds, and prints all others as usual.
fn catch_panics_quietly() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        let previous_hook = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |info| {
            let is_caught = PANIC.with_borrow_mut(|panic| {
                panic.text = info.to_string();
                panic.is_caught
            });
            if !is_caught {
                previous_hook(info);
            }
        }));
    });
}
