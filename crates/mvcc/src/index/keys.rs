//! Sorted keys in a single buffer, for the leaves and inner nodes of the index.
//!
//! The keys of a node often have a common prefix. The first four bytes after this prefix (the *head* of a key) are
//! stored in a separate column. A search first reads this column, which needs two or three cache lines. Then it
//! usually compares only one or two complete keys.

/// A sorted list of byte strings, each with a number that the owner of the list defines. A leaf, for example, stores
/// the position at which the key's revisions end.
#[derive(Clone, Debug, Default)]
pub(crate) struct Keys {
    /// The keys, one after the other.
    bytes: Vec<u8>,
    /// Three columns of equal length, one after the other: the heads, the ends, and the numbers that the owner has
    /// stored with the keys. See [`Columns`].
    table: Vec<u32>,
    /// Length of the common prefix of all keys.
    prefix_len: usize,
}

/// The columns with one entry for each key.
struct Columns<'a> {
    /// The heads: the first four bytes after the common prefix, big-endian and padded with zeros.
    heads: &'a mut [u32],
    /// The offset in `bytes` at which each key ends.
    ends: &'a mut [u32],
    /// The number that the owner of the list has stored with each key.
    key_numbers: &'a mut [u32],
}

impl Keys {
    pub(crate) fn len(&self) -> usize {
        self.table.len() / 3
    }

    /// Returns all keys, one after the other without separators.
    pub(crate) fn all_bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Returns the total length of all keys in bytes.
    pub(crate) fn byte_len(&self) -> usize {
        self.bytes.len()
    }

    fn columns(&mut self) -> Columns<'_> {
        let len = self.len();
        let (heads, rest) = self.table.split_at_mut(len);
        let (ends, key_numbers) = rest.split_at_mut(len);
        Columns { heads, ends, key_numbers }
    }

    #[inline]
    fn start(&self, index: usize) -> usize {
        if index == 0 { 0 } else { self.end(index - 1) }
    }

    #[inline]
    fn end(&self, index: usize) -> usize {
        self.table[self.len() + index] as usize
    }

    #[inline]
    pub(crate) fn get(&self, index: usize) -> &[u8] {
        &self.bytes[self.start(index)..self.end(index)]
    }

    /// Returns the number that is stored with the key at `index`.
    #[inline]
    pub(crate) fn number(&self, index: usize) -> u32 {
        self.table[2 * self.len() + index]
    }

    /// Returns the number that is stored with each key, so that the caller can change it.
    pub(crate) fn key_numbers(&mut self) -> &mut [u32] {
        self.columns().key_numbers
    }

    /// Returns `Ok` with the index of `key`, or `Err` with the index at which to insert it, like
    /// `slice::binary_search`.
    pub(crate) fn find(&self, key: &[u8]) -> Result<usize, usize> {
        let heads = &self.table[..self.len()];
        let head = head(key, self.prefix_len);
        // Count the heads that are less than the key's head. The compiler turns this linear scan into vector
        // instructions, whereas a binary search would wait for memory several times.
        let mut low = heads.iter().map(|other| u32::from(*other < head)).sum::<u32>() as usize;
        // Most existing keys are found here, without comparing the common prefix.
        if heads.get(low) == Some(&head) && self.get(low) == key {
            return Ok(low);
        }
        // Heads are only comparable if `key` has the common prefix. Otherwise, `key` sorts before or after all keys.
        let prefix = &self.bytes[..self.prefix_len];
        match key[..key.len().min(self.prefix_len)].cmp(prefix) {
            std::cmp::Ordering::Less => return Err(0),
            std::cmp::Ordering::Greater => return Err(self.len()),
            std::cmp::Ordering::Equal => {}
        }
        // Search among the keys with the same head.
        let mut high = low + heads[low..].partition_point(|other| *other == head);
        while low < high {
            let middle = low.midpoint(high);
            match self.get(middle).cmp(key) {
                std::cmp::Ordering::Less => low = middle + 1,
                std::cmp::Ordering::Equal => return Ok(middle),
                std::cmp::Ordering::Greater => high = middle,
            }
        }
        Err(low)
    }

    /// Returns the number of keys that are less than `key`.
    pub(crate) fn count_below(&self, key: &[u8]) -> usize {
        self.find(key).unwrap_or_else(|index| index)
    }

    /// Returns the number of keys that are less than or equal to `key`.
    pub(crate) fn count_up_to(&self, key: &[u8]) -> usize {
        self.find(key).map_or_else(|index| index, |index| index + 1)
    }

    /// Inserts `key` at `index`, which must be the position that keeps the keys sorted.
    pub(crate) fn insert(&mut self, index: usize, key: &[u8], number: u32) {
        let (start, old_len, len) = (self.start(index), self.bytes.len(), self.len());
        reserve_space(&mut self.bytes, key.len());
        self.bytes.extend_from_slice(key);
        if start < old_len {
            self.bytes.copy_within(start..old_len, start + key.len());
            self.bytes[start..start + key.len()].copy_from_slice(key);
        }
        reserve_space(&mut self.table, 3);
        // Insert into the last column first, because each insertion moves the columns after it. The key's end is
        // inserted as `start`, and increased below together with the following ends.
        self.table.insert(2 * len + index, number);
        self.table.insert(len + index, u32_of(start));
        self.table.insert(index, head(key, self.prefix_len));
        let key_len = u32_of(key.len());
        self.columns().ends[index..].iter_mut().for_each(|end| *end += key_len);
        if index == 0 || index == len {
            self.update_prefix();
        }
    }

    pub(crate) fn remove(&mut self, index: usize) {
        let (start, end, len) = (self.start(index), self.end(index), self.len());
        self.bytes.drain(start..end);
        for column in [2, 1, 0] {
            self.table.remove(column * len + index);
        }
        self.columns().ends[index..].iter_mut().for_each(|other| *other -= u32_of(end - start));
        if index == 0 || index + 1 == len {
            self.update_prefix();
        }
    }

    /// Removes the keys from `index` on, and returns them.
    pub(crate) fn split_off(&mut self, index: usize) -> Self {
        let start = self.start(index);
        let bytes = self.bytes[start..].to_vec();
        self.bytes.truncate(start);
        let Columns { heads, ends, key_numbers } = self.columns();
        ends[index..].iter_mut().for_each(|end| *end -= u32_of(start));
        let table = [&heads[index..], &ends[index..], &key_numbers[index..]].concat();
        self.table = [&heads[..index], &ends[..index], &key_numbers[..index]].concat();
        let mut right = Self { bytes, table, prefix_len: self.prefix_len };
        right.update_prefix();
        self.update_prefix();
        right
    }

    pub(crate) fn shrink(&mut self) {
        self.bytes.shrink_to_fit();
        self.table.shrink_to_fit();
    }

    /// Removes all keys, but keeps the memory.
    pub(crate) fn clear(&mut self) {
        self.bytes.clear();
        self.table.clear();
        self.prefix_len = 0;
    }

    /// Appends the keys of `other`, which must all be greater than this list's keys. Adds `number_offset` to the
    /// number that is stored with each of them.
    pub(crate) fn append(&mut self, other: &Self, number_offset: u32) {
        let start = u32_of(self.bytes.len());
        reserve_space(&mut self.bytes, other.bytes.len());
        self.bytes.extend_from_slice(&other.bytes);
        let (len, other_len) = (self.len(), other.len());
        let column = |column: usize, add: u32| {
            let (own, other) = (&self.table[column * len..], &other.table[column * other_len..]);
            own[..len].iter().copied().chain(other[..other_len].iter().map(move |cell| cell + add))
        };
        // Join each column: the heads (0), the ends (1), which move by `start`, and the stored numbers (2).
        self.table = column(0, 0).chain(column(1, start)).chain(column(2, number_offset)).collect();
        // The appended heads were computed for another prefix. This value makes `update_prefix`
        // compute all heads again.
        self.prefix_len = usize::MAX;
        self.update_prefix();
    }

    /// Updates `prefix_len` after the first or last key has changed. If `prefix_len` changes, recomputes all heads.
    ///
    /// The keys are sorted, so a prefix of the first and the last key is also a prefix of all keys between them.
    fn update_prefix(&mut self) {
        let prefix_len = match self.len().checked_sub(1) {
            None => 0,
            Some(last) => backend::common_prefix_len(self.get(0), self.get(last)),
        };
        if std::mem::replace(&mut self.prefix_len, prefix_len) != prefix_len {
            for index in 0..self.len() {
                self.table[index] = head(self.get(index), prefix_len);
            }
        }
    }
}

#[inline]
fn head(key: &[u8], prefix_len: usize) -> u32 {
    let rest = key.get(prefix_len..).unwrap_or_default();
    match rest.first_chunk() {
        Some(head) => u32::from_be_bytes(*head),
        None => (0..4).fold(0, |head, index| head << 8 | u32::from(*rest.get(index).unwrap_or(&0))),
    }
}

/// If fewer than `more` elements fit into `vec`, reserves space for `more` elements or for an eighth of the current
/// length, whichever is larger. Doubling the capacity, as `Vec` does, would leave a third of the index's memory unused.
pub(crate) fn reserve_space<T>(vec: &mut Vec<T>, more: usize) {
    if vec.capacity() - vec.len() < more {
        vec.reserve_exact(more.max(vec.len() / 8));
    }
}

fn u32_of(len: usize) -> u32 {
    u32::try_from(len).expect("the keys of a node take less than 4 GiB")
}

#[cfg(test)]
mod tests {
    use super::*;
    use testkit::Rng;

    /// Returns a random key. Many keys have a common prefix, are a prefix of another key, or differ only in zeros.
    fn key(random: &mut Rng) -> Vec<u8> {
        let prefix = random.pick(&[&b""[..], b"a", b"aaaaaa", b"aaaaaaaaaa", b"b", b"\0\0"]);
        let rest = (0..random.below(6)).map(|_| random.pick(&[0, 0, 1, b'a', 0xff]));
        prefix.iter().copied().chain(rest).collect()
    }

    fn check(keys: &Keys, model: &[(Vec<u8>, u32)], random: &mut Rng) {
        let found = (0..keys.len()).map(|index| (keys.get(index).to_vec(), keys.number(index)));
        assert!(found.eq(model.iter().cloned()), "{keys:?} {model:?}");
        assert_eq!(keys.byte_len(), model.iter().map(|(key, _)| key.len()).sum::<usize>());
        let others: Vec<_> = (0..10).map(|_| key(random)).collect();
        for key in model.iter().map(|(key, _)| key).chain(&others) {
            let expected = model.binary_search_by(|(other, _)| other.cmp(key));
            assert_eq!(keys.find(key), expected, "{key:?} in {model:?}");
            let (Ok(index) | Err(index)) = expected;
            assert_eq!(keys.count_below(key), index);
            assert_eq!(keys.count_up_to(key), index + usize::from(expected.is_ok()));
        }
    }

    #[test]
    fn keys_equal_a_sorted_list_after_any_change() {
        for seed in 0..300 {
            let (mut random, mut keys, mut model) = (Rng::new(seed), Keys::default(), Vec::new());
            for number in 0..60 {
                match random.below(6) {
                    0 if !model.is_empty() => {
                        let index = random.below(model.len());
                        keys.remove(index);
                        model.remove(index);
                    }
                    1 if !model.is_empty() => {
                        let index = random.below(model.len());
                        let right = keys.split_off(index);
                        check(&keys, &model[..index], &mut random);
                        check(&right, &model[index..], &mut random);
                        keys.append(&right, 1000);
                        model[index..].iter_mut().for_each(|(_, number)| *number += 1000);
                    }
                    _ => {
                        let key = key(&mut random);
                        if let Err(index) = keys.find(&key) {
                            keys.insert(index, &key, number);
                            model.insert(index, (key, number));
                        }
                    }
                }
                check(&keys, &model, &mut random);
            }
        }
    }
}
