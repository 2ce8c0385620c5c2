//! Replaces the store of a stopped member by that of a peer, which sends it as a store stream.
//!
//! The new store is filled first, then the log starts again at its index, and then it replaces the old store. So the
//! store is never ahead of the log, and a start after a crash repeats the repair.

use super::findings::Part;
use super::neighbours::{ImageRefusal, ImageRequest};
use super::own_files::{OwnFiles, StoreState, set_store_aside};
use crate::boot::dirs::Dirs;
use crate::boot::install;
use crate::shared::Shared;
use crate::{Config, Fatal};
use apply::stream::Head;
use std::io::{self, Read};
use std::sync::Arc;

impl Shared {
    /// Checks that this member's store can replace that of the sender.
    pub(crate) fn check_image_request(&self, request: &ImageRequest) -> Result<(), ImageRefusal> {
        // With a newer store, the sender's loss could not be seen any more.
        let memory =
            self.guard().record().peers.get(&request.id).copied().unwrap_or_default().durable;
        if request.progress.term < memory.term || request.progress.entry < memory.entry {
            return Err(ImageRefusal::HasForgotten);
        }
        let reason = if self.dirs.repairs.has(Part::State) || *self.unchecked.borrow() {
            "its state may be wrong"
        } else if self.applied_index() < request.index_min.max(1) {
            "it lacks entries that this member needs"
        } else {
            return Ok(());
        };
        Err(ImageRefusal::Other(reason.to_owned()))
    }
}

/// Fills `store.new` from a response. Nothing else changes.
pub(super) fn receive(
    config: &Config,
    dirs: &Dirs,
    response: &mut dyn Read,
) -> io::Result<StoreState> {
    let head = Head::read(response)?;
    let store = install::create_new_store(dirs).map_err(io::Error::other)?;
    let fill = || {
        if dirs.history_fs.free_bytes(dirs.member()).is_some_and(|free| free < head.estimated_bytes)
        {
            let needed = head.estimated_bytes.div_ceil(1 << 20);
            return Err(io::Error::other(format!(
                "the new store needs {needed} MiB: free space on this member's disk"
            )));
        }
        head.import(response, store)?;
        let store = backend::open(Arc::clone(&dirs.store_fs), &dirs.new_store, dirs.store_options);
        StoreState::of(config, store.map_err(io::Error::other)?).map_err(io::Error::other)
    };
    // The next start also removes it.
    fill().inspect_err(|_| drop(install::remove_dir(&*dirs.fs, &dirs.new_store)))
}

/// Puts `store.new` into service.
pub(super) fn install(dirs: &Dirs, files: &OwnFiles, new: &StoreState) -> Result<(), Fatal> {
    files.restart_log(dirs, new)?;
    set_store_aside(dirs)?;
    dirs.fs.rename(&dirs.new_store, &dirs.store).map_err(Fatal::disk(&dirs.store))
}
