//! [`PrefixMap`]: finds the prefixes of a key among many, with one binary search.

use bytes::Bytes;

/// Values by prefix. Prefixes can be nested, and can repeat.
#[derive(Debug, Clone)]
pub struct PrefixMap<T> {
    /// Sorted by prefix.
    entries: Vec<Entry<T>>,
    /// The bytes with which all prefixes start.
    common: Bytes,
    /// The [`head`] of each prefix after the common bytes. A search among these numbers leaves few texts to compare.
    heads: Vec<u64>,
}

/// Returns the first eight bytes as a number. A text that sorts later never has a smaller one.
fn head(text: &[u8]) -> u64 {
    let mut bytes = [0; 8];
    bytes.iter_mut().zip(text).for_each(|(to, from)| *to = *from);
    u64::from_be_bytes(bytes)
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
        Self { entries: Vec::new(), common: Bytes::new(), heads: Vec::new() }
    }
}

impl<T> FromIterator<(Bytes, T)> for PrefixMap<T> {
    fn from_iter<I: IntoIterator<Item = (Bytes, T)>>(values: I) -> Self {
        let mut sorted = Vec::from_iter(values);
        sorted.sort_by(|one, other| one.0.cmp(&other.0));
        let mut map = Self::default();
        if let Some(((first, _), (last, _))) = sorted.first().zip(sorted.last()) {
            let length = first.iter().zip(last).take_while(|(one, other)| one == other).count();
            map.common = first.slice(..length);
        }
        // One buffer for all prefixes saves cache misses.
        let mut buffer = Bytes::from_iter(sorted.iter().flat_map(|(prefix, _)| prefix).copied());
        for (prefix, value) in sorted {
            let prefix = buffer.split_to(prefix.len());
            let parent = map.positions_of(&prefix).next();
            map.heads.push(head(&prefix[map.common.len()..]));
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

    /// Returns the position of the first entry that sorts after a key.
    fn position_after(&self, key: &[u8]) -> usize {
        let Some(rest) = key.strip_prefix(&self.common[..]) else {
            return if *key < *self.common { 0 } else { self.entries.len() };
        };
        let key_head = head(rest);
        let end = self.heads.partition_point(|head| *head <= key_head);
        if self.heads[..end].last() != Some(&key_head) {
            return end;
        }
        let start = self.heads[..end].partition_point(|head| *head < key_head);
        start + self.entries[start..end].partition_point(|entry| entry.prefix[..] <= *key)
    }

    /// Every prefix of a key is also a prefix of the last entry that does not sort after that key.
    fn positions_of(&self, key: &[u8]) -> impl Iterator<Item = usize> {
        let last = self.position_after(key).checked_sub(1);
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
        let later = &self.entries[self.position_after(key)..];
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
        let mut word = |start: &str, length_max: usize| {
            let length = rng.below(length_max + 1);
            let rest = (0..length).map(|_| b"\0bc"[rng.below::<usize>(3)]);
            Bytes::from_iter(start.bytes().chain(rest))
        };
        // Words with a common start, and words that differ only after their heads.
        let starts = [["", ""], ["b", "b"], ["b", "bbbbbbbbbb"], ["bbbbbbbbbb", ""]];
        for (round, starts) in starts.into_iter().cycle().take(2000).enumerate() {
            let prefixes = [0, 0, 0, 0, 1, 1, 1, 1].map(|index| word(starts[index], 3));
            let map = PrefixMap::from_iter(prefixes.iter().map(|prefix| (prefix.clone(), prefix)));
            let start = [starts[0], starts[1], ""][round % 3];
            let (key, end) = (word(start, 4), word(start, 4));
            if end == [0][..] {
                continue;
            }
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
