//! Damages the store of a single member. A second member with the same writes acts as its peer.

use super::*;
use crate::config::{Config, RepairMode};
use crate::damage::finding::Finding;
use crate::error::Fatal;
use crate::repair::rewind::make_openable;
use crate::simulated::Stage;
use crate::simulated::testing::{SingleMember, put};
use crate::watches::{WatchItem, WatchOptions, WatchOutbox};
use api::etcdserverpb::request_op::Request;
use api::etcdserverpb::{
    DeleteRangeRequest, InternalRaftRequest, PutRequest, RequestOp, TxnRequest,
};
use mvcc::Read as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use vfs::{Fs, MemFs, OpenMode, SECTOR_BYTES};

struct Subject {
    single: SingleMember,
    disk: MemFs,
}

fn value(name: &str) -> String {
    format!("<{name}>{}", "v".repeat(150))
}

impl Subject {
    fn start_on(disk: MemFs, repair: RepairMode) -> Self {
        let config = Config { data_dir: "/data".into(), repair, ..Config::default() };
        Self { single: SingleMember::start_on(Arc::new(disk.clone()), config), disk }
    }

    /// Returns a member with three segments. The second one has a compacted deletion of a put in the first one.
    fn new() -> Self {
        let mut subject = Self::start_on(MemFs::new(), RepairMode::All);
        for number in 0..30 {
            subject.single.put(&format!("k{number}"), &value(&number.to_string()));
            if number == 25 || number == 28 {
                let key = format!("k{}", number - 25).into();
                let delete_range = Some(DeleteRangeRequest { key, ..Default::default() });
                subject
                    .single
                    .propose(InternalRaftRequest { delete_range, ..Default::default() })
                    .unwrap();
            }
            if number == 15 || number == 25 {
                subject
                    .single
                    .member
                    .apply()
                    .handle_request(ApplyRequest::EndSegment { before: u64::MAX });
            }
            if number == 26 {
                subject.single.compact();
            }
        }
        subject.run_store();
        subject
    }

    fn restarted(&self) -> Self {
        Self::start_on(self.disk.duplicate(), RepairMode::All)
    }

    fn reader(&self) -> Reader {
        self.single.member.view().reader().clone()
    }

    fn parts(&self) -> Vec<Part> {
        self.single.member.shared().repairs.status().damage.into_keys().collect()
    }

    fn write(&self, path: &Path, offset: usize, bytes: &[u8]) {
        self.disk.open(path, OpenMode::Write).unwrap().write_at(bytes, offset as u64).unwrap();
    }

    fn find(&self, name: &str) -> (PathBuf, usize) {
        let value = value(name).into_bytes();
        let find = |path: PathBuf| {
            let at = self
                .disk
                .read(&path)
                .unwrap()
                .windows(value.len())
                .position(|bytes| bytes == value)?;
            Some((path, at))
        };
        self.reader().paths().into_iter().find_map(find).unwrap()
    }

    fn flip(&self, name: &str) {
        let (path, at) = self.find(name);
        self.write(&path, at + 20, b"w");
    }

    /// Destroys a record with its CRC, so that only a peer can supply it.
    fn destroy(&self, name: &str) {
        let (path, at) = self.find(name);
        self.write(&path, at - 50, &[0; 100]);
    }

    fn run_store(&mut self) {
        for _ in 0..12 {
            self.single.settle();
            self.single.advance_clock(Duration::from_millis(100));
            self.single.run(Stage::Store);
        }
    }

    fn round(&self, peer: Option<&Self>, gives_up: bool) {
        let member = &self.single.member;
        let Some(mut round) = member.begin_record_repair() else { return };
        if let Some((peer, request)) = peer.zip(member.records_request(&round)) {
            let response = peer.single.member.supply_records(&request);
            assert!(member.accept_records(&mut round, &request, &response));
        }
        member.end_record_repair(round, gives_up);
    }

    fn repair(&mut self, peer: Option<&Self>) {
        for _ in 0..3 {
            self.round(peer, false);
            self.run_store();
        }
    }

    fn get(&self, key: &str) -> mvcc::Result<Option<bytes::Bytes>> {
        self.single.member.view().get(key.as_bytes())
    }

    fn hash(&self) -> Option<u32> {
        self.single.member.with_machine(apply::StateMachine::image).hash().ok()
    }

    /// Asserts that no file is damaged, and that a restart finds the state of `peer`.
    fn assert_intact(&self, peer: &Self, case: &str) {
        let restarted = self.restarted();
        restarted.reader().pin().for_each(|_, _| backend::Result::Ok(())).expect(case);
        assert_eq!((self.parts(), restarted.parts()), (vec![], vec![]), "{case}");
        assert_eq!([self.hash(), restarted.hash()], [Some(peer.hash().unwrap()); 2], "{case}");
    }
}

fn put_with(key: &str, change: fn(&mut PutRequest)) -> InternalRaftRequest {
    let mut request = put(key, "");
    change(request.put.as_mut().unwrap());
    request
}

#[test]
fn damage_in_each_sector_is_repaired_from_a_peer() {
    let peer = Subject::new();
    assert_eq!(peer.reader().paths().len(), 3);
    for path in peer.reader().paths() {
        let bytes = peer.disk.read(&path).unwrap();
        for (number, sector) in bytes.chunks(SECTOR_BYTES).enumerate() {
            for kind in ["flipped", "zeroed", "misdirected", "unreadable", "truncated", "cached"] {
                let (mut subject, at) = (peer.restarted(), number * SECTOR_BYTES);
                match kind {
                    "flipped" => subject.write(&path, at, &[sector[0] ^ 1]),
                    "zeroed" => subject.write(&path, at, &vec![0; sector.len()]),
                    "misdirected" => subject.write(&path, at, &bytes[..sector.len()]),
                    "unreadable" => subject.disk.make_unreadable(&path, at as u64),
                    "truncated" => subject
                        .disk
                        .open(&path, OpenMode::Write)
                        .unwrap()
                        .set_len(at as u64)
                        .unwrap(),
                    _ => {}
                }
                subject.reader().report_damage(&path, at as u64);
                subject.repair(Some(&peer));
                let case = format!("{kind} at {at} of {}", path.display());
                subject.assert_intact(&peer, &case);
                assert!(!subject.disk.exists(&path).unwrap(), "{case}");
            }
        }
    }
}

#[test]
fn the_log_supplies_only_the_value_that_the_crc_confirms() {
    let mut peer = Subject::new();
    ["a", "b", "c"].into_iter().for_each(|name| peer.single.put("key", &value(name)));
    peer.run_store();
    let mut subject = peer.restarted();
    let (path, at) = subject.find("b");
    subject.write(&path, at, b"<a>");
    assert_eq!((subject.hash(), subject.parts()), (None, vec![Part::Records]));
    subject.repair(None);
    subject.assert_intact(&peer, "");
}

#[test]
fn a_lost_record_stops_nothing_once_it_is_obsolete() {
    let (mut subject, mut peer) = (Subject::new(), Subject::new());
    subject.destroy("5");
    assert!(subject.get("k5").unwrap_err().is_damage());
    subject.round(None, true);
    assert_eq!(subject.parts(), [Part::Records, Part::Store]);
    for member in [&mut subject, &mut peer] {
        member.single.put("k5", "new");
        member.single.compact();
    }
    let hashes = |of: &Subject| of.single.member.shared().views.compaction_hashes().len();
    assert_eq!((hashes(&subject), hashes(&peer)), (1, 2));
    assert_eq!(subject.hash(), peer.hash());
    subject.repair(None);
    subject.assert_intact(&peer, "");
}

#[test]
fn an_entry_waits_for_its_record_in_the_middle_of_a_batch() {
    let (mut subject, mut peer) = (Subject::new(), Subject::new());
    subject.destroy("5");
    let requests = [put("a", "1"), put_with("k5", |put| put.ignore_value = true), put("b", "2")];
    let results = requests.clone().map(|request| subject.single.submit(request));
    subject.repair(None);
    assert!(subject.single.member.is_stalled() && subject.get("b").unwrap().is_none());
    subject.repair(Some(&peer));
    for (request, result) in requests.into_iter().zip(results) {
        assert_eq!(result.try_recv().unwrap().unwrap(), peer.single.propose(request).unwrap());
    }
    subject.assert_intact(&peer, "");
}

#[test]
fn an_entry_whose_record_is_lost_stops_the_member() {
    let mut subject = Subject::new();
    subject.destroy("5");
    let _result = subject.single.submit(put_with("k5", |put| put.ignore_value = true));
    subject.single.settle();
    subject.round(None, true);
    let result = subject.single.member.run(Stage::Apply);
    assert!(matches!(result, Err(Fatal::Mvcc(error)) if error.is_damage()));
}

#[test]
fn a_request_is_applied_if_only_its_response_needs_a_lost_record() {
    let with_previous = put_with("k5", |put| put.prev_kv = true);
    let success = [put("a", "1"), with_previous.clone(), put("b", "2")]
        .map(|request| RequestOp { request: request.put.map(Request::RequestPut) });
    let txn = Some(TxnRequest { success: success.to_vec(), ..Default::default() });
    for request in [with_previous, InternalRaftRequest { txn, ..Default::default() }] {
        let (mut subject, mut peer) = (Subject::new(), Subject::new());
        subject.destroy("5");
        let result = subject.single.submit(request.clone());
        subject.repair(None);
        let error = result.try_recv().unwrap().unwrap_err().to_string();
        assert!(error.contains("was applied") && error.contains("corrupt segment"), "{error}");
        peer.single.propose(request).unwrap();
        subject.repair(Some(&peer));
        subject.assert_intact(&peer, "");
    }
}

struct Outbox(std::sync::mpsc::SyncSender<WatchItem>);

impl WatchOutbox for Outbox {
    fn has_room(&self) -> bool {
        true
    }

    fn try_send(&mut self, item: WatchItem) -> Result<(), WatchItem> {
        self.0.send(item).map_err(|error| error.0)
    }
}

#[test]
fn a_watch_waits_for_a_previous_value_or_ends_without_a_compact_revision() {
    for peer in [Some(Subject::new()), None] {
        let (mut subject, (sender, items)) = (Subject::new(), std::sync::mpsc::sync_channel(9));
        subject.destroy("5");
        subject
            .single
            .member
            .shared()
            .record_repair
            .has_peers
            .store(true, std::sync::atomic::Ordering::Relaxed);
        let stream = subject.single.member.open_watch_stream(Box::new(Outbox(sender)));
        stream.commands().create(WatchOptions {
            key: "k5".into(),
            prev_kv: true,
            ..Default::default()
        });
        subject.single.settle();
        subject.single.put("k5", "new");
        subject.single.run(Stage::CatchUp);
        assert_eq!(items.try_iter().count(), 1, "only the creation");
        subject.repair(peer.as_ref());
        match (items.try_recv().unwrap(), peer) {
            (WatchItem::Events { events, .. }, Some(peer)) => {
                assert_eq!(events.list()[0].previous, peer.get("k5").unwrap())
            }
            (WatchItem::Canceled { compact_revision: 0, .. }, None) => {}
            (item, _) => panic!("{item:?}"),
        }
    }
}

#[test]
fn a_finding_stays_while_repairs_are_off_and_is_repaired_after_a_restart() {
    let peer = Subject::new();
    let mut subject = Subject::start_on(peer.disk.duplicate(), RepairMode::Off);
    subject.flip("5");
    subject.get("k5").unwrap_err();
    subject.repair(Some(&peer));
    let finding = go::error_text(&subject.get("k5").unwrap_err());
    assert_eq!(subject.parts(), [Part::Records]);
    let mut subject = subject.restarted();
    subject.single.member.shared().repairs.report(Finding::from_text(Part::Records, &finding));
    subject.repair(Some(&peer));
    subject.assert_intact(&peer, "");
}

#[test]
fn invalid_messages_patch_nothing() {
    let (subject, peer) = (Subject::new(), Subject::new());
    subject.destroy("5");
    subject.get("k5").unwrap_err();
    let member = &subject.single.member;
    let mut round = member.begin_record_repair().unwrap();
    let request = member.records_request(&round).unwrap();
    for bit in 0..request.len() * 8 {
        let mut other = request.clone();
        other[bit / 8] ^= 1 << (bit % 8);
        let mut response = peer.single.member.supply_records(&other);
        // The first bytes have the key and the revisions.
        if let Some(byte) = response.get_mut(bit % 13) {
            *byte ^= 1;
        }
        member.accept_records(&mut round, &request, &response);
        assert!(subject.get("k5").is_err(), "{bit}");
    }
}

/// Opens a copy of the store, after a rewind if that is necessary. Returns `None` if it does not open.
fn start_after_rewind(peer: &Subject, disk: MemFs, log_start: u64) -> Option<Subject> {
    let mut dirs = peer.single.member.shared().dirs.clone();
    dirs.store_fs = Arc::new(disk.clone());
    let opens = crate::data_dir::store::open(&dirs).is_ok();
    (opens || make_openable(&dirs, log_start).unwrap())
        .then(|| Subject::start_on(disk, RepairMode::All))
}

#[test]
fn a_member_starts_with_a_flipped_bit_anywhere_in_its_store() {
    let peer = Subject::new();
    for path in peer.reader().paths() {
        for (at, byte) in peer.disk.read(&path).unwrap().iter().enumerate().step_by(67) {
            let (disk, case) = (peer.disk.duplicate(), format!("{at} of {}", path.display()));
            disk.open(&path, OpenMode::Write).unwrap().write_at(&[byte ^ 1], at as u64).unwrap();
            let mut subject = start_after_rewind(&peer, disk, 20).expect(&case);
            subject.hash();
            subject.repair(Some(&peer));
            subject.assert_intact(&peer, &case);
        }
    }
}

#[test]
fn a_store_does_not_return_to_an_index_whose_records_are_removed() {
    let mut peer = Subject::new();
    (0..16).for_each(|number| peer.single.put(&format!("k{number}"), &value("new").repeat(200)));
    peer.single.compact();
    peer.single.sync_store();
    let before_seal = peer.disk.duplicate();
    let (path, at) = peer.find("new");
    before_seal.open(&path, OpenMode::Write).unwrap().set_len(at as u64).unwrap();
    assert!(start_after_rewind(&peer, before_seal, 0).is_none());
    // The rewrite also ends the segment, so later damage needs no earlier index.
    peer.run_store();
    for name in ["first", "second"] {
        peer.single.put(name, &value(name));
        peer.run_store();
    }
    let damaged = peer.restarted();
    ["new", "first"].into_iter().for_each(|name| damaged.flip(name));
    assert!(
        start_after_rewind(&peer, damaged.disk.duplicate(), peer.single.member.applied()).is_none()
    );
    let mut subject = start_after_rewind(&peer, damaged.disk.duplicate(), 0).unwrap();
    subject.hash();
    subject.repair(Some(&peer));
    subject.assert_intact(&peer, "");
}

#[test]
fn a_record_that_can_be_read_again_needs_no_other_copy() {
    let mut subject = Subject::new();
    let (path, _) = subject.find("7");
    let intact = subject.disk.read(&path).unwrap();
    subject.destroy("7");
    assert!(subject.get("k7").is_err());
    subject.round(None, true);
    assert_eq!(subject.parts(), [Part::Records, Part::Store]);
    subject.write(&path, 0, &intact);
    subject.repair(None);
    assert_eq!(subject.parts(), []);
    assert!(subject.get("k7").unwrap().is_some());
}
