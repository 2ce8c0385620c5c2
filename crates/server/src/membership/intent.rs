//! [`Intent`]: the flags that influence a start, resolved once.

use crate::config::{Config, RepairMode};
use lineage::Record;

/// The request of the operator.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Intent {
    pub force: Force,
    pub first_start: FirstStart,
    /// Whether a member that was removed, or has lost its log, joins its cluster again without an operator.
    pub rejoins: bool,
    /// The exception from `rejoins` for a member that an operator has removed.
    pub stays_removed: bool,
    pub repair: RepairMode,
    pub has_wal_dir: bool,
}

/// The effect of `--force-new-cluster`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Force {
    No,
    /// The flag is set, but may be left over from an earlier start.
    Ignored,
    Effective,
}

/// The meaning of `--initial-cluster-state`, which applies to a member without data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum FirstStart {
    Found,
    Join,
    Search,
}

impl FirstStart {
    pub(crate) fn of(config: &Config) -> Self {
        match (config.bootstrap.new_cluster, config.bootstrap.auto_join) {
            (false, _) => Self::Join,
            (true, false) => Self::Found,
            (true, true) => Self::Search,
        }
    }
}

impl Intent {
    /// `previous` is the content of the file `history`. A damaged file may have had the flag, so it has the same effect.
    pub(crate) fn new(
        config: &Config,
        previous: Option<&Record>,
        is_history_damaged: bool,
    ) -> Self {
        let force = if !config.bootstrap.force_new_cluster {
            Force::No
        } else if is_history_damaged || previous.is_some_and(|record| record.had_force_flag) {
            Force::Ignored
        } else {
            Force::Effective
        };
        Self {
            force,
            first_start: FirstStart::of(config),
            rejoins: config.bootstrap.auto_join,
            stays_removed: config.bootstrap.stays_removed,
            repair: config.repair,
            has_wal_dir: config.wal_dir.is_some(),
        }
    }

    pub(crate) fn is_forced(self) -> bool {
        self.force == Force::Effective
    }
}
