//! [`PrefixMap`]: finds the prefixes of a key among many, with one binary search.

use bytes::Bytes;

/// Values by prefix. Prefixes can be nested, and can repeat.
#[derive(Debug, Clone)]
pub struct PrefixMap<T> {
    /// Sorted by prefix.
    entries: Vec<Entry<T>>,
}

#[derive(Debug, Clone)]
struct Entry<T> {
    prefix: Bytes,
    /// The position of the last earlier entry with which this prefix starts.
    parent: Option<usize>,
    value: T,
}

impl<T> Default for PrefixMap<T> {
    fn default() -> Self {
        Self { entries: Vec::new() }
    }
}

impl<T> FromIterator<(Bytes, T)> for PrefixMap<T> {
    fn from_iter<I: IntoIterator<Item = (Bytes, T)>>(values: I) -> Self {
        let mut sorted = Vec::from_iter(values);
        sorted.sort_by(|one, other| one.0.cmp(&other.0));
        // One buffer for all prefixes saves a search most of its cache misses.
        let mut buffer = Bytes::from_iter(sorted.iter().flat_map(|(prefix, _)| prefix).copied());
        let mut map = Self::default();
        for (prefix, value) in sorted {
            let prefix = buffer.split_to(prefix.len());
            let parent = map.positions_of(&prefix).next();
            map.entries.push(Entry { prefix, parent, value });
        }
        map
    }
}

impl<T> PrefixMap<T> {
    /// Returns true if there are no values.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Every prefix of a key is also a prefix of the last entry that does not sort after that key.
    fn positions_of(&self, key: &[u8]) -> impl Iterator<Item = usize> {
        let last = self.entries.partition_point(|entry| entry.prefix[..] <= *key).checked_sub(1);
        std::iter::successors(last, |position| self.entries[*position].parent)
            .skip_while(move |position| !key.starts_with(&self.entries[*position].prefix))
    }

    /// Returns the values of a key's prefixes, the longest first.
    pub fn of_key(&self, key: &[u8]) -> impl Iterator<Item = &T> {
        self.positions_of(key).map(|position| &self.entries[position].value)
    }

    /// Returns the values of the prefixes that have a key in a range, which has the form of a request.
    pub fn overlapping<'a>(
        &'a self,
        key: &'a [u8],
        range_end: &'a [u8],
    ) -> impl Iterator<Item = &'a T> {
        let later = &self.entries[self.entries.partition_point(|entry| entry.prefix[..] <= *key)..];
        let inside =
            later.iter().take_while(move |entry| range_end == [0] || entry.prefix[..] < *range_end);
        self.of_key(key).chain(inside.map(|entry| &entry.value))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lookup_equals_a_scan() {
        let mut rng = testkit::Rng::new(1);
        let mut word = |length_max: usize| {
            let length = rng.below(length_max + 1);
            Bytes::from_iter((0..length).map(|_| b"abc"[rng.below::<usize>(3)]))
        };
        for _ in 0..200 {
            let prefixes = [(); 8].map(|()| word(3));
            let map = PrefixMap::from_iter(prefixes.iter().map(|prefix| (prefix.clone(), prefix)));
            let (key, end) = (word(4), word(4));
            let range = key.clone()..end.clone();
            let mut expected = Vec::from_iter(
                prefixes.iter().filter(|prefix| key.starts_with(prefix) || range.contains(*prefix)),
            );
            let mut found = Vec::from_iter(map.overlapping(&key, &end).copied());
            expected.sort();
            found.sort();
            assert_eq!(found, expected, "{range:?} in {prefixes:?}");
        }
    }
}
