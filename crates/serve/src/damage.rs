//! Describes the damage of a member for health checks and `Maintenance.Status`.

use api::DAMAGE_PREFIX;
use server::{DamagedPart, RepairMode, RepairStatus, Server};

/// Returns a text for each finding, followed by the state of the repair. Completed repairs are omitted, because Cluster
/// API treats a member with any error in its status as unhealthy.
pub(crate) fn describe(status: &RepairStatus, mode: RepairMode) -> Vec<String> {
    let repair = match &status.waits_for {
        _ if status.damage.is_empty() => return Vec::new(),
        _ if status.is_exhausted => {
            "repair stopped: too many in one day; replace the disk".to_owned()
        }
        Some(reason) => format!("repair waits: {reason}"),
        None if mode == RepairMode::Off => "repair disabled by --repair=off".to_owned(),
        None => "repair in progress".to_owned(),
    };
    let findings = status.damage.iter();
    let findings = findings.map(|(part, text)| format!("{DAMAGE_PREFIX}{}: {text}", part.name()));
    findings.chain([repair]).collect()
}

/// Fails with a description if damage keeps a running member from serving some requests.
pub(crate) fn check(server: &Server) -> Result<(), String> {
    let (status, mode) = (server.repairs().status(), server.config().repair);
    if affects_clients(&status, mode) { Err(describe(&status, mode).join("; ")) } else { Ok(()) }
}

fn affects_clients(status: &RepairStatus, mode: RepairMode) -> bool {
    status.damage.keys().any(|part| match part {
        // No request reads the log.
        DamagedPart::Log => false,
        // The repair of a record takes less time than a load balancer needs to react.
        DamagedPart::Records => status.waits_for.is_some() || mode == RepairMode::Off,
        _ => true,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_damage_that_makes_requests_fail_affects_the_health() {
        use {DamagedPart::*, RepairMode::*};
        assert!(describe(&RepairStatus::default(), Off).is_empty());
        for (part, mode, waits, is_exhausted, affects, repair) in [
            (Log, All, true, false, false, "repair waits: no peer"),
            (Records, All, false, false, false, "repair in progress"),
            (Records, All, true, false, true, "repair waits: no peer"),
            (Records, Off, false, false, true, "repair disabled"),
            (Store, All, true, true, true, "repair stopped"),
            (State, All, false, false, true, "repair in progress"),
        ] {
            let mut status = RepairStatus::default();
            status.damage.insert(part, "a file".to_owned());
            (status.waits_for, status.is_exhausted) =
                (waits.then(|| "no peer".to_owned()), is_exhausted);
            assert_eq!(affects_clients(&status, mode), affects, "{status:?}");
            let texts = describe(&status, mode);
            assert_eq!(texts[0], format!("damage in {}: a file", part.name()));
            assert!(texts[1].starts_with(repair), "{texts:?}");
        }
    }
}
