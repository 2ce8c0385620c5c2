//! A sort function that orders equal elements exactly as Go's `sort.Sort` does. `mvcc` uses it for sorted ranges, and
//! `auth` for the permissions of a role.
//!
//! Compat: etcd sorts with `sort.Sort`, which is not stable but deterministic (a pattern-defeating quicksort since Go
//! 1.19; Peters, arXiv:2106.05123). Clients can see the order of equal elements in a range that is sorted by revision
//! or version: keys of one transaction share their revisions, and many keys have the same version. The order is also
//! stored on disk, for the permissions of a role that start at the same key. [`sort()`] makes the same comparisons and
//! swaps as Go. Use it only where the order must match etcd's.
//!
//! Invariant: the same list and comparison produce the same permutation as `sort.Sort`.

/// Lists up to this length are sorted by insertion.
const INSERTION_MAX: usize = 12;

/// From this length on, the pivot is the median of three medians of three elements each (Tukey's "ninther").
const NINTHER_MIN: usize = 50;

/// From this length on, [`Sort::partial_insertion_sort`] may move elements.
const SHIFTING_MIN: usize = 50;

/// Maximum number of adjacent pairs in the wrong order that [`Sort::partial_insertion_sort`] corrects.
const STEPS_MAX: usize = 5;

/// Number of swaps in [`Sort::choose_pivot`] if all nine samples are in descending order: four medians with three swaps
/// each.
const SWAPS_MAX: usize = 12;

/// Sorts `list` in the same order as Go's `sort.Sort`.
pub fn sort<T>(list: &mut [T], less: impl Fn(&T, &T) -> bool) {
    // The number of bits in the length, which is about its binary logarithm.
    let bad_pivots_left = usize::BITS - list.len().leading_zeros();
    let end = list.len();
    Sort { list, less }.pdq_sort(0, end, bad_pivots_left);
}

struct Sort<'a, T, F> {
    list: &'a mut [T],
    less: F,
}

/// The order of the sampled elements, which the whole list probably has.
#[derive(PartialEq)]
enum Hint {
    Increasing,
    Decreasing,
    Unknown,
}

impl<T, F: Fn(&T, &T) -> bool> Sort<'_, T, F> {
    fn less(&self, a: usize, b: usize) -> bool {
        (self.less)(&self.list[a], &self.list[b])
    }

    /// Sorts the elements in `[a, b)`. After `bad_pivots_left` unbalanced partitions, it switches to heapsort.
    fn pdq_sort(&mut self, mut a: usize, mut b: usize, mut bad_pivots_left: u32) {
        let (mut was_balanced, mut was_partitioned) = (true, true);
        while b - a > INSERTION_MAX {
            let len = b - a;
            if bad_pivots_left == 0 {
                return self.heap_sort(a, b);
            }
            if !was_balanced {
                self.break_patterns(a, b);
                bad_pivots_left -= 1;
            }
            let (mut pivot, mut hint) = self.choose_pivot(a, b);
            if hint == Hint::Decreasing {
                self.list[a..b].reverse();
                pivot = b - 1 - (pivot - a);
                hint = Hint::Increasing;
            }
            if was_balanced
                && was_partitioned
                && hint == Hint::Increasing
                && self.partial_insertion_sort(a, b)
            {
                return;
            }
            // The element before `a` was an earlier pivot, so no element from `a` on is less. If
            // this pivot is equal to it, the elements equal to the pivot are the smallest ones.
            if a > 0 && !self.less(a - 1, pivot) {
                a = self.partition_equal(a, b, pivot);
                continue;
            }
            let middle;
            (middle, was_partitioned) = self.partition(a, b, pivot);
            let (left, right) = (middle - a, b - middle);
            was_balanced = left.min(right) >= len / 8;
            if left < right {
                self.pdq_sort(a, middle, bad_pivots_left);
                a = middle + 1;
            } else {
                self.pdq_sort(middle + 1, b, bad_pivots_left);
                b = middle;
            }
        }
        for next in a + 1..b {
            self.insert(next, a);
        }
    }

    /// Moves the element at `from` towards `floor` until its predecessor is not greater.
    fn insert(&mut self, from: usize, floor: usize) {
        let mut at = from;
        while at > floor && self.less(at, at - 1) {
            self.list.swap(at, at - 1);
            at -= 1;
        }
    }

    fn heap_sort(&mut self, a: usize, b: usize) {
        let len = b - a;
        for root in (0..=(len - 1) / 2).rev() {
            self.sift_down(root, len, a);
        }
        for end in (0..len).rev() {
            self.list.swap(a, a + end);
            self.sift_down(0, end, a);
        }
    }

    /// Moves the element at `root` down in the heap until its children are not greater. The heap has `len` elements and
    /// starts at `a`. `root` is relative to `a`.
    fn sift_down(&mut self, mut root: usize, len: usize, a: usize) {
        loop {
            let mut child = 2 * root + 1;
            if child >= len {
                return;
            }
            if child + 1 < len && self.less(a + child, a + child + 1) {
                child += 1;
            }
            if !self.less(a + root, a + child) {
                return;
            }
            self.list.swap(a + root, a + child);
            root = child;
        }
    }

    /// Partitions `[a, b)`, so that the elements less than the pivot precede it. `pivot` is the pivot's position.
    /// Returns its new position, and whether the range was already partitioned.
    fn partition(&mut self, a: usize, b: usize, pivot: usize) -> (usize, bool) {
        self.list.swap(a, pivot);
        let (mut i, mut j) = (a + 1, b - 1);
        let mut was_partitioned = true;
        loop {
            while i <= j && self.less(i, a) {
                i += 1;
            }
            while i <= j && !self.less(j, a) {
                j -= 1;
            }
            if i > j {
                self.list.swap(j, a);
                return (j, was_partitioned);
            }
            was_partitioned = false;
            self.list.swap(i, j);
            (i, j) = (i + 1, j - 1);
        }
    }

    /// Moves the elements equal to the pivot to the start of `[a, b)`, which must contain no element less than the
    /// pivot. Returns the position of the first greater element.
    fn partition_equal(&mut self, a: usize, b: usize, pivot: usize) -> usize {
        self.list.swap(a, pivot);
        let (mut i, mut j) = (a + 1, b - 1);
        loop {
            while i <= j && !self.less(a, i) {
                i += 1;
            }
            while i <= j && self.less(a, j) {
                j -= 1;
            }
            if i > j {
                return i;
            }
            self.list.swap(i, j);
            (i, j) = (i + 1, j - 1);
        }
    }

    /// Tries to sort a nearly sorted range `[a, b)` by moving a few misplaced elements. Returns true on success.
    fn partial_insertion_sort(&mut self, a: usize, b: usize) -> bool {
        let mut at = a + 1;
        for _ in 0..STEPS_MAX {
            while at < b && !self.less(at, at - 1) {
                at += 1;
            }
            if at == b {
                return true;
            }
            if b - a < SHIFTING_MIN {
                return false;
            }
            self.list.swap(at, at - 1);
            if at - a >= 2 {
                // As in Go, the lower bound is 0 instead of `a`.
                self.insert(at - 1, 0);
            }
            let mut up = at + 1;
            while b - at >= 2 && up < b && self.less(up, up - 1) {
                self.list.swap(up, up - 1);
                up += 1;
            }
        }
        false
    }

    /// Swaps three elements with pseudo-random ones, to break patterns that lead to unbalanced partitions. The length
    /// is the seed.
    fn break_patterns(&mut self, a: usize, b: usize) {
        let len = b - a;
        let bits = usize::BITS - len.leading_zeros();
        let mask = (1_usize << bits) - 1;
        let mut random = len as u64;
        let first = a + len / 4 * 2 - 1;
        for at in first..first + 3 {
            random ^= random << 13;
            random ^= random >> 7;
            random ^= random << 17;
            let low = usize::try_from(random & mask as u64).expect("masked to a length");
            let other = if low >= len { low - len } else { low };
            self.list.swap(at, a + other);
        }
    }

    /// Returns the position of the pivot, and the probable order of the elements.
    fn choose_pivot(&self, a: usize, b: usize) -> (usize, Hint) {
        let quarter = (b - a) / 4;
        let mut samples = [a + quarter, a + 2 * quarter, a + 3 * quarter];
        let mut swaps = 0;
        if b - a >= NINTHER_MIN {
            for sample in &mut samples {
                *sample = self.median([*sample - 1, *sample, *sample + 1], &mut swaps);
            }
        }
        let pivot = self.median(samples, &mut swaps);
        let hint = match swaps {
            0 => Hint::Increasing,
            SWAPS_MAX => Hint::Decreasing,
            _ => Hint::Unknown,
        };
        (pivot, hint)
    }

    /// Returns the position of the median of three elements. Sorts only `positions`, not the list, and adds the number
    /// of swaps that this takes to `swaps`.
    fn median(&self, mut positions: [usize; 3], swaps: &mut usize) -> usize {
        for first in [0, 1, 0] {
            if self.less(positions[first + 1], positions[first]) {
                positions.swap(first, first + 1);
                *swaps += 1;
            }
        }
        positions[1]
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::RefCell;

    /// Adds the original position of an element to an FNV-1a hash. The final hash identifies the permutation.
    fn add_to_hash(hash: u32, position: usize) -> u32 {
        let bytes = [position % 256, position / 256 % 256];
        bytes.iter().fold(hash, |hash, byte| {
            (hash ^ u32::try_from(*byte).unwrap()).wrapping_mul(16_777_619)
        })
    }

    const HASH_START: u32 = 2_166_136_261;

    /// Returns pairs of a sort key and the original position. `kind` selects one of eight patterns of keys, such as
    /// random, ascending or descending ones, with many equal keys.
    fn list(kind: usize, len: u64) -> Vec<(u64, usize)> {
        let mut rng = testkit::Rng::new(len);
        let mut value = |position: u64| match kind {
            0 => rng.below(3),
            1 => rng.below(len / 4 + 1),
            2 => position / 3,
            3 => (len - position) / 3,
            4 => position * position % 7,
            5 => {
                if position < len / 2 {
                    position
                } else {
                    len - position
                }
            }
            6 if rng.below(20) == 0 => rng.below(len),
            6 => position / 2,
            _ => (position % 16 * 1000).wrapping_sub(position % 2 * (position / 16)),
        };
        (0..len).map(|position| (value(position), usize::try_from(position).unwrap())).collect()
    }

    #[test]
    fn equal_elements_have_gos_order() {
        // For each kind of list, the hashes of the permutations that Go produces: in ascending order, and with
        // `sort.Reverse`. They are from `go1.26.8`, with which etcd 3.7.1 is built.
        let expected: [[u32; 2]; 8] = [
            [0xca4c_770a, 0x0b7a_3916],
            [0x16e4_99c2, 0x6c25_6fc2],
            [0x1742_8862, 0x6bfa_cd0e],
            [0x9d9c_e9ba, 0x1742_8862],
            [0x8c90_de3a, 0xff30_291e],
            [0x7274_17da, 0x9dbb_1076],
            [0x2e80_7406, 0x661f_09ca],
            [0xa092_9192, 0x5d66_f332],
        ];
        for (kind, expected) in expected.into_iter().enumerate() {
            let mut hashes = [HASH_START; 2];
            for len in 0..600 {
                // The last nine lists are long, with about 35,000 elements.
                let len = if len > 590 { len * len / 10 } else { len };
                let (mut up, mut down) = (list(kind, len), list(kind, len));
                sort(&mut up, |a, b| a.0 < b.0);
                sort(&mut down, |a, b| b.0 < a.0);
                assert!(up.is_sorted_by_key(|item| item.0));
                assert!(down.is_sorted_by(|a, b| a.0 >= b.0));
                for (hash, list) in hashes.iter_mut().zip([up, down]) {
                    *hash = list.iter().fold(*hash, |hash, item| add_to_hash(hash, item.1));
                }
            }
            assert_eq!(hashes, expected, "kind {kind}");
        }
    }

    #[test]
    fn heapsort_has_gos_order() {
        // The expected hash is from `go1.26.8`, whose `sort.heapSort` sorted the range `3..len - 1` of each list below.
        let mut hash = HASH_START;
        for len in 5..205_usize {
            let mut list: Vec<_> =
                (0..len).map(|position| (position * position % 31, position)).collect();
            let less = |a: &(usize, usize), b: &(usize, usize)| a.0 < b.0;
            Sort { list: &mut list, less }.heap_sort(3, len - 1);
            assert!(list[3..len - 1].is_sorted_by_key(|item| item.0));
            hash = list.iter().fold(hash, |hash, item| add_to_hash(hash, item.1));
        }
        assert_eq!(hash, 0xbfe9_7035);
    }

    /// McIlroy's adversary (A Killer Adversary for Quicksort, 1999). It chooses the values during the comparisons, so
    /// that every pivot is bad.
    struct Adversary {
        /// The value of each element. Until it is chosen, it is `values.len()`, which is greater than all chosen
        /// values. The paper calls such an element "gas", and the others "solid".
        values: Vec<usize>,
        /// The value that the next "gas" element receives.
        next_solid: usize,
        /// The element that is probably the pivot.
        candidate: usize,
    }

    impl Adversary {
        fn less(&mut self, x: usize, y: usize) -> bool {
            let gas = self.values.len();
            if self.values[x] == gas && self.values[y] == gas {
                let becomes_solid = if x == self.candidate { x } else { y };
                self.values[becomes_solid] = self.next_solid;
                self.next_solid += 1;
            }
            if self.values[x] == gas {
                self.candidate = x;
            } else if self.values[y] == gas {
                self.candidate = y;
            }
            self.values[x] < self.values[y]
        }
    }

    #[test]
    fn bad_pivots_lead_to_heapsort() {
        let len = 5000;
        let mut positions: Vec<usize> = (0..len).collect();
        let mut values = vec![len; len];
        // Put the first two samples of `choose_pivot` in descending order. Otherwise, the samples would suggest that
        // the list is sorted, and some pivots would be good.
        (values[len / 4 - 1], values[len / 4]) = (1, 0);
        let adversary = Adversary { values, next_solid: 2, candidate: 0 };
        let adversary = RefCell::new(adversary);
        sort(&mut positions, |x, y| adversary.borrow_mut().less(*x, *y));
        let adversary_hash =
            positions.iter().fold(HASH_START, |hash, position| add_to_hash(hash, *position));
        // Sort the adversary's values again, but halved, so that there are equal elements whose order can differ.
        let values = adversary.into_inner().values;
        let mut halved_values: Vec<_> = values.iter().map(|value| value / 2).zip(0..).collect();
        sort(&mut halved_values, |a, b| a.0 < b.0);
        let halved_hash =
            halved_values.iter().fold(HASH_START, |hash, item| add_to_hash(hash, item.1));
        assert_eq!((halved_hash, adversary_hash), (0x985a793d, 0x96c58b69));
    }
}
