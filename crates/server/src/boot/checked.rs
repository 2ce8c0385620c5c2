//! Opens a member's data directory together with its history, and checks that the member may run on it.

use crate::boot::bootstrap::{self, Booted};
use crate::boot::decisions::Start;
use crate::boot::force_new_cluster;
use crate::boot::join::JoinedCluster;
use crate::data_dir::Dirs;
use crate::data_dir::history_file;
use crate::data_dir::log::only_member;
use crate::{Config, Fatal};
use lineage::{EMPTY_ORIGIN, Position, Record};

/// Returns the record of the member's previous start. A record without its log is not used.
pub(crate) fn saved_record(dirs: &Dirs) -> Result<Option<Record>, Fatal> {
    if dirs.has_log()? { history_file::read(&*dirs.history_fs, &dirs.history) } else { Ok(None) }
}

/// Returns true if `--force-new-cluster` is set, and takes effect.
pub(crate) fn is_forced(config: &Config, dirs: &Dirs) -> Result<bool, Fatal> {
    Ok(config.force_new_cluster && Start { config }.forces(saved_record(dirs)?.as_ref()))
}

/// Like [`bootstrap::open`], and also returns the record for the member's guard. `random` identifies this process.
pub(crate) fn boot(
    config: &Config,
    dirs: Dirs,
    joined: Option<JoinedCluster>,
    random: u64,
) -> Result<(Booted, Record), Fatal> {
    let (start, saved) = (Start { config }, saved_record(&dirs)?);
    let force_new_cluster = start.forces(saved.as_ref());
    if config.force_new_cluster && !force_new_cluster {
        tracing::warn!(
            "ignored --force-new-cluster, because the previous start had it too: remove the flag. To force a new \
             cluster again, first start this member once without the flag"
        );
    }
    let booted = bootstrap::open(&Config { force_new_cluster, ..config.clone() }, dirs, joined)?;
    let (raw, machine) = (&booted.raw, &booted.restored.machine);
    let mut record =
        Record::for_start(saved, booted.id, raw.basic_status().hard_state.term(), random);
    let is_alone = only_member(machine.cluster()) == Some(booted.id) && record.peers.is_empty();
    if force_new_cluster || is_alone {
        // The log may have lost its end. The guard reads the remaining entries after the store's last one again.
        record.continue_after(Position { term: machine.term(), index: machine.consistent_index() });
    }
    if !force_new_cluster {
        start.check_directory(&record, machine.cluster())?;
    } else if booted.durable > 0 {
        record.force(raw.last_index(), force_new_cluster::removed_members(&raw.all_entries()));
    }
    // The guard saves the record too, but only after the member has started to change its data.
    let mut must_save = record.had_force_flag != config.force_new_cluster;
    record.had_force_flag = config.force_new_cluster;
    if record.history.origin.is_none() {
        if booted.snapshot_index == 0 {
            record.history.origin = (raw.last_index() > 0).then_some(EMPTY_ORIGIN);
        } else if record.run.number == 1 && !record.run.is_inherited {
            record.history.origin =
                Some(history_file::origin(machine).map_err(Fatal::image(&booted.dirs.store))?);
            must_save = true;
        }
    }
    if must_save {
        history_file::write(&booted.dirs, &record)?;
    }
    Ok((booted, record))
}
