//! The request for damaged records, and its response.

use api::etcdserverpb::{InternalRaftRequest, PutRequest};
use mvcc::{RangeQuery, Read as _};
use server::Config;
use server::simulated::{Disk, Member, Stage};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use vfs::{Fs as _, MemFs};

const VALUE: &[u8] = b"the value that is damaged";

/// Sends the input to an intact member as a request, and to a damaged one as a response. The member trusts a peer
/// with the value, but not with the key or the revision.
pub(crate) fn run(input: &[u8]) {
    let fs = MemFs::new();
    let wal = wal::Options { segment_bytes: 4096, sync: true };
    let disk = Disk { fs: Arc::new(fs.clone()), wal, store: backend::Options::default() };
    let config = Config { data_dir: "/data".into(), ..Config::default() };
    let clock = Arc::<AtomicU64>::default();
    let mut member =
        Member::start(config, &disk, Arc::clone(&clock), None).expect("the disk is empty");
    member.settle().expect("the disk works");
    let put = Some(PutRequest { key: "key".into(), value: VALUE.into(), ..PutRequest::default() });
    member.submit(InternalRaftRequest { put, ..InternalRaftRequest::default() }, Box::new(drop));
    member.settle().expect("the disk works");
    while member.store_synced() < member.applied() {
        clock.fetch_add(1000, Ordering::Relaxed);
        member.run(Stage::Store).expect("the disk works");
    }
    let _ = member.supply_records(input);

    let store = Path::new("/data/member/store");
    for path in fs.read_dir(store).expect("the store exists").iter().map(|name| store.join(name)) {
        let bytes = fs.read(&path).expect("the file exists");
        if let Some(at) = bytes.windows(VALUE.len()).position(|window| window == VALUE) {
            fs.damage(&path, at as u64, b"?");
        }
    }
    member.scrub();
    let mut round = member.begin_record_repair().expect("the scrubber has found the damage");
    let request = member.records_request(&round).expect("a record is missing");
    member.accept_records(&mut round, &request, input);
    if let Ok(found) =
        member.view().range(&RangeQuery { key: "key".into(), ..RangeQuery::default() })
    {
        for record in found.records.into_iter().map(apply::decode_record) {
            assert_eq!((&record.key[..], record.mod_revision), (&b"key"[..], 2));
            assert!(
                record.value == VALUE
                    || input.windows(record.value.len().max(1)).any(|sent| record.value == sent)
            );
        }
    }
}
