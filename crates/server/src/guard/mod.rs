//! Connects the member's [`lineage::Guard`] to the transport and the disk. `gate.rs` connects it to raft, and `task.rs`
//! does its work in the background.

pub(crate) mod gate;
pub(crate) mod task;

use crate::Fatal;
use crate::boot::decisions::{ClusterIdentity, Start};
use crate::data_dir::{history_file, removed_data};
use crate::shared::Shared;
use crate::sync::{MutexGuard, lock};
use lineage::{Channel, Greeting, Guard, Record};

impl Shared {
    /// Locks the guard. The driver waits for this lock, so do no I/O while it is held.
    pub(crate) fn guard(&self) -> MutexGuard<'_, Guard> {
        lock(&self.guard)
    }

    /// Changes the guard, and wakes its task if there is urgent work.
    pub(crate) fn update_guard<T>(&self, update: impl FnOnce(&mut Guard) -> T) -> T {
        let mut guard = self.guard();
        let result = update(&mut guard);
        if guard.is_urgent() {
            self.guard_has_work.notify_one();
        }
        result
    }

    pub(crate) fn greeting(&self, to: u64) -> Greeting {
        let cluster = self.cluster();
        self.guard().greeting(to, &cluster, self.now())
    }

    /// See [`Guard::receive`].
    pub(crate) fn receive_greeting(
        &self,
        from: u64,
        greeting: Option<Greeting>,
        channel: Channel,
    ) -> Result<(), &'static str> {
        let cluster = self.cluster();
        // A member that has not received its own addition may know no peers to ask, so a voter must tell it.
        let reports_removal = |peer: &Greeting| {
            peer.removed_responder == Some(self.id) && peer.voters.contains(&from)
        };
        if cluster.member(self.id).is_none() && greeting.as_ref().is_some_and(reports_removal) {
            self.own_removal_confirmed();
        }
        self.update_guard(|guard| guard.receive(from, greeting, channel, &cluster, self.now()))
    }

    pub(crate) fn cluster_identity(&self) -> ClusterIdentity {
        let history = self.guard().record().history.clone();
        ClusterIdentity { token: Start { config: &self.config }.token(), history }
    }

    /// Writes the guard's record, unless the member has stopped. Blocks.
    pub(crate) fn save_record(&self, record: Record) -> Result<(), Fatal> {
        let is_closed = lock(&self.is_directory_closed);
        if !*is_closed {
            history_file::write(&self.dirs, &record)?;
            self.update_guard(|guard| guard.saved(record, self.now()));
        }
        Ok(())
    }

    /// Deletes old data that was set aside, if this member has all of it. The member must be a healthy voter. Blocks.
    pub(crate) fn delete_superseded_data(&self) -> vfs::Result<()> {
        removed_data::delete_superseded(&*self.dirs.history_fs, &self.config, |old| {
            self.guard().supersedes(old)
        })
    }

    /// Saves the record for the last time, after the stages have stopped. Then sets the data aside, if the member must
    /// join its cluster again. Blocks.
    pub(crate) fn close_directory(&self) {
        let mut is_closed = lock(&self.is_directory_closed);
        *is_closed = true;
        let (record, exit) = self.update_guard(|guard| (guard.record().clone(), guard.exit()));
        // A member without peers has nothing that its log cannot supply again. Tests of other programs delete its
        // directory while it stops, and fail if a new file appears.
        let has_peers = !record.peers.is_empty() || record.has_forgotten || exit.is_some();
        if has_peers && let Err(error) = history_file::write(&self.dirs, &record) {
            tracing::warn!(error = go::error_text(&error), "failed to save the member's history");
        }
        if (Start { config: &self.config })
            .sets_aside(self.removal_confirmed_at.get().is_some(), exit)
        {
            removed_data::set_aside(&*self.dirs.fs, &self.config);
        }
    }
}
