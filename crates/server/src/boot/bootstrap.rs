//! Start of a member from its data directory, or with an empty one. `start.rs` calls [`check_for_log`], determines
//! whether the member joins a cluster, and then calls [`open`] through `checked.rs`.
//!
//! ```text
//! <data-dir>/member/wal/    the log           (etcd's format)
//! <data-dir>/member/snap/   *.snap            (etcd's format)
//! <data-dir>/member/store/  segments          (Quorate's format: docs/formats/segment.md)
//! <data-dir>/member/history                   (Quorate's format: docs/formats/history.md)
//! <data-dir>/member/times                     (Quorate's format: docs/formats/times.md)
//! ```
//! Invariants:
//! - the log determines the identity of the member. Flags for a new cluster apply only if there is no log;
//! - the store can lag behind the log, and the missing entries are then applied again. If the log does not have them,
//!   the start fails;
//! - the store is never ahead of the log, unless the log was lost (`recover.rs`). An entry can be applied in memory
//!   before it is durable in the log, but `stages/store.rs` writes its changes to the store's files only afterwards;
//! - if the log has no hard state, the member has neither voted nor acknowledged an entry. Its first start was
//!   interrupted, and can safely be repeated.

use crate::boot::etcd_directory;
use crate::boot::force_new_cluster;
use crate::boot::initial_members::InitialMembers;
use crate::boot::join::JoinedCluster;
use crate::boot::recover;
use crate::data_dir::Dirs;
use crate::data_dir::install;
use crate::data_dir::log::{self, log_behind_store_error, only_member};
use crate::data_dir::removed_data;
use crate::data_dir::store::{self, restore};
use crate::{Config, Fatal};
use apply::{RestoredMachine, StateMachine};
use bytes::Bytes;
use member::Member;
use prost::Message as _;
use raft::{MemoryStorage, RawNode};
use raftpb::Entry;
use raftpb::wal::Metadata;
use std::sync::Arc;
use tracing::{info, warn};
use wal::Wal;
use wal::snap::Snapshotter;
use wal::stage::WalStage;

mod without_log;

/// A member that is ready to run.
pub(crate) struct Booted {
    pub id: u64,
    pub cluster_id: u64,
    pub raw: RawNode<MemoryStorage>,
    pub wal: WalStage,
    pub snapshotter: Snapshotter,
    pub dirs: Dirs,
    pub restored: RestoredMachine,
    /// Members to which this member must connect before it has received the log entries that add them.
    pub remotes: Vec<Member>,
    /// Index of the snapshot with which the log starts; 0 if there is none.
    pub snapshot_index: u64,
    /// Raft passes the entries after this index to the apply stage. The store may already contain some of them.
    pub applied: u64,
    /// Index of the last durable entry of the log.
    pub durable: u64,
}

/// Like [`Dirs::has_log`], but if there is no log, also checks that no other data exists. So if a user has lost the log or
/// has specified the wrong directory, the start fails before this member sends requests to other members.
///
/// With `config.new_cluster`, other data is not an error yet, because the member may be able to continue from its store
/// without a log. [`open`] decides that after it has opened the store.
///
/// If a removed member was killed while it renamed its directories (`removed_data.rs`), completes the renaming.
pub(crate) fn check_for_log(config: &Config, dirs: &Dirs) -> Result<bool, Fatal> {
    let has_log = dirs.has_log()?;
    if !has_log {
        removed_data::complete(&*dirs.fs, config).map_err(Fatal::disk(&config.data_dir))?;
        without_log::check_directories(config, dirs)?;
        if !config.new_cluster {
            without_log::check_no_data(dirs)?;
        }
    }
    Ok(has_log)
}

/// Returns true if there is no log and no other data of a member.
pub(crate) fn is_empty(config: &Config, dirs: &Dirs) -> Result<bool, Fatal> {
    Ok(!check_for_log(config, dirs)? && without_log::leftover_file(dirs)?.is_none())
}

/// Opens a member's directories, or creates them. `joined` describes the cluster that a new member joins. It is `None`
/// for a restarted member, and for a member of a new cluster.
pub(crate) fn open(
    config: &Config,
    dirs: Dirs,
    joined: Option<JoinedCluster>,
) -> Result<Booted, Fatal> {
    let is_restart = dirs.has_log()?;
    if !is_restart {
        without_log::check_directories(config, &dirs)?;
    }
    for dir in [&dirs.snap, &dirs.store] {
        dirs.fs.create_dir_all(dir).map_err(Fatal::disk(dir))?;
    }
    let snapshotter = Snapshotter::new(Arc::clone(&dirs.snap_fs), &dirs.snap);
    snapshotter.remove_leftovers()?;
    let disk = Disk { dirs, snapshotter };
    if is_restart {
        return restart(config, disk);
    }
    match joined {
        Some(joined) => join(config, disk, &joined),
        None => start_new_cluster(config, disk),
    }
}

/// The directories of a member that starts, and the access to its snapshot files.
struct Disk {
    dirs: Dirs,
    snapshotter: Snapshotter,
}

/// Starts a member of a new cluster. If the store already has data, calls `start_without_log` instead.
fn start_new_cluster(config: &Config, disk: Disk) -> Result<Booted, Fatal> {
    let initial = InitialMembers::of_config(config)?;
    let metadata = initial.log_metadata();
    let (id, cluster_id) = (metadata.node_id(), metadata.cluster_id());
    let restored = restore(config, without_log::open_store(config, &disk.dirs)?)?;
    if restored.machine.consistent_index() > 0 {
        // The store has applied entries, so the member is not new.
        return start_without_log(config, disk, restored, metadata);
    }
    without_log::check_no_data(&disk.dirs)?;
    let Disk { dirs, snapshotter } = disk;
    let wal = create_log(&dirs, &metadata)?;
    let mut raw = RawNode::new(raft_config(config, id, 0), MemoryStorage::new())?;
    raw.bootstrap(&initial.raft_peers()).expect("there are peers, and the log is empty");
    info!(cluster_id = member::format_id(cluster_id), "starting a new cluster");
    Ok(Booted {
        id,
        cluster_id,
        raw,
        wal: WalStage::new(wal),
        snapshotter,
        dirs,
        restored,
        remotes: Vec::new(),
        snapshot_index: 0,
        applied: 0,
        durable: 0,
    })
}

/// Starts a member that has a store, but whose log is missing. The new log contains the member's id from the list of
/// members in the store, and the cluster's id from `identity_in_flags`. Fails if `recover::member_to_continue` finds no
/// member in that list that may continue without its log.
fn start_without_log(
    config: &Config,
    disk: Disk,
    restored: RestoredMachine,
    identity_in_flags: Metadata,
) -> Result<Booted, Fatal> {
    let machine = &restored.machine;
    let cluster = machine.cluster();
    let Some(id) = recover::member_to_continue(config, cluster) else {
        let dirs = &disk.dirs;
        let error = recover::other_member_error(config, dirs, &dirs.store, cluster);
        let (id, log_end) = (identity_in_flags.node_id(), 0);
        return Err(
            error.unwrap_or_else(|| log_behind_store_error(config, dirs, machine, id, log_end))
        );
    };
    drop(restored);
    warn!(
        path = %disk.dirs.wal.display(),
        "the log of this member is missing: starting a new one from its store. If the log is in another \
         directory, stop the server and name it with --wal-dir"
    );
    // The restart makes this empty log start after the last entry of the store (`recover::continue_log`).
    create_log(&disk.dirs, &Metadata { node_id: Some(id), ..identity_in_flags })?.close()?;
    restart(config, disk)
}

/// Starts a new member of an existing cluster. Its log is empty until the leader sends entries.
fn join(config: &Config, disk: Disk, joined: &JoinedCluster) -> Result<Booted, Fatal> {
    let Disk { dirs, snapshotter } = disk;
    let &JoinedCluster { id, cluster_id, .. } = joined;
    let restored = restore(config, store::open(&dirs)?)?;
    if restored.machine.consistent_index() > 0 {
        let reason = format!(
            "{} has the data of an earlier member, whose log is missing: a new member needs an empty \
             data directory, so move the old one away",
            dirs.store.display()
        );
        return Err(Fatal::Config { field: "data-dir", reason });
    }
    without_log::check_no_data(&dirs)?;
    let metadata = Metadata { node_id: Some(id), cluster_id: Some(cluster_id) };
    let wal = create_log(&dirs, &metadata)?;
    let raw = RawNode::new(raft_config(config, id, 0), MemoryStorage::new())?;
    info!(
        member_id = member::format_id(id),
        cluster_id = member::format_id(cluster_id),
        "joining an existing cluster"
    );
    Ok(Booted {
        id,
        cluster_id,
        raw,
        wal: WalStage::new(wal),
        snapshotter,
        dirs,
        restored,
        remotes: joined.other_members(),
        snapshot_index: 0,
        applied: 0,
        durable: 0,
    })
}

/// Starts a member that has a log.
fn restart(config: &Config, disk: Disk) -> Result<Booted, Fatal> {
    restart_from(config, disk, u64::MAX)
}

/// Like [`restart`], but starts from the newest snapshot whose index is at most `index_max`.
///
/// In three cases, closes the files and repeats the start:
/// - the store ends before the snapshot;
/// - the log ended before the store, and `recover::continue_log` has added a snapshot of the store to the log;
/// - `--force-new-cluster` has appended the entries that remove the other members.
fn restart_from(config: &Config, disk: Disk, index_max: u64) -> Result<Booted, Fatal> {
    let snapshot = load_snapshot(&disk, index_max)?;
    let (start, mut storage) = (snapshot.record, snapshot.storage);
    let opened = open_log_and_store(config, &disk, &start, snapshot.members)?;
    let OpenedFiles { mut wal, contents, data_missing_to, metadata, restored } = opened;
    let (id, cluster_id) = (metadata.node_id(), metadata.cluster_id());
    let store_end = restored.machine.consistent_index();
    if store_end < start.index() {
        drop((wal, restored));
        return restart_with_incomplete_store(config, disk, store_end, start.index());
    }
    if store_end < snapshot.restored_at {
        let reason = "it lacks the data of the backup from which it was restored".to_owned();
        return Err(Fatal::Lost { path: disk.dirs.store.clone(), reason });
    }
    let log_end = contents.entries.last().map_or(start.index(), Entry::index);
    if store_end > log_end {
        // The log lacks entries that the store has: it was lost, or replaced by an older copy.
        let (log, machine) = ((wal, log_end), &restored.machine);
        recover::continue_log(config, &disk.dirs, machine, log, metadata)?;
        drop(restored);
        return restart(config, disk);
    }
    // Find the term that the log has for the store's last entry, to check that both have the same history. If the log
    // starts directly after this entry, the term is that of the log's snapshot.
    let last_applied = contents.entries.iter().rfind(|entry| entry.index() == store_end);
    let log_term = last_applied.map_or(start.term(), Entry::term);
    recover::check_same_history(&disk.dirs, &restored.machine, log_term)?;
    let has_hard_state = contents.hard_state.term() > 0;
    if config.force_new_cluster
        && has_hard_state
        && force_new_cluster::remove_others(config, &restored.machine, &mut wal, &contents, id)?
    {
        wal.close()?;
        drop(restored);
        return restart(config, disk);
    }
    // To save memory, `log::read` omits the data of entries up to `data_missing_to`, which the store has applied. Raft
    // must not send entries without their data to a follower, so its log starts after them.
    let raft_applied = if has_hard_state { data_missing_to.min(log_end) } else { start.index() };
    fill_storage(&mut storage, &contents, &restored.machine, start.index(), raft_applied);
    // Rename etcd's database if it is still there, so that backup scripts do not copy outdated data.
    etcd_directory::rename_imported(&disk.dirs, &restored.machine, log_end);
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
        snapshotter: disk.snapshotter,
        dirs: disk.dirs,
        restored,
        remotes: Vec::new(),
        snapshot_index: start.index(),
        applied: raft_applied,
    })
}

/// The snapshot with which the log starts. All parts are empty if there is none.
#[derive(Default)]
struct LogStart {
    /// The snapshot's record in the log, with its index and term.
    record: raftpb::wal::Snapshot,
    /// The snapshot's data, which lists the members in the JSON format of etcd's v2 store.
    members: Option<Bytes>,
    /// Raft's log, which starts with the snapshot.
    storage: MemoryStorage,
    /// The index of the snapshot that a restore has written. The entries before it do not contain the backup's data.
    restored_at: u64,
}

/// Reads the log files before the newest snapshot only if the member cannot start from it.
fn snapshot_records(disk: &Disk, index_max: u64) -> wal::Result<Vec<raftpb::wal::Snapshot>> {
    let (fs, dir) = (&*disk.dirs.fs, &disk.dirs.wal);
    if let Ok(newest) = disk.snapshotter.load()
        && newest.index() <= index_max
        && let Ok(records) = wal::valid_snapshot_entries_from(fs, dir, newest.index())
        && records
            .iter()
            .any(|record| (record.index(), record.term()) == (newest.index(), newest.term()))
    {
        return Ok(records);
    }
    wal::valid_snapshot_entries(fs, dir)
}

/// Loads the newest intact snapshot up to the index `index_max`.
fn load_snapshot(disk: &Disk, index_max: u64) -> Result<LogStart, Fatal> {
    let wal_dir = &disk.dirs.wal;
    let mut records = snapshot_records(disk, index_max)?;
    let restored_at = records
        .iter()
        .find(|record| wal::is_from_restore(record))
        .map_or(0, |record| record.index());
    records.retain(|record| record.index() <= index_max);
    let snapshot = match disk.snapshotter.load_newest_available(&records) {
        Ok(snapshot) => snapshot,
        Err(wal::snap::Error::NoSnapshot { .. }) => {
            return Ok(LogStart { restored_at, ..LogStart::default() });
        }
        Err(error) => return Err(error.into()),
    };
    let position = (snapshot.index(), snapshot.term());
    let record = records.iter().find(|record| (record.index(), record.term()) == position);
    let (record, members) = (record.cloned().unwrap_or_default(), snapshot.data.clone());
    let mut storage = MemoryStorage::new();
    let result = storage.apply_snapshot(snapshot);
    result.map_err(Fatal::lost(wal_dir))?;
    Ok(LogStart { record, members, storage, restored_at })
}

/// The opened files of a restarted member.
struct OpenedFiles {
    wal: Wal,
    contents: wal::Contents,
    /// To save memory, the entries in `contents` up to this index can lack their data. The store has applied them.
    data_missing_to: u64,
    metadata: Metadata,
    restored: RestoredMachine,
}

/// Opens the log after the snapshot `start`, and the store. `members` is the list of members in that snapshot.
///
/// If the store is empty or ends before the snapshot, and a database of etcd has at least the snapshot's index, imports
/// that database. If a crash has interrupted the replacement of the store by the leader's snapshot, completes the
/// replacement.
fn open_log_and_store(
    config: &Config,
    disk: &Disk,
    start: &raftpb::wal::Snapshot,
    members: Option<Bytes>,
) -> Result<OpenedFiles, Fatal> {
    let Disk { dirs, snapshotter } = disk;
    // Every process locks the log before the store. So once the log is locked here, no other process uses the store.
    let locked = Wal::lock(Arc::clone(&dirs.fs), &dirs.wal, start)?;
    recover::check_log_without_store(dirs)?;
    let mut store = store::open(dirs)?;
    let store_index = store.store.consistent_index();
    let newer = etcd_directory::find_newer(dirs, store_index, start.index())?;
    let store_end = newer.as_ref().map_or(store_index, |database| database.index);
    let (wal, contents, data_missing_to) =
        log::read(dirs, start, locked.synced_to(store_index), store_end)?;
    let metadata = Metadata::decode(contents.metadata.clone()).map_err(Fatal::lost(&dirs.wal))?;
    if let Some(database) = newer {
        let log = etcd_directory::Log { start: start.index(), members, entries: &contents.entries };
        store = etcd_directory::import(dirs, store, &database, &log)?;
    }
    let position = (start.index(), start.term());
    let store = install::complete_replacement(dirs, snapshotter, store, position)?;
    let mut restored = restore(config, store)?;
    let machine = &mut restored.machine;
    if machine.may_lack_permission_checks()
        && only_member(machine.cluster()) == Some(metadata.node_id())
    {
        // The first version of Quorate did not check permissions, so it may have applied writes that other members
        // rejected. A cluster of one has no other member whose keys could differ, so its store is marked as checked at
        // once. In a larger cluster, `corruption::compare_unchecked` first compares the keys of the members.
        warn!(
            "the first version of quorate, which did not check permissions, wrote the store: checking them from now on"
        );
        machine.mark_permissions_checked();
        machine.commit_local_changes();
    }
    Ok(OpenedFiles { wal, contents, data_missing_to, metadata, restored })
}

/// Adds the content of the log to raft's storage, which has the snapshot at index `start`. Raft passes the entries
/// after `applied` to the apply stage, and does not need the earlier ones.
fn fill_storage(
    storage: &mut MemoryStorage,
    contents: &wal::Contents,
    machine: &StateMachine,
    start: u64,
    applied: u64,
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
        // After a power failure under an earlier release, the log can have an uncommitted entry of another term at this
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
        storage.compact(applied).expect("the log contains the entry `applied`");
        hard_state.commit = Some(hard_state.commit().max(applied));
    }
    storage.set_hard_state(hard_state);
}

/// Starts a member whose store ends at entry `store_end`, because a part of the store could not be read. The log's
/// newest snapshot is at the later index `snapshot`. The log files can still have the entries between the two, so the
/// start is repeated from an older snapshot.
fn restart_with_incomplete_store(
    config: &Config,
    disk: Disk,
    store_end: u64,
    snapshot: u64,
) -> Result<Booted, Fatal> {
    let store = disk.dirs.store.clone();
    let names = disk.dirs.fs.read_dir(&store).unwrap_or_default();
    // When the store is opened, it moves unreadable data into `.broken` files.
    let broken: Vec<_> = names.into_iter().filter(|name| name.contains(".broken")).collect();
    warn!(
        applied = store_end,
        snapshot,
        ?broken,
        "the store lacks entries; looking for them in the log"
    );
    restart_from(config, disk, store_end).map_err(|error| {
        if matches!(error, Fatal::Config { .. }) {
            // This error already names the flag that must change.
            return error;
        }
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
fn repeat_first_start(config: &Config, metadata: &Metadata, raw: &mut RawNode<MemoryStorage>) {
    match InitialMembers::of_config(config) {
        Ok(initial) if initial.log_metadata() == *metadata => {
            info!("the first start was interrupted; starting the new cluster again");
            raw.bootstrap(&initial.raft_peers()).expect("there are peers, and the log is empty");
        }
        _ => warn!(
            "the log is empty: waiting for the leader of the cluster that this member joins. If its first start was \
             for a new cluster, start it again with the same --initial-cluster"
        ),
    }
}

fn create_log(dirs: &Dirs, metadata: &Metadata) -> Result<Wal, Fatal> {
    let fs = Arc::clone(&dirs.fs);
    Ok(Wal::create(fs, &dirs.wal, &metadata.encode_to_vec(), dirs.wal_options)?)
}

fn raft_config(config: &Config, id: u64, applied: u64) -> raft::Config {
    raft::Config {
        id,
        election_tick: config.election_ticks,
        heartbeat_tick: 1,
        applied,
        async_storage_writes: true,
        apply_unstable: true,
        max_size_per_msg: 512 << 10,
        max_inflight_msgs: 512,
        check_quorum: true,
        pre_vote: config.pre_vote,
        seed: id,
        ..raft::Config::default()
    }
}

#[cfg(test)]
mod tests;
