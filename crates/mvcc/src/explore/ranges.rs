//! The keys to which a read is limited, for example those that a user may read.

use crate::index::KeyRange;
use bytes::Bytes;

/// Ranges of keys, ascending and disjoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyRanges(Vec<Interval>);

#[derive(Clone, Debug, PartialEq, Eq)]
struct Interval {
    begin: Bytes,
    /// The exclusive end, or `None` if the range has no end.
    end: Option<Bytes>,
}

impl KeyRanges {
    /// Creates the union of these ranges, each with its first key and its exclusive end. `None` means that the range
    /// has no end. A range whose end is not after its first key is ignored.
    #[must_use]
    pub fn new(ranges: impl IntoIterator<Item = (Bytes, Option<Bytes>)>) -> Self {
        let intervals = ranges.into_iter().map(|(begin, end)| Interval { begin, end });
        let is_valid = |range: &Interval| range.end.as_ref().is_none_or(|end| range.begin < *end);
        let mut all: Vec<_> = intervals.filter(is_valid).collect();
        all.sort_unstable_by(|a, b| a.begin.cmp(&b.begin));
        let mut merged: Vec<Interval> = Vec::with_capacity(all.len());
        for next in all {
            match merged.last_mut() {
                Some(last) if last.end.as_ref().is_none_or(|end| next.begin <= *end) => {
                    let next_ends_later =
                        |end: &Bytes| next.end.as_ref().is_none_or(|next_end| next_end > end);
                    if last.end.as_ref().is_some_and(next_ends_later) {
                        last.end = next.end;
                    }
                }
                _ => merged.push(next),
            }
        }
        Self(merged)
    }

    /// All keys.
    #[must_use]
    pub fn all() -> Self {
        Self(vec![Interval { begin: Bytes::new(), end: None }])
    }

    /// Returns true if any of the ranges overlaps the range of all keys with this prefix.
    #[must_use]
    pub fn overlap_prefix(&self, prefix: &[u8]) -> bool {
        self.within(prefix, super::prefix_end(prefix).as_deref()).next().is_some()
    }

    /// Returns the intersection of the ranges with `[from, end)`, in ascending order. An `end` of `None` means no end.
    pub(super) fn within<'a>(
        &'a self,
        from: &'a [u8],
        end: Option<&'a [u8]>,
    ) -> impl Iterator<Item = KeyRange<'a>> {
        let is_before = |range: &Interval| range.end.as_ref().is_some_and(|end| *end <= *from);
        let remaining = &self.0[self.0.partition_point(is_before)..];
        let parts = remaining.iter().map(move |range| {
            let part_end = match (range.end.as_deref(), end) {
                (Some(one), Some(other)) => Some(one.min(other)),
                (one, other) => one.or(other),
            };
            (from.max(&range.begin), part_end)
        });
        parts
            .take_while(|(from, end)| end.is_none_or(|end| *from < end))
            .map(|(from, end)| end.map_or(KeyRange::From(from), |end| KeyRange::Between(from, end)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use testkit::Rng;

    /// For random ranges over the one-byte keys 0 to 29, `within` must return exactly the keys that are both in one of
    /// these ranges and in the requested range, in ascending order.
    #[test]
    fn within_returns_the_intersection_in_ascending_order() {
        let mut random = Rng::new(1);
        let key = |number: u8| Bytes::copy_from_slice(&[number]);
        for _ in 0..2000 {
            let mut random_range =
                || (random.below(30_u8), Some(random.below(31_u8)).filter(|end| *end < 30));
            let random_ranges: Vec<_> = (0..5).map(|_| random_range()).collect();
            let (from, end) = random_range();
            let ranges = KeyRanges::new(
                random_ranges.iter().map(|(begin, end)| (key(*begin), end.map(key))),
            );
            let contains = |(begin, end): (u8, Option<u8>), number| {
                begin <= number && end.is_none_or(|end| number < end)
            };
            let expected: Vec<_> = (0..30)
                .filter(|number| random_ranges.iter().any(|range| contains(*range, *number)))
                .filter(|number| contains((from, end), *number))
                .collect();
            let mut found = Vec::new();
            let (from, end) = (key(from), end.map(key));
            for part in ranges.within(&from, end.as_deref()) {
                let (from, end) = match part {
                    KeyRange::From(from) => (from[0], 30),
                    KeyRange::Between(from, end) => (from[0], end[0]),
                    KeyRange::One(_) => unreachable!("parts are ranges"),
                };
                found.extend(from..end);
            }
            assert_eq!(found, expected, "{random_ranges:?} from {from:?} to {end:?}");
        }
    }

    #[test]
    fn a_prefix_overlaps_ranges_that_contain_it_or_are_contained_in_it() {
        let ranges = KeyRanges::new([("/a/b/".into(), Some("/a/b0".into()))]);
        for (prefix, overlaps) in [
            ("", true),
            ("/", true),
            ("/a/b/", true),
            ("/a/b/c", true),
            ("/a/c", false),
            ("/b", false),
        ] {
            assert_eq!(ranges.overlap_prefix(prefix.as_bytes()), overlaps, "{prefix}");
        }
        assert!(KeyRanges::all().overlap_prefix(b"\xff"));
        assert!(!KeyRanges::new([]).overlap_prefix(b""));
    }
}
