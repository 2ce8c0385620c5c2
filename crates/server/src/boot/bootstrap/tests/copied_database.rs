//! Tests the start of a member that has both a store and a file `snap/db`.

use super::*;
use api::etcdserverpb::CompactionRequest;

#[test]
fn a_database_of_another_history_keeps_its_name() {
    // The database ends before the store, at about the same entry, or after it.
    for keys in (KEYS - 4..=KEYS).chain([0, 1]) {
        let other = Directory::new(Config::default());
        let mut member = other.start().unwrap();
        (0..keys).for_each(|number| put(&mut member, &format!("other-{number}")));
        stop(member);
        let database = other.into_etcd().fs.read(Path::new(DATABASE)).unwrap();
        let directory = Directory::filled(Config::default());
        directory.write(DATABASE, &database);
        assert_eq!(directory.start_twice("with a copied database"), Ok(true));
        assert_eq!(directory.names("snap"), ["db"], "{keys} keys");
    }
}

#[test]
fn a_database_that_an_earlier_release_imported_is_renamed_after_writes_and_a_compaction() {
    let directory = Directory::of_etcd(Config::default());
    let database = directory.fs.read(Path::new(DATABASE)).unwrap();
    let mut member = directory.start().unwrap();
    (1..KEYS).for_each(|number| put(&mut member, &format!("key-{number}")));
    let revision = member.with_machine(|machine| machine.mvcc().revision());
    let compaction = Some(CompactionRequest { revision, physical: false });
    member.submit(InternalRaftRequest { compaction, ..Default::default() }, Box::new(drop));
    member.settle().unwrap();
    assert_eq!(member.with_machine(|machine| machine.mvcc().compact_revision()), revision);
    stop(member);
    directory.fs.remove(Path::new("/data/member/snap/db.imported")).unwrap();
    directory.write(DATABASE, &database);
    assert_eq!(directory.start_twice("after an upgrade"), Ok(true));
    assert_eq!(directory.names("snap"), ["db.imported"]);
}

#[test]
fn an_import_that_fills_the_disk_leaves_none_of_its_data() {
    let original = Directory::of_etcd(Config::default());
    let mut failed_imports = 0;
    for operation in 0.. {
        let directory = original.copy();
        directory.fs.fail_nth_with(operation, std::io::ErrorKind::StorageFull);
        let result = directory.open(&directory.config, None);
        if directory.fs.exists(Path::new("/data/member/snap/db.imported")).unwrap()
            && failed_imports > 0
        {
            break;
        }
        if let Err(Fatal::Image { source: apply::ImageError::Store(_), .. }) = result {
            failed_imports += 1;
            assert_eq!(directory.names(""), original.names(""), "operation {operation}");
            assert_eq!(directory.names("snap"), ["db"]);
        }
        assert!(operation < 1000, "no import has failed");
    }
}
