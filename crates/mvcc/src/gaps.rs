//! Raises of the revision, and the revisions that they skip (`docs/decisions/0022-a-raised-revision-leaves-a-gap.md`).
//!
//! A client can remember a revision of *another past*: of writes that this store has lost, or of the store from which its
//! keys were moved. Reads and watches that rest on such a revision fail as compacted, so that the client lists again.
//! For moved keys, the raise acts like a compaction, because their earlier history in this store is another owner's.
//!
//! ```text
//!   ... common ] [ uncertain ... last ] [ never used ] [ raised_to ...
//!                `------------ the gap --------------'
//! ```
//! Invariant: gaps do not affect how an entry is applied. A member of etcd knows none, and must reach the same state.

use crate::index::KeyRange;
use crate::{Error, Result};
use backend::{Bucket, Buckets, Store};
use bytes::Bytes;
use prost::Message;
use std::sync::Arc;

/// Key of the list in the bucket `meta`. etcd keeps such a key, and passes it on in its snapshots.
const META_KEY: &str = "quorate_gaps";

/// The effect of one raise.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Gap {
    /// The last revision that no other past can have used differently.
    #[prost(int64, tag = "1")]
    pub common: i64,
    /// The revision before the raise.
    #[prost(int64, tag = "2")]
    pub last: i64,
    /// The revision after the raise.
    #[prost(int64, tag = "3")]
    pub raised_to: i64,
    /// The range of keys that come from another store, as in a request. For them, all earlier revisions are in the gap.
    #[prost(bytes = "bytes", tag = "4")]
    key: Bytes,
    #[prost(bytes = "bytes", tag = "5")]
    range_end: Bytes,
}

#[derive(Message)]
struct StoredGaps {
    #[prost(message, repeated, tag = "1")]
    gaps: Vec<Gap>,
}

/// The gaps of a store, the oldest first. Clones are cheap.
#[derive(Clone, Debug, Default)]
pub struct Gaps(Option<Arc<[Gap]>>);

/// The arguments of [`crate::Mvcc::raise`].
#[derive(Clone, Debug, Default)]
pub struct Raise {
    /// The new revision is this far above the present one, and above `above`.
    pub amount: i64,
    /// A revision of another store.
    pub above: i64,
    /// The number of the latest revisions that another past may have used differently.
    pub uncertain: i64,
    /// The first of the keys that come from another store; empty if there are none.
    pub key: Bytes,
    /// The end of that range, as in a request.
    pub range_end: Bytes,
}

impl Gap {
    fn contains(&self, revision: i64, keys: Option<KeyRange<'_>>) -> bool {
        revision < self.raised_to
            && (revision > self.common || keys.is_some_and(|keys| self.has_moved(keys)))
    }

    fn has_moved(&self, keys: KeyRange<'_>) -> bool {
        !self.key.is_empty() && keys.overlaps(KeyRange::new(&self.key, &self.range_end))
    }
}

impl Gaps {
    /// The gaps of a store that was never raised.
    pub const NONE: &Self = &Self(None);

    pub(crate) fn load(buckets: &Buckets) -> Result<Self> {
        let Some(value) = buckets.get(Bucket::Meta, META_KEY.as_bytes()) else {
            return Ok(Self(None));
        };
        let StoredGaps { gaps } =
            StoredGaps::decode(&value[..]).map_err(|_| Error::BadMeta { key: META_KEY })?;
        Ok(Self(Some(gaps.into())))
    }

    /// Adds the gap of a raise from the revision `last`, drops the compacted gaps, and saves the list. Returns the new
    /// revision, or `None` if that would overflow.
    pub(crate) fn add(
        &mut self,
        store: &mut Store,
        last: i64,
        compact_revision: i64,
        raise: Raise,
    ) -> Option<i64> {
        let Raise { amount, above, uncertain, key, range_end } = raise;
        let raised_to = last.max(above).checked_add(amount.max(1))?;
        let common = self.before(last, uncertain.max(0)).max(1);
        let mut gaps = self.list().to_vec();
        gaps.retain(|gap| gap.raised_to > compact_revision);
        gaps.push(Gap { common, last, raised_to, key, range_end });
        let stored = StoredGaps { gaps };
        store.set(Bucket::Meta, META_KEY.as_bytes(), &stored.encode_to_vec());
        self.0 = Some(stored.gaps.into());
        Some(raised_to)
    }

    /// Returns the gaps, the oldest first. The list can lack those that are compacted.
    #[must_use]
    pub fn list(&self) -> &[Gap] {
        self.0.as_deref().unwrap_or_default()
    }

    /// Returns the gaps that end after `revision`, the newest first.
    fn after(&self, revision: i64) -> impl Iterator<Item = &Gap> {
        self.list().iter().rev().take_while(move |gap| gap.raised_to > revision)
    }

    /// Returns true if a read at `revision` rests on another past. Without `keys`, moved keys make no difference.
    #[must_use]
    pub fn hide(&self, revision: i64, keys: Option<KeyRange<'_>>) -> bool {
        self.after(revision).any(|gap| gap.contains(revision, keys))
    }

    /// Returns the revision of the last raise for a move of this key, or 0.
    pub(crate) fn moved_at(&self, key: &[u8]) -> i64 {
        let last = self.list().iter().rev().find(|gap| gap.has_moved(KeyRange::One(key)));
        last.map_or(0, |gap| gap.raised_to)
    }

    /// Returns the first revision from `revision` on that is in no gap of these keys.
    #[must_use]
    pub fn first_readable(&self, revision: i64, keys: KeyRange<'_>) -> i64 {
        let skip = |first: i64, gap: &Gap| {
            if gap.contains(first, Some(keys)) { gap.raised_to } else { first }
        };
        self.list().iter().fold(revision, skip)
    }

    /// Returns the compact revision with which a watch from `start` is canceled, if it rests on another past.
    ///
    /// A client usually starts after the last revision that it has seen. Some start at the revision in a header, so
    /// the end of a gap is a valid start too.
    #[must_use]
    pub fn end_for_watch(&self, start: i64, keys: KeyRange<'_>) -> Option<i64> {
        let gap = self.after(start).find(|gap| start > 0 && gap.contains(start - 1, Some(keys)));
        gap.map(|gap| gap.raised_to)
    }

    /// Returns the number of revisions after `from` and up to `to`, without the skipped ones.
    #[must_use]
    pub fn distance(&self, from: i64, to: i64) -> i64 {
        let skipped = |gap: &Gap| ((gap.raised_to - 1).min(to) - gap.last.max(from)).max(0);
        to - from - self.after(from).map(skipped).sum::<i64>()
    }

    /// Returns the revision that is `count` revisions before `revision`, without the skipped ones.
    #[must_use]
    pub fn before(&self, revision: i64, count: i64) -> i64 {
        let mut earlier = revision.saturating_sub(count);
        for gap in self.list().iter().rev().filter(|gap| gap.raised_to <= revision) {
            if earlier < gap.raised_to {
                earlier = earlier.saturating_sub(gap.raised_to - 1 - gap.last);
            }
        }
        earlier
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Member;
    use crate::{
        KeyRanges, ListQuery, PageLimits, RangeQuery, Read as _, SearchQuery, SearchText, SizeQuery,
    };

    const PAGE: PageLimits = PageLimits { entries: 100, bytes: 1 << 20 };

    /// Returns a store with the revisions 2 to 5, which is then raised to 105.
    fn raised(raise: Raise) -> Member {
        let mut member = Member::new();
        for key in ["a", "b", "m/1", "b"] {
            member.put(key, "value");
        }
        member.mvcc.raise(&mut member.store, Raise { amount: 100, ..raise });
        member.commit();
        member
    }

    fn readable(member: &Member, key: &'static str) -> Vec<i64> {
        let view = member.mvcc.views().latest();
        let query = |revision| RangeQuery { key: key.into(), revision, ..RangeQuery::default() };
        (1..110).filter(|revision| view.range(&query(*revision)).is_ok()).collect()
    }

    fn watchable(member: &Member, keys: KeyRange<'_>) -> Vec<i64> {
        (0..107).filter(|start| member.mvcc.gaps().end_for_watch(*start, keys).is_none()).collect()
    }

    #[test]
    fn only_revisions_of_the_common_past_stay_valid() {
        let member = raised(Raise { uncertain: 2, ..Raise::default() });
        assert_eq!(readable(&member, "a"), [1, 2, 3, 105]);
        assert_eq!(watchable(&member, KeyRange::ALL), [0, 1, 2, 3, 4, 105, 106]);
        assert_eq!(member.mvcc.gaps().end_for_watch(5, KeyRange::ALL), Some(105));
        assert_eq!(member.mvcc.views().latest().count(KeyRange::ALL), 3, "a raise adds no key");
    }

    #[test]
    fn moved_keys_have_no_valid_revision_before_the_raise() {
        let member = raised(Raise { key: "m/".into(), range_end: "m0".into(), ..<_>::default() });
        assert_eq!(readable(&member, "m/1"), [105]);
        assert_eq!(readable(&member, "m0"), [1, 2, 3, 4, 5, 105]);
        for keys in [KeyRange::One(b"m/"), KeyRange::From(b"a"), KeyRange::Between(b"a", b"m/1")] {
            assert_eq!(watchable(&member, keys), [0, 105, 106], "{keys:?}");
        }
        for keys in [KeyRange::One(b"m"), KeyRange::From(b"m0"), KeyRange::Between(b"a", b"m/")] {
            assert_eq!(watchable(&member, keys), [0, 1, 2, 3, 4, 5, 6, 105, 106], "{keys:?}");
        }
    }

    /// Returns a store in which `m/1`, `m/2` and `z` have existed at revision 4. `m/` has moved here at 107, and has `m/1`.
    fn after_a_move() -> Member {
        let mut member = Member::new();
        for key in ["m/1", "m/2", "z"] {
            member.put(key, "former");
        }
        for key in ["m/1", "m/2", "z"] {
            let mut txn = member.mvcc.begin(&mut member.store);
            txn.delete_range(key.as_bytes(), b"");
            assert!(txn.end().is_some());
        }

        let raise =
            Raise { amount: 100, key: "m/".into(), range_end: "m0".into(), ..<_>::default() };
        member.mvcc.raise(&mut member.store, raise);
        member.put("m/1", "moved");
        member
    }

    fn history(member: &Member, key: &str) -> Vec<i64> {
        let page = member.mvcc.views().latest().revisions(key.as_bytes(), 0, false, PAGE);
        page.entries.iter().map(|revision| revision.entry.mod_revision).collect()
    }

    #[test]
    fn the_history_of_a_moved_key_starts_at_the_raise() {
        let mut member = after_a_move();
        assert_eq!(history(&member, "m/1"), [108]);
        assert_eq!(history(&member, "m/2"), [0; 0]);
        assert_eq!(history(&member, "z"), [7, 4]);

        // A move raises again if its source catches up.
        member.put("m/1", "changed");
        let raise = Raise { key: "m/".into(), range_end: "m0".into(), ..<_>::default() };
        member.mvcc.raise(&mut member.store, raise);
        member.commit();
        assert_eq!(history(&member, "m/1"), [109]);
    }

    #[test]
    fn no_list_names_a_key_from_before_a_move() {
        let member = after_a_move();
        let view = member.mvcc.views().latest();

        let text = SearchText::new("", false);
        let search = SearchQuery { prefix: Bytes::new(), text, revision: 0, with_deleted: true };
        let found = view.search(&search, &KeyRanges::all(), b"", PAGE).unwrap().page.entries;
        assert_eq!(Vec::from_iter(found.into_iter().map(|entry| entry.key)), ["m/1", "z"]);

        let list = ListQuery { prefix: "m/".into(), with_deleted: true, ..ListQuery::default() };
        assert_eq!(view.list(&list, &KeyRanges::all(), PAGE).unwrap().entries.len(), 1);

        let sizes = SizeQuery { prefix: "m/".into(), depth: 0, rows: 9 };
        let (rows, total) = view.key_sizes(&sizes, || false).unwrap();
        assert_eq!(Vec::from_iter(rows.into_iter().map(|row| row.name)), [b"m/1"]);
        assert_eq!(total.old_revisions, 4, "the hidden records still need space");
    }

    #[test]
    fn moved_keys_can_be_neither_listed_nor_restored_at_an_earlier_revision() {
        let member = after_a_move();
        let view = member.mvcc.views().latest();

        let list = |prefix: &'static str, ranges: KeyRanges| {
            let query = ListQuery { prefix: prefix.into(), revision: 4, ..ListQuery::default() };
            view.list(&query, &ranges, PAGE).map(|page| page.entries.len())
        };
        assert!(matches!(list("", KeyRanges::all()), Err(Error::Compacted)));
        assert_eq!(list("z", KeyRanges::all()).unwrap(), 1);
        assert_eq!(list("", KeyRanges::new([(Bytes::from("z"), None)])).unwrap(), 1);

        let restore = |key: &'static str| view.restoration(&key.into(), &"\0".into(), 4, |_| true);
        assert!(matches!(restore("m/2"), Err(Error::Compacted)));
        assert!(restore("z").is_ok());
    }

    #[test]
    fn a_transaction_reads_in_a_gap_as_in_etcd() {
        let mut member = raised(Raise::default());
        let txn = member.mvcc.begin(&mut member.store);
        let query = RangeQuery { key: "a".into(), revision: 50, ..RangeQuery::default() };
        assert_eq!(txn.range(&query).unwrap().count, 1);
        assert_eq!(txn.view().range(&query).unwrap().count, 1);
    }

    #[test]
    fn skipped_revisions_are_not_counted() {
        let mut member = raised(Raise::default());
        member.put("a", "later");
        member.mvcc.raise(&mut member.store, Raise { amount: 10, above: 200, ..<_>::default() });
        let (gaps, existing) = (member.mvcc.gaps(), [210, 106, 105, 5, 4, 3, 2, 1]);
        for (count, revision) in (0..).zip(existing) {
            assert_eq!(gaps.before(210, count), revision);
            assert_eq!(gaps.distance(revision, 210), count);
        }
        assert_eq!((gaps.before(106, 2), gaps.distance(50, 106)), (5, 2));
    }

    #[test]
    fn the_store_keeps_a_gap_until_a_raise_finds_it_compacted() {
        let mut member = raised(Raise::default());
        for (compact_revision, expected) in [(104, [105, 106]), (105, [106, 107])] {
            member.mvcc.compact(&mut member.store, compact_revision).unwrap();
            member.mvcc.raise(&mut member.store, Raise::default());
            let stored = Gaps::load(member.store.buckets()).unwrap();
            assert_eq!(Vec::from_iter(stored.list().iter().map(|gap| gap.raised_to)), expected);
        }
    }
}
