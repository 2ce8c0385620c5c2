//! Tests the import of etcd's database files, and the images from which such files are written. An import writes the
//! keys to the store in *parts* of a limited size.

use super::*;
use crate::testing::{SETTINGS, machine, open};
use api::etcdserverpb::{
    AuthUserAddRequest, CompactionRequest, DeleteRangeRequest, InternalRaftRequest,
    LeaseCheckpoint, LeaseCheckpointRequest, LeaseGrantRequest, PutRequest,
};
use api::membershippb::ClusterVersionSetRequest;
use std::sync::Arc;
use testkit::Logs;
use tracing::Level;
use vfs::MemFs;

/// Returns the database of a member whose keys have values of these lengths, and its hash.
fn database(lengths: &[usize]) -> (Vec<u8>, u32) {
    let mut machine = machine();
    for (nth, length) in lengths.iter().enumerate() {
        let (key, value) = (format!("{nth}").into(), vec![b'v'; *length].into());
        let put = Some(PutRequest { key, value, ..PutRequest::default() });
        machine.apply_request(&InternalRaftRequest { put, ..InternalRaftRequest::default() });
    }
    let mut file = Vec::new();
    let mut image = machine.image();
    bolt::write_image(&mut image, PageBytes::default(), &mut file).expect("memory is writable");
    (file, image.hash().expect("the store is readable"))
}

/// Returns the number of bytes that an import counts for a put with a key of one byte and a value of `value_bytes`.
fn record_bytes(value_bytes: usize) -> usize {
    let (file, _) = database(&[value_bytes]);
    let database = Reader::open(&file[..]).expect("the file is a valid database");
    let mut cursor = database
        .bucket(KEY_BUCKET)
        .expect("the bucket list is valid")
        .expect("the key bucket exists")
        .cursor()
        .expect("the bucket is valid");
    let (key, value) =
        cursor.next_item().expect("the page is valid").expect("the bucket has one key");
    key.len() + value.len()
}

#[test]
fn an_import_writes_a_part_when_it_reaches_the_size_limit() {
    let (small, large) = (record_bytes(5), record_bytes(30));
    let (file, _) = database(&[5, 30, 5, 30, 5]);
    let database = Reader::open(&file[..]).expect("the file is a valid database");
    // The size of a part in bytes, and the number of complete parts. `copy_database` calls `write` only for complete
    // parts. In a real import, its caller writes the remainder.
    for (part, expected) in [(1, 5), (small + large, 2), (small + large + 1, 1), (999, 0)] {
        let mut into = open(&Arc::new(MemFs::new()));
        let mut parts = 0;
        let mut write = || {
            parts += 1;
            Ok(())
        };
        // `(0, 0)` is the minimum index and term, so the store gets the values that the database contains.
        copy_database(&database, &mut into.store, (0, 0), (part, &mut write))
            .expect("the import succeeds");
        assert_eq!(parts, expected, "parts of {part} bytes");
    }
}

#[test]
fn a_database_in_parts_is_imported_completely_and_durably() {
    let (file, hash) = database(&[5, 0, 3000, 1, 700, 20, 20, 20, 4000, 1]);
    let database = Reader::open(&file[..]).expect("the file is a valid database");
    for part in [1, 25, 800, 8000] {
        let _limit = IMPORT_PART_BYTES.set(part);
        let disk = Arc::new(MemFs::new());
        import_at_start(&database, &mut open(&disk)).expect("the import succeeds");
        // 7 is an arbitrary seed for the simulated power failure.
        let disk = Arc::new(disk.crash(7));
        let restored = crate::StateMachine::restore(open(&disk), SETTINGS)
            .expect("the imported store is valid");
        assert_eq!(
            restored.machine.image().hash().expect("the store is readable"),
            hash,
            "parts of {part}"
        );
    }
}

#[test]
fn an_import_fails_if_the_disk_fails() {
    let (file, _) = database(&[5, 0, 3000, 1, 700]);
    let database = Reader::open(&file[..]).expect("the file is a valid database");
    for seed in 0..40 {
        // `limits::draw` gives all limits random values. With some of them, the store writes each part immediately, so
        // the disk failure below occurs during the copy. The import notices it when it sends the next part to the
        // writer.
        let _limits = (limits::draw(seed), IMPORT_PART_BYTES.set(25));
        let successful_operations = seed % 4;
        let disk = Arc::new(MemFs::new());
        let mut into = open(&disk);
        // All disk operations after the first 0 to 3 fail, while the import still reads further parts.
        disk.fail_power_after(successful_operations);
        import_at_start(&database, &mut into).expect_err("the import fails after a disk error");
    }
}

/// A `Source` from which `write_image` writes a database with one item. The fields are the name of the bucket, the key,
/// and the value.
struct OneItem(&'static [u8], &'static [u8], &'static [u8]);

impl Source for OneItem {
    fn buckets(&mut self) -> bolt::Result<Vec<Vec<u8>>> {
        Ok(vec![self.0.into()])
    }

    fn visit(&mut self, _: &[u8], emit: &mut ItemCallback<'_>) -> bolt::Result<()> {
        emit(self.1, self.2)
    }
}

/// The key of revision 2 in the bucket `key`: the main revision in 8 bytes, `_`, and the sub-revision in 8 bytes.
const REVISION_2_KEY: &[u8] = b"\0\0\0\0\0\0\0\x02_\0\0\0\0\0\0\0\0";

#[test]
fn the_index_of_a_database_is_the_stored_one_or_zero() {
    // `None` means an error: the stored index does not have eight bytes.
    for (mut source, expected) in [
        (OneItem(KEY_BUCKET, REVISION_2_KEY, b"value"), Some(0)),
        (OneItem(b"meta", b"confState", b"value"), Some(0)),
        (OneItem(b"meta", CONSISTENT_INDEX, &[0, 0, 0, 0, 0, 0, 1, 2]), Some(258)),
        (OneItem(b"meta", CONSISTENT_INDEX, b"value"), None),
    ] {
        let mut file = Vec::new();
        bolt::write_image(&mut source, PageBytes::default(), &mut file)
            .expect("memory is writable");
        let index = database_index(&Reader::open(&file[..]).expect("the file is a valid database"));
        assert_eq!(index.ok(), expected);
    }
}

/// If a record is not a valid `mvccpb.KeyValue`, a database with this record cannot be imported. If a store contains
/// such a record, its image cannot be read.
#[test]
fn an_undecodable_record_fails_both_import_and_export() {
    let mut file = Vec::new();
    let mut source = OneItem(KEY_BUCKET, REVISION_2_KEY, b"value");
    bolt::write_image(&mut source, PageBytes::default(), &mut file).expect("memory is writable");
    let database = Reader::open(&file[..]).expect("the file is a valid database");
    let error = import(&database, &mut open(&Arc::new(MemFs::new())), (1, 1));
    let expected = "bucket key: revision 2/0 has an invalid or duplicate record";
    assert_eq!(error.expect_err("the record is not a KeyValue").to_string(), expected);
    let mut machine = machine();
    machine.store.put_value(Revision { main: 2, sub: 0 }, b"value");
    machine.commit(1, 1);
    let error = machine.image().hash().expect_err("the record is not a KeyValue");
    assert!(format!("{error:?}").contains("revision 2/0 has an invalid record"), "{error:?}");
    // Reading a bucket that does not exist fails too.
    let error = machine.image().visit(b"none", &mut |_, _| Ok(()));
    assert!(matches!(error, Err(bolt::Error::Source(_))), "{error:?}");
}

#[test]
fn the_progress_of_an_import_is_logged() {
    let (file, _) = database(&[5, 5, 5, 5]);
    let database = Reader::open(&file[..]).expect("the file is a valid database");
    let record = record_bytes(5) as u64;
    // The size of a part, the bytes between two log lines, and the number of copied records in each expected line. Only
    // complete parts count as copied.
    for (part, report, copied) in [
        (1, 2 * record, vec![2, 4]),
        (1, 2 * record + 1, vec![3]),
        (1, 5 * record, vec![]),
        (2 * record, 1, vec![2, 4]),
        (2 * record + 1, 1, vec![3]),
    ] {
        let part = usize::try_from(part).expect("the part size fits in usize");
        let _limits = (IMPORT_PART_BYTES.set(part), IMPORT_REPORT_BYTES.set(report));
        let logs = Logs::record("quorate_apply");
        import_at_start(&database, &mut open(&Arc::new(MemFs::new())))
            .expect("the import succeeds");
        let line = |records: &u64| {
            let (copied, all) = (records * record, database.used_bytes());
            format!("importing a database copied_bytes={copied} database_bytes={all}")
        };
        let expected: Vec<_> = copied.iter().map(line).collect();
        assert_eq!(logs.take(Level::INFO), expected, "parts of {part}, lines after {report}");
    }
}

#[test]
fn users_and_the_auth_revision_survive_export_and_import() {
    let mut machine = machine();
    for name in ["ann", "ben"] {
        let options = Some(api::authpb::UserAddOptions { no_password: true });
        let add = AuthUserAddRequest { name: name.to_owned(), options, ..<_>::default() };
        let auth_user_add = Some(add);
        machine.apply_request(&InternalRaftRequest { auth_user_add, ..<_>::default() });
    }
    let mut file = Vec::new();
    bolt::write_image(&mut machine.image(), PageBytes::default(), &mut file)
        .expect("memory is writable");
    let disk = Arc::new(MemFs::new());
    import_at_start(
        &Reader::open(&file[..]).expect("the file is a valid database"),
        &mut open(&disk),
    )
    .expect("the import succeeds");
    let restored =
        crate::StateMachine::restore(open(&disk), SETTINGS).expect("the imported store is valid");
    let auth = restored.machine.auth();
    // The auth revision starts at 1, and each new user increases it.
    assert_eq!((auth.revision(), auth.users().collect::<Vec<_>>()), (3, vec!["ann", "ben"]));
}

#[test]
fn the_storage_version_of_an_image_follows_the_cluster_version() {
    let mut machine = machine();
    // An imported database can contain an older version.
    machine.store.set(Bucket::Meta, STORAGE_VERSION, b"3.5.0");
    machine.commit(1, 1);
    let mut found = Vec::new();
    for ver in ["3.5.0", "3.6.0", "3.7.0"] {
        let cluster_version_set = Some(ClusterVersionSetRequest { ver: ver.to_owned() });
        machine.apply_request(&InternalRaftRequest { cluster_version_set, ..<_>::default() });
        let mut stored = None;
        let mut visit = |key: &[u8], value: &[u8]| {
            if key == STORAGE_VERSION {
                stored = Some(String::from_utf8_lossy(value).into_owned());
            }
            assert_ne!(key, PERMISSIONS_CHECKED, "an image must omit this member's local marker");
            Ok(())
        };
        machine.image().visit(b"meta", &mut visit).expect("the store is readable");
        found.push(stored);
    }
    // etcd 3.5 has no storage version, so the image of such a cluster omits the key.
    assert_eq!(found, [None, Some("3.6.0".to_owned()), Some("3.7.0".to_owned())]);
}

/// Writes a database in which a lease has the checkpoint `remaining_ttl`, and imports it with `term` as the term of its
/// last entry and an arbitrary index. Returns the lease's checkpoint after the import, or 0 if the import has removed
/// it. A checkpoint records how much of the lease's time remains.
fn imported_checkpoint(remaining_ttl: i64, term: u64) -> i64 {
    let mut machine = machine();
    let lease_grant = Some(LeaseGrantRequest { id: 7, ttl: 400 });
    machine.apply_request(&InternalRaftRequest { lease_grant, ..InternalRaftRequest::default() });
    let checkpoints = vec![LeaseCheckpoint { id: 7, remaining_ttl }];
    let lease_checkpoint = Some(LeaseCheckpointRequest { checkpoints });
    machine
        .apply_request(&InternalRaftRequest { lease_checkpoint, ..InternalRaftRequest::default() });
    let mut file = Vec::new();
    bolt::write_image(&mut machine.image(), PageBytes::default(), &mut file)
        .expect("memory is writable");
    let database = Reader::open(&file[..]).expect("the file is a valid database");
    let disk = Arc::new(MemFs::new());
    import(&database, &mut open(&disk), (9, term)).expect("the import succeeds");
    let restored =
        crate::StateMachine::restore(open(&disk), SETTINGS).expect("the imported store is valid");
    restored.machine.lessor().get(7).expect("lease 7 was imported").remaining_ttl
}

/// An import removes the lease checkpoints that another cluster has written. If they remained, a leader of the restored
/// cluster could mistake one for a checkpoint of its predecessor, and the lease would expire although its client has
/// renewed it.
///
/// If the `term` of the import is 1, as after a restore, all checkpoints are removed. Otherwise, only checkpoints whose
/// own term is higher than `term` are removed.
#[test]
fn an_import_removes_the_lease_checkpoints_of_another_cluster() {
    // Quorate's checkpoints are negated numbers: the low 40 bits are the remaining milliseconds, and the higher bits
    // are the term. This one records that one millisecond remained in term 3. etcd's checkpoints are positive numbers
    // of seconds, without a term.
    let by_term_3 = -((3 << 40) | 1);
    assert_eq!(
        [1, 2, 3, 4].map(|term| imported_checkpoint(by_term_3, term)),
        [0, 0, by_term_3, by_term_3]
    );
    assert_eq!([1, 2].map(|term| imported_checkpoint(30, term)), [0, 30], "etcd's checkpoints");
}

#[test]
fn a_database_is_measured_without_reading_most_values() {
    let disk = Arc::new(MemFs::new());
    let options = backend::Options { segment_bytes: 100_000, ..backend::Options::default() };
    let opened = backend::open(Arc::clone(&disk) as _, "/store".as_ref(), options).unwrap();
    let restored = crate::StateMachine::restore(opened, SETTINGS).unwrap();
    let (mut machine, mut flusher) = (restored.machine, restored.flusher);
    let mut rng = testkit::Rng::new(1);
    for step in 0..500 {
        let (key, mut request) =
            (format!("{}", rng.below(80)).into(), InternalRaftRequest::default());
        match step {
            300 => request.compaction = Some(CompactionRequest { revision: 200, physical: false }),
            _ if rng.one_in(5) => {
                request.delete_range = Some(DeleteRangeRequest { key, ..<_>::default() })
            }
            _ => {
                request.put = Some(PutRequest {
                    key,
                    value: vec![1; rng.below(9000)].into(),
                    ..<_>::default()
                })
            }
        }
        machine.apply_request(&request);
        let (mvcc, store) = machine.mvcc_and_store();
        mvcc.compaction_step(store, mvcc::Budget::default()).unwrap();
        // The last records stay in memory.
        if step < 490 {
            write_and_sync(&mut flusher).unwrap();
        }
    }
    let (mut image, mut file, mut expected) = (machine.image(), Vec::new(), Vec::new());
    disk.record();
    let layout = image.measure().unwrap();
    let read: usize = disk.recorded().iter().map(|access| access.bytes).sum();
    bolt::write_measured(&mut image, &layout, &mut file).unwrap();
    bolt::write_image(&mut image, PageBytes::default(), &mut expected).unwrap();
    assert!(file == expected && read < file.len() / 5, "{read} bytes read for {}", file.len());
}
