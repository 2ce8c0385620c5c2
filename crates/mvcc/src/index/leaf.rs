//! A leaf of the index: a few dozen keys with their histories in a few allocations.
//!
//! Invariant: the leaf itself contains the newest revisions of each key, 1 to `LEAF_REVISIONS_MAX` of them. All older
//! ones are in [`OlderRevisions`].
//!
//! A key is *live* if its newest revision is not a deletion (tombstone). `index` is the position of a key in the leaf.

use super::history::{self, History};
use super::item::Item;
use super::keys::{Keys, reserve_space};
use super::older_revisions::OlderRevisions;
use super::space::Space;
use std::ops::Range;
use std::sync::Arc;

limits::limit! {
    /// Maximum number of keys of a leaf of the index. A higher limit makes writes slower, because a write copies the
    /// whole leaf if a reader uses it. A lower limit needs more leaves, and so more memory.
    pub(crate) const LEAF_KEYS_MAX: usize = 48, random_min 1;
    /// Total size in bytes of the keys of a leaf above which a write splits it, unless it has a single key. A write
    /// copies the whole leaf if a reader uses it.
    pub(crate) const LEAF_KEY_BYTES_MAX: usize = 16 << 10, random_min 1;
    /// Maximum number of revisions of a key in its leaf. When a further revision is added, all previous ones move to
    /// `OlderRevisions` together, which is faster than moving one with each write.
    const LEAF_REVISIONS_MAX: usize = 4, random_min 1;
}

#[derive(Debug, Default)]
pub(crate) struct Leaf {
    /// The keys, in ascending order. The number that `Keys` stores with each key is the end offset of the key's
    /// revisions in `items`. `keys.number(index)` returns one end offset, and `keys.key_numbers()` returns all of them.
    keys: Keys,
    /// The newest revisions of all keys, in the order of the keys.
    items: Vec<Item>,
    /// The revisions that are no longer in `items`. `older.change(index)` returns a mutable reference to those of one
    /// key.
    older: OlderRevisions,
}

impl Clone for Leaf {
    /// Copies the leaf with space for another revision, because most copies are made just before one is added.
    fn clone(&self) -> Self {
        let mut items = Vec::with_capacity(self.items.len() + 1);
        items.extend_from_slice(&self.items);
        Self { keys: self.keys.clone(), items, older: self.older.clone() }
    }
}

/// The changes of a subtree's counters, which the nodes above it must add to theirs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Delta {
    pub space: Space,
    /// Change of the number of keys.
    pub keys: i64,
}

impl Leaf {
    pub(crate) fn len(&self) -> usize {
        self.keys.len()
    }

    pub(crate) fn key(&self, index: usize) -> &[u8] {
        self.keys.get(index)
    }

    /// Returns all keys, one after the other without separators.
    pub(crate) fn key_bytes(&self) -> &[u8] {
        self.keys.all_bytes()
    }

    pub(crate) fn find(&self, key: &[u8]) -> Result<usize, usize> {
        self.keys.find(key)
    }

    /// Returns the number of keys that are less than `key`.
    pub(crate) fn count_below(&self, key: &[u8]) -> usize {
        self.keys.count_below(key)
    }

    /// Returns true if the leaf exceeds a limit, so that it must be split.
    pub(crate) fn exceeds_limit(&self) -> bool {
        self.len() > LEAF_KEYS_MAX.get()
            || (self.keys.byte_len() > LEAF_KEY_BYTES_MAX.get() && self.len() > 1)
    }

    /// Returns true if the leaf should be joined with a neighbor.
    pub(crate) fn is_sparse(&self) -> bool {
        self.len() < LEAF_KEYS_MAX.get() / 4
    }

    /// Returns true if the keys of both leaves fit into one. The joined leaf may have three quarters of `LEAF_KEYS_MAX`
    /// keys, so that further keys fit. The limit on bytes has no such margin.
    pub(crate) fn fits(&self, other: &Self) -> bool {
        let bytes = self.keys.byte_len() + other.keys.byte_len();
        self.len() + other.len() <= LEAF_KEYS_MAX.get() * 3 / 4 && bytes <= LEAF_KEY_BYTES_MAX.get()
    }

    /// Returns the start of a key's revisions in `items`.
    #[inline]
    fn start(&self, index: usize) -> usize {
        if index == 0 { 0 } else { self.end(index - 1) }
    }

    /// Returns the end of a key's revisions in `items`, which `keys` stores as the key's number.
    #[inline]
    fn end(&self, index: usize) -> usize {
        self.keys.number(index) as usize
    }

    #[inline]
    pub(crate) fn history(&self, index: usize) -> History<'_> {
        let recent = &self.items[self.start(index)..self.end(index)];
        History::in_leaf(recent, &self.older, index)
    }

    /// Returns the space of the keys at some positions.
    pub(crate) fn space(&self, positions: Range<usize>) -> Space {
        positions.map(|index| Space::of_history(self.history(index))).sum()
    }

    /// Returns the highest main revision of any key, or 0 if the leaf is empty.
    pub(crate) fn newest(&self) -> i64 {
        let newest = (0..self.len()).map(|index| self.history(index).newest().main());
        newest.max().unwrap_or_default()
    }

    /// Appends a revision to the history of `key`. Inserts the key if the leaf does not have it.
    pub(crate) fn push(&mut self, key: &[u8], item: Item) -> Delta {
        let added = Space::of_item(&item);
        match self.find(key) {
            Ok(index) => {
                let newest = self.history(index).newest();
                debug_assert!(newest.revision() < item.revision(), "revisions are ascending");
                let space = added - Space::of_present(newest);
                self.append_item(index, item);
                Delta { space, keys: 0 }
            }
            Err(index) => {
                let start = self.start(index);
                self.keys.insert(index, key, u32_of(start));
                reserve_space(&mut self.items, 1);
                self.items.insert(start, item);
                // Move the end offsets of this key and of all later keys.
                self.keys.key_numbers()[index..].iter_mut().for_each(|end| *end += 1);
                self.older.insert(index);
                Delta { space: added, keys: 1 }
            }
        }
    }

    /// Appends a revision to the key at `index`. If the key already has `LEAF_REVISIONS_MAX` revisions in `items`,
    /// moves all of them to `older`.
    fn append_item(&mut self, index: usize, item: Item) {
        let (start, end) = (self.start(index), self.end(index));
        if end - start < LEAF_REVISIONS_MAX.get() {
            reserve_space(&mut self.items, 1);
            self.items.insert(end, item);
            self.keys.key_numbers()[index..].iter_mut().for_each(|end| *end += 1);
            return;
        }
        let older = Arc::make_mut(self.older.change(index).get_or_insert_default());
        self.items[start..end].iter().for_each(|item| older.push(*item));
        self.items[start] = item;
        self.remove_items(index, start + 1, end);
    }

    /// Removes the revisions `from..to` in `items`, which belong to the key at `index`.
    fn remove_items(&mut self, index: usize, from: usize, to: usize) {
        self.items.drain(from..to);
        self.keys.key_numbers()[index..].iter_mut().for_each(|end| *end -= u32_of(to - from));
    }

    /// Appends a key, which must be greater than all keys of the leaf. `items` are its revisions in ascending order,
    /// and must not be empty.
    pub(crate) fn append_key(&mut self, key: &[u8], items: &[Item]) {
        let (old, recent) = items.split_at(items.len().saturating_sub(LEAF_REVISIONS_MAX.get()));
        reserve_space(&mut self.items, recent.len());
        self.items.extend_from_slice(recent);
        if !old.is_empty() {
            let older = Arc::make_mut(self.older.change(self.len()).get_or_insert_default());
            old.iter().for_each(|item| older.push(*item));
        }
        self.keys.insert(self.len(), key, u32_of(self.items.len()));
    }

    /// Removes the revisions of the key at `index` that a compaction at revision `main` drops, and passes each of them
    /// to `dropped`. Removes the key if no revision remains.
    pub(crate) fn prune(
        &mut self,
        index: usize,
        main: i64,
        dropped: &mut impl FnMut(&Item),
    ) -> Delta {
        let (start, end) = (self.start(index), self.end(index));
        // A compaction keeps the newest revision of a live key, so only the history shrinks.
        let mut space = Space::default();
        let dropped = &mut |item: &Item| {
            space.all_bytes -= item.bytes();
            dropped(item);
        };
        let mut recent = self.items[start..end].to_vec();
        if self.older.get(index).is_some() {
            history::prune(&mut recent, self.older.change(index), main, dropped);
            self.older.release_if_empty();
        } else {
            history::prune(&mut recent, &mut None, main, dropped);
        }
        // A compaction drops the oldest revisions, so the key keeps its last `recent.len()` revisions in `items`.
        self.remove_items(index, start, end - recent.len());
        if !recent.is_empty() {
            return Delta { space, keys: 0 };
        }
        self.keys.remove(index);
        self.older.remove(index);
        Delta { space, keys: -1 }
    }

    pub(crate) fn split_off(&mut self, index: usize) -> Self {
        let start = self.start(index);
        let mut keys = self.keys.split_off(index);
        keys.key_numbers().iter_mut().for_each(|end| *end -= u32_of(start));
        let items = self.items.split_off(start);
        Self { keys, items, older: self.older.split_off(index) }
    }

    /// Appends the keys of the next leaf.
    pub(crate) fn append(&mut self, other: &Self) {
        let start = u32_of(self.items.len());
        self.older.append(self.len(), &other.older);
        self.keys.append(&other.keys, start);
        self.items.extend_from_slice(&other.items);
    }

    pub(crate) fn shrink(&mut self) {
        self.keys.shrink();
        self.items.shrink_to_fit();
    }

    /// Removes all keys, but keeps the memory.
    pub(crate) fn clear(&mut self) {
        self.keys.clear();
        self.items.clear();
        self.older = OlderRevisions::default();
    }
}

fn u32_of(len: usize) -> u32 {
    u32::try_from(len).expect("a leaf has few items")
}

pub(crate) fn i64_of(count: usize) -> i64 {
    i64::try_from(count).expect("counts fit into 63 bits")
}

#[cfg(test)]
mod tests {
    use super::*;
    use backend::{Location, Revision};
    use std::collections::BTreeMap;

    fn put(main: i64) -> Item {
        Item::put(Revision { main, sub: 0 }, 1, main, Location::default())
    }

    #[test]
    fn older_revisions_move_out_of_the_leaf_when_a_key_exceeds_the_limit() {
        let _limit = LEAF_REVISIONS_MAX.set(3);
        let mut leaf = Leaf::default();
        let mut counts_in_leaf = Vec::new();
        for main in 1..=7 {
            leaf.push(b"key", put(main));
            leaf.push(b"other", put(100 + main));
            // For the first key, `end` is the number of its revisions in `items`.
            counts_in_leaf.push(leaf.end(0));
            assert!(leaf.history(0).iter().map(Item::main).eq(1..=main));
        }
        assert_eq!(counts_in_leaf, [1, 2, 3, 1, 2, 3, 1]);
        let mut leaf = Leaf::default();
        leaf.append_key(b"key", &[1, 2, 3, 4, 5].map(put));
        assert_eq!((leaf.end(0), leaf.history(0).len()), (3, 5));
    }

    /// Checks that the leaf has the same keys as `model`, with the same main revisions.
    fn check(leaf: &Leaf, model: &BTreeMap<u8, Vec<i64>>) {
        assert_eq!(leaf.len(), model.len());
        for (index, (key, mains)) in model.iter().enumerate() {
            assert_eq!(leaf.key(index), [*key]);
            let found: Vec<_> = leaf.history(index).iter().map(Item::main).collect();
            assert_eq!(found, *mains, "key {key} of {model:?}");
        }
    }

    #[test]
    fn each_key_keeps_its_revisions_when_leaves_are_split_and_joined() {
        let _limit = LEAF_REVISIONS_MAX.set(2);
        for seed in 0..300 {
            let mut random = testkit::Rng::new(seed);
            let (mut leaf, mut model) = (Leaf::default(), BTreeMap::<_, Vec<_>>::new());
            for main in 1..200 {
                let key = random.below(12);
                match random.below(12) {
                    0 if model.contains_key(&key) => {
                        // Remove all revisions, in the same way as a compaction after a deletion.
                        let index = leaf.find(&[key]).unwrap();
                        let revision = Revision { main, sub: 0 };
                        leaf.push(&[key], Item::tombstone(revision, Location::default()));
                        leaf.prune(index, main + 1, &mut |_| ());
                        model.remove(&key);
                    }
                    1 if leaf.len() > 1 => {
                        let index = 1 + random.below(leaf.len() - 1);
                        let right = leaf.split_off(index);
                        let (first, _) = model.iter().nth(index).unwrap();
                        let right_model = model.clone().split_off(first);
                        check(&right, &right_model);
                        leaf.append(&right);
                    }
                    _ => {
                        leaf.push(&[key], put(main));
                        model.entry(key).or_default().push(main);
                    }
                }
                check(&leaf, &model);
            }
        }
    }
}
