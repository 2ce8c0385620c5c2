//! Key ranges in etcd's form: an inclusive start (`key`), and an exclusive end (`range_end`).

use bytes::Bytes;

/// The end of a range that includes all further keys.
const NO_END: &[u8] = &[0];

/// Returns the first key after all keys that start with `prefix`, which is the end of their range. If `prefix` is empty
/// or consists only of `0xff` bytes, there is no such key, and the result is `\0`, which means a range without an end.
#[must_use]
pub fn prefix_end(prefix: &[u8]) -> Bytes {
    let mut end = prefix.to_vec();
    while let Some(last) = end.pop() {
        if last < 0xff {
            end.push(last + 1);
            return end.into();
        }
    }
    Bytes::from_static(NO_END)
}

/// Returns the start and the end of the range of all keys that start with `prefix`. If `prefix` is empty, the range
/// starts at `\0`, because keys cannot be empty.
pub(crate) fn with_prefix(prefix: Bytes) -> (Bytes, Bytes) {
    let end = prefix_end(&prefix);
    if prefix.is_empty() { (Bytes::from_static(&[0]), end) } else { (prefix, end) }
}

/// Returns the start and the end of the range of all keys from `key` on.
pub(crate) fn from_key(key: Bytes) -> (Bytes, Bytes) {
    let first = if key.is_empty() { Bytes::from_static(&[0]) } else { key };
    (first, Bytes::from_static(NO_END))
}

/// Returns true if a key is in a range. An empty end stands for a single key.
pub(crate) fn is_within(key: &[u8], (first, end): &(Bytes, Bytes)) -> bool {
    match &**end {
        [] => key == first,
        NO_END => key >= first,
        end => key >= first && key < end,
    }
}

/// Defines the range options of a request with the fields `key` and `range_end`.
macro_rules! range_options {
    () => {
        /// Selects all keys that start with the request's key. An empty prefix selects all keys.
        pub fn prefix(mut self) -> Self {
            let key = std::mem::take(&mut self.request.key);
            (self.request.key, self.request.range_end) = $crate::kv::with_prefix(key);
            self
        }

        /// Selects the request's key and all keys after it.
        pub fn from_key(mut self) -> Self {
            let key = std::mem::take(&mut self.request.key);
            (self.request.key, self.request.range_end) = $crate::kv::from_key(key);
            self
        }

        /// Selects the keys from the request's key up to `end`, exclusive. As in etcd, an empty `end` selects only the
        /// request's key, and `\0` selects that key and all keys after it.
        pub fn until(mut self, end: impl $crate::IntoBytes) -> Self {
            self.request.range_end = $crate::IntoBytes::into_bytes(end).into();
            self
        }
    };
}
pub(crate) use range_options;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prefix_end_increments_the_last_byte_below_0xff() {
        assert_eq!(prefix_end(b"ab"), "ac");
        assert_eq!(&prefix_end(b"a\xff\xff")[..], b"b");
        assert_eq!(&prefix_end(b"\xff")[..], b"\0");
        assert_eq!(
            with_prefix(Bytes::new()),
            (Bytes::from_static(b"\0"), Bytes::from_static(b"\0"))
        );
    }

    #[test]
    fn ranges_include_their_first_key_and_not_their_end() {
        let keys: [&[u8]; 5] = [b"a", b"b", b"b\0", b"c", b"\xff"];
        for (first, end, expected) in [
            (&b"b"[..], &b""[..], [false, true, false, false, false]),
            (b"b", b"c", [false, true, true, false, false]),
            (b"b", b"\0", [false, true, true, true, true]),
            (b"b", b"a", [false; 5]),
        ] {
            let range = (Bytes::from_static(first), Bytes::from_static(end));
            assert_eq!(keys.map(|key| is_within(key, &range)), expected, "{range:?}");
        }
    }
}
