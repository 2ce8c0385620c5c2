//! The file for `--initial-snapshot`: a snapshot whose history is compacted at the first revision of the new cluster.

use super::ProgressCallback;
use super::directory::write_database;
use super::restore::{FIRST_TERM, hash_of};
use crate::Fatal;
use crate::data_dir::install::open_database;
use backend::{Bucket, RevisionKey};
use bolt::Source as _;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use vfs::{Fs as _, OpenMode, OsFs};

/// Writes the state of a backup, whose store is in `store_dir`, to the new file `path`.
///
/// # Errors
/// Those of the disk.
pub fn write_initial_snapshot(
    replayed: backup::Replayed,
    store_dir: &Path,
    path: &Path,
    report_progress: &mut ProgressCallback<'_>,
) -> Result<(), Fatal> {
    {
        let revision = replayed.highest_revision.saturating_add(backup::REVISION_MARGIN);
        let mut store = replayed.store;
        store.machine.into_new_cluster(&member::Cluster::default(), revision, (1, FIRST_TERM));
        store.flusher.step(Duration::ZERO, u64::MAX)?;
        store.flusher.sync()?;
    }
    let opened = backend::open(Arc::new(OsFs), store_dir, backend::Options::default())?;
    let settings = apply::Settings {
        min_lease_ttl: 0,
        max_learners: 0,
        persist_checkpoints: true,
        quota_bytes: None,
    };
    let store = apply::StateMachine::restore(opened, settings).map_err(Fatal::lost(store_dir))?;
    write_database(
        &OsFs,
        path,
        &mut store.machine.image(),
        store.reader.usage().in_use_bytes(),
        report_progress,
    )?;
    let mut append_hash = || {
        let file = OsFs.open(path, OpenMode::Create)?;
        let end = file.len()?;
        file.write_at(hash_of(&*file, end, report_progress)?.as_ref(), end)?;
        file.sync_all()
    };
    append_hash().map_err(Fatal::disk(path))
}

/// Returns the revision of a snapshot's last compaction, or 0.
pub(crate) fn compact_revision(path: &Path) -> Result<i64, Fatal> {
    let mut revision = 0;
    let visited =
        open_database(&OsFs, path)?.visit(Bucket::Meta.name().as_bytes(), &mut |key, value| {
            if key == b"scheduledCompactRev" {
                revision = RevisionKey::parse(value).map_or(0, |(revision, _)| revision.main);
            }
            Ok(())
        });
    visited.map(|()| revision).map_err(Fatal::image(path))
}
