//! The facts that the console shows for each member.

use crate::{Cluster, Observation};
use serde_json::{Value, json};

impl Observation {
    /// Returns the program and its version, as far as they are known.
    pub(crate) fn program(&self) -> Option<String> {
        Some(match &*self.facts.as_ref()?.release {
            "" if self.is_quorate => "Quorate".to_owned(),
            "" => format!("etcd {}", self.status.version),
            release => format!("Quorate {release}"),
        })
    }
}

impl Cluster {
    /// Returns a row for each member with facts. Times are milliseconds since 1970.
    #[must_use]
    pub fn members_json(&self) -> Value {
        let rows = self.facts().map(|(member, found, facts)| {
            let round_trips = self.members.iter().filter_map(|to| {
                let link = facts.links.iter().find(|link| link.member == to.info.id)?;
                Some(json!({ "to": to.name(), "seconds": link.round_trip_seconds }))
            });
            let backup = json!({
                "is_continuous": facts.has_continuous_backup,
                "lag_seconds": facts.backup_lag_seconds,
                "error": facts.backup_error,
                "snapshot_time": facts.snapshot_time,
            });
            json!({
                "name": member.name(),
                "program": found.program(),
                "round_trips": Vec::from_iter(round_trips),
                "backup": (!facts.release.is_empty()).then_some(backup),
                "certificate_expiry_time": facts.certificates.iter().map(|file| file.expiry_time).min(),
            })
        });
        rows.collect()
    }
}
