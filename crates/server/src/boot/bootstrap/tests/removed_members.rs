//! Tests the start of a member that has lost its log, after one of the two members of its cluster was removed.
//!
//! The data then lists only the remaining ("last") member, and does not record whether it belongs to that member or to
//! the removed one. So the name or the peer URLs in the flags must match the listed member.

use super::*;
use crate::config::BootstrapConfig;
use crate::requests::members::{addition, removal};
use prost::Message as _;
use raftpb::{Entry, EntryType};

/// The removed member must not take the identity of the last member "b". This test does not start "b", but in a real
/// cluster it still runs, and two members with the same identity and different data would serve clients.
#[test]
fn a_removed_member_without_its_log_does_not_continue_as_the_last_member() {
    let directory = Directory::filled(Config::default());
    let database = database_after_removal(&directory, "b");
    ["wal", "store"].into_iter().for_each(|part| directory.remove(part));
    // The same data in two formats: etcd's database in `etcd_directory`, and Quorate's store in `directory`.
    let etcd_directory = directory.copy();
    etcd_directory.write(DATABASE, &database);
    let fs = Arc::new(directory.fs.clone());
    let store = backend::open(fs, &Path::new(MEMBER).join("store"), backend::Options::default());
    let reader = bolt::Reader::open(&database[..]).expect("the database is valid");
    // With `(0, 0)`, the store keeps the index and the term of the database.
    apply::import(&reader, &mut store.expect("the store is new"), (0, 0))
        .expect("the import succeeds");
    for directory in [directory, etcd_directory] {
        for force_new_cluster in [false, true] {
            let config = Config {
                bootstrap: BootstrapConfig {
                    force_new_cluster,
                    ..directory.config.clone().bootstrap
                },
                ..directory.config.clone()
            };
            let error =
                error_text(&directory.open(&config, None).expect_err("the last member still runs"));
            for text in ["--wal-dir", "--name", "\"b\""] {
                assert!(error.contains(text), "{error}");
            }
        }
    }
}

/// After its log was lost, the last member can start with a new name or with new peer URLs, but not with both. If its
/// name is not recorded and its URLs differ, it needs `--force-new-cluster`.
#[test]
fn the_last_member_continues_without_its_log_with_its_name_or_its_peer_urls() {
    let directory = Directory::filled(Config::default());
    let databases = ["b", ""].map(|name| database_after_removal(&directory.copy(), name));
    ["wal", "store"].into_iter().for_each(|part| directory.remove(part));
    // `name` and `url` are those in the flags. The databases list the URL `http://localhost:1`, and the first one also
    // lists the name "b".
    for (database, name, url, force_new_cluster) in [
        (&databases[0], "b", "http://localhost:2", false),
        (&databases[0], "c", "http://localhost:1", false),
        // The database of etcd 3.5.1 does not contain the name.
        (&databases[1], "b", "http://localhost:1", false),
        (&databases[1], "b", "http://localhost:2", true),
    ] {
        directory.write(DATABASE, database);
        let initial_cluster = member::InitialCluster::parse(&format!("{name}={url}"));
        let config = Config {
            name: name.to_owned(),
            advertise_peer_urls: vec![url.to_owned()],
            bootstrap: BootstrapConfig {
                initial_cluster: initial_cluster.expect("the URL is valid"),
                force_new_cluster,
                ..directory.config.clone().bootstrap
            },
            ..directory.config.clone()
        };
        if force_new_cluster {
            let config = Config {
                bootstrap: BootstrapConfig { force_new_cluster: false, ..config.clone().bootstrap },
                ..config.clone()
            };
            let error = directory
                .copy()
                .open(&config, None)
                .expect_err("the data may belong to another member");
            assert!(error_text(&error).contains("or with --force-new-cluster"), "{error}");
        }
        let member =
            directory.copy().start_with(&config, None).expect("the flags identify the last member");
        assert!(member.raft().leads && has(&member, "key-1"), "{name} {url}");
    }
}

/// Returns the database of a cluster of two after the member in `directory` was removed. Both members have this data.
/// It lists only the last member, which is called `name` and has the peer URL `http://localhost:1`.
fn database_after_removal(directory: &Directory, name: &str) -> Vec<u8> {
    let (fs, config) = (Arc::new(directory.fs.clone()), directory.config.clone());
    let mut single = SingleMember::start_on(fs, config);
    let other = member::Member::new(name, vec!["http://localhost:1".to_owned()], "", None);
    let changes = [addition(&other), removal(single.member.id())];
    let term = single.member.with_machine(|machine| machine.term());
    let entries = (single.member.applied() + 1..).zip(changes).map(|(index, change)| Entry {
        r#type: Some(EntryType::EntryConfChange.into()),
        term: Some(term),
        index: Some(index),
        data: Some(change.encode_to_vec().into()),
    });
    single.apply(entries.collect()).expect("the changes are valid");
    let (mut image, mut database) =
        (single.member.with_machine(|machine| machine.image()), Vec::new());
    bolt::write_image(&mut image, bolt::PageBytes::default(), &mut database).unwrap();
    database
}
