//! The v2 store in the snapshots and the log of an older etcd.

use member::V2Store;
use prost::Message as _;
use raftpb::{Entry, Snapshot, SnapshotMetadata};

/// Uses the first line as the data of a snapshot, and the others as entries.
pub(crate) fn run(input: &[u8]) {
    let mut lines = input.split(|byte| *byte == b'\n').map(|line| line.to_vec().into());
    let metadata = Some(SnapshotMetadata { index: Some(1), ..SnapshotMetadata::default() });
    let snapshot = Snapshot { data: lines.next(), metadata };
    let _ = member::parse_v2_store(snapshot.data());
    let mut store = V2Store::default();
    let _ = store.merge(&snapshot);
    for (data, index) in lines.zip(2..) {
        store.apply(&Entry { index: Some(index), data: Some(data), ..Entry::default() });
    }
    assert!(store.keys().all(|(key, _)| key.starts_with('/')));
    assert_eq!(V2Store::decode(&store.encode_to_vec()[..]), Ok(store));
}
