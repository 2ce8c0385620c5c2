//! Replaces the store of a stopped member by that of a peer, which sends it as a store stream.
//!
//! The new store is filled first, then the log starts again at its index, and then it replaces the old store. So the
//! store is never ahead of the log, and a start after a crash repeats the repair.

use super::own_files::OwnFiles;
use crate::config::Config;
use crate::damage::finding::Part;
use crate::data_dir::log::StoreState;
use crate::data_dir::store::{self, OldStore};
use crate::data_dir::{Dirs, remove_dir};
use crate::error::Fatal;
use crate::membership::neighbours::{ImageRefusal, ImageRequest};
use crate::shared::Shared;
use std::io::{self, Read};
use std::sync::Arc;

/// Checks that this member's store can replace that of the sender.
pub(crate) fn check_image_request(
    shared: &Shared,
    request: &ImageRequest,
) -> Result<(), ImageRefusal> {
    // With a newer store, the sender's loss could not be seen any more.
    let memory =
        shared.history.guard().record().peers.get(&request.id).copied().unwrap_or_default().durable;
    if request.progress.term < memory.term || request.progress.entry < memory.entry {
        return Err(ImageRefusal::HasForgotten);
    }
    let reason = if shared.repairs.has(Part::State) || shared.comparison.is_unchecked() {
        "its state may be wrong"
    } else if shared.applied_index() < request.index_min.max(1) {
        "it lacks entries that this member needs"
    } else {
        return Ok(());
    };
    Err(ImageRefusal::Other(reason.to_owned()))
}

/// Fills `store.new` from a response. Nothing else changes.
pub(super) fn receive(
    config: &Config,
    dirs: &Dirs,
    response: &mut dyn Read,
) -> io::Result<StoreState> {
    let new = dirs.new_store();
    let mut fill = || {
        store::receive(dirs, &new, response, |head| {
            match dirs.history_fs.free_bytes(&dirs.member) {
                Some(free) if free < head.estimated_bytes => Err(format!(
                    "the new store needs {} MiB: free space on this member's disk",
                    head.estimated_bytes.div_ceil(1 << 20)
                )),
                _ => Ok(()),
            }
        })?;
        let store = backend::open(Arc::clone(&dirs.store_fs), &new, dirs.store_options);
        let restored = store::restore(config, store.map_err(io::Error::other)?);
        Ok(StoreState::of(&restored.map_err(io::Error::other)?.machine))
    };
    // The next start also removes it.
    fill().inspect_err(|_| drop(remove_dir(&*dirs.fs, &new)))
}

/// Puts `store.new` into service.
pub(super) fn install(dirs: &Dirs, files: &OwnFiles, new: &StoreState) -> Result<(), Fatal> {
    assert!(
        files.has_promises(),
        "a newer store would hide that the log has lost votes or entries"
    );
    // No entry is lost, so the revision is not raised.
    files.restart_log(dirs, new, apply::Floor::Off)?;
    store::replace(dirs, Some(&dirs.new_store()), OldStore::Keep)
}
