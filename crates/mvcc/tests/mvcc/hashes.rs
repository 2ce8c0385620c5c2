//! Hashes of keys that were deleted or replaced after a compaction.
#![allow(clippy::unwrap_used, reason = "a test may end with a panic")]

use crate::common::Member;
use crate::common::model::Model;
use backend::Revision;
use quorate_mvcc::{KeyHash, Progress};
use vfs::MemFs;

/// Puts the keys `a`, `b` and `c` in separate transactions.
fn put_all(member: &mut Member, model: &mut Model, value: &str) {
    for key in ["a", "b", "c"] {
        let revision = Revision { main: model.revision + 1, sub: 0 };
        member.put(key, value);
        model.put(revision, key.as_bytes(), value.as_bytes(), 0);
    }
}

/// If any key is left, the hash excludes the values of the compact revision that were replaced later. Otherwise, it
/// includes them.
#[test]
fn a_hash_depends_on_whether_any_key_is_left() {
    for deleted in [&["a"][..], &["b"], &["c"], &["a", "b"], &["b", "c"], &["a", "b", "c"]] {
        for is_finished in [false, true] {
            let (mut member, mut model) = (Member::open(&MemFs::new()), Model::default());
            put_all(&mut member, &mut model, "old");
            member.compact(4).unwrap();
            if is_finished {
                member.finish_compaction();
            }
            put_all(&mut member, &mut model, "new");
            for key in deleted {
                let revision = Revision { main: model.revision + 1, sub: 0 };
                member.delete(key);
                model.delete(revision, key.as_bytes());
            }
            for revision in 5..=model.revision {
                let found = member.views.latest().hash_by_revision(revision).unwrap().hash;
                let expected = model.hash(4, revision, false);
                assert_eq!(found, expected, "{deleted:?}, {is_finished}, {revision}");
            }
            if is_finished {
                let revision = model.revision;
                let hash = model.hash(4, revision, true);
                let hash = Some(KeyHash { hash, compact_revision: 4, hash_revision: revision });
                member.compact(revision).unwrap();
                let finished = Some(Progress::Finished { revision, hash });
                assert_eq!(member.finish_compaction(), finished, "{deleted:?}");
            }
        }
    }
}

#[test]
fn a_compaction_reads_its_records_once_and_no_later_ones() {
    let disk = MemFs::new();
    let mut member = Member::open_with(&disk, backend::Options::default());
    for key in 0..400 {
        member.put(&key.to_string(), &"v".repeat(10_000));
    }
    member.shrink();
    member.compact(201).unwrap();
    disk.record();
    member.finish_compaction();
    let reads =
        disk.recorded().into_iter().filter(|access| access.operation == vfs::Operation::Read);
    let read: usize = reads.map(|access| access.bytes).sum();
    assert!((2_000_000..2_500_000).contains(&read), "{read} bytes");
}

#[test]
fn a_requested_hash_reads_few_replaced_records() {
    let disk = MemFs::new();
    let options = backend::Options { segment_bytes: 200_000, ..backend::Options::default() };
    let (mut member, mut model) = (Member::open_with(&disk, options), Model::default());
    let mut put = |member: &mut Member, key: usize, value: &str| {
        let (key, revision) = (key.to_string(), Revision { main: model.revision + 1, sub: 0 });
        member.put(&key, value);
        model.put(revision, key.as_bytes(), value.as_bytes(), 0);
    };
    (0..200).for_each(|key| put(&mut member, key, &"v".repeat(15_000)));
    member.compact(201).unwrap();
    member.finish_compaction();
    (0..200).filter(|key| key % 10 != 9).for_each(|key| put(&mut member, key, "new"));
    member.shrink();
    disk.record();
    let found = member.views.latest().hash_by_revision(0).unwrap().hash;
    assert_eq!(found, model.hash(201, model.revision, false));
    let read: usize = disk.recorded().iter().map(|access| access.bytes).sum();
    assert!(read < 1_000_000, "{read} of 3,000,000 bytes");
}
