//! The exceptions to the promise. Each names a cause, the affected members and a period, never a seed or a whole day.

use crate::promise::Promise;
use crate::report::{Call, Client, Report};
use crate::scenario::{Balancer, Scenario};

/// A call that was not served in time.
pub struct Suspect<'a> {
    pub scenario: &'a Scenario,
    pub report: &'a Report,
    pub promise: &'a Promise<'a>,
    pub call: &'a Call,
}

pub struct Exception {
    /// The words with which `docs/differences.md` explains it.
    pub cause: &'static str,
    pub applies: fn(&Suspect<'_>) -> bool,
}

pub const EXCEPTIONS: &[Exception] = &[Exception {
    cause: "a member whose peers are silent closes its connections",
    applies: follows_silent_partition,
}];

/// The clients of such a member, behind a balancer without backups, until they have connected again.
fn follows_silent_partition(suspect: &Suspect<'_>) -> bool {
    let Suspect { scenario, report, call, .. } = suspect;
    call.client == Client::Balanced
        && scenario.balancer == Balancer::Checked
        && report.reconnects_during(call).any(|reconnect| {
            let closed = report.phase_at(reconnect.start).zip(report.last_member(reconnect));
            closed.is_some_and(|(phase, member)| {
                let silent = (0..scenario.voters).filter(|peer| {
                    !phase.connects(member, *peer)
                        || phase.has(*peer, &[crate::scenario::Kind::Pause])
                });
                silent.count() > scenario.voters / 2
            })
        })
}
