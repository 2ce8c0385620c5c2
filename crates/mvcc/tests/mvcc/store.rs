//! Tests of single functions of the store.
#![allow(clippy::unwrap_used, reason = "a test may end with a panic")]

use crate::common;
use crate::common::Member;
use backend::{KeyValue, Liveness as _, Options, Revision};
use bytes::Bytes;
use quorate_mvcc::{
    Budget, Error, KeyHash, KeyRange, Progress, RangeOutcome, RangeQuery, Read, SortOrder,
    SortTarget, View,
};
use vfs::{Fs as _, MemFs};

fn query(key: &'static str, range_end: &'static str) -> RangeQuery {
    RangeQuery {
        key: Bytes::from_static(key.as_bytes()),
        range_end: Bytes::from_static(range_end.as_bytes()),
        ..RangeQuery::default()
    }
}

fn keys(records: &[Bytes]) -> Vec<String> {
    let key = |record: &Bytes| KeyValue::parse(record).unwrap().key.to_vec();
    records.iter().map(|record| String::from_utf8(key(record)).unwrap()).collect()
}

fn hash(view: &View, revision: i64) -> KeyHash {
    view.hash_by_revision(revision).unwrap()
}

#[test]
fn hashes_equal_those_of_etcd() {
    // Hashes that etcd 3.7.1 has computed.
    let mut member = Member::open(&MemFs::new());
    assert_eq!((member.mvcc.revision(), member.mvcc.compact_revision()), (1, -1));
    member.put("foo", "bar");
    let expected = KeyHash { hash: 3_305_255_506, compact_revision: -1, hash_revision: 2 };
    assert_eq!(hash(&member.views.latest(), 0), expected);
    member.delete("foo");
    let deleted = KeyHash { hash: 2_489_925_301, compact_revision: -1, hash_revision: 3 };
    assert_eq!(hash(&member.views.latest(), 0), deleted);
    assert_eq!(hash(&member.views.latest(), 2), expected);
    assert!(matches!(member.views.latest().hash_by_revision(4), Err(Error::FutureRev)));
}

#[test]
fn a_compaction_computes_the_same_hash_as_a_request() {
    let fs = MemFs::new();
    let mut member = Member::open(&fs);
    for round in 0..20 {
        for key in ["a", "b", "c", "d"] {
            member.put(key, &format!("{round}"));
        }
        member.delete(["a", "b", "c", "d"][round % 4]);
    }
    let mut compact_revision = -1;
    for revision in [17, 40, 83] {
        let before = hash(&member.views.latest(), revision);
        assert_eq!(before.compact_revision, compact_revision);
        let newest = hash(&member.views.latest(), 0).hash;
        member.compact(revision).unwrap();
        let done = member.finish_compaction();
        assert_eq!(done, Some(Progress::Finished { revision, hash: Some(before) }));
        assert_eq!(hash(&member.views.latest(), revision), before, "the stored one");
        let after = hash(&member.views.latest(), 0);
        assert!(after.compact_revision == revision && after.hash != newest);
        member.shrink();
        assert_eq!(hash(&member.views.latest(), 0), after, "dead records gone");
        compact_revision = revision;
    }
    assert_eq!(member.views.compaction_hashes().len(), 3);
    let newest = hash(&member.views.latest(), 0);
    drop(member);
    let member = Member::open(&fs);
    assert_eq!(hash(&member.views.latest(), 0), newest, "after a restart");
    assert_eq!(member.mvcc.compact_revision(), 83);
}

#[test]
fn a_compaction_starts_when_it_is_published() {
    let mut member = Member::open(&MemFs::new());
    member.put("k", "1");
    member.put("k", "2");
    member.mvcc.compact(&mut member.store, 3).unwrap();
    for _ in 0..9 {
        let step = member.mvcc.compaction_step(&mut member.store, Budget::default()).unwrap();
        assert_eq!((step, member.mvcc.pruned_count()), (Progress::Working, 0));
    }
    member.commit();
    let Some(Progress::Finished { revision, hash }) = member.finish_compaction() else {
        panic!("it is finished")
    };
    assert_eq!((revision, hash.is_some(), member.mvcc.pruned_count()), (3, true, 1));
}

#[test]
fn records_after_a_view_are_live() {
    let mut member = Member::open(&MemFs::new());
    member.put("k", "1");
    let before = member.views.live_revisions();
    member.put("k", "2");
    member.compact(3).unwrap();
    member.finish_compaction();
    let after = member.views.live_revisions();
    let live = [2, 3].map(|main| {
        let revision = Revision { main, sub: 0 };
        [before.is_live(b"k", revision), after.is_live(b"k", revision)]
    });
    assert_eq!(live, [[true, false], [true, true]]);
}

#[test]
fn reads_after_a_compaction_differ_from_disk_errors() {
    let fs = MemFs::new();
    let mut member = Member::open(&fs);
    (0..100).for_each(|number| _ = member.put("k", &format!("{number:060}")));
    let old = member.views.latest();
    (0..100).for_each(|number| _ = member.put("k", &format!("{number:060}")));
    member.compact(member.mvcc.revision()).unwrap();
    member.finish_compaction();
    assert!(member.shrink() > 0);
    assert!(matches!(old.locate_range(&query("k", "")), Err(Error::Compacted)));
    assert!(matches!(old.get(b"k"), Err(Error::Compacted)));
    let dir = std::path::Path::new(common::DIR);
    let names = fs.read_dir(dir).unwrap();
    names.iter().for_each(|name| fs.fail_reads(&dir.join(name)));
    let error = member.views.latest().get(b"k").unwrap_err();
    assert!(matches!(error, Error::Backend(backend::Error::Disk(_))), "{error}");
}

#[test]
fn a_long_history_is_compacted_in_steps() {
    let mut member = Member::open(&MemFs::new());
    for number in 0..2000 {
        member.put("key", &number.to_string());
    }
    member.compact(2001).unwrap();
    let budget = Budget { revisions: 100, bytes: 1 << 30 };
    let mut step = || member.mvcc.compaction_step(&mut member.store, budget).unwrap();
    let steps = (1..).find(|_| matches!(step(), Progress::Finished { .. })).unwrap();
    assert!((20..30).contains(&steps), "{steps}");
}

#[test]
fn compactions_reject_the_same_revisions_as_etcd() {
    let mut member = Member::open(&MemFs::new());
    member.put("k", "1");
    member.put("k", "2");
    member.put("k", "3");
    assert!(matches!(member.compact(5), Err(Error::FutureRev)));
    member.compact(3).unwrap();
    assert!(matches!(member.compact(3), Err(Error::Compacted)));
    let view = member.views.latest();
    let at = |revision| RangeQuery { revision, ..query("k", "") };
    assert!(matches!(view.range(&at(2)), Err(Error::Compacted)));
    assert!(matches!(view.range(&at(5)), Err(Error::FutureRev)));
    assert_eq!(view.range(&at(3)).unwrap().revision, 4);
    assert_eq!(view.range(&at(-1)).unwrap(), view.range(&at(0)).unwrap());
    assert!(matches!(view.hash_by_revision(2), Err(Error::Compacted)));
    assert_eq!(hash(&view, 3).hash_revision, 3);
}

#[test]
fn transactions_see_their_own_writes() {
    let mut member = Member::open(&MemFs::new());
    member.put("a", "0");
    let before = member.views.latest();
    let mut txn = member.mvcc.begin(&mut member.store);
    assert_eq!(txn.revision(), 2);
    txn.put(Bytes::from_static(b"b"), b"1", 7);
    assert_eq!(txn.revision(), 3);
    let found = txn.range(&query("a", "\0")).unwrap();
    assert_eq!((keys(&found.records), found.revision), (vec!["a".into(), "b".into()], 3));
    assert_eq!(txn.delete_range(b"a", b"\0"), 2);
    assert_eq!(txn.delete_range(b"a", b"\0"), 0);
    assert_eq!(txn.range(&query("a", "\0")).unwrap().count, 0);
    txn.put(Bytes::from_static(b"a"), b"2", 0);
    let record = txn.get(b"a").unwrap().unwrap();
    let record = KeyValue::parse(&record).unwrap();
    assert_eq!((record.create_revision, record.version, record.value), (3, 1, &b"2"[..]));
    let changes = txn.end().unwrap();
    member.commit();
    assert_eq!(changes.revision, 3);
    let subs: Vec<_> = changes.list.iter().map(|change| change.revision.sub).collect();
    assert_eq!(subs, [0, 1, 2, 3]);
    let seen: Vec<_> = changes
        .list
        .iter()
        .map(|change| (&*change.key, change.tombstone, change.lease, change.previous.is_some()))
        .collect();
    let expected = [
        (&b"b"[..], false, 7, false),
        (b"a", true, 0, true),
        (b"b", true, 0, false),
        (b"a", false, 0, true),
    ];
    assert_eq!(seen, expected);
    let deletion = KeyValue::parse(&changes.list[1].record).unwrap();
    assert_eq!((deletion.key, deletion.mod_revision, deletion.version), (&b"a"[..], 3, 0));
    let previous = before.gather(&[changes.list[1].previous.unwrap()]).unwrap();
    assert_eq!(KeyValue::parse(&previous[0]).unwrap().value, b"0");
    assert_eq!(before.revision(), 2);
    assert!(member.mvcc.begin(&mut member.store).end().is_none());
    assert_eq!(member.mvcc.revision(), 3);
}

/// The store writes a very large transaction in several parts.
#[test]
fn a_transaction_sees_its_writes_in_earlier_parts() {
    let (fs, options) = (MemFs::new(), Options { commit_part_bytes: 200, ..common::OPTIONS });
    let mut member = Member::open_with(&fs, options);
    let all = || query("a", "z");
    let name = |nth| format!("key{nth:02}");
    let mut txn = member.mvcc.begin(&mut member.store);
    (0..50).for_each(|nth| _ = txn.put(name(nth).into(), b"value", 0));
    let found = txn.range(&all()).unwrap();
    assert_eq!(keys(&found.records), (0..50).map(name).collect::<Vec<_>>());
    txn.end();
    member.commit();
    let mut txn = member.mvcc.begin(&mut member.store);
    assert_eq!(txn.delete_range(b"a", b"z"), 50);
    txn.put("new".into(), b"value", 0);
    assert_eq!(keys(&txn.range(&all()).unwrap().records), ["new"]);
    txn.end();
    member.commit();
    assert_eq!(keys(&member.views.latest().range(&all()).unwrap().records), ["new"]);
    member.shrink();
    drop(member);
    let member = Member::open_with(&fs, options);
    assert_eq!(keys(&member.views.latest().range(&all()).unwrap().records), ["new"]);
}

#[test]
fn ranges_sort_and_limit_like_etcd() {
    let mut member = Member::open(&MemFs::new());
    for (key, value) in [("a", "3"), ("b", "1"), ("c", "2"), ("d", "0")] {
        let mut txn = member.mvcc.begin(&mut member.store);
        txn.put(Bytes::from_static(key.as_bytes()), value.as_bytes(), 5);
        assert!(txn.end().is_some());
        member.commit();
    }
    let view = member.views.latest();
    let all = query("a", "\0");
    let by_value = RangeQuery { sort_target: SortTarget::Value, ..all.clone() };
    assert_eq!(keys(&view.range(&by_value).unwrap().records), ["d", "b", "c", "a"]);
    // Without a sort direction, the limit is applied before sorting.
    let limited = RangeQuery { limit: 2, ..by_value.clone() };
    let found = view.range(&limited).unwrap();
    assert_eq!(
        (keys(&found.records), found.more, found.count),
        (vec!["b".into(), "c".into()], true, 4)
    );
    let descending = RangeQuery { sort_order: SortOrder::Descend, ..limited.clone() };
    assert_eq!(keys(&view.range(&descending).unwrap().records), ["a", "c"]);
    // Without values, records are created from the index and have no leases, except when sorting by value.
    let lease = |query: &RangeQuery| {
        let found = view.range(query).unwrap();
        let record = KeyValue::parse(&found.records[0]).unwrap();
        assert_eq!(record.value, b"");
        record.lease
    };
    assert_eq!(lease(&RangeQuery { keys_only: true, ..all.clone() }), 0);
    assert_eq!(lease(&RangeQuery { keys_only: true, ..by_value }), 5);
    let filtered = RangeQuery { min_mod_revision: 3, max_mod_revision: 4, limit: 1, ..all.clone() };
    let found = view.range(&filtered).unwrap();
    assert_eq!((keys(&found.records), found.more, found.count), (vec!["b".into()], true, 4));
    let counted = view.range(&RangeQuery { count_only: true, limit: 1, ..all }).unwrap();
    assert_eq!((counted.count, counted.more, counted.records.len()), (4, false, 0));
    assert_eq!(view.range(&query("c", "b")).unwrap().count, 0);
    assert_eq!(view.range(&query("b", "d")).unwrap().count, 2);
}

#[test]
fn a_stream_returns_one_revision_in_growing_chunks() {
    let mut member = Member::open(&MemFs::new());
    for number in 0..200 {
        member.put(&format!("{number:03}"), "value");
    }
    let stream = |limit, target| {
        let view = member.views.latest();
        view.stream(RangeQuery { limit, ..query("0", "\0") }, target)
    };
    let mut all = stream(0, 10_000);
    member.put("later", "");
    let (mut chunks, mut found, mut end) = (Vec::new(), Vec::new(), None);
    while let Some(chunk) = all.next_chunk().unwrap() {
        assert!(end.is_none());
        chunks.push(chunk.records.len());
        found.extend(keys(&chunk.records));
        end = chunk.end;
    }
    let end = end.unwrap();
    assert_eq!((end.count, end.more, end.revision), (200, false, 201));
    assert_eq!(chunks, [10, 20, 40, 80, 50]);
    // If a chunk has about the requested size, the next one has as many records. If it has more than twice that size,
    // the next one has half as many.
    for (target, expected) in [(400, [10, 10, 10]), (100, [10, 5, 5])] {
        let mut stream = member.views.latest().stream(query("0", "\0"), target);
        let chunks = expected.map(|_| stream.next_chunk().unwrap().unwrap().records.len());
        assert_eq!(chunks, expected, "of {target} bytes");
    }
    assert!(
        found.iter().map(String::as_str).eq((0..200)
            .map(|n| format!("{n:03}"))
            .collect::<Vec<_>>()
            .iter()
            .map(String::as_str))
    );
}

#[test]
fn a_range_fits_into_the_reported_memory() {
    let mut member = Member::open(&MemFs::new());
    for number in 0..200 {
        member.put(&format!("{number:03}"), "value");
    }
    let view = member.views.latest();
    let all = query("0", "\0");
    let by_value = RangeQuery { sort_target: SortTarget::Value, ..all.clone() };
    let keys_only = RangeQuery { keys_only: true, ..all.clone() };
    for query in [all, by_value, keys_only] {
        let within = |memory_max| view.range_within(&query, memory_max).unwrap();
        let RangeOutcome::NeedsMemory(needs) = within(0) else { panic!("it needs some") };
        assert!(
            matches!(within(needs.complete_bytes - 1), RangeOutcome::NeedsMemory(again) if again == needs)
        );
        let RangeOutcome::Complete(answer) = within(needs.complete_bytes) else {
            panic!("it said {needs:?}")
        };
        // The list itself also needs memory.
        let records: usize = answer.records.iter().map(Bytes::len).sum();
        let least = u64::try_from(records + 200 * size_of::<Bytes>()).unwrap();
        assert!((least..3 * least).contains(&needs.complete_bytes), "{needs:?} for {records}");
    }
    assert_eq!(view.count(query("010", "020").keys()), 10);
}

#[test]
fn the_memory_for_parts_is_that_of_the_locations_and_the_largest_record() {
    let mut member = Member::open(&MemFs::new());
    let bytes_in_parts = |member: &Member, query: &RangeQuery| {
        let outcome = member.views.latest().range_within(query, 0).unwrap();
        let RangeOutcome::NeedsMemory(needs) = outcome else { panic!("it needs some") };
        needs.bytes_if_read_in_parts
    };
    let all = query("0", "\0");
    let by_value = RangeQuery { sort_target: SortTarget::Value, ..all.clone() };
    let keys_only = RangeQuery { keys_only: true, ..all.clone() };
    (0..10).for_each(|number| _ = member.put(&format!("{number}"), "value"));
    let few = bytes_in_parts(&member, &all).unwrap();
    member.put("5", &"v".repeat(5000));
    let large = bytes_in_parts(&member, &all).unwrap();
    assert!((2 * 4990..2 * 5010).contains(&(large - few)), "{few} {large}");
    (10..20).for_each(|number| _ = member.put(&format!("{number}"), "value"));
    let locations = 10 * backend::LOCATED_RECORD_BYTES as u64;
    let more = bytes_in_parts(&member, &all).unwrap();
    assert_eq!(more - large, locations);
    let by_revision = RangeQuery { sort_target: SortTarget::Mod, ..all };
    assert!(bytes_in_parts(&member, &by_revision).unwrap() > more, "sorting needs the revisions");
    for query in [by_value, keys_only] {
        assert_eq!(bytes_in_parts(&member, &query), None, "it is not read in parts");
    }
}

#[test]
fn a_stream_of_keys_continues_after_a_compaction() {
    let mut member = Member::open(&MemFs::new());
    let names: Vec<String> = (0..100).map(|number| format!("{number:03}")).collect();
    names.iter().for_each(|name| _ = member.put(name, "old"));
    let query = RangeQuery { keys_only: true, ..query("0", "\0") };
    let mut stream = member.views.latest().stream(query, 1000);
    let mut found = keys(&stream.next_chunk().unwrap().unwrap().records);
    names.iter().for_each(|name| _ = member.delete(name));
    member.compact(member.mvcc.revision()).unwrap();
    member.finish_compaction();
    member.shrink();
    while let Some(chunk) = stream.next_chunk().unwrap() {
        found.extend(keys(&chunk.records));
    }
    assert_eq!(found, names);
}

#[test]
fn the_changes_of_a_transaction_are_returned_together() {
    let mut member = Member::open(&MemFs::new());
    for _ in 0..3 {
        let mut txn = member.mvcc.begin(&mut member.store);
        for number in 0..20 {
            txn.put(Bytes::from(format!("{number:02}")), b"value", 0);
        }
        assert!(txn.end().is_some());
        member.commit();
    }
    // The first transaction has far more changes than the limit.
    let past = member.views.latest().history(KeyRange::ALL, 2, 4, 3).unwrap();
    assert_eq!((past.changes.len(), past.next), (20, Some(3)));
    assert!(past.changes.iter().all(|change| change.revision.main == 2));
}

/// Returns the number of revisions in the files, including unused ones that are not yet removed.
fn revisions_on_disk(fs: &MemFs) -> usize {
    let fs = std::sync::Arc::new(fs.clone());
    let opened = backend::open(fs, std::path::Path::new(common::DIR), common::OPTIONS).unwrap();
    opened.restored.count()
}

#[test]
fn deleted_keys_do_not_return_after_a_restart() {
    let fs = MemFs::new();
    let mut member = Member::open(&fs);
    member.put("gone", "1");
    for number in 0..100 {
        member.put(&format!("stays-{number}"), &"v".repeat(60));
    }
    member.delete("gone");
    for number in 0..200 {
        member.put("often", &format!("{number:060}"));
    }
    let revision = member.mvcc.revision();
    member.compact(revision).unwrap();
    member.finish_compaction();
    assert!(member.shrink() > 0, "the files with the deletion and what followed are rewritten");
    let before = hash(&member.views.latest(), 0);
    drop(member);
    let member = Member::open(&fs);
    let view = member.views.latest();
    assert_eq!(view.get(b"gone").unwrap(), None);
    assert_eq!(view.range(&query("a", "\0")).unwrap().count, 101);
    assert_eq!(hash(&view, 0), before);
}

#[test]
fn deletions_are_removed_by_compactions() {
    let fs = MemFs::new();
    let mut member = Member::open(&fs);
    for number in 0..100 {
        member.put(&format!("stays-{number}"), &"v".repeat(60));
    }
    let mut rewrites = 0;
    for round in 0..40 {
        for number in 0..50 {
            let key = format!("{round}-{number}");
            member.put(&key, "comes and goes");
            member.delete(&key);
        }
        // Some records in the oldest files become unused too, but not enough for a rewrite.
        member.put(&format!("stays-{round}"), "new");
        let revision = member.mvcc.revision();
        member.compact(revision).unwrap();
        member.finish_compaction();
        rewrites += member.shrink();
    }
    assert!(rewrites < 400, "{rewrites}");
    drop(member);
    let count = revisions_on_disk(&fs);
    assert!((100..500).contains(&count), "{count} revisions for 100 keys after 4,000 changes");
    let member = Member::open(&fs);
    assert_eq!(member.views.latest().range(&query("a", "\0")).unwrap().count, 100);
}

#[test]
fn views_show_a_replaced_store() {
    let (old, new) = (MemFs::new(), MemFs::new());
    let mut member = Member::open(&old);
    member.put("old", "1");
    let before = member.views.latest();
    // This compaction does not continue in the new store.
    member.compact(2).unwrap();
    assert!(member.mvcc.is_compacting());
    let mut peer = Member::open(&new);
    for value in ["1", "2", "3"] {
        let mut txn = peer.mvcc.begin(&mut peer.store);
        txn.put(Bytes::from_static(b"new"), value.as_bytes(), 9);
        assert!(txn.end().is_some());
        peer.commit();
    }
    peer.compact(3).unwrap();
    peer.finish_compaction();
    peer.shrink();
    drop(peer);
    let fs = std::sync::Arc::new(new.clone());
    let dir = std::path::Path::new(common::DIR);
    let opened = backend::open(fs, dir, common::OPTIONS).unwrap();
    let buckets = opened.store.buckets();
    let leases = member.mvcc.replace(opened.restored, opened.reader, buckets).unwrap();
    assert!(!member.mvcc.is_compacting());
    assert_eq!(leases, [(Bytes::from_static(b"new"), 9)]);
    let after = member.views.latest();
    assert_eq!((after.revision(), after.compact_revision()), (4, 3));
    assert_eq!(keys(&after.range(&query("a", "\0")).unwrap().records), ["new"]);
    assert_eq!(keys(&before.range(&query("a", "\0")).unwrap().records), ["old"]);
}

#[test]
fn invalid_revisions_in_meta_prevent_a_start() {
    let fs = MemFs::new();
    let mut member = Member::open(&fs);
    member.store.set(backend::Bucket::Meta, b"scheduledCompactRev", b"seventeen or not");
    member.commit();
    member.shrink();
    drop(member);
    let fs = std::sync::Arc::new(fs);
    let dir = std::path::Path::new(common::DIR);
    let opened = backend::open(fs, dir, common::OPTIONS).unwrap();
    let refused = quorate_mvcc::restore(opened.restored, opened.reader, opened.store.buckets());
    assert!(matches!(refused, Err(Error::BadMeta { key: "scheduledCompactRev" })));
}

#[test]
fn a_limited_stream_counts_the_remaining_keys() {
    let mut member = Member::open(&MemFs::new());
    for number in 0..100 {
        member.put(&format!("{number:03}"), "value");
    }
    let ends =
        [(0, 100, false), (7, 100, true), (35, 100, true), (100, 100, false), (-1, 100, false)];
    for (limit, count, more) in ends {
        let view = member.views.latest();
        let mut stream = view.stream(RangeQuery { limit, ..query("0", "\0") }, 1000);
        let (mut sent, mut end) = (0, None);
        while let Some(chunk) = stream.next_chunk().unwrap() {
            sent += chunk.records.len();
            end = chunk.end;
        }
        let end = end.unwrap();
        assert_eq!((end.count, end.more, end.revision), (count, more, 101), "limit {limit}");
        assert_eq!(sent, usize::try_from(limit).ok().filter(|limit| *limit > 0).unwrap_or(100));
    }
    let counted = RangeQuery { count_only: true, ..query("0", "01") };
    let only = member.views.latest().stream(counted, 1000).next_chunk().unwrap().unwrap();
    assert_eq!((only.records.len(), only.end.unwrap().count), (0, 10));
    let future = RangeQuery { revision: 500, ..query("0", "\0") };
    let refused = member.views.latest().stream(future, 1000).next_chunk();
    assert!(matches!(refused, Err(Error::FutureRev)));
}

#[test]
fn a_stream_returns_large_values_one_by_one() {
    let mut member = Member::open(&MemFs::new());
    for number in 0..25 {
        member.put(&format!("{number:02}"), &"v".repeat(100));
    }
    let limited = RangeQuery { limit: 22, ..query("0", "\0") };
    let mut stream = member.views.latest().stream(limited, 10);
    let chunks = std::iter::from_fn(|| stream.next_chunk().unwrap());
    let counts: Vec<_> = chunks.map(|chunk| chunk.records.len()).collect();
    assert_eq!(counts, [10, 5, 2, 1, 1, 1, 1, 1]);
}
