//! Runs readers, hash computations and the store's compactor in parallel with a writer that often compacts.
//!
//! Each transaction puts all keys with its own revision as the value. So the values show at which revision a reader has
//! read them.
#![allow(clippy::unwrap_used, reason = "a test may end with a panic")]

use crate::common::Member;
use backend::{KeyValue, Step};
use bytes::Bytes;
use parking_lot::Mutex;
use quorate_mvcc::{Budget, Error, KeyRange, Progress, RangeQuery, Read, Views};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};
use testkit::Rng;
use vfs::MemFs;

const KEYS: usize = 100;
/// Transactions; more on a busy machine, until each thread has done its work at least once.
const TXNS: u32 = 3000;
/// The writer stops waiting for the other threads once it has exceeded both this number and `testkit::TIMEOUT`.
const TXNS_MAX: i64 = 100_000;

#[derive(Default)]
struct Shared {
    stop: AtomicBool,
    reads: AtomicU64,
    compacted: AtomicU64,
    rewrites: AtomicU64,
    hashes: Mutex<BTreeMap<(i64, i64), u32>>,
}

impl Shared {
    fn is_running(&self) -> bool {
        !self.stop.load(Ordering::Relaxed)
    }

    fn is_enough(&self) -> bool {
        let counts = [&self.reads, &self.compacted, &self.rewrites];
        let hashes = self.hashes.lock();
        let has_hashes = !hashes.is_empty();
        has_hashes && counts.iter().all(|count| count.load(Ordering::Relaxed) > 0)
    }
}

/// Stops all threads when its thread ends. Otherwise, the scope would wait for them without end after a panic.
struct StopOnDrop<'a>(&'a Shared);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.stop.store(true, Ordering::Relaxed);
    }
}

fn all(revision: i64) -> RangeQuery {
    let (key, range_end) = (Bytes::from_static(b"k"), Bytes::from_static(b"l"));
    RangeQuery { key, range_end, revision, ..RangeQuery::default() }
}

/// Checks that each record has the given revision.
fn check_records(records: &[Bytes], revision: i64) {
    for record in records {
        let record = KeyValue::parse(record).unwrap();
        assert_eq!(record.mod_revision, revision);
        assert_eq!(record.value, revision.to_string().as_bytes());
    }
}

fn read(views: &Views, shared: &Shared, seed: u64) {
    let _guard = StopOnDrop(shared);
    let mut random = Rng::new(seed);
    let mut last = 0;
    while shared.is_running() {
        let view = views.latest();
        let now = view.revision();
        assert!(now >= last, "views go forward");
        last = now;
        if now == 1 {
            continue;
        }
        let back = random.between(0, 60.min(now - 2));
        let revision = now - back;
        // Let the writer continue, so that the view is outdated when it is read. Sometimes the writer also compacts.
        for _ in 0..random.below(20) {
            thread::yield_now();
        }
        match view.range(&all(revision)) {
            Ok(found) => {
                assert_eq!((found.records.len(), found.revision), (KEYS, now));
                assert_eq!(usize::try_from(found.count).unwrap(), KEYS);
                check_records(&found.records, revision);
                shared.reads.fetch_add(1, Ordering::Relaxed);
            }
            Err(Error::Compacted) => {
                shared.compacted.fetch_add(1, Ordering::Relaxed);
            }
            Err(error) => panic!("{error}"),
        }
        let from = random.between(revision, now);
        match view.history(KeyRange::ALL, from, now, 150) {
            Ok(past) => {
                let mut expected = (from..=now).flat_map(|main| vec![main; KEYS]);
                let found = past.changes.iter().map(|change| change.revision.main);
                assert!(found.eq(expected.by_ref().take(past.changes.len())));
            }
            Err(error) => assert!(matches!(error, Error::Compacted), "{error}"),
        }
    }
}

fn stream(views: &Views, shared: &Shared) {
    let _guard = StopOnDrop(shared);
    while shared.is_running() {
        let view = views.latest();
        let revision = view.revision();
        if revision == 1 {
            continue;
        }
        let mut stream = view.stream(all(0), 500);
        let mut count = 0;
        loop {
            match stream.next_chunk() {
                Ok(Some(chunk)) => {
                    count += chunk.records.len();
                    check_records(&chunk.records, revision);
                }
                Ok(None) => {
                    assert_eq!(count, KEYS);
                    break;
                }
                Err(error) => {
                    assert!(matches!(error, Error::Compacted), "{error}");
                    break;
                }
            }
        }
    }
}

fn hash(views: &Views, shared: &Shared) {
    let _guard = StopOnDrop(shared);
    while shared.is_running() {
        let view = views.latest();
        let revision = view.revision();
        match view.hash_by_revision(revision) {
            Ok(found) => {
                let key = (found.compact_revision, found.hash_revision);
                let mut hashes = shared.hashes.lock();
                assert_eq!(*hashes.entry(key).or_insert(found.hash), found.hash);
            }
            Err(error) => assert!(matches!(error, Error::Compacted), "{error}"),
        }
    }
}

#[test]
fn readers_see_complete_transactions_during_compactions() {
    let mut member = Member::open(&MemFs::new());
    let shared = Shared::default();
    let views = member.views.clone();
    let mut compactor = {
        let spare = Member::open(&MemFs::new());
        std::mem::replace(&mut member.compactor, spare.compactor)
    };
    let (mut txns, mut compactions) = (0, 0);
    thread::scope(|scope| {
        let (shared, views) = (&shared, &views);
        (0..2).for_each(|seed| drop(scope.spawn(move || read(views, shared, seed))));
        scope.spawn(|| stream(views, shared));
        scope.spawn(|| hash(views, shared));
        scope.spawn(move || {
            let _guard = StopOnDrop(shared);
            while shared.is_running() {
                let step = compactor.step(&views.live_revisions(), 10_000).unwrap();
                let is_done = matches!(step, Step::Done { .. });
                shared.rewrites.fetch_add(u64::from(is_done), Ordering::Relaxed);
                thread::yield_now();
            }
        });
        let _guard = StopOnDrop(shared);
        let mut random = Rng::new(1);
        let started = Instant::now();
        let is_overdue = |txns: i64| txns >= TXNS_MAX && started.elapsed() > testkit::TIMEOUT;
        let txns_min = i64::from(testkit::scale::count(TXNS));
        let is_done = |txns, compactions| {
            txns >= txns_min && (is_overdue(txns) || (compactions > 0 && shared.is_enough()))
        };
        while shared.is_running() && !is_done(txns, compactions) {
            write(&mut member);
            if txns % 50 == 49 {
                let back = random.between(0, 40);
                member.compact(member.mvcc.revision() - back).unwrap();
            }
            let budget = Budget { revisions: 30, bytes: 50_000 };
            let step = member.mvcc.compaction_step(&mut member.store, budget).unwrap();
            if matches!(step, Progress::Finished { .. }) {
                compactions += 1;
                member.commit();
            }
            member.flusher.step(Duration::from_millis(txns.unsigned_abs()), u64::MAX).unwrap();
            txns += 1;
        }
    });
    assert!(shared.is_enough() && compactions > 0);
    let reads = shared.reads.into_inner();
    let compacted = shared.compacted.into_inner();
    let rewrites = shared.rewrites.into_inner();
    let hashes = shared.hashes.into_inner().len();
    testkit::figures::note(
        "mvcc-threads",
        format!(
            "{txns} transactions, {compactions} compactions, {rewrites} segment rewrites; \
             {reads} complete reads, {compacted} reads of compacted revisions, {hashes} different hashes"
        ),
    );
}

fn write(member: &mut Member) {
    let mut txn = member.mvcc.begin(&mut member.store);
    let value = (txn.revision() + 1).to_string();
    for number in 0..KEYS {
        txn.put(Bytes::from(format!("k{number:03}")), value.as_bytes(), 0);
    }
    assert!(txn.end().is_some());
    member.commit();
}
