//! The values above which a finding is a problem.

/// The limits of the checks.
#[derive(Debug, Clone, Copy)]
pub struct Thresholds {
    pub(crate) sync_seconds: f64,
    pub(crate) round_trip_seconds: f64,
    pub(crate) elections: f64,
    pub(crate) clock_seconds: f64,
    pub(crate) quota_percent: f64,
    pub(crate) full_in_hours: f64,
    pub(crate) old_revisions: f64,
    pub(crate) compaction_seconds: f64,
    pub(crate) certificate_days: f64,
    pub(crate) backup_seconds: f64,
    pub(crate) client_load: f64,
}

impl Default for Thresholds {
    fn default() -> Self {
        Self {
            sync_seconds: 0.05,
            round_trip_seconds: 0.15,
            elections: 4.0,
            clock_seconds: 1.0,
            quota_percent: 95.0,
            full_in_hours: 4.0,
            old_revisions: 100_000.0,
            compaction_seconds: 3600.0,
            certificate_days: 14.0,
            backup_seconds: 120.0,
            client_load: 10_000.0,
        }
    }
}

impl Thresholds {
    /// Applies a text such as `elections=10`.
    pub fn set(&mut self, assignment: &str) -> Result<(), String> {
        let mut all = [
            ("sync-seconds", &mut self.sync_seconds),
            ("round-trip-seconds", &mut self.round_trip_seconds),
            ("elections", &mut self.elections),
            ("clock-seconds", &mut self.clock_seconds),
            ("quota-percent", &mut self.quota_percent),
            ("full-in-hours", &mut self.full_in_hours),
            ("old-revisions", &mut self.old_revisions),
            ("compaction-seconds", &mut self.compaction_seconds),
            ("certificate-days", &mut self.certificate_days),
            ("backup-seconds", &mut self.backup_seconds),
            ("client-load", &mut self.client_load),
        ];
        let (name, value) = assignment.split_once('=').unwrap_or_default();
        if let (Some((_, threshold)), Ok(value @ 0.0..)) =
            (all.iter_mut().find(|(known, _)| *known == name.trim()), value.trim().parse())
        {
            **threshold = value;
            return Ok(());
        }
        Err(format!(
            "{assignment:?} must be like one of these: {}",
            all.map(|(name, value)| format!("{name}={value}")).join(", ")
        ))
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_alerts_have_the_same_thresholds() {
        let (alerts, ours) = (
            include_str!("../../../packaging/monitoring/alerts.yaml"),
            super::Thresholds::default(),
        );
        for (alert, condition) in [
            ("quorateSlowSyncs", format!("> {}\n", ours.sync_seconds)),
            ("etcdMemberCommunicationSlow", format!("> {}\n", ours.round_trip_seconds)),
            ("etcdHighNumberOfLeaderChanges", format!(">= {}\n", ours.elections)),
            ("etcdDatabaseQuotaLowSpace", format!("> {}\n", ours.quota_percent)),
            ("etcdExcessiveDatabaseGrowth", format!(", {} * 3600)", ours.full_in_hours)),
            ("quorateBackupLags", format!("> {}\n", ours.backup_seconds)),
        ] {
            assert!(
                alerts
                    .split("- alert: ")
                    .any(|rule| rule.starts_with(alert) && rule.contains(&condition)),
                "{alert}"
            );
        }
    }
}
