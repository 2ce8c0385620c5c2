//! Writes a new data directory with the current keys, leases and users that a damaged one still has.
//!
//! Invariants:
//! - The old directory does not change.
//! - A key that differs from the member's last state is in [`Salvaged::keys`], unless it is missing and
//!   [`Salvaged::gaps`] is not empty. This does not hold for writes that have left no trace at the end of both log and store.
//!
//! Start reading at `merge.rs`.

mod log;
mod merge;
mod output;
mod replay;
mod state;

use super::ProgressCallback;
use super::directory::check_new;
use crate::data_dir::layout::{IMPORTED, Layout};
use crate::data_dir::received_stores::index_in;
use crate::error::Fatal;
use crate::offline::restore::FIRST_TERM;
use backend::salvage::Files;
use bytes::Bytes;
use log::Log;
use merge::Sources;
use replay::{Trust, replay};
use state::State;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use vfs::{File, Fs, OpenMode, OsFs, OverlayFs};

/// The options of [`salvage`].
#[derive(Debug, Clone, Copy)]
pub struct Salvage<'a> {
    /// Data directory of a stopped member.
    pub data_dir: &'a Path,
    /// The directory of the member's log; `None` for `member/wal` in `data_dir`.
    pub wal_dir: Option<&'a Path>,
    /// The new data directory. If it exists, it must be empty.
    pub into: &'a Path,
    /// The number to add to the highest revision that the files show.
    pub bump_revision: u64,
    /// Whether a usable floor from the clock replaces `bump_revision`.
    pub uses_floor: bool,
    /// Whether to continue without authentication if its state or the user root is lost.
    pub allow_no_auth: bool,
}

/// The result of [`salvage`].
#[derive(Debug, Clone, Default)]
pub struct Salvaged {
    /// The number of keys in the new directory.
    pub key_count: usize,
    /// The revision of the new directory.
    pub revision: i64,
    /// The keys that can differ from the member's.
    pub keys: BTreeMap<Bytes, KeyLoss>,
    /// The places at which changes of unknown keys can be missing.
    pub gaps: Vec<String>,
    /// Other things that the operator must know.
    pub warnings: Vec<String>,
}

/// The way in which a salvaged key can differ from the member's.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum KeyLoss {
    /// The key is missing.
    Lost,
    /// The key has an earlier value.
    Older,
    /// The key's lease is lost, so the key does not expire.
    NoLease,
    /// The key had a change whose result is unknown.
    Uncertain,
    /// The key's last known change precedes a gap.
    Unverified,
}

/// Creates a data directory for a cluster of one member from a damaged one.
///
/// # Errors
/// [`Fatal`] if a member uses the source, if it has no data, if the destination contains files, or if authentication
/// would be turned off.
pub fn salvage(
    options: &Salvage<'_>,
    report_progress: &mut ProgressCallback<'_>,
) -> Result<Salvaged, Fatal> {
    let into = std::path::absolute(options.into).unwrap_or_default();
    let existing = into.ancestors().find_map(|dir| dir.canonicalize().ok()).unwrap_or_default();
    let mut sources = options.wal_dir.into_iter().chain([options.data_dir]);
    if let Some(old) =
        sources.find(|old| old.canonicalize().is_ok_and(|old| existing.starts_with(old)))
    {
        let reason = format!(
            "the new directory must be outside of {}, and better on another disk",
            old.display()
        );
        return Err(Fatal::Refused { field: "data-dir", reason });
    }
    salvage_on(Arc::new(OsFs), wal::Options::default(), options, report_progress)
}

fn salvage_on(
    disk: Arc<dyn Fs>,
    log_options: wal::Options,
    options: &Salvage<'_>,
    report_progress: &mut ProgressCallback<'_>,
) -> Result<Salvaged, Fatal> {
    check_new(&*disk, options.into, None)?;
    let fs: Arc<dyn Fs> = Arc::new(OverlayFs::new(Arc::clone(&disk)));
    let layout = Layout::new(options.data_dir, options.wal_dir);
    let _locks = lock_source(&*fs, &layout)?;
    let Layout { member, wal, snap, store, .. } = layout;
    let snap_files = list(&*fs, &snap)?;
    let snapshots =
        snap_files.iter().filter(|path| path.extension().is_some_and(|suffix| suffix == "snap"));
    let snapshots: Vec<_> = snapshots.filter_map(|path| wal::snap::read(&*fs, path).ok()).collect();
    let restored = snapshots.iter().find(|snapshot| snapshot.term() == FIRST_TERM);
    let mut log =
        Log::read(&fs, &wal, restored.map_or(0, raftpb::Snapshot::index), report_progress)?;
    log.last_index = log.last_index.max(snapshots.last().map_or(0, raftpb::Snapshot::index));
    let sources = Sources::new(log, Files::open(&*fs, &store)?)?;
    let mut warnings = Vec::new();
    let mut received = list(&*fs, &member)?;
    received.retain(|dir| dir.file_name().and_then(|name| index_in(name.to_str()?)).is_some());
    let state = best_state(&fs, &sources, &snap_files, &received, &mut warnings, report_progress)?;
    if state.keys.is_empty() && state.buckets.is_empty() {
        let reason =
            format!("{} has no readable data: restore a backup", options.data_dir.display());
        return Err(Fatal::Refused { field: "data-dir", reason });
    }
    let output =
        output::Output { options, state, log: &sources.log, snapshot: snapshots.last(), warnings };
    output.write(disk, log_options, report_progress)
}

/// Merges the store with the log. If that loses data, also tries to start from the log alone, or from a database.
fn best_state(
    fs: &Arc<dyn Fs>,
    sources: &Sources,
    snap_files: &[PathBuf],
    received: &[PathBuf],
    warnings: &mut Vec<String>,
    report_progress: &mut ProgressCallback<'_>,
) -> Result<State, Fatal> {
    let loss = |state: &State| {
        // With gaps, a state that lacks more keys has fewer to list.
        let known = if state.gaps.is_empty() { usize::MAX } else { state.keys.len() };
        (usize::MAX - known, state.losses().len(), state.may_lack_bucket_changes)
    };
    let mut best = sources.merge(State::default(), report_progress)?.unwrap_or_default();
    let name = |path: &Path| path.file_name().unwrap_or_default().to_string_lossy().into_owned();
    // Beside a store, `db` can be any backup that an operator has copied there.
    let imported = snap_files.iter().rfind(|path| {
        name(path).starts_with(IMPORTED) || (name(path) == "db" && sources.store.bytes == 0)
    });
    let databases =
        snap_files.iter().filter(|path| name(path).ends_with(".snap.db")).chain(imported);
    for path in [None].into_iter().chain(received.iter().chain(databases).map(Some)) {
        let before = loss(&best);
        if before == (0, 0, false) {
            break;
        }
        let base = match path {
            None => Ok(State::default()),
            Some(dir) if received.contains(dir) => State::of_received_store(fs, dir),
            Some(file) => State::of_database(&**fs, file),
        };
        let mut base = match base {
            Ok(base) => base,
            Err(error) => {
                warnings.push(format!("ignored {}", go::error_text(&error)));
                continue;
            }
        };
        for (key, slot) in best.keys.iter_mut().filter(|(_, slot)| slot.newest.is_lost()) {
            if let Some(copy) =
                base.keys.get(key).filter(|copy| copy.newest.revision == slot.newest.revision)
            {
                slot.newest.restore(&[copy.newest.value()?], true);
            }
        }
        let to = sources.log.complete_to(base.index);
        // The entries do not apply to a database that lacks the members.
        if to > 0
            && let Ok(replayed) = replay(
                &base,
                sources.log.between(base.index, to),
                Trust::Everything,
                report_progress,
            )
        {
            base.add_replayed(replayed);
            base.index = to;
            if let Some(state) =
                sources.merge(base, report_progress)?.filter(|state| loss(state) < loss(&best))
            {
                best = State { revision: state.revision.max(best.revision), ..state };
            }
        }
        if let Some(path) = path.filter(|_| loss(&best) < before) {
            warnings.push(format!("some data is from {}, which has no checksums", path.display()));
        }
    }
    Ok(best)
}

/// Checks that the directories exist, and keeps a server from using them.
fn lock_source(fs: &dyn Fs, layout: &Layout) -> Result<Vec<Box<dyn File>>, Fatal> {
    let Layout { member, wal, store, .. } = layout;
    for (field, dir, remedy) in [
        ("data-dir", member, "specify the data directory of a member"),
        (
            "wal-dir",
            wal,
            "name the log's directory with --wal-dir, or an empty directory if the log is lost",
        ),
    ] {
        if !fs.exists(dir).map_err(Fatal::disk(dir))? {
            return Err(Fatal::Setting {
                field,
                reason: format!("{} does not exist: {remedy}", dir.display()),
            });
        }
    }
    let tail = list(fs, wal)?
        .into_iter()
        .rfind(|path| path.extension().is_some_and(|suffix| suffix == "wal"));
    let mut locks = Vec::new();
    for path in tail.into_iter().chain([layout.store_lock()]) {
        match fs.open(&path, OpenMode::Write).and_then(|file| file.try_lock().map(|()| file)) {
            Err(error) if error.is_not_found() => {}
            Err(error) if error.is_locked() => {
                return Err(backend::Error::Locked { dir: store.clone() }.into());
            }
            file => locks.push(file.map_err(Fatal::disk(&path))?),
        }
    }
    Ok(locks)
}

fn list(fs: &dyn Fs, dir: &Path) -> Result<Vec<PathBuf>, Fatal> {
    match fs.read_dir(dir) {
        Err(error) if error.is_not_found() => Ok(Vec::new()),
        names => Ok(names.map_err(Fatal::disk(dir))?.iter().map(|name| dir.join(name)).collect()),
    }
}

#[cfg(test)]
mod tests;
