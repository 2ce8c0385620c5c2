//! Opens, receives and replaces the store.

use super::{Dirs, log_failed_cleanup, remove_dir};
use crate::config::Config;
use crate::error::Fatal;
use apply::stream::Head;
use apply::{RestoredMachine, Settings, StateMachine};
use backend::Opened;
use std::io::{self, Read};
use std::path::Path;
use std::sync::Arc;
use tracing::info;

/// The fate of a store that is replaced.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum OldStore {
    Delete,
    /// It stays until the next repair, so that an operator can examine it.
    Keep,
}

/// Opens the store.
pub(crate) fn open(dirs: &Dirs) -> Result<Opened, Fatal> {
    Ok(backend::open(Arc::clone(&dirs.store_fs), &dirs.store, dirs.store_options)?)
}

/// Creates an empty `store.new`.
pub(crate) fn create_new(dirs: &Dirs) -> Result<Opened, Fatal> {
    discard(dirs, &dirs.new_store())?;
    Ok(backend::open(Arc::clone(&dirs.store_fs), &dirs.new_store(), dirs.store_options)?)
}

/// Fills `store.new`. After an error, it is removed, because it may have filled the disk.
pub(crate) fn fill_new(
    dirs: &Dirs,
    fill: impl FnOnce(&mut Opened) -> Result<(), Fatal>,
) -> Result<(), Fatal> {
    let filled = create_new(dirs).and_then(|mut new| fill(&mut new));
    filled.inspect_err(|_| drop(remove_dir(&*dirs.fs, &dirs.new_store())))
}

/// Loads the state machine from an open store.
pub(crate) fn restore(config: &Config, opened: Opened) -> Result<RestoredMachine, Fatal> {
    let settings = Settings {
        min_lease_ttl: config.min_lease_ttl(),
        max_learners: config.raft.max_learners,
        persist_checkpoints: true,
        quota_bytes: config.store.quota_bytes,
    };
    let restored = StateMachine::restore(opened, settings)?;
    if let Some(threshold) = config.store.defragment_at_start {
        let usage = restored.reader.usage();
        // Compat: etcd logs this line if it does not defragment at the start, and users search for it. Quorate never
        // defragments at the start, because the store reclaims space continuously, one segment at a time.
        info!(
            current_db_size_bytes = usage.file_bytes,
            current_db_size_in_use_bytes = usage.in_use_bytes().min(usage.file_bytes),
            bootstrap_defrag_threshold_bytes = threshold,
            "Skipping defragmentation"
        );
    }
    Ok(restored)
}

/// Fills the directory `into` from the store stream of a peer, if `check` accepts its head. After an error, the caller
/// removes the directory.
pub(crate) fn receive(
    dirs: &Dirs,
    into: &Path,
    stream: &mut dyn Read,
    check: impl FnOnce(&Head) -> Result<(), String>,
) -> io::Result<()> {
    let stream = &mut *apply::stream::recognize(stream)?.1;
    let head = Head::read(stream)?;
    discard(dirs, into).map_err(io::Error::other)?;
    check(&head).map_err(io::Error::other)?;
    // With `store_fs`, an error would count as a failure of the member's own store.
    let store = backend::open(Arc::clone(&dirs.snap_fs), into, dirs.store_options);
    head.import(stream, store.map_err(io::Error::other)?)
}

/// Replaces the store by the one in `new`, or by none. Only readers may have the old one open.
/// The caller must be able to get all data of
/// the old store back, because a crash can leave the member without a store.
pub(crate) fn replace(dirs: &Dirs, new: Option<&Path>, old: OldStore) -> Result<(), Fatal> {
    // `Fs::rename` also syncs the directory, so each rename is durable when it returns.
    let rename = |from: &Path, to: &Path| dirs.fs.rename(from, to).map_err(Fatal::disk(from));
    let aside = match old {
        OldStore::Delete => dirs.old_store(),
        OldStore::Keep => dirs.damaged_store(),
    };
    if dirs.has_store() {
        discard(dirs, &aside)?;
        rename(&dirs.store, &aside)?;
    } else {
        // An interrupted replacement may have set the old store aside, and an empty one must not take its place.
        discard(dirs, &dirs.store)?;
    }
    new.map_or(Ok(()), |new| rename(new, &dirs.store))?;
    log_failed_cleanup(remove_old(dirs));
    Ok(())
}

/// Frees the name of a store. If the store cannot be removed, as on NFS while a file is open, it is left to [`remove_old`].
pub(crate) fn discard(dirs: &Dirs, store: &Path) -> Result<(), Fatal> {
    remove_dir(&*dirs.fs, store).or_else(|error| {
        let aside = vfs::unused_name(&*dirs.fs, &dirs.old_store());
        aside.and_then(|aside| dirs.fs.rename(store, &aside)).map_err(|_| error)
    })
}

/// Removes the stores that were replaced or discarded.
pub(crate) fn remove_old(dirs: &Dirs) -> Result<(), Fatal> {
    let mut removed = Ok(());
    for name in dirs.fs.read_dir(&dirs.member).map_err(Fatal::disk(&dirs.member))? {
        let numbered = name.split_once('-').filter(|(_, number)| number.parse::<u16>().is_ok());
        if dirs.old_store().ends_with(numbered.map_or(&*name, |(stem, _)| stem)) {
            removed = removed.and(remove_dir(&*dirs.fs, &dirs.member.join(name)));
        }
    }
    removed
}
