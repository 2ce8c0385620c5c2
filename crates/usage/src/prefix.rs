//! The key prefix to which the load of a request is attributed: the common start of its keys, up to and including the
//! last slash.

limits::limit! {
    /// Maximum size in bytes of a prefix. A longer prefix is truncated after the last slash within this limit.
    /// Otherwise, a few keys of a megabyte would fill the memory of the usage statistics.
    const PREFIX_BYTES_MAX: usize = 256, random_min 1;
}

/// Returns the prefix of a key: the part up to and including its last slash within `PREFIX_BYTES_MAX` bytes. It is
/// empty if there is no such slash.
#[must_use]
#[inline]
pub fn of_key(key: &[u8]) -> &[u8] {
    up_to_slash(&key[..key.len().min(PREFIX_BYTES_MAX.get())])
}

/// Returns the prefix of all keys in a range. An empty `range_end` means a single key, and a zero byte means all keys
/// from `key` on, as in requests.
#[must_use]
pub fn of_range<'a>(key: &'a [u8], range_end: &[u8]) -> &'a [u8] {
    match range_end {
        [] => of_key(key),
        [0] => &[],
        end => {
            let common = key.iter().zip(end).take_while(|(a, b)| a == b).count();
            // `a/b` and `a0` have only `a` in common, but all keys in this range start with `a/`, because `0` is the
            // byte after the slash. In general, the keys also share `key[common]` if the only remaining byte of `end`
            // is `key[common] + 1`.
            let shares_next_byte = end.len() == common + 1
                && key.get(common).is_some_and(|byte| byte.checked_add(1) == Some(end[common]));
            of_key(&key[..common + usize::from(shares_next_byte)])
        }
    }
}

/// Returns the longest prefix with which both `a` and `b` start: `/a/` for `/a/bc/` and `/a/bd/`.
#[must_use]
pub fn common<'a>(a: &'a [u8], b: &[u8]) -> &'a [u8] {
    if a == b {
        return a;
    }
    up_to_slash(&a[..a.iter().zip(b).take_while(|(a, b)| a == b).count()])
}

/// Returns the prefix without its last component: `/a/` for `/a/b/`. The empty prefix is its own parent.
pub(crate) fn parent(prefix: &[u8]) -> &[u8] {
    up_to_slash(&prefix[..prefix.len().saturating_sub(1)])
}

/// Returns the part of `bytes` up to and including the last slash; empty if there is no slash.
#[inline]
fn up_to_slash(bytes: &[u8]) -> &[u8] {
    memchr::memrchr(b'/', bytes).map_or(&[], |slash| &bytes[..=slash])
}

#[cfg(test)]
mod tests {
    use super::*;
    use testkit::Rng;

    #[test]
    fn the_last_slash_of_any_bytes_is_found() {
        let mut rng = Rng::new(7);
        for round in 0..2000 {
            // Slashes, two bytes that differ from a slash in one bit, and the lowest and highest byte.
            let bytes: Vec<u8> =
                (0..round % 40).map(|_| [b'/', 0xaf, b'.', 0, 0xff][rng.below(5)]).collect();
            let expected = bytes.iter().rposition(|byte| *byte == b'/').map_or(0, |at| at + 1);
            assert_eq!(up_to_slash(&bytes), &bytes[..expected], "{bytes:?}");
        }
    }

    #[test]
    fn the_prefix_of_a_key_or_range_ends_at_its_last_common_slash() {
        let check = |key: &str, end: &str, expected: &str| {
            let prefix = of_range(key.as_bytes(), end.as_bytes());
            assert_eq!(String::from_utf8_lossy(prefix), expected, "{key:?} to {end:?}");
        };
        check("/registry/pods/a/b", "", "/registry/pods/a/");
        check("/registry/pods/", "", "/registry/pods/");
        check("key", "", "");
        check("", "\0", "");
        check("/a/", "\0", "");
        check("/registry/pods/", "/registry/pods0", "/registry/pods/");
        // A later page of a paginated list.
        check("/registry/pods/a/b\0", "/registry/pods0", "/registry/pods/");
        check("/registry/pods/a", "/registry/pods/c", "/registry/pods/");
        check("/registry/pods", "/registry/pods/c", "/registry/");
        check("/registry/pods/", "/registry/pods1", "/registry/");
        check("/b/", "/a/", "/");
        check("a", "b", "");
    }

    #[test]
    fn parent_and_common_prefixes_end_at_a_slash() {
        let mut prefix = &b"/a//b/"[..];
        let mut parents = Vec::new();
        while !prefix.is_empty() {
            prefix = parent(prefix);
            parents.push(prefix);
        }
        assert_eq!(parents, [&b"/a//"[..], b"/a/", b"/", b""]);
        assert_eq!(common(b"/a/b/", b"/a/c/"), b"/a/");
        assert_eq!(common(b"/a/b/", b"/a/b/"), b"/a/b/");
    }

    #[test]
    fn a_long_prefix_is_truncated_at_the_last_slash_within_the_limit() {
        let _limit = PREFIX_BYTES_MAX.set(5);
        assert_eq!(of_key(b"/ab/c/d"), b"/ab/");
        assert_eq!(of_key(b"/abc/"), b"/abc/");
        assert_eq!(of_key(b"/abcd/"), b"/");
    }
}
