//! Revisions, and their encoding as keys of the store's records, in etcd's format (`server/storage/mvcc/revision.go`).

use std::fmt;

/// A revision: the transaction, and the change within it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Revision {
    /// Number of the transaction, starting at 1. Not negative.
    pub main: i64,
    /// Number of the change within the transaction, starting at 0. Not negative.
    pub sub: i64,
}

impl fmt::Display for Revision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.main, self.sub)
    }
}

/// The key of a record in etcd's bucket `key`: `main` as 8 bytes big-endian, `_`, `sub` in the same form, and `t` if
/// the record is a deletion. Keys sort in the order of revisions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RevisionKey {
    bytes: [u8; TOMBSTONE_KEY_BYTES],
    len: u8,
}

/// Length of a key without the `t` of a deletion.
pub(crate) const PUT_KEY_BYTES: usize = 17;
/// Length of a key with the `t` of a deletion.
const TOMBSTONE_KEY_BYTES: usize = 18;

impl RevisionKey {
    /// Returns the key of `revision`.
    ///
    /// # Panics
    /// If a number is negative.
    #[must_use]
    pub fn new(revision: Revision, tombstone: bool) -> Self {
        assert!(revision.main >= 0 && revision.sub >= 0, "revisions are not negative");
        let mut bytes = [0; TOMBSTONE_KEY_BYTES];
        bytes[..8].copy_from_slice(&revision.main.to_be_bytes());
        bytes[8] = b'_';
        bytes[9..PUT_KEY_BYTES].copy_from_slice(&revision.sub.to_be_bytes());
        bytes[PUT_KEY_BYTES] = if tombstone { b't' } else { 0 };
        let len = if tombstone { TOMBSTONE_KEY_BYTES } else { PUT_KEY_BYTES };
        Self { bytes, len: u8::try_from(len).expect("a key has at most 18 bytes") }
    }

    /// Returns the 17 or 18 bytes of the key.
    #[must_use]
    pub fn as_bytes(&self) -> &[u8] {
        &self.bytes[..usize::from(self.len)]
    }

    /// Parses a key into its revision and a flag that is true for a deletion. Returns `None` if the key is invalid.
    #[must_use]
    #[inline]
    pub fn parse(bytes: &[u8]) -> Option<(Revision, bool)> {
        let tombstone = match bytes.len() {
            PUT_KEY_BYTES => false,
            TOMBSTONE_KEY_BYTES if bytes[PUT_KEY_BYTES] == b't' => true,
            _ => return None,
        };
        let number = |at: usize| {
            let field = bytes[at..at + 8].try_into().expect("the slice has 8 bytes");
            Some(i64::from_be_bytes(field)).filter(|number| *number >= 0)
        };
        if bytes[8] != b'_' {
            return None;
        }
        Some((Revision { main: number(0)?, sub: number(9)? }, tombstone))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_have_etcds_format_and_order() {
        let key = RevisionKey::new(Revision { main: 2, sub: 0 }, false);
        assert_eq!(key.as_bytes(), b"\0\0\0\0\0\0\0\x02_\0\0\0\0\0\0\0\0");
        let deletion = RevisionKey::new(Revision { main: 3, sub: 1 }, true);
        assert_eq!(deletion.as_bytes(), b"\0\0\0\0\0\0\0\x03_\0\0\0\0\0\0\0\x01t");
        assert!(key.as_bytes() < deletion.as_bytes());
        assert_eq!(Revision { main: 3, sub: 1 }.to_string(), "3/1");
        assert_eq!(
            RevisionKey::parse(deletion.as_bytes()),
            Some((Revision { main: 3, sub: 1 }, true))
        );
    }

    #[test]
    fn invalid_keys_are_rejected() {
        // Too short; `-` as the separator; no separator; 18 bytes that do not end with `t`.
        for bad in [&b""[..], b"\0\0\0\0\0\0\0\x02-\0\0\0\0\0\0\0\0", &[0xff; 17], &[0x5f; 18]] {
            assert_eq!(RevisionKey::parse(bad), None, "{bad:?}");
        }
    }
}
