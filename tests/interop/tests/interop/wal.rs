//! Quorate reads the log and the snapshot files of an etcd member that was restarted and killed, and appends to the
//! log. etcd must then start on it.

use interop::Member;
use quorate_interop as interop;
use quorate_interop::release::releases;
use raftpb::wal::{Metadata, Snapshot};
use raftpb::{ConfState, Entry, EntryType};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use vfs::{Fs, OsFs};
use wal::snap::Snapshotter;
use wal::{Contents, Options, Wal};

const SMALL_PUTS: u64 = 3000;
const LARGE_PUTS: u64 = 70;
const LARGE_BYTES: usize = 1_000_000;

/// `InternalRaftRequest` with the only field that this test needs.
#[derive(Clone, PartialEq, prost::Message)]
struct Request {
    #[prost(message, optional, tag = "4")]
    put: Option<Put>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct Put {
    #[prost(bytes = "vec", tag = "1")]
    key: Vec<u8>,
    #[prost(bytes = "bytes", tag = "2")]
    value: bytes::Bytes,
}

/// Returns the value of the n-th put. Most are small, and some are large enough to fill segments.
fn value(n: u64) -> Vec<u8> {
    let large_every = (SMALL_PUTS + LARGE_PUTS) / LARGE_PUTS;
    if n.is_multiple_of(large_every) {
        vec![u8::try_from(n % 251).expect("the remainder fits into a byte"); LARGE_BYTES]
    } else {
        format!("value of put {n}").into_bytes()
    }
}

fn key(n: u64) -> Vec<u8> {
    format!("key/{n:08}").into_bytes()
}

#[test]
fn a_wal_of_etcd_is_read_and_continued() {
    let temp = tempfile::tempdir().unwrap();
    let data = temp.path().join("m.etcd");
    let puts = SMALL_PUTS + LARGE_PUTS;
    // Do not use `--unsafe-no-fsync`: etcd would keep the last records in memory, and lose them when it is killed.
    let flags = ["--snapshot-count=500"];
    let put_range = |member: &Member, range: std::ops::Range<u64>| {
        range.for_each(|n| member.gateway().put(&key(n), &value(n)).unwrap());
    };
    let member = releases()[0].start(&data, &flags);
    put_range(&member, 0..puts / 3);
    member.stop();
    let member = releases()[0].start(&data, &flags);
    put_range(&member, puts / 3..puts * 2 / 3);
    member.kill();
    let member = releases()[0].start(&data, &flags);
    put_range(&member, puts * 2 / 3..puts);
    let raft_index = member.gateway().status().unwrap().raft_index;
    member.kill();

    let wal_dir = data.join("member/wal");
    let contents = read_completely(&wal_dir, puts, raft_index);
    let snapshots = check_snapshots(&data, &contents);
    let (segments, bytes) = segments(&wal_dir);
    assert!(segments >= 2, "the log has only one segment");
    append_and_start_etcd(&data, &contents, puts);
    testkit::figures::note(
        "interop-etcd-3.5.1",
        format!(
            "{} entries in {segments} segments of {bytes} bytes, {puts} puts, {snapshots} \
             snapshot files; etcd starts on the log to which Quorate has appended",
            contents.entries.len()
        ),
    );
}

/// Reads the log from its start, and checks the puts and the last index.
fn read_completely(wal_dir: &Path, puts: u64, raft_index: u64) -> Contents {
    let contents = wal::internal::read_all(&OsFs, wal_dir, &Snapshot::default()).unwrap();
    let metadata: Metadata = prost::Message::decode(contents.metadata.clone()).unwrap();
    assert!(metadata.node_id() != 0 && metadata.cluster_id() != 0);
    for (i, entry) in contents.entries.iter().enumerate() {
        assert_eq!(entry.index(), i as u64 + 1, "the indexes are not consecutive");
    }
    let found: Vec<Put> = contents.entries.iter().filter_map(put_of).collect();
    assert_eq!(found.len() as u64, puts);
    for (n, put) in (0..).zip(&found) {
        assert_eq!(put.key, key(n));
        assert_eq!(put.value, value(n), "value of put {n}");
    }
    let last = contents.entries.last().unwrap();
    assert_eq!(last.index(), raft_index, "the last index that the member reported");
    let state = &contents.hard_state;
    assert!(state.commit() >= raft_index - 1 && state.commit() <= raft_index, "{state:?}");
    assert_eq!((state.term(), state.vote()), (last.term(), metadata.node_id()));
    contents
}

fn put_of(entry: &Entry) -> Option<Put> {
    if entry.r#type() != EntryType::EntryNormal {
        return None;
    }
    match <Request as prost::Message>::decode(entry.data()) {
        Ok(request) => request.put,
        // Members of 3.5 still write their attributes and the cluster version in the old format.
        Err(_) => {
            let older = entry.data().windows(3).any(|part| part == b"/0/");
            assert!(older, "entry {} is no request", entry.index());
            None
        }
    }
}

/// Checks that each snapshot file matches its record in the log, and that reading from each snapshot returns the same
/// remaining entries.
fn check_snapshots(data: &Path, contents: &Contents) -> usize {
    let wal_dir = data.join("member/wal");
    let records = wal::valid_snapshot_entries(&OsFs, &wal_dir).unwrap();
    assert_eq!(records.first().map(|record| record.index.unwrap_or_default()), Some(0));
    let snapshotter = Snapshotter::new(Arc::new(OsFs), &data.join("member/snap"));
    let mut files = 0;
    for record in &records[1..] {
        assert_eq!(record.conf_state.as_ref().map(|conf: &ConfState| conf.voters.len()), Some(1));
        let Ok(snapshot) = snapshotter.load_newest_available(std::slice::from_ref(record)) else {
            continue;
        };
        files += 1;
        assert_eq!(snapshot.metadata.unwrap().conf_state, record.conf_state);
        assert_eq!(wal::internal::verify(&OsFs, &wal_dir, record).unwrap(), contents.hard_state);
        let rest = wal::internal::read_all(&OsFs, &wal_dir, record).unwrap();
        let snapshot_index = usize::try_from(record.index()).unwrap();
        assert_eq!(rest.entries, contents.entries[snapshot_index..]);
    }
    let newest = snapshotter.load_newest_available(&records).unwrap();
    assert_eq!(newest.metadata.unwrap().index(), records.last().unwrap().index());
    assert!(files >= 2, "there are too few snapshot files");
    files
}

/// Opens the log for writing, saves the hard state again, and starts etcd on it.
fn append_and_start_etcd(data: &Path, contents: &Contents, puts: u64) {
    let fs: Arc<dyn Fs> = Arc::new(OsFs);
    let wal_dir = data.join("member/wal");
    let records = wal::valid_snapshot_entries(&*fs, &wal_dir).unwrap();
    let start = records.last().unwrap();
    let (mut wal, rest) = Wal::open(fs, &wal_dir, start, Options::default()).unwrap();
    assert_eq!(rest.hard_state, contents.hard_state);
    wal.save(&rest.hard_state, &[]).unwrap();
    wal.cut().unwrap();
    wal.save(&rest.hard_state, &[]).unwrap();
    wal.close().unwrap();

    let member = releases()[0].start(data, &["--unsafe-no-fsync"]);
    assert_eq!(member.gateway().key_count().unwrap(), puts);
    member.gateway().put(&key(puts), b"after").unwrap();
    let raft_index = member.gateway().status().unwrap().raft_index;
    member.stop();
    let after = wal::internal::read_all(&OsFs, &wal_dir, start).unwrap();
    assert_eq!(after.entries.last().unwrap().index(), raft_index);
    assert_eq!(after.entries.iter().rev().find_map(put_of).unwrap().key, key(puts));
}

/// Returns the number of segments in a log, and their total size.
fn segments(wal_dir: &Path) -> (usize, u64) {
    let names = OsFs.read_dir(wal_dir).unwrap();
    let paths: Vec<PathBuf> =
        names.iter().filter(|name| name.ends_with(".wal")).map(|name| wal_dir.join(name)).collect();
    let bytes = paths.iter().map(|path| std::fs::metadata(path).unwrap().len()).sum();
    (paths.len(), bytes)
}
