//! Reads the log, and starts it again from a store.

use super::{Dirs, clean_stop};
use crate::config::Config;
use crate::error::Fatal;
use apply::{Floor, HistoryEnd, StateMachine};
use lineage::Position;
use member::Cluster;
use prost::Message as _;
use raftpb::wal::Metadata;
use raftpb::{Entry, HardState, Snapshot, SnapshotMetadata};
use std::borrow::Cow;
use std::sync::Arc;
use tracing::warn;
use wal::Wal;

/// Number of terms that a member skips when it continues without its log. If the lost log is put back, its
/// entries then cannot be mistaken for those that the store has applied since.
pub(crate) const SKIPPED_TERMS: u64 = 1000;

/// Returns true if the terms of two consecutive entries show that the member lost its log after the first of them, and
/// continued without it.
fn is_log_lost_between(previous: u64, term: u64) -> bool {
    term > previous + SKIPPED_TERMS
}

/// Returns the terms of the last two leaders, which determine whether lease checkpoints are valid. A checkpoint stores
/// the remaining TTL of a lease, and a renewal removes it. If the member lost its log after term `previous` and
/// continued from its store alone, such renewals may be lost, and leases would expire too early. In that case, this
/// function returns 0 as the previous term, which invalidates the previous leader's checkpoints.
pub(crate) fn lease_terms(previous: u64, current: u64) -> lease::Terms {
    let previous = if is_log_lost_between(previous, current) { 0 } else { previous };
    lease::Terms { current, previous }
}

/// The last entry of a store, and the members and the revision at that entry.
pub(crate) struct StoreState {
    pub applied: Position,
    pub cluster: Cluster,
    pub end: HistoryEnd,
}

impl StoreState {
    pub(crate) fn of(machine: &StateMachine) -> Self {
        let applied = Position { term: machine.term(), index: machine.consistent_index() };
        Self { applied, cluster: machine.cluster().clone(), end: HistoryEnd::of(machine) }
    }
}

/// The snapshot with which the log starts. All parts are empty if there is none.
#[derive(Default)]
pub(crate) struct Start {
    /// The snapshot's record in the log.
    pub record: raftpb::wal::Snapshot,
    pub snapshot: Snapshot,
    /// The index of the snapshot that a restore has written. The entries before it do not contain the backup's data.
    pub restored_at: u64,
}

impl Start {
    /// Loads the newest intact snapshot up to the index `index_max`.
    pub(crate) fn load(dirs: &Dirs, index_max: u64) -> Result<Self, Fatal> {
        let mut records = snapshot_records(dirs, index_max)?;
        let restored_at = records
            .iter()
            .find(|record| wal::internal::is_from_restore(record))
            .map_or(0, |record| record.index());
        records.retain(|record| record.index() <= index_max);
        let snapshot = match dirs.snapshotter().load_newest_available(&records) {
            Err(wal::snap::Error::NoSnapshot { .. }) => {
                return Ok(Self { restored_at, ..Self::default() });
            }
            snapshot => snapshot?,
        };
        let position = (snapshot.index(), snapshot.term());
        let record = records.into_iter().find(|record| (record.index(), record.term()) == position);
        Ok(Self { record: record.unwrap_or_default(), snapshot, restored_at })
    }
}

/// Reads the log files before the newest snapshot only if the member cannot start from it.
fn snapshot_records(dirs: &Dirs, index_max: u64) -> wal::Result<Vec<raftpb::wal::Snapshot>> {
    let (fs, dir) = (&*dirs.fs, &dirs.wal);
    if let Ok(newest) = dirs.snapshotter().load()
        && newest.index() <= index_max
        && let Ok(records) = wal::internal::valid_snapshot_entries_from(fs, dir, newest.index())
        && records
            .iter()
            .any(|record| (record.index(), record.term()) == (newest.index(), newest.term()))
    {
        return Ok(records);
    }
    wal::valid_snapshot_entries(fs, dir)
}

/// The part of an old log that a new one keeps.
#[derive(Default)]
pub(crate) struct Tail<'a> {
    /// The entries after the last one of the store.
    pub entries: &'a [Entry],
    pub state: HardState,
    /// Whether these are certain to be the member's last entries and its last vote.
    pub is_complete: bool,
}

/// Replaces the log, if there is one, by a log that starts at the last entry of `store`. The old files stay, with the
/// suffix `.broken`. If entries may be lost, the new log ends with a raise of the revision to `floor`.
pub(crate) fn restart(
    dirs: &Dirs,
    metadata: Metadata,
    store: &StoreState,
    Tail { entries, mut state, is_complete }: Tail<'_>,
    floor: Floor,
) -> Result<(), Fatal> {
    let Position { term, index } = store.applied;
    let last_term = entries.last().map_or(term, Entry::term);
    if last_term > state.term() {
        state = HardState { term: Some(last_term), vote: None, ..state };
    }
    let (mut entries, last_index) = (Cow::from(entries), index + entries.len() as u64);
    state.commit = Some(state.commit().clamp(index, last_index));
    if !is_complete {
        state = HardState { term: Some(state.term().max(1) + SKIPPED_TERMS), vote: None, ..state };
        let committed = entries.partition_point(|entry| entry.index() <= state.commit());
        let is_alone = only_member(&store.cluster).is_some();
        let uncertain = if is_alone { &[] } else { &entries[committed..] };
        let raise = floor.raise(store.end.with_unapplied(&entries).with_uncertain(uncertain));
        let raise =
            apply::raise_after_loss(metadata.node_id(), raise, last_index + 1, state.term());
        entries.to_mut().push(raise);
    }
    let (index, term, conf_state) = (Some(index), Some(term), Some(store.cluster.conf_state()));
    dirs.snapshotter().save_snap(&Snapshot {
        data: Some(member::v2_store_json(&store.cluster).into()),
        metadata: Some(SnapshotMetadata { conf_state: conf_state.clone(), index, term }),
    })?;
    dirs.fs.create_dir_all(&dirs.wal).map_err(Fatal::disk(&dirs.wal))?;
    let start = raftpb::wal::Snapshot { index, term, conf_state };
    Ok(wal::internal::replace(
        &*dirs.fs,
        &dirs.wal,
        &metadata.encode_to_vec(),
        &start,
        &entries,
        &state,
    )?)
}

/// Opens the log of a stopped member, for an export. To save memory, entries up to `applied` can lack their data.
pub(crate) fn open(
    dirs: &Dirs,
    start: &raftpb::wal::Snapshot,
    applied: u64,
) -> Result<(Wal, wal::Contents), Fatal> {
    let locked = Wal::lock(Arc::clone(&dirs.fs), &dirs.wal, start)?;
    let (wal, contents, _) = read(dirs, start, locked, applied, &mut |_| false)?;
    Ok((wal, contents))
}

/// Like [`wal::internal::Locked::read`], but repairs a torn tail. Also returns the index up to which entries can lack their data.
pub(crate) fn read(
    dirs: &Dirs,
    start: &raftpb::wal::Snapshot,
    locked: wal::internal::Locked,
    applied: u64,
    spill: &mut wal::internal::Spill<'_>,
) -> Result<(Wal, wal::Contents, u64), Fatal> {
    match locked.closed_at(clean_stop::read(dirs)).read_and_spill(dirs.wal_options, applied, spill)
    {
        Err(error @ wal::Error::Torn { .. }) => {
            // Manual: like "truncated an incomplete write at the end of the log".
            warn!(error = go::error_text(&error), "repairing the end of the log");
            wal::repair(&*dirs.fs, &dirs.wal)?;
            let locked = Wal::lock(Arc::clone(&dirs.fs), &dirs.wal, start)?;
            Ok(locked.read_and_spill(dirs.wal_options, applied, spill)?)
        }
        opened => Ok(opened?),
    }
}

/// Returns the id of the cluster's only member, if it is a voter. Returns `None` for a voter with a learner, because
/// the learner can have entries that the voter has lost.
pub(crate) fn only_member(cluster: &Cluster) -> Option<u64> {
    let mut members = cluster.members();
    let first = members.next().filter(|member| !member.is_learner)?;
    members.next().is_none().then_some(first.id)
}

/// Returns the error for a member that cannot continue because the cluster has others.
pub(crate) fn log_behind_store_error(
    config: &Config,
    dirs: &Dirs,
    machine: &StateMachine,
    id: u64,
    log_end: u64,
) -> Fatal {
    let own = machine.cluster().member(id);
    let urls = own.map_or(&config.advertise_peer_urls, |own| &own.peer_urls);
    Fatal::LogBehindStore {
        id,
        name: config.name.clone(),
        peer_urls: urls.join(","),
        log: dirs.wal.clone(),
        log_end,
        store_end: machine.consistent_index(),
    }
}
