//! Replaces the store of a stopped member by that of a peer.
//!
//! ```text
//! response: size u64 | index u64 | term u64 | database of etcd | crc u32 of all before it     (little endian)
//! ```
//! The new store is filled first, then the log starts again at its index, and then it replaces the old store. So the
//! store is never ahead of the log, and a start after a crash repeats the repair.

use super::findings::Part;
use super::neighbours::{ImageRefusal, ImageRequest};
use super::own_files::{OwnFiles, StoreState, set_store_aside};
use crate::boot::dirs::Dirs;
use crate::boot::install;
use crate::shared::Shared;
use crate::stages::inputs::SnapshotState;
use crate::{Config, Fatal};
use bytes::Buf as _;
use std::io::{self, Read};
use std::path::Path;
use std::sync::Arc;
use vfs::OpenMode;

const HEAD_BYTES: usize = 24;

/// Bytes that are copied or checked at once.
const PART_BYTES: u64 = 256 << 10;

/// Bytes between two lines that report the progress of a download.
const PROGRESS_BYTES: u64 = 256 << 20;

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

/// Returns the start of a response whose database has this size.
pub(crate) fn head(bytes: u64, state: &SnapshotState) -> Vec<u8> {
    [bytes, state.index, state.term].map(u64::to_le_bytes).concat()
}

/// Fills `store.new` from a response. Nothing else changes.
pub(super) fn receive(
    config: &Config,
    dirs: &Dirs,
    response: &mut dyn Read,
) -> io::Result<StoreState> {
    let path = dirs.snap.join("tmp.repair.db");
    let received = download(dirs, &path, response)
        .and_then(|position| import(config, dirs, &path, position).map_err(io::Error::other));
    // The next start also removes both.
    let _ = dirs.fs.remove(&path);
    received.inspect_err(|_| drop(install::remove_dir(&*dirs.fs, &dirs.new_store)))
}

/// Puts `store.new` into service.
pub(super) fn install(dirs: &Dirs, files: &OwnFiles, new: &StoreState) -> Result<(), Fatal> {
    files.restart_log(dirs, new)?;
    set_store_aside(dirs)?;
    dirs.fs.rename(&dirs.new_store, &dirs.store).map_err(Fatal::disk(&dirs.store))
}

/// Saves the database of a response, and returns its index and term.
fn download(dirs: &Dirs, path: &Path, response: &mut dyn Read) -> io::Result<(u64, u64)> {
    let mut head = [0; HEAD_BYTES];
    response.read_exact(&mut head)?;
    let mut numbers = &head[..];
    let (bytes, position) = (numbers.get_u64_le(), (numbers.get_u64_le(), numbers.get_u64_le()));
    if dirs.history_fs.free_bytes(&dirs.snap).is_some_and(|free| free / 2 < bytes) {
        let needed = (bytes >> 19) + 1;
        return Err(io::Error::other(format!(
            "the download and the new store need {needed} MiB: free space on this member's disk"
        )));
    }
    let file = dirs.snap_fs.open(path, OpenMode::Truncate).map_err(io::Error::other)?;
    let (mut crc, mut part, mut at) = (crc32c::crc32c(&head), Vec::new(), 0);
    while at < bytes {
        if at.is_multiple_of(PROGRESS_BYTES) {
            tracing::info!(
                received_bytes = at,
                total_bytes = bytes,
                "receiving the store of a peer"
            );
        }
        part.resize(usize::try_from(PART_BYTES.min(bytes - at)).expect("a part is small"), 0);
        response.read_exact(&mut part)?;
        file.write_at(&part, at).map_err(io::Error::other)?;
        (crc, at) = (crc32c::crc32c_append(crc, &part), at + part.len() as u64);
    }
    let mut expected = [0; 4];
    response.read_exact(&mut expected)?;
    if crc.to_le_bytes() == expected {
        Ok(position)
    } else {
        Err(io::Error::other("the response has a wrong CRC"))
    }
}

fn import(
    config: &Config,
    dirs: &Dirs,
    path: &Path,
    position: (u64, u64),
) -> Result<StoreState, Fatal> {
    let database = install::open_database(&*dirs.fs, path)?;
    apply::import(&database, &mut install::create_new_store(dirs)?, position)
        .map_err(Fatal::image(path))?;
    StoreState::of(
        config,
        backend::open(Arc::clone(&dirs.store_fs), &dirs.new_store, dirs.store_options)?,
    )
}
