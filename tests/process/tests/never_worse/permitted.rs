//! The differences that we accept. Each names a cause, never a seed.

use crate::scenario::{Kind, Role, Scenario};
use crate::verdict::Finding;

pub struct Permitted {
    /// The words with which `docs/differences.md` explains it.
    pub reason: &'static str,
    pub applies: fn(&Scenario, &Finding) -> bool,
}

pub const PERMITTED: &[Permitted] = &[
    Permitted {
        reason: "a member whose log hangs is not ready",
        applies: |scenario, finding| {
            finding.client == "/readyz" && scenario.has(&[Kind::HangingLog])
        },
    },
    Permitted {
        reason: "a stop does not wait for streams",
        applies: |scenario, finding| {
            finding.measure == "lost locks"
                && scenario.faults.iter().any(|fault| {
                    fault.kind == Kind::Stop
                        && (finding.client == "one endpoint" || fault.role == Role::Everyone)
                })
        },
    },
    Permitted {
        reason: "a renewal needs a quorum",
        applies: |scenario, finding| {
            finding.measure == "lost locks"
                && scenario.faults.iter().any(|fault| {
                    fault.kind == Kind::HangingLog
                        && fault.role == Role::Everyone
                        && scenario.neighbours.is_some()
                })
        },
    },
];
