//! Creates the record with which the guard of a member starts, and checks that the member may run on its directory.

use super::bootstrap::Files;
use super::force_new_cluster;
use crate::booted::Booted;
use crate::config::Config;
use crate::data_dir::log::only_member;
use crate::data_dir::{Dirs, history_file};
use crate::error::Fatal;
use crate::membership::decisions::Start;
use crate::membership::intent::{Force, Intent};
use apply::StateMachine;
use lineage::{EMPTY_ORIGIN, Position, Record};

/// `saved` is the record of the previous start, and `random` identifies this process.
pub(super) fn for_start(
    config: &Config,
    intent: Intent,
    booted: &Booted,
    saved: Option<Record>,
    is_copy: bool,
    random: u64,
) -> Result<Record, Fatal> {
    let (raw, machine) = (&booted.raw, &booted.restored.machine);
    let mut record =
        Record::for_start(saved, booted.id, raw.basic_status().hard_state.term(), random);
    let is_alone = only_member(machine.cluster()) == Some(booted.id) && record.peers.is_empty();
    if intent.is_forced() || is_alone {
        // The log may have lost its end. The guard reads the remaining entries after the store's last one again.
        record.continue_after(Position { term: machine.term(), index: machine.consistent_index() });
    }
    if !intent.is_forced() {
        Start { config }.check_directory(&record, machine.cluster())?;
    } else if booted.durable > 0 {
        record.force(
            raw.last_index(),
            force_new_cluster::removed_members(&crate::log_storage::changes(raw), raw.last_index()),
        );
    }
    if is_copy && !(record.history.is_copy && is_alone) {
        record.separate_copy();
        // Manual (clients): A copy of a member has started at URLs of its own.
        // Remedy: Send no clients of the original cluster to it.
        tracing::warn!(
            "--force-new-cluster: the cluster still has a quorum, so this copy runs as a separate cluster, which gets none of its later writes"
        );
    }
    // The guard saves the record too, but only after the member has started to change its data.
    let has_flag = intent.force != Force::No;
    let mut must_save = std::mem::replace(&mut record.had_force_flag, has_flag) != has_flag;
    if record.history.origin.is_none() && booted.snapshot_index == 0 {
        record.history.origin = (raw.last_index() > 0).then_some(EMPTY_ORIGIN);
    } else if record.history.origin.is_none() {
        must_save |= note_restore(&mut record, machine, &booted.dirs)?;
    }
    if must_save {
        history_file::write(&booted.dirs, &record)?;
    }
    Ok(record)
}

/// Returns the first record of a member, if a restore has just created its files.
pub(super) fn of_restored(
    files: &Files,
    dirs: &Dirs,
    random: u64,
) -> Result<Option<Record>, Fatal> {
    let mut record = Record::for_start(None, files.metadata.node_id(), files.term(), random);
    let is_restored =
        files.snapshot_index() > 0 && note_restore(&mut record, &files.restored.machine, dirs)?;
    Ok(is_restored.then_some(record))
}

/// Returns true if no member has run yet on a log that starts with a snapshot. Then sets its origin, and makes the raise of
/// its revision due.
fn note_restore(record: &mut Record, machine: &StateMachine, dirs: &Dirs) -> Result<bool, Fatal> {
    if !record.run.is_first() {
        return Ok(false);
    }
    record.history.origin = Some(history_file::origin(machine).map_err(Fatal::image(&dirs.store))?);

    // Installers restore a store without keys to create a cluster.
    let revision = machine.mvcc().revision();
    if revision > 1 && !dirs.exists(&dirs.keep_revision())? {
        record.restored_revision = revision;
    }
    Ok(true)
}
