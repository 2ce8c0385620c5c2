//! Tests of the state after a simulated crash, and of simulated errors.

use super::*;

fn contents(fs: &MemFs, path: &str) -> Option<Vec<u8>> {
    fs.read(Path::new(path)).ok()
}

#[test]
fn synced_data_survives_crashes() {
    let fs = MemFs::new();
    fs.create_dir_all(Path::new("/d")).unwrap();
    let file = fs.open(Path::new("/d/f"), OpenMode::CreateNew).unwrap();
    file.write_at(&[7; 2000], 0).unwrap();
    file.sync_data().unwrap();
    fs.sync_dir(Path::new("/d")).unwrap();
    for seed in 0..100 {
        assert_eq!(contents(&fs.crash(seed), "/d/f"), Some(vec![7; 2000]));
    }
}

#[test]
fn a_path_can_contain_the_parent_directory() {
    let fs = MemFs::new();
    fs.create_dir_all(Path::new("/a")).unwrap();
    fs.open(Path::new("/a/../f"), OpenMode::CreateNew).unwrap();
    assert_eq!(fs.read_dir(Path::new("/")).unwrap(), ["a", "f"]);
}

#[test]
fn unsynced_sectors_and_names_can_be_lost() {
    let fs = MemFs::new();
    let file = fs.open(Path::new("/f"), OpenMode::CreateNew).unwrap();
    let lost = (0..100).filter(|seed| contents(&fs.crash(*seed), "/f").is_none()).count();
    assert!((1..100).contains(&lost), "{lost}");

    fs.sync_dir(Path::new("/")).unwrap();
    // The file has three sectors of 512 bytes. The unsynced write starts in the first one, and fills the other two.
    file.set_len(1536).unwrap();
    file.sync_data().unwrap();
    file.write_at(&[1; 1036], 500).unwrap();
    let mut seen = std::collections::BTreeSet::new();
    for seed in 0..200 {
        let content = contents(&fs.crash(seed), "/f").unwrap();
        for sector in [&content[500..512], &content[512..1024], &content[1024..]] {
            assert!(sector.iter().all(|byte| *byte == sector[0]), "a sector is never torn");
        }
        seen.insert((content[500], content[600], content[1100]));
    }
    assert_eq!(seen.len(), 8, "every subset of three sectors: {seen:?}");
}

#[test]
fn an_injected_failure_occurs_once_and_a_power_failure_is_permanent() {
    let fs = MemFs::new();
    let file = fs.open(Path::new("/f"), OpenMode::CreateNew).unwrap();
    fs.fail_nth(2);
    file.write_at(b"abcd", 0).unwrap();
    let error = file.write_at(b"efgh", 4).unwrap_err();
    assert_eq!(error.to_string(), "cannot write /f: planned disk failure");
    // The failed write has written the first half of its bytes.
    assert_eq!(contents(&fs, "/f").unwrap(), b"abcdef");
    file.write_at(b"ij", 6).unwrap();
    // One more operation, the sync, succeeds before the power fails.
    fs.fail_power_after(1);
    file.sync_data().unwrap();
    assert!(file.write_at(b"kl", 8).is_err());
    assert!(file.sync_data().is_err());
    assert!(file.write_at(b"mn", 10).is_err());
    // The power failed during the write of `kl`, so reads return these bytes, and a crash can keep them. The write of
    // `mn` had no effect.
    assert_eq!(contents(&fs, "/f").unwrap(), b"abcdefijkl");
}

#[test]
fn a_failed_sync_makes_nothing_durable() {
    let fs = MemFs::new();
    let file = fs.open(Path::new("/f"), OpenMode::CreateNew).unwrap();
    fs.sync_dir(Path::new("/")).unwrap();
    fs.fail_nth_sync(2);
    file.sync_data().unwrap();
    file.write_at(b"abcd", 0).unwrap();
    assert!(file.sync_data().is_err());
    let lost = (0..50).filter(|seed| contents(&fs.crash(*seed), "/f").unwrap().is_empty()).count();
    assert!((1..50).contains(&lost), "{lost}");
    assert!(!fs.loses_power());
}

#[test]
fn the_sectors_of_a_failed_sync_stay_readable_and_unsynced_until_they_are_written_again() {
    let fs = MemFs::new();
    let file = fs.open(Path::new("/f"), OpenMode::CreateNew).unwrap();
    fs.sync_dir(Path::new("/")).unwrap();
    file.write_at(&[1; 100], 0).unwrap();
    file.sync_data().unwrap();
    file.write_at(&[2; 1436], 100).unwrap();
    fs.fail_nth_sync(1);
    file.sync_data().unwrap_err();
    // Returns the lowest values that a crash leaves in the synced bytes, and in the rest of the three sectors.
    let after_sync_and_crash = || {
        file.sync_all().unwrap();
        assert_eq!(contents(&fs, "/f").unwrap()[100..1536], [2; 1436]);
        let lowest =
            |at: usize| (0..50).map(|seed| contents(&fs.crash(seed), "/f").unwrap()[at]).min();
        [0, 100, 600, 1100].map(|at| lowest(at).unwrap())
    };
    assert_eq!(after_sync_and_crash(), [1, 0, 0, 0]);
    file.write_at(&[3], 1536).unwrap();
    assert_eq!(after_sync_and_crash(), [1, 0, 0, 0]);
    file.write_at(&[2], 1000).unwrap();
    assert_eq!(after_sync_and_crash(), [1, 0, 2, 0]);
    file.set_len(50).unwrap();
    file.set_len(2000).unwrap();
    file.sync_all().unwrap();
    assert!((0..50).all(|seed| contents(&fs.crash(seed), "/f") == contents(&fs, "/f")));
}

#[test]
fn a_renamed_directory_keeps_its_files_and_locks() {
    let fs = MemFs::new();
    fs.create_dir_all(Path::new("/a.tmp")).unwrap();
    let file = fs.open(Path::new("/a.tmp/f"), OpenMode::CreateNew).unwrap();
    file.try_lock().unwrap();
    fs.rename(Path::new("/a.tmp"), Path::new("/a")).unwrap();
    file.append(b"x").unwrap();
    assert_eq!(contents(&fs, "/a/f").unwrap(), b"x");
    let other = fs.open(Path::new("/a/f"), OpenMode::Write).unwrap();
    assert!(other.try_lock().unwrap_err().is_locked());
    drop(file);
    other.try_lock().unwrap();
    assert_eq!(fs.read_dir(Path::new("/")).unwrap(), ["a"]);
}

#[test]
fn files_are_not_directories() {
    use OpenMode::{Create, CreateNew, Read, Truncate, Write};
    let fs = MemFs::new();
    let (dir, file, below) = (Path::new("/d"), Path::new("/f"), Path::new("/f/x"));
    fs.create_dir_all(dir).unwrap();
    fs.open(file, CreateNew).unwrap();
    for mode in [Read, Write, Create, Truncate, CreateNew] {
        fs.open(dir, mode).unwrap_err();
    }
    fs.create_dir_all(below).unwrap_err();
    fs.read_dir(file).unwrap_err();
    fs.remove(dir).unwrap_err();
    fs.remove_dir_all(file).unwrap_err();
    assert!(!fs.exists(below).unwrap());
    assert_eq!(fs.read_dir(Path::new("/")).unwrap(), ["d", "f"]);
}

#[test]
fn a_file_that_is_open_for_reading_cannot_be_changed() {
    let fs = MemFs::new();
    let path = Path::new("/f");
    fs.open(path, OpenMode::CreateNew).unwrap().append(b"abc").unwrap();
    let file = fs.open(path, OpenMode::Read).unwrap();
    file.write_at(b"x", 0).unwrap_err();
    file.set_len(0).unwrap_err();
    assert_eq!(contents(&fs, "/f").unwrap(), b"abc");
}

#[test]
fn a_freed_file_is_empty_after_its_removal() {
    let fs = MemFs::new();
    fs.create_dir_all(Path::new("/a")).unwrap();
    let file = fs.open(Path::new("/a/f"), OpenMode::CreateNew).unwrap();
    file.append(b"abcd").unwrap();
    file.sync_all().unwrap();
    fs.sync_dir(Path::new("/a")).unwrap();
    // `free` releases the space of a removed file. It has no effect while the file has a name.
    file.free();
    assert_eq!(file.len().unwrap(), 4);
    fs.remove_dir_all(Path::new("/a")).unwrap();
    file.free();
    assert_eq!(file.len().unwrap(), 0);
    // The removal is not synced, so some crashes undo it. The file then has its content again.
    let left = (0..50).filter_map(|seed| contents(&fs.crash(seed), "/a/f"));
    assert!(left.inspect(|left| assert_eq!(left, b"abcd")).count() > 0);
}

#[test]
fn a_bad_sector_is_unreadable_until_it_is_written_or_truncated() {
    let (fs, old, new) = (MemFs::new(), Path::new("/old"), Path::new("/new"));
    let file = fs.open(old, OpenMode::Create).unwrap();
    file.write_at(&[7; 2000], 0).unwrap();
    file.sync_data().unwrap();
    fs.make_unreadable(old, 600);
    fs.make_unreadable(old, 1999);
    fs.rename(old, new).unwrap();
    let file = fs.crash(1).open(new, OpenMode::Write).unwrap();
    let fails = |at| file.read_at(&mut [0; 2], at).is_err_and(|error| error.is_unreadable());
    assert_eq!([510, 511, 1023, 1024, 1600].map(fails), [false, true, true, false, true]);
    file.write_at(&[1], 512).unwrap();
    assert_eq!([511, 1600].map(fails), [false, true]);
    file.set_len(1700).unwrap();
    assert!(!fails(1600));
}

#[test]
fn damage_is_durable_and_syncs_nothing() {
    let (fs, path) = (MemFs::new(), Path::new("/f"));
    let file = fs.open(path, OpenMode::Create).unwrap();
    file.write_at(b"ab", 0).unwrap();
    file.sync_data().unwrap();
    fs.sync_dir(Path::new("/")).unwrap();
    file.write_at(b"cd", 2).unwrap();
    fs.damage(path, 1, b"XY");
    assert_eq!(fs.read(path).unwrap(), b"aXYd");
    let states: std::collections::BTreeSet<_> =
        (0..30).map(|seed| fs.crash(seed).read(path).unwrap()).collect();
    assert_eq!(states, [b"aX".to_vec(), b"aXYd".to_vec()].into());
}

#[test]
fn a_full_disk_rejects_only_what_needs_space() {
    let fs = MemFs::new();
    let file = fs.open(Path::new("/f"), OpenMode::Create).unwrap();
    file.allocate(10).unwrap();
    fs.set_full(true);
    assert_eq!(fs.free_bytes(Path::new("/")), Some(0));
    file.write_at(&[1; 10], 0).unwrap();
    assert!(file.append(&[1]).unwrap_err().is_no_space());
    assert!(file.allocate(11).unwrap_err().is_no_space());
    assert!(fs.open(Path::new("/g"), OpenMode::Create).unwrap_err().is_no_space());
    assert!(fs.crash(1).create_dir_all(Path::new("/d")).unwrap_err().is_no_space());
    fs.set_full(false);
    file.append(&[1]).unwrap();
}
