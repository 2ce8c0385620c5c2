//! Tests of the size of segments, and of opening a store after damage, after a crash, or on a full disk.
//!
//! `store.frame(n)` commits one put, in a frame of `n` bytes. `FIRST_FRAME` is the offset of the first commit in a
//! segment. Before `open` cuts off a torn frame, it saves a copy in a `.broken` file.

use super::*;
use crate::options::STORE_SEGMENT_BYTES;
use crate::testing::{FIRST_FRAME, TestStore};
use std::io::ErrorKind;
use testkit::Logs;
use tracing::Level;
use vfs::{MemFs, Operation};

#[test]
fn the_commit_after_a_full_segment_starts_the_next_segment() {
    let _limit = STORE_SEGMENT_BYTES.set(1000);
    for (bytes, expected_segment) in [(999, 0), (1000, 1)] {
        let mut store = TestStore::new(Options::default());
        assert_eq!(store.frame(bytes - FIRST_FRAME).segment, 0);
        assert_eq!(store.frame(100).segment, expected_segment, "{bytes}");
    }
}

/// On a file system that does not support locks, the error is a disk error. It must not claim that another process uses
/// the store.
#[test]
fn unsupported_file_locks_are_reported_as_a_disk_error() {
    let fs = MemFs::new();
    fs.fail_locks();
    let error = open(Arc::new(fs), Path::new("/store"), Options::default()).unwrap_err();
    assert!(matches!(&error, Error::Disk(error) if error.operation == Operation::Lock), "{error}");
}

#[test]
fn a_store_continues_after_an_unreadable_last_segment() {
    let options = Options { segment_bytes: 500, ..Options::default() };
    let mut store = TestStore::new(options);
    assert_eq!([600, 100].map(|bytes| store.frame(bytes).segment), [0, 1]);
    store.flush();
    let path = store.opened.flusher.tail().unwrap().path();
    drop(store.opened);
    // Truncate the last segment within its first frame, the checkpoint.
    store.fs.open(&path, OpenMode::Write).unwrap().set_len(FIRST_FRAME as u64 - 1).unwrap();
    // The segment before the unreadable one is full, so the next commit starts a new segment with
    // the same name.
    let logs = Logs::record("quorate_backend");
    let mut store = TestStore::reopen(store.fs, options);
    let expected = format!(
        "renamed a segment without a readable frame: it was never synced, or is damaged path={}.broken",
        path.display()
    );
    assert_eq!(logs.take(Level::WARN), [expected]);
    assert_eq!(store.opened.store.consistent_index(), 1);
    assert_eq!(store.frame(200).segment, 1);
    store.flush();
    drop(store.opened);
    let store = TestStore::reopen(store.fs, options);
    assert_eq!(store.opened.store.consistent_index(), 2);
    assert_eq!(store.opened.restored.count(), 2);
    let names = store.fs.read_dir(Path::new("/store")).unwrap();
    assert_eq!(names.iter().filter(|name| name.ends_with(".seg.broken")).count(), 1, "{names:?}");
}

#[test]
fn a_damaged_footer_is_logged_and_revisions_are_read_from_the_frames() {
    let options = Options { segment_bytes: 500, ..Options::default() };
    let mut store = TestStore::new(options);
    assert_eq!([600, 100].map(|bytes| store.frame(bytes).segment), [0, 1]);
    store.flush();
    drop(store.opened);
    let path = Name::new(0).path(Path::new("/store"));
    // The footer of segment 0 is at `start..end`. Without it, the revisions are read from the frames.
    let (start, end) = (FIRST_FRAME + 600, store.fs.read(&path).unwrap().len());
    for (at, damage) in [(end - 1, &b"x"[..]), (start, b"x"), (start, &[0; 64])] {
        let fs = Arc::new(store.fs.duplicate());
        fs.open(&path, OpenMode::Write).unwrap().write_at(damage, at as u64).unwrap();
        let logs = Logs::record("quorate_backend");
        let store = TestStore::reopen(fs, options);
        assert_eq!(store.opened.restored.count(), 2, "{damage:?} at {at}");
        let expected = format!("footer is damaged path={} offset={start}", path.display());
        assert_eq!(logs.take(Level::WARN), [expected]);
    }
}

#[test]
fn zeros_after_the_last_frame_are_removed_without_a_copy() {
    let mut store = TestStore::new(Options::default());
    store.frame(100);
    store.flush();
    let path = store.opened.flusher.tail().unwrap().path();
    drop(store.opened);
    store.fs.open(&path, OpenMode::Write).unwrap().set_len(1000).unwrap();
    let logs = Logs::record("quorate_backend");
    let store = TestStore::reopen(store.fs, Options::default());
    assert_eq!(store.opened.store.consistent_index(), 1);
    let expected = format!(
        "truncating an incomplete write path={} offset={}",
        path.display(),
        FIRST_FRAME + 100
    );
    assert_eq!(logs.take(Level::INFO), [expected]);
    let names = store.fs.read_dir(Path::new("/store")).unwrap();
    assert_eq!(names.iter().filter(|name| name.contains(".seg")).count(), 1, "{names:?}");
}

/// Returns the disk of a store with one complete commit and a part of a second one, as after a power failure, and the
/// path of its last segment. The file has 300 bytes.
fn torn() -> (MemFs, PathBuf) {
    let mut store = TestStore::new(Options::default());
    store.frame(100);
    store.flush();
    let path = store.opened.flusher.tail().unwrap().path();
    store.frame(300);
    store.flush();
    drop(store.opened);
    store.fs.open(&path, OpenMode::Write).unwrap().set_len(300).unwrap();
    (store.fs.duplicate(), path)
}

/// If the disk is too full for the `.broken` copy of a torn frame, `open` removes the incomplete copy, and still cuts
/// off the frame. After any other error, `open` fails and leaves the segment unchanged.
#[test]
fn a_full_disk_keeps_no_copy_and_does_not_prevent_the_start() {
    let (image, path) = torn();
    let start = |nth: u64, kind| {
        let fs = image.duplicate();
        fs.fail_nth_with(nth, kind);
        let opened = open(Arc::new(fs.clone()), Path::new("/store"), Options::default());
        (opened.map(|opened| opened.store.consistent_index()), fs)
    };
    // The first five operations on the disk create, write, extend and sync the copy, and sync its directory.
    for nth in 1..=5 {
        let (index, fs) = start(nth, ErrorKind::StorageFull);
        assert_eq!(index.unwrap(), 1, "{nth}");
        assert_eq!(fs.read(&path).unwrap().len(), FIRST_FRAME + 100, "{nth}");
        let (failed, fs) = start(nth, ErrorKind::Other);
        assert!(matches!(failed, Err(Error::Disk(_))), "{nth}");
        assert_eq!(
            fs.read(&path).unwrap().len(),
            300,
            "{nth}: the segment is unchanged if the copy fails"
        );
    }
}

#[test]
fn each_start_that_truncates_a_segment_keeps_its_own_copy() {
    let (mut fs, path) = torn();
    for copies in 1..=3 {
        let mut store = TestStore::reopen(Arc::new(fs), Options::default());
        assert_eq!(store.opened.store.consistent_index(), 1);
        let names = store.fs.read_dir(Path::new("/store")).unwrap();
        assert_eq!(names.iter().filter(|name| name.contains(".broken")).count(), copies);
        store.frame(300);
        store.flush();
        drop(store.opened);
        store.fs.open(&path, OpenMode::Write).unwrap().set_len(300).unwrap();
        fs = store.fs.duplicate();
    }
}

/// Deletes 40 keys in one commit, as a `DeleteRange` does. Each record has 35 bytes.
fn delete_all(store: &mut TestStore) -> Vec<crate::Location> {
    let main = store.opened.store.last_revision().main + 1;
    let value = crate::KeyValue { key: b"key", ..Default::default() }.encode();
    let delete = |sub| store.opened.store.put(Revision { main, sub }, true, &value);
    let locations = (0..40).map(delete).collect();
    store.opened.store.set(crate::Bucket::Meta, b"deletions", b"1");
    store.opened.store.commit(main.unsigned_abs(), 1);
    locations
}

/// Options with which the commit of `delete_all` is divided into four frames of at most 500 bytes. Each further frame
/// of a commit starts a new segment, even if the current one is not full. So the frames are in segments 0 to 3.
const SMALL_PARTS: Options =
    Options { segment_bytes: 10_000, commit_part_bytes: 500, rewrite_percent: 50 };

#[test]
fn a_very_large_deletion_continues_in_the_next_segments() {
    let mut store = TestStore::new(SMALL_PARTS);
    store.frame(100);
    let locations = delete_all(&mut store);
    let segments: Vec<u32> = locations.iter().map(|location| location.segment).collect();
    assert_eq!((segments[0], segments[39]), (0, 3), "{segments:?}");
    for pass in ["before the flush", "after the flush"] {
        for (sub, location) in (0..).zip(&locations) {
            let record = store.opened.reader.get(*location).unwrap();
            let key = crate::RevisionKey::new(Revision { main: 2, sub }, true);
            assert_eq!(record.key(), key.as_bytes(), "{pass}");
        }
        store.flush();
    }
    assert_eq!(store.frame(100).segment, 3, "the next commit does not need its own segment");
    store.flush();
    drop(store.opened);
    let store = TestStore::reopen(store.fs, SMALL_PARTS);
    assert_eq!(store.opened.store.consistent_index(), 3);
    assert_eq!(store.opened.restored.count(), 42);
}

/// `open` removes the earlier parts of a commit whose last frame is missing, so that the entry can be applied again.
#[test]
fn a_multi_segment_commit_is_rolled_back_if_its_last_part_is_missing() {
    let mut store = TestStore::new(SMALL_PARTS);
    store.frame(100);
    store.flush();
    let before = store.opened.store.buckets().clone();
    let _ = delete_all(&mut store);
    store.flush();
    drop(store.opened);
    let last = Name::new(3).path(Path::new("/store"));
    let len = store.fs.open(&last, OpenMode::Read).unwrap().len().unwrap();
    // `kept` is the remaining length of the last segment: no file, only the segment's header, the header and the
    // checkpoint, or all but one byte.
    for kept in [None, Some(HEAD_BYTES as u64), Some(FIRST_FRAME as u64), Some(len - 1)] {
        let fs = store.fs.duplicate();
        match kept {
            None => fs.remove(&last).unwrap(),
            Some(kept) => fs.open(&last, OpenMode::Write).unwrap().set_len(kept).unwrap(),
        }
        let mut store = TestStore::reopen(Arc::new(fs), SMALL_PARTS);
        assert_eq!(store.opened.store.consistent_index(), 1, "{kept:?}");
        assert_eq!(*store.opened.store.buckets(), before, "{kept:?}");
        assert_eq!(store.opened.restored.count(), 1, "{kept:?}");
        // There is a `.broken` copy only if the last segment has an incomplete frame.
        let names = store.fs.read_dir(Path::new("/store")).unwrap();
        let copies = names.iter().filter(|name| name.contains(".broken")).count();
        assert_eq!(copies, usize::from(kept == Some(len - 1)), "{kept:?}: {names:?}");
        let _ = delete_all(&mut store);
        store.flush();
        drop(store.opened);
        let store = TestStore::reopen(store.fs, SMALL_PARTS);
        assert_eq!(store.opened.restored.count(), 41, "{kept:?}");
    }
}

/// The second commit is written in several parts, and fills its segment up to the end of a sector. So the syncs are those
/// of that commit, of the footer, of the next head, and of the third commit.
#[test]
fn commits_after_a_failed_sync_and_a_restart_survive_a_power_failure() {
    let options = Options { segment_bytes: 600_000, ..Options::default() };
    for nth in 1..=4 {
        let mut store = TestStore::new(options);
        store.frame(100);
        store.flush();
        store.fs.fail_nth_sync(nth);
        let has_failed = [600_400, 2000].into_iter().any(|bytes| {
            store.frame(bytes);
            let flusher = &mut store.opened.flusher;
            flusher.step(std::time::Duration::ZERO, u64::MAX).and_then(|()| flusher.sync()).is_err()
        });
        assert!(has_failed, "sync {nth}");
        drop(store.opened);
        let mut store = TestStore::reopen(store.fs, options);
        store.frame(100);
        store.flush();
        for seed in 0..10 {
            let crashed = TestStore::reopen(Arc::new(store.fs.crash(seed)), options).opened;
            assert_eq!(crashed.store.consistent_index(), store.opened.store.consistent_index());
            for segment in crashed.reader.written_segments() {
                let file = store.fs.crash(seed).open(&segment.path, OpenMode::Read).unwrap();
                let damage =
                    segment.find_damage(&*file, &mut |_| std::ops::ControlFlow::Continue(()));
                assert_eq!(damage.unwrap(), None, "sync {nth}, seed {seed}");
            }
        }
    }
}

#[test]
fn only_the_frames_after_the_durable_mark_are_written_again() {
    let mut store = TestStore::new(Options::default());
    for bytes in [100, 200] {
        store.frame(bytes);
        store.flush();
    }
    drop(store.opened);
    store.fs.record();
    let store = TestStore::reopen(store.fs, Options::default());
    assert_eq!(store.accesses(Operation::Write), [(FIRST_FRAME as u64 + 100, 200)]);
}

#[test]
fn frames_that_change_before_they_are_written_again_are_a_disk_error() {
    let mut store = TestStore::new(Options::default());
    store.frame(1000);
    store.flush();
    let segment =
        StoreFile::open(&*store.fs, "/store".as_ref(), Name::new(0), OpenMode::Write).unwrap();
    store.fs.damage(&segment.path, 512, &[0; 512]);
    let error = write_again(&segment, HEAD_BYTES as u64..FIRST_FRAME as u64 + 1000).unwrap_err();
    assert!(error.to_string().contains("a second read has another result"), "{error}");
    assert!(!Error::from(error).is_damage());
}
