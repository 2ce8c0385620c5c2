//! Opens or creates the log and the store of a member, and loads raft from them. `opening.rs` chooses the function.
//!
//! Invariants:
//! - the log determines the identity of the member. Flags for a new cluster apply only if there is no log;
//! - the store can lag behind the log, and the missing entries are then applied again. If the log does not have them,
//!   the start fails;
//! - the store is never ahead of the log, unless the log was lost (`recover.rs`). An entry can be applied in memory
//!   before it is durable in the log, but `stages/store.rs` writes its changes to the store's files only afterwards;
//! - if the log has no hard state, the member has neither voted nor acknowledged an entry. Its first start was
//!   interrupted, and can safely be repeated.

use crate::boot::{
    etcd_directory, force_new_cluster, own_urls, proven_commit, recover, restored, short_log,
    without_log,
};
use crate::booted::Booted;
use crate::config::Config;
use crate::data_dir::log::{self, log_behind_store_error, only_member};
use crate::data_dir::store::{self, restore};
use crate::data_dir::{Dirs, install, log_failed_cleanup};
use crate::error::Fatal;
use crate::log_storage::LogStorage;
use crate::membership::initial_members::InitialMembers;
use crate::membership::intent::Intent;
use crate::membership::join::JoinedCluster;
use apply::{Floor, RestoredMachine, StateMachine};
use prost::Message as _;
use raft::{MemoryStorage, RawNode};
use raftpb::wal::Metadata;
use raftpb::{Entry, HardState};
use std::sync::Arc;
use tracing::{info, warn};
use wal::Wal;
use wal::internal::stage::WalStage;
use wal::snap::Snapshotter;

/// Starts a member of a new cluster.
pub(super) fn found(config: &Config, dirs: &Dirs) -> Result<Booted, Fatal> {
    let initial = InitialMembers::of_config(config)?;
    let mut booted = create(config, dirs, initial.log_metadata())?;
    booted.raw.bootstrap(&initial.raft_peers()).expect("there are peers, and the log is empty");
    info!(cluster_id = member::format_id(booted.cluster_id), "starting a new cluster");
    Ok(booted)
}

/// Starts a new member of an existing cluster. Its log is empty until the leader sends entries.
pub(super) fn join(config: &Config, dirs: &Dirs, joined: &JoinedCluster) -> Result<Booted, Fatal> {
    let &JoinedCluster { id, cluster_id, .. } = joined;
    let booted =
        create(config, dirs, Metadata { node_id: Some(id), cluster_id: Some(cluster_id) })?;
    info!(
        member_id = member::format_id(id),
        cluster_id = member::format_id(cluster_id),
        "joining an existing cluster"
    );
    Ok(Booted { remotes: joined.other_members(), ..booted })
}

/// Creates an empty store and an empty log.
fn create(config: &Config, dirs: &Dirs, metadata: Metadata) -> Result<Booted, Fatal> {
    let (id, snapshotter) = (metadata.node_id(), prepare(dirs)?);
    let restored = restore(config, store::open(dirs)?)?;
    // The store is locked now. Data may have arrived while the member waited for its peers.
    without_log::check_no_data(dirs)?;
    let wal =
        Wal::create(Arc::clone(&dirs.fs), &dirs.wal, &metadata.encode_to_vec(), dirs.wal_options)?;
    Ok(Booted {
        id,
        cluster_id: metadata.cluster_id(),
        raw: RawNode::new(raft_config(config, id, 0), empty_storage(config, dirs))?,
        wal: WalStage::new(wal),
        snapshotter,
        dirs: dirs.clone(),
        restored,
        remotes: Vec::new(),
        snapshot_index: 0,
        applied: 0,
        durable: 0,
    })
}

fn empty_storage(config: &Config, dirs: &Dirs) -> LogStorage {
    let mut storage = LogStorage::new();
    storage.allow_spilling(Arc::clone(&dirs.history_fs), dirs.spilled_log());
    storage.log_directory.clone_from(&config.wal_dir);
    storage
}

fn prepare(dirs: &Dirs) -> Result<Snapshotter, Fatal> {
    for dir in [&dirs.snap, &dirs.store] {
        dirs.fs.create_dir_all(dir).map_err(Fatal::disk(dir))?;
    }
    // An earlier process may have stopped after it had created or renamed an entry, and before that was durable.
    for dir in dirs.snap.ancestors().take(3).filter(|dir| !dir.as_os_str().is_empty()) {
        dirs.fs.sync_dir(dir).map_err(Fatal::disk(dir))?;
    }
    let snapshotter = dirs.snapshotter();
    log_failed_cleanup(snapshotter.remove_leftovers().map_err(Fatal::from));
    Ok(snapshotter)
}

/// Creates a log for a member that has only a store or etcd's database. The member's id is from the members in that data,
/// and the cluster's id from the flags. Fails if `recover::member_to_continue` finds no member that may continue.
pub(super) fn import(
    config: &Config,
    intent: Intent,
    dirs: &Dirs,
    floor: Floor,
) -> Result<(), Fatal> {
    let in_flags = InitialMembers::of_config(config)?.log_metadata();
    prepare(dirs)?;
    let restored = restore(config, without_log::open_store(config, intent, dirs)?)?;
    let (machine, cluster) = (&restored.machine, restored.machine.cluster());
    if machine.consistent_index() == 0 {
        return without_log::check_no_data(dirs);
    }
    let Some(id) = recover::member_to_continue(config, intent, cluster) else {
        let error = recover::other_member_error(dirs, &dirs.store, cluster);
        return Err(error.unwrap_or_else(|| {
            log_behind_store_error(config, dirs, machine, in_flags.node_id(), 0)
        }));
    };
    short_log::check_separate_log(config, intent, dirs, machine.consistent_index())?;
    // Manual (recovery): A single member continues from its store.
    // Remedy: If its last writes matter, compare them with your clients' records.
    warn!(
        path = %dirs.wal.display(),
        "the log of this member is missing: starting a new one from its store. If the log is in another \
         directory, stop the server and name it with --wal-dir"
    );
    recover::continue_log(
        dirs,
        machine,
        Metadata { node_id: Some(id), ..in_flags },
        (0, HardState::default()),
        floor,
    )
}

/// The open log and store of a member that has run before.
pub(super) struct Files {
    start: log::Start,
    wal: Wal,
    contents: wal::Contents,
    /// To save memory, the entries in `contents` up to this index can lack their data. The store has applied them, or
    /// `storage` has spilled them.
    data_missing_to: u64,
    storage: LogStorage,
    pub metadata: Metadata,
    pub restored: RestoredMachine,
}

impl Files {
    /// Opens the store, and the log from a snapshot that the store includes.
    pub(super) fn read(config: &Config, dirs: &Dirs) -> Result<Self, Fatal> {
        prepare(dirs)?;
        restored::check_own_log(config, dirs)?;
        let files = open_log_and_store(config, dirs, u64::MAX)?;
        let (store_end, snapshot) = (files.store_end(), files.snapshot_index());
        if store_end >= snapshot {
            return Ok(files);
        }
        drop(files);
        open_with_incomplete_store(config, dirs, store_end, snapshot)
    }

    pub(super) fn snapshot_index(&self) -> u64 {
        self.start.record.index()
    }

    pub(super) fn term(&self) -> u64 {
        self.contents.hard_state.term()
    }

    fn store_end(&self) -> u64 {
        self.restored.machine.consistent_index()
    }

    fn log_end(&self) -> u64 {
        self.contents.entries.last().map_or(self.snapshot_index(), Entry::index)
    }

    /// Loads raft. Before that, the log can change in two ways, and is then read again: it continues from a store that
    /// is ahead of it, and `--force-new-cluster` appends the entries that remove the other members. A recovered only
    /// member also gets the peer URLs of its flag.
    pub(super) fn boot(
        mut self,
        config: &Config,
        intent: Intent,
        dirs: &Dirs,
        floor: Floor,
    ) -> Result<Booted, Fatal> {
        let (id, log_end) = (self.metadata.node_id(), self.log_end());
        if self.store_end() > log_end {
            recover::check_not_restored(dirs, self.start.restored_at)?;
            let Self { wal, metadata, restored, .. } = self;
            if only_member(restored.machine.cluster()) != Some(id) && !intent.is_forced() {
                return Err(log_behind_store_error(config, dirs, &restored.machine, id, log_end));
            }
            let state = *wal.hard_state();
            recover::check_nothing_is_dropped(dirs, &restored.machine, log_end, state.term())?;
            let store_end = restored.machine.consistent_index();
            short_log::check_separate_log(config, intent, dirs, store_end)?;
            wal.close()?;
            recover::continue_log(dirs, &restored.machine, metadata, (log_end, state), floor)?;
            drop(restored);
            self = Self::read(config, dirs)?;
        }
        // If the log starts directly after the store's last entry, its snapshot has the term of that entry.
        let last_applied =
            self.contents.entries.iter().rfind(|entry| entry.index() == self.store_end());
        let log_term = last_applied.map_or(self.start.record.term(), Entry::term);
        recover::check_same_history(dirs, &self.restored.machine, log_term)?;
        self.save_proven_commit()?;
        let is_forced = intent.is_forced() && self.term() > 0;
        if is_forced {
            let machine = &self.restored.machine;
            force_new_cluster::remove_others(
                config,
                machine,
                &mut self.wal,
                &self.contents,
                id,
                floor,
            )?;
            self.wal.close()?;
            drop(self.restored);
            self = Self::read(config, dirs)?;
        }
        let machine = &self.restored.machine;
        if is_forced || own_urls::is_unused_restore(machine, &self.contents, id) {
            own_urls::update(config, machine, &mut self.wal, &mut self.contents, id)?;
        }
        self.load_raft(config, dirs)
    }

    fn save_proven_commit(&mut self) -> Result<(), Fatal> {
        let wal::Contents { hard_state, entries, .. } = &mut self.contents;
        if let Some(raised) = proven_commit::raised_state(*hard_state, entries) {
            self.wal.save(&raised, &[])?;
            *hard_state = raised;
        }
        Ok(())
    }

    fn load_raft(self, config: &Config, dirs: &Dirs) -> Result<Booted, Fatal> {
        let (start, log_end, has_hard_state) =
            (self.snapshot_index(), self.log_end(), self.term() > 0);
        let Self {
            start: log::Start { snapshot, .. },
            wal,
            contents,
            data_missing_to,
            mut storage,
            metadata,
            restored,
        } = self;
        let (id, cluster_id) = (metadata.node_id(), metadata.cluster_id());
        // Raft must not send entries without their data to a follower, so its log starts after them.
        let data_missing_to = if has_hard_state { data_missing_to.min(log_end) } else { start };
        let raft_applied = data_missing_to.min(restored.machine.consistent_index().max(start));
        if start > 0 {
            MemoryStorage::apply_snapshot(&mut storage, snapshot)
                .map_err(Fatal::lost(&dirs.wal))?;
        }
        fill_storage(
            &mut storage,
            &contents,
            &restored.machine,
            start,
            raft_applied,
            data_missing_to,
        );
        // Rename etcd's database if it is still there, so that backup scripts do not copy outdated data.
        etcd_directory::rename_imported(dirs, &restored.machine, log_end);
        let mut raw = RawNode::new(raft_config(config, id, raft_applied), storage)?;
        if !has_hard_state {
            repeat_first_start(config, &metadata, &mut raw);
        }
        info!(
            cluster_id = member::format_id(cluster_id),
            local_member_id = member::format_id(id),
            commit_index = contents.hard_state.commit(),
            "restarting local member"
        );
        Ok(Booted {
            id,
            cluster_id,
            raw,
            durable: if has_hard_state { wal.last_index() } else { 0 },
            wal: WalStage::new(wal),
            snapshotter: dirs.snapshotter(),
            dirs: dirs.clone(),
            restored,
            remotes: Vec::new(),
            snapshot_index: start,
            applied: raft_applied,
        })
    }
}

/// Opens the store, and the log after the newest snapshot whose index is at most `index_max`.
///
/// If the store is empty or ends before the snapshot, and a database of etcd has at least the snapshot's index, imports
/// that database. If a crash has interrupted the replacement of the store by the leader's snapshot, completes the
/// replacement.
fn open_log_and_store(config: &Config, dirs: &Dirs, index_max: u64) -> Result<Files, Fatal> {
    let log_start = log::Start::load(dirs, index_max)?;
    let log::Start { record: start, snapshot, .. } = &log_start;
    // Every process locks the log before the store. So once the log is locked here, no other process uses the store.
    let locked = Wal::lock(Arc::clone(&dirs.fs), &dirs.wal, start)?;
    recover::check_log_without_store(dirs)?;
    let mut store = store::open(dirs)?;
    let store_index = store.store.consistent_index();
    let newer = etcd_directory::find_newer(dirs, store_index, start.index())?;
    let store_end = newer.as_ref().map_or(store_index, |database| database.index);
    let mut storage = empty_storage(config, dirs);
    // An import reads the data of the entries.
    let spill = &mut |entries: &[Entry]| newer.is_none() && storage.spill_replayed(entries);
    let (wal, contents, data_missing_to) =
        log::read(dirs, start, locked.synced_to(store_index), store_end, spill)?;
    let metadata = Metadata::decode(contents.metadata.clone()).map_err(Fatal::lost(&dirs.wal))?;
    if let Some(database) = newer {
        store = etcd_directory::import(dirs, store, &database, snapshot, &contents.entries)?;
    }
    let store = install::complete_replacement(dirs, &dirs.snapshotter(), store, snapshot)?;
    let mut restored = restore(config, store)?;
    let machine = &mut restored.machine;
    if (start.index()..log_start.restored_at).contains(&machine.consistent_index()) {
        let reason = "it lacks the data of the backup from which it was restored".to_owned();
        return Err(Fatal::Lost { path: dirs.store.clone(), reason });
    }
    if machine.may_lack_permission_checks()
        && only_member(machine.cluster()) == Some(metadata.node_id())
    {
        // The first version of Quorate did not check permissions, so it may have applied writes that other members
        // rejected. A cluster of one has no other member whose keys could differ, so its store is marked as checked at
        // once. In a larger cluster, `corruption::compare_unchecked` first compares the keys of the members.
        // Manual (recovery): A single member has data of the [first version](../CHANGELOG.md#a-cluster-with-users). From now
        // on, it checks permissions.
        // Remedy: None.
        warn!(
            "the first version of quorate, which did not check permissions, wrote the store: checking them from now on"
        );
        machine.mark_permissions_checked();
        machine.commit_local_changes();
    }
    Ok(Files { start: log_start, wal, contents, data_missing_to, storage, metadata, restored })
}

/// Adds the content of the log to raft's storage, which has the snapshot at index `start`. Raft passes the entries
/// after `applied` to the apply stage, and does not need the earlier ones.
fn fill_storage(
    storage: &mut LogStorage,
    contents: &wal::Contents,
    machine: &StateMachine,
    start: u64,
    applied: u64,
    data_missing_to: u64,
) {
    let cluster = machine.cluster();
    // The store can have a newer membership than raft's applied index. This is safe, because the apply stage skips the
    // membership changes that the store already has, and does not pass them to raft again.
    storage.set_conf_state(cluster.conf_state());
    let mut hard_state = contents.hard_state;
    if hard_state.term() > 0 {
        storage.append(&contents.entries);
        // Raise the commit index to the store's last entry. The store contains only committed entries, but the log
        // records the commit index late. With the recorded index, a cluster that has just grown from one member to two
        // could stay without a leader. This member would need the new member's vote, but would not report its addition
        // as committed. The new member would therefore never campaign, and would deny its vote if its log is longer.
        //
        // Format: after a power failure under an earlier release, the log can have an uncommitted entry of another term at this
        // index. The commit index then stays unchanged, and the start continues. `recover::check_same_history` does not
        // reject this case, because it detects only the large jump in terms that follows a lost log.
        let (index, term) = (machine.consistent_index(), machine.term());
        if contents.entries.iter().any(|entry| (entry.index(), entry.term()) == (index, term)) {
            hard_state.commit = Some(hard_state.commit().max(index));
        }
    }
    if applied > start {
        // The same as after a snapshot at this index: a follower that needs earlier entries receives the store.
        let data = member::v2_store_json(cluster).into();
        let conf_state = Some(cluster.conf_state());
        storage.create_snapshot(applied, conf_state, data).expect("`applied` is after `start`");
    }
    storage.end_replay(data_missing_to);
    if data_missing_to > start {
        hard_state.commit = Some(hard_state.commit().max(data_missing_to));
    }
    storage.set_hard_state(hard_state);
}

/// Opens a member whose store ends at entry `store_end`, because a part of the store could not be read. The log's
/// newest snapshot is at the later index `snapshot`. The log files can still have the entries between the two, so they
/// are read from an older snapshot.
fn open_with_incomplete_store(
    config: &Config,
    dirs: &Dirs,
    store_end: u64,
    snapshot: u64,
) -> Result<Files, Fatal> {
    let store = dirs.store.clone();
    let names = dirs.fs.read_dir(&store).unwrap_or_default();
    // When the store is opened, it moves unreadable data into `.broken` files.
    let broken: Vec<_> = names.into_iter().filter(|name| name.contains(".broken")).collect();
    // Manual (damage): Part of the store cannot be read. The member restores it from the log.
    // Remedy: Check the disk.
    warn!(
        applied = store_end,
        snapshot,
        ?broken,
        "the store lacks entries; looking for them in the log"
    );
    open_log_and_store(config, dirs, store_end).map_err(|error| {
        if !error.is_damage() {
            // The error has its own remedy, such as another flag or a working disk.
            return error;
        }
        // Manual (start): Part of the store cannot be read, and the log could not restore it. Usually the log does not contain
        // these entries.
        // Remedy: Check the disk. If no [repair](repairs.md) follows, [replace the member](recovery.md#a-member-is-lost), or
        // [restore a backup](backups.md#restore) if it was the only one.
        warn!(error = go::error_text(&error), "failed to restore the missing entries from the log");
        let kept_files = match &broken[..] {
            [] => String::new(),
            names => format!("; its unreadable data is kept in {}", names.join(", ")),
        };
        let reason = format!(
            "it ends at entry {store_end} and the log begins after entry {snapshot}{kept_files}"
        );
        Fatal::Lost { path: store, reason }
    })
}

/// Repeats the first start of a cluster, which was interrupted on this member.
///
/// Computes the member id and the cluster id from the flags. If they differ from those in the log's `metadata`, assumes
/// that the member joins an existing cluster, and only logs a warning. The member then waits for the leader's entries.
fn repeat_first_start(config: &Config, metadata: &Metadata, raw: &mut RawNode<LogStorage>) {
    match InitialMembers::of_config(config) {
        Ok(initial) if initial.log_metadata() == *metadata => {
            info!("the first start was interrupted; starting the new cluster again");
            raw.bootstrap(&initial.raft_peers()).expect("there are peers, and the log is empty");
        }
        // Manual (start): The first start was interrupted.
        // Remedy: If the member founded the cluster, start it with the first `--initial-cluster` again.
        _ => warn!(
            "the log is empty: waiting for the leader of the cluster that this member joins. If its first start was \
             for a new cluster, start it again with the same --initial-cluster"
        ),
    }
}

fn raft_config(config: &Config, id: u64, applied: u64) -> raft::Config {
    raft::Config {
        id,
        election_tick: config.raft.election_ticks,
        heartbeat_tick: 1,
        senders_confirm_reads: true,
        applied,
        async_storage_writes: true,
        apply_unstable: true,
        max_size_per_msg: 512 << 10,
        max_inflight_msgs: 512,
        // A follower that catches up holds these bytes twice until its disk has them: in its log and in its store.
        max_inflight_bytes: 64 << 20,
        check_quorum: true,
        pre_vote: config.raft.pre_vote,
        seed: id,
        ..raft::Config::default()
    }
}

#[cfg(test)]
mod tests;
