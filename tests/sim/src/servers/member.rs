//! A member: a disk that survives a crash, and a process that does not.

use super::plan::Plan;
use crate::plan::Millis;
use server::Config;
use server::simulated::{Disk, JoinResponse, Member, Stage};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use vfs::MemFs;

/// The disk and the process of a member, and the progress of its checks.
pub(crate) struct Host {
    pub(crate) config: Config,
    pub(crate) fs: MemFs,
    pub(crate) process: Option<Box<Member>>,
    /// The number of starts. Events for an earlier process are ignored.
    pub(crate) incarnation: u64,
    /// The stages whose next step is scheduled.
    pub(crate) woken: BTreeSet<Stage>,
    /// The time until which the disk does not respond.
    pub(crate) stalled_until: Millis,
    /// The time until which the store writes nothing, although the log works.
    pub(crate) store_hangs_until: Millis,
    /// The time until which the process does not run.
    pub(crate) paused_until: Millis,
    /// The last index whose entry was compared with the other members.
    pub(crate) compared: u64,
    /// The last index whose state was compared.
    pub(crate) seen_applied: u64,
    /// The applied index at which the configuration was last checked.
    pub(crate) seen_configured: u64,
    pub(crate) was_leader: bool,
    pub(crate) pending_reads: Vec<PendingRead>,
    /// Whether the member has exited after its removal, or the operator has switched it off.
    pub(crate) is_retired: bool,
    /// Whether the member is not restarted after a crash.
    pub(crate) stays_down: bool,
    /// Whether the member has installed a snapshot. Only the world with outages resets it.
    pub(crate) installed: bool,
    /// Whether the member has applied the entry that adds it to the cluster.
    pub(crate) has_joined: bool,
    /// Whether a sync of the disk will fail.
    pub(crate) will_fail: bool,
    /// Whether the last process has stopped after a failed sync, and the machine has kept its page cache.
    pub(crate) has_unwritten_cache: bool,
}

/// A request for the read index that waits for a quorum (`older_etcd.rs`).
pub(crate) struct PendingRead {
    pub(crate) context: bytes::Bytes,
    pub(crate) response: raftpb::Message,
    pub(crate) confirmed_by: BTreeSet<u64>,
}

impl Host {
    pub(crate) fn new(config: Config) -> Self {
        Self {
            config,
            fs: MemFs::new(),
            process: None,
            incarnation: 0,
            woken: BTreeSet::new(),
            stalled_until: 0,
            store_hangs_until: 0,
            paused_until: 0,
            compared: 0,
            seen_applied: 0,
            seen_configured: 0,
            was_leader: false,
            pending_reads: Vec::new(),
            is_retired: false,
            stays_down: false,
            installed: false,
            has_joined: false,
            will_fail: false,
            has_unwritten_cache: false,
        }
    }

    /// Starts a process from the disk. `join_info` is the information that a joining member receives from a running
    /// one.
    pub(crate) fn boot(
        &self,
        plan: &Plan,
        clock: &Arc<AtomicU64>,
        join_info: Option<JoinResponse>,
    ) -> Result<Member, server::Fatal> {
        Member::start(self.config.clone(), &self.disk(plan), Arc::clone(clock), join_info)
    }

    /// Continues after a disk error has stopped the process. Usually the machine keeps running.
    pub(crate) fn after_disk_error(&mut self, seed: u64) {
        self.has_unwritten_cache = !self.fs.loses_power() && !seed.is_multiple_of(4);
        if !self.has_unwritten_cache {
            self.fs = self.fs.crash(seed);
        }
    }

    pub(crate) fn disk(&self, plan: &Plan) -> Disk {
        Disk {
            fs: Arc::new(self.fs.clone()),
            wal: wal::Options { segment_bytes: plan.log_bytes, sync: true },
            store: backend::Options {
                segment_bytes: plan.segment_bytes,
                // Larger commits are written to several segments.
                commit_part_bytes: plan.segment_bytes,
                rewrite_percent: 30,
            },
        }
    }
}
