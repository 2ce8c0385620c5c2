//! Generated pasts: a cluster of the real etcd lives through random events, migrates to Quorate, and migrates back.
//!
//! A seed determines the [`Plan`], but not the timing. etcd's API is the oracle. A seed does not count if etcd fails
//! before any Quorate starts. Each seed prints one line, and a failed one keeps its logs and data directories.
//! `QUORATE_PASTS_AT_ONCE` sets the number of seeds that run concurrently.

mod client;
mod deployment;
mod events;
mod member;
mod migration;
mod plan;
mod state;
mod v2;

use deployment::Deployment;
use migration::{Migration, Report};
use plan::{Plan, RELEASES};
use process::Program;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Mutex;
use std::time::Instant;

/// The number of seeds from which the shares of the outcomes are checked.
const SAMPLE_MIN: usize = 30;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outcome {
    Passed,
    /// Quorate refused as predicted, and the migration passed with the remedy.
    Refused,
    NotCounted,
    Failed,
}

#[test]
fn clusters_with_a_past_migrate_in_both_directions() {
    if RELEASES.iter().any(|release| Program::etcd(release).is_none()) {
        return;
    }
    let at_once = std::env::var("QUORATE_PASTS_AT_ONCE").map_or(4, |text| text.parse().unwrap());
    let seeds = Mutex::new(testkit::seeds_up_to(30, 240));
    let next_seed = || seeds.lock().unwrap().next();
    let work = || std::iter::from_fn(next_seed).map(|seed| (seed, run(seed))).collect::<Vec<_>>();
    let outcomes: Vec<_> = std::thread::scope(|scope| {
        let workers: Vec<_> = (0..at_once).map(|_| scope.spawn(work)).collect();
        workers.into_iter().flat_map(|worker| worker.join().unwrap()).collect()
    });

    let seeds_with = |wanted| outcomes.iter().filter(move |(_, outcome)| *outcome == wanted);
    let failed: Vec<_> = seeds_with(Outcome::Failed).map(|(seed, _)| seed).collect();
    let passed = seeds_with(Outcome::Passed).count();
    let refused = seeds_with(Outcome::Refused).count();
    let counted = passed + refused + failed.len();
    let summary = format!(
        "{passed} passed, {refused} refused, {} failed, {} not counted; {} % moved without a refusal",
        failed.len(),
        outcomes.len() - counted,
        100 * passed / counted.max(1)
    );
    testkit::figures::note("pasts", &summary);
    assert!(failed.is_empty(), "{summary}; repeat each of {failed:?} with QUORATE_SEED");
    assert!(counted > 0, "{summary}");
    if outcomes.len() >= SAMPLE_MIN {
        assert!(4 * counted >= 3 * outcomes.len(), "too many pasts break etcd: {summary}");
        assert!(4 * passed >= 3 * counted, "too many refusals: {summary}");
    }
}

/// Runs one seed, and prints its line.
fn run(seed: u64) -> Outcome {
    let _runtime = client::RUNTIME.enter();
    let started = Instant::now();
    let plan = Plan::draw(seed);
    let mut cluster = Deployment::new(&plan);
    let mut report = Report::default();
    let (outcome, text) = match catch(|| cluster.live_through(&plan)) {
        Err(cause) => (Outcome::NotCounted, format!("not counted: {}: {cause}", cluster.step)),
        Ok(before) => {
            let result = catch(|| Migration::new(&mut cluster, &plan, before, &mut report).run());
            report.faults.extend(result.err().map(|cause| format!("{}: {cause}", cluster.step)));
            if !report.faults.is_empty() {
                let faults = Vec::from_iter(report.faults).join("; ");
                (Outcome::Failed, format!("FAILED: {faults}; see {}", cluster.keep().display()))
            } else if report.was_refused {
                (Outcome::Refused, "refused".to_owned())
            } else {
                (Outcome::Passed, "passed".to_owned())
            }
        }
    };
    println!("seed {seed} ({:.0?}): {plan} {:?} => {text}", started.elapsed(), report.observed);
    outcome
}

/// Returns the result of `work`, or the start of its panic message in one line.
fn catch<T>(work: impl FnOnce() -> T) -> Result<T, String> {
    catch_unwind(AssertUnwindSafe(work)).map_err(|panic| {
        let text = panic.downcast_ref::<String>().map(String::as_str);
        let text = text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or_default();
        text.replace('\n', " ").chars().take(700).collect()
    })
}
