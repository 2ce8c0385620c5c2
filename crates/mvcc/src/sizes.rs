//! The space that keys need in the store, by prefix. The sizes come from the index in memory, and no record is read.

use crate::index::{History, Item, KeyRange, Space};
use crate::read::Read as _;
use crate::view::View;
use bytes::Bytes;
use std::ops::ControlFlow;

limits::limit! {
    /// Maximum size in bytes of the name of a row (`KeySizes::name`). A row with a longer name is omitted and only
    /// counts in the total, so that the result needs little memory.
    const SIZE_NAME_BYTES_MAX: usize = 4 << 10, random_min 1;
}

/// A request for the sizes of keys.
#[derive(Clone, Debug)]
pub struct SizeQuery {
    /// Only keys with this prefix.
    pub prefix: Bytes,
    /// Keys form one row if they are equal up to this number of slashes after `prefix`. A key with fewer slashes is a
    /// row of its own. With 0, each key is a row. For example, with the prefix `/` and the depth 1, the keys `/a/x` and
    /// `/a/y` form the row `/a/`.
    pub depth: usize,
    /// Maximum number of rows, at least 1.
    pub rows: usize,
}

/// One row of the result: the space that a group of keys needs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeySizes {
    /// The common prefix of the keys up to a slash, or a whole key.
    pub name: Vec<u8>,
    /// Number of existing keys.
    pub keys: u64,
    /// Bytes of their newest records. A record contains the key, the value, and numbers such as the revisions.
    pub bytes: u64,
    /// Number of revisions that were overwritten or deleted, plus the number of tombstones.
    pub old_revisions: u64,
    /// Bytes of the records that `old_revisions` counts.
    pub old_bytes: u64,
}

impl KeySizes {
    fn add(&mut self, history: History<'_>) {
        let mut items = history.iter();
        let bytes = |item: &Item| item.location().value_len() as u64;
        if !history.newest().is_tombstone() {
            self.keys += 1;
            self.bytes += items.next_back().map_or(0, bytes);
        }
        for item in items {
            self.old_revisions += 1;
            self.old_bytes += bytes(item);
        }
    }

    fn merge(&mut self, other: &Self) {
        self.keys += other.keys;
        self.bytes += other.bytes;
        self.old_revisions += other.old_revisions;
        self.old_bytes += other.old_bytes;
    }
}

impl View {
    /// Returns the space of the keys in a range. This takes a few microseconds for any number of keys.
    #[must_use]
    pub fn space(&self, range: KeyRange<'_>) -> Space {
        self.scope().index.space(range)
    }

    /// See [`crate::index::Index::added`].
    #[must_use]
    pub fn added_space(&self) -> Space {
        self.scope().index.added()
    }

    /// Returns the rows that need the most space, largest first, and the total of all keys with the prefix. Returns
    /// `None` if `is_cancelled` returns true.
    ///
    /// This visits all keys with the prefix, which takes up to a second for each million.
    #[must_use]
    pub fn key_sizes(
        &self,
        query: &SizeQuery,
        is_cancelled: impl Fn() -> bool,
    ) -> Option<(Vec<KeySizes>, KeySizes)> {
        let mut rows = Rows { largest: Vec::new(), max: query.rows, total: KeySizes::default() };
        // The index is sorted, so the keys of a row follow each other. `is_folder` is true if the name of `row` is a
        // prefix that further keys can share.
        let (mut row, mut is_folder) = (KeySizes::default(), false);
        let first = std::cmp::max(&query.prefix[..], b"\0");
        // Keys that were deleted before a move to their prefix. A row would show their names to the new owner.
        let mut hidden = KeySizes::default();
        // The argument `since` of `visit` is 0, so that no key is skipped because of its age.
        let visited = self.scope().index.visit(KeyRange::From(first), 0, |key, history| {
            if !key.starts_with(&query.prefix) || is_cancelled() {
                return ControlFlow::Break(());
            }
            let newest = history.newest();
            if newest.is_tombstone() && newest.main() < self.gaps().moved_at(key) {
                hidden.add(history);
                return ControlFlow::Continue(());
            }
            if !is_folder || !key.starts_with(&row.name) {
                let folder = folder(key, query);
                is_folder = folder.is_some();
                let name = folder.unwrap_or(key).to_vec();
                rows.add(std::mem::replace(&mut row, KeySizes { name, ..KeySizes::default() }));
            }
            row.add(history);
            ControlFlow::Continue(())
        });
        if visited.is_break() && is_cancelled() {
            return None;
        }
        rows.add(row);
        rows.total.merge(&hidden);
        rows.sort_and_truncate();
        Some((rows.largest, KeySizes { name: query.prefix.to_vec(), ..rows.total }))
    }
}

/// Returns the part of a key up to slash number `query.depth` after the prefix, or `None` if the key has fewer slashes.
fn folder<'a>(key: &'a [u8], query: &SizeQuery) -> Option<&'a [u8]> {
    let mut slashes =
        key.iter().enumerate().skip(query.prefix.len()).filter(|(_, byte)| **byte == b'/');
    let (last, _) = slashes.nth(query.depth.checked_sub(1)?)?;
    Some(&key[..=last])
}

/// Collects the `max` rows that need the most space, and the total of all rows.
struct Rows {
    largest: Vec<KeySizes>,
    max: usize,
    total: KeySizes,
}

impl Rows {
    fn add(&mut self, row: KeySizes) {
        self.total.merge(&row);
        if row.keys + row.old_revisions > 0 && row.name.len() <= SIZE_NAME_BYTES_MAX.get() {
            self.largest.push(row);
        }
        // Sort only from time to time: when there are more than twice as many rows as requested, and more than 64.
        if self.largest.len() > self.max.saturating_mul(2).max(64) {
            self.sort_and_truncate();
        }
    }

    fn sort_and_truncate(&mut self) {
        self.largest.sort_by_key(|row| std::cmp::Reverse(row.bytes + row.old_bytes));
        self.largest.truncate(self.max);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Member;

    /// Returns each row, and then the total, as `<name> <keys> <old revisions>`. The name of the total is `prefix`.
    fn sizes(member: &Member, prefix: &'static str, depth: usize, rows_max: usize) -> Vec<String> {
        let query = SizeQuery { prefix: prefix.into(), depth, rows: rows_max };
        let (rows, total) = member.mvcc.views().latest().key_sizes(&query, || false).unwrap();
        let text = |row: &KeySizes| {
            let KeySizes { name, keys, old_revisions, bytes, old_bytes } = row;
            assert_eq!(
                (*keys == 0, *old_revisions == 0),
                (*bytes == 0, *old_bytes == 0),
                "{row:?}"
            );
            format!("{} {keys} {old_revisions}", String::from_utf8_lossy(name))
        };
        rows.iter().chain([&total]).map(text).collect()
    }

    #[test]
    fn sizes_are_grouped_by_slash_separated_prefixes() {
        let mut member = Member::new();
        for key in ["/a/1/x", "/a/1/y", "/a/1/y", "/a/2", "/b/1", "c"] {
            member.put(key, &"v".repeat(if key == "/b/1" { 300 } else { 1 }));
        }
        assert_eq!(sizes(&member, "", 1, 9), ["/ 4 1", "c 1 0", " 5 1"]);
        assert_eq!(sizes(&member, "/", 1, 9), ["/b/ 1 0", "/a/ 3 1", "/ 4 1"]);
        assert_eq!(sizes(&member, "/", 2, 9), ["/b/1 1 0", "/a/1/ 2 1", "/a/2 1 0", "/ 4 1"]);
        assert_eq!(sizes(&member, "/a/1/", 1, 9), ["/a/1/y 1 1", "/a/1/x 1 0", "/a/1/ 2 1"]);
        assert_eq!(sizes(&member, "/a", 1, 9), ["/a/ 3 1", "/a 3 1"]);
        assert_eq!(
            sizes(&member, "/", 1, 1),
            ["/b/ 1 0", "/ 4 1"],
            "the total includes the omitted rows"
        );
        assert_eq!(sizes(&member, "d", 1, 9), ["d 0 0"]);
        let _limit = SIZE_NAME_BYTES_MAX.set(3);
        assert_eq!(sizes(&member, "/", 2, 9), ["/ 4 1"]);
        assert_eq!(sizes(&member, "/", 1, 9), ["/b/ 1 0", "/a/ 3 1", "/ 4 1"]);
    }

    #[test]
    fn the_largest_of_many_rows_are_returned() {
        let mut member = Member::new();
        for number in 0..200 {
            let value = "v".repeat(if number == 20 { 300 } else { 1 });
            member.put(&format!("{number:03}"), &value);
        }
        assert_eq!(sizes(&member, "", 1, 1), ["020 1 0", " 200 0"]);
    }

    #[test]
    fn a_deleted_key_counts_as_old_revisions() {
        let mut member = Member::new();
        member.put("/a/1", "1");
        let mut txn = member.mvcc.begin(&mut member.store);
        txn.delete_range(b"/a/1", b"");
        txn.end();
        member.commit();
        assert_eq!(sizes(&member, "/", 1, 9), ["/a/ 0 2", "/ 0 2"]);
    }

    #[test]
    fn a_cancelled_request_has_no_result() {
        let mut member = Member::new();
        member.put("a", "1");
        let query = SizeQuery { prefix: Bytes::new(), depth: 1, rows: 1 };
        assert_eq!(member.mvcc.views().latest().key_sizes(&query, || true), None);
    }
}
