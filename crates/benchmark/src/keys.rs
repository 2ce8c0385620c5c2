//! Keys and values of the requests. They are the same in every run.

use bytes::Bytes;
use limits::SplitMix;

/// A random number generator with a seed (SplitMix64, Steele, Lea, Flood 2014), so that both servers of a comparison
/// receive the same load.
#[derive(Clone, Debug)]
pub(crate) struct Rng(SplitMix);

impl Rng {
    pub(crate) fn new(seed: u64) -> Self {
        Self(SplitMix(seed))
    }

    pub(crate) fn next(&mut self) -> u64 {
        self.0.next_u64()
    }

    /// Returns a number below `bound`, or 0 if `bound` is 0.
    pub(crate) fn below(&mut self, bound: u64) -> u64 {
        self.next() % bound.max(1)
    }

    /// Returns a number in `0.0..1.0`.
    pub(crate) fn fraction(&mut self) -> f64 {
        // An `f64` has a precision of 53 bits, so the other 11 bits are dropped.
        (self.next() >> 11) as f64 / (1_u64 << 53) as f64
    }

    pub(crate) fn bytes(&mut self, count: usize) -> Bytes {
        let words = (0..count.div_ceil(8)).flat_map(|_| self.next().to_le_bytes());
        words.take(count).collect::<Vec<u8>>().into()
    }
}

/// Returns the key for a number, as in etcd's benchmark: the prefix, the number as Go's signed varint, and zeros up to
/// `size` bytes after the prefix. The key is longer if the varint needs more than `size` bytes.
///
/// Compat: etcd's benchmark writes all numbers to the same buffer. A short number does not overwrite all bytes of a
/// longer one that was there before, so a number can have several keys. Here each number has exactly one key.
pub(crate) fn key(prefix: &str, size: usize, number: u64) -> Bytes {
    let mut key = Vec::with_capacity(prefix.len() + size);
    key.extend_from_slice(prefix.as_bytes());
    // Go's signed varints store the sign in the lowest bit, which is 0 here.
    let mut rest = number << 1;
    while rest >= 0x80 {
        key.push((rest & 0x7f) as u8 | 0x80);
        rest >>= 7;
    }
    key.push(u8::try_from(rest).expect("the last byte has 7 bits"));
    key.resize((prefix.len() + size).max(key.len()), 0);
    key.into()
}

/// Returns the least size of a key, in bytes and without the prefix, that has space for every number below `count`.
pub(crate) fn min_key_size(count: u64) -> usize {
    key("", 0, count.saturating_sub(1)).len()
}

/// Returns the end of the range of keys with a prefix: the first possible key after them. If there is none, because the
/// prefix is empty or has only 0xff bytes, returns `\0`, which stands for a range without an end.
pub(crate) fn prefix_end(prefix: &[u8]) -> Bytes {
    let mut end = prefix.to_vec();
    while let Some(last) = end.pop() {
        if last < u8::MAX {
            end.push(last + 1);
            return end.into();
        }
    }
    Bytes::from_static(&[0])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_numbers_are_encoded_as_go_varints() {
        assert_eq!(key("", 8, 0), vec![0; 8]);
        assert_eq!(key("", 4, 1), [2, 0, 0, 0][..]);
        assert_eq!(key("p", 4, 100), [b'p', 0xc8, 1, 0, 0][..]);
        assert_eq!(key("", 1, 100_000), [0xc0, 0x9a, 0x0c][..]);
        // One byte has space for the numbers 0 to 63, besides the sign bit and the continuation bit.
        assert_eq!((min_key_size(1), min_key_size(64), min_key_size(65)), (1, 1, 2));
    }

    #[test]
    fn a_prefix_end_follows_all_keys_with_the_prefix() {
        assert_eq!(prefix_end(b"ab"), b"ac"[..]);
        assert_eq!(prefix_end(&[1, 0xff]), [2][..]);
        assert_eq!(prefix_end(b""), [0][..]);
        assert_eq!(prefix_end(&[0xff]), [0][..]);
    }

    #[test]
    fn the_rng_is_deterministic_for_a_seed() {
        let mut rng = Rng::new(1);
        let mut same_seed = Rng::new(1);
        assert_eq!(rng.bytes(13), same_seed.bytes(13));
        assert!(rng.fraction() < 1.0 && rng.below(3) < 3);
    }
}
