//! `tests/interop` compares the saved keys with those of a real etcd.

use super::*;
use member::Member;
use raftpb::{ConfChange, EntryType, Message, MessageType};
use std::time::Duration;

const OWN_ID: u64 = 7;

/// Returns a log of 100 entries, in which the last one adds this member.
fn log(is_learner: bool, requests: &[(u64, &str)]) -> Vec<Entry> {
    let mut entries = Vec::from_iter((1..=100).map(|index| {
        let mut data = Vec::new();
        for (_, method) in requests.iter().filter(|(at, _)| *at == index) {
            prost::encoding::string::encode(2, &(*method).to_owned(), &mut data);
            prost::encoding::string::encode(3, &"/1/folder/key".to_owned(), &mut data);
        }
        Entry { index: Some(index), data: Some(data.into()), ..Entry::default() }
    }));
    let context = Some(Member { id: OWN_ID, is_learner, ..Member::default() }.to_json().into());
    let change = ConfChange { node_id: Some(OWN_ID), context, ..ConfChange::default() };
    entries[99].data = Some(change.encode_to_vec().into());
    entries[99].set_type(EntryType::EntryConfChange);
    entries
}

/// Sends the log in three parts, at the given seconds, and returns which of them reach raft.
fn admitted(log: &[Entry], parts: [(std::ops::Range<usize>, u64); 3]) -> [bool; 3] {
    let gate = JoinGate::default();
    gate.close(OWN_ID, MigrationConfig::default(), &V2Keys::default(), &[]);
    parts.map(|(part, seconds)| {
        let message = Message {
            r#type: Some(MessageType::MsgApp.into()),
            index: Some(part.start as u64),
            entries: log[part].to_vec(),
            commit: Some(100),
            ..Message::default()
        };
        gate.admits(&message, || Duration::from_secs(seconds))
    })
}

#[test]
fn a_learner_refuses_by_the_final_state_and_only_while_it_cannot_be_promoted() {
    let join = |log: Vec<Entry>| admitted(&log, [(0..50, 0), (50..95, 0), (95..100, 0)]);
    assert_eq!(join(log(true, &[])), [true; 3]);
    assert_eq!(join(log(true, &[(5, "PUT")])), [true, false, false]);
    assert_eq!(join(log(true, &[(5, "PUT"), (98, "DELETE")])), [true, false, true]);
    assert_eq!(join(log(true, &[(98, "PUT")])), [true; 3], "the leader may promote it already");
    assert_eq!(join(log(false, &[(5, "PUT")])), [true, false, true], "a voter never refuses");
}

#[test]
fn a_leader_that_waits_for_an_acknowledgement_gets_it() {
    let repeated_probe = [(0..95, 0), (0..95, 1), (0..95, 60)];
    assert_eq!(admitted(&log(true, &[(5, "PUT")]), repeated_probe), [false, false, true]);
}

#[test]
fn saved_keys_survive_a_restart_and_a_snapshot_without_them() {
    let home = tempfile::tempdir().unwrap();
    let config = crate::config::Config { data_dir: home.path().to_owned(), ..<_>::default() };
    let dirs = Dirs::new(&config, &<_>::default());
    dirs.fs.create_dir_all(&dirs.member).unwrap();
    let keys = V2Keys::load(&dirs);
    log(true, &[(5, "PUT")]).iter().for_each(|entry| keys.apply(entry));
    keys.flush(&dirs).unwrap();

    let keys = V2Keys::load(&dirs);
    keys.merge(&Snapshot {
        data: Some(member::v2_store_json(&<_>::default()).into()),
        metadata: Some(raftpb::SnapshotMetadata { index: Some(200), ..<_>::default() }),
    });
    keys.flush(&dirs).unwrap();
    assert_eq!(keys.count(), 1);
    assert!(std::fs::read_to_string(dirs.v2_keys()).unwrap().contains("\"/folder/key\""));
}

#[test]
fn the_next_flush_repeats_a_failed_save() {
    let home = tempfile::tempdir().unwrap();
    let config = crate::config::Config { data_dir: home.path().to_owned(), ..<_>::default() };
    let dirs = Dirs::new(&config, &<_>::default());
    let keys = V2Keys::load(&dirs);
    log(true, &[(5, "PUT")]).iter().for_each(|entry| keys.apply(entry));
    // The folder for the files is missing.
    keys.flush(&dirs).unwrap_err();

    dirs.fs.create_dir_all(&dirs.member).unwrap();
    keys.flush(&dirs).unwrap();
    assert_eq!(V2Keys::load(&dirs).count(), 1);
}
