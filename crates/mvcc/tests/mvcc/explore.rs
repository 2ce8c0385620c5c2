//! Compares lists, searches, histories and restorations with simple versions of them, after random changes and
//! compactions that are in progress.
#![allow(clippy::unwrap_used, reason = "a test may end with a panic")]

use crate::common::Member;
use crate::common::model::{Item, Model, inside, live};
use backend::{KeyValue, Revision};
use bytes::Bytes;
use quorate_mvcc::{
    Budget, Error, KeyEntry, KeyRange, KeyRanges, ListEntry, ListQuery, PageLimits, Read as _,
    SearchQuery, SearchText, View,
};
use std::collections::BTreeMap;
use testkit::Rng;
use vfs::MemFs;

/// Parts of names: folders, empty names, letters with two cases, and bytes that are not UTF-8.
const PARTS: &[&[u8]] = &[
    b"/",
    b"/",
    b"//",
    b"a",
    b"B",
    b"b",
    b"0",
    b".",
    "\u{e9}".as_bytes(),
    "\u{c9}".as_bytes(),
    b"\xff",
    b"\0",
];

fn name(random: &mut Rng, parts_max: usize) -> Vec<u8> {
    (0..random.below(parts_max + 1)).flat_map(|_| random.pick(PARTS).to_vec()).collect()
}

fn key(random: &mut Rng) -> Vec<u8> {
    [random.pick(&[&b"/"[..], b"/a/", b"/a", b"b"]), &name(random, 4)].concat()
}

/// A store with random content, and its model.
struct Store {
    member: Member,
    model: Model,
}

impl Store {
    fn new(random: &mut Rng) -> Self {
        let mut store = Self { member: Member::open(&MemFs::new()), model: Model::default() };
        for _ in 0..random.below(150) {
            store.change(random);
        }
        store
    }

    /// Changes up to three keys in a transaction, or compacts the store.
    fn change(&mut self, random: &mut Rng) {
        if random.one_in(30) && self.model.revision > self.model.compact_revision.max(1) {
            let revision =
                random.between(self.model.compact_revision.max(1) + 1, self.model.revision);
            self.member.compact(revision).unwrap();
            self.model.compact_revision = revision;
        }
        if random.one_in(3) {
            let budget = Budget { revisions: 20, bytes: 1 << 10 };
            self.member.mvcc.compaction_step(&mut self.member.store, budget).unwrap();
            self.member.commit();
        }
        let (main, mut sub) = (self.model.revision + 1, 0);
        let mut txn = self.member.mvcc.begin(&mut self.member.store);
        for _ in 0..=random.below(3) {
            let (key, revision) = (key(random), Revision { main, sub });
            let exists = self.model.keys.get(&key).is_some_and(|items| live(items, main).is_some());
            if random.one_in(3) {
                if exists {
                    txn.delete_range(&key, b"");
                    self.model.delete(revision, &key);
                    sub += 1;
                }
            } else {
                let (value, lease) = (vec![b'v'; random.below(300)], random.pick(&[0, 0, 7]));
                txn.put(Bytes::copy_from_slice(&key), &value, lease);
                self.model.put(revision, &key, &value, lease);
                sub += 1;
            }
        }
        txn.end();
        self.member.commit();
    }

    fn view(&self) -> View {
        self.member.views.latest()
    }

    /// Returns a readable revision, or 0.
    fn revision(&self, random: &mut Rng) -> i64 {
        match random.one_in(2) {
            true => 0,
            false => random.between(self.model.compact_revision.max(1), self.model.revision),
        }
    }

    /// Returns the selected keys with their items.
    fn selected(
        &self,
        revision: i64,
        with_deleted: bool,
        granted: &[Granted],
    ) -> Vec<(&[u8], &Item)> {
        let at = if revision == 0 { self.model.revision } else { revision };
        let item = |items: &'_ Vec<Item>| {
            let index = items.iter().rposition(|item| item.revision.main <= at)?;
            let is_kept = items[index].revision.main >= self.model.compact_revision;
            (!items[index].tombstone || (with_deleted && is_kept)).then_some(index)
        };
        let is_granted = |key: &[u8]| {
            granted.iter().any(|(from, end)| {
                key >= &from[..] && end.as_ref().is_none_or(|end| key < &end[..])
            })
        };
        let keys = self.model.keys.iter().filter(|(key, _)| is_granted(key));
        keys.filter_map(|(key, items)| Some((&**key, &items[item(items)?]))).collect()
    }
}

type Granted = (Vec<u8>, Option<Vec<u8>>);

/// Returns all keys, or random ranges.
fn granted(random: &mut Rng) -> Vec<Granted> {
    match random.one_in(2) {
        true => vec![(Vec::new(), None)],
        false => (0..3).map(|_| (key(random), Some(key(random)))).collect(),
    }
}

fn ranges(granted: &[Granted]) -> KeyRanges {
    let ranges = granted.iter().cloned();
    KeyRanges::new(ranges.map(|(from, end)| (from.into(), end.map(Bytes::from))))
}

/// Checks an entry. The size of a value with a lease is approximate.
fn check_entry(found: &KeyEntry, key: &[u8], item: &Item) {
    let KeyEntry { create_revision, mod_revision, version, value_bytes, is_deleted, .. } = *found;
    assert_eq!(found.key, key);
    let expected = (item.create, item.revision.main, item.version, item.tombstone);
    assert_eq!((create_revision, mod_revision, version, is_deleted), expected, "{key:?}");
    let surplus = value_bytes.checked_sub(item.value.len() as u64).unwrap();
    assert!(if item.lease == 0 { surplus == 0 } else { surplus <= 12 }, "{surplus} in {item:?}");
}

fn limits(random: &mut Rng) -> PageLimits {
    PageLimits { entries: 1 + random.below(10), bytes: random.pick(&[0, 500, 1 << 20]) }
}

#[test]
fn lists_equal_those_of_a_map() {
    for seed in 0..60 {
        let mut random = Rng::new(seed);
        let store = Store::new(&mut random);
        for _ in 0..40 {
            let (revision, with_deleted) = (store.revision(&mut random), random.one_in(2));
            let (prefix, granted) = (name(&mut random, 3), granted(&mut random));
            // A folder, with the number of its live keys, or a key.
            let mut expected: BTreeMap<&[u8], (Option<&Item>, i64)> = BTreeMap::new();
            for (key, item) in store.selected(revision, with_deleted, &granted) {
                let Some(name) = key.strip_prefix(&prefix[..]) else { continue };
                match name.iter().position(|byte| *byte == b'/') {
                    None => drop(expected.insert(key, (Some(item), 0))),
                    Some(slash) => {
                        let folder = &key[..=prefix.len() + slash];
                        expected.entry(folder).or_default().1 += i64::from(!item.tombstone);
                    }
                }
            }
            let mut query =
                ListQuery { prefix: prefix.into(), revision, with_deleted, ..ListQuery::default() };
            let mut found = Vec::new();
            loop {
                let limits = limits(&mut random);
                let page = store.view().list(&query, &ranges(&granted), limits).unwrap();
                assert!(page.entries.len() <= limits.entries);
                assert!(page.bytes <= limits.bytes || page.entries.len() == 1, "{page:?}");
                assert!(!page.more || !page.entries.is_empty());
                found.extend(page.entries);
                if !page.more {
                    break;
                }
                query.after = match found.last().unwrap() {
                    ListEntry::Key(entry) => entry.key.clone(),
                    ListEntry::Folder { prefix, .. } => prefix.clone(),
                };
            }
            assert_eq!(found.len(), expected.len(), "seed {seed}: {query:?}: {found:?}");
            for (found, (name, (item, live_keys))) in found.iter().zip(expected) {
                match (found, item) {
                    (ListEntry::Key(entry), Some(item)) => check_entry(entry, name, item),
                    (ListEntry::Folder { prefix, keys }, None) => {
                        assert_eq!((&prefix[..], *keys), (name, live_keys), "seed {seed}");
                    }
                    _ => panic!("seed {seed}: {found:?} instead of {name:?}"),
                }
            }
        }
    }
}

#[test]
fn searches_find_the_keys_that_contain_all_words() {
    for seed in 0..120 {
        // With few keys in each leaf of the index, many leaves contain none of the words, and are skipped.
        let _limits = (seed % 2 == 1).then(|| limits::draw(seed));
        let mut random = Rng::new(seed);
        let store = Store::new(&mut random);
        for _ in 0..40 {
            let (revision, with_deleted) = (store.revision(&mut random), random.one_in(2));
            let (prefix, granted) = (name(&mut random, 2), granted(&mut random));
            let (words, match_case) = (random.below(3), random.one_in(2));
            let text =
                (0..words).map(|_| random.pick(&["a", "B", "b/", "\u{c9}", "\u{e9}/", "0", "//"]));
            let text = text.collect::<Vec<_>>().join(" ");
            // The names contain no other letters with two cases.
            let fold = |text: &[u8]| match match_case {
                true => text.to_vec(),
                false => {
                    let mut folded = text.to_ascii_lowercase();
                    let upper = "\u{c9}".as_bytes();
                    while let Some(at) = folded.windows(2).position(|letter| letter == upper) {
                        folded[at..at + 2].copy_from_slice("\u{e9}".as_bytes());
                    }
                    folded
                }
            };
            let contains = |name: &[u8], word: &str| {
                let (name, word) = (fold(name), fold(word.as_bytes()));
                name.windows(word.len()).any(|part| part == word)
            };
            let mut expected = store.selected(revision, with_deleted, &granted);
            expected.retain(|(key, _)| key.starts_with(&prefix));
            let searched = expected.len();
            expected.retain(|(key, _)| {
                text.split(' ').all(|word| word.is_empty() || contains(&key[prefix.len()..], word))
            });
            let query = SearchQuery {
                prefix: prefix.into(),
                text: SearchText::new(&text, match_case),
                revision,
                with_deleted,
            };
            let (mut found, mut from, mut found_searched) = (Vec::new(), Bytes::new(), 0);
            loop {
                let limits = limits(&mut random);
                let step = store.view().search(&query, &ranges(&granted), &from, limits).unwrap();
                assert!(step.page.entries.len() <= limits.entries);
                found_searched += step.searched;
                found.extend(step.page.entries);
                let Some(next) = step.next else { break };
                assert!(next > from, "each step must make progress");
                from = next;
            }
            assert_eq!(found.len(), expected.len(), "seed {seed}: {query:?}: {found:?}");
            for (found, (key, item)) in found.iter().zip(expected) {
                check_entry(found, key, item);
            }
            assert_eq!(found_searched, i64::try_from(searched).unwrap(), "seed {seed}");
        }
    }
}

#[test]
fn histories_contain_the_revisions_that_no_compaction_removes() {
    for seed in 0..60 {
        let mut random = Rng::new(seed);
        let store = Store::new(&mut random);
        let compact_revision = store.model.compact_revision;
        for (key, items) in &store.model.keys {
            // A compaction keeps the value that can be read at its revision.
            let kept = items.iter().rfind(|item| item.revision.main <= compact_revision);
            let kept =
                kept.filter(|item| !item.tombstone || item.revision.main == compact_revision);
            let later = items.iter().filter(|item| item.revision.main > compact_revision);
            let mut expected: BTreeMap<i64, &Item> = BTreeMap::new();
            expected.extend(kept.into_iter().chain(later).map(|item| (item.revision.main, item)));
            let (mut before, mut found) = (0, Vec::new());
            loop {
                let (with_values, limits) = (random.one_in(2), limits(&mut random));
                let page = store.view().revisions(key, before, with_values, limits);
                found.extend(page.entries);
                if !page.more {
                    break;
                }
                before = found.last().unwrap().entry.mod_revision;
            }
            assert_eq!(found.len(), expected.len(), "seed {seed}: {key:?}: {found:?}");
            let (view, expected) = (store.view(), expected.into_values().rev());
            for (found, item) in found.iter().zip(expected) {
                check_entry(&found.entry, key, item);
                if !item.tombstone {
                    let record = &view.gather(&[found.location]).unwrap()[0];
                    assert_eq!(KeyValue::parse(record).unwrap(), item.record(key));
                }
            }
        }
    }
}

/// Compactions can remove the old values while they are written.
#[test]
fn restored_keys_have_the_values_of_the_revision() {
    for seed in 0..100 {
        let mut random = Rng::new(seed);
        let mut store = Store::new(&mut random);
        let revision = store.revision(&mut random).max(store.model.compact_revision).max(1);
        let (from, range_end) =
            (Bytes::from(key(&mut random)), random.pick(&["", "\0", "/a0", "c"]));
        let values = |model: &Model, at: i64| -> BTreeMap<Vec<u8>, Vec<u8>> {
            let all = model.live_keys(b"", b"\0", at).into_iter();
            all.map(|(key, item)| (key.to_vec(), item.value.clone())).collect()
        };
        let (present, old) =
            (values(&store.model, store.model.revision), values(&store.model, revision));
        let is_inside = |key: &[u8]| inside(key, &from, range_end.as_bytes());
        let mut expected = present.clone();
        expected.retain(|key, _| !is_inside(key));
        expected.extend(old.into_iter().filter(|(key, _)| is_inside(key)));
        let view = store.view();
        let mut restoration =
            view.restoration(&from, &range_end.into(), revision, |_| true).unwrap();
        let last = store.model.revision;
        if last > store.model.compact_revision {
            store.member.compact(last).unwrap();
            store.member.finish_compaction();
            store.member.shrink();
        }
        let (mut restored, keys_max) = (present.clone(), 1 + random.below(5));
        let mut last_creation = None;
        while let Some(part) = restoration.next_part(keys_max, 600).unwrap() {
            assert!(part.len() <= keys_max);
            for change in part {
                let meta = view.meta(&change.key).map_or(0, |meta| meta.mod_revision);
                assert_eq!(change.present_revision, meta);
                let record = change.record.as_ref().map(|record| KeyValue::parse(record).unwrap());
                let creation = record.as_ref().map(|record| record.create_revision);
                assert!(std::mem::replace(&mut last_creation, creation) <= creation, "seed {seed}");
                let value = record.map(|record| record.value.to_vec());
                assert_ne!(value.as_ref(), present.get(&change.key[..]), "nothing would change");
                match value {
                    Some(value) => restored.insert(change.key.to_vec(), value),
                    None => restored.remove(&change.key[..]),
                };
            }
        }
        assert_eq!(restored, expected, "seed {seed}: {from:?} to {range_end:?} at {revision}");
    }
}

/// The client then receives an error, because the key has changed since.
#[test]
fn a_key_whose_present_value_was_compacted_is_restored() {
    let mut member = Member::open(&MemFs::new());
    let put = |member: &mut Member| {
        (0..100).for_each(|_| drop(member.put("k", &"v".repeat(60))));
    };
    put(&mut member);
    let view = member.views.latest();
    let restoration = || view.restoration(&"k".into(), &Bytes::new(), 50, |_| true);
    let (mut before, mut after) = (restoration().unwrap(), restoration().unwrap());
    assert_eq!(before.next_part(10, 1 << 20).unwrap(), Some(Vec::new()), "the value is the same");
    assert_eq!(before.next_part(10, 1 << 20).unwrap(), None);
    assert!(before.leases_of_deleted_keys().unwrap().is_empty(), "no keys are left");
    put(&mut member);
    member.compact(member.mvcc.revision()).unwrap();
    member.finish_compaction();
    assert!(member.shrink() > 0);
    let part = after.next_part(10, 1 << 20).unwrap().unwrap();
    let revisions: Vec<i64> = part.iter().map(|change| change.present_revision).collect();
    assert_eq!(revisions, [101]);
    assert!(matches!(restoration(), Err(Error::Compacted)));
}

#[test]
fn a_page_after_a_key_outside_of_the_prefix_contains_only_keys_with_the_prefix() {
    let mut member = Member::open(&MemFs::new());
    ["a", "b/1", "b/2", "c"].iter().for_each(|key| drop(member.put(key, "value")));
    let limits = PageLimits { entries: 10, bytes: 1000 };
    for (after, keys) in [("a", 2), ("c", 0)] {
        let query = ListQuery { prefix: "b/".into(), after: after.into(), ..ListQuery::default() };
        let page = member.views.latest().list(&query, &KeyRanges::all(), limits).unwrap();
        assert_eq!(page.entries.len(), keys, "after {after}");
    }
}

#[test]
fn a_change_after_a_revision_is_found() {
    let mut member = Member::open(&MemFs::new());
    ["a", "b", "c"].iter().for_each(|key| drop(member.put(key, "value")));
    member.delete("b");
    let view = member.views.latest();
    let changed = |range, revision| view.changed_after(range, revision, |_| true);
    assert_eq!(changed(KeyRange::ALL, 4).as_deref(), Some(&b"b"[..]));
    assert_eq!(changed(KeyRange::ALL, 5), None);
    assert_eq!(changed(KeyRange::From(b"c"), 3).as_deref(), Some(&b"c"[..]));
    assert_eq!(changed(KeyRange::One(b"a"), 2), None);
}

#[test]
fn revisions_that_cannot_be_read_are_rejected() {
    let mut member = Member::open(&MemFs::new());
    (0..5).for_each(|_| drop(member.put("a", "value")));
    member.compact(4).unwrap();
    let view = member.views.latest();
    let limits = PageLimits { entries: 10, bytes: 1000 };
    for (revision, is_compacted) in [(3, true), (7, false)] {
        let query = ListQuery { revision, ..ListQuery::default() };
        let text = SearchText::new("", false);
        let search = SearchQuery { prefix: Bytes::new(), text, revision, with_deleted: false };
        let errors = [
            view.list(&query, &KeyRanges::all(), limits).map(drop).unwrap_err(),
            view.search(&search, &KeyRanges::all(), b"", limits).map(drop).unwrap_err(),
            view.restoration(&"a".into(), &Bytes::new(), revision, |_| true).map(drop).unwrap_err(),
        ];
        for error in errors {
            assert_eq!(matches!(error, Error::Compacted), is_compacted, "{error}");
            assert_eq!(matches!(error, Error::FutureRev), !is_compacted, "{error}");
        }
    }
}

/// Otherwise, other large reads would wait.
#[test]
fn a_search_stops_after_a_step() {
    let mut member = Member::open(&MemFs::new());
    let mut txn = member.mvcc.begin(&mut member.store);
    let long = "x".repeat(1 << 20);
    for number in 0..20 {
        txn.put(Bytes::from(format!("{number:02}{long}")), b"", 0);
    }
    txn.end();
    member.commit();
    let text = SearchText::new("none", false);
    let query = SearchQuery { prefix: Bytes::new(), text, revision: 0, with_deleted: false };
    let limits = PageLimits { entries: 10, bytes: 1000 };
    let view = member.views.latest();
    let step = view.search(&query, &KeyRanges::all(), b"", limits).unwrap();
    assert!(step.searched < 20 && step.next.is_some(), "{} keys", step.searched);
}
