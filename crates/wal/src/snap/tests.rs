//! Tests of the snapshot directory: which files are loaded, renamed and removed, also after damage and crashes.
//!
//! A snapshot is stored as `<term>-<index>.snap`, and a database that was received with a snapshot as
//! `<index>.snap.db`. The numbers are hexadecimal. `fs.crash(seed)` returns the files after a simulated power failure.

use super::*;
use bytes::Bytes;
use vfs::MemFs;

fn snapshot(term: u64, index: u64) -> raftpb::Snapshot {
    let conf_state = raftpb::ConfState { voters: vec![1, 2, 3], ..Default::default() };
    raftpb::Snapshot {
        data: Some(Bytes::from_static(b"{\"Root\":{\"Path\":\"/\"}}")),
        metadata: Some(raftpb::SnapshotMetadata {
            conf_state: Some(conf_state),
            index: Some(index),
            term: Some(term),
        }),
    }
}

/// Returns the record that the write-ahead log contains for a snapshot.
fn record(term: u64, index: u64) -> raftpb::wal::Snapshot {
    raftpb::wal::Snapshot { term: Some(term), index: Some(index), conf_state: None }
}

fn snapshotter() -> (Arc<MemFs>, Snapshotter) {
    let fs = Arc::new(MemFs::new());
    fs.create_dir_all(Path::new("/snap")).unwrap();
    let snapshotter = Snapshotter::new(Arc::clone(&fs) as Arc<dyn Fs>, Path::new("/snap"));
    (fs, snapshotter)
}

/// `load` returns the newest snapshot, and `load_newest_available` the newest one with a record in the write-ahead log.
/// Loading and purging both ignore files with other names.
#[test]
fn loading_and_purging_select_the_newest_snapshot() {
    let (fs, snapshotter) = snapshotter();
    assert!(matches!(snapshotter.load(), Err(Error::NoSnapshot { .. })));
    // An empty snapshot creates no file.
    snapshotter.save_snap(&snapshot(0, 0)).unwrap();
    for (term, index) in [(1, 1), (1, 0x20), (2, 0x1f), (10, 2)] {
        snapshotter.save_snap(&snapshot(term, index)).unwrap();
    }
    fs.open(Path::new("/snap/readme.snap"), OpenMode::CreateNew).unwrap();
    assert_eq!(snapshotter.load().unwrap(), snapshot(10, 2), "terms sort as numbers");
    let records = [record(1, 1), record(1, 0x20)];
    assert_eq!(snapshotter.load_newest_available(&records).unwrap(), snapshot(1, 0x20));
    let none = snapshotter.load_newest_available(&[record(3, 3)]);
    assert!(matches!(none, Err(Error::NoSnapshot { .. })));
    assert_eq!(
        fs.read_dir(Path::new("/snap")).unwrap(),
        [
            "0000000000000001-0000000000000001.snap",
            "0000000000000001-0000000000000020.snap",
            "0000000000000002-000000000000001f.snap",
            "000000000000000a-0000000000000002.snap",
            "readme.snap",
        ]
    );
    // `purge(1)` keeps the newest snapshot. It keeps all databases, because the member may still have to import one.
    fs.open(Path::new("/snap/0000000000000009.snap.db"), OpenMode::CreateNew).unwrap();
    snapshotter.purge(1).unwrap();
    assert_eq!(
        fs.read_dir(Path::new("/snap")).unwrap(),
        ["0000000000000009.snap.db", "000000000000000a-0000000000000002.snap", "readme.snap"]
    );
}

#[test]
fn a_snapshot_survives_a_crash_after_it_is_saved() {
    let (fs, snapshotter) = snapshotter();
    snapshotter.save_snap(&snapshot(1, 5)).unwrap();
    for seed in 0..50 {
        let crashed = Arc::new(fs.crash(seed));
        let after = Snapshotter::new(crashed, Path::new("/snap"));
        assert_eq!(after.load().unwrap(), snapshot(1, 5));
    }
}

#[test]
fn every_truncation_and_bit_flip_is_reported() {
    let (fs, snapshotter) = snapshotter();
    snapshotter.save_snap(&snapshot(1, 5)).unwrap();
    let path = Path::new("/snap/0000000000000001-0000000000000005.snap");
    let good = fs.read(path).unwrap();
    let corrupt = |bytes: &[u8], what: String| {
        let file = fs.open(path, OpenMode::Truncate).unwrap();
        file.write_at(bytes, 0).unwrap();
        match read(&*fs, path) {
            Err(Error::Corrupt { path: reported, .. }) if reported == path => {}
            other => panic!("{what}: {other:?}"),
        }
    };
    for len in 0..good.len() {
        corrupt(&good[..len], format!("cut at {len}"));
    }
    for bit in 0..good.len() * 8 {
        let mut bytes = good.clone();
        bytes[bit / 8] ^= 1 << (bit % 8);
        corrupt(&bytes, format!("bit {bit} flipped"));
    }
    let mut extended = good.clone();
    extended.push(0);
    corrupt(&extended, "a byte added".to_owned());
    // Records the numbers of tested cases for the report of a test run.
    testkit::figures::note(
        "snap-damage",
        format!("{} truncations, {} bit flips, all reported", good.len(), good.len() * 8),
    );
}

#[test]
fn a_corrupt_file_is_renamed_and_an_older_one_is_loaded() {
    let (fs, snapshotter) = snapshotter();
    snapshotter.save_snap(&snapshot(1, 5)).unwrap();
    snapshotter.save_snap(&snapshot(1, 9)).unwrap();
    let newest = Path::new("/snap/0000000000000001-0000000000000009.snap");
    fs.open(newest, OpenMode::Write).unwrap().set_len(3).unwrap();
    assert_eq!(snapshotter.load().unwrap(), snapshot(1, 5));
    assert_eq!(
        fs.read_dir(Path::new("/snap")).unwrap(),
        ["0000000000000001-0000000000000005.snap", "0000000000000001-0000000000000009.snap.broken"]
    );
}

/// `read` compares the name with the content only if the name has the form `<term>-<index>.snap`.
#[test]
fn a_snapshot_is_readable_under_a_name_without_term_and_index() {
    let (fs, snapshotter) = snapshotter();
    snapshotter.save_snap(&snapshot(1, 5)).unwrap();
    let copy = Path::new("/snap/copy");
    fs.rename(Path::new("/snap/0000000000000001-0000000000000005.snap"), copy).unwrap();
    assert_eq!(read(&*fs, copy).unwrap(), snapshot(1, 5));
}

#[test]
fn a_snapshot_is_not_renamed_as_broken_after_a_read_error() {
    let (fs, snapshotter) = snapshotter();
    snapshotter.save_snap(&snapshot(1, 5)).unwrap();
    snapshotter.save_snap(&snapshot(1, 9)).unwrap();
    let names = fs.read_dir(Path::new("/snap")).unwrap();
    fs.fail_reads(&Path::new("/snap").join(&names[1]));
    assert!(matches!(snapshotter.load(), Err(Error::Disk(_))));
    assert_eq!(fs.read_dir(Path::new("/snap")).unwrap(), names);
}

#[test]
fn a_file_under_a_wrong_name_is_reported() {
    let (fs, snapshotter) = snapshotter();
    snapshotter.save_snap(&snapshot(1, 5)).unwrap();
    let right = Path::new("/snap/0000000000000001-0000000000000005.snap");
    let wrong = Path::new("/snap/0000000000000001-0000000000000006.snap");
    fs.rename(right, wrong).unwrap();
    assert!(matches!(read(&*fs, wrong), Err(Error::Corrupt { .. })));
}

#[test]
fn an_interrupted_read_of_a_received_database_is_repeated() {
    /// A reader that returns the error `Interrupted` before each byte. The flag is true if the last read failed.
    struct Interrupted(&'static [u8], bool);
    impl std::io::Read for Interrupted {
        fn read(&mut self, buffer: &mut [u8]) -> std::io::Result<usize> {
            self.1 = !self.1;
            if self.1 {
                return Err(std::io::ErrorKind::Interrupted.into());
            }
            self.0.read(&mut buffer[..1])
        }
    }
    let (fs, snapshotter) = snapshotter();
    assert_eq!(snapshotter.save_db_from(&mut Interrupted(b"image", false), 7).unwrap(), 5);
    assert_eq!(fs.read(&snapshotter.db_file_path(7).unwrap()).unwrap(), b"image");
}

/// If the process exits between the rename and the sync of the directory, the file exists but its name is not durable.
/// If the same database is received again, `save_db_from` keeps that file, so it must still sync the directory.
#[test]
fn the_name_of_an_existing_database_is_synced() {
    let (fs, snapshotter) = snapshotter();
    let file = fs.open(Path::new("/snap/0000000000000010.snap.db"), OpenMode::CreateNew).unwrap();
    file.write_at(b"image", 0).unwrap();
    file.sync_all().unwrap();
    assert_eq!(snapshotter.save_db_from(&mut &b"image"[..], 0x10).unwrap(), 5);
    for seed in 0..32 {
        let left = fs.crash(seed).read(&snapshotter.db_file_path(0x10).unwrap());
        assert_eq!(left.expect("the database's directory entry is durable"), b"image");
    }
}

#[test]
fn databases_are_received_located_and_deleted() {
    let (fs, snapshotter) = snapshotter();
    let image = vec![7; 3 << 20];
    assert_eq!(snapshotter.save_db_from(&mut &image[..], 0x10).unwrap(), 3 << 20);
    // The result is the number of received bytes, although this second copy is discarded.
    assert_eq!(snapshotter.save_db_from(&mut &b"other"[..], 0x10).unwrap(), 5);
    snapshotter.save_db_from(&mut &image[..9], 0x20).unwrap();
    let path = snapshotter.db_file_path(0x10).unwrap();
    assert_eq!(fs.read(&path).unwrap(), image, "the first database with this index is kept");
    assert!(matches!(snapshotter.db_file_path(3), Err(Error::NoDatabase { index: 3, .. })));

    struct Breaks;
    impl std::io::Read for Breaks {
        fn read(&mut self, _: &mut [u8]) -> std::io::Result<usize> {
            Err(std::io::ErrorKind::ConnectionReset.into())
        }
    }
    let broken = snapshotter.save_db_from(&mut Breaks, 0x30);
    assert!(matches!(broken, Err(Error::Receive { index: 0x30, .. })));

    fs.open(Path::new("/snap/tmp123"), OpenMode::CreateNew).unwrap();
    snapshotter.remove_leftovers().unwrap();
    snapshotter.release_snap_dbs(0x20).unwrap();
    assert_eq!(fs.read_dir(Path::new("/snap")).unwrap(), ["0000000000000020.snap.db"]);
}

#[test]
fn a_database_that_is_received_again_leaves_no_other_file() {
    let (fs, snapshotter) = snapshotter();
    for _ in 0..2 {
        assert_eq!(snapshotter.save_db_from(&mut &b"image"[..], 0x10).unwrap(), 5);
        assert_eq!(fs.read_dir(Path::new("/snap")).unwrap(), ["0000000000000010.snap.db"]);
    }
}

#[test]
fn a_snapshot_that_cannot_be_written_leaves_no_file() {
    for nth in 1.. {
        let (fs, snapshotter) = snapshotter();
        fs.fail_nth(nth);
        let saved = snapshotter.save_snap(&snapshot(1, 5));
        let files = fs.read_dir(Path::new("/snap")).unwrap().len();
        assert_eq!(files, usize::from(saved.is_ok()), "operation {nth}");
        if saved.is_ok() {
            // The save succeeds once `nth` is past its last operation. It has at least four operations.
            assert!(nth > 4, "a save opens, writes and syncs the file, and syncs the directory");
            return;
        }
    }
}

#[test]
fn remove_leftovers_deletes_only_temporary_files() {
    let (fs, snapshotter) = snapshotter();
    let kept = ["0000000000000010.snap.db", "0000000000000001-0000000000000005.snap.broken", "db"];
    for name in kept.into_iter().chain(["db.tmp.123", "tmp.0000000000000010.snap.db", "tmp9"]) {
        fs.open(&Path::new("/snap").join(name), OpenMode::CreateNew).unwrap();
    }
    snapshotter.remove_leftovers().unwrap();
    let mut left = fs.read_dir(Path::new("/snap")).unwrap();
    left.sort_by_key(|name| kept.iter().position(|kept| kept == name));
    assert_eq!(left, kept);
}

#[test]
fn the_newest_snapshots_remain_after_a_purge() {
    let (fs, snapshotter) = snapshotter();
    let names = || fs.read_dir(Path::new("/snap")).unwrap().len();
    for index in 1..=5 {
        snapshotter.save_snap(&snapshot(1, index)).unwrap();
    }
    snapshotter.purge(5).unwrap();
    assert_eq!(names(), 5);
    snapshotter.purge(2).unwrap();
    let records: Vec<_> = (1..=3).map(|index| record(1, index)).collect();
    assert!(snapshotter.load_newest_available(&records).is_err(), "snapshots 1 to 3 were purged");
    assert_eq!((names(), snapshotter.load().unwrap()), (2, snapshot(1, 5)));
}

#[test]
fn corrupt_snapshots_with_the_same_name_are_all_kept() {
    let (fs, snapshotter) = snapshotter();
    for content in [&b"first"[..], b"second"] {
        let name = "/snap/0000000000000001-0000000000000005.snap";
        fs.open(Path::new(name), OpenMode::CreateNew).unwrap().write_at(content, 0).unwrap();
        assert!(matches!(snapshotter.load(), Err(Error::NoSnapshot { .. })));
    }
    let kept: Vec<_> = fs.read_dir(Path::new("/snap")).unwrap();
    let mut kept: Vec<_> =
        kept.iter().map(|name| fs.read(&Path::new("/snap").join(name)).unwrap()).collect();
    kept.sort_unstable();
    assert_eq!(kept, [&b"first"[..], b"second"]);
}

#[test]
fn a_save_replaces_a_longer_file_from_an_interrupted_write() {
    let (fs, snapshotter) = snapshotter();
    // `save_snap` overwrites the first file. The second is a leftover that must not affect the received database;
    // `save_db_from` does not reuse it, because its temporary names also contain the number of the transfer.
    for name in ["0000000000000001-0000000000000005.snap", "tmp.0000000000000010.snap.db"] {
        let path = Path::new("/snap").join(name);
        fs.open(&path, OpenMode::CreateNew).unwrap().write_at(&[7; 999], 0).unwrap();
    }
    snapshotter.save_snap(&snapshot(1, 5)).unwrap();
    assert_eq!(snapshotter.load().unwrap(), snapshot(1, 5));
    snapshotter.save_db_from(&mut &b"image"[..], 0x10).unwrap();
    assert_eq!(fs.read(&snapshotter.db_file_path(0x10).unwrap()).unwrap(), b"image");
}

#[test]
fn loading_falls_back_from_a_damaged_snapshot_to_the_next_older_one_with_a_record() {
    let (fs, snapshotter) = snapshotter();
    for index in [5, 6, 7, 8, 9] {
        snapshotter.save_snap(&snapshot(1, index)).unwrap();
    }
    let records = [5, 7, 9].map(|index| record(1, index));
    for (damaged, expected) in [(9, 7), (7, 5)] {
        let path = Path::new("/snap").join(snap_name(1, damaged));
        fs.open(&path, OpenMode::Write).unwrap().set_len(3).unwrap();
        assert_eq!(snapshotter.load_newest_available(&records).unwrap(), snapshot(1, expected));
    }
}

#[test]
fn a_received_database_survives_a_crash_after_it_is_saved() {
    let (fs, snapshotter) = snapshotter();
    let image = vec![7; 5000];
    snapshotter.save_db_from(&mut &image[..], 0x10).unwrap();
    for seed in 0..50 {
        let left = fs.crash(seed).read(&snapshotter.db_file_path(0x10).unwrap());
        assert!(left.unwrap() == image, "seed {seed}");
    }
}

/// A second snapshot can arrive while the member installs the first one. So `release_snap_dbs` must delete only the
/// databases before the given index.
#[test]
fn the_database_of_a_newer_snapshot_is_not_deleted() {
    let (fs, snapshotter) = snapshotter();
    for index in [0x10, 0x20, 0x30] {
        snapshotter.save_db_from(&mut &b"image"[..], index).unwrap();
    }
    snapshotter.release_snap_dbs(0x20).unwrap();
    let names = fs.read_dir(Path::new("/snap")).unwrap();
    assert_eq!(names, ["0000000000000020.snap.db", "0000000000000030.snap.db"]);
}
