//! Simulates clusters of whole members, without the client API, on a simulated clock, network and disks. The histories
//! of clients and watchers are checked.
//!
//! The members run the production code (`server::simulated`): raft, log, state machine, store, watches, leases, and
//! snapshots as databases. The world determines which stage of which member runs its next step, and when. A simple
//! model (`tests/checks`) applies the log as it is committed. Every response, every watch event and the state of every
//! member are compared with it. Start at [`run`]; `world.rs` has the events.
//!
//! Not covered are races inside a stage, and the layer above the members: connections, and the checks of requests
//! there.

mod backups;
mod calm;
mod clients;
mod coverage;
mod faults;
mod forwarded_renewals;
mod history;
mod late_ticks;
mod leases;
mod links;
mod member;
mod members;
mod membership;
mod older_etcd;
mod outages;
mod plan;
mod progress;
mod recovery;
mod requests;
mod responses;
mod storage;
mod surroundings;
mod torn_writes;
mod uplinks;
pub(crate) mod watchers;
mod watches;
mod world;

use crate::seeds::{Summary, run_all_in, run_in};
use crate::world::Outcome;
pub use coverage::{Coverage, Point};
use std::ops::Range;

/// Runs one seed. `traced` enables the trace. A panic counts as a violation.
#[must_use]
pub fn run(seed: u64, traced: bool) -> Outcome<Coverage> {
    run_in::<world::World>(seed, traced)
}

/// Runs a range of seeds until one fails.
#[must_use]
pub fn run_all(seeds: Range<u64>) -> Summary<Coverage> {
    run_all_in::<world::World>(seeds)
}

/// Like [`run_all`] with the limits of a release. Each run ends with a phase in which no request may fail.
#[must_use]
pub fn run_all_with_calm_end(seeds: Range<u64>) -> Summary<Coverage> {
    run_all_in::<calm::EndsCalm>(seeds)
}

/// Like [`run_all`] with late ticks, and with an outage that lasts about as long as a request may wait.
#[must_use]
pub fn run_all_with_late_ticks(seeds: Range<u64>) -> Summary<Coverage> {
    run_all_in::<late_ticks::WithLateTicks>(seeds)
}

/// Like [`run_all`], with power failures in the writes of several membership changes.
#[must_use]
pub fn run_all_with_torn_writes(seeds: Range<u64>) -> Summary<Coverage> {
    run_all_in::<torn_writes::WithTornWrites>(seeds)
}

/// Like [`run_all`], with frequent renewals that followers forward.
#[must_use]
pub fn run_all_with_forwarded_renewals(seeds: Range<u64>) -> Summary<Coverage> {
    run_all_in::<forwarded_renewals::WithForwardedRenewals>(seeds)
}

/// Like [`run_all`], with a continuous backup.
#[must_use]
pub fn run_all_with_backup(seeds: Range<u64>) -> Summary<Coverage> {
    run_all_in::<backups::WithBackup>(seeds)
}

/// Like [`run_all`] on slow links and disks, with deadlines for writes and leases.
#[must_use]
pub fn run_all_in_surroundings(seeds: Range<u64>) -> Summary<Coverage> {
    run_all_in::<progress::InSurroundings>(seeds)
}

/// Like [`run_all`] with quotas, stores that hang, rare settings, and members of older etcd.
#[must_use]
pub fn run_all_on_other_storage(seeds: Range<u64>) -> Summary<Coverage> {
    run_all_in::<storage::OnOtherStorage>(seeds)
}

/// Runs clusters whose healthy members must serve in time. A failure reports whether its seed also fails without automatic
/// transfers of the leadership.
#[must_use]
pub fn run_all_with_outages(seeds: Range<u64>) -> Summary<Coverage> {
    let mut summary = run_all_in::<outages::WithOutages<true>>(seeds);
    if let Some(failure) = &mut summary.failure {
        let repeated = run_in::<outages::WithOutages<false>>(failure.seed, false).violation;
        let result = repeated.map_or(
            "passes, so a rule that moves the leader is the cause".to_owned(),
            |violation| format!("fails too: {}: {}", violation.property, violation.text),
        );
        failure.violation.text += &format!("\nwith --leader-placement=false, the seed {result}");
    }
    summary
}
