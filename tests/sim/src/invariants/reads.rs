//! Linearizable reads: a read returns the value that the log has at the index of the read, and this index is not older
//! than anything that a node had applied before the read started. All writes are distinct and ordered by the log, so this
//! proves linearizability of each register.
//!
//! For reads that rely on the leader lease, only the value is checked. A leader checks its quorum once per election
//! timeout. If it is isolated right after such a check, it considers itself the leader for almost two election
//! timeouts, while the others elect a new leader after one. etcd's raft has the same property.

use super::{CheckResult, ensure};
use crate::kv::Version;
use std::collections::BTreeMap;

#[derive(Debug, Default)]
pub(crate) struct Reads {
    /// The highest index that was acknowledged to any client.
    acknowledged: u64,
    /// The highest index that any node has applied.
    applied: u64,
    /// By (client, operation): that index at the start of the read.
    open: BTreeMap<(u64, u64), u64>,
}

/// The result of a read.
pub(crate) struct ReadResult {
    pub(crate) client: u64,
    pub(crate) seq: u64,
    pub(crate) node: u64,
    pub(crate) key: u64,
    pub(crate) version: Version,
    /// The index that the node had applied.
    pub(crate) applied: u64,
    /// Whether the read relies on the leader lease.
    pub(crate) is_lease_read: bool,
}

impl Reads {
    /// Records the acknowledgement of a write at `index`.
    pub(crate) fn write_acknowledged(&mut self, index: u64) {
        self.acknowledged = self.acknowledged.max(index);
    }

    pub(crate) fn entry_applied(&mut self, index: u64) {
        self.applied = self.applied.max(index);
    }

    pub(crate) fn last_acknowledged(&self) -> u64 {
        self.acknowledged
    }

    pub(crate) fn started(&mut self, client: u64, seq: u64) {
        self.open.insert((client, seq), self.applied.max(self.acknowledged));
    }

    /// Checks the result of a read. `expected` is the version according to the log.
    pub(crate) fn completed(&mut self, read: &ReadResult, expected: Version) -> CheckResult {
        let ReadResult { node, key, version, applied, .. } = *read;
        ensure!(
            version == expected,
            "{node} reads {version:?} of key {key} at {applied}, expected {expected:?}"
        );
        let Some(required) = self.open.remove(&(read.client, read.seq)) else { return Ok(()) };
        if read.is_lease_read {
            return Ok(());
        }
        ensure!(
            applied >= required,
            "client {} reads key {key} at {applied} on {node}, {required} was applied before",
            read.client
        );
        self.acknowledged = self.acknowledged.max(version.index);
        Ok(())
    }
}
