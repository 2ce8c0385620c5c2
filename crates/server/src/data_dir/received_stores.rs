//! The stores that a leader has sent as streams, from their arrival until one of them replaces the member's store.
//!
//! ```text
//! member/store.received.<index>/   complete and durable
//! member/store.received.tmp.<n>/   is being filled or removed
//! ```
//! There can be several of both, because a new leader can send a snapshot before the previous one is installed.
//!
//! They are next to `store`, because a power failure during a rename between two directories can leave both names.
//! Removing the leftover would then empty the member's store.

use crate::data_dir::layout::RECEIVED;
use crate::data_dir::{Dirs, store};
use crate::error::Fatal;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use vfs::OpenMode;

/// Saves a stream as the store of the snapshot at `index`. An existing store of that snapshot is kept, because the log
/// may already refer to it.
pub(crate) fn save(dirs: &Dirs, from: &mut dyn Read, index: u64) -> Result<(), Fatal> {
    let (temporary, path) = (temporary_path(dirs), dirs.received_store(index));
    let mut save = || {
        store::receive(dirs, &temporary, from, |head| match head.index {
            received if received == index => Ok(()),
            received => Err(format!("the received store is at entry {received}")),
        })
        .map_err(|error| wal::snap::Error::Receive { index, reason: go::error_text(&error) })?;
        match find(dirs, index)? {
            // Its rename may have failed before it became durable.
            Some(_) => dirs.fs.sync_dir(&dirs.member),
            None => dirs.fs.rename(&temporary, &path),
        }
        .map_err(Fatal::disk(&path))
    };
    let saved = save();
    // If this fails, the next start removes it.
    let _ = remove_slowly(dirs, &temporary);
    saved.inspect(|()| tracing::info!(path = %path.display(), "saved received database"))
}

/// Returns the store of the snapshot at `index`, if it was received.
pub(crate) fn find(dirs: &Dirs, index: u64) -> Result<Option<PathBuf>, Fatal> {
    let path = dirs.received_store(index);
    Ok(dirs.fs.exists(&path).map_err(Fatal::disk(&path))?.then_some(path))
}

/// Removes the stores of the snapshots before `index`.
pub(crate) fn remove_before(dirs: &Dirs, index: u64) -> Result<(), Fatal> {
    remove_all(
        dirs,
        |name| index_in(name).is_some_and(|received| received < index),
        |path| {
            // After a crash, a part of a store must not have the name of a complete one.
            let temporary = temporary_path(dirs);
            dirs.fs.rename(path, &temporary)?;
            remove_slowly(dirs, &temporary)
        },
    )
}

/// Removes the incomplete stores of an earlier process.
pub(crate) fn remove_leftovers(dirs: &Dirs) -> Result<(), Fatal> {
    remove_all(
        dirs,
        |name| name.starts_with(&format!("{RECEIVED}tmp.")),
        |path| dirs.fs.remove_dir_all(path),
    )
}

/// Returns the index in the name of a complete store.
pub(crate) fn index_in(name: &str) -> Option<u64> {
    let digits = name.strip_prefix(RECEIVED).filter(|digits| digits.len() == 16)?;
    u64::from_str_radix(digits, 16).ok()
}

fn remove_all(
    dirs: &Dirs,
    matches: impl Fn(&str) -> bool,
    remove: impl Fn(&Path) -> vfs::Result<()>,
) -> Result<(), Fatal> {
    let removed = dirs.fs.read_dir(&dirs.member).and_then(|names| {
        names
            .iter()
            .filter(|name| matches(name))
            .try_for_each(|name| remove(&dirs.member.join(name)))
    });
    match removed {
        // Another thread removes the same stores.
        Err(error) if error.is_not_found() => Ok(()),
        removed => removed.map_err(Fatal::disk(&dirs.member)),
    }
}

/// Removes a store, and frees its space in the background. Otherwise, all syncs on the disk would wait for that.
fn remove_slowly(dirs: &Dirs, store: &Path) -> vfs::Result<()> {
    for name in dirs.snap_fs.read_dir(store)? {
        let path = store.join(name);
        let file = dirs.snap_fs.open(&path, OpenMode::Read)?;
        dirs.snap_fs.remove(&path)?;
        file.free();
    }
    dirs.snap_fs.remove_dir_all(store)
}

fn temporary_path(dirs: &Dirs) -> PathBuf {
    static NEXT: AtomicU64 = AtomicU64::new(0);
    dirs.member.join(format!("{RECEIVED}tmp.{:016x}", NEXT.fetch_add(1, Ordering::Relaxed)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Config;
    use crate::simulated::testing::SingleMember;
    use std::sync::Arc;
    use vfs::MemFs;

    fn start(disk: &MemFs) -> (SingleMember, Dirs) {
        let config = Config { data_dir: "/data".into(), ..Config::default() };
        let single = SingleMember::start_on(Arc::new(disk.clone()), config);
        let dirs = single.member.shared().dirs.clone();
        (single, dirs)
    }

    fn next_stream(leader: &mut SingleMember) -> (u64, Vec<u8>) {
        leader.put("key", "value");
        let (mut image, mut stream) =
            (leader.member.with_machine(|machine| machine.image()), Vec::new());
        apply::stream::write(&mut image, 0, &mut stream).unwrap();
        (image.index(), stream)
    }

    fn indexes(dirs: &Dirs) -> Vec<Option<u64>> {
        dirs.fs
            .read_dir(&dirs.member)
            .unwrap_or_default()
            .iter()
            .filter(|name| name.starts_with(RECEIVED))
            .map(|name| index_in(name))
            .collect()
    }

    #[test]
    fn failed_and_repeated_transfers_leave_the_complete_stores_alone() {
        let (mut single, dirs) = start(&MemFs::new());
        let [(first, stream), (second, newer)] = [(); 2].map(|()| next_stream(&mut single));
        for (index, bytes) in [(first, &stream), (second, &newer), (first, &stream)] {
            save(&dirs, &mut &bytes[..], index).unwrap();
        }
        assert!(save(&dirs, &mut &stream[..stream.len() - 1], first).is_err());
        assert!(
            save(&dirs, &mut &stream[..], second + 1).is_err(),
            "it is older than the snapshot"
        );
        assert_eq!(indexes(&dirs), [Some(first), Some(second)]);
        remove_before(&dirs, second).unwrap();
        assert_eq!(indexes(&dirs), [Some(second)]);
    }

    #[test]
    fn a_power_failure_does_not_give_an_installed_store_two_names() {
        let (index, stream) = next_stream(&mut SingleMember::start(Config::default()));
        let disk = MemFs::new();
        let (_, dirs) = start(&disk);
        save(&dirs, &mut &stream[..], index).unwrap();
        dirs.fs.rename(&dirs.store, &dirs.old_store()).unwrap();
        disk.fail_power_after(1);
        dirs.fs.rename(&dirs.received_store(index), &dirs.store).unwrap_err();
        for seed in 0..100 {
            let disk = disk.crash(seed);
            let exists = |path: &Path| vfs::Fs::exists(&disk, path).unwrap();
            assert_ne!(exists(&dirs.received_store(index)), exists(&dirs.store), "seed {seed}");
        }
    }

    #[test]
    fn after_a_power_failure_a_store_is_complete_or_gone() {
        let mut leader = SingleMember::start(Config::default());
        let [.., (index, stream)] = [(); 9].map(|()| next_stream(&mut leader));
        for operations in 0.. {
            let disk = MemFs::new();
            let (_single, dirs) = start(&disk);
            disk.fail_power_after(operations);
            let is_saved = save(&dirs, &mut &stream[..], index).is_ok();
            let (_restarted, dirs) = start(&disk.crash(operations));
            if is_saved || !indexes(&dirs).is_empty() {
                assert_eq!(indexes(&dirs), [Some(index)], "after {operations} operations");
                let opened =
                    backend::open(dirs.fs.clone(), &dirs.received_store(index), dirs.store_options);
                assert_eq!(opened.unwrap().store.consistent_index(), index);
            }
            if is_saved {
                break;
            }
        }
    }
}
