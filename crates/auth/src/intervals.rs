//! The key ranges that a user may read or write, and the check whether they cover a request.
//!
//! Compat: a copy of etcd's red-black interval tree (`pkg/adt/interval_tree.go`; Cormen et al., Introduction to
//! Algorithms, chapters 13 and 14), with the same arrangement of nodes (shape). The shape does not affect the result
//! for a valid range. But for a reversed range, which ends before its first key, the result depends on which nodes the
//! search visits. A transaction can contain such a range, and all members, whether they run etcd or Quorate, must
//! compute the same result.
//!
//! Invariants: the same insertions in the same order produce the same shape. An empty bound is greater than every key.

use bytes::Bytes;
use std::cmp::Ordering;

/// The ranges that are permitted for reads, or for writes.
#[derive(Clone, Debug)]
pub(crate) struct Intervals {
    nodes: Vec<Node>,
    root: usize,
}

/// The keys in `[begin, end)`; an empty `end` is greater than every key.
#[derive(Clone, Debug)]
pub(crate) struct Interval {
    pub begin: Bytes,
    pub end: Bytes,
}

#[derive(Clone, Debug)]
struct Node {
    interval: Interval,
    /// The highest end of all intervals in this subtree.
    max: Bytes,
    /// The left and the right child.
    children: [usize; 2],
    parent: usize,
    red: bool,
}

/// The index for a missing child, parent or root. All other indexes refer to `Intervals::nodes`.
const NONE: usize = usize::MAX;
const LEFT: usize = 0;
const RIGHT: usize = 1;

/// Compares bounds; an empty bound is the highest.
fn compare(a: &[u8], b: &[u8]) -> Ordering {
    a.is_empty().cmp(&b.is_empty()).then_with(|| a.cmp(b))
}

/// Same as [`Interval::position`] for the interval of a single key, without creating that interval.
fn key_position(key: &[u8], other: &Interval) -> Ordering {
    if compare(key, &other.begin).is_lt() {
        Ordering::Less
    } else if compare(key, &other.end).is_ge() {
        Ordering::Greater
    } else {
        Ordering::Equal
    }
}

impl Interval {
    /// Returns the interval that contains only this key.
    pub(crate) fn point(key: &[u8]) -> Self {
        let end = [key, &[0]].concat();
        Self { begin: Bytes::copy_from_slice(key), end: end.into() }
    }

    /// Returns `Less` if this interval is entirely before `other`, `Greater` if it is entirely after `other`, and
    /// `Equal` if they overlap.
    fn position(&self, other: &Self) -> Ordering {
        let before = compare(&self.begin, &other.begin).is_lt();
        if before && compare(&self.end, &other.begin).is_le() {
            Ordering::Less
        } else if compare(&self.begin, &other.end).is_ge() {
            Ordering::Greater
        } else {
            Ordering::Equal
        }
    }
}

impl Default for Intervals {
    fn default() -> Self {
        Self { nodes: Vec::new(), root: NONE }
    }
}

impl Intervals {
    /// Adds an interval. Duplicates are kept. Compat: intervals with the same start are ordered by their ends, as in
    /// etcd 3.7.4. etcd 3.6.17 compares only the starts, so its tree can have another shape.
    pub(crate) fn insert(&mut self, interval: Interval) {
        let (mut parent, mut side, mut at) = (NONE, LEFT, self.root);
        while at != NONE {
            let other = &self.nodes[at].interval;
            let order = compare(&interval.begin, &other.begin);
            let order = order.then_with(|| compare(&interval.end, &other.end));
            (parent, side) = (at, if order.is_lt() { LEFT } else { RIGHT });
            at = self.nodes[at].children[side];
        }
        let new = self.nodes.len();
        let max = interval.end.clone();
        let mut ancestor = parent;
        while ancestor != NONE {
            if compare(&self.nodes[ancestor].max, &max).is_lt() {
                self.nodes[ancestor].max = max.clone();
            }
            ancestor = self.nodes[ancestor].parent;
        }
        self.nodes.push(Node { interval, max, children: [NONE; 2], parent, red: true });
        match parent {
            NONE => self.root = new,
            parent => self.nodes[parent].children[side] = new,
        }
        self.balance(new);
    }

    /// Returns true if any interval contains the key.
    pub(crate) fn contains_key(&self, key: &[u8]) -> bool {
        self.containing(key).is_some()
    }

    /// Returns one of the intervals that contain the key.
    pub(crate) fn containing(&self, key: &[u8]) -> Option<&Interval> {
        let mut at = self.root;
        while at != NONE && key_position(key, &self.nodes[at].interval).is_ne() {
            let [left, right] = self.nodes[at].children;
            // If no interval on the left ends after the key, only one on the right can contain it.
            let goes_left = left != NONE && compare(&self.nodes[left].max, key).is_gt();
            at = if goes_left { left } else { right };
        }
        self.nodes.get(at).map(|node| &node.interval)
    }

    /// Returns true if the intervals together contain all keys of a range.
    pub(crate) fn contains_range(&self, range: &Interval) -> bool {
        // The union of the intervals that were visited so far. The visit stops at the first gap.
        let mut union: Option<Interval> = None;
        let has_no_gap = self.visit(self.root, range, &mut |next| {
            let Some(union) = &mut union else {
                union = Some(next.clone());
                return true;
            };
            if compare(&union.end, &next.begin).is_lt() {
                return false;
            }
            if compare(&next.end, &union.end).is_gt() {
                union.end = next.end.clone();
            }
            true
        });
        let covers_range = |union: Interval| {
            compare(&union.begin, &range.begin).is_le() && compare(&union.end, &range.end).is_ge()
        };
        has_no_gap && union.is_some_and(covers_range)
    }

    /// Returns the first key and the exclusive end of each interval, in any order. `None` means that there is no end.
    pub(crate) fn ranges(&self) -> impl Iterator<Item = (Bytes, Option<Bytes>)> {
        let intervals = self.nodes.iter().map(|node| &node.interval);
        // An empty bound is greater than every key, so an interval with an empty `begin` contains no key.
        let intervals = intervals.filter(|interval| !interval.begin.is_empty());
        intervals.map(|Interval { begin, end }| {
            (begin.clone(), Some(end.clone()).filter(|end| !end.is_empty()))
        })
    }

    /// Calls `callback` for the intervals in the subtree `at` that overlap the range, in ascending order. As soon as
    /// `callback` returns false, stops and returns false.
    fn visit(
        &self,
        at: usize,
        range: &Interval,
        callback: &mut impl FnMut(&Interval) -> bool,
    ) -> bool {
        if at == NONE {
            return true;
        }
        let node = &self.nodes[at];
        let [left, right] = node.children;
        match range.position(&node.interval) {
            Ordering::Less => self.visit(left, range, callback),
            Ordering::Greater => {
                // As in etcd, skip the whole subtree unless the range overlaps the span from this node's start to the
                // highest end in the subtree. `Less` means that all intervals of the subtree end before the range.
                // `Greater` can only result if the range or this node's interval is empty or reversed.
                let span = Interval { begin: node.interval.begin.clone(), end: node.max.clone() };
                span.position(range).is_ne()
                    || (self.visit(left, range, callback) && self.visit(right, range, callback))
            }
            Ordering::Equal => {
                self.visit(left, range, callback)
                    && callback(&node.interval)
                    && self.visit(right, range, callback)
            }
        }
    }

    fn is_red(&self, at: usize) -> bool {
        at != NONE && self.nodes[at].red
    }

    /// Restores the red-black invariants by recolouring and rotating, from the new red node `at` upwards.
    fn balance(&mut self, mut at: usize) {
        while self.is_red(self.nodes[at].parent) {
            let parent = self.nodes[at].parent;
            // A red node is never the root, so it has a parent.
            let grandparent = self.nodes[parent].parent;
            let side = self.side(grandparent, parent);
            let uncle = self.nodes[grandparent].children[1 - side];
            if self.is_red(uncle) {
                self.nodes[parent].red = false;
                self.nodes[uncle].red = false;
                self.nodes[grandparent].red = true;
                at = grandparent;
                continue;
            }
            if self.side(parent, at) != side {
                at = parent;
                self.rotate(at, side);
            }
            let parent = self.nodes[at].parent;
            self.nodes[parent].red = false;
            self.nodes[grandparent].red = true;
            self.rotate(grandparent, 1 - side);
        }
        self.nodes[self.root].red = false;
    }

    /// Returns `LEFT` if `child` is the left child of `parent`, and otherwise `RIGHT`.
    fn side(&self, parent: usize, child: usize) -> usize {
        if self.nodes[parent].children[LEFT] == child { LEFT } else { RIGHT }
    }

    /// Rotates a node down to `side`. Its child on the other side replaces it.
    fn rotate(&mut self, at: usize, side: usize) {
        let new_root = self.nodes[at].children[1 - side];
        let moved_child = self.nodes[new_root].children[side];
        let parent = self.nodes[at].parent;
        self.nodes[at].children[1 - side] = moved_child;
        if moved_child != NONE {
            self.nodes[moved_child].parent = at;
        }
        if parent == NONE {
            self.root = new_root;
        } else {
            let side = self.side(parent, at);
            self.nodes[parent].children[side] = new_root;
        }
        self.nodes[new_root].parent = parent;
        self.nodes[new_root].children[side] = at;
        self.nodes[at].parent = new_root;
        self.update_max(at);
        self.update_max(new_root);
    }

    fn update_max(&mut self, at: usize) {
        let node = &self.nodes[at];
        let below = node.children.into_iter().filter(|child| *child != NONE);
        let ends = below.map(|child| &self.nodes[child].max);
        let max = ends.fold(
            &node.interval.end,
            |max, end| {
                if compare(end, max).is_gt() { end } else { max }
            },
        );
        self.nodes[at].max = max.clone();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn interval(begin: &'static [u8], end: &'static [u8]) -> Interval {
        Interval { begin: Bytes::from_static(begin), end: Bytes::from_static(end) }
    }

    fn tree_of(intervals: &[(&'static [u8], &'static [u8])]) -> Intervals {
        let mut all = Intervals::default();
        for (begin, end) in intervals {
            all.insert(interval(begin, end));
        }
        all
    }

    #[test]
    fn intervals_cover_a_range_only_if_they_leave_no_gap_in_it() {
        let granted = tree_of(&[(b"a", b"c"), (b"c", b"e"), (b"f", b"")]);
        for (begin, end, covered) in [
            (&b"a"[..], &b"e"[..], true),
            (b"b", b"d", true),
            (b"a", b"f", false),
            (b"e", b"f", false),
            (b"f", b"", true),
            (b"g", b"z", true),
            (b"a", b"", false),
            (b"", b"", false),
        ] {
            let range = Interval { begin: begin.into(), end: end.into() };
            assert_eq!(granted.contains_range(&range), covered, "{range:?}");
        }
        assert!(granted.contains_key(b"dz") && !granted.contains_key(b"e"));
        assert!(!Intervals::default().contains_key(b"a"));
        assert!(!Intervals::default().contains_range(&interval(b"a", b"b")));
    }

    #[test]
    fn range_checks_match_etcd_even_for_reversed_ranges() {
        let key = |key: u8| Bytes::copy_from_slice(&[b'a' + key]);
        let mut granted = Intervals::default();
        // Inserts 30 overlapping intervals in an irregular order. After each one, checks all ranges between 48 keys,
        // including the reversed ones, and adds the results to an FNV-1a hash.
        let mut hash = 2_166_136_261_u32;
        let mut first = 0;
        for i in 0..30 {
            granted.insert(Interval { begin: key(first), end: key(first + 1 + i % 7) });
            first = (first + 17) % 40;
            for (begin, end) in (0..48).flat_map(|begin| (0..48).map(move |end| (begin, end))) {
                let range = Interval { begin: key(begin), end: key(end) };
                let permitted = u32::from(granted.contains_range(&range));
                hash = (hash ^ permitted).wrapping_mul(16_777_619);
            }
        }
        // The hash that the same steps produce with `adt.IntervalTree` of etcd 3.7.4.
        assert_eq!(hash, 0x87b7_997e);
    }

    #[test]
    fn single_keys_are_found_regardless_of_insertion_order() {
        let key = |nth: usize| [b'a' + u8::try_from(nth).expect("the key number fits in a byte")];
        // Each step is coprime to 11, so every key is granted once.
        for step in 1..11 {
            let mut granted = Intervals::default();
            for nth in 0..11 {
                granted.insert(Interval::point(&key(nth * step % 11)));
                let all_found = (0..=nth).all(|nth| granted.contains_key(&key(nth * step % 11)));
                assert!(all_found, "step {step}, after {} keys", nth + 1);
            }
            assert!(!granted.contains_key(b"c\0") && !granted.contains_key(b"l"));
        }
    }

    #[test]
    fn a_wide_interval_contains_its_keys_after_narrower_ones_were_added() {
        let mut granted = tree_of(&[(b"a", b"z")]);
        for key in b'b'..b'x' {
            granted.insert(Interval::point(&[key]));
            assert!(granted.contains_key(b"y"), "after {}", char::from(key));
            assert!(!granted.contains_key(b"z"), "after {}", char::from(key));
        }
    }

    proptest! {
        #[test]
        fn contains_key_and_contains_range_match_a_brute_force_check(
            granted in prop::collection::vec((0u8..40, 1u8..12), 0..40),
            requested in (0u8..50, 1u8..20),
        ) {
            let key = |key: u8| Bytes::copy_from_slice(&[b'a' + key]);
            let mut intervals = Intervals::default();
            for (begin, len) in &granted {
                intervals.insert(Interval { begin: key(*begin), end: key(begin + len) });
            }
            let is_granted = |at: u8| granted.iter().any(|(begin, len)| (*begin..begin + len).contains(&at));
            let (begin, len) = requested;
            prop_assert_eq!(intervals.contains_key(&key(begin)), is_granted(begin));
            let range = Interval { begin: key(begin), end: key(begin + len) };
            prop_assert_eq!(intervals.contains_range(&range), (begin..begin + len).all(is_granted));
        }
    }
}
